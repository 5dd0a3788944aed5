//! Clients of the identity providers, and what their answers mean for a user. The pages and the leader use both.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    ClusterState, RoleId, Slug,
    model::{ProviderSpec, access::Profile},
};
use pangolin_identity::oidc::{
    AddressProblem, AddressTrust, Answer, ClaimProblem, Claims, OidcClient, OidcError, OidcSettings,
};
use pangolin_peer::keys::{Keyring, KeyringError};
use parking_lot::Mutex;
use tracing::warn;

use crate::{gate::records::printable, seal};

/// Shortest time between two equal warnings about a provider, because anyone can cause them.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Why there is no client for the settings of a provider.
#[derive(Debug, thiserror::Error)]
pub enum ProviderSetupError {
    /// The client secret can't be decrypted.
    #[error(transparent)]
    Secret(#[from] KeyringError),
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] OidcError),
}

/// Clients of the identity providers. They remember the configuration of each provider.
#[derive(Default)]
pub struct Providers {
    clients: Mutex<BTreeMap<Slug, Arc<OidcClient>>>,
    /// The time of each recent warning.
    warned: Mutex<BTreeMap<(Slug, &'static str), Instant>>,
}

impl Providers {
    /// Logs a warning, unless it was logged within the last minute. `reason` can contain text of visitors.
    pub fn warn(&self, id: &Slug, what: &'static str, reason: &str) {
        let mut warned = self.warned.lock();
        warned.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
        warned.entry((id.clone(), what)).or_insert_with(|| {
            warn!(provider = %id, reason = printable(reason), "{what}");
            Instant::now()
        });
    }

    /// Returns the client for these settings.
    ///
    /// # Errors
    /// The secret can't be decrypted, or a root certificate is invalid.
    pub fn client(
        &self,
        state: &ClusterState,
        keyring: &Keyring,
        id: &Slug,
        provider: &ProviderSpec,
    ) -> Result<Arc<OidcClient>, ProviderSetupError> {
        let secret = provider.client_secret.as_ref();
        let secret = secret.map(|secret| seal::open_text(keyring, &secret.0, &seal::identity_provider(id)));
        let settings = OidcSettings {
            issuer: provider.issuer.clone(),
            client_id: provider.client_id.clone(),
            client_secret: secret.transpose()?,
            roots: provider.roots.iter().map(|root| root.0.clone()).collect(),
            scopes: provider.scopes.clone(),
            role_claims: provider.roles.iter().map(|role| role.claim.clone()).collect(),

            user_agent: concat!("pangolind/", env!("CARGO_PKG_VERSION")).to_owned(),
        };
        let mut clients = self.clients.lock();
        clients.retain(|id, _| state.sign_in_methods().providers.contains_key(id));
        if let Some(client) = clients.get(id).filter(|client| *client.settings() == settings) {
            return Ok(Arc::clone(client));
        }
        let client = Arc::new(OidcClient::new(settings)?);
        clients.insert(id.clone(), Arc::clone(&client));
        Ok(client)
    }
}

/// Returns the address of the user, if the provider's settings accept it.
pub(crate) fn address(provider: &ProviderSpec, claims: &Claims) -> Result<String, AddressProblem> {
    claims.email(match (provider.unverified_emails, provider.emails_verified) {
        (true, _) => AddressTrust::All,
        (false, true) => AddressTrust::UnlessUnverified,
        (false, false) => AddressTrust::Verified,
    })
}

/// Returns the roles that these claims assign.
pub(crate) fn roles(provider: &ProviderSpec, claims: &Claims) -> Result<BTreeSet<RoleId>, ClaimProblem> {
    let mut roles = BTreeSet::new();
    for role in &provider.roles {
        if claims.values(&role.claim)?.contains(&role.value.as_str()) {
            roles.insert(role.role);
        }
    }
    Ok(roles)
}

/// Returns the names of the claims for roles that the provider has not sent.
pub(crate) fn missing_claims<'a>(provider: &'a ProviderSpec, claims: &Claims) -> BTreeSet<&'a str> {
    provider.roles.iter().map(|role| role.claim.as_str()).filter(|claim| !claims.has(claim)).collect()
}

/// Returns what the answer to a refresh token says about the user.
#[must_use]
pub fn profile(provider: &ProviderSpec, Answer { claims, gap, .. }: &Answer) -> Profile {
    // Providers omit the claim when a user loses the last group. So a complete answer without it ends the roles.
    let is_complete = gap.is_none() && claims.has("email");
    let has_roles = is_complete || missing_claims(provider, claims).is_empty();
    Profile {
        email: address(provider, claims).ok(),
        name: claims.name().unwrap_or_default().to_owned(),
        roles: roles(provider, claims).ok().filter(|_| has_roles),
    }
}
