//! Finds problems: the checks of this node, and the list that the leader keeps and records.

pub mod ports;
mod shared;
pub mod targets;
mod tolerance;

use std::{convert::Infallible, sync::Arc, time::Duration};

use pangolin_core::{
    Actor, Body, Cause, Fence, feature,
    problems::{
        ClusterProblem, Situation, problems,
        recorded::ProblemsChange,
        summary::Overview,
        tracker::{Now, Tracker},
    },
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

pub use self::shared::SharedProblems;
use self::tolerance::ToleranceCache;
use crate::{context::NodeContext, leader::LeaderTasks, pace::rest_after};

/// How often the leader looks for problems.
const INTERVAL: Duration = Duration::from_secs(1);
/// In a large cluster, it pauses this many times as long as it has looked, but at most [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// A list that takes less time is derived again for each request.
const QUICK: Duration = Duration::from_millis(10);
/// Further problems have no cause and remedy, so that the list fits into a message between nodes.
const DESCRIBED_MAX: usize = 5000;
/// With at least this many resources, recent results are used again. With fewer, a new one takes only a few milliseconds.
const MANY_RESOURCES: usize = 200;

/// The problems, as this node knows them. Cheap to clone.
#[derive(Clone)]
pub struct ProblemWatch {
    ctx: NodeContext,
    tracker: Arc<Mutex<Tracker>>,
    /// The last overview, and until when it is used.
    recent: Arc<tokio::sync::Mutex<Option<(Instant, Overview)>>>,
    tolerance: ToleranceCache,
}

impl ProblemWatch {
    /// Knows no problems yet.
    #[must_use]
    pub fn new(ctx: NodeContext) -> Self {
        Self { ctx, tracker: Arc::default(), recent: Arc::default(), tolerance: ToleranceCache::default() }
    }

    /// Looks for problems, and returns them with their starts. The lock keeps the observations in their order.
    fn look<T>(&self, then: impl FnOnce(&Tracker, Situation, Vec<ClusterProblem>, Now) -> T) -> T {
        let mut tracker = self.tracker.lock();
        let situation = self.ctx.situation();
        let (mut found, now) = (problems(&situation), Now { steady: situation.now, clock: situation.clock });
        tracker.observe(&mut found, situation.state.problems(), now);
        then(&tracker, situation, found, now)
    }

    /// Returns the current problems. With thousands of resources this takes milliseconds, so it uses another thread, and
    /// requests share a recent result.
    pub async fn overview(&self) -> Result<Overview, String> {
        let mut recent = self.recent.lock().await;
        if let Some((_, overview)) = recent.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return Ok(overview.clone());
        }
        let (this, began) = (self.clone(), Instant::now());
        let look = move || {
            let (situation, mut problems) = this.look(|_, situation, problems, _| (situation, problems));
            for problem in problems.iter_mut().skip(DESCRIBED_MAX) {
                (problem.cause, problem.remedy) = ("there are too many problems".to_owned(), String::new());
            }
            Overview::new(problems, &situation, &this.tolerance.get(&situation))
        };
        let overview = spawn_blocking(look).await.map_err(|error| error.to_string())?;
        let took = began.elapsed();
        *recent = (took > QUICK).then(|| (Instant::now() + rest_after(took), overview.clone()));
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
                    let (this, began) = (self.clone(), Instant::now());
                    let due = spawn_blocking(move || {
                        this.look(|tracker, situation, found, now| {
                            tracker.due(&found, situation.state.problems(), now)
                        })
                    });
                    let (due, took) = (due.await.ok().flatten(), began.elapsed());
                    if let Some(change) = due
                        && self.record(&leader, change).await
                    {
                        // A command has room for only some of the changes.
                        tokio::time::sleep(took).await;
                        continue;
                    }
                    tokio::time::sleep((took * PAUSE_FACTOR).min(PAUSE_MAX).saturating_sub(INTERVAL)).await;
                }
                self.ctx.peers.beat(INTERVAL).await;
            }
        };
        shutdown.run_until_cancelled(watching).await;
        Ok(())
    }

    /// Returns whether the state has changed.
    async fn record(&self, leader: &LeaderTasks, change: ProblemsChange) -> bool {
        let state = self.ctx.cluster.state();
        let own = state.leadership().filter(|leadership| leadership.node == self.ctx.node);
        let Some(leadership) = own.filter(|_| state.feature_level() >= feature::THIRD) else { return false };
        let cause = Cause::new(Actor::Leader(self.ctx.node), "the nodes have reported it");
        let body = Body::Problems(Box::new(change.clone()));
        if let Err(reason) = leader.commit(cause, Fence::Term(leadership.term), body).await {
            debug!(reason, "failed to record problems, trying again");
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
