//! Manifests: conditions, permissions and deletion.

use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

const PATH: &str = "/org/lab/manifest/shop";

fn document(site: &Value) -> Value {
    json!({ "version": 1, "manifest": "shop", "org": "lab", "sites": { "a": site } })
}

#[tokio::test]
async fn a_manifest_is_changed_on_condition_released_and_deleted() {
    let server = Server::start().await;
    let send = async |method: Method, query: &str, tag: &str, body: Value| {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        server.send_with(&[("if-match", tag)], method, &format!("{PATH}{query}"), body).await
    };
    assert_eq!(server.send(Method::GET, PATH, "").await.status, StatusCode::NOT_FOUND);
    let created = send(Method::PUT, "", "*", document(&json!({}))).await;
    let read = server.send(Method::GET, PATH, "").await;
    let tag = read.headers[header::ETAG].to_str().expect("text");
    assert_eq!(created.body["data"]["etag"], tag, "{}", created.body);

    let revision = server.cluster.state().revision();
    assert_eq!(send(Method::PUT, "", tag, read.body["data"].clone()).await.body["data"]["changed"], false);
    assert_eq!(send(Method::DELETE, "?dryRun=true", tag, Value::Null).await.body["data"]["changed"], true);
    assert_eq!(server.cluster.state().revision(), revision, "nothing was proposed");

    let changed = send(Method::PUT, "", tag, document(&json!({ "region": "eu" }))).await;
    assert_eq!(changed.body["data"]["changes"][0]["fields"][0]["after"], "eu", "{}", changed.body);
    for (method, body) in [(Method::PUT, document(&json!({}))), (Method::DELETE, Value::Null)] {
        assert_eq!(send(method, "", tag, body).await.status, StatusCode::PRECONDITION_FAILED);
    }

    assert_eq!(send(Method::DELETE, "?release=true", "*", Value::Null).await.status, StatusCode::OK);
    assert_eq!(send(Method::DELETE, "", "*", Value::Null).await.status, StatusCode::NOT_FOUND);
    assert_eq!(send(Method::PUT, "", "*", document(&json!({}))).await.status, StatusCode::CONFLICT);
    assert_eq!(send(Method::PUT, "?adopt=true", "*", document(&json!({}))).await.status, StatusCode::OK);
    assert_eq!(send(Method::DELETE, "", "*", Value::Null).await.status, StatusCode::OK);
    assert!(server.cluster.state().sites().is_empty());
}

#[tokio::test]
async fn the_key_of_an_organisation_is_limited() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let key = json!({ "name": "key", "scope": { "org": "lab" } });
    let key: Value = server.operator().put("/api-key", &key).await.expect("a key");
    let bearer = format!("Bearer {}", key["key"].as_str().expect("the key"));
    for (path, site, status) in [
        (PATH, json!({ "local": [] }), StatusCode::FORBIDDEN),
        (PATH, json!({ "credentials": { "secret": { "value": "short" } } }), StatusCode::BAD_REQUEST),
        (PATH, json!({ "credentials": { "secret": { "env": "PATH" } } }), StatusCode::BAD_REQUEST),
        ("/org/lab/manifest/other", json!({}), StatusCode::BAD_REQUEST),
        ("/org/new/manifest/shop", json!({}), StatusCode::NOT_FOUND),
        (PATH, json!({}), StatusCode::OK),
    ] {
        let headers = [("authorization", bearer.as_str())];
        let response = server.send_as_client(&headers, Method::PUT, path, document(&site).to_string()).await;
        assert_eq!(response.status, status, "{site}: {}", response.body);
    }
}

#[tokio::test]
async fn an_export_with_equal_targets_can_be_applied_but_not_a_truncated_one() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let target =
        json!({ "siteId": objects.site.site.site_id, "ip": "10.0.0.5", "port": 80, "hostHeader": "other" });
    let _: Value = client
        .put(&format!("/resource/{}/target", objects.resource.resource_id), &target)
        .await
        .expect("a target");
    let _: Value = client
        .put("/org/lab/resource", &json!({ "fullDomain": "b.lab.example.org" }))
        .await
        .expect("a resource");
    let targets = server.cluster.state().targets().clone();
    let mut document: Value = client.get("/org/lab/export").await.expect("a document");
    document["manifest"] = "shop".into();
    let applied = server.send(Method::PUT, &format!("{PATH}?adopt=true"), document.to_string()).await;
    assert_eq!(
        (applied.status, server.cluster.state().targets()),
        (StatusCode::OK, &targets),
        "{}",
        applied.body
    );
    document.as_object_mut().expect("an object").remove("resources");
    let truncated = server.send(Method::PUT, PATH, document.to_string()).await;
    assert_eq!(truncated.body["reason"], "needs_delete_many", "{}", truncated.body);
}

#[tokio::test]
async fn an_export_has_the_choices_but_no_credential_and_changes_nothing() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let resource = format!("/resource/{}", objects.resource.resource_id);
    let fields = json!([{ "name": "Authorization", "value": "Bearer s3cret" }, { "name": "X-Scheme", "value": "https" }]);
    let settings = json!({ "requestHeaders": fields, "ports": { "2222/tcp": { "public": true } } });
    server.ok(&format!("POST {resource}/settings"), settings).await;
    let target = format!("POST /target/{}", objects.target.target_id);
    assert_eq!(server.ok(&target, json!({ "method": "https" })).await["tlsVerify"], true);
    server.ok(&format!("{target}/settings"), json!({ "tlsVerify": false })).await;

    let state = server.cluster.state();
    let mut document = pangolin_core::edit::manifest::export(&state, &"lab".parse().expect("a name"), None)
        .expect("a document");
    let exported =
        document["resources"].as_object_mut().and_then(|all| all.values_mut().next()).expect("a resource");
    let values = exported["request_headers"].as_array().into_iter().flatten().map(|field| &field["value"]);
    assert_eq!(Vec::from_iter(values), ["stored", "https"]);
    assert_eq!(exported["ports"]["2222/tcp"], json!({ "public": true }));
    assert_eq!(exported["targets"][0]["tls_verify"], false);

    exported["ports"]["2222/tcp"] = json!({ "public": false });
    document["manifest"] = "shop".into();
    let refused = server.send(Method::PUT, &format!("{PATH}?adopt=true"), document.to_string()).await;
    refused.assert_error(pangolin_wire::Code::Invalid, "choose who can connect");

    let exported =
        document["resources"].as_object_mut().and_then(|all| all.values_mut().next()).expect("a resource");
    // A file of 0.7 has neither choice.
    exported["ports"]["2222/tcp"] = json!({});
    exported["targets"][0].as_object_mut().expect("a target").remove("tls_verify");
    server.ok(&format!("PUT {PATH}?adopt=true"), document).await;
    let after = server.cluster.state();
    assert_eq!(after.target_spec(objects.target.target_id), state.target_spec(objects.target.target_id));
    let [was, is] =
        [&state, &after].map(|state| state.resource_spec(objects.resource.resource_id).expect("a resource"));
    assert_eq!((&is.request_headers, &is.ports), (&was.request_headers, &was.ports));
}

/// Returns a manifest with each kind of secret. All of them end with `digits`.
fn with_secrets(digits: &str) -> Value {
    let long = json!({ "value": format!("{}{digits}", "s".repeat(32)) });
    let mut document = document(&json!({ "credentials": { "secret": long } }));
    document["resources"] = json!({ "shop": {
        "host": "shop.lab.example.org",
        "access": {
            "sign_in": { "members": true }, "pin": { "value": digits }, "password": long, "basic": { "hook": long },
            "oidc": { "redirects": ["https://shop.lab.example.org/login"], "secret": long },
        },
        "request_headers": [{ "name": "X-Key", "value": long }, { "name": "X-Tenant", "value": digits }],
        "response_headers": [{ "name": "X-Frame-Options", "value": "DENY" }, { "name": "X-Node", "value": { "value": digits } }],
    }});
    document
}

const RIGHT: &str = "739184620573";
const WRONG: &str = "111111111111";

/// Returns a cluster with that manifest, and a key that can only read its organisation.
async fn start_with_secrets() -> (Server, TestCaller) {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    server.ok(&format!("PUT {PATH}"), with_secrets(RIGHT)).await;
    let reader = server.key(json!({ "scope": { "org": "lab" }, "readOnly": true })).await;
    (server, reader)
}

fn on_condition(caller: &TestCaller, tag: &Value) -> TestCaller {
    let mut caller = caller.clone();
    caller.fields.push(("if-match", tag.as_str().expect("a tag").to_owned()));
    caller
}

#[tokio::test]
async fn a_reader_learns_nothing_from_a_guessed_secret() {
    let (server, reader) = start_with_secrets().await;
    let of_cluster = server.key(json!({ "scope": "cluster", "readOnly": true })).await;
    let before = server.cluster.state();
    let dry_run = format!("PUT {PATH}?dryRun=true");
    let edits: [fn(&mut Value); 3] = [
        |_| {},
        |shop| shop["response_headers"][0]["value"] = "SAMEORIGIN".into(),
        // The guess is now in a further entry, which the comparison of lists could match with the stored one.
        |shop| {
            let fields = shop["request_headers"].as_array_mut().expect("a list");
            fields.insert(0, json!({ "name": "X-Tenant", "value": "true" }));
        },
    ];
    for (position, edit) in edits.into_iter().enumerate() {
        let mut results = Vec::new();
        for (caller, guess) in [(&reader, RIGHT), (&reader, WRONG), (&of_cluster, RIGHT)] {
            let mut document = with_secrets(guess);
            edit(&mut document["resources"]["shop"]);
            let response = caller.call(&server, &dry_run, document).await;
            assert!(
                response.status.is_success() && !response.body.to_string().contains(RIGHT),
                "{}",
                response.body
            );
            let data = &response.body["data"];
            assert_eq!(data["changed"], position > 0, "{data}");
            assert_eq!(data["uncompared"].as_array().map(Vec::len), Some(8), "{data}");
            // The first digits of the tag follow from the text of the document alone, which contains one guess.
            let tag = data["etag"].as_str().expect("a tag")[17..].to_owned();
            results.push((data["changes"].clone(), response.body["warnings"].clone(), tag));
        }
        assert_eq!(results[0], results[1]);
        assert_eq!(results[0].2, results[2].2, "the tag does not depend on the key");
    }

    // Anyone who knows all settings can compute the tag of the objects.
    let read = server.send(Method::GET, PATH, "").await;
    let objects = Value::from(read.headers[header::ETAG].to_str().expect("text"));
    let refused = on_condition(&reader, &objects).call(&server, &dry_run, with_secrets(RIGHT)).await;
    assert_eq!(refused.status, StatusCode::PRECONDITION_FAILED);
    for path in [PATH, "/org/lab/export"] {
        let export = reader.call(&server, &format!("GET {path}"), Value::Null).await;
        let text = export.body["data"].to_string();
        assert!(text.contains("DENY") && !text.contains(RIGHT), "{}", export.body);
        assert!(!export.headers.contains_key(header::ETAG));
    }
    for query in ["", "?dryRun=false", "?withoutSecrets=true", "?prune=true"] {
        let refused = reader.call(&server, &format!("PUT {PATH}{query}"), with_secrets(WRONG)).await;
        assert_eq!(refused.body["reason"], "read_only", "{query}: {}", refused.body);
    }
    let other = reader.call(&server, "PUT /org/other/manifest/shop?dryRun=true", with_secrets(RIGHT)).await;
    assert_eq!(other.status, StatusCode::FORBIDDEN);
    assert_eq!(before.spec_changes(&server.cluster.state()).count(), 0);
}

#[tokio::test]
async fn the_tag_of_a_dry_run_permits_only_its_changes() {
    let (server, reader) = start_with_secrets().await;
    let writer = server.key(json!({ "scope": { "org": "lab" } })).await.confirming_all();
    let review = async |caller: &TestCaller, query: &str, document: &Value| {
        caller.ok(&server, &format!("PUT {PATH}?dryRun=true{query}"), document.clone()).await["etag"].take()
    };
    let apply = async |tag: &Value, query: &str, document: &Value| {
        let line = format!("PUT {PATH}{query}");
        let response = on_condition(&writer, tag).call(&server, &line, document.clone()).await;
        assert!(
            [StatusCode::OK, StatusCode::PRECONDITION_FAILED].contains(&response.status),
            "{}",
            response.body
        );
        response.body["reason"].as_str().unwrap_or("applied").to_owned()
    };
    let mut wanted = with_secrets(RIGHT);
    wanted["sites"]["b"] = json!({});
    wanted["org_rules"] = json!([]);
    let changed = |pointer: &str, value: Value| {
        let mut document = wanted.clone();
        *document.pointer_mut(pointer).expect("a field") = value;
        document
    };
    let pin = "/resources/shop/access/pin";
    let new_pin = changed(pin, json!({ "value": WRONG }));

    let complete = review(&writer, "", &wanted).await;
    assert_eq!(apply(&complete, "", &new_pin).await, "secrets_changed");
    let tag = review(&reader, "&withoutSecrets=true", &changed(pin, json!({ "env": "PIN" }))).await;
    assert_eq!(apply(&tag, "", &changed("/resources/shop/access", "public".into())).await, "files_changed");
    assert_eq!(apply(&tag, "", &changed(pin, "stored".into())).await, "files_changed");
    assert_eq!(apply(&tag, "?prune=true", &wanted).await, "plan_changed");
    server.ok("POST /org/lab", json!({ "name": "Renamed" })).await;
    assert_eq!(apply(&tag, "", &wanted).await, "plan_changed");

    let tag = review(&reader, "", &wanted).await;
    let mut by_hand = with_secrets(RIGHT);
    by_hand["resources"]["shop"]["request_headers"][1]["value"] = WRONG.into();
    server.ok(&format!("PUT {PATH}"), by_hand).await;
    assert_eq!(apply(&tag, "", &wanted).await, "objects_changed");

    let listed =
        reader.ok(&server, &format!("PUT {PATH}?dryRun=true&showUnmanaged=true"), wanted.clone()).await;
    assert_eq!(listed["unmanaged"][0]["name"], "app.lab.example.org", "{listed}");
    assert_eq!(apply(&listed["etag"], "", &new_pin).await, "applied");
    let tag = review(&reader, "&prune=true", &wanted).await;
    assert_eq!(apply(&tag, "?prune=true", &wanted).await, "applied");
    assert_eq!(server.cluster.state().resources().len(), 1);
}

#[tokio::test]
async fn a_review_has_the_same_limit_of_objects_as_the_change() {
    let (server, reader) = start_with_secrets().await;
    let used = pangolin_core::state::tenancy::usage(&server.cluster.state(), &"lab".parse().expect("a name"))
        .objects;
    server.ok("POST /settings/org:lab", json!({ "limits": { "objects": used + 1 } })).await;
    let mut wanted = with_secrets(RIGHT);
    for (site, fits) in [("b", true), ("c", false)] {
        wanted["sites"][site] = json!({});
        let response = reader.call(&server, &format!("PUT {PATH}?dryRun=true"), wanted.clone()).await;
        assert_eq!(response.status.is_success(), fits, "{}", response.body);
    }
}
