//! Backups of this node.
//!
//! Every node creates its own backups from its own state. This needs no leader and no copies between nodes, and the
//! loss of a host never affects the only copy. There is a copy of the whole state every hour, and an archive of all
//! committed entries, so that a restore can use any point between them.

mod archive;
mod bucket;
mod catalog;
mod checkpoints;
mod copies;
mod export;
mod fact_files;
mod fetch;
mod from_bucket;
mod history;
mod past;
mod port;
mod verify;

use std::{sync::Arc, time::Duration};

use archive::Archive;
use checkpoints::Checkpoints;
use copies::Copier;
use export::Export;
pub use fetch::{Fetched, fetch};
pub(crate) use from_bucket::read_bucket;
use pangolin_core::{ClusterState, NodeId, Timestamp, model::observation::BackupStep};
use pangolin_host::task;
use pangolin_peer::keys::Keyring;
use pangolin_raft::{Cluster, RaftError};
use pangolin_storage::{
    StorageError,
    backup::{
        self, BackupFolder, BucketConfig, Content, Copies, Header, Key, Kind, Listed, Opened, Retention,
        superfluous,
    },
    postgres::Postgres,
};
use pangolin_wire::limits::Slots;
pub(crate) use past::replay;
pub use past::{Past, files_in, point_of, state_at};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    node::{clock, keys::Keys},
    watching::reports::findings::Findings,
};

/// Age of the newest backup at which the next one is created.
const EVERY: Duration = Duration::from_secs(3600);
/// Pause after a failed backup, and shortest time between two backups because of gaps in the archive.
const RETRY: Duration = Duration::from_secs(600);
/// Shortest time between two runs if the log grows fast.
const PACE: Duration = Duration::from_millis(200);
/// How long after `init` the first backup waits for the recovery key, which should be able to decrypt it.
const KEY_AWAITED: Duration = Duration::from_secs(60);
/// New entries that are archived immediately. The log keeps a few thousand entries before its snapshot.
const ARCHIVE_ENTRIES: u64 = 1000;

/// Why a backup failed or can't be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The disk, or the file itself.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The files do not contain this point.
    #[error("{0}. To see the available backups, run `pangolinctl backup list`")]
    NoSuchPoint(String),
    /// There is no state yet.
    #[error("the cluster has not been initialised yet")]
    NoCluster,
    /// Invalid text for a point.
    #[error("{0:?} is neither a log index, nor LINEAGE.INDEX, nor a time such as 2026-11-21T06:49:05Z")]
    Point(String),
    /// Invalid text for a revision.
    #[error("invalid revision {0:?}: use a log index or LINEAGE.INDEX, as `pangolinctl events` shows it")]
    Revision(String),
    /// A change can't be undone.
    #[error("can't undo revision {0}: {1}")]
    NotUndone(pangolin_core::Revision, pangolin_core::edit::revert::RevertError),
    /// The cluster rejected the earlier catalog.
    #[error("the earlier catalog does not fit the current state of the cluster: {0}")]
    Refused(String),
    /// The cluster does not accept changes now.
    #[error("the catalog was not replaced: {0}. Nothing was changed, so you can try again")]
    NotReplaced(String),
    /// A file could be opened only by the nodes themselves.
    #[error(
        "the cluster has no recovery key, so nobody could restore this file. Create one with `pangolinctl backup new-key`"
    )]
    NoRecoveryKey,
    /// This node is a witness.
    #[error("this node is a witness: it has no keys and can't create or read backups. Use a data node")]
    Witness,
    /// A task has ended.
    #[error("the operation was interrupted: {0}")]
    Ended(String),
}

/// Settings of backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// If false, there are no backups and no archive.
    pub enabled: bool,
    /// The directory.
    pub dir: std::path::PathBuf,
    /// A second directory, ideally on another host. Each cluster and node has its own subdirectory.
    pub second_dir: Option<std::path::PathBuf>,
    /// A bucket for copies, with a prefix per cluster and node. It replaces the bucket of the cluster.
    pub bucket: Option<BucketConfig>,
    /// Number of backups to keep.
    pub retention: Retention,
    /// How often new log entries are archived. If all hosts are lost, changes within this time can be lost.
    pub archive_every: Duration,
}

/// Pause after a failure. The problem ends this soon after the repair.
const AFTER_FAILURE: Duration = Duration::from_secs(10);

/// The backups of this node. Cheap to clone.
#[derive(Clone)]
pub struct Backups {
    inner: Arc<Inner>,
}

struct Inner {
    config: BackupConfig,
    node: NodeId,
    cluster: Cluster,
    /// None on a witness.
    keyring: Option<Keys>,
    /// Whether `init` has shown a recovery key on this host.
    has_first_key: bool,
    /// Copies are also stored there.
    postgres: Option<Postgres>,
    place: BackupFolder,
    copier: Copier,
    archive: tokio::sync::Mutex<Archive>,
    checkpoints: parking_lot::Mutex<Checkpoints>,
    export: parking_lot::Mutex<Option<Arc<Export>>>,
    /// One question about the past runs at a time, because each holds a whole state.
    replays: Slots,
    /// The directory of the facts for access reports.
    facts_dir: std::path::PathBuf,
    /// Signals a new backup.
    created: tokio::sync::Notify,
}

/// Runs disk operations and long calculations on a separate thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    task::spawn_blocking(work).await.map_err(|error| BackupError::Ended(error.to_string()))?
}

/// Completes a task also if the client disconnects, because an incomplete archive would count as complete.
async fn to_its_end<T: Send + 'static, E: From<BackupError> + Send + 'static>(
    work: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E> {
    task::spawn(work).await.map_err(|error| BackupError::Ended(error.to_string()))?
}

/// Returns the header of a file that a node creates now, and that ends at this state.
pub(crate) fn header_of(state: &ClusterState, kind: Kind, node: NodeId) -> Result<Header, BackupError> {
    let cluster = state.cluster().ok_or(BackupError::NoCluster)?;
    Ok(Header {
        kind,
        cluster: cluster.id,
        name: cluster.name.clone(),
        revision: state.revision(),
        time: state.time(),
        made_at: clock::now(),
        made_by: node,
        version: crate::VERSION.to_owned(),
    })
}

impl Backups {
    /// Does not open any files yet.
    #[must_use]
    pub fn new(
        config: BackupConfig,
        state_dir: &std::path::Path,
        node: NodeId,
        cluster: Cluster,
        keyring: Option<Keys>,
        has_first_key: bool,
        postgres: Option<Postgres>,
    ) -> Self {
        let place = BackupFolder::new(&config.dir);
        let (archive, copier, checkpoints) = Default::default();
        let inner = Inner {
            config,
            node,
            cluster,
            keyring,
            has_first_key,
            postgres,
            place,
            copier,
            archive,
            checkpoints,
            export: parking_lot::Mutex::default(),
            replays: Slots::new(1),
            facts_dir: state_dir.join("history").join("access"),
            created: tokio::sync::Notify::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The directory.
    #[must_use]
    pub fn place(&self) -> &BackupFolder {
        &self.inner.place
    }

    /// Creates backups and archives the log until shutdown.
    ///
    /// # Errors
    /// None. Failures are tried again, with a warning.
    pub async fn run(
        self,
        findings: Findings,
        shutdown: CancellationToken,
    ) -> Result<(), std::convert::Infallible> {
        if !self.inner.config.enabled || self.inner.keyring.is_none() {
            info!("this node creates no backups, because it is a witness or they are disabled");
            // Backups on request are also copied.
            self.copy(&findings, &shutdown).await;
            return Ok(());
        }
        tokio::join!(
            self.keep(&findings, &shutdown),
            self.copy(&findings, &shutdown),
            self.keep_facts(&shutdown)
        );
        self.copy_at_the_end().await;
        Ok(())
    }

    async fn keep(&self, findings: &Findings, shutdown: &CancellationToken) {
        let mut states = self.inner.cluster.watch();
        let mut not_before = Timestamp::default();
        loop {
            let key = self.inner.cluster.state().recovery_key();
            if self.inner.cluster.state().cluster().is_some() && clock::steady() >= not_before {
                let error = self.keep_up().await.err().map(|error| error.to_string());
                if error.is_some() {
                    not_before = clock::steady() + AFTER_FAILURE.min(self.inner.config.archive_every * 6);
                }
                // A lost state directory has its own problem.
                let error = error.filter(|_| self.inner.cluster.directory().loss().is_none());
                if let Some(error) = &error
                    && !findings.backup_errors.borrow().contains_key(&BackupStep::Create)
                {
                    warn!(error, "failed to update this node's backups, trying again");
                }
                findings.note_backup(BackupStep::Create, error);
            }
            let archived = self.inner.archive.lock().await.next_index();
            let many = async {
                // The first backup waits for the key, and no change before it can be undone.
                let much = |state: &Arc<ClusterState>| {
                    (archived.is_none() && state.recovery_key() != key)
                        || archived.is_some_and(|next| state.revision().index >= next + ARCHIVE_ENTRIES)
                };
                // `self.cluster` keeps the sender alive, so this can't fail.
                drop(states.wait_for(much).await);
                // A failure is not repeated after every change of the log.
                tokio::time::sleep(PACE).await;
            };
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = tokio::time::sleep(self.inner.config.archive_every) => {}
                () = many => {}
            }
        }
        if let Err(error) = self.store_last_changes().await {
            warn!(%error, "failed to store the last changes: the backups lack them until the node runs again");
        }
    }

    /// Archives new entries, and creates a backup if necessary.
    async fn keep_up(&self) -> Result<(), BackupError> {
        let state = self.inner.cluster.state();
        let created_at = state.cluster().map(|cluster| cluster.created_at).unwrap_or_default();
        if state.recovery_key().is_none() && clock::now().since(created_at) < KEY_AWAITED {
            return Ok(());
        }
        let (newest, key) = {
            let mut archive = self.inner.archive.lock().await;
            if !archive.is_open() {
                self.resume(&mut archive).await?;
            }
            (archive.base_made_at, archive.base_key)
        };
        let whole = self.archive_now().await?;
        let due = |at: Timestamp, after: Duration| clock::now().since(at) >= after || clock::now() < at;
        let another_key = key.is_some_and(|key| key != state.recovery_key());
        let late =
            newest.is_none_or(|at| due(at, EVERY)) || (!whole && newest.is_none_or(|at| due(at, RETRY)));
        if late || another_key {
            self.create().await?;
        }
        Ok(())
    }

    /// Creates a backup of the current state, reads it again, and deletes old ones.
    ///
    /// # Errors
    /// The disk failed, or there is no state yet.
    pub async fn create(&self) -> Result<Header, BackupError> {
        let mut archive = self.inner.archive.lock().await;
        let header = self.add(&mut archive).await?;
        self.prune().await?;
        self.inner.created.notify_one();
        Ok(header)
    }

    async fn wait_for_first_key(&self) {
        if self.inner.has_first_key {
            // The node records the key and its proof right after `init`. The key accepts no earlier state.
            let mut states = self.inner.cluster.watch();
            drop(timeout(KEY_AWAITED, states.wait_for(|state| state.recovery_key().is_some())).await);
        }
    }

    /// Creates a backup of the current state, and reads it again.
    async fn add(&self, archive: &mut Archive) -> Result<Header, BackupError> {
        self.wait_for_first_key().await;
        if !archive.is_open() {
            self.resume(archive).await?;
        }
        let state = self.inner.cluster.state();
        let whole = self.archive_up_to(&state, archive).await?;
        let key = state.recovery_key();
        let inner = self.inner.clone();
        let header = blocking(move || inner.write_state(&state)).await?;
        archive.base(&header, key, whole);
        info!(backup = header.file_name(), revision = %header.revision, "created and verified a backup");
        Ok(header)
    }

    /// Deletes old backups here and in other places.
    async fn prune(&self) -> Result<(), BackupError> {
        let inner = self.inner.clone();
        blocking(move || Ok(inner.prune(&inner.place, &[])?)).await?;
        self.inner.copier.all();
        Ok(())
    }
}

impl Inner {
    fn keyring(&self) -> Result<Arc<Keyring>, BackupError> {
        self.keyring.as_ref().map(Keys::now).ok_or(BackupError::Witness)
    }

    fn write_state(&self, state: &ClusterState) -> Result<Header, BackupError> {
        let (header, bytes) = self.seal_state(state)?;
        self.write(&header, &bytes)?;
        Ok(header)
    }

    /// Returns the header and the content of a backup file with this state.
    fn seal_state(&self, state: &ClusterState) -> Result<(Header, Vec<u8>), BackupError> {
        let digest = state.digest().map_err(|error| BackupError::Ended(error.to_string()))?;
        let header = header_of(state, Kind::State { digest }, self.node)?;
        let recovery = state.recovery_key();
        let keyring = self.keyring()?;
        // The backup contains this keyring, which must be able to decrypt all secrets in the state.
        if let Some(lacking) = state.keks().active.filter(|kek| keyring.fingerprint(kek.number).is_none()) {
            let reason = format!("this node has not fetched key-encryption key {} yet", lacking.number);
            return Err(BackupError::Ended(reason));
        }
        let bytes = backup::seal(&header, Content::State(state), &keyring, recovery.as_ref())?;
        Ok((header, bytes))
    }

    /// Writes a file and reads it again, to be sure that it can be used.
    fn write(&self, header: &Header, bytes: &[u8]) -> Result<(), BackupError> {
        let name = header.file_name();
        self.place.write(&name, bytes)?;
        self.check_file(header, &self.place.read(&name)?)?;
        self.copier.file(name);
        Ok(())
    }

    /// Checks that the content of a file can be decrypted and decoded, and has this header.
    fn check_file(&self, header: &Header, bytes: &[u8]) -> Result<(), BackupError> {
        let found = match backup::open(bytes, Key::Keyring(&*self.keyring()?)) {
            Ok((found, Opened::State(_) | Opened::Log(_), _)) if found == *header => return Ok(()),
            Ok(_) => "the file contains another backup than was written".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(StorageError::Backup { name: header.file_name(), found }.into())
    }

    fn prune(&self, place: &dyn Copies, known: &[Listed]) -> Result<(), StorageError> {
        let files: Vec<(Header, u64, String)> = place
            .list(known)?
            .into_iter()
            .filter_map(|file| Some((file.header.ok()?, file.size, file.name)))
            .collect();
        let sizes: Vec<(Header, u64)> =
            files.iter().map(|(header, size, _)| (header.clone(), *size)).collect();
        for position in superfluous(&sizes, &self.config.retention) {
            place.remove(&files[position].2)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
