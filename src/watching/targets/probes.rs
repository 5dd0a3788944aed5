//! Probes targets after a request to them has failed, until they recover, and regularly if they are watched.
//!
//! This file starts the probes. `one_probe` runs each of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use pangolin_core::{
    NodeId, Object, Report, ResourceId, TargetId, Timestamp,
    model::{Watch, problems::ProblemKind},
    values::CollectMap,
};
use pangolin_edge::{Edge, TargetActivity, TargetCondition};
use pangolin_host::task;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    one_probe::Probe,
    schedule::{FailedRequest, PROBE_GAP},
};
use crate::node::{NodeContext, clock};

/// How often the node looks for failed requests.
const INTERVAL: Duration = Duration::from_secs(1);
/// Most probes at the same time. A refused connection takes one round trip.
const RUNNING_MAX: usize = 256;
/// The same for regular probes, so that targets which hang don't stop the watching of the others.
const WATCHING_MAX: usize = 4 * RUNNING_MAX;
/// Most regular probes that start together.
const BURST: usize = 50;
/// In a large cluster, the probes of all targets are spread over this number of intervals.
const ROUND_INTERVALS: usize = 22;
/// How long `why` waits for probes, and most targets that it tries.
const PATIENCE: Duration = Duration::from_secs(3);
const TRIED_MAX: usize = 16;
/// Time in which a changed report reaches the leader.
const REPORT_DELAY: Duration = Duration::from_millis(400);

/// A node, and the start of its process.
type NodeRun = (NodeId, Timestamp);

/// How often the settings let nodes probe a target, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Probing {
    Never,
    AfterFailures,
    Regularly,
}

/// The result of probes on request.
pub struct Tried {
    /// Whether all probes have ended.
    pub have_ended: bool,
    /// Whether a target fails.
    pub fails: bool,
}

/// Probes targets from this node.
pub struct TargetProbes {
    /// Shared with the probes: a clone of the context itself changes dozens of counters.
    ctx: Arc<NodeContext>,
    edge: Edge,
    /// The probes for a reason, and the regular ones.
    tasks: [Mutex<JoinSet<()>>; 2],
}

impl TargetProbes {
    /// Probes nothing yet.
    #[must_use]
    pub fn new(ctx: NodeContext, edge: Edge) -> Arc<Self> {
        Arc::new(Self { ctx: Arc::new(ctx), edge, tasks: Default::default() })
    }

    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. Errors of probes are the result.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let (mut reporters, mut watched) = Default::default();
        while shutdown.run_until_cancelled(join(sleep(INTERVAL), self.watch())).await.is_some() {
            let TargetActivity { mut failed, served, slow, serving_unhealthy } =
                self.edge.target_activity(PROBE_GAP);
            self.forget_unwatched_targets(&mut failed, &mut watched);
            self.probe_failed_targets(failed);
            self.renew_checks(&served);
            self.ctx.target_checks.note_slow_visitors(&self.ctx.cluster.state(), slow);
            self.ctx.findings.serving_unhealthy.send_replace(serving_unhealthy);
            self.report_served_targets();
            self.confirm_recorded_problems(&mut reporters);
        }
        self.tasks.iter().for_each(|tasks| tasks.lock().abort_all());
        Ok(())
    }

    /// Ends the probes of a failing target when the operator stops watching it, and removes it from `failed`. `watched` has the
    /// settings of the last call.
    fn forget_unwatched_targets(
        &self,
        failed: &mut BTreeMap<TargetId, Instant>,
        watched: &mut BTreeMap<TargetId, Probing>,
    ) {
        let state = self.ctx.cluster.state();
        let is_on = state.cluster_spec().is_some_and(|spec| spec.watch_targets);
        let settings = |id| {
            let probing = match state.target_spec(id)?.watch {
                Watch::Never => Probing::Never,
                Watch::Auto if !is_on => Probing::AfterFailures,
                Watch::Auto | Watch::Always => Probing::Regularly,
            };
            Some((id, probing))
        };
        let current: BTreeMap<_, _> = failed.keys().copied().filter_map(settings).collect_map();
        for (id, before) in std::mem::replace(watched, current) {
            if watched.get(&id).is_some_and(|now| *now < before) {
                self.edge.forget_failures(id);
                failed.remove(&id);
            }
        }
    }

    /// Counts served visitors and passed health checks as checks.
    fn renew_checks(&self, served: &BTreeMap<TargetId, Instant>) {
        let is_healthy =
            |id| self.edge.target_state(id).is_some_and(|seen| seen.condition == TargetCondition::Healthy);
        self.ctx.target_checks.renew(&self.ctx.cluster.state(), served, is_healthy);
    }

    /// Starts the regular probes of one interval, spread over it.
    async fn watch(&self) {
        let state = self.ctx.cluster.state();
        let raft = self.ctx.cluster.status();
        let leader = raft.leader.filter(|id| raft.has_leader_contact() && !self.ctx.is_witness(*id));
        let can_watch = |id: &NodeId| {
            *id == self.ctx.node || !(self.ctx.peers.is_suspect(*id) || self.ctx.is_witness(*id))
        };
        let watcher = leader.or_else(|| state.nodes().keys().copied().find(can_watch));
        let limit = (state.targets().len() / ROUND_INTERVALS).max(BURST);
        let offline = self.edge.unreachable_sites();
        let due = self.ctx.target_checks.due(&state, watcher == Some(self.ctx.node), &offline, limit);
        drop(state);
        let pause = INTERVAL / u32::try_from(due.len().div_ceil(BURST)).unwrap_or(u32::MAX).max(1);
        for burst in due.chunks(BURST) {
            burst.iter().for_each(|id| drop(self.start_probe(*id, true)));
            sleep(pause).await;
        }
    }

    fn probe_failed_targets(&self, failed: BTreeMap<TargetId, Instant>) {
        // A request has succeeded since, or the target was changed.
        self.ctx.findings.failing_targets.send_if_modified(|failing| {
            let before = failing.len();
            failing.retain(|id, _| failed.contains_key(id));
            failing.len() != before
        });
        let request = |(id, at)| {
            let is_abandoned = self.edge.target_state(id).is_some_and(|seen| seen.problem.is_none());
            (id, FailedRequest { at, is_abandoned })
        };
        let requests = failed.into_iter().map(request).collect();
        for id in self.ctx.target_checks.due_after(&self.ctx.cluster.state(), requests) {
            self.start(id);
        }
    }

    /// Reports the targets that serve visitors here, although a probe of another node has failed.
    fn report_served_targets(&self) {
        let mut served = BTreeSet::new();
        for node in self.ctx.cluster.state().nodes().keys().filter(|node| **node != self.ctx.node) {
            let ages = |report: &Report| -> Vec<_> {
                report
                    .failing_targets
                    .iter()
                    .map(|(id, failure)| (*id, clock::now().since(failure.since)))
                    .collect()
            };
            for (id, age) in self.ctx.reports.look_at(*node, ages).unwrap_or_default() {
                served.extend(self.edge.served_at(id).filter(|at| at.elapsed() < age).map(|_| id));
            }
        }
        self.ctx.findings.served_targets.send_replace(served);
    }

    /// Results of probes are lost when a node stops. Then the leader tries the targets of recorded problems itself.
    fn confirm_recorded_problems(&self, reporters: &mut BTreeMap<ResourceId, BTreeSet<NodeRun>>) {
        let state = self.ctx.cluster.state();
        let recorded =
            state.problems().open.values().filter_map(|record| match record.problem.subject.object {
                Object::Resource(id) if record.problem.kind == ProblemKind::Application => Some(id),
                _ => None,
            });
        let recorded: BTreeSet<ResourceId> = recorded.collect();
        if recorded.is_empty() || self.ctx.cluster.leader() != Some(self.ctx.node) {
            return reporters.clear();
        }
        reporters.retain(|resource, _| recorded.contains(resource));
        let situation = self.ctx.situation();
        let runs: BTreeMap<NodeRun, &Report> =
            situation.reports().map(|(id, report)| ((id, report.started), report)).collect_map();
        for resource in recorded {
            let targets = || state.targets_of(resource).map(|target| target.id).take(TRIED_MAX);
            let reporting = runs
                .iter()
                .filter(|(_, report)| targets().any(|id| report.failing_targets.contains_key(&id)));
            let current: BTreeSet<NodeRun> = reporting.map(|(run, _)| *run).collect();
            let is_unreported = current.is_empty();
            let before = reporters.insert(resource, current);
            if is_unreported && before.is_none_or(|before| before.iter().any(|run| !runs.contains_key(run))) {
                targets().for_each(|id| drop(self.start(id)));
            }
        }
    }

    /// Probes the targets of a resource now, and waits until the leader can know the results.
    pub async fn try_targets(&self, resource: ResourceId) -> Tried {
        let state = self.ctx.cluster.state();
        let targets: Vec<TargetId> =
            state.targets_of(resource).map(|target| target.id).take(TRIED_MAX).collect();
        let failing = || {
            let all = self.ctx.findings.failing_targets.borrow();
            targets.iter().map(|id| all.contains_key(id)).collect::<Vec<bool>>()
        };
        let before = failing();
        let running = targets.iter().filter_map(|id| self.start(*id));
        let ends = running.map(|mut running| async move { running.changed().await.is_err() });
        let have_ended = timeout(PATIENCE, join_all(ends.collect::<Vec<_>>())).await.is_ok();
        if failing() != before {
            sleep(REPORT_DELAY).await;
        }
        Tried { have_ended, fails: failing().contains(&true) }
    }

    /// Starts a probe unless one is running. Returns a channel that closes at its end. None: too many are running, or the target is not in use.
    fn start(&self, id: TargetId) -> Option<watch::Receiver<()>> {
        self.start_probe(id, false)
    }

    fn start_probe(&self, id: TargetId, is_regular: bool) -> Option<watch::Receiver<()>> {
        let mut tasks = self.tasks[usize::from(is_regular)].lock();
        while tasks.try_join_next().is_some() {}
        let has_room = tasks.len() < if is_regular { WATCHING_MAX } else { RUNNING_MAX };
        let start = |started| {
            let probe = Probe { ctx: Arc::clone(&self.ctx), edge: self.edge.clone(), id, is_regular };
            tasks.spawn(task::boxed(probe.run(started)));
        };
        self.ctx.target_checks.begin_probe(&self.ctx.cluster.state(), id, has_room.then_some(start))
    }
}
