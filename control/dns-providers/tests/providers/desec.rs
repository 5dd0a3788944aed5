//! deSEC: cursors, bulk requests with a high minimum TTL, and dynDNS.

use pangolin_core::decide::dns_provider::ProviderError;
use pangolin_dns_providers::Api;
use serde_json::{Value, json};

use crate::{
    conformance::{LAB, apply, plan},
    stand_in::{Reply, Request, StandIn, TOKEN, Zone, full, items, reply, text},
};

conformance!();

async fn start() -> StandIn {
    StandIn::start(Api::Desec, handle).await
}

fn handle(zone: &mut Zone, request: &Request) -> Reply {
    assert_eq!(request.headers["authorization"], format!("Token {TOKEN}"));
    match request.route.as_str() {
        "GET /api/v1/domains/" if request.query["owns_qname"].ends_with("example.com") => {
            reply(200, json!([{"name": "example.com", "minimum_ttl": 3600}]))
        }
        "GET /api/v1/domains/" => reply(200, "[]"),
        "GET /api/v1/domains/example.com/rrsets/" => list(zone, request),
        "PATCH /api/v1/domains/example.com/rrsets/" => {
            for set in items(&request.json()) {
                let (name, kind, ttl) =
                    (full(text(&set["subname"])), text(&set["type"]), set["ttl"].as_u64());
                assert!(ttl.is_none_or(|ttl| ttl >= 3600) && set["subname"] != "@");
                let old = zone.remove(&name, kind);
                for value in items(&set["records"]) {
                    zone.add(&name, kind, text(value), ttl.unwrap_or_else(|| old[0].ttl));
                }
            }
            reply(200, "[]")
        }
        "GET /nic/update" => {
            for (kind, values) in [("A", &request.query["myipv4"]), ("AAAA", &request.query["myipv6"])] {
                for name in request.query["hostname"].split(',').filter(|_| values != "preserve") {
                    zone.remove(name, kind);
                    for value in values.split_terminator(',') {
                        zone.add(name, kind, value, 60);
                    }
                }
            }
            reply(200, "good")
        }
        _ => reply(404, ""),
    }
}

fn list(zone: &Zone, request: &Request) -> Reply {
    let first = request.query["cursor"].strip_suffix('=').map_or(0, |number| number.parse().unwrap());
    let sets = zone.sets();
    let page = sets.iter().skip(first).take(500).map(|set| {
        let records: Vec<_> = set.iter().map(|record| &record.value).collect();
        json!({"name": format!("{}.", set[0].name), "type": set[0].kind, "ttl": set[0].ttl, "records": records})
    });
    let url = format!("http://{}/api/v1/domains/example.com/rrsets/?cursor=", request.headers["host"]);
    let next = (first + 500 < sets.len()).then(|| format!(", <{url}{}%3D>; rel=\"next\"", first + 500));
    let headers = format!("Link: <{url}>; rel=\"first\"{}\r\n", next.unwrap_or_default());
    Reply { headers, ..reply(200, page.collect::<Value>()) }
}

#[tokio::test]
async fn the_limit_of_dyndns_does_not_delay_a_failover() {
    let server = start().await;
    let client = &mut server.client(LAB);
    let sets = |values| ["lab", "*.lab", "apps.lab"].map(|name| (name, "A", 60, values));
    apply(client, "1", &sets("192.0.2.1,192.0.2.2,192.0.2.3")[..2]).await;
    apply(client, "2", &sets("192.0.2.1,192.0.2.2")[..2]).await;
    assert_eq!((server.count("/nic/update"), server.count("PATCH")), (1, 2));
    let update = plan(client, "3", &sets("192.0.2.1")).await;
    server.fail_after(1, |_| reply(429, ""));
    assert_eq!(client.write(&update).await, Err(ProviderError::RateLimited(None)));
    assert!(server.records().iter().all(|record| record.value != "192.0.2.2"));
}
