//! Counts and logs the visitors that this process refuses at a [`Limit`].
//!
//! The record belongs to the process, so that the code at a limit needs nothing but [`LimitRefusal::record`]. The metrics of a node read
//! [`totals`], and its reports contain [`recent`].

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

pub use pangolin_core::model::capacity::{Limit, LimitScope};
use pangolin_core::model::capacity::{LimitDescription, ReachedLimit};
use parking_lot::Mutex;

/// How long a limit is reported after its last refusal.
pub const REFUSAL_LIFETIME: Duration = Duration::from_secs(60);
/// Shortest time between two lines in the log about one limit.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Most resources or targets that are reported for one limit. Further ones are only counted.
const SCOPES_MAX: usize = 32;

static REFUSALS: Mutex<Refusals> = Mutex::new(Refusals(BTreeMap::new()));

/// One refusal at a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "call `record`"]
pub struct LimitRefusal {
    limit: Limit,
    scope: LimitScope,
    value: Option<u64>,
    client: Option<IpAddr>,
}

impl LimitRefusal {
    /// Returns a refusal at a limit of the whole node.
    pub fn at(limit: Limit) -> Self {
        Self { limit, scope: LimitScope::Node, value: None, client: None }
    }

    /// Adds the value of the limit.
    pub fn value(self, value: impl TryInto<u64>) -> Self {
        Self { value: value.try_into().ok(), ..self }
    }

    /// Names the resource or target to which the limit belongs.
    pub fn scope(self, scope: LimitScope) -> Self {
        Self { scope, ..self }
    }

    /// Names the client, if the limit depends on its address.
    pub fn client(self, client: impl Into<IpAddr>) -> Self {
        Self { client: Some(client.into().to_canonical()), ..self }
    }

    /// Counts the refusal, reports its limit from now on, and logs it at a limited rate.
    pub fn record(self) {
        let Some(count) = REFUSALS.lock().add(self, Instant::now()) else { return };
        let LimitDescription { refused, remedy, .. } = self.limit.description();
        let client = self.client.map(tracing::field::display);
        tracing::warn!(
            limit = self.limit.name(),
            value = self.value,
            client,
            count,
            remedy,
            "refusing {refused}"
        );
    }
}

/// Returns the number of refusals at each limit since the start of the process.
pub fn totals() -> Vec<(Limit, u64)> {
    let refusals = REFUSALS.lock();
    Limit::ALL.iter().map(|limit| (*limit, refusals.0.get(limit).map_or(0, |record| record.total))).collect()
}

/// Returns the limits with a refusal within [`REFUSAL_LIFETIME`].
pub fn recent() -> Vec<ReachedLimit> {
    REFUSALS.lock().recent(Instant::now())
}

#[derive(Default)]
struct Refusals(BTreeMap<Limit, LimitRecord>);

#[derive(Default)]
struct LimitRecord {
    total: u64,
    unlogged: u64,
    logged_at: Option<Instant>,
    last: BTreeMap<LimitScope, (Instant, LimitRefusal)>,
}

impl Refusals {
    /// Returns the number of refusals since the last line in the log, if another line is due.
    fn add(&mut self, refusal: LimitRefusal, now: Instant) -> Option<u64> {
        let record = self.0.entry(refusal.limit).or_default();
        record.total += 1;
        record.unlogged += 1;
        if record.last.len() < SCOPES_MAX || record.last.contains_key(&refusal.scope) {
            record.last.insert(refusal.scope, (now, refusal));
        }
        if record.logged_at.is_some_and(|at| now < at + LOG_INTERVAL) {
            return None;
        }
        record.logged_at = Some(now);
        Some(std::mem::take(&mut record.unlogged))
    }

    fn recent(&mut self, now: Instant) -> Vec<ReachedLimit> {
        let mut reached = Vec::new();
        for record in self.0.values_mut() {
            record.last.retain(|_, (at, _)| now < *at + REFUSAL_LIFETIME);
            reached.extend(record.last.values().map(|&(_, LimitRefusal { limit, scope, value, client })| {
                ReachedLimit { name: limit.name().to_owned(), scope, value, client }
            }));
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::ResourceId;

    use super::*;

    #[test]
    fn refusals_are_all_counted_seldom_logged_and_reported_until_they_stop() {
        let mut refusals = Refusals::default();
        let start = Instant::now();
        let refusal = LimitRefusal::at(Limit::Connections).value(8);
        let seconds = (0..=120).map(|second| start + Duration::from_secs(second));
        let logged: Vec<u64> = seconds.filter_map(|now| refusals.add(refusal, now)).collect();
        assert_eq!(logged, [1, 60, 60]);

        let end = start + Duration::from_secs(120) + REFUSAL_LIFETIME;
        let reached = ReachedLimit {
            name: "connections".into(),
            scope: LimitScope::Node,
            value: Some(8),
            client: None,
        };
        assert_eq!(refusals.recent(end - Duration::from_secs(1)), [reached]);
        assert_eq!(refusals.recent(end), []);
        assert_eq!(refusals.0[&Limit::Connections].total, 121);
    }

    #[test]
    fn many_resources_at_one_limit_do_not_hide_another_limit() {
        let mut refusals = Refusals::default();
        let now = Instant::now();
        for id in 0..1000 {
            refusals.add(
                LimitRefusal::at(Limit::PortConnections).scope(LimitScope::Resource(ResourceId(id))),
                now,
            );
        }
        refusals.add(LimitRefusal::at(Limit::OpenFiles), now);
        assert_eq!(refusals.recent(now).len(), SCOPES_MAX + 1);
    }
}
