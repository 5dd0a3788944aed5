//! The webhook protocol of external-dns. The program decides the order within a request, so each phase has its own.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use pangolin_core::{
    HostName,
    decide::dns_provider::{ProviderRecords, RecordUpdate, SetChange},
    model::record::RecordKind,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    Result,
    listing::{Entry, Listing, Phase, in_phases},
    spelling::{Escapes, parse_name},
    transport::{Response, Transport, no_zone},
};

/// The zones of a webhook program.
#[derive(Default)]
pub(crate) struct Webhook {
    listing: Listing<Endpoint>,
}

/// The domains that the program changes. Without any, it changes all.
#[derive(Default, Deserialize)]
struct DomainFilter {
    #[serde(alias = "filters", alias = "Filters")]
    include: Option<Vec<String>>,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    dns_name: String,
    record_type: String,
    #[serde(default)]
    targets: BTreeSet<String>,
    #[serde(default, rename = "recordTTL")]
    ttl: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    set_identifier: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider_specific: Option<Vec<Property>>,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
struct Property {
    name: String,
    value: String,
}

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Changes {
    create: Vec<Endpoint>,
    update_old: Vec<Endpoint>,
    update_new: Vec<Endpoint>,
    delete: Vec<Endpoint>,
}

impl Property {
    fn enables(&self, feature: &str) -> bool {
        self.name.ends_with(feature) && self.value == "true"
    }
}

impl Endpoint {
    fn has(&self, feature: &str) -> bool {
        self.provider_specific.iter().flatten().any(|property| property.enables(feature))
    }

    /// Returns whether it is an alias or has a routing policy. An update can't remove these.
    fn is_routed(&self) -> bool {
        self.has("alias") || self.set_identifier.as_ref().is_some_and(|id| !id.is_empty())
    }
}

impl Changes {
    fn update(&mut self, old: Endpoint, new: Endpoint) {
        if old != new {
            self.update_old.push(old);
            self.update_new.push(new);
        }
    }
}

/// Checks that the program accepts `zone`. It would ignore changes of other names without an error.
pub(crate) async fn find(http: &mut Transport, zone: &HostName) -> Result<Webhook> {
    let filter: Option<DomainFilter> = http.get("/").await?.json()?;
    let domains = filter.unwrap_or_default().include.unwrap_or_default();
    let contains_zone =
        |domain: &String| parse_name(domain.trim_start_matches('.')).is_none_or(|name| zone.is_within(&name));
    if domains.is_empty() || domains.iter().any(contains_zone) {
        Ok(Webhook::default())
    } else {
        Err(no_zone(zone))
    }
}

impl Webhook {
    pub(crate) async fn read(
        &mut self,
        http: &mut Transport,
        names: &BTreeSet<HostName>,
    ) -> Result<ProviderRecords> {
        self.parse_list(&http.get("/records").await?, names)
    }

    pub(crate) fn parse_list(
        &mut self,
        response: &Response,
        names: &BTreeSet<HostName>,
    ) -> Result<ProviderRecords> {
        self.listing = Listing::new(names, Escapes::Decimal);
        for endpoint in parse_endpoints(response)? {
            let entry = Entry {
                ttl: endpoint.ttl,
                spellings: endpoint.targets.iter().cloned().collect(),
                is_indirect: endpoint.is_routed() || endpoint.has("proxied"),
                details: endpoint.clone(),
            };
            self.listing.add(&endpoint.dns_name, &endpoint.record_type, entry);
        }
        Ok(self.listing.records())
    }

    pub(crate) async fn write(&self, http: &mut Transport, update: &RecordUpdate) -> Result<()> {
        let changes = in_phases(update);
        let mut wanted: Vec<_> = changes.iter().map(|(_, change)| self.wanted(change)).collect();
        raise_ttls(http, &mut wanted).await?;
        // The key also says whether a request follows the one that deletes conflicting sets in its phase.
        let mut requests = BTreeMap::<(Phase, bool), Changes>::new();
        for ((phase, change), new) in changes.into_iter().zip(wanted) {
            let entries = self.listing.entries(change).iter().map(|entry| entry.details.clone());
            match self.current(change) {
                Some(old) if !new.targets.is_empty() => {
                    let mut interim = new.clone();
                    if change.kind != RecordKind::Txt && !new.targets.is_subset(&old.targets) {
                        interim.targets.extend(old.targets.iter().cloned());
                    }
                    requests.entry((phase, true)).or_default().update(old, interim.clone());
                    requests.entry((Phase::Deletions, false)).or_default().update(interim, new);
                }
                _ => {
                    requests.entry((phase, false)).or_default().delete.extend(entries);
                    if !new.targets.is_empty() {
                        requests.entry((phase, true)).or_default().create.push(new);
                    }
                }
            }
        }
        for request in requests.values() {
            if *request != Changes::default() {
                http.send(Method::POST, "/records", json!(request).to_string()).await?.check()?;
            }
        }
        Ok(())
    }

    /// Returns the set as one endpoint, if it can be updated. Some programs list each record separately.
    fn current(&self, change: &SetChange) -> Option<Endpoint> {
        let entries = self.listing.entries(change);
        let targets = entries.iter().flat_map(|entry| &entry.spellings).cloned().collect();
        let merged = Endpoint {
            targets,
            ..entries.iter().max_by_key(|entry| (entry.is_indirect, entry.ttl))?.details.clone()
        };
        (!merged.is_routed()).then_some(merged)
    }

    fn wanted(&self, change: &SetChange) -> Endpoint {
        let mut endpoint = self.current(change).unwrap_or_else(|| Endpoint {
            dns_name: change.name.to_string(),
            record_type: change.kind.to_string(),
            ..Endpoint::default()
        });
        for property in endpoint.provider_specific.iter_mut().flatten() {
            if property.enables("proxied") {
                property.value = "false".into();
            }
        }
        Endpoint { targets: self.listing.wanted(change), ttl: change.after.ttl, ..endpoint }
    }
}

/// Applies the provider's minimum TTL, which only the program knows. Other adjustments could enable a proxy.
async fn raise_ttls(http: &mut Transport, wanted: &mut [Endpoint]) -> Result<()> {
    let body = json!(wanted.iter().filter(|endpoint| !endpoint.targets.is_empty()).collect::<Vec<_>>());
    let response = http.send(Method::POST, "/adjustendpoints", body.to_string()).await?;
    if response.status == 404 {
        return Ok(());
    }
    let key = |endpoint: &Endpoint| (parse_name(&endpoint.dns_name), endpoint.record_type.clone());
    let ttls: BTreeMap<_, _> =
        parse_endpoints(&response)?.iter().map(|adjusted| (key(adjusted), adjusted.ttl)).collect();
    for endpoint in wanted {
        endpoint.ttl = endpoint.ttl.max(ttls.get(&key(endpoint)).copied().unwrap_or(0));
    }
    Ok(())
}

/// Programs in Go encode an empty list as `null`.
fn parse_endpoints(response: &Response) -> Result<Vec<Endpoint>> {
    Ok(response.json::<Option<_>>()?.unwrap_or_default())
}
