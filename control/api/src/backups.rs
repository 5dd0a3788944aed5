//! What the API needs from the node for backups.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use pangolin_core::{
    Body, Cause, ClusterState, RequestId, Revision, Timestamp, edit::revert::Reversal,
    explain::access_report::AccessRecorder, model::BackupBucketSpec,
};
use pangolin_wire::{
    ActiveRecoveryKey, Backup, BackupList, BackupPart, ExportBackup, Moment, NewRecoveryKey, VerifiedBackups,
};

use crate::failure::ApiFailure;

/// A restore or an undo that is not proposed yet.
#[derive(Debug)]
pub struct PreparedReversal {
    /// The revision that it restores or undoes.
    pub revision: Revision,
    /// The state whose settings return.
    pub then: ClusterState,
    /// The state for which it was prepared.
    pub now: Arc<ClusterState>,
    /// The commands and their effect.
    pub reversal: Reversal,
}

/// The result of a successful test of a bucket.
#[derive(Debug)]
pub struct TestedBucket {
    /// Name of the node that has tested it.
    pub node: String,
    /// Whether the access key can delete old versions.
    pub versions: VersionDeletion,
}

/// Whether an access key can delete the old versions of a file.
#[derive(Debug)]
pub enum VersionDeletion {
    /// It has deleted those of the test file.
    Works,
    /// The store has named no version of the test file.
    NotTested,
    /// The store has refused, with this error.
    Refused(String),
}

/// Backups of this node.
pub trait BackupPort: Send + Sync {
    /// Lists all backups.
    fn list(&self) -> BoxFuture<'_, Result<BackupList, ApiFailure>>;

    /// Creates a backup now.
    fn create(&self) -> BoxFuture<'_, Result<Backup, ApiFailure>>;

    /// Returns a part of a backup that is only in memory. `is_remote`: the caller is not on the host of this node.
    fn export(&self, request: ExportBackup, is_remote: bool)
    -> BoxFuture<'_, Result<BackupPart, ApiFailure>>;

    /// Writes, reads, lists and deletes a test file in a bucket.
    fn test_bucket(&self, bucket: BackupBucketSpec) -> BoxFuture<'_, Result<TestedBucket, ApiFailure>>;

    /// Reads and checks all backups.
    fn verify(&self) -> BoxFuture<'_, Result<VerifiedBackups, ApiFailure>>;

    /// Returns the state that was the latest at a time. The failure names the times that the archive contains.
    fn state_at(&self, at: Timestamp) -> BoxFuture<'_, Result<ClusterState, ApiFailure>>;

    /// Passes the states of its period to a recorder. Also returns the earliest time that the archive contains.
    fn record_access(
        &self,
        recorder: AccessRecorder,
    ) -> BoxFuture<'_, Result<(AccessRecorder, Moment), ApiFailure>>;

    /// Prepares a restore, and changes nothing.
    fn prepare_restore(&self, at: Option<String>) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>>;

    /// Prepares the undo of the change with this revision, and changes nothing.
    fn prepare_undo(&self, revision: String) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>>;

    /// Proposes the commands of a restore or an undo, and waits until this node has applied them. Only the last stage of a write
    /// calls this.
    fn propose_reversal(
        &self,
        bodies: Vec<Body>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<Revision, ApiFailure>>;

    /// Creates a recovery key that is not active yet.
    fn inactive_recovery_key(&self, cause: Cause) -> BoxFuture<'_, Result<NewRecoveryKey, ApiFailure>>;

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
