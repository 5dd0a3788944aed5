//! Proxies TCP connections to targets.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use pangolin_host::stream::{ByteStream as _, Carried, CarryLimits, End, carry};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{PrefixedStream, proxy_header, target_search::TargetSearch};
use crate::{
    access::port::PortClient,
    context::EdgeContext,
    counters::bump,
    dial::{BoxedIo, DialError, Dialed},
    pool::TargetPool,
    request_log::{CountedStream, Trace},
    snapshot::Port,
    transport::Transport,
    upstream::Protocol,
};

/// Newt, and a port forwarder such as that of Docker, accept a connection before they have reached the target, and close it if the
/// target refuses. If there are other targets, the edge waits this long before it sends data of the client, because it can't use another
/// target after that. It does not wait if the target has responded recently.
const REFUSAL_WAIT: Duration = Duration::from_millis(100);
/// Maximum size of data that the target can send in this time, in bytes.
const GREETING: usize = 16 * 1024;

/// A connection from a client.
pub(crate) struct IncomingConnection {
    stream: Transport,
    /// Bytes that were already read from it.
    prefix: Bytes,
}

impl IncomingConnection {
    pub(crate) fn new(stream: Transport) -> Self {
        Self { stream, prefix: Bytes::new() }
    }

    /// Creates a connection from which some bytes were already read. The target gets them first.
    pub(crate) fn with_prefix(stream: Transport, prefix: Bytes) -> Self {
        Self { stream, prefix }
    }
}

/// Connects to a target of the port and copies data in both directions. The connection is reset after the idle
/// timeout, when the access is withdrawn, and when the port or the edge is closed.
pub(crate) async fn proxy_connection(
    context: &EdgeContext,
    client: PortClient,
    incoming: IncomingConnection,
) {
    let IncomingConnection { mut stream, prefix } = incoming;
    if !client.run(context, Box::pin(proxy_to_end(context, &client, &mut stream, prefix))).await {
        stream.reset();
    }
}

async fn proxy_to_end(context: &EdgeContext, client: &PortClient, stream: &mut Transport, prefix: Bytes) {
    let port = &*client.port;
    let peer = client.peer;
    let trace = &*client.trace;
    let header = port.rules.proxy_protocol.and_then(|version| {
        let local = stream.local_addr().ok()?;
        Some(proxy_header::encode(version, client.proven, local))
    });

    let Some(reached) =
        connect_target(context, trace, port, peer, header.as_deref().unwrap_or_default()).await
    else {
        // With a reset, the client detects the failure. A normal close would look like an empty response.
        stream.reset();
        return;
    };
    let ConnectedTarget { io, greeting, pool } = reached;
    let _running = pool.begin();
    let mut near = CountedStream { inner: PrefixedStream::new(prefix, stream), trace };
    let mut far = PrefixedStream::new(greeting, io);
    let stalls = Some(context.stalls.account(port.route.resource, peer.ip()));
    let Carried { end, has_response } =
        carry(&mut near, &mut far, CarryLimits { idle: Some(port.idle_timeout()), blocked: None, stalls })
            .await;
    if !matches!(end, End::Complete) {
        tracing::debug!(%peer, target_id = %pool.target.id, %end, "a connection was reset");
    }
    if matches!(end, End::Stalled) {
        trace.failed(&end.to_string());
    }
    match (has_response, &end) {
        (true, End::Idle) => pool.note_success(),
        (true, _) => pool.note_served(),
        (false, End::FarFailed(_)) => {
            pool.note_failure(None, &end.to_string());
            trace.failed(&end.to_string());
        }
        (false, _) => {}
    }
}

/// A connection to a target.
struct ConnectedTarget {
    io: BoxedIo,
    /// Data that the target has already sent.
    greeting: Bytes,
    pool: Arc<TargetPool>,
}

async fn connect_target(
    context: &EdgeContext,
    trace: &Trace,
    port: &Port,
    peer: SocketAddr,
    header: &[u8],
) -> Option<ConnectedTarget> {
    let mut search = TargetSearch::new(context, &port.route, peer.ip(), trace);
    loop {
        let (index, pool) = search.next()?;
        let opened = if search.has_alternatives() {
            context.connector.open_until_reached(&pool.target, Protocol::Http1, search.exclude()).await
        } else {
            context.connector.open_session(&pool.target, search.exclude()).await
        };
        let refusal_wait = (search.has_alternatives() && !pool.answered_recently()).then_some(REFUSAL_WAIT);
        let error = match opened {
            Ok(dialed) => {
                let via = dialed.via;
                match confirm_connection(dialed, header, refusal_wait).await {
                    Ok((io, greeting)) => {
                        bump(&context.counters.path(pool.target.site, via));
                        trace.reached(via);
                        return Some(ConnectedTarget { io, greeting, pool: Arc::clone(pool) });
                    }
                    Err(error) => error,
                }
            }
            Err(error) => error,
        };
        bump(&context.counters.upstream_errors);
        if !search.wait_for_retry_or_site(index, &error).await {
            return None;
        }
        bump(&context.counters.retries);
    }
}

/// Sends the PROXY protocol header, and waits for `refusal_wait` to detect whether the target refuses the connection.
async fn confirm_connection(
    dialed: Dialed,
    header: &[u8],
    refusal_wait: Option<Duration>,
) -> Result<(BoxedIo, Bytes), DialError> {
    let Dialed { mut io, via } = dialed;
    let broken =
        |error: std::io::Error| DialError::refused(via, format!("the target broke the connection: {error}"));
    if !header.is_empty() {
        io.write_all(header).await.map_err(broken)?;
        io.flush().await.map_err(broken)?;
    }
    let mut greeting = BytesMut::new();
    if let Some(refusal_wait) = refusal_wait {
        greeting.reserve(GREETING);
        match timeout(refusal_wait, io.read_buf(&mut greeting)).await {
            Ok(Ok(0)) => return Err(DialError::refused(via, "the target closed the connection immediately")),
            Ok(Err(error)) => return Err(broken(error)),
            Ok(Ok(_)) | Err(_) => {}
        }
    }
    Ok((io, greeting.freeze()))
}
