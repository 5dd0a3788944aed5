//! The status of the cluster, as one node knows it.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use pangolin_core::{
    ClusterState, NodeId, Observations, Report, Slug, Timestamp,
    cluster::{decide::common_level, observation::DiskWarning},
    model::traffic::PortKind,
    record::{Method, Upgrade},
};
use pangolin_raft::RaftStatus;
use pangolin_tunnel::probe_rule;
use pangolin_wire::{
    ClusterStatus, LeaderStatus, Moment, NodeStatus, QuorumStatus, RaftPart, SiteStatus, UpgradeNodeStatus,
    UpgradeStatus,
};

/// If other nodes can't reach a node for this long, the status says so. A restart takes less.
const CUT_OFF: Duration = Duration::from_secs(5);

fn upgrade_status(upgrade: &Upgrade) -> UpgradeStatus {
    UpgradeStatus {
        started_at: Moment(upgrade.started_at),
        cause: upgrade.cause.to_string(),
        rollback: upgrade.rollback,
        feature_level: upgrade.feature_level,
        nodes: upgrade
            .nodes
            .iter()
            .map(|(id, node)| UpgradeNodeStatus {
                node_id: *id,
                from_version: node.from_version.clone(),
                step: node.step,
                admin: node.admin,
            })
            .collect(),
    }
}

fn node_name(state: &ClusterState, node: NodeId) -> String {
    state.nodes().get(&node).map_or_else(|| node.to_string(), |node| node.spec.name.to_string())
}

/// Remarks about hosts whose firewall drops the probes of sites.
pub(super) fn dropped_probes(state: &ClusterState, seen: &Observations, now: Timestamp) -> Vec<String> {
    let remark = |(node, report): (NodeId, &Report)| {
        let (name, rule) = (node_name(state, node), probe_rule(report.dropped_probes.as_ref()?));
        Some(format!(
            "the firewall of {name} drops the probes of sites, so their tunnels to it don't work: {rule}"
        ))
    };
    seen.fresh(now).filter_map(remark).collect()
}

/// Remarks about ports that nodes can't open.
pub(super) fn closed_ports(state: &ClusterState, seen: &Observations, now: Timestamp) -> Vec<String> {
    let host = |kind: &PortKind| {
        let (resource, ..) = state.open_ports().find(|(_, known, _)| known == kind)?;
        state.resources().get(&resource).map(|resource| format!(" of {}", resource.host))
    };
    let closed =
        seen.fresh(now).flat_map(|(node, report)| report.closed_ports.iter().map(move |port| (node, port)));
    closed
        .map(|(node, (kind, reason))| {
            let name = node_name(state, node);
            format!("{name} does not open {kind}{}: {reason}", host(kind).unwrap_or_default())
        })
        .collect()
}

/// Remarks about nodes with little disk space.
pub(super) fn full_disks(state: &ClusterState, seen: &Observations, now: Timestamp) -> Vec<String> {
    let warned = seen.fresh(now).filter_map(|(node, report)| Some((node, report.disk?)));
    warned
        .map(|(node, warning)| {
            let name = node_name(state, node);
            match warning {
                DiskWarning::Low(left) => format!(
                    "{name} has only {left} MiB left on the disk with its state: free some space, or it will \
                     accept no changes"
                ),
                DiskWarning::Full => {
                    format!(
                        "{name} accepts no changes, no space left on device: free some space for its state"
                    )
                }
            }
        })
        .collect()
}

/// Remarks about running nodes that others can't reach.
pub(super) fn cut_off_nodes(
    nodes: &BTreeMap<NodeId, (Slug, SocketAddr)>,
    seen: &Observations,
    now: Timestamp,
) -> Vec<String> {
    // A node that is down sends no reports.
    let running = nodes
        .iter()
        .filter(|(id, _)| seen.fresh(now).any(|(reporter, report)| reporter == **id && !report.stopping));
    let remark = |(id, (name, address)): (&NodeId, &(Slug, SocketAddr))| {
        let misses = |report: &Report| {
            let seen = report.peers.get(id).filter(|seen| !seen.alive);
            seen.is_some_and(|seen| report.at.since(seen.since) >= CUT_OFF)
        };
        let others = seen.fresh(now).filter(|(_, report)| misses(report));
        let others: Vec<&str> = others.filter_map(|(id, _)| Some(nodes.get(&id)?.0.as_str())).collect();
        (!others.is_empty()).then(|| {
            let others = others.join(" and ");
            format!("{others} cannot reach {name} at {address} (TCP): check the firewalls and the address")
        })
    };
    running.filter_map(remark).collect()
}

/// Remarks about open ports without a target.
pub(super) fn unused_ports(state: &ClusterState) -> Vec<String> {
    let ports = state.open_ports().filter_map(|(resource, kind, _)| {
        let resource = state.resources().get(&resource).filter(|resource| resource.enabled)?;
        let method = kind.target_method();
        let served = state.targets_of(resource.id).any(|target| target.method == method);
        let method = if method == Method::Udp { "udp" } else { "tcp" };
        (!served).then(|| {
            format!(
                "{kind} of {} has no target: the resource needs one with the method {method}; see `pangolinctl port \
                 list --org {}`",
                resource.host, resource.org
            )
        })
    });
    ports.collect()
}

/// The status of the cluster, as one node knows it. None before `init`.
pub(super) fn cluster_status(
    state: &ClusterState,
    raft: &RaftStatus,
    seen: &Observations,
    now: Timestamp,
    remarks: Vec<String>,
) -> Option<ClusterStatus> {
    let (cluster, settings) = (state.cluster()?, state.settings()?);
    let nodes: Vec<NodeStatus> = state
        .nodes()
        .values()
        .map(|node| {
            let report = seen.fresh(now).find(|(id, _)| *id == node.id).map(|(_, report)| report);
            let part = match node.id {
                id if raft.leader == Some(id) => RaftPart::Leader,
                id if raft.voters.contains(&id) => RaftPart::Voter,
                id if raft.learners.contains(&id) => RaftPart::Learner,
                _ => RaftPart::None,
            };
            NodeStatus {
                id: node.id,
                name: node.spec.name.clone(),
                role: node.spec.role,
                raft: part,
                verdict: node.verdict,
                admin: node.admin,
                address: node.spec.peer_address,
                version: report.map_or_else(|| node.spec.version.clone(), |report| report.version.clone()),
                feature_level: report.map_or(node.spec.feature_level, |report| report.feature_level),
                started_at: report.map(|report| Moment(report.started)),
                serving: report.and_then(|report| report.serving),
                applied: report.map(|report| report.applied),
                lag: report.map(|report| raft.committed.unwrap_or(0).saturating_sub(report.applied.index)),
                seen_by: seen
                    .fresh(now)
                    .filter(|(_, report)| report.peers.get(&node.id).is_some_and(|seen| seen.alive))
                    .map(|(id, _)| id)
                    .collect(),
            }
        })
        .collect();
    let answers = |id: &NodeId| {
        *id == raft.node || nodes.iter().any(|node| node.id == *id && node.seen_by.contains(&raft.node))
    };
    let (voters, up) = raft.weakest_quorum(answers);
    Some(ClusterStatus {
        cluster_id: cluster.id,
        name: cluster.name.clone(),
        zone: settings.zone.clone(),
        control_host: settings.control_host.clone(),
        leader: raft.leader.map(|id| LeaderStatus {
            node_id: id,
            name: state.nodes().get(&id).map(|node| node.spec.name.clone()),
            term: raft.term,
            since: state
                .leadership()
                .filter(|leadership| leadership.node == id && leadership.term == raft.term)
                .map(|leadership| Moment(leadership.since)),
        }),
        quorum: QuorumStatus::new(voters, up),
        revision: state.revision(),
        sites: state
            .sites()
            .values()
            .map(|site| {
                let placement = state.placements().get(&site.id);
                SiteStatus {
                    site_id: site.id,
                    org_id: site.org.clone(),
                    nice_id: site.nice_id.clone(),
                    name: site.name.clone(),
                    home: placement.map(|placement| placement.home),
                    standbys: placement.map(|placement| placement.standbys.clone()).unwrap_or_default(),
                    tunnels: seen.tunnels_to(site.id, now).collect(),
                    socket: seen.fresh(now).find(|(_, r)| r.sockets.contains(&site.id)).map(|(id, _)| id),
                    local: state.local_nodes(site.id).is_some(),
                }
            })
            .collect(),
        nodes,
        feature_level: state.feature_level(),
        common_level: common_level(state, seen, now),
        upgrade: state.upgrade().map(upgrade_status),
        remarks,
        services: Vec::new(),
        partial: None,
    })
}

#[cfg(test)]
mod tests {
    use pangolin_core::cluster::observation::Reachability;
    use pangolin_raft::ServerState;

    use super::*;

    fn raft(leader: Option<u64>, voters: &[u64], contact: Option<Duration>) -> RaftStatus {
        RaftStatus {
            node: NodeId(1),
            state: ServerState::Follower,
            term: 3,
            leader: leader.map(NodeId),
            last_log: None,
            committed: Some(20),
            applied: None,
            snapshot: None,
            voters: voters.iter().copied().map(NodeId).collect(),
            quorums: vec![voters.iter().copied().map(NodeId).collect()],
            learners: [].into(),
            progress: [].into(),
            leader_contact: contact,
        }
    }

    #[test]
    fn an_unreachable_running_node_is_named_with_its_address() {
        let nodes: BTreeMap<NodeId, (Slug, SocketAddr)> = (1..=3)
            .map(|id| {
                let address = format!("192.0.2.{id}:7443").parse().expect("an address");
                (NodeId(id), (format!("n{id}").parse().expect("a name"), address))
            })
            .collect();
        let now = Timestamp(100_000);
        // Which node can't reach which one, for how long; which nodes send reports; the remarks.
        type Case = (&'static [(u64, u64, u64)], &'static [u64], &'static [&'static str]);
        let cases: [Case; 5] = [
            (&[], &[1, 2, 3], &[]),
            (&[(1, 3, 60_000)], &[1, 2, 3], &["n1 cannot reach n3 at 192.0.2.3:7443 (TCP)"]),
            (&[(1, 3, 60_000), (2, 3, 60_000)], &[1, 2, 3], &["n1 and n2 cannot reach n3"]),
            (&[(1, 3, 1000)], &[1, 2, 3], &[]),
            (&[(1, 3, 60_000), (2, 3, 60_000)], &[1, 2], &[]),
        ];
        for (missing, reporting, expected) in cases {
            let mut seen = Observations::default();
            for id in reporting {
                let missed = missing.iter().filter(|(from, ..)| from == id).map(|(_, to, for_ms)| {
                    (NodeId(*to), Reachability { alive: false, since: Timestamp(now.0 - for_ms) })
                });
                let report = Report { at: now, peers: missed.collect(), ..Report::default() };
                seen.insert(NodeId(*id), now, report);
            }
            let found = cut_off_nodes(&nodes, &seen, now);
            assert_eq!(found.len(), expected.len(), "{missing:?}: {found:?}");
            for (text, part) in found.iter().zip(expected) {
                assert!(text.contains(part), "{text}");
            }
        }
    }

    #[test]
    fn dropped_probes_are_reported_with_the_rule() {
        let (mut seen, now) = (Observations::default(), Timestamp(1));
        seen.insert(NodeId(1), now, Report::default());
        seen.insert(NodeId(2), now, Report { dropped_probes: Some("wg7".into()), ..Report::default() });
        let found = dropped_probes(&ClusterState::default(), &seen, now);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("`ufw allow in on wg7 to any port 7421 proto udp`"), "{found:?}");
    }

    #[test]
    fn there_is_no_status_before_the_cluster_exists() {
        let (state, seen) = (ClusterState::default(), Observations::default());
        let status =
            cluster_status(&state, &raft(None, &[], None), &seen, crate::clock::steady(), Vec::new());
        assert!(status.is_none());
    }
}
