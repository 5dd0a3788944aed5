//! Signs in to the control channel: gets a session token and opens a WebSocket.

use std::{io, net::IpAddr, time::Duration};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use pangolin_core::InvitationText;
use pangolin_host::stream::KernelStream;
use pangolin_http::{BoundConnection, BoxConnection, Connection, ExchangeError};
use pangolin_tunnel::{
    control::{
        DATAGRAM_MAX, DATAGRAMS_PATH, PROVISION_PATH, SOCKET_PATH, TOKEN_PATH, WRITE_BUFFER,
        messages::NODE_MESSAGE_MAX,
    },
    streams::{self, StreamSocket},
};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{io::BufReader, time::timeout};
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{Error as WsError, protocol::WebSocketConfig},
};

use crate::{
    dial::{self, Tls},
    endpoint::ControlServer,
    key::Secret,
    line, now,
    status::ClockOffset,
};

/// Timeout for each step: connection, token and socket. A working node responds within a few round trips.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a response, in bytes.
const RESPONSE_MAX: usize = 64 << 10;
/// Most bytes of one read of a stream connection. rustls requests a few kilobytes, and each read is a system call.
const READ_AHEAD: usize = 64 << 10;

/// An open WebSocket to a node.
pub(crate) type Socket = WebSocketStream<BoxConnection>;

/// The sign-in failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignInError {
    #[error("connection: {0}")]
    Unreachable(#[source] io::Error),
    #[error("TLS: {0}")]
    Tls(#[source] io::Error),
    #[error(
        "this node has the cluster as it was before a restore: turn it off, or lead the control host to it in DNS"
    )]
    OlderLineage,
    #[error("{0}: timeout")]
    Timeout(&'static str),
    #[error("sign-in: {0}")]
    Http(#[source] ExchangeError),
    #[error("the node rejected the sign-in with status {status}: {message}")]
    Refused {
        status: StatusCode,
        message: String,
        /// Whether the response has the format of the control channel. Otherwise, it might be the page of a firewall.
        is_from_node: bool,
    },
    #[error("invalid response to the sign-in: {0}")]
    InvalidResponse(String),
    #[error("cannot open the WebSocket: {0}")]
    Socket(#[source] Box<WsError>),
}

#[derive(Deserialize)]
struct ApiResponse<T> {
    data: Option<T>,
    #[serde(default)]
    success: bool,
    #[serde(default)]
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewCredentials {
    pub(crate) newt_id: String,
    pub(crate) secret: Secret,
    /// Certificate of the cluster's internal issuer (PEM), in the response to an invitation.
    #[serde(default)]
    pub(crate) issuer: Option<String>,
}

#[derive(Deserialize)]
struct Token {
    token: String,
    #[serde(default)]
    lineage: Option<u64>,
}

/// A successful sign-in. It changes nothing for the site.
pub(crate) struct SignedIn {
    /// The server, with the name that it has accepted.
    pub(crate) server: ControlServer,
    token: String,
    /// The address to which this host has connected, unless it uses a proxy.
    reached_at: Option<IpAddr>,
    /// The lineage of the cluster.
    pub(crate) lineage: Option<u64>,
    /// The difference between this host's clock and the node's.
    pub(crate) clock: Option<ClockOffset>,
}

/// Signs in to `server`.
///
/// # Errors
/// [`SignInError`] of the first step that fails.
pub(crate) async fn sign_in(
    server: ControlServer,
    tls: &Tls,
    id: &str,
    secret: &Secret,
) -> Result<SignedIn, SignInError> {
    let stream = dial::server(&server).await.map_err(SignInError::Unreachable)?;
    let reached_at = stream.peer_addr().ok().filter(|_| server.proxy.is_none()).map(|address| address.ip());
    let body = serde_json::json!({ "newtId": id, "secret": secret.expose() }).to_string();
    let response = post(secure(stream, &server, tls).await?.io, &server, TOKEN_PATH, body);
    let (status, answer, clock) = with_timeout("sign-in", response).await??;
    let Token { token, lineage } = parse_response(status, &answer, StatusCode::OK)?;
    if token.is_empty() {
        return Err(SignInError::InvalidResponse("the token is empty".into()));
    }
    Ok(SignedIn { server, token, reached_at, lineage, clock })
}

impl SignedIn {
    /// Opens the control socket.
    pub(crate) async fn open_control(&self, tls: &Tls) -> Result<Socket, SignInError> {
        self.open(tls, SOCKET_PATH, NODE_MESSAGE_MAX).await
    }

    /// Opens a WebSocket for WireGuard datagrams.
    pub(crate) async fn open_datagrams(&self, tls: &Tls) -> Result<Socket, SignInError> {
        self.open(tls, DATAGRAMS_PATH, DATAGRAM_MAX).await
    }

    /// Opens the WebSocket of a stream connection.
    pub(crate) async fn open_streams(&self, tls: &Tls) -> Result<StreamSocket, SignInError> {
        let mut stream =
            KernelStream::new(dial::server(&self.server).await.map_err(SignInError::Unreachable)?);
        streams::prepare_socket(&mut stream);
        let BoundConnection { io, binding } =
            secure(BufReader::with_capacity(READ_AHEAD, stream), &self.server, &tls.for_large_writes())
                .await?;
        let socket =
            self.upgrade(io, DATAGRAMS_PATH, streams::CLIENT_TYPE, streams::websocket_limits()).await?;
        Ok(StreamSocket { socket, binding })
    }

    async fn open(&self, tls: &Tls, path: &str, max_message: usize) -> Result<Socket, SignInError> {
        let config = WebSocketConfig::default()
            .write_buffer_size(WRITE_BUFFER)
            .max_message_size(Some(max_message))
            .max_frame_size(Some(max_message));
        let mut stream =
            KernelStream::new(dial::server(&self.server).await.map_err(SignInError::Unreachable)?);
        stream.keep_queue_short();
        let connection: BoxConnection = secure(stream, &self.server, tls).await?.io;
        self.upgrade(connection, path, "newt", config).await
    }

    async fn upgrade<C: Connection>(
        &self,
        connection: C,
        path: &str,
        client_type: &str,
        config: WebSocketConfig,
    ) -> Result<WebSocketStream<C>, SignInError> {
        let Self { server, token, .. } = self;
        let scheme = if server.endpoint.tls { "wss" } else { "ws" };
        // A node behind a router can't see that its public address has changed.
        let reached_at = self.reached_at.map(|address| format!("&reachedAt={address}")).unwrap_or_default();
        let url = format!(
            "{scheme}://{}{path}?clientType={client_type}&token={token}{reached_at}",
            server.endpoint.authority()
        );
        let opened = client_async_with_config(url, connection, Some(config));
        let (socket, _) =
            with_timeout("socket", opened).await?.map_err(|error| SignInError::Socket(Box::new(error)))?;
        Ok(socket)
    }
}

/// Requests credentials from `server` with a provisioning key or an invitation. The cluster stores the given secret.
///
/// # Errors
/// [`SignInError`] of the first step that fails.
pub(crate) async fn provision(
    server: &ControlServer,
    tls: &Tls,
    key: &Secret,
    name: Option<&str>,
    secret: &Secret,
) -> Result<NewCredentials, SignInError> {
    let body =
        serde_json::json!({ "provisioningKey": key.expose(), "name": name, "secret": secret.expose() });
    let response =
        async { post(connect(server, tls).await?, server, PROVISION_PATH, body.to_string()).await };
    let (status, answer, _) = with_timeout("provisioning", response).await??;
    parse_response(status, &answer, StatusCode::CREATED)
}

/// Returns the issuer from the invitation, if the server sends its certificate.
///
/// # Errors
/// [`SignInError`] if the node does not respond.
pub(crate) async fn issuer(
    server: &ControlServer,
    tls: &Tls,
    invitation: &InvitationText,
) -> Result<Option<CertificateDer<'static>>, SignInError> {
    let stream = dial::server(server).await.map_err(SignInError::Unreachable)?;
    let server_certificates =
        with_timeout("TLS", tls.server_certificates(stream, &server.endpoint.host)).await?;
    let server_certificates = server_certificates.map_err(SignInError::Tls)?;
    Ok(server_certificates.into_iter().find(|certificate| invitation.is_issuer(certificate)))
}

async fn with_timeout<T>(step: &'static str, future: impl Future<Output = T>) -> Result<T, SignInError> {
    timeout(line::extend(STEP_TIMEOUT), Box::pin(future)).await.map_err(|_| SignInError::Timeout(step))
}

async fn connect(server: &ControlServer, tls: &Tls) -> Result<BoxConnection, SignInError> {
    Ok(secure(dial::server(server).await.map_err(SignInError::Unreachable)?, server, tls).await?.io)
}

async fn secure(
    stream: impl Connection + 'static,
    server: &ControlServer,
    tls: &Tls,
) -> Result<BoundConnection, SignInError> {
    if !server.endpoint.tls {
        return Ok(BoundConnection::unbound(stream));
    }
    // The certificate must match the configured name, whatever address is used.
    let secured = with_timeout("TLS", tls.verified(stream, &server.endpoint.host)).await?;
    secured.map_err(SignInError::Tls)
}

async fn post(
    connection: BoxConnection,
    server: &ControlServer,
    path: &str,
    body: String,
) -> Result<(StatusCode, Bytes, Option<ClockOffset>), SignInError> {
    let request = Request::post(path)
        .header(header::HOST, server.endpoint.authority())
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::USER_AGENT, concat!("pangolin-connector/", env!("CARGO_PKG_VERSION")))
        .header("x-csrf-token", "x-csrf-protection")
        .body(Bytes::from(body))
        .map_err(|error| SignInError::InvalidResponse(error.to_string()))?;
    let response =
        pangolin_http::send(connection, request, RESPONSE_MAX).await.map_err(|error| match error {
            ExchangeError::Http(_) => SignInError::Http(error),
            ExchangeError::Body(_) | ExchangeError::TooLong(_) => {
                SignInError::InvalidResponse(error.to_string())
            }
        })?;
    let date = response.headers().get(header::DATE).and_then(|date| date.to_str().ok());
    let clock = date.and_then(|date| ClockOffset::of_date(date, now()));
    Ok((response.status(), response.into_body(), clock))
}

fn parse_response<T: DeserializeOwned>(
    status: StatusCode,
    body: &[u8],
    expected_status: StatusCode,
) -> Result<T, SignInError> {
    let answer: Result<ApiResponse<T>, _> = serde_json::from_slice(body);
    match answer {
        Ok(ApiResponse { data: Some(data), success: true, .. }) if status == expected_status => Ok(data),
        Ok(ApiResponse { message, .. }) => Err(SignInError::Refused { status, message, is_from_node: true }),
        Err(_) if status != expected_status => {
            Err(SignInError::Refused { status, message: "without a reason".into(), is_from_node: false })
        }
        Err(error) => Err(SignInError::InvalidResponse(error.to_string())),
    }
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    for status in [StatusCode::OK, StatusCode::CREATED, StatusCode::BAD_REQUEST] {
        let _ = parse_response::<Token>(status, bytes, StatusCode::OK);
        let _ = parse_response::<NewCredentials>(status, bytes, StatusCode::CREATED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_in_responses_are_parsed() {
        let accepted = br#"{"data":{"token":"t0k3n","serverVersion":"1"},"success":true,"status":200}"#;
        let parse_response = |status, body: &[u8]| parse_response::<Token>(status, body, StatusCode::OK);
        assert_eq!(parse_response(StatusCode::OK, accepted).unwrap().token, "t0k3n");
        assert!(parse_response(StatusCode::CREATED, accepted).is_err(), "only 200 is a success");
        let refused = br#"{"data":null,"success":false,"error":true,"message":"Secret is incorrect"}"#;
        let error = parse_response(StatusCode::BAD_REQUEST, refused).map(drop).unwrap_err().to_string();
        assert!(error.contains("400") && error.contains("Secret is incorrect"), "{error}");
        let page = parse_response(StatusCode::BAD_GATEWAY, b"<html>").map(drop).unwrap_err().to_string();
        assert!(page.contains("502"), "{page}");
        assert!(matches!(
            parse_response(StatusCode::FORBIDDEN, b"<html>"),
            Err(SignInError::Refused { is_from_node: false, .. })
        ));
        assert!(matches!(parse_response(StatusCode::OK, b"<html>"), Err(SignInError::InvalidResponse(_))));
    }
}
