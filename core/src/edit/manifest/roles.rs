//! Roles and their people in a manifest.
//!
//! A role is an object like any other, but the state stores its people in the settings of each user. So a plan changes users,
//! and describes these changes as entries of the role. It never creates an account or a membership: otherwise, an old file
//! would bring back a person who has left. It also leaves each assignment that an identity provider or a temporary change
//! decides.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::{
    ErrorKind, ManifestError, Result,
    changes::{EntryEdits, entry_edit},
    invalid, join,
    plan::{Names, Planner, released},
    read::RoleEntry,
    resolve::{describe_skipped, shown_name},
};
use crate::{
    access::principal::Principal,
    edit::{
        harms::{Harm, HarmCode},
        revert::deadline::revert,
    },
    model::{Key, Kind, OfKind as _, Refusal, RoleSpec, UserSpec},
    state::{
        ClusterState,
        rights::{Right, Rights},
    },
    values::{RoleId, Slug, UserId, listed},
};

/// The roles of each user.
type Assignments = BTreeMap<UserId, BTreeSet<RoleId>>;

static NO_ROLES: BTreeSet<RoleId> = BTreeSet::new();

/// Returns the roles that a user has in an organisation.
fn held<'a>(state: &'a ClusterState, org: &Slug, user: UserId) -> &'a BTreeSet<RoleId> {
    state.user_spec(user).and_then(|spec| spec.memberships.get(org)).unwrap_or(&NO_ROLES)
}

/// Returns the roles that a user has only because of an identity provider.
fn from_providers(state: &ClusterState, user: UserId) -> BTreeSet<RoleId> {
    let links = state.grants().accounts.get(&user).into_iter().flat_map(|record| record.links.keys());
    let subjects = links.filter_map(|key| state.sign_in_methods().subjects.get(key));
    subjects.flat_map(|subject| subject.roles.iter().copied()).collect()
}

/// Returns the people of each role of an organisation by their addresses, without those that an identity provider has assigned.
pub(super) fn people_by_role<'a>(
    state: &'a ClusterState,
    org: &Slug,
) -> BTreeMap<RoleId, BTreeMap<&'a str, UserId>> {
    let mut people: BTreeMap<RoleId, BTreeMap<&str, UserId>> = BTreeMap::new();
    for user in state.users().values().filter(|user| user.memberships.contains_key(org)) {
        for role in held(state, org, user.id).difference(&from_providers(state, user.id)) {
            people.entry(*role).or_default().insert(&user.email, user.id);
        }
    }
    people
}

/// Returns the roles that these users gain or lose at a deadline.
fn temporary_roles(state: &ClusterState, org: &Slug, users: &BTreeSet<UserId>) -> Assignments {
    let mut affected = BTreeSet::new();
    let mut permanent = state.clone();
    // The latest change is first, because its stored settings contain the earlier ones.
    for deadline in state.deadlines().pending.values().rev() {
        let changed = deadline.objects.iter().filter_map(|object| match object.key {
            Key::User(user) if users.contains(&user) => Some(user),
            _ => None,
        });
        let changed: Vec<UserId> = changed.collect();
        if !changed.is_empty() {
            permanent = revert(&permanent, deadline).after;
            affected.extend(changed);
        }
    }
    affected.into_iter().map(|user| (user, held(state, org, user) ^ held(&permanent, org, user))).collect()
}

/// Refuses a caller who can't change the roles of people. `apply` checks the same, but its refusal has no advice.
pub(super) fn check_right(state: &ClusterState, principal: &Principal, path: &str) -> Result<()> {
    if principal.is_administrator() || state.orgs_can_invite() {
        return Ok(());
    }
    let reason = "organisations can't change the roles of their members in this cluster: an administrator of the cluster can \
                  apply this, or allow it with `pangolinctl settings cluster --org-invitations true`";
    let kind = ErrorKind::Refused(Box::new(Refusal::Forbidden(reason.to_owned())));
    Err(ManifestError { kind, ..invalid(path, reason) })
}

/// The roles whose people a document decides.
#[derive(Default)]
struct Decided {
    /// The roles that only the listed people keep.
    roles: BTreeSet<RoleId>,
    listed: Assignments,
    deleted: BTreeSet<RoleId>,
}

impl Planner<'_> {
    /// Adds the roles of the document and their people to the batch.
    pub(super) fn roles(&mut self) -> Result<()> {
        let manifest = self.manifest;
        // A site must never decide who has a role.
        let Some(entries) = manifest.roles.as_deref().filter(|_| manifest.of_site.is_none()) else {
            return Ok(());
        };
        let names: Vec<Names<'_>> = entries.iter().map(RoleEntry::names).collect();
        let ids = self.identify(Kind::Role, &names)?;
        let mut decided = Decided::default();
        for (role, id) in entries.iter().zip(&ids) {
            self.role(role, RoleId(*id))?;
            decided.roles.insert(RoleId(*id));
            for user in self.members_among(role) {
                decided.listed.entry(user).or_default().insert(RoleId(*id));
            }
        }
        // Resources can use neither the former name of a role, nor a role that is deleted.
        let described = decided.roles.clone();
        self.end_omitted_roles(&mut decided)?;
        let is_gone = |id: RoleId| described.contains(&id) || decided.deleted.contains(&id);
        self.resolver.ids.retain(|(kind, _), id| *kind != Kind::Role || !is_gone(RoleId(*id)));
        self.resolver.ids.extend(entries.iter().map(|role| (Kind::Role, role.name.clone())).zip(ids));
        self.assign(&decided)
    }

    fn role(&mut self, role: &RoleEntry, id: RoleId) -> Result<()> {
        let RoleEntry { entry, name, .. } = role;
        let org = &self.manifest.org;
        let before = self.state.get::<RoleSpec>(&Key::Role(id));
        if before.is_some_and(|old| old.administrators && old.name != *name) {
            let path = join(&entry.path, "renamed_from");
            return Err(invalid(&path, "the role of the administrators can't be renamed"));
        }
        // Applications get the roles of a user as a list with commas.
        if before.is_none_or(|old| old.name != *name) && (name.contains(',') || name.trim() != name) {
            let reason = "invalid name of a role: use no comma, and no space at its start or end";
            return Err(invalid(&entry.path, reason));
        }
        let administrators = match before {
            Some(old) => old.administrators,
            None => name == RoleSpec::ADMINISTRATORS && self.state.org_spec(org).is_none(),
        };
        let derived = json!({ "orgId": org, "name": name, "administrators": administrators });
        self.put_member(Key::Role(id), entry.clone(), derived)
    }

    /// Returns the people of an entry who are members. The warning is the same whether or not the others have an account.
    fn members_among(&mut self, role: &RoleEntry) -> Vec<UserId> {
        let manifest = self.manifest;
        if manifest.only_people.as_ref().is_some_and(BTreeSet::is_empty) {
            return Vec::new();
        }
        let org = &manifest.org;
        let mut members = Vec::new();
        let mut unknown = Vec::new();
        for email in &role.people {
            match self.state.user_with_email(email).filter(|user| user.memberships.contains_key(org)) {
                Some(user) => members.push(user.id),
                None => unknown.push(email.as_str()),
            }
        }
        if let Some(people) = describe_skipped(&unknown) {
            let path = join(&role.entry.path, "people");
            self.warnings.push(format!("{path}: org {org} has no member {people}"));
        }
        members
    }

    /// Finds the roles of the manifest that the document no longer contains. Those that must stay only leave the manifest.
    fn end_omitted_roles(&mut self, decided: &mut Decided) -> Result<()> {
        let providers = self.state.sign_in_methods().providers.values();
        let mapped: BTreeSet<RoleId> =
            providers.flat_map(|provider| &provider.roles).map(|mapped| mapped.role).collect();
        let members: Vec<_> = self.inventory.members(&self.manifest.name).collect();
        for (key, spec) in members {
            let (Key::Role(id), Some(role)) = (key, RoleSpec::of(spec)) else { continue };
            if decided.roles.contains(id) {
                continue;
            }
            let remaining = if role.administrators {
                "with its people, because an organisation needs it"
            } else if mapped.contains(id) {
                decided.roles.insert(*id);
                "for the people to whom an identity provider assigns it"
            } else {
                decided.deleted.insert(*id);
                continue;
            };
            self.warnings.push(format!("role {} leaves the manifest, but stays {remaining}", role.name));
            self.put(key.clone(), released(spec)?, "roles")?;
        }
        Ok(())
    }

    /// Changes the members whose roles differ from the document.
    fn assign(&mut self, decided: &Decided) -> Result<()> {
        let state = self.state;
        let manifest = self.manifest;
        let org = &manifest.org;
        let mut users =
            manifest.only_people.clone().unwrap_or_else(|| state.users().keys().copied().collect());
        users.retain(|user| state.user_spec(*user).is_some_and(|spec| spec.memberships.contains_key(org)));
        let temporary = temporary_roles(state, org, &users);
        for user in users {
            let Some(spec) = state.user_spec(user) else { continue };
            let current = held(state, org, user);
            let wanted = decided.listed.get(&user).unwrap_or(&NO_ROLES);
            let temporary = temporary.get(&user).unwrap_or(&NO_ROLES) & &decided.roles;
            self.warn_about_deadlines(spec, &temporary, current, wanted);
            let fixed = &temporary | &from_providers(state, user);
            let kept = current.iter().filter(|role| !decided.roles.contains(role) || fixed.contains(role));
            let mut roles: BTreeSet<RoleId> = kept.chain(wanted.difference(&temporary)).copied().collect();
            if roles != *current {
                check_right(state, self.resolver.principal, "roles")?;
                roles.retain(|role| !decided.deleted.contains(role));
                let mut spec = spec.clone();
                spec.memberships.insert(org.clone(), roles);
                self.batch.put(state, Key::User(user), &spec.into());
            } else if !temporary.is_empty() {
                // A role that the document has withdrawn must not return at the deadline. Only named objects are checked for that.
                self.batch.keep(state, Key::User(user));
            }
        }
        Ok(())
    }

    fn warn_about_deadlines(
        &mut self,
        user: &UserSpec,
        temporary: &BTreeSet<RoleId>,
        current: &BTreeSet<RoleId>,
        wanted: &BTreeSet<RoleId>,
    ) {
        for role in temporary.iter().filter(|role| current.contains(role) || wanted.contains(role)) {
            let verb = if current.contains(role) { "has" } else { "lacks" };
            self.warnings.push(format!(
                "{} {verb} the role {} until the deadline of a temporary change, which `pangolinctl pending` shows",
                user.email,
                shown_name(self.state, &Key::Role(*role))
            ));
        }
    }
}

/// Returns the users whose settings differ between two states.
fn changed_users<'a>(before: &'a ClusterState, after: &'a ClusterState) -> impl Iterator<Item = UserId> + 'a {
    before.spec_changes(after).filter_map(|change| match change.key {
        Key::User(id) => Some(*id),
        _ => None,
    })
}

/// Returns one edit for each person who gains or loses a role.
pub(super) fn people_edits(before: &ClusterState, after: &ClusterState, org: &Slug) -> EntryEdits {
    let mut edits = EntryEdits::new();
    for user in changed_users(before, after) {
        let email = shown_name(before, &Key::User(user));
        let new = held(after, org, user);
        for id in held(before, org, user).symmetric_difference(new) {
            let key = Key::Role(*id);
            let name = after.name_of(&key).unwrap_or_else(|| shown_name(before, &key));
            let edit = entry_edit("people", email.clone(), new.contains(id));
            edits.entry((Kind::Role, name)).or_default().push(edit);
        }
    }
    edits
}

/// Returns a warning if people lose their last role, but keep access as members.
pub(super) fn remaining_access(before: &ClusterState, after: &ClusterState, org: &Slug) -> Option<String> {
    let loses_last_role = |user: &UserId| {
        let roles = after.user_spec(*user).and_then(|spec| spec.memberships.get(org));
        roles.is_some_and(BTreeSet::is_empty) && !held(before, org, *user).is_empty()
    };
    let users = changed_users(before, after).filter(loses_last_role);
    let people = listed(users.map(|user| shown_name(after, &Key::User(user))))?;
    let open = after
        .resources_of(org)
        .filter(|resource| after.access_of(resource.id).admitted_users().is_some_and(|users| users.members));
    Some(format!(
        "these people have no role now, but stay members of org {org}: {people}. All members have access to {}",
        listed(open.map(|resource| &resource.host))?
    ))
}

/// Finds a caller who loses the right to administer. The judge can't, because it counts each user of a batch as named.
pub(super) fn lost_rights(
    before: &ClusterState,
    after: &ClusterState,
    org: &Slug,
    principal: &Principal,
) -> Option<Harm> {
    let administers = |state: &ClusterState| {
        Rights::of(state, &principal.actor).within(Some(org)) == Some(Right::Administer)
    };
    (administers(before) && !administers(after)).then(|| Harm {
        code: HarmCode::OwnRights,
        key: Key::Org(org.clone()),
        object: format!("org {org}"),
        text: format!("you lose the right to administer org {org}, so you can't revert this change yourself"),
    })
}
