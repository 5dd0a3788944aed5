//! Limits the CPU time for live updates. With more open pages, updates are less frequent.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// A budget is one part in this many of a core.
const TIME_SHARE: u32 = 25;
/// A round of updates starts only if less than this time is not paid off.
const DEBT_MAX: Duration = Duration::from_secs(1);
/// A round that has started continues up to this debt, so that the same pages don't always come too late.
const ROUND_DEBT_MAX: Duration = Duration::from_secs(3);
/// Nodes rarely fail, so the pages that show them can use this much time in advance.
const RESERVE: Duration = Duration::from_secs(15);
/// Updates that start within this time belong to one round.
const ROUND: Duration = Duration::from_millis(200);

/// The CPU time for the updates that have one reason.
#[derive(Default)]
pub(super) struct Budget(Mutex<Account>);

#[derive(Default)]
struct Account {
    /// When the used time is paid off.
    paid_at: Option<Instant>,
    round_end: Option<Instant>,
}

impl Account {
    fn debt(&self, now: Instant) -> Duration {
        self.paid_at.map(|at| at.saturating_duration_since(now)).unwrap_or_default() / TIME_SHARE
    }

    fn charge(&mut self, used: Duration, now: Instant) {
        self.paid_at = Some(self.paid_at.map_or(now, |at| at.max(now)) + used * TIME_SHARE);
    }
}

impl Budget {
    /// Returns whether an update can start. If so, it charges the expected time, because many updates start together.
    pub(super) fn admit(&self, expected: Duration, now: Instant) -> bool {
        let mut account = self.0.lock();
        let debt = account.debt(now);
        if debt < DEBT_MAX {
            account.round_end = Some(now + ROUND);
        }
        let is_admitted = Some(now) < account.round_end && debt < ROUND_DEBT_MAX;
        if is_admitted {
            account.charge(expected, now);
        }
        is_admitted
    }

    /// Like [`Self::admit`], for rare events that need several rounds in a row.
    pub(super) fn admit_from_reserve(&self, expected: Duration, now: Instant) -> bool {
        let mut account = self.0.lock();
        let is_admitted = account.debt(now) < RESERVE;
        if is_admitted {
            account.charge(expected, now);
        }
        is_admitted
    }

    /// Runs an admitted update, and charges the time above the expected one. Also returns its CPU time.
    pub(super) async fn run<T>(&self, expected: Duration, update: impl Future<Output = T>) -> (T, Duration) {
        let mut update = pin!(update);
        let mut used = Duration::ZERO;
        let output = poll_fn(|cx| {
            let started = thread_time();
            let polled = update.as_mut().poll(cx);
            used += thread_time().saturating_sub(started);
            polled
        });
        let output = output.await;
        self.0.lock().charge(used.saturating_sub(expected), Instant::now());
        (output, used)
    }
}

/// Returns the CPU time of this thread. With the elapsed time, a busy host would stop the updates for minutes.
fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[test]
fn a_round_is_completed_and_the_next_one_waits_until_it_is_paid() {
    let budget = Budget::default();
    let start = Instant::now();
    // (time of the update in seconds, whether it is admitted); each takes a second
    for (at, expected) in [(0, true), (0, true), (0, true), (0, false), (1, false), (50, false), (51, true)] {
        assert_eq!(budget.admit(Duration::from_secs(1), start + Duration::from_secs(at)), expected, "{at}");
    }
    let from_reserve = || budget.admit_from_reserve(Duration::from_secs(1), start + Duration::from_secs(51));
    assert_eq!(std::iter::repeat_with(from_reserve).take_while(|is_admitted| *is_admitted).count(), 14);
}
