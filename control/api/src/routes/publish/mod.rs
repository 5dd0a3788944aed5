//! Publishing a name as one operation.
//!
//! [`wanted`] reads the request, and completes it for a name that is published already. [`find`] looks up the objects, and
//! [`targets`] decides which targets change. [`request`] turns this plan into the explicit request of [`application`], which builds
//! one batch. [`here`] first lets a site reach a service of this host, and [`remarks`] describes the result.

mod application;
mod find;
mod here;
mod remarks;
mod request;
mod targets;
mod wanted;

use std::sync::Arc;

use pangolin_core::{
    ClusterState, Slug,
    model::{Key, record::Resource},
};
use pangolin_wire::{Code, CreateApplication, Published, endpoints::PutPublication};

pub(super) use self::application::put_application;
use self::{find::Plan, wanted::Wanted};
use super::{resource, site, target};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::{ApiFailure, usage},
    response::ApiResponse,
    warning::{self, Warning},
};

pub(super) async fn publish(call: CallTo<PutPublication>) -> Reply<PutPublication> {
    let PutPublication(org) = call.path();
    let mut body = call.body()?;
    // The first attempt of a repeated request has created the name.
    let is_repeated = call.is_repeated();
    body.is_new &= !is_repeated;
    if !call.state.orgs().is_empty() {
        call.view().org(&org)?;
    }
    let wanted = Wanted::read(&call.state, &org, &body)?;
    let plan = Plan::new(call.view(), &org, &wanted)?;
    plan.doubts.iter().for_each(|doubt| call.add_harm(doubt.clone()));
    let request = plan.request(&call.state, &wanted);

    let (state, warnings) = match wanted.here {
        Some(ip) => Box::pin(here::publish(&call, &org, &wanted, ip, &request)).await?,
        None => write(&call, &org, &request).await?,
    };
    let found = application::published(&state, &org, &body.full_domain)?;
    let mut data = describe(&call, &state, found, &wanted, &plan, &request)?;
    data.has_new_pin |= is_repeated && body.pin.is_some();
    let doubts: Vec<String> =
        data.target.iter().flat_map(|target| remarks::warnings(&wanted, &plan, target)).collect();
    let response = ApiResponse::new(state.revision(), format!("{} is published", found.host), data);
    Ok(response.with_warnings(warnings.into_iter().chain(warning::plain(doubts))))
}

/// The state after a request, and its warnings.
type Written = (Arc<ClusterState>, Vec<Warning>);

/// Makes the changes of a request, if it has any.
async fn write(call: &Call, org: &Slug, request: &CreateApplication) -> Result<Written, ApiFailure> {
    if request::has_changes(request) || call.is_repeated() {
        let written = Box::pin(application::write(call, org, request)).await;
        let (changed, warnings) = written.map_err(|failure| match failure.field.as_deref() {
            Some("ports") if failure.hint.is_none() => {
                failure.hint("To choose the port for visitors, add --port PORT.")
            }
            _ => failure,
        })?;
        return Ok((changed.state, warnings));
    }
    let host = &request.full_domain;
    if call.request.revert_after.is_some() {
        let message =
            format!("{host} is published already, so there is nothing that a deadline could revert");
        return Err(ApiFailure::new(Code::Conflict, message).hint(
            "To move an earlier deadline, see `pangolinctl pending`. To change who has access for a while, use \
             `pangolinctl access set` with --revert-after.",
        ));
    }
    let named = Vec::from_iter(request.resource_id.map(Key::Resource));
    Ok((call.state.clone(), call.pending_warnings(&call.state, &named)))
}

fn describe(
    call: &Call,
    state: &ClusterState,
    found: &Resource,
    wanted: &Wanted<'_>,
    plan: &Plan<'_>,
    request: &CreateApplication,
) -> Result<Published, ApiFailure> {
    let deleted = || ApiFailure::new(Code::NotFound, format!("{} was changed at the same time", found.host));
    let target =
        plan.steps.first().map(|step| step.target_in(state, found.id).ok_or_else(deleted)).transpose()?;
    let network = state.resource_spec(found.id).and_then(|spec| spec.network.as_deref());
    let site = target.map(|target| target.site).or(network.map(|network| network.site_id));
    let site = site.and_then(|id| state.sites().get(&id)).ok_or_else(deleted)?;
    Ok(Published {
        org_id: found.org.clone(),
        domain: state.domains().get(&found.domain).ok_or_else(deleted)?.name.clone(),
        site: site::render(state, site),
        resource: resource::render(state, found),
        target: target.map(|target| target::render(call, state, target)),
        ports: wanted.ports.map(|ports| ports.to_string()),
        created: remarks::created(wanted, plan),
        has_new_pin: request.pin.is_some(),
        remarks: remarks::of(&call.state, wanted, plan, request, &site.nice_id),
    })
}

/// Returns the refusal of a name or a port that is used in another way.
fn exists(message: String) -> ApiFailure {
    ApiFailure { reason: Some("exists"), ..ApiFailure::new(Code::Conflict, message) }
}
