//! Encryption keys: their status, and an encrypted copy of the keyring.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Moment;

/// Use of a key-encryption key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyUse {
    /// The nodes are fetching it.
    Next,
    /// It encrypts new secrets.
    Active,
    /// It is kept until its retention time has passed.
    Former,
    /// It is only used for old backups.
    Retired,
}

/// A key-encryption key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyStatus {
    /// Its number.
    pub number: u32,
    /// Its use.
    #[serde(rename = "use")]
    pub used: KeyUse,
    /// Number of secrets in the state that are encrypted with it.
    pub sealed: usize,
    /// When it became the next or the active key, if that is still known.
    pub since: Option<Moment>,
}

/// Response to `GET /cluster/keyring`, `POST /cluster/keyring/rotate`, `/retire` and `/replace-authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyringStatus {
    /// The keys, the newest first.
    pub keys: Vec<KeyStatus>,
    /// Whether one key encrypts everything, and there is no rotation.
    pub settled: bool,
    /// The status as a sentence.
    pub standing: String,
    /// Names of nodes that do not have the newest key yet.
    pub missing: Vec<String>,
    /// Progress of the replacement of the authority for connections between nodes; none if there is none.
    #[serde(default)]
    pub authority: Option<String>,
}

/// Response to `POST /cluster/keyring/escrow`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyringEscrow {
    /// The keyring as text, encrypted to the recovery key.
    pub escrow: String,
    /// Fingerprint of this recovery key.
    pub recovery_key: String,
    /// Numbers of the keys in it.
    pub keys: Vec<u32>,
}

impl std::fmt::Debug for KeyringEscrow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyringEscrow").field("keys", &self.keys).finish_non_exhaustive()
    }
}
