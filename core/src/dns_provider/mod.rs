//! The records that the leader keeps at the operator's DNS provider.
//!
//! [`Connection::intend`] decides which values the cluster wants there, and [`Connection::compare`] returns the write that
//! follows from the provider's records. The leader commits the values before it sends them, and deletes no others.

mod compare;
mod listing;
mod progress;
mod proofs;
mod records;
mod schedule;
mod wanted;

use std::time::Duration;

pub use compare::{Comparison, Foreign};
pub use progress::{FailureKind, ProviderChange, ProviderFailure, ProviderProgress};
pub use records::{ProviderError, ProviderRecords, ProviderSet, RecordUpdate, SetChange};
pub use schedule::Schedule;

use crate::{ClusterState, HostName, certificates::validated_name, model::DnsProviderSpec};

/// Time until a lost node is marked as down, with an election.
const DETECTION: Duration = Duration::from_secs(3);

/// A zone with a provider.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The state of the cluster.
    pub state: &'a ClusterState,
    /// The zone.
    pub zone: &'a HostName,
    /// The settings.
    pub spec: &'a DnsProviderSpec,
    /// What the cluster has done there.
    pub progress: &'a ProviderProgress,
}

impl Connection<'_> {
    /// Returns whether the cluster sends no requests. A restored cluster has the same token as its original.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.progress.lineage != Some(self.state.revision().lineage)
    }

    /// Returns whether the cluster can change the records, apart from short failures.
    #[must_use]
    pub fn works(&self) -> bool {
        !self.is_paused()
            && self.progress.failure.as_ref().is_none_or(|failure| failure.kind == FailureKind::Short)
    }

    /// Returns whether it works, and includes the addresses of the names below the zone.
    #[must_use]
    pub fn has_failover(&self) -> bool {
        self.works() && !self.progress.is_blocked && !self.spec.keep.iter().any(HostName::is_wildcard)
    }

    /// Returns for how long visitors can still get an address after its removal.
    #[must_use]
    pub fn cache_time(&self) -> Duration {
        self.spec.provider.publication_time()
            + Duration::from_secs(self.spec.ttl.max(self.progress.ttl).into())
    }

    /// Returns for how long visitors can get the address of a lost node.
    #[must_use]
    pub fn failover_time(&self) -> Duration {
        DETECTION + listing::REMOVE_AFTER + self.cache_time()
    }

    /// Returns the name directly below the zone that contains a name, or the zone for itself and its wildcard. Each branch has
    /// its own write, so that a refused proof prevents neither a failover nor other proofs.
    #[must_use]
    pub fn branch(&self, name: &HostName) -> HostName {
        self.names_below_zone(&validated_name(name)).last().unwrap_or_else(|| self.zone.clone())
    }

    /// Returns a name and those above it, without the zone.
    fn names_below_zone(&self, name: &HostName) -> impl Iterator<Item = HostName> {
        std::iter::successors(Some(name.clone()), HostName::parent).take_while(|above| above != self.zone)
    }
}

impl ClusterState {
    /// Returns the provider that gets the proofs for a certificate. A proof takes its name out of a wildcard record, so single
    /// names use other methods.
    #[must_use]
    pub fn provider_for_proofs(&self, names: &[HostName]) -> Option<Connection<'_>> {
        let name = validated_name(names.last()?);
        let connection = self.provider_above(&name)?;
        let has_wildcard = || {
            names.iter().any(HostName::is_wildcard)
                || self.domains().values().any(|domain| domain.name == name)
        };
        let is_kept = connection.spec.keep.iter().any(HostName::is_wildcard);
        (name == *connection.zone || (!is_kept && has_wildcard())).then_some(connection)
    }

    /// Returns the provider of the longest zone that contains a name.
    #[must_use]
    pub fn provider_above(&self, name: &HostName) -> Option<Connection<'_>> {
        self.dns_providers().filter(|one| name.is_within(one.zone)).max_by_key(|one| one.zone.as_str().len())
    }
}
