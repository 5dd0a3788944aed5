//! Operations on Postgres and Valkey, and the wait until Postgres has stored a change.

use std::time::Duration;

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, DatabasePort, ReportsError};
use pangolin_core::{
    Cause, Revision,
    decide::database::{Reports, operation::Operation},
    model::{Connection, database::Kind},
};
use pangolin_storage::postgres::Postgres;
use pangolin_wire::Code;
use tokio::time::{sleep, timeout};

use super::{
    backend::ApiBackend,
    requests::{AdminRequest, AdminResponse, RETRY},
};

/// How long the leader waits before it responds that the data is not stored yet.
const WAIT_MAX: Duration = Duration::from_secs(1);

impl DatabasePort for ApiBackend {
    fn test_connection(&self, connection: Connection) -> BoxFuture<'_, Result<Vec<String>, ApiFailure>> {
        Box::pin(self.test_everywhere(connection))
    }

    fn database_reports(&self, kind: Kind) -> BoxFuture<'_, Result<Reports, ReportsError>> {
        Box::pin(self.databases.reports(kind))
    }

    fn operate_database(
        &self,
        kind: Kind,
        operation: Operation,
        cause: Cause,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(async move {
            let outcome = self.databases.operate(kind, operation, cause).await?;
            outcome.map_err(|reason| ApiFailure::new(Code::Conflict, reason))
        })
    }

    fn postgres(&self) -> Option<Postgres> {
        self.durable.postgres()
    }

    /// Only the leader writes, so other nodes ask it. The wait continues if the leader changes.
    fn stored_in_postgres(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let request = AdminRequest::WaitForPostgres(self.ctx.cluster.state().revision());
            while !matches!(self.send_to_leader(&request).await, Ok(AdminResponse::Fine)) {
                sleep(RETRY).await;
            }
        })
    }
}

impl ApiBackend {
    pub(super) async fn wait_for_postgres_as_leader(&self, revision: Revision) -> AdminResponse {
        match timeout(WAIT_MAX, self.durable.wait_until_stored(revision)).await {
            Ok(()) => AdminResponse::Fine,
            Err(_) => AdminResponse::NotYet("Postgres has not confirmed the change".to_owned()),
        }
    }
}
