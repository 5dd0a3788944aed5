//! Authentication and permissions of API clients and connectors.

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;

use crate::{
    cluster::{invitation::InvitationText, tunnels::ProvisioningKey},
    name::Slug,
    record::{Digest, KeyScope, Site},
    state::ClusterState,
};

/// Returns the SHA-256 of a generated secret. Such secrets are long and random, so a fast hash is sufficient.
#[must_use]
pub fn digest(secret: &str) -> Digest {
    Digest(Sha256::digest(secret.as_bytes()).into())
}

/// Compares in constant time.
fn matches(secret: &str, expected: Digest) -> bool {
    digest(secret).0.ct_eq(&expected.0).into()
}

/// An authenticated user or program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// A user or program with access to the local socket of a node. It has all permissions.
    Operator(String),
    /// The holder of an API key.
    ApiKey {
        /// Public half.
        id: String,
        /// Scope of its permissions.
        scope: KeyScope,
    },
}

impl Principal {
    /// Returns whether it can read and change objects of the cluster: nodes, join tokens, organisations, users and
    /// settings.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        matches!(self, Self::Operator(_) | Self::ApiKey { scope: KeyScope::Cluster, .. })
    }

    /// Returns whether it can read and change the objects of an organisation.
    #[must_use]
    pub fn may_administer(&self, org: &Slug) -> bool {
        self.is_administrator()
            || matches!(self, Self::ApiKey { scope: KeyScope::Org(own), .. } if own == org)
    }
}

/// Returns the principal of the API key `ID.SECRET`.
#[must_use]
pub fn principal_of_key(state: &ClusterState, key: &str) -> Option<Principal> {
    let (id, secret) = key.split_once('.')?;
    let known = state.api_keys().get(id)?;
    matches(secret, known.secret)
        .then(|| Principal::ApiKey { id: known.id.clone(), scope: known.scope.clone() })
}

/// Returns the provisioning key `ID.SECRET`, even if it is expired or used up.
#[must_use]
pub fn provisioning_key<'a>(state: &'a ClusterState, key: &str) -> Option<&'a ProvisioningKey> {
    let (id, secret) = key.split_once('.')?;
    let known = state.tunnels().provisioning_keys.get(id)?;
    matches(secret, known.secret).then_some(known)
}

/// Returns whether the cluster has created this invitation, even if it is expired or used.
#[must_use]
pub fn knows_invitation(state: &ClusterState, invitation: &InvitationText) -> bool {
    let secret = invitation.secret_digest();
    let known = state.invitations().get(&invitation.site);
    known.is_some_and(|known| known.iter().any(|known| known.secret.0.ct_eq(&secret.0).into()))
}

/// Returns the enabled site whose connector has these credentials.
#[must_use]
pub fn site_of_credentials<'a>(
    state: &'a ClusterState,
    connector_id: &str,
    secret: &str,
) -> Option<&'a Site> {
    let site = state.site_of_connector(connector_id)?;
    (matches(secret, site.connector_secret) && site.enabled).then_some(site)
}
