//! Keeps an organisation from learning which names the others use.
//!
//! A batch that claims a name outside the domains of its organisation is always refused. But the first refusal of `apply` depends on
//! whether another organisation uses this name, and it can't change, because the state stores it. So previews, which precede each
//! proposal of the API, replace it with a refusal that depends only on the organisation's own objects.

use std::collections::BTreeSet;

use super::OwnNames;
use crate::{
    model::{
        Action, Actor, BatchRefusal, Body, Command, DomainSpec, Fault, Key, Kind, Operation, Refusal,
        ResourceSpec, Spec, is_new_id,
    },
    state::{ClusterState, relations::with_parents, rights::Rights},
    values::{HostName, Slug},
};

/// Returns what the actor of a command can learn about its refusal.
pub(in crate::state) fn refusal_for_actor(
    state: &ClusterState,
    command: &Command,
    refusal: Refusal,
) -> Refusal {
    let Body::Batch(batch) = &command.body else { return refusal };
    let orgs = limited_to(state, &command.cause.actor);
    if orgs.is_empty() {
        return refusal;
    }
    let domains = state.domains().values().filter(|domain| orgs.contains(&domain.org));
    let domains = domains.map(|domain| (&domain.org, domain.name.as_str())).collect();
    let claims = NameClaims { state, orgs: &orgs, domains };
    // A refused domain is the cause for the names below it.
    let of_kind = |kind: Kind| batch.changes().filter(move |operation| operation.key.kind() == kind);
    let mut operations = of_kind(Kind::Domain).chain(of_kind(Kind::Resource));
    operations.find_map(|operation| claims.refusal_of(operation)).map_or(refusal, Refusal::Batch)
}

/// Returns the organisations of an actor. It is empty for an actor that can read all of them.
fn limited_to(state: &ClusterState, actor: &Actor) -> BTreeSet<Slug> {
    if let Actor::Connector(site) = actor {
        return state.sites().get(site).map(|site| site.org.clone()).into_iter().collect();
    }
    let rights = Rights::of(state, actor);
    if rights.cluster.is_some() { BTreeSet::new() } else { rights.orgs.into_keys().collect() }
}

struct NameClaims<'a> {
    state: &'a ClusterState,
    orgs: &'a BTreeSet<Slug>,
    /// Their domains before the batch. They can only add domains below these.
    domains: BTreeSet<(&'a Slug, &'a str)>,
}

impl NameClaims<'_> {
    fn is_foreign(&self, org: &Slug, name: &HostName) -> bool {
        self.orgs.contains(org)
            && !with_parents(name.as_str()).any(|above| self.domains.contains(&(org, above)))
    }

    fn refusal_of(&self, Operation { key, action, .. }: &Operation) -> Option<Box<BatchRefusal>> {
        let Action::Put { settings, .. } = action else { return None };
        let json: serde_json::Value = serde_json::from_str(settings).ok()?;
        match Spec::from_json(key.kind(), &json).ok()? {
            Spec::Domain(domain) => self.of_domain(key, &domain),
            Spec::Resource(resource) => self.of_resource(key, &resource),
            _ => None,
        }
    }

    fn of_domain(&self, key: &Key, domain: &DomainSpec) -> Option<Box<BatchRefusal>> {
        let name = &domain.base_domain;
        if !self.is_foreign(&domain.org_id, name) {
            return None;
        }
        let fault = match OwnNames::of(self.state).claimed_by(name, None) {
            Some(needed) => Fault::ClusterName(name.to_string(), needed.clone()),
            None => Fault::NoParentDomain(domain.org_id.clone(), name.clone()),
        };
        Some(BatchRefusal::new(key, "baseDomain", fault))
    }

    fn of_resource(&self, key: &Key, resource: &ResourceSpec) -> Option<Box<BatchRefusal>> {
        let org = &resource.org_id;
        let name = resource.names().find(|name| self.is_foreign(org, name))?;
        let id = resource.domain_id;
        let fault = match self.state.domains().get(&id).filter(|domain| domain.org == *org) {
            None if !is_new_id(id.0) => {
                return Some(BatchRefusal::new(key, "domainId", Fault::Missing(Key::Domain(id))));
            }
            Some(domain) if *name == resource.full_domain => {
                Fault::Outside(name.to_string(), Some(domain.name.clone()))
            }
            _ => Fault::OutsideOrg(org.clone(), name.clone()),
        };
        Some(BatchRefusal::new(key, resource.field_of(name), fault))
    }
}
