//! Decides which nodes are up and which are down.
//!
//! *Suspect* is the immediate decision of one node, and affects only its own connections. *Down* is committed here,
//! with hysteresis, if a majority of the reporting nodes agrees. It affects DNS and new placements only. A node that
//! fails repeatedly must be reachable for longer each time before it is up again, as long as enough other nodes are up.

use std::time::Duration;

use crate::{
    model::{
        Actor, Body, Cause, Command, Fence,
        observation::Observations,
        record::{AdminState, Leadership, Node, NodeHealth, NodeRole},
    },
    state::ClusterState,
    values::{NodeId, Timestamp},
};

/// A node is down if a majority could not reach it for this time.
pub const DOWN_AFTER: Duration = Duration::from_millis(1500);
/// A node without flapping is up again if a majority has reached it for this time.
pub const UP_AFTER: Duration = Duration::from_millis(2000);
/// Maximum time for which a node must be reachable before it is up again, no matter how often it has flapped.
pub const UP_AFTER_MAX: Duration = Duration::from_secs(120);

/// Returns the time for which a node must be reachable before it is up again. It doubles with each flap.
#[must_use]
pub fn up_after(node: &Node) -> Duration {
    UP_AFTER.saturating_mul(1 << node.flaps.min(16)).min(UP_AFTER_MAX)
}

/// Returns whether at least half of the active data nodes are up, so that the cluster can work without a flapping one.
fn can_spare_one(state: &ClusterState) -> bool {
    let data = || state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
    let wanted = data().filter(|node| node.admin == AdminState::Active).count();
    data().filter(|node| node.in_service()).count() * 2 >= wanted
}

pub(super) fn decide(
    state: &ClusterState,
    seen: &Observations,
    leadership: Leadership,
    now: Timestamp,
) -> Vec<Command> {
    let damping = can_spare_one(state);
    state
        .nodes()
        .values()
        .filter_map(|node| decide_node(state, node, seen, leadership, damping, now))
        .collect()
}

fn decide_node(
    state: &ClusterState,
    node: &Node,
    seen: &Observations,
    leadership: Leadership,
    damping: bool,
    now: Timestamp,
) -> Option<Command> {
    let wanted = match node.verdict {
        NodeHealth::Up => NodeHealth::Down,
        NodeHealth::Down => NodeHealth::Up,
    };
    let (alive, patience) = match wanted {
        NodeHealth::Up => (true, if damping { up_after(node) } else { UP_AFTER }),
        NodeHealth::Down => (false, DOWN_AFTER),
    };
    let reporters: Vec<(NodeId, Option<Duration>)> = seen
        .fresh(now)
        .filter(|(reporter, _)| *reporter != node.id)
        .filter_map(|(reporter, report)| {
            let seen = report.peers.get(&node.id)?;
            let time = report.at.since(seen.since);
            Some((reporter, (seen.alive == alive && time >= patience).then_some(time)))
        })
        .collect();
    let agreeing: Vec<(NodeId, Duration)> =
        reporters.iter().filter_map(|(id, time)| Some((*id, (*time)?))).collect();
    // The node's own report: none, running, or not serving.
    let report = seen.fresh(now).find(|(reporter, _)| *reporter == node.id).map(|(_, report)| report);
    let has_lost_entries = report.is_some_and(|report| report.has_lost_entries);
    let own = report.map(|report| report.stopping || has_lost_entries);
    let majority = agreeing.len() * 2 > reporters.len();
    // The nodes that should report. A leader that was suspended for a moment has only its own report at first, and must
    // not decide alone.
    let witnesses = state
        .nodes()
        .values()
        .filter(|other| other.id != node.id)
        .filter(|other| other.verdict == NodeHealth::Up || other.id == leadership.node)
        .count();
    let enough = agreeing.len() * 2 > witnesses;
    let agreed = match wanted {
        NodeHealth::Up => own == Some(false) && majority,
        // The followers know that the leader is alive, even if their reports are missing.
        NodeHealth::Down => node.id != leadership.node && (own == Some(true) || (majority && enough)),
    };
    if !agreed {
        return None;
    }
    let reason = match wanted {
        NodeHealth::Down if has_lost_entries => "it has lost entries of its log".to_owned(),
        NodeHealth::Down if own == Some(true) => "it is shutting down".to_owned(),
        _ => {
            let names: Vec<String> =
                agreeing.iter().map(|(id, _)| state.node_name(*id).to_string()).collect();
            let longest = agreeing.iter().map(|(_, time)| *time).max().unwrap_or_default();
            let reached = if wanted == NodeHealth::Up { "reached" } else { "not reached" };
            let damped = match damping {
                _ if wanted == NodeHealth::Down || node.flaps == 0 => "",
                // A first restart soon after a node has joined also counts as a flap.
                true if node.flaps == 1 => "; that long because it had been up for only a short time",
                false if node.flaps == 1 => "",
                true => "; that long because it goes down repeatedly",
                false => "; not longer although it goes down repeatedly, because too few other nodes are up",
            };
            format!(
                "{reached} for {:.1} s by {} ({} of {} nodes that report on it){damped}",
                longest.as_secs_f32(),
                names.join(", "),
                agreeing.len(),
                reporters.len(),
            )
        }
    };
    Some(Command {
        request: None,
        at: now,
        cause: Cause::new(Actor::Leader(leadership.node), reason),
        fence: Fence::Term(leadership.term),
        body: Body::NodeVerdict { node: node.id, verdict: wanted },
    })
}
