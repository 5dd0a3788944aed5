//! The applications that a change of people affects, from feature level 8 on.
//!
//! Only the states before and after a change know which roles opened an application at that time. So the decision stores it, with
//! the application as the subject, and a search for that application finds it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Changes, Record as _};
use crate::{
    model::{
        Key, Spec, UserSpec, UsersSpec,
        decision::{Change, ChangeKind, GrantChange, GrantKind, PersonAccess, Subject},
    },
    state::ClusterState,
    values::{ResourceId, RoleId, Slug, UserId, feature},
};

/// Most pairs of a person and an application for one command. Their number is a product, so it needs a limit of its own.
const PAIRS_MAX: usize = 100_000;
/// Most people in one change, so that its size is limited.
const PEOPLE_PER_CHANGE: usize = 32;

/// What a person has, and an application can accept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grant {
    ClusterAdministrator,
    OrgAdministrator(Slug),
    Member(Slug),
    Role(RoleId),
    Listed(UserId),
}

/// The people who have got or lost each grant.
type Holders = BTreeMap<Grant, Vec<PersonAccess>>;

/// Returns the grants of a person. A suspended person has none.
fn grants_of(state: &ClusterState, id: UserId) -> BTreeMap<Grant, GrantKind> {
    let mut grants = BTreeMap::new();
    let Some(user) = state.get::<UserSpec>(&Key::User(id)).filter(|user| !user.suspended) else {
        return grants;
    };
    grants.insert(Grant::Listed(id), GrantKind::Listed);
    if user.administrator {
        grants.insert(Grant::ClusterAdministrator, GrantKind::ClusterAdministrator);
    }
    for (org, roles) in user.memberships.iter().filter(|(org, _)| user.counts_in(org)) {
        grants.insert(Grant::Member(org.clone()), GrantKind::Member);
        for role in roles.iter().filter_map(|role| state.roles().get(role)) {
            let grant =
                if role.administrators { Grant::OrgAdministrator(org.clone()) } else { Grant::Role(role.id) };
            grants.insert(grant, GrantKind::Role(role.name.clone()));
        }
    }
    grants
}

/// Returns the grants that open an application.
fn accepted(org: &Slug, sign_in: &UsersSpec) -> Vec<Grant> {
    let mut grants = vec![Grant::ClusterAdministrator, Grant::OrgAdministrator(org.clone())];
    grants.extend(sign_in.members.then(|| Grant::Member(org.clone())));
    grants.extend(sign_in.roles.iter().copied().map(Grant::Role));
    grants.extend(sign_in.users.iter().copied().map(Grant::Listed));
    grants
}

fn sign_in_of(spec: Option<&Spec>) -> Option<(&Slug, &UsersSpec)> {
    let Spec::Resource(resource) = spec? else { return None };
    Some((&resource.org_id, resource.access.sign_in.as_ref()?))
}

impl ClusterState {
    /// Updates the index of grants, before a resource gets these settings.
    pub(in crate::state) fn index_grants(&mut self, id: ResourceId, spec: Option<&Spec>) {
        let old = sign_in_of(self.derived.specs.get(&Key::Resource(id)));
        let new = sign_in_of(spec);
        if old == new {
            return;
        }
        for grant in old.into_iter().flat_map(|(org, sign_in)| accepted(org, sign_in)) {
            self.derived.accepted_grants.remove(&(grant, id));
        }
        for grant in new.into_iter().flat_map(|(org, sign_in)| accepted(org, sign_in)) {
            self.derived.accepted_grants.insert((grant, id));
        }
    }

    fn opened_by(&self, grant: &Grant) -> impl Iterator<Item = ResourceId> {
        let all = (grant.clone(), ResourceId(0))..=(grant.clone(), ResourceId(u64::MAX));
        self.derived.accepted_grants.range(all).map(|(_, id)| *id)
    }
}

impl Changes<'_> {
    pub(super) fn grants(&mut self) {
        let before = self.before;
        let after = self.after;
        if before.feature_level < feature::EIGHTH {
            return;
        }
        let (lost, gained) = self.changed_grants();
        let mut affected: BTreeMap<ResourceId, Vec<&PersonAccess>> = BTreeMap::new();
        let mut room = PAIRS_MAX;
        for (state, holders) in [(before, &lost), (after, &gained)] {
            for (grant, people) in holders {
                for id in state.opened_by(grant).take(room) {
                    let some = &people[..people.len().min(room)];
                    affected.entry(id).or_default().extend(some);
                    room -= some.len();
                }
            }
        }
        let mut listed_orgs: BTreeSet<Slug> =
            self.found.first.iter().filter_map(|change| change.subject.org.clone()).collect();
        for (id, people) in affected {
            // The creation or deletion of an application says everything about it.
            let Some(resource) = after.resources().get(&id).filter(|_| before.resources().contains_key(&id))
            else {
                continue;
            };
            let (of_cluster, of_org): (Vec<PersonAccess>, Vec<PersonAccess>) = people
                .into_iter()
                .cloned()
                .partition(|person| person.grant == GrantKind::ClusterAdministrator);
            // An organisation must not learn who administers the cluster.
            for (org, people) in [(Some(&resource.org), of_org), (None, of_cluster)] {
                for some in people.chunks(PEOPLE_PER_CHANGE) {
                    let subject = Subject { org: org.cloned(), ..resource.subject(after) };
                    let is_first_of_org = org.is_some_and(|org| listed_orgs.insert(org.clone()));
                    if is_first_of_org && self.found.is_full() {
                        self.push_beyond_limit(subject, some);
                    } else {
                        self.push(subject, ChangeKind::Access(some.to_vec()));
                    }
                }
            }
        }
    }

    /// Lists one of these people although the decision is full. An organisation can only be warned about omitted changes if the
    /// decision shows that it is affected.
    fn push_beyond_limit(&mut self, subject: Subject, people: &[PersonAccess]) {
        let Some((first, others)) = people.split_first() else { return };
        self.found.first.push(Change { subject, what: ChangeKind::Access(vec![first.clone()]) });
        self.found.more = self.found.more.saturating_add(u32::from(!others.is_empty()));
    }

    /// Returns the grants that people have lost, and those that they have got.
    fn changed_grants(&self) -> (Holders, Holders) {
        let before = self.before;
        let after = self.after;
        let user = |key: &Key| if let Key::User(id) = key { Some(*id) } else { None };
        let users: BTreeSet<UserId> =
            before.spec_changes(after).filter_map(|change| user(change.key)).collect();
        let mut lost = Holders::new();
        let mut gained = Holders::new();
        for id in users {
            let old = before.get::<UserSpec>(&Key::User(id));
            let new = after.get::<UserSpec>(&Key::User(id));
            let Some(email) = new.or(old).map(|user| &user.email) else { continue };
            let person = |grant: &GrantKind, change| PersonAccess {
                email: email.clone(),
                grant: grant.clone(),
                change,
            };
            let had = grants_of(before, id);
            let has = grants_of(after, id);
            for (grant, kind) in had.iter().filter(|(grant, _)| !has.contains_key(*grant)) {
                let change = match (new, grant) {
                    (None, _) => GrantChange::PersonDeleted,
                    (Some(new), _) if new.suspended => GrantChange::Suspended,
                    (_, Grant::Role(role)) if !after.roles().contains_key(role) => GrantChange::RoleDeleted,
                    _ => GrantChange::Lost,
                };
                lost.entry(grant.clone()).or_default().push(person(kind, change));
            }
            for (grant, kind) in has.iter().filter(|(grant, _)| !had.contains_key(*grant)) {
                let change = match (old, grant) {
                    // The settings of the application show that it lists a new person.
                    (None, Grant::Listed(_)) => continue,
                    (Some(old), _) if old.suspended => GrantChange::Resumed,
                    _ => GrantChange::Gained,
                };
                gained.entry(grant.clone()).or_default().push(person(kind, change));
            }
        }
        (lost, gained)
    }
}
