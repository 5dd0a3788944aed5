//! Authentication and permissions of API clients and connectors.

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;

use crate::{
    model::{
        Actor,
        cluster::tunnels::ProvisioningKey,
        record::{Digest, Site},
    },
    state::{
        ClusterState,
        rights::{Right, Rights},
    },
    values::{SiteId, Slug, Timestamp},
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
pub struct Principal {
    /// An operator on the local socket of a node, an API key, or a user.
    pub actor: Actor,
    /// What it can do.
    pub rights: Rights,
}

impl Principal {
    /// Returns an actor with its current rights.
    #[must_use]
    pub fn of(state: &ClusterState, actor: Actor) -> Self {
        Self { rights: Rights::of(state, &actor), actor }
    }

    /// Returns a user or program with access to the local socket of a node. It has all rights.
    #[must_use]
    pub fn operator(name: &str) -> Self {
        Self { actor: Actor::Operator(name.to_owned()), rights: Rights::ALL }
    }

    /// Returns whether it can change objects of the cluster: nodes, join tokens, organisations, users and settings.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.rights.cluster == Some(Right::Administer)
    }

    /// Returns whether it can read the objects of the cluster, and of all organisations.
    #[must_use]
    pub fn can_read_cluster(&self) -> bool {
        self.rights.cluster.is_some()
    }

    /// Returns whether it can read the objects of an organisation.
    #[must_use]
    pub fn can_read(&self, org: &Slug) -> bool {
        self.rights.within(Some(org)).is_some()
    }
}

/// Why an API key is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No key has this ID and this secret.
    #[error("invalid or deleted API key")]
    Unknown,
    /// It was valid until this time. Only a caller with the right secret learns this.
    #[error("the API key expired at {0}")]
    Expired(Timestamp),
}

/// Returns the principal of the API key `ID.SECRET`.
///
/// # Errors
/// The key is unknown, or has expired by `now`.
pub fn principal_of_key(state: &ClusterState, key: &str, now: Timestamp) -> Result<Principal, KeyError> {
    let (id, secret) = key.split_once('.').ok_or(KeyError::Unknown)?;
    if !state.api_keys().get(id).is_some_and(|known| matches(secret, known.secret)) {
        return Err(KeyError::Unknown);
    }
    match state.api_key_expiry(id) {
        Some(end) if end <= now => Err(KeyError::Expired(end)),
        _ => Ok(Principal::of(state, Actor::ApiKey(id.to_owned()))),
    }
}

/// Returns the provisioning key `ID.SECRET`, even if it is expired or used up.
#[must_use]
pub fn provisioning_key<'a>(state: &'a ClusterState, key: &str) -> Option<&'a ProvisioningKey> {
    let (id, secret) = key.split_once('.')?;
    let known = state.tunnels().provisioning_keys.get(id)?;
    matches(secret, known.secret).then_some(known)
}

/// Returns whether the cluster has created the invitation with this digest, even if it is expired or used.
#[must_use]
pub fn knows_invitation(state: &ClusterState, site: SiteId, secret: Digest) -> bool {
    let known = state.invitations().get(&site);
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
    let is_known =
        matches(secret, site.connector_secret) || state.connectivity.is_spare_secret(site.id, digest(secret));
    (is_known && site.enabled).then_some(site)
}
