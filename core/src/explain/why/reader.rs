//! What a reader without the right to read the cluster sees of an explanation.
//!
//! Nodes belong to the cluster, so this reader must not learn their names and addresses. No text is searched for them. Instead, the
//! reader gets only what is declared for organisations: a fact needs an [`org_text`](Fact::org_text), and a problem needs
//! [`OrgTexts`](crate::model::problems::OrgTexts). Stored reasons and problems can contain anything, so decisions appear without them.

use std::sync::Arc;

use super::{DecisionInfo, Explanation, Fact};
use crate::{
    access::principal::Principal,
    model::{
        Actor, Object,
        decision::{Change, ChangeKind, Decision, Edit},
        record::KeyScope,
    },
    state::ClusterState,
};

/// The fields of a site whose values appear in decisions. Others list nodes, or contain what a connector has reported.
const SITE_FIELDS: &[&str] = &["enabled", "name", "niceId", "region"];

impl Fact {
    /// Lets organisations read the fact as it is. It must not name a node, or quote an error.
    #[must_use]
    pub fn also_for_org(self) -> Self {
        Self { org_text: Some(self.text.clone()), ..self }
    }

    /// Sets another text for readers who can read only organisations.
    #[must_use]
    pub fn with_org_text(self, text: impl Into<String>) -> Self {
        Self { org_text: Some(text.into()), ..self }
    }

    pub(super) fn with_prefix(mut self, prefix: &str) -> Self {
        self.text.insert_str(0, prefix);
        if let Some(text) = &mut self.org_text {
            text.insert_str(0, prefix);
        }
        self
    }
}

impl Explanation {
    /// Returns the explanation for a reader who can read only organisations. It remains visible that other decisions exist.
    #[must_use]
    pub fn for_org(mut self, state: &ClusterState, principal: &Principal) -> Self {
        self.facts.retain_mut(|fact| {
            let Some(text) = &fact.org_text else { return false };
            fact.text.clone_from(text);
            for step in &mut fact.steps {
                step.info = step_for_org(state, principal, &step.info);
            }
            true
        });
        self
    }
}

fn step_for_org(state: &ClusterState, principal: &Principal, info: &DecisionInfo) -> DecisionInfo {
    let (decision, actor) = match info {
        DecisionInfo::Decision { decision, actor } => (decision, actor),
        DecisionInfo::Forgotten => return DecisionInfo::Forgotten,
        // Only the records of nodes and placements contain their cause.
        DecisionInfo::Recorded { .. } | DecisionInfo::Hidden => return DecisionInfo::Hidden,
    };
    let Some(seen) = decision.seen_by(principal) else { return DecisionInfo::Hidden };
    let changes = seen.changes.iter().filter_map(change_for_org).collect();
    let mut decision = Decision { changes, term: None, ..Decision::clone(&seen) };
    if decision.changes.is_empty() {
        return DecisionInfo::Hidden;
    }
    decision.cause.reason.clear();
    decision.cause.message = None;
    let is_own_key = |id| {
        let scope = state.api_keys().get(id).map(|key| &key.scope);
        matches!(scope, Some(KeyScope::Org(org)) if principal.can_read(org))
    };
    let actor = match &decision.cause.actor {
        Actor::User(_) | Actor::Connector(_) => actor,
        Actor::ApiKey(id) if is_own_key(id) => actor,
        Actor::ApiKey(_) => "an API key",
        // The text of an operator names the host.
        Actor::Operator(_) => "an administrator of the cluster",
        Actor::Leader(_) | Actor::Node(_) => "the cluster",
    };
    DecisionInfo::Decision { actor: actor.to_owned(), decision: Arc::new(decision) }
}

/// Returns `None` for a change that is about nodes.
fn change_for_org(change: &Change) -> Option<Change> {
    let subject = change.subject.clone();
    let what = match &change.what {
        ChangeKind::Made
        | ChangeKind::Gone
        | ChangeKind::Registered { .. }
        | ChangeKind::Issued { .. }
        | ChangeKind::Restored { .. } => change.what.clone(),
        ChangeKind::Edited(edits) => {
            ChangeKind::Edited(edits.iter().map(|edit| edit_for_org(&subject.object, edit)).collect())
        }
        ChangeKind::ProblemStarted { .. } => {
            ChangeKind::ProblemStarted { summary: subject.without_id(), cause: "details omitted".to_owned() }
        }
        ChangeKind::ProblemEnded { .. } | ChangeKind::ProblemEndedByRemoval { .. } => {
            ChangeKind::ProblemEnded { summary: format!("a problem of {}", subject.without_id()) }
        }
        ChangeKind::Judged(_)
        | ChangeKind::Wanted(_)
        | ChangeKind::Placed { .. }
        | ChangeKind::Leads { .. }
        | ChangeKind::Used(_)
        | ChangeKind::Handed { .. }
        | ChangeKind::LineageBegun { .. }
        | ChangeKind::Access(_)
        | ChangeKind::Database { .. } => return None,
    };
    Some(Change { subject, what })
}

/// Keeps the values only if they are settings of the organisation. Those of a certificate, for example, quote its issuer.
fn edit_for_org(object: &Object, edit: &Edit) -> Edit {
    let is_setting = match object {
        Object::Org(_) | Object::Resource(_) | Object::Target(_) | Object::RecordSet(_) => true,
        Object::Site(_) => edit.is_about(SITE_FIELDS),
        _ => false,
    };
    if is_setting {
        return edit.clone();
    }
    Edit { field: edit.field.clone(), before: String::new(), after: String::new() }
}
