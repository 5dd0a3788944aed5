//! Finds problems: the checks of this node, and the list that the leader keeps and records.
//!
//! `ports` and `udp_ports` write into the findings of this node, as the probes of targets do (`watching::targets`). All findings
//! reach the leader in reports, where [`ProblemWatch`] derives the problems from them, and commits those that last. Other nodes
//! ask the leader for the list, and `shared` lets their callers share that request.

pub mod ports;
mod shared;
mod tolerance;
pub mod udp_ports;

use std::{convert::Infallible, sync::Arc, time::Duration};

use pangolin_core::{
    Actor, Body, Cause, Fence, Revision,
    explain::problems::{
        Situation,
        downtime::ClusterDowntimes,
        problems,
        summary::Overview,
        tracker::{COUNTED_TIME, Now, Tracker},
    },
    model::problems::{ClusterProblem, ProblemsChange},
};
use pangolin_host::task;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

pub use self::shared::SharedProblems;
use self::tolerance::ToleranceCache;
use crate::{
    cluster::leader::LeaderTasks,
    node::{NodeContext, pace::rest_after},
};

/// How often the leader looks for problems.
const INTERVAL: Duration = Duration::from_secs(1);
/// In a large cluster, it pauses this many times as long as it has looked, but at most [`PAUSE_MAX`]. The pause also has this
/// length while neither the state nor a report changes.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// A list that takes less time is derived again for each request.
const QUICK: Duration = Duration::from_millis(10);
/// Further problems have no cause and remedy, so that the list fits into a message between nodes.
const DESCRIBED_MAX: usize = 5000;
/// How long a large cluster uses a list again, if neither the state nor a report changes. The leader looks again before.
const UNCHANGED_LIFETIME: Duration = Duration::from_secs(4);

/// How long a time without nodes waits for those that have not returned yet. They might have run in a part of it.
const RETURN_WAIT: Duration = Duration::from_secs(20);

/// A list of problems, and what it was derived from.
struct KnownProblems {
    problems: Vec<ClusterProblem>,
    basis: (Revision, bool),
    reports: watch::Receiver<()>,
    at: Instant,
}

/// An overview that took long. No other one is derived before `rest_until`.
struct RecentOverview {
    overview: Overview,
    revision: Revision,
    rest_until: Instant,
}

fn basis(situation: &Situation) -> (Revision, bool) {
    (situation.state.revision(), situation.has_leader)
}

/// The problems, as this node knows them. Cheap to clone.
#[derive(Clone)]
pub struct ProblemWatch {
    ctx: NodeContext,
    tracker: Arc<Mutex<Tracker>>,
    recent: Arc<tokio::sync::Mutex<Option<RecentOverview>>>,
    known: Arc<Mutex<Option<KnownProblems>>>,
    tolerance: ToleranceCache,
    /// Since when the reports show a time without nodes.
    downtime_seen: Arc<Mutex<Option<Instant>>>,
}

impl ProblemWatch {
    /// Knows no problems yet.
    #[must_use]
    pub fn new(ctx: NodeContext) -> Self {
        let (tracker, recent, known, tolerance, downtime_seen) = Default::default();
        Self { ctx, tracker, recent, known, tolerance, downtime_seen }
    }

    /// Looks for problems, and returns them with their starts. The lock keeps the observations in their order.
    fn look<T>(&self, then: impl FnOnce(&Tracker, Situation, Vec<ClusterProblem>, Now) -> T) -> T {
        let mut tracker = self.tracker.lock();
        let reports = self.ctx.reports.changes();
        let situation = self.ctx.situation();
        let mut found = problems(&situation);
        let now = Now { steady: situation.now, clock: situation.clock };
        let recordings = self.ctx.uptime.recordings_between(now.clock - COUNTED_TIME, now.clock);
        let recordings: Vec<_> = recordings.iter().map(AsRef::as_ref).collect();
        tracker.follow(&situation, &mut found, &recordings, |resource| {
            self.ctx.target_checks.awaits_probe(resource)
        });
        *self.known.lock() = situation.state.is_large().then(|| KnownProblems {
            problems: found.clone(),
            basis: basis(&situation),
            reports,
            at: Instant::now(),
        });
        then(&tracker, situation, found, now)
    }

    /// Returns the last list, if it is still valid.
    fn unchanged(&self) -> Option<(Situation, Vec<ClusterProblem>)> {
        let situation = self.ctx.situation();
        let known = self.known.lock();
        let known = known.as_ref().filter(|known| {
            known.basis == basis(&situation)
                && known.at.elapsed() < UNCHANGED_LIFETIME
                && known.reports.has_changed().is_ok_and(|has_changed| !has_changed)
        })?;
        Some((situation, known.problems.clone()))
    }

    /// Returns the current problems. With thousands of resources this takes milliseconds, so it uses another thread, and
    /// requests share a recent result. After a change of the state they wait for a new one, because the caller might have
    /// just repaired a problem.
    pub(crate) async fn overview(&self) -> anyhow::Result<Overview> {
        let mut recent = self.recent.lock().await;
        if let Some(recent) = recent.as_ref().filter(|recent| Instant::now() < recent.rest_until) {
            if recent.revision == self.ctx.cluster.state().revision() {
                return Ok(recent.overview.clone());
            }
            tokio::time::sleep_until(recent.rest_until).await;
        }
        let revision = self.ctx.cluster.state().revision();
        let this = self.clone();
        let began = Instant::now();
        let look = move || {
            let (situation, mut problems) = this
                .unchanged()
                .unwrap_or_else(|| this.look(|_, situation, problems, _| (situation, problems)));
            for problem in problems.iter_mut().skip(DESCRIBED_MAX) {
                (problem.cause, problem.remedy) = ("there are too many problems".to_owned(), String::new());
                problem.advice = None;
            }
            Overview::new(problems, &situation, &this.tolerance.get(&situation))
        };
        let overview = task::spawn_blocking(look).await?;
        let took = began.elapsed();
        let rest_until = Instant::now() + rest_after(took);
        *recent = (took > QUICK).then(|| RecentOverview { overview: overview.clone(), revision, rest_until });
        Ok(overview)
    }

    /// Follows the problems while this node leads, or has no leader. As the leader, it records their start and end.
    ///
    /// # Errors
    /// None. A failed record is tried again.
    pub async fn run(self, leader: Arc<LeaderTasks>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let watching = async {
            loop {
                let raft = self.ctx.cluster.status();
                if raft.has_leader_contact() && raft.leader != Some(self.ctx.node) {
                    if let Some(mut tracker) = self.tracker.try_lock() {
                        *tracker = Tracker::default();
                    }
                } else if self.ctx.cluster.state().cluster().is_some() {
                    let this = self.clone();
                    let began = Instant::now();
                    let mut reports = self.ctx.reports.changes();
                    let mut states = self.ctx.cluster.watch();
                    let is_large = states.borrow_and_update().is_large();
                    let due = task::spawn_blocking(move || this.observe()).await.ok().flatten();
                    let took = began.elapsed();
                    if let Some(change) = due
                        && self.record(&leader, change).await
                    {
                        // A command has room for only some of the changes.
                        tokio::time::sleep(took).await;
                        continue;
                    }
                    // In a small cluster, only a busy host takes long. A pause there would split the alerts of similar problems.
                    if is_large {
                        let pause = (took * PAUSE_FACTOR).min(PAUSE_MAX);
                        tokio::time::sleep(pause.saturating_sub(INTERVAL)).await;
                        tokio::select! {
                            () = tokio::time::sleep_until(began + PAUSE_MAX - INTERVAL) => {}
                            _ = reports.changed() => {}
                            _ = states.changed() => {}
                        }
                    }
                }
                self.ctx.peers.beat(INTERVAL).await;
            }
        };
        shutdown.run_until_cancelled(watching).await;
        Ok(())
    }

    /// Looks for problems, adds them to the uptime, and returns what has to be recorded.
    fn observe(&self) -> Option<ProblemsChange> {
        self.look(|tracker, situation, found, now| {
            // A node without a majority might be cut off, and would record its own failure.
            let is_observer = situation.has_leader && !self.ctx.is_witness(situation.node);
            if is_observer {
                self.ctx.uptime.observe(&situation, &found, &self.ctx.target_checks);
            }
            let downtime = is_observer.then(|| self.observe_downtimes(&situation)).flatten();
            tracker.due(&found, situation.state.problems(), now).or(downtime)
        })
    }

    /// Adds the times without a running node to the uptime, and returns their problem if it is due.
    fn observe_downtimes(&self, situation: &Situation) -> Option<ProblemsChange> {
        let mut seen = self.downtime_seen.lock();
        let downtimes = ClusterDowntimes::of(situation);
        *seen = downtimes.as_ref().map(|_| seen.unwrap_or_else(Instant::now));
        let downtimes = downtimes?;
        self.ctx.uptime.add_downtimes(situation, &downtimes);
        let has_waited = downtimes.are_certain() || seen.is_some_and(|at| at.elapsed() >= RETURN_WAIT);
        downtimes.change(situation).filter(|_| has_waited)
    }

    /// Returns whether the state has changed.
    async fn record(&self, leader: &LeaderTasks, change: ProblemsChange) -> bool {
        let state = self.ctx.cluster.state();
        let own = state.leadership().filter(|leadership| leadership.node == self.ctx.node);
        let Some(leadership) = own else { return false };
        let cause = Cause::new(Actor::Leader(self.ctx.node), "the nodes have reported it");
        let body = Body::AdvisedProblems(Box::new(change.clone().into()));
        if let Err(reason) = leader.commit(cause, Fence::Term(leadership.term), body).await {
            debug!(reason = reason.to_string(), "failed to record problems, trying again");
            return false;
        }
        for problem in &change.started {
            warn!(id = problem.id, problem = problem.to_string(), "a problem has started");
        }
        for (id, _) in &change.ended {
            info!(id, "a problem has ended");
        }
        self.ctx.cluster.state().problems() != state.problems()
    }
}
