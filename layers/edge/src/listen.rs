//! Listening sockets, and options of accepted connections.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::TcpStream;

use crate::error::EdgeError;

/// Maximum number of connections that wait to be accepted. The kernel limits it to `net.core.somaxconn`.
pub(crate) const BACKLOG: i32 = 1024;
/// Receive buffer of the kernel for a UDP socket, in bytes: enough for a burst of a few thousand datagrams.
const RECEIVE_BUFFER: usize = 4 << 20;
/// Pause after accepting a connection failed because a resource is exhausted, such as file descriptors or memory.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// TCP keepalive: time without data before the first probe. After three probes without a response, the connection is
/// closed.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_RETRIES: u32 = 3;

/// Binds an address, so that errors are reported early. Until [`listen`], connections are refused, so clients use
/// another node instead of waiting for this one.
pub(crate) fn bind(address: SocketAddr) -> Result<Socket, EdgeError> {
    bind_as(address, Binding::Own)
}

/// Which kind of address a socket gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    /// The host must have it.
    Own,
    /// The host has it only while it is the holder.
    Floating,
}

impl Binding {
    fn bind(self, socket: &Socket, address: SocketAddr) -> io::Result<()> {
        match self {
            Self::Own => {}
            Self::Floating if address.is_ipv4() => socket.set_freebind_v4(true)?,
            Self::Floating => socket.set_freebind_v6(true)?,
        }
        socket.bind(&address.into())
    }
}

/// Like [`bind`], for any kind of address.
pub(crate) fn bind_as(address: SocketAddr, binding: Binding) -> Result<Socket, EdgeError> {
    open(address, binding).map_err(|error| problem(address, error))
}

/// Starts listening. Clients wait until their connections are accepted.
pub(crate) fn listen(address: SocketAddr, socket: &Socket) -> Result<(), EdgeError> {
    socket.listen(BACKLOG).map_err(|error| problem(address, error))
}

pub(crate) fn problem(address: SocketAddr, source: io::Error) -> EdgeError {
    match source.kind() {
        io::ErrorKind::AddrInUse => EdgeError::InUse { address },
        io::ErrorKind::PermissionDenied => EdgeError::Denied { address },
        io::ErrorKind::AddrNotAvailable => EdgeError::NoSuchAddress { address },
        _ => EdgeError::Listen { address, source },
    }
}

fn open(address: SocketAddr, binding: Binding) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Allows binding while connections of the previous process are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // [::] and 0.0.0.0 are separate listeners.
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    binding.bind(&socket, address)?;
    Ok(socket)
}

/// Binds a UDP socket that does not block.
pub(crate) fn bind_udp(address: SocketAddr, binding: Binding) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // The kernel limits it to `net.core.rmem_max`.
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
    socket.set_nonblocking(true)?;
    binding.bind(&socket, address)?;
    Ok(socket.into())
}

/// Returns whether the client closed the connection before it was accepted.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
}

/// Sends small responses without delay, and detects clients that have disappeared. Errors do not matter.
pub(crate) fn prepare(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_RETRIES);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}
