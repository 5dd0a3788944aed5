//! Copies of backups in a database table. They are already encrypted.

use tokio_postgres::types::Type;

use super::Postgres;
use crate::{
    StorageError,
    backup::{Copies, Listed, PEEK_LEN, peek},
};

/// EXTERNAL disables compression, which is useless for encrypted data. It also lets Postgres read only the start of a
/// value.
pub(super) const TABLE: &str = "
CREATE TABLE IF NOT EXISTS pangolin_backup (
    part text NOT NULL,
    name text NOT NULL,
    written_at timestamptz NOT NULL DEFAULT now(),
    bytes bytea NOT NULL,
    PRIMARY KEY (part, name)
);
ALTER TABLE pangolin_backup ALTER COLUMN bytes SET STORAGE EXTERNAL;
";

const LIST: &str = "
SELECT name, octet_length(bytes)::bigint FROM pangolin_backup WHERE part = $1 ORDER BY name COLLATE \"C\"";

const BEGIN: &str =
    "SELECT substring(bytes FROM 1 FOR $3) FROM pangolin_backup WHERE part = $1 AND name = $2";

const WRITE: &str = "
INSERT INTO pangolin_backup (part, name, bytes) VALUES ($1, $2, $3)
ON CONFLICT (part, name) DO UPDATE SET bytes = excluded.bytes, written_at = now()";

/// Copies of one node's backups. All methods block.
pub struct PostgresCopies {
    postgres: Postgres,
    part: String,
}

impl PostgresCopies {
    /// Creates a client for the copies of `part` (`CLUSTER/node-ID`).
    #[must_use]
    pub fn new(postgres: Postgres, part: String) -> Self {
        Self { postgres, part }
    }

    /// Lists all parts that have copies.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error.
    pub fn parts(postgres: &Postgres) -> Result<Vec<String>, StorageError> {
        let list = "SELECT DISTINCT part FROM pangolin_backup ORDER BY part";
        let rows = postgres.with("list the backups", async |client| client.query_typed(list, &[]).await);
        Ok(postgres.runtime.block_on(rows)?.iter().map(|row| row.get(0)).collect())
    }

    /// Reads a copy.
    ///
    /// # Errors
    /// The copy does not exist, or the database can't be reached.
    pub fn read(&self, name: &str) -> Result<Vec<u8>, StorageError> {
        let read = "SELECT bytes FROM pangolin_backup WHERE part = $1 AND name = $2";
        let row = self.postgres.with("read a backup", async |client| {
            client.query_typed_one(read, &[(&self.part, Type::TEXT), (&name, Type::TEXT)]).await
        });
        Ok(self.postgres.runtime.block_on(row)?.get(0))
    }
}

impl Copies for PostgresCopies {
    fn list(&self, known: &[Listed]) -> Result<Vec<Listed>, StorageError> {
        let begin = i32::try_from(PEEK_LEN).unwrap_or(i32::MAX);
        let listed = self.postgres.with("list the backups", async |client| {
            let mut listed = Vec::new();
            for row in client.query_typed(LIST, &[(&self.part, Type::TEXT)]).await? {
                let name: String = row.get(0);
                let size: i64 = row.get(1);
                let size = u64::try_from(size).unwrap_or(0);
                let same = known.iter().find(|other| other.name == name && other.size == size);
                let header = match same {
                    Some(same) => same.header.clone(),
                    None => {
                        let row = client
                            .query_typed_one(
                                BEGIN,
                                &[(&self.part, Type::TEXT), (&name, Type::TEXT), (&begin, Type::INT4)],
                            )
                            .await?;
                        peek(row.get(0))
                    }
                };
                listed.push(Listed { name, size, header });
            }
            Ok(listed)
        });
        self.postgres.runtime.block_on(listed)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        let written = self.postgres.with("write a backup", async |client| {
            client
                .execute_typed(WRITE, &[(&self.part, Type::TEXT), (&name, Type::TEXT), (&bytes, Type::BYTEA)])
                .await
        });
        self.postgres.runtime.block_on(written).map(drop)
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        let remove = "DELETE FROM pangolin_backup WHERE part = $1 AND name = $2";
        let removed = self.postgres.with("remove a backup", async |client| {
            client.execute_typed(remove, &[(&self.part, Type::TEXT), (&name, Type::TEXT)]).await
        });
        self.postgres.runtime.block_on(removed).map(drop)
    }
}
