//! `pangolinctl usage`, and the lines about traffic and load that other commands show.

use std::collections::BTreeMap;

use clap::Args;
use comfy_table::Cell;
use pangolin_core::{NodeId, ResourceId, SiteId, values::bytes_text};
use pangolin_wire::{
    Moment, NodeLoad, NodeLoadList, SitePath, SitePathList, Usage, UsageCounts,
    endpoints::{Endpoint, GetNodeLoads, GetSitePaths, GetUsage, UsageQuery},
    local_clock::end_time,
    micros_text,
};

use crate::{
    failure::Failure,
    names,
    print::{self, cell, or_dash},
    requests::{resource_id, since},
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl usage                              each resource in the last hour
  pangolinctl usage --by site --since 30d        each site in the last 30 days
  pangolinctl usage --resource wiki --by time    one resource, minute by minute
  pangolinctl usage --nodes                      CPU, memory, disk, clock and version of each node")]
pub(crate) struct UsageArgs {
    /// Print one line for each of these
    #[arg(long, default_value = "resource", value_parser = ["resource", "site", "target", "node", "time"])]
    by: String,
    /// Count only requests to this resource: id, host, short name or ORG/SHORT-NAME
    #[arg(long, value_name = "NAME")]
    resource: Option<String>,
    /// Count only requests to the targets of this site: id, short name or ORG/SHORT-NAME
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
    /// Count the requests within this time, such as 24h, or since a time such as 14:00 or '2026-11-21 14:00'
    #[arg(long, default_value = "1h", value_parser = since, value_name = "TIME")]
    since: String,
    /// Count only requests before this time
    #[arg(long, value_parser = end_time, value_name = "TIME")]
    until: Option<Moment>,
    /// Show CPU, memory, disk, clock and version of each node instead
    #[arg(long, conflicts_with_all = ["by", "resource", "site", "since", "until"])]
    nodes: bool,
}

pub(crate) async fn run(session: &Session, args: UsageArgs) -> Result<(), Failure> {
    if args.nodes {
        return nodes(session).await;
    }
    let mut query = UsageQuery { since: Some(args.since), until: args.until, ..UsageQuery::default() };
    query.by = Some(args.by.clone()).filter(|by| by != "time");
    match &args.resource {
        Some(name) => query.resource = Some(resource_id(session, name).await?),
        None => query.org.clone_from(&session.org),
    }
    if let Some(name) = &args.site {
        query.site = Some(names::site(session, name).await?);
    }
    let answer = session.query(GetUsage, &query).await?;
    session.show(&answer, |usage: Usage| table(&usage, &args.by))?;
    if !session.is_json() {
        remarks(&session.parse(&answer)?).iter().for_each(|text| print::remark(text));
    }
    Ok(())
}

fn table(usage: &Usage, by: &str) -> String {
    let row = |name: String, counts: &UsageCounts| -> [Cell; 8] {
        [
            cell(name),
            cell(counts.requests),
            cell(counts.errors),
            cell(counts.refused),
            cell(bytes_text(counts.bytes_in)),
            cell(bytes_text(counts.bytes_out)),
            cell(or_dash(counts.median_us.map(micros_text))),
            cell(or_dash(counts.p95_us.map(micros_text))),
        ]
    };
    let mut rows = Vec::new();
    if by == "time" {
        rows.extend(usage.series.iter().map(|period| row(print::moment(period.at), &period.counts)));
    } else {
        for group in &usage.groups {
            let unnamed =
                || group.id.map_or_else(|| format!("(no {by})"), |id| format!("(deleted, id {id})"));
            rows.push(row(group.name.clone().unwrap_or_else(unnamed), &group.counts));
        }
    }
    let omitted = usage.more_groups;
    let total =
        if omitted > 0 && by != "time" { format!("total, with {omitted} more") } else { "total".to_owned() };
    rows.push(row(total, &usage.total));
    let heading = if by == "target" { "RESOURCE -> TARGET".to_owned() } else { by.to_uppercase() };
    print::table([&heading, "REQUESTS", "ERRORS", "REFUSED", "RECEIVED", "SENT", "MEDIAN", "P95"], rows)
}

pub(crate) fn missing(unavailable: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    unavailable.iter().map(|(node, reason)| format!("Node {node} is missing: {reason}"))
}

/// Says what was not counted.
fn remarks(usage: &Usage) -> Vec<String> {
    let since = usage.history.complete_since.filter(|since| *since > usage.from);
    let since = since.map(|at| format!("Requests before {} might be missing.", print::moment(at)));
    let postgres =
        usage.history.postgres_error.iter().map(|error| format!("Postgres can't be read: {error}"));
    missing(&usage.unavailable).chain(postgres).chain(since).collect()
}

/// Returns CPU, memory, disk and clock.
fn load_cells(load: &NodeLoad) -> [String; 4] {
    let host = load.load_percent.map(|percent| format!(", host load {:.2}", percent as f64 / 100.0));
    let of = |part: Option<u64>, words: &str, total: Option<u64>| {
        or_dash(
            part.zip(total)
                .map(|(part, total)| format!("{} {words} {}", bytes_text(part), bytes_text(total))),
        )
    };
    [
        format!(
            "{}% of {} cores{}",
            load.cpu_percent / load.processors.max(1),
            load.processors,
            host.unwrap_or_default()
        ),
        of(load.memory_bytes, "of", load.memory_total_bytes),
        of(load.disk_available_bytes, "free of", load.disk_total_bytes),
        or_dash(load.clock_offset_ms.map(|offset| format!("{offset:+} ms"))),
    ]
}

async fn nodes(session: &Session) -> Result<(), Failure> {
    session.show(&session.call(GetNodeLoads).await?, |list: NodeLoadList| {
        missing(&list.unavailable).for_each(|text| print::remark(&text));
        let rows = list.nodes.iter().map(|load| {
            let [cpu, memory, disk, clock] = load_cells(load).map(cell);
            [
                cell(&load.name),
                cpu,
                memory,
                disk,
                clock,
                cell(&load.version),
                cell(print::moment(load.started_at)),
            ]
        });
        print::table(["NODE", "CPU", "MEMORY", "DISK", "CLOCK", "VERSION", "STARTED"], rows)
    })
}

/// Returns a response for one more line of text. None with JSON output, and if the node can't provide it.
async fn optional<E: Endpoint<Body = ()>>(
    session: &Session,
    endpoint: E,
    query: &E::Query,
) -> Option<E::Response> {
    if session.is_json() {
        return None;
    }
    session.parse(&session.query(endpoint, query).await.ok()?).ok()
}

/// Describes the traffic of a resource or a site in the last 24 hours.
pub(crate) async fn traffic_line(
    session: &Session,
    resource: Option<ResourceId>,
    site: Option<SiteId>,
) -> String {
    let query = UsageQuery { resource, site, since: Some("86400".to_owned()), ..UsageQuery::default() };
    let Some(usage) = optional(session, GetUsage, &query).await else { return "unknown".to_owned() };
    let UsageCounts { requests, errors, refused, bytes_in, bytes_out, median_us, p95_us } = usage.total;
    let since = usage.history.complete_since.filter(|since| *since > usage.from);
    let time = since.map_or_else(|| "in 24 hours".to_owned(), |at| format!("since {}", print::moment(at)));
    let mut parts = vec![format!("{requests} requests {time}")];
    if requests > 0 || bytes_in > 0 || bytes_out > 0 {
        parts.push(format!("{errors} errors, {refused} refused"));
        parts.push(format!("{} received, {} sent", bytes_text(bytes_in), bytes_text(bytes_out)));
    }
    let latency = median_us.zip(p95_us);
    parts.extend(
        latency.map(|(median, p95)| format!("median {}, p95 {}", micros_text(median), micros_text(p95))),
    );
    parts.extend(usage.unavailable.keys().map(|node| format!("without {node}")));
    parts.join(", ")
}

/// Describes how each node reaches a site.
pub(crate) async fn paths_line(session: &Session, site: SiteId) -> String {
    let Some(SitePathList { paths, unavailable }) = optional(session, GetSitePaths(site), &()).await else {
        return "unknown".to_owned();
    };
    let known = paths.iter().map(|SitePath { node, path, round_trip_ms, .. }| {
        let path = match path.as_str() {
            "udp" => "UDP",
            "tls" => "over TLS",
            other => other,
        };
        format!("{node} {path}{}", round_trip_ms.map(|millis| format!(" {millis} ms")).unwrap_or_default())
    });
    known.chain(unavailable.keys().map(|node| format!("{node} unknown"))).collect::<Vec<_>>().join(", ")
}

/// Returns CPU, memory, disk and clock of a node.
pub(crate) async fn load_lines(session: &Session, node: NodeId) -> [String; 4] {
    let loads = optional(session, GetNodeLoads, &()).await.map(|list| list.nodes).unwrap_or_default();
    let load = loads.iter().find(|load| load.node_id == node);
    load.map_or_else(|| ["unknown"; 4].map(str::to_owned), load_cells)
}
