//! Keeps the replaced secrets of resources from returning.
//!
//! While a resource has a secret, its current settings show that an earlier one was replaced. After the resource or its client
//! is deleted, only the history shows it. So such a secret returns only if the history proves that nobody has changed it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::Wanted;
use crate::{
    access::principal::Principal,
    model::{
        Actor, Grant, Key, Object, OfKind as _, OidcSpec, ResourceSpec, RestrictionSpec, Secret, Spec,
        decision::{ChangeKind, Decision, Subject},
    },
    state::ClusterState,
    values::{HostName, Revision, Slug},
};

const PIN: &str = "access.pin";
const PASSWORD: &str = "access.password";
const BASIC: &str = "access.basic";
const CLIENT_SECRET: &str = "access.oidc.secret";

/// What operators and sites have done to the secrets of resources after a revision.
pub(super) struct SecretHistory<'a> {
    now: &'a ClusterState,
    /// The state at that revision.
    start: &'a ClusterState,
    /// Whether the state still contains all decisions of that time.
    is_complete: bool,
    /// The changed fields that contain secrets, each with its resource.
    edits: Vec<(&'a Subject, &'a str)>,
    /// The fields that sites have set, also for a new resource: a site creates one each time that it declares a name again.
    declarations: Vec<(&'a Subject, &'a str)>,
    /// The latest deletion of each resource.
    deletions: BTreeMap<&'a Object, Revision>,
    /// The decisions that list only some of their changes.
    partial: Vec<&'a Decision>,
}

/// The resource that had a secret. The restriction of a name has a secret even without one.
struct Holder<'a> {
    resource: Option<&'a Key>,
    org: &'a Slug,
    host: &'a HostName,
}

impl Holder<'_> {
    /// A site's resource gets another ID each time that the site publishes it, so the name counts, too.
    fn is_subject(&self, subject: &Subject) -> bool {
        self.resource.is_some_and(|key| key.object() == subject.object)
            || (subject.org.as_ref() == Some(self.org) && subject.name == self.host.as_str())
    }
}

/// Returns the field that contains the secret of a grant.
fn field_of(grant: &Grant) -> Option<String> {
    match grant {
        Grant::Pin => Some(PIN.to_owned()),
        Grant::Password => Some(PASSWORD.to_owned()),
        Grant::Basic(user) => Some(format!("{BASIC}.{user}")),
        _ => None,
    }
}

/// Returns whether two paths are the same field, or one is a part of the other.
fn overlaps(one: &str, other: &str) -> bool {
    let contains = |outer: &str, inner: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    contains(one, other) || contains(other, one)
}

fn client_of(spec: &Spec) -> Option<&OidcSpec> {
    match spec {
        Spec::Resource(resource) => resource.access.oidc.as_deref(),
        _ => RestrictionSpec::of(spec)?.added.oidc.as_deref(),
    }
}

fn client_secret(spec: &Spec) -> Option<[u8; 32]> {
    Some(client_of(spec)?.secret.as_ref()?.0.0)
}

impl<'a> SecretHistory<'a> {
    pub(super) fn since(now: &'a ClusterState, start: &'a ClusterState) -> Self {
        let revision = start.revision();
        let mut history = Self {
            now,
            start,
            is_complete: now.decisions().forgotten() <= revision,
            edits: Vec::new(),
            declarations: Vec::new(),
            deletions: BTreeMap::new(),
            partial: Vec::new(),
        };
        for decision in now.decisions().since(revision) {
            if decision.cause.actor.is_operator() {
                history.add(decision);
            } else if matches!(decision.cause.actor, Actor::Connector(_)) {
                history.add_declarations(decision);
            }
        }
        history
    }

    fn add_declarations(&mut self, decision: &'a Decision) {
        for change in &decision.changes {
            if let (Object::Resource(_), ChangeKind::Edited(edits)) = (&change.subject.object, &change.what) {
                self.declarations.extend(edits.iter().map(|edit| (&change.subject, edit.field.as_str())));
            }
        }
    }

    fn add(&mut self, decision: &'a Decision) {
        if decision.more > 0 {
            self.partial.push(decision);
        }
        let mut created = None;
        for change in &decision.changes {
            let subject = &change.subject;
            match (&subject.object, &change.what) {
                (Object::Resource(_), ChangeKind::Made) => created = Some(&subject.object),
                (Object::Resource(_), ChangeKind::Gone) => {
                    self.deletions.insert(&subject.object, decision.revision);
                }
                // A restore enters no new secret. Neither does a creation replace one: the resource is new, or has returned.
                (Object::Resource(_), ChangeKind::Edited(edits))
                    if !decision.is_restore() && created != Some(&subject.object) =>
                {
                    let secrets = edits.iter().filter(|edit| {
                        [PIN, PASSWORD, BASIC, CLIENT_SECRET].iter().any(|field| overlaps(field, &edit.field))
                    });
                    self.edits.extend(secrets.map(|edit| (subject, edit.field.as_str())));
                }
                _ => {}
            }
        }
    }

    /// Returns whether the history can't exclude that a field was changed.
    fn might_have_changed(&self, holder: &Holder<'_>, field: &str) -> bool {
        let object = holder.resource.map(Key::object);
        if self.edits.iter().any(|(subject, edited)| holder.is_subject(subject) && overlaps(field, edited)) {
            return true;
        }
        let is_deleted = holder.resource.is_some_and(|key| self.now.spec(key).is_none());
        let deletion = object.as_ref().and_then(|object| self.deletions.get(object)).filter(|_| is_deleted);
        // It was deleted at the start, and has not returned since, so nobody could change it.
        if is_deleted
            && deletion.is_none()
            && holder.resource.is_some_and(|key| self.start.spec(key).is_none())
        {
            return false;
        }
        if !self.is_complete {
            return true;
        }
        let might_hide_change = |decision: &&&Decision| {
            let subjects = || decision.changes.iter().map(|change| &change.subject);
            deletion.is_none_or(|deletion| decision.revision < *deletion)
                && (subjects().any(|one| one.org.as_ref() == Some(holder.org))
                    || !self.is_foreign(decision, holder.org))
                && !subjects().any(|one| Some(&one.object) == object.as_ref())
        };
        // If no decision lists the deletion, one of these is the deletion.
        self.partial.iter().filter(might_hide_change).count() > usize::from(is_deleted && deletion.is_none())
    }

    /// Returns whether the author of a decision has rights only for other organisations.
    fn is_foreign(&self, decision: &Decision, org: &Slug) -> bool {
        let author = Principal::of(self.now, decision.cause.actor.clone());
        !author.rights.orgs.is_empty() && !author.can_read(org)
    }

    /// Removes the replaced PINs and passwords of deleted resources that return from the state `then`, except those of sites.
    pub(super) fn withhold_passwords(&self, wanted: &mut Wanted, then: &ClusterState) {
        for (key, spec) in wanted.iter_mut().filter(|(key, _)| self.now.spec(key).is_none()) {
            let (Some(Spec::Resource(spec)), Some(old)) = (spec, then.get::<ResourceSpec>(key)) else {
                continue;
            };
            if spec.origin.is_some() {
                continue;
            }
            let holder = Holder { resource: Some(key), org: &old.org_id, host: &old.full_domain };
            let access = &mut Arc::make_mut(spec).access;
            // Other values come from a resource that has the name now.
            access.pin.take_if(|pin| {
                old.access.pin.as_ref() == Some(&*pin) && self.might_have_changed(&holder, PIN)
            });
            access.password.take_if(|password| {
                old.access.password.as_ref() == Some(&*password) && self.might_have_changed(&holder, PASSWORD)
            });
            access.basic.retain(|user, password| {
                old.access.basic.get(user) != Some(&*password)
                    || !self.might_have_changed(&holder, &format!("{BASIC}.{user}"))
            });
        }
    }

    /// The same for the resources of sites, after their restrictions were applied. These contain the current secrets of operators.
    pub(super) fn withhold_declared_passwords(&self, wanted: &mut Wanted, then: &ClusterState) {
        let mut withheld = Vec::new();
        for (key, spec) in wanted.iter_mut().filter(|(key, _)| self.now.spec(key).is_none()) {
            let (Some(Spec::Resource(spec)), Some(old)) = (spec, then.get::<ResourceSpec>(key)) else {
                continue;
            };
            if then.origin_of(old).is_some() {
                let replaced = self.replaced_declarations(key, old, then);
                Arc::make_mut(spec).access.remove_secrets(&|hash| replaced.contains(hash));
                withheld.push((spec.restriction_key(), replaced));
            }
        }
        for (key, replaced) in withheld {
            let Some(Some(Spec::Restriction(restriction))) = wanted.get_mut(&key) else { continue };
            let declared = &mut Arc::make_mut(restriction).declared;
            for grants in [&mut declared.grants, &mut declared.fallback] {
                grants.retain(|_, hash| hash.as_ref().is_none_or(|hash| !replaced.contains(hash)));
            }
        }
    }

    /// Returns the hashes that a site had declared in the state `then`, and that might have been replaced since.
    fn replaced_declarations(
        &self,
        key: &Key,
        old: &ResourceSpec,
        then: &ClusterState,
    ) -> Vec<Secret<String>> {
        let holder = Holder { resource: Some(key), org: &old.org_id, host: &old.full_domain };
        let earlier = RestrictionSpec::at(then, holder.org, holder.host).declared;
        let current = RestrictionSpec::at(self.now, holder.org, holder.host);
        let was_declared = |field: &str| {
            self.declarations.iter().any(|(subject, set)| holder.is_subject(subject) && overlaps(field, set))
        };
        let replaced = earlier.grants.into_iter().chain(earlier.fallback).filter_map(|(grant, hash)| {
            let field = field_of(&grant)?;
            let is_current = [&current.declared.grants, &current.declared.fallback, &current.added.grants]
                .iter()
                .any(|grants| grants.get(&grant) == Some(&hash));
            hash.filter(|_| !is_current && (was_declared(&field) || self.might_have_changed(&holder, &field)))
        });
        replaced.collect()
    }

    /// Removes the replaced secrets of clients of OpenID Connect, from resources and from their restrictions.
    pub(super) fn withhold_client_secrets(&self, wanted: &mut Wanted) {
        let mut replaced = BTreeSet::new();
        for (key, spec) in &*wanted {
            let Some(secret) = spec.as_ref().and_then(client_secret) else { continue };
            let holder = match (key, spec) {
                (_, Some(Spec::Resource(spec))) => {
                    Holder { resource: Some(key), org: &spec.org_id, host: &spec.full_domain }
                }
                (Key::Restriction(org, host), _) if !has_resource(wanted, key) => {
                    Holder { resource: None, org, host }
                }
                _ => continue,
            };
            if !self.is_current(&holder, secret) && self.might_have_changed(&holder, CLIENT_SECRET) {
                replaced.insert(secret);
            }
        }
        for spec in wanted.values_mut().flatten() {
            if !client_secret(spec).is_some_and(|secret| replaced.contains(&secret)) {
                continue;
            }
            let client = match spec {
                Spec::Resource(resource) => Arc::make_mut(resource).access.oidc.as_mut(),
                Spec::Restriction(restriction) => Arc::make_mut(restriction).added.oidc.as_mut(),
                _ => None,
            };
            if let Some(client) = client {
                client.secret = None;
            }
        }
    }

    /// Returns whether the resource, another one with its name, or the restriction of this name has the secret now.
    fn is_current(&self, holder: &Holder<'_>, secret: [u8; 32]) -> bool {
        let at_name = self.now.resource_at(holder.host).map(|resource| Key::Resource(resource.id));
        let restriction = Key::Restriction(holder.org.clone(), holder.host.clone());
        let mut keys = holder.resource.into_iter().chain(&at_name).chain([&restriction]);
        keys.any(|key| self.now.spec(key).and_then(client_secret) == Some(secret))
    }
}

/// Returns whether the wanted settings contain the resource to which a restriction applies.
fn has_resource(wanted: &Wanted, restriction: &Key) -> bool {
    let mut resources = wanted.values().flatten().filter_map(ResourceSpec::of);
    resources.any(|resource| resource.access.oidc.is_some() && resource.restriction_key() == *restriction)
}
