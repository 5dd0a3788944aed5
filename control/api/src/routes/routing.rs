//! Header fields and redirects of resources, and proxies in front of the cluster.

use pangolin_core::{
    ClusterState, ResourceId, Revision,
    model::{
        ClusterSpec, Key, RedirectSpec, ResourceSpec,
        routing::{PathMatch, PathRule, Redirect},
    },
};
use pangolin_wire::{
    Proxy, ProxyList, RemoveProxy, RemoveRedirect, Resource, SetHeaders, SetRedirect, TrustProxy,
    endpoints::{GetProxies, PostHeaders, PostProxy, PostProxyRemove, PostRedirect, PostRedirectRemove},
};

use super::resource;
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
};

/// Browsers cache permanent redirects, including those that were a mistake.
const DEFAULT_STATUS: u16 = 302;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(set_headers);
    routes.add(set_redirect);
    routes.add(remove_redirect);
    routes.add(list_proxies);
    routes.add(trust_proxy);
    routes.add(remove_proxy);
}

async fn set_headers(call: CallTo<PostHeaders>) -> Reply<PostHeaders> {
    let PostHeaders(id) = call.path();
    let SetHeaders { request_headers, response_headers } = call.body()?;
    if request_headers.is_none() && response_headers.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set requestHeaders or responseHeaders"));
    }
    let change = |resource: &mut ResourceSpec| {
        assign(&mut resource.request_headers, &request_headers);
        assign(&mut resource.response_headers, &response_headers);
        Ok(())
    };
    change_resource(&call, id, change, "header fields set").await
}

async fn set_redirect(call: CallTo<PostRedirect>) -> Reply<PostRedirect> {
    let PostRedirect(id) = call.path();
    let SetRedirect { path, path_match_type, to, status, keep_path } = call.body()?;
    let path = rule(path.as_deref(), path_match_type)?;
    let message = format!("redirect from {path} to {to} set");
    let redirect =
        Redirect { to, status: status.unwrap_or(DEFAULT_STATUS), keep_path: keep_path.unwrap_or_default() };
    redirect.check()?;
    let change = |resource: &mut ResourceSpec| {
        resource.redirects.retain(|known| known.rule() != path);
        resource.redirects.push(RedirectSpec::of(&path, &redirect));
        Ok(())
    };
    change_resource(&call, id, change, &message).await
}

async fn remove_redirect(call: CallTo<PostRedirectRemove>) -> Reply<PostRedirectRemove> {
    let PostRedirectRemove(id) = call.path();
    let RemoveRedirect { path, path_match_type } = call.body()?;
    let path = rule(path.as_deref(), path_match_type)?;
    let message = format!("redirect from {path} deleted");
    let change = |resource: &mut ResourceSpec| {
        let position = resource.redirects.iter().position(|known| known.rule() == path);
        let missing =
            || ApiFailure::invalid(format!("{} has no redirect of {path}", call.name(&Key::Resource(id))));
        resource.redirects.remove(position.ok_or_else(missing)?);
        Ok(())
    };
    change_resource(&call, id, change, &message).await
}

fn rule(path: Option<&str>, kind: Option<PathMatch>) -> Result<PathRule, ApiFailure> {
    Ok(PathRule::new(kind.unwrap_or_default(), path.unwrap_or("/"))?)
}

/// Makes a change, and returns the resource.
async fn change_resource(
    call: &Call,
    id: ResourceId,
    change: impl Fn(&mut ResourceSpec) -> Result<(), ApiFailure> + Sync,
    message: &str,
) -> Result<ApiResponse<Resource>, ApiFailure> {
    let changed = call.update(Key::Resource(id), change).await?;
    let resource = resource::render(&changed.state, call.view_of(&changed).resource(id)?);
    Ok(ApiResponse::new(changed.revision, format!("{}: {message}", resource.full_domain), resource))
}

async fn list_proxies(call: CallTo<GetProxies>) -> Reply<GetProxies> {
    proxies(&call.state, call.state.revision(), "networks of trusted proxies")
}

async fn trust_proxy(call: CallTo<PostProxy>) -> Reply<PostProxy> {
    let TrustProxy { network, source } = call.body()?;
    let change = |cluster: &mut ClusterSpec| _ = cluster.proxies.insert(network, source);
    let changed = call.set(Key::Cluster, change).await?;
    let message = format!("proxies in {network} are now trusted to send the client address with {source}");
    proxies(&changed.state, changed.revision, &message)
}

async fn remove_proxy(call: CallTo<PostProxyRemove>) -> Reply<PostProxyRemove> {
    let RemoveProxy { network } = call.body()?;
    let missing = || ApiFailure::invalid(format!("{network} is not a network of trusted proxies"));
    let change = |cluster: &mut ClusterSpec| cluster.proxies.remove(&network).map(drop).ok_or_else(missing);
    let changed = call.update(Key::Cluster, change).await?;
    let message = format!("proxies in {network} are no longer trusted");
    proxies(&changed.state, changed.revision, &message)
}

fn proxies(
    state: &ClusterState,
    revision: Revision,
    message: &str,
) -> Result<ApiResponse<ProxyList>, ApiFailure> {
    let proxies = state.cluster_spec().into_iter().flat_map(|spec| &spec.proxies);
    let proxies = proxies.map(|(network, source)| Proxy { network: *network, source: *source });
    Ok(ApiResponse::new(revision, message, ProxyList { proxies: proxies.collect() }))
}
