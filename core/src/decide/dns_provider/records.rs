//! The records at a DNS provider, in the form that all clients use.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{model::record::RecordKind, values::HostName};

/// The records with one name and type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProviderSet {
    /// Time to live, in seconds.
    pub ttl: u32,
    /// Addresses as `IpAddr` prints them, texts without quotes, or the target of a CNAME record. Empty: there is no such set.
    pub values: BTreeSet<String>,
    /// Whether the provider answers with other values, because of a proxy, an alias or a routing policy.
    pub is_indirect: bool,
}

/// The sets of the types A, AAAA, TXT and CNAME at some names. Those that only follow from a wildcard are not included.
pub type ProviderRecords = BTreeMap<(HostName, RecordKind), ProviderSet>;

/// The change of one set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetChange {
    /// The full name.
    pub name: HostName,
    /// The type.
    pub kind: RecordKind,
    /// The set as it was just read.
    pub before: ProviderSet,
    /// The wanted set. It includes the foreign values that stay, and is never indirect.
    pub after: ProviderSet,
}

/// One write. A provider that can do so refuses all of it unless the marker still has its earlier value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordUpdate {
    /// The TXT record that names the writer. At a provider with conditions, it changes with each write.
    pub marker: SetChange,
    /// The other changes. Those that create, update or delete addresses are each in their safest order.
    pub changes: Vec<SetChange>,
}

/// A request to a DNS provider has failed. The texts contain no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// The token is invalid, or lacks a permission.
    #[error("the provider refuses the token: {0}")]
    Refused(String),
    /// The next request must wait, for this time if the provider has named one.
    #[error("the provider limits the number of requests")]
    RateLimited(Option<Duration>),
    /// The provider has no zone that contains the name, or hides it from this token.
    #[error("{0}")]
    NoZone(String),
    /// The rest of this write must wait for this time. Other requests need not.
    #[error("the provider delays new sets of addresses for {} s", .0.as_secs())]
    Postponed(Duration),
    /// The caller has more urgent work, so the remaining requests were not sent.
    #[error("the requests were interrupted")]
    Interrupted,
    /// The marker has another value, so nothing was written.
    #[error("the records have changed since they were read")]
    Changed,
    /// The marker names another cluster, so nothing was sent.
    #[error("another cluster writes these records, for example a restored copy of this one")]
    Claimed,
    /// There was no complete and successful response. A write might still take effect.
    #[error("{0}")]
    Failed(String),
}
