//! Targets.

use pangolin_core::{
    CatalogChange, ClusterState, Object,
    legacy::object::{Patch, TargetPatch},
    model::routing::{TargetRouting, TargetRoutingPatch},
    record::{self, Method},
    typed::target_address,
};
use pangolin_wire::{
    CreateTarget, Target, TargetList, UpdateTarget,
    endpoints::{DeleteTarget, GetTarget, GetTargets, PostTarget, PutTarget},
};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
}

async fn create(call: CallTo<PutTarget>) -> Reply<PutTarget> {
    let PutTarget(resource) = call.path();
    let wanted = call.body()?;
    let routing = TargetRoutingPatch {
        path: wanted.path.map(Some),
        kind: wanted.path_match_type,
        rewrite: wanted.rewrite_path.map(Some),
        host_header: wanted.host_header.map(Some),
        server_name: wanted.tls_server_name.map(Some),
    };
    let CreateTarget {
        site_id: site, ip: host, port, method, health_check, enabled, weight, priority, ..
    } = wanted;
    call.view().site(site)?;
    let host = target_address(&host)?;
    let (method, health_check) = (method.unwrap_or(Method::Http), health_check.map(Into::into));
    let change = CatalogChange::TargetCreated { id: None, resource, site, method, host, port, health_check };
    let settings = TargetPatch { enabled, weight, priority, ..TargetPatch::default() };
    let settings = match routing == TargetRoutingPatch::default() {
        true => (settings != TargetPatch::default()).then_some(Patch::Target(settings)),
        false => Some(Patch::RoutedTarget(settings, routing)),
    };
    let changed = call.create(change, settings).await?;
    let id = changed.created(|object| match object {
        Object::Target(id) => Some(*id),
        _ => None,
    })?;
    let target = render(&call, &changed.state, call.view_of(&changed).target(id)?);
    Ok(ApiResponse::new(changed.revision, format!("target {id} of resource {resource} created"), target))
}

async fn list(call: CallTo<GetTargets>) -> Reply<GetTargets> {
    let GetTargets(resource) = call.path();
    let render = |target| render(&call, &call.state, target);
    let (targets, pagination) = call.list(call.state.targets_of(resource), |target| target.id, render)?;
    let message = format!("targets of resource {resource}");
    Ok(ApiResponse::new(call.state.revision(), message, TargetList { targets, pagination }))
}

async fn show(call: CallTo<GetTarget>) -> Reply<GetTarget> {
    let GetTarget(id) = call.path();
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("target {id}"),
        render(&call, &call.state, call.view().target(id)?),
    ))
}

async fn update(call: CallTo<PostTarget>) -> Reply<PostTarget> {
    let PostTarget(id) = call.path();
    let update = call.body()?;
    if update == UpdateTarget::default() {
        return Err(ApiFailure::invalid(
            "nothing to change: set ip, port, method, enabled, healthCheck, weight, priority, path, pathMatchType, \
             rewritePath, hostHeader or tlsServerName",
        ));
    }
    let routing = TargetRoutingPatch::from(&update);
    let mut patch = TargetPatch::from(update);
    patch.host = patch.host.map(|host| target_address(&host)).transpose()?;
    let patch = match routing == TargetRoutingPatch::default() {
        true => Patch::Target(patch),
        false => Patch::RoutedTarget(patch, routing),
    };
    let changed = call.update(Object::Target(id), patch).await?;
    let target = render(&call, &changed.state, call.view_of(&changed).target(id)?);
    Ok(ApiResponse::new(changed.revision, format!("target {id} updated"), target))
}

async fn remove(call: CallTo<DeleteTarget>) -> Reply<DeleteTarget> {
    let DeleteTarget(id) = call.path();
    let changed = call.change(CatalogChange::TargetRemoved(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("target {id} deleted")))
}

pub(super) fn render(call: &Call, state: &ClusterState, target: &record::Target) -> Target {
    let share = state.traffic().share(target.id);
    let TargetRouting { path, rewrite, host_header, server_name } = state.routing().target(target.id);
    Target {
        target_id: target.id,
        resource_id: target.resource,
        site_id: target.site,
        method: target.method,
        ip: target.host.clone(),
        port: target.port,
        internal_port: target.tunnel_port,
        enabled: target.enabled,
        health_check: target.health_check.clone().map(Into::into),
        weight: share.weight,
        priority: share.priority,
        path_match_type: path.as_ref().map(|rule| rule.kind),
        path: path.map(|rule| rule.path),
        rewrite_path: rewrite,
        host_header,
        tls_server_name: server_name,
        state: call.app.node.target_state(state, target),
    }
}
