//! What the API needs from the node for DNS: parsing and queries by the DNS layer, and keys.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use futures_util::future::BoxFuture;
use pangolin_core::{
    ClusterState, DnsName, HostName,
    model::{
        cluster::rollover::ParentRecords,
        delegation::ParentAnswers,
        record::{RecordData, RecordKind, RecordSet, Sealed},
    },
};
use pangolin_wire::{DnsReply, ZoneCheck};

use crate::failure::ApiFailure;

/// Content of a zone file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneRecords {
    /// Record sets, in the order of the file.
    pub sets: Vec<(DnsName, RecordSet)>,
    /// Records that the cluster creates itself or does not serve, each with its line and the reason.
    pub skipped: Vec<String>,
    /// Invalid records, each with its line and the reason.
    pub invalid: Vec<String>,
    /// Warnings about the other records, each with its line.
    pub warnings: Vec<String>,
}

/// A new key: the part to show, and the encrypted secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewKey {
    /// The public half of a zone's key, or the secret of a transfer key, which is shown only once.
    pub shown: Vec<u8>,
    /// The secret, which only nodes can decrypt.
    pub sealed: Sealed,
}

/// DNS of this node.
pub trait DnsPort: Send + Sync {
    /// Parses a value, as operators write it.
    fn read_value(&self, zone: &HostName, kind: RecordKind, value: &str) -> Result<RecordData, ApiFailure>;

    /// Returns warnings about a value that is valid, but probably not intended.
    fn value_warnings(&self, _zone: &HostName, _kind: RecordKind, _value: &str) -> Vec<String> {
        Vec::new()
    }

    /// Parses a zone file.
    fn read_zone(&self, zone: &HostName, text: &str) -> Result<ZoneRecords, ApiFailure>;

    /// Returns a zone as a zone file, with all records that are served.
    fn print_zone(&self, zone: &HostName) -> Result<String, ApiFailure>;

    /// Returns the response of this node to a DNS query.
    fn ask(
        &self,
        name: &str,
        kind: Option<RecordKind>,
        client: Option<IpAddr>,
    ) -> Result<DnsReply, ApiFailure>;

    /// Compares a zone with the records in its parent, and queries each of its servers.
    fn check(
        &self,
        zone: HostName,
        parent: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<ZoneCheck, ApiFailure>>;

    /// Queries the parent of a signed zone: the given server, or those that can be found.
    fn ask_parent(
        &self,
        zone: HostName,
        parent: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<ParentRecords, ApiFailure>>;

    /// Returns what the leader has found in the parents of the zones.
    fn parent_answers(&self) -> ParentAnswers {
        ParentAnswers::new()
    }

    /// Returns the state from which advice about records is derived: it has no address that a host has lost.
    fn for_advice(&self, state: &ClusterState) -> ClusterState {
        state.clone()
    }

    /// Returns the addresses that the resolvers of this node find for a name.
    fn resolve<'a>(&'a self, _name: &'a HostName) -> BoxFuture<'a, BTreeSet<IpAddr>> {
        Box::pin(async { BTreeSet::new() })
    }

    /// Creates a signing key for a zone.
    fn new_zone_key(&self, zone: &HostName) -> Result<NewKey, ApiFailure>;

    /// The DS record for the parent of a zone that is signed with the key of this public half.
    fn delegation_signer(&self, zone: &HostName, public: &[u8]) -> String;

    /// Creates a secret for zone transfers. A repeated request creates the same one.
    fn new_transfer_key(
        &self,
        name: &HostName,
        request: pangolin_core::RequestId,
    ) -> Result<NewKey, ApiFailure>;
}
