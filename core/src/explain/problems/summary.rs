//! The first sentence of `status`, and the state of each application and node.

mod node_state;

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::node_state::{NodeEntry, NodeState};
use super::{Situation, what_if::Tolerance};
use crate::{
    model::{
        problems::{ClusterProblem, Severity},
        record::Resource,
    },
    values::{ResourceId, counted, list_in_words, sort},
};

/// What the leader reports about the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// All problems, the most urgent first.
    pub problems: Vec<ClusterProblem>,
    /// How many nodes work, and how many more can fail: `3 of 3 nodes up, tolerates 1 node failure (changes need 2 of 3 voting nodes)`.
    pub nodes: String,
    /// The same as numbers. Leaders of earlier versions don't send them.
    #[serde(default)]
    pub node_summary: Option<NodeSummary>,
}

/// How many nodes work, and how many more can fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeSummary {
    /// Number of nodes.
    pub count: usize,
    /// Number of nodes that respond.
    pub up: usize,
    /// How many more nodes can fail before a working name goes down or changes stop; none = there is no quorum.
    pub failure_tolerance: Option<usize>,
    /// Why the failure tolerance is not higher.
    pub limit: Option<String>,
    /// The state of each node, at the same moment as the problems. Empty if the leader runs an earlier version.
    #[serde(default)]
    pub states: Vec<NodeEntry>,
}

impl NodeSummary {
    /// Returns the number of nodes that are up. A node that joins or returns responds, but is not up yet.
    #[must_use]
    pub fn working(&self) -> usize {
        match self.states.is_empty() {
            true => self.up,
            false => self.states.iter().filter(|node| node.is_up()).count(),
        }
    }

    /// Describes the nodes that are out of service without being a problem: `n1 is joining`, `n2 and n3 are drained`.
    #[must_use]
    pub fn transitions(&self) -> Vec<String> {
        let mut names: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for node in &self.states {
            if let Some(word) = node.transition() {
                names.entry(word).or_default().push(node.name.to_string());
            }
        }
        let describe = |(word, names): (&str, Vec<String>)| {
            format!("{} {} {word}", list_in_words(&names), if names.len() == 1 { "is" } else { "are" })
        };
        names.into_iter().map(describe).collect()
    }
}

impl Overview {
    /// Adds the state of the nodes to the problems. Without a quorum, `tolerance` is not used.
    #[must_use]
    pub fn new(problems: Vec<ClusterProblem>, situation: &Situation, tolerance: &Tolerance) -> Self {
        let count = situation.state.nodes().len();
        let is_cut_off = situation.is_unreached();
        let responding = situation.state.nodes().keys().filter(|id| situation.responds(**id)).count();
        let up = responding.saturating_sub(is_cut_off.into());
        let voters_up = situation.voters.iter().filter(|id| situation.is_current(**id)).count();
        let tolerance = (voters_up > situation.voters.len() / 2 && !is_cut_off).then_some(tolerance);
        let reserve = match tolerance {
            Some(tolerance) if situation.has_leader => tolerance.to_string(),
            Some(_) => "no leader".to_owned(),
            None if is_cut_off => "this node is cut off".to_owned(),
            None => "no quorum".to_owned(),
        };
        let (failure_tolerance, limit) =
            tolerance.map(|known| (known.nodes, known.limit.reason.clone())).unzip();
        let states = situation.state.nodes().values().map(|node| NodeEntry::new(situation, node)).collect();
        let summary = NodeSummary { count, up, failure_tolerance, limit, states };
        let transitions = summary.transitions().join(", ");
        let transitions = if transitions.is_empty() { transitions } else { format!(" ({transitions})") };
        Self {
            problems,
            nodes: format!("{} of {} up{transitions}, {reserve}", summary.working(), counted(count, "node")),
            node_summary: Some(summary),
        }
    }

    fn are_nodes_well(&self) -> bool {
        self.node_summary
            .as_ref()
            .is_none_or(|nodes| nodes.up == nodes.count && nodes.states.iter().all(NodeEntry::is_well))
    }
}

/// Whether visitors can use an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ApplicationState {
    /// It fails, completely or for some paths or ports.
    Fails,
    /// It works, but a problem affects it.
    Degraded,
    /// An operator has put it into maintenance.
    Maintenance,
    /// No problem affects it.
    Works,
    /// An operator has disabled it.
    Disabled,
}

impl ApplicationState {
    /// Returns the name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fails => "fails",
            Self::Degraded => "degraded",
            Self::Maintenance => "maintenance",
            Self::Works => "works",
            Self::Disabled => "disabled",
        }
    }
}

/// The problems that affect each resource.
#[derive(Debug)]
pub struct Effects<'a> {
    listed: BTreeMap<ResourceId, Vec<(ApplicationState, &'a ClusterProblem)>>,
    /// Nodes that are in DNS answers, but can't be reached. They affect all resources.
    blocked: Vec<&'a ClusterProblem>,
    in_maintenance: BTreeSet<ResourceId>,
}

impl<'a> Effects<'a> {
    /// Sorts problems by the resources that they affect.
    #[must_use]
    pub fn of(problems: &'a [ClusterProblem]) -> Self {
        let mut listed: BTreeMap<ResourceId, Vec<_>> = BTreeMap::new();
        for problem in problems {
            let fails = problem.fails.iter().map(|id| (id, ApplicationState::Fails));
            for (id, effect) in
                fails.chain(problem.degrades.iter().map(|id| (id, ApplicationState::Degraded)))
            {
                listed.entry(*id).or_default().push((effect, problem));
            }
        }
        let is_blocked = |problem: &&ClusterProblem| problem.is_blocked_https();
        Self {
            listed,
            blocked: problems.iter().filter(is_blocked).collect(),
            in_maintenance: BTreeSet::new(),
        }
    }

    /// Adds the resources that are in maintenance now.
    #[must_use]
    pub fn with_maintenance(self, resources: impl Iterator<Item = ResourceId>) -> Self {
        Self { in_maintenance: resources.collect(), ..self }
    }

    /// Returns the problems of nodes that visitors can't reach. They affect all names.
    #[must_use]
    pub fn blocked(&self) -> &[&'a ClusterProblem] {
        &self.blocked
    }

    /// Returns the state of a resource, and the problems that affect it, the decisive one first.
    #[must_use]
    pub fn on(&self, resource: &Resource) -> (ApplicationState, Vec<&'a ClusterProblem>) {
        if !resource.enabled {
            return (ApplicationState::Disabled, Vec::new());
        }
        if self.in_maintenance.contains(&resource.id) {
            return (ApplicationState::Maintenance, Vec::new());
        }
        let mut found = self.listed.get(&resource.id).cloned().unwrap_or_default();
        found.extend(self.blocked.iter().map(|problem| (ApplicationState::Degraded, *problem)));
        sort::by_key(&mut found, |(effect, _)| *effect);
        let state = found.first().map_or(ApplicationState::Works, |(effect, _)| *effect);
        let mut problems: Vec<&ClusterProblem> = found.into_iter().map(|(_, problem)| problem).collect();
        problems.dedup_by(|a, b| a.id == b.id);
        (state, problems)
    }
}

/// Why applications that don't fail are not said to work.
#[derive(Clone, Copy, Debug, Default)]
pub struct Doubts {
    /// Number of those without a recent check of their targets.
    pub unchecked: usize,
    /// Number of the others whose port nothing outside the hosts has tried.
    pub untried: usize,
    /// Number of the others whose port only nodes have reached.
    pub reached_by_nodes: usize,
    /// Whether a port for visitors is blocked.
    pub is_blocked: bool,
    /// Whether the problems are only the view of one node, because the leader has not sent its own.
    pub is_partial: bool,
}

/// Returns the sentence with which `status` begins. `cluster` is only for those who can read the whole cluster.
#[must_use]
pub fn sentence(
    problems: &[&ClusterProblem],
    applications: &[ApplicationState],
    Doubts { unchecked, untried, reached_by_nodes, is_blocked, is_partial }: Doubts,
    cluster: Option<&Overview>,
) -> String {
    let critical = problems.iter().filter(|problem| problem.severity == Severity::Critical).count();
    let count = |wanted| applications.iter().filter(|state| **state == wanted).count();
    let failing = count(ApplicationState::Fails);
    let degraded = count(ApplicationState::Degraded);
    let paused = count(ApplicationState::Maintenance);
    let enabled = applications.len() - count(ApplicationState::Disabled) - paused;
    let verdict = match (critical, problems.len() - critical) {
        // The reader can't see the problem that affects these applications.
        (0, 0) if failing + degraded > 0 || is_blocked => "The cluster has a problem".to_owned(),
        (0, 0) if is_partial => "This node knows of no problems".to_owned(),
        (0, 0) if cluster.is_some_and(|cluster| !cluster.are_nodes_well()) => "No problems".to_owned(),
        (0, 0) if unchecked + untried + reached_by_nodes > 0 => "All is well, as far as checked".to_owned(),
        (0, 0) => "All is well".to_owned(),
        (0, warnings) => counted(warnings, "warning"),
        (critical, 0) => counted(critical, "critical problem"),
        (critical, warnings) => {
            format!("{} and {}", counted(critical, "critical problem"), counted(warnings, "warning"))
        }
    };
    let ending = |count: usize| if count == 1 { "s" } else { "" };
    let working = enabled.saturating_sub(unchecked + untried);
    let not_checked = if unchecked == 0 { "not checked from outside" } else { "not checked" };
    let unchecked = unchecked + untried;
    let only_inside = match reached_by_nodes {
        0 => String::new(),
        count if count == working => " (reached only by nodes)".to_owned(),
        count => format!(" ({count} reached only by nodes)"),
    };
    let applications = match (enabled, failing) {
        (0, _) if paused > 0 => counted(paused, "application"),
        (0, _) if applications.is_empty() => "no application is published".to_owned(),
        (0, _) => "no application is enabled".to_owned(),
        (_, 0) if is_blocked => format!("{} might be unreachable", counted(enabled, "application")),
        (_, 0) if working == 0 => format!("{} {not_checked}", counted(enabled, "application")),
        (_, 0) if unchecked > 0 => {
            format!(
                "{} work{}{only_inside}, {unchecked} {not_checked}",
                counted(working, "application"),
                ending(working)
            )
        }
        (_, 0) => format!("{} work{}{only_inside}", counted(enabled, "application"), ending(enabled)),
        _ => format!("{failing} of {} fail{}", counted(enabled, "application"), ending(failing)),
    };
    // With a blocked port, all applications are degraded, which the sentence says already.
    let at_risk = match (degraded, failing) {
        _ if degraded == 0 || is_blocked => String::new(),
        (_, 0) => format!(" ({degraded} of them degraded)"),
        _ => format!(", {degraded} degraded"),
    };
    let maintenance = match (enabled, paused) {
        (_, 0) => String::new(),
        (0, _) => " in maintenance".to_owned(),
        _ => format!(", {paused} in maintenance"),
    };
    let nodes = cluster.filter(|cluster| !cluster.nodes.is_empty());
    let nodes = nodes.map(|cluster| format!("; {}", cluster.nodes)).unwrap_or_default();
    format!("{verdict}: {applications}{at_risk}{maintenance}{nodes}.")
}
