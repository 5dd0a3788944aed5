//! Finds sites and applications that keep failing. Each outage can be too short for a problem of its own.
//!
//! The outages come from the record of the uptime, which all nodes have. So a new leader continues to count.

use std::{collections::BTreeMap, time::Duration};

use super::Situation;
use crate::{
    model::{
        Object,
        problems::{ClusterProblem, OrgTexts, ProblemKind, Severity},
        record::Resource,
        uptime::{Outage, Recording, outages, timelines},
    },
    values::{CollectMap, Timestamp},
};

/// From this number of outages on, they are one problem.
const OUTAGES_MIN: usize = 3;
/// A time without an outage that ends the series.
pub(super) const QUIET_TIME: Duration = Duration::from_secs(600);
/// Outages of this time are counted.
pub const COUNTED_TIME: Duration = Duration::from_secs(3600);
/// Shorter outages don't count, such as the move of a tunnel.
const LENGTH_MIN: Duration = Duration::from_secs(3);
/// Connectors can need this long to return after the nodes.
const RETURN_TIME: Duration = Duration::from_secs(60);

/// The starts of the outages of a problem that keeps returning, oldest first.
pub(super) type Series = Vec<Timestamp>;

/// Returns the series of the current and the recorded problems that have one, by their IDs.
pub(super) fn series(
    situation: &Situation,
    current: &[ClusterProblem],
    recordings: &[&Recording],
) -> BTreeMap<String, Series> {
    let recorded = situation.state.problems().open.values().map(|record| (&record.problem, false));
    let all = recorded.chain(current.iter().map(|problem| (problem, true)));
    let affected: Vec<_> = all
        .filter_map(|(problem, is_current)| {
            Some((problem, is_current, failing_resource(situation, problem)?))
        })
        .collect();
    if affected.is_empty() {
        return BTreeMap::new();
    }
    let spans = timelines(recordings.iter().copied(), affected.iter().map(|(.., resource)| *resource));
    let found = affected.into_iter().filter_map(|(problem, is_current, resource)| {
        let outages = outages(spans.get(&resource.id)?);
        Some((problem.id.clone(), series_of(outages, problem.kind, is_current, situation.clock)?))
    });
    found.collect_map()
}

/// Returns an application whose uptime shows the outages of a problem.
fn failing_resource<'a>(situation: &'a Situation, problem: &ClusterProblem) -> Option<&'a Resource> {
    let state = &situation.state;
    let is_in_use = match (problem.kind, &problem.subject.object) {
        (ProblemKind::Site, Object::Site(id)) => state.sites().get(id).is_some_and(|site| site.enabled),
        (kind, _) => kind == ProblemKind::Application,
    };
    let resources = problem.fails.iter().filter(|_| is_in_use);
    resources.filter_map(|id| state.resources().get(id)).find(|resource| resource.enabled)
}

fn series_of(
    mut outages: Vec<Outage>,
    kind: ProblemKind,
    is_current: bool,
    now: Timestamp,
) -> Option<Series> {
    // While a connector stops and starts, its applications also seem to fail. The outage belongs to the deeper cause.
    outages.dedup_by(|next, last| {
        let pause = if last.kind == ProblemKind::Downtime { RETURN_TIME } else { LENGTH_MIN };
        let is_part = next.kind != last.kind && next.from.since(last.until) < pause;
        if is_part {
            last.until = next.until;
            if last.kind == ProblemKind::Application || next.kind == ProblemKind::Downtime {
                last.kind = next.kind;
            }
        }
        is_part
    });
    outages
        .retain(|outage| outage.kind == kind && outage.from <= now && now.since(outage.until) < COUNTED_TIME);
    // The record of a lasting outage is some seconds old.
    if let Some(last) = outages.last_mut().filter(|last| is_current && now.since(last.until) < RETURN_TIME) {
        last.until = now;
    }
    let mut starts = Vec::new();
    for outage in outages.iter().rev().filter(|outage| outage.until.since(outage.from) >= LENGTH_MIN) {
        if starts.last().unwrap_or(&now).since(outage.until) >= QUIET_TIME {
            break;
        }
        starts.push(outage.from);
    }
    starts.reverse();
    (starts.len() >= OUTAGES_MIN).then_some(starts)
}

/// Returns the warning that replaces a recorded problem between its outages.
pub(super) fn between_outages(
    situation: &Situation,
    recorded: &ClusterProblem,
    series: &Series,
) -> Option<ClusterProblem> {
    let state = &situation.state;
    let summary = match &recorded.subject.object {
        Object::Site(id) => state
            .sites()
            .get(id)
            .map(|site| format!("site {}/{} keeps going offline", site.org, site.nice_id))?,
        Object::Resource(id) => format!("{} keeps failing", state.resources().get(id)?.host),
        _ => return None,
    };
    let outages = format!("it works now, but has had {} outages in a row", series.len());
    Some(ClusterProblem {
        severity: Severity::Warning,
        summary,
        cause: format!("{outages}. One cause was: {}", recorded.cause),
        org_texts: Some(OrgTexts {
            remedy: Some("Check its host, and the network there.".to_owned()),
            ..OrgTexts::with_cause(outages)
        }),
        fails: Vec::new(),
        degrades: recorded.fails.clone(),
        ..recorded.clone()
    })
}

#[test]
fn three_outages_with_short_pauses_are_a_series() {
    use ProblemKind::{Application as App, Downtime, Site};
    /// Start and end in seconds, and the reason.
    type Outages = &'static [(u64, u64, ProblemKind)];
    let cases: [(&str, Outages, ProblemKind, u64, Option<usize>); 8] = [
        ("two", &[(0, 6, Site), (14, 20, Site)], Site, 30, None),
        ("three", &[(0, 6, Site), (14, 20, Site), (28, 34, Site)], Site, 40, Some(3)),
        ("it is over", &[(0, 6, Site), (14, 20, Site), (28, 34, Site)], Site, 634, None),
        ("a long pause", &[(0, 6, Site), (700, 706, Site), (714, 720, Site)], Site, 730, None),
        ("tunnels move", &[(0, 1, Site), (14, 16, Site), (28, 29, Site)], Site, 40, None),
        (
            "requests fail before the site is offline",
            &[(0, 4, App), (4, 6, Site), (14, 18, App), (18, 20, Site), (28, 32, App), (32, 34, Site)],
            Site,
            40,
            Some(3),
        ),
        (
            "the application is not blamed for that",
            &[(0, 4, App), (4, 6, Site), (14, 18, App), (18, 20, Site), (28, 32, App), (32, 34, Site)],
            App,
            40,
            None,
        ),
        (
            "nor the site for restarts of the only node",
            &[
                (0, 2, Downtime),
                (6, 10, Site),
                (100, 102, Downtime),
                (106, 110, Site),
                (200, 202, Downtime),
                (206, 210, Site),
            ],
            Site,
            220,
            None,
        ),
    ];
    let at = |second: u64| Timestamp(second * 1000);
    for (what, list, kind, now, expected) in cases {
        let outage = |&(from, until, kind): &(u64, u64, ProblemKind)| Outage {
            from: at(from),
            until: at(until),
            length: Duration::from_secs(until - from),
            kind,
        };
        let found = series_of(list.iter().map(outage).collect(), kind, false, at(now));
        assert_eq!(found.map(|starts| starts.len()), expected, "{what}");
    }
}
