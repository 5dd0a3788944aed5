//! Serves client connections: TLS, then HTTP, with timeouts.

use std::{
    net::{IpAddr, SocketAddr},
    pin::{Pin, pin},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version, header};
use hyper::{
    body::Incoming,
    rt::Executor,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use pangolin_core::{
    ResourceId,
    id::EdgeRequestId,
    model::routing::{ClientSource, TrustedProxies},
};
use rustls::server::Acceptor;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{sleep, timeout, timeout_at},
};
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::task::TaskTracker;

use crate::{
    access::{self, AccessOutcome, RequestInfo, device::ClientChain},
    body::{EdgeBody, RunningRequest},
    client_address,
    config::Limits,
    connection::{Activity, ClientStream, TimeoutStatus},
    connection_auth::Http1Required,
    context::EdgeContext,
    counters::bump,
    headers::{self, ClientFields},
    hello::ClientHello,
    limits::{self, Permit},
    logo,
    page::{self, Page, PageInfo, PageKind, Problem},
    plain,
    pool::Owner,
    ports::{IncomingConnection, PrefixedStream, proxy_connection},
    proxy,
    request::{Host, host_of},
    request_log::Trace,
    snapshot::Port,
    traefik::{self, Origin},
    transport::{ClientTls, Transport},
};

/// Fatal TLS alert `unrecognized_name` (RFC 6066 §3), sent instead of a ServerHello.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
/// Interval between pings to HTTP/2 clients.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long to wait for the response to a ping. On a slow connection, a ping waits behind a download.
const PING_TIMEOUT: Duration = Duration::from_secs(120);
/// HTTP/2 flow control windows, in bytes. One stream can upload with 100 Mbit/s over 20 ms, and the connection's
/// window limits its memory.
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1 << 20;
/// Buffer size of an HTTP/1 connection, in bytes.
const BUFFER: usize = 64 * 1024;

/// A client connection that uses HTTP.
struct ClientConnection {
    context: Arc<EdgeContext>,
    peer: SocketAddr,
    origin: Origin,
    fields: ClientFields,
    /// Server name of the TLS handshake.
    name: Box<str>,
    /// Whether the handshake has asked for a certificate, and what the client has sent.
    was_asked: bool,
    chain: Option<Arc<ClientChain>>,
    activity: Arc<Activity>,
    permit: Arc<Permit>,
    owner: Arc<Owner>,
}

/// Serves one connection to an HTTPS address.
pub(crate) async fn serve_tls(
    context: Arc<EdgeContext>,
    mut stream: TcpStream,
    mut peer: SocketAddr,
    mut permit: Permit,
) {
    let source = context.snapshot.load().proxies.source(peer.ip());
    if source == Some(ClientSource::ProxyProtocol) {
        let header = timeout(context.limits.handshake_timeout, client_address::read(&mut stream)).await;
        let Ok(Some(client)) = header else {
            tracing::debug!(%peer, "a proxy sent no valid PROXY header");
            bump(&context.counters.failed_handshakes);
            return;
        };
        if let Some(client) = client {
            let Some(own) = context.limiter.admit(client.ip()) else {
                bump(&context.counters.refused_connections);
                return;
            };
            (peer, permit) = (client, own);
        }
    }
    Box::pin(serve_transport(context, Transport::Tcp(stream), peer, permit)).await;
}

/// Serves the TLS connection of a client, or passes it on.
pub(crate) async fn serve_transport(
    context: Arc<EdgeContext>,
    stream: Transport,
    peer: SocketAddr,
    permit: Permit,
) {
    let origin = if matches!(stream, Transport::Tcp(_)) { Origin::Direct } else { Origin::Passthrough };
    let outcome = accept_tls(&context, stream, peer).await;
    match outcome {
        HandshakeOutcome::Decrypted { stream, was_asked } => {
            Box::pin(serve_http(context, stream, (peer, permit), origin, was_asked)).await;
        }
        HandshakeOutcome::Traefik { stream, address } => {
            // Requests on these connections come back from Traefik, so the shutdown waits for them there.
            context.background.clone().spawn(async move {
                let _permit = permit;
                context.close.run_until_cancelled(traefik::pass(&context, stream, peer, address)).await;
            });
        }
        HandshakeOutcome::Passthrough { port, port_permit, incoming } => {
            // These connections can last for days, so they must not delay the shutdown.
            context.background.clone().spawn(async move {
                let _permits = (port_permit, permit);
                proxy_connection(&context, &port, incoming).await;
            });
        }
        HandshakeOutcome::Refused => bump(&context.counters.refused_connections),
        HandshakeOutcome::Empty => {}
        HandshakeOutcome::Failed => bump(&context.counters.failed_handshakes),
    }
}

/// Serves the requests on a TLS connection. `was_asked`: its handshake has asked for the certificate of a device.
pub(crate) async fn serve_http(
    context: Arc<EdgeContext>,
    stream: Box<ClientTls>,
    (peer, permit): (SocketAddr, Permit),
    origin: Origin,
    was_asked: bool,
) {
    let session = stream.get_ref().1;
    let h2 = session.alpn_protocol() == Some(b"h2");
    let name = session.server_name().unwrap_or_default().into();
    let activity = Arc::new(Activity::new(Instant::now()));
    let client = Arc::new(ClientConnection {
        peer,
        origin,
        fields: ClientFields::new(peer),
        name,
        was_asked,
        chain: session.peer_certificates().and_then(ClientChain::read).map(Arc::new),
        activity: Arc::clone(&activity),
        permit: Arc::new(permit),
        owner: Arc::default(),
        context: Arc::clone(&context),
    });
    let io = TokioIo::new(ClientStream::new(
        stream,
        |tls| tls.get_ref().0.inner().socket(),
        Arc::clone(&activity),
    ));
    let service = service_fn(move |request| {
        let client = Arc::clone(&client);
        async move {
            let response = client.answer(request).await;
            match response.extensions().get::<Http1Required>() {
                // hyper resets the stream with this code, and the client repeats the request (RFC 9113 §7).
                Some(_) => Err(h2::Error::from(h2::Reason::HTTP_1_1_REQUIRED)),
                None => Ok(response),
            }
        }
    });
    if h2 {
        let mut builder = http2::Builder::new(TrackedExecutor(context.connections.clone()));
        builder
            .timer(TokioTimer::new())
            .max_concurrent_streams(context.limits.streams_per_connection)
            .max_header_list_size(header_list_size(&context.limits))
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let connection = builder.serve_connection(io, service);
        run(&context, connection, http2::Connection::graceful_shutdown, &activity, false).await;
    } else {
        let connection = http1_builder(&context).serve_connection(io, service).with_upgrades();
        run(&context, connection, http1::UpgradeableConnection::graceful_shutdown, &activity, true).await;
    }
}

/// Serves one connection to a plain HTTP address.
pub(crate) async fn serve_plain(
    context: Arc<EdgeContext>,
    stream: TcpStream,
    https_port: u16,
    permit: Permit,
) {
    let _permit = permit;
    let activity = Arc::new(Activity::new(Instant::now()));
    let io = TokioIo::new(ClientStream::new(stream, |socket| socket, Arc::clone(&activity)));
    let service = service_fn(|request: Request<Incoming>| {
        let running = RunningRequest::begin(&activity);
        let (_, id) = request_id();
        let response = plain::answer(&context, &request, https_port, &id);
        let response = context.finish_response(response, request.method(), &id);
        std::future::ready(Ok::<_, std::convert::Infallible>(
            response.map(|body| body.while_running(running)),
        ))
    });
    let connection = http1_builder(&context).serve_connection(io, service);
    run(&context, connection, http1::Connection::graceful_shutdown, &activity, true).await;
}

/// Returns the limit for HTTP/2, which adds 32 bytes for each field (RFC 9113 §6.5.2). Each cookie can be a field.
fn header_list_size(limits: &Limits) -> u32 {
    const FIELDS: usize = 1024;
    u32::try_from(limits.header_bytes + FIELDS * 32).unwrap_or(u32::MAX)
}

fn http1_builder(context: &EdgeContext) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        // [`Activity`] checks this, because hyper does not distinguish a slow header section from an idle connection.
        .header_read_timeout(None)
        .max_header_size(context.limits.header_bytes)
        // No `pipeline_flush`: with unread bytes in its buffer, hyper would close the connection before it has sent
        // the response.
        .max_buf_size(context.limits.header_bytes.max(BUFFER))
        .max_headers(context.limits.header_count);
    builder
}

/// Result of the TLS handshake on an HTTPS address.
enum HandshakeOutcome {
    Decrypted {
        stream: Box<ClientTls>,
        /// Whether the edge has asked for a certificate.
        was_asked: bool,
    },
    /// TLS passthrough: a target gets the connection without decryption.
    Passthrough {
        port: Arc<Port>,
        port_permit: Permit,
        incoming: IncomingConnection,
    },
    /// Traefik gets the connection without decryption.
    Traefik {
        stream: PrefixedStream<Transport>,
        address: SocketAddr,
    },
    /// TLS passthrough, but the client is not allowed, or there are too many connections.
    Refused,
    /// No request follows: another node has tested the port, or an authority has validated a name.
    Empty,
    Failed,
}

/// Completes the TLS handshake, unless the server name belongs to a port with TLS passthrough, or to Traefik.
async fn accept_tls(context: &EdgeContext, mut stream: Transport, peer: SocketAddr) -> HandshakeOutcome {
    let deadline = tokio::time::Instant::now() + context.limits.handshake_timeout;
    if let Transport::Tcp(socket) = &stream
        && matches!(timeout_at(deadline, socket.peek(&mut [0])).await, Ok(Ok(0)))
    {
        return HandshakeOutcome::Empty;
    }
    let mut prefix = Bytes::new();
    // A connection that comes from Traefik never returns to it.
    let traefik = context.traefik.as_ref().filter(|_| matches!(stream, Transport::Tcp(_)));
    if traefik.is_some() || context.snapshot.load().passes_tls() {
        let Ok(Some(hello)) = timeout_at(deadline, ClientHello::read(&mut stream)).await else {
            return HandshakeOutcome::Failed;
        };
        let port = hello.name.as_ref().and_then(|name| context.snapshot.load().tls(name).cloned());
        if let Some(port) = port {
            let Some(port_permit) = port.admit(peer.ip()) else {
                Trace::refuse_connection(context, &port, peer.ip());
                return HandshakeOutcome::Refused;
            };
            return HandshakeOutcome::Passthrough {
                port,
                port_permit,
                incoming: IncomingConnection::with_prefix(stream, peer, hello.bytes),
            };
        }
        if let Some(address) = traefik.and_then(|traefik| traefik.address_for(context, &hello)) {
            return HandshakeOutcome::Traefik { stream: PrefixedStream::new(hello.bytes, stream), address };
        }
        prefix = hello.bytes;
    }
    handshake(context, PrefixedStream::new(prefix, stream), deadline)
        .await
        .unwrap_or(HandshakeOutcome::Failed)
}

/// Completes the TLS handshake if there is a certificate for the server name.
async fn handshake(
    context: &EdgeContext,
    stream: PrefixedStream<Transport>,
    deadline: tokio::time::Instant,
) -> Option<HandshakeOutcome> {
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let Ok(Ok(mut start)) = timeout_at(deadline, hello).await else { return None };
    if let Some(config) = context.proofs.tls(&start.client_hello(), &context.tls) {
        let _ = timeout_at(deadline, async { start.into_stream(config).await?.shutdown().await }).await;
        return Some(HandshakeOutcome::Empty);
    }
    let (known, asking) = match start.client_hello().server_name() {
        Some(name) => {
            let (snapshot, name) = (context.snapshot.load(), name.to_ascii_lowercase());
            // A wildcard never serves the control host.
            let route = snapshot.route(&name).filter(|_| !snapshot.is_control_host(&name));
            (
                snapshot.certificates.find(&name).is_some(),
                route.and_then(|route| route.devices()?.tls(&context.tls)),
            )
        }
        None => (context.has_own_certificate, None),
    };
    if !known {
        let _ = timeout_at(deadline, async {
            start.io.write_all(&UNRECOGNIZED_NAME).await?;
            start.io.shutdown().await
        })
        .await;
        return None;
    }
    let was_asked = asking.is_some();
    let stream = start.into_stream(asking.unwrap_or_else(|| Arc::clone(&context.tls)));
    Some(HandshakeOutcome::Decrypted {
        stream: Box::new(timeout_at(deadline, stream).await.ok()?.ok()?),
        was_asked,
    })
}

/// Runs a connection until it ends, a timeout expires, or the edge closes.
async fn run<C: Future>(
    context: &EdgeContext,
    connection: C,
    shut_down: impl Fn(Pin<&mut C>),
    activity: &Activity,
    is_http1: bool,
) {
    let mut connection = pin!(connection);
    let head = is_http1.then_some(context.limits.header_timeout);
    let mut stopping = false;
    loop {
        let wait = match activity.check_timeouts(context.limits.idle_timeout, head) {
            TimeoutStatus::Wait(wait) => wait,
            TimeoutStatus::SlowHead => return,
            TimeoutStatus::Idle if stopping => return,
            TimeoutStatus::Idle => {
                stopping = true;
                shut_down(connection.as_mut());
                context.limits.header_timeout
            }
        };
        tokio::select! {
            // The client must learn of the end before it gets the response, or it repeats the request on this connection.
            biased;
            () = activity.retired(), if !stopping => {
                stopping = true;
                shut_down(connection.as_mut());
            }
            () = context.close.cancelled() => return,
            () = activity.aborted() => return,
            () = context.stop.cancelled(), if !stopping => {
                stopping = true;
                shut_down(connection.as_mut());
            }
            _ = connection.as_mut() => return,
            () = sleep(wait) => {}
        }
    }
}

/// Runs the tasks of HTTP/2 streams so that the shutdown waits for them.
#[derive(Clone)]
struct TrackedExecutor(TaskTracker);

impl<F> Executor<F> for TrackedExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Returns a unique request ID, for the logs of the edge and the target.
fn request_id() -> (EdgeRequestId, HeaderValue) {
    let id = rand::random::<u128>();
    let field = HeaderValue::from_maybe_shared(Bytes::from(format!("{id:032x}")));
    (EdgeRequestId(id.to_be_bytes()), field.unwrap_or_else(|_| HeaderValue::from_static("0")))
}

impl ClientConnection {
    async fn answer(&self, request: Request<Incoming>) -> Response<EdgeBody> {
        let running = RunningRequest::begin(&self.activity);
        let ((number, id), method) = (request_id(), request.method().clone());
        let finish = |response| {
            self.context.finish_response(response, &method, &id).map(|body| body.while_running(running))
        };
        let host = match host_of(&request, self.context.limits.header_count) {
            Ok(host) => host,
            Err(refusal) => {
                tracing::info!(request = id.to_str().unwrap_or_default(), %refusal, "request rejected");
                return finish(page::refusal(refusal.status(), &refusal.to_string()));
            }
        };
        if let Some(traefik) = &self.context.traefik
            && self.origin == Origin::Traefik
            && traefik::is_plain_http(request.headers())
        {
            return finish(plain::answer(&self.context, &request, traefik.link.public_port, &id));
        }
        if self.name.is_empty()
            && let Some(response) = plain::own_page(&self.context, &request, &host, &id)
        {
            return finish(response);
        }
        // A web server in front of the node can forward a challenge to this port.
        let proof = self.context.proofs.respond(&request, &host.name);
        if let Some(response) = proof.or_else(|| logo::respond(&self.context, &request)) {
            return finish(response);
        }
        let mut trace = None;
        let response = match self.respond(request, &host, (number, &id), &mut trace).await {
            Ok(response) => response,
            Err(Problem { page, reason }) => {
                let (request, status) = (id.to_str().unwrap_or_default(), page.status.as_u16());
                if page.status.is_server_error() {
                    tracing::warn!(request, host = host.name, status, reason, "request failed");
                    trace.iter().for_each(|trace| trace.failed(&reason));
                } else {
                    tracing::info!(request, host = host.name, status, reason, "request rejected");
                    trace.iter().for_each(|trace| trace.refused(&reason, None));
                }
                self.page(&page, (&host, &method), &id)
            }
        };
        trace.iter().for_each(|trace| trace.responded(response.status()));
        finish(response).map(|body| body.traced(trace))
    }

    /// Returns a page with the name and logo of the operator, if the host is published.
    fn page(&self, page: &Page, (host, method): (&Host, &Method), id: &HeaderValue) -> Response<EdgeBody> {
        let snapshot = self.context.snapshot.load();
        let route = snapshot.route(&host.name).filter(|route| route.resource != ResourceId::default());
        let published = route.map(|_| (&*host.name, &*snapshot.operator));
        let info = PageInfo { published, can_reload: method == Method::GET, ..PageInfo::default() };
        page::response_with(&self.context, page, id, info)
    }

    /// Sets `traced`, unless the request is for the control host.
    async fn respond(
        &self,
        request: Request<Incoming>,
        host: &Host,
        (number, id): (EdgeRequestId, &HeaderValue),
        traced: &mut Option<Arc<Trace>>,
    ) -> Result<Response<EdgeBody>, Problem> {
        let (forwarded, client);
        let route = {
            let snapshot = self.context.snapshot.load();
            forwarded = self.forwarded(&snapshot.proxies, request.headers());
            client = forwarded.unwrap_or_else(|| self.peer.ip());
            let is_control = snapshot.is_control_host(&host.name);
            let route = snapshot.route(&host.name);
            *traced = (!is_control).then(|| {
                // The route of a withheld name has no resource.
                let resource = route.map(|route| route.resource).filter(|id| *id != ResourceId::default());
                let subject = (resource, resource.is_none_or(|id| snapshot.is_logged(id)));
                Arc::new(Trace::of_request(&self.context, (number, &request), (&host.name, client), subject))
            });
            let is_direct = self.origin != Origin::Traefik;
            if is_direct
                && host.name != *self.name
                && !snapshot.certificates.shared_by(&self.name, &host.name)
            {
                return Err(page::MISDIRECTED.into());
            }
            let connection = (self.origin, &*self.name);
            if let Err(page) =
                traefik::check_request((&self.context, &snapshot), connection, &host.name, request.headers())
            {
                // The connection might be older than the middlewares. A new one leads to Traefik.
                if is_direct && host.name == *self.name {
                    self.activity.retire();
                }
                return Err(page.into());
            }
            match traced.as_ref() {
                Some(trace) => {
                    Some((Arc::clone(route.ok_or_else(|| Problem::from(page::NOT_PUBLISHED))?), trace))
                }
                None => None,
            }
        };
        let Some((route, trace)) = route else {
            let client = forwarded.map_or(self.peer, |client| SocketAddr::new(client, self.peer.port()));
            return Ok(self.local(request, client, host, id).await);
        };
        let source = forwarded.map_or_else(|| self.permit.source(), limits::client_network);
        let version = request.version();
        if route.devices().is_some() {
            // Browsers share connections between names, but select a certificate for one name.
            if host.name != *self.name {
                return Err(page::MISDIRECTED.into());
            }
            if !self.was_asked {
                trace.refused("the connection was opened without a certificate", None);
                return Ok(self.close_after(page::response(&self.context, &page::NOT_ASKED, id), version));
            }
        }
        // The certificate of a proxy says nothing about its clients.
        let chain = self.chain.as_ref().filter(|_| forwarded.is_none());
        let info =
            RequestInfo { resource: route.resource, host, client, source, request_id: id, chain, trace };
        let (request, claims, user) =
            match access::admit(&self.context, route.access.as_deref(), request, info).await {
                AccessOutcome::Forward(request, claims, user) => (request, claims, user),
                AccessOutcome::Respond(response) => return Ok(response),
                AccessOutcome::RespondLast(response) => return Ok(self.close_after(response, version)),
            };
        // After the access check, because the text is only for people with access.
        let maintenance = self.context.snapshot.load().maintenance.get(&route.resource).cloned();
        if let Some(spec) = maintenance.as_ref().filter(|spec| spec.is_active(pangolin_peer::wall_now())) {
            trace.in_maintenance();
            let page = page::maintenance(spec, spec.end.map(|end| end.0));
            return Ok(self.page(&page, (host, request.method()), id));
        }
        let automatic = maintenance.filter(|spec| spec.automatic);
        let open = self.context.open.add((claims, Arc::clone(trace)), &self.activity, version);
        let fields = forwarded.map(|client| ClientFields::new(SocketAddr::new(client, 0)));
        let client = proxy::ClientInfo {
            fields: fields.as_ref().unwrap_or(&self.fields),
            host,
            request_id: id,
            owner: &self.owner,
            forwarded,
            permit: &self.permit,
            source,
            user: user.as_ref(),
            open: &open,
            needs_healthy_target: automatic.is_some(),
        };
        let replace_page =
            |problem: Problem| match automatic.filter(|_| problem.page.kind == PageKind::Unreachable) {
                Some(spec) => Problem { page: page::maintenance(&spec, None), ..problem },
                None => problem,
            };
        let mut response = tokio::select! {
            biased;
            response = proxy::forward(&self.context, &route, request, client) => response.map_err(replace_page)?,
            () = open.withdrawn() => return Err(page::WITHDRAWN.into()),
        };
        if route.access.is_some() {
            access::clean_set_cookies(response.headers_mut());
        }
        route.response_fields.apply(response.headers_mut());
        Ok(response.map(|body| body.until_withdrawn(open)))
    }

    /// Closes the connection after this response, and after its other open requests.
    fn close_after(&self, mut response: Response<EdgeBody>, version: Version) -> Response<EdgeBody> {
        match version {
            Version::HTTP_2 => self.activity.retire(),
            _ => drop(response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"))),
        }
        response
    }

    /// Returns the client of a request that a trusted proxy has forwarded.
    fn forwarded(&self, proxies: &TrustedProxies, headers: &HeaderMap) -> Option<IpAddr> {
        if self.origin == Origin::Traefik {
            return Some(traefik::forwarded_client(proxies, headers));
        }
        let proxy = self.peer.ip();
        if proxies.source(proxy) != Some(ClientSource::XForwardedFor) {
            return None;
        }
        // Unreadable fields count as invalid addresses.
        let fields = headers.get_all(headers::FORWARDED_FOR).iter();
        Some(proxies.client(proxy, fields.map(|field| field.to_str().unwrap_or_default())))
    }

    async fn local(
        &self,
        mut request: Request<Incoming>,
        client: SocketAddr,
        host: &Host,
        id: &HeaderValue,
    ) -> Response<EdgeBody> {
        if plain::is_ping(&request) {
            return plain::pong();
        }
        let fields = request.headers_mut();
        headers::remove_reserved(fields);
        headers::join_cookies(fields);
        fields.insert(headers::REQUEST_ID, id.clone());
        fields.insert(header::HOST, host.value.clone());
        let mut response = self.context.local.call(request, client).await;
        // hyper sets the version that the client uses.
        *response.version_mut() = Version::HTTP_11;
        response
    }
}
