//! The table `request`: the request logs of all nodes.

use std::net::{IpAddr, Ipv4Addr};

use pangolin_core::{
    NodeId, ResourceId, SiteId, TargetId, Timestamp,
    model::request_log::{
        CredentialKind, LoggedRequest, NamedCredential, Protocol, RequestFilter, RequestOutcome,
    },
    values::EdgeRequestId,
};
use serde_json::json;
use tokio_postgres::{Row, Transaction, types::Type};

use super::{
    Head, Postgres,
    durable::{bigint, read_head, unsigned},
    events::Parameter,
    table::{Column, READABLE, Table, storable},
};
use crate::StorageError;

const INDEXES: &str = "
CREATE INDEX ON pangolin.request (id); CREATE INDEX ON pangolin.request (resource_id, at);
CREATE INDEX ON pangolin.request (lower(user_name), at) WHERE user_name IS NOT NULL";

/// Starts each search. All its statements see the same rows.
pub(super) const READ_LIMITS: &str = "
SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET LOCAL statement_timeout = '4s'; SET LOCAL jit = off";
/// Starts each write. A node that hangs must not block a migration, and with it the leader.
pub(super) const WRITE_LIMITS: &str = "
SET LOCAL idle_in_transaction_session_timeout = '5s'; SET LOCAL lock_timeout = '10s'; SET LOCAL jit = off";

/// `request.*` returns the columns of credentials if they exist. They are missing until a leader of this version has added them.
const SEARCH: &str = "
SELECT id, (extract(epoch FROM at) * 1000)::bigint, node_id, resource_id, protocol, host(client), user_name, method, host, path,
    status, outcome, reason, rule, duration_us, latency_us, bytes_in, bytes_out, target_id, site_id, relay_node_id,
    request.*
FROM pangolin.request
WHERE ($1 IS NULL OR id = $1) AND ($2 IS NULL OR lower(user_name) = lower($2) AND user_name IS NOT NULL)
    AND ($3 IS NULL OR client = $3::inet) AND ($4 IS NULL OR outcome = $4) AND at >= $5::timestamptz
    AND ($6 IS NULL OR (at, id) < ($6::timestamptz, $7)) AND ($8 IS NULL OR status BETWEEN $8 AND $9)
    AND ($10 IS NULL OR latency_us >= $10) AND ($11 IS NULL OR resource_id = $11)
    AND ($13 IS NULL OR resource_id = ANY($13))";
const ORDER: &str = "ORDER BY request.at DESC, request.id DESC LIMIT $12";

const OLDEST: &str = "SELECT (extract(epoch FROM min(at)) * 1000)::bigint FROM pangolin.request";

/// The time before which there are too many requests.
const SURPLUS: &str = "
SELECT (extract(epoch FROM at) * 1000)::bigint FROM pangolin.request ORDER BY at DESC OFFSET $1 LIMIT 1";

/// Most rows that one statement deletes, so that new requests don't wait long.
pub(super) const DELETE_MAX: u64 = 50_000;

fn id_column(kind: CredentialKind) -> String {
    format!("{}_id", kind.name())
}

fn name_column(kind: CredentialKind) -> String {
    format!("{}_name", kind.name())
}

pub(super) fn table() -> Table {
    let text = |name, comment| Column::new(name, "text", comment);
    let number = |name, comment| Column::new(name, "bigint", comment);
    let key = vec![
        Column::new("at", "timestamptz", "Time at which it ended."),
        // Nodes sort by the same key.
        Column::new(
            "id",
            "text COLLATE \"C\"",
            "The ID on error pages and in the header field X-Request-Id.",
        ),
    ];
    let mut columns = vec![
        number("node_id", "The node that has received it."),
        number("resource_id", "Its resource. Null: the name is not published."),
        text("protocol", "http, websocket, tcp, udp or tls."),
        Column::new("client", "inet", "Address of the client."),
        text("user_name", "Email address of the user or guest, or the name in Basic credentials."),
        text("method", "The HTTP method."),
        text("host", "Host name, with the port for TCP and UDP."),
        text("path", "The path without the query, share links and tokens."),
        number("status", "The HTTP status."),
        text("outcome", "answered, refused, failed or aborted."),
        text("reason", "Why it was refused or has failed."),
        number("rule", "Priority of the access rule that has refused it."),
        number("duration_us", "Microseconds from its start to its end."),
        number("latency_us", "Microseconds until the HTTP response began."),
        number("bytes_in", "Bytes from the client, without header fields."),
        number("bytes_out", "Bytes to the client, without header fields."),
        number("target_id", "The last target that was tried."),
        number("site_id", "The site of this target."),
        number("relay_node_id", "The other node whose tunnel was used."),
    ];
    for kind in CredentialKind::ALL {
        let label = kind.label();
        columns.push(Column::new(&id_column(kind), "text", &format!("Public ID of its {label}.")));
        columns.push(Column::new(&name_column(kind), "text", &format!("Name of this {label} at that time.")));
    }
    let comment = "A request, connection or UDP flow of a visitor.";
    Table { setup: INDEXES, ..Table::new(READABLE, "request", comment, key, columns) }
}

/// Returns the row of a request, for [`Postgres::add_requests`].
#[must_use]
pub fn request_row(request: &LoggedRequest) -> String {
    let (target, site) = request.target.unzip();
    let mut row = json!({
        "at": request.at.to_string(), "id": request.id.to_string(), "node_id": request.node, "resource_id": request.resource,
        "protocol": request.protocol.name(), "client": request.client, "user_name": request.user, "method": request.method,
        "host": request.host, "path": request.path, "status": request.status, "outcome": request.outcome.name(),
        "reason": request.reason, "rule": request.rule, "duration_us": request.duration_us,
        "latency_us": request.latency_us, "bytes_in": request.bytes_in, "bytes_out": request.bytes_out,
        "target_id": target, "site_id": site, "relay_node_id": request.relay,
    });
    for NamedCredential { kind, id, name } in &request.named_credentials {
        row[id_column(*kind)] = json!(id);
        row[name_column(*kind)] = json!(name);
    }
    storable(row).to_string()
}

/// Reads a credential from a row of [`SEARCH`].
fn decode_credential(row: &Row, kind: CredentialKind) -> Option<NamedCredential> {
    let text = |column: String| row.try_get::<_, Option<&str>>(column.as_str()).ok().flatten().map(Box::from);
    Some(NamedCredential { kind, id: text(id_column(kind))?, name: text(name_column(kind)) })
}

/// Reads a row of [`SEARCH`]. Values that this version does not know get a default.
fn decode(row: &Row) -> Result<LoggedRequest, tokio_postgres::Error> {
    let text = |column: usize| row.try_get::<_, Option<&str>>(column);
    let number = |column: usize| {
        row.try_get::<_, Option<i64>>(column).map(|value| value.and_then(|value| u64::try_from(value).ok()))
    };
    let protocol = text(4)?;
    let outcome = text(11)?;
    let protocol = Protocol::ALL.into_iter().find(|known| Some(known.name()) == protocol);
    let outcome = RequestOutcome::ALL.into_iter().find(|known| Some(known.name()) == outcome);
    Ok(LoggedRequest {
        id: text(0)?.and_then(|id| id.parse().ok()).unwrap_or(EdgeRequestId([0; 16])),
        at: Timestamp(unsigned(row, 1)?),
        node: NodeId(unsigned(row, 2)?),
        resource: number(3)?.map(ResourceId),
        protocol: protocol.unwrap_or(Protocol::Http),
        client: text(5)?.and_then(|client| client.parse().ok()).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        user: text(6)?.map(Into::into),
        method: text(7)?.unwrap_or_default().into(),
        host: text(8)?.unwrap_or_default().into(),
        path: text(9)?.unwrap_or_default().into(),
        status: number(10)?.and_then(|status| status.try_into().ok()),
        outcome: outcome.unwrap_or(RequestOutcome::Answered),
        reason: text(12)?.map(Into::into),
        rule: number(13)?.and_then(|rule| rule.try_into().ok()),
        duration_us: unsigned(row, 14)?,
        latency_us: number(15)?,
        bytes_in: unsigned(row, 16)?,
        bytes_out: unsigned(row, 17)?,
        target: number(18)?.map(TargetId).zip(number(19)?.map(SiteId)),
        relay: number(20)?.map(NodeId),
        credentials: None,
        named_credentials: CredentialKind::ALL
            .into_iter()
            .filter_map(|kind| decode_credential(row, kind))
            .collect(),
        position: 0,
    })
}

/// Limits a transaction, and returns whether the database belongs to this cluster and lineage. The leader claims it first, and
/// creates the tables.
pub(super) async fn begin(
    transaction: &Transaction<'_>,
    limits: &str,
    own: &Head,
) -> Result<bool, tokio_postgres::Error> {
    transaction.batch_execute(limits).await?;
    Ok(read_head(transaction).await?.is_some_and(|(stored, _)| {
        stored.revision.lineage == own.revision.lineage && Head::check_origin(Some(own), &stored).is_ok()
    }))
}

impl Postgres {
    /// Converts the result of a transaction for which [`begin`] might have returned false.
    pub(super) fn claimed<T>(&self, result: Option<T>) -> Result<T, StorageError> {
        result.ok_or_else(|| self.wrong("the leader has not stored this cluster there"))
    }

    /// Runs one statement that changes the traffic of this cluster. Returns the number of rows.
    pub(super) async fn change_traffic(
        &self,
        what: &'static str,
        own: &Head,
        statement: &str,
        parameter: Parameter<'_>,
    ) -> Result<u64, StorageError> {
        let changed = self.with(what, async |client| {
            let transaction = client.transaction().await?;
            if !begin(&transaction, WRITE_LIMITS, own).await? {
                return Ok(None);
            }
            let rows = transaction.execute_typed(statement, &[parameter]).await?;
            transaction.commit().await?;
            Ok(Some(rows))
        });
        self.claimed(changed.await?)
    }

    /// Adds rows from [`request_row`]. Existing ones do not change, so a batch can be repeated.
    ///
    /// # Errors
    /// The database can't be reached, or does not belong to this cluster. Either all rows were added, or none.
    pub async fn add_requests(&self, own: &Head, rows: &[String]) -> Result<(), StorageError> {
        self.change_traffic("add requests", own, &table().insert(), (&rows, Type::TEXT_ARRAY)).await.map(drop)
    }

    /// Returns the newest requests that pass a filter, newest first, and the time of the oldest request in the table.
    ///
    /// # Errors
    /// The database can't be reached, or does not belong to this cluster.
    pub async fn search_requests(
        &self,
        own: &Head,
        filter: &RequestFilter,
        limit: usize,
    ) -> Result<(Vec<LoggedRequest>, Option<Timestamp>), StorageError> {
        let (before, before_id) = filter.before.unzip();
        let texts = [
            filter.id.map(|id| id.to_string()),
            filter.user.as_ref().map(|user| user.replace('\0', "\u{fffd}")),
            filter.client.map(|client| client.to_string()),
            filter.outcome.map(|outcome| outcome.name().to_owned()),
            Some(filter.since.to_string()),
            before.map(|at| at.to_string()),
            before_id.map(|id| id.to_string()),
        ];
        let resources: Option<Vec<i64>> =
            filter.resources.as_ref().map(|all| all.iter().map(|id| bigint(id.0)).collect());
        // With a single value, the index returns the rows in order.
        let single = resources.as_ref().filter(|all| all.len() == 1).map(|all| all[0]);
        let (lowest, highest) = filter.status.map(|range| (i64::from(range.0), i64::from(range.1))).unzip();
        let numbers = [lowest, highest, filter.latency_us.map(bigint), single, Some(bigint(limit as u64))];
        let mut parameters: Vec<Parameter<'_>> = texts.iter().map(|text| (text as _, Type::TEXT)).collect();
        parameters.extend(numbers.iter().map(|number| (number as _, Type::INT8)));
        parameters.push((&resources, Type::INT8_ARRAY));
        let mut statement = format!("{SEARCH} {ORDER}");
        if let Some(credential) = &filter.credential {
            parameters.push((credential, Type::TEXT));
            let columns = CredentialKind::ALL.map(id_column).join(", ");
            statement = format!("{SEARCH} AND $14 IN ({columns}) {ORDER}");
        }
        let found = self.with("read the requests", async |client| {
            let transaction = client.transaction().await?;
            if !begin(&transaction, READ_LIMITS, own).await? {
                return Ok(None);
            }
            let oldest = unsigned(&transaction.query_typed_one(OLDEST, &[]).await?, 0)?;
            let rows = transaction.query_typed(&statement, &parameters).await?;
            let requests = rows.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
            Ok(Some((requests, (oldest > 0).then_some(Timestamp(oldest)))))
        });
        self.claimed(found.await?)
    }

    /// Returns the time before which the table must be emptied so that it has at most `rows` requests.
    ///
    /// # Errors
    /// The database can't be reached, or returned an error.
    pub async fn surplus_requests(&self, rows: u32) -> Result<Option<Timestamp>, StorageError> {
        self.with("count the requests", async |client| {
            let row = client.query_typed_opt(SURPLUS, &[(&i64::from(rows), Type::INT8)]).await?;
            row.map(|row| unsigned(&row, 0).map(|at| Timestamp(at + 1))).transpose()
        })
        .await
    }

    /// Deletes some of the requests before a time. Returns whether there might be more.
    ///
    /// # Errors
    /// The database can't be reached, or does not belong to this cluster.
    pub async fn delete_requests(&self, own: &Head, before: Timestamp) -> Result<bool, StorageError> {
        let statement = format!(
            "DELETE FROM pangolin.request WHERE ctid = ANY(ARRAY(\
             SELECT ctid FROM pangolin.request WHERE at < $1::timestamptz ORDER BY at LIMIT {DELETE_MAX}))"
        );
        let before = before.to_string();
        Ok(self.change_traffic("delete old requests", own, &statement, (&before, Type::TEXT)).await?
            == DELETE_MAX)
    }
}
