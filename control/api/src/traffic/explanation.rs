//! Explains one request of the request log, for `GET /why`.

use std::time::Instant;

use pangolin_core::{
    explain::why,
    model::request_log::RequestFilter,
    values::{EdgeRequestId, bytes_text},
};
use pangolin_wire::{Code, EventSubject, Explanation, Finding, RequestPage, VisitorRequest, micros_text};

use super::{
    SEARCH_TIMEOUT,
    requests::{key, newest},
};
use crate::{call::Call, failure::ApiFailure, response::ApiResponse};

/// Returns the ID in a name, unless a site or a node has this name.
pub(crate) fn request_id(call: &Call, name: &str) -> Option<EdgeRequestId> {
    let id = name.parse().ok()?;
    let is_site = call.state.sites().values().any(|site| site.nice_id.as_str() == name);
    (!is_site && call.state.nodes().values().all(|node| node.spec.name.as_str() != name)).then_some(id)
}

/// Explains the request with an ID.
pub(crate) async fn explain(call: &Call, id: EdgeRequestId) -> Result<ApiResponse<Explanation>, ApiFailure> {
    let resources = call.selected_resources(None, None)?;
    let mut filter = RequestFilter { id: Some(id), resources, ..RequestFilter::default() };
    let start = Instant::now();
    let mut page = newest(call, &filter, 1).await;
    while let Some(before) =
        page.before.as_deref().filter(|_| page.requests.is_empty() && start.elapsed() < SEARCH_TIMEOUT)
    {
        filter.before = Some(key(before)?);
        page = newest(call, &filter, 1).await;
    }
    let request = page.requests.first().ok_or_else(|| not_found(id, &page))?;
    let facts = facts(call, request).into_iter().map(why::Fact::new);
    let about = format!("request {id}");
    let explanation = Explanation::new(&why::Explanation { about, owner: None, facts: facts.collect() });
    let (outcome, reason) = outcome(request);
    let verdict = reason.as_ref().map_or_else(|| outcome.clone(), |reason| format!("{outcome}: {reason}"));
    let finding = match request.outcome.as_str() {
        "failed" => Finding { state: Finding::FAILS.to_owned(), words: outcome, reason },
        _ => Finding { state: Finding::WORKS.to_owned(), words: format!("was {outcome}"), reason },
    };
    let subject = Some(EventSubject::named("request", id));
    let explanation = Explanation { verdict: Some(verdict), finding: Some(finding), subject, ..explanation };
    Ok(ApiResponse::new(call.state.revision(), format!("why request {id}"), explanation))
}

fn not_found(id: EdgeRequestId, page: &RequestPage) -> ApiFailure {
    let end = if page.before.is_some() {
        "The search took too long, and has stopped at"
    } else {
        "The log reaches back to"
    };
    let since = page.history.complete_since.map(|at| format!("{end} {at}."));
    let nodes =
        page.unavailable.iter().map(|(node, reason)| format!("Node {node} did not respond: {reason}."));
    let postgres =
        page.history.postgres_error.iter().map(|error| format!("Postgres can't be read: {error}."));
    let others = "Running requests, those to the control host, and those to applications without a request log are not in it.";
    let hint: Vec<String> =
        since.into_iter().chain([others.to_owned()]).chain(nodes).chain(postgres).collect();
    ApiFailure::new(Code::NotFound, format!("the request log contains no request {id}")).hint(hint.join(" "))
}

/// Returns what happened to the request, and why.
fn outcome(request: &VisitorRequest) -> (String, Option<String>) {
    let outcome = &request.outcome;
    let status = request.status.map(|status| format!(" with status {status}")).unwrap_or_default();
    match (&request.reason, request.target_id) {
        (Some(reason), _) => (format!("{outcome}{status}"), Some(reason.clone())),
        (None, _) if outcome == "aborted" => {
            (outcome.clone(), Some("the connection ended before a response".to_owned()))
        }
        (None, Some(_)) => (format!("{outcome}{status} by the target"), None),
        (None, None) => (format!("{outcome}{status} by the node itself"), None),
    }
}

/// Describes the request and its way.
fn facts(call: &Call, request: &VisitorRequest) -> Vec<String> {
    let VisitorRequest { at, node, protocol, client, method, host, path, .. } = request;
    let what = if method.is_empty() { protocol } else { method };
    let user = request.user.as_ref().map(|user| format!(" by {user}")).unwrap_or_default();
    let names_nodes = call.principal.can_read_cluster();
    let place = if names_nodes { format!(", at node {node}") } else { String::new() };
    let mut facts = vec![format!("{what} {host}{path} from {client}{user}{place}")];
    facts.extend(request.credentials.iter().map(|credential| format!("sent with {credential}")));
    if let Some((priority, resource)) = request.rule.zip(request.resource_id) {
        let prefix = format!("{priority} ");
        facts.push(
            match call.state.access_of(resource).rules.iter().find(|rule| rule.starts_with(&prefix)) {
                Some(rule) => format!("rule {priority} is now: {rule}"),
                None => format!("rule {priority} no longer exists"),
            },
        );
    }
    if let Some(id) = request.target_id {
        let target = request.target.clone().unwrap_or_else(|| format!("{id} (deleted)"));
        let site = request.site.as_ref().map(|site| format!(" at site {site}")).unwrap_or_default();
        let relay = request.relay.as_ref().filter(|_| names_nodes);
        let relay = relay.map(|relay| format!(", relayed by node {relay}")).unwrap_or_default();
        facts.push(format!("target {target}{site}{relay}"));
    }
    let began =
        request.latency_us.map(|latency| format!("; the response began after {}", micros_text(latency)));
    facts.push(format!(
        "ended at {at} after {}{}",
        micros_text(request.duration_us),
        began.unwrap_or_default()
    ));
    facts.push(format!("received {}, sent {}", bytes_text(request.bytes_in), bytes_text(request.bytes_out)));
    facts
}
