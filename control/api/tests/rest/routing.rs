//! Paths, header fields and redirects: all methods, and invalid requests.

use http::Method;
use pangolin_wire::{Code, ProxyList, Resource, Target};
use serde_json::json;

use crate::{Server, catalog::create_objects};

#[tokio::test]
async fn routing_of_targets_can_be_changed_partially() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let wanted = json!({
        "siteId": objects.target.site_id, "ip": "10.0.0.6", "port": 443, "method": "https", "path": "api/",
        "rewritePath": "/", "hostHeader": "Backend", "tlsServerName": "backend.example.org"
    });
    let path = format!("/resource/{}/target", objects.resource.resource_id);
    let created: Target = client.put(&path, &wanted).await.expect("a target");
    assert_eq!((created.path.as_deref(), created.rewrite_path.as_deref()), (Some("/api"), Some("/")));
    let path = format!("/target/{}", created.target_id);
    let updated: Target =
        client.post(&path, &json!({ "pathMatchType": "exact", "hostHeader": null })).await.expect("updated");
    assert_eq!((updated.path.as_deref(), updated.host_header.as_deref()), (Some("/api"), None));
    assert_eq!(updated.tls_server_name, created.tls_server_name);
    assert_eq!(client.get::<Target>(&path).await.expect("the target"), updated);
    let updated: Target = client.post(&path, &json!({ "path": null })).await.expect("updated");
    assert_eq!((updated.path, updated.path_match_type, updated.rewrite_path), (None, None, None));
    for (body, text) in [
        (json!({ "path": "/a?b" }), "without ? and #"),
        (json!({ "pathMatchType": "exact" }), "needs a path"),
        (json!({ "pathMatchType": "regex" }), "at pathMatchType"),
        (json!({ "rewritePath": "/" }), "only be rewritten"),
        (json!({ "hostHeader": "a b" }), "invalid Host header"),
    ] {
        server.send(Method::POST, &path, body.to_string()).await.assert_error(Code::Invalid, text);
    }
}

#[tokio::test]
async fn header_fields_and_redirects_are_set_shown_and_removed() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let path = format!("/resource/{}", objects.resource.resource_id);
    let headers = format!("{path}/headers");
    let field = json!([{ "name": "X-Env", "value": "prod" }]);
    let set: Resource = client.post(&headers, &json!({ "requestHeaders": field })).await.expect("set");
    let set_too: Resource = client.post(&headers, &json!({ "responseHeaders": field })).await.expect("set");
    assert_eq!(set_too.request_headers, set.request_headers);
    assert_eq!(set_too.response_headers[0].name, "x-env");
    let redirect = format!("{path}/redirect");
    let wanted = json!({ "path": "/old", "to": "https://new.example.org/", "keepPath": true });
    let set: Resource = client.post(&redirect, &wanted).await.expect("set");
    assert_eq!((set.redirects.len(), set.redirects[0].status), (1, 302));
    assert_eq!(Resource { settings: None, ..client.get(&path).await.expect("the resource") }, set);
    for (path, body, code, text) in [
        (&headers, json!({}), Code::Invalid, "nothing to change"),
        (
            &headers,
            json!({ "requestHeaders": [{ "name": "Host", "value": "a" }] }),
            Code::Invalid,
            "the edge itself",
        ),
        (
            &headers,
            json!({ "requestHeaders": [{ "name": "a", "value": "b\r\nc: d" }] }),
            Code::Invalid,
            "control",
        ),
        (&redirect, json!({ "to": "new.example.org" }), Code::Invalid, "use an address such as"),
        (&redirect, json!({ "to": "/a", "status": 200 }), Code::Invalid, "301, 302, 307 or 308"),
        (&format!("{redirect}/remove"), json!({}), Code::Invalid, "no redirect"),
        (&"/resource/4711/redirect".to_owned(), json!({ "to": "/a" }), Code::NotFound, "resource 4711"),
    ] {
        server.send(Method::POST, path, body.to_string()).await.assert_error(code, text);
    }
    let removed: Resource =
        client.post(&format!("{redirect}/remove"), &json!({ "path": "/old" })).await.expect("removed");
    assert!(removed.redirects.is_empty());
}

#[tokio::test]
async fn proxies_are_trusted_by_administrators_of_the_cluster() {
    let server = Server::start().await;
    let client = server.operator();
    let wanted = json!({ "network": "203.0.113.0/24", "source": "x-forwarded-for" });
    let set: ProxyList = client.post("/cluster/proxy", &wanted).await.expect("set");
    assert_eq!(set.proxies.len(), 1);
    assert_eq!(client.get::<ProxyList>("/cluster/proxies").await.expect("listed"), set);
    for (path, body, text) in [
        ("/cluster/proxy", json!({ "network": "0.0.0.0/0", "source": "proxy-protocol" }), "every client"),
        ("/cluster/proxy", json!({ "network": "192.0.2.1/24", "source": "proxy-protocol" }), "192.0.2.0/24"),
        ("/cluster/proxy", json!({ "network": "192.0.2.0/24", "source": "forwarded" }), "at source"),
        ("/cluster/proxy/remove", json!({ "network": "192.0.2.0/24" }), "not a network of trusted proxies"),
    ] {
        server.send(Method::POST, path, body.to_string()).await.assert_error(Code::Invalid, text);
    }
    let removed: ProxyList =
        client.post("/cluster/proxy/remove", &json!({ "network": "203.0.113.0/24" })).await.expect("removed");
    assert!(removed.proxies.is_empty());
}
