//! What a report needs to know about each change. These facts are small, and serve the reports of all applications.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{grant::HeldGrant, terms::Terms};
use crate::values::{HostName, ResourceId, Revision, RoleId, Slug, Timestamp, UserId};

/// The new version of an object. `None`: it no longer exists.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Fact {
    Application(ResourceId, Option<Application>),
    Person(UserId, Option<Person>),
    Role(RoleId, Role),
    /// A share link or an access token, with its ID and its creator.
    Key(ResourceId, String, Option<HeldGrant>, Option<UserId>),
    /// A device, with its ID.
    Device(UserId, String, Option<HeldGrant>),
    /// All admitted networks of an application.
    Admissions(ResourceId, Vec<HeldGrant>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) org: Slug,
    pub(super) org_created_at: Option<Timestamp>,
    pub(super) names: Vec<HostName>,
    pub(super) terms: Terms,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Person {
    pub(super) email: String,
    pub(super) is_administrator: bool,
    pub(super) is_suspended: bool,
    /// The only organisation in which an unconfirmed account counts.
    pub(super) only_org: Option<Slug>,
    pub(super) memberships: BTreeMap<Slug, Vec<RoleId>>,
}

impl Person {
    /// Organisations don't learn who administers the cluster.
    pub(super) fn is_known_to(&self, org: &Slug) -> bool {
        !self.is_administrator || self.memberships.contains_key(org)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) name: String,
    pub(super) is_for_administrators: bool,
}

/// The author of a change. The name of a person depends on the reader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Author {
    Person(UserId),
    ApiKey { name: String, owner: Option<UserId> },
    Other(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Trigger {
    /// The log begins, or continues after a gap. The facts describe the whole state.
    Start,
    /// A command, or the deadline of the change with this revision.
    Change { author: Author, revision: Revision, message: Option<String> },
    /// Only the time has changed.
    Time,
}

/// The facts of one moment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) at: Timestamp,
    pub(super) trigger: Trigger,
    pub(super) facts: Vec<Fact>,
}

/// The facts of a part of the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AccessFacts(pub(super) Vec<Step>);

impl AccessFacts {
    /// Adds a step. The time of one without facts only matters at the end, before a gap, and before a reset of the time.
    pub(super) fn push(&mut self, step: Step) {
        let continues = !matches!(step.trigger, Trigger::Start);
        let is_redundant = |last: &Step| matches!(last.trigger, Trigger::Time) && last.at <= step.at;
        // The step before an omitted one can be later than it, if that one has reset the time.
        let has_reset = matches!(&self.0[..], [.., earlier, last] if earlier.at > last.at);
        if continues && !has_reset && self.0.len() > 1 && self.0.last().is_some_and(is_redundant) {
            self.0.pop();
        }
        self.0.push(step);
    }
}
