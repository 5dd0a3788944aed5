//! Starts several Raft nodes in one process. They use real connections on loopback addresses.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use pangolin_core::{
    Actor, Body, Cause, ClusterId, Fence, NodeId, RequestId,
    model::ClusterCreated,
    plan::{PeerPlan, PlannedPeer},
    samples,
    values::ClientId,
};
use pangolin_peer::{
    BoundPeers, BoxFuture, PeerError, Peers, Service,
    keys::{AuthorityKey, NodeIdentity, NodeKey},
};
use pangolin_raft::{
    Cluster, Committed, Duplex, Endpoint, Leader, MembershipError, Proposal, RaftConfig, RaftError, Timing,
    Transport,
};
use pangolin_storage::{RaftStore, simulated::Disk};
use pangolin_test_support::HANG_LIMIT;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) const CLUSTER: ClusterId = ClusterId([7; 16]);
/// Timeouts for a busy machine.
pub(crate) const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(60),
    election_min: Duration::from_millis(400),
    election_max: Duration::from_millis(700),
};

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) cluster: Cluster,
    pub(crate) peers: Peers,
    address: SocketAddr,
    key: NodeKey,
    dir: TempDir,
    _network: DropGuard,
}

/// A group of nodes.
pub(crate) struct Group {
    authority: AuthorityKey,
    /// Running nodes by number.
    pub(crate) nodes: BTreeMap<u64, Node>,
    configure: fn(&mut RaftConfig),
    /// Simulated disk for the log of a single node; none = the log is in files.
    disk: Option<Disk>,
    /// Delay of each message.
    delay: Duration,
}

/// Delays requests and their responses, as between distant nodes.
struct DelayedTransport {
    peers: Peers,
    delay: Duration,
}

impl Transport for DelayedTransport {
    fn request(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        within: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        let delayed = async move {
            tokio::time::sleep(self.delay).await;
            let response = self.peers.request(to, service, body, within).await;
            tokio::time::sleep(self.delay).await;
            response
        };
        Box::pin(async move {
            let error = PeerError::Timeout { node: to, after: within, sent: true };
            tokio::time::timeout(within, delayed).await.unwrap_or(Err(error))
        })
    }

    fn open(&self, to: NodeId, service: Service) -> BoxFuture<'_, Result<Box<dyn Duplex>, PeerError>> {
        Transport::open(&self.peers, to, service)
    }

    fn serve(&self, service: Service, endpoint: Endpoint) {
        Transport::serve(&self.peers, service, endpoint);
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        self.peers.is_suspect(node)
    }
}

/// The transport of an isolated host: every request fails. It sends a message to a channel for each request of Raft.
pub(crate) struct IsolatedTransport(mpsc::UnboundedSender<()>);

impl IsolatedTransport {
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<()>) {
        let (sender, requests) = mpsc::unbounded_channel();
        (Self(sender), requests)
    }
}

impl Transport for IsolatedTransport {
    fn request(
        &self,
        node: NodeId,
        service: Service,
        _: Bytes,
        after: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        if service == Service::Comparison {
            // As from an earlier version. Otherwise, the node would never start an election.
            let message = "this version does not support the service".to_owned();
            return Box::pin(async move { Err(PeerError::NotTaken { node, message }) });
        }
        // The test might have ended and dropped the receiver.
        let _ = self.0.send(());
        Box::pin(async move { Err(PeerError::Timeout { node, after, sent: false }) })
    }

    fn open(&self, node: NodeId, _: Service) -> BoxFuture<'_, Result<Box<dyn Duplex>, PeerError>> {
        Box::pin(async move { Err(PeerError::UnknownNode(node)) })
    }

    fn serve(&self, _: Service, _: Endpoint) {}

    fn is_suspect(&self, _: NodeId) -> bool {
        false
    }
}

impl Group {
    /// Creates a cluster with node 1.
    pub(crate) async fn with_one_node() -> Self {
        Self::with_config(|_| {}).await
    }

    /// Creates a cluster with node 1, whose log is on a simulated disk.
    pub(crate) async fn on_disk(disk: Disk) -> Self {
        Self::create(|_| {}, Some(disk), Duration::ZERO).await
    }

    /// Creates a cluster with node 1. `configure` changes the configuration of each node before it starts.
    pub(crate) async fn with_config(configure: fn(&mut RaftConfig)) -> Self {
        Self::create(configure, None, Duration::ZERO).await
    }

    /// Creates a cluster with three voters and the timing for distant nodes. `delay` applies to each message.
    pub(crate) async fn with_delay(delay: Duration) -> Self {
        let mut group = Self::create(|config| config.timing = Timing::wan(), None, delay).await;
        group.add_voters(3).await;
        group
    }

    async fn create(configure: fn(&mut RaftConfig), disk: Option<Disk>, delay: Duration) -> Self {
        let authority = AuthorityKey::create("test").expect("authority");
        let mut group = Self { authority, nodes: BTreeMap::new(), configure, disk, delay };
        group.add(1).await;
        group.node(1).bootstrap().await.expect("bootstrapped");
        group.leader().await;
        let created = commit(group.node(1), with_request_id(create_cluster())).await;
        assert_eq!(created.revision.lineage, 1);
        group
    }

    /// Creates a cluster with this number of voters.
    pub(crate) async fn with_nodes(count: u64) -> Self {
        let mut group = Self::with_one_node().await;
        group.add_voters(count).await;
        group
    }

    /// Adds nodes until there are `count` voters.
    async fn add_voters(&mut self, count: u64) {
        for id in 2..=count {
            self.add(id).await;
            self.join(id).await;
            self.promote(id).await;
        }
    }

    pub(crate) fn node(&self, id: u64) -> &Cluster {
        &self.nodes[&id].cluster
    }

    /// Moves the log of a running node away, or back.
    pub(crate) fn move_log(&self, id: u64) {
        let place = self.nodes[&id].dir.path().join("raft");
        let away = self.nodes[&id].dir.path().join("away");
        let moved = if place.exists() { std::fs::rename(place, away) } else { std::fs::rename(away, place) };
        moved.expect("moved");
    }

    /// Starts a node that is not a member yet.
    pub(crate) async fn add(&mut self, id: u64) {
        let dir = tempfile::tempdir().expect("tempdir");
        self.start(id, dir, NodeKey::generate().expect("key")).await;
    }

    async fn start(&mut self, id: u64, dir: TempDir, key: NodeKey) {
        self.try_start(id, dir, key).await.expect("started");
    }

    async fn try_start(&mut self, id: u64, dir: TempDir, key: NodeKey) -> Result<(), RaftError> {
        let certificate = self
            .authority
            .sign_node(&key.csr_der().expect("csr"), CLUSTER, NodeId(id), SystemTime::now())
            .expect("signed");
        let identity = NodeIdentity {
            cluster: CLUSTER,
            lineage: 1,
            node: NodeId(id),
            authority: self.authority.certificate().to_vec(),
            other_authorities: vec![],
            certificate,
            key: key.clone(),
        };
        let bound = BoundPeers::bind("127.0.0.1:0".parse().expect("address")).await.expect("bound");
        let address = bound.local_addr();
        let (peers, task) = bound.start(identity, &tokio::runtime::Handle::current());
        let network = CancellationToken::new();
        tokio::spawn(task.run(network.clone()));
        let mut config =
            RaftConfig { timing: TIMING, lease_reads: true, ..RaftConfig::new(NodeId(id), dir.path()) };
        (self.configure)(&mut config);
        let cluster = match &self.disk {
            None if !self.delay.is_zero() => {
                Cluster::start(config, DelayedTransport { peers: peers.clone(), delay: self.delay }).await?
            }
            None => Cluster::start(config, peers.clone()).await?,
            Some(disk) => {
                let store = RaftStore::open_on(dir.path(), disk.open()).expect("opened");
                Cluster::start_on(config, peers.clone(), store).await?
            }
        };
        let node = Node { id: NodeId(id), cluster, peers, address, key, dir, _network: network.drop_guard() };
        self.nodes.insert(id, node);
        self.update_plans();
        Ok(())
    }

    /// Sets the addresses and keys of all nodes on each node.
    fn update_plans(&self) {
        let planned = |node: &Node| PlannedPeer {
            name: format!("n{}", node.id),
            address: node.address,
            spki: node.key.spki_digest(),
        };
        let nodes = self.nodes.values().map(|node| (node.id, planned(node))).collect();
        let cluster = Some(CLUSTER);
        let plan = PeerPlan { cluster, lineage: 1, known_until: u64::MAX, nodes, ..PeerPlan::default() };
        self.nodes.values().for_each(|node| node.peers.set_plan(plan.clone()));
    }

    pub(crate) async fn join(&self, id: u64) {
        self.change(async |leader| leader.add_learner(NodeId(id)).await).await;
    }

    pub(crate) async fn promote(&self, id: u64) {
        self.change(async |leader| leader.promote(NodeId(id)).await).await;
    }

    /// Changes the members through the current leader. Repeats the change if the leadership is lost, which can happen on
    /// a busy machine. A repeated change has no further effect.
    async fn change(&self, change: impl AsyncFn(Leader<'_>) -> Result<(), MembershipError>) {
        let deadline = tokio::time::Instant::now() + HANG_LIMIT;
        loop {
            let leader = self.leader().await;
            let changed = match self.node(leader).lead() {
                Some(leader) => change(leader).await,
                None => continue,
            };
            match changed {
                Ok(()) => return,
                Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits for a leader with a majority, and returns its number.
    pub(crate) async fn leader(&self) -> u64 {
        wait_for("a leader", || {
            // The published leadership can be outdated, so that it is compared with the current one.
            let term = |node: &Node| {
                let published = *node.cluster.leadership().borrow();
                published.filter(|term| node.cluster.lead().is_some_and(|leader| leader.term() == *term))
            };
            self.nodes.values().filter_map(|node| Some((term(node)?, node.id.0))).max().map(|(_, id)| id)
        })
        .await
    }

    /// Ends a node as `kill -9` does. Returns what [`Self::restart`] needs.
    pub(crate) fn kill(&mut self, id: u64) -> (u64, TempDir, NodeKey) {
        let Node { cluster, dir, key, _network, .. } = self.nodes.remove(&id).expect("a running node");
        drop(_network);
        let copy = copy_state(dir.path());
        drop(cluster);
        (id, copy, key)
    }

    pub(crate) async fn restart(&mut self, (id, dir, key): (u64, TempDir, NodeKey)) {
        self.start(id, dir, key).await;
    }

    pub(crate) async fn try_restart(&mut self, stopped: (u64, TempDir, NodeKey)) -> Result<(), RaftError> {
        let (id, dir, key) = stopped;
        self.try_start(id, dir, key).await
    }

    /// Shuts a node down. Returns what [`Self::restart`] needs.
    pub(crate) async fn stop(&mut self, id: u64) -> (u64, TempDir, NodeKey) {
        let node = self.nodes.remove(&id).expect("a running node");
        node.cluster.shutdown().await;
        (id, node.dir, node.key)
    }

    /// Waits until all nodes have applied everything that node `id` has applied now.
    pub(crate) async fn wait_for_state_of(&self, id: u64) {
        let state = self.node(id).state();
        for node in self.nodes.values() {
            node.cluster.wait_applied(state.revision(), HANG_LIMIT).await.expect("applied");
        }
    }
}

/// Copies a state directory while its node might still write to it. The watermark is copied first, so that it is never
/// ahead of the log.
fn copy_state(from: &Path) -> TempDir {
    let to = tempfile::tempdir().expect("tempdir");
    std::fs::create_dir_all(to.path().join("raft/log")).expect("created");
    for part in ["raft", "raft/log"] {
        let mut files: Vec<_> = std::fs::read_dir(from.join(part)).expect("read").flatten().collect();
        files.sort_by_key(|file| file.file_name() != "watermark");
        for file in files.into_iter().filter(|file| file.path().is_file()) {
            std::fs::copy(file.path(), to.path().join(part).join(file.file_name())).expect("copied");
        }
    }
    to
}

/// Repeats a check until it returns a value.
pub(crate) async fn wait_for<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + HANG_LIMIT;
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(tokio::time::Instant::now() < deadline, "timeout while waiting for {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) fn proposal(body: Body) -> Proposal {
    let cause = Cause::new(Actor::Operator("test".into()), "a test");
    Proposal { request: None, cause, fence: Fence::None, body }
}

/// Returns a proposal with a unique request ID.
pub(crate) fn with_request_id(body: Body) -> Proposal {
    static SERIAL: AtomicU64 = AtomicU64::new(1);
    let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
    Proposal { request: Some(RequestId { client: ClientId([9; 16]), serial }), ..proposal(body) }
}

pub(crate) fn create_org(name: &str) -> Body {
    pangolin_core::samples::create_org(name)
}

/// Proposes a change until it is committed. The request ID prevents a second execution.
pub(crate) async fn commit(cluster: &Cluster, proposal: Proposal) -> Committed {
    let deadline = tokio::time::Instant::now() + HANG_LIMIT;
    loop {
        match cluster.propose(proposal.clone()).await {
            Ok(committed) => return committed,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn create_cluster() -> Body {
    let created = ClusterCreated { id: CLUSTER, ..samples::cluster_created("pangolin.test") };
    Body::ClusterCreated(Box::new(created))
}
