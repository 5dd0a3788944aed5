//! The table `event`: one row for each change of an object, and for each gap in the history.

use std::collections::BTreeMap;

use pangolin_core::{
    Decision, Revision, Slug, Timestamp,
    model::decision::{CHANGES_MAX, Change, ChangeKind, Edit},
    values::codec,
};
use serde_json::{Value, json};
use tokio_postgres::{
    Row, Transaction,
    types::{ToSql, Type},
};

use super::{
    Head, Postgres,
    durable::{bigint, read_head, unsigned},
    table::{Column, READABLE, Table, bytea, storable},
};
use crate::StorageError;

/// Largest encoded decision with one change. It contains the whole values of an object, before and after.
const DECISION_MAX: usize = 16 << 20;
/// A search returns the rows of a decision until they have this size, and only counts the others. It is enough for all changes
/// that the state lists, although each row repeats the cause.
const FOUND_BYTES_MAX: usize = 512 * 1024;

const INDEXES: &str = "
CREATE INDEX ON pangolin.event (at); CREATE INDEX ON pangolin.event (object_id); CREATE INDEX ON pangolin.event (name);
CREATE INDEX ON pangolin.event (org_id, lineage, log_index);
CREATE INDEX ON pangolin.event (lineage, log_index) WHERE action = 'gap'";

/// Starts each search. All its statements see the same revision.
const LIMITS: &str = "
SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET LOCAL statement_timeout = '3s'; SET LOCAL jit = off";

/// The condition for an [`EventFilter`].
const FILTER: &str = "
action <> 'gap' AND ($1 IS NULL OR kind = $1) AND ($2 IS NULL OR object_id = $2 OR name = $2)
AND ($3 IS NULL OR strpos(author, $3) > 0) AND ($4 IS NULL OR org_id = $4)
AND ($5 IS NULL OR at >= $5::timestamptz) AND ($6 IS NULL OR at < $6::timestamptz)
AND (lineage, log_index) > ($7, $8) AND (lineage, log_index) <= ($9, $10)";

/// The last missing event, and the time from which all exist. If the first row is not the creation of the cluster, an operator
/// has deleted earlier ones.
const RANGE: &str = "
SELECT gap.lineage, gap.log_index, (extract(epoch FROM greatest(gap.at, oldest.at)) * 1000)::bigint
FROM (SELECT min(at) AS at FROM pangolin.event) AS oldest LEFT JOIN (
    (SELECT lineage, log_index, at FROM pangolin.event WHERE action = 'gap' ORDER BY lineage DESC, log_index DESC LIMIT 1)
    UNION ALL
    SELECT lineage, log_index - 1, at FROM (SELECT * FROM pangolin.event ORDER BY lineage, log_index, number LIMIT 1) AS first
    WHERE action <> 'gap' AND (kind, action) NOT IN (('cluster', 'created'), ('cluster', 'leader_elected'))
    ORDER BY lineage DESC, log_index DESC LIMIT 1
) AS gap ON true";

/// Number of changes that explain an object, for each action and set of changed fields.
const LATEST_PER_ACTION: usize = 16;
/// Most changes for one explanation.
const LATEST_MAX: usize = 4096;

pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// A row of the table.
#[derive(Debug)]
pub enum EventRow<'a> {
    /// A change of one object.
    Change {
        /// The decision. Its own list of changes is not used.
        decision: &'a Decision,
        /// Position of the change in the decision.
        number: usize,
        /// The change.
        change: &'a Change,
        /// Kind and ID of the object, as the API names them.
        object: (&'a str, &'a str),
        /// Name of the user, node or program that caused it.
        author: &'a str,
        /// Number of changes after this one that are not known any more.
        unlisted: u32,
    },
    /// Some events between two revisions are missing.
    Gap {
        /// The last revision before the gap.
        after: Revision,
        /// The revision of the last missing event.
        up_to: Revision,
        /// Time from which the history is complete again.
        at: Timestamp,
    },
}

fn action(what: &ChangeKind) -> &'static str {
    match what {
        ChangeKind::Made => "created",
        ChangeKind::Gone => "deleted",
        ChangeKind::Edited(_) => "changed",
        ChangeKind::Judged(_) => "health_changed",
        ChangeKind::Wanted(_) => "admin_changed",
        ChangeKind::Placed { .. } => "placed",
        ChangeKind::Registered { .. } => "registered",
        ChangeKind::Issued { .. } => "issued",
        ChangeKind::Leads { .. } => "leader_elected",
        ChangeKind::Used(_) => "used",
        ChangeKind::Handed { .. } => "leader_transferred",
        ChangeKind::LineageBegun { .. } => "recovered",
        ChangeKind::Restored { .. } => "restored",
        ChangeKind::ProblemStarted { .. } => "problem_started",
        ChangeKind::ProblemEnded { .. } | ChangeKind::ProblemEndedByRemoval { .. } => "problem_ended",
        ChangeKind::Database { .. } => "database_changed",
        ChangeKind::Access(_) => "access_changed",
    }
}

/// The edits of one field.
#[derive(Default)]
struct FieldEdits<'a> {
    whole: Option<&'a Edit>,
    removed: Vec<&'a str>,
    added: Vec<&'a str>,
}

impl FieldEdits<'_> {
    fn to_json(&self) -> Value {
        // A long list has only the entries that differ.
        let (before, after) = match self.whole {
            Some(whole) => (whole.before.clone(), whole.after.clone()),
            None => (self.removed.join(", "), self.added.join(", ")),
        };
        if self.removed.is_empty() && self.added.is_empty() {
            return json!({ "before": before, "after": after });
        }
        json!({ "before": before, "after": after, "removed": self.removed, "added": self.added })
    }
}

/// Returns the value of the column `fields`.
fn fields(what: &ChangeKind) -> Value {
    let edits = if let ChangeKind::Edited(edits) = what { &edits[..] } else { &[] };
    let mut fields: BTreeMap<&str, FieldEdits<'_>> = BTreeMap::new();
    for edit in edits {
        let Some(list) = edit.list() else {
            fields.entry(&edit.field).or_default().whole = Some(edit);
            continue;
        };
        let field = fields.entry(list).or_default();
        field.removed.extend(Some(edit.before.as_str()).filter(|entry| !entry.is_empty()));
        field.added.extend(Some(edit.after.as_str()).filter(|entry| !entry.is_empty()));
    }
    fields.iter().map(|(name, edits)| (*name, edits.to_json())).collect()
}

impl EventRow<'_> {
    pub(super) fn table() -> Table {
        let text = |name, comment| Column::new(name, "text", comment);
        let key = vec![
            Column::new("lineage", "bigint", "First part of the revision."),
            Column::new("log_index", "bigint", "Second part of the revision."),
            Column::new("number", "bigint", "Position among the changes of this revision, from 0."),
        ];
        let columns = vec![
            Column::new("at", "timestamptz", "Time of the change."),
            text("author", "The user, API key or node that made the change."),
            Column::new("automatic", "boolean", "Whether the cluster decided, and not an operator."),
            text("cause", "The request, or what the cluster has observed."),
            Column::new("because", "text[]", "Revisions of earlier events that led to this one."),
            text("kind", "Kind of object, such as resource."),
            text("object_id", "ID of the object."),
            text("name", "Name of the object at that time."),
            text("org_id", "Organisation of the object. Null: it belongs to the cluster."),
            text("action", "created, changed, deleted, or another action. gap: earlier events are missing."),
            text("summary", "The change as a sentence."),
            Column::new(
                "fields",
                "jsonb",
                "Changed fields, each with before and after. A list also has the entries that were added and removed.",
            ),
            Column::new("unlisted", "bigint", "Number of further changes of this revision that have no row."),
            Column::new("encoded", "bytea", "The same data for nodes."),
            text("message", "What the author has written about the change, such as a commit."),
        ];
        Table { setup: INDEXES, ..Table::new(READABLE, "event", "A change of one object.", key, columns) }
    }

    /// Returns the row for an [`Update`](super::Update).
    #[must_use]
    pub fn encode(&self) -> String {
        let row = match *self {
            Self::Gap { after, up_to, at } => json!({
                "lineage": up_to.lineage, "log_index": up_to.index, "number": 0, "at": at.to_string(), "action": "gap",
                "summary": format!("some events after revision {after} and up to {up_to} are missing"),
            }),
            Self::Change { decision, number, change, object: (kind, id), author, unlisted } => {
                let Decision { revision, at, term, ref cause, .. } = *decision;
                // The ID of a request is derived from the credentials of its sender.
                let request = None;
                let changes = vec![change.clone()];
                let single =
                    Decision { revision, at, term, request, cause: cause.clone(), changes, more: unlisted };
                json!({
                    "lineage": revision.lineage, "log_index": revision.index, "number": number, "at": at.to_string(),
                    "author": author, "automatic": !cause.actor.is_operator(), "cause": cause.reason,
                    "message": cause.message,
                    "because": cause.because.iter().map(ToString::to_string).collect::<Vec<_>>(),
                    "kind": kind, "object_id": id, "name": change.subject.name, "org_id": change.subject.org,
                    "action": action(&change.what), "summary": change.to_string(), "fields": fields(&change.what),
                    "unlisted": unlisted, "encoded": codec::encode(&single).ok().map(|bytes| bytea(&bytes)),
                })
            }
        };
        storable(row).to_string()
    }
}

pub(super) async fn insert(
    transaction: &Transaction<'_>,
    rows: &[String],
) -> Result<(), tokio_postgres::Error> {
    if !rows.is_empty() {
        transaction.execute_typed(&EventRow::table().insert(), &[(&rows, Type::TEXT_ARRAY)]).await?;
    }
    Ok(())
}

/// Conditions for changes. All of them must hold.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Kind of the object.
    pub kind: Option<String>,
    /// ID or name of the object.
    pub object: Option<String>,
    /// A part of the name of the author.
    pub author: Option<String>,
    /// Organisation of the object.
    pub org: Option<Slug>,
    /// Earliest time.
    pub from: Option<Timestamp>,
    /// Only before this time.
    pub until: Option<Timestamp>,
    /// Only after this revision.
    pub since: Revision,
    /// Only before this revision.
    pub before: Option<Revision>,
}

/// Selects among the changes that pass a filter.
#[derive(Clone, Copy, Debug)]
pub enum EventSelection<'a> {
    /// This number of the oldest decisions.
    Oldest(usize),
    /// This number of the newest decisions.
    Newest(usize),
    /// The latest changes of the objects with these IDs or names.
    Objects(&'a [String]),
    /// The decisions with these revisions.
    Revisions(&'a [Revision]),
}

impl EventSelection<'_> {
    /// Returns the query. Its columns are the author, the encoded change, and the number of rows of its decision.
    fn query(self) -> String {
        let page = |order: &str, limit: usize| {
            format!(
                "SELECT DISTINCT lineage, log_index FROM pangolin.event WHERE {FILTER} \
                 ORDER BY lineage {order}, log_index {order} LIMIT {limit}"
            )
        };
        let page = match self {
            Self::Oldest(limit) => page("ASC", limit),
            Self::Newest(limit) => page("DESC", limit),
            Self::Revisions(_) => "SELECT split_part(revision, '.', 1)::bigint AS lineage, \
                                   split_part(revision, '.', 2)::bigint AS log_index FROM unnest($11) AS revision"
                .to_owned(),
            Self::Objects(_) => {
                return format!(
                    "SELECT author, encoded, 0::bigint FROM (SELECT *, row_number() OVER \
                     (PARTITION BY kind, object_id, action, ARRAY(SELECT jsonb_object_keys(fields)) \
                     ORDER BY lineage DESC, log_index DESC) AS age \
                     FROM pangolin.event WHERE {FILTER} AND (object_id = ANY($11) OR name = ANY($11)) \
                     ORDER BY age LIMIT {LATEST_MAX}) AS latest WHERE age <= {LATEST_PER_ACTION} \
                     ORDER BY lineage, log_index, number"
                );
            }
        };
        format!(
            "SELECT author, encoded, total FROM ({page}) AS page, LATERAL (\
             SELECT number, author, encoded, count(*) OVER () AS total, row_number() OVER (ORDER BY number) AS place, \
             sum(length(encoded)) OVER (ORDER BY number) AS bytes FROM pangolin.event \
             WHERE (lineage, log_index) = (page.lineage, page.log_index) AND {FILTER}\
             ) AS change WHERE place <= {CHANGES_MAX} OR bytes <= {FOUND_BYTES_MAX} \
             ORDER BY page.lineage, page.log_index, number"
        )
    }
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct FoundEvents {
    /// Decisions with their matching changes, and their authors. Oldest first.
    pub decisions: Vec<(Decision, String)>,
    /// The revision of the database.
    pub revision: Revision,
    /// The last event that is missing. The default revision if there is no gap.
    pub missing_up_to: Revision,
    /// The time of the oldest event, or the end of the last gap.
    pub complete_since: Timestamp,
}

/// Decodes the column `encoded`.
pub(crate) fn decode(bytes: &[u8]) -> Result<Decision, codec::CodecError> {
    codec::decode(bytes, DECISION_MAX)
}

/// Combines the rows of each decision.
fn decisions(rows: &[Row]) -> Result<Vec<(Decision, String)>, String> {
    let mut found: Vec<(Decision, String)> = Vec::new();
    for row in rows {
        let read = || Ok((row.try_get(0)?, row.try_get(1)?, unsigned(row, 2)?));
        let (author, encoded, total) = read().map_err(|error: tokio_postgres::Error| error.to_string())?;
        let mut single = decode(encoded).map_err(|error| error.to_string())?;
        match found.last_mut().filter(|(last, _)| last.revision == single.revision) {
            Some((last, _)) => {
                last.changes.append(&mut single.changes);
                // The first row has counted this one as omitted, unless the query has no total.
                last.more = last.more.saturating_sub(u32::from(total > 0)).saturating_add(single.more);
            }
            None => {
                let omitted = u32::try_from(total.saturating_sub(1)).unwrap_or(u32::MAX);
                found.push((Decision { more: single.more.saturating_add(omitted), ..single }, author));
            }
        }
    }
    Ok(found)
}

impl Postgres {
    /// Searches the events up to the state `own`.
    ///
    /// # Errors
    /// The database can't be reached, or does not contain the history of this state.
    pub async fn search_events(
        &self,
        own: &Head,
        filter: &EventFilter,
        selection: EventSelection<'_>,
    ) -> Result<FoundEvents, StorageError> {
        let EventFilter { kind, object, author, org, from, until, since, before } = filter.clone();
        let last = before.map(|before| Revision { index: before.index.saturating_sub(1), ..before });
        let last = last.map_or(own.revision, |last| last.min(own.revision));
        let time = |at: Option<Timestamp>| at.map(|at| at.to_string());
        let texts = [kind, object, author, org.map(|org| org.to_string()), time(from), time(until)];
        let numbers = [since.lineage, since.index, last.lineage, last.index].map(bigint);
        let wanted: Vec<String> = match selection {
            EventSelection::Objects(names) => names.to_vec(),
            EventSelection::Revisions(revisions) => revisions.iter().map(ToString::to_string).collect(),
            EventSelection::Oldest(_) | EventSelection::Newest(_) => Vec::new(),
        };
        let mut parameters: Vec<Parameter<'_>> = texts.iter().map(|text| (text as _, Type::TEXT)).collect();
        parameters.extend(numbers.iter().map(|number| (number as _, Type::INT8)));
        parameters.push((&wanted, Type::TEXT_ARRAY));
        let found = self.with("read the events", async |client| {
            let transaction = client.transaction().await?;
            transaction.batch_execute(LIMITS).await?;
            let Some((head, _)) = read_head(&transaction).await? else {
                return Ok(Err("it contains no events yet".to_owned()));
            };
            if let Err(problem) = Head::check_origin(Some(own), &head) {
                return Ok(Err(problem.to_string()));
            }
            let range = transaction.query_typed_one(RANGE, &[]).await?;
            let missing_up_to = Revision { lineage: unsigned(&range, 0)?, index: unsigned(&range, 1)? };
            let revision = head.revision;
            let complete_since = Timestamp(unsigned(&range, 2)?);
            let rows = transaction.query_typed(&selection.query(), &parameters).await?;
            let decisions = decisions(&rows).map_err(|error| format!("an event is damaged: {error}"));
            Ok(decisions.map(|decisions| FoundEvents { decisions, revision, missing_up_to, complete_since }))
        });
        found.await?.map_err(|problem| self.wrong(problem))
    }
}

#[test]
fn fields_contain_each_entry_of_a_list() {
    let edit = |field: &str, before: &str, after: &str| Edit {
        field: field.to_owned(),
        before: before.to_owned(),
        after: after.to_owned(),
    };
    let edits = vec![
        edit("name", "a", "b"),
        edit("short", "a", "a, b"),
        edit("short.[]", "", "b"),
        edit("long.[]", "x", ""),
        edit("long.[]", "", "y"),
        edit("long.[]", "", "z"),
    ];
    let expected = json!({
        "name": { "before": "a", "after": "b" },
        "short": { "before": "a", "after": "a, b", "removed": [], "added": ["b"] },
        "long": { "before": "x", "after": "y, z", "removed": ["x"], "added": ["y", "z"] },
    });
    assert_eq!(fields(&ChangeKind::Edited(edits)), expected);
}
