//! When targets were last checked, and the record of outages. The leader writes the record, and every node keeps a copy.

mod checks;
mod exchange;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

pub use checks::TargetChecks;
pub use exchange::Exchange;
#[cfg(any(test, fuzzing))]
pub(crate) use exchange::fuzz;
use pangolin_core::{
    Timestamp,
    explain::problems::{
        Situation,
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

use crate::node::clock;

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
    /// Those that have changed since they were written to the disk.
    unsaved: BTreeSet<Timestamp>,
    /// The own recording, until it is sent to the other nodes.
    unsent: Option<Arc<Recording>>,
}

impl Uptime {
    /// Records the condition of each application.
    pub(super) fn observe(&self, situation: &Situation, problems: &[ClusterProblem], checks: &TargetChecks) {
        let state = &situation.state;
        let now = situation.clock;
        let effects = Effects::of(problems).with_maintenance(state.in_maintenance(now));
        let observe = |resource: &Resource| {
            let check = checks.of_resource(state, resource.id);
            let condition = match effects.on(resource) {
                (ApplicationState::Fails, causes) => Condition::Down(causes[0].kind),
                (ApplicationState::Disabled | ApplicationState::Maintenance, _) => Condition::Off,
                _ if check.is_recent && effects.blocked().is_empty() => Condition::Up,
                _ => Condition::Unknown,
            };
            // An application has stopped at any time since its last check.
            let age = check
                .at
                .filter(|_| condition == Condition::Down(ProblemKind::Application))
                .map(|at| now.since(at));
            (resource.id, condition, now - age.filter(|age| *age < checks::LIFETIME).unwrap_or_default() / 2)
        };
        let all: Vec<_> = state.resources().values().map(observe).collect();
        let mut recorder = self.recorder.lock();
        let recording = recorder.observe(now, &all);
        let is_current = |known: &Arc<Recording>| {
            known.size() == recording.size() && now.since(known.until) < PUBLISH_INTERVAL
        };
        if !all.is_empty() && !self.known.lock().recordings.get(&recording.start).is_some_and(is_current) {
            let recording = Arc::new(recording.clone());
            self.add([recording.clone()], false);
            self.known.lock().unsent = Some(recording);
        }
    }

    /// Adds recordings, unless longer versions of them are known.
    fn add(&self, new: impl IntoIterator<Item = Arc<Recording>>, are_saved: bool) {
        let Known { recordings, unsaved, .. } = &mut *self.known.lock();
        for recording in new {
            if recordings.get(&recording.start).is_none_or(|known| known.until < recording.until) {
                unsaved.extend((!are_saved).then_some(recording.start));
                recordings.insert(recording.start, recording);
            }
        }
        let mut size: usize = recordings.values().map(|recording| recording.size()).sum();
        while let Some(oldest) = recordings.first_entry()
            && (size > CHANGES_MAX || clock::now().since(*oldest.key()) > Table::Uptime.age_max())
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

    /// Adds the recordings on the disk.
    pub(super) fn load(&self, periods: &Periods) {
        let stored = periods.times(Table::Uptime).into_iter().filter_map(|at| periods.get(Table::Uptime, at));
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
