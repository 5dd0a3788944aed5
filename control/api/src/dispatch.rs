//! Calls the handler of a route, after the checks of credentials and permission.

use std::sync::Arc;

use pangolin_core::{Revision, decide::floor, model::Spec};
use pangolin_raft::Cluster;
use pangolin_wire::Code;
use tokio::time::timeout;

use crate::{
    call::{APPLY_TIMEOUT, ApiRequest, App, Audit, Call},
    failure::{ApiFailure, UPGRADE_UNFINISHED},
    permission,
    route_table::{CallHandler, Encoded, Handler, Matched, RouteTable},
    routes::pangolin,
    served, suggestions,
    write::postgres::wait_for_postgres,
};

/// Returns the result of a request.
pub(crate) async fn dispatch(table: &RouteTable, matched: &Matched, request: ApiRequest) -> Encoded {
    let handler = match &matched.route.handler {
        Handler::Public(handler) => return handler(table, matched).await,
        Handler::Authenticated(handler) => handler,
    };
    let app = &table.app;
    let request = Arc::new(request);
    let mut audit = None;
    let seen = app.cluster.state().revision();
    let mut result = call_handler(app, handler, matched, &request, &mut audit).await;
    // Another node might have acknowledged a change that this node has not applied yet.
    if let Err(failure) = &result
        && failure.depends_on_state()
        && app.cluster.state().history().outcome_of(request.id).is_none()
        && has_newer_state(&app.cluster, seen, failure).await
    {
        result = call_handler(app, handler, matched, &request, &mut audit).await;
    }
    if result.is_ok() && !request.method.is_safe() {
        app.unshown.forget(request.id);
    }
    if let Some(audit) = audit {
        audit.finish(match &result {
            Ok(response) => response.status,
            Err(failure) => failure.code.status(),
        });
    }
    if let Err(failure) = &result
        && failure.code == Code::Internal
    {
        let path = matched.route.declaration.path;
        tracing::warn!(request = %request.uuid, path, %failure, "API request failed");
    }
    result
}

/// Waits for a state that is newer than `seen`. A node already leads a moment before it has created its cluster, or has raised
/// an old state to the [floor].
async fn has_newer_state(cluster: &Cluster, seen: Revision, failure: &ApiFailure) -> bool {
    if cluster.leader().is_some() {
        let needs_floor = failure.reason == Some(UPGRADE_UNFINISHED);
        let mut states = cluster.watch();
        let ready = states
            .wait_for(|state| state.cluster().is_some() && (!needs_floor || floor::check(state).is_ok()));
        // After the timeout, the request keeps its failure.
        let _ = timeout(APPLY_TIMEOUT, ready).await;
    }
    cluster.catch_up(seen).await
}

/// Calls the handler with this node's current state.
async fn call_handler(
    app: &Arc<App>,
    handler: &CallHandler,
    Matched { route, parameters }: &Matched,
    request: &Arc<ApiRequest>,
    audit: &mut Option<Audit>,
) -> Encoded {
    let declaration = &route.declaration;
    let mut call =
        Call::authenticate(app.clone(), request.clone(), declaration.path, parameters.clone()).await?;
    if audit.is_none() {
        *audit = call.audit();
    }
    permission::check(&mut call, declaration)
        .map_err(|failure| suggestions::for_path(&call, declaration.path, failure))?;
    call.warn_of_lost_message();
    let with_deadline = request.revert_after.map(|_| call.clone());

    if request.is_preview {
        return Ok(call.respond_with_preview(handler(call.clone()).await?));
    }
    // The tag is a digest of all settings, with which a viewer could guess confidential ones.
    let shown =
        call.object.as_ref().filter(|object| request.method.is_safe() && call.view().can_change(object));
    let tag = shown.and_then(|object| call.state.spec(object).map(Spec::tag));
    let is_preview = call
        .query_pairs()
        .iter()
        .any(|(name, value)| Some(&**name) == route.preview_parameter && value == "true");
    let of_script = request.is_pangolin.then(|| call.clone());
    let waiting = request.until_served.filter(|_| !declaration.options.bare_response);
    let waiting = waiting.map(|limit| (call.clone(), limit));
    let with_name = suggestions::has_name(&call, declaration.path).then(|| call.clone());
    let mut response = handler(call).await.map_err(|failure| match &with_name {
        Some(call) => suggestions::for_path(call, declaration.path, failure),
        None => failure,
    })?;
    if let Some(call) = with_deadline
        && let Some(deadline) = call.deadline_of_response().await?
    {
        response.add_field("deadline", &deadline);
    }
    if let Some(call) = of_script {
        response.change_data(pangolin::added_fields(call, declaration.name).await);
    }
    if !request.method.is_safe() && declaration.options.waits_for_postgres && !is_preview {
        wait_for_postgres(app).await.map_err(|failure| response.add_warnings_to(failure))?;
    }
    if let Some((call, limit)) = waiting {
        let served = match is_preview || served::can_remove_this_node(declaration) {
            true => served::without_wait(&call),
            false => served::wait(&call, limit).await,
        };
        response.add_field("served", &served);
    }
    Ok(response.with_tag(tag))
}
