//! The stream that carries the connection of a client.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use pangolin_host::stream::{ByteStream, KernelStream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

use crate::{ports::PrefixedStream, vpn::VpnStream};

/// A TLS connection that the edge has terminated.
pub(crate) type ClientTls = TlsStream<PrefixedStream<Transport>>;

pub(crate) enum Transport {
    Tcp(KernelStream),
    /// Traefik passes the connection of a client through its own TLS connection.
    Traefik(Box<ClientTls>),
    Vpn(Box<VpnStream>),
}

impl Transport {
    pub(crate) fn tcp(socket: TcpStream) -> Self {
        Self::Tcp(KernelStream::new(socket).with_paced_queue())
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.socket().local_addr(),
            Self::Traefik(tls) => tls.get_ref().0.inner().local_addr(),
            Self::Vpn(stream) => Ok(stream.client.server.into()),
        }
    }

    /// Returns whether the client has acknowledged nothing for this time, although it should have. Traefik and the gateway of
    /// the VPN have their own timers.
    pub(crate) fn is_unresponsive(&self, timeout: Duration) -> bool {
        matches!(self, Self::Tcp(stream) if stream.is_unresponsive(timeout))
    }

    fn stream(&self) -> &dyn ByteStream {
        match self {
            Self::Tcp(stream) => stream,
            Self::Traefik(tls) => tls,
            Self::Vpn(stream) => &stream.io,
        }
    }

    fn writer(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        let writer: &mut (dyn AsyncWrite + Unpin) = match self.get_mut() {
            Self::Tcp(socket) => socket,
            Self::Traefik(tls) => tls,
            Self::Vpn(stream) => &mut stream.io,
        };
        Pin::new(writer)
    }
}

impl ByteStream for Transport {
    fn reset(&self) {
        self.stream().reset();
    }

    fn reset_at_crash(&self) {
        self.stream().reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.stream().undelivered()
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_read(cx, buffer),
            Self::Traefik(tls) => Pin::new(tls).poll_read(cx, buffer),
            Self::Vpn(stream) => Pin::new(&mut stream.io).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        !matches!(self, Self::Vpn(_))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(cx)
    }
}
