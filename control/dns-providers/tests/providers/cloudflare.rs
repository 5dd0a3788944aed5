//! Cloudflare: single records with IDs, and batches.

use pangolin_core::decide::dns_provider::ProviderError;
use pangolin_dns_providers::Api;
use serde_json::{Value, json};

use crate::{
    conformance::{LAB, add_other_records, apply, names, plan},
    stand_in::{Reply, Request, StandIn, TOKEN, Zone, items, reply, text},
};

conformance!(a_late_write_changes_nothing);

pub(crate) async fn start() -> StandIn {
    StandIn::start(Api::Cloudflare, handle).await
}

fn error(code: u32) -> Reply {
    reply(400, json!({"success": false, "errors": [{"code": code, "message": "rejected"}], "result": null}))
}

fn page(all: &[Value], number: usize) -> Reply {
    let result = all.chunks(400).nth(number - 1).unwrap_or_default();
    reply(
        200,
        json!({"success": true, "errors": [], "result": result, "result_info": {"total_count": all.len()}}),
    )
}

fn handle(zone: &mut Zone, request: &Request) -> Reply {
    assert_eq!(request.headers["authorization"], format!("Bearer {TOKEN}"));
    match request.route.as_str() {
        "GET /client/v4/zones" if request.query["name"] == "example.com" => {
            let zones = [("z1", "active"), ("z2", "moved")];
            page(&zones.map(|(id, status)| json!({"id": id, "name": "example.com", "status": status})), 1)
        }
        "GET /client/v4/zones" => page(&[], 1),
        "GET /client/v4/zones/z1/dns_records" => {
            let records = zone.records.iter().filter(|r| r.name.ends_with(&request.query["name.endswith"]));
            let records = records.map(|r| {
                json!({"id": r.id.to_string(), "name": r.name, "type": r.kind, "content": r.value,
                    "ttl": r.ttl, "proxied": r.extra == "proxied"})
            });
            page(&records.collect::<Vec<_>>(), request.query["page"].parse().unwrap())
        }
        "POST /client/v4/zones/z1/dns_records/batch" => {
            batch(zone, &request.json()).unwrap_or_else(|| error(81_044))
        }
        _ => error(7003),
    }
}

fn batch(zone: &mut Zone, body: &Value) -> Option<Reply> {
    let [deletes, patches, posts] = ["deletes", "patches", "posts"].map(|list| items(&body[list]));
    assert!(deletes.len() + patches.len() + posts.len() <= 200);
    let ttl = |item: &Value| item["ttl"].as_u64().filter(|ttl| (60..=86_400).contains(ttl)).unwrap();
    let id = |item: &Value| text(&item["id"]).parse::<usize>().unwrap();
    for item in deletes {
        zone.records.remove(zone.records.iter().position(|r| r.id == id(item))?);
    }
    for item in patches {
        let record = zone.records.iter_mut().find(|r| r.id == id(item))?;
        record.ttl = ttl(item);
        record.value = item["content"].as_str().unwrap_or(&record.value).into();
        if item["proxied"] == false {
            record.extra.clear();
        }
    }
    for item in posts {
        zone.add(text(&item["name"]), text(&item["type"]), text(&item["content"]), ttl(item));
    }
    Some(if zone.is_valid() { reply(200, json!({"success": true, "result": {}})) } else { error(81_058) })
}

#[tokio::test]
async fn proxied_addresses_are_replaced_in_place() {
    let server = start().await;
    server.add("lab", "A", "192.0.2.1", "proxied");
    server.add("lab", "A", "192.0.2.9", "proxied");
    assert!(
        apply(&mut server.client(LAB), "1", &[("lab", "A", 3600, "192.0.2.1,192.0.2.2")]).await[0]
            .is_indirect
    );
    assert!(server.records().iter().all(|record| record.kind != "A" || record.id <= 2));
}

#[tokio::test]
async fn each_batch_of_a_long_write_depends_on_the_marker() {
    let server = start().await;
    let labels: Vec<_> = (0..150).map(|n| format!("{n}.lab")).collect();
    let sets: Vec<_> = labels.iter().map(|name| (name.as_str(), "A", 60, "192.0.2.1,192.0.2.2")).collect();
    let old = &mut server.client(LAB);
    let new = &mut server.client(LAB);
    apply(old, "1", &[]).await;
    let late = plan(old, "2", &sets).await;
    apply(new, "3", &[]).await;
    assert_eq!((old.write(&late).await, server.records().len()), (Err(ProviderError::Changed), 1));
    apply(new, "4", &sets).await;
}

#[tokio::test]
async fn a_missing_page_and_an_invalid_token_are_detected() {
    let server = start().await;
    add_other_records(&server);
    server.fail_after(3, |_| page(&[], 2));
    assert!(server.client(LAB).read(&names(&["lab"])).await.unwrap_err().to_string().contains("incomplete"));
    server.fail_after(0, |_| error(6003));
    assert!(matches!(server.client(LAB).read(&names(&["lab"])).await, Err(ProviderError::Refused(_))));
}
