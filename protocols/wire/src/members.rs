//! The members that an organisation adds itself.

use pangolin_core::{RoleId, UserId};
use serde::{Deserialize, Serialize};

use crate::{
    CreatedAccountLink, Moment, Pagination,
    shape::{request, response},
};

request! {
    /// Request body of `PUT /org/{orgId}/member`.
    AddMember {
        /// Email address of the person.
        email: String,
        /// Display name of a new account. By default, the address.
        #[serde(default)]
        name: Option<String>,
        /// The roles in the organisation. By default, a member keeps theirs.
        #[serde(default)]
        role_ids: Option<Vec<RoleId>>,
        /// Whether to send the link by mail, instead of returning it. Its use then confirms the address. An existing account gets
        /// a mail about its invitation.
        #[serde(default)]
        mail: bool,
        /// Whether to create no link, so that an unused one stays valid.
        #[serde(default)]
        no_link: bool,
    }
}

response! {
    /// Response to `PUT /org/{orgId}/member`.
    AddedMember {
        /// ID of the account.
        user_id: UserId,
        /// The link that sets the first password. Null if it was mailed, or the person already has an account.
        link: Option<CreatedAccountLink>,
        /// Whether the person has an account, and becomes a member only by accepting on their account page.
        #[serde(default)]
        pending: bool,
    }

    /// A person with an account who has not yet responded to the invitation of an organisation.
    PendingMember {
        /// ID of the account.
        user_id: UserId,
        /// The address that was invited.
        email: String,
        /// The roles that the person gets by accepting.
        role_ids: Vec<RoleId>,
        /// When the invitation expires.
        expires_at: Moment,
    }

    /// Response to `GET /org/{orgId}/pending-members`.
    PendingMemberList {
        /// The people, by ID.
        members: Vec<PendingMember>,
        /// Position of this page in the list.
        pagination: Pagination,
    }
}
