//! Lists the ports that this node checks, and finds the port of an arrival.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use pangolin_core::{
    ClusterState, Slug,
    model::{
        cluster::inquiry::Attempt,
        reach::{Family, PortUse, PublicPort},
        traffic::PortKind,
    },
    values::CollectMap,
};
use pangolin_host::arrivals::ArrivalKind;

/// Most ports of resources that a node checks at each address. The lowest numbers come first.
const PUBLISHED_MAX: usize = 128;

/// Returns the organisation of each TCP port that enabled resources have opened on this node.
pub(super) fn published(state: &ClusterState, closed: &BTreeMap<PortKind, String>) -> BTreeMap<u16, Slug> {
    let open =
        state.open_ports().filter(|(_, kind, _)| !closed.contains_key(kind)).filter_map(|(id, kind, _)| {
            let PortKind::Tcp(port) = kind else { return None };
            let resource = state.resources().get(&id).filter(|resource| resource.enabled)?;
            Some((port, resource.org.clone()))
        });
    let all: BTreeMap<u16, Slug> = open.collect_map();
    all.into_iter().take(PUBLISHED_MAX).collect_map()
}

/// Returns all ports. `configured` are those of the node's file, with their purposes, and `floating` the addresses that it holds.
pub(super) fn all(
    configured: &BTreeMap<SocketAddr, String>,
    floating: &[IpAddr],
    published: &BTreeMap<u16, Slug>,
) -> BTreeSet<PublicPort> {
    let mut ports = BTreeSet::new();
    for (address, purpose) in configured {
        let Some(usage) = PortUse::of_purpose(purpose) else { continue };
        ports.insert(PublicPort { usage, address: *address });
        if usage == PortUse::DnsOverTcp {
            ports.insert(PublicPort { usage: PortUse::DnsOverUdp, address: *address });
        }
        if usage != PortUse::Https {
            continue;
        }
        for ip in floating.iter().copied().chain([address.ip()]) {
            ports.insert(PublicPort { usage, address: SocketAddr::new(ip, address.port()) });
            let at = |port: &u16| PublicPort {
                usage: PortUse::Published(*port),
                address: SocketAddr::new(ip, *port),
            };
            ports.extend(published.keys().map(at));
        }
    }
    ports
}

/// Returns how a connector tries a port.
pub(super) fn attempt(port: PublicPort) -> Attempt {
    match port.usage {
        PortUse::Published(_) => Attempt::Marked(port.address),
        PortUse::DnsOverUdp => Attempt::Query(port.address),
        PortUse::Https | PortUse::Http | PortUse::DnsOverTcp => Attempt::Connect(port.address),
    }
}

/// Returns the port that has an address on this host. If a router has forwarded the address, only a single one can be recognised.
pub(super) fn of_local(
    address: SocketAddr,
    kind: ArrivalKind,
    ports: impl Iterator<Item = PublicPort>,
    is_on_host: impl Fn(IpAddr) -> bool,
) -> Option<PublicPort> {
    let local = address.ip().to_canonical();
    let same_number: Vec<PublicPort> = ports
        .filter(|port| port.address.port() == address.port() && port.family() == Family::of(local))
        .filter(|port| (port.usage == PortUse::DnsOverUdp) == (kind == ArrivalKind::Datagram))
        .collect();
    if let Some(exact) = same_number.iter().find(|port| port.address.ip() == local) {
        return Some(*exact);
    }
    let mut possible =
        same_number.into_iter().filter(|port| local.is_unspecified() || !is_on_host(port.address.ip()));
    possible.next().filter(|_| possible.next().is_none())
}

#[test]
fn an_arrival_proves_only_its_own_address_and_port() {
    let configured =
        [("203.0.113.1:443", "https"), ("203.0.113.1:53", "dns"), ("[2001:db8::1]:443", "https")];
    let configured =
        configured.map(|(address, purpose)| (address.parse().expect("an address"), purpose.to_owned()));
    let floating: IpAddr = [203, 0, 113, 100].into();
    let ports = all(&configured.into(), &[floating], &[(2222, "lab".parse().expect("a name"))].into());
    for (local, kind, is_forwarded, expected) in [
        ("203.0.113.1:443", ArrivalKind::Connection, false, Some("Https 203.0.113.1:443")),
        ("203.0.113.100:2222", ArrivalKind::Marked, false, Some("Published(2222) 203.0.113.100:2222")),
        ("0.0.0.0:53", ArrivalKind::Datagram, false, Some("DnsOverUdp 203.0.113.1:53")),
        ("203.0.113.1:53", ArrivalKind::Connection, false, Some("DnsOverTcp 203.0.113.1:53")),
        ("10.0.0.5:443", ArrivalKind::Connection, true, Some("Https 203.0.113.1:443")),
        ("10.0.0.5:443", ArrivalKind::Connection, false, None),
        ("203.0.113.1:80", ArrivalKind::Connection, false, None),
    ] {
        let local = local.parse().expect("an address");
        let found =
            of_local(local, kind, ports.iter().copied(), |address| !is_forwarded || address == floating);
        assert_eq!(
            found.map(|port| format!("{:?} {}", port.usage, port.address)).as_deref(),
            expected,
            "{local}"
        );
    }
}
