//! Refuses a change that opens a port which another program uses on a node.

use std::collections::BTreeSet;

use pangolin_core::{
    ClusterState, Slug,
    model::{Spec, traffic::PortKind},
};
use pangolin_wire::Code;

use crate::{call::Call, failure::ApiFailure, routes::manifest::stand_in};

/// Most conflicts that an error lists.
const LISTED_MAX: usize = 10;

/// What the nodes have found out about ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortFindings {
    /// Ports that are in use, each with the node and the program.
    pub used: Vec<(PortKind, Slug, String)>,
    /// Nodes that have not checked the ports, each with the reason.
    pub unchecked: Vec<(Slug, String)>,
}

impl Call {
    /// Asks the nodes about the ports that a change opens. Returns warnings about nodes that have not responded.
    pub(crate) async fn check_new_ports(
        &self,
        before: &ClusterState,
        after: &ClusterState,
        is_dry_run: bool,
    ) -> Result<Vec<String>, ApiFailure> {
        let ports = new_ports(before, after);
        if ports.is_empty() {
            return Ok(Vec::new());
        }
        // The check binds the ports for a moment, which a caller who can only read must not cause.
        if stand_in::is_caller_of(self) {
            let text = "without the right to administer, a dry run does not check whether another program uses the new ports";
            return Ok(vec![text.to_owned()]);
        }
        let PortFindings { mut used, unchecked } = self.app.node.check_ports(ports, is_dry_run).await;
        used.sort();
        let Some((first, ..)) = used.first() else {
            let warning = |(node, reason): &(Slug, String)| {
                format!("node {node} has not checked whether another program uses the new ports: {reason}")
            };
            return Ok(unchecked.iter().map(warning).collect());
        };
        let conflict = |(port, node, program): &(PortKind, Slug, String)| {
            // Organisations don't learn what runs on the hosts.
            let program =
                if self.principal.can_read_cluster() { program.as_str() } else { "another program" };
            format!("port {port} is in use on node {node} by {program}")
        };
        let message = used.iter().take(LISTED_MAX).map(conflict).collect::<Vec<_>>().join("; ");
        let example = alternative(after, *first).map(|port| format!(", such as {port}")).unwrap_or_default();
        let failure = ApiFailure::new(Code::Conflict, message)
            .field("ports")
            .hint(format!("Open another port{example}. The port of the target can stay as it is."));
        Err(ApiFailure { reason: Some("port_in_use"), ..failure })
    }
}

/// Returns the TCP and UDP ports that were added, or whose resource was enabled.
fn new_ports(before: &ClusterState, after: &ClusterState) -> Vec<PortKind> {
    // A port that only moves between resources is in both lists.
    let changes: Vec<_> = before.spec_changes(after).map(|change| [change.before, change.after]).collect();
    let ports = |side: usize, also_disabled: bool| -> BTreeSet<PortKind> {
        let resources = changes.iter().filter_map(|change| match change[side] {
            Some(Spec::Resource(resource)) if also_disabled || resource.enabled => Some(resource),
            _ => None,
        });
        resources.flat_map(|resource| resource.ports.keys().map(|name| name.0)).collect()
    };
    let new = |also_disabled| &ports(1, also_disabled) - &ports(0, also_disabled);
    new(true).union(&new(false)).copied().filter(|port| *port != PortKind::Tls).collect()
}

/// Returns a similar port that the cluster does not use.
fn alternative(state: &ClusterState, port: PortKind) -> Option<PortKind> {
    let (number, kind): (u16, fn(u16) -> PortKind) = match port {
        PortKind::Tcp(number) => (number, PortKind::Tcp),
        PortKind::Udp(number) => (number, PortKind::Udp),
        PortKind::Tls => return None,
    };
    let first = match number {
        22 => 2222,
        ..1024 => number + 8000,
        _ => number.checked_add(1)?,
    };
    let open: BTreeSet<PortKind> = state.open_ports().map(|(_, port, _)| port).collect();
    (first..=u16::MAX).map(kind).find(|port| !open.contains(port))
}
