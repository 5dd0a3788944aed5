//! Decisions: what commands have changed, when, and why.
//!
//! Every command that changes something adds one [`Decision`] to the state, which is the same on every node. The data
//! of decisions is stored, so it has the same compatibility rules as commands. That includes the texts within it: reasons,
//! values, problems and changes of databases.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        Cause, Object,
        record::{AdminState, NodeHealth},
    },
    values::{CertificateId, Epoch, NodeId, RequestId, Revision, Slug, Timestamp},
};

/// Number of changes that a decision always lists. Below feature level 8, further changes are only counted.
pub const CHANGES_MAX: usize = 16;
/// Maximum number of changes that a decision lists from feature level 8 on.
pub const WHOLE_CHANGES_MAX: usize = 256;
/// From feature level 8 on, a decision cuts nothing until its changes have this [`Change::size`]. That is enough for about 400
/// entries of lists. After it, the limits of the earlier levels apply.
pub const WHOLE_BYTES_MAX: usize = 32 * 1024;
/// Maximum length of the message of a change, in bytes. It is enough for a commit with a paragraph.
pub const MESSAGE_MAX: usize = 1024;
/// The bytes that each change, edit and person counts in addition to its texts.
const ITEM_BYTES: usize = 32;
/// Number of fields that a change of settings always lists.
pub const EDITS_MAX: usize = 32;
/// Maximum length of a stored reason, in bytes. The text can come from a client.
pub const REASON_MAX: usize = 512;
/// Maximum number of earlier decisions that are listed as causes.
pub const LINKS_MAX: usize = 8;
/// Maximum length of a value in a change, in bytes, unless it is stored whole ([`WHOLE_BYTES_MAX`]).
pub const VALUE_MAX: usize = 128;

/// An applied command that has changed something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// Position in the log.
    pub revision: Revision,
    /// Time of the command.
    pub at: Timestamp,
    /// Term of the leader at that time. `None` before the first leader.
    pub term: Option<u64>,
    /// The request that caused it, if any.
    pub request: Option<RequestId>,
    /// User or program, reason, and earlier decisions that led to it.
    pub cause: Cause,
    /// The changes, the main one first.
    pub changes: Vec<Change>,
    /// Number of further changes.
    pub more: u32,
}

/// The object of a change, with its name and organisation at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    /// The object.
    pub object: Object,
    /// Name. Empty if the ID is the name.
    pub name: String,
    /// Organisation of the object. `None`: it belongs to the cluster.
    pub org: Option<Slug>,
}

impl Subject {
    /// Returns the cluster itself as subject.
    #[must_use]
    pub fn cluster() -> Self {
        Self { object: Object::Cluster, name: String::new(), org: None }
    }

    /// Returns its kind and name. The ID is a part of it only if the name does not identify the object.
    #[must_use]
    pub fn without_id(&self) -> String {
        let kind = match self.object {
            _ if self.name.is_empty() => return self.to_string(),
            Object::Certificate(_) => "the certificate for",
            Object::Node(_) => "node",
            Object::User(_) => "user",
            Object::Role(_) => "role",
            Object::Site(_) => "site",
            Object::Domain(_) => "domain",
            Object::Resource(_) => "resource",
            Object::Target(_) => "target",
            _ => return self.to_string(),
        };
        format!("{kind} {}", self.name)
    }
}

/// A node with its name at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeName {
    /// Node ID (`nodeId` in the JSON of journals).
    #[serde(rename = "nodeId")]
    pub id: NodeId,
    /// Node name.
    pub name: String,
}

/// A change of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The object.
    pub subject: Subject,
    /// Kind of change.
    pub what: ChangeKind,
}

/// Kinds of changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// Created.
    Made,
    /// Removed.
    Gone,
    /// Values were changed.
    Edited(Vec<Edit>),
    /// The leader has marked a node as up or down.
    Judged(NodeHealth),
    /// An operator has changed the `admin` state of a node.
    Wanted(AdminState),
    /// A site was placed.
    Placed {
        /// New home node.
        home: NodeName,
        /// Previous home node.
        from: Option<NodeName>,
        /// New standbys, best first.
        standbys: Vec<NodeName>,
        /// Epoch of the placement.
        epoch: Epoch,
    },
    /// A connector has registered with a new key.
    Registered {
        /// Version that the connector reported.
        version: String,
        /// Whether it keeps tunnels to several nodes at once.
        multi_homed: bool,
        /// Whether this is the first connector of the site.
        first: bool,
    },
    /// A certificate was issued.
    Issued {
        /// Increases with each renewal.
        generation: u64,
        /// End of validity.
        not_after: Timestamp,
    },
    /// A new leader has started its tasks.
    Leads {
        /// Raft term.
        term: u64,
        /// New leader.
        leader: NodeName,
        /// Previous leader.
        before: Option<NodeName>,
    },
    /// A node has joined with a join token.
    Used(NodeName),
    /// The leadership was transferred on request.
    Handed {
        /// Previous leader.
        from: NodeName,
        /// New leader.
        to: NodeName,
    },
    /// A new lineage has started: the cluster was recovered from one node, or from a backup on a new host.
    LineageBegun {
        /// Number of the lineage.
        lineage: u64,
        /// Last revision of the previous lineage that is part of the new one.
        from: Revision,
    },
    /// An earlier catalog has replaced the current one.
    Restored {
        /// The revision from which the catalog was taken.
        from: Revision,
    },
    /// A problem has started, or has become more severe.
    ProblemStarted {
        /// What is wrong.
        summary: String,
        /// Why.
        cause: String,
    },
    /// A problem has ended.
    ProblemEnded {
        /// What was wrong.
        summary: String,
    },
    /// The primary or the standbys of a database have changed.
    Database {
        /// The database.
        kind: crate::model::database::Kind,
        /// What has changed.
        text: String,
    },
    /// A problem has ended without a repair. Below feature level 6, this is [`Self::ProblemEnded`].
    ProblemEndedByRemoval {
        /// What was wrong.
        summary: String,
        /// What has happened to the object.
        removal: Removal,
    },
    /// People have got or lost something that opens this application. It follows the changes of these people.
    Access(Vec<PersonAccess>),
}

/// A change of one person that affects an application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonAccess {
    /// Email address at that time.
    pub email: String,
    /// What opens the application.
    pub grant: GrantKind,
    /// What has happened.
    pub change: GrantChange,
}

/// Why an application accepts a person. It is stored, so new variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantKind {
    /// The role with this name.
    Role(String),
    /// The application accepts all members of its organisation.
    Member,
    /// The application names the person.
    Listed,
    /// The person administers the cluster.
    ClusterAdministrator,
}

/// How a grant has begun or ended. It is stored, so new variants are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantChange {
    /// The person has got it.
    Gained,
    /// The suspension of the person has ended.
    Resumed,
    /// It was removed from the person.
    Lost,
    /// The person was suspended.
    Suspended,
    /// The account was deleted.
    PersonDeleted,
    /// The role was deleted.
    RoleDeleted,
}

impl GrantChange {
    /// Returns whether the person has the grant after the change.
    #[must_use]
    pub fn opens(self) -> bool {
        matches!(self, Self::Gained | Self::Resumed)
    }
}

impl fmt::Display for GrantKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(name) => write!(f, "by the role {name}"),
            Self::Member => f.write_str("as a member"),
            Self::Listed => f.write_str("as a listed person"),
            Self::ClusterAdministrator => f.write_str("as an administrator of the cluster"),
        }
    }
}

impl fmt::Display for PersonAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { email, grant, change } = self;
        let verb = if change.opens() { "gets" } else { "loses" };
        let remark = match change {
            GrantChange::Gained | GrantChange::Lost => "",
            GrantChange::Resumed => " (no longer suspended)",
            GrantChange::Suspended => " (suspended)",
            GrantChange::PersonDeleted => " (account deleted)",
            GrantChange::RoleDeleted => " (role deleted)",
        };
        write!(f, "{email} {verb} access {grant}{remark}")
    }
}

/// Why a problem has ended without a repair. It is stored, so new variants are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removal {
    /// Its node was removed.
    Removed,
    /// Another node has the name of its node, for example after a restore.
    Replaced,
    /// Its object was deleted.
    Deleted,
    /// Its resource or site was disabled.
    Disabled,
}

impl Removal {
    /// Returns the name in the API and in alerts.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Removed => "removed",
            Self::Replaced => "replaced",
            Self::Deleted => "deleted",
            Self::Disabled => "disabled",
        }
    }

    /// Returns the summary of a problem with a note: `node n3 does not respond (now removed)`.
    #[must_use]
    pub fn added_to(self, summary: &str) -> String {
        format!("{summary} (now {})", self.as_str())
    }
}

/// A changed value. Secrets have empty texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// Name of the value.
    pub field: String,
    /// Previous value.
    pub before: String,
    /// New value.
    pub after: String,
}

impl Edit {
    /// Ends the field of an edit that adds one entry to a list, or removes one. From feature level 6 on, such edits
    /// follow the edit of the whole list, whose values can be cut. From level 8 on, a long list has only them.
    pub(crate) const ENTRY: &str = ".[]";
    /// The field of the last edit of a change that was too large for its decision. `after` is the number of omitted edits.
    pub const OMITTED: &str = "omitted edits";

    /// Returns about how many bytes it needs.
    #[must_use]
    pub fn size(&self) -> usize {
        ITEM_BYTES + self.field.len() + self.before.len() + self.after.len()
    }

    /// Returns the field of the list, if the edit adds or removes one entry.
    #[must_use]
    pub fn list(&self) -> Option<&str> {
        self.field.strip_suffix(Self::ENTRY)
    }

    /// Returns whether it changes one of these fields, or a part of one.
    #[must_use]
    pub fn is_about(&self, fields: &[&str]) -> bool {
        let contains = |field: &&str| {
            self.field.strip_prefix(field).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        fields.iter().any(contains)
    }
}

/// Aspects of an object that change independently. The decision log keeps the latest decisions of each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Aspect {
    /// Creation and removal.
    Existence,
    /// Values.
    Values,
    /// Whether a node is up or down.
    Verdict,
    /// State that an operator has set.
    Admin,
    /// Home node and standbys.
    Placement,
    /// Registered connector.
    Connector,
    /// Issued certificates.
    Issuance,
    /// Leadership.
    Leadership,
    /// Use of a token.
    Use,
    /// Start and end of problems.
    Problem,
    /// Supervised databases.
    Database,
    /// The people who can open an application.
    Access,
}

impl ChangeKind {
    /// Returns the aspect of the object that has changed.
    #[must_use]
    pub fn aspect(&self) -> Aspect {
        match self {
            Self::Made | Self::Gone | Self::LineageBegun { .. } => Aspect::Existence,
            Self::Edited(_) | Self::Restored { .. } => Aspect::Values,
            Self::Judged(_) => Aspect::Verdict,
            Self::Wanted(_) => Aspect::Admin,
            Self::Placed { .. } => Aspect::Placement,
            Self::Registered { .. } => Aspect::Connector,
            Self::Issued { .. } => Aspect::Issuance,
            Self::Leads { .. } | Self::Handed { .. } => Aspect::Leadership,
            Self::Used(_) => Aspect::Use,
            Self::ProblemStarted { .. } | Self::ProblemEnded { .. } | Self::ProblemEndedByRemoval { .. } => {
                Aspect::Problem
            }
            Self::Database { .. } => Aspect::Database,
            Self::Access(_) => Aspect::Access,
        }
    }

    /// Returns the nodes in this change, without its subject.
    fn nodes(&self) -> Vec<&NodeName> {
        match self {
            Self::Placed { home, from, standbys, .. } => {
                std::iter::once(home).chain(from).chain(standbys).collect()
            }
            Self::Leads { leader, before, .. } => std::iter::once(leader).chain(before).collect(),
            Self::Used(node) => vec![node],
            Self::Handed { from, to } => vec![from, to],
            _ => Vec::new(),
        }
    }
}

impl Decision {
    /// Returns the changes that a list shows. Where it shows the changes of people, their effects on each application would only
    /// repeat them.
    pub fn listed_changes(&self) -> impl Iterator<Item = &Change> {
        let has_people = self.changes.iter().any(|change| matches!(change.subject.object, Object::User(_)));
        self.changes
            .iter()
            .filter(move |change| !(has_people && matches!(change.what, ChangeKind::Access(_))))
    }

    /// Returns whether it lacks changes or edits, because they were too many for the state.
    #[must_use]
    pub fn is_shortened(&self) -> bool {
        let lacks_edits = |change: &Change| match &change.what {
            ChangeKind::Edited(edits) => edits.last().is_some_and(|last| last.field == Edit::OMITTED),
            _ => false,
        };
        self.more > 0 || self.changes.iter().any(lacks_edits)
    }

    /// Returns whether the decision is about this object, or mentions it.
    #[must_use]
    pub fn concerns(&self, object: &Object) -> bool {
        self.listed_changes().any(|change| {
            change.subject.object == *object
                || matches!(object, Object::Node(id) if change.what.nodes().iter().any(|node| node.id == *id))
        })
    }

    /// Returns whether it is the restore of an earlier state.
    #[must_use]
    pub fn is_restore(&self) -> bool {
        self.changes.iter().any(|change| matches!(change.what, ChangeKind::Restored { .. }))
    }

    /// Returns the name that the node has in this decision.
    pub(crate) fn name_of(&self, id: NodeId) -> Option<&str> {
        self.changes.iter().find_map(|change| match &change.subject {
            Subject { object: Object::Node(node), name, .. } if *node == id => Some(name.as_str()),
            _ => change.what.nodes().into_iter().find(|node| node.id == id).map(|node| node.name.as_str()),
        })
    }

    /// Returns all changes as a text.
    #[must_use]
    pub fn text(&self) -> String {
        let mut texts: Vec<String> = self.listed_changes().map(ToString::to_string).collect();
        if self.more > 0 {
            texts.push(format!("and {} more changes", self.more));
        }
        texts.join("; ")
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() { write!(f, "node {}", self.id) } else { f.write_str(&self.name) }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.object {
            Object::Cluster => write!(f, "the cluster"),
            Object::Node(_) | Object::Site(_) if name.is_empty() => self.object.fmt(f),
            // Journals do not store this ID.
            Object::Certificate(CertificateId(0)) => write!(f, "the certificate for {name}"),
            Object::Certificate(id) => write!(f, "the certificate for {name} (id {id})"),
            Object::Issuer(name) => write!(f, "the issuer {name}"),
            Object::Node(id) => write!(f, "node {name} (id {id})"),
            Object::User(id) => write!(f, "user {name} (id {id})"),
            Object::Role(id) => write!(f, "role {name} (id {id})"),
            Object::Site(id) => write!(f, "site {name} (id {id})"),
            Object::Domain(id) => write!(f, "domain {name} (id {id})"),
            Object::Resource(id) => write!(f, "resource {name} (id {id})"),
            Object::Target(id) => write!(f, "target {name} (id {id})"),
            Object::ApiKey(id) => write!(f, "API key {name} ({id})"),
            Object::ProvisioningKey(id) => write!(f, "provisioning key {name} ({id})"),
            Object::Token(_) | Object::Org(_) | Object::RecordSet(_) => self.object.fmt(f),
        }
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(list) = self.list() {
            return match (self.before.as_str(), self.after.as_str()) {
                ("", added) => write!(f, "{list} {added} added"),
                (removed, "") => write!(f, "{list} {removed} removed"),
                (_, replaced) => write!(f, "{list} {replaced} replaced"),
            };
        }
        match (self.before.as_str(), self.after.as_str()) {
            (_, count) if self.field == Self::OMITTED => write!(f, "and {count} more edits"),
            ("", "") => write!(f, "{} replaced", self.field),
            ("", after) => write!(f, "{} = {after}", self.field),
            (before, "") => write!(f, "{} {before} removed", self.field),
            (before, after) => write!(f, "{} {before} -> {after}", self.field),
        }
    }
}

fn then(standbys: &[NodeName]) -> String {
    if standbys.is_empty() {
        return String::new();
    }
    let standbys: Vec<String> = standbys.iter().map(ToString::to_string).collect();
    format!(", then {}", standbys.join(" "))
}

impl fmt::Display for Change {
    /// The alternate form (`{:#}`) omits data that the journals of nodes do not store: standbys, epochs and the kind of
    /// tunnels.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_summary(&self.subject, f)?;
        match &self.what {
            _ if f.alternate() => Ok(()),
            ChangeKind::Placed { standbys, epoch, .. } => write!(f, "{} (epoch {epoch})", then(standbys)),
            ChangeKind::Registered { multi_homed: true, .. } => f.write_str(", tunnels to several nodes"),
            ChangeKind::Registered { multi_homed: false, .. } => f.write_str(", one tunnel"),
            _ => Ok(()),
        }
    }
}

impl Change {
    /// Returns about how many bytes it needs. It decides what the state stores, so a change of it needs a feature level.
    #[must_use]
    pub fn size(&self) -> usize {
        let details = match &self.what {
            ChangeKind::Edited(edits) => edits.iter().map(Edit::size).sum(),
            ChangeKind::Access(people) => {
                people.iter().map(|person| 2 * ITEM_BYTES + person.email.len()).sum()
            }
            _ => 0,
        };
        ITEM_BYTES + self.subject.name.len() + details
    }

    /// Returns the change as a text for people, without IDs, standbys and epochs.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut text = String::new();
        // Writing to a string can't fail.
        let _ = self.write_summary(&self.subject.without_id(), &mut text);
        text
    }

    fn write_summary(&self, subject: &dyn fmt::Display, f: &mut dyn fmt::Write) -> fmt::Result {
        match (&self.what, &self.subject.object) {
            (ChangeKind::Made, Object::Node(_)) => write!(f, "{subject} joins the cluster"),
            (ChangeKind::Gone, Object::Node(_)) => write!(f, "{subject} leaves the cluster"),
            (ChangeKind::Made, Object::Cluster) => write!(f, "the cluster is created"),
            (ChangeKind::Made, _) => write!(f, "{subject} is created"),
            (ChangeKind::Gone, _) => write!(f, "{subject} is deleted"),
            (ChangeKind::Edited(edits), object) => {
                let text = |edit: &Edit| match (object, edit.before.as_str(), edit.after.as_str()) {
                    (Object::User(_), "no", "yes") => format!("{} added", edit.field),
                    (Object::User(_), "yes", "no") => format!("{} removed", edit.field),
                    _ => edit.to_string(),
                };
                // The edit of a whole list includes those of its entries.
                let fields: BTreeSet<&str> = edits.iter().map(|edit| edit.field.as_str()).collect();
                let is_shown = |edit: &&Edit| edit.list().is_none_or(|list| !fields.contains(list));
                let edits: Vec<String> = edits.iter().filter(is_shown).map(text).collect();
                write!(f, "{subject}: {}", edits.join(", "))
            }
            (ChangeKind::Judged(NodeHealth::Up), _) => write!(f, "{subject} is up"),
            (ChangeKind::Judged(NodeHealth::Down), _) => write!(f, "{subject} is down"),
            (ChangeKind::Wanted(AdminState::Active), _) => write!(f, "{subject} is returned to service"),
            (ChangeKind::Wanted(AdminState::Drained), _) => write!(f, "{subject} is drained"),
            (ChangeKind::Wanted(AdminState::Leaving), _) => write!(f, "{subject} must leave the cluster"),
            (ChangeKind::Placed { home, from: None, .. }, _) => write!(f, "{subject} is placed on {home}"),
            (ChangeKind::Placed { home, from: Some(from), .. }, _) if from.id == home.id => {
                write!(f, "{subject} stays on {home}")
            }
            (ChangeKind::Placed { home, from: Some(from), .. }, _) => {
                write!(f, "{subject} moves from {from} to {home}")
            }
            (ChangeKind::Registered { version, first, .. }, _) => {
                let key = if *first { "its first key" } else { "a new key" };
                write!(f, "the connector of {subject} registered {key}, version {version}")
            }
            (ChangeKind::Issued { generation, not_after }, _) => {
                write!(f, "{subject} is issued, generation {generation}, valid until {not_after}")
            }
            (ChangeKind::Leads { term, leader, before: None }, _) => {
                write!(f, "{leader} leads in term {term}")
            }
            (ChangeKind::Leads { term, leader, before: Some(before) }, _) => {
                write!(f, "{leader} leads in term {term}, after {before}")
            }
            (ChangeKind::Used(node), _) => write!(f, "{subject} is used by {node}"),
            (ChangeKind::Handed { from, to }, _) => write!(f, "{from} transfers the leadership to {to}"),
            (ChangeKind::LineageBegun { lineage, from }, _) => {
                write!(f, "{subject} begins lineage {lineage}, from revision {from}")
            }
            (ChangeKind::Restored { from }, _) => {
                write!(f, "{subject} gets the catalog of revision {from} back")
            }
            (ChangeKind::ProblemStarted { summary, cause }, _) => write!(f, "problem: {summary} ({cause})"),
            (ChangeKind::ProblemEnded { summary }, _) => write!(f, "resolved: {summary}"),
            (ChangeKind::ProblemEndedByRemoval { summary, removal }, _) => {
                write!(f, "ended: {}", removal.added_to(summary))
            }
            (ChangeKind::Database { text, .. }, _) => f.write_str(text),
            (ChangeKind::Access(people), _) => {
                let people: Vec<String> = people.iter().map(ToString::to_string).collect();
                write!(f, "{subject}: {}", people.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::cut;
    use crate::values::{SiteId, UserId};

    fn node(id: u64) -> NodeName {
        NodeName { id: NodeId(id), name: format!("n{id}") }
    }

    #[test]
    fn changes_read_as_sentences() {
        let subject = |object, name: &str| Subject { object, name: name.to_owned(), org: None };
        let site = subject(Object::Site(SiteId(4)), "acme/home");
        let n2 = subject(Object::Node(NodeId(2)), "n2");
        let placed = |from: Option<u64>, home| ChangeKind::Placed {
            home: node(home),
            from: from.map(node),
            standbys: vec![node(1)],
            epoch: Epoch(7),
        };
        let edit = |field: &str, before: &str, after: &str| Edit {
            field: field.into(),
            before: before.into(),
            after: after.into(),
        };
        let edits = vec![edit("enabled", "yes", "no"), edit("region", "", "eu"), edit("secret", "", "")];
        for (subject, what, text) in [
            (
                &subject(Object::User(UserId(5)), "ada"),
                ChangeKind::Edited(vec![edit("password", "no", "yes"), edit("second factor", "yes", "no")]),
                "user ada (id 5): password added, second factor removed",
            ),
            (&n2, ChangeKind::Made, "node n2 (id 2) joins the cluster"),
            (&n2, ChangeKind::Judged(NodeHealth::Down), "node n2 (id 2) is down"),
            (&n2, ChangeKind::Wanted(AdminState::Drained), "node n2 (id 2) is drained"),
            (&site, placed(None, 3), "site acme/home (id 4) is placed on n3, then n1 (epoch 7)"),
            (&site, placed(Some(2), 3), "site acme/home (id 4) moves from n2 to n3, then n1 (epoch 7)"),
            (&site, placed(Some(3), 3), "site acme/home (id 4) stays on n3, then n1 (epoch 7)"),
            (
                &site,
                ChangeKind::Edited(edits),
                "site acme/home (id 4): enabled yes -> no, region = eu, secret replaced",
            ),
        ] {
            assert_eq!(Change { subject: subject.clone(), what }.to_string(), text);
        }
    }

    #[test]
    fn long_texts_are_shortened_between_characters() {
        assert_eq!(cut("short", 8), "short");
        assert_eq!(cut("ääääää", 8), "ää…");
        assert!(cut(&"ä".repeat(1000), REASON_MAX).len() <= REASON_MAX);
    }
}
