//! What the cluster stores about its records at a provider, so that the next leader can continue.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    model::record::RecordKind,
    values::{HostName, NodeId, Timestamp},
};

/// Time for which a node is down before its addresses are removed.
pub(crate) const REMOVE_AFTER: Duration = Duration::from_secs(10);

/// One value of a record set.
pub type Value = (HostName, RecordKind, String);

/// The work of the leaders for one zone. The default is that of a paused connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderProgress {
    /// The lineage in which an operator has connected or resumed it.
    pub(crate) lineage: Option<u64>,
    /// The time of that.
    pub(crate) since: Timestamp,
    /// The random text by which the marker names this cluster.
    pub claim: String,
    /// Until the first write has succeeded: the claims that it replaces.
    pub(crate) replaced_claims: Option<BTreeSet<String>>,
    /// The claim of this cluster before the last start. A late request can bring it back.
    pub(crate) earlier_claim: Option<String>,
    /// The number of the latest write.
    pub(crate) counter: u64,
    /// The nodes whose addresses are wanted.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes whose addresses the provider had at the last successful request.
    pub confirmed_nodes: BTreeSet<NodeId>,
    /// The nodes that were removed recently because they were down.
    pub(crate) outages: BTreeMap<NodeId, Outages>,
    /// The values that the cluster has written or adopted. Those that it no longer wants have the time of that decision.
    pub(crate) values: BTreeMap<Value, Option<Timestamp>>,
    /// The names that the cluster has written. Between a proof and the zone, it changes no other name that has addresses.
    pub(crate) created_names: BTreeSet<HostName>,
    /// Why a proof, or all records of a [branch](crate::state::Connection::branch), were not written.
    pub(crate) proof_errors: BTreeMap<HostName, String>,
    /// The names for which DNS-01 keeps failing, with the time and the cause. They use other methods for a day.
    pub(crate) unproved: BTreeMap<HostName, (Timestamp, String)>,
    /// Whether an alias or a proxy prevents changes of the zone or its wildcard.
    pub(crate) is_blocked: bool,
    /// Whether the provider had the wanted values at the last request.
    pub is_confirmed: bool,
    /// The time of the latest write.
    pub written_at: Option<Timestamp>,
    /// The highest TTL of the addresses. A provider can have a minimum.
    pub(crate) ttl: u32,
    /// The records of others at the cluster's names, as texts.
    pub foreign: Vec<String>,
    /// Whether another program keeps changing the cluster's records.
    pub has_second_writer: bool,
    /// Why the last request has failed.
    pub failure: Option<ProviderFailure>,
}

/// The recent failures of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outages {
    pub(crate) count: u32,
    /// When it was listed again. `None`: it still waits for that.
    pub(crate) returned: Option<Timestamp>,
}

/// A failure of the requests to a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderFailure {
    /// What it means.
    pub kind: FailureKind,
    /// The cause.
    pub reason: String,
    /// The time of the first failed request.
    pub since: Timestamp,
    /// The time before which the provider accepts no request.
    pub not_before: Timestamp,
}

/// Kinds of [`ProviderFailure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureKind {
    /// It has begun recently, and might end without an operator.
    Short,
    /// It has lasted for minutes.
    Lasting,
    /// The provider refuses the token.
    Refused,
    /// The marker names another cluster.
    Claimed,
}

/// See [`Body::DnsProvider`](crate::Body::DnsProvider).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderChange {
    /// The zone.
    pub zone: HostName,
    /// Whether an operator starts the connection with a new claim. Otherwise it must be active, with the same claim.
    pub is_start: bool,
    /// The new progress.
    pub progress: ProviderProgress,
}

impl ProviderProgress {
    /// Returns the values that the cluster wants at the provider.
    pub fn wanted(&self) -> impl Iterator<Item = &Value> {
        self.values.iter().filter(|(_, ended)| ended.is_none()).map(|(value, _)| value)
    }
}
