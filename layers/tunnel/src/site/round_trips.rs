//! Measures the round-trip time to each node with probes. Pure: the caller passes the time.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use pangolin_core::NodeId;

/// Maximum number of probes with a stored time: those of 4 seconds to 16 nodes.
const SENT_MAX: usize = 256;
/// A longer round trip changes the result only by this fraction of the difference, a shorter one immediately. So the
/// result is close to the minimum, and short load peaks hardly matter.
const INCREASE_PARTS: u32 = 16;

/// Sent probes and measured round-trip times.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    /// Sequence number of the first probe in `sent`.
    first: u32,
    /// When each probe was sent; none after its response.
    sent: VecDeque<Option<Instant>>,
    measured: BTreeMap<NodeId, Duration>,
    /// The round trip of the tunnel that has responded last if its line is slow, otherwise zero.
    pub(super) slow: Duration,
}

impl RoundTrips {
    /// Records a new probe and returns its sequence number.
    pub(super) fn record_probe(&mut self, now: Instant) -> u32 {
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        self.sent.push_back(Some(now));
        #[expect(clippy::cast_possible_truncation, reason = "at most SENT_MAX")]
        let last = self.sent.len() as u32 - 1;
        self.first.wrapping_add(last)
    }

    /// Records a response and returns its round trip. Ignores it if its probe is unknown or already has a response.
    pub(super) fn record_response(&mut self, node: NodeId, sequence: u32, now: Instant) -> Option<Duration> {
        let at = usize::try_from(sequence.wrapping_sub(self.first)).unwrap_or(usize::MAX);
        let sent_at = self.sent.get_mut(at)?.take()?;
        let round_trip = now.saturating_duration_since(sent_at);
        let known = self.measured.entry(node).or_insert(round_trip);
        *known = round_trip.min(*known + round_trip.saturating_sub(*known) / INCREASE_PARTS);
        Some(round_trip)
    }

    /// Removes a node.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.measured.remove(&node);
    }

    /// The round-trip times.
    pub(super) fn measured(&self) -> BTreeMap<NodeId, Duration> {
        self.measured.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// The result after probes with these round-trip times in milliseconds.
    fn after(round_trip: &[u64]) -> Option<Duration> {
        let mut trips = RoundTrips::default();
        let mut now = Instant::now();
        for round_trip in round_trip {
            let sequence = trips.record_probe(now);
            now += ms(*round_trip);
            trips.record_response(NODE, sequence, now);
        }
        trips.measured().get(&NODE).copied()
    }

    #[test]
    fn the_result_is_close_to_the_shortest_round_trip() {
        assert_eq!(after(&[]), None);
        assert_eq!(after(&[20]), Some(ms(20)));
        assert_eq!(after(&[20, 10]), Some(ms(10)), "shorter times count immediately");
        assert_eq!(after(&[10, 170]), Some(ms(20)), "longer times count gradually");
        let long = after(&[&[10][..], &[90; 100]].concat()).unwrap();
        assert!((ms(85)..=ms(90)).contains(&long), "{long:?}");
    }

    #[test]
    fn only_the_first_response_to_a_known_probe_counts() {
        let mut trips = RoundTrips::default();
        let now = Instant::now();
        trips.record_response(NODE, 0, now);
        let first = trips.record_probe(now);
        trips.record_response(NODE, first.wrapping_add(1), now + ms(5));
        trips.record_response(NODE, first.wrapping_sub(1), now + ms(5));
        assert!(trips.measured().is_empty());
        trips.record_response(NODE, first, now + ms(50));
        trips.record_response(NODE, first, now + ms(51));
        assert_eq!(trips.measured(), [(NODE, ms(50))].into());
        let forgotten = trips.record_probe(now);
        for _ in 0..SENT_MAX {
            trips.record_probe(now + ms(100));
        }
        trips.record_response(NODE, forgotten, now + ms(101));
        assert_eq!(trips.measured(), [(NODE, ms(50))].into());
        trips.remove(NODE);
        assert!(trips.measured().is_empty());
    }
}
