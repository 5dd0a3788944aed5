//! Routing by path, and changes of requests and responses.

use std::sync::Arc;

use pangolin_core::{
    ResourceId, SiteId, TargetId,
    model::{
        Key, Settings as _, TargetSpec,
        record::Method,
        routing::{ClientSource, HeaderField, HeaderFields, PathMatch, PathRule, Redirect, TrustedProxies},
    },
    plan::Route,
};
use pangolin_edge::Via;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::lab::{Lab, Target, TargetProtocol, client_config, connect, empty, in_time, name};

const HOST: &str = "app.test.example";

fn routing(path: &str, rewrite: Option<&str>, host: Option<&str>) -> TargetSpec {
    let mut spec = TargetSpec {
        path: Some(path.to_owned()),
        rewrite_path: rewrite.map(str::to_owned),
        host_header: host.map(str::to_owned),
        ..TargetSpec::new(ResourceId(1), SiteId(1), "10.0.0.5".to_owned(), 80)
    };
    spec.prepare(&Key::Target(TargetId(1)), None).expect("valid");
    spec
}

/// Moves targets of the published host to routes for the paths in their settings.
fn route(lab: &mut Lab, settings: Vec<(u64, TargetSpec)>) {
    let route = lab.plan.routes.get_mut(&name(HOST)).expect("published");
    for (id, settings) in settings {
        let at = route.targets.iter().position(|target| target.id == TargetId(id)).expect("a target");
        let of_path = Route {
            resource: route.resource,
            targets: vec![route.targets.remove(at)],
            settings: [(TargetId(id), settings.clone().into())].into(),
            ..Route::default()
        };
        let rule: PathRule = settings.rule().expect("a path");
        route.paths.push((rule, of_path));
    }
    route.paths.sort_by_key(|(rule, _)| rule.rank());
    lab.apply();
}

#[tokio::test]
async fn the_most_specific_path_selects_the_target_and_is_rewritten() {
    let targets = [
        Target::start("web", TargetProtocol::Http1).await,
        Target::start("api", TargetProtocol::Http1).await,
        Target::start("v2", TargetProtocol::H2c).await,
    ];
    let mut lab = Lab::start();
    let paths = targets.each_ref().map(|target| [(Via::Local, target.address)]);
    lab.publish(HOST, Method::Http, 1, &paths.each_ref().map(|path| &path[..]));
    let planned = &mut lab.plan.routes.get_mut(&name(HOST)).expect("published").targets;
    planned[2].method = Method::H2c;
    let settings = vec![
        (2, routing("/api", Some("/"), Some("backend.internal:8080"))),
        (3, routing("/api/v2", Some("/new"), Some("second.internal"))),
    ];
    route(&mut lab, settings);
    for (path, target, received) in [
        ("/", "web", "/"),
        ("/apis?x=1", "web", "/apis?x=1"),
        ("/api/users?x=%2e", "api", "/users?x=%2e"),
        ("/api", "api", "/"),
        ("/%61pi/a%2fb", "api", "/a%2Fb"),
        ("/api/../secret", "web", "/secret"),
        ("/api/%2e%2e/secret", "web", "/secret"),
        ("/api/v2/users", "v2", "http://second.internal/new/users"),
    ] {
        let answer = lab.get(HOST, path).await;
        let mut lines = answer.text().lines();
        assert_eq!((lines.next(), lines.next()), (Some(target), Some(&*format!("GET {received}"))), "{path}");
    }
    let text = lab.get(HOST, "/api/users").await.text().to_owned();
    for field in
        ["host: backend.internal:8080", "x-forwarded-host: app.test.example", "x-forwarded-prefix: /api"]
    {
        assert!(text.lines().any(|line| line == field), "{field}: {text}");
    }
    let text = lab.get(HOST, "/").await.text().to_owned();
    assert!(text.contains("host: app.test.example") && !text.contains("x-forwarded-prefix"), "{text}");
}

#[tokio::test]
async fn a_path_without_a_target_is_not_found() {
    let target = Target::start("api", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    route(&mut lab, vec![(1, routing("/api", None, None))]);
    assert_eq!(lab.get(HOST, "/api/x").await.status, 200);
    let page = lab.get(HOST, "/other").await;
    assert_eq!(page.status, 404);
    assert!(page.text().contains("Nothing is published at this path"), "{}", page.text());
}

#[tokio::test]
async fn header_fields_are_set_and_removed_in_both_directions() {
    let target = Target::start("web", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let field = |name, value| HeaderField::new(name, value).expect("valid");
    lab.plan.routes.get_mut(&name(HOST)).expect("published").headers = HeaderFields {
        request: vec![field("X-Env", "prod"), field("User-Agent", "")],
        response: vec![field("X-Frame-Options", "DENY"), field("X-Target", "")],
    };
    lab.apply();
    let mut client = lab.http1(HOST).await;
    let mut request = client.request("GET", "/", empty());
    for (name, value) in [("x-env", "test"), ("user-agent", "curl")] {
        request.headers_mut().insert(name, value.parse().expect("a value"));
    }
    let answer = client.ask(request).await;
    let text = answer.text();
    assert!(text.contains("x-env: prod\n") && !text.contains("x-env: test"), "{text}");
    assert!(!text.contains("user-agent"), "{text}");
    assert_eq!(answer.header("x-frame-options"), "DENY");
    assert!(!answer.headers.contains_key("x-target"));
}

#[tokio::test]
async fn redirects_only_replace_targets_of_the_same_path() {
    let target = Target::start("api", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    route(&mut lab, vec![(1, routing("/api", None, None))]);
    let planned = lab.plan.routes.get_mut(&name(HOST)).expect("published");
    let redirect = Redirect { to: "https://new.example/".to_owned(), status: 308, keep_path: true };
    let all = PathRule::new(PathMatch::Prefix, "/").expect("a path");
    planned.paths.push((all, Route { redirect: Some(redirect), ..Route::default() }));
    lab.apply();
    assert_eq!(lab.get(HOST, "/api/x").await.status, 200);
    let answer = lab.get(HOST, "/docs/a?b=c").await;
    assert_eq!((answer.status.as_u16(), answer.header("location")), (308, "https://new.example/docs/a?b=c"));
}

#[tokio::test]
async fn only_trusted_proxies_can_set_the_client_address() {
    let target = Target::start("web", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let forwarded = async |lab: &Lab| {
        let mut client = lab.http1(HOST).await;
        let mut request = client.request("GET", "/", empty());
        let value = "198.51.100.1, 192.0.2.1".parse().expect("a value");
        request.headers_mut().insert("x-forwarded-for", value);
        client.ask(request).await.text().to_owned()
    };
    assert!(forwarded(&lab).await.contains("x-forwarded-for: 127.0.0.1\n"));
    lab.plan.proxies =
        TrustedProxies(vec![("127.0.0.0/8".parse().expect("a network"), ClientSource::XForwardedFor)]);
    lab.apply();
    let text = forwarded(&lab).await;
    assert!(
        text.contains("x-forwarded-for: 192.0.2.1\n") && text.contains("x-real-ip: 192.0.2.1\n"),
        "{text}"
    );
}

#[tokio::test]
async fn proxy_protocol_headers_before_tls_set_the_client_address() {
    let target = Target::start("web", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    lab.plan.proxies =
        TrustedProxies(vec![("127.0.0.1/32".parse().expect("a network"), ClientSource::ProxyProtocol)]);
    lab.apply();
    let mut stream = TcpStream::connect(lab.https).await.expect("connected");
    stream.write_all(b"PROXY TCP4 192.0.2.1 198.51.100.1 1000 443\r\n").await.expect("written");
    let server = rustls::pki_types::ServerName::try_from(HOST).expect("a name");
    let config = Arc::new(client_config(&[b"http/1.1"]));
    let mut stream =
        in_time(tokio_rustls::TlsConnector::from(config).connect(server, stream)).await.expect("TLS");
    let request = format!("GET / HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("written");
    let mut text = Vec::new();
    let _ = in_time(stream.read_to_end(&mut text)).await;
    let text = String::from_utf8_lossy(&text);
    assert!(text.contains("x-forwarded-for: 192.0.2.1\n"), "{text}");
    assert!(connect(lab.https, HOST, &[b"http/1.1"]).await.is_err(), "a header is required");
}
