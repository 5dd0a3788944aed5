//! A histogram of the latencies of each resource since this node has started, for metrics.

use std::{collections::BTreeMap, time::Duration};

use pangolin_core::{ClusterState, ResourceId};
use pangolin_edge::FinishedRequest;

/// Upper bounds of the buckets, in milliseconds: the defaults of Prometheus' libraries, and two for slow applications.
const BOUNDS_MS: [u64; 13] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000];

/// The times until the responses to requests began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latencies {
    /// The responses above the last bound are only in `count`.
    buckets: [u64; BOUNDS_MS.len()],
    count: u64,
    sum: Duration,
}

impl Latencies {
    /// Adds a response.
    pub fn add(&mut self, latency: Duration) {
        let bucket = BOUNDS_MS.partition_point(|bound| Duration::from_millis(*bound) < latency);
        if let Some(count) = self.buckets.get_mut(bucket) {
            *count += 1;
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(latency);
    }

    /// Returns each bound, with the number of responses that took at most as long.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        BOUNDS_MS.into_iter().zip(self.buckets).scan(0, |total, (bound, count)| {
            *total += count;
            Some((Duration::from_millis(bound), *total))
        })
    }

    /// Returns the number of responses.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the sum of their latencies.
    #[must_use]
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

/// Adds the requests that have ended to the histograms of their resources. A new histogram removes those of deleted resources.
pub(super) fn count<'a>(
    all: &mut BTreeMap<ResourceId, Latencies>,
    state: &ClusterState,
    requests: impl Iterator<Item = &'a FinishedRequest>,
) {
    let before = all.len();
    // Requests without a target are refusals, which are fast, and would hide a slow application.
    for request in requests.filter(|request| !request.is_open && request.entry.target.is_some()) {
        if let Some((resource, latency)) = request.entry.resource.zip(request.entry.latency_us) {
            all.entry(resource).or_default().add(Duration::from_micros(latency));
        }
    }
    if all.len() > before {
        all.retain(|id, _| state.resources().contains_key(id));
    }
}
