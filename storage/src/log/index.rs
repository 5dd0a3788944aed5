//! The state of the log and the positions of its entries, derived from its records.

use std::collections::VecDeque;

use super::{Entry, LogId, LogState, format::Record};

/// Position of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Term of the entry.
    pub(super) term: u64,
    /// Offset of its record from the start of the log.
    pub(super) at: u64,
    /// Length of the record in bytes.
    pub(super) len: usize,
}

/// State and entry positions of a log. Updated with each record, when the log is opened or written.
#[derive(Debug, Default)]
pub(super) struct Index {
    state: LogState,
    /// Index of the first entry in `positions`.
    first: u64,
    /// Entries before this index were in files that are deleted.
    deleted_end: u64,
    positions: VecDeque<Position>,
}

impl Index {
    pub(super) fn state(&self) -> LogState {
        self.state
    }

    /// Starts with the first record of the oldest file. Earlier entries were in files that are deleted.
    pub(super) fn begin(state: LogState) -> Self {
        Self { state, first: state.next_index(), deleted_end: state.next_index(), positions: VecDeque::new() }
    }

    /// Adds a record at this position. Returns an error without any change if it does not match the previous records.
    pub(super) fn apply(&mut self, record: &Record, at: u64, len: usize) -> Result<(), String> {
        match record {
            Record::Opened { state, .. } if *state == self.state => Ok(()),
            Record::Opened { state, .. } => {
                Err(format!("a file starts with the log state {state:?}, but the state is {:?}", self.state))
            }
            Record::Append(entry) => self.append(entry, at, len),
            Record::Truncate(keep) => {
                self.truncate(*keep);
                Ok(())
            }
            Record::Purge(id) => {
                self.purge(*id);
                Ok(())
            }
            Record::Vote(vote) => {
                self.state.vote = Some(*vote);
                Ok(())
            }
            Record::Committed(id) => {
                self.state.committed = Some(*id);
                Ok(())
            }
        }
    }

    fn append(&mut self, entry: &Entry, at: u64, len: usize) -> Result<(), String> {
        let id = entry.id;
        // If the log is empty, the first entry can have any index.
        if let Some(last) = self.state.last {
            if id.index != last.index + 1 {
                return Err(format!("found entry {id} instead of entry {}", last.index + 1));
            }
            if id.term < last.term {
                return Err(format!("entry {id} follows an entry of term {}", last.term));
            }
        }
        if self.positions.is_empty() {
            self.first = id.index;
        }
        self.positions.push_back(Position { term: id.term, at, len });
        self.state.last = Some(id);
        Ok(())
    }

    fn truncate(&mut self, keep: Option<LogId>) {
        let next = keep.map_or(0, |id| id.index + 1).max(self.state.first_index());
        let kept = usize::try_from(next.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.positions.truncate(kept);
        if self.positions.is_empty() {
            self.first = self.first.min(next);
        }
        self.deleted_end = self.deleted_end.min(next);
        self.state.last = if next == self.state.first_index() { self.state.purged } else { keep };
    }

    fn purge(&mut self, id: LogId) {
        if self.state.purged.is_none_or(|purged| purged.index < id.index) {
            self.state.purged = Some(id);
        }
        while self.first < self.state.first_index() && self.positions.pop_front().is_some() {
            self.first += 1;
        }
        if self.state.next_index() <= id.index {
            self.state.last = Some(id);
        }
        if self.positions.is_empty() {
            self.first = self.state.next_index();
        }
    }

    /// Returns the ID of an existing entry, or of the last purged one.
    pub(super) fn id(&self, index: u64) -> Option<LogId> {
        match self.position(index) {
            Some(position) => Some(LogId { term: position.term, index }),
            None => self.state.purged.filter(|id| id.index == index),
        }
    }

    /// Returns the position of an entry.
    pub(super) fn position(&self, index: u64) -> Option<Position> {
        let nth = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.positions.get(nth).copied()
    }

    /// Returns the position of the oldest entry.
    pub(super) fn oldest(&self) -> Option<Position> {
        self.positions.front().copied()
    }

    /// Checks that the records together are a consistent log. Each of them is valid on its own.
    pub(super) fn check(&self) -> Result<(), String> {
        let LogState { vote, committed, last, .. } = self.state;
        let first = self.state.first_index();
        if self.deleted_end > first {
            return Err(format!(
                "the log has a gap: entries {first} to {} are missing",
                self.deleted_end - 1
            ));
        }
        if let (Some(committed), Some(last)) = (committed, last)
            && committed.index > last.index
        {
            return Err(format!("the log ends at {last}, but {committed} was committed"));
        }
        let voted = vote.map_or(0, |vote| vote.term);
        match last {
            Some(last) if last.term > voted => {
                Err(format!("the log ends at {last}, but the last vote is of term {voted}"))
            }
            _ => Ok(()),
        }
    }
}
