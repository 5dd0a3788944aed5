//! Problems with the delivery of alerts.

use super::Situation;
use crate::{
    model::{
        decision::Subject,
        problems::{ClusterProblem, ProblemKind},
    },
    values::Slug,
};

/// Returns why the last attempt to deliver an alert to a channel has failed, on any node.
#[must_use]
pub fn delivery_error<'a>(situation: &'a Situation, channel: &Slug) -> Option<&'a String> {
    situation.reports().find_map(|(_, report)| report.alert_errors.get(channel))
}

/// Returns whether a problem is the failure of this channel. Only the other channels get alerts about it.
pub(crate) fn is_about_channel(problem: &ClusterProblem, channel: &Slug) -> bool {
    problem.kind == ProblemKind::Alert
        && problem.id.split_once(':').is_some_and(|(_, name)| name == channel.as_str())
}

pub(super) fn failing_channels(situation: &Situation) -> Vec<ClusterProblem> {
    let problem = |name: &Slug| {
        let cause = delivery_error(situation, name)?.clone();
        let remedy = format!(
            "`pangolinctl alert test {name}` shows what to do, and `pangolinctl alert add {name}` replaces the settings. \
             Waiting alerts are sent after the repair."
        );
        let texts = (format!("the alert channel {name} fails"), cause, remedy);
        Some(ClusterProblem::warning(ProblemKind::Alert, name, Subject::cluster(), texts))
    };
    situation.state.alerts().keys().filter_map(problem).collect()
}
