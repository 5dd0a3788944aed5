//! Explains a network, and the names of its addresses.

use std::net::Ipv4Addr;

use super::{Explanation, Fact, history::History, site};
use crate::{
    access::networks::name_of,
    explain::networks::{describe, site_name, warnings},
    model::{NetworkSpec, Object, record::Resource},
    state::url,
    values::{HostName, listed},
};

/// Explains the addresses, ports and exceptions of a network, and the tunnels to it.
pub(super) fn facts(history: &History<'_>, resource: &Resource, network: &NetworkSpec) -> Vec<Fact> {
    let state = history.state;
    let object = Object::Resource(resource.id);
    let ports =
        listed(&network.ports).map_or_else(|| "all ports".to_owned(), |ports| format!("the ports {ports}"));
    let text =
        format!("connections through the VPN go to {ports} of the network {}", describe(state, network));
    let fields = ["network", "network.siteId", "network.addresses", "network.ports"];
    let mut facts = vec![history.org_fact(text, [history.edit(&object, &fields)])];
    let example = network.addresses.hosts().next().unwrap_or(network.addresses.addr());
    let text = format!(
        "the gateways answer for a name of each address, such as {}. Names fail over to another gateway, and literal addresses \
         don't",
        name_of(&resource.host, example)
    );
    facts.push(history.org_fact(text, []));
    facts.extend(listed(state.excluded_targets(network).map(url)).map(|targets| {
        history.org_fact(
            format!("the connector refuses these published targets, if they are in the network: {targets}"),
            [],
        )
    }));
    facts.extend(listed(&network.included_targets).map(|targets| {
        let text = format!("included, without the access settings of any application there: {targets}");
        history.org_fact(text, [history.edit(&object, &["network.includedTargets"])])
    }));
    facts.extend(warnings(state, resource.id).into_iter().map(|warning| history.org_fact(warning, [])));
    if let Some(site) = state.sites().get(&network.site_id) {
        facts.push(
            site::placement(history, site).with_prefix(&format!("site {}: ", site_name(state, site.id))),
        );
    }
    facts
}

/// Explains a name such as `10-0-0-7.lan.example.com`. `None`: it is not the name of an address in a network.
pub(super) fn address_name(history: &History<'_>, name: &HostName) -> Option<Explanation> {
    let state = history.state;
    let resource = state.resource_at(&name.parent()?)?;
    let network = state.network_of(resource.id)?;
    let address: Ipv4Addr = name.as_str().split('.').next()?.replace('-', ".").parse().ok()?;
    if !network.addresses.contains(&address) {
        return None;
    }
    let text = format!(
        "inside the VPN, the name of {address} in the network {}: `pangolinctl why {}` shows whether it works",
        describe(state, network),
        resource.host
    );
    let facts = vec![history.org_fact(text, [history.creation(&Object::Resource(resource.id))])];
    Some(Explanation { about: format!("host {name}"), owner: Some(resource.org.clone()), facts })
}
