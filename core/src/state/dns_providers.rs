//! The connections to DNS providers, and their progress.

use super::{Applied, ClusterState, batch::Resolved};
use crate::{
    dns_provider::{Connection, ProviderChange},
    model::Key,
    name::HostName,
    outcome::Refusal,
};

impl ClusterState {
    /// Returns the connection of a zone.
    #[must_use]
    pub fn dns_provider(&self, zone: &HostName) -> Option<Connection<'_>> {
        let (zone, progress) = self.dns_providers.get_key_value(zone)?;
        Some(Connection { state: self, zone, spec: self.get(&Key::DnsProvider(zone.clone()))?, progress })
    }

    /// Returns all connections, sorted by zone.
    pub fn dns_providers(&self) -> impl Iterator<Item = Connection<'_>> {
        self.dns_providers.keys().filter_map(|zone| self.dns_provider(zone))
    }

    pub(super) fn change_dns_provider(
        &mut self,
        ProviderChange { zone, is_start, progress }: &ProviderChange,
    ) -> Applied {
        let fits = |known: Connection<'_>| {
            *is_start || (!known.is_paused() && known.progress.claim == progress.claim)
        };
        if !self.dns_provider(zone).is_some_and(fits) {
            return Err(Refusal::Invalid(format!(
                "the connection to the DNS provider of {zone} has changed"
            )));
        }
        self.dns_providers.insert(zone.clone(), progress.clone());
        Ok(None)
    }

    /// Pauses each connection that a batch writes. `connect` then starts it, but an undo or a restore does not.
    pub(super) fn follow_dns_providers(&mut self, resolved: &Resolved) {
        for key in resolved.deletes.iter().chain(resolved.puts.keys()) {
            match key {
                Key::DnsProvider(zone) if resolved.deletes.contains(key) => {
                    drop(self.dns_providers.remove(zone))
                }
                Key::DnsProvider(zone) => self.dns_providers.entry(zone.clone()).or_default().lineage = None,
                _ => {}
            }
        }
    }
}
