//! Says what becomes of the credentials that a person or an API key has created, when a change removes their rights.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    application_warnings::application_warnings, ended_access::released_redirects,
    former_rights::about_deadlines,
};
use crate::{
    model::{
        Key,
        access::{CredentialId, Grant, Origin, device_id},
        cluster::tunnels::secret_id,
    },
    state::{ClusterState, changes::added_or_removed, creators::Fate},
    values::{Timestamp, UserId, listed, shell_word, shortened},
};

/// Most working credentials that one response lists. It can't be shown again, so this is more than in other lists.
const REMAINING_MAX: usize = 1000;

/// A credential that still works.
struct Remaining {
    description: String,
    /// The arguments of `pangolinctl` that end it.
    command: String,
}

/// Returns the warnings about a change: first what has ended, then each credential that still works, the deadlines
/// that will give access, and the applications that don't learn of it.
#[must_use]
pub fn credential_warnings(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let mut warnings = about_grants(before, after);
    warnings.extend(about_accounts_of_deleted_orgs(before, after));
    warnings.extend(released_redirects(before, after));
    warnings.extend(about_deadlines(before, after));
    warnings.extend(application_warnings(before, after));
    warnings.extend(outliving_credentials(before, after));
    warnings
}

/// Returns a warning for each new credential that still works when the API key that has created it expires.
#[must_use]
pub fn outliving_credentials(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let origins = added_or_removed(&before.grants().origins, &after.grants().origins);
    let warnings = origins.filter(|(_, _, is_added)| *is_added).filter_map(|(grant, origin, _)| {
        let id = origin.api_key.as_ref()?;
        let end = after.api_key_expiry(id)?;
        let Remaining { description, command } = find_remaining(&after.at(end), grant)?;
        let name = &after.api_keys().get(id)?.name;
        Some(format!(
            "{description} still works after the API key {name:?} expires at {end}. To end it, run `pangolinctl {command}`"
        ))
    });
    shortened(warnings.collect::<Vec<String>>())
}

/// Returns whether a change has ended all credentials of an unconfirmed account.
fn was_reset(before: &ClusterState, after: &ClusterState, user: UserId) -> bool {
    before.user_spec(user).is_some_and(|spec| spec.only_org.is_some())
        && after.user_spec(user).is_some()
        && !before.is_unused(user)
        && after.is_unused(user)
}

fn about_accounts_of_deleted_orgs(before: &ClusterState, after: &ClusterState) -> Option<String> {
    before.spec_changes(after).find(|change| matches!(change.key, Key::Org(_)) && change.after.is_none())?;
    let emails = listed(
        after.users().values().filter(|user| was_reset(before, after, user.id)).map(|user| &user.email),
    )?;
    Some(format!(
        "all credentials of these accounts have ended, because their addresses are not confirmed: {emails}"
    ))
}

fn about_grants(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let changes = before.spec_changes(after).filter(|change| change.before.is_some());
    let creators: BTreeSet<&Key> =
        changes.map(|change| change.key).filter(|key| matches!(key, Key::User(_) | Key::ApiKey(_))).collect();
    if creators.is_empty() {
        return Vec::new();
    }
    let is_reset = |key: &&&Key| matches!(key, Key::User(user) if was_reset(before, after, *user));
    let reset: BTreeSet<u64> = creators.iter().filter(is_reset).filter_map(|key| key.id()).collect();
    let has_changed = |origin: &Origin| {
        origin.user.is_some_and(|user| creators.contains(&Key::User(user)))
            || origin.api_key.clone().is_some_and(|id| creators.contains(&Key::ApiKey(id)))
    };
    let mut ended: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut remaining = BTreeSet::new();
    for (grant, origin) in before.grants().origins.iter().filter(|(_, origin)| has_changed(origin)) {
        let org = before.org_of_grant(grant);
        // The person counts also after the key was deleted.
        let person = Origin { user: origin.user, api_key: None };
        let has_lost_right = |creator| before.has_right(creator, org) && !after.has_right(creator, org);
        let creator = if has_lost_right(&person) || origin.user.is_some_and(|user| reset.contains(&user.0)) {
            origin.user.and_then(|user| Some(before.users().get(&user)?.email.clone()))
        } else {
            let key = origin.api_key.as_ref().filter(|id| !after.api_keys().contains_key(*id));
            key.and_then(|id| Some(format!("the API key {:?}", before.api_keys().get(id)?.name)))
        };
        let Some(creator) = creator.filter(|_| org.is_none_or(|org| after.orgs().contains_key(org))) else {
            continue;
        };
        // These give the most access, so the limit must not hide them.
        let is_minor = !matches!(grant, Grant::Connector(..) | Grant::ApiKey(_));
        match grant.fate() {
            Fate::Ends => ended.entry(creator).or_default().extend(describe_unused(before, grant)),
            // They end when their creator is suspended or deleted.
            Fate::Stays if matches!(grant, Grant::AccessKey(id) if !after.accesses().keys.contains_key(id)) => {
                ended.entry(creator).or_default().extend(find_remaining(before, grant).map(|key| key.description));
            }
            Fate::Stays => remaining.extend(find_remaining(after, grant).map(|found| {
                let Remaining { description, command } = found;
                (is_minor, format!("{description}, which {creator} has set up, still works. To end it, run `pangolinctl {command}`"))
            })),
        }
    }
    let ended = ended.into_iter().filter_map(|(creator, all)| {
        Some(format!("these have ended, because {creator} has created them: {}", listed(all)?))
    });
    let more = remaining.len().checked_sub(REMAINING_MAX).filter(|more| *more > 0);
    let remaining = remaining.into_iter().take(REMAINING_MAX).map(|(_, text)| text);
    ended.chain(remaining).chain(more.map(|more| format!("{more} more still work"))).collect()
}

/// Describes a grant that ends with its creator's right, if it can still be used.
fn describe_unused(state: &ClusterState, grant: &Grant) -> Option<String> {
    match grant {
        Grant::AccountLink(id) => {
            let link = state.accounts().links.get(id).filter(|link| link.until > state.time())?;
            let user = link.user.and_then(|id| state.users().get(&id));
            Some(format!("a link for {}", user.map_or("a new administrator", |user| &user.email)))
        }
        Grant::Invitation(site, secret) => {
            state.connectivity.open_invitations(*site, state.time()).find(|open| open.secret == *secret)?;
            Some(format!("an invitation for the site {}", state.sites().get(site)?.nice_id))
        }
        Grant::Membership(org, user) => {
            state.principals.pending_members(org, state.time()).find(|(invited, _)| invited == user)?;
            Some(format!("the invitation of {} to {org}", state.users().get(user)?.email))
        }
        Grant::JoinToken(id) => Some(format!("the join token {id}")),
        Grant::ProvisioningKey(id) => {
            Some(format!("the provisioning key {:?}", state.tunnels().provisioning_keys.get(id)?.name))
        }
        _ => None,
    }
}

/// Describes a grant that stays, if it exists and has not expired.
fn find_remaining(state: &ClusterState, grant: &Grant) -> Option<Remaining> {
    let is_valid = |until: Option<Timestamp>| until.is_none_or(|until| until > state.time());
    let email = |user| Some(&state.users().get(user)?.email);
    let (description, command) = match grant {
        Grant::AccessKey(id) => {
            let key = state.accesses().keys.get(id).filter(|key| is_valid(key.until))?;
            let host = &state.resources().get(&key.resource)?.host;
            (format!("the link or token {id} for {host}"), format!("access key delete {id}"))
        }
        Grant::ApiKey(id) => {
            let key = state.api_keys().get(id).filter(|_| is_valid(state.api_key_expiry(id)))?;
            (format!("the API key {:?}", key.name), format!("key delete {id}"))
        }
        Grant::Connector(id, secret) => {
            let site = state.sites().get(id).filter(|_| state.connector_secrets(*id).contains(secret))?;
            let place = state
                .connectivity
                .connector_record(*id, *secret)
                .map(|known| format!(" at {}", known.host.address));
            let name = format!("{}/{}", site.org, site.nice_id);
            let description = format!("a connector of the site {name}{}", place.unwrap_or_default());
            (description, format!("site connector revoke {name} {}", secret_id(secret)))
        }
        Grant::Device(key) => {
            let device = state.devices().issued.get(key).filter(|device| is_valid(Some(device.until)))?;
            let description = format!("the device {:?} of {}", device.name, email(&device.user)?);
            (description, format!("device revoke {}", device_id(key)))
        }
        Grant::PersonalToken(id) => {
            let token = state.grants().tokens.get(id).filter(|token| is_valid(token.until))?;
            let email = email(&token.user)?;
            let credential = CredentialId::Token(id.clone());
            let command = format!("user credential remove {} {credential}", shell_word(email));
            (format!("the personal token {:?} of {email}", token.name), command)
        }
        Grant::VpnProfile(id) => {
            let profile = state.vpn().profiles.get(id).filter(|profile| is_valid(Some(profile.until)))?;
            let description = format!("the VPN profile {:?} of {}", profile.name, email(&profile.user)?);
            (description, format!("vpn remove {id}"))
        }
        Grant::AccountLink(_)
        | Grant::Invitation(..)
        | Grant::JoinToken(_)
        | Grant::Membership(..)
        | Grant::ProvisioningKey(_) => {
            return None;
        }
    };
    Some(Remaining { description, command })
}
