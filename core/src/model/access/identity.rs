//! Other ways to sign in than a password: identity providers, passkeys, and codes sent by mail.

use std::collections::BTreeSet;

use imbl::OrdMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    model::record::Sealed,
    values::{ResourceId, RoleId, SessionId, Slug, Timestamp, UserId},
};

/// Means all domains in [`IdentityProvider::domains`].
pub const ANY_DOMAIN: &str = "*";

/// Identity providers, passkeys, and the mail server and guests for codes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInMethods {
    /// Identity providers by name.
    pub providers: OrdMap<Slug, IdentityProvider>,
    /// Accounts of users at providers, by provider and ID there.
    pub subjects: OrdMap<(Slug, String), Subject>,
    /// Sessions that were opened with a provider.
    pub sessions: OrdMap<(UserId, SessionId), ProviderSession>,
    /// The mail server.
    pub mail: Option<MailServer>,
    /// Passkeys of users by credential ID.
    pub passkeys: OrdMap<Vec<u8>, Passkey>,
    /// Guests of resources.
    pub(crate) guests: OrdMap<ResourceId, BTreeSet<String>>,
}

/// A passkey: a key pair on a device of the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passkey {
    /// The user.
    pub user: UserId,
    /// Signature algorithm (COSE).
    pub algorithm: i32,
    /// Public key (`SubjectPublicKeyInfo`, DER).
    pub public_key: Vec<u8>,
    /// Number of signatures that it has reported. Always zero if it does not count them.
    pub signatures: u32,
    /// Browser and operating system with which it was created.
    pub device: String,
    /// Creation time.
    pub created: Timestamp,
}

/// An identity provider with OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityProvider {
    /// Display name, for the sign-in page.
    pub name: String,
    /// URL of the issuer.
    pub issuer: String,
    /// ID of the cluster at the provider.
    pub client_id: String,
    /// Encrypted secret of the cluster at the provider.
    pub client_secret: Option<Sealed>,
    /// Certificates of authorities that are trusted in addition to those of the system, DER.
    pub roots: Vec<Vec<u8>>,
    /// Domains whose email addresses the provider can confirm. People with such an address can sign in to an existing
    /// account, and get a new one. [`ANY_DOMAIN`]: all.
    pub domains: BTreeSet<String>,
    /// Organisation of new users. `None`: the provider creates no accounts.
    pub org: Option<Slug>,
    /// The provider verifies all email addresses, even if it does not say so.
    pub emails_verified: bool,
    /// The provider requires a second factor from everyone.
    pub second_factor: bool,
    /// Roles of users with certain claims.
    pub roles: Vec<ClaimRole>,
}

/// Users whose claim has this value get this role when they sign in, and lose it when they no longer have the value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimRole {
    /// Name of the claim, such as `groups`.
    pub claim: String,
    /// Its value, or one of its values.
    pub value: String,
    /// The role.
    pub role: RoleId,
}

/// An account at a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    /// The user.
    pub user: UserId,
    /// Roles that the user has because of claims.
    pub roles: BTreeSet<RoleId>,
}

/// The session at the provider that belongs to a session of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderSession {
    /// The provider.
    pub provider: Slug,
    /// ID of the user there.
    pub subject: String,
    /// ID of the session there.
    pub session: Option<String>,
    /// Time at which the provider has confirmed the user.
    pub since: Timestamp,
}

/// A server that accepts mail from the cluster (SMTP).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailServer {
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
    /// Encryption of the connection.
    pub encryption: MailEncryption,
    /// User name and encrypted password.
    pub credentials: Option<(String, Sealed)>,
    /// Certificates of authorities that are trusted in addition to those of the system, DER.
    pub roots: Vec<Vec<u8>>,
    /// The sender, such as `Lab <lab@example.com>`.
    pub from: String,
}

/// Encryption of the connection to the mail server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MailEncryption {
    /// TLS from the beginning.
    Tls,
    /// TLS after `STARTTLS`.
    StartTls,
    /// None.
    None,
}

/// Information about a user who signs in, as confirmed by a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The provider.
    pub provider: Slug,
    /// ID of the user there.
    pub subject: String,
    /// Verified email address.
    pub email: Option<String>,
    /// Display name.
    pub name: String,
    /// Roles because of claims.
    pub roles: BTreeSet<RoleId>,
    /// ID of the session that is opened next.
    pub id: SessionId,
    /// ID of the session at the provider.
    pub session: Option<String>,
}

/// A change of these settings, or by a provider. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum IdentityChange {
    /// A provider has ended sessions.
    SessionsEnded {
        /// The provider.
        provider: Slug,
        /// ID of the user there.
        subject: Option<String>,
        /// ID of the session there. `None`: all of the user.
        session: Option<String>,
    },
    /// A user has added a passkey.
    PasskeyAdded {
        /// Credential ID.
        id: Vec<u8>,
        /// The passkey.
        passkey: Passkey,
    },
    /// A command of an earlier release, which is only replayed. New variants go before this one.
    #[serde(skip)]
    Retired(crate::model::legacy::RetiredIdentity),
}

impl SignInMethods {
    /// Returns the number of accounts at the providers that create users in this organisation.
    #[must_use]
    pub fn subjects_of(&self, org: &Slug) -> usize {
        let own = self.providers.iter().filter(|(_, provider)| provider.org.as_ref() == Some(org));
        let count = |id: &Slug| {
            let from_first = self.subjects.range((id.clone(), String::new())..);
            from_first.take_while(|((provider, _), _)| provider == id).count()
        };
        own.map(|(id, _)| count(id)).sum()
    }
}

impl IdentityChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Retired(retired) => retired.name(),
            Self::SessionsEnded { .. } => "ProviderSessionsEnded",
            Self::PasskeyAdded { .. } => "PasskeyAdded",
        }
    }
}

impl IdentityProvider {
    /// Whether the provider can confirm an email address of this domain.
    #[must_use]
    pub fn confirms(&self, domain: &str) -> bool {
        self.domains.contains(domain) || self.domains.contains(ANY_DOMAIN)
    }

    /// Whether the provider can confirm this email address.
    #[must_use]
    pub fn confirms_address(&self, email: &str) -> bool {
        email.rsplit_once('@').is_some_and(|(_, domain)| self.confirms(domain))
    }
}
