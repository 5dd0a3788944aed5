//! Splits UDP packets that exceed the MTU into IP fragments, and reassembles them (RFC 791).
//!
//! Pure. Fragments come from the connector of another organisation, so memory and time are limited for each sender.
//! WireGuard has checked the source address. Only UDP is reassembled, because TCP respects the MTU.

use std::{
    collections::HashMap,
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use smoltcp::wire::{IpProtocol, Ipv4Packet, UdpPacket};

use crate::packet::{IP_HEADER, with_ip_header};

/// Maximum length of the payload of an IP packet.
const PAYLOAD_MAX: usize = 65_535 - IP_HEADER;
/// Offsets of fragments are multiples of this number of bytes.
const UNIT: usize = 8;
/// Maximum number of fragments of a datagram. The longest one needs 119 with the smallest MTU.
const FRAGMENTS_MAX: usize = 128;
/// Maximum number of incomplete datagrams of one sender, about 1 MiB. A new one replaces the oldest.
const PER_SENDER_MAX: usize = 16;
/// While all senders together have this number of incomplete datagrams, about 64 MiB, each can only replace its own.
/// A sender without any can still start one, so that sites can't block each other.
const TOTAL_MAX: usize = 1024;
/// How long a datagram waits for its other fragments. They are sent at the same time.
const LIFETIME: Duration = Duration::from_secs(2);
/// Interval for releasing the memory of expired datagrams.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Splits a packet without IP options into fragments of at most `mtu` bytes. `ident` must differ from that of other
/// recent packets to the same host.
pub(crate) fn split(packet: &[u8], mtu: u16, ident: u16) -> impl ExactSizeIterator<Item = BytesMut> {
    let (header, payload) = packet.split_at(IP_HEADER);
    let size = (usize::from(mtu) - IP_HEADER) / UNIT * UNIT;
    payload.chunks(size).enumerate().map(move |(index, piece)| {
        let offset = index * size;
        let mut bytes = BytesMut::with_capacity(IP_HEADER + piece.len());
        bytes.extend_from_slice(header);
        bytes.extend_from_slice(piece);
        // A packet has at most 65,535 bytes, so both conversions succeed.
        let field = |number: usize| u16::try_from(number).unwrap_or(u16::MAX);
        let mut ip = Ipv4Packet::new_unchecked(&mut bytes[..]);
        ip.set_total_len(field(IP_HEADER + piece.len()));
        ip.set_ident(ident);
        ip.set_dont_frag(false);
        ip.set_more_frags(offset + piece.len() < payload.len());
        ip.set_frag_offset(field(offset));
        ip.fill_checksum();
        bytes
    })
}

/// A fragment of a UDP datagram.
pub(crate) struct Fragment<'a> {
    from: Ipv4Addr,
    to: Ipv4Addr,
    ident: u16,
    offset: usize,
    is_last: bool,
    payload: &'a [u8],
}

impl<'a> Fragment<'a> {
    /// Parses a packet. None unless it is a fragment of a UDP datagram for `own`, without IP options.
    pub(crate) fn parse(packet: &'a [u8], own: Ipv4Addr) -> Option<Self> {
        let ip = Ipv4Packet::new_checked(packet).ok()?;
        let is_accepted = (ip.more_frags() || ip.frag_offset() != 0)
            && ip.version() == 4
            && usize::from(ip.header_len()) == IP_HEADER
            && ip.next_header() == IpProtocol::Udp
            && ip.dst_addr() == own;
        is_accepted.then(|| Self {
            from: ip.src_addr(),
            to: own,
            ident: ip.ident(),
            offset: usize::from(ip.frag_offset()),
            is_last: !ip.more_frags(),
            payload: ip.payload(),
        })
    }
}

/// A datagram of which some fragments have arrived.
struct Incomplete {
    /// A gateway has many addresses, and senders number their datagrams for each destination.
    to: Ipv4Addr,
    ident: u16,
    started: Instant,
    /// Offset and payload of each fragment, sorted by offset. They never overlap.
    pieces: Vec<(usize, Box<[u8]>)>,
    received: usize,
    /// Known when the last fragment has arrived.
    length: Option<usize>,
}

impl Incomplete {
    /// Stores a fragment. Returns false if it is invalid, overlaps another one, or contradicts the length.
    fn insert(&mut self, fragment: &Fragment<'_>) -> bool {
        let start = fragment.offset;
        let end = fragment.offset + fragment.payload.len();
        let position = self.pieces.partition_point(|(offset, _)| *offset < start);
        let (before, after) = self.pieces.split_at(position);
        let overlaps = before.last().is_some_and(|(offset, piece)| offset + piece.len() > start)
            || after.first().is_some_and(|(offset, _)| *offset < end);
        let fits = if fragment.is_last {
            self.length.is_none() && after.is_empty() && end <= PAYLOAD_MAX
        } else {
            end.is_multiple_of(UNIT) && end < self.length.unwrap_or(PAYLOAD_MAX)
        };
        if overlaps || !fits || start == end || self.pieces.len() == FRAGMENTS_MAX {
            return false;
        }
        self.pieces.insert(position, (start, fragment.payload.into()));
        self.received += fragment.payload.len();
        if fragment.is_last {
            self.length = Some(end);
        }
        true
    }

    fn is_complete(&self) -> bool {
        self.length == Some(self.received)
    }

    /// Builds the whole packet. None if the UDP checksum is wrong, which happens if fragments of two datagrams have
    /// the same identification (RFC 4963).
    fn packet(&self, from: Ipv4Addr, to: Ipv4Addr) -> Option<BytesMut> {
        let mut packet = with_ip_header(from, to, IpProtocol::Udp, self.received);
        for (offset, piece) in &self.pieces {
            packet[IP_HEADER + offset..][..piece.len()].copy_from_slice(piece);
        }
        let udp = UdpPacket::new_checked(&packet[IP_HEADER..]).ok()?;
        udp.verify_checksum(&from.into(), &to.into()).then_some(packet)
    }

    fn has_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.started) >= LIFETIME
    }
}

/// The incomplete datagrams for one host.
#[derive(Default)]
pub(crate) struct Reassembly {
    /// The datagrams of each sender, oldest first.
    senders: HashMap<Ipv4Addr, Vec<Incomplete>>,
    /// Number of datagrams of all senders.
    total: usize,
    next_sweep: Option<Instant>,
    discarded: u64,
}

impl Reassembly {
    /// Adds a fragment. Returns the whole packet if it was the last missing one. An invalid fragment discards its
    /// datagram.
    pub(crate) fn add(&mut self, fragment: &Fragment<'_>, now: Instant) -> Option<BytesMut> {
        let datagrams = self.senders.entry(fragment.from).or_default();
        let is_same = |it: &Incomplete| it.ident == fragment.ident && it.to == fragment.to;
        let known = datagrams.iter().position(|it| is_same(it) && !it.has_expired(now));
        let position = known.unwrap_or_else(|| {
            let limit = if self.total < TOTAL_MAX { PER_SENDER_MAX } else { 1 };
            if datagrams.len() >= limit {
                datagrams.remove(0);
                self.discarded += 1;
            } else {
                self.total += 1;
            }
            let to = fragment.to;
            let ident = fragment.ident;
            datagrams.push(Incomplete {
                to,
                ident,
                started: now,
                pieces: Vec::new(),
                received: 0,
                length: None,
            });
            datagrams.len() - 1
        });
        self.next_sweep.get_or_insert(now + SWEEP_INTERVAL);
        let is_valid = datagrams[position].insert(fragment);
        if is_valid && !datagrams[position].is_complete() {
            return None;
        }
        let datagram = datagrams.remove(position);
        self.total -= 1;
        let packet = is_valid.then(|| datagram.packet(fragment.from, fragment.to)).flatten();
        self.discarded += u64::from(packet.is_none());
        packet
    }

    /// Discards expired datagrams. Cheap enough for every packet: without fragments, it does not call `clock`.
    pub(crate) fn sweep(&mut self, clock: impl FnOnce() -> Instant) {
        let Some(due) = self.next_sweep else { return };
        let now = clock();
        if now < due {
            return;
        }
        self.senders.retain(|_, datagrams| {
            datagrams.retain(|datagram| !datagram.has_expired(now));
            !datagrams.is_empty()
        });
        let left = self.senders.values().map(Vec::len).sum();
        self.discarded += (self.total - left) as u64;
        self.total = left;
        self.next_sweep = (left > 0).then(|| now + SWEEP_INTERVAL);
    }

    /// Returns the number of datagrams that were discarded because fragments were missing or invalid.
    pub(crate) fn discarded(&self) -> u64 {
        self.discarded
    }
}

#[cfg(test)]
mod tests;
