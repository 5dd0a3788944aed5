//! The limits of connections and requests: idle connections make room, and sessions stay.

use std::{any::Any, time::Duration};

use futures_util::future::join_all;
use pangolin_core::model::record::Method;
use pangolin_edge::Limits;
use pangolin_host::refusals::{self, Limit};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};
use tokio_rustls::client::TlsStream;

use crate::lab::{CONTROL, Lab, Target, TargetProtocol, connect, empty, in_time, wait_until};

const HOST: &str = "app.test.example";
const WEBSOCKET: &str = "GET / HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: websocket\r\n";
const EVENT_STREAM: &str = "POST /echo HTTP/1.1\r\nTransfer-Encoding: chunked\r\n";
const UPLOAD: &str = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n";
const HANGING: &str = "GET /wait HTTP/1.1\r\n";
const PAGE: &str = "GET / HTTP/1.1\r\n";

type Tls = TlsStream<TcpStream>;

async fn lab(limits: Limits) -> (Lab, Target) {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::with_http3(limits).await;
    lab.publish_local(HOST, Method::Http, 1, &target);
    (lab, target)
}

/// Sends the beginning of a request on a new connection. None if the edge refuses the connection.
async fn begin(lab: &Lab, head: &str) -> Option<Tls> {
    let mut stream = connect(lab.https, HOST, &[b"http/1.1"]).await.ok()?;
    let body = if head.contains("chunked") { "1\r\nx\r\n" } else { "" };
    stream.write_all(format!("{head}Host: {HOST}\r\n\r\n{body}").as_bytes()).await.ok()?;
    Some(stream)
}

/// Reads the header section of a response, and returns its status.
async fn read_status(stream: &mut Tls) -> u16 {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(in_time(stream.read_u8()).await.expect("a response"));
    }
    String::from_utf8_lossy(&head[9..12]).parse().expect("a status")
}

async fn open(lab: &Lab, head: &str, status: u16) -> Tls {
    let mut stream = begin(lab, head).await.expect("a connection");
    assert_eq!(read_status(&mut stream).await, status, "{head}");
    stream
}

async fn wait_until_page_is_served(lab: &Lab) {
    in_time(async {
        loop {
            if let Some(mut stream) = begin(lab, PAGE).await
                && read_status(&mut stream).await == 200
            {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
}

async fn assert_echoes(websocket: &mut Tls) {
    // A text frame whose mask is zero (RFC 6455 §5.2).
    websocket.write_all(b"\x81\x81\0\0\0\0x").await.expect("written");
    let mut echo = [0; 3];
    in_time(websocket.read_exact(&mut echo)).await.expect("the WebSocket is open");
    assert_eq!(&echo, b"\x81\x01x");
}

fn is_reported(limit: Limit, value: u64) -> bool {
    refusals::recent().iter().any(|reached| reached.name == limit.name() && reached.value == Some(value))
}

#[derive(Clone, Copy, Debug)]
enum IdleClient {
    WithoutHandshake,
    WithoutRequest,
    PlainHttp,
    Http1,
    Http2,
    Http3,
}

impl IdleClient {
    async fn connect(self, lab: &Lab) -> Box<dyn Any> {
        match self {
            Self::WithoutHandshake => Box::new(TcpStream::connect(lab.https).await.expect("a connection")),
            Self::WithoutRequest => Box::new(connect(lab.https, HOST, &[]).await.expect("a handshake")),
            Self::PlainHttp => Box::new(TcpStream::connect(lab.http).await.expect("a connection")),
            Self::Http1 => Box::new(open(lab, PAGE, 200).await),
            Self::Http2 => {
                let mut client = lab.http2(HOST).await;
                assert_eq!(client.get("/").await.status, 200);
                Box::new(client)
            }
            Self::Http3 => {
                let mut client = lab.http3(HOST).await.expect("a handshake");
                assert_eq!(client.get("/").await.status, 200);
                Box::new(client)
            }
        }
    }
}

#[tokio::test]
async fn each_kind_of_idle_connection_makes_room_and_an_older_websocket_stays() {
    use IdleClient::*;
    // Without a limit, all these connections would outlast the test.
    let long = Duration::from_secs(3600);
    let limits = Limits { handshake_timeout: long, idle_timeout: long, ..Limits::default() };
    let cases =
        [WithoutHandshake, WithoutRequest, PlainHttp, Http1, Http2, Http3].into_iter().flat_map(|kind| {
            [
                Limits { connections: 2, ..limits.clone() },
                Limits { connections_per_address: 2, ..limits.clone() },
            ]
            .map(|limits| (kind, limits))
        });
    join_all(cases.map(async |(kind, limits)| {
        let (lab, _target) = lab(limits).await;
        let open_connections = || lab.edge.counters().active_connections;
        let mut websocket = open(&lab, WEBSOCKET, 101).await;
        let _idle = kind.connect(&lab).await;
        wait_until("both are counted", || open_connections() == 2).await;
        wait_until_page_is_served(&lab).await;
        wait_until(&format!("{kind:?} is closed"), || open_connections() == 1).await;
        assert_eq!(lab.edge.counters().replaced_connections, 1, "{kind:?}");
        assert_echoes(&mut websocket).await;
    }))
    .await;
}

#[tokio::test]
async fn a_connection_that_makes_room_delivers_its_last_response() {
    // It fits into the buffers of the kernel, so the request ends although the client does not read.
    const LENGTH: usize = 50_000;
    let mut lab = Lab::with(Limits { connections: 1, ..Limits::default() });
    let address = crate::lab::raw_target(false, |_| {
        (
            format!("HTTP/1.1 200 OK\r\nContent-Length: {LENGTH}\r\n\r\n{}", "x".repeat(LENGTH)).into_bytes(),
            true,
        )
    })
    .await;
    let target = Target::start("t1", TargetProtocol::Http1).await;
    lab.publish_local(HOST, Method::Http, 1, &target);
    lab.dialer.set(1, &[(pangolin_edge::Via::Local, address)]);
    let mut paused = open(&lab, PAGE, 200).await;
    wait_until_page_is_served(&lab).await;
    let mut body = Vec::new();
    in_time(paused.read_to_end(&mut body)).await.expect("an orderly end");
    assert_eq!(body.len(), LENGTH);
}

#[tokio::test]
async fn the_control_host_has_a_reserve_while_all_connections_are_in_use() {
    for (limits, limit) in [
        (Limits { connections: 3, ..Limits::default() }, Limit::Connections),
        (Limits { connections_per_address: 3, ..Limits::default() }, Limit::ConnectionsPerAddress),
    ] {
        let (lab, target) = lab(limits).await;
        let mut websocket = open(&lab, WEBSOCKET, 101).await;
        let _events = open(&lab, EVENT_STREAM, 200).await;
        let _waiting = begin(&lab, HANGING).await;
        wait_until("the request waits", || target.hits() == 3).await;

        assert!(begin(&lab, PAGE).await.is_none());
        wait_until("it is counted", || lab.edge.counters().refused_connections == 1).await;
        assert!(is_reported(limit, 3));
        let mut dashboard = lab.http2(CONTROL).await;
        assert_eq!(dashboard.get("/").await.status, 200);
        dashboard.host = HOST.into();
        let reused = dashboard.request("GET", "/", empty());
        assert_eq!(dashboard.ask(reused).await.status, 421, "the reserve is not for applications");

        assert_echoes(&mut websocket).await;
        drop(websocket);
        wait_until_page_is_served(&lab).await;
    }
}

#[tokio::test]
async fn sessions_do_not_use_up_the_limit_for_requests() {
    let (lab, target) =
        lab(Limits { requests_per_target: 2, sessions_per_target: 9, ..Limits::default() }).await;
    let mut sessions = Vec::new();
    for _ in 0..3 {
        sessions.push(open(&lab, WEBSOCKET, 101).await);
        sessions.push(open(&lab, EVENT_STREAM, 200).await);
    }
    for count in 7..=8 {
        sessions.push(begin(&lab, UPLOAD).await.expect("a connection"));
        wait_until("the upload has begun", || target.hits() == count).await;
    }
    wait_until_page_is_served(&lab).await;
    // Both uploads count as sessions before the next WebSocket is refused.
    in_time(async {
        while let Some(mut stream) = begin(&lab, WEBSOCKET).await
            && read_status(&mut stream).await == 101
        {
            sessions.push(stream);
        }
    })
    .await;
    assert_eq!(sessions.len(), 9);
    assert!(is_reported(Limit::SessionsPerTarget, 9));

    let before = target.hits();
    let mut waiting = Vec::new();
    for count in 1..=2 {
        waiting.push(begin(&lab, HANGING).await);
        wait_until("the request waits", || target.hits() == before + count).await;
    }
    open(&lab, PAGE, 503).await;
    assert!(is_reported(Limit::RequestsPerTarget, 2));
    assert_echoes(&mut sessions[0]).await;
}
