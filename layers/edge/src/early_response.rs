//! Handles targets that respond and close the connection while the request is still being sent.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How long to discard the rest of a request after the target has closed the connection.
const DISCARD: Duration = Duration::from_secs(30);

/// A connection that can still be read after a write has failed.
///
/// Servers often send a last message and close immediately. The next write then fails, and an HTTP/2
/// connection would end before it reads this message. Here, these writes succeed and their data is discarded.
pub(crate) struct ReadToEnd<S> {
    inner: S,
    /// When writing failed first, and why.
    refused: Option<(Instant, io::ErrorKind)>,
}

impl<S> ReadToEnd<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self { inner, refused: None }
    }

    /// Records a write error and returns `done` instead, as if the write had succeeded.
    fn discard_after_error<T>(&mut self, polled: Poll<io::Result<T>>, done: T) -> Poll<io::Result<T>> {
        match polled {
            Poll::Ready(Err(error)) => {
                self.refused = Some((Instant::now(), error.kind()));
                Poll::Ready(Ok(done))
            }
            other => other,
        }
    }

    /// Returns the result of a write after an earlier one has failed.
    fn discard(&self, length: usize) -> Option<io::Result<usize>> {
        let (since, kind) = self.refused?;
        Some(if since.elapsed() < DISCARD { Ok(length) } else { Err(kind.into()) })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadToEnd<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadToEnd<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let Some(discarded) = this.discard(bytes.len()) {
            return Poll::Ready(discarded);
        }
        let written = Pin::new(&mut this.inner).poll_write(cx, bytes);
        this.discard_after_error(written, bytes.len())
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let length = pieces.iter().map(|piece| piece.len()).sum();
        if let Some(discarded) = this.discard(length) {
            return Poll::Ready(discarded);
        }
        let written = Pin::new(&mut this.inner).poll_write_vectored(cx, pieces);
        this.discard_after_error(written, length)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.refused.is_some() {
            return Poll::Ready(Ok(()));
        }
        let flushed = Pin::new(&mut this.inner).poll_flush(cx);
        this.discard_after_error(flushed, ())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.refused.is_some() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[tokio::test]
    async fn responses_can_be_read_after_writes_have_failed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let mut near = ReadToEnd::new(TcpStream::connect(address).await.expect("connected"));
        let (mut far, _) = listener.accept().await.expect("accepted");
        near.write_all(b"upload").await.expect("written");
        far.write_all(b"no").await.expect("written");
        // Closing with unread bytes sends a reset.
        drop(far);
        while near.refused.is_none() {
            near.write_all(&[0; 1000]).await.expect("discarded");
        }
        let mut answer = [0; 2];
        near.read_exact(&mut answer).await.expect("read");
        assert_eq!(&answer, b"no");
    }
}
