//! Stops a node with SIGSTOP, as if its host hung, and lets it continue later.

use anyhow::{Context, Result};
use futures_util::future::LocalBoxFuture;

use super::fault::{Fault, STEP_TIMEOUT, StartedFault};
use crate::{rng::SeededRng, testbed::bed::TestBed};

pub(super) fn create(leader: bool, rng: &mut SeededRng) -> Box<dyn Fault> {
    Box::new(Pause { leader, seed: rng.number(), paused: None })
}

struct Pause {
    leader: bool,
    seed: u64,
    paused: Option<usize>,
}

impl Pause {
    async fn start(&mut self, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        let victim = if self.leader {
            bed.leader(STEP_TIMEOUT).await.ok()
        } else {
            SeededRng::new(self.seed).choose(&bed.running()).copied()
        };
        let Some(victim) = victim else { return Ok(None) };
        bed.cluster.nodes[victim].process().context("the node does not run")?.freeze();
        self.paused = Some(victim);
        StartedFault::new(vec![victim], format!("stops {}", bed.names(&[victim])))
    }
}

/// Whether a process is stopped (proc_pid_stat(5)).
pub(super) fn is_stopped(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
}

impl Fault for Pause {
    fn begin<'a>(
        &'a mut self,
        _: u64,
        bed: &'a mut TestBed,
    ) -> LocalBoxFuture<'a, Result<Option<StartedFault>>> {
        Box::pin(self.start(bed))
    }

    fn evidence(&mut self, bed: &mut TestBed) -> Result<Option<String>> {
        let process = self.paused.and_then(|victim| bed.cluster.nodes[victim].process());
        Ok(process
            .is_some_and(|process| is_stopped(process.pid()))
            .then(|| "the process is stopped".to_owned()))
    }

    fn end<'a>(&'a mut self, bed: &'a mut TestBed) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if let Some(process) = self.paused.take().and_then(|victim| bed.cluster.nodes[victim].process()) {
                process.thaw();
            }
            Ok(())
        })
    }
}
