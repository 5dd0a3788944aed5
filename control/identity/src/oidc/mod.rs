//! Signs people in at an identity provider, with OpenID Connect and PKCE.
//!
//! | Module | Content |
//! |---|---|
//! | `claims` | what a provider says about a user |
//! | `token` | verifies signed tokens |

mod claims;
mod token;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode, header};
use jsonwebtoken::jwk::JwkSet;
use oauth2::{
    AsyncHttpClient, AuthType, AuthUrl, AuthorizationCode, Client, ClientId, ClientSecret, CsrfToken,
    ExtraTokenFields, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope,
    StandardRevocableToken, StandardTokenResponse, TokenResponse as _, TokenUrl,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
    },
};
use pangolin_http::{HttpsClient, HttpsError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::sync::Mutex;

pub use claims::{ClaimProblem, Claims};
pub use token::Logout;

/// How long the addresses and keys of a provider are used.
const KNOWN_FOR: Duration = Duration::from_secs(86_400);
/// Shortest time between two requests for them, if a token is signed with an unknown key.
const REFRESHED_AFTER: Duration = Duration::from_secs(60);
/// What every provider returns, with the email address and name of the user.
const SCOPES: [&str; 3] = ["openid", "email", "profile"];
/// Maximum length of an error message of a provider that is repeated in our own.
const TEXT_MAX: usize = 300;

/// Why a sign-in at a provider has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// The provider can't be reached.
    #[error(transparent)]
    Unreachable(#[from] HttpsError),
    /// The provider has refused a request, or sent an invalid response.
    #[error("{0}")]
    Response(String),
    /// A token is not valid.
    #[error("invalid token: {0}")]
    Token(String),
}

impl OidcError {
    fn response(text: impl Into<String>) -> Self {
        Self::Response(text.into().chars().take(TEXT_MAX).collect())
    }
}

/// The address of a provider, and the cluster's account there.
#[derive(Clone, PartialEq, Eq)]
pub struct OidcSettings {
    /// URL of the issuer. Its configuration is at `/.well-known/openid-configuration` below it.
    pub issuer: String,
    /// Client ID.
    pub client_id: String,
    /// Client secret. `None` for public clients.
    pub client_secret: Option<String>,
    /// Certificates of authorities that are trusted in addition to those of the system, DER.
    pub roots: Vec<Vec<u8>>,
    /// Name of the program, for the provider's logs.
    pub user_agent: String,
}

/// Configuration of a provider (OpenID Connect Discovery §3).
#[derive(Clone, Debug, Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

struct Known {
    metadata: Metadata,
    keys: JwkSet,
    at: Instant,
}

/// A sign-in that has begun. Only the node that finishes it must know these values, and nobody else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// PKCE verifier (RFC 7636).
    pub verifier: String,
    /// The ID token must contain it.
    pub nonce: String,
}

impl Attempt {
    /// Creates random values.
    #[must_use]
    pub fn new() -> Self {
        let (_, verifier) = PkceCodeChallenge::new_random_sha256();
        Self { verifier: verifier.into_secret(), nonce: CsrfToken::new_random().into_secret() }
    }
}

impl Default for Attempt {
    fn default() -> Self {
        Self::new()
    }
}

/// The field that OpenID Connect adds to token responses.
#[derive(Debug, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type OidcTokens = StandardTokenResponse<IdToken, BasicTokenType>;
type OAuthClient = Client<
    BasicErrorResponse,
    OidcTokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

/// A client of one provider. Remembers its configuration and keys.
pub struct OidcClient {
    settings: OidcSettings,
    https: HttpsClient,
    known: Mutex<Option<Arc<Known>>>,
}

impl OidcClient {
    /// Prepares a client. Sends no request yet.
    ///
    /// # Errors
    /// A root certificate is invalid.
    pub fn new(settings: OidcSettings) -> Result<Self, OidcError> {
        let https = HttpsClient::new(&settings.roots, settings.user_agent.clone())?;
        Ok(Self { settings, https, known: Mutex::default() })
    }

    /// The settings.
    #[must_use]
    pub fn settings(&self) -> &OidcSettings {
        &self.settings
    }

    /// Reads the provider's configuration and keys.
    ///
    /// # Errors
    /// The provider can't be reached, or is not the configured one.
    pub async fn check(&self) -> Result<(), OidcError> {
        self.known(None).await.map(drop)
    }

    /// Returns the address at which the user signs in. The provider sends the browser to `redirect`, with `state`.
    ///
    /// # Errors
    /// The provider can't be reached.
    pub async fn sign_in_address(
        &self,
        attempt: &Attempt,
        redirect: &str,
        state: String,
    ) -> Result<String, OidcError> {
        let known = self.known(None).await?;
        let client = self
            .client(redirect)?
            .set_auth_uri(address(&known.metadata.authorization_endpoint, AuthUrl::new)?);
        let challenge =
            PkceCodeChallenge::from_code_verifier_sha256(&PkceCodeVerifier::new(attempt.verifier.clone()));
        let request = client
            .authorize_url(|| CsrfToken::new(state))
            .add_scopes(SCOPES.map(|scope| Scope::new(scope.to_owned())))
            .add_extra_param("nonce", attempt.nonce.clone())
            .set_pkce_challenge(challenge);
        Ok(request.url().0.into())
    }

    /// Exchanges the code that the browser has brought from the provider. `needed` are claims that the caller uses.
    ///
    /// # Errors
    /// The provider refuses the code, or a token is invalid.
    pub async fn finish(
        &self,
        attempt: &Attempt,
        redirect: &str,
        code: String,
        needed: &[&str],
    ) -> Result<Claims, OidcError> {
        let known = self.known(None).await?;
        let metadata = &known.metadata;
        let methods = &metadata.token_endpoint_auth_methods_supported;
        // Basic authentication is the default (OpenID Connect Discovery §3).
        let uses_body = !methods.is_empty() && !methods.iter().any(|method| method == "client_secret_basic");
        let client = self
            .client(redirect)?
            .set_auth_type(if uses_body { AuthType::RequestBody } else { AuthType::BasicAuth })
            .set_token_uri(address(&metadata.token_endpoint, TokenUrl::new)?);
        let request = client
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier.clone()));
        let tokens = request.request_async(&TokenRequests(&self.https)).await.map_err(token_error)?;
        let id_token = tokens.extra_fields().id_token.as_deref();
        let id_token = id_token.ok_or_else(|| OidcError::response("the provider sent no ID token"))?;
        let (known, key) = self.key_of(known, id_token).await?;
        let verified = token::id_token(id_token, &key, (&known.metadata.issuer, &self.settings.client_id));
        let mut claims = verified.map_err(OidcError::Token)?;
        claims.check_nonce(&attempt.nonce).map_err(OidcError::Token)?;
        let is_missing = |name: &&str| !claims.has(name);
        if let Some(userinfo) =
            known.metadata.userinfo_endpoint.as_ref().filter(|_| needed.iter().any(is_missing))
        {
            let bearer = format!("Bearer {}", tokens.access_token().secret());
            let request = Request::get(userinfo).header(header::AUTHORIZATION, bearer);
            claims.add(self.json(request).await?).map_err(OidcError::Token)?;
        }
        Ok(claims)
    }

    /// Verifies a logout token, with which the provider ends sessions (OpenID Connect Back-Channel Logout §2.4).
    ///
    /// # Errors
    /// The token is invalid.
    pub async fn logout(&self, logout_token: &str) -> Result<Logout, OidcError> {
        let known = self.known(None).await?;
        let (known, key) = self.key_of(known, logout_token).await?;
        token::logout(logout_token, &key, (&known.metadata.issuer, &self.settings.client_id))
            .map_err(OidcError::Token)
    }

    fn client(&self, redirect: &str) -> Result<OAuthClient, OidcError> {
        let client = OAuthClient::new(ClientId::new(self.settings.client_id.clone()))
            .set_redirect_uri(address(redirect, RedirectUrl::new)?);
        Ok(match &self.settings.client_secret {
            Some(secret) => client.set_client_secret(ClientSecret::new(secret.clone())),
            None => client,
        })
    }

    /// Returns the configuration and keys. Reads them again if they are old, or if they are `outdated`.
    async fn known(&self, outdated: Option<&Arc<Known>>) -> Result<Arc<Known>, OidcError> {
        // The lock is held during the requests, so that there is only one at a time.
        let mut known = self.known.lock().await;
        if let Some(known) = &*known
            && known.at.elapsed() < KNOWN_FOR
            && outdated.is_none_or(|outdated| !Arc::ptr_eq(outdated, known))
        {
            return Ok(Arc::clone(known));
        }
        let issuer = &self.settings.issuer;
        let base = issuer.trim_end_matches('/');
        let metadata: Metadata =
            self.json(Request::get(format!("{base}/.well-known/openid-configuration"))).await?;
        if metadata.issuer.trim_end_matches('/') != base {
            return Err(OidcError::response(format!(
                "the provider at {issuer} calls itself {}: use this address as the issuer",
                metadata.issuer
            )));
        }
        let keys = self.json(Request::get(&metadata.jwks_uri)).await?;
        let read = Arc::new(Known { metadata, keys, at: Instant::now() });
        *known = Some(Arc::clone(&read));
        Ok(read)
    }

    /// Returns the key that has signed a token. The provider might have a new one since its keys were read.
    async fn key_of(
        &self,
        known: Arc<Known>,
        text: &str,
    ) -> Result<(Arc<Known>, jsonwebtoken::DecodingKey), OidcError> {
        match token::key(text, &known.keys) {
            Ok(key) => Ok((known, key)),
            Err(_) if known.at.elapsed() >= REFRESHED_AFTER => {
                let known = self.known(Some(&known)).await?;
                let key = token::key(text, &known.keys).map_err(OidcError::Token)?;
                Ok((known, key))
            }
            Err(error) => Err(OidcError::Token(error)),
        }
    }

    async fn json<T: DeserializeOwned>(&self, request: http::request::Builder) -> Result<T, OidcError> {
        let request = request.header(header::ACCEPT, "application/json").body(Bytes::new());
        let request = request.map_err(|error| OidcError::response(format!("invalid address: {error}")))?;
        let uri = request.uri().to_string();
        let response = self.https.send(request).await?;
        if response.status() != StatusCode::OK {
            return Err(OidcError::response(format!("{uri} returned status {}", response.status())));
        }
        serde_json::from_slice(response.body())
            .map_err(|error| OidcError::response(format!("{uri} sent an invalid response: {error}")))
    }
}

/// Sends the requests of the OAuth library.
struct TokenRequests<'a>(&'a HttpsClient);

impl<'c> AsyncHttpClient<'c> for TokenRequests<'_> {
    type Error = HttpsError;
    type Future = BoxFuture<'c, Result<Response<Vec<u8>>, HttpsError>>;

    fn call(&'c self, request: Request<Vec<u8>>) -> Self::Future {
        Box::pin(async move { Ok(self.0.send(request.map(Bytes::from)).await?.map(|body| body.to_vec())) })
    }
}

fn address<T, E: std::fmt::Display>(
    text: &str,
    parse: impl FnOnce(String) -> Result<T, E>,
) -> Result<T, OidcError> {
    parse(text.to_owned()).map_err(|error| OidcError::response(format!("invalid address {text:?}: {error}")))
}

fn token_error(error: RequestTokenError<HttpsError, BasicErrorResponse>) -> OidcError {
    match error {
        RequestTokenError::Request(error) => error.into(),
        RequestTokenError::ServerResponse(refusal) => {
            OidcError::response(format!("the provider refused the sign-in: {refusal}"))
        }
        RequestTokenError::Parse(error, _) => {
            OidcError::response(format!("the provider sent an invalid response: {error}"))
        }
        RequestTokenError::Other(error) => OidcError::response(error),
    }
}
