//! The packets with which a node announces a `link` address, and asks whether another host has it: ARP (RFC 826, RFC 5227) and
//! neighbour discovery (RFC 4861). Announcements also carry their epoch, in a place that other hosts ignore.

use std::net::{Ipv4Addr, Ipv6Addr};

/// An Ethernet address.
pub(super) type Mac = [u8; 6];

/// Precedes the epoch of an announcement.
const MARK: [u8; 6] = *b"pangol";
/// The type ARP, then Ethernet and IPv4 with the lengths of their addresses.
const ARP_HEADER: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
/// The shortest Ethernet frame, without its checksum.
const FRAME_MIN: usize = 60;
const SOLICITATION: u8 = 135;
pub(super) const ADVERTISEMENT: u8 = 136;
/// The flag of an advertisement that replaces what neighbours have cached.
const OVERRIDE: u8 = 0x20;
const SOURCE_MAC: u8 = 1;
const TARGET_MAC: u8 = 2;
/// An option for experiments (RFC 4727).
const EPOCH_OPTION: u8 = 253;

/// Another host's claim to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    /// Its Ethernet address, if the packet has one.
    pub(super) mac: Option<Mac>,
    /// The epoch, if it is the announcement of a node.
    pub(super) epoch: Option<u64>,
}

fn marked(epoch: u64) -> Vec<u8> {
    [&MARK[..], &epoch.to_be_bytes()].concat()
}

fn read_epoch(bytes: &[u8]) -> Option<u64> {
    bytes.strip_prefix(&MARK)?.first_chunk().copied().map(u64::from_be_bytes)
}

fn arp(own: Mac, sender: Ipv4Addr, target: Ipv4Addr, trailer: &[u8]) -> Vec<u8> {
    let parts = [
        &[0xff; 6][..],
        &own,
        &ARP_HEADER,
        &ARP_REQUEST,
        &own,
        &sender.octets(),
        &[0; 6],
        &target.octets(),
        trailer,
    ];
    let mut frame = parts.concat();
    frame.resize(FRAME_MIN, 0);
    frame
}

/// Returns an Ethernet frame with a gratuitous request. The epoch is in its padding.
pub(super) fn arp_announcement(own: Mac, address: Ipv4Addr, epoch: u64) -> Vec<u8> {
    arp(own, address, address, &marked(epoch))
}

/// Returns an Ethernet frame with a request that changes no cache.
pub(super) fn arp_probe(own: Mac, address: Ipv4Addr) -> Vec<u8> {
    arp(own, Ipv4Addr::UNSPECIFIED, address, &[])
}

/// Returns the claim in an Ethernet frame whose sender has the address.
pub(super) fn read_arp(frame: &[u8], address: Ipv4Addr) -> Option<Claim> {
    let packet = frame.get(12..)?.strip_prefix(&ARP_HEADER)?.get(2..)?;
    let (mac, rest) = packet.split_first_chunk()?;
    let trailer = rest.strip_prefix(&address.octets())?.get(10..)?;
    Some(Claim { mac: Some(*mac), epoch: read_epoch(trailer) })
}

/// Returns an unsolicited advertisement. The kernel adds its checksum.
pub(super) fn advertisement(own: Mac, address: Ipv6Addr, epoch: u64) -> Vec<u8> {
    let header = [ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
    [&header[..], &address.octets(), &[TARGET_MAC, 1], &own, &[EPOCH_OPTION, 2], &marked(epoch)].concat()
}

/// Returns a solicitation, and the group to which it is sent.
pub(super) fn solicitation(own: Mac, address: Ipv6Addr) -> (Vec<u8>, Ipv6Addr) {
    let group = Ipv6Addr::from_bits(
        Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits() | (address.to_bits() & 0xff_ffff),
    );
    ([&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &address.octets(), &[SOURCE_MAC, 1], &own].concat(), group)
}

/// Returns the claim in an ICMPv6 message that advertises the address.
pub(super) fn read_advertisement(message: &[u8], address: Ipv6Addr) -> Option<Claim> {
    let mut options = message.strip_prefix(&[ADVERTISEMENT, 0])?.get(6..)?.strip_prefix(&address.octets())?;
    let mut claim = Claim { mac: None, epoch: None };
    while let [kind, units @ 1..=u8::MAX, ..] = options {
        let (option, rest) = options.split_at_checked(usize::from(*units) * 8)?;
        match *kind {
            TARGET_MAC => claim.mac = option[2..].first_chunk().copied(),
            EPOCH_OPTION => claim.epoch = read_epoch(&option[2..]),
            _ => {}
        }
        options = rest;
    }
    Some(claim)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 7];
    const V4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 50);
    const V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0x1234, 0x5678);

    #[test]
    fn only_an_announcement_claims_its_address() {
        let claim = Some(Claim { mac: Some(MAC), epoch: Some(9) });
        assert_eq!(read_arp(&arp_announcement(MAC, V4, 9), V4), claim);
        assert_eq!(read_advertisement(&advertisement(MAC, V6, 9), V6), claim);
        assert_eq!(read_arp(&arp_announcement(MAC, V4, 9), Ipv4Addr::new(192, 0, 2, 51)), None);
        assert_eq!(read_arp(&arp_probe(MAC, V4), V4), None);
        let (message, group) = solicitation(MAC, V6);
        assert_eq!(
            (read_advertisement(&message, V6), group.to_string().as_str()),
            (None, "ff02::1:ff34:5678")
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn damaged_packets_are_read_without_a_panic(length in 0..64_usize, at in 0..48_usize, byte: u8) {
            for mut packet in [arp_announcement(MAC, V4, 9), advertisement(MAC, V6, 9)] {
                packet[at] = byte;
                packet.truncate(length);
                let claims = [read_arp(&packet, V4), read_advertisement(&packet, V6)];
                prop_assert!(length >= 24 || claims == [None, None]);
            }
        }
    }
}
