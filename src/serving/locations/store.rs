//! The checked files of location databases in the state directory. The name of each is its SHA-256.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use aws_lc_rs::digest::{Context, SHA256};
use pangolin_core::model::{LocationFile, LocationFiles, LocationKind};
use pangolin_dns::{GeoDatabase, GeoError};
use parking_lot::Mutex;
use tracing::warn;
use uuid::Uuid;

use super::selection::{Candidate, select};

/// How long a node keeps an uploaded file that the settings don't name yet. A client repeats its request for less than this.
const UNNAMED_TIME: Duration = Duration::from_secs(600);

/// A file that is being written. It is deleted with this value, unless the store has accepted it.
pub(super) struct PartialFile(PathBuf);

impl PartialFile {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Why the store does not accept a file.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error("{0}")]
    Disk(#[from] io::Error),
    #[error("{0}")]
    Content(GeoError),
    #[error("its checksum is wrong")]
    Checksum,
}

struct StoredFile {
    database: Arc<GeoDatabase>,
    kinds: BTreeSet<LocationKind>,
    size: u64,
    /// When it was uploaded, if the settings have not named it since then.
    uploaded: Option<Instant>,
}

/// What the node does with its files.
pub(super) struct Selection {
    /// The databases to use, in their order.
    pub(super) databases: Vec<Arc<GeoDatabase>>,
    /// The digests of those whose files the node can send to others.
    pub(super) on_disk: BTreeSet<String>,
    /// Whether there are files to delete.
    pub(super) has_unused: bool,
}

/// The files, each with its content in memory.
pub(super) struct LocationStore {
    directory: PathBuf,
    files: Mutex<BTreeMap<String, StoredFile>>,
}

impl LocationStore {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, files: Mutex::default() }
    }

    /// Returns the path of a file that the store has.
    pub(super) fn path(&self, sha256: &str) -> Option<PathBuf> {
        self.files.lock().contains_key(sha256).then(|| self.directory.join(sha256))
    }

    /// Creates an empty file.
    pub(super) fn create(&self) -> io::Result<PartialFile> {
        // Unlike `create_dir_all`, this does not create a state directory that was deleted.
        match fs::create_dir(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let partial = PartialFile(self.directory.join(format!("{}.partial", Uuid::new_v4())));
        File::create(partial.path())?;
        Ok(partial)
    }

    /// Reads the files of an earlier run, and deletes incomplete and damaged ones. Blocks.
    pub(super) fn load(&self) {
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if !LocationFile::is_digest(&name) {
                let _ = fs::remove_file(&path);
                continue;
            }
            match read(&path, Some(&name)) {
                Ok((sha256, file)) => self.files.lock().extend([(sha256, file)]),
                Err(error) => {
                    warn!(path = %path.display(), %error, "failed to read a location database, copying it from another node");
                    // An error of the system can be temporary, and this might be the last copy.
                    if !matches!(error, StoreError::Disk(_)) {
                        let _ = fs::remove_file(&path);
                    }
                }
            }
        }
    }

    /// Checks a file and keeps it. A copy has an `expected` digest, an upload has none. Returns its entries for the
    /// settings. Blocks.
    pub(super) fn accept(
        &self,
        partial: &PartialFile,
        expected: Option<&str>,
    ) -> Result<LocationFiles, StoreError> {
        let (sha256, mut stored) = read(partial.path(), expected)?;
        stored.uploaded = expected.is_none().then(Instant::now);
        let file = LocationFile {
            sha256: sha256.clone(),
            size: stored.size,
            database_type: stored.database.database_type(),
            built_at: stored.database.built_at(),
        };
        let entries: LocationFiles = stored.kinds.iter().map(|kind| (*kind, file.clone())).collect();
        File::open(partial.path())?.sync_all()?;
        {
            // With the lock, so that the deletion of an earlier file with this name can't come in between.
            let mut files = self.files.lock();
            fs::rename(partial.path(), self.directory.join(&sha256))?;
            // The node might use the same database already, and must not have it in memory twice.
            if let Some(known) = files.get(&sha256) {
                stored.database = Arc::clone(&known.database);
            }
            files.insert(sha256, stored);
        }
        File::open(&self.directory)?.sync_all()?;
        Ok(entries)
    }

    /// Returns what the node must do for these settings.
    pub(super) fn select(&self, wanted: &LocationFiles) -> Selection {
        let mut files = self.files.lock();
        let used = used_files(&mut files, wanted);
        let is_on_disk = |sha256: &String| {
            let size = fs::metadata(self.directory.join(sha256)).ok().map(|metadata| metadata.len());
            size == files.get(sha256).map(|file| file.size)
        };
        Selection {
            databases: used
                .iter()
                .filter_map(|sha256| Some(Arc::clone(&files.get(sha256)?.database)))
                .collect(),
            on_disk: used.iter().filter(|sha256| is_on_disk(sha256)).cloned().collect(),
            has_unused: files.iter().any(|(sha256, file)| !used.contains(sha256) && !file.awaits_settings()),
        }
    }

    /// Deletes the files that these settings don't need. Blocks.
    pub(super) fn delete_unused(&self, wanted: &LocationFiles) {
        let mut files = self.files.lock();
        let used = used_files(&mut files, wanted);
        files.retain(|sha256, file| {
            let is_kept = used.contains(sha256) || file.awaits_settings();
            if !is_kept {
                let _ = fs::remove_file(self.directory.join(sha256));
            }
            is_kept
        });
    }
}

impl StoredFile {
    fn awaits_settings(&self) -> bool {
        self.uploaded.is_some_and(|at| at.elapsed() < UNNAMED_TIME)
    }
}

/// Returns the digests of the files to use. An upload counts only after the settings have named it.
fn used_files(files: &mut BTreeMap<String, StoredFile>, wanted: &LocationFiles) -> Vec<String> {
    for named in wanted.values() {
        if let Some(file) = files.get_mut(&named.sha256) {
            file.uploaded = None;
        }
    }
    let named = files.iter().filter(|(_, file)| file.uploaded.is_none());
    let candidates: Vec<_> = named.map(|(sha256, file)| Candidate { sha256, kinds: &file.kinds }).collect();
    select(wanted, &candidates)
}

/// Returns the digest and the content of a file.
fn read(path: &Path, expected: Option<&str>) -> Result<(String, StoredFile), StoreError> {
    let mut file = File::open(path)?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..length]);
    }
    let sha256 = hex::encode(hash.finish());
    if expected.is_some_and(|expected| expected != sha256) {
        return Err(StoreError::Checksum);
    }
    let database = GeoDatabase::open(path).map_err(|error| match error {
        GeoError::Read(error) => StoreError::Disk(error),
        other => StoreError::Content(other),
    })?;
    let size = file.metadata()?.len();
    Ok((sha256, StoredFile { kinds: database.kinds(), database: Arc::new(database), size, uploaded: None }))
}
