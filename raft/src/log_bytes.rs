//! Takes snapshots and purges the log by its bytes. openraft counts only entries, and one can be a large manifest.

use std::{collections::VecDeque, sync::Weak};

use tokio::sync::watch;

use crate::cluster::Inner;

/// Fewest bytes of commands between two snapshots. A start applies them again in a fraction of a second.
const SNAPSHOT_BYTES: usize = 2 << 20;
/// Bytes of commands that stay in the log, for backups and for nodes that return after a short absence.
const KEEP_BYTES: usize = 32 << 20;

/// A place in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    index: u64,
    /// Bytes of the commands that were applied up to here, since the start of this node.
    bytes: usize,
}

/// Counts applied commands, and publishes a mark after each [`SNAPSHOT_BYTES`].
#[derive(Debug, Default)]
pub(crate) struct Counter {
    bytes: usize,
    pub(crate) marks: watch::Sender<Mark>,
}

impl Counter {
    pub(crate) fn add(&mut self, index: u64, bytes: usize) {
        self.bytes += bytes;
        if self.bytes - self.marks.borrow().bytes >= SNAPSHOT_BYTES {
            self.marks.send_replace(Mark { index, bytes: self.bytes });
        }
    }
}

/// The marks at which snapshots were requested, oldest first.
#[derive(Debug, Default)]
struct Snapshots(VecDeque<Mark>);

impl Snapshots {
    /// Notes a snapshot if one is due. A large state gets fewer, so that they write at most twice as much as the log.
    fn add_if_due(&mut self, mark: Mark, state_size: usize) -> bool {
        let is_due = mark.bytes - self.0.back().map_or(0, |last| last.bytes) >= state_size / 2;
        self.0.extend(is_due.then_some(mark));
        is_due
    }

    /// Returns the last index that is followed by at least [`KEEP_BYTES`].
    fn take_purgeable(&mut self, now: Mark) -> Option<u64> {
        let old = self.0.partition_point(|mark| now.bytes - mark.bytes >= KEEP_BYTES);
        self.0.drain(..old).next_back().map(|mark| mark.index)
    }
}

pub(crate) async fn compact_by_bytes(inner: Weak<Inner>, mut marks: watch::Receiver<Mark>) {
    let mut snapshots = Snapshots::default();
    while marks.changed().await.is_ok() {
        let (mark, Some(inner)) = (*marks.borrow_and_update(), inner.upgrade()) else { return };
        if snapshots.add_if_due(mark, inner.room.state_size()) {
            // These fail only if Raft has ended. It never purges entries that no snapshot contains.
            let _ = inner.raft.trigger().snapshot().await;
            if let Some(index) = snapshots.take_purgeable(mark) {
                let _ = inner.raft.trigger().purge_log(index).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_gets_fewer_snapshots_and_the_log_keeps_32_mib() {
        for (state_mib, due, purged) in [(1, 20, Some(8)), (16, 5, Some(8)), (96, 0, None)] {
            let mut snapshots = Snapshots::default();
            let mut count = 0;
            let mut last = None;
            for mib in (2..=40).step_by(2) {
                let mark = Mark { index: mib as u64, bytes: mib << 20 };
                if snapshots.add_if_due(mark, state_mib << 20) {
                    count += 1;
                    last = snapshots.take_purgeable(mark).or(last);
                }
            }
            assert_eq!((count, last), (due, purged), "{state_mib} MiB");
        }
    }
}
