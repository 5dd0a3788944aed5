//! The restrictions of feature levels 3 and 4, which `apply` infers from the states before and after a batch.

mod convert;
mod record;

use std::borrow::Cow;

use self::record::rule_action;
pub(crate) use self::record::{Restriction, Restrictions};
use crate::{
    model::{AccessSpec, Body, Command, Key, Object, PortName, PortSpec, Refusal, ResourceSpec},
    state::{Applied, ClusterState, changes::differences, restrictions::check_size, retain},
    values::{HostName, ResourceId, Slug, feature},
};

impl ClusterState {
    /// Returns the restrictions that apply if a site publishes a name.
    pub(crate) fn earlier_restriction(&self, org: &Slug, host: &HostName) -> Option<Cow<'_, Restriction>> {
        if self.feature_level >= feature::FOURTH {
            return self.publishing.restrictions.get(org)?.get(host).map(Cow::Borrowed);
        }
        let id = self.derived.index.resource_at(host)?;
        let inferred = self.infer_restriction(id, self.resource_spec(id).filter(|spec| spec.org_id == *org)?);
        (inferred != Restriction::default()).then_some(Cow::Owned(inferred))
    }

    /// Returns the restrictions of a resource for which none were recorded, as far as its origin and the history show them.
    fn infer_restriction(&self, id: ResourceId, spec: &ResourceSpec) -> Restriction {
        let mut restriction = Restriction::default();
        let Some(origin) = self.origin_of(spec) else { return restriction };
        let is_by_operator = |fields: &[&str]| {
            let latest = self.decisions().latest_edit(&Object::Resource(id), fields);
            latest.is_some_and(|decision| decision.cause.actor.is_operator() && !decision.is_restore())
        };
        let mut declared = ResourceSpec { origin: spec.origin.clone(), ..spec.unrestricted() };
        declared.enabled = spec.enabled || !origin.disabled_by_site;
        let ports = origin.needs.ports.iter().filter_map(|port| PortName::try_from(port.clone()).ok());
        declared.ports = ports.map(|port| (port, PortSpec::default())).collect();
        let was_public =
            origin.needs.without_login && !spec.access.rules.iter().any(|rule| rule_action(rule) == "allow");
        let methods = [
            "access.public",
            "access.pin",
            "access.password",
            "access.basic",
            "access.signIn",
            "access.guests",
        ];
        if !was_public && !is_by_operator(&methods) {
            declared.access.copy_methods(&spec.access);
        }
        if !is_by_operator(&["access.rules"]) {
            declared.access.rules.clone_from(&spec.access.rules);
        }
        if !is_by_operator(&["maintenance"]) {
            declared.maintenance.clone_from(&spec.maintenance);
        }
        restriction.record(&declared, spec);
        restriction
    }

    /// Completes a command that has changed the state `before`.
    ///
    /// # Errors
    /// The restrictions of an organisation would exceed their limit.
    pub(crate) fn follow_earlier_restrictions(
        &mut self,
        before: &Self,
        command: &Command,
    ) -> Result<(), Refusal> {
        if self.feature_level < feature::FOURTH || before.feature_level >= feature::FIFTH {
            return Ok(());
        }
        if before.feature_level < feature::FOURTH {
            for (id, spec) in before.unusual_resources() {
                self.store_restriction(spec, before.infer_restriction(id, spec));
            }
        }
        if !self.principals.orgs.ptr_eq(&before.principals.orgs) {
            retain(&mut self.publishing.restrictions, |org, _| self.principals.orgs.contains_key(org));
        }
        let (Body::Batch(batch), true) = (&command.body, command.cause.actor.is_operator()) else {
            return Ok(());
        };
        // A resource that only loses a deleted user or role is not in the batch.
        for key in batch.changes().map(|operation| &operation.key) {
            let (Key::Resource(id), Some(new)) = (key, self.get::<ResourceSpec>(key).cloned()) else {
                continue;
            };
            let known = |spec: &ResourceSpec| {
                before.earlier_restriction(&spec.org_id, &spec.full_domain).map(Cow::into_owned)
            };
            let old = before.resource_spec(*id);
            if self.origin_of(&new).is_none() {
                // A site can get the name again, and must not get it with a password that was replaced in the meantime.
                if let Some(mut restriction) = known(&new) {
                    match old.filter(|old| old.full_domain == new.full_domain) {
                        Some(old) => restriction.record(old, &new),
                        None => restriction = handed_over(&new),
                    }
                    self.store_restriction(&new, restriction);
                }
                continue;
            }
            let own = old.filter(|old| before.origin_of(old).is_some());
            let restriction = match (own, own.and_then(known).or_else(|| known(&new))) {
                (Some(old), found) if found.is_some() || batch.restores.is_none() => {
                    let mut restriction = found.unwrap_or_default();
                    let was_disabled = restriction.is_disabled;
                    restriction.record(old, &new);
                    // The earlier state can be one in which the site had disabled the resource.
                    if batch.restores.is_some()
                        && new.origin.as_ref().is_some_and(|origin| origin.disabled_by_site)
                    {
                        restriction.is_disabled = was_disabled;
                    }
                    restriction
                }
                (None, _) if old.is_some() => handed_over(&new),
                // The settings that a restore brings back can be those of the site.
                (old, found) => found.unwrap_or_else(|| {
                    let mut restriction = before.infer_restriction(*id, &new);
                    let mut without = new.clone();
                    // In doubt, a `deny` rule that returns is an operator's.
                    let returns = |rule: &String| old.is_some_and(|old| !old.access.rules.contains(rule));
                    without.access.rules.retain(|rule| rule_action(rule) != "deny" || !returns(rule));
                    restriction.record(&without, &new);
                    restriction
                }),
            };
            self.store_restriction(&new, restriction);
        }
        self.check_restrictions(before)
    }

    fn store_restriction(&mut self, spec: &ResourceSpec, restriction: Restriction) {
        if restriction == Restriction::default() {
            self.remove_restriction(&spec.org_id, &spec.full_domain);
        } else {
            self.publishing
                .restrictions
                .entry(spec.org_id.clone())
                .or_default()
                .insert(spec.full_domain.clone(), restriction);
        }
    }

    fn remove_restriction(&mut self, org: &Slug, host: &HostName) -> Option<Restriction> {
        let mut of_org = self.publishing.restrictions.get(org)?.clone();
        let removed = of_org.remove(host)?;
        if of_org.is_empty() {
            self.publishing.restrictions.remove(org);
        } else {
            self.publishing.restrictions.insert(org.clone(), of_org);
        };
        Some(removed)
    }

    fn check_restrictions(&self, before: &Self) -> Result<(), Refusal> {
        for change in differences(&before.publishing.restrictions, &self.publishing.restrictions) {
            let [was, is]: [usize; 2] = [change.old, change.new]
                .map(|all| all.into_iter().flat_map(Restrictions::values).map(Restriction::size).sum());
            check_size(change.key, was, is)?;
        }
        Ok(())
    }

    pub(crate) fn lift_restriction(&mut self, org: &Slug, host: &HostName) -> Applied {
        let missing = || Refusal::Invalid(format!("{host} has no restrictions in org {org}"));
        self.remove_restriction(org, host).ok_or_else(missing)?;
        // Until its site enables it, the resource counts as disabled by the site. So an operator can disable it again.
        if let Some(id) = self.derived.index.resource_at(host)
            && let Some(mut spec) =
                self.resource_spec(id).filter(|spec| spec.org_id == *org && !spec.enabled).cloned()
            && let Some(origin) = &mut spec.origin
        {
            origin.disabled_by_site = true;
            self.write_named_fields(&Key::Resource(id), &spec.into());
        }
        Ok(None)
    }
}

/// Returns the restrictions of a resource that an operator hands to a site: all of its protection.
fn handed_over(spec: &ResourceSpec) -> Restriction {
    let mut open = spec.unrestricted();
    let mut restriction = Restriction::default();
    // A resource for a port has no methods, but that is no decision about its name.
    if !spec.ports.is_empty() && spec.access == AccessSpec::default() {
        open.access = AccessSpec::default();
    }
    // An imported maintenance page can come from the site, which must be able to end it.
    open.maintenance.clone_from(&spec.maintenance);
    restriction.record(&open, spec);
    restriction.handed_methods = std::mem::take(&mut restriction.own_methods);
    restriction
}
