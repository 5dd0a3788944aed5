//! Usage: sums of requests, bytes, errors and latencies.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{LoggedRequest, RequestOutcome};
use crate::values::{NodeId, ResourceId, SiteId, TargetId, Timestamp};

/// Upper bounds of the buckets for latencies, in milliseconds. One more bucket has no bound. Postgres stores the buckets, so
/// never change them.
pub const LATENCY_BOUNDS_MS: [u64; 23] = [
    1, 2, 3, 5, 7, 10, 15, 20, 30, 50, 75, 100, 150, 200, 300, 500, 750, 1000, 2000, 5000, 10_000, 30_000,
    60_000,
];

/// The sums of some requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Requests, connections and UDP flows.
    pub requests: u64,
    /// Those that have failed, or have a status of 500 or above.
    pub errors: u64,
    /// Those that the edge has refused.
    pub refused: u64,
    /// Bytes from clients.
    pub bytes_in: u64,
    /// Bytes to clients.
    pub bytes_out: u64,
    /// Number of responses of targets in each bucket of [`LATENCY_BOUNDS_MS`]. Empty buckets at the end can be missing.
    pub latency: Vec<u64>,
}

impl Counts {
    /// Adds a request.
    pub fn count(&mut self, request: &LoggedRequest) {
        self.requests += 1;
        self.errors += u64::from(request.is_error());
        self.refused += u64::from(request.outcome == RequestOutcome::Refused);
        self.bytes_in = self.bytes_in.saturating_add(request.bytes_in);
        self.bytes_out = self.bytes_out.saturating_add(request.bytes_out);
        // Refusals are fast, and would hide a slow application.
        if let Some(latency) = request.latency_us.filter(|_| request.target.is_some()) {
            let bucket = LATENCY_BOUNDS_MS.partition_point(|bound| bound * 1000 < latency);
            self.latency.resize(self.latency.len().max(bucket + 1), 0);
            self.latency[bucket] += 1;
        }
    }

    /// Adds other sums.
    pub fn merge(&mut self, other: &Self) {
        self.latency.resize(self.latency.len().max(other.latency.len()), 0);
        let sums = [
            (&mut self.requests, &other.requests),
            (&mut self.errors, &other.errors),
            (&mut self.refused, &other.refused),
            (&mut self.bytes_in, &other.bytes_in),
            (&mut self.bytes_out, &other.bytes_out),
        ];
        for (own, other) in sums.into_iter().chain(self.latency.iter_mut().zip(&other.latency)) {
            *own = own.saturating_add(*other);
        }
    }

    /// Estimates the latency that `percent` of the responses do not exceed, in microseconds. `None` without responses.
    #[must_use]
    pub fn latency_us(&self, percent: u8) -> Option<u64> {
        let buckets = || self.latency.iter().map(|count| u128::from(*count));
        // In hundredths of a response.
        let mut rank = buckets().sum::<u128>() * u128::from(percent);
        let bound =
            |bucket: usize| u128::from(LATENCY_BOUNDS_MS[bucket.min(LATENCY_BOUNDS_MS.len() - 1)]) * 1000;
        for (bucket, count) in buckets().enumerate().filter(|(_, count)| *count > 0) {
            if rank <= count * 100 {
                let lower = bucket.checked_sub(1).map_or(0, bound);
                return (lower + (bound(bucket) - lower) * rank / (count * 100)).try_into().ok();
            }
            rank -= count * 100;
        }
        None
    }
}

/// What a node counts separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsageKey {
    /// `None`: the name is not published.
    pub resource: Option<ResourceId>,
    /// `None`: no target was tried.
    pub target: Option<(TargetId, SiteId)>,
}

/// The length of the periods in a time series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// A minute.
    Minute,
    /// An hour.
    Hour,
    /// A day in UTC.
    Day,
}

impl Step {
    /// Returns the length in milliseconds.
    #[must_use]
    pub const fn millis(self) -> u64 {
        match self {
            Self::Minute => 60_000,
            Self::Hour => 3_600_000,
            Self::Day => 86_400_000,
        }
    }

    /// Returns the start of the period that contains a time.
    #[must_use]
    pub const fn start_of(self, time: Timestamp) -> Timestamp {
        Timestamp(time.0 - time.0 % self.millis())
    }
}

/// The kind of object for which usage is summed up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grouping {
    /// Resources.
    Resource,
    /// Sites.
    Site,
    /// Targets.
    Target,
    /// The nodes that have received the requests.
    Node,
}

impl Grouping {
    /// All groupings.
    pub const ALL: [Self; 4] = [Self::Resource, Self::Site, Self::Target, Self::Node];

    /// Returns the name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Resource => "resource",
            Self::Site => "site",
            Self::Target => "target",
            Self::Node => "node",
        }
    }
}

/// Selects usage, and how it is summed up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageFilter {
    /// Only these resources.
    pub resources: Option<BTreeSet<ResourceId>>,
    /// Only this site.
    pub site: Option<SiteId>,
    /// Only periods that start at this time or later.
    pub from: Timestamp,
    /// Only periods that start before this time.
    pub until: Timestamp,
    /// The periods of the series.
    pub step: Step,
    /// The groups.
    pub by: Grouping,
}

/// Usage that has passed a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageSums {
    /// By ID of the object. 0: requests without such an object.
    pub groups: BTreeMap<u64, Counts>,
    /// By start of the period.
    pub series: BTreeMap<Timestamp, Counts>,
}

impl UsageSums {
    /// Adds what a node has counted in the period that begins at `start`, if it passes the filter.
    pub fn add(
        &mut self,
        filter: &UsageFilter,
        (node, start, key): (NodeId, Timestamp, UsageKey),
        counts: &Counts,
    ) {
        let (target, site) = key.target.unzip();
        if !(filter.from..filter.until).contains(&start)
            || filter.site.is_some_and(|wanted| site != Some(wanted))
            || filter.resources.as_ref().is_some_and(|all| key.resource.is_none_or(|id| !all.contains(&id)))
        {
            return;
        }
        let group = match filter.by {
            Grouping::Resource => key.resource.unwrap_or_default().0,
            Grouping::Site => site.unwrap_or_default().0,
            Grouping::Target => target.unwrap_or_default().0,
            Grouping::Node => node.0,
        };
        self.groups.entry(group).or_default().merge(counts);
        self.series.entry(filter.step.start_of(start)).or_default().merge(counts);
    }

    /// Adds other sums.
    pub fn merge(&mut self, other: &Self) {
        for (group, counts) in &other.groups {
            self.groups.entry(*group).or_default().merge(counts);
        }
        for (start, counts) in &other.series {
            self.series.entry(*start).or_default().merge(counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{model::request_log::Protocol, values::EdgeRequestId};

    fn counted(latencies_ms: impl IntoIterator<Item = u64>) -> Counts {
        let mut counts = Counts::default();
        for latency in latencies_ms {
            counts.count(&LoggedRequest {
                latency_us: Some(latency * 1000),
                target: Some((TargetId(1), SiteId(2))),
                ..LoggedRequest::new(EdgeRequestId([0; 16]), None, Protocol::Http, [192, 0, 2, 1].into())
            });
        }
        counts
    }

    #[test]
    fn latencies_are_estimated_within_their_bucket() {
        for (counts, median, p95) in [
            (counted([]), None, None),
            (counted(1..=100), Some(50_000), Some(95_000)),
            (counted([40]), Some(40_000), Some(49_000)),
            (counted([600_000]), Some(60_000_000), Some(60_000_000)),
        ] {
            assert_eq!((counts.latency_us(50), counts.latency_us(95)), (median, p95), "{counts:?}");
        }
    }

    #[test]
    fn merged_counts_equal_those_of_all_requests() {
        let mut counts = counted(1..=10);
        counts.merge(&counted(11..=100));
        assert_eq!(counts, counted(1..=100));
    }
}
