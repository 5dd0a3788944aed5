//! The latest facts, and the grants of one application that follow from them.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ApplicationIdentity,
    facts::{Application, Author, Fact, Person, Role},
    grant::{AccessGrant, GrantKind, HeldGrant},
    periods::Source,
    terms::{Audience, Terms},
};
use crate::{
    model::Actor,
    values::{ResourceId, RoleId, UserId},
};

#[derive(Debug)]
struct KnownKey {
    grant: HeldGrant,
    creator: Option<UserId>,
}

/// Everything that can decide who holds a grant of an application.
#[derive(Debug)]
pub(super) struct Holders {
    application: ApplicationIdentity,
    /// Whether the reader can learn who administers the cluster.
    names_administrators: bool,
    /// The resource that has the application's name, and the one with its ID.
    by_name: Option<(ResourceId, Terms)>,
    by_id: Option<(ResourceId, Terms)>,
    people: BTreeMap<UserId, Person>,
    roles: BTreeMap<RoleId, Role>,
    devices: BTreeMap<UserId, BTreeMap<String, HeldGrant>>,
    /// Of all resources, because each can get the name later.
    keys: BTreeMap<ResourceId, BTreeMap<String, KnownKey>>,
    admissions: BTreeMap<ResourceId, Vec<HeldGrant>>,
}

impl Holders {
    pub(super) fn new(application: ApplicationIdentity, names_administrators: bool) -> Self {
        let (people, roles, devices, keys, admissions) = Default::default();
        Self {
            application,
            names_administrators,
            by_name: None,
            by_id: None,
            people,
            roles,
            devices,
            keys,
            admissions,
        }
    }

    pub(super) fn application(&self) -> &ApplicationIdentity {
        &self.application
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.application.clone(), self.names_administrators);
    }

    fn resource(&self) -> Option<(ResourceId, &Terms)> {
        self.by_name.as_ref().or(self.by_id.as_ref()).map(|(id, terms)| (*id, terms))
    }

    fn audience(&self) -> Option<&Audience> {
        self.resource()?.1.audience.as_ref()
    }

    /// Returns the resource whose links and tokens work.
    fn keys_of(&self) -> Option<ResourceId> {
        self.resource().filter(|(_, terms)| terms.accepts_keys).map(|(id, _)| id)
    }

    fn accepts_devices(&self) -> bool {
        self.resource().is_some_and(|(_, terms)| terms.accepts_devices)
    }

    /// Notes a fact, and adds the sources whose grants might differ now.
    pub(super) fn note(&mut self, fact: Fact, changed: &mut BTreeSet<Source>) {
        match fact {
            Fact::Application(id, application) => self.note_application(id, application, changed),
            Fact::Person(id, person) => {
                match person {
                    Some(person) => _ = self.people.insert(id, person),
                    // A deleted person can still be the author of this change.
                    None => _ = self.people.entry(id).and_modify(|person| person.is_suspended = true),
                }
                changed.insert(Source::User(id));
            }
            Fact::Role(id, role) => {
                self.roles.insert(id, role);
                if self.audience().is_some_and(|audience| audience.roles.contains(&id)) {
                    changed.extend(self.people.keys().copied().map(Source::User));
                }
            }
            Fact::Key(resource, id, grant, creator) => {
                if self.keys_of() == Some(resource) {
                    changed.insert(Source::Key(id.clone()));
                }
                let keys = self.keys.entry(resource).or_default();
                match grant {
                    Some(grant) => _ = keys.insert(id, KnownKey { grant, creator }),
                    None => _ = keys.remove(&id),
                }
            }
            Fact::Device(user, id, grant) => {
                let devices = self.devices.entry(user).or_default();
                match grant {
                    Some(grant) => _ = devices.insert(id, grant),
                    None => _ = devices.remove(&id),
                }
                changed.insert(Source::User(user));
            }
            Fact::Admissions(resource, networks) => {
                self.admissions.insert(resource, networks);
                changed.insert(Source::Admissions);
            }
        }
    }

    fn note_application(
        &mut self,
        id: ResourceId,
        application: Option<Application>,
        changed: &mut BTreeSet<Source>,
    ) {
        let ApplicationIdentity { id: own_id, host, org, org_created_at } = &self.application;
        let application = application.filter(|it| it.org == *org && it.org_created_at == *org_created_at);
        let has_name = application.as_ref().is_some_and(|it| it.names.contains(host));
        let had_name = self.by_name.as_ref().is_some_and(|(known, _)| *known == id);
        let has_id = id == *own_id;
        if !(has_name || had_name || has_id) {
            return;
        }
        let former_audience = self.audience().cloned();
        let former_devices = self.accepts_devices();
        let former_keys = self.keys_of();
        let resource = application.map(|it| (id, it.terms));
        if has_name || had_name {
            self.by_name = if has_name { resource.clone() } else { None };
        }
        if has_id {
            self.by_id = resource;
        }
        changed.extend([Source::Settings, Source::Admissions]);
        if self.audience() != former_audience.as_ref() || self.accepts_devices() != former_devices {
            changed.extend(self.people.keys().copied().map(Source::User));
        }
        if self.keys_of() != former_keys {
            let keys = [former_keys, self.keys_of()].into_iter().filter_map(|id| self.keys.get(&id?));
            changed.extend(keys.flat_map(BTreeMap::keys).cloned().map(Source::Key));
        }
    }

    fn key(&self, id: &str) -> Option<&KnownKey> {
        self.keys.get(&self.keys_of()?)?.get(id)
    }

    pub(super) fn grants(&self, source: &Source) -> Vec<HeldGrant> {
        let Some((resource, terms)) = self.resource() else { return Vec::new() };
        match source {
            Source::Settings => {
                let mut grants = terms.own.clone();
                if !self.names_administrators {
                    grants.extend(
                        terms.audience.as_ref().map(|it| HeldGrant::from(it.grant(GrantKind::Administrator))),
                    );
                }
                grants
            }
            Source::Admissions => self.admissions.get(&resource).cloned().unwrap_or_default(),
            Source::Key(id) => Vec::from_iter(self.key(id).map(|key| key.grant.clone())),
            Source::User(id) => match self.people.get(id) {
                Some(person) if !person.is_suspended => self.grants_of(*id, person, terms),
                _ => Vec::new(),
            },
        }
    }

    /// Returns each reason for which the application admits a person.
    fn grants_of(&self, id: UserId, person: &Person, terms: &Terms) -> Vec<HeldGrant> {
        let org = &self.application.org;
        let counts = person.only_org.as_ref().is_none_or(|only| only == org);
        let roles = person.memberships.get(org).filter(|_| counts);
        let is_listed =
            counts && terms.audience.as_ref().is_some_and(|audience| audience.users.contains(&id));
        let mut grants: Vec<AccessGrant> = Vec::new();
        if let Some(audience) = &terms.audience {
            for role_id in roles.into_iter().flatten() {
                let Some(role) = self.roles.get(role_id) else { continue };
                if role.is_for_administrators || audience.roles.contains(role_id) {
                    grants.push(audience.grant(GrantKind::Role).with_id(role_id).named(&role.name));
                }
            }
            let others = [
                (GrantKind::Administrator, person.is_administrator && self.names_administrators),
                (GrantKind::Member, audience.admits_members && roles.is_some()),
                (GrantKind::Person, is_listed),
            ];
            grants.extend(
                others.into_iter().filter(|(_, applies)| *applies).map(|(kind, _)| audience.grant(kind)),
            );
        }
        let mut held: Vec<HeldGrant> = grants.into_iter().map(HeldGrant::from).collect();
        let is_insider = roles.is_some() || is_listed || person.is_administrator;
        if terms.accepts_devices && is_insider && (self.names_administrators || person.is_known_to(org)) {
            held.extend(self.devices.get(&id).into_iter().flat_map(BTreeMap::values).cloned());
        }
        for one in &mut held {
            one.grant.who = Some(person.email.clone());
        }
        held
    }

    /// Returns the address of a person whom the application's organisation knows. It must not learn the next one of a former member.
    pub(super) fn address(&self, id: UserId) -> Option<&str> {
        let person = self.people.get(&id)?;
        let is_listed = self.audience().is_some_and(|audience| audience.users.contains(&id));
        let is_known =
            self.names_administrators || is_listed || person.memberships.contains_key(&self.application.org);
        is_known.then_some(person.email.as_str())
    }

    /// Returns the creator of a link or a token, which the state knows also if it is older than the log.
    pub(super) fn creator(&self, source: &Source) -> Option<String> {
        let Source::Key(id) = source else { return None };
        Some(self.name(self.key(id)?.creator?))
    }

    pub(super) fn author(&self, author: &Author) -> String {
        match author {
            Author::Person(id) => self.name(*id),
            Author::ApiKey { name, owner: Some(owner) } => {
                format!("API key {name:?} of {}", self.name(*owner))
            }
            Author::ApiKey { name, owner: None } => format!("API key {name:?}"),
            Author::Other(text) => text.clone(),
        }
    }

    fn name(&self, id: UserId) -> String {
        match self.people.get(&id) {
            Some(person) if self.names_administrators || person.is_known_to(&self.application.org) => {
                person.email.clone()
            }
            Some(_) => "an administrator of the cluster".to_owned(),
            None => Actor::User(id).to_string(),
        }
    }
}
