//! Stores entries in compressed files, which are only appended to, and deleted whole.
//!
//! A new file begins with each hour, after each start or error, and after 1 MiB. Its name is the time of its oldest entry, in
//! milliseconds. It consists of blocks: length, CRC-32, and a list of entries in bincode and zstd. Nothing is read at a start.
//!
//! Requests have positions, and are stored in that order. The names of their files also contain the first position, so that a
//! follower finds its file without reading any other.
//!
//! A search remembers the times of each block that it has decoded. So the next page of a result decodes only its own blocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    io::{self, Write as _},
    marker::PhantomData,
    ops::ControlFlow,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    ResourceId, Timestamp,
    model::request_log::{LoggedRequest, Step, Visit},
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};

use super::{TimeSpan, legacy, pack, unpack};
use crate::{DiskSpace, StorageError, state_dir::create};

/// The ending of files without positions. Another format needs another one, so that this version ignores its files after a rollback.
const ENDING: &str = ".v1";
/// The ending of files whose entries have positions.
const ENDING_WITH_POSITIONS: &str = ".v2";
/// Size after which the next file begins: about 25,000 requests.
const FILE_BYTES: u64 = 1 << 20;
/// Most entries in a block.
const BLOCK_MAX: usize = 2048;
/// How long files are kept.
const AGE_MAX: Duration = Duration::from_secs(7 * 86_400);
/// Entries come from several threads, so one can be this much newer than the start of the next file.
const DISORDER: Duration = Duration::from_secs(1);
/// Files of this size in total remain on a disk with little space. Deleting them would hardly help.
const KEPT_BYTES: u64 = 4 << 20;

/// Returns the time before which entries have expired.
#[must_use]
pub fn kept_from(now: Timestamp) -> Timestamp {
    Step::Hour.start_of(now - AGE_MAX)
}

/// An entry of the files.
pub trait Logged: Serialize + DeserializeOwned {
    /// Returns when it ended.
    fn at(&self) -> Timestamp;
    /// Returns its resource.
    fn resource(&self) -> ResourceId;

    /// Returns its position in the log of the node, if entries of this type have one.
    fn position(&self) -> Option<u64> {
        None
    }

    /// Decodes a block of a file without positions.
    ///
    /// # Errors
    /// The block has another format.
    fn unpack_without_positions(block: &[u8]) -> io::Result<Vec<Self>> {
        unpack(block)
    }
}

impl Logged for LoggedRequest {
    fn at(&self) -> Timestamp {
        self.at
    }

    fn resource(&self) -> ResourceId {
        self.resource.unwrap_or_default()
    }

    fn position(&self) -> Option<u64> {
        Some(self.position)
    }

    fn unpack_without_positions(block: &[u8]) -> io::Result<Vec<Self>> {
        legacy::unpack_requests(block)
    }
}

impl Logged for Visit {
    fn at(&self) -> Timestamp {
        self.until
    }

    fn resource(&self) -> ResourceId {
        self.resource
    }
}

/// A set of resources with a fixed size. It can contain more than were added.
#[derive(Clone, Debug)]
struct ResourceBits([u64; 64]);

impl ResourceBits {
    const EMPTY: Self = Self([0; 64]);

    fn add(&mut self, ResourceId(id): ResourceId) {
        self.0[(id / 64 % 64) as usize] |= 1 << (id % 64);
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).any(|(own, other)| own & other != 0)
    }
}

#[derive(Debug)]
struct FileInfo {
    size: u64,
    /// The position of its first entry.
    position: Option<u64>,
    /// The resources of its entries. `None` until a file of an earlier run has been read.
    resources: Option<ResourceBits>,
    /// A search keeps its own reference, so that it can't describe a later file with the same name.
    index: Arc<Mutex<BlockIndex>>,
}

impl FileInfo {
    fn new(size: u64, position: Option<u64>, resources: Option<ResourceBits>) -> Self {
        Self { size, position, resources, index: Arc::default() }
    }
}

/// The times of the blocks at the start of a file, as the last search has found them.
#[derive(Clone, Debug, Default)]
struct BlockIndex {
    /// The size of the file at that time.
    size: u64,
    spans: Vec<TimeSpan>,
}

impl BlockIndex {
    /// Returns whether a file of this size has no entry from `since` to `until`.
    fn excludes(&self, size: u64, since: Timestamp, until: Timestamp) -> bool {
        self.size == size && !self.spans.iter().any(|span| span.overlaps(since, until))
    }
}

/// A file that a search might read.
struct Candidate {
    start: Timestamp,
    position: Option<u64>,
    size: u64,
    has_resources: bool,
    index: Arc<Mutex<BlockIndex>>,
}

/// Selects the blocks that are read. They can also contain other entries.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// Only those with entries of these resources.
    pub resources: Option<&'a BTreeSet<ResourceId>>,
    /// Only those with entries at this time or later.
    pub since: Timestamp,
    /// Only those with entries at this time or earlier.
    pub until: Timestamp,
    /// The search ends soon after this.
    pub deadline: Instant,
}

/// The files of one directory.
#[derive(Debug)]
pub struct HourFiles<T> {
    dir: PathBuf,
    files: Mutex<BTreeMap<Timestamp, FileInfo>>,
    /// The file that gets the next entries.
    current: Mutex<Option<Timestamp>>,
    entries: PhantomData<fn(T)>,
}

/// Returns the contents of the blocks. Files are not synced, so a crash can leave an incomplete last block, or zeros instead of the
/// last bytes. Such an end is omitted. Any other block with a wrong checksum is an error.
pub(super) fn blocks(file: &[u8]) -> io::Result<Vec<&[u8]>> {
    let mut found = Vec::new();
    let mut bytes = file;
    while let Some((length, rest)) = bytes.split_first_chunk()
        && let Some((checksum, rest)) = rest.split_first_chunk()
        && let Some((block, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)
    {
        if block.is_empty() || crc32fast::hash(block) != u32::from_le_bytes(*checksum) {
            if block.last().into_iter().chain(rest).all(|byte| *byte == 0) {
                break;
            }
            return Err(io::Error::other(format!(
                "the block at byte {} is damaged",
                file.len() - bytes.len()
            )));
        }
        found.push(block);
        bytes = rest;
    }
    Ok(found)
}

/// Returns the time and the position in the name of a file.
fn parse_name(name: &str) -> Option<(Timestamp, Option<u64>)> {
    if let Some(start) = name.strip_suffix(ENDING) {
        return Some((Timestamp(start.parse().ok()?), None));
    }
    let (start, position) = name.strip_suffix(ENDING_WITH_POSITIONS)?.split_once('-')?;
    Some((Timestamp(start.parse().ok()?), Some(position.parse().ok()?)))
}

/// Returns the content of a file. It is empty if the file has just been deleted.
fn read_file(path: &Path) -> Result<Vec<u8>, StorageError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => bytes.map_err(|error| StorageError::io("read", path, &error)),
    }
}

impl<T: Logged> HourFiles<T> {
    /// Lists the files. The directory is created with the first entry.
    #[must_use]
    pub fn open(dir: PathBuf) -> Self {
        let listed = fs::read_dir(&dir).into_iter().flatten().flatten().filter_map(|file| {
            let (start, position) = parse_name(file.file_name().to_str()?)?;
            Some((start, FileInfo::new(file.metadata().ok()?.len(), position, None)))
        });
        Self { files: Mutex::new(listed.collect()), dir, current: Mutex::default(), entries: PhantomData }
    }

    fn path(&self, Timestamp(start): Timestamp, position: Option<u64>) -> PathBuf {
        self.dir.join(match position {
            Some(position) => format!("{start}-{position}{ENDING_WITH_POSITIONS}"),
            None => format!("{start}{ENDING}"),
        })
    }

    /// Returns the time of the oldest entry.
    pub fn oldest(&self) -> Option<Timestamp> {
        self.files.lock().keys().next().copied()
    }

    /// Appends entries. Deletes the oldest files first, so that all have at most `limit` bytes.
    ///
    /// # Errors
    /// The disk has little space, or has failed. Some of the entries are not stored.
    pub fn append(&self, mut entries: Vec<T>, limit: u64) -> Result<(), StorageError> {
        entries.sort_by_key(|entry| (entry.position(), entry.at()));
        let hours = entries.chunk_by(|a, b| Step::Hour.start_of(a.at()) == Step::Hour.start_of(b.at()));
        hours.flat_map(|hour| hour.chunks(BLOCK_MAX)).try_for_each(|block| self.append_block(block, limit))
    }

    fn append_block(&self, entries: &[T], limit: u64) -> Result<(), StorageError> {
        let failed = |error| StorageError::io("write", &self.dir, &error);
        let first = entries.iter().map(T::at).min().unwrap_or_default();
        let body = pack(entries).map_err(failed)?;
        let length = u32::try_from(body.len()).unwrap_or_default();
        let block = [&length.to_le_bytes()[..], &crc32fast::hash(&body).to_le_bytes(), &body].concat();
        create(&self.dir)?;
        // The date of new entries might be wrong, so they let no others expire.
        self.prune(Timestamp(0), limit.saturating_sub(block.len() as u64))?;
        if self.is_disk_low() {
            return Err(failed(io::Error::other("the disk has little free space")));
        }
        let mut current = self.current.lock();
        let mut files = self.files.lock();
        let fits = |start: &Timestamp| {
            (Step::Hour.start_of(first)..=first).contains(start)
                && files
                    .range(..=first)
                    .next_back()
                    .is_some_and(|(last, file)| last == start && file.size < FILE_BYTES)
        };
        let unused = || (0..=first.0).rev().map(Timestamp).find(|start| !files.contains_key(start));
        let start = current.take().filter(fits).or_else(unused).unwrap_or(first);
        let position = files.get(&start).map_or_else(|| entries[0].position(), |file| file.position);
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(self.path(start, position))
            .map_err(failed)?;
        let info =
            files.entry(start).or_insert_with(|| FileInfo::new(0, position, Some(ResourceBits::EMPTY)));
        info.size += block.len() as u64;
        if let Some(resources) = &mut info.resources {
            entries.iter().for_each(|entry| resources.add(entry.resource()));
        }
        drop(files);
        file.write_all(&block).map_err(failed)?;
        *current = Some(start);
        Ok(())
    }

    fn is_disk_low(&self) -> bool {
        DiskSpace::of(&self.dir).is_ok_and(|space| space.is_low())
    }

    /// Deletes the oldest files while they are too old, have more than `limit` bytes, or the disk has little space.
    ///
    /// # Errors
    /// A file can't be deleted.
    pub fn prune(&self, now: Timestamp, limit: u64) -> Result<(), StorageError> {
        let mut files = self.files.lock();
        let mut total: u64 = files.values().map(|file| file.size).sum();
        while let Some(oldest) = files.first_entry()
            && (total > limit || *oldest.key() < kept_from(now) || (total > KEPT_BYTES && self.is_disk_low()))
        {
            let path = self.path(*oldest.key(), oldest.get().position);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(StorageError::io("delete", &path, &error));
                }
                _ => total -= oldest.remove().size,
            }
        }
        Ok(())
    }

    /// Passes blocks to `read`, the newest first. It returns the time before which it needs no more entries.
    /// If the search ends at its deadline, this returns the time since which all entries were read.
    ///
    /// # Errors
    /// A file that the search needs can't be read.
    pub fn search(
        &self,
        search: Search<'_>,
        read: &mut dyn FnMut(Vec<T>) -> Timestamp,
    ) -> Result<Option<Timestamp>, StorageError> {
        let Search { resources, mut since, until, deadline } = search;
        let mut wanted = ResourceBits::EMPTY;
        resources.into_iter().flatten().for_each(|id| wanted.add(*id));
        let is_wanted =
            |file: &FileInfo| resources.and(file.resources.as_ref()).is_none_or(|own| own.overlaps(&wanted));
        let candidate = |(start, file): (&Timestamp, &FileInfo)| Candidate {
            start: *start,
            position: file.position,
            size: file.size,
            has_resources: is_wanted(file),
            index: Arc::clone(&file.index),
        };
        let files: Vec<Candidate> = self.files.lock().range(..=until).map(candidate).collect();
        let mut reached = Timestamp(u64::MAX);
        for file in files.iter().rev() {
            if reached < since {
                break;
            }
            if reached < until && Instant::now() >= deadline {
                return Ok(Some(reached));
            }
            if file.has_resources && !file.index.lock().excludes(file.size, since, until) {
                since = self.search_file(file, since, until, read)?;
            }
            reached = file.start + DISORDER;
        }
        Ok(None)
    }

    /// Returns a position shortly before the entries since a time. `None`: no file with positions is older.
    pub fn position_before(&self, time: Timestamp) -> Option<u64> {
        self.files.lock().range(..=time - DISORDER).rev().find_map(|(_, file)| file.position)
    }

    /// Passes the entries from a position on to `read`, each once and in the order of their positions, until it breaks. Damaged parts
    /// are left out, so that they don't stop a follower permanently. It sees them as gaps in the positions.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn read_from(
        &self,
        mut from: u64,
        read: &mut dyn FnMut(T) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let mut files: Vec<(u64, Timestamp)> =
            self.files.lock().iter().filter_map(|(start, file)| Some((file.position?, *start))).collect();
        files.sort_unstable();
        let first = files.partition_point(|(position, _)| *position <= from).saturating_sub(1);
        let decode = |block: &[u8]| unpack::<Vec<T>>(block).unwrap_or_default();
        for (position, start) in &files[first..] {
            let bytes = read_file(&self.path(*start, Some(*position)))?;
            let blocks = blocks(&bytes).unwrap_or_default();
            let is_passed =
                |block: &&[u8]| decode(block).last().and_then(T::position).is_some_and(|last| last < from);
            let passed = if *position < from { blocks.partition_point(is_passed) } else { 0 };
            for entry in blocks[passed..].iter().flat_map(|block| decode(block)) {
                // After a failed write, the next file repeats some entries.
                let Some(position) = entry.position().filter(|position| *position >= from) else { continue };
                from = position.saturating_add(1);
                if read(entry).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Passes the blocks of one file to `read`, and returns the time before which it needs no more entries.
    fn search_file(
        &self,
        file: &Candidate,
        mut since: Timestamp,
        until: Timestamp,
        read: &mut dyn FnMut(Vec<T>) -> Timestamp,
    ) -> Result<Timestamp, StorageError> {
        let path = self.path(file.start, file.position);
        let bytes = read_file(&path)?;
        let unreadable =
            |error: io::Error| StorageError::History { path: path.clone(), found: error.to_string() };
        let blocks = blocks(&bytes).map_err(unreadable)?;
        let mut spans = file.index.lock().spans.clone();
        let known = spans.len();
        spans.resize(blocks.len(), TimeSpan::EMPTY);
        let mut found = ResourceBits::EMPTY;
        for (position, (block, span)) in blocks.into_iter().zip(&mut spans).enumerate().rev() {
            if position < known && !span.overlaps(since, until) {
                continue;
            }
            let entries =
                if file.position.is_some() { unpack(block) } else { T::unpack_without_positions(block) };
            let entries: Vec<T> = entries.map_err(unreadable)?;
            for entry in &entries {
                found.add(entry.resource());
                span.add(entry.at());
            }
            if span.overlaps(since, until) {
                since = since.max(read(entries));
            }
        }
        // Only the first search of a file has decoded all of its blocks.
        if known == 0 {
            self.files.lock().entry(file.start).and_modify(|info| _ = info.resources.get_or_insert(found));
        }
        *file.index.lock() = BlockIndex { size: bytes.len() as u64, spans };
        Ok(since)
    }
}
