//! Times in which no node was running. Nobody can observe them, so the leader derives them afterwards from the reports.

use std::{collections::BTreeSet, time::Duration};

use super::Situation;
use crate::{
    model::{
        decision::Subject,
        downtime::{Downtime, in_common},
        problems::{ClusterProblem, ProblemKind, ProblemsChange},
        record::{NodeRole, Resource},
        uptime::{Condition, Recording},
    },
    values::{NodeId, Timestamp, seconds_text},
};

/// A shorter shutdown of all nodes, such as the upgrade of a single one, counts only in the uptime.
const PLANNED_MIN: Duration = Duration::from_secs(60);
/// After a report, further short crashes are collected for this time, and reported together.
const COLLECTING_TIME: Duration = Duration::from_secs(600);

/// The recent times in which none of the responding data nodes was running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDowntimes {
    /// Oldest first, and never empty.
    times: Vec<Downtime>,
    /// The data nodes that don't respond. One of them might have run.
    missing: Vec<NodeId>,
}

impl ClusterDowntimes {
    /// Returns `None` if there are none, or if the report of a running node is still missing.
    #[must_use]
    pub fn of(situation: &Situation) -> Option<Self> {
        let nodes = situation.state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
        let (running, missing): (Vec<_>, Vec<_>) =
            nodes.map(|node| node.id).partition(|node| situation.responds(*node));
        let mut common: Option<Vec<Downtime>> = None;
        for node in running {
            let (_, report) = situation.reports().find(|(id, _)| *id == node)?;
            common = Some(in_common(common.as_deref().unwrap_or(&report.downtimes), &report.downtimes));
        }
        common.filter(|times| !times.is_empty()).map(|times| Self { times, missing })
    }

    /// Returns whether all data nodes confirm them.
    #[must_use]
    pub fn are_certain(&self) -> bool {
        self.missing.is_empty()
    }

    /// Returns their recordings for the uptime, unless one with the same start, and at least the same end, `is_known`.
    #[must_use]
    pub fn recordings(
        &self,
        situation: &Situation,
        is_known: impl Fn(Timestamp, Timestamp) -> bool,
    ) -> Vec<Recording> {
        let state = &situation.state;
        // Nodes keep the longest version of a recording. So the certain one replaces the other when the last node returns.
        let (lost, margin) = match self.are_certain() {
            true => (Condition::Down(ProblemKind::Downtime), Duration::ZERO),
            false => (Condition::Unobserved, Duration::from_millis(1)),
        };
        let conditions = |at: Timestamp| {
            let paused: BTreeSet<_> = state.in_maintenance(at).collect();
            let condition = |resource: &Resource| match resource.enabled && !paused.contains(&resource.id) {
                _ if resource.created_at > at => Condition::Unknown,
                true => lost,
                false => Condition::Off,
            };
            state.resources().values().map(|resource| (resource.id, condition(resource))).collect()
        };
        let periods = self.times.iter().map(|time| time.from..time.until - margin);
        let new = periods.filter(|period| !is_known(period.start, period.end));
        new.map(|period| Recording::of_period(period.start, period.end, conditions)).collect()
    }

    /// Returns the change that records those that are due, as one problem that has already ended.
    #[must_use]
    pub fn change(&self, situation: &Situation) -> Option<ProblemsChange> {
        let length = |time: &Downtime| time.until.since(time.from);
        let recorded = situation.state.problems().last_downtime_end();
        let is_new = |time: &&Downtime| match recorded {
            // It was recorded with a wrong date.
            Some(end) if end > situation.clock + COLLECTING_TIME => time.until <= situation.clock,
            _ => recorded.is_none_or(|end| time.from >= end),
        };
        let is_notable = |time: &&Downtime| !time.is_planned || length(time) >= PLANNED_MIN;
        let times: Vec<&Downtime> = self.times.iter().filter(is_new).filter(is_notable).collect();
        let is_collecting = recorded
            .is_some_and(|end| end <= situation.clock && situation.clock.since(end) < COLLECTING_TIME);
        if is_collecting && times.iter().all(|time| length(time) < PLANNED_MIN) {
            return None;
        }
        let first = times.first()?;
        let last = times.last()?;
        let total = seconds_text(times.iter().map(|time| length(time)).sum::<Duration>().as_secs().max(1));
        let summary = match times.len() {
            1 => format!("the cluster was down for {total}"),
            count => format!("the cluster was down {count} times, for {total} in total"),
        };
        let is_planned = times.iter().all(|time| time.is_planned);
        let texts = (summary, self.cause(situation, is_planned), remedy(situation, is_planned));
        let mut problem =
            ClusterProblem::warning(ProblemKind::Downtime, "cluster", Subject::cluster(), texts);
        problem.since = Some(first.from);
        let ended = vec![(problem.id.clone(), last.until)];
        Some(ProblemsChange { started: vec![problem.critical_if(!is_planned)], ended })
    }

    fn cause(&self, situation: &Situation, is_planned: bool) -> String {
        let how = if is_planned {
            "all nodes were stopped, the last one in an orderly way"
        } else {
            "no node was running. The last one had crashed, or lost its power"
        };
        let doubt = match self.are_certain() {
            true => String::new(),
            false => format!(
                ". This does not include {}, which might have served visitors, but can't be reached now",
                situation.names_of(self.missing.iter().copied())
            ),
        };
        format!("{how}{doubt}")
    }
}

fn remedy(situation: &Situation, is_planned: bool) -> String {
    let check = if is_planned {
        "If you have stopped them on purpose, no action is necessary."
    } else {
        "Look for the reason with `journalctl -u pangolin` on the hosts."
    };
    if situation.state.heartbeat().is_some() {
        return check.to_owned();
    }
    format!("{check} To be notified during such an outage, use `pangolinctl heartbeat set`.")
}
