//! Limits the attempts of a request, and selects the delay before the next one.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::NodeId;

use crate::{
    dial::{Dialer, Via},
    pool::TargetPool,
    site_wait::{INTERRUPTION_MAX, SiteWait},
};

/// Maximum number of connection attempts for one request: the first, one through another path, and one more if that
/// fails at the same time.
const ATTEMPTS_MAX: u32 = 3;
/// Maximum time from the first failure to the last new attempt. Most people wait about this long.
const BUDGET: Duration = Duration::from_secs(5);
/// Pause before the second retry. The first one is immediate.
const PAUSE: Duration = Duration::from_millis(100);
/// How long to wait for a target without a live tunnel, from the start of the outage. A tunnel moves within one or
/// two seconds. Later requests wait only if the line is interrupted ([`SiteWait`]).
const PATH_WAIT: Duration = Duration::from_secs(3);
/// Interval between checks for a path.
const PATH_POLL: Duration = Duration::from_millis(100);

/// Failures of one request so far.
#[derive(Debug, Default)]
pub(crate) struct RetryState {
    attempts: u32,
    /// Attempts that the target has refused without processing them.
    unprocessed: u32,
    first_failure: Option<Instant>,
    /// Indexes of the route's targets that failed.
    pub(crate) failed_targets: Vec<usize>,
    /// Nodes that failed and must not be used.
    pub(crate) exclude: Vec<NodeId>,
    /// Only use new connections, because idle ones might be broken.
    pub(crate) new_only: bool,
    site_wait: SiteWait,
}

/// What to do after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryAction {
    Immediately,
    After(Duration),
    GiveUp,
}

/// A path that failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PathFailure {
    pub(crate) target: usize,
    pub(crate) via: Via,
    /// The connection had earlier requests.
    pub(crate) reused: bool,
}

impl RetryState {
    /// Records that a connection failed or broke. `own` is this node.
    pub(crate) fn path_failed(
        &mut self,
        now: Instant,
        failure: PathFailure,
        own: Option<NodeId>,
    ) -> RetryAction {
        self.attempts += 1;
        self.new_only = true;
        let node = match failure.via {
            Via::Relay(node) => Some(node),
            // The target might have closed a reused connection because it was idle.
            Via::Local => own.filter(|_| !failure.reused),
        };
        if let Some(node) = node.filter(|node| !self.exclude.contains(node)) {
            self.exclude.push(node);
        }
        if !failure.reused && !self.failed_targets.contains(&failure.target) {
            self.failed_targets.push(failure.target);
        }
        self.next(now)
    }

    /// Continues after [`RetryAction::GiveUp`] for a path, if the site of one of the `targets` is only interrupted or slow. Returns
    /// whether the attempts begin again. The wait also ends when `is_outdated` says that these are no longer the targets.
    pub(crate) async fn wait_for_site(
        &mut self,
        dialer: &dyn Dialer,
        targets: &[Arc<TargetPool>],
        is_outdated: &(dyn Fn() -> bool + Sync),
    ) -> bool {
        let failed_at = self.first_failure.unwrap_or_else(Instant::now);
        let has_returned = self.site_wait.wait(dialer, targets, failed_at, is_outdated).await;
        self.restart();
        has_returned
    }

    /// Forgets the failed targets and paths. The limit for waiting remains.
    pub(crate) fn restart(&mut self) {
        *self = Self { new_only: true, site_wait: std::mem::take(&mut self.site_wait), ..Self::default() };
    }

    fn next(&mut self, now: Instant) -> RetryAction {
        if self.attempts >= ATTEMPTS_MAX || self.is_over(now) {
            RetryAction::GiveUp
        } else if self.attempts == 1 {
            RetryAction::Immediately
        } else {
            RetryAction::After(PAUSE)
        }
    }

    /// Records that an HTTP/2 target asks for the request again. Neither it nor the path has failed.
    pub(crate) fn not_processed(&mut self, now: Instant, target: usize) -> RetryAction {
        self.unprocessed += 1;
        self.new_only |= self.unprocessed > 1;
        if self.unprocessed <= ATTEMPTS_MAX {
            RetryAction::Immediately
        } else {
            self.target_failed(now, target)
        }
    }

    /// Records that the target itself failed. The path works and can be used again.
    pub(crate) fn target_failed(&mut self, now: Instant, target: usize) -> RetryAction {
        self.attempts += 1;
        if !self.failed_targets.contains(&target) {
            self.failed_targets.push(target);
        }
        self.next(now)
    }

    /// Records that there is no path to a target. `unreachable` is the duration of the outage, and `targets` the
    /// number of targets of the route.
    pub(crate) fn no_path(
        &mut self,
        now: Instant,
        target: usize,
        targets: usize,
        unreachable: Duration,
    ) -> RetryAction {
        if self.is_over(now) {
            return RetryAction::GiveUp;
        }
        if !self.exclude.is_empty() {
            // Trying a node that has just failed is better than no attempt.
            self.exclude.clear();
            return RetryAction::Immediately;
        }
        if !self.failed_targets.contains(&target) {
            self.failed_targets.push(target);
        }
        if self.failed_targets.len() < targets {
            RetryAction::Immediately
        } else if unreachable >= PATH_WAIT {
            RetryAction::GiveUp
        } else {
            self.failed_targets.clear();
            RetryAction::After(PATH_POLL)
        }
    }

    /// Returns whether the request can still wait for its site.
    pub(crate) fn has_time(&self) -> bool {
        self.first_failure.is_none_or(|at| at.elapsed() < INTERRUPTION_MAX)
    }

    fn is_over(&mut self, now: Instant) -> bool {
        let first = *self.first_failure.get_or_insert(now);
        now.saturating_duration_since(first) >= BUDGET
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Option<NodeId> = Some(NodeId(1));

    fn failure(via: Via, reused: bool) -> PathFailure {
        PathFailure { target: 0, via, reused }
    }

    #[test]
    fn the_first_retry_is_immediate_and_the_third_failure_is_final() {
        let now = Instant::now();
        let mut retries = RetryState::default();
        let relay = failure(Via::Relay(NodeId(2)), false);
        assert_eq!(retries.path_failed(now, relay, OWN), RetryAction::Immediately);
        assert_eq!(retries.path_failed(now, relay, OWN), RetryAction::After(PAUSE));
        assert_eq!(retries.path_failed(now, relay, OWN), RetryAction::GiveUp);
        assert_eq!(retries.exclude, [NodeId(2)]);
    }

    #[test]
    fn a_broken_reused_connection_excludes_neither_node_nor_target() {
        let mut retries = RetryState::default();
        retries.path_failed(Instant::now(), failure(Via::Local, true), OWN);
        assert!(retries.exclude.is_empty() && retries.failed_targets.is_empty() && retries.new_only);
        retries.path_failed(Instant::now(), failure(Via::Local, false), OWN);
        assert_eq!((&retries.exclude[..], &retries.failed_targets[..]), (&[NodeId(1)][..], &[0][..]));
    }

    #[test]
    fn retries_end_after_the_time_budget() {
        let now = Instant::now();
        let mut retries = RetryState::default();
        assert_eq!(retries.path_failed(now, failure(Via::Local, true), OWN), RetryAction::Immediately);
        assert_eq!(retries.path_failed(now + BUDGET, failure(Via::Local, true), OWN), RetryAction::GiveUp);
    }

    #[test]
    fn without_a_path_failed_nodes_are_tried_then_other_targets_then_it_waits() {
        let now = Instant::now();
        let mut retries = RetryState { exclude: vec![NodeId(2)], ..RetryState::default() };
        assert_eq!(retries.no_path(now, 0, 2, Duration::ZERO), RetryAction::Immediately);
        assert!(retries.exclude.is_empty() && retries.failed_targets.is_empty());
        assert_eq!(retries.no_path(now, 0, 2, Duration::ZERO), RetryAction::Immediately);
        assert_eq!(retries.failed_targets, [0]);
        assert_eq!(retries.no_path(now, 1, 2, Duration::ZERO), RetryAction::After(PATH_POLL));
        assert!(retries.failed_targets.is_empty());
        retries.no_path(now, 0, 2, PATH_WAIT);
        assert_eq!(retries.no_path(now, 1, 2, PATH_WAIT), RetryAction::GiveUp);
    }
}
