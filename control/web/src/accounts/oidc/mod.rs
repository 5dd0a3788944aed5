//! The cluster as a provider of OpenID Connect for applications.
//!
//! A browser asks for a code (`authorize.rs`), and signs in on the usual pages if it must. The application redeems the code
//! (`token.rs`), which commits a session at that application. Its tokens name this session, so every node checks them against
//! its own state (`user_info.rs`). Only requests with a valid code, token or login cookie cause a commit, and `rate.rs` limits them.
//!
//! After the control host has got another name, applications still know the former issuer. Its endpoints continue to work, and
//! send browsers to the control host, where their cookies are.

mod authorization_request;
mod authorize;
mod client;
mod discovery;
mod error;
mod rate;
mod refresh;
mod sign_out;
mod token;
mod user_info;

use std::sync::Arc;

pub(super) use authorize::Arrival;
pub(super) use discovery::no_endpoint;
use http::{HeaderValue, Response, StatusCode, header};
use pangolin_core::{
    Body, ClusterState, HostName, Revision, UserId,
    access::principal,
    model::access::{OIDC_PATH, OidcChange, oidc_issuer},
    values::{OidcSessionId, SessionId},
};
use pangolin_identity::oidc_tokens::MacKey;
use serde_json::Value;

use super::{
    AccountPages, ChangeFailure,
    request::{Destination, PageRequest},
    session::ATTEMPTS,
};
use crate::{
    gate::contact::Contact,
    keys::{DerivedKeys, Keys},
};

pub(super) const DISCOVERY: &str = "/oidc/.well-known/openid-configuration";
pub(super) const KEYS: &str = "/oidc/keys";
pub(super) const AUTHORIZE: &str = "/oidc/authorize";
/// Receives the confirmation of a person who continues to an application.
pub(super) const CONTINUE: &str = "/oidc/continue";
pub(super) const TOKEN: &str = "/oidc/token";
pub(super) const REVOKE: &str = "/oidc/revoke";
pub(super) const USER_INFO: &str = "/oidc/userinfo";
pub(super) const LOGOUT: &str = "/oidc/logout";
/// Receives the confirmation of a person who signs out.
pub(super) const CONFIRM_LOGOUT: &str = "/oidc/logout/confirm";

/// Stands for the digest of the browser cookie in a [`Destination`] that is a request for a code.
const DESTINATION_MARK: &str = "oidc";

/// What the endpoints keep in addition to the state.
pub(super) struct OidcEndpoints {
    keys: DerivedKeys<MacKey>,
    rates: rate::WriteRates,
    contact: Arc<Contact>,
}

impl OidcEndpoints {
    pub(super) fn new(keys: Keys, contact: Arc<Contact>) -> Self {
        let keys =
            DerivedKeys::new(keys, "codes and tokens of OpenID Connect", |secret| Some(MacKey::new(secret)));
        Self { keys, rates: rate::WriteRates::default(), contact }
    }
}

/// Returns whether a path belongs to these endpoints.
pub(super) fn serves(path: &str) -> bool {
    path.strip_prefix(OIDC_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Replaces the second half of an ID with a hash of its first half and of a session at the cluster. So an ID token shows for
/// which session it was issued, even after its record has ended.
fn bind_to_session(OidcSessionId(mut id): OidcSessionId, session: SessionId) -> OidcSessionId {
    id[8..].fill(0);
    let hash = principal::digest(&format!("{}|{session}", OidcSessionId(id)));
    id[8..].copy_from_slice(&hash.0[..8]);
    OidcSessionId(id)
}

/// The issuer at one name of the control host.
struct Issuer {
    url: String,
    /// Whether it has the former name.
    is_former: bool,
}

impl Issuer {
    /// Returns the issuer that a request has addressed. `None` for other aliases of the control host.
    fn of(state: &ClusterState, request: &PageRequest) -> Option<Self> {
        let host: HostName = request.host().trim_end_matches('.').parse().ok()?;
        let is_former = state.setup().former_control_host() == Some(&host);
        let has_valid_port =
            request.port().get(1..).is_none_or(|port| port.parse::<u16>().is_ok() && port.len() <= 5);
        let is_served = has_valid_port && (is_former || state.settings()?.control_host == host);
        is_served.then(|| Self { url: oidc_issuer(&host, request.port()), is_former })
    }

    /// Returns the address of an endpoint.
    fn address(&self, path: &str) -> String {
        format!("{}{}", self.url, path.strip_prefix(OIDC_PATH).unwrap_or(path))
    }
}

impl Destination {
    /// Returns whether the visitor continues with a request for a code, instead of a page of the service.
    pub(super) fn is_authorization(&self) -> bool {
        self.browser == DESTINATION_MARK
            && self.path.strip_prefix(AUTHORIZE).is_some_and(|rest| rest.starts_with('?'))
    }

    /// Returns whether the application wants the user to sign in again, so that a session at an identity provider must not count.
    pub(super) fn needs_fresh_sign_in(&self) -> bool {
        self.again && self.is_authorization()
    }
}

/// Returns JSON that must not be stored. Scripts of any page can read it, because no cookie affects it.
fn private_json(status: StatusCode, content: &Value) -> Response<String> {
    let mut response = Response::new(content.to_string());
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
        (header::PRAGMA, "no-cache"),
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "WWW-Authenticate, Retry-After"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Lets scripts send tokens and client credentials.
pub(super) fn preflight() -> Response<String> {
    let mut response = Response::new(String::new());
    *response.status_mut() = StatusCode::NO_CONTENT;
    for (name, value) in [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "Authorization, *"),
        (header::ACCESS_CONTROL_MAX_AGE, "3600"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The result of a committed [`OidcChange`].
struct Committed {
    revision: Revision,
    /// False if the code or token had been used before.
    is_first_use: bool,
}

impl AccountPages {
    /// Commits a change, also while the leader changes. Each can be repeated.
    async fn change_oidc(&self, reason: &str, change: OidcChange) -> Result<Committed, ChangeFailure> {
        let body = Body::Oidc(Box::new(change));
        for _ in 0..ATTEMPTS {
            match self.commit(None, reason, None, body.clone()).await {
                Ok(done) => return Ok(Committed { revision: done.0, is_first_use: done.1.is_some() }),
                Err(ChangeFailure::Unavailable) => {}
                Err(refused) => return Err(refused),
            }
        }
        Err(ChangeFailure::Unavailable)
    }

    /// Keeps a user signed in to the applications when a new session replaces another one in the same browser.
    pub(super) async fn keep_oidc_sessions(&self, user: UserId, from: SessionId, to: SessionId) {
        if self.cluster.effective_state().oidc().sessions_of(user).any(|(_, known)| known.session == from) {
            // After a failure they end with the earlier session, which is safe.
            let _ = self.change_oidc("signed in again", OidcChange::SessionReplaced { user, from, to }).await;
        }
    }
}

/// See [`crate::fuzz`]: requests of browsers and clients.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    use pangolin_core::model::access::RedirectAddress;
    use pangolin_identity::oidc_tokens::{AccessToken, IdTokenHint, RefreshToken, ScopedCode, Signed as _};

    let form = crate::form::Form::read(bytes);
    let text = String::from_utf8_lossy(bytes);
    authorization_request::fuzz(&form);
    let _ = client::ClientCredentials::read(&text, &form);
    let _ = user_info::bearer_token(&text, &form);
    let keys = [MacKey::new(&[7; 32])];
    assert!(ScopedCode::read_any(&keys, &text).is_none() && AccessToken::read(&keys, &text).is_none());
    assert!(IdTokenHint::read(&text, &[]).is_none_or(|hint| !hint.is_verified));
    if let Some(token) = RefreshToken::read(&text) {
        assert!(RefreshToken::read(&token.write()) == Some(token));
    }
    if let Ok(address) = RedirectAddress::parse(&text) {
        assert!(HeaderValue::from_str(&address.to_string()).is_ok());
    }
}
