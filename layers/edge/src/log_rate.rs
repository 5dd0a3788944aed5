//! Limits the lines about single requests in the node's log, so that visitors can't fill it. The request log has all requests.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// So many lines of one kind can be written at once.
const BURST: u32 = 30;
/// After that, the time between two of them.
const INTERVAL: Duration = Duration::from_secs(2);

/// The rate of one kind of line.
#[derive(Debug, Default)]
pub(crate) struct LogRate {
    /// When a whole burst is possible again.
    rested_at: Option<Instant>,
    omitted: u64,
}

impl LogRate {
    /// Returns a rate for a `static`.
    pub(crate) const fn shared() -> Mutex<Self> {
        Mutex::new(Self { rested_at: None, omitted: 0 })
    }

    /// Returns the number of lines that were omitted before this one. None if this one must be omitted, too.
    pub(crate) fn admit(&mut self, now: Instant) -> Option<u64> {
        let rested_at = self.rested_at.map_or(now, |at| at.max(now)) + INTERVAL;
        if rested_at > now + INTERVAL * BURST {
            self.omitted += 1;
            return None;
        }
        self.rested_at = Some(rested_at);
        Some(std::mem::take(&mut self.omitted))
    }
}

/// Logs like the macro of `tracing` that the first argument names. Above the rate of this call, it logs at the level `debug`.
macro_rules! log_limited {
    ($level:ident, $($line:tt)*) => {{
        static RATE: parking_lot::Mutex<$crate::log_rate::LogRate> = $crate::log_rate::LogRate::shared();
        let admitted = RATE.lock().admit(std::time::Instant::now());
        match admitted {
            Some(0) => tracing::$level!($($line)*),
            Some(omitted) => tracing::$level!(omitted, $($line)*),
            None => tracing::debug!($($line)*),
        }
    }};
}
pub(crate) use log_limited;

#[test]
fn a_flood_is_logged_at_the_rate_with_the_number_of_omitted_lines() {
    let mut rate = LogRate::default();
    let now = Instant::now();
    assert_eq!((0..1000).filter_map(|_| rate.admit(now)).count(), BURST as usize);
    assert_eq!(rate.admit(now + INTERVAL), Some(1000 - u64::from(BURST)));
    assert_eq!(rate.admit(now + INTERVAL), None);
}
