//! Events: what has changed, who has changed it, and why.

mod entry;
mod sentence;
mod undo;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

pub(super) use entry::subject_address;
use maud::{Html, html};
use pangolin_core::Revision;
use pangolin_wire::{
    Code, Event, EventPage, Failure, HistoryRange,
    endpoints::{EventsQuery, GetEvents},
};

use super::overview::{missing_part, optional};
use crate::{
    api::invalid,
    components::{PAGE_SIZE, crumbs, facts, search, section, time, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    layout::activity_tabs,
    local_time,
    routes::Routes,
    text,
};

/// Number of events on other pages.
const RECENT: u64 = 5;
/// Most objects whose events are shown together. Each needs a search.
const OBJECTS_MAX: usize = 5;
/// Time between a change and the page after it.
const JUST_NOW: Duration = Duration::from_secs(5);
/// Most causes that the page of an event looks up.
const CAUSES_MAX: usize = 8;
/// The pick that adds the observations of all nodes. The API can't combine them with filters.
const OBSERVATIONS: &str = "observations";

/// The kinds of objects, and whether only users with rights for the cluster can see them.
const KINDS: [(&str, &str, bool); 13] = [
    ("All objects", "", false),
    ("Applications", "resource", false),
    ("Targets", "target", false),
    ("Sites", "site", false),
    ("Nodes", "node", true),
    ("Certificates", "certificate", false),
    ("Domains", "domain", false),
    ("DNS records", "recordSet", false),
    ("People", "user", true),
    ("Roles", "role", false),
    ("API keys", "key", false),
    ("Organisations", "org", false),
    ("The cluster", "cluster", true),
];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/events", list);
    routes.page("/events/{revision}", show);
    routes.form("/events/{revision}/undo", undo::form);
}

/// Shows the newest events of an object, which is an ID or a name. An empty text selects all kinds, or all objects.
pub(crate) async fn recent(ctx: &PageContext, kind: &str, object: &str) -> Html {
    recent_of(ctx, vec![(kind, object.to_owned())]).await
}

/// The same for a few objects together.
pub(crate) async fn recent_of(ctx: &PageContext, objects: Vec<(&str, String)>) -> Html {
    let mut events = BTreeMap::new();
    let mut might_lack_changes = false;
    for (kind, object) in objects.into_iter().take(OBJECTS_MAX) {
        let [kind, object] = [kind, &object].map(|text| (!text.is_empty()).then(|| text.to_owned()));
        let query = EventsQuery { kind, object, limit: Some(RECENT), ..EventsQuery::default() };
        let Some(page) = optional(ctx.get_with(GetEvents, query)).await else {
            return missing_part("events");
        };
        might_lack_changes |= page.might_lack_changes;
        page.events.into_iter().for_each(|event| _ = events.entry(event.revision).or_insert(event));
    }
    html! {
        #live-events {
            @if might_lack_changes { (missing_changes()) }
            @if events.is_empty() { p.soft { "No event is stored." } }
            @else { ol.log.full.short { @for event in events.values().rev().take(RECENT as usize) { (entry::short(ctx, event, true)) } } }
        }
    }
}

fn missing_changes() -> Html {
    html! {
        p.note.warn {
            "Some changes might be missing: a command changed more than the nodes keep, and Postgres did not supply the rest. "
            "For everyone who could open an application, see the access report on its tab Access."
        }
    }
}

/// Returns the link that undoes the user's own change, if that is possible.
pub(crate) async fn undo_link(ctx: &PageContext, revision: Option<Revision>) -> Html {
    let Some(revision) = revision.filter(|_| ctx.can_change(None)) else { return html! {} };
    // A form that has changed nothing returns the revision of an earlier change.
    let is_own = |event: &Event| {
        crate::legacy::email_of(&event.actor) == ctx.caller.email.as_deref()
            && pangolin_host::clock::now().since(event.at.0) < JUST_NOW
    };
    html! { @if let Some(event) = optional(find(ctx, revision)).await.flatten().filter(is_own) { (entry::undo_link(ctx, &event)) } }
}

fn query(ctx: &PageContext) -> Result<EventsQuery, Failure> {
    let limit = Some(PAGE_SIZE + 1);
    if ctx.query.get("show") == OBSERVATIONS {
        return Ok(EventsQuery { node: Some("all".to_owned()), limit, ..EventsQuery::default() });
    }
    let until = ctx
        .filter("until")
        .map(|day| local_time::parse(&format!("{day} 23:59:59.999"), Default::default()).ok_or(()))
        .transpose();
    Ok(EventsQuery {
        kind: ctx.filter("kind"),
        object: ctx.filter("q"),
        author: ctx.filter("author"),
        until: until.map_err(|()| invalid("until", "invalid date: write it like 2026-11-21"))?,
        before: ctx.filter("before"),
        limit,
        ..EventsQuery::default()
    })
}

async fn list(ctx: PageContext) -> Shown {
    let has_observations = ctx.query.get("show") == OBSERVATIONS;
    let events = match async { ctx.get_with(GetEvents, query(&ctx)?).await }.await {
        Ok(page) => days(&ctx, page),
        Err(failure) if failure.code == Code::Invalid => html! { p.note.bad { (text::failure(&failure)) } },
        Err(failure) => return Err(failure.into()),
    };
    let inputs = html! {
        select name="kind" aria-label="Kind of object" {
            @for (name, kind, _) in KINDS.iter().filter(|(.., needs_cluster)| ctx.sees_cluster() || !needs_cluster) {
                option value=(kind) selected[ctx.query.get("kind") == *kind] { (name) }
            }
        }
        input name="author" value=(ctx.query.get("author")) aria-label="Changed by" placeholder="Changed by";
        label { "Up to" input type="date" name="until" value=(ctx.query.get("until")); }
    };
    let (summary, other) = match has_observations {
        true => ("The newest events, and what each node has observed.", ("Only changes", "/events")),
        false => (
            "What has changed, who has changed it, and why.",
            ("Add observations of nodes", "/events?show=observations"),
        ),
    };
    let main = html! {
        (title("Events", summary, html! { @if ctx.sees_cluster() { a.button href=(other.1) { (other.0) } } }))
        (activity_tabs(&ctx))
        @if !has_observations { .filters.many { (search(&ctx, "Exact name or ID", &[], inputs)) } }
        (held("event", events))
    };
    let content = Content::new("Events", main);
    Ok(if ctx.filter("before").is_some() { content.not_live() } else { content })
}

/// Wraps a list whose rows must not move under a reader. The script counts the new elements with `data-row`, and offers them.
pub(super) fn held(noun: &str, list: Html) -> Html {
    html! {
        p.news role="status" { button.plain type="button" data-release hidden {} }
        #live-held data-hold=(noun) tabindex="-1" { (list) }
    }
}

fn days(ctx: &PageContext, page: EventPage) -> Html {
    let EventPage { mut events, history, unavailable, after, might_lack_changes, .. } = page;
    events.reverse();
    let has_older = events.len() as u64 > PAGE_SIZE && after.is_none();
    events.truncate(PAGE_SIZE as usize);
    let older = events.last().and_then(|last| last.revision).filter(|_| has_older);
    let day = |event: &Event| local_time::day(event.at.0, pangolin_host::clock::now());
    html! {
        @for (node, reason) in &unavailable { p.note.warn { "The observations of " (node) " are missing: " (reason) "." } }
        @if might_lack_changes { (missing_changes()) }
        @if events.is_empty() { p.soft { "No event matches. Names must be complete, such as wiki.example.com or acme/home." } }
        @for of_day in events.chunk_by(|a, b| day(a) == day(b)) {
            (section(&day(&of_day[0]), "", html! {
                ol.log.full { @for event in of_day { (entry::full(ctx, event, &events)) } }
            }))
        }
        (older_pages(ctx, "events", older.map(|revision| revision.to_string()), history.as_ref()))
    }
}

/// Links to the next older page and to the first page, or says where the history ends.
pub(super) fn older_pages(
    ctx: &PageContext,
    noun: &str,
    before: Option<String>,
    history: Option<&HistoryRange>,
) -> Html {
    let since = history.and_then(|history| history.complete_since).filter(|_| before.is_none());
    html! {
        @if let Some(error) = history.and_then(|history| history.postgres_error.as_ref()) {
            p.note.warn { "Older " (noun) " can't be read from Postgres: " (error) "." }
        }
        .row.pages {
            span { @if let Some(since) = since { "The list is complete since " (time(since)) "." } }
            @if ctx.filter("before").is_some() { a.button href=(ctx.address_with(&[("before", "")])) { "Newest " (noun) } }
            @if let Some(before) = before { a.button rel="next" href=(ctx.address_with(&[("before", &before)])) { "Older " (noun) } }
        }
    }
}

/// Returns the event of a revision, if it is stored and the user can see it.
async fn find(ctx: &PageContext, revision: Revision) -> Result<Option<Event>, Failure> {
    let at = |index| Some(Revision { index, ..revision }.to_string());
    let since = at(revision.index.saturating_sub(1));
    let before = at(revision.index.saturating_add(1));
    Ok(ctx.get_with(GetEvents, EventsQuery { since, before, ..EventsQuery::default() }).await?.events.pop())
}

async fn show(ctx: PageContext) -> Shown {
    let revision: Revision = ctx.parameter("revision")?;
    let event = find(&ctx, revision).await?.ok_or(PageError::NotFound)?;
    let mut causes = Vec::<Event>::new();
    let mut wanted = VecDeque::from(event.because.clone());
    for _ in 0..CAUSES_MAX {
        let Some(next) = wanted.pop_front().and_then(|text| text.parse().ok()) else { break };
        if causes.iter().all(|known| known.revision != Some(next))
            && let Some(found) = optional(find(&ctx, next)).await.flatten()
        {
            wanted.extend(found.because.iter().cloned());
            causes.push(found);
        }
    }
    let heading = format!("Event {revision}");
    let undo = html! { @if entry::can_undo(&ctx, &event) { a.button href={ "/events/" (revision) "/undo" } { "Undo this change" } } };
    let details = [
        ("Time", html! { (local_time::format(event.at.0, "%-d %B %Y, %T")) }),
        ("By", html! { (event.actor) }),
        ("Reason", html! { (event.reason) }),
        ("Message", html! { @if let Some(message) = &event.message { bdi { (message) } } }),
        ("Number of the leader's election", html! { @if let Some(term) = event.term { (term) } }),
    ];
    let main = html! {
        (crumbs(&[("Events", "/events")]))
        (title(&heading, if event.automatic { "The cluster made this change automatically." } else { "An operator made this change." }, undo))
        .two {
            div {
                (section("Changes", "", html! { ul.outcome { @for change in entry::changes(&ctx, &event) { li { (change) } } } }))
                @if !event.because.is_empty() {
                    (section("Causes", "the closest first", html! {
                        @if causes.is_empty() { p.soft { "They are no longer stored, or you don't have access to them." } }
                        @else { ol.log { @for cause in &causes { (entry::short(&ctx, cause, false)) } } }
                    }))
                }
            }
            (section("Details", "", facts("details", details)))
        }
    };
    Ok(Content::new(heading, main).not_live())
}
