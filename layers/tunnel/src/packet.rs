//! Parses and builds the IP packets of the in-process stack.
//!
//! Pure. WireGuard has authenticated the packets, but their sender is the connector of another organisation, so their
//! content is not trusted. Only IPv4 is supported, because tunnel addresses are IPv4. Packets with IP options are not
//! supported, and fragments must be reassembled first. Checksums of received packets are not verified: WireGuard's
//! authentication is stronger.

use std::net::{Ipv4Addr, SocketAddrV4};

use bytes::BytesMut;
use smoltcp::{
    phy::ChecksumCapabilities,
    wire::{
        Icmpv4DstUnreachable, Icmpv4Message, Icmpv4Packet, Icmpv4Repr, IpAddress, IpProtocol, Ipv4Packet,
        Ipv4Repr, TcpControl, TcpPacket, TcpRepr, TcpSeqNumber, UdpPacket, UdpRepr,
    },
};

/// Length of an IPv4 header without options.
pub(crate) const IP_HEADER: usize = 20;
/// Length of the IP and TCP headers without options.
pub(crate) const TCP_OVERHEAD: u16 = 40;
const HOP_LIMIT: u8 = 64;

/// Both ends of a flow, from the perspective of this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FlowKey {
    /// The address of this host.
    pub local: SocketAddrV4,
    /// The address of the other side.
    pub remote: SocketAddrV4,
}

/// The parts of a TCP segment that are needed to find its flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub key: FlowKey,
    /// It opens a connection: SYN without ACK.
    pub opens: bool,
    pub reset: bool,
    sequence: i32,
    acknowledges: Option<i32>,
    /// Length in sequence numbers: payload, SYN and FIN.
    length: u32,
}

/// The content of a packet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Class<'a> {
    Tcp(Segment),
    Udp {
        key: FlowKey,
        payload: &'a [u8],
    },
    /// ICMP echo request.
    Echo {
        from: Ipv4Addr,
        ident: u16,
        sequence: u16,
        data: &'a [u8],
    },
    /// For another host, or of an unsupported type.
    Other,
}

/// Parses a packet for the host with this address.
pub(crate) fn classify(address: Ipv4Addr, bytes: &[u8]) -> Class<'_> {
    try_classify(address, bytes).unwrap_or(Class::Other)
}

fn try_classify(address: Ipv4Addr, bytes: &[u8]) -> Option<Class<'_>> {
    let ip = Ipv4Packet::new_checked(bytes).ok()?;
    let fragment = ip.more_frags() || ip.frag_offset() != 0;
    let from = ip.src_addr();
    let valid_source =
        !(from.is_multicast() || from.is_broadcast() || from.is_unspecified() || from == address);
    if ip.version() != 4
        || usize::from(ip.header_len()) != IP_HEADER
        || fragment
        || ip.dst_addr() != address
        || !valid_source
    {
        return None;
    }
    let key = |local, remote| FlowKey {
        local: SocketAddrV4::new(address, local),
        remote: SocketAddrV4::new(from, remote),
    };
    match ip.next_header() {
        IpProtocol::Tcp => {
            let tcp = TcpPacket::new_checked(ip.payload()).ok()?;
            if tcp.src_port() == 0 || tcp.dst_port() == 0 {
                return None;
            }
            Some(Class::Tcp(Segment {
                key: key(tcp.dst_port(), tcp.src_port()),
                opens: tcp.syn() && !tcp.ack() && !tcp.rst(),
                reset: tcp.rst(),
                sequence: tcp.seq_number().0,
                acknowledges: tcp.ack().then(|| tcp.ack_number().0),
                length: u32::try_from(tcp.segment_len()).ok()?,
            }))
        }
        IpProtocol::Udp => {
            let udp = UdpPacket::new_checked(ip.payload()).ok()?;
            (udp.src_port() != 0 && udp.dst_port() != 0)
                .then(|| Class::Udp { key: key(udp.dst_port(), udp.src_port()), payload: udp.payload() })
        }
        IpProtocol::Icmp => {
            let icmp = Icmpv4Packet::new_checked(ip.payload()).ok()?;
            (icmp.msg_type() == Icmpv4Message::EchoRequest && icmp.msg_code() == 0).then(|| Class::Echo {
                from,
                ident: icmp.echo_ident(),
                sequence: icmp.echo_seq_no(),
                data: icmp.data(),
            })
        }
        _ => None,
    }
}

/// Builds an IP header, followed by zeros for the payload.
pub(crate) fn with_ip_header(
    from: Ipv4Addr,
    to: Ipv4Addr,
    next_header: IpProtocol,
    payload_len: usize,
) -> BytesMut {
    let mut bytes = BytesMut::zeroed(IP_HEADER + payload_len);
    let header = Ipv4Repr { src_addr: from, dst_addr: to, next_header, payload_len, hop_limit: HOP_LIMIT };
    header.emit(&mut Ipv4Packet::new_unchecked(&mut bytes[..]), &ChecksumCapabilities::default());
    bytes
}

/// Builds a UDP packet. `payload` must have at most [`crate::DATAGRAM_MAX`] bytes.
pub(crate) fn udp(from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> BytesMut {
    let repr = UdpRepr { src_port: from.port(), dst_port: to.port() };
    let mut bytes = with_ip_header(*from.ip(), *to.ip(), IpProtocol::Udp, 8 + payload.len());
    repr.emit(
        &mut UdpPacket::new_unchecked(&mut bytes[IP_HEADER..]),
        &IpAddress::Ipv4(*from.ip()),
        &IpAddress::Ipv4(*to.ip()),
        payload.len(),
        |buffer| buffer.copy_from_slice(payload),
        &ChecksumCapabilities::default(),
    );
    bytes
}

/// Builds the response to an ICMP echo request.
pub(crate) fn echo_reply(from: Ipv4Addr, to: Ipv4Addr, ident: u16, seq_no: u16, data: &[u8]) -> BytesMut {
    let repr = Icmpv4Repr::EchoReply { ident, seq_no, data };
    let mut bytes = with_ip_header(from, to, IpProtocol::Icmp, repr.buffer_len());
    repr.emit(&mut Icmpv4Packet::new_unchecked(&mut bytes[IP_HEADER..]), &ChecksumCapabilities::default());
    bytes
}

/// Builds the ICMP error for a UDP flow that is refused. It quotes the headers of a datagram (RFC 792).
pub(crate) fn port_unreachable(key: FlowKey) -> BytesMut {
    let quoted = udp(key.remote, key.local, &[]);
    let mut bytes = with_ip_header(*key.local.ip(), *key.remote.ip(), IpProtocol::Icmp, 8 + quoted.len());
    bytes[IP_HEADER + 8..].copy_from_slice(&quoted);
    let mut icmp = Icmpv4Packet::new_unchecked(&mut bytes[IP_HEADER..]);
    icmp.set_msg_type(Icmpv4Message::DstUnreachable);
    icmp.set_msg_code(Icmpv4DstUnreachable::PortUnreachable.into());
    icmp.fill_checksum();
    bytes
}

/// Builds the reset for a segment without a connection (RFC 9293 section 3.10.7.1). A reset gets no response.
pub(crate) fn reset_for(segment: &Segment) -> Option<BytesMut> {
    if segment.reset {
        return None;
    }
    let (seq_number, ack_number) = match segment.acknowledges {
        Some(acknowledged) => (TcpSeqNumber(acknowledged), None),
        None => {
            let end = segment.sequence.wrapping_add_unsigned(segment.length);
            (TcpSeqNumber(0), Some(TcpSeqNumber(end)))
        }
    };
    Some(tcp(segment.key, &TcpRepr { ack_number, ..tcp_header(segment.key, TcpControl::Rst, seq_number) }))
}

/// Returns a segment without data, options and acknowledgement.
pub(crate) fn tcp_header(key: FlowKey, control: TcpControl, seq_number: TcpSeqNumber) -> TcpRepr<'static> {
    TcpRepr {
        src_port: key.local.port(),
        dst_port: key.remote.port(),
        control,
        seq_number,
        ack_number: None,
        window_len: 0,
        window_scale: None,
        max_seg_size: None,
        sack_permitted: false,
        sack_ranges: [None; 3],
        timestamp: None,
        payload: &[],
    }
}

/// Builds a TCP packet.
pub(crate) fn tcp(key: FlowKey, segment: &TcpRepr<'_>) -> BytesMut {
    let from = *key.local.ip();
    let to = *key.remote.ip();
    let mut bytes = with_ip_header(from, to, IpProtocol::Tcp, segment.buffer_len());
    let mut packet = TcpPacket::new_unchecked(&mut bytes[IP_HEADER..]);
    segment.emit(&mut packet, &from.into(), &to.into(), &ChecksumCapabilities::default());
    bytes
}

/// Parses the whole segment in a TCP packet; none if its flags or options are invalid.
pub(crate) fn parse_tcp(bytes: &[u8]) -> Option<TcpRepr<'_>> {
    let ip = Ipv4Packet::new_checked(bytes).ok()?;
    let tcp = TcpPacket::new_checked(ip.payload()).ok()?;
    TcpRepr::parse(&tcp, &ip.src_addr().into(), &ip.dst_addr().into(), &ChecksumCapabilities::ignored()).ok()
}

#[cfg(test)]
mod tests;
