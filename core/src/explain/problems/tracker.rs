//! Follows problems over time: since when they exist, and when the leader records their start and end.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    model::{
        decision::CHANGES_MAX,
        problems::{
            Advice, ClusterProblem, OPEN_MAX, ProblemKind, ProblemRecord, ProblemsChange, RecordedProblems,
            Severity,
        },
    },
    values::Timestamp,
};

/// A problem is recorded when it has lasted this long. A restart or a failover takes less.
pub const START_DELAY: Duration = Duration::from_secs(8);
/// Its end is recorded when it has been gone for this long.
pub const END_DELAY: Duration = Duration::from_secs(5);
/// The same for an application. If the node that has probed it is lost, another one needs this time for a probe.
const APPLICATION_END_DELAY: Duration = Duration::from_secs(14);
/// The same for a problem that is flapping, so that it does not cause an event and an alert each time.
pub const FLAPPING_END_DELAY: Duration = Duration::from_secs(600);
/// Precedes its remedy in the record, and so in the alert.
const FLAPPING_NOTE: &str =
    "This problem keeps returning, so its end is reported after 10 minutes without it. ";
/// A problem is flapping if it has already ended twice within this time.
const FLAPPING_TIME: Duration = Duration::from_secs(3600);

/// A time on the steady clock, which measures delays, and on the wall clock, which people read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The steady clock.
    pub steady: Timestamp,
    /// The wall clock.
    pub clock: Timestamp,
}

/// A problem with one severity.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    severity: Severity,
    /// How long it must be gone before it has ended.
    end_delay: Duration,
    /// When it was found first.
    first: Now,
    /// Its start, on the wall clock.
    since: Timestamp,
    /// Since when it is gone.
    gone: Option<Now>,
}

fn end_delay(problem: &ClusterProblem) -> Duration {
    if problem.kind == ProblemKind::Application { APPLICATION_END_DELAY } else { END_DELAY }
}

/// What one node remembers about problems.
#[derive(Clone, Debug, Default)]
pub struct Tracker(BTreeMap<String, Sighting>);

impl Tracker {
    /// Notes which problems exist now, and sets the start of each one.
    pub fn observe(&mut self, problems: &mut [ClusterProblem], recorded: &RecordedProblems, now: Now) {
        for problem in &mut *problems {
            let severity = problem.severity;
            let reported = problem.since.unwrap_or(now.clock).min(now.clock);
            let record = recorded.open.get(&problem.id).filter(|record| record.problem.severity == severity);
            let recorded = record.and_then(|record| record.problem.since);
            let end_delay = end_delay(problem);
            let new = |since| Sighting { severity, end_delay, first: now, since, gone: None };
            let sighting = self.0.entry(problem.id.clone()).or_insert(new(recorded.unwrap_or(reported)));
            if sighting.gone.take().is_some_and(|gone| now.steady.since(gone.steady) >= end_delay) {
                *sighting = new(reported);
            } else if sighting.severity != severity {
                *sighting = new(recorded.unwrap_or(now.clock));
            }
            problem.since = Some(sighting.since);
        }
        for (id, ProblemRecord { problem, .. }) in &recorded.open {
            let severity = problem.severity;
            let since = problem.since.unwrap_or(now.clock);
            self.0.entry(id.clone()).or_insert(Sighting {
                severity,
                end_delay: end_delay(problem),
                first: now,
                since,
                gone: None,
            });
        }
        let sites = problems.iter().filter(|problem| problem.kind == ProblemKind::Site);
        let offline: BTreeSet<_> = sites.flat_map(|problem| &problem.fails).collect();
        // An application has not recovered because its whole site is offline.
        let hidden = recorded.open.values().map(|record| &record.problem).filter(|problem| {
            problem.kind == ProblemKind::Application && problem.fails.iter().any(|id| offline.contains(id))
        });
        let current: BTreeSet<&String> = problems.iter().chain(hidden).map(|problem| &problem.id).collect();
        self.0.retain(|id, sighting| {
            let is_gone = !current.contains(id);
            let gone_for = is_gone.then(|| now.steady.since(sighting.gone.get_or_insert(now).steady));
            recorded.open.contains_key(id) || gone_for.is_none_or(|time| time < sighting.end_delay)
        });
    }

    /// Returns what the leader has to record next, after [`Self::observe`] with the same problems.
    #[must_use]
    pub fn due(
        &self,
        problems: &[ClusterProblem],
        recorded: &RecordedProblems,
        now: Now,
    ) -> Option<ProblemsChange> {
        let mut recent_ends: BTreeMap<&str, usize> = BTreeMap::new();
        for record in &recorded.ended {
            if record.ended.is_some_and(|(_, at)| now.clock.since(at) < FLAPPING_TIME) {
                *recent_ends.entry(&record.problem.id).or_default() += 1;
            }
        }
        let is_flapping =
            |problem: &ClusterProblem| recent_ends.get(problem.id.as_str()).is_some_and(|ends| *ends >= 2);
        let has_ended = |ProblemRecord { problem, .. }: &ProblemRecord| {
            let sighting = self.0.get(&problem.id)?;
            // A critical problem ends when it becomes a warning, which then starts.
            let end = sighting.gone.or((sighting.severity < problem.severity).then_some(sighting.first))?;
            let delay = if is_flapping(problem) { FLAPPING_END_DELAY } else { sighting.end_delay };
            (now.steady.since(end.steady) >= delay).then(|| (problem.id.clone(), end.clock))
        };
        let ended: Vec<_> = recorded.open.values().filter_map(has_ended).take(CHANGES_MAX).collect();
        let mut room = OPEN_MAX.saturating_sub(recorded.open.len());
        let has_started = |problem: &&ClusterProblem| {
            let has_lasted = |sighting: &Sighting| now.steady.since(sighting.first.steady) >= START_DELAY;
            // Without a leader, nothing can be recorded.
            problem.kind != ProblemKind::Quorum
                && self.0.get(&problem.id).is_some_and(has_lasted)
                && match recorded.open.get(&problem.id) {
                    Some(record) => record.problem.severity < problem.severity,
                    None => room.checked_sub(1).inspect(|left| room = *left).is_some(),
                }
        };
        let started = problems.iter().filter(has_started).take(CHANGES_MAX - ended.len());
        let record = |problem: &ClusterProblem| {
            let note = if is_flapping(problem) { FLAPPING_NOTE } else { "" };
            let remedy = format!("{note}{}", problem.remedy);
            let advice = problem
                .advice
                .clone()
                .map(|advice| Advice { text: format!("{note}{}", advice.text), ..advice });
            ClusterProblem { remedy, advice, ..problem.shortened() }.shortened()
        };
        let change = ProblemsChange { started: started.map(record).collect(), ended };
        (change != ProblemsChange::default()).then_some(change)
    }
}
