//! Starts and ends the planned faults of hosts and network.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

use pangolin_core::NodeId;
use pangolin_storage::simulated::Fault as DiskFault;

use super::{
    client::RunningNodes,
    cloned::run_copy,
    faults::{Kind, PlannedFault},
    network::{Links, Net},
    node::Host,
    recorder::Recorder,
    rng::SimRng,
    runtime,
    vote_trap::VoteTrap,
};
use crate::history::{EventKind, Fault};

/// What to do at the end of a fault.
enum Undo {
    RestoreLinks(Links),
    ReleaseLinks(Links),
    Start(BTreeSet<NodeId>),
    RemoveVoteTrap(VoteTrap),
    ResetDelay,
    ResetLoss,
    ResetClock(NodeId),
    ResetDisk(NodeId),
    Nothing,
}

struct Active {
    until: Duration,
    fault: u64,
    undo: Undo,
}

/// Injects faults into a cluster.
pub(crate) struct FaultInjector {
    /// All hosts.
    pub(crate) hosts: BTreeMap<NodeId, Host>,
    /// Running nodes, for the clients.
    pub(crate) running_nodes: RunningNodes,
    /// The network.
    pub(crate) net: Net,
    /// Recorder of the history.
    pub(crate) recorder: Recorder,
    /// Random choices.
    pub(crate) rng: SimRng,
    active: Vec<Active>,
    /// Stopped nodes, with the time of their restart.
    to_start: BTreeMap<NodeId, Duration>,
}

impl FaultInjector {
    /// Creates an injector without active faults.
    #[must_use]
    pub(crate) fn new(
        hosts: BTreeMap<NodeId, Host>,
        running_nodes: RunningNodes,
        net: Net,
        recorder: Recorder,
        rng: SimRng,
    ) -> Self {
        Self { hosts, running_nodes, net, recorder, rng, active: Vec::new(), to_start: BTreeMap::new() }
    }

    /// Waits, and ends faults and restarts nodes in the meantime.
    pub(crate) async fn wait(&mut self, time: Duration) {
        let end = runtime::elapsed() + time;
        while runtime::elapsed() < end {
            self.update().await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Starts a fault.
    pub(crate) async fn begin(&mut self, planned: PlannedFault) {
        let fault = self.recorder.number();
        let leader = self.leader();
        let victim = match planned.kind {
            Kind::NodeGone => self.expendable_node(),
            Kind::RollbackLeader => leader,
            Kind::RollbackFollower => self.other_voter(leader, leader),
            Kind::Cloned if self.rng.percent(50) => leader,
            _ => self.any_running(),
        };
        let detail = Fault {
            fault,
            kind: planned.kind.name().into(),
            nodes: self.affected_nodes(planned.kind, victim, leader),
            detail: format!("for {} ms", planned.duration.as_millis()),
        };
        let nodes = detail.nodes.clone();
        self.recorder.note(EventKind::FaultStarted(detail));
        let undo = match planned.kind {
            Kind::RollbackLeader | Kind::RollbackFollower => self.roll_back(victim, planned.duration).await,
            Kind::DateFarAhead => {
                self.move_date_ahead(victim, planned.duration).await;
                Undo::Nothing
            }
            Kind::Cloned => self.replace_with_copy(victim, planned.duration).await,
            kind => self.start_fault(kind, &nodes).await,
        };
        self.active.push(Active { until: runtime::elapsed() + planned.duration, fault, undo });
    }

    /// Ends all faults, and starts all stopped nodes.
    pub(crate) async fn heal(&mut self) {
        for active in std::mem::take(&mut self.active) {
            self.end(active).await;
        }
        self.net.heal();
        for host in self.hosts.values() {
            host.clock_error.store(0, Ordering::Relaxed);
            host.disk.slow_down(Duration::ZERO);
        }
        self.to_start.clear();
        let stopped: Vec<NodeId> =
            self.hosts.iter().filter(|(_, host)| host.alive().is_none()).map(|(id, _)| *id).collect();
        for node in stopped {
            self.start(node).await;
        }
        self.recorder.note(EventKind::Healed);
    }

    /// Returns a running node that considers itself the leader.
    #[must_use]
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leads =
            |host: &&Host| host.alive().is_some_and(|alive| alive.cluster.leadership().borrow().is_some());
        self.hosts.values().find(leads).map(|host| host.node)
    }

    /// Starts a node.
    pub(crate) async fn start(&mut self, node: NodeId) {
        let Some(host) = self.hosts.get_mut(&node) else { return };
        if host.alive().is_some() {
            return;
        }
        host.start().await;
        if let Some(alive) = host.alive() {
            self.running_nodes.lock().insert(node, alive.clone());
        }
    }

    fn running(&self) -> Vec<NodeId> {
        self.hosts.values().filter(|host| host.alive().is_some()).map(|host| host.node).collect()
    }

    fn any_running(&mut self) -> Option<NodeId> {
        let running = self.running();
        self.rng.choose(&running)
    }

    /// Returns a node without which the others have a majority. This must hold for the membership in the state of every node,
    /// because a change might have reached only the leader.
    fn expendable_node(&mut self) -> Option<NodeId> {
        self.leader()?;
        let running = self.running();
        let alive = running.iter().filter_map(|node| self.hosts.get(node)?.alive());
        let memberships = alive.map(|alive| alive.cluster.status().voters);
        // A node that has just joined has no membership yet.
        let memberships: Vec<_> = memberships.filter(|voters| !voters.is_empty()).collect();
        let is_expendable = |node: &NodeId| {
            memberships.iter().all(|voters| {
                let others = voters.iter().filter(|voter| *voter != node && running.contains(voter)).count();
                others * 2 > voters.len()
            })
        };
        let expendable: Vec<NodeId> = running.iter().copied().filter(is_expendable).collect();
        self.rng.choose(&expendable)
    }

    /// Returns a voter that is neither the leader nor `except`, if there are at least three.
    fn other_voter(&mut self, leader: Option<NodeId>, except: Option<NodeId>) -> Option<NodeId> {
        let voters = self.hosts.get(&leader?)?.alive()?.cluster.status().voters;
        let others = voters.iter().copied().filter(|node| ![leader, except].contains(&Some(*node)));
        self.rng.choose(&others.collect::<Vec<_>>()).filter(|_| voters.len() >= 3)
    }

    /// Copies the disk of a node, and puts the copy back after some time. Another voter misses the same entries, and then
    /// reaches only this node: together, they could elect a leader without these entries.
    async fn roll_back(&mut self, victim: Option<NodeId>, after: Duration) -> Undo {
        let (Some(victim), Some(behind)) = (victim, self.other_voter(self.leader(), victim)) else {
            return Undo::Nothing;
        };
        let Some(copy) = self.hosts.get(&victim).map(|host| host.disk.copy()) else { return Undo::Nothing };
        let both = BTreeSet::from([behind, victim]);
        let behind = BTreeSet::from([behind]);
        let isolation = self.between(&behind, &self.others(&behind));
        self.net.block(isolation.iter().copied());
        self.wait(after).await;
        self.crash(victim, 0);
        self.hosts.entry(victim).and_modify(|host| host.roll_back(copy));
        self.net.unblock(isolation);
        self.to_start.insert(victim, runtime::elapsed() + self.rng.time(0, 1500));
        self.block(self.between(&behind, &self.others(&both)))
    }

    /// Runs a copy of a node next to the original. Then the original is switched off, and the copy starts in its place.
    async fn replace_with_copy(&mut self, victim: Option<NodeId>, after: Duration) -> Undo {
        // With fewer than three voters, the others have no majority.
        let (Some(victim), Some(_)) = (victim, self.other_voter(self.leader(), victim)) else {
            return Undo::Nothing;
        };
        let Some(disk) = self.hosts.get(&victim).map(|host| host.disk.copy()) else { return Undo::Nothing };
        let copy = run_copy(self.net.clone(), victim, &disk, after);
        if let (Err(error), ()) = tokio::join!(copy, self.wait(after)) {
            self.recorder.broken(format!("the copy of node {victim}: {error:#}"));
        }
        self.crash(victim, 0);
        self.hosts.entry(victim).and_modify(|host| host.roll_back(disk));
        self.to_start.insert(victim, runtime::elapsed() + self.rng.time(0, 1500));
        Undo::Nothing
    }

    fn affected_nodes(
        &mut self,
        kind: Kind,
        victim: Option<NodeId>,
        leader: Option<NodeId>,
    ) -> BTreeSet<NodeId> {
        match kind {
            Kind::PowerLossEverywhere | Kind::PowerLossAfterVote | Kind::Ring | Kind::Delay | Kind::Loss => {
                self.hosts.keys().copied().collect()
            }
            Kind::KillLeader
            | Kind::IsolateLeader
            | Kind::TransferLeader
            | Kind::Hold
            | Kind::RemoveVoter => leader.or(victim).into_iter().collect(),
            Kind::PartitionHalves => {
                let mut nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
                self.rng.shuffle(&mut nodes);
                nodes.truncate(nodes.len() / 2);
                nodes.into_iter().collect()
            }
            _ => victim.into_iter().collect(),
        }
    }

    /// Number of unsynced writes that survive if a process is killed. After a power loss, only some survive.
    const ALL_SURVIVE: usize = usize::MAX;

    fn some_survive(&mut self) -> usize {
        usize::try_from(self.rng.below(4)).unwrap_or_default()
    }

    fn crash(&mut self, node: NodeId, survive: usize) {
        self.running_nodes.lock().remove(&node);
        self.to_start.remove(&node);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.crash(survive);
        }
    }

    async fn start_fault(&mut self, kind: Kind, nodes: &BTreeSet<NodeId>) -> Undo {
        match kind {
            Kind::PowerLoss | Kind::PowerLossEverywhere | Kind::Kill | Kind::KillLeader | Kind::NodeGone => {
                for node in nodes {
                    let survive = match kind {
                        Kind::PowerLoss | Kind::PowerLossEverywhere => self.some_survive(),
                        _ => Self::ALL_SURVIVE,
                    };
                    self.crash(*node, survive);
                }
                Undo::Start(nodes.clone())
            }
            Kind::PowerLossAfterVote => self.start_vote_trap(),
            Kind::Stop => {
                for node in nodes {
                    self.running_nodes.lock().remove(node);
                    if let Some(host) = self.hosts.get_mut(node) {
                        host.stop().await;
                    }
                }
                Undo::Start(nodes.clone())
            }
            Kind::PartitionHalves | Kind::IsolateLeader | Kind::IsolateOne => {
                self.block(self.between(nodes, &self.others(nodes)))
            }
            Kind::Bridge => {
                let mut others: Vec<NodeId> = self.others(nodes).into_iter().collect();
                self.rng.shuffle(&mut others);
                let left: BTreeSet<NodeId> = others.iter().copied().take(others.len() / 2).collect();
                let right = others.iter().copied().filter(|node| !left.contains(node)).collect();
                self.block(self.between(&left, &right))
            }
            Kind::Ring => self.block(self.ring()),
            Kind::OneWayIn | Kind::OneWayOut => {
                let from = if kind == Kind::OneWayIn { self.others(nodes) } else { nodes.clone() };
                let to = if kind == Kind::OneWayIn { nodes.clone() } else { self.others(nodes) };
                self.block(from.iter().flat_map(|from| to.iter().map(|to| (*from, *to))).collect())
            }
            Kind::Hold => {
                let others: Vec<NodeId> = self.others(nodes).into_iter().collect();
                let other: BTreeSet<NodeId> = self.rng.choose(&others).into_iter().collect();
                let links = self.between(nodes, &other);
                self.net.hold(links.iter().copied());
                Undo::ReleaseLinks(links)
            }
            Kind::Delay => {
                let ms = 20 + self.rng.below(180);
                self.net.set_delay(ms);
                Undo::ResetDelay
            }
            Kind::Loss => {
                let percentage = 5 + self.rng.below(20);
                self.net.set_loss(percentage);
                Undo::ResetLoss
            }
            _ => self.start_node_fault(kind, nodes),
        }
    }

    fn start_node_fault(&mut self, kind: Kind, nodes: &BTreeSet<NodeId>) -> Undo {
        let Some(node) = nodes.first().copied() else { return Undo::Nothing };
        let Some(host) = self.hosts.get(&node) else { return Undo::Nothing };
        match kind {
            Kind::ClockJump => {
                let error = i64::try_from(self.rng.below(600_000)).unwrap_or_default() - 300_000;
                host.clock_error.store(error, Ordering::Relaxed);
                Undo::ResetClock(node)
            }
            Kind::SlowDisk => {
                host.disk.slow_down(self.rng.time(50, 400));
                Undo::ResetDisk(node)
            }
            Kind::DiskFull | Kind::WriteError | Kind::SyncError => {
                host.disk.fail_next(match kind {
                    Kind::DiskFull => DiskFault::Full,
                    Kind::WriteError => DiskFault::Write,
                    _ => DiskFault::Sync,
                });
                Undo::Nothing
            }
            Kind::Snapshot | Kind::TransferLeader => {
                if let Some(cluster) = host.alive().map(|alive| alive.cluster.clone()) {
                    tokio::spawn(async move {
                        let done = match kind {
                            Kind::Snapshot => cluster.snapshot().await,
                            _ => cluster.transfer_leadership(None).await.map(|_| ()),
                        };
                        tracing::debug!(?done, "snapshot or transfer finished");
                    });
                }
                Undo::Nothing
            }
            Kind::AddVoter | Kind::RemoveVoter => {
                self.change_members(kind);
                // In half of the cases, the leader is isolated at the same time.
                match self.rng.percent(50) {
                    true => self.block(self.between(nodes, &self.others(nodes))),
                    false => Undo::Nothing,
                }
            }
            _ => Undo::Nothing,
        }
    }

    /// Requests a change of the membership from the leader.
    fn change_members(&mut self, kind: Kind) {
        let leader = self.leader().and_then(|leader| self.hosts.get(&leader));
        let Some(cluster) = leader.and_then(Host::alive).map(|alive| alive.cluster.clone()) else { return };
        let mut nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        self.rng.shuffle(&mut nodes);
        tokio::spawn(async move {
            let Some(leader) = cluster.lead() else { return };
            let voters = leader.voters();
            let done = match kind {
                Kind::AddVoter => {
                    let Some(node) = nodes.into_iter().find(|node| !voters.contains(node)) else { return };
                    if let Err(error) = leader.add_learner(node).await {
                        tracing::debug!(%error, "failed to add a learner");
                    }
                    leader.promote(node).await
                }
                _ => {
                    let me = cluster.status().node;
                    let removed = nodes.into_iter().find(|node| *node != me && voters.contains(node));
                    let (Some(node), true) = (removed, voters.len() > 2) else { return };
                    leader.remove(node).await
                }
            };
            tracing::debug!(?done, "changed the membership");
        });
    }

    fn others(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        self.hosts.keys().copied().filter(|node| !nodes.contains(node)).collect()
    }

    fn between(&self, some: &BTreeSet<NodeId>, others: &BTreeSet<NodeId>) -> Links {
        some.iter().flat_map(|a| others.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect()
    }

    /// Returns the links to block, so that each node can reach only its two neighbours. With three nodes, the first and
    /// the last can't reach each other.
    fn ring(&self) -> Links {
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        let count = nodes.len();
        let closed = nodes.len() > 3;
        let mut links = Links::new();
        for (a, from) in nodes.iter().enumerate() {
            for (b, to) in nodes.iter().enumerate() {
                let apart = a.abs_diff(b);
                if apart > 1 && !(closed && apart == count - 1) {
                    links.insert((*from, *to));
                }
            }
        }
        links
    }

    /// Kills the leader, and prepares a power loss for the voters of the next election.
    fn start_vote_trap(&mut self) -> Undo {
        let Some(leader) = self.leader() else { return Undo::Nothing };
        let status = self.hosts.get(&leader).and_then(Host::alive).map(|alive| alive.cluster.status());
        let voters = status.map_or(0, |status| status.voters.len());
        self.crash(leader, Self::ALL_SURVIVE);
        Undo::RemoveVoteTrap(VoteTrap::new(leader, voters, self.hosts.values(), &self.net))
    }

    /// Simulates a power loss of all nodes that have just voted. They restart soon, together with the old leader. This
    /// is enough for another election, while the elected node is isolated.
    fn trigger_vote_traps(&mut self, now: Duration) {
        let traps = self.active.iter().filter_map(|active| match &active.undo {
            Undo::RemoveVoteTrap(trap) => trap.trigger(now),
            _ => None,
        });
        for (voters, old_leader) in traps.collect::<Vec<_>>() {
            for voter in &voters {
                self.crash(*voter, 0);
            }
            for node in voters.into_iter().chain([old_leader]) {
                self.to_start.insert(node, now + self.rng.time(50, 300));
            }
        }
    }

    fn block(&self, links: Links) -> Undo {
        self.net.block(links.iter().copied());
        Undo::RestoreLinks(links)
    }

    async fn end(&mut self, active: Active) {
        match active.undo {
            Undo::RestoreLinks(links) => self.net.unblock(links),
            Undo::ReleaseLinks(links) => self.net.release(links),
            Undo::Start(nodes) => {
                for node in nodes {
                    self.start(node).await;
                }
            }
            Undo::RemoveVoteTrap(trap) => {
                self.net.unblock(trap.links());
                self.start(trap.old_leader()).await;
            }
            Undo::ResetDelay => self.net.set_delay(super::network::HEALTHY_DELAY),
            Undo::ResetLoss => self.net.set_loss(0),
            Undo::ResetClock(node) => {
                if let Some(host) = self.hosts.get(&node) {
                    host.clock_error.store(0, Ordering::Relaxed);
                }
            }
            Undo::ResetDisk(node) => {
                if let Some(host) = self.hosts.get(&node) {
                    host.disk.slow_down(Duration::ZERO);
                }
            }
            Undo::Nothing => {}
        }
        self.recorder.note(EventKind::FaultEnded { fault: active.fault });
    }

    /// Ends expired faults, and restarts nodes that have exited, as systemd does.
    async fn update(&mut self) {
        let now = runtime::elapsed();
        let (expired, active) =
            std::mem::take(&mut self.active).into_iter().partition(|active: &Active| active.until <= now);
        self.active = active;
        for active in expired {
            self.end(active).await;
        }
        self.trigger_vote_traps(now);
        let ended: Vec<NodeId> =
            self.hosts.values().filter(|host| host.has_ended()).map(|host| host.node).collect();
        for node in ended {
            let survive = self.some_survive();
            self.crash(node, survive);
            self.to_start.insert(node, now + self.rng.time(300, 1500));
        }
        let due: Vec<NodeId> =
            self.to_start.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        for node in due {
            self.to_start.remove(&node);
            self.start(node).await;
        }
    }
}
