//! Rights of callers, and who has access to what.

use std::{collections::BTreeMap, fmt};

use pangolin_core::{Slug, UserId, state::rights::Right};
use serde::{Deserialize, Serialize};

use crate::{Moment, Role, shape::response};

/// Most names in a [`NameList`]. More would not fit on a screen.
pub const LISTED_NAMES_MAX: usize = 50;

response! {
    /// Response to `GET /whoami`.
    CallerInfo {
        /// Name of the operator, on the local socket of a node.
        operator: Option<String>,
        /// Id of the API key.
        api_key_id: Option<String>,
        /// Name of the API key.
        api_key_name: Option<String>,
        /// The user who has signed in, or the owner of the API key.
        user_id: Option<UserId>,
        /// Email address of this user.
        email: Option<String>,
        /// The right for the cluster, which also applies to every organisation.
        cluster: Option<Right>,
        /// The rights in organisations that are higher than the one for the cluster.
        orgs: BTreeMap<Slug, Right>,
        /// The session of a user who has signed in.
        session: Option<CallerSession>,
    }

    /// The session with which a user calls the API.
    CallerSession {
        /// Number of authentication factors. With only one, the session has no rights.
        factors: u8,
        /// Until when it can create credentials and grant access.
        recent_until: Moment,
        /// When it expires.
        expires_at: Moment,
    }

    /// The first 50 names of a sorted list.
    #[derive(Default)]
    NameList {
        /// The names.
        names: Vec<String>,
        /// Number of further names.
        more: usize,
    }

    /// Response to `GET /role/{roleId}`.
    RoleDetails {
        /// The role.
        #[serde(flatten)]
        role: Role,
        /// Email addresses of its users who are not suspended.
        #[serde(default)]
        users: NameList,
        /// Email addresses of its suspended users.
        #[serde(default)]
        suspended_users: NameList,
        /// Host names of the resources to which it gives access.
        #[serde(default)]
        resources: NameList,
    }
}

impl<T: ToString> FromIterator<T> for NameList {
    fn from_iter<I: IntoIterator<Item = T>>(all: I) -> Self {
        let mut names: Vec<String> = all.into_iter().map(|name| name.to_string()).collect();
        names.sort_unstable();
        let more = names.len().saturating_sub(LISTED_NAMES_MAX);
        names.truncate(LISTED_NAMES_MAX);
        Self { names, more }
    }
}

impl fmt::Display for NameList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.names.join(", "), self.more) {
            (names, _) if names.is_empty() => f.write_str("-"),
            (names, 0) => f.write_str(&names),
            (names, more) => write!(f, "{names}, and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_of_names_are_shortened() {
        assert_eq!(NameList::default().to_string(), "-");
        assert_eq!(["b", "a"].into_iter().collect::<NameList>().to_string(), "a, b");
        assert!((100..153).collect::<NameList>().to_string().ends_with("148, 149, and 3 more"));
    }
}
