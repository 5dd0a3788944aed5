//! The configuration file: TOML with a format version. Unknown keys are errors.
//!
//! It contains only what a node needs to start. Everything else is in the replicated state.

mod check;
mod file;
mod interfaces;
mod traefik;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use file::V1;
pub use interfaces::{Interfaces, is_private, replacement_address};
use pangolin_core::{Slug, decode_text, values::toml_error};
use pangolin_dns::GeoFiles;
use pangolin_edge::Limits;
use pangolin_storage::{postgres::PostgresConfig, valkey::ValkeyConfig};
use pangolin_tunnel::BackendChoice;
use serde::{Deserialize, Serialize};

use crate::{
    data::backup::BackupConfig,
    serving::{relay::local_targets::LocalTargets, traefik::TraefikConfig},
    watching::metrics::MetricsConfig,
};

/// Certificate authorities that a Debian host trusts (package ca-certificates).
const SYSTEM_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Why the configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("cannot read the configuration {path}: {source}; to use another file, add --config")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The file is not valid TOML, or contains unknown keys or wrong types.
    #[error("the configuration {path} is not valid: {message}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The problem and its place.
        message: String,
    },
    /// A value is invalid.
    #[error("the configuration {path} is not valid: {key}: {reason}")]
    Value {
        /// The file.
        path: PathBuf,
        /// The key.
        key: &'static str,
        /// The reason.
        reason: String,
    },
}

/// Distance between the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimingChoice {
    /// One location: heartbeat 200 ms, election 250 to 500 ms.
    Lan,
    /// Several locations: heartbeat 200 ms, election 1000 to 2000 ms.
    Wan,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file, for messages.
    pub path: PathBuf,
    /// Name of the node.
    pub name: Slug,
    /// State directory.
    pub state_dir: PathBuf,
    /// Directory of the local socket.
    pub runtime_dir: PathBuf,
    /// Public addresses, which DNS returns for this node.
    pub public_addresses: Vec<IpAddr>,
    /// Public addresses that belong to a router, which forwards their ports (NAT).
    pub forwarded_addresses: Vec<IpAddr>,
    /// The address of this host for each public one. With `peer.listen`, only private ones.
    pub host_addresses: BTreeMap<IpAddr, IpAddr>,
    /// Whether the node can listen on another address of this host, because no key names the present one.
    pub follows_host: bool,
    /// Whether connectors and the other nodes try its public ports.
    pub check_ports: bool,
    /// The program that directs a floating address to this node.
    pub floating_command: Option<PathBuf>,
    /// Region, a hint for placements.
    pub region: Option<Slug>,
    /// Address on which the node accepts connections of other nodes.
    pub peer_listen: SocketAddr,
    /// Address to which other nodes connect.
    pub peer_advertise: SocketAddr,
    /// Distance between the nodes. None: depends on the round trips that the node has measured before its start.
    pub timing: Option<TimingChoice>,
    /// Whether a leader answers reads alone for a moment. None: depends on the host.
    pub lease_reads: Option<bool>,
    /// Addresses for HTTPS.
    pub https: Vec<SocketAddr>,
    /// Addresses for HTTP, which redirects to HTTPS.
    pub http: Vec<SocketAddr>,
    /// Whether the edge also serves HTTP/3, on the UDP ports with the addresses for HTTPS.
    pub http3: bool,
    /// The HTTPS port for visitors, if a proxy on this host forwards it to the edge.
    pub public_port: Option<u16>,
    /// Limits and timeouts of the edge.
    pub edge_limits: Limits,
    /// The Traefik on this host, if the node uses one.
    pub traefik: Option<TraefikConfig>,
    /// Addresses for DNS.
    pub dns: Vec<SocketAddr>,
    /// Databases in MaxMind's format with the locations of DNS clients and visitors.
    pub dns_regions: Vec<PathBuf>,
    /// Resolvers that find the servers of parent zones. Empty: those of the system.
    pub dns_resolvers: Vec<SocketAddr>,
    /// Whether this node watches the delegations of the zones while it leads.
    pub watch_delegation: bool,
    /// Address on which WireGuard listens.
    pub tunnel_listen: SocketAddr,
    /// Further addresses on which it listens.
    pub more_tunnel_addresses: Vec<SocketAddr>,
    /// Address to which connectors send WireGuard packets.
    pub tunnel_endpoint: String,
    /// Implementation of WireGuard.
    pub tunnel_backend: BackendChoice,
    /// Name of the tunnel interface.
    pub tunnel_interface: String,
    /// Largest packet inside the tunnels, in bytes.
    pub tunnel_mtu: u16,
    /// Permitted addresses for targets of local sites.
    pub local_targets: LocalTargets,
    /// Settings of backups.
    pub backup: BackupConfig,
    /// Format of log lines. None: depends on whether standard error is a terminal.
    pub log_format: Option<LogFormat>,
    /// Filter for log lines (`tracing` syntax).
    pub log_filter: String,
    /// Addresses and token of the metrics.
    pub metrics: MetricsConfig,
    /// The operator's Postgres, if there is one.
    pub postgres: Option<PostgresConfig>,
    /// The operator's Valkey, if there is one.
    pub valkey: Option<ValkeyConfig>,
}

impl Config {
    /// Reads and checks the file.
    ///
    /// # Errors
    /// The problem and its place.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::of_host(&read(path)?, path)
    }

    /// Checks the text of a file for this host. If this host does not have a public address, the node listens on
    /// another one.
    ///
    /// # Errors
    /// The problem and its place.
    pub fn of_host(text: &str, path: &Path) -> Result<Self, ConfigError> {
        V1::parse(text, path)?.check(path, interfaces::listening_address)
    }

    /// Checks the text of a file for a host that has all its public addresses. `path` is for messages.
    ///
    /// # Errors
    /// The problem and its place.
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        V1::parse(text, path)?.check(path, |public| public)
    }

    /// Returns the configuration in a file with all defaults, as valid TOML.
    ///
    /// # Errors
    /// The problem and its place.
    pub fn explain(path: &Path) -> Result<String, ConfigError> {
        let file = V1::parse(&read(path)?, path)?;
        let config = file.clone().check(path, interfaces::listening_address)?;
        file.with_defaults(&config).to_text(path)
    }

    /// Returns problems that don't prevent the start of the node. Reads the databases.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        GeoFiles::open(&self.dns_regions).report().problems
    }

    /// The local socket for `pangolinctl`.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.runtime_dir.join("pangolin.sock")
    }
}

/// Reads a text file in any usual encoding.
fn read(path: &Path) -> Result<String, ConfigError> {
    let bytes = std::fs::read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    decode_text(&bytes)
        .map_err(|error| ConfigError::Parse { path: path.to_owned(), message: error.to_string() })
}

impl V1 {
    fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let parse = |message: String| ConfigError::Parse { path: path.to_owned(), message };
        let file: Self = toml::from_str(text).map_err(|error| {
            parse(toml_error::explain(text, error.span().map(|span| span.start), error.message()))
        })?;
        if file.version != 1 {
            return Err(parse(format!("version = {} is not known here; write version = 1", file.version)));
        }
        Ok(file)
    }

    fn to_text(&self, path: &Path) -> Result<String, ConfigError> {
        toml::to_string(self)
            .map_err(|error| ConfigError::Parse { path: path.to_owned(), message: error.to_string() })
    }
}

#[cfg(test)]
mod tests;
