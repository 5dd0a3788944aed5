//! Decides which version the nodes must reach, and what each one needs for that. Pure functions.
//!
//! Operators can install another version on any node, before an upgrade or between two runs. So the recorded step of a node does
//! not prove its version. These functions compare the version that each node reports with a [`Target`]. The target of an upgrade
//! is unknown at first, because only the `--replace` command contains it. The first upgraded node shows it.

#[cfg(test)]
mod tests;

use pangolin_core::{NodeId, model::record::UpgradeStep};
use pangolin_wire::{ClusterStatus, NodeStatus, UpgradeNodeStatus};

use super::order::{ExpectedVersion, find_service_problem};

/// The position of a version among others, from old to new. A suffix marks a later build with the same numbers.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    numbers: Vec<u64>,
    text: String,
}

impl Rank {
    pub(super) fn of(version: &str) -> Self {
        let release = version.split(['-', '+', '~']).next().unwrap_or_default();
        let numbers = release.split('.').map(|number| number.parse().unwrap_or(0)).collect();
        Self { numbers, text: version.to_owned() }
    }
}

/// The version that all nodes must run at the end of an upgrade or a rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) version: String,
    /// Where it comes from. It follows the word "which" in messages.
    reason: String,
}

impl Target {
    /// The version of an upgraded node.
    pub(super) fn of(node: &NodeStatus) -> Self {
        Self { version: node.version.clone(), reason: format!("node {} runs", node.name) }
    }
}

/// What an upgrade or a rollback does with a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// The node already runs the right version, and is only recorded as done.
    Skip,
    /// The node is drained, and the commands run. Without an expected version, it can keep its current one.
    Replace(Option<ExpectedVersion>),
}

/// Returns the record of a node in the current upgrade. None if there is no upgrade, or if the node has joined later.
pub(super) fn find_record(status: &ClusterStatus, id: NodeId) -> Option<&UpgradeNodeStatus> {
    status.upgrade.as_ref()?.nodes.iter().find(|record| record.node_id == id)
}

/// Returns the step of a node in the current upgrade.
pub(super) fn find_step(status: &ClusterStatus, id: NodeId) -> Option<UpgradeStep> {
    find_record(status, id).map(|record| record.step)
}

/// Whether the nodes run different versions.
pub(super) fn is_mixed(status: &ClusterStatus) -> bool {
    status.nodes.windows(2).any(|pair| pair[0].version != pair[1].version)
}

/// Whether all nodes run the same version, whose features are not enabled yet. So they were upgraded recently.
pub(super) fn awaits_finish(status: &ClusterStatus) -> bool {
    !is_mixed(status) && status.common_level > status.feature_level
}

/// Whether a node has got another version during the upgrade. A return to the earlier version of other nodes does not count.
fn has_changed(status: &ClusterStatus, node: &NodeStatus) -> bool {
    let Some(record) = find_record(status, node.id) else { return false };
    let mut records = status.upgrade.iter().flat_map(|upgrade| &upgrade.nodes);
    let has_returned = Rank::of(&node.version) < Rank::of(&record.from_version)
        && records.any(|other| other.from_version == node.version);
    node.version != record.from_version && !has_returned
}

/// Returns the target of the current upgrade or rollback. None if no node shows it yet.
pub(super) fn find_target(status: &ClusterStatus) -> Option<Target> {
    let upgrade = status.upgrade.as_ref()?;
    if upgrade.rollback {
        // Nodes with a later one were upgraded by hand before the start.
        let oldest = upgrade.nodes.iter().min_by_key(|record| Rank::of(&record.from_version))?;
        let reason = "the cluster ran before".to_owned();
        return Some(Target { version: oldest.from_version.clone(), reason });
    }
    let at_step =
        |step: UpgradeStep| status.nodes.iter().filter(move |node| find_step(status, node.id) == Some(step));
    let done = at_step(UpgradeStep::Done).filter(|node| has_changed(status, node));
    let is_ahead = |node: &NodeStatus| {
        status.nodes.iter().any(|other| Rank::of(&other.version) < Rank::of(&node.version))
    };
    // If the interrupted node does not work, the operator might install yet another version.
    let interrupted = at_step(UpgradeStep::UnderWay)
        .find(|node| find_service_problem(node).is_none() && (has_changed(status, node) || is_ahead(node)));
    let shows_that_all_are_upgraded = |node: &&NodeStatus| {
        let Some(record) = find_record(status, node.id) else { return false };
        let is_newer = Rank::of(&node.version) > Rank::of(&record.from_version);
        let is_accepted = record.step == UpgradeStep::Done && awaits_finish(status);
        let is_repairing = record.step == UpgradeStep::UnderWay;
        !is_mixed(status) && !is_repairing && (is_newer || is_accepted)
    };
    let upgraded = done.max_by_key(|node| Rank::of(&node.version)).or(interrupted);
    upgraded.or_else(|| status.nodes.iter().find(shows_that_all_are_upgraded)).map(Target::of)
}

/// Decides what to do with a node that is not done.
pub(super) fn choose_task(status: &ClusterStatus, node: &NodeStatus, target: Option<&Target>) -> Task {
    let interrupted = find_record(status, node.id).filter(|record| record.step == UpgradeStep::UnderWay);
    let Some(target) = target else {
        return Task::Replace(match interrupted.filter(|_| has_changed(status, node)) {
            Some(record) => Some(ExpectedVersion::OtherThan(record.from_version.clone())),
            // Only the commands can show whether there is an even newer version.
            None if awaits_finish(status) => None,
            None => Some(ExpectedVersion::OtherThan(node.version.clone())),
        });
    };
    // The interrupted upgrade might have installed the new program without a restart, so a rollback must replace it.
    let is_rollback = status.upgrade.as_ref().is_some_and(|upgrade| upgrade.rollback);
    let needs_repair = interrupted.is_some() && (is_rollback || find_service_problem(node).is_some());
    if node.version == target.version && !needs_repair {
        return Task::Skip;
    }
    Task::Replace(Some(ExpectedVersion::Exactly(target.version.clone(), target.reason.clone())))
}
