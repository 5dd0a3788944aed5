//! Counts datagrams that are dropped because they are too long, and describes the counts of all nodes.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    ClusterState, Observations, ResourceId, TargetId, Timestamp, model::observation::DroppedDatagrams,
};
use parking_lot::Mutex;
use tracing::warn;

/// A count is reported until no datagram of its target was dropped for this time.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// The counts of this node by target, with the time of the last datagram. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct DropCounts(Arc<Mutex<BTreeMap<TargetId, (DroppedDatagrams, Instant)>>>);

impl DropCounts {
    /// Counts a datagram. Only the first one is logged.
    pub(super) fn add(&self, target: TargetId, reason: &str, now: Instant) {
        let mut counts = self.0.lock();
        let (dropped, last) = counts.entry(target).or_insert_with(|| {
            warn!(%target, reason, "dropped a datagram that is too long; `pangolinctl status` counts further ones");
            (DroppedDatagrams::default(), now)
        });
        dropped.count += 1;
        reason.clone_into(&mut dropped.reason);
        *last = now;
    }

    /// Returns the counts for a report, and removes expired ones.
    pub(crate) fn recent(&self, now: Instant) -> BTreeMap<TargetId, DroppedDatagrams> {
        let mut counts = self.0.lock();
        counts.retain(|_, (_, last)| now.saturating_duration_since(*last) < LIFETIME);
        counts.iter().map(|(target, (dropped, _))| (*target, dropped.clone())).collect()
    }
}

/// Returns a warning for each resource of which nodes have recently dropped datagrams.
#[must_use]
pub fn warnings(state: &ClusterState, seen: &Observations, now: Timestamp) -> BTreeMap<ResourceId, String> {
    let mut sums = BTreeMap::<ResourceId, (u64, &str)>::new();
    for (target, dropped) in seen.fresh(now).flat_map(|(_, report)| &report.dropped_datagrams) {
        let Some(target) = state.targets().get(target) else { continue };
        let (count, _) = sums.entry(target.resource).or_insert((0, &dropped.reason));
        *count = count.saturating_add(dropped.count);
    }
    let described = sums.into_iter().filter_map(|(id, (count, reason))| {
        let host = &state.resources().get(&id)?.host;
        Some((id, format!("UDP datagrams of {host} are too long, {count} dropped: {reason}")))
    });
    described.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_expires_after_its_last_datagram() {
        let counts = DropCounts::default();
        let start = Instant::now();
        counts.add(TargetId(1), "first", start);
        counts.add(TargetId(2), "other", start);
        counts.add(TargetId(1), "second", start + LIFETIME / 2);
        let expected = DroppedDatagrams { count: 2, reason: "second".to_owned() };
        assert_eq!(counts.recent(start + LIFETIME), BTreeMap::from([(TargetId(1), expected)]));
        assert_eq!(counts.recent(start + 2 * LIFETIME), BTreeMap::new());
    }
}
