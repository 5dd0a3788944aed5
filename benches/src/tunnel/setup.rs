//! Starts the programs between a visitor and an application. Visitor, node and site have separate network namespaces.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use pangolin_chaos::{
    cluster::Backend,
    connector::Connector,
    host::{Host, Network},
    testbed::network::{VirtualNetwork, missing},
};
use serde::Serialize;

use super::{
    hosts::Hosts,
    load,
    system::{self, RunningSystem},
};
use crate::{
    edge::{
        client::Client,
        resource::{self, Access, Settings},
        servers::{self, Server},
    },
    print_line,
    traffic::lab::Lab,
};

/// Port of the application. Each site has its own network namespace.
pub(super) const APPLICATION_PORT: u16 = 8080;

/// The programs between the visitor and the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum System {
    /// A node and pangolin-connector; the visitor has signed in with an account
    Connector,
    /// The same with a connector that has the restrictions of a container
    Container,
    /// The same, and the node has the backend in-process
    InProcess,
    /// A node and the Newt in $NEWT_BIN
    Newt,
    /// nginx, and wireguard-go at both ends
    WireguardGo,
    /// nginx without a tunnel
    Plain,
}

/// A running system. Fields are dropped in order, so programs end before their network.
pub(super) struct Setup {
    pub(super) client: Client,
    /// Processes on the node: `pangolind`, or nginx and its end of the tunnel.
    pub(super) node: Vec<u32>,
    /// Processes at the site, without the application.
    pub(super) site: Vec<u32>,
    _servers: Vec<Server>,
    hosts: Owner,
}

/// Keeps the hosts and their tunnel.
enum Owner {
    Lab(Box<Lab>),
    Tunnel { _programs: RunningSystem, hosts: Hosts },
}

/// Starts the application at a site. Returns its process, unless it runs in this one.
pub(super) type StartApplication<'a> = &'a dyn Fn(&Network) -> Result<Option<Server>>;

/// Starts these systems, or all that are available.
pub(super) async fn start(
    systems: Option<&[System]>,
    application: StartApplication<'_>,
) -> Result<Vec<(System, Setup)>> {
    if let Some(missing) = missing() {
        bail!("can't run this measurement: {missing}");
    }
    let newt = Connector::newt_or_plain()?;
    let has_newt = matches!(newt, Connector::Newt(_));
    let mut setups = Vec::new();
    for system in systems.unwrap_or(System::value_variants()) {
        let setup = match system {
            System::Connector => {
                Box::pin(start_node(&Connector::Pangolin(None), Backend::Auto, application)).await
            }
            System::Container => {
                Box::pin(start_node(&Connector::Restricted, Backend::Auto, application)).await
            }
            System::InProcess => {
                Box::pin(start_node(&Connector::Restricted, Backend::InProcess, application)).await
            }
            System::Newt if has_newt => Box::pin(start_node(&newt, Backend::Auto, application)).await,
            System::Newt if systems.is_some() => bail!("set NEWT_BIN to the path of a Newt"),
            System::Newt => {
                print_line("note: Newt is not measured, because NEWT_BIN is not set");
                continue;
            }
            System::WireguardGo => start_nginx(system::System::WireguardGo, application),
            System::Plain => start_nginx(system::System::Plain, application),
        };
        setups.push((*system, setup.with_context(|| format!("{system:?}"))?));
    }
    // nginx gets requests of the same size.
    let cookie = setups.iter().find_map(|(_, setup)| setup.client.cookie.clone());
    for (_, setup) in setups.iter_mut().filter(|(_, setup)| setup.client.cookie.is_none()) {
        setup.client.cookie.clone_from(&cookie);
    }
    Ok(setups)
}

pub(super) fn host_in(network: &Network) -> Host {
    Host { network: Some(network.clone()), ..Host::default() }
}

/// Starts one node, and a site with this connector and the application.
async fn start_node(
    connector: &Connector,
    backend: Backend,
    start_application: StartApplication<'_>,
) -> Result<Setup> {
    let mut lab = Box::new(Lab::start_with(1, connector, backend).await?);
    let application = start_application(&lab.site_network()?)?;
    let service = (Ipv4Addr::LOCALHOST, APPLICATION_PORT).into();
    let settings = Settings { site: "--site=lab", service, access: Access::Account, is_logged: true };
    let published = resource::publish(&lab.cluster, host_in(&lab.visitor_network()?), settings).await;
    let client = published.with_context(|| lab.log_tails())?;
    let node = vec![lab.cluster.nodes[0].process().context("the node has ended")?.pid()];
    let site = vec![lab.connector_pid().context("the connector has ended")?];
    Ok(Setup { client, node, site, _servers: Vec::from_iter(application), hosts: Owner::Lab(lab) })
}

/// Starts nginx, which reaches the application through this tunnel.
fn start_nginx(system: system::System, start_application: StartApplication<'_>) -> Result<Setup> {
    let hosts = Hosts::new()?;
    // The start of a tunnel waits for this server.
    load::serve(&hosts.site().network)?;
    let tunnel = RunningSystem::start(system, &hosts, pangolin_tunnel::DEFAULT_MTU)?;
    let application = start_application(&hosts.site().network)?;
    let proxy = SocketAddr::new(hosts.node().address, 443);
    let service = SocketAddr::new(tunnel.far_end.ip(), APPLICATION_PORT);
    let nginx = servers::start_nginx(&host_in(&hosts.node().network), proxy, service)?;
    let mut ends = tunnel.pids().into_iter();
    Ok(Setup {
        client: Client { host: host_in(&hosts.visitor().network), proxy, cookie: None },
        node: ends.next().into_iter().chain([nginx.process.pid()]).collect(),
        site: ends.collect(),
        _servers: [nginx].into_iter().chain(application).collect(),
        hosts: Owner::Tunnel { _programs: tunnel, hosts },
    })
}

impl Setup {
    /// Returns the hosts of the node, the site and the visitor.
    pub(super) fn hosts(&self) -> &VirtualNetwork {
        match &self.hosts {
            Owner::Lab(lab) => &lab.virtual_network,
            Owner::Tunnel { hosts, .. } => &hosts.virtual_network,
        }
    }
}
