//! The grants of a resource in one state. The [summary](AccessSummary) decides which kinds of credentials work.

use sha2::{Digest as _, Sha256};

use super::grant::{AccessGrant, GrantKind, HeldGrant};
use crate::{
    access::{
        AccessPolicy,
        device::{ClientCertificate, ClientDevice},
        summary::{AccessMethod, AccessSummary, Reach, SCOPES_MAX, WebAccess, Work},
    },
    model::{
        UsersSpec,
        access::{AccessKey, AccessKeyKind, VpnAccess, device_id},
        record::{Digest, Resource, User},
        rules::Action,
    },
    state::ClusterState,
    values::{ResourceId, Slug, Timestamp},
};

/// The accounts that a resource admits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Audience {
    pub(super) listed: UsersSpec,
    is_only_for_tokens: bool,
}

/// What follows from the settings of a resource. The default admits nobody.
#[derive(Debug, Default)]
pub(super) struct Terms {
    pub(super) audience: Option<Audience>,
    /// The resource, if its share links and access tokens work.
    pub(super) keys_of: Option<ResourceId>,
    /// The resource, if a known device is enough to open it.
    pub(super) devices_of: Option<ResourceId>,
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
        let listed = access.sign_in.clone().filter(|_| admits_people || summary.tokens.is_some());
        Self {
            audience: listed.map(|listed| Audience { listed, is_only_for_tokens: !admits_people }),
            keys_of: (web.is_some() && !access.public).then_some(resource.id),
            devices_of: web
                .is_some_and(|web| web.methods.contains(&AccessMethod::Device))
                .then_some(resource.id),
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
    let secret = |grant, hash: &String| HeldGrant { grant, version: hash.clone(), expires: None };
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

impl Audience {
    /// Returns the grant of the cluster's administrators, without their names.
    pub(super) fn administrators(&self) -> AccessGrant {
        self.grant(GrantKind::Administrator)
    }

    fn grant(&self, kind: GrantKind) -> AccessGrant {
        AccessGrant { is_only_for_tokens: self.is_only_for_tokens, ..AccessGrant::new(kind) }
    }

    /// Returns each reason for which the resource admits a user.
    pub(super) fn grants_of(&self, state: &ClusterState, org: &Slug, user: &User) -> Vec<AccessGrant> {
        let mut grants = Vec::new();
        if state.is_suspended(user.id) {
            return grants;
        }
        if user.administrator {
            grants.push(self.administrators());
        }
        if state.counts_in(user.id, org) {
            let roles = user.memberships.get(org);
            let roles_by_id = roles.into_iter().flatten().filter_map(|id| state.roles().get(id));
            let admitted =
                roles_by_id.filter(|role| role.administrators || self.listed.roles.contains(&role.id));
            grants
                .extend(admitted.map(|role| self.grant(GrantKind::Role).with_id(role.id).named(&role.name)));
            if self.listed.members && roles.is_some() {
                grants.push(self.grant(GrantKind::Member));
            }
            if self.listed.users.contains(&user.id) {
                grants.push(self.grant(GrantKind::Person));
            }
        }
        grants.into_iter().map(|grant| grant.of(&user.email)).collect()
    }
}

/// A link whose uses are spent stays a grant, because the browsers that have used it keep their access.
pub(super) fn key_grant(id: &str, key: &AccessKey) -> HeldGrant {
    let kind = if key.kind == AccessKeyKind::Link { GrantKind::Link } else { GrantKind::Token };
    let grant = AccessGrant::new(kind).with_id(id).named(&key.name);
    HeldGrant { expires: key.until, ..grant.into() }
}

/// Returns the grant of a device whose certificate the cluster has issued, if the edge accepts it.
pub(super) fn device_grant(state: &ClusterState, resource: ResourceId, key: &Digest) -> Option<HeldGrant> {
    let device = state.devices().issued.get(key)?;
    let certificate =
        ClientCertificate { key: *key, subject: String::new(), emails: Vec::new(), until: device.until };
    let ClientDevice::Known { person, until } = state.client_device(resource, &certificate, false) else {
        return None;
    };
    let grant = AccessGrant::new(GrantKind::Device).of(person?).with_id(device_id(key)).named(&device.name);
    Some(HeldGrant { expires: Some(until), ..grant.into() })
}

pub(super) fn admitted_networks(state: &ClusterState, resource: &Resource, now: Timestamp) -> Vec<HeldGrant> {
    let admissions = state.admissions_to(resource, now);
    admissions
        .map(|admitted| HeldGrant {
            grant: AccessGrant::new(GrantKind::Network).of(admitted.network),
            version: admitted.user.to_string(),
            expires: Some(admitted.until),
        })
        .collect()
}
