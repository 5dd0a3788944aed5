//! Counts the objects of an organisation and their parts. Earlier versions count the same, so this must not change.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;

use super::Usage;
use crate::{
    model::{
        AccessSpec, Key, ResourceSpec, Spec,
        record::{KeyScope, RecordData, Resource},
    },
    state::{ClusterState, TargetsByResource},
    values::{HostName, ResourceId, Slug, feature},
};

/// Number of bytes that count as one object.
pub(super) const UNIT: usize = 512;

/// A resource, its settings, and the number of its targets.
type CountedResource<'a> = (&'a Resource, Option<&'a ResourceSpec>, usize);

/// Returns the number of objects of an organisation, without their [sizes](super::sizes).
pub(super) fn usage(state: &ClusterState, org: &Slug) -> Usage {
    // Each resource has settings, and both are sorted by ID.
    let (targets, mut specs) = (TargetsByResource::new(state), state.resource_specs());
    let own = state.resources().values().filter(|resource| resource.org == *org).map(|resource| {
        let spec = specs.find(|(id, _)| *id == resource.id).map(|(_, spec)| spec);
        (resource, spec, targets.of(resource.id).count())
    });
    let (counted, domains) = (count(state, org, own), domains_of(state, org));
    let of_org = |name: &str| {
        let parents = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
        std::iter::once(name).chain(parents).any(|name| domains.contains(name))
    };
    let sets =
        state.record_sets().iter().filter(|((name, _), _)| !domains.is_empty() && of_org(name.as_str()));
    let records: u64 = sets.flat_map(|(_, set)| &set.data).map(weight).sum();
    Usage { objects: counted.objects + records, ..counted }
}

/// Returns false if it is certain that no number of [`usage`] is higher in `after`. It only reads the changed resources.
pub(super) fn might_grow(before: &ClusterState, after: &ClusterState, org: &Slug) -> bool {
    if !before.domains().ptr_eq(after.domains()) || !before.record_sets().ptr_eq(after.record_sets()) {
        return true;
    }
    let mut changed = BTreeSet::<ResourceId>::new();
    for change in before.spec_changes(after) {
        if let Key::Resource(id) = change.key {
            changed.insert(*id);
        }
    }
    for item in before.targets().diff(after.targets()) {
        match item {
            DiffItem::Add(_, target) | DiffItem::Remove(_, target) => changed.extend([target.resource]),
            DiffItem::Update { old: (_, old), new: (_, new) } => changed.extend([old.resource, new.resource]),
        }
    }
    let [was, now] = [before, after].map(|state| {
        let own = changed.iter().filter_map(|id| state.resources().get(id)).filter(|one| one.org == *org);
        count(state, org, own.map(|one| (one, state.resource_spec(one.id), state.targets_of(one.id).count())))
    });
    now.objects > was.objects
        || now.ports > was.ports
        || now.provisioning_keys > was.provisioning_keys
        || now.certificates > was.certificates
}

fn domains_of<'a>(state: &'a ClusterState, org: &Slug) -> BTreeSet<&'a str> {
    state.domains().values().filter(|domain| domain.org == *org).map(|domain| domain.name.as_str()).collect()
}

/// Counts these resources, and all other objects of the organisation except DNS records.
fn count<'a>(
    state: &ClusterState,
    org: &Slug,
    resources: impl Iterator<Item = CountedResource<'a>>,
) -> Usage {
    let domains = domains_of(state, org);
    // Each domain has a certificate with a wildcard. Resources more than one level below it need their own
    // certificates.
    let below =
        |host: &HostName| host.as_str().split_once('.').is_some_and(|(_, parent)| domains.contains(parent));
    let (mut objects, mut ports, mut apart) = (0, 0, 0);
    for (resource, spec, targets) in resources {
        objects += 1 + targets as u64;
        if let Some(spec) = spec {
            ports += spec.ports.len() as u64;
            objects += resource_weight(spec);
        }
        apart += u64::from(!below(&resource.host) && !domains.contains(resource.host.as_str()));
    }
    let is_own = |id| state.resources().get(id).is_some_and(|resource| resource.org == *org);
    let access_keys = state.accesses().keys.values().filter(|key| is_own(&key.resource)).count();
    let scope = KeyScope::Org(org.clone());
    let sites = state.sites().values().filter(|site| site.org == *org).count();
    let roles = state.roles().values().filter(|role| role.org == *org).count();
    let api_keys = state.api_keys().values().filter(|key| key.scope == scope).count();
    let provisioning_keys = state.tunnels().provisioning_keys.values().filter(|key| key.org == *org).count();
    // Nodes with an earlier version do not count them.
    let subjects =
        if state.feature_level() >= feature::THIRD { state.identity().subjects_of(org) } else { 0 };
    Usage {
        objects: objects + (access_keys + sites + roles + api_keys + subjects + domains.len()) as u64,
        ports,
        provisioning_keys: provisioning_keys as u64,
        certificates: apart + domains.len() as u64,
    }
}

/// Returns how much an object counts at least, with its parts.
pub(super) fn parts(spec: &Spec) -> u64 {
    match spec {
        Spec::Resource(resource) => 1 + resource_weight(resource),
        Spec::RecordSet(set) => set.values.len() as u64,
        _ => 1,
    }
}

fn resource_weight(spec: &ResourceSpec) -> u64 {
    let headers = spec.request_headers.iter().chain(&spec.response_headers).map(|field| field.value.len());
    let redirects = spec.redirects.iter().map(|redirect| redirect.to.len());
    headers.chain(redirects).map(units).sum::<u64>() + access_weight(&spec.access)
}

fn access_weight(settings: &AccessSpec) -> u64 {
    let rules: u64 = settings.rules.iter().map(|rule| units(rule.len())).sum();
    rules + (settings.basic.len() + settings.origins.len() + settings.guests.len()) as u64
}

fn weight(data: &RecordData) -> u64 {
    let bytes = match data {
        RecordData::Txt(bytes) | RecordData::Other(_, bytes) => bytes.len(),
        _ => 0,
    };
    units(bytes)
}

fn units(bytes: usize) -> u64 {
    1 + (bytes / UNIT) as u64
}
