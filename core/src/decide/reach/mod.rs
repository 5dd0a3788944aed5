//! Judges whether visitors reach the public ports of the nodes.
//!
//! Nodes often share a network, so they can reach each other while nobody reaches them. Each data node therefore reports who has
//! arrived from outside, and which sites have failed to. [`ReachView::judge`] combines that with the tests between nodes, and
//! everything else uses its verdict: `withdrawal` for DNS answers and floating addresses, and `visitors` for applications.
//!
//! A node sees an arrival itself, while a failure is only a claim. So one arrival outweighs all failures that began before it.
//! `filters` recognises the remaining failures that affect only the checks, and `traefik` judges what a node reports about its Traefik.

mod filters;
mod traefik;
mod visitors;
pub(super) mod withdrawal;

use std::{collections::BTreeMap, time::Duration};

pub use filters::{Filter, FilteredChecks};
pub use visitors::{Reach, ResourceReach, uses_of};
pub use withdrawal::{WITHDRAWAL_MAX, WITHDRAWAL_MIN};

use crate::{
    model::{
        observation::{Observations, Report},
        reach::{
            EVIDENCE_LIFETIME, FAILED_ATTEMPTS_MIN, FailureCause, Family, PortEvidence, PortUse, PublicPort,
            SiteFailure,
        },
    },
    state::ClusterState,
    values::{NodeId, SiteId, Timestamp, list_in_words},
};

/// The failed tests of a single node move an address only after this time. If its own link is cut, the tests in the other
/// direction fail within one more round.
const SINGLE_TESTER_DELAY: Duration = Duration::from_secs(6);
/// A node that has just started has no evidence before this time.
const FIRST_CHECKS: Duration = Duration::from_secs(20);
/// An arrival is shown with its age after this time, and no longer shows that visitors get past a failure. A report can lack newer ones for a minute.
const OLD_ARRIVAL: Duration = Duration::from_secs(120);

/// Whether visitors reach a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortVerdict<'a> {
    /// A connector or a visitor has recently arrived from outside.
    Outside,
    /// Only other nodes have connected to it.
    ByNodes,
    /// Sites or all other nodes fail to connect.
    NotReached(PortFailure<'a>),
    /// They fail, but probably because of a filter that does not affect visitors.
    Filtered(FilteredChecks<'a>),
    /// Nothing outside its host has tried it.
    NotChecked,
}

impl<'a> PortVerdict<'a> {
    /// Returns the failure, if the port is not reached.
    #[must_use]
    pub fn failure(self) -> Option<PortFailure<'a>> {
        if let Self::NotReached(failure) = self { Some(failure) } else { None }
    }
}

/// Who fails to reach a port. At least one of the lists has an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortFailure<'a> {
    /// The sites whose attempts fail.
    pub sites: BTreeMap<SiteId, FailureCause>,
    /// The other nodes, each with its error, if all of them fail.
    pub nodes: BTreeMap<NodeId, &'a str>,
    /// Whether trusted sites fail, and their own lines are known not to block the port.
    pub is_confirmed: bool,
    /// Since when the confirming sites fail, or else the nodes, on this node's steady clock. Nodes before 0.7 don't report that.
    pub since: Option<Timestamp>,
}

impl PortFailure<'_> {
    /// Returns whether there is more than a claim that might be wrong.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.is_confirmed || !self.nodes.is_empty()
    }

    /// Returns the site, if the failure is only the claim of a single one. The node sees a missing route itself.
    #[must_use]
    pub fn only_site(&self) -> Option<SiteId> {
        let (site, cause) = self.sites.first_key_value()?;
        (self.sites.len() == 1 && self.nodes.is_empty() && *cause != FailureCause::NoRoute).then_some(*site)
    }
}

/// The evidence of all running nodes.
#[derive(Clone, Copy, Debug)]
pub struct ReachView<'a> {
    /// The replicated state.
    pub state: &'a ClusterState,
    /// The reports.
    pub seen: &'a Observations,
    /// The steady clock of this node.
    pub now: Timestamp,
}

impl<'a> ReachView<'a> {
    /// Returns the report of a node that serves visitors. The ports of others are closed on purpose.
    fn report(&self, node: NodeId) -> Option<&'a Report> {
        let (_, report) = self.seen.fresh(self.now).find(|(id, _)| *id == node)?;
        (report.serving == Some(true) && !report.stopping).then_some(report)
    }

    fn evidence(&self, node: NodeId, port: PublicPort) -> Option<&'a PortEvidence> {
        self.report(node)?.reach.ports.get(&port)
    }

    /// Returns the ports of a node that serves visitors, also those of the floating addresses that it holds.
    #[must_use]
    pub fn ports(&self, node: NodeId) -> Vec<PublicPort> {
        let Some(report) = self.report(node) else { return Vec::new() };
        let tested = report.public_ports.iter().filter_map(|(address, purpose)| {
            Some(PublicPort { usage: PortUse::of_purpose(purpose)?, address: *address })
        });
        let only_tested = tested.filter(|port| !report.reach.ports.contains_key(port));
        only_tested.chain(report.reach.ports.keys().copied()).collect()
    }

    /// Returns whether a port belongs to a floating address.
    #[must_use]
    pub fn is_floating(&self, port: &PublicPort) -> bool {
        self.state.topology.floating_address(port.address.ip()).is_some()
    }

    /// Returns the ports for HTTPS at the own addresses of a node in one family.
    fn https_ports(&self, node: NodeId, family: Family) -> Vec<PublicPort> {
        let Some(report) = self.report(node) else { return Vec::new() };
        let https = report.public_ports.iter().filter(|(_, purpose)| *purpose == "https");
        let ports = https.map(|(address, _)| PublicPort { usage: PortUse::Https, address: *address });
        ports.filter(|port| port.family() == family).collect()
    }

    /// Returns whether visitors reach a port of a node.
    #[must_use]
    pub fn judge(&self, node: NodeId, port: PublicPort) -> PortVerdict<'a> {
        match self.judge_checks(node, port) {
            PortVerdict::NotReached(failure) => match self.filter_of(node, port, &failure) {
                Some(filter) => {
                    let reach = self.remaining_reach(node, port);
                    PortVerdict::Filtered(FilteredChecks { filter, failure, reach })
                }
                None => PortVerdict::NotReached(failure),
            },
            verdict => verdict,
        }
    }

    /// Returns the verdict that follows from checks and arrivals alone. It is never [`PortVerdict::Filtered`].
    fn judge_checks(&self, node: NodeId, port: PublicPort) -> PortVerdict<'a> {
        let Some(report) = self.report(node) else { return PortVerdict::NotChecked };
        let evidence = report.reach.ports.get(&port);
        // A live tunnel shows that link and route are as they were. That is all that Newt can add.
        let is_renewed = port.usage == PortUse::Https && report.reach.has_tunnel;
        let arrival = evidence.and_then(|evidence| evidence.arrival);
        let arrival = arrival.filter(|at| is_renewed || report.at.since(*at) < EVIDENCE_LIFETIME);

        let mut tests = self.tests(node, port);
        tests.retain(|tester, error| error.is_none() || !self.is_cut_off(*tester, port.family()));
        let is_reached_by_nodes = tests.values().any(Option::is_none);
        let blocked_since = evidence.and_then(|evidence| evidence.blocked_since);
        let is_outweighed = blocked_since.is_some_and(|since| arrival > Some(since));
        let mut nodes = BTreeMap::new();
        if !is_reached_by_nodes && !is_outweighed {
            nodes.extend(tests.into_iter().filter_map(|(tester, error)| Some((tester, error?))));
        }

        let claims = evidence.map(|evidence| self.claims(evidence)).unwrap_or_default();
        let confirms = |site: SiteId, claim: &SiteFailure| {
            self.state.trusts_checks_of(site)
                && match claim.cause {
                    FailureCause::NoRoute | FailureCause::TunnelLost => true,
                    // The site's own proxy can have the same effect. A site with a proxy makes no attempts.
                    FailureCause::NoControlSocket => {
                        !is_reached_by_nodes || self.has_arrived_from(site, port)
                    }
                    _ => {
                        self.has_arrived_from(site, port)
                            && self.has_working_line(site, port.family(), node, claim.since)
                    }
                }
        };
        let confirming: Vec<&SiteFailure> =
            claims.iter().filter(|(site, claim)| confirms(**site, claim)).map(|(_, claim)| *claim).collect();
        let is_confirmed = are_enough(confirming.iter().copied());
        let mut sites = BTreeMap::new();
        if are_enough(claims.values().copied()) {
            sites.extend(claims.iter().map(|(site, claim)| (*site, claim.cause)));
        }

        if !sites.is_empty() || !nodes.is_empty() {
            let first_claim = confirming.iter().map(|claim| claim.since).min();
            let since = if is_confirmed { first_claim } else { blocked_since };
            let mut since = since.and_then(|since| self.seen.on_own_clock(node, since));
            // The node notes the start of failed tests a moment after they are reported.
            if since.is_none() && evidence.is_some() && !nodes.is_empty() {
                since = Some(self.now);
            }
            PortVerdict::NotReached(PortFailure { sites, nodes, is_confirmed, since })
        } else if arrival.is_some() && evidence.is_some_and(|evidence| !evidence.is_overdue) {
            PortVerdict::Outside
        } else if is_reached_by_nodes {
            PortVerdict::ByNodes
        } else {
            PortVerdict::NotChecked
        }
    }

    /// Returns the failures that no later arrival has outweighed.
    fn claims(&self, evidence: &'a PortEvidence) -> BTreeMap<SiteId, &'a SiteFailure> {
        let open = evidence.failures.iter().filter(|(site, failure)| {
            evidence.arrival <= Some(failure.since) && self.state.sites().contains_key(*site)
        });
        let mut claims = BTreeMap::new();
        claims.extend(open.map(|(site, failure)| (*site, failure)));
        claims
    }

    /// Returns whether an attempt of a site has arrived at this port number of any node. Many home lines block some ports.
    fn has_arrived_from(&self, site: SiteId, port: PublicPort) -> bool {
        let mut all = self.seen.fresh(self.now).flat_map(|(_, report)| &report.reach.ports);
        all.any(|(other, evidence)| other.is_like(&port) && evidence.arrived_sites.contains_key(&site))
    }

    /// Returns whether a site has reached any port in a family after a time of the clock of `node`. Otherwise, its own line can
    /// have failed, although its control socket is still open.
    fn has_working_line(&self, site: SiteId, family: Family, node: NodeId, since: Timestamp) -> bool {
        let since = self.seen.on_own_clock(node, since);
        self.seen.fresh(self.now).any(|(other, report)| {
            let mut ports = report.reach.ports.keys().filter(|port| port.family() == family);
            ports.any(|port| self.arrival_of(site, other, *port) > since)
        })
    }

    /// Returns the last arrival of a site's attempt at a port, on this node's steady clock.
    fn arrival_of(&self, site: SiteId, node: NodeId, port: PublicPort) -> Option<Timestamp> {
        self.seen.on_own_clock(node, *self.evidence(node, port)?.arrived_sites.get(&site)?)
    }

    /// Returns the results of the other nodes that have tested a port, each with its error.
    fn tests(&self, node: NodeId, port: PublicPort) -> BTreeMap<NodeId, Option<&'a str>> {
        let mut tests = BTreeMap::new();
        if port.usage != PortUse::DnsOverUdp {
            tests.extend(self.seen.fresh(self.now).filter_map(|(tester, report)| {
                Some((tester, report.port_checks.get(&node)?.get(&port.address)?.as_deref()))
            }));
        }
        tests
    }

    /// Returns whether a node has lost its own link, so that its failed tests of other nodes say nothing about them.
    #[must_use]
    pub fn is_cut_off(&self, node: NodeId, family: Family) -> bool {
        let others_have_tunnel = self.seen.fresh(self.now).any(|(_, report)| report.reach.has_tunnel);
        let lacks_tunnel = others_have_tunnel && !self.has_tunnel(node);
        self.https_ports(node, family).into_iter().any(|port| {
            self.fails_trusted_sites(node, port)
                || if self.fails_all_tests(node, port) {
                    lacks_tunnel
                } else {
                    self.has_just_recovered(node, port)
                }
        })
    }

    /// Returns whether the tests of a port have failed until a moment ago. Those that its node has made are then outdated.
    fn has_just_recovered(&self, node: NodeId, port: PublicPort) -> bool {
        self.evidence(node, port).is_some_and(|evidence| evidence.blocked_since.is_some())
            || self.has_recovered_within(node, port, SINGLE_TESTER_DELAY)
    }

    fn has_recovered_within(&self, node: NodeId, port: PublicPort, time: Duration) -> bool {
        let recovered_at = self.evidence(node, port).and_then(|evidence| evidence.recovered_at);
        self.report(node).zip(recovered_at).is_some_and(|(report, at)| report.at.since(at) < time)
    }

    /// Returns whether a node has lost its evidence in a restart, or is about to.
    #[must_use]
    pub fn is_restarting(&self, node: NodeId) -> bool {
        self.report(node).is_none_or(|report| report.at.since(report.started) < FIRST_CHECKS)
    }

    fn has_tunnel(&self, node: NodeId) -> bool {
        self.report(node).is_some_and(|report| report.reach.has_tunnel)
    }

    fn fails_all_tests(&self, node: NodeId, port: PublicPort) -> bool {
        let tests = self.tests(node, port);
        !tests.is_empty() && tests.values().all(Option::is_some)
    }

    fn fails_trusted_sites(&self, node: NodeId, port: PublicPort) -> bool {
        let claims = self.evidence(node, port).map(|evidence| self.claims(evidence)).unwrap_or_default();
        are_enough(
            claims.into_iter().filter(|(site, _)| self.state.trusts_checks_of(*site)).map(|(_, claim)| claim),
        )
    }

    /// Returns the last arrival at a port, on this node's steady clock.
    #[must_use]
    pub fn arrival(&self, node: NodeId, port: PublicPort) -> Option<Timestamp> {
        self.seen.on_own_clock(node, self.evidence(node, port)?.arrival?)
    }

    /// Returns `reached from outside`, with the age of the last arrival if that is old.
    #[must_use]
    pub fn describe_arrival(&self, arrival: Option<Timestamp>) -> String {
        match arrival.map(|at| self.now.since(at)) {
            Some(age) if age >= OLD_ARRIVAL => format!("reached from outside {} min ago", age.as_secs() / 60),
            _ => "reached from outside".to_owned(),
        }
    }

    /// Returns the certain failure of HTTPS at a node, if none of its own addresses in a family is reached.
    #[must_use]
    pub fn https_failure(&self, node: NodeId, family: Family) -> Option<(PublicPort, PortFailure<'a>)> {
        self.failure_at_all_addresses(node, family, PortVerdict::failure)
    }

    /// Like [`Self::https_failure`], but also if a filter seems to affect only one site. The node might still be closed for new
    /// visitors, and leaving DNS ends no connection.
    #[must_use]
    pub fn possible_https_failure(
        &self,
        node: NodeId,
        family: Family,
    ) -> Option<(PublicPort, PortFailure<'a>)> {
        self.failure_at_all_addresses(node, family, |verdict| match verdict {
            PortVerdict::Filtered(FilteredChecks { filter: Filter::OfSite(_), failure, .. }) => Some(failure),
            verdict => verdict.failure(),
        })
    }

    fn failure_at_all_addresses(
        &self,
        node: NodeId,
        family: Family,
        failure_of: fn(PortVerdict<'a>) -> Option<PortFailure<'a>>,
    ) -> Option<(PublicPort, PortFailure<'a>)> {
        let failure =
            |port| Some((port, failure_of(self.judge(node, port)).filter(PortFailure::is_certain)?));
        let all: Option<Vec<_>> = self.https_ports(node, family).into_iter().map(failure).collect();
        all?.into_iter().max_by_key(|(_, failure)| failure.is_confirmed)
    }

    /// Returns whether visitors have arrived at HTTPS of a node after a time, also at a floating address.
    pub(super) fn has_arrival_since(&self, node: NodeId, family: Family, since: Timestamp) -> bool {
        let is_https = |port: &PublicPort| port.usage == PortUse::Https && port.family() == family;
        self.ports(node).into_iter().filter(is_https).any(|port| self.arrival(node, port) > Some(since))
    }

    /// The same, but only for an arrival that still says something about a lasting failure.
    pub(super) fn has_recent_arrival_since(&self, node: NodeId, family: Family, since: Timestamp) -> bool {
        self.has_arrival_since(node, family, since.max(self.now - OLD_ARRIVAL))
    }

    /// Returns whether visitors from outside reach HTTPS at an own address of a node.
    #[must_use]
    pub fn is_reached(&self, node: NodeId, family: Family) -> bool {
        self.https_ports(node, family).into_iter().any(|port| self.judge(node, port) == PortVerdict::Outside)
    }

    /// Returns whether the tests of other nodes fail, and it is no longer possible that the fault is at the only tester.
    pub(super) fn is_blocked_for_nodes(&self, failure: &PortFailure<'_>) -> bool {
        match failure.nodes.len() {
            0 => false,
            1 => failure.since.is_none_or(|since| self.now.since(since) >= SINGLE_TESTER_DELAY),
            _ => true,
        }
    }

    /// Describes who fails to reach a port, without a full stop.
    #[must_use]
    pub fn describe(&self, port: PublicPort, failure: &PortFailure<'_>) -> String {
        let address = port.address;
        let mut by_cause: Vec<(FailureCause, Vec<String>)> = Vec::new();
        for (id, cause) in &failure.sites {
            let name = self.state.sites().get(id).map(|site| format!("{}/{}", site.org, site.nice_id));
            match by_cause.iter_mut().find(|(known, _)| known == cause) {
                Some((_, names)) => names.extend(name),
                None => by_cause.push((*cause, Vec::from_iter(name))),
            }
        }
        let of_sites = by_cause.into_iter().map(|(cause, names)| {
            let sites =
                format!("{} {}", if names.len() == 1 { "site" } else { "the sites" }, list_in_words(&names));
            match cause {
                FailureCause::Timeout => format!("{sites} cannot connect to {address}: no response"),
                FailureCause::Refused => format!("{sites} cannot connect to {address}: connection refused"),
                FailureCause::Unreachable => format!("{sites} cannot connect to {address}: host unreachable"),
                FailureCause::NoRoute => format!("the host has no {} route to {sites}", port.family()),
                FailureCause::TunnelLost => {
                    format!("the tunnel of {sites} to it is lost, while those to other nodes work")
                }
                FailureCause::NoControlSocket => {
                    format!("{sites} cannot connect to {address} any more, although the tunnel still works")
                }
            }
        });
        let of_nodes = failure.nodes.values().next().map(|error| {
            let names: Vec<String> =
                failure.nodes.keys().map(|id| self.state.node_name(*id).to_string()).collect();
            format!("{} cannot connect to {address}: {error}", list_in_words(&names))
        });
        of_sites.chain(of_nodes).collect::<Vec<_>>().join("; ")
    }
}

/// Returns whether these are enough failed attempts.
fn are_enough<'a>(failures: impl Iterator<Item = &'a SiteFailure>) -> bool {
    failures.fold(0, |sum: u32, failure| sum.saturating_add(failure.count)) >= FAILED_ATTEMPTS_MIN
}
