//! Detects which tunnels are alive. Pure: the caller passes the time.
//!
//! If the other side sends or answers probes, the tunnel is alive until [`PROBE_LIFETIME`] after the last one. If
//! probes arrive slowly, this time grows to three probe intervals: an overloaded peer is not down, and new handshakes
//! would add to its load. A full line can lose several probes in a row, so received data extends this time, up to
//! [`WITHOUT_PROBES_MAX`], or up to [`ONLY_STREAMS_MAX`] if it arrives in streams.
//!
//! On a [slow line](crate::slow_line), these times grow with the round trip. A site reports it in its probes. For others, the node
//! measures it with a test after a connection has timed out ([`Liveness::peers_to_measure`]).
//!
//! A site can report that a tunnel is *closing* ([`Liveness::set_closing`]). Its flows continue, but it no longer counts as alive for
//! others, so that new flows use another one.
//!
//! Both sides can agree to pause the probes of an idle tunnel ([`Liveness::pause`]). Its lifetime then starts at the end of the
//! pause. A new flow ends the pause ([`Liveness::wake`]), so it waits no longer for a dead tunnel than with frequent probes.
//!
//! The firewall of a node's host can accept probes and drop other packets. So the node tries to connect through each new
//! tunnel, and again after a connection has timed out ([`Liveness::peers_to_prove`]). While these tests fail, the tunnel is dead.
//!
//! A stock Newt sends no probes. Its tunnel is alive until [`DATA_LIFETIME`] after WireGuard received data or a
//! handshake, because Newt pings its node inside the tunnel every 15 seconds. When nothing arrives, the node sends a
//! request ([`Liveness::silent_peers`]), and then tries to connect ([`Liveness::peers_to_test`]). If the Newt is known to
//! respond to such a test, its tunnel is dead [`RESPONDING_LIFETIME`] after the last data.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    Timestamp,
    model::{cluster::tunnels::UNCROWDED_MAX, observation::Reachability},
};
use tokio_util::sync::CancellationToken;

use crate::{
    probe::{Activity, CROWDED_DELAY, IDLE_PAUSE, PROBE_INTERVAL, PROBE_LIFETIME},
    slow_line::{self, SlowLine},
};

/// How long received data shows that a tunnel without probes is alive: Newt's ping interval of 15 s, plus time for one
/// late ping and for [`COUNTER_INTERVAL`].
pub(crate) const DATA_LIFETIME: Duration = Duration::from_secs(20);

/// A peer without probes gets a request after this time without data, and then at this interval.
const REQUEST_AFTER: Duration = Duration::from_secs(2);
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The same as [`DATA_LIFETIME`] for a peer that responds to requests.
const RESPONDING_LIFETIME: Duration = Duration::from_secs(5);

/// How long data alone keeps a tunnel with probes alive. The kernel of a node that has ended can still send some.
const WITHOUT_PROBES_MAX: Duration = Duration::from_secs(5);
/// The same for data in streams. These have their own connections, so they can fill a line that loses all probes. But if UDP is
/// blocked, only a dead tunnel makes the connector change to TLS.
const ONLY_STREAMS_MAX: Duration = Duration::from_secs(30);
/// This applies only if the streams have carried this many bytes since the probe was late.
const FULL_LINE_BYTES: u64 = 16 << 10;
/// They must also have carried this many in each second. That is 64 kbit/s, and slower streams fill no line.
const FULL_LINE_RATE: u64 = 8 << 10;
/// After this time without a probe, the counters are needed.
pub(crate) const PROBE_LATE: Duration = PROBE_INTERVAL.saturating_mul(2);
/// When a pause is ended, the last probe counts as this old: the average age of the last one without pauses.
const AGE_AT_WAKE: Duration = Duration::from_millis(125);
/// Length of a handshake initiation (WireGuard whitepaper §5.4.2). WireGuard counts it as received data, although it does not
/// show that the peer has a session.
pub(crate) const INITIATION_LENGTH: u64 = 148;
/// Number of consecutive connection tests that must fail before the tunnel is dead. Each one has two attempts.
const FAILED_TESTS_MAX: u32 = 4;
/// Interval of these tests, which is longer than each one takes.
const PROOF_INTERVAL: Duration = Duration::from_millis(2100);

/// Number of consecutive probes that can be lost before the tunnel is dead.
const LOST_PROBES_MAX: u32 = 3;
/// Weight of the latest interval in the average: one part of this number.
const AVERAGE_PARTS: u32 = 4;

/// After the peer has moved to another node, data might still be in transit or not counted yet for this time.
const TRANSIT_TIME: Duration = Duration::from_secs(2);
/// Its flows fail if no data has arrived for this time after that report. A Newt does not reset them.
const MOVED_FLOWS_TIME: Duration = Duration::from_secs(5);

/// Maximum interval for reading the counters of tunnels without probes. They show that a Newt has moved to this node.
/// For 5,000 peers, this takes about 20 ms.
pub(crate) const COUNTER_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the probes of a tunnel are paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    Frequent,
    Paused,
    /// The pause was ended, and no probe has arrived since then.
    Waking,
}

/// Each open flow holds a clone, which prevents pauses of its tunnel.
#[derive(Clone, Default)]
pub(crate) struct FlowGuard {
    count: Arc<()>,
    /// The same for the flows that would use a stream if the site had a connection.
    count_for_streams: Option<Arc<()>>,
    /// The same for sessions.
    pub(crate) session: Option<Arc<()>>,
    /// Cancelled when the peer has moved to another node. Only peers without probes have one.
    pub(crate) moved: Option<CancellationToken>,
}

impl FlowGuard {
    fn has_clones(&self) -> bool {
        Arc::strong_count(&self.count) > 1
    }
}

/// The total numbers of bytes that have arrived from a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceivedBytes {
    pub(crate) in_packets: u64,
    pub(crate) in_streams: u64,
    /// The bytes that were sent in streams. They can also fill the line.
    pub(crate) sent_in_streams: u64,
}

struct Entry {
    /// Time of the last probe or response, or the end of the pause after it; none if the peer does not probe.
    last_probe: Option<Instant>,
    pace: Pace,
    /// Whether the tunnel has ever had a pause.
    has_paused: bool,
    flows: FlowGuard,
    flows_for_streams: Arc<()>,
    /// Average interval between probes, at most [`PROBE_LIFETIME`].
    probe_interval: Duration,
    /// Received bytes at the last reading of the counter.
    received_bytes: u64,
    /// When that counter last changed.
    last_data: Option<Instant>,
    /// When the peer was reported to have moved to another node.
    moved_away: Option<Instant>,
    /// When the last request was sent; none if data has arrived since then.
    last_request: Option<Instant>,
    /// When the last connection test began.
    last_test: Option<Instant>,
    /// Whether the peer has responded to a connection test since its tunnel became alive.
    responds: bool,
    /// The last reading of the counter since the last probe, and its time.
    reading: Option<(ReceivedBytes, Instant)>,
    /// Data has arrived after this time, which is later than the last probe.
    data_after: Option<Instant>,
    /// The same for data in streams.
    streams_after: Option<Instant>,
    /// The bytes of streams in both directions between these readings.
    stream_traffic: u64,
    /// Since when the site reports that the tunnel is closing.
    closing_since: Option<Timestamp>,
    /// Whether a connection has worked since the tunnel became alive, and none has timed out since then.
    is_proved: bool,
    /// Number of consecutive connection tests without a response.
    failed_tests: u32,
    line: SlowLine,
    /// Whether the peer has reported a round trip since it was last measured here.
    reports_round_trip: bool,
    /// Whether a connection has timed out since the last measurement began.
    has_timed_out: bool,
    seen: Reachability,
}

impl Entry {
    /// How long a probe shows that the tunnel is alive.
    fn lifetime(&self) -> Duration {
        let usual = (self.probe_interval * LOST_PROBES_MAX).max(PROBE_LIFETIME);
        slow_line::extend(usual, self.line.round_trip())
    }

    fn record_probe(&mut self, now: Instant) {
        self.reading = None;
        self.data_after = None;
        self.streams_after = None;
        self.stream_traffic = 0;
        let pace = std::mem::replace(&mut self.pace, Pace::Frequent);
        if let Some(before) = self.last_probe.replace(now).filter(|_| pace == Pace::Frequent) {
            let gap = now.saturating_duration_since(before).min(PROBE_LIFETIME);
            self.probe_interval = (self.probe_interval * (AVERAGE_PARTS - 1) + gap) / AVERAGE_PARTS;
        }
    }

    /// Until when a tunnel with probes is alive.
    fn expiry(&self) -> Option<Instant> {
        let probe = self.last_probe?;
        let by_data = self.data_after.map(|at| (at + self.lifetime()).min(probe + WITHOUT_PROBES_MAX));
        let by_streams = self.streams_after.map(|at| (at + self.lifetime()).min(probe + ONLY_STREAMS_MAX));
        Some(probe + self.lifetime()).max(by_data).max(by_streams)
    }

    /// Whether packets of the peer arrive.
    fn is_receiving(&self, now: Instant) -> bool {
        let lifetime = if self.responds { RESPONDING_LIFETIME } else { DATA_LIFETIME };
        let lifetime = slow_line::extend(lifetime, self.line.round_trip());
        self.expiry().or(self.last_data.map(|at| at + lifetime)).is_some_and(|end| now <= end)
    }

    fn is_blocked(&self) -> bool {
        self.failed_tests >= FAILED_TESTS_MAX
    }

    fn seen_by_others(&self) -> Reachability {
        self.closing_since.map_or(self.seen, |since| Reachability { alive: false, since })
    }

    fn alive(&self, now: Instant) -> bool {
        self.is_receiving(now) && !self.is_blocked()
    }
}

/// The state of all tunnels of one side, by ID of the peer.
pub(crate) struct Liveness<K>(BTreeMap<K, Entry>);

impl<K: Ord + Copy> Liveness<K> {
    pub(crate) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Adds a tunnel. It is dead until it is proven alive.
    pub(crate) fn add(&mut self, id: K, wall: Timestamp) {
        let seen = Reachability { alive: false, since: wall };
        let entry = Entry {
            last_probe: None,
            pace: Pace::Frequent,
            has_paused: false,
            flows: FlowGuard::default(),
            flows_for_streams: Arc::default(),
            probe_interval: PROBE_INTERVAL,
            received_bytes: 0,
            last_data: None,
            moved_away: None,
            last_request: None,
            last_test: None,
            responds: false,
            reading: None,
            data_after: None,
            streams_after: None,
            stream_traffic: 0,
            closing_since: None,
            is_proved: false,
            failed_tests: 0,
            line: SlowLine::default(),
            reports_round_trip: false,
            has_timed_out: false,
            seen,
        };
        self.0.insert(id, entry);
    }

    /// Whether there are so many tunnels that the one with this request must pause while it is unused.
    pub(crate) fn is_crowded(&self, requested: Activity) -> bool {
        self.0.len() > UNCROWDED_MAX && matches!(requested, Activity::Idle | Activity::Unused)
    }

    /// Lets the next probe be late by [`CROWDED_DELAY`]. The end of a pause by [`Self::wake`] also ends that.
    pub(crate) fn allow_delay(&mut self, id: K) {
        if let Some(at) = self.0.get_mut(&id).and_then(|entry| entry.last_probe.as_mut()) {
            *at += CROWDED_DELAY;
        }
    }

    /// Removes a tunnel.
    pub(crate) fn remove(&mut self, id: K) {
        self.0.remove(&id);
    }

    /// Records a probe or a response to one. Returns whether [`Liveness::seen`] has changed.
    pub(crate) fn record_probe(&mut self, id: K, now: Instant, wall: Timestamp) -> bool {
        let Some(entry) = self.0.get_mut(&id) else { return false };
        entry.record_probe(now);
        let changed = !entry.seen.alive && !entry.is_blocked();
        if changed {
            entry.seen = Reachability { alive: true, since: wall };
        }
        changed
    }

    /// Begins a pause after the probe that was just recorded.
    pub(crate) fn pause(&mut self, id: K, now: Instant) {
        if let Some(entry) = self.0.get_mut(&id) {
            entry.last_probe = Some(now + IDLE_PAUSE);
            entry.pace = Pace::Paused;
            entry.has_paused = true;
        }
    }

    /// Returns the activity for the response to the probe that was just recorded, and begins the pause if it grants one.
    pub(crate) fn negotiate_pause(&mut self, id: K, requested: Activity, now: Instant) -> Activity {
        let is_crowded = self.is_crowded(requested);
        let is_wanted = requested == Activity::Idle || is_crowded;
        match self.0.get(&id) {
            Some(entry) if entry.flows.has_clones() => Activity::InUse,
            Some(entry) if is_wanted && entry.seen.alive && entry.failed_tests == 0 => {
                self.pause(id, now);
                if is_crowded {
                    self.allow_delay(id);
                }
                Activity::Idle
            }
            _ => Activity::Unknown,
        }
    }

    /// Ends the pause of a tunnel, if it has one. It is dead unless a probe arrives soon.
    pub(crate) fn wake(&mut self, id: K, now: Instant) {
        if let Some(entry) = self.0.get_mut(&id).filter(|entry| entry.pace == Pace::Paused) {
            entry.last_probe = entry.last_probe.min(Some(now.checked_sub(AGE_AT_WAKE).unwrap_or(now)));
            entry.pace = Pace::Waking;
        }
    }

    /// Whether the probes of this tunnel are paused.
    pub(crate) fn pace(&self, id: K) -> Pace {
        self.0.get(&id).map_or(Pace::Frequent, |entry| entry.pace)
    }

    /// Lets the flow of a guard count in [`Self::flows_for_streams`].
    pub(crate) fn count_for_streams(&self, id: K, guard: &mut FlowGuard) {
        guard.count_for_streams = self.0.get(&id).map(|entry| Arc::clone(&entry.flows_for_streams));
    }

    /// Returns the number of open flows in a tunnel that use a stream, or would if the site had a connection.
    pub(crate) fn flows_for_streams(&self, id: K) -> usize {
        self.0.get(&id).map_or(0, |entry| Arc::strong_count(&entry.flows_for_streams) - 1)
    }

    /// Returns the guard for a new flow; none if the tunnel is dead.
    pub(crate) fn flow_guard(&mut self, id: K) -> Option<FlowGuard> {
        let entry = self.0.get_mut(&id).filter(|entry| entry.seen.alive)?;
        if entry.last_probe.is_none() {
            entry.flows.moved.get_or_insert_default();
        }
        Some(entry.flows.clone())
    }

    /// Records whether the last probe has reported that the tunnel is closing. Returns whether [`Liveness::seen`] has changed.
    pub(crate) fn set_closing(&mut self, id: K, is_closing: bool, wall: Timestamp) -> bool {
        let changed = self.0.get_mut(&id).filter(|entry| entry.closing_since.is_some() != is_closing);
        let Some(entry) = changed else { return false };
        entry.closing_since = is_closing.then_some(wall);
        entry.seen.since = wall;
        true
    }

    /// Whether this tunnel is alive, but closing.
    pub(crate) fn is_closing(&self, id: K) -> bool {
        self.0.get(&id).is_some_and(|entry| entry.seen.alive && entry.closing_since.is_some())
    }

    /// Returns the peers whose probes are late, and that might have missed the end of a pause. The caller must wake them again.
    pub(crate) fn peers_to_wake(&self, now: Instant) -> Vec<K> {
        let late = self.0.iter().filter(|(_, entry)| {
            let Some(at) = entry.last_probe.filter(|_| entry.has_paused) else { return false };
            // Otherwise, a short interruption would leave the tunnel dead until the site's pause ends.
            let might_be_paused = entry.pace == Pace::Waking && now < at + IDLE_PAUSE;
            now >= at + PROBE_LATE && (entry.seen.alive || might_be_paused)
        });
        late.map(|(id, _)| *id).collect()
    }

    /// Records the total number of bytes that WireGuard has received from a peer.
    pub(crate) fn record_data(&mut self, id: K, received_bytes: u64, now: Instant) {
        if let Some(entry) = self.0.get_mut(&id)
            && entry.received_bytes != received_bytes
        {
            entry.received_bytes = received_bytes;
            entry.last_request = None;
            entry.responds &= entry.seen.alive;
            if entry
                .moved_away
                .is_none_or(|moved_away| now.saturating_duration_since(moved_away) > TRANSIT_TIME)
            {
                (entry.last_data, entry.moved_away) = (Some(now), None);
            }
        }
    }

    /// Records the same for a peer with probes. Its data keeps a live tunnel alive, but revives no dead one.
    pub(crate) fn record_data_between_probes(&mut self, id: K, received: ReceivedBytes, now: Instant) {
        let Some(entry) = self.0.get_mut(&id).filter(|entry| entry.seen.alive) else { return };
        let Some((before, at)) = entry.reading.replace((received, now)) else { return };
        // It might have arrived right after that reading. So a dead peer is detected as early as by its probes.
        if !received.in_packets.saturating_sub(before.in_packets).is_multiple_of(INITIATION_LENGTH) {
            entry.data_after = Some(at);
        }
        let traffic = |bytes: ReceivedBytes| bytes.in_streams + bytes.sent_in_streams;
        entry.stream_traffic += traffic(received).saturating_sub(traffic(before));
        if received.in_streams > before.in_streams {
            entry.data_after = Some(at);
            let seconds = entry.last_probe.map_or(0, |probe| now.saturating_duration_since(probe).as_secs());
            let can_fill_line = entry.stream_traffic >= FULL_LINE_BYTES.max(FULL_LINE_RATE * seconds);
            entry.streams_after = can_fill_line.then_some(at);
        }
    }

    /// Returns when the probe of a live tunnel is late, at the earliest. The caller must read the counters from then on.
    pub(crate) fn first_late_probe(&self) -> Option<Instant> {
        let alive = self.0.values().filter(|entry| entry.seen.alive);
        alive.filter_map(|entry| entry.last_probe).min().map(|at| at + PROBE_LATE)
    }

    /// Returns at most `limit` peers whose packets arrive, but to which the caller must try to connect before it can trust that.
    pub(crate) fn peers_to_prove(&mut self, now: Instant, limit: usize) -> Vec<K> {
        let due = self.0.iter_mut().filter(|(_, entry)| {
            !entry.is_proved
                && entry.is_receiving(now)
                && entry.last_test.is_none_or(|at| now.saturating_duration_since(at) >= PROOF_INTERVAL)
        });
        let ids = due.take(limit).map(|(id, entry)| {
            entry.last_test = Some(now);
            *id
        });
        ids.collect()
    }

    /// Records that a connection to a peer has timed out, so that it is tested again.
    pub(crate) fn record_timeout(&mut self, id: K) {
        if let Some(entry) = self.0.get_mut(&id) {
            entry.is_proved = false;
            entry.has_timed_out = true;
        }
    }

    /// Returns at most `limit` peers whose line might be slow, or no longer be. The caller must measure their round trips.
    pub(crate) fn peers_to_measure(&mut self, now: Instant, limit: usize) -> Vec<K> {
        let due = self.0.iter_mut().filter(|(_, entry)| {
            (entry.has_timed_out || entry.line.is_outdated(now))
                && !entry.reports_round_trip
                && entry.is_receiving(now)
                && entry.last_test.is_none_or(|at| now.saturating_duration_since(at) >= PROOF_INTERVAL)
        });
        let ids = due.take(limit).map(|(id, entry)| {
            entry.last_test = Some(now);
            entry.has_timed_out = false;
            *id
        });
        ids.collect()
    }

    /// Records a round trip that this side has measured.
    pub(crate) fn record_round_trip(&mut self, id: K, round_trip: Duration, now: Instant) {
        if let Some(entry) = self.0.get_mut(&id).filter(|entry| !entry.reports_round_trip) {
            entry.line.record(round_trip, now);
        }
    }

    /// Records the round trip in a probe. A peer that stops reporting one has a fast line again.
    pub(crate) fn record_reported_round_trip(&mut self, id: K, round_trip: Option<Duration>, now: Instant) {
        if let Some(entry) =
            self.0.get_mut(&id).filter(|entry| entry.reports_round_trip || round_trip.is_some())
        {
            entry.reports_round_trip = round_trip.is_some();
            entry.line.record(round_trip.unwrap_or_default(), now);
        }
    }

    /// Returns the round trip of a slow line, otherwise zero.
    pub(crate) fn round_trip(&self, id: K) -> Duration {
        self.0.get(&id).map_or(Duration::ZERO, |entry| entry.line.round_trip())
    }

    /// Records that a connection to a peer has worked.
    pub(crate) fn record_connection(&mut self, id: K) {
        if let Some(entry) = self.0.get_mut(&id) {
            entry.is_proved = true;
            entry.failed_tests = 0;
        }
    }

    /// Records that a peer has not responded to a connection test, although it must.
    pub(crate) fn record_failed_test(&mut self, id: K) {
        if let Some(entry) = self.0.get_mut(&id) {
            entry.is_proved = false;
            entry.failed_tests = entry.failed_tests.saturating_add(1);
        }
    }

    /// Whether there are peers whose packets arrive, and no connection to any of them works.
    pub(crate) fn are_all_blocked(&self, now: Instant) -> bool {
        let mut receiving = self.0.values().filter(|entry| entry.is_receiving(now)).peekable();
        receiving.peek().is_some() && receiving.all(Entry::is_blocked)
    }

    /// Returns the peers without probes that have been silent for a while. The caller must send a request to them.
    pub(crate) fn silent_peers(&mut self, now: Instant) -> Vec<K> {
        let since = |at: Instant| now.saturating_duration_since(at);
        let silent = self.0.iter_mut().filter(|(_, entry)| {
            entry.last_probe.is_none()
                && entry.seen.alive
                && entry.last_data.is_some_and(|at| since(at) >= REQUEST_AFTER)
                && entry.last_request.is_none_or(|at| since(at) >= REQUEST_INTERVAL)
        });
        let ids = silent.map(|(id, entry)| {
            entry.last_request = Some(now);
            *id
        });
        ids.collect()
    }

    /// Returns at most `limit` peers without probes to which the caller must try to connect: those that have never
    /// responded to this test, and those that have ignored a request. Call it before [`Liveness::silent_peers`].
    pub(crate) fn peers_to_test(&mut self, now: Instant, limit: usize) -> Vec<K> {
        let is_old = |at: Instant| now.saturating_duration_since(at) >= REQUEST_INTERVAL;
        let due = self.0.iter_mut().filter(|(_, entry)| {
            entry.last_probe.is_none()
                && entry.seen.alive
                && (!entry.responds || entry.last_request.is_some_and(is_old))
                && entry.last_test.is_none_or(is_old)
        });
        let ids = due.take(limit).map(|(id, entry)| {
            entry.last_test = Some(now);
            *id
        });
        ids.collect()
    }

    /// Records that a peer has responded to a connection test.
    pub(crate) fn record_response(&mut self, id: K, now: Instant) {
        self.record_connection(id);
        if let Some(entry) = self.0.get_mut(&id).filter(|entry| entry.seen.alive) {
            (entry.responds, entry.last_data) = (true, Some(now));
        }
    }

    /// When data last arrived from a peer without probes; none if it has moved to another node.
    pub(crate) fn last_data(&self, id: K) -> Option<Instant> {
        self.0.get(&id).filter(|entry| entry.last_probe.is_none())?.last_data
    }

    /// Records that a peer without probes has moved to another node. The tunnel is dead until new data arrives. Returns
    /// whether [`Liveness::seen`] has changed.
    pub(crate) fn record_move(&mut self, id: K, now: Instant, wall: Timestamp) -> bool {
        let Some(entry) = self.0.get_mut(&id).filter(|entry| entry.last_probe.is_none() && entry.seen.alive)
        else {
            return false;
        };
        (entry.last_data, entry.moved_away) = (None, Some(now));
        entry.seen = Reachability { alive: false, since: wall };
        true
    }

    /// Whether any peer has no recent probe, so that its counters are needed.
    pub(crate) fn needs_counters(&self, now: Instant) -> bool {
        self.0.values().any(|entry| entry.last_probe.is_none_or(|at| now >= at + PROBE_LATE))
    }

    /// Whether packets of this peer arrive. Its tunnel can still be dead, because connections through it fail.
    pub(crate) fn is_receiving(&self, id: K, now: Instant) -> bool {
        self.0.get(&id).is_some_and(|entry| entry.is_receiving(now))
    }

    /// Whether any probe has arrived from this peer.
    pub(crate) fn has_probed(&self, id: K) -> bool {
        self.0.get(&id).is_some_and(|entry| entry.last_probe.is_some())
    }

    /// Updates the state to the time `now`. Returns whether [`Liveness::seen`] has changed.
    pub(crate) fn tick(&mut self, now: Instant, wall: Timestamp) -> bool {
        let mut changed = false;
        for entry in self.0.values_mut() {
            if !entry.is_receiving(now) {
                // Tests of a peer that is gone say nothing about this host.
                entry.is_proved = false;
                entry.failed_tests = 0;
            }
            if entry.moved_away.is_some_and(|at| now.saturating_duration_since(at) >= MOVED_FLOWS_TIME)
                && let Some(moved) = entry.flows.moved.take()
            {
                moved.cancel();
            }
            let alive = entry.alive(now);
            if alive != entry.seen.alive {
                entry.seen = Reachability { alive, since: wall };
                changed = true;
            }
        }
        changed
    }

    /// Earliest time after `now` at which [`Liveness::tick`] might detect a dead tunnel with probes. It also covers
    /// tunnels that become alive after `now`.
    pub(crate) fn next_expiry(&self, now: Instant) -> Instant {
        // A tunnel is still alive at the very end of its lifetime.
        let after = |expiry: Instant| expiry + Duration::from_millis(1);
        let alive = self.0.values().filter(|entry| entry.seen.alive);
        let ends = alive.filter_map(|entry| entry.expiry().map(after));
        ends.filter(|end| *end > now).fold(after(now + PROBE_LIFETIME), Instant::min)
    }

    /// How long a probe shows that this tunnel is alive.
    pub(crate) fn lifetime(&self, id: K) -> Duration {
        self.0.get(&id).map_or(PROBE_LIFETIME, Entry::lifetime)
    }

    /// Whether this tunnel is alive.
    pub(crate) fn is_alive(&self, id: K) -> bool {
        self.0.get(&id).is_some_and(|entry| entry.seen.alive)
    }

    /// The state of all tunnels. A closing one is not alive.
    pub(crate) fn seen(&self) -> BTreeMap<K, Reachability> {
        self.0.iter().map(|(id, entry)| (*id, entry.seen_by_others())).collect()
    }

    /// The same for one tunnel.
    pub(crate) fn seen_of(&self, id: K) -> Option<Reachability> {
        self.0.get(&id).map(Entry::seen_by_others)
    }
}

#[cfg(test)]
mod tests;
