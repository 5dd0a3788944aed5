//! Stores the journals of all nodes in one table.

use pangolin_core::{NodeId, Revision, Timestamp};
use tokio_postgres::types::Type;

use super::Postgres;
use crate::StorageError;

/// The time of writing is part of the key, because the numbers of a node start again with a new journal.
pub(super) const TABLE: &str = "
CREATE TABLE IF NOT EXISTS pangolin_journal (
    cluster text NOT NULL,
    node bigint NOT NULL,
    written_ms bigint NOT NULL,
    serial bigint NOT NULL,
    at timestamptz NOT NULL,
    lineage bigint,
    log_index bigint,
    what text NOT NULL,
    why text,
    event jsonb NOT NULL,
    PRIMARY KEY (cluster, node, written_ms, serial)
);
CREATE INDEX IF NOT EXISTS pangolin_journal_at ON pangolin_journal (at);
";

const APPEND: &str = "
INSERT INTO pangolin_journal (cluster, node, written_ms, serial, at, lineage, log_index, what, why, event)
SELECT $1, $2, written_ms, serial, to_timestamp(at_ms / 1000.0), lineage, log_index, what, why, event::jsonb
FROM unnest($3::bigint[], $4::bigint[], $5::bigint[], $6::bigint[], $7::bigint[], $8::text[], $9::text[], $10::text[])
    AS entry (written_ms, serial, at_ms, lineage, log_index, what, why, event)
ON CONFLICT DO NOTHING";

const LAST: &str = "
SELECT written_ms, serial FROM pangolin_journal WHERE cluster = $1 AND node = $2
ORDER BY written_ms DESC, serial DESC LIMIT 1";

/// A row of the table. Its texts must not contain NUL characters, because Postgres rejects them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRow {
    /// Identifies the entry in the journal of its node.
    pub place: LastRow,
    /// Time of the event.
    pub at: Timestamp,
    /// The revision with this change.
    pub revision: Option<Revision>,
    /// Description for people.
    pub what: String,
    /// Reason for people.
    pub why: Option<String>,
    /// The event as JSON, for programs.
    pub event: String,
}

/// Identifies an entry in the journal of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRow {
    /// Time at which the node wrote it, in milliseconds since the Unix epoch.
    pub written: u64,
    /// Its number in the journal.
    pub serial: u64,
}

/// Postgres has no unsigned numbers. Real values are far below the limit.
fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl Postgres {
    /// Adds entries of a node's journal. Existing ones do not change.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error. Either all entries were added, or none.
    pub async fn append(&self, cluster: &str, node: NodeId, rows: &[JournalRow]) -> Result<(), StorageError> {
        let numbers = |of: fn(&JournalRow) -> u64| rows.iter().map(|row| number(of(row))).collect::<Vec<_>>();
        let of_revision = |of: fn(Revision) -> u64| {
            rows.iter().map(|row| row.revision.map(|revision| number(of(revision)))).collect::<Vec<_>>()
        };
        let written = numbers(|row| row.place.written);
        let serials = numbers(|row| row.place.serial);
        let at = numbers(|row| row.at.0);
        let lineages = of_revision(|revision| revision.lineage);
        let indexes = of_revision(|revision| revision.index);
        let what: Vec<&str> = rows.iter().map(|row| row.what.as_str()).collect();
        let why: Vec<Option<&str>> = rows.iter().map(|row| row.why.as_deref()).collect();
        let events: Vec<&str> = rows.iter().map(|row| row.event.as_str()).collect();
        self.with("add to the journal", async |client| {
            let node = number(node.0);
            client
                .execute_typed(
                    APPEND,
                    &[
                        (&cluster, Type::TEXT),
                        (&node, Type::INT8),
                        (&written, Type::INT8_ARRAY),
                        (&serials, Type::INT8_ARRAY),
                        (&at, Type::INT8_ARRAY),
                        (&lineages, Type::INT8_ARRAY),
                        (&indexes, Type::INT8_ARRAY),
                        (&what, Type::TEXT_ARRAY),
                        (&why, Type::TEXT_ARRAY),
                        (&events, Type::TEXT_ARRAY),
                    ],
                )
                .await
        })
        .await
        .map(drop)
    }

    /// Returns the last entry of a node's journal in the database.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error.
    pub async fn last(&self, cluster: &str, node: NodeId) -> Result<Option<LastRow>, StorageError> {
        let row = self
            .with("read the journal", async |client| {
                client.query_typed_opt(LAST, &[(&cluster, Type::TEXT), (&number(node.0), Type::INT8)]).await
            })
            .await?;
        let number =
            |row: &tokio_postgres::Row, column| u64::try_from(row.get::<_, i64>(column)).unwrap_or(0);
        Ok(row.map(|row| LastRow { written: number(&row, 0), serial: number(&row, 1) }))
    }
}
