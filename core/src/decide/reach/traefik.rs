//! Decides when visitors avoid a node because its Traefik is down. The node sees that itself, so no evidence from outside is needed.

use std::time::Duration;

use super::{FIRST_CHECKS, ReachView};
use crate::{
    model::{
        reach::{Family, PortUse, TraefikOutage},
        record::{AdminState, Node, NodeHealth},
    },
    values::NodeId,
};

/// An outage counts after this time, so that a restart of Traefik moves nothing.
const OUTAGE_DELAY: Duration = Duration::from_secs(5);

impl<'a> ReachView<'a> {
    /// Returns the outage that a node reports, if it affects visitors, however short it is.
    fn reported_outage(&self, node: NodeId) -> Option<TraefikOutage> {
        let report = self.report(node)?;
        let outage = report.traefik_outage?;
        let affects_visitors = if outage.has_public_port {
            // A router can forward the public port to another one, which the node does not know.
            let mut https = self.ports(node).into_iter().filter(|port| port.usage == PortUse::Https);
            !https.any(|port| {
                self.evidence(node, port).is_some_and(|evidence| evidence.arrival > Some(outage.since))
                    || self.tests(node, port).values().any(Option::is_none)
            })
        } else {
            self.state.unusual_resources().any(|(_, spec)| spec.enabled && !spec.middlewares.is_empty())
        };
        affects_visitors.then_some(outage)
    }

    /// Returns the lasting outage of a node's Traefik, if it affects visitors. After a boot, Traefik can start later than the node.
    #[must_use]
    pub fn traefik_outage(&self, node: NodeId) -> Option<TraefikOutage> {
        let report = self.report(node)?;
        self.reported_outage(node).filter(|outage| {
            report.at.since(outage.since) >= OUTAGE_DELAY && report.at.since(report.started) >= FIRST_CHECKS
        })
    }

    /// Returns whether the outage of Traefik explains the failed checks of a port.
    #[must_use]
    pub fn is_closed_by_traefik(&self, node: NodeId, usage: PortUse) -> bool {
        matches!(usage, PortUse::Https | PortUse::Http)
            && self.reported_outage(node).is_some_and(|outage| outage.has_public_port)
    }

    /// Returns a node that serves the visitors of a family, while the Traefik of `node` can't.
    pub(super) fn traefik_substitute(&self, node: NodeId, family: Family) -> Option<&'a Node> {
        let outage = self.reported_outage(node)?;
        self.state.nodes().values().find(|other| {
            let Some(report) = self.report(other.id) else { return false };
            other.verdict == NodeHealth::Up
                && other.admin != AdminState::Leaving
                && self.state.topology.usable_addresses(other).any(|address| Family::of(address) == family)
                && self.reported_outage(other.id).is_none()
                && (outage.has_public_port || matches!(report.traefik, Some(Ok(()))))
                && self.https_failure(other.id, family).is_none()
        })
    }

    /// Returns the node to which visitors must go instead, because the outage of a node's Traefik lasts.
    pub(in crate::decide) fn due_traefik_substitute(&self, node: NodeId, family: Family) -> Option<&'a Node> {
        self.traefik_outage(node)?;
        self.traefik_substitute(node, family)
    }
}
