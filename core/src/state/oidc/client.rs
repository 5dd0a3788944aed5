//! Who gets tokens of OpenID Connect for an application.

use sha2::{Digest as _, Sha256};

use crate::{
    model::{
        OidcSpec,
        access::{OidcSession, OidcSessionKey, Session},
        record::{Resource, User},
    },
    state::{
        ClusterState,
        audience::{PlannedSignIn, roles_in, session_end},
    },
    values::{ResourceId, SessionId, Slug, Timestamp, UserId},
};

/// Why a user gets no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts describe them")]
pub enum TokenRefusal {
    #[error("the application no longer signs people in with this client ID")]
    NoClient,
    #[error("the application is disabled")]
    Disabled,
    #[error("the session has ended")]
    SessionEnded,
    #[error("the session has expired")]
    SessionExpired,
    #[error("the user has no access to the application")]
    NoPermission,
    #[error("the application requires a second factor")]
    SecondFactor,
}

/// A resource that is a client of OpenID Connect.
#[derive(Clone, Debug)]
pub struct OidcClient<'a> {
    /// The resource.
    pub resource: &'a Resource,
    /// Its settings as a client.
    pub spec: &'a OidcSpec,
    pub(crate) state: &'a ClusterState,
}

impl<'a> OidcClient<'a> {
    /// Returns who gets tokens. `None`: nobody.
    #[must_use]
    pub fn audience(&self) -> Option<PlannedSignIn> {
        PlannedSignIn::for_tokens(self.state, self.resource)
    }

    /// Checks that a user with this number of factors is in the [audience](Self::audience).
    ///
    /// # Errors
    /// The user is not.
    pub fn check_user(&self, user: UserId, factors: u8) -> Result<(), TokenRefusal> {
        self.check_member(self.audience().as_ref(), user, factors)
    }

    /// The same for a caller who has the audience.
    pub(crate) fn check_member(
        &self,
        audience: Option<&PlannedSignIn>,
        user: UserId,
        factors: u8,
    ) -> Result<(), TokenRefusal> {
        let user = self.state.users().get(&user).filter(|_| !self.state.is_suspended(user));
        let user = user.ok_or(TokenRefusal::NoPermission)?;
        let roles = roles_in(self.state, user, &self.resource.org);
        match audience.filter(|audience| audience.allows(&user.email, &roles)) {
            None => Err(TokenRefusal::NoPermission),
            Some(audience) if audience.second_factor && factors < 2 => Err(TokenRefusal::SecondFactor),
            Some(_) => Ok(()),
        }
    }

    /// Returns a session at the cluster, if it can get a code now.
    ///
    /// # Errors
    /// It can't.
    pub fn check_sign_in(
        &self,
        user: UserId,
        id: SessionId,
        now: Timestamp,
    ) -> Result<&'a Session, TokenRefusal> {
        let session = self.state.accounts().sessions.get(&(user, id)).ok_or(TokenRefusal::SessionEnded)?;
        if session_end(self.state, session, &self.resource.org) <= now {
            return Err(TokenRefusal::SessionExpired);
        }
        if !self.resource.enabled {
            return Err(TokenRefusal::Disabled);
        }
        self.check_user(user, session.factors).map(|()| session)
    }

    /// Returns a session at this application, if its tokens work now.
    ///
    /// # Errors
    /// They don't.
    pub fn check_session(
        &self,
        key: &OidcSessionKey,
        now: Timestamp,
    ) -> Result<&'a OidcSession, TokenRefusal> {
        let own = self.state.oidc().sessions.get(key).ok_or(TokenRefusal::SessionEnded)?;
        if key.resource != self.resource.id || own.client_id != self.spec.client_id {
            return Err(TokenRefusal::NoClient);
        }
        self.check_sign_in(key.user, own.session, now).map(|_| own)
    }
}

impl ClusterState {
    /// Returns a resource as a client.
    #[must_use]
    pub fn oidc_client(&self, resource: ResourceId) -> Option<OidcClient<'_>> {
        let spec = self.access_of(resource).oidc.as_ref()?;
        Some(OidcClient { resource: self.resources().get(&resource)?, spec, state: self })
    }

    /// Returns the client with an ID.
    #[must_use]
    pub fn oidc_client_called(&self, client_id: &str) -> Option<OidcClient<'_>> {
        self.oidc_client(self.resources_with_client_id(client_id).next()?)
    }

    /// Returns all clients, sorted by their IDs.
    pub fn oidc_clients(&self) -> impl Iterator<Item = OidcClient<'_>> {
        self.oidc_client_ids.iter().filter_map(|(_, resource)| self.oidc_client(*resource))
    }

    pub(crate) fn resources_with_client_id(&self, client_id: &str) -> impl Iterator<Item = ResourceId> {
        let all = (client_id.to_owned(), ResourceId(0))..=(client_id.to_owned(), ResourceId(u64::MAX));
        self.oidc_client_ids.range(all).map(|(_, resource)| *resource)
    }

    /// Returns the ID by which applications know a user. No other person ever has it, not even in a new cluster with the same
    /// name. It is derived, so that every backup that contains the user also contains this ID.
    ///
    /// It changes only when the address of an invited account is confirmed, because a stranger might have used that before.
    #[must_use]
    pub fn oidc_subject(&self, user: &User) -> String {
        let cluster = self.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
        let only_org =
            self.user_spec(user.id).and_then(|spec| spec.only_org.as_ref()).map_or("", Slug::as_str);
        let text = format!("subject|{cluster}|{}|{}|{only_org}", user.id, user.created_at.0);
        hex::encode(&Sha256::digest(text)[..16])
    }
}
