//! Determines the changes when the list of nodes changes, and when to force a handshake. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pangolin_core::NodeId;
use pangolin_http::Backoff;

use super::SiteNode;
use crate::wireguard::HandshakeReply;

/// When many sites lose a node at the same time, their handshakes are distributed over this time.
const JITTER_MAX: Duration = Duration::from_millis(250);
/// Time until WireGuard has repeated a handshake with a cookie: `REKEY_TIMEOUT` of 5 s, up to 333 ms of jitter, and the
/// round trip.
const COOKIE_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum time that a node gets for its response.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(8);

/// The changes between two lists of nodes, in this order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NodeChange {
    pub remove: Vec<SiteNode>,
    pub add: Vec<SiteNode>,
    /// Only their endpoint has changed.
    pub moved: Vec<SiteNode>,
}

/// Returns the nodes by ID. Each key and address can belong to only one peer. If several nodes have the same one, the
/// first node gets it.
pub(super) fn distinct(nodes: &[SiteNode]) -> BTreeMap<NodeId, SiteNode> {
    let mut keys = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    let mut distinct = BTreeMap::new();
    for node in nodes {
        if distinct.contains_key(&node.node) || !keys.insert(node.key) || !addresses.insert(node.address) {
            tracing::warn!(
                node = %node.node,
                "can't create a tunnel to this node: another node has the same id, key or address"
            );
            continue;
        }
        distinct.insert(node.node, *node);
    }
    distinct
}

pub(super) fn change(
    current: &BTreeMap<NodeId, SiteNode>,
    wanted: &BTreeMap<NodeId, SiteNode>,
) -> NodeChange {
    let same_peer = |a: &SiteNode, b: &SiteNode| a.key == b.key && a.address == b.address;
    let mut change = NodeChange::default();
    for (id, node) in current {
        if !wanted.get(id).is_some_and(|new| same_peer(node, new)) {
            change.remove.push(*node);
        }
    }
    for (id, node) in wanted {
        match current.get(id) {
            Some(old) if old == node => {}
            Some(old) if same_peer(old, node) => change.moved.push(*node),
            _ => change.add.push(*node),
        }
    }
    change
}

/// Returns the time between the last response or forced handshake and the next forced handshake.
///
/// A forced handshake creates the peer again. This discards replies in transit, such as the response of an overloaded
/// node or a cookie. So a node that replies gets more time. `lifetime` is the time for which a response shows that the
/// tunnel is alive. `reply` is the reply that has arrived in the meantime. `late_handshakes` is the number of previous late
/// handshakes. `jitter` is a value from 0 to 1 that distributes the handshakes of many sites.
pub(super) fn handshake_timeout(
    lifetime: Duration,
    reply: Option<HandshakeReply>,
    late_handshakes: u32,
    jitter: f64,
) -> Duration {
    let backoff = Backoff { first: lifetime, max: RESPONSE_TIMEOUT_MAX };
    let timeout = match reply {
        Some(HandshakeReply::CookieReply) => COOKIE_TIMEOUT,
        Some(HandshakeReply::Response) => backoff.doubled(late_handshakes.saturating_add(1)),
        None => backoff.doubled(late_handshakes),
    };
    timeout + JITTER_MAX.mul_f64(jitter.clamp(0.0, 1.0))
}

/// Returns the new number of consecutive late handshakes when the current one is given up. A node might be overloaded if it
/// has replied, or was crowded. Any other might be down. It gets frequent handshakes, so that its return is detected soon.
pub(super) fn late_handshakes(before: u32, might_be_overloaded: bool) -> u32 {
    if might_be_overloaded { before.saturating_add(1) } else { 0 }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use pangolin_core::model::record::TunnelKey;

    use super::*;
    use crate::probe::PROBE_LIFETIME;

    fn node(id: u64, port: u16, key: u8, address: u8) -> SiteNode {
        SiteNode {
            node: NodeId(id),
            endpoint: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            key: TunnelKey([key; 32]),
            address: Ipv4Addr::new(10, 0, 0, address),
        }
    }

    #[test]
    fn a_responding_node_gets_more_time() {
        let response = Some(HandshakeReply::Response);
        let cookie = Some(HandshakeReply::CookieReply);
        let cases = [
            ("no reply", None, 0, 0.0, 1000),
            ("with maximum jitter", None, 0, 1.0, 1250),
            ("a response, but no tunnel", response, 0, 0.0, 2000),
            ("the next handshake", None, 1, 0.0, 2000),
            ("too late again", response, 1, 0.5, 4125),
            ("and again", response, 7, 0.0, 8000),
            ("a cookie reply", cookie, 0, 0.0, 6000),
            ("a cookie reply after late handshakes", cookie, 5, 0.5, 6125),
        ];
        for (what, reply, late_handshakes, jitter, expected) in cases {
            assert_eq!(
                handshake_timeout(PROBE_LIFETIME, reply, late_handshakes, jitter),
                Duration::from_millis(expected),
                "{what}"
            );
        }
        assert_eq!(
            [late_handshakes(0, true), late_handshakes(2, true), late_handshakes(3, false)],
            [1, 3, 0]
        );
    }

    #[test]
    fn only_differences_are_changed() {
        let one = node(1, 100, 1, 1);
        let two = node(2, 100, 2, 2);
        let moved = node(1, 200, 1, 1);
        let rekeyed = node(1, 100, 9, 1);
        let none = NodeChange::default;
        let cases = [
            ("first", vec![], vec![one], NodeChange { add: vec![one], ..none() }),
            ("the same", vec![one, two], vec![two, one], none()),
            ("a removed node", vec![one, two], vec![two], NodeChange { remove: vec![one], ..none() }),
            ("another endpoint", vec![one], vec![moved], NodeChange { moved: vec![moved], ..none() }),
            (
                "another key",
                vec![one],
                vec![rekeyed],
                NodeChange { remove: vec![one], add: vec![rekeyed], ..none() },
            ),
            (
                "the key of another node",
                vec![],
                vec![one, node(2, 100, 1, 2)],
                NodeChange { add: vec![one], ..none() },
            ),
        ];
        for (name, current, wanted, expected) in cases {
            assert_eq!(change(&distinct(&current), &distinct(&wanted)), expected, "{name}");
        }
    }
}
