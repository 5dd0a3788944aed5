//! Copies of static files: visitors get the same as without them, and fewer bytes cross the tunnel.

mod comparison;
mod nginx;

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use pangolin_core::{
    NodeId, SiteId,
    model::{record::Method, routing::HeaderField},
    plan::LocalSite,
};
use pangolin_edge::{BodyError, Limits, Via};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::{
    access::{self, HOST, ask},
    lab::{FullResponse, Lab, empty, in_time, name, raw_target, wait_until},
};

const TAG: &str = "etag: \"1\"\r\n";
const CONFIRMATION: &str = "HTTP/1.1 304 Not Modified\r\netag: \"1\"\r\n\r\n";

/// Returns the value of a field in the header section of a request, or nothing.
fn field<'a>(head: &'a str, name: &str) -> &'a str {
    let value = |line: &'a str| line.split_once(": ").filter(|(found, _)| found.eq_ignore_ascii_case(name));
    head.lines().find_map(value).map_or("", |(_, value)| value)
}

/// Returns all that a visitor can see of a response, apart from the fields that differ each time.
fn visible(response: &FullResponse) -> (u16, HeaderMap, &Bytes, &Option<HeaderMap>) {
    let mut fields = response.headers.clone();
    for name in ["date", "x-request-id"] {
        assert!(fields.remove(name).is_some(), "{name} in {response:?}");
    }
    (response.status.as_u16(), fields, &response.body, &response.trailers)
}

/// Returns a 200 with a style.
fn file(fields: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/css\r\ncontent-length: {}\r\n{fields}\r\n{body}",
        body.len()
    )
}

/// A target with one response for requests with `If-None-Match`, and one for all others.
struct FileTarget {
    address: SocketAddr,
    conditions: Arc<Mutex<Vec<bool>>>,
}

impl FileTarget {
    async fn start(plain: String, conditional: &str) -> Self {
        let conditions = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&conditions);
        let conditional = conditional.to_owned();
        let address = raw_target(false, move |head| {
            let has_condition = !field(head, "if-none-match").is_empty();
            seen.lock().push(has_condition);
            let response = if has_condition { &conditional } else { &plain };
            (response.clone().into_bytes(), !response.contains("connection: close"))
        });
        Self { address: address.await, conditions }
    }

    /// Returns whether each request since the last call had a condition.
    fn take_conditions(&self) -> Vec<bool> {
        std::mem::take(&mut self.conditions.lock())
    }
}

async fn publish(lab: &mut Lab, plain: String, conditional: &str) -> FileTarget {
    let target = FileTarget::start(plain, conditional).await;
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, target.address)]]);
    target
}

#[tokio::test]
async fn a_confirmed_copy_is_sent_over_each_version_and_logged_as_a_200() {
    let mut lab = Lab::with_http3(Limits::default()).await;
    let text: String = (0..30_000).map(|line| format!("line {line}\n")).collect();
    let target = publish(&mut lab, file(TAG, &text), CONFIRMATION).await;
    let requests = lab.edge.requests();
    let first = lab.get(HOST, "/a.css").await;
    assert!(first.text() == text);
    let later = [
        lab.get(HOST, "/a.css").await,
        lab.http2(HOST).await.get("/a.css").await,
        lab.http3(HOST).await.expect("a handshake").get("/a.css").await,
    ];
    for response in &later {
        assert!(visible(response) == visible(&first), "{:?}", response.headers);
    }
    assert_eq!(target.take_conditions(), [false, true, true, true]);
    let length = text.len() as u64;
    let copies = lab.edge.counters().copies;
    assert_eq!((copies.responses, copies.sent_bytes), (3, 3 * length));
    assert!((length..2 * length).contains(&copies.held_bytes), "{copies:?}");
    let mut entries = Vec::new();
    while entries.len() < 4 {
        entries.extend(in_time(requests.receive()).await.into_iter().map(|finished| finished.entry));
    }
    for entry in entries {
        assert_eq!((entry.status, entry.bytes_out, entry.reason), (Some(200), length, None));
    }
}

#[tokio::test]
async fn a_visitor_without_a_condition_never_gets_the_answer_to_one() {
    for (conditional, expected) in [
        ("HTTP/1.1 304 Not Modified\r\n\r\n".to_owned(), &[false, true, false, false][..]),
        ("HTTP/1.1 304 Not Modified\r\netag: \"2\"\r\n\r\n".to_owned(), &[false, true, false, false]),
        ("HTTP/1.1 412 Failed\r\ncontent-length: 2\r\n\r\nno".to_owned(), &[false, true, false, false]),
        ("HTTP/1.1 500 Error\r\ncontent-length: 0\r\n\r\n".to_owned(), &[false, true, false, false]),
        (file(TAG, "a"), &[false, true, false]),
    ] {
        let mut lab = Lab::start();
        let target = publish(&mut lab, file(TAG, "a"), &conditional).await;
        for _ in 0..3 {
            let response = lab.get(HOST, "/a.css").await;
            assert_eq!((response.status.as_u16(), response.text()), (200, "a"), "{conditional}");
        }
        assert_eq!(target.take_conditions(), expected, "{conditional}");
    }
}

#[tokio::test]
async fn a_hard_reload_or_a_write_drops_the_copies_of_all_variants() {
    let mut lab = Lab::start();
    let target = publish(&mut lab, file(TAG, "a"), CONFIRMATION).await;
    let mut client = lab.http2(HOST).await;
    for (method, fields) in
        [("GET", &[("cache-control", "no-cache"), ("accept-encoding", "br")][..]), ("PUT", &[])]
    {
        client.get("/a.css").await;
        assert!(lab.edge.counters().copies.held_bytes > 0);
        ask(&mut client, method, "/a.css", fields).await;
        assert_eq!(target.take_conditions(), [false, false], "{method}");
        wait_until("the memory is free", || lab.edge.counters().copies.held_bytes == 0).await;
    }
}

#[tokio::test]
async fn an_incomplete_body_or_one_with_trailers_is_not_stored() {
    for rest in [
        "content-length: 2\r\n\r\na",
        "transfer-encoding: chunked\r\n\r\n1\r\na\r\n",
        "transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\nx-trace: ann\r\n\r\n",
        "\r\nuntil the connection ends",
    ] {
        let mut lab = Lab::start();
        let response =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: text/css\r\n{TAG}{rest}");
        let target = publish(&mut lab, response, CONFIRMATION).await;
        for _ in 0..2 {
            let mut client = lab.http2(HOST).await;
            let _ = client.try_ask(client.request("GET", "/a.css", empty())).await;
        }
        assert_eq!(target.take_conditions(), [false, false], "{rest}");
        wait_until("the memory is free", || lab.edge.counters().copies.held_bytes == 0).await;
    }
}

/// Starts an HTTP/2 target whose bodies have no announced length. The path selects how they end.
async fn http2_target() -> SocketAddr {
    let respond = async |request: http::Request<hyper::body::Incoming>| {
        let response = http::Response::builder().header("etag", "\"1\"");
        if request.headers().contains_key("if-none-match") {
            return response.status(304).body(empty());
        }
        let mut frames: Vec<Result<_, BodyError>> = vec![Ok(Frame::data(Bytes::from("a")))];
        match request.uri().path() {
            "/trailers" => {
                frames.push(Ok(Frame::trailers(HeaderMap::from_iter([(http::header::AGE, 1.into())]))))
            }
            "/broken" => frames.push(Err("broken".into())),
            _ => {}
        }
        // The pauses let the beginning of a response leave before its stream is reset.
        let frames = futures_util::StreamExt::then(futures_util::stream::iter(frames), async |frame| {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            frame
        });
        response.header("content-type", "image/png").body(StreamBody::new(frames).boxed_unsync())
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    address
}

#[tokio::test]
async fn only_a_complete_body_of_an_http2_target_is_stored() {
    let mut lab = Lab::start();
    lab.publish(HOST, Method::H2c, 1, &[&[(Via::Local, http2_target().await)]]);
    let mut client = lab.http2(HOST).await;
    let first = client.get("/complete").await;
    assert_eq!(visible(&client.get("/complete").await), visible(&first));
    for _ in 0..2 {
        assert!(client.get("/trailers").await.trailers.is_some());
        let broken = client.try_ask(client.request("GET", "/broken", empty())).await;
        assert!(!broken.is_ok_and(|response| response.status == 200));
    }
    assert_eq!(lab.edge.counters().copies.responses, 1);
}

#[tokio::test]
async fn a_retry_uses_only_the_copy_of_its_own_target() {
    let mut lab = Lab::start();
    let first = FileTarget::start(file(TAG, "first"), "connection: close").await;
    let second = FileTarget::start(file(TAG, "second"), CONFIRMATION).await;
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, first.address)], &[]]);
    assert_eq!(lab.get(HOST, "/a.css").await.text(), "first");
    lab.dialer.set(2, &[(Via::Relay(NodeId(2)), second.address)]);
    // The first target now breaks at each request, because all of them have a condition.
    for _ in 0..4 {
        assert_eq!(lab.get(HOST, "/a.css").await.text(), "second");
    }
    assert!(first.take_conditions().contains(&true));
    assert_eq!(second.take_conditions(), [false, true, true, true]);
}

#[tokio::test]
async fn a_copy_goes_with_its_route() {
    let mut lab = Lab::start();
    let target = publish(&mut lab, file(TAG, "a"), CONFIRMATION).await;
    lab.get(HOST, "/a.css").await;
    lab.publish("other.test.example", Method::Http, 2, &[&[(Via::Local, target.address)]]);
    lab.get(HOST, "/a.css").await;
    lab.get("other.test.example", "/a.css").await;
    let rule = HeaderField { name: "accept-language".into(), value: "de".into() };
    lab.plan.routes.get_mut(&name(HOST)).expect("a route").headers.request = vec![rule];
    lab.apply();
    lab.get(HOST, "/a.css").await;
    assert_eq!(target.take_conditions(), [false, true, false, false]);
    lab.plan.routes = Default::default();
    lab.apply();
    wait_until("the memory is free", || lab.edge.counters().copies.held_bytes == 0).await;
}

#[tokio::test]
async fn a_local_site_a_header_rule_or_a_budget_of_0_prevents_copies() {
    let cases: [(usize, fn(&mut Lab)); 3] = [
        (0, |_| {}),
        (1 << 20, |lab| lab.plan.local_sites.insert(SiteId(1), LocalSite::default())),
        (1 << 20, |lab| {
            let rule = HeaderField { name: "if-none-match".into(), value: String::new() };
            lab.plan.routes.get_mut(&name(HOST)).expect("a route").headers.request = vec![rule];
        }),
    ];
    for (copy_budget, change) in cases {
        let mut lab = Lab::with(Limits { copy_budget, ..Limits::default() });
        let target = publish(&mut lab, file(TAG, "a"), CONFIRMATION).await;
        change(&mut lab);
        lab.apply();
        lab.get(HOST, "/a.css").await;
        lab.get(HOST, "/a.css").await;
        assert_eq!(target.take_conditions(), [false, false]);
    }
}

#[tokio::test]
async fn visitors_of_a_protected_application_share_only_public_files() {
    let ann = access::basic("ann:correct");
    let pin = [("cookie", "__Host-pangolin_visit=pin.4")];
    for (directive, is_shared) in [("public", true), ("immutable", false)] {
        let (lab, _) = access::lab(access::settings()).await;
        let fields = format!("{TAG}cache-control: {directive}\r\n");
        let confirmation = format!("HTTP/1.1 304 Not Modified\r\n{fields}\r\n");
        let target = FileTarget::start(file(&fields, "a"), &confirmation).await;
        lab.dialer.set(1, &[(Via::Local, target.address)]);
        let mut client = lab.http2(HOST).await;
        let first = ask(&mut client, "GET", "/a.css", &pin).await;
        let second = ask(&mut client, "GET", "/a.css", &[("authorization", &ann)]).await;
        assert_eq!(visible(&second), visible(&first));
        assert!(second.header("cache-control").starts_with("private"), "{second:?}");
        assert_eq!(client.get("/a.css").await.status, 401);
        assert_eq!(target.take_conditions(), [false, is_shared]);
    }
}

#[tokio::test]
async fn a_connection_that_a_target_has_authenticated_uses_no_copies() {
    let mut lab = Lab::start();
    let target = publish(&mut lab, file(TAG, "a"), CONFIRMATION).await;
    let mut ann = lab.http1(HOST).await;
    ask(&mut ann, "GET", "/", &[("authorization", "NTLM TlRM")]).await;
    ann.get("/a.css").await;
    lab.get(HOST, "/a.css").await;
    ann.get("/a.css").await;
    lab.get(HOST, "/a.css").await;
    assert_eq!(target.take_conditions(), [false, false, false, false, true]);
}
