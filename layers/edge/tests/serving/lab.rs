//! Test environment: an edge, targets, clients, and a dialer whose paths can be interrupted.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt, Empty, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use pangolin_core::{
    CertificateId, HostName, NodeId, ResourceId, Revision, SiteId, TargetId,
    model::record::{Method, Sealed},
    plan::{EdgePlan, PlannedCertificate, Route, RouteTarget},
};
use pangolin_edge::{
    BodyError, BoundEdge, BoxedDatagrams, Datagrams, DialError, Dialed, Dialer, Edge, EdgeBody, EdgeConfig,
    EdgeError, EdgeProblem, Limits, LocalService, RequestBody, Via,
    network::{NetworkDestination, NetworkError},
};
use pangolin_http::tls::{Verifier, config_with_verifier};
use pangolin_test_support::HANG_LIMIT;
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Notify,
    task::JoinHandle,
};
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use crate::access::TestGate;

pub(crate) const CONTROL: &str = "control.test.example";

pub(crate) type Body = UnsyncBoxBody<Bytes, BodyError>;
pub(crate) type Tls = TlsStream<TcpStream>;

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Fails the test if this takes too long.
pub(crate) async fn in_time<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(HANG_LIMIT, what).await.expect("in time")
}

// --- targets ---------------------------------------------------------------------------------------------------

/// A target. Its response describes the request; some paths have a special behaviour.
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    /// Number of requests that reached it.
    pub(crate) hits: Arc<AtomicU64>,
    /// Lets requests for `/wait` continue.
    pub(crate) go: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Drop for Target {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetProtocol {
    Http1,
    H2c,
    Tls,
}

impl Target {
    pub(crate) async fn start(name: &'static str, protocol: TargetProtocol) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let hits = Arc::new(AtomicU64::new(0));
        let go = Arc::new(Notify::new());
        let tls = (protocol == TargetProtocol::Tls).then(target_tls);
        let task = {
            let hits = Arc::clone(&hits);
            let go = Arc::clone(&go);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let hits = Arc::clone(&hits);
                    let go = Arc::clone(&go);
                    let tls = tls.clone();
                    let service = service_fn(move |request| {
                        hits.fetch_add(1, Relaxed);
                        respond(name, request, Arc::clone(&go))
                    });
                    tokio::spawn(async move {
                        if let Some(tls) = tls {
                            let Ok(stream) = tls.accept(stream).await else { return };
                            let server = hyper::server::conn::http1::Builder::new();
                            let _ = server.serve_connection(TokioIo::new(stream), service).await;
                        } else if protocol == TargetProtocol::H2c {
                            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                            let _ = server.serve_connection(TokioIo::new(stream), service).await;
                        } else {
                            let mut server = hyper::server::conn::http1::Builder::new();
                            let server =
                                server.max_headers(512).serve_connection(TokioIo::new(stream), service);
                            let _ = server.with_upgrades().await;
                        }
                    });
                }
            })
        };
        Self { address, hits, go, task }
    }

    pub(crate) fn hits(&self) -> u64 {
        self.hits.load(Relaxed)
    }
}

fn target_tls() -> tokio_rustls::TlsAcceptor {
    let made = rcgen::generate_simple_self_signed(["target.internal".to_owned()]).expect("a certificate");
    let key = rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let config = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .expect("a configuration");
    Arc::new(config).into()
}

/// Returns a TLS server whose certificate can't be parsed.
pub(crate) fn unreadable_certificate() -> tokio_rustls::TlsAcceptor {
    #[derive(Debug)]
    struct Always(Arc<rustls::sign::CertifiedKey>);

    impl rustls::server::ResolvesServerCert for Always {
        fn resolve(&self, _: rustls::server::ClientHello<'_>) -> Option<Arc<rustls::sign::CertifiedKey>> {
            Some(Arc::clone(&self.0))
        }
    }

    let key = make_certificate(&["target.internal"]).key;
    let key = rustls::pki_types::PrivateKeyDer::try_from(key).expect("a key");
    let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).expect("a key");
    let certificate = CertificateDer::from(b"no certificate".to_vec());
    let certified = rustls::sign::CertifiedKey::new(vec![certificate], key);
    let config = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Always(Arc::new(certified))));
    Arc::new(config).into()
}

async fn respond(
    name: &'static str,
    mut request: Request<Incoming>,
    go: Arc<Notify>,
) -> Result<Response<Body>, BodyError> {
    if request.headers().contains_key("upgrade") {
        let mut response = Response::new(empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        for field in ["upgrade", "connection"] {
            response.headers_mut().insert(field, request.headers()[field].clone());
        }
        if let Some(key) = request.headers().get("sec-websocket-key") {
            let accept = tokio_tungstenite::tungstenite::handshake::derive_accept_key(key.as_bytes());
            response.headers_mut().insert("sec-websocket-accept", accept.parse().expect("a value"));
        }
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let Ok(upgraded) = upgrade.await else { return };
            let role = tokio_tungstenite::tungstenite::protocol::Role::Server;
            let socket =
                tokio_tungstenite::WebSocketStream::from_raw_socket(TokioIo::new(upgraded), role, None);
            let (write, read) = futures_util::StreamExt::split(socket.await);
            let _ = futures_util::StreamExt::forward(read, write).await;
        });
        return Ok(response);
    }
    match request.uri().path() {
        "/echo" => {
            let mut response = Response::new(request.into_body().map_err(Into::into).boxed_unsync());
            response.headers_mut().insert("x-target", name.parse().expect("a value"));
            Ok(response)
        }
        "/trailers" => {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", "0".parse().expect("a value"));
            let frames =
                [Frame::data(Bytes::from("data")), Frame::trailers(trailers)].map(Ok::<_, BodyError>);
            let body = StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync();
            Ok(Response::builder().header("trailer", "grpc-status").body(body)?)
        }
        "/wait" => {
            go.notified().await;
            Ok(Response::new(full(name)))
        }
        "/cookies" => {
            let cookies = ["__Host-pangolin_visit=pin.4; Path=/", "a=1"];
            let response =
                Response::builder().header("set-cookie", cookies[0]).header("set-cookie", cookies[1]);
            Ok(response.body(empty())?)
        }
        "/unavailable" => Ok(Response::builder().status(StatusCode::SERVICE_UNAVAILABLE).body(empty())?),
        "/die" => Err("closing without a response".into()),
        _ => {
            let mut text = format!("{name}\n{} {}\n", request.method(), request.uri());
            for (field, value) in request.headers() {
                text.push_str(&format!("{field}: {}\n", String::from_utf8_lossy(value.as_bytes())));
            }
            let body = request.into_body().collect().await?.to_bytes();
            text.push_str(&format!("body {}\n", body.len()));
            Ok(Response::builder()
                .header("keep-alive", "timeout=5")
                .header("x-target", name)
                .body(full(text))?)
        }
    }
}

// --- paths -----------------------------------------------------------------------------------------------------

/// Address of a target that never responds.
pub(crate) const UNRESPONSIVE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A path to a target. Cancelling `cut` breaks its connections.
#[derive(Clone)]
pub(crate) struct Path {
    via: Via,
    to: SocketAddr,
    cut: CancellationToken,
}

#[derive(Default)]
pub(crate) struct TestDialer {
    paths: std::sync::Mutex<BTreeMap<u16, Vec<Path>>>,
    pub(crate) dials: AtomicU64,
    /// How many of them could carry a request before the site has accepted them.
    pub(crate) early_dials: AtomicU64,
}

impl TestDialer {
    /// Replaces the paths to the target with this port.
    pub(crate) fn set(&self, port: u16, paths: &[(Via, SocketAddr)]) -> Vec<CancellationToken> {
        let paths: Vec<_> = paths
            .iter()
            .map(|(via, to)| Path { via: *via, to: *to, cut: CancellationToken::new() })
            .collect();
        let cuts = paths.iter().map(|path| path.cut.clone()).collect();
        self.paths.lock().expect("a lock").insert(port, paths);
        cuts
    }

    fn path(&self, target: &RouteTarget, exclude: &[NodeId]) -> Option<Path> {
        let own = self.own_node();
        let excluded = |via| match via {
            Via::Local => own.is_some_and(|own| exclude.contains(&own)),
            Via::Relay(node) => exclude.contains(&node),
        };
        let paths = self.paths.lock().expect("a lock");
        paths.get(&target.port)?.iter().find(|path| !excluded(path.via)).cloned()
    }
}

impl Dialer for TestDialer {
    fn dial(&self, target: &RouteTarget, exclude: &[NodeId]) -> BoxFuture<'_, Result<Dialed, DialError>> {
        self.dials.fetch_add(1, Relaxed);
        let path = self.path(target, exclude);
        Box::pin(async move {
            let Some(Path { via, to, cut }) = path else {
                return Err(DialError::no_path("no tunnel is alive"));
            };
            if cut.is_cancelled() {
                return Err(DialError::at(via, "cut"));
            }
            if to == UNRESPONSIVE {
                std::future::pending::<()>().await;
            }
            let stream = TcpStream::connect(to).await.map_err(|error| match error.kind() {
                std::io::ErrorKind::ConnectionRefused => DialError::refused(via, error.to_string()),
                _ => DialError::at(via, error.to_string()),
            })?;
            let (near, far) = tokio::io::duplex(64 * 1024);
            tokio::spawn(async move {
                let (mut far_in, mut far_out) = tokio::io::split(far);
                let (mut target_in, mut target_out) = stream.into_split();
                // If the target no longer reads, it might still have sent a response.
                let outward = async {
                    let _ = copy(&mut far_in, &mut target_out).await;
                    drop(target_out);
                    std::future::pending().await
                };
                tokio::select! {
                    _ = copy(&mut target_in, &mut far_out) => {}
                    () = outward => {}
                    () = cut.cancelled() => {}
                }
            });
            Ok(Dialed { io: Box::new(near), via })
        })
    }

    fn dial_early(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<Dialed, DialError>> {
        self.early_dials.fetch_add(1, Relaxed);
        self.dial(target, exclude)
    }

    fn dial_datagrams(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> BoxFuture<'_, Result<(BoxedDatagrams, Via), DialError>> {
        let path = self.path(target, exclude);
        Box::pin(async move {
            let Path { via, to, cut } = path.ok_or_else(|| DialError::no_path("no tunnel is alive"))?;
            if cut.is_cancelled() {
                return Err(DialError::at(via, "cut"));
            }
            let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
            socket.connect(to).await.expect("connected");
            Ok((Box::new(Session(socket)) as BoxedDatagrams, via))
        })
    }

    fn dial_network(&self, destination: NetworkDestination) -> BoxFuture<'_, Result<Dialed, NetworkError>> {
        if destination.to.port() == BUSY_PORT {
            return Box::pin(async { Err(NetworkError::Temporary("the connector is busy".into())) });
        }
        let dialed = self.dial(&target_at(destination.to.port()), &[]);
        Box::pin(async move { dialed.await.map_err(|error| NetworkError::Refused(error.reason)) })
    }

    fn dial_network_datagrams(
        &self,
        destination: NetworkDestination,
    ) -> BoxFuture<'_, Result<(BoxedDatagrams, Via), NetworkError>> {
        let dialed = self.dial_datagrams(&target_at(destination.to.port()), &[]);
        Box::pin(async move { dialed.await.map_err(|error| NetworkError::Refused(error.reason)) })
    }

    fn own_node(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }
}

/// For this port of a network, the dialer responds like a connector at its limit.
pub(crate) const BUSY_PORT: u16 = 24;

/// Returns the target with this ID and port.
fn target_at(port: u16) -> RouteTarget {
    RouteTarget {
        id: TargetId(u64::from(port)),
        site: SiteId(1),
        method: Method::Tcp,
        address: Ipv4Addr::LOCALHOST,
        port,
        service: "target.internal:80".into(),
        host: "target.internal".into(),
        verification: None,
    }
}

struct Session(UdpSocket);

impl Datagrams for Session {
    fn send<'a>(&'a self, datagram: &'a [u8]) -> BoxFuture<'a, std::io::Result<()>> {
        Box::pin(async move { self.0.send(datagram).await.map(drop) })
    }

    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, std::io::Result<usize>> {
        Box::pin(self.0.recv(buffer))
    }
}

// --- the edge --------------------------------------------------------------------------------------------------

struct Local;

impl LocalService for Local {
    fn call(
        &self,
        request: Request<RequestBody>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Response<EdgeBody>> {
        let host = request.headers().get("host").cloned();
        let forwarded = request.headers().contains_key("x-forwarded-for");
        let text = format!("local {} {host:?} {} {forwarded}", request.uri().path(), peer.ip());
        Box::pin(async move { Response::new(EdgeBody::full(text)) })
    }
}

pub(crate) struct TestCertificate {
    pub(crate) chain: Vec<u8>,
    key: Vec<u8>,
}

impl TestCertificate {
    /// Returns a TLS server with this certificate.
    pub(crate) fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        let key = rustls::pki_types::PrivateKeyDer::try_from(self.key.clone()).expect("a key");
        let config = rustls::ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![CertificateDer::from(self.chain.clone())], key)
            .expect("a certificate");
        Arc::new(config).into()
    }
}

pub(crate) fn make_certificate(names: &[&str]) -> TestCertificate {
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
    TestCertificate { chain: made.cert.der().to_vec(), key: made.signing_key.serialize_der() }
}

pub(crate) struct Lab {
    pub(crate) edge: Edge,
    pub(crate) https: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) dialer: Arc<TestDialer>,
    pub(crate) gate: Arc<TestGate>,
    pub(crate) plan: EdgePlan,
    pub(crate) revision: u64,
    pub(crate) shutdown: CancellationToken,
    pub(crate) task: JoinHandle<Result<(), EdgeError>>,
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The paths to one target.
pub(crate) type Paths<'a> = &'a [(Via, SocketAddr)];

impl Lab {
    pub(crate) fn start() -> Self {
        Self::with(Limits::default())
    }

    pub(crate) fn with(limits: Limits) -> Self {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self::run(BoundEdge::bind(EdgeConfig { http: vec![any], limits, ..config(any) }).expect("an edge"))
    }

    /// It has its own loopback address, because a port that is free for TCP might be in use for UDP.
    pub(crate) async fn with_http3(limits: Limits) -> Self {
        let any = SocketAddr::from(([127, 3, rand::random(), rand::random::<u8>() | 1], 0));
        let config = EdgeConfig { http: vec![any], limits, ..config(any) };
        let mut bound = BoundEdge::bind(config).expect("an edge");
        bound.enable_http3(b"secret");
        let lab = Self::run(bound);
        wait_until("the edge accepts HTTP/3", || lab.edge.counters().has_http3).await;
        lab
    }

    fn run(mut bound: BoundEdge) -> Self {
        let own = make_certificate(&["127.0.0.1"]);
        bound.set_own_certificate(&[own.chain], &own.key).expect("a certificate");
        let addresses = bound.local_addrs();
        let dialer = Arc::new(TestDialer::default());
        let gate = Arc::new(TestGate::default());
        let (edge, task) = bound.start(Arc::clone(&dialer) as _, Arc::new(Local), Arc::clone(&gate) as _);
        let shutdown = CancellationToken::new();
        task.listen().expect("the edge accepts clients");
        let task = tokio::spawn(task.run(shutdown.clone()));
        let mut lab = Self {
            edge,
            https: addresses.https[0],
            http: addresses.http[0],
            dialer,
            gate,
            plan: EdgePlan { control_host: Some(name(CONTROL)), ..EdgePlan::default() },
            revision: 0,
            shutdown,
            task,
        };
        lab.certificate(1, 1, &["*.test.example"]);
        lab.certificate(2, 1, &["own.example"]);
        lab.apply();
        lab
    }

    pub(crate) fn apply(&mut self) -> Vec<EdgeProblem> {
        self.revision += 1;
        self.apply_at(self.revision)
    }

    pub(crate) fn apply_at(&self, index: u64) -> Vec<EdgeProblem> {
        self.edge.apply(Revision { lineage: 1, index }, &self.plan, &|certificate| {
            Ok(Zeroizing::new(certificate.key.content.clone()))
        })
    }

    pub(crate) fn certificate(&mut self, id: u64, generation: u64, names: &[&str]) -> Vec<u8> {
        let made = make_certificate(names);
        self.plan.certificates.retain(|certificate| certificate.id != CertificateId(id));
        self.plan.certificates.push(PlannedCertificate {
            is_internal: false,
            id: CertificateId(id),
            generation,
            names: names.iter().map(|n| name(n)).collect(),
            chain: vec![made.chain.clone()],
            key: Sealed { kek: 1, wrapped_key: Vec::new(), content: made.key },
        });
        made.chain
    }

    /// Publishes `host` with one target for each list of paths. Targets have the IDs and ports `base`, `base + 1`, …
    pub(crate) fn publish(
        &mut self,
        host: &str,
        method: Method,
        base: u16,
        targets: &[Paths<'_>],
    ) -> Vec<Vec<CancellationToken>> {
        let planned = (base..).zip(targets).map(|(port, _)| RouteTarget { method, ..target_at(port) });
        let route =
            Route { resource: ResourceId(u64::from(base)), targets: planned.collect(), ..Route::default() };
        self.plan.routes.insert(name(host), route);
        self.apply();
        (base..).zip(targets).map(|(port, paths)| self.dialer.set(port, paths)).collect()
    }

    /// Publishes `host` with one target behind the local tunnel.
    pub(crate) fn publish_local(&mut self, host: &str, method: Method, base: u16, target: &Target) {
        self.publish(host, method, base, &[&[(Via::Local, target.address)]]);
    }

    pub(crate) async fn http1(&self, host: &str) -> Client {
        self.client(host, &Arc::new(client_config(&[b"http/1.1"]))).await.0
    }

    pub(crate) async fn http2(&self, host: &str) -> Client {
        self.client(host, &Arc::new(client_config(&[b"h2"]))).await.0
    }

    /// Connects with these settings, which select the version of HTTP. Also returns whether the session was resumed.
    pub(crate) async fn client(&self, host: &str, config: &Arc<rustls::ClientConfig>) -> (Client, bool) {
        let stream = connect_with(self.https, host, Arc::clone(config)).await.expect("a handshake");
        let session = stream.get_ref().1;
        let is_resumed = session.handshake_kind() == Some(rustls::HandshakeKind::Resumed);
        let sender = if session.alpn_protocol() == Some(b"h2") {
            let (sender, connection) =
                http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
            tokio::spawn(connection);
            Sender::Http2(sender)
        } else {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1");
            tokio::spawn(connection.with_upgrades());
            Sender::Http1(sender)
        };
        (Client { sender, host: host.into() }, is_resumed)
    }

    /// Sends a GET request on a new connection.
    pub(crate) async fn get(&self, host: &str, path: &str) -> FullResponse {
        self.http1(host).await.get(path).await
    }

    /// Sends these bytes and reads until the edge closes the connection.
    pub(crate) async fn raw(&self, host: &str, bytes: &[u8]) -> String {
        let mut stream = connect(self.https, host, &[b"http/1.1"]).await.expect("a handshake");
        stream.write_all(bytes).await.expect("written");
        let mut text = Vec::new();
        // The connection can end without close_notify.
        let _ = in_time(stream.read_to_end(&mut text)).await;
        String::from_utf8_lossy(&text).into_owned()
    }
}

pub(crate) fn name(host: &str) -> HostName {
    host.parse().expect("a host name")
}

// --- clients ---------------------------------------------------------------------------------------------------

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

pub(crate) fn client_config(protocols: &[&[u8]]) -> rustls::ClientConfig {
    let mut config = config_with_verifier(Verifier::unchecked()).expect("versions");
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config
}

pub(crate) async fn connect(to: SocketAddr, host: &str, protocols: &[&[u8]]) -> std::io::Result<Tls> {
    connect_with(to, host, Arc::new(client_config(protocols))).await
}

pub(crate) async fn connect_with(
    to: SocketAddr,
    host: &str,
    config: Arc<rustls::ClientConfig>,
) -> std::io::Result<Tls> {
    let stream = TcpStream::connect(to).await?;
    let name = ServerName::try_from(host.to_owned()).expect("a name");
    in_time(tokio_rustls::TlsConnector::from(config).connect(name, stream)).await
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

/// A client connection to the edge.
pub(crate) struct Client {
    sender: Sender,
    pub(crate) host: String,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct FullResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

impl FullResponse {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("text")
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("text"))
    }
}

impl Client {
    /// Returns another client on the same HTTP/2 connection.
    pub(crate) fn share(&self) -> Self {
        let Sender::Http2(sender) = &self.sender else { panic!("not HTTP/2") };
        Self { sender: Sender::Http2(sender.clone()), host: self.host.clone() }
    }

    pub(crate) fn request(&self, method: &str, path: &str, body: Body) -> Request<Body> {
        let request = Request::builder().method(method);
        match self.sender {
            Sender::Http1(_) => request.uri(path).header("host", &self.host),
            Sender::Http2(_) => request.version(Version::HTTP_2).uri(format!("https://{}{path}", self.host)),
        }
        .body(body)
        .expect("a request")
    }

    pub(crate) async fn send(&mut self, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        match &mut self.sender {
            Sender::Http1(sender) => {
                sender.ready().await?;
                in_time(sender.send_request(request)).await
            }
            Sender::Http2(sender) => in_time(sender.send_request(request)).await,
        }
    }

    pub(crate) async fn try_ask(&mut self, request: Request<Body>) -> hyper::Result<FullResponse> {
        let (head, body) = self.send(request).await?.into_parts();
        let collected = in_time(body.collect()).await?;
        let trailers = collected.trailers().cloned();
        Ok(FullResponse { status: head.status, headers: head.headers, body: collected.to_bytes(), trailers })
    }

    pub(crate) async fn ask(&mut self, request: Request<Body>) -> FullResponse {
        self.try_ask(request).await.expect("a response")
    }

    pub(crate) async fn get(&mut self, path: &str) -> FullResponse {
        let request = self.request("GET", path, empty());
        self.ask(request).await
    }
}

/// Waits until the condition is true.
pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let waited = tokio::time::timeout(HANG_LIMIT, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    assert!(waited.await.is_ok(), "not within {HANG_LIMIT:?}: {what}");
}

/// The configuration of an edge that serves only HTTPS, with pages as plain text.
pub(crate) fn config(address: SocketAddr) -> EdgeConfig {
    EdgeConfig {
        https: vec![address],
        http: Vec::new(),
        limits: Limits::default(),
        node_name: "n1".into(),
        render_page: |page, info| {
            let values = Vec::from_iter(page.values.iter().map(|(_, value)| value.as_str())).join(" ");
            format!("{} {} {values} {} {}", page.title, page.text, info.node, info.request_id)
        },
    }
}

/// Starts a target that turns each header section into the bytes of a response, and whether the connection stays open. It ends TLS
/// without `close_notify`.
pub(crate) async fn raw_target(
    has_tls: bool,
    respond: impl Fn(&str) -> (Vec<u8>, bool) + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = respond.clone();
            tokio::spawn(async move {
                let mut stream: pangolin_http::BoxConnection =
                    if has_tls { Box::new(target_tls().accept(stream).await?) } else { Box::new(stream) };
                loop {
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        head.push(stream.read_u8().await?);
                    }
                    let (response, stays_open) = respond(&String::from_utf8_lossy(&head));
                    stream.write_all(&response).await?;
                    if !stays_open {
                        return stream.flush().await;
                    }
                }
            });
        }
    });
    address
}
