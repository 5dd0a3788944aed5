//! Detects a reader that is slower than its sender, and decides how its window shrinks. Pure: the caller passes the time.
//!
//! Credit can't be withdrawn. So a window shrinks by withholding most of the credit for the bytes that were read.

use std::time::Duration;

/// The window of a slow reader shrinks to this size, in bytes.
pub(crate) const SLOW_WINDOW: usize = 32 << 10;
/// A reader is slow if bytes have waited for it for longer than this time.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// It stays slow for this time, because it reads in bursts that can empty a small window.
const SLOW_FOR: Duration = Duration::from_secs(1);
/// The sender still gets one of this many parts of the credit, so that it detects the progress.
const GRANTED_PARTS: usize = 8;
/// Credit is withheld in multiples of this number of bytes.
const WITHHELD_UNIT: usize = 1024;

/// How long the received bytes of a flow wait for their reader.
#[derive(Default)]
pub(crate) struct Lag {
    /// The rest of the bytes that were unread at `since`.
    watched: usize,
    since: Duration,
    slow_until: Duration,
}

impl Lag {
    /// Records the number of bytes that can be read now.
    pub(crate) fn record_unread(&mut self, unread: usize, now: Duration) {
        if self.watched == 0 {
            self.watched = unread;
            self.since = now;
        }
    }

    /// Records a read, after which `unread` bytes are left.
    pub(crate) fn record_read(&mut self, bytes: usize, unread: usize, now: Duration) {
        if self.watched > 0 && now > self.since + WAIT_MAX {
            self.slow_until = now + SLOW_FOR;
        }
        self.watched = self.watched.saturating_sub(bytes);
        self.record_unread(unread, now);
    }

    pub(crate) fn is_slow(&self, now: Duration) -> bool {
        now < self.slow_until
    }
}

/// Returns by how many bytes the window of a slow reader shrinks when it has read some. While half of the window is in transit,
/// the round trip needs it.
pub(crate) fn withheld(window: usize, unread: usize, read: usize) -> usize {
    if unread <= window / 2 {
        return 0;
    }
    let most = (read - read / GRANTED_PARTS) / WITHHELD_UNIT * WITHHELD_UNIT;
    most.min(window.saturating_sub(SLOW_WINDOW))
}

#[test]
fn only_a_reader_that_lets_bytes_wait_is_slow() {
    let at = Duration::from_millis;
    let mut lag = Lag::default();
    // The sender has paused, and not the reader.
    lag.record_unread(1000, at(5000));
    lag.record_read(1000, 500, at(5200));
    lag.record_read(100, 400, at(5400));
    assert!(!lag.is_slow(at(5400)));
    lag.record_read(400, 0, at(5500));
    assert!(lag.is_slow(at(6400)) && !lag.is_slow(at(6500)));
}
