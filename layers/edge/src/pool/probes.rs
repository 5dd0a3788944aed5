//! What the probes of a target mean for the choice of targets.
//!
//! A target that hangs still accepts connections, and its requests fail only after minutes. A slow request proves nothing, because it
//! can be a report or a long poll. So such a request causes a probe, and the target is avoided while it ignores that too.

use std::time::{Duration, Instant};

use super::{SLOW_AFTER, TargetPool};

/// The probes of one target since its last response to a visitor.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Probes {
    /// The start of the oldest running one.
    waiting_since: Option<Instant>,
    has_failed: bool,
    /// How long the last one that has passed has needed.
    usual: Duration,
}

impl Probes {
    /// Returns whether a probe has failed, or needs much longer than usual.
    pub(super) fn advise_against(&self, now: Instant) -> bool {
        self.has_failed
            || self.waiting_since.is_some_and(|since| now >= since + SLOW_AFTER.max(2 * self.usual))
    }

    /// Records that the target has served a visitor, or that its failures no longer count.
    pub(super) fn forget(&mut self) {
        self.waiting_since = None;
        self.has_failed = false;
    }

    fn record_pass(&mut self, needed: Duration) {
        // The end of a hang looks like a very slow response, and must not hide the next hang.
        self.usual = needed.min(2 * self.usual.max(SLOW_AFTER));
        self.forget();
    }
}

/// A probe that waits for its result.
pub(crate) struct RunningProbe<'a> {
    pool: &'a TargetPool,
    pub(crate) began: Instant,
}

impl RunningProbe<'_> {
    pub(crate) fn pass(self) {
        self.pool.responses.lock().probes.record_pass(self.began.elapsed());
    }
}

impl Drop for RunningProbe<'_> {
    fn drop(&mut self) {
        self.pool.responses.lock().probes.waiting_since.take_if(|since| *since == self.began);
    }
}

impl TargetPool {
    pub(crate) fn begin_probe(&self) -> RunningProbe<'_> {
        let began = Instant::now();
        self.responses.lock().probes.waiting_since.get_or_insert(began);
        RunningProbe { pool: self, began }
    }

    /// Records a failed probe. The node repeats it as long as the problem exists, so the target is used again when it recovers.
    pub(crate) fn note_failed_probe(&self, status: Option<http::StatusCode>, reason: &str) {
        // First, so that a response in between can't leave the mark without the problem.
        self.responses.lock().probes.has_failed = true;
        self.note_problem(status, reason);
    }

    /// Returns whether its last probe has failed.
    pub(crate) fn has_failed_probe(&self) -> bool {
        self.responses.lock().probes.has_failed
    }
}

#[test]
fn a_probe_counts_against_a_target_if_it_is_much_slower_than_usual() {
    let start = Instant::now();
    for (passed, limit) in [(&[][..], 5), (&[1], 5), (&[8], 16), (&[100], 20), (&[100, 0], 5)] {
        let mut probes = Probes::default();
        for seconds in passed {
            probes.record_pass(Duration::from_secs(*seconds));
        }
        probes.waiting_since = Some(start);
        let first = (0..).find(|second| probes.advise_against(start + Duration::from_secs(*second)));
        assert_eq!(first, Some(limit), "after {passed:?}");
    }
}
