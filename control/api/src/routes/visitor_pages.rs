//! The pages that visitors see: maintenance, and the name and logo of the operator.

use pangolin_core::{
    ClusterState,
    model::{ClusterSpec, Key, ResourceSpec},
};
use pangolin_wire::{
    Branding, SetMaintenance, UpdateBranding,
    endpoints::{GetBranding, PostBranding, PostMaintenance},
};

use super::{now, resource};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(set_maintenance);
    routes.add(show_branding);
    routes.add(set_branding);
}

async fn set_maintenance(call: CallTo<PostMaintenance>) -> Reply<PostMaintenance> {
    let PostMaintenance(id) = call.path();
    let wanted = call.body()?;
    if wanted == SetMaintenance::default() {
        return Err(ApiFailure::invalid("nothing to change: set enabled, start, end, automatic or text"));
    }
    let SetMaintenance { enabled, start, end, automatic, text } = wanted;
    let known_end = call.state.resource_spec(id).and_then(|spec| spec.maintenance.end);
    if let Some(end) = end.filter(|end| end.0 <= now() && Some(*end) != known_end) {
        return Err(ApiFailure::invalid(format!("invalid end {end}: use a time in the future")).field("end"));
    }
    let change = |ResourceSpec { maintenance, .. }: &mut ResourceSpec| {
        if enabled.is_some() || start.is_some() {
            (maintenance.enabled, maintenance.start, maintenance.end) = (enabled == Some(true), start, None);
        }
        maintenance.end = end.or(maintenance.end);
        assign(&mut maintenance.automatic, &automatic);
        assign(&mut maintenance.text, &text);
    };
    let changed = call.set(Key::Resource(id), change).await.map_err(rename_field("maintenance.", ""))?;
    let resource = resource::render(&changed.state, call.view_of(&changed).resource(id)?);
    let starts = enabled == Some(true) || start.is_some();
    let warning = (starts && !resource.ports.is_empty()).then(|| {
        format!(
            "only web requests get the maintenance page: these ports stay open: {}",
            resource.ports.join(", ")
        )
    });
    let message = format!("maintenance of {} updated", resource.full_domain);
    Ok(ApiResponse::new(changed.revision, message, resource).with_warnings(warning))
}

/// Returns a function that replaces the name of a setting in an error with the name in the request.
fn rename_field(setting: &str, field: &str) -> impl FnOnce(ApiFailure) -> ApiFailure {
    move |failure| ApiFailure { field: failure.field.map(|name| name.replacen(setting, field, 1)), ..failure }
}

fn branding(state: &ClusterState) -> Branding {
    let spec = state.cluster_spec();
    Branding {
        name: spec.and_then(|spec| spec.operator_name.clone()),
        logo: spec.and_then(|spec| spec.logo.clone()),
    }
}

async fn show_branding(call: CallTo<GetBranding>) -> Reply<GetBranding> {
    Ok(ApiResponse::new(call.state.revision(), "name and logo", branding(&call.state)))
}

async fn set_branding(call: CallTo<PostBranding>) -> Reply<PostBranding> {
    let UpdateBranding { name, logo } = call.body()?;
    if name.is_none() && logo.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set name or logo"));
    }
    let [name, logo] =
        [name, logo].map(|text| text.map(|text| Some(text).filter(|text| !text.trim().is_empty())));
    let change = |spec: &mut ClusterSpec| {
        assign(&mut spec.operator_name, &name);
        assign(&mut spec.logo, &logo);
    };
    let changed = call.set(Key::Cluster, change).await.map_err(rename_field("operatorName", "name"))?;
    Ok(ApiResponse::new(changed.revision, "name and logo updated", branding(&changed.state)))
}
