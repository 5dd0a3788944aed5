//! Decides which node holds each floating address.
//!
//! The leader assigns an address with a new epoch. Each data node follows the state with a [`Holder`], which tells it when to add,
//! announce and remove the address, and reports the result. A new address first visits every node in service. Only then does DNS
//! use it. An address moves when its holder can't serve or visitors can't reach it, and never moves back automatically, because a move ends connections.

mod holder;

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

pub use holder::{ADDRESS_LIFETIME, CONFIRM_INTERVAL, Holder, HolderStep, HolderView, LINK_HANDOVER};

use super::reach::{PortFailure, ReachView};
use crate::{
    model::{
        Actor, Body, Cause, Command, Fence,
        floating::{FloatingAddress, FloatingChange, FloatingReport, FloatingStep},
        observation::{Observations, Report},
        reach::Family,
        record::{AdminState, Leadership, Node, NodeHealth, NodeRole},
    },
    state::ClusterState,
    values::{CollectMap, NodeId, Timestamp},
};

const UNREACHED: &str = "visitors can't reach it";
/// The claim of a single site moves an address only after this time, in which the holder can report that it serves visitors.
const SINGLE_SITE_DELAY: Duration = Duration::from_secs(5);

/// One floating address, with the current reports of the nodes.
#[derive(Clone, Copy)]
pub struct FloatingView<'a> {
    state: &'a ClusterState,
    seen: &'a Observations,
    now: Timestamp,
    /// The address.
    pub address: IpAddr,
    /// Its record.
    pub known: &'a FloatingAddress,
}

impl<'a> FloatingView<'a> {
    /// Returns all addresses. `now` is the steady clock of this node.
    pub fn all(
        state: &'a ClusterState,
        seen: &'a Observations,
        now: Timestamp,
    ) -> impl Iterator<Item = Self> {
        state.topology.floating_addresses().map(move |(address, known)| Self {
            state,
            seen,
            now,
            address,
            known,
        })
    }

    fn node_report(&self, node: NodeId) -> Option<&'a Report> {
        self.seen.fresh(self.now).find(|(id, _)| *id == node).map(|(_, report)| report)
    }

    /// Returns what a node reports about the address. `None`: it does not run, or has not checked it yet.
    #[must_use]
    pub fn report(&self, node: NodeId) -> Option<&'a FloatingReport> {
        self.node_report(node)?.floating.get(&self.address)
    }

    /// Returns the data nodes in service.
    pub fn serving_nodes(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        self.state.nodes().values().filter(|node| node.spec.role == NodeRole::Data && node.in_service())
    }

    /// Returns why a node must not hold the address. A missing report is no reason, because a new leader has none at first.
    #[must_use]
    pub fn reason_against(&self, id: NodeId) -> Option<String> {
        let Some(node) = self.state.nodes().get(&id) else { return Some("it was removed".to_owned()) };
        let reason = match node.admin {
            _ if node.spec.role != NodeRole::Data => "it is a witness",
            _ if self.node_report(id).is_some_and(|report| report.stopping) => "it is shutting down",
            _ if node.verdict == NodeHealth::Down => "it is down",
            AdminState::Drained => "it is drained",
            AdminState::Leaving => "it is leaving",
            AdminState::Active if self.node_report(id).is_some_and(|report| report.serving != Some(true)) => {
                "it does not serve visitors yet"
            }
            AdminState::Active => return self.obstacle(id),
        };
        Some(reason.to_owned())
    }

    fn reach(&self) -> ReachView<'a> {
        ReachView { state: self.state, seen: self.seen, now: self.now }
    }

    /// Returns why visitors would not reach a node. The holder loses the address for the failures of sites only with a withdrawal,
    /// which limits how often that can happen, and only while they last and it serves no visitors, because a move cuts them off.
    fn why_unreached(&self, id: NodeId) -> Option<&'static str> {
        let family = Family::of(self.address);
        if self.reach().due_traefik_substitute(id, family).is_some() {
            return Some("its Traefik is down");
        }
        let failure = self.reach().https_failure(id, family).map(|(_, failure)| failure).filter(|failure| {
            failure.since.is_none_or(|since| !self.reach().has_recent_arrival_since(id, family, since))
        });
        match failure {
            Some(failure) if self.reach().is_blocked_for_nodes(&failure) => {
                Some("its port for HTTPS is blocked")
            }
            Some(_) if self.known.holder != Some(id) => Some(UNREACHED),
            Some(failure) if self.awaits_visitors(&failure) => None,
            None if self.known.holder == Some(id) => None,
            _ => self.state.topology.is_withdrawn(id, family).then_some(UNREACHED),
        }
    }

    fn awaits_visitors(&self, failure: &PortFailure<'_>) -> bool {
        failure.only_site().is_some()
            && failure.since.is_some_and(|since| self.now.since(since) < SINGLE_SITE_DELAY)
    }

    /// Returns why visitors would not reach a node, if another one is better. Behind some routers, no node reaches another one.
    #[must_use]
    pub fn disadvantage(&self, id: NodeId) -> Option<&'static str> {
        let is_better = |node: &Node| {
            node.spec.role == NodeRole::Data
                && node.verdict == NodeHealth::Up
                && node.admin != AdminState::Leaving
                && node.id != id
                && self.node_report(node.id).is_some_and(|report| !report.stopping)
                && self.report(node.id).is_some_and(|report| report.obstacle.is_none())
                && self.reach().https_failure(node.id, Family::of(self.address)).is_none()
                && self.why_unreached(node.id).is_none()
        };
        let reason = self.why_unreached(id)?;
        self.state.nodes().values().any(is_better).then_some(reason)
    }

    /// Returns what prevents a running node from serving at the address.
    #[must_use]
    pub fn obstacle(&self, id: NodeId) -> Option<String> {
        self.report(id)?.obstacle.clone().or_else(|| self.disadvantage(id).map(str::to_owned))
    }

    /// Returns the nodes that can take the address over now.
    pub fn candidates(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        let view = *self;
        let ids = self.serving_nodes().map(|node| node.id);
        ids.filter(move |id| view.report(*id).is_some() && view.reason_against(*id).is_none())
    }

    /// Returns the nodes that could take the address over, but are drained, or still marked as down after a restart. They
    /// are better than none.
    pub fn reserves(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        let view = *self;
        let serves = move |node: &&Node| {
            matches!(
                (node.admin, node.verdict),
                (AdminState::Active, NodeHealth::Down) | (AdminState::Drained, NodeHealth::Up)
            ) && view
                .node_report(node.id)
                .is_some_and(|report| report.serving == Some(true) && !report.stopping)
                && view.report(node.id).is_some()
                && view.obstacle(node.id).is_none()
        };
        self.state.nodes().values().filter(serves).map(|node| node.id)
    }

    /// Returns whether the holder has directed the traffic to itself.
    #[must_use]
    pub fn is_in_effect(&self) -> bool {
        self.known.holder.and_then(|holder| self.report(holder)?.held) == Some(self.known.epoch)
    }

    /// Returns whether the holder of a published address reports why it can't direct the traffic to itself.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        let report = self.known.holder.and_then(|holder| self.report(holder));
        let fails = report.is_some_and(|report| report.failure.is_some() || report.obstacle.is_some());
        fails && self.known.tested.is_none() && !self.is_in_effect()
    }

    /// Returns whether another node has connected to the holder through the address, if there is another one.
    fn is_reached(&self) -> bool {
        let mut others = self.candidates().filter(|id| Some(*id) != self.known.holder).peekable();
        others.peek().is_none()
            || others.any(|id| self.report(id).and_then(|own| own.reached) == Some(self.known.epoch))
    }

    /// Returns the next step with its reason. `load` has the number of addresses of this family that each node holds.
    fn next_step(&self, load: &BTreeMap<NodeId, usize>) -> Option<(FloatingStep, String)> {
        let FloatingAddress { holder, epoch, tested, .. } = self.known;
        let assign = |node, reason| Some((FloatingStep::Assigned { node, from_epoch: Some(*epoch) }, reason));
        let others_at =
            |id: NodeId| load.get(&id).copied().unwrap_or(0).saturating_sub((Some(id) == *holder).into());
        let least_loaded = || self.candidates().min_by_key(|id| (others_at(*id), Some(*id) != *holder));
        let name = |id| self.state.node_name(id);
        if self.known.ends_at.is_some_and(|end| end <= self.now) {
            return Some((FloatingStep::Ended, "resolvers have forgotten it".to_owned()));
        }
        let Some(holder) = *holder else {
            // Otherwise, the test would begin with a conflict that another node has already found.
            let is_ready = |node: &Node| self.candidates().any(|id| id == node.id);
            return assign(
                least_loaded().filter(|_| self.serving_nodes().all(is_ready))?,
                "its test begins".to_owned(),
            );
        };
        if let Some(reason) = self.reason_against(holder) {
            let reserve = || self.reserves().next().filter(|_| self.reserves().all(|id| id != holder));
            let is_reached = |id| self.reach().is_reached(id, Family::of(self.address));
            let best = self.candidates().min_by_key(|id| (!is_reached(*id), others_at(*id)));
            return assign(best.or_else(reserve)?, format!("{} can't hold it: {reason}", name(holder)));
        }
        let tested = tested.as_ref().filter(|_| self.is_in_effect() && self.is_reached())?;
        if !tested.contains(&holder) {
            return Some((FloatingStep::Tested(*epoch), format!("it works at {}", name(holder))));
        }
        match self.serving_nodes().find(|node| !tested.contains(&node.id)) {
            Some(next) => {
                assign(self.candidates().find(|id| *id == next.id)?, "its test continues".to_owned())
            }
            None => match least_loaded()? {
                best if best == holder => {
                    Some((FloatingStep::Published, "it works at every node".to_owned()))
                }
                best => assign(best, format!("{} has the fewest floating addresses", name(best))),
            },
        }
    }
}

pub(super) fn decide(
    state: &ClusterState,
    seen: &Observations,
    leadership: Leadership,
    now: Timestamp,
) -> Vec<Command> {
    struct Holder {
        node: NodeId,
        is_published: bool,
    }
    let mut holders: BTreeMap<IpAddr, Holder> = state
        .topology
        .floating_addresses()
        .filter_map(|(address, known)| {
            Some((address, Holder { node: known.holder?, is_published: known.tested.is_none() }))
        })
        .collect_map();
    let mut commands = Vec::new();
    for view in FloatingView::all(state, seen, now).filter(|view| !state.is_floating_paused(view.known)) {
        let mut load = BTreeMap::new();
        // Other addresses in their test don't count, or two of them would avoid each other forever.
        let counts = |address: &IpAddr, is_published: bool| {
            address.is_ipv4() == view.address.is_ipv4() && (is_published || *address == view.address)
        };
        for (_, holder) in holders.iter().filter(|(address, holder)| counts(address, holder.is_published)) {
            *load.entry(holder.node).or_default() += 1;
        }
        let Some((step, reason)) = view.next_step(&load) else { continue };
        match step {
            FloatingStep::Assigned { node, .. } => {
                _ = holders.insert(view.address, Holder { node, is_published: view.known.tested.is_none() })
            }
            FloatingStep::Published => {
                _ = holders.entry(view.address).and_modify(|holder| holder.is_published = true)
            }
            _ => {}
        }
        commands.push(Command {
            request: None,
            at: now,
            cause: Cause::new(Actor::Leader(leadership.node), reason),
            fence: Fence::Term(leadership.term),
            body: Body::Floating(Box::new(FloatingChange { address: view.address, step })),
        });
    }
    commands
}
