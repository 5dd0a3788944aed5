//! The request log, and how long Postgres keeps it.

use std::time::Duration;

use pangolin_core::{
    ClusterState,
    model::{
        Key,
        request_log::{RequestFilter, RequestOutcome},
    },
    values::EdgeRequestId,
};
use pangolin_wire::{
    RequestPage, RequestRetention,
    endpoints::{GetRequestRetention, GetRequests, PostRequestRetention, RequestsQuery},
};
use tokio::time::{Instant, timeout};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    pagination::page_size,
    response::ApiResponse,
    route_table::Routes,
    traffic::{
        positions::Positions,
        requests::{key, newer, newest},
        since,
    },
};

/// Number of requests by default.
const LIMIT_DEFAULT: u64 = 50;
/// Longest wait for new requests, in seconds. Nodes can take 3 s more, and clients time out after 10 s.
const WAIT_MAX: u64 = 5;
/// Pause before the nodes are asked again for new requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longest user name in a filter, in bytes. Entries contain no longer ones.
const USER_MAX: usize = 256;
/// Longest public ID of a credential.
const ID_MAX: usize = 64;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
    routes.add(show_retention);
    routes.add(set_retention);
}

fn invalid(name: &str, text: &str, advice: &str) -> ApiFailure {
    ApiFailure::invalid(format!("invalid {name} {text:?}: {advice}")).field(name)
}

fn filter(call: &Call, query: &RequestsQuery) -> Result<RequestFilter, ApiFailure> {
    if query.user.as_ref().is_some_and(|user| user.len() > USER_MAX) {
        return Err(ApiFailure::invalid(format!("invalid user: use at most {USER_MAX} bytes")).field("user"));
    }
    let is_id = |id: &String| {
        (1..=ID_MAX).contains(&id.len())
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // The message must not repeat the text, because it might be a whole token.
    if !query.credential.as_ref().is_none_or(is_id) {
        let message = "invalid credential: use its public ID, which for a token is the part before the dot";
        return Err(ApiFailure::invalid(message.to_owned()).field("credential"));
    }
    let id = |text: &str| text.parse().map_err(|_| invalid("id", text, "use 32 hexadecimal digits"));
    let status = |text: &str| text.parse().map_err(|advice| invalid("status", text, advice));
    let outcome = |text: &str| {
        let known = RequestOutcome::ALL.into_iter().find(|outcome| outcome.name() == text);
        known.ok_or_else(|| invalid("outcome", text, "use answered, refused, failed or aborted"))
    };
    let before = query.before.as_deref().map(key).transpose()?;
    let until = query.until.map(|until| (until.0, EdgeRequestId([0; 16])));
    Ok(RequestFilter {
        resources: call.selected_resources(query.org.as_ref(), query.resource)?,
        id: query.id.as_deref().map(id).transpose()?,
        user: query.user.clone(),
        credential: query.credential.clone(),
        client: query.client.map(|client| client.to_canonical()),
        status: query.status.as_deref().map(status).transpose()?,
        outcome: query.outcome.as_deref().map(outcome).transpose()?,
        latency_us: query.slower_than_ms.map(|millis| millis.saturating_mul(1000)),
        since: query.since.as_deref().map(since).transpose()?.unwrap_or_default(),
        before: before.into_iter().chain(until).min(),
    })
}

async fn list(call: CallTo<GetRequests>) -> Reply<GetRequests> {
    let query = call.query()?;
    let filter = filter(&call, &query)?;
    let limit = page_size(query.limit.or(Some(LIMIT_DEFAULT)))?;
    let page = match (query.after.as_deref(), query.wait.unwrap_or_default()) {
        (Some(_), _) if query.before.is_some() => {
            return Err(ApiFailure::invalid("use either before or after, not both").field("before"));
        }
        (Some(_), _) if query.until.is_some() => {
            return Err(ApiFailure::invalid("use either until or after, not both").field("until"));
        }
        (Some(after), wait @ 0..=WAIT_MAX) => {
            // A deleted resource gets no new requests.
            if let Some(id) = query.resource {
                call.view().resource(id)?;
            }
            follow(&call, &filter, limit, Positions::parse(after)?, Duration::from_secs(wait)).await?
        }
        (None, 0) => newest(&call, &filter, limit).await,
        (_, wait) => {
            let advice = format!("use 0 to {WAIT_MAX} seconds, together with after");
            return Err(invalid("wait", &wait.to_string(), &advice));
        }
    };
    Ok(ApiResponse::new(call.state.revision(), "requests", page))
}

/// Returns new requests, or waits for the next ones up to `wait`.
async fn follow(
    call: &Call,
    filter: &RequestFilter,
    limit: usize,
    mut positions: Positions,
    wait: Duration,
) -> Result<RequestPage, ApiFailure> {
    let end = Instant::now() + wait;
    loop {
        let page = newer(call, filter, limit, &mut positions).await;
        call.check_again()?;
        let is_ready =
            !page.requests.is_empty() || page.more || page.missed > 0 || Instant::now() + POLL_INTERVAL > end;
        // If this node stops, clients continue on another one.
        if is_ready || timeout(POLL_INTERVAL, call.app.node.stopping()).await.is_ok() {
            return Ok(page);
        }
    }
}

fn retention(state: &ClusterState) -> RequestRetention {
    let spec = state.cluster_spec().cloned().unwrap_or_default();
    RequestRetention { days: spec.request_log_days, rows: spec.request_log_rows }
}

async fn show_retention(call: CallTo<GetRequestRetention>) -> Reply<GetRequestRetention> {
    Ok(ApiResponse::new(call.state.revision(), "retention of requests", retention(&call.state)))
}

async fn set_retention(call: CallTo<PostRequestRetention>) -> Reply<PostRequestRetention> {
    let changed = call.patch_with(&Key::Cluster, call.body()?).await?;
    Ok(ApiResponse::new(changed.revision, "retention of requests updated", retention(&changed.state)))
}
