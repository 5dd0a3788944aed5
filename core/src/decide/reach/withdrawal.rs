//! Decides when the addresses of a node are withdrawn, and when they return.
//!
//! They are withdrawn only if another node is reached after the failure began. So the outage of a site moves nothing, and one
//! node always remains.

use std::time::Duration;

use super::{FIRST_CHECKS, PortFailure, PortVerdict, ReachView};
use crate::{
    model::{
        Actor, Body, Cause, Command, Fence,
        cluster::tunnels::UNCROWDED_MAX,
        reach::{FailureCause, Family, PublicPort, Withdrawal, WithdrawalChange},
        record::{AdminState, Leadership, Node, NodeHealth},
    },
    values::{NodeId, SiteId},
};

/// Shortest withdrawal. It doubles with each repeat, so that no address can jump back and forth.
pub const WITHDRAWAL_MIN: Duration = Duration::from_secs(30);
/// The limit of this doubling, and of the wait for an arrival.
pub const WITHDRAWAL_MAX: Duration = Duration::from_secs(30 * 60);
/// While visitors reach no other node, the wait is shorter by this factor, but not below [`WITHDRAWAL_MIN`].
const OUTAGE_DIVISOR: u32 = 8;
/// After the repair of a fault in front of several nodes, the others get this time to repeat their failed attempts.
const REPEAT_TIME: Duration = Duration::from_secs(6);
/// A tunnel that is alive for this time after a failure began is not affected by it. An idle one needs 3.5 seconds to expire.
const TUNNEL_EXPIRY: Duration = Duration::from_secs(4);
/// The same at crowded nodes, which tolerate late probes.
const CROWDED_TUNNEL_EXPIRY: Duration = Duration::from_secs(9);

pub(in crate::decide) fn decide(view: ReachView<'_>, leadership: Leadership) -> Vec<Command> {
    let mut commands = Vec::new();

    for family in Family::ALL {
        let change = view.state.nodes().values().find_map(|node| {
            match view.state.topology.withdrawal(node.id, family) {
                Some(withdrawal) => {
                    let change =
                        WithdrawalChange { node: node.id, family, is_withdrawn: false, needs_arrival: false };
                    Some((change, view.reason_to_return(node, family, withdrawal)?))
                }
                None => view.due_withdrawal(node, family),
            }
        });
        commands.extend(change.map(|(change, reason)| Command {
            request: None,
            at: view.now,
            cause: Cause::new(Actor::Leader(leadership.node), reason),
            fence: Fence::Term(leadership.term),
            body: Body::Withdrawal(change),
        }));
    }
    commands
}

impl ReachView<'_> {
    /// Returns the withdrawal of a node's addresses with its reason, if one is due.
    fn due_withdrawal(&self, node: &Node, family: Family) -> Option<(WithdrawalChange, String)> {
        if let Some(other) = self.due_traefik_substitute(node.id, family)
            && node.spec.public_addresses.iter().any(|address| Family::of(*address) == family)
        {
            let change = WithdrawalChange { node: node.id, family, is_withdrawn: true, needs_arrival: false };
            return Some((change, format!("its Traefik is down, while {} serves visitors", other.spec.name)));
        }
        let (port, failure) = self.possible_https_failure(node.id, family)?;
        // Visitors can still arrive at its floating address.
        if self.has_recent_arrival_since(node.id, family, failure.since?) {
            return None;
        }
        let mut others = self.state.nodes().values().filter(|other| other.id != node.id);
        let better = others.find(|other| self.is_better(other, node.id, port, &failure))?;
        let needs_arrival =
            failure.nodes.is_empty() && failure.sites.values().all(|cause| *cause != FailureCause::NoRoute);
        let reason =
            format!("{}, while {} is reached from outside", self.describe(port, &failure), better.spec.name);
        Some((WithdrawalChange { node: node.id, family, is_withdrawn: true, needs_arrival }, reason))
    }

    /// Returns whether visitors are known to reach `other`, although they fail at this port of `node`.
    fn is_better(&self, other: &Node, node: NodeId, port: PublicPort, failure: &PortFailure<'_>) -> bool {
        let family = port.family();
        if other.verdict == NodeHealth::Down
            || other.admin == AdminState::Leaving
            || self.state.topology.is_withdrawn(other.id, family)
        {
            return false;
        }
        let expiry =
            if self.state.sites().len() > UNCROWDED_MAX { CROWDED_TUNNEL_EXPIRY } else { TUNNEL_EXPIRY };
        self.https_ports(other.id, family).into_iter().any(|own| {
            if matches!(self.judge_checks(other.id, own), PortVerdict::NotReached(_))
                || self.has_recovered_within(other.id, own, REPEAT_TIME)
            {
                return false;
            }
            let keeps_tunnel = self.has_tunnel(other.id)
                && failure.since.is_some_and(|since| self.now.since(since) >= expiry);
            let is_reached = keeps_tunnel || self.arrival(other.id, own) > failure.since;
            let is_better_for = |(site, cause): (&SiteId, &FailureCause)| match cause {
                // The node has seen these itself, and the connector might make no attempts.
                FailureCause::NoRoute | FailureCause::TunnelLost => is_reached,
                _ => self.arrival_of(*site, other.id, own) > failure.since,
            };
            // Behind some routers and firewalls, no node ever reaches another one.
            let is_change = self.evidence(node, port).is_some_and(|evidence| evidence.was_reached_by_nodes)
                || self.tests(other.id, own).values().any(Option::is_none);
            (failure.is_confirmed && failure.sites.iter().any(is_better_for))
                || (is_change
                    && is_reached
                    && self.is_blocked_for_nodes(failure)
                    && !self.fails_same_tests(other.id, own))
        })
    }

    /// Returns whether all tests of a port fail, also those of a node whose own link works. An arrival there then only shows that
    /// a firewall admits some clients.
    fn fails_same_tests(&self, node: NodeId, port: PublicPort) -> bool {
        let has_link = |tester: &NodeId| {
            self.https_ports(*tester, port.family()).into_iter().any(|own| self.has_link(*tester, own))
        };
        self.has_lost_nodes(node, port) && self.tests(node, port).keys().any(has_link)
    }

    /// Returns how long a withdrawal lasts at least.
    fn least_duration(&self, node: NodeId, family: Family, withdrawal: &Withdrawal) -> Duration {
        let usual =
            WITHDRAWAL_MIN.saturating_mul(2_u32.saturating_pow(withdrawal.repeats)).min(WITHDRAWAL_MAX);
        let is_usable = |other: &NodeId| {
            *other != node
                && !self.state.topology.is_withdrawn(*other, family)
                && !self.https_ports(*other, family).is_empty()
                && self.https_failure(*other, family).is_none()
        };
        if self.state.nodes().keys().any(is_usable) {
            usual
        } else {
            (usual / OUTAGE_DIVISOR).max(WITHDRAWAL_MIN)
        }
    }

    fn reason_to_return(&self, node: &Node, family: Family, withdrawal: &Withdrawal) -> Option<String> {
        let report = self.report(node.id)?;
        if self.now.since(withdrawal.since) < self.least_duration(node.id, family, withdrawal)
            || self.possible_https_failure(node.id, family).is_some()
            || self.traefik_substitute(node.id, family).is_some()
        {
            return None;
        }
        // A restart of the node, or an outage of the site, also ends the failure.
        let lacks_arrival = withdrawal.needs_arrival
            && !report.reach.ports.is_empty()
            && !report.reach.has_tunnel
            && !self.has_arrival_since(node.id, family, withdrawal.since);
        if lacks_arrival && self.now.since(withdrawal.since) < WITHDRAWAL_MAX {
            return None;
        }
        let name = &node.spec.name;
        if self.traefik_outage(node.id).is_some() {
            return Some(format!("the Traefik of {name} is still down, but no other node is better"));
        }
        if !lacks_arrival && self.is_reached(node.id, family) {
            return Some(format!("{name} is reached from outside again"));
        }
        (report.at.since(report.started) >= FIRST_CHECKS)
            .then(|| format!("no check of {name} fails any more"))
    }
}
