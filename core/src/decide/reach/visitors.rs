//! Combines the verdicts about all addresses at which visitors reach an application.

use std::{cell::RefCell, collections::BTreeMap};

use super::{PortFailure, PortVerdict, ReachView};
use crate::{
    model::{
        reach::{Family, PortUse, PublicPort},
        record::{Method, NodeHealth, NodeRole, Resource},
        traffic::PortKind,
    },
    state::ClusterState,
    values::{NodeId, Timestamp, sort},
};

/// Whether visitors reach something, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// At no address.
    NotReached,
    /// Nothing outside the hosts has tried it.
    NotChecked,
    /// Only other nodes have connected.
    ByNodes,
    /// A connector or a visitor has arrived from outside.
    Outside,
}

impl Reach {
    /// Returns the name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotReached => "unreached",
            Self::NotChecked => "unchecked",
            Self::ByNodes => "nodes",
            Self::Outside => "outside",
        }
    }

    /// Returns the class of a verdict.
    #[must_use]
    pub fn of(verdict: &PortVerdict<'_>) -> Self {
        match verdict {
            PortVerdict::NotReached(_) => Self::NotReached,
            PortVerdict::Filtered(checks) => checks.reach,
            PortVerdict::NotChecked => Self::NotChecked,
            PortVerdict::ByNodes => Self::ByNodes,
            PortVerdict::Outside => Self::Outside,
        }
    }
}

/// A port to which visitors are sent.
struct Visited<'a> {
    verdict: PortVerdict<'a>,
    /// The last arrival, on this node's steady clock.
    arrival: Option<Timestamp>,
}

impl Visited<'_> {
    fn failure(&self) -> Option<&PortFailure<'_>> {
        if let PortVerdict::NotReached(failure) = &self.verdict { Some(failure) } else { None }
    }
}

/// Returns the public TCP ports that visitors of a resource use. Empty if it has only UDP ports, or needs the VPN.
#[must_use]
pub fn uses_of(state: &ClusterState, resource: &Resource) -> Vec<PortUse> {
    if state.is_private(resource.id) {
        return Vec::new();
    }
    let is_for_port = |method: Method| matches!(method, Method::Tcp | Method::Udp);
    let has_targets = state.targets_of(resource.id).next().is_some();
    let is_web = !has_targets || state.targets_of(resource.id).any(|target| !is_for_port(target.method));
    let ports = state.ports_of(resource.id).filter_map(|kind| match kind {
        PortKind::Tcp(port) => Some(PortUse::Published(port)),
        PortKind::Tls => Some(PortUse::Https),
        PortKind::Udp(_) => None,
    });
    let mut uses: Vec<PortUse> = ports.chain(is_web.then_some(PortUse::Https)).collect();
    sort::by_key(&mut uses, |usage| *usage);
    uses.dedup();
    uses
}

impl<'a> ReachView<'a> {
    /// Returns whether visitors of a family use the own addresses of a node, or a floating address that it holds.
    #[must_use]
    pub fn gets_visitors(&self, node: NodeId, family: Family) -> bool {
        let mut floating = self.state.answered_floating();
        floating.retain(|address| Family::of(*address) == family);
        if !floating.is_empty() {
            let holder =
                |address| self.state.topology.floating_address(address).and_then(|known| known.holder);
            return floating.into_iter().any(|address| holder(address) == Some(node));
        }
        let usable = || {
            let data = self.state.nodes().values().filter(|other| other.spec.role == NodeRole::Data);
            data.filter(|other| {
                other.verdict == NodeHealth::Up
                    && self
                        .state
                        .topology
                        .usable_addresses(other)
                        .any(|address| Family::of(address) == family)
            })
        };
        // As in DNS answers, drained nodes are the last resort.
        let has_active = usable().any(|other| other.in_service());
        usable().next().is_none()
            || usable().any(|other| other.id == node && (other.in_service() || !has_active))
    }

    /// Returns the verdicts about the addresses at which the visitors of a family reach a port.
    fn visited(&self, usage: PortUse, family: Family) -> Vec<Visited<'a>> {
        let mut verdicts = Vec::new();
        for (node, _) in self.seen.fresh(self.now) {
            // Resolvers use the own addresses of all nodes.
            if !usage.is_dns() && !self.gets_visitors(node, family) {
                continue;
            }
            let ports =
                self.ports(node).into_iter().filter(|port| port.usage == usage && port.family() == family);
            let (floating, own): (Vec<PublicPort>, Vec<PublicPort>) =
                ports.partition(|port| self.is_floating(port));
            let judge = |port| Visited { verdict: self.judge(node, port), arrival: self.arrival(node, port) };
            let mut found: Vec<_> = floating.into_iter().map(judge).collect();
            // Nodes don't test floating addresses, so the own ones are the best that is known.
            if found.iter().all(|one| one.verdict == PortVerdict::NotChecked) {
                found = own.into_iter().map(judge).collect();
            }
            verdicts.extend(found);
        }
        verdicts
    }

    /// Returns the verdicts of the family that most visitors need: IPv4, if the nodes have it.
    fn visited_by_most(&self, usage: PortUse) -> Vec<Visited<'a>> {
        let mut all = Family::ALL.into_iter().map(|family| self.visited(usage, family));
        all.find(|verdicts| !verdicts.is_empty()).unwrap_or_default()
    }

    /// Returns whether visitors reach a port at any address that they get from DNS.
    #[must_use]
    pub fn reach(&self, usage: PortUse) -> Reach {
        let by_most = self.visited_by_most(usage);
        // A firewall usually closes a port in both families, so an arrival before the failure shows nothing.
        let failed_since = by_most.iter().filter_map(|one| one.failure()?.since).min();
        let is_reached =
            |one: &Visited<'_>| one.verdict == PortVerdict::Outside && one.arrival > failed_since;
        if self.visited(usage, Family::V6).iter().any(is_reached) {
            return Reach::Outside;
        }
        by_most.iter().map(|one| Reach::of(&one.verdict)).max().unwrap_or(Reach::NotChecked)
    }

    /// Returns the last arrival at the port that has been without one for the longest time, on this node's steady clock.
    #[must_use]
    pub fn oldest_arrival(&self, uses: &[PortUse]) -> Option<Timestamp> {
        let last_at = |usage: &PortUse| {
            let visited = Family::ALL.into_iter().flat_map(|family| self.visited(*usage, family));
            visited.filter_map(|one| one.arrival).max()
        };
        uses.iter().filter_map(last_at).min()
    }

    /// Returns whether visitors reach HTTPS at any address of a node. `None` if it does not serve visitors.
    #[must_use]
    pub fn of_node(&self, node: NodeId) -> Option<Reach> {
        self.report(node)?;
        let https = self.ports(node).into_iter().filter(|port| port.usage == PortUse::Https);
        Some(https.map(|port| Reach::of(&self.judge(node, port))).max().unwrap_or(Reach::NotChecked))
    }

    /// Returns whether trusted sites have shown that visitors reach a port at no address.
    #[must_use]
    pub fn is_closed(&self, usage: PortUse) -> bool {
        let is_confirmed = |one: &Visited<'_>| one.failure().is_some_and(|failure| failure.is_confirmed);
        self.reach(usage) == Reach::NotReached && self.visited_by_most(usage).iter().all(is_confirmed)
    }

    /// Returns whether visitors can come from other hosts. They can't in a cluster on loopback addresses, such as the demo.
    #[must_use]
    pub fn has_outside(&self) -> bool {
        self.state.topology.all_public_addresses().any(|address| !address.is_loopback())
    }

    /// Prepares the verdicts about many resources.
    #[must_use]
    pub fn of_resources(self) -> ResourceReach<'a> {
        ResourceReach { view: self, has_outside: self.has_outside(), known: RefCell::default() }
    }
}

/// Judges resources, and each of their ports only once.
#[derive(Debug)]
pub struct ResourceReach<'a> {
    view: ReachView<'a>,
    has_outside: bool,
    known: RefCell<BTreeMap<PortUse, Reach>>,
}

impl ResourceReach<'_> {
    /// Returns the verdict about the worst port of a resource. `None` if there is nothing to check.
    #[must_use]
    pub fn of(&self, resource: &Resource) -> Option<Reach> {
        if !self.has_outside {
            return None;
        }
        let mut known = self.known.borrow_mut();
        let uses = uses_of(self.view.state, resource).into_iter();
        uses.map(|usage| *known.entry(usage).or_insert_with(|| self.view.reach(usage))).min()
    }
}
