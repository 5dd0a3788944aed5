//! An HTTPS client that opens a new connection with a full TLS handshake for every request, as new visitors do.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Maximum size of a body.
const BODY_MAX: usize = 16 * 1024 * 1024;

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Response {
    /// Status.
    pub status: StatusCode,
    /// Header fields.
    pub headers: HeaderMap,
    /// Body.
    pub body: Bytes,
}

impl Response {
    /// Returns a header field as text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// A client that trusts certain certificate authorities.
#[derive(Clone, Debug)]
pub struct Https {
    config: Arc<ClientConfig>,
}

impl Https {
    /// Creates a client that trusts the CA certificates in `pem`.
    ///
    /// # Errors
    /// `pem` contains no valid certificate.
    pub fn trusting(pem: &str) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            roots.add(certificate.context("the CA certificate is not valid PEM")?)?;
        }
        anyhow::ensure!(!roots.is_empty(), "no certificate authority in {pem:?}");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self { config: Arc::new(config) })
    }

    /// Returns a client whose connections offer only HTTP/2.
    pub(crate) fn offering_http2(&self) -> Self {
        let mut config = (*self.config).clone();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self { config: Arc::new(config) }
    }

    /// Requests `https://HOST/PATH` from `at`.
    ///
    /// # Errors
    /// There is no valid response within `limit`.
    pub async fn get(&self, at: SocketAddr, host: &str, path: &str, limit: Duration) -> Result<Response> {
        let request = Request::get(path).header(http::header::HOST, host).body(Empty::<Bytes>::new())?;
        let exchange = async { exchange(self.connect(at, host).await?, request).await };
        timeout(limit, exchange).await.with_context(|| format!("no response within {limit:?}"))?
    }

    /// Requests `https://HOST/PATH` on an existing connection.
    ///
    /// # Errors
    /// There is no valid response within `limit`.
    pub async fn get_on(
        &self,
        stream: TcpStream,
        host: &str,
        path: &str,
        limit: Duration,
    ) -> Result<Response> {
        let request = Request::get(path).header(http::header::HOST, host).body(Empty::<Bytes>::new())?;
        let exchange = async { exchange(self.secure(stream, host).await?, request).await };
        timeout(limit, exchange).await.with_context(|| format!("no response within {limit:?}"))?
    }

    /// Requests several paths of `https://HOST` from `at` at the same time, over one HTTP/2 connection. Returns the responses
    /// in the order of the paths.
    ///
    /// # Errors
    /// The server does not support HTTP/2, or a response is missing after `limit`.
    pub async fn get_all_over_http2(
        &self,
        at: SocketAddr,
        host: &str,
        paths: &[&str],
        limit: Duration,
    ) -> Result<Vec<Response>> {
        let exchange = async {
            let stream = self.offering_http2().connect(at, host).await?;
            anyhow::ensure!(
                stream.get_ref().1.alpn_protocol() == Some(b"h2"),
                "{at} does not support HTTP/2"
            );
            let (sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
            let requests = paths.iter().map(|path| {
                let mut sender = sender.clone();
                async move {
                    let request = Request::get(format!("https://{host}{path}")).body(Empty::<Bytes>::new())?;
                    read(sender.send_request(request).await.context("sending the request")?).await
                }
            });
            // The connection makes progress only while it is polled. It ends after the last request.
            tokio::select! {
                biased;
                answers = futures_util::future::try_join_all(requests) => answers,
                ended = connection => Err(anyhow::anyhow!("the connection has ended: {ended:?}")),
            }
        };
        timeout(limit, exchange).await.with_context(|| format!("no response within {limit:?}"))?
    }

    /// Opens a TLS connection to `at` with the server name `host`.
    ///
    /// # Errors
    /// There is no connection, or the certificate is not trusted.
    pub async fn connect(&self, at: SocketAddr, host: &str) -> Result<TlsStream<TcpStream>> {
        self.secure(TcpStream::connect(at).await.context("connecting")?, host).await
    }

    /// Starts TLS with the server name `host` on an existing connection.
    ///
    /// # Errors
    /// The handshake fails, or the certificate is not trusted.
    pub async fn secure(&self, stream: TcpStream, host: &str) -> Result<TlsStream<TcpStream>> {
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(host.to_owned())?;
        TlsConnector::from(self.config.clone()).connect(name, stream).await.context("TLS handshake")
    }

    /// Opens a WebSocket to `wss://HOST/`, sends a text, and returns the reply.
    ///
    /// # Errors
    /// The WebSocket can't be opened, or there is no reply within `limit`.
    pub async fn websocket(&self, at: SocketAddr, host: &str, text: &str, limit: Duration) -> Result<String> {
        let exchange = async {
            let stream = self.connect(at, host).await?;
            let (mut socket, _) = tokio_tungstenite::client_async(format!("wss://{host}/"), stream)
                .await
                .context("opening the WebSocket")?;
            socket.send(text.into()).await.context("sending")?;
            let answer = socket.next().await.context("the WebSocket was closed")??;
            socket.close(None).await?;
            Ok(answer.into_text()?.to_string())
        };
        timeout(limit, exchange).await.with_context(|| format!("no response within {limit:?}"))?
    }
}

async fn exchange(stream: TlsStream<TcpStream>, request: Request<Empty<Bytes>>) -> Result<Response> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.context("HTTP handshake")?;
    let exchange = async { read(sender.send_request(request).await.context("sending the request")?).await };
    // The connection makes progress only while it is polled. It ends with this request.
    tokio::pin!(connection);
    tokio::pin!(exchange);
    tokio::select! {
        biased;
        response = &mut exchange => response,
        ended = &mut connection => match ended {
            Ok(()) => exchange.await,
            Err(error) => Err(error.into()),
        },
    }
}

pub(crate) async fn read(response: http::Response<hyper::body::Incoming>) -> Result<Response> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, BODY_MAX).collect().await;
    let body = body.map_err(|error| anyhow::anyhow!("reading the body: {error}"))?.to_bytes();
    Ok(Response { status: head.status, headers: head.headers, body })
}
