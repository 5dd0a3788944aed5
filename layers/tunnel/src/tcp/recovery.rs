//! Finds lost segments (RACK-TLP, RFC 8985).
//!
//! A segment is lost if one that was sent later has arrived, and some time for reordering has passed. If acknowledgements stop, the
//! last segment is repeated as a probe. Only if that fails too, all segments count as lost.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use super::{
    congestion::{Congestion, Progress},
    round_trip::RoundTrip,
};

/// Maximum number of unacknowledged segments. Only very small ones reach it.
const SEGMENTS_MAX: usize = 16_384;
/// Number of probes before the retransmission timeout.
const PROBES: u32 = 2;
/// Additional time before a probe: for delays within the hosts, and for the delayed acknowledgement of a single segment.
const PROBE_DELAY: Duration = Duration::from_millis(5);
const SINGLE_PROBE_DELAY: Duration = Duration::from_millis(50);
/// Limits of the retransmission timeout. With the maximum, connections continue soon after an outage.
const TIMEOUT_MIN: Duration = Duration::from_millis(200);
const TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// Without selective acknowledgements, this many equal ones show a loss (RFC 5681 §3.2).
const DUPLICATES: u32 = 3;

/// The last transmission of a segment.
#[derive(Clone, Copy)]
struct Transmission {
    start: u64,
    /// Counts all transmissions of the connection, from 1.
    number: u64,
    is_repeated: bool,
    progress: Progress,
}

/// Segments are identified by their end. Those that have arrived are in none of the collections.
#[derive(Default)]
pub(super) struct Recovery {
    pub(super) round_trip: RoundTrip,
    congestion: Congestion,
    in_flight: BTreeMap<u64, Transmission>,
    /// Number and end of transmissions, in their order. Only the first one is certainly still in flight.
    order: VecDeque<(u64, u64)>,
    /// The start of each segment that must be repeated.
    lost: BTreeMap<u64, u64>,
    transmissions: u64,
    /// The latest transmission that has arrived, and its round trip.
    latest_arrived: u64,
    latest_round_trip: Duration,
    /// Whether a segment has arrived after it counted as lost.
    is_reordering: bool,
    /// When the wait for the next acknowledgement began.
    timer_start: Duration,
    /// Expired timers since the round trip was last measured (RFC 6298 §5).
    timeouts: u32,
    /// Equal acknowledgements since a segment was last acknowledged.
    duplicates: u32,
}

impl Recovery {
    pub(super) fn has_room(&self) -> bool {
        self.order.len() + self.lost.len() < SEGMENTS_MAX
    }

    pub(super) fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    pub(super) fn take_lost(&mut self) -> Option<Range<u64>> {
        self.lost.pop_first().map(|(end, start)| start..end)
    }

    /// Returns when the next segment can be sent; none until an acknowledgement arrives.
    pub(super) fn send_time(&self) -> Option<Duration> {
        self.congestion.send_time()
    }

    /// Records that there is nothing to send.
    pub(super) fn record_pause(&mut self) {
        self.congestion.record_pause();
    }

    pub(super) fn record_sent(&mut self, range: Range<u64>, is_repeated: bool, now: Duration) {
        self.transmissions += 1;
        let start = range.start;
        let number = self.transmissions;
        let progress = self.congestion.record_sent(range.end - start, &self.round_trip, now);
        // An application that keeps writing a few bytes must not postpone the timer.
        if self.in_flight.is_empty() {
            self.timer_start = now;
        }
        self.in_flight.insert(range.end, Transmission { start, number, is_repeated, progress });
        self.order.push_back((number, range.end));
    }

    /// Records that all data before `offset` and in the blocks has arrived.
    pub(super) fn acknowledge(
        &mut self,
        offset: u64,
        blocks: impl Iterator<Item = Range<u64>>,
        now: Duration,
    ) {
        let mut latest = None::<Transmission>;
        let open = self.in_flight.len() + self.lost.len();
        for block in blocks.chain(std::iter::once(0..offset)).filter(|block| !block.is_empty()) {
            let ends = block.start + 1..=block.end;
            for (end, sent) in self.in_flight.extract_if(ends.clone(), |_, sent| sent.start >= block.start) {
                self.congestion.record_arrival(end - sent.start, now);
                if sent.is_repeated && now - sent.progress.sent_at < self.round_trip.minimum() * 3 / 4 {
                    // This is the acknowledgement of an earlier transmission.
                    self.is_reordering |= self.timeouts == 0;
                } else if sent.number > latest.map_or(self.latest_arrived, |latest| latest.number) {
                    latest = Some(sent);
                }
            }
            self.lost.extract_if(ends, |_, start| *start >= block.start).for_each(drop);
        }
        if self.in_flight.len() + self.lost.len() < open {
            (self.timer_start, self.duplicates) = (now, 0);
        }
        if let Some(latest) = latest {
            (self.latest_arrived, self.latest_round_trip) = (latest.number, now - latest.progress.sent_at);
            if !latest.is_repeated {
                self.round_trip.add(self.latest_round_trip, now);
                self.timeouts = 0;
            }
            self.congestion.update(&latest.progress, &self.round_trip, now);
        }
        self.skip_outdated();
    }

    /// Counts an acknowledgement without progress, from a receiver without selective ones.
    pub(super) fn count_duplicate(&mut self) {
        self.duplicates = self.duplicates.saturating_add(1);
        if let Some((&end, _)) = self.in_flight.first_key_value().filter(|_| self.duplicates == DUPLICATES) {
            self.mark_lost(end);
        }
    }

    fn skip_outdated(&mut self) {
        while let Some((number, end)) = self.order.front()
            && self.in_flight.get(end).is_none_or(|sent| sent.number != *number)
        {
            self.order.pop_front();
        }
    }

    fn mark_lost(&mut self, end: u64) {
        if let Some(sent) = self.in_flight.remove(&end) {
            self.congestion.record_loss(end - sent.start);
            self.lost.insert(end, sent.start);
            self.skip_outdated();
        }
    }

    /// Returns the oldest segment that another one has overtaken, and when it counts as lost.
    fn overtaken(&self) -> Option<(u64, Duration)> {
        let (_, end) = self.order.front().filter(|(number, _)| *number < self.latest_arrived)?;
        let reordering =
            if self.is_reordering { self.round_trip.smoothed() } else { self.round_trip.minimum() / 4 };
        Some((*end, self.in_flight.get(end)?.progress.sent_at + self.latest_round_trip + reordering))
    }

    fn timeout_at(&self) -> Duration {
        let longest = self.round_trip.longest();
        let wait = match self.timeouts.checked_sub(PROBES) {
            None if self.in_flight.len() == 1 => longest + SINGLE_PROBE_DELAY,
            None => longest + PROBE_DELAY,
            Some(earlier) => {
                longest.max(TIMEOUT_MIN).saturating_mul(1 << earlier.min(4)).min(TIMEOUT_MAX.max(longest))
            }
        };
        self.timer_start + wait
    }

    /// Returns when [`Self::check_timers`] has work, if data is unacknowledged.
    pub(super) fn deadline(&self) -> Duration {
        self.overtaken().map_or(Duration::MAX, |(_, lost_at)| lost_at).min(self.timeout_at())
    }

    /// Marks segments as lost. Returns one that must be repeated immediately.
    pub(super) fn check_timers(
        &mut self,
        unacknowledged: Range<u64>,
        segment_max: u64,
        now: Duration,
    ) -> Option<Range<u64>> {
        while let Some((end, _)) = self.overtaken().filter(|(_, lost_at)| now >= *lost_at) {
            self.mark_lost(end);
        }
        if unacknowledged.is_empty() || now < self.timeout_at() {
            return None;
        }
        (self.timer_start, self.timeouts) = (now, self.timeouts.saturating_add(1));
        if self.timeouts <= PROBES {
            let (&end, _) = self.in_flight.last_key_value()?;
            self.mark_lost(end);
            return self.lost.remove(&end).map(|start| start..end);
        }
        while let Some(&(_, end)) = self.order.front() {
            self.mark_lost(end);
        }
        // A receiver can discard data that it has acknowledged selectively (RFC 2018 §8).
        if self.lost.first_key_value().is_none_or(|(_, start)| *start > unacknowledged.start) {
            let starts = unacknowledged.clone().step_by(segment_max as usize);
            self.lost = starts.map(|start| ((start + segment_max).min(unacknowledged.end), start)).collect();
        }
        self.congestion.restart();
        self.take_lost()
    }
}
