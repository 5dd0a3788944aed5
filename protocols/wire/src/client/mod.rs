//! An HTTP client for the API, over TLS with an API key, or over the local socket of a node.
//!
//! Each request uses a new connection: requests are rare, and an idle connection might lead to a node that no longer
//! exists. If a host has several addresses, the client tries each of them. So one name for all nodes is enough, even if
//! a node is down. The client sends the last revision that it has received, so it reads its own writes on every node.

mod connect;
mod served;
mod visit;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use connect::Tls;
use http::{HeaderValue, Method, Request, StatusCode, header};
use pangolin_core::Revision;
use pangolin_http::Backoff;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    BASE_PATH, CONFIRM_HEADER, ChangeMessage, DeadlineInfo, Envelope, Failure, HarmInfo, LATEST,
    MESSAGE_HEADER, MIN_REVISION_HEADER, PREFER_LATEST, REQUEST_ID_HEADER, REVISION_HEADER, Served,
    UNTIL_SERVED_HEADER, UNTIL_SERVED_MAX, with_deadline_prefix,
};

/// Returns the file in which a node that must not start again leaves the reason, for the clients of its socket.
#[must_use]
pub fn stop_reason_file(socket: &Path) -> PathBuf {
    socket.with_extension("stopped")
}
pub use pangolin_core::values::error_text::error_text;
pub use pangolin_http::{HttpsClient, HttpsError};
pub use served::ServedReport;
pub use visit::{Visit, VisitError, Visitor};

/// Timeout of one attempt. Nodes give up a write after a few seconds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response, in bytes. A page with 1000 entries is much smaller.
const RESPONSE_MAX: usize = 16 * 1024 * 1024;
/// Timeout of a question about the past. The longest replay takes about a minute, and yields to visitors.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(300);
/// Largest access report, in bytes: 100,000 rows with long messages.
const REPORT_MAX: usize = 256 * 1024 * 1024;
/// Pause before a retry.
const PAUSE: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The client can't be created with these settings.
    #[error("{0}")]
    Setup(String),
    /// There is no connection to a node, so nothing was sent.
    #[error("{endpoint} is not reached: {reason}")]
    Unreachable {
        /// Endpoint of the request.
        endpoint: String,
        /// The reason.
        reason: String,
        /// Whether the other end has reset the connection while it was being opened.
        is_reset: bool,
        /// The error of the local socket. None for other endpoints, and if the node has left a reason for its stop.
        socket_error: Option<std::io::ErrorKind>,
    },
    /// The connection ended or timed out before the response. A write might have been made or not.
    #[error("{endpoint} did not answer: {reason}")]
    Broken {
        /// Endpoint of the request.
        endpoint: String,
        /// The reason.
        reason: String,
    },
    /// The API returned an error.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// The response does not come from this API.
    #[error(
        "{endpoint} answered with status {status} and something that is not an answer of this API: {reason}"
    )]
    Foreign {
        /// Endpoint of the request.
        endpoint: String,
        /// The HTTP status.
        status: u16,
        /// What is wrong with the response.
        reason: String,
    },
}

impl ClientError {
    /// Whether a retry or another node might succeed: there was no response, or its status was 502, 503 or 504.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Broken { .. } => true,
            Self::Refused(failure) => failure.code.is_temporary() || matches!(failure.status, 502..=504),
            Self::Foreign { status, .. } => matches!(status, 502..=504),
            Self::Setup(_) => false,
        }
    }

    /// Whether the API has responded with 503 or 504, for example during an election.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Refused(failure) if matches!(failure.status, 503 | 504))
    }

    /// What to do, if the API has returned a hint.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Refused(failure) => failure.hint.as_deref(),
            _ => None,
        }
    }
}

/// The error of one attempt, with the warnings in its response.
struct FailedAttempt {
    error: ClientError,
    warnings: Box<[String]>,
}

impl From<ClientError> for FailedAttempt {
    fn from(error: ClientError) -> Self {
        Self { error, warnings: Box::default() }
    }
}

/// A successful response.
#[derive(Clone, Debug)]
pub struct ClientResponse {
    /// The HTTP status.
    pub status: u16,
    /// Message for people.
    pub message: String,
    /// Effects on access that the request did not name.
    pub warnings: Vec<String>,
    /// The data, exactly as received.
    pub data: Value,
    /// The revision of the data.
    pub revision: Option<Revision>,
    /// The deadline of the change, see [`Client::reverting_after`].
    pub deadline: Option<DeadlineInfo>,
    /// The revision whose undo reverts the change.
    pub undo: Option<Revision>,
    /// What the change of a preview or a dry run must confirm.
    pub harms: Vec<HarmInfo>,
}

impl ClientResponse {
    /// Converts the data to its type.
    ///
    /// # Errors
    /// The data has another type.
    pub fn parse<T: DeserializeOwned>(&self, endpoint: &str) -> Result<T, ClientError> {
        crate::read_json(&self.data).map_err(|error| ClientError::Foreign {
            endpoint: endpoint.to_owned(),
            status: self.status,
            reason: error.to_string(),
        })
    }
}

#[derive(Clone, Debug)]
enum Transport {
    Tls { tls: Tls, key: HeaderValue, at: Option<SocketAddr> },
    Unix(PathBuf),
}

/// A client of the API. Its copies share their revision and [`Self::served`].
#[derive(Clone, Debug)]
pub struct Client {
    transport: Transport,
    /// Value of the `Host` header, with the port if it is not 443.
    authority: String,
    endpoint: String,
    deadline: Duration,
    /// Selects the errors that are retried until the deadline.
    is_retried: fn(&ClientError) -> bool,
    attempt_timeout: Duration,
    response_max: usize,
    prefers_latest: bool,
    if_match: Option<String>,
    until_served: Option<Duration>,
    revert_after: Option<Duration>,
    /// The entries of the header `Pangolin-Confirm`.
    confirmed: Vec<String>,
    message: ChangeMessage,
    served: Arc<std::sync::Mutex<ServedReport>>,
    last_revision: Arc<std::sync::Mutex<Option<Revision>>>,
}

impl Client {
    /// A client for `https://HOST[:PORT]` with the API key `ID.SECRET`. It trusts the certificate authorities of the
    /// system and those in `extra_ca` (PEM).
    ///
    /// # Errors
    /// The endpoint is not such a URL, the key is not valid in a header, or there are no certificate authorities.
    pub fn https(endpoint: &str, key: &str, extra_ca: Option<&[u8]>) -> Result<Self, ClientError> {
        let bad = |why: &str| ClientError::Setup(format!("the endpoint {endpoint:?} {why}"));
        let uri: http::Uri = endpoint.parse().map_err(|e| bad(&format!("is not a URL: {e}")))?;
        if uri.scheme_str() != Some("https") {
            return Err(bad("does not begin with https://: the API requires TLS"));
        }
        if uri.query().is_some() || !matches!(uri.path(), "" | "/" | BASE_PATH) {
            return Err(bad("has a path: write https://HOST or https://HOST:PORT"));
        }
        let authority = uri.authority().ok_or_else(|| bad("names no host"))?;
        if authority.as_str().contains('@') {
            return Err(bad("contains a user name: put the API key into a file"));
        }
        let mut bearer = HeaderValue::from_str(&format!("Bearer {}", key.trim()))
            .map_err(|_| ClientError::Setup("the API key has characters that no key has".into()))?;
        bearer.set_sensitive(true);
        let tls = Tls::new(authority.host(), authority.port_u16().unwrap_or(443), extra_ca)?;
        Ok(Self {
            authority: authority.to_string(),
            endpoint: format!("https://{authority}"),
            transport: Transport::Tls { tls, key: bearer, at: None },
            deadline: Duration::ZERO,
            is_retried: ClientError::is_temporary,
            attempt_timeout: ATTEMPT_TIMEOUT,
            response_max: RESPONSE_MAX,
            prefers_latest: false,
            if_match: None,
            until_served: None,
            revert_after: None,
            confirmed: Vec::new(),
            message: ChangeMessage::default(),
            served: Arc::default(),
            last_revision: Arc::default(),
        })
    }

    /// A client for the local socket of a node. Anyone who can open the socket is an operator.
    #[must_use]
    pub fn unix(socket: impl AsRef<Path>) -> Self {
        let socket = socket.as_ref().to_owned();
        Self {
            authority: "localhost".into(),
            endpoint: socket.display().to_string(),
            transport: Transport::Unix(socket),
            deadline: Duration::ZERO,
            is_retried: ClientError::is_temporary,
            attempt_timeout: ATTEMPT_TIMEOUT,
            response_max: RESPONSE_MAX,
            prefers_latest: false,
            if_match: None,
            until_served: None,
            revert_after: None,
            confirmed: Vec::new(),
            message: ChangeMessage::default(),
            served: Arc::default(),
            last_revision: Arc::default(),
        }
    }

    /// Connects to this address instead of resolving the host of the endpoint.
    #[must_use]
    pub fn at(mut self, address: SocketAddr) -> Self {
        if let Transport::Tls { at, .. } = &mut self.transport {
            *at = Some(address);
        }
        self
    }

    /// Retries temporary failures with the same request id until `deadline` has passed. By default, there is only one
    /// attempt. If the first attempt finds no connection, it is not retried, because the endpoint is probably wrong.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self.is_retried = ClientError::is_temporary;
        self
    }

    /// Like [`Self::with_deadline`], but retries only the responses 503 and 504. A request without a response fails immediately.
    /// The later of the two calls applies.
    #[must_use]
    pub fn retrying_while_unavailable(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self.is_retried = ClientError::is_unavailable;
        self
    }

    /// Waits this long for the response to each attempt, instead of 10 seconds.
    #[must_use]
    pub fn with_attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Returns a client for questions about the past, for which the node replays its log. They can be slow, and their responses large.
    #[must_use]
    pub fn for_replays(&self) -> Self {
        Self { attempt_timeout: REPLAY_TIMEOUT, response_max: REPORT_MAX, ..self.clone() }
    }

    /// Requests the latest state with the first request, if the node can reach the leader. So the client sees changes
    /// that others have made on other nodes.
    #[must_use]
    pub fn preferring_latest(mut self) -> Self {
        self.prefers_latest = true;
        self
    }

    /// Sends this `ETag` in the header `If-Match` of each request.
    #[must_use]
    pub fn if_match(mut self, tag: Option<String>) -> Self {
        self.if_match = tag;
        self
    }

    /// Sends this message with each change. The history shows it.
    #[must_use]
    pub fn with_message(mut self, message: ChangeMessage) -> Self {
        self.message = message;
        self
    }

    /// Lets each change wait until it is served, at most for `limit`. [`Self::served`] returns the result.
    #[must_use]
    pub fn until_served(mut self, limit: Option<Duration>) -> Self {
        self.until_served = limit.map(|limit| limit.min(UNTIL_SERVED_MAX));
        self
    }

    /// Returns a client whose changes are reverted after this time. All its requests except `GET` and `HEAD` have the prefix, so
    /// endpoints without the option `has_deadline` refuse them.
    #[must_use]
    pub fn reverting_after(&self, after: Duration) -> Self {
        Self { revert_after: Some(after), ..self.clone() }
    }

    /// Returns a client whose changes accept these harms: codes, or the `confirmation` of a [`HarmInfo`].
    #[must_use]
    pub fn confirming(&self, harms: impl IntoIterator<Item: Into<String>>) -> Self {
        Self { confirmed: harms.into_iter().map(Into::into).collect(), ..self.clone() }
    }

    /// Returns where the changes since the last call are served.
    #[must_use]
    pub fn served(&self) -> ServedReport {
        std::mem::take(&mut *self.served_report())
    }

    /// Waits until all changes that any node has acknowledged are served, at most for `limit`. Returns none if the response
    /// has no report.
    ///
    /// # Errors
    /// See [`ClientError`]. There is only one attempt.
    pub async fn wait_until_served(&self, limit: Duration) -> Result<Option<Served>, ClientError> {
        let limit = limit.min(UNTIL_SERVED_MAX);
        let mut request = self.build_request(&Method::GET, "/whoami", Bytes::new(), Uuid::new_v4())?;
        request.headers_mut().insert(MIN_REVISION_HEADER, HeaderValue::from_static(LATEST));
        set_until_served(&mut request, limit);
        let exchange =
            tokio::time::timeout(self.attempt_timeout + limit, self.connect_and_send(request)).await;
        let (status, revision, body) = exchange.map_err(|error| self.broken(error.to_string()))??;
        let mut envelope = self.read_envelope(status, &body)?;
        let served = envelope.served.take();
        self.read_response(status, revision, envelope).map(|_| served)
    }

    fn served_report(&self) -> std::sync::MutexGuard<'_, ServedReport> {
        self.served.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// The endpoint, for messages.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The newest revision in a response.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        *self.last_revision.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Reads `path`, for example `/orgs`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.send(Method::GET, path, None, Uuid::new_v4()).await?.parse(&self.endpoint)
    }

    /// Creates with `PUT`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn put<B: Serialize + Sync, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        self.send(Method::PUT, path, Some(encode(body)?), Uuid::new_v4()).await?.parse(&self.endpoint)
    }

    /// Updates with `POST`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn post<B: Serialize + Sync, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        self.send(Method::POST, path, Some(encode(body)?), Uuid::new_v4()).await?.parse(&self.endpoint)
    }

    /// Deletes with `DELETE`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.send(Method::DELETE, path, None, Uuid::new_v4()).await.map(|_| ())
    }

    /// Sends a request with the given id. Retries temporary failures until the deadline.
    ///
    /// # Errors
    /// See [`ClientError`]. After several attempts, this is the last error.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        request: Uuid,
    ) -> Result<ClientResponse, ClientError> {
        self.send_within(method, path, body, request, self.attempt_timeout).await
    }

    /// Like [`Self::send`], for slow requests: each attempt can take up to `attempt_max`.
    ///
    /// # Errors
    /// See [`ClientError`]. After several attempts, this is the error with warnings, or else the last one.
    pub async fn send_within(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        request: Uuid,
        attempt_max: Duration,
    ) -> Result<ClientResponse, ClientError> {
        let body = body.map_or_else(Bytes::new, |value| Bytes::from(value.to_string()));
        let end = Instant::now() + self.deadline;
        let mut pause = PAUSE.first;
        let mut reached = false;
        // Only the attempt that makes a change gets its warnings, and that one can still fail.
        let mut warned: Option<FailedAttempt> = None;
        loop {
            let failed = match self.attempt(&method, path, body.clone(), request, attempt_max).await {
                Ok(mut answer) => {
                    let mut earlier = warned.map(|warned| warned.warnings.into_vec()).unwrap_or_default();
                    earlier.retain(|warning| !answer.warnings.contains(warning));
                    answer.warnings.extend(earlier);
                    return Ok(answer);
                }
                Err(failed) => failed,
            };
            // A floating address that moves resets the connections that are just being opened.
            reached |= !matches!(&failed.error, ClientError::Unreachable { is_reset: false, .. });
            if !reached || !(self.is_retried)(&failed.error) || Instant::now() + pause >= end {
                return Err(warned.unwrap_or(failed).error);
            }
            if !failed.warnings.is_empty() {
                warned = Some(failed);
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE.after(pause);
        }
    }

    async fn attempt(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        request: Uuid,
        attempt_max: Duration,
    ) -> Result<ClientResponse, FailedAttempt> {
        let mut request = self.build_request(method, path, body, request)?;
        let wait = self.until_served.filter(|_| !method.is_safe() && !self.served_report().has_timed_out());
        if let Some(limit) = wait {
            set_until_served(&mut request, limit);
        }
        let attempt_max = attempt_max + wait.unwrap_or_default();
        let exchange = async {
            let (status, revision, body) = self.connect_and_send(request).await?;
            let mut envelope = self.read_envelope(status, &body)?;
            if wait.is_some() && envelope.success {
                self.served_report().add(envelope.served.take());
            }
            let warnings = envelope.warnings.as_slice().into();
            self.read_response(status, revision, envelope).map_err(|error| FailedAttempt { error, warnings })
        };
        let late = |_| self.broken(format!("no answer within {} s", attempt_max.as_secs()));
        tokio::time::timeout(attempt_max, exchange).await.map_err(late)?
    }

    fn build_request(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        request: Uuid,
    ) -> Result<Request<Bytes>, ClientError> {
        let path = match self.revert_after.filter(|_| !method.is_safe()) {
            Some(after) => with_deadline_prefix(path, after),
            None => path.to_owned(),
        };
        let mut builder = Request::builder()
            .method(method)
            .uri(format!("{BASE_PATH}{path}"))
            .header(header::HOST, &self.authority)
            .header(header::ACCEPT, "application/json")
            .header(REQUEST_ID_HEADER, request.to_string());
        if !body.is_empty() {
            builder = builder.header(header::CONTENT_TYPE, "application/json");
        }
        if let Transport::Tls { key, .. } = &self.transport {
            builder = builder.header(header::AUTHORIZATION, key);
        }
        if !self.confirmed.is_empty() {
            builder = builder.header(CONFIRM_HEADER, self.confirmed.join(","));
        }
        if let Some(message) = self.message.to_header().filter(|_| !method.is_safe()) {
            builder = builder.header(MESSAGE_HEADER, message);
        }
        if let Some(tag) = &self.if_match {
            builder = builder.header(header::IF_MATCH, tag);
        }
        if let Some(revision) = self.revision() {
            builder = builder.header(MIN_REVISION_HEADER, revision.to_string());
        } else if self.prefers_latest {
            builder = builder.header("prefer", PREFER_LATEST);
        }
        builder
            .body(body)
            .map_err(|error| ClientError::Setup(format!("the path {path:?} is not acceptable: {error}")))
    }

    async fn connect_and_send(
        &self,
        request: Request<Bytes>,
    ) -> Result<(StatusCode, Option<Revision>, Bytes), ClientError> {
        let stream = match &self.transport {
            Transport::Tls { tls, at, .. } => tls.connect(*at).await,
            Transport::Unix(path) => connect::unix(path).await,
        };
        let unreachable = |failure: connect::NotConnected| ClientError::Unreachable {
            endpoint: self.endpoint.clone(),
            reason: failure.reason,
            is_reset: failure.is_reset,
            socket_error: failure.socket_error,
        };
        let response = pangolin_http::send(stream.map_err(unreachable)?, request, self.response_max).await;
        let (head, body) = response.map_err(|error| self.broken(error_text(&error)))?.into_parts();
        let revision = head.headers.get(REVISION_HEADER).and_then(|v| v.to_str().ok()?.parse().ok());
        Ok((head.status, revision, body))
    }

    fn read_envelope(&self, status: StatusCode, body: &[u8]) -> Result<Envelope<Value>, ClientError> {
        serde_json::from_slice(body).map_err(|error| ClientError::Foreign {
            endpoint: self.endpoint.clone(),
            status: status.as_u16(),
            reason: error.to_string(),
        })
    }

    fn read_response(
        &self,
        status: StatusCode,
        revision: Option<Revision>,
        envelope: Envelope<Value>,
    ) -> Result<ClientResponse, ClientError> {
        if let Some(revision) = revision {
            let mut last = self.last_revision.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            *last = (*last).max(Some(revision));
        }
        let Envelope {
            data,
            success,
            message,
            code,
            reason,
            field,
            request_id,
            hint,
            warnings,
            advice,
            harms,
            deadline,
            undo,
            ..
        } = envelope;
        let status = status.as_u16();
        if success && status < 400 {
            let data = data.unwrap_or(Value::Null);
            return Ok(ClientResponse { status, message, warnings, data, revision, deadline, undo, harms });
        }
        let code = code.unwrap_or(crate::Code::Unknown);
        Err(Failure { status, code, reason, field, message, hint, advice, harms, request_id }.into())
    }

    fn broken(&self, reason: String) -> ClientError {
        ClientError::Broken { endpoint: self.endpoint.clone(), reason }
    }
}

fn set_until_served(request: &mut Request<Bytes>, limit: Duration) {
    if let Ok(value) = HeaderValue::try_from(format!("{}ms", limit.as_millis())) {
        request.headers_mut().insert(UNTIL_SERVED_HEADER, value);
    }
}

fn encode<B: Serialize>(body: &B) -> Result<Value, ClientError> {
    serde_json::to_value(body)
        .map_err(|error| ClientError::Setup(format!("the request is not JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_endpoints_are_rejected_with_a_reason() {
        for (bad, why) in [
            ("http://a.example", "TLS"),
            ("a.example", "TLS"),
            ("https://a.example/path", "path"),
            ("https://me@a.example", "user"),
            ("https://", "URL"),
        ] {
            let error = Client::https(bad, "id.secret", None).expect_err("refused").to_string();
            assert!(error.contains(why) && error.contains(bad), "{bad}: {error}");
        }
    }

    #[tokio::test]
    async fn errors_contain_the_path_of_a_missing_socket() {
        let client = Client::unix("/nonexistent/pangolin.sock");
        let error = client.get::<crate::Health>("/health").await.expect_err("nothing there");
        assert!(error.is_temporary());
        assert!(error.to_string().contains("/nonexistent/pangolin.sock"), "{error}");
    }
}
