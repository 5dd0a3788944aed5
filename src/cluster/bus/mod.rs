//! The bus: exchanges the live state between the nodes, through Valkey or over their direct connections.
//!
//! The live state changes too often for the log: failed attempts, use of rate limits, activity of sessions, probes of
//! scanners, and connected sites. Messages contain totals, so they can be repeated. They can restrict access, but never grant
//! it. No request waits for the bus (docs/development/decisions/0028-the-bus.md).

mod direct;
mod message;
mod progress;
mod valkey;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

pub use direct::BusHandler;
#[cfg(any(test, fuzzing))]
pub(crate) use message::fuzz;
use message::{Message, Position, Sites, newest};
use pangolin_core::{NodeId, UserId, model::record::NodeRole, values::SessionId};
use pangolin_edge::Edge;
use pangolin_storage::valkey::ValkeyConfig;
use pangolin_web::gate::NodeGate;
use pangolin_wire::{Moment, SessionUse, SiteStatus, random_bytes};
use parking_lot::Mutex;
use progress::{Progress, Transport};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    data::connections::{Connections, ServiceStatus, with_current},
    node::{NodeContext, clock, keys::Keys},
};

/// Time between two messages of a node.
const INTERVAL: Duration = Duration::from_millis(200);

/// The bus of a node that carries traffic.
pub struct Bus {
    ctx: NodeContext,
    keys: Keys,
    gate: Arc<NodeGate>,
    edge: Edge,
    valkey: watch::Receiver<Option<ValkeyConfig>>,
    status: ServiceStatus,
    started: Instant,
    run: u32,
    progress: Mutex<Progress>,
    /// The sites of the other nodes, from their last messages through Valkey.
    sites: Mutex<BTreeMap<NodeId, Sites>>,
}

impl Bus {
    /// Sends nothing yet.
    #[must_use]
    pub fn new(
        ctx: NodeContext,
        keys: Keys,
        connections: &Connections,
        gate: Arc<NodeGate>,
        edge: Edge,
    ) -> Self {
        let run = u32::from_le_bytes(random_bytes());
        Self {
            progress: Mutex::new(Progress::new(ctx.node, run)),
            valkey: connections.valkey(),
            status: connections.valkey_status(),
            started: Instant::now(),
            sites: Mutex::default(),
            ctx,
            keys,
            gate,
            edge,
            run,
        }
    }

    /// Exchanges messages until shutdown.
    ///
    /// # Errors
    /// None. Failures are tried again.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let valkey = with_current(self.valkey.clone(), &shutdown, |config| self.use_valkey(config));
        shutdown.run_until_cancelled(async { tokio::join!(self.send_directly(), valkey) }).await;
        Ok(())
    }

    /// Returns the last use of a session at any node.
    #[must_use]
    pub fn session_use(&self, user: UserId, session: SessionId) -> Option<SessionUse> {
        let (last, open) = self.gate.activity().get((user, session))?;
        let state = self.ctx.cluster.state();
        let is_running = |node: NodeId| {
            node == self.ctx.node
                || self.ctx.reports.look_at(node, |_| ()).is_some()
                || self.is_on_valkey(node)
        };
        Some(SessionUse {
            at: Moment(last.at),
            address: last.address,
            host: last.host.to_string(),
            node: state
                .nodes()
                .get(&last.node_id)
                .map_or_else(|| last.node_id.to_string(), |node| node.spec.name.to_string()),
            open_connections: open
                .into_iter()
                .filter(|(node, _)| is_running(*node))
                .fold(0, |sum, (_, open)| open.saturating_add(sum)),
        })
    }

    /// Adds the tunnels and control sockets of the nodes that reach Valkey, but whose reports don't reach this node.
    pub fn add_sites(&self, sites: &mut [SiteStatus]) {
        let known = self.sites.lock();
        let is_cut_off =
            |node: NodeId| self.is_on_valkey(node) && self.ctx.reports.look_at(node, |_| ()).is_none();
        for (node, connected) in known.iter().filter(|(node, _)| is_cut_off(**node)) {
            for site in &mut *sites {
                if connected.tunnels.contains(&site.site_id) && !site.tunnels.contains(node) {
                    site.tunnels.push(*node);
                }
                site.socket = site.socket.or(connected.sockets.contains(&site.site_id).then_some(*node));
            }
        }
    }

    fn is_on_valkey(&self, node: NodeId) -> bool {
        self.progress.lock().is_on_valkey(node, self.now())
    }

    /// Returns the nodes that carry traffic, including this one.
    fn nodes(&self) -> Vec<NodeId> {
        let state = self.ctx.cluster.state();
        state.nodes().values().filter(|node| node.spec.role == NodeRole::Data).map(|node| node.id).collect()
    }

    fn position(&self, time: Instant) -> Position {
        time.saturating_duration_since(self.started).as_millis() as u64 + 1
    }

    fn now(&self) -> Position {
        self.position(Instant::now())
    }

    /// Returns the position of the last change at this node, or 0.
    fn changed(&self) -> Position {
        let times = [
            self.gate.last_failure(),
            self.gate.activity().changed(),
            self.edge.cluster_rates().changed(),
            self.edge.bans().changed(),
        ];
        times.into_iter().flatten().max().map_or(0, |time| self.position(time))
    }

    /// Returns a message with the changes from a position on.
    fn message(&self, since: Position) -> Message {
        // Before the changes are read, so that the next message contains all later ones.
        let now = self.now();
        let header = self.progress.lock().header(since, now);
        let since = since.min(now).checked_sub(1).map(|ms| self.started + Duration::from_millis(ms));
        Message {
            header,
            at: clock::now(),
            attempts: newest(self.gate.failures(since)),
            rates: newest(self.edge.cluster_rates().changes(Instant::now(), since)),
            sessions: newest(self.gate.activity().changes(since)),
            sightings: self.edge.bans().changes(Instant::now(), since),
            sites: None,
        }
    }

    /// Uses a message of another node.
    fn receive(&self, message: Message, transport: Transport) {
        let Message { header, attempts, rates, sessions, sightings, sites, .. } = message;
        let node = header.node_id;
        let is_complete = header.since == 0;
        if !self.progress.lock().receive(&header, transport, self.now()) {
            return;
        }
        if is_complete {
            self.gate.activity().close_all(node);
        }
        self.gate.activity().merge(Some(node), sessions);
        self.gate.merge_failures(node, &attempts, is_complete.then_some(Duration::ZERO));
        self.edge.cluster_rates().merge(Instant::now(), node, &rates, Duration::ZERO);
        self.edge.bans().merge(Instant::now(), node, &sightings, Duration::ZERO);
        self.sites.lock().extend(sites.map(|sites| (node, sites)));
    }
}
