//! A cluster, a site and a visitor, each host in its own network namespace.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use pangolin_chaos::{
    cluster::{Backend, Cluster, Options, START_TIMEOUT, Timing},
    connector::Connector,
    host::{Host, Network},
    https::Https,
    ports::Ports,
    process,
    site::Site,
    testbed::{
        filter::{Rule, Traffic},
        network::{VirtualNetwork, tool},
    },
};
use pangolin_core::NodeId;
use pangolin_wire::{ClusterStatus, RaftPart, SiteStatus, TransferLeader, TransferredLeader};
use tokio::time::sleep;

use crate::pangolin;

/// The default ports. Each host has its own network namespace.
const PORTS: Ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
/// Host of the site.
const SITE_HOST: &str = "site";
/// Host of visitors and resolvers.
const VISITOR_HOST: &str = "visitor";
/// The other address of the site's host.
const SECOND_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 200);
/// Network of the addresses for [`Lab::set_source_addresses`].
const SOURCE_NETWORK: &str = "10.78.0.0/16";
/// Time limit for `ip` and `nft`.
const TOOL_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for the recovery of the cluster on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// Time without changes after which the cluster counts as settled.
const SETTLE_TIME: Duration = Duration::from_millis(700);
/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum lag of a node in log entries.
const LAG_MAX: u64 = 5;
/// Table of the rules that drop packets.
const CUT_TABLE: &str = "cut";
/// The connector logs this when it has all stream connections to a node.
const STREAMS_OPENED: &str = "stream connections opened";

/// How a node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// `kill -9`. Its host rejects new connections immediately.
    Killed,
    /// All packets from and to the node are dropped.
    Cut,
    /// Only the tunnels and requests between the site and the node are dropped.
    TunnelCut,
}

/// The hosts and their programs. Fields are dropped in order, so programs end before their network.
pub(crate) struct Lab {
    site: Site,
    pub(crate) cluster: Cluster,
    pub(crate) https: Https,
    pub(crate) virtual_network: VirtualNetwork,
    /// Whether the site uses [`SECOND_ADDRESS`].
    has_second_address: bool,
    /// Source addresses of the site's host, in addition to its own address.
    source_addresses: Vec<Ipv4Addr>,
}

/// Creates the hosts of the nodes, the site and the visitor.
fn create_hosts(nodes: u8) -> Result<VirtualNetwork> {
    let mut names: Vec<String> = (1..=nodes).map(|number| format!("n{number}")).collect();
    names.extend([SITE_HOST, VISITOR_HOST].map(str::to_owned));
    VirtualNetwork::new(&names)
}

impl Lab {
    /// Starts a cluster, and a connector with this number of tunnels.
    ///
    /// # Errors
    /// A step fails. This needs root.
    pub(crate) async fn start(nodes: u8, tunnels: usize) -> Result<Self> {
        Self::start_with(nodes, &Connector::Pangolin(Some(tunnels)), Backend::Auto).await
    }

    /// Starts a cluster and this connector.
    ///
    /// # Errors
    /// A step fails. This needs root.
    pub(crate) async fn start_with(nodes: u8, connector: &Connector, backend: Backend) -> Result<Self> {
        Box::pin(Self::start_on(create_hosts(nodes)?, nodes, connector, backend)).await
    }

    /// Starts one node, and a connector that receives no UDP from it. Waits until the connector uses streams.
    ///
    /// # Errors
    /// A step fails. This needs root.
    pub(crate) async fn start_with_streams() -> Result<Self> {
        let virtual_network = create_hosts(1)?;
        let rules = format!(
            "table ip b {{ chain in {{ type filter hook input priority 0; udp sport {} drop; }}; }}\n",
            PORTS.tunnel
        );
        let mut command = tool("nft");
        command.args(["-f", "-"]);
        virtual_network.plug(SITE_HOST)?.network.enter(&mut command);
        process::run(command, &rules, TOOL_TIMEOUT)?.ok("nft")?;
        let connector = Connector::Pangolin(None);
        let mut lab = Box::pin(Self::start_on(virtual_network, 1, &connector, Backend::Auto)).await?;
        // An earlier request would leave a connection through WireGuard in the node's pool.
        lab.wait_for_streams(0)?;
        Ok(lab)
    }

    /// Waits until the connector of a new cluster uses streams.
    ///
    /// # Errors
    /// It opens no stream connections.
    pub(crate) fn wait_for_first_streams(&mut self) -> Result<()> {
        self.wait_for_streams(0)
    }

    /// Runs `pangolinctl` at the first node with the words of `line`, and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub(crate) fn run_pangolinctl(&self, line: &str) -> Result<String> {
        let mut command = self.cluster.pangolinctl(0);
        command.args(line.split(' '));
        Ok(process::run(command, "", RECOVERY_TIMEOUT)?.ok(line)?.stdout)
    }

    /// Lets all connections use WireGuard.
    ///
    /// # Errors
    /// The command fails.
    pub(crate) fn switch_streams_off(&mut self) -> Result<()> {
        self.run_pangolinctl("settings cluster --http-streams false")?;
        // Without stream connections, no request can use one.
        self.site.kill_connector();
        self.site.start_connector()
    }

    /// Restarts a connector that uses streams, and waits for its new stream connections.
    ///
    /// # Errors
    /// The connector does not start, or opens none.
    pub(crate) fn reopen_streams(&mut self) -> Result<()> {
        self.site.kill_connector();
        let earlier = self.count_stream_openings()?;
        self.site.start_connector()?;
        self.wait_for_streams(earlier)
    }

    fn count_stream_openings(&self) -> Result<usize> {
        Ok(std::fs::read_to_string(self.site.connector_log())?.matches(STREAMS_OPENED).count())
    }

    /// Waits until the connector has opened its stream connections more often than `earlier`.
    fn wait_for_streams(&mut self, earlier: usize) -> Result<()> {
        let until = Instant::now() + RECOVERY_TIMEOUT;
        while self.count_stream_openings()? == earlier {
            ensure!(
                Instant::now() < until,
                "the connector opens no stream connections\n{}",
                self.log_tails()
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    async fn start_on(
        virtual_network: VirtualNetwork,
        nodes: u8,
        connector: &Connector,
        backend: Backend,
    ) -> Result<Self> {
        let addresses = virtual_network.plugs[..usize::from(nodes)].iter().map(|plug| plug.address).collect();
        let options = Options {
            addresses,
            ports: PORTS,
            zone: "bench.test".to_owned(),
            backend,
            log: Some("info,openraft=warn,gotatun=warn".to_owned()),
            timing: Timing::default(),
            until_served: false,
        };
        let mut cluster = pangolin::prepare(options)?;
        for node in &mut cluster.nodes {
            node.host.network = Some(virtual_network.plug(&node.name)?.network.clone());
            node.enable_http3()?;
        }
        let cluster = pangolin::start(cluster).await?;
        Site::create_org(&cluster).await?;
        let host =
            Host { network: Some(virtual_network.plug(SITE_HOST)?.network.clone()), ..Host::default() };
        let site = Site::publish_on(&cluster, "lab", "hello", connector, host).await?;
        let https = cluster.https_client().await?;
        let lab = Self {
            site,
            cluster,
            https,
            virtual_network,
            has_second_address: false,
            source_addresses: Vec::new(),
        };
        lab.wait_until_settled().await?;
        Ok(lab)
    }

    /// Host name of the published service.
    pub(crate) fn host(&self) -> &str {
        &self.site.host
    }

    /// Returns the address of the published service on the host of the site.
    pub(crate) fn backend(&self) -> SocketAddr {
        self.site.backend_at
    }

    /// Returns the process id of the connector, if it runs.
    pub(crate) fn connector_pid(&mut self) -> Option<u32> {
        Some(self.site.connector()?.pid())
    }

    /// Returns the network namespace of visitors and resolvers.
    ///
    /// # Errors
    /// There is no such host.
    pub(crate) fn visitor_network(&self) -> Result<Network> {
        Ok(self.virtual_network.plug(VISITOR_HOST)?.network.clone())
    }

    /// Returns the network namespace of the site.
    ///
    /// # Errors
    /// There is no such host.
    pub(crate) fn site_network(&self) -> Result<Network> {
        Ok(self.virtual_network.plug(SITE_HOST)?.network.clone())
    }

    /// Returns the status from the first node that runs.
    ///
    /// # Errors
    /// No node runs, or the node returns an error.
    async fn status(&self) -> Result<ClusterStatus> {
        let node = self.cluster.nodes.iter().find(|node| node.runs()).context("no node runs")?;
        Ok(node.client().get("/cluster/status").await?)
    }

    /// Returns the site in a status.
    ///
    /// # Errors
    /// The status does not contain the site.
    pub(crate) fn site_status<'a>(&self, status: &'a ClusterStatus) -> Result<&'a SiteStatus> {
        status
            .sites
            .iter()
            .find(|site| site.site_id == self.site.id)
            .context("the status does not contain the site")
    }

    /// Returns the position of the leader.
    ///
    /// # Errors
    /// There is no leader.
    fn leader(&self, status: &ClusterStatus) -> Result<usize> {
        self.cluster.position(status, status.leader.as_ref().context("there is no leader")?.node_id)
    }

    /// Waits until all nodes vote and reach each other, and the leader and the tunnels of the site have not changed for
    /// [`SETTLE_TIME`]. Does not wait until the leader marks all nodes as up, which takes longer after repeated failures.
    ///
    /// # Errors
    /// This takes too long.
    pub(crate) async fn wait_until_settled(&self) -> Result<ClusterStatus> {
        let until = Instant::now() + RECOVERY_TIMEOUT;
        let mut last: Option<(Instant, SiteStatus, NodeId)> = None;
        loop {
            match self.check_recovered().await {
                Ok(status) => {
                    let leader = status.leader.as_ref().context("there is no leader")?.node_id;
                    let site = self.site_status(&status)?.clone();
                    match &last {
                        Some((since, last_site, last_leader))
                            if *last_site == site && *last_leader == leader =>
                        {
                            if since.elapsed() >= SETTLE_TIME {
                                return Ok(status);
                            }
                        }
                        _ => last = Some((Instant::now(), site, leader)),
                    }
                }
                Err(problem) if Instant::now() >= until => {
                    return Err(problem.context(format!("not settled after {RECOVERY_TIMEOUT:?}")));
                }
                Err(_) => last = None,
            }
            ensure!(Instant::now() < until, "the site's tunnels do not settle: {last:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_recovered(&self) -> Result<ClusterStatus> {
        let status = self.status().await?;
        ensure!(status.partial.is_none(), "only one node's view: {:?}", status.partial);
        let leader = status.leader.as_ref().context("there is no leader")?;
        ensure!(leader.since.is_some(), "the leader is not ready");
        let members = self.cluster.nodes.len();
        for node in &status.nodes {
            let reached = node.seen_by.iter().filter(|by| **by != node.id).count() + 1;
            ensure!(reached >= members, "{} is only reached by {:?}", node.name, node.seen_by);
            let votes = matches!(node.raft, RaftPart::Leader | RaftPart::Voter);
            ensure!(votes, "{} does not vote", node.name);
            ensure!(node.lag.is_some_and(|lag| lag <= LAG_MAX), "{} lags by {:?}", node.name, node.lag);
        }
        let site = self.site_status(&status)?;
        let expected = self.expected_tunnels();
        ensure!(site.home.is_some() && site.socket.is_some(), "the site is not attached: {site:?}");
        // The leader puts the only tunnel and the control socket on different nodes, so that one failure never hits both.
        let separate = members == 1 || expected > 1 || site.socket != site.home;
        ensure!(separate, "the only tunnel and the control socket are on the same node: {site:?}");
        let home = site.home.is_some_and(|home| site.tunnels.contains(&home));
        ensure!(expected > 1 || home, "the only tunnel is not at home: {site:?}");
        ensure!(site.tunnels.len() == expected, "the site does not have {expected} tunnels: {site:?}");
        Ok(status)
    }

    /// Number of tunnels that the site should have.
    fn expected_tunnels(&self) -> usize {
        let members = self.cluster.nodes.len();
        self.site.tunnels.unwrap_or(members).min(members)
    }

    /// Whether the site should have a tunnel to each node.
    pub(crate) fn has_tunnels_to_all_nodes(&self) -> bool {
        self.expected_tunnels() == self.cluster.nodes.len()
    }

    /// Returns the position of the node that has the tunnel of the site, or one of its tunnels.
    ///
    /// # Errors
    /// The site has no tunnel.
    pub(crate) async fn node_with_tunnel(&self) -> Result<usize> {
        let status = self.status().await?;
        let site = self.site_status(&status)?;
        let home = site.home.filter(|home| site.tunnels.contains(home));
        let node = home.or(site.tunnels.first().copied()).context("the site has no tunnel")?;
        self.cluster.position(&status, node)
    }

    /// Transfers the leadership to a node, and waits until the cluster has settled.
    ///
    /// # Errors
    /// Another node becomes the leader.
    pub(super) async fn transfer_leadership(&self, position: usize) -> Result<ClusterStatus> {
        let status = self.status().await?;
        if self.leader(&status)? == position {
            return Ok(status);
        }
        let node = &self.cluster.nodes[position];
        let target = status.nodes.iter().find(|target| target.name.as_str() == node.name);
        let to = Some(target.context("the node is not in the status")?.id);
        let client = node.client().with_deadline(START_TIMEOUT);
        let transferred: TransferredLeader =
            client.post("/cluster/leader/transfer", &TransferLeader { to }).await?;
        ensure!(Some(transferred.node_id) == to, "node {} became the leader", transferred.node_id);
        self.wait_until_settled().await
    }

    /// Lets a node fail.
    ///
    /// # Errors
    /// `nft` fails.
    pub(super) fn fail(&mut self, victim: usize, fault: Fault) -> Result<()> {
        if fault == Fault::Killed {
            self.cluster.nodes[victim].kill();
            return Ok(());
        }
        let address = self.cluster.nodes[victim].address;
        let plugs = self.virtual_network.plugs.iter();
        let others = plugs
            .filter(|plug| plug.address != address && (fault == Fault::Cut || plug.name == SITE_HOST))
            .map(|plug| plug.address);
        let others: Vec<_> = others.collect();
        let mut rules = [Rule::all([address], others.clone()), Rule::all(others, [address])];
        if fault == Fault::TunnelCut {
            for rule in &mut rules {
                rule.what = Traffic::Data { tunnel: PORTS.tunnel, https: PORTS.https };
            }
        }
        self.virtual_network.block(CUT_TABLE, &rules)
    }

    /// Ends a fault.
    ///
    /// # Errors
    /// The node does not start, or `nft` fails.
    pub(super) async fn heal(&mut self, victim: usize, fault: Fault) -> Result<()> {
        match fault {
            Fault::Killed => self.cluster.nodes[victim].start_ready().await,
            Fault::Cut | Fault::TunnelCut => self.virtual_network.unblock(CUT_TABLE),
        }
    }

    /// Sets the source addresses of new connections from the site's host, as if it were many sites in different networks. The
    /// source port determines the address.
    ///
    /// # Errors
    /// `ip` or `nft` fails.
    pub(crate) fn set_source_addresses(&mut self, addresses: Vec<Ipv4Addr>) -> Result<()> {
        let site = self.virtual_network.plug(SITE_HOST)?;
        for node in &self.cluster.nodes {
            let mut command = tool("ip");
            command.args(["route", "add", SOURCE_NETWORK, "via", &site.address.to_string()]);
            self.virtual_network.plug(&node.name)?.network.enter(&mut command);
            process::run(command, "", TOOL_TIMEOUT)?.ok("ip route")?;
        }
        let map: Vec<String> =
            addresses.iter().enumerate().map(|(number, address)| format!("{number} : {address}")).collect();
        let batch = format!(
            "table ip spread {{\nchain out {{\ntype nat hook postrouting priority 100\noifname != lo meta l4proto {{ tcp, udp }} \
             snat to jhash th sport mod {} map {{ {} }}\n}}\n}}\n",
            map.len(),
            map.join(", ")
        );
        let mut command = tool("nft");
        command.args(["-f", "-"]);
        site.network.enter(&mut command);
        process::run(command, &batch, TOOL_TIMEOUT)?.ok("nft")?;
        self.source_addresses = addresses;
        Ok(())
    }

    /// Disconnects the site from the nodes by dropping all packets between them.
    ///
    /// # Errors
    /// `nft` fails.
    pub(crate) fn disconnect_site(&self) -> Result<()> {
        let mut site = vec![self.virtual_network.plug(SITE_HOST)?.address, SECOND_ADDRESS.into()];
        site.extend(self.source_addresses.iter().copied().map(IpAddr::from));
        let nodes: Vec<_> = self.cluster.nodes.iter().map(|node| node.address).collect();
        self.virtual_network
            .block(CUT_TABLE, &[Rule::all(site.clone(), nodes.clone()), Rule::all(nodes, site)])
    }

    /// Connects the site again.
    ///
    /// # Errors
    /// `nft` fails.
    pub(crate) fn reconnect_site(&self) -> Result<()> {
        self.virtual_network.unblock(CUT_TABLE)
    }

    /// Replaces the address of the site's host with its other address.
    ///
    /// # Errors
    /// `ip` fails.
    pub(crate) fn change_site_address(&mut self) -> Result<()> {
        let plug = self.virtual_network.plug(SITE_HOST)?;
        let first = plug.address.to_string();
        let second = SECOND_ADDRESS.to_string();
        let (old, new) = if self.has_second_address { (second, first) } else { (first, second) };
        let mut command = tool("ip");
        command.args(["-batch", "-"]);
        plug.network.enter(&mut command);
        // For a moment, the host has no address, as between two DHCP leases.
        let batch = format!("addr del {old}/24 dev eth0\naddr add {new}/24 dev eth0\n");
        process::run(command, &batch, TOOL_TIMEOUT)?.ok("ip")?;
        self.has_second_address = !self.has_second_address;
        Ok(())
    }

    /// Waits until every node reports all expected tunnels of the site and its control socket.
    ///
    /// # Errors
    /// This is not the case at `until`.
    pub(crate) async fn wait_until_attached(&self, until: Instant) -> Result<()> {
        loop {
            let problem = match self.check_attached().await {
                Ok(()) => return Ok(()),
                Err(problem) => problem,
            };
            if Instant::now() >= until {
                return Err(problem);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_attached(&self) -> Result<()> {
        for node in &self.cluster.nodes {
            let status: ClusterStatus = node.client().get("/cluster/status").await?;
            let own = status.nodes.iter().find(|known| known.name.as_str() == node.name);
            let id = own.context("a node is not in its own status")?.id;
            let site = self.site_status(&status)?;
            let alive = match self.has_tunnels_to_all_nodes() {
                true => site.tunnels.contains(&id),
                false => site.tunnels.len() >= self.expected_tunnels(),
            };
            ensure!(alive, "{} does not report all tunnels: {site:?}", node.name);
            ensure!(site.socket.is_some(), "the site has no control socket: {site:?}");
        }
        Ok(())
    }

    /// Returns the last log lines of the connector and the nodes, for error messages.
    pub(crate) fn log_tails(&mut self) -> String {
        let mut tails = self.site.connector().map(|connector| connector.tail()).unwrap_or_default();
        for node in &mut self.cluster.nodes {
            tails += &node.process().map(|process| process.tail()).unwrap_or_default();
        }
        tails
    }
}
