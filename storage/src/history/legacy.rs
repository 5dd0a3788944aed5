//! Reads the requests in the files of 0.7 and earlier.

use std::{io, net::IpAddr};

use pangolin_core::{
    NodeId, ResourceId, SiteId, TargetId, Timestamp,
    model::request_log::{
        CredentialKind, LoggedCredentials, LoggedRequest, NamedCredential, Protocol, RequestOutcome,
    },
    values::EdgeRequestId,
};
use serde::Deserialize;

/// [`LoggedRequest`] without a position, and with at most one public ID.
#[derive(Deserialize)]
struct FormerRequest {
    id: EdgeRequestId,
    at: Timestamp,
    node: NodeId,
    resource: Option<ResourceId>,
    protocol: Protocol,
    client: IpAddr,
    user: Option<Box<str>>,
    method: Box<str>,
    host: Box<str>,
    path: Box<str>,
    status: Option<u16>,
    outcome: RequestOutcome,
    reason: Option<Box<str>>,
    rule: Option<u32>,
    duration_us: u64,
    latency_us: Option<u64>,
    bytes_in: u64,
    bytes_out: u64,
    target: Option<(TargetId, SiteId)>,
    relay: Option<NodeId>,
    credentials: Option<LoggedCredentials>,
    /// The ID of its share link or access token.
    access_key: Option<Box<str>>,
}

impl From<FormerRequest> for LoggedRequest {
    fn from(former: FormerRequest) -> Self {
        let has_link = former.credentials.is_some_and(|credentials| credentials.has_link);
        let kind = if has_link { CredentialKind::ShareLink } else { CredentialKind::AccessToken };
        let key = former.access_key.map(|id| NamedCredential { kind, id, name: None });
        Self {
            id: former.id,
            at: former.at,
            node: former.node,
            resource: former.resource,
            protocol: former.protocol,
            client: former.client,
            user: former.user,
            method: former.method,
            host: former.host,
            path: former.path,
            status: former.status,
            outcome: former.outcome,
            reason: former.reason,
            rule: former.rule,
            duration_us: former.duration_us,
            latency_us: former.latency_us,
            bytes_in: former.bytes_in,
            bytes_out: former.bytes_out,
            target: former.target,
            relay: former.relay,
            credentials: former.credentials,
            named_credentials: key.into_iter().collect(),
            position: 0,
        }
    }
}

pub(super) fn unpack_requests(block: &[u8]) -> io::Result<Vec<LoggedRequest>> {
    Ok(super::unpack::<Vec<FormerRequest>>(block)?.into_iter().map(LoggedRequest::from).collect())
}
