//! Problems: everything that is broken, or about to break.
//!
//! [`problems`] returns the one list that `status`, `why`, the API, metrics and alerts show. A new check is one more case
//! of this function. The leader records the start and the end of each problem in the log (`recorded`).
//!
//! A problem of an organisation needs [`OrgTexts`](crate::model::problems::OrgTexts), or `why` shows that organisation no details.

mod addresses;
pub mod alerts;
mod api_keys;
mod applications;
pub mod block_lists;
mod blueprints;
mod capacity;
mod certificates;
mod clocks;
pub mod crowdsec;
mod databases;
mod deadlines;
mod delegation;
mod dns_providers;
pub mod downtime;
mod filters;
mod first_pages;
mod floating;
mod health_checks;
mod hidden_names;
mod locations;
mod networks;
mod nodes;
mod oidc;
mod outdated;
mod ports;
mod repeats;
mod rules;
mod services;
mod spares;
mod state_directory;
mod state_size;
pub mod summary;
pub mod tracker;
mod traefik;
mod versions;
pub mod vpn;
pub mod what_if;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

pub use applications::complete_failure;
pub(crate) use certificates::{prevents_certificate, status_for_org};
pub use clocks::CLOCK_DIFFERENCE_MAX;
pub use delegation::failover_note;
pub use dns_providers::provider_notes;
pub use first_pages::{page_problem, refusal_id};
pub use floating::floating_note;
pub use hidden_names::hidden_name_id;
pub(crate) use hidden_names::hiding_records;

use crate::{
    access::{
        principal::Principal,
        sites::{AtSites, at_sites},
    },
    decide::{
        database::Reports,
        new_address::{new_addresses, with_new_addresses},
    },
    model::{
        observation::{Observations, Report},
        problems::{ClusterProblem, ProblemKind, Severity},
    },
    state::ClusterState,
    values::{NodeId, SiteId, Slug, Timestamp, list_in_words, sort},
};

/// Everything from which one node derives the problems.
#[derive(Clone, Debug)]
pub struct Situation {
    /// The replicated state.
    pub state: ClusterState,
    /// The reports of the nodes.
    pub seen: Observations,
    /// The steady clock of this node, for the age of reports.
    pub now: Timestamp,
    /// The wall clock of this node.
    pub clock: Timestamp,
    /// This node.
    pub node: NodeId,
    /// The voters of Raft.
    pub voters: BTreeSet<NodeId>,
    /// Whether this node is in contact with a leader, or is the leader of a majority.
    pub has_leader: bool,
    /// How many milliseconds the wall clock of each node is ahead of `now`.
    pub clocks: BTreeMap<NodeId, i64>,
    /// The reports of the agents of supervised databases. Only the leader has them.
    pub agents: BTreeMap<crate::model::database::Kind, Reports>,
    /// Length of the encoded state, in bytes.
    pub state_size: usize,
}

impl Situation {
    /// Returns whether there is a leader, or enough voters respond to elect one.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.has_leader || self.can_elect()
    }

    fn can_elect(&self) -> bool {
        self.voters.iter().filter(|id| self.can_vote(**id)).count() > self.voters.len() / 2
    }

    /// Returns whether a node runs, and at least one other node reaches it.
    #[must_use]
    pub fn responds(&self, node: NodeId) -> bool {
        let own = self.seen.fresh(self.now).find(|(id, _)| *id == self.node);
        // The last reports of nodes that have failed together still confirm each other.
        let is_lost =
            |id: &NodeId| own.and_then(|(_, own)| own.peers.get(id)).is_some_and(|seen| !seen.alive);
        let reports = self.seen.fresh(self.now).filter(|(id, _)| !is_lost(id));
        let opinions = reports.filter_map(|(_, report)| report.peers.get(&node));
        let best = opinions.map(|seen| seen.alive).max();
        node == self.node || best.unwrap_or_else(|| self.seen.fresh(self.now).any(|(id, _)| id == node))
    }

    /// Returns whether a node does not respond, and has announced a shutdown in its last report.
    #[must_use]
    pub fn was_shut_down(&self, node: NodeId) -> bool {
        !self.responds(node) && self.seen.last(node).is_some_and(|report| report.is_shut_down)
    }

    /// Returns the current reports of the nodes that respond.
    pub fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.seen.fresh(self.now).filter(|(node, _)| self.responds(*node))
    }

    /// Returns at which of these sites of an organisation a client is.
    #[must_use]
    pub fn at_sites(&self, org: &Slug, sites: &[SiteId], client: IpAddr) -> AtSites {
        let reports: Vec<&Report> = self.reports().map(|(_, report)| report).collect();
        at_sites(&self.state, org, sites, client, &reports)
    }

    /// Returns the name of a node.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.state.node_name(node).to_string()
    }

    /// Returns the names of nodes as a text: `n1, n2 and n3`.
    #[must_use]
    pub fn names_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        list_in_words(&nodes.into_iter().map(|node| self.name_of(node)).collect::<Vec<_>>())
    }
}

impl ClusterProblem {
    /// Returns whether `principal` can read the problem.
    #[must_use]
    pub fn is_visible_to(&self, principal: &Principal) -> bool {
        principal.can_read_cluster() || self.subject.org.as_ref().is_some_and(|org| principal.can_read(org))
    }
}

/// Returns an address from outside, such as that of a client or in a DNS answer, for a reader who must not learn those of nodes.
pub(crate) fn address_for_org(state: &ClusterState, address: IpAddr) -> String {
    if state.topology.all_public_addresses().any(|own| own == address.to_canonical()) {
        return "an address of the cluster".to_owned();
    }
    address.to_string()
}

/// Returns all problems, the most urgent first.
#[must_use]
pub fn problems(situation: &Situation) -> Vec<ClusterProblem> {
    let checks: &[fn(&Situation) -> Vec<ClusterProblem>] = &[
        nodes::quorum,
        nodes::connections,
        outdated::nodes,
        ports::blocked,
        nodes::hosts,
        clocks::wrong_clocks,
        clocks::cluster_time,
        delegation::zones,
        dns_providers::connections,
        floating::problems,
        certificates::certificates,
        certificates::accounts,
        hidden_names::records,
        hidden_names::at_providers,
        applications::sites_and_applications,
        first_pages::refusals,
        applications::unused_ports,
        spares::lost,
        versions::old_programs,
        capacity::shortages,
        blueprints::refusals,
        services::backups,
        services::databases,
        services::sign_in,
        alerts::failing_channels,
        traefik::nodes,
        traefik::overlaps,
        databases::supervised,
        state_directory::losses,
        state_size::nearly_full,
        locations::lost_files,
        rules::without_database,
        rules::dead_denials,
        vpn::problems,
        networks::closed,
        oidc::missing_secrets,
        oidc::waiting_logouts,
        crowdsec::problems,
        block_lists::problems,
        rules::sites_without_address,
        deadlines::overdue,
        deadlines::conflicts,
        api_keys::expiring,
    ];
    let moved = new_addresses(&situation.state, &situation.seen, situation.now);
    let actual = Situation { state: with_new_addresses(&situation.state, &moved), ..situation.clone() };
    let mut found: Vec<ClusterProblem> = checks.iter().flat_map(|check| check(&actual)).collect();
    addresses::add_new_addresses(situation, &moved, &mut found);
    if situation.state.is_practice_copy() {
        found.retain(|problem| !problem.kind.is_about_outside_service());
    }

    sort(&mut found);
    found
}

/// Returns the problems that the field `remarks` of the status also contains, for programs that read it.
#[must_use]
pub fn remarks(situation: &Situation) -> Vec<String> {
    let checks = [
        nodes::connections,
        nodes::hosts,
        clocks::wrong_clocks,
        applications::unused_ports,
        services::sign_in,
    ];
    let found = checks.iter().flat_map(|check| check(situation));
    found.filter(|problem| problem.kind != ProblemKind::Node).map(|problem| problem.to_string()).collect()
}

fn sort(problems: &mut [ClusterProblem]) {
    sort::by(problems, |a, b| order(a).cmp(&order(b)));
}

fn order(problem: &ClusterProblem) -> (Reverse<Severity>, ProblemKind, &str, &str) {
    (Reverse(problem.severity), problem.kind, &problem.subject.name, &problem.id)
}
