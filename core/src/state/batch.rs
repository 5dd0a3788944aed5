//! Applies a batch: assigns IDs, stores and deletes objects, and removes what belonged to deleted ones.
//!
//! A batch changes several objects together, or none of them. It passes three steps:
//!
//! 1. `assign_ids` checks that each object still has the tag that the sender has read, so that concurrent changes don't
//!    overwrite each other. It then assigns IDs to new objects. The sender can't know these, and uses temporary ones.
//! 2. `resolve` parses the settings, and replaces the temporary IDs in keys and references.
//! 3. `change_objects` writes all objects, and only then checks the relations between them. So the order of the
//!    operations does not matter, and two objects can exchange their names.
//!
//! All of this happens on a copy of the state, which the caller drops after a refusal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{
    Applied, ClusterState, Publishing,
    relations::{with_parents, zone_names},
    retain,
    rights::{Right, Rights},
};
use crate::{
    model::{
        Action, Actor, BATCH_MAX, Batch, BatchRefusal, Fault, Key, Kind, Operation, Refusal, RoleSpec, Spec,
        is_new_id,
        record::{Digest, KeyScope},
    },
    state::tables::Allocator,
    values::{RoleId, Timestamp, codec, feature},
};

/// The changes of a batch, with the final IDs.
#[derive(Default)]
pub(super) struct Resolved {
    /// New settings, and the creation time for an object that does not exist. Without one, it is the time of the state.
    pub(super) puts: BTreeMap<Key, (Spec, Option<Timestamp>)>,
    pub(super) deletes: BTreeSet<Key>,
    /// Whether the settings come from an earlier state.
    pub(super) is_restore: bool,
}

impl ClusterState {
    /// Returns the staged batch with this digest. Missing parts and parts of another batch result in another digest.
    pub(super) fn staged_batch(&self, digest: Digest) -> Result<Batch, Refusal> {
        let bytes = self
            .history
            .staged
            .as_ref()
            .map(super::Staged::bytes)
            .filter(|bytes| Sha256::digest(bytes)[..] == digest.0);
        let batch = bytes.and_then(|bytes| codec::decode(&bytes, BATCH_MAX).ok());
        batch.ok_or_else(|| Refusal::Batch(BatchRefusal::new(&Key::Cluster, "", Fault::Malformed)))
    }

    /// Applies a batch to a copy of `before`. Returns the first object that it creates.
    pub(super) fn apply_batch(&mut self, before: &Self, batch: &Batch) -> Applied {
        let ids = self.assign_ids(batch).map_err(Refusal::Batch)?;
        let changed = self.resolve(batch, &ids).and_then(|resolved| self.change_objects(before, &resolved));
        changed.map_err(|problem| Refusal::Batch(with_temporary_ids(problem, &ids)))?;
        let created = batch.main_changes().find(|operation| operation.expected.is_none());
        Ok(created.map(|operation| ids.get(&operation.key).unwrap_or(&operation.key).object()))
    }

    /// Revokes the share links and access tokens that a batch names. One that no longer exists is no error.
    pub(super) fn revoke_keys(&mut self, before: &Self, batch: &Batch, actor: &Actor) -> Result<(), Refusal> {
        for Operation { key, action, .. } in &batch.operations {
            let Action::RevokeKeys(ids) = action else { continue };
            // The checks of organisations only cover settings.
            if Rights::of(before, actor).within(before.owner(key)) != Some(Right::Administer) {
                return Err(Refusal::Batch(BatchRefusal::new(key, "", Fault::Forbidden)));
            }
            let keys = &mut self.publishing.accesses.keys;
            for id in ids {
                if keys.get(id).is_some_and(|known| Key::Resource(known.resource) == *key) {
                    keys.remove(id);
                }
            }
        }
        Ok(())
    }

    /// Checks the tags, and returns the final keys of objects with temporary IDs.
    fn assign_ids(&mut self, batch: &Batch) -> Result<BTreeMap<Key, Key>, Box<BatchRefusal>> {
        let mut seen = BTreeSet::new();
        for Operation { key, expected, action } in &batch.operations {
            if !matches!(action, Action::RevokeKeys(_)) && !seen.insert(key) {
                return Err(BatchRefusal::new(key, "", Fault::Malformed));
            }
            // An object that does not exist has no tag.
            let tag = self.spec(key).map(Spec::tag);
            if tag != *expected {
                return Err(BatchRefusal::new(key, "", Fault::Changed));
            }
            let fault = match (tag, action, key) {
                (None, Action::Delete, _) => Fault::Missing(key.clone()),
                // Nodes join and leave through their own commands.
                (None, Action::Put { .. }, Key::Node(_)) => Fault::Missing(key.clone()),
                (_, Action::Delete, Key::Cluster | Key::Node(_)) => Fault::Permanent,
                _ => continue,
            };
            return Err(BatchRefusal::new(key, "", fault));
        }
        let created = || {
            batch.changes().filter(|operation| operation.expected.is_none()).map(|operation| &operation.key)
        };
        // A created object can have a final ID, as in a restore. The sequence skips those, so no ID is used twice.
        let given = created().filter_map(Key::id).filter(|id| !is_new_id(*id));
        self.sequence = given.fold(self.sequence, u64::max);
        let temporary = created().filter(|key| key.id().is_some_and(is_new_id));
        Ok(temporary.filter_map(|key| Some((key.clone(), key.kind().key(self.next_number())?))).collect())
    }

    /// Returns the changes with parsed settings. `ids` maps the temporary keys to the final ones.
    fn resolve(&mut self, batch: &Batch, ids: &BTreeMap<Key, Key>) -> Result<Resolved, Box<BatchRefusal>> {
        let mut resolved = Resolved { is_restore: batch.restores.is_some(), ..Resolved::default() };
        for Operation { key, action, .. } in batch.changes() {
            let key = ids.get(key).unwrap_or(key).clone();
            let Action::Put { settings, created } = action else {
                resolved.deletes.insert(key);
                continue;
            };
            // Invalid JSON becomes `null`, and `Spec::from_json` decides about that.
            let mut json: Value = serde_json::from_str(settings).unwrap_or_default();
            if !ids.is_empty() {
                key.kind().shape().visit_references(&mut json, &mut |_, other, id| {
                    if let Some(assigned) = ids.get(&other).and_then(Key::id) {
                        *id = assigned.into();
                    }
                    true
                });
            }
            let mut spec = Spec::from_json(key.kind(), &json)
                .map_err(|_| BatchRefusal::new(&key, "", Fault::Malformed))?;
            if !ids.is_empty() {
                spec.change_sites_in_rules(&mut |site| {
                    if let Some(Key::Site(assigned)) = site.id.and_then(|id| ids.get(&Key::Site(id))) {
                        site.id = Some(*assigned);
                    }
                });
            }
            resolved.puts.insert(key, (spec, *created));
        }
        self.add_roles_of_administrators(&mut resolved);
        Ok(resolved)
    }

    /// A new organisation gets a role for administrators, unless the batch contains one.
    fn add_roles_of_administrators(&mut self, resolved: &mut Resolved) {
        let mut new = BTreeSet::new();
        // Organisations are sorted before roles.
        for (key, (spec, _)) in &resolved.puts {
            match (key, spec) {
                (Key::Org(org), _) if !self.principals.orgs.contains_key(org) => {
                    new.insert(org.clone());
                }
                (_, Spec::Role(role)) if role.administrators => {
                    new.remove(&role.org_id);
                }
                _ => {}
            }
        }
        for org in new {
            let role =
                RoleSpec { administrators: true, ..RoleSpec::new(org, RoleSpec::ADMINISTRATORS.to_owned()) };
            resolved.puts.insert(Key::Role(RoleId(self.next_number())), (role.into(), None));
        }
    }

    /// Stores and deletes the objects, checks their relations, and removes what depended on the deleted ones.
    fn change_objects(&mut self, before: &Self, resolved: &Resolved) -> Result<(), Box<BatchRefusal>> {
        // All names are released before any is claimed, so that a name can move to another object of the batch.
        for key in resolved.puts.keys().chain(&resolved.deletes) {
            self.release_names(key);
        }
        // This also frees the positions of issuers.
        let issuers = resolved.puts.keys().filter(|key| key.kind() == Kind::Issuer);
        for key in resolved.deletes.iter().chain(issuers) {
            self.erase_from_tables(key);
            self.named_fields.remove(key);
        }
        let mut allocator = Allocator::for_objects(resolved.puts.len());
        let mut puts: Vec<_> = resolved.puts.iter().collect();
        // Issuers are inserted from the first to the last. Derived short names must not displace given ones, so
        // objects with a given one come first. The sort is stable: other objects keep the order of their keys.
        puts.sort_by_key(|(key, (spec, _))| match spec {
            Spec::Issuer(issuer) => (key.kind(), issuer.position),
            Spec::Site(site) => (key.kind(), usize::from(site.nice_id.is_none())),
            Spec::Resource(resource) => (key.kind(), usize::from(resource.nice_id.is_none())),
            _ => (key.kind(), 0),
        });
        for (key, (spec, created)) in puts {
            let created = before.created_at(key).or(*created).unwrap_or(self.time);
            if !key.kind().is_stored_by_name() {
                let written = self.write_tables(key, spec, created, &mut allocator);
                written.map_err(|(field, fault)| BatchRefusal::new(key, field, fault))?;
            }
            self.write_named_fields(key, spec);
        }
        self.follow_alert_channels(before, resolved);
        self.follow_dns_providers(resolved);
        self.check_relations(before, resolved)?;
        self.remove_dependents(resolved);
        // A restore lists all record sets itself, and version 0.2 keeps them.
        let deletes_domain = resolved.deletes.iter().any(|key| key.kind() == Kind::Domain);
        if deletes_domain && !resolved.is_restore && self.feature_level >= feature::THIRD {
            self.remove_unserved_records(before);
        }
        self.update_set_aside(before, resolved);
        Ok(())
    }

    /// Removes the objects, credentials and references that belong to deleted objects.
    fn remove_dependents(&mut self, resolved: &Resolved) {
        let kinds: BTreeSet<Kind> = resolved.deletes.iter().map(Key::kind).collect();
        for key in &resolved.deletes {
            match key {
                Key::Resource(id) => {
                    let targets: Vec<Key> =
                        self.targets_of(*id).map(|target| Key::Target(target.id)).collect();
                    for target in &targets {
                        self.erase_from_tables(target);
                    }
                }
                // A user that a restore removes keeps the password, so that another restore can undo it.
                Key::User(id) if !resolved.is_restore => {
                    self.authentication.accounts.credentials.remove(id);
                }
                _ => {}
            }
        }
        if kinds.contains(&Kind::Org) {
            self.remove_dependents_of_orgs();
        }
        if kinds.contains(&Kind::Org) || kinds.contains(&Kind::Role) {
            self.remove_unknown_memberships();
        }
        let users = &self.principals.users;
        let accounts = &mut self.authentication.accounts;
        let Publishing { resources, accesses, .. } = &mut self.publishing;
        if kinds.contains(&Kind::User) {
            retain(&mut accounts.sessions, |(user, _), _| users.contains_key(user));
            retain(&mut accounts.links, |_, link| link.user.is_none_or(|user| users.contains_key(&user)));
        }
        if kinds.contains(&Kind::Resource) {
            retain(&mut accesses.keys, |_, key| resources.contains_key(&key.resource));
        }
        if [Kind::Org, Kind::Role, Kind::User].iter().any(|kind| kinds.contains(kind)) {
            self.tidy_sign_in();
        }
        if kinds.contains(&Kind::Domain) {
            self.tidy_dns();
        }
    }

    /// Removes the record sets of deleted domains that no zone contains now. Otherwise the next owner would serve them.
    pub(super) fn remove_unserved_records(&mut self, before: &Self) {
        let old = zone_names(before);
        let new = zone_names(self);
        let is_in = |zones: &BTreeSet<&str>, name: &str| with_parents(name).any(|zone| zones.contains(zone));
        let mut records = self.name_service.record_sets.clone();
        retain(&mut records, |(name, _), _| is_in(&new, name.as_str()) || !is_in(&old, name.as_str()));
        self.name_service.record_sets = records;
    }

    /// Removes the roles and keys of organisations that no longer exist.
    fn remove_dependents_of_orgs(&mut self) {
        let roles =
            self.principals.roles.values().filter(|role| !self.principals.orgs.contains_key(&role.org));
        for role in roles.map(|role| Key::Role(role.id)).collect::<Vec<_>>() {
            self.release_names(&role);
            self.erase_from_tables(&role);
        }
        let orgs = &self.principals.orgs;
        retain(
            &mut self.principals.api_keys,
            |_, key| !matches!(&key.scope, KeyScope::Org(org) if !orgs.contains_key(org)),
        );
        self.tidy_tunnels();
    }

    /// Removes the organisations and roles that no longer exist from the memberships of all users.
    fn remove_unknown_memberships(&mut self) {
        for (id, mut user) in self.principals.users.clone() {
            let known =
                user.memberships.iter().filter(|(org, _)| self.principals.orgs.contains_key(*org)).map(
                    |(org, roles)| {
                        let roles = roles.iter().filter(|role| self.principals.roles.contains_key(*role));
                        (org.clone(), roles.copied().collect::<imbl::OrdSet<RoleId>>())
                    },
                );
            let known = known.collect();
            if user.memberships != known {
                user.memberships = known;
                self.principals.users.insert(id, user);
            }
        }
    }
}

/// Names new objects as the batch does, because a refused batch assigns no IDs.
fn with_temporary_ids(mut problem: Box<BatchRefusal>, ids: &BTreeMap<Key, Key>) -> Box<BatchRefusal> {
    let BatchRefusal { key, fault, .. } = &mut *problem;
    let other = match fault {
        Fault::Missing(other) | Fault::Taken(_, other) | Fault::InUse(other) => Some(other),
        _ => None,
    };
    for key in std::iter::once(key).chain(other) {
        if let Some((temporary, _)) = ids.iter().find(|(_, assigned)| *assigned == key) {
            *key = temporary.clone();
        }
    }
    problem
}
