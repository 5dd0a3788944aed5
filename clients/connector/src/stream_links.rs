//! Keeps the stream connections to the nodes, in which TCP flows need no packets. While there is none, flows use WireGuard.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pangolin_core::{NodeId, model::record::TunnelKey};
use pangolin_host::task;
use pangolin_http::Backoff;
use pangolin_tunnel::{
    site::{OpenWebSocket, SiteNode, SiteTunnels},
    streams::{CONNECTIONS, CarriedFlows, StreamSocket},
};
use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    access::Access,
    sign_in::{SignInError, SignedIn},
};

/// A sign-in is used for further WebSockets for this time. Its token is valid for five minutes.
const SIGN_IN_LIFETIME: Duration = Duration::from_secs(120);
/// A connection that ends earlier counts as a failure. A node at its limit closes it right after the handshake.
const STABLE_AFTER: Duration = Duration::from_secs(2);
/// The pause before connections are opened again. A reverse proxy can refuse each attempt.
const RETRY: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(300) };

/// The stream connections to all nodes. Dropping it resets their streams.
pub(crate) struct StreamLinks {
    access: Arc<Access>,
    tunnels: SiteTunnels,
    nodes: BTreeMap<NodeId, NodeLinks>,
}

/// The stream connections that a tunnel should have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct WantedStreams {
    /// The address of the node's edge.
    pub(crate) control: SocketAddr,
    pub(crate) flows: CarriedFlows,
}

/// A change of this replaces the connections.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Route {
    wanted: WantedStreams,
    uses_proxy: bool,
}

struct NodeLinks {
    key: TunnelKey,
    /// The route of the current connections; none if no streams are wanted.
    route: Option<Route>,
    /// Dropping it retires the current connections. Their streams continue.
    retire: Option<DropGuard>,
    /// The tasks of the current and the retired connections.
    tasks: JoinSet<()>,
}

impl StreamLinks {
    pub(crate) fn new(access: Arc<Access>, tunnels: SiteTunnels) -> Self {
        Self { access, tunnels, nodes: BTreeMap::new() }
    }

    /// Returns the number of connections to a node that respond.
    pub(crate) fn connections(&self, node: NodeId) -> usize {
        self.tunnels.stream_connections(node)
    }

    /// Opens and retires connections. `wanted` returns `None` if a tunnel should use no streams.
    /// While a tunnel is dead, nothing changes, so that its connections can continue after an outage.
    pub(crate) fn update(
        &mut self,
        nodes: &[SiteNode],
        is_alive: impl Fn(NodeId) -> bool,
        wanted: impl Fn(NodeId) -> Option<WantedStreams>,
    ) {
        self.nodes.retain(|id, links| nodes.iter().any(|node| node.node == *id && node.key == links.key));
        let uses_proxy = *self.access.uses_proxy.borrow();
        for node in nodes.iter().filter(|node| is_alive(node.node)) {
            let links = self.nodes.entry(node.node).or_insert_with(|| NodeLinks {
                key: node.key,
                route: None,
                retire: None,
                tasks: JoinSet::new(),
            });
            while links.tasks.try_join_next().is_some() {}
            let route = wanted(node.node).map(|wanted| Route { wanted, uses_proxy });
            if std::mem::replace(&mut links.route, route) == route {
                continue;
            }
            drop(links.retire.take());
            let Some(Route { wanted: WantedStreams { control, flows }, .. }) = route else { continue };
            let access = Arc::clone(&self.access);
            let task = LinkTask {
                opener: Arc::new(Opener { access, node: node.node, control, last: Mutex::default() }),
                tunnels: self.tunnels.clone(),
                node: *node,
                flows,
                retire: CancellationToken::new(),
            };
            links.retire = Some(task.retire.clone().drop_guard());
            links.tasks.spawn(task::boxed(task.run()));
        }
    }
}

/// Opens the WebSockets to one node.
struct Opener {
    access: Arc<Access>,
    node: NodeId,
    control: SocketAddr,
    /// The last sign-in that has worked, and its time.
    last: Mutex<Option<(Arc<SignedIn>, Instant)>>,
}

impl Opener {
    /// Connections that need a WebSocket at the same time share one sign-in.
    async fn sign_in(&self) -> Option<Arc<SignedIn>> {
        let mut last = self.last.lock().await;
        last.take_if(|(_, at)| at.elapsed() >= SIGN_IN_LIFETIME);
        for server in self.access.servers_of(self.node, self.control) {
            if last.is_some() {
                break;
            }
            match Box::pin(self.access.sign_in(&server)).await {
                Ok(signed_in) => *last = Some((Arc::new(signed_in), Instant::now())),
                Err(error) => log_failure(&server, &error),
            }
        }
        last.as_ref().map(|(signed_in, _)| Arc::clone(signed_in))
    }
}

impl OpenWebSocket for Opener {
    fn open(&self) -> BoxFuture<'_, Option<StreamSocket>> {
        Box::pin(async move {
            let signed_in = self.sign_in().await?;
            let opened = signed_in.open_streams(&self.access.tls).await;
            if let Err(error) = &opened {
                log_failure(&signed_in.server, error);
                self.last.lock().await.take_if(|(last, _)| Arc::ptr_eq(last, &signed_in));
            }
            opened.ok()
        })
    }
}

fn log_failure(server: &impl std::fmt::Display, error: &SignInError) {
    tracing::debug!(endpoint = %server, %error, "failed to open a stream connection");
}

/// Keeps [`CONNECTIONS`] connections to one node until they are retired.
struct LinkTask {
    opener: Arc<Opener>,
    tunnels: SiteTunnels,
    node: SiteNode,
    flows: CarriedFlows,
    retire: CancellationToken,
}

impl LinkTask {
    async fn run(self) {
        let mut running = JoinSet::new();
        self.retire.run_until_cancelled(Box::pin(self.keep_open(&mut running))).await;
        while running.join_next().await.is_some() {}
    }

    async fn keep_open(&self, running: &mut JoinSet<()>) {
        let mut failures = 0_u32;
        let mut paths = self.tunnels.paths();
        let node = self.node.node;
        loop {
            if !paths.borrow().get(&node).is_some_and(|seen| seen.alive) {
                if paths.wait_for(|paths| paths.get(&node).is_some_and(|seen| seen.alive)).await.is_err() {
                    return;
                }
                failures = 0;
            }
            while running.try_join_next().is_some() {}
            Box::pin(self.open_missing(running)).await;
            if running.len() == CONNECTIONS {
                tracing::info!(%node, "stream connections opened");
                let opened_at = Instant::now();
                running.join_next().await;
                if opened_at.elapsed() >= STABLE_AFTER {
                    failures = 0;
                }
            }
            sleep(RETRY.doubled(failures).mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            failures = failures.saturating_add(1);
        }
    }

    async fn open_missing(&self, running: &mut JoinSet<()>) {
        let node = self.node.node;
        while running.len() < CONNECTIONS
            && let Some(socket) = self.opener.open().await
        {
            let opener = Arc::clone(&self.opener);
            let connection = match self
                .tunnels
                .start_streams(socket, self.node, self.flows, opener, self.retire.clone())
                .await
            {
                Ok(connection) => connection,
                Err(error) => {
                    return tracing::debug!(%node, %error, "failed to start a stream connection");
                }
            };
            running.spawn(task::boxed(async move {
                if let Err(error) = connection.await {
                    tracing::info!(%node, %error, "stream connection closed");
                }
            }));
        }
    }
}
