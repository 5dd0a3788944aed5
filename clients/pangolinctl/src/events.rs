//! `pangolinctl events`.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use pangolin_wire::{
    Event, EventChange, EventPage, EventSubject, HistoryRange, Moment, PAGE_MAX,
    endpoints::{EventsQuery, GetEvents},
    legacy::{in_plain_terms, without_key_name},
    local_clock::{end_time, start_time},
};
use serde::Serialize;
use serde_json::json;

use crate::{escape, failure::Failure, names, print, session::Session};

/// Pause before the next request to a node that does not respond, with `--follow`.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum seconds that a node waits for the next event before it responds without one.
const WAIT: u64 = 5;
/// The same with `--node`: observations of nodes do not end the wait.
const NODE_WAIT: u64 = 1;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl events                                  the newest events
  pangolinctl events --follow                         also new ones, as they happen
  pangolinctl events --object wiki.lab.example.com    who has changed this application, and who got or lost access
  pangolinctl events --since 7d                       all events of the last seven days

Every decision of the cluster and every change by an operator is an event. All nodes show the same \
                  events. Each line ends with who made the change and why; `because of` refers to earlier events \
                  that caused it.\n\n\
                  With --node, the list also contains what one node or all nodes have observed: starts, stops, lost \
                  connections and requests to the API. These lines show the name of the node instead of the log \
                  position.")]
pub(crate) struct Events {
    /// Show this number of the newest events
    #[arg(long, short = 'n', default_value_t = 50, value_name = "N", conflicts_with = "since",
          value_parser = clap::value_parser!(u16).range(1..=PAGE_MAX as i64))]
    limit: u16,
    /// Show all events within a time such as 7d, since a date or time such as 2026-11-21, or after a log position: INDEX or
    /// LINEAGE.INDEX; 0 shows all events that are stored
    #[arg(long, value_parser = since, value_name = "TIME")]
    since: Option<Since>,
    /// Continue to print new events until you press Ctrl-C; reconnects after an interruption without missing any
    #[arg(long, short)]
    follow: bool,
    /// Also show what this node has observed, or `all` for every node
    #[arg(long, value_name = "NODE", conflicts_with = "since")]
    node: Option<String>,
    /// Show only changes of this kind of object, such as resource, site or user
    #[arg(long, conflicts_with = "node")]
    kind: Option<String>,
    /// Show only changes of the object with this name or ID, such as wiki, wiki.example.com or acme/home. For an application,
    /// this includes its tokens and links, and the people who got or lost access
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    object: Option<String>,
    /// Show only events whose author contains this text
    #[arg(long, value_name = "TEXT", conflicts_with = "node")]
    author: Option<String>,
    /// Show all events from this time on, such as 14:00, '2026-11-21 14:00', or 2h for two hours ago
    #[arg(long, value_parser = start_time, value_name = "TIME", conflicts_with_all = ["node", "limit"])]
    from: Option<Moment>,
    /// Show only events before this time
    #[arg(long, value_parser = end_time, value_name = "TIME", conflicts_with_all = ["node", "follow"])]
    until: Option<Moment>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// The value of `--since`.
#[derive(Clone, Debug, PartialEq)]
enum Since {
    Position(String),
    Time(Moment),
}

fn since(text: &str) -> Result<Since, String> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Ok(Since::Position(text.to_owned()));
    }
    let time =
        start_time(text).map_err(|error| format!("{error}. Or use a log position, such as 912 or 1.912"))?;
    Ok(Since::Time(time))
}

pub(crate) async fn run(session: &Session, args: &Events) -> Result<(), Failure> {
    let json = args.json || session.is_json();
    let (node, wait_max) = match args.node.as_deref() {
        None => (None, WAIT),
        Some("all") => (Some("all".to_owned()), NODE_WAIT),
        Some(node) => (Some(names::node(session, node).await?.to_string()), NODE_WAIT),
    };
    let Events { kind, object, author, until, .. } = args;
    let (position, from) = match &args.since {
        Some(Since::Time(_)) if args.from.is_some() => {
            return Err(Failure::usage("--since and --from both set the start: use one of them"));
        }
        Some(Since::Time(time)) => (None, Some(*time)),
        Some(Since::Position(position)) => (Some(position), args.from),
        None => (None, args.from),
    };
    let kind = kind.clone();
    let object = object.clone();
    let author = author.clone();
    let mut filter = EventsQuery { kind, object, author, from, until: *until, ..EventsQuery::default() };
    let limit = if from.is_some() { PAGE_MAX as u64 } else { args.limit.into() };
    let first = |filter: &EventsQuery| match position {
        None => EventsQuery { limit: Some(limit), node: node.clone(), ..filter.clone() },
        Some(since) => events_after(since, 0, filter),
    };
    let mut page = fetch(session, &first(&filter), json).await?;
    // Events have the host name of an application, but other commands also accept its short name.
    // A role with the same name must not hide the application.
    let has_only_access =
        page.events.iter().flat_map(|event| &event.changes).all(|change| change.kind == "access");
    if let Some(name) = args.object.as_deref().filter(|name| !name.contains('.'))
        && (page.events.is_empty() || (has_only_access && !name.contains('/')))
        && let Ok(id) = names::resource(session, name).await
    {
        filter.object = Some(id.to_string());
        page = fetch(session, &first(&filter), json).await?;
    }
    // A full page of the newest events does not depend on how far back the history reaches.
    let reaches_start = position.is_none() && (from.is_some() || page.events.len() < args.limit.into());
    if let Some(range) = page.history.as_ref().filter(|range| reaches_start || range.postgres_error.is_some())
    {
        describe(range).iter().for_each(|text| print::remark(text));
    }
    if let Some(object) = args.object.as_ref().filter(|_| page.events.is_empty() && !page.more && !json)
        && !page.might_lack_changes
    {
        print::remark(&format!(
            "No event matches. Check that {object:?} is an ID, or a name as events show it: a host name in lower case, an \
             email address, or ORG/SITE."
        ));
    }
    let mut is_reported = false;
    let mut unavailable = BTreeMap::new();
    loop {
        show(&page, &unavailable, json)?;
        unavailable.clone_from(&page.unavailable);
        if !page.more && !args.follow {
            return Ok(());
        }
        let wait = if page.more { 0 } else { wait_max };
        let node = node.clone().filter(|_| page.after.is_some());
        let after = page.after.clone();
        let query = EventsQuery { node, after, ..events_after(&page.next.to_string(), wait, &filter) };
        match fetch(session, &query, json).await {
            Ok(next) => (page, is_reported) = (next, false),
            Err(failure) if !args.follow => return Err(failure),
            // The log position is the same on every node, so that the next response has all events since then.
            Err(failure) => {
                (page.events, page.missing_up_to) = (Vec::new(), None);
                page.might_lack_changes = false;
                pause(&failure, &mut is_reported).await;
            }
        }
    }
}

/// Waits before the next request to a node that does not respond. Reports the first failure.
pub(crate) async fn pause(failure: &Failure, is_reported: &mut bool) {
    if !std::mem::replace(is_reported, true) {
        print::remark(&format!("{}\nTrying again …", failure.message()));
    }
    tokio::time::sleep(RETRY_PAUSE).await;
}

async fn fetch(session: &Session, query: &EventsQuery, json: bool) -> Result<EventPage, Failure> {
    let answer = session.query(GetEvents, query).await?;
    if json { session.parse_exact(&answer) } else { session.parse(&answer) }
}

fn events_after(since: &str, wait: u64, filter: &EventsQuery) -> EventsQuery {
    let since = Some(since.to_owned());
    let limit = Some(PAGE_MAX as u64);
    EventsQuery { since, limit, wait: Some(wait), ..filter.clone() }
}

/// Says how far back the history reaches, and why Postgres was not used. Says nothing about a complete history.
pub(crate) fn describe(range: &HistoryRange) -> Vec<String> {
    let error = range.postgres_error.iter();
    let error =
        error.map(|error| format!("Older events can't be read from Postgres: {}", escape::line(error)));
    let since =
        range.complete_since.map(|at| format!("The history is complete since {}.", print::moment(at)));
    error.chain(since).collect()
}

fn show(page: &EventPage, known: &BTreeMap<String, String>, json: bool) -> Result<(), Failure> {
    let mut remarks = Vec::new();
    if let Some(missing) = page.missing_up_to {
        let text = format!("Some events up to {missing} are missing: the cluster no longer stores them.");
        remarks.push((text, json!({ "missingUpTo": missing.to_string() })));
    }
    for (node, reason) in page.unavailable.iter().filter(|(node, _)| !known.contains_key(*node)) {
        let text = format!("Events that only {node} has observed are missing: {reason}");
        remarks.push((text, json!({ "unavailable": node, "reason": reason })));
    }
    for (text, value) in remarks {
        if json { print::line(&compact(&value)?)? } else { print::remark(&text) }
    }
    if page.might_lack_changes {
        print::remark(
            "Some changes might be missing: a command changed more than the nodes keep, and Postgres did not supply the \
             rest. For everyone who could open an application, run `pangolinctl access report APPLICATION`.",
        );
    }
    for event in &page.events {
        print::line(&if json { compact(event)? } else { human(event, print::on_terminal()) })?;
    }
    Ok(())
}

/// Returns whether a terminal shows each field and entry of a change on a line of its own.
fn has_lines(change: &EventChange) -> bool {
    change.fields.iter().filter(|field| field.is_entry && field.is_for_people()).count() > 1
}

fn subject_name(subject: &EventSubject) -> String {
    let name = Some(&subject.name).filter(|name| !name.is_empty()).or(subject.id.as_ref());
    name.map_or_else(|| format!("the {}", subject.kind), |name| format!("{} {name}", subject.kind))
}

/// Returns the lines below an event, each with its line break before it.
fn entry_lines(event: &Event) -> String {
    let mut lines = String::new();
    for change in EventChange::without_first_values(&event.changes).into_iter().filter(|it| has_lines(it)) {
        for field in change.fields.iter().filter(|field| field.is_for_people()) {
            lines.push_str(&format!("\n    {}: {field}", subject_name(&change.subject)));
        }
    }
    lines
}

/// Returns the changes in the words of the forms. Programs get the text of the log.
fn changes(event: &Event, on_terminal: bool) -> String {
    if !on_terminal {
        return event.what.clone();
    }
    if event.changes.is_empty() {
        return in_plain_terms(&event.what);
    }
    let texts =
        EventChange::without_first_values(&event.changes).into_iter().map(|change| match has_lines(change) {
            true => format!("{} is changed", subject_name(&change.subject)),
            false => in_plain_terms(&change.text),
        });
    let more = event.more_changes.map(|more| format!("and {more} more changes"));
    texts.chain(more).collect::<Vec<_>>().join("; ")
}

fn human(event: &Event, on_terminal: bool) -> String {
    if let Some(node) = &event.node {
        let why = if event.reason.is_empty() { String::new() } else { format!(" ({})", event.reason) };
        let what = if on_terminal { in_plain_terms(&event.what) } else { event.what.clone() };
        return format!("{}  {node}  {what}{why}", print::moment(event.at));
    }
    let kind = if event.automatic { "automatic" } else { "operator" };
    let because = if event.because.is_empty() {
        String::new()
    } else {
        format!("; because of {}", event.because.join(", "))
    };
    // Each text of the response is one line already.
    let message =
        event.message.as_ref().map(|message| format!("; message \"{message}\"")).unwrap_or_default();
    // Programs expect one line for each event.
    let entries = if on_terminal { entry_lines(event) } else { String::new() };
    format!(
        "{}  {}  {} ({kind}: {}: {}{because}{message}){entries}",
        print::moment(event.at),
        event.revision.unwrap_or_default(),
        changes(event, on_terminal),
        event.actor,
        without_key_name(&event.reason, &event.actor)
    )
}

/// Returns JSON on one line, for programs that read the output line by line.
pub(crate) fn compact(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value)
        .map_err(|error| Failure::new(format!("can't write the event as JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use pangolin_core::{Revision, Timestamp};
    use pangolin_wire::Moment;
    use pangolin_wire::endpoints::Endpoint as _;

    use super::*;

    #[test]
    fn a_line_contains_time_position_change_user_and_reason() {
        let event = Event {
            revision: Some(Revision { lineage: 1, index: 52 }),
            at: Moment(Timestamp(1_795_243_745_123)),
            term: Some(4),
            automatic: true,
            actor: "leader n1".to_owned(),
            reason: "its home n2 is down".to_owned(),
            message: None,
            because: vec!["1.51".to_owned()],
            what: "site acme/home (id 2) moves from n2 to n3 (epoch 7)".to_owned(),
            changes: vec![],
            more_changes: None,
            subjects: vec![],
            undoable: false,
            node: None,
        };
        assert!(human(&event, true).contains(" moves from n2 to n3 (automatic: "));
        assert_eq!(
            human(&event, false),
            "2026-11-21 06:49:05Z  1.52  site acme/home (id 2) moves from n2 to n3 (epoch 7) (automatic: leader n1: \
             its home n2 is down; because of 1.51)"
        );
        let by_key = Event {
            automatic: false,
            actor: "API key ci (k1)".to_owned(),
            reason: r#"PUT /org/acme with the API key "ci" from ::1"#.to_owned(),
            message: Some("a1b2c3 Rename".to_owned()),
            because: vec![],
            ..event.clone()
        };
        let end = r#"(operator: API key ci (k1): PUT /org/acme from ::1; message "a1b2c3 Rename")"#;
        assert!(human(&by_key, false).ends_with(end));
        let entry = |network: &str| pangolin_wire::ChangedField {
            field: "allow".to_owned(),
            label: "allowed networks".to_owned(),
            before: None,
            after: Some(network.to_owned()),
            is_entry: true,
        };
        let change = EventChange {
            subject: EventSubject::named("resource", "db.test"),
            kind: EventChange::EDITED.to_owned(),
            fields: vec![entry("192.0.2.1/32"), entry("203.0.113.0/24")],
            text: String::new(),
        };
        let with_entries = Event { changes: vec![change], ..by_key };
        assert_eq!(
            human(&with_entries, true).lines().skip(1).collect::<Vec<_>>(),
            [
                "    resource db.test: added the allowed network '192.0.2.1/32'",
                "    resource db.test: added the allowed network '203.0.113.0/24'"
            ]
        );
        assert_eq!(human(&with_entries, false).lines().count(), 1);
        let observed = Event {
            revision: None,
            reason: String::new(),
            what: "node n2 (id 2) does not answer this node".to_owned(),
            node: Some("n1".to_owned()),
            ..event
        };
        assert_eq!(
            human(&observed, true),
            "2026-11-21 06:49:05Z  n1  node n2 (id 2) does not answer this node"
        );
        let why = Event { reason: "its disk failed".to_owned(), ..observed };
        assert!(human(&why, true).ends_with(" this node (its disk failed)"));
    }

    #[test]
    fn since_is_a_position_or_a_time() {
        assert_eq!(since("1.52"), Ok(Since::Position("1.52".to_owned())));
        let query = events_after("1.52", 5, &EventsQuery::default());
        assert_eq!(GetEvents.uri(&query), "/events?since=1.52&limit=1000&wait=5");
        assert!(matches!(since("7d"), Ok(Since::Time(_))));
        assert_eq!(since("2026-11-21T06:49:05Z"), Ok(Since::Time(Moment(Timestamp(1_795_243_745_000)))));
        assert!(since("soon").is_err() && since("").is_err());
    }
}
