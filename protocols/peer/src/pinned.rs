//! Mutual TLS between the agents of databases. Each side is identified by its key, which the replicated state lists. So there
//! is no certificate that can expire, and a removed host loses its access with the next record.

use std::{io, net::SocketAddr, sync::Arc};

use pangolin_core::model::record::Digest;
use pangolin_http::tls::Verifier;
use rcgen::CertificateParams;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerifier as _},
    },
    server::danger::{ClientCertVerified, ClientCertVerifier},
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{
    keys::{NodeKey, spki_digest_of_certificate},
    socket,
    tls::provider,
};

/// Protocol name (ALPN).
const ALPN: &[u8] = b"pangolin-agent/1";

/// A connection between two agents.
pub type PinnedStream = tokio_rustls::TlsStream<TcpStream>;

/// The TLS settings of an agent.
#[derive(Clone)]
pub struct PinnedTls {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl PinnedTls {
    /// Creates the settings for this key.
    ///
    /// # Errors
    /// The key can't sign.
    pub fn new(key: &NodeKey) -> io::Result<Self> {
        let chain =
            vec![CertificateParams::default().self_signed(key).map_err(io::Error::other)?.der().clone()];
        let settings = || -> Result<_, rustls::Error> {
            let server = ServerConfig::builder_with_provider(provider())
                .with_protocol_versions(&[&TLS13])?
                .with_client_cert_verifier(Arc::new(AnyKey(Verifier::any_certificate())))
                .with_single_cert(chain.clone(), key.private_key())?;
            let client = ClientConfig::builder_with_provider(provider())
                .with_protocol_versions(&[&TLS13])?
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(Verifier::any_certificate()))
                .with_client_auth_cert(chain.clone(), key.private_key())?;
            Ok((server, client))
        };
        let (mut server, mut client) = settings().map_err(io::Error::other)?;
        (server.alpn_protocols, client.alpn_protocols) = (vec![ALPN.to_vec()], vec![ALPN.to_vec()]);
        (server.send_tls13_tickets, client.resumption) = (0, Resumption::disabled());
        Ok(Self { acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }

    /// Accepts a connection, and returns the digest of the key that the other side has proved. The caller must check it.
    ///
    /// # Errors
    /// The handshake fails.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(PinnedStream, Digest)> {
        socket::tune(&stream)?;
        allow_slow_readers(&stream)?;
        let stream = self.acceptor.accept(stream).await?;
        let key = key_of(stream.get_ref().1)?;
        Ok((stream.into(), key))
    }

    /// Connects to the agent with this key.
    ///
    /// # Errors
    /// The connection or the handshake fails, or the other side has another key.
    pub async fn connect(&self, address: SocketAddr, key: Digest) -> io::Result<PinnedStream> {
        let stream = socket::connect(address, SocketAddr::from(([0, 0, 0, 0], 0))).await?;
        allow_slow_readers(&stream)?;
        let stream = self.connector.connect(ServerName::from(address.ip()), stream).await?;
        match key_of(stream.get_ref().1)? == key {
            true => Ok(stream.into()),
            false => Err(io::Error::other(format!("the agent at {address} has an unknown key"))),
        }
    }
}

/// The timeout for unacknowledged data also ends connections whose receiver does not read, as a client of a database might.
fn allow_slow_readers(stream: &TcpStream) -> io::Result<()> {
    socket2::SockRef::from(stream).set_tcp_user_timeout(None)
}

fn key_of(connection: &CommonState) -> io::Result<Digest> {
    let certificate = connection.peer_certificates().and_then(<[_]>::first);
    spki_digest_of_certificate(certificate.ok_or(io::ErrorKind::PermissionDenied)?).map_err(io::Error::other)
}

/// Accepts every client that has the private key of its certificate.
#[derive(Debug)]
struct AnyKey(Verifier);

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn each_side_is_identified_by_its_key() {
        let [server, client] = [(); 2].map(|()| NodeKey::generate().unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let accepting = PinnedTls::new(&server).unwrap();
        let connecting = PinnedTls::new(&client).unwrap();
        for (expected, is_right) in [(server.spki_digest(), true), (client.spki_digest(), false)] {
            let accept = async { accepting.accept(listener.accept().await.unwrap().0).await };
            let (accepted, connected) =
                tokio::join!(accept, connecting.connect(listener.local_addr().unwrap(), expected));
            assert_eq!(connected.is_ok(), is_right);
            assert_eq!(accepted.unwrap().1, client.spki_digest());
        }
    }
}
