//! Derives the alerts of a channel from the recorded problems and from the progress of the channel.
//!
//! The leader first commits the revision up to which it sends alerts, then sends them, then commits that they are sent. So
//! the next leader forms the same groups, with the same IDs.

use std::collections::BTreeMap;

use super::{Alert, AlertEvent};
use crate::{
    explain::problems::alerts::is_about_channel,
    model::{
        Object,
        alerts::{AlertsChange, ChannelProgress},
        problems::{ClusterProblem, ProblemKind, ProblemRecord},
    },
    state::ClusterState,
    values::{Revision, Slug},
};

/// What the leader has to do next for a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// Problems have started or ended. Wait a moment for similar ones, then commit this.
    Plan(AlertsChange),
    /// Send these alerts in their order, then commit this.
    Send(Vec<Alert>, AlertsChange),
}

type Event<'a> = (Revision, AlertEvent, &'a ProblemRecord);

impl ClusterState {
    /// Returns the next step for a channel, if it has not got all its alerts.
    #[must_use]
    pub fn alerts_due(&self, channel: &Slug) -> Option<Due> {
        let before = *self.alerts().get(channel)?;
        let change = |after| AlertsChange { channel: channel.clone(), before, after };
        let mut events = self.unsent_events(channel);
        if before.planned > before.sent {
            events.retain(|(revision, ..)| *revision <= before.planned);
            let sent = change(ChannelProgress { sent: before.planned, ..before });
            return Some(Due::Send(group(self, events, before.planned), sent));
        }
        let planned = ChannelProgress { planned: self.revision(), ..before };
        (!events.is_empty()).then(|| Due::Plan(change(planned)))
    }

    /// Returns the number of starts and ends of problems that a channel has not got yet.
    #[must_use]
    pub fn alerts_waiting(&self, channel: &Slug) -> usize {
        self.unsent_events(channel).len()
    }

    fn unsent_events(&self, channel: &Slug) -> Vec<Event<'_>> {
        let (Some(progress), Some(spec)) = (self.alerts().get(channel), self.alert_channel(channel)) else {
            return Vec::new();
        };
        let mut events = Vec::new();
        for record in self.problems().ended.iter().chain(self.problems().open.values()) {
            let end = record.ended.map(|(revision, _)| revision);
            if record.problem.severity >= spec.severity
                && end.is_none_or(|end| end > progress.added)
                && !is_about_channel(&record.problem, channel)
            {
                events.push((record.started, AlertEvent::Started, record));
                events.extend(end.map(|end| (end, AlertEvent::Resolved, record)));
            }
        }
        events.retain(|(revision, ..)| *revision > progress.sent);
        // The sort is stable, so an end stays before a new start at the same revision.
        events.sort_by_key(|(revision, ..)| *revision);
        events
    }
}

/// Returns a note if a problem has ended because its resource or site is no longer used.
fn without_repair(state: &ClusterState, object: &Object) -> &'static str {
    let enabled = match object {
        Object::Resource(id) => state.resources().get(id).map(|resource| resource.enabled),
        Object::Site(id) => state.sites().get(id).map(|site| site.enabled),
        _ => Some(true),
    };
    match enabled {
        Some(true) => "",
        Some(false) => " (now disabled)",
        None => " (now deleted)",
    }
}

/// Forms one alert of all events with the same kind and direction, but keeps the events of each problem in their order.
fn group(state: &ClusterState, events: Vec<Event<'_>>, planned: Revision) -> Vec<Alert> {
    let mut alerts: Vec<Alert> = Vec::new();
    let mut positions: BTreeMap<(ProblemKind, AlertEvent), Vec<usize>> = BTreeMap::new();
    let mut last_of_problem: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, event, ProblemRecord { problem, ended, .. }) in events {
        let similar = positions.entry((problem.kind, event)).or_default();
        let last = last_of_problem.get(problem.id.as_str());
        let position = similar.iter().copied().find(|position| last.is_none_or(|last| position > last));
        let position = position.unwrap_or_else(|| {
            similar.push(alerts.len());
            let id = format!("{planned}-{}-{event}-{}", problem.kind.as_str(), similar.len());
            alerts.push(Alert { id, event, problems: Vec::new() });
            alerts.len() - 1
        });
        let note =
            if event == AlertEvent::Resolved { without_repair(state, &problem.subject.object) } else { "" };
        let advice = state.problem_advice.get(&problem.id).filter(|_| ended.is_none()).cloned();
        let noted =
            ClusterProblem { summary: format!("{}{note}", problem.summary), advice, ..problem.clone() };
        alerts[position].problems.push((noted, ended.map(|(_, at)| at)));
        last_of_problem.insert(&problem.id, position);
    }
    alerts
}
