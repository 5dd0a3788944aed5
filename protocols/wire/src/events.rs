//! Decisions and their reasons: `GET /events`.

use std::collections::BTreeMap;

use pangolin_core::{Decision, Object, Revision, Slug, model::decision::Subject};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EventChange, HistoryRange, JournalLine, Moment, cluster::optional_revision, text};

/// Response to `GET /events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventPage {
    /// The decisions, oldest first.
    pub events: Vec<Event>,
    /// Whether more events are already available.
    pub more: bool,
    /// To continue, send this revision as `since`. It is valid on every node.
    #[serde(with = "text")]
    #[schemars(with = "String")]
    pub next: Revision,
    /// If set, some events between the requested revision and this one are not stored any more.
    #[serde(default, with = "optional_revision")]
    #[schemars(with = "Option<String>")]
    pub missing_up_to: Option<Revision>,
    /// Whether changes that pass the filters might be missing: a command changed more than the nodes keep, and Postgres did not
    /// supply the rest. The access report of an application does not have this limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub might_lack_changes: bool,
    /// With `node`: the positions in the journals of the nodes. To continue, send it as `after`, together with `next`
    /// as `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// With `node`: names of nodes that sent no events, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unavailable: BTreeMap<String, String>,
    /// The history that was searched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryRange>,
}

/// A decision of the cluster with its cause, or an observation of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// Position in the log; none for an observation.
    #[serde(default, with = "optional_revision")]
    #[schemars(with = "Option<String>")]
    pub revision: Option<Revision>,
    /// When, in log time.
    pub at: Moment,
    /// Term of the leader at that time; none before the first one.
    pub term: Option<u64>,
    /// Whether the cluster decided automatically, and not an operator.
    pub automatic: bool,
    /// Who made the decision.
    pub actor: String,
    /// Why.
    pub reason: String,
    /// What its author has written about it, such as a commit: the header `Pangolin-Message` of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The earlier decisions that led to it, the closest first.
    pub because: Vec<String>,
    /// What it changed, as text.
    pub what: String,
    /// The same as data; none for an observation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<EventChange>,
    /// Number of further changes, if they were too many for one event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more_changes: Option<u32>,
    /// The objects that it affects.
    pub subjects: Vec<EventSubject>,
    /// Whether it has changed settings that an undo can bring back. A later change can still prevent the undo.
    #[serde(default)]
    pub undoable: bool,
    /// Name of the node that has observed it; none for a decision, which is the same on every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// An object that an event affects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventSubject {
    /// Kind of object: `node`, `site`, `resource` …
    pub kind: String,
    /// Its id; none for the cluster itself.
    pub id: Option<String>,
    /// Its name at that time.
    pub name: String,
    /// Its organisation; none for the cluster's own.
    pub org_id: Option<Slug>,
}

impl Event {
    /// Converts a decision of `actor`.
    #[must_use]
    pub fn new(decision: &Decision, actor: String) -> Self {
        let subjects = decision.listed_changes().map(|change| EventSubject::new(&change.subject));
        let mut distinct: Vec<EventSubject> = Vec::new();
        for subject in subjects {
            if !distinct.contains(&subject) {
                distinct.push(subject);
            }
        }
        Self {
            revision: Some(decision.revision),
            at: decision.at.into(),
            term: decision.term,
            automatic: !decision.cause.actor.is_operator(),
            actor,
            reason: decision.cause.reason.clone(),
            message: decision.cause.message.clone(),
            because: decision.cause.because.iter().map(ToString::to_string).collect(),
            what: decision.text(),
            changes: decision.listed_changes().map(EventChange::new).collect(),
            more_changes: Some(decision.more).filter(|more| *more > 0),
            subjects: distinct,
            undoable: false,
            node: None,
        }
    }

    /// Converts an observation of the node with this name; none for its copy of a decision.
    #[must_use]
    pub fn observed(node: &str, line: JournalLine) -> Option<Self> {
        line.revision.is_none().then(|| Self {
            revision: None,
            at: line.at,
            term: None,
            automatic: line.event.get("apiWrite").is_none(),
            actor: format!("node {node}"),
            reason: line.why.unwrap_or_default(),
            message: None,
            because: Vec::new(),
            what: line.what,
            changes: Vec::new(),
            more_changes: None,
            subjects: Vec::new(),
            undoable: false,
            node: Some(node.to_owned()),
        })
    }
}

impl EventSubject {
    /// All values of `kind`.
    pub const KINDS: [&str; 15] = [
        "cluster",
        "node",
        "token",
        "org",
        "user",
        "role",
        "key",
        "site",
        "domain",
        "resource",
        "target",
        "recordSet",
        "certificate",
        "issuer",
        "provisioningKey",
    ];

    /// Returns a subject that is not an object of the state.
    #[must_use]
    pub fn named(kind: &str, name: impl ToString) -> Self {
        Self { kind: kind.to_owned(), id: None, name: name.to_string(), org_id: None }
    }

    /// Converts the subject of a change.
    #[must_use]
    pub fn new(subject: &Subject) -> Self {
        let (kind, id) = Self::kind_and_id(&subject.object);
        Self { kind: kind.to_owned(), id, name: subject.name.clone(), org_id: subject.org.clone() }
    }

    /// Returns `kind` and `id` of an object.
    #[must_use]
    pub fn kind_and_id(object: &Object) -> (&'static str, Option<String>) {
        match object {
            Object::Cluster => ("cluster", None),
            Object::Node(id) => ("node", Some(id.to_string())),
            Object::Token(id) => ("token", Some(id.to_string())),
            Object::Org(id) => ("org", Some(id.to_string())),
            Object::User(id) => ("user", Some(id.to_string())),
            Object::Role(id) => ("role", Some(id.to_string())),
            Object::ApiKey(id) => ("key", Some(id.clone())),
            Object::Site(id) => ("site", Some(id.to_string())),
            Object::Domain(id) => ("domain", Some(id.to_string())),
            Object::Resource(id) => ("resource", Some(id.to_string())),
            Object::Target(id) => ("target", Some(id.to_string())),
            Object::RecordSet(name) => ("recordSet", Some(name.to_string())),
            Object::Certificate(id) => ("certificate", Some(id.to_string())),
            Object::Issuer(name) => ("issuer", Some(name.to_string())),
            Object::ProvisioningKey(id) => ("provisioningKey", Some(id.clone())),
        }
    }
}
