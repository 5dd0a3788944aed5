//! The encrypted backups and log segments from which a cluster is rebuilt.

use tokio_postgres::{Transaction, types::Type};

use super::{
    Postgres,
    durable::bigint,
    table::{Column, PRIVATE, Table},
};
use crate::{
    StorageError,
    backup::{Header, HeaderError, peek},
};

/// Number of copies of the whole state that are kept, with the log after them: a day of hourly ones.
const STATES_KEPT: i64 = 24;

const INSERT: &str = "
INSERT INTO pangolin_private.backup (name, lineage, log_index, is_state, bytes) VALUES ($1, $2, $3, $4, $5)
ON CONFLICT (name) DO UPDATE SET log_index = excluded.log_index, bytes = excluded.bytes";

const PRUNE: &str = "
DELETE FROM pangolin_private.backup WHERE (lineage, log_index) < (
    SELECT lineage, log_index FROM pangolin_private.backup WHERE is_state
    ORDER BY lineage DESC, log_index DESC OFFSET $1 - 1 LIMIT 1)";

/// Headers have less than 256 bytes.
const LIST: &str = "
SELECT name, substring(bytes FROM 1 FOR 256) FROM pangolin_private.backup WHERE $1 OR (lineage, log_index) >= (
    SELECT lineage, log_index FROM pangolin_private.backup WHERE is_state ORDER BY lineage DESC, log_index DESC LIMIT 1)";

const READ: &str = "
SELECT bytes FROM unnest($1::text[]) WITH ORDINALITY AS wanted (name, number) JOIN pangolin_private.backup USING (name)
ORDER BY number";

pub(super) fn table() -> Table {
    let columns = vec![
        Column::new("lineage", "bigint", "First part of the last revision in the file."),
        Column::new("log_index", "bigint", "Second part of this revision."),
        Column::new(
            "is_state",
            "boolean",
            "Whether it contains the whole state. Otherwise, it contains log entries.",
        ),
        Column::new("bytes", "bytea", "The encrypted file."),
    ];
    let comment = "A file for `pangolinctl init --restore`.";
    let key = Column::new("name", "text", "File name.");
    // Encrypted data can't be compressed.
    let setup = "ALTER TABLE pangolin_private.backup ALTER COLUMN bytes SET STORAGE EXTERNAL";
    Table { setup, ..Table::new(PRIVATE, "backup", comment, vec![key], columns) }
}

/// Returns whether a file is stored.
pub(super) async fn contains(
    transaction: &Transaction<'_>,
    name: &str,
) -> Result<bool, tokio_postgres::Error> {
    let query = "SELECT FROM pangolin_private.backup WHERE name = $1";
    Ok(transaction.query_typed_opt(query, &[(&name, Type::TEXT)]).await?.is_some())
}

/// Stores a file. After a copy of the whole state, deletes the oldest files.
pub(super) async fn insert(
    transaction: &Transaction<'_>,
    header: &Header,
    bytes: &[u8],
) -> Result<(), tokio_postgres::Error> {
    let name = header.file_name();
    let is_state = header.is_state();
    let lineage = bigint(header.revision.lineage);
    let index = bigint(header.revision.index);
    transaction
        .execute_typed(
            INSERT,
            &[
                (&name, Type::TEXT),
                (&lineage, Type::INT8),
                (&index, Type::INT8),
                (&is_state, Type::BOOL),
                (&bytes, Type::BYTEA),
            ],
        )
        .await?;
    if is_state {
        transaction.execute_typed(PRUNE, &[(&STATES_KEPT, Type::INT8)]).await?;
    }
    Ok(())
}

impl Postgres {
    /// Lists the files with their unverified headers: the newest state and the log after it, or `all`.
    ///
    /// # Errors
    /// The database can't be reached, or a file has no valid header.
    pub async fn list_archive(&self, all: bool) -> Result<Vec<(String, Header)>, StorageError> {
        let files = self.with("list the backups", async |client| {
            let rows = client.query_typed(LIST, &[(&all, Type::BOOL)]).await?;
            rows.iter().map(|row| Ok((row.try_get(0)?, peek(row.try_get(1)?)))).collect()
        });
        let files: Vec<(String, Result<Header, HeaderError>)> = files.await?;
        let checked = |(name, header): (String, Result<Header, HeaderError>)| match header {
            Ok(header) => Ok((name, header)),
            Err(error) => Err(StorageError::Backup { name: format!("{name:?}"), found: error.to_string() }),
        };
        files.into_iter().map(checked).collect()
    }

    /// Reads files, in this order.
    ///
    /// # Errors
    /// The database can't be reached, or a file no longer exists.
    pub async fn read_archive(&self, names: &[String]) -> Result<Vec<Vec<u8>>, StorageError> {
        let files = self.with("read the backups", async |client| {
            let rows = client.query_typed(READ, &[(&names, Type::TEXT_ARRAY)]).await?;
            rows.iter().map(|row| row.try_get(0)).collect()
        });
        let files: Vec<Vec<u8>> = files.await?;
        match files.len() == names.len() {
            true => Ok(files),
            false => Err(self.wrong("a backup was deleted while it was read: try again")),
        }
    }
}
