//! Targets.

use pangolin_core::{
    CatalogChange, ClusterState, Object, ResourceId, TargetId, feature,
    legacy::object::{Patch, TargetPatch},
    model::{
        Key, Spec, TargetSpec,
        routing::{TargetRouting, TargetRoutingPatch},
    },
    record::{self, Method},
    typed::target_address,
};
use pangolin_wire::{
    CreateTarget, SettingsChange, Target, TargetList, UpdateTarget,
    endpoints::{DeleteTarget, GetTarget, GetTargets, PostTarget, PutTarget},
};
use serde::Serialize;

use crate::{
    call::{AppliedChange, Call},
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
    call.view().site(wanted.site_id)?;
    let changed = match uses_batch(&call, wanted.settings.as_ref()) {
        true => {
            let usual = TargetSpec::new(resource, wanted.site_id, wanted.ip.clone(), wanted.port);
            call.create_object(|id| Key::Target(TargetId(id)), merged(&usual.into(), &wanted)?).await?
        }
        false => create_below_level_3(&call, resource, wanted).await?,
    };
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
    let changed = match uses_batch(&call, update.settings.as_ref()) {
        true => call.change_settings(&Key::Target(id), |before| merged(before, &update)).await?,
        false => update_below_level_3(&call, id, update).await?,
    };
    let target = render(&call, &changed.state, call.view_of(&changed).target(id)?);
    Ok(ApiResponse::new(changed.revision, format!("target {id} updated"), target))
}

async fn remove(call: CallTo<DeleteTarget>) -> Reply<DeleteTarget> {
    let DeleteTarget(id) = call.path();
    let changed = call.change(CatalogChange::TargetRemoved(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("target {id} deleted")))
}

/// During an upgrade from version 0.2, only its commands are possible. Further settings are then refused.
fn uses_batch(call: &Call, settings: Option<&SettingsChange<TargetSpec>>) -> bool {
    call.state.feature_level() >= feature::THIRD || settings.is_some()
}

/// Returns settings with the fields of a request, which have the same names.
fn merged(before: &Spec, request: &impl Serialize) -> Result<Spec, ApiFailure> {
    let mut fields =
        serde_json::to_value(request).map_err(|error| ApiFailure::internal(error.to_string()))?;
    let further = fields.as_object_mut().and_then(|fields| fields.remove("settings"));
    let spec = before.merged(&fields)?;
    let Some(further) = further else { return Ok(spec) };
    if further.get("resourceId").is_some() {
        return Err(
            ApiFailure::invalid("the resource of a target can't be set here").field("settings.resourceId")
        );
    }
    Ok(spec.merged(&further).map_err(|error| error.within("settings"))?)
}

async fn create_below_level_3(
    call: &Call,
    resource: ResourceId,
    wanted: CreateTarget,
) -> Result<AppliedChange, ApiFailure> {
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
    let host = target_address(&host)?;
    let (method, health_check) = (method.unwrap_or(Method::Http), health_check.map(Into::into));
    let change = CatalogChange::TargetCreated { id: None, resource, site, method, host, port, health_check };
    let settings = TargetPatch { enabled, weight, priority, ..TargetPatch::default() };
    let settings = match routing == TargetRoutingPatch::default() {
        true => (settings != TargetPatch::default()).then_some(Patch::Target(settings)),
        false => Some(Patch::RoutedTarget(settings, routing)),
    };
    call.create(change, settings).await
}

async fn update_below_level_3(
    call: &Call,
    id: TargetId,
    update: UpdateTarget,
) -> Result<AppliedChange, ApiFailure> {
    let routing = TargetRoutingPatch::from(&update);
    let mut patch = TargetPatch::from(update);
    patch.host = patch.host.map(|host| target_address(&host)).transpose()?;
    let patch = match routing == TargetRoutingPatch::default() {
        true => Patch::Target(patch),
        false => Patch::RoutedTarget(patch, routing),
    };
    call.update(Object::Target(id), patch).await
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
