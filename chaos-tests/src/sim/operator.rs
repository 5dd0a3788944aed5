//! A simulated operator who drains one node after the other, so that the leader has to make decisions.

use std::time::Duration;

use pangolin_core::{Actor, Body, Cause, Fence, NodeId, model::record::AdminState};
use pangolin_raft::Proposal;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{client::RunningNodes, rng::SimRng};

/// Time limit for a request, after which the operator uses another node.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The operator.
pub(crate) struct Operator {
    /// Running nodes.
    pub(crate) running_nodes: RunningNodes,
    /// Random choices.
    pub(crate) rng: SimRng,
    /// The nodes of the cluster.
    pub(crate) nodes: Vec<NodeId>,
}

impl Operator {
    /// Drains one node after the other until `end` is cancelled. Afterwards, all nodes are in service.
    pub(crate) async fn run(mut self, end: CancellationToken) {
        while !end.is_cancelled() {
            let Some(node) = self.rng.choose(&self.nodes) else { return };
            for admin in [AdminState::Drained, AdminState::Active] {
                self.set(node, admin).await;
                let pause = self.rng.time(400, 1600);
                tokio::select! {
                    () = sleep(pause) => {}
                    () = end.cancelled() => {}
                }
            }
        }
    }

    /// Repeats the request at any node until it succeeds. A repeated request has no further effect.
    async fn set(&mut self, node: NodeId, admin: AdminState) {
        let proposal = Proposal {
            request: None,
            cause: Cause::new(Actor::Operator("simulator".into()), "maintenance"),
            fence: Fence::None,
            body: Body::NodeAdmin { node, admin },
        };
        loop {
            let running_nodes: Vec<NodeId> = self.running_nodes.lock().keys().copied().collect();
            let node = self
                .rng
                .choose(&running_nodes)
                .and_then(|node| self.running_nodes.lock().get(&node).cloned());
            if let Some(alive) = node {
                let response = timeout(TIMEOUT, alive.cluster.propose(proposal.clone()));
                tokio::select! {
                    () = alive.ended.cancelled() => {}
                    answer = response => if matches!(answer, Ok(Ok(_))) { return },
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}
