//! The rights of organisations for retired commands, and at feature level 2.

use crate::{
    model::{
        Actor, Body, Command, Limits, Refusal,
        cluster::tunnels::TunnelsChange,
        legacy::{Action, CatalogChange, RetiredBody, RetiredDns, RoutingChange, TrafficChange},
        record::{KeyScope, RecordData},
        traffic::PortKind,
    },
    state::{ClusterState, tenancy::OwnNames},
    values::Slug,
};

/// Returns the change of the catalog in a command, with or without settings.
fn catalog_change(body: &RetiredBody) -> Option<&CatalogChange> {
    match body {
        RetiredBody::Catalog(change) => Some(change),
        RetiredBody::Object(change) => match &change.action {
            Action::Catalog(change) | Action::Create(change, _) => Some(change),
            Action::Update(..) => None,
        },
        _ => None,
    }
}

/// Returns the organisation for which a command of feature level 2 was proposed. `None` for the cluster and its
/// administrators.
pub(crate) fn org_of_key(state: &ClusterState, command: &Command) -> Result<Option<Slug>, Refusal> {
    if matches!(&command.body, Body::Tunnels(change) if matches!(**change, TunnelsChange::SiteProvisioned { .. }))
    {
        return Ok(None);
    }
    let Actor::ApiKey(id) = &command.cause.actor else { return Ok(None) };
    match state.api_keys().get(id).map(|key| &key.scope) {
        Some(KeyScope::Cluster) => Ok(None),
        Some(KeyScope::Org(org)) => Ok(Some(org.clone())),
        None if matches!(
            command.body,
            Body::Retired(RetiredBody::Catalog(_))
                | Body::Dns(_)
                | Body::Certificates(_)
                | Body::Retired(RetiredBody::Traffic(_))
                | Body::Tunnels(_)
                | Body::Retired(RetiredBody::Routing(_))
                | Body::Access(_)
                | Body::Account(_)
                | Body::Identity(_)
                | Body::People(_)
                | Body::Devices(_)
                | Body::Retired(RetiredBody::Object(_))
                | Body::Batch(_)
        ) =>
        {
            Err(Refusal::Forbidden(format!("the API key {id} was deleted")))
        }
        None => Ok(None),
    }
}

/// Checks whether an organisation can use the names and ports in a command.
pub(in crate::state) fn check_claims(
    state: &ClusterState,
    own: &OwnNames,
    org: &Slug,
    body: &RetiredBody,
) -> Result<(), Refusal> {
    if let Some(change) = catalog_change(body) {
        return match change {
            CatalogChange::DomainCreated { name, .. } => {
                own.check(name, None)?;
                let assigned = |domain: &crate::model::record::Domain| {
                    domain.org == *org && name.is_within(&domain.name)
                };
                if state.domains().values().any(assigned) {
                    return Ok(());
                }
                Err(Refusal::Forbidden(format!(
                    "org {org} has no domain above {name}: an administrator of the cluster can add it, with \
                     `pangolinctl domain create {name} --org {org}`"
                )))
            }
            CatalogChange::ResourceCreated { host, .. } => own.check(host, None),
            CatalogChange::RecordSetSet { name, kind, .. } => own.check(name, Some(*kind)),
            _ => Ok(()),
        };
    }
    match body {
        RetiredBody::Traffic(change) => match &**change {
            TrafficChange::PortOpened { resource, kind, .. }
                if state.port_spec(*resource, *kind).is_none() =>
            {
                check_port(state, org, *kind)
            }
            _ => Ok(()),
        },
        RetiredBody::Routing(change) if matches!(**change, RoutingChange::ProxySet { .. }) => {
            Err(Refusal::Forbidden("only administrators of the cluster can trust proxies".to_owned()))
        }
        _ => Ok(()),
    }
}

pub(in crate::state) fn check_dns_claims(
    state: &ClusterState,
    own: &OwnNames,
    change: &RetiredDns,
) -> Result<(), Refusal> {
    match change {
        RetiredDns::RecordAdded { name, data, .. } => own.check(name, Some(data.kind())),
        RetiredDns::RecordRemoved { name, kind, .. } => own.check(name, Some(*kind)),
        RetiredDns::RecordsImported { zone, replace, sets } => {
            let kind = |set: &crate::model::record::RecordSet| set.data.first().map(RecordData::kind);
            sets.iter().try_for_each(|(name, set)| own.check(name, kind(set)))?;
            let replaced = state.record_sets().keys().filter(|(name, _)| *replace && name.is_within(zone));
            replaced.into_iter().try_for_each(|(name, kind)| own.check(name, Some(*kind)))
        }
        RetiredDns::SecondarySet { zone, .. } => own.check(zone, None),
        RetiredDns::PolicySet { .. } | RetiredDns::RegionSet { .. } => Ok(()),
    }
}

fn check_port(state: &ClusterState, org: &Slug, kind: PortKind) -> Result<(), Refusal> {
    let Limits { first_port, last_port, .. } = state.limits_of(org);
    match kind {
        PortKind::Tcp(port) | PortKind::Udp(port) if !(first_port..=last_port).contains(&port) => {
            Err(Refusal::Forbidden(format!(
                "org {org} can open the ports {first_port} to {last_port}, not {kind}: an administrator of the \
                 cluster can change that, with `pangolinctl org limits {org} --port-range`"
            )))
        }
        _ => Ok(()),
    }
}
