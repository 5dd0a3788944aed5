//! The loop of one control socket: passes events to its [`Session`] and executes the returned actions.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _, future::BoxFuture};
use pangolin_core::{
    NodeId, SiteId,
    decide::tunnel_end,
    model::{
        cluster::{
            inquiry::{Inquiry, InquiryResult},
            tunnels::ConnectorHost,
        },
        record::{Digest, TunnelKey},
    },
    plan::TunnelPlan,
};
use pangolin_host::task;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error as WsError, Message,
        protocol::{CloseFrame, WebSocketConfig, frame::coding::CloseCode},
    },
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Clock, SignedInConnector, SiteControl,
    addresses::{ClusterAddresses, NewtEndpoint},
    attached::{CloseReason, SocketCommand, SocketGuard},
    blueprints::{Blueprints, NOT_ALLOWED},
    confirmations::Confirmations,
    history::History,
    inquiries::Inquiries,
    messages::{
        BlueprintResult, CONNECTOR_FRAME_MAX, FromConnector, FromNode, MessageError, NODE_MESSAGE_MAX,
        Nothing, Received, Register, StreamSetting, decode, decode_gzip, encode, parse_key,
    },
    networks::SentNetworks,
    rivals::{RivalStep, Rivals},
    session::{Action, Event, Session, View},
};

/// A connector pings every 30 s. After two missed pings, the node closes the socket.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for checking credentials, timeouts and requests without a response.
const TICK: Duration = Duration::from_secs(5);
/// Every third tick, a ping detects half-open sockets, and the session compares the whole plan.
const TICKS_PER_PING: u32 = 3;
/// Interval for checking whether a waiting connector can get its site's tunnels.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
/// The same for a connector that might have been restarted, and waits for the end of its own earlier tunnels.
const RESTART_INTERVAL: Duration = Duration::from_millis(50);
/// Interval for checking whether a socket that was reset has a replacement.
const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum frames per minute. A connector with a hundred targets sends about 200 when all its checks restart.
const FRAMES_PER_MINUTE: u32 = 600;
/// A connector that accepts no data for this time is treated as disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time until the plan follows the state, which was used to check the credentials.
const PLAN_DELAY: Duration = Duration::from_secs(1);
/// Timeout for the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the other nodes to install a committed peer. They apply it with the next heartbeat, at most 50 ms later. If
/// a handshake arrives too early, WireGuard retries only after 5 s.
const PEER_INSTALL_TIME: Duration = Duration::from_millis(150);

/// A connector of 0.7 ignores the node's budget, and always opens four stream connections. With more sites, it gets none for requests.
const UNBUDGETED_SITES_MAX: usize = 500;

/// Limits for tungstenite.
pub(super) fn limits() -> WebSocketConfig {
    WebSocketConfig::default()
        // Each socket keeps its buffer, and most messages are pings.
        .read_buffer_size(1 << 10)
        .max_message_size(Some(CONNECTOR_FRAME_MAX))
        .max_frame_size(Some(CONNECTOR_FRAME_MAX))
        .max_write_buffer_size(2 * NODE_MESSAGE_MAX)
}

type Commit = BoxFuture<'static, Result<(), String>>;

/// An open control socket.
pub(super) struct Socket<S> {
    site_control: Arc<dyn SiteControl>,
    now: Clock,
    site: SiteId,
    secret: Digest,
    remote: IpAddr,
    /// The key of the connector's last registration, and the task that stores it with the host.
    report: Option<(TunnelKey, AbortOnDropHandle<()>)>,
    guard: SocketGuard,
    commands: mpsc::Receiver<SocketCommand>,
    plan: watch::Receiver<Arc<TunnelPlan>>,
    plan_waker: watch::Receiver<()>,
    history: Arc<Mutex<History>>,
    ws: WebSocketStream<S>,
    session: Session,
    rivals: Rivals,
    newt_endpoint: NewtEndpoint,
    /// The addresses that were last sent to the connector.
    addresses: Option<ClusterAddresses>,
    blueprints: Blueprints,
    inquiries: Inquiries,
    confirmations: Confirmations,
    networks: SentNetworks,
    /// The setting for streams that was last sent to the connector.
    streams: Option<StreamSetting>,
    commit: Option<Commit>,
    /// Ends when the connector, which has announced its stop, has no open requests.
    stop: Option<BoxFuture<'static, ()>>,
    last_received: Instant,
    rate_window: (Instant, u32),
}

/// Why the loop ended.
struct End {
    code: CloseCode,
    reason: String,
    /// Whether to try the closing handshake.
    handshake: bool,
    /// Whether the connection was reset, and not closed.
    is_reset: bool,
}

impl End {
    fn new(code: CloseCode, reason: impl Into<String>) -> Self {
        Self { code, reason: reason.into(), handshake: true, is_reset: false }
    }

    fn broken(reason: impl Into<String>) -> Self {
        Self { code: CloseCode::Abnormal, reason: reason.into(), handshake: false, is_reset: false }
    }

    fn failed(error: &WsError) -> Self {
        let is_reset = matches!(error, WsError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset);
        Self { is_reset, ..Self::broken(error.to_string()) }
    }
}

/// What connects a socket with the service that has accepted it.
pub(super) struct SocketLinks {
    pub(super) guard: SocketGuard,
    pub(super) commands: mpsc::Receiver<SocketCommand>,
    pub(super) history: Arc<Mutex<History>>,
    pub(super) plan_waker: watch::Receiver<()>,
}

enum Wake {
    Frame(Option<Result<Message, WsError>>),
    Plan(bool),
    Committed(Result<(), String>),
    RequestsFinished,
    SocketCommand(Option<SocketCommand>),
    Published(BlueprintResult),
    RetryRegistration,
    Tick,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub(super) fn new(
        site_control: Arc<dyn SiteControl>,
        now: Clock,
        SignedInConnector { site, secret }: SignedInConnector,
        SocketLinks { guard, commands, history, plan_waker }: SocketLinks,
        ws: WebSocketStream<S>,
        remote: IpAddr,
    ) -> Self {
        let plan = site_control.plan();
        let start = Instant::now();
        let session = Session::default();
        Self {
            site_control,
            now,
            site,
            secret,
            remote,
            report: None,
            guard,
            commands,
            plan,
            plan_waker,
            history,
            ws,
            session,
            rivals: Rivals::default(),
            newt_endpoint: NewtEndpoint::new(remote),
            addresses: None,
            blueprints: Blueprints::new(),
            inquiries: Inquiries::default(),
            confirmations: Confirmations::default(),
            networks: SentNetworks::default(),
            streams: None,
            commit: None,
            stop: None,
            last_received: start,
            rate_window: (start, 0),
        }
    }

    /// Serves the connector until either side closes the socket.
    pub(super) async fn run(mut self) {
        self.guard.set_secret(self.secret);
        self.guard.attach();
        tracing::debug!(site = %self.site, "control socket open");
        let end = self.serve().await;
        if end.is_reset && self.session.is_active() && !self.session.is_newt() {
            self.wait_for_replacement().await;
        }
        self.guard.detach();
        tracing::info!(site = %self.site, reason = end.reason, "control socket closed");
        if end.handshake {
            self.close(end).await;
        }
    }

    /// Keeps a socket attached after a reset, like one that only does not respond. Some routers reset all connections during an
    /// outage, and requests wait for a site only while it has a socket. The kernel of a connector that has ended closes it
    /// instead, unless it had unread bytes.
    async fn wait_for_replacement(&mut self) {
        self.confirmations.is_reset = true;
        self.guard.set_confirmations(self.confirmations);
        let deadline = self.last_received + IDLE_TIMEOUT;
        while Instant::now() < deadline
            && self.site_control.connectors(self.site).iter().filter(|seen| seen.active).count() < 2
            && self.check_credential().await.is_ok()
        {
            if let Ok(None | Some(SocketCommand::Close(_))) =
                timeout(REPLACEMENT_INTERVAL, self.commands.recv()).await
            {
                return;
            }
        }
    }

    async fn serve(&mut self) -> End {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticks: u32 = 0;
        // The site can be so new that the plan does not contain it yet.
        let site = self.site;
        let _ = timeout(PLAN_DELAY, self.plan.wait_for(|plan| plan.sites.contains_key(&site))).await;
        let mut retry_at = None;
        loop {
            // Other events must not postpone the retry.
            let pause = if self.session.has_copied_key() { RESTART_INTERVAL } else { WAITING_INTERVAL };
            let next_retry = retry_at.unwrap_or_else(|| Instant::now() + pause);
            retry_at = self.session.is_waiting().then_some(next_retry);
            let wake = tokio::select! {
                frame = self.ws.next() => Wake::Frame(frame),
                changed = self.plan_waker.changed() => Wake::Plan(changed.is_ok()),
                result = finished(&mut self.commit) => Wake::Committed(result),
                () = finished(&mut self.stop) => Wake::RequestsFinished,
                command = self.commands.recv() => Wake::SocketCommand(command),
                Some(result) = self.blueprints.results.recv(), if self.session.is_configured() => Wake::Published(result),
                () = sleep_until(next_retry), if retry_at.is_some() => Wake::RetryRegistration,
                _ = tick.tick() => Wake::Tick,
            };
            let checks_addresses = self.addresses.is_none() || matches!(wake, Wake::Plan(_) | Wake::Tick);
            let step = match wake {
                Wake::Frame(frame) => self.frame(frame).await,
                Wake::Plan(true) => self.plan_changed().await,
                Wake::Plan(false) => Err(End::new(CloseCode::Away, "the node stops")),
                Wake::Committed(result) => {
                    self.commit = None;
                    self.step(Event::Committed(result)).await
                }
                Wake::RequestsFinished => self.permit_stop().await,
                Wake::SocketCommand(Some(SocketCommand::MoveTo(node))) => {
                    self.step(Event::MoveTo(node)).await
                }
                Wake::SocketCommand(Some(SocketCommand::Close(CloseReason::Draining))) => {
                    Err(End::new(CloseCode::Away, "this node is draining; reconnect to another node"))
                }
                Wake::SocketCommand(Some(SocketCommand::Close(CloseReason::Superseded))) => Err(End::new(
                    CloseCode::Policy,
                    "the site has too many control sockets; the oldest one is closed",
                )),
                Wake::SocketCommand(Some(SocketCommand::Inquire(inquiry, results))) => {
                    self.inquire(inquiry, results).await
                }
                Wake::SocketCommand(None) => Err(End::new(CloseCode::Away, "the node stops")),
                Wake::Published(result) => {
                    self.step(Event::Send(Box::new(FromNode::BlueprintResult(result)))).await
                }
                Wake::RetryRegistration => {
                    retry_at = None;
                    self.step(Event::RetryRegistration).await
                }
                Wake::Tick => {
                    ticks = ticks.wrapping_add(1);
                    self.tick(ticks).await
                }
            };
            if let Err(end) = step {
                return end;
            }
            if checks_addresses && let Err(end) = self.send_addresses().await {
                return end;
            }
            if let Err(end) = self.follow_permission().await {
                return end;
            }
            // Read first, so that a confirmation covers the networks of its version.
            let version = self.plan.borrow().sites.get(&self.site).map(|site| site.config_version);
            if let Err(end) = self.send_networks().await {
                return end;
            }
            if let Err(end) = self.send_streams().await {
                return end;
            }
            if let Err(end) = self.request_confirmation(version).await {
                return end;
            }
        }
    }

    /// Lets the nodes finish the requests of a connector that stops. One without the site's tunnels has none.
    async fn begin_stop(&mut self) -> Result<(), End> {
        if !self.session.is_active() {
            return self.permit_stop().await;
        }
        tracing::info!(site = %self.site, "the connector is stopping, holding back new requests");
        self.stop = Some(self.site_control.finish_requests(self.site, self.guard.address()));
        Ok(())
    }

    async fn permit_stop(&mut self) -> Result<(), End> {
        self.stop = None;
        self.step(Event::Send(Box::new(FromNode::StopPermitted(Nothing {})))).await
    }

    /// Passes an inquiry to the connector, if it has the tunnels of its site. A spare only names its addresses.
    async fn inquire(&mut self, inquiry: Inquiry, results: mpsc::Sender<InquiryResult>) -> Result<(), End> {
        let is_for_spare = self.session.is_waiting() && matches!(inquiry, Inquiry::Sources(_));
        if !self.session.is_active() && !is_for_spare {
            return Ok(());
        }
        let Some(message) = self.inquiries.start(inquiry, results, Instant::now()) else { return Ok(()) };
        // The connector tries only addresses that it knows.
        self.send_addresses().await?;
        self.step(Event::Send(Box::new(message))).await
    }

    /// Sends the networks of the site if they have changed.
    async fn send_networks(&mut self) -> Result<(), End> {
        if !self.session.is_configured() {
            self.networks.forget();
            return Ok(());
        }
        let plan = Arc::clone(&self.plan.borrow());
        let changed = plan.sites.get(&self.site).and_then(|site| self.networks.update(site, plan.network));
        let Some(networks) = changed else { return Ok(()) };
        self.step(Event::Send(Box::new(FromNode::Networks(networks)))).await
    }

    /// Sends the site's setting for streams if it has changed. Only connectors of 0.7 read it, and they can carry networks.
    async fn send_streams(&mut self) -> Result<(), End> {
        let is_understood = self.networks.is_supported && self.session.is_configured();
        let plan = Arc::clone(&self.plan.borrow());
        let current = plan.sites.get(&self.site).map(|site| StreamSetting {
            enabled: site.uses_streams,
            for_requests: site.uses_http_streams && plan.sites.len() <= UNBUDGETED_SITES_MAX,
        });
        let current = current.filter(|_| is_understood);
        let sent = std::mem::replace(&mut self.streams, current);
        let Some(setting) = current.filter(|_| current != sent) else { return Ok(()) };
        self.step(Event::Send(Box::new(FromNode::Streams(setting)))).await
    }

    /// Asks the connector to confirm its configuration if that has a new version.
    async fn request_confirmation(&mut self, version: Option<u64>) -> Result<(), End> {
        if version.is_some_and(|version| self.session.is_configured() && self.confirmations.request(version))
        {
            // The session first sends the changes of this version, or of a later one.
            return self.step(Event::Send(Box::new(FromNode::Confirm(Nothing {})))).await;
        }
        Ok(())
    }

    /// Sends the addresses of the cluster if they have changed.
    async fn send_addresses(&mut self) -> Result<(), End> {
        let current = if self.session.is_newt() { None } else { self.site_control.addresses() };
        let Some(changed) = current.filter(|current| Some(current) != self.addresses.as_ref()) else {
            return Ok(());
        };
        self.addresses = Some(changed.clone());
        self.step(Event::Send(Box::new(FromNode::Addresses(changed)))).await
    }

    fn is_newt_without_tunnel(&self) -> bool {
        let plan = Arc::clone(&self.plan.borrow());
        let has_tunnel = |node: &NodeId| self.site_control.has_tunnel(self.site, *node);
        // A node that is cut off does not know the tunnels of the others.
        let is_informed = || {
            plan.nodes.keys().filter(|node| self.site_control.suspect(**node)).count() * 2 < plan.nodes.len()
        };
        self.session.is_newt()
            && self.session.is_active()
            && !plan.nodes.keys().any(has_tunnel)
            && is_informed()
    }

    /// Starts publishing, and requests the containers, if the site can use blueprints.
    async fn follow_permission(&mut self) -> Result<(), End> {
        self.blueprints.update(&*self.site_control, self.site, self.session.is_active());
        let can_fetch = self.session.is_configured() && self.site_control.allows_blueprints(self.site);
        if can_fetch && self.blueprints.take_fetch() {
            return self.step(Event::Send(Box::new(FromNode::FetchContainers(Nothing {})))).await;
        }
        Ok(())
    }

    async fn blueprint(&mut self, text: &str) -> Result<(), End> {
        self.blueprints.set_file(text, self.session.is_newt());
        if self.site_control.allows_blueprints(self.site) {
            return Ok(());
        }
        let refused = BlueprintResult { success: false, message: NOT_ALLOWED.to_owned() };
        self.step(Event::Send(Box::new(FromNode::BlueprintResult(refused)))).await
    }

    async fn frame(&mut self, frame: Option<Result<Message, WsError>>) -> Result<(), End> {
        let message = match frame {
            Some(Ok(message)) => message,
            Some(Err(WsError::Capacity(error))) => return Err(End::new(CloseCode::Size, error.to_string())),
            Some(Err(error @ (WsError::Protocol(_) | WsError::Utf8(_)))) => {
                return Err(End::new(CloseCode::Protocol, error.to_string()));
            }
            Some(Err(error)) => return Err(End::failed(&error)),
            None => return Err(End::broken("the connector closed the connection")),
        };
        self.last_received = Instant::now();
        self.rivals.note_frame();
        self.guard.note_received(std::time::Instant::now());
        self.check_rate()?;
        self.check_credential().await?;
        let received = match &message {
            Message::Text(text) => decode::<FromConnector>(text.as_bytes()),
            Message::Binary(bytes) => decode_gzip(bytes),
            Message::Close(_) => return Err(End::broken("closed by the connector")),
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => return Ok(()),
        };
        match received {
            Ok(Received::Known(FromConnector::Blueprint(file), _)) => self.blueprint(&file.blueprint).await,
            Ok(Received::Known(FromConnector::Unreadable(source), _)) => {
                self.blueprints.set_unreadable(&source);
                Ok(())
            }
            Ok(Received::Known(FromConnector::Containers(list), _)) => {
                self.blueprints.set_containers(list.containers.unwrap_or_default());
                Ok(())
            }
            Ok(Received::Known(FromConnector::InquiryResult(number, result), _)) => {
                self.inquiries.finish(number, result, Instant::now());
                Ok(())
            }
            Ok(Received::Known(FromConnector::Confirmed(_), _)) => {
                if self.confirmations.confirm() {
                    // The changes of operators decide how many there are.
                    self.rate_window.1 -= 1;
                    self.guard.set_confirmations(self.confirmations);
                }
                Ok(())
            }
            Ok(Received::Known(FromConnector::Stopping(_), _)) => self.begin_stop().await,
            Ok(Received::Known(message, version)) => {
                if let FromConnector::Register(register) = &message {
                    self.report_host(register);
                    self.inquiries.is_supported = register.inquiries;
                    self.inquiries.makes_attempts = register.attempts;
                    self.networks.is_supported = register.allowed_networks.is_some();
                    self.guard.set_allowed_networks(register.allowed_networks.as_deref());
                    self.confirmations.is_supported = register.confirms;
                    self.guard.set_confirmations(self.confirmations);
                    if register.announces_stop {
                        self.step(Event::Send(Box::new(FromNode::StopSupported(Nothing {})))).await?;
                    }
                }
                self.step(Event::Received(message, version)).await
            }
            Ok(Received::Unknown(kind)) => {
                tracing::trace!(site = %self.site, kind, "message ignored");
                Ok(())
            }
            Err(error @ MessageError::TooLong(_)) => Err(End::new(CloseCode::Size, error.to_string())),
            Err(error) => Err(End::new(CloseCode::Policy, error.to_string())),
        }
    }

    fn connector(&self) -> SignedInConnector {
        SignedInConnector { site: self.site, secret: self.secret }
    }

    /// Stores the host once for each key. Two hosts with the same secret would otherwise overwrite each other without end.
    fn report_host(&mut self, register: &Register) {
        let reported = self.report.as_ref().map(|(key, _)| *key);
        let Some(key) = parse_key(&register.public_key).filter(|key| Some(*key) != reported) else { return };
        let host = ConnectorHost::new(&register.host_name, self.remote);
        let task = task::spawn(self.site_control.report(self.connector(), host, key));
        self.report = Some((key, AbortOnDropHandle::new(task)));
    }

    fn check_rate(&mut self) -> Result<(), End> {
        let (start, frames) = &mut self.rate_window;
        if start.elapsed() > Duration::from_secs(60) {
            (*start, *frames) = (Instant::now(), 0);
        }
        *frames += 1;
        if *frames > FRAMES_PER_MINUTE {
            let reason = format!("more than {FRAMES_PER_MINUTE} messages in a minute");
            return Err(End::new(CloseCode::Policy, reason));
        }
        Ok(())
    }

    async fn tick(&mut self, ticks: u32) -> Result<(), End> {
        if self.last_received.elapsed() > IDLE_TIMEOUT {
            return Err(End::broken("no data from the connector for a minute"));
        }
        if ticks.is_multiple_of(TICKS_PER_PING) {
            self.send(Message::Ping(bytes::Bytes::new())).await?;
            self.plan_changed().await?;
        } else {
            self.check_credential().await?;
        }
        self.check_rivals().await?;
        if self.newt_endpoint.tick(self.is_newt_without_tunnel()) {
            self.plan_changed().await?;
        }
        self.step(Event::Tick).await
    }

    /// Ensures that only one connector has the site's tunnels. A Newt has a new key at each start, so it has no copies.
    async fn check_rivals(&mut self) -> Result<(), End> {
        if !self.session.is_active() || self.session.is_newt() {
            self.rivals = Rivals::default();
            return Ok(());
        }
        let active = self.site_control.connectors(self.site).iter().filter(|seen| seen.active).count();
        match self.rivals.tick(active > 1) {
            RivalStep::Nothing => Ok(()),
            RivalStep::Ask => self.send(Message::Ping(bytes::Bytes::new())).await,
            RivalStep::Close => {
                Err(End::broken("the connector does not respond, and the site has another socket"))
            }
            RivalStep::Yield => {
                tracing::warn!(site = %self.site, "two connectors use the same key; closing the tunnels of one");
                self.rivals = Rivals::default();
                self.step(Event::Yield).await
            }
        }
    }

    async fn plan_changed(&mut self) -> Result<(), End> {
        self.check_credential().await?;
        self.step(Event::PlanChanged).await
    }

    /// Closes the socket if the connector's secret was revoked or replaced since it signed in.
    async fn check_credential(&mut self) -> Result<(), End> {
        match self.site_control.secrets(self.site) {
            Some(secrets) if !secrets.contains(&self.secret) => {
                self.send(Message::text(encode(&FromNode::Terminate(Nothing {}), 1))).await?;
                Err(End::new(CloseCode::Policy, "the site's secret has changed"))
            }
            // `plan_changed` handles deleted sites.
            _ => Ok(()),
        }
    }

    async fn step(&mut self, event: Event) -> Result<(), End> {
        let (actions, end) = self.handle(event);
        for action in actions {
            match action {
                Action::Send(message, version) => self.send(Message::text(encode(&message, version))).await?,
                Action::Commit { key, version, multi_homed } => {
                    self.check_credential().await?;
                    let site_control = Arc::clone(&self.site_control);
                    let connector = self.connector();
                    let site = connector.site;
                    let alone = end.is_none_or(|end| end == site_control.node() && !multi_homed);
                    self.commit = Some(Box::pin(async move {
                        let result = site_control.register(connector, key, version, multi_homed).await;
                        if let Err(error) = &result {
                            tracing::warn!(%site, reason = error.reason, "failed to commit the key of a connector");
                        } else if !alone {
                            sleep(PEER_INSTALL_TIME).await;
                        }
                        result.map_err(|error| error.reason)
                    }));
                }
                Action::Health(health) => self.guard.set_health(health),
                Action::CheckFailures(failures) => self.guard.set_check_failures(failures),
                Action::Active(active) => self.guard.set_active(active),
                Action::Attachment(attachment) => self.guard.set_attachment(attachment),
                Action::Leave => self.guard.connector_stopped(),
                Action::Close(reason) => return Err(End::new(CloseCode::Policy, reason)),
            }
        }
        Ok(())
    }

    /// Passes `event` to the session. Returns the actions, and the node to which a single-homed connector should open
    /// its tunnel.
    fn handle(&mut self, event: Event) -> (Vec<Action>, Option<NodeId>) {
        let mut history = self.history.lock();
        let plan = Arc::clone(&self.plan.borrow());
        history.update(&plan, (self.now)());
        let site = plan.sites.get(&self.site);
        let offers = site.map_or(&[][..], |site| &site.offers);
        let suspect = |node| self.site_control.suspect(node);
        let end = tunnel_end(offers, suspect, |node| self.site_control.has_tunnel(self.site, node));
        let home = tunnel_end(offers, suspect, |_| false);
        let reachable: Vec<_> = offers.iter().copied().filter(|node| !suspect(*node)).collect();
        let connectors = self.site_control.connectors(self.site);
        let view = View {
            site,
            nodes: &self.newt_endpoint.nodes(&plan.nodes, || self.site_control.addresses()),
            home,
            tunnel_node: end,
            reachable: &reachable,
            has_tunnel: end.is_some_and(|end| self.site_control.has_tunnel(self.site, end)),
            active_key: self.site_control.active_key(self.site),
            is_reserved: self.site_control.is_reserved(self.site, self.guard.address()),
            connectors: &connectors,
            have_own_secrets: connectors.len() > 1
                && self.site_control.have_own_secrets(self.site, &connectors),
            earlier: history.of(self.site),
            now: (self.now)(),
        };
        (self.session.on(&view, event), end)
    }

    async fn send(&mut self, message: Message) -> Result<(), End> {
        match timeout(WRITE_TIMEOUT, self.ws.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(End::failed(&error)),
            Err(_) => Err(End::broken("the connector does not accept data")),
        }
    }

    /// Sends the reason and waits for the closing handshake.
    async fn close(&mut self, end: End) {
        // A close frame has room for 123 bytes of reason (RFC 6455, 5.5).
        let length = (0..=end.reason.len().min(123)).rev().find(|at| end.reason.is_char_boundary(*at));
        let reason = end.reason.get(..length.unwrap_or(0)).unwrap_or_default();
        let frame = CloseFrame { code: end.code, reason: reason.into() };
        let handshake = async {
            self.ws.close(Some(frame)).await?;
            while self.ws.next().await.is_some_and(|frame| frame.is_ok()) {}
            Ok::<(), WsError>(())
        };
        // If the handshake fails, dropping the socket closes it as well.
        let _ = timeout(CLOSE_TIMEOUT, handshake).await;
    }
}

async fn finished<T>(task: &mut Option<BoxFuture<'static, T>>) -> T {
    match task {
        Some(task) => task.await,
        None => std::future::pending().await,
    }
}
