//! Extends time limits for a line with a long round trip. Pure: the caller passes the time.
//!
//! The queue of a full uplink can delay each packet by seconds. Fixed limits would take such a line for a dead one, while limits that
//! are always long would delay each failover. So a limit is short, and grows with the measured round trip.

use std::time::{Duration, Instant};

/// The fixed limits allow for a round trip of this length.
pub const USUAL_ROUND_TRIP: Duration = Duration::from_millis(400);
/// Limits grow no further. WireGuard gives up a handshake after this time.
pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(5);
/// A queue grows and shrinks within seconds, so the longest round trip of this time counts.
const MEMORY: Duration = Duration::from_secs(10);

/// Returns a time limit that allows for a round trip, and for the repetition of a lost packet.
#[must_use]
pub fn extend(limit: Duration, round_trip: Duration) -> Duration {
    limit + 2 * round_trip.min(ROUND_TRIP_MAX)
}

/// The round trip of one tunnel, while it is longer than usual.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlowLine(Option<Measurement>);

#[derive(Clone, Copy, Debug)]
struct Measurement {
    round_trip: Duration,
    at: Instant,
}

impl SlowLine {
    /// Records a round trip. A usual one shows that the queue is empty again.
    pub(crate) fn record(&mut self, round_trip: Duration, now: Instant) {
        if round_trip <= USUAL_ROUND_TRIP {
            self.0 = None;
        } else if round_trip >= self.round_trip() || self.is_outdated(now) {
            self.0 = Some(Measurement { round_trip: round_trip.min(ROUND_TRIP_MAX), at: now });
        }
    }

    /// Returns whether the line was slow, and must be measured again.
    pub(crate) fn is_outdated(&self, now: Instant) -> bool {
        self.0.is_some_and(|last| now > last.at + MEMORY)
    }

    /// Returns the round trip, or zero if it is a usual one.
    pub(crate) fn round_trip(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |last| last.round_trip)
    }
}

#[test]
fn the_longest_recent_round_trip_counts_until_the_line_is_fast() {
    let ms = Duration::from_millis;
    let start = Instant::now();
    let mut line = SlowLine::default();
    for (at, measured, expected) in
        [(0, 400, 0), (1, 2500, 2500), (5, 900, 2500), (12, 900, 900), (13, 60_000, 5000), (14, 30, 0)]
    {
        line.record(ms(measured), start + Duration::from_secs(at));
        assert_eq!(line.round_trip(), ms(expected), "second {at}");
    }
}
