//! The positions that each run of the node has used in its request log.
//!
//! Positions are consecutive within a run, and jump at each start. With this list, a follower can distinguish such a jump from
//! requests that were deleted or lost.

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use pangolin_core::Timestamp;
use pangolin_host::{AtomicFile, Durability, read_optional_file};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{StorageError, state_dir::create};

/// Most earlier runs in the list. For a position before them, it is unknown whether requests are missing.
const EARLIER_MAX: usize = 256;
/// More positions than a run uses: 20,000 requests a second for more than a year.
const RUN_LENGTH_MAX: u64 = 1 << 40;

/// The positions of one run. It is stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    start: u64,
    /// The position after its last request. `None`: it is running, or has crashed.
    end: Option<u64>,
}

/// The list, with its file.
#[derive(Debug)]
pub struct Runs {
    dir: PathBuf,
    /// The oldest first. The last one is the current run.
    all: Vec<Run>,
    start: u64,
    /// What the file says about the current run.
    saved: Mutex<Option<Run>>,
}

fn path(dir: &Path) -> PathBuf {
    dir.join("runs.json")
}

impl Runs {
    /// Reads the earlier runs, and begins one at this time.
    #[must_use]
    pub fn open(dir: PathBuf, started: Timestamp) -> Self {
        let effect = "followers of the request log report that requests might be missing";
        let mut all: Vec<Run> =
            read_optional_file(&path(&dir), effect, |text| serde_json::from_str(text)).unwrap_or_default();
        all.drain(..all.len().saturating_sub(EARLIER_MAX));
        // A node logs less than one request each microsecond, so no run has reached this position, unless the clock was set back.
        let by_clock = started.0.saturating_mul(1000);
        let used = all.last().map_or(0, |last| last.end.unwrap_or(last.start));
        let start = if by_clock > used { by_clock } else { used.saturating_add(RUN_LENGTH_MAX) };
        all.push(Run { start, end: None });
        Self { dir, all, start, saved: Mutex::default() }
    }

    /// Returns the first position of the current run.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// Stores the current run, unless the file has it. `end` is known when the node stops. Blocks.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn save(&self, end: Option<u64>) -> Result<(), StorageError> {
        let mut saved = self.saved.lock();
        let current = Run { start: self.start, end: end.or_else(|| saved.and_then(|run| run.end)) };
        if *saved == Some(current) {
            return Ok(());
        }
        create(&self.dir)?;
        let all = [&self.all[..self.all.len() - 1], &[current]].concat();
        let path = &path(&self.dir);
        let temporary = &path.with_extension("new");
        AtomicFile { path, temporary, mode: 0o600, durability: Durability::Either }
            .write(&serde_json::to_vec(&all).unwrap_or_default())
            .map_err(|error| StorageError::io("write", path, &error))?;
        *saved = Some(current);
        Ok(())
    }

    /// Returns how many requests had these positions. An unknown number counts as 1. Position 0 is the beginning of the log.
    pub fn count(&self, positions: Range<u64>) -> u64 {
        if positions.is_empty() {
            return 0;
        }
        let is_before_all = self.all.first().is_some_and(|first| (1..first.start).contains(&positions.start));
        let mut count = u64::from(is_before_all);
        for (index, run) in self.all.iter().enumerate() {
            let next = self.all.get(index + 1).map_or(u64::MAX, |next| next.start);
            let from = positions.start.max(run.start);
            count = count.saturating_add(match run.end {
                Some(end) => positions.end.min(end).saturating_sub(from),
                None if positions.end < next => positions.end.saturating_sub(from),
                None => u64::from(from < next),
            });
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_used_positions_and_crashes_count() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = |started| Runs::open(dir.path().into(), Timestamp(started));
        open(1).save(Some(1010)).expect("stopped");
        open(2).save(None).expect("crashed");
        let runs = open(3);
        for (positions, expected) in [
            (1010..2000, 0),
            (1004..2003, 9),
            (2005..3000, 1),
            (3000..3007, 7),
            (0..1000, 0),
            (500..1000, 1),
            (500..500, 0),
        ] {
            assert_eq!(runs.count(positions.clone()), expected, "{positions:?}");
        }
    }

    #[test]
    fn positions_grow_even_if_the_clock_was_set_back() {
        let dir = tempfile::tempdir().expect("a directory");
        Runs::open(dir.path().into(), Timestamp(9)).save(None).expect("crashed");
        assert_eq!(Runs::open(dir.path().into(), Timestamp(5)).start(), 9000 + RUN_LENGTH_MAX);
    }
}
