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
    values::{
        Moment, RoleId, Slug, Timestamp, UserId, check_title, feature, is_direction_mark, shell_word,
        typed::mail_address,
    },
};

/// A person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-sign-in" = true))]
pub struct UserSpec {
    /// The person signs in with this address, which is unique in the cluster. A new one ends unused links.
    #[schemars(title = "Email address", extend("x-restore" = "current"))]
    pub email: String,
    /// Display name.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// First name, for applications with OpenID Connect. An identity provider that sends one replaces it.
    #[serde(default)]
    #[schemars(title = "First name", extend("x-level" = 7, "x-restore" = "earlier", "x-group" = "advanced"))]
    pub given_name: Option<String>,
    /// Last name, for applications with OpenID Connect. An identity provider that sends one replaces it.
    #[serde(default)]
    #[schemars(title = "Last name", extend("x-level" = 7, "x-restore" = "earlier", "x-group" = "advanced"))]
    pub family_name: Option<String>,
    /// Can change everything, and open every resource that accepts accounts. Needs a second factor.
    #[serde(default)]
    #[schemars(title = "Administrator of the cluster", extend("x-restore" = "current", "x-stricter" = "off"))]
    pub administrator: bool,
    /// Organisations of the user, with the user's roles in each one.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current", "x-stricter" = "common", "x-group" = "roles"))]
    pub memberships: BTreeMap<Slug, BTreeSet<RoleId>>,
    /// Can read everything except secrets, and change nothing.
    #[serde(default)]
    #[schemars(title = "Viewer of the cluster", extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "off"))]
    pub viewer: bool,
    /// Whether the user is locked out: no credential works, and no new one can be added.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "on", "x-group" = "suspension"))]
    pub suspended: bool,
    /// Allows a password, passkeys and personal tokens. They still work after you disable the person at the identity
    /// provider.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "off"))]
    #[schemars(title = "Allow own credentials beside an identity provider", extend("x-group" = "advanced"))]
    pub local_credentials: bool,
    /// The organisation that has invited the person. The account counts only there, because anyone could have opened the link.
    /// Null: the address is confirmed.
    #[serde(default)]
    #[schemars(title = "Counts only in", extend("x-level" = 5, "x-restore" = "current", "x-group" = "advanced"))]
    pub only_org: Option<Slug>,
}

impl UserSpec {
    /// Returns whether the account can have access or rights in an organisation.
    #[must_use]
    pub fn counts_in(&self, org: &Slug) -> bool {
        self.only_org.as_ref().is_none_or(|only| only == org)
    }

    /// Returns whether an organisation has invited the person, and the cluster has added nothing, such as a suspension.
    #[must_use]
    pub fn belongs_only_to(&self, org: &Slug) -> bool {
        let Self { email, name, given_name, family_name, memberships, .. } = self.clone();
        memberships.keys().eq([org])
            && *self
                == Self {
                    email,
                    name,
                    given_name,
                    family_name,
                    memberships,
                    only_org: Some(org.clone()),
                    ..Self::default()
                }
    }

    /// Refuses rights that an unconfirmed address must not have. Memberships from a provider can stay, and have no effect.
    fn check_confirmation(&self, before: Option<&Self>) -> Checked {
        let is_new = |org| before.is_none_or(|before| !before.memberships.contains_key(org));
        let joins_other = self.memberships.keys().any(|org| is_new(org) && !self.counts_in(org));
        if self.only_org.is_none() || !(joins_other || self.administrator || self.viewer) {
            return Ok(());
        }
        let email = &self.email;
        let reason = format!(
            "the address {email} is not confirmed, so its account counts only in the organisation that has invited it. An \
             administrator of the cluster can confirm it with `pangolinctl user update {} --only-org ''`, and then send its owner \
             a new link",
            shell_word(email)
        );
        Err(InvalidSetting::new("onlyOrg", reason))
    }
}

impl Settings for UserSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        if before.is_none_or(|before| before.email != self.email) {
            self.email = mail_address(&self.email).map_err(in_field("email"))?.to_lowercase();
            check_title("email address", &self.email, feature::NEWEST).map_err(in_field("email"))?;
        }
        self.check_confirmation(before)?;
        for (field, name) in [("givenName", &mut self.given_name), ("familyName", &mut self.family_name)] {
            if let Some(name) = name {
                title(name, None).map_err(|error| InvalidSetting::new(field, error))?;
            }
        }
        let before = before.map(|before| &before.name);
        if before != Some(&self.name) {
            // Applications receive the name in a header field.
            self.name.retain(|c| !is_direction_mark(c));
        }
        title(&mut self.name, before)
    }
}

/// A named role within an organisation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-sign-in" = true))]
pub struct RoleSpec {
    /// Organisation of the role.
    #[schemars(extend("x-restore" = "current", "x-writer" = "creation"))]
    pub org_id: Slug,
    /// Name, unique in the organisation.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// Whether this is the role for administrators, which is created and deleted with the organisation.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current", "x-writer" = "creation"))]
    pub administrators: bool,
    /// Its people see sites, resources, members and requests, but no secrets. They need a second factor.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "off"))]
    #[schemars(title = "Its people can read the organisation in the dashboard and the API")]
    pub viewers: bool,
    /// The manifest to which the role and the list of its people belong.
    #[serde(default)]
    #[schemars(extend("x-level" = 8, "x-restore" = "earlier", "x-writer" = "apply"))]
    pub manifest: Option<Slug>,
    /// What clients of Pangolin's API have sent, where it differs from these settings. The cluster maintains it.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-confidential" = true, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub sent_values: SentValues,
}

impl RoleSpec {
    /// Name of the role for administrators that every organisation has.
    pub(crate) const ADMINISTRATORS: &str = "Admin";

    /// Returns a role with the defaults.
    #[must_use]
    pub fn new(org_id: Slug, name: String) -> Self {
        let sent_values = SentValues::default();
        Self { org_id, name, administrators: false, viewers: false, manifest: None, sent_values }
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
    #[schemars(extend("x-restore" = "current", "x-writer" = "creation"))]
    pub org_id: Option<Slug>,
    /// SHA-256 of the secret half.
    #[schemars(extend("x-restore" = "current"))]
    pub secret: Secret<Digest>,
    /// Whether the key can only read.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-writer" = "creation"))]
    pub read_only: bool,
    /// The person to whom the key belongs. It has at most their rights, and ends when they are suspended or deleted.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-writer" = "creation"))]
    pub user_id: Option<UserId>,
    /// When the key stops working. Null: never.
    #[serde(default)]
    #[schemars(extend("x-level" = 8, "x-restore" = "current", "x-writer" = "creation"))]
    pub expires_at: Option<Moment>,
}

impl ApiKeySpec {
    /// Returns a key with the defaults.
    #[must_use]
    pub fn new(name: String, org_id: Option<Slug>, secret: Digest) -> Self {
        Self { name, org_id, secret: Secret(secret), read_only: false, user_id: None, expires_at: None }
    }

    /// Returns its expiry, which is the latest possible time if it has none.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        self.expires_at.map_or(Timestamp(u64::MAX), |at| at.0)
    }
}

impl Settings for ApiKeySpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("orgId", &self.org_id, before.map(|before| &before.org_id))?;
        fixed("readOnly", &self.read_only, before.map(|before| &before.read_only))?;
        fixed("userId", &self.user_id, before.map(|before| &before.user_id))?;
        fixed("expiresAt", &self.expires_at, before.map(|before| &before.expires_at))?;
        title(&mut self.name, before.map(|before| &before.name))
    }
}
