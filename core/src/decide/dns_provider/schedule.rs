//! When the leader reads the records at a provider, and how long it waits after a failure.

use std::time::Duration;

use super::ProviderError;
use crate::{
    model::dns_provider::{FailureKind, ProviderFailure},
    values::{Timestamp, cut},
};

/// Time between reads without another reason. It is also the longest pause after a failure.
const INTERVAL: Duration = Duration::from_secs(300);
/// The first pause after a failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// The number of attempts of a failover before it loses its priority.
const URGENT_ATTEMPTS: u32 = 6;
/// Longest pause that a provider can request.
const REQUESTED_PAUSE_MAX: Duration = Duration::from_secs(86_400);
/// Seconds after which the records are read again if a late request might have changed them.
const RECHECKS: [u64; 3] = [5, 35, 120];
/// So many repairs within [`REPAIR_WINDOW`] show a second writer.
const REPAIRS_MAX: usize = 3;
const REPAIR_WINDOW: Duration = Duration::from_secs(600);

/// The reads of one leader for one zone. All times are those of a steady clock.
#[derive(Debug)]
pub struct Schedule {
    reads: Vec<Timestamp>,
    regular_read: Timestamp,
    not_before: Timestamp,
    /// The end of the pause that the provider has requested. A failover ends all other pauses.
    refused_until: Timestamp,
    failures: u32,
    repairs: Vec<Timestamp>,
}

impl Schedule {
    /// Returns the schedule of a new leader. `pause` remains of one that the provider has requested.
    #[must_use]
    pub fn new(now: Timestamp, pause: Duration) -> Self {
        let not_before = now + pause.min(REQUESTED_PAUSE_MAX);
        let mut new = Self {
            reads: Vec::new(),
            regular_read: now,
            not_before,
            refused_until: not_before,
            failures: 0,
            repairs: Vec::new(),
        };
        new.expect_late_request(now);
        new
    }

    /// Notes that a write has an unknown outcome.
    pub fn expect_late_request(&mut self, now: Timestamp) {
        self.reads = RECHECKS.map(|seconds| now + Duration::from_secs(seconds)).into();
    }

    /// Notes that the public answers have changed.
    pub fn notice_change(&mut self, now: Timestamp) {
        if !self.has_second_writer() {
            self.regular_read = now;
        }
    }

    /// Returns whether to read now. `is_confirmed`: the provider had the wanted values at the last read.
    #[must_use]
    pub fn is_due(&self, now: Timestamp, is_confirmed: bool) -> bool {
        let is_planned = self.reads.iter().chain([&self.regular_read]).any(|at| *at <= now);
        now >= self.not_before && (is_planned || !is_confirmed || self.failures > 0)
    }

    /// Returns whether the read that is due looks for a late request.
    #[must_use]
    pub fn is_recheck(&self, now: Timestamp) -> bool {
        self.reads.iter().any(|at| *at <= now)
    }

    /// Returns whether the attempts have failed for a minute. Further ones must not use the reserve of the account.
    #[must_use]
    pub fn keeps_failing(&self) -> bool {
        self.failures >= URGENT_ATTEMPTS
    }

    /// Notes that the records are right. `is_repair`: they were not, although the cluster had changed nothing.
    pub fn succeed(&mut self, now: Timestamp, is_repair: bool) {
        self.reads.retain(|at| *at > now);
        (self.failures, self.regular_read) = (0, now + INTERVAL);
        // With one repair in each interval, a second writer would otherwise seem to have stopped.
        let continues =
            self.has_second_writer() && self.repairs.last().is_some_and(|at| now.since(*at) < REPAIR_WINDOW);
        self.repairs.retain(|at| continues || now.since(*at) < REPAIR_WINDOW);
        self.repairs.extend(is_repair.then_some(now));
        self.repairs.drain(..self.repairs.len().saturating_sub(REPAIRS_MAX));
    }

    /// Notes a failure, after which the provider has requested this pause.
    pub fn fail(&mut self, now: Timestamp, requested: Duration) {
        let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.failures)).min(INTERVAL);
        self.failures = self.failures.saturating_add(1);
        self.refused_until = self.refused_until.max(now + requested);
        self.not_before = self.refused_until.max(now + pause);
    }

    /// Notes that the remaining changes must wait for this time.
    pub fn postpone(&mut self, now: Timestamp, pause: Duration) {
        self.not_before = self.not_before.max(now + pause.clamp(FIRST_PAUSE, INTERVAL));
    }

    /// Notes that other addresses are wanted, which must not wait because of an earlier failure.
    pub fn hurry(&mut self) {
        self.not_before = self.refused_until;
        self.failures = self.failures.min(1);
    }

    /// Returns whether another program keeps changing the records.
    #[must_use]
    pub fn has_second_writer(&self) -> bool {
        self.repairs.len() >= REPAIRS_MAX
    }
}

impl ProviderFailure {
    /// Returns the failure to store for an error. `known` is the one of the previous request.
    #[must_use]
    pub fn of(error: &ProviderError, known: Option<&Self>, now: Timestamp) -> Self {
        let (kind, not_before) = match error {
            ProviderError::Refused(_) => (FailureKind::Refused, Timestamp(0)),
            ProviderError::Claimed => (FailureKind::Claimed, Timestamp(0)),
            ProviderError::RateLimited(Some(pause)) => {
                (FailureKind::Short, now + REQUESTED_PAUSE_MAX.min(*pause))
            }
            _ => (FailureKind::Short, Timestamp(0)),
        };
        let since = known.map_or(now, |known| known.since.min(now));
        Self { kind, reason: cut(&error.to_string(), 400), since, not_before }.at(now)
    }

    /// Returns the same failure at a later time.
    pub(super) fn at(self, now: Timestamp) -> Self {
        let lasts = self.kind == FailureKind::Short && now.max(self.not_before).since(self.since) >= INTERVAL;
        Self { kind: if lasts { FailureKind::Lasting } else { self.kind }, ..self }
    }
}
