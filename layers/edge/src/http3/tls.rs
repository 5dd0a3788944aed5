//! Settings of TLS and QUIC for one connection.
//!
//! quinn needs them before it has read the server name, which decides whether to ask for the certificate of a device. rustls
//! selects its own certificate before it reads a session ticket or asks the client, so that step records the decision.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use quinn::{IdleTimeout, TransportConfig, crypto::rustls::QuicServerConfig};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::{
        ClientHello, NoServerSessionStorage, ProducesTickets, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};

use super::send_window::SEND_WINDOW_MIN;
use crate::{
    access::device::AnyCertificate,
    config::PING_INTERVAL,
    context::EdgeContext,
    windows::{Protocol, Windows},
};

/// After this time without a packet, both sides end a connection. A node that has crashed can't close it, so its clients
/// might wait this long. It must be longer than [`PING_INTERVAL`].
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Clients need three unidirectional streams, and can open some of unknown types (RFC 9114 §6.2).
const UNIDIRECTIONAL_MAX: u32 = 16;
/// Maximum number of clients that wait for their handshake to begin, and of the bytes that each one has sent by then.
const BACKLOG: usize = 1024;
const BACKLOG_BYTES: u64 = 32 * 1024;

/// The TLS handshake of one connection.
pub(super) struct Handshake {
    context: Arc<EdgeContext>,
    verifier: AnyCertificate,
    choice: OnceLock<Choice>,
}

struct Choice {
    name: String,
    /// The issuers of certificates that the client can send. None: the edge does not ask for one.
    issuers: Option<Vec<DistinguishedName>>,
}

impl Handshake {
    pub(super) fn new(context: &Arc<EdgeContext>) -> Arc<Self> {
        let algorithms = context.tls.crypto_provider().signature_verification_algorithms;
        let verifier = AnyCertificate { issuers: Vec::new(), algorithms };
        Arc::new(Self { context: Arc::clone(context), verifier, choice: OnceLock::new() })
    }

    /// Returns the settings. They allow no early data (0-RTT), because an attacker could repeat its requests.
    pub(super) fn config(self: &Arc<Self>) -> Result<quinn::ServerConfig, Error> {
        let mut tls = ServerConfig::builder_with_provider(Arc::clone(self.context.tls.crypto_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::clone(self) as _)
            .with_cert_resolver(Arc::clone(self) as _);
        tls.alpn_protocols = vec![b"h3".to_vec()];
        tls.session_storage = Arc::new(NoServerSessionStorage {});
        tls.ticketer = Arc::clone(self) as _;
        let tls = QuicServerConfig::try_from(tls).map_err(|error| Error::General(error.to_string()))?;
        let windows = Windows::new(Protocol::Http3);
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(self.context.limits.streams_per_connection.into())
            .max_concurrent_uni_streams(UNIDIRECTIONAL_MAX.into())
            .stream_receive_window(windows.stream().into())
            .receive_window(windows.connection().into())
            .send_window(SEND_WINDOW_MIN as u64)
            .keep_alive_interval(Some(PING_INTERVAL))
            .max_idle_timeout(IdleTimeout::try_from(SILENCE_MAX).ok())
            .datagram_receive_buffer_size(None);
        let mut config = quinn::ServerConfig::with_crypto(Arc::new(tls));
        config
            .transport_config(Arc::new(transport))
            .max_incoming(BACKLOG)
            .incoming_buffer_size(BACKLOG_BYTES);
        Ok(config)
    }

    /// Returns the server name in lower case.
    pub(super) fn name(&self) -> &str {
        self.choice.get().map_or("", |choice| &choice.name)
    }

    /// Returns whether the edge asks for the certificate of a device.
    pub(super) fn asks(&self) -> bool {
        self.choice.get().is_some_and(|choice| choice.issuers.is_some())
    }
}

impl ResolvesServerCert for Handshake {
    /// Returns no certificate for names that the edge does not decrypt over TCP, so their clients use TCP.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let snapshot = self.context.snapshot.load();
        let name = hello.server_name()?.to_ascii_lowercase();
        let is_for_traefik = snapshot.middlewares_of(&name).is_some()
            || self.context.traefik.as_ref().is_some_and(|traefik| traefik.has_host(&snapshot, &name));
        if is_for_traefik || snapshot.tls(&name).is_some() {
            return None;
        }
        let key = Arc::clone(&snapshot.certificates.find(&name)?.key);
        // A wildcard never serves the control host.
        let route = snapshot.route(&name).filter(|_| !snapshot.is_control_host(&name));
        let issuers = route.and_then(|route| Some(route.devices()?.issuers()));
        // After a HelloRetryRequest, this runs again for the same name.
        self.choice.get_or_init(|| Choice { name, issuers });
        Some(key)
    }
}

impl ClientCertVerifier for Handshake {
    fn offer_client_auth(&self) -> bool {
        self.asks()
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.choice.get().and_then(|choice| choice.issuers.as_deref()).unwrap_or_default()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verifier.verify_client_cert(own, issuers, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

/// A resumed session would skip the request for a certificate, so such handshakes neither accept nor issue tickets.
impl ProducesTickets for Handshake {
    fn enabled(&self) -> bool {
        self.choice.get().is_some_and(|choice| choice.issuers.is_none())
    }

    fn lifetime(&self) -> u32 {
        self.context.tls.ticketer.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.context.tls.ticketer.encrypt(plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.context.tls.ticketer.decrypt(cipher)
    }
}

impl fmt::Debug for Handshake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handshake")
    }
}
