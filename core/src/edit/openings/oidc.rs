//! What a change opens for the tokens of OpenID Connect. A public resource has restrictions for them, too.

use std::fmt;

use super::{Judge, OpeningKind};
use crate::{
    model::{
        AccessSpec, Key, OidcSpec, UsersSpec,
        access::{RedirectAddress, RedirectKind},
        record::Resource,
    },
    state::ClusterState,
    values::{HostName, UserId, join},
};

/// A new way to get the tokens of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenOpening {
    /// The resource was no client, or had another client ID.
    Client,
    /// The client has a new secret.
    Secret,
    /// The client needs no secret.
    PublicClient,
    /// These redirect addresses are new. They belong to the resource, or to programs on the devices of people.
    Redirects(Vec<String>),
    /// Codes now go to these addresses, whose hosts are not names of the resource.
    ForeignRedirects(Vec<String>),
    /// These people now get tokens.
    People(Vec<String>),
    /// Tokens no longer require a second factor.
    SecondFactor,
}

impl TokenOpening {
    /// See [`OpeningKind::is_direct`]. A mistyped host is easy to miss, and a new name of the resource can also cause it.
    pub(super) fn is_direct(&self) -> bool {
        !matches!(self, Self::ForeignRedirects(_) | Self::SecondFactor)
    }

    pub(super) fn write(&self, host: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client => write!(
                f,
                "{host} can now sign people in with OpenID Connect, and gets their names, addresses and roles"
            ),
            Self::Secret => write!(f, "the OpenID Connect client of {host} has a new secret"),
            Self::PublicClient => {
                write!(f, "the OpenID Connect client of {host} is public: it gets tokens without a secret")
            }
            Self::Redirects(addresses) => {
                write!(f, "sign-ins to {host} can now return to {}", join(addresses))
            }
            Self::ForeignRedirects(addresses) => write!(
                f,
                "sign-ins to {host} can return to a host that is not one of its names: {}. That host receives the codes \
                 with which people sign in",
                join(addresses)
            ),
            Self::People(names) => {
                write!(f, "these now get tokens of OpenID Connect for {host}: {}", join(names))
            }
            Self::SecondFactor => {
                write!(f, "tokens of OpenID Connect for {host} no longer require a second factor")
            }
        }
    }
}

impl Judge<'_> {
    /// Compares the client of a resource with its earlier one.
    pub(super) fn compare_client(&mut self, resource: &Resource) {
        let before = self.before;
        let after = self.after;
        let was = before.access_of(resource.id);
        let is = after.access_of(resource.id);
        let Some(new) = &is.oidc else { return };
        let old = was.oidc.as_deref().filter(|old| old.client_id == new.client_id);

        let was_foreign = |address: &String| {
            old.is_some_and(|old| old.redirects.contains(address)) && is_foreign(before, resource, address)
        };
        let foreign = new
            .redirects
            .iter()
            .filter(|address| is_foreign(after, resource, address) && !was_foreign(address));
        let foreign: Vec<String> = foreign.cloned().collect();
        let mut found = match old {
            Some(old) => changed_client(old, new, &foreign),
            // A new resource is an opening itself.
            None if !before.resources().contains_key(&resource.id) => Vec::new(),
            None => vec![TokenOpening::Client],
        };
        found.extend((!foreign.is_empty()).then_some(TokenOpening::ForeignRedirects(foreign)));
        // The users of a resource that was protected are judged as its visitors.
        if old.is_some() && was.public {
            let people = self.added_people(resource, was.sign_in.as_ref(), is.sign_in.as_ref());
            found.extend((!people.is_empty()).then_some(TokenOpening::People(people)));
            self.compare_token_factor(resource);
        }
        for opening in found {
            self.push(&Key::Resource(resource.id), Some(&resource.host), OpeningKind::Tokens(opening));
        }
    }

    /// Finds the loss of the second factor that a public resource, or its organisation, has required for tokens.
    pub(super) fn compare_token_factor(&mut self, resource: &Resource) {
        let [was, is] = [self.before, self.after]
            .map(|state| Some(state.oidc_client(resource.id)?.audience()?.second_factor));
        if self.before.access_of(resource.id).public && was == Some(true) && is == Some(false) {
            let kind = OpeningKind::Tokens(TokenOpening::SecondFactor);
            self.push(&Key::Resource(resource.id), Some(&resource.host), kind);
        }
    }

    /// Names the people of the new list that the earlier one does not include.
    fn added_people(
        &self,
        resource: &Resource,
        was: Option<&UsersSpec>,
        is: Option<&UsersSpec>,
    ) -> Vec<String> {
        let Some(is) = is else { return Vec::new() };
        let mut names = Vec::from_iter(was.is_none().then(|| "administrators".to_owned()));
        let was = was.cloned().unwrap_or_default();
        names.extend((is.members && !was.members).then(|| "all members".to_owned()));
        let roles = is.roles.difference(&was.roles).filter(|_| !was.members);
        names.extend(
            roles.filter_map(|id| self.after.roles().get(id)).map(|role| format!("role {}", role.name)),
        );
        let is_member = |id: &UserId| {
            self.before.users().get(id).is_some_and(|user| user.memberships.contains_key(&resource.org))
        };
        let users = is.users.difference(&was.users).filter(|id| !(was.members && is_member(id)));
        names.extend(users.filter_map(|id| self.after.users().get(id)).map(|user| user.email.clone()));
        names
    }
}

fn changed_client(old: &OidcSpec, new: &OidcSpec, foreign: &[String]) -> Vec<TokenOpening> {
    // A public client has accepted any secret.
    let has_new_secret = !old.public_client && new.secret.is_some() && new.secret != old.secret;
    let mut found = Vec::from_iter(has_new_secret.then_some(TokenOpening::Secret));
    found.extend((new.public_client && !old.public_client).then_some(TokenOpening::PublicClient));
    let added = new.redirects.difference(&old.redirects).filter(|address| !foreign.contains(address));
    let added: Vec<String> = added.cloned().collect();
    found.extend((!added.is_empty()).then_some(TokenOpening::Redirects(added)));
    found
}

/// Returns whether a redirect address leads to another server than the resource.
fn is_foreign(state: &ClusterState, resource: &Resource, address: &str) -> bool {
    let Ok(address) = RedirectAddress::parse(address) else { return false };
    let host = address.host().and_then(|host| host.parse::<HostName>().ok());
    let holder = host.as_ref().and_then(|host| state.resource_for(host));
    address.kind() == RedirectKind::Web && holder.is_none_or(|holder| holder.id != resource.id)
}

/// Copies the settings that [`Judge::compare_client`] judges, so that they are not reported again as changed fields. Any other
/// field of the client is still compared.
pub(super) fn copy_judged_fields(earlier: &mut AccessSpec, later: &AccessSpec) {
    if earlier.public {
        earlier.sign_in.clone_from(&later.sign_in);
    }
    let Some(new) = &later.oidc else { return };
    let old = earlier.oidc.get_or_insert_with(|| new.clone());
    old.client_id.clone_from(&new.client_id);
    old.secret.clone_from(&new.secret);
    old.public_client = new.public_client;
    old.redirects.clone_from(&new.redirects);
}
