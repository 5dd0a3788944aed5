//! The site's side of the tunnels: a userspace WireGuard device with a tunnel to each node, and the flows that nodes
//! open.
//!
//! The connector uses it and needs no privileges. Inside the tunnels, it uses the kernel's TCP in a separate network
//! namespace. If it can't create one, it uses the in-process stack. The nodes decide which of them sends traffic.
//!
//! All tunnels are always ready. The site probes every node four times per second. If a node does not respond, the site
//! forces a new handshake every second, so that the tunnel works again about a second after the node is reachable. If a
//! node responds to handshakes too late, it is overloaded and gets more time with each attempt. If it sends a cookie
//! reply, the site waits until WireGuard has repeated the handshake with the cookie.
//!
//! While no visitor uses any tunnel, the site pauses between its probes (`idle`). A new flow ends the pause of its tunnel. If it
//! stays open, it also ends those of the others, so that they are ready to replace that tunnel.

mod closing;
mod full_size;
mod idle;
mod interface;
mod network;
mod paths;
mod round_trips;
mod run;
mod streams;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    NodeId,
    model::{
        observation::{Reachability, Shortage},
        record::TunnelKey,
    },
};
use pangolin_host::task;
use tokio::sync::{Mutex, mpsc, watch};

pub(crate) use self::interface::PortDatagrams;
use self::{
    closing::TunnelUse,
    network::{Flows, SiteNetwork},
    round_trips::RoundTrips,
    run::Wake,
    streams::StreamListener,
};
pub use self::{
    interface::{NAMESPACE_ARGUMENT, serve_namespace},
    run::SiteTask,
    streams::OpenWebSocket,
};
use crate::{
    error::TunnelError,
    key::SecretKey,
    node::Backend,
    reached::REACHED_PORT,
    stream::{TunnelDatagrams, TunnelStream},
    wireguard,
};

/// The backend of a site. The path is a program that calls [`serve_namespace`] when it is started with
/// [`NAMESPACE_ARGUMENT`]. Usually, this is the program itself, `/proc/self/exe`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SiteBackend {
    /// The best one that works: the kernel's TCP in a network namespace, then the in-process stack.
    Auto(PathBuf),
    /// The kernel's TCP in a network namespace. The kernel and the container must allow user namespaces without
    /// privileges.
    Tun(PathBuf),
    /// The in-process stack.
    InProcess,
}

/// A node to which a site has a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteNode {
    /// ID of the node.
    pub node: NodeId,
    /// Address of its WireGuard.
    pub endpoint: SocketAddr,
    /// Its public WireGuard key.
    pub key: TunnelKey,
    /// Its tunnel address.
    pub address: Ipv4Addr,
}

/// A flow that a node has opened.
pub struct SiteFlow {
    /// Address of the node inside the tunnel.
    pub from: SocketAddr,
    /// Local port of the flow. It identifies the target.
    pub port: u16,
    /// The connection or session.
    pub kind: FlowKind,
    /// Whether the node waits for a [report](crate::reached::report) that the target was reached.
    pub needs_report: bool,
}

impl SiteFlow {
    fn new(from: SocketAddr, port: u16, kind: FlowKind) -> Self {
        Self { from, port, kind, needs_report: false }
    }
}

/// The types of flows.
pub enum FlowKind {
    /// A TCP connection. Reset it if the target can't be reached.
    Tcp(TunnelStream),
    /// A UDP session. Receiving fails with `TimedOut` after 90 idle seconds.
    Udp(TunnelDatagrams),
}

/// The tunnels of a site. A cheap handle; [`SiteTask`] does the work.
#[derive(Clone)]
pub struct SiteTunnels {
    network: SiteNetwork,
    nodes: Arc<watch::Sender<Vec<SiteNode>>>,
    accepted: Arc<Mutex<Flows>>,
    paths: watch::Receiver<BTreeMap<NodeId, Reachability>>,
    round_trips: Arc<parking_lot::Mutex<RoundTrips>>,
    handshake_replies: wireguard::HandshakeReplies,
    full_size_lost: watch::Receiver<bool>,
    last_shortage: LastShortage,
    tunnel_use: Arc<parking_lot::Mutex<TunnelUse>>,
    wakes: mpsc::Sender<Wake>,
    streams: Arc<StreamListener>,
    granted_streams: watch::Receiver<BTreeMap<NodeId, usize>>,
}

/// Why and when the connector has last refused a flow.
type LastShortage = Arc<parking_lot::Mutex<Option<(Shortage, Instant)>>>;

impl SiteTunnels {
    /// Opens the device. `address` is the tunnel address of the site.
    ///
    /// # Errors
    /// The UDP socket can't be opened, or the configured backend is not available. [`SiteBackend::Auto`] falls back to
    /// another backend and logs the reason.
    pub async fn open(
        key: SecretKey,
        address: Ipv4Addr,
        mtu: u16,
        backend: &SiteBackend,
    ) -> Result<(Self, SiteTask), TunnelError> {
        if !crate::node::MTU_RANGE.contains(&mtu) {
            return Err(TunnelError::Mtu(mtu));
        }
        let socket = wireguard::bind_any().map_err(|source| TunnelError::Listen {
            address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            source,
        })?;
        let handshake_replies = socket.handshake_replies();
        let opened = network::open(backend, socket, &key, address, mtu).await?;
        let (nodes, wanted) = watch::channel(Vec::new());
        let (seen, paths) = watch::channel(BTreeMap::new());
        let (lost, full_size_lost) = watch::channel(false);
        let round_trips = Arc::default();
        let task = SiteTask::new(
            opened.network.clone(),
            mtu,
            opened.device,
            handshake_replies.clone(),
            opened.probes,
            wanted,
            run::Measurements { seen, full_size_lost: lost, round_trips: Arc::clone(&round_trips) },
        );
        let accepted = Arc::new(Mutex::new(opened.accepted));
        let network = opened.network;
        let nodes = Arc::new(nodes);
        let last_shortage = Arc::clone(&task.last_shortage);
        let tunnels = Self {
            network,
            nodes,
            accepted,
            paths,
            round_trips,
            handshake_replies,
            full_size_lost,
            last_shortage,
            tunnel_use: Arc::clone(&task.tunnel_use),
            wakes: task.wake_sender.clone(),
            granted_streams: task.granted_streams.subscribe(),
            streams: Arc::new(StreamListener::new(key, address, Arc::clone(&task.stream_counters))),
        };
        Ok((tunnels, task))
    }

    /// Reports to the nodes that a flow was refused at a limit. Their `status` shows it for a while.
    pub fn report_shortage(&self, shortage: Shortage) {
        *self.last_shortage.lock() = Some((shortage, Instant::now()));
    }

    /// Probes all nodes frequently for a while, also if their tunnels are idle. Call it if a node might have failed.
    pub fn wake(&self) {
        let _ = self.wakes.try_send(Wake::All);
    }

    /// Sets whether the site has a spare connector. Then a crowded node must also detect the loss of these tunnels early.
    pub fn set_has_spare(&self, has_spare: bool) {
        self.tunnel_use.lock().has_spare = has_spare;
    }

    /// The backend in use.
    #[must_use]
    pub fn backend(&self) -> Backend {
        self.network.backend()
    }

    /// Sets the nodes to which this site has tunnels. Unchanged nodes keep their sessions, also if only their endpoint
    /// changes.
    pub fn set_nodes(&self, nodes: Vec<SiteNode>) {
        self.nodes.send_replace(nodes);
    }

    /// Sets which of these nodes must open no more flows. Their open ones continue.
    pub fn set_closing(&self, nodes: BTreeSet<NodeId>) {
        let mut tunnel_use = self.tunnel_use.lock();
        if tunnel_use.closing != nodes {
            tunnel_use.closing = nodes;
            self.wake();
        }
    }

    /// The nodes that have many sites, unless this one has visitors or a spare connector. They must not get hasty retries.
    #[must_use]
    pub fn crowded_nodes(&self) -> BTreeSet<NodeId> {
        self.tunnel_use.lock().crowded.clone()
    }

    /// Whether a node has flows in its tunnel, according to its last responses.
    #[must_use]
    pub fn has_flows(&self, node: NodeId) -> bool {
        self.tunnel_use.lock().has_flows(node)
    }

    /// Sets the ports on which flows are accepted. Existing flows are not affected.
    pub fn listen(&self, tcp: BTreeSet<u16>, udp: BTreeSet<u16>) {
        self.streams.ports.lock().clone_from(&tcp);
        self.network.listen(tcp, udp);
    }

    /// Waits until [`Self::listen`] has taken effect.
    pub async fn wait_for_ports(&self) {
        self.network.wait_for_ports().await;
    }

    /// Waits for the next flow; none after the task has ended. A flow to [`REACHED_PORT`] is returned with the port that it names.
    pub async fn accept(&self) -> Option<SiteFlow> {
        loop {
            let flow = tokio::select! {
                flow = async { self.accepted.lock().await.next().await } => flow?,
                flow = self.streams.next() => flow?,
                () = self.network.closed() => return None,
            };
            // The node's own request to end the pause might be lost.
            let _ = self.wakes.try_send(Wake::Flow(flow.from.ip()));
            match flow.kind {
                FlowKind::Tcp(stream) if flow.port == REACHED_PORT => {
                    task::spawn(Arc::clone(&self.streams).offer_at_named_port(flow.from, stream));
                }
                _ => return Some(flow),
            }
        }
    }

    /// Which nodes have a live tunnel to this site, according to their responses to probes.
    #[must_use]
    pub fn paths(&self) -> watch::Receiver<BTreeMap<NodeId, Reachability>> {
        self.paths.clone()
    }

    /// Whether packets with the full MTU are lost on the path to a node, while small ones arrive.
    #[must_use]
    pub fn full_size_lost(&self) -> watch::Receiver<bool> {
        self.full_size_lost.clone()
    }

    /// The round-trip time to each node that has responded to a probe.
    #[must_use]
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        self.round_trips.lock().measured()
    }

    /// Returns the round trip of the site's line while that is [slow](crate::slow_line), otherwise zero.
    #[must_use]
    pub fn slow_round_trip(&self) -> Duration {
        self.round_trips.lock().slow
    }

    /// Time since WireGuard at `endpoint` last replied to a handshake; none if it never did. The node might be too busy
    /// for a tunnel, but its datagrams arrive.
    #[must_use]
    pub fn last_handshake_reply(&self, endpoint: SocketAddr) -> Option<Duration> {
        self.handshake_replies.last(endpoint).map(|at| at.elapsed())
    }
}
