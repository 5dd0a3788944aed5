//! Hetzner: relative names, and actions that change one set each and take seconds.

use std::time::Duration;

use pangolin_dns_providers::Api;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    conformance::{LAB, apply, plan},
    stand_in::{Record, Reply, Request, StandIn, TOKEN, Zone, full, items, reply, text},
};

conformance!();

/// Seconds of actions. Thirty that the tests of dns-lexicon have recorded took 2 to 17 s, with a median of 4 s.
const ACTION_SECONDS: [u64; 7] = [4, 2, 5, 17, 4, 3, 4];

async fn start() -> StandIn {
    StandIn::start(Api::Hetzner, |zone, request| handle(zone, request, || Duration::ZERO)).await
}

/// Starts a stand-in that is as slow as the service.
pub(crate) async fn start_slow() -> StandIn {
    let mut times = ACTION_SECONDS.into_iter().cycle().map(Duration::from_secs);
    StandIn::start(Api::Hetzner, move |zone, request| handle(zone, request, || times.next().unwrap())).await
}

fn error(status: u16, code: &str) -> Reply {
    reply(status, json!({"error": {"code": code, "message": code}}))
}

fn action(status: &str) -> Value {
    json!({"action": {"id": 7, "status": status, "error": null}})
}

fn handle(zone: &mut Zone, request: &Request, action_time: impl FnOnce() -> Duration) -> Reply {
    assert_eq!(request.headers["authorization"], format!("Bearer {TOKEN}"));
    match request.route.as_str() {
        "GET /v1/zones" if request.query["name"] == "example.com" => {
            reply(200, json!({"zones": [{"id": 1, "name": "example.com", "mode": "primary", "ttl": 3600}]}))
        }
        "GET /v1/zones" => reply(200, json!({"zones": []})),
        "GET /v1/zones/example.com/rrsets" => {
            list(zone, &request.query["name"], request.query["page"].parse().unwrap())
        }
        "GET /v1/zones/actions/7" => {
            reply(200, action(if zone.pending.is_some() { "running" } else { "success" }))
        }
        _ if zone.pending.is_some() => error(423, "locked"),
        _ => {
            let before = zone.records.clone();
            if !change(zone, request) {
                return error(409, "conflict");
            }
            zone.pending =
                Some((Instant::now() + action_time(), std::mem::replace(&mut zone.records, before)));
            reply(201, action("running"))
        }
    }
}

/// Each page has one set.
fn list(zone: &Zone, name: &str, page: usize) -> Reply {
    let sets: Vec<_> = zone.sets().into_iter().filter(|set| set[0].name == full(name)).collect();
    let set = sets.get(page - 1).map(|set| {
        let records: Vec<_> = set.iter().map(|r| json!({"value": r.value, "comment": r.extra})).collect();
        let ttl = Some(set[0].ttl).filter(|ttl| *ttl != 3600);
        json!({"name": name, "type": set[0].kind, "ttl": ttl, "records": records})
    });
    let pagination =
        json!({"next_page": (page < sets.len()).then_some(page + 1), "total_entries": sets.len()});
    reply(200, json!({"rrsets": set.as_slice(), "meta": {"pagination": pagination}}))
}

/// Returns false if the set exists already, or no longer.
fn change(zone: &mut Zone, request: &Request) -> bool {
    let body = request.json();
    let ttl = || body["ttl"].as_u64().filter(|ttl| *ttl >= 60).unwrap();
    let route = request.route.replace(" /v1/zones/example.com/rrsets", "");
    let (name, kind, ttl) = match route.split('/').collect::<Vec<_>>()[..] {
        ["POST"] => (text(&body["name"]), text(&body["type"]), ttl()),
        ["POST", name, kind, "actions", "set_records"] => (name, kind, zone.remove(&full(name), kind)[0].ttl),
        ["POST", name, kind, "actions", "change_ttl"] => {
            let old = zone.remove(&full(name), kind);
            zone.records.extend(old.into_iter().map(|record| Record { ttl: ttl(), ..record }));
            return true;
        }
        ["DELETE", name, kind] => return !zone.remove(&full(name), kind).is_empty(),
        _ => panic!("unknown route {route}"),
    };
    assert!(!items(&body["records"]).is_empty());
    if !zone.remove(&full(name), kind).is_empty() {
        return false;
    }
    for record in items(&body["records"]) {
        zone.add(&full(name), kind, text(&record["value"]), ttl).extra =
            record["comment"].as_str().unwrap_or("").into();
    }
    true
}

#[tokio::test]
async fn foreign_records_keep_their_comments() {
    let server = start().await;
    server.add("lab", "A", "192.0.2.9", "office");
    apply(&mut server.client(LAB), "1", &[("lab", "A", 60, "192.0.2.1,192.0.2.9")]).await;
    assert!(server.records().iter().any(|record| record.extra == "office"));
}

#[tokio::test]
async fn a_failed_action_ends_the_write() {
    let server = start().await;
    let client = &mut server.client(LAB);
    let update = plan(client, "1", &[("lab", "A", 60, "192.0.2.1")]).await;
    server.fail_after(1, |_| reply(200, action("error")));
    assert!(client.write(&update).await.is_err());
    assert_eq!(server.count("POST"), 1);
}
