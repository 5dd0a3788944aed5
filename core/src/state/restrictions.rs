//! Reads restrictions, and removes from them what has ended. Batches contain all other changes, so `apply` infers no intent.

use std::{borrow::Cow, collections::BTreeSet};

use super::{ClusterState, SpecChange};
use crate::{
    model::{Command, Key, Origin, Refusal, ResourceSpec, RestrictionSpec, Spec},
    values::{HostName, ResourceId, SiteId, Slug, feature},
};

/// Maximum size of the restrictions of an organisation, in bytes. They outlast resources, so its other limits don't bound them.
const ORG_BYTES_MAX: usize = 4 << 20;
/// Bytes that each restriction counts for its name.
const NAME_BYTES: usize = 256;

impl ClusterState {
    /// Returns the origin of a resource that belongs to a site. One that a manifest has adopted does not.
    #[must_use]
    pub fn origin_of<'a>(&self, spec: &'a ResourceSpec) -> Option<&'a Origin> {
        let is_same_org = |origin: &&Origin| {
            self.site_spec(SiteId(origin.site)).is_none_or(|site| site.org_id == spec.org_id)
        };
        spec.origin.as_deref().filter(|_| spec.manifest.is_none()).filter(is_same_org)
    }

    /// Returns the resource with this first name, if it belongs to a site of the organisation. Sites have no aliases.
    pub(crate) fn site_resource(&self, org: &Slug, host: &HostName) -> Option<(ResourceId, &ResourceSpec)> {
        let id = self.derived.index.resource_at(host)?;
        let spec = self.resource_spec(id).filter(|spec| spec.org_id == *org && spec.full_domain == *host)?;
        self.origin_of(spec).map(|_| (id, spec))
    }

    /// Returns the restrictions that apply if a site publishes a name.
    #[must_use]
    pub fn restriction(&self, org: &Slug, host: &HostName) -> Option<Cow<'_, RestrictionSpec>> {
        if self.feature_level >= feature::FIFTH {
            return self.get(&Key::Restriction(org.clone(), host.clone())).map(Cow::Borrowed);
        }
        let served = self.site_resource(org, host).map(|(_, spec)| spec);
        Some(Cow::Owned(self.earlier_restriction(org, host)?.convert(served)))
    }

    /// Returns the names of an organisation that have stored restrictions, sorted.
    pub fn restricted_names<'a>(&'a self, org: &'a Slug) -> impl Iterator<Item = &'a HostName> {
        let earlier = self.publishing.restrictions.get(org).into_iter().flat_map(|all| all.keys());
        earlier.chain(self.stored_restrictions().filter(move |(of, ..)| *of == org).map(|(_, host, _)| host))
    }

    /// Returns the restrictions of all organisations, with their sizes.
    fn stored_restrictions(&self) -> impl Iterator<Item = (&Slug, &HostName, usize)> {
        self.named_fields.range(Key::Valkey..).filter_map(|(key, json)| match key {
            Key::Restriction(org, host) => Some((org, host, NAME_BYTES + json.len())),
            _ => None,
        })
    }

    /// Returns a state of an earlier feature level with its restrictions in the current form.
    pub(crate) fn with_converted_restrictions(&self) -> Cow<'_, Self> {
        if self.feature_level >= feature::FIFTH {
            return Cow::Borrowed(self);
        }
        let mut next = Self { feature_level: feature::FIFTH, ..self.clone() };
        next.convert_restrictions(self);
        Cow::Owned(next)
    }

    fn convert_restrictions(&mut self, before: &Self) {
        let stored = before
            .publishing
            .restrictions
            .iter()
            .flat_map(|(org, all)| all.keys().map(move |host| (org, host)));
        let served = before.unusual_resources().map(|(_, spec)| (&spec.org_id, &spec.full_domain));
        let converted =
            stored.chain(served).collect::<BTreeSet<_>>().into_iter().filter_map(|(org, host)| {
                let mut restriction = before.restriction(org, host)?.into_owned();
                restriction.retain_people(|key| before.spec(key).is_some());
                Some((Key::Restriction(org.clone(), host.clone()), restriction))
            });
        self.publishing.restrictions.clear();
        self.store_restrictions(converted.collect());
    }

    fn store_restrictions(&mut self, all: Vec<(Key, RestrictionSpec)>) {
        if all.is_empty() {
            return;
        }
        let before = self.clone();
        for (key, restriction) in all {
            match restriction.into_stored() {
                Some(spec) => self.write_named_fields(&key, &spec),
                None => drop(self.named_fields.remove(&key)),
            }
        }
        self.update_specs(&before);
    }

    /// Completes a command that has changed the state `before`.
    ///
    /// # Errors
    /// The restrictions of an organisation would exceed their limit.
    pub(super) fn follow_restrictions(
        &mut self,
        before: &Self,
        command: &Command,
        changed: &BTreeSet<Key>,
    ) -> Result<(), Refusal> {
        if before.feature_level < feature::FIFTH {
            if self.feature_level >= feature::FIFTH {
                self.convert_restrictions(before);
            }
            return Ok(());
        }
        let mut keys = BTreeSet::new();
        let mut orgs = BTreeSet::new();
        let mut reads_all = false;
        for SpecChange { key, before: old, after: new } in before.changes_among(self, changed) {
            match (key, old) {
                (_, Some(Spec::Resource(old))) if old.origin.is_some() || old.access.oidc.is_some() => {
                    keys.extend([old.restriction_key()])
                }
                (Key::Restriction(org, _), _) => orgs.extend([org.clone()]),
                (Key::Org(_) | Key::Role(_) | Key::User(_), _) => reads_all |= new.is_none(),
                _ => {}
            }
        }
        if reads_all {
            keys.extend(
                self.stored_restrictions().map(|(org, host, _)| Key::Restriction(org.clone(), host.clone())),
            );
        }
        self.store_restrictions(keys.into_iter().filter_map(|key| self.without_ended(key)).collect());
        // The limit must not delay a site's withdrawals. Its blueprints have their own.
        for org in orgs.iter().filter(|_| command.cause.actor.is_operator()) {
            let size = |state: &Self| {
                state.stored_restrictions().filter(|(of, ..)| *of == org).map(|(.., size)| size).sum()
            };
            check_size(org, size(before), size(self))?;
        }
        Ok(())
    }

    /// Returns a restriction without what belonged to deleted objects, if that changes it.
    fn without_ended(&self, key: Key) -> Option<(Key, RestrictionSpec)> {
        let (Key::Restriction(org, host), Some(old)) = (&key, self.get::<RestrictionSpec>(&key)) else {
            return None;
        };
        let mut new =
            if self.principals.orgs.contains_key(org) { old.clone() } else { RestrictionSpec::default() };
        new.retain_people(|key| self.spec(key).is_some());
        if self.site_resource(org, host).is_none() {
            let hides_members = self.feature_level >= feature::SIXTH && new.hides_members();
            new.end_declaration();
            new.declared.names_people = hides_members;
            // An operator has moved the client to another name, so a site that publishes this one must not get it.
            let client = new.added.oidc.as_ref().and_then(|oidc| self.oidc_client_called(&oidc.client_id));
            if client.is_some_and(|client| client.resource.host != *host) {
                new.remove_client();
            }
        }
        (new != *old).then_some((key, new))
    }
}

/// Checks a change of the size of an organisation's restrictions.
pub(crate) fn check_size(org: &Slug, was: usize, is: usize) -> Result<(), Refusal> {
    if is <= was.max(ORG_BYTES_MAX) {
        return Ok(());
    }
    Err(Refusal::Invalid(format!(
        "the restrictions of org {org} would exceed {} MiB: lift those of unused names, see `pangolinctl access \
         restriction list`",
        ORG_BYTES_MAX >> 20
    )))
}
