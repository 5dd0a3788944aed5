//! Keeps the records of all connected zones. Each write follows a commit in this term, so a node without a majority sends none.
//!
//! Each zone has one [`Writer`], which works in rounds: it reads, and then commits, writes and reads again for each
//! [`WriteStep`]. When the wanted addresses change during a round, the round ends at its next safe point, and the next one starts
//! with the failover.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use pangolin_core::{
    ClusterState, HostName, NodeId, Timestamp,
    decide::dns_provider::{ProviderError, ProviderRecords, Schedule, WriteStep},
    model::dns_provider::{ProviderFailure, ProviderProgress, Value},
    state::Connection,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{Accounts, ProviderClient, account::Priority};

/// Least time between two routine reads of a zone that don't wait for their turn.
const EARLY_READ_INTERVAL: Duration = Duration::from_secs(3600);

/// What the writers need from the leader. Tests implement it with simulated time.
pub trait Leader: Sync {
    /// Returns the committed state, and its changes.
    fn states(&self) -> watch::Receiver<Arc<ClusterState>>;

    /// Returns the time of the cluster.
    fn now(&self) -> Timestamp;

    /// Returns the nodes that the leader reaches.
    fn responding(&self) -> BTreeSet<NodeId>;

    /// Returns the addresses that the public name servers return for a zone and its wildcard, as far as they are known.
    fn public_addresses(&self, zone: &HostName) -> Vec<BTreeSet<IpAddr>>;

    /// Returns the decrypted token of a connection. It is empty if there is none.
    ///
    /// # Errors
    /// This node lacks the key.
    fn token(&self, connection: Connection<'_>) -> Result<String, ProviderError>;

    /// Commits the next progress in the term of the connection's state, and waits until this node has applied it.
    fn commit(
        &self,
        known: Connection<'_>,
        next: &ProviderProgress,
    ) -> impl Future<Output = Result<(), NotCommitted>> + Send;

    /// Waits until it is time to check whether something is due.
    fn tick(&self) -> impl Future<Output = ()> + Send;
}

/// The cluster has not accepted a command.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotCommitted(pub String);

/// Why a round has ended early.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Commit(#[from] NotCommitted),
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

/// Returns the zones that are not paused, with their claims. New settings always come with a new claim.
fn active(state: &ClusterState) -> BTreeSet<(HostName, String)> {
    let active = state.dns_providers().filter(|one| !one.is_paused());
    active.map(|one| (one.zone.clone(), one.progress.claim.clone())).collect()
}

/// Runs until it is dropped, or until the states end.
pub async fn keep_records(leader: &impl Leader, accounts: &Accounts) {
    let mut states = leader.states();
    let mut stops = BTreeMap::new();
    let mut writers = FuturesUnordered::new();
    loop {
        let state = states.borrow_and_update().clone();
        let zones = active(&state);
        accounts.set_zones(state.dns_providers().map(|one| (one.zone, one.spec)));
        // The other writers continue, because a new one starts with several reads.
        stops.retain(|key, _| zones.contains(key));
        for key in &zones {
            let Some(connection) = state.dns_provider(&key.0).filter(|_| !stops.contains_key(key)) else {
                continue;
            };
            let stop = CancellationToken::new();
            stops.insert(key.clone(), stop.clone().drop_guard());
            writers.push(Writer::new(leader, accounts, connection).run_until(stop));
        }
        drop(state);
        let changed = async { states.wait_for(|state| active(state) != zones).await.is_ok() };
        tokio::select! {
            biased;
            is_running = changed => if !is_running { return },
            Some(()) = writers.next() => {}
        }
    }
}

/// The connection of one writer.
struct Zone<'a, L> {
    leader: &'a L,
    name: HostName,
    claim: String,
}

impl<L: Leader> Zone<'_, L> {
    fn state(&self) -> Arc<ClusterState> {
        self.leader.states().borrow().clone()
    }

    fn connection<'s>(&self, state: &'s ClusterState) -> Result<Connection<'s>, NotCommitted> {
        let own =
            state.dns_provider(&self.name).filter(|one| !one.is_paused() && one.progress.claim == self.claim);
        own.ok_or_else(|| NotCommitted("the connection has changed".to_owned()))
    }

    fn intend(&self, known: Connection<'_>) -> ProviderProgress {
        known.intend(&self.leader.responding(), self.leader.now())
    }

    async fn commit(&self, known: Connection<'_>, next: &ProviderProgress) -> Result<(), NotCommitted> {
        if next == known.progress { Ok(()) } else { self.leader.commit(known, next).await }
    }

    /// Returns when other addresses are wanted than in a round. For a routine read, any other value counts.
    async fn wait_until_outdated(&self, round: Connection<'_>, is_routine: bool) {
        let addresses = round.zone_values();
        loop {
            self.leader.tick().await;
            let state = self.state();
            let Ok(known) = self.connection(&state) else { return };
            let next = Connection { progress: &self.intend(known), ..known };
            if next.zone_values() != addresses
                || (is_routine && !next.progress.wanted().eq(round.progress.wanted()))
            {
                return;
            }
        }
    }
}

/// Writes the records of one zone, one request at a time.
struct Writer<'a, L> {
    accounts: &'a Accounts,
    zone: Arc<Zone<'a, L>>,
    client: Option<ProviderClient>,
    schedule: Schedule,
    /// The start of the schedule's clock.
    start: Instant,
    /// The wanted addresses of the zone and its wildcard, as of the last check.
    addresses: BTreeSet<Value>,
    /// Whether the provider might still have other ones.
    is_urgent: bool,
    /// The number of requests in the last read.
    read_cost: u32,
    /// When a routine read has last started before its turn.
    early_read: Option<Instant>,
}

/// What a round has found out about the branches below the zone.
#[derive(Default)]
struct Branches {
    errors: BTreeMap<HostName, String>,
    postponed: BTreeSet<HostName>,
}

impl<'a, L: Leader> Writer<'a, L> {
    fn new(leader: &'a L, accounts: &'a Accounts, connection: Connection<'_>) -> Self {
        let progress = connection.progress;
        let pause = progress.failure.as_ref().map(|failure| failure.not_before.since(leader.now()));
        Self {
            accounts,
            zone: Arc::new(Zone { leader, name: connection.zone.clone(), claim: progress.claim.clone() }),
            client: None,
            schedule: Schedule::new(Timestamp(0), pause.unwrap_or_default()),
            start: Instant::now(),
            addresses: connection.zone_values(),
            is_urgent: !progress.is_confirmed,
            read_cost: 2,
            early_read: None,
        }
    }

    fn clock(&self) -> Timestamp {
        Timestamp(0) + self.start.elapsed()
    }

    async fn run_until(mut self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = Box::pin(self.run()) => {}
        }
    }

    async fn run(&mut self) {
        let mut public = Vec::new();
        loop {
            let seen = self.zone.leader.public_addresses(&self.zone.name);
            if std::mem::replace(&mut public, seen) != public {
                self.schedule.notice_change(self.clock());
            }
            let result = match self.check().await {
                Err(RoundError::Provider(ProviderError::Interrupted)) => continue,
                Err(RoundError::Provider(error)) => self.record_failure(&error).await,
                Err(RoundError::Commit(error)) => Err(error),
                Ok(()) => Ok(()),
            };
            if let Err(error) = result {
                warn!(zone = %self.zone.name, %error, "failed to commit the records for a DNS provider, trying again");
                self.schedule.fail(self.clock(), Duration::ZERO);
            }
            self.zone.leader.tick().await;
        }
    }

    /// Commits the wanted values, and runs a round if one is due.
    async fn check(&mut self) -> Result<(), RoundError> {
        let zone = self.zone.clone();
        let state = zone.state();
        let known = zone.connection(&state)?;
        let wanted = Connection { progress: &zone.intend(known), ..known };
        zone.commit(known, wanted.progress).await?;
        if std::mem::replace(&mut self.addresses, wanted.zone_values()) != self.addresses {
            self.is_urgent = true;
            self.schedule.hurry();
        }
        if !self.schedule.is_due(self.clock(), wanted.progress.is_confirmed) {
            return Ok(());
        }
        let is_routine = wanted.progress.is_confirmed && !self.is_urgent;
        let interrupt = CancellationToken::new();
        let watch = async {
            zone.wait_until_outdated(wanted, is_routine).await;
            interrupt.cancel();
            std::future::pending().await
        };
        let round = async {
            if is_routine {
                interrupt
                    .run_until_cancelled(self.wait_for_turn(wanted))
                    .await
                    .ok_or(ProviderError::Interrupted)?;
            }
            self.run_round(wanted, &interrupt).await
        };
        tokio::select! {
            result = Box::pin(round) => result,
            never = watch => never,
        }
    }

    /// Waits until the account has time for a routine read, or until the public answer shows that the records are wrong.
    async fn wait_for_turn(&mut self, known: Connection<'_>) {
        let is_burst = self.client.is_none() || self.schedule.is_recheck(self.clock());
        let turn = self.accounts.of(known.spec).plan_routine_read(self.read_cost, is_burst, Instant::now());
        let own = known.confirmed_addresses();
        while Instant::now() < turn {
            let public = self.zone.leader.public_addresses(known.zone);
            let differs = own.as_ref().zip(public.last()).is_some_and(|(own, public)| own != public);
            if differs && self.early_read.is_none_or(|at| at.elapsed() >= EARLY_READ_INTERVAL) {
                self.early_read = Some(Instant::now());
                return;
            }
            self.zone.leader.tick().await;
        }
    }

    fn client(
        &mut self,
        known: Connection<'_>,
        is_urgent: bool,
        interrupt: &CancellationToken,
    ) -> Result<&mut ProviderClient, ProviderError> {
        let client = match &mut self.client {
            Some(client) => client,
            none => {
                let token = self.zone.leader.token(known)?;
                none.insert(ProviderClient::new(known.zone, known.spec, &token, self.accounts)?)
            }
        };
        let uses_reserve = is_urgent && self.is_urgent && !self.schedule.keeps_failing();
        let priority = if uses_reserve { Priority::Failover } else { Priority::Ordinary };
        client.set_priority(priority, interrupt);
        Ok(client)
    }

    /// Reads the records before a step. Unlike a write, a read can end at any moment.
    async fn read(
        &mut self,
        known: Connection<'_>,
        next: Option<&WriteStep>,
        interrupt: &CancellationToken,
    ) -> Result<ProviderRecords, ProviderError> {
        let client = self.client(known, next.is_some_and(WriteStep::is_urgent), interrupt)?;
        let requests = client.requests();
        let names = known.names();
        let found = interrupt.run_until_cancelled(client.read(&names)).await;
        let found = found.unwrap_or(Err(ProviderError::Interrupted))?;
        self.read_cost = client.requests().wrapping_sub(requests);
        self.is_urgent &= known.steps(&known.compare(&found).changes).iter().any(WriteStep::is_urgent);
        Ok(found)
    }

    async fn run_round(
        &mut self,
        known: Connection<'_>,
        interrupt: &CancellationToken,
    ) -> Result<(), RoundError> {
        let mut found = self.read(known, Some(&WriteStep::Zone), interrupt).await?;
        let mut steps = known.steps(&known.compare(&found).changes);
        // The marker might need a write even without changes.
        let is_repair = !steps.insert(WriteStep::Zone) && known.progress.is_confirmed;
        let mut progress = known.progress.clone();
        let mut branches = Branches::default();
        while let Some(step) = steps.pop_first() {
            // Without the addresses of the zone, a proof would hide a wildcard above it.
            if !step.is_urgent() && branches.postponed.contains(known.zone) {
                break;
            }
            let current = Connection { progress: &progress, ..known };
            if let Some(next) = self.write(current, &found, &step, &mut branches, interrupt).await? {
                progress = next;
                found =
                    self.read(Connection { progress: &progress, ..known }, steps.first(), interrupt).await?;
            }
        }
        let written = Connection { progress: &progress, ..known };
        if branches.postponed.contains(known.zone) {
            return Ok(());
        }
        let missing = "the provider has accepted the change, but returns other records. It must support several addresses for a name";
        let confirmed = written.confirm(&found, &branches.errors);
        let mut confirmed = confirmed.ok_or_else(|| ProviderError::Failed(missing.to_owned()))?;
        confirmed.postpone(&branches.postponed);
        self.schedule.succeed(self.clock(), is_repair);
        confirmed.has_second_writer = self.schedule.has_second_writer();
        Ok(self.zone.commit(written, &confirmed).await?)
    }

    /// Commits and sends the write of a step. Returns the committed progress, or `None` if there is nothing to write.
    async fn write(
        &mut self,
        known: Connection<'_>,
        found: &ProviderRecords,
        step: &WriteStep,
        branches: &mut Branches,
        interrupt: &CancellationToken,
    ) -> Result<Option<ProviderProgress>, RoundError> {
        let mut comparison = known.compare(found);
        if comparison.is_claimed {
            return Err(ProviderError::Claimed.into());
        }
        comparison.changes.retain(|change| known.step_of(change) == *step);
        let changes = comparison.describe();
        let Some((update, next)) = known.update(found, comparison.changes, self.zone.leader.now()) else {
            return Ok(None);
        };
        self.zone.commit(known, &next).await?;
        let branch = match step {
            WriteStep::Zone => known.zone,
            WriteStep::Addresses(branch) | WriteStep::Proofs(branch) => branch,
        };
        match self.client(known, step.is_urgent(), interrupt)?.write(&update).await {
            Ok(()) => info!(zone = %known.zone, ?changes, "wrote the records at the DNS provider"),
            Err(ProviderError::Postponed(pause)) => {
                info!(zone = %known.zone, ?changes, ?pause, "the DNS provider delays new records");
                self.schedule.postpone(self.clock(), pause);
                branches.postponed.insert(branch.clone());
            }
            Err(error) => {
                if known.proof_error(branch).is_none() {
                    self.schedule.expect_late_request(self.clock());
                }
                // A refused proof prevents neither the addresses of the zone nor other proofs.
                if branch == known.zone
                    || !matches!(error, ProviderError::Refused(_) | ProviderError::Failed(_))
                {
                    return Err(error.into());
                }
                branches.errors.insert(branch.clone(), error.to_string());
            }
        }
        Ok(Some(next))
    }

    async fn record_failure(&mut self, error: &ProviderError) -> Result<(), NotCommitted> {
        let state = self.zone.state();
        let now = self.zone.leader.now();
        let known = self.zone.connection(&state)?;
        let failure = ProviderFailure::of(error, known.progress.failure.as_ref(), now);
        self.schedule.fail(self.clock(), failure.not_before.since(now));
        warn!(zone = %known.zone, %error, "failed to update the records at the DNS provider, trying again");
        let mut next = known.progress.clone();
        next.failure = Some(failure);
        self.zone.commit(known, &next).await
    }
}
