//! A TCP flow: a connection, the task that runs its timers, and the stream for the application.

use std::{
    hash::BuildHasher as _,
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use smoltcp::wire::TcpRepr;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::timeout,
};

use super::{MAX_TCP_FLOWS, Stack};
use crate::{
    counters,
    packet::FlowKey,
    tcp::{Connection, Events, State},
};

/// After the application has dropped its stream, the flow is reset if the other side responds, but reads nothing for this time.
/// It is the default idle time of ports and responses.
const LINGER: Duration = Duration::from_secs(3600);
/// When everything is delivered, the flow waits this long for the FIN of the other side, as in Linux.
const FIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Initial sequence numbers grow by one in this time, as in Linux.
const SEQUENCE_TICK_NANOS: u128 = 64;

struct Inner {
    connection: Connection,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// When the task runs next.
    due: Duration,
    /// For a dropped stream: the number of undelivered bytes, and when it has last changed.
    dropped: Option<(usize, Duration)>,
}

impl Inner {
    fn has_unread_data(&self) -> bool {
        matches!(self.connection.readable(), Some(Ok([_, ..])))
    }
}

pub(crate) struct TcpFlow {
    key: FlowKey,
    stack: Stack,
    inner: Mutex<Inner>,
    /// Wakes the task before `due`.
    changed: Notify,
}

impl TcpFlow {
    /// Creates a flow that waits for its first segment; none if there are too many flows.
    pub(super) fn accept(stack: &Stack, key: FlowKey) -> Option<FlowStream> {
        Self::start(stack, key, State::Listening)
    }

    /// Creates a flow that connects; none if there are too many flows or it exists already.
    pub(super) fn connect(stack: &Stack, key: FlowKey) -> Option<FlowStream> {
        Self::start(stack, key, State::Connecting)
    }

    fn start(stack: &Stack, key: FlowKey, state: State) -> Option<FlowStream> {
        let now = stack.now();
        // A peer that remembers an earlier connection with these ports accepts only a higher number (RFC 6528).
        let origin =
            (stack.0.secret.hash_one(key) as i32).wrapping_add((now.as_nanos() / SEQUENCE_TICK_NANOS) as i32);
        let connection = Connection::new(state, key, origin, &stack.0.settings, now);
        let inner = Inner { connection, reader: None, writer: None, due: Duration::ZERO, dropped: None };
        let flow =
            Arc::new(Self { key, stack: stack.clone(), inner: Mutex::new(inner), changed: Notify::new() });
        {
            let mut flows = stack.0.tcp.lock();
            if stack.0.closed.is_cancelled() || flows.len() >= MAX_TCP_FLOWS || flows.contains_key(&key) {
                return None;
            }
            flows.insert(key, flow.clone());
        }
        stack.0.ended.lock().remove(&key);
        stack.0.drivers.spawn(flow.clone().drive());
        Some(FlowStream(flow))
    }

    /// Handles a segment of this flow. Usually the task sends the response, once for all segments that have arrived together.
    pub(super) fn input(&self, segment: &TcpRepr<'_>) {
        let mut inner = self.inner.lock();
        if inner.connection.input(segment, self.stack.now()) || inner.dropped.is_some() {
            self.transmit(&mut inner);
        } else {
            self.wake(&mut inner);
        }
    }

    /// Resets the connection.
    pub(crate) fn abort(&self) {
        let mut inner = self.inner.lock();
        inner.connection.abort();
        self.transmit(&mut inner);
    }

    /// Ends the flow if it is no longer used, and this SYN is for a new connection with the same ports. Returns whether it did.
    pub(super) fn end_if_replaced(&self, syn: &TcpRepr<'_>) -> bool {
        let inner = self.inner.lock();
        let is_replaced = inner.dropped.is_some() && !inner.connection.began_with(syn);
        drop(inner);
        if is_replaced {
            self.abort();
        }
        is_replaced
    }

    /// Frees idle buffers, and ends a dropped stream that makes no progress.
    pub(super) fn sweep(&self) {
        let mut inner = self.inner.lock();
        inner.connection.shrink_buffers();
        self.transmit(&mut inner);
    }

    #[cfg(test)]
    pub(super) fn key(&self) -> FlowKey {
        self.key
    }

    #[cfg(test)]
    pub(super) fn has_unread_data(&self) -> bool {
        self.inner.lock().has_unread_data()
    }

    /// Sends what is due, as far as the outgoing queue has room.
    fn transmit(&self, inner: &mut Inner) {
        let now = self.stack.now();
        if let Some((before, since)) = inner.dropped {
            let undelivered = inner.connection.undelivered();
            if undelivered < before {
                inner.dropped = Some((undelivered, now));
            } else if now >= since + LINGER || undelivered == 0 && inner.has_unread_data() {
                inner.connection.abort();
            } else if undelivered == 0 && now >= since + FIN_TIMEOUT && !inner.connection.has_ended() {
                // After a reset, some systems discard data that their application has not read yet.
                inner.connection.abandon();
            }
        }
        while let Ok(slot) = self.stack.0.out.try_reserve()
            && let Some(packet) = inner.connection.transmit(now)
        {
            slot.send(packet);
        }
        let events = inner.connection.take_events();
        if events != Events::default() {
            counters::RETRANSMISSIONS.fetch_add(events.retransmissions, Relaxed);
            counters::TIMEOUTS.fetch_add(events.has_timed_out.into(), Relaxed);
        }
        self.wake(inner);
    }

    /// Wakes the application and the task if they have work, and removes an ended flow from the stack.
    fn wake(&self, inner: &mut Inner) {
        let connection = &inner.connection;
        let reader = inner.reader.take_if(|_| connection.readable().is_some());
        let writer =
            inner.writer.take_if(|_| connection.is_writable() && connection.state() != State::Connecting);
        reader.into_iter().chain(writer).for_each(Waker::wake);
        if connection.has_ended() {
            let mut flows = self.stack.0.tcp.lock();
            if flows.get(&self.key).is_some_and(|flow| std::ptr::eq(Arc::as_ptr(flow), self)) {
                if let Some(acknowledgement) = connection.last_acknowledgement() {
                    self.stack.0.ended.lock().add(self.key, acknowledgement, Instant::now());
                }
                flows.remove(&self.key);
            }
        }
        if !inner.due.is_zero() && connection.deadline().is_none_or(|deadline| deadline < inner.due) {
            inner.due = Duration::ZERO;
            self.changed.notify_one();
        }
    }

    /// Sends segments when they are due, or when the outgoing queue has room again. Closing the stack aborts all flows.
    async fn drive(self: Arc<Self>) {
        while let Some(wait) = self.run_timers() {
            if !wait.is_zero() {
                let _ = timeout(wait, self.changed.notified()).await;
                continue;
            }
            let Some(Ok(slot)) = self.stack.0.closed.run_until_cancelled(self.stack.0.out.reserve()).await
            else {
                return self.abort();
            };
            // A returned slot would go to the next flow that waits.
            let mut inner = self.inner.lock();
            if let Some(packet) = inner.connection.transmit(self.stack.now()) {
                slot.send(packet);
            }
        }
    }

    /// Returns the time until the next run; none if the flow has ended.
    fn run_timers(&self) -> Option<Duration> {
        let mut inner = self.inner.lock();
        inner.due = Duration::ZERO;
        let now = self.stack.now();
        self.transmit(&mut inner);
        inner.due = inner.connection.deadline()?;
        Some(inner.due.saturating_sub(now))
    }
}

/// A TCP connection through the in-process stack. Dropping it delivers all written data and then closes it. It is reset
/// if there is unread data, so that the other side stops sending, or if that side does not read for [`LINGER`].
pub(crate) struct FlowStream(Arc<TcpFlow>);

impl FlowStream {
    pub(crate) fn flow(&self) -> Arc<TcpFlow> {
        self.0.clone()
    }

    /// Waits until the other side has accepted the connection. It might have reset it since then.
    pub(super) async fn established(&self) -> io::Result<()> {
        std::future::poll_fn(|context| {
            let mut inner = self.0.inner.lock();
            match inner.connection.state() {
                State::Connecting => {
                    inner.writer = Some(context.waker().clone());
                    Poll::Pending
                }
                State::Refused => Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into())),
                _ => Poll::Ready(Ok(())),
            }
        })
        .await
    }

    /// Resets the connection.
    pub(crate) fn reset(&self) {
        self.0.abort();
    }

    /// Returns the number of bytes that the other side has not acknowledged, or the error of the connection.
    pub(crate) fn undelivered(&self) -> io::Result<usize> {
        let connection = &self.0.inner.lock().connection;
        connection.failure().map_or_else(|| Ok(connection.undelivered()), |kind| Err(kind.into()))
    }
}

impl Drop for FlowStream {
    fn drop(&mut self) {
        let mut inner = self.0.inner.lock();
        if inner.has_unread_data() {
            inner.connection.abort()
        } else {
            inner.connection.close()
        }
        inner.dropped = Some((inner.connection.undelivered(), self.0.stack.now()));
        self.0.transmit(&mut inner);
    }
}

impl AsyncRead for FlowStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.0.inner.lock();
        let Some(data) = inner.connection.readable().transpose()? else {
            inner.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        let length = data.len().min(buffer.remaining());
        buffer.put_slice(&data[..length]);
        inner.connection.consume(length, self.0.stack.now());
        self.0.wake(&mut inner);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for FlowStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.0.inner.lock();
        if !inner.connection.is_writable() {
            inner.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let written = inner.connection.write(bytes)?;
        self.0.transmit(&mut inner);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Closes the sending direction after all written data. The receiving direction stays open.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.inner.lock();
        inner.connection.close();
        self.0.transmit(&mut inner);
        Poll::Ready(Ok(()))
    }
}
