//! What the API needs from the node about visitors.

use std::{collections::BTreeMap, net::IpAddr};

use futures_util::future::BoxFuture;
use pangolin_core::{
    ClusterState, NodeId, ResourceId, UserId,
    model::{CrowdSecSpec, record::Resource, rules::PlaceQuery},
    values::{BoxError, SessionId},
};
use pangolin_wire::SessionUse;

use crate::{
    failure::ApiFailure,
    traffic::messages::{TrafficQuery, TrafficReply},
};

/// Reports the traffic, sessions and locations of visitors, and tests the source of bans.
pub trait VisitorPort {
    /// Sends a query about its traffic to a node, which can be this one. The error says why it has not responded.
    fn traffic(&self, node: NodeId, query: TrafficQuery)
    -> BoxFuture<'_, Result<TrafficReply, TrafficError>>;

    /// The last use of a session at any node.
    fn session_use(&self, user: UserId, session: SessionId) -> Option<SessionUse>;

    /// A warning for each resource of which nodes have recently dropped datagrams because they were too long.
    fn dropped_datagrams(&self) -> BTreeMap<ResourceId, String>;

    /// Returns the country (ISO 3166-1) and the autonomous system of an address. None if this node has no database for
    /// a wanted value (country, autonomous system).
    fn location(&self, address: IpAddr, wanted: PlaceQuery) -> Option<(Option<String>, Option<u32>)>;

    /// Returns warnings about the `country` and `asn` rules of a resource that nodes can't evaluate.
    fn location_warnings(&self, state: &ClusterState, resource: &Resource) -> Vec<String>;

    /// Tries a connection to CrowdSec on all data nodes. Returns the names of those that have succeeded, at least one.
    fn test_crowdsec(&self, spec: CrowdSecSpec) -> BoxFuture<'_, Result<Vec<String>, ApiFailure>>;
}

/// Why a node has not answered a query about its traffic. In the texts, "it" is the node.
#[derive(Debug, thiserror::Error)]
pub enum TrafficError {
    /// The node has no request log.
    #[error("it records no traffic")]
    NotRecorded,
    /// This node has not finished its own query in time.
    #[error("it has too many queries")]
    Busy,
    /// The node is probably down, so the query was not sent.
    #[error("it does not respond")]
    NotResponding,
    /// The node does not know this query.
    #[error("it has an earlier version")]
    Unsupported,
    /// The request to the node has failed.
    #[error(transparent)]
    Peer(BoxError),
    /// The response can't be parsed.
    #[error("invalid response: {0}")]
    InvalidResponse(#[source] serde_json::Error),
    /// The response belongs to another type of query.
    #[error("unexpected response")]
    UnexpectedResponse,
    /// A step on this node has failed.
    #[error(transparent)]
    Local(BoxError),
}
