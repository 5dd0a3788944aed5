//! TLS for outgoing connections: which servers to trust, and how to connect to them.

use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};

use pangolin_core::values::error_text::error_text;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, WantsVerifier,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs::default_provider},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

use crate::BoxConnection;

/// Maximum number of addresses of a host that are tried.
const ADDRESSES_MAX: usize = 8;
/// Files with the certificate authorities that the system trusts. The first one that exists is used.
pub const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Why there is no connection to a host.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The host has no address.
    #[error("its name has no address")]
    NoAddress,
    /// Each address that was tried has failed.
    #[error("{}", join_errors(.0))]
    Failed(Vec<AddressError>),
}

impl ConnectError {
    /// Whether the other end has reset a connection.
    #[must_use]
    pub fn is_reset(&self) -> bool {
        let is_reset = |error: &AddressError| match error {
            AddressError::Io { source, .. } => source.kind() == io::ErrorKind::ConnectionReset,
            AddressError::Timeout { .. } => false,
        };
        matches!(self, Self::Failed(errors) if errors.iter().any(is_reset))
    }
}

/// Why there is no connection to one address of a host.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The connection or the handshake has failed.
    #[error("{address}: {}", error_text(.source))]
    Io {
        /// The address.
        address: SocketAddr,
        /// The error of the system or of TLS.
        source: io::Error,
    },
    /// The handshake has not ended in time.
    #[error("{address}: no connection within {} s", .limit.as_secs())]
    Timeout {
        /// The address.
        address: SocketAddr,
        /// The timeout.
        limit: Duration,
    },
}

fn join_errors(errors: &[AddressError]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Returns the certificate authorities that the system trusts. Variables such as `SSL_CERT_FILE` have no effect.
#[must_use]
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    let bundle = SYSTEM_CA_FILES.iter().find_map(|file| std::fs::read(file).ok()).unwrap_or_default();
    CertificateDer::pem_slice_iter(&bundle).filter_map(Result::ok).collect()
}

/// Returns those of them that rustls supports.
#[must_use]
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_certificates());
    roots
}

/// Returns the settings of a client that trusts these certificate authorities.
///
/// # Errors
/// The TLS library can't be initialized.
pub fn config_with_roots(roots: RootCertStore) -> Result<ClientConfig, Error> {
    Ok(builder()?.with_root_certificates(roots).with_no_client_auth())
}

/// Returns the settings of a client that trusts the servers that `verifier` accepts.
///
/// # Errors
/// The TLS library can't be initialized.
pub fn config_with_verifier(verifier: Verifier) -> Result<ClientConfig, Error> {
    Ok(builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, Error> {
    ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions()
}

/// Connects to the first address at which the handshake succeeds. `limit` is the timeout for each address.
///
/// # Errors
/// There is no address, or each one has failed.
pub async fn connect(
    config: &Arc<ClientConfig>,
    name: &ServerName<'static>,
    addresses: Vec<SocketAddr>,
    limit: Duration,
) -> Result<BoxConnection, ConnectError> {
    let mut errors = Vec::new();
    for address in addresses.into_iter().take(ADDRESSES_MAX) {
        match timeout(limit, async { start(config, name, TcpStream::connect(address).await?).await }).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(source)) => errors.push(AddressError::Io { address, source }),
            Err(_) => errors.push(AddressError::Timeout { address, limit }),
        }
    }
    Err(if errors.is_empty() { ConnectError::NoAddress } else { ConnectError::Failed(errors) })
}

/// Starts TLS on an existing connection.
///
/// # Errors
/// The handshake fails.
pub async fn start(
    config: &Arc<ClientConfig>,
    name: &ServerName<'static>,
    stream: TcpStream,
) -> io::Result<BoxConnection> {
    stream.set_nodelay(true)?;
    Ok(Box::new(TlsConnector::from(Arc::clone(config)).connect(name.clone(), stream).await?))
}

/// Checks a server's certificate, with the intermediates that it has sent, the expected name and the time.
type Check = dyn Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, UnixTime) -> Result<(), Error>
    + Send
    + Sync;

/// Verifies servers by another rule than a list of certificate authorities.
pub struct Verifier {
    check: Box<Check>,
    /// None if signatures are not checked.
    algorithms: Option<WebPkiSupportedAlgorithms>,
}

impl Verifier {
    /// Accepts a server if `check` accepts its certificate and the server has the private key for it.
    pub fn new<F>(check: F) -> Self
    where
        F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, UnixTime) -> Result<(), Error>,
        F: Send + Sync + 'static,
    {
        Self {
            check: Box::new(check),
            algorithms: Some(default_provider().signature_verification_algorithms),
        }
    }

    /// Accepts a certificate with the expected name that one of `authorities` has issued, or that is one of `own`. In private
    /// networks, many servers have signed their own certificate, and the usual check refuses those that are marked as an authority.
    #[must_use]
    pub fn trusting(authorities: Arc<RootCertStore>, own: Vec<CertificateDer<'static>>) -> Self {
        let algorithms = default_provider().signature_verification_algorithms.all;
        Self::new(move |certificate, intermediates, name, now| {
            let parsed = ParsedCertificate::try_from(certificate)?;
            if !own.iter().any(|trusted| trusted[..] == certificate[..]) {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &authorities,
                    intermediates,
                    now,
                    algorithms,
                )?;
            }
            verify_server_name(&parsed, name)
        })
    }

    /// Also accepts exactly these certificates, whatever names they contain. The server must have the private key.
    #[must_use]
    pub fn or_pinned(self, pinned: Vec<CertificateDer<'static>>) -> Self {
        let check = self.check;
        Self::new(move |certificate, intermediates, name, now| {
            let is_pinned = pinned.iter().any(|trusted| trusted[..] == certificate[..]);
            if is_pinned { Ok(()) } else { check(certificate, intermediates, name, now) }
        })
    }

    /// Accepts any certificate, but checks that the server has the private key for it.
    #[must_use]
    pub fn any_certificate() -> Self {
        Self::new(|_, _, _, _| Ok(()))
    }

    /// Checks neither the certificate nor signatures. So it also accepts certificates that can't be parsed, for example
    /// X.509 version 1, and short keys.
    #[must_use]
    pub fn unchecked() -> Self {
        Self { algorithms: None, ..Self::any_certificate() }
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.check)(certificate, intermediates, name, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(algorithms) = &self.algorithms else { return Ok(HandshakeSignatureValid::assertion()) };
        crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(algorithms) = &self.algorithms else { return Ok(HandshakeSignatureValid::assertion()) };
        crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.map_or_else(|| UNCHECKED_SCHEMES.to_vec(), |known| known.supported_schemes())
    }
}

/// Signature schemes of [`Verifier::unchecked`], including those that only old servers use.
const UNCHECKED_SCHEMES: [SignatureScheme; 12] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::ECDSA_SHA1_Legacy,
    SignatureScheme::RSA_PKCS1_SHA1,
];

#[cfg(test)]
mod tests {
    use rustls::{
        ServerConfig,
        sign::{CertifiedKey, SingleCertAndKey},
        version,
    };

    use super::*;

    #[tokio::test]
    async fn only_the_unchecked_verifier_accepts_a_server_without_the_private_key() {
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap());
        for version in [&version::TLS12, &version::TLS13] {
            for (verifier, key, accepted) in [
                (Verifier::any_certificate(), &own, true),
                (Verifier::any_certificate(), &other, false),
                (Verifier::new(|_, _, _, _| Err(Error::DecryptError)), &own, false),
                (Verifier::unchecked(), &other, true),
            ] {
                let key = key.signing_key.serialize_der().try_into().unwrap();
                let key = crypto::aws_lc_rs::sign::any_supported_type(&key).unwrap();
                let key = SingleCertAndKey::from(CertifiedKey::new(vec![own.cert.der().clone()], key));
                let server = ServerConfig::builder_with_provider(Arc::new(default_provider()));
                let server = server.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
                let server =
                    tokio_rustls::TlsAcceptor::from(Arc::new(server.with_cert_resolver(Arc::new(key))));
                let client = TlsConnector::from(Arc::new(config_with_verifier(verifier).unwrap()));
                let (near, far) = tokio::io::duplex(1 << 16);
                let (result, _) =
                    tokio::join!(client.connect("a".try_into().unwrap(), near), server.accept(far));
                assert_eq!(result.is_ok(), accepted, "{version:?}: {:?}", result.err());
            }
        }
    }
}
