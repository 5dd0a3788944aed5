//! Converts a private subnet, or a host with an IPv4 address, to a network.

use std::{collections::BTreeSet, net::Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use serde_json::{Value, json};

use super::{
    NO_PORTS, Rejection, missing_site,
    ports::{PortList, range_text},
};
use crate::{
    edit::blueprint::fields::Fields,
    model::{NETWORK_PREFIX_MIN, PORT_RANGES_MAX, can_be_carried},
    values::{HostName, Slug, typed::host_name},
};

/// Returns the network of a host, if its destination is an address that a connector can carry.
pub(super) fn single_address(destination: &str) -> Option<Ipv4Net> {
    destination.parse::<Ipv4Addr>().ok().filter(|address| can_be_carried(*address)).map(Ipv4Net::from)
}

/// Reads the destination of a subnet. The bits after its prefix have no meaning.
pub(super) fn read_subnet(fields: &Fields, destination: &str) -> Result<Ipv4Net, Rejection> {
    let invalid = |_| fields.error("destination", "expected a network in a form such as 10.0.0.0/24");
    let reason = match destination.parse::<IpNet>().map_err(invalid)?.trunc() {
        IpNet::V6(subnet) => {
            format!("{subnet} is an IPv6 network: use the IPv4 network, or list the ports of each host")
        }
        IpNet::V4(subnet) if subnet.prefix_len() < NETWORK_PREFIX_MIN => {
            format!(
                "{subnet} is larger than a /{NETWORK_PREFIX_MIN}, the limit: publish the parts of it that you use"
            )
        }
        IpNet::V4(subnet) if !can_be_carried(subnet.addr()) => {
            format!("{subnet} has loopback, link-local or reserved addresses: list the ports of each host")
        }
        IpNet::V4(subnet) => return Ok(subnet),
    };
    Err(Rejection::Skipped(reason))
}

/// Returns the alias, or else the short name below the domain. The error in `alias` is why it can't be used.
pub(super) fn host(
    alias: Result<HostName, String>,
    name: &Slug,
    domain: Option<&HostName>,
) -> Result<HostName, Rejection> {
    match alias {
        Ok(host) if host.is_wildcard() => {
            Err(Rejection::Skipped(format!("a network can't have the wildcard {host}: remove *. from alias")))
        }
        Ok(host) => Ok(host),
        Err(reason) => domain
            .and_then(|domain| host_name(&format!("{name}.{domain}")).ok())
            .ok_or(Rejection::Skipped(reason)),
    }
}

/// Returns the only site of a network: the default one if it is listed, or else the first.
pub(super) fn site<'a>(
    fields: &Fields,
    sites: &'a BTreeSet<String>,
    default: Option<&Slug>,
    warnings: &mut Vec<String>,
) -> Result<&'a str, Rejection> {
    let listed = default.and_then(|default| sites.get(default.as_str()));
    let site = listed.or(sites.first()).ok_or_else(|| missing_site(fields))?;
    if sites.len() > 1 {
        warnings.push(fields.error("sites", "a network has one site, so the others are skipped"));
    }
    Ok(site.as_str())
}

/// Returns the field `network` of a manifest.
pub(super) fn settings(site: &str, addresses: Ipv4Net, lists: &[PortList]) -> Result<Value, Rejection> {
    let mut network = json!({ "site": site, "addresses": addresses.to_string() });
    if lists.iter().all(|list| list.ranges.is_none()) {
        return Ok(network);
    }
    let mut ports = BTreeSet::new();
    for PortList { protocol, ranges, .. } in lists {
        match ranges {
            Some(ranges) => {
                ports.extend(ranges.iter().map(|range| format!("{}/{protocol}", range_text(range))))
            }
            None => ports.extend([format!("1-65535/{protocol}")]),
        }
    }
    // An empty list would open all ports.
    if ports.is_empty() {
        return Err(Rejection::Skipped(NO_PORTS.to_owned()));
    }
    if ports.len() > PORT_RANGES_MAX {
        return Err(Rejection::Skipped(format!(
            "it exceeds the limit of {PORT_RANGES_MAX} ports and ranges: combine them into fewer ranges"
        )));
    }
    network["ports"] = json!(ports);
    Ok(network)
}
