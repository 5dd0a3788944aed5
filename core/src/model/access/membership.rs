//! Memberships that wait for the consent of a person, from feature level 6 on.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use crate::values::{RoleId, Timestamp};

/// Maximum number of people whom an organisation has invited, and who have not responded.
pub const PENDING_MEMBERS_MAX: usize = 1000;
/// Time in which a person can accept. Without a mail, they see the invitation only at their next visit.
pub const PENDING_LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// The invitation of an organisation for a person who has an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMembership {
    /// The roles that the person gets.
    pub roles: BTreeSet<RoleId>,
    /// Time of expiry.
    pub until: Timestamp,
}

/// A change of one person's membership in one organisation. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// The organisation has invited the person with these roles. This replaces an earlier invitation.
    Invited(BTreeSet<RoleId>),
    /// The organisation has withdrawn the invitation, or the person has declined it.
    Cancelled,
    /// The person has accepted the invitation.
    Accepted {
        /// Whether the person has agreed to become an administrator or viewer of the organisation.
        with_rights: bool,
    },
    /// The person has left. An account that counts only in this organisation is deleted.
    Left,
}

impl MembershipChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Invited(_) => "MemberInvited",
            Self::Cancelled => "MembershipCancelled",
            Self::Accepted { .. } => "MembershipAccepted",
            Self::Left => "MemberLeft",
        }
    }
}

/// The reason why a [`MembershipChange`] is refused. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipRefusal {
    /// There is no pending membership.
    #[error("this invitation has expired or was withdrawn")]
    NoInvitation,
    /// The membership, its roles or the settings of the cluster differ from what the sender has seen.
    #[error("the membership or the invitation has changed in the meantime: try again")]
    Changed,
    /// The account counts only in another organisation.
    #[error("your address is not confirmed: ask an administrator of the cluster")]
    Unconfirmed,
    /// The membership would return with the next sign-in.
    #[error("your identity provider decides about this membership: ask its administrator")]
    ByProvider,
}
