//! Access settings as the cluster stores them: hashes instead of secrets, and rules as operators write them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use imbl::OrdMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{AccessPolicy, ISOLATED_GRACE, ParsedRule, device::PlannedDevices};
use crate::{access::account::PlannedSignIn, id::ResourceId, record::Digest, time::Timestamp};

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

    /// Returns the policy that [`check_access`](super::check_access) uses.
    ///
    /// # Errors
    /// A rule is invalid.
    pub fn policy(&self, sign_in: Option<&PlannedSignIn>) -> Result<AccessPolicy, String> {
        Ok(AccessPolicy {
            users: sign_in.map(|sign_in| sign_in.users.clone()).unwrap_or_default(),
            second_factor: sign_in.is_some_and(|sign_in| sign_in.second_factor),
            rules: self
                .rules
                .iter()
                .map(|rule| {
                    ParsedRule::stored(rule).map(|parsed| parsed.rule).map_err(|error| error.to_string())
                })
                .collect::<Result<_, _>>()?,
            public: self.public,
            pin: self.pin.as_ref().map(|pin| pin.generation),
            password: self.password.as_ref().map(|password| password.generation),
            basic: !self.basic.is_empty(),
            isolated_grace: self.isolated_grace.map(Duration::from_secs),
            origins: self.origins.clone(),
            ..AccessPolicy::default()
        })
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

/// Data for the access check at the edge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedAccess {
    /// The settings.
    pub settings: Arc<AccessSettings>,
    /// The share links and access tokens of the resource, by the public half of their text.
    pub keys: Arc<BTreeMap<String, AccessKey>>,
    /// Users with access. `None`: accounts give no access.
    pub sign_in: Option<Arc<PlannedSignIn>>,
    /// People with access through a code sent by mail: an address, or `*@DOMAIN`.
    pub guests: Arc<BTreeSet<String>>,
    /// Maximum number of requests per minute of one client at all nodes together. `None`: unlimited.
    pub cluster_requests_per_minute: Option<u32>,
    /// Lists of rules that can only make the result stricter.
    pub rule_limits: Vec<Vec<String>>,
    /// Whether a known device is required, and the authorities of devices.
    pub devices: PlannedDevices,
}

impl PlannedAccess {
    /// Returns the policy that [`check_access`](super::check_access) uses.
    ///
    /// # Errors
    /// A rule is invalid.
    pub fn policy(&self) -> Result<AccessPolicy, String> {
        let policy = self.settings.policy(self.sign_in.as_deref())?;
        Ok(AccessPolicy {
            mail: self.guests.iter().cloned().collect(),
            rule_limits: crate::model::AccessSpec::parse_rule_limits(&self.rule_limits)
                .map_err(|error| error.to_string())?,
            device: self.devices.required,
            ..policy
        })
    }

    /// Returns whether people can sign in on a page.
    #[must_use]
    pub fn has_page(&self) -> bool {
        let Self { settings, sign_in, guests, .. } = self;
        settings.pin.is_some() || settings.password.is_some() || sign_in.is_some() || !guests.is_empty()
    }
}

/// A change of access settings or keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// The access settings of a resource were replaced. `None`: it is public.
    Set {
        /// The resource.
        resource: ResourceId,
        /// New settings.
        settings: Option<Box<AccessSettings>>,
    },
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
}

impl AccessChange {
    /// Returns whether the change can increase the size of the state.
    #[must_use]
    pub fn adds(&self) -> bool {
        matches!(self, Self::Set { settings: Some(_), .. } | Self::KeyCreated { .. })
    }

    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Set { .. } => "AccessSet",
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
