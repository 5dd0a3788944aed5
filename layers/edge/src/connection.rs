//! Timeouts of client connections: idle connections and slow header sections.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Request, header};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::{Sleep, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{loose_query::QueryEscaper, transport::Transport};

/// Value of `head_since` while no byte of the next request has arrived.
const NEVER: u64 = u64::MAX;

/// Activity on one client connection. Times are milliseconds since it was accepted.
pub(crate) struct Activity {
    accepted: Instant,
    running: AtomicU32,
    idle_since: AtomicU64,
    /// When the first byte of the next request arrived.
    head_since: AtomicU64,
    /// The length of the body of the current request, for the [`QueryEscaper`].
    body_length: Mutex<BodyLength>,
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
    pub(crate) fn new(accepted: Instant) -> Self {
        let now = u64::try_from(accepted.elapsed().as_millis()).unwrap_or(NEVER - 1);
        Self {
            accepted,
            running: AtomicU32::new(0),
            idle_since: AtomicU64::new(now),
            head_since: AtomicU64::new(NEVER),
            body_length: Mutex::new(BodyLength::Expected),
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
        self.running.fetch_sub(1, Relaxed);
    }

    /// Records where an HTTP/1 request ends.
    pub(crate) fn note_length(&self, request: &Request<impl http_body::Body>) {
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

/// A client stream that records received bytes in its [`Activity`], and lingers on close.
pub(crate) struct ClientStream<T> {
    io: T,
    transport: fn(&T) -> &Transport,
    activity: Arc<Activity>,
    linger: Option<Linger>,
    escaper: QueryEscaper,
    /// Its output that was not read yet.
    escaped: Bytes,
}

/// The edge has closed its direction of the stream.
struct Linger {
    since: tokio::time::Instant,
    until: Pin<Box<Sleep>>,
}

impl<T> ClientStream<T> {
    pub(crate) fn new(
        io: T,
        transport: fn(&T) -> &Transport,
        activity: Arc<Activity>,
        is_http1: bool,
    ) -> Self {
        let escaper = if is_http1 { QueryEscaper::Start } else { QueryEscaper::Off };
        Self { io, transport, activity, linger: None, escaper, escaped: Bytes::new() }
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
        let (this, before) = (&mut *self, buf.filled().len());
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

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
        }
        let linger = this.linger.get_or_insert_with(|| Linger {
            since: tokio::time::Instant::now(),
            until: Box::pin(sleep(LINGER)),
        });
        let mut buffer = [0; 16 * 1024];
        while linger.since.elapsed() < LINGER_MAX {
            let mut buffer = ReadBuf::new(&mut buffer);
            match Pin::new(&mut this.io).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    linger.until.as_mut().reset(tokio::time::Instant::now() + LINGER);
                }
                Poll::Ready(_) => return Poll::Ready(Ok(())),
                Poll::Pending => return linger.until.as_mut().poll(cx).map(Ok),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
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
        let activity = Activity::new(accepted);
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
