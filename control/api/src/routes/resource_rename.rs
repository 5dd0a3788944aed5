//! Another host name for a resource.

use pangolin_core::{
    ClusterState, HostName, Object, ResourceId,
    model::{AccessSpec, Batch, Key, RedirectSpec, ResourceSpec, Spec, routing::PathMatch},
};
use pangolin_wire::{RenameResource, endpoints::PostResourceRename};

use super::{
    resource::{domain_and_host, render},
    site::port_suffix,
};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    settings::assign,
};

pub(super) async fn rename(call: CallTo<PostResourceRename>) -> Reply<PostResourceRename> {
    let PostResourceRename(id) = call.path();
    let RenameResource { full_domain, name, nice_id, redirect } = call.body()?;
    let key = Key::Resource(id);
    let org = &call.view().resource(id)?.org;
    let (domain_id, host) = domain_and_host(call.view(), org, Some(full_domain), None, None)?;
    let edit = |state: &ClusterState| {
        let old = state.resource_spec(id).ok_or_else(|| ApiFailure::not_found(&Object::Resource(id)))?;
        let mut new = ResourceSpec { domain_id, full_domain: host.clone(), ..old.clone() };
        assign(&mut new.name, &name);
        if new.name == old.full_domain.as_str() {
            new.name = host.to_string();
        }
        new.nice_id = nice_id.clone().or(new.nice_id);
        let mut batch = Batch::default();
        let mut changes = vec![(key.clone(), Spec::from(new))];
        if redirect && host != old.full_domain {
            changes.push((Key::Resource(ResourceId(batch.new_id())), redirecting(state, old, &host)?.into()));
        }
        for (key, mut spec) in changes {
            spec.prepare(&key, state.spec(&key))?;
            batch.put(state, key, &spec);
        }
        if let Some(earlier) = earlier_redirect(state, old, &host).filter(|earlier| *earlier != id) {
            batch.delete(state, Key::Resource(earlier));
        }
        Ok(batch)
    };
    let changed = call.propose_from_latest(&key, edit).await?;
    let resource = render(&changed.state, call.view_of(&changed).resource(id)?);
    let manifest = changed.state.resource_spec(id).and_then(|spec| spec.manifest.as_ref());
    let warning = manifest.map(|name| {
        format!("also change its host in the manifest {name}, or the next `apply` fails or reverts this")
    });
    Ok(ApiResponse::new(
        changed.revision,
        format!("resource {} now has the host name {host}", resource.nice_id),
        resource,
    )
    .with_warnings(warning))
}

/// The status is temporary, because browsers would remember a permanent one if the resource gets its old name back.
fn redirect_to(state: &ClusterState, host: &HostName) -> Vec<RedirectSpec> {
    let to = format!("https://{host}{}/", port_suffix(state));
    vec![RedirectSpec {
        path: "/".to_owned(),
        path_match_type: PathMatch::Prefix,
        to,
        status: 307,
        keep_path: true,
    }]
}

/// Returns the resource that takes over the old name.
fn redirecting(
    state: &ClusterState,
    old: &ResourceSpec,
    host: &HostName,
) -> Result<ResourceSpec, ApiFailure> {
    let refused = |reason: &str| Err(ApiFailure::invalid(reason).field("redirect"));
    if host.is_wildcard() {
        return refused("a redirect can't lead to a wildcard: rename the resource without one");
    }
    if old.origin.is_some() {
        return refused(
            "a site manages this resource, and would lose its name: rename it in the blueprint or the labels",
        );
    }
    let usual = ResourceSpec::new(old.org_id.clone(), old.domain_id, old.full_domain.clone());
    Ok(ResourceSpec {
        enabled: old.enabled,
        request_log: old.request_log,
        access: AccessSpec::public(),
        redirects: redirect_to(state, host),
        ..usual
    })
}

/// Returns the resource that an earlier rename has left at `host`, if it still only redirects to this one.
fn earlier_redirect(state: &ClusterState, resource: &ResourceSpec, host: &HostName) -> Option<ResourceId> {
    let found =
        state.resources().values().find(|found| found.host == *host && found.org == resource.org_id)?.id;
    let only_redirects = state.resource_spec(found)?.redirects == redirect_to(state, &resource.full_domain);
    (only_redirects && state.targets_of(found).next().is_none()).then_some(found)
}
