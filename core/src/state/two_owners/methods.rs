//! Which methods and people are served, and what a request changes about them.

use std::collections::BTreeSet;

use super::Members;
use crate::model::{
    AccessSpec, Grant, Grants, RestrictionSpec,
    access::{VpnAccess, includes_guest},
};

impl Members<'_> {
    /// Returns whether everyone whom a grant admits is also admitted by one of `all`.
    pub(super) fn is_within<'a>(self, grant: &Grant, all: impl IntoIterator<Item = &'a Grant>) -> bool {
        all.into_iter().any(|wider| match (grant, wider) {
            (Grant::Role(_), Grant::Members) => true,
            (Grant::User(id), Grant::Members) => self.contains(*id, None),
            (Grant::User(id), Grant::Role(role)) => self.contains(*id, Some(role)),
            (Grant::Guest(address), Grant::Guest(pattern)) => includes_guest([pattern].into_iter(), address),
            _ => grant == wider,
        })
    }
}

impl RestrictionSpec {
    /// Returns whether operators require some way to sign in.
    pub(crate) fn requires_method(&self) -> bool {
        self.limits.grants.is_some()
            || self.limits.second_factor
            || self.limits.vpn != VpnAccess::Off
            || self.added.admit_seconds.is_some()
            || !self.added.grants.is_empty()
    }

    pub(super) fn is_public(&self) -> bool {
        (self.added.public || self.declared.public) && !self.declared.private && !self.requires_method()
    }

    pub(crate) fn accepts(&self, members: Members<'_>, grant: &Grant) -> bool {
        self.limits.grants.as_ref().is_none_or(|limit| members.is_within(grant, limit))
            && self.fits_token_users(members, grant)
    }

    /// Returns the grants for the visitors whom the site admits, and the limit does not refuse.
    fn accepted_grants(&self, members: Members<'_>) -> Grants {
        let declared = &self.declared;
        let mut grants = self.declared.grants.clone();
        grants.retain(|grant, _| self.accepts(members, grant));
        let narrower = self.limits.grants.iter().flatten().filter(|grant| {
            let is_declared = declared.public || members.is_within(grant, declared.grants.keys());
            is_declared && !grant.needs_secret() && !members.is_within(grant, grants.keys())
        });
        let narrower: Vec<_> = narrower.map(|grant| (grant.clone(), None)).collect();
        grants.extend(narrower);
        grants
    }

    /// Returns the current grants of both sides. An operator's secret replaces that of the site.
    fn current_grants(&self, members: Members<'_>) -> Grants {
        let applies = |(grant, _): &(Grant, _)| *grant != Grant::Members || !self.declared.names_people;
        let mut grants = self.accepted_grants(members);
        grants.extend(self.added.grants.clone().into_iter().filter(applies));
        grants.extend(self.admitted_token_users(members));
        grants
    }

    /// Returns the part of the fallback that is in service. A site that declares no methods has no secrets to replace it.
    pub(super) fn needed_fallback(&self, members: Members<'_>) -> Grants {
        let current = self.current_grants(members);
        let mut fallback = self.declared.fallback.clone();
        let works = |grant: &Grant| !self.limits.second_factor || grant.method() == Grant::SignIn.method();
        let lacks_secrets = self.declared.public && self.limits.grants.is_some();
        let is_needed = !self.is_public() && (lacks_secrets || !current.keys().any(works));
        fallback.retain(|grant, _| {
            is_needed
                && works(grant)
                && self.accepts(members, grant)
                && !members.is_within(grant, current.keys())
        });
        fallback
    }

    pub(super) fn working_grants_of_site(&self, members: Members<'_>) -> Grants {
        self.needed_fallback(members).into_iter().chain(self.accepted_grants(members)).collect()
    }

    pub(crate) fn served_grants(&self, members: Members<'_>) -> Grants {
        let all = self.needed_fallback(members).into_iter().chain(self.current_grants(members));
        all.filter(|_| !self.is_public()).collect()
    }

    pub(super) fn record_methods(&mut self, members: Members<'_>, old: &AccessSpec, new: &AccessSpec) {
        let was = old.grants();
        let wanted = new.grants();
        if wanted.contains_key(&Grant::Members) && !was.contains_key(&Grant::Members) {
            // People whom the site has named earlier don't count against a new decision.
            self.declared.names_people &= self.declared.grants.keys().any(|grant| grant.key().is_some());
        }
        if new.public {
            self.added.grants.clear();
            (self.added.public, self.limits.grants) = (!self.declared.public, None);
        } else if !std::mem::take(&mut self.added.public) || !wanted.is_empty() {
            self.record_grants(&was, &wanted);
            // If the site would still admit anybody else, the request closes something.
            let served = self.served_grants(members);
            let is_removed = |grant| was.contains_key(grant) && !wanted.contains_key(grant);
            if old.public
                || self.is_public()
                || served.keys().any(|grant| is_removed(grant) || !members.is_within(grant, wanted.keys()))
            {
                self.added.grants.retain(|grant, _| wanted.contains_key(grant));
                self.limits.grants = Some(wanted.into_keys().collect());
            }
        }
        self.declared.fallback = self.needed_fallback(members);
    }

    /// An entry that the request only repeats keeps its author.
    fn record_grants(&mut self, was: &Grants, wanted: &Grants) {
        let removed: BTreeSet<&Grant> = was.keys().filter(|grant| !wanted.contains_key(grant)).collect();
        let mut new = wanted.clone();
        new.retain(|grant, hash| was.get(grant) != Some(hash));
        if let Some(limit) = &mut self.limits.grants {
            limit.retain(|grant| !removed.contains(grant));
            limit.extend(new.keys().cloned());
        }
        // "All members" is not served while the site names people, so a new list of people ends it implicitly.
        let changes_people =
            new.keys().chain(removed.iter().copied()).any(|grant| grant.method() == Grant::SignIn.method());
        if changes_people && !wanted.contains_key(&Grant::Members) {
            self.added.grants.remove(&Grant::Members);
        }
        self.added.grants.retain(|grant, _| !removed.contains(grant));
        self.added.grants.extend(new);
    }
}
