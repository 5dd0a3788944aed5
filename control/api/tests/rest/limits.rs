//! Limits for the size of requests, of organisations and of the state.

use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use pangolin_core::{state::tenancy::STATE_MAX, values::feature};
use pangolin_wire::{Code, REQUEST_BODY_MAX};
use serde_json::json;
use tokio::{io::AsyncWriteExt as _, net::UnixStream};
use uuid::Uuid;

use crate::{Server, catalog::create_objects, server::TestResponse};

/// Time limit for a change of 8 MB on a very busy machine. Only a test that fails waits this long.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);

fn site_with_role(name: &str, bytes: usize) -> String {
    let site = json!({ "blueprints": { "roles": ["r".repeat(bytes)] } });
    json!({ "version": 1, "manifest": name, "org": "lab", "sites": { name: site } }).to_string()
}

#[tokio::test]
async fn an_organisation_cannot_store_long_settings_at_any_level() {
    for level in [feature::FLOOR, feature::NEWEST] {
        let server = Server::at_level(level).await;
        let site = format!("/site/{}/settings", create_objects(&server, "lab").await.site.site.site_id);
        let key = server.ok("PUT /api-key", json!({ "name": "key", "scope": { "org": "lab" } })).await;
        let bearer = format!("Bearer {}", key["key"].as_str().expect("the key"));
        let headers = [("authorization", bearer.as_str())];
        let send = async |method, path: &str, body: String| {
            server.send_as_client(&headers, method, path, body).await
        };
        let response = send(Method::PUT, "/org/lab/manifest/one", site_with_role("one", 7_900_000)).await;
        response.assert_error(Code::Conflict, "10000");

        server.ok("POST /org/lab/limits", json!({ "objects": 100 })).await;
        let roles = |bytes| json!({ "blueprints": { "roles": ["r".repeat(bytes)] } }).to_string();
        // The second batch is longer than one command.
        for bytes in [100_000, 200_000] {
            send(Method::POST, &site, roles(bytes)).await.assert_error(Code::Conflict, "100");
        }
        assert_eq!(send(Method::POST, &site, roles(20_000)).await.status, StatusCode::OK);
    }
}

#[tokio::test]
async fn only_the_cluster_writes_the_warnings_of_a_site() {
    let server = Server::start().await;
    let site = format!("/site/{}/settings", create_objects(&server, "lab").await.site.site.site_id);
    let response = server.send(Method::POST, &site, r#"{"blueprintWarnings": {"file": ["text"]}}"#).await;
    response.assert_error(Code::Invalid, "only the cluster sets blueprintWarnings");
    server.ok(&format!("POST {site}"), json!({ "blueprintWarnings": {}, "name": "Shed" })).await;
}

#[tokio::test]
async fn values_are_counted_before_they_are_stored() {
    let server = Server::start().await;
    let site = format!("/site/{}/settings", create_objects(&server, "lab").await.site.site.site_id);
    let body = format!("\u{feff}{}", json!({ "name": vec![json!({ "": 0 }); 30_000] }));
    server.send(Method::POST, &site, body).await.assert_error(Code::TooLarge, "too many values");
}

#[tokio::test]
async fn a_second_large_body_is_refused_until_the_first_has_gone() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let mut first = UnixStream::connect(&server.socket).await.expect("a connection");
    let head =
        "PUT /api/v1/org/lab/manifest/one HTTP/1.1\r\nhost: localhost\r\ncontent-length: 8000000\r\n\r\n";
    // The socket buffers much less, so the server has read more than a small body.
    first.write_all(format!("{head}{}", " ".repeat(4 << 20)).as_bytes()).await.expect("sent");
    let path = "/org/lab/manifest/two";
    let small = site_with_role("two", 1);
    let large = format!("{small}{}", " ".repeat(REQUEST_BODY_MAX));
    server
        .send_without_repeats(&[], Method::PUT, path, large.clone())
        .await
        .assert_error(Code::Behind, "busy");
    assert_eq!(server.send(Method::PUT, path, small).await.status, StatusCode::OK);
    drop(first);
    assert_eq!(server.send(Method::PUT, path, large).await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_manifest_with_a_repeated_key_is_refused() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let body = site_with_role("one", 1).replace(r#""roles":"#, r#""roles":[],"roles":"#);
    server
        .send(Method::PUT, "/org/lab/manifest/one", body)
        .await
        .assert_error(Code::Invalid, "appears twice");
}

/// Sends a change as a client does: with an ID, and again while the node is too slow to report the outcome.
async fn send_until_known(server: &Server, method: Method, path: &str, body: String) -> TestResponse {
    let id = Uuid::new_v4().to_string();
    let end = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let headers = [("pangolin-request-id", id.as_str())];
        let response = server.send_without_repeats(&headers, method.clone(), path, body.clone()).await;
        if !matches!(response.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) {
            return response;
        }
        assert!(Instant::now() < end, "{path}: {}", response.body);
    }
}

async fn apply_site(server: &Server, name: &str, bytes: usize) -> TestResponse {
    let path = format!("/org/lab/manifest/{name}");
    send_until_known(server, Method::PUT, &path, site_with_role(name, bytes)).await
}

#[track_caller]
fn assert_done(response: &TestResponse) {
    assert_eq!(response.status, StatusCode::OK, "{}", response.body);
}

/// Applies manifests of decreasing sizes, each size until the first one is refused.
async fn fill_state(server: &Server) {
    let mut count = 0;
    for bytes in [8_000_000, 1_000_000, 100_000, 10_000, 1000, 1] {
        let refused = loop {
            let response = apply_site(server, &format!("m{count}"), bytes).await;
            if response.status != StatusCode::OK {
                break response;
            }
            count += 1;
            assert!(count < 100, "a larger manifest was refused although the state had room for it");
        };
        refused.assert_error(Code::Conflict, "the cluster's state has");
    }
    let state = server.cluster.state();
    let size = state.encode().expect("encoded").len() - state.history().staged_size();
    assert!(size.abs_diff(STATE_MAX) < 10_000, "the full state has {size} bytes");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes: scripts/night.sh runs it"]
async fn a_full_state_accepts_protection_and_has_room_again_after_a_deletion() {
    let server = Server::start().await;
    let resource = format!("/resource/{}", create_objects(&server, "lab").await.resource.resource_id);
    fill_state(&server).await;
    apply_site(&server, "new", 100_000).await.assert_error(Code::Conflict, "the cluster's state has");
    let origins: Vec<String> = (0..20).map(|n| format!("https://{}.{n}.example", "a".repeat(60))).collect();
    let access = json!({ "pin": "123456", "signIn": { "members": true }, "rules": { "10": "deny path /a/*" }, "origins": origins });
    for (part, body) in [("access", access), ("settings", json!({ "enabled": false }))] {
        let path = format!("{resource}/{part}");
        assert_done(&send_until_known(&server, Method::POST, &path, body.to_string()).await);
    }

    // These changes are stored in parts.
    apply_site(&server, "new", 300_000).await.assert_error(Code::Conflict, "the cluster's state has");
    assert_done(&apply_site(&server, "m1", 7_999_000).await);

    assert_done(&send_until_known(&server, Method::DELETE, "/org/lab/manifest/m0", String::new()).await);
    assert_done(&apply_site(&server, "new", 100_000).await);
}
