//! Nodes, a site, a visitor and a router on one bridge.

use std::{
    net::IpAddr,
    process::Command,
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, Options, Timing},
    connector::Connector,
    host::{Host, Network},
    ports::Ports,
    process::{Output, run},
    site::Site,
    testbed::{
        filter::Rule,
        network::{VirtualNetwork, tool},
    },
};
use pangolin_wire::{FloatingAddress, FloatingAddressList};

use crate::{
    cases::networks::ip,
    hosts::{TIMEOUT, isolation::enter_isolation, pangolinctl, pangolind, test_options, use_resolver},
    vpn::lab::until,
};

/// Positions of hosts, after the nodes.
pub(super) const SITE: usize = 3;
pub(super) const VISITOR: usize = 4;
pub(super) const ROUTER: usize = 5;

pub(super) struct Lab {
    site: Option<Site>,
    pub(super) cluster: Cluster,
    pub(super) network: VirtualNetwork,
    pub(super) recovery_key: String,
}

impl Lab {
    /// Starts this many of three nodes, and publishes `web.demo.test`. `configure` can first change their files.
    pub(super) async fn start(nodes: usize, configure: impl FnOnce(&Self)) -> Option<Self> {
        if !enter_isolation() {
            return None;
        }
        let network =
            VirtualNetwork::new(&["n1", "n2", "n3", "site", "visitor", "router"].map(str::to_owned))
                .expect("a network");
        let router = &network.plugs[ROUTER];
        for (number, plug) in (1..).zip(&network.plugs[..ROUTER]) {
            let addresses =
                ["fe80", "fd77"].map(|start| format!("addr add {start}::{number}/64 dev eth0 nodad\n"));
            ip(
                &plug.network,
                &format!("{}route add 203.0.113.0/24 via {}\n", addresses.concat(), router.address),
            );
        }
        for (key, value) in
            [("ip_forward", "1"), ("conf/all/send_redirects", "0"), ("conf/eth0/send_redirects", "0")]
        {
            router
                .network
                .within(move || Ok(std::fs::write(format!("/proc/sys/net/ipv4/{key}"), value)?))
                .expect("a router");
        }
        let host = |position: usize| Host {
            network: Some(network.plugs[position].network.clone()),
            ..Host::default()
        };
        let addresses = network.plugs[..SITE].iter().map(|plug| plug.address).collect();
        let ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
        let options = Options { addresses, ports, timing: Timing::Lan, ..test_options(3) };
        let mut cluster = Cluster::prepare(options).expect("files");
        let site_host = host(SITE);
        (0..SITE).for_each(|position| cluster.nodes[position].host = host(position));
        use_resolver(&cluster, cluster.nodes[0].dns());
        let mut lab = Self { site: None, cluster, network, recovery_key: String::new() };
        configure(&lab);
        let output =
            pangolind(&lab.cluster, 0, "init", &["--cluster", "demo", "--zone", "demo.test"], "").stdout;
        lab.recovery_key =
            output.split_whitespace().find(|word| word.starts_with("pgr1.")).expect("a key").to_owned();
        lab.cluster.nodes[0].start_ready().await.expect("a node");
        for node in 1..nodes {
            lab.cluster.join(node).await.expect("joined");
        }
        Site::create_org(&lab.cluster).await.expect("an organisation");
        let connector = Connector::Pangolin(None);
        let mut site =
            Site::publish_on(&lab.cluster, "home", "web", &connector, site_host).await.expect("a site");
        if nodes == SITE {
            lab.cluster.wait_until_healthy(TIMEOUT).await.expect("three nodes");
            site.wait_for_tunnels(&lab.cluster, TIMEOUT).await.expect("tunnels");
        }
        lab.cluster.authority().await.expect("the authority");
        lab.site = Some(site);
        Some(lab)
    }

    pub(super) fn host(&self, position: usize) -> &Network {
        &self.network.plugs[position].network
    }

    pub(super) fn try_ctl(&self, node: usize, line: &str) -> Output {
        let words = ["--timeout", "60s", "--org", "demo"].into_iter().chain(line.split_whitespace());
        pangolinctl(&self.cluster, node, &Vec::from_iter(words))
    }

    #[track_caller]
    pub(super) fn ctl(&self, node: usize, line: &str) -> String {
        self.try_ctl(node, line).ok(line).expect("it succeeds").stdout
    }

    /// Returns an address as a node lists it.
    pub(super) fn listed(&self, node: usize, address: &str) -> Option<FloatingAddress> {
        let all: FloatingAddressList =
            serde_json::from_str(&self.try_ctl(node, "-o json floating list").stdout).ok()?;
        all.addresses.into_iter().find(|known| known.address.to_string() == address)
    }

    pub(super) fn run_on(&self, position: usize, mut command: Command) -> Output {
        self.host(position).enter(&mut command);
        run(command, "", COMMAND_TIMEOUT).expect("it runs")
    }

    /// Returns the nodes whose interfaces have an address.
    pub(super) fn holders(&self, address: &str) -> Vec<usize> {
        let has_it = |position: &usize| {
            let mut command = tool("ip");
            command.args(["-o", "address", "show", "to", address]);
            !self.run_on(*position, command).stdout.is_empty()
        };
        (0..SITE).filter(has_it).collect()
    }

    /// Returns whether the visitor gets the page of the application through an address.
    pub(super) fn serves(&self, address: &str) -> bool {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "-m", "2", "--noproxy", "*", "--resolve", &format!("web.demo.test:443:{address}")]);
        curl.arg("--cacert").arg(self.cluster.ca_file()).arg("https://web.demo.test/");
        self.run_on(VISITOR, curl).stdout.starts_with("hello from")
    }

    /// Waits until one node other than `former` has an address, and the visitor gets the page through it. Returns that node.
    #[track_caller]
    pub(super) fn served_by_one(&self, address: &str, former: Option<usize>) -> usize {
        until(
            &format!("one holder of {address}, other than {former:?}"),
            || match self.holders(address)[..] {
                [only] if Some(only) != former && self.serves(address) => Some(only),
                _ => None,
            },
        )
    }

    /// Returns the addresses of a name at a node.
    pub(super) fn resolve(&self, node: usize, name: &str, kind: &str) -> Vec<String> {
        let mut dig = Command::new("dig");
        dig.args(["+short", &format!("@{}", self.cluster.nodes[node].address), name, kind]);
        self.run_on(VISITOR, dig).stdout.lines().map(str::to_owned).collect()
    }

    /// Drops the packets between a node and the other ones.
    pub(super) fn cut_off(&self, node: usize) {
        let own = self.cluster.nodes[node].address;
        let others: Vec<IpAddr> =
            self.cluster.nodes.iter().map(|node| node.address).filter(|other| *other != own).collect();
        self.network
            .block("cut", &[Rule::all([own], others.clone()), Rule::all(others, [own])])
            .expect("rules");
    }

    /// Waits until all nodes could take an address over.
    pub(super) async fn recover(&self) {
        self.cluster.wait_until_healthy(TIMEOUT).await.expect("three nodes");
    }
}

/// Checks a condition again and again for some seconds.
#[track_caller]
pub(super) fn stays(what: &str, seconds: u64, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end {
        assert!(holds(), "no longer true: {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}
