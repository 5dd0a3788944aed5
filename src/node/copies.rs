//! Stops a copy of a node that is running on another host, such as a cloned virtual machine.
//!
//! The copy must not wait: it would serve an outdated state, take tunnels from the original, and replace it at its next
//! restart.

use pangolin_core::{ClusterState, NodeId};
use pangolin_peer::Peers;

use super::Core;
use crate::node::{
    config::Config,
    state_dir::{StateDir, StateDirError},
};

/// Checks that a node with a new address no longer responds at the old one. Call this before the node accepts connections,
/// because both addresses might lead to this host.
pub(super) async fn check_old_address(
    config: &Config,
    state: &ClusterState,
    peers: &Peers,
) -> Result<(), StateDirError> {
    let has_moved = state
        .nodes()
        .get(&peers.node())
        .is_some_and(|known| known.spec.peer_address != config.peer_advertise);
    if has_moved && peers.original_responds().await {
        return Err(copied(config, state, peers.node()));
    }
    Ok(())
}

/// Waits until other nodes refuse this one as a copy.
pub(super) async fn refused_as_copy(core: &Core) -> StateDirError {
    core.ctx.peers.refused_as_copy().await;
    copied(&core.config, &core.ctx.cluster.state(), core.ctx.node)
}

fn copied(config: &Config, state: &ClusterState, node: NodeId) -> StateDirError {
    StateDir::new(&config.state_dir).note_copy(state.node_name(node).to_string())
}
