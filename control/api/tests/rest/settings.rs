//! Reading and changing all settings of an object.

use futures_util::future::join_all;
use http::{Method, StatusCode, header};
use pangolin_wire::{Code, Resource};
use serde_json::{Value, json};

use crate::{Server, catalog::create_objects};

#[tokio::test]
async fn one_request_changes_any_settings_of_a_resource_or_none() {
    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    let (client, path) = (server.operator(), format!("/resource/{id}/settings"));
    let _: Value =
        client.post(&format!("/resource/{id}/access"), &json!({ "pin": "123456" })).await.expect("a PIN");
    let change = json!({ "niceId": "renamed", "balancing": "cookie", "ports": { "2222/tcp": {} } });
    let changed: Value = client.post(&path, &change).await.expect("changed");
    assert_eq!(
        (&changed["access"]["pin"], &changed["ports"]["2222/tcp"]["connections"]),
        (&json!("stored"), &json!(1000))
    );
    assert_eq!(client.post::<_, Value>(&path, &changed).await.expect("sent back"), changed);
    for (body, code, text, field) in [
        (r#"{"name":"x","ports":{"80/tcp":{}}}"#, Code::Invalid, "can't be opened", "ports"),
        (r#"{"name":"x","access":{"pin":"654321"}}"#, Code::Invalid, "can't set secrets", "access.pin"),
        (r#"{"name":"x","balance":"cookie"}"#, Code::Invalid, "unknown field", "balance"),
    ] {
        let refused = server.send(Method::POST, &path, body).await;
        refused.assert_error(code, text);
        assert_eq!(refused.body["field"], field);
    }
    let resource: Resource = client.get(&format!("/resource/{id}")).await.expect("the resource");
    assert_eq!((resource.nice_id.as_str(), resource.name != "x", resource.ports.len()), ("renamed", true, 1));
    let opened = server.send(Method::POST, &path, r#"{"access":{"public":true}}"#).await;
    assert!(opened.body["warnings"].to_string().contains("is now public"));
    let limited = server.send(Method::POST, &path, r#"{"ports":{"tls":{"allow":["192.0.2.0/24"]}}}"#).await;
    assert_eq!(limited.status, StatusCode::OK);
    let closed = server.send(Method::POST, &path, r#"{"ports":{"tls":null}}"#).await;
    assert!(closed.body["warnings"].to_string().contains("no longer apply"), "{}", closed.body);
}

#[tokio::test]
async fn concurrent_changes_of_one_object_are_all_kept() {
    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    let path = format!("/resource/{id}/settings");
    let read = server.send(Method::GET, &path, "").await;
    let open = |port| server.send(Method::POST, &path, format!(r#"{{"ports":{{"{port}/tcp":{{}}}}}}"#));
    assert!(join_all((3000..3020).map(open)).await.iter().all(|response| response.status == StatusCode::OK));
    let settings: Value = server.operator().get(&path).await.expect("settings");
    assert_eq!(settings["ports"].as_object().map(serde_json::Map::len), Some(20));
    let tag = read.headers[header::ETAG].to_str().expect("text");
    let outdated = server.send_with(&[("if-match", tag)], Method::POST, &path, r#"{"name":"x"}"#).await;
    outdated.assert_error(Code::PreconditionFailed, "has changed since it was read");
}
