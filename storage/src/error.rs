//! Errors of disks and external services.

use std::{io, path::PathBuf};

use pangolin_core::model::cluster::directory::DirectoryLoss;

use crate::space::is_full;

/// Error of this crate.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// An operation of the system failed.
    #[error("cannot {what} {}: {message}", path.display())]
    Io {
        /// Operation.
        what: &'static str,
        /// Path.
        path: PathBuf,
        /// Error message of the system.
        message: String,
    },
    /// The disk or a quota is full.
    #[error("no space left on device: cannot {what} {}", path.display())]
    NoSpace {
        /// Operation.
        what: &'static str,
        /// Path.
        path: PathBuf,
    },
    /// Another process uses this state directory.
    #[error(
        "{} is in use by another process: two nodes can't share a state directory; stop the other process, or use \
         another directory",
        dir.display()
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The disk has lost changes that this node had acknowledged.
    #[error(
        "{}: {found}. This node might have lost acknowledged changes, so it must not vote and must rejoin: move {} \
         away and join the cluster again with a new token. The other nodes are not affected",
        place.display(), state_dir.display()
    )]
    Rejoin {
        /// Damaged file or directory.
        place: PathBuf,
        /// Problem.
        found: String,
        /// State directory, which the node can't use any more.
        state_dir: PathBuf,
    },
    /// The state directory of the running node was deleted, moved or replaced.
    #[error("this node has lost its state directory: {0}")]
    DirectoryLost(DirectoryLoss),
    /// The log store has failed before and accepts no more writes.
    #[error("the log store has failed and accepts no writes until the node is restarted: {0}")]
    Failed(String),
    /// The log store was closed.
    #[error("the log store is closed")]
    Closed,
    /// A record is too large.
    #[error("a record of {size} bytes is too large: the limit is {limit} bytes")]
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// Limit in bytes.
        limit: usize,
    },
    /// A backup can't be created or used.
    #[error("backup {name}: {found}")]
    Backup {
        /// Name of the backup.
        name: String,
        /// Problem.
        found: String,
    },
    /// An external service, for example a bucket or database, has failed.
    #[error("{place}: {found}")]
    Outside {
        /// Service.
        place: String,
        /// Problem.
        found: String,
    },
    /// A part of the history of this node is damaged, or has an unknown format.
    #[error(
        "can't read the history in {}: {found}. Stop this node, delete that path and start the node again; only this part \
         of its history is lost",
        path.display()
    )]
    History {
        /// File or directory.
        path: PathBuf,
        /// Problem.
        found: String,
    },
    /// The journal can't be opened.
    #[error("can't open the journal at {}: {message}", dir.display())]
    Journal {
        /// Directory of the journal.
        dir: PathBuf,
        /// Problem.
        message: String,
    },
}

impl StorageError {
    pub(crate) fn io(what: &'static str, path: impl Into<PathBuf>, error: &io::Error) -> Self {
        let path = path.into();
        if is_full(error) {
            Self::NoSpace { what, path }
        } else {
            Self::Io { what, path, message: error.to_string() }
        }
    }

    /// Whether this node has lost its state and must join the cluster again.
    #[must_use]
    pub fn is_rejoin(&self) -> bool {
        matches!(self, Self::Rejoin { .. })
    }
}

impl From<StorageError> for io::Error {
    fn from(error: StorageError) -> Self {
        let kind = match &error {
            StorageError::NoSpace { .. } => io::ErrorKind::StorageFull,
            StorageError::DirectoryLost(_) => io::ErrorKind::NotFound,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
