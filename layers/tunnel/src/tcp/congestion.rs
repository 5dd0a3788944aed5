//! Congestion control in the manner of BBR: measures how fast data arrives, and sends evenly at that rate.
//!
//! So random loss does not slow a connection down, and a download does not fill the queue of a router, where other
//! requests would wait. Only heavy loss counts as congestion.

use std::time::Duration;

use super::round_trip::RoundTrip;

/// Ten segments (RFC 6928), in bytes. After a pause, this much can be sent at once.
const INITIAL_WINDOW: u64 = 12_400;
const WINDOW_MIN: u64 = 5000;
/// The window has room for acknowledgements that are this late, as in busy hosts.
const JITTER: Duration = Duration::from_millis(10);
/// It also has room for regular pauses between acknowledgements, up to this time. Wireless networks and CPU quotas cause them.
const PAUSE_MAX: Duration = Duration::from_millis(150);
/// Timers can be this late. The segments that were due in this time are then sent together.
const TIMER_DELAY: Duration = Duration::from_millis(4);
/// A round lasts until data from its start is acknowledged, but at least this long.
const ROUND_MIN: Duration = Duration::from_millis(5);
/// The bandwidth is the highest rate of this many rounds, which include a probe.
const ROUNDS: usize = 12;
/// Loss is heavy from this share of a round's data. It reduces the bandwidth, but at most to [`AFTER_HEAVY_LOSS`].
const HEAVY_LOSS: f64 = 0.1;
const AFTER_HEAVY_LOSS: f64 = 0.7;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// Doubles the rate in each round, until the bandwidth stops growing.
    #[default]
    Startup,
    /// Empties the queue that the previous phase has caused.
    Drain,
    Cruise,
    /// Tests whether the path can carry more.
    Probe,
}

impl Phase {
    /// Returns the phase that begins after this many rounds, in which the bandwidth has grown by this factor.
    fn next(self, rounds: u32, growth: f64) -> Option<Self> {
        match self {
            Self::Startup if growth >= 1.25 => Some(Self::Startup),
            Self::Startup if rounds >= 3 => Some(Self::Drain),
            Self::Drain if rounds >= 2 => Some(Self::Cruise),
            Self::Cruise if rounds >= 7 || growth >= 1.1 => Some(Self::Probe),
            Self::Probe => Some(Self::Drain),
            _ => None,
        }
    }
}

/// What had arrived when a segment was sent. The difference at its acknowledgement is a sample of the rate.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) sent_at: Duration,
    arrived: Arrived,
    /// The sender did not use the whole rate, so the path might carry more than the sample shows.
    is_limited: bool,
}

/// All bytes that have arrived, with the times of the last segment.
#[derive(Clone, Copy, Default)]
struct Arrived {
    bytes: u64,
    sent_at: Duration,
    acknowledged_at: Duration,
}

#[derive(Default)]
struct Round {
    start: Duration,
    arrived_before: u64,
    lost: u64,
    follows_heavy_loss: bool,
}

#[derive(Default)]
pub(super) struct Congestion {
    phase: Phase,
    rounds_in_phase: u32,
    round: Round,
    /// The highest rate of each round in bytes per second, the current one first.
    rates: [f64; ROUNDS],
    /// The longest time without an acknowledgement in each round.
    pauses: [Duration; ROUNDS],
    /// The time of the last update, and the minimum round trip then.
    last_update: (Duration, Duration),
    /// The bandwidth before the last attempt to send faster.
    earlier_bandwidth: f64,
    arrived: Arrived,
    /// Samples are limited until this many bytes have arrived.
    limited_until: u64,
    in_flight: u64,
    /// The limit of `in_flight`; none before the first acknowledgement.
    window: Option<u64>,
    next_send: Duration,
}

impl Congestion {
    fn bandwidth(&self) -> f64 {
        self.rates.into_iter().fold(0.0, f64::max)
    }

    fn bytes_in(&self, time: Duration) -> u64 {
        (self.bandwidth() * time.as_secs_f64()) as u64
    }

    fn window(&self) -> u64 {
        self.window.unwrap_or(INITIAL_WINDOW)
    }

    /// Returns the rate at which to send, in bytes per second.
    fn rate(&self, round_trip: &RoundTrip) -> f64 {
        let lowest = WINDOW_MIN as f64 / round_trip.smoothed().as_secs_f64();
        let bandwidth = self.bandwidth().max(lowest);
        match self.phase {
            Phase::Startup => 2.8 * bandwidth.max(INITIAL_WINDOW as f64 / round_trip.minimum().as_secs_f64()),
            Phase::Drain => 0.75 * bandwidth,
            Phase::Cruise => bandwidth,
            // With the fixed part, slow connections gain more than fast ones, until their shares are similar.
            Phase::Probe => 1.25 * bandwidth + lowest,
        }
    }

    /// Returns when the next segment can be sent; none while the window is full.
    pub(super) fn send_time(&self) -> Option<Duration> {
        (self.in_flight < self.window()).then_some(self.next_send)
    }

    pub(super) fn record_sent(&mut self, bytes: u64, round_trip: &RoundTrip, now: Duration) -> Progress {
        if self.in_flight == 0 {
            (self.arrived.sent_at, self.arrived.acknowledged_at) = (now, now);
        }
        self.in_flight += bytes;
        let rate = self.rate(round_trip);
        let time_for = |bytes: u64| Duration::from_secs_f64(bytes as f64 / rate);
        let earliest = now.saturating_sub(time_for(INITIAL_WINDOW).max(TIMER_DELAY));
        self.next_send = self.next_send.clamp(earliest, now) + time_for(bytes);
        Progress { sent_at: now, arrived: self.arrived, is_limited: self.arrived.bytes <= self.limited_until }
    }

    /// Records that the sender does not use the whole rate.
    pub(super) fn record_pause(&mut self) {
        self.limited_until = self.arrived.bytes + self.in_flight;
    }

    pub(super) fn record_arrival(&mut self, bytes: u64, now: Duration) {
        self.in_flight -= bytes;
        self.window = Some(self.window() + bytes);
        (self.arrived.bytes, self.arrived.acknowledged_at) = (self.arrived.bytes + bytes, now);
    }

    pub(super) fn record_loss(&mut self, bytes: u64) {
        self.in_flight -= bytes;
        self.round.lost += bytes;
    }

    /// Begins again with a single segment, after all others were lost.
    pub(super) fn restart(&mut self) {
        *self =
            Self { arrived: self.arrived, last_update: self.last_update, window: Some(1), ..Self::default() };
    }

    /// Adapts rate and window to an acknowledgement. `sent` belongs to its latest segment.
    pub(super) fn update(&mut self, sent: &Progress, round_trip: &RoundTrip, now: Duration) {
        self.arrived.sent_at = sent.sent_at;
        // Acknowledgements can arrive in bursts, but data never arrives faster than it was sent.
        let time = (now - sent.arrived.acknowledged_at)
            .max(sent.sent_at - sent.arrived.sent_at)
            .max(round_trip.minimum());
        self.rates[0] =
            self.rates[0].max((self.arrived.bytes - sent.arrived.bytes) as f64 / time.as_secs_f64());
        let (last, minimum_before) = std::mem::replace(&mut self.last_update, (now, round_trip.minimum()));
        if !sent.is_limited {
            self.pauses[0] = self.pauses[0].max(now - last);
        }
        if round_trip.minimum() > minimum_before * 3 / 2 + JITTER {
            // The window was too small for this round trip, so the bandwidth is too low.
            self.enter(Phase::Startup);
        }
        if sent.sent_at >= self.round.start && now >= self.round.start + ROUND_MIN {
            self.end_round(sent.is_limited, now);
        }
        if self.phase == Phase::Drain
            && self.in_flight <= self.bytes_in(round_trip.minimum() + TIMER_DELAY / 2)
        {
            self.enter(Phase::Cruise);
        }
        // Single pauses have other causes, such as the bursts of other connections.
        let mut pauses = self.pauses;
        let usual_pause = *pauses.select_nth_unstable(ROUNDS / 2).1;
        let reserve = self.bytes_in(usual_pause.clamp(JITTER, PAUSE_MAX));
        let limit = if self.phase == Phase::Startup {
            self.bytes_in(round_trip.minimum() * 2) + reserve + 2 * INITIAL_WINDOW
        } else if round_trip.is_measuring(now) {
            self.record_pause();
            self.bytes_in(round_trip.minimum() / 3 + TIMER_DELAY / 2).max(WINDOW_MIN)
        } else {
            self.bytes_in(round_trip.minimum() * 3 / 2) + reserve + WINDOW_MIN
        };
        self.window = Some(self.window().min(limit));
    }

    fn end_round(&mut self, is_limited: bool, now: Duration) {
        let round = std::mem::replace(
            &mut self.round,
            Round { start: now, arrived_before: self.arrived.bytes, ..Round::default() },
        );
        let arrived = self.arrived.bytes - round.arrived_before;
        let is_heavy =
            round.lost >= WINDOW_MIN && round.lost as f64 >= HEAVY_LOSS * (arrived + round.lost) as f64;
        self.round.follows_heavy_loss = is_heavy;
        // The first rounds have so few segments that a short disturbance looks like heavy loss.
        let is_congested = is_heavy && (self.phase != Phase::Startup || round.follows_heavy_loss);
        if is_congested {
            let average = arrived as f64 / (now - round.start).as_secs_f64();
            let highest = average.max(self.bandwidth() * AFTER_HEAVY_LOSS);
            self.rates = self.rates.map(|rate| rate.min(highest));
            self.enter(Phase::Drain);
        } else if !is_limited || !matches!(self.phase, Phase::Startup | Phase::Probe) {
            self.rounds_in_phase += 1;
            if let Some(phase) =
                self.phase.next(self.rounds_in_phase, self.bandwidth() / self.earlier_bandwidth)
            {
                self.enter(phase);
            }
        }
        if is_congested || !is_limited {
            self.rates.rotate_right(1);
            self.pauses.rotate_right(1);
            (self.rates[0], self.pauses[0]) = (0.0, Duration::ZERO);
        }
    }

    fn enter(&mut self, phase: Phase) {
        (self.phase, self.rounds_in_phase) = (phase, 0);
        if matches!(phase, Phase::Startup | Phase::Probe) {
            self.earlier_bandwidth = self.bandwidth();
        }
    }
}
