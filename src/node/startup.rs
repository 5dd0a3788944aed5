//! Waits for the state and for reports of other nodes during the start of a node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{ClusterState, NodeId, Revision, model::record::NodeRole};
use tokio::sync::watch;
use tracing::warn;

use super::{Core, watchdog::notify_progress};

/// How often a node checks whether the reports have arrived.
const REPORTS_POLL: Duration = Duration::from_millis(20);

/// How long a starting node waits for the changes that it has missed. Then it serves, as a node that is cut off does.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the layers have applied what the other nodes have committed, so that visitors get no outdated access.
pub(super) async fn wait_until_current(core: &Core, mut reached: watch::Receiver<Revision>) {
    let cluster = &core.ctx.cluster;
    let current = async {
        cluster.wait_until_current().await;
        let revision = cluster.state().revision();
        reached.wait_for(|reached| *reached >= revision).await.map(drop)
    };
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, current).await;
}

/// Waits until every other data node has sent a report or is suspect.
pub(super) async fn wait_for_reports(core: &Core) {
    let ctx = &core.ctx;
    let known = |node: NodeId| ctx.reports.look_at(node, |_| ()).is_some() || ctx.peers.is_suspect(node);
    loop {
        let state = ctx.cluster.state();
        let mut others = state.nodes().values().filter(|node| node.id != ctx.node);
        if others.all(|node| node.spec.role == NodeRole::Witness || known(node.id)) {
            return;
        }
        tokio::time::sleep(REPORTS_POLL).await;
    }
}

/// Waits for a state that contains this node. It exists immediately after a restart, and a moment after `init`. After `join`,
/// it arrives when the leader connects to this node.
pub(super) async fn wait_for_state(core: &Core) -> anyhow::Result<Arc<ClusterState>> {
    let mut states = core.ctx.cluster.watch();
    let mut warned = Instant::now();
    loop {
        let state = states.borrow_and_update().clone();
        if let Some(known) = state.nodes().get(&core.ctx.node) {
            if known.spec.name != core.config.name {
                warn!(
                    configured = %core.config.name, name = %known.spec.name,
                    "node.name cannot be changed after a node has joined: it keeps its name"
                );
            }
            return Ok(state);
        }
        if warned.elapsed() > Duration::from_secs(5) {
            warned = Instant::now();
            warn!(
                "still waiting for the first state: is a majority of the nodes running, and do they reach this one?"
            );
        }
        match tokio::time::timeout(Duration::from_secs(1), states.changed()).await {
            Ok(changed) => changed.map(|()| notify_progress())?,
            // The leader connects to new nodes, so there is nothing to do here.
            Err(_) => continue,
        }
    }
}
