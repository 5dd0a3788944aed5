//! Connections to the operator's Postgres and Valkey.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Der, Key, Secret, Settings,
    invalid::{Checked, at_most},
};
use crate::record::Sealed;

/// Maximum length of a URL, in bytes. It is enough for ten hosts with options.
const URL_MAX: usize = 2048;

/// The database that holds the durable data of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-level" = 3))]
pub struct PostgresSpec {
    /// Connection string without the password, such as `postgres://pangolin@db.example.com/pangolin`.
    #[schemars(length(max = URL_MAX))]
    pub url: String,
    /// Encrypted password.
    #[serde(default)]
    pub password: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    #[serde(default)]
    pub roots: Vec<Der>,
    /// Whether a change of an operator is acknowledged only when the database has it too.
    #[serde(default)]
    pub synchronous: bool,
}

impl Settings for PostgresSpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        at_most("url", "bytes of a URL", self.url.len(), URL_MAX)
    }
}

/// The server that carries the live state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-level" = 3))]
pub struct ValkeySpec {
    /// URL without the password, such as `rediss://cache.example.com`.
    #[schemars(length(max = URL_MAX))]
    pub url: String,
    /// Encrypted password.
    #[serde(default)]
    pub password: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    #[serde(default)]
    pub roots: Vec<Der>,
}

impl Settings for ValkeySpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        at_most("url", "bytes of a URL", self.url.len(), URL_MAX)
    }
}
