//! Finds out when a revision is *served*: in effect for new requests, connections and DNS queries.
//!
//! Each part of a node that follows the state records the revision that it has applied in [`Progress`]. The node with the API
//! request sends one query to every data node, including itself. A node responds as soon as all its parts have reached the
//! revision and the affected connectors with a control socket there have confirmed it, or when the time in the query ends.
//! A longer wait consists of several such *rounds*.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use pangolin_api::Confirmations;
use pangolin_core::{
    NodeId, Revision, SiteId,
    model::record::{NodeHealth, NodeRole},
    values::CollectMap,
};
use pangolin_peer::{Handler, PeerError, Refusal, Service};
use pangolin_tunnel::control::{Confirmation, ControlService};
use pangolin_wire::ServedState;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::node::{NodeContext, clock};

/// Longest wait of one query. It occupies one of the requests that Raft also needs, and can't be cancelled.
const ROUND: Duration = Duration::from_millis(250);
/// Most first rounds at the same time, and most later ones.
const ROUNDS_MAX: usize = 32;
/// Most queries that wait at this node. Further ones get the current result.
const ANSWERS_MAX: usize = 64;
/// A node that has stopped responding is awaited until the leader marks it as down, but at most for this time.
const STALL_MAX: Duration = Duration::from_secs(3);
/// Time for the way to another node and back, in addition to the time in the query.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

/// The revisions that the parts of this node have applied.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// DNS, tunnels and the edge.
    pub layers: watch::Sender<Revision>,
    /// The gateway of the VPN, also while it is off.
    pub vpn: watch::Sender<Revision>,
}

impl Progress {
    async fn wait_for(&self, revision: Revision) {
        for part in [&self.layers, &self.vpn] {
            // This never fails, because `self` has the sender.
            let _ = part.subscribe().wait_for(|applied| *applied >= revision).await;
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Query {
    revision: Revision,
    /// The sites whose connectors must confirm their configuration.
    sites: Vec<SiteId>,
    wait_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Reply {
    node: ServedState,
    /// Those of the sites whose control sockets are at this node.
    sites: BTreeMap<SiteId, ServedState>,
}

impl Reply {
    fn without_sites(node: ServedState) -> Self {
        Self { node, sites: BTreeMap::new() }
    }
}

struct Slots {
    first_rounds: Semaphore,
    /// Separate, so that requests that wait for a connector that hangs don't delay the others.
    later_rounds: Semaphore,
    answers: Semaphore,
}

/// Sends and answers the queries.
#[derive(Clone)]
pub struct ServedQueries {
    ctx: NodeContext,
    /// The control sockets. Set when the layers start.
    control: Arc<OnceLock<Arc<ControlService>>>,
    slots: Arc<Slots>,
    /// Cancelled when this node is about to stop.
    stopping: CancellationToken,
}

impl ServedQueries {
    /// Creates it for a node whose layers have not started yet.
    #[must_use]
    pub fn new(ctx: NodeContext, stopping: CancellationToken) -> Self {
        let slots = Slots {
            first_rounds: Semaphore::new(ROUNDS_MAX),
            later_rounds: Semaphore::new(ROUNDS_MAX),
            answers: Semaphore::new(ANSWERS_MAX),
        };
        Self { ctx, control: Arc::default(), slots: Arc::new(slots), stopping }
    }

    /// Lets the answers include the connectors of this node.
    pub fn include_connectors(&self, control: Arc<ControlService>) {
        self.control.get_or_init(|| control);
    }

    /// Waits until no data node and no connector of `sites` is behind a revision, or until `deadline`.
    pub async fn wait(&self, revision: Revision, sites: &[SiteId], deadline: Instant) -> Confirmations {
        let mut query = Query { revision, sites: sites.to_vec(), wait_ms: 0 };
        let mut slot = self.slots.first_rounds.acquire().await;
        loop {
            let round_end = deadline.min(Instant::now() + ROUND);
            query.wait_ms = round_end.saturating_duration_since(Instant::now()).as_millis() as u64;
            let confirmations = self.ask_all(&query).await;
            drop(slot);
            let mut states = confirmations.nodes.values().chain(confirmations.sites.values());
            let mut nodes = confirmations.nodes.iter();
            let is_open = states.any(|state| *state == ServedState::Behind)
                || nodes.any(|(node, state)| *state == ServedState::Unreachable && self.might_return(*node));
            if !is_open || self.stopping.is_cancelled() {
                return confirmations;
            }
            // The responses came without a wait if a node is at its limit, or can't be reached.
            sleep_until(round_end).await;
            match timeout_at(deadline, self.slots.later_rounds.acquire()).await {
                Ok(next) if Instant::now() < deadline => slot = next,
                _ => return confirmations,
            }
        }
    }

    /// Returns whether the connector of a site confirms a revision within one round, or can't confirm revisions.
    pub async fn has_connector_applied(&self, site: SiteId, revision: Revision) -> bool {
        let query = Query { revision, sites: vec![site], wait_ms: ROUND.as_millis() as u64 };
        let seen = self.ctx.reports.snapshot();
        let with_socket = seen
            .fresh(clock::steady())
            .filter(|(_, report)| report.sockets.contains(&site) || report.connectors.contains_key(&site));
        let mut replies: FuturesUnordered<_> = with_socket.map(|(node, _)| self.ask(node, &query)).collect();
        while let Some(reply) = replies.next().await {
            let of_site = reply.sites.get(&site).copied();
            if reply.node == ServedState::Unsupported
                || matches!(of_site, Some(ServedState::Served | ServedState::Unsupported))
            {
                return true;
            }
        }
        false
    }

    /// Whether a node might only have stalled. It would then serve visitors with its old state for a moment.
    fn might_return(&self, node: NodeId) -> bool {
        let is_up =
            self.ctx.cluster.state().nodes().get(&node).is_some_and(|node| node.verdict == NodeHealth::Up);
        let seen = self.ctx.peers.seen().borrow().get(&node).copied();
        let is_recent = seen.is_some_and(|seen| seen.alive || clock::steady().since(seen.since) < STALL_MAX);
        is_up && is_recent && self.ctx.peers.is_suspect(node)
    }

    async fn ask_all(&self, query: &Query) -> Confirmations {
        let state = self.ctx.cluster.state();
        let nodes = state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
        let nodes: Vec<NodeId> = nodes.map(|node| node.id).collect();
        let replies = join_all(nodes.iter().map(|node| self.ask(*node, query))).await;
        let mut confirmations = Confirmations::default();
        for (node, reply) in nodes.into_iter().zip(replies) {
            confirmations.nodes.insert(node, reply.node);
            for (site, served) in reply.sites {
                // After a change of the network, an old socket of the connector stays open for a while.
                let best = confirmations.sites.entry(site).or_insert(served);
                *best = served.min(*best);
            }
        }
        confirmations
    }

    async fn ask(&self, node: NodeId, query: &Query) -> Reply {
        if node == self.ctx.node {
            return self.answer(query).await;
        }
        // Numbers can always be encoded as JSON.
        let body = serde_json::to_vec(query).unwrap_or_default();
        let timeout = Duration::from_millis(query.wait_ms) + RESPONSE_TIME;
        let mut seen = self.ctx.peers.seen();
        let state = tokio::select! {
            response = self.ctx.peers.request(node, Service::Served, body.into(), timeout) => match response {
                Ok(reply) => match serde_json::from_slice(&reply) {
                    Ok(reply) => return reply,
                    Err(_) => ServedState::Unsupported,
                },
                Err(error) => state_after(&error),
            },
            _ = seen.wait_for(|_| self.ctx.peers.is_suspect(node)) => ServedState::Unreachable,
        };
        Reply::without_sites(state)
    }

    async fn answer(&self, query: &Query) -> Reply {
        let slot = self.slots.answers.try_acquire();
        let wait =
            if slot.is_ok() { Duration::from_millis(query.wait_ms).min(ROUND) } else { Duration::ZERO };
        let deadline = Instant::now() + wait;
        let reply = async {
            if timeout_at(deadline, self.wait_for_node(query.revision)).await.is_err() {
                return Reply::without_sites(ServedState::Behind);
            }
            let Some(control) = self.control.get() else { return Reply::without_sites(ServedState::Served) };
            let confirmations = control.wait_for_connectors(&query.sites, deadline).await;
            let sites = confirmations.into_iter().map(|(site, confirmation)| (site, state_of(confirmation)));
            Reply { node: ServedState::Served, sites: sites.collect_map() }
        };
        let reply = self.stopping.run_until_cancelled(reply).await;
        reply.unwrap_or_else(|| Reply::without_sites(ServedState::Unreachable))
    }

    async fn wait_for_node(&self, revision: Revision) {
        let cluster = &self.ctx.cluster;
        // The leader delays entries for nodes that its majority does not need, unless they ask.
        let ask_leader = async {
            let applied = cluster.state().revision();
            if applied < revision {
                cluster.catch_up(applied).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.ctx.progress.wait_for(revision) => {}
            () = ask_leader => {}
        }
    }
}

fn state_after(error: &PeerError) -> ServedState {
    match error {
        _ if error.is_unsupported() => ServedState::Unsupported,
        PeerError::Timeout { .. } | PeerError::Busy { .. } | PeerError::NotTaken { .. } => {
            ServedState::Behind
        }
        _ => ServedState::Unreachable,
    }
}

fn state_of(confirmation: Confirmation) -> ServedState {
    match confirmation {
        Confirmation::Confirmed => ServedState::Served,
        Confirmation::Pending => ServedState::Behind,
        Confirmation::Unsupported => ServedState::Unsupported,
        Confirmation::Disconnected => ServedState::Unreachable,
    }
}

impl Handler for ServedQueries {
    fn request(&self, _from: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let query: Query =
                serde_json::from_slice(&body).map_err(|error| format!("invalid query: {error}"))?;
            serde_json::to_vec(&self.answer(&query).await).map(Bytes::from).map_err(Refusal::because)
        })
    }
}
