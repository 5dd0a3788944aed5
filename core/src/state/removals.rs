//! Tells a problem that has ended because its object is no longer used from one that was repaired.

use super::ClusterState;
use crate::{
    model::{
        Object,
        alerts::HEARTBEAT_PROBLEM,
        decision::{Aspect, ChangeKind, Removal},
        problems::{ClusterProblem, ProblemKind, ProblemRecord},
        record::{AdminState, Node},
    },
    values::{Revision, Slug, feature},
};

impl ClusterState {
    /// Returns why a problem has ended without a repair. `None` if it is open, or if it has ended while its object was in use.
    #[must_use]
    pub fn removal_that_ended(&self, record: &ProblemRecord) -> Option<Removal> {
        let (end, _) = record.ended?;
        let removal = self.removal(&record.problem)?;
        self.removed_at(&record.problem.subject.object).is_none_or(|at| at <= end).then_some(removal)
    }

    /// Returns the change for the decision that records the end of a problem.
    pub(super) fn end_of_problem(&self, problem: &ClusterProblem) -> ChangeKind {
        let summary = problem.summary.clone();
        match self.removal(problem).filter(|_| self.feature_level >= feature::SIXTH) {
            Some(removal) => ChangeKind::ProblemEndedByRemoval { summary, removal },
            None => ChangeKind::ProblemEnded { summary },
        }
    }

    /// Returns why the object of a problem is not in use now. `apply` calls this, so a change needs a new feature level.
    fn removal(&self, problem: &ClusterProblem) -> Option<Removal> {
        let is_enabled = match &problem.subject.object {
            // The problems of a node end as soon as it has to leave.
            Object::Node(id) => {
                let is_removed =
                    self.topology.nodes.get(id).is_none_or(|node| node.admin == AdminState::Leaving);
                let is_successor =
                    |node: &Node| node.id != *id && node.spec.name.as_str() == problem.subject.name;
                let removal = if self.topology.nodes.values().any(is_successor) {
                    Removal::Replaced
                } else {
                    Removal::Removed
                };
                return is_removed.then_some(removal);
            }
            Object::Resource(id) => self.publishing.resources.get(id).map(|resource| resource.enabled),
            Object::Site(id) => self.connectivity.sites.get(id).map(|site| site.enabled),
            Object::Domain(id) => self.name_service.domains.contains_key(id).then_some(true),
            Object::ApiKey(id) => self.principals.api_keys.contains_key(id).then_some(true),
            Object::Cluster if problem.kind == ProblemKind::CrowdSec => self.crowdsec().map(|_| true),
            Object::Cluster if problem.kind == ProblemKind::BlockList => {
                let name = problem.id.split_once(':')?.1.parse().ok()?;
                self.spec(&crate::model::Key::BlockList(name)).map(|_| true)
            }
            Object::Cluster if problem.kind == ProblemKind::Alert => {
                self.has_destination(problem).then_some(true)
            }
            _ => return None,
        };
        match is_enabled {
            Some(true) => None,
            Some(false) => Some(Removal::Disabled),
            None => Some(Removal::Deleted),
        }
    }

    /// Returns whether the failing channel or heartbeat still exists.
    fn has_destination(&self, problem: &ClusterProblem) -> bool {
        match problem.id.split_once(':') {
            Some((_, HEARTBEAT_PROBLEM)) => self.heartbeat().is_some(),
            Some((_, name)) => {
                name.parse().is_ok_and(|name: Slug| self.monitoring.alerts.contains_key(&name))
            }
            None => true,
        }
    }

    /// Returns since when an object is out of use, as far as the decision log still shows it.
    fn removed_at(&self, object: &Object) -> Option<Revision> {
        let latest_if = |aspect, what: ChangeKind| {
            let decision = self.history.decisions.latest(object, aspect)?;
            let mut own = decision.changes.iter().filter(|change| change.subject.object == *object);
            own.any(|change| change.what == what).then_some(decision.revision)
        };
        let disabled = self.history.decisions.latest_edit(object, &["enabled"]).filter(|decision| {
            let own = decision.changes.iter().filter(|change| change.subject.object == *object);
            own.map(|change| &change.what).any(disables)
        });
        let steps = [
            latest_if(Aspect::Admin, ChangeKind::Wanted(AdminState::Leaving)),
            disabled.map(|decision| decision.revision),
            latest_if(Aspect::Existence, ChangeKind::Gone),
        ];
        steps.into_iter().flatten().min()
    }
}

fn disables(what: &ChangeKind) -> bool {
    let ChangeKind::Edited(edits) = what else { return false };
    edits.iter().any(|edit| edit.field == "enabled" && edit.after == "false")
}
