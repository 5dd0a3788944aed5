//! `GET /metrics`: metrics of this node for Prometheus.
//!
//! They have their own listener, which is off by default. On a public address, a token is required. docs/metrics.md lists all
//! metrics.

mod applications;
mod bans;
mod collect;
mod databases;
mod page;
mod problems;
mod requests;
mod token;
mod traffic;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::anyhow;
use bytes::Bytes;
use collect::{PeerSeen, Snapshot};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use pangolin_api::StatusPort as _;
use pangolin_core::{Timestamp, explain::problems::summary::Overview};
use pangolin_dns::DnsServer;
use pangolin_edge::Edge;
use pangolin_host::task;
use pangolin_tunnel::TunnelLayer;
use token::{Token, TokenFile};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, warn};
use traffic::{Traffic, TunnelSeen, site_name};

use crate::{
    cluster::admin::backend::ApiBackend,
    node::{NodeContext, clock, keys::Keys},
};

/// Path of the metrics.
const PATH: &str = "/metrics";
/// Most connections at the same time. There are only a few scrapers.
const CONNECTIONS_MAX: usize = 16;
/// How long a client can take to send the head of its request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted, so that the reason can pass.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why metrics can't be served.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    /// The port is in use.
    #[error("can't listen on {address} for metrics: {source}; change metrics.listen")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The token can't be used.
    #[error("metrics.token_file: {0}")]
    Token(String),
}

/// Addresses and token of the metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricsConfig {
    /// Addresses for requests. Empty: there are no metrics.
    pub listen: Vec<SocketAddr>,
    /// File with the token that requests must contain. Required on public addresses.
    pub token_file: Option<PathBuf>,
    /// Whether each resource also has counters of requests and bytes.
    pub per_resource: bool,
}

impl MetricsConfig {
    /// Checks that there is a token if an address is public.
    ///
    /// # Errors
    /// An address is public, and there is no token.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let public = self.listen.iter().find(|address| !is_private(address.ip()));
        match public {
            Some(address) if self.token_file.is_none() => Err(anyhow!(
                "{address} is a public address: protect the metrics with a token in metrics.token_file, or use a \
                 loopback or private address"
            )),
            _ => Ok(()),
        }
    }
}

/// Whether an address can be reached only from this host or a private network.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// The bound listeners.
pub struct BoundMetrics {
    listeners: Vec<TcpListener>,
    token: Option<TokenFile>,
}

/// Sources of all metrics.
#[derive(Clone)]
pub struct Sources {
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// When the node was started, a time of its steady clock.
    pub started: Timestamp,
    /// Set when the layers start. A witness has none.
    pub layers: Arc<OnceLock<LayerSources>>,
    /// The problems, and the status of Postgres and Valkey.
    pub backend: Arc<ApiBackend>,
}

/// The layers of a node.
pub struct LayerSources {
    /// DNS.
    pub dns: DnsServer,
    /// The edge.
    pub edge: Edge,
    /// Tunnels.
    pub tunnel: TunnelLayer,
    /// The keyring.
    pub keys: Keys,
    /// The request log and the usage.
    pub requests: crate::watching::traffic::Traffic,
}

impl BoundMetrics {
    /// Listens, and checks the token.
    ///
    /// # Errors
    /// A port is in use, or the token can't be used.
    pub async fn bind(config: &MetricsConfig) -> Result<Self, MetricsError> {
        let mut listeners = Vec::new();
        for address in &config.listen {
            let bound = TcpListener::bind(address).await;
            listeners.push(bound.map_err(|source| MetricsError::Bind { address: *address, source })?);
        }
        let token = config.token_file.as_deref().map(TokenFile::open).transpose()?;
        Ok(Self { listeners, token })
    }

    /// Handles requests until shutdown.
    ///
    /// # Errors
    /// None.
    pub async fn run(
        self,
        sources: Sources,
        shutdown: CancellationToken,
    ) -> Result<(), std::convert::Infallible> {
        let token = Arc::new(self.token);
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let connections = TaskTracker::new();
        let accept = |listener: TcpListener| {
            let token = token.clone();
            let places = places.clone();
            let sources = sources.clone();
            let connections = connections.clone();
            async move {
                loop {
                    match listener.accept().await {
                        Ok((stream, _)) => {
                            // Above the limit, connections are closed, and Prometheus tries again later.
                            if let Ok(place) = places.clone().try_acquire_owned() {
                                let token = token.clone();
                                let sources = sources.clone();
                                connections.spawn(task::boxed(async move {
                                    serve(stream, token, sources).await;
                                    drop(place);
                                }));
                            }
                        }
                        Err(error) => {
                            warn!(%error, "failed to accept a metrics connection");
                            tokio::time::sleep(ACCEPT_PAUSE).await;
                        }
                    }
                }
            }
        };
        let all = futures_util::future::join_all(self.listeners.into_iter().map(accept));
        tokio::select! {
            () = shutdown.cancelled() => {}
            _ = async { let _: Vec<()> = all.await; std::future::pending::<()>().await } => {}
        }
        Ok(())
    }
}

async fn serve(stream: TcpStream, token: Arc<Option<TokenFile>>, sources: Sources) {
    let service = service_fn(|request: Request<hyper::body::Incoming>| {
        let token = token.clone();
        let sources = sources.clone();
        async move { Ok::<_, std::convert::Infallible>(answer(&request, token.as_ref().as_ref(), &sources).await) }
    });
    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
    if let Err(error) = served {
        debug!(%error, "metrics connection ended early");
    }
}

async fn answer<B>(
    request: &Request<B>,
    file: Option<&TokenFile>,
    sources: &Sources,
) -> Response<Full<Bytes>> {
    let mut token = None;
    if let Some(file) = file {
        token = file.read().await;
        if token.is_none() {
            return plain(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node can't read its token: see its log".into(),
            );
        }
    }
    if let Some(status) = refusal(request, token.as_ref()) {
        return plain(status, status.canonical_reason().unwrap_or_default().into());
    }
    match sources.scrape().await {
        Ok(text) => {
            let mut response = plain(StatusCode::OK, text.into());
            let media_type = header::HeaderValue::from_static(page::MEDIA_TYPE);
            response.headers_mut().insert(header::CONTENT_TYPE, media_type);
            response
        }
        Err(error) => {
            let reason = error.to_string();
            warn!(reason, "failed to answer a metrics request");
            plain(StatusCode::INTERNAL_SERVER_ERROR, reason.into())
        }
    }
}

/// The error status of a request, none if it gets the metrics. Without the token, it is the same for all paths.
fn refusal<B>(request: &Request<B>, token: Option<&Token>) -> Option<StatusCode> {
    let is_authorized = token.is_none_or(|token| token.is_in(request.headers().get(header::AUTHORIZATION)));
    match (is_authorized, request.uri().path(), request.method()) {
        (false, ..) => Some(StatusCode::UNAUTHORIZED),
        (_, PATH, &Method::GET | &Method::HEAD) => None,
        (_, PATH, _) => Some(StatusCode::METHOD_NOT_ALLOWED),
        _ => Some(StatusCode::NOT_FOUND),
    }
}

fn plain(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
}

impl Sources {
    /// Returns the problems of the leader. None if there is no leader, or it does not respond.
    async fn overview(&self) -> Option<Arc<Overview>> {
        if !self.ctx.cluster.status().has_leader_contact() {
            return None;
        }
        let (overview, partial) = self.backend.problems().await;
        partial.is_none().then_some(overview)
    }

    async fn scrape(&self) -> anyhow::Result<Vec<u8>> {
        let overview = self.overview().await;
        let NodeContext { node: own, cluster, peers, .. } = &self.ctx;
        let state = cluster.state();
        let raft = cluster.status();
        let traffic = match self.layers.get() {
            Some(layers) => Some(layers.traffic(&state).await),
            None => None,
        };
        let others = {
            let seen = peers.seen();
            let seen = seen.borrow();
            let others = state.nodes().values().filter(|node| node.id != *own);
            let others = others.map(|node| PeerSeen {
                name: node.spec.name.to_string(),
                up: seen.get(&node.id).is_some_and(|seen| seen.alive),
                rtt: peers.rtt(node.id),
            });
            others.collect()
        };
        let node = *own;
        let started = self.started;
        let disk = cluster.disk_space();
        let situation = self.ctx.situation();
        let outdated = state.nodes().keys().copied().filter(|id| situation.is_outdated(*id)).collect();
        let in_contact = raft.has_leader_contact();
        let mut services = std::collections::BTreeMap::new();
        for seen in self.backend.connections.seen() {
            *services.entry(seen.kind.name()).or_insert(true) &= seen.up.is_some_and(|(up, _)| up);
        }
        let services = services.into_iter().collect();
        let databases = self.ctx.databases(&state);
        let floating = self.ctx.findings.floating_on_host.borrow().clone();
        let checks = self.ctx.target_checks.clone();
        // On a blocking thread, because this takes a while with many certificates.
        let text = move || {
            let now = clock::now();
            let state = &state;
            let peers = others;
            let snapshot = Snapshot {
                node,
                now,
                started,
                state,
                raft,
                disk,
                in_contact,
                peers,
                outdated,
                services,
                databases,
                floating,
                traffic,
                problems: overview.as_ref().map(|overview| overview.problems.as_slice()),
                checks: &checks,
            };
            Ok(collect::text(&snapshot)?)
        };
        task::spawn_blocking(text).await?
    }
}

impl LayerSources {
    async fn traffic(&self, state: &pangolin_core::ClusterState) -> Traffic {
        let mut stats = self.tunnel.stats().await.unwrap_or_default();
        let seen = self.tunnel.seen().borrow().clone();
        let tunnels = seen.iter().map(|(site, seen)| {
            (site_name(state, *site), TunnelSeen { up: seen.alive, stats: stats.remove(site) })
        });
        Traffic {
            dns: self.dns.counters(),
            edge: self.edge.counters(),
            bans: bans::BanCounters::read(self.edge.bans()),
            requests: self.requests.counters(),
            tunnels: tunnels.collect(),
            refused_packets: self.tunnel.refused_packets(),
            incomplete_datagrams: self.tunnel.incomplete_datagrams(),
            stacks: pangolin_tunnel::StackCounters::read(),
            stalled: self.edge.stalls().stalled(),
            stalled_resets: self.edge.stalls().refused(),
            keyring_active: self.keys.now().active(),
        }
    }
}

#[cfg(test)]
mod tests {
    use zeroize::Zeroizing;

    use super::*;

    #[test]
    fn public_metrics_require_a_token() {
        let config = |address: &str, token: bool| MetricsConfig {
            listen: vec![address.parse().expect("an address")],
            token_file: token.then(|| "/token".into()),
            per_resource: false,
        };
        for (address, is_private) in [
            ("127.0.0.1:9465", true),
            ("[::1]:9465", true),
            ("10.1.2.3:9465", true),
            ("192.168.1.1:9465", true),
            ("[fd00::1]:9465", true),
            ("0.0.0.0:9465", false),
            ("[::]:9465", false),
            ("192.0.2.1:9465", false),
            ("[2001:db8::1]:9465", false),
            // Other customers of a provider can reach the shared address space (RFC 6598).
            ("100.64.0.1:9465", false),
        ] {
            assert_eq!(config(address, false).check().is_ok(), is_private, "{address}");
            assert!(config(address, true).check().is_ok(), "{address}");
        }
    }

    #[test]
    fn requests_without_the_token_are_refused() {
        let token = Token(Zeroizing::new("0123456789012345678901".to_owned()));
        let ask = |method: &str, path: &str, given: Option<&str>, token: Option<&Token>| {
            let mut request = Request::builder().method(method).uri(path);
            if let Some(given) = given {
                request = request.header(header::AUTHORIZATION, given);
            }
            refusal(&request.body(()).expect("a request"), token).map(|status| status.as_u16())
        };
        let right = Some("Bearer 0123456789012345678901");
        for (method, path, given, expected) in [
            ("GET", "/metrics", right, None),
            ("GET", "/metrics?x", right, None),
            ("GET", "/metrics", None, Some(401)),
            ("GET", "/metrics", Some("Bearer 0123456789012345678902"), Some(401)),
            ("GET", "/metrics", Some("Bearer 012345678901234567890"), Some(401)),
            ("GET", "/metrics", Some("Basic 0123456789012345678901"), Some(401)),
            ("GET", "/else", None, Some(401)),
            ("GET", "/else", right, Some(404)),
            ("POST", "/metrics", right, Some(405)),
        ] {
            assert_eq!(ask(method, path, given, Some(&token)), expected, "{method} {path} {given:?}");
        }
        assert_eq!(ask("GET", "/metrics", None, None), None);
    }
}
