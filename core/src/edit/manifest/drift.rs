//! Finds what a plan leaves although the files don't describe it, and adds its removal to the plan.
//!
//! The search uses the state after the plan, so it never repeats one of the plan's own changes. The removal is part of the same
//! batch, and only withdraws: it deletes applications, revokes keys and removes people from roles.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::{
    Manifest, ManifestPlan, Result, invalid,
    plan::finish,
    resolve::shown_name,
    roles::{check_right, people_by_role},
};
use crate::{
    access::principal::Principal,
    edit::harms::{Harm, HarmCode},
    model::{
        Action, Batch, Key, ResourceSpec, RoleSpec, UserSpec,
        access::AccessKeyKind,
        record::{Method, Target},
    },
    state::{ClusterState, kind_and_name, url},
    values::{HostName, ResourceId, RoleId, SiteId, Slug, Timestamp, UserId},
};

/// A difference between the files of a manifest and the cluster that `apply` alone does not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drift {
    /// What the files don't describe.
    pub what: Unmanaged,
    /// Why [`remove_drift`] leaves it. `None`: it is removed.
    pub kept: Option<KeptBecause>,
}

/// Something that the files of a manifest don't describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unmanaged {
    /// An application that belongs to no manifest and no site.
    Application {
        /// Its ID.
        id: ResourceId,
        /// Its host name.
        host: HostName,
    },
    /// Another application with a target of a described one. It bypasses the access settings of that one.
    SecondName {
        /// Its ID.
        id: ResourceId,
        /// Its host name.
        host: HostName,
        /// Whether it admits everyone.
        is_public: bool,
        /// The URL of the target.
        target: String,
        /// The described application.
        of: HostName,
    },
    /// A share link or an access token of a described application that has not expired.
    AccessKey {
        /// The public half of its text.
        id: String,
        /// Link or token.
        kind: AccessKeyKind,
        /// Its display name.
        name: String,
        /// Its application.
        resource: ResourceId,
        /// The host name of its application.
        host: HostName,
    },
    /// A person whom the files don't list, with a role that they use or describe.
    RoleMember {
        /// The role.
        role: RoleId,
        /// Its name.
        role_name: String,
        /// The person.
        user: UserId,
        /// The address of the person.
        email: String,
    },
    /// A disabled application, site or target whose entry omits `enabled`.
    Disabled {
        /// The object.
        key: Key,
        /// Its kind and name.
        object: String,
    },
}

/// The reason why a [`Drift`] is only reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeptBecause {
    /// The site with this name has published it.
    Site(String),
    /// It belongs to this other manifest.
    Manifest(Slug),
    /// The files only use the role. Its people can need it elsewhere, and an undo would not return it.
    UndescribedRole,
    /// Someone might have disabled it during an incident.
    Disabled,
}

impl Drift {
    /// Returns the name of its kind in the API.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match &self.what {
            Unmanaged::Application { .. } => "application",
            Unmanaged::SecondName { .. } => "second_name",
            Unmanaged::AccessKey { kind, .. } if kind.is_token() => "access_token",
            Unmanaged::AccessKey { .. } => "share_link",
            Unmanaged::RoleMember { .. } => "role_member",
            Unmanaged::Disabled { .. } => "disabled",
        }
    }

    /// Returns the name by which commands refer to it.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.what {
            Unmanaged::Application { host, .. } | Unmanaged::SecondName { host, .. } => host.as_str(),
            Unmanaged::AccessKey { id: name, .. }
            | Unmanaged::RoleMember { email: name, .. }
            | Unmanaged::Disabled { object: name, .. } => name,
        }
    }
}

fn noun(kind: AccessKeyKind) -> &'static str {
    if kind.is_token() { "access token" } else { "share link" }
}

impl fmt::Display for Drift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.what {
            Unmanaged::Application { host, .. } => write!(f, "the application {host} is in no manifest"),
            Unmanaged::SecondName { host, is_public, target, of, .. } => {
                let public = if *is_public { ", public" } else { "" };
                write!(f, "{host} is a second{public} name for the target {target} of {of}")
            }
            Unmanaged::AccessKey { id, kind, name, host, .. } => {
                write!(f, "{host} has the {} {name:?} ({id})", noun(*kind))
            }
            Unmanaged::RoleMember { role_name, email, .. } => write!(f, "{email} has the role {role_name}"),
            Unmanaged::Disabled { object, .. } => write!(f, "{object} is disabled"),
        }
    }
}

impl fmt::Display for KeptBecause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Site(site) => write!(f, "it belongs to the site {site}"),
            Self::Manifest(manifest) => write!(f, "it belongs to the manifest {manifest}"),
            Self::UndescribedRole => f.write_str("the files don't describe this role"),
            Self::Disabled => f.write_str("only `enabled: true` enables it"),
        }
    }
}

/// The resources of a manifest.
type Described<'a> = BTreeMap<ResourceId, &'a ResourceSpec>;

/// Returns what remains after the plan of a manifest, although its files don't describe it.
///
/// Applications of sites and of other manifests only count as second names. Roles of other manifests, and those that an identity
/// provider has assigned, don't count at all.
#[must_use]
pub fn drift(manifest: &Manifest, plan: &ManifestPlan, now: Timestamp) -> Vec<Drift> {
    let state = &plan.after;
    let of_org = state.resource_specs().filter(|(_, spec)| spec.org_id == manifest.org);
    let (described, others): (Described<'_>, Described<'_>) =
        of_org.partition(|(_, spec)| spec.manifest.as_ref() == Some(&manifest.name));
    let mut found = applications(state, &described, &others);
    found.extend(access_keys(state, &described, now));
    found.extend(role_members(state, manifest, &described));
    found.extend(plan.basis.disabled.iter().map(|key| Drift {
        what: Unmanaged::Disabled { key: key.clone(), object: kind_and_name(key, state, state) },
        kept: Some(KeptBecause::Disabled),
    }));
    found
}

/// The service behind a target. Targets with different schemes or paths reach the same one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Service {
    site: SiteId,
    host: String,
    port: u16,
    is_udp: bool,
}

impl Service {
    fn of(target: &Target) -> Self {
        let host = target.host.to_ascii_lowercase();
        Self { site: target.site, host, port: target.port, is_udp: target.method == Method::Udp }
    }
}

fn applications(state: &ClusterState, described: &Described<'_>, others: &Described<'_>) -> Vec<Drift> {
    let mut services = BTreeMap::new();
    for (id, spec) in described {
        for target in state.targets_of(*id) {
            services.entry(Service::of(target)).or_insert(&spec.full_domain);
        }
    }
    let mut found = Vec::new();
    for (&id, spec) in others {
        let site = state.origin_of(spec).map(|origin| shown_name(state, &Key::Site(SiteId(origin.site))));
        let kept = spec.manifest.clone().map(KeptBecause::Manifest).or(site.map(KeptBecause::Site));
        let host = spec.full_domain.clone();
        let shared =
            state.targets_of(id).find_map(|target| Some((url(target), *services.get(&Service::of(target))?)));
        let what = match shared {
            Some((target, of)) => {
                Unmanaged::SecondName { id, host, is_public: spec.access.public, target, of: of.clone() }
            }
            None if kept.is_none() => Unmanaged::Application { id, host },
            None => continue,
        };
        found.push(Drift { what, kept });
    }
    found
}

fn access_keys(state: &ClusterState, described: &Described<'_>, now: Timestamp) -> Vec<Drift> {
    // A link without remaining uses still admits the browsers that have opened it.
    let live = state.accesses().keys.iter().filter(|(_, key)| key.until.is_none_or(|until| until > now));
    let found = live.filter_map(|(id, key)| {
        let host = described.get(&key.resource)?.full_domain.clone();
        let name = key.name.clone();
        let what =
            Unmanaged::AccessKey { id: id.clone(), kind: key.kind, name, resource: key.resource, host };
        Some(Drift { what, kept: None })
    });
    found.collect()
}

fn role_members(state: &ClusterState, manifest: &Manifest, described: &Described<'_>) -> Vec<Drift> {
    let lists = described.values().filter_map(|spec| spec.access.sign_in.as_ref());
    let used: BTreeSet<RoleId> = lists.flat_map(|users| users.roles.iter().copied()).collect();
    let entries = manifest.roles.as_deref().unwrap_or_default().iter();
    let listed: BTreeMap<&str, &BTreeSet<String>> =
        entries.map(|role| (role.name.as_str(), &role.people)).collect();
    let mut found = Vec::new();
    for (role, people) in people_by_role(state, &manifest.org) {
        let Some(spec) = state.get::<RoleSpec>(&Key::Role(role)) else { continue };
        let listed = listed.get(spec.name.as_str());
        let is_of_other = spec.manifest.as_ref().is_some_and(|owner| *owner != manifest.name);
        if is_of_other || (listed.is_none() && !used.contains(&role)) {
            continue;
        }
        let kept = listed.is_none().then_some(KeptBecause::UndescribedRole);
        for (email, user) in people {
            if listed.is_none_or(|listed| !listed.contains(email)) {
                let role_name = spec.name.clone();
                let what = Unmanaged::RoleMember { role, role_name, user, email: email.to_owned() };
                found.push(Drift { what, kept: kept.clone() });
            }
        }
    }
    found
}

/// Returns the plan with the removal of all its [`drift`] that is not kept. Each removal is one of its harms. `state` is the
/// state on which the plan is based.
///
/// # Errors
/// The caller can't change the roles of people, or the cluster would refuse the batch.
pub fn remove_drift(
    state: &ClusterState,
    plan: ManifestPlan,
    drift: &[Drift],
    principal: &Principal,
) -> Result<ManifestPlan> {
    let ManifestPlan { mut batch, mut basis, .. } = plan;
    let mut revoked: BTreeMap<ResourceId, Vec<String>> = BTreeMap::new();
    let mut withdrawn: BTreeMap<UserId, BTreeSet<RoleId>> = BTreeMap::new();
    let mut harms = Vec::new();
    for one in drift.iter().filter(|one| one.kept.is_none()) {
        let (key, effect) = match &one.what {
            Unmanaged::Application { id, host } | Unmanaged::SecondName { id, host, .. } => {
                batch.delete(state, Key::Resource(*id));
                basis.involved.insert(Key::Resource(*id));
                (Key::Resource(*id), format!("the application {host} is deleted"))
            }
            Unmanaged::AccessKey { id, kind, name, resource, host } => {
                revoked.entry(*resource).or_default().push(id.clone());
                let effect = format!("the {} {name:?} ({id}) of {host} is deleted permanently", noun(*kind));
                (Key::Resource(*resource), effect)
            }
            Unmanaged::RoleMember { role, role_name, user, email } => {
                withdrawn.entry(*user).or_default().insert(*role);
                (Key::Role(*role), format!("{email} loses the role {role_name}"))
            }
            Unmanaged::Disabled { .. } => continue,
        };
        let object = kind_and_name(&key, state, state);
        harms.push(Harm { code: HarmCode::DeletedObjects, key, object, text: effect });
    }
    if !withdrawn.is_empty() {
        check_right(state, principal, "")?;
        withdraw_roles(state, &mut batch, &basis.org, &withdrawn)?;
    }
    for (resource, ids) in revoked {
        batch.revoke_keys(state, resource, ids);
    }
    let mut plan = finish(state, principal, batch, basis)?;
    plan.harms.extend(harms);
    Ok(plan)
}

/// Removes roles from users. A batch has one operation for each user, so this replaces those of the plan.
fn withdraw_roles(
    state: &ClusterState,
    batch: &mut Batch,
    org: &Slug,
    withdrawn: &BTreeMap<UserId, BTreeSet<RoleId>>,
) -> Result<()> {
    let is_affected = |key: &Key| matches!(key, Key::User(id) if withdrawn.contains_key(id));
    let replaced = batch.operations.extract_if(.., |operation| is_affected(&operation.key));
    let planned: BTreeMap<Key, Action> =
        replaced.map(|operation| (operation.key, operation.action)).collect();
    let deletions = batch.operations.iter().filter(|operation| operation.action == Action::Delete);
    let deleted: BTreeSet<Key> = deletions.map(|operation| operation.key.clone()).collect();
    for (user, roles) in withdrawn {
        let key = Key::User(*user);
        let spec: Option<UserSpec> = match planned.get(&key) {
            Some(Action::Put { settings, .. }) => {
                Some(serde_json::from_str(settings).map_err(|error| invalid("", error))?)
            }
            _ => state.user_spec(*user).cloned(),
        };
        let Some(mut spec) = spec else { continue };
        if let Some(held) = spec.memberships.get_mut(org) {
            held.retain(|role| !roles.contains(role) && !deleted.contains(&Key::Role(*role)));
        }
        batch.put(state, key, &spec.into());
    }
    Ok(())
}
