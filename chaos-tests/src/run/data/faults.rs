//! The faults of the profile `data`. Faults of processes hit the primary of each database. Faults of hosts hit the host
//! of the Postgres primary.

mod standby;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use pangolin_core::{decide::database::check::peer_port, model::database::Kind};
use tokio::time::sleep;

use super::{
    bed::{DataBed, NODES, POLL_INTERVAL, Primary, RECOVERY_TIMEOUT},
    load,
    supervisor::{Part, UnitId},
};
use crate::{
    faults::fill_disk,
    rng::SeededRng,
    run::say,
    testbed::filter::{Rule, Traffic},
};

/// Duration of faults that cause no failover. It is longer than the lease.
const HOLD: Duration = Duration::from_secs(12);
/// Time between the loss of the network and the kill of a host. Its data differs from that of the standbys afterwards.
const DIVERGENCE: Duration = Duration::from_millis(300);
/// How long to wait for the start of a rewind or a copy.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20);
/// Name of the table with the rules of the current fault.
const TABLE: &str = "data";

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Fault {
    /// pangolinctl switches to another primary
    Switchover,
    /// kill -9 of the primary's main process
    KillServer,
    /// kill -9 of the primary's agent, which stays down
    KillAgent,
    /// the primary's host loses its network and all processes
    KillHost,
    /// the primary is stopped (SIGSTOP)
    PauseServer,
    /// the primary's agent is stopped
    PauseAgent,
    /// the primary's agent and guard are stopped
    PauseAgentAndGuard,
    /// the primary's host is stopped, and continues after the failover
    PauseHost,
    /// the primary's host can't reach any other host
    PartitionPrimary,
    /// the disk of the primary is full
    DiskFull,
    /// a standby is promoted without the cluster, and gets more data than the primary; then the primary fails
    PromoteByHand,
    /// a standby lacks the locale of a new database; then the primary fails
    MissingLocale,
    /// a query blocks the replay on each standby; then the primary fails
    LongQuery,
    /// the primary's host is lost; after its return, its agent is killed during the rewind
    InterruptRewind,
    /// the agent of a standby is killed during a copy
    InterruptCopy,
    /// the primary's agents can't reach other agents; the nodes can reach each other
    PartitionReplication,
    /// kill -9 of all nodes except that of the primary
    LoseQuorum,
    /// the host of a standby is lost
    LoseStandby,
    /// all hosts are killed, and start again
    RestartAll,
    /// the primary's node is shut down for longer than the lease; no failover must follow
    RestartNode,
}

impl Fault {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns whether another host must become the primary of Postgres.
    pub(super) fn causes_failover(self) -> bool {
        self <= Self::InterruptRewind
    }

    /// Returns whether a second server can accept writes that no standby acknowledges.
    pub(super) fn allows_two_primaries(self) -> bool {
        matches!(self, Self::PauseHost | Self::PauseAgentAndGuard | Self::PromoteByHand)
    }

    /// Returns the longest allowed time without an acknowledged commit.
    pub(super) fn interruption_max(self) -> Option<Duration> {
        match self {
            Self::Switchover => Some(Duration::from_secs(3)),
            Self::KillHost
            | Self::PauseHost
            | Self::PartitionPrimary
            | Self::InterruptRewind
            | Self::PromoteByHand
            | Self::MissingLocale
            | Self::LongQuery => Some(Duration::from_secs(20)),
            _ => None,
        }
    }
}

/// What a fault has done.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The nodes that were killed, stopped or cut off.
    pub(super) nodes: Vec<usize>,
    /// The fault has missed its moment.
    pub(super) is_missed: bool,
    units: Vec<UnitId>,
    rules: Vec<Rule>,
}

/// Causes one fault, and repairs it.
pub(super) struct Injector<'a> {
    data: &'a mut DataBed,
    primaries: [Primary; 2],
    damage: Damage,
}

impl<'a> Injector<'a> {
    pub(super) fn new(data: &'a mut DataBed, primaries: [Primary; 2]) -> Self {
        Self { data, primaries, damage: Damage::default() }
    }

    /// Causes the fault, waits for its effect, and repairs it.
    pub(super) async fn run(mut self, fault: Fault, rng: &mut SeededRng) -> Result<Damage> {
        let victim = self.primaries[0].host;
        let others: Vec<usize> = (0..NODES).filter(|node| *node != victim).collect();
        let standby = others[rng.below(self.data.hosts.len() - 1)];
        // The databases that need a new primary.
        let mut failing = Kind::ALL.to_vec();
        match fault {
            Fault::Switchover => {
                self.data.command(Kind::Postgres, &["switchover", "--to", &self.name(standby)]).await?;
                self.data.command(Kind::Valkey, &["switchover"]).await?;
            }
            Fault::KillServer => self.data.supervisor.crash(&self.primary_units(&[Part::Server])),
            Fault::KillAgent => {
                self.damage.units = self.primary_units(&[Part::Agent]);
                self.data.supervisor.disable(&self.damage.units);
            }
            Fault::PauseServer => self.pause(self.primary_units(&[Part::Server])),
            Fault::PauseAgent => self.pause(self.primary_units(&[Part::Agent])),
            Fault::PauseAgentAndGuard => self.pause(self.primary_units(&[Part::Agent, Part::Guard])),
            Fault::KillHost | Fault::InterruptRewind => failing = self.lose_host(victim).await?,
            Fault::PartitionPrimary => failing = self.isolate(victim)?,
            Fault::PauseHost => {
                failing = self.isolate(victim)?;
                self.data.bed.cluster.nodes[victim].process().context("the node does not run")?.freeze();
                self.pause(self.data.hosts[victim].unit_ids());
            }
            Fault::DiskFull => {
                failing = vec![Kind::Postgres];
                self.fill_disk(victim).await?;
            }
            Fault::PromoteByHand | Fault::MissingLocale | Fault::LongQuery => {
                return self.fail_with_unfit_standby(fault, rng).await.map(|()| self.damage);
            }
            Fault::InterruptCopy => {
                let _rebuild =
                    self.data.start_command(Kind::Postgres, &["rebuild", &self.name(standby), "--yes"])?;
                self.interrupt(standby, "pg_basebackup").await;
            }
            Fault::PartitionReplication => {
                self.block(victim, &Kind::ALL.map(|kind| Traffic::Peers(peer_port(kind))))?;
            }
            Fault::LoseQuorum => others.iter().try_for_each(|node| self.kill_node(*node))?,
            Fault::LoseStandby => drop(self.lose_host(standby).await?),
            Fault::RestartAll => (0..NODES).try_for_each(|node| self.kill_host(node))?,
            Fault::RestartNode => {
                self.damage.nodes.push(victim);
                self.data.bed.terminate(victim, RECOVERY_TIMEOUT)?;
            }
        }
        match fault {
            _ if fault.causes_failover() => self.wait_for_failover(&failing, others[0]).await?,
            Fault::InterruptCopy | Fault::RestartAll => sleep(Duration::from_secs(1)).await,
            _ => sleep(HOLD).await,
        }
        self.repair()?;
        if fault == Fault::InterruptRewind {
            self.interrupt(victim, "pg_rewind").await;
        }
        Ok(self.damage)
    }

    fn name(&self, node: usize) -> String {
        self.data.bed.names(&[node])
    }

    fn primary_units(&self, parts: &[Part]) -> Vec<UnitId> {
        let primaries = Kind::ALL.into_iter().zip(self.primaries);
        primaries
            .flat_map(|(kind, it)| parts.iter().map(move |part| UnitId { host: it.host, kind, part: *part }))
            .collect()
    }

    fn pause(&mut self, units: Vec<UnitId>) {
        self.data.supervisor.pause(&units);
        self.damage.units.extend(units);
    }

    /// Drops this traffic between a host and all others.
    fn block(&mut self, host: usize, traffic: &[Traffic]) -> Result<()> {
        let bed = &self.data.bed;
        let own = bed.addresses([host]);
        let all = || bed.virtual_network.plugs.iter().map(|plug| plug.address);
        let both = [Rule::all(own.clone(), all()), Rule::all(all(), own)];
        self.damage.rules =
            traffic.iter().flat_map(|what| both.clone().map(|rule| Rule { what: *what, ..rule })).collect();
        bed.virtual_network.block(TABLE, &self.damage.rules)
    }

    /// Cuts a host off. Returns the databases whose primary it has.
    fn isolate(&mut self, host: usize) -> Result<Vec<Kind>> {
        self.block(host, &[Traffic::All])?;
        self.damage.nodes.push(host);
        let primaries = Kind::ALL.into_iter().zip(self.primaries);
        Ok(primaries.filter(|(_, primary)| primary.host == host).map(|(kind, _)| kind).collect())
    }

    /// Cuts a host off before it is killed, because a host without power does not close its connections.
    async fn lose_host(&mut self, host: usize) -> Result<Vec<Kind>> {
        let failing = self.isolate(host)?;
        sleep(DIVERGENCE).await;
        self.kill_host(host).map(|()| failing)
    }

    fn kill_node(&mut self, node: usize) -> Result<()> {
        self.damage.nodes.push(node);
        self.data.bed.kill(node).map(drop)
    }

    fn kill_host(&mut self, node: usize) -> Result<()> {
        self.kill_node(node)?;
        // A witness has only a node.
        let Some(host) = self.data.hosts.get(node) else { return Ok(()) };
        self.data.supervisor.pause(&host.unit_ids());
        self.data.supervisor.disable(&host.unit_ids());
        self.damage.units.extend(host.unit_ids());
        host.clear_runtime_dirs()
    }

    /// Fills the disk, and uses up the WAL files that Postgres has allocated in advance.
    async fn fill_disk(&self, victim: usize) -> Result<()> {
        let host = &self.data.hosts[victim];
        let until = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            // A checkpoint can free some space.
            fill_disk(&host.ballast())?;
            if load::ask(Kind::Postgres, host, "SELECT pg_switch_wal()").await.is_err() {
                return Ok(());
            }
            ensure!(Instant::now() < until, "the full disk has no effect on Postgres");
            sleep(POLL_INTERVAL / 2).await;
        }
    }

    /// Kills the agent of Postgres as soon as it runs `program`.
    async fn interrupt(&mut self, host: usize, program: &str) {
        let agent = UnitId { host, kind: Kind::Postgres, part: Part::Agent };
        let until = Instant::now() + REPAIR_TIMEOUT;
        while !self.data.supervisor.runs(agent, program) {
            if Instant::now() >= until {
                say(&format!("the agent on {} was not seen to run {program}", self.name(host)));
                self.damage.is_missed = true;
                return;
            }
            sleep(Duration::from_millis(15)).await;
        }
        self.data.supervisor.crash(&[agent]);
    }

    /// Waits until the node `observer` reports new primaries, and they acknowledge writes.
    async fn wait_for_failover(&self, failing: &[Kind], observer: usize) -> Result<()> {
        let until = Instant::now() + RECOVERY_TIMEOUT;
        for (kind, old) in Kind::ALL.into_iter().zip(self.primaries).filter(|it| failing.contains(&it.0)) {
            let mut since = None;
            loop {
                let checked = self.data.primary(kind, observer, false).await.and_then(|new| {
                    ensure!(new.epoch > old.epoch, "{} is still the primary", self.name(old.host));
                    self.data.ensure_written(kind, *since.get_or_insert_with(Instant::now))
                });
                match checked {
                    Ok(()) => break,
                    Err(_) if Instant::now() < until => sleep(POLL_INTERVAL).await,
                    Err(error) => {
                        return Err(error.context(format!("no failover of {kind} in {RECOVERY_TIMEOUT:?}")));
                    }
                }
            }
        }
        Ok(())
    }

    fn repair(&mut self) -> Result<()> {
        let bed = &mut self.data.bed;
        if !self.damage.rules.is_empty() {
            bed.virtual_network.unblock(TABLE)?;
        }
        for ballast in self.data.hosts.iter().map(|host| host.ballast()).filter(|path| path.exists()) {
            std::fs::remove_file(ballast)?;
        }
        for node in &self.damage.nodes {
            match bed.cluster.nodes[*node].process() {
                Some(process) => process.thaw(),
                None => bed.start(*node)?,
            }
        }
        self.data.supervisor.restore(&self.damage.units);
        Ok(())
    }
}
