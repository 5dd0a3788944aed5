//! Whether the subject of an explanation works now, and for an application, at which step a request fails.
//!
//! A caller who can read only organisations must not learn about nodes. So each problem gets its texts for this caller first, and all
//! sentences about it are written from those.

use pangolin_core::{
    ClusterState, HostName, Object,
    decide::{
        certificates::{CertificateStatus, certificate_status, is_fallback, served_certificate},
        reach::{Reach, uses_of},
    },
    explain::{
        networks::network_state,
        problems::{hidden_name_id, page_problem, refusal_id, summary::Effects},
        why::{
            About, DnsFinding, PathEvidence, StageVerdict, TargetEvidence, needs_public_dns, request_path,
        },
    },
    model::{
        first_page::FirstPage,
        observation::NetworkState,
        problems::{ClusterProblem, ProblemKind, Severity},
        reach::PortUse,
        record::{AdminState, Certificate, Resource},
    },
    state::rights::Right,
    values::sort,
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
    let targets = async {
        match resource {
            Some(resource) if resource.enabled && !is_network => try_targets(call, resource).await,
            _ => TargetEvidence::Unknown,
        }
    };
    let ports = super::reach::try_ports(call, uses_for(&call.state, about, resource));
    let (targets, dns, page, ()) =
        tokio::join!(targets, look_up(call, about, resource), first_page(call, resource), ports);
    let (overview, partial) = call.app.node.problems().await;
    let for_caller =
        |problem: ClusterProblem| if call.principal.can_read_cluster() { problem } else { problem.for_org() };
    let all: Vec<ClusterProblem> = overview.problems.iter().cloned().map(for_caller).collect();
    let effects = Effects::of(&all);
    let (mut found, mut problems) = match resource {
        Some(resource) if resource.enabled && is_network => {
            (of_network(call, resource), effects.on(resource).1)
        }
        Some(resource) => (of_application(resource, &targets), effects.on(resource).1),
        None => of_other(&call.state, about, &all, &effects),
    };
    if let Some((name, resource)) = application {
        problems.retain(|problem| !concerns_other_name(problem, resource, name));
    }
    // The test that has just run is newer than the reports of other nodes.
    let tested = page.as_ref().and_then(|page| page_problem(&call.state, page)).map(|problem| {
        let listed = all.iter().find(|listed| listed.id == problem.id);
        ClusterProblem { since: listed.and_then(|listed| listed.since), ..for_caller(problem) }
    });
    if let Some((page, resource)) = page.as_ref().zip(resource) {
        problems.retain(|problem| problem.id != refusal_id(resource.id));
        match &tested {
            Some(problem) if page.refuses_proxy() => problems.push(problem),
            Some(problem) if found.state == Finding::WORKS => {
                let reason = Some(format!("{}. {}", problem.cause, problem.remedy.trim_end_matches('.')));
                found = Finding { reason, ..finding(Finding::WARNING, "responds, but with an error") };
            }
            _ => {}
        }
    }
    if let Some(resource) = resource {
        // Only a failure is more decisive than a refusal.
        let id = refusal_id(resource.id);
        sort::by_key(&mut problems, |problem| (!problem.fails.contains(&resource.id), problem.id != id));
    }
    // Without a leader, failed nodes stay in DNS answers, and sites keep their home nodes.
    if found.state == Finding::WORKS {
        problems.extend(all.iter().filter(|problem| problem.kind == ProblemKind::Quorum));
    }
    let path = application
        .map(|(name, resource)| path(call, name, resource, &problems, targets.clone(), dns.as_ref()));
    let path: Vec<PathStep> = path.unwrap_or_default();
    // In maintenance, only problems that also affect its page count, and they don't change the verdict.
    let is_paused = matches!(targets, TargetEvidence::Maintenance(_));
    if is_paused {
        let failing = path.iter().filter(|step| step.verdict == Finding::FAILS);
        problems.retain(|problem| failing.clone().any(|step| step.problem_id.as_ref() == Some(&problem.id)));
    }
    let is_blocked = |problem: &&ClusterProblem| {
        matches!(about, About::Host(_)) && problem.kind == ProblemKind::BlockedPort
    };
    let mut since = String::new();
    if let Some(first) = problems.first().filter(|_| !is_paused) {
        let fails = match resource {
            Some(resource) => first.fails.contains(&resource.id) || first.id == refusal_id(resource.id),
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
    if let Some(from_dns) = dns.and_then(|dns| with_dns(&found, dns)) {
        found = from_dns;
        since.clear();
    }
    if let Some(from_ports) = with_reach(call, &found, about, resource) {
        found = from_ports;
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

fn is_control_host(state: &ClusterState, about: &About) -> bool {
    matches!(about, About::Host(name) if state.settings().is_some_and(|settings| settings.control_host == *name))
}

/// Returns the public ports on which the subject depends.
fn uses_for(state: &ClusterState, about: &About, resource: Option<&Resource>) -> Vec<PortUse> {
    let mut uses = match resource {
        Some(resource) if resource.enabled => uses_of(state, resource),
        None if is_control_host(state, about) || matches!(about, About::Node(_)) => vec![PortUse::Https],
        _ => return Vec::new(),
    };
    uses.extend([PortUse::DnsOverUdp, PortUse::DnsOverTcp]);
    uses
}

/// Returns the finding that replaces "works", if no client from outside has shown that.
fn with_reach(call: &Call, found: &Finding, about: &About, resource: Option<&Resource>) -> Option<Finding> {
    let situation = call.app.node.situation();
    let view = situation.reach();
    if found.state != Finding::WORKS || !view.has_outside() {
        return None;
    }
    let reach = match (resource, about) {
        (Some(resource), _) => view.of_resources().of(resource)?,
        (None, About::Node(id)) => view.of_node(*id)?,
        (None, _) if is_control_host(&call.state, about) => view.reach(PortUse::Https),
        (None, _) => return None,
    };
    let reason = "no connector or visitor has recently arrived from outside the network of the nodes";
    let (state, words) = match reach {
        Reach::Outside => return None,
        Reach::ByNodes => (Finding::WORKS, format!("{} (reached only by nodes)", found.words)),
        Reach::NotChecked | Reach::NotReached => {
            (Finding::UNCHECKED, "is not checked from outside".to_owned())
        }
    };
    Some(Finding { reason: found.reason.clone().or(Some(reason.to_owned())), ..finding(state, &words) })
}

/// Looks up the name of an application or of the control host in public DNS.
async fn look_up(call: &Call, about: &About, resource: Option<&Resource>) -> Option<DnsFinding> {
    let About::Host(name) = about else { return None };
    let is_needed = match resource {
        Some(resource) => needs_public_dns(&call.state, resource),
        None => is_control_host(&call.state, about),
    };
    if !is_needed {
        return None;
    }
    let names_nodes = call.principal.can_read_cluster();
    let own = resource.map(|resource| &resource.org).or(call.principal.rights.orgs.keys().next());
    let org = if names_nodes { None } else { Some(own?) };
    let lookup = call.app.node.look_up(name, org).await;
    lookup.finding(&call.app.node.situation(), name, names_nodes)
}

/// Returns the finding that replaces `found`, if the lookup of the name has a worse result.
fn with_dns(found: &Finding, dns: DnsFinding) -> Option<Finding> {
    let works = found.state == Finding::WORKS;
    let worse = match dns.verdict {
        StageVerdict::Fails if ![Finding::FAILS, Finding::OFF].contains(&found.state.as_str()) => {
            finding(Finding::FAILS, "fails")
        }
        StageVerdict::Warning if works => finding(Finding::WARNING, "works, but has a problem"),
        StageVerdict::NotChecked if works && dns.lacks_evidence => {
            finding(Finding::UNCHECKED, "is not checked")
        }
        _ => return None,
    };
    Some(Finding { reason: Some(dns.summary), ..worse })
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

/// Tests the first page of an application, if the caller can change its targets, and visitors get it.
async fn first_page(call: &Call, resource: Option<&Resource>) -> Option<FirstPage> {
    let resource = resource?;
    let can_change = call.principal.rights.within(Some(&resource.org)) == Some(Right::Administer);
    let is_in_maintenance =
        call.state.resource_spec(resource.id)?.maintenance.describe_current(super::now()).is_some();
    // A slow application would not respond in time.
    let is_slow = call.app.node.last_check(&call.state, resource.id).slow.is_some();
    if !can_change || is_in_maintenance || is_slow {
        return None;
    }
    call.app.node.test_first_page(resource.id).await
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
            let has_connector = state.local_nodes(*id).is_some() || state.registrations().contains_key(id);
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
    dns: Option<&DnsFinding>,
) -> Vec<PathStep> {
    let situation = &call.app.node.situation();
    let names_nodes = call.principal.can_read_cluster();
    let steps =
        request_path(&PathEvidence { situation, name, resource, problems, targets, dns, names_nodes });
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
