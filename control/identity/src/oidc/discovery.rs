//! Reads and remembers the configuration and keys of a provider (OpenID Connect Discovery).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use jsonwebtoken::{
    AlgorithmFamily, DecodingKey,
    jwk::{Jwk, JwkSet},
};
use pangolin_http::{HttpsClient, HttpsError};
use parking_lot::Mutex;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::timeout;

use super::OidcError;

/// Timeout for reading both documents. Visitors wait for it.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a failure is returned without a new attempt.
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

/// Configuration of a provider (OpenID Connect Discovery §3).
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Metadata {
    pub(super) issuer: String,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) jwks_uri: String,
    pub(super) userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    scopes_supported: Option<Vec<String>>,
    grant_types_supported: Option<Vec<String>>,
    prompt_values_supported: Option<Vec<String>>,
    backchannel_logout_supported: Option<Value>,
}

fn lists(values: Option<&Vec<String>>, value: &str) -> bool {
    values.is_some_and(|values| values.iter().any(|known| known == value))
}

impl Metadata {
    pub(super) fn has_scope(&self, scope: &str) -> bool {
        lists(self.scopes_supported.as_ref(), scope)
    }

    pub(super) fn has_prompt(&self, prompt: &str) -> bool {
        lists(self.prompt_values_supported.as_ref(), prompt)
    }

    /// Whether the client secret belongs into the body. Basic authentication is the default.
    pub(super) fn wants_secret_in_body(&self) -> bool {
        let methods =
            self.token_endpoint_auth_methods_supported.as_ref().filter(|methods| !methods.is_empty());
        methods.is_some() && !lists(methods, "client_secret_basic")
    }

    /// Whether the provider offers refresh tokens or back-channel logout.
    pub(super) fn can_end_sessions(&self) -> bool {
        lists(self.grant_types_supported.as_ref(), "refresh_token")
            || self.has_scope("offline_access")
            || self.backchannel_logout_supported == Some(Value::Bool(true))
    }

    fn check_issuer(&self, issuer: &str) -> Result<(), OidcError> {
        match self.issuer.trim_end_matches('/') {
            own if own == issuer => Ok(()),
            own if own.contains("{tenantid}") => Err(OidcError::response(
                "this address serves all tenants: use https://login.microsoftonline.com/TENANT-ID/v2.0 with the ID of yours",
            )),
            _ => Err(OidcError::response(format!(
                "the provider at {issuer} calls itself {}: use this address as the issuer",
                self.issuer
            ))),
        }
    }
}

/// Returns the keys that can verify signatures.
fn signing_keys(published: &Value) -> Result<JwkSet, OidcError> {
    let all = published["keys"].as_array().map(Vec::as_slice).unwrap_or_default();
    let usable = all.iter().filter(|key| key["use"] != "enc" && key["crv"] != "P-521");
    let usable = usable.filter_map(|key| serde_json::from_value::<Jwk>(key.clone()).ok());
    let is_public =
        |key: &Jwk| DecodingKey::from_jwk(key).is_ok_and(|key| key.family() != AlgorithmFamily::Hmac);
    let keys: Vec<Jwk> = usable.filter(is_public).collect();
    match (keys.is_empty(), all.is_empty()) {
        (false, _) => Ok(JwkSet { keys }),
        (true, true) => Err(OidcError::NoSigningKey),
        (true, false) => Err(OidcError::UnsupportedSigningKeys),
    }
}

/// The configuration and keys at one time.
pub(super) struct Known {
    pub(super) metadata: Metadata,
    pub(super) keys: JwkSet,
    at: Instant,
}

#[derive(Default)]
struct Results {
    known: Option<Arc<Known>>,
    failure: Option<(Instant, OidcError)>,
}

/// What is known about one provider.
#[derive(Default)]
pub(super) struct Discovery {
    results: Mutex<Results>,
    /// Held during an attempt. Others wait, and use its result.
    reading: tokio::sync::Mutex<()>,
}

impl Discovery {
    /// Returns the last configuration that could be read.
    pub(super) fn last(&self) -> Option<Arc<Known>> {
        self.results.lock().known.clone()
    }

    /// Returns a configuration that is at most `max_age` old.
    pub(super) async fn recent(
        &self,
        https: &HttpsClient,
        issuer: &str,
        max_age: Duration,
    ) -> Result<Arc<Known>, OidcError> {
        let asked = Instant::now();
        let remembered = || {
            let results = self.results.lock();
            let age = |at: Instant| asked.saturating_duration_since(at);
            let known = results.known.clone().filter(|known| age(known.at) <= max_age);
            let failure = results.failure.clone().filter(|(at, _)| age(*at) < FAILURE_LIFETIME);
            known.map(Ok).or(failure.map(|(_, error)| Err(error)))
        };
        if let Some(result) = remembered() {
            return result;
        }
        let _turn = self.reading.lock().await;
        if let Some(result) = remembered() {
            return result;
        }
        let result = timeout(READ_TIMEOUT, read(https, issuer)).await.unwrap_or_else(|_| {
            let reason = format!("no response within {} s", READ_TIMEOUT.as_secs());
            Err(HttpsError::Unreachable { host: issuer.to_owned(), reason }.into())
        });
        let mut results = self.results.lock();
        results.failure = result.as_ref().err().map(|error| (Instant::now(), error.clone()));
        result.inspect(|known| results.known = Some(Arc::clone(known)))
    }
}

async fn read(https: &HttpsClient, issuer: &str) -> Result<Arc<Known>, OidcError> {
    let issuer = issuer.trim_end_matches('/');
    let metadata: Metadata =
        json(https, Request::get(format!("{issuer}/.well-known/openid-configuration"))).await?;
    metadata.check_issuer(issuer)?;
    let keys = signing_keys(&json(https, Request::get(&metadata.jwks_uri)).await?)?;
    Ok(Arc::new(Known { metadata, keys, at: Instant::now() }))
}

/// Sends a request without a body, and parses the response.
pub(super) async fn json<T: DeserializeOwned>(
    https: &HttpsClient,
    request: http::request::Builder,
) -> Result<T, OidcError> {
    let request = request.header(header::ACCEPT, "application/json").body(Bytes::new());
    let request = request.map_err(|error| OidcError::response(format!("invalid address: {error}")))?;
    let uri = request.uri().to_string();
    let response = https.send(request).await?;
    if response.status() != StatusCode::OK {
        let status = response.status();
        let text = super::shortened(&format!("{uri} returned status {}", response.status()));
        let is_temporary = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        return Err(if is_temporary { OidcError::Busy(text) } else { OidcError::Response(text) });
    }
    serde_json::from_slice(response.body())
        .map_err(|error| OidcError::response(format!("{uri} sent an invalid response: {error}")))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde_json::json;
    use tokio::{net::TcpListener, time::sleep};

    use super::*;

    #[test]
    fn a_provider_needs_a_supported_signing_key() {
        let rsa = json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB" });
        let es512 = json!({ "kty": "EC", "crv": "P-521", "x": "AQAB", "y": "AQAB" });
        for (published, expected) in [
            (json!({ "keys": [rsa, es512, { "kty": "new" }, 7] }), Ok(1)),
            (json!({}), Err("publishes no signing key")),
            (json!([]), Err("publishes no signing key")),
            (json!({ "keys": [es512] }), Err("use RSA")),
            (json!({ "keys": [{ "kty": "oct", "k": "AQAB" }] }), Err("use RSA")),
            (json!({ "keys": [{ "kty": "RSA", "use": "enc", "n": "AQAB", "e": "AQAB" }] }), Err("use RSA")),
        ] {
            match (signing_keys(&published), expected) {
                (Ok(keys), Ok(count)) => assert_eq!(keys.keys.len(), count),
                (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
                (found, _) => panic!("{published}: {found:?}"),
            }
        }
    }

    #[test]
    fn the_issuer_must_be_the_announced_one() {
        let check = |announced: &str| {
            let metadata = json!({ "issuer": announced, "authorization_endpoint": "", "token_endpoint": "", "jwks_uri": "" });
            let metadata: Metadata = serde_json::from_value(metadata).expect("a configuration");
            assert!(!metadata.can_end_sessions() && !metadata.wants_secret_in_body());
            metadata.check_issuer("https://a.example/v2.0").map_err(|error| error.to_string())
        };
        assert_eq!(check("https://a.example/v2.0/"), Ok(()));
        assert!(
            check("https://b.example").is_err_and(|error| error.contains("calls itself https://b.example"))
        );
        assert!(check("https://a.example/{tenantid}/v2.0").is_err_and(|error| error.contains("TENANT-ID")));
    }

    #[tokio::test]
    async fn visitors_share_one_failed_attempt() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let issuer = format!("https://{}", listener.local_addr().expect("an address"));
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok(_connection) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(50)).await;
            }
        });
        let https = HttpsClient::new(&[], "test".to_owned()).expect("a client");
        let discovery = Discovery::default();
        let visit = || discovery.recent(&https, &issuer, Duration::ZERO);
        let (first, second) = tokio::join!(visit(), visit());
        assert!(
            [first, second, visit().await].iter().all(|read| matches!(read, Err(OidcError::Unreachable(_))))
        );
        assert_eq!(connections.load(Ordering::Relaxed), 1);
    }
}
