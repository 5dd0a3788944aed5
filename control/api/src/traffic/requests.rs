//! Merges the request logs of all nodes and Postgres into pages.

use std::{cmp::Reverse, time::Duration};

use pangolin_core::{
    Timestamp,
    model::{
        Key,
        record::Node,
        request_log::{LoggedRequest, NamedCredential, RequestFilter},
        rules::PlaceQuery,
    },
    values::EdgeRequestId,
};
use pangolin_wire::{HistoryRange, Moment, NodeRequestLog, RequestCredential, RequestPage, VisitorRequest};

use super::{
    Replies, has_edge,
    messages::{FoundRequests, TrafficQuery, TrafficReply},
    positions::Positions,
};
use crate::{call::Call, failure::ApiFailure, routes::now};

/// An entry can take this long from its end to the log of its node.
const LOGGING_DELAY: Duration = Duration::from_secs(2);

/// Parses the parameter `before`: `MILLISECONDS.ID`.
pub(crate) fn key(text: &str) -> Result<(Timestamp, EdgeRequestId), ApiFailure> {
    let key = text.split_once('.').and_then(|(at, id)| Some((Timestamp(at.parse().ok()?), id.parse().ok()?)));
    key.ok_or_else(|| invalid_cursor("before", text))
}

pub(super) fn invalid_cursor(name: &str, text: &str) -> ApiFailure {
    ApiFailure::invalid(format!("invalid {name} {text:?}: use the value of the previous response"))
        .field(name)
}

fn found(reply: TrafficReply) -> Option<FoundRequests> {
    if let TrafficReply::Requests(found) = reply { Some(found) } else { None }
}

/// Sends a query with this filter to the nodes.
async fn ask(
    call: &Call,
    filter: &RequestFilter,
    query: impl Fn(&Node) -> TrafficQuery,
) -> Replies<FoundRequests> {
    let (mut replies, mut unavailable) =
        call.ask_nodes(|node| has_edge(node).then(|| query(node)), found).await;
    for (node, found) in &mut replies {
        // A node of 0.7 ignores the condition for credentials.
        if found.entries.extract_if(.., |entry| !filter.matches(entry)).count() > 0 {
            unavailable.insert(call.node_name(*node), "its version can't search for credentials".to_owned());
        }
    }
    (replies, unavailable)
}

/// Sorts entries, newest first, and removes those that both a node and Postgres have returned.
fn sort(entries: &mut Vec<LoggedRequest>) {
    entries.sort_unstable_by_key(|entry| Reverse(entry.key()));
    entries.dedup_by_key(|entry| entry.key());
}

/// Returns the newest requests that pass a filter.
pub(crate) async fn newest(call: &Call, filter: &RequestFilter, limit: usize) -> RequestPage {
    // One more entry shows whether there is another page.
    let query = TrafficQuery::Requests { filter: filter.clone(), from: None, limit: limit + 1 };
    let asked = now();
    let replies = ask(call, filter, |_| query.clone()).await;
    let stopped_at = replies.0.iter().filter_map(|(_, found)| found.stopped_at).max();
    let nodes = replies.0.iter().map(|(node, found)| (*node, found.next)).collect();
    let positions = Positions { since: Some(asked), nodes };
    let mut page = RequestPage { after: positions.to_string(), ..empty_page(call, &replies) };
    let mut entries: Vec<_> = replies.0.into_iter().flat_map(|(_, found)| found.entries).collect();
    sort(&mut entries);
    let oldest = page.nodes.iter().map(|node| node.complete_since.0).min().max(Some(filter.since));
    page.history.complete_since = page.history.complete_since.max(stopped_at.map(Moment));
    let reached = entries.get(limit).map_or(filter.since, |entry| entry.at);
    let is_complete = page.unavailable.is_empty() && page.history.complete_since <= Some(Moment(reached));
    let has_found_id = filter.id.is_some() && !entries.is_empty();
    if let Some((postgres, own)) = call.database().filter(|_| !has_found_id) {
        // Even if the nodes have enough entries, only Postgres has those of removed nodes.
        let filter =
            RequestFilter { since: if is_complete { reached } else { filter.since }, ..filter.clone() };
        let search = postgres.search_requests(&own, &filter, limit + 1);
        let stored = call.search_database(&mut page.history, search).await.unwrap_or_default();
        // Postgres is read later than the nodes. A follower would get the requests of the time between them twice.
        let end = |node| if positions.nodes.contains_key(&node) { asked - LOGGING_DELAY } else { asked };
        entries.extend(stored.into_iter().filter(|entry| entry.at < end(entry.node)));
        sort(&mut entries);
    }
    // The next page continues where the slowest node has stopped, or before what Postgres has.
    let stopped_at =
        stopped_at.min(page.history.complete_since.map(|at| at.0)).filter(|at| Some(*at) > oldest);
    if let Some(at) = stopped_at.filter(|_| filter.id.is_none() || entries.is_empty()) {
        entries.retain(|entry| entry.at >= at);
        page.before = Some(format!("{}.{}", at.0, EdgeRequestId([0; 16])));
    }
    if entries.len() > limit {
        entries.truncate(limit);
        page.before = entries.last().map(|last| format!("{}.{}", last.at.0, last.id));
    }
    RequestPage { requests: entries.into_iter().map(|entry| render(call, entry)).collect(), ..page }
}

/// Returns the requests from some positions on, and advances the positions.
pub(crate) async fn newer(
    call: &Call,
    filter: &RequestFilter,
    limit: usize,
    positions: &mut Positions,
) -> RequestPage {
    let limit = (limit / call.state.nodes().values().filter(|node| has_edge(node)).count().max(1)).max(1);
    let query = |node: &Node| {
        let filter = filter.clone();
        match (positions.nodes.get(&node.id), positions.since) {
            (Some(from), _) => TrafficQuery::Requests { filter, from: Some(*from), limit },
            (None, Some(since)) => {
                let filter = RequestFilter { since: since.max(filter.since), ..filter };
                TrafficQuery::Requests { filter, from: Some(0), limit }
            }
            // The node only returns its position.
            (None, None) => TrafficQuery::Requests { filter, from: None, limit: 0 },
        }
    };
    let replies = ask(call, filter, query).await;
    let page = empty_page(call, &replies);
    // The last requests of a removed node can no longer be read.
    let removed = positions.nodes.extract_if(.., |node, _| !call.state.nodes().contains_key(node)).count();
    let missed = page.missed.max(u64::from(removed > 0));
    let entries = positions.advance(replies.0).into_iter().rev();
    let requests =
        entries.map(|(entry, position)| VisitorRequest { position: Some(position), ..render(call, entry) });
    RequestPage { requests: requests.collect(), after: positions.to_string(), missed, ..page }
}

/// Returns a page with the state of the logs, but without requests and positions.
fn empty_page(call: &Call, (replies, unavailable): &Replies<FoundRequests>) -> RequestPage {
    let mut nodes = Vec::new();
    let mut more = false;
    let mut missed = 0_u64;
    for (node, found) in replies {
        (more, missed) = (more || found.more, missed.saturating_add(found.missed));
        nodes.push(NodeRequestLog {
            node: call.node_name(*node),
            complete_since: Moment(found.complete_since),
            dropped: found.dropped,
            not_stored: found.not_stored,
            disk_error: found.disk_error.clone().map(|error| call.without_addresses(error)),
            postgres_error: found.postgres_error.clone().map(|error| call.without_addresses(error)),
        });
    }
    if !call.principal.can_read_cluster() {
        // The number includes the requests of other organisations.
        missed = missed.min(1);
    }
    let complete_since = nodes.iter().map(|node| node.complete_since).max().or_else(|| Some(Moment(now())));
    let history = HistoryRange { complete_since, ..HistoryRange::default() };
    let requests = Vec::new();
    let unavailable = unavailable.clone();
    RequestPage { requests, before: None, after: String::new(), more, missed, history, nodes, unavailable }
}

fn render_credential(NamedCredential { kind, id, name }: NamedCredential) -> RequestCredential {
    RequestCredential { kind: kind.name().to_owned(), id: id.into(), name: name.map(String::from) }
}

fn render(call: &Call, entry: LoggedRequest) -> VisitorRequest {
    let (target_id, site_id) = entry.target.unzip();
    let can_cause_ban = entry.can_cause_ban();
    let location = call.app.node.location(entry.client, PlaceQuery { country: true, asn: false });
    VisitorRequest {
        id: entry.id.to_string(),
        at: Moment(entry.at),
        node_id: entry.node,
        node: call.node_name(entry.node),
        resource_id: entry.resource,
        protocol: entry.protocol.name().to_owned(),
        client: entry.client,
        country: location.and_then(|(country, _)| country),
        user: entry.user.map(String::from),
        credentials: entry.named_credentials.into_iter().map(render_credential).collect(),
        method: entry.method.into(),
        host: entry.host.into(),
        path: entry.path.into(),
        status: entry.status,
        outcome: entry.outcome.name().to_owned(),
        reason: entry.reason.map(String::from),
        rule: entry.rule,
        duration_us: entry.duration_us,
        latency_us: entry.latency_us,
        bytes_in: entry.bytes_in,
        bytes_out: entry.bytes_out,
        target_id,
        target: target_id.and_then(|id| call.state.name_of(&Key::Target(id))),
        site_id,
        site: site_id.and_then(|id| call.state.name_of(&Key::Site(id))),
        relay: entry.relay.map(|node| call.node_name(node)),
        can_cause_ban,
        position: None,
    }
}
