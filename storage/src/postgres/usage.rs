//! The table `usage`: what each node has counted in each hour.
//!
//! A node writes totals, not increments, so a write can be repeated. After a restart, it counts in new rows.

use pangolin_core::{
    NodeId, Timestamp,
    model::request_log::{Counts, Grouping, LATENCY_BOUNDS_MS, UsageFilter, UsageKey, UsageSums},
};
use serde_json::json;
use tokio_postgres::{Row, types::Type};

use super::{
    Head, Postgres,
    durable::{bigint, unsigned},
    events::Parameter,
    requests::{DELETE_MAX, READ_LIMITS, begin},
    table::{Column, READABLE, Table, storable},
};
use crate::StorageError;

const INDEXES: &str = "CREATE INDEX ON pangolin.usage (resource_id, hour)";

const OLDEST: &str = "SELECT (extract(epoch FROM min(hour)) * 1000)::bigint FROM pangolin.usage";

/// The hours of one run that a node still has. They can be newer there.
#[derive(Clone, Copy, Debug)]
pub struct HoursOnNode {
    /// The node.
    pub node: NodeId,
    /// When it was started.
    pub started: Timestamp,
    /// The first hour.
    pub from: Timestamp,
}

pub(super) fn table() -> Table {
    let number = |name, comment| Column::new(name, "bigint", comment);
    let key = vec![
        Column::new("hour", "timestamptz", "Start of the hour in which the requests ended."),
        number("node_id", "The node that has received them."),
        number(
            "node_started_ms",
            "Start of this node, in milliseconds since 1970. After a restart, it adds new rows.",
        ),
        number("resource_id", "Their resource. 0: the name is not published."),
        number("target_id", "Their target. 0: none was tried."),
        number("site_id", "The site of this target, or 0."),
    ];
    let buckets = format!(
        "Number of responses that began within each of these milliseconds, and later: {LATENCY_BOUNDS_MS:?}. Zeros at the end \
         are missing."
    );
    let columns = vec![
        number("requests", "Requests, connections and UDP flows."),
        number("errors", "Those that have failed, or have a status of 500 or above."),
        number("refused", "Those that the edge has refused."),
        number("bytes_in", "Bytes from clients."),
        number("bytes_out", "Bytes to clients."),
        Column::new("latency", "bigint[]", &buckets),
    ];
    Table {
        setup: INDEXES,
        ..Table::new(READABLE, "usage", "The sums of the requests in one hour.", key, columns)
    }
}

/// Returns a row for [`Postgres::set_usage`].
#[must_use]
pub fn usage_row(
    node: NodeId,
    started: Timestamp,
    hour: Timestamp,
    key: UsageKey,
    counts: &Counts,
) -> String {
    let (target, site) = key.target.unwrap_or_default();
    let row = json!({
        "hour": hour.to_string(), "node_id": node, "node_started_ms": started, "resource_id": key.resource.unwrap_or_default(),
        "target_id": target, "site_id": site, "requests": counts.requests, "errors": counts.errors,
        "refused": counts.refused, "bytes_in": counts.bytes_in, "bytes_out": counts.bytes_out, "latency": counts.latency,
    });
    storable(row).to_string()
}

/// Returns the query for a filter. Each row has either a group or a period.
fn query(filter: &UsageFilter) -> String {
    let group = match filter.by {
        Grouping::Resource => "resource_id",
        Grouping::Site => "site_id",
        Grouping::Target => "target_id",
        Grouping::Node => "node_id",
    };
    let step = filter.step.millis();
    let buckets =
        (1..=LATENCY_BOUNDS_MS.len() + 1).map(|bucket| format!("coalesce(sum(latency[{bucket}]), 0)"));
    let buckets = buckets.collect::<Vec<_>>().join(", ");
    format!(
        "SELECT {group}, period, sum(requests)::bigint, sum(errors)::bigint, sum(refused)::bigint, sum(bytes_in)::bigint, \
         sum(bytes_out)::bigint, ARRAY[{buckets}]::bigint[] FROM (\
         SELECT *, (extract(epoch FROM hour) * 1000)::bigint / {step} * {step} AS period FROM pangolin.usage \
         WHERE hour >= $1::timestamptz AND hour < $2::timestamptz AND ($3 IS NULL OR site_id = $3) \
         AND ($4 IS NULL OR resource_id = ANY($4)) AND NOT EXISTS (\
         SELECT FROM unnest($5, $6, $7) AS kept (node, started, first) \
         WHERE (node, started) = (node_id, node_started_ms) AND hour >= to_timestamp(first / 1000))\
         ) AS found GROUP BY GROUPING SETS ({group}, period)"
    )
}

fn add_row(sums: &mut UsageSums, row: &Row) -> Result<(), tokio_postgres::Error> {
    let latency: Vec<i64> = row.try_get(7)?;
    let counts = Counts {
        requests: unsigned(row, 2)?,
        errors: unsigned(row, 3)?,
        refused: unsigned(row, 4)?,
        bytes_in: unsigned(row, 5)?,
        bytes_out: unsigned(row, 6)?,
        latency: latency.into_iter().map(|count| count.try_into().unwrap_or_default()).collect(),
    };
    match row.try_get::<_, Option<i64>>(0)? {
        Some(_) => sums.groups.insert(unsigned(row, 0)?, counts),
        None => sums.series.insert(Timestamp(unsigned(row, 1)?), counts),
    };
    Ok(())
}

impl Postgres {
    /// Adds or replaces rows from [`usage_row`].
    ///
    /// # Errors
    /// The database can't be reached, or does not belong to this cluster.
    pub async fn set_usage(&self, own: &Head, rows: &[String]) -> Result<(), StorageError> {
        self.change_traffic("write the usage", own, &table().upsert(), (&rows, Type::TEXT_ARRAY))
            .await
            .map(drop)
    }

    /// Sums up the usage that passes a filter, except the `skipped` hours. Also returns the oldest hour in the table.
    ///
    /// # Errors
    /// The database can't be reached, or does not belong to this cluster.
    pub async fn sum_usage(
        &self,
        own: &Head,
        filter: &UsageFilter,
        skipped: &[HoursOnNode],
    ) -> Result<(UsageSums, Option<Timestamp>), StorageError> {
        let from = filter.from.to_string();
        let until = filter.until.to_string();
        let site = filter.site.map(|site| bigint(site.0));
        let resources: Option<Vec<i64>> =
            filter.resources.as_ref().map(|all| all.iter().map(|id| bigint(id.0)).collect());
        let column = |of: fn(&HoursOnNode) -> u64| skipped.iter().map(of).map(bigint).collect::<Vec<_>>();
        let nodes = column(|kept| kept.node.0);
        let starts = column(|kept| kept.started.0);
        let firsts = column(|kept| kept.from.0);
        let parameters: [Parameter<'_>; 7] = [
            (&from, Type::TEXT),
            (&until, Type::TEXT),
            (&site, Type::INT8),
            (&resources, Type::INT8_ARRAY),
            (&nodes, Type::INT8_ARRAY),
            (&starts, Type::INT8_ARRAY),
            (&firsts, Type::INT8_ARRAY),
        ];
        let found = self.with("read the usage", async |client| {
            let transaction = client.transaction().await?;
            if !begin(&transaction, READ_LIMITS, own).await? {
                return Ok(None);
            }
            let oldest = unsigned(&transaction.query_typed_one(OLDEST, &[]).await?, 0)?;
            let mut sums = UsageSums::default();
            for row in transaction.query_typed(&query(filter), &parameters).await? {
                add_row(&mut sums, &row)?;
            }
            Ok(Some((sums, (oldest > 0).then_some(Timestamp(oldest)))))
        });
        self.claimed(found.await?)
    }

    /// Deletes some of the usage before a time. Returns whether there might be more.
    ///
    /// # Errors
    /// The database can't be reached, or does not belong to this cluster.
    pub async fn delete_usage(&self, own: &Head, before: Timestamp) -> Result<bool, StorageError> {
        let statement = format!(
            "DELETE FROM pangolin.usage WHERE ctid = ANY(ARRAY(\
             SELECT ctid FROM pangolin.usage WHERE hour < $1::timestamptz ORDER BY hour LIMIT {DELETE_MAX}))"
        );
        let before = before.to_string();
        Ok(self.change_traffic("delete old usage", own, &statement, (&before, Type::TEXT)).await?
            == DELETE_MAX)
    }
}
