//! Access settings as the cluster stores them: hashes instead of secrets, and rules as operators write them.

use std::collections::BTreeMap;

use imbl::OrdMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::limits::ISOLATED_GRACE;
use crate::{
    model::record::Digest,
    values::{ResourceId, Timestamp},
};

/// Access settings of a resource. A resource without them is public.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessSettings {
    /// Everyone has access, unless a rule denies it.
    pub public: bool,
    /// A PIN that several people share.
    pub pin: Option<SharedSecret>,
    /// A password that several people share.
    pub password: Option<SharedSecret>,
    /// Basic credentials: the Argon2id hash of the password by user name.
    pub basic: BTreeMap<String, String>,
    /// Rules in their text form, for example `10 deny country not DE and path /admin/*`.
    pub rules: Vec<String>,
    /// Origins of other sites whose scripts can use the resource, for example `https://app.example`.
    pub origins: Vec<String>,
    /// Seconds for which an isolated node accepts credentials that might have been revoked. `None`: unlimited.
    pub isolated_grace: Option<u64>,
    /// Maximum number of requests per minute of one client at one node. `None`: unlimited.
    pub requests_per_minute: Option<u32>,
}

impl Default for AccessSettings {
    /// Nobody has access.
    fn default() -> Self {
        Self {
            public: false,
            pin: None,
            password: None,
            basic: BTreeMap::new(),
            rules: Vec::new(),
            origins: Vec::new(),
            isolated_grace: Some(ISOLATED_GRACE.as_secs()),
            requests_per_minute: None,
        }
    }
}

/// A PIN or password that several people share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSecret {
    /// Increases with each change. Visitors who entered an earlier secret must enter the new one.
    pub generation: u64,
    /// Argon2id hash in PHC format.
    pub hash: String,
}

impl AccessSettings {
    /// Returns the settings of a resource without access control: everyone has access.
    #[must_use]
    pub fn public() -> Self {
        Self { public: true, ..Self::default() }
    }
}

/// Kind of an access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessKeyKind {
    /// A link that people open in a browser.
    Link,
    /// A token that programs send with each request.
    Token,
    /// A token that also works as a part of the address, for players and TVs that can send nothing else.
    Address,
}

impl AccessKeyKind {
    /// Returns whether programs can send it with each request.
    #[must_use]
    pub fn is_token(self) -> bool {
        matches!(self, Self::Token | Self::Address)
    }
}

/// A share link or an access token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The resource that can be accessed.
    pub resource: ResourceId,
    /// Link or token.
    pub kind: AccessKeyKind,
    /// Display name.
    pub name: String,
    /// SHA-256 of its secret half.
    pub secret: Digest,
    /// Creation time.
    pub created: Timestamp,
    /// Time of expiry.
    pub until: Option<Timestamp>,
    /// Remaining number of uses. `None`: unlimited. Only links are counted, once per browser.
    pub uses_left: Option<u32>,
}

/// All access settings and keys of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accesses {
    /// Settings by resource.
    pub(crate) settings: OrdMap<ResourceId, AccessSettings>,
    /// Share links and access tokens by the public half of their text.
    pub keys: OrdMap<String, AccessKey>,
}

/// A change of access settings or keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum AccessChange {
    /// A share link or access token was created.
    KeyCreated {
        /// The public half of its text.
        id: String,
        /// The key.
        key: Box<AccessKey>,
    },
    /// A share link or access token was revoked.
    KeyRevoked(String),
    /// A browser opened a share link whose uses are counted.
    LinkUsed(String),
    /// A command of an earlier release, which is only replayed. New variants go before this one.
    #[serde(skip)]
    Retired(crate::model::legacy::RetiredAccess),
}

impl AccessChange {
    /// Returns whether the change can increase the size of the state.
    #[must_use]
    pub fn adds(&self) -> bool {
        matches!(self, Self::KeyCreated { .. })
    }

    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Retired(retired) => retired.name(),
            Self::KeyCreated { .. } => "AccessKeyCreated",
            Self::KeyRevoked(_) => "AccessKeyRevoked",
            Self::LinkUsed(_) => "LinkUsed",
        }
    }
}

/// Parses a share link or access token, `ID.SECRET`. Returns its public half and the digest of its secret half.
#[must_use]
pub fn read_access_key(text: &str) -> Option<(&str, Digest)> {
    let (id, secret) = text.trim().split_once('.')?;
    let is_valid = |part: &str| (8..=64).contains(&part.len()) && part.bytes().all(is_base64url);
    (is_valid(id) && is_valid(secret)).then(|| (id, Digest(Sha256::digest(secret).into())))
}

fn is_base64url(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}
