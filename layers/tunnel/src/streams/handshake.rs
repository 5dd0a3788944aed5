//! Encrypts a stream connection from connector to node, because a CDN or a reverse proxy can end the outer TLS.
//!
//! The certificate of the inner TLS 1.3 means nothing. Instead, each side sends an HMAC of its role and of the TLS exporter
//! (RFC 8446 §7.5), with the X25519 secret of both WireGuard keys. A program between them has another exporter with each side,
//! so it can't pass a proof on.
//!
//! The HMAC also covers both public keys and the tunnel address of the site. Several public keys have the same secret
//! (RFC 7748 §7), so another site could otherwise register one of them and send its streams to this connector.
//!
//! A second proof also covers the [`ChannelBinding`] of the outer TLS. If it is valid, both sides are the ends of the same
//! outer session, and need no inner one. The node sends its own only if that of the connector was valid, and all proofs travel in the
//! inner TLS, so a proxy can't make the sides disagree. A side without a binding sends zeros.

use std::{io, net::Ipv4Addr, sync::Arc, time::Duration};

use aws_lc_rs::{hmac, signature::Ed25519KeyPair};
use gotatun::x25519::PublicKey;
use pangolin_core::model::record::TunnelKey;
use pangolin_http::{ChannelBinding, tls::Verifier};
use rustls::{
    ClientConfig, ConnectionCommon, ServerConfig,
    client::Resumption,
    crypto::{
        CryptoProvider,
        aws_lc_rs::{cipher_suite, default_provider, sign::any_eddsa_type},
    },
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream, client, server};

use super::{Role, StreamError};
use crate::key::SecretKey;

/// Time for the handshake and both proofs, which need two round trips, also on a slow line.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// The version of the frames, for ALPN.
const PROTOCOL: &[u8] = b"pangolin-streams/3";
/// That of version 0.7, which has no compression.
const PREVIOUS_PROTOCOL: &[u8] = b"pangolin-streams/2";
/// The start of the message in each proof. It does not change with [`PROTOCOL`].
const PROOF_LABEL: &[u8] = b"pangolin-streams/1";
const EXPORTER_LABEL: &[u8] = b"EXPORTER-pangolin-streams";
/// Length of the exported value and of a proof, in bytes.
const PROOF_LENGTH: usize = 32;

/// The inner TLS, after both sides have proved their keys.
pub(super) struct Secured<S> {
    pub(super) tls: TlsStream<S>,
    /// Whether both have proved that they share the outer session.
    pub(super) is_direct: bool,
}

impl<S> Secured<S> {
    /// Returns whether both sides know compressed blocks.
    pub(super) fn has_compression(&self) -> bool {
        self.tls.get_ref().1.alpn_protocol() == Some(PROTOCOL)
    }
}

/// Starts a connection at the connector. `site` is its tunnel address.
pub(super) async fn connect<S>(
    io: S,
    outer: Option<ChannelBinding>,
    own: &SecretKey,
    node: TunnelKey,
    site: Ipv4Addr,
) -> Result<Secured<S>, StreamError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let handshake = Box::pin(async {
        let mut tls = start_client(io).await?;
        let proofs = Proofs::new(tls.get_ref().1, own, node, site)?;
        proofs.send(&mut tls, Role::Connector, outer).await?;
        let is_direct = proofs.verify(&mut tls, Role::Node, outer).await?;
        Ok::<_, StreamError>(Secured { tls: tls.into(), is_direct })
    });
    timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| StreamError::TimedOut)?
}

/// Starts a connection at the node. `site` is the tunnel address of the connector.
pub(super) async fn accept<S>(
    io: S,
    outer: Option<ChannelBinding>,
    own: &SecretKey,
    connector: TunnelKey,
    site: Ipv4Addr,
) -> Result<Secured<S>, StreamError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let handshake = Box::pin(async {
        let mut tls = start_server(io).await?;
        let proofs = Proofs::new(tls.get_ref().1, own, connector, site)?;
        let is_direct = proofs.verify(&mut tls, Role::Connector, outer).await?;
        let shared = if is_direct { outer } else { None };
        proofs.send(&mut tls, Role::Node, shared).await?;
        Ok::<_, StreamError>(Secured { tls: tls.into(), is_direct })
    });
    timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| StreamError::TimedOut)?
}

fn provider() -> Arc<CryptoProvider> {
    let cipher_suites =
        vec![cipher_suite::TLS13_AES_128_GCM_SHA256, cipher_suite::TLS13_CHACHA20_POLY1305_SHA256];
    Arc::new(CryptoProvider { cipher_suites, ..default_provider() })
}

async fn start_client<S: AsyncRead + AsyncWrite + Unpin>(io: S) -> Result<client::TlsStream<S>, StreamError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::unchecked()))
        .with_no_client_auth();
    config.alpn_protocols = vec![PROTOCOL.to_vec(), PREVIOUS_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from("node.invalid").map_err(io::Error::other)?;
    Ok(TlsConnector::from(Arc::new(config)).connect(name, io).await?)
}

async fn start_server<S: AsyncRead + AsyncWrite + Unpin>(io: S) -> Result<server::TlsStream<S>, StreamError> {
    let acceptor = TlsAcceptor::from(Arc::new(server_config()?));
    Ok(acceptor.accept(io).await?)
}

/// TLS requires a certificate and a signature, so the node sends a placeholder and signs with a new key.
fn server_config() -> Result<ServerConfig, rustls::Error> {
    let key = Ed25519KeyPair::generate().and_then(|pair| pair.to_pkcs8v1());
    let key = key.map_err(|_| rustls::Error::FailedToGetRandomBytes)?;
    let key = any_eddsa_type(&PrivatePkcs8KeyDer::from(key.as_ref()))?;
    let certified = CertifiedKey::new(vec![CertificateDer::from(PROTOCOL)], key);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![PROTOCOL.to_vec(), PREVIOUS_PROTOCOL.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Creates and checks the proofs of one TLS session.
struct Proofs {
    key: hmac::Key,
    exported: [u8; PROOF_LENGTH],
    /// Both public keys, sorted.
    keys: [[u8; 32]; 2],
    site: Ipv4Addr,
}

impl Proofs {
    fn new<D>(
        session: &ConnectionCommon<D>,
        own: &SecretKey,
        other: TunnelKey,
        site: Ipv4Addr,
    ) -> Result<Self, StreamError> {
        let shared = own.secret().diffie_hellman(&PublicKey::from(other.0));
        // With a public key of low order, anyone knows the secret.
        if !shared.was_contributory() {
            return Err(StreamError::WrongKey);
        }
        let exported = session.export_keying_material([0; PROOF_LENGTH], EXPORTER_LABEL, None)?;
        let mut keys = [own.public().0, other.0];
        keys.sort_unstable();
        let key = hmac::Key::new(hmac::HMAC_SHA256, shared.as_bytes());
        Ok(Self { key, exported, keys, site })
    }

    fn message(&self, role: Role) -> Vec<u8> {
        let role: &[u8] = match role {
            Role::Node => b" node ",
            Role::Connector => b" connector ",
        };
        [PROOF_LABEL, role, &self.exported[..], self.keys.as_flattened(), &self.site.octets()[..]].concat()
    }

    fn outer_message(&self, role: Role, outer: ChannelBinding) -> Vec<u8> {
        [&self.message(role)[..], b" outer ", &outer.0].concat()
    }

    async fn send(
        &self,
        tls: &mut (impl AsyncWrite + Unpin),
        role: Role,
        outer: Option<ChannelBinding>,
    ) -> io::Result<()> {
        let mut proofs = hmac::sign(&self.key, &self.message(role)).as_ref().to_vec();
        match outer {
            Some(outer) => proofs.extend(hmac::sign(&self.key, &self.outer_message(role, outer)).as_ref()),
            None => proofs.extend([0; PROOF_LENGTH]),
        }
        tls.write_all(&proofs).await?;
        tls.flush().await
    }

    /// Fails unless the other side proves its key. Returns whether it has also proved that it shares the `outer` session.
    async fn verify(
        &self,
        tls: &mut (impl AsyncRead + Unpin),
        role: Role,
        outer: Option<ChannelBinding>,
    ) -> Result<bool, StreamError> {
        let mut proof = [0; PROOF_LENGTH];
        tls.read_exact(&mut proof).await?;
        hmac::verify(&self.key, &self.message(role), &proof).map_err(|_| StreamError::WrongKey)?;
        tls.read_exact(&mut proof).await?;
        Ok(outer
            .is_some_and(|outer| hmac::verify(&self.key, &self.outer_message(role, outer), &proof).is_ok()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{copy_bidirectional, duplex};

    use super::*;

    const BUFFER: usize = 64 << 10;
    const SITE: Ipv4Addr = Ipv4Addr::new(100, 89, 0, 2);

    #[tokio::test]
    async fn a_proof_is_not_valid_for_another_site() {
        let [node, connector] = [(); 2].map(|()| SecretKey::generate());
        // X25519 ignores the highest bit, so this key has the same secret.
        let mut equivalent = connector.public();
        equivalent.0[31] ^= 0x80;
        for (key, site) in [(equivalent, SITE), (connector.public(), Ipv4Addr::new(100, 89, 0, 3))] {
            let (near, far) = duplex(BUFFER);
            let (accepted, connected) = tokio::join!(
                accept(near, None, &node, key, site),
                connect(far, None, &connector, node.public(), SITE)
            );
            assert!(matches!(accepted, Err(StreamError::WrongKey)) && connected.is_err());
        }
    }

    #[tokio::test]
    async fn both_sides_need_the_expected_key() {
        let [node, connector, other] = [(); 3].map(|()| SecretKey::generate());
        for (at_node, at_connector, is_valid) in
            [(&node, &connector, true), (&other, &connector, false), (&node, &other, false)]
        {
            let (near, far) = duplex(BUFFER);
            let (accepted, connected) = tokio::join!(
                accept(near, None, at_node, connector.public(), SITE),
                connect(far, None, at_connector, node.public(), SITE)
            );
            assert_eq!([accepted.is_ok(), connected.is_ok()], [is_valid; 2]);
        }
    }

    #[tokio::test]
    async fn only_a_shared_outer_session_replaces_the_inner_one() {
        let [node, connector] = [(); 2].map(|()| SecretKey::generate());
        let [first, second] = [1, 2].map(|byte| Some(ChannelBinding([byte; 32])));
        for (at_node, at_connector, is_direct) in [
            (first, first, true),
            (first, second, false),
            (None, first, false),
            (first, None, false),
            (None, None, false),
        ] {
            let (near, far) = duplex(BUFFER);
            let (accepted, connected) = tokio::join!(
                accept(near, at_node, &node, connector.public(), SITE),
                connect(far, at_connector, &connector, node.public(), SITE)
            );
            assert_eq!([accepted.unwrap().is_direct, connected.unwrap().is_direct], [is_direct; 2]);
        }
    }

    #[tokio::test]
    async fn a_connector_of_the_previous_version_gets_no_compression() {
        for (offered, expected) in
            [(&[PREVIOUS_PROTOCOL, b"pangolin-streams/1"], false), (&[PROTOCOL, PREVIOUS_PROTOCOL], true)]
        {
            let mut config = pangolin_http::tls::config_with_verifier(Verifier::unchecked()).unwrap();
            config.alpn_protocols = offered.map(<[u8]>::to_vec).into();
            let (near, far) = duplex(BUFFER);
            let connect =
                TlsConnector::from(Arc::new(config)).connect("node.invalid".try_into().unwrap(), far);
            let (accepted, connected) = tokio::join!(Box::pin(start_server(near)), Box::pin(connect));
            assert_eq!(connected.unwrap().get_ref().1.alpn_protocol(), Some(offered[0]));
            assert_eq!(
                Secured { tls: accepted.unwrap().into(), is_direct: false }.has_compression(),
                expected
            );
        }
    }

    #[tokio::test]
    async fn a_shared_outer_session_does_not_replace_the_key() {
        let [node, connector, other] = [(); 3].map(|()| SecretKey::generate());
        let outer = Some(ChannelBinding([1; 32]));
        let (near, far) = duplex(BUFFER);
        let (accepted, connected) = tokio::join!(
            accept(near, outer, &other, connector.public(), SITE),
            connect(far, outer, &connector, node.public(), SITE)
        );
        assert!(matches!(accepted, Err(StreamError::WrongKey)) && connected.is_err());
    }

    #[tokio::test]
    async fn a_connector_refuses_its_own_proof_as_that_of_the_node() {
        let (near, far) = duplex(BUFFER);
        let reflect = async {
            let mut tls = start_server(near).await.unwrap();
            let mut proof = [0; PROOF_LENGTH];
            tls.read_exact(&mut proof).await.unwrap();
            tls.write_all(&proof).await.unwrap();
            tls.flush().await.unwrap();
            tls
        };
        let [node, connector] = [(); 2].map(|()| SecretKey::generate());
        let (_tls, connected) =
            tokio::join!(Box::pin(reflect), connect(far, None, &connector, node.public(), SITE));
        assert!(matches!(connected, Err(StreamError::WrongKey)));
    }

    #[tokio::test]
    async fn a_proxy_that_ends_the_inner_tls_is_refused() {
        let [node, connector] = [(); 2].map(|()| SecretKey::generate());
        let (at_connector, from_connector) = duplex(BUFFER);
        let (to_node, at_node) = duplex(BUFFER);
        let proxy = async {
            let mut near = start_server(from_connector).await.unwrap();
            let mut far = start_client(to_node).await.unwrap();
            let _ = copy_bidirectional(&mut near, &mut far).await;
        };
        let ((), accepted, connected) = tokio::join!(
            Box::pin(proxy),
            accept(at_node, None, &node, connector.public(), SITE),
            connect(at_connector, None, &connector, node.public(), SITE)
        );
        assert!(matches!(accepted, Err(StreamError::WrongKey)) && connected.is_err());
    }
}
