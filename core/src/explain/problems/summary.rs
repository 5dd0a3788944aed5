//! The first sentence of `status`, and the state of each application.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Situation, what_if::Tolerance};
use crate::{
    model::{
        problems::{ClusterProblem, ProblemKind, Severity},
        record::Resource,
    },
    values::ResourceId,
};

/// What the leader reports about the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// All problems, the most urgent first.
    pub problems: Vec<ClusterProblem>,
    /// How many nodes work, and how many more can fail: `3 of 3 nodes up, failure tolerance 1 (changes need 2 of 3 voters)`.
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
        let without = if is_cut_off { "this node is cut off" } else { "no quorum" };
        let reserve = tolerance.map_or_else(|| without.to_owned(), ToString::to_string);
        let (failure_tolerance, limit) =
            tolerance.map(|known| (known.nodes, known.limit.reason.clone())).unzip();
        Self {
            problems,
            nodes: format!("{up} of {} up, {reserve}", counted(count, "node")),
            node_summary: Some(NodeSummary { count, up, failure_tolerance, limit }),
        }
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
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
        let is_blocked = |problem: &&ClusterProblem| {
            problem.kind == ProblemKind::BlockedPort
                && (problem.severity == Severity::Critical
                    || problem.id.ends_with(super::nodes::BY_AUTHORITY))
        };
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
        found.sort_by_key(|(effect, _)| *effect);
        let state = found.first().map_or(ApplicationState::Works, |(effect, _)| *effect);
        let mut problems: Vec<&ClusterProblem> = found.into_iter().map(|(_, problem)| problem).collect();
        problems.dedup_by(|a, b| a.id == b.id);
        (state, problems)
    }
}

/// Why applications that don't fail are not said to work.
#[derive(Clone, Copy, Debug, Default)]
pub struct Doubts {
    /// Number of those without a recent check.
    pub unchecked: usize,
    /// Whether a port for visitors is blocked.
    pub is_blocked: bool,
}

/// Returns the sentence with which `status` begins. `nodes` is only for those who can read the whole cluster.
#[must_use]
pub fn sentence(
    problems: &[&ClusterProblem],
    applications: &[ApplicationState],
    Doubts { unchecked, is_blocked }: Doubts,
    nodes: Option<&str>,
) -> String {
    let critical = problems.iter().filter(|problem| problem.severity == Severity::Critical).count();
    let count = |wanted| applications.iter().filter(|state| **state == wanted).count();
    let failing = count(ApplicationState::Fails);
    let paused = count(ApplicationState::Maintenance);
    let enabled = applications.len() - count(ApplicationState::Disabled) - paused;
    let verdict = match (critical, problems.len() - critical) {
        (0, 0) if failing > 0 || is_blocked => "The cluster has a problem".to_owned(),
        (0, 0) if unchecked > 0 => "All is well, as far as checked".to_owned(),
        (0, 0) => "All is well".to_owned(),
        (0, warnings) => counted(warnings, "warning"),
        (critical, 0) => counted(critical, "critical problem"),
        (critical, warnings) => {
            format!("{} and {}", counted(critical, "critical problem"), counted(warnings, "warning"))
        }
    };
    let ending = |count: usize| if count == 1 { "s" } else { "" };
    let working = enabled.saturating_sub(unchecked);
    let applications = match (enabled, failing) {
        (0, _) if paused > 0 => counted(paused, "application"),
        (0, _) => "no application is published".to_owned(),
        (_, 0) if is_blocked => format!("{} might be unreachable", counted(enabled, "application")),
        (_, 0) if working == 0 => format!("{} not checked", counted(enabled, "application")),
        (_, 0) if unchecked > 0 => {
            format!("{} work{}, {unchecked} not checked", counted(working, "application"), ending(working))
        }
        (_, 0) => format!("{} work{}", counted(enabled, "application"), ending(enabled)),
        _ => format!("{failing} of {} fail{}", counted(enabled, "application"), ending(failing)),
    };
    let maintenance = match (enabled, paused) {
        (_, 0) => String::new(),
        (0, _) => " in maintenance".to_owned(),
        _ => format!(", {paused} in maintenance"),
    };
    format!(
        "{verdict}: {applications}{maintenance}{}.",
        nodes.map(|nodes| format!("; {nodes}")).unwrap_or_default()
    )
}
