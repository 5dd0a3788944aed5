//! HTTP/3: requests, their end, limits, and where the edge offers it.

use std::{net::UdpSocket, sync::Arc, time::Duration};

use bytes::Bytes;
use h3::error::Code;
use pangolin_core::{
    ResourceId, TargetId,
    model::{
        record::Method,
        routing::{ClientSource, TrustedProxies},
        traffic::{PortKind, PortRules},
    },
};
use pangolin_edge::{Limits, Via};

use crate::{
    access::{HOST, settings},
    http3_client::{Fields, Http3Client, Stream, dial, next_data, receive, reset_code},
    lab::{CONTROL, Lab, Target, TargetProtocol, client_config, in_time, name, wait_until},
    open_requests::{Echo, access},
    ports,
};

async fn lab(limits: Limits) -> (Lab, Target, Http3Client) {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::with_http3(limits).await;
    lab.publish_local(HOST, Method::Http, 1, &target);
    let client = lab.http3(HOST).await.expect("a handshake");
    (lab, target, client)
}

/// Opens a request whose body the target sends back.
async fn echo(client: &mut Http3Client, fields: Fields<'_>) -> Stream {
    let mut stream = client.begin("POST", "/echo", fields).await.expect("a stream");
    stream.send_data(Bytes::from("x")).await.expect("sent");
    assert_eq!(in_time(stream.recv_response()).await.expect("a response").status(), 200);
    assert_eq!(next_data(&mut stream).await.expect("data"), Some(Bytes::from("x")));
    stream
}

#[tokio::test]
async fn requests_reach_targets_and_the_control_host() {
    let (mut lab, _target, mut client) = lab(Limits::default()).await;
    let fields = [("cookie", "a=1"), ("cookie", "b=2"), ("x-forwarded-for", "192.0.2.1")];
    let page = client.ask(("GET", "/a?b"), &fields, &[]).await.expect("a response");
    for line in ["GET /a?b\n", "cookie: a=1; b=2\n", "x-forwarded-for: 127.0.0.1\n", "body 0\n"] {
        assert!(page.text().contains(line), "{page:?}");
    }
    assert_eq!((page.header("x-pangolin-node"), page.header("keep-alive")), ("n1", ""));

    let large = vec![7; 1_500_000];
    for fields in [&[("content-length", "3000000")][..], &[]] {
        let page = client.ask(("POST", "/"), fields, &[&large, b"", &large]).await.expect("a response");
        assert!(page.text().ends_with("body 3000000\n"), "{page:?}");
    }

    let bytes = [b"x".as_slice(); 100];
    let page = client.ask(("POST", "/"), &[("content-length", "100")], &bytes).await.expect("a response");
    assert!(page.text().ends_with("body 100\n"), "{page:?}");

    let grpc = Target::start("grpc", TargetProtocol::H2c).await;
    lab.publish_local("grpc.test.example", Method::H2c, 2, &grpc);
    client.host = "grpc.test.example".into();
    let page = client.get("/trailers").await;
    assert_eq!(page.trailers.expect("trailers")["grpc-status"], "0");

    client.host = CONTROL.into();
    let page = client.get("/x").await;
    assert!(page.text().starts_with("local /x") && page.header("date").ends_with(" GMT"), "{page:?}");
    let head = client.ask(("HEAD", "/x"), &[], &[]).await.expect("a response");
    assert_eq!((head.text(), head.header("content-length")), ("", &*page.body.len().to_string()));
    client.host = "own.example".into();
    assert_eq!(client.get("/").await.status, 421);
    assert_eq!(lab.edge.counters().http3_requests, 8);
}

#[tokio::test]
async fn a_client_that_acknowledges_packets_is_noted() {
    let (lab, _target, mut client) = lab(Limits::default()).await;
    assert_eq!(client.get("/").await.status, 200);
    let is_noted = || lab.edge.http3_acknowledgements().take().iter().any(|one| one.peer.is_loopback());
    wait_until("the acknowledgements are noted", is_noted).await;
}

#[tokio::test]
async fn malformed_requests_do_not_reach_a_target() {
    let (_lab, target, mut client) = lab(Limits::default()).await;
    for length in ["0", "3", "5"] {
        let page = client.ask(("POST", "/"), &[("content-length", length)], &[b"four"]).await;
        assert_eq!(page.expect("a response").status, 408, "{length}");
    }
    let two_lengths = [("content-length", "4"), ("content-length", "5")];
    for fields in [&two_lengths[..], &[("transfer-encoding", "chunked")], &[("connection", "close")]] {
        let result = client.ask(("POST", "/"), fields, &[b"four"]).await;
        assert_eq!(reset_code(&result), Some(Code::H3_MESSAGE_ERROR), "{fields:?}");
    }
    // The start of a header section with one gigabyte.
    let (mut request, mut response) = client.quic.open_bi().await.expect("a stream");
    request.write_all(b"\x01\xbf\xff\xff\xff").await.expect("sent");
    assert!(in_time(response.received_reset()).await.expect("a reset").is_some());
    assert_eq!(target.hits(), 0);
    assert_eq!(client.get("/").await.status, 200);
}

#[tokio::test]
async fn access_is_checked_and_its_withdrawal_resets_only_the_affected_stream() {
    let (mut lab, target, mut client) = lab(Limits::default()).await;
    lab.plan = crate::access::lab(settings()).await.0.plan.clone();
    lab.apply();
    assert_eq!((client.get("/").await.status.as_u16(), target.hits()), (401, 0));
    let mut with_pin = echo(&mut client, &[("cookie", "__Host-pangolin_visit=pin.4")]).await;
    let mut with_basic = echo(&mut client, &[("authorization", "Basic YW5uOmNvcnJlY3Q=")]).await;
    Arc::make_mut(&mut access(&mut lab).settings).pin = None;
    lab.apply();
    assert_eq!(reset_code(&next_data(&mut with_pin).await), Some(Code::H3_INTERNAL_ERROR));
    with_basic.send_data(Bytes::from("y")).await.expect("sent");
    assert_eq!(next_data(&mut with_basic).await.expect("data"), Some(Bytes::from("y")));
}

#[tokio::test]
async fn each_side_learns_that_the_other_has_ended_a_request() {
    let (mut lab, target, mut client) = lab(Limits::default()).await;
    let mut waiting = client.begin("GET", "/wait", &[]).await.expect("a stream");
    waiting.finish().await.expect("sent");
    wait_until("the request has reached the target", || target.hits() == 1).await;
    drop(waiting);
    let running = || lab.edge.target_state(TargetId(1)).expect("a target").running;
    wait_until("the request to the target has ended", || running() == 0).await;

    let paths = lab.publish(HOST, Method::Http, 2, &[&[(Via::Local, target.address)]]);
    let mut stream = echo(&mut client, &[]).await;
    paths[0][0].cancel();
    assert_eq!(reset_code(&next_data(&mut stream).await), Some(Code::H3_INTERNAL_ERROR));
}

#[tokio::test]
async fn only_completed_handshakes_count_for_the_limit_of_connections() {
    let (lab, _target, mut first) = lab(Limits { connections_per_address: 2, ..Limits::default() }).await;
    // An idle connection would make room.
    let _first_request = echo(&mut first, &[]).await;
    // These clients never get a response, as if their address were forged.
    let relay = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let at = relay.local_addr().expect("an address");
    let tls = Arc::new(client_config(&[b"h3"]));
    let stalled: Vec<_> = (0..80).map(|_| dial(at, HOST, &tls)).collect();
    in_time(async {
        let mut datagram = [0; 2000];
        loop {
            let (length, from) = relay.recv_from(&mut datagram).await.expect("a datagram");
            if from != lab.https {
                relay.send_to(&datagram[..length], lab.https).await.expect("sent");
            } else if datagram[0] & 0xb0 == 0xb0 {
                // A Retry packet (RFC 9000 §17.2.5).
                break;
            }
        }
    })
    .await;
    let mut second = lab.http3(HOST).await.expect("a handshake");
    let _second_request = echo(&mut second, &[]).await;
    assert_eq!(lab.edge.counters().active_connections, 2);
    if let Some(third) = lab.http3(HOST).await {
        assert_ne!(in_time(third.quic.closed()).await, quinn::ConnectionError::TimedOut);
    }
    assert_ne!(lab.edge.counters().refused_connections, 0);
    drop(stalled);
}

#[tokio::test]
async fn a_client_can_change_its_port_but_not_its_address() {
    let (_lab, target, mut client) = lab(Limits::default()).await;
    for _ in 0..2 {
        assert_eq!(client.get("/").await.status, 200);
        client.endpoint.rebind(UdpSocket::bind("127.0.0.1:0").expect("a socket")).expect("another port");
    }
    assert_eq!(client.get("/").await.status, 200);
    client.endpoint.rebind(UdpSocket::bind("127.0.0.2:0").expect("a socket")).expect("another address");
    assert!(client.ask(("GET", "/"), &[], &[]).await.is_err());
    assert_eq!(target.hits(), 3);
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let lab = Lab::with_http3(Limits { idle_timeout: Duration::from_millis(500), ..Limits::default() }).await;
    let (_endpoint, connecting) = dial(lab.https, CONTROL, &Arc::new(client_config(&[b"h3"])));
    let end = in_time(in_time(connecting).await.expect("a handshake").closed()).await;
    assert!(matches!(end, quinn::ConnectionError::ApplicationClosed(_)), "{end}");
}

#[tokio::test]
async fn a_shutdown_waits_for_open_requests_and_accepts_no_others() {
    let (mut lab, target, mut client) = lab(Limits::default()).await;
    let mut waiting = client.begin("GET", "/wait", &[]).await.expect("a stream");
    waiting.finish().await.expect("sent");
    wait_until("the request has reached the target", || target.hits() == 1).await;
    lab.shutdown.cancel();
    wait_until("the edge stops", || !lab.edge.counters().has_http3).await;
    assert!(lab.http3(HOST).await.is_none());
    assert!(client.ask(("GET", "/"), &[], &[]).await.is_err());
    target.go.notify_one();
    assert_eq!(receive(&mut waiting).await.expect("a response").text(), "t1");
    in_time(&mut lab.task).await.expect("no panic").expect("no error");
}

#[tokio::test]
async fn a_name_with_the_port_tls_has_no_http_route() {
    let (mut lab, target, mut http3) = lab(Limits::default()).await;
    lab.publish_local(ports::HOST, Method::Http, 2, &target);
    let mut http1 = lab.http1(HOST).await;
    let mut http2 = lab.http2(HOST).await;
    for host in [&mut http1.host, &mut http2.host, &mut http3.host] {
        *host = ports::HOST.into();
    }
    let mut of_neighbour =
        async || [http1.get("/").await, http2.get("/").await, http3.get("/").await].map(|page| page.status);
    assert_eq!(of_neighbour().await, [200; 3]);
    let mut older = lab.http1(ports::HOST).await;
    let mut streaming = lab.http2(ports::HOST).await;
    let stream = Echo::open(&mut streaming, ("accept", "*/*")).await;

    let allow = vec!["192.0.2.0/24".parse().expect("a network")];
    let rules = PortRules { allow, ..PortRules::usual(PortKind::Tls) };
    ports::plan(&mut lab, 9, PortKind::Tls, rules, &[target.address]);
    lab.apply();
    let hits = target.hits();
    assert_eq!(of_neighbour().await, [421; 3]);
    assert_eq!(older.get("/").await.status, 421);
    stream.wait_for_failure("the port tls was opened").await;
    assert_eq!(target.hits(), hits);

    // A wildcard with the port does not affect names with their own route.
    lab.plan.ports[0].host = name("*.test.example");
    lab.apply();
    assert_eq!(of_neighbour().await, [200; 3]);
}

#[tokio::test]
async fn handshakes_fail_for_what_needs_tcp() {
    let (mut lab, target, _client) = lab(Limits::default()).await;
    // The port of the field `Host`.
    assert_eq!(lab.get(HOST, "/").await.header("alt-svc"), "h3=\":443\"; ma=3600");
    assert_eq!(lab.http2(CONTROL).await.get("/").await.header("alt-svc"), "h3=\":443\"; ma=3600");

    ports::plan(&mut lab, 9, PortKind::Tls, PortRules::usual(PortKind::Tls), &[target.address]);
    lab.publish_local("traefik.test.example", Method::Http, 2, &target);
    lab.plan.middlewares.insert(ResourceId(2), vec!["auth@file".into()]);
    lab.apply();
    for name in [ports::HOST, "traefik.test.example", "unknown.example", "127.0.0.1"] {
        assert!(lab.http3(name).await.is_none(), "{name}");
    }
    assert!(lab.http3(HOST).await.is_some());

    let network = "127.0.0.0/8".parse().expect("a network");
    lab.plan.proxies = TrustedProxies(vec![(network, ClientSource::XForwardedFor)]);
    lab.apply();
    assert!(lab.http3(HOST).await.is_none());
    let page = lab.get(HOST, "/").await;
    assert_eq!((page.status.as_u16(), page.header("alt-svc")), (200, ""));
}

#[tokio::test]
async fn a_published_udp_port_replaces_http3_until_it_is_closed() {
    let (mut lab, _target, client) = lab(Limits::default()).await;
    let kind = PortKind::Udp(lab.https.port());
    assert_eq!(lab.edge.check_ports(&[kind], true), []);
    ports::plan(&mut lab, 9, kind, PortRules::usual(kind), &[ports::start_udp_target("udp").await]);
    lab.apply();
    assert_ne!(in_time(client.quic.closed()).await, quinn::ConnectionError::TimedOut);
    drop(client);
    wait_until("HTTP/3 is off", || !lab.edge.counters().has_http3).await;
    wait_until("the port is open", || lab.edge.port_problems().borrow().is_empty()).await;
    assert_eq!(lab.get(HOST, "/").await.header("alt-svc"), "");

    lab.plan.ports.clear();
    lab.apply();
    wait_until("HTTP/3 is back", || lab.edge.counters().has_http3).await;
    assert_eq!(lab.http3(HOST).await.expect("a handshake").get("/").await.status, 200);
}
