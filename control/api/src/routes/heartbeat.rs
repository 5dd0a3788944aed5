//! The heartbeat.

use std::time::Duration;

use pangolin_core::{
    ClusterState,
    explain::alerts::heartbeat::{is_alive, latest_calls},
    model::{
        HEARTBEAT_INTERVAL_S, HeartbeatSpec, Key,
        problems::{Page, Remedy},
    },
};
use pangolin_wire::{
    Code, HeartbeatStatus, Moment, SetHeartbeat,
    endpoints::{DeleteHeartbeat, GetHeartbeat, PostHeartbeatTest, PutHeartbeat},
};

use super::{alerts::SealedWebhook, identity::roots};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    warning::{self, Warning},
};

/// How long the monitor can take to accept a new URL. The change and this test must fit into one request of a client.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(set);
    routes.add(remove);
    routes.add(send_test);
}

fn find(state: &ClusterState) -> Result<&HeartbeatSpec, ApiFailure> {
    state.heartbeat().ok_or_else(|| {
        ApiFailure::new(Code::NotFound, "there is no heartbeat").remedy(Remedy::new(
            "add one",
            "heartbeat set",
            Page::EditHeartbeat,
        ))
    })
}

fn render(call: &Call, state: &ClusterState) -> HeartbeatStatus {
    let situation = call.app.node.situation();
    let spec = state.heartbeat();
    let calls = spec.and_then(|spec| latest_calls(spec, &situation.seen, situation.now));
    HeartbeatStatus {
        server: spec.map(|spec| spec.server.clone()),
        interval_seconds: spec.map_or(HEARTBEAT_INTERVAL_S, |spec| spec.interval_seconds),
        paused: spec.is_some() && !is_alive(&situation),
        node: calls.map(|calls| state.node_name(calls.node).to_string()),
        last_success_at: calls.and_then(|calls| calls.last_success).map(Moment),
        failures: calls.map_or(0, |calls| calls.failures),
        error: calls.and_then(|calls| calls.error.clone()),
    }
}

async fn show(call: CallTo<GetHeartbeat>) -> Reply<GetHeartbeat> {
    Ok(ApiResponse::new(call.state.revision(), "heartbeat", render(&call, &call.state)))
}

async fn set(call: CallTo<PutHeartbeat>) -> Reply<PutHeartbeat> {
    super::paused::refuse_in_practice(&call.state)?;
    let SetHeartbeat { url, token, interval_seconds, roots: pem } = call.body()?;
    let webhook = SealedWebhook::new(&call, &Key::Heartbeat, &url, token.as_deref())?;
    let warning = webhook.warning("the URL and the token");
    let spec = HeartbeatSpec {
        server: webhook.server(),
        webhook: Some(webhook.secret),
        interval_seconds: interval_seconds.unwrap_or(HEARTBEAT_INTERVAL_S),
        roots: pem.as_deref().map(roots).transpose()?.unwrap_or_default(),
    };
    let changed = call.replace(&Key::Heartbeat, |_| Ok(Some(spec.clone().into()))).await?;
    let message = if call.state.heartbeat().is_some() { "heartbeat replaced" } else { "heartbeat set" };
    let untested = test_warning(&call, spec).await;
    Ok(ApiResponse::new(changed.revision, message, render(&call, &changed.state))
        .with_warnings(warning::plain(warning).chain(untested)))
}

/// Calls a new URL once. This is harmless while the leader would call it, too.
async fn test_warning(call: &Call, spec: HeartbeatSpec) -> Option<Warning> {
    let text = if is_alive(&call.app.node.situation()) {
        match tokio::time::timeout(TEST_TIMEOUT, call.app.node.send_test_heartbeat(spec)).await {
            Ok(Ok(_)) => return None,
            Ok(Err(failure)) => {
                let hint =
                    failure.hint_for_terminal().map(|hint| format!(". {}", hint.trim_end_matches('.')));
                format!("{}{}", failure.message.trim_end_matches('.'), hint.unwrap_or_default())
            }
            Err(_) => format!(
                "the URL was not tested, because the monitor did not respond within {} s",
                TEST_TIMEOUT.as_secs()
            ),
        }
    } else {
        "the URL was not tested, because no data node serves visitors".to_owned()
    };
    Some(Warning::new(text, Remedy::new("test it again", "heartbeat test", Page::TestHeartbeat)))
}

async fn remove(call: CallTo<DeleteHeartbeat>) -> Reply<DeleteHeartbeat> {
    let changed = call.replace(&Key::Heartbeat, |state| find(state).map(|_| None)).await?;
    Ok(ApiResponse::without_data(changed.revision, "heartbeat deleted"))
}

async fn send_test(call: CallTo<PostHeartbeatTest>) -> Reply<PostHeartbeatTest> {
    super::paused::refuse_in_practice(&call.state)?;
    let state = call.latest().await;
    let spec = find(&state)?;
    let node = call.app.node.send_test_heartbeat(spec.clone()).await?;
    let message = format!("{} has accepted a heartbeat from node {node}", spec.server);
    Ok(ApiResponse::without_data(state.revision(), message))
}
