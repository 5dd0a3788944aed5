//! Clocks that differ from those of the other nodes, or from the cluster's time.

use std::time::Duration;

use super::Situation;
use crate::{
    model::{
        decision::Subject,
        problems::{ClusterProblem, ProblemKind, RemedyAction},
        record::Node,
    },
    state::changes::Record as _,
    values::{NodeId, TIME_AHEAD_MAX, Timestamp},
};

/// Larger differences between clocks are a problem, and prevent a join.
pub const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(2);

/// If the cluster's time is further ahead, it refuses new credentials with a short lifetime.
const CRITICAL_AHEAD: Duration = Duration::from_secs(3600);
/// A running cluster has a change within this time, because it renews certificates.
const UNCHANGED_MAX: Duration = Duration::from_secs(100 * 86_400);

impl Situation {
    /// Returns whether the known clocks are close enough to set the cluster's time to one of them.
    #[must_use]
    pub fn clocks_agree(&self) -> bool {
        let ends = self.clocks.values().min().zip(self.clocks.values().max());
        ends.is_none_or(|(first, last)| u128::from(last.abs_diff(*first)) <= TIME_AHEAD_MAX.as_millis())
    }

    /// Returns the time that most clocks have.
    pub(super) fn median_clock(&self) -> Timestamp {
        let mut clocks: Vec<i64> = self.clocks.values().copied().collect();
        clocks.sort_unstable();
        // The higher one of two medians, because `wrong_clocks` reports one clock that is behind.
        let median = clocks.get(clocks.len() / 2).map(|ahead| self.now.0.saturating_add_signed(*ahead));
        median.map_or(self.clock, Timestamp)
    }
}

/// Compares the cluster's time with the clocks. This also works on a single node.
pub(super) fn cluster_time(situation: &Situation) -> Vec<ClusterProblem> {
    let problem = if situation.has_leader { time_ahead(situation) } else { isolated_clock(situation) };
    problem.into_iter().collect()
}

/// Returns the problem that the cluster's time is ahead of most clocks.
fn time_ahead(situation: &Situation) -> Option<ClusterProblem> {
    let ahead = situation.state.time().since(situation.median_clock());
    if ahead <= TIME_AHEAD_MAX {
        return None;
    }
    let whose = match situation.clocks.len() {
        0 | 1 => format!("the clock of {}", situation.name_of(situation.node)),
        _ => "the clocks of the nodes".to_owned(),
    };

    let texts = (
        format!("the cluster's time is {} ahead of {whose}", span_of(ahead)),
        format!(
            "a clock was ahead, or is behind now. The cluster's time stays at {}, so sign-ins and expiries might not work",
            situation.state.time()
        ),
        "Check the date with `timedatectl`. If it is right, run `pangolinctl time reset`.".to_owned(),
    );
    let problem = ClusterProblem::warning(ProblemKind::Clock, "cluster", Subject::cluster(), texts);
    Some(problem.critical_if(ahead > CRITICAL_AHEAD))
}

/// Returns the problem that a node without a leader has a date at which the certificates of nodes might be invalid.
fn isolated_clock(situation: &Situation) -> Option<ClusterProblem> {
    let node = situation.state.nodes().get(&situation.node)?;
    let time = situation.state.time();
    let mut own = situation.reports().filter(|(id, _)| *id == node.id);
    let refuses_certificates = own.any(|(_, report)| !report.misdated_peers.is_empty());
    let (difference, side) = match (situation.clock.since(time), time.since(situation.clock)) {
        (ahead, _) if ahead > UNCHANGED_MAX && !refuses_certificates => {
            return Some(long_absence(situation, node, ahead));
        }
        (ahead, _) if ahead > UNCHANGED_MAX => (ahead, "ahead of"),
        (_, behind) if behind > CRITICAL_AHEAD => (behind, "behind"),
        _ => return None,
    };
    let texts = (
        format!("the clock of {} is {} {side} the cluster's time", node.spec.name, span_of(difference)),
        format!("its last change is from {time}. With a wrong date, nodes refuse each other's certificates"),
        "Check the date with `timedatectl`. After you correct it, the node connects automatically."
            .to_owned(),
    );
    let key = format!("{}:isolated", node.id);
    Some(ClusterProblem::warning(ProblemKind::Clock, key, node.subject(&situation.state), texts))
}

/// Returns the problem that the state of a node is very old. Without other evidence, its clock can be right.
fn long_absence(situation: &Situation, node: &Node, age: Duration) -> ClusterProblem {
    let name = &node.spec.name;
    let replace = RemedyAction::ReplaceNode { node: name.to_string() };
    let texts = (
        format!("{name} has received no change for {}", span_of(age)),
        format!(
            "its last change is from {}. It was switched off or cut off, unless `timedatectl` shows a wrong date",
            situation.state.time()
        ),
        format!(
            "It returns automatically when it reaches the other nodes. If it does not, run `{}` on another node, or \
             `pangolinctl token create` if {name} was removed. Then join again with an empty state directory.",
            replace.command()
        ),
    );
    let key = format!("{}:absent", node.id);
    ClusterProblem::warning(ProblemKind::Node, key, node.subject(&situation.state), texts)
}

pub(super) fn wrong_clocks(situation: &Situation) -> Vec<ClusterProblem> {
    let mut clocks: Vec<(i64, NodeId)> =
        situation.clocks.iter().map(|(node, ahead)| (*ahead, *node)).collect();
    clocks.sort_unstable();
    let Some((median, reference)) = clocks.get(clocks.len().saturating_sub(1) / 2).copied() else {
        return Vec::new();
    };
    let problem = |(ahead, id): &(i64, NodeId)| {
        let node = situation.state.nodes().get(id)?;
        let difference = ahead.saturating_sub(median);
        let name = &node.spec.name;
        let span = span(difference);
        let side = if difference > 0 { "ahead" } else { "behind" };
        // Of two clocks, either one can be wrong.
        let (summary, hosts) = match clocks.len() {
            2 => (
                format!("the clocks of {} and {name} are {span} apart", situation.name_of(reference)),
                "both hosts",
            ),
            _ => (format!("the clock of {name} is {span} {side}"), "the host"),
        };
        let cause = "certificates, sessions and one-time codes depend on the time".to_owned();
        let texts = (summary, cause, format!("Start a time service (NTP) on {hosts}."));
        (u128::from(difference.unsigned_abs()) > CLOCK_DIFFERENCE_MAX.as_millis())
            .then(|| ClusterProblem::warning(ProblemKind::Clock, id, node.subject(&situation.state), texts))
    };
    clocks.iter().filter_map(problem).collect()
}

fn span_of(duration: Duration) -> String {
    span(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

/// A duration for operators: `90 seconds`, `10 minutes`.
fn span(millis: i64) -> String {
    let seconds = millis.unsigned_abs().saturating_add(500) / 1000;
    match seconds {
        0..120 => format!("{seconds} seconds"),
        120..7200 => format!("{} minutes", (seconds + 30) / 60),
        7200..172_800 => format!("{} hours", (seconds + 1800) / 3600),
        _ => format!("{} days", (seconds + 43_200) / 86_400),
    }
}
