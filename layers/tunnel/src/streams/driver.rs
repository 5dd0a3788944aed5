//! Runs a stream connection in one transport: reads frames into the table, writes batches from it, and detects a transport that
//! does not respond.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::atomic::Ordering::Relaxed,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use pangolin_host::stream::Pace;
use tokio::{
    io::{AsyncBufRead, AsyncWrite},
    time::{Instant, Sleep, sleep},
};

use super::{
    StreamError,
    compression::LineLimit,
    frame::{Decoder, Kind},
    handle::{Connection, Stream, TransportState},
    replay::Replay,
    table::{Batch, Effects, Opened, Role},
};
use crate::slow_line;

/// Number of TLS records that are read before their readers are woken, so that these get large pieces.
const READS_MAX: usize = 16;
/// Number of batches after which other tasks can run.
const WRITES_MAX: usize = 4;
/// Most chunks of one write.
const SLICES_MAX: usize = 32;
/// Interval of the timer while frames are exchanged. Data gets a response within it, which shows that the tunnel is alive
/// while a full line delays its probes.
const BUSY_TICK: Duration = Duration::from_millis(250);
/// The interval from [`BUSY_TIME`] after the last frame.
const IDLE_TICK: Duration = Duration::from_secs(5);
const BUSY_TIME: Duration = Duration::from_secs(2);
/// While streams are open, the connector asks for a response after this time without a frame. Only it can open another transport,
/// and it notices a new address only by sending.
const PING_AFTER: Duration = Duration::from_millis(750);
/// While streams are open, a longer pause between two frames is an outage: a ping would have had its response.
const OUTAGE_AFTER: Duration = PING_AFTER.saturating_add(BUSY_TICK.saturating_mul(2));
/// Each side sends a frame after this time without one, at its next tick. Some routers forget a connection after 30 seconds.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(20);
/// A connection fails if nothing arrives for this time, in any transport. A stream whose reader pauses is not affected.
const SILENCE_MAX: Duration = Duration::from_secs(90);

/// The state of a connection that outlives its transports. Dropping it resets the streams.
pub(super) struct Driver {
    connection: Connection,
    decoder: Decoder,
    effects: Effects,
    replay: Replay,
    pace: Pace,
    line_limit: LineLimit,
    needs_flush: bool,
    received_at: Instant,
    sent_at: Instant,
    has_yielded: bool,
    /// Whether it counts in [`super::StreamCounters::working`].
    is_working: bool,
}

impl Driver {
    pub(super) fn new(connection: Connection) -> Self {
        let now = Instant::now();
        connection.counters.working.fetch_add(1, Relaxed);
        Self {
            connection,
            decoder: Decoder::default(),
            effects: Effects::default(),
            replay: Replay::default(),
            pace: Pace::new(now.into_std()),
            line_limit: LineLimit::default(),
            needs_flush: false,
            received_at: now,
            sent_at: now,
            has_yielded: false,
            is_working: true,
        }
    }

    /// Runs until the connection ends, or the transport fails. It can be cancelled, and called again.
    pub(super) async fn run<S: AsyncBufRead + AsyncWrite + Unpin>(
        &mut self,
        io: &mut S,
        accept: &mut impl FnMut(u16, Stream),
    ) -> Result<(), StreamError> {
        let mut timer = pin!(sleep(BUSY_TICK));
        poll_fn(|cx| self.poll(cx, io, timer.as_mut(), accept)).await
    }

    /// Returns the number of bytes that have arrived in all transports.
    pub(super) fn received(&self) -> u64 {
        self.connection.table.lock().received
    }

    /// Records that the transport has failed. Returns whether the connection is worth another one.
    pub(super) fn begin_waiting(&mut self) -> bool {
        let mut table = self.connection.table.lock();
        table.is_broken = true;
        let is_worth_it = table.is_in_use();
        drop(table);
        if is_worth_it {
            self.set_working(false);
        }
        is_worth_it
    }

    /// Lets the connector open another transport, unless the current one responds.
    pub(super) fn ask_for_transport(&self) {
        if !self.is_working {
            self.connection.transport.send_replace(TransportState::Wanted);
        }
    }

    /// Prepares for a new transport, before which the other side has received this many bytes. Returns false if that is not possible.
    pub(super) fn resume_at(&mut self, position: u64) -> bool {
        let mut table = self.connection.table.lock();
        if position < table.confirmed || table.confirm(position).is_err() {
            return false;
        }
        table.is_broken = false;
        table.is_doubted = false;
        table.waiting_since = None;
        table.hold();
        drop(table);
        self.replay.rewind(position);
        self.received_at = Instant::now();
        self.set_working(true);
        true
    }

    fn set_working(&mut self, is_working: bool) {
        if std::mem::replace(&mut self.is_working, is_working) == is_working {
            return;
        }
        let working = &self.connection.counters.working;
        if is_working {
            working.fetch_add(1, Relaxed);
            self.connection.transport.send_replace(TransportState::Works);
        } else {
            working.fetch_sub(1, Relaxed);
            self.connection.transport.send_replace(TransportState::Wanted);
        }
    }

    fn poll<S: AsyncBufRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut S,
        timer: Pin<&mut Sleep>,
        accept: &mut impl FnMut(u16, Stream),
    ) -> Poll<Result<(), StreamError>> {
        // Tokio runs a woken task next. Other tasks that are ready run first instead, so that their frames share one write.
        self.has_yielded = !self.has_yielded && self.connection.table.lock().has_output();
        if self.has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let now = Instant::now();
        let received = self.receive(cx, io, now);
        self.effects.woken.drain(..).for_each(Waker::wake);
        for Opened { id, port } in self.effects.opened.drain(..) {
            accept(port, Stream { connection: self.connection.clone(), id });
        }
        if self.connection.table.lock().is_closed {
            return Poll::Ready(Ok(()));
        }
        received?;
        self.check_timer(cx, timer, now)?;
        if self.poll_send(cx, io, now)?.is_pending() {
            self.line_limit.record_blocked(Instant::now().into_std());
        }
        Poll::Pending
    }

    fn receive(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut (impl AsyncBufRead + Unpin),
        now: Instant,
    ) -> Result<(), StreamError> {
        for _ in 0..READS_MAX {
            let Poll::Ready(input) = Pin::new(&mut *io).poll_fill_buf(cx) else { return Ok(()) };
            let mut input = input?;
            let length = input.len();
            if length == 0 {
                return Err(StreamError::Closed);
            }
            let mut table = self.connection.table.lock();
            if now > self.received_at + slow_line::extend(OUTAGE_AFTER, self.connection.counters.round_trip())
            {
                table.hold();
            }
            table.received += length as u64;
            while let Some(piece) = self.decoder.next_piece(&mut input)? {
                table.receive(piece, &mut self.effects)?;
            }
            self.replay.confirm(table.confirmed);
            drop(table);
            Pin::new(&mut *io).consume(length);
            self.connection.counters.received.fetch_add(length as u64, Relaxed);
            self.received_at = now;
            self.set_working(true);
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Is pending while the transport accepts nothing.
    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut (impl AsyncWrite + Unpin),
        now: Instant,
    ) -> Poll<io::Result<()>> {
        for _ in 0..WRITES_MAX {
            while self.replay.has_unwritten() {
                let mut slices = [io::IoSlice::new(&[]); SLICES_MAX];
                match ready!(Pin::new(&mut *io).poll_write_vectored(cx, self.replay.unwritten(&mut slices)))?
                {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => self.replay.advance(written),
                }
                self.needs_flush = true;
            }
            if self.needs_flush {
                ready!(Pin::new(&mut *io).poll_flush(cx))?;
                self.needs_flush = false;
            }
            self.line_limit.record_drained(now.into_std());
            let mut table = self.connection.table.lock();
            if !table.has_output() {
                table.driver = Some(cx.waker().clone());
                return Poll::Ready(Ok(()));
            }
            table.driver = None;
            let batch = Batch {
                frames: &mut self.replay.frames,
                limit: self.pace.portion(now.into_std()),
                compresses: self.line_limit.is_reached(now.into_std()),
            };
            let length = table.fill(batch, &mut self.effects.woken);
            drop(table);
            self.effects.woken.drain(..).for_each(Waker::wake);
            self.connection.counters.sent.fetch_add(length as u64, Relaxed);
            self.pace.record(length);
            self.line_limit.record_sent(length, now.into_std());
            self.sent_at = now;
        }
        cx.waker().wake_by_ref();
        Poll::Ready(Ok(()))
    }

    fn check_timer(
        &mut self,
        cx: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
        now: Instant,
    ) -> Result<(), StreamError> {
        loop {
            let has_output = self.connection.table.lock().has_output();
            let is_busy = has_output || now < self.received_at.max(self.sent_at) + BUSY_TIME;
            let next = now + if is_busy { BUSY_TICK } else { IDLE_TICK };
            if next < timer.deadline() {
                timer.as_mut().reset(next);
            }
            if timer.as_mut().poll(cx).is_pending() {
                return Ok(());
            }
            self.tick(now)?;
            timer.as_mut().reset(next.max(Instant::now() + BUSY_TICK));
        }
    }

    fn tick(&mut self, now: Instant) -> Result<(), StreamError> {
        if now > self.received_at + SILENCE_MAX {
            return Err(StreamError::TimedOut);
        }
        let mut table = self.connection.table.lock();
        table.maintain();
        table.expire_early_streams(now, &mut self.effects.woken);
        let ping_after = if table.is_in_use() { PING_AFTER } else { KEEPALIVE_AFTER };
        if table.role == Role::Connector && now >= self.received_at + ping_after {
            table.ping();
        }
        // The responses to the pings of the connector are enough for the node.
        if !table.has_output() && (table.owes_response || now >= self.sent_at + 2 * KEEPALIVE_AFTER) {
            table.send(Kind::Keepalive, 0, 0);
        }
        let is_late = table.waiting_since.is_some_and(|since| now > since + self.connection.late_after());
        drop(table);
        self.effects.woken.drain(..).for_each(Waker::wake);
        if is_late {
            self.set_working(false);
        }
        Ok(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if self.is_working {
            self.connection.counters.working.fetch_sub(1, Relaxed);
        }
        self.connection.table.lock().close(&mut self.effects.woken);
        self.effects.woken.drain(..).for_each(Waker::wake);
    }
}

/// See [`crate::fuzz`]: the frames of the other side, in both roles.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    use super::{frame::HEADER, queue::ByteQueue, table::Table, window::GROWTH_MAX};

    super::compression::fuzz(bytes);
    let fill = |table: &mut Table| {
        let batch = Batch { frames: &mut ByteQueue::default(), limit: usize::MAX, compresses: true };
        table.fill(batch, &mut Vec::new());
    };

    // Most random headers would have an unknown kind or stream.
    let plausible = bytes.as_chunks::<4>().0.iter().flat_map(|chunk| -> [u8; HEADER] {
        [chunk[0] % 12, 0, 0, 0, chunk[1] % 4, 0, chunk[2] / 250, 0, chunk[3] % 4 * 9]
    });
    let plausible: Vec<u8> = plausible.collect();
    for role in [Role::Node, Role::Connector] {
        for mut input in [bytes, &plausible[..]] {
            let mut table = Table::new(role);
            let mut decoder = Decoder::default();
            let mut effects = Effects::default();
            table.has_compression = role == Role::Node;
            table.open(1, true, None);
            while let Ok(Some(piece)) = decoder.next_piece(&mut input) {
                // The driver would end at an error, but the table must stay consistent.
                let _ = table.receive(piece, &mut effects);
                table.maintain();
                fill(&mut table);
                assert!(table.growth <= GROWTH_MAX);
            }
            Vec::from_iter(table.streams.keys().copied()).into_iter().for_each(|id| table.release(id));
            fill(&mut table);
            assert!(table.streams.is_empty() && table.growth == 0);
        }
    }
}
