//! Webhook programs of external-dns. They list each record separately, and differ in how they apply a request.

use std::collections::BTreeSet;

use pangolin_dns_providers::Api;
use serde_json::{Value, json};

use crate::{
    conformance::{LAB, apply},
    stand_in::{Reply, Request, StandIn, Zone, items, reply, text},
};

conformance!();

/// How a program applies a request. docs/dns-providers.md names the real ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// Each set changes in one step. A deletion removes all its values.
    WholeSets,
    /// One call for each value: first all deletions, then all creations.
    DeletesFirst,
    /// One call for each value: an update creates all new values, and then deletes all old ones.
    CreatesFirst,
    /// Uses only the first value of a set.
    OneValue,
    /// Creates all values, but an update only changes the first. A deletion removes all.
    UpdatesOneValue,
    /// Like `DeletesFirst`, at a provider that refuses TTLs below 600.
    NeedsLongTtl,
    /// The same, but the program reports success.
    HidesErrors,
    /// Like `WholeSets`, but it skips TXT records.
    SkipsTexts,
    /// Like `DeletesFirst`, but it reports success although the provider refuses wildcards.
    SkipsWildcards,
}

async fn start() -> StandIn {
    start_program(Program::WholeSets).await
}

pub(crate) async fn start_program(program: Program) -> StandIn {
    StandIn::start(Api::Webhook, move |zone, request| handle(program, zone, request)).await
}

fn handle(program: Program, zone: &mut Zone, request: &Request) -> Reply {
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
            let is_applied = program.apply(zone, &body).is_some() || program == Program::HidesErrors;
            reply(if is_applied { 204 } else { 500 }, "")
        }
        _ => reply(404, ""),
    }
}

fn key(endpoint: &Value) -> (&str, &str) {
    (text(&endpoint["dnsName"]), text(&endpoint["recordType"]))
}

fn targets(endpoint: &Value) -> BTreeSet<&str> {
    items(&endpoint["targets"]).iter().map(text).collect()
}

impl Program {
    fn has_whole_sets(self) -> bool {
        matches!(self, Self::WholeSets | Self::SkipsTexts)
    }

    fn apply(self, zone: &mut Zone, body: &Value) -> Option<()> {
        let [creations, old, new, deletions] =
            ["create", "updateOld", "updateNew", "delete"].map(|list| items(&body[list]));
        deletions.iter().try_for_each(|endpoint| self.delete(zone, endpoint))?;
        creations.iter().try_for_each(|endpoint| self.create(zone, endpoint))?;
        match self {
            Self::CreatesFirst => {
                new.iter().try_for_each(|endpoint| self.create(zone, endpoint))?;
                old.iter().try_for_each(|endpoint| self.delete(zone, endpoint))
            }
            Self::UpdatesOneValue => new.iter().try_for_each(|endpoint| {
                let first = zone.records.iter_mut().find(|r| (&*r.name, &*r.kind) == key(endpoint))?;
                first.value = (*targets(endpoint).first()?).to_owned();
                Some(())
            }),
            _ => {
                old.iter().try_for_each(|endpoint| self.delete(zone, endpoint))?;
                new.iter().try_for_each(|endpoint| self.create(zone, endpoint))
            }
        }
    }

    fn create(self, zone: &mut Zone, endpoint: &Value) -> Option<()> {
        let (name, kind) = key(endpoint);
        if (self == Self::SkipsTexts && kind == "TXT")
            || (self == Self::SkipsWildcards && name.starts_with('*'))
        {
            return Some(());
        }
        let least_ttl = if matches!(self, Self::NeedsLongTtl | Self::HidesErrors) { 600 } else { 30 };
        let ttl = endpoint["recordTTL"].as_u64().filter(|ttl| *ttl >= least_ttl)?;
        assert!(endpoint["providerSpecific"][0]["value"] != "true");
        let existing: Vec<_> =
            zone.records.iter().filter(|r| r.name == name && r.kind == kind).cloned().collect();
        assert!(
            existing.iter().all(|r| r.ttl == ttl) || self == Self::CreatesFirst,
            "different TTLs in one set"
        );
        for value in targets(endpoint).into_iter().take(if self == Self::OneValue { 1 } else { usize::MAX }) {
            if existing.iter().any(|r| self.has_whole_sets() || r.value == value) {
                return None;
            }
            zone.add(name, kind, value, ttl);
            if !self.has_whole_sets() {
                zone.publish();
            }
        }
        Some(())
    }

    fn delete(self, zone: &mut Zone, endpoint: &Value) -> Option<()> {
        let (name, kind) = key(endpoint);
        if self.has_whole_sets() || self == Self::UpdatesOneValue {
            zone.remove(name, kind);
            return Some(());
        }
        for value in targets(endpoint) {
            let index =
                zone.records.iter().position(|r| r.name == name && r.kind == kind && r.value == value);
            zone.records.remove(index?);
            zone.publish();
        }
        Some(())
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
