//! The times that a group of entries covers, so that a search can skip the group.

use pangolin_core::Timestamp;

/// The times of the oldest and of the newest entry. Entries are not sorted exactly, and the clock can be set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSpan {
    oldest: Timestamp,
    newest: Timestamp,
}

impl TimeSpan {
    /// The span of no entries.
    pub const EMPTY: Self = Self { oldest: Timestamp(u64::MAX), newest: Timestamp(0) };

    /// Extends the span to an entry.
    pub fn add(&mut self, at: Timestamp) {
        self.oldest = self.oldest.min(at);
        self.newest = self.newest.max(at);
    }

    /// Returns whether an entry might have a time from `since` to `until`, including both.
    #[must_use]
    pub fn overlaps(&self, since: Timestamp, until: Timestamp) -> bool {
        self.newest >= since && self.oldest <= until
    }
}
