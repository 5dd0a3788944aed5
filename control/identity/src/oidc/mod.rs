//! Signs people in at an identity provider, with OpenID Connect and PKCE.
//!
//! | Module | Content |
//! |---|---|
//! | `claims` | what a provider says about a user |
//! | `discovery` | its configuration and keys |
//! | `endpoint` | requests for tokens, and which errors are refusals |
//! | `request` | scopes and parameters of a sign-in |
//! | `token` | verifies signed tokens |

mod claims;
#[cfg(test)]
mod defaults_tests;
mod discovery;
pub(crate) mod endpoint;
mod request;
mod token;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

pub use claims::{AddressProblem, AddressTrust, ClaimProblem, Claims};
use discovery::{Discovery, Known};
use endpoint::{TokenRequests, token_error};
use http::{Request, header};
use jsonwebtoken::DecodingKey;
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, Client, ClientId, ClientSecret, CsrfToken, EndpointNotSet,
    EndpointSet, ExtraTokenFields, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, Scope,
    StandardRevocableToken, StandardTokenResponse, TokenResponse as _, TokenUrl,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
    },
};
use pangolin_http::{HttpsClient, HttpsError};
pub use request::Prompt;
use serde::{Deserialize, Serialize};
pub use token::Logout;

/// How long the addresses and keys of a provider are used.
const KNOWN_FOR: Duration = Duration::from_secs(86_400);
/// Shortest time between two requests for them that anyone can cause, with a sign-in or an invalid logout token.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Maximum length of an error message of a provider that is repeated in our own.
const TEXT_MAX: usize = 300;

/// Why a request to a provider has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// The provider can't be reached.
    #[error(transparent)]
    Unreachable(#[from] HttpsError),
    /// The provider has failed, or sent an invalid response.
    #[error("{0}")]
    Response(String),
    /// The provider can't answer at the moment.
    #[error("{0}")]
    Busy(String),
    /// The provider has no keys with which its tokens can be verified.
    #[error("it publishes no signing key: select one at the provider")]
    NoSigningKey,
    /// The provider only has keys of unsupported types.
    #[error("none of its signing keys is supported: use RSA, ES256, ES384 or Ed25519 at the provider")]
    UnsupportedSigningKeys,
    /// A token is not valid.
    #[error("invalid token: {0}")]
    Token(String),
    /// The provider does not accept the cluster.
    #[error("the client ID or the client secret is not accepted ({0})")]
    Client(String),
    /// The provider does not accept the user's code or refresh token.
    #[error("the request was refused ({0})")]
    Refused(String),
}

impl OidcError {
    fn response(text: impl AsRef<str>) -> Self {
        Self::Response(shortened(text.as_ref()))
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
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
    /// Scopes to request in addition to the necessary ones.
    pub scopes: BTreeSet<String>,
    /// Names of the claims from which users get roles.
    pub role_claims: BTreeSet<String>,

    /// Name of the program, for the provider's logs.
    pub user_agent: String,
}

impl OidcSettings {
    /// Whether the user info is necessary in addition to these claims.
    fn needs_user_info(&self, claims: &Claims) -> bool {
        let mut needed =
            ["email", "email_verified"].into_iter().chain(self.role_claims.iter().map(String::as_str));
        needed.any(|name| !claims.has(name))
    }
}

/// A sign-in that has begun. Only the node that finishes it must know these values, and nobody else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// PKCE verifier (RFC 7636).
    pub verifier: String,
    /// The ID token must contain it.
    pub nonce: String,
    /// What the provider asks of a user who is already signed in there.
    #[serde(default)]
    pub prompt: Prompt,
    /// How often the provider has refused the scopes.
    #[serde(default)]
    pub refused_scopes: usize,
}

impl Attempt {
    /// Creates random values.
    #[must_use]
    pub fn new(prompt: Prompt, refused_scopes: usize) -> Self {
        let (_, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();
        Self { verifier: verifier.into_secret(), nonce, prompt, refused_scopes }
    }
}

/// A provider's confirmation of a user.
pub struct Answer {
    /// What it says about the user.
    pub claims: Claims,
    /// The token with which the user can be checked later.
    pub refresh_token: Option<String>,
    /// Why claims might be missing that the user has.
    pub gap: Option<String>,
}

/// The field that OpenID Connect adds to token responses.
#[derive(Debug, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type OidcTokens = StandardTokenResponse<IdToken, BasicTokenType>;
/// A client with the addresses for sign-ins and tokens.
type OAuthClient<HasUrl = EndpointSet> = Client<
    BasicErrorResponse,
    OidcTokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    HasUrl,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    HasUrl,
>;

/// A client of one provider. Remembers its configuration and keys.
pub struct OidcClient {
    settings: OidcSettings,
    https: HttpsClient,
    discovery: Discovery,
}

impl OidcClient {
    /// Prepares a client. Sends no request yet.
    ///
    /// # Errors
    /// A root certificate is invalid.
    pub fn new(settings: OidcSettings) -> Result<Self, OidcError> {
        let https = HttpsClient::new(&settings.roots, settings.user_agent.clone())?;
        Ok(Self { settings, https, discovery: Discovery::default() })
    }

    /// The settings.
    #[must_use]
    pub fn settings(&self) -> &OidcSettings {
        &self.settings
    }

    /// Reads the provider's configuration and keys. Returns whether it offers refresh tokens or back-channel logout.
    ///
    /// # Errors
    /// The provider can't be reached, is not the configured one, or has no usable key.
    pub async fn check(&self) -> Result<bool, OidcError> {
        Ok(self.recent(Duration::ZERO).await?.metadata.can_end_sessions())
    }

    /// Tests the client ID and secret with an invented refresh token. A code would need a registered redirect address.
    ///
    /// # Errors
    /// The provider does not accept them. Some providers check the token first, so that a wrong secret is not detected.
    pub async fn check_secret(&self) -> Result<(), OidcError> {
        match self.refresh("test-of-the-client-secret", "nobody").await {
            Err(error @ (OidcError::Client(_) | OidcError::Unreachable(_))) => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the address at which the user signs in. The provider sends the browser to `redirect`, with `state`.
    /// Returns `None` if the provider has refused all choices of scopes.
    ///
    /// # Errors
    /// The provider can't be reached.
    pub async fn sign_in_address(
        &self,
        attempt: &Attempt,
        redirect: &str,
        state: String,
    ) -> Result<Option<String>, OidcError> {
        let known = match self.recent(READ_AGAIN_AFTER).await {
            // The sign-in could not be finished, and the browser would only show its own error page.
            Err(error @ OidcError::Unreachable(_)) => return Err(error),
            result => result.or_else(|error| self.discovery.last().ok_or(error))?,
        };
        let choices = request::scope_choices(&known.metadata, &self.settings);
        let Some(scopes) = choices.into_iter().nth(attempt.refused_scopes) else { return Ok(None) };
        let client = self.client(&known)?.set_redirect_uri(address(redirect, RedirectUrl::new)?);
        let challenge =
            PkceCodeChallenge::from_code_verifier_sha256(&PkceCodeVerifier::new(attempt.verifier.clone()));
        let mut request = client
            .authorize_url(|| CsrfToken::new(state))
            .add_scopes(scopes.into_iter().map(Scope::new))
            .add_extra_param("nonce", attempt.nonce.clone())
            .set_pkce_challenge(challenge);
        for (name, value) in request::parameters(&known.metadata, &self.settings, attempt.prompt) {
            request = request.add_extra_param(name, value);
        }
        Ok(Some(request.url().0.into()))
    }

    /// Exchanges the code that the browser has brought from the provider.
    ///
    /// # Errors
    /// The provider refuses the code, or a token is invalid.
    pub async fn finish(&self, attempt: &Attempt, redirect: &str, code: String) -> Result<Answer, OidcError> {
        let known = self.known().await?;
        let client = self.client(&known)?.set_redirect_uri(address(redirect, RedirectUrl::new)?);
        let request = client
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier.clone()));
        let tokens = request.request_async(&TokenRequests(&self.https)).await.map_err(token_error)?;
        let claims = self.id_token(&tokens).await?;
        claims.check_nonce(&attempt.nonce).map_err(OidcError::Token)?;
        match self.complete(&tokens, claims).await? {
            // Otherwise the user would lose the roles, also in other sessions.
            (answer, Some(error @ (OidcError::Unreachable(_) | OidcError::Busy(_))))
                if self.settings.role_claims.iter().any(|claim| !answer.claims.has(claim)) =>
            {
                Err(error)
            }
            (answer, _) => Ok(answer),
        }
    }

    /// Asks whether the session of a user continues. The provider might replace the token, so the answer must be stored.
    ///
    /// # Errors
    /// [`OidcError::Refused`] if the session has ended. Other errors say nothing about the user.
    pub async fn refresh(&self, refresh_token: &str, subject: &str) -> Result<Answer, OidcError> {
        let known = self.known().await?;
        let token = RefreshToken::new(refresh_token.to_owned());
        let nothing = Claims::only(&known.metadata.issuer, subject).map_err(OidcError::Token)?;
        let client = self.client(&known)?;
        let request = client.exchange_refresh_token(&token);
        let tokens = request.request_async(&TokenRequests(&self.https)).await.map_err(token_error)?;
        match self.id_token(&tokens).await {
            Ok(claims) if claims.subject() == subject => Ok(self.complete(&tokens, claims).await?.0),
            Ok(_) => Err(OidcError::Refused("the answer is about another user".to_owned())),
            // The ID token is optional here (OpenID Connect Core §12.2).
            Err(error) => {
                Ok(Answer { gap: Some(error.to_string()), ..self.complete(&tokens, nothing).await?.0 })
            }
        }
    }

    /// Verifies a logout token, with which the provider ends sessions (OpenID Connect Back-Channel Logout §2.4).
    ///
    /// # Errors
    /// The token is invalid.
    pub async fn logout(&self, logout_token: &str) -> Result<Logout, OidcError> {
        self.verify(logout_token, READ_AGAIN_AFTER, token::logout).await
    }

    async fn id_token(&self, tokens: &OidcTokens) -> Result<Claims, OidcError> {
        let text = tokens.extra_fields().id_token.as_deref();
        let text = text.ok_or_else(|| OidcError::response("the provider sent no ID token"))?;
        self.verify(text, Duration::ZERO, token::id_token).await
    }

    /// Verifies a token. If that fails, the provider might have a new key, even with the old ID. So this tries again with keys
    /// that are at most `max_age` old.
    async fn verify<T>(
        &self,
        text: &str,
        max_age: Duration,
        read: impl Fn(&str, &DecodingKey, &str, &str) -> Result<T, String>,
    ) -> Result<T, OidcError> {
        let with = |known: Arc<Known>| {
            read(text, &token::key(text, &known.keys)?, &known.metadata.issuer, &self.settings.client_id)
        };
        if let Ok(verified) = with(self.known().await?) {
            return Ok(verified);
        }
        with(self.recent(max_age).await?).map_err(OidcError::Token)
    }

    /// Adds the claims that the ID token lacks. Also returns the error of the request for the user info.
    async fn complete(
        &self,
        tokens: &OidcTokens,
        mut claims: Claims,
    ) -> Result<(Answer, Option<OidcError>), OidcError> {
        // The ID token might have caused new keys to be read.
        let known = self.known().await?;
        let access_token = tokens.access_token().secret();
        let mut failure = None;
        if let Some(granted) =
            token::access_token(access_token, &known.keys, &known.metadata.issuer, &self.settings.client_id)
        {
            claims.add_keycloak_roles(granted);
        }
        let userinfo = known.metadata.userinfo_endpoint.as_ref();
        if let Some(userinfo) = userinfo.filter(|_| self.settings.needs_user_info(&claims)) {
            let request =
                Request::get(userinfo).header(header::AUTHORIZATION, format!("Bearer {access_token}"));
            let info = discovery::json(&self.https, request).await;
            failure = info.and_then(|info| claims.add(info).map_err(OidcError::Response)).err();
        }
        let refresh_token = tokens.refresh_token().map(|token| token.secret().clone());
        Ok((Answer { claims, refresh_token, gap: failure.as_ref().map(ToString::to_string) }, failure))
    }

    fn client(&self, known: &Known) -> Result<OAuthClient, OidcError> {
        let metadata = &known.metadata;
        let client = OAuthClient::<EndpointNotSet>::new(ClientId::new(self.settings.client_id.clone()))
            .set_auth_type(if metadata.wants_secret_in_body() {
                AuthType::RequestBody
            } else {
                AuthType::BasicAuth
            })
            .set_auth_uri(address(&metadata.authorization_endpoint, AuthUrl::new)?)
            .set_token_uri(address(&metadata.token_endpoint, TokenUrl::new)?);
        Ok(match &self.settings.client_secret {
            Some(secret) => client.set_client_secret(ClientSecret::new(secret.clone())),
            None => client,
        })
    }

    /// Returns the configuration and keys. Old ones stay in use while new ones can't be read.
    async fn known(&self) -> Result<Arc<Known>, OidcError> {
        self.recent(KNOWN_FOR).await.or_else(|error| self.discovery.last().ok_or(error))
    }

    async fn recent(&self, max_age: Duration) -> Result<Arc<Known>, OidcError> {
        self.discovery.recent(&self.https, &self.settings.issuer, max_age).await
    }
}

pub(crate) fn address<T, E: std::fmt::Display>(
    text: &str,
    parse: impl FnOnce(String) -> Result<T, E>,
) -> Result<T, OidcError> {
    parse(text.to_owned()).map_err(|error| OidcError::response(format!("invalid address {text:?}: {error}")))
}
