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
    forwarding::{FORWARDED, Forwarder, RATHOLE_VARIABLE},
    hosts::Hosts,
    load,
    system::{self, RunningSystem},
};
use crate::{
    edge::{
        client::Client,
        oauth2_proxy,
        resource::{self, Access, Settings},
        servers::{self, Server},
    },
    print_line,
    traffic::lab::Lab,
};

/// Port of the application. Each site has its own network namespace.
pub(super) const APPLICATION_PORT: u16 = 8080;
/// Environment variable with the path of oauth2-proxy.
const OAUTH2_PROXY_VARIABLE: &str = "OAUTH2_PROXY_BIN";

/// The programs between the visitor and the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum System {
    /// A node and pangolin-connector; the visitor has signed in with an account
    Connector,
    /// The same with a connector that has the restrictions of a container
    Container,
    /// The same without streams, and the node has the backend in-process
    InProcess,
    /// A node and the Newt in $NEWT_BIN
    Newt,
    /// nginx, and wireguard-go at both ends
    WireguardGo,
    /// nginx without a tunnel
    Plain,
    /// A node and pangolin-connector, with a public resource
    Public,
    /// Like public, without streams
    Wireguard,
    /// Like public; UDP is blocked, so the connector uses streams
    Streams,
    /// nginx, and the rathole in $RATHOLE_BIN with Noise
    Rathole,
    /// nginx, and ssh -R with AES-GCM
    Ssh,
    /// Like rathole; the visitor has signed in at the oauth2-proxy in $OAUTH2_PROXY_BIN
    Oauth2Rathole,
    /// Like ssh; the visitor has signed in at the oauth2-proxy in $OAUTH2_PROXY_BIN
    Oauth2Ssh,
}

impl System {
    /// Returns whether its requests use streams.
    pub(super) fn has_streams(self) -> bool {
        matches!(self, Self::Connector | Self::Container | Self::Public | Self::Streams)
    }

    /// Returns an environment variable that is not set, although it must name a program of this system.
    fn missing_variable(self) -> Option<&'static str> {
        let needed: &[&'static str] = match self {
            Self::Rathole => &[RATHOLE_VARIABLE],
            Self::Oauth2Rathole => &[RATHOLE_VARIABLE, OAUTH2_PROXY_VARIABLE],
            Self::Oauth2Ssh => &[OAUTH2_PROXY_VARIABLE],
            _ => &[],
        };
        needed.iter().copied().find(|variable| std::env::var_os(variable).is_none())
    }
}

/// A running system. Fields are dropped in order, so programs end before their network.
pub(super) struct Setup {
    pub(super) client: Client,
    /// Processes on the node: `pangolind`, or nginx, oauth2-proxy and the end of the tunnel. They might have children.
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
    Forwarding(Hosts),
}

/// Whether nginx requires a session of oauth2-proxy.
#[derive(Clone, Copy)]
enum Visitor {
    Anonymous,
    SignedIn,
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
    let connector = Connector::Pangolin(None);
    let restricted = Connector::Restricted;
    let newt = Connector::newt_or_plain()?;
    let has_newt = matches!(newt, Connector::Newt(_));
    let mut setups = Vec::new();
    for system in systems.unwrap_or(System::value_variants()) {
        if systems.is_none()
            && let Some(variable) = system.missing_variable()
        {
            print_line(&format!("note: {system:?} is not measured, because {variable} is not set"));
            continue;
        }
        let node = |connector, backend, access| {
            Box::pin(start_node(*system, connector, backend, access, application))
        };
        let forwarding = |forwarder, visitor| Box::pin(start_forwarding(forwarder, visitor, application));
        let setup = match system {
            System::Connector => node(&connector, Backend::Auto, Access::Account).await,
            System::Public | System::Wireguard => node(&connector, Backend::Auto, Access::Public).await,
            System::Streams => Box::pin(start_streams(application)).await,
            System::Container => node(&restricted, Backend::Auto, Access::Account).await,
            System::InProcess => node(&restricted, Backend::InProcess, Access::Account).await,
            System::Newt if has_newt => node(&newt, Backend::Auto, Access::Account).await,
            System::Newt if systems.is_some() => bail!("set NEWT_BIN to the path of a Newt"),
            System::Newt => {
                print_line("note: Newt is not measured, because NEWT_BIN is not set");
                continue;
            }
            System::WireguardGo => start_nginx(system::System::WireguardGo, application),
            System::Plain => start_nginx(system::System::Plain, application),
            System::Rathole => forwarding(Forwarder::Rathole, Visitor::Anonymous).await,
            System::Ssh => forwarding(Forwarder::Ssh, Visitor::Anonymous).await,
            System::Oauth2Rathole => forwarding(Forwarder::Rathole, Visitor::SignedIn).await,
            System::Oauth2Ssh => forwarding(Forwarder::Ssh, Visitor::SignedIn).await,
        };
        setups.push((*system, setup.with_context(|| format!("{system:?}"))?));
    }
    // The systems that are compared with a signed-in visitor, but check no access, get requests of the same size.
    let mut nodes = setups.iter().filter(|(_, setup)| matches!(setup.hosts, Owner::Lab(_)));
    let cookie = nodes.find_map(|(_, setup)| setup.client.cookie.clone());
    for (_, setup) in setups.iter_mut().filter(|(_, setup)| matches!(setup.hosts, Owner::Tunnel { .. })) {
        setup.client.cookie.clone_from(&cookie);
    }
    Ok(setups)
}

/// Returns the path of a program from an environment variable.
pub(super) fn program_in(variable: &str) -> Result<String> {
    std::env::var(variable).with_context(|| {
        format!("set {variable} to the path of the program, or use scripts/bench/visitor.sh")
    })
}

pub(super) fn host_in(network: &Network) -> Host {
    Host { network: Some(network.clone()), ..Host::default() }
}

/// Starts one node, and a site with this connector and the application.
async fn start_node(
    system: System,
    connector: &Connector,
    backend: Backend,
    access: Access,
    start_application: StartApplication<'_>,
) -> Result<Setup> {
    let mut lab = Box::new(Lab::start_with(1, connector, backend).await?);
    if system.has_streams() {
        lab.wait_for_first_streams()?;
    } else if system != System::Newt {
        lab.switch_streams_off()?;
    }
    publish_application(lab, access, start_application).await
}

/// Starts one node, and a site with the application whose connector uses streams.
async fn start_streams(start_application: StartApplication<'_>) -> Result<Setup> {
    let lab = Box::new(Lab::start_with_streams().await?);
    publish_application(lab, Access::Public, start_application).await
}

async fn publish_application(
    mut lab: Box<Lab>,
    access: Access,
    start_application: StartApplication<'_>,
) -> Result<Setup> {
    let application = start_application(&lab.site_network()?)?;
    let service = (Ipv4Addr::LOCALHOST, APPLICATION_PORT).into();
    let settings = Settings { site: "--site=lab", service, access, is_logged: true };
    let published = resource::publish(&lab.cluster, host_in(&lab.visitor_network()?), settings).await;
    let client = published.with_context(|| lab.log_tails())?;
    let node = vec![lab.cluster.nodes[0].process().context("the node has ended")?.pid()];
    let site = vec![lab.connector_pid().context("the connector has ended")?];
    Ok(Setup { client, node, site, _servers: Vec::from_iter(application), hosts: Owner::Lab(lab) })
}

/// Starts nginx with its best usual settings, which reaches the application through this tunnel.
fn start_nginx(system: system::System, start_application: StartApplication<'_>) -> Result<Setup> {
    let hosts = Hosts::new()?;
    // The start of a tunnel waits for this server.
    load::serve(&hosts.site().network)?;
    let tunnel = RunningSystem::start(system, &hosts, pangolin_tunnel::DEFAULT_MTU)?;
    let application = start_application(&hosts.site().network)?;
    let proxy = SocketAddr::new(hosts.node().address, 443);
    let service = SocketAddr::new(tunnel.far_end.ip(), APPLICATION_PORT);
    let nginx = servers::start_tuned_nginx(&host_in(&hosts.node().network), proxy, service, None)?;
    let mut ends = tunnel.pids().into_iter();
    Ok(Setup {
        client: Client { host: host_in(&hosts.visitor().network), proxy, cookie: None },
        node: ends.next().into_iter().chain([nginx.process.pid()]).collect(),
        site: ends.collect(),
        _servers: [nginx].into_iter().chain(application).collect(),
        hosts: Owner::Tunnel { _programs: tunnel, hosts },
    })
}

/// Starts nginx with its best usual settings, which reaches the application through a forwarded port.
async fn start_forwarding(
    forwarder: Forwarder,
    visitor: Visitor,
    start_application: StartApplication<'_>,
) -> Result<Setup> {
    let hosts = Hosts::new()?;
    let application = start_application(&hosts.site().network)?;
    let ends = forwarder.start(&hosts)?;
    let host = host_in(&hosts.node().network);
    let proxy = SocketAddr::new(hosts.node().address, 443);
    let mut client = Client { host: host_in(&hosts.visitor().network), proxy, cookie: None };
    let mut running = match visitor {
        Visitor::Anonymous => vec![servers::start_tuned_nginx(&host, proxy, FORWARDED, None)?],
        Visitor::SignedIn => {
            let program = program_in(OAUTH2_PROXY_VARIABLE)?;
            let protected = Box::pin(oauth2_proxy::start(&program, &host, proxy, FORWARDED)).await?;
            client.cookie = Some(protected.cookie);
            protected.servers
        }
    };
    running.push(ends.node);
    let node = running.iter().map(|server| server.process.pid()).collect();
    let site = vec![ends.site.process.pid()];
    running.push(ends.site);
    running.extend(application);
    Ok(Setup { client, node, site, _servers: running, hosts: Owner::Forwarding(hosts) })
}

impl Setup {
    /// Gives a system that [has streams](System::has_streams) new stream connections.
    pub(super) fn reopen_streams(&mut self) -> Result<()> {
        let Owner::Lab(lab) = &mut self.hosts else { bail!("this system has no connector") };
        lab.reopen_streams()?;
        self.site = Vec::from_iter(lab.connector_pid());
        Ok(())
    }

    /// Returns the hosts of the node, the site and the visitor.
    pub(super) fn hosts(&self) -> &VirtualNetwork {
        match &self.hosts {
            Owner::Lab(lab) => &lab.virtual_network,
            Owner::Tunnel { hosts, .. } | Owner::Forwarding(hosts) => &hosts.virtual_network,
        }
    }
}
