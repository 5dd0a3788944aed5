//! Answers the HTTP-01 and TLS-ALPN-01 challenges of certificate authorities (RFC 8555 §8.3, RFC 8737).

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::{ArcSwap, ArcSwapOption};
use http::{HeaderValue, Method, Request, Response, header};
use pangolin_core::{
    ClusterId,
    decide::certificates::{TEST_TOKEN, test_answer},
};
use rustls::{
    ServerConfig,
    server::{ClientHello, NoServerSessionStorage},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::body::EdgeBody;

/// Authorities request the token below this path.
const PATH: &str = "/.well-known/acme-challenge/";
/// The only protocol that an authority offers in its handshake.
pub(crate) const PROTOCOL: &[u8] = b"acme-tls/1";

/// The answers to the open challenge of a name.
#[derive(Clone, Debug)]
pub struct Proof {
    /// The answer to HTTP-01: the token, a dot, and the thumbprint of the account.
    pub key_authorization: String,
    /// The answer to TLS-ALPN-01.
    pub certificate: Arc<CertifiedKey>,
}

/// The proofs that an edge serves.
#[derive(Debug, Default)]
pub(crate) struct Proofs {
    /// Those of open challenges, by lower-case host name.
    pub(crate) open: ArcSwap<BTreeMap<String, Proof>>,
    /// The cluster, from which the answer to the test token follows.
    pub(crate) cluster: ArcSwapOption<ClusterId>,
}

impl Proofs {
    /// Returns the response to an open challenge or the test token. Other requests for this path belong to the application.
    pub(crate) fn respond<B>(&self, request: &Request<B>, host: &str) -> Option<Response<EdgeBody>> {
        let token = request.uri().path().strip_prefix(PATH)?;
        let answer = match token {
            TEST_TOKEN => test_answer(*self.cluster.load_full()?, host),
            _ => self.open.load().get(host)?.key_authorization.clone(),
        };
        if !matches!(*request.method(), Method::GET | Method::HEAD) || answer.split_once('.')?.0 != token {
            return None;
        }
        let mut response = Response::new(EdgeBody::full(answer));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Some(response)
    }

    /// Returns the settings for the handshake of an authority that validates a name. `usual` are those for visitors.
    pub(crate) fn tls(&self, hello: &ClientHello<'_>, usual: &ServerConfig) -> Option<Arc<ServerConfig>> {
        let name = hello.alpn()?.eq([PROTOCOL]).then(|| hello.server_name())??.to_ascii_lowercase();
        let certificate = Arc::clone(&self.open.load().get(&name)?.certificate);
        // Without the tickets of visitors, so that every handshake contains the certificate.
        let mut config = ServerConfig::builder_with_provider(Arc::clone(usual.crypto_provider()))
            .with_safe_default_protocol_versions()
            .ok()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(certificate)));
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Some(Arc::new(config))
    }
}
