//! The decision log: what has changed and why. Its size is limited.
//!
//! The newest decisions are complete, so clients that follow the log miss nothing. Older decisions are kept if they
//! still explain something: a few per topic (one aspect of one object), so that a busy object does not displace the
//! only decision about another one, and a limited number per kind of object, so that 10,000 new resources do not
//! displace the reason why a node is down.
//!
//! From feature level 8 on, one decision can be large, so the newest decisions and each kind also have a limit in bytes. Together
//! they allow about 10 MB. Readers must not rely on a number of decisions: [`Decisions::forgotten`] shows what they have missed.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

use crate::{
    model::{
        Command, Object,
        decision::{Aspect, Change, ChangeKind, Decision, GrantKind, PersonAccess},
    },
    state::{ClusterState, changes::Changed},
    values::{Revision, feature},
};

/// Maximum number of newest decisions that are all kept. A client can be disconnected for some time, even with several changes
/// per second.
pub const RECENT_MAX: usize = 1024;
/// Maximum number of older decisions per topic. This is enough to see a pattern, even for a node that fails all day.
pub const PER_TOPIC_MAX: usize = 16;
/// Maximum number of older decisions per kind of object.
pub const PER_KIND_MAX: usize = 1000;
/// Maximum size of the newest decisions, from feature level 8 on. It is enough for about 100 large ones.
const RECENT_BYTES_MAX: usize = 3 * 1024 * 1024;
/// Maximum size of the older decisions per kind of object, from feature level 8 on. There are 15 kinds.
const PER_KIND_BYTES_MAX: usize = 512 * 1024;
/// The bytes that a decision counts in addition to its texts and changes.
const DECISION_BYTES: usize = 64;

/// An aspect of an object. The kind of object comes first, so that each kind is a range.
type Topic = (u8, Object, Aspect);

/// Number of decisions of a topic, for sorting. The last topic of a kind has the most decisions. Among equal ones, it
/// has the oldest decision.
type Load = (u8, usize, Reverse<Revision>, Object, Aspect);

/// The decisions that are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Decisions {
    /// The newest decisions, oldest first.
    recent: Vector<Arc<Decision>>,
    /// Older decisions.
    kept: OrdMap<(Topic, Revision), Arc<Decision>>,
    /// The newest decision that was dropped.
    forgotten: Revision,
    /// Number of older decisions per topic, derived from `kept`.
    counts: OrdMap<Topic, usize>,
    /// Number of older decisions per kind, derived from `kept`.
    kinds: OrdMap<u8, usize>,
    /// Topics, sorted by their number of decisions, derived from `kept`.
    loads: OrdSet<Load>,
    /// Size of the newest decisions, derived from `recent`.
    recent_bytes: usize,
    /// Size of the older decisions per kind, derived from `kept`.
    kind_bytes: OrdMap<u8, usize>,
}

/// The fields of [`Decisions`] that can't be derived.
#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    recent: Vector<Arc<Decision>>,
    kept: OrdMap<(Topic, Revision), Arc<Decision>>,
    forgotten: Revision,
}

impl From<Decisions> for Stored {
    fn from(decisions: Decisions) -> Self {
        let Decisions { recent, kept, forgotten, .. } = decisions;
        Self { recent, kept, forgotten }
    }
}

impl From<Stored> for Decisions {
    fn from(Stored { recent, kept, forgotten }: Stored) -> Self {
        let recent_bytes = recent.iter().map(|decision| size(decision)).sum();
        let mut decisions = Self { recent, forgotten, recent_bytes, ..Self::default() };
        for ((topic, revision), decision) in kept {
            decisions.insert(topic, revision, decision);
        }
        decisions
    }
}

/// Returns a number for each kind of object. The numbers are stored, so they must never change.
fn kind(object: &Object) -> u8 {
    match object {
        Object::Cluster => 0,
        Object::Node(_) => 1,
        Object::Token(_) => 2,
        Object::Org(_) => 3,
        Object::User(_) => 4,
        Object::Role(_) => 5,
        Object::ApiKey(_) => 6,
        Object::Site(_) => 7,
        Object::Domain(_) => 8,
        Object::Resource(_) => 9,
        Object::Target(_) => 10,
        Object::RecordSet(_) => 11,
        Object::Certificate(_) => 12,
        Object::Issuer(_) => 13,
        Object::ProvisioningKey(_) => 14,
    }
}

fn topic(object: &Object, aspect: Aspect) -> Topic {
    (kind(object), object.clone(), aspect)
}

/// Returns about how many bytes a decision needs. It decides what the state keeps, so a change of it needs a feature level.
fn size(decision: &Decision) -> usize {
    let role = |person: &PersonAccess| if let GrantKind::Role(name) = &person.grant { name.len() } else { 0 };
    let other_texts = |what: &ChangeKind| match what {
        ChangeKind::Access(people) => people.iter().map(role).sum::<usize>(),
        ChangeKind::ProblemStarted { summary, cause } => summary.len() + cause.len(),
        ChangeKind::ProblemEnded { summary } | ChangeKind::ProblemEndedByRemoval { summary, .. } => {
            summary.len()
        }
        ChangeKind::Database { text, .. } => text.len(),
        _ => 0,
    };
    let changes: usize =
        decision.changes.iter().map(|change| change.size() + other_texts(&change.what)).sum();
    // With the separator, the sum is the same if decoding splits a reason into a reason and a message.
    let message = decision.cause.message.as_ref().map_or(0, |message| message.len() + 1);
    DECISION_BYTES + decision.cause.reason.len() + message + changes
}

impl Decisions {
    /// Returns the number of decisions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.recent.len() + self.kept.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the revision of the newest decision that was dropped. Clients that have not received it have missed
    /// something. The default revision if nothing was dropped.
    #[must_use]
    pub fn forgotten(&self) -> Revision {
        self.forgotten
    }

    /// Returns whether decisions might have been dropped among this number of the newest ones, or directly before them.
    pub(super) fn might_have_gap_within(&self, newest: usize) -> bool {
        newest >= RECENT_MAX || (newest >= self.recent.len() && self.forgotten != Revision::default())
    }

    /// Returns all decisions, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<&Arc<Decision>> {
        let mut all: Vec<&Arc<Decision>> = self.kept.values().collect();
        all.sort_unstable_by_key(|decision| decision.revision);
        all.extend(&self.recent);
        all
    }

    /// Returns the decisions after a revision, oldest first.
    #[must_use]
    pub fn since(&self, revision: Revision) -> Vec<&Arc<Decision>> {
        if self.recent.front().is_some_and(|first| first.revision <= revision) {
            let from = match self.recent.binary_search_by_key(&revision, |decision| decision.revision) {
                Ok(at) => at + 1,
                Err(at) => at,
            };
            return self.recent.iter().skip(from).collect();
        }
        let mut all = self.all();
        all.drain(..all.partition_point(|decision| decision.revision <= revision));
        all
    }

    /// Returns the newest decision about an aspect of an object. Among older decisions, only those whose first change
    /// is about it are found.
    #[must_use]
    pub fn latest(&self, object: &Object, aspect: Aspect) -> Option<&Arc<Decision>> {
        let about = |change: &Change| change.subject.object == *object && change.what.aspect() == aspect;
        self.recent.iter().rev().find(|decision| decision.changes.iter().any(about)).or_else(|| {
            // Older decisions are stored by the topic of their first change.
            self.kept_of(object, aspect).next()
        })
    }

    /// Returns the newest decision that changed one of these values of an object.
    #[must_use]
    pub fn latest_edit(&self, object: &Object, fields: &[&str]) -> Option<&Arc<Decision>> {
        let edits_it = |decision: &&Arc<Decision>| {
            decision.changes.iter().any(|change| match &change.what {
                ChangeKind::Edited(edits) if change.subject.object == *object => {
                    edits.iter().any(|edit| edit.is_about(fields))
                }
                _ => false,
            })
        };
        let kept = self.kept_of(object, Aspect::Values);
        self.recent.iter().rev().chain(kept).find(edits_it)
    }

    /// Returns the older decisions about an aspect of an object, newest first.
    fn kept_of(&self, object: &Object, aspect: Aspect) -> impl Iterator<Item = &Arc<Decision>> {
        let topic = topic(object, aspect);
        let last = Revision { lineage: u64::MAX, index: u64::MAX };
        let kept = self.kept.range((topic.clone(), Revision::default())..=(topic, last));
        kept.rev().map(|(_, decision)| decision)
    }

    /// Adds a decision that is newer than all others.
    fn push(&mut self, decision: Decision) {
        self.recent_bytes += size(&decision);
        self.recent.push_back(Arc::new(decision));
        while self.recent.len() > RECENT_MAX {
            self.keep_oldest_recent();
        }
    }

    /// Drops decisions until the limits in bytes hold. The newest decision always stays.
    fn limit_bytes(&mut self) {
        while self.recent_bytes > RECENT_BYTES_MAX && self.recent.len() > 1 {
            self.keep_oldest_recent();
        }
        while let Some(busiest) = self.oversized_kind().and_then(|kind| self.busiest(kind)) {
            self.drop_oldest(&busiest);
        }
    }

    fn oversized_kind(&self) -> Option<u8> {
        self.kind_bytes.iter().find(|(_, bytes)| **bytes > PER_KIND_BYTES_MAX).map(|(kind, _)| *kind)
    }

    fn keep_oldest_recent(&mut self) {
        let Some(oldest) = self.recent.pop_front() else { return };
        self.recent_bytes -= size(&oldest);
        self.keep(oldest);
    }

    /// Adds an older decision, and drops another one if a limit is exceeded.
    fn keep(&mut self, decision: Arc<Decision>) {
        let Some(matter) = decision.changes.first() else { return };
        let topic = topic(&matter.subject.object, matter.what.aspect());
        let kind = topic.0;
        self.insert(topic.clone(), decision.revision, decision);
        if self.counts.get(&topic).is_some_and(|count| *count > PER_TOPIC_MAX) {
            self.drop_oldest(&topic);
        } else if self.kinds.get(&kind).is_some_and(|count| *count > PER_KIND_MAX)
            && let Some(busiest) = self.busiest(kind)
        {
            self.drop_oldest(&busiest);
        }
    }

    fn busiest(&self, kind: u8) -> Option<Topic> {
        // This value is between the kinds, because topics in `loads` have at least one decision.
        let end: Load = (kind + 1, 0, Reverse(Revision::default()), Object::Cluster, Aspect::Existence);
        let (of_kind, _, _, object, aspect) = self.loads.range(..end).next_back()?;
        (*of_kind == kind).then(|| (kind, object.clone(), *aspect))
    }

    fn insert(&mut self, topic: Topic, revision: Revision, decision: Arc<Decision>) {
        *self.kind_bytes.entry(topic.0).or_default() += size(&decision);
        self.change(&topic, |decisions| {
            isize::from(decisions.kept.insert((topic.clone(), revision), decision).is_none())
        });
    }

    fn drop_oldest(&mut self, topic: &Topic) {
        let Some(oldest) = self.oldest(topic) else { return };
        self.change(topic, |decisions| {
            if let Some(dropped) = decisions.kept.remove(&(topic.clone(), oldest)) {
                *decisions.kind_bytes.entry(topic.0).or_default() -= size(&dropped);
            }
            -1
        });
        // After decoding, a kind without decisions has no entries either.
        if self.kinds.get(&topic.0) == Some(&0) {
            self.kinds.remove(&topic.0);
            self.kind_bytes.remove(&topic.0);
        }
        self.forgotten = self.forgotten.max(oldest);
    }

    fn oldest(&self, topic: &Topic) -> Option<Revision> {
        let from = (topic.clone(), Revision::default());
        let ((found, revision), _) = self.kept.range(from..).next()?;
        (found == topic).then_some(*revision)
    }

    /// Changes the decisions of a topic, and updates the derived fields.
    fn change(&mut self, topic: &Topic, change: impl FnOnce(&mut Self) -> isize) {
        if let Some(load) = self.load(topic) {
            self.loads.remove(&load);
        }
        let by = change(self);
        for count in [self.counts.entry(topic.clone()).or_default(), self.kinds.entry(topic.0).or_default()] {
            *count = count.saturating_add_signed(by);
        }
        match self.load(topic) {
            Some(load) => {
                self.loads.insert(load);
            }
            None => {
                self.counts.remove(topic);
            }
        }
    }

    fn load(&self, topic: &Topic) -> Option<Load> {
        let count = *self.counts.get(topic)?;
        let oldest = self.oldest(topic)?;
        Some((topic.0, count, Reverse(oldest), topic.1.clone(), topic.2))
    }
}

impl ClusterState {
    /// Returns a copy for explanations that also contains these decisions. Parts of the same decision are combined. Decisions
    /// that did not lead to this state, because they are later or a recovery has discarded them, are ignored.
    #[must_use]
    pub fn with_decisions(&self, others: &[Decision]) -> Self {
        let own = self.history.decisions.all().into_iter();
        let mut all: BTreeMap<Revision, Arc<Decision>> = own.map(|own| (own.revision, own.clone())).collect();
        let discarded = |decision: &Arc<Decision>| match decision.changes.first()?.what {
            ChangeKind::LineageBegun { from, .. } => Some((from, decision.revision)),
            _ => None,
        };
        let discarded: Vec<_> = all.values().filter_map(discarded).collect();
        for other in others.iter().filter(|other| other.revision <= self.revision) {
            if discarded.iter().any(|(from, to)| *from < other.revision && other.revision < *to) {
                continue;
            }
            let known = all.entry(other.revision).or_insert_with(|| Arc::new(other.clone()));
            for change in &other.changes {
                if !known.changes.contains(change) {
                    let known = Arc::make_mut(known);
                    known.changes.push(change.clone());
                    known.more = known.more.saturating_sub(1);
                }
            }
        }
        let mut state = self.clone();
        let recent = all.into_values().collect();
        state.history.decisions =
            Stored { recent, kept: OrdMap::new(), forgotten: Revision::default() }.into();
        state
    }

    /// Adds a decision about the changes of a command, if there are any.
    pub(super) fn add_decision(&mut self, command: &Command, changed: Changed) {
        let Changed { first: changes, more, .. } = changed;
        if changes.is_empty() {
            return;
        }
        let cause = command.cause.limited(self.feature_level);
        self.history.decisions.push(Decision {
            revision: self.revision,
            at: self.time,
            term: self.topology.leadership.map(|leadership| leadership.term),
            request: command.request,
            cause,
            changes,
            more,
        });
        if self.feature_level >= feature::EIGHTH {
            self.history.decisions.limit_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{
            Actor, Cause,
            decision::{ChangeKind, Subject},
            record::NodeHealth,
        },
        values::{NodeId, ResourceId, Timestamp},
    };

    fn decision(index: u64, object: Object, what: ChangeKind) -> Decision {
        let subject = Subject { object, name: "x".to_owned(), org: None };
        Decision {
            revision: Revision { lineage: 1, index },
            at: Timestamp(index),
            term: Some(1),
            request: None,
            cause: Cause::new(Actor::Leader(NodeId(1)), "because"),
            changes: vec![Change { subject, what }],
            more: 0,
        }
    }

    fn node(n: u64) -> Object {
        Object::Node(NodeId(n))
    }

    #[test]
    fn a_busy_object_does_not_displace_decisions_about_others() {
        let mut log = Decisions::default();
        log.push(decision(1, node(1), ChangeKind::Made));
        for index in 2..5000 {
            log.push(decision(index, node(2), ChangeKind::Judged(NodeHealth::Down)));
        }
        assert_eq!(log.len(), RECENT_MAX + PER_TOPIC_MAX + 1);
        assert_eq!(log.latest(&node(1), Aspect::Existence).map(|d| d.revision.index), Some(1));
        assert_eq!(log.latest(&node(2), Aspect::Verdict).map(|d| d.revision.index), Some(4999));
        assert_eq!(log.latest(&node(2), Aspect::Admin), None);
        assert_eq!(log.forgotten().index, 4999 - (RECENT_MAX + PER_TOPIC_MAX) as u64);
    }

    #[test]
    fn many_objects_of_one_kind_do_not_displace_other_kinds() {
        let mut log = Decisions::default();
        log.push(decision(1, node(1), ChangeKind::Made));
        for index in 2..6 {
            log.push(decision(index, Object::Resource(ResourceId(1)), ChangeKind::Edited(vec![])));
        }
        let resources = (PER_KIND_MAX + RECENT_MAX) as u64;
        for index in 6..6 + resources - 4 {
            log.push(decision(index, Object::Resource(ResourceId(index)), ChangeKind::Made));
        }
        assert_eq!(log.len(), PER_KIND_MAX + RECENT_MAX + 1, "all limits are reached");
        assert_eq!(log.forgotten(), Revision::default());
        log.push(decision(9000, Object::Resource(ResourceId(9000)), ChangeKind::Made));
        assert_eq!(log.forgotten().index, 2, "the oldest decision of the topic with the most decisions");
        for index in 9001..9003 {
            log.push(decision(index, Object::Resource(ResourceId(index)), ChangeKind::Made));
        }
        assert_eq!(log.forgotten().index, 4);
        log.push(decision(9003, Object::Resource(ResourceId(9003)), ChangeKind::Made));
        assert_eq!(log.forgotten().index, 5, "the oldest decision of all topics with the same number");
        assert!(log.latest(&node(1), Aspect::Existence).is_some());
        assert_eq!(log.len(), PER_KIND_MAX + RECENT_MAX + 1);
    }

    #[test]
    fn clients_get_all_decisions_after_a_revision_in_order() {
        let mut log = Decisions::default();
        for index in 1..=3000 {
            log.push(decision(index, node(index % 7), ChangeKind::Judged(NodeHealth::Up)));
        }
        for from in [0, 1, 1500, 1976, 1977, 2500, 2999, 3000, 4000] {
            let since = log.since(Revision { lineage: 1, index: from });
            let expected: Vec<u64> =
                log.all().iter().map(|d| d.revision.index).filter(|index| *index > from).collect();
            assert_eq!(since.iter().map(|d| d.revision.index).collect::<Vec<_>>(), expected, "{from}");
        }
        assert_eq!(log.since(Revision { lineage: 2, index: 0 }).len(), 0);
        let recent = log.since(log.forgotten());
        assert!(recent.len() >= RECENT_MAX, "all newer decisions are kept");
    }

    #[test]
    fn other_decisions_are_added_unless_they_are_later_or_discarded() {
        let made = |index, id| decision(index, node(id), ChangeKind::Made);
        let from = Revision { lineage: 1, index: 5 };
        let mut begun = decision(0, Object::Cluster, ChangeKind::LineageBegun { lineage: 2, from });
        begun.revision = Revision { lineage: 2, index: 100 };
        let mut state = ClusterState { revision: begun.revision, ..ClusterState::default() };
        state.history.decisions.push(Decision { more: 2, ..made(4, 1) });
        state.history.decisions.push(begun);
        let later = Decision { revision: Revision { lineage: 2, index: 101 }, ..made(0, 9) };
        let state = state.with_decisions(&[made(2, 7), made(4, 1), made(4, 2), made(6, 8), later]);
        let all = state.history.decisions.all();
        let found: Vec<_> = all.iter().map(|one| (one.revision.index, one.changes.len(), one.more)).collect();
        assert_eq!(found, [(2, 1, 0), (4, 2, 1), (100, 1, 0)]);
    }

    #[test]
    fn large_decisions_are_limited_by_their_size() {
        let large = |index: u64, bytes: usize| {
            let what = ChangeKind::ProblemEnded { summary: "x".repeat(bytes) };
            decision(index, Object::Resource(ResourceId(index)), what)
        };
        let encoded_size = |log: &Decisions| {
            let bytes = crate::values::codec::encode(log).expect("encoded");
            let read: Decisions = crate::values::codec::decode(&bytes, bytes.len()).expect("decoded");
            assert!(read == *log, "the totals are the same after decoding");
            bytes.len()
        };
        let mut log = Decisions::default();
        log.push(decision(1, node(1), ChangeKind::Made));
        for index in 2..=300 {
            log.push(large(index, 32 * 1024));
            log.limit_bytes();
        }
        assert!(encoded_size(&log) <= RECENT_BYTES_MAX + PER_KIND_BYTES_MAX);
        assert!(log.latest(&node(1), Aspect::Existence).is_some(), "other kinds keep their decisions");
        let complete = log.since(log.forgotten()).len();
        assert_eq!(complete as u64, 300 - log.forgotten().index, "all newer decisions are kept");
        assert!(log.might_have_gap_within(complete) && !log.might_have_gap_within(10));

        // A decision above all limits stays only while it is the newest.
        log.push(large(301, RECENT_BYTES_MAX));
        log.limit_bytes();
        assert_eq!(log.recent.len(), 1);
        log.push(decision(302, node(2), ChangeKind::Made));
        log.limit_bytes();
        assert_eq!((log.len(), log.forgotten().index), (2, 301));
        assert!(encoded_size(&log) < 1024);
    }

    #[test]
    fn derived_fields_are_the_same_after_decoding() {
        let mut log = Decisions::default();
        for index in 1..=2500 {
            log.push(decision(index, node(index % 40), ChangeKind::Judged(NodeHealth::Up)));
        }
        let bytes = crate::values::codec::encode(&log).expect("encoded");
        let read: Decisions = crate::values::codec::decode(&bytes, bytes.len()).expect("decoded");
        assert_eq!(read, log);
    }
}
