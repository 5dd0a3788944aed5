//! Adds the fields that scripts read from Pangolin's responses.

use std::collections::BTreeMap;

use pangolin_core::{
    ClusterState, ResourceId, RoleId, SiteId, TargetId,
    edit::pangolin::PRIORITY,
    model::{Key, OrgSpec, RoleSpec, SiteSpec, TargetSpec, record::Target, request_log::Counts},
};
use pangolin_wire::TargetCondition;
use serde_json::{Value, json};

use super::{
    resource::{CHOSEN_NAME, raw_port},
    rules::applies_rules,
    sent::PangolinObject,
};
use crate::{
    call::Call,
    routes::{site_status, usage},
};

/// Returns the function that adds fields to the data of a response below `/v1`. `endpoint` is the name of its type.
pub(crate) async fn added_fields(call: Call, endpoint: &'static str) -> impl FnOnce(&mut Value) {
    let traffic = if endpoint == "GetSites" { usage::by_site(&call).await } else { BTreeMap::new() };
    move |data| add_fields(&Call { state: call.app.cluster.state(), ..call }, endpoint, &traffic, data)
}

fn add_fields(call: &Call, endpoint: &str, traffic: &BTreeMap<u64, Counts>, data: &mut Value) {
    let state = &call.state;
    let id = |object: &Value, name: &str| object[name].as_u64().unwrap_or_default();
    match endpoint {
        "PutOrg" | "GetOrg" | "PostOrg" | "GetOrgs" => {
            let key = |org: &Value| org["orgId"].as_str()?.parse().ok().map(Key::Org);
            each(data, "orgs", |org| key(org).map(|key| shown::<OrgSpec>(state, &key)).unwrap_or_default());
            if endpoint == "GetOrg" {
                extend(data, json!({ "org": data }));
            }
        }
        "PutRole" | "GetRole" | "PostRole" | "GetRoles" | "GetResourceRoles" => {
            each(data, "roles", |role| shown::<RoleSpec>(state, &Key::Role(RoleId(id(role, "roleId")))));
        }
        "PutSite" | "GetSite" | "GetSiteByName" | "PostSite" | "GetSites" => {
            let online = site_status::online(&call.app.node.situation());
            each(data, "sites", |site| {
                let id = SiteId(id(site, "siteId"));
                let mut fields = json!({
                    "type": if site["local"].is_null() { "newt" } else { "local" },
                    "online": online.contains(&id),
                    "newtVersion": site["connector"]["version"],
                });
                if endpoint == "GetSites" {
                    let bytes =
                        traffic.get(&id.0).map_or([0; 2], |counts| [counts.bytes_in, counts.bytes_out]);
                    [fields["megabytesIn"], fields["megabytesOut"]] =
                        bytes.map(|bytes| json!(bytes as f64 / f64::from(1 << 20)));
                }
                extend(&mut fields, shown::<SiteSpec>(state, &Key::Site(id)));
                fields
            });
        }
        "PutDomain" | "GetDomain" | "GetDomains" => each(
            data,
            "domains",
            |domain| json!({ "domainId": domain["domainId"].to_string(), "verified": true, "type": "ns" }),
        ),
        "PutResource" | "GetResource" | "GetResourceByName" | "PostResource" | "GetResources" => {
            each(data, "resources", |shown| {
                resource(call, ResourceId(id(shown, "resourceId"))).unwrap_or_default()
            });
        }
        "PutTarget" | "GetTarget" | "PostTarget" | "GetTargets" => {
            each(data, "targets", |shown| target(call, TargetId(id(shown, "targetId"))).unwrap_or_default());
        }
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

fn shown<T: PangolinObject>(state: &ClusterState, key: &Key) -> Value {
    state.get::<T>(key).map(|spec| spec.shown().0).into()
}

fn resource(call: &Call, id: ResourceId) -> Option<Value> {
    let state = &call.state;
    let spec = state.resource_spec(id)?;
    let raw = raw_port(state, id);
    let mut sent = spec.shown();
    if sent.0.remove(CHOSEN_NAME) == Some(Value::Null) {
        sent.0.extend(["subdomain", "domainId"].map(|name| (name.to_owned(), Value::Null)));
    }
    // A client must notice that someone has changed a target.
    for target in state.targets_of(id).filter_map(|target| state.target_spec(target.id)) {
        for (name, own) in
            [("setHostHeader", &target.host_header), ("tlsServerName", &target.tls_server_name)]
        {
            if sent
                .text(name)
                .is_some_and(|sent| !sent.eq_ignore_ascii_case(own.as_deref().unwrap_or_default()))
            {
                sent.set(name, Some(own.clone()));
            }
        }
    }
    // Viewers don't get the values of header fields. Earlier versions have always returned a list.
    let can_change = call.view().can_change(&Key::Resource(id));
    sent.set("headers", sent.0.get("requestHeaders").cloned().filter(|_| can_change));
    sent.0.retain(|name, value| match name.as_str() {
        "requestHeaders" | "responseHeaders" => can_change && !value.is_null(),
        "ssl" => !value.is_null(),
        _ => true,
    });
    let targets = state.targets_of(id).map(|target| {
        json!({
            "targetId": target.id, "ip": target.host, "port": target.port, "enabled": target.enabled,
            "healthStatus": health(call, target), "siteName": state.sites().get(&target.site).map(|site| &site.name),
        })
    });
    let mut fields = json!({
        "domainId": spec.domain_id.to_string(),
        "http": raw.is_none(),
        "mode": raw.map_or("http", |(protocol, _)| protocol),
        "protocol": raw.map_or("tcp", |(protocol, _)| protocol),
        "proxyPort": raw.map(|(_, number)| number),
        "ssl": raw.is_none(),
        "sso": spec.access.admitted_users().is_some(),
        "blockAccess": false,
        "emailWhitelistEnabled": !spec.access.guests.is_empty(),
        "applyRules": applies_rules(&spec.access),
        "whitelist": !spec.access.guests.is_empty(),
        "passwordId": spec.access.password.is_some().then_some(id),
        "pincodeId": spec.access.pin.is_some().then_some(id),
        "headerAuthId": (!spec.access.basic.is_empty()).then_some(id),
        "targets": Value::from_iter(targets),
    });
    extend(&mut fields, sent.0.into());
    Some(fields)
}

fn target(call: &Call, id: TargetId) -> Option<Value> {
    let target = call.state.targets().get(&id)?;
    let mut fields = shown::<TargetSpec>(&call.state, &Key::Target(id));
    (fields["priority"], fields["hcHealth"]) = (PRIORITY.into(), health(call, target).into());
    if !call.view().can_change(&Key::Resource(target.resource)) {
        fields["hcHeaders"] = Value::Null;
    }
    Some(fields)
}

fn health(call: &Call, target: &Target) -> &'static str {
    match call.app.node.target_state(&call.state, target).map(|state| state.standing) {
        Some(TargetCondition::Healthy) => "healthy",
        Some(TargetCondition::Unhealthy | TargetCondition::Unreachable) => "unhealthy",
        _ => "unknown",
    }
}
