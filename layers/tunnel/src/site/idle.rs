//! Decides when a site pauses its probes to a node. Pure: the caller passes the time.
//!
//! The site asks for a pause in each probe, and the node grants it if no flow is open. So each pause needs a response, and a lost
//! probe is repeated at the usual interval. A crowded node grants pauses without a request, and the site takes them.

use std::time::{Duration, Instant};

use crate::probe::{Activity, BUSY_AFTER, IDLE_PAUSE};

/// Time without pauses after a tunnel was opened, or after any tunnel was busy or has changed its state.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// Longest round trip with pauses. A node that ends a pause needs a probe within a second, also if one packet is lost.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// Time after which the probe that ends a pause is repeated at a crowded node.
const CROWDED_REPEAT: Duration = Duration::from_secs(1);

/// The pauses of one tunnel.
pub(super) struct Pauses {
    /// The site asks for no pause before this time.
    awake_until: Instant,
    paused_until: Option<Instant>,
    /// Since when all responses have reported open flows.
    in_use_since: Option<Instant>,
    /// Whether the node has granted a pause since the site last stayed awake.
    is_idle: bool,
    /// Whether the last response was that of a crowded node.
    pub(super) is_crowded: bool,
}

impl Pauses {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            awake_until: now + IDLE_AFTER,
            paused_until: None,
            in_use_since: None,
            is_idle: false,
            is_crowded: false,
        }
    }

    /// Whether the next probe asks for a pause.
    pub(super) fn can_pause(&self, now: Instant) -> bool {
        now >= self.awake_until
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// Returns the end of the latest pause, unless it was ended earlier.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Whether the tunnel is idle, apart from short flows.
    pub(super) fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Whether visitors use the tunnel, so that the others must be ready to replace it.
    pub(super) fn is_busy(&self, now: Instant) -> bool {
        self.in_use_since.is_some_and(|since| now >= since + BUSY_AFTER)
    }

    /// Records the response to an ordinary probe. Returns whether a pause begins.
    pub(super) fn record_response(&mut self, activity: Activity, round_trip: Duration, now: Instant) -> bool {
        if round_trip > ROUND_TRIP_MAX {
            self.stay_awake(now);
        }
        self.in_use_since = (activity == Activity::InUse).then(|| self.in_use_since.unwrap_or(now));
        let is_granted = activity == Activity::Idle && (self.can_pause(now) || self.is_crowded);
        // The node counts from the arrival of the probe, so the next one must not be late by a round trip.
        self.paused_until = is_granted.then(|| now + IDLE_PAUSE.saturating_sub(round_trip));
        self.is_idle |= is_granted;
        is_granted
    }

    /// Records a regular probe. A crowded node whose response is late gets no frequent ones.
    pub(super) fn record_probe(&mut self, now: Instant) {
        if self.is_crowded && self.paused_until.is_some() {
            self.paused_until = Some(now + CROWDED_REPEAT);
        }
    }

    /// Ends the current pause. Returns whether there was one.
    pub(super) fn end(&mut self, now: Instant) -> bool {
        self.paused_until.take().is_some_and(|until| now < until)
    }

    /// Prevents new pauses for [`IDLE_AFTER`].
    pub(super) fn stay_awake(&mut self, now: Instant) {
        self.awake_until = now + IDLE_AFTER;
        self.is_idle = false;
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Activity::{Idle, InUse, Unknown},
        *,
    };

    /// A response, with its time and round trip in milliseconds.
    struct Response(u64, Activity, u64);

    fn after(start: Instant, responses: &[Response]) -> Pauses {
        let mut pauses = Pauses::new(start);
        for Response(at, activity, round_trip) in responses {
            pauses.record_response(*activity, ms(*round_trip), start + ms(*at));
        }
        pauses
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_crowded_node_also_pauses_a_new_or_slow_tunnel_without_flows() {
        let start = Instant::now();
        let mut pauses = Pauses { is_crowded: true, ..Pauses::new(start) };
        assert!(pauses.record_response(Idle, ms(600), start));
        assert!(pauses.is_paused(start + ms(1800)));
        pauses.record_probe(start + ms(1900));
        assert!(pauses.is_paused(start + ms(2800)) && !pauses.is_paused(start + ms(2900)));
        assert!(!pauses.record_response(InUse, ms(20), start + ms(2900)));
    }

    #[test]
    fn probes_pause_only_after_the_node_has_agreed() {
        let cases = [
            ("no response", vec![], 11_000, false),
            ("a new tunnel", vec![Response(9000, Idle, 20)], 9100, false),
            ("a node of an earlier version", vec![Response(11_000, Unknown, 20)], 11_100, false),
            ("an open flow", vec![Response(11_000, InUse, 20)], 11_100, false),
            ("an idle tunnel", vec![Response(11_000, Idle, 100)], 13_399, true),
            ("the end of the pause", vec![Response(11_000, Idle, 100)], 13_400, false),
            ("a later flow", vec![Response(11_000, Idle, 20), Response(11_200, InUse, 20)], 11_300, false),
            ("after a check", vec![Response(11_000, InUse, 20), Response(11_250, Idle, 20)], 11_300, true),
            ("a slow line", vec![Response(11_000, Idle, 401), Response(20_000, Idle, 20)], 20_100, false),
        ];
        let start = Instant::now();
        for (what, responses, at, is_paused) in cases {
            assert_eq!(after(start, &responses).is_paused(start + ms(at)), is_paused, "{what}");
        }
    }

    #[test]
    fn only_flows_that_stay_open_count_as_busy() {
        let cases = [
            ("a short flow", [InUse, Idle, Idle], false),
            ("two short flows", [InUse, Idle, InUse], false),
            ("a long flow", [InUse, InUse, InUse], true),
        ];
        let start = Instant::now();
        for (what, activities, is_busy) in cases {
            let responses = (0..).zip(activities).map(|(step, activity)| Response(step * 1500, activity, 20));
            assert_eq!(after(start, &Vec::from_iter(responses)).is_busy(start + ms(3000)), is_busy, "{what}");
        }
    }
}
