//! Connects the writers of DNS providers to this node's log, keys and observations.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, HostName, NodeId, Timestamp,
    decide::dns_provider::ProviderError,
    model::{
        DnsProviderSpec, Key,
        dns_provider::{ProviderChange, ProviderProgress},
    },
    state::Connection,
};
use pangolin_dns_providers::{Leader, NotCommitted, keep_records};
use pangolin_raft::Proposal;
use pangolin_web::seal;
use tokio::sync::watch;

use super::LeaderTasks;
use crate::node::keys::Keys;

/// How often the leader checks whether something is due.
const TICK: Duration = Duration::from_millis(400);
/// Longest time until this node has applied its own command.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the decrypted token of a connection. It is empty if there is none.
pub(crate) fn open_token(
    zone: &HostName,
    spec: &DnsProviderSpec,
    keys: &Keys,
) -> Result<String, ProviderError> {
    let purpose = seal::password(&Key::DnsProvider(zone.clone()));
    let token = spec.token.as_ref().map(|token| seal::open_text(&keys.now(), &token.0, &purpose));
    Ok(token.transpose().map_err(|error| ProviderError::Failed(error.to_string()))?.unwrap_or_default())
}

impl LeaderTasks {
    /// Runs until it is dropped.
    pub(super) async fn dns_providers_loop(&self, keys: &Keys) {
        keep_records(&LeadingNode { tasks: self, keys }, &self.dns_accounts).await;
    }

    /// Returns the addresses that the public name servers return for a zone and its wildcard, as far as they are known.
    pub(crate) fn public_addresses(&self, zone: &HostName) -> Vec<BTreeSet<IpAddr>> {
        let answers = self.delegation.answers().unwrap_or_default();
        let names = std::iter::once(zone.clone()).chain(zone.wildcard());
        names.filter_map(|name| Some(answers.get(&name)?.addresses().clone())).collect()
    }
}

struct LeadingNode<'a> {
    tasks: &'a LeaderTasks,
    keys: &'a Keys,
}

impl Leader for LeadingNode<'_> {
    fn states(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.tasks.ctx.cluster.watch()
    }

    fn now(&self) -> Timestamp {
        self.tasks.ctx.cluster.time_of_most()
    }

    fn responding(&self) -> BTreeSet<NodeId> {
        let seen = self.tasks.ctx.peers.seen();
        seen.borrow().iter().filter(|(_, seen)| seen.alive).map(|(id, _)| *id).collect()
    }

    fn public_addresses(&self, zone: &HostName) -> Vec<BTreeSet<IpAddr>> {
        self.tasks.public_addresses(zone)
    }

    fn token(&self, connection: Connection<'_>) -> Result<String, ProviderError> {
        open_token(connection.zone, connection.spec, self.keys)
    }

    /// Unlike [`LeaderTasks::commit`], this fails if the term has ended.
    async fn commit(&self, known: Connection<'_>, next: &ProviderProgress) -> Result<(), NotCommitted> {
        fn failed(reason: impl ToString) -> NotCommitted {
            NotCommitted(reason.to_string())
        }
        let ctx = &self.tasks.ctx;
        let leader = ctx.cluster.lead().ok_or_else(|| failed("this node is no longer the leader"))?;
        let cause = Cause::new(Actor::Leader(ctx.node), "the records follow the nodes that are in service");
        let fence = Fence::Term(known.state.leadership().map_or(0, |leadership| leadership.term));
        let change = ProviderChange { zone: known.zone.clone(), is_start: false, progress: next.clone() };
        let body = Body::DnsProvider(Box::new(change));
        let committed =
            leader.propose(Proposal { request: None, cause, fence, body }).await.map_err(failed)?;
        committed.outcome.into_result().map_err(failed)?;
        ctx.cluster.wait_applied(committed.revision, APPLY_TIMEOUT).await.map(drop).map_err(failed)
    }

    async fn tick(&self) {
        self.tasks.ctx.peers.beat(TICK).await;
    }
}
