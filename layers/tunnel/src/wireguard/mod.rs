//! The WireGuard device at one side of a tunnel, with all its implementations.
//!
//! A device is either that of the `kernel`, with `link` and `firewall`, or in `userspace`, with its own `socket` and `peers`. Both
//! restrict what a site can send to a node: the first with nftables, the second with `packet_filter`. Only a device in
//! userspace needs `handshakes` to limit the work that strangers can cause.

mod firewall;
mod handshakes;
mod kernel;
mod link;
#[cfg(test)]
mod namespace;
mod packet_filter;
mod peers;
mod receive;
mod send;
mod socket;
mod socket_set;
pub(crate) mod tun;
mod userspace;

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use pangolin_core::model::record::TunnelKey;

#[cfg(any(test, fuzzing))]
pub(crate) use self::packet_filter::is_allowed;
pub(crate) use self::{
    kernel::KernelDevice,
    link::is_interface_gone,
    packet_filter::{OpenPort, PacketFilter},
    socket::{BoundSocket, HandshakeReplies, HandshakeReply, bind, bind_any},
    tun::open_tun,
    userspace::{FromStack, PacketSink, ToStack, Userspace},
};
use crate::error::TunnelError;

/// A WireGuard peer: the other side of a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub key: TunnelKey,
    /// The only source address that it can use inside the tunnel.
    pub address: Ipv4Addr,
    /// Address for its datagrams; none to learn it from its first datagram.
    pub endpoint: Option<SocketAddr>,
}

/// Changes to the peers, in this order. Other peers keep their sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerChange {
    pub remove: Vec<TunnelKey>,
    pub add: Vec<Peer>,
}

impl PeerChange {
    pub(crate) fn is_empty(&self) -> bool {
        self.remove.is_empty() && self.add.is_empty()
    }
}

/// State of a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerState {
    pub key: TunnelKey,
    /// Address to which its datagrams are sent: the source of its last datagram, if there was one.
    pub endpoint: Option<SocketAddr>,
    pub last_handshake: Option<Duration>,
    pub received: u64,
    pub sent: u64,
}

/// A WireGuard device.
pub(crate) enum Device {
    Kernel(KernelDevice),
    Userspace(Userspace),
}

impl Device {
    pub(crate) async fn change(&self, change: PeerChange) -> Result<(), TunnelError> {
        if change.is_empty() {
            return Ok(());
        }
        match self {
            Self::Kernel(device) => device.change(change).await,
            Self::Userspace(device) => device.change(change).await,
        }
    }

    /// Changes the endpoint of a peer. Its session continues.
    pub(crate) async fn set_endpoint(&self, peer: Peer) -> Result<(), TunnelError> {
        match self {
            // The kernel updates an existing peer.
            Self::Kernel(device) => device.change(PeerChange { remove: Vec::new(), add: vec![peer] }).await,
            Self::Userspace(device) => device.set_endpoint(peer).await,
        }
    }

    pub(crate) async fn read(&self) -> Result<Vec<PeerState>, TunnelError> {
        match self {
            Self::Kernel(device) => device.read().await,
            Self::Userspace(device) => device.read().await,
        }
    }

    /// Keeps the filter for packets from sites in place. Returns only if this fails.
    pub(crate) async fn keep_filter(&self) -> TunnelError {
        match self {
            Self::Kernel(device) => device.keep_filter().await,
            Self::Userspace(_) => std::future::pending().await,
        }
    }

    /// Stops the device, and closes its socket and interface.
    pub(crate) async fn close(&self) {
        match self {
            Self::Kernel(device) => device.close().await,
            Self::Userspace(device) => device.close().await,
        }
    }
}
