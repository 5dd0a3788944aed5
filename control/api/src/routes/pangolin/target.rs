//! Pangolin's requests that create and change a target.

use pangolin_core::{ClusterState, ResourceId, model::TargetSpec, record::HealthCheck};
use serde_json::{Map, Value, json};

use super::{
    fields::{Fields, unsupported},
    resource::raw_port,
};
use crate::failure::ApiFailure;

/// The default priority in Pangolin, where it is the order of paths. Here, the longest path has priority.
pub(super) const PRIORITY: u16 = 100;

/// Converts a new target, or a change of the target `before`.
pub(crate) fn target(
    fields: &mut Fields,
    state: &ClusterState,
    resource: ResourceId,
    before: Option<&TargetSpec>,
) -> Result<(), ApiFailure> {
    let raw = raw_port(state, resource).map(|(protocol, _)| protocol);
    fields.only("mode", &[json!(raw.unwrap_or("http"))], "use the mode of the resource")?;
    if before.is_some()
        && let Some(site) = fields.take::<u64>("siteId")?
    {
        let settings = fields.rest.entry("settings").or_insert_with(|| json!({}));
        let invalid = || unsupported("settings", "use an object");
        settings.as_object_mut().ok_or_else(invalid)?.insert("siteId".to_owned(), site.into());
    }
    rewrite(fields, before)?;
    health_check(fields, before)?;
    if fields.is_pangolin {
        let reason = "the longest path has priority. For backup targets, use /target/ID/share";
        fields.only("priority", &[json!(PRIORITY)], reason)?;
        if let Some(protocol) = raw.filter(|_| before.is_none() && fields.get("method").is_none()) {
            fields.set("method", protocol);
        }
    }
    Ok(())
}

/// Converts `rewritePathType`. Here, `rewritePath` always replaces the part of the path that has matched.
fn rewrite(fields: &mut Fields, before: Option<&TargetSpec>) -> Result<(), ApiFailure> {
    let Some(kind) = fields.take::<String>("rewritePathType")? else { return Ok(()) };
    let known = before.and_then(|before| before.path_match_type).unwrap_or_default();
    let matching = fields.get("pathMatchType").cloned().unwrap_or_else(|| json!(known));
    match (kind.as_str(), matching.as_str()) {
        ("stripPrefix", Some("prefix")) if fields.get("rewritePath").is_none_or(|path| path == "") => {
            fields.set("rewritePath", "/");
        }
        ("stripPrefix" | "prefix", Some("prefix")) | ("exact", Some("exact")) => {}
        _ => {
            let reason = "use prefix or stripPrefix with the match type prefix, or exact with exact";
            return Err(unsupported("rewritePathType", reason));
        }
    }
    Ok(())
}

/// Converts the fields that start with `hc`.
fn health_check(fields: &mut Fields, before: Option<&TargetSpec>) -> Result<(), ApiFailure> {
    let known = before.and_then(|before| before.health_check.as_ref());
    let is_enabled = fields.take::<bool>("hcEnabled")?;
    let (mode, path) = (fields.take::<String>("hcMode")?, fields.take::<String>("hcPath")?);
    let mut check = Map::new();
    for (name, own) in
        [("hcInterval", "interval"), ("hcTimeout", "timeout"), ("hcUnhealthyThreshold", "unhealthyThreshold")]
    {
        check.extend(fields.take::<u32>(name)?.map(|number| (own.to_owned(), number.into())));
    }
    let stored = json!(before);
    let own = |name| fields.get(name).unwrap_or(&stored[name]).clone();
    let method = Some(own("method")).filter(|method| !method.is_null()).unwrap_or_else(|| json!("http"));
    let interval = known.map_or_else(|| HealthCheck::default().interval, |known| known.interval);
    let interval = check.get("interval").cloned().unwrap_or_else(|| json!(interval));
    let fixed = [
        ("hcHostname", own("ip"), "checks use the address of the target"),
        ("hcPort", own("port"), "checks use the port of the target"),
        ("hcScheme", method, "checks use the method of the target"),
        ("hcUnhealthyInterval", interval, "checks have one interval: use the value of hcInterval"),
        ("hcMethod", json!("GET"), "checks use GET"),
        ("hcHeaders", json!([]), "checks have no header fields of their own"),
        ("hcFollowRedirects", json!(true), "checks follow redirects"),
        ("hcStatus", Value::Null, "checks can't expect a single status"),
        ("hcTlsServerName", json!(""), "set tlsServerName of the target instead"),
        ("hcHealthyThreshold", json!(1), "one successful check makes a target healthy"),
    ];
    let is_used = is_enabled.unwrap_or(known.is_some());
    for (name, allowed, reason) in fixed {
        // Forms send all fields, also for a check that is switched off.
        fields
            .only(name, &[allowed], reason)
            .or_else(|failure| if is_used { Err(failure) } else { Ok(()) })?;
    }
    match (mode.as_deref(), path) {
        (Some("tcp"), _) => check.extend([("path".to_owned(), Value::Null)]),
        (Some("http") | None, Some(path)) => check.extend([("path".to_owned(), path.into())]),
        (Some("http") | None, None) => {}
        _ => return Err(unsupported("hcMode", "use http or tcp")),
    }
    let needs_path = known.is_none_or(|known| known.path.is_none() && mode.is_some());
    match is_enabled {
        Some(false) => fields.set("healthCheck", Value::Null),
        None if check.is_empty() => {}
        _ if is_used => {
            if needs_path {
                check.entry("path").or_insert_with(|| "/".into());
            }
            fields.set("healthCheck", check);
        }
        _ => return Err(unsupported("hcEnabled", "the target has no health check: set it to true")),
    }
    Ok(())
}
