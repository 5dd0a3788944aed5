//! Replaces the state directory of a node with an earlier copy, as the snapshot of a virtual machine does. The node must catch
//! up without an operator.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use futures_util::future::LocalBoxFuture;
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::fault::{Fault, STEP_TIMEOUT, StartedFault};
use crate::{history::EventKind, rng::SeededRng, testbed::bed::TestBed};

/// Entries that the node acknowledges after the copy, and then loses.
const LOST_ENTRIES: u64 = 20;
/// Time limit from the first response of the node until it has all entries again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn create(is_leader: bool, rng: &mut SeededRng) -> Box<dyn Fault> {
    Box::new(Rollback { is_leader, seed: rng.number(), evidence: None })
}

struct Rollback {
    is_leader: bool,
    seed: u64,
    evidence: Option<String>,
}

impl Rollback {
    async fn start(&mut self, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        let (mut victims, Ok(leader)) = (bed.running(), bed.leader(STEP_TIMEOUT).await) else {
            return Ok(None);
        };
        // Only other nodes know what this one has acknowledged.
        if victims.len() < 3 {
            return Ok(None);
        }
        victims.retain(|position| (*position == leader) == self.is_leader);
        let Some(victim) = SeededRng::new(self.seed).choose(&victims).copied() else { return Ok(None) };
        let state_dir = bed.cluster.nodes[victim].state_dir();
        let snapshot = tempfile::tempdir()?;

        let process = bed.cluster.nodes[victim].process().context("the node does not run")?;
        process.signal(Signal::SIGSTOP);
        let copied = copy(&state_dir, snapshot.path());
        process.signal(Signal::SIGCONT);
        copied?;
        let early =
            wait_for_index(bed, victim, 0, STEP_TIMEOUT).await.context("the node does not respond")?;
        let late = wait_for_index(bed, victim, early + LOST_ENTRIES, STEP_TIMEOUT).await;
        let late = late.context("the node applies no changes")?;

        bed.kill(victim)?;
        std::fs::remove_dir_all(&state_dir)?;
        copy(snapshot.path(), &state_dir)?;
        bed.start(victim)?;
        wait_for_index(bed, victim, 0, STEP_TIMEOUT).await.context("the node does not start")?;
        if wait_for_index(bed, victim, late, CATCH_UP_TIMEOUT).await.is_none() {
            let text = format!("{CATCH_UP_TIMEOUT:?} after its return, it still lacks entry {late}");
            bed.recorder.push(EventKind::Wrong { node: bed.id(victim)?, text });
        }
        self.evidence = Some(format!("it had applied entry {late}, and started with at most {early}"));
        StartedFault::new(vec![victim], format!("rolls the disk of {} back", bed.names(&[victim])))
    }
}

pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("-aT").args([from, to]).status().context("can't run cp")?;
    ensure!(status.success(), "can't copy {}: cp ended with {status}", from.display());
    Ok(())
}

/// Waits until a node has applied the log up to an index. Returns the index that it has reached.
async fn wait_for_index(bed: &TestBed, position: usize, index: u64, limit: Duration) -> Option<u64> {
    let until = Instant::now() + limit;
    while Instant::now() < until {
        let applied = bed.health(position).await.map(|health| health.revision.index);
        if applied >= Some(index) {
            return applied;
        }
        sleep(POLL_INTERVAL).await;
    }
    None
}

impl Fault for Rollback {
    fn begin<'a>(
        &'a mut self,
        _: u64,
        bed: &'a mut TestBed,
    ) -> LocalBoxFuture<'a, Result<Option<StartedFault>>> {
        Box::pin(self.start(bed))
    }

    fn evidence(&mut self, _: &mut TestBed) -> Result<Option<String>> {
        Ok(self.evidence.clone())
    }

    fn end<'a>(&'a mut self, bed: &'a mut TestBed) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(bed.wait_until_healthy(STEP_TIMEOUT))
    }
}
