//! Opens connections to sites.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use pangolin_core::SiteId;
use pangolin_host::{descriptors, stream::KernelStream};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpSocket, UdpSocket};

use super::TunnelLayer;
use crate::{
    error::DialError,
    packet::UDP_OVERHEAD,
    stack::Stack,
    stream::{TunnelDatagrams, TunnelStream, prefer_bbr, with_timers},
    wireguard::PacketFilter,
};

/// How this node accesses addresses inside the tunnels.
pub(super) enum NodeNetwork {
    /// With a network interface.
    Interface {
        name: String,
        /// The packet filter of the interface; none for the kernel's WireGuard.
        filter: Option<Arc<PacketFilter>>,
    },
    /// With the in-process stack.
    Stack(Stack),
}

impl TunnelLayer {
    /// Connects to a port on the site's tunnel address, where its connector listens for a target.
    ///
    /// # Errors
    /// Fails immediately if the site has no live tunnel to this node. Otherwise it fails when the connector rejects the
    /// connection or does not respond within `timeout`.
    pub async fn dial_tcp(
        &self,
        site: SiteId,
        port: u16,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        let result = self.connect_tcp(site, self.live_address(site)?, port, timeout).await;
        match &result {
            Ok(_) => self.0.state.lock().liveness.record_connection(site),
            Err(DialError::TimedOut { .. }) => self.0.state.lock().liveness.record_timeout(site),
            Err(_) => {}
        }
        result
    }

    /// Connects to the address of a site, even if its tunnel counts as dead.
    pub(super) async fn connect_tcp(
        &self,
        site: SiteId,
        address: Ipv4Addr,
        port: u16,
        timeout: Duration,
    ) -> Result<TunnelStream, DialError> {
        let remote = SocketAddrV4::new(address, port);
        let connect = async {
            match &self.0.node_network {
                NodeNetwork::Interface { name, .. } => connect(name, remote).await.map(TunnelStream::kernel),
                NodeNetwork::Stack(stack) => stack.connect(remote).await.map(TunnelStream::stack),
            }
        };
        match tokio::time::timeout(timeout, connect).await {
            Ok(connected) => connected.map_err(|error| dial_error(site, port, error)),
            Err(_) => Err(DialError::TimedOut { site, port }),
        }
    }

    /// Opens a UDP session to a port on the site's tunnel address.
    ///
    /// # Errors
    /// The site has no live tunnel to this node, or there are too many sessions.
    #[expect(clippy::unused_async, reason = "the same interface as dial_tcp, which waits")]
    pub async fn dial_udp(&self, site: SiteId, port: u16) -> Result<TunnelDatagrams, DialError> {
        let remote = SocketAddrV4::new(self.live_address(site)?, port);
        let opened = match &self.0.node_network {
            NodeNetwork::Interface { name, filter } => connect_udp(name, remote).and_then(|socket| {
                let port = socket.local_addr()?.port();
                let open = filter.as_ref().map(|filter| filter.open(port));
                Ok(TunnelDatagrams::kernel(socket, open))
            }),
            NodeNetwork::Stack(stack) => stack.connect_udp(remote).map(TunnelDatagrams::stack),
        };
        opened.map_err(|error| dial_error(site, port, error))
    }

    /// Maximum length of a datagram that needs no fragments, in bytes.
    #[must_use]
    pub fn unfragmented_max(&self) -> usize {
        usize::from(self.0.mtu) - UDP_OVERHEAD
    }

    /// Number of datagrams from sites that were discarded because fragments were missing or invalid. None with the
    /// kernel's WireGuard, whose packets never reach this process.
    #[must_use]
    pub fn incomplete_datagrams(&self) -> Option<u64> {
        match &self.0.node_network {
            NodeNetwork::Interface { filter, .. } => {
                filter.as_ref().map(|filter| filter.incomplete_datagrams())
            }
            NodeNetwork::Stack(stack) => Some(stack.incomplete_datagrams()),
        }
    }

    fn live_address(&self, site: SiteId) -> Result<Ipv4Addr, DialError> {
        let state = self.0.state.lock();
        let peer = state.sites.get(&site).ok_or(DialError::UnknownSite(site))?;
        if state.liveness.is_alive(site) { Ok(peer.address) } else { Err(DialError::NotConnected(site)) }
    }
}

/// Binds the socket to the interface of this node, because several nodes on one host have interfaces to the same
/// network. The kernel then uses the address of the interface as the source.
async fn connect(interface: &str, remote: SocketAddrV4) -> io::Result<KernelStream> {
    let socket = TcpSocket::new_v4()?;
    descriptors::admit(&socket)?;
    socket.bind_device(Some(interface.as_bytes()))?;
    prefer_bbr(&socket);
    socket.connect(SocketAddr::V4(remote)).await.map(with_timers)
}

fn connect_udp(interface: &str, remote: SocketAddrV4) -> io::Result<UdpSocket> {
    let socket = udp_socket(interface)?;
    descriptors::admit(&socket)?;
    socket.connect(&SocketAddr::V4(remote).into())?;
    UdpSocket::from_std(socket.into())
}

/// Creates a non-blocking UDP socket that uses only this interface.
pub(super) fn udp_socket(interface: &str) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn dial_error(site: SiteId, port: u16, source: io::Error) -> DialError {
    match source.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => {
            DialError::Refused { site, port }
        }
        io::ErrorKind::TimedOut => DialError::TimedOut { site, port },
        io::ErrorKind::WouldBlock | io::ErrorKind::AddrNotAvailable => DialError::Exhausted,
        io::ErrorKind::NotConnected => DialError::Closed,
        _ => DialError::Io { site, port, source },
    }
}
