//! Problems of nodes and their hosts.

use std::time::Duration;

use super::Situation;
use crate::{
    model::{
        cluster::tunnels::probe_rule,
        decision::Subject,
        observation::{DiskWarning, Report},
        problems::{Advice, ClusterProblem, Page, ProblemKind, Remedy, RemedyAction},
        record::{AdminState, Node},
    },
    state::changes::Record as _,
    values::NodeId,
};

/// Nodes that can't reach a running node for this long have a problem. A restart takes less.
const CUT_OFF: Duration = Duration::from_secs(5);

/// Returns whether the author of a report has not reached a node for longer than a restart.
pub(super) fn is_cut_off(report: &Report, node: NodeId) -> bool {
    report.peers.get(&node).is_some_and(|seen| !seen.alive && report.at.since(seen.since) >= CUT_OFF)
}

impl Situation {
    /// Returns whether this node reaches others, but none of them reaches it. They send their reports only to nodes that respond.
    pub(super) fn is_unreached(&self) -> bool {
        let reaches_others =
            |own: &Report| own.peers.values().any(|seen| seen.alive && own.at.since(seen.since) >= CUT_OFF);
        let reports: Vec<_> = self.seen.fresh(self.now).collect();
        !self.has_leader && matches!(reports[..], [(id, own)] if id == self.node && reaches_others(own))
    }

    /// Returns the voters that this node does not reach, if they are enough to have a leader without it. It can't know whether
    /// they have failed, or its own network has.
    #[must_use]
    pub fn unreached_majority(&self) -> Option<Vec<NodeId>> {
        let silent = self.voters.iter().copied().filter(|id| !self.responds(*id) && !self.was_shut_down(*id));
        let silent: Vec<NodeId> = silent.collect();
        (!self.has_leader && silent.len() > self.voters.len() / 2).then_some(silent)
    }

    /// Returns a remedy for nodes that don't respond. If they might be healthy, it begins with that condition.
    pub(super) fn unless_cut_off(&self, remedy: String) -> String {
        let Some(others) = self.unreached_majority() else { return remedy };
        format!(
            "Change nothing yet, because {} might be cut off. Only if `pangolinctl status` on {} does not work either, do this. {remedy}",
            self.name_of(self.node),
            self.names_of(others)
        )
    }

    /// The same for an organisation, which can't check that condition.
    pub(super) fn unless_cut_off_for_org(&self, remedy: String) -> String {
        if self.unreached_majority().is_none() {
            return remedy;
        }
        "Change nothing yet, because this node might be cut off. Ask an administrator of the cluster."
            .to_owned()
    }
}

/// The remedy for a node that reaches the others, but not the reverse.
fn unreached_remedy(node: &Node) -> String {
    format!(
        "If its address has changed, run `sudo pangolinctl node set-address ADDRESS` on {}. Otherwise, open TCP port {} in its \
         firewalls.",
        node.spec.name,
        node.spec.peer_address.port()
    )
}

pub(super) fn quorum(situation: &Situation) -> Vec<ClusterProblem> {
    if let Some(node) = situation.state.nodes().get(&situation.node).filter(|_| situation.is_unreached()) {
        let texts = (
            format!("{} is cut off from the cluster, and receives no changes", node.spec.name),
            format!("it reaches other nodes, but they don't reach it at {} (TCP)", node.spec.peer_address),
            unreached_remedy(node),
        );
        return vec![
            ClusterProblem::warning(ProblemKind::Quorum, "cluster", Subject::cluster(), texts)
                .critical_if(true),
        ];
    }
    if situation.has_leader {
        return Vec::new();
    }
    if let Some(others) = situation.unreached_majority() {
        return vec![cut_off_from_majority(situation, others)];
    }
    let missing: Vec<NodeId> =
        situation.voters.iter().copied().filter(|id| !situation.can_vote(*id)).collect();
    let voters = situation.voters.len();
    let up = situation.voters.len() - missing.len();
    let outdated: Vec<NodeId> = missing.iter().copied().filter(|id| situation.responds(*id)).collect();
    let (cause, remedy) = match up > voters / 2 {
        true => (
            format!("{} is not in contact with a leader, although {up} of {voters} voters respond", situation.name_of(situation.node)),
            "An election takes seconds. If this lasts, check the connections between the nodes and their disks. If \
             disks were rolled back, start all nodes, or see `pangolinctl recover --help`.".to_owned(),
        ),
        false if !outdated.is_empty() => (
            format!(
                "only {up} of {voters} voters can vote: the log of {} is incomplete, or has another history",
                situation.names_of(outdated)
            ),
            "Start the nodes that are down. If that is not enough, stop the node with the newest state, and run \
             `pangolinctl recover --force-new-cluster` there."
                .to_owned(),
        ),
        false => (
            format!("only {up} of {voters} voters respond, and {} are necessary", voters / 2 + 1),
            format!(
                "Start or reconnect {}. Applications stay available in the meantime, but those with a sign-in only for a \
                 limited time. If the hosts are lost, see `pangolinctl recover --help`.",
                situation.names_of(missing)
            ),
        ),
    };
    let texts = ("the cluster has no leader, and accepts no changes".to_owned(), cause, remedy);
    vec![ClusterProblem::warning(ProblemKind::Quorum, "cluster", Subject::cluster(), texts).critical_if(true)]
}

fn cut_off_from_majority(situation: &Situation, others: Vec<NodeId>) -> ClusterProblem {
    let voters = situation.voters.len();
    let up = situation.voters.iter().filter(|id| situation.responds(**id)).count();
    let name = situation.name_of(situation.node);
    let others = situation.names_of(others);
    let texts = (
        format!("{name} is cut off from {others}, and accepts no changes"),
        format!(
            "only {up} of {voters} voters respond, and {} are necessary. The others are down, or work without {name}",
            voters / 2 + 1
        ),
        format!(
            "Run `pangolinctl status` on one of them. If it shows a leader, repair the network of {name}. Otherwise, start or \
             reconnect {others}. Applications stay available in the meantime, but those with a sign-in only for a limited time. If \
             the hosts are lost, see `pangolinctl recover --help`."
        ),
    );
    ClusterProblem::warning(ProblemKind::Quorum, "cluster", Subject::cluster(), texts).critical_if(true)
}

fn of_node(
    situation: &Situation,
    kind: ProblemKind,
    node: &Node,
    texts: crate::model::problems::Texts,
) -> ClusterProblem {
    ClusterProblem::warning(kind, node.id, node.subject(&situation.state), texts)
}

fn not_responding(situation: &Situation, node: &Node) -> ClusterProblem {
    let name = &node.spec.name;
    let address = node.spec.peer_address;
    let new = |summary, cause, remedy| of_node(situation, ProblemKind::Node, node, (summary, cause, remedy));
    if situation.was_shut_down(node.id) {
        return new(
            format!("node {name} was shut down"),
            "it has stopped in an orderly way, and has not returned yet".to_owned(),
            "Start its host, or run `sudo systemctl start pangolin` there. If it will not return, remove it."
                .to_owned(),
        )
        .with_remedies([Remedy::new(
            "remove the node",
            format!("node remove {name}"),
            Page::RemoveNode { name: name.clone() },
        )]);
    }
    let summary = format!("node {name} does not respond");
    if situation.unreached_majority().is_some() {
        let own = situation.name_of(situation.node);
        let remedy =
            "Check the host, its network, its clock and `systemctl status pangolin` there.".to_owned();
        return new(
            summary,
            format!("{own} does not reach it at {address} (TCP)"),
            situation.unless_cut_off(remedy),
        );
    }
    let cause = format!("no node reaches it at {address} (TCP)");
    let has_been_lost = situation.reports().any(|(_, report)| is_cut_off(report, node.id));
    let runs = |(id, report): (NodeId, &Report)| id == node.id && report.at.since(report.started) >= CUT_OFF;
    if has_been_lost && situation.seen.fresh(situation.now).any(runs) {
        return new(summary, format!("{cause}, although it runs and reaches them"), unreached_remedy(node));
    }
    let check =
        "Check the host, its network, its clock and `systemctl status pangolin` there. If it is lost,";
    let action = RemedyAction::ReplaceNode { node: name.to_string() };
    new(summary, cause, format!("{check} use `{}`.", action.command()))
        .with_advice(Advice::new(format!("{check} replace the node."), action))
}

/// Returns the nodes that don't respond, or not to all others.
pub(super) fn connections(situation: &Situation) -> Vec<ClusterProblem> {
    let nodes = situation
        .state
        .nodes()
        .values()
        .filter(|node| node.admin != AdminState::Leaving && !situation.is_forked(node.id));
    let problem = |node: &Node| {
        let name = &node.spec.name;
        let address = node.spec.peer_address;
        if !situation.responds(node.id) {
            return (!situation.is_upgrading(node)).then(|| not_responding(situation, node));
        }
        let misses = |(_, report): &(NodeId, &Report)| is_cut_off(report, node.id);
        let others = situation.names_of(situation.reports().filter(misses).map(|(id, _)| id));
        let effect =
            if situation.lacks_leader(node.id) { ", so it receives no changes from the leader" } else { "" };
        let texts = (
            format!("{others} cannot reach {name} at {address} (TCP)"),
            format!("{name} runs, but their connections to it fail{effect}"),
            "Check the firewalls and the address.".to_owned(),
        );
        (!others.is_empty()).then(|| of_node(situation, ProblemKind::NodeConnection, node, texts))
    };
    nodes.filter_map(problem).collect()
}

/// Returns the problems that nodes report about their own hosts.
pub(super) fn hosts(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let mut problems = Vec::new();
    for (id, report) in situation.reports() {
        let Some(node) = state.nodes().get(&id) else { continue };
        let name = &node.spec.name;
        if let Some(warning) = report.disk {
            let (summary, cause) = match warning {
                DiskWarning::Low(left) => (
                    format!("{name} has only {left} MiB left on the disk with its state"),
                    "it deletes old requests and visits now. When the disk is full, it accepts no changes",
                ),
                DiskWarning::Full => (format!("{name} accepts no changes"), "no space left on device"),
            };
            let texts = (summary, cause.to_owned(), "Free some space for its state directory.".to_owned());
            problems.push(
                of_node(situation, ProblemKind::Disk, node, texts).critical_if(warning == DiskWarning::Full),
            );
        }
        if let Some(interface) = &report.dropped_probes {
            let texts = (
                format!("the firewall of {name} drops the probes of sites"),
                "their tunnels to it don't work".to_owned(),
                format!("You must {}.", probe_rule(interface)),
            );
            problems.push(of_node(situation, ProblemKind::TunnelFirewall, node, texts));
        }
        if let Some(interface) =
            report.dropped_connections.as_ref().filter(|_| report.dropped_probes.is_none())
        {
            let texts = (
                format!("the firewall of {name} drops the responses of sites"),
                "no connection through their tunnels to it works. Tailscale has such a rule for 100.64.0.0/10".to_owned(),
                format!(
                    "Set `tunnel.backend = \"in-process\"` in its configuration, and restart it. Or accept the packets of \
                     established connections on the interface {interface} there, before any rule that drops them."
                ),
            );
            problems.push(of_node(situation, ProblemKind::TunnelFirewall, node, texts));
        }
        for (kind, reason) in &report.closed_ports {
            let resource = state.open_ports().find(|(_, known, _)| known == kind);
            let resource = resource.and_then(|(resource, ..)| state.resources().get(&resource));
            let host = resource.map(|resource| format!(" of {}", resource.host)).unwrap_or_default();
            let texts = (
                format!("{name} does not open {kind}{host}"),
                reason.clone(),
                "Remove the cause, or publish another port: see `pangolinctl port --help`.".to_owned(),
            );
            let problem = ClusterProblem::warning(
                ProblemKind::ClosedPort,
                format!("{id}:{kind}"),
                node.subject(state),
                texts,
            );
            let mut problem = problem.critical_if(true);
            let mut serving = situation.reports().filter(|(_, report)| report.serving.is_some());
            let is_everywhere = serving.all(|(_, report)| report.closed_ports.contains_key(kind));
            if is_everywhere { &mut problem.fails } else { &mut problem.degrades }
                .extend(resource.map(|resource| resource.id));
            problems.push(problem);
        }
    }
    problems
}
