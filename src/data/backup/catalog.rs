//! Restores earlier settings in a running cluster, or undoes one change. Both are changes like any other.

use std::{sync::Arc, time::Duration};

use pangolin_api::PreparedReversal;
use pangolin_core::{
    Body, Cause, ClusterState, Fence, RequestId, Revision,
    edit::revert,
    model::record::{Digest, Sealed},
    values::ClientId,
};
use pangolin_peer::keys::Keyring;
use pangolin_raft::{Committed, Proposal};
use pangolin_storage::backup::{Header, Key, Point};
use tokio::time::{Instant, sleep};

use super::{
    BackupError, Backups, Inner,
    archive::Archive,
    blocking, files_in,
    past::{chain_to, state_from},
    point_of, state_at,
};
use crate::node::seal;

/// How long one step is tried while the leadership changes.
const STEP: Duration = Duration::from_secs(20);
/// Pause before a step is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// How long the changes can take to reach this node.
const SHOWN: Duration = Duration::from_secs(60);

impl Backups {
    /// Prepares a restore, and changes nothing.
    pub(super) async fn preview_restore(&self, at: Option<&str>) -> Result<PreparedReversal, BackupError> {
        let mut archive = self.inner.archive.lock().await;
        let point = self.point(at).await?;
        self.complete(&mut archive).await?;
        let inner = self.inner.clone();
        blocking(move || inner.prepare_restore(point)).await
    }

    /// Prepares the undo of one change, and changes nothing.
    pub(super) async fn preview_undo(&self, revision: &str) -> Result<PreparedReversal, BackupError> {
        let Ok(Point::Revision(revision)) = point_of(revision, self.inner.cluster.state().revision().lineage)
        else {
            return Err(BackupError::Revision(revision.chars().take(40).collect()));
        };
        let mut archive = self.inner.archive.lock().await;
        self.complete(&mut archive).await?;
        let inner = self.inner.clone();
        blocking(move || inner.prepare_undo(revision)).await
    }

    /// Archives the newest entries, so that every revision up to the returned state can be read.
    pub(super) async fn complete(&self, archive: &mut Archive) -> Result<Arc<ClusterState>, BackupError> {
        self.inner.keyring()?;
        if !archive.is_open() {
            self.resume(archive).await?;
        }
        let state = self.inner.cluster.state();
        self.archive_up_to(&state, archive).await?;
        Ok(state)
    }

    /// Parses a point. The default is the newest backup of this node; the API compares those of all nodes.
    async fn point(&self, at: Option<&str>) -> Result<Point, BackupError> {
        let inner = self.inner.clone();
        match at {
            Some(text) => point_of(text, inner.cluster.state().revision().lineage),
            None => {
                let newest = blocking(move || inner.newest_revision()).await?;
                let missing = || BackupError::NoSuchPoint("this node has no backup yet".to_owned());
                newest.map(Point::Revision).ok_or_else(missing)
            }
        }
    }

    /// Proposes the commands of a reversal. Waits until this node has applied them.
    pub(super) async fn propose_all(
        &self,
        bodies: Vec<Body>,
        cause: &Cause,
        request: RequestId,
    ) -> Result<Revision, BackupError> {
        let reserved = self.inner.cluster.reserve_parts(Some(request), &bodies).await;
        let _room = reserved.map_err(|error| BackupError::NotReplaced(error.to_string()))?;
        let mut revision = Revision::default();
        for body in bodies {
            let named = match &body {
                Body::CatalogStaged { catalog, part, .. } => Some(RequestId {
                    client: ClientId(part_client(request, *catalog)),
                    serial: u64::from(*part) + 1,
                }),
                // A second import of a certificate replaces the first one.
                Body::Certificates(_) => None,
                _ => Some(request),
            };
            let proposal = Proposal { request: named, cause: cause.clone(), fence: Fence::None, body };
            revision = self.step(proposal).await?.revision;
        }
        let shown = self.inner.cluster.wait_applied(revision, SHOWN).await;
        shown.map_err(|error| BackupError::Ended(format!("the settings were changed, but {error}")))?;
        Ok(revision)
    }

    /// Proposes a change until its outcome is known. Each step has its own request ID, so that it is executed only
    /// once.
    async fn step(&self, proposal: Proposal) -> Result<Committed, BackupError> {
        let end = Instant::now() + STEP;
        loop {
            match self.inner.cluster.propose(proposal.clone()).await {
                Ok(committed) => {
                    return match committed.outcome.clone().into_result() {
                        Ok(_) => Ok(committed),
                        Err(refusal) => Err(BackupError::Refused(refusal.to_string())),
                    };
                }
                Err(error) if Instant::now() >= end => {
                    return Err(BackupError::NotReplaced(error.to_string()));
                }
                Err(_) => sleep(RETRY).await,
            }
        }
    }
}

/// These functions block the thread.
impl Inner {
    pub(super) fn files(&self) -> Result<Vec<(String, Header)>, BackupError> {
        files_in(&self.place, Some(self.cluster.state().cluster().ok_or(BackupError::NoCluster)?.id))
    }

    /// Returns the revision of the newest backup of this cluster in the directory.
    pub(super) fn newest_revision(&self) -> Result<Option<Revision>, BackupError> {
        let headers = self.files()?.into_iter().map(|(_, header)| header);
        Ok(headers.filter(Header::is_state).map(|header| header.revision).max())
    }

    fn state_at(&self, point: Point) -> Result<ClusterState, BackupError> {
        let files = self.files()?;
        let keyring = self.keyring()?;
        let Point::Revision(revision) = point else {
            return Ok(state_at(&self.place, &files, Key::Keyring(&keyring), point)?.state);
        };
        let known = self.checkpoints.lock().up_to(revision);
        state_from(known, &self.place, &files, Key::Keyring(&keyring), revision)
    }

    /// Returns the states before and after a revision. They share their unchanged parts.
    fn states_around(&self, revision: Revision) -> Result<(ClusterState, ClusterState), BackupError> {
        let files = self.files()?;
        let keyring = self.keyring()?;
        // The error must name the revision that the user has chosen.
        chain_to(&files, Point::Revision(revision))?;
        let previous = Revision { index: revision.index.saturating_sub(1), ..revision };
        let before = self.state_at(Point::Revision(previous))?;
        let after = state_from(Some(before.clone()), &self.place, &files, Key::Keyring(&keyring), revision)?;
        Ok((before, after))
    }

    /// Returns the state after the latest restore, if a restore of `then` is its undo.
    fn undone_by(&self, now: &ClusterState, then: &ClusterState) -> Option<ClusterState> {
        let latest =
            now.decisions().since(then.revision()).into_iter().rfind(|decision| decision.is_restore())?;
        // Without these states, the restore treats all differences as withdrawn, and lists them.
        let (before, after) = self.states_around(latest.revision).ok()?;
        (before.specs() == then.specs()).then_some(after)
    }

    fn prepare_restore(&self, point: Point) -> Result<PreparedReversal, BackupError> {
        let then = self.state_at(point)?;
        let keyring = self.keyring()?;
        let now = self.cluster.state();
        let undone = self.undone_by(&now, &then);
        let reversal = revert::restore(&now, &then, undone.as_ref(), &|old| reseal(&keyring, &then, old));
        let reversal = reversal.map_err(|error| BackupError::Refused(error.to_string()))?;
        Ok(PreparedReversal { revision: then.revision(), then, now, reversal })
    }

    fn prepare_undo(&self, revision: Revision) -> Result<PreparedReversal, BackupError> {
        let (before, after) = self.states_around(revision)?;
        let keyring = self.keyring()?;
        let now = self.cluster.state();
        let reversal = revert::undo(&now, &before, &after, &|old| reseal(&keyring, &before, old));
        let reversal = reversal.map_err(|error| BackupError::NotUndone(revision, error))?;
        Ok(PreparedReversal { revision, then: before, now, reversal })
    }
}

/// Encrypts a secret of the state `then` with the active key.
fn reseal(keyring: &Keyring, then: &ClusterState, old: &Sealed) -> Option<Sealed> {
    let (place, _) = then.sealed().into_iter().find(|(_, known)| *known == old)?;
    keyring.rewrap(old, &seal::place(then, &place)?).ok()
}

/// Derives a request ID for each step. A repeated request gets the same IDs.
fn part_client(request: RequestId, catalog: Digest) -> [u8; 16] {
    let mut client = request.client.0;
    for (byte, other) in client.iter_mut().zip(catalog.0) {
        *byte ^= other;
    }
    client
}
