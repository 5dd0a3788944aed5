//! One event in a list, with links to its objects.

use maud::{Html, html};
use pangolin_wire::{Event, EventChange, EventSubject};

use super::sentence;
use crate::{
    components::{action_link, time, with_code},
    context::PageContext,
    legacy::{cause, is_request, person, readable},
    local_time, text,
};

/// Most changes of an event that a list shows.
const CHANGES_SHOWN: usize = 2;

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

/// Returns the kind and the name of an object, as pages write them.
fn named(subject: &EventSubject) -> String {
    let kind = if subject.kind == "resource" { "application" } else { subject.kind.as_str() };
    format!("{kind} {}", subject.name)
}

/// Returns a text about an object as a sentence, in which its name links to its page.
fn linked(ctx: &PageContext, subject: &EventSubject, text: &str) -> Html {
    // The API calls an application a resource.
    let text = text.replacen(&format!("{} {}", subject.kind, subject.name), &named(subject), 1);
    let sentence = text::sentence(&readable(&text));
    let is_whole = |at: &usize| {
        let after = sentence[at + subject.name.len()..].chars().next();
        (*at == 0 || sentence[..*at].ends_with(' ')) && after.is_none_or(|next| " :.,".contains(next))
    };
    let position = sentence
        .match_indices(&subject.name)
        .map(|(at, _)| at)
        .find(is_whole)
        .filter(|_| !subject.name.is_empty());
    html! {
        @if let Some((at, address)) = position.zip(subject_address(ctx, subject)) {
            (sentence[..at]) a href=(address) { (subject.name) } (sentence[at + subject.name.len()..])
        } @else { (sentence) }
    }
}

/// Returns the changes of an event with all their fields.
pub(super) fn changes(ctx: &PageContext, event: &Event) -> Vec<Html> {
    let listed = event.changes.iter().map(|change| with_lines(ctx, change));
    listed
        .chain(
            event
                .more_changes
                .map(|more| html! { "And " (text::count(more, "more change", "more changes")) "." }),
        )
        .collect()
}

/// Whether an undo is worth trying. Only its preview knows whether a later change prevents it.
pub(super) fn can_undo(ctx: &PageContext, event: &Event) -> bool {
    event.undoable && ctx.can_change(None)
}

pub(super) fn undo_link(ctx: &PageContext, event: &Event) -> Html {
    html! { @if let Some(revision) = event.revision.filter(|_| can_undo(ctx, event)) {
        (action_link(&format!("/events/{revision}/undo"), "Undo", format!("event {revision}")))
    } }
}

fn description(ctx: &PageContext, event: &Event) -> Html {
    if let Some(node) = &event.node {
        return html! {
            p { (text::sentence(&readable(&event.what))) }
            p.cause { "observed by " (node) @if !event.reason.is_empty() { ": " (event.reason) } }
        };
    }
    let author = person(&event.actor);
    let is_own_account = event
        .changes
        .first()
        .is_some_and(|first| first.subject.kind == "user" && first.subject.name == author);
    // The reason says what people have done to their own accounts.
    if is_own_account && !event.reason.is_empty() && !is_request(&event.reason) {
        return html! { p { (author) " " (event.reason) "." } (message(event)) };
    }
    let mut changes = EventChange::without_first_values(&event.changes);
    let more = event.revision.filter(|_| changes.len() > CHANGES_SHOWN || event.more_changes.is_some());
    changes.truncate(CHANGES_SHOWN);
    let action = |change: &EventChange| sentence::action(change).filter(|_| !event.automatic);
    let has_author = changes.iter().any(|change| action(change).is_some()) && is_request(&event.reason);
    html! {
        @for change in &changes {
            @let text = action(change).map_or_else(|| change.text.clone(), |action| format!("{author} {action}"));
            p { (linked(ctx, &change.subject, &text)) }
        }
        @if let Some(revision) = more { p.cause { a href={ "/events/" (revision) } { "and more changes" } } }
        @if !has_author { p.cause { (with_code(&cause(event.automatic, &event.actor, &event.reason))) } }
        (message(event))
    }
}

fn message(event: &Event) -> Html {
    html! { @if let Some(message) = &event.message { p.cause { "Message: " bdi { (message) } } } }
}

/// Returns a change as a sentence, or with one line for each of its fields and entries.
fn with_lines(ctx: &PageContext, change: &EventChange) -> Html {
    if change.kind != EventChange::EDITED || change.fields.len() < 2 || change.subject.name.is_empty() {
        return linked(ctx, &change.subject, &change.text);
    }
    html! {
        (linked(ctx, &change.subject, &format!("changed the {} {}", change.subject.kind, change.subject.name)))
        ul { @for field in change.fields.iter().filter(|field| field.is_for_people()) { li { (readable(&field.to_string())) } } }
    }
}

fn links(ctx: &PageContext, event: &Event) -> Html {
    html! { @if let Some(revision) = event.revision {
        p.place { (undo_link(ctx, event)) " " (action_link(&format!("/events/{revision}"), "Details", format!("of event {revision}"))) }
    } }
}

/// Distinguishes an event from the others in live updates.
fn key(event: &Event) -> String {
    event.revision.map_or_else(|| format!("{} {}", event.actor, event.at), |revision| revision.to_string())
}

pub(super) fn short(ctx: &PageContext, event: &Event, has_links: bool) -> Html {
    html! { li.person[!event.automatic] data-key=(key(event)) {
        (time(event.at)) div { (description(ctx, event)) } @if has_links { (links(ctx, event)) }
    } }
}

/// An event below the heading of its day. Its causes are described if they are among `others`.
pub(super) fn full(ctx: &PageContext, event: &Event, others: &[Event]) -> Html {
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
