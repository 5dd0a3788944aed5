//! Recognises failed checks that probably don't affect visitors.
//!
//! Connectors and nodes are not the clients that matter. A firewall can ban the address of one site, the router of a site can drop
//! TCP, and the nodes can admit only a CDN. Two signs show such a filter: visitors are served although the checks fail, or a single
//! site fails at all nodes while these reach each other.
//!
//! A node that serves open connections can still be closed for new ones. So served visitors never outweigh the tests of other nodes,
//! or several sites, unless those fail at all nodes. Then no node is better anyway.

use std::{collections::BTreeSet, time::Duration};

use super::{OLD_ARRIVAL, PortFailure, Reach, ReachView};
use crate::{
    model::reach::{FailureCause, Family, PortEvidence, PortUse, PublicPort, SERVED_LIFETIME, SiteFailure},
    values::{NodeId, SiteId, Timestamp},
};

/// If steady visitors have stopped within this time before a failure, both have the same cause. The loss of a control socket needs
/// up to 75 seconds to become a failure.
const VISITORS_LOST_WITHIN: Duration = Duration::from_secs(120);

/// Someone connects to HTTPS of a public IPv4 address within this time, if only a scanner. Otherwise, the nodes are closed for everyone.
const WITHOUT_VISITORS_MAX: Duration = Duration::from_secs(600);
/// Quiet connections get this time to show that they work. WebSockets and event streams usually have a ping every 30 seconds.
const QUIET_TIME: Duration = Duration::from_secs(35);

/// Where the filter is that lets checks fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filter {
    /// It affects only this site.
    OfSite(SiteId),
    /// All nodes admit only some clients.
    OfNodes,
}

/// Failed checks that a filter explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilteredChecks<'a> {
    /// The filter.
    pub filter: Filter,
    /// The checks.
    pub failure: PortFailure<'a>,
    /// What the remaining evidence shows.
    pub reach: Reach,
}

impl<'a> ReachView<'a> {
    /// Returns the filter that explains the failure of a port, if there is one.
    pub(super) fn filter_of(
        &self,
        node: NodeId,
        port: PublicPort,
        failure: &PortFailure<'_>,
    ) -> Option<Filter> {
        if failure.sites.values().any(|cause| *cause == FailureCause::NoRoute) {
            return None;
        }
        if let Some(site) = failure.only_site()
            && !self.has_lost_nodes(node, port)
            && self.is_filter_of_site(site, node, port)
        {
            return Some(Filter::OfSite(site));
        }
        self.is_filter_of_nodes(node, port, failure).then_some(Filter::OfNodes)
    }

    /// Returns what is known about a port, apart from its failed checks.
    pub(super) fn remaining_reach(&self, node: NodeId, port: PublicPort) -> Reach {
        if self.has_visitors(node, port) {
            Reach::Outside
        } else if self.tests(node, port).values().any(Option::is_none) {
            Reach::ByNodes
        } else {
            Reach::NotChecked
        }
    }

    fn is_filter_of_site(&self, site: SiteId, node: NodeId, port: PublicPort) -> bool {
        let might_be_served = |port| self.has_visitors(node, port) || self.awaits_quiet_visitors(node, port);
        if might_be_served(port) {
            return true;
        }
        if port.usage == PortUse::Https {
            return self.is_filtered_everywhere(site, port);
        }
        // Other ports have few visitors, so HTTPS decides if the site fails there too.
        let mut https = self.https_ports(node, port.family()).into_iter();
        match https.find(|https| self.failure_of(site, node, *https).is_some()) {
            Some(https) => might_be_served(https) || self.is_filtered_everywhere(site, https),
            None => self.has_arrived_from(site, port) && self.is_filtered_everywhere(site, port),
        }
    }

    fn is_filter_of_nodes(&self, node: NodeId, port: PublicPort, failure: &PortFailure<'_>) -> bool {
        let all = self.own_ports_like(port);
        let fails = |(id, own): &(NodeId, PublicPort)| {
            let sites = self.evidence(*id, *own).map_or(0, |evidence| evidence.failures.len());
            sites > 1 || self.fails_all_tests(*id, *own)
        };
        let reaches_another_node = |site: &SiteId| {
            let claim = self.failure_of(*site, node, port);
            let since = claim.and_then(|claim| self.seen.on_own_clock(node, claim.since));
            all.iter().any(|(id, own)| self.arrival_of(*site, *id, *own) > since)
        };
        // A CDN might use only IPv4, while the firewall closes both.
        let reports = self.seen.fresh(self.now);
        let mut any_family =
            reports.flat_map(|(id, report)| report.reach.ports.keys().map(move |other| (id, *other)));
        let is_served = any_family.any(|(id, other)| {
            other.usage == port.usage
                && (other.family() == port.family() || port.family() == Family::V6)
                && self.has_visitors(id, other)
        });
        // With two data nodes, one cut link also lets all tests fail. That node has neither a tunnel nor visitors.
        self.has_link(node, port)
            && all.iter().all(fails)
            && is_served
            && !failure.sites.keys().any(reaches_another_node)
    }

    /// Returns whether a tunnel or visitors show that the link of a node works.
    pub(super) fn has_link(&self, node: NodeId, port: PublicPort) -> bool {
        self.has_tunnel(node)
            || self
                .ports(node)
                .into_iter()
                .any(|other| other.usage == port.usage && self.has_visitors(node, other))
    }

    /// Returns whether a site fails at a port of all nodes, and nothing shows that visitors do too. Failures that an arrival has
    /// outweighed also count.
    #[must_use]
    pub fn is_filtered_everywhere(&self, site: SiteId, port: PublicPort) -> bool {
        let all = self.own_ports_like(port);
        let nodes: BTreeSet<NodeId> = all.iter().map(|(id, _)| *id).collect();
        let cause = |(id, own): &(NodeId, PublicPort)| Some(self.failure_of(site, *id, *own)?.cause);
        // A connector tries all nodes for its control socket, but only those with a tunnel notice that.
        let fails_everywhere = all.iter().all(|one| cause(one).is_some())
            || all.iter().any(|one| cause(one) == Some(FailureCause::NoControlSocket));
        let has_lost_visitors = all.iter().any(|(id, own)| self.has_lost_steady_visitors(*id, *own))
            && !all.iter().any(|(id, own)| self.has_visitors(*id, *own));
        nodes.len() > 1
            && fails_everywhere
            && !has_lost_visitors
            && !self.is_deserted(&all)
            && !all.iter().all(|(id, own)| self.has_lost_nodes(*id, *own))
    }

    /// Returns whether these ports for HTTPS have failed, without any visitor, for [`WITHOUT_VISITORS_MAX`].
    fn is_deserted(&self, ports: &[(NodeId, PublicPort)]) -> bool {
        ports.iter().all(|(node, port)| {
            let Some(report) = self.report(*node) else { return false };
            let since = self.evidence(*node, *port).and_then(PortEvidence::failing_since);
            let visits = self.related_ports(*node, *port).into_iter().flat_map(|(other, evidence)| {
                evidence.arrival.into_iter().chain(report.served_visitors.get(other).copied())
            });
            (port.usage, port.family()) == (PortUse::Https, Family::V4)
                && visits.chain(since).all(|at| report.at.since(at) >= WITHOUT_VISITORS_MAX)
        })
    }

    /// Returns the sites that fail at HTTPS of all nodes, although arrivals have outweighed their failures at this port.
    #[must_use]
    pub fn outweighed_sites(&self, node: NodeId, port: PublicPort) -> Vec<(SiteId, FailureCause)> {
        let Some(evidence) = self.evidence(node, port) else { return Vec::new() };
        let outweighed = evidence.failures.iter().filter(|(site, failure)| {
            port.usage == PortUse::Https
                && evidence.arrival > Some(failure.since)
                && self.seen.tunnels_to(**site, self.now).next().is_some()
                && self.is_filtered_everywhere(**site, port)
        });
        outweighed.map(|(site, failure)| (*site, failure.cause)).collect()
    }

    /// Returns the ports with the same use and family at the own addresses of all nodes.
    fn own_ports_like(&self, port: PublicPort) -> Vec<(NodeId, PublicPort)> {
        let mut all = Vec::new();
        for (node, report) in self.seen.fresh(self.now).filter(|(id, _)| self.report(*id).is_some()) {
            let own =
                report.reach.ports.keys().filter(|other| other.is_like(&port) && !self.is_floating(other));
            all.extend(own.map(|other| (node, *other)));
        }
        all
    }

    /// Returns the failure of a site that a filter can cause, unless its own later attempt has arrived.
    fn failure_of(&self, site: SiteId, node: NodeId, port: PublicPort) -> Option<&'a SiteFailure> {
        let evidence = self.evidence(node, port)?;
        evidence.failures.get(&site).filter(|failure| {
            failure.cause != FailureCause::NoRoute
                && evidence.arrived_sites.get(&site) <= Some(&failure.since)
        })
    }

    /// Returns whether all other nodes fail at a port that they have reached before. Behind some routers, they never do.
    pub(super) fn has_lost_nodes(&self, node: NodeId, port: PublicPort) -> bool {
        self.evidence(node, port).is_some_and(|evidence| evidence.was_reached_by_nodes)
            && self.fails_all_tests(node, port)
    }

    /// Returns the ports of a node whose visitors are evidence for `port`: itself, and those with the same use and family that
    /// fail too, or are at a floating address.
    fn related_ports(&self, node: NodeId, port: PublicPort) -> Vec<(&'a PublicPort, &'a PortEvidence)> {
        let all = self.report(node).into_iter().flat_map(|report| &report.reach.ports);
        let related = all.filter(|(other, evidence)| {
            other.is_like(&port) && (evidence.failing_since().is_some() || self.is_floating(other))
        });
        related.collect()
    }

    /// Returns whether a visitor has arrived or was served after the checks of a port began to fail.
    fn has_visitors(&self, node: NodeId, port: PublicPort) -> bool {
        let Some(report) = self.report(node) else { return false };
        let Some(since) = self.evidence(node, port).and_then(PortEvidence::failing_since) else {
            return false;
        };
        let is_current = |at: &Timestamp| *at > since && report.at.since(*at) <= SERVED_LIFETIME;
        self.related_ports(node, port).into_iter().any(|(other, evidence)| {
            let has_attempt = evidence.arrived_sites.values().any(|at| *at > since);
            (evidence.arrival > Some(since.max(report.at - OLD_ARRIVAL)) && !has_attempt)
                || report.served_visitors.get(other).is_some_and(is_current)
        })
    }

    /// Returns whether connections were served shortly before a failure, and nothing shows yet whether they still are.
    fn awaits_quiet_visitors(&self, node: NodeId, port: PublicPort) -> bool {
        let Some(report) = self.report(node) else { return false };
        let since = self.evidence(node, port).and_then(PortEvidence::failing_since);
        let Some(since) = since.filter(|since| report.at.since(*since) < QUIET_TIME) else { return false };
        let related = self.related_ports(node, port).into_iter();
        let mut served = related.filter_map(|(other, _)| report.served_visitors.get(other));
        served.any(|at| since.since(*at) <= SERVED_LIFETIME) && !self.has_lost_steady_visitors(node, port)
    }

    /// Returns whether visitors had arrived steadily until shortly before the checks of a port began to fail.
    fn has_lost_steady_visitors(&self, node: NodeId, port: PublicPort) -> bool {
        let Some(report) = self.report(node) else { return false };
        let Some(since) = self.evidence(node, port).and_then(PortEvidence::failing_since) else {
            return false;
        };
        let related = self.related_ports(node, port).into_iter();
        let mut ends = related.filter_map(|(other, _)| report.steady_visitors.get(other));
        ends.any(|end| since.since(*end) <= VISITORS_LOST_WITHIN)
    }
}
