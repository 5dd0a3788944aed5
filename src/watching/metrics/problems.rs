//! Metrics that name the objects with problems. The shipped rules for Prometheus use them.
//!
//! The leader's list already has one problem for each fault: an offline site hides the failures of its applications. So a rule
//! needs no logic of its own for that.

use std::collections::BTreeMap;

use pangolin_core::{
    ClusterState,
    model::{
        Object,
        problems::{ClusterProblem, ProblemKind, Severity},
    },
};

use super::{page::Page, traffic::site_name};

/// Most series of problems. It is twice the number of problems that the cluster records.
const PROBLEMS_MAX: usize = 2000;

/// The labels of a series.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Labels<'a> {
    kind: ProblemKind,
    severity: Severity,
    org: &'a str,
    object: String,
}

/// Adds the problems of the leader, the most urgent first. Without them, it adds the recorded ones, so that alerts don't end
/// because the leader is lost. The own view of this node would be wrong if it is cut off.
pub(super) fn add_to(
    page: &Page,
    state: &ClusterState,
    from_leader: Option<&[ClusterProblem]>,
) -> Result<(), prometheus::Error> {
    let problems: Vec<&ClusterProblem> = match from_leader {
        Some(problems) => problems.iter().collect(),
        None => state.problems().open.values().map(|record| &record.problem).collect(),
    };
    let mut counts: BTreeMap<Labels<'_>, u32> = BTreeMap::new();
    for problem in problems.into_iter().take(PROBLEMS_MAX) {
        let labels = Labels {
            kind: problem.kind,
            severity: problem.severity,
            org: problem.subject.org.as_ref().map_or("", |org| org.as_str()),
            object: object_name(state, problem),
        };
        *counts.entry(labels).or_default() += 1;
    }
    let values = counts.iter().map(|(labels, count)| {
        let severity = severity_label(labels.severity);
        (vec![labels.kind.as_str(), severity, labels.org, labels.object.as_str()], f64::from(*count))
    });
    page.gauges(
        "pangolin_object_problems",
        "Current problems of a node, site, application or other object. Without a leader, the recorded ones.",
        &["kind", "severity", "org", "object"],
        values.collect(),
    )
}

pub(super) fn severity_label(severity: Severity) -> &'static str {
    match severity {
        Severity::Warning => "warning",
        Severity::Critical => "critical",
    }
}

/// Returns the name that the object of a problem has in the other metrics.
fn object_name(state: &ClusterState, problem: &ClusterProblem) -> String {
    let subject = &problem.subject;
    let known = match &subject.object {
        Object::Site(id) => Some(site_name(state, *id)),
        Object::Node(id) => state.nodes().get(id).map(|node| node.spec.name.to_string()),
        Object::Resource(id) => state.resources().get(id).map(|resource| resource.host.to_string()),
        _ => None,
    };
    match known {
        Some(name) => name,
        None if subject.name.is_empty() => subject.object.to_string(),
        None => subject.name.clone(),
    }
}
