//! Measures how fast a connection accepts bytes, and derives how many to write at once. Pure: the caller passes the time.
//!
//! Bytes that were written can't be overtaken. On a fast line, large writes save CPU time. On a slow one, the same writes would
//! delay a keystroke by seconds.

use std::time::{Duration, Instant};

/// The bytes of this time are counted.
const PERIOD: Duration = Duration::from_millis(250);
/// A portion is one of this many parts of them, so it needs about 16 ms.
const PARTS: usize = 16;
/// The smallest portion. With the headers of TLS and a WebSocket, it fills two packets.
const PORTION_MIN: usize = 2700;
/// The largest one for most lines. With these headers, it fits the 64 KiB that rustls passes to one system call by default.
const PORTION_MAX: usize = 63 << 10;
/// A larger portion saves CPU time. It is one of this many parts, so it needs only a millisecond.
const LARGE_PARTS: usize = 256;
/// The most bytes of one write or read, with any speed. Larger pieces would not fit the processor's cache.
pub const PIECE_MAX: usize = 256 << 10;
/// With this limit for its buffer, rustls passes the records of such a write to one system call.
pub const TLS_BUFFER_MAX: usize = PIECE_MAX + (1 << 10);

/// The recent writes of a connection.
#[derive(Debug)]
pub struct Pace {
    period_start: Instant,
    current: usize,
    previous: usize,
}

impl Pace {
    /// Returns the pace of a new connection.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self { period_start: now, current: 0, previous: 0 }
    }

    /// Records that the connection has accepted bytes.
    pub fn record(&mut self, bytes: usize) {
        self.current = self.current.saturating_add(bytes);
    }

    /// Returns the number of bytes for the next write.
    pub fn portion(&mut self, now: Instant) -> usize {
        let recent = self.recent(now);
        (recent / PARTS).clamp(PORTION_MIN, PORTION_MAX).max(recent / LARGE_PARTS).min(PIECE_MAX)
    }

    /// Returns the number of bytes that the connection has recently accepted in a quarter of a second.
    pub fn recent(&mut self, now: Instant) -> usize {
        let periods = now.saturating_duration_since(self.period_start).as_millis() / PERIOD.as_millis();
        if periods > 0 {
            self.previous =
                std::mem::take(&mut self.current) / usize::try_from(periods).unwrap_or(usize::MAX);
            self.period_start = now;
        }
        self.current.max(self.previous)
    }
}

#[test]
fn a_portion_follows_the_recent_rate() {
    let start = Instant::now();
    for (what, bytes, after_ms, expected) in [
        ("a new connection", 0, 0, PORTION_MIN),
        ("a quarter of 2 Mbit/s", 16_000, 250, PORTION_MIN),
        ("10 Mbit/s", 320_000, 250, 20_000),
        ("a fast start", 4 << 20, 10, PORTION_MAX),
        ("10 Gbit/s", 320 << 20, 250, PIECE_MAX),
        ("a line that has become slow", 320_000, 2000, PORTION_MIN),
    ] {
        let mut pace = Pace::new(start);
        pace.record(bytes);
        assert_eq!(pace.portion(start + Duration::from_millis(after_ms)), expected, "{what}");
    }
}
