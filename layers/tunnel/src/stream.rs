//! TCP streams and UDP datagrams through a tunnel, with the kernel's network stack, the in-process one, or a stream connection.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf as _, Bytes, BytesMut};
use pangolin_host::stream::{ByteStream, KernelStream};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UdpSocket},
};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::{
    datagram,
    liveness::FlowGuard,
    site::PortDatagrams,
    stack::{FlowStream, UdpFlow},
    streams::Stream,
    wireguard::OpenPort,
};

/// A connection fails if the other end of the tunnel acknowledges nothing for this time. One that only does not read still acknowledges.
/// The kernel doubles its pauses, so after an outage of a minute, it can need another one to repeat its data.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Idle time before the first keepalive. The further ones cover an outage of a minute that begins just before it.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(25);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_RETRIES: u32 = 13;
/// Most bytes that wait in the kernel for their first transmission. Without a limit, a stalled download occupies megabytes.
const UNSENT_MAX: u32 = 256 << 10;

/// Prepares a socket of the kernel in a tunnel. If the program at the other end is killed, nothing else would end the connection.
pub(crate) fn with_timers(stream: TcpStream) -> KernelStream {
    let socket = SockRef::from(&stream);
    // A failure costs only time.
    let _ = socket.set_tcp_nodelay(true);
    let _ = socket.set_tcp_notsent_lowat(UNSENT_MAX);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
    let _ = socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_RETRIES));
    KernelStream::new(stream).with_response_timeout(TIMEOUT)
}

/// Selects the congestion control BBR, if the kernel has it. The usual CUBIC is slow if packets are lost, and fills the queues
/// of routers otherwise. Accepted connections inherit the choice.
pub(crate) fn prefer_bbr(socket: &impl std::os::fd::AsFd) {
    let _ = socket2::SockRef::from(socket).set_tcp_congestion(b"bbr");
}

/// A TCP connection through a tunnel.
///
/// Dropping it delivers all written data and then closes it. If there is unread data, the connection is reset.
pub struct TunnelStream {
    backend: Backend,
    guard: Option<FlowGuard>,
    /// Ready when a Newt has moved to another node.
    moved: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

enum Backend {
    Kernel(KernelStream),
    Stack(FlowStream),
    Stream(Stream),
}

impl TunnelStream {
    fn new(backend: Backend) -> Self {
        Self { backend, guard: None, moved: None }
    }

    pub(crate) fn kernel(stream: KernelStream) -> Self {
        Self::new(Backend::Kernel(stream))
    }

    pub(crate) fn stack(stream: FlowStream) -> Self {
        Self::new(Backend::Stack(stream))
    }

    pub(crate) fn stream(stream: Stream) -> Self {
        Self::new(Backend::Stream(stream))
    }

    pub(crate) fn uses_wireguard(&self) -> bool {
        !matches!(self.backend, Backend::Stream(_))
    }

    /// Keeps the probes of the tunnel frequent until the stream is dropped.
    pub(crate) fn with_guard(mut self, guard: FlowGuard) -> Self {
        self.moved = guard.moved.clone().map(|moved| Box::pin(moved.cancelled_owned()));
        self.guard.replace(guard);
        self
    }

    /// Fails instead of waiting if the other end has moved to another node.
    fn unless_moved<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_pending()
            && self.moved.as_mut().is_some_and(|moved| moved.as_mut().poll(context).is_ready())
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        polled
    }
}

impl ByteStream for TunnelStream {
    fn reset(&self) {
        match &self.backend {
            Backend::Kernel(stream) => stream.reset(),
            Backend::Stack(stream) => stream.reset(),
            Backend::Stream(stream) => stream.reset(),
        }
    }

    fn reset_at_crash(&self) {
        if let Backend::Kernel(stream) = &self.backend {
            stream.reset_at_crash();
        }
    }

    fn undelivered(&self) -> io::Result<usize> {
        match &self.backend {
            Backend::Kernel(stream) => stream.undelivered(),
            Backend::Stack(stream) => stream.undelivered(),
            Backend::Stream(stream) => stream.undelivered(),
        }
    }

    fn take_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        let Backend::Stream(stream) = &mut self.backend else { return None };
        stream.take_chunk(limit)
    }

    fn poll_write_chunk(
        &mut self,
        context: &mut Context<'_>,
        chunk: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        let written = match &mut self.backend {
            Backend::Kernel(stream) => stream.poll_write_chunk(context, chunk),
            Backend::Stream(stream) => stream.poll_write_chunk(context, chunk),
            Backend::Stack(stream) => Pin::new(stream).poll_write(context, chunk).map_ok(|written| {
                chunk.advance(written);
                written
            }),
        };
        self.unless_moved(context, written)
    }
}

impl AsyncRead for TunnelStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let read = match &mut this.backend {
            Backend::Kernel(stream) => Pin::new(stream).poll_read(context, buffer),
            Backend::Stack(stream) => Pin::new(stream).poll_read(context, buffer),
            Backend::Stream(stream) => Pin::new(stream).poll_read(context, buffer),
        };
        this.unless_moved(context, read)
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = match &mut this.backend {
            Backend::Kernel(stream) => Pin::new(stream).poll_write(context, bytes),
            Backend::Stack(stream) => Pin::new(stream).poll_write(context, bytes),
            Backend::Stream(stream) => Pin::new(stream).poll_write(context, bytes),
        };
        this.unless_moved(context, written)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().backend {
            Backend::Kernel(stream) => Pin::new(stream).poll_flush(context),
            Backend::Stack(stream) => Pin::new(stream).poll_flush(context),
            Backend::Stream(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().backend {
            Backend::Kernel(stream) => Pin::new(stream).poll_shutdown(context),
            Backend::Stack(stream) => Pin::new(stream).poll_shutdown(context),
            Backend::Stream(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// A UDP session through a tunnel. Dropping it ends the session.
pub struct TunnelDatagrams(DatagramBackend, Option<FlowGuard>);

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
        Self(DatagramBackend::Kernel { _open: open, socket }, None)
    }

    pub(crate) fn stack(flow: UdpFlow) -> Self {
        Self(DatagramBackend::Stack(flow), None)
    }

    pub(crate) fn port(datagrams: PortDatagrams) -> Self {
        Self(DatagramBackend::Port(datagrams), None)
    }

    /// Keeps the probes of the tunnel frequent until the session is dropped.
    pub(crate) fn with_guard(mut self, guard: FlowGuard) -> Self {
        self.1.replace(guard);
        self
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
