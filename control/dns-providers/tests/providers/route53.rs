//! Route 53: XML, a sorted list, and deletions that must match exactly.

use pangolin_core::decide::dns_provider::ProviderError;
use pangolin_dns_providers::Api;
use quick_xml::escape::{escape, unescape};

use crate::{
    conformance::{LAB, apply, names},
    stand_in::{Record, Reply, Request, StandIn, Zone, reply},
};

conformance!(a_late_write_changes_nothing);

pub(crate) async fn start() -> StandIn {
    StandIn::start(Api::Route53, handle).await
}

fn tag(name: &str, content: impl std::fmt::Display) -> String {
    format!("<{name}>{content}</{name}>")
}

fn contents<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    xml.split(&format!("<{name}>"))
        .skip(1)
        .map(|rest| rest.split_once(&format!("</{name}>")).unwrap().0)
        .collect()
}

fn error(code: &str, message: &str) -> Reply {
    reply(400, tag("ErrorResponse", tag("Error", tag("Code", code) + &tag("Message", message))))
}

fn sort_key(name: &str) -> String {
    name.trim_end_matches('.').replace('*', "\\052").rsplit('.').flat_map(|label| [label, "."]).collect()
}

/// Returns the sorted sets with their XML. Each routing policy has its own set.
fn sets(zone: &Zone) -> Vec<(Vec<Record>, String)> {
    let mut sets = Vec::new();
    for set in zone.sets().iter().flat_map(|set| set.chunk_by(|a, b| a.extra == b.extra)) {
        let Record { name, kind, ttl, extra, .. } = &set[0];
        let mut xml = tag("Name", name.replace('*', "\\052") + ".") + &tag("Type", kind) + extra;
        if !extra.contains("AliasTarget") {
            let values: String =
                set.iter().map(|r| tag("ResourceRecord", tag("Value", escape(&r.value)))).collect();
            xml += &(tag("TTL", ttl) + &tag("ResourceRecords", values));
        }
        sets.push((set.to_vec(), tag("ResourceRecordSet", xml)));
    }
    sets.sort_by_cached_key(|(set, _)| sort_key(&set[0].name));
    sets
}

fn handle(zone: &mut Zone, request: &Request) -> Reply {
    let scope = format!("AKID/{}/us-east-1/route53/aws4_request", &request.headers["x-amz-date"][..8]);
    assert!(request.headers["authorization"].starts_with(&format!("AWS4-HMAC-SHA256 Credential={scope},")));
    match request.route.as_str() {
        "GET /2013-04-01/hostedzonesbyname" => {
            let mut zones = String::new();
            for (id, name, is_private) in
                [(1, "example.com.", false), (2, "lab.example.com.", true), (3, "z.org.", false)]
            {
                if sort_key(name) >= sort_key(&request.query["dnsname"]) {
                    let config = tag("Config", tag("PrivateZone", is_private));
                    zones +=
                        &tag("HostedZone", format!("<Id>/hostedzone/Z{id}</Id><Name>{name}</Name>{config}"));
                }
            }
            reply(
                200,
                tag("ListHostedZonesByNameResponse", tag("HostedZones", zones) + &tag("IsTruncated", false)),
            )
        }
        "GET /2013-04-01/hostedzone/Z1/rrset" => {
            let first = (sort_key(&request.query["name"]), request.query.get("type"));
            let mut sets = sets(zone);
            sets.retain(|(set, _)| (sort_key(&set[0].name), Some(&set[0].kind)) >= first);
            let list: String = sets.iter().take(300).map(|(_, xml)| xml.as_str()).collect();
            let mut page = tag("ResourceRecordSets", list) + &tag("IsTruncated", sets.len() > 300);
            if let Some((set, xml)) = sets.get(300) {
                page +=
                    &(tag("NextRecordName", contents(xml, "Name")[0]) + &tag("NextRecordType", &set[0].kind));
            }
            reply(200, tag("ListResourceRecordSetsResponse", page))
        }
        "POST /2013-04-01/hostedzone/Z1/rrset/" => batch(zone, &request.body),
        _ => reply(404, ""),
    }
}

fn batch(zone: &mut Zone, body: &str) -> Reply {
    for change in contents(body, "Change") {
        let field = |name| contents(change, name)[0];
        let name = field("Name").trim_end_matches('.');
        if field("Action") == "DELETE" {
            let Some((set, _)) = sets(zone).into_iter().find(|(_, xml)| change.contains(xml)) else {
                return error(
                    "InvalidChangeBatch",
                    "but the values provided do not match the current values",
                );
            };
            zone.records.retain(|record| !set.contains(record));
        } else if zone.remove(name, field("Type")).is_empty() {
            for value in contents(change, "Value") {
                zone.add(name, field("Type"), &unescape(value).unwrap(), field("TTL").parse().unwrap());
            }
            assert!(zone.is_valid());
        } else {
            return error("InvalidChangeBatch", "but it already exists");
        }
    }
    reply(200, tag("ChangeResourceRecordSetsResponse", tag("ChangeInfo", tag("Status", "PENDING"))))
}

#[tokio::test]
async fn addresses_replace_aliases_and_routing_policies() {
    let server = start().await;
    server.add("lab", "A", "", &tag("AliasTarget", tag("HostedZoneId", "Z9") + &tag("DNSName", "cdn.test.")));
    for n in 1..3 {
        server.add("*.lab", "A", &format!("192.0.2.{n}"), &(tag("SetIdentifier", n) + &tag("Weight", n)));
    }
    for name in ["lab", "*.lab"] {
        assert!(apply(&mut server.client(LAB), name, &[(name, "A", 60, "192.0.2.1")]).await[0].is_indirect);
    }
}

#[tokio::test]
async fn throttling_is_a_rate_limit() {
    let server = start().await;
    server.fail_after(0, |_| error("Throttling", "Rate exceeded"));
    assert_eq!(server.client(LAB).read(&names(&["lab"])).await, Err(ProviderError::RateLimited(None)));
}
