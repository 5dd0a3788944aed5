//! Sends requests to the HTTPS services of others, such as certificate authorities and identity providers.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, header, uri::PathAndQuery};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{connect::system_roots, error_text};

/// Timeout for a request and its response. It is long, because some services contact other hosts during a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses to try.
const ADDRESSES_MAX: usize = 8;
/// Maximum size of a response in bytes. Certificates, keys and tokens are far smaller.
const RESPONSE_MAX: usize = 512 * 1024;

/// Sends requests, each over a new connection. Does not follow redirects.
pub struct HttpsClient {
    tls: Arc<ClientConfig>,
    user_agent: String,
}

/// Why there is no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpsError {
    /// The settings or the URL can't be used.
    #[error("{0}")]
    Setup(String),
    /// The service can't be reached, or did not respond in time. It might have processed the request.
    #[error("can't reach {host}: {reason}")]
    Unreachable {
        /// Host name of the service.
        host: String,
        /// Problem.
        reason: String,
    },
}

impl HttpsClient {
    /// Trusts the system's CA certificates and the given ones (DER).
    ///
    /// # Errors
    /// A certificate is invalid, or there are none.
    pub fn new(roots: &[Vec<u8>], user_agent: String) -> Result<Self, HttpsError> {
        let setup = |reason: String| HttpsError::Setup(reason);
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(system_roots());
        for root in roots {
            trusted
                .add(CertificateDer::from(root.clone()))
                .map_err(|error| setup(format!("invalid CA certificate: {error}")))?;
        }
        if trusted.is_empty() {
            return Err(setup(
                "this system has no trusted certificate authorities: install ca-certificates, or set the root \
                 certificate of the service"
                    .into(),
            ));
        }
        let no_tls = |error: &dyn std::fmt::Display| setup(format!("can't set up TLS: {error}"));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let authorities =
            WebPkiServerVerifier::builder_with_provider(Arc::new(trusted), Arc::clone(&provider)).build();
        let verifier = Verifier {
            authorities: authorities.map_err(|error| no_tls(&error))?,
            servers: roots.iter().cloned().map(CertificateDer::from).collect(),
        };
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| no_tls(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(Self { tls: Arc::new(tls), user_agent })
    }

    /// Sends a request to an `https` URL, and returns the response with any status.
    ///
    /// # Errors
    /// See [`HttpsError`].
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpsError> {
        let uri = request.uri();
        let host = uri.host().unwrap_or_default().to_owned();
        if uri.scheme_str() != Some("https") || host.is_empty() {
            return Err(HttpsError::Setup(format!("invalid URL {uri:?}: it must start with https://")));
        }
        let unreachable = |reason: String| HttpsError::Unreachable { host: host.clone(), reason };
        // Boxed, because the state of the TLS handshake would make all outer futures several kilobytes larger.
        match timeout(REQUEST_TIMEOUT, Box::pin(self.exchange(request))).await {
            Ok(result) => result.map_err(unreachable),
            Err(_) => Err(unreachable(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))),
        }
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let (mut head, body) = request.into_parts();
        let authority = head.uri.authority().cloned().ok_or("the URL has no host")?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let stream = self.connect(&host, authority.port_u16().unwrap_or(443)).await?;
        let field = |text: &str| text.parse().map_err(|_| format!("invalid header field {text:?}"));
        head.headers.insert(header::HOST, field(authority.as_str())?);
        head.headers.insert(header::USER_AGENT, field(&self.user_agent)?);
        let path = head.uri.path_and_query().cloned();
        head.uri = path.unwrap_or(PathAndQuery::from_static("/")).into();
        let request = Request::from_parts(head, Full::new(body));
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|e| error_text(&e))?;
        let exchange = async {
            let response = sender.send_request(request).await.map_err(|error| error_text(&error))?;
            let (head, body) = response.into_parts();
            let body =
                Limited::new(body, RESPONSE_MAX).collect().await.map_err(|error| error_text(&*error))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        // Poll the connection here, so that it ends with the request and needs no separate task.
        tokio::pin!(connection, exchange);
        tokio::select! {
            biased;
            result = &mut exchange => result,
            ended = &mut connection => match ended {
                Ok(()) => exchange.await,
                Err(error) => Err(error_text(&error)),
            },
        }
    }

    async fn connect(&self, host: &str, port: u16) -> Result<TlsStream<TcpStream>, String> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| format!("invalid host {host:?}"))?;
        let addresses = tokio::net::lookup_host((host, port))
            .await
            .map_err(|error| format!("can't resolve its name: {error}"))?;
        let mut reasons = Vec::new();
        for address in addresses.take(ADDRESSES_MAX) {
            let connecting = async {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                TlsConnector::from(Arc::clone(&self.tls)).connect(name.clone(), stream).await
            };
            match timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => reasons.push(format!("{address}: {}", error_text(&error))),
                Err(_) => {
                    reasons.push(format!("{address}: no connection within {} s", CONNECT_TIMEOUT.as_secs()))
                }
            }
        }
        Err(if reasons.is_empty() { "its name has no address".to_owned() } else { reasons.join("; ") })
    }
}

/// Also accepts a server whose own certificate is trusted. In private networks, many have signed it themselves, and the usual
/// check refuses those that are marked as an authority.
#[derive(Debug)]
struct Verifier {
    authorities: Arc<WebPkiServerVerifier>,
    servers: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.servers.contains(certificate) {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }
        self.authorities.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.authorities.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.authorities.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}
