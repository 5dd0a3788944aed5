//! The limits of HTTP/2 targets and clients.

use std::{net::SocketAddr, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use h2::Reason;
use http::{Request, Response};
use pangolin_core::model::record::Method;
use pangolin_edge::Via;
use tokio::net::TcpListener;

use crate::lab::{Lab, Target, TargetProtocol, connect, empty, full, in_time};

const HOST: &str = "app.test.example";

/// Starts a target that allows two streams, and returns the body of each request. The paths have other effects.
async fn start_target() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serve = async |stream| {
        let mut connection =
            h2::server::Builder::new().max_concurrent_streams(2).handshake::<_, Bytes>(stream).await?;
        let mut open = Vec::new();
        let mut has_refused = false;
        while let Some((mut request, mut respond)) = connection.accept().await.transpose()? {
            match request.uri().path() {
                "/open" => open.push(respond.send_response(Response::new(()), false)?),
                "/reset" => respond.send_reset(Reason::INTERNAL_ERROR),
                "/freeze" => std::future::pending().await,
                "/refuse" if !std::mem::replace(&mut has_refused, true) => {
                    respond.send_reset(Reason::REFUSED_STREAM)
                }
                _ => drop(tokio::spawn(async move {
                    let data = request.body_mut().data().await.transpose()?.unwrap_or_default();
                    respond.send_response(Response::new(()), false)?.send_data(data, true)
                })),
            }
        }
        Ok::<_, h2::Error>(())
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    address
}

async fn lab() -> Lab {
    let mut lab = Lab::start();
    lab.publish(HOST, Method::H2c, 1, &[&[(Via::Local, start_target().await)]]);
    lab
}

#[tokio::test]
async fn another_connection_opens_at_the_limit_of_the_target() {
    let lab = lab().await;
    let open = async |_| {
        let mut client = lab.http2(HOST).await;
        client.send(client.request("GET", "/open", empty())).await.expect("a response")
    };
    let _open = futures_util::future::join_all((0..20).map(open)).await;
    assert_eq!((lab.get(HOST, "/").await.status.as_u16(), lab.dialer.dials.load(Relaxed)), (200, 11));
}

#[tokio::test]
async fn only_an_unprocessed_request_is_repeated_and_a_reset_is_a_failure_of_a_target_with_pages() {
    let lab = lab().await;
    let mut client = lab.http2(HOST).await;
    let reset = client.ask(client.request("POST", "/reset", full("order"))).await;
    assert_eq!((reset.status.as_u16(), reset.header("x-pangolin-via")), (502, "local"));
    assert_eq!((lab.edge.counters().retries, lab.edge.target_activity(Duration::ZERO).failed.len()), (0, 0));
    assert_eq!(client.ask(client.request("POST", "/refuse", full("order"))).await.text(), "order");
    assert_eq!(client.ask(client.request("POST", "/reset", full("order"))).await.status, 502);
    assert_eq!((lab.edge.counters().retries, lab.edge.target_activity(Duration::ZERO).failed.len()), (1, 1));
}

#[tokio::test]
#[ignore = "waits for 70 seconds"]
async fn a_connection_that_stops_responding_ends() {
    let lab = lab().await;
    let mut client = lab.http2(HOST).await;
    let open = client.send(client.request("GET", "/open", empty())).await.expect("a response");
    let _ = tokio::time::timeout(Duration::from_secs(1), client.get("/freeze")).await;
    let ended =
        tokio::time::timeout(Duration::from_secs(75), http_body_util::BodyExt::collect(open.into_body()));
    assert!(ended.await.expect("the end").is_err());
}

#[tokio::test]
async fn a_client_can_cancel_all_its_requests_at_once() {
    let lab = lab().await;
    let stream = connect(lab.https, HOST, &[b"h2"]).await.expect("a handshake");
    let (sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    let request = || Request::get(format!("https://{HOST}/")).body(()).expect("a request");
    // The connection does not run yet, so the frames arrive together.
    for _ in 0..800 {
        sender.clone().send_request(request(), true).expect("sent").1.send_reset(Reason::CANCEL);
    }
    tokio::spawn(connection);
    let response = loop {
        let (last, _) = sender.clone().send_request(request(), true).expect("sent");
        match in_time(last).await {
            // The edge has not seen the cancellations yet, so there are too many streams.
            Err(error) if error.reason() == Some(Reason::REFUSED_STREAM) => {}
            response => break response,
        }
    };
    assert_eq!(response.expect("a response").status(), 200);
}

#[tokio::test]
async fn grpc_web_needs_no_http2() {
    let mut lab = Lab::start();
    let target = Target::start("a", TargetProtocol::Tls).await;
    lab.publish_local(HOST, Method::Https, 1, &target);
    let mut client = lab.http2(HOST).await;
    let mut request = client.request("POST", "/", full("call"));
    request.headers_mut().insert("content-type", "application/grpc-web+proto".parse().expect("a value"));
    assert_eq!(client.ask(request).await.status, 200);
}
