//! The keys of a node, and `identity.json` with its IDs and certificates.

use std::{collections::BTreeMap, net::SocketAddr};

use base64::{Engine, prelude::BASE64_STANDARD};
use pangolin_core::{
    ClusterId, NodeId,
    model::{
        ClusterCreated,
        record::{Digest, NodeRole},
    },
    plan::{PeerPlan, PlannedPeer},
};
use pangolin_peer::keys::{Keyring, NodeIdentity, NodeKey, private_file, spki_digest_of_certificate};
use pangolin_tunnel::SecretKey;
use serde::{Deserialize, Serialize};

use super::{StateDir, StateDirError, damaged, read_optional};
use crate::node::keys::credentials;

/// Version of `identity.json`.
const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    version: u32,
    cluster: String,
    lineage: u64,
    node: u64,
    role: NodeRole,
    authority: String,
    /// Only while the authority is being replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_authorities: Vec<String>,
    certificate: String,
    peers: Vec<PeerEntry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bootstrap: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PeerEntry {
    node: u64,
    name: String,
    address: SocketAddr,
    spki: String,
}

/// Everything that identifies a node.
#[derive(Debug)]
pub struct Member {
    /// Its certificate and key for connections between nodes.
    pub identity: NodeIdentity,
    /// The nodes at the time of its admission. The leader needs them to connect before the first state arrives.
    pub peers: PeerPlan,
    /// Its role.
    pub role: NodeRole,
    /// The key-encryption keys of the cluster. None on a witness.
    pub keyring: Option<Keyring>,
    /// Its WireGuard key.
    pub tunnel_key: SecretKey,
    /// On the first node: the command that creates the cluster.
    pub bootstrap: Option<Box<ClusterCreated>>,
}

impl StateDir {
    /// Stores the identity. The last file marks the directory as that of a node.
    ///
    /// # Errors
    /// A file can't be written.
    pub fn store(
        &self,
        identity: &NodeIdentity,
        peers: &PeerPlan,
        keyring: Option<&Keyring>,
        bootstrap: Option<&ClusterCreated>,
    ) -> Result<(), StateDirError> {
        if let Some(keyring) = keyring {
            keyring.store_preferred(credentials().as_deref(), &self.keyring_file())?;
        }
        let path = self.file("identity.json");
        let bootstrap = bootstrap
            .map(pangolin_core::values::codec::encode)
            .transpose()
            .map_err(|error| damaged(&path, error))?
            .map(|bytes| BASE64_STANDARD.encode(bytes));
        let file = IdentityFile {
            version: VERSION,
            cluster: identity.cluster.to_string(),
            lineage: identity.lineage,
            node: identity.node.0,
            // A node without keys can only vote.
            role: if keyring.is_some() { NodeRole::Data } else { NodeRole::Witness },
            authority: BASE64_STANDARD.encode(&identity.authority),
            other_authorities: identity
                .other_authorities
                .iter()
                .map(|der| BASE64_STANDARD.encode(der))
                .collect(),
            certificate: BASE64_STANDARD.encode(&identity.certificate),
            peers: peers
                .nodes
                .iter()
                .map(|(node, peer)| PeerEntry {
                    node: node.0,
                    name: peer.name.clone(),
                    address: peer.address,
                    spki: BASE64_STANDARD.encode(peer.spki.0),
                })
                .collect(),
            bootstrap,
        };
        let text = serde_json::to_vec_pretty(&file).map_err(|error| damaged(&path, error))?;
        Ok(private_file::write(&path, &text)?)
    }

    /// Reads the identity.
    ///
    /// # Errors
    /// There is none, or it can't be read.
    pub fn load(&self) -> Result<Member, StateDirError> {
        let path = self.file("identity.json");
        let Some(bytes) = read_optional(&path)? else {
            return Err(StateDirError::Empty(self.0.clone()));
        };
        let file: IdentityFile = serde_json::from_slice(&bytes).map_err(|error| damaged(&path, error))?;
        if file.version != VERSION {
            return Err(damaged(&path, format!("version {} is not known here", file.version)));
        }
        let cluster: ClusterId = file.cluster.parse().map_err(|error| damaged(&path, error))?;
        let base64 = |text: &str| BASE64_STANDARD.decode(text).map_err(|error| damaged(&path, error));
        let mut nodes = BTreeMap::new();
        for entry in &file.peers {
            let spki: [u8; 32] = base64(&entry.spki)?
                .try_into()
                .map_err(|_| damaged(&path, "a key digest has not 32 bytes"))?;
            let peer = PlannedPeer { name: entry.name.clone(), address: entry.address, spki: Digest(spki) };
            nodes.insert(NodeId(entry.node), peer);
        }
        let bootstrap = match &file.bootstrap {
            Some(text) => {
                let decoded = pangolin_core::values::codec::decode(
                    &base64(text)?,
                    pangolin_core::values::codec::COMMAND_MAX,
                );
                Some(decoded.map_err(|error| damaged(&path, error))?)
            }
            None => None,
        };
        let keyring = match file.role {
            NodeRole::Data => Some(Keyring::load_preferred(credentials().as_deref(), &self.keyring_file())?),
            NodeRole::Witness => None,
        };
        let certificate = base64(&file.certificate)?;
        Ok(Member {
            identity: NodeIdentity {
                cluster,
                lineage: file.lineage,
                node: NodeId(file.node),
                authority: base64(&file.authority)?,
                other_authorities: file
                    .other_authorities
                    .iter()
                    .map(|text| base64(text))
                    .collect::<Result<_, _>>()?,
                key: self.own_key(&certificate)?,
                certificate,
            },
            peers: PeerPlan {
                cluster: Some(cluster),
                lineage: file.lineage,
                // The list of nodes is complete up to the ID of this node.
                known_until: file.node,
                nodes,
                ..PeerPlan::default()
            },
            role: file.role,
            keyring,
            tunnel_key: self.tunnel_key()?,
            bootstrap,
        })
    }

    /// Replaces the certificate of the node, and the authorities that it trusts.
    ///
    /// # Errors
    /// `identity.json` can't be read or written.
    pub fn replace_certificate(&self, identity: &NodeIdentity) -> Result<(), StateDirError> {
        let path = self.file("identity.json");
        let Some(bytes) = read_optional(&path)? else { return Err(StateDirError::Empty(self.0.clone())) };
        let mut file: IdentityFile = serde_json::from_slice(&bytes).map_err(|error| damaged(&path, error))?;
        let base64 = |der: &Vec<u8>| BASE64_STANDARD.encode(der);
        file.certificate = base64(&identity.certificate);
        file.authority = base64(&identity.authority);
        file.other_authorities = identity.other_authorities.iter().map(base64).collect();
        let text = serde_json::to_vec_pretty(&file).map_err(|error| damaged(&path, error))?;
        Ok(private_file::write(&path, &text)?)
    }

    /// The key of the node's certificate. Without it, the node can't prove its identity.
    fn own_key(&self, certificate: &[u8]) -> Result<NodeKey, StateDirError> {
        let path = self.file("node.key");
        let key = self.found_key()?.ok_or_else(|| damaged(&path, "it is missing"))?;
        let certified = spki_digest_of_certificate(certificate)
            .map_err(|error| damaged(&self.file("identity.json"), error))?;
        if certified != key.spki_digest() {
            return Err(damaged(&path, "it is not the key of the certificate in identity.json"));
        }
        Ok(key)
    }
}
