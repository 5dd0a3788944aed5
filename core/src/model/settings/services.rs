//! Connections to the operator's Postgres and Valkey.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Der, Key, Secret, Settings, Spec,
    invalid::{Checked, at_most},
};
use crate::model::record::Sealed;

/// Maximum length of a URL, in bytes. It is enough for ten hosts with options.
const URL_MAX: usize = 2048;

/// Postgres or Valkey.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceKind {
    /// Postgres.
    Postgres,
    /// Valkey, or Redis.
    Valkey,
}

impl ServiceKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Postgres, Self::Valkey];

    /// Returns the name in commands, configuration files and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Valkey => "valkey",
        }
    }

    /// Returns the key of the cluster's connection.
    #[must_use]
    pub const fn key(self) -> Key {
        match self {
            Self::Postgres => Key::Postgres,
            Self::Valkey => Key::Valkey,
        }
    }

    /// Returns the settings of a connection. `synchronous` applies only to Postgres.
    #[must_use]
    pub fn spec(self, url: String, password: Option<Sealed>, roots: Vec<Der>, synchronous: bool) -> Spec {
        let password = password.map(Secret);
        match self {
            Self::Postgres => PostgresSpec { url, password, roots, synchronous }.into(),
            Self::Valkey => ValkeySpec { url, password, roots }.into(),
        }
    }
}

impl std::fmt::Display for ServiceKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Postgres => "Postgres",
            Self::Valkey => "Valkey",
        })
    }
}

/// The settings that both kinds of connections have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// The service.
    pub kind: ServiceKind,
    /// URL without the password.
    pub url: String,
    /// Encrypted password.
    pub password: Option<Sealed>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    pub roots: Vec<Der>,
}

impl Connection {
    /// Returns the connection in these settings. `None`: they belong to another kind of object.
    #[must_use]
    pub fn of(spec: &Spec) -> Option<Self> {
        let (kind, url, password, roots) = match spec {
            Spec::Postgres(spec) => (ServiceKind::Postgres, &spec.url, &spec.password, &spec.roots),
            Spec::Valkey(spec) => (ServiceKind::Valkey, &spec.url, &spec.password, &spec.roots),
            _ => return None,
        };
        Some(Self {
            kind,
            url: url.clone(),
            password: password.clone().map(|password| password.0),
            roots: roots.clone(),
        })
    }
}

/// The database that holds the durable data of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-level" = 3, "x-writer" = "postgres connect"))]
pub struct PostgresSpec {
    /// Connection string without the password, such as `postgres://pangolin@db.example.com/pangolin`.
    #[schemars(length(max = URL_MAX), extend("x-restore" = "current"))]
    pub url: String,
    /// Encrypted password.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub password: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub roots: Vec<Der>,
    /// Whether a change of an operator is acknowledged only when the database has it too.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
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
#[schemars(extend("x-level" = 3, "x-writer" = "valkey connect"))]
pub struct ValkeySpec {
    /// URL without the password, such as `rediss://cache.example.com`.
    #[schemars(length(max = URL_MAX), extend("x-restore" = "current"))]
    pub url: String,
    /// Encrypted password.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub password: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub roots: Vec<Der>,
}

impl Settings for ValkeySpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        at_most("url", "bytes of a URL", self.url.len(), URL_MAX)
    }
}
