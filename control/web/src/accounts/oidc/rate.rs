//! Limits how often applications cause commits at this node. Only requests with a valid code or token count, so strangers
//! can't use up the limit of an application.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use pangolin_core::{ResourceId, UserId};
use pangolin_host::refusals::{Limit, LimitRefusal, LimitScope};
use parking_lot::Mutex;

use super::error::{ErrorCode, OAuthError};

const WINDOW: Duration = Duration::from_secs(60);
/// Most redemptions and refreshes of one user at one application in a minute. An application needs one in an hour.
const USER_WRITES_MAX: u32 = 60;
/// The same for all users of an application. It is enough for 50,000 sessions that are refreshed every hour.
const CLIENT_WRITES_MAX: u32 = 1200;

#[derive(Default)]
struct Window {
    start: Option<Instant>,
    /// Without a user: the sum for the application.
    counts: HashMap<(ResourceId, Option<UserId>), u32>,
}

/// The commits of the current minute.
#[derive(Default)]
pub(super) struct WriteRates(Mutex<Window>);

impl WriteRates {
    /// Counts a commit, unless it exceeds a limit.
    pub(super) fn count(&self, now: Instant, resource: ResourceId, user: UserId) -> Result<(), OAuthError> {
        let mut window = self.0.lock();
        if window.start.is_none_or(|start| now >= start + WINDOW) {
            *window = Window { start: Some(now), counts: HashMap::new() };
        }
        let left = window.start.map_or(WINDOW, |start| (start + WINDOW).saturating_duration_since(now));
        for (who, limit, name) in
            [(Some(user), USER_WRITES_MAX, "a user"), (None, CLIENT_WRITES_MAX, "an application")]
        {
            if window.counts.get(&(resource, who)).is_some_and(|count| *count >= limit) {
                LimitRefusal::at(Limit::TokenRequests)
                    .value(limit)
                    .scope(LimitScope::Resource(resource))
                    .record();
                let text =
                    format!("too many requests for tokens: the limit for {name} is {limit} in a minute");
                return Err(ErrorCode::TooManyRequests(left).because(text));
            }
        }
        for who in [Some(user), None] {
            *window.counts.entry((resource, who)).or_default() += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_or_application_does_not_use_up_the_limit_of_others() {
        let rates = WriteRates::default();
        let start = Instant::now();
        let accepted = |now, resource, user| {
            (0..5000).filter(|_| rates.count(now, ResourceId(resource), UserId(user)).is_ok()).count()
        };
        assert_eq!(accepted(start, 1, 0), 60);
        assert_eq!((1..30).map(|user| accepted(start, 1, user)).sum::<usize>(), 1140);
        assert_eq!(accepted(start, 2, 0), 60);
        assert_eq!(accepted(start + WINDOW, 1, 0), 60);
    }
}
