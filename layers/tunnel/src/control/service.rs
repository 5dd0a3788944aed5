//! HTTP requests of connectors: sign-in, provisioning and the start of WebSockets.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::Body;
use http_body_util::{BodyExt as _, Empty, Full, Limited, combinators::BoxBody};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use ipnet::Ipv4Net;
use pangolin_core::{
    NodeId, SiteId, TargetId,
    model::{
        check_failure::CheckFailure,
        cluster::inquiry::{Inquiry, InquiryResult},
        observation::{Attachment, ConnectorSeen, SpareNetworks, TargetHealth},
        record::Digest,
    },
};
use pangolin_host::task;
use pangolin_http::BoundConnection;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::watch, time::timeout};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{handshake::derive_accept_key, protocol::Role},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use zeroize::Zeroizing;

use super::{
    Clock, ProvisionError, Provisioned, SignedInConnector, SiteControl,
    attached::{AttachedSockets, SocketCommand},
    confirmations::Confirmation,
    history::History,
    over_tls::{DatagramSlots, forward, limits as datagram_limits},
    plan_wakers::PlanWakers,
    socket::{Socket, limits},
    token::{TokenError, Tokens},
};
use crate::streams::CLIENT_TYPE;

/// Returns a session token.
pub const TOKEN_PATH: &str = "/api/v1/auth/newt/get-token";
/// Returns credentials for a provisioning key or an invitation.
pub const PROVISION_PATH: &str = "/api/v1/auth/newt/register";
/// Tells a connector whether to update itself. The response is always no.
pub const VERSION_PATH: &str = "/api/v1/auth/newt/version";
/// Opens the control socket.
pub const SOCKET_PATH: &str = "/api/v1/ws";
/// Opens a WebSocket for WireGuard datagrams. `pangolin-connector` uses it if its network blocks UDP. With
/// [`CLIENT_TYPE`], it opens a stream connection.
pub const DATAGRAMS_PATH: &str = "/api/v1/tunnel/datagrams";

/// Maximum length of a request body, in bytes. Its fields have at most 63 characters each.
const BODY_MAX: usize = 4 << 10;
/// Time for receiving the body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between the response and the start of the WebSocket.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the result of an inquiry. The connector tries for 2 s, and other nodes wait for 3 s.
const INQUIRY_TIMEOUT: Duration = Duration::from_millis(2600);
/// Time for closing the sockets when the node drains.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Request extension with the address of the client.
#[derive(Clone, Copy, Debug)]
pub struct RemoteAddress(pub SocketAddr);

/// Request extension that says that the [`RemoteAddress`] is that of a proxy.
#[derive(Clone, Copy, Debug)]
pub struct Proxied;

/// Request extension with the server's function that prepares an upgraded connection for much traffic.
#[derive(Clone, Copy, Debug)]
pub struct BulkUpgrade(pub fn(Upgraded) -> BoundConnection);

/// Body of a response.
pub type ResponseBody = BoxBody<Bytes, Infallible>;

/// Handles the control channel at this node.
pub struct ControlService {
    site_control: Arc<dyn SiteControl>,
    tokens: Tokens,
    now: Clock,
    attached: Arc<AttachedSockets>,
    history: Arc<Mutex<History>>,
    plan_wakers: Arc<PlanWakers>,
    datagram_slots: DatagramSlots,
    sockets: TaskTracker,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credentials {
    newt_id: String,
    secret: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Token {
    token: String,
    server_version: &'static str,
    /// `pangolin-connector` does not return to the hosts that a restore has replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    lineage: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProvisionRequest {
    provisioning_key: String,
    #[serde(default)]
    name: Option<String>,
    /// If the connector creates the secret, it can repeat the request after a lost response.
    #[serde(default)]
    secret: Option<String>,
}

/// A request body from a connector.
trait RequestBody: DeserializeOwned {
    /// Its format, for error messages.
    const FORMAT: &'static str;
}

impl RequestBody for Credentials {
    const FORMAT: &'static str = r#"{"newtId", "secret"}"#;
}

impl RequestBody for ProvisionRequest {
    const FORMAT: &'static str = r#"{"provisioningKey", "name", "secret"}"#;
}

fn parse_body<T: RequestBody>(body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| format!("invalid body, expected {}: {error}", T::FORMAT))
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_bodies(body: &[u8]) {
    let _ = parse_body::<Credentials>(body);
    let _ = parse_body::<ProvisionRequest>(body);
}

/// New credentials, in Newt's format.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NewCredentials<'a> {
    newt_id: &'a str,
    secret: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer: Option<&'a str>,
}

/// Common format of all responses.
#[derive(Serialize)]
struct Envelope<'a, T> {
    data: Option<T>,
    success: bool,
    error: bool,
    message: &'a str,
    status: u16,
}

impl ControlService {
    /// Creates the service. All nodes must have the same `token_key`, so that each accepts the tokens of the others.
    /// Call it within a Tokio runtime.
    #[must_use]
    pub fn new(site_control: Arc<dyn SiteControl>, token_key: [u8; 32], now: Clock) -> Self {
        let stop = CancellationToken::new();
        let history = Arc::new(Mutex::new(History::default()));
        let mut plan = site_control.plan();
        let updated_history = Arc::clone(&history);
        let stop_history = stop.clone();
        task::spawn(stop_history.run_until_cancelled_owned(async move {
            loop {
                {
                    // Lock the history before reading the plan, so that plans are stored in order.
                    let mut history = updated_history.lock();
                    history.update(&plan.borrow_and_update(), now());
                }
                if plan.changed().await.is_err() {
                    return;
                }
            }
        }));
        let plan_wakers = Arc::new(PlanWakers::default());
        let wakers = Arc::clone(&plan_wakers);
        let plan = site_control.plan();
        task::spawn(stop.clone().run_until_cancelled_owned(async move { wakers.follow(plan).await }));
        Self {
            site_control,
            tokens: Tokens::new(&token_key),
            now,
            attached: AttachedSockets::new(),
            history,
            plan_wakers,
            datagram_slots: DatagramSlots::default(),
            sockets: TaskTracker::new(),
            _stop_on_drop: stop.clone().drop_guard(),
            stop,
        }
    }

    /// Replaces the keys for session tokens. The first one signs new tokens, all are accepted.
    pub fn set_token_keys(&self, keys: &[Zeroizing<[u8; 32]>]) {
        self.tokens.set(keys);
    }

    /// Whether this service handles requests for `path`.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        matches!(path, TOKEN_PATH | PROVISION_PATH | VERSION_PATH | SOCKET_PATH | DATAGRAMS_PATH)
    }

    /// Handles a request for one of the paths that it [`serves`](Self::serves). An open control socket runs in a
    /// separate task.
    pub async fn handle<B>(&self, request: Request<B>) -> Response<ResponseBody>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + std::marker::Sync>>,
    {
        if matches!(request.uri().path(), SOCKET_PATH | DATAGRAMS_PATH) && self.is_unknown(&request) {
            self.site_control.catch_up().await;
        }
        let mut response = match (request.method(), request.uri().path()) {
            (&Method::GET, SOCKET_PATH) => return self.open_socket(request),
            (&Method::GET, DATAGRAMS_PATH) if is_for_streams(&request) => return self.open_streams(request),
            (&Method::GET, DATAGRAMS_PATH) => return self.open_datagrams(request),
            (&Method::POST, TOKEN_PATH) => match read_body(request).await {
                Ok(body) => self.token(&body).await,
                Err(response) => *response,
            },
            (&Method::POST, PROVISION_PATH) => match read_body(request).await {
                Ok(body) => self.provision(&body).await,
                Err(response) => *response,
            },
            (&Method::POST, VERSION_PATH) => empty_response(StatusCode::NO_CONTENT),
            (_, TOKEN_PATH | PROVISION_PATH | VERSION_PATH) => not_allowed("POST"),
            (_, SOCKET_PATH | DATAGRAMS_PATH) => not_allowed("GET"),
            _ => error_response(StatusCode::NOT_FOUND, "unknown path"),
        };
        // Newt keeps the connection for its next sign-in. If the node has failed by then, Newt loses 30 s, and with HTTP/2
        // many minutes. The edge translates this field for HTTP/2.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    }

    /// The sites with a control socket at this node. Don't call this service while you borrow the value: a socket that
    /// opens would block, because it has to update it.
    #[must_use]
    pub fn attached(&self) -> watch::Receiver<BTreeSet<SiteId>> {
        self.attached.sites()
    }

    /// Whether the connector of a site sends its datagrams to this node over TLS.
    #[must_use]
    pub fn is_over_tls(&self, site: SiteId) -> bool {
        self.datagram_slots.contains(site)
    }

    /// Health of the targets, as reported by the connectors at this node.
    #[must_use]
    pub fn target_health(&self) -> watch::Receiver<BTreeMap<TargetId, TargetHealth>> {
        self.attached.health()
    }

    /// Why health checks fail, as reported by the connectors at this node.
    #[must_use]
    pub fn check_failures(&self) -> watch::Receiver<BTreeMap<TargetId, CheckFailure>> {
        self.attached.check_failures()
    }

    /// State of the tunnels of the sites attached to this node.
    #[must_use]
    pub fn attachments(&self) -> watch::Receiver<BTreeMap<SiteId, Attachment>> {
        self.attached.attachments()
    }

    /// The connectors with a control socket at this node, by site.
    #[must_use]
    pub fn connectors(&self) -> watch::Receiver<BTreeMap<SiteId, Vec<ConnectorSeen>>> {
        self.attached.connectors()
    }

    /// The control sockets of the active connectors that use no proxy, and have just responded.
    #[must_use]
    pub fn direct_sockets(&self) -> Vec<super::DirectSocket> {
        self.attached.direct(std::time::Instant::now())
    }

    /// The same connectors, by site and by the digest of their secret.
    #[must_use]
    pub fn connectors_by_secret(&self) -> watch::Receiver<BTreeMap<SiteId, BTreeMap<Digest, ConnectorSeen>>> {
        self.attached.connectors_by_secret()
    }

    /// The networks that the connectors with the tunnels of their sites allow, if they can carry networks.
    #[must_use]
    pub fn allowed_networks(&self) -> watch::Receiver<BTreeMap<SiteId, Vec<Ipv4Net>>> {
        self.attached.allowed_networks()
    }

    /// The connectors that wait for the tunnels of their sites, and the networks that they allow.
    #[must_use]
    pub fn spare_networks(&self) -> watch::Receiver<BTreeMap<SiteId, Vec<SpareNetworks>>> {
        self.attached.spare_networks()
    }

    /// The sites whose connectors reported a shutdown to this node and have not reconnected here, with the time. Ignore
    /// entries older than [`super::STOPPED_LIFETIME`].
    #[must_use]
    pub fn stopped_connectors(&self) -> watch::Receiver<BTreeMap<SiteId, Instant>> {
        self.attached.stopped_connectors()
    }

    /// Moves the tunnel of a single-homed connector at this node to `node` immediately, before the plan changes. `node`
    /// must already have the WireGuard peer. Multi-homed connectors are not affected, nor is one that already has its
    /// tunnel there. Returns whether the site has a control socket here.
    pub fn move_to(&self, site: SiteId, node: NodeId) -> bool {
        self.attached.send_command(site, &SocketCommand::MoveTo(node))
    }

    /// Asks the connector that has the tunnels of a site, and for [`Inquiry::Sources`] also the spares. None: they have no
    /// control socket here.
    pub async fn inquire(&self, site: SiteId, inquiry: Inquiry) -> Option<InquiryResult> {
        let (sender, mut results) = tokio::sync::mpsc::channel(super::attached::SITE_SOCKETS_MAX);
        let asks_spares = matches!(inquiry, Inquiry::Sources(_));
        let busy =
            || Some(InquiryResult::Unavailable("the connector is busy, or does not respond".to_owned()));
        if !self.attached.has_room(site) {
            return busy();
        }
        self.attached.send_command(site, &SocketCommand::Inquire(inquiry, sender));
        let deadline = tokio::time::Instant::now() + INQUIRY_TIMEOUT;
        match tokio::time::timeout_at(deadline, results.recv()).await {
            Ok(Some(InquiryResult::Sources(first))) if asks_spares => {
                Some(super::inquiries::join_sources(first, results, deadline).await)
            }
            Ok(result) => result,
            Err(_) => busy(),
        }
    }

    /// Waits until the connectors of these sites have applied the current plan, or until `deadline`. Returns the results of
    /// those whose control sockets are here.
    pub async fn wait_for_connectors(
        &self,
        sites: &[SiteId],
        deadline: tokio::time::Instant,
    ) -> BTreeMap<SiteId, Confirmation> {
        let plan = Arc::clone(&self.site_control.plan().borrow());
        let mut changes = self.attached.confirmation_changes();
        let mut results = BTreeMap::new();
        for site in sites.iter().filter_map(|id| plan.sites.get(id)) {
            let current = || self.attached.confirmation(site.site, site.config_version);
            while current() == Some(Confirmation::Pending)
                && tokio::time::timeout_at(deadline, changes.changed()).await.is_ok()
            {}
            results.extend(current().map(|confirmation| (site.site, confirmation)));
        }
        results
    }

    /// Rejects new sockets and closes the existing ones, so that the connectors use another node. Their tunnels stay
    /// open.
    pub async fn close(&self) {
        self.attached.drain();
        self.sockets.close();
        if timeout(DRAIN_TIMEOUT, self.sockets.wait()).await.is_err() {
            self.stop.cancel();
        }
    }

    /// Newt accepts any 2xx status, stores the credentials and deletes the key.
    async fn provision(&self, body: &[u8]) -> Response<ResponseBody> {
        let ProvisionRequest { provisioning_key, name, secret } = match parse_body(body) {
            Ok(request) => request,
            Err(message) => return error_response(StatusCode::BAD_REQUEST, &message),
        };
        let name = name.filter(|name| !name.trim().is_empty());
        match self.site_control.provision(provisioning_key, name, secret).await {
            Ok(Provisioned { connector_id, secret, issuer }) => {
                let issuer = issuer.as_deref();
                let data = NewCredentials { newt_id: &connector_id, secret: &secret, issuer };
                let message = "Site created successfully";
                let envelope =
                    Envelope { data: Some(data), success: true, error: false, message, status: 201 };
                let mut response = json_response(&envelope);
                *response.status_mut() = StatusCode::CREATED;
                response
            }
            Err(error) => {
                let status = match &error {
                    ProvisionError::Key | ProvisionError::Invitation(_) => StatusCode::UNAUTHORIZED,
                    ProvisionError::Site { later: false, .. } => StatusCode::BAD_REQUEST,
                    ProvisionError::Site { later: true, .. } => StatusCode::SERVICE_UNAVAILABLE,
                };
                error_response(status, &error.to_string())
            }
        }
    }

    async fn token(&self, body: &[u8]) -> Response<ResponseBody> {
        let credentials: Credentials = match parse_body(body) {
            Ok(credentials) => credentials,
            Err(message) => return error_response(StatusCode::BAD_REQUEST, &message),
        };
        let sign_in = || {
            let connector = self.site_control.sign_in(&credentials.newt_id, &credentials.secret)?;
            Some((connector, self.site_control.secrets(connector.site)?))
        };
        let mut signed_in = sign_in();
        if signed_in.is_none() {
            self.site_control.catch_up().await;
            if let Err(reason) =
                self.site_control.accept_imported(&credentials.newt_id, &credentials.secret).await
            {
                return error_response(StatusCode::SERVICE_UNAVAILABLE, &reason.to_string());
            }
            signed_in = sign_in();
        }
        let Some((connector, secrets)) = signed_in else {
            return error_response(
                StatusCode::BAD_REQUEST,
                "the id or the secret is incorrect, or the site is disabled",
            );
        };
        let token = self.tokens.issue(connector, secrets.len() > 1, (self.now)());
        let lineage = self.site_control.addresses().map(|addresses| addresses.lineage);
        json_response(&Envelope {
            data: Some(Token { token, server_version: env!("CARGO_PKG_VERSION"), lineage }),
            success: true,
            error: false,
            message: "Token created successfully",
            status: 200,
        })
    }

    fn open_socket<B: Send + 'static>(&self, request: Request<B>) -> Response<ResponseBody> {
        let WebSocketRequest { accept, signed_in } = match self.check_websocket_request(&request) {
            Ok(valid) => valid,
            Err(response) => return *response,
        };
        let query = request.uri().query().unwrap_or_default();
        let reached_at = query_parameter(query, "reachedAt").and_then(|address| address.parse().ok());
        if let Some(address) = reached_at {
            self.site_control.reached_at(address);
        }
        let address = remote_address(&request);
        let (guard, commands) = match self.attached.admit(signed_in.site, address) {
            Ok(admitted) => admitted,
            Err(error) => return error_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
        };
        if let Some(address) = reached_at
            && request.extensions().get::<Proxied>().is_none()
        {
            guard.set_reached_at(address);
        }
        let site_control = Arc::clone(&self.site_control);
        let now = self.now;
        let stop = self.stop.clone();
        let plan_waker = self.plan_wakers.subscribe(signed_in.site);
        let links =
            super::socket::SocketLinks { guard, commands, history: Arc::clone(&self.history), plan_waker };
        self.sockets.spawn(task::boxed(async move {
            let Some(upgraded) = upgraded(request).await else { return };
            let ws = WebSocketStream::from_raw_socket(upgraded, Role::Server, Some(limits())).await;
            let socket = Socket::new(site_control, now, signed_in, links, ws, address.ip());
            stop.run_until_cancelled(Box::pin(socket.run())).await;
        }));
        switching_protocols(&accept)
    }

    fn open_datagrams<B: Send + 'static>(&self, request: Request<B>) -> Response<ResponseBody> {
        let WebSocketRequest { accept, signed_in: SignedInConnector { site, .. } } =
            match self.check_websocket_request(&request) {
                Ok(valid) => valid,
                Err(response) => return *response,
            };
        let Some(wireguard) = self.site_control.wireguard() else {
            return error_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node has no tunnels; try another node",
            );
        };
        let Some(slot) = self.datagram_slots.acquire(site) else {
            return error_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node has reached its limit of tunnels over TLS; try another node",
            );
        };
        let stop = self.stop.clone();
        let tunnels = self.site_control.tunnels().cloned();
        let source = remote_address(&request).ip();
        self.sockets.spawn(task::boxed(async move {
            let _slot = slot;
            let Some(upgraded) = upgraded(request).await else { return };
            let limits = Some(datagram_limits());
            let ws = WebSocketStream::from_raw_socket(upgraded, Role::Server, limits).await;
            tracing::info!(%site, "tunnel over TLS opened");
            // A connector opens the WebSocket before it knows whether UDP works. Only a datagram shows that it uses it.
            let mut in_use = None;
            let note_datagram = || {
                in_use.get_or_insert_with(|| {
                    tunnels.as_ref().map(|layer| layer.begin_tls_tunnel(site, source))
                });
            };
            let ended = stop.run_until_cancelled(Box::pin(forward(ws, wireguard, note_datagram))).await;
            let reason = ended.and_then(Result::err);
            tracing::info!(%site, reason, "tunnel over TLS closed");
        }));
        switching_protocols(&accept)
    }

    fn open_streams<B: Send + 'static>(&self, request: Request<B>) -> Response<ResponseBody> {
        let WebSocketRequest { accept, signed_in: SignedInConnector { site, .. } } =
            match self.check_websocket_request(&request) {
                Ok(valid) => valid,
                Err(response) => return *response,
            };
        let org = self.site_control.sharing_org(site);
        let source = remote_address(&request).ip();
        let Some(slot) =
            self.site_control.tunnels().and_then(|tunnels| tunnels.admit_streams(site, org, source))
        else {
            return error_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node has no tunnel to the site, or has reached its limit of stream connections",
            );
        };
        let bulk = request.extensions().get::<BulkUpgrade>().copied();
        // It ends with its tunnel, so that open flows continue while the node drains.
        task::spawn(async move {
            let Some(upgraded) = upgraded(request).await else { return };
            let connection = match bulk {
                Some(BulkUpgrade(prepare)) => prepare(upgraded.into_inner()),
                None => BoundConnection::unbound(upgraded),
            };
            if let Err(error) = slot.serve(connection).await {
                tracing::debug!(%site, %error, "stream connection closed");
            }
        });
        switching_protocols(&accept)
    }

    /// Checks whether a request can open a WebSocket. Otherwise returns the error response.
    fn check_websocket_request<B>(
        &self,
        request: &Request<B>,
    ) -> Result<WebSocketRequest, Box<Response<ResponseBody>>> {
        let accept = match websocket_key(request) {
            Ok(key) => derive_accept_key(key.as_bytes()),
            Err(message) => return Err(Box::new(error_response(StatusCode::BAD_REQUEST, message))),
        };
        let query = request.uri().query().unwrap_or_default();
        if query_parameter(query, "clientType").is_some_and(|kind| kind != "newt") && !is_for_streams(request)
        {
            return Err(Box::new(error_response(StatusCode::BAD_REQUEST, "invalid clientType: use newt")));
        }
        let signed_in = self
            .check_token(request)
            .map_err(|error| Box::new(error_response(StatusCode::UNAUTHORIZED, &error.to_string())))?;
        Ok(WebSocketRequest { accept, signed_in })
    }

    fn check_token<B>(&self, request: &Request<B>) -> Result<SignedInConnector, TokenError> {
        let token = query_parameter(request.uri().query().unwrap_or_default(), "token").unwrap_or_default();
        self.tokens.check(token, (self.now)(), |site| self.site_control.secrets(site))
    }

    /// Whether this node does not know the site or the secret of the token. Another node might have issued it for a new
    /// one.
    fn is_unknown<B>(&self, request: &Request<B>) -> bool {
        self.check_token(request) == Err(TokenError::Invalid)
    }
}

/// Reads the body of a request, or returns the error response.
async fn read_body<B>(request: Request<B>) -> Result<Bytes, Box<Response<ResponseBody>>>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + std::marker::Sync>>,
{
    let body = Limited::new(request.into_body(), BODY_MAX).collect();
    let (status, message) = match timeout(BODY_TIMEOUT, Box::pin(body)).await {
        Ok(Ok(body)) => return Ok(body.to_bytes()),
        Ok(Err(error)) => (StatusCode::BAD_REQUEST, format!("the body was not received: {error}")),
        Err(_) => (StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time".to_owned()),
    };
    Err(Box::new(error_response(status, &message)))
}

fn remote_address<B>(request: &Request<B>) -> SocketAddr {
    let unknown = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    request.extensions().get().map_or(unknown, |RemoteAddress(address)| *address)
}

fn is_for_streams<B>(request: &Request<B>) -> bool {
    let client_type = query_parameter(request.uri().query().unwrap_or_default(), "clientType");
    request.uri().path() == DATAGRAMS_PATH && client_type == Some(CLIENT_TYPE)
}

/// A valid request for a WebSocket.
struct WebSocketRequest {
    /// Value of `Sec-WebSocket-Accept`.
    accept: String,
    signed_in: SignedInConnector,
}

/// Returns the connection of a request after the response was sent.
async fn upgraded<B: Send + 'static>(request: Request<B>) -> Option<TokioIo<Upgraded>> {
    match timeout(UPGRADE_TIMEOUT, hyper::upgrade::on(request)).await {
        Ok(Ok(upgraded)) => return Some(TokioIo::new(upgraded)),
        Ok(Err(error)) => tracing::debug!(%error, "failed to open a WebSocket"),
        Err(_) => tracing::debug!("the WebSocket was not opened in time"),
    }
    None
}

/// The response that switches a connection to WebSocket.
fn switching_protocols(key: &str) -> Response<ResponseBody> {
    let mut response = empty_response(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    if let Ok(accept) = HeaderValue::from_str(key) {
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    }
    response
}

/// The key of a WebSocket request (RFC 6455, 4.2.1), or what is missing.
fn websocket_key<B>(request: &Request<B>) -> Result<&HeaderValue, &'static str> {
    let headers = request.headers();
    if request.version() != Version::HTTP_11 {
        return Err("WebSockets need HTTP/1.1");
    }
    if !header_contains(headers, &header::CONNECTION, "upgrade")
        || !header_contains(headers, &header::UPGRADE, "websocket")
    {
        return Err("this path needs a WebSocket with Connection: Upgrade and Upgrade: websocket");
    }
    if !header_contains(headers, &header::SEC_WEBSOCKET_VERSION, "13") {
        return Err("Sec-WebSocket-Version must be 13");
    }
    headers.get(header::SEC_WEBSOCKET_KEY).ok_or("Sec-WebSocket-Key is missing")
}

fn header_contains(headers: &HeaderMap, name: &header::HeaderName, wanted: &str) -> bool {
    headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|value| value.trim().eq_ignore_ascii_case(wanted))
}

/// Returns a query parameter. No decoding is needed: tokens and client types have no escaped characters.
fn query_parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value)
}

fn empty_response(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(Empty::new().boxed());
    *response.status_mut() = status;
    response
}

fn not_allowed(allowed: &'static str) -> Response<ResponseBody> {
    let mut response = error_response(StatusCode::METHOD_NOT_ALLOWED, "method not allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allowed));
    response
}

fn error_response(status: StatusCode, message: &str) -> Response<ResponseBody> {
    let mut response = json_response(&Envelope::<Token> {
        data: None,
        success: false,
        error: true,
        message,
        status: status.as_u16(),
    });
    *response.status_mut() = status;
    response
}

fn json_response<T: Serialize>(envelope: &Envelope<'_, T>) -> Response<ResponseBody> {
    // This never fails: the body contains only strings and numbers.
    let body = serde_json::to_vec(envelope).unwrap_or_default();
    let mut response = Response::new(Full::from(body).boxed());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
