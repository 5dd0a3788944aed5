//! Entries of a node's journal, and how clients read them: `GET /node/journal`.
//!
//! A journal contains the observations of one node, and a copy of the most important decisions of the cluster. The copy
//! remains after the cluster has deleted the decisions. The text of a decision comes from [`Change`].
//!
//! The node stores [`JournalEntry`] with `pangolin_core::values::codec`, and new versions must read old journals. So only
//! append variants to [`JournalEvent`], and never change their fields. A golden test checks the encoding.

use std::{fmt, net::IpAddr};

use pangolin_core::{
    CertificateId, Decision, Epoch, HostName, NodeId, Object, Revision, SiteId, Timestamp,
    model::{
        ServiceKind,
        decision::{Change, ChangeKind, NodeName, Subject},
        record::{AdminState, NodeHealth},
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Moment, cluster::optional_revision};

/// A site with its id, and its name at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteName {
    /// Its id.
    pub site_id: SiteId,
    /// `ORG/NICE_ID`; empty if this node did not know it.
    pub name: String,
}

fn of_node(node: &NodeName) -> Subject {
    Subject { object: Object::Node(node.id), name: node.name.clone(), org: None }
}

fn of_site(site: &SiteName) -> Subject {
    Subject { object: Object::Site(site.site_id), name: site.name.clone(), org: None }
}

/// A write request of an authenticated caller to this node's API, and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiWrite {
    /// The caller.
    pub who: String,
    /// Address of the caller; none on the local socket.
    pub remote: Option<IpAddr>,
    /// The HTTP method.
    pub verb: String,
    /// The path, truncated if it is longer than all known ones.
    pub path: String,
    /// HTTP status of the response; none if the caller disconnected first. In this case, the change might have been
    /// made or not.
    pub status: Option<u16>,
    /// The request's id.
    pub request_id: String,
}

/// A sign-in with an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignInRecord {
    /// Email address of the user, as it was entered.
    pub user: String,
    /// Address of the client.
    pub remote: IpAddr,
    /// With what, or why it was refused.
    pub how: String,
}

/// An event that a node records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum JournalEvent {
    /// The program started on this host.
    NodeStarted {
        /// Version of the program.
        version: String,
        /// The previous run did not stop normally: it was killed, it crashed, or the host lost power.
        unclean: bool,
    },
    /// The program stops, normally or because a part of it failed. Entries of its remaining work can follow.
    NodeStopped {
        /// Why.
        reason: String,
    },
    /// The leader or its term has changed.
    LeaderChanged {
        /// The new leader.
        leader: NodeName,
        /// Raft term.
        term: u64,
    },
    /// The cluster now considers a node up or down.
    VerdictChanged {
        /// The node.
        node: NodeName,
        /// The new state.
        verdict: NodeHealth,
        /// Why.
        cause: String,
    },
    /// An operator has changed the administrative state of a node.
    AdminChanged {
        /// The node.
        node: NodeName,
        /// The new administrative state.
        admin: AdminState,
    },
    /// A node is a member of the cluster.
    NodeJoined {
        /// The node.
        node: NodeName,
        /// Why; none if it was a member before this node knew about it.
        cause: Option<String>,
    },
    /// A node has left the cluster.
    NodeLeft {
        /// The node.
        node: NodeName,
    },
    /// A site has a new home node.
    SitePlaced {
        /// The site.
        site: SiteName,
        /// Its home node.
        home: NodeName,
        /// Its previous home node.
        from: Option<NodeName>,
        /// Why.
        cause: String,
    },
    /// A connector has registered with a new key.
    ConnectorRegistered {
        /// Its site.
        site: SiteName,
        /// Version that it reports.
        version: String,
        /// Whether it replaces another key.
        replaced: bool,
    },
    /// A certificate was issued.
    CertificateIssued {
        /// Names in the certificate.
        names: Vec<HostName>,
        /// Number that grows with each renewal.
        generation: u64,
        /// End of validity.
        not_after: Moment,
    },
    /// This node has gained or lost contact with another node.
    PeerSeen {
        /// The other node.
        node: NodeName,
        /// Whether it responds.
        alive: bool,
    },
    /// The tunnel between a site and this node has started or stopped working.
    TunnelSeen {
        /// The site.
        site: SiteName,
        /// Whether it works.
        alive: bool,
    },
    /// A connector has opened or closed its control socket on this node.
    SocketSeen {
        /// Its site.
        site: SiteName,
        /// Whether it is open.
        attached: bool,
    },
    /// The API has received a write request.
    ApiWrite(ApiWrite),
    /// Events are missing in the journal.
    EntriesLost {
        /// Number of missing events.
        count: u64,
    },
    /// A user has signed in at this node.
    SignedIn(SignInRecord),
    /// This node has refused a sign-in.
    SignInRefused(SignInRecord),
    /// This node has refused a visitor of an application. Recorded once a minute for each client and application.
    AccessRefused {
        /// Host name of the application.
        host: HostName,
        /// Email address of the visitor, if signed in.
        user: Option<String>,
        /// Address of the client.
        remote: IpAddr,
        /// Why.
        reason: String,
    },
    /// A connection of this node to Postgres or Valkey has failed, or works again.
    ServiceSeen {
        /// The service.
        service: ServiceKind,
        /// Its URL, without the password.
        url: String,
        /// The error; none if it works again.
        error: Option<String>,
    },
}

impl JournalEvent {
    /// The copy of a change that the cluster has decided; none for changes that journals do not contain.
    fn of_change(change: &Change, cause: String) -> Option<Self> {
        let name = &change.subject.name;
        let node = |id: &NodeId| NodeName { id: *id, name: name.clone() };
        let site = |id: &SiteId| SiteName { site_id: *id, name: name.clone() };
        Some(match (&change.subject.object, change.what.clone()) {
            (_, ChangeKind::Leads { term, leader, .. }) => Self::LeaderChanged { leader, term },
            (Object::Node(id), ChangeKind::Judged(verdict)) => {
                Self::VerdictChanged { node: node(id), verdict, cause }
            }
            (Object::Node(id), ChangeKind::Wanted(admin)) => Self::AdminChanged { node: node(id), admin },
            (Object::Node(id), ChangeKind::Made) => Self::NodeJoined { node: node(id), cause: Some(cause) },
            (Object::Node(id), ChangeKind::Gone) => Self::NodeLeft { node: node(id) },
            (Object::Site(id), ChangeKind::Placed { home, from, .. }) if from.as_ref() != Some(&home) => {
                Self::SitePlaced { site: site(id), home, from, cause }
            }
            (Object::Site(id), ChangeKind::Registered { version, first, .. }) => {
                Self::ConnectorRegistered { site: site(id), version, replaced: !first }
            }
            (_, ChangeKind::Issued { generation, not_after }) => {
                let names = name.split(", ").filter_map(|name| name.parse().ok()).collect();
                Self::CertificateIssued { names, generation, not_after: Moment(not_after) }
            }
            _ => return None,
        })
    }

    /// The change in this copy, as far as it is stored; none for observations of this node.
    fn change(&self) -> Option<Change> {
        let (subject, what) = match self.clone() {
            Self::LeaderChanged { leader, term } => {
                (Subject::cluster(), ChangeKind::Leads { term, leader, before: None })
            }
            Self::VerdictChanged { node, verdict, .. } => (of_node(&node), ChangeKind::Judged(verdict)),
            Self::AdminChanged { node, admin } => (of_node(&node), ChangeKind::Wanted(admin)),
            Self::NodeJoined { node, .. } => (of_node(&node), ChangeKind::Made),
            Self::NodeLeft { node } => (of_node(&node), ChangeKind::Gone),
            Self::SitePlaced { site, home, from, .. } => {
                (of_site(&site), ChangeKind::Placed { home, from, standbys: Vec::new(), epoch: Epoch(0) })
            }
            Self::ConnectorRegistered { site, version, replaced } => {
                (of_site(&site), ChangeKind::Registered { version, multi_homed: false, first: !replaced })
            }
            Self::CertificateIssued { names, generation, not_after } => {
                let names: Vec<&str> = names.iter().map(HostName::as_str).collect();
                let object = Object::Certificate(CertificateId(0));
                let certificate = Subject { object, name: names.join(", "), org: None };
                (certificate, ChangeKind::Issued { generation, not_after: not_after.0 })
            }
            _ => return None,
        };
        Some(Change { subject, what })
    }

    /// The reason, as far as it is known.
    #[must_use]
    pub fn why(&self) -> Option<String> {
        match self {
            Self::NodeStarted { unclean: true, .. } => Some(
                "the previous process was not shut down: it was killed, crashed, or lost power".to_owned(),
            ),
            Self::NodeStopped { reason } => Some(reason.clone()),
            Self::VerdictChanged { cause, .. } | Self::SitePlaced { cause, .. } => Some(cause.clone()),
            Self::NodeJoined { cause, .. } => cause.clone(),
            Self::ApiWrite(write) => {
                let from = write.remote.map(|remote| format!(" from {remote}")).unwrap_or_default();
                Some(format!("{}{from}, request {}", write.who, write.request_id))
            }
            Self::SignedIn(SignInRecord { remote, how, .. })
            | Self::SignInRefused(SignInRecord { remote, how, .. }) => Some(format!("{how}, from {remote}")),
            Self::AccessRefused { remote, reason, .. } => Some(format!("{reason}, from {remote}")),
            Self::ServiceSeen { error, .. } => error.clone(),
            Self::EntriesLost { .. } => Some("the journal could not keep up, or its disk failed".to_owned()),
            _ => None,
        }
    }
}

/// Describes the event for people.
impl fmt::Display for JournalEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeStarted { version, .. } => write!(f, "this node started, version {version}"),
            Self::NodeStopped { .. } => f.write_str("this node stops"),
            Self::PeerSeen { node, alive } => {
                let answers = if *alive { "answers" } else { "does not answer" };
                write!(f, "{} {answers} this node", of_node(node))
            }
            Self::TunnelSeen { site, alive } => {
                let state = if *alive { "up" } else { "down" };
                write!(f, "the tunnel from {} to this node is {state}", of_site(site))
            }
            Self::SocketSeen { site, attached } => {
                let change = if *attached { "attached to" } else { "is gone from" };
                write!(f, "the connector of {} {change} this node", of_site(site))
            }
            Self::ApiWrite(ApiWrite { verb, path, status: Some(status), .. }) => {
                write!(f, "{verb} {path} was answered {status}")
            }
            Self::ApiWrite(ApiWrite { verb, path, status: None, .. }) => {
                write!(f, "{verb} {path} was not answered: the caller went away")
            }
            Self::SignedIn(SignInRecord { user, .. }) => write!(f, "{user} signed in"),
            Self::SignInRefused(SignInRecord { user, .. }) => write!(f, "the sign-in of {user} was refused"),
            Self::AccessRefused { host, user: Some(user), .. } => write!(f, "{user} has no access to {host}"),
            Self::AccessRefused { host, user: None, .. } => write!(f, "a visitor has no access to {host}"),
            Self::ServiceSeen { service, url, error } => {
                let state = if error.is_some() { "is not available" } else { "is available again" };
                write!(f, "{service} at {url} {state}")
            }
            Self::EntriesLost { count } => write!(f, "{count} entries are missing here"),
            decided => decided.change().map_or(Ok(()), |change| write!(f, "{change:#}")),
        }
    }
}

/// An entry, as the node stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// Time of the event: the log time for decisions of the cluster, otherwise the clock of this node.
    pub at: Timestamp,
    /// The revision with this change; none if it is not part of the state.
    pub revision: Option<Revision>,
    /// What happened.
    pub event: JournalEvent,
}

impl JournalEntry {
    /// Returns copies of the changes in a decision.
    pub fn of_decision(decision: &Decision) -> impl Iterator<Item = Self> {
        let event = move |change: &Change| JournalEvent::of_change(change, decision.cause.to_string());
        let entry = move |event| Self { at: decision.at, revision: Some(decision.revision), event };
        decision.changes.iter().filter_map(event).map(entry)
    }
}

/// An entry, as clients read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JournalLine {
    /// Its number in this node's journal. To continue, send the last one as `after`.
    pub serial: u64,
    /// When it happened.
    pub at: Moment,
    /// The revision with this change.
    #[serde(default, with = "optional_revision")]
    #[schemars(with = "Option<String>")]
    pub revision: Option<Revision>,
    /// Description for people.
    pub what: String,
    /// Reason for people.
    pub why: Option<String>,
    /// The [`JournalEvent`] for programs, or null if this version of the node can't read it. It has no fixed type, so
    /// that clients can read the entries of newer nodes.
    pub event: Value,
}

impl JournalLine {
    /// Renders an entry.
    #[must_use]
    pub fn new(serial: u64, entry: &JournalEntry) -> Self {
        Self {
            serial,
            at: Moment(entry.at),
            revision: entry.revision,
            what: entry.event.to_string(),
            why: entry.event.why(),
            event: serde_json::to_value(&entry.event).unwrap_or_default(),
        }
    }

    /// Renders an entry that can't be read.
    #[must_use]
    pub fn unreadable(serial: u64, at: Timestamp, reason: &str) -> Self {
        let what = "an entry that this version cannot read".to_owned();
        Self {
            serial,
            at: Moment(at),
            revision: None,
            what,
            why: Some(reason.to_owned()),
            event: Value::Null,
        }
    }
}

/// Response to `GET /node/journal`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JournalPage {
    /// The node to which the journal belongs.
    pub node_id: NodeId,
    /// The entries, oldest first.
    pub entries: Vec<JournalLine>,
}

#[cfg(test)]
mod tests {
    use pangolin_core::values::codec;

    use super::*;

    fn node() -> NodeName {
        NodeName { id: NodeId(2), name: "n2".to_owned() }
    }

    fn cause() -> String {
        "c".to_owned()
    }

    fn site() -> SiteName {
        SiteName { site_id: SiteId(4), name: "lab/home".to_owned() }
    }

    /// Every variant with its stored form and its text. Only append lines, and never change a stored form.
    fn golden() -> Vec<(JournalEvent, &'static str, &'static str)> {
        use JournalEvent as E;
        let write = |status| {
            E::ApiWrite(ApiWrite {
                who: "operator uid 0".to_owned(),
                remote: Some(IpAddr::from([192, 0, 2, 9])),
                verb: "PUT".to_owned(),
                path: "/org".to_owned(),
                status,
                request_id: "r".to_owned(),
            })
        };
        let sign_in = |how: &str| SignInRecord {
            user: "ada@example.com".to_owned(),
            remote: IpAddr::from([192, 0, 2, 9]),
            how: how.to_owned(),
        };
        vec![
            (
                E::NodeStarted { version: "1".to_owned(), unclean: true },
                "010301010900013101",
                "this node started, version 1 (the previous process was not shut down: it was killed, crashed, or \
                 lost power)",
            ),
            (E::NodeStopped { reason: cause() }, "0103010109010163", "this node stops (c)"),
            (E::LeaderChanged { leader: node(), term: 5 }, "01030101090202026e3205", "n2 leads in term 5"),
            (
                E::VerdictChanged { node: node(), verdict: NodeHealth::Down, cause: cause() },
                "01030101090302026e32010163",
                "node n2 (id 2) is down (c)",
            ),
            (
                E::AdminChanged { node: node(), admin: AdminState::Drained },
                "01030101090402026e3201",
                "node n2 (id 2) is drained",
            ),
            (
                E::NodeJoined { node: node(), cause: Some(cause()) },
                "01030101090502026e32010163",
                "node n2 (id 2) joins the cluster (c)",
            ),
            (E::NodeLeft { node: node() }, "01030101090602026e32", "node n2 (id 2) leaves the cluster"),
            (
                E::SitePlaced { site: site(), home: node(), from: Some(node()), cause: cause() },
                "01030101090704086c61622f686f6d6502026e320102026e320163",
                "site lab/home (id 4) stays on n2 (c)",
            ),
            (
                E::ConnectorRegistered { site: site(), version: "1".to_owned(), replaced: true },
                "01030101090804086c61622f686f6d65013101",
                "the connector of site lab/home (id 4) registered a new key, version 1",
            ),
            (
                E::CertificateIssued {
                    names: vec!["a.b".parse().expect("a name")],
                    generation: 3,
                    not_after: Moment(Timestamp(1_795_243_745_123)),
                },
                "0103010109090103612e620318323032362d31312d32315430363a34393a30352e3132335a",
                "the certificate for a.b is issued, generation 3, valid until 2026-11-21T06:49:05.123Z",
            ),
            (
                E::PeerSeen { node: node(), alive: false },
                "01030101090a02026e3200",
                "node n2 (id 2) does not answer this node",
            ),
            (
                E::TunnelSeen { site: site(), alive: true },
                "01030101090b04086c61622f686f6d6501",
                "the tunnel from site lab/home (id 4) to this node is up",
            ),
            (
                E::SocketSeen { site: site(), attached: true },
                "01030101090c04086c61622f686f6d6501",
                "the connector of site lab/home (id 4) attached to this node",
            ),
            (
                write(Some(201)),
                "01030101090d0e6f70657261746f722075696420300100c000020903505554042f6f726701c90172",
                "PUT /org was answered 201 (operator uid 0 from 192.0.2.9, request r)",
            ),
            (
                E::EntriesLost { count: 7 },
                "01030101090e07",
                "7 entries are missing here (the journal could not keep up, or its disk failed)",
            ),
            (
                E::SitePlaced { site: site(), home: node(), from: None, cause: cause() },
                "01030101090704086c61622f686f6d6502026e32000163",
                "site lab/home (id 4) is placed on n2 (c)",
            ),
            (
                E::SignedIn(sign_in("password")),
                "01030101090f0f616461406578616d706c652e636f6d00c00002090870617373776f7264",
                "ada@example.com signed in (password, from 192.0.2.9)",
            ),
            (
                E::SignInRefused(sign_in("wrong password")),
                "0103010109100f616461406578616d706c652e636f6d00c00002090e77726f6e672070617373776f7264",
                "the sign-in of ada@example.com was refused (wrong password, from 192.0.2.9)",
            ),
            (
                E::AccessRefused {
                    host: "a.b".parse().expect("a name"),
                    user: Some("ada@example.com".to_owned()),
                    remote: IpAddr::from([192, 0, 2, 9]),
                    reason: cause(),
                },
                "01030101091103612e62010f616461406578616d706c652e636f6d00c00002090163",
                "ada@example.com has no access to a.b (c, from 192.0.2.9)",
            ),
            (
                E::ServiceSeen { service: ServiceKind::Valkey, url: "u".to_owned(), error: Some(cause()) },
                "010301010912010175010163",
                "Valkey at u is not available (c)",
            ),
        ]
    }

    #[test]
    fn stored_forms_and_texts_of_events_stay_the_same() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let mut wrong = Vec::new();
        for (event, stored, text) in golden() {
            let revision = Some(Revision { lineage: 1, index: 9 });
            let entry = JournalEntry { at: Timestamp(3), revision, event };
            let bytes = codec::encode(&entry).expect("encoded");
            assert_eq!(codec::decode::<JournalEntry>(&bytes, 1000).expect("decoded"), entry);
            if hex(bytes.clone()) != stored {
                wrong.push(hex(bytes));
            }
            let line = JournalLine::new(7, &entry);
            let why = line.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            assert_eq!(format!("{}{why}", line.what), text);
            assert_eq!(serde_json::from_value::<JournalEvent>(line.event).expect("JSON"), entry.event);
            if let Some(change) = entry.event.change() {
                let copy = JournalEvent::of_change(&change, cause());
                let is_news = !text.contains(" stays on ");
                assert_eq!(
                    copy,
                    is_news.then_some(entry.event),
                    "a copy of the decision has the same content"
                );
            }
        }
        assert_eq!(wrong, Vec::<String>::new(), "stored differently");
        let json = serde_json::to_value(JournalEvent::NodeLeft { node: node() }).expect("JSON");
        assert_eq!(json, serde_json::json!({"nodeLeft": {"node": {"nodeId": 2, "name": "n2"}}}));
    }

    #[test]
    fn entries_of_newer_nodes_can_be_read() {
        let line = r#"{"serial":1,"at":"2026-11-21T06:49:05.123Z","revision":"1.9","what":"x","why":null,
            "event":{"notYetKnown":{"x":1}},"more":true}"#;
        assert_eq!(serde_json::from_str::<JournalLine>(line).expect("a line").what, "x");
    }
}
