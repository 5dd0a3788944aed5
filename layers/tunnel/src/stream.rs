//! TCP streams and UDP datagrams through a tunnel, with the kernel's network stack or the in-process one.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use pangolin_host::stream::{ByteStream, KernelStream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::UdpSocket,
};

use crate::{
    datagram,
    site::PortDatagrams,
    stack::{FlowStream, UdpFlow},
    wireguard::OpenPort,
};

/// Selects the congestion control BBR, if the kernel has it. The usual CUBIC is slow if packets are lost, and fills the queues
/// of routers otherwise. Accepted connections inherit the choice.
pub(crate) fn prefer_bbr(socket: &impl std::os::fd::AsFd) {
    let _ = socket2::SockRef::from(socket).set_tcp_congestion(b"bbr");
}

/// A TCP connection through a tunnel.
///
/// Dropping it delivers all written data and then closes it. If there is unread data, the connection is reset.
pub struct TunnelStream(Backend);

enum Backend {
    Kernel(KernelStream),
    Stack(FlowStream),
}

impl TunnelStream {
    pub(crate) fn kernel(stream: KernelStream) -> Self {
        Self(Backend::Kernel(stream))
    }

    pub(crate) fn stack(stream: FlowStream) -> Self {
        Self(Backend::Stack(stream))
    }
}

impl ByteStream for TunnelStream {
    fn reset(&self) {
        match &self.0 {
            Backend::Kernel(stream) => stream.reset(),
            Backend::Stack(stream) => stream.reset(),
        }
    }

    fn undelivered(&self) -> io::Result<usize> {
        match &self.0 {
            Backend::Kernel(stream) => stream.undelivered(),
            Backend::Stack(stream) => stream.undelivered(),
        }
    }
}

impl AsyncRead for TunnelStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Backend::Kernel(stream) => Pin::new(stream).poll_read(context, buffer),
            Backend::Stack(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            Backend::Kernel(stream) => Pin::new(stream).poll_write(context, bytes),
            Backend::Stack(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Backend::Kernel(stream) => Pin::new(stream).poll_flush(context),
            Backend::Stack(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Backend::Kernel(stream) => Pin::new(stream).poll_shutdown(context),
            Backend::Stack(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// A UDP session through a tunnel. Dropping it ends the session.
pub struct TunnelDatagrams(DatagramBackend);

enum DatagramBackend {
    /// `_open` is dropped first, so that the filter closes the port before the socket does.
    Kernel {
        _open: Option<OpenPort>,
        socket: UdpSocket,
    },
    Stack(UdpFlow),
    Port(PortDatagrams),
}

impl TunnelDatagrams {
    /// A session over a kernel socket. `open` is its port in the packet filter, if there is one.
    pub(crate) fn kernel(socket: UdpSocket, open: Option<OpenPort>) -> Self {
        Self(DatagramBackend::Kernel { _open: open, socket })
    }

    pub(crate) fn stack(flow: UdpFlow) -> Self {
        Self(DatagramBackend::Stack(flow))
    }

    pub(crate) fn port(datagrams: PortDatagrams) -> Self {
        Self(DatagramBackend::Port(datagrams))
    }

    /// Sends a datagram, in IP fragments if it exceeds the MTU. It might be lost, as on any network.
    ///
    /// # Errors
    /// `InvalidInput` if the datagram is longer than [`crate::DATAGRAM_MAX`]. Otherwise the error of the operating
    /// system.
    pub async fn send(&self, datagram: &[u8]) -> io::Result<()> {
        datagram::check_length(datagram)?;
        match &self.0 {
            DatagramBackend::Kernel { socket, .. } => socket.send(datagram).await.map(drop),
            DatagramBackend::Stack(flow) => flow.send(datagram),
            DatagramBackend::Port(session) => session.send(datagram).await,
        }
    }

    /// Waits for the next datagram. It can be empty.
    ///
    /// # Errors
    /// `TimedOut` when the session has ended after 90 idle seconds. Sessions that a node opened through an interface
    /// don't time out. Otherwise the error of the operating system.
    pub async fn next(&self) -> io::Result<Bytes> {
        match &self.0 {
            DatagramBackend::Kernel { socket, .. } => datagram::receive(socket).await,
            DatagramBackend::Stack(flow) => flow.next().await,
            DatagramBackend::Port(session) => session.next().await,
        }
    }

    /// Waits for the next datagram and copies it to `buffer`, truncated to its length.
    ///
    /// # Errors
    /// The same as for [`Self::next`].
    pub async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        io::Read::read(&mut &self.next().await?[..], buffer)
    }
}
