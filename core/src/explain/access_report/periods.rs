//! Turns the grants of successive states into periods.

use std::collections::BTreeMap;

use super::grant::{AccessGrant, Authorship, GrantKind, GrantPeriod, HeldGrant};
use crate::values::{Timestamp, UserId, sort};

/// The grants that change together, so that a change of one person costs nothing for the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Settings,
    Admissions,
    User(UserId),
    Key(String),
}

#[derive(Debug)]
struct OpenPeriod {
    period: GrantPeriod,
    expires: Option<Timestamp>,
}

/// The open and the ended periods.
#[derive(Debug)]
pub(super) struct Periods {
    /// Periods that end before this time are dropped.
    start: Timestamp,
    open: BTreeMap<Source, BTreeMap<(AccessGrant, u64), OpenPeriod>>,
    ended: Vec<GrantPeriod>,
    /// The addresses of each account, the latest last.
    addresses: BTreeMap<UserId, Vec<String>>,
}

impl Periods {
    pub(super) fn since(start: Timestamp) -> Self {
        Self { start, open: BTreeMap::new(), ended: Vec::new(), addresses: BTreeMap::new() }
    }

    pub(super) fn note_address(&mut self, user: UserId, address: &str) {
        let known = self.addresses.entry(user).or_default();
        if known.last().is_none_or(|last| last != address) {
            known.retain(|former| former != address);
            known.push(address.to_owned());
        }
    }

    pub(super) fn ended_count(&self) -> usize {
        self.ended.len()
    }

    /// Replaces the grants of a source at a time. `change` is only called if a period begins or ends.
    pub(super) fn set(
        &mut self,
        source: Source,
        grants: Vec<HeldGrant>,
        at: Timestamp,
        change: &dyn Fn() -> Option<Authorship>,
    ) {
        let is_valid = |expires: Option<Timestamp>| expires.is_none_or(|expires| expires > at);
        let mut former = self.open.remove(&source).unwrap_or_default();
        let mut current = BTreeMap::new();
        let user = if let Source::User(user) = source { Some(user) } else { None };
        for held in grants.into_iter().filter(|held| is_valid(held.expires)) {
            let identity = held.identity();
            if current.contains_key(&identity) {
                continue;
            }
            let continues = former.get(&identity).is_some_and(|open| is_valid(open.expires));
            let period = match continues.then(|| former.remove(&identity)).flatten() {
                Some(open) => GrantPeriod { grant: held.grant, ..open.period },
                None => GrantPeriod { user, given: change(), ..GrantPeriod::since(held.grant, at) },
            };
            current.insert(identity, OpenPeriod { period, expires: held.expires });
        }
        for OpenPeriod { period, expires } in former.into_values() {
            self.add(match is_valid(expires) {
                true => GrantPeriod { until: Some(at), ended: change(), ..period },
                false => GrantPeriod { until: expires, ..period },
            });
        }
        if !current.is_empty() {
            self.open.insert(source, current);
        }
    }

    fn add(&mut self, period: GrantPeriod) {
        // A period without a length counts, because a request can have arrived between two changes with the same time.
        if period.from >= self.start || period.until.is_none_or(|until| until > self.start) {
            self.ended.push(period);
        }
    }

    /// Ends all periods, because nothing is known about the time from `from` to `until`.
    pub(super) fn add_gap(&mut self, from: Timestamp, until: Timestamp) {
        let sources: Vec<Source> = self.open.keys().cloned().collect();
        for source in sources {
            self.set(source, Vec::new(), from, &|| None);
        }
        let grant = AccessGrant::new(GrantKind::Unknown);
        self.add(GrantPeriod { until: Some(until.max(from)), ..GrantPeriod::since(grant, from) });
    }

    /// Moves what a wrong clock has dated later than this time back to it.
    pub(super) fn reset_time(&mut self, to: Timestamp) {
        let open = self.open.values_mut().flat_map(BTreeMap::values_mut).map(|open| &mut open.period);
        for period in self.ended.iter_mut().chain(open) {
            period.from = period.from.min(to);
            period.until = period.until.map(|until| until.min(to));
        }
    }

    /// Returns the periods that have begun by `end`, sorted by holder and time.
    pub(super) fn until(mut self, end: Timestamp) -> Vec<GrantPeriod> {
        for OpenPeriod { period, expires } in
            std::mem::take(&mut self.open).into_values().flat_map(BTreeMap::into_values)
        {
            self.add(GrantPeriod { until: expires, ..period });
        }
        let mut periods = self.ended;
        periods.retain(|period| period.from <= end);
        for period in periods.iter_mut().filter(|period| period.until > Some(end)) {
            period.until = None;
            period.ended = None;
        }
        for period in &mut periods {
            let addresses = period.user.and_then(|user| self.addresses.get(&user));
            if let Some((latest, former)) = addresses.and_then(|all| all.split_last()) {
                period.grant.who = Some(latest.clone());
                period.former_addresses = former.to_vec();
            }
        }
        sort::by(&mut periods, |a, b| {
            (&a.grant.who, a.from, &a.grant).cmp(&(&b.grant.who, b.from, &b.grant))
        });
        periods
    }
}
