//! Domains.

use pangolin_core::{
    ClusterState, DomainId, HostName, Object, Slug,
    decide::certificates::imported_without_domain,
    model::{
        DomainSpec, Key,
        problems::{Page, Remedy},
        record,
    },
    state::zones::served_below,
};
use pangolin_wire::{
    CreateDomain, Domain, DomainList,
    endpoints::{DeleteDomain, GetDomain, GetDomains, PutDomain},
};

use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
    warning::Warning,
    write::AppliedChange,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(remove);
}

async fn create(call: CallTo<PutDomain>) -> Reply<PutDomain> {
    let PutDomain(org) = call.path();
    let CreateDomain { base_domain: name } = call.body()?;
    let spec = DomainSpec::new(org.clone(), name.clone());
    let result = call.create_object(|id| Key::Domain(DomainId(id)), spec.into()).await;
    let changed = result.map_err(|failure| with_remedy(failure, call.view(), &org, &name))?;
    let id = changed.created(|object| match object {
        Object::Domain(id) => Some(*id),
        _ => None,
    })?;
    let domain = render(call.view_of(&changed).domain(id)?);
    let name = &domain.base_domain;
    let warning = known_records(&call.state, name);
    let message = format!("domain {name} created with id {id}");
    Ok(ApiResponse::new(changed.revision, message, domain).with_warnings(warning))
}

/// Adds a hint if a new domain overlaps with another one. It names that domain only if the caller has access to it.
fn with_remedy(failure: ApiFailure, view: View<'_>, org: &Slug, name: &HostName) -> ApiFailure {
    let overlaps = |other: &&record::Domain| {
        other.name == *name
            || (other.org != *org && (other.name.is_within(name) || name.is_within(&other.name)))
    };
    let found = view.state.domains().values().find(overlaps);
    let Some(other) = found.filter(|_| failure.reason == Some("exists")) else { return failure };
    if other.org == *org {
        return failure.hint(format!(
            "The organisation {org} already has this domain, so you can publish names in it."
        ));
    }
    let rule = "The domains of two organisations can't overlap";
    failure.hint(match view.domain(other.id) {
        Ok(_) => format!(
            "{rule}, and {} belongs to {}. Use another domain, or publish the names in that organisation.",
            other.name, other.org
        ),
        Err(_) => format!("{rule}. Use another domain, or ask an administrator of the cluster."),
    })
}

/// Warns about the records that a new domain inherits.
pub(super) fn known_records(before: &ClusterState, name: &HostName) -> Option<Warning> {
    let known = before.record_sets().keys().filter(|(owner, _)| owner.is_within(name)).count();
    (known > 0 && served_below(before, name).is_none()).then(|| {
        let check =
            Remedy::new("check them", format!("dns record list {name}"), Page::Domain { name: name.clone() });
        Warning::new(format!("{name} already has {known} record sets"), check)
    })
}

async fn list(call: CallTo<GetDomains>) -> Reply<GetDomains> {
    let GetDomains(org) = call.path();
    let domains = call.state.domains().values().filter(|domain| domain.org == org);
    let (domains, pagination) = call.list(domains, |domain| domain.id, render)?;
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("domains of org {org}"),
        DomainList { domains, pagination },
    ))
}

async fn show(call: CallTo<GetDomain>) -> Reply<GetDomain> {
    let GetDomain(id) = call.path();
    Ok(ApiResponse::new(call.state.revision(), format!("domain {id}"), render(call.view().domain(id)?)))
}

async fn remove(call: CallTo<DeleteDomain>) -> Reply<DeleteDomain> {
    let DeleteDomain(id) = call.path();
    let changed = call.delete(Key::Domain(id)).await?;
    let warning = deleted_with_it(&call.state, &changed);
    Ok(ApiResponse::without_data(changed.revision, format!("{} deleted", call.name(&Key::Domain(id))))
        .with_warnings(warning))
}

fn render(domain: &record::Domain) -> Domain {
    Domain {
        domain_id: domain.id,
        org_id: domain.org.clone(),
        base_domain: domain.name.clone(),
        created_at: domain.created_at.into(),
    }
}

/// Warns about record sets and imported certificates that a request has deleted without naming them, and about
/// connections to DNS providers that it leaves behind.
pub(super) fn deleted_with_it(before: &ClusterState, changed: &AppliedChange) -> Vec<Warning> {
    let changes = before.spec_changes(&changed.state);
    let record_sets =
        changes.filter(|change| matches!(change.key, Key::RecordSet(..)) && change.after.is_none()).count();
    let unused = |state| imported_without_domain(before, state).count();
    let certificates = unused(&changed.state).saturating_sub(unused(before));
    let deleted = [("record sets", record_sets), ("imported certificates", certificates)];
    let warning = |(what, count)| {
        let revision = changed.revision;
        Warning::new(
            format!("deleted {what}: {count}"),
            Remedy::new("get them back", format!("undo {revision}"), Page::Undo { revision }),
        )
    };
    let has_domain = |state: &ClusterState, zone: &HostName| {
        state.domains().values().any(|domain| domain.name == *zone)
            || state.setup().own_zones().any(|own| own == zone)
    };
    let zones = changed.state.dns_providers().map(|one| one.zone);
    let connections =
        zones.filter(|zone| has_domain(before, zone) && !has_domain(&changed.state, zone)).map(|zone| {
            let page = Page::DisconnectDnsProvider { zone: zone.clone() };
            Warning::new(
                format!("the cluster still writes the records of {zone}"),
                Remedy::new("end that", format!("dns provider disconnect {zone}"), page),
            )
        });
    deleted.into_iter().filter(|(_, count)| *count > 0).map(warning).chain(connections).collect()
}
