//! API keys that expire.

use std::time::Duration;

use pangolin_core::values::feature;
use pangolin_test_support::HANG_LIMIT;
use pangolin_wire::Code;
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

#[tokio::test]
async fn an_expired_key_is_refused_everywhere_with_the_reason() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let request = json!({ "name": "ci", "scope": { "org": "lab" }, "lifetimeSeconds": 1 });
    let created = server.ok("PUT /api-key", request).await;
    let key = TestCaller::with_key(&created);
    // No event follows, so this request is open at the expiry, unless the host is very busy.
    let follow = format!("GET /events?since={}&wait=2", server.cluster.state().revision());
    let refused = tokio::time::timeout(HANG_LIMIT, async {
        loop {
            let response = key.call(&server, &follow, Value::Null).await;
            if !response.status.is_success() {
                return response;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let reason = format!("the API key expired at {}", created["expiresAt"].as_str().expect("a time"));
    refused.await.expect("a refusal").assert_error(Code::Unauthorized, &reason);
    for line in ["GET /whoami", "GET /v1/org/lab/sites", "DELETE /resource/4"] {
        let response = key.call(&server, line, Value::Null).await;
        assert!(response.status == 401 && response.body.to_string().contains(&reason), "{}", response.body);
    }
    let id = created["apiKeyId"].as_str().expect("an ID");
    let guess = TestCaller::with_key(&json!({ "key": format!("{id}.wrong") }));
    guess
        .call(&server, "GET /whoami", Value::Null)
        .await
        .assert_error(Code::Unauthorized, "invalid or deleted");
    assert_eq!(server.ok(&format!("GET /api-key/{id}"), Value::Null).await["expired"], true);
}

#[tokio::test]
async fn nothing_that_an_expiring_key_creates_outlives_it_unnoticed() {
    let server = Server::start().await;
    let lab = create_objects(&server, "lab").await;
    let resource = format!("/resource/{}", lab.resource.resource_id);
    server.ok(&format!("POST {resource}/access"), json!({ "pin": "123456" })).await;
    let new_key =
        |seconds: Option<u64>| json!({ "name": "ci", "scope": { "org": "lab" }, "lifetimeSeconds": seconds });
    let created = server.ok("PUT /api-key", new_key(Some(3600))).await;
    let end = &created["expiresAt"];
    let key = TestCaller::with_key(&created);

    for seconds in [0, 7200] {
        let longer = key.call(&server, "PUT /api-key", new_key(Some(seconds))).await;
        longer.assert_error(Code::Forbidden, "can't create a key that works for longer");
    }
    let shorter = key.ok(&server, "PUT /api-key", new_key(Some(60))).await;
    assert!(shorter["expiresAt"].as_str().expect("a time") < end.as_str().expect("a time"));
    for (line, body) in [
        ("PUT /api-key".to_owned(), new_key(None)),
        ("PUT /org/lab/provisioning-key".to_owned(), json!({ "name": "branches", "lifetimeSeconds": 0 })),
        (format!("PUT /site/{}/invitation", lab.site.site.site_id), json!({})),
    ] {
        assert_eq!(key.confirming_all().ok(&server, &line, body).await["expiresAt"], *end, "{line}");
    }
    for (seconds, outlives) in [(60, false), (7200, true), (0, true)] {
        let token = json!({ "kind": "token", "lifetimeSeconds": seconds });
        let response = key.call(&server, &format!("PUT {resource}/access-key"), token).await;
        assert!(response.status.is_success(), "{}", response.body);
        let warnings = response.body["warnings"].to_string();
        assert_eq!(warnings.contains("still works after the API key"), outlives, "{seconds}: {warnings}");
    }
}

#[tokio::test]
async fn an_expiry_has_a_limit_and_needs_the_feature_level() {
    let request = |seconds: u64| json!({ "name": "ci", "scope": "cluster", "lifetimeSeconds": seconds });
    let server = Server::at_level(feature::SEVENTH).await;
    let operator = TestCaller::operator();
    operator.call(&server, "PUT /api-key", request(u64::MAX)).await.assert_error(Code::Invalid, "3650 days");
    operator.call(&server, "PUT /api-key", request(60)).await.assert_error(Code::Conflict, "level");
    assert_eq!(server.ok("PUT /api-key", request(0)).await["expiresAt"], Value::Null);
}
