//! Nodes with which a node communicates.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use crate::{
    model::record::{Digest, NodeRole},
    state::ClusterState,
    values::{ClusterId, NodeId, feature::FeatureLevel},
};

/// A node of the cluster, for connections in both directions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedPeer {
    /// Short name.
    pub name: String,
    /// Address for connections from other nodes.
    pub address: SocketAddr,
    /// SHA-256 of the public key in its certificate.
    pub spki: Digest,
}

/// The nodes that the peer listener accepts, including this one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerPlan {
    /// Cluster ID. `None` before the state is loaded.
    pub cluster: Option<ClusterId>,
    /// Current lineage of the cluster.
    pub lineage: u64,
    /// The committed feature level. Nodes with a version that does not support it are refused.
    pub feature_level: FeatureLevel,
    /// Last known log index. Node IDs are log indexes, so a node with a higher ID might have joined since.
    pub known_until: u64,
    /// All nodes that have joined and were not removed.
    pub nodes: BTreeMap<NodeId, PlannedPeer>,
    /// Nodes that only vote. Their requests are limited to what this needs.
    pub witnesses: BTreeSet<NodeId>,
}

pub(super) fn plan(state: &ClusterState) -> PeerPlan {
    PeerPlan {
        cluster: state.cluster().map(|cluster| cluster.id),
        lineage: state.revision().lineage,
        feature_level: state.feature_level(),
        known_until: state.revision().index,
        nodes: state
            .nodes()
            .values()
            .map(|node| {
                let peer = PlannedPeer {
                    name: node.spec.name.to_string(),
                    address: node.spec.peer_address,
                    spki: node.spec.spki,
                };
                (node.id, peer)
            })
            .collect(),
        witnesses: state
            .nodes()
            .values()
            .filter(|node| node.spec.role == NodeRole::Witness)
            .map(|node| node.id)
            .collect(),
    }
}
