//! The page of a resource, and its tab with requests.

use maud::{Markup, html};
use pangolin_core::{
    Timestamp,
    model::{Key, Kind, ResourceSpec, routing::HeaderField},
};
use pangolin_wire::{
    Problem, Resource, ResourceSummary, Usage,
    endpoints::{GetResourceSummaries, GetUsage, RequestsQuery, ResourcesQuery, UsageQuery},
};

use super::{
    find, heading, heading_with, list::resource_state, maintenance, manifests, path, ports, redirects,
    route::route, spec_of,
};
use crate::{
    charts::beats,
    components::{Tone, facts, section, time},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::setting_facts,
    pages::{all_settings, events, overview, requests},
    text,
};

/// Number of hours in the history of responses.
const HOURS: u64 = 24;
const HOUR_MS: u64 = 3_600_000;

pub(super) async fn show(ctx: PageContext) -> Shown {
    let resource = find(&ctx).await?;
    let (id, base) = (resource.resource_id, path(&resource));
    if ctx.path() == format!("/resources/id/{id}") {
        return Err(PageError::redirect(&base));
    }
    let (spec, object) = (spec_of(&ctx, id).await?.0, id.to_string());
    let of_resource = || UsageQuery { resource: Some(id), ..UsageQuery::default() };
    let (found, problems, day, traffic, recent, history) = tokio::join!(
        ctx.get_with(
            GetResourceSummaries,
            ResourcesQuery { resource: Some(id), ..ResourcesQuery::default() }
        ),
        ctx.problems(),
        overview::optional(ctx.get_with(
            GetUsage,
            UsageQuery { since: Some((HOURS * HOUR_MS / 1000).to_string()), ..of_resource() }
        )),
        Box::pin(overview::traffic(&ctx, of_resource())),
        Box::pin(requests::recent(
            &ctx,
            RequestsQuery { resource: Some(id), limit: Some(5), ..RequestsQuery::default() }
        )),
        Box::pin(events::recent(&ctx, "resource", &object)),
    );
    let summary = found?.resources.pop().ok_or(PageError::NotFound)?;
    let problems = problems.iter().flat_map(|list| &list.problems);
    let problems: Vec<Problem> =
        problems.filter(|problem| summary.problem_ids.contains(&problem.id)).cloned().collect();
    let can_change = ctx.can_change(Some(&resource.org_id));
    let button =
        |form: &str, name: &str| html! { @if can_change { a.button href={ (base) "/" (form) } { (name) } } };
    let link = |form: &str, name: &str| html! { @if can_change { a href={ (base) "/" (form) } { (name) } } };
    let switch = if resource.enabled { button("disable", "Disable") } else { button("enable", "Enable") };
    let buttons = html! { (button("maintenance", "Maintenance")) span #live-switch { (switch) } };
    let main = html! {
        (heading_with(&ctx, &resource, &headline(&summary, problems.is_empty()), &buttons))
        #live-notes { (maintenance::note(&resource.maintenance)) }
        #live-resource-problems { (overview::signs(&ctx, &problems)) }
        .two {
            div {
                (section("Request path", "", route(&ctx, &resource, &summary).await?))
                (section("Redirects", link("redirects/new", "Add a redirect"), redirects::list(&resource, can_change)))
                (section("TCP and UDP ports", link("ports/new", "Open a port"), ports::list(&resource, &spec, can_change)))
            }
            div {
                #live-day data-keep[day.is_none()] { @if let Some(day) = day.filter(|day| day.total.requests > 0) { (last_day(&day)) } }
                (section("Traffic", "last hour", traffic))
                (section("Settings", link("edit", "Edit the settings"), html! {
                    (settings(&resource, &spec))
                    p.row.small { (link("rename", "Rename")) (link("headers", "Set header fields")) (link("remove", "Remove the resource"))
                        @if can_change { (all_settings::link(Key::Resource(id))) } }
                    @if let Some(name) = spec.manifest.as_ref().filter(|_| can_change) { (manifests::links(&resource.org_id, name)) }
                }))
            }
        }
        (section("Recent requests", html! { a href={ (base) "/requests" } { "All requests" } }, recent))
        (section("History", html! {
            a href=(text::address("/events", &[("kind", "resource"), ("q", &object)])) { "All events" }
        }, history))
    };
    Ok(Content::new(resource.full_domain, main))
}

pub(super) async fn show_requests(ctx: PageContext) -> Shown {
    let resource = find(&ctx).await?;
    let main = html! {
        (heading(&ctx, &resource))
        @if !resource.request_log { p.note { "The request log of this resource is off, so new requests are only counted." } }
        (requests::list(&ctx, resource.resource_id).await?)
    };
    Ok(Content::new(format!("Requests to {}", resource.full_domain), main))
}

/// The reason is only needed if the page shows no problem.
fn headline(summary: &ResourceSummary, shows_reason: bool) -> Markup {
    html! {
        (resource_state(summary))
        @if let Some(since) = summary.since { " since " (time(since)) }
        @if let Some(reason) = summary.reason.as_ref().filter(|_| shows_reason) { ": " (reason) }
    }
}

fn last_day(usage: &Usage) -> Markup {
    let (requests, errors) = (usage.total.requests, usage.total.errors);
    let periods =
        usage.series.iter().map(|period| (period.at.0, period.counts.requests, period.counts.errors));
    let label =
        format!("{} of {} failed", text::number(errors), text::count(requests, "request", "requests"));
    let chart = html! {
        .day { (beats(&hours(periods, pangolin_host::clock::now()), &format!("Last {HOURS} hours: {label}"))) }
        p.axis { span { (HOURS) " hours ago" } span { "now" } }
    };
    section(&format!("Last {HOURS} hours"), label, chart)
}

/// Returns a state for each hour, oldest first, from periods with their start, requests and errors.
fn hours(periods: impl Iterator<Item = (Timestamp, u64, u64)>, now: Timestamp) -> Vec<Tone> {
    let mut hours = vec![Tone::Waiting; HOURS as usize];
    for (start, requests, errors) in periods {
        let age = usize::try_from((now.0 / HOUR_MS).saturating_sub(start.0 / HOUR_MS)).unwrap_or(usize::MAX);
        if let Some(hour) = hours.iter_mut().rev().nth(age) {
            *hour = match errors.saturating_mul(100) / requests.max(1) {
                0 => Tone::Good,
                1..50 => Tone::Partial,
                _ => Tone::Bad,
            };
        }
    }
    hours
}

fn settings(resource: &Resource, spec: &ResourceSpec) -> Markup {
    let names = |fields: &[HeaderField]| {
        html! { (fields.iter().map(|field| field.name.as_str()).collect::<Vec<_>>().join(", ")) }
    };
    let manifest = html! { @if let Some(name) = &spec.manifest { (name) ". The next " code { "apply" } " reverts changes made here." } };
    let first = [
        ("Name", html! { @if resource.name != resource.full_domain.as_str() { (resource.name) } }),
        ("Short name", html! { (resource.org_id) "/" (resource.nice_id) }),
        ("Manifest", manifest),
    ];
    let main = setting_facts(Kind::Resource, &serde_json::json!(spec), &["name", "enabled"]);
    let last = [
        ("Maintenance page", html! { @if resource.maintenance.automatic { "Whenever no target works" } }),
        ("Request headers", names(&resource.request_headers)),
        ("Response headers", names(&resource.response_headers)),
        ("Created", time(resource.created_at)),
    ];
    let main = main.iter().map(|(name, value)| (name.as_str(), value.clone()));
    facts("settings", first.into_iter().chain(main).chain(last))
}

#[test]
fn hours_are_rated_by_their_errors() {
    let at = |hour: u64| Timestamp(hour * HOUR_MS);
    let periods = [(at(1), 5, 5), (at(27), 1000, 9), (at(28), 10, 1), (at(30), 2, 1)];
    let found = hours(periods.into_iter(), Timestamp(at(30).0 + 5));
    assert_eq!(found[19..], [Tone::Waiting, Tone::Good, Tone::Partial, Tone::Waiting, Tone::Bad]);
    assert!(found[..19].iter().all(|tone| *tone == Tone::Waiting));
}
