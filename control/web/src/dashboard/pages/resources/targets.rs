//! The forms that add, edit and remove targets.

use pangolin_core::{
    TargetId,
    model::{
        Der, HealthRequest, TargetSpec,
        record::{HealthCheck, Method},
        routing::PathMatch,
    },
    values::pem,
};
use pangolin_wire::{
    Address, Failure, Issuer, Target, TargetCondition,
    endpoints::{DeleteTarget, GetTarget, GetTargetSettings, GetTargets, PostTargetSettings, PutTarget},
};
use serde_json::{Value, json};

use super::{
    choices::{chosen_site, site_field, split_site},
    editing::Edited,
    redirects::MATCHES,
    typed,
};
use crate::dashboard::{
    content::PageError,
    context::PageContext,
    form::{CommandLine, Done, Field, Prepared, file},
    text,
};

/// Returns the fields for a target, or for a new one.
fn fields(current: Option<&TargetSpec>) -> Vec<Field> {
    let address = current
        .map(|spec| Address { method: spec.method, host: spec.ip.clone(), port: spec.port }.to_string());
    let usual = HealthCheck::default();
    let number = |name, label, usual: u32| Field::number(name, label).value(usual).required().advanced();
    vec![
        Field::text("address", "Address of the service")
            .value(address)
            .placeholder("http://10.0.0.5:8080")
            .hint("As the connector of the site reaches it. For a port of the resource, use `tcp://` or `udp://`.")
            .errors_of("ip")
            .required()
            .parsed(|text| Address::with_any_method(text).map(|address| address.to_string())),
        Field::number("priority", "Priority")
            .value(0)
            .hint("0 for normal use, 1 for a backup. A target is used only if none with a lower number is available.")
            .required(),
        Field::text("path", "Only for the path").hint("Such as `/api`. Empty: all requests that match the path of no other target."),
        Field::check("checked", "Check its health").value(current.is_some_and(|spec| spec.health_check.is_some())),
        Field::text("healthCheck.path", "Path of the health check").hint("Such as `/health`. Empty: the check only opens a connection."),
        Field::check("enabled", "Enabled").value(true).hint("A disabled target gets no traffic."),
        number("weight", "Weight", 1).hint("Its share of the traffic, relative to the other targets."),
        Field::radios("pathMatchType", "The path applies to", MATCHES).value(PathMatch::Prefix).required().advanced(),
        Field::text("rewritePath", "Replace the path with").hint("`/` removes the path from requests. Empty: keep it.").advanced(),
        Field::check("restorePrefix", "Put the original path back into redirects and cookies").advanced(),
        Field::text("hostHeader", "Host header").hint("Empty: the host name that the visitor has used.").advanced(),
        Field::text("tlsServerName", "TLS server name").hint("For `https://`. Empty: the host in the address.").advanced(),
        Field::check("tlsVerify", "Verify its certificate")
            .hint("For `https://`. The certificate must be valid for the TLS server name.")
            .advanced(),
        Field::area("trusted", "Certificates to trust")
            .value(current.map(|spec| as_pem(&spec.tls_roots)))
            .hint("In PEM form: an authority, or the target's own certificate. Empty: the authorities of the system.")
            .errors_of("tlsRoots")
            .advanced()
            .parsed(|text| match pem::certificates(text.as_bytes()) {
                Ok(all) => Ok(all.into_iter().map(Der).collect::<Vec<_>>()),
                Err(error) => Err(error.to_string()),
            }),
        Field::number("publicPort", "Only for the open port")
            .hint("For `tcp://` and `udp://`. Empty: all ports that have no targets of their own.")
            .advanced(),
        number("healthCheck.interval", "Seconds between health checks", usual.interval),
        number("healthCheck.timeout", "Timeout of a health check in seconds", usual.timeout),
        number("healthCheck.unhealthyThreshold", "Failed checks until it is unhealthy", usual.unhealthy_threshold),
        Field::text("healthRequest.host", "Host to check").hint("Empty: that of the service.").advanced(),
        Field::number("healthRequest.port", "Port to check").hint("Empty: that of the service.").advanced(),
        Field::select("checkedTls", "Protocol to check", [("", "That of the service"), ("false", "HTTP"), ("true", "HTTPS")])
            .value(current.and_then(|spec| spec.health_request.tls).map(|tls| tls.to_string()))
            .errors_of("healthRequest.tls")
            .advanced(),
        Field::text("healthRequest.method", "Method to check with").hint("Empty: `GET`.").advanced(),
        Field::number("healthRequest.status", "Status of a healthy service").hint("Empty: any from 200 to 299.").advanced(),
    ]
}

fn as_pem(certificates: &[Der]) -> String {
    certificates.iter().map(|certificate| Issuer::new(&certificate.0).pem).collect()
}

/// Returns all settings of a target except its resource and site. `value` returns the value of a field.
fn settings<'a>(value: impl Fn(&str) -> &'a Value, current: Option<&TargetSpec>) -> Value {
    let names = ["enabled", "weight", "priority", "path", "hostHeader", "tlsServerName", "publicPort"];
    let mut settings: Value = names.into_iter().map(|name| (name, value(name).clone())).collect();
    if let Ok(Address { method, host, port }) =
        Address::with_any_method(value("address").as_str().unwrap_or_default())
    {
        (settings["method"], settings["ip"], settings["port"]) = (json!(method), host.into(), port.into());
    }
    let has_path = !settings["path"].is_null();
    settings["pathMatchType"] = if has_path { value("pathMatchType").clone() } else { Value::Null };
    // An unchanged rewrite is removed with its path. A new one without a path is an error.
    let is_kept = current.is_some_and(|spec| json!(spec.rewrite_path) == *value("rewritePath"));
    settings["rewritePath"] = if !has_path && is_kept { Value::Null } else { value("rewritePath").clone() };
    settings["restorePrefix"] =
        (*value("restorePrefix") == true && !settings["rewritePath"].is_null()).into();
    // New certificates mean that the user wants verification. Unchanged ones are removed with it.
    let roots = if value("trusted").is_array() { value("trusted").clone() } else { json!([]) };
    let is_new = roots != json!([]) && current.is_none_or(|spec| json!(spec.tls_roots) != roots);
    let is_verified = *value("tlsVerify") == true || is_new;
    (settings["tlsVerify"], settings["tlsRoots"]) =
        (is_verified.into(), if is_verified { roots } else { json!([]) });
    // A new path means that the user wants a check.
    let (check, known) = (value("healthCheck"), current.and_then(|spec| spec.health_check.as_ref()));
    settings["healthCheck"] = Value::Null;
    if *value("checked") == true || (known.is_none() && !check["path"].is_null()) {
        settings["healthCheck"] = check.clone();
        settings["healthCheck"]["path"] = check["path"].clone();
    }
    let mut request: Value = ["host", "port", "method", "status"]
        .into_iter()
        .map(|name| (name, value("healthRequest")[name].clone()))
        .collect();
    request["tls"] = value("checkedTls").as_str().and_then(|text| text.parse::<bool>().ok()).into();
    settings["healthRequest"] =
        if settings["healthCheck"].is_null() { json!(HealthRequest::default()) } else { request };
    settings
}

/// Returns a target as an entry of a file.
fn file_entry(site: &Value, body: &Value, current: Option<&TargetSpec>) -> Value {
    let mut entry = file::renamed(&settings(|name| &body[name], current));
    file::merge(
        &mut entry,
        &json!({ "method": null, "ip": null, "port": null, "site": site, "url": body["address"] }),
    );
    let defaults = [
        ("weight", json!(1)),
        ("priority", json!(0)),
        ("restore_prefix", json!(false)),
        ("tls_verify", json!(false)),
        ("tls_roots", json!([])),
        ("health_request", json!({})),
    ];
    if let Value::Object(fields) = &mut entry {
        fields.retain(|name, value| !defaults.iter().any(|(known, usual)| known == name && usual == value));
    }
    entry
}

/// Adds the options that turn `before` into the settings of the form.
fn options(mut command: CommandLine, current: Option<&TargetSpec>, before: &Value) -> CommandLine {
    let after = settings(|name| command.value(name), current);
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    for (option, pointer) in [
        ("--method", "/method"),
        ("--ip", "/ip"),
        ("--port", "/port"),
        ("--enabled", "/enabled"),
        ("--priority", "/priority"),
        ("--weight", "/weight"),
        ("--path", "/path"),
        ("--path-match", "/pathMatchType"),
        ("--rewrite-path", "/rewritePath"),
        ("--restore-prefix", "/restorePrefix"),
        ("--host-header", "/hostHeader"),
        ("--tls-server-name", "/tlsServerName"),
        ("--tls-verify", "/tlsVerify"),
        ("--public-port", "/publicPort"),
        ("--health-host", "/healthRequest/host"),
        ("--health-port", "/healthRequest/port"),
        ("--health-tls", "/healthRequest/tls"),
        ("--health-method", "/healthRequest/method"),
        ("--health-status", "/healthRequest/status"),
        ("--health-interval", "/healthCheck/interval"),
        ("--health-timeout", "/healthCheck/timeout"),
        ("--health-threshold", "/healthCheck/unhealthyThreshold"),
    ] {
        command = match after
            .pointer(pointer)
            .filter(|value| *value != before.pointer(pointer).unwrap_or(&Value::Null))
        {
            // The match is removed with the path.
            Some(Value::Null) if option != "--path-match" => command.with(option, ""),
            Some(Value::Null) | None => command,
            Some(value) => command.with(option, text(value)),
        };
    }
    if after["tlsRoots"] != before["tlsRoots"] {
        command = command.with("--tls-roots", if after["tlsRoots"] == json!([]) { "" } else { "roots.pem" });
    }
    match (&after["healthCheck"], after["healthCheck"]["path"].as_str()) {
        (check, _) if *check == before["healthCheck"] => command,
        (Value::Null, _) => command.word("--no-health"),
        (_, Some(path)) => command.with("--health-path", path),
        (_, None) => command.word("--health-tcp"),
    }
}

pub(super) async fn add(ctx: PageContext) -> Prepared {
    let edited = Edited::find(&ctx).await?;
    let (id, host) = (edited.resource.resource_id, &edited.resource.full_domain);
    let site = site_field(&ctx, std::slice::from_ref(&edited.resource.org_id)).await?;
    let form = edited
        .form("Add a target", &PutTarget(id), |entry, body| {
            file::push(&mut entry["targets"], file_entry(&split_site(&body["site"]).1.into(), body, None));
        })
        .giving_access();
    let form = match edited.spec.access.public {
        true => form.warning(format!("{host} is public, so anyone can use this service.")),
        false => form.consequence(format!("Visitors with access to {host} can use this service.")),
    };
    Ok(form
        .fields([site.unwrap_or_else(|| Field::select("site", "Site", [("", "No site yet")]).required())])
        .fields(fields(None))
        .button("Add the target")
        .notice("Target added")
        .action(|submission| async move {
            let site = chosen_site(&submission.ctx, &submission.body["site"]).await?;
            let settings = settings(|name| &submission.body[name], None);
            let request = json!({ "siteId": site.site_id, "ip": settings["ip"], "port": settings["port"], "settings": settings });
            let without_prefix = |failure: Failure| Failure { field: failure.field.as_deref().map(|field| field.trim_start_matches("settings.").to_owned()), ..failure };
            submission.send_body::<Value>(&request).await.map(|_| Done::Back).map_err(without_prefix)
        })
        .command(move |command| {
            let site = split_site(command.value("site")).1.to_owned();
            let usual = json!({ "enabled": true, "priority": 0, "weight": 1, "restorePrefix": false, "tlsVerify": false, "tlsRoots": [] });
            options(edited.options(command.run("target create")).with("--site", site), None, &usual)
        }))
}

/// Returns the target in the path, and its position among those of the resource.
pub(super) fn selected(ctx: &PageContext, edited: &Edited) -> Result<(TargetId, usize), PageError> {
    let id = ctx.parameter("target")?;
    Ok((id, edited.resource.target_ids.iter().position(|known| *known == id).ok_or(PageError::NotFound)?))
}

pub(super) async fn edit(ctx: PageContext) -> Prepared {
    let edited = Edited::find(&ctx).await?;
    let (id, position) = selected(&ctx, &edited)?;
    let (current, tag) = ctx.get_tagged(GetTargetSettings(id)).await?;
    let current: TargetSpec = typed(current)?;
    let [in_file, in_action, in_command] = [(); 3].map(|()| current.clone());
    let address = Address { method: current.method, host: current.ip.clone(), port: current.port };
    Ok(edited
        .form(format!("Edit the target {address}"), &PostTargetSettings(id), move |entry, body| {
            if let Some(target) = entry["targets"].get_mut(position) {
                *target = file_entry(&target["site"], body, Some(&in_file));
            }
        })
        .fields(fields(Some(&current)))
        .filled_from(&current)
        .if_match(tag)
        .button("Save the target")
        .notice("Target saved")
        .action(move |submission| {
            let request = settings(|name| &submission.body[name], Some(&in_action));
            async move { submission.send_body::<Value>(&request).await.map(|_| Done::Back) }
        })
        .command(move |command| {
            let before = json!(in_command);
            if settings(|name| command.value(name), Some(&in_command))
                .as_object()
                .into_iter()
                .flatten()
                .all(|(name, value)| before[name] == *value)
            {
                return command;
            }
            options(
                command.run("target update").word(id).with("--org", &edited.resource.org_id),
                Some(&in_command),
                &before,
            )
        }))
}

pub(super) async fn remove(ctx: PageContext) -> Prepared {
    let edited = Edited::find(&ctx).await?;
    let (id, position) = selected(&ctx, &edited)?;
    let (target, tag) = ctx.get_tagged(GetTarget(id)).await?;
    let is_web = |target: &Target| !matches!(target.method, Method::Tcp | Method::Udp);
    let replaces_it = |other: &&Target| {
        other.target_id != id
            && other.enabled
            && other.state.as_ref().is_none_or(|state| state.standing <= TargetCondition::Unknown)
            && (other.method == target.method || is_web(other) && is_web(&target))
            && other.public_port == target.public_port
            && (other.path.is_none() || other.path == target.path)
    };
    let others =
        ctx.get(GetTargets(edited.resource.resource_id)).await?.targets.iter().filter(replaces_it).count();
    let form = edited.form(
        format!("Remove the target {}", Address::from(&target)),
        &DeleteTarget(id),
        move |entry, _| {
            if let Some(targets) = entry["targets"].as_array_mut().filter(|targets| position < targets.len())
            {
                targets.remove(position);
            }
        },
    );
    let form = match others {
        0 => form.warning(format!(
            "No other available target of {} can take its traffic.",
            edited.resource.full_domain
        )),
        _ => form.consequence(format!(
            "{} can take its traffic.",
            text::count(others, "other target", "other targets")
        )),
    };
    Ok(form
        .dangerous()
        .if_match(tag)
        .button("Remove the target")
        .notice("Target removed")
        .command(move |command| command.run("target delete").word(id).with("--org", &edited.resource.org_id)))
}

#[test]
fn dependent_settings_follow_their_fields() {
    let new = TargetSpec::new(pangolin_core::ResourceId(1), pangolin_core::SiteId(2), "db".to_owned(), 80);
    let known = TargetSpec {
        rewrite_path: Some("/".to_owned()),
        health_check: Some(HealthCheck::default()),
        tls_roots: vec![Der(vec![1, 2, 3])],
        ..new
    };
    let check = json!({ "path": "/up" });
    for (body, current, setting, expected) in [
        (json!({ "address": "tcp://db:22" }), None, "method", json!("tcp")),
        (json!({ "pathMatchType": "prefix" }), None, "pathMatchType", Value::Null),
        (json!({ "rewritePath": "/" }), None, "rewritePath", json!("/")),
        (json!({ "rewritePath": "/" }), Some(&known), "rewritePath", Value::Null),
        (json!({ "healthCheck": check }), None, "healthCheck", check.clone()),
        (json!({ "healthCheck": check }), Some(&known), "healthCheck", Value::Null),
        (json!({ "trusted": ["AQID"] }), None, "tlsVerify", json!(true)),
        (json!({ "trusted": ["AQID"] }), Some(&known), "tlsRoots", json!([])),
        (json!({ "checked": true }), None, "healthCheck", json!({ "path": null })),
    ] {
        assert_eq!(settings(|name| &body[name], current)[setting], expected, "{body}");
    }
}
