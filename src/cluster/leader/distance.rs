//! Warns if the round trips between the voters are too long for the timing of elections.
//!
//! A node keeps its timing while it runs. [`crate::node::timing`] selects the one for its next start.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use pangolin_core::{ClusterState, NodeId, values::CollectMap};
use pangolin_raft::Timing;

use crate::node::{config::TimingChoice, timing::NodeTiming};

/// Round trips must be too long for this time before they count.
const LASTING: Duration = Duration::from_secs(30);

/// Since when the round trip to each voter has been too long.
#[derive(Debug, Default)]
pub(crate) struct Distance {
    far_since: BTreeMap<NodeId, Instant>,
}

impl Distance {
    /// Adds measurements. Returns the voters whose round trips have been too long for [`LASTING`].
    pub(crate) fn update(
        &mut self,
        timing: Timing,
        round_trips: impl IntoIterator<Item = (NodeId, Duration)>,
        now: Instant,
    ) -> Vec<(NodeId, Duration)> {
        let limit = timing.round_trip_max();
        let far: BTreeMap<NodeId, Duration> =
            round_trips.into_iter().filter(|(_, round_trip)| *round_trip > limit).collect_map();
        self.far_since.retain(|node, _| far.contains_key(node));
        far.into_iter()
            .filter(|(node, _)| now.duration_since(*self.far_since.entry(*node).or_insert(now)) >= LASTING)
            .collect()
    }
}

/// The remark for operators. None if the timing is suitable.
pub(super) fn advice(state: &ClusterState, timing: NodeTiming, far: &[(NodeId, Duration)]) -> Option<String> {
    if far.is_empty() {
        return None;
    }
    let named: Vec<String> = far
        .iter()
        .map(|(node, round_trip)| {
            let name =
                state.nodes().get(node).map_or_else(|| format!("node {node}"), |n| n.spec.name.to_string());
            format!("{name} {} ms", round_trip.as_millis())
        })
        .collect();
    // From this round trip on, a leader with `lan` no longer waits for the responses to its heartbeats.
    let is_urgent = far.iter().any(|(_, round_trip)| *round_trip >= Timing::lan().election_min);
    let remedy = match timing.choice {
        TimingChoice::Wan => {
            "unnecessary elections are possible, and no timing setting covers these distances"
        }
        TimingChoice::Lan if timing.is_configured => {
            "remove peer.timing = \"lan\" from the configuration of each node that has it, and restart the nodes one by one, to \
             avoid unnecessary elections"
        }
        TimingChoice::Lan if is_urgent => {
            "nodes without peer.timing use \"wan\" from their next start. Restart them one by one now, because changes can \
             fail at this distance"
        }
        TimingChoice::Lan => {
            "nodes without peer.timing use \"wan\" from their next start. Unnecessary elections are possible until then"
        }
    };
    Some(format!(
        "round trips from the leader exceed {} ms, the limit of the current election timing: {}; {remedy}",
        timing.times().round_trip_max().as_millis(),
        named.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_that_stay_far_away_are_reported() {
        let mut distance = Distance::default();
        let start = Instant::now();
        let mut at = |second: u64, round_trips: &[(u64, u64)]| {
            let measured = round_trips.iter().map(|(id, ms)| (NodeId(*id), Duration::from_millis(*ms)));
            let far = distance.update(Timing::lan(), measured, start + Duration::from_secs(second));
            far.into_iter().map(|(id, _)| id.0).collect::<Vec<_>>()
        };
        assert!(at(0, &[(2, 51), (3, 50)]).is_empty(), "it might be temporary");
        assert!(at(29, &[(2, 80), (3, 1)]).is_empty());
        assert_eq!(at(30, &[(2, 80), (3, 80)]), [2]);
        assert!(at(40, &[(2, 20), (3, 80)]).is_empty(), "node 2 has recovered");
        assert_eq!(at(60, &[(2, 80), (3, 80)]), [3], "the time of node 2 starts again");
    }

    #[test]
    fn the_remark_contains_nodes_times_and_the_remedy() {
        use TimingChoice::{Lan, Wan};
        let state = ClusterState::default();
        assert_eq!(advice(&state, NodeTiming { choice: Lan, is_configured: false }, &[]), None);
        for (choice, is_configured, millis, parts) in [
            (Lan, false, 83, ["50 ms", "node 7 83 ms", "from their next start", "possible until then"]),
            (Lan, false, 250, ["50 ms", "node 7 250 ms", "from their next start", "one by one now"]),
            (Lan, true, 83, ["50 ms", "node 7 83 ms", "remove peer.timing", "restart"]),
            (Wan, false, 450, ["400 ms", "node 7 450 ms", "are possible", "no timing setting covers"]),
        ] {
            let far = [(NodeId(7), Duration::from_millis(millis))];
            let text = advice(&state, NodeTiming { choice, is_configured }, &far).expect("an advice");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        }
    }
}
