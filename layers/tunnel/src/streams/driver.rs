//! The task of a stream connection: reads frames into the table, writes batches from it, and detects a dead connection.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::atomic::Ordering::Relaxed,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncBufRead, AsyncWrite},
    time::{Instant, Sleep, sleep},
};

use super::{
    StreamError,
    frame::{Decoder, Kind},
    handle::{Connection, Stream},
    table::{Effects, Opened},
};

/// Number of TLS records that are read before their readers are woken, so that these get large pieces.
const READS_MAX: usize = 16;
/// Number of batches after which other tasks can run.
const WRITES_MAX: usize = 4;
/// Interval of the timer while frames are exchanged. Data gets a response within it, which shows that the tunnel is alive
/// while a full line delays its probes.
const BUSY_TICK: Duration = Duration::from_millis(250);
/// The interval from [`BUSY_TIME`] after the last frame.
const IDLE_TICK: Duration = Duration::from_secs(5);
const BUSY_TIME: Duration = Duration::from_secs(2);
/// Each side sends a frame after this time without one. Many proxies close a WebSocket after a minute without data.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(40);
/// A connection fails if nothing arrives for this time …
const SILENCE_MAX: Duration = Duration::from_secs(100);
/// … or for this time after data was sent. A stream whose reader pauses is not affected.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a connection until it fails, or has no more streams after [`Connection::retire`]. Its streams are then reset, also if
/// the future is dropped. `accept` gets each stream that the node opens, with its tunnel port.
pub(crate) async fn drive<S>(
    io: S,
    connection: Connection,
    mut accept: impl FnMut(u16, Stream),
) -> Result<(), StreamError>
where
    S: AsyncBufRead + AsyncWrite + Unpin,
{
    let now = Instant::now();
    let mut driver = Driver {
        io,
        connection,
        decoder: Decoder::default(),
        effects: Effects::default(),
        batch: Vec::new(),
        written: 0,
        received_at: now,
        sent_at: now,
        has_yielded: false,
    };
    let mut timer = pin!(sleep(IDLE_TICK));
    poll_fn(|cx| driver.poll(cx, timer.as_mut(), &mut accept)).await
}

struct Driver<S> {
    io: S,
    connection: Connection,
    decoder: Decoder,
    effects: Effects,
    /// The frames that are being written, and the number of their bytes that `io` has accepted.
    batch: Vec<u8>,
    written: usize,
    received_at: Instant,
    sent_at: Instant,
    has_yielded: bool,
}

impl<S: AsyncBufRead + AsyncWrite + Unpin> Driver<S> {
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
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
        let received = self.receive(cx, now);
        self.effects.woken.drain(..).for_each(Waker::wake);
        for Opened { id, port } in self.effects.opened.drain(..) {
            accept(port, Stream { connection: self.connection.clone(), id });
        }
        if self.connection.table.lock().is_closed {
            return Poll::Ready(Ok(()));
        }
        received?;
        self.check_timer(cx, timer, now)?;
        ready!(self.poll_send(cx, now))?;
        Poll::Pending
    }

    fn receive(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), StreamError> {
        for _ in 0..READS_MAX {
            let Poll::Ready(input) = Pin::new(&mut self.io).poll_fill_buf(cx) else { return Ok(()) };
            let mut input = input?;
            let length = input.len();
            if length == 0 {
                return Err(StreamError::Closed);
            }
            let mut table = self.connection.table.lock();
            while let Some(piece) = self.decoder.next_piece(&mut input)? {
                table.receive(piece, &mut self.effects)?;
            }
            drop(table);
            Pin::new(&mut self.io).consume(length);
            self.connection.counters.received.fetch_add(length as u64, Relaxed);
            self.received_at = now;
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Is pending while the connection accepts nothing.
    fn poll_send(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        for _ in 0..WRITES_MAX {
            if !self.batch.is_empty() {
                while self.written < self.batch.len() {
                    match ready!(Pin::new(&mut self.io).poll_write(cx, &self.batch[self.written..]))? {
                        0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                        written => self.written += written,
                    }
                }
                ready!(Pin::new(&mut self.io).poll_flush(cx))?;
                self.batch.clear();
                self.written = 0;
            }
            let mut table = self.connection.table.lock();
            if !table.has_output() {
                table.driver = Some(cx.waker().clone());
                return Poll::Ready(Ok(()));
            }
            table.driver = None;
            table.fill(&mut self.batch, &mut self.effects.woken);
            drop(table);
            self.effects.woken.drain(..).for_each(Waker::wake);
            self.connection.counters.sent.fetch_add(self.batch.len() as u64, Relaxed);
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
        let is_busy = now < self.received_at.max(self.sent_at) + BUSY_TIME;
        let next = now + if is_busy { BUSY_TICK } else { IDLE_TICK };
        if next < timer.deadline() {
            timer.as_mut().reset(next);
        }
        while timer.as_mut().poll(cx).is_ready() {
            self.tick(now)?;
            if !is_busy && self.batch.is_empty() {
                self.batch = Vec::new();
            }
            timer.as_mut().reset(next.max(Instant::now() + BUSY_TICK));
        }
        Ok(())
    }

    fn tick(&self, now: Instant) -> Result<(), StreamError> {
        let mut table = self.connection.table.lock();
        let is_unanswered = table.waiting_since.is_some_and(|since| now > since + RESPONSE_TIMEOUT);
        if is_unanswered || now > self.received_at + SILENCE_MAX {
            return Err(StreamError::TimedOut);
        }
        table.maintain();
        if !table.has_output() && (table.owes_response || now >= self.sent_at + KEEPALIVE_AFTER) {
            table.send(Kind::Keepalive, 0, 0);
        }
        Ok(())
    }
}

impl<S> Drop for Driver<S> {
    fn drop(&mut self) {
        self.connection.table.lock().close(&mut self.effects.woken);
        self.effects.woken.drain(..).for_each(Waker::wake);
    }
}

/// See [`crate::fuzz`]: the frames of the other side, in both roles.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    use super::{
        frame::HEADER,
        table::{Role, Table},
        window::GROWTH_MAX,
    };

    // Most random headers would have an unknown kind or stream.
    let plausible = bytes.as_chunks::<4>().0.iter().flat_map(|chunk| -> [u8; HEADER] {
        [chunk[0] % 10, 0, 0, 0, chunk[1] % 4, 0, chunk[2] / 250, 0, chunk[3] % 4 * 9]
    });
    let plausible: Vec<u8> = plausible.collect();
    for role in [Role::Node, Role::Connector] {
        for mut input in [bytes, &plausible[..]] {
            let mut table = Table::new(role);
            let mut decoder = Decoder::default();
            let mut effects = Effects::default();
            table.open(1);
            while let Ok(Some(piece)) = decoder.next_piece(&mut input) {
                // The driver would end at an error, but the table must stay consistent.
                let _ = table.receive(piece, &mut effects);
                table.maintain();
                table.fill(&mut Vec::new(), &mut effects.woken);
                assert!(table.growth <= GROWTH_MAX);
            }
            Vec::from_iter(table.streams.keys().copied()).into_iter().for_each(|id| table.release(id));
            table.fill(&mut Vec::new(), &mut effects.woken);
            assert!(table.streams.is_empty() && table.growth == 0);
        }
    }
}
