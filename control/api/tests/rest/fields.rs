//! The field that an error names.

use http::{Method, StatusCode};
use serde_json::json;

use crate::{Server, catalog::create_objects};

#[tokio::test]
async fn checks_of_handlers_name_the_invalid_field() {
    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    let access = format!("/resource/{id}/access");
    let headers = format!("/resource/{id}/headers");
    for (method, path, body, field) in [
        (Method::POST, &*access, json!({ "pin": "1" }), "pin"),
        (Method::POST, &access, json!({ "password": "x" }), "password"),
        (Method::POST, &access, json!({ "basic": { "ada": "x" } }), "basic.ada"),
        (Method::POST, &access, json!({ "rules": { "10": "nonsense" } }), "rules.10"),
        (
            Method::POST,
            &headers,
            json!({ "responseHeaders": [{ "name": "a b", "value": "x" }] }),
            "responseHeaders",
        ),
        (Method::PUT, "/org/lab/site", json!({ "name": "x", "newtId": "x" }), "newtId"),
        (Method::PUT, "/org/lab/resource", json!({ "fullDomain": "a.unknown.test" }), "fullDomain"),
        (Method::PUT, "/org/lab/role", json!({ "name": "a,b" }), "name"),
        (Method::PUT, "/cluster/token", json!({ "lifetimeSeconds": 0 }), "lifetimeSeconds"),
        (Method::PUT, "/identity-provider", json!({ "providerId": "new" }), "issuer"),
    ] {
        let refused = server.send(method, path, body.to_string()).await;
        let found = (refused.status, &refused.body["field"]);
        assert_eq!(found, (StatusCode::BAD_REQUEST, &json!(field)), "{path} {body}");
    }
}
