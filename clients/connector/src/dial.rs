//! Connections to the cluster and to targets with TCP and TLS.

use std::{
    io,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::values::pem;
use pangolin_host::stream::TLS_BUFFER_MAX;
use pangolin_http::{
    BoundConnection, BoxConnection, ChannelBinding, Connection,
    tls::{self, SYSTEM_CA_FILES, Verifier},
};
use pangolin_tunnel::connect;
use rustls::{CertificateError, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::{endpoint::ControlServer, line};

/// Timeout for each address. A reachable host responds within a round trip.
pub(crate) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for resolving a name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes that wait in a TLS connection, which is the default of rustls.
const BUFFER_MAX: usize = 64 << 10;

/// The trusted certificates are invalid.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The file can't be read as PEM.
    #[error("cannot read certificates in PEM from {path}: {reason}")]
    File {
        /// The file.
        path: String,
        /// The reason.
        reason: String,
    },
    /// A certificate in the file is invalid.
    #[error("invalid certificate in {path}: {source}")]
    Certificate {
        /// The file.
        path: String,
        /// The reason.
        source: rustls::Error,
    },
    /// The TLS library could not be initialized.
    #[error("cannot initialize TLS: {0}")]
    Tls(#[from] rustls::Error),
}

/// TLS settings for the cluster and for targets.
#[derive(Clone)]
pub struct Tls {
    verified: TlsConnector,
    unverified: TlsConnector,
    /// Most encrypted bytes that wait for the socket of a verified connection.
    buffer_limit: usize,
}

impl Tls {
    /// Trusts the system's certificates and those in `ca_file`.
    ///
    /// # Errors
    /// [`TrustError`] if `ca_file` has no valid certificates.
    pub fn new(ca_file: Option<&Path>) -> Result<Self, TrustError> {
        Self::with_trusted(&ca_file.into_iter().collect::<Vec<_>>(), None)
    }

    /// Trusts the system's certificates, those in `files`, and the issuer of the cluster's internal certificates if it
    /// is known.
    ///
    /// # Errors
    /// [`TrustError`] if one of the files has no valid certificates.
    pub fn with_trusted<P: AsRef<Path>>(
        files: &[P],
        issuer: Option<CertificateDer<'static>>,
    ) -> Result<Self, TrustError> {
        let mut roots = RootCertStore::empty();
        let chosen = std::env::var("SSL_CERT_FILE").ok();
        let system =
            chosen.as_deref().into_iter().chain(SYSTEM_CA_FILES).find(|path| Path::new(path).exists());
        if let Some(system) = system {
            let (added, ignored) = roots.add_parsable_certificates(certificates(Path::new(system))?);
            tracing::debug!(system, added, ignored, "trusting the system's certificates");
        }
        for path in files.iter().map(AsRef::as_ref) {
            for certificate in certificates(path)? {
                let path = path.display().to_string();
                roots.add(certificate).map_err(|source| TrustError::Certificate { path, source })?;
            }
        }
        if let Some(issuer) = issuer {
            let path = "the site's credentials".to_owned();
            roots.add(issuer).map_err(|source| TrustError::Certificate { path, source })?;
        }
        Ok(Self {
            verified: Arc::new(tls::config_with_roots(roots)?).into(),
            unverified: Arc::new(tls::config_with_verifier(Verifier::any_certificate())?).into(),
            buffer_limit: BUFFER_MAX,
        })
    }

    /// Returns the settings for a connection that adapts the size of its writes to its speed.
    pub(crate) fn for_large_writes(&self) -> Self {
        Self { buffer_limit: TLS_BUFFER_MAX, ..self.clone() }
    }

    /// Opens a TLS connection to a server with a trusted certificate for `name`.
    ///
    /// # Errors
    /// The TLS handshake fails.
    pub async fn verified(
        &self,
        stream: impl Connection + 'static,
        name: &str,
    ) -> io::Result<BoundConnection> {
        let secured = self.verified.connect_with(server_name(name)?, stream, |session| {
            session.set_buffer_limit(Some(self.buffer_limit));
        });
        let secured = secured.await;
        let stream =
            secured.map_err(|error| if is_unknown_issuer(&error) { with_advice(&error) } else { error })?;
        Ok(BoundConnection { binding: ChannelBinding::of(stream.get_ref().1), io: Box::new(stream) })
    }

    /// Returns the certificates that a server sends. They are not verified.
    ///
    /// # Errors
    /// The TLS handshake fails.
    pub async fn server_certificates(
        &self,
        stream: TcpStream,
        name: &str,
    ) -> io::Result<Vec<CertificateDer<'static>>> {
        let stream = self.unverified.connect(server_name(name)?, stream).await?;
        Ok(stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec())
    }

    /// Opens a TLS connection without verifying the certificate. For health checks: they use the same network as the
    /// traffic, and most targets have self-signed certificates.
    ///
    /// # Errors
    /// The TLS handshake fails.
    pub async fn unverified(&self, stream: TcpStream, name: &str) -> io::Result<BoxConnection> {
        Ok(Box::new(self.unverified.connect(server_name(name)?, stream).await?))
    }
}

fn is_unknown_issuer(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)))
}

/// Adds what to do to the error: a new cluster has internal certificates.
fn with_advice(error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!(
            "{error}: if the cluster uses its internal certificates, run `pangolinctl ca > ca.pem` on a node, copy the \
             file here, and add --ca-file ca.pem"
        ),
    )
}

fn server_name(name: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?}: {error}")))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    let invalid = |reason: String| TrustError::File { path: path.display().to_string(), reason };
    let file = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
    let certificates = pem::certificates(&file).map_err(|error| invalid(error.to_string()))?;
    Ok(certificates.into_iter().map(CertificateDer::from).collect())
}

/// Resolves the name and connects to the address that accepts first.
///
/// # Errors
/// The DNS lookup has failed, or the connections to all addresses.
pub async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    connect::tcp(resolve(host, port).await?, ADDRESS_TIMEOUT).await
}

/// Opens a TCP connection to a server of the cluster.
pub(crate) async fn server(server: &ControlServer) -> io::Result<TcpStream> {
    let addresses = match &server.proxy {
        Some(proxy) => return proxy.connect(server).await,
        None if server.addresses.is_empty() => resolve(&server.endpoint.host, server.endpoint.port).await?,
        None => server.addresses.clone(),
    };
    let began = Instant::now();
    let stream =
        connect::tcp(addresses, line::extend(ADDRESS_TIMEOUT)).await.inspect_err(line::record_failure)?;
    line::record_connection(began.elapsed());
    Ok(stream)
}

/// Returns the addresses of a name.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(RESOLVE_TIMEOUT, lookup_host((host, port))).await;
    Ok(found.map_err(|_| io::ErrorKind::TimedOut)??.collect())
}
