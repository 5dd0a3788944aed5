//! Keeps the records of zones at their DNS providers. Each write follows a commit in this term, so a node without a majority
//! sends none.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, HostName,
    decide::dns_provider::{ProviderError, Schedule},
    model::dns_provider::{ProviderChange, ProviderFailure, ProviderProgress},
    state::Connection,
};
use pangolin_raft::Proposal;
use tracing::{info, warn};

use super::LeaderTasks;
use crate::{
    cluster::dns_provider::ProviderClient,
    node::{clock, keys::Keys},
};

/// How often the leader checks whether something is due.
const TICK: Duration = Duration::from_millis(400);
/// Longest time until this node has applied its own command.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a round has ended early.
enum Interruption {
    /// The cluster has not accepted a command.
    Commit(String),
    Provider(ProviderError),
}

impl From<ProviderError> for Interruption {
    fn from(error: ProviderError) -> Self {
        Self::Provider(error)
    }
}

/// Returns the zones that are not paused, with their claims. New settings always come with a new claim.
fn active(state: &ClusterState) -> Vec<(HostName, String)> {
    state
        .dns_providers()
        .filter(|one| !one.is_paused())
        .map(|one| (one.zone.clone(), one.progress.claim.clone()))
        .collect()
}

impl LeaderTasks {
    /// Runs until it is dropped.
    pub(super) async fn dns_providers_loop(&self, keys: &Keys) {
        let mut states = self.ctx.cluster.watch();
        loop {
            let zones = active(&states.borrow_and_update());
            let writers = zones.iter().map(|(zone, claim)| Writer::new(self, keys, zone, claim).run());
            let changed = async { states.wait_for(|state| active(state) != zones).await.is_ok() };
            tokio::select! {
                biased;
                is_running = changed => if !is_running { return },
                _ = join_all(writers), if !zones.is_empty() => {}
            }
        }
    }
}

/// Writes the records of one zone, one request at a time.
struct Writer<'a> {
    leader: &'a LeaderTasks,
    keys: &'a Keys,
    zone: &'a HostName,
    claim: &'a str,
    client: Option<ProviderClient>,
    schedule: Schedule,
}

impl<'a> Writer<'a> {
    fn new(leader: &'a LeaderTasks, keys: &'a Keys, zone: &'a HostName, claim: &'a str) -> Self {
        let state = leader.ctx.cluster.state();
        let failure = state.dns_provider(zone).and_then(|connection| connection.progress.failure.as_ref());
        let pause = failure.map(|failure| failure.not_before.since(leader.ctx.cluster.time_of_most()));
        Self {
            leader,
            keys,
            zone,
            claim,
            client: None,
            schedule: Schedule::new(clock::steady(), pause.unwrap_or_default()),
        }
    }

    async fn run(mut self) {
        let mut public = Vec::new();
        loop {
            let answers = self.leader.delegation.answers().unwrap_or_default();
            let names = [Some(self.zone.clone()), self.zone.wildcard().ok()];
            let seen: Vec<_> = names
                .iter()
                .flatten()
                .filter_map(|name| Some(answers.get(name)?.addresses().clone()))
                .collect();
            if std::mem::replace(&mut public, seen) != public {
                self.schedule.notice_change(clock::steady());
            }
            let result = match self.step().await {
                Err(Interruption::Provider(error)) => self.record_failure(&error).await,
                other => other,
            };
            if let Err(Interruption::Commit(reason)) = result {
                warn!(zone = %self.zone, reason, "failed to commit the records for a DNS provider, trying again");
                self.schedule.fail(clock::steady(), Duration::ZERO);
            }
            self.leader.ctx.peers.beat(TICK).await;
        }
    }

    fn connection<'s>(&self, state: &'s ClusterState) -> Result<Connection<'s>, Interruption> {
        let own =
            state.dns_provider(self.zone).filter(|one| !one.is_paused() && one.progress.claim == self.claim);
        own.ok_or_else(|| Interruption::Commit("the connection has changed".to_owned()))
    }

    async fn step(&mut self) -> Result<(), Interruption> {
        let (leader, state) = (self.leader, self.leader.ctx.cluster.state());
        let known = self.connection(&state)?;
        let responding: BTreeSet<_> = leader
            .ctx
            .peers
            .seen()
            .borrow()
            .iter()
            .filter(|(_, seen)| seen.alive)
            .map(|(id, _)| *id)
            .collect();
        let progress = &known.intend(&responding, leader.ctx.cluster.time_of_most());
        commit(leader, known, progress).await?;
        if self.schedule.is_due(clock::steady(), progress.is_confirmed) {
            Box::pin(self.synchronize(Connection { progress, ..known })).await?;
        }
        Ok(())
    }

    /// Reads, and then commits, writes and reads again for each branch. The zone itself is first.
    async fn synchronize(&mut self, known: Connection<'_>) -> Result<(), Interruption> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(ProviderClient::new(self.zone, known.spec, self.keys)?),
        };
        let (mut found, mut progress, mut errors) =
            (client.read(&known.names()).await?, known.progress.clone(), BTreeMap::new());
        let mut branches: BTreeSet<_> =
            known.compare(&found).changes.iter().map(|change| known.branch(&change.name)).collect();
        let is_repair = branches.remove(self.zone) && progress.is_confirmed;
        for branch in [self.zone.clone()].into_iter().chain(branches) {
            let current = Connection { progress: &progress, ..known };
            let mut comparison = current.compare(&found);
            if comparison.is_claimed {
                return Err(ProviderError::Claimed.into());
            }
            comparison.changes.retain(|change| known.branch(&change.name) == branch);
            let (changes, now) = (comparison.describe(), self.leader.ctx.cluster.time_of_most());
            let Some((update, next)) = current.update(&found, comparison.changes, now) else { continue };
            commit(self.leader, current, &next).await?;
            let result = client.write(&update).await;
            if result.is_err() && known.proof_error(&branch).is_none() {
                self.schedule.expect_late_request(clock::steady());
            }
            match result {
                Ok(()) => info!(zone = %self.zone, ?changes, "wrote the records at the DNS provider"),
                Err(error @ (ProviderError::Refused(_) | ProviderError::Failed(_)))
                    if branch != *self.zone =>
                {
                    errors.insert(branch, error.to_string());
                }
                Err(error) => return Err(error.into()),
            }
            (found, progress) = (client.read(&known.names()).await?, next);
        }
        let written = Connection { progress: &progress, ..known };
        let missing = "the provider has accepted the change, but returns other records. It must support several addresses for a name";
        let mut confirmed =
            written.confirm(&found, &errors).ok_or_else(|| ProviderError::Failed(missing.to_owned()))?;
        self.schedule.succeed(clock::steady(), is_repair);
        confirmed.has_second_writer = self.schedule.has_second_writer();
        commit(self.leader, written, &confirmed).await
    }

    async fn record_failure(&mut self, error: &ProviderError) -> Result<(), Interruption> {
        let (state, now) = (self.leader.ctx.cluster.state(), self.leader.ctx.cluster.time_of_most());
        let known = self.connection(&state)?;
        let failure = ProviderFailure::of(error, known.progress.failure.as_ref(), now);
        self.schedule.fail(clock::steady(), failure.not_before.since(now));
        warn!(zone = %self.zone, %error, "failed to update the records at the DNS provider, trying again");
        let mut next = known.progress.clone();
        next.failure = Some(failure);
        commit(self.leader, known, &next).await
    }
}

/// Commits a changed progress. Unlike [`LeaderTasks::commit`], this fails if the term has ended.
async fn commit(
    tasks: &LeaderTasks,
    known: Connection<'_>,
    next: &ProviderProgress,
) -> Result<(), Interruption> {
    fn failed(reason: impl ToString) -> Interruption {
        Interruption::Commit(reason.to_string())
    }
    if next == known.progress {
        return Ok(());
    }
    let leader = tasks.ctx.cluster.lead().ok_or_else(|| failed("this node is no longer the leader"))?;
    let cause = Cause::new(Actor::Leader(tasks.ctx.node), "the records follow the nodes that are in service");
    let fence = Fence::Term(known.state.leadership().map_or(0, |leadership| leadership.term));
    let body = Body::DnsProvider(Box::new(ProviderChange {
        zone: known.zone.clone(),
        is_start: false,
        progress: next.clone(),
    }));
    let committed = leader.propose(Proposal { request: None, cause, fence, body }).await.map_err(failed)?;
    committed.outcome.into_result().map_err(failed)?;
    tasks.ctx.cluster.wait_applied(committed.revision, APPLY_TIMEOUT).await.map(drop).map_err(failed)
}
