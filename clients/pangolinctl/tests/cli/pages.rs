//! Maintenance, and the name and logo of the operator.

use crate::{fails, ok, server::Server};

#[tokio::test]
async fn maintenance_is_started_planned_exported_and_ended() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    let publish = "publish wiki.lab.example.com --site home --to 10.0.0.5:80 --no-wait";
    ok(&server, &publish.split(' ').collect::<Vec<_>>()).await;
    let words = |options: &'static str| {
        ["resource", "maintenance", "wiki"].into_iter().chain(options.split_whitespace()).collect::<Vec<_>>()
    };
    assert!(ok(&server, &words("--on --text Updating")).await.contains("Updating"));
    let why = ok(&server, &["why", "wiki.lab.example.com"]).await;
    assert!(why.contains("is in maintenance until it is switched off"), "{why}");
    for (options, expected) in [
        ("--end 2999-01-02", "on until 2999-01-02 00:00:00Z"),
        ("--off --automatic true", "off; automatic"),
        ("--start 2999-01-01T02:00:00+01:00", "off, planned from 2999-01-01 01:00:00Z; automatic"),
        ("", "Updating"),
    ] {
        let shown = ok(&server, &words(options)).await;
        assert!(shown.contains(expected), "{options}: {shown}");
    }
    assert!(ok(&server, &["export"]).await.contains("2999-01-01T01:00:00.000Z"));
    assert!(fails(&server, 1, &words("--end 2998-01-01")).await.contains("after the start"));
    assert!(fails(&server, 1, &words("--on --end 2001-01-01")).await.contains("in the future"));
}

#[tokio::test]
async fn the_logo_is_checked_and_stays_out_of_the_history() {
    let server = Server::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("logo");
    let set = ["branding", "set", "--name", "Acme Ltd", "--logo", file.to_str().expect("a path")];
    std::fs::write(&file, "<html></html>").expect("written");
    assert!(fails(&server, 2, &set).await.contains("use a PNG, JPEG, WebP or SVG file"));
    std::fs::write(&file, "<svg xmlns='http://www.w3.org/2000/svg'/>").expect("written");
    assert!(ok(&server, &set).await.contains("image/svg+xml, 41 bytes"));
    let events = ok(&server, &["events"]).await;
    assert!(events.contains("Acme Ltd") && !events.contains("base64"), "{events}");
    let shown = ok(&server, &["branding", "set", "--no-logo"]).await;
    assert!(shown.contains("Acme Ltd") && !shown.contains("svg"), "{shown}");
    assert!(!ok(&server, &["branding", "set", "--name", ""]).await.contains("Acme"));
}
