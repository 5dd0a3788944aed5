//! Sessions of a Newt with the control channel over real sockets.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod datagrams;
mod hostile;
mod newt;
mod node;
mod provisioning;
mod transcripts;

use std::sync::Arc;

use pangolin_core::{
    Epoch, NodeId, TargetId,
    model::{observation::TargetHealth, record::TunnelKey},
};
use serde_json::json;

use self::{
    newt::{KEY, Newt, get_token, post},
    node::{FakeNode, HOME_LAB, OFFICE, serve, target, until},
};

#[tokio::test]
async fn the_sign_in_response_has_newts_format() {
    let server = serve(FakeNode::new()).await;
    let (head, body) = get_token(&server, HOME_LAB.1, HOME_LAB.2).await;
    assert!(head.starts_with("http/1.1 200 "), "{head}");
    assert!(
        head.contains("connection: close"),
        "a kept connection to a failed node costs a Newt 30 s: {head}"
    );
    assert_eq!((body["success"].as_bool(), body["error"].as_bool()), (Some(true), Some(false)));
    assert!(!body["data"]["token"].as_str().unwrap().is_empty());
    let version = body["data"]["serverVersion"].as_str().unwrap();
    assert_eq!(version.split('.').count(), 3, "{version} is a semantic version");

    let (head, body) = get_token(&server, HOME_LAB.1, "guessed").await;
    assert!(head.starts_with("http/1.1 400 "), "{head}");
    assert_eq!((body["success"].as_bool(), body["status"].as_u64()), (Some(false), Some(400)));
    assert!(body["message"].as_str().unwrap().contains("incorrect"));
}

#[tokio::test]
async fn newts_are_never_asked_to_update() {
    let server = serve(FakeNode::new()).await;
    let request = json!({ "newtId": HOME_LAB.1, "secret": HOME_LAB.2, "platform": "linux_amd64" });
    let (head, _) = post(server.address, "/api/v1/auth/newt/version", &request.to_string()).await;
    assert!(head.starts_with("http/1.1 204 "), "{head}");
}

#[tokio::test]
async fn a_new_newt_gets_a_tunnel() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.ping(0).await;
    assert_eq!(newt.receive_type("pong").await.1, 5);
    newt.send("newt/ping/request", json!({ "noCloud": false, "chainId": "825f955e1b986e56" })).await;
    let (nodes, _) = newt.receive_type("newt/ping/exitNodes").await;
    assert_eq!(nodes["chainId"], "825f955e1b986e56");
    assert_eq!(nodes["exitNodes"].as_array().unwrap().len(), 1);
    assert_eq!(nodes["exitNodes"][0]["exitNodeName"], "n1");

    newt.register("624b023cf2d993a9").await;
    let (connect, version) = newt.receive_type("newt/wg/connect").await;
    assert_eq!(version, 5);
    assert_eq!(connect["chainId"], "624b023cf2d993a9");
    assert_eq!(connect["endpoint"], "192.0.2.1:51820");
    assert_eq!((&connect["serverIP"], &connect["tunnelIP"]), (&json!("100.89.0.1"), &json!("100.89.4.17")));
    assert_eq!(connect["targets"], json!({ "tcp": ["40001:10.0.0.5:8080"], "udp": [] }));
    assert_eq!(connect["healthCheckTargets"][0]["hcMode"], "http");
    assert_eq!(connect.get("nodes"), None);
    let expected = (HOME_LAB.0, TunnelKey([1; 32]), "1.13.0".to_owned(), false);
    assert_eq!(*server.node.registered.lock(), [expected]);
}

#[tokio::test]
async fn a_reconnecting_newt_keeps_its_live_tunnel() {
    let node = FakeNode::new();
    node.change_home_lab(|site| site.key = Some(TunnelKey([1; 32])));
    node.live_tunnels.lock().insert((HOME_LAB.0, NodeId(1)));
    let server = serve(Arc::clone(&node)).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    let register =
        json!({ "publicKey": KEY, "newtVersion": "1.13.0", "backwardsCompatible": true, "chainId": "a8b2" });
    newt.send("newt/wg/register", register).await;
    newt.ping(5).await;
    newt.receive_type("pong").await;
    node.change_home_lab(|site| (site.offers, site.epoch) = (vec![NodeId(2), NodeId(1)], Epoch(2)));
    let (connect, _) = newt.receive_type("newt/wg/connect").await;
    assert_eq!((&connect["endpoint"], &connect["chainId"]), (&json!("192.0.2.2:51820"), &json!("")));
}

#[tokio::test]
async fn a_second_connector_waits_and_takes_over() {
    let server = serve(FakeNode::new()).await;
    let mut first = Newt::sign_in(&server, HOME_LAB).await;
    first.register("c1").await;
    first.receive_type("newt/wg/connect").await;
    *server.node.holder.lock() = Some(TunnelKey([1; 32]));
    let mut second = Newt::sign_in(&server, HOME_LAB).await;
    let key = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";
    let register = json!({ "publicKey": key, "newtVersion": "1", "chainId": "c2", "multiHomed": true });
    second.send("newt/wg/register", register).await;
    let (refused, _) = second.receive_type("pangolin/refused").await;
    assert!(refused["reason"].as_str().unwrap().contains("same credentials"), "{refused}");
    assert_eq!(server.node.registered.lock().len(), 1, "the first connector keeps the tunnels");
    *server.node.holder.lock() = None;
    let (connect, _) = second.receive_type("newt/wg/connect").await;
    assert_eq!(connect["chainId"], "", "the node sends it without a request");
}

#[tokio::test]
async fn changes_are_sent_to_a_newt_immediately() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.register("c1").await;
    newt.receive_type("newt/wg/connect").await;
    server.node.change_home_lab(|site| {
        site.targets.push(target(8, 40_002));
        site.config_version = 6;
    });
    assert_eq!(newt.receive_type("newt/tcp/add").await, (json!({ "targets": ["40002:10.0.0.5:8080"] }), 6));
    assert_eq!(newt.receive_type("newt/healthcheck/add").await.0["targets"][0]["id"], 8);
    server.node.change_home_lab(|site| {
        site.targets.remove(0);
        site.config_version = 7;
    });
    assert_eq!(
        newt.receive_type("newt/tcp/remove").await,
        (json!({ "targets": ["40001:10.0.0.5:8080"] }), 7)
    );
    assert_eq!(newt.receive_type("newt/healthcheck/remove").await, (json!({ "ids": [7] }), 7));
}

#[tokio::test]
async fn a_multi_homed_connector_gets_changes_of_the_nodes() {
    let server = serve(FakeNode::new()).await;
    let mut connector = Newt::sign_in(&server, HOME_LAB).await;
    let register = json!({ "publicKey": KEY, "newtVersion": "0.1.0", "multiHomed": true, "chainId": "c1" });
    connector.send("newt/wg/register", register).await;
    let (connect, _) = connector.receive_type("newt/wg/connect").await;
    let node = &connect["nodes"][1];
    assert_eq!((&node["nodeId"], &node["name"]), (&json!(2), &json!("n2")));
    assert_eq!((&node["endpoint"], &node["control"]), (&json!("192.0.2.2:51820"), &json!("192.0.2.2:443")));
    assert_eq!(node["serverIP"], "100.89.0.2");
    assert!(server.node.registered.lock()[0].3);
    server.node.change(|plan| drop(plan.nodes.remove(&NodeId(1))));
    let (nodes, _) = connector.receive_type("pangolin/nodes").await;
    assert_eq!(nodes["nodes"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_failed_commit_is_reported_with_the_reason() {
    let server = serve(FakeNode::new()).await;
    *server.node.commit_error.lock() = Some("there is no leader".into());
    let mut connector = Newt::sign_in(&server, HOME_LAB).await;
    let register = json!({ "publicKey": KEY, "multiHomed": true, "chainId": "c1" });
    connector.send("newt/wg/register", register).await;
    let (refused, _) = connector.receive_type("pangolin/refused").await;
    assert_eq!(refused, json!({ "reason": "there is no leader", "chainId": "c1" }));
}

#[tokio::test]
async fn attached_sites_and_their_health_are_published() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    until(server.control.attached(), |sites| sites.contains(&HOME_LAB.0)).await;
    let status = |status: &str| json!({ "targets": { "7": { "status": status, "checkCount": 1 } } });
    newt.send("newt/healthcheck/status", status("unhealthy")).await;
    let health = server.control.target_health();
    until(health.clone(), |health| health.get(&TargetId(7)) == Some(&TargetHealth::Unhealthy)).await;
    newt.send_gzipped("newt/healthcheck/status", status("healthy")).await;
    until(health.clone(), |health| health.get(&TargetId(7)) == Some(&TargetHealth::Healthy)).await;
    newt.send("newt/disconnecting", json!({})).await;
    until(server.control.attached(), |sites| sites.is_empty()).await;
    until(health, |health| health.is_empty()).await;
    until(server.control.stopped_connectors(), |stopped_connectors| {
        stopped_connectors.contains_key(&HOME_LAB.0)
    })
    .await;
    newt.wait_for_close().await;
    let _back = Newt::sign_in(&server, HOME_LAB).await;
    until(server.control.stopped_connectors(), |stopped_connectors| stopped_connectors.is_empty()).await;
}

#[tokio::test]
async fn connectors_of_a_deleted_site_are_terminated() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    let mut other = Newt::sign_in(&server, OFFICE).await;
    newt.register("c1").await;
    newt.receive_type("newt/wg/connect").await;
    server.node.secrets.lock().remove(&HOME_LAB.0);
    server.node.change(|plan| drop(plan.sites.remove(&HOME_LAB.0)));
    newt.receive_type("newt/wg/terminate").await;
    assert!(newt.wait_for_close().await.reason.contains("deleted"));
    other.wait_until_handled().await;
}

#[tokio::test]
async fn a_connector_can_arrive_before_its_new_site_is_in_the_plan() {
    let server = serve(FakeNode::new()).await;
    let site = server.node.plan.borrow().sites[&HOME_LAB.0].clone();
    server.node.change(|plan| drop(plan.sites.remove(&HOME_LAB.0)));
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.register("c1").await;
    server.node.change(|_| ());
    server.node.change(|plan| plan.sites.insert(HOME_LAB.0, site));
    newt.receive_type("newt/wg/connect").await;
}

#[tokio::test]
async fn a_changed_secret_invalidates_sockets_and_tokens() {
    let server = serve(FakeNode::new()).await;
    let (_, answer) = get_token(&server, HOME_LAB.1, HOME_LAB.2).await;
    let token = answer["data"]["token"].as_str().unwrap();
    let mut newt = Newt::open(server.address, token).await.unwrap();
    newt.wait_until_handled().await;
    server.node.secrets.lock().get_mut(&HOME_LAB.0).unwrap().1 = "another".into();
    server.node.change(|_| ());
    newt.receive_type("newt/wg/terminate").await;
    assert!(newt.wait_for_close().await.reason.contains("secret"));
    assert_eq!(Newt::open(server.address, token).await.err(), Some(401));
}

#[tokio::test]
async fn a_socket_with_a_replaced_secret_cannot_register_before_the_plan_changes() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.wait_until_handled().await;
    server.node.secrets.lock().get_mut(&HOME_LAB.0).unwrap().1 = "another".into();
    newt.register("c1").await;
    newt.receive_type("newt/wg/terminate").await;
    assert!(server.node.registered.lock().is_empty());
}

#[tokio::test]
async fn tokens_are_valid_at_all_nodes() {
    let first = serve(FakeNode::new()).await;
    let second = serve(FakeNode::new()).await;
    let (_, answer) = get_token(&first, HOME_LAB.1, HOME_LAB.2).await;
    let token = answer["data"]["token"].as_str().unwrap();
    Newt::open(second.address, token).await.unwrap().wait_until_handled().await;
}

#[tokio::test]
async fn credentials_that_another_node_has_just_created_are_accepted() {
    let server = serve(FakeNode::new()).await;
    let fall_behind = || server.node.not_applied.lock().append(&mut server.node.secrets.lock());
    fall_behind();
    let (_, answer) = get_token(&server, HOME_LAB.1, HOME_LAB.2).await;
    let token = answer["data"]["token"].as_str().unwrap();
    fall_behind();
    Newt::open(server.address, token).await.unwrap().wait_until_handled().await;
    let (head, _) = get_token(&server, HOME_LAB.1, "another secret").await;
    assert!(head.starts_with("http/1.1 400 "), "{head}");
}

#[tokio::test]
async fn a_tunnel_can_move_before_the_plan_changes() {
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.register("c1").await;
    newt.receive_type("newt/wg/connect").await;
    assert!(server.control.move_to(HOME_LAB.0, NodeId(2)));
    let (connect, _) = newt.receive_type("newt/wg/connect").await;
    assert_eq!((&connect["endpoint"], &connect["chainId"]), (&json!("192.0.2.2:51820"), &json!("")));
    assert!(!server.control.move_to(OFFICE.0, NodeId(2)), "the site has no socket at this node");
}

#[tokio::test]
async fn a_connector_with_a_suspect_home_gets_a_standby() {
    let server = serve(FakeNode::new()).await;
    server.node.suspects.lock().insert(NodeId(1));
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.register("c1").await;
    let (connect, _) = newt.receive_type("newt/wg/connect").await;
    assert_eq!(connect["endpoint"], json!("192.0.2.2:51820"));
    // The home has recovered, but the tunnel is alive at the standby. A connector that asks again must stay there.
    server.node.suspects.lock().clear();
    server.node.live_tunnels.lock().insert((HOME_LAB.0, NodeId(2)));
    let mut again = Newt::sign_in(&server, HOME_LAB).await;
    again.register("c2").await;
    let (connect, _) = again.receive_type("newt/wg/connect").await;
    assert_eq!(connect["endpoint"], json!("192.0.2.2:51820"));
}

#[tokio::test]
async fn a_draining_node_closes_its_sockets() {
    let server = serve(FakeNode::new()).await;
    let (_, answer) = get_token(&server, HOME_LAB.1, HOME_LAB.2).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    newt.wait_until_handled().await;
    let control = Arc::clone(&server.control);
    let closing = tokio::spawn(async move { control.close().await });
    let end = newt.wait_for_close().await;
    assert_eq!(u16::from(end.code), 1001, "{}", end.reason);
    closing.await.unwrap();
    assert!(server.control.attached().borrow().is_empty());
    let token = answer["data"]["token"].as_str().unwrap();
    assert_eq!(Newt::open(server.address, token).await.err(), Some(503));
}

#[tokio::test]
async fn only_paths_of_the_control_channel_are_handled() {
    use pangolin_tunnel::control::ControlService;
    for path in [
        "/api/v1/auth/newt/get-token",
        "/api/v1/auth/newt/register",
        "/api/v1/auth/newt/version",
        "/api/v1/ws",
        "/api/v1/tunnel/datagrams",
    ] {
        assert!(ControlService::serves(path), "{path}");
    }
    for path in ["/", "/ping", "/api/v1/sites", "/api/v1/ws/x"] {
        assert!(!ControlService::serves(path), "{path}");
    }
    let server = serve(FakeNode::new()).await;
    let (head, _) = post(server.address, "/api/v1/auth/newt/get-token", "{}").await;
    assert!(head.starts_with("http/1.1 400 "), "{head}");
}
