//! Clients of OpenID Connect, their effect on the other access routes, and the signing keys.

use pangolin_core::{ResourceId, model::OidcSpec};
use pangolin_wire::{Code, REQUEST_ID_HEADER};
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects, server::TestResponse};

/// A cluster with the public resource `app.lab.example.org`.
struct Lab {
    server: Server,
    id: ResourceId,
}

impl Lab {
    async fn new(server: Server) -> Self {
        let id = create_objects(&server, "lab").await.resource.resource_id;
        Self { server, id }
    }

    /// Starts a cluster in which the resource has a client for all members. Also returns the secret.
    async fn with_client() -> (Self, String) {
        let lab = Self::new(Server::start().await).await;
        let client =
            lab.ok("POST oidc", json!({ "redirects": ["/callback"], "signIn": { "members": true } })).await;
        (lab, secret_of(&client))
    }

    /// Completes a request such as `GET oidc` with the path of the resource.
    fn line(&self, short: &str) -> String {
        short.replacen(' ', &format!(" /resource/{}/", self.id), 1)
    }

    async fn call(&self, short: &str, body: Value) -> TestResponse {
        TestCaller::operator().call(&self.server, &self.line(short), body).await
    }

    async fn ok(&self, short: &str, body: Value) -> Value {
        self.server.ok(&self.line(short), body).await
    }

    fn stored(&self) -> OidcSpec {
        *self.server.cluster.state().access_of(self.id).oidc.clone().expect("a client")
    }
}

fn secret_of(client: &Value) -> String {
    client["clientSecret"].as_str().expect("a secret").to_owned()
}

#[track_caller]
fn assert_warns(response: &TestResponse, text: &str) {
    assert!(response.status.is_success(), "{}", response.body);
    assert!(response.body["warnings"].to_string().contains(text), "{text:?} is not in {}", response.body);
}

#[tokio::test]
async fn a_client_is_created_shown_changed_and_deleted() {
    let lab = Lab::new(Server::start().await).await;
    lab.call("GET oidc", Value::Null).await.assert_error(Code::NotFound, "has no OIDC client");
    let created = lab.ok("POST oidc", json!({ "redirects": [" /callback", "app.example:/done"] })).await;
    let host = lab.server.cluster.state().settings().expect("settings").control_host.clone();
    assert_eq!(created["issuer"], format!("https://{host}:8443/oidc"));
    assert_eq!(
        created["redirects"],
        json!(["app.example:/done", "https://app.lab.example.org:8443/callback"])
    );
    assert_eq!(created["signIn"]["members"], false, "only administrators get tokens");
    assert!(lab.stored().accepts_secret(&secret_of(&created)));
    let shown = lab.ok("GET oidc", Value::Null).await;
    assert_eq!((&shown["clientSecret"], &shown["hasSecret"]), (&Value::Null, &json!(true)));

    let changed =
        lab.call("POST oidc", json!({ "redirects": ["/callback"], "backchannelLogout": "/out" })).await;
    assert_warns(&changed, "these redirect addresses were removed: app.example:/done");
    assert_eq!(changed.body["data"]["clientId"], created["clientId"]);
    assert_eq!(changed.body["data"]["backchannelLogout"], "/out");
    assert!(
        changed.body["data"]["clientSecret"].is_null() && lab.stored().accepts_secret(&secret_of(&created))
    );
    let access = lab.ok("GET access", Value::Null).await;
    assert_eq!((&access["access"], &access["oidc"]), (&json!("public"), &json!(true)));

    lab.ok("DELETE oidc", Value::Null).await;
    let access = lab.ok("GET access", Value::Null).await;
    assert_eq!((&access["signIn"], &access["oidc"]), (&Value::Null, &json!(false)));
    lab.call("DELETE oidc", Value::Null).await.assert_error(Code::NotFound, "has no OIDC client");
    let again = lab.ok("POST oidc", json!({ "redirects": ["/callback"] })).await;
    assert_ne!(again["clientId"], created["clientId"]);
}

#[tokio::test]
async fn invalid_clients_are_refused_with_their_field() {
    let lab = Lab::new(Server::start().await).await;
    for (body, field) in [
        (json!({}), Value::Null),
        (json!({ "newSecret": true }), json!("redirects")),
        (json!({ "redirects": ["callback"] }), json!("redirects")),
        (
            json!({ "redirects": ["/a"], "backchannelLogout": "https://other.example/out" }),
            json!("backchannelLogout"),
        ),
        (json!({ "redirects": ["/a"], "publicClient": true, "newSecret": true }), json!("newSecret")),
        (
            json!({ "redirects": ["/a"], "signIn": { "users": ["nobody@example.com"] } }),
            json!("signIn.users"),
        ),
    ] {
        let response = lab.call("POST oidc", body.clone()).await;
        response.assert_error(Code::Invalid, "");
        assert_eq!(response.body["field"], field, "{body}");
    }
    assert_eq!(lab.server.cluster.state().access_of(lab.id).oidc, None);
}

#[tokio::test]
async fn a_response_contains_only_the_stored_secret() {
    let (lab, first) = Lab::with_client().await;
    let mut caller = TestCaller::operator();
    caller.fields.push((REQUEST_ID_HEADER, uuid::Uuid::new_v4().to_string()));
    let line = lab.line("POST oidc");
    let second = secret_of(&caller.ok(&lab.server, &line, json!({ "newSecret": true })).await);
    let repeated = caller.call(&lab.server, &line, json!({ "newSecret": true })).await;
    assert_warns(&repeated, "--new-secret");
    assert_eq!(repeated.body["data"]["clientSecret"], Value::Null);
    assert!(lab.stored().accepts_secret(&second) && !lab.stored().accepts_secret(&first));

    assert_eq!(lab.ok("POST oidc", json!({ "publicClient": true })).await["hasSecret"], false);
    let third = secret_of(&lab.ok("POST oidc", json!({ "publicClient": false })).await);
    assert!(lab.stored().accepts_secret(&third) && !lab.stored().accepts_secret(&second));
}

#[tokio::test]
async fn the_routes_for_settings_neither_show_nor_set_the_secret() {
    let (lab, _) = Lab::with_client().await;
    let before = lab.stored();
    assert_eq!(lab.ok("GET settings", Value::Null).await["access"]["oidc"]["secret"], "stored");
    let digest = serde_json::to_value(pangolin_core::access::principal::digest("chosen")).expect("JSON");
    for line in [lab.line("POST settings"), format!("POST /settings/resource:{}", lab.id)] {
        for secret in [&digest, &json!("chosen")] {
            let patch = json!({ "access": { "oidc": { "secret": secret } } });
            TestCaller::operator().call(&lab.server, &line, patch).await.assert_error(Code::Invalid, "");
        }
    }
    assert_eq!(lab.stored(), before);
}

#[tokio::test]
async fn the_routes_for_access_keep_the_client_and_its_users() {
    let (lab, _) = Lab::with_client().await;
    let client = lab.stored();
    let users = |members: bool| json!({ "members": members, "secondFactor": true });
    for (request, body, mode, members) in [
        ("POST access", json!({ "signIn": users(false) }), "public", false),
        ("POST access", json!({ "access": "protected" }), "protected", false),
        ("POST access", json!({ "access": "public", "signIn": { "members": true } }), "public", true),
        ("POST access", json!({ "guests": ["joe@example.org"] }), "protected", true),
        ("POST access", json!({ "access": "public" }), "public", true),
        ("PUT access", json!({ "signIn": users(false) }), "protected", false),
        ("PUT access", json!({ "access": "public" }), "public", false),
        ("POST access", json!({ "access": "protected", "signIn": users(true) }), "protected", true),
        ("POST access", json!({ "access": "public" }), "public", true),
    ] {
        let access = lab.ok(request, body.clone()).await;
        assert_eq!(access["access"], mode, "{request} {body}");
        assert_eq!(access["signIn"]["members"], members, "{request} {body}");
        assert_eq!(access["signIn"]["secondFactor"], true, "{request} {body}");
        assert_eq!(lab.stored(), client, "{request} {body}");
    }
    assert_warns(&lab.call("POST access", json!({ "signIn": users(false) })).await, "stays public");
    let without_users = lab.ok("POST access", json!({ "signIn": null })).await;
    assert!(without_users["warnings"].to_string().contains("nobody gets tokens"), "{without_users}");

    lab.ok("DELETE oidc", Value::Null).await;
    let both = json!({ "access": "public", "signIn": users(true) });
    lab.call("POST access", both).await.assert_error(Code::Invalid, "contradicts");
}

#[tokio::test]
async fn a_first_client_warns_that_accounts_now_open_a_protected_resource() {
    let lab = Lab::new(Server::start().await).await;
    lab.ok("POST access", json!({ "access": "protected" })).await;
    assert_warns(&lab.call("POST oidc", json!({ "redirects": ["/a"] })).await, "can now also open");
}

#[tokio::test]
async fn an_organisation_reaches_neither_other_clients_nor_the_keys() {
    let (lab, _) = Lab::with_client().await;
    let server = &lab.server;
    let before = lab.stored();
    let own = create_objects(server, "other").await.resource.resource_id;
    let key = server.key(json!({ "scope": { "org": "other" } })).await;
    for (request, body) in
        [("GET oidc", Value::Null), ("POST oidc", json!({ "newSecret": true })), ("DELETE oidc", Value::Null)]
    {
        key.call(server, &lab.line(request), body).await.assert_error(Code::NotFound, "there is no");
    }
    key.call(server, "POST /oidc-keys/rotate", json!({ "now": true }))
        .await
        .assert_error(Code::Forbidden, "");
    let client = key.ok(server, &format!("POST /resource/{own}/oidc"), json!({ "redirects": ["/a"] })).await;
    assert!(client["clientId"].as_str().is_some_and(|id| id.starts_with("other-")), "{client}");
    let copy = json!({ "access": { "oidc": { "clientId": before.client_id } } });
    key.call(server, &format!("POST /resource/{own}/settings"), copy)
        .await
        .assert_error(Code::Invalid, "client ID");
    assert_eq!(lab.stored(), before);
}

#[tokio::test]
async fn a_new_key_is_announced_or_replaces_all_others() {
    let server = Server::start().await;
    let signing = |list: &Value| -> Vec<bool> {
        list["keys"].as_array().expect("keys").iter().map(|key| key["signing"] == true).collect()
    };
    let first = server.ok("POST /oidc-keys/rotate", Value::Null).await;
    assert_eq!(signing(&first), [true]);
    let announced = server.ok("POST /oidc-keys/rotate", json!({})).await;
    assert_eq!(signing(&announced), [true, false]);
    assert_eq!(announced["keys"][0], first["keys"][0]);
    let replaced = server.ok("POST /oidc-keys/rotate", json!({ "now": true })).await;
    assert_eq!(signing(&replaced), [true]);
    assert_ne!(replaced["keys"][0]["id"], first["keys"][0]["id"]);
    assert_eq!(server.ok("GET /oidc-keys", Value::Null).await, replaced);
}

#[tokio::test]
async fn users_in_a_patch_warn_that_the_resource_stays_public() {
    let (lab, _) = Lab::with_client().await;
    let patch = json!({ "access": { "signIn": { "members": false } } });
    assert_warns(&lab.call("POST settings", patch).await, "stays public");
}

#[tokio::test]
async fn a_rename_leaves_no_redirect_address_at_a_released_name() {
    let lab = Lab::new(Server::start().await).await;
    let other = "https://app.lab.example.org.example/callback";
    lab.ok("POST oidc", json!({ "redirects": ["/callback", other], "logoutRedirects": ["/"] })).await;
    let renamed = lab.call("POST rename", json!({ "fullDomain": "new.lab.example.org" })).await;
    assert_warns(&renamed, "are now at new.lab.example.org");
    let client = lab.ok("GET oidc", Value::Null).await;
    assert_eq!(client["redirects"], json!([other, "https://new.lab.example.org:8443/callback"]));
    assert_eq!(client["logoutRedirects"], json!(["https://new.lab.example.org:8443/"]));

    let before = lab.stored();
    lab.ok("POST rename", json!({ "fullDomain": "third.lab.example.org", "keepOldName": true })).await;
    assert_eq!(lab.stored(), before);
}
