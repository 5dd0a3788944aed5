//! Upgrades and rollbacks of clusters in which an operator has also replaced programs by hand.

use std::{
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Mutex,
};

use pangolin_chaos::cluster::Cluster;
use pangolin_core::{
    model::record::{AdminState, UpgradeStep},
    values::feature,
};
use pangolin_wire::{ClusterStatus, UpgradeAction};
use serde_json::Value;

use super::{Replacement, Upgrader, prepared, start, status};
use crate::hosts::{TIMEOUT, pangolinctl, test_options};

/// A running cluster of three nodes, and the programs for its upgrade.
struct Lab {
    cluster: Cluster,
    upgrader: Upgrader,
}

impl Lab {
    /// The new version is this program with another version number.
    async fn start() -> Self {
        let cluster = Cluster::prepare(test_options(3)).expect("prepared");
        let next = cluster.dir().join("next");
        let program = cluster.programs.pangolind.display();
        let version = env!("CARGO_PKG_VERSION");
        let script = format!("#!/bin/sh\nPANGOLIN_TEST_VERSION={version}-next exec '{program}' \"$@\"\n");
        std::fs::write(&next, script).expect("written");
        std::fs::set_permissions(&next, std::fs::Permissions::from_mode(0o755)).expect("executable");
        Self::start_with(cluster, next).await
    }

    async fn start_with(mut cluster: Cluster, next: PathBuf) -> Self {
        start(&mut cluster).await;
        let current = cluster.programs.pangolind.clone();
        Self { cluster, upgrader: Upgrader { next, current, unavailable: Mutex::default() } }
    }

    async fn upgrade_by_hand(&mut self, position: usize) {
        install(&mut self.cluster, position, &self.upgrader.next).await;
    }

    /// Runs `pangolinctl upgrade COMMAND`, checks its exit status, and returns its output.
    async fn run(&mut self, command: &str, replacement: Replacement, succeeds: bool) -> String {
        let result = self.upgrader.run(&mut self.cluster, command, replacement).await;
        assert_eq!(result.0, succeeds, "{}", result.1);
        result.1
    }

    /// Returns the positions of the nodes that the commands have restarted since the last call.
    fn take_restarts(&self) -> Vec<usize> {
        let mut unavailable = self.upgrader.unavailable.lock().expect("a lock");
        let mut positions: Vec<usize> = unavailable.drain(..).map(|restart| restart.0).collect();
        positions.sort_unstable();
        positions
    }

    /// Checks that all nodes are in service, and which ones run the new version.
    async fn check(&self, expected: [bool; 3]) -> ClusterStatus {
        let status = status(&self.cluster).await;
        let is_new: Vec<bool> = status.nodes.iter().map(|node| node.version.ends_with("-next")).collect();
        assert_eq!(is_new, expected, "{status:?}");
        assert!(status.nodes.iter().all(|node| node.admin == AdminState::Active), "{status:?}");
        status
    }
}

async fn install(cluster: &mut Cluster, position: usize, program: &Path) {
    let node = &mut cluster.nodes[position];
    node.terminate(TIMEOUT).expect("a clean shutdown");
    node.set_program(program);
    node.start_ready().await.expect("the node starts");
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_skips_nodes_that_were_upgraded_by_hand_and_leaves_none_drained() {
    let mut lab = Lab::start().await;
    lab.upgrade_by_hand(1).await;
    let output = lab.run("run", Replacement::NotOn("n3"), false).await;
    assert!(output.contains("Node n3 is back in service."), "{output}");
    let finish = pangolinctl(&lab.cluster, 0, &["upgrade", "finish"]);
    assert!(
        !finish.success && finish.stderr.contains("Repeat `pangolinctl upgrade run` first"),
        "{finish:?}"
    );

    lab.upgrade_by_hand(2).await;
    let output = lab.run("run", Replacement::NotOn("n3"), true).await;
    assert!(output.contains("skipped, because it already runs version"), "{output}");
    assert_eq!(lab.take_restarts(), [0]);
    let upgrade = lab.check([true; 3]).await.upgrade.expect("not finished yet");
    assert!(upgrade.nodes.iter().all(|node| node.step == UpgradeStep::Done), "{upgrade:?}");

    // The step of this node is recorded as done.
    install(&mut lab.cluster, 1, &lab.upgrader.current).await;
    lab.run("run", Replacement::Everywhere, true).await;
    assert_eq!(lab.take_restarts(), [1]);
    lab.check([true; 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_restarts_nothing_leaves_the_node_in_service_and_can_be_rolled_back() {
    let lab = Lab::start().await;
    let run = |verb: &str, command: &str| {
        let options = ["--drain-time", "100ms", "--node-timeout", "5s"];
        pangolinctl(&lab.cluster, 0, &[&["upgrade", verb, "--replace", command][..], &options[..]].concat())
    };
    let failed = run("run", "true");
    assert!(!failed.success && failed.stderr.contains("add --restart"), "{failed:?}");
    assert!(lab.check([false; 3]).await.upgrade.is_some());

    let client = lab.cluster.nodes[0].client().with_deadline(TIMEOUT);
    let refused = client.post::<_, Value>("/cluster/upgrade", &UpgradeAction::EndRollback).await;
    assert!(refused.expect_err("not a rollback").to_string().contains("not a rollback"));

    let back = run("rollback", "false");
    assert!(back.success && back.stderr.contains("Check which one is installed"), "{back:?}");
    assert!(lab.check([false; 3]).await.upgrade.is_none());
}

/// Starts a rollback without an upgrade, interrupts it, upgrades all nodes by hand, and continues it.
async fn roll_back_upgrades_by_hand(mut lab: Lab) {
    lab.upgrade_by_hand(1).await;
    lab.run("rollback", Replacement::NotOn("n2"), false).await;
    lab.check([false, true, false]).await;
    for position in [2, 0] {
        lab.upgrade_by_hand(position).await;
    }
    lab.run("rollback", Replacement::Everywhere, true).await;
    assert_eq!(lab.take_restarts(), [0, 1, 2]);
    let status = lab.check([false; 3]).await;
    assert!(status.upgrade.is_none() && status.feature_level == feature::NEWEST, "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes about a minute: scripts/night.sh runs it"]
async fn a_rollback_also_returns_nodes_that_were_upgraded_by_hand() {
    roll_back_upgrades_by_hand(Lab::start().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the next version: scripts/night.sh builds it"]
async fn a_rollback_keeps_the_feature_level_after_all_nodes_were_upgraded_by_hand() {
    let Some((cluster, next)) = prepared() else { return };
    roll_back_upgrades_by_hand(Lab::start_with(cluster, next).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the next version: scripts/night.sh builds it"]
async fn an_upgrade_succeeds_after_all_nodes_were_upgraded_by_hand() {
    let Some((cluster, next)) = prepared() else { return };
    let mut lab = Lab::start_with(cluster, next).await;
    for position in [1, 2, 0] {
        lab.upgrade_by_hand(position).await;
    }
    lab.run("run", Replacement::Everywhere, true).await;
    assert_eq!(lab.take_restarts().len(), 1, "only the first node shows whether there is a newer version");
    assert_eq!(lab.check([true; 3]).await.feature_level, feature::NEWEST);
}
