use std::net::SocketAddrV4;

use proptest::prelude::*;
use smoltcp::wire::{IpProtocol, Ipv4Packet, TcpPacket, UdpPacket};

use super::*;
use crate::fragments::split;

const OWN: Ipv4Addr = Ipv4Addr::new(100, 90, 0, 1);
const SITE: Ipv4Addr = Ipv4Addr::new(100, 90, 1, 9);
/// The only port on which the node waits for a response.
const OPEN: u16 = 40_000;
const FIN: u8 = 0x01;
const RST: u8 = 0x04;

/// A packet from the site to this address.
fn packet(protocol: u8, to: Ipv4Addr, payload: &[u8]) -> Vec<u8> {
    let mut packet = vec![0; 20];
    packet[0] = 0x45;
    packet[2..4].copy_from_slice(&u16::try_from(20 + payload.len()).unwrap().to_be_bytes());
    packet[6] = 0x40;
    packet[8..10].copy_from_slice(&[64, protocol]);
    packet[12..16].copy_from_slice(&SITE.octets());
    packet[16..20].copy_from_slice(&to.octets());
    packet.extend_from_slice(payload);
    packet
}

fn tcp(flags: u8) -> Vec<u8> {
    let mut segment = [0; 20];
    segment[..4].copy_from_slice(&[0x1f, 0x90, 0, 22]);
    segment[12..14].copy_from_slice(&[0x50, flags]);
    packet(TCP, OWN, &segment)
}

fn udp(port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    packet(UDP, OWN, &[0x1f, 0x90, high, low, 0, 12, 0, 0, 1, 2, 3, 4])
}

fn icmp(kind: u8) -> Vec<u8> {
    packet(ICMP, OWN, &[kind, 0, 0, 0, 0, 1, 0, 1])
}

/// An ICMP error about a packet between two addresses.
fn error(kind: u8, code: u8, from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
    let mut quoted = packet(UDP, to, &[0x9c, 0x40, 0, 7, 0, 12, 0, 0]);
    quoted[12..16].copy_from_slice(&from.octets());
    packet(ICMP, OWN, &[&[kind, code, 0, 0, 0, 0, 5, 0], &quoted[..]].concat())
}

fn changed(mut packet: Vec<u8>, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    change(&mut packet);
    packet
}

fn allowed(packet: &[u8]) -> bool {
    is_allowed(packet, OWN, |port| port == OPEN)
}

#[test]
fn only_requested_packets_are_allowed() {
    let elsewhere = Ipv4Addr::new(192, 0, 2, 1);
    let with_option = |packet: Vec<u8>| {
        changed(packet, |bytes| {
            bytes[0] = 0x46;
            // A strict source route that has reached its end.
            let option = [0x89, 3, 4, 0];
            bytes.splice(20..20, option);
        })
    };
    let cases: [(&str, Vec<u8>, bool); 41] = [
        ("a response to SYN", tcp(SYN | ACK), true),
        ("data", tcp(ACK), true),
        ("the end of a stream", tcp(FIN | ACK), true),
        ("a reset", tcp(RST), true),
        ("a reset with an acknowledgement", tcp(RST | ACK), true),
        ("no flags", tcp(0), true),
        ("SYN", tcp(SYN), false),
        ("SYN and congestion flags", tcp(SYN | 0xc0), false),
        ("SYN and FIN", tcp(SYN | FIN), false),
        ("SYN and RST", tcp(SYN | RST), false),
        ("TCP to another host", changed(tcp(ACK), |bytes| bytes[19] = 2), false),
        ("TCP cut before its flags", changed(tcp(ACK), |bytes| bytes.truncate(33)), false),
        ("TCP cut within its header", changed(tcp(ACK), |bytes| bytes.truncate(39)), false),
        ("TCP with IP options", with_option(tcp(ACK)), false),
        ("SYN with IP options", with_option(tcp(SYN)), false),
        ("a probe", udp(PROBE_PORT), true),
        ("a response", udp(OPEN), true),
        ("a DNS query to the node", udp(53), false),
        ("UDP to the next port", udp(OPEN + 1), false),
        ("UDP to port 0", udp(0), false),
        ("a probe to another host", changed(udp(PROBE_PORT), |bytes| bytes[16] = 10), false),
        ("a probe to loopback", packet(UDP, Ipv4Addr::LOCALHOST, &udp(PROBE_PORT)[20..]), false),
        ("a probe to the broadcast address", packet(UDP, Ipv4Addr::BROADCAST, &udp(PROBE_PORT)[20..]), false),
        ("UDP cut within its header", changed(udp(OPEN), |bytes| bytes.truncate(27)), false),
        ("a first fragment", changed(udp(OPEN), |bytes| bytes[6] = 0x20), false),
        ("a later fragment", changed(udp(OPEN), |bytes| bytes[7] = 1), false),
        ("a fragment with a large offset", changed(udp(OPEN), |bytes| bytes[6] = 0x10), false),
        ("a ping", icmp(ECHO_REQUEST), true),
        ("a ping response", icmp(ECHO_REPLY), true),
        ("a redirect", icmp(5), false),
        ("a router advertisement", icmp(9), false),
        ("a timestamp request", icmp(13), false),
        ("port unreachable", error(UNREACHABLE, 3, OWN, SITE), true),
        ("packet too big", error(UNREACHABLE, 4, OWN, SITE), true),
        ("an error about the host's other address", error(UNREACHABLE, 4, elsewhere, SITE), false),
        ("an error about another host", error(UNREACHABLE, 4, OWN, elsewhere), false),
        ("an error without a quoted packet", icmp(UNREACHABLE), false),
        ("a redirect with a quoted packet", error(5, 0, OWN, SITE), false),
        ("IPv6", changed(tcp(ACK), |bytes| bytes[0] = 0x60), false),
        ("another protocol", packet(47, OWN, &[0; 20]), false),
        ("nothing", Vec::new(), false),
    ];
    for (name, packet, expected) in cases {
        assert_eq!(allowed(&packet), expected, "{name}");
    }
}

#[test]
fn a_port_is_open_while_its_flow_exists() {
    let filter = PacketFilter::new(OWN);
    assert!(!filter.allows(&udp(OPEN)));
    let flow = filter.open(OPEN);
    let neighbour = filter.open(OPEN + 1);
    assert!(filter.allows(&udp(OPEN)) && filter.allows(&udp(OPEN + 1)) && !filter.allows(&udp(OPEN + 2)));
    drop(flow);
    assert!(!filter.allows(&udp(OPEN)) && filter.allows(&udp(OPEN + 1)));
    drop(neighbour);
    for port in [0, 1, 63, 64, u16::MAX] {
        let flow = filter.open(port);
        assert!(filter.allows(&udp(port)), "{port}");
        drop(flow);
        assert!(!filter.allows(&udp(port)), "{port}");
    }
    assert_eq!(filter.dropped(), 8);
}

#[test]
fn a_reassembled_datagram_passes_the_same_rules() {
    let filter = PacketFilter::new(OWN);
    let _flow = filter.open(OPEN);
    let to = |address, port| {
        let ends = (SocketAddrV4::new(SITE, 7), SocketAddrV4::new(address, port));
        crate::packet::udp(ends.0, ends.1, &[7; 4000]).to_vec()
    };
    let long = |packet: Vec<u8>| changed(packet, |bytes| bytes.resize(4000, 0));
    let cases = [
        ("a response", to(OWN, OPEN), true),
        ("a DNS query to the node", to(OWN, 53), false),
        ("UDP to another host", to(Ipv4Addr::LOCALHOST, OPEN), false),
        ("TCP", long(tcp(ACK)), false),
        ("a ping", long(icmp(ECHO_REQUEST)), false),
    ];
    for (name, whole, expected) in cases {
        let passed = split(&whole, 1280, 1).filter_map(|fragment| filter.pass(Packet::from_bytes(fragment)));
        let passed: Vec<Vec<u8>> = passed.map(|packet| packet.to_vec()).collect();
        assert!(passed == Vec::from_iter(expected.then_some(whole)), "{name}");
    }
    // The first fragment names the open port, and another one tries to replace it.
    let harmless = to(OWN, OPEN);
    let hostile = to(OWN, 53);
    let fragments = split(&harmless, 1280, 2).take(1).chain(split(&hostile, 1280, 2));
    assert_eq!(fragments.filter_map(|fragment| filter.pass(Packet::from_bytes(fragment))).count(), 0);
    assert_eq!(filter.incomplete_datagrams(), 1);
}

/// Checks an allowed packet with another parser.
fn is_harmless(bytes: &[u8]) -> bool {
    let Ok(ip) = Ipv4Packet::new_checked(bytes) else {
        // The kernel drops it because of its wrong length.
        return bytes.len() < 20 || usize::from(u16::from_be_bytes([bytes[2], bytes[3]])) != bytes.len();
    };
    let for_us = ip.version() == 4 && ip.dst_addr() == OWN && !ip.more_frags() && ip.frag_offset() == 0;
    for_us
        && match ip.next_header() {
            IpProtocol::Tcp => {
                TcpPacket::new_checked(ip.payload()).map_or(true, |tcp| !tcp.syn() || tcp.ack())
            }
            IpProtocol::Udp => UdpPacket::new_checked(ip.payload())
                .map_or(true, |udp| [OPEN, PROBE_PORT].contains(&udp.dst_port())),
            IpProtocol::Icmp => ip.payload().first().is_none_or(|kind| [0, 3, 8].contains(kind)),
            _ => false,
        }
}

proptest! {
    #[test]
    fn random_bytes_are_dropped_or_harmless(
        bytes in prop::collection::vec(any::<u8>(), 0..80),
    ) {
        prop_assert!(!allowed(&bytes) || is_harmless(&bytes));
    }

    /// Valid IP headers with random content, so that most packets pass the first checks.
    #[test]
    fn all_allowed_packets_are_harmless(
        protocol in prop::sample::select(vec![ICMP, TCP, UDP]),
        payload in prop::collection::vec(any::<u8>(), 0..60),
        port in prop::sample::select(vec![OPEN, PROBE_PORT, 53]),
        flip in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
    ) {
        let mut bytes = packet(protocol, OWN, &payload);
        if bytes.len() > 24 {
            bytes[22..24].copy_from_slice(&port.to_be_bytes());
        }
        if let Some((at, bits)) = flip {
            let at = at.index(bytes.len());
            bytes[at] ^= bits;
        }
        prop_assert!(!allowed(&bytes) || is_harmless(&bytes), "{bytes:?}");
    }
}
