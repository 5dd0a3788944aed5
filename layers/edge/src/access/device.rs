//! Client certificates of devices.
//!
//! The handshake only proves that the client has the key of its certificate. Each request then checks whether this is a known
//! device, so that a revocation applies to open connections, and visitors without a device get a page.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use pangolin_core::{Timestamp, access::device::ClientCertificate, model::Der};
use pangolin_peer::keys::{DEVICE_ISSUER, read_client_certificate};
use parking_lot::Mutex;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, UnixTime},
    server::{
        NoServerSessionStorage, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

/// Maximum number of certificates of a client that are used.
const CHAIN_MAX: usize = 8;

/// Asks the clients of one resource for certificates, and verifies those of its organisation's authorities.
#[derive(Debug)]
pub(crate) struct DeviceControl {
    authorities: Arc<Vec<Der>>,
    /// None without authorities.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    tls: OnceLock<Option<Arc<ServerConfig>>>,
}

impl DeviceControl {
    pub(super) fn new(authorities: &Arc<Vec<Der>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().map(|der| CertificateDer::from(&der.0[..])));
        let builder =
            WebPkiClientVerifier::builder_with_provider(roots.into(), aws_lc_rs::default_provider().into());
        Self { authorities: Arc::clone(authorities), verifier: builder.build().ok(), tls: OnceLock::new() }
    }

    /// Returns the issuers whose certificates browsers offer.
    pub(crate) fn issuers(&self) -> Vec<DistinguishedName> {
        let others = self.verifier.iter().flat_map(|verifier| verifier.root_hint_subjects()).cloned();
        std::iter::once(DEVICE_ISSUER.to_vec().into()).chain(others).collect()
    }

    /// Returns the usual TLS settings with a request for a certificate. They neither issue nor accept session tickets: a resumed
    /// session would skip the request, and a copy of a ticket would replace the key of the device.
    pub(crate) fn tls(&self, usual: &ServerConfig) -> Option<Arc<ServerConfig>> {
        let create = || {
            let provider = Arc::clone(usual.crypto_provider());
            let issuers = self.issuers();
            let verifier = AnyCertificate { issuers, algorithms: provider.signature_verification_algorithms };
            let builder =
                ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().ok()?;
            let mut tls = builder
                .with_client_cert_verifier(Arc::new(verifier))
                .with_cert_resolver(Arc::clone(&usual.cert_resolver));
            tls.alpn_protocols.clone_from(&usual.alpn_protocols);
            tls.session_storage = Arc::new(NoServerSessionStorage {});
            tls.send_tls13_tickets = 0;
            Some(Arc::new(tls))
        };
        self.tls.get_or_init(create).clone()
    }
}

/// The certificates that the client of a connection has sent.
#[derive(Debug)]
pub(crate) struct ClientChain {
    chain: Vec<CertificateDer<'static>>,
    /// The first one. It expires with the first of its issuers.
    pub(super) certificate: ClientCertificate,
    verified: Mutex<Option<Verified>>,
    has_waited: AtomicBool,
}

/// The last verification of a chain.
#[derive(Debug)]
struct Verified {
    authorities: Arc<Vec<Der>>,
    is_trusted: bool,
}

impl ClientChain {
    /// None if the first certificate is missing or can't be read.
    pub(crate) fn read(chain: &[CertificateDer<'static>]) -> Option<Self> {
        let chain: Vec<_> = chain.iter().take(CHAIN_MAX).cloned().collect();
        let (mut certificate, _) = read_client_certificate(chain.first()?).ok()?;
        let issuers = chain.iter().skip(1).filter_map(|der| read_client_certificate(der).ok());
        // Clients also send expired certificates that the path does not need.
        let ends =
            issuers.map(|(issuer, _)| issuer.until).filter(|until| *until > pangolin_host::clock::now());
        certificate.until = ends.fold(certificate.until, Timestamp::min);
        Some(Self { chain, certificate, verified: Mutex::default(), has_waited: AtomicBool::new(false) })
    }

    /// Returns whether one of the authorities has issued the certificate for clients, and it is valid.
    pub(super) fn is_trusted(&self, control: &DeviceControl) -> bool {
        let (Some(verifier), [own, issuers @ ..]) = (&control.verifier, &self.chain[..]) else {
            return false;
        };
        let mut verified = self.verified.lock();
        if let Some(Verified { authorities, is_trusted }) = &*verified
            && Arc::ptr_eq(authorities, &control.authorities)
        {
            return *is_trusted;
        }
        let is_trusted = verifier.verify_client_cert(own, issuers, UnixTime::now()).is_ok();
        *verified = Some(Verified { authorities: Arc::clone(&control.authorities), is_trusted });
        is_trusted
    }

    /// Returns true only once: a connection waits once for a device that another node might have just added.
    pub(super) fn can_wait(&self) -> bool {
        !self.has_waited.swap(true, Relaxed)
    }
}

/// Accepts clients without a certificate, and with any certificate whose key they have.
#[derive(Debug)]
pub(crate) struct AnyCertificate {
    /// Browsers offer only the certificates of these issuers.
    pub(crate) issuers: Vec<DistinguishedName>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for AnyCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
