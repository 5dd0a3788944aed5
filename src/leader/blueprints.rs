//! Deletes the resources that sites can no longer publish. This does not depend on their connectors, which might be offline.

use std::time::Duration;

use pangolin_core::{Actor, Body, Cause, Fence, blueprint};
use tokio::time::sleep;
use tracing::debug;

use super::LeaderTasks;
use crate::clock;

/// How often the leader checks the resources.
const INTERVAL: Duration = Duration::from_secs(1);

impl LeaderTasks {
    pub(super) async fn blueprints_loop(&self) {
        loop {
            let due = blueprint::withdrawn(&self.ctx.cluster.state(), clock::now());
            if let Some(batch) = due {
                let reason = "their site can no longer publish them, or has not declared them for a week";
                let cause = Cause::new(Actor::Leader(self.ctx.node), reason);
                if let Err(reason) = self.commit(cause, Fence::None, Body::Batch(Box::new(batch))).await {
                    debug!(reason, "failed to delete resources from blueprints, trying again");
                }
            }
            sleep(INTERVAL).await;
        }
    }
}
