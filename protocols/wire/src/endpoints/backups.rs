//! Backups, restores and undo.

use std::time::Duration;

use super::{OffsetQuery, declaration::endpoints};
use crate::{
    Backup, BackupList, BackupSummaryList, ChangeRecoveryKey, ChangedRecoveryKey, RestoreCatalog,
    RestoredCatalog, RevertedChanges, UndoChange, VerifiedBackups, operations::Ask,
};

/// Time for the test of a bucket. It sends several requests to the store, and each of them can take 10 s.
pub const BUCKET_TEST_TIMEOUT: Duration = Duration::from_secs(120);

endpoints! {
    /// Get a summary of the backups of each node.
    GetBackupSummaries = GET "/nodes/backups" { permission: Administrator, response: 200 BackupSummaryList }
    /// List the backups of the node that responds.
    GetBackups = GET "/node/backups" { permission: Administrator, query: OffsetQuery, response: 200 BackupList }
    /// Create and verify a backup on the node that responds.
    PutBackup = PUT "/node/backup"
        { permission: Administrator, response: 201 Backup, waits_for_postgres: false }
    /// Create a backup in the memory of the node that responds, and get it in parts.
    /// The file is encrypted. To restore it, you need the recovery key.
    PostBackupExport = POST "/node/backup/export" {
        permission: Administrator, body: crate::ExportBackup, response: 200 crate::BackupPart, optional_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    /// Get the bucket to which the nodes copy their backups.
    GetBackupBucket = GET "/backup-bucket" { permission: Administrator, response: 200 crate::BackupBucketStatus }
    /// Test a bucket, and let all data nodes copy their backups to it.
    /// This also resumes the copies of a restored cluster.
    PutBackupBucket = PUT "/backup-bucket" {
        permission: Administrator, body: crate::SetBackupBucket, response: 200 crate::BackupBucketStatus,
        secret_body: true, recent_sign_in: true
    }
    /// Write, read, list and delete a test file in the bucket, from the node that responds.
    PostBackupBucketTest = POST "/backup-bucket/test"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    => "backup bucket test".slow(BUCKET_TEST_TIMEOUT);
    /// Stop the copies to the bucket. The files in it remain.
    DeleteBackupBucket = DELETE "/backup-bucket" { permission: Administrator, response: 200 (), recent_sign_in: true }
    => "backup bucket delete".asks(Ask::ToDelete, "stop the copies of backups to the bucket");
    /// Verify all backups of the node that responds.
    PostBackupsVerify = POST "/node/backups/verify"
        { permission: Administrator, response: 200 VerifiedBackups, waits_for_postgres: false }
    /// Restore the catalog from a backup.
    PostRestore = POST "/cluster/restore"
        { permission: Administrator, body: RestoreCatalog, response: 200 RestoredCatalog, recent_sign_in: true }
    /// List what a restore would change.
    PostRestorePreview = POST "/cluster/restore/preview"
        { permission: Administrator, body: RestoreCatalog, response: 200 RevertedChanges, waits_for_postgres: false }
    /// List the connections that a restore or a recovery has paused.
    GetPaused = GET "/cluster/paused" { permission: Administrator, response: 200 crate::PausedList }
    /// Resume all paused floating addresses, DNS providers, and the copies to the bucket.
    /// This can take minutes. If one of them fails, the others are still resumed, and the status is 409.
    PostResume = POST "/cluster/resume"
        { permission: Administrator, response: 200 crate::ResumedList, recent_sign_in: true }
    /// Undo one change of settings, and keep the later ones.
    PostUndo = POST "/cluster/undo"
        { permission: Administrator, body: UndoChange, response: 200 RevertedChanges, recent_sign_in: true }
    /// List what an undo would change.
    PostUndoPreview = POST "/cluster/undo/preview"
        { permission: Administrator, body: UndoChange, response: 200 RevertedChanges, waits_for_postgres: false }
    /// Create or activate a recovery key.
    PostRecoveryKey = POST "/cluster/recovery-key" {
        permission: Administrator, body: ChangeRecoveryKey, response: 200 ChangedRecoveryKey,
        waits_for_postgres: false, recent_sign_in: true
    }
}
