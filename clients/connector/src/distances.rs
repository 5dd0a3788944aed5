//! Decides when to report the latencies to the nodes. Pure.

use std::{collections::BTreeMap, time::Duration};

use pangolin_core::NodeId;
use pangolin_tunnel::control::messages::PingResult;

/// Round-trip times by node.
pub type Distances = BTreeMap<NodeId, Duration>;

/// A latency counts as unchanged if it differs by no more than this …
const TOLERANCE: Duration = Duration::from_millis(5);
/// … or by no more than this fraction of the reported value.
const TOLERANCE_PARTS: u32 = 5;

/// Whether `current` contains a new node or a significantly different latency. Missing nodes don't matter.
#[must_use]
pub fn has_changed(reported: &Distances, current: &Distances) -> bool {
    current.iter().any(|(node, current)| {
        reported.get(node).is_none_or(|reported| {
            let difference = current.abs_diff(*reported);
            difference > TOLERANCE && difference > *reported / TOLERANCE_PARTS
        })
    })
}

/// Converts latencies to the format of the control channel.
#[must_use]
pub fn ping_results(distances: &Distances) -> Vec<PingResult> {
    let result = |(node, latency): (&NodeId, &Duration)| PingResult {
        exit_node_id: node.0,
        latency_ms: (latency.as_secs_f64() * 10_000.0).round() / 10.0,
        error: None,
    };
    distances.iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn distances(pairs: &[(u64, u64)]) -> Distances {
        pairs.iter().map(|(node, ms)| (NodeId(*node), Duration::from_millis(*ms))).collect()
    }

    #[test]
    fn only_significant_differences_are_reported() {
        type Pairs = &'static [(u64, u64)];
        let cases: [(&str, Pairs, Pairs, bool); 9] = [
            ("no latencies", &[], &[], false),
            ("the first", &[], &[(1, 10)], true),
            ("the same", &[(1, 10)], &[(1, 10)], false),
            ("one more", &[(1, 10)], &[(1, 10), (2, 10)], true),
            ("one less", &[(1, 10), (2, 10)], &[(1, 10)], false),
            ("a large part of a short latency", &[(1, 10)], &[(1, 15)], false),
            ("a larger difference", &[(1, 10)], &[(1, 16)], true),
            ("a small part of a long latency", &[(1, 100)], &[(1, 120)], false),
            ("nearer", &[(1, 100)], &[(1, 79)], true),
        ];
        for (what, reported, current, expected) in cases {
            assert_eq!(has_changed(&distances(reported), &distances(current)), expected, "{what}");
        }
    }

    #[test]
    fn latencies_are_reported_in_milliseconds() {
        let results = ping_results(&BTreeMap::from([(NodeId(2), Duration::from_micros(11_349))]));
        assert_eq!((results[0].exit_node_id, results[0].latency_ms), (2, 11.3));
    }
}
