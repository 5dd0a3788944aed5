//! Stops a node that no longer belongs to the cluster.

use std::time::{Duration, Instant};

use pangolin_core::model::record::AdminState;
use pangolin_host::clock::next_beat;
use pangolin_peer::Peers;
use pangolin_raft::Cluster;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often the connections are checked.
const CHECK_EVERY: Duration = Duration::from_millis(400);
/// How long the other nodes must refuse this one before it counts as removed. A new node is refused only for a shorter time,
/// until all nodes know it.
const REMOVED_AFTER: Duration = Duration::from_secs(5);

/// Sets `left` when the other nodes refuse this one because it was removed. A removed node no longer receives the log, so it
/// would continue with an old state.
pub(super) async fn detect_removal(
    cluster: Cluster,
    peers: Peers,
    left: watch::Sender<bool>,
    shutdown: CancellationToken,
) -> Result<(), std::convert::Infallible> {
    let mut since: Option<Instant> = None;
    loop {
        since = peers.is_disowned().then(|| since.unwrap_or_else(Instant::now));
        // A leaving node expects this, and does not have to wait.
        let own = cluster.state().nodes().get(&peers.node()).map(|node| node.admin);
        let has_left = own == Some(AdminState::Leaving) && peers.was_disowned();
        if has_left || since.is_some_and(|since| since.elapsed() >= REMOVED_AFTER) {
            warn!("the other nodes say that this one has been removed from the cluster");
            left.send_replace(true);
        }
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep_until(next_beat(CHECK_EVERY).into()) => {}
        }
    }
}
