//! Keeps the tunnels as the cluster requests: selects the nodes, opens the ports and forwards the flows.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use pangolin_core::{
    NodeId, Timestamp,
    model::{observation::Reachability, record::TunnelKey},
    values::CollectMap,
};
use pangolin_tunnel::{
    SecretKey, TunnelError,
    network::NETWORK_PORT,
    reached::REACHED_PORT,
    reason::REASON_PORT,
    site::{SiteBackend, SiteNode, SiteTunnels},
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::Access,
    choice::{DEAD_AFTER, REPLACEMENT_DELAY_MAX, choose},
    closing::{Closing, ClosingTunnels, Unselected},
    delay::connector_delay,
    desired::DesiredState,
    distances::Distances,
    forward::Flows,
    line,
    networks::NetworkPolicy,
    now,
    over_tls::{Transport, Transports},
    status::{Status, TunnelStatus},
    stream_links::StreamLinks,
    udp_endpoints::EndpointNames,
};

/// Interval for selecting the nodes again without other events.
const TICK: Duration = Duration::from_secs(1);
/// The interval while no tunnel is alive. Visitors wait for each step of a change to TLS.
const OFFLINE_TICK: Duration = Duration::from_millis(200);
/// The MTUs to try if larger packets are lost. They fit IPv6 with its minimum MTU, and another tunnel.
const SMALLER_MTUS: [u16; 4] = [1200, 1120, 1000, 576];
/// If no tunnel works after this time, the nodes might have last seen the key with a later clock. WireGuard ignores
/// handshakes that are older than the last one.
const KEY_TIMEOUT: Duration = Duration::from_secs(15);
/// The same if this host's clock is known to be behind.
const KEY_TIMEOUT_LATE_CLOCK: Duration = Duration::from_secs(3);

/// The task that keeps the tunnels.
pub(crate) struct Tunnels {
    pub(crate) desired: watch::Receiver<DesiredState>,
    pub(crate) key: watch::Sender<SecretKey>,
    /// The key was already used by a previous run.
    pub(crate) key_was_used: bool,
    pub(crate) mtu: u16,
    /// Backend for the packets inside the tunnels.
    pub(crate) backend: SiteBackend,
    /// Maximum number of nodes with a tunnel.
    pub(crate) max_tunnels: usize,
    /// Whether to behave like a Newt: no probes, and new tunnels after every `connect`.
    pub(crate) plain: bool,
    /// File that exists while a tunnel is alive.
    pub(crate) health_file: Option<PathBuf>,
    /// Decides about the flows to networks.
    pub(crate) networks: Arc<NetworkPolicy>,
    /// Access to the nodes over TLS, if the network blocks UDP.
    pub(crate) access: Arc<Access>,
    pub(crate) status: watch::Sender<Status>,
    /// Latencies to the nodes with a tunnel.
    pub(crate) distances: watch::Sender<Distances>,
    /// Notified when a tunnel fails, and while none works.
    pub(crate) tunnel_lost: Arc<Notify>,
    /// The number of the node's requests for a confirmation.
    pub(crate) requests: watch::Receiver<u64>,
    /// The number of the last one before which everything is applied.
    pub(crate) applied: watch::Sender<u64>,
    /// The tasks of the open flows.
    pub(crate) flow_tasks: TaskTracker,
}

impl Tunnels {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// The tunnels can't be opened, or fail.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), TunnelError> {
        loop {
            let desired =
                shutdown.run_until_cancelled(self.desired.wait_for(|desired| desired.address.is_some()));
            let desired =
                desired.await.map(|desired| desired.map(|desired| (desired.address, desired.connects)));
            let Some(Ok((Some(address), connects))) = desired else { return Ok(()) };
            let key = self.key.borrow().clone();
            let (tunnels, task) = SiteTunnels::open(key, address, self.mtu, &self.backend).await?;
            let task = if self.plain { task.without_probes() } else { task };
            tracing::info!(%address, backend = %tunnels.backend(), "tunnels opened");
            let stop = shutdown.child_token();
            let mut task = pin!(task.run(stop.clone()));
            let flows = Flows::new(
                tunnels.clone(),
                Arc::clone(&self.networks),
                self.flow_tasks.clone(),
                stop.clone(),
            );
            // These connections must outlive the flows and the task, so that the nodes receive the resets of all streams.
            let mut streams = StreamLinks::new(Arc::clone(&self.access), tunnels.clone());
            let ended = tokio::select! {
                ended = &mut task => Some(ended),
                () = self.keep_tunnels(&tunnels, &flows, &mut streams, address, connects) => None,
            };
            stop.cancel();
            flows.end().await;
            self.update_health_file(false);
            // A site without an address gets no new tunnels, whose status would replace this one.
            if self.desired.borrow().address.is_none() {
                self.status.send_modify(|status| {
                    (status.address, status.tunnels) = (None, Vec::new());
                    status.networks.clear();
                });
            }
            match ended {
                Some(ended) => ended?,
                None => task.await?,
            }
            if shutdown.is_cancelled() {
                return Ok(());
            }
        }
    }

    /// Keeps the tunnels for one site address, until it changes.
    async fn keep_tunnels(
        &mut self,
        tunnels: &SiteTunnels,
        flows: &Flows,
        streams: &mut StreamLinks,
        address: Ipv4Addr,
        connects: u64,
    ) {
        let mut paths = tunnels.paths();
        let mut alive = BTreeMap::new();
        let mut paths_changed = false;
        let mut full_size_lost = tunnels.full_size_lost();
        let public_key = self.key.borrow().public();
        let opened = Instant::now();
        let mut endpoints = Endpoints {
            replacement_delay: connector_delay(public_key, "stand-in", REPLACEMENT_DELAY_MAX),
            ..Endpoints::default()
        };
        let mut transports = Transports::new(Arc::clone(&self.access), public_key);
        let mut learned = self.access.learned.subscribe();
        let mut status = self.status.subscribe();
        let mut current: Vec<SiteNode> = Vec::new();
        let mut without_tunnel_since = Instant::now();
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Before the state, which then contains all messages before the request.
            let request = *self.requests.borrow_and_update();
            if needs_frequent_probes(&status.borrow_and_update()) {
                tunnels.wake();
            }
            tunnels.set_has_spare(!status.borrow().connectors.is_empty());
            let is_requested = request != *self.applied.borrow();
            {
                let desired = self.desired.borrow_and_update().clone();
                if desired.address != Some(address) || self.plain && desired.connects != connects {
                    return;
                }
                let (mut tcp, udp) = desired.ports();
                tcp.extend([REASON_PORT, NETWORK_PORT, REACHED_PORT]);
                self.networks.configure(&desired.networks);
                tunnels.listen(tcp, udp);
                if current.is_empty() {
                    // Requests might be waiting for the first tunnel, and a closed port would refuse them.
                    tunnels.wait_for_ports().await;
                }
                let seen = paths.borrow().clone();
                // After a change of the nodes, the previous state does not apply to the new ones.
                if std::mem::take(&mut paths_changed) {
                    if has_lost_tunnel(&alive, &current, &seen) {
                        self.tunnel_lost.notify_one();
                    }
                    alive = live_tunnels(&current, &seen);
                }
                let any_alive = seen.values().any(|seen| seen.alive);
                self.update_health_file(any_alive);
                if any_alive {
                    without_tunnel_since = Instant::now();
                } else if without_tunnel_since.elapsed() > DEAD_AFTER + endpoints.replacement_delay {
                    // The only node might have failed before its tunnel worked. Without a majority, the cluster selects
                    // another one only on request.
                    without_tunnel_since = Instant::now();
                    self.tunnel_lost.notify_one();
                }
                if any_alive {
                    self.key_was_used = false;
                } else if self.key_was_used && !current.is_empty() && opened.elapsed() > self.key_timeout() {
                    tracing::warn!(
                        "no node accepts the WireGuard key of the previous run, perhaps because this host's clock was set \
                         back; using a new key until the next start"
                    );
                    self.key_was_used = false;
                    self.key.send_replace(SecretKey::generate());
                    return;
                }
                transports.crowded = tunnels.crowded_nodes();
                transports.connected_since = status.borrow().control.connected_since();
                if !any_alive && transports.crowded.is_empty() {
                    tick.reset_after(OFFLINE_TICK);
                }
                let mut nodes = endpoints.choose(&desired, &current, seen.clone(), self.max_tunnels);
                let mut closing = BTreeSet::new();
                if !self.plain {
                    let unselected = unselected(&current, &nodes, &desired, &seen, tunnels);
                    closing = endpoints.add_closing(&mut nodes, &unselected, &desired, flows);
                    tunnels.set_closing(closing.clone());
                    let now = now();
                    let last_handshake_reply =
                        |endpoint| tunnels.last_handshake_reply(endpoint).map(|ago| now - ago);
                    transports
                        .set_endpoints(
                            &mut nodes,
                            &desired,
                            &seen,
                            &mut endpoints.names,
                            last_handshake_reply,
                            now,
                        )
                        .await;
                    let is_alive = |node| seen.get(&node).is_some_and(|seen| seen.alive);
                    streams.update(&nodes, is_alive, |node| edge_address(node, &desired));
                }
                self.update_status(&desired, &nodes, &closing, &seen, &transports, streams);
                let round_trips = tunnels.round_trips();
                if !round_trips.is_empty() {
                    line::record_round_trip(tunnels.slow_round_trip());
                }
                self.distances.send_replace(round_trips);
                if nodes != current {
                    let ids: Vec<u64> = nodes.iter().map(|node| node.node.0).collect();
                    tracing::info!(nodes = ?ids, "selected nodes for tunnels");
                    let removed =
                        current.iter().filter(|old| nodes.iter().all(|node| node.address != old.address));
                    removed.for_each(|node| flows.reset_from(node.address));
                    current.clone_from(&nodes);
                    tunnels.set_nodes(nodes);
                }
            }
            tokio::select! {
                changed = self.desired.changed() => if changed.is_err() {
                    return;
                },
                Ok(()) = self.requests.changed() => {}
                () = tunnels.wait_for_ports(), if is_requested => {
                    self.applied.send_replace(request);
                }
                changed = paths.changed() => match changed {
                    Ok(()) => paths_changed = true,
                    Err(_) => return,
                },
                flow = tunnels.accept() => match flow {
                    Some(flow) => flows.forward(flow, &self.desired.borrow()),
                    None => return,
                },
                Ok(()) = full_size_lost.changed() => {
                    let smaller = SMALLER_MTUS.into_iter().find(|mtu| *mtu < self.mtu);
                    if let Some(mtu) = smaller.filter(|_| *full_size_lost.borrow()) {
                        tracing::warn!(
                            "packets of {} bytes are lost on the path to a node: reopening the tunnels with an MTU of \
                             {mtu}; --mtu {mtu} avoids the interruption. Long UDP datagrams to targets are lost \
                             until tunnel.mtu of the nodes is also {mtu}",
                            self.mtu
                        );
                        self.mtu = mtu;
                        self.status.send_modify(|status| status.smaller_mtu = Some(mtu));
                        return;
                    }
                }
                () = endpoints.names.resolved() => {}
                Ok(()) = learned.changed() => {}
                Ok(()) = status.changed() => {}
                _ = tick.tick() => flows.release_memory(),
            }
        }
    }

    fn key_timeout(&self) -> Duration {
        let clock = self.status.borrow().clock;
        if clock.is_wrong() && clock.0 > 0 { KEY_TIMEOUT_LATE_CLOCK } else { KEY_TIMEOUT }
    }

    /// Updates the status of the tunnels.
    fn update_status(
        &self,
        desired: &DesiredState,
        nodes: &[SiteNode],
        closing: &BTreeSet<NodeId>,
        seen: &BTreeMap<NodeId, Reachability>,
        transports: &Transports,
        streams: &StreamLinks,
    ) {
        let statuses = nodes.iter().filter_map(|node| {
            let known = desired.nodes.iter().find(|known| known.id == node.node)?;
            let path = seen.get(&node.node);
            let (transport, alternative) = transports.selected(node.node).unwrap_or((Transport::Udp, None));
            Some(TunnelStatus {
                node: if known.name.is_empty() { known.endpoint.clone() } else { known.name.clone() },
                endpoint: alternative.map_or_else(|| known.endpoint.clone(), |address| address.to_string()),
                control: known.control.clone(),
                over_tls: transport == Transport::Tls,
                stream_connections: streams.connections(node.node),
                closing: closing.contains(&node.node),
                alive: path.is_some_and(|seen| seen.alive),
                since: path.map_or(Timestamp(0), |seen| seen.since),
            })
        });
        let tunnels: Vec<TunnelStatus> = statuses.collect();
        let networks: BTreeSet<_> =
            desired.networks.networks.iter().map(|network| network.addresses).collect();
        self.status.send_if_modified(|status| {
            let changed =
                status.address != desired.address || status.tunnels != tunnels || status.networks != networks;
            status.networks = networks;
            (status.address, status.tunnels) = (desired.address, tunnels);
            changed
        });
    }

    /// Creates or deletes the health file.
    fn update_health_file(&self, healthy: bool) {
        let Some(path) = &self.health_file else { return };
        let result = match (healthy, path.exists()) {
            (true, false) => std::fs::write(path, "ok\n"),
            (false, true) => std::fs::remove_file(path),
            _ => Ok(()),
        };
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "failed to update the health file");
        }
    }
}

fn edge_address(node: NodeId, desired: &DesiredState) -> Option<SocketAddr> {
    desired.nodes.iter().find(|offered| offered.id == node)?.control.parse().ok()
}

/// Returns the current tunnels that are not selected. One to a node that was removed, or has another key, ends immediately.
fn unselected(
    current: &[SiteNode],
    selected: &[SiteNode],
    desired: &DesiredState,
    seen: &BTreeMap<NodeId, Reachability>,
    tunnels: &SiteTunnels,
) -> Vec<Unselected> {
    let is_offered = |old: &SiteNode| {
        desired
            .nodes
            .iter()
            .any(|node| node.id == old.node && node.key == old.key && node.address == old.address)
    };
    let others =
        current.iter().filter(|old| is_offered(old) && selected.iter().all(|node| node.node != old.node));
    let describe = |old: &SiteNode| {
        Some(Unselected {
            node: old.node,
            path: *seen.get(&old.node)?,
            has_flows: tunnels.has_flows(old.node),
        })
    };
    others.filter_map(describe).collect()
}

/// Whether idle tunnels must not pause. Without a control socket, its node might be restarting, and then needs a new
/// handshake. A spare connector takes over only after the nodes have detected the loss of these tunnels.
fn needs_frequent_probes(status: &Status) -> bool {
    status.control.server.is_none() || !status.connectors.is_empty()
}

/// Returns the nodes with a live tunnel and their keys. A node with the same ID and another key is another tunnel.
fn live_tunnels(current: &[SiteNode], seen: &BTreeMap<NodeId, Reachability>) -> BTreeMap<NodeId, TunnelKey> {
    let alive = |node: &&SiteNode| seen.get(&node.node).is_some_and(|seen| seen.alive);
    current.iter().filter(alive).map(|node| (node.node, node.key)).collect_map()
}

/// Whether a live tunnel that is still needed has failed. A tunnel that was replaced has not failed.
fn has_lost_tunnel(
    alive: &BTreeMap<NodeId, TunnelKey>,
    current: &[SiteNode],
    seen: &BTreeMap<NodeId, Reachability>,
) -> bool {
    let dead = |node: &SiteNode| seen.get(&node.node).is_some_and(|seen| !seen.alive);
    current.iter().any(|node| dead(node) && alive.get(&node.node) == Some(&node.key))
}

/// Resolves the endpoints of the nodes.
#[derive(Default)]
struct Endpoints {
    /// Additional delay of this connector before it opens a replacement.
    replacement_delay: Duration,
    names: EndpointNames,
    /// Selected nodes whose endpoint can't be resolved, and since when.
    unresolved: BTreeMap<NodeId, Timestamp>,
    closing: ClosingTunnels,
}

impl Endpoints {
    /// Adds the unselected tunnels that stay open to `nodes`, and returns their IDs.
    fn add_closing(
        &mut self,
        nodes: &mut Vec<SiteNode>,
        unselected: &[Unselected],
        desired: &DesiredState,
        flows: &Flows,
    ) -> BTreeSet<NodeId> {
        let closing = self.closing.update(unselected, now());
        for node in desired.nodes.iter().filter(|node| closing.contains_key(&node.id)) {
            if closing[&node.id] == Closing::Resets {
                flows.reset_from(node.address);
            }
            if let Some(endpoint) = self.names.first(&node.endpoint) {
                nodes.push(SiteNode { node: node.id, endpoint, key: node.key, address: node.address });
            }
        }
        closing.into_keys().collect()
    }

    /// Selects the nodes.
    fn choose(
        &mut self,
        desired: &DesiredState,
        current: &[SiteNode],
        mut paths: BTreeMap<NodeId, Reachability>,
        max_tunnels: usize,
    ) -> Vec<SiteNode> {
        let offered: Vec<NodeId> = desired.nodes.iter().map(|node| node.id).collect();
        let current: BTreeSet<NodeId> = current.iter().map(|node| node.node).collect();
        for (node, since) in &self.unresolved {
            // An endpoint without an address counts as a dead tunnel.
            paths.entry(*node).or_insert(Reachability { alive: false, since: *since });
        }
        let chosen = choose(&offered, &current, &paths, max_tunnels, self.replacement_delay, now());
        let mut nodes = Vec::new();
        let unresolved = std::mem::take(&mut self.unresolved);
        for id in chosen {
            let Some(node) = desired.nodes.iter().find(|node| node.id == id) else { continue };
            match self.names.first(&node.endpoint) {
                Some(endpoint) => {
                    nodes.push(SiteNode { node: id, endpoint, key: node.key, address: node.address });
                }
                None => drop(self.unresolved.insert(id, unresolved.get(&id).copied().unwrap_or_else(now))),
            }
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::Node;

    fn desired(endpoints: &[&str]) -> DesiredState {
        let nodes = (1_u8..)
            .zip(endpoints)
            .map(|(number, endpoint)| Node {
                id: NodeId(number.into()),
                name: format!("n{number}"),
                endpoint: (*endpoint).to_owned(),
                key: TunnelKey([number; 32]),
                address: Ipv4Addr::new(100, 89, 0, number),
                control: String::new(),
            })
            .collect();
        DesiredState { nodes, ..DesiredState::default() }
    }

    #[tokio::test]
    async fn endpoints_with_names_are_resolved() {
        let mut endpoints = Endpoints::default();
        let desired = desired(&["192.0.2.1:51820", "localhost:51820"]);
        let ids = |nodes: &[SiteNode]| nodes.iter().map(|node| node.node.0).collect::<Vec<_>>();
        let first = endpoints.choose(&desired, &[], BTreeMap::new(), 3);
        assert_eq!(ids(&first), [1], "the name is not resolved yet");
        endpoints.names.resolved().await;
        let second = endpoints.choose(&desired, &first, BTreeMap::new(), 3);
        assert_eq!(ids(&second), [1, 2]);
        assert!(second[1].endpoint.ip().is_loopback());
    }

    #[tokio::test]
    async fn an_unresolved_node_gets_a_replacement() {
        let mut endpoints = Endpoints::default();
        let desired = desired(&["nowhere.invalid:51820", "192.0.2.2:51820"]);
        assert!(endpoints.choose(&desired, &[], BTreeMap::new(), 1).is_empty());
        endpoints.unresolved.insert(NodeId(1), Timestamp(now().0 - 11_000));
        let nodes = endpoints.choose(&desired, &[], BTreeMap::new(), 1);
        assert_eq!(nodes[0].node, NodeId(2));
    }

    #[test]
    fn a_replaced_tunnel_has_not_failed() {
        let node = |key: u8| SiteNode {
            node: NodeId(0),
            endpoint: ([192, 0, 2, key], 51_820).into(),
            key: TunnelKey([key; 32]),
            address: Ipv4Addr::new(100, 89, 0, key),
        };
        let path = |alive| BTreeMap::from([(NodeId(0), Reachability { alive, since: Timestamp(1) })]);
        let alive = live_tunnels(&[node(1)], &path(true));
        assert_eq!(alive, BTreeMap::from([(NodeId(0), TunnelKey([1; 32]))]));
        assert!(live_tunnels(&[node(1)], &path(false)).is_empty());
        let cases = [
            ("it is alive", node(1), path(true), false),
            ("it is dead", node(1), path(false), true),
            ("another node with the same ID", node(2), path(false), false),
            ("unknown state", node(1), BTreeMap::new(), false),
        ];
        for (what, current, seen, expected) in cases {
            assert_eq!(has_lost_tunnel(&alive, &[current], &seen), expected, "{what}");
        }
    }
}
