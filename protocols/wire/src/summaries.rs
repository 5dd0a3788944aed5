//! Users and roles of all organisations, with the details that lists show.

use pangolin_core::UserId;
use serde::{Deserialize, Serialize};

use crate::{LastSignIn, NamedMembership, Pagination, Role, shape::response};

response! {
    /// A user in a list.
    UserSummary {
        /// ID.
        user_id: UserId,
        /// Email address.
        email: String,
        /// Display name.
        name: String,
        /// Whether the user is an administrator of the cluster.
        administrator: bool,
        /// Whether the user can read everything.
        viewer: bool,
        /// Whether the user is suspended.
        suspended: bool,
        /// The memberships in the organisations that the caller can read.
        memberships: Vec<NamedMembership>,
        /// Which of `password`, `authenticator`, `passkey` and `provider` the user has. Only for callers with rights for the
        /// cluster.
        sign_in_methods: Option<Vec<String>>,
        /// The last sign-in. Only for callers with rights for the cluster.
        last_sign_in: Option<LastSignIn>,
    }

    /// Response to `GET /user-summaries`.
    UserSummaryList {
        /// The users, by email address.
        users: Vec<UserSummary>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A role in a list.
    RoleSummary {
        /// The role.
        #[serde(flatten)]
        role: Role,
        /// Number of its users, including suspended ones.
        user_count: usize,
        /// Number of resources to which it gives access.
        resource_count: usize,
    }

    /// Response to `GET /role-summaries`.
    RoleSummaryList {
        /// The roles, by organisation and name.
        roles: Vec<RoleSummary>,
    }
}
