//! The edge: binding, start, plans and shutdown.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use http::HeaderValue;
use pangolin_core::{
    NodeId, Revision, SiteId, TargetId,
    model::{Der, observation::TargetHealth, traffic::PortKind},
    plan::{EdgePlan, Verification},
};
use pangolin_host::{arrivals::Arrivals, clock::next_beat, stalls::StallLimiter, task};
use pangolin_peer::keys::IssuedCertificate;
use parking_lot::Mutex;
use rustls::{ServerConfig, server::NoServerSessionStorage};
use socket2::Socket;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use zeroize::Zeroizing;

use crate::{
    accept::{self, Scheme},
    access::{
        cluster_rate::ClusterRates,
        open::{self, OpenRequests},
        rate::RateLimits,
    },
    admission::ClientAdmission,
    balance::TargetCondition,
    bans::Bans,
    certificates::{LoadedCertificates, OpenKey, parse_key_pair},
    compression::Compressors,
    config::EdgeConfig,
    context::EdgeContext,
    copies::Copies,
    counters::EdgeCounters,
    dial::{BoxedIo, Dialer, TargetError},
    error::{EdgeError, EdgeProblem, KeyPairError},
    floating::FloatingListeners,
    gate::Gate,
    http3::{self, Http3},
    listen,
    local_service::LocalService,
    pool::TargetLimits,
    pool::TargetProblem,
    ports::{
        OpenPorts,
        foreign::{self, ForeignPorts},
    },
    probe::{ProbeHistory, ProbeRequest, ProbeResult, probe_pool},
    proofs::{Proof, Proofs},
    request_log::RequestQueue,
    resolver::Resolver,
    snapshot::Snapshot,
    target_activity::TargetActivity,
    target_pools::Pools,
    tickets::Tickets,
    traefik::{Traefik, TraefikLink},
    upstream::{Connector, Protocol},
    upstream_tls::UpstreamTls,
};

/// How often to close idle connections to targets, and to retry failed ports.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long tasks can take to stop after `close` is cancelled.
const CLOSE_GRACE: Duration = Duration::from_secs(1);

/// An edge whose addresses are bound. It does not accept clients yet.
#[derive(Debug)]
pub struct BoundEdge {
    config: EdgeConfig,
    node_header: HeaderValue,
    https: Vec<(SocketAddr, Socket)>,
    http: Vec<(SocketAddr, Socket)>,
    tls: ServerConfig,
    has_own_certificate: bool,
    http3: Http3,
    tickets: Arc<Tickets>,
    snapshot: Arc<ArcSwap<Snapshot>>,
    upstream_tls: UpstreamTls,
    traefik: Option<(Traefik, (SocketAddr, Socket))>,
}

/// Addresses on which an edge listens. If the configured port was 0, they contain the port that the system selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalAddresses {
    /// For HTTPS.
    pub https: Vec<SocketAddr>,
    /// For plain HTTP.
    pub http: Vec<SocketAddr>,
}

impl BoundEdge {
    /// Binds all sockets.
    ///
    /// # Errors
    /// An address can't be bound. The error contains the address, the reason and a solution.
    pub fn bind(config: EdgeConfig) -> Result<Self, EdgeError> {
        let node_header = HeaderValue::from_str(&config.node_name)
            .ok()
            .filter(|_| config.node_name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)))
            .ok_or_else(|| EdgeError::NodeName { name: config.node_name.clone() })?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let snapshot = Arc::new(ArcSwap::from_pointee(Snapshot::default()));
        let tickets = Arc::new(Tickets::new()?);
        let mut tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Resolver { snapshot: Arc::clone(&snapshot), own: None }));
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        tls.session_storage = Arc::new(NoServerSessionStorage {});
        tls.ticketer = Arc::clone(&tickets) as _;
        Ok(Self {
            https: bind_all(&config.https)?,
            http: bind_all(&config.http)?,
            config,
            node_header,
            tls,
            has_own_certificate: false,
            http3: Http3::default(),
            tickets,
            snapshot,
            upstream_tls: UpstreamTls::new()?,
            traefik: None,
        })
    }

    /// Binds the listener for Traefik. Returns the certificate with which Traefik must connect. The last one in its chain
    /// has also issued the certificate of the listener.
    ///
    /// # Errors
    /// The address can't be bound.
    pub fn bind_traefik(&mut self, link: TraefikLink) -> Result<IssuedCertificate, EdgeError> {
        let listener = (link.listen, listen::bind(link.listen)?);
        let (traefik, certificate) = Traefik::new(link).map_err(EdgeError::Traefik)?;
        self.traefik = Some((traefik, listener));
        Ok(certificate)
    }

    /// Sets the certificate for clients that send no server name because they use an IP address. They only get the
    /// page about the node. Without this certificate, they get a TLS alert.
    ///
    /// # Errors
    /// The reason why the certificate can't be used.
    pub fn set_own_certificate(&mut self, chain: &[Vec<u8>], pkcs8: &[u8]) -> Result<(), KeyPairError> {
        let own = Some(Arc::new(parse_key_pair(chain, pkcs8)?));
        self.tls.cert_resolver = Arc::new(Resolver { snapshot: Arc::clone(&self.snapshot), own });
        self.has_own_certificate = true;
        Ok(())
    }

    /// Also serves HTTP/3, on the UDP ports with the addresses of HTTPS. The edge binds them when it runs, and works without
    /// them if that fails. If `secret` is the same after a restart, clients learn at once that their connections are lost.
    pub fn enable_http3(&mut self, secret: &[u8]) {
        self.http3 = Http3::new(&self.local_addrs().https, &self.config.node_name, secret);
    }

    /// Returns the addresses on which it listens.
    #[must_use]
    pub fn local_addrs(&self) -> LocalAddresses {
        let addresses = |all: &[(SocketAddr, Socket)]| all.iter().map(|(address, _)| *address).collect();
        LocalAddresses { https: addresses(&self.https), http: addresses(&self.http) }
    }

    /// Creates the edge. It accepts clients when the task runs. Until a plan is applied, all names are unknown.
    #[must_use]
    pub fn start(
        self,
        dialer: Arc<dyn Dialer>,
        local: Arc<dyn LocalService>,
        gate: Arc<dyn Gate>,
    ) -> (Edge, EdgeTask) {
        let floating = FloatingListeners::new(self.local_addrs());
        let limits = self.config.limits;
        let (traefik, for_traefik) = self.traefik.unzip();
        let counters = Arc::default();
        let pools = Pools::new(TargetLimits::of(&limits));
        let context = Arc::new(EdgeContext {
            snapshot: self.snapshot,
            proofs: Proofs::default(),
            recent_peers: Mutex::default(),
            arrivals: Arrivals::default(),
            http3_acknowledgements: Arrivals::default(),
            connector: Connector::new(dialer, self.upstream_tls, TaskTracker::new()),
            local,
            gate,
            rates: RateLimits::default(),
            cluster_rates: ClusterRates::default(),
            bans: Bans::default(),
            open: OpenRequests::default(),
            port_changes: Default::default(),
            compressors: Compressors::default(),
            copies: Copies::new(limits.copy_budget),
            admission: ClientAdmission::new(&limits, &counters),
            counters,
            requests: Arc::default(),
            relayed_flows: Default::default(),
            stalls: StallLimiter::new(limits.stalled_connections, limits.stalled_after),
            window_budget: Default::default(),
            limits,
            render_page: self.config.render_page,
            node_name: self.config.node_name,
            node_header: self.node_header,
            tls: Arc::new(self.tls),
            has_own_certificate: self.has_own_certificate,
            http3: self.http3,
            traefik,
            serving: CancellationToken::new(),
            stop: CancellationToken::new(),
            close: CancellationToken::new(),
            connections: TaskTracker::new(),
            background: TaskTracker::new(),
        });
        let control = Arc::new(Control {
            context,
            tickets: self.tickets,
            pools: Mutex::new(pools),
            open_ports: OpenPorts::new(self.https.iter().map(|(address, _)| *address)),
            floating: Mutex::new(floating),
            loaded: Mutex::default(),
        });
        let task =
            EdgeTask { control: Arc::clone(&control), https: self.https, http: self.http, for_traefik };
        (Edge(control), task)
    }
}

fn bind_all(addresses: &[SocketAddr]) -> Result<Vec<(SocketAddr, Socket)>, EdgeError> {
    addresses
        .iter()
        .map(|&address| {
            let socket = listen::bind(address)?;
            let bound = socket.local_addr().map_err(|source| EdgeError::Listen { address, source })?;
            Ok((bound.as_socket().unwrap_or(address), socket))
        })
        .collect()
}

/// State of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetState {
    /// Overall state.
    pub condition: TargetCondition,
    /// Result of its health checks. Kept for a short time when reports stop.
    pub health: TargetHealth,
    /// How long it still gets no traffic because connections to it failed.
    pub ejected_for: Option<Duration>,
    /// Number of active requests and connections.
    pub running: usize,
    /// Why the last request or connection from this node failed. None if a later one succeeded.
    pub problem: Option<TargetProblem>,
}

/// What changes with plans, and what only the control of an edge uses.
struct Control {
    context: Arc<EdgeContext>,
    tickets: Arc<Tickets>,
    pools: Mutex<Pools>,
    open_ports: Mutex<OpenPorts>,
    floating: Mutex<FloatingListeners>,
    loaded: Mutex<LoadedCertificates>,
}

/// Controls a running edge.
#[derive(Clone)]
pub struct Edge(Arc<Control>);

impl Edge {
    pub(crate) fn context(&self) -> &Arc<EdgeContext> {
        &self.0.context
    }

    /// Applies a plan and returns what could not be applied, which stays unchanged. Ignores plans with an earlier
    /// revision. Applying the same revision again retries what failed. `open` decrypts the private key of a
    /// certificate (PKCS #8, DER). Active requests continue if they still have access.
    pub fn apply(&self, revision: Revision, plan: &EdgePlan, open: &OpenKey<'_>) -> Vec<EdgeProblem> {
        let mut loaded = self.0.loaded.lock();
        if revision < self.0.context.snapshot.load().revision {
            return Vec::new();
        }
        let problems = loaded.update(&plan.certificates, open);
        let mut pools = self.0.pools.lock();
        pools.update(plan, &self.0.context.counters);
        let mut ports = self.0.open_ports.lock();
        let port_states = ports.update_states(plan);
        let former = self.0.context.snapshot.load_full();
        let snapshot = Snapshot::build(revision, plan, &pools, port_states, loaded.index(), &former);
        self.0.context.bans.set_planned(&plan.bans);
        self.0.context.snapshot.store(Arc::new(snapshot));
        ports.reconcile(&self.0.context);
        problems
    }

    /// Serves visitors also on a floating address, from the moment at which the host has it.
    ///
    /// # Errors
    /// The port for HTTPS or HTTP can't be bound.
    pub fn listen_on_floating(&self, address: IpAddr) -> Result<(), EdgeError> {
        self.0.floating.lock().open(&self.0.context, address)?;
        self.0.open_ports.lock().add_floating(&self.0.context, address);
        Ok(())
    }

    /// Closes the listeners on a floating address.
    pub fn stop_listening_on_floating(&self, address: IpAddr) {
        self.0.floating.lock().close(address);
        self.0.open_ports.lock().remove_floating(address);
    }

    /// Replaces the answers to challenges of certificate authorities, by host name.
    pub fn set_proofs(&self, proofs: BTreeMap<String, Proof>) {
        self.0.context.proofs.open.store(Arc::new(proofs));
    }

    /// Makes the edge answer the test token of this cluster.
    pub fn set_cluster(&self, cluster: Option<pangolin_core::ClusterId>) {
        self.0.context.proofs.cluster.store(cluster.map(Arc::new));
    }

    /// Returns the answers that the edge serves for a name.
    #[must_use]
    pub fn proof(&self, name: &pangolin_core::HostName) -> Option<Proof> {
        self.0.context.proofs.open.load().get(name.as_str()).cloned()
    }

    /// Returns the counts for the limits of requests that apply to the whole cluster.
    #[must_use]
    pub fn cluster_rates(&self) -> &ClusterRates {
        &self.0.context.cluster_rates
    }

    /// Returns the bans in force, and the scanners.
    #[must_use]
    pub fn bans(&self) -> &Bans {
        &self.0.context.bans
    }

    /// Sets the health of all targets. Targets that are not in the map are unknown.
    pub fn set_target_health(&self, health: BTreeMap<TargetId, TargetHealth>) {
        self.0.pools.lock().set_health(health);
    }

    /// Sets the sites to which no node has a live tunnel. Their targets are only used if there are no others.
    pub fn set_unreachable(&self, sites: BTreeSet<SiteId>) {
        self.0.pools.lock().set_unreachable(sites);
    }

    /// Returns the sites of the last call of [`Edge::set_unreachable`].
    #[must_use]
    pub fn unreachable_sites(&self) -> Arc<BTreeSet<SiteId>> {
        self.0.pools.lock().unreachable()
    }

    /// Returns the state of a target from the view of this edge. None if no route uses it.
    #[must_use]
    pub fn target_state(&self, target: TargetId) -> Option<TargetState> {
        let pools = self.0.pools.lock();
        let pool = pools.get(target)?;
        Some(TargetState {
            condition: pool.condition(),
            health: pool.health(),
            ejected_for: pool.ejected_for(),
            running: pool.load(),
            problem: pool.problem(),
        })
    }

    /// Returns the targets with failures, and those with visitors within this time, which must be at most 30 seconds.
    #[must_use]
    pub fn target_activity(&self, within: Duration) -> TargetActivity {
        let pools = self.0.pools.lock().active();
        TargetActivity::of(&pools, within)
    }

    /// Tests whether a target responds to a request with this `Host` and path. If the target hangs, this does not end.
    pub async fn probe_target(
        &self,
        target: TargetId,
        request: ProbeRequest<'_>,
        history: ProbeHistory,
    ) -> ProbeResult {
        let Some(pool) = self.0.pools.lock().get(target).cloned() else { return ProbeResult::Unknown };
        probe_pool(&self.0.context.connector, &pool, request, history).await
    }

    /// Connects to an `https` target, and returns its certificate if that passes a verification. The caller decides how long to wait.
    ///
    /// # Errors
    /// The target is disabled or can't be reached, or its certificate is refused.
    pub async fn target_certificate(
        &self,
        target: TargetId,
        verification: Option<&Verification>,
    ) -> Result<Der, TargetError> {
        let pool = self.0.pools.lock().get(target).cloned();
        let pool = pool.ok_or_else(|| {
            TargetError::other("the target, its site or its application is disabled".to_owned())
        })?;
        self.0.context.connector.certificate(&pool.target, verification).await
    }

    /// Returns whether the edge accepts HTTP/3.
    #[must_use]
    pub fn has_http3(&self) -> bool {
        self.0.context.http3.is_listening()
    }

    /// Returns some of the addresses that have connected to HTTPS since the last call.
    #[must_use]
    pub fn take_recent_peers(&self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.0.context.recent_peers.lock())
    }

    /// Returns who has arrived at the public TCP ports.
    #[must_use]
    pub fn arrivals(&self) -> &Arrivals {
        &self.0.context.arrivals
    }

    /// Returns which clients of HTTP/3 have acknowledged packets. For TCP, the kernel knows that.
    #[must_use]
    pub fn http3_acknowledgements(&self) -> &Arrivals {
        &self.0.context.http3_acknowledgements
    }

    /// Records that the caller has stopped waiting for a probe, so that the target counts as failed.
    pub fn note_timeout(&self, target: TargetId, reason: &str) {
        if let Some(pool) = self.0.pools.lock().get(target) {
            pool.note_failed_probe(Some(http::StatusCode::GATEWAY_TIMEOUT), reason);
        }
    }

    /// Forgets the failed requests and probes of a target.
    pub fn forget_failures(&self, target: TargetId) {
        self.0.pools.lock().get(target).into_iter().for_each(|pool| pool.forget_problem(Instant::now()));
    }

    /// Returns when a request to a target has failed, unless a later one has succeeded.
    #[must_use]
    pub fn failed_at(&self, target: TargetId) -> Option<Instant> {
        self.0.pools.lock().get(target)?.failed_at()
    }

    /// Returns when a target has last served a visitor of this edge.
    #[must_use]
    pub fn served_at(&self, target: TargetId) -> Option<Instant> {
        self.0.pools.lock().get(target)?.served_at()
    }

    /// Returns the count of responses and connections whose receiver does not read.
    #[must_use]
    pub fn stalls(&self) -> &StallLimiter {
        &self.0.context.stalls
    }

    /// Opens TLS to a target in the same way as for requests. Used by health checks.
    ///
    /// # Errors
    /// The reason, as text.
    pub async fn secure(
        &self,
        host: &str,
        verification: Option<&Verification>,
        io: BoxedIo,
    ) -> Result<BoxedIo, crate::TargetError> {
        self.0.context.connector.secure(host, verification, Protocol::Http1, io).await
    }

    /// Remembers in a file, and so across restarts, which ports other programs use. Call this before the first plan.
    pub fn keep_foreign_ports_in(&self, file: std::path::PathBuf) {
        self.0.open_ports.lock().foreign = ForeignPorts::open(file);
    }

    /// Returns the first of these ports that other programs use now, each with the program. Unless it is a dry run, the edge
    /// can then open the free ones, even if it has seen a program on them before. Blocks, and needs a Tokio runtime.
    #[must_use]
    pub fn check_ports(&self, ports: &[PortKind], is_dry_run: bool) -> Vec<(PortKind, String)> {
        // HTTP/3 releases its port when a resource publishes it.
        let http3 = &self.0.context.http3;
        let is_own = |port: &PortKind| http3.is_listening() && http3.ports().any(|own| own == *port);
        let ports: Vec<PortKind> = ports.iter().copied().filter(|port| !is_own(port)).collect();
        foreign::check(&self.0.open_ports, &ports, is_dry_run)
    }

    /// Returns the ports that can't be opened, with the reason. The edge retries them every second, except those of other
    /// programs.
    #[must_use]
    pub fn port_problems(&self) -> watch::Receiver<BTreeMap<PortKind, String>> {
        self.0.open_ports.lock().problems()
    }

    /// Stops using a relay node that is suspect. Closes idle connections through it, and sends requests that still
    /// wait for a response through another path if that is safe. Others continue until their stream ends.
    pub fn forget_via(&self, node: NodeId) {
        self.0.pools.lock().drop_relay(node);
    }

    /// The same as [`Edge::forget_via`] for this node's own tunnel to a site, after it has failed.
    pub fn forget_local(&self, site: SiteId) {
        self.0.pools.lock().drop_local_path(site);
    }

    /// Uses this node's own tunnel to a site for new requests, after it is available again. Closes idle connections
    /// through relays. Active requests continue.
    pub fn prefer_local(&self, site: SiteId) {
        for pool in self.0.pools.lock().active_at(site) {
            pool.retire_relayed();
        }
    }

    /// Opens new connections for the next requests to these sites, after this node's tunnels have changed how they carry
    /// connections. Otherwise a busy target would keep the earlier ones. Active requests continue.
    pub fn renew_local(&self, sites: &BTreeSet<SiteId>) {
        let pools = self.0.pools.lock();
        for pool in sites.iter().flat_map(|site| pools.active_at(*site)) {
            pool.retire_local();
        }
    }

    /// Sets the sites whose connectors stop. New requests to them use another target, or wait. Returns those of them that still
    /// have open requests. WebSockets, event streams and ports don't count.
    #[must_use]
    pub fn hold_requests(&self, sites: &BTreeSet<SiteId>) -> BTreeSet<SiteId> {
        self.0.pools.lock().hold_requests(sites)
    }

    /// Sets the keys of TLS session tickets, newest first. Clients can resume sessions on all nodes with the same
    /// keys. Until then, the edge uses its own key. The caller must rotate the keys.
    pub fn set_ticket_keys(&self, keys: &[Zeroizing<[u8; 32]>]) {
        self.0.tickets.set(keys);
    }

    /// Returns the revision of the current plan.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.0.context.snapshot.load().revision
    }

    /// Returns the queue of finished requests. The caller must empty it regularly.
    #[must_use]
    pub fn requests(&self) -> Arc<RequestQueue> {
        Arc::clone(&self.0.context.requests)
    }

    /// Returns the counters since the start.
    #[must_use]
    pub fn counters(&self) -> EdgeCounters {
        let context = &self.0.context;
        let open = context.admission.open() as u64;
        let limit = context.limits.connections as u64;
        context.counters.read(open, limit, context.http3.is_listening(), context.copies.counters())
    }
}

/// The task that serves clients.
pub struct EdgeTask {
    control: Arc<Control>,
    https: Vec<(SocketAddr, Socket)>,
    http: Vec<(SocketAddr, Socket)>,
    for_traefik: Option<(SocketAddr, Socket)>,
}

impl EdgeTask {
    /// Starts to accept connections. Clients wait until [`Self::run`] is called, which also does this.
    ///
    /// # Errors
    /// Another program listens on the address.
    pub fn listen(&self) -> Result<(), EdgeError> {
        let mut all = self.https.iter().chain(&self.http).chain(&self.for_traefik);
        all.try_for_each(|(address, socket)| listen::listen(*address, socket))?;
        self.control.context.serving.cancel();
        Ok(())
    }

    /// Serves clients until `shutdown` is cancelled. Then it stops accepting connections, waits for active requests
    /// up to the grace period, and closes the rest. When it returns, all sockets are closed. Upgraded connections do
    /// not delay it.
    ///
    /// # Errors
    /// A listener ended unexpectedly.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), EdgeError> {
        self.listen()?;
        let Self { control, https, http, for_traefik } = self;
        let context = &control.context;
        // If this future is dropped, everything must be closed, too.
        let _stop = context.stop.clone().drop_guard();
        let _close = context.close.clone().drop_guard();
        let mut listeners = spawn_listeners(context, https, http, for_traefik);
        context.background.spawn(task::boxed(http3::listen(Arc::clone(context))));
        let mut watching = pin!(async {
            tokio::join!(
                open::watch(context),
                crate::access::port::watch(context),
                context.bans.watch_challenges()
            )
            .0
        });
        let ended = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            () = sweep(&control) => Ok(()),
            () = &mut watching => Ok(()),
            ended = first_end(&mut listeners) => Err(ended),
        };
        context.stop.cancel();
        while listeners.join_next().await.is_some() {}
        context.connections.close();
        let finished = async {
            tokio::select! {
                () = context.connections.wait() => {}
                () = watching => {}
            }
        };
        if timeout(context.limits.shutdown_grace, finished).await.is_err() {
            tracing::warn!(
                connections = context.connections.len(),
                "requests did not end within the grace; their connections are closed"
            );
        }
        context.close.cancel();
        for pool in control.pools.lock().all() {
            pool.close();
        }
        context.background.close();
        let rest = async { tokio::join!(context.connections.wait(), context.background.wait()) };
        let _ = timeout(CLOSE_GRACE, rest).await;
        ended
    }
}

type Listeners = JoinSet<(SocketAddr, std::io::Result<()>)>;

fn spawn_listeners(
    context: &Arc<EdgeContext>,
    https: Vec<(SocketAddr, Socket)>,
    http: Vec<(SocketAddr, Socket)>,
    for_traefik: Option<(SocketAddr, Socket)>,
) -> Listeners {
    let https_addresses: Vec<_> = https.iter().map(|(address, _)| *address).collect();
    let https = https.into_iter().map(|(address, listener)| (address, listener, Scheme::Https));
    let http = http.into_iter().map(|(address, listener)| {
        (address, listener, Scheme::Http { https_port: https_port(address, &https_addresses) })
    });
    let for_traefik = for_traefik.map(|(address, listener)| (address, listener, Scheme::Traefik));
    let mut listeners = JoinSet::new();
    for (address, listener, scheme) in https.chain(http).chain(for_traefik) {
        let context = Arc::clone(context);
        listeners
            .spawn(task::boxed(async move { (address, accept::accept(context, listener, scheme).await) }));
    }
    listeners
}

/// Returns the HTTPS port for redirects from `http`: that of the same address, or the first one, or 443.
fn https_port(http: SocketAddr, https: &[SocketAddr]) -> u16 {
    https.iter().find(|address| address.ip() == http.ip()).or(https.first()).map_or(443, SocketAddr::port)
}

async fn first_end(listeners: &mut Listeners) -> EdgeError {
    match listeners.join_next().await {
        Some(Ok((address, Err(source)))) => EdgeError::Listen { address, source },
        Some(Ok((address, Ok(())))) => EdgeError::ListenerEnded { address, reason: "stopped".into() },
        Some(Err(error)) => EdgeError::ListenerEnded {
            address: SocketAddr::from(([0, 0, 0, 0], 0)),
            reason: error.to_string(),
        },
        // An edge without listeners is valid.
        None => std::future::pending().await,
    }
}

async fn sweep(control: &Control) {
    let Control { context, tickets, pools, open_ports, .. } = control;
    let mut tick = tokio::time::interval_at(next_beat(SWEEP_INTERVAL).into(), SWEEP_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let now = Instant::now();
        let current = pools.lock().active();
        for pool in current {
            pool.sweep(now);
            pool.close_stalled(context.limits.stalled_per_address);
        }
        pools.lock().deactivate_idle(now);
        context.copies.sweep(now);
        tickets.rotate(now);
        let mut ports = open_ports.lock();
        if ports.has_problems() {
            ports.reconcile(context);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_go_to_the_https_port_of_the_same_address() {
        let address = |s: &str| s.parse::<SocketAddr>().expect("an address");
        let https = [address("127.0.0.1:8443"), address("127.0.0.2:9443")];
        assert_eq!(https_port(address("127.0.0.2:80"), &https), 9443);
        assert_eq!(https_port(address("127.0.0.3:80"), &https), 8443);
        assert_eq!(https_port(address("127.0.0.3:80"), &[]), 443);
    }
}
