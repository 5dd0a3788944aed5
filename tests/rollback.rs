//! Nodes whose disk is rolled back, as by the snapshot of a virtual machine.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use pangolin_chaos::{
    cluster::Cluster,
    site::{ORG, Site},
};
use pangolin_wire::{ClusterStatus, Health, ProblemList};

use crate::hosts::{
    TIMEOUT, create_org, has_org, pangolinctl, pangolind, test_options, wait_for, wait_for_leader,
    wait_for_org,
};

const WIKI: &str = "wiki.demo.test";

fn ctl(cluster: &Cluster, node: usize, line: &str) -> String {
    let words: Vec<&str> = ["--org", ORG].into_iter().chain(line.split(' ')).collect();
    pangolinctl(cluster, node, &words).ok(line).expect("success").stdout
}

/// Starts the first of some nodes, or all of them.
async fn start(nodes: u8, joined: usize) -> Cluster {
    let mut cluster = Cluster::prepare(test_options(nodes)).expect("prepared");
    cluster.init().await.expect("the first node");
    for node in 1..joined {
        cluster.join(node).await.expect("joined");
    }
    cluster
}

/// Stops a node, copies its state directory, and starts it again.
pub(crate) async fn take_snapshot(cluster: &mut Cluster, node: usize) -> PathBuf {
    let snapshot = cluster.dir().join(format!("snapshot-{node}"));
    cluster.nodes[node].terminate(TIMEOUT).expect("stopped");
    let copied = Command::new("cp").arg("-aT").arg(cluster.nodes[node].state_dir()).arg(&snapshot).status();
    assert!(copied.expect("cp runs").success());
    cluster.nodes[node].start_ready().await.expect("started");
    snapshot
}

/// Kills a node, and puts the copy back.
pub(crate) fn roll_back(cluster: &mut Cluster, node: usize, snapshot: &Path) {
    cluster.nodes[node].kill();
    let state_dir = cluster.nodes[node].state_dir();
    std::fs::remove_dir_all(&state_dir).expect("deleted");
    std::fs::rename(snapshot, state_dir).expect("moved");
}

async fn leader(cluster: &Cluster) -> usize {
    let status = cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    cluster.position(&status, status.leader.as_ref().expect("a leader").node_id).expect("a node")
}

/// Waits for a problem whose summary and remedy contain these texts. The remedy can change when the nodes elect a leader.
async fn wait_for_remedy(cluster: &Cluster, node: usize, summary: &str, remedy: &str) {
    wait_for(&format!("{summary}: {remedy}"), || async {
        let list: ProblemList = cluster.nodes[node].client_without_repeats().get("/problems").await.ok()?;
        list.problems
            .into_iter()
            .find(|problem| problem.summary.contains(summary) && problem.remedy.contains(remedy))
    })
    .await;
}

/// Waits until a node has ended permanently, and returns what `status` prints on its host.
async fn status_of_stopped(cluster: &mut Cluster, node: usize) -> String {
    let process = cluster.nodes[node].process().expect("it was started");
    let exit = wait_for("the end of the node", || std::future::ready(process.exit_status())).await;
    assert_eq!(exit.code(), Some(78), "{}", process.tail());
    cluster.nodes[node].kill();
    pangolinctl(cluster, node, &["status"]).stderr
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_follower_or_leader_catches_up_and_serves_no_withdrawn_access() {
    let mut cluster = start(3, 3).await;
    Site::create_org(&cluster).await.expect("an organisation");
    let _site = Site::publish(&cluster, "home", "wiki", None).await.expect("a site");
    let https = cluster.https_client().await.expect("a client");
    let visit =
        async |at| https.get(at, WIKI, "/", Duration::from_secs(5)).await.ok().map(|it| it.status.as_u16());
    for is_leader in [false, true] {
        let victim = (leader(&cluster).await + 1) % 3;
        let at = cluster.nodes[victim].https();
        ctl(&cluster, victim, &format!("access set {WIKI} --public"));
        wait_for("the page", || async { (visit(at).await == Some(200)).then_some(()) }).await;
        let snapshot = take_snapshot(&mut cluster, victim).await;
        if is_leader && leader(&cluster).await != victim {
            ctl(&cluster, victim, &format!("leader transfer --to n{}", victim + 1));
        }
        ctl(&cluster, victim, &format!("access set {WIKI} --sign-in"));
        let org = format!("after-{is_leader}");
        create_org(&cluster.nodes[victim].client().with_deadline(TIMEOUT), &org).await;

        roll_back(&mut cluster, victim, &snapshot);
        cluster.nodes[victim].start().expect("started");
        let first = wait_for("a response", || visit(at)).await;
        assert_ne!(first, 200, "the page opens without a sign-in");
        wait_for_org(&cluster, victim, &org).await;
        let log = std::fs::read_to_string(cluster.nodes[victim].log()).expect("its log");
        assert!(log.contains("has lost log entries or votes"), "{log}");

        // It counts again: changes work without another node.
        let other = (0..3).find(|node| *node != victim).expect("a node");
        cluster.wait_until_healthy(TIMEOUT).await.expect("no node has ended");
        cluster.nodes[other].kill();
        create_org(&cluster.nodes[victim].client().with_deadline(TIMEOUT), &format!("two-{is_leader}")).await;
        cluster.nodes[other].start_ready().await.expect("started");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_from_before_the_joins_stops_and_lists_its_changes() {
    let mut cluster = start(3, 1).await;
    create_org(&cluster.nodes[0].client().with_deadline(TIMEOUT), "shared").await;
    let snapshot = take_snapshot(&mut cluster, 0).await;
    for node in [1, 2] {
        cluster.join(node).await.expect("joined");
    }
    cluster.wait_until_healthy(TIMEOUT).await.expect("three vote");
    create_org(&cluster.nodes[1].client().with_deadline(TIMEOUT), "later").await;
    wait_for_org(&cluster, 2, "later").await;

    // While the others are away, it can't know, and its log becomes longer than theirs.
    roll_back(&mut cluster, 0, &snapshot);
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    cluster.nodes[0].start_ready().await.expect("started");
    for number in 0..60 {
        create_org(&cluster.nodes[0].client().with_deadline(TIMEOUT), &format!("aside-{number}")).await;
    }
    cluster.nodes[1..].iter_mut().for_each(|node| node.start().expect("started"));

    let status = status_of_stopped(&mut cluster, 0).await;
    assert!(
        status.contains("another history") && status.contains("`pangolinctl node replace n1`"),
        "{status}"
    );
    let list = std::fs::read_to_string(cluster.nodes[0].state_dir().join("forked")).expect("the list");
    let is_listed = |org| list.contains(&format!("org {org} is created"));
    assert!(is_listed("aside-0") && is_listed("aside-59") && !is_listed("shared"), "{list}");
    wait_for_leader(&cluster, 1).await;
    wait_for_remedy(&cluster, 1, "node n1 has another history", "`pangolinctl node replace n1`").await;
    cluster.nodes[0].start().expect("started");
    assert!(status_of_stopped(&mut cluster, 0).await.contains("another history"), "it stays stopped");

    let printed = ctl(&cluster, 1, "-o json node replace n1");
    let token: serde_json::Value = serde_json::from_str(&printed).expect("JSON");
    cluster.join_with(0, token["token"].as_str().expect("a token")).await.expect("joined");
    wait_for_org(&cluster, 0, "later").await;
    assert!(!has_org(&cluster.nodes[0].client(), "aside-0").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_of_two_nodes_stops_and_either_node_can_be_recovered() {
    let mut cluster = start(2, 2).await;
    let snapshot = take_snapshot(&mut cluster, 0).await;
    for number in 0..10 {
        create_org(&cluster.nodes[0].client().with_deadline(TIMEOUT), &format!("kept-{number}")).await;
    }
    wait_for_org(&cluster, 1, "kept-9").await;
    roll_back(&mut cluster, 0, &snapshot);
    cluster.nodes[0].start().expect("started");
    let status = status_of_stopped(&mut cluster, 0).await;
    assert!(status.contains("`pangolinctl recover --force-new-cluster`"), "{status}");
    wait_for_remedy(&cluster, 1, "node n1 has another history", "`pangolinctl recover --force-new-cluster`")
        .await;

    cluster.nodes[1].terminate(TIMEOUT).expect("stopped");
    for (node, has_changes) in [(1, true), (0, false)] {
        let recovered = pangolind(&cluster, node, "recover", &["--force-new-cluster"], "demo\n");
        assert!(recovered.success, "{recovered:?}");
        cluster.nodes[node].start_ready().await.expect("started");
        assert_eq!(has_org(&cluster.nodes[node].client(), "kept-9").await, has_changes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_rolled_back_nodes_continue_with_the_state_of_the_third() {
    let mut cluster = start(3, 3).await;
    cluster.wait_until_healthy(TIMEOUT).await.expect("three vote");
    let snapshots = [take_snapshot(&mut cluster, 0).await, take_snapshot(&mut cluster, 1).await];
    create_org(&cluster.nodes[2].client().with_deadline(TIMEOUT), "newest").await;
    cluster.nodes[2].terminate(TIMEOUT).expect("stopped");
    for (node, snapshot) in snapshots.iter().enumerate() {
        roll_back(&mut cluster, node, snapshot);
    }
    for node in [2, 0, 1] {
        cluster.nodes[node].start().expect("started");
        let client = cluster.nodes[node].client_without_repeats();
        wait_for("a response", || async { client.get::<Health>("/health").await.ok() }).await;
    }
    for node in 0..3 {
        wait_for_org(&cluster, node, "newest").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_from_the_leader_does_not_count_in_the_failure_tolerance() {
    if !crate::hosts::isolation::enter_own_network() {
        return;
    }
    let cluster = start(3, 3).await;
    let first = leader(&cluster).await;
    let other = (first + 1) % 3;
    let behind = (first + 2) % 3;
    let nft = |line: &str| assert!(Command::new("nft").arg(line).status().expect("nft runs").success());
    let wait_for_tolerance = async |expected: usize, words: &str| {
        for node in [first, other] {
            wait_for(&format!("failure tolerance {expected}"), || async {
                let status: ClusterStatus =
                    cluster.nodes[node].client_without_repeats().get("/cluster/status").await.ok()?;
                let printed = pangolinctl(&cluster, node, &["status"]).stdout;
                let is_shown = printed.contains(&format!("3 of 3 nodes up, tolerates {words}"));
                (is_shown && status.quorum.failure_tolerance == expected).then_some(())
            })
            .await;
        }
    };
    wait_for_tolerance(1, "1 node failure").await;
    let [a, b] = [first, behind].map(|node| cluster.nodes[node].https().ip());
    nft(&format!(
        "add table ip cut; add chain ip cut in {{ type filter hook input priority 0; }}; \
         add rule ip cut in ip saddr {a} ip daddr {b} drop; add rule ip cut in ip saddr {b} ip daddr {a} drop"
    ));
    create_org(&cluster.nodes[first].client(), "later").await;
    wait_for_tolerance(0, "no node failure").await;
    let forecast = pangolinctl(&cluster, first, &["what-if", &format!("n{}", other + 1)]).stdout;
    assert!(forecast.lines().any(|line| line.trim_start().starts_with("changes")), "{forecast}");
    nft("delete table ip cut");
    wait_for_org(&cluster, behind, "later").await;
    wait_for_tolerance(1, "1 node failure").await;
}
