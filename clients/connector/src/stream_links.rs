//! Keeps as many stream connections to each node as that node grants. While there is none, flows use WireGuard.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pangolin_core::{NodeId, model::record::TunnelKey};
use pangolin_host::task;
use pangolin_http::Backoff;
use pangolin_tunnel::{
    site::{OpenWebSocket, SiteNode, SiteTunnels},
    streams::StreamSocket,
};
use tokio::{
    sync::Mutex,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    access::Access,
    sign_in::{SignInError, SignedIn},
};

/// A sign-in is used for further WebSockets for this time. Its token is valid for five minutes.
const SIGN_IN_LIFETIME: Duration = Duration::from_secs(120);
/// A connection that ends earlier counts as a failure. A reverse proxy can close it right after the handshake.
const STABLE_AFTER: Duration = Duration::from_secs(2);
/// The pause before connections are opened again. A reverse proxy can refuse each attempt.
const RETRY: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(300) };

/// The stream connections to all nodes. Dropping it resets their streams.
pub(crate) struct StreamLinks {
    access: Arc<Access>,
    tunnels: SiteTunnels,
    nodes: BTreeMap<NodeId, NodeLinks>,
}

/// A change of this replaces the connections.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Route {
    /// The address of the node's edge.
    control: SocketAddr,
    uses_proxy: bool,
}

struct NodeLinks {
    key: TunnelKey,
    /// The route of the current connections; none if the address of the edge is not known.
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

    /// Follows the nodes and their addresses. `control` returns that of the edge of a node.
    /// While a tunnel is dead, nothing changes, so that its connections can continue after an outage.
    pub(crate) fn update(
        &mut self,
        nodes: &[SiteNode],
        is_alive: impl Fn(NodeId) -> bool,
        control: impl Fn(NodeId) -> Option<SocketAddr>,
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
            let route = control(node.node).map(|control| Route { control, uses_proxy });
            if std::mem::replace(&mut links.route, route) == route {
                continue;
            }
            drop(links.retire.take());
            let Some(Route { control, .. }) = route else { continue };
            let access = Arc::clone(&self.access);
            let task = LinkTask {
                opener: Arc::new(Opener { access, node: node.node, control, last: Mutex::default() }),
                tunnels: self.tunnels.clone(),
                node: *node,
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

/// Keeps the connections to one node until they are retired.
struct LinkTask {
    opener: Arc<Opener>,
    tunnels: SiteTunnels,
    node: SiteNode,
    retire: CancellationToken,
}

/// A connection that is not retired. Dropping it retires it.
struct OpenConnection {
    task: AbortHandle,
    _retire: DropGuard,
}

/// How a connection has ended.
enum Ending {
    Retired,
    /// It has failed after [`STABLE_AFTER`].
    Lost,
    /// It has failed before that, or was never opened.
    Refused,
}

/// When the next connection can be opened. Only one that has worked shortens the pauses again, not the return of the tunnel:
/// a busy node loses probes, and must not get further attempts for that.
struct Retry {
    failures: u32,
    not_before: Instant,
    /// When a connection was last opened, unless one has failed since.
    opened_at: Option<Instant>,
}

impl Retry {
    fn record(&mut self, ending: &Ending) {
        let has_worked = match ending {
            Ending::Retired => return,
            Ending::Lost => true,
            Ending::Refused => self.opened_at.is_some_and(|at| at.elapsed() >= STABLE_AFTER),
        };
        if has_worked {
            self.failures = 0;
        }
        self.opened_at = None;
        let pause = RETRY.doubled(self.failures).mul_f64(0.5 + rand::random::<f64>() / 2.0);
        self.not_before = Instant::now() + pause;
        self.failures = self.failures.saturating_add(1);
    }
}

impl LinkTask {
    async fn run(self) {
        let mut running = JoinSet::new();
        self.retire.run_until_cancelled(Box::pin(self.keep_open(&mut running))).await;
        while running.join_next().await.is_some() {}
    }

    async fn keep_open(&self, running: &mut JoinSet<Ending>) {
        let node = self.node.node;
        let mut paths = self.tunnels.paths();
        let mut grants = self.tunnels.granted_streams();
        let mut open: Vec<OpenConnection> = Vec::new();
        let mut retry = Retry { failures: 0, not_before: Instant::now(), opened_at: None };
        loop {
            let granted = grants.borrow_and_update().get(&node).copied().unwrap_or(0);
            let is_alive = paths.borrow_and_update().get(&node).is_some_and(|seen| seen.alive);
            open.retain(|connection| !connection.task.is_finished());
            open.truncate(granted);
            tokio::select! {
                // The end of a connection is first, because it moves the time of the next one.
                biased;
                Some(ending) = running.join_next() => retry.record(&ending.unwrap_or(Ending::Refused)),
                () = sleep_until(retry.not_before), if is_alive && open.len() < granted => {
                    match Box::pin(self.open(running)).await {
                        Some(connection) => {
                            open.push(connection);
                            retry.opened_at = Some(Instant::now());
                        }
                        None => retry.record(&Ending::Refused),
                    }
                    if open.len() == granted {
                        tracing::info!(%node, count = granted, "stream connections opened");
                    }
                }
                Ok(()) = grants.changed() => {}
                changed = paths.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    async fn open(&self, running: &mut JoinSet<Ending>) -> Option<OpenConnection> {
        let node = self.node.node;
        let socket = self.opener.open().await?;
        let opener = Arc::clone(&self.opener);
        let retire = CancellationToken::new();
        let started = self.tunnels.start_streams(socket, self.node, opener, retire.clone()).await;
        let connection = started
            .inspect_err(|error| tracing::debug!(%node, %error, "failed to start a stream connection"))
            .ok()?;
        let opened_at = Instant::now();
        let task = running.spawn(task::boxed(async move {
            let Err(error) = connection.await else { return Ending::Retired };
            tracing::info!(%node, %error, "stream connection closed");
            if opened_at.elapsed() >= STABLE_AFTER { Ending::Lost } else { Ending::Refused }
        }));
        Some(OpenConnection { task, _retire: retire.drop_guard() })
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_connection_that_has_worked_shortens_the_pauses() {
    for (open_for, is_shortened) in
        [(None, false), (Some(STABLE_AFTER / 2), false), (Some(STABLE_AFTER), true)]
    {
        let mut retry = Retry { failures: 10, not_before: Instant::now(), opened_at: None };
        if let Some(time) = open_for {
            retry.opened_at = Some(Instant::now());
            tokio::time::sleep(time).await;
        }
        retry.record(&Ending::Refused);
        assert_eq!(retry.not_before <= Instant::now() + RETRY.first, is_shortened, "{open_for:?}");
    }
}
