//! Returns the requests from a position on. A follower that is behind the memory, as after a restart, first gets those on the disk.

use std::{
    ops::{ControlFlow, Range},
    time::Instant,
};

use pangolin_api::FoundRequests;
use pangolin_core::model::request_log::{LoggedRequest, RequestFilter};
use pangolin_storage::StorageError;

use super::{Shared, disk::Disk};

impl Shared {
    /// Returns the oldest `limit` requests from a position on. With position 0, the time in the filter selects the start. Blocks.
    pub(super) fn requests_from(
        &self,
        filter: &RequestFilter,
        mut from: u64,
        limit: usize,
        deadline: Instant,
    ) -> Result<FoundRequests, StorageError> {
        if from == 0 {
            from = self.disk.requests.position_before(filter.since).unwrap_or_default();
        }
        let log = self.log.blocking_lock();
        let first = log.first();
        if from >= first {
            return Ok(log.search(filter, Some(from), limit));
        }
        if filter.since >= log.complete_since() {
            return Ok(log.search(filter, Some(first), limit));
        }
        let reply = log.empty_reply();
        drop(log);
        let FoundRequests { entries, next, missed, .. } =
            read_stored(&self.disk, filter, from..first, limit, deadline)?;
        Ok(FoundRequests { entries, next, missed, more: true, ..reply })
    }
}

/// Reads the oldest `limit` requests with these positions from the disk, and counts those before them that it lacks.
fn read_stored(
    disk: &Disk,
    filter: &RequestFilter,
    positions: Range<u64>,
    limit: usize,
    deadline: Instant,
) -> Result<FoundRequests, StorageError> {
    let mut found = FoundRequests { next: positions.start, ..FoundRequests::default() };
    let mut is_interrupted = false;
    let _ = disk.requests.read_from(positions.start, &mut |entry: LoggedRequest| {
        if entry.position >= positions.end {
            return ControlFlow::Break(());
        }
        found.missed += disk.runs.count(found.next..entry.position);
        found.next = entry.position + 1;
        if filter.matches(&entry) {
            found.entries.push(entry);
        }
        is_interrupted = found.entries.len() >= limit || Instant::now() >= deadline;
        if is_interrupted { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if !is_interrupted {
        found.missed += disk.runs.count(found.next..positions.end);
        found.next = positions.end;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use pangolin_core::{Timestamp, model::request_log::Protocol, values::EdgeRequestId};
    use pangolin_test_support::HANG_LIMIT;

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// Stores the requests of one run, and returns their positions. Their times are out of order, and cross an hour.
    fn run(dir: &tempfile::TempDir, started: u64, count: u64, has_crashed: bool) -> Range<u64> {
        let disk = Disk::new(dir.path().into(), Timestamp(started));
        let positions = disk.runs.start()..disk.runs.start() + count;
        let entry = |position: u64| LoggedRequest {
            position,
            at: Timestamp(started + HOUR - 50 + ((position - positions.start) ^ 3)),
            ..LoggedRequest::new(EdgeRequestId([0; 16]), None, Protocol::Http, [192, 0, 2, 1].into())
        };
        for batch in positions.clone().map(entry).collect::<Vec<_>>().chunks(7) {
            disk.requests.append(batch.to_vec(), u64::MAX).expect("written");
        }
        disk.runs.save((!has_crashed).then_some(positions.end)).expect("saved");
        positions
    }

    /// Follows the files in pages. Returns the positions of the requests, and the number of missed ones.
    fn follow(disk: &Disk, mut from: u64, deadline: Instant) -> (Vec<u64>, u64) {
        let mut positions = Vec::new();
        let mut missed = 0;
        while from < disk.runs.start() {
            let found = read_stored(disk, &RequestFilter::default(), from..disk.runs.start(), 9, deadline)
                .expect("read");
            positions.extend(found.entries.iter().map(|entry| entry.position));
            missed += found.missed;
            from = found.next;
        }
        (positions, missed)
    }

    #[test]
    fn a_follower_gets_each_request_of_earlier_runs_once() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = run(&dir, 10 * HOUR, 100, false);
        // The clock was set back.
        let second = run(&dir, 5 * HOUR, 100, false);
        let disk = Disk::new(dir.path().into(), Timestamp(20 * HOUR));
        let all: Vec<u64> = first.chain(second).collect();
        for (index, from) in all.iter().enumerate().step_by(11) {
            assert_eq!(follow(&disk, *from, Instant::now() + HANG_LIMIT), (all[index..].to_vec(), 0));
        }
        assert_eq!(follow(&disk, all[0], Instant::now()), (all, 0), "each query makes progress");
    }

    #[test]
    fn deleted_requests_and_a_crash_are_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = run(&dir, 10 * HOUR, 100, false);
        let second = run(&dir, 500 * HOUR, 10, true);
        let disk = Disk::new(dir.path().into(), Timestamp(501 * HOUR));
        disk.requests.prune(Timestamp(501 * HOUR), u64::MAX).expect("expired");
        let deadline = Instant::now() + HANG_LIMIT;
        assert_eq!(follow(&disk, first.start + 40, deadline), (second.clone().collect(), 60 + 1));
        assert_eq!(follow(&disk, second.end, deadline), (Vec::new(), 1));
    }
}
