//! Domains.

use pangolin_core::{CatalogChange, DomainId, Object, Slug, record, typed::check_domain};
use pangolin_wire::{CreateDomain, Domain, DomainList};

use crate::{call::Call, failure::ApiFailure, response::ApiResponse, route_table::RouteTable};

pub(super) fn routes(routes: &mut RouteTable) {
    routes.put("/org/{orgId}/domain", create);
    routes.get("/org/{orgId}/domains", list);
    routes.get("/domain/{domainId}", show);
    routes.delete("/domain/{domainId}", remove);
}

async fn create(call: Call) -> Result<ApiResponse, ApiFailure> {
    let org: Slug = call.parameter("orgId")?;
    call.view().org(&org)?;
    let CreateDomain { base_domain: name } = call.body()?;
    check_domain(&name)?;
    let changed = call.change(CatalogChange::DomainCreated { id: None, org, name }).await?;
    let id = changed.created(|object| match object {
        Object::Domain(id) => Some(*id),
        _ => None,
    })?;
    let domain = render(call.view_of(&changed).domain(id)?);
    ApiResponse::created(
        changed.revision,
        format!("domain {} created with id {id}", domain.base_domain),
        &domain,
    )
}

async fn list(call: Call) -> Result<ApiResponse, ApiFailure> {
    let org: Slug = call.parameter("orgId")?;
    call.view().org(&org)?;
    let domains = call.state.domains().values().filter(|domain| domain.org == org);
    let (domains, pagination) = call.list(domains, |domain| domain.id, render)?;
    ApiResponse::ok(
        call.state.revision(),
        format!("domains of org {org}"),
        &DomainList { domains, pagination },
    )
}

async fn show(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id = call.parameter("domainId")?;
    ApiResponse::ok(call.state.revision(), format!("domain {id}"), &render(call.view().domain(id)?))
}

async fn remove(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: DomainId = call.parameter("domainId")?;
    call.check_removal(|view| view.domain(id).map(|_| ()))?;
    let changed = call.change(CatalogChange::DomainRemoved(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("domain {id} deleted")))
}

fn render(domain: &record::Domain) -> Domain {
    Domain {
        domain_id: domain.id,
        org_id: domain.org.clone(),
        base_domain: domain.name.clone(),
        created_at: domain.created_at.into(),
    }
}
