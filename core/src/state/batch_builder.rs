//! Adds operations to a batch, each on condition that its object is still as in a state.

use std::borrow::Cow;

use crate::{
    model::{Action, Batch, Key, Operation, Spec},
    state::ClusterState,
    values::{ResourceId, Timestamp, feature},
};

impl Batch {
    /// Creates or replaces an object, on condition that it is still as in `base`. `spec` must be
    /// [prepared](Spec::prepare), or come from a state.
    pub fn put(&mut self, base: &ClusterState, key: Key, spec: &Spec) {
        self.put_as_of(base, key, spec, None);
    }

    /// Like [`Self::put`]. If the object does not exist, it gets this creation time.
    pub fn put_as_of(&mut self, base: &ClusterState, key: Key, spec: &Spec, created: Option<Timestamp>) {
        // The caller reports a name that no site has. Without an ID, it admits nobody.
        let spec = &*self.bind_sites(base, &key, spec).unwrap_or(Cow::Borrowed(spec));
        if base.spec(&key) == Some(spec) {
            return self.keep(base, key);
        }
        let settings = spec.without_defaults();
        self.level = self.level.max(spec.level_of(&settings));
        self.push(base, key, Action::Put { settings: settings.to_string(), created });
    }

    /// Deletes an object, on condition that it is still as in `base`.
    pub fn delete(&mut self, base: &ClusterState, key: Key) {
        self.push(base, key, Action::Delete);
    }

    /// Creates, replaces or deletes an object. `None`: it must not exist afterwards.
    pub fn set(&mut self, base: &ClusterState, key: Key, spec: Option<&Spec>) {
        match spec {
            Some(spec) => self.put(base, key, spec),
            None if base.spec(&key).is_some() => self.delete(base, key),
            None => self.keep(base, key),
        }
    }

    /// Adds the condition that an object is still as in `base`.
    pub fn keep(&mut self, base: &ClusterState, key: Key) {
        self.push(base, key, Action::Keep);
    }

    /// Revokes share links and access tokens of a resource, on condition that it is still as in `base`.
    pub fn revoke_keys(&mut self, base: &ClusterState, resource: ResourceId, ids: Vec<String>) {
        self.level = self.level.max(feature::EIGHTH);
        self.push(base, Key::Resource(resource), Action::RevokeKeys(ids));
    }

    fn push(&mut self, base: &ClusterState, key: Key, action: Action) {
        let expected = base.spec(&key).map(Spec::tag);
        self.operations.push(Operation { key, expected, action });
    }
}
