//! Sizes the window for the responses on an HTTP/2 connection to a target.
//!
//! h2 has one size for all streams of a connection, and the node must store that much for each visitor who stops reading. So the
//! window starts small, and grows when a visitor reads fast. It never shrinks, because h2 resets a stream whose data was already on
//! its way. Instead, a connection with a large window gets only as many requests as the budget allows.

use std::{sync::Arc, time::Instant};

use pangolin_host::stream::{BudgetShare, BufferBudget, Pace};
use parking_lot::Mutex;

/// The first window of each stream, in bytes. It needs no budget.
pub(crate) const WINDOW_MIN: usize = 64 << 10;
/// The largest one: enough for 100 Mbit/s over 80 ms.
pub(crate) const WINDOW_MAX: usize = 1 << 20;
/// The buffers on the way to a slow visitor accept up to this many bytes at once, so fewer show no speed.
const BURST: usize = 256 << 10;

/// The window of the streams of one connection.
pub(crate) struct ResponseWindow(Mutex<State>);

struct State {
    /// By how much the window exceeds [`WINDOW_MIN`].
    growth: usize,
    streams: usize,
    /// The growth of all streams.
    share: BudgetShare,
}

impl State {
    fn charge(&mut self) {
        self.share.set(self.growth * self.streams);
    }
}

impl ResponseWindow {
    pub(crate) fn new(budget: &BufferBudget) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { growth: 0, streams: 0, share: budget.share() })))
    }

    /// Returns the window of each stream, in bytes.
    pub(crate) fn size(&self) -> u32 {
        u32::try_from(WINDOW_MIN + self.0.lock().growth).unwrap_or(u32::MAX)
    }

    /// Returns the number of streams for which the budget is enough.
    pub(crate) fn streams_max(&self) -> usize {
        let state = self.0.lock();
        state.share.affordable().checked_div(state.growth).unwrap_or(usize::MAX)
    }

    /// Counts a stream until the result is dropped.
    pub(crate) fn open(self: &Arc<Self>) -> StreamWindow {
        let mut state = self.0.lock();
        state.streams += 1;
        state.charge();
        StreamWindow { window: Arc::clone(self), read: 0, pace: Pace::new(Instant::now()) }
    }
}

/// The window of one stream.
pub(crate) struct StreamWindow {
    window: Arc<ResponseWindow>,
    read: usize,
    pace: Pace,
}

impl StreamWindow {
    pub(crate) fn record_read(&mut self, bytes: usize) {
        self.read = self.read.saturating_add(bytes);
        self.pace.record(bytes);
    }

    /// Records that the reader waits for the target. If it is fast, the window might be the reason, and grows.
    pub(crate) fn record_wait(&mut self, now: Instant) {
        if self.read < BURST {
            return;
        }
        let mut state = self.window.0.lock();
        let size = WINDOW_MIN + state.growth;
        // This is the speed that the window allows with a round trip of a second.
        if size == WINDOW_MAX || self.pace.recent(now) < size / 4 {
            return;
        }
        let wanted = WINDOW_MAX.min(WINDOW_MIN + state.share.affordable() / state.streams);
        // Each step needs a SETTINGS frame, and some servers limit their rate.
        if wanted >= WINDOW_MAX.min(2 * size) {
            state.growth = wanted - WINDOW_MIN;
            state.charge();
        }
    }
}

impl Drop for StreamWindow {
    fn drop(&mut self) {
        let mut state = self.window.0.lock();
        state.streams -= 1;
        state.charge();
    }
}

#[test]
fn the_window_grows_for_a_fast_reader_and_then_limits_the_streams() {
    let budget = BufferBudget::new(32 << 20);
    let window = ResponseWindow::new(&budget);
    let mut stream = window.open();
    let start = Instant::now();
    stream.record_read(BURST - 1);
    stream.record_wait(start);
    stream.record_read(1);
    let later = start + std::time::Duration::from_secs(8);
    stream.record_wait(later);
    assert_eq!((window.size() as usize, window.streams_max()), (WINDOW_MIN, usize::MAX));

    stream.record_read(WINDOW_MIN);
    stream.record_wait(later);
    assert_eq!((window.size() as usize, window.streams_max()), (WINDOW_MAX, 4));
    drop(stream);
    assert_eq!(budget.used(), 0);
}
