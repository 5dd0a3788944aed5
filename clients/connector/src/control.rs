//! Keeps a control socket to one of the nodes, and exchanges messages with it.
//!
//! Tunnels and targets don't depend on it. Without a socket, the connector keeps its last desired state.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use ipnet::Ipv4Net;
use pangolin_core::{
    Timestamp,
    model::{observation::TargetHealth, record::TunnelKey},
    values::{CollectMap, sort},
};
use pangolin_host::task;
use pangolin_tunnel::{
    SecretKey,
    checks::{Health, Healths},
    control::messages::{
        self, FromConnector, FromNode, HealthStatus, Nothing, Received, Register, TargetStatus, decode,
        decode_gzip, encode, key_text,
    },
};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout},
};
use tokio_tungstenite::tungstenite::{Error as WsError, Message};
use tokio_util::sync::CancellationToken;

use crate::{
    access::Access,
    delay::connector_delay,
    desired::DesiredState,
    distances::{Distances, has_changed, ping_results},
    endpoint::{ControlServer, retry_delay},
    inquiries, line, now,
    sign_in::{SignedIn, Socket},
    status::{ClockOffset, ConnectorStatus, ControlStatus, Status},
    stop::Stop,
};

/// Intervals and timeouts of a control socket.
struct Timing {
    /// Interval of pings with the configuration version.
    ping: Duration,
    /// Interval of WebSocket pings, which detect a failed node.
    probe: Duration,
    /// A node that has sent nothing for this time has failed.
    idle_timeout: Duration,
    /// Interval of registrations until there is a response.
    register: Duration,
    /// Interval for checking whether latencies have changed. New tunnels often come up together, so they are reported
    /// together.
    check_distances: Duration,
    /// Minimum time between two reports of latencies.
    distances: Duration,
}

/// The same timing as Newt, with faster failure detection: a node has failed after two pings without a response.
const TIMING: Timing = Timing {
    ping: Duration::from_secs(30),
    probe: Duration::from_secs(5),
    idle_timeout: Duration::from_secs(10),
    register: Duration::from_secs(2),
    check_distances: Duration::from_secs(5),
    distances: Duration::from_secs(60),
};

/// The timing of a stock Newt.
const NEWT_TIMING: Timing =
    Timing { probe: Duration::from_secs(30), idle_timeout: Duration::from_secs(60), ..TIMING };

/// When a tunnel has failed, its node must respond to a ping within this time. That leaves enough time for a round
/// trip.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Changes of health within this time are sent in one message.
const HEALTH_DEBOUNCE: Duration = Duration::from_millis(100);
/// A node that accepts no data for this time has failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for reporting the shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time, a socket counts as a successful connection, however it ended.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// When many connectors lose the same node, they reconnect within this time. Their tunnels to other nodes are not
/// affected.
const RECONNECT_DELAY_MAX: Duration = Duration::from_millis(500);
/// For this time after a socket has opened, the tunnels that use the connector's key might be its own from before a restart.
/// Nodes detect the end of idle tunnels only after 3.5 seconds, and crowded nodes after 8.5.
const OLD_TUNNELS_LIFETIME: Duration = Duration::from_secs(10);

/// The task that keeps the control socket.
pub(crate) struct Control {
    pub(crate) access: Arc<Access>,
    /// The WireGuard key. It changes if no node accepts it, or if another connector uses it.
    pub(crate) key: watch::Receiver<SecretKey>,
    /// Replaces that key.
    pub(crate) new_key: watch::Sender<SecretKey>,
    /// Whether the connector has tunnels to several nodes. Otherwise, the cluster selects the node.
    pub(crate) multi_homed: bool,
    /// Whether to behave like a Newt: detect failures as slowly, and don't request a tunnel if there already is one.
    pub(crate) plain: bool,
    /// The configuration version of the last message.
    pub(crate) version: u64,
    pub(crate) desired: watch::Sender<DesiredState>,
    pub(crate) healths: watch::Receiver<Healths>,
    pub(crate) distances: watch::Receiver<Distances>,
    /// The latest message with the blueprint file.
    pub(crate) blueprint: watch::Receiver<Option<FromConnector>>,
    /// The latest message with the containers.
    pub(crate) containers: watch::Receiver<Option<FromConnector>>,
    /// The socket for inquiries about containers.
    pub(crate) list_containers: Option<String>,
    /// The networks of `--allow-network`.
    pub(crate) allowed_networks: Vec<Ipv4Net>,
    pub(crate) status: watch::Sender<Status>,
    /// Notified when a tunnel has failed, because its node might also have the control socket.
    pub(crate) tunnel_lost: Arc<Notify>,
    /// The number of requests for a confirmation. It grows after `desired` has changed.
    pub(crate) requests: watch::Sender<u64>,
    /// The number of the last request before which the tunnels have applied everything.
    pub(crate) applied: watch::Receiver<u64>,
    /// The last socket whose node has not responded, until the next one is registered. The cause can be a full line. If it were
    /// closed, the nodes would conclude that the connector has ended, and visitors would get an error instead of waiting.
    pub(crate) silent_socket: Option<Socket>,
    pub(crate) stop: Stop,
}

/// Why a session has ended.
enum End {
    Shutdown,
    Lost(String),
}

impl Control {
    /// Runs until shutdown, and then reports the shutdown to the cluster.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let access = Arc::clone(&self.access);
        let mut lost = None;
        let mut failed = 0;
        let mut servers = Vec::new().into_iter();
        let timing = if self.plain { &NEWT_TIMING } else { &TIMING };
        loop {
            let Some(server) = servers.next() else {
                let routed = shutdown.run_until_cancelled(access.choose_route(self.servers(lost.as_ref())));
                let Some(routed) = routed.await else { return };
                servers = routed.into_iter();
                continue;
            };
            let socket = async {
                let signed_in = access.sign_in(&server).await?;
                signed_in.open_control(&access.tls).await.map(|socket| (socket, signed_in))
            };
            let was_stable = match shutdown.run_until_cancelled(Box::pin(socket)).await {
                None => return,
                Some(Ok((socket, SignedIn { server, clock, .. }))) => {
                    tracing::info!(endpoint = %server, "control socket opened");
                    self.compare_clocks(clock);
                    let opened = Instant::now();
                    self.set_status(Some(&server), None);
                    let end = tokio::select! {
                        end = ControlSession::new(&mut self, socket, timing).run(&shutdown) => end,
                        () = Box::pin(access.wait_for_direct_route()) => End::Lost("the proxy is no longer needed".to_owned()),
                    };
                    let End::Lost(reason) = end else { return };
                    tracing::warn!(endpoint = %server, reason, "control socket lost");
                    self.set_status(None, Some(format!("{server}: {reason}")));
                    (servers, lost) = (Vec::new().into_iter(), Some(server));
                    opened.elapsed() >= STABLE_AFTER
                }
                Some(Err(error)) => {
                    tracing::warn!(endpoint = %server, %error, "failed to open a control socket");
                    self.set_status(None, Some(format!("{server}: {error}")));
                    false
                }
            };
            let wait = if was_stable { self.reconnect_delay() } else { retry_delay(failed, rand::random()) };
            if shutdown.run_until_cancelled(sleep(wait)).await.is_none() {
                return;
            }
            failed = if was_stable { 0 } else { failed.saturating_add(1) };
        }
    }

    /// Returns the delay before connecting to another node. A connector with a single tunnel does not wait: it might
    /// have lost the tunnel as well, and only the control channel tells it where to go.
    fn reconnect_delay(&self) -> Duration {
        let max_delay = if self.multi_homed { RECONNECT_DELAY_MAX } else { Duration::ZERO };
        connector_delay(self.public_key(), "control socket", max_delay)
    }

    fn public_key(&self) -> TunnelKey {
        self.key.borrow().public()
    }

    fn has_tunnels(&self) -> bool {
        self.desired.borrow().address.is_some()
    }

    /// Stores by how much this host's clock differs from the cluster's.
    fn compare_clocks(&self, clock: Option<ClockOffset>) {
        let Some(offset) = clock else { return };
        if offset.is_wrong() {
            tracing::warn!("{offset}: correct it, for example with NTP");
        }
        self.status.send_if_modified(|status| {
            let changed = status.clock.is_wrong() || offset.is_wrong();
            status.clock = offset;
            changed
        });
    }

    /// Updates the status of the control socket.
    fn set_status(&self, server: Option<&ControlServer>, problem: Option<String>) {
        self.status.send_modify(|status| {
            let before = &status.control;
            let server = server.map(ToString::to_string);
            let same = before.server == server && before.since != Timestamp(0);
            let since = if same { before.since } else { now() };
            status.control = ControlStatus { server, since, problem };
            if !same {
                status.connectors.clear();
            }
        });
    }

    /// Returns the servers in the order in which to try them. `lost` has just failed, and comes last.
    fn servers(&self, lost: Option<&ControlServer>) -> Vec<ControlServer> {
        let offered: Vec<_> =
            self.desired.borrow().nodes.iter().filter_map(|node| node.control.parse().ok()).collect();
        let mut servers = self.access.servers(&offered, self.multi_homed && !offered.is_empty());
        sort::by_key(&mut servers, |server| lost.is_some_and(|lost| server.is_same(lost)));
        servers
    }
}

/// The messages on one control socket.
struct ControlSession<'a> {
    control: &'a mut Control,
    socket: Socket,
    timing: &'a Timing,
    /// ID of the last registration. Responses with another ID are ignored.
    chain_id: String,
    /// Whether there was a response to the registration.
    connected: bool,
    opened: Instant,
    last_received: Instant,
    /// When a tunnel last failed.
    tunnel_lost_at: Option<Instant>,
    /// The last reported latencies.
    reported: Distances,
    /// When to check them again.
    distances_check: Instant,
    /// Each returns its result.
    inquiries: JoinSet<FromConnector>,
    /// The number of the request for a confirmation that has no response yet.
    unconfirmed: Option<u64>,
    /// Whether the node responds to the announcement of a stop. Those of 0.7 don't.
    is_stop_supported: bool,
    is_stop_announced: bool,
}

impl<'a> ControlSession<'a> {
    fn new(control: &'a mut Control, socket: Socket, timing: &'a Timing) -> Self {
        let chain_id = format!("{:016x}", rand::random::<u64>());
        let connected = control.plain && control.has_tunnels();
        Self {
            control,
            socket,
            timing,
            chain_id,
            connected,
            opened: Instant::now(),
            last_received: Instant::now(),
            tunnel_lost_at: None,
            reported: Distances::new(),
            inquiries: JoinSet::new(),
            unconfirmed: None,
            is_stop_supported: false,
            is_stop_announced: false,
            distances_check: Instant::now() + timing.check_distances,
        }
    }

    async fn run(mut self, shutdown: &CancellationToken) -> End {
        let lost = tokio::select! {
            // The shutdown also ends the other parts, which must not count as a failure of the socket.
            biased;
            () = shutdown.cancelled() => None,
            reason = self.exchange_messages() => Some(reason),
        };
        if let Some(reason) = lost {
            if self.deadline() <= Instant::now() && !self.control.plain {
                // If there is an earlier one, this socket was never registered.
                self.control.silent_socket.get_or_insert(self.socket);
            }
            return End::Lost(reason);
        }
        let close = async {
            if self.send_message(FromConnector::Disconnecting(Nothing {})).await.is_ok()
                && self.socket.close(None).await.is_ok()
            {
                while self.socket.next().await.is_some_and(|frame| frame.is_ok()) {}
            }
        };
        // If the node does not receive the message, it detects the disconnect.
        let _ = timeout(CLOSE_TIMEOUT, close).await;
        End::Shutdown
    }

    /// Runs until the socket fails, and returns the reason.
    async fn exchange_messages(&mut self) -> String {
        let mut ping = interval(self.timing.ping);
        let mut probe = interval(self.timing.probe);
        let mut register = interval(self.timing.register);
        for timer in [&mut ping, &mut probe, &mut register] {
            timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        self.control.healths.mark_changed();
        self.control.blueprint.mark_changed();
        self.control.containers.mark_changed();
        if self.connected
            && let Err(reason) = self.register().await
        {
            return reason;
        }
        loop {
            let connected = self.connected;
            let deadline = self.deadline();
            let distances_check = self.distances_check;
            let tunnel_lost = Arc::clone(&self.control.tunnel_lost);
            let result = tokio::select! {
                frame = self.socket.next() => self.receive(frame).await,
                Some(result) = self.inquiries.join_next() => self.send_if_any(result.ok()).await,
                Ok(()) = self.control.applied.changed() => self.confirm().await,
                () = self.control.stop.requested.cancelled(), if connected && !self.is_stop_announced => {
                    self.announce_stop().await
                }
                _ = ping.tick() => {
                    // Before the response to the registration, a version would only request the whole configuration
                    // again.
                    self.send_message(FromConnector::Ping(Nothing {})).await
                }
                _ = probe.tick() => self.send(Message::Ping(Bytes::new())).await,
                () = tunnel_lost.notified() => {
                    self.tunnel_lost_at = Some(Instant::now());
                    // The only tunnel has failed, so register again to get another node.
                    self.connected &= self.control.multi_homed;
                    self.send(Message::Ping(Bytes::new())).await
                }
                () = sleep_until(deadline) => Err("the node does not respond".to_owned()),
                Ok(()) = self.control.key.changed() => {
                    self.connected = false;
                    self.register().await
                }
                _ = register.tick(), if !connected => self.register().await,
                () = sleep_until(distances_check), if connected => self.send_distances().await,
                Ok(()) = self.control.blueprint.changed(), if connected => {
                    let latest = self.control.blueprint.borrow_and_update().clone();
                    self.send_if_any(latest).await
                }
                Ok(()) = self.control.containers.changed(), if connected => {
                    let latest = self.control.containers.borrow_and_update().clone();
                    self.send_if_any(latest).await
                }
                changed = self.control.healths.changed(), if connected => match changed {
                    Ok(()) => {
                        sleep(HEALTH_DEBOUNCE).await;
                        self.send_health().await
                    }
                    Err(_) => Err("the health checks have stopped".to_owned()),
                },
            };
            if let Err(reason) = result {
                return reason;
            }
        }
    }

    /// When the node counts as failed if it sends nothing.
    fn deadline(&self) -> Instant {
        match self.tunnel_lost_at {
            Some(tunnel_lost_at) if tunnel_lost_at >= self.last_received => {
                tunnel_lost_at + line::extend(PROBE_TIMEOUT)
            }
            _ => self.last_received + self.timing.idle_timeout,
        }
    }

    async fn receive(&mut self, frame: Option<Result<Message, WsError>>) -> Result<(), String> {
        let message = match frame {
            Some(Ok(message)) => message,
            Some(Err(error)) => return Err(error.to_string()),
            None => return Err("the node closed the connection".into()),
        };
        self.last_received = Instant::now();
        let received = match &message {
            Message::Text(text) => decode::<FromNode>(text.as_bytes()),
            Message::Binary(bytes) => decode_gzip(bytes),
            Message::Close(Some(frame)) => return Err(format!("closed by the node: {}", frame.reason)),
            Message::Close(None) => return Err("closed by the node".into()),
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => return Ok(()),
        };
        match received {
            Ok(Received::Known(message, version)) => {
                // Only connectors send negative versions.
                self.control.version = u64::try_from(version).unwrap_or_default();
                self.handle(message).await
            }
            Ok(Received::Unknown(kind)) => {
                tracing::debug!(kind, "message ignored");
                Ok(())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    async fn handle(&mut self, message: FromNode) -> Result<(), String> {
        match &message {
            FromNode::Connect(connect) => {
                if !connect.chain_id.is_empty() && connect.chain_id != self.chain_id {
                    return Ok(());
                }
                self.connected = true;
                self.control.silent_socket = None;
                self.set_refused(None);
            }
            FromNode::Refused(refused) => {
                self.connected = false;
                self.control.silent_socket = None;
                self.set_refused(Some(refused.reason.clone()));
                let is_copy = refused.key_in_use && self.opened.elapsed() >= OLD_TUNNELS_LIFETIME;
                if is_copy && !self.control.has_tunnels() {
                    tracing::warn!(
                        "another connector uses the same WireGuard key, perhaps because this host is a clone; using a new \
                         key until the next start"
                    );
                    self.control.new_key.send_replace(SecretKey::generate());
                }
            }
            FromNode::Connectors(list) => {
                let connector = |known: &messages::ConnectorAddress| ConnectorStatus {
                    address: known.address.clone(),
                    active: known.active,
                };
                let connectors = list.connectors.iter().map(connector).collect();
                self.control.status.send_modify(|status| {
                    status.connectors = connectors;
                    status.connectors_have_own_secrets = list.have_own_secrets;
                });
            }
            FromNode::Terminate(_) => tracing::warn!(
                "the cluster closed the tunnels of this site: it was deleted or disabled, has new credentials, or has \
                 another connector with the same key"
            ),
            FromNode::Addresses(addresses) => self.control.access.learn(addresses.clone()),
            FromNode::FetchContainers(_) => self.control.containers.mark_changed(),
            FromNode::BlueprintResult(result) if result.success => {
                tracing::info!(result = result.message, "the cluster applied the blueprint");
            }
            FromNode::BlueprintResult(result) => {
                tracing::warn!(reason = result.message, "the cluster did not apply the whole blueprint");
            }
            FromNode::Inquiry(number, inquiry) if self.inquiries.len() < inquiries::OPEN_MAX => {
                let number = *number;
                let running = inquiries::run(
                    inquiry.clone(),
                    self.control.list_containers.clone(),
                    self.control.access.direct_addresses(),
                );
                self.inquiries
                    .spawn(task::boxed(async move { FromConnector::InquiryResult(number, running.await) }));
            }
            FromNode::Confirm(_) => {
                self.control.requests.send_modify(|requests| *requests += 1);
                self.unconfirmed = Some(*self.control.requests.borrow());
            }
            FromNode::StopSupported(_) => self.is_stop_supported = true,
            FromNode::StopPermitted(_) => self.control.stop.permitted.cancel(),
            FromNode::HealthRequest(_) => return self.send_health().await,
            _ => {}
        }
        self.control.desired.send_if_modified(|desired| {
            let before = desired.clone();
            for error in desired.apply(message) {
                tracing::warn!(error, "ignored an invalid part of a message");
            }
            *desired != before
        });
        Ok(())
    }

    /// Stores why the cluster gives this connector no tunnels, and logs changes.
    fn set_refused(&self, reason: Option<String>) {
        self.control.status.send_if_modified(|status| {
            if status.refused == reason {
                return false;
            }
            match &reason {
                Some(reason) => {
                    tracing::warn!(reason, "waiting: the cluster gives this connector no tunnels")
                }
                None => tracing::info!("the cluster accepted this connector"),
            }
            status.refused = reason;
            true
        });
    }

    async fn register(&mut self) -> Result<(), String> {
        self.reported.clone_from(&self.control.distances.borrow());
        let register = Register {
            public_key: key_text(self.control.public_key()),
            newt_version: env!("CARGO_PKG_VERSION").into(),
            // This only reports the key. The node responds only if the tunnel has to move.
            backwards_compatible: self.connected,
            multi_homed: self.control.multi_homed,
            of_cluster: !self.control.plain,
            inquiries: !self.control.plain,
            attempts: !self.control.plain,
            confirms: !self.control.plain,
            announces_stop: !self.control.plain,
            allowed_networks: (!self.control.plain).then(|| self.control.allowed_networks.clone()),
            without_tunnels: !self.control.plain && !self.control.has_tunnels(),
            host_name: if self.control.plain { String::new() } else { pangolin_host::host_name() },
            chain_id: self.chain_id.clone(),
            ping_results: (!self.reported.is_empty()).then(|| ping_results(&self.reported)),
        };
        self.send_message(FromConnector::Register(register)).await
    }

    async fn announce_stop(&mut self) -> Result<(), String> {
        self.is_stop_announced = true;
        if !self.is_stop_supported {
            self.control.stop.permitted.cancel();
            return Ok(());
        }
        self.send_message(FromConnector::Stopping(Nothing {})).await
    }

    /// Responds to the request for a confirmation if the tunnels have applied everything before it.
    async fn confirm(&mut self) -> Result<(), String> {
        let applied = *self.control.applied.borrow_and_update();
        let response = self.unconfirmed.take_if(|number| *number <= applied);
        self.send_if_any(response.map(|_| FromConnector::Confirmed(Nothing {}))).await
    }

    async fn send_health(&mut self) -> Result<(), String> {
        let targets = statuses(&self.control.healths.borrow_and_update());
        if targets.is_empty() {
            return Ok(());
        }
        self.send_message(FromConnector::HealthStatus(HealthStatus { targets })).await
    }

    /// Sends the latencies if they have changed.
    async fn send_distances(&mut self) -> Result<(), String> {
        let distances = self.control.distances.borrow().clone();
        if !has_changed(&self.reported, &distances) {
            self.distances_check = Instant::now() + self.timing.check_distances;
            return Ok(());
        }
        self.distances_check = Instant::now() + self.timing.distances;
        let ping_results = ping_results(&distances);
        self.reported = distances;
        self.send_message(FromConnector::Distances(messages::Distances { ping_results })).await
    }

    async fn send_if_any(&mut self, message: Option<FromConnector>) -> Result<(), String> {
        let Some(message) = message else { return Ok(()) };
        self.send_message(message).await
    }

    async fn send_message(&mut self, message: FromConnector) -> Result<(), String> {
        let version = if self.connected { self.control.version } else { 0 };
        self.send(Message::text(encode(&message, version))).await
    }

    async fn send(&mut self, message: Message) -> Result<(), String> {
        match timeout(WRITE_TIMEOUT, self.socket.send(message)).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("the node does not accept data".into()),
        }
    }
}

fn statuses(healths: &Healths) -> BTreeMap<String, TargetStatus> {
    let status = |health: &Health| {
        let failure = health.failure.as_ref().filter(|_| health.verdict != TargetHealth::Healthy);
        TargetStatus {
            status: health.verdict.name().into(),
            last_check: rfc3339(health.checked),
            check_count: health.count,
            last_error: failure.map(ToString::to_string).unwrap_or_default(),
            fault: failure.map(|failure| failure.fault),
            response_status: failure.and_then(|failure| failure.status),
        }
    };
    healths.iter().map(|(id, health)| (id.to_string(), status(health))).collect_map()
}

fn rfc3339(at: Timestamp) -> String {
    let seconds = i64::try_from(at.0 / 1000).unwrap_or_default();
    time::OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|at| at.format(&time::format_description::well_known::Rfc3339).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
