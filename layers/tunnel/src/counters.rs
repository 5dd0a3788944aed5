//! Counters of all in-process stacks and gateways of this program.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(crate) static RETRANSMISSIONS: AtomicU64 = AtomicU64::new(0);
pub(crate) static TIMEOUTS: AtomicU64 = AtomicU64::new(0);
pub(crate) static DROPPED_QUERIES: AtomicU64 = AtomicU64::new(0);

/// Events since the start of this program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StackCounters {
    /// TCP segments that were sent again.
    pub retransmissions: u64,
    /// TCP connections that have failed because the other side did not respond.
    pub timeouts: u64,
    /// DNS queries of devices above their limit.
    pub dropped_queries: u64,
}

impl StackCounters {
    /// Returns the current values.
    #[must_use]
    pub fn read() -> Self {
        Self {
            retransmissions: RETRANSMISSIONS.load(Relaxed),
            timeouts: TIMEOUTS.load(Relaxed),
            dropped_queries: DROPPED_QUERIES.load(Relaxed),
        }
    }
}
