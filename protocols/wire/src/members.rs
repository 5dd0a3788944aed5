//! The members that an organisation adds itself.

use pangolin_core::{RoleId, UserId};
use serde::{Deserialize, Serialize};

use crate::{
    CreatedAccountLink,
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
        /// Whether to send the link by mail, instead of returning it. Its use then confirms the address.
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
    }
}
