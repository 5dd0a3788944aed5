//! Resources.

use pangolin_core::{
    ClusterState, DomainId, HostName, Object, ResourceId, Slug,
    model::{
        AccessSpec, Batch, Key, ResourceSpec, STORED, Settings as _,
        problems::{Page, Remedy},
        record,
    },
    values::shell_word,
};
use pangolin_wire::{
    AccessMode, Code, CreateResource, Maintenance, Redirect, Resource, ResourceList,
    endpoints::{DeleteResource, GetResource, GetResourceByName, GetResources, PostResource, PutResource},
};

use super::{
    access,
    pangolin::{self, ResourceChange},
    patch::patch_of,
};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    remedies,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
    view::View,
    warning::Warning,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(super::publish::publish);
    routes.add(super::publish::put_application);
    routes.add(list);
    routes.add(show_by_name);
    routes.add(show);
    routes.add(update);
    routes.add(super::resource_rename::rename);
    routes.add(super::resource_rename::change_aliases);
    routes.add(remove);
}

async fn create(call: CallTo<PutResource>) -> Reply<PutResource> {
    let PutResource(org) = call.path();
    let (CreateResource { name, nice_id, full_domain, domain_id, subdomain, http, enabled, access }, more) =
        call.body_with(|fields| pangolin::new_resource(fields, &call.state, &org))?;
    if http == Some(false) {
        return Err(ApiFailure::invalid("invalid value false of http: only HTTP resources are supported")
            .field("http"));
    }
    let (domain, host) = domain_and_host(call.view(), &org, full_domain, domain_id, subdomain.as_deref())?;
    let mut spec = ResourceSpec { nice_id, ..ResourceSpec::new(org, domain, host) };
    assign(&mut spec.name, &name);
    assign(&mut spec.enabled, &enabled);
    if let Some(more) = &more {
        more.apply(&call, &Key::Resource(ResourceId(0)), &mut spec)?;
    }
    if access == Some(AccessMode::Public) {
        spec.access = AccessSpec::public();
    }
    let changed = call.create_object(|id| Key::Resource(ResourceId(id)), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::Resource(id) => Some(*id),
        _ => None,
    })?;
    let resource = render(&changed.state, call.view_of(&changed).resource(id)?);
    let host = &resource.full_domain;
    let is_unchosen = access.is_none() && more.is_none();
    let closed = is_unchosen.then(|| {
        let command = format!("access set {} --public", shell_word(host));
        Warning::new(
            format!("nobody has access to {host} yet"),
            Remedy::new("admit everyone", command, Page::Access { resource: id }),
        )
    });
    let message = format!("resource {host} created with id {id}");
    Ok(ApiResponse::new(changed.revision, message, resource).with_warnings(closed))
}

/// The domain and the full name of a new resource.
pub(super) fn domain_and_host(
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
                    .remedy(remedies::add_domain(Some(org)))),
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
    let is_found = pangolin::search(&call);
    let matches = |one: &record::Resource| {
        is_found(&[&one.name, one.nice_id.as_str()]) || one.names().any(|host| is_found(&[host.as_str()]))
    };
    let resources = call.state.resources().values().filter(|one| one.org == org && matches(one));
    let render = |resource| render_for(call.view(), resource);
    let (resources, pagination) = call.list(resources, |resource| resource.id, render)?;
    let message = format!("resources of org {org}");
    Ok(ApiResponse::new(call.state.revision(), message, ResourceList { resources, pagination }))
}

async fn show_by_name(call: CallTo<GetResourceByName>) -> Reply<GetResourceByName> {
    let GetResourceByName(org, name) = call.path();
    let found =
        call.state.resources().values().find(|resource| resource.nice_id == name && resource.org == org);
    let missing = || {
        ApiFailure::new(Code::NotFound, format!("there is no application {name} in the organisation {org}"))
    };
    let resource = detailed(call.view(), found.ok_or_else(missing)?.id)?;
    Ok(ApiResponse::new(call.state.revision(), format!("resource {}", resource.resource_id), resource))
}

async fn show(call: CallTo<GetResource>) -> Reply<GetResource> {
    let GetResource(id) = call.path();
    let resource = detailed(call.view(), id)?;
    Ok(ApiResponse::new(call.state.revision(), format!("resource {id}"), resource))
}

async fn update(call: CallTo<PostResource>) -> Reply<PostResource> {
    let PostResource(id) = call.path();
    let (update, more) = call.body_with(ResourceChange::read)?;
    let key = Key::Resource(id);
    let patch = patch_of(update, more.as_ref())?;
    let change = |state: &ClusterState| {
        let before = state.resource_spec(id).ok_or_else(|| ApiFailure::not_found(&key.object()))?;
        let mut resource = before.clone();
        let mut batch = Batch::default();
        call.patch_spec(&mut resource, &patch)?;
        more.iter().try_for_each(|more| more.apply(&call, &key, &mut resource))?;
        resource.prepare(&key, Some(before))?;
        more.iter().try_for_each(|more| more.pass_on_names(state, id, &resource, &mut batch))?;
        batch.put(state, key.clone(), &resource.into());
        Ok(batch)
    };
    let changed = call.write(&key, change).await?;
    call.warn_about(&changed, &key, &patch);
    Ok(ApiResponse::new(
        changed.revision,
        format!("{} updated", call.view_of(&changed).name(&key)),
        detailed(call.view_of(&changed), id)?,
    ))
}

fn detailed(view: View<'_>, id: ResourceId) -> Result<Resource, ApiFailure> {
    Ok(Resource { settings: view.settings(&Key::Resource(id)).ok(), ..render_for(view, view.resource(id)?) })
}

async fn remove(call: CallTo<DeleteResource>) -> Reply<DeleteResource> {
    let DeleteResource(id) = call.path();
    let changed = call.delete(Key::Resource(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("{} deleted", call.name(&Key::Resource(id)))))
}

/// Viewers don't get the values of header fields, which often are credentials for the target.
fn render_for(view: View<'_>, resource: &record::Resource) -> Resource {
    let mut shown = render(view.state, resource);
    if !view.can_change(&Key::Resource(resource.id)) {
        let fields = shown.request_headers.iter_mut().chain(&mut shown.response_headers);
        fields.for_each(|field| field.value = STORED.to_owned());
    }
    shown
}

pub(super) fn render(state: &ClusterState, resource: &record::Resource) -> Resource {
    let base = state.domains().get(&resource.domain).map(|domain| domain.name.as_str()).unwrap_or_default();
    let front = resource.host.as_str().strip_suffix(base).map(|front| front.trim_end_matches('.'));
    let spec = state.resource_spec(resource.id).cloned();
    let spec = spec
        .unwrap_or_else(|| ResourceSpec::new(resource.org.clone(), resource.domain, resource.host.clone()));
    let redirects = spec.redirects.into_iter().map(|redirect| Redirect {
        path: redirect.path,
        path_match_type: redirect.path_match_type,
        to: redirect.to,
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
        aliases: resource.aliases.iter().cloned().collect(),
        only_redirects: state.only_redirect(resource.id).is_some(),
        enabled: resource.enabled,
        target_ids: state.targets_of(resource.id).map(|target| target.id).collect(),
        created_at: resource.created_at.into(),
        answers: spec.answers,
        balancing: spec.balancing,
        request_log: spec.request_log,
        compression: spec.compression,
        settings: None,
        middlewares: spec.middlewares,
        maintenance: Maintenance::new(spec.maintenance, access::now()),
        network_addresses: spec.network.as_ref().map(|network| network.addresses.to_string()),
        only_ports: state.has_only_ports(resource),
        private_ports: spec.private_ports.keys().map(ToString::to_string).collect(),
        ports: spec.ports.keys().map(ToString::to_string).collect(),
        request_headers: spec.request_headers,
        response_headers: spec.response_headers,
        redirects: redirects.collect(),
        access: access::mode(state, resource.id),
    }
}
