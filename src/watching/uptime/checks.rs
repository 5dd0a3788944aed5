//! The last check of each target, and when its next probe is due. A check is a probe, a health check, or a served request.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use pangolin_api::LastCheck;
use pangolin_core::{
    ClusterState, ResourceId, Revision, TargetId, Timestamp,
    model::{
        Key, Spec, TargetSpec, Watch,
        record::{Method, Target},
    },
};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::node::clock;

/// Time between two probes of a watched target.
const INTERVAL: Duration = Duration::from_secs(30);
/// How long a check counts.
pub(super) const LIFETIME: Duration = Duration::from_secs(90);
/// Pause after a probe that has failed, or had no result because the site is offline.
const RETRY: Duration = Duration::from_secs(4);
/// Time in which the edges and the connector learn about a new target.
const SETUP: Duration = Duration::from_millis(500);
/// Requests and health checks renew a passed check only at this age, so that nodes exchange little.
const RENEW_AFTER: Duration = Duration::from_secs(10);

type TargetKey = (ResourceId, TargetId);

/// The result of a check, for other nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct CheckResult {
    target: TargetKey,
    /// The time on the wall clock. `None`: it has failed.
    passed_at: Option<Timestamp>,
    age: Duration,
}

/// The last check of a target. Later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LastResult {
    at: Timestamp,
    has_passed: bool,
}

/// What is known about a target with its current settings. Only `passed_at` is on the wall clock.
struct Entry {
    spec: Arc<TargetSpec>,
    /// The last revision that this node has seen without the settings, and when it found them. Earlier results don't count.
    since: (Revision, Timestamp),
    result: Option<LastResult>,
    passed_at: Option<Timestamp>,
    /// The earliest time of this node's next probe.
    not_before: Timestamp,
    /// Whether it was created or changed while this node ran.
    is_new: bool,
    /// Whether a page has shown it since the last result.
    is_requested: bool,
}

impl Entry {
    fn has_passed_within(&self, time: Duration, now: Timestamp) -> bool {
        self.result.is_some_and(|LastResult { at, has_passed }| has_passed && now.since(at) < time)
    }

    /// `is_on`: the cluster watches targets. `is_watcher`: this node does it.
    fn is_due(&self, now: Timestamp, is_on: bool, is_watcher: bool) -> bool {
        let TargetSpec { method, health_check, watch, .. } = &*self.spec;
        // Some servers ban clients that only connect, so TCP is tried once.
        let is_web = *method != Method::Tcp;
        let is_untried = self.result.is_none();
        let is_wanted = match watch {
            _ if health_check.is_some() || *method == Method::Udp => false,
            Watch::Never => false,
            Watch::Always => is_watcher,
            Watch::Auto if is_on && is_web => is_watcher,
            Watch::Auto if self.is_requested => is_web || is_untried,
            Watch::Auto => is_on && is_watcher && self.is_new && is_untried,
        };
        let has_waited =
            |LastResult { at, has_passed }| now.since(at) >= if has_passed { INTERVAL } else { RETRY };
        is_wanted && now >= self.not_before && self.result.is_none_or(has_waited)
    }

    fn set(&mut self, result: &CheckResult, now: Timestamp) {
        self.result = self
            .result
            .max(Some(LastResult { at: now - result.age, has_passed: result.passed_at.is_some() }));
        // After a wrong date, the previous time can be in the future.
        self.passed_at = self.passed_at.filter(|at| *at <= clock::now() + LIFETIME).max(result.passed_at);
        self.is_requested = false;
    }
}

#[derive(Default)]
struct Table {
    revision: Revision,
    /// The enabled targets of enabled resources.
    entries: BTreeMap<TargetKey, Entry>,
    unsent: Vec<CheckResult>,
}

impl Table {
    fn update(&mut self, state: &ClusterState) {
        if state.revision() <= self.revision {
            return;
        }
        let mut former = std::mem::take(&mut self.entries);
        let now = clock::steady();
        let is_new = self.revision != Revision::default();
        let before = std::mem::replace(&mut self.revision, state.revision());
        let entries = state.targets().values().filter_map(|target| {
            let key = (target.resource, target.id);
            state.resources().get(&key.0).filter(|resource| resource.enabled && target.enabled)?;
            let Spec::Target(spec) = state.spec(&Key::Target(target.id))? else { return None };
            let entry = former.remove(&key).filter(|entry| entry.spec == *spec).unwrap_or_else(|| Entry {
                spec: spec.clone(),
                since: (before, now),
                result: None,
                passed_at: None,
                not_before: now + SETUP,
                is_new,
                is_requested: false,
            });
            Some((key, entry))
        });
        self.entries = entries.collect();
    }
}

fn targets_of(resource: ResourceId) -> RangeInclusive<TargetKey> {
    (resource, TargetId(0))..=(resource, TargetId(u64::MAX))
}

/// The checks of all targets. Cheap to clone.
#[derive(Clone, Default)]
pub struct TargetChecks(Arc<Mutex<Table>>);

impl TargetChecks {
    /// An update reads all targets. So a large cluster has one only when probes are planned or results arrive.
    fn table(&self, state: &ClusterState) -> MutexGuard<'_, Table> {
        let mut table = self.0.lock();
        if !state.is_large() {
            table.update(state);
        }
        table
    }

    /// Returns the last passed check of a resource. One that only redirects needs none.
    #[must_use]
    pub fn of_resource(&self, state: &ClusterState, resource: ResourceId) -> LastCheck {
        let table = self.table(state);
        let now = clock::steady();
        let entries = table.entries.range(targets_of(resource));
        let best = entries.map(|(_, entry)| (entry.has_passed_within(LIFETIME, now), entry.passed_at)).max();
        let (is_recent, at) =
            best.unwrap_or_else(|| (!state.targets_of(resource).any(|target| target.enabled), None));
        LastCheck { at, is_recent }
    }

    /// Returns the time of a target's last check, if it has passed and still counts.
    #[must_use]
    pub fn of_target(&self, state: &ClusterState, target: &Target) -> Option<Timestamp> {
        let table = self.table(state);
        table
            .entries
            .get(&(target.resource, target.id))
            .filter(|entry| entry.has_passed_within(LIFETIME, clock::steady()))?
            .passed_at
    }

    /// Asks for probes of the targets of a resource that are not watched.
    pub fn request(&self, resource: ResourceId) {
        let now = clock::steady();
        for (_, entry) in self.0.lock().entries.range_mut(targets_of(resource)) {
            entry.is_requested = !entry.has_passed_within(INTERVAL, now);
        }
    }

    /// Returns at most `limit` targets that this node must probe now: new ones, then those that have waited longest.
    pub fn due(&self, state: &ClusterState, is_watcher: bool, limit: usize) -> Vec<TargetId> {
        let mut table = self.0.lock();
        let now = clock::steady();
        table.update(state);
        let is_on = state.cluster_spec().is_some_and(|spec| spec.watch_targets);
        let mut due: Vec<_> =
            table.entries.iter_mut().filter(|(_, entry)| entry.is_due(now, is_on, is_watcher)).collect();
        due.sort_unstable_by_key(|(_, entry)| (entry.not_before > entry.since.1 + SETUP, entry.not_before));
        due.truncate(limit);
        due.iter_mut().for_each(|(_, entry)| entry.not_before = now + RETRY);
        due.into_iter().map(|((_, id), _)| *id).collect()
    }

    /// Records the result of a probe with these settings.
    pub fn note_probe(&self, state: &ClusterState, id: TargetId, spec: &TargetSpec, has_passed: bool) {
        let mut table = self.table(state);
        let target = (spec.resource_id, id);
        if table.entries.get(&target).is_none_or(|entry| *entry.spec != *spec) {
            table.update(state);
        }
        if let Some(entry) = table.entries.get_mut(&target).filter(|entry| *entry.spec == *spec) {
            let result = CheckResult { target, passed_at: has_passed.then(clock::now), age: Duration::ZERO };
            entry.set(&result, clock::steady());
            table.unsent.push(result);
        }
    }

    /// Renews the checks of targets that work without a probe. `age` returns the time since that was last seen.
    pub fn renew(&self, age: impl Fn(TargetId, &TargetSpec) -> Option<Duration>) {
        let Table { entries, unsent, .. } = &mut *self.0.lock();
        let now = clock::steady();
        for (target, entry) in
            entries.iter_mut().filter(|(_, entry)| !entry.has_passed_within(RENEW_AFTER, now))
        {
            let known = entry.result.map_or(entry.since.1, |result| result.at);
            if let Some(age) = age(target.1, &entry.spec).filter(|age| now - *age > known) {
                let result = CheckResult { target: *target, passed_at: Some(clock::now() - age), age };
                entry.set(&result, now);
                unsent.push(result);
            }
        }
    }

    /// Returns this node's new results.
    pub(super) fn take_unsent(&self) -> (Revision, Vec<CheckResult>) {
        let Table { revision, entries, unsent } = &mut *self.0.lock();
        unsent.retain(|result| entries.get(&result.target).is_some_and(|entry| entry.result.is_some()));
        (*revision, std::mem::take(unsent))
    }

    /// Returns all passed checks that still count.
    pub(super) fn recent(&self) -> (Revision, Vec<CheckResult>) {
        let table = self.0.lock();
        let now = clock::steady();
        let passed = table.entries.iter().filter(|(_, entry)| entry.has_passed_within(LIFETIME, now));
        let results = passed.filter_map(|(target, entry)| {
            Some(CheckResult {
                target: *target,
                passed_at: entry.passed_at,
                age: now.since(entry.result?.at),
            })
        });
        (table.revision, results.collect())
    }

    /// Adds the results of a node that had this revision.
    pub(super) fn receive(&self, state: &ClusterState, revision: Revision, results: Vec<CheckResult>) {
        let mut table = self.0.lock();
        let now = clock::steady();
        if table.revision < revision {
            table.update(state);
        }
        for result in results {
            if let Some(entry) =
                table.entries.get_mut(&result.target).filter(|entry| entry.since.0 < revision)
            {
                entry.set(&result, now);
            }
        }
    }
}

#[test]
fn only_wanted_probes_are_due() {
    use {
        Method::{Http, Tcp, Udp},
        Watch::{Always, Auto, Never},
    };
    // The last result has its age in seconds.
    for (method, watch, facts, result, expected) in [
        (Http, Auto, "on watcher", None, true),
        (Http, Auto, "on watcher", Some((29, true)), false),
        (Http, Auto, "on watcher", Some((30, true)), true),
        (Http, Auto, "on watcher", Some((4, false)), true),
        (Http, Auto, "on requested", None, false),
        (Http, Auto, "watcher new", None, false),
        (Http, Auto, "requested", Some((30, true)), true),
        (Http, Never, "on watcher new requested", None, false),
        (Tcp, Auto, "on watcher", None, false),
        (Tcp, Auto, "on watcher new", None, true),
        (Tcp, Auto, "on watcher new requested", Some((99, true)), false),
        (Tcp, Always, "watcher", Some((30, true)), true),
        (Udp, Always, "on watcher new", None, false),
    ] {
        let now = Timestamp(1_000_000);
        let entry = Entry {
            spec: Arc::new(TargetSpec {
                method,
                watch,
                ..TargetSpec::new(ResourceId(1), Default::default(), String::new(), 80)
            }),
            since: Default::default(),
            result: result
                .map(|(age, has_passed)| LastResult { at: now - Duration::from_secs(age), has_passed }),
            passed_at: None,
            not_before: now,
            is_new: facts.contains("new"),
            is_requested: facts.contains("requested"),
        };
        assert_eq!(
            entry.is_due(now, facts.contains("on"), facts.contains("watcher")),
            expected,
            "{method:?} {watch:?} {facts} {result:?}"
        );
    }
}
