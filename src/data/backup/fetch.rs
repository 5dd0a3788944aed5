//! Copies backups from Postgres to a directory, for `init --restore`.

use std::path::{Path, PathBuf};

use pangolin_core::{Revision, Timestamp};
use pangolin_storage::{
    StorageError,
    backup::{BackupFolder, Copies as _},
    postgres::{Postgres, PostgresCopies},
};

use super::BackupError;

/// The files of one node.
#[derive(Debug)]
pub struct Fetched {
    /// The directory.
    pub dir: PathBuf,
    /// Number of files.
    pub files: usize,
    /// The last revision and its log time. None if no file can be read.
    pub newest: Option<(Revision, Timestamp)>,
}

/// Copies the backups of all nodes, each into a subdirectory of `into`. Blocks the thread.
///
/// # Errors
/// The database or the directory can't be used. Complete files remain.
pub fn fetch(postgres: &Postgres, into: &Path) -> Result<Vec<Fetched>, BackupError> {
    let mut fetched = Vec::new();
    for part in PostgresCopies::parts(postgres)? {
        let place = BackupFolder::new(into.join(relative(&part)?));
        let copies = PostgresCopies::new(postgres.clone(), part);
        let mut files = 0;
        let mut newest = None;
        for file in copies.list(&[])? {
            place.write(relative(&file.name)?, &copies.read(&file.name)?)?;
            files += 1;
            newest = newest.max(file.header.ok().map(|header| (header.revision, header.time)));
        }
        fetched.push(Fetched { dir: place.path().to_owned(), files, newest });
    }
    Ok(fetched)
}

/// A file name without a path: users who can write to the database must not write elsewhere on this host.
fn relative(name: &str) -> Result<&str, BackupError> {
    let plain = |part: &str| {
        !part.is_empty()
            && !part.starts_with('.')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    if name.split('/').all(plain) {
        return Ok(name);
    }
    let found = "this is not a valid backup name: nothing was written".to_owned();
    Err(StorageError::Backup { name: format!("{name:?}"), found }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_from_a_database_contain_no_path() {
        for good in ["lab-0123abcd/node-3", "state-1.42.pgb"] {
            assert!(relative(good).is_ok(), "{good}");
        }
        for bad in ["", "/etc", "../x", "a/../../x", "a//b", "a/.ssh", "a\\b", "a\0b"] {
            assert!(relative(bad).is_err(), "{bad:?}");
        }
    }
}
