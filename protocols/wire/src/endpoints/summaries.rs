//! Lists of users and roles across organisations.

use pangolin_core::RoleId;

use super::{declaration::endpoints, parameter::query};
use crate::{RoleSummaryList, UserSummaryList};

query! {
    /// Selects users.
    #[derive(Default)]
    UserSummariesQuery {
        /// Only users whose email address or name contains this text, in any case.
        "search" search: Option<String>,
        /// Only users with this role.
        "roleId" role: Option<RoleId>,
        /// Only administrators of the cluster, or only other users.
        "administrator" administrator: Option<bool>,
        /// Only suspended users, or only other users.
        "suspended" suspended: Option<bool>,
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip. Not with `cursor`.
        "offset" offset: Option<u64>,
        /// The value of `pagination.next` on the previous page.
        "cursor" cursor: Option<String>,
    }
}

endpoints! {
    /// Search the users, and list them with their roles.
    /// Callers without rights for the cluster get only the members of their organisations.
    GetUserSummaries = GET "/user-summaries"
        { permission: AnyKey, query: UserSummariesQuery, response: 200 UserSummaryList }
    /// List the roles of all organisations that the caller can read, with their numbers of users and resources.
    GetRoleSummaries = GET "/role-summaries" { permission: AnyKey, response: 200 RoleSummaryList }
}
