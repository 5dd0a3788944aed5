//! Resources.

use pangolin_core::{
    CatalogChange, ClusterState, DomainId, HostName, Object, Slug, legacy::object::Patch,
    model::routing::HeaderFields, record, typed::check_short_name,
};
use pangolin_wire::{
    AccessMode, CreateResource, Redirect, Resource, ResourceList, UpdateResource,
    endpoints::{DeleteResource, GetResource, GetResources, PostResource, PutResource},
};

use super::access;
use crate::{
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
}

async fn create(call: CallTo<PutResource>) -> Reply<PutResource> {
    let PutResource(org) = call.path();
    let CreateResource { name, nice_id, full_domain, domain_id, subdomain, http, enabled, access } =
        call.body()?;
    nice_id
        .iter()
        .try_for_each(|name| check_short_name("resource", name))
        .map_err(|error| ApiFailure::from(error).field("niceId"))?;
    if http == Some(false) {
        return Err(ApiFailure::invalid("invalid value false of http: only HTTP resources are supported")
            .field("http"));
    }
    let (domain, host) = domain_and_host(call.view(), &org, full_domain, domain_id, subdomain.as_deref())?;
    let name = name.unwrap_or_else(|| host.to_string());
    let change = CatalogChange::ResourceCreated { id: None, org, nice_id, name, domain, host };
    let settings = match access {
        Some(AccessMode::Protected) => Some(Patch::Access { enabled, settings: Some(Box::default()) }),
        _ => enabled.map(|enabled| Patch::Resource { name: None, enabled: Some(enabled) }),
    };
    let changed = call.create(change, settings).await?;
    let id = changed.created(|object| match object {
        Object::Resource(id) => Some(*id),
        _ => None,
    })?;
    let resource = render(&changed.state, call.view_of(&changed).resource(id)?);
    let message = format!("resource {} created with id {id}", resource.full_domain);
    let warning = call.compare(&changed).of_name(&resource.full_domain);
    Ok(ApiResponse::new(changed.revision, message, resource).with_warnings(warning))
}

/// The domain and the full name of a new resource.
fn domain_and_host(
    view: View<'_>,
    org: &Slug,
    full: Option<HostName>,
    domain: Option<DomainId>,
    subdomain: Option<&str>,
) -> Result<(DomainId, HostName), ApiFailure> {
    match (full, domain) {
        (Some(_), _) if subdomain.is_some() => {
            Err(ApiFailure::invalid("fullDomain and subdomain exclude each other: use one of them")
                .field("subdomain"))
        }
        (Some(host), Some(domain)) => Ok((domain, host)),
        (Some(host), None) => {
            let owned = || view.state.domains().values().filter(|domain| domain.org == *org);
            let above = owned().filter(|domain| host.is_within(&domain.name));
            match above.max_by_key(|domain| domain.name.as_str().len()) {
                Some(domain) => Ok((domain.id, host)),
                None if host.parent().is_none() => {
                    let full: Vec<String> =
                        owned().take(3).map(|domain| format!("{host}.{}", domain.name)).collect();
                    let full = if full.is_empty() { format!("{host}.DOMAIN") } else { full.join(" or ") };
                    Err(ApiFailure::invalid(format!("{host} is not a full name: use {full}"))
                        .field("fullDomain"))
                }
                None => Err(ApiFailure::invalid(format!("{host} is not in a domain of org {org}"))
                    .field("fullDomain")
                    .hint("To add a domain, run `pangolinctl domain create`.")),
            }
        }
        (None, Some(id)) => {
            let base = &view.domain(id)?.name;
            let host = match subdomain.filter(|subdomain| !subdomain.is_empty()) {
                Some(subdomain) => base.child(subdomain).map_err(|error| {
                    ApiFailure::invalid(format!("invalid subdomain: {error}")).field("subdomain")
                })?,
                None => base.clone(),
            };
            Ok((id, host))
        }
        (None, None) => Err(ApiFailure::invalid("missing name: set fullDomain, or domainId and subdomain")
            .field("fullDomain")),
    }
}

async fn list(call: CallTo<GetResources>) -> Reply<GetResources> {
    let GetResources(org) = call.path();
    let resources = call.state.resources().values().filter(|resource| resource.org == org);
    let render = |resource| render(&call.state, resource);
    let (resources, pagination) = call.list(resources, |resource| resource.id, render)?;
    let message = format!("resources of org {org}");
    Ok(ApiResponse::new(call.state.revision(), message, ResourceList { resources, pagination }))
}

async fn show(call: CallTo<GetResource>) -> Reply<GetResource> {
    let GetResource(id) = call.path();
    let resource = render(&call.state, call.view().resource(id)?);
    Ok(ApiResponse::new(call.state.revision(), format!("resource {id}"), resource))
}

async fn update(call: CallTo<PostResource>) -> Reply<PostResource> {
    let PostResource(id) = call.path();
    let UpdateResource { name, enabled } = call.body()?;
    if name.is_none() && enabled.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set name or enabled"));
    }
    let changed = call.update(Object::Resource(id), Patch::Resource { name, enabled }).await?;
    let resource = render(&changed.state, call.view_of(&changed).resource(id)?);
    let warning = call.compare(&changed).of_name(&resource.full_domain);
    Ok(ApiResponse::new(changed.revision, format!("resource {id} updated"), resource).with_warnings(warning))
}

async fn remove(call: CallTo<DeleteResource>) -> Reply<DeleteResource> {
    let DeleteResource(id) = call.path();
    let changed = call.change(CatalogChange::ResourceRemoved(id)).await?;
    let warning = call.state.resources().get(&id).and_then(|old| call.compare(&changed).of_name(&old.host));
    Ok(ApiResponse::without_data(changed.revision, format!("resource {id} deleted")).with_warnings(warning))
}

pub(super) fn render(state: &ClusterState, resource: &record::Resource) -> Resource {
    let base = state.domains().get(&resource.domain).map(|domain| domain.name.as_str()).unwrap_or_default();
    let front = resource.host.as_str().strip_suffix(base).map(|front| front.trim_end_matches('.'));
    let HeaderFields { request, response } = state.routing().headers(resource.id);
    let redirects = state.routing().redirects_of(resource.id).map(|(rule, redirect)| Redirect {
        path: rule.path.clone(),
        path_match_type: rule.kind,
        to: redirect.to.clone(),
        status: redirect.status,
        keep_path: redirect.keep_path,
    });
    Resource {
        resource_id: resource.id,
        nice_id: resource.nice_id.clone(),
        org_id: resource.org.clone(),
        name: resource.name.clone(),
        domain_id: resource.domain,
        subdomain: front.filter(|front| !front.is_empty()).map(ToOwned::to_owned),
        full_domain: resource.host.clone(),
        enabled: resource.enabled,
        target_ids: state.targets_of(resource.id).map(|target| target.id).collect(),
        created_at: resource.created_at.into(),
        answers: state.dns().policy(resource.id),
        balancing: state.traffic().balancing(resource.id),
        ports: state.traffic().ports_of(resource.id).map(|(kind, _)| kind.to_string()).collect(),
        request_headers: request,
        response_headers: response,
        redirects: redirects.collect(),
        access: access::mode(state, resource.id),
    }
}
