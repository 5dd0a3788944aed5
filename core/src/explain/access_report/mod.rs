//! Answers "who could open this application, and when?" from the log. Decision 0080 has the reasons.
//!
//! ```text
//! states -> reader -> facts -> holders -> grants -> periods
//! ```
//!
//! A node replays its archive, and a [`FactReader`] notes what each command has changed about applications (`terms`), people and
//! credentials. Replaying is slow, so nodes keep these [`AccessFacts`] in files. An [`AccessRecorder`] takes facts, or states for
//! the part of the log that has none yet. `holders` derives the grants of its application, and `periods` notes when they begin and end.

mod facts;
mod grant;
mod holders;
mod periods;
mod reader;
mod terms;

use std::{collections::BTreeSet, ops::RangeInclusive};

pub use self::{
    facts::AccessFacts,
    grant::{AccessGrant, Authorship, GrantKind, GrantPeriod},
    reader::{FactReader, served_at},
};
use self::{
    facts::{Step, Trigger},
    holders::Holders,
    periods::{Periods, Source},
};
use crate::{
    model::{Command, record::Resource},
    state::ClusterState,
    values::{HostName, ResourceId, Slug, Timestamp},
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

    fn might_be(&self, state: &ClusterState, id: ResourceId) -> bool {
        id == self.id || state.resource_at(&self.host).is_some_and(|resource| resource.id == id)
    }
}

/// Collects the periods of the grants of one application.
#[derive(Debug)]
pub struct AccessRecorder {
    start: Option<Timestamp>,
    end: Timestamp,
    /// The time of the latest step. None before the first one.
    time: Option<Timestamp>,
    /// None while the recorder receives stored facts.
    reader: Option<Box<FactReader>>,
    holders: Holders,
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
        let holders = Holders::new(application, names_administrators);
        Self {
            start,
            end,
            time: None,
            reader: None,
            holders,
            periods: Periods::since(start.unwrap_or_default()),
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
        let mut reader = self.reader.take().unwrap_or_else(|| self.reader_after(state));
        reader.add(state, command);
        self.add_facts(reader.take())?;
        self.reader = Some(reader);
        Ok(())
    }

    /// Adds the facts that follow what it has received. Call [`Self::resume`] before the next state.
    ///
    /// # Errors
    /// The report has become too long.
    pub fn add_facts(&mut self, facts: AccessFacts) -> Result<(), TooManyPeriods> {
        self.reader = None;
        for step in facts.0 {
            self.record(step);
            if self.periods.ended_count() > PERIODS_MAX {
                return Err(TooManyPeriods);
            }
        }
        Ok(())
    }

    /// Continues with states, after the one at which the facts have ended.
    pub fn resume(&mut self, state: &ClusterState) {
        self.reader = Some(self.reader_after(state));
    }

    fn reader_after(&self, state: &ClusterState) -> Box<FactReader> {
        Box::new(FactReader::after(state).only_for(self.holders.application().clone()))
    }

    /// Returns the periods, sorted by holder and time. The latest state counts until the end of the report.
    #[must_use]
    pub fn finish(mut self) -> Vec<GrantPeriod> {
        if let Some(mut reader) = self.reader.take() {
            reader.pass_time(self.end);
            for step in reader.take().0 {
                self.record(step);
            }
        }
        self.periods.until(self.end)
    }

    fn record(&mut self, Step { at, trigger, facts }: Step) {
        match (self.time.replace(at), &trigger) {
            (Some(last), Trigger::Start) => {
                self.periods.add_gap(last, at);
                self.holders.clear();
            }
            (Some(last), _) if at < last => self.periods.reset_time(at),
            (Some(_), _) => {}
            (None, _) => {
                let existed_since = self.holders.application().org_created_at.unwrap_or_default();
                if let Some(start) =
                    self.start.map(|start| start.max(existed_since)).filter(|start| *start < at)
                {
                    self.periods.add_gap(start, at);
                }
            }
        }
        let mut changed = BTreeSet::new();
        for fact in facts {
            self.holders.note(fact, &mut changed);
        }
        let holders = &self.holders;
        for source in changed {
            if let Source::User(user) = source
                && let Some(address) = holders.address(user)
            {
                self.periods.note_address(user, address);
            }
            let authorship = || match &trigger {
                Trigger::Change { author, revision, message } => Some(Authorship {
                    author: holders.author(author),
                    revision: Some(*revision),
                    message: message.clone(),
                }),
                Trigger::Start | Trigger::Time => {
                    Some(Authorship { author: holders.creator(&source)?, revision: None, message: None })
                }
            };
            self.periods.set(source.clone(), holders.grants(&source), at, &authorship);
        }
    }
}
