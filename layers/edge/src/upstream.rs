//! Opens connections to targets, with TLS if necessary, and starts HTTP on them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use pangolin_core::model::observation::TargetFault;
use pangolin_core::{
    NodeId,
    model::Der,
    model::record::Method,
    plan::{RouteTarget, Verification},
};
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::task::TaskTracker;

use crate::{
    abandoned::ResettableStream,
    dial::{BoxedDatagrams, BoxedIo, DialError, Dialed, Dialer, TargetError, Via},
    http1, http2,
    old_tls::FirstBytes,
    upstream_connection::UpstreamConnection,
    upstream_tls::UpstreamTls,
};

/// Timeout of the dialer: enough for one lost packet, and short enough to try another path. A slow line extends it.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of the dialer if it also waits for the target: the usual one, and the 5 seconds for which a connector tries to connect.
const REACH_TIMEOUT: Duration = Duration::from_secs(7);
/// Timeout of the TLS handshake with a target.
const TLS_TIMEOUT: Duration = Duration::from_secs(3);
/// The round trips of a slow line by which it is extended: two for TLS 1.2, and one for a lost packet.
const TLS_ROUND_TRIPS: u32 = 3;
/// How long to wait until a site reports why a connection failed. Visitors wait for it.
const REASON_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of header fields in a response. Each cookie is set in its own field.
pub(crate) const FIELDS_MAX: usize = 256;

/// HTTP version on a connection to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
}

impl Protocol {
    /// Returns the version for a request. Upgrades, such as WebSockets, need HTTP/1, and gRPC needs HTTP/2.
    pub(crate) fn of(method: Method, needs_http2: bool, upgrade: bool) -> Self {
        match method {
            _ if upgrade => Self::Http1,
            Method::H2c => Self::Http2,
            Method::Https if needs_http2 => Self::Http2,
            _ => Self::Http1,
        }
    }

    /// Returns whether this is HTTP/1 to an `h2c` target, which might not support it.
    pub(crate) fn is_fallback(self, target: &RouteTarget) -> bool {
        self == Self::Http1 && target.method == Method::H2c
    }
}

pub(crate) type Sender1 = Box<http1::Connection>;
pub(crate) type Sender2 = http2::Connection;

/// Opens connections to targets.
pub(crate) struct Connector {
    dialer: Arc<dyn Dialer>,
    tls: UpstreamTls,
    tasks: TaskTracker,
}

impl Connector {
    pub(crate) fn new(dialer: Arc<dyn Dialer>, tls: UpstreamTls, tasks: TaskTracker) -> Self {
        Self { dialer, tls, tasks }
    }

    pub(crate) fn dialer(&self) -> &dyn Dialer {
        &*self.dialer
    }

    pub(crate) fn own_node(&self) -> Option<NodeId> {
        self.dialer.own_node()
    }

    /// Opens a stream to the target for `protocol`.
    pub(crate) async fn open(
        &self,
        target: &RouteTarget,
        protocol: Protocol,
        exclude: &[NodeId],
    ) -> Result<Dialed, DialError> {
        self.finish_dial(self.dialer.dial(target, exclude), DIAL_TIMEOUT, target, protocol).await
    }

    /// Opens a stream to the target for a port or a WebSocket.
    pub(crate) async fn open_session(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> Result<Dialed, DialError> {
        self.finish_dial(self.dialer.dial_session(target, exclude), DIAL_TIMEOUT, target, Protocol::Http1)
            .await
    }

    /// Opens a stream to the target for a request with HTTP/1.1 that can be sent twice.
    pub(crate) async fn open_early(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> Result<Dialed, DialError> {
        // A failure of the path during a TLS handshake would count as one of the target.
        if target.method == Method::Https {
            return self.open(target, Protocol::Http1, exclude).await;
        }
        self.finish_dial(self.dialer.dial_early(target, exclude), DIAL_TIMEOUT, target, Protocol::Http1).await
    }

    /// Opens a stream as [`Self::open`] does, but fails if the site reports that it can't reach the target.
    pub(crate) async fn open_until_reached(
        &self,
        target: &RouteTarget,
        protocol: Protocol,
        exclude: &[NodeId],
    ) -> Result<Dialed, DialError> {
        // The TLS handshake already shows that.
        if target.method == Method::Https {
            return self.open(target, protocol, exclude).await;
        }
        let dial = self.dialer.dial_until_reached(target, exclude, target.method == Method::Tcp);
        self.finish_dial(dial, REACH_TIMEOUT, target, protocol).await
    }

    async fn finish_dial(
        &self,
        dial: BoxFuture<'_, Result<Dialed, DialError>>,
        limit: Duration,
        target: &RouteTarget,
        protocol: Protocol,
    ) -> Result<Dialed, DialError> {
        let extra_time = self.dialer.extra_time(target);
        let limit = limit + extra_time;
        let began = Instant::now();
        let dialed = timeout(limit, dial).await.unwrap_or_else(|_| {
            Err(DialError::timed_out(format!("no connection within {} s", limit.as_secs())))
        })?;
        let Dialed { io, via } = dialed;
        let io = if target.method == Method::Https {
            // The dialer might not have known the line, but the connection has now measured it.
            let extra_time = extra_time.min(began.elapsed() * TLS_ROUND_TRIPS);
            let secured =
                self.handshake(&target.host, target.verification.as_deref(), protocol, io, extra_time).await;
            Box::new(secured.map_err(|error| DialError::tls(via, error))?)
        } else {
            io
        };
        Ok(Dialed { io, via })
    }

    /// Returns why the site's last connection to `target` failed, if the site reports it.
    pub(crate) async fn reason(&self, target: &RouteTarget, via: Via) -> Option<String> {
        timeout(REASON_TIMEOUT, self.dialer.reason(target, via)).await.ok().flatten()
    }

    /// Opens a datagram session to the target.
    pub(crate) async fn open_datagrams(
        &self,
        target: &RouteTarget,
        exclude: &[NodeId],
    ) -> Result<(BoxedDatagrams, Via), DialError> {
        let dialed = timeout(DIAL_TIMEOUT, self.dialer.dial_datagrams(target, exclude)).await;
        dialed.unwrap_or_else(|_| {
            Err(DialError::timed_out(format!(
                "no connection for datagrams within {} s",
                DIAL_TIMEOUT.as_secs()
            )))
        })
    }

    /// Opens TLS to a target with this host name. A verification has its own name.
    pub(crate) async fn secure(
        &self,
        host: &str,
        verification: Option<&Verification>,
        protocol: Protocol,
        io: BoxedIo,
    ) -> Result<BoxedIo, TargetError> {
        Ok(Box::new(self.handshake(host, verification, protocol, io, Duration::ZERO).await?))
    }

    /// Returns the certificate of an `https` target, if it passes this verification.
    pub(crate) async fn certificate(
        &self,
        target: &RouteTarget,
        verification: Option<&Verification>,
    ) -> Result<Der, TargetError> {
        let Dialed { io, via } =
            self.dialer.dial(target, &[]).await.map_err(|error| TargetError::from_site(error.reason))?;
        let stream = match self
            .handshake(&target.host, verification, Protocol::Http1, io, self.dialer.extra_time(target))
            .await
        {
            Ok(stream) => stream,
            Err(error) if error.fault == TargetFault::Certificate => return Err(error),
            Err(error) => return Err(self.reason(target, via).await.map_or(error, TargetError::from_site)),
        };
        let first = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        first
            .map(|certificate| Der(certificate.to_vec()))
            .ok_or_else(|| TargetError::other("the target has sent no certificate".to_owned()))
    }

    /// Returns whether an `https` target says in its handshake that it supports HTTP/1.1.
    pub(crate) async fn offers_http1(&self, target: &RouteTarget) -> bool {
        let extra_time = self.dialer.extra_time(target);
        let Ok(Ok(Dialed { io, .. })) =
            timeout(DIAL_TIMEOUT + extra_time, self.dialer.dial(target, &[])).await
        else {
            return false;
        };
        let stream = self
            .handshake(&target.host, target.verification.as_deref(), Protocol::Http1, io, extra_time)
            .await;
        stream.is_ok_and(|stream| stream.get_ref().1.alpn_protocol().is_some())
    }

    async fn handshake(
        &self,
        host: &str,
        verification: Option<&Verification>,
        protocol: Protocol,
        io: BoxedIo,
        extra_time: Duration,
    ) -> Result<TlsStream<FirstBytes<BoxedIo>>, TargetError> {
        let host = verification.map_or(host, |verification| &verification.name);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| TargetError::other(format!("{host:?} is not a valid TLS server name")))?;
        let config = self.tls.config(protocol, verification).map_err(TargetError::other)?;
        let connecting = TlsConnector::from(config).connect(name, FirstBytes::new(io));
        let limit = TLS_TIMEOUT + extra_time;
        match timeout(limit, connecting.into_fallible()).await {
            Err(_) => Err(TargetError::other(format!(
                "no TLS handshake with the target within {} s",
                limit.as_secs()
            ))),
            Ok(Err((error, io))) => Err(match io.old_version() {
                Some(version) => TargetError::other(format!(
                    "the target supports only {version}; TLS 1.2 or later is required"
                )),
                None => handshake_failure(&error),
            }),
            Ok(Ok(stream)) => {
                if protocol == Protocol::Http2 && stream.get_ref().1.alpn_protocol() != Some(b"h2") {
                    return Err(TargetError::other("the target does not offer HTTP/2, which gRPC needs"));
                }
                Ok(stream)
            }
        }
    }

    /// Starts HTTP/2 with prior knowledge.
    pub(crate) async fn http2(
        &self,
        io: BoxedIo,
        upstream: Arc<UpstreamConnection>,
    ) -> Result<Sender2, h2::Error> {
        let io = Box::new(ResettableStream::new(io, Arc::clone(&upstream)));
        http2::Connection::start(io, upstream, &self.tasks).await
    }
}

fn in_plain_words(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => "its issuer is not trusted".to_owned(),
        CertificateError::NotValidForNameContext { expected, .. } => {
            format!("it is not valid for the name {} (set --tls-server-name)", expected.to_str())
        }
        // The library has no own values for these, such as the default certificate of `openssl req -x509`.
        CertificateError::Other(_) => "it is self-signed as an authority, or has an outdated form".to_owned(),
        other => other.to_string(),
    }
}

/// Returns why a handshake has failed.
fn handshake_failure(error: &std::io::Error) -> TargetError {
    match error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) {
        // The first byte of the response is not TLS.
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
            TargetError::new(TargetFault::NeedsHttp, "the target does not use TLS: try the method http")
        }
        Some(rustls::Error::InvalidCertificate(reason)) => TargetError::new(
            TargetFault::Certificate,
            format!("the certificate of the target was refused: {}", in_plain_words(reason)),
        ),
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::UnrecognisedName)) => TargetError::new(
            TargetFault::ServerName,
            "the target refuses the server name (set --tls-server-name)",
        ),
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => {
            TargetError::new(TargetFault::HttpVersion, "the target refuses this version of HTTP")
        }
        _ => TargetError::other(format!("TLS with the target failed: {error}")),
    }
}

/// Returns whether `via` uses a node in `exclude`.
pub(crate) fn is_excluded(via: Via, exclude: &[NodeId], own: Option<NodeId>) -> bool {
    via.node(own).is_some_and(|node| exclude.contains(&node))
}
