//! A leader that reaches the other nodes, but not the reverse, transfers the leadership. This happens when its host gets another address.
//! Its heartbeats would prevent an election, although no node can send it a change.

use std::{convert::Infallible, time::Duration};

use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::node::NodeContext;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of checks in a row after which the node acts. After a pause of the node, reports need some time to arrive.
const CHECKS: u32 = 5;

/// Runs until shutdown.
pub(crate) async fn transfer_if_unreached(
    ctx: NodeContext,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let mut count = 0;
    while shutdown.run_until_cancelled(ctx.peers.beat(INTERVAL)).await.is_some() {
        count = if is_unreached_leader(&ctx) { count + 1 } else { 0 };
        if count == CHECKS {
            count = 0;
            warn!("no node reaches this leader, transferring the leadership; see `pangolinctl status`");
            if let Err(error) = ctx.cluster.transfer_leadership(None).await {
                warn!(%error, "failed to transfer the leadership");
            }
        }
    }
    Ok(())
}

/// Nodes send their reports only to those that they reach. The ones that don't must be a majority, or they can elect nobody.
fn is_unreached_leader(ctx: &NodeContext) -> bool {
    if ctx.cluster.leader() != Some(ctx.node) {
        return false;
    }
    let voters = ctx.cluster.status().voters;
    let reached = voters.iter().filter(|id| **id != ctx.node && !ctx.peers.is_suspect(**id));
    reached.filter(|id| ctx.reports.look_at(**id, |_| ()).is_none()).count() > voters.len() / 2
}
