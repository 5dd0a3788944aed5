//! Data that most tasks of a node need.

use pangolin_core::{NodeId, record::NodeRole};
use pangolin_pages::health::SignInHealth;
use pangolin_peer::Peers;
use pangolin_raft::Cluster;

use crate::{relay::dropped::DropCounts, reports::Reports};

/// This node and its connections to the cluster. Cheap to clone.
#[derive(Clone)]
pub struct NodeContext {
    /// ID of this node.
    pub node: NodeId,
    /// The replicated state and its log.
    pub cluster: Cluster,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The latest reports of all nodes.
    pub reports: Reports,
    /// Datagrams that this node has dropped because they were too long.
    pub dropped: DropCounts,
    /// Its last requests to the mail server and to identity providers.
    pub sign_in_health: SignInHealth,
}

impl NodeContext {
    /// Whether a node is a witness, which only votes.
    #[must_use]
    pub fn is_witness(&self, node: NodeId) -> bool {
        self.cluster.state().nodes().get(&node).is_some_and(|node| node.spec.role == NodeRole::Witness)
    }
}
