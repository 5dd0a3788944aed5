//! The side of the joining host.

use std::{io, sync::Arc, time::Duration};

use pangolin_core::model::record::Digest;
use pangolin_http::tls::Verifier;
use rustls::{
    RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier as _},
};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::{
    net::{TcpStream, ToSocketAddrs},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    ANSWER_MAX, Binding, DONE, EXPORTER, JoinTokenText, LATER, REFUSED, REQUEST_MAX, prove, read_block,
    write_block,
};
use crate::{
    keys::{CLUSTER_NAME, spki_digest_of_certificate},
    tls,
};

/// Timeout of the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a response. Longer than the node takes at most.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);

/// Error of the verifier if the certificate does not match the token.
const OTHER_CLUSTER: &str = "its certificate was not issued by the authority in the join token";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// There is no response at this address.
    #[error("can't connect to the node: {0}; check the address, and that its peer port is open")]
    Connect(io::Error),
    /// The node belongs to another cluster than the token.
    #[error(
        "the node does not belong to the cluster of the join token ({0}); no data was sent to it. Check the address. \
         If the cluster's authority was replaced after the token was created, create a new token"
    )]
    OtherCluster(String),
    /// There was no response in time.
    #[error("the node did not respond within {0:?}; you can repeat the request")]
    Timeout(Duration),
    /// The connection failed.
    #[error("the connection to the node broke: {0}; you can repeat the request")]
    Broken(io::Error),
    /// The node has rejected the request.
    #[error("the node rejected the request: {0}")]
    Refused(String),
    /// The node can't decide now, but another one might.
    #[error("the node cannot answer now: {0}")]
    Later(String),
    /// The message is too large.
    #[error("the request has {0} bytes, but only {REQUEST_MAX} are allowed")]
    TooLarge(usize),
    /// The response does not follow the protocol.
    #[error("the node sent an invalid response; check that it runs the same release")]
    Malformed,
}

/// A connection to a node with the right authority.
pub struct JoinClient {
    stream: TlsStream<TcpStream>,
    token: JoinTokenText,
    binding: Binding,
    authority: Vec<u8>,
}

impl JoinClient {
    /// Connects to a node, and verifies that it belongs to the cluster of the token.
    ///
    /// # Errors
    /// There is no response, or it is another cluster.
    pub async fn connect(node: impl ToSocketAddrs, token: &JoinTokenText) -> Result<Self, JoinError> {
        let connected = timeout(CONNECT_TIMEOUT, Self::connect_now(node, token)).await;
        connected.map_err(|_| JoinError::Timeout(CONNECT_TIMEOUT))?
    }

    async fn connect_now(node: impl ToSocketAddrs, token: &JoinTokenText) -> Result<Self, JoinError> {
        let verifier = pinned(token.authority_pin);
        let internal = |e: rustls::Error| JoinError::Connect(io::Error::other(e));
        let connector = TlsConnector::from(tls::joiner(Arc::new(verifier)).map_err(internal)?);
        let stream = TcpStream::connect(node).await.map_err(JoinError::Connect)?;
        stream.set_nodelay(true).map_err(JoinError::Connect)?;
        let name = ServerName::try_from(CLUSTER_NAME).map_err(|_| JoinError::Malformed)?;
        let stream = connector.connect(name, stream).await.map_err(untrusted)?;
        let session = stream.get_ref().1;
        let binding = session.export_keying_material([0; 32], EXPORTER, None).map_err(internal)?;
        let chain = session.peer_certificates().unwrap_or_default();
        let authority = find(chain, &token.authority_pin).ok_or(JoinError::Malformed)?.to_vec();
        Ok(Self { stream, token: token.clone(), binding, authority })
    }

    /// The certificate of the authority in the token, DER.
    #[must_use]
    pub fn authority(&self) -> &[u8] {
        &self.authority
    }

    /// Sends a request with a proof that this host knows the token, and waits for the response.
    ///
    /// # Errors
    /// The node rejects the request, or the connection fails. Without a response, the result is unknown. The request
    /// can be repeated, also on another node.
    pub async fn request(&mut self, body: &[u8]) -> Result<Vec<u8>, JoinError> {
        if body.len() > REQUEST_MAX {
            return Err(JoinError::TooLarge(body.len()));
        }
        let proof = prove(&self.token.secret, &self.binding, body);
        let exchange = async {
            write_block(&mut self.stream, &[&self.token.id.0, proof.as_ref(), body]).await?;
            read_block(&mut self.stream, ANSWER_MAX + 1).await
        };
        let answer =
            timeout(ANSWER_TIMEOUT, exchange).await.map_err(|_| JoinError::Timeout(ANSWER_TIMEOUT))?;
        let answer = answer.map_err(JoinError::Broken)?;
        let answer = answer.ok_or_else(|| JoinError::Broken(io::ErrorKind::UnexpectedEof.into()))?;
        decode_response(&answer)
    }
}

/// Decodes a response.
pub(super) fn decode_response(answer: &[u8]) -> Result<Vec<u8>, JoinError> {
    match answer.split_first() {
        Some((&DONE, body)) => Ok(body.to_vec()),
        Some((&REFUSED, reason)) => Err(JoinError::Refused(printable(reason))),
        Some((&LATER, reason)) => Err(JoinError::Later(printable(reason))),
        _ => Err(JoinError::Malformed),
    }
}

/// An error message from another host, without control characters for a terminal.
fn printable(reason: &[u8]) -> String {
    String::from_utf8_lossy(reason).chars().filter(|c| !c.is_control()).collect()
}

impl std::fmt::Debug for JoinClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinClient").field("token", &self.token).finish_non_exhaustive()
    }
}

/// Distinguishes network errors from a wrong cluster.
fn untrusted(error: io::Error) -> JoinError {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::General(reason)) if reason == OTHER_CLUSTER => {
            JoinError::OtherCluster(reason.clone())
        }
        Some(rustls::Error::InvalidCertificate(reason)) => JoinError::OtherCluster(reason.to_string()),
        _ => JoinError::Connect(error),
    }
}

fn find<'a, 'b>(chain: &'a [CertificateDer<'b>], pin: &Digest) -> Option<&'a CertificateDer<'b>> {
    chain.iter().find(|certificate| spki_digest_of_certificate(certificate).is_ok_and(|spki| spki == *pin))
}

/// Accepts only the authority whose key has the pinned digest, and certificates from it.
fn pinned(pin: Digest) -> Verifier {
    Verifier::new(move |certificate, intermediates, name, now| {
        let authority =
            find(intermediates, &pin).ok_or_else(|| rustls::Error::General(OTHER_CLUSTER.to_owned()))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), tls::provider())
            .build()
            .map_err(|e| rustls::Error::General(e.to_string()))?
            .verify_server_cert(certificate, &[], name, &[], now)
            .map(drop)
    })
}
