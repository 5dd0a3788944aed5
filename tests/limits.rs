//! Large requests and a full state, on real nodes.

use std::time::Duration;

use futures_util::future::join_all;
use http::{Method, Request, header};
use pangolin_chaos::{cluster::Cluster, site::Site};
use pangolin_test_support::{assert_faster_at_night, limit_at_night};
use pangolin_wire::{CreatedApiKey, MANIFEST_MAX};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::hosts::test_options;

/// The memory that a node must not exceed, in KiB.
const MEMORY_MAX: u64 = 1 << 20;
/// How long a visitor can wait at night. Planning the largest manifest takes longer.
const VISIT_MAX: Duration = Duration::from_secs(3);
/// How long a refusal can take at night, including the upload.
const REFUSAL_MAX: Duration = Duration::from_secs(20);

/// Returns the most memory that a process has used, in KiB.
pub(crate) fn peak_memory(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    peak.expect("a peak").parse().expect("a number")
}

/// Returns a manifest of the largest size, with these resources.
fn manifest(resources: &str) -> Vec<u8> {
    let mut json = format!(r#"{{"version":1,"manifest":"large","org":"demo","resources":{{{resources}}}}}"#)
        .into_bytes();
    assert!(json.len() <= MANIFEST_MAX);
    json.resize(MANIFEST_MAX, b' ');
    json
}

/// Returns a manifest in which a field of one resource is a long list.
fn with_list(field: &str, item: &str, count: usize) -> Vec<u8> {
    manifest(&format!(r#""one":{{"host":"one.demo.test","{field}":[{}]}}"#, vec![item; count].join(",")))
}

/// Sends eight copies of a manifest at once, while a visitor uses an application. Returns the responses, except quick refusals
/// because the node is busy.
async fn send_at_once(cluster: &mut Cluster, site: &Site, document: Vec<u8>) -> Vec<Value> {
    let pid = cluster.nodes[0].process().expect("it runs").pid();
    let node = &cluster.nodes[0];
    let https = cluster.https_client().await.expect("a client");
    let key = json!({ "name": "ci", "scope": { "org": "demo" } });
    let key: CreatedApiKey = node.client().put("/api-key", &key).await.expect("a key");
    let key = key.key.expect("its secret");
    let document = bytes::Bytes::from(document);
    let send = async || {
        let request = Request::builder()
            .method(Method::PUT)
            .uri("/api/v1/org/demo/manifest/large?dryRun=true")
            .header(header::HOST, "control.demo.test")
            .header(header::AUTHORIZATION, format!("Bearer {key}"));
        let request = request.body(document.clone()).expect("a request");
        let began = Instant::now();
        let stream = https.connect(node.https(), "control.demo.test").await.expect("a connection");
        let response = pangolin_http::send(Box::new(stream), request, 16 << 20).await.expect("a response");
        (response.into_body(), began.elapsed())
    };
    let visit = async {
        loop {
            let page = https
                .get(node.https(), &site.host, "/", limit_at_night(VISIT_MAX))
                .await
                .expect("the visitor is served");
            assert_eq!(page.status, 200);
            sleep(Duration::from_millis(50)).await;
        }
    };
    let responses = tokio::select! { all = join_all((0..8).map(|_| send())) => all, never = visit => never };
    assert!(peak_memory(pid) < MEMORY_MAX, "the node has used {} KiB", peak_memory(pid));
    let answered = responses.into_iter().filter_map(|(body, took)| {
        let response: Value = serde_json::from_slice(&body).expect("JSON");
        let is_busy =
            response["status"] == 503 && response["code"] == "behind" && response["reason"] == "busy";
        if is_busy {
            assert_faster_at_night("the refusal", took, REFUSAL_MAX);
        }
        (!is_busy).then_some(response)
    });
    let answered: Vec<Value> = answered.collect();
    assert!(!answered.is_empty(), "all were refused");
    answered
}

async fn node_with_application() -> (Cluster, Site) {
    let cluster = Cluster::start(test_options(1)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let site = Site::publish(&cluster, "home", "hello", None).await.expect("an application");
    let https = cluster.https_client().await.expect("a client");
    site.wait_until_served_by(&cluster, &https, 0).await.expect("it is served");
    (cluster, site)
}

#[tokio::test(flavor = "multi_thread")]
async fn eight_manifests_with_too_many_values_need_little_memory() {
    let (mut cluster, site) = node_with_application().await;
    let headers = json!((0..32).map(|n| json!({ "name": format!("x{n}"), "value": "" })).collect::<Vec<_>>());
    let resource = |n| format!(r#""r{n}":{{"host":"r{n}.other.test","request_headers":{headers}}}"#);
    let many_headers: Vec<String> = (0..6300).map(resource).collect();
    for (document, status, message) in [
        (with_list("name", r#"{"":0}"#, 1_190_000), 413, "too many values"),
        (with_list("name", "0", 4_000_000), 413, "too many values"),
        // These have almost the most values that are parsed.
        (with_list("name", r#"{"":[0,0,0]}"#, 209_000), 400, "resources.one.name: too many entries"),
        (with_list("request_headers", r#"{"name":"a","value":"b"}"#, 209_000), 400, "too many entries"),
        (manifest(&many_headers.join(",")), 400, "has no domain"),
    ] {
        for response in send_at_once(&mut cluster, &site, document).await {
            let has_message = response["message"].as_str().is_some_and(|text| text.contains(message));
            assert!(response["status"] == status && has_message, "{response}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn eight_valid_manifests_of_the_largest_size_do_not_disturb_visitors() {
    let (mut cluster, site) = node_with_application().await;
    let limits = json!({ "objects": 100_000 });
    let _: Value = cluster.nodes[0].client().post("/org/demo/limits", &limits).await.expect("a higher limit");
    let resource = |n| {
        let target = json!({ "site": "home", "url": format!("http://host-{n}"), "health_check": "/health" });
        let header = json!({ "name": "x-note", "value": "v".repeat(500) });
        let fields = json!({
            "host": format!("r{n}.demo.test"), "access": { "sign_in": { "members": true } }, "request_headers": [header],
            "rules": ["deny path /admin/*"], "targets": [target],
        });
        format!(r#""r{n}":{fields}"#)
    };
    let resources: Vec<String> = (0..pangolin_core::edit::manifest::OBJECTS_MAX / 2).map(resource).collect();
    for response in send_at_once(&mut cluster, &site, manifest(&resources.join(","))).await {
        assert_eq!(
            response["data"]["changes"].as_array().map(Vec::len),
            Some(20_000),
            "{}",
            response["message"]
        );
    }
}
