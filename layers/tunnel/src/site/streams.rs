//! Accepts the streams that nodes open in stream connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use pangolin_core::{NodeId, model::observation::Reachability};
use pangolin_host::{stream::ByteStream as _, task};
use pangolin_http::Backoff;
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{FlowKind, SiteFlow, SiteNode, SiteTunnels};
use crate::{
    key::SecretKey,
    stream::TunnelStream,
    streams::{
        self, Connection, ConnectionId, Greeting, Role, Stream, StreamCounters, StreamError, StreamSocket,
        Transport, TransportIo,
    },
};

/// The pause between two attempts to open a transport for a connection that waits.
const RESUME_RETRY: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(2) };
/// Most streams that wait for [`SiteTunnels::accept`], like the backlog of a listener. Further ones are refused.
const BACKLOG: usize = 4096;
/// How long the port at the beginning of a flow can take. The node sends it at once, but a slow line might lose it.
const NAMED_PORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The counters of each node. They show that a node is alive while its responses to probes are late.
pub(super) type CountersByNode = Arc<Mutex<BTreeMap<NodeId, Arc<StreamCounters>>>>;

/// Opens further WebSockets to the edge of one node.
pub trait OpenWebSocket: Send + Sync {
    /// Returns none if that fails.
    fn open(&self) -> BoxFuture<'_, Option<StreamSocket>>;
}

/// What the stream connections of a site share.
pub(super) struct StreamListener {
    key: SecretKey,
    /// The tunnel address of the site.
    address: Ipv4Addr,
    counters: CountersByNode,
    pub(super) ports: Mutex<BTreeSet<u16>>,
    /// Changes when a transport has failed. The cause is usually the line, so all connections then test theirs.
    failures: watch::Sender<()>,
    sender: mpsc::Sender<SiteFlow>,
    accepted: tokio::sync::Mutex<mpsc::Receiver<SiteFlow>>,
}

impl StreamListener {
    pub(super) fn new(key: SecretKey, address: Ipv4Addr, counters: CountersByNode) -> Self {
        let (sender, accepted) = mpsc::channel(BACKLOG);
        Self {
            key,
            address,
            counters,
            ports: Mutex::default(),
            failures: watch::Sender::default(),
            sender,
            accepted: accepted.into(),
        }
    }

    pub(super) async fn next(&self) -> Option<SiteFlow> {
        self.accepted.lock().await.recv().await
    }

    async fn start_transport(
        &self,
        socket: StreamSocket,
        node: SiteNode,
        greeting: Greeting,
    ) -> Result<Transport, StreamError> {
        let mut transport = Transport::connect(socket, &self.key, node.key, self.address).await?;
        greeting.send(&mut transport.io).await?;
        Ok(transport)
    }

    /// Accepts a stream if its port is open. Otherwise it is dropped, which refuses it.
    fn offer(&self, from: SocketAddr, port: u16, stream: Stream) {
        let is_open = self.ports.lock().contains(&port);
        if is_open && let Ok(place) = self.sender.try_reserve() {
            stream.accept();
            place.send(SiteFlow::new(from, port, FlowKind::Tcp(TunnelStream::stream(stream))));
        }
    }

    /// Reads the port with which a flow to [`crate::reached::REACHED_PORT`] begins, and queues the flow again if that port is open.
    pub(super) async fn offer_at_named_port(self: Arc<Self>, from: SocketAddr, mut stream: TunnelStream) {
        if let Ok(Ok(port)) = timeout(NAMED_PORT_TIMEOUT, stream.read_u16()).await
            && self.ports.lock().contains(&port)
            && let Ok(place) = self.sender.try_reserve()
        {
            place.send(SiteFlow { from, port, kind: FlowKind::Tcp(stream), needs_report: true });
        } else {
            stream.reset();
        }
    }
}

impl SiteTunnels {
    /// Starts a stream connection in a WebSocket to `node`, and returns a future for its end. Its streams arrive at
    /// [`Self::accept`]. If the WebSocket fails, it continues in one from `opener`. After `retire` is cancelled, it ends with the
    /// last stream. Dropping the future resets the streams.
    ///
    /// # Errors
    /// The handshake fails, for example because the other side does not have the key of the node.
    pub async fn start_streams(
        &self,
        socket: StreamSocket,
        node: SiteNode,
        opener: Arc<dyn OpenWebSocket>,
        retire: CancellationToken,
    ) -> Result<BoxFuture<'static, Result<(), StreamError>>, StreamError> {
        let greeting = Greeting { id: ConnectionId::random(), resumes: false };
        let Transport { io, .. } = self.streams.start_transport(socket, node, greeting).await?;
        let counters = Arc::clone(self.streams.counters.lock().entry(node.node).or_default());
        let connection = Connection::new(Role::Connector, counters);
        let listener = Arc::clone(&self.streams);
        let from = SocketAddr::from((node.address, 0));
        let accept = move |port: u16, stream: Stream| listener.offer(from, port, stream);
        let (transports, replacements) = mpsc::channel(1);
        // The driver has its own task, because `select!` would poll the other futures at each frame.
        let driver =
            AbortOnDropHandle::new(task::spawn(streams::drive(io, connection.clone(), replacements, accept)));
        let keeper =
            TransportKeeper { tunnels: self.clone(), connection, greeting, node, opener, transports };
        Ok(Box::pin(async move {
            let retired = async {
                retire.cancelled().await;
                keeper.connection.retire();
                pending::<Infallible>().await
            };
            tokio::select! {
                ended = driver => ended.unwrap_or(Err(StreamError::Closed)),
                never = retired => match never {},
                never = keeper.replace_transports() => match never {},
                never = keeper.test_after_failures() => match never {},
            }
        }))
    }

    /// Returns how many stream connections each node grants. During an outage, its last number stays.
    #[must_use]
    pub fn granted_streams(&self) -> watch::Receiver<BTreeMap<NodeId, usize>> {
        self.granted_streams.clone()
    }

    /// Returns the number of stream connections to a node that respond.
    #[must_use]
    pub fn stream_connections(&self, node: NodeId) -> usize {
        self.streams.counters.lock().get(&node).map_or(0, |counters| counters.working())
    }
}

/// Keeps a working transport for one connection.
struct TransportKeeper {
    tunnels: SiteTunnels,
    connection: Connection,
    /// That of the first transport.
    greeting: Greeting,
    node: SiteNode,
    opener: Arc<dyn OpenWebSocket>,
    transports: mpsc::Sender<TransportIo>,
}

impl TransportKeeper {
    /// The old transport continues meanwhile. If it was only slow, the new one is not needed.
    async fn replace_transports(&self) -> Infallible {
        loop {
            self.connection.wants_transport().await;
            self.tunnels.streams.failures.send_replace(());
            tokio::select! {
                () = self.connection.works() => {}
                transport = Box::pin(self.open()) => if self.connection.offer_transport() {
                    tracing::debug!(node = %self.node.node, "resuming a stream connection");
                    // If the driver has ended, so does this future.
                    let _ = self.transports.send(transport.io).await;
                }
            }
        }
    }

    async fn open(&self) -> Transport {
        let greeting = Greeting { resumes: true, ..self.greeting };
        let mut failures = 0_u32;
        loop {
            if !self.connection.is_in_use() {
                self.wait_for_tunnel().await;
            }
            if let Some(socket) = self.opener.open().await
                && let Ok(transport) = self.tunnels.streams.start_transport(socket, self.node, greeting).await
            {
                return transport;
            }
            sleep(RESUME_RETRY.doubled(failures).mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Waits for the return of a dead tunnel, and then for the old transport. Its node might only have been busy, and new
    /// transports for all its idle sites would keep it so.
    async fn wait_for_tunnel(&self) {
        let is_alive = |paths: &BTreeMap<NodeId, Reachability>| {
            paths.get(&self.node.node).is_some_and(|seen| seen.alive)
        };
        let mut paths = self.tunnels.paths();
        if !is_alive(&paths.borrow()) {
            // The channel closes only when the tunnels end, which also ends this connection.
            let _ = paths.wait_for(is_alive).await;
            sleep(self.connection.late_after()).await;
        }
    }

    /// Without streams, a connection would notice a new address only at its next keepalive.
    async fn test_after_failures(&self) -> Infallible {
        let mut failures = self.tunnels.streams.failures.subscribe();
        let mut paths = self.tunnels.paths();
        loop {
            tokio::select! {
                Ok(()) = failures.changed() => {}
                Ok(()) = paths.changed() => {}
            }
            self.connection.ping();
        }
    }
}
