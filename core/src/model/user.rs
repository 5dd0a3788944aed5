//! Settings of users, roles and API keys.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Key, Secret, Settings,
    invalid::{Checked, fixed, in_field, title},
};
use crate::{
    feature,
    id::RoleId,
    name::{Slug, check_title},
    record::Digest,
    typed::mail_address,
};

/// A person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserSpec {
    /// Email address, unique in the cluster.
    pub email: String,
    /// Display name.
    pub name: String,
    /// Whether the user has all permissions.
    #[serde(default)]
    pub administrator: bool,
    /// Organisations of the user, with the user's roles in each one.
    #[serde(default)]
    pub memberships: BTreeMap<Slug, BTreeSet<RoleId>>,
}

impl Settings for UserSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("email", &self.email, before.map(|before| &before.email))?;
        if before.is_none() {
            self.email = mail_address(&self.email).map_err(in_field("email"))?.to_lowercase();
            check_title("email address", &self.email, feature::NEWEST).map_err(in_field("email"))?;
        }
        title(&mut self.name, before.map(|before| &before.name))
    }
}

/// A named role within an organisation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleSpec {
    /// Organisation of the role.
    pub org_id: Slug,
    /// Name, unique in the organisation.
    pub name: String,
    /// Whether this is the role for administrators, which is created and deleted with the organisation.
    #[serde(default)]
    pub administrators: bool,
}

impl RoleSpec {
    /// Returns a role with the defaults.
    #[must_use]
    pub fn new(org_id: Slug, name: String) -> Self {
        Self { org_id, name, administrators: false }
    }
}

impl Settings for RoleSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("orgId", &self.org_id, before.map(|before| &before.org_id))?;
        fixed("administrators", &self.administrators, before.map(|before| &before.administrators))?;
        title(&mut self.name, before.map(|before| &before.name))
    }
}

/// A bearer key for the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApiKeySpec {
    /// Display name.
    pub name: String,
    /// The organisation to which the key has access. Null: the whole cluster.
    #[serde(default)]
    pub org_id: Option<Slug>,
    /// SHA-256 of the secret half.
    pub secret: Secret<Digest>,
}

impl ApiKeySpec {
    /// Returns a key with the defaults.
    #[must_use]
    pub fn new(name: String, org_id: Option<Slug>, secret: Digest) -> Self {
        Self { name, org_id, secret: Secret(secret) }
    }
}

impl Settings for ApiKeySpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("orgId", &self.org_id, before.map(|before| &before.org_id))?;
        title(&mut self.name, before.map(|before| &before.name))
    }
}
