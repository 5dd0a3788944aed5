//! Private connections: connections to a target that belong to one client connection, and end with it.
//!
//! With NTLM and Negotiate, a target serves all further requests on a connection as the user who has signed in. So a
//! request with such credentials gets a new connection, which never becomes available to other clients.

use std::{
    future::poll_fn,
    net::IpAddr,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::timeout;

use super::{
    AcquireError, Lease, Needs, Reuse, TargetPool, end_request, failed,
    lease::{AfterResponse, Sender},
};
use crate::{
    dial::Via,
    upstream::{Connector, Protocol, is_excluded},
    upstream_connection::UpstreamConnection,
};

/// Maximum number of idle private connections to one target, so that they leave room for other requests. The one that
/// has been idle longest is closed, and its client authenticates again.
const IDLE_MAX: usize = 512;
/// How long to wait until a connection has finished its previous request. It is long because no other connection can
/// replace it.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// A client connection as the owner of private connections. Dropping it closes them.
#[derive(Default)]
pub(crate) struct Owner {
    /// The pools in which it has had connections.
    pools: Mutex<Vec<Weak<TargetPool>>>,
}

impl Owner {
    /// Returns whether it might have private connections.
    pub(crate) fn has_connections(&self) -> bool {
        !self.pools.lock().is_empty()
    }

    fn remember(&self, pool: &Arc<TargetPool>) {
        let mut pools = self.pools.lock();
        pools.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(pool));
        pools.push(Arc::downgrade(pool));
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        for pool in self.pools.get_mut().iter().filter_map(Weak::upgrade) {
            pool.connections().private.0.lock().retain(|idle| idle.claim.owner.strong_count() > 0);
        }
    }
}

/// Identifies the requests that can use a private connection.
#[derive(Clone)]
pub(crate) struct Claim {
    owner: Weak<Owner>,
    /// The client behind a trusted proxy.
    forwarded: Option<IpAddr>,
    /// Whether the request has credentials, and so must not use a shared connection.
    has_credentials: bool,
}

impl Claim {
    pub(crate) fn new(owner: &Arc<Owner>, forwarded: Option<IpAddr>, has_credentials: bool) -> Self {
        Self { owner: Arc::downgrade(owner), forwarded, has_credentials }
    }

    fn is_same_client(&self, other: &Self) -> bool {
        self.owner.ptr_eq(&other.owner) && self.forwarded == other.forwarded
    }
}

struct IdleConnection {
    claim: Claim,
    sender: Sender,
    upstream: Arc<UpstreamConnection>,
}

impl IdleConnection {
    /// Unlike shared connections, these stay on a relay: a new one would not be authenticated.
    fn is_usable(&self) -> bool {
        let closed = match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender, _) => sender.is_closed(),
        };
        !closed && !self.upstream.lost.is_set()
    }
}

/// The idle private connections to one target, the oldest first.
#[derive(Default)]
pub(super) struct PrivateConnections(Mutex<Vec<IdleConnection>>);

impl PrivateConnections {
    /// Removes connections that were closed or have lost their path.
    pub(super) fn sweep(&self) {
        self.0.lock().retain(IdleConnection::is_usable);
    }

    /// Closes the connection that has been idle longest. Returns false if there is none.
    pub(super) fn close_oldest(&self) -> bool {
        let mut all = self.0.lock();
        (!all.is_empty()).then(|| all.remove(0)).is_some()
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    fn take(
        &self,
        claim: &Claim,
        protocol: Protocol,
        allows: impl Fn(Via) -> bool,
    ) -> Option<IdleConnection> {
        let mut all = self.0.lock();
        let index = all.iter().rposition(|idle| {
            idle.claim.is_same_client(claim)
                && matches!(idle.sender, Sender::Http1(_)) == (protocol == Protocol::Http1)
                && allows(idle.upstream.via)
                && idle.is_usable()
        })?;
        Some(all.remove(index))
    }
}

impl TargetPool {
    /// Returns whether the client has an idle private connection to this target.
    pub(crate) fn has_private(&self, claim: &Claim) -> bool {
        self.connections()
            .private
            .0
            .lock()
            .iter()
            .any(|idle| idle.claim.is_same_client(claim) && idle.is_usable())
    }

    /// Returns the client's private connection, or a new one if the request has credentials. None if the request can
    /// use a shared connection.
    pub(super) async fn acquire_private(
        self: &Arc<Self>,
        connector: &Connector,
        needs: Needs<'_>,
        claim: &Claim,
    ) -> Result<Option<Lease>, AcquireError> {
        let Needs { protocol, exclude, .. } = needs;
        let allows = |via| !is_excluded(via, exclude, connector.own_node());
        let mut lease = if let Some(mut idle) = self.connections().private.take(claim, protocol, allows)
            && is_ready(&mut idle.sender).await
        {
            self.lease(idle.sender, idle.upstream, true)
        } else if claim.has_credentials {
            let (io, upstream) = self.connect(connector, Needs { reuse: Reuse::None, ..needs }).await?;
            let sender = match protocol {
                Protocol::Http1 => Sender::Http1(upstream.start_http1(io)),
                Protocol::Http2 => {
                    let sender = connector.http2(io, Arc::clone(&upstream)).await;
                    Sender::Http2(sender.map_err(|error| failed(&upstream, &error))?, None)
                }
            };
            self.lease(sender, upstream, false)
        } else {
            return Ok(None);
        };
        lease.after = AfterResponse::Keep(Box::new(claim.clone()));
        Ok(Some(lease))
    }

    /// Keeps a connection for the next request of its client.
    pub(super) fn put_private(
        self: &Arc<Self>,
        claim: Claim,
        sender: Sender,
        upstream: Arc<UpstreamConnection>,
    ) {
        end_request(&upstream);
        // The owner must outlive the lock below, because dropping it takes the same lock.
        let Some(owner) = claim.owner.upgrade().filter(|_| !self.closed.load(Relaxed)) else { return };
        owner.remember(self);
        let mut all = self.connections().private.0.lock();
        if all.len() >= IDLE_MAX {
            all.remove(0);
        }
        all.push(IdleConnection { claim, sender, upstream });
    }
}

async fn is_ready(sender: &mut Sender) -> bool {
    match sender {
        Sender::Http1(sender) => {
            timeout(READY_TIMEOUT, poll_fn(|cx| sender.poll_ready(cx))).await == Ok(true)
        }
        Sender::Http2(..) => true,
    }
}
