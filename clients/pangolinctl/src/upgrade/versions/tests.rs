//! Tables of clusters in which some nodes were upgraded or downgraded by hand.

use pangolin_core::{model::record::NodeHealth, values::feature::NEWEST};

use super::*;
use crate::upgrade::order::{remaining_nodes, tests::status};

/// Returns a cluster of `n1`, which leads, `n5` and `n9`. Each word describes one: its version at the start, `>` and its current
/// version if that differs, and its step: `.` for waiting, `*` for under way, `!` for done.
fn cluster(words: &str) -> ClusterStatus {
    let waiting = [1, 5, 9].map(|id| (id, UpgradeStep::Waiting));
    let mut status = status(&waiting);
    let records = &mut status.upgrade.as_mut().expect("an upgrade").nodes;
    for (position, word) in words.split(' ').enumerate() {
        let versions = word.trim_end_matches(['.', '*', '!']);
        records[position].from_version = versions.split('>').next().expect("a version").to_owned();
        status.nodes[position].version = versions.rsplit('>').next().expect("a version").to_owned();
        records[position].step = match word.chars().last() {
            Some('*') => UpgradeStep::UnderWay,
            Some('!') => UpgradeStep::Done,
            _ => UpgradeStep::Waiting,
        };
    }
    status
}

/// Describes the tasks of the remaining nodes, in their order.
fn tasks(status: &ClusterStatus) -> String {
    let target = find_target(status);
    let describe = |id: NodeId| {
        let node = status.nodes.iter().find(|node| node.id == id).expect("a node");
        match choose_task(status, node, target.as_ref()) {
            Task::Skip => format!("{} skip", node.name),
            Task::Replace(None) => format!("{} any", node.name),
            Task::Replace(Some(ExpectedVersion::OtherThan(version))) => {
                format!("{} not {version}", node.name)
            }
            Task::Replace(Some(ExpectedVersion::Exactly(version, _))) => {
                format!("{} to {version}", node.name)
            }
        }
    };
    remaining_nodes(status, target.as_ref()).into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[test]
fn versions_are_ordered_by_their_numbers() {
    let versions = ["", "0.5", "0.5.0", "0.6.0", "0.6.0-next", "0.6.1", "0.9.0", "0.10.0", "1.0.0"];
    for pair in versions.windows(2) {
        assert!(Rank::of(pair[0]) < Rank::of(pair[1]), "{pair:?}");
    }
}

#[test]
fn an_upgrade_replaces_only_the_nodes_that_lack_the_new_version() {
    for (what, words, expected) in [
        ("the start", "1. 1. 1.", "n5 not 1, n9 not 1, n1 not 1"),
        ("the first node shows the target", "1. 1>2! 1.", "n9 to 2, n1 to 2"),
        ("the oldest nodes are first", "1. 2. 1.", "n9 not 1, n1 not 1, n5 not 2"),
        ("even the leader", "1. 2. 2.", "n1 not 1, n5 not 2, n9 not 2"),
        ("upgraded before the start", "1. 2. 1>2!", "n5 skip, n1 to 2"),
        ("the command installs an even newer version", "1. 2. 1>3!", "n5 to 3, n1 to 3"),
        ("upgraded between two runs", "1>2. 1>2! 1.", "n9 to 2, n1 skip"),
        ("the interrupted node was upgraded", "1. 1>2* 1.", "n5 skip, n9 to 2, n1 to 2"),
        ("even before the start", "1. 2* 1.", "n5 skip, n9 to 2, n1 to 2"),
        ("it has the wrong version", "1. 1>2! 1>3*", "n9 to 2, n1 to 2"),
        ("a waiting node does not show the target", "1. 1>2. 1.", "n9 not 1, n1 not 1, n5 not 2"),
        ("all were upgraded after the start", "1>2. 1>2. 1>2.", "n5 skip, n9 skip, n1 skip"),
        ("a node that is done was downgraded", "1>2! 1! 1>2!", "n5 to 2"),
        ("a skipped node was downgraded", "1>2! 2>1! 1>2!", "n5 to 2"),
        ("all were downgraded", "1! 2>1! 1!", "n5 not 1, n9 not 1, n1 not 1"),
        ("the command installs an earlier version", "2. 2>1! 2.", "n9 to 1, n1 to 1"),
        ("the end", "1>2! 2! 1>2!", ""),
    ] {
        assert_eq!(tasks(&cluster(words)), expected, "{what}");
    }
}

#[test]
fn nodes_whose_features_are_not_enabled_yet_can_keep_their_version() {
    for (words, expected) in [
        ("2. 2. 2.", "n5 any, n9 any, n1 any"),
        ("2. 2! 2.", "n9 skip, n1 skip"),
        ("2. 2>3! 2.", "n9 to 3, n1 to 3"),
        ("2! 2! 2!", ""),
    ] {
        let status = ClusterStatus { common_level: NEWEST, ..cluster(words) };
        assert_eq!(tasks(&status), expected, "{words}");
    }
}

#[test]
fn the_commands_run_again_for_an_interrupted_node_that_does_not_work() {
    for (words, expected) in
        [("1. 1>2* 1.", "n5 not 1, n9 not 1, n1 not 1"), ("1. 1>2* 1>2!", "n5 to 2, n1 to 2")]
    {
        let mut status = cluster(words);
        status.nodes[1].verdict = NodeHealth::Down;
        assert_eq!(tasks(&status), expected, "{words}");
    }
}

#[test]
fn a_rollback_returns_every_node_to_the_oldest_version() {
    for (what, words, expected) in [
        ("one node was upgraded", "1! 1>2. 1!", "n5 to 1"),
        ("it was downgraded by hand", "1! 1. 1!", "n5 skip"),
        ("another one was upgraded by hand", "1>2! 1>2. 1!", "n5 to 1, n1 to 1"),
        ("all were upgraded after their rollback", "1>2! 1>2! 1>2!", "n5 to 1, n9 to 1, n1 to 1"),
        ("one was upgraded before the start", "1! 2! 1>2.", "n5 to 1, n9 to 1"),
        ("the new program might be installed without a restart", "1! 1>2. 1*", "n9 to 1, n5 to 1"),
        ("the end", "1! 2>1! 1!", ""),
    ] {
        let mut status = cluster(words);
        status.upgrade.as_mut().expect("an upgrade").rollback = true;
        assert_eq!(tasks(&status), expected, "{what}");
    }
}
