//! Keeps the files that the settings name, each with its content in memory.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::ClusterState;
use pangolin_host::task;
use pangolin_raft::Cluster;
use parking_lot::Mutex;
use tracing::warn;

use super::{PartialFile, StoreError, delete_partial_files, paths_in};

/// How long a node keeps a new file that the settings don't name yet. A client repeats its request for less than this.
const UNNAMED_TIME: Duration = Duration::from_secs(600);
/// How long the leader can take to confirm that the settings of this node are current.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The checked content of one kind of files. Cheap to clone.
pub(crate) trait FileContent: Clone + Send + 'static {
    /// The settings that name such files.
    type Wanted: PartialEq + Sync;

    fn wanted_in(state: &ClusterState) -> Self::Wanted;

    /// Reads a stored file, and checks that its content belongs to its name. Blocks.
    fn read(path: &Path, name: &str) -> Result<Self, StoreError>;

    fn file_name(&self) -> String;

    fn is_named_in(&self, wanted: &Self::Wanted) -> bool;

    /// Returns the files to use, in their order. A former file stays in use until its replacement has arrived.
    fn select(wanted: &Self::Wanted, stored: &[&Self]) -> Vec<Self>;
}

/// From when a new file can be used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activation {
    /// The settings name it already.
    Immediate,
    /// The API has received it, and will name it in the settings unless the request fails.
    WhenNamed,
}

struct Entry<T> {
    content: T,
    /// When it was added, if the settings have not named it since then.
    unnamed_since: Option<Instant>,
}

/// The files of one kind at this node.
pub(crate) struct FileStore<T> {
    pub(crate) directory: PathBuf,
    entries: Mutex<BTreeMap<String, Entry<T>>>,
    /// Lets one change of the files finish before the next one begins, while readers of `entries` don't wait for the disk.
    writing: Mutex<()>,
}

impl<T: FileContent> FileStore<T> {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory, entries: Mutex::default(), writing: Mutex::default() }
    }

    /// Reads the files of an earlier run, and deletes incomplete and damaged ones. Blocks.
    pub(crate) fn load(&self) {
        delete_partial_files(&self.directory);
        for path in paths_in(&self.directory) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            match T::read(&path, &name) {
                Ok(content) => drop(self.entries.lock().insert(name, Entry { content, unnamed_since: None })),
                Err(error) => {
                    warn!(path = %path.display(), %error, "failed to read a file, copying it from another node");
                    // An error of the system can be temporary, and this might be the last copy.
                    if !matches!(error, StoreError::Disk(_)) {
                        let _ = fs::remove_file(&path);
                    }
                }
            }
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<T> {
        self.entries.lock().get(name).map(|entry| entry.content.clone())
    }

    /// Returns the path of a file that the store has. The name can come from another node.
    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        self.entries.lock().contains_key(name).then(|| self.directory.join(name))
    }

    /// Keeps a complete file with this content. Blocks.
    pub(crate) fn add(&self, file: &PartialFile, content: T, activation: Activation) -> io::Result<()> {
        let name = content.file_name();
        let _writing = self.writing.lock();
        file.persist(&self.directory.join(&name))?;
        let unnamed_since = (activation == Activation::WhenNamed).then(Instant::now);
        self.entries.lock().insert(name, Entry { content, unnamed_since });
        Ok(())
    }

    /// Returns the files to use with these settings.
    pub(crate) fn select(&self, wanted: &T::Wanted) -> Vec<T> {
        let mut entries = self.entries.lock();
        for entry in entries.values_mut().filter(|entry| entry.content.is_named_in(wanted)) {
            entry.unnamed_since = None;
        }
        let active = entries.values().filter(|entry| entry.unnamed_since.is_none());
        T::select(wanted, &Vec::from_iter(active.map(|entry| &entry.content)))
    }

    /// Returns the names of the files that these settings don't need.
    pub(crate) fn unused(&self, wanted: &T::Wanted) -> Vec<String> {
        let used: Vec<String> = self.select(wanted).iter().map(T::file_name).collect();
        let awaits_settings =
            |entry: &Entry<T>| entry.unnamed_since.is_some_and(|at| at.elapsed() < UNNAMED_TIME);
        let entries = self.entries.lock();
        let unused = entries.iter().filter(|(name, entry)| !used.contains(name) && !awaits_settings(entry));
        unused.map(|(name, _)| name.clone()).collect()
    }

    /// Deletes the files that the settings don't need. After a restart, the state of a node can be older than its files, so it asks
    /// the leader first.
    pub(crate) async fn delete_unused(self: &Arc<Self>, cluster: &Cluster) {
        let has_unused = !self.unused(&T::wanted_in(&cluster.state())).is_empty();
        if !has_unused || cluster.read_barrier(CONFIRMATION_TIMEOUT).await.is_err() {
            return;
        }
        let store = Arc::clone(self);
        let cluster = cluster.clone();
        let deleting = task::spawn_blocking(move || {
            // The settings are read with the lock, so that they are not older than any file.
            let _writing = store.writing.lock();
            for name in store.unused(&T::wanted_in(&cluster.state())) {
                store.entries.lock().remove(&name);
                let _ = fs::remove_file(store.directory.join(name));
            }
        });
        let _ = deleting.await;
    }
}

/// Runs `work` until the settings differ from `wanted`. Never returns after the cluster has stopped.
pub(crate) async fn run_until_changed<T: FileContent>(
    cluster: &Cluster,
    wanted: &T::Wanted,
    work: impl Future<Output = Infallible>,
) {
    let mut states = cluster.watch();
    let changed = async { states.wait_for(|state| T::wanted_in(state) != *wanted).await.is_ok() };
    let is_running = tokio::select! {
        is_running = changed => is_running,
        never = work => match never {},
    };
    if !is_running {
        std::future::pending::<()>().await;
    }
}
