//! Connectors that violate the protocol are disconnected with a reason, and do not affect others.

use futures_util::SinkExt as _;
use pangolin_core::{TargetId, Timestamp};
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;

use super::{
    newt::{Newt, get_token, post},
    node::{FakeNode, HOME_LAB, OFFICE, now, serve, serve_at, until},
};

#[tokio::test]
async fn invalid_messages_close_the_socket_with_a_reason() {
    struct Case {
        what: &'static str,
        frames: Vec<Message>,
        code: u16,
        reason: &'static str,
    }
    let server = serve(FakeNode::new()).await;
    let mut other = Newt::sign_in(&server, OFFICE).await;
    let bomb = {
        use std::io::Write as _;
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&vec![b' '; 16 << 20]).unwrap();
        gzip.finish().unwrap()
    };
    let nested = format!(r#"{{"type":"newt/ping","data":{}"#, "[".repeat(100_000));
    let cases = [
        Case {
            what: "too long",
            frames: vec![Message::text("x".repeat(2 << 20))],
            code: 1009,
            reason: "long",
        },
        Case {
            what: "not JSON",
            frames: vec![Message::text("hello")],
            code: 1008,
            reason: "invalid message",
        },
        Case {
            what: "too many levels",
            frames: vec![Message::text(nested)],
            code: 1008,
            reason: "invalid message",
        },
        Case { what: "not gzip", frames: vec![Message::binary("hello")], code: 1008, reason: "gzip" },
        Case { what: "a gzip bomb", frames: vec![Message::binary(bomb)], code: 1009, reason: "longer than" },
        Case {
            what: "an invalid key",
            frames: vec![Message::text(r#"{"type":"newt/wg/register","data":{"publicKey":"AAAA"}}"#)],
            code: 1008,
            reason: "publicKey",
        },
        Case {
            what: "invalid latencies",
            frames: vec![Message::text(
                r#"{"type":"newt/wg/register","data":{"publicKey":"AAAA","pingResults":[{"exitNodeId":"x"}]}}"#,
            )],
            code: 1008,
            reason: "newt/wg/register",
        },
        Case {
            what: "a chain ID that is too long",
            frames: vec![Message::text(format!(
                r#"{{"type":"newt/ping/request","data":{{"chainId":"{}"}}}}"#,
                "x".repeat(1000)
            ))],
            code: 1008,
            reason: "chainId",
        },
        Case {
            what: "too many blueprints",
            frames: vec![Message::text(r#"{"type":"newt/blueprint/apply","data":{"blueprint":"{}"}}"#); 700],
            code: 1008,
            reason: "messages in a minute",
        },
        Case {
            what: "too many messages",
            frames: vec![Message::text(r#"{"type":"newt/receive-bandwidth","data":{}}"#); 700],
            code: 1008,
            reason: "messages in a minute",
        },
    ];
    for case in cases {
        let mut newt = Newt::sign_in(&server, HOME_LAB).await;
        for frame in case.frames {
            if newt.ws.send(frame).await.is_err() {
                break;
            }
        }
        let end = newt.wait_for_close().await;
        assert_eq!(u16::from(end.code), case.code, "{}: {}", case.what, end.reason);
        assert!(end.reason.contains(case.reason), "{}: {}", case.what, end.reason);
    }
    other.wait_until_handled().await;
}

#[tokio::test]
async fn unknown_messages_are_ignored() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.send("newt/wg/get-config", json!({ "publicKey": "x", "port": 51337 })).await;
    newt.send("newt/browsergateway/anything", json!(null)).await;
    newt.send("newt/blueprint/apply", json!({ "blueprint": "{}" })).await;
    assert_eq!(newt.receive_type("newt/blueprint/results").await.0["success"], json!(false));
    newt.wait_until_handled().await;
}

#[tokio::test]
async fn health_of_other_sites_targets_is_ignored() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    let status = json!({ "targets": {
        "70": { "status": "unhealthy" }, "7": { "status": "healthy" }, "x": { "status": "healthy" }, "-1": {} } });
    newt.send("newt/healthcheck/status", status).await;
    let health = until(server.control.target_health(), |health| !health.is_empty()).await;
    assert_eq!(health.into_keys().collect::<Vec<_>>(), [TargetId(7)]);
}

#[tokio::test]
async fn forged_tokens_are_rejected() {
    let server = serve(FakeNode::new()).await;
    let (_, answer) = get_token(&server, HOME_LAB.1, HOME_LAB.2).await;
    let token = answer["data"]["token"].as_str().unwrap().to_owned();
    let last = if token.ends_with('A') { "E" } else { "A" };
    let forged = format!("{}{last}", &token[..token.len() - 1]);
    for bad in ["", "AAAA", &forged, &"A".repeat(4000)] {
        assert_eq!(Newt::open(server.address, bad).await.err(), Some(401), "{bad}");
    }
    server.node.secrets.lock().remove(&HOME_LAB.0);
    assert_eq!(Newt::open(server.address, &token).await.err(), Some(401), "the site was deleted");
}

#[tokio::test]
async fn expired_tokens_are_rejected() {
    let minutes_ago = || Timestamp(now().0 - 6 * 60_000);
    let server = serve(FakeNode::new()).await;
    let before = serve_at(FakeNode::new(), minutes_ago).await;
    let (_, answer) = get_token(&before, HOME_LAB.1, HOME_LAB.2).await;
    let token = answer["data"]["token"].as_str().unwrap();
    assert_eq!(Newt::open(server.address, token).await.err(), Some(401));
    Newt::open(before.address, token).await.unwrap().wait_until_handled().await;
}

#[tokio::test]
async fn an_invalid_sign_in_is_rejected() {
    let server = serve(FakeNode::new()).await;
    let long = json!({ "newtId": "x".repeat(10_000), "secret": "" }).to_string();
    for body in ["", "[]", "null", r#"{"newtId":1,"secret":2}"#, &long] {
        let (head, answer) = post(server.address, "/api/v1/auth/newt/get-token", body).await;
        assert!(head.starts_with("http/1.1 400 "), "{head}");
        assert!(!answer["message"].as_str().unwrap().is_empty());
    }
}

#[tokio::test]
async fn the_number_of_sockets_per_site_is_limited() {
    let server = serve(FakeNode::new()).await;
    let mut other = Newt::sign_in(&server, OFFICE).await;
    let mut first = Newt::sign_in(&server, HOME_LAB).await;
    first.wait_until_handled().await;
    let mut newer = Vec::new();
    for _ in 0..4 {
        let mut newt = Newt::sign_in(&server, HOME_LAB).await;
        newt.wait_until_handled().await;
        newer.push(newt);
    }
    assert!(first.wait_for_close().await.reason.contains("too many control sockets"));
    for newt in &mut newer {
        newt.wait_until_handled().await;
    }
    other.wait_until_handled().await;
}
