//! Filters the packets that a site can send to a node.
//!
//! The other side of a tunnel is the connector of another organisation. Packets from the tunnel go to the kernel of the
//! node's host, where other services listen, and which might forward them to other networks. So the filter allows only
//! what the node has requested: responses to its connections and datagrams, probes, and necessary ICMP messages.
//!
//! The filter reassembles fragments of UDP itself, and checks the whole packet. The kernel never gets a fragment, so it
//! can't combine them differently.

use std::{
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use gotatun::packet::Packet;
use parking_lot::Mutex;

use crate::{
    fragments::{Fragment, Reassembly},
    probe::PROBE_PORT,
};

/// First byte of an IPv4 packet without header options. Options could request source routing, and tunnels don't need
/// any.
const PLAIN_HEADER: u8 = 0x45;
/// Protocol numbers (RFC 9293, RFC 768, RFC 792).
const ICMP: u8 = 1;
const TCP: u8 = 6;
const UDP: u8 = 17;
/// Minimum lengths: IP and TCP headers without options; IP and UDP or ICMP headers; an ICMP error with the quoted IP
/// header.
const TCP_LENGTH: usize = 40;
const SHORT_LENGTH: usize = 28;
const QUOTING_LENGTH: usize = 48;
/// Offset of the TCP flags in a packet, and two of the flags (RFC 9293 section 3.1).
const FLAGS: usize = 33;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
/// ICMP message types (RFC 792). *Packet too big* is a code of `UNREACHABLE`.
const ECHO_REPLY: u8 = 0;
const UNREACHABLE: u8 = 3;
const ECHO_REQUEST: u8 = 8;

/// Number of ports, and of ports per word of the table.
const PORTS: usize = 1 << 16;
const WORD: usize = 64;

/// Whether a packet from a site can pass to the node with this tunnel address. `open` returns whether the node waits
/// for responses on a UDP port.
///
/// Packets for other hosts, new TCP connections and fragments are dropped. A later fragment does not contain the
/// ports. WireGuard has already checked the source address.
pub(crate) fn is_allowed(packet: &[u8], own: Ipv4Addr, open: impl FnOnce(u16) -> bool) -> bool {
    let Some(header) = packet.first_chunk::<SHORT_LENGTH>() else { return false };
    let unfragmented = header[6] & 0x3f == 0 && header[7] == 0;
    if header[0] != PLAIN_HEADER || !unfragmented || header[16..20] != own.octets() {
        return false;
    }
    match header[9] {
        TCP => packet.len() >= TCP_LENGTH && packet[FLAGS] & (SYN | ACK) != SYN,
        UDP => {
            let port = u16::from_be_bytes([header[22], header[23]]);
            port == PROBE_PORT || open(port)
        }
        ICMP => match header[20] {
            ECHO_REPLY | ECHO_REQUEST => true,
            UNREACHABLE => quotes_own_packet(packet, own),
            _ => false,
        },
        _ => false,
    }
}

/// Whether an ICMP error refers to a packet that this node has sent to the sender of the error. The kernel would accept
/// errors about any connection of the host, and close it or reduce its packet size.
fn quotes_own_packet(packet: &[u8], own: Ipv4Addr) -> bool {
    let Some(error) = packet.first_chunk::<QUOTING_LENGTH>() else { return false };
    error[28] == PLAIN_HEADER && error[40..44] == own.octets() && error[44..48] == error[12..16]
}

/// The packet filter in front of a node's interface.
pub(crate) struct PacketFilter {
    own: Ipv4Addr,
    /// One bit for each UDP port on which the node waits for responses.
    open: Box<[AtomicU64]>,
    reassembly: Mutex<Reassembly>,
    dropped: AtomicU64,
}

impl PacketFilter {
    pub(crate) fn new(own: Ipv4Addr) -> Arc<Self> {
        let open = (0..PORTS / WORD).map(|_| AtomicU64::new(0)).collect();
        Arc::new(Self { own, open, reassembly: Mutex::default(), dropped: AtomicU64::new(0) })
    }

    /// Returns the packet for the kernel, if there is one: this packet, or the datagram that this fragment completes.
    pub(crate) fn pass(&self, packet: Packet) -> Option<Packet> {
        let mut reassembly = self.reassembly.lock();
        reassembly.sweep(Instant::now);
        let whole = match Fragment::parse(&packet, self.own) {
            Some(fragment) => Packet::from_bytes(reassembly.add(&fragment, Instant::now())?),
            None => packet,
        };
        self.allows(&whole).then_some(whole)
    }

    /// Returns the number of datagrams that were discarded because fragments were missing or invalid.
    pub(crate) fn incomplete_datagrams(&self) -> u64 {
        self.reassembly.lock().discarded()
    }

    /// Whether a whole packet can pass. Counts the others.
    pub(crate) fn allows(&self, packet: &[u8]) -> bool {
        let allows = is_allowed(packet, self.own, |port| {
            let (word, bit) = position(port);
            self.open[word].load(Ordering::Relaxed) & bit != 0
        });
        if !allows {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        allows
    }

    /// Allows datagrams to this port until the returned value is dropped. The kernel assigns a port to only one socket,
    /// and drops datagrams that don't come from the address to which the socket is connected.
    pub(crate) fn open(self: &Arc<Self>, port: u16) -> OpenPort {
        let (word, bit) = position(port);
        self.open[word].fetch_or(bit, Ordering::Relaxed);
        OpenPort { filter: Arc::clone(self), port }
    }

    /// Returns the number of dropped packets.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

/// The word and the bit of a port.
fn position(port: u16) -> (usize, u64) {
    let port = usize::from(port);
    (port / WORD, 1 << (port % WORD))
}

/// A UDP port that is open for responses. Drop it before closing its socket, because another socket might get the same
/// port.
pub(crate) struct OpenPort {
    filter: Arc<PacketFilter>,
    port: u16,
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        let (word, bit) = position(self.port);
        self.filter.open[word].fetch_and(!bit, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
