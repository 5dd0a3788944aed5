//! One event in a list, with links to its objects.

use std::collections::BTreeSet;

use maud::{Markup, html};
use pangolin_wire::{Event, EventSubject, Moment};

use super::sentence;
use crate::{
    components::{time, with_code},
    context::PageContext,
    local_time, text,
};

/// Most changes of an event that a list shows.
const CHANGES_SHOWN: usize = 2;
/// Parts of changes in the log, and how pages show them.
const CHANGE_WORDS: [(&str, &str); 5] = [
    (" enabled true -> false", " disabled"),
    (" enabled false -> true", " enabled"),
    (" true -> false", " turned off"),
    (" false -> true", " turned on"),
    (" -> ", " → "),
];

/// Returns the page of an object, if it has one that the user can open.
pub(in crate::pages) fn subject_address(ctx: &PageContext, subject: &EventSubject) -> Option<String> {
    let id = text::segment(subject.id.as_deref()?);
    Some(match subject.kind.as_str() {
        "resource" => format!("/resources/id/{id}"),
        "site" => format!("/sites/id/{id}"),
        "node" if ctx.sees_cluster() && !subject.name.is_empty() => {
            format!("/nodes/{}", text::segment(&subject.name))
        }
        "user" if ctx.sees_cluster() => format!("/people/{id}"),
        "certificate" if id != "0" => format!("/certificates/{id}"),
        "certificate" => "/certificates".to_owned(),
        "domain" => "/dns".to_owned(),
        "role" => "/roles".to_owned(),
        _ => return None,
    })
}

/// Returns a text of the log without IDs, and with short times.
pub(in crate::pages) fn readable(text: &str) -> String {
    let shorten = |word: &str| {
        let value = word.trim_end_matches([',', ';', ':', '.', ')']);
        let Some(Moment(at)) = value.parse().ok().filter(|_| value.ends_with('Z')) else {
            return word.to_owned();
        };
        let day = local_time::short(at, pangolin_host::clock::now());
        let clock = local_time::short(at, at);
        word.replace(value, &if day == clock { clock } else { format!("{day} {clock}") })
    };
    let text = without_ids(text).split(' ').map(shorten).collect::<Vec<_>>().join(" ");
    CHANGE_WORDS.iter().fold(text, |text, (logged, shown)| text.replace(logged, shown))
}

/// Removes the IDs that follow names, as in `site acme/home (id 4)`.
fn without_ids(text: &str) -> String {
    let mut parts = text.split(" (id ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| match part.split_once(')').filter(|(id, _)| id.parse::<u64>().is_ok()) {
        Some((_, rest)) => text + rest,
        None => text + " (id " + part,
    })
}

/// Returns a change as a sentence, in which the object links to its page.
fn linked(ctx: &PageContext, event: &Event, change: &str) -> Markup {
    let change = text::sentence(change);
    let mention = event.subjects.iter().find_map(|subject| {
        let (before, after) =
            change.split_once(&format!("{} (id {})", subject.name, subject.id.as_ref()?))?;
        Some((before, &subject.name, subject_address(ctx, subject)?, after))
    });
    html! {
        @if let Some((before, name, address, after)) = mention { (readable(before)) a href=(address) { (name) } (readable(after)) }
        @else { (readable(&change)) }
    }
}

/// Returns the changes of an event with all their fields.
pub(super) fn changes(ctx: &PageContext, event: &Event) -> Vec<Markup> {
    event.what.split("; ").map(|change| linked(ctx, event, change)).collect()
}

/// The reason of a request to the API is its method and path, and then where it came from.
fn is_request(reason: &str) -> bool {
    ["PUT /", "POST /", "DELETE /"].iter().any(|method| reason.starts_with(method))
}

/// Says who has made a decision, or why the cluster has made it.
pub(in crate::pages) fn cause(is_automatic: bool, actor: &str, reason: &str) -> String {
    let is_request = is_request(reason);
    let actor = sentence::person(actor);
    match (is_automatic, reason.rsplit_once(" from ")) {
        _ if reason.is_empty() => format!("by {actor}"),
        (_, Some((_, address))) if is_request => format!("by {actor} from {address}"),
        _ if is_request => format!("by {actor}"),
        (true, _) => format!("automatic: {}", readable(reason)),
        (false, _) => format!("by {actor}: {}", readable(reason)),
    }
}

/// Whether an undo is worth trying. Only its preview knows whether a later change prevents it.
pub(super) fn can_undo(ctx: &PageContext, event: &Event) -> bool {
    event.undoable && ctx.can_change(None)
}

pub(super) fn undo_link(ctx: &PageContext, event: &Event) -> Markup {
    html! { @if let Some(revision) = event.revision.filter(|_| can_undo(ctx, event)) {
        a href={ "/events/" (revision) "/undo" } { "Undo" span.hidden { " event " (revision) } }
    } }
}

fn description(ctx: &PageContext, event: &Event) -> Markup {
    // The reason says what people have done to their own accounts.
    if event.what.starts_with(&format!("{} (id ", event.actor))
        && !event.reason.is_empty()
        && !is_request(&event.reason)
    {
        return html! { p { (sentence::person(&event.actor)) " " (event.reason) "." } };
    }
    let mut changes: Vec<&str> = event.what.split("; ").collect();
    // The fields of a new object follow its creation.
    let created: BTreeSet<_> =
        changes.iter().filter_map(|change| change.strip_suffix(" is created")).collect();
    changes.retain(|change| change.split_once(": ").is_none_or(|(subject, _)| !created.contains(subject)));
    let more = event.revision.filter(|_| changes.len() > CHANGES_SHOWN);
    changes.truncate(if more.is_some() { CHANGES_SHOWN } else { usize::MAX });
    let action = |change| sentence::action(change).filter(|_| !event.automatic && event.node.is_none());
    let has_author = changes.iter().any(|change| action(change).is_some()) && is_request(&event.reason);
    html! {
        @for change in &changes {
            @let plain = || change.split(" (epoch ").next().unwrap_or_default().to_owned();
            p { (linked(ctx, event, &action(change).map_or_else(plain, |action| format!("{} {action}", sentence::person(&event.actor))))) }
        }
        @if let Some(revision) = more { p.cause { a href={ "/events/" (revision) } { "and more changes" } } }
        @if let Some(node) = &event.node { p.cause { "observed by " (node) @if !event.reason.is_empty() { ": " (event.reason) } } }
        @else if !has_author { p.cause { (with_code(&cause(event.automatic, &event.actor, &event.reason))) } }
    }
}

fn links(ctx: &PageContext, event: &Event) -> Markup {
    html! { @if let Some(revision) = event.revision {
        p.place { (undo_link(ctx, event)) " " a href={ "/events/" (revision) } { "Details" span.hidden { " of event " (revision) } } }
    } }
}

/// Distinguishes an event from the others in live updates.
fn key(event: &Event) -> String {
    event.revision.map_or_else(|| format!("{} {}", event.actor, event.at), |revision| revision.to_string())
}

pub(super) fn short(ctx: &PageContext, event: &Event, has_links: bool) -> Markup {
    html! { li.person[!event.automatic] data-key=(key(event)) {
        (time(event.at)) div { (description(ctx, event)) } @if has_links { (links(ctx, event)) }
    } }
}

/// An event below the heading of its day. Its causes are described if they are among `others`.
pub(super) fn full(ctx: &PageContext, event: &Event, others: &[Event]) -> Markup {
    let known = |revision: &str| {
        others.iter().find(|other| other.revision.is_some() && other.revision == revision.parse().ok())
    };
    html! {
        li.person[!event.automatic] data-row=(key(event)) {
            time datetime=(event.at) title=(event.at) { (local_time::format(event.at.0, "%T")) }
            div {
                (description(ctx, event))
                @if !event.because.is_empty() {
                    details {
                        summary { "Show cause" }
                        ul.because { @for revision in &event.because { li {
                            @if let Some(change) = known(revision).and_then(|cause| changes(ctx, cause).into_iter().next()) { (change) " " }
                            small { a href={ "/events/" (text::segment(revision)) } { "event " (revision) } }
                        } } }
                    }
                }
            }
            (links(ctx, event))
        }
    }
}

#[test]
fn texts_of_the_log_are_shortened() {
    for (text, expected) in [
        (without_ids("site a/b (id 4) moves to n1 (id 1)"), "site a/b moves to n1"),
        (readable("until 2001-02-03T04:05:06.000Z, a -> b"), "until 3 February 2001 04:05, a → b"),
        (
            readable("site a: enabled true -> false, requestLog false -> true"),
            "site a: disabled, requestLog turned on",
        ),
        (without_ids("name (id x) -> (id "), "name (id x) -> (id "),
        (
            cause(false, "user ada@example.com", "PUT /org/lab from 192.0.2.1"),
            "by ada@example.com from 192.0.2.1",
        ),
        (cause(false, "root", "DELETE /site/4"), "by root"),
        (cause(false, "root", "restored from a backup"), "by root: restored from a backup"),
        (cause(true, "leader n1", "n2 (id 2) is down"), "automatic: n2 is down"),
    ] {
        assert_eq!(text, expected);
    }
}
