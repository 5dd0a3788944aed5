//! The node in these tests has no backups, and returns errors. `tests/recovery.rs` tests real ones.

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, BackupPort, PreparedReversal};
use pangolin_core::{Body, Cause, RequestId};
use pangolin_wire::{
    ActiveRecoveryKey, Backup, BackupList, Code, NewRecoveryKey, Pagination, RestoredCatalog, VerifiedBackups,
};

pub(crate) struct NoBackups;

fn none<T: Send + 'static>() -> BoxFuture<'static, Result<T, ApiFailure>> {
    Box::pin(async { Err(ApiFailure::new(Code::NotFound, "this node makes no backups")) })
}

impl BackupPort for NoBackups {
    fn list(&self) -> BoxFuture<'_, Result<BackupList, ApiFailure>> {
        Box::pin(async {
            let pagination = Pagination::default();
            Ok(BackupList { backups: vec![], problems: vec![], recovery_key: None, pagination })
        })
    }

    fn create(&self) -> BoxFuture<'_, Result<Backup, ApiFailure>> {
        none()
    }

    fn verify(&self) -> BoxFuture<'_, Result<VerifiedBackups, ApiFailure>> {
        none()
    }

    fn restore(
        &self,
        _at: Option<String>,
        _cause: Cause,
        _request: RequestId,
    ) -> BoxFuture<'_, Result<RestoredCatalog, ApiFailure>> {
        none()
    }

    fn prepare_restore(&self, _at: Option<String>) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>> {
        none()
    }

    fn prepare_undo(&self, _revision: String) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>> {
        none()
    }

    fn undo(
        &self,
        _bodies: Vec<Body>,
        _cause: Cause,
        _request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        none()
    }

    fn inactive_recovery_key(&self) -> Result<NewRecoveryKey, ApiFailure> {
        Err(ApiFailure::internal("no backups here"))
    }

    fn activate_recovery_key(
        &self,
        _public_key: String,
        _cause: Cause,
        _request: RequestId,
    ) -> BoxFuture<'_, Result<ActiveRecoveryKey, ApiFailure>> {
        none()
    }

    fn new_recovery_key(
        &self,
        _cause: Cause,
        _request: RequestId,
    ) -> BoxFuture<'_, Result<NewRecoveryKey, ApiFailure>> {
        none()
    }
}
