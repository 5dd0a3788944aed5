//! The stream connections of the sites. They end with the tunnel whose keys they have proved.
//!
//! The `budget` decides how many a connector opens. The limits here only stop one that opens more, and leave room for the
//! connections that are retired, or broken without notice.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use pangolin_core::{
    SiteId, Slug,
    model::{reach::Family, record::TunnelKey},
};
use pangolin_host::{
    descriptors,
    refusals::{Limit, LimitRefusal},
};
use pangolin_http::BoundConnection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_tungstenite::{WebSocketStream, tungstenite::protocol};
use tokio_util::sync::CancellationToken;

use super::{
    State, TunnelLayer,
    budget::{Demand, StreamBudget},
    path::{self, SiteLoad},
};
use crate::streams::{
    self, CONNECTIONS, Connection, ConnectionId, FlowClass, Greeting, Role, StreamCounters, StreamError,
    StreamSocket, Transport, TransportIo, websocket_limits,
};
use crate::{liveness::FlowGuard, slow_line};

/// Most stream connections of one site, including those that are starting, retired, or broken without notice.
const SITE_CONNECTIONS_MAX: usize = 4 * CONNECTIONS;
/// The stream connections that a node grants. Each needs a socket, and about 300 kB after a long transfer.
const BUDGET: usize = 3072;
/// They get at most one of this many parts of the open files.
const FILES_PARTS: u64 = 4;
/// Most stream connections of all sites.
const NODE_CONNECTIONS_MAX: usize = 2 * BUDGET;
/// The last ones are only for organisations with few, so that one can't exclude the others.
const RESERVED_CONNECTIONS: usize = 1024;
const FEW_CONNECTIONS: usize = 128;
/// If a connection waits for a response, and no connection of its site receives anything for this time, TCP is probably blocked.
/// A connector needs less to open another transport.
const STALLED_AFTER: Duration = Duration::from_secs(4);

/// Which sites use streams.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamUse {
    /// The sites whose new flows use streams, each with the number of its connections.
    pub used: BTreeMap<SiteId, usize>,
    /// Those whose stream connections have stopped responding, so that new connections use WireGuard.
    pub stalled: BTreeSet<SiteId>,
}

impl StreamUse {
    /// Returns the sites whose open flows would be better on the path of a new one: they have begun or stopped to use streams,
    /// or have more connections.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> BTreeSet<SiteId> {
        let gained = self.used.iter().filter(|(site, count)| before.used.get(*site) < Some(*count));
        let lost = before.used.keys().filter(|site| !self.used.contains_key(*site));
        gained.map(|(site, _)| site).chain(lost).copied().collect()
    }
}

/// What a node knows about the TLS connections of its sites.
pub(super) struct NodeStreams {
    by_site: HashMap<SiteId, SiteStreams>,
    budget: StreamBudget,
    slots: Arc<Semaphore>,
    /// Each slot has a clone of its organisation's value.
    slots_by_org: HashMap<Slug, Arc<()>>,
    /// The number of WebSockets in which each site sends its datagrams.
    tls_tunnels: HashMap<SiteId, usize>,
    /// Where the last connection of each site and family has come from.
    sources: BTreeMap<(SiteId, Family), IpAddr>,
}

impl NodeStreams {
    pub(super) fn new() -> Self {
        let limit =
            usize::try_from(descriptors::usable() / FILES_PARTS).map_or(BUDGET, |files| files.min(BUDGET));
        Self {
            by_site: HashMap::new(),
            budget: StreamBudget::new(limit, Instant::now()),
            slots: Arc::new(Semaphore::new(NODE_CONNECTIONS_MAX)),
            slots_by_org: HashMap::new(),
            tls_tunnels: HashMap::new(),
            sources: BTreeMap::new(),
        }
    }

    pub(super) fn of(&self, site: SiteId) -> Option<&SiteStreams> {
        self.by_site.get(&site)
    }

    pub(super) fn counters(&self, site: SiteId) -> Option<&StreamCounters> {
        self.of(site).map(|streams| &*streams.counters)
    }

    /// Ends the stream connections of a site.
    pub(super) fn remove(&mut self, site: SiteId) {
        self.by_site.remove(&site);
        for family in Family::ALL {
            self.sources.remove(&(site, family));
        }
    }

    fn record_source(&mut self, site: SiteId, source: IpAddr) {
        self.sources.insert((site, Family::of(source)), source.to_canonical());
    }

    /// Returns the connection for a new stream, as a function of [`path`] selects it.
    fn connection(
        &self,
        site: SiteId,
        class: FlowClass,
        select: fn(FlowClass, SiteLoad<'_>) -> Option<usize>,
    ) -> Option<Connection> {
        let streams = self.of(site).filter(|streams| !streams.is_stalled)?;
        let ready =
            streams.ready.iter().filter_map(|ready| Some((&ready.connection, ready.connection.load()?)));
        let (connections, loads): (Vec<_>, Vec<_>) = ready.unzip();
        let sessions = Arc::strong_count(&streams.sessions) - 1;
        let site = SiteLoad { loads: &loads, sessions, round_trip: streams.round_trip };
        Some(connections[select(class, site)?].clone())
    }
}

impl State {
    /// Returns whether WireGuard's datagrams travel in a WebSocket, because the site has no UDP.
    fn is_over_tls(&self, site: SiteId) -> bool {
        self.streams.tls_tunnels.contains_key(&site)
    }

    /// Returns whether the flows to a site use its stream connections.
    fn wants_streams(&self, site: SiteId) -> bool {
        let is_planned =
            self.sites.planned(site).is_some_and(|site| site.uses_streams || site.uses_http_streams);
        is_planned || self.is_over_tls(site)
    }

    /// Records a new TCP flow, which is a reason for a stream connection.
    pub(super) fn record_flow(
        &mut self,
        site: SiteId,
        class: FlowClass,
        guard: &mut FlowGuard,
        now: Instant,
    ) {
        if class == FlowClass::Session {
            guard.session = self.streams.of(site).map(|streams| Arc::clone(&streams.sessions));
        }
        if self.wants_streams(site) {
            self.liveness.count_for_streams(site, guard);
            self.streams.budget.record_flow(site, now);
        }
    }

    /// Records a probe of a site, and returns the number of stream connections that it can have.
    pub(super) fn grant_streams(&mut self, site: SiteId, now: Instant) -> usize {
        let flows = self.liveness.flows_for_streams(site);
        let ready = match self.streams.of(site) {
            Some(streams) if flows > 0 => &streams.ready[..],
            _ => &[],
        };
        let has_any = |test: fn(&Connection) -> bool| ready.iter().any(|ready| test(&ready.connection));
        let demand = Demand {
            wants_streams: self.wants_streams(site),
            is_over_tls: self.is_over_tls(site),
            flows,
            has_download: has_any(Connection::has_download),
            has_session: has_any(Connection::has_session),
        };
        if !self.liveness.is_alive(site) {
            self.streams.budget.record_new_tunnel(now);
        }
        self.streams.budget.grant(site, demand, now)
    }
}

/// Marks the tunnel of a site as one over TLS, until it is dropped.
pub(crate) struct TlsTunnel {
    layer: TunnelLayer,
    site: SiteId,
}

impl Drop for TlsTunnel {
    fn drop(&mut self) {
        let tunnels = &mut self.layer.0.state.lock().streams.tls_tunnels;
        if let Some(count @ 2..) = tunnels.remove(&self.site) {
            tunnels.insert(self.site, count - 1);
        }
    }
}

/// A connection that has completed its handshake.
struct ReadyConnection {
    connection: Connection,
    id: ConnectionId,
    /// Whether its last transport has no inner TLS.
    is_direct: bool,
    transports: mpsc::Sender<TransportIo>,
}

/// The stream connections of one site. Dropping it ends them.
pub(super) struct SiteStreams {
    /// Oldest first.
    ready: Vec<ReadyConnection>,
    slots: Arc<Semaphore>,
    /// For new transports of existing connections, if no other slot is free.
    resume_slots: Arc<Semaphore>,
    pub(super) counters: Arc<StreamCounters>,
    ended: CancellationToken,
    /// The guard of each session has a clone, also in WireGuard.
    sessions: Arc<()>,
    /// The shortest one at the start of a connection.
    round_trip: Duration,
    /// The received bytes at the last check, and when they have last changed.
    received: u64,
    received_at: Instant,
    is_stalled: bool,
}

impl SiteStreams {
    pub(super) fn connections(&self) -> usize {
        self.ready.len()
    }

    pub(super) fn direct_connections(&self) -> usize {
        self.ready.iter().filter(|ready| ready.is_direct).count()
    }

    /// Returns the connections that are not retired, or left over from an earlier connector.
    fn current(&self) -> impl Iterator<Item = &Connection> {
        self.ready.iter().map(|ready| &ready.connection).filter(|connection| connection.is_current())
    }

    fn check(&mut self, now: Instant) {
        let received = self.counters.received();
        let limit = slow_line::extend(STALLED_AFTER, self.counters.round_trip());
        if std::mem::replace(&mut self.received, received) != received || self.ready.is_empty() {
            self.received_at = now;
            self.is_stalled = false;
        } else if now - self.received_at >= limit {
            let is_late = self.current().any(|connection| connection.waited() >= limit);
            self.is_stalled |= is_late;
        }
    }
}

impl Drop for SiteStreams {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// The permission for one stream connection.
pub(crate) struct StreamSlot {
    layer: TunnelLayer,
    site: SiteId,
    key: TunnelKey,
    address: Ipv4Addr,
    counters: Arc<StreamCounters>,
    ended: CancellationToken,
    is_only_for_resuming: bool,
    _permits: Vec<OwnedSemaphorePermit>,
    _of_org: Option<Arc<()>>,
}

impl TunnelLayer {
    /// Returns the addresses from which connectors have last opened stream connections and tunnels over TLS.
    #[must_use]
    pub fn connector_addresses(&self) -> BTreeSet<IpAddr> {
        self.0.state.lock().streams.sources.values().copied().collect()
    }

    /// Records that the datagrams of a site arrive in a WebSocket from `source`.
    pub(crate) fn begin_tls_tunnel(&self, site: SiteId, source: IpAddr) -> TlsTunnel {
        let streams = &mut self.0.state.lock().streams;
        streams.record_source(site, source);
        *streams.tls_tunnels.entry(site).or_default() += 1;
        TlsTunnel { layer: self.clone(), site }
    }

    /// Returns a slot; none if the site has no tunnel here, or a limit is reached. `org` is none if it is the only one.
    pub(crate) fn admit_streams(
        &self,
        site: SiteId,
        org: Option<Slug>,
        source: IpAddr,
    ) -> Option<StreamSlot> {
        let mut state = self.0.state.lock();
        let peer = *state.sites.get(site)?;
        let key = peer.key?;
        let node = &mut state.streams;
        node.record_source(site, source);
        let of_org = org.map(|org| Arc::clone(node.slots_by_org.entry(org).or_default()));
        let is_excluded = node.slots.available_permits() <= RESERVED_CONNECTIONS
            && of_org.as_ref().is_some_and(|slots| Arc::strong_count(slots) > FEW_CONNECTIONS + 1);
        let streams = node.by_site.entry(site).or_insert_with(|| SiteStreams {
            ready: Vec::new(),
            resume_slots: Arc::new(Semaphore::new(CONNECTIONS)),
            slots: Arc::new(Semaphore::new(SITE_CONNECTIONS_MAX)),
            counters: Arc::default(),
            ended: self.0.closed.child_token(),
            sessions: Arc::default(),
            round_trip: Duration::MAX,
            received: 0,
            received_at: Instant::now(),
            is_stalled: false,
        });
        let acquire = |slots: &Arc<Semaphore>| Arc::clone(slots).try_acquire_owned().ok();
        let ordinary = if is_excluded { None } else { acquire(&streams.slots).zip(acquire(&node.slots)) };
        let is_only_for_resuming = ordinary.is_none();
        let permits = match ordinary {
            Some((of_site, of_node)) => vec![of_site, of_node],
            None if !streams.ready.is_empty() => {
                vec![acquire(&streams.resume_slots)?]
            }
            None => {
                // The slots of the site itself are free again when its broken connections have ended.
                if streams.slots.available_permits() > 0 {
                    LimitRefusal::at(Limit::StreamConnections).record();
                }
                return None;
            }
        };
        Some(StreamSlot {
            layer: self.clone(),
            site,
            key,
            address: peer.address,
            counters: Arc::clone(&streams.counters),
            ended: streams.ended.clone(),
            is_only_for_resuming,
            _permits: permits,
            _of_org: of_org,
        })
    }

    /// Returns the connection for a new flow; none if it should try WireGuard first.
    pub(super) fn first_connection(&self, site: SiteId, class: FlowClass) -> Option<Connection> {
        let state = self.0.state.lock();
        // Without UDP, two TCPs would react to the same congestion in WireGuard.
        let select = if state.is_over_tls(site) { path::select_any } else { path::select };
        state.wants_streams(site).then(|| state.streams.connection(site, class, select))?
    }

    /// Returns the connection for a flow that gets no response in WireGuard.
    pub(super) fn spare_connection(&self, site: SiteId, class: FlowClass) -> Option<Connection> {
        self.0.state.lock().streams.connection(site, class, path::select_any)
    }

    /// Updates [`TunnelLayer::stream_use`], and frees what is no longer used. Call it periodically.
    pub(super) fn report_streams(&self) {
        let now = Instant::now();
        let mut current = StreamUse::default();
        let mut state = self.0.state.lock();
        let State { streams: node, liveness, .. } = &mut *state;
        node.budget.expire(now);
        node.slots_by_org.retain(|_, slots| Arc::strong_count(slots) > 1);
        for (site, streams) in &mut node.by_site {
            streams.counters.set_round_trip(liveness.round_trip(*site));
            streams.check(now);
            if streams.is_stalled {
                current.stalled.insert(*site);
            } else {
                current.used.insert(*site, streams.current().count());
            }
        }
        current.used.retain(|site, count| *count > 0 && state.wants_streams(*site));
        drop(state);
        if *self.0.stream_use.borrow() != current {
            self.0.stream_use.send_replace(current);
        }
    }
}

impl StreamSlot {
    /// Runs a stream connection in the connection of an accepted WebSocket, or passes that to the one that it resumes.
    #[inline(never)]
    pub(crate) fn serve(self, connection: BoundConnection) -> BoxFuture<'static, Result<(), StreamError>> {
        // Without the box, the code is compiled with the caller, which can be optimised for size.
        Box::pin(async move {
            let ended = self.ended.run_until_cancelled(Box::pin(self.run(connection))).await;
            ended.unwrap_or(Err(StreamError::TunnelEnded))
        })
    }

    async fn run(&self, BoundConnection { io, binding }: BoundConnection) -> Result<(), StreamError> {
        let socket =
            WebSocketStream::from_raw_socket(io, protocol::Role::Server, Some(websocket_limits())).await;
        let socket = StreamSocket { socket, binding };
        let Transport { mut io, is_direct, has_compression } =
            Transport::accept(socket, &self.layer.0.secret, self.key, self.address).await?;
        // The connector sends its greeting as soon as it has the proofs of this node.
        let proved_at = Instant::now();
        let Greeting { id, resumes } = Greeting::receive(&mut io).await?;
        let round_trip = proved_at.elapsed();
        if resumes {
            return self.resume(id, io, is_direct).await;
        }
        if self.is_only_for_resuming {
            return Err(StreamError::TooMany);
        }
        let connection = Connection::new(Role::Node, Arc::clone(&self.counters));
        if has_compression {
            connection.allow_compression();
        }
        let (transports, replacements) = mpsc::channel(1);

        let new = ReadyConnection { connection: connection.clone(), id, is_direct, transports };
        self.change(|streams| {
            streams.round_trip = streams.round_trip.min(round_trip);
            // The connector might have been restarted during an outage, and then the others would only delay flows.
            streams.ready.iter().for_each(|other| other.connection.doubt());
            streams.ready.push(new);
        });
        // The table refuses streams from a connector before this is called.
        let ended = streams::drive(io, connection.clone(), replacements, |_, _| {}).await;
        self.change(|streams| streams.ready.retain(|other| !other.connection.is_same(&connection)));
        ended
    }

    async fn resume(
        &self,
        id: ConnectionId,
        mut io: TransportIo,
        is_direct: bool,
    ) -> Result<(), StreamError> {
        let known = self.change(|streams| {
            let resumed = streams.ready.iter_mut().find(|ready| ready.id == id)?;
            resumed.is_direct = is_direct;
            Some(resumed.transports.clone())
        });
        match known.flatten() {
            Some(transports) => transports.send(io).await.map_err(|_| StreamError::Forgotten),
            None => streams::refuse(&mut io).await,
        }
    }

    /// Changes the connections of the site, unless the tunnel has ended. It might have another key by now.
    fn change<T>(&self, change: impl FnOnce(&mut SiteStreams) -> T) -> Option<T> {
        let mut state = self.layer.0.state.lock();
        if self.ended.is_cancelled() {
            return None;
        }
        Some(change(state.streams.by_site.get_mut(&self.site)?))
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        Epoch, NodeId, Revision,
        plan::{SiteTunnel, TunnelPlan},
    };
    use pangolin_test_support::HANG_LIMIT;
    use tokio::time::timeout;

    use super::*;
    use crate::{
        BackendChoice, DEFAULT_MTU, SecretKey, TunnelConfig,
        site::{SiteBackend, SiteNode, SiteTunnels},
    };

    const SITE: SiteId = SiteId(9);
    const NODE_ADDRESS: Ipv4Addr = Ipv4Addr::new(100, 90, 0, 1);
    const SITE_ADDRESS: Ipv4Addr = Ipv4Addr::new(100, 90, 1, 9);
    const PORT: u16 = 7;

    #[tokio::test]
    async fn a_dial_uses_wireguard_if_its_stream_connection_does_not_respond() {
        let [node_key, site_key] = [(); 2].map(|()| SecretKey::generate());
        let network = "100.90.0.0/16".parse().unwrap();
        let config = TunnelConfig {
            listen: "127.0.0.1:0".parse().unwrap(),
            more_addresses: Vec::new(),
            key: node_key.clone(),
            backend: BackendChoice::InProcess,
            interface: String::new(),
            mtu: DEFAULT_MTU,
        };
        let (layer, task) = TunnelLayer::open(config, NODE_ADDRESS, network).await.unwrap();
        tokio::spawn(task.run(CancellationToken::new()));
        let tunnel = SiteTunnel {
            site: SITE,
            address: SITE_ADDRESS,
            key: Some(site_key.public()),
            multi_homed: true,
            offers: Vec::new(),
            epoch: Epoch(1),
            config_version: 1,
            targets: Vec::new(),
            networks: Vec::new(),
            published: Vec::new(),
            uses_streams: false,
            uses_http_streams: true,
        };
        let plan = TunnelPlan {
            address: Some(NODE_ADDRESS),
            network: Some(network),
            sites: [(SITE, tunnel)].into(),
            nodes: BTreeMap::new(),
        };
        layer.apply(Revision { lineage: 1, index: 1 }, &plan).await.unwrap();
        let (site, task) =
            SiteTunnels::open(site_key, SITE_ADDRESS, DEFAULT_MTU, &SiteBackend::InProcess).await.unwrap();
        tokio::spawn(task.run(CancellationToken::new()));
        site.listen(BTreeSet::from([PORT]), BTreeSet::new());
        let endpoint = layer.listen_address();
        site.set_nodes(vec![SiteNode {
            node: NodeId(1),
            endpoint,
            key: node_key.public(),
            address: NODE_ADDRESS,
        }]);
        let mut seen = layer.seen();
        let alive = seen.wait_for(|seen| seen.get(&SITE).is_some_and(|seen| seen.alive));
        timeout(HANG_LIMIT, alive).await.unwrap().unwrap();

        // Without a driver, it is like a connection that is broken without notice.
        let broken = Connection::new(Role::Node, Arc::default());
        let unused = ReadyConnection {
            connection: broken.clone(),
            id: ConnectionId::random(),
            is_direct: false,
            transports: mpsc::channel(1).0,
        };
        layer.admit_streams(SITE, None, endpoint.ip()).unwrap().change(|streams| streams.ready.push(unused));
        assert!(layer.dial_tcp(SITE, PORT, HANG_LIMIT).await.is_ok());
        assert!(broken.load().is_none(), "the dial has tried it first");
    }
}
