//! Settings of identity providers and of the mail server.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Der, InvalidSetting, Key, Secret, Settings,
    invalid::{Checked, at_most, in_field, in_range, text},
};
use crate::{
    model::{
        access::{ANY_DOMAIN, CLAIM_ROLES_MAX, ClaimRole, IdentityProvider, MailEncryption, MailServer},
        record::Sealed,
    },
    values::{Slug, typed::host_name},
};

/// Maximum number of additional scopes of a provider.
const SCOPES_MAX: usize = 20;
/// Longest time for a provider's sessions and checks, in seconds: the lifetime of all sessions.
const SESSION_MAX: u32 = 30 * 86_400;
/// Shortest time for them. Each check is a request to the provider, and an entry of the log.
const SESSION_MIN: u32 = 5;

fn default_check_seconds() -> u32 {
    15 * 60
}

fn default_session_seconds() -> u32 {
    12 * 3600
}

/// An identity provider with OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-sign-in" = true))]
pub struct ProviderSpec {
    /// Display name, for the sign-in page.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// URL of the issuer.
    #[schemars(extend("x-restore" = "current", "x-writer" = "provider set"))]
    pub issuer: String,
    /// ID of the cluster at the provider.
    #[schemars(extend("x-restore" = "current", "x-writer" = "provider set"))]
    pub client_id: String,
    /// Encrypted secret of the cluster at the provider.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub client_secret: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current", "x-writer" = "provider set"))]
    pub roots: Vec<Der>,
    /// Domains whose email addresses the provider can confirm. `*`: all.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-option" = "domain"))]
    pub domains: BTreeSet<String>,
    /// Organisation of new users. Null: the provider creates no accounts.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "common"))]
    #[schemars(extend("x-option" = "create-accounts", "x-value" = "ORG"))]
    pub org_id: Option<Slug>,
    /// Whether the provider verifies all email addresses, even if it does not say so.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "off"))]
    pub emails_verified: bool,
    /// Whether the provider requires a second factor from everyone.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "off"))]
    pub second_factor: bool,
    /// Roles of users with certain claims.
    #[serde(default)]
    #[schemars(length(max = CLAIM_ROLES_MAX), extend("x-restore" = "stricter", "x-stricter" = "common"))]
    pub roles: Vec<ClaimRole>,
    /// Whether addresses count as verified even if the provider sends `email_verified: false`.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "off"))]
    pub unverified_emails: bool,
    /// Scopes to request in addition to those that the cluster needs.
    #[serde(default)]
    #[schemars(length(max = SCOPES_MAX), extend("x-level" = 3, "x-restore" = "earlier", "x-option" = "scope"))]
    pub scopes: BTreeSet<String>,
    /// Seconds after which a session in use is checked with the provider again.
    #[serde(default = "default_check_seconds")]
    #[schemars(range(min = SESSION_MIN, max = SESSION_MAX), extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "lower"))]
    #[schemars(extend("x-option" = "check-interval", "x-unit" = "s"))]
    pub check_seconds: u32,
    /// Seconds after which a session ends if the provider sends no refresh token.
    #[serde(default = "default_session_seconds")]
    #[schemars(range(min = SESSION_MIN, max = SESSION_MAX), extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "lower"))]
    #[schemars(extend("x-option" = "session-lifetime", "x-unit" = "s"))]
    pub session_seconds: u32,
}

impl Default for ProviderSpec {
    fn default() -> Self {
        Self {
            name: String::new(),
            issuer: String::new(),
            client_id: String::new(),
            client_secret: None,
            roots: Vec::new(),
            domains: BTreeSet::new(),
            org_id: None,
            emails_verified: false,
            second_factor: false,
            roles: Vec::new(),
            unverified_emails: false,
            scopes: BTreeSet::new(),
            check_seconds: default_check_seconds(),
            session_seconds: default_session_seconds(),
        }
    }
}

impl From<IdentityProvider> for ProviderSpec {
    fn from(provider: IdentityProvider) -> Self {
        Self {
            name: provider.name,
            issuer: provider.issuer,
            client_id: provider.client_id,
            client_secret: provider.client_secret.map(Secret),
            roots: provider.roots.into_iter().map(Der).collect(),
            domains: provider.domains,
            org_id: provider.org,
            emails_verified: provider.emails_verified,
            second_factor: provider.second_factor,
            roles: provider.roles,
            ..Self::default()
        }
    }
}

impl Settings for ProviderSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        if before.is_none_or(|old| old.domains != self.domains) {
            let domain = |text: &String| match text.trim() {
                ANY_DOMAIN => Ok(ANY_DOMAIN.to_owned()),
                text => host_name(text.trim_start_matches('@')).map(|host| host.to_string()),
            };
            self.domains =
                self.domains.iter().map(domain).collect::<Result<_, _>>().map_err(in_field("domains"))?;
        }
        self.scopes =
            self.scopes.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned).collect();
        text("name", &self.name)?;
        text("issuer", &self.issuer)?;
        text("clientId", &self.client_id)?;
        self.domains.iter().try_for_each(|domain| text("domains", domain))?;
        at_most("scopes", "scopes of an identity provider", self.scopes.len(), SCOPES_MAX)?;
        self.scopes.iter().try_for_each(|scope| text("scopes", scope))?;
        in_range("checkSeconds", "number of seconds", self.check_seconds, SESSION_MIN..=SESSION_MAX)?;
        in_range("sessionSeconds", "number of seconds", self.session_seconds, SESSION_MIN..=SESSION_MAX)?;
        at_most("roles", "roles of an identity provider", self.roles.len(), CLAIM_ROLES_MAX)?;
        self.roles
            .iter()
            .flat_map(|role| [&role.claim, &role.value])
            .try_for_each(|value| text("roles", value))
    }
}

/// A server that accepts mail from the cluster (SMTP).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-writer" = "mail set", "x-sign-in" = true))]
pub struct MailSpec {
    /// Host name or address.
    #[schemars(extend("x-restore" = "earlier"))]
    pub host: String,
    /// Port.
    #[schemars(extend("x-restore" = "earlier"))]
    pub port: u16,
    /// Encryption of the connection.
    #[schemars(extend("x-restore" = "earlier"))]
    pub encryption: MailEncryption,
    /// User name and password.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter"))]
    pub credentials: Option<MailCredentials>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub roots: Vec<Der>,
    /// The sender, such as `Lab <lab@example.com>`.
    #[schemars(title = "Sender", extend("x-restore" = "earlier", "x-writer" = "administrator", "x-value" = "SENDER"))]
    pub from: String,
    /// How the cluster gets access tokens for XOAUTH2. The password in `credentials` is then the client secret.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter"))]
    pub oauth: Option<MailOAuth>,
}

/// The cluster's client at the service that issues access tokens for the mail server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MailOAuth {
    /// URL of the token endpoint.
    #[schemars(extend("x-restore" = "earlier"))]
    pub token_url: String,
    /// Client ID.
    #[schemars(extend("x-restore" = "earlier"))]
    pub client_id: String,
    /// Scope to request.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub scope: Option<String>,
    /// Encrypted refresh token. Null: the client ID and secret are enough.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub refresh_token: Option<Secret<Sealed>>,
}

/// The cluster's account at the mail server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MailCredentials {
    /// User name.
    #[schemars(extend("x-restore" = "earlier"))]
    pub user: String,
    /// Encrypted password.
    #[schemars(extend("x-restore" = "earlier"))]
    pub password: Secret<Sealed>,
}

impl MailSpec {
    /// Returns a server with the defaults.
    #[must_use]
    pub fn new(host: String, port: u16, encryption: MailEncryption, from: String) -> Self {
        Self { host, port, encryption, credentials: None, roots: Vec::new(), from, oauth: None }
    }
}

impl From<MailServer> for MailSpec {
    fn from(mail: MailServer) -> Self {
        Self {
            credentials: mail
                .credentials
                .map(|(user, password)| MailCredentials { user, password: Secret(password) }),
            roots: mail.roots.into_iter().map(Der).collect(),
            ..Self::new(mail.host, mail.port, mail.encryption, mail.from)
        }
    }
}

impl Settings for MailSpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        text("host", &self.host)?;
        text("from", &self.from)?;
        if let Some(oauth) = &self.oauth {
            text("oauth.tokenUrl", &oauth.token_url)?;
            text("oauth.clientId", &oauth.client_id)?;
            oauth.scope.iter().try_for_each(|scope| text("oauth.scope", scope))?;
            if !oauth.token_url.starts_with("https://") {
                let reason = format!("invalid URL {:?}: it must start with https://", oauth.token_url);
                return Err(InvalidSetting::new("oauth.tokenUrl", reason));
            }
            if self.credentials.is_none() {
                return Err(InvalidSetting::new("credentials", "OAuth needs a user and a client secret"));
            }
        }
        self.credentials.iter().try_for_each(|credentials| text("credentials.user", &credentials.user))
    }
}
