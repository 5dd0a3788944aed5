//! Partial and conditional updates, lists by cursor, and requests that are slightly wrong.

use http::{Method, StatusCode, header};
use pangolin_wire::{BASE_PATH, Code, Port, Role, RoleList, Target};
use serde_json::{Value, json};

use crate::{Server, catalog::create_objects};

#[tokio::test]
async fn if_match_prevents_changes_to_outdated_objects() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let path = format!("/target/{}", objects.target.target_id);
    let read = server.send(Method::GET, &path, "").await;
    let tag = read.headers[header::ETAG].to_str().expect("text").to_owned();
    let change = async |tag: &str, method: Method, path: &str, body: &str| {
        server.send_with(&[("if-match", tag)], method, path, body).await
    };
    assert_eq!(change(&tag, Method::POST, &path, r#"{"port":81}"#).await.status, StatusCode::OK);
    for method in [Method::POST, Method::DELETE] {
        let refused = change(&tag, method, &path, r#"{"port":82}"#).await;
        refused.assert_error(Code::PreconditionFailed, "has changed since it was read");
    }
    let now: Target = server.operator().get(&path).await.expect("the target");
    assert_eq!(now.port, 81);
    assert_eq!(change("*", Method::POST, &path, r#"{"port":83}"#).await.status, StatusCode::OK);
    let read = server.send(Method::GET, &path, "").await;
    let list = format!("{tag}, {}", read.headers[header::ETAG].to_str().expect("text"));
    change(&tag, Method::POST, "/node/1/capacity", r#"{"weight":2}"#)
        .await
        .assert_error(Code::Invalid, "If-Match");
    change(&tag, Method::DELETE, "/target/4711", "").await.assert_error(Code::NotFound, "target 4711");
    assert_eq!(change(&list, Method::DELETE, &path, "").await.status, StatusCode::OK);
    assert!(!server.send(Method::GET, "/orgs", "").await.headers.contains_key(header::ETAG));
}

#[tokio::test]
async fn pages_by_cursor_are_complete_after_deletions() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let client = server.operator();
    for n in 0..4 {
        let _: Role = client.put("/org/lab/role", &json!({ "name": format!("r{n}") })).await.expect("a role");
    }
    let first: RoleList = client.get("/org/lab/roles?limit=2").await.expect("roles");
    let next = first.pagination.next.expect("more");
    client.delete(&format!("/role/{}", first.roles[1].role_id)).await.expect("deleted");
    let rest: RoleList = client.get(&format!("/org/lab/roles?cursor={next}")).await.expect("roles");
    let names: Vec<&str> = rest.roles.iter().map(|role| role.name.as_str()).collect();
    assert_eq!(names, ["r1", "r2", "r3"]);
    assert_eq!((rest.pagination.total, rest.pagination.next), (4, None));
    for (query, text) in
        [("cursor=x", "not belong to this list"), (&format!("cursor={next}&offset=1"), "either")]
    {
        let response = server.send(Method::GET, &format!("/org/lab/roles?{query}"), "").await;
        response.assert_error(Code::Invalid, text);
    }
}

#[tokio::test]
async fn port_updates_keep_the_other_rules() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let path = format!("/resource/{}/port", objects.resource.resource_id);
    let wanted = json!({ "port": "22/tcp", "proxyProtocol": "v2", "allow": ["192.0.2.0/24"] });
    let opened: Port = client.put(&path, &wanted).await.expect("opened");
    let changed: Port =
        client.post(&path, &json!({ "port": "22/tcp", "idleSeconds": 9 })).await.expect("changed");
    assert_eq!(changed, Port { idle_seconds: 9, ..opened.clone() });
    let changed: Port =
        client.post(&path, &json!({ "port": "22/tcp", "proxyProtocol": null })).await.expect("changed");
    assert_eq!(changed, Port { idle_seconds: 9, proxy_protocol: None, ..opened });
    for (body, text) in [
        (json!({ "port": "22/tcp" }), "nothing to change"),
        (json!({ "port": "23/tcp", "allow": [] }), "not open"),
        (json!({ "port": "22/tcp", "idleSeconds": 0 }), "invalid idle time 0"),
    ] {
        server.send(Method::POST, &path, body.to_string()).await.assert_error(Code::Invalid, text);
    }
}

#[tokio::test]
async fn arrays_are_rejected_where_objects_are_expected() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let target = format!("/target/{}", objects.target.target_id);
    for (method, path, body) in [
        (Method::PUT, "/org", r#"["arr", "By position"]"#),
        (Method::POST, "/cluster/upgrade", r#"["start"]"#),
        (Method::POST, &target, r#"{"healthCheck":["/", 5]}"#),
    ] {
        server.send(method, path, body).await.assert_error(Code::Invalid, "expected a JSON object");
    }
    // Some editors save files like this.
    let marked = "\u{feff}{\"orgId\":\"marked\"}\r\n";
    assert_eq!(server.send(Method::PUT, "/org", marked).await.status, StatusCode::CREATED);
}

#[tokio::test]
async fn errors_contain_a_reason() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    for (method, path, body, reason) in [
        (Method::PUT, "/org", r#"{"orgId":"lab"}"#, Some("exists")),
        (Method::PUT, "/org/lab/resource", r#"{"fullDomain":"app.lab.example.org"}"#, Some("exists")),
        (Method::DELETE, "/org/lab", "", Some("in_use")),
        (Method::GET, "/org/none", "", None),
    ] {
        let response = server.send(method, path, body).await;
        assert_eq!(
            response.body.get("reason"),
            reason.map(|reason: &str| json!(reason)).as_ref(),
            "{}",
            response.body
        );
    }
    server
        .send(Method::GET, "/dns/zone/nope.test/records", "")
        .await
        .assert_error(Code::NotFound, "not a zone");
}

#[tokio::test]
async fn head_returns_the_headers_of_get_without_a_body() {
    let server = Server::start().await;
    let send = async |method: Method| {
        let stream = tokio::net::UnixStream::connect(&server.socket).await.expect("a connection");
        let stream = hyper_util::rt::TokioIo::new(stream);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.expect("HTTP");
        tokio::spawn(connection);
        let request = http::Request::builder().method(method).uri(format!("{BASE_PATH}/cluster/settings"));
        let request = request.header("host", "localhost").body(String::new()).expect("a request");
        let (head, body) = sender.send_request(request).await.expect("an answer").into_parts();
        let body = http_body_util::BodyExt::collect(body).await.expect("a body").to_bytes();
        (head.status, head.headers[header::CONTENT_LENGTH].clone(), body)
    };
    let (status, length, body) = send(Method::GET).await;
    let head = send(Method::HEAD).await;
    assert_eq!(status, StatusCode::OK);
    assert!(serde_json::from_slice::<Value>(&body).is_ok());
    assert_eq!(head, (status, length, bytes::Bytes::new()));
}
