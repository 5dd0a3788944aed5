//! Decides when to raise the feature level of the cluster automatically.

use std::time::Duration;

use crate::{
    model::{Actor, Body, Cause, Command, Fence, observation::Observations, record::Leadership},
    state::ClusterState,
    values::{
        Timestamp,
        feature::{self, FeatureLevel},
    },
};

/// Time for which every node must support a level before it is raised automatically. Until then, an operator can return
/// to the previous version. During a rolling upgrade, only level 3 is raised automatically.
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
    // Settings can't change below this level.
    let is_returning = state.upgrade().is_some_and(|upgrade| upgrade.rollback);
    if state.feature_level() < feature::THIRD && level >= feature::THIRD && reported && !is_returning {
        let reason =
            format!("all nodes support feature level {}, which changes of settings need", feature::THIRD);
        return Some(command(reason, Body::FeatureLevelRaised(feature::THIRD)));
    }
    (level > state.feature_level() && stable && reported && state.upgrade().is_none()).then(|| {
        let hours = LEVEL_STABLE.as_secs() / 3600;
        let reason = format!("all nodes have supported feature level {level} for {hours} hours");
        command(reason, Body::FeatureLevelRaised(level))
    })
}
