//! Sends the frames of an HTTP/2 connection together. h2 flushes after each DATA frame, which costs a system call.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A batch with this many bytes is sent before it gets more.
const BATCH_MAX: usize = 48 * 1024;
/// Initial size of a batch, in bytes. An idle connection has none.
const BATCH_MIN: usize = 12 * 1024;
/// The size after a full batch, with room for its last frame. Growing in steps would copy the frames of a download again.
const LARGE_BUFFER: usize = 64 * 1024;

/// A stream that ignores flushes. Its task must call [`Self::poll_send`] on a copy before it waits.
pub(crate) struct WriteBatch<T>(Arc<Mutex<Batch<T>>>);

struct Batch<T> {
    io: T,
    bytes: BytesMut,
    needs_flush: bool,
    /// Whether it was sent, but the client has not accepted all of it. It then gets no more bytes.
    is_waiting: bool,
}

impl<T: AsyncWrite + Unpin> WriteBatch<T> {
    /// Returns two copies.
    pub(crate) fn pair(io: T) -> (Self, Self) {
        let batch =
            Arc::new(Mutex::new(Batch { io, bytes: BytesMut::new(), needs_flush: false, is_waiting: false }));
        (Self(Arc::clone(&batch)), Self(batch))
    }

    pub(crate) fn inspect<R>(&self, look: impl FnOnce(&T) -> R) -> R {
        look(&self.0.lock().io)
    }

    /// Sends everything that was written.
    pub(crate) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(cx)
    }
}

impl<T: AsyncWrite + Unpin> Batch<T> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.needs_flush {
            return Poll::Ready(Ok(()));
        }
        self.is_waiting = true;
        while !self.bytes.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.bytes))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.bytes.advance(written),
            }
        }
        self.bytes = BytesMut::new();
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        self.needs_flush = false;
        self.is_waiting = false;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteBatch<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteBatch<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut batch = self.0.lock();
        let is_full = !batch.is_waiting && batch.bytes.len() >= BATCH_MAX;
        if batch.is_waiting || is_full {
            ready!(batch.poll_send(cx))?;
        }
        if batch.bytes.is_empty() {
            batch.bytes.reserve(if is_full { LARGE_BUFFER } else { BATCH_MIN });
        }
        let mut written = 0;
        for piece in pieces {
            // A client can allow frames of 16 MiB.
            let piece = &piece[..piece.len().min(BATCH_MAX - written)];
            batch.bytes.extend_from_slice(piece);
            written += piece.len();
        }
        batch.needs_flush = true;
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut batch = self.0.lock();
        ready!(batch.poll_send(cx))?;
        Pin::new(&mut batch.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn bytes_wait_until_the_batch_is_sent_or_full() {
        let (near, mut far) = duplex(1000);
        let (mut stream, batch) = WriteBatch::pair(near);
        for piece in [b"ab", b"cd"] {
            stream.write_all(piece).await.expect("written");
            stream.flush().await.expect("flushed");
        }
        let mut start = [0; 10];
        assert!(far.read(&mut start).now_or_never().is_none());
        poll_fn(|cx| batch.poll_send(cx)).await.expect("sent");
        assert_eq!(far.read(&mut start).await.expect("read"), 4);

        let long = (0..BATCH_MAX * 3).map(|at| (at % 251) as u8).collect::<Vec<_>>();
        let mut received = Vec::new();
        let writing = async {
            stream.write_all(&long).await?;
            stream.shutdown().await
        };
        tokio::try_join!(writing, far.read_to_end(&mut received)).expect("transferred");
        assert!(received == long);
    }
}
