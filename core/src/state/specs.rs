//! Reads the settings of objects. They are derived from the tables and from the fields that are stored by name.

use std::collections::BTreeSet;

use imbl::{OrdMap, ordmap::DiffItem};

use super::ClusterState;
use crate::{
    model::{Key, OfKind, Spec},
    name::Slug,
    time::Timestamp,
};

/// The fields that the tables do not contain, as JSON with sorted keys and without defaults. An object that uses no such field
/// has no entry.
pub(super) type NamedFields = OrdMap<Key, String>;

/// An object whose settings differ between two states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpecChange<'a> {
    /// The object.
    pub key: &'a Key,
    /// Its earlier settings. `None`: it was created.
    pub before: Option<&'a Spec>,
    /// Its later settings. `None`: it was deleted.
    pub after: Option<&'a Spec>,
}

impl ClusterState {
    /// Returns the settings of all objects.
    #[must_use]
    pub fn specs(&self) -> &OrdMap<Key, Spec> {
        &self.specs
    }

    /// Returns the settings of an object.
    #[must_use]
    pub fn spec(&self, key: &Key) -> Option<&Spec> {
        self.specs.get(key)
    }

    /// Returns the settings of an object with their type.
    #[must_use]
    pub fn get<T: OfKind>(&self, key: &Key) -> Option<&T> {
        T::of(self.specs.get(key)?)
    }

    /// Returns the objects whose settings differ in `after`, sorted by key.
    pub fn spec_changes<'a>(&'a self, after: &'a Self) -> impl Iterator<Item = SpecChange<'a>> {
        self.specs.diff(&after.specs).map(|item| match item {
            DiffItem::Add(key, new) => SpecChange { key, before: None, after: Some(new) },
            DiffItem::Update { old: (_, old), new: (key, new) } => {
                SpecChange { key, before: Some(old), after: Some(new) }
            }
            DiffItem::Remove(key, old) => SpecChange { key, before: Some(old), after: None },
        })
    }

    /// Returns the organisation to which an object belongs. `None`: it belongs to the cluster.
    #[must_use]
    pub fn owner<'a>(&'a self, key: &'a Key) -> Option<&'a Slug> {
        match key {
            Key::Org(id) => Some(id),
            Key::Zone(name) => self.owner_of(name),
            Key::RecordSet(name, _) => self.owner_of(name),
            Key::Target(id) => Some(&self.resources.get(&self.targets.get(id)?.resource)?.org),
            _ => self.spec(key)?.org(),
        }
    }

    /// Returns the name by which users refer to an object with a numeric ID.
    #[must_use]
    pub fn name_of(&self, key: &Key) -> Option<String> {
        Some(match key {
            Key::Node(id) => self.nodes.get(id)?.spec.name.to_string(),
            Key::Role(id) => self.roles.get(id)?.name.clone(),
            Key::User(id) => self.users.get(id)?.email.clone(),
            Key::Site(id) => self.sites.get(id)?.nice_id.to_string(),
            Key::Domain(id) => self.domains.get(id)?.name.to_string(),
            Key::Resource(id) => self.resources.get(id)?.nice_id.to_string(),
            Key::Target(id) => super::url(self.targets.get(id)?),
            _ => return None,
        })
    }

    /// Returns the creation time of an object, if its kind has one.
    #[must_use]
    pub fn created_at(&self, key: &Key) -> Option<Timestamp> {
        Some(match key {
            Key::Org(id) => self.orgs.get(id)?.created_at,
            Key::User(id) => self.users.get(id)?.created_at,
            Key::ApiKey(id) => self.api_keys.get(id)?.created_at,
            Key::Site(id) => self.sites.get(id)?.created_at,
            Key::Domain(id) => self.domains.get(id)?.created_at,
            Key::Resource(id) => self.resources.get(id)?.created_at,
            _ => return None,
        })
    }

    /// Stores the fields of an object that the tables do not contain.
    pub(super) fn write_named_fields(&mut self, key: &Key, spec: &Spec) {
        match key.kind().shape().named_part(&spec.without_defaults()) {
            Some(part) => self.named_fields.insert(key.clone(), part.to_string()),
            None => self.named_fields.remove(key),
        };
    }

    /// Derives the settings of the objects that have changed since `before`.
    pub(super) fn update_specs(&mut self, before: &Self) {
        let mut keys: BTreeSet<Key> = self.changed_in_tables(before);
        for item in before.named_fields.diff(&self.named_fields) {
            let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. }) =
                item;
            keys.insert(key.clone());
        }
        for key in keys {
            match self.read_spec(&key) {
                Some(spec) if self.specs.get(&key) == Some(&spec) => {}
                Some(spec) => drop(self.specs.insert(key, spec)),
                None => {
                    self.specs.remove(&key);
                    self.named_fields.remove(&key);
                }
            }
        }
    }

    fn read_spec(&self, key: &Key) -> Option<Spec> {
        if key.kind().is_stored_by_name() {
            return Spec::from_json(key.kind(), &serde_json::from_str(self.named_fields.get(key)?).ok()?)
                .ok();
        }
        let spec = self.read_tables(key)?;
        let Some(named) = self.named_fields.get(key) else { return Some(spec) };
        let mut json = spec.to_json();
        if let Ok(part) = serde_json::from_str(named) {
            key.kind().shape().add_named_part(&mut json, part);
        }
        Some(Spec::from_json(key.kind(), &json).unwrap_or(spec))
    }
}
