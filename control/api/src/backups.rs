//! What the API needs from the node for backups.

use futures_util::future::BoxFuture;
use pangolin_core::{Cause, RequestId};
use pangolin_wire::{
    ActiveRecoveryKey, Backup, BackupList, NewRecoveryKey, RestoredCatalog, VerifiedBackups,
};

use crate::failure::ApiFailure;

/// Backups of this node.
pub trait BackupPort: Send + Sync {
    /// Lists all backups.
    fn list(&self) -> BoxFuture<'_, Result<BackupList, ApiFailure>>;

    /// Creates a backup now.
    fn create(&self) -> BoxFuture<'_, Result<Backup, ApiFailure>>;

    /// Reads and checks all backups.
    fn verify(&self) -> BoxFuture<'_, Result<VerifiedBackups, ApiFailure>>;

    /// Replaces the current catalog with that of an earlier time.
    fn restore(
        &self,
        at: Option<String>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<RestoredCatalog, ApiFailure>>;

    /// Creates a recovery key that is not active yet.
    fn inactive_recovery_key(&self) -> Result<NewRecoveryKey, ApiFailure>;

    /// Activates the recovery key with this public half, as [`Self::inactive_recovery_key`] returns it.
    fn activate_recovery_key(
        &self,
        public_key: String,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<ActiveRecoveryKey, ApiFailure>>;

    /// Creates a recovery key that replaces the current one.
    fn new_recovery_key(
        &self,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<NewRecoveryKey, ApiFailure>>;
}
