//! Selects one page of events.

use std::{collections::BTreeMap, sync::Arc};

use pangolin_core::{
    Decision, Revision,
    edit::revert::is_undoable,
    explain::why::Actors,
    model::{
        Object,
        decision::{Change, ChangeKind, GrantKind, PersonAccess},
    },
};
use pangolin_storage::postgres::{EventFilter, EventSelection};
use pangolin_wire::{Event, EventPage, EventSubject, endpoints::EventsQuery};

use super::History;
use crate::failure::ApiFailure;

/// Longest text in a filter, in bytes. It is enough for every name.
const FILTER_MAX: usize = 1024;

/// A page ends when its changes have this size. Their JSON is about five times as large, and clients accept 16 MiB.
const PAGE_BYTES_MAX: usize = 1536 * 1024;

/// The events that a client wants.
#[derive(Clone, Debug)]
pub(crate) struct EventRequest {
    filter: EventFilter,
    /// Whether the page starts with the oldest event that passes the filter. Otherwise, it ends with the newest one.
    is_forward: bool,
    limit: usize,
}

impl EventRequest {
    /// Checks the filters of a query.
    pub(crate) fn new(
        query: &EventsQuery,
        since: Option<Revision>,
        before: Option<Revision>,
        limit: usize,
    ) -> Result<Self, ApiFailure> {
        let EventsQuery { kind, object, author, from, until, node, .. } = query.clone();
        if let Some(kind) = kind.as_deref().filter(|kind| !EventSubject::KINDS.contains(kind)) {
            let message = format!("invalid kind {kind:?}: use {}", EventSubject::KINDS.join(", "));
            return Err(ApiFailure::invalid(message).field("kind"));
        }
        for (field, text) in [("object", &object), ("author", &author)] {
            let is_valid =
                |text: &String| (1..=FILTER_MAX).contains(&text.len()) && !text.contains(char::is_control);
            if !text.iter().all(is_valid) {
                let message =
                    format!("invalid {field}: use 1 to {FILTER_MAX} bytes without control characters");
                return Err(ApiFailure::invalid(message).field(field));
            }
        }
        if from.zip(until).is_some_and(|(from, until)| from >= until) {
            return Err(ApiFailure::invalid("invalid until: use a time after that of from").field("until"));
        }
        let has_filter = kind.is_some()
            || object.is_some()
            || author.is_some()
            || from.or(until).is_some()
            || before.is_some();
        if has_filter && node.is_some() {
            return Err(
                ApiFailure::invalid("observations of nodes have no filters: remove node").field("node")
            );
        }
        let from = from.map(|at| at.0);
        let until = until.map(|at| at.0);
        let filter = EventFilter {
            kind,
            object,
            author,
            org: None,
            from,
            until,
            since: since.unwrap_or_default(),
            before,
        };
        Ok(Self { filter, is_forward: since.is_some() || from.is_some(), limit })
    }

    /// Continues after a page without events.
    pub(crate) fn skip_to(&mut self, revision: Revision) {
        self.filter.since = revision;
    }

    fn is_by_object(&self) -> bool {
        self.filter.kind.is_some() || self.filter.object.is_some()
    }

    fn is_in_period(&self, decision: &Decision) -> bool {
        let filter = &self.filter;
        filter.from.is_none_or(|from| decision.at >= from)
            && filter.until.is_none_or(|until| decision.at < until)
            && filter.before.is_none_or(|before| decision.revision < before)
    }

    /// Returns a decision with the changes that pass the filter, apart from the author. This matches the search in Postgres,
    /// except that Postgres does not find a change of access by its people and roles.
    fn matching(&self, decision: Arc<Decision>) -> Option<Arc<Decision>> {
        let passes = self.is_in_period(&decision);
        if !passes || !self.is_by_object() {
            return passes.then_some(decision);
        }
        let changes: Vec<Change> =
            decision.changes.iter().filter_map(|change| self.matching_part(change)).collect();
        (!changes.is_empty()).then(|| Arc::new(Decision { changes, more: 0, ..Decision::clone(&decision) }))
    }

    /// Returns a change of the wanted object, or the part of a change of access that concerns the wanted person or role.
    fn matching_part(&self, change: &Change) -> Option<Change> {
        let (kind, id) = EventSubject::kind_and_id(&change.subject.object);
        if self.filter.kind.as_ref().is_some_and(|wanted| wanted != kind) {
            return None;
        }
        let names = [id.as_deref().unwrap_or(kind), &change.subject.name];
        let Some(wanted) = self.filter.object.as_deref().filter(|wanted| !names.contains(wanted)) else {
            return Some(change.clone());
        };
        let ChangeKind::Access(people) = &change.what else { return None };
        let without_org =
            change.subject.org.as_ref().and_then(|org| wanted.strip_prefix(org.as_str())?.strip_prefix('/'));
        let role = without_org.unwrap_or(wanted);
        let is_wanted = |person: &&PersonAccess| {
            person.email == wanted || matches!(&person.grant, GrantKind::Role(name) if name == role)
        };
        let people: Vec<PersonAccess> = people.iter().filter(is_wanted).cloned().collect();
        (!people.is_empty())
            .then(|| Change { subject: change.subject.clone(), what: ChangeKind::Access(people) })
    }
}

fn creates_application(change: &Change) -> bool {
    matches!((&change.what, &change.subject.object), (ChangeKind::Made, Object::Resource(_)))
}

fn size(decision: &Decision) -> usize {
    decision.listed_changes().map(Change::size).sum()
}

/// Returns how many of the events with these sizes fit into a page. The first one always does.
fn fitting(sizes: impl Iterator<Item = usize>, limit: usize) -> usize {
    let mut total = 0;
    let has_room = |size: &usize| {
        let has_room = total < PAGE_BYTES_MAX;
        total += size;
        has_room
    };
    sizes.take(limit).take_while(has_room).count()
}

impl History<'_> {
    /// Returns the revisions of the decisions that lack changes without showing it: only an unfiltered list for a reader of the
    /// cluster has the number of omitted changes. Decisions that list nothing for the caller concern others.
    fn silently_shortened(&self, request: &EventRequest, decisions: &[&Arc<Decision>]) -> Vec<Revision> {
        if self.principal.can_read_cluster() && !request.is_by_object() {
            return Vec::new();
        }
        decisions
            .iter()
            .filter(|decision| decision.more > 0 && request.is_in_period(decision))
            .filter(|decision| decision.seen_by(self.principal).is_some())
            .map(|decision| decision.revision)
            .collect()
    }

    /// Returns a page of the events to which the caller has access. Reads Postgres only if the state might lack some of them.
    pub(crate) async fn page(mut self, request: &EventRequest) -> EventPage {
        let EventRequest { ref filter, is_forward, limit } = *request;
        let mut decisions = self.state.decisions().since(filter.since);
        let mut lacking = self.silently_shortened(request, &decisions);
        let might_lack_object = request.is_by_object() && decisions.iter().any(|decision| decision.more > 0);
        let actors = Actors::of(self.state);
        let mut found = BTreeMap::new();
        let mut authors = BTreeMap::new();
        if !is_forward {
            decisions.reverse();
        }
        let mut is_shortened = false;
        for stored in decisions {
            let Some(decision) = stored.seen_by(self.principal).and_then(|seen| request.matching(seen))
            else {
                continue;
            };
            // Finding the name of a deleted author reads all decisions.
            let author: &String = authors
                .entry(decision.cause.actor.to_string())
                .or_insert_with(|| actors.text(&decision.cause));
            if filter.author.as_ref().is_none_or(|part| author.contains(part)) {
                // The copy for an organisation does not count the omitted changes.
                is_shortened |= stored.is_shortened();
                found.insert(decision.revision, (decision, author.clone()));
            }
            // The state has decisions for every object, so there can be many thousands.
            if found.len() > limit {
                break;
            }
        }
        let is_complete = self.missing_up_to <= filter.since
            || (!is_forward && found.range(self.missing_up_to..).count() >= limit);
        if !is_complete || might_lack_object || is_shortened {
            let selection =
                if is_forward { EventSelection::Oldest(limit + 1) } else { EventSelection::Newest(limit) };
            let searched = self.search(filter, selection).await;
            // Without a response, the database has the default revision, so all of them remain.
            lacking.retain(|revision| *revision <= searched.missing_up_to || *revision > searched.revision);
            for (decision, author) in searched.decisions {
                if decision.more > 0 && !self.principal.can_read_cluster() {
                    lacking.push(decision.revision);
                }
                let seen = Arc::new(decision).seen_by(self.principal);
                found.extend(seen.map(|decision| (decision.revision, (decision, author))));
            }
        }
        // Decisions before the creation of an application can't lack changes of it.
        if let Some((created, (oldest, _))) = found.first_key_value()
            && filter.object.is_some()
            && oldest.changes.iter().any(creates_application)
        {
            lacking.retain(|revision| revision >= created);
        }
        let sizes = found.values().map(|(decision, _)| size(decision));
        let limit = if is_forward { fitting(sizes, limit) } else { fitting(sizes.rev(), limit) };
        let more = is_forward && found.len() > limit;
        let skipped = if is_forward { 0 } else { found.len().saturating_sub(limit) };
        let has_older = !is_forward && (skipped > 0 || found.len() >= request.limit);
        let page = found.into_values().skip(skipped).take(limit);
        let events: Vec<Event> = page
            .map(|(decision, author)| Event {
                undoable: is_undoable(self.state, &decision),
                ..Event::new(&decision, author)
            })
            .collect();
        // All events in this state were checked, including those to which the caller has no access.
        let last = events.last().and_then(|last| last.revision).filter(|_| more);
        let next = last.unwrap_or_else(|| filter.since.max(self.state.revision()));
        let first = events.first().and_then(|first| first.revision).filter(|_| has_older);
        let might_lack_changes =
            lacking.iter().any(|revision| first.is_none_or(|first| first <= *revision) && *revision <= next);
        let is_after_gap =
            filter.from.zip(self.range.complete_since).is_some_and(|(from, since)| from > since.0);
        let missing_up_to =
            (is_forward && !is_after_gap && self.missing_up_to > filter.since).then_some(self.missing_up_to);
        let after = None;
        let unavailable = BTreeMap::new();
        let history = Some(self.range);
        EventPage { events, more, next, missing_up_to, might_lack_changes, after, unavailable, history }
    }
}

#[test]
fn a_page_of_large_events_ends_early() {
    assert_eq!(fitting([1, 1, 1].into_iter(), 2), 2);
    assert_eq!(fitting([1, PAGE_BYTES_MAX, 1].into_iter(), 50), 2);
    assert_eq!(fitting([2 * PAGE_BYTES_MAX].into_iter(), 50), 1);
}
