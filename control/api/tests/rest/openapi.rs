//! The OpenAPI document.

use http::{Method, StatusCode};

use crate::Server;

const COMMITTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");

#[tokio::test]
async fn the_served_document_is_the_committed_one() {
    let server = Server::start().await;
    let response = server.send_as_client(&[], Method::GET, "/openapi.json", "").await;
    assert_eq!(response.status, StatusCode::OK);
    let served = format!("{:#}\n", response.body);
    for rest in served.split("\"$ref\": \"#").skip(1) {
        let target = rest.split('"').next().expect("a reference");
        assert!(response.body.pointer(target).is_some(), "{target} is missing");
    }
    if std::env::var_os("PANGOLIN_UPDATE_OPENAPI").is_some() {
        std::fs::write(COMMITTED, &served).expect("written");
    }
    assert!(
        std::fs::read_to_string(COMMITTED).expect("docs/openapi.json") == served,
        "docs/openapi.json is outdated: run `PANGOLIN_UPDATE_OPENAPI=1 cargo test --workspace --test rest openapi`"
    );
}

#[tokio::test]
async fn the_manual_lists_exactly_the_writes_that_never_wait_for_postgres() {
    let manual = include_str!("../../../../docs/services.md");
    let table = manual.split_once("These never wait:\n\n").and_then(|(_, rest)| rest.split("\n\n").next());
    let listed: Vec<&str> = table.expect("a table").split('`').filter(|text| text.starts_with('/')).collect();
    let covers = |entry: &str, path: &str| {
        entry.strip_suffix('*').map_or(entry == path, |start| path.starts_with(start))
    };
    let server = Server::start().await;
    let writes: Vec<_> = server.api.routes().filter(|route| !route.method.is_safe()).collect();
    for route in &writes {
        let is_listed = listed.iter().any(|entry| covers(entry, route.path));
        assert_eq!(route.options.waits_for_postgres, !is_listed, "{} {}", route.method, route.path);
    }
    for entry in listed {
        assert!(writes.iter().any(|route| covers(entry, route.path)), "there is no route {entry}");
    }
}
