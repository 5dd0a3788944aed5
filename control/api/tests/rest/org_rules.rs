//! The rules of an organisation: who can change them, their warnings, and where responses name them.

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use pangolin_api::Caller;
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

const SETTINGS: &str = "POST /settings/org:lab";
const RULE: &str = "10 deny net 192.0.2.0/24";

#[tokio::test]
async fn responses_name_the_rule_until_the_resource_is_exempt() {
    let server = Server::start().await;
    let access = format!("/resource/{}/access", create_objects(&server, "lab").await.resource.resource_id);
    let owner = server.key(json!({ "scope": { "org": "lab" } })).await;
    owner.ok(&server, SETTINGS, json!({ "rules": [RULE] })).await;
    let explain = format!("GET {access}/explain?from=192.0.2.1");

    assert_eq!(server.ok(&format!("GET {access}"), Value::Null).await["orgRules"], json!([RULE]));
    let explained = server.ok(&explain, Value::Null).await;
    assert_eq!(explained["result"], "deny");
    assert_eq!(explained["reason"], format!("rule {RULE} of the organisation"));
    let why = server.ok("GET /why?name=app.lab.example.org", Value::Null).await.to_string();
    assert!(why.contains(&format!("limited by the rules of org lab: {RULE}")), "{why}");
    assert!(why.contains("Anyone, except requests from 192.0.2.0/24"), "{why}");

    let exempt = owner.ok(&server, &format!("POST {access}"), json!({ "skipOrgRules": true })).await;
    assert!(exempt["skipOrgRules"] == true && exempt["orgRules"] == json!([]), "{exempt}");
    assert_eq!(server.ok(&explain, Value::Null).await["result"], "allow");

    let removed = owner.call(&server, SETTINGS, json!({ "rules": [] })).await;
    assert!(
        removed.body["warnings"].to_string().contains("org lab no longer has the rule"),
        "{}",
        removed.body
    );
}

#[tokio::test]
async fn invalid_rules_are_refused_and_a_preview_changes_nothing() {
    let server = Server::start().await;
    let access =
        format!("GET /resource/{}/access", create_objects(&server, "lab").await.resource.resource_id);
    let preview = "POST /org/lab/rules/preview";
    let too_many: Vec<String> = (1..=101).map(|number| format!("{number} deny")).collect();
    for line in [SETTINGS, preview] {
        for rules in [json!(["deny"]), json!(["10 refuse"]), json!(["10 deny", "10 pass"]), json!(too_many)] {
            let refused = TestCaller::operator().call(&server, line, json!({ "rules": rules })).await;
            assert!(refused.status.is_client_error(), "{line} {rules}: {}", refused.body);
        }
    }
    let found = server.ok(preview, json!({ "rules": [RULE] })).await;
    assert!(found["summary"].to_string().contains("the applications of org lab"), "{found}");
    assert_eq!(server.ok(&access, Value::Null).await["orgRules"], json!([]));
}

#[tokio::test]
async fn a_caller_whom_the_rules_refuse_is_warned() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    for (rule, is_refused) in [("10 deny net 198.51.100.0/24", false), (RULE, true)] {
        let body = Full::new(Bytes::from(json!({ "rules": [rule] }).to_string()));
        let request = Request::post("/api/v1/settings/org:lab").body(body).expect("a request");
        let remote = "192.0.2.7:50000".parse().ok();
        let caller = Caller { credentials: TestCaller::operator().credentials, remote };
        let response = server.api.call(request, caller).await;
        assert!(response.status().is_success());
        let body = response.into_body().collect().await.expect("a body").to_bytes();
        let text = String::from_utf8_lossy(&body);
        assert_eq!(text.contains("refuses your own address 192.0.2.7"), is_refused, "{text}");
        assert_eq!(text.contains("pangolinctl org rules lab --no-rule 10"), is_refused, "{text}");
    }
}

#[tokio::test]
async fn rules_that_apply_to_an_identity_provider_cause_a_warning() {
    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    let access = format!("POST /resource/{id}/access");
    let provider =
        json!({ "providerId": "home", "issuer": "https://app.lab.example.org/oidc", "clientId": "a" });
    server.ok("PUT /identity-provider", provider).await;
    for (line, body, is_warned) in [
        (SETTINGS, json!({ "rules": ["10 allow net 192.0.2.0/24"] }), false),
        ("POST /org/lab/rules/preview", json!({ "rules": [RULE] }), true),
        (SETTINGS, json!({ "rules": [RULE] }), true),
        (access.as_str(), json!({ "requestsPerMinute": 100 }), false),
        (access.as_str(), json!({ "skipOrgRules": true }), false),
        (SETTINGS, json!({ "rules": [RULE, "20 deny path /a"] }), false),
        (access.as_str(), json!({ "skipOrgRules": false }), true),
    ] {
        let response = TestCaller::operator().call(&server, line, body).await;
        assert!(response.status.is_success(), "{line}: {}", response.body);
        let text = response.body.to_string();
        assert_eq!(text.contains("serves the identity provider home"), is_warned, "{line}: {text}");
    }
}

#[tokio::test]
async fn a_manifest_changes_the_rules_only_if_it_has_them() {
    let server = Server::start().await;
    let apply = async |rules: Option<Value>| {
        let mut document = json!({ "version": 1, "manifest": "all", "org": "lab" });
        if let Some(rules) = rules {
            document["org_rules"] = rules;
        }
        server.ok("PUT /org/lab/manifest/all", document).await;
        server.ok("GET /org/lab/export", Value::Null).await["org_rules"].take()
    };
    let rules = json!(["deny path /a/*", "deny net 192.0.2.0/24"]);
    assert_eq!(apply(Some(rules.clone())).await, rules);
    assert_eq!(apply(None).await, rules);
    assert_eq!(apply(Some(json!([]))).await, Value::Null);
}
