//! Invalid, slow and greedy clients.

use std::time::{Duration, Instant};

use pangolin_core::model::record::Method;
use pangolin_edge::Limits;
use pangolin_test_support::limit_at_night;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::lab::{CONTROL, Lab, Target, TargetProtocol, connect, empty, in_time, wait_until};

const HOST: &str = "app.test.example";

#[tokio::test]
async fn ambiguous_framing_never_creates_two_requests() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let hidden = "GET /hidden HTTP/1.1\r\nHost: app.test.example\r\n\r\n";
    // (header fields and body, whether a target can get the request, with chunked framing only)
    for (rest, passes) in [
        (format!("Content-Length: 6\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n{hidden}"), true),
        (format!("Transfer-Encoding: chunked\r\nContent-Length: 60\r\n\r\n0\r\n\r\n{hidden}"), true),
        (format!("Content-Length: 0\r\nContent-Length: 60\r\n\r\n{hidden}"), false),
        (format!("Content-Length: +60\r\n\r\n{hidden}"), false),
        (format!("Content-Length: 0, 60\r\n\r\n{hidden}"), false),
        (format!("Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n{hidden}"), false),
        (format!("Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n{hidden}"), false),
        (format!("Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n{hidden}"), false),
        (format!("Transfer-Encoding: chunked\r\n\r\n-1\r\n\r\n{hidden}"), false),
        (format!(" X-Folded: 1\r\nContent-Length: 0\r\n\r\n{hidden}"), false),
    ] {
        let request = format!("POST /first HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n{rest}");
        let before = target.hits();
        let text = lab.raw(HOST, request.as_bytes()).await;
        assert!(!text.contains("hidden"), "{rest:?} was answered {text}");
        let passed = text.starts_with("HTTP/1.1 200");
        assert_eq!(passed, passes, "{rest:?} was answered {text}");
        assert!(target.hits() <= before + 1, "{rest:?}");
        if passed {
            assert!(!text.contains("content-length: 6"), "{text}");
            assert!(text.contains("body 0\n"), "{text}");
        }
    }
}

#[tokio::test]
async fn requests_with_an_invalid_host_are_rejected() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    for (request, status) in [
        ("GET / HTTP/1.1\r\n\r\n".to_owned(), 400),
        (format!("GET / HTTP/1.1\r\nHost: {HOST}\r\nHost: {HOST}\r\n\r\n"), 400),
        (format!("GET http://other.test.example/ HTTP/1.1\r\nHost: {HOST}\r\n\r\n"), 400),
        (format!("GET / HTTP/1.1\r\nHost: {HOST}/../x\r\n\r\n"), 400),
        (format!("CONNECT {HOST}:443 HTTP/1.1\r\nHost: {HOST}:443\r\n\r\n"), 405),
        (format!("GET http://{HOST}/absolute HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n"), 200),
    ] {
        let closing = request.replacen("\r\n", "\r\nConnection: close\r\n", 1);
        let text = lab.raw(HOST, closing.as_bytes()).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {status}")), "{request:?} was answered {text}");
        assert!(status != 200 || text.contains("GET /absolute\n"), "{text}");
    }
    assert_eq!(target.hits(), 1);
}

#[tokio::test]
async fn upgrades_to_h2c_are_not_forwarded() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let request = format!(
        "GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: upgrade, http2-settings, close\r\nUpgrade: h2c\r\n\
         HTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\r\n\r\n"
    );
    let text = lab.raw(HOST, request.as_bytes()).await;
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    assert!(!text.contains("upgrade:") && !text.contains("http2-settings:"), "{text}");
}

#[tokio::test]
async fn header_sections_above_the_limits_are_rejected() {
    let lab = Lab::start();
    let large = format!("GET / HTTP/1.1\r\nhost: {CONTROL}\r\nx: {}\r\n\r\n", "a".repeat(100_000));
    let many = format!("GET / HTTP/1.1\r\nhost: {CONTROL}\r\n{}\r\n", "x: 1\r\n".repeat(257));
    for request in [large, many] {
        let text = lab.raw(CONTROL, request.as_bytes()).await;
        assert!(text.starts_with("HTTP/1.1 431"), "{text}");
    }
    let mut client = lab.http2(CONTROL).await;
    let mut request = client.request("GET", "/", empty());
    for n in 0..257 {
        let name = http::HeaderName::from_bytes(format!("x-{n}").as_bytes()).expect("a name");
        request.headers_mut().insert(name, "1".parse().expect("a value"));
    }
    assert_eq!(client.ask(request).await.status, 431);
    let mut request = client.request("GET", "/", empty());
    request.headers_mut().insert("x", "a".repeat(140_000).parse().expect("a value"));
    let refused = client.try_ask(request).await;
    assert!(refused.as_ref().map_or(true, |answer| answer.status == 431), "{refused:?}");
}

fn short_timeouts() -> Limits {
    Limits {
        handshake_timeout: Duration::from_millis(300),
        header_timeout: Duration::from_millis(300),
        idle_timeout: Duration::from_millis(600),
        ..Limits::default()
    }
}

/// Waits until the edge closes the connection.
async fn wait_until_closed(mut stream: impl AsyncReadExt + Unpin) {
    let mut rest = Vec::new();
    let limit = limit_at_night(Duration::from_secs(20));
    let _ = tokio::time::timeout(limit, stream.read_to_end(&mut rest)).await.expect("in time");
}

#[tokio::test]
async fn slow_clients_are_disconnected() {
    let lab = Lab::with(short_timeouts());
    // The client sends no ClientHello.
    let stream = TcpStream::connect(lab.https).await.expect("a connection");
    wait_until_closed(stream).await;
    // The client sends a header section byte by byte and never finishes it.
    for secure in [true, false] {
        let outcome = if secure {
            let stream = connect(lab.https, CONTROL, &[b"http/1.1"]).await.expect("a handshake");
            in_time(send_slowly(stream)).await
        } else {
            in_time(send_slowly(TcpStream::connect(lab.http).await.expect("a connection"))).await
        };
        assert!(outcome, "the edge kept reading");
    }
    // The client sends nothing after the handshake.
    for protocol in [&b"http/1.1"[..], b"h2"] {
        let start = Instant::now();
        let stream = connect(lab.https, CONTROL, &[protocol]).await.expect("a handshake");
        wait_until_closed(stream).await;
        let after = start.elapsed();
        assert!(after > Duration::from_millis(400), "{after:?}");
    }
    wait_until("all connections are closed", || lab.edge.counters().active_connections == 0).await;
}

/// Sends a header section that never ends. Returns whether the edge closed the connection.
async fn send_slowly(mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin) -> bool {
    if stream.write_all(b"GET / HTTP/1.1\r\nx: ").await.is_err() {
        return true;
    }
    let mut buffer = [0; 1024];
    for _ in 0..100 {
        if stream.write_all(b"a").await.is_err() || stream.flush().await.is_err() {
            return true;
        }
        let read = tokio::time::timeout(Duration::from_millis(50), stream.read(&mut buffer)).await;
        if matches!(read, Ok(Ok(0) | Err(_))) {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn requests_can_take_longer_than_the_idle_timeout() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::with(Limits { idle_timeout: Duration::from_secs(1), ..Limits::default() });
    lab.publish_local(HOST, Method::Http, 1, &target);
    let mut client = lab.http1(HOST).await;
    let go = std::sync::Arc::clone(&target.go);
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(2500)).await;
        go.notify_one();
    });
    assert_eq!(client.get("/wait").await.text(), "t1");
}

#[tokio::test]
async fn missing_request_bodies_time_out() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::with(Limits { request_timeout: Duration::from_millis(200), ..Limits::default() });
    lab.publish_local(HOST, Method::Http, 1, &target);
    for method in ["POST", "PUT"] {
        let request = format!("{method} / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 10\r\n\r\nabc");
        let text = lab.raw(HOST, request.as_bytes()).await;
        assert!(text.starts_with("HTTP/1.1 408"), "{text}");
    }
    assert_eq!(target.hits(), 0);
    assert_eq!(lab.edge.counters().upstream_errors, 0);
    assert_eq!(lab.edge.counters().retries, 0);
}

#[tokio::test]
async fn random_bytes_on_both_ports_do_no_harm() {
    let lab = Lab::start();
    let mut garbage: Vec<Vec<u8>> = vec![
        vec![0; 100],
        vec![0xff; 70_000],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        b"\x16\x03\x01\xff\xff\x01".to_vec(),
        b"GET /\r\n\r\n".to_vec(),
        b"SSH-2.0-client\r\n".to_vec(),
    ];
    garbage.extend((0..20_u8).map(|n| (0..200).map(|i| n.wrapping_mul(31).wrapping_add(i)).collect()));
    for bytes in garbage {
        for address in [lab.https, lab.http] {
            let mut stream = TcpStream::connect(address).await.expect("a connection");
            let _ = stream.write_all(&bytes).await;
            let _ = stream.shutdown().await;
            let mut answer = Vec::new();
            let _ = in_time(stream.read_to_end(&mut answer)).await;
        }
    }
    // The same within TLS.
    for protocol in [&b"http/1.1"[..], b"h2"] {
        let mut stream = connect(lab.https, CONTROL, &[protocol]).await.expect("a handshake");
        let _ = stream.write_all(&[0xfe; 5000]).await;
        let _ = wait_until_closed(stream).await;
    }
    assert_eq!(lab.get(CONTROL, "/").await.status, 200);
    wait_until("all connections are closed", || lab.edge.counters().active_connections <= 1).await;
}
