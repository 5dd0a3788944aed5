//! State machine of one control socket: what the node knows about the connector, and which messages it sends. Pure;
//! `socket` passes the events in and executes the actions.
//!
//! Four properties of Newt determine the design:
//! - A `connect` makes Newt rebuild its tunnel, which breaks open connections. So the node sends it only if Newt
//!   requests it, or if the tunnel has to move.
//! - Newt keeps its state when its socket breaks. After a reconnect it sends its key (`backwardsCompatible`) and its
//!   configuration version. If its tunnel is alive at the right node, neither needs a response.
//! - Newt overwrites its configuration version with that of every message, so every message contains it.
//! - The oldest versions never report a configuration version, and ignore a `connect` while they have a tunnel.

mod copies;
mod health;
mod known_config;

use std::collections::BTreeMap;

use pangolin_core::{
    Epoch, NodeId, TargetId, Timestamp,
    model::{
        check_failure::CheckFailure,
        observation::{Attachment, ConnectorSeen, TargetHealth},
        record::TunnelKey,
    },
    plan::{SiteTunnel, TunnelNode},
};

use self::{
    health::ReportedHealth,
    known_config::{ConfigUpdate, CurrentConfig, KnownConfig},
};
use super::{
    config::{SiteConfig, distances, exit_nodes, offered},
    history::Earlier,
    messages::{
        CHAIN_MAX, ConnectorAddress, ConnectorList, ExitNodes, FromConnector, FromNode, NodeList,
        NodesRequest, Nothing, PingResult, Pong, Refused, Register, parse_key,
    },
};

/// Maximum length of the stored program version of a connector, in bytes.
const VERSION_MAX: usize = 64;
/// If a Newt has not repeated its request within this number of [`Event::Tick`]s, it gets a tunnel without another
/// request. A Newt repeats a request every 2 or 3 s for half a minute, and then waits forever.
const REQUEST_TICKS: u32 = 2;
/// After each failed attempt, the node waits one tick longer, up to this number. Commits might fail for a long time.
const REQUEST_TICKS_MAX: u32 = 4;

/// The state of the cluster and the site that a [`Session`] uses to handle an event.
#[derive(Clone, Copy, Debug)]
pub(super) struct View<'a> {
    /// The site in the plan; none if it is deleted or disabled.
    pub(super) site: Option<&'a SiteTunnel>,
    /// All nodes that are up and have tunnels.
    pub(super) nodes: &'a BTreeMap<NodeId, TunnelNode>,
    /// The site's home, or its replacement while the home does not respond. According to the plan, the tunnel of a
    /// single-homed connector ends here.
    pub(super) home: Option<NodeId>,
    /// The node to which a single-homed connector should open its tunnel if it requests one now.
    pub(super) tunnel_node: Option<NodeId>,
    /// The nodes offered to the site that respond, best first.
    pub(super) reachable: &'a [NodeId],
    /// Whether `tunnel_node` has a live tunnel to the site.
    pub(super) has_tunnel: bool,
    /// Key of the running connector that has the site's tunnels. No other connector gets them.
    pub(super) active_key: Option<TunnelKey>,
    /// Whether the cluster has selected another spare to follow a connector that stops.
    pub(super) is_reserved: bool,
    /// The connectors of the site with a control socket. The one with the tunnels is first.
    pub(super) connectors: &'a [ConnectorSeen],
    /// Whether there are several, and each has its own secret.
    pub(super) have_own_secrets: bool,
    /// Earlier configurations of the site, oldest first.
    pub(super) earlier: &'a [Earlier],
    /// The current time.
    pub(super) now: Timestamp,
}

impl<'a> View<'a> {
    /// The node to which a single-homed connector should open its tunnel.
    fn tunnel_node(&self) -> Option<(NodeId, &'a TunnelNode)> {
        self.node(self.tunnel_node?)
    }

    /// Returns a node if it has tunnels.
    fn node(&self, id: NodeId) -> Option<(NodeId, &'a TunnelNode)> {
        self.nodes.get(&id).map(|node| (id, node))
    }
}

/// An event that the session handles.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The connector sent a message with this `configVersion`.
    Received(FromConnector, i64),
    /// The commit requested with [`Action::Commit`] has finished.
    Committed(Result<(), String>),
    /// The plan might have changed.
    PlanChanged,
    /// This message, which `socket` has created, is due.
    Send(Box<FromNode>),
    /// The tunnel must move to this node now, before the plan says so.
    MoveTo(NodeId),
    /// Periodic, every few seconds.
    Tick,
    /// Periodic and more frequent, while the connector waits for the site's tunnels.
    RetryRegistration,
    /// Another running connector has the same key, and keeps the tunnels.
    Yield,
}

/// What `socket` must do.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a few at a time, consumed at once, and mostly the large one")]
pub(super) enum Action {
    /// Send this message with this `configVersion`.
    Send(FromNode, u64),
    /// Commit the connector's key. Replaces a commit that has not finished.
    Commit { key: TunnelKey, version: String, multi_homed: bool },
    /// Publish what is known about the connector's tunnel.
    Attachment(Attachment),
    /// Publish whether the connector has the site's tunnels. Otherwise it waits until another connector stops.
    Active(bool),
    /// Replace the published health of the site's targets.
    Health(BTreeMap<TargetId, TargetHealth>),
    /// Replace the published reasons of its unhealthy targets.
    CheckFailures(BTreeMap<TargetId, CheckFailure>),
    /// Publish that the site's connector is shutting down.
    Leave,
    /// Close the socket for this reason.
    Close(&'static str),
}

/// The state of one connector.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// Key and mode from its registration; none before that.
    identity: Option<Identity>,
    /// It requested the list of nodes, so a full registration will follow.
    will_register: bool,
    /// Version of its program; empty if unknown.
    version: String,
    /// It is `pangolin-connector`, not a stock Newt.
    of_cluster: bool,
    /// The commit that has not finished.
    pending: Option<PendingCommit>,
    /// Its request for a tunnel, until it gets one.
    tunnel_request: Option<TunnelRequest>,
    /// Whether it has the site's tunnels.
    state: ConnectorState,
    /// Whether the last plan contained its key.
    key_planned: bool,
    /// A key that another connector had first, until this one gets the tunnels.
    copied_key: Option<TunnelKey>,
    /// Remaining ticks in which the connector to which it has yielded needs no live tunnel.
    reopen_ticks: u32,
    /// The list of the site's connectors that was last sent to it.
    connectors: ConnectorList,
    /// The node to which it has a tunnel, if this session knows it.
    tunnel_end: Option<TunnelEnd>,
    /// Its targets and health checks.
    known_config: KnownConfig,
    /// The nodes that were last sent to it, if it is multi-homed.
    nodes: Option<NodeList>,
    /// The health of its targets, as it reported.
    health: ReportedHealth,
    /// The last published state of its tunnel.
    attachment: Attachment,
    /// Its measured latency to the nodes, in milliseconds.
    distances: BTreeMap<NodeId, u32>,
}

/// Whether a connector has the tunnels of its site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ConnectorState {
    /// It has not registered yet.
    #[default]
    New,
    /// Its key is committed.
    Active,
    /// Another connector with the same credentials has the tunnels.
    Waiting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identity {
    key: TunnelKey,
    multi_homed: bool,
}

#[derive(Debug)]
struct PendingCommit {
    chain_id: String,
    after_commit: AfterCommit,
}

/// A request for a tunnel that has no response yet.
#[derive(Debug, Default)]
struct TunnelRequest {
    /// Ticks since the request or the last attempt.
    ticks: u32,
    /// Number of attempts to open a tunnel without another request.
    attempts: u32,
}

/// What to send after a successful commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterCommit {
    /// A `connect`.
    Connect,
    /// A `connect`, unless a full registration will follow.
    ConnectUnlessRegistering,
    Nothing,
}

#[derive(Debug)]
struct TunnelEnd {
    node: NodeId,
    details: TunnelNode,
    epoch: Epoch,
}

impl Session {
    /// Handles `event` and returns what has to be done.
    pub(super) fn on(&mut self, view: &View<'_>, event: Event) -> Vec<Action> {
        let state = self.state;
        let mut actions = self.handle(view, event);
        if self.is_active() {
            (self.copied_key, self.reopen_ticks) = (None, 0);
        }
        if self.state != state {
            actions.push(Action::Active(self.state == ConnectorState::Active));
        }
        let end = self.tunnel_end.as_ref().filter(|_| !self.multi_homed()).map(|tunnel_end| tunnel_end.node);
        let attachment = Attachment { end, distances: self.distances.clone() };
        if attachment != self.attachment {
            self.attachment.clone_from(&attachment);
            actions.push(Action::Attachment(attachment));
        }
        actions
    }

    /// Whether the connector waits for the site's tunnels.
    pub(super) fn is_waiting(&self) -> bool {
        self.state == ConnectorState::Waiting
    }

    /// Whether the connector has the site's tunnels.
    pub(super) fn is_active(&self) -> bool {
        self.state == ConnectorState::Active
    }

    /// Whether it has the current configuration. Before that, a message would overwrite the version that it must report.
    pub(super) fn is_configured(&self) -> bool {
        self.is_active() && matches!(self.known_config, KnownConfig::Sent(_))
    }

    /// Whether it can be a stock Newt.
    pub(super) fn is_newt(&self) -> bool {
        !self.of_cluster
    }

    fn handle(&mut self, view: &View<'_>, event: Event) -> Vec<Action> {
        let Some(site) = view.site else {
            return match event {
                Event::PlanChanged => vec![
                    Action::Send(FromNode::Terminate(Nothing {}), 1),
                    Action::Close("the site was deleted or disabled"),
                ],
                _ => Vec::new(),
            };
        };
        match event {
            Event::Received(FromConnector::Ping(_), version) => self.ping(view, site, version),
            Event::Received(FromConnector::NodesRequest(request), _) => {
                self.exit_nodes_requested(view, site, request)
            }
            Event::Received(FromConnector::Register(register), _) => self.register(view, site, register),
            Event::Received(FromConnector::HealthStatus(status), _) => {
                self.health.update(site, self.of_cluster, &status)
            }
            // `socket` passes them to the node.
            Event::Received(
                FromConnector::Blueprint(_)
                | FromConnector::Containers(_)
                | FromConnector::Unreadable(_)
                | FromConnector::InquiryResult(..)
                | FromConnector::Confirmed(_)
                | FromConnector::Stopping(_),
                _,
            ) => Vec::new(),
            // The message has the current version, so the changes of this version must arrive first.
            Event::Send(message) => {
                let changes = if self.is_configured() { self.plan_changed(view, site) } else { Vec::new() };
                [changes, send(vec![*message], site)].concat()
            }
            Event::Received(FromConnector::Disconnecting(_), _) => {
                vec![Action::Leave, Action::Close("the connector is shutting down")]
            }
            Event::Received(FromConnector::Distances(report), _) => {
                self.update_distances(view, &report.ping_results);
                Vec::new()
            }
            Event::Committed(result) => self.committed(view, site, result),
            Event::PlanChanged => self.plan_changed(view, site),
            Event::MoveTo(node) => self.move_to(view, site, node),
            Event::Tick => self.tick(view, site),
            Event::RetryRegistration => self.retry_registration(view, site),
            Event::Yield => self.yield_tunnels(view, site),
        }
    }

    fn ping(&mut self, view: &View<'_>, site: &SiteTunnel, version: i64) -> Vec<Action> {
        let mut actions = send(vec![FromNode::Pong(Pong { timestamp: rfc3339(view.now) })], site);
        let update = self.known_config.version_reported(version, self.current(view, site));
        actions.extend(self.send_update(view, site, update));
        actions
    }

    fn current<'a>(&self, view: &View<'a>, site: &'a SiteTunnel) -> CurrentConfig<'a> {
        CurrentConfig { site, earlier: view.earlier, of_cluster: self.of_cluster, now: view.now }
    }

    /// Sends the missing part of the configuration.
    fn send_update(&mut self, view: &View<'_>, site: &SiteTunnel, update: ConfigUpdate) -> Vec<Action> {
        match update {
            ConfigUpdate::Messages(messages) => send(messages, site),
            ConfigUpdate::Tunnel => {
                let end = self.tunnel_end.as_ref().map(|tunnel_end| tunnel_end.node).or(view.tunnel_node);
                end.map(|end| self.connect_to(view, site, end, String::new())).unwrap_or_default()
            }
        }
    }

    /// Whether another running connector has the site's tunnels.
    fn is_taken(&self, view: &View<'_>) -> bool {
        view.active_key.is_some_and(|key| self.key() != Some(key)) || self.has_running_original(view)
    }

    fn key(&self) -> Option<TunnelKey> {
        self.identity.map(|identity| identity.key)
    }

    /// Waits until the other connector, which has the site's tunnels, stops.
    fn wait_for_tunnels(&mut self, view: &View<'_>, site: &SiteTunnel, chain_id: String) -> Vec<Action> {
        // At the first registration, the tunnels might be those of this connector before its restart.
        let key_in_use = self.is_waiting() && self.has_copied_key();
        (self.state, self.pending, self.tunnel_request, self.tunnel_end) =
            (ConnectorState::Waiting, None, None, None);
        if !self.of_cluster {
            // Newt has no message for this. It accepts a `connect` at any time.
            return Vec::new();
        }
        let other = view.connectors.iter().find(|connector| connector.active);
        let at = other.map(|other| format!(" at {}", other.address)).unwrap_or_default();
        let reason = format!(
            "another connector{at} uses the same credentials; this one takes over when that one stops"
        );
        let refused = FromNode::Refused(Refused { reason, key_in_use, chain_id });
        let mut messages = vec![refused];
        messages.extend(self.list_connectors(view));
        send(messages, site)
    }

    /// Registers the connector if the other one has stopped.
    fn retry_registration(&mut self, view: &View<'_>, site: &SiteTunnel) -> Vec<Action> {
        let Some(identity) = self.identity.filter(|_| self.is_waiting() && self.pending.is_none()) else {
            return Vec::new();
        };
        if self.is_taken(view) || view.is_reserved {
            return Vec::new();
        }
        // After a restart, every node already has the key.
        let known =
            self.has_copied_key() && (site.key, site.multi_homed) == (self.key(), identity.multi_homed);
        let after_commit = if known { AfterCommit::Nothing } else { AfterCommit::Connect };
        self.pending = Some(PendingCommit { chain_id: String::new(), after_commit });
        let mut actions = vec![self.commit(identity)];
        if known {
            (self.state, self.key_planned) = (ConnectorState::Active, true);
            actions.extend(self.connect(view, site, String::new()));
        }
        actions
    }

    /// The list of connectors with the site's credentials, if there are several and the list has changed.
    fn list_connectors(&mut self, view: &View<'_>) -> Option<FromNode> {
        let address = |connector: &ConnectorSeen| ConnectorAddress {
            address: connector.address.to_string(),
            active: connector.active,
        };
        let several = view.connectors.iter().filter(|_| view.connectors.len() > 1);
        let connectors = ConnectorList {
            connectors: several.map(address).collect(),
            have_own_secrets: view.have_own_secrets,
        };
        if !self.of_cluster || connectors == self.connectors {
            return None;
        }
        self.connectors.clone_from(&connectors);
        Some(FromNode::Connectors(connectors))
    }

    fn exit_nodes_requested(
        &mut self,
        view: &View<'_>,
        site: &SiteTunnel,
        request: NodesRequest,
    ) -> Vec<Action> {
        self.will_register = true;
        self.tunnel_request = Some(TunnelRequest::default());
        let before = self.tunnel_end.take().map(|tunnel_end| tunnel_end.node);
        // A Newt that gets an empty list stops asking. So without a node, there is no response.
        let Some((id, _)) = view.tunnel_node() else { return Vec::new() };
        if request.chain_id.len() > CHAIN_MAX {
            return vec![Action::Close("the chainId is too long")];
        }
        let exit_nodes = exit_nodes(id, view.reachable, view.nodes, before);
        let nodes = ExitNodes { exit_nodes, chain_id: request.chain_id };
        vec![Action::Send(FromNode::ExitNodes(nodes), version_of(site))]
    }

    fn register(&mut self, view: &View<'_>, site: &SiteTunnel, register: Register) -> Vec<Action> {
        let Some(key) = parse_key(&register.public_key) else {
            return vec![Action::Close("the publicKey is not a WireGuard key: 32 bytes in base64")];
        };
        if register.chain_id.len() > CHAIN_MAX {
            return vec![Action::Close("the chainId is too long")];
        }
        // A Newt that was offered only one node has not measured its latency.
        let results = register.ping_results.as_deref().unwrap_or_default();
        if results.len() > 1 || register.multi_homed {
            self.update_distances(view, results);
        }
        let identity = Identity { key, multi_homed: register.multi_homed };
        let repeated = self.pending.is_some() && self.identity == Some(identity);
        self.identity = Some(identity);
        self.of_cluster = register.of_cluster || register.multi_homed;
        if !register.newt_version.is_empty() {
            truncate(&register.newt_version, VERSION_MAX).clone_into(&mut self.version);
        } else if register.backwards_compatible {
            // It has lost its tunnel and requests the nodes at the same time. If it got a `connect` now, it would build
            // the tunnel twice.
            self.will_register = true;
        }
        self.note_copy(view, site, &register);
        // The connector that stops can reconnect, and then keeps its tunnels.
        let is_candidate = self.is_waiting() || register.without_tunnels && !self.is_active();
        if self.is_taken(view) || view.is_reserved && is_candidate {
            return self.wait_for_tunnels(view, site, register.chain_id);
        }
        self.tunnel_request = Some(TunnelRequest::default());
        // During the first commit of a key, the plan might contain it before the other nodes do.
        let under_way =
            self.pending.as_ref().is_some_and(|pending| pending.after_commit != AfterCommit::Nothing);
        let known =
            site.key == Some(key) && site.multi_homed == identity.multi_homed && !(repeated && under_way);
        if known {
            (self.state, self.key_planned) = (ConnectorState::Active, true);
        }
        let mut actions = Vec::new();
        // If the registration changes nothing, every node already has the key. So the response does not wait for a
        // commit: a Newt whose node failed gets a new tunnel even without a quorum.
        let after_commit = match (register.backwards_compatible, known) {
            (false, false) => AfterCommit::Connect,
            (true, false) => AfterCommit::ConnectUnlessRegistering,
            (false, true) => {
                actions.extend(self.connect(view, site, register.chain_id.clone()));
                // The oldest Newts ignore a `connect` while they have a tunnel.
                if register.is_bare() && view.has_tunnel {
                    let update = self.known_config.missed_changes(self.current(view, site));
                    actions.extend(self.send_update(view, site, update));
                }
                AfterCommit::Nothing
            }
            (true, true) if view.has_tunnel => {
                self.tunnel_end =
                    view.tunnel_node().map(|(node, details)| tunnel_end(node, details, site.epoch));
                self.tunnel_request = None;
                let update = self.known_config.reconnected(self.current(view, site));
                actions.extend(self.send_update(view, site, update));
                AfterCommit::Nothing
            }
            (true, true) => {
                if !self.will_register {
                    actions.extend(self.connect(view, site, register.chain_id.clone()));
                }
                AfterCommit::Nothing
            }
        };
        if repeated && let Some(pending) = &mut self.pending {
            if after_commit != AfterCommit::Nothing && pending.after_commit != AfterCommit::Connect {
                pending.after_commit = after_commit;
            }
            pending.chain_id = register.chain_id;
            return actions;
        }
        self.pending = Some(PendingCommit { chain_id: register.chain_id, after_commit });
        actions.push(self.commit(identity));
        actions
    }

    fn commit(&self, Identity { key, multi_homed }: Identity) -> Action {
        Action::Commit { key, version: self.version.clone(), multi_homed }
    }

    fn committed(&mut self, view: &View<'_>, site: &SiteTunnel, result: Result<(), String>) -> Vec<Action> {
        let Some(pending) = self.pending.take() else { return Vec::new() };
        if result.is_ok() {
            self.state = ConnectorState::Active;
        }
        let wanted = match pending.after_commit {
            AfterCommit::Connect => true,
            AfterCommit::ConnectUnlessRegistering => !self.will_register,
            AfterCommit::Nothing => false,
        };
        match result {
            _ if !wanted => Vec::new(),
            Ok(()) => self.connect(view, site, pending.chain_id),
            // Newt has no message for this. It repeats its registration for half a minute. After that, `tick` repeats the commit.
            Err(_) if !self.multi_homed() => Vec::new(),
            Err(reason) => {
                let refused = Refused { reason, key_in_use: false, chain_id: pending.chain_id };
                vec![Action::Send(FromNode::Refused(refused), version_of(site))]
            }
        }
    }

    fn plan_changed(&mut self, view: &View<'_>, site: &SiteTunnel) -> Vec<Action> {
        let version = version_of(site);
        let mut actions = self.health.plan_changed(site, self.of_cluster);
        let is_planned = site.key.is_some() && site.key == self.key();
        let was_planned = std::mem::replace(&mut self.key_planned, is_planned);
        if was_planned && !self.key_planned && self.pending.is_none() {
            actions.extend(self.wait_for_tunnels(view, site, String::new()));
            return actions;
        }
        if let Some(pushed) = self.follow_home(view, site) {
            actions.extend(pushed);
            return actions;
        }
        let update = self.known_config.plan_changed(self.current(view, site));
        actions.extend(self.send_update(view, site, update));
        if let Some(known) = &mut self.nodes {
            let nodes = NodeList { nodes: offered(site, view.nodes) };
            if nodes != *known {
                known.clone_from(&nodes);
                actions.push(Action::Send(FromNode::Nodes(nodes), version));
            }
        }
        actions
    }

    /// Moves a single-homed connector if the site has a new home, or if the address or key of its node has changed.
    /// Only the connector with the committed key is moved. Another one with the same credentials has no WireGuard peer
    /// at the node.
    fn follow_home(&mut self, view: &View<'_>, site: &SiteTunnel) -> Option<Vec<Action>> {
        if self.multi_homed() || self.identity.map(|identity| identity.key) != site.key {
            return None;
        }
        let (home, _) = view.node(view.home?)?;
        let tunnel_end = self.tunnel_end.as_mut()?;
        let moved = site.epoch > tunnel_end.epoch && home != tunnel_end.node;
        let changed =
            view.nodes.get(&tunnel_end.node).is_some_and(|node| !same_tunnel(node, &tunnel_end.details));
        tunnel_end.epoch = tunnel_end.epoch.max(site.epoch);
        let target = match (moved, changed) {
            (false, false) => return None,
            (true, _) => home,
            (false, true) => tunnel_end.node,
        };
        Some(self.connect_to(view, site, target, String::new()))
    }

    fn move_to(&mut self, view: &View<'_>, site: &SiteTunnel, node: NodeId) -> Vec<Action> {
        let there = self.tunnel_end.as_ref().is_some_and(|tunnel_end| tunnel_end.node == node);
        let mine = self.identity.is_some_and(|identity| site.key == Some(identity.key));
        if there || !mine || self.multi_homed() || self.has_copied_key() {
            return Vec::new();
        }
        self.connect_to(view, site, node, String::new())
    }

    /// Stores the reported latencies. A report without any measurement keeps the previous ones.
    fn update_distances(&mut self, view: &View<'_>, results: &[PingResult]) {
        let measured = distances(results, view.nodes);
        if !measured.is_empty() {
            self.distances = measured;
        }
    }

    /// A Newt stops repeating a request after half a minute, but accepts a `connect` without a chain ID at any time.
    fn tick(&mut self, view: &View<'_>, site: &SiteTunnel) -> Vec<Action> {
        self.reopen_ticks = self.reopen_ticks.saturating_sub(1);
        let update = self.known_config.tick(self.current(view, site));
        let mut actions = self.send_update(view, site, update);
        actions.extend(send(self.list_connectors(view).into_iter().collect(), site));
        if self.is_waiting() {
            return actions;
        }
        let single = self.identity.filter(|identity| !identity.multi_homed);
        let (Some(identity), Some(tunnel_request), None) = (single, &mut self.tunnel_request, &self.pending)
        else {
            return actions;
        };
        tunnel_request.ticks += 1;
        if tunnel_request.ticks < REQUEST_TICKS.saturating_add(tunnel_request.attempts).min(REQUEST_TICKS_MAX)
        {
            return actions;
        }
        (tunnel_request.ticks, tunnel_request.attempts) = (0, tunnel_request.attempts.saturating_add(1));
        if site.key == Some(identity.key) && !site.multi_homed {
            actions.extend(self.connect(view, site, String::new()));
        } else {
            self.pending =
                Some(PendingCommit { chain_id: String::new(), after_commit: AfterCommit::Connect });
            actions.push(self.commit(identity));
        }
        actions
    }

    fn connect(&mut self, view: &View<'_>, site: &SiteTunnel, chain_id: String) -> Vec<Action> {
        let Some((end, _)) = view.tunnel_node() else { return Vec::new() };
        self.connect_to(view, site, end, chain_id)
    }

    fn connect_to(
        &mut self,
        view: &View<'_>,
        site: &SiteTunnel,
        id: NodeId,
        chain_id: String,
    ) -> Vec<Action> {
        let Some(node) = view.nodes.get(&id) else { return Vec::new() };
        let config = SiteConfig::of(&site.targets, self.of_cluster);
        let nodes = self.multi_homed().then(|| offered(site, view.nodes));
        self.nodes = nodes.clone().map(|nodes| NodeList { nodes });
        let connect = config.connect(site, id, node, nodes, chain_id);
        let version = version_of(site);
        self.will_register = false;
        self.tunnel_request = None;
        self.tunnel_end = Some(tunnel_end(id, node, site.epoch));
        self.known_config = KnownConfig::Sent(config);
        vec![Action::Send(connect, version)]
    }

    fn multi_homed(&self) -> bool {
        self.identity.is_some_and(|identity| identity.multi_homed)
    }
}

fn send(messages: Vec<FromNode>, site: &SiteTunnel) -> Vec<Action> {
    let version = version_of(site);
    messages.into_iter().map(|message| Action::Send(message, version)).collect()
}

fn tunnel_end(node: NodeId, details: &TunnelNode, epoch: Epoch) -> TunnelEnd {
    TunnelEnd { node, details: details.clone(), epoch }
}

/// Whether both descriptions of a node lead to the same tunnel.
fn same_tunnel(a: &TunnelNode, b: &TunnelNode) -> bool {
    (&a.endpoint, a.key, a.address) == (&b.endpoint, b.key, b.address)
}

/// Configuration version in messages. Connectors treat 0 as missing.
fn version_of(site: &SiteTunnel) -> u64 {
    site.config_version.max(1)
}

/// The longest prefix of `text` with at most `max` bytes.
fn truncate(text: &str, max: usize) -> &str {
    let end = (0..=max.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

fn rfc3339(now: Timestamp) -> String {
    let seconds = i64::try_from(now.0 / 1000).unwrap_or_default();
    time::OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|now| now.format(&time::format_description::well_known::Rfc3339).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
