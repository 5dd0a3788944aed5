//! The first sentence of `status` agrees with its rows and notes while nodes change.

use pangolin_chaos::cluster::Cluster;
use pangolin_wire::{CreatedToken, ReplaceNode};

use super::lab::{TIMEOUT, id, start_cluster, wait_for};
use crate::hosts::pangolinctl;

/// Returns the output of `status`, after comparing its parts.
fn checked_status(cluster: &Cluster) -> String {
    let status = pangolinctl(cluster, 0, &["status"]).ok("status").expect("a status").stdout;
    let headline = status.lines().next().expect("a headline");
    let table = status.lines().map(str::trim).skip_while(|line| !line.starts_with("NODE ")).skip(1);
    let rows: Vec<&str> = table.take_while(|line| !line.is_empty()).collect();
    let is_up = |row: &&&str| matches!(row.split_whitespace().nth(1), Some("up" | "up,"));
    let up = rows.iter().filter(is_up).count();
    assert!(headline.contains(&format!("; {up} of {} nodes up", rows.len())), "{status}");
    assert!(up == rows.len() || !headline.starts_with("All is well"), "{status}");
    let staying = rows.iter().filter(|row| !row.contains("leaving")).count();
    assert!(staying < 3 || !status.contains("Add a third host"), "{status}");
    status
}

async fn wait_for_status(cluster: &Cluster, text: &str) {
    wait_for(text, || async { checked_status(cluster).contains(text).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_headline_agrees_with_the_rows_while_a_node_is_replaced() {
    let mut cluster = start_cluster(3, 3).await;
    wait_for_status(&cluster, "3 of 3 nodes up, tolerates 1 node failure").await;
    let old = id(&cluster, 2).await;
    cluster.nodes[2].terminate(TIMEOUT).expect("it stops");
    wait_for_status(&cluster, "  shut down").await;
    std::fs::remove_dir_all(cluster.nodes[2].state_dir()).expect("the disk is gone");

    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let path = format!("/node/{old}/replacement");
    let created: CreatedToken = client.put(&path, &ReplaceNode::default()).await.expect("a token");
    cluster.join_with(2, &created.token.expect("it is shown")).await.expect("joined");
    wait_for_status(&cluster, "3 of 3 nodes up, tolerates 1 node failure").await;
}
