//! What the API needs from the node for Postgres and Valkey.

use futures_util::future::BoxFuture;
use pangolin_core::{
    Cause,
    decide::database::{Reports, operation::Operation},
    model::{Connection, database::Kind},
    values::BoxError,
};
use pangolin_storage::postgres::Postgres;

use crate::failure::ApiFailure;

/// The connections to Postgres and Valkey, and their failover.
pub trait DatabasePort {
    /// Tests a connection to Postgres or Valkey from every node that responds. Returns warnings.
    fn test_connection(&self, connection: Connection) -> BoxFuture<'_, Result<Vec<String>, ApiFailure>>;

    /// Returns the recent reports of the agents of a database, or why the leader has not sent them.
    fn database_reports(&self, kind: Kind) -> BoxFuture<'_, Result<Reports, ReportsError>>;

    /// Has the leader run an operation on a database.
    fn operate_database(
        &self,
        kind: Kind,
        operation: Operation,
        cause: Cause,
    ) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// The database with the durable data, if the cluster is connected to one.
    fn postgres(&self) -> Option<Postgres>;

    /// Resolves when this database has stored all changes that are committed now.
    fn stored_in_postgres(&self) -> BoxFuture<'_, ()>;
}

/// Why the leader has not sent the reports of the agents.
#[derive(Debug, thiserror::Error)]
pub enum ReportsError {
    /// There is no leader, or the request to it has failed.
    #[error(transparent)]
    NoResponse(BoxError),
    /// The leader has refused the request, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The response has another type.
    #[error("the leader sent a response to another request")]
    UnexpectedResponse,
}
