//! Requests that wait: for a lost path, for their site, or for a target that hangs.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use pangolin_core::{
    NodeId, SiteId, TargetId,
    access::{Member, sign_in::PlannedSignIn},
    model::{
        record::Method,
        routing::{HeaderField, PathMatch, PathRule},
    },
    plan::Route,
};
use pangolin_edge::{ProbeHistory, ProbeRequest, ProbeResult, Via};
use tokio::{io::AsyncReadExt as _, net::TcpListener, time::sleep};

use crate::{
    access::{self, HOST, ask, settings},
    lab::{Lab, Target, TargetProtocol, empty, full, in_time, name, wait_until},
};

const RELAY: Via = Via::Relay(NodeId(2));
/// Longer than a request keeps its route and its identity.
const WAIT: Duration = Duration::from_millis(200);

#[tokio::test]
async fn a_write_waits_for_its_lost_path_and_is_not_sent_again() {
    for (protocol, method) in [(TargetProtocol::Http1, Method::Http), (TargetProtocol::H2c, Method::H2c)] {
        for verb in ["PUT", "DELETE", "POST"] {
            let first = Target::start("first", protocol).await;
            let second = Target::start("second", protocol).await;
            let mut lab = Lab::start();
            lab.publish(HOST, method, 1, &[&[(Via::Local, first.address), (RELAY, second.address)]]);
            let mut client = lab.http1(HOST).await;
            let request = client.request(verb, "/wait", empty());
            let asking = tokio::spawn(async move { client.ask(request).await });
            wait_until("the request reaches the target", || first.hits() > 0).await;
            lab.edge.forget_local(SiteId(1));
            sleep(WAIT).await;
            first.go.notify_one();
            assert_eq!(asking.await.expect("an answer").text(), "first", "{verb}");
            assert_eq!(second.hits(), 0, "{verb}");
        }
    }
}

#[tokio::test]
async fn a_write_that_is_given_up_during_an_outage_ends_its_http2_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut lab = Lab::start();
    lab.publish(HOST, Method::H2c, 1, &[&[(Via::Local, listener.local_addr().expect("an address"))]]);
    let mut leaving = lab.http2(HOST).await;
    let mut staying = lab.http2(HOST).await;
    let write = leaving.request("PUT", "/", full("abandoned"));
    let writing = tokio::spawn(async move { leaving.ask(write).await });
    let (stream, _) = listener.accept().await.expect("a connection");
    let mut target = h2::server::handshake(stream).await.expect("HTTP/2");
    let _write = target.accept().await;
    let other = staying.request("POST", "/", empty());
    let waiting = tokio::spawn(async move { staying.ask(other).await });
    let _other = target.accept().await;
    lab.edge.forget_local(SiteId(1));
    writing.abort();
    assert_eq!(in_time(waiting).await.expect("an answer").status, 502);
}

#[tokio::test]
async fn a_request_that_has_waited_gets_the_current_roles_and_fields() {
    let (mut lab, target) = access::lab(settings()).await;
    let set = |name: &str, value: &str| HeaderField { name: name.to_owned(), value: value.to_owned() };
    let route = lab.plan.routes.get_mut(&name(HOST)).expect("published");
    let users = vec![Member::User("ann@example.com".to_owned())];
    route.access.as_mut().expect("settings").sign_in =
        Some(Arc::new(PlannedSignIn { users, second_factor: false }));
    route.headers.request = vec![set("x-former", "route")];
    lab.apply();
    lab.dialer.set(1, &[]);
    let mut client = lab.http1(HOST).await;
    let fields = [("cookie", "__Host-pangolin_visit=user.1"), ("x-former", "visitor")];
    let asking = tokio::spawn(async move { ask(&mut client, "POST", "/", &fields).await });
    wait_until("the edge looks for a path", || lab.dialer.dials.load(Relaxed) > 0).await;
    lab.gate.has_lost_role.store(true, Relaxed);
    lab.plan.routes.get_mut(&name(HOST)).expect("published").headers.request = vec![set("x-new", "route")];
    lab.apply();
    sleep(WAIT).await;
    lab.dialer.set(1, &[(Via::Local, target.address)]);
    let answer = asking.await.expect("an answer");
    for field in ["remote-role: admins\n", "x-former: visitor\n", "x-new: route\n"] {
        assert!(answer.text().contains(field), "{field} in {}", answer.text());
    }
}

#[tokio::test]
async fn a_request_that_has_waited_gets_the_current_route() {
    let former = Target::start("former", TargetProtocol::Http1).await;
    let new = Target::start("new", TargetProtocol::Http1).await;
    for (path, status, target) in [("/only/a", 200, "new"), ("/other", 404, "")] {
        let mut lab = Lab::start();
        lab.publish(HOST, Method::Http, 1, &[&[]]);
        let mut client = lab.http1(HOST).await;
        let request = client.request("POST", path, full("abc"));
        let asking = tokio::spawn(async move { client.ask(request).await });
        wait_until("the edge looks for a path", || lab.dialer.dials.load(Relaxed) > 0).await;
        let route = lab.plan.routes.get_mut(&name(HOST)).expect("published");
        let mut targets = std::mem::take(&mut route.targets);
        targets[0].id = TargetId(2);
        targets[0].port = 2;
        let of_path = Route { resource: route.resource, targets, ..Route::default() };
        route.paths.push((PathRule::new(PathMatch::Prefix, "/only").expect("a path"), of_path));
        lab.dialer.set(2, &[(Via::Local, new.address)]);
        lab.apply();
        sleep(WAIT).await;
        lab.dialer.set(1, &[(Via::Local, former.address)]);
        let answer = asking.await.expect("an answer");
        assert_eq!((answer.status.as_u16(), answer.header("x-target")), (status, target), "{path}");
    }
    assert_eq!(former.hits(), 0);
}

#[tokio::test]
async fn a_target_that_hangs_is_avoided_until_a_probe_passes() {
    // As for a stopped process, the kernel accepts connections.
    let hanging = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let working = Target::start("working", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    let address = hanging.local_addr().expect("an address");
    // The ID of the resource lets the first request go to the first target.
    lab.publish(HOST, Method::Http, 2, &[&[(Via::Local, address)], &[(Via::Local, working.address)]]);
    let mut client = lab.http1(HOST).await;
    let first = tokio::spawn(async move { client.get("/").await });
    let (mut connection, _) = in_time(hanging.accept()).await.expect("a connection");
    connection.read_exact(&mut [0; 3]).await.expect("the request");
    wait_until("the waiting request asks for a probe", || lab.edge.failed_at(TargetId(2)).is_some()).await;

    lab.edge.note_timeout(TargetId(2), "no response");
    assert_eq!(in_time(first).await.expect("an answer").header("x-target"), "working");
    for _ in 0..4 {
        assert_eq!(lab.get(HOST, "/").await.header("x-target"), "working");
    }

    let recovered = Target::start("recovered", TargetProtocol::Http1).await;
    lab.dialer.set(2, &[(Via::Local, recovered.address)]);
    let history = ProbeHistory { has_failed: true, serves_elsewhere: false };
    let probe = lab.edge.probe_target(TargetId(2), ProbeRequest { host: HOST, path: "/" }, history).await;
    assert_eq!(probe, ProbeResult::Works);
    let answers = [lab.get(HOST, "/").await, lab.get(HOST, "/").await];
    assert!(answers.iter().any(|answer| answer.header("x-target") == "recovered"));
}
