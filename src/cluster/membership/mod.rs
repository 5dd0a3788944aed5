//! Creates, extends and recovers clusters: `init`, `join`, `leave`, `recover` and `init --restore`.
//!
//! These commands run while the node is stopped, and only write its state directory. `init` creates keys and the
//! command that creates the cluster, which the node proposes at its first start. `join` reads an `invitation`, tries
//! the ports with `check`, and asks any node, whose `join_handler` commits the admission. `recover` and `restore` begin
//! a new lineage from a log or a backup. Only `join_handler`, `join_checks` and `renew` run inside a node.

pub(crate) mod check;
mod distance;
mod first_settings;
mod init;
mod invitation;
mod join;
mod join_checks;
mod join_handler;
mod join_refusal;
mod leave;
mod recover;
mod renew;
mod restore;
mod services;

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

pub use check::{Listener, listeners};
pub use distance::excessive_round_trip;
pub use first_settings::FirstSettings;
#[cfg(test)]
pub(crate) use init::a_host;
pub(crate) use init::node_authority_name;
pub use init::{InitOptions, init};
pub use invitation::Invitation;
pub use join::{FindingKind, JoinOptions, Joined, Newcomer, check, join, newcomer};
pub use join_checks::JoinChecks;
pub use join_handler::JoinHandler;
pub use leave::{LastNode, last_node, leave_alone};
use pangolin_core::{
    Slug, Timestamp,
    model::record::{Digest, NodeRole, NodeSpec, TunnelKey},
};
#[cfg(any(test, fuzzing))]
pub(crate) use recover::finish as finish_recovery;
pub(crate) use recover::is_interrupted;
pub use recover::{Recovery, interrupted_recovery, recover, recovery_of};
pub use renew::Renewal;
pub(crate) use renew::certify;
pub use restore::{Restoration, RestoreOptions, RestoreSource, restore};
use serde::{Deserialize, Serialize};

use crate::node::{config::Config, state_dir::StateDirError};

/// Clocks that differ by more than this make certificates and leases unreliable.
pub const CLOCK_TOLERANCE: Duration = pangolin_core::explain::problems::CLOCK_DIFFERENCE_MAX;

/// Why a membership operation failed.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The state directory.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// Keys and certificates.
    #[error("cannot make keys or certificates: {0}")]
    Identity(#[from] pangolin_peer::keys::IdentityError),
    /// The keyring.
    #[error(transparent)]
    Keyring(#[from] pangolin_peer::keys::KeyringError),
    /// The Raft store.
    #[error(transparent)]
    Raft(#[from] pangolin_raft::RaftError),
    /// Backups.
    #[error(transparent)]
    Backup(#[from] crate::data::backup::BackupError),
    /// The cluster can't be recovered or restored from these files.
    #[error("{0}")]
    Recovery(String),
    /// A name is invalid.
    #[error("{what}: {reason}")]
    Name {
        /// Which one.
        what: &'static str,
        /// Why.
        reason: String,
    },
    /// The token can't be used.
    #[error("the join token cannot be used: {0}")]
    Token(String),
    /// No node answered.
    #[error("no node of the cluster has answered:{}\nIf a node is running but does not respond, open this TCP port in its firewall.", .0.iter().map(|(a, e)| format!("\n  {a}: {e}")).collect::<String>())]
    NoAnswer(Vec<(SocketAddr, String)>),
    /// The cluster rejected the request.
    #[error("the cluster refused: {0}")]
    Refused(String),
    /// The response can't be decoded.
    #[error("invalid response from the cluster ({0}): check that this host has the same version")]
    InvalidResponse(String),
    /// Some checks of ports or clocks failed.
    #[error("{failed} of {total} checks failed; nothing was written")]
    Check {
        /// How many failed.
        failed: usize,
        /// Out of how many.
        total: usize,
    },
}

/// A request of a joining host. In JSON, so that different versions can still exchange error messages.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum JoinRequest {
    /// Have every node try these ports, and check whether the host could join. Changes nothing.
    Check {
        /// The ports of the host. Each one responds with the nonce.
        probes: Vec<check::Probe>,
        /// The expected response.
        nonce: String,
        /// Name of the new node.
        name: Slug,
        /// Address for connections between nodes.
        peer_address: SocketAddr,
        /// The key from an earlier attempt, which might have been admitted.
        #[serde(default)]
        key: Option<Digest>,
    },
    /// Admit the host.
    Join {
        /// Certificate signing request, DER, base64.
        csr: String,
        /// Record of the new node.
        spec: Box<NodeSpec>,
    },
}

/// The response to a joining host.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JoinResponse {
    /// Results of the checks.
    Checked {
        /// The answering node's clock.
        now: Timestamp,
        /// The results of each node.
        views: Vec<check::View>,
        /// Names and addresses of the nodes, for checks by the host.
        peers: Vec<(Slug, SocketAddr)>,
        /// Names and HTTPS addresses of the nodes.
        #[serde(default)]
        edges: Vec<(Slug, SocketAddr)>,
        /// The nodes that did not respond, with the reason.
        #[serde(default)]
        unasked: Vec<(Slug, String)>,
        /// Why `join` would be rejected. None if it would succeed.
        refusal: Option<String>,
        /// The address of the host, as the responding node sees it.
        #[serde(default)]
        seen: Option<IpAddr>,
        /// The role that the token permits.
        #[serde(default)]
        role: Option<NodeRole>,
        /// The connections of the cluster to Postgres and Valkey, without their passwords.
        #[serde(default)]
        connections: Vec<pangolin_core::model::Connection>,
    },
    /// The host was admitted.
    Welcome(Box<Welcome>),
}

/// Everything that a new node needs.
#[derive(Serialize, Deserialize)]
struct Welcome {
    cluster: String,
    lineage: u64,
    node: u64,
    role: NodeRole,
    authority: String,
    certificate: String,
    /// The cluster's key-encryption keys; none for a witness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keyring: Option<String>,
    peers: Vec<WelcomePeer>,
}

impl std::fmt::Debug for Welcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Welcome").field("node", &self.node).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
struct WelcomePeer {
    node: u64,
    name: String,
    address: SocketAddr,
    spki: Digest,
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = serde_json::from_slice::<JoinRequest>(bytes);
    let _ = serde_json::from_slice::<JoinResponse>(bytes);
    recover::fuzz(bytes);
}

/// The record of a data node with this configuration.
#[must_use]
pub fn spec_of(config: &Config, spki: Digest, tunnel_key: TunnelKey) -> NodeSpec {
    NodeSpec {
        name: config.name.clone(),
        role: NodeRole::Data,
        peer_address: config.peer_advertise,
        spki,
        public_addresses: config.public_addresses.clone(),
        https_port: config.public_port.unwrap_or_else(|| config.https.first().map_or(443, SocketAddr::port)),
        tunnel_endpoint: config.tunnel_endpoint.clone(),
        tunnel_key,
        region: config.region.clone(),
        version: crate::node::reported_version(),
        feature_level: pangolin_core::values::feature::NEWEST,
    }
}
