//! Reverts changes whose deadlines have passed.

use std::time::Duration;

use pangolin_core::{
    Actor, Cause, ClusterState, Fence,
    edit::revert::deadline::{overdue, revert},
    model::deadline::Deadline,
};
use tracing::{debug, info, warn};

use super::LeaderTasks;

/// Pause after a revert was refused, for example because of a concurrent change.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl LeaderTasks {
    pub(super) async fn deadlines_loop(&self) {
        let cluster = &self.ctx.cluster;
        let mut states = cluster.watch();
        loop {
            let state = states.borrow_and_update().clone();
            let due = overdue(&state, cluster.corrected_clock()).first().map(|deadline| (*deadline).clone());
            if let Some(deadline) = due {
                if let Err(reason) = self.revert_change(state, &deadline).await {
                    debug!(change = %deadline.id, reason, "failed to revert a change, trying again");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                continue;
            }
            let next = state.next_deadline();
            drop(state);
            tokio::select! {
                Ok(()) = states.changed() => {}
                () = cluster.wait_until(next.unwrap_or_default()), if next.is_some() => {}
                else => return std::future::pending().await,
            }
        }
    }

    async fn revert_change(
        &self,
        state: std::sync::Arc<ClusterState>,
        deadline: &Deadline,
    ) -> Result<(), String> {
        let own = deadline.clone();
        // A large change would delay the heartbeats of this thread.
        let prepared = tokio::task::spawn_blocking(move || revert(&state, &own)).await;
        let prepared = prepared.map_err(|error| error.to_string())?;
        let conflicts = prepared.conflicts.clone();
        let reason = format!("the deadline of change {} has passed", deadline.id);
        let cause = Cause::new(Actor::Leader(self.ctx.node), reason).because([deadline.revision]);
        for body in prepared.into_bodies().map_err(|error| error.to_string())? {
            self.commit(cause.clone(), Fence::None, body).await?;
        }
        info!(change = %deadline.id, "reverted a change at its deadline");
        for conflict in conflicts {
            warn!(change = %deadline.id, %conflict, "could not restore all earlier settings; check them");
        }
        Ok(())
    }
}
