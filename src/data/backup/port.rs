//! Backups for the API.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, BackupPort, PreparedReversal, TestedBucket};
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, Refusal, RequestId, Revision, Timestamp,
    explain::access_report::AccessRecorder,
    model::{BackupBucketSpec, record::RecoveryPublic},
    values::sort,
};
use pangolin_host::task;
use pangolin_peer::keys::{RecoveryKey, fingerprint};
use pangolin_raft::Proposal;
use pangolin_storage::{
    StorageError,
    backup::{Header, Kind},
};
use pangolin_wire::{
    ActiveRecoveryKey, Backup, BackupKind, BackupList, BackupPart, BackupSummary, Code, ExportBackup, Moment,
    NewRecoveryKey, Pagination, VerifiedBackups,
};
use tokio::{sync::oneshot, time::timeout};
use tracing::{info, warn};

use super::{BackupError, Backups, blocking, copies::Destination, to_its_end, verify::verify};

/// How long the response with a new recovery key waits for the first backup that uses it. Before the response arrives,
/// the key can be lost.
const BACKUP_AWAITED: Duration = Duration::from_secs(5);

impl From<BackupError> for ApiFailure {
    fn from(error: BackupError) -> Self {
        let text = error.to_string();
        match error {
            BackupError::Point(_) | BackupError::Revision(_) => Self::invalid(text),
            BackupError::NotUndone(..) => Self::new(Code::Conflict, text)
                .hint("Nothing was changed. Undo the later changes first, or change the settings yourself."),
            BackupError::NoSuchPoint(_) => Self::new(Code::NotFound, text),
            BackupError::Refused(_) | BackupError::NoRecoveryKey | BackupError::Witness => {
                Self::new(Code::Conflict, text)
            }
            BackupError::NoCluster => Refusal::NoCluster.into(),
            BackupError::NotReplaced(_) => Self::not_appended(text),
            BackupError::Storage(StorageError::DirectoryLost(_)) => Self::new(Code::Conflict, text).hint(
                "To save the state that is in memory, run `sudo pangolinctl backup create --file /root/rescue.pgb` on its host.",
            ),
            BackupError::Storage(_) | BackupError::Raft(_) | BackupError::Ended(_) => Self::internal(text),
        }
    }
}

pub(super) fn render(name: String, size: u64, header: &Header) -> Backup {
    let (kind, first) = match header.kind {
        Kind::State { .. } => (BackupKind::State, None),
        Kind::Log { first } => (BackupKind::Log, Some(first)),
    };
    Backup {
        name,
        kind,
        size,
        first,
        revision: header.revision,
        time: Moment(header.time),
        made_at: Moment(header.made_at),
        made_by: header.made_by,
        version: header.version.clone(),
    }
}

impl Backups {
    async fn list_all(&self) -> Result<BackupList, ApiFailure> {
        let inner = self.inner.clone();
        let files = blocking(move || Ok(inner.place.list()?)).await?;
        let mut backups = Vec::new();
        let mut problems = Vec::new();
        for file in files {
            match file.header {
                Ok(header) => backups.push(render(file.name, file.size, &header)),
                Err(found) => problems.push(format!("{}: {found}", file.name)),
            }
        }
        sort::by_key(&mut backups, |backup| (backup.kind == BackupKind::Log, backup.revision));
        let recovery_key = self.inner.cluster.state().recovery_key().as_ref().map(fingerprint);
        let pagination = Pagination::default();
        Ok(BackupList { backups, problems, recovery_key, pagination })
    }

    /// Sums up the files. The node that requests the summary adds the name.
    pub(crate) async fn summary(&self) -> anyhow::Result<BackupSummary> {
        let BackupList { backups, problems, .. } = self.list_all().await?;
        let states = || backups.iter().filter(|backup| backup.kind == BackupKind::State);
        let config = &self.inner.config;
        let inner = self.inner.clone();
        let downloaded_at = blocking(move || Ok(inner.last_download())).await.ok().flatten();
        let inner = self.inner.clone();
        let newest_revision = blocking(move || inner.newest_revision()).await.ok().flatten();
        let bucket = self.inner.bucket_name(&self.inner.cluster.state());
        let places = [
            (
                Destination::Directory,
                config.second_dir.as_ref().map(|dir| format!("directory {}", dir.display())),
            ),
            (Destination::Bucket, bucket.as_ref().map(|name| format!("bucket {name}"))),
            (Destination::Postgres, self.inner.postgres.as_ref().map(|_| "Postgres".to_owned())),
        ];
        let results = self.inner.copier.results();
        let failing = places.iter().filter(|(place, _)| results.get(place).is_some_and(Result::is_err));
        let in_bucket = bucket.and_then(|_| results.get(&Destination::Bucket));
        Ok(BackupSummary {
            name: String::new(),
            enabled: config.enabled,
            states: states().count() as u64,
            newest: states().map(|backup| backup.made_at).max(),
            newest_revision,
            oldest: states().map(|backup| backup.time).min(),
            archived_until: backups.iter().map(|backup| backup.time).max(),
            size: backups.iter().map(|backup| backup.size).sum(),
            unreadable: problems.len() as u64,
            copies: places.iter().filter_map(|(_, name)| name.clone()).collect(),
            failing_copies: failing.filter_map(|(_, name)| name.clone()).collect(),
            own_bucket: config.bucket.as_ref().map(|own| own.bucket.clone()),
            bucket_copied_at: in_bucket.and_then(|result| result.as_ref().ok().copied()).map(Moment),
            bucket_error: in_bucket.and_then(|result| result.as_ref().err().cloned()),
            downloaded_at,
        })
    }

    async fn make(&self) -> Result<Backup, ApiFailure> {
        let header = self.create().await?;
        let name = header.file_name();
        let size = std::fs::metadata(self.place().path().join(&name)).map_or(0, |file| file.len());
        Ok(render(name, size, &header))
    }

    async fn verify_all(&self) -> Result<VerifiedBackups, ApiFailure> {
        let inner = self.inner.clone();
        let report = blocking(move || verify(&inner.place, &*inner.keyring()?)).await?;
        let super::verify::Report { states, segments, joined, problems } = report;
        Ok(VerifiedBackups { states, segments, joined, problems })
    }

    /// Creates a recovery key, and stores its proof.
    async fn create_key(&self, cause: Cause) -> Result<RecoveryKey, ApiFailure> {
        let key =
            RecoveryKey::generate().map_err(|error| ApiFailure::internal(error.to_string()))?.with_proof();
        if let Some(proof) = key.proof() {
            // Without the ID of the request, because each attempt creates another key.
            let body = Body::RecoveryKeyCreated { key: key.public(), proof };
            let proposal = Proposal { request: None, cause, fence: Fence::None, body };
            let committed = self.inner.cluster.propose(proposal).await?;
            committed.outcome.into_result()?;
            let shown = self.inner.cluster.wait_applied(committed.revision, Duration::from_secs(2)).await;
            shown.map_err(|error| ApiFailure::new(Code::NotVisibleYet, error.to_string()))?;
        }
        Ok(key)
    }

    async fn change_key(&self, cause: Cause, request: RequestId) -> Result<NewRecoveryKey, ApiFailure> {
        let key = self.create_key(cause.clone()).await?;
        let ActiveRecoveryKey { fingerprint, warning } = self.activate(key.public(), cause, request).await?;
        let recovery_key = key.to_text().to_string();
        Ok(NewRecoveryKey { recovery_key, fingerprint, public_key: None, warning })
    }

    async fn activate(
        &self,
        key: RecoveryPublic,
        cause: Cause,
        request: RequestId,
    ) -> Result<ActiveRecoveryKey, ApiFailure> {
        let body = Body::RecoveryKeyChanged(key);
        let proposal = Proposal { request: Some(request), cause, fence: Fence::None, body };
        let committed = self.inner.cluster.propose(proposal).await?;
        committed.outcome.into_result()?;
        let shown = self.inner.cluster.wait_applied(committed.revision, Duration::from_secs(2)).await;
        shown.map_err(|error| ApiFailure::new(Code::NotVisibleYet, error.to_string()))?;
        if self.inner.cluster.state().recovery_key() != Some(key) {
            return Err(ApiFailure::new(
                Code::Conflict,
                "the new recovery key was replaced by another one, or the response with it was lost",
            )
            .hint("Create another one with `pangolinctl backup new-key`: new backups are encrypted only with the \
                   latest key."));
        }
        // The new key does not decrypt earlier backups. But it is already in use, so it must be returned, also if the
        // backup fails.
        let backups = self.clone();
        let made = timeout(BACKUP_AWAITED, to_its_end(async move { backups.create().await })).await;
        let warning = match made {
            Ok(Ok(_)) => None,
            Ok(Err(BackupError::Storage(StorageError::DirectoryLost(_)))) => Some(
                "this node has lost its state directory, so only `pangolinctl backup create --file` saves a backup for it"
                    .to_owned(),
            ),
            Ok(Err(error)) => {
                Some(format!("this node has no backup yet that can be opened with it: {error}"))
            }
            Err(_) => Some("the first backup that can be opened with it is not finished yet".to_owned()),
        };
        Ok(ActiveRecoveryKey { fingerprint: fingerprint(&key), warning })
    }

    /// Restores the previous recovery key if the new one was not delivered.
    async fn take_back(&self, untold: &NewRecoveryKey, former: Option<RecoveryPublic>) {
        let now = self.inner.cluster.state().recovery_key();
        let (Some(former), true) =
            (former, now.as_ref().map(fingerprint).as_ref() == Some(&untold.fingerprint))
        else {
            return;
        };
        let cause = Cause::new(
            Actor::Node(self.inner.node),
            "the client that requested a new recovery key \
                                                              disconnected",
        );
        let body = Body::RecoveryKeyChanged(former);
        let proposal = Proposal { request: None, cause, fence: Fence::None, body };
        match self.inner.cluster.propose(proposal).await {
            Ok(_) => {
                info!("new recovery key was not delivered; the previous key is valid again")
            }
            Err(error) => warn!(
                %error,
                "new recovery key was not delivered, but backups are encrypted with it: create another one with \
                 `pangolinctl backup new-key`"
            ),
        }
    }
}

impl BackupPort for Backups {
    fn list(&self) -> BoxFuture<'_, Result<BackupList, ApiFailure>> {
        Box::pin(self.list_all())
    }

    fn create(&self) -> BoxFuture<'_, Result<Backup, ApiFailure>> {
        let backups = self.clone();
        Box::pin(to_its_end(async move { backups.make().await }))
    }

    fn export(
        &self,
        request: ExportBackup,
        is_remote: bool,
    ) -> BoxFuture<'_, Result<BackupPart, ApiFailure>> {
        Box::pin(self.export_part(request, is_remote))
    }

    fn test_bucket(&self, bucket: BackupBucketSpec) -> BoxFuture<'_, Result<TestedBucket, ApiFailure>> {
        Box::pin(self.try_bucket(bucket))
    }

    fn verify(&self) -> BoxFuture<'_, Result<VerifiedBackups, ApiFailure>> {
        Box::pin(self.verify_all())
    }

    fn state_at(&self, at: Timestamp) -> BoxFuture<'_, Result<ClusterState, ApiFailure>> {
        Box::pin(self.applied_at(at))
    }

    fn record_access(
        &self,
        recorder: AccessRecorder,
    ) -> BoxFuture<'_, Result<(AccessRecorder, Moment), ApiFailure>> {
        Box::pin(self.record_history(recorder))
    }

    fn prepare_restore(&self, at: Option<String>) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>> {
        let backups = self.clone();
        Box::pin(to_its_end(async move { Ok(backups.preview_restore(at.as_deref()).await?) }))
    }

    fn prepare_undo(&self, revision: String) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>> {
        let backups = self.clone();
        Box::pin(to_its_end(async move { Ok(backups.preview_undo(&revision).await?) }))
    }

    fn propose_reversal(
        &self,
        bodies: Vec<Body>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<Revision, ApiFailure>> {
        let backups = self.clone();
        Box::pin(to_its_end(async move { Ok(backups.propose_all(bodies, &cause, request).await?) }))
    }

    fn inactive_recovery_key(&self, cause: Cause) -> BoxFuture<'_, Result<NewRecoveryKey, ApiFailure>> {
        Box::pin(async move {
            let key = self.create_key(cause).await?;
            Ok(NewRecoveryKey {
                recovery_key: key.to_text().to_string(),
                fingerprint: fingerprint(&key.public()),
                public_key: Some(URL_SAFE_NO_PAD.encode(key.public().0)),
                warning: None,
            })
        })
    }

    fn activate_recovery_key(
        &self,
        public_key: String,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<ActiveRecoveryKey, ApiFailure>> {
        let backups = self.clone();
        Box::pin(to_its_end(async move {
            let bytes = URL_SAFE_NO_PAD.decode(&public_key).ok().and_then(|bytes| bytes.try_into().ok());
            let key = bytes.map(RecoveryPublic).ok_or_else(|| {
                ApiFailure::invalid("invalid value of activate: it must be the public part of a recovery key")
                    .hint("Send the publicKey that the node returned together with the recovery key.")
            })?;
            // The key might need a proof, and would then refuse all backups.
            let state = backups.inner.cluster.state();
            let is_known =
                state.cluster_keys().recovery_proof(key).is_some() || state.recovery_key() == Some(key);
            if !is_known {
                let failure =
                    ApiFailure::new(Code::Conflict, "this cluster has not created this recovery key");
                return Err(failure.hint("Create another one, and activate it at the same node."));
            }
            backups.activate(key, cause, request).await
        }))
    }

    fn new_recovery_key(
        &self,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<NewRecoveryKey, ApiFailure>> {
        let backups = self.clone();
        let former = self.inner.cluster.state().recovery_key();
        let (answer, answered) = oneshot::channel();
        task::spawn(async move {
            let made = backups.change_key(cause, request).await;
            if let Err(Ok(untold)) = answer.send(made) {
                backups.take_back(&untold, former).await;
            }
        });
        let ended = |error: oneshot::error::RecvError| BackupError::Ended(error.to_string());
        Box::pin(async move { answered.await.map_err(ended)? })
    }
}
