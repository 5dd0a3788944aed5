//! Estimates the round-trip time (RFC 6298), and its minimum without queues.

use std::time::Duration;

/// The estimate before the first sample.
const INITIAL: Duration = Duration::from_millis(200);
/// The minimum is measured again at the start of each period. In its first third, the previous one still counts.
const PERIOD_MS: u128 = 5000;
/// Shortest time for which connections slow down at the start of a period.
const MEASURING_MIN: Duration = Duration::from_millis(40);

pub(super) struct RoundTrip {
    smoothed: Duration,
    variation: Duration,
    /// The number of the period with the last sample.
    period: Option<u128>,
    minima: [Duration; 2],
}

impl Default for RoundTrip {
    fn default() -> Self {
        Self { smoothed: INITIAL, variation: INITIAL, period: None, minima: [INITIAL; 2] }
    }
}

impl RoundTrip {
    pub(super) fn add(&mut self, sample: Duration, now: Duration) {
        let sample = sample.max(Duration::from_micros(1));
        let period = now.as_millis() / PERIOD_MS;
        match self.period.replace(period) {
            None => (self.smoothed, self.variation, self.minima) = (sample, sample / 2, [sample; 2]),
            Some(last) if last == period => self.minima[0] = self.minima[0].min(sample),
            Some(_) => self.minima = [sample, self.minima[0]],
        }
        if now.as_millis() % PERIOD_MS > PERIOD_MS / 3 {
            self.minima[1] = self.minima[0];
        }
        self.variation = (self.variation * 3 + self.smoothed.abs_diff(sample)) / 4;
        self.smoothed = (self.smoothed * 7 + sample) / 8;
    }

    pub(super) fn smoothed(&self) -> Duration {
        self.smoothed
    }

    pub(super) fn minimum(&self) -> Duration {
        self.minima[0].min(self.minima[1])
    }

    /// Returns a time that a round trip rarely exceeds.
    pub(super) fn longest(&self) -> Duration {
        self.smoothed + self.smoothed.max(self.variation * 4)
    }

    /// Returns whether to slow down, so that queues empty and the minimum can be measured. All connections of a stack have the
    /// same clock, so they do this together.
    pub(super) fn is_measuring(&self, now: Duration) -> bool {
        now.as_millis() % PERIOD_MS < MEASURING_MIN.max(self.smoothed * 2).as_millis().min(PERIOD_MS / 5)
    }
}
