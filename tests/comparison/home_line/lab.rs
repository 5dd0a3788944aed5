//! A cluster, a line for each path, and the hosts of the visitors.

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use pangolin_chaos::{
    cluster::{Backend, Cluster, Node, Options},
    host::{Host, Network},
    ports::Ports,
    site::{ORG, Site},
    testbed::{network::VirtualNetwork, routed::edit_config},
};
use pangolin_test_support::HANG_LIMIT;
use tokio::time::sleep;

use super::{
    application::{self, ECHO_PORT, HTTP_PORT},
    client::Client,
    line::{Dropped, Line, UPLINK},
    path::{Path, has_http_streams},
    reverse_proxy,
    site::HomeSite,
};
use crate::{
    comparison::visitor::{Protocol, Visitor},
    hosts::{isolation::enter_isolation, pangolinctl, test_options, use_resolver, wait_for},
    metrics,
};

/// Names of hosts.
pub(super) const CADDY: &str = "caddy";
pub(super) const DISTANT_VISITOR: &str = "distant-visitor";
pub(super) const BACKUP_SERVER: &str = "backup-server";
const VISITOR: &str = "visitor";
/// The position of the node that joins only in [`Lab::add_fourth_node`], and its region. The other nodes have none.
pub(super) const FOURTH_NODE: usize = 3;
pub(super) const FOURTH_REGION: &str = "west";
/// The node that gets the commands, and the visitors of most tests.
const FIRST_NODE: usize = 0;
const CONTROL_HOST: &str = "control.demo.test";
const PORTS: Ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
/// The address of the metrics, in the network of the first node.
const METRICS: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9100));

#[derive(Clone, Copy, Default)]
pub(super) struct LabOptions {
    /// Whether the uplinks have no limit.
    pub(super) has_fast_lines: bool,
    /// The time after which the routers forget an idle connection; none = the defaults of Linux.
    pub(super) nat_timeout: Option<Duration>,
}

pub(super) struct Lab {
    // Fields are dropped in order: the connectors end before the files of the cluster are deleted.
    pub(super) sites: Vec<HomeSite>,
    pub(super) cluster: Cluster,
    /// The files of the fourth node, until it joins.
    fourth_node: Option<Node>,
    pub(super) network: VirtualNetwork,
    direct: Line,
    authority: Arc<str>,
}

impl Lab {
    /// Starts three nodes, and waits until all paths work. Returns none if this machine can't run the test.
    pub(super) async fn start(options: LabOptions) -> Option<Self> {
        if !enter_isolation() {
            return None;
        }
        let began = Instant::now();
        let mut names =
            vec!["n1", "n2", "n3", "n4", VISITOR, DISTANT_VISITOR, CADDY, BACKUP_SERVER, Path::Direct.name()];
        names.extend(Path::THROUGH_CLUSTER.map(Path::name));
        let network = VirtualNetwork::new(&Vec::from_iter(names.into_iter().map(str::to_owned)));
        let network = network.expect("a network");
        let mut cluster = prepare_cluster(&network);
        let fourth_node = cluster.nodes.pop();
        start_nodes(&mut cluster).await;
        let authority = cluster.authority().await.expect("a certificate").into();
        let direct = start_line(&network, Path::Direct, options);
        let mut lab = Self { sites: Vec::new(), cluster, fourth_node, network, direct, authority };
        if !has_http_streams() {
            lab.ctl("settings cluster --http-streams false");
        }
        lab.add_sites(options).await;
        for site in &lab.sites {
            let what = format!("the connector of {} uses its path", site.path);
            wait_for(&what, async || site.uses_its_path().then_some(())).await;
        }
        join_all(lab.clients().iter().map(wait_until_served)).await;
        println!("the cluster and the sites have started in {:.0?}", began.elapsed());
        Some(lab)
    }

    async fn add_sites(&mut self, options: LabOptions) {
        let identity = rcgen::generate_simple_self_signed([CONTROL_HOST.to_owned()]).expect("a certificate");
        for host in &self.network.plugs[..=FOURTH_NODE] {
            let upstream = self.visitor(&host.network, (host.address, PORTS.https).into(), CONTROL_HOST);
            reverse_proxy::start(upstream, &identity).expect("a proxy");
        }
        for path in Path::THROUGH_CLUSTER {
            let line = start_line(&self.network, path, options);
            self.sites.push(HomeSite::start(&self.cluster, path, line).await);
        }
        // Each new site has replaced the file with the trusted certificates.
        for site in self.sites.iter_mut().filter(|site| site.path == Path::OnlyTls) {
            site.trust(&self.cluster, &identity.cert.pem());
        }
        for command in self.sites.iter().flat_map(HomeSite::commands) {
            self.ctl(&command);
        }
    }

    /// Adds a node to which no site has a tunnel, because all have three already.
    pub(super) async fn add_fourth_node(&mut self) {
        self.cluster.nodes.extend(self.fourth_node.take());
        self.cluster.join(FOURTH_NODE).await.expect("joined");
        join_all(self.clients_at(&[FOURTH_NODE]).iter().map(wait_until_served)).await;
    }

    #[track_caller]
    pub(super) fn ctl(&self, line: &str) {
        let words: Vec<&str> = ["--org", ORG].into_iter().chain(line.split(' ')).collect();
        pangolinctl(&self.cluster, FIRST_NODE, &words).ok(line).expect("it succeeds");
    }

    /// Returns a client for each path.
    pub(super) fn clients(&self) -> Vec<Client> {
        self.clients_at(&[FIRST_NODE])
    }

    /// Returns a client for each path and each of these nodes. The direct path has as many, so that its line is equally full.
    pub(super) fn clients_at(&self, nodes: &[usize]) -> Vec<Client> {
        let mut clients = Vec::new();
        for node in nodes.iter().map(|node| &self.cluster.nodes[*node]) {
            clients.push(self.direct_client());
            clients.extend(self.sites.iter().map(|site| Client {
                path: site.path,
                entrance: node.name.clone(),
                visitor: self.visitor(self.host(VISITOR), node.https(), &site.host_name()),
                echo_port: site.public_port(),
            }));
        }
        clients
    }

    /// Returns a client for the current address of the direct line, as if dynamic DNS had no delay.
    pub(super) fn direct_client(&self) -> Client {
        let address = SocketAddr::from((self.direct.address, HTTP_PORT));
        let visitor = self.visitor(self.host(VISITOR), address, "direct.test");
        Client { path: Path::Direct, entrance: "the router".to_owned(), visitor, echo_port: ECHO_PORT }
    }

    pub(super) fn host(&self, name: &str) -> &Network {
        &self.network.plug(name).expect("a host").network
    }

    fn visitor(&self, network: &Network, address: SocketAddr, host: &str) -> Visitor {
        Visitor {
            protocol: Protocol::Http1,
            network: network.clone(),
            address,
            host: host.to_owned(),
            authority: Arc::clone(&self.authority),
        }
    }

    pub(super) async fn drop_packets_for(&self, dropped: Dropped, length: Duration) {
        self.drop_packets(dropped);
        sleep(length).await;
        self.drop_packets(Dropped::Nothing);
    }

    pub(super) fn drop_packets(&self, dropped: Dropped) {
        for line in self.lines() {
            line.drop_packets(dropped);
        }
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = &Line> {
        std::iter::once(&self.direct).chain(self.sites.iter().map(|site| &site.line))
    }

    pub(super) fn change_addresses(&mut self) {
        self.direct.change_address();
        for site in &mut self.sites {
            site.line.change_address();
        }
    }

    /// Returns the number of connections from the first node to a site that have used a stream.
    pub(super) fn used_streams(&self, path: Path) -> f64 {
        let read = || Ok(metrics::get(METRICS, "/metrics", Some(metrics::TOKEN)));
        let (_, text) = self.network.plugs[FIRST_NODE].network.within(read).expect("metrics");
        metrics::value(&text, &format!("pangolin_tunnel_streams_total{{site=\"{ORG}/{path}\"}}"))
            .unwrap_or(0.0)
    }

    /// Copies the logs of nodes and connectors into the build directory, and returns their folder.
    fn save_logs(&self) -> std::io::Result<PathBuf> {
        let test = std::thread::current().name().unwrap_or_default().replace("::", "-");
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(test);
        std::fs::create_dir_all(&folder)?;
        for node in &self.cluster.nodes {
            std::fs::copy(node.log(), folder.join(format!("{}.log", node.name)))?;
        }
        for site in &self.sites {
            std::fs::copy(site.site.connector_log(), folder.join(format!("{}.log", site.path)))?;
        }
        Ok(folder)
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            match self.save_logs() {
                Ok(folder) => println!("the logs are in {}", folder.display()),
                Err(error) => println!("can't save the logs: {error}"),
            }
        }
    }
}

fn start_line(network: &VirtualNetwork, path: Path, options: LabOptions) -> Line {
    let line = Line::new(network, path);
    if !options.has_fast_lines {
        line.limit_uplink(UPLINK);
    }
    if let Some(timeout) = options.nat_timeout {
        line.set_nat_timeout(timeout);
    }
    application::start(&line.host);
    line
}

/// Writes the files of four nodes.
fn prepare_cluster(network: &VirtualNetwork) -> Cluster {
    let hosts = &network.plugs[..=FOURTH_NODE];
    let addresses = hosts.iter().map(|host| host.address).collect();
    let options = Options { addresses, ports: PORTS, backend: Backend::Auto, ..test_options(1) };
    let mut cluster = Cluster::prepare(options).expect("files");
    for (node, host) in cluster.nodes.iter_mut().zip(hosts) {
        node.host = Host { network: Some(host.network.clone()), ..Host::default() };
        node.enable_http3().expect("configured");
    }
    use_resolver(&cluster, cluster.nodes[FIRST_NODE].dns());
    let token = cluster.dir().join("metrics.token");
    std::fs::write(&token, metrics::TOKEN).expect("written");
    let section =
        format!("[metrics]\nlisten = [\"{METRICS}\"]\ntoken_file = \"{}\"\n\n[log]\n", token.display());
    edit_config(&cluster.nodes[FIRST_NODE], "[log]\n", &section).expect("configured");
    let with_region = format!("[node]\nregion = \"{FOURTH_REGION}\"\n");
    edit_config(&cluster.nodes[FOURTH_NODE], "[node]\n", &with_region).expect("configured");
    cluster
}

async fn start_nodes(cluster: &mut Cluster) {
    cluster.init().await.expect("a node");
    for node in 1..cluster.nodes.len() {
        cluster.join(node).await.expect("joined");
    }
    cluster.wait_until_healthy(HANG_LIMIT).await.expect("a healthy cluster");
    Site::create_org(cluster).await.expect("an organisation");
}

async fn wait_until_served(client: &Client) {
    let what = format!("{} serves the path {}", client.entrance, client.path);
    let attempt = async || {
        client.download(1).await?;
        client.open_port().await?.echo().await
    };
    wait_for(&what, async || tokio::time::timeout(HANG_LIMIT, attempt()).await.ok()?.ok()).await;
}
