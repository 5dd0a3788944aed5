//! The list of problems, and the verdict with which an explanation begins.

use pangolin_core::{
    ClusterState, HostName, Object,
    access::summary::{AccessSummary, Work},
    decide::certificates::{CertificateStatus, certificate_status, is_fallback, served_certificate},
    explain::{
        problems::{
            hidden_name_id,
            summary::{ApplicationState, Doubts, Effects, sentence},
        },
        why::About,
    },
    model::{
        MaintenanceSpec,
        problems::{ClusterProblem, ProblemKind, ProblemRecord, Severity},
        record::{AdminState, Certificate, Resource},
    },
};
use pangolin_wire::{
    ApplicationStatus, Code, Moment, Problem, ProblemList,
    endpoints::{GetProblems, ProblemsQuery},
};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

/// Most problems, and most applications, in a response.
const LIST_MAX: usize = 1000;
/// The verdict for a resource whose targets could not be probed.
const NOT_CHECKED: &str =
    "is not checked: its targets use UDP, have no open port, or can't be tried from this node";
/// Number of applications by default.
const APPLICATIONS_DEFAULT: u64 = 50;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
}

async fn list(call: CallTo<GetProblems>) -> Reply<GetProblems> {
    let ProblemsQuery { applications, ended } = call.query()?;
    let limit = applications.unwrap_or(APPLICATIONS_DEFAULT);
    let limit =
        usize::try_from(limit).ok().filter(|limit| (1..=LIST_MAX).contains(limit)).ok_or_else(|| {
            ApiFailure::new(
                Code::Invalid,
                format!("invalid number of applications {limit}: use 1 to {LIST_MAX}"),
            )
            .field("applications")
        })?;
    let (overview, partial) = call.app.node.problems().await;
    let state = &call.state;
    let principal = &call.principal;
    let effects = Effects::of(&overview.problems).with_maintenance(state.in_maintenance(super::now()));
    let resources = state.resources().values().filter(|resource| principal.can_read(&resource.org));
    let mut applications: Vec<_> = resources.map(|resource| (effects.on(resource), resource)).collect();
    let states: Vec<ApplicationState> = applications.iter().map(|((state, _), _)| *state).collect();
    let count = |wanted| states.iter().filter(|state| **state == wanted).count();
    let check = |resource: &Resource| call.app.node.last_check(state, resource.id);
    let is_unchecked = |state, resource: &Resource| {
        matches!(state, ApplicationState::Works | ApplicationState::Degraded) && !check(resource).is_recent
    };
    let unchecked =
        applications.iter().filter(|((state, _), resource)| is_unchecked(*state, resource)).count();
    let doubts = Doubts { unchecked, is_blocked: !effects.blocked().is_empty() };
    // Every page of the dashboard needs this response, so only the applications in it are sorted.
    if applications.len() > limit {
        applications.select_nth_unstable_by_key(limit, |((state, _), resource)| {
            (*state, resource.host.as_str(), resource.id)
        });
        applications.truncate(limit);
    }
    applications.sort_by_key(|((state, _), resource)| (*state, resource.host.as_str(), resource.id));
    let visible: Vec<_> =
        overview.problems.iter().filter(|problem| problem.is_visible_to(principal)).collect();
    let mut work = Work::for_list();
    let status = |((state, problems), resource): &((ApplicationState, Vec<&ClusterProblem>), &Resource)| {
        ApplicationStatus {
            resource_id: resource.id,
            host: resource.host.clone(),
            org_id: resource.org.clone(),
            state: state.as_str().to_owned(),
            checked_at: check(resource).at.map(Moment),
            unchecked: is_unchecked(*state, resource),
            since: problems.first().and_then(|problem| problem.since).map(Moment),
            reason: problems.first().map(|problem| reason(&call, problem, Some(resource))),
            access_summary: AccessSummary::of(&call.state, resource, &mut work),
        }
    };
    let past = |record: &ProblemRecord| {
        let until = record.ended.map(|(_, at)| Moment(at));
        record.problem.is_visible_to(principal).then(|| Problem { until, ..shown(&call, &record.problem) })
    };
    let list = ProblemList {
        summary: sentence(&visible, &states, doubts, principal.can_read_cluster().then_some(&overview.nodes)),
        problems: visible.iter().take(LIST_MAX).map(|problem| shown(&call, problem)).collect(),
        problem_count: visible.len(),
        applications: applications.iter().map(status).collect(),
        application_count: states.len(),
        failing_count: count(ApplicationState::Fails),
        disabled_count: count(ApplicationState::Disabled),
        maintenance_count: count(ApplicationState::Maintenance),
        unchecked_count: unchecked,
        nodes: overview.node_summary.clone().filter(|_| principal.can_read_cluster()),
        ended: (ended == Some(true)).then(|| state.problems().ended.iter().rev().filter_map(past).collect()),
        partial: partial_for(&call, partial),
    };
    Ok(ApiResponse::new(state.revision(), "problems", list))
}

pub(super) fn shown(call: &Call, problem: &ClusterProblem) -> Problem {
    Problem::new(problem, &call.state, |org| call.principal.can_read(org))
}

/// The reason can contain names and addresses of nodes.
pub(super) fn partial_for(call: &Call, reason: Option<String>) -> Option<String> {
    reason.map(|reason| {
        if call.principal.can_read_cluster() { reason } else { "the leader did not respond".to_owned() }
    })
}

/// Describes a problem that affects an object, as far as the caller can read it.
pub(super) fn reason(call: &Call, problem: &ClusterProblem, resource: Option<&Resource>) -> String {
    let repeats_the_name =
        resource.is_some_and(|resource| problem.summary == format!("{} fails", resource.host));
    match problem.is_visible_to(&call.principal) {
        true if repeats_the_name => problem.cause.clone(),
        true => format!("{}: {}", problem.summary, problem.cause),
        false => "the cluster has a problem that only its administrators can see".to_owned(),
    }
}

/// Returns the resource of a name: an exact match before a wildcard.
fn resource_of<'a>(state: &'a ClusterState, host: &HostName) -> Option<&'a Resource> {
    let all = || state.resources().values();
    all()
        .find(|resource| resource.host == *host)
        .or_else(|| all().find(|resource| resource.host.covers(host)))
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

/// Whether the subject of an explanation works now.
pub(super) struct Verdict {
    /// For example `works`.
    pub(super) text: String,
    pub(super) problems: Vec<Problem>,
    pub(super) partial: Option<String>,
}

pub(super) async fn verdict(call: &Call, about: &About) -> Verdict {
    let state = &call.state;
    let resource = match about {
        About::Host(host) => {
            resource_of(state, host).filter(|resource| call.principal.can_read(&resource.org))
        }
        _ => None,
    };
    let maintenance =
        resource.filter(|resource| resource.enabled).and_then(|resource| state.resource_spec(resource.id));
    let maintenance = maintenance.map(|spec| &spec.maintenance).filter(|spec| spec.is_active(super::now()));
    if let Some(period) = maintenance.and_then(MaintenanceSpec::period) {
        return Verdict { text: format!("is in maintenance {period}"), problems: Vec::new(), partial: None };
    }
    let have_responded = match resource.filter(|resource| resource.enabled) {
        Some(resource) => call.app.node.try_targets(resource.id).await,
        None => true,
    };
    let (overview, partial) = call.app.node.problems().await;
    let effects = Effects::of(&overview.problems);
    let of_object = |object: Object| {
        overview.problems.iter().filter(|problem| problem.subject.object == object).collect()
    };
    let (otherwise, mut problems): (&str, Vec<&ClusterProblem>) = match (about, resource) {
        (_, Some(resource)) if !resource.enabled => ("is disabled", Vec::new()),
        (_, Some(resource)) => {
            let text = match have_responded {
                false => "is slow, or fails: a target has not responded yet",
                true if call.app.node.last_check(state, resource.id).is_recent => "works",
                true => NOT_CHECKED,
            };
            (text, effects.on(resource).1)
        }
        (About::Site(id), _) => {
            let has_connector = state.local_nodes(*id).is_some() || state.connectors().contains_key(id);
            let text = match state.sites().get(id) {
                None => "is deleted",
                Some(site) if !site.enabled => "is disabled",
                Some(_) if !has_connector => "has no connector yet",
                Some(_) => "works",
            };
            (text, of_object(Object::Site(*id)))
        }
        (About::Node(id), _) => {
            let text = match state.nodes().get(id).map(|node| node.admin) {
                None => "is removed",
                Some(AdminState::Active) => "works",
                Some(AdminState::Drained) => "works, but is drained",
                Some(AdminState::Leaving) => "is leaving the cluster",
            };
            (text, of_object(Object::Node(*id)))
        }
        (About::Host(name), _) if state.settings().is_none_or(|settings| settings.control_host != *name) => {
            ("is not the name of an application", Vec::new())
        }
        (About::Host(name) | About::Certificate(name), _) => {
            let is_valid = |certificate: &Certificate| {
                let is_needed = state.resource_for(name).is_some() && is_fallback(state, &certificate.names);
                !is_needed
                    && certificate_status(state, &certificate.names, state.time()).kind
                        == CertificateStatus::Valid
            };
            let works =
                matches!(about, About::Host(_)) || served_certificate(state, name).is_some_and(is_valid);
            let found = overview.problems.iter().filter(|problem| concerns_name(problem, name));
            let blocked = effects.blocked().iter().copied().filter(|_| matches!(about, About::Host(_)));
            (if works { "works" } else { "is being ordered or renewed" }, found.chain(blocked).collect())
        }
    };
    // Without a leader, failed nodes stay in DNS answers, and sites keep their home nodes.
    if otherwise.starts_with("works") {
        problems.extend(overview.problems.iter().filter(|problem| problem.kind == ProblemKind::Quorum));
    }
    let is_blocked = |problem| matches!(about, About::Host(_)) && effects.blocked().contains(problem);
    let text = problems.first().and_then(|first| {
        let fails = match resource {
            Some(resource) => first.fails.contains(&resource.id),
            None if first.kind == ProblemKind::Quorum || is_blocked(first) => false,
            None => {
                first.severity == Severity::Critical
                    || matches!(first.kind, ProblemKind::Node | ProblemKind::Site)
            }
        };
        let since = first.since.unwrap_or(state.time());
        let verdict = match otherwise {
            _ if fails => "fails",
            _ if problems.iter().any(is_blocked) => "might be unreachable",
            NOT_CHECKED => "is not checked, and has a problem",
            _ => "works, but has a problem",
        };
        (fails || have_responded)
            .then(|| format!("{verdict} since {since}: {}", reason(call, first, resource)))
    });
    let visible = problems.into_iter().filter(|problem| problem.is_visible_to(&call.principal));
    Verdict {
        text: text.unwrap_or_else(|| otherwise.to_owned()),
        problems: visible.map(|problem| shown(call, problem)).collect(),
        partial: partial_for(call, partial),
    }
}
