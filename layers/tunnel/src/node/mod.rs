//! The node's side of the tunnels.
//!
//! `backend` opens one WireGuard device, and `peers` adapts it to each plan. The loop in `run` decides which tunnels
//! are alive: from the probes of connectors, or with `connection_tests` for those that send none. `dial` opens
//! connections only through live tunnels. `path` selects between WireGuard and the connections in `streams`, which `budget` shares among the
//! sites. `endpoints` and `handshakes` bring Newts back after a restart, and
//! `missing_probes` and `network_test` detect a firewall on this host.

mod backend;
mod budget;
mod connection_tests;
mod dial;
mod endpoints;
mod handshakes;
mod missing_probes;
mod network_test;
mod path;
mod peers;
mod run;
mod streams;

use std::{
    collections::{BTreeMap, VecDeque},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use ipnet::Ipv4Net;
use pangolin_core::{
    Revision, SiteId,
    model::{
        observation::{Reachability, Shortage},
        record::TunnelKey,
    },
    plan::TunnelPlan,
};
use pangolin_host::clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

pub use self::{
    backend::{Backend, BackendChoice},
    endpoints::SiteEndpoints,
    run::TunnelTask,
    streams::StreamUse,
};
use self::{
    dial::NodeNetwork,
    endpoints::Endpoints,
    missing_probes::MissingProbes,
    peers::{SiteChange, SitePeers},
    streams::{NodeStreams, SiteStreams},
};
use crate::{
    error::TunnelError,
    key::SecretKey,
    liveness::Liveness,
    streams::StreamCounters,
    wireguard::{Device, KernelDevice},
};

/// Smallest and largest MTU: the minimum for all IPv4 hosts, and the maximum for Ethernet with WireGuard's 80 bytes.
pub(crate) const MTU_RANGE: std::ops::RangeInclusive<u16> = 576..=1420;

/// Configuration of a node's tunnels.
#[derive(Clone, Debug)]
pub struct TunnelConfig {
    /// UDP address of WireGuard.
    pub listen: SocketAddr,
    /// Further UDP addresses. One that can't be bound is only a warning.
    pub more_addresses: Vec<SocketAddr>,
    /// The private WireGuard key of this node.
    pub key: SecretKey,
    /// The backend.
    pub backend: BackendChoice,
    /// Name of the network interface, unique on the host, at most 15 bytes. Not used by the in-process stack.
    pub interface: String,
    /// MTU inside the tunnels. The default is [`crate::DEFAULT_MTU`].
    pub mtu: u16,
}

/// Statistics of a site's tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SiteStats {
    /// Time since the last WireGuard handshake; none if there was none.
    pub last_handshake: Option<Duration>,
    /// Bytes received from the site.
    pub received: u64,
    /// Bytes sent to the site.
    pub sent: u64,
    /// The address from which its last packet came.
    pub endpoint: Option<SocketAddr>,
    /// Number of its open stream connections.
    pub stream_connections: usize,
    /// Those of them that are encrypted only once, because no proxy ends their TLS.
    pub direct_stream_connections: usize,
    /// Number of flows that have used them.
    pub streams: u64,
}

/// The host has begun to drop the packets of the tunnel network. After a restart, the node selects a backend that works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this host now drops packets from the tunnel network, as Tailscale does, so the tunnels need the backend in-process"
)]
pub struct NetworkDropped;

/// The tunnels of this node. A cheap handle; [`TunnelTask`] does the work.
#[derive(Clone)]
pub struct TunnelLayer(Arc<Inner>);

struct Inner {
    address: Ipv4Addr,
    /// Address of the WireGuard socket.
    listen: SocketAddr,
    key: TunnelKey,
    /// For the handshakes of stream connections.
    secret: SecretKey,
    backend: Backend,
    /// Whether the node has selected the backend itself.
    is_automatic: bool,
    device: Device,
    /// Endpoints of the sites at the interface that a killed process has left. The kernel continues to respond to them
    /// without a process, so they are newer than the stored ones.
    previous_endpoints: SiteEndpoints,
    node_network: NodeNetwork,
    /// Ensures that only one plan is applied at a time.
    applying: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    seen: watch::Sender<BTreeMap<SiteId, Reachability>>,
    endpoints: watch::Sender<SiteEndpoints>,
    dropped_probes: watch::Sender<Option<String>>,
    dropped_connections: watch::Sender<Option<String>>,
    full_connectors: watch::Sender<BTreeMap<SiteId, Shortage>>,
    stream_use: watch::Sender<StreamUse>,
    needs_other_backend: CancellationToken,
    /// Notified when sites were added to [`State::handshake_queue`].
    handshakes_queued: Notify,
    /// Cancelled when the task has ended.
    closed: CancellationToken,
}

struct State {
    revision: Option<Revision>,
    sites: SitePeers,
    liveness: Liveness<SiteId>,
    missing_probes: MissingProbes,
    /// The result of the last [`network_test`].
    is_network_dropped: bool,
    /// The connectors whose probes report a shortage, with the time of the last such probe.
    shortages: BTreeMap<SiteId, (Shortage, Instant)>,
    endpoints: Endpoints,
    /// Tunnel addresses of the sites with which this node starts a handshake.
    handshake_queue: VecDeque<Ipv4Addr>,
    streams: NodeStreams,
}

impl TunnelLayer {
    /// Binds the WireGuard socket and creates the device. `address` is the tunnel address of this node, `network` the
    /// network of all tunnel addresses. The first [`TunnelLayer::apply`] adds the peers. Probes get responses once the
    /// task runs.
    ///
    /// # Errors
    /// The port is in use, or the configured backend is not available. [`BackendChoice::Auto`] falls back to another
    /// backend and logs the reason.
    #[inline(never)]
    pub fn open(
        config: TunnelConfig,
        address: Ipv4Addr,
        network: Ipv4Net,
    ) -> BoxFuture<'static, Result<(Self, TunnelTask), TunnelError>> {
        // Without the box, the code for packets is compiled with the caller, which can be optimised for size.
        Box::pin(Self::start(config, address, network))
    }

    async fn start(
        config: TunnelConfig,
        address: Ipv4Addr,
        network: Ipv4Net,
    ) -> Result<(Self, TunnelTask), TunnelError> {
        if !MTU_RANGE.contains(&config.mtu) {
            return Err(TunnelError::Mtu(config.mtu));
        }
        let previous_endpoints = KernelDevice::remove_previous(&config.interface, config.key.public()).await;
        let opened = backend::open(&config, address, network).await?;
        let inner = Arc::new(Inner {
            address,
            listen: opened.listen,
            key: config.key.public(),
            secret: config.key.clone(),
            backend: opened.backend,
            is_automatic: config.backend == BackendChoice::Auto,
            device: opened.device,
            previous_endpoints,
            node_network: opened.node_network,
            applying: tokio::sync::Mutex::new(()),
            state: Mutex::new(State {
                revision: None,
                sites: SitePeers::default(),
                liveness: Liveness::new(),
                missing_probes: MissingProbes::default(),
                is_network_dropped: false,
                shortages: BTreeMap::new(),
                endpoints: Endpoints::default(),
                handshake_queue: VecDeque::new(),
                streams: NodeStreams::new(),
            }),
            seen: watch::Sender::new(BTreeMap::new()),
            endpoints: watch::Sender::new(SiteEndpoints::new()),
            dropped_probes: watch::Sender::new(None),
            dropped_connections: watch::Sender::new(None),
            full_connectors: watch::Sender::default(),
            stream_use: watch::Sender::default(),
            needs_other_backend: CancellationToken::new(),
            handshakes_queued: Notify::new(),
            closed: CancellationToken::new(),
        });
        let layer = Self(inner);
        let task = TunnelTask { layer: layer.clone(), probes: opened.probes };
        Ok((layer, task))
    }

    /// The backend in use.
    #[must_use]
    pub fn backend(&self) -> Backend {
        self.0.backend
    }

    /// Address of the WireGuard socket.
    #[must_use]
    pub fn listen_address(&self) -> SocketAddr {
        self.0.listen
    }

    /// Restores the [`TunnelLayer::endpoints`] of the previous run. Call it before the first [`TunnelLayer::apply`].
    /// The node then starts handshakes with the sites of the plan at these endpoints. A wrong endpoint costs only some
    /// handshakes without a response.
    pub fn restore_endpoints(&self, mut sites: SiteEndpoints) {
        for (key, endpoint) in &mut sites {
            *endpoint = self.0.previous_endpoints.get(key).copied().unwrap_or(*endpoint);
        }
        self.0.state.lock().endpoints.restore(sites, Instant::now());
    }

    /// Endpoints of the sites whose connectors detect a restart of this node late or never. Updated when they change.
    #[must_use]
    pub fn endpoints(&self) -> watch::Receiver<SiteEndpoints> {
        self.0.endpoints.subscribe()
    }

    /// Updates the WireGuard peers to match the plan. Unchanged peers keep their sessions.
    ///
    /// # Errors
    /// The plan is older than the active one, or the device fails. The periodic reconciliation then tries again.
    pub async fn apply(&self, revision: Revision, plan: &TunnelPlan) -> Result<(), TunnelError> {
        let _guard = self.0.applying.lock().await;
        if let Some(planned) = plan.address.filter(|planned| *planned != self.0.address) {
            return Err(TunnelError::OtherAddress { planned, opened: self.0.address });
        }
        let (update, change) = {
            let mut state = self.0.state.lock();
            if let Some(applied) = state.revision.filter(|applied| revision < *applied) {
                return Err(TunnelError::OldRevision { given: revision, applied });
            }
            let update = state.sites.compare(plan, self.0.key);
            let mut change = update.of_device();
            for peer in &mut change.add {
                peer.endpoint = state.endpoints.take_previous(peer.key);
            }
            (update, change)
        };
        if !change.is_empty() {
            tracing::debug!(
                %revision, added = change.add.len(), removed = change.remove.len(),
                "updating tunnel peers"
            );
        }
        let restored = change.add.iter().filter(|peer| peer.endpoint.is_some());
        let restored: Vec<Ipv4Addr> = restored.map(|peer| peer.address).collect();
        self.0.device.change(change).await?;
        let mut state = self.0.state.lock();
        state.revision = Some(revision);
        for change in &update.sites {
            state.reset_tunnel(change);
        }
        self.publish_tunnels(&state, update.sites.iter().map(|change| change.site));
        state.sites.apply(update);
        if !restored.is_empty() {
            tracing::info!(sites = restored.len(), "starting handshakes with sites after a restart");
            state.handshake_queue.extend(restored);
            self.0.handshakes_queued.notify_one();
        }
        Ok(())
    }

    /// Updates these sites in [`TunnelLayer::seen`].
    fn publish_tunnels(&self, state: &State, sites: impl IntoIterator<Item = SiteId>) {
        self.0.seen.send_if_modified(|seen| {
            let mut is_modified = false;
            for site in sites {
                is_modified = true;
                match state.liveness.seen_of(site) {
                    Some(current) => seen.insert(site, current),
                    None => seen.remove(&site),
                };
            }
            is_modified
        });
    }

    /// Which sites have a live tunnel to this node, according to probes inside the tunnel. Sites whose connector has
    /// never registered are missing.
    #[must_use]
    pub fn seen(&self) -> watch::Receiver<BTreeMap<SiteId, Reachability>> {
        self.0.seen.subscribe()
    }

    /// The name of the interface, while the firewall of the host drops the probes that sites send through it.
    #[must_use]
    pub fn dropped_probes(&self) -> watch::Receiver<Option<String>> {
        self.0.dropped_probes.subscribe()
    }

    /// The name of the interface, while the firewall of the host drops more than probes, so that no connection to a site works.
    #[must_use]
    pub fn dropped_connections(&self) -> watch::Receiver<Option<String>> {
        self.0.dropped_connections.subscribe()
    }

    /// The sites whose connectors have recently refused connections at a limit.
    #[must_use]
    pub fn full_connectors(&self) -> watch::Receiver<BTreeMap<SiteId, Shortage>> {
        self.0.full_connectors.subscribe()
    }

    /// Which sites use streams. It can be a second late.
    #[must_use]
    pub fn stream_use(&self) -> watch::Receiver<StreamUse> {
        self.0.stream_use.subscribe()
    }

    /// Whether the tunnel of a site only finishes its flows, because its connector has selected other nodes. In
    /// [`TunnelLayer::seen`], it is not alive.
    #[must_use]
    pub fn is_closing(&self, site: SiteId) -> bool {
        self.0.state.lock().liveness.is_closing(site)
    }

    /// Waits until the backend that [`BackendChoice::Auto`] has selected no longer works on this host.
    pub async fn needs_other_backend(&self) -> NetworkDropped {
        self.0.needs_other_backend.cancelled().await;
        NetworkDropped
    }

    /// Call this when the connector of a site was reported to have shut down or moved its tunnel to another node.
    /// Without probes, the tunnel then counts as dead until new data arrives. Has no effect on connectors with probes.
    pub fn record_move(&self, site: SiteId) {
        let mut state = self.0.state.lock();
        if state.liveness.record_move(site, Instant::now(), clock::now()) {
            tracing::info!(%site, "the connector closed its tunnel to this node");
            if let Some(key) = state.sites.get(site).and_then(|peer| peer.key) {
                state.endpoints.forget(key);
            }
            self.publish_tunnels(&state, [site]);
        }
    }

    /// Number of packets from sites that the packet filter dropped. None if there is no filter: with the kernel's
    /// WireGuard, packets never reach this process, and without an interface, nothing else is reachable.
    #[must_use]
    pub fn refused_packets(&self) -> Option<u64> {
        match &self.0.node_network {
            NodeNetwork::Interface { filter, .. } => filter.as_ref().map(|filter| filter.dropped()),
            NodeNetwork::Stack(_) => None,
        }
    }

    /// Statistics of the tunnels.
    ///
    /// # Errors
    /// The device fails or has been shut down.
    pub async fn stats(&self) -> Result<BTreeMap<SiteId, SiteStats>, TunnelError> {
        let readings = self.0.device.read().await?;
        let state = self.0.state.lock();
        Ok(readings
            .into_iter()
            .filter_map(|reading| {
                let site = state.sites.with_key(reading.key)?;
                let streams = state.streams.of(site);
                let stats = SiteStats {
                    last_handshake: reading.last_handshake,
                    received: reading.received + state.stream_bytes_from(site),
                    sent: reading.sent + streams.map_or(0, |streams| streams.counters.sent()),
                    endpoint: reading.endpoint,
                    stream_connections: streams.map_or(0, SiteStreams::connections),
                    direct_stream_connections: streams.map_or(0, SiteStreams::direct_connections),
                    streams: streams.map_or(0, |streams| streams.counters.accepted()),
                };
                Some((site, stats))
            })
            .collect())
    }
}

impl State {
    /// Forgets everything about the tunnel of a site that has changed.
    fn reset_tunnel(&mut self, SiteChange { site, after, .. }: &SiteChange) {
        self.liveness.remove(*site);
        self.streams.remove(*site);
        if after.is_some_and(|peer| peer.key.is_some()) {
            self.liveness.add(*site, clock::now());
        }
    }

    /// Returns the bytes that have arrived in the stream connections of a site, which WireGuard does not count.
    fn stream_bytes_from(&self, site: SiteId) -> u64 {
        self.streams.counters(site).map_or(0, StreamCounters::received)
    }
}
