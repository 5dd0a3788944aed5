//! The memory by which the buffers of all transfers of a program can grow.
//!
//! Each buffer has a small size that needs no budget, so a transfer never waits for another one. Only a fast receiver or a long
//! round trip needs more. Such a buffer holds a [`BudgetShare`], and returns it when its receiver becomes slow.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::memory;

/// The budget of a program is one of this many parts of its memory.
const MEMORY_PARTS: u64 = 8;
/// But at most this many bytes, which is enough for 10 Gbit/s over 100 ms.
const SIZE_MAX: usize = 128 << 20;
/// A share grows to at most one of this many parts of what the others have left, so that later ones can also grow.
const SHARE_PARTS: usize = 8;

/// A number of bytes that buffers share. A cheap handle.
#[derive(Clone, Debug)]
pub struct BufferBudget(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    size: usize,
    used: AtomicUsize,
}

impl BufferBudget {
    /// Returns a separate budget with this size, in bytes.
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self(Arc::new(Counts { size, used: AtomicUsize::new(0) }))
    }

    /// Returns the budget that all layers of this program use.
    #[must_use]
    pub fn of_process() -> &'static Self {
        static BUDGET: LazyLock<BufferBudget> = LazyLock::new(|| {
            let part = usize::try_from(memory::total() / MEMORY_PARTS).unwrap_or(usize::MAX);
            BufferBudget::new(part.min(SIZE_MAX))
        });
        &BUDGET
    }

    /// Returns the bytes of all shares.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }

    /// Returns an empty share.
    #[must_use]
    pub fn share(&self) -> BudgetShare {
        BudgetShare { budget: self.clone(), bytes: 0 }
    }
}

/// The part of a budget that one buffer uses. Dropping it returns the bytes.
#[derive(Debug)]
pub struct BudgetShare {
    budget: BufferBudget,
    bytes: usize,
}

impl BudgetShare {
    /// Returns its size, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the size to which it can grow now, in bytes.
    #[must_use]
    pub fn affordable(&self) -> usize {
        let of_others = self.budget.used().saturating_sub(self.bytes);
        let left = self.budget.0.size.saturating_sub(of_others);
        self.bytes.max(left / SHARE_PARTS)
    }

    /// Shrinks it to `wanted`, or grows it as far as the budget allows. Returns the new size, in bytes.
    pub fn resize(&mut self, wanted: usize) -> usize {
        self.set(if wanted > self.bytes { wanted.min(self.affordable()) } else { wanted });
        self.bytes
    }

    /// Sets its size even if the budget does not allow it. This is for memory that was already promised to a sender.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.budget.0.used.fetch_add(bytes - before, Relaxed);
        } else if bytes < before {
            self.budget.0.used.fetch_sub(before - bytes, Relaxed);
        }
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[test]
fn shares_leave_room_for_later_ones_and_return_their_bytes() {
    let budget = BufferBudget::new(8000);
    let mut shares = Vec::from_iter((0..100).map(|_| budget.share()));
    let sizes = Vec::from_iter(shares.iter_mut().map(|share| share.resize(usize::MAX)));
    assert_eq!(sizes[..3], [1000, 875, 765]);
    assert!(budget.used() <= 8000);
    assert_eq!(shares[0].resize(usize::MAX), 1000);
    assert_eq!(shares[0].resize(10), 10);
    shares.truncate(1);
    assert_eq!(budget.used(), 10);
}
