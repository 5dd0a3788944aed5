//! The objects of an organisation that manifests can contain.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};

use crate::{
    model::{
        Key, Kind, Spec,
        record::{Digest, Domain},
    },
    state::ClusterState,
    values::{CollectMap, Slug},
};

/// Returns the manifest to which an object belongs.
#[must_use]
pub fn manifest_of(spec: &Spec) -> Option<&Slug> {
    match spec {
        Spec::Role(role) => role.manifest.as_ref(),
        Spec::Site(site) => site.manifest.as_ref(),
        Spec::Domain(domain) => domain.manifest.as_ref(),
        Spec::RecordSet(set) => set.manifest.as_ref(),
        Spec::Resource(resource) => resource.manifest.as_ref(),
        _ => None,
    }
}

/// Returns a name and all names above it, the longest first.
pub(super) fn with_parents(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once(name).chain(name.match_indices('.').map(|(at, _)| &name[at + 1..]))
}

pub(super) struct Inventory<'a> {
    state: &'a ClusterState,
    /// The domains of all organisations.
    domains: BTreeMap<&'a str, &'a Domain>,
    /// The roles, domains, record sets, sites and resources of the organisation.
    pub(super) objects: Vec<(&'a Key, &'a Spec)>,
}

impl<'a> Inventory<'a> {
    pub(super) fn of(state: &'a ClusterState, org: &Slug) -> Self {
        Self::new(state, org, &mut state.domains().values(), &mut state.specs().iter())
    }

    /// Returns an inventory that has only these objects. They must include the domains above their record sets.
    pub(super) fn of_keys(state: &'a ClusterState, org: &Slug, keys: &BTreeSet<Key>) -> Self {
        let mut domains = keys.iter().filter_map(|key| match key {
            Key::Domain(id) => state.domains().get(id),
            _ => None,
        });
        let mut objects = keys.iter().filter_map(|key| state.specs().get_key_value(key));
        Self::new(state, org, &mut domains, &mut objects)
    }

    fn new(
        state: &'a ClusterState,
        org: &Slug,
        domains: &mut dyn Iterator<Item = &'a Domain>,
        objects: &mut dyn Iterator<Item = (&'a Key, &'a Spec)>,
    ) -> Self {
        let domains = domains.map(|domain| (domain.name.as_str(), domain)).collect_map();
        let mut inventory = Self { state, domains, objects: Vec::new() };
        let is_own = |(key, spec): &(&Key, &Spec)| match key {
            Key::RecordSet(name, _) => inventory.domain_of(name.as_str()).is_some_and(|of| of.org == *org),
            _ => {
                matches!(key.kind(), Kind::Role | Kind::Site | Kind::Domain | Kind::Resource)
                    && spec.org() == Some(org)
            }
        };
        inventory.objects = objects.filter(is_own).collect();
        inventory
    }

    /// Returns the longest domain that contains a name.
    pub(super) fn domain_of(&self, name: &str) -> Option<&'a Domain> {
        with_parents(name).find_map(|name| self.domains.get(name).copied())
    }

    /// Returns the objects of a manifest, without targets.
    pub(super) fn members(&self, manifest: &Slug) -> impl Iterator<Item = (&'a Key, &'a Spec)> {
        self.objects.iter().copied().filter(move |(_, spec)| manifest_of(spec) == Some(manifest))
    }

    /// Returns the objects of a manifest and some others, with their targets and the sites of these.
    pub(super) fn involved(&self, manifest: &Slug, others: &BTreeSet<Key>) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        for key in self.members(manifest).map(|(key, _)| key).chain(others) {
            keys.insert(key.clone());
            if let Key::Resource(id) = key {
                let targets = self.state.targets_of(*id);
                keys.extend(targets.flat_map(|target| [Key::Target(target.id), Key::Site(target.site)]));
            }
        }
        keys
    }
}

/// Returns a digest of the settings of some objects.
pub(super) fn tag_of(state: &ClusterState, keys: &BTreeSet<Key>) -> Digest {
    let mut digest = Sha256::new();
    for (key, spec) in keys.iter().filter_map(|key| Some((key, state.spec(key)?))) {
        digest.update(format!("{key}\n"));
        digest.update(spec.tag().0);
    }
    Digest(digest.finalize().into())
}

/// Returns a value that changes with each setting of the objects of a manifest, and of the sites that they use.
#[must_use]
pub fn tag(state: &ClusterState, org: &Slug, manifest: &Slug) -> Digest {
    tag_of(state, &Inventory::of(state, org).involved(manifest, &BTreeSet::new()))
}
