//! Converts one resource.

use serde_json::{Value, json};

use super::{
    Defaults, Result, access,
    fields::{Fields, filled, set},
    target,
};
use crate::{name::Slug, typed::host_name, why::decision::cut};

/// Returns the entry of a manifest.
pub(super) fn convert(
    mut fields: Fields,
    name: &Slug,
    defaults: Defaults<'_>,
    warnings: &mut Vec<String>,
) -> Result<Value> {
    fields.refuse(&[
        "policy",
        "mtls",
        "auth-daemon",
        "ai-providers",
        "ai-budget",
        "forward-identity-headers",
    ])?;
    fields.skip(&["labels", "scheme", "match-base-domain"], warnings);
    for (old, new) in [
        ("protocol", "mode"),
        ("headers", "request-headers"),
        ("requestHeaders", "request-headers"),
        ("responseHeaders", "response-headers"),
    ] {
        fields.alias(old, new)?;
    }
    let mut entry = json!({});
    set(&mut entry, "name", fields.text("name")?);
    set(&mut entry, "enabled", fields.flag("enabled")?);
    set(&mut entry, "balancing", balancing(&mut fields)?);
    let mode = fields.text("mode")?.map_or_else(|| "http".to_owned(), |mode| mode.to_lowercase());
    let mut host = fields.text("full-domain")?;
    let mut shared = json!({});
    match mode.as_str() {
        "http" => {
            http(&mut fields, &mut entry, warnings)?;
            set(&mut shared, "host_header", fields.text("host-header")?);
            set(&mut shared, "tls_server_name", fields.text("tls-server-name")?);
        }
        "tcp" | "udp" => {
            fields.skip(&["ssl"], warnings);
            entry["ports"] = ports(&mut fields, &mode)?;
            host = host.or_else(|| defaults.domain.map(|domain| format!("{name}.{domain}")));
        }
        _ => {
            let reason = format!("{:?} is not supported: use http, tcp or udp", cut(&mode, 64));
            return Err(fields.error("mode", &reason));
        }
    }
    let targets = fields.objects("targets")?.into_iter();
    let targets =
        targets.map(|target| target::convert(target, &mode, shared.clone(), defaults.site, warnings));
    entry["targets"] = targets.collect::<Result<Value>>()?;
    fields.finish()?;
    let host = host.ok_or_else(|| fields.error("", "missing field full-domain; targets alone can't extend the resource of another site: publish it with a manifest"))?;
    let host = host_name(&host).map_err(|error| fields.error("full-domain", &error.to_string()))?;
    entry["host"] = host.as_str().into();
    Ok(entry)
}

fn balancing(fields: &mut Fields) -> Result<Option<&'static str>> {
    match fields.text("load-balancing-strategy")?.as_deref() {
        None | Some("wrr") => Ok(None),
        Some("p2c" | "leasttime") => Ok(Some("least-connections")),
        Some("hrw") => Ok(Some("address")),
        Some(_) => Err(fields.error("load-balancing-strategy", "use wrr, p2c, leasttime or hrw")),
    }
}

fn http(fields: &mut Fields, entry: &mut Value, warnings: &mut Vec<String>) -> Result<()> {
    if fields.flag("ssl")? == Some(false) {
        return Err(fields.error("ssl", "resources always use HTTPS: remove this field"));
    }
    entry["access"] = access::access(fields.object("auth")?, warnings)?;
    set(entry, "rules", filled(access::rules(fields.objects("rules")?)?));
    for (from, to) in [("request-headers", "request_headers"), ("response-headers", "response_headers")] {
        let header = |mut header: Fields| -> Result<Value> {
            let converted = json!({ "name": header.required("name")?, "value": header.required("value")? });
            header.finish().map(|()| converted)
        };
        set(entry, to, filled(fields.objects(from)?.into_iter().map(header).collect::<Result<Vec<_>>>()?));
    }
    set(entry, "maintenance", fields.object("maintenance")?.map(maintenance).transpose()?.flatten());
    Ok(())
}

fn maintenance(mut fields: Fields) -> Result<Option<Value>> {
    let switch = match fields.text("type")?.as_deref() {
        None | Some("forced") => "enabled",
        Some("automatic") => "automatic",
        Some(_) => return Err(fields.error("type", "use forced or automatic")),
    };
    let lines = ["title", "message", "estimated-time"].map(|name| fields.take(name));
    let lines: Vec<&str> = lines.iter().flatten().filter_map(Value::as_str).collect();
    let is_enabled = fields.flag("enabled")? == Some(true);
    fields.finish()?;
    Ok(is_enabled.then(|| json!({ switch: true, "text": lines.join("\n") })))
}

fn ports(fields: &mut Fields, mode: &str) -> Result<Value> {
    if let Some(name) = ["auth", "rules"].into_iter().find(|name| fields.take(name).is_some()) {
        return Err(fields.error(name, &format!("it can't protect a {mode} port: remove it, or use http")));
    }
    let port = fields.port("proxy-port")?.ok_or_else(|| fields.error("", "missing field proxy-port"))?;
    let version = format!("v{}", fields.number("proxy-protocol-version")?.unwrap_or(1));
    let mut settings = json!({});
    set(&mut settings, "proxy_protocol", (fields.flag("proxy-protocol")? == Some(true)).then_some(version));
    Ok(json!({ format!("{port}/{mode}"): settings }))
}
