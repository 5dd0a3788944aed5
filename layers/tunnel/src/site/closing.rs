//! Which tunnels are closing, and whether their nodes still have flows in them. Pure: the caller passes the time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use pangolin_core::NodeId;

use crate::probe::Activity;

/// A tunnel is unused when its node has reported no flow for this time. Its kernel can still be sending the last bytes.
const UNUSED_AFTER: Duration = Duration::from_secs(2);

/// What the site and its task share about the use of the tunnels.
#[derive(Default)]
pub(super) struct TunnelUse {
    /// The nodes that must open no more flows.
    pub(super) closing: BTreeSet<NodeId>,
    /// Whether a spare connector waits for the loss of these tunnels.
    pub(super) has_spare: bool,
    /// The nodes whose last response was that of a crowded one.
    pub(super) crowded: BTreeSet<NodeId>,
    /// The nodes with flows, each with the time of its last report of one.
    used: BTreeMap<NodeId, Instant>,
}

impl TunnelUse {
    /// Records the response to an ordinary probe. Without responses, the last state remains.
    pub(super) fn record_response(&mut self, node: NodeId, activity: Activity, now: Instant) {
        if activity == Activity::InUse {
            self.used.insert(node, now);
        } else if self.used.get(&node).is_some_and(|at| now >= *at + UNUSED_AFTER) {
            self.used.remove(&node);
        }
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.used.remove(&node);
        self.crowded.remove(&node);
    }

    pub(super) fn has_flows(&self, node: NodeId) -> bool {
        self.used.contains_key(&node)
    }
}

#[test]
fn a_tunnel_has_flows_until_its_node_has_reported_none_for_a_while() {
    let start = Instant::now();
    let mut tunnels = TunnelUse::default();
    for (ms, activity, expected) in [
        (0, Activity::Unknown, false),
        (250, Activity::InUse, true),
        (500, Activity::Unknown, true),
        (2250, Activity::Idle, false),
    ] {
        tunnels.record_response(NodeId(1), activity, start + Duration::from_millis(ms));
        assert_eq!(tunnels.has_flows(NodeId(1)), expected, "at {ms} ms");
    }
}
