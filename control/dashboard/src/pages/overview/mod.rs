//! The first page: the state of the cluster in one sentence, its problems, and then the details.

mod problems;
mod remedies;
mod system;

use std::time::Duration;

use maud::{Markup, html};
use pangolin_core::explain::problems::summary::NodeSummary;
use pangolin_wire::{
    Failure, ProblemList,
    endpoints::{GetResourceSummaries, ResourcesQuery, UsageQuery},
};
pub(crate) use problems::signs;
pub(super) use problems::{partial_note, remedy};

pub(crate) use super::requests::traffic;
use super::{events, sites};
use crate::{
    components::section,
    content::{Content, Shown},
    context::PageContext,
    routes::Routes,
    text,
};

/// Most sites in the line map.
const SITES_SHOWN: usize = 12;
/// Most resources with which the page looks for those that are not checked.
const TRIED_MAX: usize = 100;
/// How long a page waits for a part that depends on other nodes, or on Postgres.
const PART_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/", show);
    routes.page("/problems", problems::list);
}

/// Returns a response without which the page is still useful, if it arrives in time.
pub(super) async fn optional<T>(request: impl Future<Output = Result<T, Failure>>) -> Option<T> {
    tokio::time::timeout(PART_TIMEOUT, request).await.ok()?.ok()
}

/// Replaces a part that has not arrived. An open page keeps what it shows.
pub(super) fn missing_part(id: &str) -> Markup {
    html! { div id={ "live-" (id) } data-keep { p.soft { "Not available right now." } } }
}

async fn show(ctx: PageContext) -> Shown {
    let (list, map, gauges, events, system) = tokio::join!(
        ctx.problems(),
        Box::pin(sites::line_map(&ctx, SITES_SHOWN)),
        Box::pin(traffic(&ctx, UsageQuery::default())),
        Box::pin(events::recent(&ctx, "", "")),
        Box::pin(system::describe(&ctx)),
    );
    let list = list?;
    let resources = describe_resources(list, count_untried(&ctx, list).await);
    let main = html! {
        #live-state {
            h1.sentence { (headline(list, &resources)) }
            p { (details(list, &resources)) }
            (problems::partial_note(list.partial.as_deref()))
            (problems::most_urgent(&ctx, list))
            @if list.application_count == 0 && ctx.can_change_anything() { (invitation()) }
        }
        .two {
            div {
                (section("Nodes and sites", html! { span.legend { span.first { "home node, used first" } span { "standby" } } }, map))
                (section("Recent events", html! { a href="/events" { "All events" } }, events))
            }
            div {
                (section("Traffic", html! { a href="/usage" { "last hour" } }, gauges))
                (section("System", "", system))
            }
        }
    };
    Ok(Content::new("Overview", main))
}

fn headline(list: &ProblemList, resources: &str) -> String {
    let has_leader = list.problems.iter().all(|problem| problem.kind != "quorum");
    list.nodes.as_ref().map_or_else(|| resources.to_owned(), |nodes| describe_nodes(nodes, has_leader))
}

fn details(list: &ProblemList, resources: &str) -> Markup {
    html! {
        @if list.nodes.is_some() { (resources) " " }
        @match list.problem_count {
            0 => "Nothing needs attention.",
            count => { a href="/problems" { (text::count(count, "problem needs", "problems need")) " attention" } "." },
        }
    }
}

fn describe_nodes(nodes: &NodeSummary, has_leader: bool) -> String {
    let up = match (nodes.up, nodes.count) {
        (1, 1) => "The only node is up.".to_owned(),
        (2, 2) => "Both nodes are up.".to_owned(),
        (up, count) if up == count => format!("All {count} nodes are up."),
        (1, count) => format!("1 of {count} nodes is up."),
        (up, count) => format!("{up} of {count} nodes are up."),
    };
    match nodes.failure_tolerance {
        None => format!("{up} Changes wait for a majority."),
        Some(_) if !has_leader => format!("{up} Changes wait for a leader."),
        Some(0) if nodes.count == 1 => up,
        Some(0) if nodes.up < nodes.count => format!("{up} The cluster can't lose another."),
        Some(0) => format!("{up} The cluster can't lose any."),
        Some(1) => format!("{up} The cluster can lose one."),
        Some(more) => format!("{up} The cluster can lose {more}."),
    }
}

fn describe_resources(list: &ProblemList, untried: usize) -> String {
    let enabled = list.application_count.saturating_sub(list.disabled_count);
    describe_use(enabled, list.maintenance_count, untried, list.failing_count)
}

fn describe_use(enabled: usize, paused: usize, untried: usize, failing: usize) -> String {
    let exceptions =
        [(paused, "in maintenance"), (untried, "not checked")].into_iter().filter(|(count, _)| *count > 0);
    let mut sentences: Vec<String> = exceptions
        .map(|(count, state)| format!("{} {state}.", text::count(count, "resource is", "resources are")))
        .collect();
    let others = enabled.saturating_sub(paused + untried);
    if sentences.is_empty() || failing > 0 {
        sentences.insert(0, describe_reach(enabled, failing));
    } else if others > 0 {
        sentences.push(format!("{} no known outage.", text::count(others, "has", "have")));
    }
    sentences.join(" ")
}

/// Returns the number of resources that are not checked, and starts their probes. Large clusters skip the probes.
async fn count_untried(ctx: &PageContext, list: &ProblemList) -> usize {
    if list.application_count > TRIED_MAX {
        return list.unchecked_count;
    }
    let query = ResourcesQuery { state: Some("works".to_owned()), ..ResourcesQuery::default() };
    let found = optional(ctx.get_with(GetResourceSummaries, query)).await;
    found.map_or(0, |found| found.resources.iter().filter(|resource| resource.untried).count())
}

fn describe_reach(enabled: usize, failing: usize) -> String {
    match (enabled, failing) {
        (0, _) => "Nothing is published.".to_owned(),
        (1, 0) => "The only resource has no known outage.".to_owned(),
        (1, _) => "The only resource is unreachable.".to_owned(),
        (2, 0) => "Both resources have no known outage.".to_owned(),
        (_, 0) => format!("All {} resources have no known outage.", text::number(enabled)),
        (_, 1) => format!("1 of {} resources is unreachable.", text::number(enabled)),
        _ => format!("{} of {} resources are unreachable.", text::number(failing), text::number(enabled)),
    }
}

fn invitation() -> Markup {
    html! {
        .empty {
            svg viewBox="0 0 240 64" aria-hidden="true" {
                path.rail.open d="M28 32H212" {}
                circle.ring cx="16" cy="32" r="9" {}
                circle.ring.open cx="118" cy="32" r="9" {}
                circle.ring.open cx="220" cy="32" r="9" {}
            }
            h2 { "Publish your first application" }
            p { "Add a domain, connect a site, and choose an application there." }
            a.button.primary href="/setup" { "Start the setup" }
        }
    }
}

#[test]
fn the_headline_says_what_can_still_fail() {
    for (up, count, failure_tolerance, has_leader, expected) in [
        (1, 1, Some(0), true, "The only node is up."),
        (2, 2, Some(0), true, "Both nodes are up. The cluster can't lose any."),
        (3, 3, Some(1), true, "All 3 nodes are up. The cluster can lose one."),
        (5, 5, Some(2), true, "All 5 nodes are up. The cluster can lose 2."),
        (2, 3, Some(0), true, "2 of 3 nodes are up. The cluster can't lose another."),
        (2, 3, Some(0), false, "2 of 3 nodes are up. Changes wait for a leader."),
        (1, 3, None, false, "1 of 3 nodes is up. Changes wait for a majority."),
    ] {
        assert_eq!(
            describe_nodes(&NodeSummary { count, up, failure_tolerance, limit: None }, has_leader),
            expected
        );
    }
    for (enabled, paused, untried, failing, expected) in [
        (0, 0, 0, 0, "Nothing is published."),
        (1, 1, 0, 0, "1 resource is in maintenance."),
        (5, 2, 1, 0, "2 resources are in maintenance. 1 resource is not checked. 2 have no known outage."),
        (5, 1, 0, 1, "1 of 5 resources is unreachable. 1 resource is in maintenance."),
        (1, 0, 0, 1, "The only resource is unreachable."),
        (1200, 0, 0, 0, "All 1,200 resources have no known outage."),
        (14, 0, 0, 2, "2 of 14 resources are unreachable."),
    ] {
        assert_eq!(describe_use(enabled, paused, untried, failing), expected);
    }
}
