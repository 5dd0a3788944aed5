//! Keeps the databases of a node up to date with their files. Providers publish new versions daily or weekly.

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use pangolin_core::model::observation::LocationDatabases;

use super::{GeoDatabase, GeoError};

/// The database files of a node, each with its last valid content.
#[derive(Debug)]
pub struct GeoFiles(Vec<GeoFile>);

#[derive(Debug)]
struct GeoFile {
    path: PathBuf,
    /// The version that was read last.
    version: Option<FileVersion>,
    database: Option<Arc<GeoDatabase>>,
    /// Why that version can't be used.
    error: Option<GeoError>,
}

/// Identifies a version of a file: inode, size, and the time of the last change in seconds and nanoseconds. Unlike the
/// modification time, download programs can't set this time.
type FileVersion = (u64, u64, i64, i64);

impl GeoFiles {
    /// Reads the files. [`Self::report`] names those that can't be used.
    #[must_use]
    pub fn open(paths: &[PathBuf]) -> Self {
        let open = |path: &PathBuf| {
            let mut file = GeoFile { path: path.clone(), version: None, database: None, error: None };
            file.read();
            file
        };
        Self(paths.iter().map(open).collect())
    }

    /// Whether the node has no paths of files.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the files that have changed. Returns whether there is a new database.
    pub fn refresh(&mut self) -> bool {
        let mut has_new = false;
        for file in &mut self.0 {
            // Errors of the system can end without a change of the file.
            if matches!(file.error, Some(GeoError::Read(_))) || file_version(&file.path) != file.version {
                file.read();
                has_new |= file.error.is_none();
            }
        }
        has_new
    }

    /// Returns the usable databases, in the order of their paths.
    #[must_use]
    pub fn databases(&self) -> Vec<Arc<GeoDatabase>> {
        self.0.iter().filter_map(|file| file.database.clone()).collect()
    }

    /// Returns what the databases contain, and the problems with their files.
    #[must_use]
    pub fn report(&self) -> LocationDatabases {
        let databases = self.databases();
        LocationDatabases {
            has_countries: databases.iter().any(|database| database.has_countries),
            has_asns: databases.iter().any(|database| database.has_asns),
            problems: self.0.iter().filter_map(GeoFile::problem).collect(),
        }
    }
}

impl GeoFile {
    /// Reads the file. After an error, the previous database stays.
    fn read(&mut self) {
        self.version = file_version(&self.path);
        let read = GeoDatabase::open(&self.path);
        // A mix of two versions can look like a valid database.
        let read = if file_version(&self.path) == self.version { read } else { Err(GeoError::Changed) };
        self.error = read.map(|database| self.database = Some(Arc::new(database))).err();
    }

    fn problem(&self) -> Option<String> {
        let effect = match self.database {
            Some(_) => "The node uses the previous content until it restarts",
            None => "The node works without this file until it is repaired",
        };
        Some(format!("can't use {} in dns.regions: {}. {effect}", self.path.display(), self.error.as_ref()?))
    }
}

fn file_version(path: &Path) -> Option<FileVersion> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
}
