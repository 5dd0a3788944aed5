//! The answers of parent zones, as the leader has observed them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use crate::values::{HostName, Timestamp};

/// The answers for the zones. For a zone that is not delegated, also those for its wildcard, for names that wait for a
/// certificate, and for `_acme-challenge` names.
pub type ParentAnswers = BTreeMap<HostName, DelegationSeen>;

/// Whether the leader got the test token through a name that leads to another host, or why not.
pub type TokenResult = Result<(), String>;

/// The result of a query to the parent of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationSeen {
    /// Wall-clock time of the first query with this answer.
    pub at: Timestamp,
    /// The answer.
    pub found: ParentAnswer,
    /// The addresses that resolvers get by following an alias, or from servers outside of the cluster.
    pub resolved: BTreeSet<IpAddr>,
    /// The result of the test token. Reports contain it in a separate field, which earlier versions ignore.
    #[serde(skip)]
    pub token: Option<TokenResult>,
}

impl DelegationSeen {
    /// Returns an answer that was not followed further.
    #[must_use]
    pub fn new(at: Timestamp, found: ParentAnswer) -> Self {
        Self { at, found, resolved: BTreeSet::new(), token: None }
    }

    /// Returns whether the name leads to another host that forwards challenges to the cluster.
    #[must_use]
    pub fn is_proxied(&self) -> bool {
        self.token == Some(Ok(()))
    }

    /// Returns the addresses that servers outside of the cluster return for the name.
    #[must_use]
    pub fn addresses(&self) -> &BTreeSet<IpAddr> {
        match &self.found {
            ParentAnswer::Addresses(addresses) => addresses,
            _ => &self.resolved,
        }
    }
}

/// How resolvers find the names of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParentAnswer {
    /// The parent could not be queried, for this reason.
    Unknown(String),
    /// The parent has no records for the zone.
    Missing,
    /// The parent delegates the zone to these name servers, each with the addresses that resolvers use.
    Servers(BTreeMap<HostName, BTreeSet<IpAddr>>),
    /// The name of the zone is an alias of this name.
    Alias(HostName),
    /// The parent itself answers with these addresses.
    Addresses(BTreeSet<IpAddr>),
}
