//! The newest requests of this node, in memory. They are also the buffer for Postgres and the disk.

use std::{cmp::Reverse, collections::VecDeque};

use pangolin_api::FoundRequests;
use pangolin_core::{
    Timestamp,
    model::request_log::{LoggedRequest, RequestFilter},
};
use pangolin_storage::history::TimeSpan;

/// Most entries. They need 18 MiB without their texts.
const ENTRIES_MAX: usize = 65_536;
/// Most bytes in the texts of all entries. Usual entries have less than 100, and the longest 1,100.
const TEXT_MAX: usize = 15 << 20;
/// Number of positions in a chunk. A search reads or skips whole chunks.
const CHUNK: u64 = 512;

/// A ring of entries. Each has a position, which also grows across restarts.
#[derive(Debug)]
pub(super) struct RequestLog {
    entries: VecDeque<LoggedRequest>,
    /// The times of each chunk, beginning with that of the oldest entry. A chunk starts at a multiple of [`CHUNK`].
    spans: VecDeque<TimeSpan>,
    text_len: usize,
    /// Position of the first entry since the start.
    start: u64,
    /// Position of the oldest entry.
    first: u64,
    complete_since: Timestamp,
    /// Position of the first entry that Postgres lacks. None: the cluster is not connected to it.
    unstored: Option<u64>,
    /// Number of entries that were replaced before Postgres had them.
    not_stored: u64,
}

impl RequestLog {
    /// Creates the log of a run that begins at this time and position.
    pub(super) fn new(started: Timestamp, start: u64) -> Self {
        let entries = VecDeque::new();
        Self {
            entries,
            spans: VecDeque::new(),
            text_len: 0,
            start,
            first: start,
            complete_since: started,
            unstored: None,
            not_stored: 0,
        }
    }

    /// Returns the time since which it has all entries.
    pub(super) fn complete_since(&self) -> Timestamp {
        self.complete_since
    }

    /// Returns the position of the oldest entry.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the position of the next entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Returns the entries from a position on.
    pub(super) fn entries_from(&self, position: u64) -> impl Iterator<Item = &LoggedRequest> {
        let index = usize::try_from(position.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.entries.range(index.min(self.entries.len())..)
    }

    /// Adds an entry, and replaces the oldest ones if necessary.
    pub(super) fn add(&mut self, mut entry: LoggedRequest) {
        entry.position = self.end();
        self.text_len += entry.text_len();
        self.remove_while(|log, _| log.entries.len() >= ENTRIES_MAX || log.text_len > TEXT_MAX);
        if self.entries.is_empty() || self.end().is_multiple_of(CHUNK) {
            self.spans.push_back(TimeSpan::EMPTY);
        }
        if let Some(span) = self.spans.back_mut() {
            span.add(entry.at);
        }
        self.entries.push_back(entry);
    }

    /// Removes the entries that have expired, unless Postgres still needs them.
    pub(super) fn remove_before(&mut self, time: Timestamp) {
        self.remove_while(|log, oldest| {
            oldest.at < time && log.unstored.is_none_or(|unstored| unstored > log.first)
        });
    }

    fn remove_while(&mut self, condition: impl Fn(&Self, &LoggedRequest) -> bool) {
        while self.entries.front().is_some_and(|oldest| condition(self, oldest))
            && let Some(oldest) = self.entries.pop_front()
        {
            self.text_len -= oldest.text_len();
            self.complete_since = self.complete_since.max(Timestamp(oldest.at.0.saturating_add(1)));
            self.not_stored += u64::from(self.unstored.is_some_and(|unstored| unstored <= self.first));
            self.first += 1;
            if self.entries.is_empty() || self.first.is_multiple_of(CHUNK) {
                self.spans.pop_front();
            }
        }
    }

    /// Returns the newest `limit` entries that `matches` accepts, in any order. It only gets entries of the chunks that
    /// overlap the times of `filter`, so that the cost of a page does not depend on the size of the log.
    fn newest(
        &self,
        filter: &RequestFilter,
        limit: usize,
        mut matches: impl FnMut(&LoggedRequest) -> bool,
    ) -> Vec<&LoggedRequest> {
        let mut since = filter.since;
        let until = filter.before.map_or(Timestamp(u64::MAX), |(at, _)| at);
        let mut found: Vec<&LoggedRequest> = Vec::new();
        for (index, span) in self.spans.iter().enumerate().rev() {
            if !span.overlaps(since, until) {
                continue;
            }
            let chunk = self.first / CHUNK + index as u64;
            let positions = (chunk * CHUNK).max(self.first)..(chunk + 1) * CHUNK;
            let entries = self.entries_from(positions.start).zip(positions).map(|(entry, _)| entry);
            found.extend(entries.filter(|entry| matches(entry)));
            if found.len() > limit {
                let (_, omitted, _) = found.select_nth_unstable_by_key(limit, |entry| Reverse(entry.key()));
                since = since.max(omitted.at);
                found.truncate(limit);
            }
        }
        found
    }

    /// Returns a reply without entries, from which a follower continues with the next entry.
    pub(super) fn empty_reply(&self) -> FoundRequests {
        let complete_since = self.complete_since;
        let not_stored = self.not_stored;
        FoundRequests { next: self.end(), complete_since, not_stored, ..FoundRequests::default() }
    }

    /// Returns at most `limit` entries: the oldest from a position on, or the newest.
    pub(super) fn search(&self, filter: &RequestFilter, from: Option<u64>, limit: usize) -> FoundRequests {
        let mut found = self.empty_reply();
        let Some(from) = from else {
            let newest = self.newest(filter, limit, |entry| filter.matches(entry));
            found.entries = newest.into_iter().cloned().collect();
            return found;
        };
        // Other positions belong to an earlier run of this node.
        let from = if (self.start..=self.end()).contains(&from) { from } else { self.start };
        found.missed = self.first.saturating_sub(from);
        for (entry, position) in self.entries_from(from).zip(from.max(self.first)..) {
            if !filter.matches(entry) {
                continue;
            }
            if found.entries.len() == limit {
                (found.next, found.more) = (position, true);
                break;
            }
            found.entries.push(entry.clone());
        }
        found
    }

    /// Returns at most `limit` entries from a position on, and the position after them.
    pub(super) fn batch(&self, from: u64, limit: usize) -> (Vec<LoggedRequest>, u64) {
        let entries: Vec<_> = self.entries_from(from).take(limit).cloned().collect();
        let end = from.max(self.first) + entries.len() as u64;
        (entries, end)
    }

    /// Starts again for another database, or for none. A database gets all entries.
    pub(super) fn set_connected(&mut self, is_connected: bool) {
        self.unstored = is_connected.then_some(self.first);
    }

    /// Returns at most `limit` entries that Postgres lacks, and the position after them.
    pub(super) fn unstored(&self, limit: usize) -> (Vec<LoggedRequest>, u64) {
        self.batch(self.unstored.unwrap_or_else(|| self.end()), limit)
    }

    /// Records that Postgres has stored the result of [`Self::unstored`]: `count` entries before `end`.
    pub(super) fn set_stored(&mut self, count: u64, end: u64) {
        // Entries that were replaced during the write are not lost.
        self.not_stored = self.not_stored.saturating_sub(self.first.min(end).saturating_sub(end - count));
        self.unstored = Some(end);
    }

    pub(super) fn not_stored(&self) -> u64 {
        self.not_stored
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{ResourceId, model::request_log::Protocol, values::EdgeRequestId};

    use super::*;

    const STARTED: Timestamp = Timestamp(1000);

    fn entry(number: u64, path_len: usize) -> LoggedRequest {
        let id = EdgeRequestId(u128::from(number).to_be_bytes());
        let resource = Some(ResourceId(number % 2));
        let entry = LoggedRequest::new(id, resource, Protocol::Http, [192, 0, 2, 1].into());
        LoggedRequest { at: Timestamp(STARTED.0 + number / 20), path: "a".repeat(path_len).into(), ..entry }
    }

    fn numbers(found: &FoundRequests) -> Vec<u128> {
        let mut numbers: Vec<_> = found.entries.iter().map(|entry| u128::from_be_bytes(entry.id.0)).collect();
        numbers.sort_unstable();
        numbers
    }

    #[test]
    fn memory_is_bounded_at_20000_requests_a_second_while_postgres_is_away() {
        const COUNT: u64 = 10 * 20_000;
        for path_len in [20, 1100] {
            let mut log = RequestLog::new(STARTED, 1_000_000);
            log.set_connected(true);
            (0..COUNT).for_each(|number| log.add(entry(number, path_len)));
            let texts: usize = log.entries.iter().map(LoggedRequest::text_len).sum();
            let bytes = log.entries.capacity() * size_of::<LoggedRequest>() + texts;
            assert!(bytes <= 32 << 20 && texts == log.text_len, "{bytes}");
            let kept = log.entries.len() as u64;
            assert_eq!(kept, ENTRIES_MAX.min(TEXT_MAX / path_len) as u64);
            assert_eq!(log.not_stored(), COUNT - kept);
            assert_eq!(log.complete_since, Timestamp(entry(COUNT - kept - 1, 0).at.0 + 1));

            // Postgres returns. Three entries are replaced while it stores the first two.
            let (batch, end) = log.unstored(2);
            assert_eq!(batch[0].id, entry(COUNT - kept, 0).id);
            (COUNT..COUNT + 3).for_each(|number| log.add(entry(number, path_len)));
            log.set_stored(2, end);
            assert_eq!(log.not_stored(), COUNT - kept + 1);
            assert_eq!(log.search(&RequestFilter::default(), Some(0), 1).missed, COUNT - kept + 3);
        }
    }

    #[test]
    fn pages_and_followers_get_each_entry_once() {
        let mut log = RequestLog::new(STARTED, 1_000_000);
        [0, 1, 3, 2, 5, 4, 7].into_iter().for_each(|number| log.add(entry(number, 1)));
        let odd = RequestFilter { resources: Some([ResourceId(1)].into()), ..RequestFilter::default() };
        let newest = log.search(&odd, None, 2);
        assert_eq!(numbers(&newest), [5, 7]);
        let older = RequestFilter { before: Some(entry(5, 1).key()), ..odd.clone() };
        assert_eq!(numbers(&log.search(&older, None, 2)), [1, 3]);

        (8..14).for_each(|number| log.add(entry(number, 1)));
        let first = log.search(&odd, Some(newest.next), 2);
        let second = log.search(&odd, Some(first.next), 2);
        assert_eq!((numbers(&first), first.more), (vec![9, 11], true));
        assert_eq!((numbers(&second), second.more), (vec![13], false));
        assert_eq!(numbers(&log.search(&odd, Some(u64::MAX), 1)), [1], "the position of an earlier run");
    }

    #[test]
    fn all_pages_together_read_each_entry_a_few_times() {
        let mut log = RequestLog::new(STARTED, 1_000_000);
        // Some entries are replaced, and the clock is set back once.
        (0..60_000).chain(30_000..40_000).zip(0..).for_each(|(number, id)| {
            log.add(LoggedRequest { id: entry(id, 1).id, ..entry(number, 1) });
        });
        let mut expected: Vec<_> = log.entries.iter().map(LoggedRequest::key).collect();
        expected.sort_unstable_by_key(|key| Reverse(*key));
        let mut found = Vec::new();
        let mut read = 0;
        for _ in 0..ENTRIES_MAX.div_ceil(1000) {
            let filter = RequestFilter { before: found.last().copied(), ..RequestFilter::default() };
            let mut page = log.newest(&filter, 1000, |entry| {
                read += 1;
                filter.matches(entry)
            });
            page.sort_unstable_by_key(|entry| Reverse(entry.key()));
            found.extend(page.into_iter().map(LoggedRequest::key));
        }
        assert!(found == expected);
        assert!(read < 5 * ENTRIES_MAX, "{read} entries were read");
    }

    #[test]
    fn a_log_that_was_empty_finds_its_new_entries() {
        let mut log = RequestLog::new(STARTED, 1_000_000);
        (0..700).for_each(|number| log.add(entry(number, 1)));
        log.remove_before(Timestamp(u64::MAX));
        assert!(log.spans.is_empty());
        (700..2000).for_each(|number| log.add(entry(number, 1)));
        assert!(numbers(&log.search(&RequestFilter::default(), None, 5000)).into_iter().eq(700..2000));
    }
}
