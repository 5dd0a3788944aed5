//! The fault `cloned`: a copy of a node runs next to the original, and later replaces it.
//!
//! The network refuses the copy while the original runs, as `peer` does. This tests what Raft does with the disk of the
//! copy, which has its own votes and entries by then.

use std::time::Duration;

use anyhow::{Result, ensure};
use pangolin_core::NodeId;
use pangolin_raft::{Cluster, RaftConfig, Timing};
use pangolin_storage::{RaftStore, simulated::Disk};
use tokio::time::{sleep, timeout};

use super::{
    network::{Incarnation, Net},
    setup::{proposal, write_command},
};

/// Runs a node with `disk` for some time without a connection, and sends it a write. Then it is killed.
///
/// # Errors
/// The copy does not start, or acknowledges the write.
pub(super) async fn run_copy(net: Net, node: NodeId, disk: &Disk, time: Duration) -> Result<()> {
    let config = RaftConfig { timing: Timing::lan(), lease_reads: true, ..RaftConfig::new(node, "") };
    // No start of the node has this number, so nothing is delivered.
    let transport = net.transport(Incarnation { node, number: 0 });
    let copy = Cluster::start_on(config, transport, RaftStore::simulated(disk)?).await?;
    let write = copy.propose(proposal(write_command(&copy.state(), "copy", "copy")));
    let (written, ()) = tokio::join!(timeout(time, write), sleep(time));
    disk.crash(usize::MAX);
    tokio::spawn(async move { copy.shutdown().await });
    ensure!(!matches!(written, Ok(Ok(_))), "it has acknowledged a write");
    Ok(())
}
