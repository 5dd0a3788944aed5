//! Accepts connections to the HTTP and HTTPS listeners.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use pangolin_host::{arrivals::ArrivalKind, descriptors};
use socket2::Socket;
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};

use crate::{
    admission::{ClientPermit, Peer},
    context::EdgeContext,
    counters::bump,
    listen::{ACCEPT_PAUSE, is_gone, prepare},
    service,
    signal::seldom,
    traefik,
    transport::Transport,
};

/// Protocol of a listener.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scheme {
    Https,
    /// Mutual TLS with Traefik.
    Traefik,
    /// Redirects to this HTTPS port.
    Http {
        https_port: u16,
    },
}

/// Accepts connections until the edge stops.
pub(crate) async fn accept(
    context: Arc<EdgeContext>,
    listener: Socket,
    scheme: Scheme,
) -> Result<(), io::Error> {
    let listener = TcpListener::from_std(listener.into())?;
    loop {
        let accepted = tokio::select! {
            biased;
            () = context.stop.cancelled() => return Ok(()),
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => admit(&context, stream, peer, scheme),
            Err(error) if is_gone(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "the edge cannot accept connections; is the limit of open files too low?");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Returns the permit for a connection of a client or trusted proxy, or counts it as refused.
pub(crate) fn admit_client(context: &EdgeContext, client: IpAddr) -> Option<ClientPermit> {
    count_refusal(context, context.admission.admit(peer_at(context, client)))
}

/// Does the same for a connection to HTTPS over TCP, which can use the reserve for the control host.
pub(crate) fn admit_https(context: &EdgeContext, peer: Peer) -> Option<ClientPermit> {
    count_refusal(context, context.admission.admit_https(peer))
}

pub(crate) fn peer_at(context: &EdgeContext, address: IpAddr) -> Peer {
    match context.snapshot.load().proxies.source(address) {
        None => Peer::Client(address),
        Some(_) => Peer::Proxy(address),
    }
}

fn count_refusal(context: &EdgeContext, permit: Option<ClientPermit>) -> Option<ClientPermit> {
    if permit.is_none() {
        bump(&context.counters.refused_connections);
    }
    permit
}

fn admit(context: &Arc<EdgeContext>, stream: TcpStream, peer: SocketAddr, scheme: Scheme) {
    context.arrivals.note_connection(&stream, ArrivalKind::Connection, peer);
    if descriptors::admit(&stream).is_err() {
        return context.admission.note_lack_of_files();
    }
    let permit = match scheme {
        Scheme::Traefik => admit_https(context, Peer::Proxy(peer.ip())),
        Scheme::Https => admit_https(context, peer_at(context, peer.ip())),
        Scheme::Http { .. } => admit_client(context, peer.ip()),
    };
    let Some(permit) = permit else { return };
    prepare(&stream);
    let close = context.close.clone();
    let serving = serve(Arc::clone(context), stream, peer, scheme, permit);
    context.connections.spawn(async move {
        tokio::select! {
            biased;
            () = serving => {}
            () = seldom(close.cancelled()) => {}
        }
    });
}

async fn serve(
    context: Arc<EdgeContext>,
    stream: TcpStream,
    peer: SocketAddr,
    scheme: Scheme,
    permit: ClientPermit,
) {
    match scheme {
        Scheme::Https => Box::pin(service::serve_tls(context, stream, peer, permit)).await,
        Scheme::Traefik => Box::pin(traefik::serve(context, stream, peer, permit)).await,
        Scheme::Http { https_port } => {
            service::serve_plain(context, Transport::tcp(stream), https_port, permit).await
        }
    }
}
