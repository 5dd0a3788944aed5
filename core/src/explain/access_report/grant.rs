//! The rows of an access report.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{Revision, Timestamp, UserId};

/// What lets somebody in, or limits that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GrantKind {
    /// The node has no log for this time, so anyone might have had access.
    Unknown,
    /// No credential is necessary.
    Public,
    /// A rule admits requests without a credential.
    Rule,
    /// A port needs no credential.
    Port,
    /// A known device is enough. Further periods name each device of a person, and each authority of the organisation.
    Device,
    /// The person administers the cluster.
    Administrator,
    /// The person has a role that the application lists, or administers its organisation.
    Role,
    /// The application admits all members of its organisation.
    Member,
    /// The application lists the person.
    Person,
    /// The address can get a code by mail.
    Guest,
    /// The shared PIN. Each new one begins a period.
    Pin,
    /// The shared password. Each new one begins a period.
    Password,
    /// Basic credentials. Each new password begins a period.
    Basic,
    /// A share link.
    Link,
    /// An access token.
    Token,
    /// A person has admitted a whole network.
    Network,
    /// No grant: a rule or a requirement that refuses some requests of the others.
    Limit,
}

impl GrantKind {
    /// Returns whether its holder, if it has one, is the latest address of an account.
    #[must_use]
    pub fn is_personal(self) -> bool {
        matches!(self, Self::Administrator | Self::Role | Self::Member | Self::Person | Self::Device)
    }
}

/// One way in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccessGrant {
    /// Its kind.
    pub kind: GrantKind,
    /// The address of a person or a guest, the name of a Basic user, or networks. None: anyone who has what is necessary.
    pub who: Option<String>,
    /// The ID of a role, a device, an authority, a link or a token.
    pub id: Option<String>,
    /// Their name, the text of a rule or a limit, or a port. Of an object with an ID, this is the latest name in the period.
    pub name: Option<String>,
    /// The grant decides only who gets tokens of OpenID Connect, for example because the application is public.
    pub is_only_for_tokens: bool,
}

impl AccessGrant {
    pub(super) fn new(kind: GrantKind) -> Self {
        Self { kind, who: None, id: None, name: None, is_only_for_tokens: false }
    }

    pub(super) fn of(self, who: impl ToString) -> Self {
        Self { who: Some(who.to_string()), ..self }
    }

    pub(super) fn named(self, name: impl ToString) -> Self {
        Self { name: Some(name.to_string()), ..self }
    }

    pub(super) fn with_id(self, id: impl ToString) -> Self {
        Self { id: Some(id.to_string()), ..self }
    }
}

/// A grant as one state has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeldGrant {
    pub(super) grant: AccessGrant,
    /// Differs for each secret, and is never shown.
    pub(super) version: u64,
    /// When it ends without another change.
    pub(super) expires: Option<Timestamp>,
}

impl From<AccessGrant> for HeldGrant {
    fn from(grant: AccessGrant) -> Self {
        Self { grant, version: 0, expires: None }
    }
}

impl HeldGrant {
    /// Returns what stays equal for as long as a period lasts. An object with an ID can be renamed, and a person can
    /// get another address.
    pub(super) fn identity(&self) -> (AccessGrant, u64) {
        let mut grant = self.grant.clone();
        if grant.id.is_some() {
            grant.name = None;
        }
        if grant.kind.is_personal() {
            grant.who = None;
        }
        (grant, self.version)
    }
}

/// The change that has begun or ended a period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorship {
    /// The person, API key or site that has made it.
    pub author: String,
    /// Its revision. None: it is older than the log that was read.
    pub revision: Option<Revision>,
    /// The message of the change.
    pub message: Option<String>,
}

/// The time during which a grant was in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantPeriod {
    /// The grant.
    pub grant: AccessGrant,
    /// The other addresses that its holder has had, if it is an account.
    pub former_addresses: Vec<String>,
    /// That account.
    pub(super) user: Option<UserId>,
    /// Its start, which can be before that of the report.
    pub from: Timestamp,
    /// The first time without it. None: it outlasts the report.
    pub until: Option<Timestamp>,
    /// None, or without a revision: the grant was in effect before `from`, where the log that was read begins.
    pub given: Option<Authorship>,
    /// None: it outlasts the report, it has expired, or the log has a gap.
    pub ended: Option<Authorship>,
}

impl GrantPeriod {
    pub(super) fn since(grant: AccessGrant, from: Timestamp) -> Self {
        Self { grant, former_addresses: Vec::new(), user: None, from, until: None, given: None, ended: None }
    }
}
