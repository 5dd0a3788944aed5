//! Detects whether the line limits a connection. Pure: the caller passes the time.
//!
//! It compares the time in which the transport accepts nothing with the time that compression would need for the sent bytes. So it
//! needs no estimate of the rate, and reacts within the first file of a page.

use std::time::{Duration, Instant};

/// A line is fast if it needs less time for a byte, which is 100 Mbit/s. A small processor can't compress much faster.
const FAST_BYTE: Duration = Duration::from_nanos(80);
/// The line is the limit after it has needed this much more time than a fast one.
const EXCESS_MIN: Duration = Duration::from_millis(3);
/// No more is remembered, so that a fast line is compressed for at most a megabyte after a stall.
const EXCESS_MAX: Duration = Duration::from_millis(80);

/// The recent waits of a connection for its transport.
#[derive(Default)]
pub(in crate::streams) struct LineLimit {
    blocked_since: Option<Instant>,
    excess: Duration,
}

impl LineLimit {
    /// Records that the transport accepts nothing.
    pub(in crate::streams) fn record_blocked(&mut self, now: Instant) {
        self.blocked_since.get_or_insert(now);
    }

    /// Records that the transport has accepted all bytes so far.
    pub(in crate::streams) fn record_drained(&mut self, now: Instant) {
        if let Some(since) = self.blocked_since.take() {
            self.excess = (self.excess + now.saturating_duration_since(since)).min(EXCESS_MAX);
        }
    }

    pub(in crate::streams) fn record_sent(&mut self, bytes: usize) {
        self.excess = self.excess.saturating_sub(FAST_BYTE * bytes as u32);
    }

    pub(in crate::streams) fn is_reached(&self) -> bool {
        self.excess >= EXCESS_MIN
    }
}

#[test]
fn only_a_slow_line_is_the_limit() {
    const BATCH: usize = 10_000;
    let mut line = LineLimit::default();
    let mut now = Instant::now();
    for (megabits, batches, expected) in
        [(1000, 1000, false), (20, 2, true), (50, 1000, true), (1000, 120, false), (150, 1000, false)]
    {
        for _ in 0..batches {
            line.record_sent(BATCH);
            line.record_blocked(now);
            now += Duration::from_micros(BATCH as u64 * 8 / megabits);
            line.record_drained(now);
        }
        assert_eq!(line.is_reached(), expected, "{megabits} Mbit/s");
    }
}
