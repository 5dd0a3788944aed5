//! Outcomes of commands. A refusal is also an outcome, and the same on every node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        BatchRefusal,
        access::{AccountRefusal, MembershipRefusal},
    },
    values::{
        CertificateId, DnsName, DomainId, Epoch, NodeId, ResourceId, Revision, RoleId, SiteId, Slug,
        TargetId, TokenId, UserId,
    },
};

/// An object of the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Object {
    Cluster,
    Node(NodeId),
    Token(TokenId),
    Org(Slug),
    User(UserId),
    Role(RoleId),
    ApiKey(String),
    Site(SiteId),
    Domain(DomainId),
    Resource(ResourceId),
    Target(TargetId),
    RecordSet(DnsName),
    Certificate(CertificateId),
    Issuer(Slug),
    ProvisioningKey(String),
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => write!(f, "cluster"),
            Self::Node(id) => write!(f, "node {id}"),
            Self::Token(id) => write!(f, "join token {id}"),
            Self::Org(id) => write!(f, "org {id}"),
            Self::User(id) => write!(f, "user {id}"),
            Self::Role(id) => write!(f, "role {id}"),
            Self::ApiKey(id) => write!(f, "API key {id}"),
            Self::Site(id) => write!(f, "site {id}"),
            Self::Domain(id) => write!(f, "domain {id}"),
            Self::Resource(id) => write!(f, "resource {id}"),
            Self::Target(id) => write!(f, "target {id}"),
            Self::RecordSet(name) => write!(f, "record set {name}"),
            Self::Certificate(id) => write!(f, "certificate {id}"),
            Self::Issuer(name) => write!(f, "issuer {name}"),
            Self::ProvisioningKey(id) => write!(f, "provisioning key {id}"),
        }
    }
}

/// Reasons why a command was refused. The state remembers them, so the texts in them must not change
/// (`core/tests/texts.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The object does not exist.
    #[error("there is no {0}")]
    NotFound(Object),
    /// The name is in use.
    #[error("{}", self.text(ToString::to_string))]
    NameTaken {
        /// The name.
        name: String,
        /// The object with this name.
        by: Object,
    },
    /// The ID is in use.
    #[error("{0} exists already")]
    Exists(Object),
    /// Other objects depend on it.
    #[error("{}", self.text(ToString::to_string))]
    InUse(Object, Object),
    /// The leader that made the decision is no longer the leader.
    #[error("the change was decided in term {decided}, but the cluster is now in term {current}")]
    StaleTerm {
        /// Term of the decision.
        decided: u64,
        /// Current term.
        current: u64,
    },
    /// The decision is based on an earlier placement of the site.
    #[error("the change is based on epoch {decided} of site {site}, but the current epoch is {current}")]
    StaleEpoch {
        /// The site.
        site: SiteId,
        /// Epoch of the decision.
        decided: Epoch,
        /// Current epoch.
        current: Epoch,
    },
    /// The decision is based on an earlier version of the object.
    #[error("the change is based on revision {decided}, but the object was changed at revision {current}")]
    StaleRevision {
        /// Revision of the decision.
        decided: Revision,
        /// Revision of the object's last change.
        current: Revision,
    },
    /// The join token has expired.
    #[error("join token {0} has expired: create a new one with `pangolinctl token create`")]
    TokenExpired(TokenId),
    /// The join token was already used.
    #[error("join token {0} has been used by node {1}: create a new one with `pangolinctl token create`")]
    TokenUsed(TokenId, NodeId),
    /// A value is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A limit is reached.
    #[error("limit reached: there are already {limit} {what}")]
    Limit {
        /// Kind of objects.
        what: String,
        /// The limit.
        limit: u64,
    },
    /// The outcome of this request is no longer remembered.
    #[error("request {serial} of this client is too old: its result is no longer stored")]
    Forgotten {
        /// Serial number of the request.
        serial: u64,
    },
    /// The cluster already exists.
    #[error("the cluster exists already")]
    ClusterExists,
    /// There is no cluster yet.
    #[error("the cluster has not been initialised")]
    NoCluster,
    /// The object has changed since the version on which the command is based.
    #[error("{}", self.text(ToString::to_string))]
    Changed(Object),
    /// A provisioning key has expired, or is used up.
    #[error("provisioning key {key} {why}")]
    KeyWorthless {
        /// Public half of the key.
        key: String,
        /// The reason.
        why: String,
    },
    /// Only administrators of the cluster can do this.
    #[error("{0}")]
    Forbidden(String),
    /// A batch does not fit the state.
    #[error("{0}")]
    Batch(Box<BatchRefusal>),
    /// A sign-in or a change of an account is not possible.
    #[error(transparent)]
    Account(#[from] AccountRefusal),
}

impl Refusal {
    /// Returns the text for users. `name` returns the text for an existing object, for example `site 5` or `site home`.
    pub fn text(&self, name: impl Fn(&Object) -> String) -> String {
        match self {
            Self::NameTaken { name: taken, by } => format!("the name {taken:?} is taken by {}", name(by)),
            Self::InUse(object, by) => format!("{} is still used by {}", name(object), name(by)),
            Self::Changed(object) => format!(
                "{} was changed at the same time: check it, and repeat the change if you still need it",
                name(object)
            ),
            _ => self.to_string(),
        }
    }
}

impl From<MembershipRefusal> for Refusal {
    fn from(refusal: MembershipRefusal) -> Self {
        Self::Account(AccountRefusal::Membership(refusal))
    }
}

/// Outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was applied. Contains the created object, if any.
    Done(Option<Object>),
    /// The command was refused, and nothing has changed.
    Refused(Refusal),
}

impl Outcome {
    /// Returns the outcome as a result.
    ///
    /// # Errors
    /// The refusal.
    pub fn into_result(self) -> Result<Option<Object>, Refusal> {
        match self {
            Self::Done(made) => Ok(made),
            Self::Refused(refusal) => Err(refusal),
        }
    }
}

impl From<Result<Option<Object>, Refusal>> for Outcome {
    fn from(result: Result<Option<Object>, Refusal>) -> Self {
        match result {
            Ok(made) => Self::Done(made),
            Err(refusal) => Self::Refused(refusal),
        }
    }
}
