//! Who gets tokens of OpenID Connect for an application.

use sha2::{Digest as _, Sha256};

use crate::{
    model::{
        OidcSpec,
        access::{OidcSession, OidcSessionKey, Scopes, Session},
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
        self.check_open(user, session, now).map(|()| session)
    }

    fn check_open(&self, user: UserId, session: &Session, now: Timestamp) -> Result<(), TokenRefusal> {
        if session_end(self.state, session, &self.resource.org) <= now {
            return Err(TokenRefusal::SessionExpired);
        }
        if !self.resource.enabled {
            return Err(TokenRefusal::Disabled);
        }
        self.check_user(user, session.factors)
    }

    /// Returns the scopes whose claims a session gets.
    pub(crate) fn scopes_of(&self, session: &OidcSessionKey) -> Scopes {
        match self.state.oidc_details().get(session).and_then(|details| details.scopes) {
            Some(granted) if self.spec.limit_claims => granted,
            _ => Scopes::ALL,
        }
    }

    /// Returns the roles that applications see in the claim `groups`.
    pub(crate) fn groups(&self, user: &User) -> Vec<String> {
        let org = &self.resource.org;
        if !self.state.counts_in(user.id, org) {
            return Vec::new();
        }
        let roles = user.memberships.get(org).into_iter().flatten();
        roles.filter_map(|id| self.state.roles().get(id)).map(|role| role.name.clone()).collect()
    }

    /// Returns whether the application might give a user fewer rights with the claims of `later`, which is the same client after
    /// a change. Applications decide by the ID, the address and the roles.
    pub(crate) fn loses_claims(&self, later: &OidcClient<'_>, user: UserId) -> bool {
        let Some((old, new)) = self.state.users().get(&user).zip(later.state.users().get(&user)) else {
            return true;
        };
        let groups = later.groups(new);
        old.email != new.email
            || self.state.subject_origin(user) != later.state.subject_origin(user)
            || self.groups(old).iter().any(|group| !groups.contains(group))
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
        let session = self.state.accounts().sessions.get(&(key.user, own.session));
        let session = session.ok_or(TokenRefusal::SessionEnded)?;
        let until = self.state.oidc_details().get(key).and_then(|details| details.tokens_until);
        let session = Session { until: until.unwrap_or(session.until), ..session.clone() };
        self.check_open(key.user, &session, now).map(|()| own)
    }
}

impl ClusterState {
    /// Returns a resource as a client.
    #[must_use]
    pub fn oidc_client(&self, resource: ResourceId) -> Option<OidcClient<'_>> {
        let spec = self.access_of(resource).oidc.as_deref()?;
        Some(OidcClient { resource: self.resources().get(&resource)?, spec, state: self })
    }

    /// Returns the client with an ID.
    #[must_use]
    pub fn oidc_client_called(&self, client_id: &str) -> Option<OidcClient<'_>> {
        self.oidc_client(self.resources_with_client_id(client_id).next()?)
    }

    /// Returns all clients, sorted by their IDs.
    pub fn oidc_clients(&self) -> impl Iterator<Item = OidcClient<'_>> {
        self.derived.oidc_client_ids.iter().filter_map(|(_, resource)| self.oidc_client(*resource))
    }

    pub(crate) fn resources_with_client_id(&self, client_id: &str) -> impl Iterator<Item = ResourceId> {
        let all = (client_id.to_owned(), ResourceId(0))..=(client_id.to_owned(), ResourceId(u64::MAX));
        self.derived.oidc_client_ids.range(all).map(|(_, resource)| *resource)
    }

    /// Returns the ID by which applications know a user. No other person ever has it, not even in a new cluster with the same
    /// name. It is derived, so that every backup that contains the user also contains this ID.
    ///
    /// It changes when the address of an invited account is confirmed, because a stranger might have used that before. It stays if
    /// the person confirms the address while signed in to the account.
    #[must_use]
    pub fn oidc_subject(&self, user: &User) -> String {
        let cluster = self.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
        let text =
            format!("subject|{cluster}|{}|{}|{}", user.id, user.created_at.0, self.subject_origin(user.id));
        hex::encode(&Sha256::digest(text)[..16])
    }

    /// Returns the part of a [subject](Self::oidc_subject) that can change: the organisations that might have used the account.
    pub(crate) fn subject_origin(&self, user: UserId) -> String {
        let only_org = self.user_spec(user).and_then(|spec| spec.only_org.as_ref());
        match (self.authentication.kept_subjects.get(&user), only_org) {
            (Some(kept), Some(org)) => format!("{kept}|{org}"),
            (Some(kept), None) => kept.clone(),
            (None, org) => org.map(Slug::to_string).unwrap_or_default(),
        }
    }
}
