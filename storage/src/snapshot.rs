//! The snapshot file: the state at one log index.
//!
//! To replace it atomically, a new snapshot is written to a temporary file, synced and renamed, and then the directory
//! is synced. After a crash, the previous or the new snapshot exists. A checksum covers the whole file.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use pangolin_host::{AtomicFile, Durability, task};
use parking_lot::Mutex;

use crate::{
    DirectoryWatch, StorageError,
    log::{LogId, simulated::Disk},
    state_dir::{create, sync_dir},
};

const FILE: &str = "snapshot";
const TEMPORARY: &str = "snapshot.new";
/// Path of a simulated disk in messages.
pub(crate) const SIMULATED: &str = "(simulated)";
const MAGIC: [u8; 8] = *b"PANGOLNS";
const VERSION: u32 = 1;
/// Length of magic number, version, last log ID, and lengths of metadata and data.
const HEADER: usize = 8 + 4 + 2 * 8 + 4 + 8;
const CHECKSUM: usize = 4;

/// A state at one log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Last log entry that the state contains.
    pub last: LogId,
    /// Metadata, which this crate does not interpret.
    pub meta: Vec<u8>,
    /// The state, which this crate does not interpret.
    pub data: Vec<u8>,
}

/// Stores the current snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    place: Backend,
    /// Index of the last snapshot that this store has saved. Locked during a write, because Raft can install a received
    /// snapshot while it still builds its own.
    saved: Arc<Mutex<u64>>,
    directory: DirectoryWatch,
}

#[derive(Clone, Debug)]
enum Backend {
    /// A file in `dir`.
    Dir { dir: PathBuf, state_dir: PathBuf },
    /// A simulated disk that has crashed `generation` times.
    Simulated { disk: Disk, generation: u64 },
}

impl SnapshotStore {
    /// Opens the store in `dir`, and deletes the file of an interrupted write. Errors mention `state_dir`, which the
    /// operator must move away before the node can rejoin.
    ///
    /// # Errors
    /// The directory can't be created, or the file can't be deleted.
    pub fn open(dir: impl Into<PathBuf>, state_dir: &Path) -> Result<Self, StorageError> {
        let dir = dir.into();
        create(&dir)?;
        let temporary = dir.join(TEMPORARY);
        match fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(StorageError::io("remove", temporary, &error))
            }
            _ => Ok(Self::at(Backend::Dir { dir, state_dir: state_dir.to_owned() })),
        }
    }

    /// Opens the store on a simulated disk.
    #[must_use]
    pub fn simulated(disk: &Disk) -> Self {
        Self::at(Backend::Simulated { disk: disk.clone(), generation: disk.generation() })
    }

    fn at(place: Backend) -> Self {
        Self { place, saved: Arc::default(), directory: DirectoryWatch::default() }
    }

    /// Uses the file only while the state directory is in its place. A missing snapshot then also counts as a loss.
    pub(crate) fn in_directory(self, directory: DirectoryWatch) -> Self {
        let store = Self { directory, ..self };
        store.require_file();
        store
    }

    fn require_file(&self) {
        if let Backend::Dir { dir, .. } = &self.place
            && dir.join(FILE).exists()
        {
            self.directory.require(&dir.join(FILE));
        }
    }

    /// Runs `work` on a blocking thread, or directly if the disk is simulated.
    ///
    /// # Errors
    /// Errors of `work`.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if let Backend::Simulated { .. } = self.place {
            return work(self);
        }
        let store = self.clone();
        task::spawn_blocking(move || work(&store)).await.map_err(io::Error::other)?
    }

    /// Like [`SnapshotStore::run`], but with low priority, for long work that nothing waits for. All nodes start this
    /// work at the same log entry, while new changes wait for their logs.
    ///
    /// # Errors
    /// Errors of `work`.
    pub async fn run_aside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if let Backend::Simulated { .. } = self.place {
            return work(self);
        }
        let store = self.clone();
        task::in_background("aside", move || work(&store)).await?
    }

    /// Returns the error for an invalid snapshot: the node must rejoin.
    #[must_use]
    pub fn rejoin(&self, found: String) -> StorageError {
        match &self.place {
            Backend::Dir { dir, state_dir } => {
                StorageError::Rejoin { place: dir.clone(), found, state_dir: state_dir.clone() }
            }
            Backend::Simulated { .. } => {
                StorageError::Rejoin { place: SIMULATED.into(), found, state_dir: SIMULATED.into() }
            }
        }
    }

    /// Replaces the current snapshot, unless this store has saved a newer one: the log before that one might be purged.
    /// Blocks until the snapshot is durable.
    ///
    /// # Errors
    /// The file can't be written. The previous snapshot is unchanged.
    pub fn save(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let mut saved = self.saved.lock();
        if snapshot.last.index >= *saved {
            self.directory.check()?;
            let written = self.write(snapshot);
            // The loss of the directory can be the reason for a failure, and the file might be in another one.
            self.directory.check().and(written)?;
            self.require_file();
            *saved = snapshot.last.index;
        }
        Ok(())
    }

    fn write(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let dir = match &self.place {
            Backend::Dir { dir, .. } => dir,
            Backend::Simulated { disk, generation } => {
                return disk
                    .save_snapshot(snapshot, *generation)
                    .map_err(|error| StorageError::io("write", SIMULATED, &error));
            }
        };
        let temporary = dir.join(TEMPORARY);
        let path = dir.join(FILE);
        let header = header(snapshot)?;
        let mut checksum = crc32fast::Hasher::new();
        let parts = [header.as_slice(), &snapshot.meta, &snapshot.data];
        parts.iter().for_each(|part| checksum.update(part));
        let checksum = checksum.finalize().to_le_bytes();
        AtomicFile { path: &path, temporary: &temporary, mode: 0o666, durability: Durability::Either }
            .write_with(|file| {
                parts
                    .iter()
                    .try_for_each(|part| file.write_all(part))
                    .and_then(|()| file.write_all(&checksum))
            })
            .map_err(|error| StorageError::io("write", &temporary, &error))?;
        sync_dir(dir)
    }

    /// Returns the current snapshot, or `None` if there is none.
    ///
    /// # Errors
    /// [`StorageError::Rejoin`] if it is damaged. It can't be replaced, because the log before it is purged.
    pub fn load(&self) -> Result<Option<Snapshot>, StorageError> {
        let (dir, state_dir) = match &self.place {
            Backend::Dir { dir, state_dir } => (dir, state_dir),
            Backend::Simulated { disk, .. } => return Ok(disk.snapshot()),
        };
        let path = dir.join(FILE);
        let read = fs::read(&path);
        self.directory.check()?;
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StorageError::io("read", path, &error)),
        };
        parse(&bytes).map(Some).map_err(|found| StorageError::Rejoin {
            place: path,
            found: format!("the snapshot is damaged: {found}"),
            state_dir: state_dir.clone(),
        })
    }
}

fn header(snapshot: &Snapshot) -> Result<Vec<u8>, StorageError> {
    let size = snapshot.meta.len();
    let meta = u32::try_from(size).map_err(|_| StorageError::TooLarge { size, limit: u32::MAX as usize })?;
    let mut header = Vec::with_capacity(HEADER);
    header.extend_from_slice(&MAGIC);
    header.extend_from_slice(&VERSION.to_le_bytes());
    for number in [snapshot.last.term, snapshot.last.index] {
        header.extend_from_slice(&number.to_le_bytes());
    }
    header.extend_from_slice(&meta.to_le_bytes());
    header.extend_from_slice(&(snapshot.data.len() as u64).to_le_bytes());
    Ok(header)
}

/// Parses a snapshot file. The error describes the problem.
pub(crate) fn parse(bytes: &[u8]) -> Result<Snapshot, String> {
    let size = bytes.len();
    let (header, rest) = bytes.split_at_checked(HEADER).ok_or(format!("it has only {size} bytes"))?;
    let word = |at: usize| {
        let mut word = [0; 8];
        word.copy_from_slice(&header[at..at + 8]);
        u64::from_le_bytes(word)
    };
    let half = |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
    if header[..8] != MAGIC {
        return Err("it is not a snapshot file".into());
    }
    if half(8) != VERSION {
        return Err(format!("unsupported version {} (supported: {VERSION})", half(8)));
    }
    let meta = half(28) as usize;
    let data = usize::try_from(word(32)).unwrap_or(usize::MAX);
    let expected = meta.saturating_add(data).saturating_add(CHECKSUM);
    if rest.len() != expected {
        return Err(format!("it should have {expected} bytes after its header, but has {}", rest.len()));
    }
    let (body, checksum) = bytes.split_at(size - CHECKSUM);
    if crc32fast::hash(body).to_le_bytes() != *checksum {
        return Err("its checksum does not match".into());
    }
    Ok(Snapshot {
        last: LogId { term: word(12), index: word(20) },
        meta: rest[..meta].to_vec(),
        data: rest[meta..meta + data].to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(index: u64) -> Snapshot {
        Snapshot { last: LogId { term: 3, index }, meta: vec![1, 2, 3], data: vec![9; 50] }
    }

    fn open(dir: &Path) -> SnapshotStore {
        SnapshotStore::open(dir, dir).expect("opened")
    }

    #[test]
    fn the_last_saved_snapshot_is_loaded() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = open(dir.path());
        assert_eq!(store.load().expect("loaded"), None);
        for index in [1, 2] {
            store.save(&sample(index)).expect("saved");
            assert_eq!(open(dir.path()).load().expect("loaded"), Some(sample(index)));
        }
    }

    #[test]
    fn an_older_snapshot_never_replaces_a_newer_one() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = open(dir.path());
        std::thread::scope(|threads| {
            for index in [5, 9, 2, 7] {
                let store = store.clone();
                threads.spawn(move || store.save(&sample(index)).expect("saved"));
            }
        });
        store.save(&sample(8)).expect("ignored");
        assert_eq!(open(dir.path()).load().expect("loaded"), Some(sample(9)));
    }

    #[test]
    fn an_interrupted_write_keeps_the_previous_snapshot() {
        let dir = tempfile::tempdir().expect("tempdir");
        open(dir.path()).save(&sample(1)).expect("saved");
        fs::write(dir.path().join(TEMPORARY), b"half").expect("written");
        assert_eq!(open(dir.path()).load().expect("loaded"), Some(sample(1)));
        assert!(!dir.path().join(TEMPORARY).exists());
    }

    #[test]
    fn every_damaged_or_truncated_file_is_rejected() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = open(dir.path());
        store.save(&sample(7)).expect("saved");
        let path = dir.path().join(FILE);
        let whole = fs::read(&path).expect("read");
        for at in 0..whole.len() {
            for damaged in [
                {
                    let mut b = whole.clone();
                    b[at] ^= 1 << (at % 8);
                    b
                },
                whole[..at].to_vec(),
            ] {
                fs::write(&path, damaged).expect("written");
                let refused = store.load().expect_err("damaged");
                assert!(refused.is_rejoin(), "byte {at}: {refused}");
            }
        }
    }

    proptest! {
        #[test]
        fn parsing_random_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
            let mut begun = header(&sample(1)).expect("header");
            begun.extend(bytes);
            let _ = parse(&begun);
        }
    }
}
