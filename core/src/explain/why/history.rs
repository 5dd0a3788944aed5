//! Searches the decision log for explanations.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{DecisionInfo, Fact, Step};
use crate::{
    access::principal::Principal,
    model::{
        Actor, Cause, Object,
        decision::{Aspect, Change, ChangeKind, Decision, NodeName},
    },
    state::ClusterState,
    values::{NodeId, Revision, Timestamp},
};

/// Maximum depth of a chain of causes.
const DEPTH_MAX: usize = 8;
/// Maximum number of decisions behind one fact.
const STEPS_MAX: usize = 24;
/// Maximum number of earlier decisions about an object.
const EARLIER_MAX: usize = 8;

pub(super) struct History<'a> {
    pub(super) state: &'a ClusterState,
    /// Nodes that don't respond, although the state might have them as up.
    pub(super) unresponsive: BTreeSet<NodeId>,
    all: Vec<&'a Arc<Decision>>,
    topics: BTreeMap<(&'a Object, Aspect), Vec<&'a Arc<Decision>>>,
}

impl<'a> History<'a> {
    pub(super) fn of(state: &'a ClusterState) -> Self {
        let all = state.decisions().all();
        let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for decision in &all {
            for change in &decision.changes {
                topics.entry((&change.subject.object, change.what.aspect())).or_default().push(*decision);
            }
        }
        Self { state, unresponsive: BTreeSet::new(), all, topics }
    }

    /// Returns the last decision about an aspect of an object.
    pub(super) fn last(&self, object: &Object, aspect: Aspect) -> Option<&'a Arc<Decision>> {
        self.topics.get(&(object, aspect))?.last().copied()
    }

    /// Returns the decision that created an object.
    pub(super) fn creation(&self, object: &Object) -> Option<&'a Arc<Decision>> {
        self.last(object, Aspect::Existence)
    }

    /// Returns the last decision that changed one of these values of an object.
    pub(super) fn edit(&self, object: &Object, fields: &[&str]) -> Option<&'a Arc<Decision>> {
        let edits_it = |decision: &&&Arc<Decision>| {
            decision.changes.iter().any(|change| match &change.what {
                ChangeKind::Edited(edits) if change.subject.object == *object => {
                    edits.iter().any(|edit| edit.is_about(fields))
                }
                _ => false,
            })
        };
        self.topics.get(&(object, Aspect::Values))?.iter().rev().find(edits_it).copied()
    }

    /// Returns the decision with which a leader started its tasks in a term, and the one that transferred the
    /// leadership to it.
    pub(super) fn leadership(&self, leader: NodeId, term: u64) -> Vec<&'a Arc<Decision>> {
        let Some(all) = self.topics.get(&(&Object::Cluster, Aspect::Leadership)) else { return Vec::new() };
        let began =
            |what: &ChangeKind| matches!(what, ChangeKind::Leads { term: known, .. } if *known == term);
        let handed = |what: &ChangeKind| matches!(what, ChangeKind::Handed { to, .. } if to.id == leader);
        let is = |decision: &Arc<Decision>, fits: &dyn Fn(&ChangeKind) -> bool| {
            decision.changes.iter().any(|change| fits(&change.what))
        };
        let Some(at) = all.iter().rposition(|decision| is(decision, &began)) else { return Vec::new() };
        // This decision is committed after the new leader has started its tasks.
        let handed = all[at..].iter().find(|decision| is(decision, &handed));
        std::iter::once(&all[at]).chain(handed).copied().collect()
    }

    pub(super) fn get(&self, revision: Revision) -> Option<&'a Arc<Decision>> {
        let at = self.all.binary_search_by_key(&revision, |decision| decision.revision).ok()?;
        Some(self.all[at])
    }

    /// Returns the last decision that mentions an object, and the object's name at that time.
    pub(super) fn last_mention(&self, object: &Object) -> Option<(&'a Arc<Decision>, String)> {
        self.all.iter().rev().find_map(|decision| {
            let change = decision.changes.iter().find(|change| change.subject.object == *object)?;
            Some((*decision, change.subject.to_string()))
        })
    }

    /// Finds a removed object by its former name.
    pub(super) fn find_removed(&self, fits: impl Fn(&Object, &str) -> bool) -> Option<Object> {
        let mut changes = self.all.iter().rev().flat_map(|decision| &decision.changes);
        changes
            .find(|change| fits(&change.subject.object, &change.subject.name))
            .map(|change| change.subject.object.clone())
    }

    /// Returns a node with its current or former name.
    pub(super) fn node(&self, id: NodeId) -> NodeName {
        let known = self.state.node_name(id);
        if !known.name.is_empty() {
            return known;
        }
        // The removal of the node is no longer in the log, but another decision might contain its name.
        let name = self.all.iter().rev().find_map(|decision| decision.name_of(id));
        NodeName { id, name: name.unwrap_or_default().to_owned() }
    }

    /// Returns the user, node or program that caused a decision, as a text.
    pub(super) fn actor(&self, actor: &Actor) -> String {
        let named = |object: &Object, name: String| match (object, name.is_empty()) {
            (object, true) => object.to_string(),
            (Object::ApiKey(id), _) => format!("API key {name} ({id})"),
            (Object::User(_), _) => format!("user {name}"),
            (_, _) => name,
        };
        match actor {
            Actor::Operator(who) => who.clone(),
            Actor::Leader(id) => format!("leader {}", self.node(*id)),
            Actor::Node(id) => match self.node(*id) {
                NodeName { name, .. } if name.is_empty() => format!("node {id}"),
                NodeName { name, .. } => format!("node {name}"),
            },
            Actor::ApiKey(id) => {
                let object = Object::ApiKey(id.clone());
                let known = self.state.api_keys().get(id).map(|key| key.name.clone());
                let name = known.or_else(|| self.past_name(&object)).unwrap_or_default();
                named(&object, name)
            }
            Actor::User(id) => {
                let object = Object::User(*id);
                let known = self.state.users().get(id).map(|user| user.email.clone());
                let name = known.or_else(|| self.past_name(&object)).unwrap_or_default();
                named(&object, name)
            }
            Actor::Connector(id) => {
                let known = self.state.sites().get(id).map(|site| format!("{}/{}", site.org, site.nice_id));
                let name = known.or_else(|| self.past_name(&Object::Site(*id)));
                format!("connector of site {}", name.unwrap_or_else(|| id.to_string()))
            }
        }
    }

    fn past_name(&self, object: &Object) -> Option<String> {
        let mut changes = self.all.iter().rev().flat_map(|decision| &decision.changes);
        changes.find(|change| change.subject.object == *object).map(|change| change.subject.name.clone())
    }

    /// Creates a fact with the decisions that led to it, and their causes. Only readers of the cluster get it.
    pub(super) fn fact(
        &self,
        text: impl Into<String>,
        decided: impl IntoIterator<Item = Option<&'a Arc<Decision>>>,
    ) -> Fact {
        let mut steps = Vec::new();
        let mut shown = BTreeSet::new();
        for decision in decided.into_iter().flatten() {
            self.add_step(decision, 0, &mut shown, &mut steps);
        }
        Fact { steps, ..Fact::new(text.into()) }
    }

    /// The same for a fact that organisations get too. It must not name a node, or quote an error.
    pub(super) fn org_fact(
        &self,
        text: impl Into<String>,
        decided: impl IntoIterator<Item = Option<&'a Arc<Decision>>>,
    ) -> Fact {
        self.fact(text, decided).also_for_org()
    }

    /// Creates a fact whose record contains the cause, in case the decision is no longer in the log.
    pub(super) fn recorded(
        &self,
        text: impl Into<String>,
        decision: Option<&'a Arc<Decision>>,
        at: Timestamp,
        cause: &Cause,
    ) -> Fact {
        let mut fact = self.fact(text, [decision.filter(|decision| decision.at == at)]);
        if fact.steps.is_empty() {
            let info = DecisionInfo::Recorded { at, cause: cause.clone(), actor: self.actor(&cause.actor) };
            fact.steps.push(Step { depth: 0, revision: None, info });
            let mut shown = BTreeSet::new();
            for revision in &cause.because {
                self.add_cause(*revision, 1, &mut shown, &mut fact.steps);
            }
        }
        fact
    }

    /// Returns other decisions about an object, newest first.
    pub(super) fn earlier(&self, object: &Object, facts: &[Fact]) -> Option<Fact> {
        let shown: BTreeSet<Revision> =
            facts.iter().flat_map(|fact| &fact.steps).filter_map(|step| step.revision).collect();
        let steps: Vec<Step> = self
            .all
            .iter()
            .rev()
            .filter(|decision| !shown.contains(&decision.revision) && decision.concerns(object))
            .take(EARLIER_MAX)
            .map(|decision| self.step(decision, 0))
            .collect();
        (!steps.is_empty()).then(|| Fact::history(steps))
    }

    fn step(&self, decision: &Arc<Decision>, depth: usize) -> Step {
        let actor = self.actor(&decision.cause.actor);
        let info = DecisionInfo::Decision { decision: decision.clone(), actor };
        Step { depth, revision: Some(decision.revision), info }
    }

    fn add_step(
        &self,
        decision: &'a Arc<Decision>,
        depth: usize,
        shown: &mut BTreeSet<Revision>,
        steps: &mut Vec<Step>,
    ) {
        if steps.len() >= STEPS_MAX || !shown.insert(decision.revision) {
            return;
        }
        steps.push(self.step(decision, depth));
        if depth < DEPTH_MAX {
            for revision in &decision.cause.because {
                // A cause is older than its effect. This check prevents cycles.
                if *revision < decision.revision {
                    self.add_cause(*revision, depth + 1, shown, steps);
                }
            }
        }
    }

    fn add_cause(
        &self,
        revision: Revision,
        depth: usize,
        shown: &mut BTreeSet<Revision>,
        steps: &mut Vec<Step>,
    ) {
        match self.get(revision) {
            Some(decision) => self.add_step(decision, depth, shown, steps),
            None if shown.insert(revision) => {
                steps.push(Step { depth, revision: Some(revision), info: DecisionInfo::Forgotten });
            }
            None => {}
        }
    }
}

impl Decision {
    /// Returns the decision with only those changes that `principal` can read, or `None` if there are none.
    #[must_use]
    pub fn seen_by(self: &Arc<Self>, principal: &Principal) -> Option<Arc<Self>> {
        if principal.can_read_cluster() {
            return Some(self.clone());
        }
        let theirs =
            |change: &&Change| change.subject.org.as_ref().is_some_and(|org| principal.can_read(org));
        let changes: Vec<Change> = self.changes.iter().filter(theirs).cloned().collect();
        (!changes.is_empty()).then(|| Arc::new(Self { changes, more: 0, ..Self::clone(self) }))
    }
}
