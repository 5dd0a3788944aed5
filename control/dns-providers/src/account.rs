//! Shares the request limits of a provider's account between its zones, and keeps a part of them for failovers.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use pangolin_core::{
    HostName,
    model::{DnsApi, DnsProviderSpec},
};
use parking_lot::Mutex;
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
/// Routine reads use one of this many requests. A new leader does not know what earlier ones have sent, so the share is small.
const ROUTINE_DIVISOR: u32 = 3;
/// One of this many requests is available without a pause, for the reads after an election or a failed write.
const BURST_DIVISOR: u32 = 10;
/// A limit for an hour or more has a reserve for this many failovers.
const RESERVED_FAILOVERS: usize = 5;

/// How urgent a request is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Priority {
    /// It changes the addresses of nodes, and can use the whole limit.
    #[default]
    Failover,
    /// It leaves the reserve.
    Ordinary,
}

/// The requests that a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Counted {
    All,
    Reads,
    WritesOfDomain,
    /// All requests, in a bucket that refills evenly within the window.
    Bucket,
}

/// At most `count` requests within any `window`.
#[derive(Clone, Copy, Debug)]
struct Limit {
    counted: Counted,
    count: u32,
    window: Duration,
    /// How many of them the failover of one zone needs, if its leader is new.
    per_failover: usize,
}

/// Returns the published limits of a provider. The last one decides the pace of routine reads.
fn limits_of(api: DnsApi) -> Vec<Limit> {
    let limit = |counted, count, window, per_failover| Limit { counted, count, window, per_failover };
    match api {
        DnsApi::Cloudflare => vec![limit(Counted::All, 1200, 5 * MINUTE, 5)],
        DnsApi::Route53 => vec![limit(Counted::All, 5, SECOND, 0)],
        DnsApi::Hetzner => vec![limit(Counted::Bucket, 3600, HOUR, 40)],
        DnsApi::Desec => vec![
            limit(Counted::Reads, 10, SECOND, 0),
            limit(Counted::Reads, 50, MINUTE, 2),
            limit(Counted::WritesOfDomain, 2, SECOND, 0),
            limit(Counted::WritesOfDomain, 15, MINUTE, 1),
            limit(Counted::WritesOfDomain, 100, HOUR, 1),
            limit(Counted::WritesOfDomain, 300, DAY, 1),
            limit(Counted::All, 2000, DAY, 4),
        ],
        DnsApi::Rfc2136 | DnsApi::Webhook => Vec::new(),
    }
}

/// A request, as the limits see it.
#[derive(Clone, Debug)]
pub(crate) struct CountedRequest {
    pub(crate) is_write: bool,
    /// The provider's zone, if the provider has limits for each one.
    pub(crate) domain: Option<HostName>,
}

impl Limit {
    fn counts(&self, earlier: &CountedRequest, request: &CountedRequest) -> bool {
        match self.counted {
            Counted::All => true,
            Counted::Bucket => false,
            Counted::Reads => !earlier.is_write && !request.is_write,
            Counted::WritesOfDomain => {
                earlier.is_write && request.is_write && earlier.domain == request.domain
            }
        }
    }

    /// Returns the window with a margin, because the provider counts a request when it arrives.
    fn safe_window(&self) -> Duration {
        self.window + (self.window / 5).min(2 * SECOND)
    }

    /// Returns how many requests are allowed with this priority. The rest of a long window covers the routine reads.
    fn allowed(&self, priority: Priority, zones: usize) -> usize {
        let count = self.count as usize;
        let needed = zones * self.per_failover;
        let reserve = if self.window >= HOUR {
            (needed * RESERVED_FAILOVERS).min(count / 2)
        } else {
            needed.min(count - count / 5)
        };
        if priority == Priority::Failover { count } else { count - reserve }
    }
}

#[derive(Debug, Default)]
struct Usage {
    zones: BTreeSet<HostName>,
    /// The requests within the longest window, the oldest first.
    sent: VecDeque<(Instant, CountedRequest)>,
    /// When all routine reads so far would have ended at their pace.
    routine_end: Option<Instant>,
    /// When the bucket is full again.
    full_at: Option<Instant>,
}

/// The requests of this node to one account. The default has no limits.
#[derive(Debug, Default)]
pub(crate) struct Account {
    limits: Vec<Limit>,
    usage: Mutex<Usage>,
    /// Each request holds a clone until its response has arrived.
    pub(crate) open_requests: Arc<()>,
}

impl Account {
    /// Counts a request if the limits allow it now. Otherwise returns when to ask again.
    pub(crate) fn admit(
        &self,
        request: &CountedRequest,
        priority: Priority,
        now: Instant,
    ) -> Result<(), Instant> {
        let Some(longest) = self.limits.iter().map(Limit::safe_window).max() else { return Ok(()) };
        let mut usage = self.usage.lock();
        while usage.sent.front().is_some_and(|(at, _)| *at + longest <= now) {
            usage.sent.pop_front();
        }
        let free_at = |limit: &Limit| {
            let domain = request.domain.as_ref().filter(|_| limit.counted == Counted::WritesOfDomain);
            let zones = usage.zones.iter().filter(|zone| domain.is_none_or(|domain| zone.is_within(domain)));
            let mut counted = usage.sent.iter().rev().filter(|(_, earlier)| limit.counts(earlier, request));
            let (at, _) = counted.nth(limit.allowed(priority, zones.count()) - 1)?;
            Some(*at + limit.safe_window())
        };
        if let Some(later) = self.limits.iter().filter_map(free_at).max().filter(|later| *later > now) {
            return Err(later);
        }
        if let Some(bucket) = self.limits.iter().find(|limit| limit.counted == Counted::Bucket) {
            let spacing = bucket.window / bucket.count;
            let full_at = usage.full_at.map_or(now, |at| at.max(now)) + spacing;
            let capacity = spacing * bucket.allowed(priority, usage.zones.len()) as u32;
            if full_at > now + capacity {
                return Err(now + (full_at - now).saturating_sub(capacity));
            }
            usage.full_at = Some(full_at);
        }
        usage.sent.push_back((now, request.clone()));
        Ok(())
    }

    /// Returns when a routine read with this number of requests can start. The zones take turns, apart from a burst.
    pub(crate) fn plan_routine_read(&self, requests: u32, is_burst: bool, now: Instant) -> Instant {
        let Some(limit) = self.limits.last() else { return now };
        let spacing = limit.window * ROUTINE_DIVISOR / limit.count;
        let mut usage = self.usage.lock();
        let start = usage.routine_end.map_or(now, |end| end.max(now));
        usage.routine_end = Some(start + spacing * requests);
        let advance = if is_burst { spacing * (limit.count / BURST_DIVISOR) } else { Duration::ZERO };
        now + (start - now).saturating_sub(advance)
    }
}

/// The accounts that a node uses. One account can have several tokens, so all zones at the same API count as one.
#[derive(Debug, Default)]
pub struct Accounts(Mutex<BTreeMap<String, Arc<Account>>>);

impl Accounts {
    fn key(spec: &DnsProviderSpec) -> String {
        format!("{} {}", spec.provider, spec.url.as_deref().unwrap_or_default())
    }

    /// Returns the account of a connection.
    pub(crate) fn of(&self, spec: &DnsProviderSpec) -> Arc<Account> {
        let new = || Arc::new(Account { limits: limits_of(spec.provider), ..Account::default() });
        self.0.lock().entry(Self::key(spec)).or_insert_with(new).clone()
    }

    /// Returns whether a request waits for its response. Simulated time must not advance then.
    #[must_use]
    pub fn have_open_request(&self) -> bool {
        self.0.lock().values().any(|account| Arc::strong_count(&account.open_requests) > 1)
    }

    /// Sets the zones for which the accounts keep a reserve.
    pub(crate) fn set_zones<'a>(&self, zones: impl Iterator<Item = (&'a HostName, &'a DnsProviderSpec)>) {
        self.0.lock().values().for_each(|account| account.usage.lock().zones.clear());
        for (zone, spec) in zones {
            self.of(spec).usage.lock().zones.insert(zone.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desec(zones: usize) -> Account {
        let zones = (0..zones).map(|n| format!("z{n}.test").parse().unwrap()).collect();
        Account {
            limits: limits_of(DnsApi::Desec),
            usage: Mutex::new(Usage { zones, ..Usage::default() }),
            ..Account::default()
        }
    }

    /// Returns how many requests are admitted within half a minute.
    fn admitted(account: &Account, request: &CountedRequest, priority: Priority, start: Instant) -> usize {
        let times = (0..300).map(|tenths| start + SECOND / 10 * tenths);
        times.filter(|now| account.admit(request, priority, *now).is_ok()).count()
    }

    #[test]
    fn ordinary_requests_leave_a_reserve_for_the_failover_of_all_zones() {
        let read = CountedRequest { is_write: false, domain: None };
        let write = CountedRequest { is_write: true, domain: "z0.test".parse().ok() };
        for (zones, request, ordinary, reserve) in
            [(1, &read, 48, 2), (15, &read, 20, 30), (50, &read, 10, 40), (15, &write, 14, 1)]
        {
            let account = desec(zones);
            let start = Instant::now();
            assert_eq!(admitted(&account, request, Priority::Ordinary, start), ordinary, "{zones} zones");
            assert_eq!(admitted(&account, request, Priority::Failover, start + MINUTE / 2), reserve);
        }
    }

    #[test]
    fn hetzner_allows_another_request_each_second() {
        let account = Account { limits: limits_of(DnsApi::Hetzner), ..desec(50) };
        let request = CountedRequest { is_write: true, domain: None };
        let start = Instant::now();
        let count =
            |priority, now| (0..5000).filter(|_| account.admit(&request, priority, now).is_ok()).count();
        assert_eq!(count(Priority::Ordinary, start), 1800);
        assert_eq!(count(Priority::Ordinary, start + MINUTE), 60);
        assert_eq!(count(Priority::Failover, start + MINUTE), 1800);
    }

    #[test]
    fn routine_reads_use_a_third_of_the_daily_limit_after_a_burst() {
        let account = desec(50);
        let start = Instant::now();
        let pauses = Vec::from_iter((0..2000).map(|_| account.plan_routine_read(1, true, start) - start));
        assert_eq!(pauses.iter().filter(|pause| pause.is_zero()).count(), 201);
        assert_eq!(pauses.iter().filter(|pause| **pause < DAY).count(), 867);
    }
}
