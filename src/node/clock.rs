//! The clocks of the node.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use pangolin_host::clock::{now, steady};
use pangolin_raft::Cluster;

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
