//! Starts a copy of a running node on another host, as a cloned virtual machine does. The copy must stop, and the original
//! must keep its place.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::LocalBoxFuture;
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::{
    fault::{Fault, STEP_TIMEOUT, StartedFault},
    rollback::copy,
};
use crate::{history::EventKind, rng::SeededRng, testbed::bed::TestBed};

/// Exit status of a node that the service manager must not restart.
const NO_NODE: i32 = 78;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn create(rng: &mut SeededRng) -> Box<dyn Fault> {
    Box::new(Cloned { seed: rng.number(), evidence: None })
}

struct Cloned {
    seed: u64,
    evidence: Option<String>,
}

impl Cloned {
    async fn start(&mut self, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        let members = bed.members();
        let mut rng = SeededRng::new(self.seed);
        let spare = (0..bed.cluster.nodes.len()).find(|position| !members.contains(position));
        let (Some(spare), Some(original)) = (spare, rng.choose(&members).copied()) else { return Ok(None) };
        bed.wait_until_healthy(STEP_TIMEOUT).await?;
        let node = bed.id(original)?;
        let address = bed.cluster.nodes[original].peers();
        let from = bed.cluster.nodes[original].state_dir();
        let to = bed.cluster.nodes[spare].state_dir();

        let process = bed.cluster.nodes[original].process().context("the node does not run")?;
        process.signal(Signal::SIGSTOP);
        let copied = copy(&from, &to);
        process.signal(Signal::SIGCONT);
        copied?;
        bed.wait_until_healthy(STEP_TIMEOUT).await?;

        let host = &mut bed.cluster.nodes[spare];
        let config = std::fs::read_to_string(host.config())?;
        // With the address of the original in its configuration, only the other nodes can detect the copy.
        if rng.number().is_multiple_of(2) {
            let advertised = format!("[peer]\nadvertise = \"{address}\"\n");
            std::fs::write(host.config(), config.replace("[peer]\n", &advertised))?;
        }
        host.start()?;
        let process = host.process().context("the copy does not run")?;
        let until = Instant::now() + STEP_TIMEOUT;
        while process.exit_status().is_none() && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        let code = process.exit_status().and_then(|status| status.code());
        host.kill();
        std::fs::write(host.config(), config)?;
        std::fs::remove_dir_all(&to)?;

        let status = bed.status().await?;
        let now = status.nodes.iter().find(|known| known.id == node).map(|known| known.address);
        if (code, now) != (Some(NO_NODE), Some(address)) {
            let text =
                format!("its copy has the exit status {code:?}, and the cluster looks for it at {now:?}");
            bed.recorder.push(EventKind::Wrong { node, text });
        }
        self.evidence = Some(format!("the copy has run, and ended with the status {code:?}"));
        let detail =
            format!("starts a copy of {} on the host {}", bed.names(&[original]), bed.names(&[spare]));
        StartedFault::new(vec![spare], detail)
    }
}

impl Fault for Cloned {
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
