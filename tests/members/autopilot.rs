//! Automatic replacement and removal of nodes that stay down.

use std::time::Duration;

use pangolin_core::model::record::NodeHealth;
use pangolin_wire::RaftPart;
use tokio::time::sleep;

use super::lab::*;

/// The shortest time after which the cluster replaces or removes a node that is down.
const SHORTEST_DELAY: &str = "5s";

#[tokio::test]
async fn a_learner_replaces_a_voter_that_stays_down() {
    let mut cluster = start_cluster(4, 4).await;
    let dead = id(&cluster, 2).await;
    let learner = id(&cluster, 3).await;
    wait_for_raft_part(&cluster, learner, RaftPart::Learner).await;
    ctl_ok(&cluster, 0, &["autopilot", "set", "--exchange-after", SHORTEST_DELAY]);
    cluster.nodes[2].kill();
    wait_for_raft_part(&cluster, learner, RaftPart::Voter).await;
    let after = wait_for("the dead node is a learner", || async {
        let status = status(&cluster).await?;
        let node = status.nodes.iter().find(|node| node.id == dead)?;
        let is_replaced = node.raft == RaftPart::Learner && node.verdict == NodeHealth::Down;
        (is_replaced && status.quorum.failure_tolerance == 1).then_some(status)
    })
    .await;
    assert_eq!((after.nodes.len(), after.quorum.voters, after.quorum.voters_up), (4, 3, 3), "{after:?}");

    cluster.nodes[2].start_ready().await.expect("it runs");
    wait_for("the node is up, and still a learner", || async {
        let status = status(&cluster).await?;
        let node = status.nodes.iter().find(|node| node.id == dead)?;
        (node.raft == RaftPart::Learner && node.verdict == NodeHealth::Up).then_some(())
    })
    .await;
    create_org(&cluster, 2, "after").await;
}

#[tokio::test]
async fn a_node_that_stays_down_is_removed_only_if_the_others_tolerate_a_failure() {
    let mut cluster = start_cluster(3, 4).await;
    let dead = id(&cluster, 2).await;
    ctl_ok(
        &cluster,
        0,
        &["autopilot", "set", "--remove-after", SHORTEST_DELAY, "--exchange-after", SHORTEST_DELAY],
    );
    cluster.nodes[2].kill();
    wait_for("the node is down", || async { (status(&cluster).await?.quorum.voters_up == 2).then_some(()) })
        .await;
    sleep(Duration::from_secs(8)).await;
    let alone = status(&cluster).await.expect("a status");
    assert_eq!((alone.nodes.len(), alone.quorum.voters), (3, 3), "the two other nodes need it: {alone:?}");

    // With another voter, the dead node can be removed.
    cluster.join(3).await.expect("joined");
    let after = wait_for("the dead node is removed", || async {
        let status = status(&cluster).await?;
        (!status.nodes.iter().any(|node| node.id == dead)).then_some(status)
    })
    .await;
    assert_eq!((after.nodes.len(), after.quorum.voters, after.quorum.voters_up), (3, 3, 3), "{after:?}");
    let events = ctl_ok(&cluster, 0, &["events"]);
    assert!(events.contains("it has been down for 5 s"), "{events}");

    // If the removed node starts again, it detects its removal and exits.
    cluster.nodes[2].start().expect("started");
    wait_for_exit(&mut cluster, 2);
    create_org(&cluster, 3, "after").await;
}
