//! Tasks of the leader. They start with its term and are dropped at its end.

mod blueprints;
pub(crate) mod certificates;
mod deadlines;
pub mod delegation;
pub(crate) mod distance;
pub(crate) mod dns_providers;
mod issuance;
mod keyring;
pub(crate) mod logouts;
mod members;
mod oidc_key;
pub(crate) mod safe_defaults;
pub(crate) mod sessions;
pub(crate) mod unreached;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use futures_util::future::join_all;
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Command, Fence, NodeId, Refusal, Revision,
    decide::{
        Step, Subjects, Voting, better_leader,
        certificates::{certificate_cause, certificates_due, certificates_unneeded},
        decide_about, elected, next_step,
    },
    model::record::{AdminState, NodeRole},
};
use pangolin_dns_providers::Accounts;
use pangolin_raft::{Leader, Proposal};
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::delegation::DelegationWatch;
use crate::{
    cluster::admin::dns_trials::OpenTrials,
    errors::with_cause,
    node::{NodeContext, clock, keys::Keys, pace::rest_after, timing::NodeTiming},
    watching::reports::challenge_records::OwnProofs,
};

/// How often the leader decides without a new report.
const TICK: Duration = Duration::from_millis(200);
/// Most placements of sites that are committed together.
const PLACEMENTS_AT_ONCE: usize = 128;
/// While neither the state nor a report changes, it places the sites again after this time for each of them.
const PAUSE_PER_SITE: Duration = Duration::from_millis(1);
const SITES_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often the leader checks the Raft members.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(400);
/// Pause after a failure.
const RETRY: Duration = Duration::from_millis(500);

/// Runs the tasks of the leader while this node leads.
pub struct LeaderTasks {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// Encrypts the keys of new certificates. None on a witness.
    pub keyring: Option<Keys>,
    /// The proofs that this node serves.
    pub own_proofs: OwnProofs,
    /// What the parents of the zones answer.
    delegation: DelegationWatch,
    /// The requests of this node to DNS providers.
    pub(crate) dns_accounts: Accounts,
    /// The trials of DNS providers.
    pub(crate) dns_trials: OpenTrials,
    /// Timing of elections.
    timing: NodeTiming,
    members: Mutex<members::Members>,
    distance: Mutex<distance::Distance>,
}

impl LeaderTasks {
    /// Tasks that start with [`LeaderTasks::run`].
    #[must_use]
    pub fn new(
        ctx: NodeContext,
        keyring: Option<Keys>,
        own_proofs: OwnProofs,
        delegation: DelegationWatch,
        timing: NodeTiming,
        state_dir: &std::path::Path,
    ) -> Self {
        Self {
            ctx,
            keyring,
            own_proofs,
            delegation,
            dns_accounts: Accounts::default(),
            dns_trials: OpenTrials::new(state_dir),
            timing,
            members: Mutex::default(),
            distance: Mutex::default(),
        }
    }

    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. Failures are tried again, also by the next leader.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), std::convert::Infallible> {
        let serving = while_leading(self.ctx.cluster.leadership(), |term| self.begin(term), || self.serve());
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = serving => {}
            () = self.handover_loop() => {}
        }
        Ok(())
    }

    /// Starts a term.
    async fn begin(&self, term: u64) {
        while let Err(reason) = self.announce(term).await {
            debug!(term, reason = reason.to_string(), "failed to announce the leadership, trying again");
            sleep(RETRY).await;
        }
        info!(term, "this node is the leader");
        *self.members.lock() = members::Members::default();
        *self.distance.lock() = distance::Distance::default();
    }

    /// Runs all tasks until it is dropped.
    async fn serve(&self) {
        match &self.keyring {
            Some(keyring) => {
                tokio::join!(
                    self.decide_loop(),
                    self.members_loop(),
                    self.certificates_loop(keyring),
                    Box::pin(self.use_outside_services(keyring)),
                    self.keyring_loop(keyring),
                    Box::pin(self.blueprints_loop()),
                    Box::pin(self.deadlines_loop()),
                    Box::pin(self.oidc_key_loop(keyring)),
                );
            }
            // A witness is the leader only until a data node can replace it.
            None => self.transfer_loop().await,
        }
    }

    /// Runs the tasks that a practice copy does not have, until it is dropped.
    async fn use_outside_services(&self, keyring: &Keys) {
        if self.ctx.cluster.state().is_practice_copy() {
            return;
        }
        tokio::join!(
            // Before the orders, which depend on the answers that it takes over from the previous leader.
            self.delegation_loop(),
            self.issuance_loop(keyring),
            Box::pin(self.dns_providers_loop(keyring)),
        );
    }

    /// Records the term in the state, which then rejects decisions of earlier terms.
    async fn announce(&self, term: u64) -> anyhow::Result<()> {
        let cause =
            elected(&self.ctx.cluster.state(), &self.ctx.reports.snapshot(), self.ctx.node, clock::steady());
        self.commit(cause, Fence::None, Body::LeaderStarted { term, node: self.ctx.node }).await.map(drop)
    }

    /// Commits a decision of this leader. Returns its revision.
    pub(crate) async fn commit(&self, cause: Cause, fence: Fence, body: Body) -> anyhow::Result<Revision> {
        let leader = self.ctx.cluster.lead().context("this node is no longer the leader")?;
        let committed = leader.propose(Proposal { request: None, cause, fence, body }).await?;
        match committed.outcome.into_result() {
            Ok(_) => Ok(committed.revision),
            // The state has changed in the meantime. The next decision uses the new state.
            Err(
                refusal @ (Refusal::StaleTerm { .. }
                | Refusal::StaleEpoch { .. }
                | Refusal::StaleRevision { .. }),
            ) => {
                debug!(%refusal, "a decision was outdated");
                Ok(committed.revision)
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn decide_loop(&self) {
        let mut changes = self.ctx.reports.changes();
        let mut revision = None;
        let mut sites_due = Instant::now();
        loop {
            let state = self.ctx.cluster.state();
            let began = Instant::now();
            let has_changed = revision.replace(state.revision()) != Some(state.revision());
            let subjects = if has_changed || began >= sites_due { Subjects::All } else { Subjects::Nodes };
            let decided = if state.cluster().is_some() {
                decide_about(subjects, &state, &self.ctx.reports.snapshot(), self.ctx.node, clock::steady())
            } else {
                Vec::new()
            };
            if subjects == Subjects::All {
                let sites = u32::try_from(state.sites().len()).unwrap_or(u32::MAX);
                sites_due = began + PAUSE_PER_SITE.saturating_mul(sites).min(SITES_PAUSE_MAX);
            }
            let rest = rest_after(began.elapsed()).max(TICK / 4);
            let is_placement = |command: &Command| matches!(command.body, Body::SitePlaced { .. });
            // Placements don't depend on each other, so they share the writes to the disk.
            let independent = decided.chunk_by(|one, next| is_placement(one) && is_placement(next));
            for commands in independent.flat_map(|commands| commands.chunks(PLACEMENTS_AT_ONCE)) {
                if join_all(commands.iter().map(|command| self.commit_decision(command)))
                    .await
                    .contains(&false)
                {
                    break;
                }
            }
            tokio::select! {
                () = self.ctx.peers.beat(TICK) => {}
                _ = changes.changed() => {
                    sites_due = began;
                    sleep(rest).await;
                }
            }
        }
    }

    /// Returns whether the next decisions can follow.
    async fn commit_decision(&self, command: &Command) -> bool {
        let decision = command.to_string();
        info!(decision, "deciding");
        let Command { cause, fence, body, .. } = command.clone();
        let committed = self.commit(cause, fence, body).await;
        if let Err(reason) = &committed {
            warn!(decision, reason = reason.to_string(), "failed to commit a decision, trying again");
        }
        committed.is_ok()
    }

    /// The members of the Raft group, and which of them this node reaches. A node without its state directory can't vote,
    /// and counts as unreached.
    #[must_use]
    pub fn voting(&self) -> Voting {
        let seen = self.ctx.peers.seen();
        let others = seen.borrow();
        let alive: BTreeSet<NodeId> = others
            .iter()
            .filter(|(node, seen)| seen.alive && !self.ctx.reports.has_lost_directory(**node))
            .map(|(node, _)| *node)
            .chain([self.ctx.node])
            .collect();
        self.members.lock().update(&self.ctx.cluster.status(), alive, Instant::now())
    }

    /// A remark if the voters are too far from each other for the current timing.
    #[must_use]
    pub fn timing_advice(&self, state: &ClusterState, voting: &Voting) -> Option<String> {
        let measured = voting.voters.iter().filter_map(|node| Some((*node, self.ctx.peers.rtt(*node)?)));
        let far = self.distance.lock().update(self.timing.times(), measured, Instant::now());
        distance::advice(state, self.timing, &far)
    }

    async fn transfer_loop(&self) {
        loop {
            self.transfer_leadership(&self.ctx.cluster.state(), &self.voting()).await;
            sleep(RETRY).await;
        }
    }

    async fn members_loop(&self) {
        let mut is_logged = false;
        loop {
            let state = self.ctx.cluster.state();
            let voting = self.voting();
            let advice = self.timing_advice(&state, &voting);
            if is_logged != advice.is_some() {
                if let Some(advice) = &advice {
                    warn!("{advice}");
                }
                is_logged = advice.is_some();
            }
            let mut more = false;
            if !self.transfer_leadership(&state, &voting).await
                && let Some(leader) = self.ctx.cluster.lead()
            {
                match self.change_members(&leader, &state, &voting).await {
                    // Another step often follows immediately.
                    Ok(taken) => more = taken,
                    Err(reason) => {
                        warn!(reason = reason.to_string(), "failed to update the voters, trying again")
                    }
                }
            }
            if more {
                sleep(TICK / 4).await;
            } else {
                self.ctx.peers.beat(MEMBERS_INTERVAL).await;
            }
        }
    }

    /// Transfers the leadership to a node with a higher priority, if there is one. Returns whether there is one.
    async fn transfer_leadership(&self, state: &ClusterState, voting: &Voting) -> bool {
        let Some(to) = better_leader(state, voting, self.ctx.node) else { return false };
        let witness =
            state.nodes().get(&self.ctx.node).is_some_and(|node| node.spec.role == NodeRole::Witness);
        let reason = if witness {
            "this node is a witness"
        } else if state.topology().has_withdrawal(self.ctx.node) {
            "visitors can't reach this node"
        } else {
            "this node is draining"
        };
        info!(%to, reason, "transferring the leadership");
        if let Err(error) = self.ctx.cluster.transfer_leadership(Some(to)).await {
            debug!(%error, "failed to transfer the leadership, trying again");
        }
        true
    }

    /// Does the next step towards the planned voters. Returns whether there was one.
    async fn change_members(
        &self,
        leader: &Leader<'_>,
        state: &ClusterState,
        voting: &Voting,
    ) -> anyhow::Result<bool> {
        leader.finish_change().await?;
        let Some(step) = next_step(state, voting, self.ctx.node, clock::now()) else { return Ok(false) };
        info!(?step, "changing the membership");
        match &step {
            Step::AddLearner(node) => leader.add_learner(*node).await.map_err(anyhow::Error::new),
            Step::Promote(node) => leader.promote(*node).await.map_err(anyhow::Error::new),
            Step::Exchange { out, into } => leader.exchange(*out, *into).await.map_err(anyhow::Error::new),
            Step::Retire { node, reason } => {
                let cause = Cause::new(Actor::Leader(self.ctx.node), reason);
                let body = Body::NodeAdmin { node: *node, admin: AdminState::Leaving };
                self.commit(cause, Fence::Term(leader.term()), body).await.map(drop)
            }
            Step::Remove(node) => self.remove(leader, state, *node).await,
        }
        .map(|()| true)
        .map_err(|error| with_cause(format!("{step:?}"), error))
    }

    /// Removes a node permanently: first from Raft, while it can still vote about this, then from the state. After that,
    /// every node refuses its connections. The cause is that of the request to remove it.
    async fn remove(&self, leader: &Leader<'_>, state: &ClusterState, node: NodeId) -> anyhow::Result<()> {
        leader.remove(node).await?;
        let Some(known) = state.nodes().get(&node) else { return Ok(()) };
        self.commit(known.admin_cause.clone(), Fence::Term(leader.term()), Body::NodeRemoved(node))
            .await
            .map(drop)
    }

    async fn certificates_loop(&self, keyring: &Keys) {
        let mut states = self.ctx.cluster.watch();
        loop {
            let state = states.borrow_and_update().clone();
            let fence = Fence::Term(state.leadership().map_or(0, |leadership| leadership.term));
            let now = self.ctx.cluster.time_of_most();
            for names in certificates_due(&state, now) {
                match certificates::issue(&state, keyring.now(), names.clone(), now).await {
                    Ok(issued) => {
                        let cause = certificate_cause(&state, &names, self.ctx.node);
                        let body = Body::CertificateIssued(Box::new(issued));
                        match self.commit(cause, fence, body).await {
                            Ok(_) => info!(?names, "issued a certificate"),
                            Err(reason) => {
                                warn!(
                                    ?names,
                                    reason = reason.to_string(),
                                    "failed to commit a certificate, trying again"
                                )
                            }
                        }
                    }
                    Err(reason) => warn!(
                        ?names,
                        reason = reason.to_string(),
                        "failed to issue a certificate, trying again"
                    ),
                }
            }
            for id in certificates_unneeded(&state, now) {
                let cause = Cause::new(Actor::Leader(self.ctx.node), "its names are no longer needed");
                if let Err(reason) = self.commit(cause, fence, Body::CertificateRemoved(id)).await {
                    warn!(
                        certificate = %id, reason = reason.to_string(),
                        "failed to delete an unneeded certificate, trying again"
                    );
                }
            }
            tokio::select! {
                _ = states.changed() => sleep(TICK).await,
                () = sleep(Duration::from_secs(60)) => {}
            }
        }
    }
}

/// Runs `serve` while `leadership` has a term, and `begin` once before it in each term. On a busy host, a leader often misses
/// the responses of a majority for a moment. It then continues the same term instead of starting it again.
/// Returns when the sender of `leadership` is gone.
async fn while_leading<B: Future<Output = ()>, S: Future<Output = ()>>(
    mut leadership: watch::Receiver<Option<u64>>,
    begin: impl Fn(u64) -> B,
    serve: impl Fn() -> S,
) {
    let mut begun = None;
    loop {
        let term = *leadership.borrow_and_update();
        let tasks = async {
            let Some(term) = term else { return std::future::pending().await };
            if begun != Some(term) {
                begin(term).await;
                begun = Some(term);
            }
            serve().await;
        };
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = tasks => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_leader_that_misses_its_majority_for_a_moment_continues_its_term() {
        let (leadership, terms) = watch::channel(None);
        let (events, mut seen) = mpsc::unbounded_channel();
        let note = |event: String| events.send(event).expect("it is read");
        let begin = |term| {
            note(format!("begins {term}"));
            ready(())
        };
        let serve = || {
            note("serves".to_owned());
            pending()
        };
        let story = async {
            for (term, expected) in [
                (Some(3), &["begins 3", "serves"][..]),
                (None, &[]),
                (Some(3), &["serves"]),
                (None, &[]),
                (Some(5), &["begins 5", "serves"]),
                (Some(6), &["begins 6", "serves"]),
            ] {
                leadership.send_replace(term);
                for event in expected {
                    assert_eq!(seen.recv().await.as_deref(), Some(*event), "{term:?}");
                }
                tokio::task::yield_now().await;
                assert!(seen.is_empty(), "{term:?}");
            }
            drop(leadership);
        };
        tokio::join!(while_leading(terms, begin, serve), story);
    }
}
