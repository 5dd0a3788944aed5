//! The record of outages. The leader writes it, and every node keeps a copy.
//!
//! The leader adds what it observes each second. Times without any running node are added afterwards: each node remembers when
//! it was not running (`downtimes`), and reports that after its start.

mod downtimes;
mod exchange;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

pub use downtimes::DowntimeWatch;
pub use exchange::Exchange;
#[cfg(any(test, fuzzing))]
pub(crate) use exchange::fuzz;
use pangolin_api::LastCheck;
use pangolin_core::{
    Timestamp,
    explain::problems::{
        Situation,
        downtime::ClusterDowntimes,
        summary::{ApplicationState, Effects},
    },
    model::{
        problems::{ClusterProblem, ProblemKind},
        record::Resource,
        uptime::{Condition, Recorder, Recording},
    },
};
use pangolin_storage::{
    StorageError,
    history::{Periods, Table},
};
use parking_lot::Mutex;

use super::targets::{LIFETIME, TargetChecks};

/// How often the leader publishes a recording without new changes.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
/// Most changes in all recordings: 8 MB of memory. Above this, the oldest recordings are removed early.
const CHANGES_MAX: usize = 250_000;

/// The record of outages. Cheap to clone.
#[derive(Clone, Default)]
pub struct Uptime {
    recorder: Arc<Mutex<Recorder>>,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    /// By their start.
    recordings: BTreeMap<Timestamp, Arc<Recording>>,
    /// Recordings with an earlier start have expired.
    kept_from: Timestamp,
    /// Those that have changed since they were written to the disk.
    unsaved: BTreeSet<Timestamp>,
    /// The own recordings, until they are sent to the other nodes.
    unsent: BTreeMap<Timestamp, Arc<Recording>>,
}

impl Uptime {
    /// Records the condition of each application.
    pub(super) fn observe(&self, situation: &Situation, problems: &[ClusterProblem], checks: &TargetChecks) {
        let state = &situation.state;
        let now = situation.clock;
        let effects = Effects::of(problems).with_maintenance(state.in_maintenance(now));
        let observe = |resource: &Resource, check: LastCheck| {
            let (effect, causes) = effects.on(resource);
            let condition = match effect {
                ApplicationState::Fails => Condition::Down(causes[0].kind),
                ApplicationState::Disabled | ApplicationState::Maintenance => Condition::Off,
                _ if check.is_recent && effects.blocked().is_empty() => Condition::Up,
                _ => Condition::Unknown,
            };
            let since = match (condition, check.at) {
                (Condition::Down(ProblemKind::Application), Some(passed)) => {
                    probable_start(passed, causes[0].since, now)
                }
                _ => now,
            };
            (resource.id, condition, since)
        };
        let checked = state.resources().values().zip(checks.of_all_resources(state));
        let all: Vec<_> = checked.map(|(resource, check)| observe(resource, check)).collect();
        let mut recorder = self.recorder.lock();
        let recording = recorder.observe(now, &all);
        let is_current = |known: &Arc<Recording>| {
            known.size() == recording.size() && now.since(known.until) < PUBLISH_INTERVAL
        };
        if !all.is_empty() && !self.known.lock().recordings.get(&recording.start).is_some_and(is_current) {
            self.publish(recording.clone());
        }
    }

    /// Records the times in which no node was running.
    pub(super) fn add_downtimes(&self, situation: &Situation, downtimes: &ClusterDowntimes) {
        let is_known =
            |start, until| self.known.lock().recordings.get(&start).is_some_and(|known| known.until >= until);
        for recording in downtimes.recordings(situation, is_known) {
            self.publish(recording);
        }
    }

    fn publish(&self, recording: Recording) {
        let recording = Arc::new(recording);
        self.add([recording.clone()], false);
        self.known.lock().unsent.insert(recording.start, recording);
    }

    /// Adds recordings, unless longer versions of them are known.
    fn add(&self, new: impl IntoIterator<Item = Arc<Recording>>, are_saved: bool) {
        let Known { recordings, unsaved, kept_from, .. } = &mut *self.known.lock();
        for recording in new {
            if recordings.get(&recording.start).is_none_or(|known| known.until < recording.until) {
                unsaved.extend((!are_saved).then_some(recording.start));
                recordings.insert(recording.start, recording);
            }
        }
        let mut size: usize = recordings.values().map(|recording| recording.size()).sum();
        while let Some(oldest) = recordings.first_entry()
            && (size > CHANGES_MAX || oldest.key() < kept_from)
        {
            unsaved.remove(oldest.key());
            size -= oldest.remove().size();
        }
    }

    /// Returns all recordings, oldest first.
    #[must_use]
    pub fn recordings(&self) -> Vec<Arc<Recording>> {
        self.known.lock().recordings.values().cloned().collect()
    }

    /// Returns the recordings that overlap a period, oldest first.
    pub(super) fn recordings_between(&self, from: Timestamp, until: Timestamp) -> Vec<Arc<Recording>> {
        let known = self.known.lock();
        known
            .recordings
            .range(..=until)
            .map(|(_, one)| one)
            .filter(|one| one.until >= from)
            .cloned()
            .collect()
    }

    /// Forgets the recordings that have expired at this time.
    pub(super) fn expire(&self, now: Timestamp) {
        self.known.lock().kept_from = now - Table::Uptime.age_max();
        self.add([], true);
    }

    /// Adds the recordings on the disk.
    pub(super) fn load(&self, periods: &Periods) {
        let read = |at| {
            periods.get(Table::Uptime, at).unwrap_or_else(|error| {
                tracing::warn!(%error, "outages of applications are missing, unless another node has them");
                None
            })
        };
        let stored = periods.times(Table::Uptime).into_iter().filter_map(read);
        self.add(stored.collect::<Vec<_>>(), true);
    }

    /// Writes the recordings that have changed. Returns whether there were any.
    pub(super) fn save(&self, periods: &Periods) -> Result<bool, StorageError> {
        let unsaved = std::mem::take(&mut self.known.lock().unsaved);
        for recording in self.recordings().iter().filter(|recording| unsaved.contains(&recording.start)) {
            periods
                .put(Table::Uptime, recording.start, recording)
                .inspect_err(|_| self.known.lock().unsaved.extend(&unsaved))?;
        }
        Ok(!unsaved.is_empty())
    }
}

/// An application has stopped at any time between its last passed check, and the start of the first probe that has failed.
fn probable_start(passed: Timestamp, failed: Option<Timestamp>, now: Timestamp) -> Timestamp {
    let failed = failed.unwrap_or(now).max(passed).max(now - LIFETIME).min(now);
    let unknown = failed.since(passed);
    if unknown < LIFETIME { failed - unknown / 2 } else { failed }
}

#[test]
fn an_outage_starts_between_the_last_success_and_the_first_failure() {
    let at = |second: u64| Timestamp(second * 1000);
    for (what, passed, failed, expected) in [
        ("refused", 970, Some(1000), 985),
        ("the probe has waited for 20 seconds", 950, Some(980), 965),
        ("a health check", 990, None, 995),
        ("no recent check", 100, Some(998), 998),
        ("a visitor was served since the failure", 996, Some(990), 996),
    ] {
        assert_eq!(probable_start(at(passed), failed.map(at), at(1000)), at(expected), "{what}");
    }
}
