use std::net::SocketAddrV4;

use proptest::{prelude::*, test_runner::RngSeed};
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::*;
use crate::{DATAGRAM_MAX, packet};

const OWN: Ipv4Addr = Ipv4Addr::new(100, 90, 0, 1);
const SITE: Ipv4Addr = Ipv4Addr::new(100, 90, 1, 9);

/// A UDP packet whose payload has this length.
fn datagram(from: Ipv4Addr, length: usize) -> BytesMut {
    let payload: Vec<u8> =
        (0..length).map(|index| (index ^ (index >> 8) ^ length).to_le_bytes()[0]).collect();
    packet::udp(SocketAddrV4::new(from, 7), SocketAddrV4::new(OWN, 40_000), &payload)
}

fn add(reassembly: &mut Reassembly, packet: &[u8], now: Instant) -> Option<BytesMut> {
    reassembly.add(&Fragment::parse(packet, OWN).expect("a fragment"), now)
}

/// Start and end of a fragment, and whether it is the last one.
type Range = (usize, usize, bool);

/// Adds these ranges of a UDP packet. Returns the packets that result.
fn add_ranges(reassembly: &mut Reassembly, whole: &[u8], ranges: &[Range]) -> Vec<BytesMut> {
    let mut padded = whole[IP_HEADER..].to_vec();
    padded.resize(2 * PAYLOAD_MAX, 0);
    let now = Instant::now();
    let added = ranges.iter().filter_map(|&(offset, end, is_last)| {
        let payload = &padded[offset..end];
        reassembly.add(&Fragment { from: SITE, to: OWN, ident: 1, offset, is_last, payload }, now)
    });
    added.collect()
}

#[test]
fn only_fragments_of_udp_for_this_host_without_options_are_accepted() {
    let cases: [(&str, fn(&mut BytesMut), bool); 9] = [
        ("the first fragment", |_| (), true),
        ("the last fragment", |bytes| bytes[6..8].copy_from_slice(&[0, 1]), true),
        ("a whole packet", |bytes| bytes[6] = 0, false),
        ("TCP", |bytes| bytes[9] = 6, false),
        ("ICMP", |bytes| bytes[9] = 1, false),
        ("IP options", |bytes| bytes[0] = 0x46, false),
        ("IPv6", |bytes| bytes[0] = 0x65, false),
        ("another host", |bytes| bytes[19] = 2, false),
        ("shorter than its length", |bytes| bytes.truncate(100), false),
    ];
    for (name, change, expected) in cases {
        let mut packet = split(&datagram(SITE, 4000), 1280, 1).next().unwrap();
        change(&mut packet);
        assert_eq!(Fragment::parse(&packet, OWN).is_some(), expected, "{name}");
    }
}

#[test]
fn an_invalid_fragment_discards_its_datagram() {
    let first = (0, 16, false);
    let second = (16, 32, false);
    let last = (32, 48, true);
    let cases: [(&str, &[Range], bool); 13] = [
        ("in order", &[first, second, last], true),
        ("in reverse order", &[last, second, first], true),
        ("a gap", &[first, last], false),
        ("a duplicate", &[first, first, second, last], false),
        ("the ports are overwritten", &[first, (0, 8, false), second, last], false),
        ("an overlap with the previous one", &[first, (8, 32, false), last], false),
        ("an overlap with the next one", &[last, (16, 40, false), first], false),
        ("an overlap as long as a gap", &[first, (8, 24, false), last], false),
        ("two ends", &[(16, 32, true), last, first], false),
        ("data behind the end", &[last, (48, 64, false), first], false),
        ("an end before other data", &[(48, 64, false), last, first], false),
        ("an empty fragment", &[first, (16, 16, false), second, last], false),
        ("too long for a packet", &[first, (65_512, 65_516, true), second, last], false),
    ];
    let whole = datagram(SITE, 40);
    for (name, ranges, arrives) in cases {
        let packets = add_ranges(&mut Reassembly::default(), &whole, ranges);
        assert_eq!(packets, Vec::from_iter(arrives.then(|| whole.clone())), "{name}");
    }
}

#[test]
fn the_number_of_fragments_is_limited() {
    for (count, arrives) in [(FRAGMENTS_MAX, 1), (FRAGMENTS_MAX + 1, 0)] {
        let ranges: Vec<Range> = (1..=count).map(|n| ((n - 1) * UNIT, n * UNIT, n == count)).collect();
        let whole = datagram(SITE, (count - 1) * UNIT);
        assert_eq!(add_ranges(&mut Reassembly::default(), &whole, &ranges).len(), arrives);
    }
}

#[test]
fn fragments_of_two_datagrams_with_the_same_identification_are_discarded() {
    let mut reassembly = Reassembly::default();
    let now = Instant::now();
    let first = split(&datagram(SITE, 2000), 1280, 1).next().unwrap();
    let last = split(&datagram(SITE, 2001), 1280, 1).last().unwrap();
    assert_eq!((add(&mut reassembly, &first, now), add(&mut reassembly, &last, now)), (None, None));
    assert_eq!(reassembly.discarded(), 1);
}

#[test]
fn incomplete_datagrams_expire() {
    let mut reassembly = Reassembly::default();
    let start = Instant::now();
    let fragments: Vec<_> = split(&datagram(SITE, 2000), 1280, 1).collect();
    add(&mut reassembly, &fragments[0], start);
    reassembly.sweep(|| start + SWEEP_INTERVAL);
    assert_eq!((reassembly.total, reassembly.discarded()), (1, 0));
    assert_eq!(add(&mut reassembly, &fragments[1], start + LIFETIME), None, "too late");
    reassembly.sweep(|| start + 2 * LIFETIME);
    assert_eq!((reassembly.total, reassembly.senders.len(), reassembly.discarded()), (0, 0, 2));
    reassembly.sweep(|| panic!("nothing is stored"));
}

#[test]
fn sites_that_never_complete_datagrams_use_limited_memory_and_block_no_other_site() {
    let mut reassembly = Reassembly::default();
    let now = Instant::now();
    let started: Vec<_> = split(&datagram(SITE, 2000), 1280, 1).collect();
    add(&mut reassembly, &started[0], now);
    for sender in 0..200 {
        let whole = datagram(Ipv4Addr::new(100, 90, 2, sender), 600);
        for ident in 0..50 {
            add(&mut reassembly, &split(&whole, 576, ident).next().unwrap(), now);
        }
    }
    assert!(reassembly.senders.values().all(|datagrams| datagrams.len() <= PER_SENDER_MAX));
    assert!((TOTAL_MAX..TOTAL_MAX + 200).contains(&reassembly.total), "{}", reassembly.total);
    assert_eq!(reassembly.total as u64 + reassembly.discarded(), 1 + 200 * 50);
    assert!(add(&mut reassembly, &started[1], now).is_some());
    let whole = datagram(Ipv4Addr::new(100, 90, 3, 1), DATAGRAM_MAX);
    assert_eq!(split(&whole, 576, 1).find_map(|it| add(&mut reassembly, &it, now)), Some(whole.clone()));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(791), ..ProptestConfig::default() })]

    #[test]
    fn interleaved_datagrams_arrive_whole_in_any_order(
        lengths in prop::collection::vec(prop_oneof![1400..3000_usize, 1400..=DATAGRAM_MAX], 1..4),
        mtu in crate::node::MTU_RANGE,
        order in any::<u64>(),
    ) {
        let mut sent: Vec<BytesMut> = lengths.iter().map(|length| datagram(SITE, *length)).collect();
        let mut fragments: Vec<BytesMut> =
            sent.iter().zip(0..).flat_map(|(packet, ident)| split(packet, mtu, ident)).collect();
        for fragment in &fragments {
            prop_assert!(fragment.len() <= usize::from(mtu));
            prop_assert!(Ipv4Packet::new_checked(fragment).unwrap().verify_checksum());
        }
        fragments.shuffle(&mut StdRng::seed_from_u64(order));
        let mut reassembly = Reassembly::default();
        let now = Instant::now();
        let mut arrived: Vec<_> = fragments.iter().filter_map(|it| add(&mut reassembly, it, now)).collect();
        sent.sort();
        arrived.sort();
        prop_assert!(arrived == sent);
        prop_assert_eq!((reassembly.total, reassembly.discarded()), (0, 0));
    }

    /// The model marks each byte. A datagram results exactly if its fragments cover every byte once.
    #[test]
    fn random_fragments_have_the_same_result_as_in_a_model(
        units in prop::collection::vec((0..4_usize, 0..3_usize, prop::bool::weighted(0.1)), 0..40),
    ) {
        let whole = datagram(SITE, 3 * UNIT);
        let mut reassembly = Reassembly::default();
        let mut covered = [false; 6];
        let mut length = None;
        for (start, count, flip) in units {
            let end = start + count;
            let is_last = (end == 4) != flip;
            let is_valid = count > 0 && !covered[start..end].contains(&true) && match (is_last, length) {
                (true, known) => known.is_none() && !covered[end..].contains(&true),
                (false, known) => known.is_none_or(|known| end < known),
            };
            covered[start..end].fill(true);
            length = length.or(is_last.then_some(end));
            let is_complete = length.is_some_and(|length| !covered[..length].contains(&false));
            // A shorter packet contradicts its UDP header.
            let expected = is_valid && is_complete && length >= Some(4);
            let packets = add_ranges(&mut reassembly, &whole, &[(start * UNIT, end * UNIT, is_last)]);
            prop_assert_eq!(packets.len(), usize::from(expected));
            prop_assert!(packets.iter().all(|packet| packet[IP_HEADER..].starts_with(&whole[IP_HEADER..])));
            if !is_valid || is_complete {
                (covered, length) = ([false; 6], None);
            }
            prop_assert_eq!(reassembly.total, usize::from(covered.contains(&true)));
        }
    }
}
