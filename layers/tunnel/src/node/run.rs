//! The node's loop: responds to probes and detects which tunnels are alive.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use pangolin_core::{SiteId, model::observation::Shortage};
use pangolin_host::clock;
use tokio::{net::UdpSocket, sync::mpsc, task::JoinSet, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::{
    State, TunnelLayer,
    dial::{NodeNetwork, udp_socket},
    missing_probes::Reading,
    network_test::NetworkTest,
};
use crate::{
    error::TunnelError,
    liveness::{COUNTER_INTERVAL, PROBE_LATE, Pace, ReceivedBytes},
    probe::{self, Activity, KEEPALIVE, PROBE_PORT, Probe, probe_rule},
    stack::Stack,
    streams::StreamCounters,
    wireguard::{PeerState, is_interface_gone},
};

/// Minimum interval for reading the counters. It grows, so that reading takes at most one fiftieth of the time.
const COUNTER_INTERVAL_MIN: Duration = Duration::from_millis(200);
const COUNTER_TIME_SHARE: u32 = 50;
/// Dead tunnels are detected later by up to this many times the duration of a search for them, but at most by the delay.
const EXPIRY_TIME_SHARE: u32 = 200;
const EXPIRY_DELAY_MAX: Duration = Duration::from_millis(100);
/// Interval for checking that the interface exists.
const INTERFACE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for testing whether the host drops the packets of the tunnel network.
const NETWORK_TEST_INTERVAL: Duration = Duration::from_secs(2);
/// Number of consecutive failures of that test after which the node selects another backend. A firewall can drop everything
/// while its rules are loaded.
const NETWORK_FAILURES_MAX: u32 = 3;
/// How long the shortage in a probe counts. Probes of the full size don't contain it.
const SHORTAGE_LIFETIME: Duration = Duration::from_secs(5);
/// Pause after an error of the probe socket, so that a permanent error does not cause a busy loop.
const ERROR_PAUSE: Duration = Duration::from_millis(200);

/// Maximum length of a probe, in bytes. It fits the largest MTU.
const PROBE_MAX: usize = 1500;

/// Receives probes and sends responses.
pub(super) enum ProbePort {
    Socket(Arc<UdpSocket>),
    Stack(Stack, mpsc::Receiver<(SocketAddrV4, Bytes)>),
}

/// A datagram on the probe port.
struct Received {
    from: SocketAddrV4,
    length: usize,
    probe: Option<Probe>,
    shortage: Option<Shortage>,
    activity: Activity,
    round_trip: Option<Duration>,
    is_closing: bool,
}

impl Received {
    fn new(from: SocketAddrV4, bytes: &[u8]) -> Self {
        Self {
            from,
            length: bytes.len(),
            probe: Probe::decode(bytes),
            shortage: Probe::shortage_in(bytes),
            activity: Activity::of(bytes),
            round_trip: probe::round_trip_in(bytes),
            is_closing: probe::is_closing(bytes),
        }
    }
}

impl ProbePort {
    pub(super) fn interface(name: &str, address: Ipv4Addr) -> Result<Self, TunnelError> {
        let bound = udp_socket(name).and_then(|socket| {
            socket.bind(&SocketAddr::from((address, PROBE_PORT)).into())?;
            UdpSocket::from_std(socket.into())
        });
        let listen = SocketAddr::from((address, PROBE_PORT));
        bound
            .map(Arc::new)
            .map(Self::Socket)
            .map_err(|source| TunnelError::Listen { address: listen, source })
    }

    async fn next(&mut self) -> io::Result<Received> {
        match self {
            Self::Socket(socket) => {
                let mut buffer = [0; PROBE_MAX];
                let (len, from) = socket.recv_from(&mut buffer).await?;
                match from {
                    SocketAddr::V4(from) => Ok(Received::new(from, &buffer[..len])),
                    SocketAddr::V6(_) => Err(io::ErrorKind::AddrNotAvailable.into()),
                }
            }
            Self::Stack(_, queue) => {
                let (from, payload) = queue.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
                Ok(Received::new(from, &payload))
            }
        }
    }

    /// Sends a response. If it is lost, the next one replaces it.
    fn respond(&self, to: SocketAddrV4, respond: &[u8]) {
        match self {
            Self::Socket(socket) => drop(socket.try_send_to(respond, SocketAddr::V4(to))),
            Self::Stack(stack, _) => stack.send_probe(to, respond),
        }
    }
}

/// The task of a [`TunnelLayer`].
pub struct TunnelTask {
    pub(super) layer: TunnelLayer,
    pub(super) probes: ProbePort,
}

impl TunnelTask {
    /// Runs until shutdown. Then it ends all connections and closes the socket and the interface.
    ///
    /// # Errors
    /// Another program deleted the interface, or its firewall rules can't be restored.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), TunnelError> {
        let layer = self.layer.clone();
        let _ends_streams = layer.0.closed.clone().drop_guard();
        let sessions = async {
            match &layer.0.node_network {
                NodeNetwork::Stack(stack) => stack.run(&shutdown).await,
                NodeNetwork::Interface { .. } => shutdown.cancelled().await,
            }
        };
        let socket = match &self.probes {
            ProbePort::Socket(socket) => Some(Arc::clone(socket)),
            ProbePort::Stack(..) => None,
        };
        let ended = tokio::select! {
            () = sessions => Ok(()),
            ended = layer.watch_tunnels(socket.as_deref()) => ended,
            error = layer.0.device.keep_filter() => Err(error),
            () = layer.respond_to_probes(&mut self.probes) => Ok(()),
            () = layer.start_handshakes() => Ok(()),
            () = layer.test_network() => Ok(()),
        };
        if let NodeNetwork::Stack(stack) = &layer.0.node_network {
            stack.close().await;
        }
        layer.0.device.close().await;
        ended
    }
}

impl TunnelLayer {
    async fn respond_to_probes(&self, probes: &mut ProbePort) {
        loop {
            match probes.next().await {
                Ok(received) => {
                    if let Some(Probe::Request(sequence)) = received.probe
                        && let Some(response) = self.answer_probe(&received, sequence)
                    {
                        probes.respond(received.from, &response);
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot receive tunnel probes, trying again");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Records a probe, and returns its response; none if no site has this address.
    fn answer_probe(&self, received: &Received, sequence: u32) -> Option<Vec<u8>> {
        let mut response = Probe::Response(sequence).padded(received.length);
        let mut state = self.0.state.lock();
        let site = state.sites.at_address(*received.from.ip())?;
        // Tests of the packet size don't end a pause.
        if received.length > probe::LEN && state.liveness.pace(site) == Pace::Paused {
            return Some(response);
        }
        let now = Instant::now();
        state.shortages.extend(received.shortage.map(|shortage| (site, (shortage, now))));
        if received.length == probe::LEN {
            state.liveness.record_reported_round_trip(site, received.round_trip, now);
            probe::write_grant(&mut response, state.grant_streams(site, now));
        }
        if state.liveness.record_probe(site, now, clock::now()) {
            tracing::info!(%site, "tunnel is alive");
            self.publish_tunnels(&state, [site]);
        }
        if received.length == probe::LEN
            && state.liveness.set_closing(site, received.is_closing, clock::now())
        {
            tracing::info!(%site, is_closing = received.is_closing, "the connector has changed its selection of this node");
            self.publish_tunnels(&state, [site]);
        }
        state.liveness.negotiate_pause(site, received.activity, now).write_to(&mut response);
        if state.liveness.is_crowded(received.activity) {
            probe::mark_crowded(&mut response);
        }
        Some(response)
    }

    /// `socket` is the probe socket, if probes pass the firewall of the host.
    async fn watch_tunnels(&self, socket: Option<&UdpSocket>) -> Result<(), TunnelError> {
        let mut check =
            tokio::time::interval_at(clock::next_beat(INTERFACE_INTERVAL).into(), INTERFACE_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_reading = Instant::now();
        let mut tests = JoinSet::new();
        loop {
            let began = Instant::now();
            let next_expiry = self.0.state.lock().liveness.next_expiry(began);
            // When thousands of tunnels fail, each has its own expiry, and a pass over all of them must find many.
            let next_expiry =
                next_expiry.max(began + (began.elapsed() * EXPIRY_TIME_SHARE).min(EXPIRY_DELAY_MAX));
            tokio::select! {
                () = tokio::time::sleep_until(next_expiry.into()) => self.update_liveness(),
                () = tokio::time::sleep_until(next_reading.into()) => {
                    let started = Instant::now();
                    let needed = self.read_counters(socket, &mut tests).await?;
                    let now = Instant::now();
                    let earliest = now + counter_pause(now - started);
                    let late = self.0.state.lock().liveness.first_late_probe();
                    // A flow can end a pause at any time.
                    let late = late.map_or(now + COUNTER_INTERVAL, |late| late.min(now + PROBE_LATE));
                    next_reading = if needed { earliest } else { late.max(earliest) };
                    self.update_liveness();
                }
                _ = check.tick() => {
                    self.check_interface()?;
                    self.report_shortages();
                    self.report_streams();
                }
            }
        }
    }

    /// Tests the firewall of the host again and again, because Tailscale can start after the node. Never returns.
    async fn test_network(&self) {
        if matches!(self.0.node_network, NodeNetwork::Interface { .. })
            && let Ok(test) = NetworkTest::open(self.0.address).await
        {
            let mut failures = 0;
            loop {
                let is_dropped = test.is_dropped().await;
                self.0.state.lock().is_network_dropped = is_dropped;
                failures = if is_dropped { NETWORK_FAILURES_MAX.min(failures + 1) } else { 0 };
                if failures == NETWORK_FAILURES_MAX && self.0.is_automatic {
                    self.0.needs_other_backend.cancel();
                }
                tokio::time::sleep_until(clock::next_beat(NETWORK_TEST_INTERVAL).into()).await;
            }
        }
        std::future::pending().await
    }

    fn report_shortages(&self) {
        let mut state = self.0.state.lock();
        state.shortages.retain(|_, (_, at)| at.elapsed() < SHORTAGE_LIFETIME);
        let current = state.shortages.iter().map(|(site, (shortage, _))| (*site, *shortage)).collect();
        if *self.0.full_connectors.borrow() != current {
            self.0.full_connectors.send_replace(current);
        }
    }

    fn update_liveness(&self) {
        let mut state = self.0.state.lock();
        if state.liveness.tick(Instant::now(), clock::now()) {
            let seen = state.liveness.seen();
            let alive = seen.values().filter(|seen| seen.alive).count();
            tracing::info!(alive, of = seen.len(), "live tunnels changed");
            self.0.seen.send_replace(seen);
        }
    }

    /// Reads WireGuard's counters and endpoints for sites without recent probes. Returns whether there are any.
    async fn read_counters(
        &self,
        socket: Option<&UdpSocket>,
        tests: &mut JoinSet<()>,
    ) -> Result<bool, TunnelError> {
        let needed = self.0.state.lock().liveness.needs_counters(Instant::now());
        let readings = if needed { self.0.device.read().await? } else { Vec::new() };
        let now = Instant::now();
        let mut state = self.0.state.lock();
        let unprobed = if needed { state.record_counters(&readings, now) } else { Vec::new() };
        let to_open = state.missing_probes.record(unprobed, now);
        let to_open = state.addresses(&to_open);
        let are_dropped = state.missing_probes.are_dropped();
        let is_blocked = state.liveness.are_all_blocked(now) || are_dropped && state.is_network_dropped;
        self.start_connection_tests(&mut state, tests, now);
        let mut silent = state.liveness.silent_peers(now);
        silent.extend(state.liveness.peers_to_wake(now));
        let silent = state.addresses(&silent);
        if let Some(endpoints) = state.endpoints.take_changes(now) {
            self.0.endpoints.send_replace(endpoints);
        }
        drop(state);
        if let (Some(socket), NodeNetwork::Interface { name, .. }) = (socket, &self.0.node_network) {
            for address in to_open {
                if let Err(error) = socket.try_send_to(KEEPALIVE, (address, PROBE_PORT).into()) {
                    tracing::debug!(%address, %error, "failed to open the flow for the probes of a site");
                }
            }
            self.report_dropped_probes(name, are_dropped && !is_blocked);
            self.report_dropped_connections(name, is_blocked);
        }
        for address in silent {
            // Newt does not listen on this port, and its error response shows that it is alive. A connector ends its pause.
            if let Err(error) = self.send_keepalive(address) {
                tracing::debug!(%address, %error, "failed to send a tunnel probe to a site");
            }
        }
        Ok(needed)
    }

    fn report_dropped_probes(&self, interface: &str, are_dropped: bool) {
        if are_dropped == self.0.dropped_probes.borrow().is_some() {
            return;
        }
        if are_dropped {
            let rule = probe_rule(interface);
            tracing::warn!(
                "the firewall of this host drops the probes of sites, so their tunnels don't work: {rule}"
            );
        }
        self.0.dropped_probes.send_replace(are_dropped.then(|| interface.to_owned()));
    }

    fn report_dropped_connections(&self, interface: &str, are_dropped: bool) {
        if are_dropped == self.0.dropped_connections.borrow().is_some() {
            return;
        }
        if are_dropped {
            tracing::warn!(
                interface,
                "the firewall of this host drops the responses of sites: accept them, or set tunnel.backend to in-process"
            );
        }
        self.0.dropped_connections.send_replace(are_dropped.then(|| interface.to_owned()));
    }

    fn check_interface(&self) -> Result<(), TunnelError> {
        match &self.0.node_network {
            NodeNetwork::Interface { name, .. } if is_interface_gone(name) => {
                Err(TunnelError::InterfaceGone { name: name.clone() })
            }
            _ => Ok(()),
        }
    }
}

impl State {
    /// Records WireGuard's counters. Returns those of the sites without a recent probe.
    fn record_counters(&mut self, readings: &[PeerState], now: Instant) -> Vec<Reading> {
        let mut unprobed = Vec::new();
        for reading in readings {
            let Some(site) = self.sites.with_key(reading.key) else { continue };
            let sends_probes =
                self.liveness.has_probed(site) || self.sites.get(site).is_some_and(|peer| peer.sends_probes);
            if !sends_probes || !self.liveness.is_receiving(site, now) {
                unprobed.push(Reading { site, received: reading.received, sends_probes });
            }
            // Without responses to its probes, such a connector does not use the tunnel. So data alone proves nothing.
            if sends_probes {
                let received = ReceivedBytes {
                    in_packets: reading.received,
                    in_streams: self.stream_bytes_from(site),
                    sent_in_streams: self.streams.counters(site).map_or(0, StreamCounters::sent),
                };
                self.liveness.record_data_between_probes(site, received, now);
                continue;
            }
            self.liveness.record_data(site, reading.received, now);
            if let Some((endpoint, at)) = reading.endpoint.zip(self.liveness.last_data(site)) {
                self.endpoints.record(reading.key, endpoint, at);
            }
        }
        unprobed
    }

    fn addresses(&self, sites: &[SiteId]) -> Vec<Ipv4Addr> {
        sites.iter().filter_map(|site| self.sites.get(*site)).map(|peer| peer.address).collect()
    }
}

/// Returns the shortest time until the next reading of the counters. `took` is the duration of the last one. The interval is
/// short, because a Newt that has moved to this node gets no requests until this node has detected it.
fn counter_pause(took: Duration) -> Duration {
    (took * COUNTER_TIME_SHARE).clamp(COUNTER_INTERVAL_MIN, COUNTER_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read_less_often_if_that_is_slow() {
        let ms = Duration::from_millis;
        let cases = [(ms(0), 200), (ms(10), 500), (ms(30), 1000)];
        for (took, expected) in cases {
            assert_eq!(counter_pause(took), ms(expected), "{took:?}");
        }
    }
}
