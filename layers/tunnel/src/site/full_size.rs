//! Detects whether packets with the full MTU reach a node and come back. Some networks drop them without an error.
//! Pure.

use std::time::{Duration, Instant};

/// Marks the sequence numbers of these probes. Those of ordinary probes start at 0 and grow by four per second.
const MARK: u32 = 1 << 31;
/// Interval between two rounds, and the shorter one after a lost full-size probe.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of an idle tunnel is longer by this time. A round costs as much as 13 ordinary probes.
const IDLE_DELAY: Duration = Duration::from_secs(270);
/// After this number of consecutive rounds in which only the small probe got a response, the size is the cause.
const LOST_ROUNDS: u32 = 3;
/// The same after a full-size probe has arrived. A full line also loses large packets first, but not every time.
const LOST_ROUNDS_AFTER_SUCCESS: u32 = 20;

/// Sends rounds of a small and a full-size probe.
#[derive(Debug, Default)]
pub(super) struct FullSize {
    round: u32,
    next: Option<Instant>,
    small: bool,
    full: bool,
    lost_rounds: u32,
    /// Whether a full-size probe of this site has ever arrived.
    pub(super) has_succeeded: bool,
}

impl FullSize {
    /// Returns the sequence numbers of the small and the full-size probe if the next round is due.
    pub(super) fn next(&mut self, now: Instant) -> Option<(u32, u32)> {
        if self.next.is_some_and(|next| now < next) {
            return None;
        }
        self.lost_rounds = match (self.small, self.full) {
            (_, true) => 0,
            (true, false) => self.lost_rounds.saturating_add(1),
            (false, false) => self.lost_rounds,
        };
        self.has_succeeded |= self.full;
        let retry = self.next.is_none() || self.small && !self.full;
        self.next = Some(now + if retry { RETRY_INTERVAL } else { INTERVAL });
        (self.small, self.full) = (false, false);
        self.round = self.round.wrapping_add(2) & !MARK;
        Some((MARK | self.round, MARK | self.round | 1))
    }

    /// Whether an idle tunnel can delay the next round, because the last one has succeeded.
    pub(super) fn can_wait(&self, now: Instant) -> bool {
        self.full && self.lost_rounds == 0 && self.next.is_some_and(|next| now < next + IDLE_DELAY)
    }

    /// Records a response. Returns false if it belongs to an ordinary probe.
    pub(super) fn record_response(&mut self, sequence: u32) -> bool {
        if sequence & MARK == 0 {
            return false;
        }
        self.small |= sequence == MARK | self.round;
        self.full |= sequence == MARK | self.round | 1;
        true
    }

    /// Whether full-size packets are lost.
    pub(super) fn is_lost(&self) -> bool {
        self.lost_rounds >= if self.has_succeeded { LOST_ROUNDS_AFTER_SUCCESS } else { LOST_ROUNDS }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether full-size packets count as lost after these rounds, and the duration in seconds. Each round says which
    /// of the probes got a response.
    fn after(rounds: &[(bool, bool)]) -> (bool, u64) {
        let start = Instant::now();
        let mut probes = FullSize::default();
        let mut now = start;
        for (small, full) in rounds {
            let (first, second) = loop {
                match probes.next(now) {
                    Some(sequences) => break sequences,
                    None => now += Duration::from_secs(1),
                }
            };
            assert!(!small || probes.record_response(first));
            assert!(!full || probes.record_response(second));
        }
        while probes.next(now).is_none() {
            now += Duration::from_secs(1);
        }
        (probes.is_lost(), (now - start).as_secs())
    }

    #[test]
    fn an_idle_tunnel_delays_only_rounds_after_a_success() {
        let start = Instant::now();
        let mut probes = FullSize::default();
        let (_, full) = probes.next(start).unwrap();
        assert!(!probes.can_wait(start + INTERVAL));
        probes.record_response(full);
        assert!(probes.can_wait(start + INTERVAL));
        assert!(!probes.can_wait(start + INTERVAL + IDLE_DELAY));
    }

    #[test]
    fn full_size_is_lost_if_only_small_probes_get_a_response() {
        let all = (true, true);
        let small = (true, false);
        let none = (false, false);
        let changed = [&[all][..], &[small; 20]].concat();
        let cases: [(&str, &[(bool, bool)], bool); 6] = [
            ("all arrive", &[all, all], false),
            ("only small ones arrive", &[small, small, small], true),
            ("some are lost by chance", &[all, small, all, small], false),
            ("a node of an earlier version", &[none, none, none], false),
            ("a full line", &[all, small, small, small, small, all, small], false),
            ("a network that changes", &changed, true),
        ];
        for (what, rounds, lost_rounds) in cases {
            assert_eq!(after(rounds).0, lost_rounds, "{what}");
        }
        assert!(after(&[small, small, small]).1 <= 5, "detected soon after the start");
        let mut probes = FullSize::default();
        assert!(!probes.record_response(7), "the response to an ordinary probe");
    }
}
