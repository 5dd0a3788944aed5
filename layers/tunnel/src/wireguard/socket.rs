//! The UDP socket of a userspace WireGuard device.
//!
//! It is bound before the device is created, so that a port conflict gives a clear error at startup. It has a large
//! receive buffer. Without it, bursts are lost, and TCP inside the tunnel loses most of its throughput (measured: a
//! factor of five).

use std::{
    collections::VecDeque,
    io,
    net::{Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Instant,
};

use gotatun::udp::{
    UdpRecv as _,
    socket::{SockOpt, UdpSocket},
};
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;

use super::{handshakes::HandshakeLimiter, receive::Receiver, send::Sender, socket_set::SocketSet};

/// Requested size of the receive and send buffers, in bytes. Without privileges, the limit is `net.core.rmem_max`.
const BUFFER: usize = 7 << 20;

/// Types and lengths of handshake responses and cookie replies (WireGuard whitepaper §5.4.3 and §5.4.7).
const RESPONSE_TYPE: [u8; 4] = [2, 0, 0, 0];
const RESPONSE_LENGTH: usize = 92;
const COOKIE_REPLY_TYPE: [u8; 4] = [3, 0, 0, 0];
const COOKIE_REPLY_LENGTH: usize = 64;

/// Maximum number of stored replies. A site has only few nodes.
const REPLIES_MAX: usize = 16;

/// Binds a socket to this address.
pub(crate) fn bind(address: SocketAddr) -> io::Result<BoundSocket> {
    bind_with(address, address.is_ipv6().then_some(true))
}

/// Binds a socket to all addresses and a free port, for IPv4 and, if available, IPv6.
pub(crate) fn bind_any() -> io::Result<BoundSocket> {
    bind_with((Ipv6Addr::UNSPECIFIED, 0).into(), Some(false))
        .or_else(|_| bind_with((std::net::Ipv4Addr::UNSPECIFIED, 0).into(), None))
}

fn bind_with(address: SocketAddr, only_v6: Option<bool>) -> io::Result<BoundSocket> {
    let options =
        SockOpt { fwmark: None, recv_buffer_size: Some(BUFFER), send_buffer_size: Some(BUFFER), only_v6 };
    let socket = UdpSocket::bind(address, options)?;
    // With privileges, this exceeds the system's limit. A smaller buffer only reduces the speed.
    let _ = setsockopt(socket.socket(), sockopt::RcvBufForce, &BUFFER);
    let _ = setsockopt(socket.socket(), sockopt::SndBufForce, &BUFFER);
    if let Err(error) = socket.enable_udp_gro() {
        tracing::debug!(%error, "no UDP receive offload");
    }
    Ok(BoundSocket { sockets: vec![socket], handshake_replies: HandshakeReplies::default(), port_test: None })
}

/// Bound sockets without a device.
pub(crate) struct BoundSocket {
    sockets: Vec<UdpSocket>,
    handshake_replies: HandshakeReplies,
    /// Datagrams that start with this get one byte as the response.
    pub(crate) port_test: Option<&'static [u8]>,
}

impl BoundSocket {
    /// Also listens on this address.
    pub(crate) fn add(&mut self, address: SocketAddr) -> io::Result<()> {
        self.sockets.extend(bind(address)?.sockets);
        Ok(())
    }

    /// Returns the address of the first socket.
    pub(crate) fn local_address(&self) -> io::Result<SocketAddr> {
        self.sockets.first().ok_or(io::ErrorKind::NotConnected)?.local_addr()
    }

    /// Returns the replies to handshakes, which are recorded while the device runs.
    pub(crate) fn handshake_replies(&self) -> HandshakeReplies {
        self.handshake_replies.clone()
    }

    pub(super) fn split(self) -> io::Result<(Sender, Receiver)> {
        let sockets = Arc::new(SocketSet::new(self.sockets)?);
        let handshakes = HandshakeLimiter::default();
        let sender = Sender::new(Arc::clone(&sockets), handshakes.clone());
        Ok((sender, Receiver::new(sockets, self.handshake_replies, handshakes, self.port_test)))
    }
}

/// A reply to a handshake. It shows that the peer is up, even if there is no session yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HandshakeReply {
    /// A handshake response. This side might have already given up that handshake.
    Response,
    /// A cookie reply: the peer is under load and requires a proof of this side's address before it responds.
    CookieReply,
}

impl HandshakeReply {
    /// Only the device can check whether the datagram is authentic.
    fn of(datagram: &[u8]) -> Option<Self> {
        match datagram.len() {
            RESPONSE_LENGTH if datagram.starts_with(&RESPONSE_TYPE) => Some(Self::Response),
            COOKIE_REPLY_LENGTH if datagram.starts_with(&COOKIE_REPLY_TYPE) => Some(Self::CookieReply),
            _ => None,
        }
    }
}

/// The latest handshake replies, with their source and time.
#[derive(Clone, Debug, Default)]
pub(crate) struct HandshakeReplies(Arc<Mutex<VecDeque<(SocketAddr, HandshakeReply, Instant)>>>);

impl HandshakeReplies {
    /// Records the datagram if it is a handshake reply.
    pub(super) fn record(&self, datagram: &[u8], from: SocketAddr) {
        let Some(reply) = HandshakeReply::of(datagram) else { return };
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let mut replies = self.0.lock();
        replies.retain(|(end, known, _)| (*end, *known) != (from, reply));
        if replies.len() >= REPLIES_MAX {
            replies.pop_front();
        }
        replies.push_back((from, reply, Instant::now()));
    }

    /// Returns the reply from `end` since then. If there are both types, it returns the cookie reply, which matters
    /// more.
    pub(crate) fn since(&self, end: SocketAddr, since: Instant) -> Option<HandshakeReply> {
        let replies = self.0.lock();
        replies
            .iter()
            .filter(|(from, _, at)| is_same_address(*from, end) && *at >= since)
            .map(|(_, reply, _)| *reply)
            .max()
    }

    /// Returns the time of the last reply from `end`.
    pub(crate) fn last(&self, end: SocketAddr) -> Option<Instant> {
        let replies = self.0.lock();
        replies.iter().filter(|(from, ..)| is_same_address(*from, end)).map(|(.., at)| *at).max()
    }
}

/// Whether both addresses are the same. A socket for IPv4 and IPv6 returns IPv4 addresses in their IPv6 form.
fn is_same_address(from: SocketAddr, end: SocketAddr) -> bool {
    (from.ip(), from.port()) == (end.ip().to_canonical(), end.port())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn datagram(kind: u8, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        bytes[0] = kind;
        bytes
    }

    #[tokio::test]
    async fn each_peer_gets_its_reply_from_the_address_that_it_uses() {
        let mut bound = bind(([127, 0, 0, 1], 0).into()).unwrap();
        bound.add(([127, 0, 0, 2], 0).into()).unwrap();
        let addresses: Vec<_> = bound.sockets.iter().map(|socket| socket.local_addr().unwrap()).collect();
        let (sender, mut receiver) = bound.split().unwrap();
        let peer = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for address in [addresses[1], addresses[0], addresses[1], addresses[1]] {
            peer.send_to(&datagram(4, 5), address).await.unwrap();
            let mut packets = Vec::new();
            receiver.receive(&mut packets).await;
            sender.send(&mut packets).await;
            assert_eq!(peer.recv_from(&mut [0; 8]).await.unwrap(), (5, address));
        }
    }

    #[test]
    fn handshake_replies_are_detected() {
        let cases = [
            (datagram(2, 92), Some(HandshakeReply::Response)),
            (datagram(3, 64), Some(HandshakeReply::CookieReply)),
            (datagram(3, 92), None),
            (datagram(2, 91), None),
            (datagram(1, 148), None),
            (vec![2; 92], None),
            (Vec::new(), None),
        ];
        for (bytes, expected) in cases {
            assert_eq!(HandshakeReply::of(&bytes), expected, "{bytes:?}");
        }
    }

    #[test]
    fn handshake_replies_are_stored_by_source() {
        let handshake_replies = HandshakeReplies::default();
        let start = Instant::now();
        let end = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let mapped = SocketAddr::from((Ipv6Addr::from(0xffff_c000_0201), 7));
        assert_eq!((handshake_replies.since(end(7), start), handshake_replies.last(end(7))), (None, None));
        handshake_replies.record(&datagram(3, 64), mapped);
        handshake_replies.record(&datagram(2, 92), mapped);
        assert_eq!(
            handshake_replies.since(end(7), start),
            Some(HandshakeReply::CookieReply),
            "the cookie reply matters more than a later response"
        );
        assert_eq!(handshake_replies.since(end(8), start), None);
        assert_eq!(handshake_replies.since(end(7), Instant::now() + Duration::from_secs(1)), None);
        assert!(handshake_replies.last(end(7)).is_some_and(|at| at >= start));
        for _ in 0..100 {
            handshake_replies.record(&datagram(2, 92), end(9));
        }
        assert!(
            handshake_replies.last(end(7)).is_some(),
            "many replies from one peer don't replace those of others"
        );
        for port in 0..100 {
            handshake_replies.record(&datagram(2, 92), end(1000 + port));
        }
        assert!(handshake_replies.last(end(7)).is_none() && handshake_replies.last(end(1099)).is_some());
        assert_eq!(handshake_replies.0.lock().len(), REPLIES_MAX);
    }
}
