//! Organisations.

use pangolin_core::{
    Body, CatalogChange, ClusterState, Object, Slug,
    access::tenancy::{Limits, LimitsSet, usage},
    record,
};
use pangolin_wire::{CreateOrg, Org, OrgLimits, OrgList, OrgUsage, SetOrgLimits, UpdateOrg};

use crate::{call::Call, failure::ApiFailure, response::ApiResponse, route_table::RouteTable};

pub(super) fn routes(routes: &mut RouteTable) {
    routes.put("/org", create);
    routes.get("/orgs", list);
    routes.get("/org/{orgId}", show);
    routes.post("/org/{orgId}", update);
    routes.delete("/org/{orgId}", remove);
    routes.get("/org/{orgId}/limits", limits);
    routes.post("/org/{orgId}/limits", set_limits);
}

async fn create(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let CreateOrg { org_id, name } = call.body()?;
    let name = name.unwrap_or_else(|| org_id.to_string());
    let changed = call.change(CatalogChange::OrgCreated { id: org_id, name }).await?;
    let id = changed.created(|object| match object {
        Object::Org(id) => Some(id.clone()),
        _ => None,
    })?;
    let org = render(call.view_of(&changed).org(&id)?);
    ApiResponse::created(changed.revision, format!("org {id} created"), &org)
}

async fn list(call: Call) -> Result<ApiResponse, ApiFailure> {
    let view = call.view();
    let orgs = view.state.orgs().values().filter(|org| view.can_access(&org.id));
    let (orgs, pagination) = call.list(orgs, |org| org.id.clone(), render)?;
    ApiResponse::ok(call.state.revision(), "orgs", &OrgList { orgs, pagination })
}

async fn show(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: Slug = call.parameter("orgId")?;
    ApiResponse::ok(call.state.revision(), format!("org {id}"), &render(call.view().org(&id)?))
}

async fn update(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let (id, UpdateOrg { name }) = (call.parameter::<Slug>("orgId")?, call.body()?);
    let changed = call.change(CatalogChange::OrgChanged { id: id.clone(), name }).await?;
    let org = render(call.view_of(&changed).org(&id)?);
    ApiResponse::ok(changed.revision, format!("org {id} updated"), &org)
}

async fn remove(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let id: Slug = call.parameter("orgId")?;
    let changed = call.change(CatalogChange::OrgRemoved(id.clone())).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("org {id} deleted")))
}

async fn limits(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: Slug = call.parameter("orgId")?;
    call.view().org(&id)?;
    ApiResponse::ok(call.state.revision(), format!("limits of org {id}"), &render_limits(&call.state, &id))
}

async fn set_limits(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let (id, wanted): (Slug, SetOrgLimits) = (call.parameter("orgId")?, call.body()?);
    let known = call.state.limits_of(&id);
    let limits = Limits {
        objects: wanted.objects.unwrap_or(known.objects),
        ports: wanted.ports.unwrap_or(known.ports),
        provisioning_keys: wanted.provisioning_keys.unwrap_or(known.provisioning_keys),
        certificates: wanted.certificates.unwrap_or(known.certificates),
        first_port: wanted.first_port.unwrap_or(known.first_port),
        last_port: wanted.last_port.unwrap_or(known.last_port),
    };
    let changed = call.propose(Body::LimitsSet(Box::new(LimitsSet { org: id.clone(), limits }))).await?;
    ApiResponse::ok(changed.revision, format!("limits of org {id} set"), &render_limits(&changed.state, &id))
}

fn render_limits(state: &ClusterState, org: &Slug) -> OrgLimits {
    let Limits { objects, ports, provisioning_keys, certificates, first_port, last_port } =
        state.limits_of(org);
    let used = usage(state, org);
    let used = OrgUsage {
        objects: used.objects,
        ports: used.ports,
        provisioning_keys: used.provisioning_keys,
        certificates: used.certificates,
    };
    OrgLimits { objects, ports, provisioning_keys, certificates, first_port, last_port, used }
}

fn render(org: &record::Org) -> Org {
    Org { org_id: org.id.clone(), name: org.name.clone(), created_at: org.created_at.into() }
}
