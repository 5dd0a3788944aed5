//! Temporary changes that are not reverted in time, or not completely.

use std::{collections::BTreeSet, time::Duration};

use super::Situation;
use crate::{
    edit::revert::is_undoable,
    model::{
        Object,
        deadline::{Deadline, DeadlineConflict, EndedDeadline},
        problems::{Advice, ClusterProblem, OrgTexts, ProblemKind, RemedyAction},
    },
    state::ClusterState,
};

/// A later revert is a problem. The election of a leader takes less.
const REVERT_DELAY_MAX: Duration = Duration::from_secs(10);
/// How long the conflicts of a revert are a problem, so that an operator also sees those of the night.
const CONFLICT_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Finds the changes that are still pending after their deadlines.
pub(super) fn overdue(situation: &Situation) -> Vec<ClusterProblem> {
    let now = situation.median_clock();
    let pending = situation.state.deadlines().pending.values();
    let late = pending.filter(|deadline| now.since(deadline.until) > REVERT_DELAY_MAX);
    late.map(|deadline| not_reverted(situation, deadline)).collect()
}

fn not_reverted(situation: &Situation, deadline: &Deadline) -> ClusterProblem {
    let Deadline { id, until, .. } = *deadline;
    let reason =
        if situation.has_leader { "the leader fails to revert it" } else { "the cluster has no leader" };
    let action = RemedyAction::RevertChange { change: id };
    let remedy = match situation.has_leader {
        true => format!("Run `{}`, which reverts it or shows the reason.", action.command()),
        false => "Start or reconnect a majority of the nodes. The leader then reverts it.".to_owned(),
    };
    let texts = (
        format!("temporary change {id} is overdue"),
        format!(
            "its deadline was {until}, but {reason}. The nodes have closed the access that it gave. Its restrictions stay until \
             it is reverted"
        ),
        remedy,
    );
    let subject = situation.state.subject_of_deadline(deadline);
    let problem = ClusterProblem::warning(ProblemKind::Deadline, format!("{id}/overdue"), subject, texts)
        .with_org_texts(OrgTexts::SAME);
    let advice = Advice::new("Revert it now. If that fails, the response shows the reason.", action);
    ClusterProblem { since: Some(until), ..problem }.with_advice(situation.has_leader.then_some(advice))
}

/// Finds the recent reverts that could not restore all earlier settings.
pub(super) fn conflicts(situation: &Situation) -> Vec<ClusterProblem> {
    let now = situation.median_clock();
    let ended = situation.state.deadlines().ended.values();
    let recent = ended.filter(|ended| !ended.conflicts.is_empty() && now.since(ended.at) < CONFLICT_LIFETIME);
    recent.filter_map(|ended| incomplete(&situation.state, ended)).collect()
}

/// Returns the conflicts of the objects whose settings no operator has changed since the revert.
fn unreviewed<'a>(state: &ClusterState, ended: &'a EndedDeadline) -> Vec<&'a DeadlineConflict> {
    let later = state.decisions().since(ended.revision).into_iter();
    let changes =
        later.filter(|decision| is_undoable(state, decision)).flat_map(|decision| &decision.changes);
    let changed: BTreeSet<&Object> = changes.map(|change| &change.subject.object).collect();
    ended.conflicts.iter().filter(|conflict| !changed.contains(&conflict.key.object())).collect()
}

fn incomplete(state: &ClusterState, ended: &EndedDeadline) -> Option<ClusterProblem> {
    let conflicts = unreviewed(state, ended);
    let first = conflicts.first()?;
    let id = ended.deadline.id;
    let cause = match conflicts.len() {
        1 => first.to_string(),
        count => format!("{first}. There are {count} conflicts"),
    };
    let end = "This warning ends when you change these objects, or after a day.";
    let action = RemedyAction::ReviewConflicts;
    let texts = (
        format!("temporary change {id} was reverted with conflicts"),
        cause,
        format!("List them with `{}`, and check the settings. {end}", action.command()),
    );
    let subject = state.subject_of_deadline(&ended.deadline);
    let problem = ClusterProblem::warning(ProblemKind::Deadline, format!("{id}/conflicts"), subject, texts)
        .with_org_texts(OrgTexts::with_cause("its settings were changed again before the deadline"));
    let advice = Advice::new(format!("Check the settings that the conflicts name. {end}"), action);
    Some(ClusterProblem { since: Some(ended.at), ..problem }.with_advice(advice))
}
