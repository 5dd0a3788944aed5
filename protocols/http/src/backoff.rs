//! Exponential backoff.

use std::time::Duration;

/// A delay that doubles after each failure.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Backoff {
    /// Returns the first delay, doubled this number of times.
    #[must_use]
    pub fn doubled(self, times: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(times)).min(self.max)
    }

    /// Returns the delay that follows `previous`.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        Self { first: previous, ..self }.doubled(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum() {
        let backoff = Backoff { first: Duration::from_secs(3), max: Duration::from_secs(20) };
        for (times, delay, next) in [(0, 3, 6), (1, 6, 12), (2, 12, 20), (3, 20, 20), (u32::MAX, 20, 20)] {
            assert_eq!(backoff.doubled(times).as_secs(), delay);
            assert_eq!(backoff.after(backoff.doubled(times)).as_secs(), next);
        }
    }
}
