//! Failover: if a connection breaks before the response, the request succeeds elsewhere.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use http_body_util::BodyExt;
use pangolin_core::{NodeId, SiteId, model::record::Method};
use pangolin_edge::Via;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::lab::{Lab, Target, TargetProtocol, UNRESPONSIVE, empty, full, wait_until};

const HOST: &str = "app.test.example";
const A: Via = Via::Relay(NodeId(2));
const B: Via = Via::Relay(NodeId(3));

#[tokio::test]
async fn active_requests_move_to_another_relay_if_theirs_fails() {
    let one = Target::start("a", TargetProtocol::Http1).await;
    let two = Target::start("b", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    let cuts = lab.publish(HOST, Method::Http, 1, &[&[(A, one.address), (B, two.address)]]);
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        let request = client.request("GET", "/wait", empty());
        let asking = tokio::spawn(async move { client.ask(request).await });
        if !cuts[0][0].is_cancelled() {
            wait_until("the request reaches the target", || one.hits() > 0).await;
        }
        cuts[0][0].cancel();
        wait_until("the request uses the other relay", || two.hits() > 0).await;
        two.hits.store(0, Relaxed);
        two.go.notify_one();
        let answer = asking.await.expect("an answer");
        assert_eq!((answer.status.as_u16(), answer.text()), (200, "b"));
    }
    let counters = lab.edge.counters();
    assert_eq!(counters.paths.get(&(SiteId(1), B)), Some(&2));
    assert!(counters.retries >= 1 && counters.upstream_errors >= 1);
}

#[tokio::test]
async fn only_a_request_that_reads_is_sent_before_its_connection_is_accepted() {
    let target = Target::start("a", TargetProtocol::Http1).await;
    for (method, early_dials) in [("GET", 1), ("HEAD", 1), ("POST", 0), ("PUT", 0), ("DELETE", 0)] {
        let mut lab = Lab::start();
        lab.publish_local(HOST, Method::Http, 1, &target);
        let mut client = lab.http1(HOST).await;
        let request = client.request(method, "/", empty());
        assert_eq!(client.ask(request).await.status, 200);
        assert_eq!(lab.dialer.early_dials.load(Relaxed), early_dials, "{method}");
    }
}

#[tokio::test]
async fn requests_waiting_on_a_suspect_node_move_immediately() {
    let one = Target::start("a", TargetProtocol::Http1).await;
    let two = Target::start("b", TargetProtocol::Http1).await;
    for (via, h2c) in [(A, false), (Via::Local, false), (A, true)] {
        let protocol = if h2c { TargetProtocol::H2c } else { TargetProtocol::Http1 };
        let (third, fourth);
        let (one, two) = if h2c {
            third = Target::start("a", protocol).await;
            fourth = Target::start("b", protocol).await;
            (&third, &fourth)
        } else {
            (&one, &two)
        };
        one.hits.store(0, Relaxed);
        let mut lab = Lab::start();
        let method = if h2c { Method::H2c } else { Method::Http };
        lab.publish(HOST, method, 1, &[&[(via, one.address), (B, two.address)]]);
        let mut client = lab.http1(HOST).await;
        let request = client.request("GET", "/wait", empty());
        let asking = tokio::spawn(async move { client.ask(request).await });
        wait_until("the request reaches the target", || one.hits() > 0).await;
        // The path does not respond, but is not broken.
        match via {
            Via::Relay(node) => lab.edge.forget_via(node),
            Via::Local => lab.edge.forget_local(SiteId(1)),
        }
        two.go.notify_one();
        assert_eq!(asking.await.expect("an answer").text(), "b", "{via}, {h2c}");
    }
}

#[tokio::test]
async fn a_large_upload_survives_a_short_loss_of_its_tunnel() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let target = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, target.local_addr().expect("an address"))]]);
    let mut client = lab.http1(HOST).await;
    let request = client.request("PUT", "/", full(vec![0; 1_000_000]));
    let asking = tokio::spawn(async move { client.ask(request).await });
    let (mut stream, _) = target.accept().await.expect("a connection");
    stream.read_exact(&mut vec![0; 1_000_000]).await.expect("the request");
    lab.edge.forget_local(SiteId(1));
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.expect("a response");
    assert_eq!(asking.await.expect("an answer").status, 204);
}

#[tokio::test]
async fn requests_use_the_local_tunnel_when_it_is_available_again() {
    for protocol in [TargetProtocol::Http1, TargetProtocol::H2c] {
        let relayed = Target::start("a", protocol).await;
        let own = Target::start("b", protocol).await;
        let method = if matches!(protocol, TargetProtocol::H2c) { Method::H2c } else { Method::Http };
        let mut lab = Lab::start();
        lab.publish(HOST, method, 1, &[&[(A, relayed.address)]]);
        let mut client = lab.http1(HOST).await;
        let asked = client.request("GET", "/", empty());
        assert_eq!(client.ask(asked).await.header("x-target"), "a");
        lab.dialer.set(1, &[(Via::Local, own.address)]);
        let asked = client.request("GET", "/", empty());
        assert_eq!(client.ask(asked).await.header("x-target"), "a", "an idle connection is reused");
        lab.edge.prefer_local(SiteId(1));
        let asked = client.request("GET", "/", empty());
        assert_eq!(client.ask(asked).await.header("x-target"), "b");
    }
}

#[tokio::test]
async fn requests_use_new_connections_after_the_local_tunnel_has_changed() {
    for (protocol, method) in [(TargetProtocol::Http1, Method::Http), (TargetProtocol::H2c, Method::H2c)] {
        let earlier = Target::start("a", protocol).await;
        let later = Target::start("b", protocol).await;
        let mut lab = Lab::start();
        lab.publish(HOST, method, 1, &[&[(Via::Local, earlier.address)]]);
        let mut client = lab.http1(HOST).await;
        let asked = client.request("GET", "/", empty());
        assert_eq!(client.ask(asked).await.header("x-target"), "a");
        lab.dialer.set(1, &[(Via::Local, later.address)]);
        for (site, expected) in [(2, "a"), (1, "b")] {
            lab.edge.renew_local(&[SiteId(site)].into());
            let asked = client.request("GET", "/", empty());
            assert_eq!(client.ask(asked).await.header("x-target"), expected, "site {site} has changed");
        }
    }
}

#[tokio::test]
async fn dials_through_a_suspect_node_move_immediately() {
    let target = Target::start("b", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(A, UNRESPONSIVE), (B, target.address)]]);
    let mut client = lab.http1(HOST).await;
    let request = client.request("POST", "/", full("abc"));
    let asking = tokio::spawn(async move { client.ask(request).await });
    wait_until("the edge is dialing", || lab.dialer.dials.load(Relaxed) == 1).await;
    lab.edge.forget_via(NodeId(2));
    assert_eq!(asking.await.expect("an answer").header("x-target"), "b");
}

#[tokio::test]
async fn consecutive_lost_paths_do_not_count_as_retries() {
    let target = Target::start("b", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    let unresponsive = [2, 4, 5, 6, 7].map(NodeId);
    let mut paths = unresponsive.map(|node| (Via::Relay(node), UNRESPONSIVE)).to_vec();
    paths.push((B, target.address));
    lab.publish(HOST, Method::Http, 1, &[&paths]);
    let mut client = lab.http1(HOST).await;
    let request = client.request("POST", "/", full("abc"));
    let asking = tokio::spawn(async move { client.ask(request).await });
    for (before, node) in unresponsive.into_iter().enumerate() {
        wait_until("the edge is dialing", || lab.dialer.dials.load(Relaxed) == before as u64 + 1).await;
        // Reports earlier lost paths again.
        unresponsive[..=before].iter().for_each(|lost| lab.edge.forget_via(*lost));
        assert!(!asking.is_finished(), "{node}");
    }
    assert_eq!(asking.await.expect("an answer").header("x-target"), "b");
}

#[tokio::test]
async fn failed_dials_are_retried_for_any_method() {
    let one = Target::start("a", TargetProtocol::Http1).await;
    let two = Target::start("b", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    let cuts = lab.publish(HOST, Method::Http, 1, &[&[(A, one.address), (B, two.address)]]);
    cuts[0][0].cancel();
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        for method in ["GET", "POST", "PATCH"] {
            let request = client.request(method, "/", full("abc"));
            let answer = client.ask(request).await;
            assert!(answer.text().starts_with(&format!("b\n{method} /")), "{}", answer.text());
            assert!(answer.text().ends_with("body 3\n"));
        }
    }
}

#[tokio::test]
async fn a_put_is_repeated_if_the_target_closes_the_connection_and_a_post_is_not() {
    let one = Target::start("a", TargetProtocol::Http1).await;
    let two = Target::start("b", TargetProtocol::Http1).await;
    for (method, size, status) in [("PUT", 1000, 200), ("POST", 1000, 502), ("PUT", 1_000_000, 502)] {
        let mut lab = Lab::start();
        lab.publish(HOST, Method::Http, 1, &[&[(A, start_closing_target().await), (B, two.address)]]);
        let mut client = lab.http1(HOST).await;
        let request = client.request(method, "/", full(vec![b'x'; size]));
        let answer = client.ask(request).await;
        assert_eq!(answer.status, status, "{method} {size}");
        assert!(status != 200 || answer.text().ends_with("body 1000\n"), "{}", answer.text());
    }
    assert_eq!(one.hits(), 0);
}

/// Starts a target that reads for a moment and then closes the connection.
async fn start_closing_target() -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = vec![0; 1 << 20];
                let reading = async { while stream.read(&mut buffer).await.is_ok_and(|n| n > 0) {} };
                let _ = tokio::time::timeout(Duration::from_millis(100), reading).await;
            });
        }
    });
    address
}

#[tokio::test]
async fn idle_connections_closed_by_the_target_fail_no_requests() {
    // Sends one response per connection without `Connection: close`, and closes the connection a moment later, as if it
    // were far away.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let served = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&served);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let count = Arc::clone(&count);
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                let _ = stream.read(&mut buffer).await;
                count.fetch_add(1, Relaxed);
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            });
        }
    });
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, address)]]);
    let mut client = lab.http1(HOST).await;
    for _ in 0..15 {
        assert_eq!(client.get("/").await.status, 200);
        // These can't be repeated, so they use another connection.
        for (method, size) in [("POST", 3), ("PUT", 100_000)] {
            let upload = client.request(method, "/", full(vec![b'x'; size]));
            assert_eq!(client.ask(upload).await.status, 200, "{method}");
        }
    }
    assert_eq!(served.load(Relaxed), 45);
}

#[tokio::test]
async fn requests_move_to_another_target_if_one_is_broken() {
    let good = Target::start("good", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish(
        HOST,
        Method::Http,
        1,
        &[&[(Via::Local, start_closing_target().await)], &[(Via::Local, good.address)]],
    );
    for _ in 0..4 {
        assert_eq!(lab.get(HOST, "/").await.header("x-target"), "good");
    }
}

#[tokio::test]
async fn requests_wait_for_a_path_that_returns_soon() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[]]);
    let mut client = lab.http1(HOST).await;
    let request = client.request("POST", "/", full("abc"));
    let asking = tokio::spawn(async move { client.ask(request).await });
    wait_until("the edge looks for a path", || lab.dialer.dials.load(Relaxed) >= 2).await;
    lab.dialer.set(1, &[(A, target.address)]);
    assert_eq!(asking.await.expect("an answer").status, 200);
}

#[tokio::test]
async fn after_a_long_outage_requests_fail_immediately() {
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[]]);
    let answer = lab.get(HOST, "/").await;
    assert_eq!(answer.status, 503);
    assert!(answer.text().contains("cannot be reached"));
    assert!(answer.headers.contains_key("retry-after"));
    assert_eq!(lab.get(HOST, "/").await.status, 503);
}

#[tokio::test]
async fn started_responses_end_with_their_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 4096];
            let _ = stream.read(&mut buffer).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nhalf").await;
        }
    });
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(A, address)]]);
    for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
        let request = client.request("GET", "/", empty());
        let response = client.send(request).await.expect("a head");
        assert_eq!(response.status(), 200);
        assert!(crate::lab::in_time(response.into_body().collect()).await.is_err());
    }
}

#[tokio::test]
async fn targets_that_never_respond_time_out() {
    let target = Target::start("t1", TargetProtocol::Http1).await;
    let limits = pangolin_edge::Limits {
        response_timeout: Duration::from_millis(100),
        ..pangolin_edge::Limits::default()
    };
    let mut lab = Lab::with(limits);
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, target.address)]]);
    assert_eq!(lab.get(HOST, "/wait").await.status, 504);
    crate::lab::wait_until("the request arrives", || target.hits() > 0).await;
    assert_eq!(target.hits(), 1);
}
