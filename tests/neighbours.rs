//! Sites on a node that also runs Tailscale, whose firewall rule covers the addresses inside the tunnels.

use std::process::Command;

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, Options},
    connector::Connector,
    host::{Host, Network},
    ports::Ports,
    process::run,
    site::Site,
    testbed::network::VirtualNetwork,
};

use crate::{
    hosts::{TIMEOUT, isolation::enter_isolation, pangolinctl, use_resolver, wait_for},
    vpn::lab::nft,
};

/// The rule of the chain `ts-input`.
const TAILSCALE: &str = r#"table ip tailscale { chain input { type filter hook input priority 0;
    iifname != "tailscale0" ip saddr 100.64.0.0/10 drop; }; }"#;

/// One node with a working site.
struct Lab {
    _site: Site,
    cluster: Cluster,
    network: VirtualNetwork,
}

impl Lab {
    async fn start(backend: &str) -> Option<Self> {
        if !enter_isolation() {
            return None;
        }
        let network = VirtualNetwork::new(&["n1", "site"].map(str::to_owned)).expect("a network");
        let host = |position: usize| Host {
            network: Some(network.plugs[position].network.clone()),
            ..Host::default()
        };
        let ports = Ports { https: 443, http: 80, dns: 53, peers: 7420, tunnel: 51820 };
        let options = Options {
            addresses: vec![network.plugs[0].address],
            ports,
            ..Options::with_nodes(1).expect("options")
        };
        let mut cluster = Cluster::prepare(options).expect("files");
        cluster.nodes[0].host = host(0);
        use_resolver(&cluster, cluster.nodes[0].dns());
        let text = std::fs::read_to_string(cluster.nodes[0].config()).expect("read");
        std::fs::write(cluster.nodes[0].config(), text.replace("\"in-process\"", &format!("\"{backend}\"")))
            .expect("written");
        cluster.init().await.expect("a node");
        Site::create_org(&cluster).await.expect("an organisation");
        let mut site = Site::publish_on(&cluster, "home", "web", &Connector::Pangolin(None), host(1))
            .await
            .expect("a site");
        site.wait_for_tunnels(&cluster, TIMEOUT).await.expect("a tunnel");
        let lab = Self { _site: site, cluster, network };
        lab.wait_for_page().await;
        Some(lab)
    }

    fn node_network(&self) -> &Network {
        &self.network.plugs[0].network
    }

    async fn wait_for_page(&self) {
        wait_for("the page", || async {
            let mut curl = Command::new("curl");
            curl.args(["-sfk", "-m", "2", "--noproxy", "*", "--connect-to"]);
            curl.arg(format!("::{}", self.cluster.nodes[0].https())).arg("https://web.demo.test/");
            self.network.plugs[1].network.enter(&mut curl);
            run(curl, "", COMMAND_TIMEOUT).expect("curl runs").success.then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sites_work_with_default_settings_after_tailscale_has_started() {
    let Some(lab) = Lab::start("auto").await else { return };
    nft(lab.node_network(), TAILSCALE);
    wait_for("another backend", || async {
        let log = std::fs::read_to_string(lab.cluster.nodes[0].log()).ok()?;
        let mut selections = log.lines().filter(|line| line.contains("selected a tunnel backend"));
        selections.any(|line| line.contains("in-process") && line.contains("Tailscale")).then_some(())
    })
    .await;
    lab.wait_for_page().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_is_not_online_while_the_firewall_drops_its_responses() {
    let Some(lab) = Lab::start("tun").await else { return };
    nft(lab.node_network(), TAILSCALE);
    wait_for("the firewall as the cause", || async {
        let has_tunnel = !lab.cluster.status().await.ok()?.sites.first()?.tunnels.is_empty();
        (!has_tunnel && pangolinctl(&lab.cluster, 0, &["problems"]).stdout.contains("Tailscale"))
            .then_some(())
    })
    .await;
    nft(lab.node_network(), "delete table ip tailscale");
    lab.wait_for_page().await;
}
