//! A cluster with every kind of path from a visitor to a target.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use pangolin_chaos::{
    cluster::Cluster, connector::Connector, host::Host, process::run, site::Site, testbed::network::tool,
};
use pangolin_test_support::HANG_LIMIT;

use super::{
    ends::End,
    target::Targets,
    visitor::{Protocol, Visitor},
};
use crate::{
    hosts::{TIMEOUT, wait_for},
    vpn::{
        lab::{Lab, ROUTER, SECOND_SITE, SITE, nft, until},
        lan::{HOSTS, LAN, Lan, named_addresses, publish_lan},
    },
};

/// The node with a network interface for its tunnels.
const WITH_INTERFACE: usize = 0;
/// A node that has its own TCP instead.
const IN_PROCESS: usize = 1;
/// The route on which both the node and the connector use the TCP of the kernel.
pub(super) const INTERFACES: &str = "interfaces at node and connector";
/// The route on which both the node and the connector have their own TCP.
pub(super) const NO_INTERFACE: &str = "no interface";
/// The route to the same connector through the node with an interface.
pub(super) const INTERFACE_AT_NODE: &str = "an interface at the node";
/// The route to a site whose network blocks UDP.
pub(super) const OVER_TLS: &str = "streams over TLS";
/// The route on which the first node connects to the target itself.
pub(super) const LOCAL_SITE: &str = "a local site";
/// The route to an unpublished host, on which both the node and the connector have their own TCP.
pub(super) const NETWORK_WITHOUT_INTERFACE: &str = "a network, without an interface";
/// The first of the public ports. Each site has one.
const FIRST_PORT: u16 = 2000;
const PRIVATE_PORT: u16 = 22;
/// After this time, the leader no longer moves a working tunnel.
const MOVES_WITHIN: Duration = Duration::from_secs(65);

/// What happens to the packets that the nodes send.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// This percentage of those to visitors and sites is lost.
    Loss(u8),
    /// A router refuses those to visitors with ICMP.
    UnreachableVisitors,
}

/// One way from a visitor to a target.
#[derive(Clone)]
pub(super) struct Path {
    /// The site and the node, in words.
    pub(super) route: &'static str,
    pub(super) has_newt: bool,
    visitor: Visitor,
    targets: Targets,
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {}", self.protocol(), self.route)
    }
}

impl Path {
    pub(super) fn protocol(&self) -> Protocol {
        self.visitor.protocol
    }

    /// Returns the ends of the visitor and of the target.
    pub(super) async fn connect(&self) -> Result<(End, End)> {
        self.connect_within(HANG_LIMIT).await
    }

    async fn connect_within(&self, limit: Duration) -> Result<(End, End)> {
        let (number, target) = self.targets.expect();
        let both = async { Ok((self.visitor.open(number).await?, target.await?)) };
        tokio::time::timeout(limit, both).await.context("no connection arrives at the target")?
    }

    async fn wait_until_open(&self) {
        let end = Instant::now() + TIMEOUT;
        while let Err(error) = self.connect_within(Duration::from_secs(2)).await {
            assert!(Instant::now() < end, "{self}: {error:#}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

pub(super) struct Paths {
    pub(super) all: Vec<Path>,
    /// The connection without a cluster.
    pub(super) direct: Path,
    sites: Vec<Site>,
    _lans: [Lan; 2],
    pub(super) lab: Lab,
}

fn configure(cluster: &Cluster) {
    for node in &cluster.nodes {
        node.enable_http3().expect("configured");
    }
    let file = cluster.nodes[WITH_INTERFACE].config();
    let text = std::fs::read_to_string(&file).expect("read");
    std::fs::write(file, text.replace("backend = \"in-process\"", "backend = \"tun\"")).expect("written");
}

/// Publishes the target of a site with each protocol.
fn publish(lab: &Lab, site: &str, target: u16, public_port: u16) {
    let to = format!("--site {site} --no-wait --to");
    lab.ctl(&format!("publish {site}.demo.test {to} http://127.0.0.1:{target} --public"));
    lab.ctl(&format!(
        "publish {site}-port.demo.test {to} tcp://127.0.0.1:{target} --port {public_port} --public"
    ));
    lab.ctl(&format!(
        "publish {site}-vpn.demo.test {to} tcp://127.0.0.1:{target} --port {PRIVATE_PORT} --private"
    ));
    let resource = format!("--resource {site}-tls.demo.test");
    lab.ctl(&format!("resource create {site}-tls.demo.test --public"));
    lab.ctl(&format!("target create {resource} --site {site} --ip 127.0.0.1 --port {target} --method tcp"));
    lab.ctl(&format!("port open tls --public {resource}"));
}

/// Returns the address of a site's private port at the gateway on a node.
fn private_address(lab: &Lab, site: &str, node: usize) -> SocketAddr {
    let IpAddr::V4(any) = until("a private address", || lab.resolve(&format!("{site}-vpn"))) else {
        panic!("no IPv4 address")
    };
    (Ipv4Addr::new(100, 88, 64 * node as u8 + any.octets()[2] % 64, any.octets()[3]), PRIVATE_PORT).into()
}

/// Returns the node that keeps the only tunnel of a site. The leader first moves it away from the control socket, which ends
/// its connections.
async fn final_home(cluster: &Cluster, site: &Site) -> usize {
    let last_move = Instant::now() + MOVES_WITHIN;
    wait_for("a tunnel and a control socket on different nodes", || async {
        let status = cluster.status().await.ok()?;
        let found = status.sites.iter().find(|found| found.site_id == site.id)?;
        let home = found.home?;
        (found.tunnels == [home] && (found.socket? != home || Instant::now() > last_move))
            .then(|| cluster.position(&status, home).expect("a node"))
    })
    .await
}

impl Paths {
    /// Returns none if this machine can't run the test.
    pub(super) async fn start() -> Option<Self> {
        let mut lab = Lab::start_with(&Connector::Pangolin(None), false, configure).await?;
        lab.site.allow_network(LAN).expect("a connector");
        let log = std::fs::read_to_string(lab.cluster.nodes[WITH_INTERFACE].log()).expect("read");
        assert!(log.contains("backend=tun"), "{log}");
        let network = |position: usize| lab.network.plugs[position].network.clone();
        let newt = Connector::newt_or_plain().expect("a connector");
        nft(
            &network(SECOND_SITE),
            "table ip office { chain in { type filter hook input priority 0; udp sport 51820 drop; }; }",
        );
        let mut sites = Vec::new();
        for (name, connector, position) in [
            ("container", &Connector::Restricted, SITE),
            ("office", &Connector::Pangolin(None), SECOND_SITE),
            ("newt", &newt, SITE),
            ("branch", &Connector::Pangolin(Some(1)), SITE),
        ] {
            let host = Host { network: Some(network(position)), ..Host::default() };
            let label = format!("{name}-sample");
            let mut site =
                Site::publish_on(&lab.cluster, name, &label, connector, host).await.expect("a site");
            if name != "newt" {
                site.allow_network(LAN).expect("a connector");
            }
            sites.push(site);
        }
        // Otherwise, no route would use the TCP of the interfaces or of the programs. The office has streams because it has no UDP.
        lab.ctl("settings cluster --http-streams false");
        lab.ctl("site update branch --streams true");
        lab.ctl("site create rack");
        lab.ctl("site local rack --node n1");

        let targets = Targets::default();
        let hosts = [
            ("home", SITE),
            ("container", SITE),
            ("office", SECOND_SITE),
            ("newt", SITE),
            ("branch", SITE),
            ("rack", 0),
        ];
        for ((site, position), public_port) in hosts.into_iter().zip(FIRST_PORT..) {
            publish(&lab, site, targets.listen(&network(position)), public_port);
        }
        let lans = [Lan::new("home", &network(SITE)), Lan::new("office", &network(SECOND_SITE))];
        // The first of these networks gets the literal addresses.
        for site in ["home", "container", "office", "branch"] {
            publish_lan(&lab, site, "--no-wait");
        }
        lab.add_profile("laptop");
        for site in &mut sites {
            site.wait_for_tunnels(&lab.cluster, TIMEOUT).await.expect("tunnels");
        }
        let office_log = sites[1].connector_log();
        wait_for("stream connections to all nodes", || {
            let log = std::fs::read_to_string(office_log).expect("read");
            std::future::ready((log.matches("stream connections opened").count() >= 3).then_some(()))
        })
        .await;
        let newt_node = final_home(&lab.cluster, &sites[2]).await;
        let branch_node = final_home(&lab.cluster, &sites[3]).await;

        let authority: Arc<str> = lab.cluster.authority().await.expect("a certificate").into();
        let mut all = Vec::new();
        for (route, site, node) in [
            (INTERFACES, "home", WITH_INTERFACE),
            ("an interface at the connector", "home", IN_PROCESS),
            (INTERFACE_AT_NODE, "container", WITH_INTERFACE),
            (NO_INTERFACE, "container", IN_PROCESS),
            (OVER_TLS, "office", IN_PROCESS),
            (LOCAL_SITE, "rack", 0),
            ("a relay to a local site", "rack", 2),
            ("a relay to a connector", "branch", (branch_node + 1) % 3),
            ("Newt", "newt", newt_node),
            ("a relay to Newt", "newt", (newt_node + 1) % 3),
        ] {
            let node_address = lab.cluster.nodes[node].address;
            let public_port =
                FIRST_PORT + hosts.iter().position(|(name, _)| *name == site).expect("a site") as u16;
            for protocol in Protocol::ALL {
                let (network, address) = match protocol {
                    Protocol::Vpn => (lab.device.network.clone(), private_address(&lab, site, node)),
                    Protocol::Port => (network(ROUTER), (node_address, public_port).into()),
                    _ => (network(ROUTER), lab.cluster.nodes[node].https()),
                };
                let host =
                    format!("{site}{}.demo.test", if protocol == Protocol::TlsPort { "-tls" } else { "" });
                let visitor = Visitor { protocol, network, address, host, authority: Arc::clone(&authority) };
                let has_newt = site == "newt" && matches!(newt, Connector::Newt(_));
                all.push(Path { route, has_newt, visitor, targets: targets.clone() });
            }
        }
        let ports = lans.each_ref().map(|lan| targets.listen_at(&lan.hosts[0], HOSTS[0]));
        let by_name = |site: &str, node: usize| named_addresses(&lab, site, HOSTS[0])[node];
        for (route, address, port) in [
            ("a network, by address", IpAddr::from(HOSTS[0]), ports[0]),
            ("a network, with interfaces", by_name("home", WITH_INTERFACE), ports[0]),
            (NETWORK_WITHOUT_INTERFACE, by_name("container", IN_PROCESS), ports[0]),
            ("a network, over TLS", by_name("office", IN_PROCESS), ports[1]),
            ("a relay to a network", by_name("branch", (branch_node + 1) % 3), ports[0]),
        ] {
            let visitor = Visitor {
                protocol: Protocol::Vpn,
                network: lab.device.network.clone(),
                address: SocketAddr::new(address, port),
                host: String::new(),
                authority: Arc::clone(&authority),
            };
            all.push(Path { route, has_newt: false, visitor, targets: targets.clone() });
        }
        futures_util::future::join_all(all.iter().map(Path::wait_until_open)).await;

        let address = (Ipv4Addr::LOCALHOST, targets.listen(&network(SITE))).into();
        let visitor = Visitor {
            protocol: Protocol::Port,
            network: network(SITE),
            address,
            host: String::new(),
            authority,
        };
        let direct = Path { route: "direct", has_newt: false, visitor, targets };
        Some(Self { all, direct, sites, _lans: lans, lab })
    }

    /// Replaces the fault of the network. Nodes always reach each other.
    pub(super) fn set_fault(&self, fault: Option<Fault>) {
        for position in [ROUTER, SITE, SECOND_SITE] {
            let rule = match fault {
                Some(Fault::Loss(100..)) => "iifname eth0 drop;".to_owned(),
                Some(Fault::Loss(percent)) => format!("iifname eth0 numgen random mod 100 < {percent} drop;"),
                Some(Fault::UnreachableVisitors) if position == ROUTER => {
                    "iifname eth0 reject with icmp type host-unreachable;".to_owned()
                }
                Some(Fault::UnreachableVisitors) | None => String::new(),
            };
            let chain = format!("chain in {{ type filter hook prerouting priority raw; {rule} }}");
            nft(
                &self.lab.network.plugs[position].network,
                &format!("table ip fault; flush table ip fault; table ip fault {{ {chain}; }}"),
            );
        }
    }

    /// Limits what the sites send to `rate`, in the notation of `tc`. The queue is as long as that of a cheap router.
    pub(super) fn limit_uplinks(&self, rate: &str) {
        for position in [SITE, SECOND_SITE] {
            let mut command = tool("tc");
            command.args(
                format!("qdisc replace dev eth0 root tbf rate {rate} burst 32k latency 300ms").split(' '),
            );
            self.lab.network.plugs[position].network.enter(&mut command);
            run(command, "", TIMEOUT).expect("tc runs").ok("tc").expect("a limit");
        }
    }

    pub(super) fn kill_connector_without_interface(&mut self) {
        self.sites[0].kill_connector();
    }

    /// Makes all kernels speak the TCP of 1990.
    pub(super) fn disable_tcp_options(&self) {
        for network in
            self.lab.network.plugs.iter().map(|plug| &plug.network).chain([&self.lab.device.network])
        {
            for option in ["sack", "timestamps", "window_scaling"] {
                network
                    .within(move || Ok(std::fs::write(format!("/proc/sys/net/ipv4/tcp_{option}"), "0")?))
                    .expect("set");
            }
        }
    }
}
