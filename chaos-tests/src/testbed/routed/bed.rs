//! The nodes and sites in the routed network, and what a test does with them.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use http::StatusCode;
use pangolin_core::model::record::NodeRole;
use pangolin_wire::Health;
use serde::Serialize;
use tokio::time::sleep;

use super::{
    greeter::{GREETER_PORT, Greeter},
    network::{Family, RoutedNetwork},
    receiver::Receiver,
    visitor::LastingVisitor,
};
use crate::{
    cluster::{Backend, COMMAND_TIMEOUT, Cluster, Node, Options, START_TIMEOUT, Timing},
    connector::Connector,
    dns::{self, Kind},
    host::Host,
    https::Https,
    ports::Ports,
    process::{self, Output},
    site::{ORG, Site},
};

/// The documented ports.
const PORTS: Ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
const ZONE: &str = "demo.test";
/// The names of the first sites, and the labels of their applications. Further sites have numbers.
const SITES: [(&str, &str); 2] = [("home", "web"), ("office", "wiki")];
/// Time limit for [`RoutedBed::visit`].
const VISIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Layout {
    /// One node
    #[value(skip)]
    Single,
    /// Three data nodes
    Three,
    /// Two data nodes, and n3 as a witness
    Witness,
}

impl Layout {
    /// Returns the number of nodes, with the witness.
    #[must_use]
    pub fn nodes(self) -> usize {
        if self == Self::Single { 1 } else { 3 }
    }

    /// Returns the number of data nodes. They have the first positions.
    #[must_use]
    pub fn data_nodes(self) -> usize {
        if self == Self::Witness { 2 } else { self.nodes() }
    }
}

/// Options of a [`RoutedBed`].
#[derive(Clone, Debug)]
pub struct RoutedOptions {
    pub layout: Layout,
    /// The connectors of the sites: `home` publishes `web.demo.test`, and `office` publishes `wiki.demo.test`.
    pub sites: Vec<Connector>,
    /// Whether the cluster gets [`Family::floating_address`] of both families, with the driver `link`.
    pub floating: bool,
    pub timing: Timing,
    /// Log filter of the nodes (`tracing` syntax); none = the default.
    pub log: Option<String>,
    /// See [`Options::until_served`].
    pub until_served: bool,
}

impl RoutedOptions {
    /// Returns the options for a test with one `pangolin-connector`, and without floating addresses.
    #[must_use]
    pub fn new(layout: Layout) -> Self {
        Self {
            layout,
            sites: vec![Connector::Pangolin(None)],
            floating: false,
            timing: Timing::Lan,
            log: std::env::var("PANGOLIN_TEST_LOG").ok(),
            until_served: true,
        }
    }
}

/// A running cluster in the routed network, with the organisation `demo`. Dropping it ends all its processes.
#[derive(Debug)]
pub struct RoutedBed {
    // Fields are dropped in order: the connectors end before the files of the cluster are deleted.
    pub sites: Vec<Site>,
    /// The address of each node is its public IPv4 address.
    pub cluster: Cluster,
    pub layout: Layout,
    /// A client that trusts the certificates of the cluster.
    pub https: Https,
    pub network: Arc<RoutedNetwork>,
}

impl RoutedBed {
    /// Starts the nodes and the sites, and waits for their tunnels. Before the first node starts, `configure` can change the files
    /// of the nodes with [`edit_config`], or inject faults.
    ///
    /// # Errors
    /// A step fails.
    pub async fn start(
        options: &RoutedOptions,
        configure: impl FnOnce(&mut Cluster, &RoutedNetwork) -> Result<()>,
    ) -> Result<Self> {
        let layout = options.layout;
        let network =
            RoutedNetwork::new(layout.nodes(), options.sites.len()).context("creating the network")?;
        let mut cluster = prepare(options, &network)?;
        configure(&mut cluster, &network)?;
        cluster.init().await?;
        for node in 1..layout.nodes() {
            let role = if node < layout.data_nodes() { NodeRole::Data } else { NodeRole::Witness };
            cluster.join_as(node, role).await?;
        }
        cluster.wait_until_healthy(START_TIMEOUT).await?;
        Site::create_org(&cluster).await?;
        let https = cluster.https_client().await?;
        let mut bed = Self { sites: Vec::new(), cluster, layout, https, network: Arc::new(network) };
        for connector in &options.sites {
            bed.add_site(connector).await?;
        }
        if options.floating {
            for family in Family::ALL {
                bed.pangolinctl(&format!("floating add {} --driver link", family.floating_address()))?;
            }
        }
        Ok(bed)
    }

    async fn add_site(&mut self, connector: &Connector) -> Result<()> {
        let position = self.sites.len();
        let numbered = format!("site{}", position + 1);
        let (name, label) = SITES.get(position).copied().unwrap_or((&numbered, &numbered));
        let mut host = match connector {
            Connector::Newt(_) => Host::default(),
            _ => Host::without_name_servers(),
        };
        host.network = Some(self.network.site(position).clone());
        host.environment.push(("PANGOLIN_STATUS_FILE".into(), self.status_file(position).into()));
        let mut site = Site::publish_on(&self.cluster, name, label, connector, host).await?;
        // A witness has no tunnels.
        let data_nodes = self.layout.data_nodes();
        site.tunnels = Some(site.tunnels.map_or(data_nodes, |tunnels| tunnels.min(data_nodes)));
        site.wait_for_tunnels(&self.cluster, START_TIMEOUT).await?;
        self.sites.push(site);
        Ok(())
    }

    /// Returns the path of the status file that the connector of a site writes.
    #[must_use]
    pub fn status_file(&self, site: usize) -> PathBuf {
        self.cluster.dir().join(format!("status-{site}.json"))
    }

    /// Runs `pangolinctl` on a node, with the words of `line` as its arguments and `input` on its standard input.
    ///
    /// # Errors
    /// The program can't be started, or does not end.
    pub fn try_pangolinctl(&self, node: usize, line: &str, input: &str) -> Result<Output> {
        let mut command = self.cluster.pangolinctl(node);
        command.args(["--timeout", "60s", "--org", ORG]).args(line.split_whitespace());
        process::run(command, input, COMMAND_TIMEOUT)
    }

    /// Runs `pangolinctl` on the first node, and returns its standard output.
    ///
    /// # Errors
    /// The command fails.
    pub fn pangolinctl(&self, line: &str) -> Result<String> {
        Ok(self.try_pangolinctl(0, line, "")?.ok(&format!("pangolinctl {line}"))?.stdout)
    }

    /// Starts the receiver, and adds it as a channel and as the heartbeat, with the shortest interval of 15 seconds.
    ///
    /// # Errors
    /// A command fails.
    pub fn add_receiver(&self) -> Result<Receiver> {
        let receiver = Receiver::start(&self.network)?;
        for (line, url) in [
            ("alert add receiver --webhook json --url-file -", Receiver::alert_url()),
            ("heartbeat set --url-file - --interval 15s", Receiver::heartbeat_url()),
        ] {
            self.try_pangolinctl(0, line, &url)?.ok(line)?;
        }
        Ok(receiver)
    }

    /// Starts a [`Greeter`] in the first site, and publishes it as `ssh.demo.test`. The command itself connects to the service.
    ///
    /// # Errors
    /// The command fails.
    pub fn publish_greeter(&self) -> Result<Greeter> {
        let greeter = Greeter::start(self.network.site(0))?;
        let (site, _) = SITES[0];
        self.pangolinctl(&format!(
            "publish ssh.{ZONE} --site {site} --to tcp://127.0.0.1:{GREETER_PORT} --public"
        ))?;
        Ok(greeter)
    }

    /// Requests the application of the first site as the visitor, over a new connection to an address.
    ///
    /// # Errors
    /// The visitor does not get the page within three seconds.
    pub fn visit(&self, address: IpAddr) -> Result<()> {
        let https = self.https.clone();
        let host = self.sites.first().context("there is no site")?.host.clone();
        self.as_visitor(async move {
            let response =
                https.get(SocketAddr::new(address, PORTS.https), &host, "/", VISIT_TIMEOUT).await?;
            ensure!(response.status == StatusCode::OK, "status {}", response.status);
            Ok(())
        })
    }

    /// Lets the visitor request the application of the first site continuously, over one connection to an address.
    ///
    /// # Errors
    /// The thread can't be started.
    pub fn keep_visiting(&self, address: IpAddr) -> Result<LastingVisitor> {
        let host = self.sites.first().context("there is no site")?.host.clone();
        let at = SocketAddr::new(address, PORTS.https);
        LastingVisitor::start(self.network.visitor(), self.https.clone(), at, host)
    }

    /// Asks the name server of a node as the visitor, over IPv4, and returns the sorted addresses of a name.
    ///
    /// # Errors
    /// There is no answer within two seconds.
    pub fn resolve(&self, node: usize, name: &str, family: Family) -> Result<Vec<IpAddr>> {
        let server = self.cluster.nodes[node].dns();
        let name = name.to_owned();
        let kind = if family == Family::V4 { Kind::A } else { Kind::Aaaa };
        let mut addresses =
            self.as_visitor(async move { dns::ask_once(server, &name, kind).await })?.addresses;
        addresses.sort();
        Ok(addresses)
    }

    fn as_visitor<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let run = move || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work);
        self.network.visitor().within(run)
    }

    /// Returns the position of the leader. Waits until a data node leads.
    ///
    /// # Errors
    /// There is none in time.
    pub async fn leader(&self) -> Result<usize> {
        let until = Instant::now() + COMMAND_TIMEOUT;
        loop {
            for (position, node) in self.cluster.nodes[..self.layout.data_nodes()].iter().enumerate() {
                let health = node.client_without_repeats().get::<Health>("/health").await;
                if health.is_ok_and(|health| health.leads) {
                    return Ok(position);
                }
            }
            ensure!(Instant::now() < until, "no data node leads after {COMMAND_TIMEOUT:?}");
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Replaces a text in the configuration of a node, for example `[node]\n` with `[node]\ncheck_ports = false\n`. It takes effect at
/// the next start.
///
/// # Errors
/// The file does not contain the text, or can't be written.
pub fn edit_config(node: &Node, old: &str, new: &str) -> Result<()> {
    let text = std::fs::read_to_string(node.config())?;
    ensure!(text.contains(old), "the configuration of {} does not contain {old:?}", node.name);
    Ok(std::fs::write(node.config(), text.replace(old, new))?)
}

/// Writes the files of the nodes: they serve at both public addresses, and reach each other on the private bridge.
fn prepare(options: &RoutedOptions, network: &RoutedNetwork) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Options {
        addresses: (0..options.layout.nodes()).map(|node| Family::V4.node_address(node)).collect(),
        ports: PORTS,
        zone: ZONE.to_owned(),
        backend: Backend::Auto,
        log: options.log.clone(),
        timing: options.timing,
        until_served: options.until_served,
    })?;
    for (position, node) in cluster.nodes.iter_mut().enumerate() {
        node.host.network = Some(network.node(position).clone());
        let ipv4 = node.address;
        let ipv6 = Family::V6.node_address(position);
        let both = |port: u16| format!("[\"{ipv4}:{port}\", \"[{ipv6}]:{port}\"]");
        edit_config(node, &format!("[\"{ipv4}\"]"), &format!("[\"{ipv4}\", \"{ipv6}\"]"))?;
        for port in [PORTS.https, PORTS.http, PORTS.dns] {
            edit_config(node, &format!("[\"{ipv4}:{port}\"]"), &both(port))?;
        }
        edit_config(node, &format!("\"{}\"", node.tunnel()), &both(PORTS.tunnel))?;
        let peers = SocketAddr::new(RoutedNetwork::private_address(position), PORTS.peers);
        edit_config(node, &node.peers().to_string(), &peers.to_string())?;
        // The network has no resolver, and no parent zone.
        edit_config(
            node,
            "[dns]\n",
            &format!("[dns]\nresolvers = [\"{}\"]\nwatch_delegation = false\n", node.dns()),
        )?;
        node.enable_http3()?;
    }
    Ok(cluster)
}
