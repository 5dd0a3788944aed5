//! A backup that contains a temporary opening does not bring it back after its deadline.

use std::time::Duration;

use pangolin_chaos::site::Site;
use pangolin_host::clock::now;
use serde_json::json;
use tokio::time::sleep;

use super::{Change, HOUR, create_resource, entrance::Entrance, move_deadline, wait_for_revert};
use crate::hosts::{
    TIMEOUT, back_up, copy, create_org, has_org, pangolinctl, restore_on_second_host, start_first_node,
    wait_for,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_reopen_a_name_after_its_deadline() {
    let (mut cluster, key) = start_first_node(2).await;
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let https = cluster.https_client().await.expect("the authority");
    let entrance = Entrance::of_name("wiki.demo.test");
    let resource = create_resource(&client, &entrance.host).await;
    let public = Change::post(format!("{resource}/access"), json!({ "access": "public" }));

    let deadline = public.send(&client, HOUR).await;
    let response =
        wait_for("a response", || async { entrance.connect(&https, &cluster.nodes[0]).await?.status });
    assert!(response.await >= 500, "the name is public, and has no target");
    let backup = back_up(&client).await;
    move_deadline(&client, &deadline, "1s").await;
    wait_for_revert(&client, &deadline).await;
    create_org(&client, "later").await;
    let restored =
        pangolinctl(&cluster, 0, &["backup", "restore", "--at", &backup.revision.to_string(), "--yes"]);
    assert!(restored.success && !has_org(&client, "later").await, "{restored:?}");
    assert!(entrance.is_closed(&https, &cluster.nodes[0]).await, "{restored:?}");

    // The host is lost before the deadline, and another one replaces it afterwards.
    let deadline = public.send(&client, Duration::from_secs(4)).await;
    back_up(&client).await;
    cluster.nodes[0].kill();
    let saved = cluster.dir().join("saved");
    copy(&cluster.nodes[0].state_dir().join("backups"), &saved);
    sleep(deadline.until.0.since(now())).await;
    let (is_restored, output) = restore_on_second_host(&mut cluster, &saved, &key).await;
    assert!(is_restored, "{output}");
    let first =
        wait_for("a response", || async { entrance.connect(&https, &cluster.nodes[1]).await?.status });
    let status = first.await;
    assert!((300..500).contains(&status), "the first response has the status {status}");
    wait_for_revert(&cluster.nodes[1].client().with_deadline(TIMEOUT), &deadline).await;
}
