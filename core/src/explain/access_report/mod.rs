//! Answers "who could open this application, and when?" from the log. Decision 0080 has the reasons.
//!
//! A node replays its archive, and passes each state to an [`AccessRecorder`]. `terms` reads the grants from a state, and `periods`
//! notes when they begin and end. The recorder only looks at what a command has changed, so that the cost of a report follows the
//! number of commands, and not their product with the number of people. Between two commands, a deadline can withdraw access: nodes
//! then serve the state without it, and so does the recorder.

mod grant;
mod periods;
mod terms;

use std::{collections::BTreeSet, ops::RangeInclusive};

use imbl::ordmap::DiffItem;

pub use self::grant::{AccessGrant, Authorship, GrantKind, GrantPeriod};
use self::{
    grant::HeldGrant,
    periods::{Periods, Source},
    terms::{Audience, Terms, admitted_networks, device_grant, key_grant},
};
use crate::{
    edit::revert::deadline::{closed_at, overdue},
    model::{
        Actor, Command, Key,
        access::Grant,
        record::{Digest, Resource},
    },
    state::ClusterState,
    values::{HostName, ResourceId, Revision, Slug, Timestamp, UserId},
};

/// Most rows of a report. They need about 30 MB as JSON.
pub const PERIODS_MAX: usize = 100_000;

/// A report would have more than [`PERIODS_MAX`] rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the report has more than {PERIODS_MAX} rows: choose a shorter period")]
pub struct TooManyPeriods;

/// Finds an application in earlier states.
#[derive(Clone, Debug)]
pub struct ApplicationIdentity {
    id: ResourceId,
    host: HostName,
    org: Slug,
    /// An earlier organisation with the same name can have belonged to other people.
    org_created_at: Option<Timestamp>,
}

impl ApplicationIdentity {
    /// Describes a resource of this state.
    #[must_use]
    pub fn of(state: &ClusterState, resource: &Resource) -> Self {
        let org = resource.org.clone();
        let org_created_at = state.orgs().get(&org).map(|org| org.created_at);
        Self { id: resource.id, host: resource.host.clone(), org, org_created_at }
    }

    /// Returns the resource that had its name, because that is what visitors opened. Otherwise, it might have had another name.
    #[must_use]
    pub fn find<'a>(&self, state: &'a ClusterState) -> Option<&'a Resource> {
        let org_created_at = state.orgs().get(&self.org).map(|org| org.created_at);
        let mut candidates = state.resource_at(&self.host).into_iter().chain(state.resources().get(&self.id));
        candidates.find(|resource| resource.org == self.org && org_created_at == self.org_created_at)
    }
}

/// Returns a state as nodes serve it at a time, before they have applied the next command.
#[must_use]
pub fn served_at(state: &ClusterState, at: Timestamp) -> ClusterState {
    let is_overdue = state.history().next_deadline().is_some_and(|deadline| deadline <= at);
    if is_overdue { closed_at(state, at) } else { state.clone() }
}

/// Why the recorder looks at another state.
#[derive(Clone, Copy)]
enum Trigger<'a> {
    /// It is the first one, or the first after a gap.
    Start,
    Command(&'a Command),
    /// The deadline of the change with this revision has passed.
    Deadline(Revision),
}

/// Collects the periods of the grants of one application.
#[derive(Debug)]
pub struct AccessRecorder {
    application: ApplicationIdentity,
    start: Option<Timestamp>,
    end: Timestamp,
    /// Organisations don't learn who administers the cluster.
    names_administrators: bool,
    /// The latest state. None before the first one.
    applied: Option<ClusterState>,
    /// The state whose grants `periods` has.
    served: ClusterState,
    audience: Option<Audience>,
    keys_of: Option<ResourceId>,
    devices_of: Option<ResourceId>,
    periods: Periods,
}

impl AccessRecorder {
    /// Begins a report. Without a start, it begins with the first state that it receives.
    #[must_use]
    pub fn new(
        application: ApplicationIdentity,
        start: Option<Timestamp>,
        end: Timestamp,
        names_administrators: bool,
    ) -> Self {
        Self {
            application,
            periods: Periods::since(start.unwrap_or_default()),
            start,
            end,
            names_administrators,
            applied: None,
            served: ClusterState::default(),
            audience: None,
            keys_of: None,
            devices_of: None,
        }
    }

    /// Returns the period of the report.
    #[must_use]
    pub fn period(&self) -> RangeInclusive<Timestamp> {
        self.start.unwrap_or_default()..=self.end
    }

    /// Adds the state after a command. Without a command, it is the first state, or the first after a gap in the log.
    ///
    /// # Errors
    /// The report has become too long.
    pub fn add(&mut self, state: &ClusterState, command: Option<&Command>) -> Result<(), TooManyPeriods> {
        let at = state.time();
        if command.is_some() {
            self.pass_time(at);
        } else {
            self.skip_to(at);
        }
        self.observe(served_at(state, at), at, command.map_or(Trigger::Start, Trigger::Command));
        self.applied = Some(state.clone());
        if self.periods.ended_count() > PERIODS_MAX { Err(TooManyPeriods) } else { Ok(()) }
    }

    /// Returns the periods, sorted by holder and time. The latest state counts until the end of the report.
    #[must_use]
    pub fn finish(mut self) -> Vec<GrantPeriod> {
        let end = self.end;
        if self.applied.as_ref().is_some_and(|state| state.time() < end) {
            self.pass_time(end);
        }
        self.periods.until(end)
    }

    fn skip_to(&mut self, at: Timestamp) {
        match &self.applied {
            Some(last) => self.periods.add_gap(last.time(), at),
            None => {
                let existed_since = self.application.org_created_at.unwrap_or_default();
                if let Some(start) =
                    self.start.map(|start| start.max(existed_since)).filter(|start| *start < at)
                {
                    self.periods.add_gap(start, at);
                }
            }
        }
        self.served = ClusterState::default();
        self.audience = None;
        self.keys_of = None;
        self.devices_of = None;
    }

    /// Follows the deadlines that pass before the next command.
    fn pass_time(&mut self, to: Timestamp) {
        let Some(state) = self.applied.take() else { return };
        if to < state.time() {
            self.periods.reset_time(to);
        }
        let mut passing = overdue(&state, to);
        passing.retain(|deadline| deadline.until > state.time());
        passing.dedup_by_key(|deadline| deadline.until);
        for deadline in passing {
            self.observe(
                closed_at(&state, deadline.until),
                deadline.until,
                Trigger::Deadline(deadline.revision),
            );
        }
        self.applied = Some(state);
    }

    /// Compares a state with the previous one.
    fn observe(&mut self, after: ClusterState, at: Timestamp, trigger: Trigger<'_>) {
        let before = std::mem::replace(&mut self.served, after.clone());
        let resource = self.application.find(&after);
        let is_replaced = self.application.find(&before).map(|it| it.id) != resource.map(|it| it.id);
        let mut grants = Vec::new();
        let mut has_other_audience = false;
        let former_keys = self.keys_of;
        let had_devices = self.devices_of.is_some();
        let has_other_terms =
            is_replaced || resource.is_some_and(|resource| Terms::might_differ(&before, &after, resource));
        if has_other_terms {
            let Terms { audience, keys_of, devices_of, mut own } =
                resource.map(|it| Terms::of(&after, it)).unwrap_or_default();
            if !self.names_administrators {
                own.extend(audience.iter().map(|audience| HeldGrant::from(audience.administrators())));
            }
            grants.push((Source::Settings, own));
            has_other_audience = audience != self.audience;
            self.audience = audience;
            self.keys_of = keys_of;
            self.devices_of = devices_of;
        }
        if had_devices || self.devices_of.is_some() {
            for key in changed_devices(&before, &after, has_other_terms) {
                let held = self.devices_of.and_then(|resource| device_grant(&after, resource, &key));
                let user =
                    after.devices().issued.get(&key).and_then(|device| after.users().get(&device.user));
                let is_named = self.names_administrators
                    || user.is_some_and(|user| user.is_known_to(Some(&self.application.org)));
                grants.push((Source::Device(key), Vec::from_iter(held.filter(|_| is_named))));
            }
        }
        let users = self.changed_users(&before, &after, has_other_audience);
        grants.extend(users.into_iter().map(|user| (Source::User(user), self.grants_of(&after, user))));
        grants.push((
            Source::Admissions,
            resource.map(|it| admitted_networks(&after, it, at)).unwrap_or_default(),
        ));
        let readable = (!self.names_administrators).then_some(&self.application.org);
        let change = || match trigger {
            Trigger::Start => None,
            Trigger::Command(command) => Some(authorship(command, &before, &after, readable)),
            Trigger::Deadline(revision) => Some(Authorship {
                author: "the end of a temporary change".to_owned(),
                revision: Some(revision),
                message: None,
            }),
        };
        for (source, held) in grants {
            self.periods.set(source, held, at, &change);
        }
        for id in self.changed_keys(&before, &after, former_keys) {
            let key = after.accesses().keys.get(&id).filter(|key| Some(key.resource) == self.keys_of);
            let held = Vec::from_iter(key.map(|key| key_grant(&id, key)));
            // The state knows who has created a key that is older than the log.
            let creator = || {
                let user = after.authentication.grants.origins.get(&Grant::AccessKey(id.clone()))?.user?;
                let author = person(user, &before, &after, readable);
                Some(Authorship { author, revision: None, message: None })
            };
            let is_older = matches!(trigger, Trigger::Start);
            self.periods.set(Source::Key(id.clone()), held, at, if is_older { &creator } else { &change });
        }
    }

    fn changed_users(
        &self,
        before: &ClusterState,
        after: &ClusterState,
        has_other_audience: bool,
    ) -> BTreeSet<UserId> {
        let mut users = BTreeSet::new();
        if self.audience.is_none() && !has_other_audience {
            return users;
        }
        let mut is_everyone = has_other_audience;
        if !is_everyone {
            for change in before.spec_changes(after) {
                match change.key {
                    Key::User(user) => _ = users.insert(*user),
                    Key::Role(role) => {
                        is_everyone |= self.audience.iter().any(|it| it.listed.roles.contains(role))
                    }
                    _ => {}
                }
            }
        }
        if is_everyone {
            users.extend(before.users().keys().chain(after.users().keys()));
        }
        users
    }

    fn grants_of(&self, state: &ClusterState, user: UserId) -> Vec<HeldGrant> {
        let (Some(audience), Some(user)) = (&self.audience, state.users().get(&user)) else {
            return Vec::new();
        };
        let grants = audience.grants_of(state, &self.application.org, user).into_iter();
        let shown =
            grants.filter(|grant| self.names_administrators || grant.kind != GrantKind::Administrator);
        shown.map(HeldGrant::from).collect()
    }

    fn changed_keys(
        &self,
        before: &ClusterState,
        after: &ClusterState,
        former: Option<ResourceId>,
    ) -> Vec<String> {
        let keys = &after.accesses().keys;
        if former != self.keys_of {
            let open = self.periods.open_sources().filter_map(|source| match source {
                Source::Key(id) => Some(id),
                _ => None,
            });
            let own = keys.iter().filter(|(_, key)| Some(key.resource) == self.keys_of).map(|(id, _)| id);
            return open.chain(own).cloned().collect();
        }
        let changed = before.accesses().keys.diff(keys).map(|item| match item {
            DiffItem::Add(id, key) | DiffItem::Remove(id, key) | DiffItem::Update { new: (id, key), .. } => {
                (id, key)
            }
        });
        changed.filter(|(_, key)| Some(key.resource) == former).map(|(id, _)| id.clone()).collect()
    }
}

/// Returns the keys of the devices that might have gained or lost access.
fn changed_devices(before: &ClusterState, after: &ClusterState, is_every_one: bool) -> BTreeSet<Digest> {
    let issued = &after.devices().issued;
    if is_every_one || before.devices().revoked != after.devices().revoked {
        return before.devices().issued.keys().chain(issued.keys()).copied().collect();
    }
    let changed = before.devices().issued.diff(issued).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => *key,
    });
    let mut keys: BTreeSet<Digest> = changed.collect();
    for change in before.spec_changes(after) {
        if let Key::User(user) = change.key {
            keys.extend(after.authentication.devices_of(*user).map(|(key, _)| *key));
        }
    }
    keys
}

/// Names the author of a command. `org` is the reader, unless that can read the whole cluster.
fn authorship(
    command: &Command,
    before: &ClusterState,
    after: &ClusterState,
    org: Option<&Slug>,
) -> Authorship {
    let actor = &command.cause.actor;
    let author = match actor {
        Actor::User(user) => person(*user, before, after, org),
        Actor::ApiKey(id) => {
            let name = before.api_keys().get(id).map_or(id, |key| &key.name);
            match before.person_of(actor) {
                Some(owner) => format!("API key {name:?} of {}", person(owner, before, after, org)),
                None => format!("API key {name:?}"),
            }
        }
        Actor::Connector(site) => match before.sites().get(site) {
            Some(site) => format!("site {}", site.nice_id),
            None => actor.to_string(),
        },
        Actor::Operator(_) => actor.to_string(),
        Actor::Leader(_) | Actor::Node(_) => "the cluster".to_owned(),
    };
    Authorship { author, revision: Some(after.revision()), message: command.cause.message.clone() }
}

fn person(id: UserId, before: &ClusterState, after: &ClusterState, org: Option<&Slug>) -> String {
    match before.users().get(&id).or_else(|| after.users().get(&id)) {
        Some(user) if org.is_none() || user.is_known_to(org) => user.email.clone(),
        Some(_) => "an administrator of the cluster".to_owned(),
        None => Actor::User(id).to_string(),
    }
}
