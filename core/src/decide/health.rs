//! Derives the health of a target from the results of its checks.

use crate::model::observation::TargetHealth;

/// Consecutive equal results, and the resulting health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streak {
    verdict: TargetHealth,
    passed: bool,
    length: u32,
}

/// Number of consecutive results that change the health of a target. Zero counts as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Successes until a target is healthy.
    pub healthy: u32,
    /// Failures until it is unhealthy.
    pub unhealthy: u32,
}

impl Streak {
    /// Returns the current health.
    #[must_use]
    pub fn verdict(&self) -> TargetHealth {
        self.verdict
    }

    /// Adds the next result.
    pub fn record(&mut self, passed: bool, thresholds: Thresholds) {
        self.length = if self.passed == passed { self.length.saturating_add(1) } else { 1 };
        self.passed = passed;
        let (wanted, verdict) = if passed {
            (thresholds.healthy, TargetHealth::Healthy)
        } else {
            (thresholds.unhealthy, TargetHealth::Unhealthy)
        };
        if self.length >= wanted.max(1) {
            self.verdict = verdict;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_changes_after_enough_consecutive_results() {
        let health = |results: &str| {
            let mut streak = Streak::default();
            let thresholds = Thresholds { healthy: 2, unhealthy: 3 };
            results.chars().for_each(|result| streak.record(result == '+', thresholds));
            streak.verdict().name()
        };
        for (results, expected) in [
            ("", "unknown"),
            ("+", "unknown"),
            ("++", "healthy"),
            ("++--", "healthy"),
            ("++--+-", "healthy"),
            ("++---", "unhealthy"),
            ("++---+", "unhealthy"),
            ("++---++", "healthy"),
            ("--", "unknown"),
        ] {
            assert_eq!(health(results), expected, "{results}");
        }
    }

    #[test]
    fn a_threshold_of_zero_means_one() {
        let mut streak = Streak::default();
        streak.record(false, Thresholds { healthy: 0, unhealthy: 0 });
        assert_eq!(streak.verdict(), TargetHealth::Unhealthy);
    }
}
