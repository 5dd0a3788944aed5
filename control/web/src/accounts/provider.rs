//! Signing in at an identity provider.
//!
//! The browser brings back an encrypted value from the provider, so that any node can finish a sign-in that another one has
//! begun. It works only in the browser that has started it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http::{Response, StatusCode};
use pangolin_core::{
    Body, Object, Slug, Timestamp, UserId,
    access::{
        account::SecondFactor,
        identity::{Confirmation, IdentityChange, IdentityProvider},
    },
    codec,
    id::SessionId,
    record::Sealed,
};
use pangolin_identity::oidc::{Attempt, ClaimProblem, Claims, OidcClient, OidcError, OidcSettings};
use pangolin_peer::keys::Keyring;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{
    AccountPages, Problem, long_path, message,
    request::{Destination, PageRequest},
    session::{ATTEMPTS, new_id},
    unavailable,
};
use crate::{
    clock,
    gate::{
        records::printable,
        response::{html, see_other, with_cookies},
        users::browser_digest,
    },
    seal,
    templates::account,
};

/// Begins a sign-in. Followed by the name of the provider.
pub(super) const START: &str = "/sign-in/with/";
/// The provider sends the browser back to this address.
pub(super) const RETURN: &str = "/sign-in/from/";
/// Purpose of the encryption of the value that comes back from the provider.
const STATE: &str = "sign-in at an identity provider";
/// How long people can take to sign in at the provider.
const STATE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Longest path in the encrypted value. Providers limit the length of addresses, so longer ones are kept in cookies.
const STATE_PATH_MAX: usize = 1000;
/// Maximum size of the encrypted value, in bytes.
const STATE_MAX: usize = 8 * 1024;
/// Shortest time between two equal warnings about a provider, because anyone can cause them.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A started sign-in, which the browser brings back from the provider.
#[derive(Debug, Serialize, Deserialize)]
struct Begun {
    provider: Slug,
    attempt: Attempt,
    /// Digest of the browser cookie.
    browser: String,
    until: Timestamp,
    destination: Option<Destination>,
    /// Digest of the path of the destination, if it is kept in cookies.
    #[serde(default)]
    long_path: Option<String>,
    /// Whether the browser has stored the fragment of the destination.
    #[serde(default)]
    has_fragment: bool,
}

impl Begun {
    fn encrypt(&self, keyring: &Keyring) -> Option<String> {
        let sealed = keyring.seal(&serde_json::to_vec(self).ok()?, STATE).ok()?;
        Some(BASE64_URL_SAFE_NO_PAD.encode(codec::encode(&sealed).ok()?))
    }

    fn decrypt(keyring: &Keyring, text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let sealed: Sealed = codec::decode(&bytes, STATE_MAX).ok()?;
        serde_json::from_slice(&keyring.open(&sealed, STATE).ok()?).ok()
    }
}

/// Clients of the identity providers. They remember the configuration of each provider.
#[derive(Default)]
pub(super) struct Providers {
    clients: Mutex<BTreeMap<Slug, Arc<OidcClient>>>,
    /// The time of each recent warning.
    warned: Mutex<BTreeMap<(Slug, &'static str), Instant>>,
}

impl Providers {
    /// Logs a warning, unless it was logged within the last minute. `reason` can contain text of visitors.
    pub(super) fn warn(&self, id: &Slug, what: &'static str, reason: &str) {
        let mut warned = self.warned.lock();
        warned.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
        warned.entry((id.clone(), what)).or_insert_with(|| {
            warn!(provider = %id, reason = printable(reason), "{what}");
            Instant::now()
        });
    }

    pub(super) fn client(&self, id: &Slug, settings: OidcSettings) -> Result<Arc<OidcClient>, OidcError> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(id).filter(|client| *client.settings() == settings) {
            return Ok(Arc::clone(client));
        }
        let client = Arc::new(OidcClient::new(settings)?);
        clients.insert(id.clone(), Arc::clone(&client));
        Ok(client)
    }
}

/// Returns the settings of a client for a provider.
///
/// # Errors
/// The secret can't be decrypted.
pub fn settings_of(
    keyring: &Keyring,
    id: &Slug,
    provider: &IdentityProvider,
) -> Result<OidcSettings, String> {
    let secret =
        provider.client_secret.as_ref().map(|secret| keyring.open(secret, &seal::identity_provider(id)));
    let secret = secret.transpose().map_err(|error| error.to_string())?;
    Ok(OidcSettings {
        issuer: provider.issuer.clone(),
        client_id: provider.client_id.clone(),
        client_secret: secret.map(|secret| String::from_utf8_lossy(&secret).into_owned()),
        roots: provider.roots.clone(),
        user_agent: concat!("pangolind/", env!("CARGO_PKG_VERSION")).to_owned(),
    })
}

/// Returns the user and the session that a provider confirms.
fn confirmation(
    id: &Slug,
    provider: &IdentityProvider,
    claims: &Claims,
) -> Result<Confirmation, ClaimProblem> {
    let mut roles = BTreeSet::new();
    for role in &provider.roles {
        if claims.values(&role.claim)?.contains(&role.value.as_str()) {
            roles.insert(role.role);
        }
    }
    Ok(Confirmation {
        provider: id.clone(),
        subject: claims.subject().to_owned(),
        email: claims.email(provider.emails_verified),
        name: claims.name().unwrap_or_default().to_owned(),
        roles,
        id: new_id(),
        session: claims.session().map(str::to_owned),
    })
}

impl AccountPages {
    pub(super) async fn provider(&self, name: &str) -> Option<(Slug, IdentityProvider)> {
        let id = name.parse().ok()?;
        let provider = self.cluster.find(|state| state.identity().providers.get(&id).cloned()).await?;
        Some((id, provider))
    }

    /// Responds to a request for one of the pages for identity providers.
    pub(super) async fn provider_page(&self, request: &PageRequest) -> Response<String> {
        let start = request.path.strip_prefix(START);
        let name = start.or_else(|| request.path.strip_prefix(RETURN)).unwrap_or_default();
        let Some((id, provider)) = self.provider(name).await else {
            return message(
                StatusCode::NOT_FOUND,
                "There is no such identity provider",
                "Sign in with another one.",
            );
        };
        let client = settings_of(&self.keys.now(), &id, &provider)
            .and_then(|settings| self.providers.client(&id, settings).map_err(|error| error.to_string()));
        let client = match client {
            Ok(client) => client,
            Err(reason) => {
                self.providers.warn(&id, "an identity provider can't be used", &reason);
                return unavailable();
            }
        };
        match start {
            Some(_) => self.go_to_provider(request, (&id, &provider), &client).await,
            None => self.return_from_provider(request, (&id, &provider), &client).await,
        }
    }

    async fn go_to_provider(
        &self,
        request: &PageRequest,
        (id, provider): (&Slug, &IdentityProvider),
        client: &OidcClient,
    ) -> Response<String> {
        let (browser, cookie) = request.browser();
        let destination = Destination::read(&request.form);
        let long = destination.as_ref().map(|to| to.path.as_str()).filter(|path| path.len() > STATE_PATH_MAX);
        let attempt = Attempt::new();
        let begun = Begun {
            provider: id.clone(),
            attempt: attempt.clone(),
            browser: browser_digest(&browser),
            until: clock::now() + STATE_LIFETIME,
            // If the cookies are lost, the visitor still reaches the service.
            destination: destination.clone().map(|to| match long {
                Some(_) => Destination { path: "/".to_owned(), ..to },
                None => to,
            }),
            long_path: long.map(browser_digest),
            has_fragment: !request.form.get("fragment").is_empty(),
        };
        let Some(state) = begun.encrypt(&self.keys.now()) else { return unavailable() };
        match client.sign_in_address(&attempt, &request.address(&format!("{RETURN}{id}")), state).await {
            Ok(address) => {
                let cookies =
                    long.into_iter().flat_map(|path| long_path::set_cookies(path, STATE_LIFETIME.as_secs()));
                with_cookies(see_other(&address, cookie.as_deref()), cookies)
            }
            Err(error) => {
                self.providers.warn(id, "nobody can sign in with an identity provider", &error.to_string());
                let text = format!("{} can't be reached right now. Try again in a minute.", provider.name);
                self.ask_password(request, destination.as_ref(), Some(&text))
            }
        }
    }

    async fn return_from_provider(
        &self,
        request: &PageRequest,
        (id, provider): (&Slug, &IdentityProvider),
        client: &OidcClient,
    ) -> Response<String> {
        let (browser, _) = request.browser();
        let begun = Begun::decrypt(&self.keys.now(), request.form.get("state")).filter(|begun| {
            begun.provider == *id && begun.until > clock::now() && begun.browser == browser_digest(&browser)
        });
        let Some(Begun { attempt, mut destination, long_path, has_fragment, .. }) = begun else {
            let text = "That took too long, or your browser did not send its cookie. Try again.";
            return self.ask_password(request, None, Some(text));
        };
        if has_fragment && request.form.get("fragment").is_empty() {
            let next = format!("{RETURN}{id}?{}", request.form.query_with("fragment", "restored"));
            return html(StatusCode::OK, account::restore_fragment(&next));
        }
        let has_cookies = long_path.is_some_and(|digest| digest == browser_digest(&request.long_path));
        if let Some(to) = destination.as_mut().filter(|_| has_cookies) {
            to.path.clone_from(&request.long_path);
        }
        let response = self.finish(request, (id, provider), (client, &attempt), destination.as_ref()).await;
        with_cookies(response, long_path::set_cookies("", 0).filter(|_| has_cookies))
    }

    /// Signs in the user that the response of the provider names.
    async fn finish(
        &self,
        request: &PageRequest,
        (id, provider): (&Slug, &IdentityProvider),
        (client, attempt): (&OidcClient, &Attempt),
        destination: Option<&Destination>,
    ) -> Response<String> {
        let refusal = request.form.get("error");
        if !refusal.is_empty() {
            self.providers.warn(id, "an identity provider has refused a sign-in", refusal);
            let text = format!("{} did not sign you in.", provider.name);
            return self.ask_password(request, destination, Some(&text));
        }
        let needed: Vec<&str> =
            ["email"].into_iter().chain(provider.roles.iter().map(|role| role.claim.as_str())).collect();
        let redirect = request.address(&format!("{RETURN}{id}"));
        let claims = match client
            .finish(attempt, &redirect, request.form.get("code").to_owned(), &needed)
            .await
        {
            Ok(claims) => claims,
            Err(error) => {
                self.providers.warn(id, "a sign-in at an identity provider has failed", &error.to_string());
                let text = format!("Signing in with {} has failed. Try again.", provider.name);
                return self.ask_password(request, destination, Some(&text));
            }
        };
        let confirmation = match confirmation(id, provider, &claims) {
            Ok(confirmation) => confirmation,
            Err(problem) => {
                return self.ask_password(request, destination, Some(&format!("Not possible: {problem}.")));
            }
        };
        let has_second_factor = provider.second_factor || claims.has_second_factor();
        match self.confirm(confirmation).await {
            Ok(session) => {
                let second_factor = has_second_factor.then_some(SecondFactor::Provider);
                self.after_first_factor(request, session, second_factor, destination).await
            }
            Err(Problem::Refused(refusal)) => {
                let user = claims.email(true).unwrap_or_else(|| claims.subject().to_owned());
                self.records.sign_in_refused(id, &user, request.peer, &refusal.to_string());
                self.ask_password(request, destination, Some(&refusal.to_string()))
            }
            Err(Problem::Unavailable) => unavailable(),
        }
    }

    /// Finds or creates the user. Returns the user, and the ID of the session that can be opened.
    async fn confirm(&self, confirmation: Confirmation) -> Result<(UserId, SessionId), Problem> {
        let (id, reason) = (confirmation.id, format!("signed in with {}", confirmation.provider));
        let change = IdentityChange::Confirmed(confirmation);
        let mut result = Err(Problem::Unavailable);
        for _ in 0..ATTEMPTS {
            result = self.commit(None, &reason, None, Body::Identity(Box::new(change.clone()))).await;
            if !matches!(result, Err(Problem::Unavailable)) {
                break;
            }
        }
        match result? {
            (_, Some(Object::User(user))) => Ok((user, id)),
            _ => Err(Problem::Unavailable),
        }
    }
}

/// See [`crate::fuzz`]: a forged value is never accepted.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(bytes: &[u8]) {
    static KEYRING: std::sync::LazyLock<Keyring> =
        std::sync::LazyLock::new(|| Keyring::create().expect("a keyring"));
    let text = BASE64_URL_SAFE_NO_PAD.encode(bytes);
    assert!(Begun::decrypt(&KEYRING, &text).is_none());
    assert!(Begun::decrypt(&KEYRING, &String::from_utf8_lossy(bytes)).is_none());
}
