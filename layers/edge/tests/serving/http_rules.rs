//! Rules of HTTP that hold for each response and target: responses without a body, upgrades, trusted fields.

use std::convert::Infallible;

use futures_util::{SinkExt, StreamExt};
use http::{Request, Response};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use pangolin_core::{
    TargetId,
    model::{record::Method, routing::HeaderField},
};
use pangolin_edge::{TargetCondition, Via};
use tokio::net::TcpListener;
use tokio_tungstenite::{client_async, tungstenite::Message};

use crate::lab::{CONTROL, Lab, Target, TargetProtocol, connect, empty, full, in_time, name};

const HOST: &str = "app.test.example";

#[tokio::test]
async fn head_gets_the_fields_of_get_without_the_body() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    lab.publish("empty.test.example", Method::Http, 2, &[]);
    for (host, path) in [
        ("nothing.test.example", "/"),
        ("empty.test.example", "/"),
        (CONTROL, "/ping"),
        (CONTROL, "/api"),
        (HOST, "/die"),
    ] {
        for mut client in [lab.http1(host).await, lab.http2(host).await] {
            let request = client.request("HEAD", path, empty());
            let head = client.ask(request).await;
            let get = client.get(path).await;
            assert_eq!((head.status, head.text()), (get.status, ""), "{host}{path}");
            assert_eq!(head.header("content-length"), get.body.len().to_string(), "{host}{path}");
        }
    }
}

#[tokio::test]
async fn responses_204_and_304_lose_their_body() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut lab = Lab::start();
    lab.publish(HOST, Method::H2c, 1, &[&[(Via::Local, listener.local_addr().expect("an address"))]]);
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a connection");
        let service = service_fn(async |request: Request<Incoming>| {
            let response = Response::builder().status(&request.uri().path()[1..]).body(full("text"));
            Ok::<_, Infallible>(response.expect("a response"))
        });
        http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
    });
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        let no_content = client.get("/204").await;
        let not_modified = client.get("/304").await;
        assert_eq!((no_content.status.as_u16(), no_content.text()), (204, ""));
        assert_eq!(no_content.header("content-length"), "");
        assert_eq!((not_modified.status.as_u16(), not_modified.text()), (304, ""));
    }
}

#[tokio::test]
async fn websockets_reach_an_h2c_target_over_http_1() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::H2c, 1, &target);
    let stream = connect(lab.https, HOST, &[b"http/1.1"]).await.expect("a handshake");
    let (mut socket, _) =
        in_time(Box::pin(client_async(format!("wss://{HOST}/socket"), stream))).await.expect("a socket");
    socket.send(Message::text("one")).await.expect("sent");
    assert_eq!(in_time(socket.next()).await.expect("a message").expect("a message"), Message::text("one"));
}

#[tokio::test]
async fn a_target_without_http_1_gets_no_websockets_but_stays_available() {
    let target = Target::start("t1", TargetProtocol::H2c).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::H2c, 1, &target);
    let mut client = lab.http1(HOST).await;
    for _ in 0..4 {
        let mut request = client.request("GET", "/socket", empty());
        request.headers_mut().insert("connection", "upgrade".parse().expect("a value"));
        request.headers_mut().insert("upgrade", "websocket".parse().expect("a value"));
        let response = client.ask(request).await;
        assert_eq!(response.status, 502);
        assert!(response.text().contains("WebSockets need HTTP/1.1"), "{}", response.text());
    }
    assert_eq!(lab.edge.target_state(TargetId(1)).expect("a target").condition, TargetCondition::Unknown);
    assert_eq!(client.get("/").await.status, 200);
}

#[tokio::test]
async fn only_operators_can_set_fields_that_replace_the_path_or_the_client() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish_local(HOST, Method::Http, 1, &target);
    let route = lab.plan.routes.get_mut(&name(HOST)).expect("published");
    route.headers.request = vec![HeaderField::new("X-Original-URL", "/app").expect("a field")];
    lab.apply();
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        let mut request = client.request("GET", "/", empty());
        for field in ["x-original-url", "x-rewrite-url", "true-client-ip"] {
            for spelling in [field.to_owned(), field.replace('-', "_")] {
                let spelling: http::HeaderName = spelling.parse().expect("a name");
                request.headers_mut().insert(spelling, "forged".parse().expect("a value"));
            }
        }
        let response = client.ask(request).await;
        assert!(!response.text().contains("forged"), "{}", response.text());
        assert!(response.text().contains("x-original-url: /app\n"), "{}", response.text());
    }
}
