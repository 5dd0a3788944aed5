//! Tasks of a simulated leader: decisions as in the product, and changes of the membership.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pangolin_core::{
    Actor, Body, Cause, Fence, NodeId, Outcome,
    decide::{Step, Voting, better_leader, decide, next_step},
};
use pangolin_raft::{Committed, Leader, MembershipError, Proposal};
use tokio::time::sleep;

use super::{
    node::{NodeTasks, monotonic_now},
    runtime,
};
use crate::history::EventKind;

/// Interval of the decisions.
const DECISION_INTERVAL: Duration = Duration::from_millis(200);
/// Interval of the checks of the membership.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of missing log entries of a member that has caught up.
const LAG_MAX: u64 = 50;
/// Percentage of decisions that are proposed with a delay.
const DELAYED_PERCENT: u64 = 20;

/// A decision of a leader.
#[derive(Clone)]
struct Decision {
    cause: Cause,
    fence: Fence,
    body: Body,
}

impl Decision {
    fn proposal(self) -> Proposal {
        Proposal { request: None, cause: self.cause, fence: self.fence, body: self.body }
    }
}

impl NodeTasks {
    /// Runs the tasks of the leader while this node is the leader.
    pub(crate) async fn run_leader_tasks(self) {
        let mut leadership = self.cluster.leadership();
        loop {
            let term = *leadership.borrow_and_update();
            let serve = async {
                match term {
                    Some(term) => self.run_term(term).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                () = serve => {}
            }
        }
    }

    async fn run_term(&self, term: u64) {
        let started = Decision {
            cause: Cause::new(Actor::Leader(self.me()), "elected"),
            fence: Fence::None,
            body: Body::LeaderStarted { term, node: self.me() },
        };
        while self.propose_decision(started.clone()).await.is_none() {
            sleep(DECISION_INTERVAL).await;
        }
        tokio::join!(self.decide_loop(), self.members_loop());
    }

    async fn decide_loop(&self) {
        loop {
            let state = self.cluster.state();
            let commands = decide(&state, &self.seen.lock().clone(), self.me(), monotonic_now());
            for command in commands {
                let decision = Decision { cause: command.cause, fence: command.fence, body: command.body };
                // The host can stop a leader between a decision and its proposal. Later, the leader continues with the old
                // decision, and only the fence shows that it is outdated.
                if self.rng.lock().percent(DELAYED_PERCENT) {
                    let tasks = self.clone();
                    let pause = self.rng.lock().time(200, 4000);
                    tokio::spawn(async move {
                        sleep(pause).await;
                        tasks.propose_late(decision).await;
                    });
                    continue;
                }
                let pause = self.rng.lock().time(0, 20);
                sleep(pause).await;
                if self.propose_decision(decision).await.is_none() {
                    break;
                }
            }
            sleep(DECISION_INTERVAL).await;
        }
    }

    /// Proposes a decision as the leader. Returns none if it is not known to be committed.
    async fn propose_decision(&self, decision: Decision) -> Option<()> {
        let committed = self.cluster.lead()?.propose(decision.clone().proposal()).await.ok()?;
        self.record_effect(&decision, &committed);
        Some(())
    }

    /// Proposes a delayed decision to the current leader.
    async fn propose_late(&self, decision: Decision) {
        if let Ok(committed) = self.cluster.propose(decision.clone().proposal()).await {
            self.record_effect(&decision, &committed);
        }
    }

    /// Records the fence of a committed decision. In the order of the log, terms must not decrease, nor the epochs of a site.
    fn record_effect(&self, decision: &Decision, committed: &Committed) {
        if !matches!(committed.outcome, Outcome::Done(_)) {
            return;
        }
        let effect = |target: String, fence| {
            let node = self.me();
            let revision = Some(committed.revision);
            self.environment.recorder.note(EventKind::Effect { node, target, fence, revision });
        };
        if let Body::LeaderStarted { term, .. } = decision.body {
            effect("decisions".into(), term);
        }
        match decision.fence {
            Fence::Term(term) => effect("decisions".into(), term),
            Fence::Placement { term, site, epoch } => {
                effect("decisions".into(), term);
                effect(format!("the home of site {site}"), epoch.0);
            }
            Fence::None | Fence::Account { .. } | Fence::Connector { .. } => {}
        }
    }

    /// Manages the voters as the product does. A drained leader transfers the leadership.
    async fn members_loop(&self) {
        let mut caught_up_since = BTreeMap::new();
        loop {
            sleep(MEMBERSHIP_INTERVAL).await;
            let Some(leader) = self.cluster.lead() else { continue };
            let state = self.cluster.state();
            let voting = self.voting(&mut caught_up_since);
            if let Some(to) = better_leader(&state, &voting, self.me()) {
                let transferred = self.cluster.transfer_leadership(Some(to)).await;
                tracing::debug!(?transferred, "transferred the leadership");
                continue;
            }
            let done = match leader.finish_change().await {
                Ok(()) => {
                    self.execute_step(&leader, next_step(&state, &voting, self.me(), monotonic_now())).await
                }
                Err(error) => Err(error),
            };
            tracing::debug!(?done, "changed the membership");
        }
    }

    async fn execute_step(&self, leader: &Leader<'_>, step: Option<Step>) -> Result<(), MembershipError> {
        match step {
            Some(Step::AddLearner(node)) => leader.add_learner(node).await,
            Some(Step::Promote(node)) if self.environment.promotes => leader.promote(node).await,
            Some(Step::Exchange { out, into }) if self.environment.promotes => {
                leader.exchange(out, into).await
            }
            _ => Ok(()),
        }
    }

    /// Returns the membership as this node observes it, and for how long each member has been up to date.
    fn voting(&self, caught_up_since: &mut BTreeMap<NodeId, Duration>) -> Voting {
        let status = self.cluster.status();
        let now = runtime::elapsed();
        let me = self.me();
        let seen = self.seen.lock();
        let own = seen.fresh(monotonic_now()).find(|(node, _)| *node == me);
        let peers = own.iter().flat_map(|(_, report)| &report.peers);
        let alive: BTreeSet<NodeId> =
            peers.filter(|(_, seen)| seen.alive).map(|(node, _)| *node).chain([me]).collect();
        let end = status.last_log.unwrap_or(0);
        let keeps_up = |node: &NodeId| {
            let matched = status.progress.get(node);
            *node != me && alive.contains(node) && matched.is_some_and(|matched| matched + LAG_MAX >= end)
        };
        let caught_up: Vec<NodeId> =
            status.voters.union(&status.learners).copied().filter(keeps_up).collect();
        caught_up_since.retain(|node, _| caught_up.contains(node));
        let caught_up_for = caught_up
            .into_iter()
            .map(|node| (node, now.saturating_sub(*caught_up_since.entry(node).or_insert(now))))
            .collect();
        Voting { voters: status.voters, learners: status.learners, alive, caught_up_for }
    }
}
