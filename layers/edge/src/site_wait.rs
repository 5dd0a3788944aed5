//! Lets a request wait while the line of a site is interrupted or full, as it would on a direct connection.
//!
//! This is the last resort, after a *round* of attempts at all paths and targets has failed ([`crate::retry`]).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use crate::{
    dial::{Dialer, SiteLine},
    pool::TargetPool,
};

/// How long a site counts as interrupted, and the longest wait of a request. Routers reconnect within this time.
pub const INTERRUPTION_MAX: Duration = Duration::from_secs(60);
/// Interval between checks of the line.
const POLL: Duration = Duration::from_millis(200);
/// A round that has taken this long has failed with timeouts, so the line can be full.
const SLOW_ROUND: Duration = Duration::from_secs(2);
/// Number of faster rounds that are repeated while a tunnel counts as alive. Reports of its failure can be a moment late.
const FAST_ROUNDS_MAX: u32 = 5;

/// The rounds of one request.
#[derive(Debug, Default)]
pub(crate) struct SiteWait {
    first_failure: Option<Instant>,
    fast_rounds: u32,
    was_interrupted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Round,
    Wait,
    GiveUp,
}

impl SiteWait {
    /// Waits until another round is worth it, and returns false if none is. The last one has first failed at `failed_at`.
    pub(crate) async fn wait(
        &mut self,
        dialer: &dyn Dialer,
        targets: &[Arc<TargetPool>],
        failed_at: Instant,
        is_outdated: &(dyn Fn() -> bool + Sync),
    ) -> bool {
        let Some(_place) = targets.first().and_then(|pool| pool.begin_waiting()) else { return false };
        loop {
            let line = targets.iter().map(|pool| dialer.line(&pool.target)).max().unwrap_or(SiteLine::Down);
            let next = self.next(line, failed_at, Instant::now());
            if next != Next::GiveUp && is_outdated() {
                return true;
            }
            // The connection must not reach a target that was removed meanwhile.
            if next == Next::GiveUp || targets.iter().any(|pool| pool.is_closed()) {
                return false;
            }
            if next == Next::Round && std::mem::take(&mut self.was_interrupted) {
                return true;
            }
            sleep(POLL).await;
            if next == Next::Round {
                return true;
            }
        }
    }

    fn next(&mut self, line: SiteLine, failed_at: Instant, now: Instant) -> Next {
        let first = *self.first_failure.get_or_insert(failed_at);
        match line {
            _ if now.saturating_duration_since(first) >= INTERRUPTION_MAX => Next::GiveUp,
            SiteLine::Up => {
                self.fast_rounds += u32::from(now.saturating_duration_since(failed_at) < SLOW_ROUND);
                if self.fast_rounds > FAST_ROUNDS_MAX { Next::GiveUp } else { Next::Round }
            }
            SiteLine::Interrupted => {
                self.was_interrupted = true;
                self.fast_rounds = 0;
                Next::Wait
            }
            SiteLine::Unclear => Next::Wait,
            // The control socket can expire during the interruption.
            SiteLine::Down if self.was_interrupted => Next::Wait,
            SiteLine::Down => Next::GiveUp,
        }
    }
}

#[test]
fn a_request_waits_only_for_a_line_that_is_interrupted_or_slow() {
    use SiteLine::{Down, Interrupted, Unclear, Up};
    let start = Instant::now();
    for (what, steps, expected) in [
        ("the connector has ended", vec![(Down, 3)], Next::GiveUp),
        ("a failure a moment ago", vec![(Unclear, 0)], Next::Wait),
        ("its cause was the end of the connector", vec![(Unclear, 0), (Down, 1)], Next::GiveUp),
        ("an outage", vec![(Interrupted, 3), (Down, 50)], Next::Wait),
        ("its end", vec![(Interrupted, 3), (Up, 45)], Next::Round),
        ("a long outage", vec![(Interrupted, 3), (Interrupted, 60)], Next::GiveUp),
        ("a full line", vec![(Up, 5); 10], Next::Round),
        ("a line that comes and goes", [(Interrupted, 0), (Up, 0)].repeat(6), Next::Round),
        ("paths that refuse", vec![(Up, 0); 6], Next::GiveUp),
    ] {
        let mut wait = SiteWait::default();
        let results = steps
            .into_iter()
            .map(|(line, second)| wait.next(line, start, start + Duration::from_secs(second)));
        assert_eq!(Vec::from_iter(results).last(), Some(&expected), "{what}");
    }
}
