//! Probes of targets that serve no page.

use std::time::Duration;

use pangolin_core::{TargetId, model::record::Method};
use pangolin_edge::{ProbeHistory, ProbeRequest, ProbeResult, Via};

use crate::lab::{Lab, Target, TargetProtocol, raw_target};

const HOST: &str = "app.test.example";

/// The target closes the connection unless the request contains `wanted`.
async fn lab(wanted: &'static str, status: u16) -> Lab {
    let response = format!("HTTP/1.1 {status} Fine\r\n\r\n").into_bytes();
    let target = raw_target(false, move |head| {
        (if head.contains(wanted) { response.clone() } else { Vec::new() }, false)
    });
    let mut lab = Lab::start();
    lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, target.await)]]);
    lab
}

async fn works(lab: &Lab, serves_elsewhere: bool) -> bool {
    lab.edge
        .probe_target(
            TargetId(1),
            ProbeRequest { host: HOST, path: "/" },
            ProbeHistory { has_failed: true, serves_elsewhere },
        )
        .await
        == ProbeResult::Works
}

#[tokio::test]
async fn a_websocket_server_without_pages_works() {
    let lab = lab("Sec-WebSocket-Key", 101).await;
    assert_eq!(lab.get(HOST, "/").await.header("x-pangolin-via"), "");
    assert!(works(&lab, false).await && lab.edge.target_activity(Duration::ZERO).failed.is_empty());
    assert!(lab.get(HOST, "/").await.text().starts_with("The service has sent no page"));
}

#[tokio::test]
async fn visitors_count_more_than_an_unanswered_probe_but_not_more_than_a_refused_connection() {
    let lab = lab("/secret", 200).await;
    assert!(!works(&lab, false).await && works(&lab, true).await);
    assert!(works(&lab, false).await, "no visitor has failed since");
    assert_eq!(lab.get(HOST, "/").await.status, 502);
    assert!(!works(&lab, false).await);
    assert_eq!(lab.get(HOST, "/secret").await.status, 200);
    assert!(works(&lab, false).await);
    lab.dialer.set(1, &[(Via::Local, ([127, 0, 0, 1], 0).into())]);
    assert!(!works(&lab, true).await);
}

#[tokio::test]
async fn an_error_of_a_gateway_over_http2_is_a_failure() {
    let mut lab = Lab::start();
    let target = Target::start("pages", TargetProtocol::H2c).await;
    lab.publish_local(HOST, Method::H2c, 1, &target);
    assert_eq!(lab.get(HOST, "/").await.status, 200);
    assert!(works(&lab, false).await);
    let history = ProbeHistory { has_failed: true, serves_elsewhere: false };
    assert!(
        lab.edge.probe_target(TargetId(1), ProbeRequest { host: HOST, path: "/unavailable" }, history).await
            != ProbeResult::Works
    );
}
