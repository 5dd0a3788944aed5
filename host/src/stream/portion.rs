//! Sizes a buffer by the speed of its receiver.

use std::time::Instant;

use super::{BudgetShare, BufferBudget, Pace};

/// The size for a slow receiver, in bytes. It needs no budget.
const SLOW_PORTION: usize = 8 << 10;
/// A portion is one of this many parts of [`Pace::recent`], so the receiver needs about 30 ms for it.
const PARTS: usize = 8;

/// The number of bytes that can wait for a receiver in one buffer.
#[derive(Debug)]
pub struct Portion {
    pace: Pace,
    max: usize,
    share: BudgetShare,
}

impl Portion {
    /// Returns the portion of a new receiver. It grows up to `max` bytes.
    #[must_use]
    pub fn new(max: usize, budget: &BufferBudget, now: Instant) -> Self {
        Self { pace: Pace::new(now), max: max.max(SLOW_PORTION), share: budget.share() }
    }

    /// Records that bytes were passed on to the receiver.
    pub fn record(&mut self, bytes: usize) {
        self.pace.record(bytes);
    }

    /// Returns the current size, in bytes.
    pub fn size(&mut self, now: Instant) -> usize {
        // With few different sizes, the budget seldom changes, and allocations can be used again.
        let wanted = 1_usize << (self.pace.recent(now) / PARTS).max(SLOW_PORTION).ilog2();
        SLOW_PORTION + self.share.resize(wanted.min(self.max) - SLOW_PORTION)
    }

    /// Returns the growth to the budget, until the next call of [`Self::size`].
    pub fn release(&mut self) {
        self.share.set(0);
    }
}

#[test]
fn a_portion_follows_its_receiver_within_the_budget() {
    let start = Instant::now();
    let budget = BufferBudget::new(8 << 20);
    let mut portion = Portion::new(256 << 10, &budget, start);
    assert_eq!(portion.size(start), SLOW_PORTION);
    portion.record(100 << 20);
    assert_eq!(portion.size(start), 256 << 10);
    portion.release();
    let mut other = budget.share();
    other.set(8 << 20);
    assert_eq!(portion.size(start), SLOW_PORTION);

    drop(other);
    let after = |seconds| start + std::time::Duration::from_secs(seconds);
    assert_eq!(portion.size(after(1)), 256 << 10);
    portion.record(256 << 10);
    assert_eq!(portion.size(after(9)), SLOW_PORTION);
    assert_eq!(budget.used(), 0);
}
