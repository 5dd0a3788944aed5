//! The stream connections of the sites. They end with the tunnel whose keys they have proved.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use pangolin_core::{SiteId, Slug, model::record::TunnelKey};
use pangolin_host::refusals::{Limit, LimitRefusal};
use pangolin_http::BoundConnection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_tungstenite::{WebSocketStream, tungstenite::protocol};
use tokio_util::sync::CancellationToken;

use super::{State, TunnelLayer};
use crate::slow_line;
use crate::streams::{
    self, CONNECTIONS, CarriedFlows, Connection, ConnectionId, FlowClass, Greeting, Role, StreamCounters,
    StreamError, StreamSocket, Transport, TransportIo, websocket_limits,
};

/// Most stream connections of one site, including those that are starting, retired, or broken without notice.
const SITE_CONNECTIONS_MAX: usize = 4 * CONNECTIONS;
/// Most stream connections of all sites. Each needs a socket, and about 300 kB after a long transfer.
pub(super) const NODE_CONNECTIONS_MAX: usize = 4096;
/// Connections only for requests are refused if the node has this many. The others are for sites that have no UDP, or their own setting.
const REQUEST_CONNECTIONS_MAX: usize = 2048;
/// The last ones are only for organisations with few, so that one can't exclude the others.
const RESERVED_CONNECTIONS: usize = 1024;
const FEW_CONNECTIONS: usize = 128;
/// If a connection waits for a response, and no connection of its site receives anything for this time, TCP is probably blocked.
/// A connector needs less to open another transport.
const STALLED_AFTER: Duration = Duration::from_secs(4);

/// Which sites use streams.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamUse {
    /// The sites whose new TCP connections use streams.
    pub used: BTreeSet<SiteId>,
    /// Those whose stream connections have stopped responding, so that new connections use WireGuard.
    pub stalled: BTreeSet<SiteId>,
}

/// A connection that has completed its handshake.
struct ReadyConnection {
    connection: Connection,
    id: ConnectionId,
    flows: CarriedFlows,
    /// Whether its last transport has no inner TLS.
    is_direct: bool,
    transports: mpsc::Sender<Box<dyn TransportIo>>,
}

/// The stream connections of one site. Dropping it ends them.
pub(super) struct SiteStreams {
    /// Oldest first.
    ready: Vec<ReadyConnection>,
    org: Option<Slug>,
    slots: Arc<Semaphore>,
    /// For new transports of existing connections, if no other slot is free.
    resume_slots: Arc<Semaphore>,
    pub(super) counters: Arc<StreamCounters>,
    ended: CancellationToken,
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

    fn check(&mut self, now: Instant) {
        let received = self.counters.received();
        let limit = slow_line::extend(STALLED_AFTER, self.counters.round_trip());
        if std::mem::replace(&mut self.received, received) != received || self.ready.is_empty() {
            self.received_at = now;
            self.is_stalled = false;
        } else if now - self.received_at >= limit {
            self.is_stalled |= self.ready.iter().any(|ready| ready.connection.waited() >= limit);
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
}

impl TunnelLayer {
    /// Returns a slot; none if the site has no tunnel here, or a limit is reached. `org` is none if it is the only one.
    pub(crate) fn admit_streams(&self, site: SiteId, org: Option<Slug>) -> Option<StreamSlot> {
        let mut state = self.0.state.lock();
        let used_by_org = || -> usize {
            let own = state.streams.values().filter(|streams| streams.org == org);
            own.map(|streams| SITE_CONNECTIONS_MAX - streams.slots.available_permits()).sum()
        };
        let is_excluded = org.is_some()
            && self.0.stream_slots.available_permits() <= RESERVED_CONNECTIONS
            && used_by_org() >= FEW_CONNECTIONS;
        let peer = *state.sites.get(site)?;
        let key = peer.key?;
        let streams = state.streams.entry(site).or_insert_with(|| SiteStreams {
            ready: Vec::new(),
            org: None,
            resume_slots: Arc::new(Semaphore::new(CONNECTIONS)),
            slots: Arc::new(Semaphore::new(SITE_CONNECTIONS_MAX)),
            counters: Arc::default(),
            ended: self.0.closed.child_token(),
            received: 0,
            received_at: Instant::now(),
            is_stalled: false,
        });
        streams.org = org;
        let acquire = |slots: &Arc<Semaphore>| Arc::clone(slots).try_acquire_owned().ok();
        let ordinary =
            if is_excluded { None } else { acquire(&streams.slots).zip(acquire(&self.0.stream_slots)) };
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
        })
    }

    /// Returns the connection for a new stream, if one is ready. The connector has replaced all but the newest ones.
    pub(super) fn stream_connection(&self, site: SiteId, class: FlowClass) -> Option<Connection> {
        let state = self.0.state.lock();
        let streams = state.streams.get(&site).filter(|streams| !streams.is_stalled)?;
        let newest = streams.ready.iter().rev().take(CONNECTIONS);
        let suitable = newest.filter(|ready| ready.flows.includes(class)).map(|ready| &ready.connection);
        let ready = suitable.filter_map(|connection| Some((connection.load(class)?, connection)));
        ready.min_by_key(|(load, _)| *load).map(|(_, connection)| connection.clone())
    }

    /// Updates [`TunnelLayer::stream_use`]. Call it periodically.
    pub(super) fn report_streams(&self) {
        let now = Instant::now();
        let mut current = StreamUse::default();
        let mut state = self.0.state.lock();
        let State { streams: by_site, liveness, .. } = &mut *state;
        for (site, streams) in by_site {
            streams.counters.set_round_trip(liveness.round_trip(*site));
            streams.check(now);
            if streams.is_stalled {
                current.stalled.insert(*site);
            } else if !streams.ready.iter().all(|ready| ready.connection.is_retired()) {
                current.used.insert(*site);
            }
        }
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
        let Transport { mut io, is_direct } =
            Transport::accept(socket, &self.layer.0.secret, self.key, self.address).await?;
        let Greeting { id, resumes, flows } = Greeting::receive(&mut io).await?;
        if resumes {
            return self.resume(id, io, is_direct).await;
        }
        let used = NODE_CONNECTIONS_MAX - self.layer.0.stream_slots.available_permits();
        if self.is_only_for_resuming || (flows == CarriedFlows::Requests && used > REQUEST_CONNECTIONS_MAX) {
            if used > REQUEST_CONNECTIONS_MAX {
                LimitRefusal::at(Limit::StreamConnections).record();
            }
            return Err(StreamError::TooMany);
        }
        let connection = Connection::new(Role::Node, Arc::clone(&self.counters));
        let (transports, replacements) = mpsc::channel(1);

        let new = ReadyConnection { connection: connection.clone(), id, flows, is_direct, transports };
        self.change(|ready| ready.push(new));
        // The table refuses streams from a connector before this is called.
        let ended = streams::drive(io, connection.clone(), replacements, |_, _| {}).await;
        self.change(|ready| ready.retain(|other| !other.connection.is_same(&connection)));
        ended
    }

    async fn resume(
        &self,
        id: ConnectionId,
        mut io: Box<dyn TransportIo>,
        is_direct: bool,
    ) -> Result<(), StreamError> {
        let known = self.change(|ready| {
            let resumed = ready.iter_mut().find(|ready| ready.id == id)?;
            resumed.is_direct = is_direct;
            Some(resumed.transports.clone())
        });
        match known.flatten() {
            Some(transports) => transports.send(io).await.map_err(|_| StreamError::Forgotten),
            None => streams::refuse(&mut io).await,
        }
    }

    /// Changes the ready connections of the site, unless the tunnel has ended. It might have another key by now.
    fn change<T>(&self, change: impl FnOnce(&mut Vec<ReadyConnection>) -> T) -> Option<T> {
        let mut state = self.layer.0.state.lock();
        if self.ended.is_cancelled() {
            return None;
        }
        Some(change(&mut state.streams.get_mut(&self.site)?.ready))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
            uses_http_streams: false,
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
            flows: CarriedFlows::All,
            is_direct: false,
            transports: mpsc::channel(1).0,
        };
        layer.admit_streams(SITE, None).unwrap().change(|ready| ready.push(unused));
        assert!(layer.dial_tcp(SITE, PORT, HANG_LIMIT).await.is_ok());
        assert!(broken.load(FlowClass::Requests).is_none(), "the dial has tried it first");
    }
}
