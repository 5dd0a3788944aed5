//! Nodes whose state directory is started on another host, as on a cloned virtual machine. `cases/connectors.rs` has the same
//! for connectors.

use std::{net::SocketAddr, process::Command};

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, Node},
    process::run,
};
use pangolin_wire::ClusterStatus;

use crate::hosts::{TIMEOUT, create_org, pangolinctl, test_options, wait_for, wait_for_org};

/// Starts a cluster. Also returns a host without a node.
async fn start(nodes: u8) -> (Cluster, Node) {
    let mut cluster = Cluster::prepare(test_options(nodes + 1)).expect("prepared");
    let spare = cluster.nodes.pop().expect("a host");
    cluster.init().await.expect("the first node");
    for node in 1..cluster.nodes.len() {
        cluster.join(node).await.expect("joined");
    }
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    (cluster, spare)
}

/// Pauses a node, and copies its name and state directory to `host`.
fn freeze_and_copy(cluster: &mut Cluster, node: usize, host: &mut Node) {
    let original = &mut cluster.nodes[node];
    original.process().expect("it runs").freeze();
    let _ = std::fs::remove_dir_all(host.state_dir());
    let copied = Command::new("cp").arg("-aT").arg(original.state_dir()).arg(host.state_dir()).status();
    assert!(copied.expect("cp runs").success());
    host.name.clone_from(&original.name);
    host.write_config(&cluster.options).expect("written");
}

/// Waits until a node has ended as a copy, and checks what `status` prints on its host.
async fn assert_stops_as_copy(cluster: &Cluster, copy: &mut Node) {
    let process = copy.process().expect("it was started");
    let exit = wait_for("the end of the copy", || std::future::ready(process.exit_status())).await;
    assert_eq!(exit.code(), Some(78), "{}", process.tail());
    copy.kill();
    let mut command = Command::new(&cluster.programs.pangolinctl);
    command.arg("--socket").arg(copy.socket()).arg("status");
    let status = run(command, "", COMMAND_TIMEOUT).expect("it runs and ends").stderr;
    assert!(status.contains(&format!("is a copy of node {}", copy.name)), "{status}");
    assert!(status.contains("stop it there first") && status.contains("`pangolinctl join`"), "{status}");
}

fn address_of(status: &ClusterStatus, name: &str) -> Option<SocketAddr> {
    status.nodes.iter().find(|node| node.name.as_str() == name).map(|node| node.address)
}

fn log_of(node: &Node) -> String {
    std::fs::read_to_string(node.log()).expect("its log")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_follower_or_the_leader_stops_and_changes_nothing() {
    let (mut cluster, mut copy) = start(3).await;
    for (is_leader, keeps_address) in [(false, false), (false, true), (true, false), (true, true)] {
        let status = cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
        let leader = cluster.position(&status, status.leader.as_ref().expect("a leader").node_id);
        let node = (leader.expect("a node") + usize::from(!is_leader)) % 3;
        let address = cluster.nodes[node].peers();
        freeze_and_copy(&mut cluster, node, &mut copy);
        cluster.nodes[node].process().expect("it runs").thaw();
        if keeps_address {
            // As with an unchanged configuration: only the other nodes can detect this copy.
            let text = std::fs::read_to_string(copy.config()).expect("read");
            let text = text.replace("[peer]\n", &format!("[peer]\nadvertise = \"{address}\"\n"));
            std::fs::write(copy.config(), text).expect("written");
        }
        let org = format!("after-{is_leader}-{keeps_address}");
        create_org(&cluster.nodes[node].client().with_deadline(TIMEOUT), &org).await;
        cluster.wait_until_healthy(TIMEOUT).await.expect("all reach the original");

        copy.start().expect("started");
        assert_stops_as_copy(&cluster, &mut copy).await;
        let status = cluster.wait_until_healthy(TIMEOUT).await.expect("no other node has ended");
        assert_eq!(address_of(&status, &copy.name), Some(address));
        wait_for_org(&cluster, (node + 1) % 3, &org).await;
    }
    let logs: String = cluster.nodes.iter().map(log_of).collect();
    assert!(logs.contains("refused a copy of a node") && logs.contains(&format!("copy={}", copy.address)));
    assert!(!logs.contains("has lost log entries"), "{logs}");
    assert!(!log_of(&copy).contains(" ready"), "the copy has served visitors: {}", log_of(&copy));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_single_node_starts_only_after_the_steps_of_a_move() {
    let (mut cluster, mut copy) = start(1).await;
    freeze_and_copy(&mut cluster, 0, &mut copy);
    cluster.nodes[0].process().expect("it runs").thaw();
    copy.start().expect("started");
    assert_stops_as_copy(&cluster, &mut copy).await;

    // A container runtime starts it again and again, also while the original restarts.
    cluster.nodes[0].terminate(TIMEOUT).expect("stopped");
    copy.start().expect("started");
    assert_stops_as_copy(&cluster, &mut copy).await;

    std::fs::remove_file(copy.state_dir().join("copied")).expect("deleted");
    copy.start_ready().await.expect("started");
    create_org(&copy.client().with_deadline(TIMEOUT), "moved").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_moves_when_its_old_host_does_not_respond_and_that_host_stops_on_its_return() {
    let (mut cluster, mut other) = start(3).await;
    // A former leader does not know the next one.
    let status = cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    if cluster.position(&status, status.leader.as_ref().expect("a leader").node_id).ok() != Some(2) {
        pangolinctl(&cluster, 2, &["leader", "transfer", "--to", "n3"]).ok("transfer").expect("success");
    }
    // As after a power failure, the connections of the old host stay open.
    freeze_and_copy(&mut cluster, 2, &mut other);
    other.start().expect("started");
    std::mem::swap(&mut cluster.nodes[2], &mut other);
    let address = cluster.nodes[2].peers();
    let has_moved = || async {
        let status = cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
        (address_of(&status, "n3") == Some(address)).then_some(())
    };
    wait_for("the new address", has_moved).await;

    other.process().expect("it runs").thaw();
    assert_stops_as_copy(&cluster, &mut other).await;
    other.start().expect("started");
    assert_stops_as_copy(&cluster, &mut other).await;

    // It restarts as usual, and counts: changes work without another node.
    cluster.nodes[2].kill();
    cluster.nodes[2].start_ready().await.expect("started");
    let status = cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    assert_eq!(address_of(&status, "n3"), Some(address));
    cluster.nodes[1].kill();
    create_org(&cluster.nodes[2].client().with_deadline(TIMEOUT), "moved").await;
}
