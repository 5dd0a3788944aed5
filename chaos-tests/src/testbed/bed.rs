//! The test bed: a cluster, a site, and the network between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    process::ExitStatus,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use pangolin_core::{
    NodeId,
    model::{
        ServiceKind,
        record::{KeyScope, NodeHealth},
    },
};
use pangolin_wire::{ClusterStatus, CreateApiKey, CreateOrg, CreatedApiKey, Health, Leave, Org, RaftPart};
use tokio::time::{sleep, timeout};

use super::{
    network::{VirtualHost, VirtualNetwork},
    recorder::Recorder,
    registry::{Entry, HostRegistry},
};
use crate::{
    cluster::{Backend, Cluster, Node, Options, Timing},
    connector::Connector,
    history::EventKind,
    host::{Host, Network},
    https::Https,
    kernel,
    ports::Ports,
    process,
    server::Server,
    shim::{Controls, Library},
    site::Site,
};

/// The documented ports, which every host can use.
const PORTS: Ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
/// Host of the connector and the backend.
pub const SITE_HOST: &str = "site";
/// Host of the API clients.
pub const CLIENTS_HOST: &str = "clients";
/// Host of the visitors and resolvers.
pub const VISITORS_HOST: &str = "visitors";
/// Host of Postgres and Valkey.
const SERVICES_HOST: &str = "services";
/// Size of a node's disk.
const DISK_BYTES: u64 = 256 * 1024 * 1024;
/// Time limit for a health request.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit for one step of the creation, on a busy machine.
const BUILD_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum number of missing log entries of a node that has caught up.
const LAG_MAX: u64 = 500;

/// Options of a test bed.
#[derive(Clone, Debug)]
pub struct BedOptions {
    /// Number of initial members.
    pub nodes: usize,
    /// Number of hosts that can join later.
    pub spares: usize,
    /// Whether state directories are small in-memory file systems, which faults can fill.
    pub small_disks: bool,
    /// Number of registers for clients.
    pub keys: usize,
    /// Log filter of the nodes (`tracing` syntax); none = the default.
    pub log: Option<String>,
    /// The services to which the cluster is connected.
    pub services: BTreeSet<ServiceKind>,
}

/// The test bed. Dropping it ends all its processes.
#[derive(Debug)]
pub struct TestBed {
    /// The site: a connector and a backend.
    pub site: Site,
    /// The nodes, including those that are not members.
    pub cluster: Cluster,
    /// Postgres and Valkey, if the cluster uses them.
    pub servers: BTreeMap<ServiceKind, Server>,
    /// Disk and clock faults of the nodes.
    pub controls: Vec<Controls>,
    /// Addresses, ids and processes of the nodes.
    pub registry: HostRegistry,
    /// Recorder of the history.
    pub recorder: Recorder,
    /// Client that trusts the certificates of the cluster.
    pub https: Https,
    /// API key.
    pub key: String,
    /// Host name of the API.
    pub control_host: String,
    /// Nodes that a fault has stopped and will start again. They must not be restarted automatically.
    pub stopped_by_faults: BTreeSet<usize>,
    /// Nodes with a bad connection.
    pub bad_links: BTreeSet<usize>,
    mounts: Vec<Mount>,
    /// The network. It is the last field because all others use it until they are dropped.
    pub virtual_network: VirtualNetwork,
}

/// A mounted file system, which is unmounted on drop.
#[derive(Debug)]
struct Mount(PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        // If this fails, the kernel removes it when this process ends.
        let _ = kernel::unmount(&self.0);
    }
}

impl TestBed {
    /// Creates hosts, disks, nodes, a site and registers. This must run on the main thread before other threads start,
    /// because they inherit its mounts.
    ///
    /// # Errors
    /// A step fails.
    pub async fn build(options: &BedOptions, recorder: Recorder) -> Result<Self> {
        let hosts = options.nodes + options.spares;
        let mut names: Vec<String> = (1..=hosts).map(|number| format!("n{number}")).collect();
        names.extend([SITE_HOST, CLIENTS_HOST, VISITORS_HOST, SERVICES_HOST].map(str::to_owned));
        let virtual_network = VirtualNetwork::new(&names)?;
        let mut cluster = prepare(options, &virtual_network.plugs[..hosts])?;
        let mut mounts = Vec::new();
        let mut controls = Vec::new();
        if options.small_disks {
            kernel::create_mount_namespace().context("creating a mount namespace")?;
        }
        let library = Library::build(cluster.dir())?;
        for node in &mut cluster.nodes {
            if options.small_disks {
                kernel::mount_memory(&node.disk(), DISK_BYTES)
                    .context("mounting an in-memory file system")?;
                mounts.push(Mount(node.disk()));
            }
            let page = library.controls(&node.disk().with_file_name("controls"))?;
            node.host.network = Some(virtual_network.plug(&node.name)?.network.clone());
            node.host.environment = page.environment().to_vec();
            controls.push(page);
        }
        cluster.init().await?;
        for position in 1..options.nodes {
            cluster.join(position).await?;
        }
        let plug = virtual_network.plug(SERVICES_HOST)?;
        let mut servers = BTreeMap::new();
        for (kind, port) in options.services.iter().copied().zip(5432..) {
            let host = Host { network: Some(plug.network.clone()), ..Host::default() };
            let server = Server::create(kind, (plug.address, port).into(), host).await?;
            server.connect(&cluster).await?;
            servers.insert(kind, server);
        }
        let registry = HostRegistry::new(cluster.nodes.iter().map(entry).collect());
        let first = cluster.nodes[0].client().with_deadline(BUILD_TIMEOUT);
        Site::create_org(&cluster).await?;
        let connector = Connector::Pangolin(Some(options.nodes));
        let site_host =
            Host { network: Some(virtual_network.plug(SITE_HOST)?.network.clone()), ..Host::default() };
        let site = Site::publish_on(&cluster, "lab", "hello", &connector, site_host).await?;
        let api_key = CreateApiKey {
            name: "chaos".to_owned(),
            scope: KeyScope::Cluster,
            read_only: false,
            user_id: None,
            lifetime_seconds: None,
            api_key_id: None,
            secret: None,
        };
        let created: CreatedApiKey = first.put("/api-key", &api_key).await?;
        for key in keys(options.keys) {
            let org = CreateOrg { org_id: key.parse()?, name: None };
            let _: Org = first.put("/org", &org).await?;
        }
        let status: ClusterStatus = first.get("/cluster/status").await?;
        let mut bed = Self {
            https: cluster.https_client().await?,
            key: created.key.context("the response contains no API key")?,
            control_host: status.control_host.to_string(),
            stopped_by_faults: BTreeSet::new(),
            bad_links: BTreeSet::new(),
            site,
            cluster,
            servers,
            controls,
            registry,
            recorder,
            mounts,
            virtual_network,
        };
        bed.update_ids(&status);
        for (position, id, _) in bed.registry.members() {
            bed.recorder.push(EventKind::Started { node: id });
            bed.update_pid(position);
        }
        bed.wait_until_healthy(BUILD_TIMEOUT).await?;
        bed.site_settled(BUILD_TIMEOUT).await?;
        Ok(bed)
    }

    /// Mounts an in-memory file system until the test bed is dropped. This needs [`BedOptions::small_disks`].
    pub(crate) fn mount(&mut self, at: PathBuf, bytes: u64) -> Result<()> {
        kernel::mount_memory(&at, bytes).context("mounting an in-memory file system")?;
        self.mounts.push(Mount(at));
        Ok(())
    }

    /// Returns the network namespace of a host.
    ///
    /// # Errors
    /// There is no host with this name.
    pub fn network(&self, host: &str) -> Result<Network> {
        Ok(self.virtual_network.plug(host)?.network.clone())
    }

    /// Returns the addresses of nodes.
    #[must_use]
    pub fn addresses(&self, positions: impl IntoIterator<Item = usize>) -> BTreeSet<IpAddr> {
        positions.into_iter().map(|position| self.cluster.nodes[position].address).collect()
    }

    /// Returns the address of a host that is not a node.
    ///
    /// # Errors
    /// There is no host with this name.
    pub fn address_of(&self, host: &str) -> Result<IpAddr> {
        Ok(self.virtual_network.plug(host)?.address)
    }

    /// Returns the positions of all members.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        self.registry.members().into_iter().map(|(position, ..)| position).collect()
    }

    /// Returns the positions of running members.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        self.members().into_iter().filter(|position| self.cluster.nodes[*position].runs()).collect()
    }

    /// Returns the id of a member.
    ///
    /// # Errors
    /// The node is not a member.
    pub fn id(&self, position: usize) -> Result<NodeId> {
        let entry = self.registry.entries().into_iter().nth(position).context("no such host")?;
        entry.id.with_context(|| format!("{} is not a member", entry.name))
    }

    /// Returns the ids of members.
    #[must_use]
    pub fn ids(&self, positions: &[usize]) -> BTreeSet<NodeId> {
        positions.iter().filter_map(|position| self.id(*position).ok()).collect()
    }

    /// Returns the names of nodes for messages.
    #[must_use]
    pub fn names(&self, positions: &[usize]) -> String {
        let names: Vec<&str> =
            positions.iter().map(|position| self.cluster.nodes[*position].name.as_str()).collect();
        names.join(", ")
    }

    /// Returns the health report of a node; none if it does not respond.
    pub async fn health(&self, position: usize) -> Option<Health> {
        let client = self.cluster.nodes[position].client();
        timeout(HEALTH_TIMEOUT, client.get::<Health>("/health")).await.ok()?.ok()
    }

    /// Returns the position of the leader of the newest term. Waits until there is one.
    ///
    /// # Errors
    /// There is no leader in time.
    pub async fn leader(&self, limit: Duration) -> Result<usize> {
        let until = Instant::now() + limit;
        loop {
            let mut leaders = Vec::new();
            for position in self.running() {
                if let Some(health) = self.health(position).await.filter(|health| health.leads) {
                    leaders.push((health.term, position));
                }
            }
            if let Some((_, position)) = leaders.into_iter().max() {
                return Ok(position);
            }
            ensure!(Instant::now() < until, "there is no leader after {limit:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills a node with `kill -9`. Returns its exit status.
    ///
    /// # Errors
    /// The node does not run.
    pub fn kill(&mut self, position: usize) -> Result<ExitStatus> {
        let node = &mut self.cluster.nodes[position];
        let process = node.process().context("the node does not run")?;
        process.kill();
        let status = process.exit_status().context("the killed node is still running")?;
        self.record_end(position);
        Ok(status)
    }

    /// Starts a node without waiting until it is ready.
    ///
    /// # Errors
    /// The node can't be started.
    pub fn start(&mut self, position: usize) -> Result<()> {
        self.cluster.nodes[position].start()?;
        if let Ok(node) = self.id(position) {
            self.recorder.push(EventKind::Started { node });
        }
        self.update_pid(position);
        Ok(())
    }

    /// Waits until a node responds and has contact to a leader.
    ///
    /// # Errors
    /// The node exits, or is not ready in time.
    pub async fn ready(&mut self, position: usize, limit: Duration) -> Result<()> {
        self.cluster.nodes[position].ready(limit).await
    }

    /// Stops a node with SIGTERM.
    ///
    /// # Errors
    /// The node does not end in time.
    pub fn terminate(&mut self, position: usize, limit: Duration) -> Result<ExitStatus> {
        let status = self.cluster.nodes[position].terminate(limit)?;
        self.record_end(position);
        Ok(status)
    }

    /// Returns the nodes that have exited since the last call, with their exit status.
    pub fn take_ended(&mut self) -> Vec<(usize, ExitStatus)> {
        let mut all = Vec::new();
        for position in 0..self.cluster.nodes.len() {
            let status = self.cluster.nodes[position].process().and_then(process::Process::exit_status);
            if let Some(status) = status {
                self.record_end(position);
                all.push((position, status));
            }
        }
        all
    }

    /// Records that a node has ended.
    fn record_end(&mut self, position: usize) {
        self.cluster.nodes[position].kill();
        self.registry.change(position, |entry| entry.pid = None);
        if let Ok(node) = self.id(position) {
            self.recorder.push(EventKind::Stopped { node });
        }
    }

    fn update_pid(&mut self, position: usize) {
        let pid = self.cluster.nodes[position].process().map(|process| process.pid());
        self.registry.change(position, |entry| entry.pid = pid);
    }

    /// Adds a host to the cluster, and starts it.
    ///
    /// # Errors
    /// `join` fails, or the node does not start.
    pub async fn join(&mut self, position: usize) -> Result<()> {
        let token = self.token().await?;
        let node = &mut self.cluster.nodes[position];
        let joined = process::run(node.command("join"), &token, BUILD_TIMEOUT)?;
        joined.ok(&format!("pangolind join of {}", node.name))?;
        node.start_ready().await?;
        let until = Instant::now() + BUILD_TIMEOUT;
        while self.id(position).is_err() {
            self.update_ids(&self.status().await?);
            ensure!(Instant::now() < until, "{} is not in the status", self.cluster.nodes[position].name);
            sleep(POLL_INTERVAL).await;
        }
        self.update_pid(position);
        self.recorder.push(EventKind::Started { node: self.id(position)? });
        Ok(())
    }

    async fn token(&self) -> Result<String> {
        let node = self.running().first().copied().context("no node runs")?;
        let client = self.cluster.nodes[node].client().with_deadline(BUILD_TIMEOUT);
        let created: pangolin_wire::CreatedToken =
            client.put("/cluster/token", &pangolin_wire::CreateToken::default()).await?;
        created.token.context("the response contains no token")
    }

    /// Removes a member from the cluster through another one, and deletes its files.
    ///
    /// # Errors
    /// The cluster rejects this, or the files can't be deleted.
    pub async fn remove(&mut self, position: usize) -> Result<()> {
        let node = self.id(position)?;
        let other = self
            .running()
            .into_iter()
            .find(|other| *other != position)
            .context("there is no other running node")?;
        let client = self.cluster.nodes[other].client().with_deadline(BUILD_TIMEOUT);
        let leave = Leave { node_id: Some(node) };
        client.post::<_, serde_json::Value>("/cluster/leave", &leave).await?;
        let process = self.cluster.nodes[position].process();
        if let Some(process) = process {
            // The node exits when it detects its removal. Otherwise it is killed.
            let _ = process.wait(Duration::from_secs(5));
            self.record_end(position);
        }
        self.recorder.push(EventKind::Removed { node });
        self.registry.change(position, |entry| entry.id = None);
        empty(&self.cluster.nodes[position].disk())
    }

    /// Waits until the leader reports that all members are reachable, vote and have caught up. With an even number of
    /// members, one does not vote.
    ///
    /// # Errors
    /// This does not happen in time.
    pub async fn wait_until_healthy(&self, limit: Duration) -> Result<()> {
        let until = Instant::now() + limit;
        loop {
            let Err(problem) = self.try_healthy().await else { return Ok(()) };
            if Instant::now() >= until {
                return Err(problem.context(format!("not healthy after {limit:?}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn try_healthy(&self) -> Result<()> {
        let status = self.status().await?;
        ensure!(status.partial.is_none(), "the status is from one node only: {:?}", status.partial);
        let members = self.registry.members().len();
        ensure!(status.quorum.voters == members - (1 - members % 2), "{} vote", status.quorum.voters);
        for (position, id, entry) in self.registry.members() {
            ensure!(self.cluster.nodes[position].runs(), "{} does not run", entry.name);
            let node = status.nodes.iter().find(|node| node.id == id);
            let node = node.with_context(|| format!("{} is not in the status", entry.name))?;
            // After repeated failures, the leader marks a node as up with a delay. It is enough if all others can reach it.
            let unseen = (node.seen_by.len() + 1 < members) && node.verdict != NodeHealth::Up;
            ensure!(!unseen, "{} is down, and only {:?} can reach it", entry.name, node.seen_by);
            // An even number of voters would not tolerate more failures, so that one member does not vote.
            let spare = node.raft == RaftPart::Learner && members.is_multiple_of(2);
            let votes = matches!(node.raft, RaftPart::Leader | RaftPart::Voter);
            ensure!(votes || spare, "{} does not vote", entry.name);
            ensure!(
                node.lag.is_some_and(|lag| lag <= LAG_MAX),
                "{} is {:?} log entries behind",
                entry.name,
                node.lag
            );
        }
        Ok(())
    }

    /// Returns the status from a running member.
    ///
    /// # Errors
    /// No member responds.
    pub async fn status(&self) -> Result<ClusterStatus> {
        let mut problem = None;
        for position in self.running() {
            let client = self.cluster.nodes[position].client();
            match timeout(HEALTH_TIMEOUT, client.get::<ClusterStatus>("/cluster/status")).await {
                Ok(Ok(status)) if status.partial.is_none() => return Ok(status),
                Ok(Ok(status)) => problem = status.partial,
                Ok(Err(error)) => problem = Some(error.to_string()),
                Err(_) => problem = Some(format!("no response within {HEALTH_TIMEOUT:?}")),
            }
        }
        bail!("no node returns the status: {}", problem.unwrap_or_else(|| "none runs".to_owned()))
    }

    /// Waits until the site has a home and a tunnel to every member.
    ///
    /// # Errors
    /// This does not happen in time.
    pub async fn site_settled(&self, limit: Duration) -> Result<()> {
        let until = Instant::now() + limit;
        loop {
            let status = self.status().await;
            let site = status.as_ref().ok().and_then(|s| s.sites.iter().find(|s| s.site_id == self.site.id));
            let members = self.members().len();
            if site.is_some_and(|site| site.home.is_some() && site.tunnels.len() >= members) {
                return Ok(());
            }
            ensure!(Instant::now() < until, "the site does not have all tunnels after {limit:?}: {site:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads the ids of the nodes from the status.
    fn update_ids(&self, status: &ClusterStatus) {
        for (position, node) in self.cluster.nodes.iter().enumerate() {
            let known = status.nodes.iter().find(|known| known.name.as_str() == node.name);
            if let Some(known) = known {
                self.registry.change(position, |entry| entry.id = Some(known.id));
            }
        }
    }
}

impl Drop for TestBed {
    fn drop(&mut self) {
        // The processes must end before their disks are unmounted.
        for node in &mut self.cluster.nodes {
            node.kill();
        }
        self.mounts.clear();
    }
}

/// Returns the names of the registers. They are organisations, whose display names are the values.
#[must_use]
pub fn keys(number: usize) -> Vec<String> {
    (0..number).map(|key| format!("key{key:02}")).collect()
}

fn prepare(options: &BedOptions, plugs: &[VirtualHost]) -> Result<Cluster> {
    Cluster::prepare(Options {
        addresses: plugs.iter().map(|plug| plug.address).collect(),
        ports: PORTS,
        zone: "demo.test".to_owned(),
        backend: Backend::Auto,
        log: options.log.clone(),
        timing: Timing::default(),
        until_served: false,
    })
}

fn entry(node: &Node) -> Entry {
    Entry {
        name: node.name.clone(),
        address: node.address,
        https: node.https(),
        dns: node.dns(),
        socket: node.socket(),
        id: None,
        pid: None,
    }
}

/// Deletes the content of a directory, but not the directory.
fn empty(folder: &std::path::Path) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let removed =
            if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        removed.with_context(|| format!("removing {}", path.display()))?;
    }
    Ok(())
}
