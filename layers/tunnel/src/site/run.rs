//! The site's loop: updates the peers, probes every node, and forces a new handshake with nodes that don't respond.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use pangolin_core::{NodeId, model::observation::Reachability};
use pangolin_host::{clock, refusals::REFUSAL_LIFETIME};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    LastShortage, SiteNode,
    closing::TunnelUse,
    full_size::FullSize,
    idle::Pauses,
    network::SiteNetwork,
    paths::{change, distinct, handshake_timeout, late_handshakes},
    round_trips::RoundTrips,
    streams::CountersByNode,
};
use crate::{
    error::TunnelError,
    liveness::{Liveness, ReceivedBytes},
    probe::{self, Activity, KEEPALIVE, PROBE_INTERVAL, PROBE_PORT, Probe},
    wireguard::{Device, HandshakeReplies, Peer, PeerChange},
};

/// Interval for checking all paths. A dead one is detected later by at most this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(125);

/// Length of the IP and UDP headers of a probe, and of the small probe that is sent together with a full-size one.
const PROBE_HEADERS: usize = 28;
const SMALL_PROBE: usize = 16;

/// Without probes, a datagram is sent through every tunnel at this interval, like Newt's keepalive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Without probes, a tunnel is alive for this time after its last handshake. WireGuard repeats the handshake every two
/// minutes, and a Newt needs two minutes to detect a failed node.
const SESSION_LIFETIME: Duration = Duration::from_secs(240);

/// Before WireGuard stops, it needs this time to send the packets that reset the remaining connections. Otherwise, nodes
/// would wait for a response until their next keepalive.
const CLOSE_DELAY: Duration = Duration::from_millis(100);

/// Capacity of the queue of [`Wake`]. If it is full, the task is about to end these pauses anyway.
const WAKES_MAX: usize = 64;

/// A reason to end pauses of probes.
#[derive(Clone, Copy)]
pub(super) enum Wake {
    /// The node with this tunnel address has opened a flow.
    Flow(IpAddr),
    /// Any node might have failed.
    All,
}

/// A node and the state of its tunnel.
struct Path {
    node: SiteNode,
    /// Time of the last response or forced handshake.
    last_response: Instant,
    /// Number of consecutive handshakes with a late response.
    late_handshakes: u32,
    /// Random value from 0 to 1 that delays the next forced handshake.
    jitter: f64,
    pauses: Pauses,
}

impl Path {
    fn new(node: SiteNode) -> Self {
        let now = Instant::now();
        Self {
            node,
            last_response: now,
            late_handshakes: 0,
            jitter: rand::random(),
            pauses: Pauses::new(now),
        }
    }
}

/// Where the task publishes what it measures.
pub(super) struct Measurements {
    pub(super) seen: watch::Sender<BTreeMap<NodeId, Reachability>>,
    pub(super) full_size_lost: watch::Sender<bool>,
    pub(super) round_trips: Arc<Mutex<RoundTrips>>,
}

/// The task of [`super::SiteTunnels`].
pub struct SiteTask {
    network: SiteNetwork,
    mtu: u16,
    device: Device,
    handshake_replies: HandshakeReplies,
    probes: Option<mpsc::Receiver<(SocketAddrV4, Bytes)>>,
    wanted: watch::Receiver<Vec<SiteNode>>,
    paths: BTreeMap<NodeId, Path>,
    liveness: Liveness<NodeId>,
    seen: watch::Sender<BTreeMap<NodeId, Reachability>>,
    full_size: BTreeMap<NodeId, FullSize>,
    full_size_lost: watch::Sender<bool>,
    round_trips: Arc<Mutex<RoundTrips>>,
    pub(super) last_shortage: LastShortage,
    pub(super) tunnel_use: Arc<Mutex<TunnelUse>>,
    pub(super) stream_counters: CountersByNode,
    pub(super) granted_streams: watch::Sender<BTreeMap<NodeId, usize>>,
    pub(super) wake_sender: mpsc::Sender<Wake>,
    wakes: mpsc::Receiver<Wake>,
    probing: bool,
    is_stopping: bool,
    /// Time of the next probes.
    probe_at: Instant,
}

impl SiteTask {
    pub(super) fn new(
        network: SiteNetwork,
        mtu: u16,
        device: Device,
        handshake_replies: HandshakeReplies,
        probes: mpsc::Receiver<(SocketAddrV4, Bytes)>,
        wanted: watch::Receiver<Vec<SiteNode>>,
        Measurements { seen, full_size_lost, round_trips }: Measurements,
    ) -> Self {
        let (wake_sender, wakes) = mpsc::channel(WAKES_MAX);
        Self {
            network,
            mtu,
            device,
            handshake_replies,
            probes: Some(probes),
            wanted,
            paths: BTreeMap::new(),
            liveness: Liveness::new(),
            seen,
            full_size: BTreeMap::new(),
            full_size_lost,
            round_trips,
            last_shortage: LastShortage::default(),
            tunnel_use: Arc::default(),
            stream_counters: CountersByNode::default(),
            granted_streams: watch::Sender::default(),
            wake_sender,
            wakes,
            probing: true,
            is_stopping: false,
            probe_at: Instant::now(),
        }
    }

    /// Makes the site behave like a Newt: it sends no probes and leaves all handshakes to WireGuard.
    #[must_use]
    pub fn without_probes(mut self) -> Self {
        self.probing = false;
        self
    }

    /// Runs until shutdown, or until the last [`super::SiteTunnels`] is dropped. Then it ends all flows and closes the
    /// socket.
    ///
    /// # Errors
    /// The WireGuard device fails, or the network namespace no longer exists.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), TunnelError> {
        let network = self.network.clone();
        let ended = tokio::select! {
            ended = network.run(&shutdown) => ended,
            ended = self.run_loop() => ended,
        };
        // Otherwise, the nodes would use the tunnels until the end of their pauses.
        self.is_stopping = true;
        self.wake_all();
        network.close().await;
        sleep(CLOSE_DELAY).await;
        self.device.close().await;
        ended
    }

    async fn run_loop(&mut self) -> Result<(), TunnelError> {
        let Some(mut probes) = self.probes.take() else { return Ok(()) };
        let mut check_at = Instant::now();
        self.wanted.mark_changed();
        loop {
            // Tunnels that have paused together continue together.
            let after_pauses = self.end_of_all_pauses().map(|end| end + CHECK_INTERVAL / 4);
            let due = after_pauses.map_or(check_at, |end| end.max(check_at));
            tokio::select! {
                changed = self.wanted.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    self.update_peers().await?;
                }
                probe = probes.recv() => {
                    let Some((from, payload)) = probe else { return Ok(()) };
                    self.handle_datagram(from, &payload);
                }
                Some(wake) = self.wakes.recv() => match wake {
                    Wake::Flow(from) => self.wake_where(|node| IpAddr::V4(node.address) == from),
                    Wake::All => self.wake_all(),
                },
                () = sleep_until(due.into()) => {
                    check_at = Instant::now() + CHECK_INTERVAL;
                    self.check_paths().await?;
                }
            }
        }
    }

    /// Returns when the first pause ends, if all tunnels have one. Until then, there is nothing to check.
    fn end_of_all_pauses(&self) -> Option<Instant> {
        self.paths.values().map(|path| path.pauses.paused_until()).min().flatten()
    }

    /// Updates the WireGuard peers to match the list of nodes.
    async fn update_peers(&mut self) -> Result<(), TunnelError> {
        let wanted = distinct(&self.wanted.borrow_and_update());
        let now = self.paths.iter().map(|(id, path)| (*id, path.node)).collect();
        let change = change(&now, &wanted);
        self.wake_all();
        let peers = PeerChange {
            remove: change.remove.iter().map(|node| node.key).collect(),
            add: change.add.iter().map(peer).collect(),
        };
        self.device.change(peers).await?;
        for node in &change.remove {
            self.paths.remove(&node.node);
            self.liveness.remove(node.node);
            self.full_size.remove(&node.node);
            self.round_trips.lock().remove(node.node);
            self.tunnel_use.lock().remove(node.node);
            self.stream_counters.lock().remove(&node.node);
            self.granted_streams.send_if_modified(|grants| grants.remove(&node.node).is_some());
        }
        for node in change.add {
            self.paths.insert(node.node, Path::new(node));
            self.liveness.add(node.node, clock::now());
            self.probe(&node);
        }
        for node in change.moved {
            if self.liveness.is_alive(node.node) {
                self.device.set_endpoint(peer(&node)).await?;
            } else {
                // A handshake with the old endpoint gets no response, and WireGuard would wait before it repeats it.
                self.force_handshake(&node).await?;
                self.probe(&node);
            }
            if let Some(path) = self.paths.get_mut(&node.node) {
                path.node = node;
            }
        }
        self.seen.send_replace(self.liveness.seen());
        Ok(())
    }

    /// Handles a datagram on the probe port.
    fn handle_datagram(&mut self, from: SocketAddrV4, payload: &[u8]) {
        if payload == KEEPALIVE {
            return self.wake_where(|node| node.address == *from.ip());
        }
        let path = self.paths.values_mut().find(|path| path.node.address == *from.ip());
        let (Some(path), Some(Probe::Response(sequence))) = (path, Probe::decode(payload)) else { return };
        let now = Instant::now();
        (path.last_response, path.late_handshakes) = (now, 0);
        let node = path.node.node;
        let is_size_test = self.full_size.entry(node).or_default().record_response(sequence);
        if !is_size_test {
            self.tunnel_use.lock().record_response(node, Activity::of(payload), now);
        }
        if let Some(granted) = probe::grant_in(payload) {
            self.granted_streams.send_if_modified(|grants| grants.insert(node, granted) != Some(granted));
        }
        let round_trip =
            if is_size_test { None } else { self.round_trips.lock().record_response(node, sequence, now) };
        if let Some(round_trip) = round_trip {
            self.liveness.record_round_trip(node, round_trip, now);
            if let Some(counters) = self.stream_counters.lock().get(&node) {
                counters.set_round_trip(self.liveness.round_trip(node));
            }
            self.round_trips.lock().slow = self.liveness.round_trip(node);
        }
        if !is_size_test {
            path.pauses.is_crowded = probe::is_crowded(payload);
            let crowded = &mut self.tunnel_use.lock().crowded;
            match path.pauses.is_crowded {
                true => crowded.insert(node),
                false => crowded.remove(&node),
            };
        }
        let begins_pause = match round_trip {
            Some(round_trip) => path.pauses.record_response(Activity::of(payload), round_trip, now),
            None if path.pauses.is_paused(now) => return,
            None => false,
        };
        let (is_busy, is_crowded) = (path.pauses.is_busy(now), path.pauses.is_crowded);
        self.mark_alive(node);
        if begins_pause {
            self.liveness.pause(node, now);
        }
        if is_crowded {
            self.liveness.allow_delay(node);
        }
        if is_busy {
            self.wake_all();
        }
    }

    /// Ends the pauses of some tunnels, and probes them immediately.
    fn wake_where(&mut self, is_selected: impl Fn(&SiteNode) -> bool) {
        let now = Instant::now();
        let mut woken = Vec::new();
        for path in self.paths.values_mut() {
            if is_selected(&path.node) && path.pauses.end(now) {
                if !path.pauses.is_crowded {
                    self.liveness.wake(path.node.node, now);
                }
                woken.push(path.node);
            }
        }
        for node in &woken {
            self.probe(node);
        }
    }

    /// Ends all pauses, and prevents new ones for a while.
    fn wake_all(&mut self) {
        let now = Instant::now();
        for path in self.paths.values_mut() {
            path.pauses.stay_awake(now);
            // After the failure of one node, all sites probe the others at once, which delays the responses.
            if !path.pauses.is_crowded {
                self.liveness.wake(path.node.node, now);
            }
        }
        self.wake_where(|_| true);
    }

    fn mark_alive(&mut self, node: NodeId) {
        if self.liveness.record_probe(node, Instant::now(), clock::now()) {
            tracing::info!(%node, "tunnel is alive");
            self.seen.send_replace(self.liveness.seen());
        }
    }

    /// Treats a recent handshake like a response to a probe.
    async fn read_handshakes(&mut self) -> Result<(), TunnelError> {
        for reading in self.device.read().await? {
            let path = self.paths.values().find(|path| path.node.key == reading.key);
            if let Some(node) = path.map(|path| path.node.node)
                && reading.last_handshake.is_some_and(|age| age < SESSION_LIFETIME)
            {
                self.mark_alive(node);
            }
        }
        Ok(())
    }

    /// Reads the counters of the nodes whose responses are late. On a full line, probes are lost while data arrives.
    async fn read_counters(&mut self) -> Result<(), TunnelError> {
        for reading in self.device.read().await? {
            if let Some(path) = self.paths.values().find(|path| path.node.key == reading.key) {
                let node = path.node.node;
                let streams = self.stream_counters.lock().get(&node).cloned().unwrap_or_default();
                let received = ReceivedBytes {
                    in_packets: reading.received,
                    in_streams: streams.received(),
                    sent_in_streams: streams.sent(),
                };
                self.liveness.record_data_between_probes(node, received, Instant::now());
            }
        }
        Ok(())
    }

    /// Sends due probes, detects dead tunnels and forces handshakes.
    async fn check_paths(&mut self) -> Result<(), TunnelError> {
        if !self.probing {
            self.read_handshakes().await?;
        } else if self.liveness.first_late_probe().is_some_and(|late| late <= Instant::now()) {
            self.read_counters().await?;
        }
        let now = Instant::now();
        if self.liveness.tick(now, clock::now()) {
            let dead: Vec<_> =
                self.paths.keys().filter(|node| !self.liveness.is_alive(**node)).map(|node| node.0).collect();
            tracing::info!(?dead, "tunnels not responding");
            self.seen.send_replace(self.liveness.seen());
            self.wake_all();
        }
        let mut not_responding = Vec::new();
        for path in self.paths.values_mut().filter(|_| self.probing) {
            let reply = self.handshake_replies.since(path.node.endpoint, path.last_response);
            let lifetime = self.liveness.lifetime(path.node.node);
            let timeout = handshake_timeout(lifetime, reply, path.late_handshakes, path.jitter);
            // A new handshake would discard the packets that are still arriving.
            if now.saturating_duration_since(path.last_response) > timeout
                && !self.liveness.is_alive(path.node.node)
            {
                let is_crowded = path.pauses.is_crowded;
                let late_handshakes = late_handshakes(path.late_handshakes, reply.is_some() || is_crowded);
                *path = Path { late_handshakes, ..Path::new(path.node) };
                path.pauses.is_crowded = is_crowded;
                not_responding.push(path.node);
            }
        }
        for node in &not_responding {
            self.force_handshake(node).await?;
        }
        // This function might be called late, so compare with the clock. If the probes are due before half of the next
        // interval, send them now.
        let probes_due = now + CHECK_INTERVAL / 2 >= self.probe_at;
        if probes_due {
            self.probe_at = now + if self.probing { PROBE_INTERVAL } else { KEEPALIVE_INTERVAL };
        }
        let mut due = not_responding;
        for path in self.paths.values_mut() {
            if probes_due && !path.pauses.is_paused(now) && !due.contains(&path.node) {
                path.pauses.record_probe(now);
                due.push(path.node);
            }
        }
        due.iter().for_each(|node| self.probe(node));
        if self.probing {
            self.send_full_size_probes(now);
        }
        Ok(())
    }

    /// Sends full-size probes through the live tunnels.
    fn send_full_size_probes(&mut self, now: Instant) {
        let has_succeeded = self.full_size.values().any(|full_size| full_size.has_succeeded);
        for path in self.paths.values().filter(|path| self.liveness.is_alive(path.node.node)) {
            let full_size = self.full_size.entry(path.node.node).or_default();
            // All tunnels share the line of the site, which can be full when another one opens.
            full_size.has_succeeded |= has_succeeded;
            if path.pauses.is_idle() && full_size.can_wait(now) {
                continue;
            }
            let Some((small, full)) = full_size.next(now) else { continue };
            if full_size.is_lost() {
                // The result is known. The kernel might send the next packets together with this one, and lose them as well.
                continue;
            }
            let to = SocketAddrV4::new(path.node.address, PROBE_PORT);
            self.network.send_probe(to, &Probe::Request(small).padded(SMALL_PROBE));
            self.network.send_probe(to, &Probe::Request(full).padded(usize::from(self.mtu) - PROBE_HEADERS));
        }
        let lost = self.full_size.values().any(FullSize::is_lost);
        self.full_size_lost.send_if_modified(|known| std::mem::replace(known, lost) != lost);
    }

    /// Creates the peer again without a session, so that the next packet triggers a handshake. WireGuard itself would
    /// continue to use a session that a restarted node has lost, and stop trying after 90 seconds.
    async fn force_handshake(&self, node: &SiteNode) -> Result<(), TunnelError> {
        self.device.change(PeerChange { remove: vec![node.key], add: vec![peer(node)] }).await
    }

    /// Whether even a crowded node must detect the loss of these tunnels early, because something else would replace them.
    fn needs_frequent_probes(&self, now: Instant) -> bool {
        self.is_stopping
            || self.tunnel_use.lock().has_spare
            || self.paths.values().any(|path| path.pauses.is_busy(now))
    }

    /// Sends a probe, or a keepalive if probes are disabled. If it is lost, the next one replaces it.
    fn probe(&self, node: &SiteNode) {
        let to = SocketAddrV4::new(node.address, PROBE_PORT);
        if !self.probing {
            return self.network.send_probe(to, KEEPALIVE);
        }
        let now = Instant::now();
        let sequence = self.round_trips.lock().record_probe(now);
        let shortage = self.last_shortage.lock().filter(|(_, at)| at.elapsed() < REFUSAL_LIFETIME);
        let shortage = shortage.map(|(shortage, _)| shortage).or_else(crate::site_udp_limit::shortage);
        let mut request = Probe::Request(sequence).encode_with(shortage);
        let round_trip = self.liveness.round_trip(node.node);
        if !round_trip.is_zero() {
            probe::write_round_trip(&mut request, round_trip);
        }
        if !self.needs_frequent_probes(now) {
            let can_pause = self.paths.get(&node.node).is_some_and(|path| path.pauses.can_pause(now));
            let activity = if can_pause && round_trip.is_zero() { Activity::Idle } else { Activity::Unused };
            activity.write_to(&mut request);
        }
        if self.tunnel_use.lock().closing.contains(&node.node) {
            probe::mark_closing(&mut request);
        }
        self.network.send_probe(to, &request);
    }
}

fn peer(node: &SiteNode) -> Peer {
    Peer { key: node.key, address: node.address, endpoint: Some(node.endpoint) }
}
