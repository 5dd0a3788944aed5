use std::net::SocketAddrV4;

use proptest::prelude::*;

use super::*;
use crate::packet::udp;

/// A device with its addresses.
struct Side {
    peers: Peers,
    address: Ipv4Addr,
    endpoint: SocketAddr,
}

impl Side {
    fn new(number: u8) -> Self {
        Self {
            peers: Peers::new(&SecretKey::generate(), 1280),
            address: Ipv4Addr::new(100, 90, 0, number),
            endpoint: ([192, 0, 2, number], 51820).into(),
        }
    }

    fn as_peer(&self) -> Peer {
        Peer {
            key: TunnelKey(self.peers.public.to_bytes()),
            address: self.address,
            endpoint: Some(self.endpoint),
        }
    }

    fn encrypt(&self, packet: &[u8]) -> Vec<Datagram> {
        let mut datagrams = Vec::new();
        self.peers.encrypt([Packet::copy_from(packet)].into_iter(), &mut datagrams);
        datagrams
    }

    fn receive(&self, datagrams: Vec<Datagram>, source: SocketAddr) -> Decrypted {
        let mut results = Decrypted::default();
        self.peers.decrypt(datagrams.into_iter().map(|(datagram, _)| (datagram, source)), &mut results);
        results
    }

    /// Sends a packet, with a handshake if it needs one. Returns the packets that arrive.
    fn send(&self, other: &Self, packet: &[u8]) -> Vec<Vec<u8>> {
        let mut arrived = Vec::new();
        let mut datagrams = self.encrypt(packet);
        while !datagrams.is_empty() {
            let results = other.receive(datagrams, self.endpoint);
            arrived.extend(results.packets.iter().map(|packet| packet.to_vec()));
            datagrams = self.receive(results.replies, other.endpoint).replies;
        }
        arrived
    }
}

fn packet(from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
    udp(SocketAddrV4::new(from, 1), SocketAddrV4::new(to, 2), b"hello").to_vec()
}

/// Returns a site, and a node that learns its endpoint.
fn site_and_node() -> (Side, Side) {
    let [site, node] = [2, 1].map(Side::new);
    site.peers.insert(node.as_peer());
    node.peers.insert(Peer { endpoint: None, ..site.as_peer() });
    (site, node)
}

#[test]
fn packets_arrive_after_a_handshake_without_their_padding() {
    let (site, node) = site_and_node();
    let request = packet(site.address, node.address);
    let response = packet(node.address, site.address);
    assert!(node.encrypt(&response).is_empty(), "the node has no endpoint yet");
    assert_eq!(site.send(&node, &request), [request]);
    assert_eq!(node.send(&site, &response), [response]);
    assert!(node.encrypt(&packet(node.address, Ipv4Addr::new(100, 90, 0, 3))).is_empty());
}

#[test]
fn a_peer_can_use_only_its_current_address() {
    let (site, node) = site_and_node();
    let other = Side::new(3);
    node.peers.insert(other.as_peer());
    let own = packet(site.address, node.address);
    let foreign = packet(other.address, node.address);
    assert_eq!(site.send(&node, &own).len(), 1);
    assert_eq!(site.send(&node, &foreign).len(), 0);

    node.peers.insert(Peer { address: other.address, ..site.as_peer() });
    node.peers.remove(other.as_peer().key);
    assert_eq!(site.send(&node, &own).len(), 0);
    assert_eq!(site.send(&node, &foreign).len(), 1, "its session continues");
}

#[test]
fn strangers_and_removed_peers_get_no_reply() {
    let (site, node) = site_and_node();
    let stranger = Side::new(2);
    stranger.peers.insert(node.as_peer());
    let request = packet(site.address, node.address);
    assert!(node.receive(stranger.encrypt(&request), stranger.endpoint).replies.is_empty());

    assert_eq!(site.send(&node, &request).len(), 1);
    node.peers.remove(site.as_peer().key);
    assert_eq!(site.send(&node, &request).len(), 0);
    node.peers.run_timers(&mut Vec::new());
    assert!(node.peers.by_index.lock().is_empty());
}

#[test]
fn only_new_and_authentic_datagrams_move_the_endpoint() {
    let (site, node) = site_and_node();
    let request = packet(site.address, node.address);
    site.send(&node, &request);
    let elsewhere = SocketAddr::from(([198, 51, 100, 1], 1));
    let bytes = site.encrypt(&request)[0].0.to_vec();
    let mut damaged = bytes.clone();
    damaged[20] ^= 1;
    for (what, datagram, source, packets, endpoint) in [
        ("damaged", &damaged, elsewhere, 0, site.endpoint),
        ("authentic", &bytes, elsewhere, 1, elsewhere),
        ("repeated", &bytes, site.endpoint, 0, elsewhere),
    ] {
        let results = node.receive(vec![(Packet::copy_from(&datagram[..]), source)], source);
        assert_eq!(results.packets.len(), packets, "{what}");
        assert_eq!(node.peers.states()[0].endpoint, Some(endpoint), "{what}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn random_datagrams_have_no_result(
        kind in 0..6_u8,
        length in prop::sample::select(vec![0, 3, 31, 32, 64, 92, 148, 200]),
        bytes in prop::collection::vec(any::<u8>(), 200),
    ) {
        let (site, node) = site_and_node();
        let datagram = [&[kind, 0, 0, 0], &bytes[..]].concat();
        let results = node.receive(vec![(Packet::copy_from(&datagram[..length]), site.endpoint)], site.endpoint);
        prop_assert!(results.packets.is_empty() && results.replies.is_empty());
        prop_assert_eq!(node.peers.states()[0].endpoint, None);
    }
}
