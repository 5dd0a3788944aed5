//! Adds the fields that scripts read from Pangolin's responses.

use pangolin_core::{ClusterState, ResourceId, SiteId};
use serde_json::{Value, json};

use super::{
    resource::{is_sticky, raw_port},
    rules::applies_rules,
    target::PRIORITY,
};
use crate::{call::App, routes::site_status};

/// Adds fields to the data of a response below `/v1`. `endpoint` is the name of its type.
pub(crate) fn add_fields(app: &App, endpoint: &str, data: &mut Value) {
    match endpoint {
        "GetOrg" => extend(data, json!({ "org": data })),
        "PutSite" | "GetSite" | "GetSiteByName" | "PostSite" | "GetSites" => {
            let online = site_status::online(&app.node.situation());
            each(data, "sites", |site| {
                json!({
                    "type": if site["local"].is_null() { "newt" } else { "local" },
                    "online": site["siteId"].as_u64().is_some_and(|id| online.contains(&SiteId(id))),
                    "newtVersion": site["connector"]["version"],
                })
            });
        }
        "PutDomain" | "GetDomain" | "GetDomains" => each(
            data,
            "domains",
            |domain| json!({ "domainId": domain["domainId"].to_string(), "verified": true, "type": "ns" }),
        ),
        "PutResource" | "GetResource" | "GetResourceByName" | "PostResource" | "GetResources" => {
            let state = app.cluster.state();
            each(data, "resources", |shown| resource(&state, shown).unwrap_or_default());
        }
        "PutTarget" | "GetTarget" | "PostTarget" | "GetTargets" => each(data, "targets", target),
        "GetOrgUsers" => {
            each(data, "users", |user| json!({ "id": user["userId"].to_string(), "username": user["email"] }))
        }
        _ => {}
    }
    if let Some(page) = data.get_mut("pagination")
        && let (Some(limit @ 1..), Some(offset)) = (page["limit"].as_u64(), page["offset"].as_u64())
    {
        extend(page, json!({ "pageSize": limit, "page": (offset / limit).saturating_add(1) }));
    }
}

/// Adds fields to each entry of a list, or to the data if it is a single object.
fn each(data: &mut Value, list: &str, fields: impl Fn(&Value) -> Value) {
    let add = |object: &mut Value| extend(object, fields(object));
    match data.get_mut(list).and_then(Value::as_array_mut) {
        Some(entries) => entries.iter_mut().for_each(add),
        None => add(data),
    }
}

fn extend(object: &mut Value, more: Value) {
    if let (Some(object), Value::Object(more)) = (object.as_object_mut(), more) {
        object.extend(more);
    }
}

fn resource(state: &ClusterState, shown: &Value) -> Option<Value> {
    let id = ResourceId(shown["resourceId"].as_u64()?);
    let (spec, raw) = (state.resource_spec(id)?, raw_port(state, id));
    Some(json!({
        "domainId": spec.domain_id.to_string(),
        "http": raw.is_none(),
        "mode": raw.map_or("http", |(protocol, _)| protocol),
        "protocol": raw.map_or("tcp", |(protocol, _)| protocol),
        "proxyPort": raw.map(|(_, number)| number),
        "ssl": raw.is_none(),
        "sso": spec.access.sign_in.is_some(),
        "blockAccess": false,
        "emailWhitelistEnabled": !spec.access.guests.is_empty(),
        "applyRules": applies_rules(&spec.access),
        "stickySession": is_sticky(spec),
    }))
}

fn target(shown: &Value) -> Value {
    let check = &shown["healthCheck"];
    json!({
        "priority": PRIORITY,
        "rewritePathType": Some(&shown["pathMatchType"]).filter(|_| !shown["rewritePath"].is_null()),
        "hcEnabled": !check.is_null(),
        "hcPath": check["path"],
        "hcInterval": check["interval"],
        "hcTimeout": check["timeout"],
        "hcUnhealthyThreshold": check["unhealthyThreshold"],
        "hcHealth": match shown["state"]["standing"].as_str() {
            Some("healthy") => "healthy",
            Some("unhealthy" | "unreachable") => "unhealthy",
            _ => "unknown",
        },
    })
}
