//! Networks of sites, and the VPN profiles that route them.

use pangolin_core::{
    Body,
    model::{
        cluster::tunnels::{ConnectorHost, TunnelsChange},
        record::TunnelKey,
    },
};
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

const PUBLISH: &str = "PUT /org/lab/application";

fn lan(site: Value) -> Value {
    json!({ "fullDomain": "lan.lab.example.org", "members": true, "siteId": site, "network": "10.0.0.0/24" })
}

async fn refusal(server: &Server, line: &str, body: Value) -> Value {
    let response = TestCaller::operator().call(server, line, body).await;
    assert!(!response.status.is_success(), "{line}: {}", response.body);
    response.body
}

#[tokio::test]
async fn a_network_is_published_shown_and_changed() {
    let server = Server::start().await;
    let site = create_objects(&server, "lab").await.site.site.site_id;
    for (name, value, field) in [
        ("network", json!("fd00::/120"), "network"),
        ("network", json!("10.0.0.0/8"), "network.addresses"),
        ("networkPorts", json!(["22/tls"]), "networkPorts"),
        ("includedTargets", json!(["10.0.0.5"]), "includedTargets"),
        ("pin", json!("123456"), "network"),
        ("siteId", Value::Null, "siteId"),
    ] {
        let mut body = lan(json!(site));
        body[name] = value;
        assert_eq!(refusal(&server, PUBLISH, body).await["field"], field, "{name}");
    }
    let resource = server.ok(PUBLISH, lan(json!(site))).await;
    assert_eq!(resource["networkAddresses"], "10.0.0.0/24");
    let path = format!("/resource/{}/network", resource["resourceId"]);
    let shown = server.ok(&format!("GET {path}"), Value::Null).await;
    assert_eq!(shown["excluded"], json!(["10.0.0.5:80"]));
    assert_eq!(shown["exampleName"], "10-0-0-7.lan.lab.example.org");
    assert_eq!(shown["state"], "offline");
    let invitation = server.ok(&format!("PUT /site/{site}/invitation"), json!({})).await;
    assert_eq!(invitation["networks"], json!(["10.0.0.0/24"]));

    let change = format!("POST {path}");
    server.ok(&change, json!({ "ports": ["80"], "includedTargets": ["10.0.0.5:80"] })).await;
    let changed = server.ok(&change, json!({ "addresses": "10.0.0.5" })).await;
    assert_eq!(changed["addresses"], "10.0.0.5/32");
    assert_eq!(changed["ports"], json!(["80/tcp"]));
    assert_eq!(changed["excluded"], json!([]));
    assert_eq!(changed["exampleName"], "lan.lab.example.org");
}

#[tokio::test]
async fn the_site_of_a_newt_gets_no_network() {
    let server = Server::start().await;
    let site = create_objects(&server, "lab").await.site.site.site_id;
    let tunnel_key = TunnelKey([7; 32]);
    let secret = server.cluster.state().connector_secrets(site)[0];
    let report = |name: &str| {
        let host = ConnectorHost::new(name, [192, 0, 2, 1].into());
        Body::Tunnels(Box::new(TunnelsChange::ConnectorReported { site, secret, host, tunnel_key }))
    };
    let version = "1.5.0".to_owned();
    server.commit(Body::ConnectorRegistered { site, tunnel_key, version, multi_homed: false }).await;
    server.commit(report("")).await;
    let refused = refusal(&server, PUBLISH, lan(json!(site))).await.to_string();
    assert!(refused.contains("is a Newt") && refused.contains("site invite lab/home"), "{refused}");
    server.commit(report("nas")).await;
    server.ok(PUBLISH, lan(json!(site))).await;
}

/// Publishes `lan` for all members, and one of its hosts only for Ada. Returns the path of that host's resource.
async fn publish_nested(server: &Server) -> String {
    let site = create_objects(server, "lab").await.site.site.site_id;
    server.user("ada", json!({ "memberships": { "lab": [] } })).await;
    server.user("bob", json!({ "memberships": { "lab": [] } })).await;
    server.ok(PUBLISH, lan(json!(site))).await;
    let nas = json!({ "fullDomain": "nas.lab.example.org", "members": true, "siteId": site, "network": "10.0.0.9/32" });
    let nas = format!("/resource/{}", server.ok(PUBLISH, nas).await["resourceId"]);
    server
        .ok(
            &format!("POST {nas}/access"),
            json!({ "signIn": { "members": false, "users": ["ada@example.com"] } }),
        )
        .await;
    nas
}

#[tokio::test]
async fn deleting_a_smaller_network_warns_but_disabling_it_does_not() {
    let server = Server::start().await;
    let nas = publish_nested(&server).await;
    let warning = "the people of lan.lab.example.org now reach addresses in 10.0.0.9/32";
    for (line, body, warns) in [
        (format!("POST {nas}"), json!({ "enabled": false }), false),
        (format!("DELETE /preview{nas}"), Value::Null, true),
        (format!("DELETE {nas}"), Value::Null, true),
    ] {
        let response = TestCaller::operator().call(&server, &line, body).await.body;
        assert_eq!(response.to_string().contains(warning), warns, "{line}: {response}");
    }
}

#[tokio::test]
async fn addresses_that_a_smaller_network_has_taken_permanently_stay_closed_after_a_deadline() {
    let server = Server::start().await;
    let nas = publish_nested(&server).await;
    for prefix in ["/revert-after/1h", ""] {
        server.ok(&format!("POST {prefix}{nas}/network"), json!({ "addresses": "10.0.0.8/30" })).await;
    }
    server.ok("POST /deadline/1/revert", Value::Null).await;
    let resource = server.ok(&format!("GET {nas}"), Value::Null).await;
    assert_eq!((&resource["networkAddresses"], &resource["enabled"]), (&json!("10.0.0.8/30"), &json!(false)));
}

#[tokio::test]
async fn a_profile_that_lacks_a_network_is_outdated_until_it_is_completed() {
    let server = Server::start().await;
    let site = create_objects(&server, "lab").await.site.site.site_id;
    server.ok("PUT /vpn", json!({})).await;
    let ada = server.user("ada", json!({ "memberships": { "lab": [] } })).await;
    let add = format!("PUT /user/{ada}/vpn-profile");
    let old = server.ok(&add, json!({ "name": "laptop" })).await;
    server.ok(PUBLISH, lan(json!(site))).await;
    let listed = server.ok("GET /vpn/profiles", Value::Null).await;
    assert_eq!(listed["profiles"][0]["state"], "outdated");
    assert_eq!(listed["profiles"][0]["missingNetworks"], json!(["10.0.0.0/24"]));

    let id = old["profileId"].as_str().expect("an ID");
    let completed = server.ok(&format!("POST /vpn/profile/{id}/complete"), Value::Null).await;
    let new = server.ok(&add, json!({ "name": "phone" })).await;
    let for_names = server.ok(&add, json!({ "name": "tv", "namesOnly": true })).await;
    for (profile, is_routed) in [(&completed, true), (&new, true), (&for_names, false)] {
        assert_eq!(profile["state"], "active", "{}", profile["name"]);
        assert_eq!(profile["networks"] == json!(["10.0.0.0/24"]), is_routed, "{}", profile["name"]);
        assert_eq!(profile["configuration"].to_string().contains("10.0.0.0/24"), is_routed);
    }
    assert!(completed["configuration"].to_string().contains("YOUR_PRIVATE_KEY"));
}
