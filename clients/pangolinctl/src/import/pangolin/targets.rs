//! Converts the targets of a resource, with their paths and health checks.

use std::collections::BTreeSet;

use pangolin_core::{
    ResourceId, SiteId, Slug, TargetId,
    model::{
        Key, Settings as _, Spec, TargetSpec,
        routing::{PathMatch, PathRule},
    },
    name::url_host,
    record::HealthCheck,
};
use serde_json::Value;

use super::{
    Import,
    database::{Database, Row},
    resources::{fields_of, mode},
};

impl Import {
    /// Returns the targets for the manifest, or the reason why requests would reach other targets than before.
    pub(super) fn targets(
        &self,
        database: &Database,
        (org, resource): (&Slug, &Row),
        notes: &mut Vec<String>,
    ) -> Result<Vec<Value>, String> {
        let mut rows: Vec<&Row> =
            database.find("targets", "resourceId", &resource.id("resourceId")).collect();
        rows.sort_by_key(|row| (row.flag("enabled") == Some(false), row.number("targetId")));
        let (mut targets, mut seen, mut routes) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let (mut is_usable, has_paths) = (false, rows.iter().any(|row| path(row).is_some()));
        for row in &rows {
            let label = format!("target {}:{}", row.id("ip"), row.id("port"));
            let is_enabled = row.flag("enabled") != Some(false);
            // In early versions, the resource has the site.
            let site =
                Some(row.id("siteId")).filter(|id| !id.is_empty()).unwrap_or_else(|| resource.id("siteId"));
            let site = self.sites.get(&site).filter(|(own, _)| own == org).map(|(_, name)| name);
            let converted = site.ok_or_else(|| "its site is not imported".to_owned());
            let (site, mut spec) = match converted.and_then(|site| Ok((site, target(row, resource)?))) {
                Ok(found) => found,
                Err(reason) if is_enabled && has_paths => return Err(format!("{label}: {reason}")),
                Err(reason) => {
                    notes.push(format!("{label} is left out: {reason}"));
                    continue;
                }
            };
            let scheme = crate::print::word(spec.method);
            let check = database.find("targetHealthCheck", "targetId", &row.id("targetId")).next();
            if let Some(check) = check.filter(|check| check.is_set("hcEnabled") && scheme != "udp") {
                let (converted, is_same) = health_check(check, &spec, &scheme);
                spec.health_check = Some(converted);
                notes.extend(
                    (!is_same).then(|| format!("the health check of {label} only connects to the target")),
                );
            }
            let url = format!("{scheme}://{}:{}", url_host(&spec.ip), spec.port);
            if !seen.insert((site, url.clone(), spec.rule())) {
                continue;
            }
            if is_enabled {
                is_usable = true;
                routes.insert((row.number("priority").unwrap_or(100), spec.rule()));
            }
            let mut fields = fields_of(&Spec::from(spec), &["resourceId", "siteId", "method", "ip", "port"]);
            (fields["site"], fields["url"]) = (site.as_str().into(), url.into());
            targets.push(fields);
        }
        // Here, the most specific path wins.
        if routes.iter().any(|route| routes.iter().any(|other| hides(route, other))) {
            return Err("the priority of a target hides a more specific path".to_owned());
        }
        if !is_usable && rows.iter().any(|row| row.flag("enabled") != Some(false)) {
            return Err("none of its targets can be imported".to_owned());
        }
        Ok(targets)
    }
}

/// Returns whether Pangolin prefers a route to a more specific one. A route is a priority and its paths.
fn hides((priority, rule): &(i64, Option<PathRule>), (lower, other): &(i64, Option<PathRule>)) -> bool {
    let contains =
        |other: &PathRule| rule.as_ref().is_none_or(|rule| rule != other && rule.rest(&other.path).is_some());
    priority > lower && other.as_ref().is_some_and(contains)
}

/// Returns the path and its type. Pangolin ignores one without the other.
fn path(row: &Row) -> Option<(&str, &str)> {
    row.text("path").zip(row.text("pathMatchType"))
}

fn target(row: &Row, resource: &Row) -> Result<TargetSpec, String> {
    let port = row.number("port").and_then(|port| u16::try_from(port).ok()).ok_or("its port is invalid")?;
    let mut spec = TargetSpec::new(ResourceId(0), SiteId(0), row.id("ip"), port);
    let is_http = mode(resource) == "http";
    let scheme = if is_http { row.text("method").unwrap_or("http") } else { mode(resource) };
    spec.method = serde_json::from_value(scheme.into()).map_err(|_| format!("{scheme} is not supported"))?;
    spec.enabled = row.flag("enabled") != Some(false);
    if let Some((path, kind)) = path(row).filter(|_| is_http) {
        spec.path = Some(path.to_owned());
        spec.path_match_type = Some(
            kind.parse::<PathMatch>().map_err(|_| format!("paths of the type {kind} are not supported"))?,
        );
        spec.rewrite_path = match (kind, row.text("rewritePathType"), row.text("rewritePath")) {
            ("prefix", Some("stripPrefix"), to) => Some(to.unwrap_or("/").to_owned()),
            (_, None, _) | (_, _, None) => None,
            ("prefix", Some("prefix"), Some(to)) | ("exact", Some("exact" | "prefix"), Some(to)) => {
                Some(to.to_owned())
            }
            (_, Some(other), _) => {
                return Err(format!("rewriting a path of the type {kind} as {other} is not supported"));
            }
        };
    }
    if is_http {
        spec.host_header = resource.text("setHostHeader").map(str::to_owned);
        spec.tls_server_name =
            resource.text("tlsServerName").filter(|_| scheme == "https").map(str::to_owned);
    }
    spec.prepare(&Key::Target(TargetId(0)), None).map_err(|error| error.reason)?;
    Ok(spec)
}

/// Returns a check, and whether it is the same. One with a request that the cluster can't send only connects.
fn health_check(row: &Row, target: &TargetSpec, scheme: &str) -> (HealthCheck, bool) {
    let usual = HealthCheck::default();
    let number = |column: &str, default: u32, max: u32| {
        row.number(column)
            .and_then(|number| u32::try_from(number).ok())
            .map_or(default, |number| number.clamp(1, max))
    };
    let is_target = row.text("hcHostname").is_none_or(|host| host == target.ip)
        && row.number("hcPort").is_none_or(|port| port == i64::from(target.port));
    let only_connects = row.text("hcMode") == Some("tcp");
    let path = format!("/{}", row.id("hcPath").trim_start_matches('/'));
    let is_plain = scheme.starts_with('h')
        && row.text("hcScheme").is_none_or(|own| own == scheme)
        && row.text("hcMethod").is_none_or(|method| method == "GET")
        && row.number("hcStatus").is_none_or(|status| [0, 200].contains(&status))
        && !row.is_set("hcHeaders")
        && path.bytes().all(|byte| byte.is_ascii_graphic());
    let check = HealthCheck {
        path: (is_target && is_plain && !only_connects).then_some(path),
        interval: number("hcInterval", usual.interval, 86_400),
        timeout: number("hcTimeout", usual.timeout, 86_400),
        unhealthy_threshold: number("hcUnhealthyThreshold", 1, 100),
    };
    (check, is_target && (is_plain || only_connects))
}
