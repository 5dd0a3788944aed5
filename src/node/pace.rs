//! Limits the CPU time of loops that process the whole state after each change. With thousands of sites, this takes
//! milliseconds, and there can be thousands of changes at the same time.

use std::time::Duration;

/// A loop pauses this many times as long as its last run took. During many changes, each loop uses a twentieth of a core. With
/// few sites, the pauses take microseconds.
const REST_FACTOR: u32 = 19;
/// Longest pause. A change reaches the layers of all nodes within a second.
const REST_MAX: Duration = Duration::from_millis(250);

/// The pause after a run that took this long.
pub(crate) fn rest_after(took: Duration) -> Duration {
    took.saturating_mul(REST_FACTOR).min(REST_MAX)
}

/// Pauses of a loop whose changes must take effect immediately. On average, they are as long as [`rest_after`], but a few runs
/// in a row need none.
#[derive(Default)]
pub(crate) struct Pacer {
    /// The sum of the pauses that have not passed yet. Up to [`REST_MAX`] is postponed.
    due: Duration,
}

impl Pacer {
    /// Returns the pause after a run. `idle` is the time between the previous run and this one.
    pub(crate) fn rest_after(&mut self, idle: Duration, took: Duration) -> Duration {
        self.due = (self.due.saturating_sub(idle) + rest_after(took)).min(2 * REST_MAX);
        self.due.saturating_sub(REST_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_proportional_to_the_time_of_a_run() {
        for (took_us, rest_us) in [(0, 0), (10, 190), (2_000, 38_000), (40_000, 250_000), (u64::MAX, 250_000)]
        {
            assert_eq!(
                rest_after(Duration::from_micros(took_us)),
                Duration::from_micros(rest_us),
                "{took_us}"
            );
        }
    }

    #[test]
    fn only_many_runs_in_a_row_need_pauses() {
        let mut pacer = Pacer::default();
        let ms = Duration::from_millis;
        for (idle, took, rest) in [(0, 5, 0), (0, 5, 0), (0, 5, 35), (35, 5, 95), (95, 99, 250), (999, 99, 0)]
        {
            assert_eq!(pacer.rest_after(ms(idle), ms(took)), ms(rest), "{idle} {took}");
        }
    }
}
