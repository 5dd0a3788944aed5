//! Plans a manifest for a few of its objects, at a cost that does not depend on the others.
//!
//! The settings of an object follow from its own entry, and from the sites and domains that this entry names. So the
//! usual planner gets a document and an inventory that contain only these. If that is not enough, for example because
//! the object takes over the host name of another one, the whole manifest is planned.

use std::collections::BTreeSet;

use serde_json::json;

use super::{
    Manifest, PlanOptions, Services,
    inventory::{Inventory, with_parents},
    plan::{draft, plan},
    read::{DomainEntry, Entry, NamedEntry},
};
use crate::{
    access::principal::Principal,
    model::{Batch, Key, Kind},
    state::ClusterState,
    values::UserId,
};

/// Most passes over the document that follow `renamed_from` from one entry to the next.
const RENAME_PASSES_MAX: usize = 4;

/// Returns a batch that has the same effect on `objects` as that of [`plan()`]. It can omit all other objects, and the
/// mistakes in their entries. `None`: the manifest does not fit this state.
#[must_use]
pub fn batch_for_objects(
    state: &ClusterState,
    manifest: &Manifest,
    principal: &Principal,
    options: PlanOptions,
    services: &dyn Services,
    objects: &BTreeSet<Key>,
) -> Option<Batch> {
    let of_part = || {
        let part = Part::around(state, manifest, objects)?;
        // Whether many objects are deleted is a property of the whole manifest.
        let options = PlanOptions { delete_many: true, ..options };
        let document = part.document(manifest);
        let inventory = Inventory::of_keys(state, &manifest.org, &part.keys(state, manifest));
        let batch = draft(state, &document, inventory, principal, options, services).ok()?.batch;
        // The IDs of new roles, sites and domains depend on the other new objects, and settings contain these IDs.
        let creates_reference = batch.changes().any(|operation| {
            operation.expected.is_none()
                && matches!(operation.key.kind(), Kind::Role | Kind::Site | Kind::Domain)
        });
        let is_accepted = || {
            batch.changes().next().is_none()
                || state.preview_settings(&batch, principal.actor.clone()).is_ok()
        };
        let is_complete = !creates_reference && is_accepted();
        is_complete.then_some(batch)
    };
    of_part().or_else(|| Some(plan(state, manifest, principal, options, services).ok()?.batch))
}

/// The objects to plan. Names apply to both the document and the state.
#[derive(Default)]
struct Part {
    resources: BTreeSet<String>,
    /// The names of sites and domains, among words that name nothing.
    words: BTreeSet<String>,
    record_sets: BTreeSet<Key>,
    /// The users whose roles are planned. The roles themselves are always included, because their names can be any text.
    people: BTreeSet<UserId>,
    has_org: bool,
}

impl Part {
    /// Returns the part with these objects and all that they can refer to. `None`: the whole manifest is needed.
    fn around(state: &ClusterState, manifest: &Manifest, objects: &BTreeSet<Key>) -> Option<Self> {
        if manifest.of_site.is_some() {
            return None;
        }
        let mut part = Self::default();
        for key in objects {
            match key {
                Key::Resource(_) => part.resources.extend(state.name_of(key)),
                Key::Target(id) => {
                    let resource = state.target_spec(*id).map(|target| Key::Resource(target.resource_id));
                    part.resources.extend(resource.and_then(|resource| state.name_of(&resource)));
                }
                Key::Site(_) | Key::Domain(_) => part.add_words(&state.name_of(key).unwrap_or_default()),
                Key::RecordSet(name, _) => {
                    part.words.extend(with_parents(name.as_str()).map(str::to_owned));
                    part.record_sets.insert(key.clone());
                }
                Key::User(id) => drop(part.people.insert(*id)),
                Key::Org(_) => part.has_org = true,
                _ => {}
            }
        }
        if part.has_org {
            manifest.org_rules.iter().flatten().for_each(|rule| part.add_words(rule));
        }
        for resource in follow_renames(&manifest.resources, &mut part.resources)? {
            part.add_references(&resource.entry);
            resource.targets.iter().for_each(|target| part.add_references(target));
        }
        for site in follow_renames(&manifest.sites, &mut part.words)? {
            part.add_references(&site.entry);
        }
        // The words of a site can name further sites, whose renames must be complete too.
        follow_renames(&manifest.sites, &mut part.words)?;
        Some(part)
    }

    /// Rules contain names inside of texts, so each word of the settings counts as a possible reference.
    fn add_references(&mut self, entry: &Entry) {
        self.add_words(&json!(entry.settings).to_string());
    }

    fn add_words(&mut self, text: &str) {
        let text = text.to_lowercase();
        let words = text.split(|letter: char| !(letter.is_ascii_alphanumeric() || "-_.".contains(letter)));
        self.words.extend(words.flat_map(with_parents).map(str::to_owned));
    }

    /// Returns the entries of a document that belong to this part.
    fn document(&self, manifest: &Manifest) -> Manifest {
        let named = |entries: &[NamedEntry], names: &BTreeSet<String>| -> Vec<NamedEntry> {
            entries.iter().filter(|entry| names.contains(entry.name.as_str())).cloned().collect()
        };
        let domains = manifest.domains.iter().filter(|domain| self.words.contains(domain.name.as_str()));
        Manifest {
            org_rules: if self.has_org { manifest.org_rules.clone() } else { None },
            roles: manifest.roles.clone(),
            only_people: Some(self.people.clone()),
            domains: domains.map(|domain| self.domain(domain)).collect(),
            sites: named(&manifest.sites, &self.words),
            resources: named(&manifest.resources, &self.resources),
            ..Manifest::empty(manifest.org.clone(), manifest.name.clone())
        }
    }

    fn domain(&self, domain: &DomainEntry) -> DomainEntry {
        let records = domain.records.iter().filter(|(name, kind, _)| {
            self.words.contains(name.as_str())
                && self.record_sets.contains(&Key::RecordSet(name.clone(), *kind))
        });
        DomainEntry {
            entry: domain.entry.clone(),
            name: domain.name.clone(),
            is_managed: domain.is_managed,
            records: records.cloned().collect(),
        }
    }

    /// Returns the objects of a state that belong to this part. Domains of other organisations are included, because
    /// they decide who owns a record set.
    fn keys(&self, state: &ClusterState, manifest: &Manifest) -> BTreeSet<Key> {
        let sites = state.sites().values().filter(|site| self.words.contains(site.nice_id.as_str()));
        let domains = state.domains().values().filter(|domain| self.words.contains(domain.name.as_str()));
        let resources = self
            .resources
            .iter()
            .filter_map(|name| state.derived.index.resource_called(&manifest.org, &name.parse().ok()?));
        let mut keys = self.record_sets.clone();
        keys.extend(sites.map(|site| Key::Site(site.id)));
        keys.extend(domains.map(|domain| Key::Domain(domain.id)));
        keys.extend(resources.map(Key::Resource));
        if manifest.roles.is_some() {
            let roles = state.roles().values().filter(|role| role.org == manifest.org);
            keys.extend(roles.map(|role| Key::Role(role.id)));
        }
        keys
    }
}

/// Adds both names of each renamed entry that has one of `names`, and returns the entries with one of them. `None`: the
/// chain of renames is too long.
fn follow_renames<'a>(
    entries: &'a [NamedEntry],
    names: &mut BTreeSet<String>,
) -> Option<Vec<&'a NamedEntry>> {
    for _ in 0..RENAME_PASSES_MAX {
        let known = names.len();
        let mut found = Vec::new();
        for entry in entries {
            let own = std::iter::once(&entry.name).chain(&entry.renamed_from);
            if own.clone().any(|name| names.contains(name.as_str())) {
                names.extend(own.map(|name| name.as_str().to_owned()));
                found.push(entry);
            }
        }
        if names.len() == known {
            return Some(found);
        }
    }
    None
}
