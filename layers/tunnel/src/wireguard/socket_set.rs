//! The sockets of a device that listens on several addresses. A peer gets its datagrams from the address to which it has sent
//! its own, because its router drops others.

use std::{collections::HashMap, future::poll_fn, io, net::SocketAddr, task::Poll};

use gotatun::udp::socket::UdpSocket;
use parking_lot::Mutex;

/// Most peers that are remembered. Anyone can send from new addresses; real peers return with their next datagram.
const PEERS_MAX: usize = 1 << 16;

/// At least one socket.
pub(super) struct SocketSet {
    sockets: Vec<UdpSocket>,
    /// Whether each socket uses IPv4.
    families: Vec<bool>,
    /// The peers that don't use the first socket of their family. None if each family has only one.
    peers: Option<Mutex<HashMap<SocketAddr, usize>>>,
}

impl SocketSet {
    pub(super) fn new(sockets: Vec<UdpSocket>) -> io::Result<Self> {
        let families = sockets.iter().map(|socket| Ok(socket.local_addr()?.is_ipv4()));
        let families: Vec<bool> = families.collect::<io::Result<_>>()?;
        let peers = match families[..] {
            [] => return Err(io::Error::other("the socket is already in use")),
            [_] | [true, false] | [false, true] => None,
            _ => Some(Mutex::default()),
        };
        Ok(Self { sockets, families, peers })
    }

    pub(super) fn all(&self) -> &[UdpSocket] {
        &self.sockets
    }

    fn usual(&self, peer: SocketAddr) -> usize {
        self.families.iter().position(|is_ipv4| *is_ipv4 == peer.is_ipv4()).unwrap_or(0)
    }

    /// Returns the position of the socket for a peer.
    pub(super) fn position_for(&self, peer: SocketAddr) -> usize {
        self.peers
            .as_ref()
            .and_then(|peers| peers.lock().get(&peer).copied())
            .unwrap_or_else(|| self.usual(peer))
    }

    pub(super) fn socket_for(&self, peer: SocketAddr) -> &UdpSocket {
        &self.sockets[self.position_for(peer)]
    }

    /// Records that a datagram of a peer has arrived at the socket with this position.
    pub(super) fn record(&self, peer: SocketAddr, position: usize) {
        let Some(mut peers) = self.peers.as_ref().map(Mutex::lock) else { return };
        if peers.len() >= PEERS_MAX {
            peers.clear();
        }
        if position == self.usual(peer) {
            peers.remove(&peer);
        } else {
            peers.insert(peer, position);
        }
    }

    /// Returns the position of a socket that might have a datagram. It starts after `last`, so that each gets its turn.
    pub(super) async fn readable(&self, last: usize) -> usize {
        poll_fn(|context| {
            let mut positions = (1..=self.sockets.len()).map(|step| (last + step) % self.sockets.len());
            let ready = positions.find(|at| self.sockets[*at].socket().poll_recv_ready(context).is_ready());
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
