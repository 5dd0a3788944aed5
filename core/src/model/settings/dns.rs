//! DNS settings other than record sets: answer policies, regions of clients, keys of signed zones, and secondaries.

use std::{fmt, net::SocketAddr, str::FromStr};

use imbl::OrdMap;
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    model::{
        cluster::rollover::{KeptKey, ParentRecords},
        record::Sealed,
    },
    values::{HostName, InvalidValue, ResourceId, Slug, Timestamp},
};

/// Default TTL of a new record set, in seconds.
pub const DEFAULT_TTL: u32 = 300;
/// Maximum number of rules for the regions of clients.
pub const REGION_RULES_MAX: usize = 4096;
/// Maximum number of keys for zone transfers.
pub const TRANSFER_KEYS_MAX: usize = 64;
/// Maximum number of secondaries of all zones.
pub const SECONDARIES_MAX: usize = 64;
/// Maximum length of a zone file for import, in bytes, including generated records. This is enough for about 80,000
/// records.
pub const ZONE_FILE_MAX: usize = 4 * 1024 * 1024;
/// Length of a zone key's public half, in bytes: the point of P-256 without its leading 4 (RFC 6605 §4).
pub const ZONE_KEY_BYTES: usize = 64;
/// TTL of a zone's keys, in seconds, and recommended TTL for the DS records in the parent zone.
pub const KEY_TTL: u32 = 3600;

/// Selects the nodes in the answer to a resource's name. Nodes that are out of service are omitted, unless too few are
/// left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AnswerPolicy {
    /// Only the home node. If it is out of service, the others.
    Home,
    /// All nodes, the home node first. The standbys follow it.
    #[default]
    HomeFirst,
    /// All nodes, in any order. Each resource starts with a different one.
    All,
    /// The nodes in the region of the client. All nodes if the region is unknown or has no node in service.
    Nearest,
}

impl AnswerPolicy {
    /// Returns the name for users.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Home => "home",
            Self::HomeFirst => "home-first",
            Self::All => "all",
            Self::Nearest => "nearest",
        }
    }
}

impl fmt::Display for AnswerPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for AnswerPolicy {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let all = [Self::Home, Self::HomeFirst, Self::All, Self::Nearest];
        let found = all.into_iter().find(|policy| policy.as_str() == text);
        found.ok_or_else(|| InvalidValue::new(format!("{text:?} is none of home, home-first, all, nearest")))
    }
}

/// The key that signs a zone and its own key set (CSK), with the algorithm ECDSAP256SHA256 (RFC 6605).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ZoneKey {
    /// Public half, as in the DNSKEY record: [`ZONE_KEY_BYTES`] bytes.
    pub public: Vec<u8>,
    /// Private half, PKCS #8, encrypted.
    pub private: Sealed,
    /// Time since which the key signs the zone.
    pub made_at: Timestamp,
}

/// DNS settings other than record sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dns {
    /// Policies of resources, if they are not the default.
    pub(crate) policies: OrdMap<ResourceId, AnswerPolicy>,
    /// Regions of client networks. The longest prefix is used.
    pub(crate) regions: OrdMap<IpNet, Slug>,
    /// Keys of signed zones, by zone.
    pub zone_keys: OrdMap<HostName, ZoneKey>,
    /// Shared secrets for zone transfers (TSIG, HMAC-SHA256), by name.
    pub transfer_keys: OrdMap<HostName, Sealed>,
    /// Secondaries by zone and address, with the name of their TSIG key.
    pub(crate) secondaries: OrdMap<(HostName, SocketAddr), HostName>,
}

impl Dns {
    /// Returns the answer policy of a resource.
    pub(crate) fn policy(&self, resource: ResourceId) -> AnswerPolicy {
        self.policies.get(&resource).copied().unwrap_or_default()
    }

    /// Returns the secondaries of a zone, with the names of their keys.
    pub(crate) fn secondaries_of(&self, zone: &HostName) -> impl Iterator<Item = (SocketAddr, &HostName)> {
        let of_zone = self.secondaries.iter().filter(move |((owner, _), _)| owner == zone);
        of_zone.map(|((_, address), key)| (*address, key))
    }
}

/// A change of DNS records or settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum DnsChange {
    /// A zone is signed from now on.
    SigningStarted {
        /// The zone.
        zone: HostName,
        /// Public half of the key.
        public: Vec<u8>,
        /// Private half, encrypted.
        private: Sealed,
    },
    /// A zone is no longer signed. An operator has confirmed that no DS record for it exists or is cached.
    SigningStopped(HostName),
    /// A key for zone transfers was set or removed.
    TransferKeySet {
        /// Name of the key, the same on both servers.
        name: HostName,
        /// Encrypted secret. `None`: the key was removed.
        secret: Option<Sealed>,
    },
    /// A rollover has started: the next key of a zone was created, and signs the zone in addition to the current one.
    RolloverStarted {
        /// The zone.
        zone: HostName,
        /// Public half of the next key.
        public: Vec<u8>,
        /// Private half, encrypted.
        private: Sealed,
    },
    /// The DS records in the parent zone were queried, because a key is to be removed. The key is removed now if it is
    /// no longer necessary.
    ParentAsked {
        /// The zone.
        zone: HostName,
        /// DS records in the parent zone.
        found: ParentRecords,
        /// The key that remains. `None`: the zone will not be signed.
        kept: Option<KeptKey>,
    },
    /// One of the two keys of a zone was removed. An operator has confirmed that the DS records in the parent zone and
    /// in caches allow this.
    RolloverEnded {
        /// The zone.
        zone: HostName,
        /// The key that remains.
        kept: KeptKey,
    },
    /// A command of an earlier release, which is only replayed. New variants go before this one.
    #[serde(skip)]
    Retired(crate::model::legacy::RetiredDns),
}

impl DnsChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Retired(retired) => retired.name(),
            Self::SigningStarted { .. } => "SigningStarted",
            Self::SigningStopped(_) => "SigningStopped",
            Self::TransferKeySet { .. } => "TransferKeySet",
            Self::RolloverStarted { .. } => "RolloverStarted",
            Self::ParentAsked { .. } => "ParentAsked",
            Self::RolloverEnded { .. } => "RolloverEnded",
        }
    }
}
