//! What happens to a database in a run: faults, and operations at any time.

use pangolin_core::{
    decide::database::operation::Operation,
    model::{
        database::{Durability, Kind, Phase},
        record::AdminState,
    },
};

use super::{
    host::Outages,
    server::Process,
    world::{TICK, Violation, World},
};

/// How long faults occur.
const FAULTY: u64 = 100_000;
/// How long the database can need after the last fault.
const HEALING_MAX: u64 = 45_000;
/// How long writes can fail after the loss of the primary.
const FAILOVER_MAX: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ServerCrashes,
    ServerHangs,
    AgentCrashes,
    GuardCrashes,
    PowerFails,
    HostPauses,
    DiskIsFull,
    LogIsRemoved,
    LeaderIsUnreachable,
    ReplicationIsCut,
    HostIsIsolated,
    LeaderChanges,
    QuorumIsLost,
    NetworkIsLossy,
    PromotionByHand,
}

const FAULTS: [Fault; 15] = {
    use Fault::*;
    [
        ServerCrashes,
        ServerHangs,
        AgentCrashes,
        GuardCrashes,
        PowerFails,
        HostPauses,
        DiskIsFull,
        LogIsRemoved,
        LeaderIsUnreachable,
        ReplicationIsCut,
        HostIsIsolated,
        LeaderChanges,
        QuorumIsLost,
        NetworkIsLossy,
        PromotionByHand,
    ]
};

impl World {
    /// Adopts the database, injects random faults, and ends them.
    pub(crate) fn run_with_faults(&mut self) -> Result<(), Violation> {
        self.settle(HEALING_MAX)?;
        // Runs differ in their faults, so that rare combinations are frequent in some.
        let mut faults = FAULTS.to_vec();
        let share = self.random.pick(&[20, 60]);
        faults.retain(|_| self.random.chance(share));
        faults.push(self.random.pick(&[Fault::HostPauses, Fault::AgentCrashes, Fault::PowerFails]));
        let (longest, rate) = self.random.pick(&[(1000, 40), (5000, 20), (15_000, 10), (30_000, 5)]);
        let end = self.time + FAULTY;
        let operators = self.random.pick(&[0, 25, 60]);
        let mut changed = (self.record().version, self.time);
        while self.time < end {
            self.tick()?;
            if changed.0 != self.record().version {
                changed = (self.record().version, self.time);
            }
            // Most risks are in the moments after a decision.
            let per_mille = if self.time < changed.1 + 1000 { rate + 20 } else { rate };
            if self.random.between(0, 999) < per_mille {
                let any = self.random.between(0, self.hosts.len() as u64 - 1) as usize;
                if self.random.chance(operators) {
                    self.operate_randomly(any);
                } else {
                    let host = self.random.pick(&[any, self.primary()]);
                    let fault = self.random.pick(&faults);
                    let longest = self.random.pick(&[longest, longest, 20_000]);
                    let duration = self.random.between(0, longest);
                    self.inject(fault, host, duration);
                }
            }
            self.tempt_detached_standby();
        }
        self.note("all faults end");
        (self.lossy_until, self.leader.no_quorum_until) = (0, 0);
        for host in &mut self.hosts {
            (host.outages, host.server.stuck_until) = (Outages::default(), 0);
        }
        for host in self.leader.hosts.values_mut() {
            host.admin = AdminState::Active;
        }
        self.settle(HEALING_MAX)
    }

    /// Adopts the database, and waits for a commit after one permanent fault of the primary.
    pub(crate) fn run_with_lost_primary(&mut self) -> Result<(), Violation> {
        use Fault::*;
        self.settle(HEALING_MAX)?;
        let faults = [ServerCrashes, ServerHangs, AgentCrashes, PowerFails, HostPauses, HostIsIsolated];
        let fault = self.random.pick(&faults);
        let epoch = self.record().epoch;
        let end = self.time + FAILOVER_MAX;
        self.inject(fault, self.primary(), FAILOVER_MAX);
        while self.time < end {
            self.tick()?;
            if self.last_commit.0 > epoch {
                return Ok(());
            }
        }
        Err(Violation::NoProgress)
    }

    /// Adopts the database, and requests a failover while the primary would restart as a primary.
    pub(crate) fn run_with_paused_failovers(&mut self) -> Result<(), Violation> {
        self.settle(HEALING_MAX)?;
        for operation in
            [Operation::Pause, Operation::Failover { to: self.hosts[1].node, accept_data_loss: false }]
        {
            self.operate(&operation);
            for _ in 0..self.random.between(10, 40) {
                self.tick()?;
            }
        }
        self.settle(HEALING_MAX)
    }

    /// Adopts the database, promotes a standby by hand, and then loses the primary.
    pub(crate) fn run_with_promotion_by_hand(&mut self) -> Result<(), Violation> {
        self.settle(HEALING_MAX)?;
        self.inject(Fault::PromotionByHand, self.hosts.len() - 1, 8000);
        for _ in 0..self.random.between(0, 150) {
            self.tick()?;
        }
        self.inject(Fault::PowerFails, self.primary(), FAILOVER_MAX);
        self.settle(FAILOVER_MAX + HEALING_MAX)
    }

    /// Tests the second barrier, which random faults rarely need: a standby forgets that it has detached, and the paused
    /// primary continues with the rest of its lease.
    fn tempt_detached_standby(&mut self) {
        let time = self.time;
        let primary = self.primary();
        if !matches!(self.record().phase, Phase::Detaching { .. })
            || time >= self.hosts[primary].outages.paused
        {
            return;
        }
        let reports = self.leader.tracker.reports(self.leader.clock);
        let last = self
            .record()
            .standbys()
            .last()
            .filter(|node| reports.get(node).is_some_and(|it| it.claims.detached.is_some()));
        if let Some(standby) = last.filter(|_| self.random.chance(10)).map(|node| node.0 as usize - 1) {
            self.inject(Fault::AgentCrashes, standby, 0);
            self.inject(Fault::LeaderIsUnreachable, standby, 8000);
            self.inject(Fault::LeaderIsUnreachable, primary, 8000);
            self.hosts[primary].outages.paused = time;
        }
    }

    fn inject(&mut self, fault: Fault, index: usize, duration: u64) {
        self.note(&format!("{fault:?} on n{} for {duration} ms", index + 1));
        let is_standby = self.record().is_serving() && index != self.primary();
        let until = self.time + duration;
        let host = &mut self.hosts[index];
        match fault {
            Fault::ServerCrashes => host.server.kill(host.clock + duration.min(5000)),
            Fault::ServerHangs => host.server.stuck_until = host.clock + duration,
            // Either the agent or the guard must work.
            Fault::AgentCrashes => {
                host.kill_agent(until);
                host.outages.guard = 0;
            }
            Fault::GuardCrashes if host.agent.is_some() => host.outages.guard = until,
            Fault::GuardCrashes => {}
            Fault::PowerFails => host.lose_power(until),
            Fault::HostPauses => {
                host.outages.paused = until;
                host.excuse();
            }
            Fault::DiskIsFull => host.outages.disk = until,
            Fault::LogIsRemoved if self.kind == Kind::Postgres => host.server.oldest = host.server.flushed,
            Fault::LogIsRemoved => {}
            Fault::LeaderIsUnreachable => host.outages.leader = until,
            Fault::ReplicationIsCut => host.outages.replication = until,
            Fault::HostIsIsolated => (host.outages.leader, host.outages.replication) = (until, until),
            Fault::LeaderChanges => self.leader.depose(self.time + duration / 5),
            Fault::QuorumIsLost => self.leader.no_quorum_until = until,
            Fault::NetworkIsLossy => self.lossy_until = until,
            Fault::PromotionByHand => {
                let can_be_promoted =
                    matches!(host.server.process, Process::Standby { .. }) && !host.server.needs_stream;
                if self.kind == Kind::Postgres && is_standby && can_be_promoted && host.runs(self.time) {
                    host.kill_agent(until);
                    host.outages.guard = 0;
                    host.server.promote_by_hand(self.time + TICK / 2 + index as u64);
                    // After a restart, only the timeline shows what has happened. The agent can start before the server.
                    if self.random.chance(50) {
                        host.server.kill(host.clock + self.random.between(0, 2 * duration));
                    }
                }
            }
        }
    }

    fn operate_randomly(&mut self, index: usize) {
        let node = self.hosts[index].node;
        if self.random.chance(8) {
            self.note(&format!("only n{node} is drained"));
            for (other, host) in &mut self.leader.hosts {
                host.admin = if *other == node { AdminState::Drained } else { AdminState::Active };
            }
            return;
        }
        let operation = self.random.pick(&[
            Operation::Switchover { to: None, epoch: None },
            Operation::Switchover { to: Some(node), epoch: None },
            Operation::Failover { to: node, accept_data_loss: false },
            Operation::Failover { to: node, accept_data_loss: true },
            Operation::Pause,
            Operation::Resume,
            Operation::Rebuild(node),
            Operation::Release(Some(node)),
            Operation::SetDurability(Durability::Require),
            Operation::SetDurability(Durability::Prefer),
        ]);
        self.note(&format!("{operation:?}"));
        self.operate(&operation);
    }
}
