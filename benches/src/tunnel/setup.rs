//! Starts the programs between a visitor and an application. Visitor, node and site have separate network namespaces.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use pangolin_chaos::{
    cluster::Backend,
    connector::Connector,
    host::{Host, Network},
    testbed::network::{VirtualNetwork, missing},
    vpn_device::VpnDevice,
    wire::{Quality, Wire},
};
use pangolin_core::model::access::VPN_MTU;
use serde::Serialize;

use super::{
    forwarding::{FORWARDED, Forwarder, RATHOLE_VARIABLE},
    hosts::{Hosts, SITE, set_segmentation},
    load,
    services::{self, GRPC_PORT, PORTS_HOST, node_port},
    system::{self, RunningSystem},
    vpn,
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
/// Environment variable with the path of a Newt.
const NEWT_VARIABLE: &str = "NEWT_BIN";
/// Port of the nginx to which another one relays.
const RELAY_PORT: u16 = 8443;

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
    /// nginx, and the rathole in $RATHOLE_BIN with Noise and AES-GCM
    Rathole,
    /// The same with TLS instead of Noise
    RatholeTls,
    /// nginx, and ssh -R with AES-GCM
    Ssh,
    /// The same with ssh -C
    SshCompressed,
    /// Like ssh, with HAProxy for gRPC
    HaproxySsh,
    /// Like ssh, with Caddy for HTTP/3
    CaddySsh,
    /// Like rathole-tls; the visitor has signed in at the oauth2-proxy in $OAUTH2_PROXY_BIN
    Oauth2Rathole,
    /// Like ssh; the visitor has signed in at the oauth2-proxy in $OAUTH2_PROXY_BIN
    Oauth2Ssh,
    /// Like public; the visitor connects to a node that relays to the one with the tunnel
    Relayed,
    /// Like ssh, with a second nginx in front
    RelayedSsh,
    /// A node and pangolin-connector; the visitor reaches private ports through the VPN
    Vpn,
    /// ssh -R; the visitor reaches its ports through wireguard-go
    WireguardGoSsh,
}

impl System {
    /// Returns whether its requests use streams.
    pub(super) fn has_streams(self) -> bool {
        matches!(
            self,
            Self::Connector | Self::Container | Self::Public | Self::Streams | Self::Relayed | Self::Vpn
        )
    }

    /// Returns an environment variable that is not set, although it must name a program of this system.
    fn missing_variable(self) -> Option<&'static str> {
        let needed: &[&'static str] = match self {
            Self::Newt => &[NEWT_VARIABLE],
            Self::Rathole | Self::RatholeTls => &[RATHOLE_VARIABLE],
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
    _line: Option<Wire>,
    hosts: Owner,
}

/// Keeps the hosts and their tunnel.
enum Owner {
    Lab { _device: Option<VpnDevice>, lab: Box<Lab> },
    Tunnel { _programs: RunningSystem, hosts: Hosts },
    Forwarding(Hosts),
}

/// The programs in front of a forwarded port.
#[derive(Clone, Copy)]
enum Proxy {
    Nginx,
    /// nginx requires a session of oauth2-proxy.
    SignIn,
    /// One nginx relays to another.
    Relay,
    Haproxy,
    Caddy,
}

/// Starts the application at a site. Returns its processes, except this one.
pub(super) type StartApplication<'a> = &'a dyn Fn(&Network) -> Result<Vec<Server>>;

/// Returns the systems whose environment variables are set, and prints a note for each other one.
pub(super) fn available() -> Vec<System> {
    let mut systems = Vec::new();
    for system in System::value_variants() {
        match system.missing_variable() {
            Some(variable) => {
                print_line(&format!("note: {system:?} is not measured, because {variable} is not set"))
            }
            None => systems.push(*system),
        }
    }
    systems
}

/// Starts these systems. `line` limits the line of each site that has a connector and one node, or that forwards ports.
pub(super) async fn start(
    systems: &[System],
    application: StartApplication<'_>,
    line: Option<Quality>,
) -> Result<Vec<(System, Setup)>> {
    if let Some(missing) = missing() {
        bail!("can't run this measurement: {missing}");
    }
    let mut setups = Vec::new();
    for system in systems {
        let setup = Box::pin(start_system(*system, application, line)).await;
        setups.push((*system, setup.with_context(|| format!("{system:?}"))?));
    }
    // The systems that are compared with a signed-in visitor, but check no access, get requests of the same size.
    let mut nodes = setups.iter().filter(|(_, setup)| matches!(setup.hosts, Owner::Lab { .. }));
    let cookie = nodes.find_map(|(_, setup)| setup.client.cookie.clone());
    for (_, setup) in setups.iter_mut().filter(|(_, setup)| matches!(setup.hosts, Owner::Tunnel { .. })) {
        setup.client.cookie.clone_from(&cookie);
    }
    Ok(setups)
}

async fn start_system(
    system: System,
    application: StartApplication<'_>,
    line: Option<Quality>,
) -> Result<Setup> {
    if let Some(variable) = system.missing_variable() {
        program_in(variable)?;
    }
    let connector = || Connector::Pangolin(None);
    let node = |connector, backend, access| {
        Box::pin(start_node(system, connector, backend, access, application, line))
    };
    let forwarding = |forwarder, proxy| Box::pin(start_forwarding(forwarder, proxy, application, line));
    match system {
        System::Connector => node(connector(), Backend::Auto, Access::Account).await,
        System::Public | System::Wireguard => node(connector(), Backend::Auto, Access::Public).await,
        System::Streams => Box::pin(start_streams(application)).await,
        System::Container => node(Connector::Restricted, Backend::Auto, Access::Account).await,
        System::InProcess => node(Connector::Restricted, Backend::InProcess, Access::Account).await,
        System::Newt => node(Connector::newt_or_plain()?, Backend::Auto, Access::Account).await,
        System::WireguardGo => start_nginx(system::System::WireguardGo, application),
        System::Plain => start_nginx(system::System::Plain, application),
        System::Rathole => forwarding(Forwarder::RatholeNoise, Proxy::Nginx).await,
        System::RatholeTls => forwarding(Forwarder::RatholeTls, Proxy::Nginx).await,
        System::Ssh => forwarding(Forwarder::Ssh, Proxy::Nginx).await,
        System::SshCompressed => forwarding(Forwarder::SshCompressed, Proxy::Nginx).await,
        System::HaproxySsh => forwarding(Forwarder::Ssh, Proxy::Haproxy).await,
        System::CaddySsh => forwarding(Forwarder::Ssh, Proxy::Caddy).await,
        System::Oauth2Rathole => forwarding(Forwarder::RatholeTls, Proxy::SignIn).await,
        System::Oauth2Ssh => forwarding(Forwarder::Ssh, Proxy::SignIn).await,
        System::Relayed => Box::pin(start_relayed(application)).await,
        System::RelayedSsh => forwarding(Forwarder::Ssh, Proxy::Relay).await,
        System::Vpn => node(connector(), Backend::Auto, Access::Public).await.and_then(enter_vpn),
        System::WireguardGoSsh => start_vpn_peer(application),
    }
}

/// Limits the line of the site, if there is a limit. Packets are then as small as on a network.
fn limit_line(hosts: &VirtualNetwork, line: Option<Quality>) -> Result<Option<Wire>> {
    let Some(quality) = line else { return Ok(None) };
    hosts.plugs.iter().try_for_each(|plug| set_segmentation(&plug.network, false))?;
    let wire = hosts.wire(SITE)?;
    wire.set_quality(quality);
    Ok(Some(wire))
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
    connector: Connector,
    backend: Backend,
    access: Access,
    start_application: StartApplication<'_>,
    line: Option<Quality>,
) -> Result<Setup> {
    let mut lab = Box::new(Lab::start_with(1, &connector, backend).await?);
    let wire = limit_line(&lab.virtual_network, line)?;
    if system.has_streams() {
        lab.wait_for_first_streams()?;
        if wire.is_some() {
            lab.reopen_streams()?;
        }
    } else if system != System::Newt {
        lab.switch_streams_off()?;
    }
    Ok(Setup { _line: wire, ..publish_application(lab, access, start_application).await? })
}

/// Starts three nodes, and a site with one tunnel. The visitor connects to a node without it.
async fn start_relayed(start_application: StartApplication<'_>) -> Result<Setup> {
    let mut lab = Box::new(Lab::start(3, 1).await?);
    lab.wait_for_first_streams()?;
    let with_tunnel = lab.node_with_tunnel().await?;
    let entry = (with_tunnel + 1) % lab.cluster.nodes.len();
    let proxy = lab.cluster.nodes[entry].https();
    let node = vec![node_pid(&mut lab, entry)?, node_pid(&mut lab, with_tunnel)?];
    let mut setup = publish_application(lab, Access::Public, start_application).await?;
    setup.lab().context("this system has no cluster")?.cluster.wait_until_served().await?;
    setup.client.proxy = proxy;
    Ok(Setup { node, ..setup })
}

/// Publishes the ports in the VPN, and connects the visitor to it.
fn enter_vpn(mut setup: Setup) -> Result<Setup> {
    let Owner::Lab { lab, _device: kept } = &mut setup.hosts else { bail!("this system has no cluster") };
    lab.run_pangolinctl("vpn enable")?;
    services::publish_ports(lab, "--private")?;
    let device = kept.insert(vpn::connect_device(lab)?);
    let address = vpn::resolve(device, PORTS_HOST)?;
    load::wait_until_reachable(&device.network, services::bulk_address(address))?;
    setup.client.proxy.set_ip(address);
    Ok(setup)
}

/// Starts wireguard-go between the visitor and the node, and `ssh -R` between the node and the site.
fn start_vpn_peer(start_application: StartApplication<'_>) -> Result<Setup> {
    let hosts = Hosts::new()?;
    // `RunningSystem` connects the first host to a server on the second one, so the hosts have other roles here.
    let visitor = hosts.node();
    let node = hosts.site();
    let site = hosts.visitor();
    load::serve(&node.network)?;
    let tunnel = RunningSystem::start(system::System::WireguardGo, &hosts, VPN_MTU)?;
    let application = start_application(&site.network)?;
    let ends = Forwarder::Ssh.start(node, site)?;
    Ok(Setup {
        client: Client { host: host_in(&visitor.network), proxy: tunnel.far_end, cookie: None },
        node: tunnel.pids().pop().into_iter().chain([ends.node.process.pid()]).collect(),
        site: vec![ends.site.process.pid()],
        _servers: [ends.node, ends.site].into_iter().chain(application).collect(),
        _line: None,
        hosts: Owner::Tunnel { _programs: tunnel, hosts },
    })
}

fn node_pid(lab: &mut Lab, position: usize) -> Result<u32> {
    Ok(lab.cluster.nodes[position].process().context("the node has ended")?.pid())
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
    let node = vec![node_pid(&mut lab, 0)?];
    let site = vec![lab.connector_pid().context("the connector has ended")?];
    Ok(Setup {
        client,
        node,
        site,
        _servers: application,
        _line: None,
        hosts: Owner::Lab { _device: None, lab },
    })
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
        _line: None,
        hosts: Owner::Tunnel { _programs: tunnel, hosts },
    })
}

/// Starts a proxy with its best usual settings, which reaches the application through a forwarded port.
async fn start_forwarding(
    forwarder: Forwarder,
    front: Proxy,
    start_application: StartApplication<'_>,
    line: Option<Quality>,
) -> Result<Setup> {
    let hosts = Hosts::new()?;
    let wire = limit_line(&hosts.virtual_network, line)?;
    let application = start_application(&hosts.site().network)?;
    let ends = forwarder.start(hosts.node(), hosts.site())?;
    let host = host_in(&hosts.node().network);
    let proxy = SocketAddr::new(hosts.node().address, 443);
    let mut client = Client { host: host_in(&hosts.visitor().network), proxy, cookie: None };
    let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut running = match front {
        Proxy::Nginx => vec![servers::start_tuned_nginx(&host, proxy, FORWARDED, None)?],
        Proxy::Relay => vec![
            servers::start_tuned_nginx(&host, local(RELAY_PORT), FORWARDED, None)?,
            servers::start_relaying_nginx(&host, proxy, local(RELAY_PORT))?,
        ],
        Proxy::Haproxy => {
            vec![servers::start_haproxy(&host, proxy, local(node_port(GRPC_PORT)), "proto h2")?]
        }
        Proxy::Caddy => vec![servers::start_caddy(&host, proxy, FORWARDED)?],
        Proxy::SignIn => {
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
    Ok(Setup { client, node, site, _servers: running, _line: wire, hosts: Owner::Forwarding(hosts) })
}

impl Setup {
    /// Gives a system that [has streams](System::has_streams) new stream connections.
    pub(super) fn reopen_streams(&mut self) -> Result<()> {
        let Owner::Lab { lab, .. } = &mut self.hosts else { bail!("this system has no connector") };
        lab.reopen_streams()?;
        self.site = Vec::from_iter(lab.connector_pid());
        Ok(())
    }

    /// Returns the cluster and its site; none for a peer.
    pub(super) fn lab(&self) -> Option<&Lab> {
        match &self.hosts {
            Owner::Lab { lab, .. } => Some(lab),
            Owner::Tunnel { .. } | Owner::Forwarding(_) => None,
        }
    }

    /// Returns the hosts of the node, the site and the visitor.
    pub(super) fn hosts(&self) -> &VirtualNetwork {
        match &self.hosts {
            Owner::Lab { lab, .. } => &lab.virtual_network,
            Owner::Tunnel { hosts, .. } | Owner::Forwarding(hosts) => &hosts.virtual_network,
        }
    }
}
