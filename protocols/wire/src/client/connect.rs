//! Opens connections: TCP with TLS, or a Unix socket.

use std::{io, net::SocketAddr, path::Path, sync::Arc, time::Duration};

use pangolin_core::{certificates::pem, error_text::error_text};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::ClientError;

/// Timeout of a connection to one address. After that, the next one is tried.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Most addresses of a host that are tried.
const ADDRESSES_MAX: usize = 8;
/// Files with the certificate authorities that the system trusts. The first one that exists is used.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

pub(super) enum Stream {
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
}

#[derive(Clone)]
pub(super) struct Tls {
    host: String,
    port: u16,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tls({}:{})", self.host, self.port)
    }
}

impl Tls {
    pub(super) fn new(host: &str, port: u16, extra_ca: Option<&[u8]>) -> Result<Self, ClientError> {
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host.clone())
            .map_err(|_| ClientError::Setup(format!("{host:?} is neither a host name nor an IP address")))?;
        let roots = roots(extra_ca)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| ClientError::Setup(format!("TLS cannot be set up: {error}")))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self { host, port, name, config: Arc::new(config) })
    }

    /// Connects to `at`, or to the first address of the host that accepts the connection.
    pub(super) async fn connect(&self, at: Option<SocketAddr>) -> Result<Stream, String> {
        let addresses: Vec<SocketAddr> = match at {
            Some(address) => vec![address],
            None => tokio::net::lookup_host((self.host.as_str(), self.port))
                .await
                .map_err(|error| format!("its name does not resolve: {error}"))?
                .take(ADDRESSES_MAX)
                .collect(),
        };
        let mut reasons = Vec::new();
        for address in addresses {
            match tokio::time::timeout(CONNECT_TIMEOUT, self.connect_to(address)).await {
                Ok(Ok(stream)) => return Ok(Stream::Tls(Box::new(stream))),
                Ok(Err(error)) => reasons.push(format!("{address}: {}", error_text(&error))),
                Err(_) => {
                    reasons.push(format!("{address}: no connection within {} s", CONNECT_TIMEOUT.as_secs()))
                }
            }
        }
        if reasons.is_empty() {
            reasons.push("its name has no address".into());
        }
        Err(reasons.join("; "))
    }

    async fn connect_to(&self, address: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
        self.start_tls(TcpStream::connect(address).await?).await
    }

    /// Starts TLS on an existing connection.
    pub(super) async fn start_tls(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        stream.set_nodelay(true)?;
        TlsConnector::from(self.config.clone()).connect(self.name.clone(), stream).await
    }
}

pub(super) async fn unix(path: &Path) -> Result<Stream, String> {
    match UnixStream::connect(path).await {
        Ok(stream) => Ok(Stream::Unix(stream)),
        Err(error) => Err(match error.kind() {
            io::ErrorKind::NotFound => "there is no such socket: is pangolind running on this host?".into(),
            io::ErrorKind::PermissionDenied => {
                "no permission to open this socket: use sudo, or join the socket's group".into()
            }
            io::ErrorKind::ConnectionRefused => "connection refused: is pangolind running?".into(),
            _ => error.to_string(),
        }),
    }
}

/// The certificate authorities that the system trusts; empty if there is no such file.
#[must_use]
pub fn system_roots() -> Vec<CertificateDer<'static>> {
    let bundle = SYSTEM_CA_FILES.iter().find_map(|file| std::fs::read(file).ok()).unwrap_or_default();
    CertificateDer::pem_slice_iter(&bundle).filter_map(Result::ok).collect()
}

fn roots(extra_ca: Option<&[u8]>) -> Result<RootCertStore, ClientError> {
    let mut roots = RootCertStore::empty();
    // The system's file can contain certificates that rustls does not support. They are skipped.
    roots.add_parsable_certificates(system_roots());
    if let Some(file) = extra_ca {
        let bad = |why: &dyn std::fmt::Display| {
            ClientError::Setup(format!("the file of certificate authorities can't be used: {why}"))
        };
        for certificate in pem::certificates(file).map_err(|error| bad(&error))? {
            roots.add(certificate.into()).map_err(|error| bad(&error))?;
        }
    }
    if roots.is_empty() {
        return Err(ClientError::Setup(
            "this system has no certificate authorities: use --ca-file with that of the cluster".into(),
        ));
    }
    Ok(roots)
}
