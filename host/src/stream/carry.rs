//! The copy loop between two streams.

use std::{
    future::poll_fn,
    io,
    mem::MaybeUninit,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

use super::{BufferBudget, ByteStream, PIECE_MAX, Portion};
use crate::stalls::{StallAccount, StallPermit};

/// Most bytes of one read for small messages, and for a slow receiver. They are on the stack, so an idle connection has no buffer.
const SMALL_READ_MAX: usize = 16 << 10;
/// A read can be this many times as large as the previous one.
const READ_GROWTH: usize = 4;
/// Number of reads after which other tasks can run.
const READS_MAX: usize = 16;
/// Interval for checking the streams, while a read would not show their failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The first pause while the last bytes are delivered. Later ones grow up to [`CHECK_INTERVAL`].
const DELIVERY_PAUSE_MIN: Duration = Duration::from_millis(1);
/// How long one side can delay the bytes that were received before the other side failed. The reset follows anyway.
const LINGER: Duration = Duration::from_secs(30);
/// The same if these bytes can be complete. The edge no longer knows such a connection, so its limits don't apply.
const LINGER_IF_COMPLETE: Duration = Duration::from_secs(3600);
/// Time until the next check if nothing is to be checked.
const DAY: Duration = Duration::from_secs(86_400);

/// Limits of [`carry`]. Only the edge has some: it resets the connection, and the other programs pass the reset on.
#[derive(Clone, Copy, Debug, Default)]
pub struct CarryLimits<'a> {
    /// How long the connection can be without progress in both directions.
    pub idle: Option<Duration>,
    /// How long one side can read nothing while bytes wait for it.
    pub blocked: Option<Duration>,
    /// Where it is counted while one side does not read.
    pub stalls: Option<StallAccount<'a>>,
}

/// What happens to the waiting bytes of `near` if it is reset while `far` has not ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterReset {
    Deliver,
    Discard,
}

/// How a connection has ended.
#[derive(Debug, thiserror::Error)]
pub enum End {
    /// Both sides have ended it, and have received every byte.
    #[error("the connection has ended")]
    Complete,
    /// It was without progress for [`CarryLimits::idle`] or [`CarryLimits::blocked`].
    #[error("the connection was idle for too long")]
    Idle,
    /// One side did not read, and there are too many such connections.
    #[error("the connection was stalled, and too many others are")]
    Stalled,
    /// The stream `near` has failed first.
    #[error("the connection of the client broke: {0}")]
    NearFailed(io::Error),
    /// The stream `far` has failed first.
    #[error("the connection broke: {0}")]
    FarFailed(io::Error),
}

/// The result of [`carry`].
#[derive(Debug)]
pub struct Carried {
    /// How the connection has ended.
    pub end: End,
    /// Whether any bytes were received from `far`.
    pub has_response: bool,
}

/// Copies bytes in both directions between the stream towards the client (`near`) and that towards the target (`far`). Drop
/// both streams afterwards.
///
/// Each direction ends separately. If a stream fails, the other one first gets the bytes that were received, such as the
/// response of a server that rejects an upload, and is then reset. Both are also reset at a limit, if the future is dropped, and
/// if the process is killed.
pub async fn carry(near: &mut dyn ByteStream, far: &mut dyn ByteStream, limits: CarryLimits<'_>) -> Carried {
    transfer(near, far, limits, AfterReset::Deliver).await
}

/// Like [`carry`], for HTTP. If `near` is reset, it has given up its request. So its waiting bytes are discarded, because the
/// target could otherwise execute them after a later request.
pub async fn carry_requests(near: &mut dyn ByteStream, far: &mut dyn ByteStream) -> Carried {
    transfer(near, far, CarryLimits::default(), AfterReset::Discard).await
}

async fn transfer(
    near: &mut dyn ByteStream,
    far: &mut dyn ByteStream,
    limits: CarryLimits<'_>,
    after_reset: AfterReset,
) -> Carried {
    let now = Instant::now();
    let mut transfer = Transfer {
        near: Side::new(near),
        far: Side::new(far),
        limits,
        after_reset,
        moved_at: now,
        stall: None,
        needs_reset: true,
    };
    let mut timer = pin!(sleep_until(now + DAY));
    let end = poll_fn(|cx| transfer.poll(cx, timer.as_mut())).await;
    Carried { end, has_response: transfer.far.has_sent }
}

/// The state of the bytes from one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Input {
    Open,
    /// The side has ended its direction, and the other stream has not accepted the end yet.
    Ending,
    Ended,
    /// Reading has failed, and the other stream is not flushed yet.
    Breaking,
    Broken,
    /// The other stream accepts no more.
    Refused,
}

struct Side<'a> {
    stream: &'a mut dyn ByteStream,
    input: Input,
    has_sent: bool,
    /// Bytes from this side that the other stream has not accepted yet.
    waiting: BytesMut,
    /// How many of them can wait.
    portion: Portion,
    /// The length of the previous read.
    last_read: usize,
    /// Since when the other stream accepts nothing.
    blocked_since: Option<Instant>,
    needs_flush: bool,
    /// The bytes that this side had not received at the last check.
    undelivered: usize,
    /// Whether it might not have received all data that was written to it.
    has_unconfirmed: bool,
    /// The first error of the stream, and its time.
    failure: Option<(io::Error, Instant)>,
}

impl<'a> Side<'a> {
    fn new(stream: &'a mut dyn ByteStream) -> Self {
        stream.reset_at_crash();
        Self {
            stream,
            input: Input::Open,
            has_sent: false,
            waiting: BytesMut::new(),
            portion: Portion::new(PIECE_MAX, BufferBudget::of_process(), Instant::now().into_std()),
            last_read: 0,
            blocked_since: None,
            needs_flush: false,
            undelivered: 0,
            has_unconfirmed: false,
            failure: None,
        }
    }

    fn fail(&mut self, error: io::Error) {
        self.failure.get_or_insert_with(|| (error, Instant::now()));
    }

    /// Passes on as much as possible. Returns whether anything has changed.
    fn forward(&mut self, cx: &mut Context<'_>, to: &mut Side<'_>) -> bool {
        let before = self.input;
        let mut has_written = false;
        let polled = self.poll_forward(cx, to, &mut has_written);
        self.blocked_since = polled
            .is_pending()
            .then(|| self.blocked_since.filter(|_| !has_written).unwrap_or_else(Instant::now));
        if let Poll::Ready(Err(error)) = polled {
            // If only the end was not accepted, no data is lost.
            self.input = if self.input == Input::Ending { Input::Ended } else { Input::Refused };
            self.waiting = BytesMut::new();
            to.fail(error);
        }
        has_written || self.input != before
    }

    /// Is pending while `to` accepts nothing, and fails if `to` does.
    fn poll_forward(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut Side<'_>,
        has_written: &mut bool,
    ) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); SMALL_READ_MAX];
        for _ in 0..READS_MAX {
            match self.input {
                Input::Open => {}
                Input::Ending => {
                    ready!(Pin::new(&mut *to.stream).poll_shutdown(cx))?;
                    self.input = Input::Ended;
                    continue;
                }
                Input::Breaking => {
                    ready!(to.poll_flush(cx))?;
                    self.input = Input::Broken;
                    continue;
                }
                Input::Ended | Input::Broken | Input::Refused => return Poll::Ready(Ok(())),
            }
            while !self.waiting.is_empty() {
                let written = ready!(to.stream.poll_write_chunk(cx, &mut self.waiting))?;
                to.record_write(written)?;
                *has_written = true;
            }
            self.waiting = BytesMut::new();

            let mut small = ReadBuf::uninit(&mut space);
            match self.poll_read(cx, &mut small) {
                Poll::Pending => {
                    self.portion.release();
                    return to.poll_flush(cx);
                }
                Poll::Ready(Ok(0)) => self.input = Input::Ending,
                // Many programs end TLS without `close_notify`. On a direct connection, their peer would see the end of TCP.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    self.input = Input::Ending
                }
                Poll::Ready(Err(error)) => {
                    self.input = Input::Breaking;
                    self.fail(error);
                }
                Poll::Ready(Ok(length)) => {
                    self.has_sent = true;
                    self.last_read = length;
                    self.portion.record(length);
                    let mut rest = small.filled();
                    let sent = to.poll_write_all(cx, &mut rest, has_written);
                    if !rest.is_empty() {
                        self.waiting = rest.into();
                    }
                    ready!(sent)?;
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Ready(Ok(()))
    }

    /// Reads the next bytes, and returns their number. Those of a fast transfer are then in `waiting`, from where the other stream
    /// can keep them without a copy. Others are in `small`.
    fn poll_read(&mut self, cx: &mut Context<'_>, small: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        let mut size = self.last_read * READ_GROWTH;
        if size > SMALL_READ_MAX {
            size = size.min(self.portion.size(Instant::now().into_std()));
        }
        if size <= SMALL_READ_MAX {
            return Pin::new(&mut *self.stream).poll_read(cx, small).map_ok(|()| small.filled().len());
        }
        if let Some(chunk) = self.stream.take_chunk(size) {
            self.waiting = chunk;
        } else {
            let mut chunk = Vec::with_capacity(size);
            ready!(pin!(self.stream.read_buf(&mut chunk)).poll(cx))?;
            // Windows count only the bytes, so most of the allocation must be used.
            if chunk.len() < size / 2 {
                chunk.shrink_to_fit();
            }
            self.waiting = Bytes::from(chunk).into();
        }
        Poll::Ready(Ok(self.waiting.len()))
    }

    /// Fails if the stream was reset. A read shows that only after all received bytes, and the peer can also have closed the stream
    /// after an orderly end. So if it is closed, these bytes are moved to `waiting`.
    fn check_for_reset(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.input != Input::Open || self.stream.undelivered().is_ok() {
            return Ok(());
        }
        let mut space = [MaybeUninit::uninit(); SMALL_READ_MAX];
        let mut rest = Vec::new();
        loop {
            let mut buffer = ReadBuf::uninit(&mut space);
            if Pin::new(&mut *self.stream).poll_read(cx, &mut buffer)?.is_pending()
                || buffer.filled().is_empty()
            {
                break;
            }
            rest.extend_from_slice(buffer.filled());
        }
        self.waiting.extend_from_slice(&rest);
        Ok(())
    }

    /// Writes to this side, and removes the written part from `bytes`.
    fn poll_write_all(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut &[u8],
        has_written: &mut bool,
    ) -> Poll<io::Result<()>> {
        while !bytes.is_empty() {
            let written = ready!(Pin::new(&mut *self.stream).poll_write(cx, bytes))?;
            self.record_write(written)?;
            bytes.advance(written);
            *has_written = true;
        }
        Poll::Ready(Ok(()))
    }

    fn record_write(&mut self, written: usize) -> io::Result<()> {
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.needs_flush = true;
        self.has_unconfirmed = true;
        Ok(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.needs_flush {
            ready!(Pin::new(&mut *self.stream).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Asks the stream for its state. Returns whether the peer has received more since the last check.
    fn check(&mut self) -> bool {
        if self.failure.is_some() {
            return false;
        }
        match self.stream.undelivered() {
            Ok(bytes) => {
                self.has_unconfirmed &= bytes > 0;
                bytes < std::mem::replace(&mut self.undelivered, bytes)
            }
            Err(error) => {
                // The kernel would continue to wait for this peer.
                if error.kind() == io::ErrorKind::TimedOut
                    && self.input == Input::Open
                    && self.waiting.is_empty()
                {
                    self.input = Input::Broken;
                }
                self.fail(error);
                false
            }
        }
    }

    /// Returns whether the stream has failed, and all that it had received was passed on.
    fn is_gone(&self) -> bool {
        self.failure.is_some() && matches!(self.input, Input::Ended | Input::Broken | Input::Refused)
    }

    /// Returns whether a read or a write would show a failure of the stream.
    fn is_observed(&self) -> bool {
        self.input == Input::Open
            && self.blocked_since.is_none()
            && !self.has_unconfirmed
            && self.failure.is_none()
    }
}

struct Transfer<'a> {
    near: Side<'a>,
    far: Side<'a>,
    limits: CarryLimits<'a>,
    /// Time of the last progress.
    moved_at: Instant,
    after_reset: AfterReset,
    stall: Option<StallPermit>,
    needs_reset: bool,
}

impl Transfer<'_> {
    fn poll(&mut self, cx: &mut Context<'_>, mut timer: Pin<&mut Sleep>) -> Poll<End> {
        let discards = self.after_reset == AfterReset::Discard && self.far.input == Input::Open;
        if discards && let Err(error) = self.near.check_for_reset(cx) {
            return Poll::Ready(End::NearFailed(error));
        }
        let has_changed = self.near.forward(cx, &mut self.far) | self.far.forward(cx, &mut self.near);
        if discards
            && matches!(self.near.input, Input::Breaking | Input::Broken)
            && let Some(end) = self.first_failure()
        {
            return Poll::Ready(end);
        }
        let mut is_due = has_changed && self.is_closing();
        loop {
            let now = Instant::now();
            if has_changed {
                self.moved_at = now;
            }
            if is_due && let Some(end) = self.check(now) {
                return Poll::Ready(end);
            }
            let next = self.next_check(now);
            if is_due || next < timer.deadline() {
                timer.as_mut().reset(next);
            }
            ready!(timer.as_mut().poll(cx));
            is_due = true;
        }
    }

    /// Returns whether the connection only waits for the delivery of its last bytes.
    fn is_closing(&self) -> bool {
        self.near.is_gone() || self.far.is_gone() || self.have_both_ended()
    }

    fn have_both_ended(&self) -> bool {
        self.near.input == Input::Ended && self.far.input == Input::Ended
    }

    fn next_check(&self, now: Instant) -> Instant {
        let pause = if self.is_closing() {
            ((now - self.moved_at) / 2).clamp(DELIVERY_PAUSE_MIN, CHECK_INTERVAL)
        } else if self.near.is_observed() && self.far.is_observed() {
            DAY
        } else {
            CHECK_INTERVAL
        };
        self.limits.idle.map_or(now + pause, |idle| (now + pause).min(self.moved_at + idle))
    }

    /// Checks the streams and the limits. Returns the end if the connection has one.
    fn check(&mut self, now: Instant) -> Option<End> {
        // A slow reader makes progress long before the kernel accepts the next write.
        let receipts = [self.far.check(), self.near.check()];
        for (sender, has_receipt) in [&mut self.near, &mut self.far].into_iter().zip(receipts) {
            if has_receipt {
                self.moved_at = now;
                sender.blocked_since = sender.blocked_since.map(|_| now);
            }
        }
        let without_progress = now - self.moved_at;
        let mut has_failed = false;
        for (failed, other) in [(&self.near, &self.far), (&self.far, &self.near)] {
            let Some((error, _)) = &failed.failure else { continue };
            let is_refused = other.input == Input::Refused;
            if other.failure.is_some() || failed.is_gone() && other.undelivered == 0 {
                // Some systems discard unread data at a reset, so there is none if both sides have received everything.
                let has_lost_data = is_refused || failed.has_unconfirmed || !other.waiting.is_empty();
                self.needs_reset = failed.input != Input::Ended || has_lost_data || other.failure.is_some();
                has_failed = true;
                break;
            }
            let can_be_complete = error.kind() == io::ErrorKind::BrokenPipe && !is_refused;
            has_failed |= without_progress >= if can_be_complete { LINGER_IF_COMPLETE } else { LINGER };
        }
        if has_failed {
            return self.first_failure();
        }
        if self.have_both_ended() && self.near.undelivered == 0 && self.far.undelivered == 0 {
            self.needs_reset = false;
            return Some(End::Complete);
        }
        if self.limits.idle.is_some_and(|idle| without_progress >= idle) {
            return Some(End::Idle);
        }
        let blocked_since = self.near.blocked_since.into_iter().chain(self.far.blocked_since).min();
        let waited = blocked_since.map_or(Duration::ZERO, |since| now - since);
        if self.limits.blocked.is_some_and(|limit| waited >= limit) {
            return Some(End::Idle);
        }
        let is_admitted = self.limits.stalls.is_none_or(|account| account.update(&mut self.stall, waited));
        (!is_admitted).then_some(End::Stalled)
    }

    fn first_failure(&mut self) -> Option<End> {
        let near = self.near.failure.take().map(|(error, at)| (at, End::NearFailed(error)));
        let far = self.far.failure.take().map(|(error, at)| (at, End::FarFailed(error)));
        near.into_iter().chain(far).min_by_key(|(at, _)| *at).map(|(_, end)| end)
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        if self.needs_reset {
            self.near.stream.reset();
            self.far.stream.reset();
        }
    }
}

#[cfg(test)]
mod tests;
