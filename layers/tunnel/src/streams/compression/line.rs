//! Detects whether the line limits a connection. Pure: the caller passes the time.
//!
//! It compares the time in which the transport accepts nothing with the time that compression would need for the sent bytes. So it
//! needs no estimate of the rate, and reacts within the first file of a page. The result stays for a while, because the queue of
//! a router can accept a whole file without a wait.

use std::time::{Duration, Instant};

/// A line is fast if it needs less time for a byte, which is 100 Mbit/s. A small processor can't compress much faster.
const FAST_BYTE: Duration = Duration::from_nanos(80);
/// The line is the limit after it has needed this much more time than a fast one.
const EXCESS_MIN: Duration = Duration::from_millis(3);
/// The kernel accepts up to this many writes, and the next wait is for all of them.
const QUEUED_WRITES: f64 = 3.0;
/// The line stays the limit for this time, unless it proves to be fast.
const MEMORY: Duration = Duration::from_secs(60);
/// For that, it must carry this many bytes in the time that a fast line needs. So a stall of a fast line has little effect.
const PROOF_BYTES: usize = 2 << 20;

/// The recent waits of a connection for its transport.
#[derive(Default)]
pub(in crate::streams) struct LineLimit {
    blocked_since: Option<Instant>,
    /// How much longer than a fast line it has waited, in seconds. Negative after writes without a wait.
    excess: f64,
    reached_at: Option<Instant>,
    /// The bytes since `proof_start`.
    proof_bytes: usize,
    proof_start: Option<Instant>,
}

impl LineLimit {
    /// Records that the transport accepts nothing.
    pub(in crate::streams) fn record_blocked(&mut self, now: Instant) {
        self.blocked_since.get_or_insert(now);
    }

    /// Records that the transport has accepted all bytes so far.
    pub(in crate::streams) fn record_drained(&mut self, now: Instant) {
        let Some(since) = self.blocked_since.take() else { return };
        self.excess += now.saturating_duration_since(since).as_secs_f64();
        if self.excess >= EXCESS_MIN.as_secs_f64() {
            self.excess = 0.0;
            self.reached_at = Some(now);
        }
    }

    pub(in crate::streams) fn record_sent(&mut self, bytes: usize, now: Instant) {
        let fast = (FAST_BYTE * bytes as u32).as_secs_f64();
        self.excess = (self.excess - fast).max(-QUEUED_WRITES * fast);
        if self.reached_at.is_none() {
            return;
        }
        if self.proof_start.is_none_or(|start| now > start + FAST_BYTE * PROOF_BYTES as u32) {
            self.proof_start = Some(now);
            self.proof_bytes = 0;
        }
        self.proof_bytes += bytes;
        if self.proof_bytes >= PROOF_BYTES {
            self.reached_at = None;
        }
    }

    pub(in crate::streams) fn is_reached(&self, now: Instant) -> bool {
        self.reached_at.is_some_and(|at| now < at + MEMORY)
    }
}

#[test]
fn only_a_slow_line_is_the_limit() {
    const BATCH: usize = 10_000;
    let mut line = LineLimit::default();
    let mut now = Instant::now();
    for (what, megabits, waits, batches, expected) in [
        ("a fast line", 1000, true, 1000, false),
        ("a slow line", 20, true, 3, true),
        ("files that the queue accepts", 20, false, 1000, true),
        ("a line that has become fast", 1000, true, 500, false),
        ("just too slow", 80, true, 1000, true),
        ("a minute of little traffic", 1, false, 800, false),
        ("just fast enough", 150, true, 1000, false),
    ] {
        for _ in 0..batches {
            line.record_sent(BATCH, now);
            if waits {
                line.record_blocked(now);
            }
            now += Duration::from_micros(BATCH as u64 * 8 / megabits);
            line.record_drained(now);
        }
        assert_eq!(line.is_reached(now), expected, "{what}");
    }
}
