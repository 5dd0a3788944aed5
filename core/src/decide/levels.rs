//! Decides when to finish an upgrade and raise the feature level of the cluster automatically.

use std::time::Duration;

use super::floor;
use crate::{
    model::{
        Actor, Body, Cause, Command, Fence, UpgradeChange,
        observation::Observations,
        record::{Leadership, Upgrade, UpgradeStep},
    },
    state::ClusterState,
    values::{
        Timestamp,
        feature::{FLOOR, FeatureLevel},
    },
};

/// Time after the upgrade of the last node until the upgrade is finished automatically. Until then, an operator can return to the
/// previous version.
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
    if let Some(raise) = floor::raise(state) {
        return Some(command(format!("all nodes support feature level {FLOOR}, which changes need"), raise));
    }
    if !stable || !reported {
        return None;
    }
    let hours = LEVEL_STABLE.as_secs() / 3600;
    if let Some(upgrade) = state.upgrade() {
        let step = next_step_to_finish(state, upgrade, level, now)?;
        return Some(command(format!("the last node was upgraded {hours} hours ago"), Body::Upgrade(step)));
    }
    (level > state.feature_level()).then(|| {
        let reason = format!("all nodes have supported feature level {level} for {hours} hours");
        command(reason, Body::FeatureLevelRaised(level))
    })
}

/// Returns the next step that ends an `upgrade run`, after all nodes have supported `level` for [`LEVEL_STABLE`].
fn next_step_to_finish(
    state: &ClusterState,
    upgrade: &Upgrade,
    level: FeatureLevel,
    now: Timestamp,
) -> Option<UpgradeChange> {
    if upgrade.rollback || now.since(upgrade.started_at) < LEVEL_STABLE {
        return None;
    }
    let is_open = |id: &&_| upgrade.nodes.get(*id).is_some_and(|node| node.step != UpgradeStep::Done);
    let open = state.nodes().keys().find(is_open);
    if level > state.feature_level() {
        // The new level shows that an operator has upgraded the remaining nodes after an interrupted run.
        return Some(open.map_or(UpgradeChange::Finished, |id| UpgradeChange::NodeDone(*id)));
    }
    // Between versions with the same level, only the end of its drain shows when a node was upgraded.
    let is_due =
        open.is_none() && state.nodes().values().all(|node| now.since(node.admin_at) >= LEVEL_STABLE);
    is_due.then_some(UpgradeChange::Finished)
}
