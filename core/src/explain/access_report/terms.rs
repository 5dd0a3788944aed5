//! The grants of a resource in one state. The [summary](AccessSummary) decides which kinds of credentials work.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::grant::{AccessGrant, GrantKind, HeldGrant};
use crate::{
    access::{
        AccessPolicy,
        summary::{AccessMethod, AccessSummary, Reach, SCOPES_MAX, WebAccess, Work},
    },
    model::{
        access::{VpnAccess, device_id},
        record::{Digest, Resource},
        rules::Action,
    },
    state::ClusterState,
    values::{RoleId, UserId},
};

/// The accounts that a resource admits, in addition to those of administrators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Audience {
    pub(super) admits_members: bool,
    pub(super) users: BTreeSet<UserId>,
    pub(super) roles: BTreeSet<RoleId>,
    is_only_for_tokens: bool,
}

impl Audience {
    pub(super) fn grant(&self, kind: GrantKind) -> AccessGrant {
        AccessGrant { is_only_for_tokens: self.is_only_for_tokens, ..AccessGrant::new(kind) }
    }
}

/// What follows from the settings of a resource. The default admits nobody.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) audience: Option<Audience>,
    /// Its share links and access tokens work.
    pub(super) accepts_keys: bool,
    /// A known device is enough to open it.
    pub(super) accepts_devices: bool,
    /// The grants that depend on no other object, and the limits.
    pub(super) own: Vec<HeldGrant>,
}

impl Terms {
    pub(super) fn of(state: &ClusterState, resource: &Resource) -> Self {
        if !resource.enabled {
            return Self::default();
        }
        let access = state.access_of(resource.id);
        let policy = state.access_policy(resource);
        let summary = AccessSummary::of(state, resource, &mut Work::for_resource());
        let web = summary.web.as_ref().filter(|web| !web.denies_all);
        let mut own = web.map(|web| web_grants(state, resource, &policy, web)).unwrap_or_default();
        for group in summary.ports.iter().filter(|group| group.strangers != Reach::Nothing) {
            let who = (!group.networks.is_empty()).then(|| group.networks.join(", "));
            let grant =
                |port| AccessGrant { who: who.clone(), ..AccessGrant::new(GrantKind::Port).named(port) };
            own.extend(group.ports.iter().map(grant).map(HeldGrant::from));
        }
        own.extend(limits(&policy).map(HeldGrant::from));
        let is_personal =
            |method: &AccessMethod| matches!(method, AccessMethod::Account | AccessMethod::Profile);
        let admits_people = web.is_some_and(|web| web.methods.iter().any(is_personal))
            || summary.ports.iter().any(|group| group.people);
        let listed = access.sign_in.as_ref().filter(|_| admits_people || summary.tokens.is_some());
        Self {
            audience: listed.map(|listed| Audience {
                admits_members: listed.members,
                users: listed.users.clone(),
                roles: listed.roles.clone(),
                is_only_for_tokens: !admits_people,
            }),
            accepts_keys: web.is_some() && !access.public,
            accepts_devices: web.is_some_and(|web| web.methods.contains(&AccessMethod::Device)),
            own,
        }
    }

    /// Returns whether [`Self::of`] can have another result in `after`. This is much faster than comparing the results.
    pub(super) fn might_differ(before: &ClusterState, after: &ClusterState, resource: &Resource) -> bool {
        let (Some(old), Some(new)) = (before.resource_spec(resource.id), after.resource_spec(resource.id))
        else {
            return true;
        };
        old.enabled != new.enabled
            || old.access != new.access
            || old.ports != new.ports
            || old.private_ports != new.private_ports
            || old.network != new.network
            || before.org_spec(&resource.org) != after.org_spec(&resource.org)
            || before.serves_web(resource) != after.serves_web(resource)
            || before.feature_level() != after.feature_level()
    }
}

fn web_grants(
    state: &ClusterState,
    resource: &Resource,
    policy: &AccessPolicy,
    web: &WebAccess,
) -> Vec<HeldGrant> {
    let mut grants: Vec<HeldGrant> = strangers(policy, web).into_iter().map(HeldGrant::from).collect();
    let settings = state.edge_settings_of(resource.id);
    // The version omits the salt, so it can't be used to guess the secret.
    let secret = |grant, hash: &String| {
        let digest = Sha256::digest(hash);
        HeldGrant { grant, version: u64::from_be_bytes(std::array::from_fn(|at| digest[at])), expires: None }
    };
    for method in &web.methods {
        match method {
            AccessMethod::Guest => {
                let guests = policy.mail.iter().map(|guest| AccessGrant::new(GrantKind::Guest).of(guest));
                grants.extend(guests.map(HeldGrant::from));
            }
            AccessMethod::Pin => {
                grants.extend(
                    settings.pin.iter().map(|pin| secret(AccessGrant::new(GrantKind::Pin), &pin.hash)),
                );
            }
            AccessMethod::Password => {
                let password = settings.password.iter();
                grants.extend(password.map(|it| secret(AccessGrant::new(GrantKind::Password), &it.hash)));
            }
            AccessMethod::Basic => {
                let users = settings.basic.iter();
                grants.extend(
                    users.map(|(name, hash)| secret(AccessGrant::new(GrantKind::Basic).of(name), hash)),
                );
            }
            AccessMethod::Device => {
                let any = AccessGrant::new(GrantKind::Device);
                let authorities =
                    state.org_spec(&resource.org).into_iter().flat_map(|org| &org.device_authorities);
                let ids =
                    authorities.map(|certificate| device_id(&Digest(Sha256::digest(&certificate.0).into())));
                grants.extend(ids.map(|id| HeldGrant::from(any.clone().with_id(id))));
                grants.push(any.into());
            }
            // These depend on other objects.
            AccessMethod::Account | AccessMethod::Profile | AccessMethod::Network | AccessMethod::Other => {}
        }
    }
    grants
}

/// Returns the grants for visitors without any credential.
fn strangers(policy: &AccessPolicy, web: &WebAccess) -> Vec<AccessGrant> {
    if web.strangers == Reach::Nothing {
        return Vec::new();
    }
    let is_list_complete = web.exact && web.open.len() < SCOPES_MAX;
    let allowing = policy.rules.iter().filter(|rule| rule.action == Some(Action::Allow));
    let rules: Vec<AccessGrant> = allowing
        .filter(|rule| !is_list_complete || web.open.iter().any(|open| open.rule == rule.priority))
        .map(|rule| AccessGrant::new(GrantKind::Rule).named(rule.text()))
        .collect();
    if web.open_by_default || rules.is_empty() { vec![AccessGrant::new(GrantKind::Public)] } else { rules }
}

fn limits(policy: &AccessPolicy) -> impl Iterator<Item = AccessGrant> {
    let requirements = [
        (policy.second_factor, "a second factor is required"),
        (policy.device, "a known device is required"),
        (policy.vpn == VpnAccess::Only, "the VPN is required"),
    ];
    let required = requirements.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
    let rules = policy.denying_rules().map(|rule| format!("rule {rule}"));
    required.chain(rules).map(|text| AccessGrant::new(GrantKind::Limit).named(text))
}
