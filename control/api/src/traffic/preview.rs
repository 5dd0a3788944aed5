//! Asks all nodes whom a change of access settings would have refused or admitted.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use pangolin_core::{
    ClusterState, ResourceId, Slug, Timestamp,
    access::{
        PlannedAccess,
        org_preview::{ALL_RESOURCES, OrgPreview},
        preview::{AccessChange, Affected, Tally},
    },
    model::{AccessSpec, record::Resource, request_log::Visitor, traffic::PortKind},
    values::counted,
};
use pangolin_wire::{AccessPreview, PreviewExample, seconds_text};

use super::{
    has_edge,
    messages::{TrafficQuery, TrafficReply},
};
use crate::{call::Call, routes::now};

/// Most resources of one preview. Their settings and examples must fit into a message between nodes.
pub(crate) const RESOURCES_MAX: usize = 50;
/// Most examples for each effect.
const EXAMPLES_SHOWN: usize = 10;
/// The time whose requests are compared.
const PERIOD: Duration = Duration::from_secs(86_400);

/// Returns the access settings of a resource in two states.
pub(crate) fn change(states: [&ClusterState; 2], resource: &Resource) -> AccessChange {
    AccessChange {
        resource: resource.id,
        settings: states.map(|state| PlannedAccess::without_keys(state, resource)),
    }
}

/// Returns a preview for each resource, from the states before and after a change. All belong to one organisation.
pub(crate) async fn previews(
    call: &Call,
    states: [&ClusterState; 2],
    resources: &[&Resource],
) -> Vec<AccessPreview> {
    let Some(first) = resources.first() else { return Vec::new() };
    let since = now() - PERIOD;
    let changes: Vec<AccessChange> = resources.iter().map(|resource| change(states, resource)).collect();
    let query = TrafficQuery::OrgPreview(OrgPreview::of_resources(states, &first.org, changes), since);
    let Results { mut tallies, gaps } = ask(call, &query, since).await;
    let preview = |resource: &&Resource| {
        let tally = tallies.remove(&resource.id).unwrap_or_default();
        let limits = [limits(states, resource, &tally), gaps.clone()].concat();
        render(call, resource.id, resource.host.as_str(), tally, limits)
    };
    resources.iter().map(preview).collect()
}

/// Returns one preview for all resources to which the rules of an organisation apply.
pub(crate) async fn org_preview(call: &Call, states: [&ClusterState; 2], org: &Slug) -> AccessPreview {
    let since = now() - PERIOD;
    let query = TrafficQuery::OrgPreview(OrgPreview::of_rules(states, org), since);
    let Results { mut tallies, gaps } = ask(call, &query, since).await;
    let tally = tallies.remove(&ALL_RESOURCES).unwrap_or_default();
    let specs = states[0].resources_of(org).filter_map(|resource| states[0].resource_spec(resource.id));
    let unlogged = specs.filter(|spec| !spec.request_log && !spec.access.skip_org_rules).count();
    let mut limits = unknown_effects(&tally);
    limits.extend(
        (unlogged > 0).then(|| format!("The request log is off for {unlogged} of the applications.")),
    );
    limits.extend(gaps);
    render(call, ALL_RESOURCES, &format!("the applications of org {org}"), tally, limits)
}

/// The results of all nodes together.
struct Results {
    tallies: BTreeMap<ResourceId, Tally>,
    /// Which requests are missing, as sentences.
    gaps: Vec<String>,
}

async fn ask(call: &Call, query: &TrafficQuery, since: Timestamp) -> Results {
    let found =
        |reply| if let TrafficReply::Preview(tallies, since) = reply { Some((tallies, since)) } else { None };
    let (replies, unavailable) = call.ask_nodes(|node| has_edge(node).then(|| query.clone()), found).await;
    let start = replies.iter().map(|(_, (_, start))| *start).max().filter(|start| *start > since);
    let start = start.map(|start| {
        format!(
            "Requests from more than {} ago might be missing.",
            seconds_text(now().since(start).as_secs())
        )
    });
    let missing =
        unavailable.iter().map(|(node, reason)| format!("The requests of {node} are missing: {reason}."));
    let mut tallies = BTreeMap::<ResourceId, Tally>::new();
    for (id, tally) in replies.into_iter().flat_map(|(_, (of_node, _))| of_node) {
        tallies.entry(id).or_default().merge(tally);
    }
    let gaps = missing.chain(start).collect();
    Results { tallies, gaps }
}

/// `destination` names the resources in the summary.
fn render(
    call: &Call,
    id: ResourceId,
    destination: &str,
    tally: Tally,
    limits: Vec<String>,
) -> AccessPreview {
    AccessPreview {
        resource_id: id,
        summary: summary(destination, &tally),
        requests: tally.requests,
        refused: tally.refused.requests,
        admitted: tally.admitted.requests,
        unknown: tally.unknown.values().sum(),
        limits,
        examples: [examples(call, tally.refused, false), examples(call, tally.admitted, true)].concat(),
    }
}

fn summary(host: &str, tally: &Tally) -> String {
    let effect = match (tally.refused.requests, tally.admitted.requests) {
        _ if tally.requests == 0 => {
            return format!("The log has no request to {host} in the last day, so it can't tell the effect.");
        }
        (0, 0) if tally.unknown.is_empty() => "would have affected none".to_owned(),
        (0, 0) => format!("might have affected {}", tally.unknown.values().sum::<u64>()),
        (refused, 0) => format!("would have refused {refused} more"),
        (0, admitted) => format!("would have admitted {admitted} more"),
        (refused, admitted) => format!("would have refused {refused} more, and admitted {admitted} more"),
    };
    format!("Of {} to {host} in the last day, this change {effect}.", counted(tally.requests, "request"))
}

fn examples(call: &Call, Affected { mut examples, .. }: Affected, admitted: bool) -> Vec<PreviewExample> {
    examples
        .sort_by_key(|example| (matches!(example.visitor, Visitor::Address(_)), Reverse(example.requests)));
    let shown = examples.into_iter().take(EXAMPLES_SHOWN).map(|example| PreviewExample {
        admitted,
        visitor: call.visitor_name(&example.visitor),
        requests: example.requests,
        request: example.request,
        reason: example.reason,
    });
    shown.collect()
}

/// Returns what the log can't tell about a change.
fn limits(states: [&ClusterState; 2], resource: &Resource, tally: &Tally) -> Vec<String> {
    let [before, after] = states.map(|state| state.access_of(resource.id));
    let rates = |access: &AccessSpec| (access.requests_per_minute, access.cluster_requests_per_minute);
    let general = [
        (
            states[0].resource_spec(resource.id).is_some_and(|spec| !spec.request_log),
            "The request log of this application is off.",
        ),
        (
            states[1].port_spec(resource.id, PortKind::Tls).is_some(),
            "The port tls is open, so access settings don't apply.",
        ),
        (rates(before) != rates(after), "Limits of requests per minute are not compared."),
        (
            !after.public && tally.requests > 0,
            "The log can't tell who could have signed in, or used other credentials.",
        ),
    ];
    let mut limits = unknown_effects(tally);
    limits.extend(general.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
    limits
}

fn unknown_effects(tally: &Tally) -> Vec<String> {
    let facts = tally.unknown.iter();
    facts
        .map(|(fact, count)| {
            format!("The effect on {} is unknown: the log lacks {fact}.", counted(count, "request"))
        })
        .collect()
}
