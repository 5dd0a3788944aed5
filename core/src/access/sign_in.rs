//! Which users can sign in to which resources.

use crate::{
    access::{Member, is_listed},
    model::{
        UsersSpec,
        access::{ADMINISTRATORS, MEMBERS, Session},
        record::{Resource, User},
    },
    state::ClusterState,
    values::{ResourceId, Slug, Timestamp},
};

/// Who can access a resource with an account, for the access check.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PlannedSignIn {
    /// Users and roles.
    pub users: Vec<Member>,
    /// A second factor is required.
    pub second_factor: bool,
}

impl PlannedSignIn {
    /// Returns who can access a resource. `None`: accounts give no access.
    #[must_use]
    pub fn of(state: &ClusterState, resource: &Resource) -> Option<Self> {
        // A public resource has users only for its tokens.
        if state.access_of(resource.id).public { None } else { Self::for_tokens(state, resource) }
    }

    /// Like [`Self::of`], but also for a public resource: who gets its tokens of OpenID Connect.
    #[must_use]
    pub fn for_tokens(state: &ClusterState, resource: &Resource) -> Option<Self> {
        let UsersSpec { members, users, roles, .. } = state.access_of(resource.id).sign_in.as_ref()?;
        let fixed = [Some(ADMINISTRATORS), members.then_some(MEMBERS)].into_iter().flatten();
        let roles = fixed.map(str::to_owned).chain(roles.iter().map(ToString::to_string)).map(Member::Role);
        let users = users
            .iter()
            .filter(|id| state.counts_in(**id, &resource.org))
            .filter_map(|id| state.users().get(id));
        let users = roles.chain(users.map(|user| Member::User(user.email.clone()))).collect();
        Some(Self { users, second_factor: asks_for_second_factor(state, resource) })
    }

    /// Returns whether a user with these roles has access. `email` is the user's name.
    #[must_use]
    pub fn allows(&self, email: &str, roles: &[String]) -> bool {
        is_listed(&self.users, email, roles)
    }
}

/// Returns whether a resource is protected, and it or its organisation requires a second factor. Then a PIN, a shared
/// password, Basic credentials and codes of guests give no access. Share links and access tokens still do.
#[must_use]
pub fn needs_second_factor(state: &ClusterState, resource: &Resource) -> bool {
    asks_for_second_factor(state, resource) && !state.access_of(resource.id).public
}

fn asks_for_second_factor(state: &ClusterState, resource: &Resource) -> bool {
    state.access_of(resource.id).sign_in.as_ref().is_some_and(|users| users.second_factor)
        || state.org_spec(&resource.org).is_some_and(|org| org.second_factor)
}

/// Returns the roles of a user in an organisation, as access policies name them.
#[must_use]
pub fn roles_in(state: &ClusterState, user: &User, org: &Slug) -> Vec<String> {
    let own = user.memberships.get(org).filter(|_| state.counts_in(user.id, org));
    let is_administrator = |id| state.roles().get(id).is_some_and(|role| role.administrators);
    let administers = user.administrator || own.is_some_and(|roles| roles.iter().any(is_administrator));
    let fixed = [administers.then_some(ADMINISTRATORS), own.map(|_| MEMBERS)].into_iter().flatten();
    fixed.map(str::to_owned).chain(own.into_iter().flatten().map(ToString::to_string)).collect()
}

/// Returns the enabled resources that a user can open after signing in, or gets tokens for. Rules and requirements can still
/// refuse a request.
pub fn applications_of<'a>(state: &'a ClusterState, user: &'a User) -> impl Iterator<Item = &'a Resource> {
    state.resources().values().filter(move |resource| is_application_of(state, user, resource))
}

/// Returns whether a resource is one of the [applications](applications_of) of a user.
#[must_use]
pub fn is_application_of(state: &ClusterState, user: &User, resource: &Resource) -> bool {
    let allows = |sign_in: PlannedSignIn| sign_in.allows(&user.email, &roles_in(state, user, &resource.org));
    resource.enabled
        && !state.is_suspended(user.id)
        && PlannedSignIn::for_tokens(state, resource).is_some_and(allows)
}

/// Returns whether a user's account gives access to a resource and its private ports. A list for tokens does not.
#[must_use]
pub fn has_access(state: &ClusterState, user: &User, resource: &Resource) -> bool {
    !state.access_of(resource.id).public && is_application_of(state, user, resource)
}

/// Returns until when a session counts in an organisation.
#[must_use]
pub fn session_end(state: &ClusterState, session: &Session, org: &Slug) -> Timestamp {
    let limit = state.org_spec(org).and_then(|org| org.session_limit_seconds);
    limit.map_or(session.until, |limit| {
        session.until.min(session.created + std::time::Duration::from_secs(limit.into()))
    })
}

impl ClusterState {
    /// Returns the provider to which the visitors of a resource go directly.
    #[must_use]
    pub fn direct_provider(&self, resource: ResourceId) -> Option<&Slug> {
        self.provider_called(self.resource_spec(resource)?.sign_in_provider.as_ref()?.as_str())
    }

    /// A number means the only provider.
    pub(crate) fn provider_called(&self, name: &str) -> Option<&Slug> {
        let all = &self.identity().providers;
        all.keys().find(|id| id.as_str() == name || (all.len() == 1 && name.parse::<u64>().is_ok()))
    }
}
