//! Applies changes of the membership on a witness, which has no layers.

use std::time::Duration;

use pangolin_core::{Revision, plan::peers_of};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::node::NodeContext;

/// How often the membership is applied again although it has not changed.
const SLOW: Duration = Duration::from_secs(30);

/// Applies the membership on a witness.
pub struct Witness {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// The revision that has been applied.
    pub reached: watch::Sender<Revision>,
}

impl Witness {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// None.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), std::convert::Infallible> {
        let mut states = self.ctx.cluster.watch();
        loop {
            let state = states.borrow_and_update().clone();
            let peers = peers_of(&state);
            self.ctx.reports.retain(&peers.nodes.keys().copied().collect::<Vec<_>>());
            self.ctx.peers.set_plan(peers);
            self.reached.send_replace(state.revision());
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                changed = states.changed() => if changed.is_err() { return Ok(()) },
                // Also recovers from missed changes, and shows the watchdog that this task is running.
                () = tokio::time::sleep(SLOW) => {}
            }
        }
    }
}
