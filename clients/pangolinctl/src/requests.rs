//! `pangolinctl requests`.

mod position;

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use pangolin_core::{
    ResourceId,
    model::{Kind, request_log::StatusRange},
    values::bytes_text,
    values::typed::visited_host,
};
use pangolin_wire::{
    Moment, PAGE_MAX, RequestPage, RequestRetention, Setting, Update, UpdateRequestRetention, Usage,
    VisitorRequest,
    endpoints::{
        GetRequestRetention, GetRequests, GetUsage, PostRequestRetention, RequestsQuery, UsageQuery,
    },
    local_clock::start_time,
    micros_text,
};
use position::PositionFile;

use crate::{
    args::duration,
    escape,
    events::{compact, pause},
    failure::Failure,
    names,
    print::{self, or_dash},
    session::Session,
    settings::{Options, Selection},
};

/// Seconds that a node waits for the next request before it responds without one.
const WAIT: u64 = 4;
/// Most requests that `--limit` accepts. They are kept in memory, to print the oldest first.
const LIMIT_MAX: u64 = 100_000;
/// A deleted resource is found by its host if it had requests within this number of seconds: 30 days.
const DELETED_WITHIN: u64 = 30 * 86_400;
/// Most deleted resources whose host is compared. Each one needs a request to the API.
const DELETED_MAX: usize = 20;
const NOT_KEPT: &str = "the position is older than what a node keeps, or a node has crashed or was removed";
const HEADINGS: [&str; 9] = ["TIME", "ID", "NODE", "CLIENT", "USER", "STATUS", "DURATION", "SENT", "REQUEST"];

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  pangolinctl requests                             the newest requests
  pangolinctl requests --resource wiki --follow    those of one application, as they happen
  pangolinctl requests --status 5xx --since 1h     the errors of the last hour
  pangolinctl requests -f --position-file FILE     continue where the last run has ended

A request appears when it has ended. `pangolinctl why ID` explains one. With -o json, each line is one request.\n\n\
                  Older requests are read from the disks of the nodes, and from Postgres."
)]
pub(crate) struct Requests {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Show only requests to this resource: id, host, short name or ORG/SHORT-NAME
    #[arg(long, value_name = "NAME")]
    resource: Option<String>,
    /// Show only requests of the user with this email address
    #[arg(long, value_name = "MAIL")]
    user: Option<String>,
    /// Show only requests with the share link, token, device or VPN profile that has this public ID
    #[arg(long, value_name = "ID", value_parser = public_id)]
    credential: Option<String>,
    /// Show only requests from this address
    #[arg(long, value_name = "ADDRESS")]
    client: Option<IpAddr>,
    /// Show only this status, such as 404, or this class, such as 5xx
    #[arg(long, value_parser = status)]
    status: Option<String>,
    /// Show only requests that ended in this way
    #[arg(long, value_parser = ["answered", "refused", "failed", "aborted"])]
    outcome: Option<String>,
    /// Show only responses that began after this time, such as 500ms
    #[arg(long, value_parser = duration, value_name = "TIME")]
    slower_than: Option<Duration>,
    /// Show only requests within this time, such as 1h, or since a time such as 14:00 or '2026-11-21 14:00'
    #[arg(long, value_parser = since, value_name = "TIME")]
    since: Option<String>,
    /// Show only requests before a time such as 14:00 or '2026-11-21 14:00'
    #[arg(long, value_parser = start_time, value_name = "TIME", conflicts_with = "follow")]
    until: Option<Moment>,
    /// Show this number of the newest requests [default: 50, or 1000 with --since]
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u64).range(1..=LIMIT_MAX))]
    limit: Option<u64>,
    /// Continue to print new requests until you press Ctrl-C; reconnects after an interruption without missing any
    #[arg(long, short)]
    follow: bool,
    /// Show all requests after this position, which is the field `position` of a line in JSON
    #[arg(long, value_name = "POSITION", value_parser = position::parse, conflicts_with_all = ["since", "until", "limit"])]
    after: Option<String>,
    /// Continue after the position in this file, if it exists, and store the new position there
    #[arg(long, value_name = "FILE", conflicts_with_all = ["after", "until"])]
    position_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show or change how long Postgres keeps requests
    Retention(Options<Retention>),
}

#[derive(Debug)]
struct Retention;

impl Selection for Retention {
    const KIND: Kind = Kind::Cluster;

    fn contains(setting: &Setting) -> bool {
        UpdateRequestRetention::contains(setting)
    }

    fn adapt(setting: &Setting, option: clap::Arg) -> clap::Arg {
        option.long(UpdateRequestRetention::FIELDS.name_of(&setting.path))
    }
}

fn status(text: &str) -> Result<String, &'static str> {
    text.parse::<StatusRange>().map(|_| text.to_owned())
}

/// Removes the secret if the text is a whole token, so that it does not end up in an address.
fn public_id(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(text.split_once('.').map_or(text, |(id, _)| id).to_owned())
}

/// Returns the ID of a resource, which can be a deleted one.
pub(crate) async fn resource_id(session: &Session, name: &str) -> Result<ResourceId, Failure> {
    match names::resource(session, name).await {
        Err(failure) if failure.is("not_found") => deleted_resource(session, name).await.ok_or_else(|| {
            failure.and_hint("For a deleted one, use its ID from `pangolinctl usage` without --org. This needs rights for the cluster.")
        }),
        found => found,
    }
}

/// Returns the newest deleted resource whose last request was for this host. Only the log still contains its name.
async fn deleted_resource(session: &Session, name: &str) -> Option<ResourceId> {
    let host = visited_host(name).ok().filter(|_| session.org.is_none() && name.contains('.'))?;
    let query = UsageQuery { since: Some(DELETED_WITHIN.to_string()), ..UsageQuery::default() };
    let usage: Usage = session.parse(&session.query(GetUsage, &query).await.ok()?).ok()?;
    let deleted = usage.groups.iter().filter(|group| group.name.is_none());
    let deleted: BTreeSet<u64> = deleted.filter_map(|group| group.id).collect();
    for id in deleted.into_iter().rev().take(DELETED_MAX).map(ResourceId) {
        let query = RequestsQuery { resource: Some(id), limit: Some(1), ..RequestsQuery::default() };
        let last = fetch(session, &query).await.ok()?.requests.pop();
        if last.is_some_and(|request| request.host.split(':').next() == Some(host.as_str())) {
            return Some(id);
        }
    }
    None
}

/// Converts a duration or a time to the parameter `since`. The node subtracts a duration from its own clock.
pub(crate) fn since(text: &str) -> Result<String, String> {
    match text.contains(['-', ':']) {
        true => start_time(text).map(|at| at.to_string()).map_err(String::from),
        false => duration(text)
            .map(|time| time.as_millis().div_ceil(1000).to_string())
            .map_err(|error| error.to_string()),
    }
}

pub(crate) async fn run(session: &Session, args: Requests) -> Result<(), Failure> {
    let Requests {
        verb,
        resource,
        user,
        credential,
        client,
        status,
        outcome,
        slower_than,
        since,
        until,
        limit,
        follow,
        after,
        position_file,
    } = args;
    if let Some(Verb::Retention(options)) = verb {
        return retention(session, Update::from_patch(options.patch(session).await?)).await;
    }
    let (resource, org) = match resource {
        Some(name) => (Some(resource_id(session, &name).await?), None),
        None => (None, session.org.clone()),
    };
    let limit = limit.unwrap_or(if since.is_some() { PAGE_MAX as u64 } else { 50 });
    let slower_than_ms = slower_than.map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
    let filter = RequestsQuery {
        resource,
        org,
        user,
        credential,
        client,
        status,
        outcome,
        slower_than_ms,
        until,
        ..RequestsQuery::default()
    };
    let mut printer = Printer { is_json: session.is_json(), widths: None, remarks: BTreeSet::new() };
    let mut file = position_file.map(PositionFile::open).transpose()?;
    let after = match after.or_else(|| file.as_ref()?.position()) {
        Some(after) => after,
        None => {
            let query = RequestsQuery { since, ..filter.clone() };
            let after = print_newest(session, &mut printer, query, limit).await?;
            if let Some(file) = &mut file {
                file.store(&after)?;
            }
            if !follow {
                return Ok(());
            }
            after
        }
    };
    let wait = follow.then_some(WAIT);
    let mut query = RequestsQuery { limit: Some(PAGE_MAX as u64), after: Some(after), wait, ..filter };
    let mut is_reported = false;
    loop {
        match fetch(session, &query).await {
            Ok(page) => {
                printer.print(&page)?;
                if let Some(file) = &mut file {
                    file.store(&page.after)?;
                }
                if !follow && !page.more {
                    return Ok(());
                }
                (query.after, is_reported) = (Some(page.after), false);
            }
            Err(failure) if follow && failure.is_temporary() => pause(&failure, &mut is_reported).await,
            Err(failure) => return Err(failure),
        }
    }
}

/// Prints the newest `limit` requests, and returns the position after them.
async fn print_newest(
    session: &Session,
    printer: &mut Printer,
    query: RequestsQuery,
    limit: u64,
) -> Result<String, Failure> {
    let has_start = query.since.is_some();
    let has_end = query.until.is_some();
    let mut page = newest(session, query, limit).await?;
    if let Some(last) = page.requests.first_mut().filter(|_| !has_end) {
        last.position = Some(page.after.clone());
    }
    printer.print(&page)?;
    match (&page.before, page.history.complete_since) {
        (Some(_), _) if has_start => {
            print::remark("There are older requests in this time. To see more, use --limit.")
        }
        (None, Some(at)) if !printer.is_json => {
            let none = if page.requests.is_empty() { "No request matches. " } else { "" };
            print::remark(&format!("{none}The log reaches back to {}.", print::moment(at)));
        }
        _ => {}
    }
    Ok(page.after)
}

async fn fetch(session: &Session, query: &RequestsQuery) -> Result<RequestPage, Failure> {
    session.parse(&session.query(GetRequests, query).await?)
}

/// Returns one page with the newest `limit` requests.
async fn newest(session: &Session, mut query: RequestsQuery, limit: u64) -> Result<RequestPage, Failure> {
    query.limit = Some(limit.min(PAGE_MAX as u64));
    let mut all = fetch(session, &query).await?;
    while all.before.is_some() && (all.requests.len() as u64) < limit {
        (query.before, query.limit) =
            (all.before, Some((limit - all.requests.len() as u64).min(PAGE_MAX as u64)));
        let page = fetch(session, &query).await?;
        all.requests.extend(page.requests);
        all.unavailable.extend(page.unavailable);
        (all.before, all.history) = (page.before, page.history);
    }
    Ok(all)
}

async fn retention(session: &Session, update: UpdateRequestRetention) -> Result<(), Failure> {
    let answer = if update == UpdateRequestRetention::default() {
        session.call(GetRequestRetention).await?
    } else {
        session.send(PostRequestRetention, &update).await?
    };
    session.show(&answer, |RequestRetention { days, rows }| {
        format!("Postgres keeps the requests of {days} days, and at most {rows} of them.")
    })
}

/// Prints pages as one table, whose columns only get wider.
struct Printer {
    is_json: bool,
    /// None before the headings are printed.
    widths: Option<[usize; HEADINGS.len()]>,
    /// The remarks of the last page, which are not repeated.
    remarks: BTreeSet<String>,
}

impl Printer {
    fn print(&mut self, page: &RequestPage) -> Result<(), Failure> {
        let remarks = remarks(page);
        remarks.difference(&self.remarks).for_each(|text| print::remark(&escape::line(text)));
        self.remarks = remarks;
        if self.is_json {
            return page.requests.iter().rev().try_for_each(|request| print::line(&compact(request)?));
        }
        if page.requests.is_empty() {
            return Ok(());
        }
        let headings = self.widths.is_none().then(|| HEADINGS.map(str::to_owned));
        let rows: Vec<_> = headings.into_iter().chain(page.requests.iter().rev().map(row)).collect();
        let widths = self.widths.get_or_insert_default();
        for row in &rows {
            widths.iter_mut().zip(row).for_each(|(width, cell)| *width = cell.chars().count().max(*width));
        }
        rows.iter().try_for_each(|row| {
            let cells: Vec<_> =
                row.iter().zip(*widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
            print::line(cells.join("  ").trim_end())
        })
    }
}

/// Says which requests are missing.
fn remarks(page: &RequestPage) -> BTreeSet<String> {
    let mut remarks = BTreeSet::new();
    for (node, reason) in &page.unavailable {
        remarks.insert(format!("Requests that only {node} has are missing: {reason}"));
    }
    remarks
        .extend(page.history.postgres_error.iter().map(|error| format!("Postgres can't be read: {error}")));
    remarks.extend(match page.missed {
        0 => None,
        // Organisations get no number, and after a crash there is none.
        1 => Some(format!("Requests might be missing here: {NOT_KEPT}.")),
        missed => Some(format!("About {missed} requests of the cluster are missing here: {NOT_KEPT}.")),
    });
    for log in &page.nodes {
        let node = &log.node;
        let dropped = log.dropped;
        let lost = log.not_stored;
        remarks.extend(log.disk_error.iter().map(|error| format!("{node} can't store its history: {error}")));
        remarks.extend(
            (dropped > 0).then(|| format!("{node} was overloaded, and has dropped {dropped} entries.")),
        );
        remarks.extend(
            (lost > 0).then(|| format!("{node} has dropped {lost} entries before Postgres had them.")),
        );
        remarks.extend(
            log.postgres_error.iter().map(|error| format!("{node} can't write to Postgres: {error}")),
        );
    }
    remarks
}

/// Returns the user and the credentials of a request.
fn visitor(request: &VisitorRequest) -> Option<String> {
    let credentials = request.credentials.iter().map(ToString::to_string);
    let names: Vec<String> = request.user.iter().cloned().chain(credentials).collect();
    (!names.is_empty()).then(|| escape::line(&names.join(", ")))
}

fn row(request: &VisitorRequest) -> [String; HEADINGS.len()] {
    let VisitorRequest { protocol, method, host, path, outcome, .. } = request;
    let what = if method.is_empty() { &protocol.to_uppercase() } else { method };
    let target = request.target.as_ref().map(|target| format!(" -> {target}")).unwrap_or_default();
    let reason = request.reason.as_ref().map(|reason| format!(" ({outcome}: {reason})")).unwrap_or_default();
    [
        print::moment(request.at),
        request.id.clone(),
        request.node.clone(),
        request.client.to_string(),
        or_dash(visitor(request)),
        request.status.map_or_else(|| outcome.clone(), |status| status.to_string()),
        micros_text(request.duration_us),
        bytes_text(request.bytes_out),
        format!("{what} {host}{path}{target}{reason}"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_duration_or_a_time() {
        assert_eq!(since("1h").as_deref(), Ok("3600"));
        assert_eq!(since("2026-11-21T07:00:00+01:00").as_deref(), Ok("2026-11-21T06:00:00.000Z"));
        assert_eq!(since("2026-11-21").as_deref(), Ok("2026-11-21T00:00:00.000Z"));
        assert!(since("yesterday").is_err() && since("2026-11-31").is_err());
    }
}
