//! Sizes the buffer for the responses of a connection: the bytes that its client has not acknowledged.

use std::time::Instant;

use pangolin_host::stream::{BudgetShare, BufferBudget, Pace};

/// The size for a slow client, in bytes. It needs no budget.
pub(super) const SEND_WINDOW_MIN: usize = 32 << 10;
/// The largest one: enough for 160 Mbit/s over 100 ms.
const SEND_WINDOW_MAX: usize = 2 << 20;
/// The size in congestion windows. In slow start, the next round trip needs twice as much as this one.
const CONGESTION_WINDOWS: usize = 4;
/// The congestion window stays large when a client pauses. So the size is also at most this many times [`Pace::recent`].
const RECENT_FACTOR: usize = 8;

/// The send window of a connection.
pub(super) struct SendWindow {
    pace: Pace,
    /// The part above [`SEND_WINDOW_MIN`].
    share: BudgetShare,
}

impl SendWindow {
    pub(super) fn new(budget: &BufferBudget) -> Self {
        Self { pace: Pace::new(Instant::now()), share: budget.share() }
    }

    /// Records bytes that are sent next, and changes the window if the speed has changed.
    pub(super) fn update(&mut self, quic: &quinn::Connection, bytes: usize) {
        self.pace.record(bytes);
        let mut wanted = self.pace.recent(Instant::now()).saturating_mul(RECENT_FACTOR).min(SEND_WINDOW_MAX);
        if wanted > SEND_WINDOW_MIN {
            let congestion = usize::try_from(quic.stats().path.cwnd).unwrap_or(usize::MAX);
            wanted = wanted.min(congestion.saturating_mul(CONGESTION_WINDOWS));
        }
        let before = self.share.bytes();
        // With few different sizes, it seldom changes.
        let growth = self.share.resize((1_usize << wanted.max(SEND_WINDOW_MIN).ilog2()) - SEND_WINDOW_MIN);
        if growth != before {
            quic.set_send_window((SEND_WINDOW_MIN + growth) as u64);
        }
    }
}
