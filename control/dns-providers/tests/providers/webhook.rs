//! A webhook program of external-dns, which lists each record separately and creates before it deletes.

use std::collections::BTreeSet;

use pangolin_dns_providers::Api;
use serde_json::{Value, json};

use crate::{
    conformance::{LAB, apply},
    stand_in::{Reply, Request, StandIn, Zone, items, reply, text},
};

conformance!();

async fn start() -> StandIn {
    StandIn::start(Api::Webhook, handle).await
}

fn handle(zone: &mut Zone, request: &Request) -> Reply {
    for header in ["accept", "content-type"] {
        assert_eq!(request.headers[header], "application/external.dns.webhook+json;version=1");
    }
    let mut body = request.json();
    match request.route.as_str() {
        "GET /" => reply(200, json!({"include": ["example.com"]})),
        "GET /records" if zone.records.is_empty() => reply(200, "null"),
        "GET /records" => {
            let endpoints = zone.records.iter().map(|r| {
                let properties = (!r.extra.is_empty()).then(|| json!([{"name": r.extra, "value": "true"}]));
                json!({"dnsName": r.name, "recordType": r.kind, "recordTTL": r.ttl, "targets": [r.value],
                    "providerSpecific": properties})
            });
            reply(200, endpoints.collect::<Value>())
        }
        "POST /adjustendpoints" => {
            for endpoint in body.as_array_mut().unwrap() {
                endpoint["recordTTL"] = json!(endpoint["recordTTL"].as_u64().max(Some(30)));
            }
            reply(200, body)
        }
        "POST /records" => {
            items(&body["create"]).iter().for_each(|endpoint| create(zone, endpoint));
            for (old, new) in items(&body["updateOld"]).iter().zip(items(&body["updateNew"])) {
                assert!(
                    old["recordType"] == "TXT" || !targets(old).is_disjoint(&targets(new)),
                    "no address stays"
                );
                delete(zone, old);
                create(zone, new);
            }
            items(&body["delete"]).iter().for_each(|endpoint| delete(zone, endpoint));
            reply(204, "")
        }
        _ => reply(404, ""),
    }
}

fn targets(endpoint: &Value) -> BTreeSet<&str> {
    items(&endpoint["targets"]).iter().map(text).collect()
}

fn create(zone: &mut Zone, endpoint: &Value) {
    let (name, kind) = (text(&endpoint["dnsName"]), text(&endpoint["recordType"]));
    let ttl = endpoint["recordTTL"].as_u64().filter(|ttl| *ttl >= 30).unwrap();
    assert!(zone.remove(name, kind).is_empty() && endpoint["providerSpecific"][0]["value"] != "true");
    for value in targets(endpoint) {
        zone.add(name, kind, value, ttl);
    }
    assert!(zone.is_valid());
}

fn delete(zone: &mut Zone, endpoint: &Value) {
    let (name, kind) = (text(&endpoint["dnsName"]), text(&endpoint["recordType"]));
    for value in targets(endpoint) {
        let index = zone.records.iter().position(|r| r.name == name && r.kind == kind && r.value == value);
        zone.records.remove(index.unwrap());
    }
}

#[tokio::test]
async fn addresses_replace_aliases_and_proxied_sets() {
    let server = start().await;
    server.add("lab", "A", "cdn.test", "alias");
    server.add("*.lab", "A", "192.0.2.1", "external-dns.alpha.kubernetes.io/cloudflare-proxied");
    for name in ["lab", "*.lab"] {
        assert!(apply(&mut server.client(LAB), name, &[(name, "A", 3600, "192.0.2.1")]).await[0].is_indirect);
    }
}

#[tokio::test]
async fn a_list_of_two_megabytes_is_read() {
    let server = start().await;
    for n in 0..1000 {
        server.add(&n.to_string(), "TXT", &format!("\"{}\"", "a".repeat(2000)), "");
    }
    apply(&mut server.client(LAB), "1", &[]).await;
}
