//! Buffers that grow with the speed of their connection, within a budget that all connections share.

use std::ops::Range;

use bytes::{Buf as _, BytesMut};
use pangolin_host::stream::{BudgetShare, BufferBudget};

/// A buffer can hold this many bytes without the budget. Only that of a slow reader holds fewer.
pub(super) const LIMIT_MIN: usize = 128 << 10;
/// Enough for 200 Mbit/s at a round trip of 80 ms, while lost segments are repeated.
pub(super) const LIMIT_MAX: usize = 8 << 20;
/// A buffer shrinks if at most a quarter of it was needed. It keeps twice the needed size, so a small change of speed
/// does not resize it again.
const SHRINK_DIVISOR: usize = 4;
const SHRINK_HEADROOM: usize = 2;

/// A part of a stream. It allocates memory only for its content.
pub(super) struct Buffer {
    bytes: BytesMut,
    /// The offset of the first byte in the stream.
    start: u64,
    /// The number of bytes that it can hold.
    limit: usize,
    /// The part of `limit` above [`LIMIT_MIN`].
    share: BudgetShare,
    /// The highest limit that was requested since the last call of `shrink`.
    needed: usize,
}

impl Buffer {
    pub(super) fn new(budget: &BufferBudget) -> Self {
        Self { bytes: BytesMut::new(), start: 0, limit: LIMIT_MIN, share: budget.share(), needed: 0 }
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// Returns the offset up to which it can hold data.
    pub(super) fn end_max(&self) -> u64 {
        self.start + self.limit as u64
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn get(&self, range: Range<u64>) -> &[u8] {
        &self.bytes[(range.start - self.start) as usize..(range.end - self.start) as usize]
    }

    /// Stores data at an offset, which can leave a gap.
    pub(super) fn put(&mut self, offset: u64, data: &[u8]) {
        let at = (offset - self.start) as usize;
        // `BytesMut` would double its allocation, and never return to a smaller one.
        if self.limit < LIMIT_MIN && at + data.len() > self.bytes.capacity() {
            let mut bytes = BytesMut::with_capacity(self.limit);
            bytes.extend_from_slice(&self.bytes);
            self.bytes = bytes;
        }
        self.bytes.resize(self.bytes.len().max(at), 0);
        let (inside, beyond) = data.split_at(data.len().min(self.bytes.len() - at));
        self.bytes[at..at + inside.len()].copy_from_slice(inside);
        self.bytes.extend_from_slice(beyond);
    }

    /// Removes the data before an offset.
    pub(super) fn remove_before(&mut self, offset: u64) {
        self.bytes.advance((offset - self.start) as usize);
        self.start = offset;
    }

    /// Raises the limit, as far as [`LIMIT_MAX`] and the budget allow.
    pub(super) fn grow_to(&mut self, limit: usize) {
        self.needed = self.needed.max(limit.min(LIMIT_MAX));
        self.set_limit(self.needed.max(self.limit).max(LIMIT_MIN));
    }

    /// Lowers the limit by bytes that were just removed, so that the end of the window does not move back.
    pub(super) fn withhold(&mut self, bytes: usize) {
        let before = self.limit;
        self.needed = 0;
        self.set_limit(before - bytes);
        if self.limit.ilog2() < before.ilog2() {
            self.release_allocation();
        }
    }

    fn set_limit(&mut self, wanted: usize) {
        self.limit = wanted.min(LIMIT_MIN) + self.share.resize(wanted.saturating_sub(LIMIT_MIN));
    }

    /// Replaces the allocation with one that is only as large as the content.
    fn release_allocation(&mut self) {
        self.bytes = BytesMut::from(&self.bytes[..]);
    }

    /// Frees memory and lowers the limit, if much less was needed since the last call. Returns whether the limit has
    /// changed.
    pub(super) fn shrink(&mut self) -> bool {
        let needed = std::mem::take(&mut self.needed).max(self.bytes.len());
        if needed > self.limit / SHRINK_DIVISOR {
            return false;
        }
        let before = self.limit;
        self.set_limit(before.min(LIMIT_MIN.max(SHRINK_HEADROOM * needed)));
        self.release_allocation();
        self.limit < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_share_the_budget_and_return_it() {
        let budget = BufferBudget::new(64 << 20);
        let mut buffers: Vec<Buffer> = (0..40).map(|_| Buffer::new(&budget)).collect();
        buffers.iter_mut().for_each(|buffer| buffer.grow_to(usize::MAX));
        assert!(buffers[0].limit == LIMIT_MAX && buffers[39].limit > LIMIT_MIN);

        buffers[0].put(0, b"unread");
        for has_shrunk in [false, true] {
            buffers[0].grow_to(100);
            assert_eq!(buffers[0].shrink(), has_shrunk);
        }
        assert_eq!((buffers[0].get(0..6), buffers[0].limit), (&b"unread"[..], LIMIT_MIN));
        drop(buffers);
        assert_eq!(budget.used(), 0);
    }
}
