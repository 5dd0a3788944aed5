//! Limits how many requests per minute one client can send to a service.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use pangolin_core::ResourceId;
use parking_lot::Mutex;

use crate::recent::RecentMap;

const MINUTE: Duration = Duration::from_secs(60);
/// Maximum number of clients to count at the same time, for all services. Uses about 6 MB.
const CLIENTS_MAX: usize = 1 << 16;

/// Counts the requests of each client to each service that has a limit.
#[derive(Debug)]
pub(crate) struct RateLimits(Mutex<RecentMap<(ResourceId, IpAddr), Option<Minute>>>);

/// Requests of one client within one minute. The minute starts with the first request.
#[derive(Clone, Copy, Debug)]
struct Minute {
    began: Instant,
    requests: u32,
}

impl Default for RateLimits {
    fn default() -> Self {
        Self(Mutex::new(RecentMap::new(CLIENTS_MAX)))
    }
}

impl RateLimits {
    /// Counts a request. If the client has sent more than `most` within a minute, returns how long it has to wait.
    pub(crate) fn count(
        &self,
        now: Instant,
        resource: ResourceId,
        source: IpAddr,
        most: u32,
    ) -> Option<Duration> {
        let mut clients = self.0.lock();
        let client = clients.entry((resource, source));
        let mut minute = client
            .filter(|minute| now.saturating_duration_since(minute.began) < MINUTE)
            .unwrap_or(Minute { began: now, requests: 0 });
        minute.requests = minute.requests.saturating_add(1);
        *client = Some(minute);
        (minute.requests > most).then(|| MINUTE.saturating_sub(now.saturating_duration_since(minute.began)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_for_each_client_and_service() {
        let limits = RateLimits::default();
        let one = IpAddr::from([192, 0, 2, 1]);
        let other = IpAddr::from([192, 0, 2, 2]);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (second, resource, source, wait) in [
            (0, 1, one, None),
            (10, 1, one, None),
            (20, 1, one, Some(40)),
            (20, 1, other, None),
            (20, 2, one, None),
            (59, 1, one, Some(1)),
            (60, 1, one, None),
        ] {
            let waits = limits.count(at(second), ResourceId(resource), source, 2);
            assert_eq!(waits, wait.map(Duration::from_secs), "{second} {resource} {source}");
        }
    }
}
