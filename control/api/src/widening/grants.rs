//! Who has access to a protected resource, as a set that can be compared.

use std::{collections::BTreeSet, fmt};

use pangolin_core::{ClusterState, access::account::needs_second_factor, record::Resource};
use pangolin_wire::SetAccess;

use super::{Change, is_protected, listed};

/// A setting that gives access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Grant<'a> {
    Pin,
    Password,
    Basic(&'a str),
    Guest(&'a str),
    Members,
    Role(&'a str),
    User(&'a str),
    Origin(&'a str),
    /// A share link or access token, by its id.
    Key(&'a str),
}

impl Grant<'_> {
    fn is_named(self, named: &SetAccess) -> bool {
        match self {
            Self::Pin => named.pin.is_some(),
            Self::Password => named.password.is_some(),
            Self::Basic(user) => named.basic.contains_key(user),
            Self::Guest(_) => named.guests.is_some(),
            Self::Members | Self::Role(_) | Self::User(_) => named.sign_in.is_some(),
            Self::Origin(_) => named.origins.is_some(),
            Self::Key(_) => false,
        }
    }
}

impl fmt::Display for Grant<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pin => f.write_str("the PIN"),
            Self::Password => f.write_str("the password"),
            Self::Basic(user) => write!(f, "Basic user {user}"),
            Self::Guest(guest) => write!(f, "guest {guest}"),
            Self::Members => f.write_str("all members of the organisation"),
            Self::Role(role) => write!(f, "role {role}"),
            Self::User(user) => write!(f, "user {user}"),
            Self::Origin(origin) => write!(f, "origin {origin}"),
            Self::Key(id) => write!(f, "access key {id}"),
        }
    }
}

/// Returns the stored settings that prove only one factor.
fn with_one_factor<'a>(state: &'a ClusterState, resource: &Resource) -> BTreeSet<Grant<'a>> {
    let settings = state.access_of(resource.id);
    let guests = settings.guests.iter();
    let shared =
        [settings.pin.as_ref().map(|_| Grant::Pin), settings.password.as_ref().map(|_| Grant::Password)];
    let basic = settings.basic.keys().map(|user| Grant::Basic(user));
    shared.into_iter().flatten().chain(basic).chain(guests.map(|guest| Grant::Guest(guest))).collect()
}

/// Returns the settings that give access, except for access keys. A public resource uses none.
fn in_effect<'a>(state: &'a ClusterState, resource: &Resource) -> BTreeSet<Grant<'a>> {
    let mut grants = BTreeSet::new();
    let settings = state.access_of(resource.id);
    if settings.public {
        return grants;
    }
    grants.extend(settings.origins.iter().map(|origin| Grant::Origin(origin)));
    if !needs_second_factor(state, resource) {
        grants.extend(with_one_factor(state, resource));
    }
    if let Some(sign_in) = &settings.sign_in {
        grants.extend(sign_in.members.then_some(Grant::Members));
        grants.extend(sign_in.roles.iter().filter_map(|id| Some(Grant::Role(&state.roles().get(id)?.name))));
        grants.extend(sign_in.users.iter().filter_map(|id| Some(Grant::User(&state.users().get(id)?.email))));
    }
    grants
}

/// Warns about settings that give no access, because a second factor is required.
pub(crate) fn blocked_by_second_factor(state: &ClusterState, resource: &Resource) -> Option<String> {
    if !needs_second_factor(state, resource) {
        return None;
    }
    let (host, blocked) = (&resource.host, listed(with_one_factor(state, resource))?);
    let advice = match state.access_of(resource.id).sign_in.is_some() {
        true => String::new(),
        false => format!(". To give users access: pangolinctl access set {host} --sign-in"),
    };
    Some(format!("{host} requires a second factor, so these give no access: {blocked}{advice}"))
}

impl Change<'_> {
    /// Warns about settings that give access again, although the request did not name them.
    pub(super) fn new_grants(self, resource: &Resource, named: &SetAccess) -> Option<String> {
        let mut grants = in_effect(self.after, resource);
        // Access keys stay stored while a resource is public.
        if is_protected(self.after, resource.id) && !is_protected(self.before, resource.id) {
            let keys = self.after.accesses().keys.iter().filter(|(_, key)| key.resource == resource.id);
            let keys = keys.filter(|(_, key)| key.until.is_none_or(|until| until > self.after.time()));
            grants.extend(keys.map(|(id, _)| Grant::Key(id)));
        }
        let known = in_effect(self.before, resource);
        let new = listed(grants.difference(&known).filter(|grant| !grant.is_named(named)))?;
        Some(format!(
            "these give access to {} again: {new}. To remove them, use `pangolinctl access set` or `pangolinctl access \
             key delete`",
            resource.host
        ))
    }
}
