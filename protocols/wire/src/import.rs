//! Moving from another installation: users with their credentials, and aliases of the control host.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::{HostName, RoleId, Slug};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request body of `PUT /import/user`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImportUser {
    /// Email address.
    pub email: String,
    /// Display name.
    pub name: String,
    /// Organisations of the user, with the user's roles in each one.
    #[serde(default)]
    pub memberships: BTreeMap<Slug, BTreeSet<RoleId>>,
    /// Argon2id hash of the password, in PHC format.
    #[serde(default)]
    pub password_hash: Option<String>,
    /// Secret of the authenticator app: 40 hexadecimal digits. It needs `passwordHash`.
    #[serde(default)]
    pub totp_secret: Option<String>,
}

/// Response to `PUT /import/user`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportedUser {
    /// False if the user existed. Then nothing was changed.
    pub created: bool,
}

/// Additional names of the control host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ControlAliases {
    /// The names.
    pub aliases: Vec<HostName>,
}

/// Request body of `POST /control-aliases`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UpdateControlAliases {
    /// Names to add. Each must be in a domain of the cluster.
    pub add: Vec<HostName>,
    /// Names to remove.
    pub remove: Vec<HostName>,
}
