//! Keeps the sessions at applications and the waiting logouts within their limits.
//!
//! A full table refuses nobody. The largest application of the largest organisation loses its oldest entries, so one client
//! can't displace those of others.

use std::collections::BTreeMap;

use crate::{
    model::access::{OIDC_SESSIONS_MAX, OidcSessionKey, USER_OIDC_SESSIONS_MAX},
    state::ClusterState,
    values::{ResourceId, Slug},
};

/// Entries that are removed from a full table in addition, so that not every command has to count all.
const SPARE: usize = 100;

impl ClusterState {
    /// Ends sessions until this one fits. Their applications get a logout, because a later suspension would not reach them.
    pub(super) fn make_room_for(&mut self, new: &OidcSessionKey) {
        let before = self.clone();
        let own = self.oidc.sessions.range(OidcSessionKey::range(new.user, new.resource..=new.resource));
        let mut own: Vec<_> = own.map(|(key, session)| (session.refreshed, *key)).collect();
        own.sort_unstable();
        for (_, key) in own.into_iter().rev().skip(USER_OIDC_SESSIONS_MAX - 1) {
            self.end_oidc_session(&before, &key);
        }
        if self.oidc.sessions.len() < OIDC_SESSIONS_MAX {
            return;
        }
        let largest = self.largest_client(self.oidc.sessions.keys().map(|key| key.resource));
        let own = self.oidc.sessions.iter().filter(|(key, _)| Some(key.resource) == largest);
        let mut own: Vec<_> = own.map(|(key, session)| (session.refreshed, *key)).collect();
        own.sort_unstable();
        let count = SPARE.min(own.len().div_ceil(10));
        for (_, key) in own.into_iter().take(count) {
            self.end_oidc_session(&before, &key);
        }
    }

    /// Removes logouts until they fit.
    pub(super) fn limit_logouts(&mut self) {
        while self.oidc.logouts.len() > OIDC_SESSIONS_MAX {
            let excess = self.oidc.logouts.len() - OIDC_SESSIONS_MAX;
            let largest = self.largest_client(self.oidc.logouts.keys().map(|key| key.0));
            let own = self.oidc.logouts.iter().filter(|(key, _)| Some(key.0) == largest);
            let mut own: Vec<_> = own.map(|(key, logout)| (logout.since, *key)).collect();
            own.sort_unstable();
            for (_, key) in own.into_iter().take(excess + SPARE) {
                self.oidc.logouts.remove(&key);
            }
        }
    }

    /// Returns the most frequent resource of the most frequent organisation.
    fn largest_client(&self, entries: impl Iterator<Item = ResourceId>) -> Option<ResourceId> {
        let org_of = |id: &ResourceId| self.resources.get(id).map(|resource| &resource.org);
        let mut by_resource: BTreeMap<ResourceId, usize> = BTreeMap::new();
        entries.for_each(|id| *by_resource.entry(id).or_default() += 1);
        let mut by_org: BTreeMap<Option<&Slug>, usize> = BTreeMap::new();
        for (id, count) in &by_resource {
            *by_org.entry(org_of(id)).or_default() += count;
        }
        let size = |entry: &(&ResourceId, &usize)| (by_org.get(&org_of(entry.0)).copied(), *entry.1);
        by_resource.iter().max_by_key(size).map(|(id, _)| *id)
    }
}
