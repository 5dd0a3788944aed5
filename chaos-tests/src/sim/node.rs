//! A simulated node: the code of the product for Raft, state, decisions and plans, with a simulated disk, clock and
//! network.
//!
//! Other parts of `pangolind` are simplified here: reports, DNS answers, which come from the plan, and the tasks of the
//! leader (`leader.rs`).

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use pangolin_core::{
    NodeId, Observations, Report, Timestamp,
    model::observation::Reachability,
    plan::{DnsPlan, plan},
};
use pangolin_raft::{Clock, Cluster, Loss, RaftConfig, ServerState, Timing};
use pangolin_storage::{RaftStore, simulated::Disk};
use parking_lot::Mutex;
use tokio::{sync::mpsc, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    network::{Incarnation, Net},
    recorder::Recorder,
    rng::SimRng,
    runtime,
};
use crate::history::{EventKind, Observed, Role};

/// Interval at which a node sends probes and reports to the others.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// A node is suspect if it has not responded for this time.
const SUSPECT_AFTER: Duration = Duration::from_millis(500);
/// Interval at which the state of a node is recorded.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of log entries between two compared states.
const DIGEST_EVERY: u64 = 8;

/// Network, recorder and settings that all nodes of a run share.
#[derive(Clone)]
pub(crate) struct Environment {
    /// The network.
    pub(crate) net: Net,
    /// Recorder of the history.
    pub(crate) recorder: Recorder,
    /// Random choices of the node tasks.
    pub(crate) rng: SimRng,
    /// Number of log entries between two snapshots.
    pub(crate) snapshot_every: u64,
    /// Number of log entries that remain in the log after a snapshot.
    pub(crate) keep_in_log: u64,
    /// Whether the leader promotes learners to voters.
    pub(crate) promotes: bool,
}

/// A host. Its disk and clock keep their state when the node restarts.
pub(crate) struct Host {
    /// The node.
    pub(crate) node: NodeId,
    /// Its disk.
    pub(crate) disk: Disk,
    /// Error of the wall clock, in milliseconds.
    pub(crate) clock_error: Arc<AtomicI64>,
    /// The file in which the node records that it has lost entries.
    loss: Arc<Mutex<Option<Loss>>>,
    was_rolled_back: bool,
    environment: Environment,
    alive: Option<RunningNode>,
}

/// A running node.
#[derive(Clone)]
pub(crate) struct RunningNode {
    /// Its Raft member.
    pub(crate) cluster: Cluster,
    /// Cancelled when the node has ended.
    pub(crate) ended: CancellationToken,
    /// Source of its DNS answers.
    pub(crate) dns: Arc<Mutex<DnsPlan>>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

impl Host {
    /// Creates a host with an empty disk.
    #[must_use]
    pub(crate) fn new(node: NodeId, environment: Environment) -> Self {
        let (disk, clock_error, loss) = Default::default();
        Self { node, disk, clock_error, loss, was_rolled_back: false, environment, alive: None }
    }

    /// Replaces the disk of a stopped node with an earlier copy.
    pub(crate) fn roll_back(&mut self, copy: Disk) {
        (self.disk, self.loss, self.was_rolled_back) = (copy, Arc::default(), true);
    }

    /// Returns the node if it runs.
    #[must_use]
    pub(crate) fn alive(&self) -> Option<&RunningNode> {
        self.alive.as_ref()
    }

    /// Whether the node has exited because of a disk error.
    #[must_use]
    pub(crate) fn has_ended(&self) -> bool {
        self.alive.as_ref().is_some_and(|alive| alive.ended.is_cancelled())
    }

    /// Starts the node.
    pub(crate) async fn start(&mut self) {
        let environment = &self.environment;
        let store = match RaftStore::simulated(&self.disk) {
            Ok(store) => store,
            Err(error) => {
                return environment
                    .recorder
                    .broken(format!("node {} can't use its disk: {error}", self.node));
            }
        };
        let (reports, inbox) = mpsc::unbounded_channel();
        let incarnation = environment.net.attach(self.node, clock(self.clock_error.clone()), reports);
        let config = RaftConfig {
            timing: Timing::lan(),
            snapshot_every: environment.snapshot_every,
            keep_in_log: environment.keep_in_log,
            clock: clock(self.clock_error.clone()),
            lease_reads: true,
            loss: *self.loss.lock(),
            ..RaftConfig::new(self.node, "")
        };
        let cluster = match Cluster::start_on(config, environment.net.transport(incarnation), store).await {
            Ok(cluster) => cluster,
            Err(error) => {
                return environment.recorder.broken(format!("node {} does not start: {error}", self.node));
            }
        };
        environment.net.open(incarnation);
        environment.recorder.note(EventKind::Started { node: self.node });
        let ended = CancellationToken::new();
        let node_tasks = NodeTasks {
            incarnation,
            cluster: cluster.clone(),
            environment: environment.clone(),
            clock: clock(self.clock_error.clone()),
            seen: Arc::default(),
            dns: Arc::default(),
            rng: Arc::new(Mutex::new(
                environment.rng.fork(&format!("node {} life {}", incarnation.node, incarnation.number)),
            )),
        };
        let dns = node_tasks.dns.clone();
        let mut tasks = JoinSet::new();
        tasks.spawn(node_tasks.clone().probe());
        tasks.spawn(node_tasks.clone().receive_reports(inbox));
        tasks.spawn(node_tasks.clone().run_leader_tasks());
        tasks.spawn(node_tasks.clone().answer_dns());
        tasks.spawn(node_tasks.clone().record_state());
        tasks.spawn(node_tasks.clone().keep_loss(self.loss.clone(), self.was_rolled_back));
        let failed = ended.clone();
        tasks.spawn(async move {
            node_tasks.cluster.failed().await;
            failed.cancel();
        });
        self.alive = Some(RunningNode { cluster, ended, dns, tasks: Arc::new(Mutex::new(tasks)) });
    }

    /// Ends the node immediately. Of the unsynced writes, only the first `survive` remain on its disk.
    pub(crate) fn crash(&mut self, survive: usize) {
        let Some(alive) = self.alive.take() else { return };
        self.environment.net.detach(self.node);
        self.disk.crash(survive);
        alive.ended.cancel();
        alive.tasks.lock().abort_all();
        self.environment.recorder.note(EventKind::Stopped { node: self.node });
        // The node can't reach the network or its disk any more, so that its shutdown can take any time.
        tokio::spawn(async move { alive.cluster.shutdown().await });
    }

    /// Shuts the node down.
    pub(crate) async fn stop(&mut self) {
        let Some(alive) = self.alive.take() else { return };
        alive.cluster.shutdown().await;
        alive.ended.cancel();
        alive.tasks.lock().abort_all();
        self.environment.net.detach(self.node);
        self.environment.recorder.note(EventKind::Stopped { node: self.node });
    }
}

/// Returns the time of the monotonic clock of a host, which faults do not change.
pub(crate) fn monotonic_now() -> Timestamp {
    wall_time(&AtomicI64::new(0))
}

/// Returns the wall clock of a host.
fn clock(error: Arc<AtomicI64>) -> Clock {
    Clock::from_fn(move || wall_time(&error))
}

/// Returns the time of a wall clock with this error in milliseconds.
fn wall_time(error: &AtomicI64) -> Timestamp {
    let now = runtime::wall_clock().unwrap_or_default();
    let now = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    Timestamp(u64::try_from(now.saturating_add(error.load(Ordering::Relaxed))).unwrap_or_default())
}

/// Tasks of a node besides Raft.
#[derive(Clone)]
pub(crate) struct NodeTasks {
    /// The current run of the node.
    pub(crate) incarnation: Incarnation,
    /// Its Raft member.
    pub(crate) cluster: Cluster,
    /// Shared parts of the simulation.
    pub(crate) environment: Environment,
    /// Reports of all nodes, including this one.
    pub(crate) seen: Arc<Mutex<Observations>>,
    /// Random choices.
    pub(crate) rng: Arc<Mutex<SimRng>>,
    clock: Clock,
    dns: Arc<Mutex<DnsPlan>>,
}

impl NodeTasks {
    /// Returns the id of the node.
    pub(crate) fn me(&self) -> NodeId {
        self.incarnation.node
    }

    /// Sends probes and reports to the other nodes.
    async fn probe(self) {
        let mut peers = std::collections::BTreeMap::<NodeId, (Duration, Reachability)>::new();
        loop {
            let nodes: Vec<NodeId> = self.cluster.state().nodes().keys().copied().collect();
            let others = nodes.into_iter().filter(|node| *node != self.me());
            let net = &self.environment.net;
            let incarnation = self.incarnation;
            let probes = others.map(|node| async move { (node, net.probe(incarnation, node).await) });
            for (node, answered) in futures_util::future::join_all(probes).await {
                let (last, seen) = peers.entry(node).or_insert_with(|| {
                    (runtime::elapsed(), Reachability { alive: true, since: monotonic_now() })
                });
                if answered {
                    *last = runtime::elapsed();
                }
                let alive = runtime::elapsed() - *last < SUSPECT_AFTER;
                if alive != seen.alive {
                    *seen = Reachability { alive, since: monotonic_now() };
                    self.environment.net.suspect(self.me(), node, !alive);
                }
            }
            let report = Report {
                at: monotonic_now(),
                applied: self.cluster.state().revision(),
                clock: self.clock.now(),
                feature_level: pangolin_core::values::feature::NEWEST,
                hashes: self.cluster.hashes(),
                peers: peers.iter().map(|(node, (_, seen))| (*node, *seen)).collect(),
                ..Report::default()
            };
            self.seen.lock().insert(self.me(), monotonic_now(), report.clone());
            for node in peers.keys().copied() {
                let net = self.environment.net.clone();
                let incarnation = self.incarnation;
                let report = report.clone();
                tokio::spawn(async move { net.report(incarnation, node, report).await });
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn receive_reports(self, mut inbox: mpsc::UnboundedReceiver<(NodeId, Report)>) {
        while let Some((from, report)) = inbox.recv().await {
            self.seen.lock().insert(from, monotonic_now(), report);
        }
    }

    /// Stores the loss of entries. No other fault than a rollback must look like one, and none must fork the history.
    async fn keep_loss(self, stored: Arc<Mutex<Option<Loss>>>, was_rolled_back: bool) {
        let mut rollbacks = self.cluster.rollback();
        loop {
            let rollback = *rollbacks.borrow_and_update();
            let forked = self.cluster.forked_nodes();
            *stored.lock() = rollback.loss;
            if (rollback.loss.is_some() && !was_rolled_back) || !forked.is_empty() {
                let text =
                    format!("node {} has found {rollback:?}, and other histories on {forked:?}", self.me());
                return self.environment.recorder.broken(text);
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, rollbacks.changed()).await;
        }
    }

    /// Updates the DNS answers a short time after each change of the state.
    async fn answer_dns(self) {
        let mut states = self.cluster.watch();
        loop {
            let state = states.borrow_and_update().clone();
            let delay = self.rng.lock().time(0, 20);
            sleep(delay).await;
            *self.dns.lock() = plan(&state, self.me()).dns;
            if states.changed().await.is_err() {
                return;
            }
        }
    }

    /// Records the state of the node.
    async fn record_state(self) {
        let mut last = None;
        let mut digested = None;
        loop {
            let status = self.cluster.status();
            let state = self.cluster.state();
            let role = if status.state == ServerState::Leader { Role::Leader } else { Role::Other };
            let now = Some((role, status.term, state.revision()));
            // Nodes are compared at certain revisions and when the log does not grow, because then several are at the
            // same revision.
            let compared = last == now || state.revision().index.is_multiple_of(DIGEST_EVERY);
            let digest =
                (compared && digested != Some(state.revision())).then(|| state.digest().ok()).flatten();
            if digest.is_some() {
                digested = Some(state.revision());
            }
            if last != now || digest.is_some() {
                self.environment.recorder.note(EventKind::Observed(Observed {
                    node: self.me(),
                    role,
                    term: status.term,
                    applied: state.revision(),
                    state: digest.map(|digest| hex::encode(digest.0)),
                }));
            }
            if last != now {
                self.environment.recorder.placements(self.me(), &state);
            }
            last = now;
            sleep(POLL_INTERVAL).await;
        }
    }
}
