//! Serves client connections: TLS, then HTTP, with timeouts.

use std::{
    convert::Infallible,
    future::poll_fn,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
};

use bytes::Bytes;
use http::Request;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use pangolin_core::model::routing::ClientSource;
use rustls::server::Acceptor;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{sleep, timeout, timeout_at},
};
use tokio_rustls::LazyConfigAcceptor;

use crate::{
    accept::admit_https,
    access::port::PortClient,
    admission::{ClientPermit, Peer},
    backlog::PacedBody,
    body::RunningRequest,
    client_address,
    client_connection::{Accepted, ClientConnection, TlsSession},
    config::PING_INTERVAL,
    connection::{Activity, ClientStream, TimeoutStatus},
    context::EdgeContext,
    counters::bump,
    hello::ClientHello,
    http2_server::Server,
    http3, plain,
    ports::{IncomingConnection, PrefixedStream, proxy_connection},
    request_body::RequestBody,
    signal::{Signal, seldom},
    stages::{self, request_id},
    traefik::{self, Origin},
    transport::{ClientTls, Transport},
    windows::{Protocol, Regulator},
    write_batch::WriteBatch,
};

/// Fatal TLS alert `unrecognized_name` (RFC 6066 §3), sent instead of a ServerHello.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
/// Buffer size of an HTTP/1 connection, in bytes.
const BUFFER: usize = 64 * 1024;

/// Serves one connection to an HTTPS address.
pub(crate) async fn serve_tls(
    context: Arc<EdgeContext>,
    mut stream: TcpStream,
    mut peer: SocketAddr,
    mut permit: ClientPermit,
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
            drop(permit);
            let Some(own) = admit_https(&context, Peer::Client(client.ip())) else { return };
            (peer, permit) = (client, own);
        }
    }
    Box::pin(serve_transport(context, Transport::tcp(stream), peer, permit)).await;
}

/// Serves the TLS connection of a client, or passes it on.
pub(crate) async fn serve_transport(
    context: Arc<EdgeContext>,
    stream: Transport,
    peer: SocketAddr,
    permit: ClientPermit,
) {
    let origin = if matches!(stream, Transport::Traefik(_)) { Origin::Passthrough } else { Origin::Direct };
    let only = if let Transport::Vpn(stream) = &stream { Some(stream.client.resource) } else { None };
    let outcome = tokio::select! {
        biased;
        outcome = accept_tls(&context, stream, peer, &permit) => outcome,
        () = permit.activity().retired() => return,
    };
    let outcome = match outcome {
        HandshakeOutcome::Traefik { .. } if only.is_some() => HandshakeOutcome::Refused,
        HandshakeOutcome::Passthrough { client, .. }
            if only.is_some_and(|only| only != client.port.route.resource) =>
        {
            HandshakeOutcome::Refused
        }
        HandshakeOutcome::Traefik { .. } | HandshakeOutcome::Passthrough { .. }
            if !permit.admit_to_application() =>
        {
            HandshakeOutcome::Refused
        }
        outcome => outcome,
    };
    match outcome {
        HandshakeOutcome::Decrypted { stream, was_asked } => {
            Box::pin(serve_http(context, stream, peer, permit, origin, was_asked)).await;
        }
        HandshakeOutcome::Traefik { stream, address } => {
            permit.begin_session();
            // Requests on these connections come back from Traefik, so the shutdown waits for them there.
            context.background.clone().spawn(async move {
                let _permit = permit;
                context.close.run_until_cancelled(traefik::pass(&context, stream, peer, address)).await;
            });
        }
        HandshakeOutcome::Passthrough { client, incoming } => {
            permit.begin_session();
            // These connections can last for days, so they must not delay the shutdown.
            context.background.clone().spawn(async move {
                let _permit = permit;
                proxy_connection(&context, client, incoming).await;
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
    peer: SocketAddr,
    permit: ClientPermit,
    origin: Origin,
    was_asked: bool,
) {
    let session = stream.get_ref().1;
    let h2 = session.alpn_protocol() == Some(b"h2");
    let tls = TlsSession {
        name: session.server_name().unwrap_or_default(),
        was_asked,
        chain: session.peer_certificates(),
    };
    let activity = Arc::clone(permit.activity());
    let (is_direct, profile) = match stream.get_ref().0.inner() {
        Transport::Tcp(stream) => {
            (origin == Origin::Direct && http3::is_direct(&context, stream.socket()), None)
        }
        Transport::Traefik(_) => (false, None),
        Transport::Vpn(stream) => (false, Some((Arc::clone(&stream.client.profile), stream.client.resource))),
    };
    let proven = match stream.get_ref().0.inner() {
        Transport::Vpn(stream) => stream.client.address.into(),
        _ => peer,
    };
    let source = permit.source();
    let client = Arc::new(ClientConnection::new(
        &context,
        Accepted { peer, proven, permit, origin, can_use_http3: is_direct, profile },
        tls,
        &activity,
    ));
    let io = ClientStream::new(stream, |tls| tls.get_ref().0.inner(), Arc::clone(&activity), !h2);
    if h2 {
        let stop = Signal::default();
        let regulator = Regulator::new(&context, Protocol::Http2, source);
        let server = Server { context: &context, client, activity: &activity, regulator, stop: &stop };
        let (io, batch) = WriteBatch::pair(io);
        run(&context, Box::pin(server.run(io)), |_| stop.set(), &activity, Some(batch)).await;
        return;
    }
    let service = service_fn(|request: Request<Incoming>| {
        activity.note_length(&request);
        let client = Arc::clone(&client);
        // Boxed, because hyper and Tokio move the future several times.
        Box::pin(async move {
            Ok::<_, Infallible>(
                stages::answer(&client, request.map(RequestBody::Hyper)).await.map(PacedBody::new),
            )
        })
    });
    let connection = http1_builder(&context).serve_connection(TokioIo::new(io), service).with_upgrades();
    run(&context, connection, http1::UpgradeableConnection::graceful_shutdown, &activity, None).await;
}

/// Serves one connection to a plain HTTP address.
pub(crate) async fn serve_plain(
    context: Arc<EdgeContext>,
    stream: Transport,
    https_port: u16,
    permit: ClientPermit,
) {
    let activity = Arc::clone(permit.activity());
    let io = TokioIo::new(ClientStream::new(stream, |stream| stream, Arc::clone(&activity), true));
    let service = service_fn(|request: Request<Incoming>| {
        activity.note_length(&request);
        let running = RunningRequest::begin(&activity);
        let (_, id) = request_id();
        let response = plain::answer(&context, &request, https_port, &id);
        let response = context.finish_response(response, request.method(), &id);
        std::future::ready(Ok::<_, Infallible>(response.map(|body| body.while_running(running))))
    });
    let connection = http1_builder(&context).serve_connection(io, service);
    run(&context, connection, http1::Connection::graceful_shutdown, &activity, None).await;
}

fn http1_builder(context: &EdgeContext) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        // [`Activity`] checks this, because hyper does not distinguish a slow header section from an idle connection.
        .header_read_timeout(None)
        .title_case_headers(true)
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
        client: PortClient,
        incoming: IncomingConnection,
    },
    /// Traefik gets the connection without decryption.
    Traefik {
        stream: PrefixedStream<Transport>,
        address: SocketAddr,
    },
    /// There are too many connections, or the client is not allowed at a port with TLS passthrough.
    Refused,
    /// No request follows: another node has tested the port, or an authority has validated a name.
    Empty,
    Failed,
}

/// Completes the TLS handshake, unless the server name belongs to a port with TLS passthrough, or to Traefik.
async fn accept_tls(
    context: &EdgeContext,
    mut stream: Transport,
    peer: SocketAddr,
    permit: &ClientPermit,
) -> HandshakeOutcome {
    let deadline = tokio::time::Instant::now() + context.limits.handshake_timeout;
    if let Transport::Tcp(tcp) = &stream
        && matches!(timeout_at(deadline, tcp.socket().peek(&mut [0])).await, Ok(Ok(0)))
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
            let vpn = if let Transport::Vpn(stream) = &stream { Some(&stream.client) } else { None };
            let Some(client) = PortClient::admit(context, port, peer, vpn) else {
                return HandshakeOutcome::Refused;
            };
            return HandshakeOutcome::Passthrough {
                client,
                incoming: IncomingConnection::with_prefix(stream, hello.bytes),
            };
        }
        if let Some(address) = traefik.and_then(|traefik| traefik.address_for(context, &hello)) {
            return HandshakeOutcome::Traefik { stream: PrefixedStream::new(hello.bytes, stream), address };
        }
        prefix = hello.bytes;
    }
    handshake(context, PrefixedStream::new(prefix, stream), deadline, permit)
        .await
        .unwrap_or(HandshakeOutcome::Failed)
}

/// Completes the TLS handshake if there is a certificate for the server name.
async fn handshake(
    context: &EdgeContext,
    stream: PrefixedStream<Transport>,
    deadline: tokio::time::Instant,
    permit: &ClientPermit,
) -> Option<HandshakeOutcome> {
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let Ok(Ok(mut start)) = timeout_at(deadline, hello).await else { return None };
    if let Some(config) = context.proofs.tls(&start.client_hello(), &context.tls) {
        let _ = timeout_at(deadline, async { start.into_stream(config).await?.shutdown().await }).await;
        return Some(HandshakeOutcome::Empty);
    }
    let (known, asking) = match start.client_hello().server_name() {
        Some(name) => {
            let snapshot = context.snapshot.load();
            let name = name.to_ascii_lowercase();
            if !snapshot.is_control_host(&name) && !permit.admit_to_application() {
                return Some(HandshakeOutcome::Refused);
            }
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
async fn run<C: Future<Output = Result<(), E>>, E>(
    context: &EdgeContext,
    connection: C,
    shut_down: impl Fn(Pin<&mut C>),
    activity: &Activity,
    http2: Option<WriteBatch<ClientStream<Box<ClientTls>>>>,
) {
    let mut connection = pin!(connection);
    let head = http2.is_none().then_some(context.limits.header_timeout);
    let mut stopping = false;
    let mut has_yielded = false;
    loop {
        if http2.as_ref().is_some_and(|batch| batch.inspect(ClientStream::is_unresponsive)) {
            return;
        }
        let wait = match activity.check_timeouts(context.limits.idle_timeout, head) {
            TimeoutStatus::Wait(wait) => wait,
            TimeoutStatus::SlowHead => return,
            TimeoutStatus::Idle if stopping && activity.might_have_unread(context.limits.stream_timeout) => {
                context.limits.header_timeout
            }
            TimeoutStatus::Idle if stopping => return,
            TimeoutStatus::Idle => {
                stopping = true;
                shut_down(connection.as_mut());
                context.limits.header_timeout
            }
        };
        let wait = if http2.is_some() { wait.min(PING_INTERVAL) } else { wait };
        let event = seldom(async {
            tokio::select! {
                biased;
                () = activity.retired(), if !stopping => Event::Stop,
                () = context.close.cancelled() => Event::Close,
                () = activity.aborted() => Event::Close,
                () = context.stop.cancelled(), if !stopping => Event::Stop,
                () = sleep(wait) => Event::Timer,
            }
        });
        let serving = poll_fn(|cx| {
            let Some(batch) = &http2 else {
                return connection
                    .as_mut()
                    .poll(cx)
                    .map(|ended| ended.unwrap_or_else(|_| activity.note_failure()));
            };
            // The tasks of other streams run first, so that their responses are in the same batch.
            has_yielded = !has_yielded && activity.running() > 1;
            if has_yielded {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let has_ended = connection.as_mut().poll(cx).is_ready();
            let has_failed = matches!(batch.poll_send(cx), Poll::Ready(Err(_)));
            if has_ended || has_failed { Poll::Ready(()) } else { Poll::Pending }
        });
        let event = tokio::select! {
            // The client must learn of the end before it gets the response, or it repeats the request on this connection.
            biased;
            event = event => event,
            () = serving => return,
        };
        match event {
            Event::Stop => {
                stopping = true;
                shut_down(connection.as_mut());
            }
            Event::Close => return activity.note_failure(),
            Event::Timer => {}
        }
    }
}

/// What interrupts a connection.
enum Event {
    /// It must end after its open requests.
    Stop,
    Close,
    Timer,
}
