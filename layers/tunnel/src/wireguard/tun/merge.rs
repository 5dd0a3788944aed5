//! Merges consecutive packets of a TCP stream, like the kernel's own receive offload. Pure.
//!
//! The packets come from the connector of another organisation. Only packets with the same headers, except for their
//! position in the stream, are merged. The order within a stream never changes. For a merged frame, the kernel does not
//! check the checksums. So only packets with valid checksums are merged, and the kernel drops the others. WireGuard
//! authenticates the sender of a packet, but the packet might have been damaged before it entered the tunnel.

use std::io::IoSlice;

use gotatun::packet::Packet;

use super::frame::{
    ACK, FRAME_HEADER, FrameHeader, IP_HEADER, PSH, TCP_CHECKSUM, fold, has_valid_checksums, pseudo_header,
    set_length, tcp_headers,
};

/// Maximum length of an IP packet.
const LENGTH_MAX: usize = 65_535;
/// Number of recent frames that are searched for one of the same stream. If there is none, the packet starts a new
/// frame.
const SEARCH_MAX: usize = 32;

/// A frame for one write to the kernel.
#[derive(Debug)]
pub(super) struct Frame {
    header: [u8; FRAME_HEADER],
    /// Positions of its packets in the batch. Only the first one is written with its headers.
    packets: Vec<usize>,
    /// Length of the headers of each packet.
    headers: usize,
}

impl Frame {
    /// The bytes of the frame, as slices.
    pub(super) fn slices<'a>(&'a self, batch: &'a [Packet]) -> Vec<IoSlice<'a>> {
        let from = |index: usize| if index == 0 { 0 } else { self.headers };
        let packets = self.packets.iter().enumerate();
        let pieces = packets.map(|(index, packet)| IoSlice::new(&batch[*packet][from(index)..]));
        std::iter::once(IoSlice::new(&self.header)).chain(pieces).collect()
    }
}

/// A frame that can still grow.
struct PendingFrame {
    packets: Vec<usize>,
    headers: usize,
    /// Payload length of the first packet, and so of all packets except the last.
    size: usize,
    length: usize,
    /// Expected sequence number of the next packet.
    next: u32,
    /// No packet can be added: the last one was short or had the PSH flag, or the first one can't be merged.
    closed: bool,
    /// Whether the checksums are valid.
    valid_checksums: bool,
    /// The TCP stream; none for other packets.
    stream: Option<[u8; STREAM]>,
}

/// Length of the addresses and ports.
const STREAM: usize = 12;

/// Returns the frames to write for these packets, in this order. Changes the headers of the first packet of each merged
/// frame.
pub(super) fn merge(batch: &mut [Packet]) -> Vec<Frame> {
    let mut pending: Vec<PendingFrame> = Vec::with_capacity(8);
    for index in 0..batch.len() {
        let new = new_frame(&batch[index], index);
        let of_stream = pending
            .iter_mut()
            .rev()
            .take(SEARCH_MAX)
            .find(|frame| new.stream.is_some() && frame.stream == new.stream);
        match of_stream {
            Some(frame) if can_append(frame, &new, batch) => {
                frame.packets.push(index);
                frame.length += new.size;
                frame.next = new.next;
                frame.closed = new.size < frame.size || new.closed;
            }
            _ => pending.push(new),
        }
    }
    pending.into_iter().map(|frame| finish(frame, batch)).collect()
}

/// Creates a frame with this packet.
fn new_frame(packet: &[u8], index: usize) -> PendingFrame {
    let single = PendingFrame {
        packets: vec![index],
        headers: 0,
        size: 0,
        length: packet.len(),
        next: 0,
        closed: true,
        valid_checksums: false,
        stream: None,
    };
    // Packets with IP options or with a wrong length are not changed.
    let Some((IP_HEADER, tcp)) = tcp_headers(packet) else { return single };
    let length_field = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
    if length_field != packet.len() {
        return single;
    }
    let headers = IP_HEADER + tcp;
    let size = packet.len() - headers;
    let flags = packet[IP_HEADER + 13];
    let sequence = u32::from_be_bytes([packet[24], packet[25], packet[26], packet[27]]);
    let mut stream = [0; STREAM];
    stream[..8].copy_from_slice(&packet[12..20]);
    stream[8..].copy_from_slice(&packet[20..24]);
    let mergeable = flags & !PSH == ACK && size > 0;
    // Packets without payload are never merged.
    let valid_checksums = mergeable && has_valid_checksums(packet);
    PendingFrame {
        headers,
        size,
        next: sequence.wrapping_add(u32::try_from(size).unwrap_or_default()),
        closed: !valid_checksums || flags & PSH != 0,
        valid_checksums,
        stream: Some(stream),
        ..single
    }
}

/// Whether the packet in `new` can be added to the frame.
fn can_append(frame: &PendingFrame, new: &PendingFrame, batch: &[Packet]) -> bool {
    let (Some(first), Some(next)) = (frame.packets.first(), new.packets.first()) else { return false };
    let first = &batch[*first][..];
    let next = &batch[*next][..];
    !frame.closed
        && new.valid_checksums
        && (1..=frame.size).contains(&new.size)
        && frame.headers == new.headers
        && frame.length + new.size <= LENGTH_MAX
        && frame.next == new.next.wrapping_sub(u32::try_from(new.size).unwrap_or_default())
        && same_headers(&first[..frame.headers], &next[..new.headers])
}

/// Whether two headers differ only in length, identification, checksums, sequence number and PSH flag.
fn same_headers(one: &[u8], other: &[u8]) -> bool {
    let same = |from: usize, to: usize| one[from..to] == other[from..to];
    let flags = |headers: &[u8]| headers[33] & !PSH;
    // Version and service class; fragmentation, TTL and protocol; addresses and ports; acknowledgement and data offset;
    // window; urgent pointer and options.
    same(0, 2)
        && same(6, 10)
        && same(12, 24)
        && same(28, 33)
        && flags(one) == flags(other)
        && same(34, 36)
        && same(38, one.len())
}

/// Completes a frame. If it has several packets, this updates the headers of the first one.
fn finish(frame: PendingFrame, batch: &mut [Packet]) -> Frame {
    let unmerged =
        Frame { header: FrameHeader::default().encode(), packets: frame.packets, headers: frame.headers };
    let ([first, .., last], Ok(length)) = (&unmerged.packets[..], u16::try_from(frame.length)) else {
        return unmerged;
    };
    let pushed = batch[*last][33] & PSH;
    let bytes = &mut batch[*first].buf_mut()[..frame.headers];
    set_length(&mut bytes[..IP_HEADER], length);
    bytes[33] |= pushed;
    // If the kernel needs a checksum, it adds the rest.
    let partial = fold(pseudo_header(bytes, frame.length - IP_HEADER));
    bytes[IP_HEADER + TCP_CHECKSUM..][..2].copy_from_slice(&partial.to_be_bytes());
    let header = FrameHeader {
        checksum: Some((IP_HEADER as u16, TCP_CHECKSUM as u16)),
        segment: u16::try_from(frame.size).ok(),
        headers: u16::try_from(frame.headers).unwrap_or_default(),
    };
    Frame { header: header.encode(), ..unmerged }
}

/// Fuzz target: accepts any packets, and checks that each is in exactly one frame.
#[cfg(any(test, fuzzing))]
pub(crate) fn merge_bytes(packets: &[&[u8]]) {
    let mut batch: Vec<Packet> = packets.iter().map(|packet| Packet::copy_from(*packet)).collect();
    let frames = merge(&mut batch);
    let mut seen: Vec<usize> = frames.iter().flat_map(|frame| frame.packets.clone()).collect();
    seen.sort_unstable();
    assert!(seen.into_iter().eq(0..packets.len()), "a packet is missing or duplicated");
    for frame in &frames {
        assert!(
            frame.slices(&batch).iter().map(|slice| slice.len()).sum::<usize>() <= FRAME_HEADER + LENGTH_MAX
        );
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wireguard::tun::frame::{FIN, sum};

    /// A TCP segment between two fixed addresses.
    pub(in crate::wireguard::tun) fn segment(sequence: u32, payload: &[u8], flags: u8) -> Vec<u8> {
        let mut packet = vec![0; 40 + payload.len()];
        packet[0] = 0x45;
        packet[6] = 0x40;
        packet[8..10].copy_from_slice(&[64, 6]);
        packet[12..20].copy_from_slice(&[100, 89, 0, 1, 100, 89, 1, 9]);
        packet[20..24].copy_from_slice(&[0x1f, 0x90, 0xc0, 0x01]);
        packet[24..28].copy_from_slice(&sequence.to_be_bytes());
        packet[32..36].copy_from_slice(&[0x50, flags, 0x20, 0x00]);
        packet[40..].copy_from_slice(payload);
        set_checksums(&mut packet);
        packet
    }

    fn set_checksums(packet: &mut [u8]) {
        let length = u16::try_from(packet.len()).unwrap_or(u16::MAX);
        set_length(&mut packet[..20], length);
        packet[36..38].fill(0);
        let covered = pseudo_header(packet, packet.len() - 20) + sum(&packet[20..]);
        packet[36..38].copy_from_slice(&(!fold(covered)).to_be_bytes());
    }

    fn other_stream(mut packet: Vec<u8>) -> Vec<u8> {
        packet[20] = 0x20;
        set_checksums(&mut packet);
        packet
    }

    fn frames(packets: &[Vec<u8>]) -> Vec<Vec<usize>> {
        let mut batch: Vec<Packet> = packets.iter().map(|packet| Packet::copy_from(&packet[..])).collect();
        merge(&mut batch).into_iter().map(|frame| frame.packets).collect()
    }

    #[test]
    fn only_consecutive_packets_of_a_stream_are_merged() {
        type Case = (&'static str, Vec<Vec<u8>>, Vec<Vec<usize>>);
        let data = |sequence| segment(sequence, &[7; 100], ACK);
        let with = |sequence, change: fn(&mut Vec<u8>)| {
            let mut packet = data(sequence);
            change(&mut packet);
            set_checksums(&mut packet);
            packet
        };
        let damaged = |sequence, at: usize| {
            let mut packet = data(sequence);
            packet[at] ^= 0x40;
            packet
        };
        let cases: [Case; 18] = [
            ("three in a row", vec![data(0), data(100), data(200)], vec![vec![0, 1, 2]]),
            ("a gap", vec![data(0), data(200)], vec![vec![0], vec![1]]),
            ("the wrong order", vec![data(100), data(0)], vec![vec![0], vec![1]]),
            (
                "a short one ends it",
                vec![data(0), segment(100, &[1; 9], ACK), data(109)],
                vec![vec![0, 1], vec![2]],
            ),
            ("a longer one does not fit", vec![segment(0, &[1; 9], ACK), data(9)], vec![vec![0], vec![1]]),
            (
                "PSH ends it",
                vec![data(0), segment(100, &[1; 100], ACK | PSH), data(200)],
                vec![vec![0, 1], vec![2]],
            ),
            (
                "two streams, interleaved",
                vec![data(0), other_stream(data(0)), data(100), other_stream(data(100))],
                vec![vec![0, 2], vec![1, 3]],
            ),
            (
                "an acknowledgement between is not overtaken",
                vec![data(0), segment(100, &[], ACK), data(100)],
                vec![vec![0], vec![1], vec![2]],
            ),
            ("another window", vec![data(0), with(100, |packet| packet[34] = 9)], vec![vec![0], vec![1]]),
            (
                "another acknowledgement",
                vec![data(0), with(100, |packet| packet[31] = 9)],
                vec![vec![0], vec![1]],
            ),
            (
                "another class of service",
                vec![data(0), with(100, |packet| packet[1] = 3)],
                vec![vec![0], vec![1]],
            ),
            (
                "the end of a stream",
                vec![data(0), segment(100, &[1; 100], ACK | FIN)],
                vec![vec![0], vec![1]],
            ),
            ("a fragment", vec![data(0), with(100, |packet| packet[7] = 1)], vec![vec![0], vec![1]]),
            ("a sequence number that wraps", vec![data(u32::MAX - 99), data(0)], vec![vec![0, 1]]),
            (
                "a damaged payload",
                vec![data(0), damaged(100, 77), data(200)],
                vec![vec![0], vec![1], vec![2]],
            ),
            ("a damaged first one", vec![damaged(0, 77), data(100)], vec![vec![0], vec![1]]),
            ("a damaged checksum", vec![data(0), damaged(100, 36)], vec![vec![0], vec![1]]),
            ("a damaged IP header", vec![data(0), damaged(100, 5)], vec![vec![0], vec![1]]),
        ];
        for (name, packets, expected) in cases {
            assert_eq!(frames(&packets), expected, "{name}");
        }
    }

    #[test]
    fn a_frame_never_exceeds_the_maximum_packet_length() {
        let packets: Vec<Vec<u8>> = (0..60).map(|index| segment(index * 1200, &[7; 1200], ACK)).collect();
        let lengths: Vec<usize> = frames(&packets).iter().map(Vec::len).collect();
        assert_eq!(lengths, [54, 6]);
    }

    proptest! {
        #[test]
        fn random_packets_never_panic(packets in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..80), 0..9)) {
            let packets: Vec<&[u8]> = packets.iter().map(|packet| &packet[..]).collect();
            merge_bytes(&packets);
        }

        /// Flips random bits in some packets of a stream. These packets must not be merged or changed, so that the
        /// kernel drops them.
        #[test]
        fn damaged_packets_are_never_merged(
            count in 2..12_u32,
            size in 1..300_usize,
            damages in prop::collection::btree_map(0..12_usize, (any::<prop::sample::Index>(), 0..8_u32), 0..4),
        ) {
            let whole: Vec<Vec<u8>> = (0..count)
                .map(|index| segment(index * u32::try_from(size).unwrap(), &vec![0xa5; size], ACK))
                .collect();
            let mut sent = whole.clone();
            for (index, (byte, bit)) in damages {
                let Some(packet) = sent.get_mut(index) else { continue };
                let at = byte.index(packet.len());
                packet[at] ^= 1 << bit;
            }
            let mut batch: Vec<Packet> = sent.iter().map(|packet| Packet::copy_from(&packet[..])).collect();
            for frame in merge(&mut batch) {
                if let [single] = frame.packets[..] {
                    prop_assert_eq!(&batch[single][..], &sent[single][..]);
                } else {
                    for index in frame.packets {
                        prop_assert_eq!(&sent[index], &whole[index]);
                    }
                }
            }
        }
    }
}
