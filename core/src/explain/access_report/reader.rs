//! Reads the facts of a report from successive states. It only looks at what a command has changed.

use std::collections::BTreeSet;

use super::{
    ApplicationIdentity,
    facts::{AccessFacts, Application, Author, Fact, Person, Role, Step, Trigger},
    grant::{AccessGrant, GrantKind, HeldGrant},
    terms::Terms,
};
use crate::{
    edit::revert::deadline::{closed_at, overdue},
    model::{
        Actor, Body, Command, Key, Spec, UserSpec,
        access::{AccessKey, AccessKeyKind, Grant, device_id},
        record::Resource,
    },
    state::{ClusterState, changes::differences},
    values::{ResourceId, Timestamp},
};

const DEADLINE: &str = "the end of a temporary change";

/// Returns a state as nodes serve it at a time, before they have applied the next command.
#[must_use]
pub fn served_at(state: &ClusterState, at: Timestamp) -> ClusterState {
    let is_overdue = state.history().next_deadline().is_some_and(|deadline| deadline <= at);
    if is_overdue { closed_at(state, at) } else { state.clone() }
}

/// Follows the states of a log.
#[derive(Debug)]
pub struct FactReader {
    /// The only application of interest, because the terms of thousands take a second.
    only: Option<ApplicationIdentity>,
    applied: ClusterState,
    /// The state that the facts so far describe.
    served: ClusterState,
    facts: AccessFacts,
}

impl FactReader {
    /// Reads the changes after a state, for all applications.
    #[must_use]
    pub fn after(state: &ClusterState) -> Self {
        let served = served_at(state, state.time());
        Self { only: None, applied: state.clone(), served, facts: AccessFacts::default() }
    }

    pub(super) fn only_for(self, application: ApplicationIdentity) -> Self {
        Self { only: Some(application), ..self }
    }

    /// Adds the state after a command. Without a command, it is the first state after a gap in the log.
    pub fn add(&mut self, state: &ClusterState, command: Option<&Command>) {
        let at = state.time();
        match command {
            Some(_) => self.pass_time(at),
            None => self.served = ClusterState::default(),
        }
        let facts = self.compare(served_at(state, at), at);
        let trigger = match command {
            None => Trigger::Start,
            Some(_) if facts.is_empty() => Trigger::Time,
            Some(command) => Trigger::Change {
                author: author(command, &self.applied),
                revision: state.revision(),
                message: command.cause.message.clone(),
            },
        };
        self.facts.push(Step { at, trigger, facts });
        self.applied = state.clone();
    }

    /// Returns the facts since the previous call.
    pub fn take(&mut self) -> AccessFacts {
        std::mem::take(&mut self.facts)
    }

    /// Follows the deadlines that pass before the next command. Nodes withdraw that access before the log says so.
    pub(super) fn pass_time(&mut self, to: Timestamp) {
        let mut passing: Vec<_> =
            overdue(&self.applied, to).iter().map(|it| (it.until, it.revision)).collect();
        passing.retain(|(until, _)| *until > self.applied.time());
        passing.dedup_by_key(|(until, _)| *until);
        for (at, revision) in passing {
            let facts = self.compare(closed_at(&self.applied, at), at);
            let author = Author::Other(DEADLINE.to_owned());
            self.facts.push(Step { at, trigger: Trigger::Change { author, revision, message: None }, facts });
        }
    }

    /// Returns what differs from the previous state.
    fn compare(&mut self, after: ClusterState, at: Timestamp) -> Vec<Fact> {
        let before = std::mem::replace(&mut self.served, after);
        let after = &self.served;
        let mut facts = Vec::new();
        let mut resources = BTreeSet::new();
        if before.feature_level() != after.feature_level() {
            resources.extend(after.resources().keys().copied());
        }
        for change in before.spec_changes(after) {
            match (change.key, change.after.or(change.before)) {
                (Key::Resource(id), _) => _ = resources.insert(*id),
                (_, Some(Spec::Target(target))) => _ = resources.insert(target.resource_id),
                (Key::Org(org), _) => resources.extend(after.resources_of(org).map(|resource| resource.id)),
                (Key::User(id), _) => facts.push(Fact::Person(*id, after.user_spec(*id).map(person))),
                (Key::Role(id), _) => facts.extend(after.roles().get(id).map(|role| {
                    Fact::Role(
                        *id,
                        Role { name: role.name.clone(), is_for_administrators: role.administrators },
                    )
                })),
                _ => {}
            }
        }
        let is_of_interest = |id: &ResourceId| {
            self.only.as_ref().is_none_or(|only| only.might_be(&before, *id) || only.might_be(after, *id))
        };
        for id in resources.into_iter().filter(is_of_interest) {
            match (before.resources().get(&id), after.resources().get(&id)) {
                (Some(old), Some(new))
                    if old.names().eq(new.names()) && !Terms::might_differ(&before, after, new) => {}
                (_, new) => facts.push(Fact::Application(id, new.map(|new| application(after, new)))),
            }
        }
        facts.extend(
            keys(&before, after).chain(devices(&before, after)).chain(admissions(&before, after, at)),
        );
        facts
    }
}

fn application(state: &ClusterState, resource: &Resource) -> Application {
    Application {
        org: resource.org.clone(),
        org_created_at: state.orgs().get(&resource.org).map(|org| org.created_at),
        names: resource.names().cloned().collect(),
        terms: Terms::of(state, resource),
    }
}

fn person(user: &UserSpec) -> Person {
    let memberships =
        user.memberships.iter().map(|(org, roles)| (org.clone(), roles.iter().copied().collect()));
    Person {
        email: user.email.clone(),
        is_administrator: user.administrator,
        is_suspended: user.suspended,
        only_org: user.only_org.clone(),
        memberships: memberships.collect(),
    }
}

/// A link whose uses are spent stays a grant, because the browsers that have used it keep their access.
fn keys<'a>(before: &'a ClusterState, after: &'a ClusterState) -> impl Iterator<Item = Fact> + 'a {
    differences(&before.accesses().keys, &after.accesses().keys).filter_map(move |change| {
        let id = change.key;
        let grant = |key: &AccessKey| {
            let kind = if key.kind == AccessKeyKind::Link { GrantKind::Link } else { GrantKind::Token };
            HeldGrant { expires: key.until, ..AccessGrant::new(kind).with_id(id).named(&key.name).into() }
        };
        let origin = after.authentication.grants.origins.get(&Grant::AccessKey(id.clone()));
        let resource = change.new.or(change.old)?.resource;
        Some(Fact::Key(resource, id.clone(), change.new.map(grant), origin.and_then(|origin| origin.user)))
    })
}

fn devices<'a>(before: &'a ClusterState, after: &'a ClusterState) -> impl Iterator<Item = Fact> + 'a {
    differences(&before.devices().issued, &after.devices().issued).filter_map(|change| {
        let id = device_id(change.key);
        let held = change.new.map(|device| HeldGrant {
            expires: Some(device.until),
            ..AccessGrant::new(GrantKind::Device).with_id(&id).named(&device.name).into()
        });
        Some(Fact::Device(change.new.or(change.old)?.user, id, held))
    })
}

/// An admission also ends with its session and with the access of its person, so each one is compared.
fn admissions(before: &ClusterState, after: &ClusterState, at: Timestamp) -> Vec<Fact> {
    let networks = |state: &ClusterState, id: ResourceId| -> Vec<HeldGrant> {
        let admitted = state.resources().get(&id).into_iter().flat_map(|it| state.admissions_to(it, at));
        let grant = |network| AccessGrant::new(GrantKind::Network).of(network);
        admitted
            .map(|it| HeldGrant { grant: grant(it.network), version: it.user.0, expires: Some(it.until) })
            .collect()
    };
    let all = before.vpn().admissions.keys().chain(after.vpn().admissions.keys());
    let resources: BTreeSet<ResourceId> = all.map(|(id, ..)| *id).collect();
    let current = resources.into_iter().map(|id| (id, networks(after, id)));
    current
        .filter(|(id, new)| *new != networks(before, *id))
        .map(|(id, new)| Fact::Admissions(id, new))
        .collect()
}

fn author(command: &Command, before: &ClusterState) -> Author {
    let actor = &command.cause.actor;
    match actor {
        Actor::User(user) => Author::Person(*user),
        Actor::ApiKey(id) => {
            let name = before.api_keys().get(id).map_or(id, |key| &key.name).clone();
            Author::ApiKey { name, owner: before.person_of(actor) }
        }
        Actor::Connector(site) => Author::Other(
            before
                .sites()
                .get(site)
                .map_or_else(|| actor.to_string(), |site| format!("site {}", site.nice_id)),
        ),
        Actor::Operator(_) => Author::Other(actor.to_string()),
        Actor::Leader(_) if matches!(command.body, Body::Deadline(_)) => Author::Other(DEADLINE.to_owned()),
        Actor::Leader(_) | Actor::Node(_) => Author::Other("the cluster".to_owned()),
    }
}
