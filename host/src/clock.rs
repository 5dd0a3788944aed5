//! The two clocks of a node: the wall clock, which can be set at any time, and a steady clock.

use std::{
    sync::LazyLock,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use pangolin_core::Timestamp;

static START: LazyLock<(Timestamp, Instant)> = LazyLock::new(|| (now(), Instant::now()));

/// The current time of the wall clock.
#[must_use]
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The current time of the steady clock. It starts with the time of the wall clock, and is never set. Used for
/// durations and observations.
#[must_use]
pub fn steady() -> Timestamp {
    let (start, began) = *START;
    start + began.elapsed()
}
