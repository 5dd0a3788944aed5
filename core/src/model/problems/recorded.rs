//! Problems in the replicated state. The leader records their start and end, so these are events, survive a change of the
//! leader, and can cause alerts.

use std::time::Duration;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use super::{Advice, ClusterProblem, ProblemKind, RemedyAction};
use crate::values::{Revision, Timestamp, cut};

/// Most problems that are recorded at the same time. The list of current problems has no limit.
pub const OPEN_MAX: usize = 1000;
/// Most ended problems that are kept.
pub const ENDED_MAX: usize = 1000;
/// How long ended problems are kept: a long weekend.
pub const ENDED_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum length of each stored text, in bytes. Causes can contain text from other servers.
const TEXT_MAX: usize = 512;
/// Most resources that a stored problem lists.
const RESOURCES_MAX: usize = 32;

/// The recorded problems.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedProblems {
    /// Problems that have not ended, by ID.
    pub open: OrdMap<String, ProblemRecord>,
    /// Problems that have ended, in the order of their ends.
    pub ended: Vector<ProblemRecord>,
}

/// One occurrence of a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemRecord {
    /// The problem when it was recorded. `since` is always set, and the lists of resources can be incomplete.
    pub problem: ClusterProblem,
    /// The revision that recorded its start, or a higher severity.
    pub started: Revision,
    /// The revision that recorded its end, and the time of the end.
    pub ended: Option<(Revision, Timestamp)>,
}

/// See [`Body::AdvisedProblems`](crate::Body::AdvisedProblems).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemsChange {
    /// Problems that have started, or have become more severe.
    pub started: Vec<ClusterProblem>,
    /// IDs of problems that have ended, each with the time. A [`ProblemKind::Downtime`] is in both lists.
    pub ended: Vec<(String, Timestamp)>,
}

/// See [`Body::AdvisedProblems`](crate::Body::AdvisedProblems).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvisedProblems {
    /// The starts and ends.
    pub change: ProblemsChange,
    /// The advice of the problems that have started, by their IDs.
    pub advice: Vec<(String, Advice)>,
}

impl From<ProblemsChange> for AdvisedProblems {
    fn from(mut change: ProblemsChange) -> Self {
        let advice = change
            .started
            .iter_mut()
            .filter_map(|problem| {
                Some((problem.id.clone(), problem.advice.take().filter(Advice::can_be_stored)?))
            })
            .collect();
        Self { change, advice }
    }
}

impl Advice {
    /// Without stored advice, alerts contain the remedy for a terminal.
    fn can_be_stored(&self) -> bool {
        !self.actions.iter().any(|action| matches!(action, RemedyAction::Open(_)))
    }

    /// Returns the advice with the limits for the log.
    #[must_use]
    pub fn shortened(&self) -> Self {
        Self { text: cut(&self.text, TEXT_MAX), actions: self.actions.clone() }
    }
}

impl ClusterProblem {
    /// Returns the problem with the limits for the log.
    #[must_use]
    pub fn shortened(&self) -> Self {
        let first = |resources: &[_]| resources.iter().take(RESOURCES_MAX).copied().collect();
        Self {
            id: self.id.clone(),
            subject: self.subject.clone(),
            summary: cut(&self.summary, TEXT_MAX),
            cause: cut(&self.cause, TEXT_MAX),
            remedy: cut(&self.remedy, TEXT_MAX),
            fails: first(&self.fails),
            degrades: first(&self.degrades),
            advice: self.advice.as_ref().map(Advice::shortened),
            org_texts: None,
            ..*self
        }
    }
}

impl RecordedProblems {
    /// Returns the end of the last recorded time without a running node.
    #[must_use]
    pub fn last_downtime_end(&self) -> Option<Timestamp> {
        let last = self.ended.iter().rfind(|record| record.problem.kind == ProblemKind::Downtime)?;
        last.ended.map(|(_, at)| at)
    }

    /// Applies a change. Repeating it has no effect.
    pub(crate) fn apply(&mut self, change: &ProblemsChange, revision: Revision, now: Timestamp) {
        for (id, at) in &change.ended {
            if let Some(record) = self.open.remove(id) {
                self.ended.push_back(ProblemRecord { ended: Some((revision, *at)), ..record });
            }
        }
        for problem in &change.started {
            if problem.kind == ProblemKind::Downtime {
                let end = change.ended.iter().find(|(id, _)| *id == problem.id).map(|(_, at)| *at);
                if let Some(end) = end.filter(|end| self.last_downtime_end() != Some(*end)) {
                    let problem = ClusterProblem { advice: None, ..problem.shortened() };
                    self.ended.push_back(ProblemRecord {
                        problem,
                        started: revision,
                        ended: Some((revision, end)),
                    });
                }
                continue;
            }
            let known = self.open.get(&problem.id).map(|record| &record.problem);
            if known.map_or(self.open.len() < OPEN_MAX, |known| known.severity < problem.severity) {
                let since = problem.since.or(Some(now));
                let problem = ClusterProblem { since, advice: None, ..problem.shortened() };
                self.open
                    .insert(problem.id.clone(), ProblemRecord { problem, started: revision, ended: None });
            }
        }
        let is_old =
            |record: &ProblemRecord| record.ended.is_some_and(|(_, at)| now.since(at) > ENDED_LIFETIME);
        while self.ended.len() > ENDED_MAX || self.ended.front().is_some_and(is_old) {
            self.ended.pop_front();
        }
    }
}

#[test]
fn advice_that_released_nodes_can_not_read_stays_out_of_the_log() {
    use super::{Page, Remedy};
    use crate::model::decision::Subject;

    let problem =
        |key| ClusterProblem::warning(ProblemKind::Vpn, key, Subject::cluster(), Default::default());
    let started = vec![
        problem("new").with_remedies([Remedy::new("enable the VPN", "vpn enable", Page::EnableVpn)]),
        problem("old").with_advice(Advice::new("Look.", RemedyAction::ReviewConflicts)),
    ];
    let advised = AdvisedProblems::from(ProblemsChange { started, ended: Vec::new() });
    assert_eq!(advised.advice.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["vpn:old"]);
    assert_eq!(advised.change.started[0].remedy, "To enable the VPN, run `pangolinctl vpn enable`.");
}
