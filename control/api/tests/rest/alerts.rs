//! Alert channels and the heartbeat. `tests/alerts` of the node tests the delivery.

use http::Method;
use pangolin_wire::Code;
use serde_json::{Value, json};

use crate::Server;

#[tokio::test]
async fn invalid_channels_are_refused_without_showing_secrets() {
    let server = Server::start().await;
    let webhook = |url: &str| json!({ "format": "json", "url": url });
    let url = "https://hooks.test/s3cr3t";
    for (mut body, reason) in [
        (json!({ "format": "slack" }), "needs a URL"),
        (json!({ "format": "telegram", "url": "https://hooks.test/bot1/getMe" }), "chat_id=ID"),
        (json!({ "format": "gotify", "url": "https://hooks.test/" }), "HOST/message"),
        (json!({ "format": "ntfy", "url": "https://ntfy.test/" }), "no topic"),
        (json!({ "format": "json", "url": url, "recipients": ["a@example.com"] }), "no recipients"),
        (json!({ "format": "json", "url": url, "token": "s3cr3t\r\nx-more: 1" }), "invalid token"),
        (json!({ "format": "json", "token": "s3cr3t" }), "has a token"),
        (webhook("hooks.test/s3cr3t"), "https://"),
        (webhook("ftp://hooks.test/s3cr3t"), "https://"),
        (webhook("https://hooks.test:99999/s3cr3t"), "https://"),
        (webhook("https://ada:s3cr3t@hooks.test/"), "bearer token"),
        (webhook("https://hooks.test/a#s3cr3t"), "never sent"),
        (webhook(&format!("{url}{}", "a".repeat(2048))), "2048"),
    ] {
        body["channelId"] = json!("ops");
        let response = server.send(Method::PUT, "/alert-channel", body.to_string()).await;
        response.assert_error(Code::Invalid, reason);
        assert!(!response.body.to_string().contains("s3cr3t"), "{}", response.body);
    }
    let body =
        json!({ "channelId": "ops", "format": "ntfy", "url": "http://ntfy.test:81/s3cr3t?auth=s3cr3t" });
    let added = server.send(Method::PUT, "/alert-channel", body.to_string()).await.body.to_string();
    assert!(added.contains("without encryption") && !added.contains("s3cr3t"), "{added}");
    let list = server.send(Method::GET, "/alert-channels", "").await.body;
    assert_eq!(list["data"]["alertChannels"][0]["server"], "http://ntfy.test:81");
}

#[tokio::test]
async fn the_heartbeat_is_set_changed_and_deleted_without_showing_secrets() {
    let server = Server::start().await;
    let url = "http://monitor.test:81/ping/s3cr3t";
    for (body, reason) in [
        (json!({ "url": "monitor.test/s3cr3t" }), "https://"),
        (json!({ "url": url, "token": "s3cr3t\r\nx-more: 1" }), "invalid token"),
        (json!({ "url": url, "intervalSeconds": 14 }), "15 to 3600"),
        (json!({ "url": url, "intervalSeconds": 3601 }), "15 to 3600"),
    ] {
        let response = server.send(Method::PUT, "/heartbeat", body.to_string()).await;
        response.assert_error(Code::Invalid, reason);
        assert!(!response.body.to_string().contains("s3cr3t"), "{}", response.body);
    }
    assert_eq!(server.ok("GET /heartbeat", Value::Null).await["server"], Value::Null);
    let body = json!({ "url": url, "token": "s3cr3t" });
    let set = server.send(Method::PUT, "/heartbeat", body.to_string()).await.body;
    assert!(set.to_string().contains("without encryption") && !set.to_string().contains("s3cr3t"), "{set}");
    assert_eq!(set["data"]["intervalSeconds"], 60);

    let settings = server.ok("POST /settings/heartbeat", json!({ "intervalSeconds": 300 })).await;
    assert!(!settings.to_string().contains("s3cr3t"), "{settings}");
    let shown = server.ok("GET /heartbeat", Value::Null).await;
    assert_eq!(shown["server"], "http://monitor.test:81");
    assert_eq!(shown["intervalSeconds"], 300);

    server.ok("DELETE /heartbeat", Value::Null).await;
    for (method, path) in [(Method::DELETE, "/heartbeat"), (Method::POST, "/heartbeat/test")] {
        server.send(method, path, "").await.assert_error(Code::NotFound, "there is no heartbeat");
    }
}
