//! Health of one target, from its health checks and from connections to it. Pure functions.

use std::time::{Duration, Instant};

use pangolin_core::model::observation::TargetHealth;
use pangolin_http::Backoff;

/// How long the last reported health stays valid without new reports. When a connector reconnects, or its control
/// socket moves to another node, it sends no results until it has checked its targets again.
const HOLD_TIME: Duration = Duration::from_secs(10);
/// Number of consecutive failures that eject a target. One or two can happen when a program restarts.
const FAILURES: u32 = 3;
/// Duration of consecutive ejections.
const EJECTED: Backoff = Backoff { first: Duration::from_secs(5), max: Duration::from_secs(300) };

/// Observations of a target.
#[derive(Debug, Default)]
pub(crate) struct HealthRecord {
    reported: TargetHealth,
    /// When `reported` becomes invalid. Set when reports stop.
    expires_at: Option<Instant>,
    failures: u32,
    ejection: Option<Ejection>,
}

/// An ejected target only gets traffic if there are no others.
#[derive(Clone, Copy, Debug)]
struct Ejection {
    until: Instant,
    lasts: Duration,
}

impl HealthRecord {
    /// Stores the current result of the health checks.
    pub(crate) fn report(&mut self, now: Instant, health: TargetHealth) {
        if health != TargetHealth::Unknown {
            (self.reported, self.expires_at) = (health, None);
        } else if self.reported != TargetHealth::Unknown && self.expires_at.is_none() {
            self.expires_at = Some(now + HOLD_TIME);
        }
    }

    /// Returns the result of the health checks. Still valid for [`HOLD_TIME`] after reports stop.
    pub(crate) fn health(&self, now: Instant) -> TargetHealth {
        if self.expires_at.is_some_and(|until| now >= until) { TargetHealth::Unknown } else { self.reported }
    }

    /// Records a failure: the target rejected a connection, broke it before a response, or responded that its own
    /// backend is unavailable.
    pub(crate) fn record_failure(&mut self, now: Instant) {
        if self.is_ejected(now) {
            return;
        }
        self.failures += 1;
        if self.failures < FAILURES {
            return;
        }
        let lasts = self.ejection.map_or(EJECTED.first, |before| EJECTED.after(before.lasts));
        self.ejection = Some(Ejection { until: now + lasts, lasts });
        // After the ejection, one more failure ejects the target again.
        self.failures = FAILURES - 1;
    }

    /// Records a success. After as much time without failures as the ejection lasted, the target has a clean record
    /// again.
    pub(crate) fn record_success(&mut self, now: Instant) {
        match self.ejection {
            Some(ejection) if now < ejection.until + ejection.lasts => {
                if now >= ejection.until {
                    self.failures = 0;
                }
            }
            _ => (self.failures, self.ejection) = (0, None),
        }
    }

    pub(crate) fn is_ejected(&self, now: Instant) -> bool {
        self.ejected_for(now).is_some()
    }

    /// Returns how long the target is still ejected.
    pub(crate) fn ejected_for(&self, now: Instant) -> Option<Duration> {
        let until = self.ejection?.until;
        (now < until).then(|| until - now)
    }

    /// Returns whether a success changes anything. Otherwise, callers can skip recording it.
    pub(crate) fn is_marked(&self) -> bool {
        self.failures > 0 || self.ejection.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn health_stays_valid_while_a_connector_reconnects() {
        let start = Instant::now();
        let mut record = HealthRecord::default();
        record.report(start, TargetHealth::Healthy);
        record.report(at(start, 1), TargetHealth::Unknown);
        record.report(at(start, 5), TargetHealth::Unknown);
        assert_eq!(record.health(at(start, 6)), TargetHealth::Healthy);
        assert_eq!(record.health(at(start, 11)), TargetHealth::Unknown);
        record.report(at(start, 12), TargetHealth::Unhealthy);
        assert_eq!(record.health(at(start, 12)), TargetHealth::Unhealthy);
    }

    #[test]
    fn three_consecutive_failures_eject_a_target() {
        let start = Instant::now();
        let mut record = HealthRecord::default();
        record.record_failure(start);
        record.record_failure(start);
        record.record_success(start);
        record.record_failure(start);
        record.record_failure(start);
        assert!(!record.is_ejected(start));
        record.record_failure(start);
        assert_eq!(record.ejected_for(start), Some(EJECTED.first));
        assert!(!record.is_ejected(start + EJECTED.first));
    }

    #[test]
    fn consecutive_ejections_double_up_to_a_maximum() {
        let mut now = Instant::now();
        let mut record = HealthRecord::default();
        let mut lasted = Vec::new();
        for _ in 0..FAILURES {
            record.record_failure(now);
        }
        for _ in 0..8 {
            let lasts = record.ejected_for(now).expect("ejected");
            lasted.push(lasts.as_secs());
            now += lasts;
            record.record_failure(now);
        }
        assert_eq!(lasted, [5, 10, 20, 40, 80, 160, 300, 300]);
    }

    #[test]
    fn failures_are_cleared_after_a_time_without_new_ones() {
        let start = Instant::now();
        let mut record = HealthRecord::default();
        for _ in 0..FAILURES {
            record.record_failure(start);
        }
        record.record_success(at(start, 1));
        assert!(record.is_ejected(at(start, 1)), "a late response to an earlier request does not count");
        record.record_success(at(start, 6));
        assert!(record.is_marked());
        record.record_success(at(start, 10));
        assert!(!record.is_marked());
    }
}
