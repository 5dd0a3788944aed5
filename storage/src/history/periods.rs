//! Stores one value for each period of time in sled, within limits of age and size.

use std::{collections::BTreeMap, ops::Range, path::PathBuf, time::Duration};

use pangolin_core::Timestamp;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};

use super::{pack, unpack};
use crate::{DiskSpace, Journal, StorageError};

/// A key consists of the table and this number of bits for the time.
const TIME_BITS: u32 = 44;
/// Values are stored in parts. sled writes larger pages to separate files, and can fail to delete the replaced ones.
const PART_BYTES: usize = 2048;
/// The number of a record consists of the key and this number of bits for the part.
const PART_BITS: u32 = 16;

/// A kind of value. The numbers are stored. Another format needs another number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Usage by minute.
    Minutes = 1,
    /// Usage by hour.
    Hours = 2,
    /// When applications were up and down.
    Uptime = 3,
}

impl Table {
    /// Returns how long values are kept.
    #[must_use]
    pub const fn age_max(self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Minutes) { 62 * 60 } else { 35 * 86_400 })
    }

    /// Returns the most compressed bytes of all values. sled can need five times as much.
    const fn bytes_max(self) -> usize {
        if matches!(self, Self::Hours) { 12 << 20 } else { 4 << 20 }
    }

    fn keys(self, from: Timestamp) -> Range<u64> {
        let end = (self as u64 + 1) << TIME_BITS;
        ((self as u64) << TIME_BITS).saturating_add(from.0).min(end - 1)..end
    }
}

/// An open store.
#[derive(Debug)]
pub struct Periods {
    dir: PathBuf,
    records: Journal,
    /// The length of each value.
    sizes: Mutex<BTreeMap<u64, usize>>,
}

impl Periods {
    /// Opens or creates a store. A damaged one is replaced, like the journal.
    ///
    /// # Errors
    /// The directory is locked, or can't be read or created.
    pub fn open(dir: PathBuf) -> Result<Self, StorageError> {
        let records = Journal::open_numbered(dir.clone())?;
        let mut sizes = BTreeMap::new();
        let mut last = None;
        while let Some(record) = records.range(last, 1)?.pop().filter(|record| Some(record.serial) > last) {
            *sizes.entry(record.serial >> PART_BITS).or_default() += record.body.len();
            last = Some(record.serial);
        }
        Ok(Self { dir, records, sizes: sizes.into() })
    }

    /// Adds or replaces the value for a time. It is durable after [`Self::flush`].
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub fn put<T: Serialize>(&self, table: Table, at: Timestamp, value: &T) -> Result<(), StorageError> {
        let failed = |error| StorageError::io("write", &self.dir, &error);
        // The last space is for the log of the cluster.
        if DiskSpace::of(&self.dir).is_ok_and(|space| space.is_full()) {
            return Err(failed(std::io::ErrorKind::StorageFull.into()));
        }
        let key = table.keys(at).start;
        let body = pack(value).map_err(failed)?;
        let mut sizes = self.sizes.lock();
        self.replace(key, sizes.get(&key).copied().unwrap_or_default(), &body)?;
        sizes.insert(key, body.len());
        Ok(())
    }

    /// Replaces a value that has `former` bytes.
    fn replace(&self, key: u64, former: usize, body: &[u8]) -> Result<(), StorageError> {
        let parts = body.chunks(PART_BYTES).map(Some).chain(std::iter::repeat(None));
        self.records.set((key << PART_BITS..).zip(parts).take(former.max(body.len()).div_ceil(PART_BYTES)))
    }

    /// Deletes the oldest values above the limits, and makes all changes durable.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn flush(&self, now: Timestamp) -> Result<(), StorageError> {
        for table in [Table::Minutes, Table::Hours, Table::Uptime] {
            let mut sizes = self.sizes.lock();
            let all = table.keys(Timestamp(0));
            let mut total: usize = sizes.range(all.clone()).map(|(_, size)| size).sum();
            while let Some((&key, &size)) = sizes.range(all.clone()).next()
                && (total > table.bytes_max() || key < table.keys(now - table.age_max()).start)
            {
                self.replace(key, size, &[])?;
                sizes.remove(&key);
                total -= size;
            }
        }
        self.records.flush()
    }

    /// Returns the times of all values, oldest first.
    #[must_use]
    pub fn times(&self, table: Table) -> Vec<Timestamp> {
        let all = table.keys(Timestamp(0));
        self.sizes.lock().range(all.clone()).map(|(key, _)| Timestamp(key - all.start)).collect()
    }

    /// Returns the value for a time, if there is one.
    ///
    /// # Errors
    /// The value can't be read.
    pub fn get<T: DeserializeOwned>(&self, table: Table, at: Timestamp) -> Result<Option<T>, StorageError> {
        let key = table.keys(at).start;
        let sizes = self.sizes.lock();
        let Some(size) = sizes.get(&key) else { return Ok(None) };
        let parts = self.records.range(Some((key << PART_BITS) - 1), size.div_ceil(PART_BYTES))?;
        drop(sizes);
        let value = unpack(&parts.into_iter().flat_map(|part| part.body).collect::<Vec<u8>>());
        value.map(Some).map_err(|error| StorageError::History {
            path: self.dir.clone(),
            found: format!("the record of {at} is invalid ({error})"),
        })
    }
}
