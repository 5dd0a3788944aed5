//! The preview of a change of access agrees with what the edge does to the same requests afterwards.

#![allow(clippy::print_stdout, reason = "the times are for people")]

use std::time::Instant;

use pangolin_chaos::{cluster::Cluster, site::Site};
use pangolin_wire::{AccessPreview, CreatedAccessKey};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::{
    access::{ask, cookie},
    accounts::Lab,
    problems::ctl,
};
use crate::hosts::{start_first_node, wait_for};

const HOST: &str = "preview.demo.test";
const PATHS: [&str; 11] = [
    "/",
    "/admin",
    "/admin/x",
    "/ADMIN/x",
    "//admin/x",
    "/open/../admin/x",
    "/open/x",
    "/%6fpen/x?q=1",
    "/api/x",
    "/old/x",
    "/x?/admin/x",
];

/// Sends requests, and returns for each whether it has reached the application.
async fn admitted(cluster: &Cluster, requests: &[String]) -> Vec<bool> {
    let https = cluster.https_client().await.expect("the authority");
    let mut results = Vec::new();
    for part in requests.chunks(500) {
        let mut stream =
            BufReader::new(https.connect(cluster.nodes[0].https(), HOST).await.expect("a connection"));
        for request in part {
            stream.write_all(request.as_bytes()).await.expect("sent");
            let mut head = String::new();
            while stream.read_line(&mut head).await.expect("a response") > 2 {}
            let head = head.to_lowercase();
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
                .expect(&head);
            stream.read_exact(&mut vec![0; length]).await.expect("a body");
            results.push(head.contains("x-backend"));
        }
    }
    results
}

async fn compare(count: usize) {
    let (cluster, _) = start_first_node(1).await;
    Site::create_org(&cluster).await.expect("an organisation");
    let mut lab = Lab::new(&cluster, "preview").await;
    lab.set_password("correct-horse").await;
    assert_eq!(lab.browser.open(&format!("{}/", lab.service)).await.status, 200);
    let client = &lab.client;
    let access = format!("/resource/{}/access", lab.resource.resource_id);
    let token: CreatedAccessKey =
        client.put(&format!("{access}-key"), &json!({ "kind": "token" })).await.expect("a token");
    let first = json!({ "pin": "483920", "rules": { "10": "deny path /old/*", "20": "allow path /open/*" } });
    let _: Value = client.post(&access, &first).await.expect("settings");
    let old = format!("{}/old/x", lab.service);
    lab.browser.expect_at_each_node(&old, |page| page.status == 403).await;
    let https = cluster.https_client().await.expect("the authority");
    let origin = format!("origin: https://{HOST}\r\n");
    let credentials = [
        String::new(),
        cookie(
            &ask(&https, cluster.nodes[0].https(), (HOST, "POST /.pangolin/sign-in"), &origin, "pin=483920")
                .await,
        ),
        format!("cookie: __Host-pangolin_visit={}\r\n", lab.browser.cookies[HOST]["__Host-pangolin_visit"]),
        format!("pangolin-access-token: {}\r\n", token.key.expect("its secret")),
        "cookie: __Host-pangolin_visit=forged\r\n".to_owned(),
    ];
    // The lengths have no common divisor, so all combinations occur.
    let request = |n: usize| {
        let method = ["GET", "POST", "DELETE"][n % 3];
        let origin = ["", "origin: https://other.test\r\n"][n % 2];
        let path = PATHS[n % 11].replace('x', &n.to_string());
        format!("{method} {path} HTTP/1.1\r\nhost: {HOST}\r\n{origin}{}\r\n", credentials[n % 5])
    };
    let requests: Vec<String> = (0..count).map(request).collect();
    let change = json!({ "pin": null, "rules": { "10": null, "15": "deny path /admin/*", "30": "allow path /api/* and method GET" } });
    let preview = async |change: &Value| -> AccessPreview {
        client.post(&format!("{access}/preview"), change).await.expect("a preview")
    };
    let is_logged = || async {
        ctl(&cluster, 0, "requests -n 3").contains(&format!("POST {HOST}/.pangolin/sign-in")).then_some(())
    };
    wait_for("the preparation is logged", is_logged).await;
    let earlier = preview(&change).await;

    let before = admitted(&cluster, &requests).await;
    let found = wait_for("all requests are compared", || async {
        let start = Instant::now();
        let found = preview(&change).await;
        println!("{} requests in {:.2?}", found.requests, start.elapsed());
        (found.requests == earlier.requests + count as u64).then_some(found)
    })
    .await;
    let shown = ctl(&cluster, 0, "access set preview --no-sign-in --preview");
    assert!(shown.contains("Refused: preview@example.com, "), "{shown}");
    let file = cluster.dir().join("demo.yaml");
    std::fs::write(&file, ctl(&cluster, 0, "export").replace("/old/*", "/admin/*")).expect("written");
    let planned = ctl(&cluster, 0, &format!("apply -f {} --adopt --dry-run", file.display()));
    assert!(planned.contains("(rule 10 deny path /admin/*)"), "{planned}");
    assert!(
        preview(&json!({ "pin": "111222" })).await.examples.iter().any(|found| found.reason == "PIN changed")
    );
    let device = preview(&json!({ "device": true })).await;
    assert!(device.refused == 0 && device.limits[0].ends_with("the log lacks the device."), "{device:?}");

    let _: Value = client.post(&access, &change).await.expect("changed");
    lab.browser.expect_at_each_node(&old, |page| page.status == 200).await;
    let after = admitted(&cluster, &requests).await;
    let changed = |to| {
        before.iter().zip(&after).filter(|(before, after)| **before != to && **after == to).count() as u64
    };
    assert!(changed(false) > 0 && changed(true) > 0);
    assert_eq!(
        (found.refused - earlier.refused, found.admitted - earlier.admitted, found.unknown),
        (changed(false), changed(true), 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preview_agrees_with_the_edge() {
    compare(330).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute, and needs --release"]
async fn the_preview_agrees_with_the_edge_for_100000_requests() {
    compare(100_000).await;
}
