//! The checked files of location databases in the state directory. The name of each is its SHA-256.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
    sync::Arc,
};

use pangolin_core::{
    ClusterState,
    model::{LocationFile, LocationFiles, LocationKind},
};
use pangolin_dns::{GeoDatabase, GeoError};

use super::selection::{Candidate, select};
use crate::serving::shared_files::{
    Activation, FileContent, FileStore, PartialFile, StoreError, sha256_of, verify,
};

pub(super) type LocationStore = FileStore<StoredDatabase>;

#[derive(Clone)]
pub(super) struct StoredDatabase {
    pub(super) sha256: String,
    pub(super) database: Arc<GeoDatabase>,
    kinds: BTreeSet<LocationKind>,
    size: u64,
}

impl StoredDatabase {
    /// Reads a file whose digest is known. Blocks.
    fn open(path: &Path, sha256: &str) -> Result<Self, StoreError> {
        let database = GeoDatabase::open(path).map_err(|error| match error {
            GeoError::Read(error) => StoreError::Disk(error),
            other => StoreError::Content(other.into()),
        })?;
        let size = fs::metadata(path)?.len();
        Ok(Self { sha256: sha256.to_owned(), kinds: database.kinds(), database: Arc::new(database), size })
    }

    /// Whether the node can send the file to others.
    pub(super) fn is_on_disk(&self, store: &LocationStore) -> bool {
        let metadata = store.path(&self.sha256).and_then(|path| fs::metadata(path).ok());
        metadata.is_some_and(|metadata| metadata.len() == self.size)
    }
}

impl FileContent for StoredDatabase {
    type Wanted = LocationFiles;

    fn wanted_in(state: &ClusterState) -> LocationFiles {
        state.cluster_spec().map(|spec| spec.location_databases.clone()).unwrap_or_default()
    }

    fn read(path: &Path, name: &str) -> Result<Self, StoreError> {
        verify(path, name)?;
        Self::open(path, name)
    }

    fn file_name(&self) -> String {
        self.sha256.clone()
    }

    fn is_named_in(&self, wanted: &LocationFiles) -> bool {
        wanted.values().any(|file| file.sha256 == self.sha256)
    }

    fn select(wanted: &LocationFiles, stored: &[&Self]) -> Vec<Self> {
        let candidates = stored.iter().map(|file| Candidate { sha256: &file.sha256, kinds: &file.kinds });
        let used = select(wanted, &Vec::from_iter(candidates));
        let find = |sha256: &String| stored.iter().copied().find(|file| file.sha256 == *sha256);
        used.iter().filter_map(find).cloned().collect()
    }
}

/// Checks the content of a file with this digest, and keeps it. Blocks.
pub(super) fn accept(
    store: &LocationStore,
    file: &PartialFile,
    sha256: &str,
    activation: Activation,
) -> Result<StoredDatabase, StoreError> {
    // The node might use the same database already, and must not have it in memory twice.
    let stored = store.get(sha256).map_or_else(|| StoredDatabase::open(file.path(), sha256), Ok)?;
    store.add(file, stored.clone(), activation)?;
    Ok(stored)
}

/// Checks an uploaded file, and keeps it. Returns its entries for the settings. Blocks.
pub(super) fn accept_upload(store: &LocationStore, file: &PartialFile) -> Result<LocationFiles, StoreError> {
    let sha256 = sha256_of(File::open(file.path())?)?;
    let StoredDatabase { sha256, database, kinds, size } =
        accept(store, file, &sha256, Activation::WhenNamed)?;
    let entry =
        LocationFile { sha256, size, database_type: database.database_type(), built_at: database.built_at() };
    Ok(kinds.into_iter().map(|kind| (kind, entry.clone())).collect())
}
