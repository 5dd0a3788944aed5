//! Offline sites, and applications whose targets fail.
//!
//! An offline site is one problem, with all applications that depend on it. A resource in maintenance has no problems.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use super::{Situation, health_checks};
use crate::{
    model::{
        Object, TargetSpec,
        check_failure::{CheckFailure, CheckFault},
        legacy::texts::target_fault,
        observation::{LastSuccess, TargetFailure, TargetFault, TargetHealth},
        problems::{Advice, ClusterProblem, OrgTexts, ProblemKind, RemedyAction, TargetCorrection},
        record::{Method, Node, NodeRole, Resource, Site, Target},
        routing::PathRule,
    },
    state::{ClusterState, TargetsByResource, changes::Record as _, url},
    values::{CollectMap, NodeId, ResourceId, SiteId, TargetId, Timestamp},
};

/// Most targets that the cause of a problem describes.
const TARGETS_SHOWN: usize = 3;

/// How long a control socket can stay open after its connector has lost the network: the idle timeout of sockets, and one check.
const DEAD_SOCKET_TIME: Duration = Duration::from_secs(65);

/// The effect if no target of a resource works.
const FAILS: &str = "fails";

/// Returns the summary of such a problem, which adds nothing to the state of the resource.
#[must_use]
pub fn complete_failure(resource: &Resource) -> String {
    format!("{} {FAILS}", resource.host)
}

/// The requests that a target receives: the protocol and the number of a port, or a path. Targets can replace each other within a group.
type Group = (Option<(Method, Option<u16>)>, Option<PathRule>);

/// Why a target fails.
struct Failure {
    fault: TargetFault,
    /// Why its health check fails, if this is the fault and a node reports it.
    check: Option<CheckFailure>,
    /// The reported text, which can contain anything.
    reason: String,
    since: Option<Timestamp>,
}

pub(super) fn sites_and_applications(situation: &Situation) -> Vec<ClusterProblem> {
    except_for(situation, &situation.state.in_maintenance(situation.clock).collect())
}

/// Returns the problems that sites and applications would have without maintenance.
pub(super) fn without_maintenance(situation: &Situation) -> Vec<ClusterProblem> {
    except_for(situation, &BTreeSet::new())
}

fn except_for(situation: &Situation, paused: &BTreeSet<ResourceId>) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let mut sites = offline_sites(situation);
    let failures = failing_targets(situation);
    let mut problems = Vec::new();
    let still_serves = |target: &Target| {
        failures.get(&target.id).is_some_and(|failure| is_contradicted(situation, target, failure))
    };
    // Sites with targets of resources in maintenance.
    let mut excused = BTreeSet::new();
    let enabled: Vec<SiteId> =
        state.sites().values().filter(|site| site.enabled).map(|site| site.id).collect();
    let is_used = |target: &&Target| target.enabled && enabled.binary_search(&target.site).is_ok();
    let all_targets = TargetsByResource::new(state);
    let mut targets = Vec::<&Target>::new();
    for resource in state.resources().values().filter(|resource| resource.enabled) {
        if let Some(network) = state.network_of(resource.id) {
            if let Some(problem) = sites.get_mut(&network.site_id) {
                problem.fails.push(resource.id);
            }
            continue;
        }
        targets.clear();
        targets.extend(all_targets.of(resource.id).filter(is_used));
        if paused.contains(&resource.id) {
            excused.extend(targets.iter().map(|target| target.site));
            continue;
        }
        if targets.is_empty() {
            problems.extend(without_target(state, resource));
            continue;
        }
        if !targets.iter().any(|target| sites.contains_key(&target.site) || failures.contains_key(&target.id))
        {
            continue;
        }
        let is_lost = |target: &Target| {
            sites.contains_key(&target.site) || (failures.contains_key(&target.id) && !still_serves(target))
        };
        let served: BTreeSet<Group> =
            targets.iter().filter(|target| !is_lost(target)).map(|target| group(state, target)).collect();
        let is_needed = |target: &Target| served.is_empty() || !served.contains(&group(state, target));
        let mut failing: Vec<(&Target, &Failure)> = Vec::new();
        for &target in &targets {
            let Some(problem) = sites.get_mut(&target.site) else {
                failing.extend(failures.get(&target.id).map(|failure| (target, failure)));
                continue;
            };
            let list = if is_needed(target) { &mut problem.fails } else { &mut problem.degrades };
            if list.last() != Some(&resource.id) {
                list.push(resource.id);
            }
        }
        if failing.is_empty() {
            continue;
        }
        let needed = failing.iter().find(|(target, _)| is_needed(target));
        let effect = match needed {
            None if failing.iter().all(|(target, _)| still_serves(target)) => {
                "responds, but does not pass its health check".to_owned()
            }
            None => format!("has lost {} of {} targets", failing.len(), targets.len()),
            Some(_) if served.is_empty() => FAILS.to_owned(),
            Some((target, _)) => partial_failure(&group(state, target), &served),
        };
        problems.extend(application(situation, resource, &effect, &failing, needed.is_some()));
    }
    // A site is not a problem if it is new or in maintenance, and nothing else depends on it.
    let is_in_use = |(id, problem): &(SiteId, ClusterProblem)| {
        (state.registrations().contains_key(id) && !excused.contains(id))
            || !problem.fails.is_empty()
            || !problem.degrades.is_empty()
    };
    problems.extend(sites.into_iter().filter(is_in_use).map(|(_, problem)| {
        let has_effect = !problem.fails.is_empty();
        problem.critical_if(has_effect)
    }));
    problems
}

/// Returns whether a target works for visitors although its health check fails. If all targets are unhealthy, nodes still try them.
fn is_contradicted(situation: &Situation, target: &Target, failure: &Failure) -> bool {
    let check = failure.check.as_ref();
    let status = check.filter(|check| check.fault == CheckFault::Status).and_then(|check| check.status);
    // Only an application that runs can ask for a sign-in.
    let asks_for_sign_in = matches!(status, Some(300..=399 | 401 | 403))
        || check.is_some_and(|check| check.fault == CheckFault::Redirect);
    // An earlier visitor counts for as long as it responds, so that a quiet application causes no alert after each visit.
    let responds = status.is_some_and(|status| status < 500)
        || check.is_some_and(|check| check.fault == CheckFault::LookupOrRedirect);
    let mut successes =
        situation.reports().filter_map(|(_, report)| report.serving_unhealthy.get(&target.id));
    let shows_page =
        || situation.state.resource_spec(target.resource).is_some_and(|spec| spec.maintenance.automatic);
    failure.fault == TargetFault::HealthCheck
        && !shows_page()
        && (asks_for_sign_in || successes.any(|last| responds || *last == LastSuccess::Recent))
}

/// Returns whether a health check of a resource has no result, as after a restart of its connector or of the nodes.
pub(super) fn awaits_health_check(
    situation: &Situation,
    resource: ResourceId,
    problems: &[ClusterProblem],
) -> bool {
    let state = &situation.state;
    let has_result = |target: &Target| {
        let mut results = situation.reports().filter_map(|(_, report)| report.targets.get(&target.id));
        results.any(|health| *health != TargetHealth::Unknown)
    };
    // An offline site can stay so for weeks, while the other targets of the resource have recovered.
    let is_expected = |target: &Target| {
        let is_optional = |problem: &ClusterProblem| {
            problem.subject.object == Object::Site(target.site)
                && problem.kind == ProblemKind::Site
                && !problem.fails.contains(&resource)
        };
        state.sites().get(&target.site).is_some_and(|site| site.enabled) && !problems.iter().any(is_optional)
    };
    let is_checked =
        |target: &&Target| target.enabled && target.health_check.is_some() && target.method != Method::Udp;
    state.resources().get(&resource).is_some_and(|resource| resource.enabled)
        && state
            .targets_of(resource)
            .filter(is_checked)
            .any(|target| !has_result(target) && is_expected(target))
}

/// Returns the effect if no target of a group works, while the groups in `served` do.
fn partial_failure(group: &Group, served: &BTreeSet<Group>) -> String {
    let serves_a_path = served.iter().any(|(_, rule)| rule.is_some());
    match group {
        (_, Some(rule)) => format!("fails for {rule}"),
        (Some((Method::Udp, Some(port))), _) => format!("fails on port {port}/udp"),
        (Some((_, Some(port))), _) => format!("fails on port {port}/tcp"),
        (Some((Method::Udp, None)), _) => "fails on its UDP ports".to_owned(),
        (Some(_), _) => "fails on its TCP ports".to_owned(),
        (None, None) if serves_a_path => "fails, except for the paths that have their own target".to_owned(),
        (None, None) => "fails for all web requests".to_owned(),
    }
}

fn group(state: &ClusterState, target: &Target) -> Group {
    match target.method {
        Method::Tcp | Method::Udp => {
            (Some((target.method, state.target_spec(target.id).and_then(|spec| spec.public_port))), None)
        }
        _ => (None, state.target_spec(target.id).and_then(TargetSpec::rule)),
    }
}

fn application(
    situation: &Situation,
    resource: &Resource,
    effect: &str,
    failing: &[(&Target, &Failure)],
    fails: bool,
) -> Option<ClusterProblem> {
    let state = &situation.state;
    let (first, failure) = failing.first()?;
    let site = state.sites().get(&first.site)?;
    let cause = |describe: &dyn Fn(&Target, &Failure) -> String| {
        let mut reasons: Vec<String> =
            failing.iter().take(TARGETS_SHOWN).map(|(target, failure)| describe(target, failure)).collect();
        if failing.len() > TARGETS_SHOWN {
            reasons.push(format!("{} more targets fail", failing.len() - TARGETS_SHOWN));
        }
        reasons.join("; ")
    };
    let (remedy, advice) = match super::capacity::remedy_for_target(situation, site.id) {
        Some(remedy) => (remedy, None),
        None => match &failure.check {
            Some(check) => health_checks::remedy(state, first, site, check),
            None => remedy(first, site, failure.fault),
        },
    };
    let (remedy, advice) = match connector_on_node(situation, first, site, failure.fault) {
        Some(invitation) => {
            let text = format!("{invitation} Otherwise: {remedy}");
            let action = RemedyAction::InviteConnector { org: site.org.clone(), site: site.nice_id.clone() };
            (text.clone(), Some(Advice::new(text, action)))
        }
        None => (remedy, advice),
    };
    let reported = cause(&|target, failure| with_address(target, &failure.reason));
    let for_org = cause(&|target, failure| cause_for_org(state, target, failure));
    let texts = (format!("{} {effect}", resource.host), reported, remedy);
    let mut problem =
        ClusterProblem::warning(ProblemKind::Application, resource.id, resource.subject(state), texts)
            .with_org_texts(OrgTexts::with_cause(for_org));
    problem.since = failing.iter().filter_map(|(_, failure)| failure.since).min();
    if fails { &mut problem.fails } else { &mut problem.degrades }.push(resource.id);
    Some(problem.with_advice(advice.map(|advice| for_owner(state, resource, advice))).critical_if(fails))
}

/// Describes a failure without its reported text.
fn cause_for_org(state: &ClusterState, target: &Target, failure: &Failure) -> String {
    let what = match failure.fault {
        TargetFault::HealthCheck => {
            return health_checks::cause_for_org(state, target, failure.check.as_ref());
        }
        TargetFault::Other => "can't be reached, or sends no valid response",
        TargetFault::NeedsHttps => "expects TLS",
        TargetFault::NeedsHttp => "expects HTTP/1 without TLS",
        TargetFault::NeedsH2c => "expects HTTP/2 without TLS",
        TargetFault::ServerName => "refuses the TLS server name",
        TargetFault::Certificate => "has a certificate that fails the verification",
        TargetFault::Unanswered => "closes the connection without a response",
        TargetFault::Lookup => "has a name without an address",
        TargetFault::Broken => "responds with the error of a gateway",
        TargetFault::HttpVersion => "refuses the version of HTTP",
        TargetFault::Closed => "closes the connection without data",
        TargetFault::Timeout => "does not respond in time",
    };
    format!("{} {what}", url(target))
}

/// Returns the remedy for a target that a connector with the address of a node can't reach. The line for a connector is printed on a
/// node, so it is easily pasted there.
fn connector_on_node(
    situation: &Situation,
    target: &Target,
    site: &Site,
    fault: TargetFault,
) -> Option<String> {
    let is_own_host =
        target.host == "localhost" || target.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if is_own_host || !matches!(fault, TargetFault::Other | TargetFault::Lookup) {
        return None;
    }
    let connectors = situation.seen.connectors(site.id, |_| false, situation.now);
    let address = connectors.first()?.address.ip().to_canonical();
    let has_address = |node: &&Node| {
        let forwarded =
            situation.seen.last(node.id).into_iter().flat_map(|report| report.forwarded_addresses.values());
        let mut own = node.spec.public_addresses.iter().copied().chain(forwarded.map(|host| host.address));
        own.any(|own| own == address)
    };
    situation.state.nodes().values().find(has_address)?;
    Some(format!(
        "The connector comes from the address of a node. If the application is in another network, run \
         `pangolinctl site invite {}/{}`, and paste its line on a host there.",
        site.org, site.nice_id
    ))
}

/// Replaces the advice to edit a target if a site manages its resource, because the site would revert the change.
fn for_owner(state: &ClusterState, resource: &Resource, advice: Advice) -> Advice {
    let is_from_site = state.resource_spec(resource.id).is_some_and(|spec| state.origin_of(spec).is_some());
    let is_edit = |action: &RemedyAction| matches!(action, RemedyAction::EditTarget { .. });
    if !is_from_site || !advice.actions.iter().any(is_edit) {
        return advice;
    }
    let text = format!("{} To change the target, edit the blueprint or the labels in its site.", advice.text);
    Advice { text, actions: Vec::new() }
}

/// Returns the remedy with its command, and the advice without it.
pub(super) fn remedy(target: &Target, site: &Site, fault: TargetFault) -> (String, Option<Advice>) {
    let place = format!("{} in site {}/{}", url(target), site.org, site.nice_id);
    let correction = match fault {
        TargetFault::NeedsHttps => TargetCorrection::Method(Method::Https),
        TargetFault::NeedsHttp => TargetCorrection::Method(Method::Http),
        TargetFault::NeedsH2c => TargetCorrection::Method(Method::H2c),
        TargetFault::ServerName => TargetCorrection::ServerName,
        TargetFault::Certificate => TargetCorrection::Verification,
        TargetFault::HealthCheck | TargetFault::Unanswered => TargetCorrection::HealthPath,
        TargetFault::Lookup => TargetCorrection::Host,
        TargetFault::Other | TargetFault::HttpVersion | TargetFault::Closed => TargetCorrection::Address,
        TargetFault::Timeout => {
            let remedy = format!(
                "Check or restart the application at {place}. It accepts connections, but does not respond. If only this \
                 page is so slow, name a faster one with `pangolinctl target update {} --health-path PATH`, or use \
                 `--watch never`.",
                target.id
            );
            let advice = format!(
                "Check or restart the application at {place}. It accepts connections, but does not respond. If only this \
                 page is so slow, name a faster one in the health check of the target."
            );
            let correction = TargetCorrection::HealthPath;
            let action =
                RemedyAction::EditTarget { resource: target.resource, target: target.id, correction };
            return (remedy, Some(Advice::new(advice, action)));
        }
        TargetFault::Broken => {
            let remedy = format!(
                "Check or restart the application at {place}. It accepts connections, but does not work."
            );
            return (remedy, None);
        }
    };
    let action = RemedyAction::EditTarget { resource: target.resource, target: target.id, correction };
    let command = format!("`{}`", action.command());
    let with_scheme = |scheme| {
        (
            format!("Run {command}."),
            format!("Change the address of the target so that it begins with {scheme}://."),
        )
    };
    let (remedy, advice) = match fault {
        TargetFault::NeedsHttps => with_scheme("https"),
        TargetFault::NeedsHttp => with_scheme("http"),
        TargetFault::NeedsH2c => with_scheme("h2c"),
        TargetFault::ServerName => (
            format!("Set the name that {place} expects, with {command}."),
            format!("Set the TLS server name that {place} expects."),
        ),
        TargetFault::Certificate => (
            format!(
                "To see or pin the certificate at {place}, run `pangolinctl target certificate {}`. Or renew it, or correct {command}.",
                target.id
            ),
            format!(
                "Renew the certificate at {place}, or correct the trusted roots and the TLS server name of the target."
            ),
        ),
        TargetFault::HealthCheck => (
            format!(
                "Check the application at {place}. If it works, correct the check with {command}, or with the other --health options."
            ),
            format!("Check the application at {place}. If it works, correct the health check of the target."),
        ),
        TargetFault::Unanswered => (
            format!(
                "Start the application at {place}. If it runs, but serves only some paths, name one with {command}, or use `--watch never`."
            ),
            format!(
                "Start the application at {place}. If it runs, but serves only some paths, name one in the health check of the target."
            ),
        ),
        TargetFault::Lookup => (
            format!("Check the name of {place}, and DNS there. To change it, use {command}."),
            format!("Check the name of {place}, and DNS there."),
        ),
        _ => (
            format!("Start the application at {place}. If the address is wrong, use {command}."),
            format!(
                "Start the application at {place}. If the address or the port is wrong, edit the target."
            ),
        ),
    };
    (remedy, Some(Advice::new(advice, action)))
}

fn with_address(target: &Target, reason: &str) -> String {
    if reason.contains(&target.host) { reason.to_owned() } else { format!("{reason} ({})", url(target)) }
}

fn without_target(state: &ClusterState, resource: &Resource) -> Option<ClusterProblem> {
    if state.resource_spec(resource.id).is_some_and(|spec| !spec.redirects.is_empty()) {
        return None;
    }
    let host = &resource.host;
    let org = &resource.org;
    let target = state.targets_of(resource.id).max_by_key(|target| target.enabled);
    let (cause, advice, action) = match target.map(|target| (target, state.sites().get(&target.site))) {
        None => (
            "none was added".to_owned(),
            "Add a target, or disable the application.",
            RemedyAction::AddTarget { org: org.clone(), resource: resource.id, host: host.clone() },
        ),
        Some((target, Some(site))) if target.enabled => (
            format!("the site {}/{} is disabled", site.org, site.nice_id),
            "Enable the site, or disable the application.",
            RemedyAction::EnableSite { org: site.org.clone(), site: site.nice_id.clone() },
        ),
        Some((target, _)) => (
            "all of them are disabled".to_owned(),
            "Enable a target, or disable the application.",
            RemedyAction::EditTarget {
                resource: resource.id,
                target: target.id,
                correction: TargetCorrection::Enable,
            },
        ),
    };
    let texts = (
        format!("{host} has no target"),
        cause,
        format!("Run `{}`, or disable the application.", action.command()),
    );
    let problem =
        ClusterProblem::warning(ProblemKind::MissingTarget, resource.id, resource.subject(state), texts)
            .with_org_texts(OrgTexts::SAME);
    let advice = for_owner(state, resource, Advice::new(advice, action));
    Some(ClusterProblem { fails: vec![resource.id], ..problem }.with_advice(advice))
}

/// Returns the open ports without a target.
pub(super) fn unused_ports(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let ports = state.open_ports().chain(state.private_ports()).filter_map(|(resource, kind, _)| {
        let resource = state.resources().get(&resource).filter(|resource| resource.enabled)?;
        let method = kind.target_method();
        if !state.port_targets(resource.id, kind).is_empty() {
            return None;
        }
        let scheme = if method == Method::Udp { "udp" } else { "tcp" };
        let texts = (
            format!("{kind} of {} has no target", resource.host),
            format!("the application needs one whose address begins with {scheme}://"),
            format!("Add one, or close the port: see `pangolinctl port list --org {}`.", resource.org),
        );
        let key = format!("{}:{kind}", resource.id);
        let problem =
            ClusterProblem::warning(ProblemKind::MissingTarget, key, resource.subject(state), texts)
                .with_org_texts(OrgTexts::SAME);
        let text = format!("Add a target whose address begins with {scheme}://, or close the port.");
        let advice = Advice { text, actions: Vec::new() };
        Some(ClusterProblem { degrades: vec![resource.id], ..problem }.with_advice(advice))
    });
    ports.collect()
}

/// Returns the targets whose health checks fail, or that fail for the requests and the probes of a node.
fn failing_targets(situation: &Situation) -> BTreeMap<TargetId, Failure> {
    let mut failures = BTreeMap::new();
    let mut health: BTreeMap<TargetId, TargetHealth> = BTreeMap::new();
    for (_, report) in situation.reports() {
        for (id, TargetFailure { since, reason, fault }) in &report.failing_targets {
            let known = failures.entry(*id).or_insert_with(|| Failure {
                fault: fault.unwrap_or_else(|| target_fault(reason)),
                check: None,
                reason: reason.clone(),
                since: Some(*since),
            });
            known.since = known.since.min(Some(*since));
        }
        for (id, found) in &report.targets {
            health.entry(*id).and_modify(|best| *best = (*best).min(*found)).or_insert(*found);
        }
    }
    let unhealthy = health.into_iter().filter(|(_, health)| *health == TargetHealth::Unhealthy);
    let reasons = health_checks::failures(situation);
    let targets = unhealthy.filter_map(|(id, _)| situation.state.targets().get(&id));
    for target in targets.filter(|target| target.health_check.is_some()) {
        let check = reasons.get(&target.id).copied();
        failures.entry(target.id).or_insert_with(|| Failure {
            fault: TargetFault::HealthCheck,
            check: check.cloned(),
            reason: health_checks::cause(&situation.state, target, check),
            since: None,
        });
    }
    failures
}

/// Returns whether a site has lost a tunnel so recently that its control socket might be dead, too.
fn might_have_dead_socket(situation: &Situation, site: SiteId) -> bool {
    situation.reports().any(|(_, report)| {
        report.tunnels.get(&site).is_some_and(|seen| report.clock.since(seen.since) < DEAD_SOCKET_TIME)
    })
}

fn offline_sites(situation: &Situation) -> BTreeMap<SiteId, ClusterProblem> {
    let state = &situation.state;
    let tunnels = situation.reports().flat_map(|(_, report)| &report.tunnels);
    let reached: BTreeSet<SiteId> = tunnels.filter(|(_, seen)| seen.alive).map(|(site, _)| *site).collect();
    let sockets: BTreeSet<SiteId> =
        situation.reports().flat_map(|(_, report)| &report.sockets).copied().collect();
    let data_nodes = state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
    let running: BTreeSet<NodeId> =
        data_nodes.map(|node| node.id).filter(|id| situation.responds(*id)).collect();
    // A node without a report might have the tunnel. A node that is cut off can't use it.
    let is_certain = situation.is_unreached()
        || running.iter().all(|id| situation.reports().any(|(reporter, _)| reporter == *id));
    let problem = |site: &Site| {
        let name = format!("{}/{}", site.org, site.nice_id);
        let mut advice = None;
        let mut org_texts = OrgTexts::SAME;
        let (cause, remedy) = match state.local_nodes(site.id) {
            Some(nodes) if nodes.is_empty() || !nodes.is_disjoint(&running) => return None,
            Some(nodes) => {
                org_texts.cause = Some("no node that can reach its targets responds".to_owned());
                org_texts.remedy = Some("Ask an administrator of the cluster to start these nodes.".to_owned());
                let names = situation.names_of(nodes.iter().copied());
                (format!("only {names} can reach its targets, and none of these nodes responds"), format!("Start {names}."))
            }
            None if reached.contains(&site.id) => return None,
            None if sockets.contains(&site.id) && might_have_dead_socket(situation, site.id) => (
                "no tunnel to its connector works".to_owned(),
                "Check the host of the connector, and the network between it and the nodes. `pangolin-connector doctor` tests \
                 the connection there."
                    .to_owned(),
            ),
            None if sockets.contains(&site.id) => (
                "its connector reaches the cluster, but no tunnel works".to_owned(),
                "Run `pangolin-connector doctor` in the site. A firewall might block UDP to the nodes.".to_owned(),
            ),
            None if state.registrations().contains_key(&site.id) => (
                "its connector is not connected to any node".to_owned(),
                "Check the host of the connector and its network. `pangolin-connector doctor` tests the connection there."
                    .to_owned(),
            ),
            None if state.site_spec(site.id).is_some_and(|spec| spec.imported_secret.is_some()) => (
                "its imported Newt has not signed in yet".to_owned(),
                "Point the name of the old server to the nodes, and stop the old server. `pangolinctl control-alias list` must show that name, unless it is the control host."
                    .to_owned(),
            ),
            None => {
                let action = RemedyAction::InviteConnector { org: site.org.clone(), site: site.nice_id.clone() };
                let remedy = format!("Install the connector: `{}` prints the command.", action.command());
                advice = Some(Advice::new("Invite a connector, and run the line of the invitation on a host in the site.", action));
                ("no connector has connected yet with its current secret".to_owned(), remedy)
            }
        };
        let texts = (format!("site {name} is offline"), cause, remedy);
        let problem = ClusterProblem::warning(ProblemKind::Site, site.id, site.subject(state), texts)
            .with_advice(advice)
            .with_org_texts(org_texts);
        let is_known =
            !state.registrations().contains_key(&site.id) || state.problems().open.contains_key(&problem.id);
        (is_certain || is_known).then_some((site.id, problem))
    };
    state.sites().values().filter(|site| site.enabled).filter_map(problem).collect_map()
}
