//! The order of the nodes in an upgrade, and the conditions for each step. Pure functions.

use pangolin_core::{
    NodeId,
    model::record::{AdminState, NodeHealth, UpgradeStep},
    values::{feature::FLOOR, sort},
};
use pangolin_wire::{ClusterStatus, NodeStatus, RaftPart};

use super::versions::{Rank, Target, find_record, find_step};

/// Maximum number of missing log entries of a node that is up to date.
const LAG_MAX: u64 = 50;

/// The nodes that are not done, or don't run the target version. The interrupted one is first. The leader is last, so that
/// leadership moves only once. But without a target, the oldest nodes come before the others, which might already run it.
pub(super) fn remaining_nodes(status: &ClusterStatus, target: Option<&Target>) -> Vec<NodeId> {
    let remains = |node: &&NodeStatus| match find_step(status, node.id) {
        // A node that has joined later is not part of the upgrade.
        None => status.upgrade.is_none(),
        Some(UpgradeStep::Done) => target.is_none_or(|target| target.version != node.version),
        Some(UpgradeStep::Waiting | UpgradeStep::UnderWay) => true,
    };
    let mut remaining: Vec<&NodeStatus> = status.nodes.iter().filter(remains).collect();
    sort::by_key(&mut remaining, |node| {
        let is_interrupted = find_step(status, node.id) == Some(UpgradeStep::UnderWay);
        let rank = target.is_none().then(|| Rank::of(&node.version));
        let leads = status.leader.as_ref().is_some_and(|leader| leader.node_id == node.id);
        (!is_interrupted, rank, leads, node.id)
    });
    remaining.into_iter().map(|node| node.id).collect()
}

/// Why this version can't be installed one node at a time.
pub(super) fn floor_obstacle(status: &ClusterStatus) -> Option<String> {
    let level = status.feature_level;
    let remedy = if status.common_level >= FLOOR {
        "run `pangolinctl upgrade finish` first"
    } else {
        "upgrade to version 0.7 with its own pangolinctl first, and finish that upgrade"
    };
    (level < FLOOR)
        .then(|| format!("the cluster is at feature level {level}, but this version needs {FLOOR}: {remedy}"))
}

/// Why `next` must not be taken out of service now.
pub(super) fn obstacles(status: &ClusterStatus, next: Option<NodeId>) -> Vec<String> {
    let mut obstacles = Vec::from_iter(floor_obstacle(status));
    if let Some(reason) = &status.partial {
        obstacles.push(format!("the status is incomplete: {reason}"));
    }
    if status.leader.as_ref().is_none_or(|leader| leader.since.is_none()) {
        obstacles.push("there is no leader yet".to_owned());
    }
    for node in status.nodes.iter().filter(|node| Some(node.id) != next) {
        if let Some(problem) = find_problem(node) {
            obstacles.push(format!("node {} (id {}) {problem}", node.name, node.id));
        }
    }
    obstacles
}

/// Whether the cluster still accepts changes while `node` restarts.
pub(super) fn has_spare(status: &ClusterStatus, node: NodeId) -> bool {
    let votes = |node: &NodeStatus| matches!(node.raft, RaftPart::Leader | RaftPart::Voter);
    let restarting = status.nodes.iter().find(|known| known.id == node);
    // If the node is already down, its restart changes nothing.
    let counted = restarting.is_some_and(|node| votes(node) && find_problem(node).is_none());
    status.quorum.failure_tolerance >= usize::from(counted) && status.quorum.voters_up > usize::from(counted)
}

/// Returns what is wrong with a node; none if it is healthy.
pub(super) fn find_problem(node: &NodeStatus) -> Option<String> {
    if node.applied.is_none() {
        return Some("does not report".to_owned());
    }
    if node.verdict != NodeHealth::Up {
        return Some("is down".to_owned());
    }
    match node.lag {
        Some(lag) if lag <= LAG_MAX => None,
        Some(lag) => Some(format!("is {lag} log entries behind")),
        None => Some("does not report its log position".to_owned()),
    }
}

/// Returns why a node can't serve clients; none if it can.
pub(super) fn find_service_problem(node: &NodeStatus) -> Option<String> {
    // Old versions don't report whether they serve. They count as ready.
    find_problem(node)
        .or_else(|| (node.serving == Some(false)).then(|| "does not accept clients yet".to_owned()))
}

/// What happens with the drain of a node when its upgrade stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DrainEnd {
    /// The upgrade has not drained the node.
    NotDrained,
    /// The node works, and gets this state again.
    Restore(AdminState),
    /// The node stays drained, because it has this problem.
    Keep(String),
}

/// Decides whether a node returns to service. Its version does not matter, because all versions in a cluster can serve.
pub(super) fn decide_drain_end(status: &ClusterStatus, id: NodeId) -> DrainEnd {
    let Some(record) = find_record(status, id) else { return DrainEnd::NotDrained };
    let Some(node) = status.nodes.iter().find(|node| node.id == id) else { return DrainEnd::NotDrained };
    if record.step != UpgradeStep::UnderWay || node.admin != AdminState::Drained || record.admin == node.admin
    {
        return DrainEnd::NotDrained;
    }
    find_service_problem(node).map_or(DrainEnd::Restore(record.admin), DrainEnd::Keep)
}

/// The version that a node has to run after its upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ExpectedVersion {
    /// Any version except this one, which it ran before.
    OtherThan(String),
    /// This version, because another node was upgraded to it or the cluster ran it before. With the reason.
    Exactly(String, String),
}

impl ExpectedVersion {
    /// Whether a node can run this version after its upgrade.
    pub(super) fn accepts(&self, version: &str) -> bool {
        match self {
            Self::OtherThan(before) => version != before.as_str(),
            Self::Exactly(exactly, _) => version == exactly.as_str(),
        }
    }
}

/// Whether a node is back in service after its upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The node is back. The next one can be upgraded.
    Ready,
    /// Not yet, for this reason.
    Waiting(String),
    /// Waiting does not help, for this reason.
    Failed(String),
}

/// Checks whether an upgraded node was restarted, runs the expected version, is reachable and up to date, votes as before and
/// accepts clients. Unless it `awaits_restart`, the restart is optional.
pub(super) fn check_readiness(
    status: &ClusterStatus,
    before: &NodeStatus,
    expected: Option<&ExpectedVersion>,
    awaits_restart: bool,
) -> Readiness {
    let wait = |why: &str| Readiness::Waiting(why.to_owned());
    let Some(node) = status.nodes.iter().find(|node| node.id == before.id) else {
        return Readiness::Failed("it is no longer in the cluster".to_owned());
    };
    if node.started_at.is_none() {
        return wait("it does not report");
    }
    if awaits_restart && node.started_at == before.started_at {
        return wait("it was not restarted");
    }
    // The start time and the version come from the same report.
    let version = &node.version;
    match expected {
        Some(ExpectedVersion::OtherThan(from)) if version == from => {
            return Readiness::Failed(format!(
                "it was restarted, but still runs version {version}: the --replace command did not install another \
                 version"
            ));
        }
        Some(ExpectedVersion::Exactly(exactly, why)) if version != exactly => {
            return Readiness::Failed(format!(
                "it was restarted and runs version {version}, not {exactly}, which {why}: the --replace command \
                 installed the wrong version"
            ));
        }
        _ => {}
    }
    if let Some(problem) = find_service_problem(node) {
        return Readiness::Waiting(format!("it {problem}"));
    }
    let votes = |node: &NodeStatus| matches!(node.raft, RaftPart::Leader | RaftPart::Voter);
    if votes(before) && !votes(node) {
        return wait("it does not vote yet");
    }
    Readiness::Ready
}

/// The sites that had a tunnel to a node before and now have neither this tunnel nor as many tunnels as before.
pub(super) fn missing_tunnels(before: &ClusterStatus, now: &ClusterStatus, id: NodeId) -> Vec<String> {
    let had = before.sites.iter().filter(|site| site.tunnels.contains(&id));
    let missing = had.filter_map(|had| {
        // A deleted site needs no tunnel.
        let has = now.sites.iter().find(|site| site.site_id == had.site_id)?;
        let back = has.tunnels.contains(&id) || has.tunnels.len() >= had.tunnels.len();
        (!back).then(|| format!("{}/{}", has.org_id, has.nice_id))
    });
    missing.collect()
}

/// The name of a node, or its id if it is unknown.
pub(super) fn name(status: &ClusterStatus, id: NodeId) -> String {
    let node = status.nodes.iter().find(|node| node.id == id);
    node.map_or_else(|| format!("id {id}"), |node| node.name.to_string())
}

#[cfg(test)]
pub(super) mod tests {
    use pangolin_core::{Revision, SiteId, Timestamp, model::record::NodeRole};
    use pangolin_wire::{LeaderStatus, Moment, QuorumStatus, SiteStatus, UpgradeNodeStatus, UpgradeStatus};

    use super::*;

    fn node(id: u64) -> NodeStatus {
        NodeStatus {
            id: NodeId(id),
            name: format!("n{id}").parse().expect("a short name"),
            role: NodeRole::Data,
            raft: RaftPart::Voter,
            verdict: NodeHealth::Up,
            state: None,
            admin: AdminState::Active,
            address: ([127, 0, 0, 1], 7420).into(),
            version: "1.0.0".into(),
            feature_level: FLOOR,
            started_at: Some(Moment(Timestamp(1))),
            serving: Some(true),
            applied: Some(Revision { lineage: 1, index: 9 }),
            lag: Some(0),
            seen_by: vec![],
        }
    }

    /// Three nodes, the first of which leads. With `steps`, an upgrade is in progress.
    pub(in crate::upgrade) fn status(steps: &[(u64, UpgradeStep)]) -> ClusterStatus {
        let upgrade = (!steps.is_empty()).then(|| UpgradeStatus {
            started_at: Moment(Timestamp(1)),
            cause: "operator root".to_owned(),
            rollback: false,
            feature_level: FLOOR,
            nodes: steps
                .iter()
                .map(|(id, step)| UpgradeNodeStatus {
                    node_id: NodeId(*id),
                    from_version: "1.0.0".to_owned(),
                    step: *step,
                    admin: AdminState::Active,
                })
                .collect(),
        });
        let leader =
            LeaderStatus { node_id: NodeId(1), name: None, term: 3, since: Some(Moment(Timestamp(1))) };
        ClusterStatus {
            cluster_id: pangolin_core::ClusterId([7; 16]),
            name: "lab".parse().expect("a short name"),
            zone: "lab.example".parse().expect("a zone"),
            control_host: "control.lab.example".parse().expect("a host"),
            leader: Some(leader),
            quorum: QuorumStatus::new(3, 3),
            revision: Revision { lineage: 1, index: 9 },
            nodes: vec![node(1), node(5), node(9)],
            sites: vec![],
            feature_level: FLOOR,
            common_level: FLOOR,
            upgrade,
            remarks: vec![],
            notes: None,
            services: Vec::new(),
            databases: Vec::new(),
            deadlines: Vec::new(),
            partial: None,
            practice_copy: false,
        }
    }

    #[test]
    fn an_interrupted_node_is_first_and_the_leader_last() {
        use UpgradeStep::{Done, UnderWay, Waiting};
        let target = Target::of(&node(5));
        let ids = |status: &ClusterStatus| {
            remaining_nodes(status, Some(&target)).into_iter().map(|id| id.0).collect::<Vec<_>>()
        };
        assert_eq!(ids(&status(&[])), [5, 9, 1]);
        assert_eq!(ids(&status(&[(1, Waiting), (5, Done), (9, UnderWay)])), [9, 1]);
        assert_eq!(ids(&status(&[(1, UnderWay), (5, Waiting), (9, Waiting)])), [1, 5, 9]);
        assert!(ids(&status(&[(1, Done), (5, Done), (9, Done)])).is_empty());
        assert_eq!(ids(&status(&[(1, Waiting), (5, Done)])), [1], "node 9 joined later and is new enough");
    }

    #[test]
    fn after_a_failure_only_a_node_that_does_not_work_stays_drained() {
        type Change = fn(&mut NodeStatus);
        let back = DrainEnd::Restore(AdminState::Active);
        let keep = |problem: &str| DrainEnd::Keep(problem.to_owned());
        let mut drained = status(&[(1, UpgradeStep::Waiting), (5, UpgradeStep::UnderWay)]);
        drained.nodes.iter_mut().for_each(|node| node.admin = AdminState::Drained);
        let cases: [(Change, DrainEnd); 6] = [
            (|_| {}, back.clone()),
            (|node| node.version = "9.9.9".into(), back),
            (|node| node.applied = None, keep("does not report")),
            (|node| node.serving = Some(false), keep("does not accept clients yet")),
            (|node| node.admin = AdminState::Active, DrainEnd::NotDrained),
            (|node| node.admin = AdminState::Leaving, DrainEnd::NotDrained),
        ];
        for (change, expected) in cases {
            let mut now = drained.clone();
            change(&mut now.nodes[1]);
            assert_eq!(decide_drain_end(&now, NodeId(5)), expected);
        }
        // An operator has drained these.
        drained.upgrade.as_mut().expect("an upgrade").nodes[1].admin = AdminState::Drained;
        for id in [1, 5, 9] {
            assert_eq!(decide_drain_end(&drained, NodeId(id)), DrainEnd::NotDrained, "node {id}");
        }
    }

    #[test]
    fn a_node_is_ready_with_the_expected_version_if_it_is_healthy_and_serves() {
        let other = ExpectedVersion::OtherThan("1.0.0".into());
        let exactly = ExpectedVersion::Exactly("1.1.0".into(), "node n9 runs".into());
        let before = node(5);
        let back =
            NodeStatus { started_at: Some(Moment(Timestamp(2))), version: "1.1.0".into(), ..before.clone() };
        let open = |_: &mut NodeStatus| {};
        type Change = fn(&mut NodeStatus);
        for (change, version, expected) in [
            (open as Change, Some(&other), ""),
            (open, Some(&exactly), ""),
            (open, None, ""),
            (|node| node.started_at = None, Some(&other), "waits: it does not report"),
            (
                |node| node.started_at = Some(Moment(Timestamp(1))),
                Some(&other),
                "waits: it was not restarted",
            ),
            (
                |node| node.version = "1.0.0".into(),
                Some(&other),
                "failed: it was restarted, but still runs version 1.0.0",
            ),
            (
                |node| node.version = "1.0.0".into(),
                Some(&exactly),
                "failed: it was restarted and runs version 1.0.0, not 1.1.0",
            ),
            (
                |node| node.version = "1.2.0".into(),
                Some(&exactly),
                "failed: it was restarted and runs version 1.2.0, not 1.1.0",
            ),
            (|node| node.version = "1.2.0".into(), Some(&other), ""),
            (|node| node.applied = None, Some(&other), "waits: it does not report"),
            (|node| node.verdict = NodeHealth::Down, Some(&other), "waits: it is down"),
            (|node| node.lag = Some(51), Some(&other), "waits: it is 51 log entries behind"),
            (|node| node.raft = RaftPart::Learner, Some(&other), "waits: it does not vote yet"),
            (|node| node.serving = Some(false), Some(&other), "waits: it does not accept clients yet"),
            (|node| node.serving = None, Some(&other), ""),
        ] {
            let mut now = status(&[]);
            now.nodes[1] = back.clone();
            change(&mut now.nodes[1]);
            let found = match check_readiness(&now, &before, version, true) {
                Readiness::Ready => String::new(),
                Readiness::Waiting(why) => format!("waits: {why}"),
                Readiness::Failed(why) => format!("failed: {why}"),
            };
            assert!(
                found.starts_with(expected) && found.is_empty() == expected.is_empty(),
                "{found:?}, {expected:?}"
            );
        }
        let mut gone = status(&[]);
        gone.nodes.remove(1);
        assert!(matches!(check_readiness(&gone, &before, None, true), Readiness::Failed(_)));
        assert_eq!(
            check_readiness(&status(&[]), &before, None, false),
            Readiness::Ready,
            "without a restart"
        );
    }

    #[test]
    fn tunnels_must_return_to_the_node_or_to_as_many_others() {
        let site = |tunnels: &[u64]| SiteStatus {
            site_id: SiteId(3),
            org_id: "lab".parse().expect("a short name"),
            nice_id: "home".parse().expect("a short name"),
            name: "Home".into(),
            home: None,
            standbys: vec![],
            tunnels: tunnels.iter().copied().map(NodeId).collect(),
            socket: None,
            local: false,
            disabled: false,
        };
        for (before, now, missing) in [
            (&[1, 5, 9][..], Some(&[1, 9][..]), true),
            (&[1, 5, 9], Some(&[1, 5]), false),
            (&[5], Some(&[1]), false),
            (&[5], Some(&[]), true),
            (&[1, 9], Some(&[1]), false),
            (&[5], None, false),
        ] {
            let with = |tunnels: Option<&[u64]>| ClusterStatus {
                sites: tunnels.map(site).into_iter().collect(),
                ..status(&[])
            };
            let found = missing_tunnels(&with(Some(before)), &with(now), NodeId(5));
            assert_eq!(found, if missing { vec!["lab/home"] } else { vec![] }, "{before:?}, {now:?}");
        }
    }

    #[test]
    fn no_node_is_upgraded_while_another_one_is_unhealthy() {
        let healthy = status(&[]);
        assert_eq!(obstacles(&healthy, Some(NodeId(5))), Vec::<String>::new());
        assert!(has_spare(&healthy, NodeId(5)));
        let mut down = healthy.clone();
        down.nodes[2].verdict = NodeHealth::Down;
        assert!(obstacles(&down, Some(NodeId(5)))[0].contains("n9"));
        assert_eq!(
            obstacles(&down, Some(NodeId(9))),
            Vec::<String>::new(),
            "an upgrade can repair the node itself"
        );
        let mut behind = healthy.clone();
        behind.nodes[1].lag = Some(51);
        assert!(obstacles(&behind, Some(NodeId(9)))[0].contains("51 log entries"));
        let two = ClusterStatus { quorum: QuorumStatus::new(3, 2), ..healthy.clone() };
        assert!(!has_spare(&two, NodeId(5)));
        let alone = ClusterStatus { quorum: QuorumStatus::new(1, 1), ..healthy.clone() };
        assert!(!has_spare(&alone, NodeId(1)));
        let electing = ClusterStatus { leader: None, ..healthy };
        assert!(obstacles(&electing, None)[0].contains("no leader"));
    }

    #[test]
    fn an_unfinished_upgrade_to_the_previous_version_is_an_obstacle() {
        let sixth = pangolin_core::values::feature::SIXTH;
        for (common_level, remedy) in
            [(FLOOR, "`pangolinctl upgrade finish`"), (sixth, "upgrade to version 0.7")]
        {
            let status = ClusterStatus { feature_level: sixth, common_level, ..status(&[]) };
            assert!(obstacles(&status, None)[0].contains(remedy), "{remedy}");
        }
    }
}
