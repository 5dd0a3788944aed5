//! State of one connection to a target.

use std::{
    net::IpAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    abandoned::ResetRequest,
    dial::{BoxedIo, Via},
    http1::{self, ExchangeError, SharedStream},
    pool::Place,
    progress::Progress,
    signal::Signal,
    upstream::Sender1,
};

/// Relayed connections that are older get no new requests, so that traffic returns to a restored local tunnel.
const RELAY_AGE: Duration = Duration::from_secs(10);
/// Interval for checking a connection whose path is lost.
const FAILURE_CHECK: Duration = Duration::from_secs(2);

/// The request that uses a connection.
#[derive(Clone, Debug)]
pub(crate) struct ActiveRequest {
    /// The client address for limits: an IPv4 address or an IPv6 /64.
    pub(crate) source: IpAddr,
    pub(crate) progress: Arc<Progress>,
}

/// Shared state of one connection to a target.
pub(crate) struct UpstreamConnection {
    pub(crate) via: Via,
    /// Set when the path is lost. Requests that can use another path then do so.
    pub(crate) lost: Signal,
    /// Whether it gets no new requests, although it still works.
    pub(crate) is_retired: AtomicBool,
    /// Whether it is closed after its first request.
    pub(crate) is_single_use: bool,
    /// The stream of an HTTP/1.1 connection.
    pub(crate) stream: OnceLock<Weak<SharedStream>>,
    /// Ends an HTTP/2 connection.
    pub(crate) shared_reset: ResetRequest,
    /// The request on an HTTP/1.1 connection.
    pub(crate) active_request: Mutex<Option<ActiveRequest>>,
    pub(crate) born: Instant,
    pub(crate) requests: Arc<AtomicU64>,
    pub(crate) place: Place,
}

impl UpstreamConnection {
    /// Starts HTTP/1.1.
    pub(crate) fn start_http1(&self, io: BoxedIo) -> Sender1 {
        // The kernel of a node that was killed would still deliver its requests.
        io.reset_at_crash();
        let connection = Box::new(http1::Connection::new(io));
        self.stream.get_or_init(|| Arc::downgrade(connection.stream()));
        connection
    }

    /// Closes an HTTP/1.1 connection while it is in use, as soon as the caller drops the result.
    pub(crate) fn revoke(&self) -> Option<BoxedIo> {
        self.stream.get()?.upgrade()?.close(ExchangeError::Revoked)
    }

    /// Waits until the other end has acknowledged nothing for too long. A read shows that only after a quarter of an hour.
    pub(crate) async fn failure(&self) {
        while !self.stream.get().and_then(Weak::upgrade).is_some_and(|stream| stream.has_timed_out()) {
            tokio::time::sleep(FAILURE_CHECK).await;
        }
    }

    /// Returns whether the connection can get new requests.
    pub(crate) fn accepts_requests(&self, now: Instant) -> bool {
        !self.lost.is_set()
            && !self.is_retired.load(Relaxed)
            && !self.is_single_use
            && (self.via == Via::Local || now.saturating_duration_since(self.born) < RELAY_AGE)
    }
}
