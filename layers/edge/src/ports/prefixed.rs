//! A stream from which some bytes were already read.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use pangolin_host::stream::{ByteStream, PIECE_MAX};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

/// With [`PrefixedStream::read_ahead`], a read can be this many times as large as the previous one.
const READ_GROWTH: usize = 4;

/// A stream that first returns bytes that were already read from it.
#[derive(Debug)]
pub(crate) struct PrefixedStream<S> {
    prefix: BytesMut,
    inner: S,
    /// The size of the next read; none unless it reads ahead.
    read_size: Option<usize>,
}

impl<S> PrefixedStream<S> {
    pub(crate) fn new(prefix: Bytes, inner: S) -> Self {
        Self { prefix: prefix.into(), inner, read_size: None }
    }

    /// Reads more than requested while much arrives. rustls requests a few kilobytes, and each read is a system call.
    pub(crate) fn read_ahead(&mut self) {
        self.read_size = Some(0);
    }

    pub(crate) fn inner_mut(&mut self) -> &mut S {
        &mut self.inner
    }

    pub(crate) fn inner(&self) -> &S {
        &self.inner
    }
}

impl<S: AsyncRead + Unpin> PrefixedStream<S> {
    /// Reads into the empty prefix, or directly into `buffer` if that has this size.
    fn poll_read_ahead(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        size: usize,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let length = if size <= room {
            // An idle connection has only keepalives, and so no buffer.
            self.prefix = BytesMut::new();
            ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
            room - buffer.remaining()
        } else {
            if !self.prefix.try_reclaim(size) {
                self.prefix = BytesMut::with_capacity(size.next_power_of_two());
            }
            ready!(poll_read_buf(Pin::new(&mut self.inner), context, &mut self.prefix))?
        };
        self.read_size = Some((length * READ_GROWTH).min(PIECE_MAX));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefixedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.prefix.is_empty() {
            let Some(size) = this.read_size else {
                return Pin::new(&mut this.inner).poll_read(context, buffer);
            };
            ready!(this.poll_read_ahead(context, buffer, size))?;
        }
        let length = this.prefix.len().min(buffer.remaining());
        buffer.put_slice(&this.prefix[..length]);
        this.prefix.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncBufRead + Unpin> AsyncBufRead for PrefixedStream<S> {
    fn poll_fill_buf(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        if this.prefix.is_empty() {
            return Pin::new(&mut this.inner).poll_fill_buf(context);
        }
        Poll::Ready(Ok(&this.prefix))
    }

    fn consume(self: Pin<&mut Self>, length: usize) {
        let this = self.get_mut();
        if this.prefix.is_empty() {
            Pin::new(&mut this.inner).consume(length);
        } else {
            this.prefix.advance(length);
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefixedStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

impl<S: ByteStream> ByteStream for PrefixedStream<S> {
    fn reset(&self) {
        self.inner.reset();
    }

    fn reset_at_crash(&self) {
        self.inner.reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.inner.undelivered()
    }

    fn take_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        if self.prefix.is_empty() { self.inner.take_chunk(limit) } else { None }
    }

    fn poll_write_chunk(
        &mut self,
        context: &mut Context<'_>,
        chunk: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_write_chunk(context, chunk)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn bytes_that_were_read_ahead_keep_their_order() {
        let mut stream = PrefixedStream::new(Bytes::from_static(b"a"), &b"bcdef"[..]);
        stream.read_ahead();
        let mut start = [0; 3];
        for byte in start.chunks_mut(1) {
            stream.read_exact(byte).await.expect("read");
        }
        assert!(stream.inner().is_empty());
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.expect("read");
        assert_eq!((&start, rest.as_str()), (b"abc", "def"));
    }

    #[tokio::test]
    async fn the_prefix_is_read_first() {
        let (near, mut far) = duplex(64);
        far.write_all(b" world").await.expect("written");
        drop(far);
        let mut text = String::new();
        PrefixedStream::new(Bytes::from_static(b"hello"), near)
            .read_to_string(&mut text)
            .await
            .expect("read");
        assert_eq!(text, "hello world");
    }
}
