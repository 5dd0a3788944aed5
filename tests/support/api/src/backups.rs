//! The node in these tests writes no backups, but can return to the states that a test has recorded. `tests/recovery.rs` tests
//! real backups.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, BackupPort, PreparedReversal, TestedBucket};
use pangolin_core::{
    Body, Cause, ClusterState, Fence, NodeId, RequestId, Revision, Timestamp, edit::revert,
    explain::access_report::AccessRecorder, model::BackupBucketSpec,
};
use pangolin_raft::{Cluster, Proposal};
use pangolin_test_support::HANG_LIMIT;
use pangolin_wire::{
    ActiveRecoveryKey, Backup, BackupKind, BackupList, BackupPart, Code, ExportBackup, Moment,
    NewRecoveryKey, Pagination, VerifiedBackups,
};

#[derive(Clone)]
pub struct RecordedStates {
    cluster: Cluster,
    states: Arc<Mutex<Vec<Arc<ClusterState>>>>,
}

impl RecordedStates {
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, states: Arc::default() }
    }

    pub fn record(&self) {
        self.states.lock().expect("no panic").push(self.cluster.state());
    }

    pub fn revisions(&self) -> Vec<Revision> {
        self.states.lock().expect("no panic").iter().map(|state| state.revision()).collect()
    }

    /// Prepares the restore of a recorded state, or the undo of the changes since the one before it.
    fn prepare(&self, at: &str, is_undo: bool) -> Result<PreparedReversal, ApiFailure> {
        let states = self.states.lock().expect("no panic");
        let now = self.cluster.state();
        let position =
            states.iter().position(|state| state.revision().to_string() == at).ok_or_else(missing)?;
        let before = &states[position.saturating_sub(1)];
        let then = &states[position];
        let reversal = match is_undo {
            true => revert::undo(&now, before, then, &|_| None),
            false => revert::restore(&now, then, None, &|_| None),
        };
        let reversal = reversal.map_err(|error| ApiFailure::new(Code::Conflict, error.to_string()))?;
        Ok(PreparedReversal { revision: then.revision(), then: ClusterState::clone(then), now, reversal })
    }
}

fn missing() -> ApiFailure {
    ApiFailure::new(Code::NotFound, "this node makes no backups")
}

fn none<T: Send + 'static>() -> BoxFuture<'static, Result<T, ApiFailure>> {
    Box::pin(async { Err(missing()) })
}

impl BackupPort for RecordedStates {
    fn list(&self) -> BoxFuture<'_, Result<BackupList, ApiFailure>> {
        Box::pin(async {
            let pagination = Pagination::default();
            Ok(BackupList { backups: vec![], problems: vec![], recovery_key: None, pagination })
        })
    }

    fn create(&self) -> BoxFuture<'_, Result<Backup, ApiFailure>> {
        let state = self.cluster.state();
        let time = state.time().into();
        let backup = Backup {
            name: "state".to_owned(),
            kind: BackupKind::State,
            size: 0,
            first: None,
            revision: state.revision(),
            time,
            made_at: time,
            made_by: NodeId(1),
            version: String::new(),
        };
        Box::pin(async { Ok(backup) })
    }

    fn export(&self, _: ExportBackup, _: bool) -> BoxFuture<'_, Result<BackupPart, ApiFailure>> {
        none()
    }

    fn test_bucket(&self, _: BackupBucketSpec) -> BoxFuture<'_, Result<TestedBucket, ApiFailure>> {
        none()
    }

    fn verify(&self) -> BoxFuture<'_, Result<VerifiedBackups, ApiFailure>> {
        none()
    }

    fn state_at(&self, at: Timestamp) -> BoxFuture<'_, Result<ClusterState, ApiFailure>> {
        let states = self.states.lock().expect("no panic");
        let found = states.iter().rfind(|state| state.time() <= at).map(|state| ClusterState::clone(state));
        Box::pin(async { found.ok_or_else(missing) })
    }

    fn record_access(
        &self,
        mut recorder: AccessRecorder,
    ) -> BoxFuture<'_, Result<(AccessRecorder, Moment), ApiFailure>> {
        let state = self.cluster.state();
        recorder.add(&state, None).expect("a short report");
        Box::pin(async move { Ok((recorder, Moment(state.time()))) })
    }

    fn prepare_restore(&self, at: Option<String>) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>> {
        Box::pin(async move { self.prepare(&at.unwrap_or_default(), false) })
    }

    fn prepare_undo(&self, revision: String) -> BoxFuture<'_, Result<PreparedReversal, ApiFailure>> {
        Box::pin(async move { self.prepare(&revision, true) })
    }

    fn propose_reversal(
        &self,
        bodies: Vec<Body>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<Revision, ApiFailure>> {
        Box::pin(async move {
            let [body] = bodies.try_into().expect("one command");
            let committed = self
                .cluster
                .propose(Proposal { request: Some(request), cause, fence: Fence::None, body })
                .await?;
            committed.outcome.into_result()?;
            self.cluster.wait_applied(committed.revision, HANG_LIMIT).await.expect("applied");
            Ok(committed.revision)
        })
    }

    fn inactive_recovery_key(&self, _cause: Cause) -> BoxFuture<'_, Result<NewRecoveryKey, ApiFailure>> {
        Box::pin(async { Err(ApiFailure::internal("no backups here")) })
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
