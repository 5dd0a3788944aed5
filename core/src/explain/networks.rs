//! Whether the connector of a site carries a network, and which of its addresses don't work as people expect.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;

use super::{
    connectors::describe_connected,
    problems::{Situation, what_if::Risk},
};
use crate::{
    access::summary::literal_address,
    model::{
        NetworkSpec,
        access::VPN_NETWORK,
        observation::{ConnectorSeen, NetworkState, Observations},
    },
    state::ClusterState,
    values::{ResourceId, SiteId, Timestamp, list_in_words, listed},
};

/// Returns whether the connector carries the network of a resource. `now` is the steady clock, for the age of reports.
/// A resource without a network is `Offline`.
#[must_use]
pub fn network_state(
    state: &ClusterState,
    observations: &Observations,
    resource: ResourceId,
    now: Timestamp,
) -> NetworkState {
    let Some(network) = state.network_of(resource) else { return NetworkState::Offline };
    let site = network.site_id;
    if observations.tunnels_to(site, now).next().is_none() {
        return NetworkState::Offline;
    }
    let lists = || observations.fresh(now).filter_map(|(_, report)| report.allowed_networks.get(&site));
    if lists().any(|list| allows(list, network.addresses)) {
        NetworkState::Carried
    } else if lists().next().is_some() {
        NetworkState::NotAllowed
    } else if observations.fresh(now).any(|(_, report)| report.sockets.contains(&site)) {
        NetworkState::Unsupported
    } else {
        NetworkState::Offline
    }
}

/// Returns whether a connector's list contains all of `addresses`. Two halves allow the whole.
fn allows(list: &[Ipv4Net], addresses: Ipv4Net) -> bool {
    Ipv4Net::aggregate(&list.to_vec()).iter().any(|allowed| allowed.contains(&addresses))
}

/// Returns why a network would close if a spare took over. `None`: no waiting spare is known to lack it.
///
/// One such spare is enough, because any of them can be the first to take over.
pub(super) fn takeover_risk(situation: &Situation, network: &NetworkSpec) -> Option<Risk> {
    let site = network.site_id;
    let addresses = network.addresses;
    let spares = situation.reports().filter_map(|(_, report)| report.spare_networks.get(&site)).flatten();
    let lacking: BTreeSet<String> = spares
        .filter(|spare| !allows(&spare.allowed, addresses))
        .map(|spare| ConnectorSeen { address: spare.address, active: false })
        .map(|spare| describe_connected(situation, site, &spare))
        .collect();
    let lacking: Vec<String> = lacking.into_iter().collect();
    let which = list_in_words(&lacking);
    let name = site_name(&situation.state, site);
    let reason = match lacking.len() {
        0 => return None,
        1 => format!("in site {name}, the spare connector {which} does not allow {addresses}"),
        _ => format!("in site {name}, the spare connectors {which} don't allow {addresses}"),
    };
    let remedy = format!(
        "On the host of each spare, run `sudo pangolin-connector install --allow-network {addresses}`. Without the service, \
         start the connector with this option. Newt and outdated connectors can't carry networks."
    );
    Some(Risk { reason, remedy, advice: None })
}

/// Returns what to do so that the connector carries a network, as whole sentences. `None`: nothing is needed.
#[must_use]
pub fn remedy(state: &ClusterState, resource: ResourceId, found: NetworkState) -> Option<String> {
    let network = state.network_of(resource)?;
    let site = site_name(state, network.site_id);
    let addresses = network.addresses;
    Some(match found {
        NetworkState::Carried => return None,
        NetworkState::NotAllowed => format!(
            "On the host of the connector of site {site}, run `sudo pangolin-connector install --allow-network {addresses}`. \
             Without the service, start the connector with this option."
        ),
        NetworkState::Unsupported => format!(
            "Install the current `pangolin-connector` in site {site}, with `--allow-network {addresses}`. Newt and older \
             connectors can't carry networks."
        ),
        NetworkState::Offline => format!(
            "Connect site {site}, and start its connector with `--allow-network {addresses}`. `pangolinctl why {site}` shows \
             its state."
        ),
    })
}

/// Returns the warnings about the addresses of a network. They name only objects of its own organisation.
#[must_use]
pub fn warnings(state: &ClusterState, resource: ResourceId) -> Vec<String> {
    let Some(network) = state.network_of(resource) else { return Vec::new() };
    let Some(own) = state.resources().get(&resource) else { return Vec::new() };
    let addresses = network.addresses;
    let mut warnings = Vec::new();
    let vpn = state.vpn().setup.as_ref().map_or(VPN_NETWORK, |setup| setup.network);
    if overlap(addresses, vpn) {
        warnings.push(format!(
            "{addresses} overlaps the addresses of the VPN, {vpn}: only its names work, not its literal addresses"
        ));
    } else if !network.is_routable() {
        warnings.push(format!("{addresses} is public: only its names work, not its literal addresses"));
    } else {
        let others = state.networks().filter_map(|(id, other)| {
            let resource = state.resources().get(&id).filter(|resource| resource.org == own.org)?;
            let is_nested = other.surrounds(network) || network.surrounds(other);
            (resource.enabled && id != own.id && !is_nested && overlap(addresses, other.addresses))
                .then(|| format!("{} ({})", resource.host, describe(state, other)))
        });
        warnings.extend(listed(others).map(|others| {
            format!(
                "{addresses} overlaps {others}: names work for each network, but a profile routes a literal address to only \
                 one of them, whose people and ports then apply"
            )
        }));
    }
    warnings.extend(nesting_warnings(state, network));
    let sites = state.sites().values().filter(|site| site.org == own.org && site.id != network.site_id);
    let inside = sites
        .flat_map(|site| state.targets_at(site.id))
        .filter(|target| literal_address(target).is_some_and(|address| addresses.contains(&address)));
    let hosts: BTreeSet<_> =
        inside.filter_map(|target| Some(&state.resources().get(&target.resource)?.host)).collect();
    warnings.extend(listed(hosts).map(|hosts| {
        format!(
            "{addresses} contains targets of {hosts} in another site, and does not exclude them. If both sites are the same \
             network, its people reach these targets without the access settings of the applications"
        )
    }));
    warnings
}

/// Says which network decides where those of one site contain each other.
fn nesting_warnings(state: &ClusterState, network: &NetworkSpec) -> Vec<String> {
    let names = |is_meant: &dyn Fn(&NetworkSpec) -> bool| {
        let others = state.networks_at(network.site_id).filter(|(_, other)| is_meant(other));
        listed(others.filter_map(|(id, other)| {
            Some(format!("{} ({})", state.resources().get(&id)?.host, other.addresses))
        }))
    };
    let addresses = network.addresses;

    let outer = names(&|other| other.surrounds(network))
        .map(|outer| format!("{addresses} is inside {outer}: only its own people and ports apply there"));
    let inner = names(&|other| network.surrounds(other)).map(|inner| {
        format!("{addresses} contains {inner}: only the people and ports of the smaller network apply there")
    });
    outer.into_iter().chain(inner).collect()
}

/// Returns a text such as `10.0.0.0/24 in site acme/home`.
pub(crate) fn describe(state: &ClusterState, network: &NetworkSpec) -> String {
    format!("{} in site {}", network.addresses, site_name(state, network.site_id))
}

pub(crate) fn site_name(state: &ClusterState, id: SiteId) -> String {
    state.sites().get(&id).map_or_else(|| id.to_string(), |site| format!("{}/{}", site.org, site.nice_id))
}

fn overlap(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}
