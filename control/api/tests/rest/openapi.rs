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
        "docs/openapi.json is outdated: run `PANGOLIN_UPDATE_OPENAPI=1 cargo test -p pangolin-api openapi`"
    );
}
