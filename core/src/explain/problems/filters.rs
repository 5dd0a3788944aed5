//! Checks that fail because of a filter that probably does not affect visitors. They are warnings, and no application fails.

use std::collections::{BTreeMap, BTreeSet};

use super::Situation;
use crate::{
    decide::reach::{Filter, PortFailure, PortVerdict},
    explain::networks::site_name,
    model::{
        decision::Subject,
        problems::{ClusterProblem, OrgTexts, ProblemKind},
        reach::{PortUse, PublicPort},
        traffic::PortKind,
    },
    state::changes::Record as _,
    values::{NodeId, SiteId, list_in_words},
};

/// A port whose checks fail.
struct FilteredPort<'a> {
    node: NodeId,
    port: PublicPort,
    failure: PortFailure<'a>,
}

/// The ports whose checks fail, by their filter.
#[derive(Default)]
pub(super) struct Filters<'a> {
    of_sites: BTreeMap<SiteId, Vec<FilteredPort<'a>>>,
    of_nodes: Vec<FilteredPort<'a>>,
}

impl<'a> Filters<'a> {
    pub(super) fn find(situation: &'a Situation) -> Self {
        let reach = situation.reach();
        let mut filters = Self::default();
        for (node, report) in situation.reports() {
            for port in reach.ports(node) {
                // The node itself explains this failure.
                if let PortUse::Published(number) = port.usage
                    && report.closed_ports.contains_key(&PortKind::Tcp(number))
                {
                    continue;
                }
                if reach.is_closed_by_traefik(node, port.usage) {
                    continue;
                }
                if let PortVerdict::Filtered(checks) = reach.judge(node, port) {
                    let ports = match checks.filter {
                        Filter::OfSite(site) => filters.of_sites.entry(site).or_default(),
                        Filter::OfNodes => &mut filters.of_nodes,
                    };
                    ports.push(FilteredPort { node, port, failure: checks.failure });
                }
                for (site, cause) in reach.outweighed_sites(node, port) {
                    let failure = PortFailure { sites: [(site, cause)].into(), ..PortFailure::default() };
                    filters.of_sites.entry(site).or_default().push(FilteredPort { node, port, failure });
                }
            }
        }
        filters
    }

    /// Returns whether the problem of a site also explains the withdrawal of a node.
    pub(super) fn explains_withdrawal(&self, situation: &Situation, node: NodeId) -> bool {
        self.of_sites.values().flatten().any(|one| one.node == node && one.is_withdrawn(situation))
    }

    pub(super) fn problems(&self, situation: &Situation) -> Vec<ClusterProblem> {
        let of_sites = self.of_sites.iter().filter_map(|(site, ports)| of_site(situation, *site, ports));
        of_sites.chain(of_nodes(situation, &self.of_nodes)).collect()
    }
}

impl FilteredPort<'_> {
    fn is_withdrawn(&self, situation: &Situation) -> bool {
        self.port.usage == PortUse::Https
            && situation.state.topology.is_withdrawn(self.node, self.port.family())
    }
}

/// Returns `port 443`, or `the ports 53, 80 and 443`.
fn numbers(ports: &[FilteredPort<'_>]) -> String {
    let numbers: BTreeSet<u16> = ports.iter().map(|one| one.port.address.port()).collect();
    let numbers: Vec<String> = numbers.iter().map(u16::to_string).collect();
    format!("{} {}", if numbers.len() == 1 { "port" } else { "the ports" }, list_in_words(&numbers))
}

/// Describes the first failure, that of HTTPS if there is one.
fn first_failure(situation: &Situation, ports: &[FilteredPort<'_>]) -> Option<String> {
    let first = ports.iter().min_by_key(|one| one.port.usage)?;
    Some(situation.reach().describe(first.port, &first.failure))
}

fn of_site(situation: &Situation, id: SiteId, ports: &[FilteredPort<'_>]) -> Option<ClusterProblem> {
    let state = &situation.state;
    let site = state.sites().get(&id)?;
    let nodes: BTreeSet<NodeId> = ports.iter().map(|one| one.node).collect();
    let nodes = situation.names_of(nodes);
    let families: BTreeSet<String> = ports.iter().map(|one| one.port.family().to_string()).collect();
    let families = list_in_words(&Vec::from_iter(families));
    let numbers = numbers(ports);
    let check =
        format!("Check whether the site's network blocks outgoing {families} connections to {numbers}.");
    let mut remedy = format!(
        "{check} If not, check the firewalls in front of {nodes}: they might ban the site's address, or block all new visitors."
    );
    let withdrawn: BTreeSet<NodeId> =
        ports.iter().filter(|one| one.is_withdrawn(situation)).map(|one| one.node).collect();
    if !withdrawn.is_empty() {
        remedy += &format!(
            " Until a new visitor arrives, DNS answers leave out {}.",
            situation.names_of(withdrawn)
        );
    }
    let summary = |nodes: &str| {
        format!("site {} can't connect to {numbers} of {nodes} over {families}", site_name(state, id))
    };
    let org_texts = OrgTexts {
        summary: Some(summary("a node")),
        cause: Some("its test connections fail, but nothing shows that visitors fail too".to_owned()),
        remedy: Some(format!("{check} If not, ask an administrator of the cluster.")),
    };
    let texts = (
        summary(&nodes),
        format!("{}, but nothing shows that visitors fail too", first_failure(situation, ports)?),
        remedy,
    );
    Some(
        ClusterProblem::warning(ProblemKind::BlockedPort, format!("site:{id}"), site.subject(state), texts)
            .with_org_texts(org_texts),
    )
}

fn of_nodes(situation: &Situation, ports: &[FilteredPort<'_>]) -> Option<ClusterProblem> {
    let cause = first_failure(situation, ports)?;
    let texts = (
        format!("the nodes seem to admit only some clients at {}, such as a CDN", numbers(ports)),
        format!("the checks fail at all nodes, although visitors are served: {cause}"),
        "If your firewalls do this on purpose, set `node.check_ports = false` in the configuration of each node. Otherwise, open the \
         port, because new visitors might fail."
            .to_owned(),
    );
    Some(ClusterProblem::warning(ProblemKind::BlockedPort, "all:filter", Subject::cluster(), texts))
}
