//! The last check and the running probe of each target. A check is a probe, a health check, or a served request.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_api::LastCheck;
use pangolin_core::{
    ClusterState, ResourceId, Revision, SiteId, TargetId, Timestamp,
    model::{Key, Spec, TargetSpec, record::Target},
};
use pangolin_edge::SLOW_AFTER;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::schedule::{
    Entry, FailedRequest, LIFETIME, LastResult, Measurement, OwnProbe, RETRY, SETUP, TIMEOUT_PAUSE, Watching,
};
use crate::node::clock;

/// Requests and health checks renew a passed check only at this age, so that nodes exchange little.
const RENEW_AFTER: Duration = Duration::from_secs(10);
/// A page that shows a target causes no probe if a check has passed within this time.
const SHOWN_AGE_MAX: Duration = Duration::from_secs(30);

type TargetKey = (ResourceId, TargetId);

/// The result of a check, for other nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct CheckResult {
    target: TargetKey,
    /// The time on the wall clock. `None`: it has failed.
    passed_at: Option<Timestamp>,
    age: Duration,
}

/// A probe that has found a target slow, or no longer slow, for other nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ResponseTime {
    target: TargetKey,
    slow: Option<Duration>,
    age: Duration,
}

/// What a node passes on to the others.
#[derive(Default)]
pub(crate) struct SharedResults {
    /// The state whose targets were checked.
    pub(crate) revision: Revision,
    pub(crate) results: Vec<CheckResult>,
    pub(crate) response_times: Vec<ResponseTime>,
}

/// How a probe has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum ProbeEnd {
    /// With a response after this time.
    Passed(Duration),
    Failed,
    TimedOut,
    /// Without a response, while the target has served visitors.
    Outweighed,
}

/// A probe that the table knows as running, until `end` is dropped.
pub(super) struct StartedProbe {
    pub(super) spec: Arc<TargetSpec>,
    pub(super) patience: Duration,
    pub(super) end: watch::Sender<()>,
}

fn store(entry: &mut Entry, result: &CheckResult, now: Timestamp) {
    let received = LastResult { at: now - result.age, has_passed: result.passed_at.is_some() };
    entry.result = entry.result.max(Some(received));
    // After a wrong date, the previous time can be in the future.
    entry.passed_at = entry.passed_at.filter(|at| *at <= clock::now() + LIFETIME).max(result.passed_at);
    entry.is_requested = false;
}

/// Stores that a target has worked so long ago, unless a later result is known. Returns the result for other nodes.
fn add_pass(entry: &mut Entry, target: TargetKey, age: Duration) -> Option<CheckResult> {
    let now = clock::steady();
    let known = entry.result.map_or(entry.since, |result| result.at);
    let result =
        (now - age > known).then(|| CheckResult { target, passed_at: Some(clock::now() - age), age })?;
    store(entry, &result, now);
    Some(result)
}

#[derive(Default)]
struct Table {
    /// The state of the last update.
    state: ClusterState,
    /// The enabled targets of enabled resources.
    entries: BTreeMap<TargetKey, Entry>,
    /// Those of them with a health check.
    health_checked: Vec<TargetKey>,
    unsent: SharedResults,
}

impl Table {
    fn update(&mut self, state: &ClusterState) {
        let before = self.state.revision();
        if state.revision() <= before {
            return;
        }
        let former_state = std::mem::replace(&mut self.state, state.clone());
        // Most revisions of a large cluster are about sites, nodes and problems.
        if !former_state
            .spec_changes(state)
            .any(|change| matches!(change.key, Key::Resource(_) | Key::Target(_)))
        {
            return;
        }
        let mut former = std::mem::take(&mut self.entries);
        let now = clock::steady();
        let entries = state.targets().values().filter_map(|target| {
            let key = (target.resource, target.id);
            state.resources().get(&key.0).filter(|resource| resource.enabled && target.enabled)?;
            let Spec::Target(spec) = state.spec(&Key::Target(target.id))? else { return None };
            let unchanged = former.remove(&key).filter(|entry| entry.spec == *spec);
            Some((key, unchanged.unwrap_or_else(|| Entry::new(spec.clone(), before, now))))
        });
        self.entries = entries.collect();
        let checked = self.entries.iter().filter(|(_, entry)| entry.spec.health_check.is_some());
        self.health_checked = checked.map(|(key, _)| *key).collect();
    }

    /// Returns the entry of a target, if it has these settings.
    fn entry(&mut self, state: &ClusterState, id: TargetId, spec: &TargetSpec) -> Option<&mut Entry> {
        let key = (spec.resource_id, id);
        if self.entries.get(&key).is_none_or(|entry| *entry.spec != *spec) {
            self.update(state);
        }
        self.entries.get_mut(&key).filter(|entry| *entry.spec == *spec)
    }

    /// Returns the entry that a target would keep in an update, which reads all targets.
    fn kept(&self, state: &ClusterState, target: &Target) -> Option<&Entry> {
        state.resources().get(&target.resource).filter(|resource| resource.enabled && target.enabled)?;
        let spec = state.target_spec(target.id)?;
        self.entries.get(&(target.resource, target.id)).filter(|entry| *entry.spec == *spec)
    }

    fn current(&mut self, state: &ClusterState, id: TargetId) -> Option<&mut Entry> {
        self.entry(state, id, state.target_spec(id)?)
    }
}

fn targets_of(resource: ResourceId) -> RangeInclusive<TargetKey> {
    (resource, TargetId(0))..=(resource, TargetId(u64::MAX))
}

fn last_check(entry: &Entry, now: Timestamp) -> LastCheck {
    LastCheck {
        at: entry.passed_at,
        is_recent: entry.has_passed_within(LIFETIME, now),
        slow: entry.slow(now),
    }
}

/// Combines the checks of a resource's targets.
fn resource_check<'a>(
    state: &ClusterState,
    resource: ResourceId,
    entries: impl Iterator<Item = &'a Entry>,
    now: Timestamp,
) -> LastCheck {
    let combine = |first: LastCheck, second: LastCheck| {
        let best = std::cmp::max_by_key(first, second, |check| (check.is_recent, check.at));
        LastCheck { slow: first.slow.max(second.slow), ..best }
    };
    entries.map(|entry| last_check(entry, now)).reduce(combine).unwrap_or_else(|| LastCheck {
        is_recent: !state.targets_of(resource).any(|target| target.enabled),
        ..LastCheck::default()
    })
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

    /// Returns the last passed check of a resource, and its slowest target. A resource that only redirects needs no check.
    #[must_use]
    pub fn of_resource(&self, state: &ClusterState, resource: ResourceId) -> LastCheck {
        let table = self.0.lock();
        let entries = state.targets_of(resource).filter_map(|target| table.kept(state, target));
        resource_check(state, resource, entries, clock::steady())
    }

    /// The same for all resources, sorted by ID. It reads the table once, without a search for each resource.
    pub(crate) fn of_all_resources(&self, state: &ClusterState) -> Vec<LastCheck> {
        let table = self.table(state);
        let now = clock::steady();
        let mut entries = table.entries.iter().peekable();
        let mut checks = Vec::with_capacity(state.resources().len());
        for id in state.resources().keys().copied() {
            // The table can still have the targets of deleted resources.
            while entries.next_if(|(key, _)| key.0 < id).is_some() {}
            let own = std::iter::from_fn(|| entries.next_if(|(key, _)| key.0 == id));
            checks.push(resource_check(state, id, own.map(|(_, entry)| entry), now));
        }
        checks
    }

    /// Returns a target's last check, if it has passed and still counts.
    #[must_use]
    pub fn of_target(&self, state: &ClusterState, target: &Target) -> Option<LastCheck> {
        let table = self.0.lock();
        let entry = table.kept(state, target)?;
        Some(last_check(entry, clock::steady())).filter(|check| check.is_recent)
    }

    /// Returns whether this node is probing a target of a resource that is not known to work.
    #[must_use]
    pub fn awaits_probe(&self, resource: ResourceId) -> bool {
        let now = clock::steady();
        let is_open = |entry: &Entry| entry.running().is_some() && !entry.has_passed_within(LIFETIME, now);
        self.0.lock().entries.range(targets_of(resource)).any(|(_, entry)| is_open(entry))
    }

    /// Asks for probes of the targets of a resource that are not watched.
    pub fn request(&self, state: &ClusterState, resource: ResourceId) {
        let mut table = self.0.lock();
        let now = clock::steady();
        // A new or changed target has no entry until an update.
        let is_enabled = state.resources().get(&resource).is_some_and(|resource| resource.enabled);
        if is_enabled
            && state.targets_of(resource).any(|target| target.enabled && table.kept(state, target).is_none())
        {
            table.update(state);
        }
        for (_, entry) in table.entries.range_mut(targets_of(resource)) {
            entry.is_requested = !entry.has_passed_within(SHOWN_AGE_MAX, now);
        }
    }

    /// Returns at most `limit` targets whose regular probes are due: new ones, then those that have waited longest. The probes
    /// in `offline` sites are postponed, because they would have no result.
    pub(super) fn due(
        &self,
        state: &ClusterState,
        is_watcher: bool,
        offline: &BTreeSet<SiteId>,
        limit: usize,
    ) -> Vec<TargetId> {
        let mut table = self.0.lock();
        let now = clock::steady();
        table.update(state);
        let watching =
            Watching { is_on: state.cluster_spec().is_some_and(|spec| spec.watch_targets), is_watcher };
        let mut due = Vec::new();
        for (key, entry) in &mut table.entries {
            entry.free_ended_probe();
            if !entry.is_due(now, watching) {
                continue;
            }
            if offline.contains(&entry.spec.site_id) {
                entry.not_before = now + RETRY;
            } else {
                due.push((key, entry));
            }
        }
        due.sort_unstable_by_key(|(_, entry)| (entry.not_before > entry.since + SETUP, entry.not_before));
        due.truncate(limit);
        due.iter_mut().for_each(|(_, entry)| entry.not_before = now + RETRY);
        due.into_iter().map(|((_, id), _)| *id).collect()
    }

    /// Returns the targets whose failed requests need a probe now, first those that have waited longest.
    pub(super) fn due_after(
        &self,
        state: &ClusterState,
        failed: Vec<(TargetId, FailedRequest)>,
    ) -> Vec<TargetId> {
        let mut table = self.0.lock();
        let now = clock::steady();
        let due = failed.into_iter().filter_map(|(id, request)| {
            let entry = table.current(state, id).filter(|entry| entry.is_due_after(request, now))?;
            Some((entry.own_probe.as_ref().map(|probe| probe.began), id))
        });
        let mut due: Vec<_> = due.collect();
        due.sort_unstable();
        due.into_iter().map(|(_, id)| id).collect()
    }

    /// Calls `start` unless a probe of the target is running. Returns a channel that closes when the probe has a result.
    pub(super) fn begin_probe(
        &self,
        state: &ClusterState,
        id: TargetId,
        start: Option<impl FnOnce(StartedProbe)>,
    ) -> Option<watch::Receiver<()>> {
        let mut table = self.0.lock();
        let entry = table.current(state, id)?;
        if let Some(running) = entry.running() {
            return Some(running.clone());
        }
        let start = start?;
        let (end, running) = watch::channel(());
        entry.needs_confirmation = false;
        entry.own_probe = Some(OwnProbe { began: Instant::now(), running: Some(running.clone()) });
        start(StartedProbe { spec: entry.spec.clone(), patience: entry.patience(), end });
        Some(running)
    }

    /// Records the result of a probe with these settings.
    pub(super) fn note_probe(&self, state: &ClusterState, id: TargetId, spec: &TargetSpec, end: ProbeEnd) {
        let mut table = self.0.lock();
        let now = clock::steady();
        let target = (spec.resource_id, id);
        let Some(entry) = table.entry(state, id, spec) else { return };
        entry.has_slow_visitor = false;
        if matches!(end, ProbeEnd::TimedOut | ProbeEnd::Outweighed) {
            entry.rests_until = now + TIMEOUT_PAUSE;
            entry.not_before = entry.rests_until;
        }
        if matches!(end, ProbeEnd::Outweighed) {
            return;
        }
        let passed_at = matches!(end, ProbeEnd::Passed(_)).then(clock::now);
        let result = CheckResult { target, passed_at, age: Duration::ZERO };
        store(entry, &result, now);
        if let ProbeEnd::Passed(time) = end {
            let slow = Some(time).filter(|time| *time >= SLOW_AFTER);
            let was_slow = entry.measurement.is_some_and(|measured| measured.slow.is_some());
            entry.measure(slow, now);
            if was_slow || slow.is_some() {
                table.unsent.response_times.push(ResponseTime { target, slow, age: Duration::ZERO });
            }
        }
        table.unsent.results.push(result);
    }

    /// Records that a target has served a visitor so long ago, unless a later result is known.
    pub(super) fn note_served(&self, id: TargetId, spec: &TargetSpec, age: Duration) {
        let Table { entries, unsent, .. } = &mut *self.0.lock();
        let target = (spec.resource_id, id);
        if let Some(entry) = entries.get_mut(&target) {
            unsent.results.extend(add_pass(entry, target, age));
        }
    }

    /// Returns whether any node has seen the target work within this time.
    pub(super) fn has_passed_within(&self, id: TargetId, spec: &TargetSpec, time: Duration) -> bool {
        let table = self.0.lock();
        table
            .entries
            .get(&(spec.resource_id, id))
            .is_some_and(|entry| entry.has_passed_within(time, clock::steady()))
    }

    /// Notes that visitors have waited long for these targets.
    pub(super) fn note_slow_visitors(&self, state: &ClusterState, targets: Vec<TargetId>) {
        let mut table = self.0.lock();
        for id in targets {
            if let Some(entry) = table.current(state, id) {
                entry.has_slow_visitor = true;
            }
        }
    }

    /// Renews the checks of targets that work without a probe: they pass their health check, or have `served` a visitor.
    pub(super) fn renew(
        &self,
        state: &ClusterState,
        served: &BTreeMap<TargetId, Instant>,
        is_healthy: impl Fn(TargetId) -> bool,
    ) {
        let Table { entries, health_checked, unsent, .. } = &mut *self.0.lock();
        let now = clock::steady();
        let is_old = |entry: &&mut Entry| !entry.has_passed_within(RENEW_AFTER, now);
        for key @ (_, id) in health_checked.iter().copied() {
            if let Some(entry) = entries.get_mut(&key).filter(is_old)
                && is_healthy(id)
            {
                unsent.results.extend(add_pass(entry, key, Duration::ZERO));
            }
        }
        for (id, at) in served {
            let Some(target) = state.targets().get(id) else { continue };
            let key = (target.resource, *id);
            if let Some(entry) = entries.get_mut(&key).filter(is_old) {
                unsent.results.extend(add_pass(entry, key, at.elapsed()));
            }
        }
    }

    /// Returns this node's new results.
    pub(crate) fn take_unsent(&self) -> SharedResults {
        let Table { state, entries, unsent, .. } = &mut *self.0.lock();
        let has_result = |target| entries.get(&target).is_some_and(|entry: &Entry| entry.result.is_some());
        unsent.results.retain(|result| has_result(result.target));
        unsent.response_times.retain(|time| has_result(time.target));
        SharedResults { revision: state.revision(), ..std::mem::take(unsent) }
    }

    /// Returns all passed checks that still count, and the response times of slow targets.
    pub(crate) fn recent(&self) -> SharedResults {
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
        let response_times = table.entries.iter().filter_map(|(target, entry)| {
            let Measurement { at, slow } = entry.measurement.filter(|measured| measured.slow.is_some())?;
            Some(ResponseTime { target: *target, slow, age: now.since(at) })
        });
        SharedResults {
            revision: table.state.revision(),
            results: results.collect(),
            response_times: response_times.collect(),
        }
    }

    /// Adds the results of another node.
    pub(crate) fn receive(&self, state: &ClusterState, shared: SharedResults) {
        let mut table = self.0.lock();
        let now = clock::steady();
        if table.state.revision() < shared.revision {
            table.update(state);
        }
        let has_same_settings = |entry: &&mut Entry| entry.revision_before < shared.revision;
        for result in &shared.results {
            if let Some(entry) = table.entries.get_mut(&result.target).filter(has_same_settings) {
                store(entry, result, now);
            }
        }
        for ResponseTime { target, slow, age } in shared.response_times {
            if let Some(entry) = table.entries.get_mut(&target).filter(has_same_settings) {
                entry.measurement = entry.measurement.max(Some(Measurement { at: now - age, slow }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use pangolin_test_states::{applied, beginning};

    use super::*;

    #[tokio::test]
    async fn a_requested_target_is_probed_even_if_the_table_did_not_have_it_yet() {
        let state = applied(&beginning());
        let target = state.targets().values().next().expect("a target");
        for (is_requested, expected) in [(false, vec![]), (true, vec![target.id])] {
            let checks = TargetChecks::default();
            if is_requested {
                checks.request(&state, target.resource);
            }
            let mut due = checks.due(&state, true, &BTreeSet::new(), 1);
            tokio::time::sleep(SETUP + Duration::from_millis(50)).await;
            due.extend(checks.due(&state, true, &BTreeSet::new(), 1));
            assert_eq!(due, expected);
        }
    }

    #[tokio::test]
    async fn the_targets_of_an_offline_site_are_not_probed() {
        let state = applied(&beginning());
        let target = state.targets().values().next().expect("a target");
        let checks = TargetChecks::default();
        checks.request(&state, target.resource);
        tokio::time::sleep(SETUP + Duration::from_millis(50)).await;
        assert_eq!(checks.due(&state, true, &[target.site].into(), 1), []);
    }
}
