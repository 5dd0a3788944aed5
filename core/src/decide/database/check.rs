//! What prevents that the cluster adopts a database.

use super::{
    Hosts, Report, Reports,
    report::{Facts, Finding, Server},
};
use crate::{
    model::database::Kind,
    values::{NodeId, bytes_text, list_in_words},
};

/// The result of the checks before `adopt`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The first primary, if it is clear.
    pub primary: Option<NodeId>,
    /// The nodes that get a standby.
    pub standbys: Vec<NodeId>,
    /// Those of them whose own data is moved aside, with a description of it.
    pub replaced: Vec<(NodeId, String)>,
    /// What is wrong. Each text names its node.
    pub findings: Vec<Finding>,
}

impl Checked {
    fn add(&mut self, is_blocking: bool, text: String, remedy: impl Into<String>) {
        self.findings.push(Finding { is_blocking, text, remedy: remedy.into() });
    }
}

/// Checks the hosts. Without `primary`, the only server with data is the primary, or the first one if all are empty.
#[must_use]
pub fn check(kind: Kind, hosts: &Hosts, reports: &Reports, primary: Option<NodeId>) -> Checked {
    let mut checked = Checked::default();
    let command = kind.command();
    let name = |node: &NodeId| hosts.get(node).map_or_else(|| node.to_string(), |host| host.name.to_string());
    let mut servers: Vec<(NodeId, &Report, &Facts)> = Vec::new();
    for node in hosts.keys() {
        let (here, Some(report)) = (name(node), reports.get(node)) else {
            let remedy = format!(
                "As root on that host, run: pangolin-agent enable {command}. Add --ports-only if it has no {kind}."
            );
            checked.add(
                false,
                format!("{} has no agent, so it gets no standby and no local port", name(node)),
                remedy,
            );
            continue;
        };
        for finding in report.all_findings() {
            checked.add(finding.is_blocking, format!("{here}: {}", finding.text), &finding.remedy);
        }
        for other in hosts.keys().filter(|other| report.reached.get(other) == Some(&false)) {
            let remedy =
                format!("Open the agent's TCP port between the nodes (default: {}).", peer_port(kind));
            checked.add(
                true,
                format!("the agent on {here} can't reach the agent on {}", name(other)),
                remedy,
            );
        }
        match (report.server, &report.facts) {
            (None, _) => {}
            (Some(Server::Primary { .. } | Server::Standby { .. }), Some(facts)) => {
                servers.push((*node, report, facts))
            }
            _ => {
                let fault = report.fault.as_ref().map_or_else(String::new, |fault| format!(": {fault}"));
                checked.add(
                    true,
                    format!("{kind} on {here} does not respond{fault}"),
                    "Start it, and read its log.",
                );
            }
        }
    }
    if servers.len() < 2 {
        let remedy = format!("As root on each database host, run: pangolin-agent enable {command}");
        checked.add(true, format!("failover needs {kind} and its agent on at least two nodes"), remedy);
    }
    let is_writable = |report: &Report| matches!(report.server, Some(Server::Primary { .. }));
    let with_data: Vec<_> =
        servers.iter().filter(|(_, it, facts)| facts.contents.is_some() && is_writable(it)).collect();
    let chosen = match (primary, with_data.as_slice()) {
        (Some(node), _) => servers.iter().find(|(server, ..)| *server == node),
        (None, []) => servers.first(),
        (None, [only]) => Some(*only),
        (None, several) => {
            let names: Vec<String> = several.iter().map(|(node, ..)| name(node)).collect();
            let text = format!("{} each have data", list_in_words(&names));
            checked.add(true, text, "Name the node whose data you want to keep with --primary.");
            return checked;
        }
    };
    let Some((node, _, first)) = chosen.filter(|(_, report, _)| is_writable(report)) else {
        if let Some(node) = primary.or(chosen.map(|(node, ..)| *node)) {
            let remedy =
                format!("Use --primary with a node whose {kind} accepts writes, and whose agent runs.");
            checked.add(true, format!("{} has no writable {kind}", name(&node)), remedy);
        }
        return checked;
    };
    checked.primary = Some(*node);
    for slot in &first.other_slots {
        let text = format!(
            "{}: the slot {slot} of another program is lost in a failover, and if it needs more WAL than max_slot_wal_keep_size",
            name(node)
        );
        checked.add(
            false,
            text,
            "If a tenth of the disk is too little, set max_slot_wal_keep_size yourself on all hosts.",
        );
    }
    for (standby, _, facts) in servers.iter().filter(|(other, ..)| other != node) {
        checked.standbys.push(*standby);
        checked.replaced.extend(facts.contents.clone().map(|contents| (*standby, contents)));
        checked.findings.extend(compare(kind, &name(node), first, &name(standby), facts));
    }
    checked
}

/// Returns why a server can't be a standby of the primary. Both come with the names of their nodes.
#[must_use]
pub fn compare(kind: Kind, primary: &str, first: &Facts, name: &str, facts: &Facts) -> Option<Finding> {
    let major = |facts: &Facts| facts.version.split('.').next().map(str::to_owned);
    // The primary might have a locale under a name that no list contains.
    let lacks =
        |facts: &Facts, item: &String| facts.offers.as_ref().is_some_and(|offers| !offers.contains(item));
    let missing: Vec<String> =
        first.needs.iter().filter(|item| lacks(facts, item) && !lacks(first, item)).cloned().collect();
    let (text, remedy) = if major(first) != major(facts) {
        (
            format!("{name} has {kind} {}, but {primary} has {}", facts.version, first.version),
            "Install the same major version on all hosts.",
        )
    } else if facts.password_check != first.password_check {
        (
            format!("{kind} on {name} has another password than on {primary}"),
            "Use the same requirepass on all hosts.",
        )
    } else if !missing.is_empty() {
        (
            format!("{name} lacks {}, which the databases of {primary} use", list_in_words(&missing)),
            "Install the same locales and extensions on all hosts, and restart Postgres there.",
        )
    } else if facts.free < first.size {
        (
            format!(
                "{name} has {} free, but the copy needs {}",
                bytes_text(facts.free),
                bytes_text(first.size)
            ),
            "Free some space, or enlarge the disk.",
        )
    } else {
        return None;
    };
    Some(Finding { is_blocking: true, text, remedy: remedy.to_owned() })
}

/// Returns the default TCP port on which agents accept other agents.
#[must_use]
pub fn peer_port(kind: Kind) -> u16 {
    match kind {
        Kind::Postgres => 7421,
        Kind::Valkey => 7422,
    }
}
