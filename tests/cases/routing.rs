//! Routing by path, and changes by the edge: header fields, redirects and compression.

use std::net::SocketAddr;

use pangolin_chaos::{https::Https, process::Output};
use pangolin_wire::{Target, TargetList};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::hosts::{SharedCluster, TIMEOUT, pangolinctl, shared};

/// A backend that returns its name and each request as it receives it.
async fn echo(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    if stream.read_buf(&mut head).await.is_ok_and(|read| read > 0) {
                        continue;
                    }
                    return;
                }
                let text = format!("{name}\n{}", String::from_utf8_lossy(&head).to_lowercase());
                let start = "HTTP/1.1 200 OK\r\nserver: echo\r\nlocation: /docs/\r\nconnection: close\r\ncontent-length:";
                let _ = stream.write_all(format!("{start} {}\r\n\r\n{text}", text.len()).as_bytes()).await;
            });
        }
    });
    at
}

fn ctl(cluster: &SharedCluster, words: &[&str]) -> Output {
    cluster.ctl(0, words)
}

fn ctl_ok(cluster: &SharedCluster, words: &[&str]) {
    let output = ctl(cluster, words);
    assert!(output.success, "{words:?}: {output:?}");
}

/// Checks that every node returns a page at this path that is as expected.
async fn expect_page(cluster: &SharedCluster, https: &Https, host: &str, path: &str, expected: &[&str]) {
    for node in &cluster.nodes {
        let text = https.get(node.https(), host, path, TIMEOUT).await.expect("a response").text();
        assert!(expected.iter().all(|part| text.contains(part)), "{path} at {}: {text}", node.name);
    }
}

#[tokio::test]
async fn header_fields_and_redirects_are_set_at_every_node() {
    let cluster = &shared("fields").await;
    let _site = cluster.publish_site("routing-fields", Some(1)).await;
    let https = cluster.https_client().await.expect("the authority");
    let host = cluster.host("routing-headers");
    let port = echo("web").await.port().to_string();
    ctl_ok(cluster, &["resource", "create", &host, "--public"]);
    let target = ["target", "create", "--resource", &host, "--site", "routing-fields", "--ip", "127.0.0.1"];
    ctl_ok(cluster, &[&target[..], &["--port", &port]].concat());
    let headers = ["resource", "headers", &host];
    ctl_ok(cluster, &[&headers[..], &["--request", "X-Env: prod", "--response", "Server:"]].concat());
    ctl_ok(
        cluster,
        &[&headers[..], &["--response", "X-Frame-Options: DENY", "--response", "Server:"]].concat(),
    );
    let redirect = ["resource", "redirect", &host];
    let to = ["https://new.example.org/docs", "--path", "/old", "--status", "308", "--keep-path"];
    ctl_ok(cluster, &[&redirect[..], &to].concat());
    expect_page(cluster, &https, &host, "/", &["web\nget / http", "x-env: prod\r\n"]).await;
    for node in &cluster.nodes {
        let page = https.get(node.https(), &host, "/", TIMEOUT).await.expect("a response");
        assert_eq!(page.header("x-frame-options"), Some("DENY"));
        assert_eq!(page.header("server"), None);
        let page = https.get(node.https(), &host, "/old/a?b=c", TIMEOUT).await.expect("a response");
        assert_eq!(page.status, 308);
        assert_eq!(page.header("location"), Some("https://new.example.org/docs/a?b=c"));
    }
    let why = pangolinctl(cluster, 2, &["why", &host, "--verbose"]).stdout;
    assert!(
        why.contains("requests for /old/* are redirected to https://new.example.org/docs (308)"),
        "{why}"
    );
    assert!(why.contains("requests get the header fields x-env"), "{why}");
    let shown = ctl(cluster, &["resource", "show", &host]).stdout;
    assert!(
        shown.contains("x-env: prod") && shown.contains("/old/* to https://new.example.org/docs"),
        "{shown}"
    );
    let refused = ctl(cluster, &[&headers[..], &["--request", "Host: a"]].concat());
    assert!(!refused.success && refused.stderr.contains("the edge itself"), "{refused:?}");

    ctl_ok(cluster, &[&redirect[..], &["--path", "/old", "--remove"]].concat());
    expect_page(cluster, &https, &host, "/old/a", &["web\nget /old/a http"]).await;

    ctl_ok(cluster, &[&headers[..], &["--response", "Content-Type: text/plain"]].concat());
    ctl_ok(cluster, &["resource", "update", &host, "--compression", "true"]);
    assert!(ctl(cluster, &["export"]).stdout.contains("compression: true"));
    let refused = ctl(cluster, &["port", "open", "tls", "--resource", &host, "--public"]);
    assert!(!refused.success && refused.stderr.contains("compression can't apply"), "{refused:?}");
    // The backend returns the request, so a long field makes the response large enough.
    let long = format!("x-long: {}", "a".repeat(2000));
    for (node, coding) in cluster.nodes.iter().zip(["zstd", "gzip"]) {
        let mut curl = tokio::process::Command::new("curl");
        curl.args(["-sik", "--compressed", "--noproxy", "*", "-H", &long, "-H"]);
        curl.arg(format!("accept-encoding: {coding}")).arg("--connect-to").arg(format!("::{}", node.https()));
        let output = curl.arg(format!("https://{host}/")).output().await.expect("curl");
        let text = String::from_utf8_lossy(&output.stdout);
        let is_decoded = text.contains(&format!("content-encoding: {coding}")) && text.contains(&long);
        assert!(output.status.success() && is_decoded, "{coding}: {output:?}");
    }
}

#[tokio::test]
async fn paths_lead_to_their_own_targets() {
    let cluster = &shared("paths").await;
    let _site = cluster.publish_site("routing-paths", Some(1)).await;
    let https = cluster.https_client().await.expect("the authority");
    let host = cluster.host("routing-app");
    let web = echo("web").await.port().to_string();
    let api = echo("api").await.port().to_string();
    ctl_ok(cluster, &["resource", "create", &host, "--public"]);
    let create = |port: &str, more: &[&str]| {
        let target =
            ["target", "create", "--resource", &host, "--site", "routing-paths", "--ip", "127.0.0.1"];
        ctl(cluster, &[&target[..], &["--port", port], more].concat())
    };
    assert!(create(&web, &[]).success);
    let more = ["--path", "/api/", "--rewrite-path", "/", "--host-header", "backend.internal:81"];
    let created = create(&api, &more);
    assert!(created.success, "{created:?}");

    let rewritten =
        ["api\nget /users?a=1 http", "host: backend.internal:81\r\n", "x-forwarded-prefix: /api\r\n"];
    expect_page(cluster, &https, &host, "/api/users?a=1", &rewritten).await;
    expect_page(cluster, &https, &host, "/apis", &["web\nget /apis http", &format!("host: {host}")]).await;

    let why = pangolinctl(cluster, 1, &["why", &host, "--verbose"]).stdout;
    assert!(why.contains("requests for /api/* go to target"), "{why}");
    assert!(why.contains("without /api, with the Host header backend.internal:81"), "{why}");

    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let resources: pangolin_wire::ResourceList = client.get("/org/paths/resources").await.expect("resources");
    let resource = resources.resources.iter().find(|known| known.full_domain.as_str() == host);
    let path = format!("/resource/{}/targets", resource.expect("the resource").resource_id);
    let targets: TargetList = client.get(&path).await.expect("targets");
    let Target { target_id, path, .. } = targets.targets.last().expect("a target").clone();
    assert_eq!(path.as_deref(), Some("/api"));

    let id = target_id.to_string();
    for (option, expected) in [("--restore-prefix=false", "/docs/"), ("--restore-prefix", "/api/docs/")] {
        ctl_ok(cluster, &["target", "update", &id, option]);
        for node in &cluster.nodes {
            let page = https.get(node.https(), &host, "/api/docs", TIMEOUT).await.expect("a response");
            assert_eq!(page.header("location"), Some(expected), "at {}", node.name);
        }
    }
    let shown = ctl(cluster, &["target", "show", &id]).stdout;
    assert!(shown.lines().any(|line| line.starts_with("restore prefix") && line.ends_with("yes")), "{shown}");
    let refused = create(&api, &["--path", "/b", "--restore-prefix"]);
    assert!(!refused.success && refused.stderr.contains("rewrites its path"), "{refused:?}");

    // Settings that are not named stay.
    ctl_ok(cluster, &["target", "update", &id, "--path-match", "exact", "--host-header", ""]);
    expect_page(cluster, &https, &host, "/api/users", &["web\nget /api/users http"]).await;
    expect_page(cluster, &https, &host, "/api", &["api\nget / http", &format!("host: {host}")]).await;
    for (words, reason) in [
        (["--path", "/a?b"], "without ? and #"),
        (["--host-header", "a b"], "invalid Host header"),
        (["--tls-server-name", "*.example.org"], "without *"),
    ] {
        let refused = ctl(cluster, &[&["target", "update", &id][..], &words].concat());
        assert!(!refused.success && refused.stderr.contains(reason), "{refused:?}");
    }
}

#[tokio::test]
async fn a_hidden_resource_answers_crawlers_itself() {
    let cluster = &shared("robots").await;
    let _site = cluster.publish_site("routing-robots", Some(1)).await;
    let https = cluster.https_client().await.expect("the authority");
    let host = cluster.host("routing-hidden");
    let to = echo("web").await.to_string();
    ctl_ok(cluster, &["publish", &host, "--site", "routing-robots", "--to", &to, "--public", "--no-wait"]);
    expect_page(cluster, &https, &host, "/robots.txt", &["get /robots.txt"]).await;
    let get =
        async |path| https.get(cluster.nodes[0].https(), &host, path, TIMEOUT).await.expect("a response");
    assert_eq!(get("/").await.header("x-robots-tag"), None);

    ctl_ok(
        cluster,
        &["access", "set", &host, "--rule", "10 deny path /robots.txt", "--rule", "20 deny path /a"],
    );
    ctl_ok(cluster, &["resource", "update", &host, "--hide-from-search"]);
    expect_page(cluster, &https, &host, "/robots.txt", &["User-agent: *\nDisallow: /\n"]).await;
    for (path, status) in [("/", 200), ("/a", 403)] {
        let page = get(path).await;
        assert!(page.status == status && page.header("x-robots-tag") == Some("noindex"), "{path}");
    }
    assert!(ctl(cluster, &["export"]).stdout.contains("hide_from_search: true"));
}
