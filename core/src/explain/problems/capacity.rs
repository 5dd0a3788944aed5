//! Nodes and connectors that refuse visitors because they have reached a limit.

use std::collections::BTreeMap;

use super::Situation;
use crate::{
    model::{
        capacity::{Limit, LimitDescription, LimitScope, RAISE_FILE_LIMIT, ReachedLimit},
        observation::Shortage,
        problems::{ClusterProblem, OrgTexts, ProblemKind},
    },
    state::{ClusterState, changes::Record as _},
    values::{CollectMap, NodeId, SiteId},
};

pub(super) fn shortages(situation: &Situation) -> Vec<ClusterProblem> {
    let mut problems: BTreeMap<String, ClusterProblem> = BTreeMap::new();
    for (node, report) in situation.reports() {
        let open_files = report.reached_file_limit.map(|value| ReachedLimit {
            name: Limit::OpenFiles.name().to_owned(),
            scope: LimitScope::Node,
            value: Some(value),
            client: None,
        });
        let reached = report.reached_limits.iter().chain(&open_files);
        // One problem is enough for a resource, even if several nodes refuse its visitors.
        for problem in reached.filter_map(|reached| at_node(&situation.state, node, reached)) {
            problems.entry(problem.id.clone()).or_insert(problem);
        }
    }
    problems.into_values().chain(at_connectors(situation)).collect()
}

/// Returns the problem of a limit. None if the limit is that of a later version, or if its object was deleted.
fn at_node(state: &ClusterState, id: NodeId, reached: &ReachedLimit) -> Option<ClusterProblem> {
    let node = state.nodes().get(&id)?;
    let limit = Limit::named(&reached.name)?;
    let LimitDescription { severity, refused, unit, remedy } = limit.description();
    if let (Limit::UntrustedProxy, Some(proxy)) = (limit, reached.client) {
        return super::rules::untrusted_proxy(state, proxy);
    }
    let resource = match reached.scope {
        LimitScope::Node => None,
        LimitScope::Resource(id) => Some(state.resources().get(&id)?),
        LimitScope::Target(id) => Some(state.resources().get(&state.targets().get(&id)?.resource)?),
    };
    let mut summary = format!("{} refuses {refused}", node.spec.name);
    let mut cause = match reached.value {
        Some(value) => format!("it has reached its limit of {value} {unit}"),
        None => format!("it has reached the limit of {unit}"),
    };
    let mut org_cause = cause.clone();
    if let Some(client) = reached.client {
        cause += &format!("; the last refused client is {client}");
        org_cause += &format!("; the last refused client is {}", super::address_for_org(state, client));
    }
    let (key, subject) = match resource {
        Some(resource) => {
            summary += &format!(" for {}", resource.host);
            (format!("resource:{}:{}", resource.id, limit.name()), resource.subject(state))
        }
        None if limit == Limit::OpenFiles => (format!("node:{id}"), node.subject(state)),
        None => (format!("node:{id}:{}", limit.name()), node.subject(state)),
    };
    let problem =
        ClusterProblem::warning(ProblemKind::Capacity, key, subject, (summary, cause, remedy.to_owned()));
    Some(ClusterProblem {
        severity,
        degrades: resource.iter().map(|resource| resource.id).collect(),
        org_texts: resource.map(|resource| OrgTexts {
            summary: Some(format!("a node refuses {refused} for {}", resource.host)),
            ..OrgTexts::with_cause(org_cause)
        }),
        ..problem
    })
}

fn at_connectors(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let sites = full_connectors(situation).into_iter().filter_map(|(id, shortage)| {
        let site = state.sites().get(&id)?;
        let connectors = situation.seen.connectors(id, |node| !situation.responds(node), situation.now);
        let active = connectors.iter().find(|connector| connector.active);
        let host = active.map(|connector| format!(" at {}", connector.address.ip())).unwrap_or_default();
        let (cause, remedy) = match shortage {
            Shortage::OpenFiles => ("it has reached its limit of open files", RAISE_FILE_LIMIT),
            Shortage::Connections => (
                "it has the highest possible number of connections",
                "Move some targets to another site, with its own connector.",
            ),
        };
        let summary = |host: &str| {
            format!("the connector of site {}/{}{host} refuses connections", site.org, site.nice_id)
        };
        let texts = (summary(&host), cause.to_owned(), remedy.to_owned());
        let problem =
            ClusterProblem::warning(ProblemKind::Capacity, format!("site:{id}"), site.subject(state), texts);
        Some(problem.with_org_texts(OrgTexts { summary: Some(summary("")), ..OrgTexts::SAME }))
    });
    sites.map(|problem| problem.critical_if(true)).collect()
}

/// Returns what to do about a failing target of a site if a shortage explains the failure.
pub(super) fn remedy_for_target(situation: &Situation, site: SiteId) -> Option<String> {
    let is_full = situation.reports().any(|(_, report)| report.full_connectors.contains_key(&site));
    let is_node_full = situation.reports().any(|(_, report)| report.reached_file_limit.is_some());
    let program = if is_full { Some("The connector of its site") } else { is_node_full.then_some("A node") };
    program.map(|program| format!("{program} refuses connections at a limit, so the application might work. Solve that problem first."))
}

fn full_connectors(situation: &Situation) -> BTreeMap<SiteId, Shortage> {
    situation.reports().flat_map(|(_, report)| report.full_connectors.clone()).collect_map()
}
