//! The networks of sites, which people reach through the VPN.

use std::{collections::BTreeSet, net::SocketAddrV4};

use ipnet::{IpNet, Ipv4Net};
use pangolin_core::{
    ClusterState, ResourceId, SiteId,
    access::networks::name_of,
    explain::networks::{self, network_state, remedy},
    model::{
        Key, NetworkSpec, PortRange, ResourceSpec,
        access::VPN_NETWORK,
        observation::NetworkState,
        problems::{Page, Remedy},
        record::Resource,
    },
    values::{cut, typed},
};
use pangolin_wire::{
    Code, NetworkInfo, SetNetwork,
    endpoints::{GetResourceNetwork, PostResourceNetwork},
};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::batch_for,
    view::View,
    warning::{self, Warning},
};

/// Most characters of an invalid value that a message repeats.
const SHOWN_MAX: usize = 60;
/// The position of the address in examples. The first ones usually belong to the router.
const EXAMPLE_POSITION: usize = 6;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(update);
}

async fn show(call: CallTo<GetResourceNetwork>) -> Reply<GetResourceNetwork> {
    let GetResourceNetwork(id) = call.path();
    let info = render(&call, call.view(), id)?;
    Ok(ApiResponse::new(call.state.revision(), format!("network of {}", info.full_domain), info))
}

async fn update(call: CallTo<PostResourceNetwork>) -> Reply<PostResourceNetwork> {
    let PostResourceNetwork(id) = call.path();
    let wanted: SetNetwork = call.body()?;
    if wanted == SetNetwork::default() {
        return Err(ApiFailure::invalid("nothing to change: set at least one field"));
    }
    let key = Key::Resource(id);
    let edit = |state: &ClusterState| {
        let before = state.resource_spec(id).ok_or_else(|| ApiFailure::missing(&key))?;
        let network = changed_network(View { state, ..call.view() }, before.network.as_deref(), &wanted)?;
        let resource = ResourceSpec { network: Some(Box::new(network)), ..before.clone() };
        batch_for(state, &key, Some(resource.into()))
    };
    let changed = call.write(&key, edit).await?;
    let view = call.view_of(&changed);
    let info = render(&call, view, id)?;
    let warnings = warnings(&changed.state, view.resource(id)?);
    let message = format!("{} is now the network {} of site {}", info.full_domain, info.addresses, info.site);
    Ok(ApiResponse::new(changed.revision, message, info).with_warnings(warnings))
}

fn changed_network(
    view: View<'_>,
    before: Option<&NetworkSpec>,
    wanted: &SetNetwork,
) -> Result<NetworkSpec, ApiFailure> {
    let missing = |field: &str| {
        ApiFailure::invalid(format!("missing field `{field}`: the application has no network yet"))
            .field(field)
    };
    let site = wanted.site_id.or(before.map(|known| known.site_id)).ok_or_else(|| missing("siteId"))?;
    check_connector(view.state, view.site(site)?.id, before)?;
    let addresses = match &wanted.addresses {
        Some(text) => parse_addresses(text, "addresses")?,
        None => before.ok_or_else(|| missing("addresses"))?.addresses,
    };
    let mut network = before.cloned().unwrap_or_else(|| NetworkSpec::new(site, addresses));
    network.site_id = site;
    network.addresses = addresses;
    if let Some(ports) = &wanted.ports {
        network.ports = parse_ports(ports, "ports")?;
    }
    if let Some(targets) = &wanted.included_targets {
        network.included_targets = parse_targets(targets)?;
    }
    Ok(network)
}

/// Parses an IPv4 network, or one address.
pub(super) fn parse_addresses(text: &str, field: &str) -> Result<Ipv4Net, ApiFailure> {
    match typed::network(text) {
        Ok(IpNet::V4(network)) => Ok(network),
        _ => Err(ApiFailure::invalid(format!(
            "invalid network {:?}: use an IPv4 network such as 10.0.0.0/24, or one address",
            cut(text, SHOWN_MAX)
        ))
        .field(field)),
    }
}

pub(super) fn parse_ports(texts: &[String], field: &str) -> Result<BTreeSet<PortRange>, ApiFailure> {
    let parse = |text: &String| {
        text.parse::<PortRange>().map_err(|error| ApiFailure::invalid(error.to_string()).field(field))
    };
    texts.iter().map(parse).collect()
}

pub(super) fn parse_targets(texts: &[String]) -> Result<BTreeSet<SocketAddrV4>, ApiFailure> {
    let parse = |text: &String| {
        text.trim().parse::<SocketAddrV4>().ok().filter(|target| target.port() != 0).ok_or_else(|| {
            let shown = cut(text, SHOWN_MAX);
            ApiFailure::invalid(format!(
                "invalid target {shown:?}: use an address with a port, such as 10.0.0.7:22"
            ))
            .field("includedTargets")
        })
    };
    texts.iter().map(parse).collect()
}

/// Refuses to add a network to the site of a Newt. A network that is there already, as after an import, can change.
pub(super) fn check_connector(
    state: &ClusterState,
    id: SiteId,
    before: Option<&NetworkSpec>,
) -> Result<(), ApiFailure> {
    let Some(site) = state.sites().get(&id) else { return Ok(()) };
    if before.is_some_and(|known| known.site_id == id) || !has_newt(state, id) {
        return Ok(());
    }
    let name = format!("{}/{}", site.org, site.nice_id);
    let message = format!("the connector of site {name} is a Newt, which can't carry a network");
    let hint = "Replace it with pangolin-connector. The applications of the site stay.";
    let page = Page::InviteConnector { org: site.org.clone(), site: site.nice_id.clone() };
    let invite =
        Remedy::new("invite a connector", format!("site invite {name} --allow-network NETWORK"), page);
    Err(ApiFailure::new(Code::Conflict, message).field("siteId").hint(hint).remedy(invite))
}

/// A Newt has one tunnel, and reports no host name.
fn has_newt(state: &ClusterState, site: SiteId) -> bool {
    let Some(connector) = state.registrations().get(&site).filter(|known| !known.multi_homed) else {
        return false;
    };
    let secrets = state.connector_secrets(site);
    let mut records =
        secrets.into_iter().filter_map(|secret| state.connectivity().connector_record(site, secret));
    records.any(|record| record.tunnel_key == connector.tunnel_key && record.host.name.is_empty())
}

/// Returns the reasons why the private access to a resource might not work as expected.
pub(super) fn warnings(state: &ClusterState, resource: &Resource) -> Vec<Warning> {
    super::vpn::warnings(state, resource)
        .into_iter()
        .chain(warning::plain(networks::warnings(state, resource.id)))
        .collect()
}

/// Returns the networks that the connector of a site must allow.
pub(super) fn addresses_at(state: &ClusterState, site: SiteId) -> Vec<String> {
    let is_enabled = |id: ResourceId| state.resources().get(&id).is_some_and(|resource| resource.enabled);
    let enabled = state.networks_at(site).filter(|(id, _)| is_enabled(*id));
    let distinct: BTreeSet<Ipv4Net> = enabled.map(|(_, network)| network.addresses).collect();
    distinct.iter().map(ToString::to_string).collect()
}

/// Returns the targets of the site that are in a network, or have a name that might lead there.
fn excluded(state: &ClusterState, network: &NetworkSpec) -> Vec<String> {
    let distinct: BTreeSet<String> =
        state.excluded_targets(network).map(|target| format!("{}:{}", target.host, target.port)).collect();
    distinct.into_iter().collect()
}

fn render(call: &Call, view: View<'_>, id: ResourceId) -> Result<NetworkInfo, ApiFailure> {
    let state = view.state;
    let resource = view.resource(id)?;
    let host = &resource.host;
    let network = state
        .network_of(id)
        .ok_or_else(|| ApiFailure::new(Code::NotFound, format!("{host} has no network")))?;
    let addresses = network.addresses;
    let example = addresses.hosts().take(EXAMPLE_POSITION + 1).last().unwrap_or(addresses.addr());
    let vpn = state.vpn().setup.as_ref().map_or(VPN_NETWORK, |setup| setup.network);
    let situation = call.app.node.situation();
    let found = network_state(state, &situation.seen, id, situation.now);
    let warnings = warnings(state, resource);
    Ok(NetworkInfo {
        resource_id: id,
        full_domain: host.clone(),
        site_id: network.site_id,
        site: view.site(network.site_id)?.nice_id.to_string(),
        addresses: addresses.to_string(),
        ports: network.ports.iter().map(ToString::to_string).collect(),
        included_targets: network.included_targets.iter().map(ToString::to_string).collect(),
        excluded: excluded(state, network),
        example_address: (network.is_routable() && !vpn.contains(&example)).then(|| example.to_string()),
        example_name: if network.size() == 1 { host.to_string() } else { name_of(host, example) },
        state: match found {
            NetworkState::Carried => "carried",
            NetworkState::NotAllowed => "notAllowed",
            NetworkState::Unsupported => "unsupported",
            NetworkState::Offline => "offline",
        }
        .to_owned(),
        remedy: remedy(state, id, found),
        warnings: warning::texts(&warnings),
        advice: warning::advice(&warnings),
    })
}
