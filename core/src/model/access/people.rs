//! The life cycle of accounts from feature level 3 on: the origin of each grant, personal tokens, and sessions that are
//! checked with their identity provider.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{MembershipChange, MembershipRefusal, identity::Confirmation};
use crate::{
    model::record::{Digest, Sealed},
    values::{ResourceId, Revision, RoleId, SessionId, SiteId, Slug, Timestamp, TokenId, UserId},
};

/// The beginning of each personal token. With it, a node removes a token from a request even if it does not know the token.
pub const PERSONAL_TOKEN_PREFIX: &str = "pgtok";
/// Maximum number of personal tokens of a user.
pub const USER_TOKENS_MAX: usize = 20;
/// Maximum number of personal tokens of the cluster. Every node keeps all of them in memory.
pub const PERSONAL_TOKENS_MAX: usize = 50_000;
/// Maximum length of an encrypted refresh token, in bytes. Those of Entra ID have about 1,500.
pub const REFRESH_TOKEN_MAX: usize = 4096;
/// Maximum number of stored refresh tokens. Further sessions are as short as those without one.
pub const REFRESH_TOKENS_MAX: usize = 10_000;
/// Maximum number of sessions in [`PeopleChange::SessionsChecked`].
pub const CHECKED_SESSIONS_MAX: usize = 64;

/// What lets people in in addition to their credentials and sessions, and where it comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRecords {
    /// A user without an entry has the default.
    pub accounts: OrdMap<UserId, AccountRecord>,
    /// Personal tokens by the public half of their text.
    pub tokens: OrdMap<String, PersonalToken>,
    /// Refresh tokens of the sessions that were opened with an identity provider.
    pub refresh_tokens: OrdMap<(UserId, SessionId), RefreshToken>,
    /// The origins of grants. One without an entry belongs to the cluster.
    pub origins: OrdMap<Grant, Origin>,
}

/// What has happened to an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRecord {
    /// The last change of credentials, or end of a session. Proofs and challenges from before it are invalid.
    pub changed: Revision,
    /// The last sign-in.
    pub last_sign_in: Option<(Timestamp, SignInMethod)>,
    /// The accounts at identity providers, by provider and ID there.
    pub links: BTreeMap<(Slug, String), ProviderLink>,
    /// Whether the account has ever been linked to an identity provider.
    pub has_had_link: bool,
    /// The organisations in which the user is a member only because of identity providers.
    pub provider_memberships: BTreeSet<Slug>,
}

/// How a user has signed in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignInMethod {
    /// With the password.
    Password,
    /// With a passkey.
    Passkey,
    /// At this identity provider.
    Provider(Slug),
}

impl std::fmt::Display for SignInMethod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password => f.write_str("a password"),
            Self::Passkey => f.write_str("a passkey"),
            Self::Provider(provider) => provider.fmt(f),
        }
    }
}

/// The link between a user and an account at an identity provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderLink {
    /// Creation time. `None` for links of version 0.2.
    pub created: Option<Timestamp>,
    /// The organisation in which the provider has created the user.
    pub org: Option<Slug>,
    /// The last address from the provider. Only a different one changes the user, so an administrator's change stays.
    pub email: Option<String>,
    /// The last display name from the provider, for the same purpose.
    pub name: Option<String>,
}

/// A token with which programs act as a person at applications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonalToken {
    /// The person.
    pub user: UserId,
    /// Display name.
    pub name: String,
    /// SHA-256 of its secret half.
    pub secret: Digest,
    /// Creation time.
    pub created: Timestamp,
    /// Time of expiry.
    pub until: Option<Timestamp>,
    /// The only resource that accepts it. `None`: all to which the person has access.
    pub resource: Option<ResourceId>,
    /// Number of authentication factors of the session in which it was created. Two for those of administrators.
    pub factors: u8,
    /// Whether an administrator has created it.
    pub by_administrator: bool,
}

/// The token with which the leader checks a session at its identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshToken {
    /// The encrypted token.
    pub token: Sealed,
    /// The last time at which the provider has confirmed the session.
    pub checked: Timestamp,
}

/// A secret that gives access, and that a person or an API key can create. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grant {
    /// A one-time link for an account.
    AccountLink(String),
    /// A share link or an access token.
    AccessKey(String),
    /// A provisioning key.
    ProvisioningKey(String),
    /// A join token.
    JoinToken(TokenId),
    /// A personal token for another user. Its creator has seen the secret.
    PersonalToken(String),
    /// The invitation with this secret for the connector of a site.
    Invitation(SiteId, Digest),
    /// An API key that another key has created. This variant and the following ones need feature level 6.
    ApiKey(String),
    /// This secret of a connector. One from an invitation or a provisioning key has their creator.
    Connector(SiteId, Digest),
    /// The certificate of a device of another user, by its key.
    Device(Digest),
    /// A VPN profile for another user.
    VpnProfile(String),
    /// The invitation of an organisation for a user who has an account.
    Membership(Slug, UserId),
}

/// The creator of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The user, or the owner of the API key. The grant ends when this user is suspended or deleted.
    pub user: Option<UserId>,
    /// The API key. Below feature level 6, it is only recorded for one-time links.
    pub api_key: Option<String>,
}

/// What an identity provider says about a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Verified email address.
    pub email: Option<String>,
    /// Display name. Empty if there is none.
    pub name: String,
    /// Roles because of claims. `None`: the answer does not say, so they stay.
    pub roles: Option<BTreeSet<RoleId>>,
}

/// The result of checking a session at its identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionCheck {
    /// The session.
    pub session: (UserId, SessionId),
    /// [`RefreshToken::checked`] of the token that was used. If it has changed since, this result is ignored.
    pub previous: Timestamp,
    /// The answer.
    pub answer: ProviderAnswer,
}

/// The answer of an identity provider to a refresh token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProviderAnswer {
    /// The session continues.
    Confirmed {
        /// The token that replaces the used one.
        token: Option<Sealed>,
        /// The current claims, if the answer has any.
        profile: Option<Profile>,
    },
    /// The session ends.
    Refused,
}

/// A change of accounts that needs feature level 3. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleChange {
    /// An identity provider has confirmed who a user is. The user is created if necessary, and gets the roles.
    Confirmed {
        /// What the provider has confirmed.
        confirmation: Confirmation,
        /// The encrypted refresh token for the session that is opened next.
        refresh_token: Option<Sealed>,
        /// The signed-in user who links this account at the provider. `None`: the address selects the user.
        link_to: Option<UserId>,
    },
    /// The leader has checked sessions at their identity providers.
    SessionsChecked(Vec<SessionCheck>),
    /// A personal token was created.
    TokenCreated {
        /// The public half of its text.
        id: String,
        /// The token.
        token: PersonalToken,
    },
    /// A credential was removed. If people can sign in with it, all sessions of the user end.
    CredentialRemoved {
        /// The user.
        user: UserId,
        /// The credential.
        credential: CredentialId,
        /// The session that stays.
        keep: Option<SessionId>,
    },
    /// A one-time link was revoked.
    LinkRevoked(String),
    /// A user has proved the second factor again in this session, so the same proof no longer works. From level 5 on.
    FactorUsed(UserId, SessionId, super::SecondFactor),
    /// A user was invited to an organisation, has responded, or has left it. From level 6 on.
    Membership(Slug, UserId, MembershipChange),
    /// The owner of an unconfirmed address has used a mailed link. All credentials and sessions end. From level 7 on.
    AddressConfirmed {
        /// The public half of the link's text.
        link: String,
        /// Argon2id hash of the new password.
        password: String,
        /// The session of this account in which the link was opened. With it, applications still know the person.
        session: Option<SessionId>,
    },
}

impl PeopleChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Confirmed { .. } => "IdentityConfirmed",
            Self::SessionsChecked(_) => "SessionsChecked",
            Self::TokenCreated { .. } => "PersonalTokenCreated",
            Self::CredentialRemoved { .. } => "CredentialRemoved",
            Self::LinkRevoked(_) => "AccountLinkRevoked",
            Self::FactorUsed(..) => "SecondFactorUsed",
            Self::Membership(_, _, change) => change.name(),
            Self::AddressConfirmed { .. } => "AddressConfirmed",
        }
    }
}

/// The reason why a sign-in or a change of an account is refused. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccountRefusal {
    /// The user is suspended.
    #[error("this account is suspended")]
    Suspended,
    /// The proof is older than a change of credentials, or than the end of a session.
    #[error("this account has changed in the meantime: try again")]
    Changed,
    /// The account belongs to an identity provider.
    #[error(
        "this account belongs to an identity provider, and no administrator has allowed other credentials"
    )]
    NoLocalCredentials,
    /// The credential or the link does not exist.
    #[error("there is no such credential")]
    NoCredential,
    /// The provider with this display name has sent no usable address.
    #[error("{0} has not confirmed an email address of this account")]
    NoAddress(String),
    /// The address is outside of the provider's domains.
    #[error("people with an address of {domain} can't sign in with {provider}")]
    OtherDomain {
        /// Display name of the provider.
        provider: String,
        /// Domain of the address.
        domain: String,
    },
    /// No user has this address, and the provider creates none.
    #[error("there is no account for {0}")]
    NoAccount(String),
    /// The user is linked to another account at the provider with this display name.
    #[error("the account with this address belongs to another person at {0}: ask an administrator")]
    OtherSubject(String),
    /// The account at the provider with this display name is linked to another user.
    #[error("this account at {0} is linked to another user")]
    OtherUser(String),
    /// The address belongs to an administrator or viewer who has other credentials.
    #[error(
        "administrators and viewers are not linked by their address: sign in as before, then link {0} on your account page"
    )]
    Administrator(String),
    /// The user has a personal token with this name.
    #[error("a token with the name {0:?} exists already: remove it, or choose another name")]
    TokenExists(String),
    /// Someone else might know the password of the account with this address.
    #[error(
        "the account with this address is not confirmed: sign in with its password, or ask an administrator"
    )]
    Unconfirmed,
    /// A membership can't begin or end.
    #[error(transparent)]
    Membership(MembershipRefusal),
}

/// Names one credential of a user. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CredentialId {
    /// The password.
    Password,
    /// The authenticator app, with the recovery codes.
    Authenticator,
    /// The passkey with this ID.
    Passkey(Vec<u8>),
    /// The account with this ID at an identity provider.
    Provider(Slug, String),
    /// The personal token with this public half.
    Token(String),
    /// The VPN profile with this ID.
    Vpn(String),
    /// A network that the user has admitted to a resource.
    Network(ResourceId, ipnet::IpNet),
}

impl CredentialId {
    /// Returns the kind, with which the text of the ID begins.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::Authenticator => "authenticator",
            Self::Passkey(_) => "passkey",
            Self::Provider(..) => "provider",
            Self::Token(_) => "token",
            Self::Vpn(_) => "vpn",
            Self::Network(..) => "network",
        }
    }
}

/// A short text that people can type. IDs of passkeys and at providers are long, so it contains their digest.
impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        let digest = match self {
            Self::Password | Self::Authenticator => return Ok(()),
            Self::Token(id) | Self::Vpn(id) => return write!(f, "-{id}"),
            Self::Network(resource, network) => Sha256::digest(format!("{resource} {network}")),
            Self::Passkey(id) => Sha256::digest(id),
            Self::Provider(provider, subject) => Sha256::digest(format!("{provider} {subject}")),
        };
        f.write_str("-")?;
        digest[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
