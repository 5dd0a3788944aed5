//! Header fields and redirects of resources, and proxies in front of the cluster.

use pangolin_core::{
    Body, ClusterState, ResourceId, Revision,
    model::routing::{PathMatch, PathRule, Redirect, RoutingChange, header_fields},
};
use pangolin_wire::{Proxy, ProxyList, RemoveProxy, RemoveRedirect, SetHeaders, SetRedirect, TrustProxy};

use super::resource;
use crate::{call::Call, failure::ApiFailure, response::ApiResponse, route_table::RouteTable, widening};

/// Browsers cache permanent redirects, including those that were a mistake.
const DEFAULT_STATUS: u16 = 302;

pub(super) fn routes(routes: &mut RouteTable) {
    routes.post("/resource/{resourceId}/headers", set_headers);
    routes.post("/resource/{resourceId}/redirect", set_redirect);
    routes.post("/resource/{resourceId}/redirect/remove", remove_redirect);
    routes.get("/cluster/proxies", list_proxies);
    routes.post("/cluster/proxy", trust_proxy);
    routes.post("/cluster/proxy/remove", remove_proxy);
}

async fn set_headers(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    call.view().resource(id)?;
    let SetHeaders { request_headers, response_headers } = call.body()?;
    if request_headers.is_none() && response_headers.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set requestHeaders or responseHeaders"));
    }
    let request = request_headers.as_deref().map(header_fields).transpose()?;
    let response = response_headers.as_deref().map(header_fields).transpose()?;
    change_resource(&call, RoutingChange::HeadersSet { resource: id, request, response }, "header fields set")
        .await
}

async fn set_redirect(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    call.view().resource(id)?;
    let SetRedirect { path, path_match_type, to, status, keep_path } = call.body()?;
    let path = rule(path.as_deref(), path_match_type)?;
    let message = format!("redirect from {path} to {to} set");
    let redirect =
        Redirect { to, status: status.unwrap_or(DEFAULT_STATUS), keep_path: keep_path.unwrap_or_default() };
    redirect.check()?;
    change_resource(
        &call,
        RoutingChange::RedirectSet { resource: id, path, redirect: Some(redirect) },
        &message,
    )
    .await
}

async fn remove_redirect(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    call.view().resource(id)?;
    let RemoveRedirect { path, path_match_type } = call.body()?;
    let path = rule(path.as_deref(), path_match_type)?;
    let message = format!("redirect from {path} deleted");
    change_resource(&call, RoutingChange::RedirectSet { resource: id, path, redirect: None }, &message).await
}

fn rule(path: Option<&str>, kind: Option<PathMatch>) -> Result<PathRule, ApiFailure> {
    Ok(PathRule::new(kind.unwrap_or_default(), path.unwrap_or("/"))?)
}

/// Makes a change, and returns the resource.
async fn change_resource(
    call: &Call,
    change: RoutingChange,
    message: &str,
) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    let changed = call.propose(Body::Routing(Box::new(change))).await?;
    let resource = resource::render(&changed.state, call.view_of(&changed).resource(id)?);
    ApiResponse::ok(changed.revision, format!("{}: {message}", resource.full_domain), &resource)
}

async fn list_proxies(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    proxies(&call.state, call.state.revision(), "networks of trusted proxies")
}

async fn trust_proxy(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let TrustProxy { network, source } = call.body()?;
    let change = RoutingChange::ProxySet { network, source: Some(source) };
    let changed = call.propose(Body::Routing(Box::new(change))).await?;
    let message = format!("proxies in {network} are now trusted to send the client address with {source}");
    proxies(&changed.state, changed.revision, &message)
}

async fn remove_proxy(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let RemoveProxy { network } = call.body()?;
    let change = RoutingChange::ProxySet { network, source: None };
    let changed = call.propose(Body::Routing(Box::new(change))).await?;
    let message = format!("proxies in {network} are no longer trusted");
    let response = proxies(&changed.state, changed.revision, &message)?;
    Ok(response.with_warnings(widening::of_untrusted_proxy(&changed.state)))
}

fn proxies(state: &ClusterState, revision: Revision, message: &str) -> Result<ApiResponse, ApiFailure> {
    let proxies =
        state.proxies().iter().map(|(network, source)| Proxy { network: *network, source: *source });
    ApiResponse::ok(revision, message, &ProxyList { proxies: proxies.collect() })
}
