//! Entries of the request log.

use std::{collections::BTreeSet, net::IpAddr, str::FromStr};

use serde::{Deserialize, Serialize};

use super::{LoggedCredentials, NamedCredential};
use crate::values::{EdgeRequestId, NodeId, ResourceId, SiteId, TargetId, Timestamp};

/// The reason in the entries of a resource that an operator has put into maintenance.
pub const MAINTENANCE_REASON: &str = "the resource is in maintenance";

/// How a visitor has used a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// An HTTP request.
    Http,
    /// An HTTP request that has changed the protocol.
    WebSocket,
    /// A connection to a TCP port.
    Tcp,
    /// A flow of datagrams.
    Udp,
    /// A TLS connection that the edge does not decrypt.
    Tls,
}

impl Protocol {
    /// All protocols.
    pub const ALL: [Self; 5] = [Self::Http, Self::WebSocket, Self::Tcp, Self::Udp, Self::Tls];

    /// Returns the name in the API and in Postgres.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::WebSocket => "websocket",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Tls => "tls",
        }
    }
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOutcome {
    /// A target has responded, or the edge did with a redirect or one of its own pages.
    Answered,
    /// The edge has refused it.
    Refused,
    /// No target has responded, or the response broke.
    Failed,
    /// The client has left before a response.
    Aborted,
}

impl RequestOutcome {
    /// All outcomes.
    pub const ALL: [Self; 4] = [Self::Answered, Self::Refused, Self::Failed, Self::Aborted];

    /// Returns the name in the API and in Postgres.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Aborted => "aborted",
        }
    }
}

/// A request, connection or UDP flow that has ended. Nodes store it with bincode, so a change needs a new kind of file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedRequest {
    /// The ID on error pages and in the header field `X-Request-Id`.
    pub id: EdgeRequestId,
    /// When it ended.
    pub at: Timestamp,
    /// The node that has received it.
    pub node: NodeId,
    /// `None`: the name is not published.
    pub resource: Option<ResourceId>,
    /// Its protocol.
    pub protocol: Protocol,
    /// Address of the client.
    pub client: IpAddr,
    /// Email address of the user or guest, or the name in Basic credentials.
    pub user: Option<Box<str>>,
    /// The HTTP method. Empty for other protocols.
    pub method: Box<str>,
    /// Host name, with the port for TCP and UDP.
    pub host: Box<str>,
    /// The path without secrets.
    pub path: Box<str>,
    /// The HTTP status.
    pub status: Option<u16>,
    /// How it ended.
    pub outcome: RequestOutcome,
    /// Why it was refused or has failed.
    pub reason: Option<Box<str>>,
    /// Priority of the access rule that has refused it.
    pub rule: Option<u32>,
    /// Microseconds from its start to its end.
    pub duration_us: u64,
    /// Microseconds until the HTTP response began.
    pub latency_us: Option<u64>,
    /// Bytes from the client, without HTTP header fields.
    pub bytes_in: u64,
    /// Bytes to the client, without HTTP header fields.
    pub bytes_out: u64,
    /// The last target that was tried, and its site.
    pub target: Option<(TargetId, SiteId)>,
    /// The other node whose tunnel was used.
    pub relay: Option<NodeId>,
    /// The input of its access check. `None`: it has ended before, or is not HTTP. Postgres does not store this.
    #[serde(default)]
    pub credentials: Option<LoggedCredentials>,
    /// Its credentials that have a public ID, sorted by kind. There is at most one of each kind.
    #[serde(default)]
    pub named_credentials: Box<[NamedCredential]>,
    /// Its position in the log of its node. 0: it is not known. Postgres does not store this.
    #[serde(default)]
    pub position: u64,
}

impl LoggedRequest {
    /// Returns the entry of a request about which nothing else is known yet.
    #[must_use]
    pub fn new(id: EdgeRequestId, resource: Option<ResourceId>, protocol: Protocol, client: IpAddr) -> Self {
        Self {
            id,
            at: Timestamp::default(),
            node: NodeId::default(),
            resource,
            protocol,
            client,
            user: None,
            method: Box::default(),
            host: Box::default(),
            path: Box::default(),
            status: None,
            outcome: RequestOutcome::Aborted,
            reason: None,
            rule: None,
            duration_us: 0,
            latency_us: None,
            bytes_in: 0,
            bytes_out: 0,
            target: None,
            relay: None,
            credentials: None,
            named_credentials: Box::default(),
            position: 0,
        }
    }

    /// Adds a credential, unless it has one of this kind.
    pub fn add_credential(&mut self, credential: NamedCredential) {
        if let Err(index) = self.named_credentials.binary_search_by_key(&credential.kind, |own| own.kind) {
            let mut all = std::mem::take(&mut self.named_credentials).into_vec();
            all.reserve_exact(1);
            all.insert(index, credential);
            self.named_credentials = all.into();
        }
    }

    /// Returns the key by which the entries of all nodes are sorted.
    #[must_use]
    pub fn key(&self) -> (Timestamp, EdgeRequestId) {
        (self.at, self.id)
    }

    /// Returns whether it has failed, or got a server error other than the page of a resource in maintenance.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.outcome == RequestOutcome::Failed
            || (self.status >= Some(500) && self.reason.as_deref() != Some(MAINTENANCE_REASON))
    }

    /// Returns the size of its texts and its named credentials, in bytes.
    #[must_use]
    pub fn text_len(&self) -> usize {
        let credentials =
            self.named_credentials.iter().flat_map(|named| named.name.iter().chain([&named.id]));
        let optional = self.user.iter().chain(&self.reason).chain(credentials);
        let texts: usize =
            optional.chain([&self.method, &self.host, &self.path]).map(|text| text.len()).sum();
        texts + size_of_val(&*self.named_credentials)
    }
}

/// The lowest and the highest HTTP status of a filter. Its text is a status such as `404`, or a class such as `5xx`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRange(pub u16, pub u16);

impl FromStr for StatusRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digit = |byte: &u8| u16::from(byte - b'0');
        match text.as_bytes() {
            [class @ b'1'..=b'9', b'x' | b'X', b'x' | b'X'] => {
                Ok(Self(digit(class) * 100, digit(class) * 100 + 99))
            }
            [class @ b'1'..=b'9', tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
                let status = digit(class) * 100 + digit(tens) * 10 + digit(ones);
                Ok(Self(status, status))
            }
            _ => Err("use a status such as 404, or a class such as 5xx"),
        }
    }
}

/// Conditions for entries. All of them must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFilter {
    /// Only these resources.
    pub resources: Option<BTreeSet<ResourceId>>,
    /// Only this request.
    pub id: Option<EdgeRequestId>,
    /// Only this user. The case of ASCII letters is ignored.
    pub user: Option<String>,
    /// Only requests with the credential that has this public ID. Nodes of 0.7 ignore it.
    #[serde(default)]
    pub credential: Option<String>,
    /// Only this client.
    pub client: Option<IpAddr>,
    /// Only these statuses.
    pub status: Option<StatusRange>,
    /// Only this outcome.
    pub outcome: Option<RequestOutcome>,
    /// Only responses that began after at least this many microseconds.
    pub latency_us: Option<u64>,
    /// Only at this time or later.
    pub since: Timestamp,
    /// Only entries with a lower [key](LoggedRequest::key).
    pub before: Option<(Timestamp, EdgeRequestId)>,
}

impl RequestFilter {
    /// Returns whether an entry passes the filter.
    #[must_use]
    pub fn matches(&self, entry: &LoggedRequest) -> bool {
        let has_user = |user: &String| entry.user.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(user));
        let has_credential = |id: &String| entry.named_credentials.iter().any(|named| *named.id == **id);
        entry.at >= self.since
            && self.before.is_none_or(|before| entry.key() < before)
            && self.id.is_none_or(|id| entry.id == id)
            && self.client.is_none_or(|client| entry.client == client)
            && self.outcome.is_none_or(|outcome| entry.outcome == outcome)
            && self.latency_us.is_none_or(|least| entry.latency_us >= Some(least))
            && self
                .status
                .is_none_or(|range| entry.status.is_some_and(|own| (range.0..=range.1).contains(&own)))
            && self.user.as_ref().is_none_or(has_user)
            && self.credential.as_ref().is_none_or(has_credential)
            && self.resources.as_ref().is_none_or(|all| entry.resource.is_some_and(|id| all.contains(&id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::request_log::CredentialKind;

    #[test]
    fn a_status_filter_is_a_status_or_a_class() {
        assert_eq!("404".parse(), Ok(StatusRange(404, 404)));
        assert_eq!("5xx".parse(), Ok(StatusRange(500, 599)));
        for text in ["", "5", "50x", "0xx", "+40", "5000", "ü0"] {
            assert!(text.parse::<StatusRange>().is_err(), "{text}");
        }
    }

    #[test]
    fn all_conditions_of_a_filter_must_hold() {
        let id = EdgeRequestId([1; 16]);
        let entry = LoggedRequest {
            at: Timestamp(10),
            user: Some("ada@example.com".into()),
            status: Some(502),
            latency_us: Some(7),
            named_credentials: [NamedCredential {
                kind: CredentialKind::AccessToken,
                id: "abc".into(),
                name: None,
            }]
            .into(),
            ..LoggedRequest::new(id, Some(ResourceId(3)), Protocol::Http, [192, 0, 2, 1].into())
        };
        let all = RequestFilter::default;
        for (filter, expected) in [
            (all(), true),
            (RequestFilter { credential: Some("abc".to_owned()), ..all() }, true),
            (RequestFilter { credential: Some("ab".to_owned()), ..all() }, false),
            (RequestFilter { user: Some("Ada@example.com".to_owned()), ..all() }, true),
            (RequestFilter { user: Some("eve@example.com".to_owned()), id: Some(id), ..all() }, false),
            (RequestFilter { status: Some(StatusRange(500, 599)), latency_us: Some(7), ..all() }, true),
            (RequestFilter { status: Some(StatusRange(404, 404)), ..all() }, false),
            (RequestFilter { latency_us: Some(8), ..all() }, false),
            (RequestFilter { resources: Some([ResourceId(3)].into()), since: Timestamp(10), ..all() }, true),
            (RequestFilter { resources: Some(BTreeSet::new()), ..all() }, false),
            (RequestFilter { since: Timestamp(11), ..all() }, false),
            (RequestFilter { before: Some(entry.key()), ..all() }, false),
        ] {
            assert_eq!(filter.matches(&entry), expected, "{filter:?}");
        }
    }
}
