//! Binds the UDP ports of HTTP/3 while they are not published, and admits connections.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use aws_lc_rs::hmac;
use futures_util::future::select_all;
use pangolin_host::clock::next_beat;
use quinn::{ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig, Incoming, TokioRuntime};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    connection::{self, Admission},
    is_proxy,
    streams::NO_ERROR,
    tls::Handshake,
};
use crate::{
    accept::admit_client,
    connection::LINGER,
    context::EdgeContext,
    error::EdgeError,
    listen::{self, Binding},
    ports::owner::PortOwner,
};

/// How often to check whether a resource has published one of the ports, or no longer has.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of concurrent handshakes with addresses that might be forged. Further clients must first prove their
/// address, which costs one round trip (RFC 9000 §8.1.2).
const UNVALIDATED_MAX: usize = 64;
/// Minimum time between two stateless resets. After a restart, each earlier client needs one.
const RESET_INTERVAL: Duration = Duration::from_millis(1);
/// Length of connection IDs, in bytes.
const ID_LEN: usize = 8;

/// Serves HTTP/3 until the edge closes. Returns earlier if it is off, or if another program has one of its ports.
pub(crate) async fn listen(context: Arc<EdgeContext>) {
    let unvalidated = Arc::new(Semaphore::new(UNVALIDATED_MAX));
    while !context.http3.addresses.is_empty() {
        if is_published(&context) {
            tracing::info!("HTTP/3 is off while a resource publishes its UDP port");
            let released = async {
                wait_until_published_is(&context, false).await;
                // The socket of the published port closes in another task.
                sleep(CHECK_INTERVAL).await;
            };
            if context.stop.run_until_cancelled(released).await.is_none() {
                return;
            }
            continue;
        }
        let endpoints = match bind_all(&context) {
            Ok(endpoints) => endpoints,
            Err(_) if is_published(&context) => continue,
            // There is no second attempt, because it could take the port of a program that restarts.
            Err(error) => return warn_unbound(&error),
        };
        serve(&context, endpoints, &unvalidated).await;
        // The sockets close in other tasks.
        if context.stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// Serves HTTP/3 on a floating address while its port is not published, until `close`.
pub(crate) async fn listen_on_floating(
    context: Arc<EdgeContext>,
    address: SocketAddr,
    close: CancellationToken,
) {
    let Some(key) = context.http3.floating_key(address) else { return };
    let unvalidated = Arc::new(Semaphore::new(UNVALIDATED_MAX));
    while !close.is_cancelled() && !context.stop.is_cancelled() {
        if context.http3.is_listening() && !is_published(&context) {
            let endpoint = match bind(&context, address, &key, Binding::Floating) {
                Ok(endpoint) => endpoint,
                Err(error) => return warn_unbound(&error),
            };
            tokio::select! {
                () = close.cancelled() => {}
                () = wait_until_published_is(&context, true) => {}
                () = admit_all(&context, &endpoint, &unvalidated) => {}
            }
            endpoint.close(NO_ERROR, b"");
            let _ = timeout(LINGER, endpoint.wait_idle()).await;
        }
        context.stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await;
    }
}

fn warn_unbound(error: &EdgeError) {
    let reason = match error {
        EdgeError::InUse { address } => {
            let owner = PortOwner::of(*address, true).unwrap_or(PortOwner::Unknown);
            format!("{address}/udp is used by {}", owner.describe(address.port()))
        }
        error => error.to_string(),
    };
    tracing::warn!(
        reason,
        "failed to open the UDP port of HTTP/3; visitors use TCP. Free the port and restart the node, or remove edge.http3"
    );
}

fn is_published(context: &EdgeContext) -> bool {
    let snapshot = context.snapshot.load();
    context.http3.ports().any(|port| snapshot.ports.contains_key(&port))
}

async fn wait_until_published_is(context: &EdgeContext, wanted: bool) {
    while is_published(context) != wanted {
        tokio::time::sleep_until(next_beat(CHECK_INTERVAL).into()).await;
    }
}

fn bind_all(context: &Arc<EdgeContext>) -> Result<Vec<Endpoint>, EdgeError> {
    context.http3.addresses.iter().map(|(address, key)| bind(context, *address, key, Binding::Own)).collect()
}

/// The endpoint responds from the address that the client has used, also if it is bound to all addresses.
fn bind(
    context: &Arc<EdgeContext>,
    address: SocketAddr,
    key: &hmac::Key,
    binding: Binding,
) -> Result<Endpoint, EdgeError> {
    let mut config = EndpointConfig::new(Arc::new(key.clone()));
    config.cid_generator(|| Box::new(RandomIds)).min_reset_interval(RESET_INTERVAL);
    let server = Handshake::new(context).config()?;
    listen::bind_udp(address, binding)
        .and_then(|socket| Endpoint::new(config, Some(server), socket, Arc::new(TokioRuntime)))
        .map_err(|error| listen::problem(address, error))
}

/// Serves clients until a port is published or the edge closes. Then closes all connections.
async fn serve(context: &Arc<EdgeContext>, endpoints: Vec<Endpoint>, unvalidated: &Arc<Semaphore>) {
    let accepting: Vec<_> =
        endpoints.iter().map(|endpoint| Box::pin(admit_all(context, endpoint, unvalidated))).collect();
    let announcing = async {
        context.http3.is_listening.store(true, Relaxed);
        context.stop.cancelled().await;
        context.http3.is_listening.store(false, Relaxed);
        context.close.cancelled().await;
    };
    tokio::select! {
        () = announcing => {}
        () = wait_until_published_is(context, true) => {}
        // Only an error of its socket ends an endpoint. The caller binds all of them again.
        _ = select_all(accepting) => {}
    }
    context.http3.is_listening.store(false, Relaxed);
    for endpoint in &endpoints {
        endpoint.close(NO_ERROR, b"");
    }
    // Otherwise, the process could end before clients have received the end of their connections.
    for endpoint in &endpoints {
        let _ = timeout(LINGER, endpoint.wait_idle()).await;
    }
}

async fn admit_all(context: &Arc<EdgeContext>, endpoint: &Endpoint, unvalidated: &Arc<Semaphore>) {
    let Ok(bound) = endpoint.local_addr() else { return };
    while let Some(incoming) = endpoint.accept().await {
        let local = SocketAddr::new(incoming.local_ip().unwrap_or(bound.ip()), bound.port());
        admit(context, incoming, local, unvalidated);
    }
}

/// Starts the handshake of a client. Until its address is validated, it does not count for any limit of connections.
fn admit(context: &Arc<EdgeContext>, incoming: Incoming, local: SocketAddr, unvalidated: &Arc<Semaphore>) {
    let peer = incoming.remote_address();
    // A proxy that forwards UDP can't send the address of its client, and rules must not apply to its own.
    if context.stop.is_cancelled() || is_proxy(context, peer) {
        return incoming.refuse();
    }
    let admission = if incoming.remote_address_validated() {
        let Some(permit) = admit_client(context, peer.ip()) else { return incoming.refuse() };
        Admission::Validated(permit)
    } else {
        // If the Retry fails, the client is refused.
        let Ok(slot) = Arc::clone(unvalidated).try_acquire_owned() else { return drop(incoming.retry()) };
        Admission::Unvalidated(slot)
    };
    context.connections.spawn(Box::pin(connection::serve(Arc::clone(context), incoming, local, admission)));
}

/// Creates connection IDs. Those of quinn contain a checksum with a random key, so after a restart it would ignore the
/// packets of earlier connections instead of resetting them.
struct RandomIds;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::random::<[u8; ID_LEN]>())
    }

    fn cid_len(&self) -> usize {
        ID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
