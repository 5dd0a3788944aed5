//! Detects targets that only support old TLS versions, when a handshake fails.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use pangolin_host::stream::ByteStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Number of bytes up to the version in a ServerHello: record header, message type and length, version (RFC 5246
/// §6.2.1, §7.4.1.3).
const HEAD: usize = 5 + 4 + 2;

/// A stream that stores the first bytes that were read from it.
pub(crate) struct FirstBytes<S> {
    inner: S,
    head: Vec<u8>,
}

impl<S> FirstBytes<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self { inner, head: Vec::with_capacity(HEAD) }
    }
}

impl<S> FirstBytes<S> {
    /// Returns the old version that the server uses. None if it responded with TLS 1.2 or later, or not at all.
    pub(crate) fn old_version(&self) -> Option<&'static str> {
        old_version(&self.head)
    }
}

impl<S: ByteStream> ByteStream for FirstBytes<S> {
    fn reset(&self) {
        self.inner.reset();
    }

    fn reset_at_crash(&self) {
        self.inner.reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.inner.undelivered()
    }
}

fn old_version(head: &[u8]) -> Option<&'static str> {
    const ALERT: u8 = 21;
    const PROTOCOL_VERSION: u8 = 70;
    const HANDSHAKE: u8 = 22;
    const SERVER_HELLO: u8 = 2;
    match head {
        [HANDSHAKE, _, _, _, _, SERVER_HELLO, _, _, _, 3, minor, ..] => match minor {
            0 => Some("SSL 3.0"),
            1 => Some("TLS 1.0"),
            2 => Some("TLS 1.1"),
            _ => None,
        },
        [ALERT, _, _, _, _, _, PROTOCOL_VERSION, ..] => Some("TLS 1.1 or older"),
        _ => None,
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FirstBytes<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let polled = Pin::new(&mut this.inner).poll_read(cx, buffer);
        if this.head.len() < HEAD {
            this.head.extend(buffer.filled()[before..].iter().take(HEAD - this.head.len()));
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FirstBytes<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_tls_versions_are_detected_from_the_first_bytes() {
        let hello = |minor| [22, 3, 1, 0, 80, 2, 0, 0, 76, 3, minor];
        for (head, version) in [
            (&hello(0)[..], Some("SSL 3.0")),
            (&hello(1), Some("TLS 1.0")),
            (&hello(2), Some("TLS 1.1")),
            (&hello(3), None),
            (&[21, 3, 1, 0, 2, 2, 70], Some("TLS 1.1 or older")),
            // The handshake failed for another reason.
            (&[21, 3, 1, 0, 2, 2, 40], None),
            (b"HTTP/1.1 40", None),
            (b"", None),
        ] {
            assert_eq!(old_version(head), version, "{head:?}");
        }
    }
}
