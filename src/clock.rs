//! The clocks of the node.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pangolin_core::Timestamp;
use pangolin_raft::Cluster;

/// The time of the wall clock, as in commands.
#[must_use]
pub fn now() -> Timestamp {
    pangolin_peer::wall_now()
}

/// The time of a clock that is never set. Used for observations and their age.
#[must_use]
pub fn steady() -> Timestamp {
    pangolin_peer::steady_now()
}

/// The time for renewals of the certificates of nodes. The other nodes must accept them, also if this host's clock is wrong.
#[must_use]
pub fn for_renewals(cluster: &Cluster) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(cluster.corrected_clock().0)
}

/// Whether the clocks of this host can stop without a notice, as in a virtual machine that is paused or migrated. True if this is
/// unknown.
pub async fn can_pause() -> bool {
    let detected = tokio::process::Command::new("systemd-detect-virt").arg("--vm").output().await;
    !detected.is_ok_and(|output| output.stdout.trim_ascii() == b"none")
}
