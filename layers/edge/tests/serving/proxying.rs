//! Forwarding of requests and responses.

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use pangolin_core::{
    TargetId,
    model::{observation::TargetHealth, record::Method},
};
use pangolin_edge::{BodyError, Via};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_tungstenite::tungstenite::Message;

use crate::lab::{CONTROL, Lab, Target, TargetProtocol, connect, empty, full, in_time};

const HOST: &str = "app.test.example";

#[tokio::test]
async fn requests_arrive_with_clean_header_fields_over_both_versions() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        let mut request = client.request("POST", "/path?query=1", full("abc"));
        for (field, value) in [
            ("x-forwarded-for", "6.6.6.6"),
            ("x-real-ip", "6.6.6.6"),
            ("x-forwarded-port", "6666"),
            ("remote-user", "admin"),
            ("remote_user", "admin"),
            ("x-mine", "1"),
        ] {
            request.headers_mut().insert(field, value.parse().expect("a value"));
        }
        let answer = client.ask(request).await;
        assert_eq!(answer.status, 200);
        let text = answer.text();
        for line in [
            "t1\nPOST /path?query=1\n",
            "\nhost: app.test.example\n",
            "\nx-forwarded-for: 127.0.0.1\n",
            "\nx-real-ip: 127.0.0.1\n",
            "\nx-forwarded-proto: https\n",
            "\nx-forwarded-host: app.test.example\n",
            "\nx-forwarded-port: 443\n",
            "\nx-mine: 1\n",
            "\nbody 3\n",
        ] {
            assert!(text.contains(line), "{line:?} is not in {text}");
        }
        assert!(!text.contains("6.6.6.6") && !text.contains("admin"), "{text}");
        assert!(text.contains(&format!("\nx-request-id: {}\n", answer.header("x-request-id"))));
        assert_eq!(answer.header("x-pangolin-node"), "n1");
        assert!(!answer.headers.contains_key("keep-alive"));
    }
    assert_eq!(lab.edge.counters().paths[&(pangolin_core::SiteId(1), Via::Local)], 2);
}

#[tokio::test]
async fn header_sections_of_browsers_are_not_too_large() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    for (mut client, cookies) in [(lab.http1(HOST).await, 20), (lab.http2(HOST).await, 400)] {
        let mut request = client.request("GET", "/", empty());
        for n in 0..200 {
            let name = http::HeaderName::from_bytes(format!("x-{n}").as_bytes()).expect("a name");
            request.headers_mut().insert(name, "1".parse().expect("a value"));
        }
        let mut expected = Vec::new();
        for n in 0..cookies {
            let cookie = format!("app{n}={}", "c".repeat(56_000 / cookies));
            request.headers_mut().append("cookie", cookie.parse().expect("a value"));
            expected.push(cookie);
        }
        let answer = client.ask(request).await;
        assert_eq!(answer.status, 200);
        let fields: Vec<_> = answer.text().lines().filter(|line| line.starts_with("cookie:")).collect();
        assert_eq!(fields, [format!("cookie: {}", expected.join("; "))]);
        assert_eq!(answer.text().lines().filter(|line| line.ends_with(": 1")).count(), 200);
    }
}

#[tokio::test]
async fn connections_to_targets_are_reused() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let mut client = lab.http1(HOST).await;
    for _ in 0..20 {
        assert_eq!(client.get("/").await.status, 200);
    }
    assert_eq!(target.hits(), 20);
    assert_eq!(lab.dialer.dials.load(std::sync::atomic::Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_clients_share_the_connections_to_a_target() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let h2c = Target::start("t2", TargetProtocol::H2c).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    lab.publish_local("h2c.test.example", Method::H2c, 2, &h2c);
    for (host, most) in [(HOST, 24), ("h2c.test.example", 1)] {
        lab.dialer.dials.store(0, std::sync::atomic::Ordering::Relaxed);
        let mut clients = tokio::task::JoinSet::new();
        for _ in 0..16 {
            let mut client = lab.http1(host).await;
            clients.spawn(async move {
                for n in 0..40 {
                    let method = if n % 4 == 0 { "POST" } else { "GET" };
                    let request = client.request(method, "/", full("abc"));
                    assert_eq!(client.ask(request).await.status, 200);
                }
            });
        }
        while let Some(done) = clients.join_next().await {
            done.expect("no failed request");
        }
        let dials = lab.dialer.dials.load(std::sync::atomic::Ordering::Relaxed);
        assert!(dials <= most, "{dials} connections to {host}");
    }
    assert_eq!(lab.edge.counters().by_class, [0, 2 * 16 * 40, 0, 0, 0]);
}

#[tokio::test]
async fn large_bodies_stream_in_both_directions() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let h2c = Target::start("t2", TargetProtocol::H2c).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    lab.publish_local("h2c.test.example", Method::H2c, 2, &h2c);
    const CHUNKS: usize = 256;
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await, lab.http2("h2c.test.example").await] {
        let chunk = Bytes::from(vec![7; 64 * 1024]);
        let frames = (0..CHUNKS).map(move |_| Ok::<_, BodyError>(Frame::data(chunk.clone())));
        let body = StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync();
        let request = client.request("POST", "/echo", body);
        let mut body = client.send(request).await.expect("a response").into_body();
        let mut length = 0;
        while let Some(frame) = in_time(body.frame()).await {
            length += frame.expect("a frame").data_ref().map_or(0, Bytes::len);
        }
        assert_eq!(length, CHUNKS * 64 * 1024);
    }
}

#[tokio::test]
async fn responses_can_begin_before_the_request_has_ended() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let mut client = lab.http2(HOST).await;
    let (sender, receiver) = tokio::sync::mpsc::channel::<Result<Frame<Bytes>, BodyError>>(1);
    let body = StreamBody::new(futures_util::stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|frame| (frame, receiver))
    }));
    let request = client.request("POST", "/echo", body.boxed_unsync());
    let mut body = client.send(request).await.expect("a response").into_body();
    for word in ["one", "two"] {
        sender.send(Ok(Frame::data(Bytes::from(word)))).await.expect("sent");
        let frame = in_time(body.frame()).await.expect("a frame").expect("a frame");
        assert_eq!(frame.into_data().expect("data"), word);
    }
    drop(sender);
    let rest = in_time(body.collect()).await.expect("the end").to_bytes();
    assert!(rest.is_empty(), "{rest:?}");
}

#[tokio::test]
async fn trailers_are_forwarded_from_h2c_and_http_1() {
    let h2c = Target::start("t1", TargetProtocol::H2c).await;
    let http = Target::start("t2", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local("h2c.test.example", Method::H2c, 1, &h2c);
    lab.publish_local("http.test.example", Method::Http, 2, &http);
    for host in ["h2c.test.example", "http.test.example"] {
        let mut client = lab.http2(host).await;
        let mut request = client.request("POST", "/trailers", full("x"));
        request.headers_mut().insert("te", "trailers".parse().expect("a value"));
        request.headers_mut().insert("content-type", "application/grpc".parse().expect("a value"));
        let answer = client.ask(request).await;
        assert_eq!(answer.text(), "data", "{host}");
        assert_eq!(answer.trailers.expect("trailers")["grpc-status"], "0", "{host}");
    }
}

#[tokio::test]
async fn tls_targets_can_have_any_certificate() {
    let target = Target::start("t1", TargetProtocol::Tls).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Https, 1, &target);
    let answer = lab.get(HOST, "/").await;
    assert_eq!((answer.status.as_u16(), answer.header("x-target")), (200, "t1"));
}

#[tokio::test]
async fn tls_targets_can_have_an_unreadable_certificate() {
    // For example X.509 version 1, which rustls can't parse.
    let tls = crate::lab::unreadable_certificate();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = tls.accept(stream).await else { continue };
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        }
    });
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Https, 1, &[&[(Via::Local, address)]]);
    assert_eq!(lab.get(HOST, "/").await.text(), "ok");
}

#[tokio::test]
async fn error_pages_name_old_tls_versions() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 4096]).await;
            // A ServerHello of TLS 1.0 with AES-128-CBC.
            let hello = [&[22, 3, 1, 0, 42, 2, 0, 0, 38, 3, 1][..], &[7; 32], &[0, 0, 47, 0]].concat();
            let _ = stream.write_all(&hello).await;
            let _ = stream.read(&mut [0; 4096]).await;
        }
    });
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Https, 1, &[&[(Via::Local, address)]]);
    let answer = lab.get(HOST, "/").await;
    assert_eq!(answer.status, 502);
    let reason = "the target supports only TLS 1.0; TLS 1.2 or later is required";
    assert!(answer.text().contains(reason), "{}", answer.text());
    let problem = lab.edge.target_state(TargetId(1)).and_then(|state| state.problem).expect("a problem");
    assert_eq!((problem.status, problem.reason.as_str()), (Some(502), reason));
}

#[tokio::test]
async fn error_pages_name_the_part_that_failed() {
    let mut lab = Lab::start();
    let free = TcpStream::connect(lab.https).await.expect("connected").local_addr().expect("an address");
    let cuts = lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, free)]]);
    let answer = lab.get(HOST, "/").await;
    assert_eq!(answer.status, 502);
    assert!(answer.text().contains("does not accept connections"), "{}", answer.text());
    let problem = lab.edge.target_state(TargetId(1)).and_then(|state| state.problem).expect("a problem");
    assert!(problem.reason.contains("refused"), "{problem:?}");
    cuts[0][0].cancel();
    let answer = lab.get(HOST, "/").await;
    assert_eq!(answer.status, 503);
    assert!(!answer.text().contains("is not connected"), "{}", answer.text());
    lab.publish(HOST, Method::Http, 1, &[&[]]);
    let answer = lab.get(HOST, "/").await;
    assert_eq!(answer.status, 503);
    assert!(answer.text().contains("is not connected"), "{}", answer.text());
    let target = Target::start("t1", TargetProtocol::Http1).await;
    lab.publish_local(HOST, Method::Http, 1, &target);
    assert_eq!(lab.get(HOST, "/").await.status, 200);
    assert_eq!(lab.edge.target_state(TargetId(1)).expect("known").problem, None);
}

#[tokio::test]
async fn websockets_are_forwarded() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let stream = connect(lab.https, HOST, &[b"http/1.1"]).await.expect("a handshake");
    let (mut socket, response) =
        in_time(Box::pin(tokio_tungstenite::client_async(format!("wss://{HOST}/socket"), stream)))
            .await
            .expect("a socket");
    assert_eq!(response.headers()["x-pangolin-node"], "n1");
    for text in ["one", "two"] {
        socket.send(Message::text(text)).await.expect("sent");
        assert_eq!(in_time(socket.next()).await.expect("a message").expect("a message"), Message::text(text));
    }
    // A new plan does not affect it.
    lab.apply();
    socket.send(Message::text("three")).await.expect("sent");
    assert_eq!(in_time(socket.next()).await.expect("a message").expect("a message"), Message::text("three"));
    assert_eq!(lab.edge.counters().active_connections, 1);
    // It does not delay the shutdown either.
    lab.shutdown.cancel();
    in_time(async { while socket.next().await.is_some_and(|message| message.is_ok()) {} }).await;
}

#[tokio::test]
async fn the_control_host_is_served_and_responds_to_pings() {
    let lab = Lab::start();
    for mut client in [lab.http1(CONTROL).await, lab.http2(CONTROL).await] {
        let mut request = client.request("GET", "/api", empty());
        request.headers_mut().insert("x-forwarded-for", "6.6.6.6".parse().expect("a value"));
        let answer = client.ask(request).await;
        assert_eq!(answer.text(), format!("local /api Some({CONTROL:?}) 127.0.0.1 false"));
        assert_eq!(client.get("/ping").await.text(), "pong\n");
    }
}

#[tokio::test]
async fn unknown_hosts_and_missing_targets_get_error_pages() {
    let mut lab = Lab::start();
    lab.publish("empty.test.example", Method::Http, 1, &[]);
    for (host, status, text) in [
        ("nothing.test.example", 404, "Nothing is published here"),
        ("empty.test.example", 503, "No service"),
    ] {
        let answer = lab.get(host, "/").await;
        assert_eq!(answer.status, status);
        assert!(answer.text().contains(text), "{}", answer.text());
        assert!(answer.text().contains(answer.header("x-request-id")));
        assert_eq!(answer.header("x-pangolin-node"), "n1");
    }
}

#[tokio::test]
async fn plain_http_redirects_and_responds_to_pings() {
    let lab = Lab::start();
    let ask = async |request: String| {
        let mut stream = TcpStream::connect(lab.http).await.expect("a connection");
        stream.write_all(request.as_bytes()).await.expect("written");
        let mut text = String::new();
        in_time(stream.read_to_string(&mut text)).await.expect("an answer");
        text
    };
    let text = ask(format!("GET /x?y HTTP/1.1\r\nhost: {HOST}:80\r\nconnection: close\r\n\r\n")).await;
    assert!(text.starts_with("HTTP/1.1 308"), "{text}");
    assert!(text.contains(&format!("Location: https://{HOST}:{}/x?y\r\n", lab.https.port())), "{text}");
    assert!(text.contains("X-Pangolin-Node: n1\r\n"), "{text}");
    for (request, status, part) in [
        (
            format!("GET / HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n", lab.http),
            200,
            "This node is running",
        ),
        ("GET / HTTP/1.0\r\n\r\n".to_owned(), 200, "This node is running"),
        (
            "GET / HTTP/1.1\r\nhost: n1.other.example\r\nconnection: close\r\n\r\n".to_owned(),
            404,
            "Nothing is published",
        ),
    ] {
        let text = ask(request).await;
        assert!(text.contains(&format!(" {status} ")) && text.contains(part), "{text}");
    }
    let text = ask("GET /ping HTTP/1.1\r\nhost: anything\r\nconnection: close\r\n\r\n".into()).await;
    assert!(text.starts_with("HTTP/1.1 200") && text.ends_with("pong\n"), "{text}");
}

#[tokio::test]
async fn targets_take_turns_and_healthy_ones_are_preferred() {
    let one = Target::start("t1", TargetProtocol::Http1).await;
    let two = Target::start("t2", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, one.address)], &[(Via::Local, two.address)]]);
    let mut client = lab.http1(HOST).await;
    let mut rounds = async |n: usize| {
        for _ in 0..n {
            assert_eq!(client.get("/").await.status, 200);
        }
        let hits = (one.hits(), two.hits());
        one.hits.store(0, std::sync::atomic::Ordering::Relaxed);
        two.hits.store(0, std::sync::atomic::Ordering::Relaxed);
        hits
    };
    assert_eq!(rounds(6).await, (3, 3));
    lab.edge.set_target_health([(TargetId(2), TargetHealth::Healthy)].into());
    assert_eq!(rounds(4).await, (0, 4));
    lab.edge.set_target_health([(TargetId(2), TargetHealth::Unhealthy)].into());
    assert_eq!(rounds(4).await, (4, 0));
    let both = [(TargetId(1), TargetHealth::Unhealthy), (TargetId(2), TargetHealth::Unhealthy)];
    lab.edge.set_target_health(both.into());
    assert_eq!(rounds(4).await, (2, 2));
}

#[tokio::test]
async fn a_websocket_is_logged_with_its_bytes_when_it_ends() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let stream = connect(lab.https, HOST, &[b"http/1.1"]).await.expect("a handshake");
    let opening = tokio_tungstenite::client_async(format!("wss://{HOST}/socket?key=1"), stream);
    let (mut socket, response) = in_time(Box::pin(opening)).await.expect("a socket");
    socket.send(Message::text("one")).await.expect("sent");
    in_time(socket.next()).await.expect("a message").expect("a message");
    drop(socket);
    let entry = in_time(lab.edge.requests().receive()).await.remove(0).entry;
    assert_eq!(response.headers()["x-request-id"], entry.id.to_string());
    assert_eq!((entry.protocol.name(), &*entry.path, entry.status), ("websocket", "/socket", Some(101)));
    // Each frame has a header of 2 bytes, and that of the client also a mask of 4.
    assert_eq!((entry.bytes_in, entry.bytes_out), (9, 5));
}
