//! Faults of the node that holds a floating address. Each adds its own address, and checks the interfaces of all hosts: the address
//! moves unless the quorum is lost, and in the end exactly one node has it.

use std::{
    net::{Ipv4Addr, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use futures_util::future::LocalBoxFuture;
use pangolin_wire::{AddFloatingAddress, FloatingAddress, FloatingAddressList};
use tokio::time::sleep;

use super::fault::{Fault, STEP_TIMEOUT, StartedFault};
use crate::{
    history::EventKind,
    process,
    testbed::{
        bed::{TestBed, VISITORS_HOST},
        filter::{Rule, Traffic},
        network::tool,
    },
};

/// An unused address in the network of the test bed.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 200);
/// For how long a result must last. The kernel keeps an address that is not renewed for a shorter time.
const STEADY: Duration = Duration::from_secs(8);
/// Pause between two checks of the interfaces.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What happens to the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    CutOff,
    Paused,
    Killed,
    WithoutQuorum,
}

pub(super) fn create(trouble: Trouble) -> Box<dyn Fault> {
    Box::new(Floating { trouble, holder: 0, killed: Vec::new(), table: String::new() })
}

struct Floating {
    trouble: Trouble,
    holder: usize,
    killed: Vec<usize>,
    /// The table of nftables that cuts the holder off.
    table: String,
}

/// Returns the members whose interfaces have the address.
fn holders(bed: &TestBed) -> Result<Vec<usize>> {
    let mut found = Vec::new();
    for position in bed.members() {
        let mut command = tool("ip");
        command.args(["-o", "address", "show", "to", &ADDRESS.to_string()]);
        bed.network(&bed.cluster.nodes[position].name)?.enter(&mut command);
        if !process::run(command, "", STEP_TIMEOUT)?.ok("ip address show")?.stdout.is_empty() {
            found.push(position);
        }
    }
    Ok(found)
}

/// Returns the holders as soon as they meet a condition. `None` if they don't within the limit.
async fn wait_for_holders(
    bed: &TestBed,
    limit: Duration,
    condition: impl Fn(&[usize]) -> bool,
) -> Result<Option<Vec<usize>>> {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        let found = holders(bed)?;
        if condition(&found) {
            return Ok(Some(found));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

fn accepts_visitors(bed: &TestBed) -> bool {
    let port = bed.cluster.options.ports.https;
    let connect = move || Ok(TcpStream::connect_timeout(&(ADDRESS, port).into(), Duration::from_secs(1))?);
    bed.network(VISITORS_HOST).and_then(|visitors| visitors.within(connect)).is_ok()
}

impl Floating {
    async fn add_address(bed: &TestBed) -> Result<usize> {
        bed.wait_until_healthy(STEP_TIMEOUT).await?;
        let client = bed.cluster.any_node()?.client().with_deadline(STEP_TIMEOUT);
        let request = AddFloatingAddress { driver: "link".to_owned(), token: None, url: None };
        let end = Instant::now() + STEP_TIMEOUT;
        let _: FloatingAddress = client.put(&format!("/floating-address/{ADDRESS}"), &request).await?;
        let is_active = |list: FloatingAddressList| list.addresses.iter().any(|one| one.state == "active");
        while !is_active(client.get("/floating-addresses").await?) {
            ensure!(Instant::now() < end, "the test of the floating address does not end");
            sleep(POLL_INTERVAL).await;
        }
        let found = wait_for_holders(bed, STEP_TIMEOUT, |found| found.len() == 1).await?;
        Ok(found.context("no single node holds the new floating address")?[0])
    }

    async fn start(&mut self, id: u64, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        self.holder = Self::add_address(bed).await?;
        let others: Vec<usize> = bed.members().into_iter().filter(|other| *other != self.holder).collect();
        match self.trouble {
            Trouble::CutOff => {
                let own = bed.addresses([self.holder]);
                let peers = bed.addresses(others);
                let what = Traffic::Peers(bed.cluster.options.ports.peers);
                let rules = [
                    Rule { from: own.clone(), to: peers.clone(), what },
                    Rule { from: peers, to: own, what },
                ];
                self.table = format!("f{id}");
                bed.virtual_network.block(&self.table, &rules)?;
            }
            Trouble::Paused => {
                bed.cluster.nodes[self.holder].process().context("the node does not run")?.freeze()
            }
            Trouble::Killed => self.killed = vec![self.holder],
            Trouble::WithoutQuorum => self.killed = others,
        }
        // All stop at once. Otherwise the last ones could still move the address.
        for victim in &self.killed {
            bed.cluster.nodes[*victim].process().context("the node does not run")?.freeze();
        }
        for victim in &self.killed {
            bed.kill(*victim)?;
            bed.stopped_by_faults.insert(*victim);
        }
        let affected = if self.killed.is_empty() { vec![self.holder] } else { self.killed.clone() };
        StartedFault::new(affected, format!("{} holds the floating address", bed.names(&[self.holder])))
    }

    /// Records a violation, which makes the verdict false.
    fn report(&self, bed: &TestBed, text: &str) -> Result<()> {
        let text =
            format!("the floating address {text}; these nodes have it: [{}]", bed.names(&holders(bed)?));
        bed.recorder.push(EventKind::Wrong { node: bed.id(self.holder)?, text });
        Ok(())
    }

    fn repair(&mut self, bed: &mut TestBed) -> Result<()> {
        match self.trouble {
            Trouble::CutOff => bed.virtual_network.unblock(&self.table)?,
            Trouble::Paused => {
                bed.cluster.nodes[self.holder].process().context("the node does not run")?.thaw()
            }
            Trouble::Killed | Trouble::WithoutQuorum => {}
        }
        for victim in self.killed.drain(..) {
            bed.stopped_by_faults.remove(&victim);
            bed.start(victim)?;
        }
        Ok(())
    }

    async fn finish(&mut self, bed: &mut TestBed) -> Result<()> {
        let holder = self.holder;
        if self.trouble == Trouble::WithoutQuorum {
            if wait_for_holders(bed, STEADY, |found| found != [holder]).await?.is_some() {
                self.report(bed, "was removed without a quorum")?;
            }
        } else {
            let has_moved = |found: &[usize]| found.len() == 1 && found != [holder] && accepts_visitors(bed);
            if wait_for_holders(bed, STEP_TIMEOUT, has_moved).await?.is_none() {
                self.report(bed, "has not moved to exactly one other node")?;
            }
        }
        self.repair(bed)?;
        bed.wait_until_healthy(STEP_TIMEOUT).await?;
        if wait_for_holders(bed, STEADY, |found| found.len() > 1).await?.is_some() {
            self.report(bed, "is on several nodes that reach each other")?;
        }
        if wait_for_holders(bed, STEP_TIMEOUT, |_| accepts_visitors(bed)).await?.is_none() {
            self.report(bed, "accepts no visitor after the repair")?;
        }
        let client = bed.cluster.any_node()?.client().with_deadline(STEP_TIMEOUT);
        client.delete(&format!("/floating-address/{ADDRESS}?now=true")).await?;
        let removed = wait_for_holders(bed, STEP_TIMEOUT, <[usize]>::is_empty).await?;
        removed.map(drop).context("a node keeps the floating address after its removal")
    }
}

impl Fault for Floating {
    fn begin<'a>(
        &'a mut self,
        id: u64,
        bed: &'a mut TestBed,
    ) -> LocalBoxFuture<'a, Result<Option<StartedFault>>> {
        Box::pin(self.start(id, bed))
    }

    fn evidence(&mut self, bed: &mut TestBed) -> Result<Option<String>> {
        Ok(match self.trouble {
            Trouble::CutOff => {
                let dropped = bed.virtual_network.dropped(&self.table)?;
                (dropped > 0)
                    .then(|| format!("{dropped} packets between it and the other nodes were dropped"))
            }
            Trouble::Paused => {
                let process = bed.cluster.nodes[self.holder].process();
                let is_stopped = process.is_some_and(|process| super::pause::is_stopped(process.pid()));
                is_stopped.then(|| "its process is stopped".to_owned())
            }
            Trouble::Killed | Trouble::WithoutQuorum => Some(format!("killed {}", bed.names(&self.killed))),
        })
    }

    fn end<'a>(&'a mut self, bed: &'a mut TestBed) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self.finish(bed))
    }
}
