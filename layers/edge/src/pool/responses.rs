//! What the responses to visitors show about a target, in addition to its probes and health checks.

use std::time::{Duration, Instant};

use pangolin_core::model::observation::LastSuccess;

use super::probes::Probes;

/// A response that needs this long to begin is slow.
pub const SLOW_AFTER: Duration = Duration::from_secs(5);
/// How long a successful response is recent.
const SUCCESS_LIFETIME: Duration = Duration::from_secs(600);
/// A server error confirms a failing health check for this time.
const ERROR_LIFETIME: Duration = Duration::from_secs(60);

/// The times of the last responses. For ports, data from the target counts as a successful one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Responses {
    pub(crate) any: Option<Instant>,
    pub(crate) slow: Option<Instant>,
    /// Only one since the target was last healthy.
    success: Option<Instant>,
    server_error: Option<Instant>,
    pub(super) probes: Probes,
}

impl Responses {
    pub(super) fn add(&mut self, now: Instant, is_server_error: bool, asked_at: Option<Instant>) {
        self.any = Some(now);
        self.probes.forget();
        *if is_server_error { &mut self.server_error } else { &mut self.success } = Some(now);
        if asked_at.is_some_and(|at| now - at >= SLOW_AFTER) {
            self.slow = Some(now);
        }
    }

    /// Called when a health check that has passed begins to fail. Earlier responses say nothing about that.
    pub(super) fn forget_success(&mut self) {
        self.success = None;
    }

    /// Returns when a visitor was last served, unless a server error confirms a failing health check.
    pub(crate) fn last_success(&self, now: Instant) -> Option<LastSuccess> {
        let is_confirmed =
            |success| self.server_error.is_some_and(|at| at >= success || now - at < ERROR_LIFETIME);
        let success = self.success.filter(|success| !is_confirmed(*success))?;
        Some(if now - success < SUCCESS_LIFETIME { LastSuccess::Recent } else { LastSuccess::Earlier })
    }
}

#[test]
fn only_successes_without_errors_contradict_a_health_check() {
    use LastSuccess::{Earlier, Recent};
    let start = Instant::now();
    let at = |second| start + Duration::from_secs(second);
    let mut responses = Responses::default();
    assert_eq!(responses.last_success(at(0)), None);
    responses.add(at(4), false, Some(at(0)));
    assert_eq!([603, 604].map(|second| responses.last_success(at(second))), [Some(Recent), Some(Earlier)]);
    assert_eq!(responses.slow, None);
    responses.add(at(10), true, Some(at(5)));
    assert_eq!((responses.last_success(at(100)), responses.slow), (None, Some(at(10))));
    responses.add(at(11), false, None);
    assert_eq!([69, 70].map(|second| responses.last_success(at(second))), [None, Some(Recent)]);
    responses.forget_success();
    assert_eq!(responses.last_success(at(70)), None);
}
