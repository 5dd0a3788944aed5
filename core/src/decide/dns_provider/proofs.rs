//! The proofs of DNS-01 at a provider, and the names that must use other methods.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::wanted::with_wildcard;
use crate::{
    model::{
        certificates::{Phase, ProblemKind, RenewalState, Source},
        dns_provider::Value,
        record::RecordKind,
    },
    state::{Connection, validated_name, zones::CHALLENGE_LABEL},
    values::{HostName, Timestamp, cut},
};

/// Most names for the proofs below a zone and their addresses, at one time. Some providers need a request for each one.
const NAMES_MAX: usize = 40;
/// Most values at these names. Each command contains all of them.
const VALUES_MAX: usize = 400;
/// After this number of failures in a row, a name uses other methods.
const FAILURES_MAX: u32 = 3;
/// Time until DNS-01 is tried again.
const UNPROVED_FOR: Duration = Duration::from_secs(86_400);

impl Connection<'_> {
    /// Returns why the TXT records at a name were not written.
    #[must_use]
    pub fn proof_error(&self, name: &HostName) -> Option<&String> {
        let errors = &self.progress.proof_errors;
        errors.get(name).or_else(|| errors.get(&self.branch(name)))
    }

    /// Returns whether the wildcard certificate of a name can stay in use. An outage only matters when it must be renewed.
    pub(crate) fn supplies_certificate(&self, name: &HostName) -> bool {
        let issuance = self.state.issuance();
        let is_current = |renewal: &RenewalState| {
            renewal.failures == 0
                && renewal
                    .names
                    .first()
                    .is_some_and(|first| first.is_wildcard() && validated_name(first) == *name)
                && matches!(issuance.sources.get(&renewal.id), Some(Source::Issuer(_)))
        };
        !self.progress.unproved.contains_key(name)
            && (self.works() || issuance.renewals.values().any(is_current))
    }

    /// Returns the name that this provider proves for a certificate.
    fn proved_name(&self, renewal: &RenewalState) -> Option<HostName> {
        let is_own = self.state.provider_for_proofs(&renewal.names)?.zone == self.zone;
        renewal.names.last().filter(|_| is_own).map(validated_name)
    }

    pub(super) fn unproved_names(&self, now: Timestamp) -> BTreeMap<HostName, (Timestamp, String)> {
        let failing =
            self.state.issuance().renewals.values().filter(|renewal| renewal.failures >= FAILURES_MAX);
        let new =
            failing.filter(|renewal| renewal.names.iter().any(HostName::is_wildcard)).filter_map(|renewal| {
                let problem = renewal
                    .problem
                    .as_ref()
                    .filter(|one| matches!(one.kind, ProblemKind::NotPublished | ProblemKind::Unproved))?;
                Some((self.proved_name(renewal)?, (problem.at, cut(&problem.detail, 400))))
            });
        let is_recent = |at: Timestamp| at > self.progress.since && now.since(at) < UNPROVED_FOR;
        let mut names = BTreeMap::new();
        for (name, failure) in self.progress.unproved.clone().into_iter().chain(new) {
            if is_recent(failure.0) && names.len() < NAMES_MAX {
                names.entry(name).or_insert(failure);
            }
        }
        names
    }

    /// Returns the proofs of open orders, as far as they fit. That of the zone always does.
    pub(super) fn proofs(&self) -> BTreeSet<Value> {
        let orders = self.state.issuance().renewals.values().filter_map(|renewal| {
            let order = renewal.order.as_ref().filter(|order| order.phase >= Phase::TxtPublished)?;
            (!self.progress.unproved.contains_key(&self.proved_name(renewal)?)).then_some(order)
        });
        let of_nodes: usize = self.data_nodes().map(|node| node.spec.public_addresses.len()).sum();
        let addresses = of_nodes + self.state.published_floating().len();
        let mut names = self.names();
        let mut proofs = BTreeSet::new();
        let limit = NAMES_MAX.min(VALUES_MAX / addresses.max(1));
        let challenges = orders.flat_map(|order| &order.challenges);
        for challenge in challenges.filter(|one| !one.is_for_edge() && one.name.is_within(self.zone)) {
            let Ok(owner) = challenge.name.child(CHALLENGE_LABEL) else { continue };
            let needed =
                self.names_below_zone(&challenge.name).flat_map(with_wildcard).chain([owner.clone()]);
            let new: Vec<_> = needed.filter(|name| !names.contains(name)).collect();
            if challenge.name == *self.zone || new.is_empty() || names.len() + new.len() <= limit {
                names.extend(new);
                proofs.insert((owner, RecordKind::Txt, challenge.value.clone()));
            }
        }
        proofs
    }
}
