//! Targets.

use std::sync::Arc;

use pangolin_core::{
    ClusterState, Object, TargetId,
    edit::harms::implied_public_port,
    model::{Key, Spec, TargetSpec, record},
};
use pangolin_wire::{
    CreateTarget, Target, TargetList,
    endpoints::{DeleteTarget, GetTarget, GetTargets, PostTarget, PostTargetCertificateTest, PutTarget},
};
use serde::Serialize;

use super::{pangolin, patch::patch_of};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
    routes.add(test_certificate);
}

async fn create(call: CallTo<PutTarget>) -> Reply<PutTarget> {
    let PutTarget(resource) = call.path();
    let (wanted, more) = call.body_with(|fields| pangolin::target(fields, &call.state, resource, true))?;
    call.view().site(wanted.site_id)?;
    let mut usual = TargetSpec::new(resource, wanted.site_id, wanted.ip.clone(), wanted.port);
    pangolin::inherit_names(&call.state, &mut usual);
    let requested = if more.is_some() { merged(&usual.into(), &wanted)? } else { created(usual, &wanted)? };
    let mut spec = pangolin::change_target(&call, more.as_ref(), &Key::Target(TargetId(0)), requested)?;
    if let Spec::Target(new) = &spec
        && new.public_port.is_none()
    {
        spec = TargetSpec { public_port: implied_public_port(&call.state, new), ..TargetSpec::clone(new) }
            .into();
    }
    let changed = call.create_object(|id| Key::Target(TargetId(id)), spec).await?;
    let id = changed.created(|object| match object {
        Object::Target(id) => Some(*id),
        _ => None,
    })?;
    let target = render(&call, &changed.state, call.view_of(&changed).target(id)?);
    let message = format!("{} created with id {id}", call.view_of(&changed).name(&Key::Target(id)));
    Ok(ApiResponse::new(changed.revision, message, target).with_warnings(check_warning(&changed.state, id)))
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
    Ok(ApiResponse::new(call.state.revision(), format!("target {id}"), detailed(&call, call.view(), id)?))
}

async fn update(call: CallTo<PostTarget>) -> Reply<PostTarget> {
    let PostTarget(id) = call.path();
    let resource = call.view().target(id)?.resource;
    let key = Key::Target(id);
    let (update, more) = call.body_with(|fields| pangolin::target(fields, &call.state, resource, false))?;
    let patch = patch_of(update, more.as_ref())?;
    let change =
        |before: &Spec| pangolin::change_target(&call, more.as_ref(), &key, call.patched(before, &patch)?);
    let changed = call.change_settings(&key, change).await?;
    call.warn_about(&changed, &key, &patch);
    Ok(ApiResponse::new(
        changed.revision,
        format!("{} updated", call.view_of(&changed).name(&key)),
        detailed(&call, call.view_of(&changed), id)?,
    ))
}

fn detailed(call: &Call, view: View<'_>, id: TargetId) -> Result<Target, ApiFailure> {
    Ok(Target {
        settings: view.settings(&Key::Target(id)).ok(),
        ..render(call, view.state, view.target(id)?)
    })
}

/// Warns about a check that a Newt can't run.
pub(super) fn check_warning(state: &ClusterState, id: TargetId) -> Option<String> {
    let spec = state.target_spec(id).filter(|spec| spec.health_request.is_elsewhere())?;
    let applies =
        spec.health_check.as_ref()?.path.is_none() && state.site_spec(spec.site_id)?.local.is_none();
    applies.then(|| {
        "if the site uses Newt, this check only connects to the target itself: give it a path".to_owned()
    })
}

async fn test_certificate(call: CallTo<PostTargetCertificateTest>) -> Reply<PostTargetCertificateTest> {
    let PostTargetCertificateTest(id) = call.path();
    if call.view().target(id)?.method != record::Method::Https {
        return Err(ApiFailure::invalid(format!(
            "{} has no certificate: its address does not begin with https://",
            call.name(&Key::Target(id))
        )));
    }
    let test = call.app.node.test_certificate(id).await;
    Ok(ApiResponse::new(call.state.revision(), format!("certificate of target {id}"), test))
}

async fn remove(call: CallTo<DeleteTarget>) -> Reply<DeleteTarget> {
    let DeleteTarget(id) = call.path();
    let changed = call.delete(Key::Target(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("{} deleted", call.name(&Key::Target(id)))))
}

/// Returns a new target with the fields of a request, and the defaults of writers.
pub(super) fn created(usual: TargetSpec, request: &CreateTarget) -> Result<Spec, ApiFailure> {
    let mut spec = merged(&usual.into(), request)?;
    let names_verification =
        request.settings.as_ref().is_some_and(|patch| patch.to_json().get("tlsVerify").is_some());
    if let Spec::Target(new) = &mut spec
        && !names_verification
    {
        Arc::make_mut(new).verify_by_default(None);
    }
    Ok(spec)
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
            ApiFailure::invalid("the application of a target can't be set here").field("settings.resourceId")
        );
    }
    Ok(spec.merged(&further).map_err(|error| error.within("settings"))?)
}

pub(super) fn render(call: &Call, state: &ClusterState, target: &record::Target) -> Target {
    let spec = state.target_spec(target.id).cloned();
    let spec = spec
        .unwrap_or_else(|| TargetSpec::new(target.resource, target.site, target.host.clone(), target.port));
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
        health_request: spec.health_request.clone(),
        weight: spec.weight,
        priority: spec.priority,
        tls_server_name: spec.server_name(),
        tls_verify: spec.tls_verify,
        public_port: spec.public_port,
        path_match_type: spec.path_match_type,
        path: spec.path,
        rewrite_path: spec.rewrite_path,
        host_header: spec.host_header,
        settings: None,
        state: call.app.node.target_state(state, target),
    }
}
