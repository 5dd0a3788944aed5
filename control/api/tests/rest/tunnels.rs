//! Capacities of nodes, regions of sites, and provisioning keys: all methods, and invalid requests.

use http::Method;
use pangolin_core::{InvitationText, access::principal, model::cluster::tunnels::INVITATIONS_MAX};
use pangolin_wire::{
    Code, CreatedInvitation, CreatedProvisioningKey, Node, NodeList, ProvisioningKeyList, Site,
};
use serde_json::json;

use crate::{Server, catalog::create_objects};

#[tokio::test]
async fn a_node_has_a_weight_and_a_capacity() {
    let server = Server::start().await;
    let client = server.operator();
    let nodes: NodeList = client.get("/nodes").await.expect("the nodes");
    let node = &nodes.nodes[0];
    assert_eq!((node.weight, node.capacity), (1, None));
    let path = format!("/node/{}/capacity", node.node_id);
    let set: Node = client.post(&path, &json!({ "weight": 3 })).await.expect("set");
    assert_eq!((set.weight, set.capacity), (3, None));
    let set: Node = client.post(&path, &json!({ "capacity": 500 })).await.expect("set");
    assert_eq!((set.weight, set.capacity), (3, Some(500)));
    let set: Node = client.post(&path, &json!({ "weight": 1, "capacity": 0 })).await.expect("set");
    assert_eq!((set.weight, set.capacity), (1, None));
    for (path, body, code, text) in [
        (path.as_str(), "{}", Code::Invalid, "nothing to change"),
        (&path, r#"{"weight":0}"#, Code::Invalid, "use 1 to 256"),
        (&path, r#"{"weight":257}"#, Code::Invalid, "use 1 to 256"),
        ("/node/4711/capacity", r#"{"weight":2}"#, Code::NotFound, "node 4711"),
    ] {
        server.send(Method::POST, path, body).await.assert_error(code, text);
    }
}

#[tokio::test]
async fn sites_can_have_a_region() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let path = format!("/site/{}/region", objects.site.site.site_id);
    assert_eq!(objects.site.site.region, None);
    let set: Site = client.post(&path, &json!({ "region": "eu-west" })).await.expect("set");
    assert_eq!(set.region.as_ref().map(ToString::to_string).as_deref(), Some("eu-west"));
    let set: Site = client.post(&path, &json!({ "region": null })).await.expect("set");
    assert_eq!(set.region, None);
    server
        .send(Method::POST, &path, r#"{"region":"EU West"}"#)
        .await
        .assert_error(Code::Invalid, "at region");
    server.send(Method::POST, "/site/4711/region", "{}").await.assert_error(Code::NotFound, "site 4711");
}

#[tokio::test]
async fn provisioning_keys_are_created_listed_and_deleted() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let client = server.operator();
    let created: CreatedProvisioningKey =
        client.put("/org/lab/provisioning-key", &json!({ "name": "branches" })).await.expect("created");
    let key = created.provisioning_key;
    assert_eq!((key.uses, key.used, key.expires_at.is_some()), (Some(1), 0, true));
    let shown = created.key.expect("shown once");
    assert_eq!(shown.split_once('.').map(|(id, _)| id), Some(key.provisioning_key_id.as_str()));
    let many = json!({ "name": "any", "uses": 0, "lifetimeSeconds": 0 });
    let many: CreatedProvisioningKey = client.put("/org/lab/provisioning-key", &many).await.expect("created");
    assert_eq!((many.provisioning_key.uses, many.provisioning_key.expires_at), (None, None));
    let list: ProvisioningKeyList = client.get("/org/lab/provisioning-keys").await.expect("listed");
    assert_eq!(list.provisioning_keys.len(), 2);
    let path = format!("/provisioning-key/{}", key.provisioning_key_id);
    client.delete(&path).await.expect("removed");
    server.send(Method::GET, &path, "").await.assert_error(Code::NotFound, "provisioning key");
    for (path, body, code, text) in [
        ("/org/lab/provisioning-key", r#"{"name":""}"#, Code::Invalid, "name"),
        (
            "/org/lab/provisioning-key",
            r#"{"name":"x","lifetimeSeconds":99999999999}"#,
            Code::Invalid,
            "seconds",
        ),
        ("/org/none/provisioning-key", r#"{"name":"x"}"#, Code::NotFound, "org none"),
    ] {
        server.send(Method::PUT, path, body).await.assert_error(code, text);
    }
}

#[tokio::test]
async fn invitations_contain_the_address_of_the_cluster() {
    let server = Server::start().await;
    let site = create_objects(&server, "lab").await.site.site.site_id;
    let client = server.operator();
    let path = format!("/site/{site}/invitation");
    let mut texts = Vec::new();
    for _ in 0..=INVITATIONS_MAX {
        let created: CreatedInvitation = client.put(&path, &json!({})).await.expect("created");
        texts.push(created.invitation);
    }
    let invitations = texts.iter().map(|text| text.parse::<InvitationText>().expect("an invitation"));
    let invitations: Vec<_> = invitations.collect();
    let state = server.cluster.state();
    let last = &invitations[INVITATIONS_MAX];
    let issuer = &state.cluster().expect("a cluster").issuer.certificate;
    assert!(last.is_issuer(issuer) && last.site == site && last.port == 8443, "{last:?}");
    assert_eq!(last.control_host.as_str(), "control.lab.example.com");
    // Only the newest invitations are valid.
    let known: Vec<bool> = invitations
        .iter()
        .map(|one| principal::knows_invitation(&state, one.site, one.secret_digest()))
        .collect();
    assert!(!known[0] && known[1..].iter().all(|known| *known), "{known:?}");
    for (path, body, code, text) in [
        (&*path, r#"{"lifetimeSeconds":0}"#, Code::Invalid, "1 to 2592000 seconds"),
        (&path, r#"{"lifetimeSeconds":2592001}"#, Code::Invalid, "1 to 2592000 seconds"),
        ("/site/4711/invitation", "{}", Code::NotFound, "site 4711"),
    ] {
        server.send(Method::PUT, path, body).await.assert_error(code, text);
    }
}
