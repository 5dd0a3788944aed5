//! Writes the durable data of a cluster: typed tables, events, encrypted backups and the revision, in one transaction.

use std::{cmp::Ordering, time::Duration};

use pangolin_core::{ClusterState, Object, Revision, Timestamp, model::decision::Aspect};
use tokio_postgres::{Row, Transaction, types::Type};

use super::{
    LOCK, Postgres, archive,
    events::{self, EventRow},
    requests,
    rows::{RowChanges, TABLES},
    table::{Column, EXISTING, Existing, PRIVATE, READABLE, Table},
    usage,
};
use crate::{StorageError, backup::Header};

/// Time for which an earlier lineage must not have written before a later one replaces its data. If it writes after the
/// recovery, it still runs, and keeps the database: the recovery might only be a test.
const TAKEOVER_AFTER: Duration = Duration::from_secs(10);

/// Starts each write. The server ends the transaction of a leader that hangs or is disconnected, so that the next one gets
/// the lock. A confirmed commit must be on the disk. Compiling a statement takes longer than running it.
const LIMITS: &str = "
SET LOCAL idle_in_transaction_session_timeout = '5s'; SET LOCAL lock_timeout = '10s';
SET LOCAL tcp_keepalives_idle = 5; SET LOCAL tcp_keepalives_interval = 2; SET LOCAL tcp_keepalives_count = 3;
SET LOCAL jit = off;
SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off';";

const READ_HEAD: &str = "
SELECT cluster_id, cluster_name, lineage_id, lineage, log_index, extract(epoch FROM now() - confirmed_at)::bigint
FROM pangolin.revision";

const INSERT_HEAD: &str = "
INSERT INTO pangolin.revision (id, cluster_id, cluster_name, lineage_id, lineage, log_index, confirmed_at)
VALUES ('revision', $1, $2, $3, $4, $5, now()) ON CONFLICT DO NOTHING";

const UPDATE_HEAD: &str = "
UPDATE pangolin.revision SET (cluster_name, lineage_id, lineage, log_index, confirmed_at) = ($2, $3, $4, $5, now())
WHERE (cluster_id, lineage_id, lineage, log_index) = ($1, $6, $7, $8)";

fn head_table() -> Table {
    let comment = "The revision that all tables contain. There is one row.";
    let columns = vec![
        Column::new("cluster_id", "text", "ID of the cluster."),
        Column::new("cluster_name", "text", "Name of the cluster."),
        Column::new("lineage_id", "bigint", "Distinguishes two recoveries that have the same lineage."),
        Column::new("lineage", "bigint", "First part of the revision. It grows with each recovery."),
        Column::new("log_index", "bigint", "Second part of the revision."),
        Column::new("confirmed_at", "timestamptz", "Time at which the leader last confirmed this revision."),
    ];
    Table::new(READABLE, "revision", comment, vec![Column::new("id", "text", "ID.")], columns)
}

/// Postgres has no unsigned numbers. Real values are far below the limit.
pub(super) fn bigint(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Reads a number. Null counts as zero.
pub(super) fn unsigned(row: &Row, column: usize) -> Result<u64, tokio_postgres::Error> {
    Ok(row.try_get::<_, Option<i64>>(column)?.and_then(|value| value.try_into().ok()).unwrap_or_default())
}

/// Why this node must not use the data in a database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadConflict {
    /// The data belongs to another cluster.
    #[error(
        "it contains the data of another cluster, {name:?} with the ID {id:?}: use another database, or delete \
         that data with DROP SCHEMA {READABLE}, {PRIVATE} CASCADE"
    )]
    OtherCluster {
        /// Name of that cluster.
        name: String,
        /// ID of that cluster.
        id: String,
    },
    /// The data belongs to another recovery, and has this revision.
    #[error(
        "it contains the data of another recovery of this cluster, at revision {0}: use another database, or \
         delete that data with DROP SCHEMA {READABLE}, {PRIVATE} CASCADE"
    )]
    OtherRecovery(Revision),
    /// The data is newer than the state of this node.
    #[error(
        "it contains revision {stored}, but this node has only {own}. If this lasts, {}",
        Head::rollback_remedy()
    )]
    Ahead {
        /// Revision of the data.
        stored: Revision,
        /// Revision of this node.
        own: Revision,
    },
    /// The earlier lineage has written after the recovery.
    #[error(
        "the cluster from before the recovery has written to it since then. If this is a test, run `pangolinctl \
         postgres disconnect`. To take the database, stop that cluster and run: UPDATE {READABLE}.revision SET \
         confirmed_at = 'epoch'"
    )]
    StillWritten,
    /// The earlier lineage might still run.
    #[error("waiting until the cluster from before the recovery has not written for {} s", TAKEOVER_AFTER.as_secs())]
    RecentlyWritten,
}

/// Identifies the state that the database contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// ID of the cluster.
    pub cluster: String,
    /// Name of the cluster.
    pub name: String,
    /// Start of the lineage. Two recoveries from the same backup differ only in this.
    pub began_at: Timestamp,
    /// The revision.
    pub revision: Revision,
}

impl Head {
    /// Returns the head of a state. None before `init`.
    #[must_use]
    pub fn of(state: &ClusterState) -> Option<Self> {
        let cluster = state.cluster()?;
        let began = state.decisions().latest(&Object::Cluster, Aspect::Existence);
        Some(Self {
            cluster: cluster.id.to_string(),
            name: cluster.name.to_string(),
            began_at: began.map(|decision| decision.at).unwrap_or_default(),
            revision: state.revision(),
        })
    }

    /// Checks that the stored data belongs to the history of `own`. It can be earlier or later. A new cluster has no head.
    ///
    /// # Errors
    /// The data belongs to another cluster or recovery. The message says what to do.
    pub fn check_origin(own: Option<&Self>, stored: &Self) -> Result<(), HeadConflict> {
        let is_other_recovery = |own: &Self| match stored.revision.lineage.cmp(&own.revision.lineage) {
            Ordering::Equal => stored.began_at != own.began_at,
            order => order.is_gt(),
        };
        match own.filter(|own| own.cluster == stored.cluster) {
            None => Err(HeadConflict::OtherCluster { name: stored.name.clone(), id: stored.cluster.clone() }),
            Some(own) if is_other_recovery(own) => Err(HeadConflict::OtherRecovery(stored.revision)),
            Some(_) => Ok(()),
        }
    }

    /// Says what to do if the database has changes that the cluster has lost.
    #[must_use]
    pub fn rollback_remedy() -> String {
        format!(
            "a disk was rolled back. Rebuild the cluster from Postgres with `pangolinctl init --restore`, or delete the \
             lost changes with DROP SCHEMA {READABLE}, {PRIVATE} CASCADE"
        )
    }

    /// Checks that this state can replace the stored one, which was last confirmed `age` before `now`.
    ///
    /// # Errors
    /// The stored data must stay. The message says why.
    pub fn check_replaces(&self, stored: &Self, age: Duration, now: Timestamp) -> Result<(), HeadConflict> {
        Self::check_origin(Some(self), stored)?;
        if stored.revision > self.revision {
            return Err(HeadConflict::Ahead { stored: stored.revision, own: self.revision });
        }
        if stored.revision.lineage == self.revision.lineage {
            return Ok(());
        }
        // The age is rounded to seconds.
        if now > self.began_at + age + Duration::from_secs(2) {
            return Err(HeadConflict::StillWritten);
        }
        if age < TAKEOVER_AFTER {
            return Err(HeadConflict::RecentlyWritten);
        }
        Ok(())
    }
}

/// Reads the head, and the time since it was last confirmed.
pub(super) async fn read_head(
    transaction: &Transaction<'_>,
) -> Result<Option<(Head, Duration)>, tokio_postgres::Error> {
    let exists =
        transaction.query_typed_one("SELECT to_regclass('pangolin.revision') IS NOT NULL", &[]).await?;
    if !exists.try_get::<_, bool>(0)? {
        return Ok(None);
    }
    let Some(row) = transaction.query_typed_opt(READ_HEAD, &[]).await? else { return Ok(None) };
    let head = Head {
        cluster: row.try_get(0)?,
        name: row.try_get(1)?,
        began_at: Timestamp(unsigned(&row, 2)?),
        revision: Revision { lineage: unsigned(&row, 3)?, index: unsigned(&row, 4)? },
    };
    Ok(Some((head, Duration::from_secs(unsigned(&row, 5)?))))
}

/// The content of one transaction.
#[derive(Debug)]
pub struct Update {
    /// The head that the database must have. None: it must be empty.
    pub base: Option<Head>,
    /// The new head.
    pub head: Head,
    /// Changes of the typed tables.
    pub rows: RowChanges,
    /// New events, from [`EventRow::encode`].
    pub events: Vec<String>,
    /// Encrypted backup files.
    pub files: Vec<(Header, Vec<u8>)>,
    /// Name of the stored copy of the state that these files continue. None: they contain a new one.
    pub continues: Option<String>,
}

/// What a migration has created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Created {
    /// Everything existed.
    Nothing,
    /// Schemas, tables or columns, but not the table of events.
    Parts,
    /// The table of events, and possibly more.
    Events,
}

impl Postgres {
    /// Creates missing schemas, tables and columns.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error.
    pub async fn migrate(&self) -> Result<Created, StorageError> {
        self.with("create the schema pangolin", async |client| {
            let transaction = client.transaction().await?;
            transaction.batch_execute(&[LIMITS, LOCK].concat()).await?;
            let rows = transaction.query_typed(EXISTING, &[]).await?;
            let existing: Existing = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
            let schemas = [READABLE, PRIVATE].into_iter().filter(|schema| !existing.contains_key(*schema));
            let mut statements: Vec<String> =
                schemas.map(|schema| format!("CREATE SCHEMA {schema}")).collect();
            for table in TABLES.all().chain(&[
                head_table(),
                EventRow::table(),
                archive::table(),
                requests::table(),
                usage::table(),
            ]) {
                statements.extend(table.migration(&existing));
            }
            let created = match existing.contains_key(&EventRow::table().name) {
                true if statements.is_empty() => Created::Nothing,
                true => Created::Parts,
                false => Created::Events,
            };
            transaction.batch_execute(&statements.join(";\n")).await?;
            transaction.commit().await?;
            Ok(created)
        })
        .await
    }

    /// Returns the head, and the time since it was last confirmed. None if the database contains no cluster.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error.
    pub async fn head(&self) -> Result<Option<(Head, Duration)>, StorageError> {
        self.with("read the revision", async |client| read_head(&*client.transaction().await?).await).await
    }

    /// Writes an update completely. Returns false, and writes nothing, if the database has another head than its base, or
    /// lacks the copy that it continues.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error. The update might have been written.
    pub async fn update(&self, update: &Update) -> Result<bool, StorageError> {
        self.with("write the durable data", async |client| {
            let transaction = client.transaction().await?;
            transaction.batch_execute(LIMITS).await?;
            // This locks the row, so there is only one writer at a time.
            if !replace_head(&transaction, update.base.as_ref(), &update.head).await? {
                return Ok(false);
            }
            if let Some(name) = &update.continues
                && !archive::contains(&transaction, name).await?
            {
                return Ok(false);
            }
            for (statement, rows) in &update.rows.0 {
                transaction.execute_typed(statement, &[(rows, Type::TEXT_ARRAY)]).await?;
            }
            events::insert(&transaction, &update.events).await?;
            for (header, bytes) in &update.files {
                archive::insert(&transaction, header, bytes).await?;
            }
            transaction.commit().await?;
            Ok(true)
        })
        .await
    }
}

async fn replace_head(
    transaction: &Transaction<'_>,
    base: Option<&Head>,
    head: &Head,
) -> Result<bool, tokio_postgres::Error> {
    let numbers = |head: &Head| [head.began_at.0, head.revision.lineage, head.revision.index].map(bigint);
    let numbers: Vec<i64> = [head].into_iter().chain(base).flat_map(numbers).collect();
    let mut parameters: Vec<events::Parameter<'_>> =
        vec![(&head.cluster, Type::TEXT), (&head.name, Type::TEXT)];
    for number in &numbers {
        parameters.push((number, Type::INT8));
    }
    let statement = if base.is_some() { UPDATE_HEAD } else { INSERT_HEAD };
    Ok(transaction.execute_typed(statement, &parameters).await? == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_states_of_the_same_history_are_replaced() {
        let head = |cluster: &str, began_at, lineage, index| Head {
            cluster: cluster.to_owned(),
            name: "lab".to_owned(),
            began_at: Timestamp(began_at),
            revision: Revision { lineage, index },
        };
        let own = head("a", 7, 2, 50);
        for (stored, seconds, problem) in [
            (head("a", 7, 2, 50), 0, None),
            (head("a", 7, 2, 10), 0, None),
            (head("a", 1, 1, 90), 10, None),
            (head("a", 1, 1, 90), 9, Some("before the recovery")),
            (head("a", 7, 2, 51), 99, Some("revision 2.51")),
            (head("a", 8, 2, 10), 99, Some("another recovery")),
            (head("a", 9, 3, 10), 99, Some("another recovery")),
            (head("b", 7, 2, 10), 99, Some("another cluster")),
        ] {
            let found = own
                .check_replaces(&stored, Duration::from_secs(seconds), Timestamp(7))
                .err()
                .map(|error| error.to_string());
            assert_eq!(found.is_some(), problem.is_some(), "{stored:?}");
            assert!(found.unwrap_or_default().contains(problem.unwrap_or_default()), "{stored:?}");
        }
        // An hour after the recovery.
        let check =
            |age| own.check_replaces(&head("a", 1, 1, 90), Duration::from_secs(age), Timestamp(3_600_007));
        assert_eq!(check(600), Err(HeadConflict::StillWritten), "it ran after the recovery");
        assert_eq!(check(3600), Ok(()));
    }
}
