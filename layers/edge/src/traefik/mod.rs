//! Connections from and to a Traefik on the same host.
//!
//! Traefik connects to a listener of its own, with mutual TLS. The server name says what such a connection carries: requests
//! that Traefik has decrypted, or the TLS connection of one client.

mod requests;

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use pangolin_core::{HostName, model::traffic::ProxyProtocol, values::error_text::error_text};
use pangolin_host::stream::{CarryLimits, KernelStream, carry};
use pangolin_peer::keys::{AuthorityKey, IssuedCertificate};
pub use requests::{MIDDLEWARES_FIELD, PLAIN_HTTP, middlewares_value};
pub(crate) use requests::{Origin, check_request, forwarded_client, is_plain_http};
use rustls::{ServerConfig, server::NoServerSessionStorage, sign::SingleCertAndKey};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use tokio_rustls::TlsAcceptor;

use crate::{
    accept,
    access::device::AnyCertificate,
    admission::ClientPermit,
    certificates::parse_key_pair,
    client_address,
    context::EdgeContext,
    counters::bump,
    hello::ClientHello,
    listen::prepare,
    ports::{PrefixedStream, encode_proxy_header},
    service,
    snapshot::Snapshot,
    transport::{ClientTls, Transport},
};

/// Server name of Traefik's connections with requests.
pub const REQUESTS_NAME: &str = "http.traefik.internal";
/// Server name of Traefik's connections with the TLS connection of a client. They begin with a PROXY header.
pub const PASSTHROUGH_NAME: &str = "tls.traefik.internal";
/// How long the certificates for both sides are valid. Each start of the node creates others.
const LIFETIME: Duration = Duration::from_secs(10 * 365 * 86_400);
/// First byte of a TLS connection (RFC 8446 §5.1).
const HANDSHAKE: u8 = 22;

/// How the edge and Traefik reach each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraefikLink {
    /// Address at which the edge accepts the connections of Traefik.
    pub listen: SocketAddr,
    /// Address of Traefik's entry point, to which the edge passes TLS connections. None: visitors connect to Traefik.
    pub address: Option<SocketAddr>,
    /// Names that the edge passes to Traefik, in addition to those of resources with middlewares.
    pub hosts: Vec<HostName>,
    /// The HTTPS port of visitors, for redirects.
    pub public_port: u16,
}

/// The Traefik of an edge.
#[derive(Debug)]
pub(crate) struct Traefik {
    pub(crate) link: TraefikLink,
    tls: Arc<ServerConfig>,
    /// The only certificate that the listener accepts, DER.
    client: Vec<u8>,
}

impl Traefik {
    /// Also returns the certificate for Traefik. Its authority has issued only this one and that of the listener.
    pub(crate) fn new(link: TraefikLink) -> Result<(Self, IssuedCertificate), String> {
        let authority = AuthorityKey::create("Pangolin Cluster for Traefik").map_err(|e| error_text(&e))?;
        let issue = |names: &[&str]| {
            let names: Vec<HostName> = names.iter().filter_map(|name| name.parse().ok()).collect();
            authority.issue(&names, SystemTime::now(), LIFETIME).map_err(|e| error_text(&e))
        };
        let server = issue(&[REQUESTS_NAME, PASSTHROUGH_NAME])?;
        let client = issue(&["traefik.internal"])?;
        let key = parse_key_pair(&server.chain, &server.key_pkcs8).map_err(|error| error.to_string())?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier =
            AnyCertificate { issuers: Vec::new(), algorithms: provider.signature_verification_algorithms };
        let mut tls = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|e| error_text(&e))?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        tls.session_storage = Arc::new(NoServerSessionStorage {});
        tls.send_tls13_tickets = 0;
        let accepted = client.chain.first().cloned().ok_or("the certificate is missing")?;
        Ok((Self { link, tls: Arc::new(tls), client: accepted }, client))
    }

    /// Returns whether the configuration assigns a lower-case name to Traefik. A wildcard matches one label, and does not
    /// apply to the name of a resource.
    pub(crate) fn has_host(&self, snapshot: &Snapshot, name: &str) -> bool {
        let parent = name.split_once('.').map(|(_, parent)| parent);
        let matches = |host: &HostName| match host.as_str().strip_prefix("*.") {
            Some(wildcard) => Some(wildcard) == parent && !snapshot.has_own_route(name),
            None => host.as_str() == name,
        };
        !snapshot.is_control_host(name) && self.link.hosts.iter().any(matches)
    }

    /// Returns the address of Traefik if a connection belongs to it.
    pub(crate) fn address_for(&self, context: &EdgeContext, hello: &ClientHello) -> Option<SocketAddr> {
        let name = hello.name.as_deref()?;
        let snapshot = context.snapshot.load();
        let is_own_challenge = hello.is_challenge && context.proofs.open.load().contains_key(name);
        let is_chosen = snapshot.middlewares_of(name).is_some() || self.has_host(&snapshot, name);
        self.link.address.filter(|_| is_chosen && !is_own_challenge)
    }

    /// Completes the handshake. Also returns the client in the PROXY header, if there is one. None if this is not Traefik.
    async fn accept(&self, mut stream: TcpStream) -> Option<(Box<ClientTls>, Option<SocketAddr>)> {
        let mut first = [0];
        stream.peek(&mut first).await.ok()?;
        let client = if first == [HANDSHAKE] { None } else { client_address::read(&mut stream).await? };
        let stream = PrefixedStream::new(Bytes::new(), Transport::tcp(stream));
        let stream = Box::new(TlsAcceptor::from(Arc::clone(&self.tls)).accept(stream).await.ok()?);
        // The handshake has proved that the peer has the key of this certificate.
        let is_traefik = stream.get_ref().1.peer_certificates()?.first()?[..] == self.client[..];
        is_traefik.then_some((stream, client))
    }
}

/// Serves one connection to the listener for Traefik.
pub(crate) async fn serve(
    context: Arc<EdgeContext>,
    stream: TcpStream,
    peer: SocketAddr,
    permit: ClientPermit,
) {
    let Some(traefik) = &context.traefik else { return };
    let accepting = timeout(context.limits.handshake_timeout, Box::pin(traefik.accept(stream)));
    let Ok(Some((stream, client))) = accepting.await else {
        tracing::debug!(%peer, "a connection to the listener for Traefik lacks its certificate");
        bump(&context.counters.failed_handshakes);
        return;
    };
    let is_passthrough = stream.get_ref().1.server_name() == Some(PASSTHROUGH_NAME);
    match (is_passthrough, client) {
        (false, _) => {
            Box::pin(service::serve_http(context, stream, peer, permit, Origin::Traefik, false)).await;
        }
        (true, Some(client)) => {
            drop(permit);
            if let Some(permit) = accept::admit_https(&context, accept::peer_at(&context, client.ip())) {
                Box::pin(service::serve_transport(context, Transport::Traefik(stream), client, permit)).await;
            }
        }
        (true, None) => bump(&context.counters.failed_handshakes),
    }
}

/// Passes the TLS connection of a client to Traefik, after a PROXY header with the client's address.
pub(crate) async fn pass(
    context: &EdgeContext,
    mut stream: PrefixedStream<Transport>,
    client: SocketAddr,
    traefik: SocketAddr,
) {
    let connecting = async {
        let local = stream.inner().local_addr()?;
        let mut socket = timeout(context.limits.handshake_timeout, TcpStream::connect(traefik)).await??;
        prepare(&socket);
        socket.write_all(&encode_proxy_header(ProxyProtocol::V2, client, local)).await?;
        Ok::<_, std::io::Error>(socket)
    };
    let connected = connecting.await;
    match connected {
        Ok(socket) => {
            let limits = CarryLimits { idle: Some(context.limits.stream_timeout), ..CarryLimits::default() };
            carry(&mut stream, &mut KernelStream::new(socket), limits).await;
        }
        Err(error) => {
            tracing::debug!(%traefik, %error, "failed to pass a connection to Traefik");
            bump(&context.counters.failed_handshakes);
        }
    }
}
