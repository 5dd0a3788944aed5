//! Checks and counts certificate orders against the rate limits of an issuer.

use super::Task;
use crate::{
    model::certificates::{self, Bucket, CertificatesChange, Issuer, RenewalState},
    state::{ClusterState, buckets, domains, validated_name},
    values::{HostName, Timestamp},
};

/// Returns when an order for these names can be placed without exceeding a rate limit of the issuer. `None`: now.
pub(super) fn free_at(
    state: &ClusterState,
    issuer: &Issuer,
    renewal: Option<&RenewalState>,
    names: &[HostName],
    now: Timestamp,
) -> Option<Timestamp> {
    let spent = &state.issuance().spent;
    let id = renewal.map(|renewal| renewal.id);
    let mut buckets = buckets(state, id, names, &domains(state, &issuer.directory, id, names));
    buckets.extend(names.iter().map(|name| Bucket::Failures(validated_name(name))));
    let public = id.filter(|id| state.issuance().sources.contains_key(id));
    let expiry = public.and_then(|id| state.certificates().get(&id)).map(|certificate| certificate.not_after);
    let free = |bucket: &Bucket| {
        let at = certificates::free_at(spent, &issuer.rates, &issuer.directory, bucket, now)?;
        // Unlike the issuer's limit, this one also counts failed orders, so it can be used up for weeks.
        let is_too_late = matches!(bucket, Bucket::Set(_)) && expiry.is_some_and(|expiry| expiry <= at);
        (!is_too_late).then_some(at)
    };
    buckets.iter().filter_map(free).max()
}

/// Returns the command that plans an order.
#[must_use]
pub fn order_planned(
    state: &ClusterState,
    task: &Task,
    directory: &str,
    replaces: bool,
) -> CertificatesChange {
    let names = task.names.clone();
    let generation = task.generation;
    let directory = directory.to_owned();

    let domains = domains(state, &directory, task.id, &names);
    CertificatesChange::OrderPlannedIn { names, generation, directory, replaces, domains }
}
