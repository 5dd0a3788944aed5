//! Counts the bytes of a client's connection.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use pangolin_host::stream::ByteStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Trace;

/// The stream of a client. It adds the bytes in both directions to a trace.
pub(crate) struct CountedStream<'a, S> {
    pub(crate) inner: S,
    pub(crate) trace: &'a Trace,
}

impl<S: ByteStream> ByteStream for CountedStream<'_, S> {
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

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.trace.received(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes))?;
        self.trace.sent(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
