//! State that all connections and requests of an edge share.

use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body::Body as _;
use pangolin_host::stalls::StallLimiter;
use rustls::ServerConfig;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{cluster_rate::ClusterRates, open::OpenRequests, port::PortChanges, rate::RateLimits},
    admission::ClientAdmission,
    bans::Bans,
    body::EdgeBody,
    compression::Compressors,
    config::Limits,
    copies::Copies,
    counters::Counters,
    gate::Gate,
    headers,
    http3::Http3,
    local_service::LocalService,
    page::RenderPage,
    ports::udp_activity::RelayedFlows,
    proofs::Proofs,
    request_log::RequestQueue,
    snapshot::Snapshot,
    traefik::Traefik,
    upstream::Connector,
    windows::WindowBudget,
};

/// State that all connections and requests of an edge share.
pub(crate) struct EdgeContext {
    pub(crate) snapshot: Arc<ArcSwap<Snapshot>>,
    pub(crate) proofs: Proofs,
    /// Some of the addresses that have connected to HTTPS since the node last asked.
    pub(crate) recent_peers: parking_lot::Mutex<std::collections::BTreeSet<std::net::IpAddr>>,
    /// Who has arrived at the public ports.
    pub(crate) arrivals: pangolin_host::arrivals::Arrivals,
    /// The clients of HTTP/3 that have acknowledged packets.
    pub(crate) http3_acknowledgements: pangolin_host::arrivals::Arrivals,
    pub(crate) connector: Connector,
    pub(crate) local: Arc<dyn LocalService>,
    pub(crate) gate: Arc<dyn Gate>,
    pub(crate) rates: RateLimits,
    pub(crate) cluster_rates: ClusterRates,
    pub(crate) bans: Bans,
    pub(crate) open: OpenRequests,
    pub(crate) port_changes: PortChanges,
    pub(crate) compressors: Compressors,
    pub(crate) copies: Arc<Copies>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) requests: Arc<RequestQueue>,
    pub(crate) admission: ClientAdmission,
    pub(crate) relayed_flows: RelayedFlows,
    pub(crate) stalls: Arc<StallLimiter>,
    pub(crate) window_budget: WindowBudget,
    pub(crate) limits: Limits,
    pub(crate) render_page: RenderPage,
    pub(crate) node_name: String,
    pub(crate) node_header: HeaderValue,
    pub(crate) tls: Arc<ServerConfig>,
    /// Whether clients that send no server name get a certificate.
    pub(crate) has_own_certificate: bool,
    pub(crate) http3: Http3,
    /// The Traefik on this host, if the node uses one.
    pub(crate) traefik: Option<Traefik>,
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
    /// Adds the node name and the request ID to a response, removes a body that it must not have, and counts it. Each
    /// response passes through here.
    pub(crate) fn finish_response(
        &self,
        mut response: Response<EdgeBody>,
        method: &Method,
        id: &HeaderValue,
    ) -> Response<EdgeBody> {
        self.counters.answered(response.status());
        remove_forbidden_body(&mut response, method);
        let fields = response.headers_mut();
        fields.insert(headers::NODE, self.node_header.clone());
        fields.insert(headers::REQUEST_ID, id.clone());
        response
    }
}

/// Removes the body of responses to HEAD, and of those with status 204 and 304 (RFC 9110 §6.4.1). hyper does this only
/// for HTTP/1, and HTTP/2 clients reject such a response.
fn remove_forbidden_body(response: &mut Response<EdgeBody>, method: &Method) {
    match response.status() {
        StatusCode::NO_CONTENT => drop(response.headers_mut().remove(header::CONTENT_LENGTH)),
        StatusCode::NOT_MODIFIED => {}
        _ if method == Method::HEAD => {
            // An empty body does not show the length for GET: its creator might have omitted the content.
            if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
                response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(length.into());
            }
        }
        _ => return,
    }
    *response.body_mut() = EdgeBody::empty();
}
