//! Carries the bytes of a connection from one stream to the next, so that both applications see what they would see on a direct
//! connection.
//!
//! A connection of a visitor passes up to three programs: the edge, a relaying node and the connector. Each of them calls
//! [`carry()`] with its two streams. The streams differ, for example a socket of the kernel ([`KernelStream`]), a flow of the
//! in-process stack, or a stream between two nodes. As a [`ByteStream`], each can be reset, and reports what it has not delivered.
//! This is enough for one rule on every part of the path: an orderly end means that every byte was delivered, and any other
//! end is a reset.

mod budget;
mod carry;
mod kernel;
mod pace;
mod portion;
mod short_queue;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio_rustls::{client, server};

pub use self::{
    budget::{BudgetShare, BufferBudget},
    carry::{Carried, CarryLimits, End, carry, carry_requests},
    kernel::KernelStream,
    pace::{PIECE_MAX, Pace, TLS_BUFFER_MAX},
    portion::Portion,
};

/// A connection whose failure can be passed on. A read returns the end of the stream only if the peer has sent it.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Resets the connection, at the latest when it is dropped. The peer does not get the undelivered bytes.
    fn reset(&self);

    /// Resets the connection if this process ends before it has ended its direction. The kernel would send an orderly end.
    fn reset_at_crash(&self);

    /// Returns the number of written bytes that a reset would discard. The end of the stream counts as one byte.
    ///
    /// # Errors
    /// The connection has failed. With `BrokenPipe`, the received bytes can still be complete.
    fn undelivered(&self) -> io::Result<usize>;

    /// Reads at most `limit` bytes without copying them, if the stream has a large piece in memory. Otherwise, use `poll_read`.
    fn take_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        let _ = limit;
        None
    }

    /// Writes as `poll_write` does, and removes the written bytes from `chunk`. A stream that keeps them in memory does not copy them.
    fn poll_write_chunk(&mut self, cx: &mut Context<'_>, chunk: &mut BytesMut) -> Poll<io::Result<usize>> {
        Pin::new(self).poll_write(cx, chunk).map_ok(|written| {
            chunk.advance(written);
            written
        })
    }
}

impl<S: ByteStream + ?Sized> ByteStream for Box<S> {
    fn reset(&self) {
        (**self).reset();
    }

    fn reset_at_crash(&self) {
        (**self).reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        (**self).undelivered()
    }

    fn take_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        (**self).take_chunk(limit)
    }

    fn poll_write_chunk(&mut self, cx: &mut Context<'_>, chunk: &mut BytesMut) -> Poll<io::Result<usize>> {
        (**self).poll_write_chunk(cx, chunk)
    }
}

impl<S: ByteStream + ?Sized> ByteStream for &mut S {
    fn reset(&self) {
        (**self).reset();
    }

    fn reset_at_crash(&self) {
        (**self).reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        (**self).undelivered()
    }

    fn take_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        (**self).take_chunk(limit)
    }

    fn poll_write_chunk(&mut self, cx: &mut Context<'_>, chunk: &mut BytesMut) -> Poll<io::Result<usize>> {
        (**self).poll_write_chunk(cx, chunk)
    }
}

impl<S: ByteStream> ByteStream for client::TlsStream<S> {
    fn reset(&self) {
        self.get_ref().0.reset();
    }

    fn reset_at_crash(&self) {
        self.get_ref().0.reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.get_ref().0.undelivered()
    }
}

impl<S: ByteStream> ByteStream for server::TlsStream<S> {
    fn reset(&self) {
        self.get_ref().0.reset();
    }

    fn reset_at_crash(&self) {
        self.get_ref().0.reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        self.get_ref().0.undelivered()
    }
}

/// For tests. A pipe in memory delivers at once, and has no reset.
impl ByteStream for DuplexStream {
    fn reset(&self) {}

    fn reset_at_crash(&self) {}

    fn undelivered(&self) -> io::Result<usize> {
        Ok(0)
    }
}
