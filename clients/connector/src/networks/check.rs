//! Decides whether the connector carries a flow to a network. Pure.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::Ipv4Net;
use pangolin_core::model::can_be_carried;
use pangolin_tunnel::{
    control::{PublishedNetwork, SiteNetworks},
    network::{NetworkRefusal, NetworkRequest, RefusalKind},
};

/// What this host knows about a destination.
#[derive(Debug, Default)]
pub(super) struct HostFacts {
    /// Whether it is the broadcast address of one of the host's networks.
    pub(super) is_broadcast: bool,
    /// The published targets with the port of the destination.
    pub(super) targets: Vec<ResolvedTarget>,
    /// The addresses of the destination and of these targets that belong to this host.
    pub(super) own: BTreeSet<IpAddr>,
}

/// The host of a published target.
#[derive(Debug)]
pub(super) struct ResolvedTarget {
    pub(super) host: String,
    /// Its current and recent addresses. Empty if its name has never had one.
    pub(super) addresses: Vec<IpAddr>,
}

/// Checks a request against the configuration and the `allowed` networks, and returns its network. [`check_host`] must follow.
pub(super) fn check_settings<'a>(
    request: NetworkRequest,
    config: &'a SiteNetworks,
    allowed: &[Ipv4Net],
) -> Result<&'a PublishedNetwork, NetworkRefusal> {
    let refuse = |reason: String| Err(NetworkRefusal::new(RefusalKind::NotAllowed, reason));
    let address: Ipv4Addr = *request.to.ip();
    let port = request.port();
    if !can_be_carried(address) {
        return refuse(format!(
            "{address} is a loopback, link-local or reserved address, which no connector carries"
        ));
    }
    if config.tunnels.is_some_and(|tunnels| tunnels.contains(&address)) {
        return refuse(format!("{address} is an address of the cluster's tunnels"));
    }
    let network = config.networks.iter().find(|network| network.resource == request.resource);
    let Some(network) = network.filter(|network| network.addresses.contains(&address)) else {
        return refuse(format!("the connector has no network of this resource with {address}"));
    };
    let has_port = network.ports.is_empty() || network.ports.iter().any(|range| range.contains(port));
    if !has_port || request.to.port() == 0 {
        return refuse(format!(
            "port {} is not open in the network {}",
            request.to.port(),
            network.addresses
        ));
    }
    if !allowed.iter().any(|allowed| allowed.contains(&address)) {
        return refuse(format!(
            "the connector's settings don't allow {address}: its owner can add --allow-network {}",
            network.addresses
        ));
    }
    Ok(network)
}

/// Checks that a destination is neither a broadcast address nor a published target.
pub(super) fn check_host(
    request: NetworkRequest,
    network: &PublishedNetwork,
    facts: &HostFacts,
) -> Result<(), NetworkRefusal> {
    let to = request.to;
    let address = IpAddr::V4(*to.ip());
    if facts.is_broadcast {
        return Err(NetworkRefusal::new(
            RefusalKind::NotAllowed,
            format!("{address} is a broadcast address"),
        ));
    }
    if network.included_targets.contains(&to) {
        return Ok(());
    }
    // A program that listens at one address of this host often listens at all of them.
    let is_own =
        |address: &IpAddr| address.is_loopback() || address.is_unspecified() || facts.own.contains(address);
    let is_destination = |other: &IpAddr| *other == address || is_own(other) && is_own(&address);
    let reason = if facts.targets.iter().any(|target| target.addresses.iter().any(is_destination)) {
        format!("{to} is a published target: use its resource, or open it with --include-target {to}")
    } else if let Some(unknown) = facts.targets.iter().find(|target| target.addresses.is_empty()) {
        format!(
            "{to} might be the published target {}:{}, whose name the connector can't resolve: correct or delete this \
             target, or use --include-target {to}",
            unknown.host,
            to.port()
        )
    } else {
        return Ok(());
    };
    Err(NetworkRefusal::new(RefusalKind::Published, reason))
}

#[cfg(test)]
mod tests {
    use pangolin_core::ResourceId;

    use super::*;

    fn request(resource: u64, to: &str, is_udp: bool) -> NetworkRequest {
        NetworkRequest { resource: ResourceId(resource), to: to.parse().unwrap(), is_udp }
    }

    fn network(resource: u64, addresses: &str, ports: &[&str]) -> PublishedNetwork {
        PublishedNetwork {
            resource: ResourceId(resource),
            addresses: addresses.parse().unwrap(),
            ports: ports.iter().map(|range| range.parse().unwrap()).collect(),
            included_targets: ["10.0.0.9:80".parse().unwrap()].into(),
        }
    }

    #[test]
    fn both_the_cluster_and_the_settings_must_contain_a_destination() {
        let networks = vec![network(1, "10.0.0.0/24", &["22", "50-53/udp"]), network(2, "0.0.0.0/0", &[])];
        let config = SiteNetworks { networks, published: Vec::new(), tunnels: "100.89.0.0/16".parse().ok() };
        for (request, allowed, expected) in [
            (request(1, "10.0.0.7:22", false), "10.0.0.0/24", None),
            (request(1, "10.0.0.7:53", true), "10.0.0.7/32", None),
            (request(2, "10.0.1.7:1", true), "10.0.0.0/8", None),
            (request(1, "10.0.0.7:22", false), "", Some("add --allow-network 10.0.0.0/24")),
            (request(1, "10.0.0.128:22", false), "10.0.0.0/25", Some("add --allow-network")),
            (request(1, "10.0.1.7:22", false), "10.0.0.0/8", Some("no network of this resource")),
            (request(3, "10.0.0.7:22", false), "10.0.0.0/8", Some("no network of this resource")),
            (request(1, "10.0.0.7:22", true), "10.0.0.0/8", Some("not open")),
            (request(1, "10.0.0.9:80", false), "10.0.0.0/8", Some("not open")),
            (request(2, "10.0.0.7:0", false), "10.0.0.0/8", Some("not open")),
            (request(2, "127.0.0.1:22", false), "0.0.0.0/0", Some("no connector carries")),
            (request(2, "0.0.0.0:22", false), "0.0.0.0/0", Some("no connector carries")),
            (request(2, "169.254.7.7:80", false), "0.0.0.0/0", Some("no connector carries")),
            (request(2, "224.0.0.251:5353", true), "0.0.0.0/0", Some("no connector carries")),
            (request(2, "255.255.255.255:67", true), "0.0.0.0/0", Some("no connector carries")),
            (request(2, "100.89.0.1:22", false), "0.0.0.0/0", Some("tunnels")),
        ] {
            let allowed: Vec<Ipv4Net> = allowed.parse::<Ipv4Net>().into_iter().collect();
            let refusal = check_settings(request, &config, &allowed).err();
            assert_eq!(refusal.is_some(), expected.is_some(), "{request:?} {refusal:?}");
            if let Some(refusal) = refusal {
                assert_eq!(refusal.kind, RefusalKind::NotAllowed);
                assert!(refusal.reason.contains(expected.unwrap()), "{request:?} {refusal:?}");
            }
        }
    }

    #[test]
    fn published_targets_are_refused_unless_they_are_included() {
        let addresses =
            |text: &str| -> Vec<IpAddr> { text.split_whitespace().map(|one| one.parse().unwrap()).collect() };
        let network = network(1, "10.0.0.0/24", &[]);
        // The destination, and the addresses of a target with its port.
        for (to, target, expected) in [
            ("10.0.0.7:80", "10.0.0.8", None),
            ("10.0.0.7:80", "10.0.0.8 10.0.0.7", Some("is a published target")),
            ("10.0.0.7:80", "127.0.0.1", None),
            ("10.0.0.2:80", "10.0.0.7", None),
            ("10.0.0.2:80", "127.0.0.1", Some("is a published target")),
            ("10.0.0.2:80", "::1", Some("is a published target")),
            ("10.0.0.2:80", "0.0.0.0", Some("is a published target")),
            ("10.0.0.2:80", "172.17.0.1", Some("is a published target")),
            ("10.0.0.7:80", "", Some("nas:80, whose name")),
            ("10.0.0.9:80", "10.0.0.9", None),
            ("10.0.0.9:80", "", None),
            ("10.0.0.9:81", "10.0.0.9", Some("--include-target 10.0.0.9:81")),
        ] {
            let facts = HostFacts {
                is_broadcast: false,
                targets: vec![ResolvedTarget { host: "nas".to_owned(), addresses: addresses(target) }],
                own: addresses("10.0.0.2 172.17.0.1").into_iter().collect(),
            };
            let refusal = check_host(request(1, to, false), &network, &facts).err();
            assert_eq!(refusal.is_some(), expected.is_some(), "{to} {target} {refusal:?}");
            if let Some(refusal) = refusal {
                assert_eq!(refusal.kind, RefusalKind::Published);
                assert!(refusal.reason.contains(expected.unwrap()), "{to} {target} {refusal:?}");
            }
        }
        let broadcast = HostFacts { is_broadcast: true, ..HostFacts::default() };
        let refusal = check_host(request(1, "10.0.0.9:80", true), &network, &broadcast).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::NotAllowed, "although it is included");
    }
}
