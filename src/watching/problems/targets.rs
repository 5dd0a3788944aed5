//! Probes targets after a request to them has failed, until they recover, and regularly if they are watched.
//!
//! A target counts as failing only if a probe fails too. So a single slow or broken request is not a problem.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use pangolin_core::{
    ClusterState, NodeId, Object, Report, ResourceId, TargetId, Timestamp,
    model::{
        Watch,
        observation::{TargetFailure, TargetFault},
        problems::ProblemKind,
    },
};
use pangolin_edge::{Edge, ProbeHistory, ProbeRequest, ProbeResult, TargetCondition, TargetError};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::node::{NodeContext, clock};

/// How often the node looks for failed requests.
const INTERVAL: Duration = Duration::from_secs(1);
/// Shortest time between two probes of a target.
const PROBE_GAP: Duration = Duration::from_secs(3);
/// Most probes at the same time. A refused connection takes one round trip.
const RUNNING_MAX: usize = 256;
/// The same for regular probes, so that targets which hang don't stop the watching of the others.
const WATCHING_MAX: usize = 4 * RUNNING_MAX;
/// Most regular probes that start together.
const BURST: usize = 50;
/// In a large cluster, the probes of all targets are spread over this number of intervals.
const ROUND_INTERVALS: usize = 22;
/// Most failing targets that a node reports, and the longest reason in bytes. Reports are sent every second.
const FAILING_MAX: usize = 2000;
const REASON_MAX: usize = 200;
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

/// The last probe of a target.
struct LastProbe {
    began: Instant,
    /// Closed when the probe has ended.
    running: watch::Receiver<()>,
}

impl LastProbe {
    fn is_running(&self) -> bool {
        self.running.has_changed().is_ok()
    }
}

/// Probes targets from this node.
pub struct TargetProbes {
    ctx: NodeContext,
    edge: Edge,
    last: Mutex<BTreeMap<TargetId, LastProbe>>,
    /// The probes for a reason, and the regular ones.
    tasks: [Mutex<JoinSet<()>>; 2],
}

impl TargetProbes {
    /// Probes nothing yet.
    #[must_use]
    pub fn new(ctx: NodeContext, edge: Edge) -> Arc<Self> {
        Arc::new(Self { ctx, edge, last: Mutex::default(), tasks: Default::default() })
    }

    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. Errors of probes are the result.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let (mut reporters, mut watched) = Default::default();
        while shutdown.run_until_cancelled(join(sleep(INTERVAL), self.watch())).await.is_some() {
            self.forget_unwatched_targets(&mut watched);
            self.probe_failed_targets();
            self.renew_checks();
            self.report_served_targets();
            self.confirm_recorded_problems(&mut reporters);
        }
        self.tasks.iter().for_each(|tasks| tasks.lock().abort_all());
        Ok(())
    }

    /// Ends the probes of a failing target when the operator stops watching it. `watched` has the settings of the last call.
    fn forget_unwatched_targets(&self, watched: &mut BTreeMap<TargetId, Probing>) {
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
        let current: BTreeMap<_, _> = self.edge.failed_targets().into_keys().filter_map(settings).collect();
        for (id, before) in std::mem::replace(watched, current) {
            if watched.get(&id).is_some_and(|now| *now < before) {
                self.edge.forget_failures(id);
            }
        }
    }

    /// Counts served visitors and passed health checks as checks.
    fn renew_checks(&self) {
        let served: BTreeMap<_, _> = self.edge.served_targets(PROBE_GAP).into_iter().collect();
        self.ctx.target_checks.renew(|id, spec| {
            let is_healthy =
                || self.edge.target_state(id).is_some_and(|seen| seen.condition == TargetCondition::Healthy);
            (spec.health_check.is_some() && is_healthy())
                .then_some(Duration::ZERO)
                .or_else(|| served.get(&id).map(Instant::elapsed))
        });
    }

    /// Starts the regular probes of one interval, spread over it.
    async fn watch(self: &Arc<Self>) {
        let state = self.ctx.cluster.state();
        let raft = self.ctx.cluster.status();
        let leader = raft.leader.filter(|id| raft.has_leader_contact() && !self.ctx.is_witness(*id));
        let can_watch = |id: &NodeId| {
            *id == self.ctx.node || !(self.ctx.peers.is_suspect(*id) || self.ctx.is_witness(*id))
        };
        let watcher = leader.or_else(|| state.nodes().keys().copied().find(can_watch));
        let limit = (state.targets().len() / ROUND_INTERVALS).max(BURST);
        let due = self.ctx.target_checks.due(&state, watcher == Some(self.ctx.node), limit);
        drop(state);
        let pause = INTERVAL / u32::try_from(due.len().div_ceil(BURST)).unwrap_or(u32::MAX).max(1);
        for burst in due.chunks(BURST) {
            burst.iter().for_each(|id| drop(self.start_probe(*id, true)));
            sleep(pause).await;
        }
    }

    fn probe_failed_targets(self: &Arc<Self>) {
        let failed = self.edge.failed_targets();
        // A request has succeeded since, or the target was changed.
        self.ctx.findings.failing_targets.send_if_modified(|failing| {
            let before = failing.len();
            failing.retain(|id, _| failed.contains_key(id));
            failing.len() != before
        });
        let mut due: Vec<(Option<Instant>, TargetId)> = {
            let mut last = self.last.lock();
            last.retain(|id, probe| {
                failed.contains_key(id) || probe.began.elapsed() < PROBE_GAP || probe.is_running()
            });
            let began = |id: &TargetId| last.get(id).map(|probe| probe.began);
            let is_due = |(id, at): &(&TargetId, &Instant)| {
                began(id).is_none_or(|began| began < **at && began.elapsed() >= PROBE_GAP)
            };
            failed.iter().filter(is_due).map(|(id, _)| (began(id), *id)).collect()
        };
        due.sort_unstable();
        for (_, id) in due {
            self.start(id);
        }
    }

    /// Reports the targets that have served a visitor here after the probe of another node has failed.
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
    fn confirm_recorded_problems(self: &Arc<Self>, reporters: &mut BTreeMap<ResourceId, BTreeSet<NodeRun>>) {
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
            situation.reports().map(|(id, report)| ((id, report.started), report)).collect();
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
    pub async fn try_targets(self: &Arc<Self>, resource: ResourceId) -> Tried {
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

    /// Starts a probe unless one is running. Returns a channel that closes at its end. None: too many are running.
    fn start(self: &Arc<Self>, id: TargetId) -> Option<watch::Receiver<()>> {
        self.start_probe(id, false)
    }

    fn start_probe(self: &Arc<Self>, id: TargetId, is_regular: bool) -> Option<watch::Receiver<()>> {
        let mut last = self.last.lock();
        let mut tasks = self.tasks[usize::from(is_regular)].lock();
        if let Some(probe) = last.get(&id).filter(|probe| probe.is_running()) {
            return Some(probe.running.clone());
        }
        while tasks.try_join_next().is_some() {}
        if tasks.len() >= if is_regular { WATCHING_MAX } else { RUNNING_MAX } {
            return None;
        }
        let (end, running) = watch::channel(());
        last.insert(id, LastProbe { began: Instant::now(), running: running.clone() });
        let this = Arc::clone(self);
        tasks.spawn(async move {
            this.probe(id, is_regular).await;
            drop(end);
        });
        Some(running)
    }

    async fn probe(&self, id: TargetId, is_regular: bool) {
        let Some(spec) = self.ctx.cluster.state().target_spec(id).cloned() else { return };
        let Some((host, path)) = request_for(&self.ctx.cluster.state(), id) else { return };
        let failing = &self.ctx.findings.failing_targets;
        let has_failed = failing.borrow().contains_key(&id);
        // The failure begins with the request, so that a success at another node before this probe counts.
        let request = (!has_failed).then(|| self.edge.failed_at(id)).flatten();
        let began =
            clock::now() - request.map(|at| at.elapsed().min(PROBE_GAP + INTERVAL)).unwrap_or_default();
        let serves = |node: &NodeId| {
            self.ctx.reports.look_at(*node, |report| report.served_targets.contains(&id)) == Some(true)
        };
        let serves_elsewhere = has_failed && self.ctx.cluster.state().nodes().keys().any(serves);
        let attempt = |has_failed| {
            self.edge.probe_target(
                id,
                ProbeRequest { host: &host, path: &path },
                ProbeHistory { has_failed, serves_elsewhere },
            )
        };
        let start = Instant::now();
        let mut result = attempt(has_failed).await;
        // No request has failed before, so this needs a second failure. A connector might still be starting.
        if is_regular && !has_failed && matches!(result, ProbeResult::Fails(_)) && start.elapsed() < PROBE_GAP
        {
            sleep(INTERVAL).await;
            result = attempt(true).await;
        }
        if result != ProbeResult::Unknown {
            self.ctx.target_checks.note_probe(
                &self.ctx.cluster.state(),
                id,
                &spec,
                result == ProbeResult::Works,
            );
        }
        let is_unclear = is_regular
            && !has_failed
            && spec.watch == Watch::Auto
            && matches!(result, ProbeResult::Fails(TargetError { fault: TargetFault::Closed, .. }));
        if is_unclear || (has_failed && !failing.borrow().contains_key(&id)) {
            // Further probes could get the connector banned, or the problem has ended during this one.
            return self.edge.forget_failures(id);
        }
        failing.send_if_modified(|failing| match result {
            ProbeResult::Fails(TargetError { fault, mut reason })
                if failing.len() < FAILING_MAX || failing.contains_key(&id) =>
            {
                reason.truncate(reason.floor_char_boundary(REASON_MAX));
                let failure = TargetFailure {
                    since: failing.get(&id).map_or(began, |known| known.since),
                    reason,
                    fault: Some(fault),
                };
                failing.insert(id, failure.clone()) != Some(failure)
            }
            _ => failing.remove(&id).is_some(),
        });
    }
}

/// Returns the `Host` and the path for the probe of a target.
fn request_for(state: &ClusterState, id: TargetId) -> Option<(String, String)> {
    let target = state.targets().get(&id)?;
    let spec = state.target_spec(id)?;
    let published = state.resources().get(&target.resource)?.host.as_str().replace('*', "www");
    let checked = target.health_check.as_ref().and_then(|check| check.path.as_ref());
    let path = checked
        .filter(|_| !spec.health_request.is_set())
        .or(spec.rewrite_path.as_ref())
        .or(spec.path.as_ref());
    Some((spec.host_header.clone().unwrap_or(published), path.cloned().unwrap_or_else(|| "/".to_owned())))
}
