//! Serves one HTTP/3 connection: its handshake, its requests, and its end.

use std::{
    future::poll_fn,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use pangolin_host::{arrivals::ArrivalKind, stream::BufferBudget};
use parking_lot::Mutex;
use quinn::Incoming;
use rustls::pki_types::CertificateDer;
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{sleep, timeout},
};
use tokio_util::task::TaskTracker;

use super::{
    request,
    send_window::SendWindow,
    streams::{EXCESSIVE_LOAD, NO_ERROR, REQUEST_REJECTED, Streams},
    tls::Handshake,
};
use crate::{
    accept::admit_client,
    admission::ClientPermit,
    body::RunningRequest,
    client_connection::{Accepted, ClientConnection, TlsSession},
    connection::{Activity, LINGER, TimeoutStatus},
    context::EdgeContext,
    counters::bump,
    traefik::Origin,
    windows::{Decision, Protocol, Regulator, Uploads},
};

/// After this number of requests, the client must open another connection. h3 and quinn keep some bytes for each stream
/// that was reset, until the connection ends.
const REQUESTS_MAX: u32 = 10_000;
/// How often to check the address and the acknowledgements of the client, and whether its send window can shrink.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client can delay an acknowledgement by default (RFC 9000 §18.2).
const ACK_DELAY: Duration = Duration::from_millis(25);

type Server = h3::server::Connection<Streams, Bytes>;

/// What a client occupies during its handshake.
pub(super) enum Admission {
    Validated(ClientPermit),
    /// The address might be forged.
    Unvalidated(OwnedSemaphorePermit),
}

/// What the requests of a connection share.
pub(super) struct Connection {
    pub(super) context: Arc<EdgeContext>,
    pub(super) client: ClientConnection,
    /// Requests, and uploads that last longer than their response.
    pub(super) requests: TaskTracker,
    pub(super) uploads: Arc<Uploads>,
    quic: quinn::Connection,
    send_window: Mutex<SendWindow>,
    /// The address of the client during the handshake.
    address: IpAddr,
    activity: Arc<Activity>,
}

/// Serves a client until its connection ends, a timeout expires, or the edge closes.
pub(super) async fn serve(
    context: Arc<EdgeContext>,
    incoming: Incoming,
    local: SocketAddr,
    admission: Admission,
) {
    let opening = timeout(context.limits.handshake_timeout, open(&context, incoming, admission));
    let (connection, mut server, regulator) = match context.stop.run_until_cancelled(opening).await {
        Some(Ok(Some(opened))) => opened,
        Some(Err(_)) => return bump(&context.counters.failed_handshakes),
        Some(Ok(None)) | None => return,
    };
    let serving = async {
        connection.accept_requests(&mut server).await;
        connection.shut_down(&mut server).await;
    };
    tokio::select! {
        biased;
        () = context.close.cancelled() => {}
        () = connection.activity.aborted() => {}
        _ = connection.quic.closed() => {}
        () = connection.watch_client(local) => {}
        () = connection.regulate(regulator) => {}
        () = serving => {}
    }
    connection.quic.close(NO_ERROR, b"");
}

/// Completes the handshakes of QUIC and HTTP/3.
async fn open(
    context: &Arc<EdgeContext>,
    incoming: Incoming,
    admission: Admission,
) -> Option<(Arc<Connection>, Server, Regulator)> {
    let peer = incoming.remote_address();
    let handshake = Handshake::new(context);
    let connecting = async { incoming.accept_with(Arc::new(handshake.config().ok()?)).ok()?.await.ok() };
    let Some(quic) = connecting.await else {
        bump(&context.counters.failed_handshakes);
        return None;
    };
    let permit = match admission {
        Admission::Validated(permit) => Some(permit),
        // Only the owner of the address can complete a handshake.
        Admission::Unvalidated(_slot) => admit_client(context, peer.ip()),
    };
    let Some(permit) = permit else {
        quic.close(EXCESSIVE_LOAD, b"too many connections");
        return None;
    };
    let limit = u64::from(context.limits.header_list_size());
    let mut builder = h3::server::builder();
    builder.max_field_section_size(limit).send_grease(false);
    let server = builder.build(Streams::new(&quic, limit)).await.ok()?;
    let chain = quic.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
    let chain = chain.as_deref().map(Vec::as_slice);
    let tls = TlsSession { name: handshake.name(), was_asked: handshake.asks(), chain };
    let activity = Arc::clone(permit.activity());
    let regulator = Regulator::new(context, Protocol::Http3, permit.source());
    let connection = Connection {
        context: Arc::clone(context),
        client: ClientConnection::new(
            context,
            Accepted {
                peer,
                proven: peer,
                permit,
                origin: Origin::Direct,
                can_use_http3: true,
                profile: None,
            },
            tls,
            &activity,
        ),
        requests: TaskTracker::new(),
        uploads: Arc::clone(regulator.uploads()),
        quic,
        send_window: Mutex::new(SendWindow::new(BufferBudget::of_process())),
        address: peer.ip(),
        activity,
    };
    Some((Arc::new(connection), server, regulator))
}

impl Connection {
    /// Records the bytes of a response that are sent next.
    pub(super) fn note_sending(&self, bytes: usize) {
        self.send_window.lock().update(&self.quic, bytes);
    }

    /// Starts a task for each request, until the connection must not accept further ones.
    async fn accept_requests(self: &Arc<Self>, server: &mut Server) {
        let mut accepted = 0;
        while accepted < REQUESTS_MAX
            && let TimeoutStatus::Wait(wait) =
                self.activity.check_timeouts(self.context.limits.idle_timeout, None)
        {
            let next = tokio::select! {
                biased;
                () = self.activity.retired() => return,
                () = self.context.stop.cancelled() => return,
                next = server.accept() => next,
                () = sleep(wait) => continue,
            };
            let (Ok(Some(resolver)), Some(stream)) = (next, server.inner.conn.accepted.take()) else {
                return;
            };
            if self.has_moved() {
                stream.reset(REQUEST_REJECTED);
                return;
            }
            accepted += 1;
            let running = RunningRequest::begin(&self.activity);
            let serving = request::serve(Arc::clone(self), resolver, stream, running);
            self.requests.spawn(serving);
        }
    }

    /// Sends GOAWAY, and waits for the open requests. The client can repeat later ones on another connection.
    async fn shut_down(&self, server: &mut Server) {
        // The frame contains the first stream that is not served: one after the last accepted.
        let _ = timeout(self.context.limits.header_timeout, server.shutdown(1)).await;
        self.requests.close();
        let finished = async {
            self.requests.wait().await;
            // Closing discards what was not sent yet, such as GOAWAY and the resets of streams.
            sleep(LINGER.min(self.quic.rtt() * 2 + ACK_DELAY)).await;
        };
        // h3 would still accept the stream that the frame names.
        let rejecting = async {
            while let Ok((mut response, _)) = self.quic.accept_bi().await {
                let _ = response.reset(REQUEST_REJECTED);
            }
        };
        tokio::select! {
            () = finished => {}
            () = rejecting => {}
        }
    }

    /// Changes the window, until the connection must end.
    async fn regulate(&self, mut regulator: Regulator) {
        loop {
            self.uploads.note_round_trip(self.quic.rtt());
            let decision = poll_fn(|cx| regulator.poll_decision(cx)).await;
            let Decision::Continue { windows, is_full } = decision else { return };
            self.quic.set_receive_window(windows.connection().into());
            // In QUIC, header sections need credit too. So the client must use another connection for its next requests.
            if is_full {
                self.activity.retire();
            }
        }
    }

    /// Returns whether the client now has another address than the one that rules and limits use. Only its port can
    /// change, which happens behind NAT.
    fn has_moved(&self) -> bool {
        self.quic.remote_address().ip() != self.address
    }

    /// Notes the acknowledgements of the client at this `local` address, until it has moved.
    async fn watch_client(&self, local: SocketAddr) {
        let mut known = 0;
        while !self.has_moved() {
            sleep(ADDRESS_INTERVAL).await;
            self.note_sending(0);
            let received = self.quic.stats().frame_rx.acks;
            if std::mem::replace(&mut known, received) < received {
                self.context.http3_acknowledgements.note(local, ArrivalKind::Connection, self.address);
            }
        }
    }
}
