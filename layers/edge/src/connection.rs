//! Timeouts of client connections: idle connections and slow header sections.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU32, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::{Buf as _, Bytes};
use http::{Request, Version, header};
use pangolin_host::stream::ByteStream;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::{Sleep, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{admission::IdleQueue, config::RESPONSE_WAIT, loose_query::QueryEscaper, transport::Transport};

/// Value of `head_since` while no byte of the next request has arrived.
const NEVER: u64 = u64::MAX;

/// A client accepts this many bytes without reading them, with the default windows of TCP and HTTP/2.
const BUFFERED_BY_CLIENT: u64 = 65_535;

/// A new connection is not closed to make room for this time, so that it can complete its handshake and send a request.
const FIRST_REQUEST_WAIT: Duration = Duration::from_secs(2);

/// Activity on one client connection. Times are milliseconds since it was accepted.
pub(crate) struct Activity {
    accepted: Instant,
    running: AtomicU32,
    idle_since: AtomicU64,
    /// Whether a request has ended.
    was_used: AtomicBool,
    queue: IdleQueue,
    /// When the first byte of the next request arrived.
    head_since: AtomicU64,
    /// The length of the body of the current request, for the [`QueryEscaper`].
    body_length: Mutex<BodyLength>,
    /// Number of bytes that were written.
    written: AtomicU64,
    /// Whether it has had a request of HTTP/1.0, whose response can end with the connection.
    has_http10: AtomicBool,
    aborted: CancellationToken,
    retired: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyLength {
    Expected,
    Known(u64),
    /// After chunks, an upgrade or pipelining, for the rest of the connection.
    Unknown,
}

/// Result of a timeout check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutStatus {
    /// No timeout yet: check again after this time.
    Wait(Duration),
    /// No request for too long: shut down gracefully.
    Idle,
    /// The client takes too long to send a header section: close immediately.
    SlowHead,
}

impl Activity {
    pub(crate) fn new(accepted: Instant, queue: IdleQueue) -> Self {
        let now = u64::try_from(accepted.elapsed().as_millis()).unwrap_or(NEVER - 1);
        Self {
            accepted,
            running: AtomicU32::new(0),
            idle_since: AtomicU64::new(now),
            was_used: AtomicBool::new(false),
            queue,
            head_since: AtomicU64::new(NEVER),
            body_length: Mutex::new(BodyLength::Expected),
            written: AtomicU64::new(0),
            has_http10: AtomicBool::new(false),
            aborted: CancellationToken::new(),
            retired: Notify::new(),
        }
    }

    /// Resets the connection. The client does not get what the node has not sent yet.
    pub(crate) fn abort(&self) {
        self.aborted.cancel();
    }

    pub(crate) async fn aborted(&self) {
        self.aborted.cancelled().await;
    }

    /// Resets a connection that has failed if its client could take an orderly end for the end of a response.
    pub(crate) fn note_failure(&self) {
        if self.has_http10.load(Relaxed) {
            self.abort();
        }
    }

    /// Returns whether the end of a response might still wait for a client that has paused for less than `limit`. A request
    /// ends as soon as the buffers of the connection contain its response.
    pub(crate) fn might_have_unread(&self, limit: Duration) -> bool {
        let idle = Duration::from_millis(self.now().saturating_sub(self.idle_since.load(Relaxed)));
        self.written.load(Relaxed) > BUFFERED_BY_CLIENT && idle < limit
    }

    fn wrote(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(length)) = written {
            self.written.fetch_add(length as u64, Relaxed);
        }
        written
    }

    /// Closes the connection after its open requests.
    pub(crate) fn retire(&self) {
        self.retired.notify_one();
    }

    pub(crate) async fn retired(&self) {
        self.retired.notified().await;
    }

    fn now(&self) -> u64 {
        u64::try_from(self.accepted.elapsed().as_millis()).unwrap_or(NEVER - 1)
    }

    /// Returns the number of open requests.
    pub(crate) fn running(&self) -> u32 {
        self.running.load(Relaxed)
    }

    pub(crate) fn begin(&self) {
        self.running.fetch_add(1, Relaxed);
        self.head_since.store(NEVER, Relaxed);
    }

    pub(crate) fn end(&self) {
        self.idle_since.store(self.now(), Relaxed);
        self.was_used.store(true, Relaxed);
        if self.running.fetch_sub(1, SeqCst) == 1 {
            self.queue.join();
        }
    }

    /// Returns the time from which it can be closed to make room. None while it has a request or a session.
    pub(crate) fn replaceable_at(&self) -> Option<Instant> {
        if self.running.load(SeqCst) > 0 {
            return None;
        }
        let wait = if self.was_used.load(Relaxed) { Duration::ZERO } else { FIRST_REQUEST_WAIT };
        Some(self.accepted + Duration::from_millis(self.idle_since.load(Relaxed)) + wait)
    }

    pub(crate) fn queue(&self) -> &IdleQueue {
        &self.queue
    }

    /// Records where an HTTP/1 request ends.
    pub(crate) fn note_length(&self, request: &Request<impl http_body::Body>) {
        if request.version() == Version::HTTP_10 {
            self.has_http10.store(true, Relaxed);
        }
        let mut known = self.body_length.lock();
        let is_usual = *known == BodyLength::Expected && !request.headers().contains_key(header::UPGRADE);
        *known = request
            .body()
            .size_hint()
            .exact()
            .filter(|_| is_usual)
            .map_or(BodyLength::Unknown, BodyLength::Known);
    }

    fn take_length_if(&self, length: u64) -> bool {
        let mut known = self.body_length.lock();
        let is_same = *known == BodyLength::Known(length);
        if is_same {
            *known = BodyLength::Expected;
        }
        is_same
    }

    fn received(&self) {
        if self.running.load(Relaxed) == 0 && self.head_since.load(Relaxed) == NEVER {
            self.head_since.store(self.now(), Relaxed);
        }
    }

    /// `head` is none for HTTP/2, where bytes between requests might not belong to a header section.
    pub(crate) fn check_timeouts(&self, idle: Duration, head: Option<Duration>) -> TimeoutStatus {
        if self.running.load(Relaxed) > 0 {
            return TimeoutStatus::Wait(idle);
        }
        let now = self.now();
        let left = |since: u64, limit: Duration| {
            limit.saturating_sub(Duration::from_millis(now.saturating_sub(since)))
        };
        let head_since = self.head_since.load(Relaxed);
        if let Some(limit) = head.filter(|_| head_since != NEVER) {
            return match left(head_since, limit) {
                Duration::ZERO => TimeoutStatus::SlowHead,
                wait => TimeoutStatus::Wait(wait),
            };
        }
        match left(self.idle_since.load(Relaxed), idle) {
            Duration::ZERO => TimeoutStatus::Idle,
            // A header section can begin at any time, and its limit is shorter.
            wait => TimeoutStatus::Wait(head.map_or(wait, |head| wait.min(head))),
        }
    }
}

/// After the last response, the edge discards what the client still sends, until the client is silent for [`LINGER`]
/// or until [`LINGER_MAX`] has passed. If a socket is closed with unread bytes, the kernel sends a reset, and the
/// client might lose the response (RFC 9112 §9.6).
pub(crate) const LINGER: Duration = Duration::from_secs(1);
pub(crate) const LINGER_MAX: Duration = Duration::from_secs(30);

/// Shortest and longest pause between two checks whether the last response is delivered.
const DELIVERY_PAUSE_MIN: Duration = Duration::from_millis(5);
const DELIVERY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// A client stream that records its bytes in its [`Activity`]. On close, it lingers, and waits until everything is delivered:
/// the kernel soon gives up on a closed socket whose peer does not read.
pub(crate) struct ClientStream<T> {
    io: T,
    transport: fn(&T) -> &Transport,
    activity: Arc<Activity>,
    linger: Option<Linger>,
    /// Whether it no longer carries HTTP, so that each direction ends separately.
    is_upgraded: bool,
    escaper: QueryEscaper,
    /// Its output that was not read yet.
    escaped: Bytes,
}

/// The edge has closed its direction of the stream.
struct Linger {
    since: tokio::time::Instant,
    until: Pin<Box<Sleep>>,
    /// Whether it only waits for the delivery.
    has_ended: bool,
}

impl<T> ClientStream<T> {
    pub(crate) fn new(
        io: T,
        transport: fn(&T) -> &Transport,
        activity: Arc<Activity>,
        is_http1: bool,
    ) -> Self {
        let escaper = if is_http1 { QueryEscaper::Start } else { QueryEscaper::Off };
        Self { io, transport, activity, linger: None, is_upgraded: false, escaper, escaped: Bytes::new() }
    }

    /// Returns the stream for another protocol than HTTP.
    pub(crate) fn upgraded(mut self) -> Self {
        self.is_upgraded = true;
        self
    }

    pub(crate) fn io_mut(&mut self) -> &mut T {
        &mut self.io
    }

    /// Without a length, the end of the connection is the end of an HTTP/1.0 response. Thus a crash must not cause one.
    fn protect_http10(&self) {
        if self.activity.has_http10.load(Relaxed) {
            (self.transport)(&self.io).reset_at_crash();
        }
    }

    /// Returns whether the host of the client has stopped acknowledging.
    pub(crate) fn is_unresponsive(&self) -> bool {
        (self.transport)(&self.io).is_unresponsive(RESPONSE_WAIT)
    }
}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for ClientStream<T> {
    fn reset(&self) {
        (self.transport)(&self.io).reset();
    }

    fn reset_at_crash(&self) {
        (self.transport)(&self.io).reset_at_crash();
    }

    fn undelivered(&self) -> io::Result<usize> {
        (self.transport)(&self.io).undelivered()
    }
}

impl Linger {
    /// Discards what the client still sends.
    fn poll_discard(&mut self, io: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<()> {
        let mut buffer = [0; 16 * 1024];
        while self.since.elapsed() < LINGER_MAX {
            let mut buffer = ReadBuf::new(&mut buffer);
            match Pin::new(&mut *io).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    self.until.as_mut().reset(tokio::time::Instant::now() + LINGER);
                }
                Poll::Ready(_) => break,
                Poll::Pending => return self.until.as_mut().poll(cx),
            }
        }
        Poll::Ready(())
    }

    /// Waits until the client has received everything, or is gone.
    fn poll_delivery(&mut self, transport: &Transport, cx: &mut Context<'_>) -> Poll<()> {
        while transport.undelivered().is_ok_and(|bytes| bytes > 0)
            && !transport.is_unresponsive(RESPONSE_WAIT)
        {
            let pause = (self.since.elapsed() / 2).clamp(DELIVERY_PAUSE_MIN, DELIVERY_PAUSE_MAX);
            self.until.as_mut().reset(tokio::time::Instant::now() + pause);
            ready!(self.until.as_mut().poll(cx));
        }
        Poll::Ready(())
    }
}

impl<T> Drop for ClientStream<T> {
    fn drop(&mut self) {
        if self.activity.aborted.is_cancelled() {
            (self.transport)(&self.io).reset();
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ClientStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buf.filled().len();
        if this.escaped.is_empty() {
            ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
            if buf.filled().len() > before {
                this.activity.received();
            }
            let escaped =
                this.escaper.escape(&buf.filled()[before..], |length| this.activity.take_length_if(length));
            let Some(escaped) = escaped else { return Poll::Ready(Ok(())) };
            buf.set_filled(before);
            this.escaped = escaped.into();
        }
        buf.put_slice(&this.escaped.split_to(this.escaped.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}

/// Only for a stream that is [upgraded](Self::upgraded), because it does not look for requests.
impl<T: AsyncBufRead + Unpin> AsyncBufRead for ClientStream<T> {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        if this.escaped.is_empty() {
            return Pin::new(&mut this.io).poll_fill_buf(cx);
        }
        Poll::Ready(Ok(&this.escaped))
    }

    fn consume(mut self: Pin<&mut Self>, length: usize) {
        if self.escaped.is_empty() {
            Pin::new(&mut self.io).consume(length);
        } else {
            self.escaped.advance(length);
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.protect_http10();
        // Otherwise, rustls would collect 64 KiB for a slow client.
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.activity.wrote(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
        }
        if this.is_upgraded {
            return Poll::Ready(Ok(()));
        }
        let linger = this.linger.get_or_insert_with(|| Linger {
            since: tokio::time::Instant::now(),
            until: Box::pin(sleep(LINGER)),
            has_ended: false,
        });
        if !linger.has_ended {
            ready!(linger.poll_discard(&mut this.io, cx));
            linger.has_ended = true;
        }
        if this.activity.written.load(Relaxed) > BUFFERED_BY_CLIENT {
            ready!(linger.poll_delivery((this.transport)(&this.io), cx));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.protect_http10();
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.activity.wrote(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::from_secs(60);
    const HEAD: Duration = Duration::from_secs(10);

    fn activity(age: u64) -> Activity {
        let accepted = Instant::now().checked_sub(Duration::from_secs(age)).expect("an earlier instant");
        let activity = Activity::new(accepted, IdleQueue::default());
        activity.idle_since.store(0, Relaxed);
        activity
    }

    #[test]
    fn unused_connections_become_idle() {
        assert!(matches!(activity(59).check_timeouts(IDLE, Some(HEAD)), TimeoutStatus::Wait(_)));
        assert_eq!(activity(61).check_timeouts(IDLE, Some(HEAD)), TimeoutStatus::Idle);
    }

    #[test]
    fn slow_header_sections_time_out_only_with_http_1() {
        let activity = activity(11);
        activity.head_since.store(0, Relaxed);
        assert_eq!(activity.check_timeouts(IDLE, Some(HEAD)), TimeoutStatus::SlowHead);
        assert!(matches!(activity.check_timeouts(IDLE, None), TimeoutStatus::Wait(_)));
    }

    #[test]
    fn active_requests_stop_both_timeouts() {
        let activity = activity(1000);
        activity.received();
        activity.begin();
        assert_eq!(activity.check_timeouts(IDLE, Some(HEAD)), TimeoutStatus::Wait(IDLE));
        activity.end();
        assert!(matches!(activity.check_timeouts(IDLE, Some(HEAD)), TimeoutStatus::Wait(_)));
    }
}
