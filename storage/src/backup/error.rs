//! Errors of backup files.

use std::io;

use pangolin_core::{CodecError, Revision};
use pangolin_peer::keys::KeyringError;

use super::file::PART_MAX;

/// Why the start of a backup file can't be read. Lists of files are copied and compared, so causes are kept as texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The file ends too early.
    #[error("it is incomplete")]
    Incomplete,
    /// A length is too large for this machine.
    #[error("it contains an invalid length")]
    InvalidLength,
    /// The header or the lock has this length, which exceeds the limit.
    #[error("a part of it has {0} bytes, but only {PART_MAX} are allowed")]
    PartTooLarge(usize),
    /// The first bytes are wrong.
    #[error("it does not begin like a backup")]
    NotBackup,
    /// The header can't be decoded.
    #[error("invalid header: {0}")]
    Invalid(String),
    /// The system can't read the file.
    #[error("{0}")]
    Unreadable(String),
    /// A lifecycle rule of the bucket has moved the file to an archive.
    #[error(
        "the store has archived it (storage class GLACIER or similar), so this node can't read it, and never \
         deletes it: restore the object in the store, and exclude backups from the lifecycle rule that archives \
         objects"
    )]
    Archived,
}

/// Why a backup file can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Its start is invalid.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The hash at its end is wrong.
    #[error("it is damaged, or incomplete after {size} bytes: its digest does not match")]
    Damaged {
        /// Size of the file in bytes.
        size: usize,
    },
    /// The encrypted data key can't be decoded.
    #[error("can't decrypt it: {0}")]
    InvalidLock(#[source] CodecError),
    /// The content has another length than the file declares.
    #[error("it should have {declared} bytes of content, but has {found}")]
    WrongLength {
        /// The declared length.
        declared: usize,
        /// The real length.
        found: usize,
    },
    /// The key does not decrypt it.
    #[error(transparent)]
    Key(#[from] KeyringError),
    /// It is encrypted with the recovery key, but was not written by a node.
    #[error(
        "the cluster of this recovery key has not written it, so it might be forged: delete it, or use other \
         backups"
    )]
    Forged,
    /// The content can't be decompressed.
    #[error("can't decompress it: {0}")]
    Decompress(#[source] io::Error),
    /// The content can't be decoded.
    #[error("this version can't read it (it was created by version {version}): {source}")]
    Unsupported {
        /// Version of the program that created it.
        version: String,
        /// The error of the decoder.
        source: CodecError,
    },
    /// The state has another hash or revision than the header.
    #[error("its state does not match its header")]
    StateMismatch,
    /// The segment has other entries than the header.
    #[error("its log entries do not match its header")]
    LogMismatch,
}

/// Why the backups don't contain a point.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// There are only log segments, or no files.
    #[error("there is no backup of the full state")]
    NoState,
    /// All states are from other lineages than this one.
    #[error("there is no backup of lineage {0}")]
    NoLineage(u64),
    /// The oldest state has this revision, which is after the point.
    #[error("the oldest backup has revision {0}, which is after the requested point")]
    TooEarly(Revision),
    /// Entries before the point are missing.
    #[error(
        "the archived log has a gap: entries {first} to {last} of lineage {} are missing, so the requested point \
         can't be restored. You can restore points up to revision {up_to}, and points after a later full backup",
        .up_to.lineage
    )]
    Gap {
        /// Index of the first missing entry.
        first: u64,
        /// Index of the last missing entry.
        last: u64,
        /// The last revision before the gap.
        up_to: Revision,
    },
    /// The backups end at this revision, which is before the point.
    #[error("the backups lead up to revision {0} only")]
    TooLate(Revision),
}
