//! Waits until Postgres has stored a change. Only the leader writes, so other nodes ask it.

use std::time::Duration;

use pangolin_core::Revision;
use tokio::time::{sleep, timeout};

use super::{
    backend::ApiBackend,
    requests::{AdminRequest, AdminResponse, RETRY},
};

/// How long the leader waits before it responds that the data is not stored yet.
const WAIT_MAX: Duration = Duration::from_secs(1);

impl ApiBackend {
    /// Waits until Postgres has stored all changes that are committed now, also if the leader changes.
    pub(super) async fn wait_for_postgres(&self) {
        let request = AdminRequest::WaitForPostgres(self.ctx.cluster.state().revision());
        while !matches!(self.send_to_leader(&request).await, Ok(AdminResponse::Fine)) {
            sleep(RETRY).await;
        }
    }

    pub(super) async fn wait_for_postgres_as_leader(&self, revision: Revision) -> AdminResponse {
        match timeout(WAIT_MAX, self.durable.wait_until_stored(revision)).await {
            Ok(()) => AdminResponse::Fine,
            Err(_) => AdminResponse::NotYet("Postgres has not confirmed the change".to_owned()),
        }
    }
}
