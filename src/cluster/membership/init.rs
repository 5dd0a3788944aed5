//! `init`: creates the keys and the first node of a cluster. It only writes the state directory. The cluster exists
//! when the node has started.

use std::time::SystemTime;

use ipnet::Ipv4Net;
use pangolin_core::{
    ClusterId, HostName, NodeId, Slug,
    model::{
        ClusterCreated,
        record::{Authority, Settings},
    },
    plan::{PeerPlan, PlannedPeer},
};
use pangolin_peer::keys::{AuthorityKey, Keyring, NodeIdentity, RecoveryKey};

use super::{MembershipError, spec_of};
use crate::node::{config::Config, seal, state_dir::StateDir};

/// The ID of the first node: the log index of the empty entry at the beginning of its first term.
const FIRST_NODE: NodeId = NodeId(1);
/// Addresses inside the tunnels. They are from the shared address space (RFC 6598), so that they don't overlap with
/// private networks.
const TUNNEL_NETWORK: &str = "100.89.0.0/16";
/// TTL in seconds of addresses that depend on health.
const TTL: u32 = 30;

/// Options of `init`.
#[derive(Clone, Debug)]
pub struct InitOptions {
    /// Name of the cluster.
    pub cluster: Slug,
    /// DNS zone of the cluster.
    pub zone: HostName,
    /// Host name of the API and the control channel. None = `control.ZONE`.
    pub control_host: Option<HostName>,
}

/// Creates the first node of a new cluster. Only this function returns the recovery key.
///
/// # Errors
/// The state directory contains a node, or can't be written. In this case, no files remain.
pub fn init(config: &Config, options: &InitOptions) -> Result<(ClusterId, RecoveryKey), MembershipError> {
    let state_dir = StateDir::new(&config.state_dir);
    state_dir.create()?;
    state_dir.need_empty()?;
    let name = |what| {
        move |error: pangolin_core::NameError| MembershipError::Name { what, reason: error.to_string() }
    };
    let control_host = match &options.control_host {
        Some(host) => host.clone(),
        None => options.zone.child("control").map_err(name("control host"))?,
    };
    let tunnel_network: Ipv4Net = TUNNEL_NETWORK
        .parse()
        .map_err(|error| MembershipError::Name { what: "tunnel network", reason: format!("{error}") })?;

    let now = SystemTime::now();
    let cluster = ClusterId(*uuid::Uuid::new_v4().as_bytes());
    let keyring = Keyring::create()?;
    let recovery = RecoveryKey::generate()?.with_proof();
    let authority = AuthorityKey::create(&node_authority_name(&options.cluster))?;
    let issuer = AuthorityKey::create(&format!("Pangolin Cluster {} internal issuer", options.cluster))?;
    let key = state_dir.node_key()?;
    let tunnel_key = state_dir.tunnel_key()?;
    let spec = spec_of(config, key.spki_digest(), tunnel_key.public());
    let certificate = authority.sign_node(&key.csr_der()?, cluster, FIRST_NODE, now)?;

    let created = ClusterCreated {
        id: cluster,
        name: options.cluster.clone(),
        authority: Authority {
            certificate: authority.certificate().to_vec(),
            key: keyring.seal(authority.key_pkcs8(), seal::AUTHORITY)?,
        },
        issuer: Authority {
            certificate: issuer.certificate().to_vec(),
            key: keyring.seal(issuer.key_pkcs8(), seal::ISSUER)?,
        },
        settings: Settings { zone: options.zone.clone(), control_host, tunnel_network, ttl: TTL },
        node: FIRST_NODE,
        spec: spec.clone(),
    };
    let peer = PlannedPeer { name: config.name.to_string(), address: config.peer_advertise, spki: spec.spki };
    let nodes = [(FIRST_NODE, peer)].into();
    let known_until = FIRST_NODE.0;
    let peers = PeerPlan { cluster: Some(cluster), lineage: 1, known_until, nodes, ..PeerPlan::default() };
    let identity = NodeIdentity {
        cluster,
        lineage: 1,
        node: FIRST_NODE,
        authority: authority.certificate().to_vec(),
        other_authorities: vec![],
        certificate,
        key,
    };
    state_dir.store_recovery(&recovery)?;
    state_dir.store(&identity, &peers, Some(&keyring), Some(&created))?;
    state_dir.give_to_owner()?;
    Ok((cluster, recovery))
}

/// Returns the name in the certificate of the authority for connections between nodes.
pub(crate) fn node_authority_name(cluster: &Slug) -> String {
    format!("Pangolin Cluster {cluster} nodes")
}

/// A host after `init`, for tests.
#[cfg(test)]
pub(crate) fn a_host() -> (tempfile::TempDir, Config) {
    let dir = tempfile::tempdir().expect("a directory");
    let text = format!(
        "version = 1\n[node]\nname = \"n1\"\npublic_addresses = [\"192.0.2.1\"]\nstate_dir = {:?}\n",
        dir.path().join("state")
    );
    let config = Config::parse(&text, std::path::Path::new("pangolin.toml")).expect("a configuration");
    let zone = "lab.example".parse().expect("a zone");
    let options = InitOptions { cluster: "lab".parse().expect("a name"), zone, control_host: None };
    init(&config, &options).expect("made");
    (dir, config)
}
