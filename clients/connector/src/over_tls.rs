//! Decides for each node whether its tunnel uses UDP, or a *TLS link* because the network blocks UDP.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use pangolin_core::{
    NodeId, Timestamp,
    model::{observation::Reachability, record::TunnelKey},
};
use pangolin_http::Backoff;
use pangolin_tunnel::{site::SiteNode, slow_line};

use crate::{
    access::Access,
    delay::connector_delay,
    desired::DesiredState,
    line,
    tls_link::TlsLink,
    udp_endpoints::{EndpointNames, UdpEndpoint, with_route},
};

/// A tunnel that has been dead over UDP for this time gets a TLS link. A node responds to the first probe within a
/// round trip. Shorter interruptions are not worth a link.
const UDP_TIMEOUT: Duration = Duration::from_secs(4);
/// When many connectors lose UDP at the same time, they open their TLS links within this time.
const TLS_DELAY_MAX: Duration = Duration::from_secs(1);
/// Time for UDP after the TLS link has opened or failed. Handshakes are repeated every second. If the whole network was
/// down, both transports recover at the same time, and UDP is the better one.
const UDP_PRIORITY_TIME: Duration = Duration::from_millis(1500);
/// Time for either transport at a crowded node, which gets a handshake only every 8 seconds.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a tunnel to work over an open TLS link: some round trips and a repeated handshake.
const TLS_TIMEOUT: Duration = Duration::from_secs(3);
/// After each open TLS link without a working tunnel, both timeouts are doubled, up to this factor. The node
/// is up, but might need more time.
const BACKOFF_FACTOR_MAX: u32 = 4;
/// Additional time for a node that replies to handshakes over UDP. If it is busy, a tunnel takes longer, and a TLS link
/// would add to its load. After this time, the network might block other datagrams of the tunnel.
const BUSY_TIME: Duration = Duration::from_secs(60);
/// Some firewalls block a flow only after its first datagrams. If a tunnel that has returned to UDP fails within this time …
const UDP_CONFIRMED: Duration = Duration::from_secs(60);
/// … it stays with TLS for this time.
const UDP_RETRY: Duration = Duration::from_secs(600);

/// Transport of the datagrams to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Plain UDP.
    Udp,
    /// A WebSocket over TLS.
    Tls,
}

/// State of the transport to a node.
#[derive(Clone, Copy, Debug)]
pub struct TransportState {
    /// The current transport.
    pub transport: Transport,
    /// Time of the last change.
    pub since: Timestamp,
    /// State of the tunnel.
    pub path: Option<Reachability>,
    /// When WireGuard at the node last replied to a handshake over UDP.
    pub last_reply: Option<Timestamp>,
    /// Whether the node has responded over UDP while the tunnel used TLS.
    pub udp_responds: bool,
    /// When the TLS link opened; none if it is not open.
    pub open_since: Option<Timestamp>,
    /// Timeout of UDP before a TLS link is opened.
    pub timeout: Duration,
    /// Number of consecutive open TLS links without a working tunnel.
    pub failures: u32,
    /// Whether the tunnel has used TLS when it was last alive. Then UDP gets no priority, because it is probably still blocked.
    pub was_over_tls: bool,
    /// The round trip of a slow line, otherwise zero.
    pub round_trip: Duration,
    /// Whether the node was crowded when the tunnel last worked.
    pub is_crowded: bool,
    /// Since when the connector has a control socket; none if it has none.
    pub connected_since: Option<Timestamp>,
}

impl TransportState {
    fn alive(&self) -> bool {
        self.path.is_some_and(|seen| seen.alive)
    }

    /// How long the tunnel has been alive or dead with this transport.
    fn unchanged_for(&self, now: Timestamp) -> Duration {
        let since = self.path.map_or(self.since, |seen| seen.since.max(self.since));
        let last_reply = self.last_reply.filter(|_| self.transport == Transport::Udp && !self.alive());
        now.since(udp_silent_since(since, last_reply))
    }

    /// Whether a TLS link would probably only add to the load of a crowded node, because UDP has not failed alone.
    fn spares_node(&self, now: Timestamp) -> bool {
        let failed_alone_for =
            self.connected_since.map(|since| now.since(since).min(self.unchanged_for(now)));
        self.is_crowded && !self.was_over_tls && failed_alone_for.is_none_or(|time| time <= CROWDED_TIMEOUT)
    }

    /// Doubles a timeout according to the number of failures.
    fn with_backoff(&self, first: Duration) -> Duration {
        Backoff { first, max: first * BACKOFF_FACTOR_MAX }.doubled(self.failures)
    }

    /// The new number of consecutive failures if `next` is the next transport.
    fn failures_after(&self, next: Transport) -> u32 {
        match (self.transport, next) {
            _ if self.alive() || self.has_failed() => 0,
            (Transport::Tls, Transport::Udp) => self.failures.saturating_add(1),
            _ => self.failures,
        }
    }

    /// Whether the tunnel was alive with this transport, and is now dead.
    fn has_failed(&self) -> bool {
        self.path.is_some_and(|seen| !seen.alive && seen.since > self.since)
    }
}

/// Since when nothing has arrived over UDP, if no tunnel has been alive since `dead`.
fn udp_silent_since(dead: Timestamp, last_reply: Option<Timestamp>) -> Timestamp {
    last_reply.map_or(dead, |last_reply| last_reply.clamp(dead, dead + BUSY_TIME))
}

/// Returns the next transport. It switches to TLS only if the link is open and UDP does not work, and back as soon as
/// the tunnel is dead. So it never waits for one transport while the other one might work. Pure.
#[must_use]
pub fn next_transport(state: &TransportState, now: Timestamp) -> Transport {
    let has_priority = !state.was_over_tls || state.failures > 0;
    let udp_first = if !has_priority {
        Duration::ZERO
    } else if state.is_crowded && !state.was_over_tls {
        CROWDED_TIMEOUT
    } else {
        state.with_backoff(UDP_PRIORITY_TIME)
    };
    let mut tls_timeout = slow_line::extend(state.with_backoff(TLS_TIMEOUT), state.round_trip);
    if state.is_crowded {
        tls_timeout = tls_timeout.max(CROWDED_TIMEOUT);
    }
    let link_is_ready = state.open_since.is_some_and(|open_since| now.since(open_since) > udp_first);
    match state.transport {
        Transport::Udp if !state.alive() && link_is_ready && state.unchanged_for(now) > udp_first => {
            Transport::Tls
        }
        Transport::Tls
            if !state.alive() && (state.has_failed() || state.unchanged_for(now) > tls_timeout) =>
        {
            Transport::Udp
        }
        Transport::Tls if state.alive() && state.udp_responds => Transport::Udp,
        same => same,
    }
}

/// What to do with the TLS link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// Keep the current state.
    Same,
    /// Open a new link. An existing one is closed, because its connection might be broken.
    Start,
    /// Close the link.
    Stop,
}

/// Returns what to do with the TLS link if `next` is the next transport. `exists` is true if there is a link, open or
/// not. Pure.
#[must_use]
pub fn link_change(state: &TransportState, next: Transport, exists: bool, now: Timestamp) -> LinkChange {
    match (state.transport, next) {
        // The connection might belong to a previous network.
        (Transport::Tls, Transport::Udp) if !state.alive() => LinkChange::Start,
        (Transport::Udp, Transport::Udp)
            if state.alive() && exists && state.unchanged_for(now) > UDP_PRIORITY_TIME =>
        {
            LinkChange::Stop
        }
        (Transport::Udp, Transport::Udp)
            if !state.alive()
                && !exists
                && state.unchanged_for(now) > state.timeout
                && !state.spares_node(now) =>
        {
            LinkChange::Start
        }
        _ => LinkChange::Same,
    }
}

/// Detects from all tunnels whether the network blocks UDP. If so, a new node gets a TLS link immediately. Otherwise, a
/// connector with one tunnel that moves between nodes would never stay long enough at one of them. Pure.
#[derive(Debug, Default)]
pub struct UdpAvailability {
    blocked: bool,
    /// Since when no tunnel has been alive.
    dead_since: Option<Timestamp>,
}

impl UdpAvailability {
    /// Updates the state with the transports of all live tunnels. UDP counts as blocked if tunnels are alive only over
    /// TLS, or if none has been alive for `timeout`. It is not blocked while nodes reply to handshakes over UDP
    /// (`last_reply`).
    pub fn update(
        &mut self,
        alive: impl IntoIterator<Item = Transport>,
        last_reply: Option<Timestamp>,
        timeout: Duration,
        now: Timestamp,
    ) {
        let mut any = false;
        let mut udp = false;
        for transport in alive {
            any = true;
            udp |= transport == Transport::Udp;
        }
        if any {
            (self.blocked, self.dead_since) = (!udp, None);
        } else {
            let dead = *self.dead_since.get_or_insert(now);
            self.blocked |= now.since(udp_silent_since(dead, last_reply)) > timeout;
        }
    }

    /// Returns the timeout of UDP before a TLS link is opened.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Duration {
        if self.blocked { Duration::ZERO } else { timeout }
    }
}

/// The transports of all nodes with a tunnel.
pub(crate) struct Transports {
    access: Arc<Access>,
    /// Timeout of UDP if it is not known to be blocked.
    timeout: Duration,
    udp: UdpAvailability,
    selected: BTreeMap<NodeId, NodeTransport>,
    /// The nodes with many sites.
    pub(crate) crowded: BTreeSet<NodeId>,
    /// Since when the connector has a control socket.
    pub(crate) connected_since: Option<Timestamp>,
}

struct NodeTransport {
    transport: Transport,
    since: Timestamp,
    udp: UdpEndpoint,
    link: Option<TlsLink>,
    failures: u32,
    was_over_tls: bool,
    /// UDP is not tested before this time.
    tests_from: Timestamp,
}

impl NodeTransport {
    fn new(endpoint: SocketAddr, now: Timestamp) -> Self {
        let udp = UdpEndpoint::new(endpoint, now);
        Self {
            transport: Transport::Udp,
            since: now,
            udp,
            link: None,
            failures: 0,
            was_over_tls: false,
            tests_from: now,
        }
    }
}

impl Transports {
    /// Creates the transports for the connector with this public key.
    pub(crate) fn new(access: Arc<Access>, public_key: TunnelKey) -> Self {
        let timeout = UDP_TIMEOUT + connector_delay(public_key, "way over TLS", TLS_DELAY_MAX);
        Self {
            access,
            timeout,
            udp: UdpAvailability::default(),
            selected: BTreeMap::new(),
            crowded: BTreeSet::new(),
            connected_since: None,
        }
    }

    /// Returns the transport of a node, and its endpoint for UDP if that is not the offered one.
    pub(crate) fn selected(&self, node: NodeId) -> Option<(Transport, Option<SocketAddr>)> {
        self.selected.get(&node).map(|selected| (selected.transport, selected.udp.alternative()))
    }

    /// Selects the transport of each node and sets its endpoint in `nodes`. `last_reply` returns when WireGuard at an
    /// endpoint last replied to a handshake.
    pub(crate) async fn set_endpoints(
        &mut self,
        nodes: &mut [SiteNode],
        desired: &DesiredState,
        paths: &BTreeMap<NodeId, Reachability>,
        names: &mut EndpointNames,
        last_reply: impl Fn(SocketAddr) -> Option<Timestamp>,
        now: Timestamp,
    ) {
        self.selected.retain(|id, _| nodes.iter().any(|node| node.node == *id));
        let alive = |id: &NodeId| paths.get(id).is_some_and(|seen| seen.alive);
        let transports =
            self.selected.iter().filter(|(id, _)| alive(id)).map(|(_, selected)| selected.transport);
        let latest_reply =
            self.selected.values().filter_map(|selected| last_reply(selected.udp.current)).max();
        self.udp.update(transports, latest_reply, self.timeout, now);
        for node in nodes {
            let offered = desired.nodes.iter().find(|offered| offered.id == node.node);
            // The cluster did not send the address of this node's edge, so only UDP is possible.
            let Some((offered, Ok(control))) = offered.map(|offered| (offered, offered.control.parse()))
            else {
                continue;
            };
            let selected =
                self.selected.entry(node.node).or_insert_with(|| NodeTransport::new(node.endpoint, now));
            selected.udp.follow(node.endpoint, now);
            selected.link.take_if(|link| link.control != control);
            let responding = selected.link.as_ref().and_then(TlsLink::responding_endpoint);
            let state = TransportState {
                transport: selected.transport,
                since: selected.since,
                path: paths.get(&node.node).copied(),
                last_reply: last_reply(selected.udp.current),
                udp_responds: responding.is_some(),
                open_since: selected.link.as_ref().and_then(TlsLink::open_since),
                timeout: self.udp.timeout(self.timeout),
                failures: selected.failures,
                was_over_tls: selected.was_over_tls,
                round_trip: line::round_trip(),
                is_crowded: self.crowded.contains(&node.node),
                connected_since: self.connected_since,
            };
            if state.alive() {
                selected.was_over_tls = selected.transport == Transport::Tls;
            }
            let next = next_transport(&state, now);
            selected.failures = state.failures_after(next);
            match link_change(&state, next, selected.link.is_some(), now) {
                LinkChange::Same => {}
                LinkChange::Stop => selected.link = None,
                LinkChange::Start => {
                    tracing::info!(node = %node.node, udp = %selected.udp.current, "no response over UDP, opening a connection over TLS");
                    selected.link = TlsLink::start(&self.access, node.node, control).await;
                }
            }
            if next != selected.transport {
                tracing::info!(node = %node.node, over_tls = next == Transport::Tls, "tunnel transport changed");
                // UDP that has worked for a while was not a false result.
                if next == Transport::Tls && now.since(selected.since) > UDP_CONFIRMED {
                    selected.tests_from = now;
                }
                (selected.transport, selected.since) = (next, now);
                selected.udp.select(responding.unwrap_or(selected.udp.current), now);
                selected.tests_from = responding.map_or(selected.tests_from, |_| now + UDP_RETRY);
            }
            let mut all = || names.all_of(offered, &self.access.learned.borrow());
            if next == Transport::Udp && !state.alive() {
                selected.udp.try_next(state.unchanged_for(now), &with_route(all()), now);
            }
            let tested =
                (next == Transport::Tls).then(|| if now >= selected.tests_from { all() } else { Vec::new() });
            let link = selected.link.as_ref().inspect(|link| link.set_use(tested));
            node.endpoint =
                link.filter(|_| next == Transport::Tls).map_or(selected.udp.current, |link| link.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alive(ms: u64) -> Option<Reachability> {
        Some(Reachability { alive: true, since: Timestamp(ms) })
    }

    fn dead(ms: u64) -> Option<Reachability> {
        Some(Reachability { alive: false, since: Timestamp(ms) })
    }

    /// A new node without a tunnel.
    fn new_node() -> TransportState {
        TransportState {
            transport: Transport::Udp,
            since: Timestamp(0),
            path: None,
            last_reply: None,
            udp_responds: false,
            open_since: None,
            timeout: UDP_TIMEOUT,
            failures: 0,
            was_over_tls: false,
            round_trip: Duration::ZERO,
            is_crowded: false,
            connected_since: None,
        }
    }

    #[test]
    fn a_crowded_node_gets_a_tls_link_only_if_udp_fails_alone() {
        let crowded = TransportState { path: dead(0), is_crowded: true, ..new_node() };
        let connected = |ms| TransportState { connected_since: Some(Timestamp(ms)), ..crowded };
        for (what, state, expected) in [
            ("the line is down", crowded, LinkChange::Same),
            ("the line has just returned", connected(25_000), LinkChange::Same),
            ("only UDP fails", connected(0), LinkChange::Start),
            ("UDP was blocked before", TransportState { was_over_tls: true, ..crowded }, LinkChange::Start),
        ] {
            assert_eq!(link_change(&state, Transport::Udp, false, Timestamp(30_000)), expected, "{what}");
        }
        let open = TransportState { open_since: Some(Timestamp(30_000)), ..connected(0) };
        assert_eq!(next_transport(&open, Timestamp(39_000)), Transport::Udp);
        assert_eq!(next_transport(&open, Timestamp(41_000)), Transport::Tls);
    }

    #[test]
    fn a_site_without_udp_keeps_its_tls_link_until_the_next_handshake_with_a_crowded_node() {
        let waiting = TransportState {
            transport: Transport::Tls,
            path: dead(0),
            open_since: Some(Timestamp(0)),
            was_over_tls: true,
            is_crowded: true,
            ..new_node()
        };
        assert_eq!(next_transport(&waiting, Timestamp(9000)), Transport::Tls);
        assert_eq!(next_transport(&waiting, Timestamp(11_000)), Transport::Udp);
        let reopened = TransportState { transport: Transport::Udp, failures: 1, ..waiting };
        assert_eq!(next_transport(&reopened, Timestamp(3100)), Transport::Tls);
    }

    #[test]
    fn tls_is_used_only_while_it_works_and_udp_does_not() {
        let open_since = |ms| Some(Timestamp(ms));
        let cases = [
            ("not open yet", Transport::Udp, 0, dead(0), false, None, 99_000, Transport::Udp),
            ("just open", Transport::Udp, 0, dead(0), false, open_since(7000), 8000, Transport::Udp),
            (
                "open, and still nothing over UDP",
                Transport::Udp,
                0,
                dead(0),
                false,
                open_since(7000),
                8501,
                Transport::Tls,
            ),
            ("no tunnel yet", Transport::Udp, 0, None, false, open_since(7000), 8501, Transport::Tls),
            (
                "UDP works again",
                Transport::Udp,
                0,
                alive(8000),
                false,
                open_since(7000),
                9000,
                Transport::Udp,
            ),
            (
                "no tunnel over TLS yet",
                Transport::Tls,
                8501,
                dead(0),
                false,
                open_since(7000),
                11_000,
                Transport::Tls,
            ),
            (
                "no tunnel over TLS in time",
                Transport::Tls,
                8501,
                dead(0),
                false,
                open_since(7000),
                11_502,
                Transport::Udp,
            ),
            (
                "the tunnel fails over TLS",
                Transport::Tls,
                8501,
                dead(20_000),
                true,
                open_since(7000),
                20_000,
                Transport::Udp,
            ),
            (
                "UDP gets some time",
                Transport::Udp,
                20_000,
                dead(20_000),
                true,
                open_since(20_100),
                21_500,
                Transport::Udp,
            ),
            (
                "and does not work",
                Transport::Udp,
                20_000,
                dead(20_000),
                true,
                open_since(20_100),
                21_601,
                Transport::Tls,
            ),
            (
                "alive over TLS",
                Transport::Tls,
                10_000,
                alive(10_100),
                false,
                open_since(7000),
                610_000,
                Transport::Tls,
            ),
            (
                "the node responds over UDP",
                Transport::Tls,
                10_000,
                alive(10_100),
                true,
                open_since(7000),
                610_001,
                Transport::Udp,
            ),
            (
                "never without a response",
                Transport::Tls,
                10_000,
                alive(10_100),
                false,
                open_since(7000),
                9_999_999,
                Transport::Tls,
            ),
        ];
        for (what, transport, since, path, udp_responds, open_since, now, expected) in cases {
            let since = Timestamp(since);
            let state = TransportState { transport, since, path, udp_responds, open_since, ..new_node() };
            assert_eq!(next_transport(&state, Timestamp(now)), expected, "{what}");
        }
    }

    #[test]
    fn timeouts_grow_while_no_transport_works() {
        // The link is always open.
        let mut state = TransportState { open_since: Some(Timestamp(0)), ..new_node() };
        let mut changes = Vec::new();
        for now in (0..60_000).step_by(100).map(Timestamp) {
            let next = next_transport(&state, now);
            state.failures = state.failures_after(next);
            if next != state.transport {
                (state.transport, state.since) = (next, now);
                changes.push(now.0);
            }
        }
        assert_eq!(changes, [1600, 4700, 7800, 13_900, 20_000, 32_100, 38_200, 50_300, 56_400]);
        for (path, expected) in [(dead(0), 4), (alive(57_000), 0), (dead(57_000), 0)] {
            assert_eq!(TransportState { path, ..state }.failures_after(Transport::Tls), expected, "{path:?}");
        }
    }

    #[test]
    fn a_link_opens_before_it_is_needed_and_closes_when_udp_works() {
        use LinkChange::{Same, Start, Stop};
        let cases = [
            ("a short interruption", Transport::Udp, Transport::Udp, 0, dead(1000), false, 5000, Same),
            ("a long interruption", Transport::Udp, Transport::Udp, 0, dead(1000), false, 5001, Start),
            ("not yet alive", Transport::Udp, Transport::Udp, 0, None, false, 4001, Start),
            ("the link is opening", Transport::Udp, Transport::Udp, 0, dead(1000), true, 9000, Same),
            ("the link is used", Transport::Udp, Transport::Tls, 0, dead(1000), true, 9000, Same),
            ("no response over TLS", Transport::Tls, Transport::Udp, 9000, dead(12_000), true, 12_000, Start),
            (
                "an attempt with UDP keeps the link",
                Transport::Tls,
                Transport::Udp,
                9000,
                alive(9100),
                true,
                700_000,
                Same,
            ),
            (
                "the tunnel was alive over TLS, not over UDP",
                Transport::Udp,
                Transport::Udp,
                700_000,
                alive(9100),
                true,
                701_000,
                Same,
            ),
            ("UDP works", Transport::Udp, Transport::Udp, 700_000, alive(9100), true, 701_501, Stop),
            ("alive without a link", Transport::Udp, Transport::Udp, 0, alive(100), false, 9000, Same),
        ];
        for (what, transport, next, since, path, exists, now, expected) in cases {
            let since = Timestamp(since);
            let state = TransportState { transport, since, path, udp_responds: true, ..new_node() };
            assert_eq!(link_change(&state, next, exists, Timestamp(now)), expected, "{what}");
        }
        let state = TransportState { path: dead(0), timeout: Duration::ZERO, ..new_node() };
        assert_eq!(
            link_change(&state, Transport::Udp, false, Timestamp(1)),
            Start,
            "UDP is known to be blocked"
        );
    }

    #[test]
    fn a_node_with_udp_replies_gets_more_time() {
        use LinkChange::{Same, Start};
        let cases = [
            ("no reply for a long time", None, 5001, Start),
            ("a reply before the tunnel failed", Some(500), 5001, Start),
            ("a recent reply", Some(5000), 5001, Same),
            ("no further reply", Some(5000), 9001, Start),
            ("replies, but no tunnel for a minute", Some(65_000), 65_000, Same),
            ("replies, but no tunnel for longer", Some(65_001), 65_001, Start),
        ];
        for (what, last_reply, now, expected) in cases {
            let last_reply = last_reply.map(Timestamp);
            let now = Timestamp(now);
            let state = TransportState { path: dead(1000), last_reply, ..new_node() };
            assert_eq!(link_change(&state, Transport::Udp, false, now), expected, "{what}");
            let mut udp = UdpAvailability::default();
            udp.update([], None, UDP_TIMEOUT, Timestamp(1000));
            udp.update([], last_reply, UDP_TIMEOUT, now);
            assert_eq!(udp.timeout(UDP_TIMEOUT).is_zero(), expected == Start, "{what}");
        }
    }

    #[test]
    fn udp_counts_as_blocked_without_tunnels_over_it() {
        use Transport::{Tls, Udp};
        let steps: [(&str, &[Transport], u64, bool); 9] = [
            ("at the start", &[], 0, false),
            ("no tunnel yet, just before the timeout", &[], 4000, false),
            ("no tunnel after the timeout", &[], 4001, true),
            ("a tunnel over TLS", &[Tls], 9000, true),
            ("no tunnel again", &[], 9500, true),
            ("a tunnel over UDP", &[Tls, Udp], 10_000, false),
            ("no tunnel", &[], 11_000, false),
            ("no tunnel for a long time", &[], 16_001, true),
            ("UDP works again", &[Udp], 17_000, false),
        ];
        let mut udp = UdpAvailability::default();
        for (what, alive, now, blocked) in steps {
            udp.update(alive.iter().copied(), None, UDP_TIMEOUT, Timestamp(now));
            let timeout = udp.timeout(UDP_TIMEOUT);
            assert_eq!(timeout.is_zero(), blocked, "{what}");
        }
    }
}
