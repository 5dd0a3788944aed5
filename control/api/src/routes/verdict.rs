//! Whether the subject of an explanation works now, and for an application, at which step a request fails.

use pangolin_core::{
    ClusterState, HostName, Object,
    decide::certificates::{CertificateStatus, certificate_status, is_fallback, served_certificate},
    explain::{
        networks::network_state,
        problems::{hidden_name_id, summary::Effects},
        why::{About, PathEvidence, TargetEvidence, request_path},
    },
    model::{
        observation::NetworkState,
        problems::{ClusterProblem, ProblemKind, Severity},
        record::{AdminState, Certificate, Resource},
    },
};
use pangolin_wire::{Finding, PathStep, Problem};

use super::problems::{HIDDEN, partial_for, reason, shown};
use crate::call::Call;

/// Whether the subject of an explanation works now.
pub(super) struct Verdict {
    /// For example `works`.
    pub(super) text: String,
    pub(super) finding: Finding,
    pub(super) path: Vec<PathStep>,
    pub(super) problems: Vec<Problem>,
    pub(super) partial: Option<String>,
}

fn finding(state: &str, words: &str) -> Finding {
    Finding { state: state.to_owned(), words: words.to_owned(), reason: None }
}

pub(super) async fn verdict(call: &Call, about: &About) -> Verdict {
    let application = match about {
        About::Host(name) => {
            let resource =
                call.state.resource_for(name).filter(|resource| call.principal.can_read(&resource.org));
            resource.map(|resource| (name, resource))
        }
        _ => None,
    };
    let resource = application.map(|(_, resource)| resource);
    let is_network = resource.is_some_and(|resource| call.state.network_of(resource.id).is_some());
    let targets = match resource {
        Some(resource) if resource.enabled && !is_network => try_targets(call, resource).await,
        _ => TargetEvidence::Unknown,
    };
    let (overview, partial) = call.app.node.problems().await;
    let effects = Effects::of(&overview.problems);
    let (mut found, mut problems) = match resource {
        Some(resource) if resource.enabled && is_network => {
            (of_network(call, resource), effects.on(resource).1)
        }
        Some(resource) => (of_application(resource, &targets), effects.on(resource).1),
        None => of_other(&call.state, about, &overview.problems, &effects),
    };
    if let Some((name, resource)) = application {
        problems.retain(|problem| !concerns_other_name(problem, resource, name));
    }
    // Without a leader, failed nodes stay in DNS answers, and sites keep their home nodes.
    if found.state == Finding::WORKS {
        problems.extend(overview.problems.iter().filter(|problem| problem.kind == ProblemKind::Quorum));
    }
    let path = application.map(|(name, resource)| path(call, name, resource, &problems, targets.clone()));
    let path: Vec<PathStep> = path.unwrap_or_default();
    // In maintenance, only problems that also affect its page count, and they don't change the verdict.
    let is_paused = matches!(targets, TargetEvidence::Maintenance(_));
    if is_paused {
        let failing = path.iter().filter(|step| step.verdict == Finding::FAILS);
        problems.retain(|problem| failing.clone().any(|step| step.problem_id.as_ref() == Some(&problem.id)));
    }
    let is_blocked =
        |problem: &&ClusterProblem| matches!(about, About::Host(_)) && effects.blocked().contains(problem);
    let mut since = String::new();
    if let Some(first) = problems.first().filter(|_| !is_paused) {
        let fails = match resource {
            Some(resource) => first.fails.contains(&resource.id),
            None if first.kind == ProblemKind::Quorum || is_blocked(first) => false,
            None => {
                first.severity == Severity::Critical
                    || matches!(first.kind, ProblemKind::Node | ProblemKind::Site)
            }
        };
        if fails || targets != TargetEvidence::Waiting {
            let with_problem = match resource {
                _ if fails => finding(Finding::FAILS, "fails"),
                _ if problems.iter().any(is_blocked) => finding(Finding::WARNING, "might be unreachable"),
                Some(_) if targets == TargetEvidence::Unknown => {
                    finding(Finding::UNCHECKED, "is not checked, and has a problem")
                }
                _ => finding(Finding::WARNING, "works, but has a problem"),
            };
            found = Finding { reason: Some(reason(call, first, resource)), ..with_problem };
            since = format!(" since {}", first.since.unwrap_or(call.state.time()));
        }
    }
    let because = found.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let visible = problems.into_iter().filter(|problem| problem.is_visible_to(&call.principal));
    Verdict {
        text: format!("{}{since}{because}", found.words),
        finding: found,
        path,
        problems: visible.map(|problem| shown(call, problem)).collect(),
        partial: partial_for(call, partial),
    }
}

/// Probes the targets of an enabled resource, unless it is in maintenance.
async fn try_targets(call: &Call, resource: &Resource) -> TargetEvidence {
    let maintenance = call.state.resource_spec(resource.id).map(|spec| &spec.maintenance);
    if let Some(period) = maintenance.and_then(|spec| spec.describe_current(super::now())) {
        return TargetEvidence::Maintenance(period);
    }
    // Its response would come too late for this request.
    if let Some(time) = call.app.node.last_check(&call.state, resource.id).slow {
        return TargetEvidence::Slow(time);
    }
    match call.app.node.try_targets(resource.id).await {
        false => TargetEvidence::Waiting,
        true if call.app.node.last_check(&call.state, resource.id).is_recent => TargetEvidence::Responded,
        true => TargetEvidence::Unknown,
    }
}

/// Returns the state of an enabled network without its problems.
fn of_network(call: &Call, resource: &Resource) -> Finding {
    let situation = call.app.node.situation();
    match network_state(&call.state, &situation.seen, resource.id, situation.now) {
        NetworkState::Carried => finding(Finding::WORKS, "works"),
        _ => Finding {
            reason: Some("no node reports that the connector carries it".to_owned()),
            ..finding(Finding::UNCHECKED, "is not checked")
        },
    }
}

/// Returns the state of an application without its problems.
fn of_application(resource: &Resource, targets: &TargetEvidence) -> Finding {
    let unchecked = |words, reason: &str| Finding {
        reason: Some(reason.to_owned()),
        ..finding(Finding::UNCHECKED, words)
    };
    match targets {
        _ if !resource.enabled => finding(Finding::OFF, "is disabled"),
        TargetEvidence::Maintenance(period) => finding(Finding::OFF, &format!("is in maintenance {period}")),
        TargetEvidence::Responded => finding(Finding::WORKS, "works"),
        TargetEvidence::Slow(time) => Finding {
            reason: Some(format!("its last response has needed {} s", time.as_secs())),
            ..finding(Finding::WORKS, "works, but slowly")
        },
        TargetEvidence::Waiting => unchecked("is slow, or fails", "a target has not responded yet"),
        TargetEvidence::Unknown => unchecked(
            "is not checked",
            "its targets use UDP, have no open port, or can't be tried from this node",
        ),
    }
}

/// Returns the state of anything else without its problems, and these problems.
fn of_other<'a>(
    state: &ClusterState,
    about: &About,
    all: &'a [ClusterProblem],
    effects: &Effects<'a>,
) -> (Finding, Vec<&'a ClusterProblem>) {
    let of_object = |object: Object| all.iter().filter(|problem| problem.subject.object == object).collect();
    match about {
        About::Site(id) => {
            let has_connector = state.local_nodes(*id).is_some() || state.connectors().contains_key(id);
            let found = match state.sites().get(id) {
                None => finding(Finding::GONE, "is deleted"),
                Some(site) if !site.enabled => finding(Finding::OFF, "is disabled"),
                Some(_) if !has_connector => finding(Finding::UNCHECKED, "has no connector yet"),
                Some(_) => finding(Finding::WORKS, "works"),
            };
            (found, of_object(Object::Site(*id)))
        }
        About::Node(id) => {
            let found = match state.nodes().get(id).map(|node| node.admin) {
                None => finding(Finding::GONE, "is removed"),
                Some(AdminState::Active) => finding(Finding::WORKS, "works"),
                Some(AdminState::Drained) => finding(Finding::WORKS, "works, but is drained"),
                Some(AdminState::Leaving) => finding(Finding::OFF, "is leaving the cluster"),
            };
            (found, of_object(Object::Node(*id)))
        }
        About::Host(name) if state.settings().is_none_or(|settings| settings.control_host != *name) => {
            (finding(Finding::OFF, "is not the name of an application"), Vec::new())
        }
        About::Host(name) | About::Certificate(name) => {
            let is_valid = |certificate: &Certificate| {
                let is_needed = state.resource_for(name).is_some() && is_fallback(state, &certificate.names);
                !is_needed
                    && certificate_status(state, &certificate.names, state.time()).kind
                        == CertificateStatus::Valid
            };
            let is_host = matches!(about, About::Host(_));
            let found = match is_host || served_certificate(state, name).is_some_and(is_valid) {
                true => finding(Finding::WORKS, "works"),
                false => finding(Finding::UNCHECKED, "is being ordered or renewed"),
            };
            let own = all.iter().filter(|problem| concerns_name(problem, name));
            (found, own.chain(effects.blocked().iter().copied().filter(|_| is_host)).collect())
        }
    }
}

/// Returns the path of a request, as far as the caller can read it.
fn path(
    call: &Call,
    name: &HostName,
    resource: &Resource,
    problems: &[&ClusterProblem],
    targets: TargetEvidence,
) -> Vec<PathStep> {
    let situation = &call.app.node.situation();
    let names_nodes = call.principal.can_read_cluster();
    let steps = request_path(&PathEvidence { situation, name, resource, problems, targets, names_nodes });
    let shown = steps.iter().map(|step| match step.problem {
        Some(problem) if !problem.is_visible_to(&call.principal) => {
            PathStep { summary: HIDDEN.to_owned(), problem_id: None, ..PathStep::new(step) }
        }
        _ => PathStep::new(step),
    });
    shown.collect()
}

/// Returns whether a problem is about the certificate or the DNS records of another name of a resource, but not of this one.
fn concerns_other_name(problem: &ClusterProblem, resource: &Resource, name: &HostName) -> bool {
    !concerns_name(problem, resource.name_for(name))
        && resource.names().any(|other| concerns_name(problem, other))
}

/// Returns whether a problem is about the certificate of a name, or about the delegation of its zone.
fn concerns_name(problem: &ClusterProblem, name: &HostName) -> bool {
    match (&problem.subject.object, problem.kind) {
        // A certificate for a name and its wildcard has only the name.
        (Object::Certificate(_), _) => problem.subject.name.parse::<HostName>().is_ok_and(|known| {
            known == *name || known.covers(name) || name.parent().is_some_and(|parent| parent == known)
        }),
        _ if problem.id == hidden_name_id(name) => true,
        (_, ProblemKind::Delegation) => problem
            .id
            .split(':')
            .nth(1)
            .and_then(|zone| zone.parse().ok())
            .is_some_and(|zone| name.is_within(&zone)),
        _ => false,
    }
}
