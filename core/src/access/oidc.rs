//! What applications learn about a person with OpenID Connect, and where browsers can return with a code.

use serde::Serialize;

pub use crate::state::oidc::client::{OidcClient, TokenRefusal};
use crate::{
    model::access::RedirectAddress,
    values::{HostName, UserId, without_layout_controls},
};

/// What ID tokens and the user info say about a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PersonClaims {
    /// See [`ClusterState::oidc_subject`].
    pub sub: String,
    /// Email address.
    pub email: String,
    /// False if an organisation has entered the address, and its owner has not confirmed it.
    pub email_verified: bool,
    /// Display name, which people can change.
    pub name: String,
    /// The email address, because no shorter name is unique.
    pub preferred_username: String,
    /// Names of the user's roles in the organisation of the application.
    pub groups: Vec<String>,
}

impl OidcClient<'_> {
    /// Returns what this application learns about a user.
    #[must_use]
    pub fn claims(&self, user: UserId) -> Option<PersonClaims> {
        let state = self.state;
        let org = &self.resource.org;
        let user = state.users().get(&user)?;
        let roles = user.memberships.get(org).filter(|_| state.counts_in(user.id, org)).into_iter().flatten();
        Some(PersonClaims {
            sub: state.oidc_subject(user),
            email: user.email.clone(),
            email_verified: state.user_spec(user.id)?.only_org.is_none(),
            name: without_layout_controls(&user.name),
            preferred_username: user.email.clone(),
            groups: roles.filter_map(|id| state.roles().get(id)).map(|role| role.name.clone()).collect(),
        })
    }

    /// Returns whether an address is in a domain of another organisation. A domain can pass to one while a client names it.
    #[must_use]
    pub fn is_of_other_org(&self, address: &RedirectAddress) -> bool {
        let host = address.host().and_then(|host| host.parse::<HostName>().ok());
        host.and_then(|host| self.state.owner_of(&host)).is_some_and(|owner| *owner != self.resource.org)
    }
}
