//! Compares the state of this node with that of the others, and stops the node if it is different.

use std::time::Duration;

use pangolin_core::{
    model::cluster::agreement::{Agreement, compare},
    values::listed,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::node::{
    NodeContext, clock,
    state_dir::{StateDir, StateDirError},
};

/// How often the hashes are compared. Nodes send them with their reports, every second.
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// Compares the state of this node with that of the others.
pub struct AgreementCheck {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// Stores that the state of this node is unusable.
    pub state_dir: StateDir,
}

impl AgreementCheck {
    /// Runs until shutdown, or until the state of this node differs from that of the majority.
    ///
    /// # Errors
    /// [`StateDirError::Diverged`]: the node must stop, and can't start again with this state.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), StateDirError> {
        let mut warned = None;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.ctx.peers.beat(COMPARE_EVERY) => {}
            }
            let members = self.ctx.cluster.state().nodes().len();
            let own = self.ctx.cluster.hashes();
            match compare(self.ctx.node, &own, &self.ctx.reports.snapshot(), members, clock::steady()) {
                Agreement::Agreed => {}
                Agreement::Disputed { at, others } => {
                    if warned.replace(at) != Some(at) {
                        let others = listed(&others).unwrap_or_default();
                        warn!(
                            revision = %at,
                            others,
                            "the states of the nodes differ, and there is no majority with the same state"
                        );
                    }
                }
                Agreement::Alone { at, others } => {
                    let others = listed(&others).unwrap_or_default();
                    let found = format!("its state at revision {at} differs from that of nodes {others}");
                    return Err(self.state_dir.note_diverged(self.ctx.node, &found));
                }
            }
        }
    }
}
