//! Decides when to raise the feature level of the cluster automatically.

use std::time::Duration;

use crate::{
    cluster::observation::Observations,
    command::{Actor, Body, Cause, Command, Fence},
    feature::FeatureLevel,
    record::Leadership,
    state::ClusterState,
    time::Timestamp,
};

/// Time for which every node must support a level before it is raised automatically. Until then, an operator can return
/// to the previous version. The level is never raised automatically during a rolling upgrade.
pub const LEVEL_STABLE: Duration = Duration::from_secs(24 * 3600);

/// Returns the highest level that every node supports, according to the state and to current reports.
#[must_use]
pub fn common_level(state: &ClusterState, seen: &Observations, now: Timestamp) -> FeatureLevel {
    let committed = state.nodes().values().map(|node| node.spec.feature_level);
    let running = seen
        .fresh(now)
        .filter(|(id, _)| state.nodes().contains_key(id))
        .map(|(_, report)| report.feature_level);
    committed.chain(running).min().unwrap_or_default()
}

pub(super) fn decide(
    state: &ClusterState,
    seen: &Observations,
    leadership: Leadership,
    now: Timestamp,
) -> Option<Command> {
    let command = |reason: String, body| Command {
        request: None,
        at: now,
        cause: Cause::new(Actor::Leader(leadership.node), reason),
        fence: Fence::Term(leadership.term),
        body,
    };
    let level = common_level(state, seen, now);
    let stable = state.nodes().values().all(|node| now.since(node.level_since) >= LEVEL_STABLE);
    // Nodes without a current report might run another version.
    let reported = state.nodes().keys().all(|id| seen.fresh(now).any(|(reporter, _)| reporter == *id));
    (level > state.feature_level() && stable && reported && state.upgrade().is_none()).then(|| {
        let hours = LEVEL_STABLE.as_secs() / 3600;
        let reason = format!("all nodes have supported feature level {level} for {hours} hours");
        command(reason, Body::FeatureLevelRaised(level))
    })
}
