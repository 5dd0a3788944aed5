//! Devices and clients that don't follow the RFCs.

#![expect(clippy::print_stdout, reason = "the comparison is for people to read")]

mod peers;

use std::{net::SocketAddr, sync::atomic::Ordering::Relaxed, time::Duration};

use pangolin_core::model::record::Method;
use pangolin_edge::Via;
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::lab::{Lab, connect, empty, in_time, raw_target};

const HOST: &str = "app.test.example";

fn cases() -> impl Iterator<Item = &'static str> {
    include_str!("cases.txt").lines().filter(|line| line.starts_with(['<', '>']))
}

/// Returns the message of a case, with this text of four bytes as its page.
fn bytes(case: &str, page: &str) -> Vec<u8> {
    let mut text = case.split(" ! ").next().expect("a message").to_owned();
    for (short, long) in [
        ("< OK ", "< HTTP/1.1 200 OK|"),
        ("PAGE", "Content-Length: 4||page"),
        ("CHUNKS", "Transfer-Encoding: chunked||"),
        ("HOST", "Host: app.test.example|Connection: close|"),
        ("|", "\r\n"),
        ("page", page),
    ] {
        text = text.replace(short, long);
    }
    let mut parts = text[2..].split('~');
    let first = parts.next().expect("a part").bytes();
    first
        .chain(parts.flat_map(|part| u8::from_str_radix(&part[..2], 16).into_iter().chain(part[2..].bytes())))
        .collect()
}

/// Responds to `/NUMBER/PAGE` with that case. A target that `keeps_open` does so whenever its response has an end.
async fn start(has_tls: bool, keeps_open: bool) -> (Lab, SocketAddr) {
    let target = raw_target(has_tls, move |head| {
        let words: Vec<_> = head.split([' ', '/']).collect();
        let (number, page) = words[2].parse().map_or((0, "page"), |number| (number, words[3]));
        let case = cases().nth(number).expect("a case");
        let mut response = bytes(case, page);
        if head.contains("/twice") {
            response.extend(bytes("< OK PAGE", "late"));
        }
        (response, keeps_open && (case.contains("PAGE") || case.contains("0||")))
    })
    .await;
    let mut lab = Lab::start();
    lab.publish(HOST, if has_tls { Method::Https } else { Method::Http }, 1, &[&[(Via::Local, target)]]);
    (lab, target)
}

/// Returns whether the last response is the whole page.
fn is_page(response: &str) -> bool {
    let last = response.rsplit_once("\r\n\r\nHTTP/").map_or(response, |(_, last)| last).to_lowercase();
    let Some((head, body)) = last.split_once("\r\n\r\n") else { return false };
    let is_whole =
        body.starts_with("4\r\npage\r\n0\r\n") || (body == "page" && !head.contains("content-length: 5"));
    is_whole && head.split_whitespace().nth(1).is_some_and(|status| status.starts_with("200"))
}

async fn delivers(peer: SocketAddr, request: &[u8]) -> bool {
    let mut stream = TcpStream::connect(peer).await.expect("connected");
    let mut response = Vec::new();
    stream.write_all(request).await.expect("written");
    let _ = in_time(stream.read_to_end(&mut response)).await;
    is_page(&String::from_utf8_lossy(&response))
}

/// With `--nocapture`, this prints what each proxy delivers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_edge_delivers_what_other_proxies_do_unless_there_is_a_reason() {
    let (lab, target) = start(false, false).await;
    let mut wrong = Vec::new();
    let peers = peers::start(target).await;
    for peer in &peers {
        in_time(async {
            while !delivers(peer.address, &bytes("> GET / HTTP/1.1|HOST|", "")).await {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
    assert!(cases().count() >= 60);
    for (number, case) in cases().enumerate() {
        let usual = format!("> GET /{number}/page HTTP/1.1|HOST|");
        let request = bytes(if case.starts_with('>') { case } else { &usual }, "page");
        let mut others = Vec::new();
        for peer in &peers {
            others.extend(delivers(peer.address, &request).await.then_some(peer.program));
        }
        let is_delivered = is_page(&lab.raw(HOST, &request).await);
        println!("{case}: edge {is_delivered}, {others:?}");
        wrong.extend((is_delivered == case.contains(" ! ")).then_some((case, others)));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn the_results_are_the_same_over_http2_from_a_tls_target_and_for_health_checks() {
    let (lab, _) = start(true, false).await;
    let (_, plain) = start(false, false).await;
    for (number, case) in cases().enumerate().filter(|(_, case)| case.starts_with('<')) {
        let mut client = lab.http2(HOST).await;
        let path = format!("/{number}/page");
        let response = client.try_ask(client.request("GET", &path, empty())).await;
        assert_eq!(response.is_ok_and(|response| response.body == "page"), !case.contains(" ! "), "{case}");
        let stream = TcpStream::connect(plain).await.expect("connected");
        let request = http::Request::get(path).body(Default::default());
        let checked = pangolin_http::send_for_head(Box::new(stream), request.expect("a request"), None).await;
        assert!(case.contains(" ! ") || checked.expect(case).status == 200, "{case}");
    }
}

#[tokio::test]
async fn an_untidy_response_ends_its_connection_and_is_no_failure_of_the_target() {
    let (lab, _) = start(false, true).await;
    for (part, field, value) in [
        ("Set-Cookie", "set-cookie", "a= b; Secure"),
        ("X-Frame", "x-frame-options", "SAMEORIGIN"),
        ("5|PAGE", "cache-control", "no-store"),
    ] {
        let number = cases().position(|case| case.contains(part)).expect("a case");
        for _ in 0..4 {
            assert_eq!(lab.get(HOST, &format!("/{number}/page")).await.header(field), value);
        }
        assert_eq!(
            (lab.dialer.dials.swap(0, Relaxed), lab.edge.target_activity(Duration::ZERO).failed.len()),
            (4, 0),
            "{part}"
        );
    }
}

/// Four visitors share the connections. The target sends random cases, and sometimes a second response.
#[tokio::test]
async fn no_response_reaches_another_request() {
    let (lab, _) = start(false, true).await;
    let all: Vec<_> = cases().enumerate().filter(|(_, case)| case.starts_with('<')).collect();
    let visit = async |seed: u64| {
        let mut random = StdRng::seed_from_u64(seed);
        let mut client = lab.http2(HOST).await;
        for round in 0..250 {
            let (number, case) = all.choose(&mut random).filter(|_| round % 2 == 0).unwrap_or(&all[0]);
            let page = format!("{seed}{round:03}");
            let more = ["", "", "", "/twice"].choose(&mut random).expect("one");
            match client.try_ask(client.request("GET", &format!("/{number}/{page}{more}"), empty())).await {
                Ok(response) if response.status == 200 => assert!(
                    response.text().starts_with(&page) || case.starts_with("< page"),
                    "{case}: {response:?}"
                ),
                other => assert!(case.contains(" ! "), "{case}: {other:?}"),
            }
        }
    };
    tokio::join!(visit(1), visit(2), visit(3), visit(4));
    assert!(lab.dialer.dials.load(Relaxed) < 900, "connections were shared");
}

#[tokio::test]
async fn each_query_of_a_connection_is_escaped_and_names_have_capitals() {
    let echo = |head: &str| {
        (format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{head}.", head.len() + 1).into_bytes(), true)
    };
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, raw_target(false, echo).await)]]);
    let mut stream = connect(lab.https, HOST, &[b"http/1.1"]).await.expect("a handshake");
    for (sent, received) in [("a", "a"), ("\"b\"", "%22b%22"), ("<", "%3C")] {
        stream
            .write_all(
                format!("POST /?{sent} HTTP/1.1\r\nhost: {HOST}\r\nsec-websocket-key: a\r\n\r\n").as_bytes(),
            )
            .await
            .expect("written");
        let mut text = String::new();
        while !text.ends_with("\n.") {
            text.push(in_time(stream.read_u8()).await.expect("a response").into());
        }
        for part in [
            "X-Request-Id",
            &format!("/?{received} HTTP/1.1\r\nHost:"),
            "Sec-WebSocket-Key: a",
            "Content-Length: 0",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
