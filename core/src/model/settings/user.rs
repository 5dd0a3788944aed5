//! Settings of users, roles and API keys.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    InvalidSetting, Key, Secret, SentValues, Settings,
    invalid::{Checked, fixed, in_field, title},
};
use crate::{
    model::record::Digest,
    values::{RoleId, Slug, UserId, check_title, feature, is_layout_control, typed::mail_address},
};

/// A person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserSpec {
    /// Email address, unique in the cluster.
    #[schemars(extend("x-restore" = "current"))]
    pub email: String,
    /// Display name.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// Whether the user has all permissions.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current", "x-stricter" = "off"))]
    pub administrator: bool,
    /// Organisations of the user, with the user's roles in each one.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current", "x-stricter" = "common"))]
    pub memberships: BTreeMap<Slug, BTreeSet<RoleId>>,
    /// Whether the user can read everything through the API.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "off"))]
    pub viewer: bool,
    /// Whether the user is locked out: no credential works, and no new one can be added.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "on"))]
    pub suspended: bool,
    /// Whether a user of an identity provider can also have a password, passkeys and personal tokens.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "off"))]
    pub local_credentials: bool,
}

impl Settings for UserSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        if before.is_none_or(|before| before.email != self.email) {
            self.email = mail_address(&self.email).map_err(in_field("email"))?.to_lowercase();
            check_title("email address", &self.email, feature::NEWEST).map_err(in_field("email"))?;
        }
        let before = before.map(|before| &before.name);
        if before != Some(&self.name) {
            // Keyboards for Hebrew and Arabic insert these marks, and people can't see them.
            self.name.retain(|c| !matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}'));
        }
        title(&mut self.name, before)?;
        // People choose their names, and applications show them to others.
        match self.name.chars().find(|c| is_layout_control(*c)).filter(|_| before != Some(&self.name)) {
            Some(c) => Err(InvalidSetting::new(
                "name",
                format!(
                    "invalid name {:?}: remove the invisible character U+{:04X}, which ends a line or changes the direction of text",
                    self.name,
                    u32::from(c)
                ),
            )),
            None => Ok(()),
        }
    }
}

/// A named role within an organisation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleSpec {
    /// Organisation of the role.
    #[schemars(extend("x-restore" = "current"))]
    pub org_id: Slug,
    /// Name, unique in the organisation.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// Whether this is the role for administrators, which is created and deleted with the organisation.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub administrators: bool,
    /// Whether its users can read the objects of the organisation through the API.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "off"))]
    pub viewers: bool,
    /// What clients of Pangolin's API have sent, where it differs from these settings. The cluster maintains it.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-confidential" = true, "x-restore" = "earlier"))]
    pub sent_values: SentValues,
}

impl RoleSpec {
    /// Returns a role with the defaults.
    #[must_use]
    pub fn new(org_id: Slug, name: String) -> Self {
        Self { org_id, name, administrators: false, viewers: false, sent_values: SentValues::default() }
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
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// The organisation to which the key has access. Null: the whole cluster.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub org_id: Option<Slug>,
    /// SHA-256 of the secret half.
    #[schemars(extend("x-restore" = "current"))]
    pub secret: Secret<Digest>,
    /// Whether the key can only read.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current"))]
    pub read_only: bool,
    /// The person to whom the key belongs. It has at most their rights, and ends when they are suspended or deleted.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current"))]
    pub user_id: Option<UserId>,
}

impl ApiKeySpec {
    /// Returns a key with the defaults.
    #[must_use]
    pub fn new(name: String, org_id: Option<Slug>, secret: Digest) -> Self {
        Self { name, org_id, secret: Secret(secret), read_only: false, user_id: None }
    }
}

impl Settings for ApiKeySpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("orgId", &self.org_id, before.map(|before| &before.org_id))?;
        fixed("readOnly", &self.read_only, before.map(|before| &before.read_only))?;
        fixed("userId", &self.user_id, before.map(|before| &before.user_id))?;
        title(&mut self.name, before.map(|before| &before.name))
    }
}
