//! Converts one target.

use serde_json::{Value, json};

use super::{
    Result,
    fields::{Fields, set},
    imported_name,
};
use crate::{
    name::{Slug, url_host},
    typed::target_address,
};

/// Pangolin's default priority. There, it orders paths. Here, the longest path always wins.
const PRIORITY: u32 = 100;

/// Adds a target's fields to `entry`, which has those that Pangolin sets for the whole resource.
pub(super) fn convert(
    mut fields: Fields,
    mode: &str,
    mut entry: Value,
    site: Option<&Slug>,
    warnings: &mut Vec<String>,
) -> Result<Value> {
    fields.skip(&["internal-port"], warnings);
    let method = match (mode, fields.text("method")?.map(|method| method.to_lowercase())) {
        (_, None) => mode.to_owned(),
        ("http", Some(method)) if ["http", "https", "h2c"].contains(&method.as_str()) => method,
        ("http", Some(_)) => return Err(fields.error("method", "use http, https or h2c")),
        _ => return Err(fields.error("method", "only targets of http resources have a method")),
    };
    if fields.number("priority")?.is_some_and(|priority| priority != PRIORITY) {
        return Err(
            fields.error("priority", "not supported, because the longest path always wins: remove it")
        );
    }
    set(&mut entry, "enabled", fields.flag("enabled")?);
    paths(&mut fields, &mut entry)?;
    // After an import, labels and blueprints still contain the name that the site had in Pangolin.
    let is_own =
        |old: &String| site.is_some() && Slug::from_title(&imported_name("site", old)).as_ref() == site;
    let named = fields.text("site")?.filter(|named| !is_own(named));
    let site = named.map(|site| site.to_lowercase()).or_else(|| site.map(Slug::to_string));
    let (host, port, check) = (fields.text("hostname")?, fields.port("port")?, fields.object("healthcheck")?);
    fields.finish()?;
    let missing = |name: &str| fields.error("", &format!("missing field {name}"));
    let (host, port) = (host.ok_or_else(|| missing("hostname"))?, port.ok_or_else(|| missing("port"))?);
    let address = target_address(&host).map_err(|error| fields.error("hostname", &error.to_string()))?;
    entry["site"] = site.ok_or_else(|| missing("site"))?.into();
    entry["url"] = format!("{method}://{}:{port}", url_host(&address)).into();
    if let Some(check) = check {
        set(&mut entry, "health_check", health_check(check, (&method, &host, port), warnings)?);
    }
    Ok(entry)
}

fn paths(fields: &mut Fields, entry: &mut Value) -> Result<()> {
    fields.alias("rewritePath", "rewrite-path")?;
    let kind = fields.text("path-match")?;
    let rewrite = match (fields.text("rewrite-match")?.as_deref(), kind.as_deref().unwrap_or("prefix")) {
        (_, "regex") => return Err(fields.error("path-match", "regex is not supported: use prefix or exact")),
        (Some("stripPrefix"), _) => fields.text("rewrite-path")?.or_else(|| Some("/".to_owned())),
        (Some(rewritten), matched) if rewritten != matched => {
            return Err(fields.error("rewrite-match", "use stripPrefix, or the value of path-match"));
        }
        _ => fields.text("rewrite-path")?,
    };
    let path = fields.text("path")?;
    set(entry, "path_match_type", kind.filter(|_| path.is_some()));
    set(entry, "path", path);
    set(entry, "rewrite_path", rewrite);
    Ok(())
}

fn health_check(
    mut fields: Fields,
    (method, host, port): (&str, &str, u16),
    warnings: &mut Vec<String>,
) -> Result<Option<Value>> {
    if fields.flag("enabled")? == Some(false) {
        return Ok(None);
    }
    let mut differing = Vec::from_iter(fields.take("headers").map(|_| "headers"));
    let skipped = [
        "name",
        "unhealthy-interval",
        "unhealthyInterval",
        "healthy-threshold",
        "follow-redirects",
        "followRedirects",
    ];
    fields.skip(&skipped, warnings);
    let scheme = if method == "https" { "https" } else { "http" };
    for (name, only) in [
        ("hostname", host),
        ("port", &port.to_string()),
        ("scheme", scheme),
        ("method", "GET"),
        ("status", "200"),
    ] {
        if fields.text(name)?.is_some_and(|value| !value.eq_ignore_ascii_case(only)) {
            differing.push(name);
        }
    }
    let mut check = json!({});
    match fields.text("mode")?.as_deref() {
        None | Some("http") => check["path"] = fields.text("path")?.as_deref().unwrap_or("/").into(),
        Some("tcp") => fields.skip(&["path"], warnings),
        Some(_) => return Err(fields.error("mode", "use http or tcp")),
    }
    // Another request than the intended one could make a working target unhealthy.
    for name in differing {
        check = json!({});
        warnings.push(
            fields.error(name, &format!("the check only connects to the target; {}", super::NO_EFFECT)),
        );
    }
    for name in ["interval", "timeout", "unhealthy-threshold"] {
        set(&mut check, &name.replace('-', "_"), fields.number(name)?);
    }
    fields.finish().map(|()| Some(check))
}
