//! The two clocks of a node: the wall clock, which can be set at any time, and a steady clock.

use std::{
    sync::LazyLock,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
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

/// Returns the next start of a period. Regular tasks that wait for it run together, so an idle process wakes up less often.
#[must_use]
pub fn next_beat(period: Duration) -> Instant {
    let began = START.1;
    began + next_multiple(began.elapsed(), period)
}

fn next_multiple(time: Duration, period: Duration) -> Duration {
    time + period - Duration::from_nanos((time.as_nanos() % period.as_nanos().max(1)) as u64)
}

#[test]
fn the_next_beat_is_always_in_the_future() {
    let ms = Duration::from_millis;
    for (time, next) in [(0, 200), (1, 200), (199, 200), (200, 400), (1 << 40, (1 << 40) + 24)] {
        assert_eq!(next_multiple(ms(time), ms(200)), ms(next));
    }
}
