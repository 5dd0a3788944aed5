//! State that all connections and requests of an edge share.

use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{HeaderValue, Response};
use rustls::ServerConfig;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{open::OpenRequests, rate::RateLimits},
    body::EdgeBody,
    config::Limits,
    counters::Counters,
    gate::Gate,
    headers,
    limits::ConnectionLimiter,
    local_service::LocalService,
    snapshot::Snapshot,
    upstream::Connector,
};

/// State that all connections and requests of an edge share.
pub(crate) struct EdgeContext {
    pub(crate) snapshot: Arc<ArcSwap<Snapshot>>,
    pub(crate) connector: Connector,
    pub(crate) local: Arc<dyn LocalService>,
    pub(crate) gate: Arc<dyn Gate>,
    pub(crate) rates: RateLimits,
    pub(crate) open: OpenRequests,
    pub(crate) counters: Arc<Counters>,
    pub(crate) limiter: Arc<ConnectionLimiter>,
    pub(crate) limits: Limits,
    pub(crate) node_name: String,
    pub(crate) node_header: HeaderValue,
    pub(crate) tls: Arc<ServerConfig>,
    /// Whether clients that send no server name get a certificate.
    pub(crate) has_own_certificate: bool,
    /// Cancelled when the edge starts to accept clients.
    pub(crate) serving: CancellationToken,
    /// Cancelled when no new connections and requests are accepted. Active ones can finish.
    pub(crate) stop: CancellationToken,
    /// Cancelled when everything must end.
    pub(crate) close: CancellationToken,
    /// Tasks of client connections and their HTTP/2 streams.
    pub(crate) connections: TaskTracker,
    /// Tasks that do not delay the shutdown: upgraded connections, ports, and TLS passthrough.
    pub(crate) background: TaskTracker,
}

impl EdgeContext {
    /// Adds the node name and the request ID to a response, and counts it.
    pub(crate) fn finish_response(
        &self,
        mut response: Response<EdgeBody>,
        id: &HeaderValue,
    ) -> Response<EdgeBody> {
        self.counters.answered(response.status());
        let fields = response.headers_mut();
        fields.insert(headers::NODE, self.node_header.clone());
        fields.insert(headers::REQUEST_ID, id.clone());
        response
    }
}
