//! Measures the whole path of a request: visitor, node, tunnel and application. Compares it with nginx in front of wireguard-go,
//! and with nginx without a tunnel, in alternating rounds.
//!
//! Visitor, node and site have separate network namespaces, and share all processors.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use pangolin_chaos::{
    connector::Connector,
    host::{Host, Network},
    testbed::network::missing,
};
use serde::Serialize;
use serde_json::json;

use super::{
    hosts::Hosts,
    load,
    system::{self, RunningSystem},
};
use crate::{
    edge::{
        client::{self, Client, Load},
        resource::{self, Access, Settings},
        servers::{self, Server},
    },
    print_line,
    processes::cpu_seconds,
    sample::{median, round},
    traffic::lab::Lab,
};

const LOADS: [Load; 3] = [client::HTTP1, client::HTTP2, client::LARGE];
/// Port of the application. Each site has its own network namespace.
const APPLICATION_PORT: u16 = 8080;
/// Size of a large response.
const LARGE_MBIT: f64 = 1024.0 * 1024.0 * 8.0 / 1e6;

/// The programs between the visitor and the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum System {
    /// A node and pangolin-connector; the visitor has signed in with an account
    Connector,
    /// The same with the Newt in $NEWT_BIN
    Newt,
    /// nginx, and wireguard-go at both ends
    WireguardGo,
    /// nginx without a tunnel
    Plain,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of rounds
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each run in seconds
    #[arg(long, default_value_t = 4)]
    seconds: u32,
    /// Measure only these systems [default: all; newt only if $NEWT_BIN is set]
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
}

/// A running system. Fields are dropped in order, so programs end before their network.
struct Setup {
    client: Client,
    /// Processes on the node: `pangolind`, or nginx and its end of the tunnel.
    node: Vec<u32>,
    /// Processes at the site, without the application.
    site: Vec<u32>,
    _servers: Vec<Server>,
    _lab: Option<Box<Lab>>,
    _tunnel: Option<(RunningSystem, Hosts)>,
}

/// The value of each round, by load and figure, and then by system.
type Samples = BTreeMap<(&'static str, &'static str), BTreeMap<System, Vec<f64>>>;

/// Measures and prints the results. They have no limits.
///
/// # Errors
/// This host lacks a requirement, or a system does not serve the application.
pub(crate) async fn run(options: &Options) -> Result<()> {
    if let Some(missing) = missing() {
        bail!("can't run this measurement: {missing}");
    }
    let newt = Connector::newt_or_plain()?;
    let has_newt = matches!(newt, Connector::Newt(_));
    let mut setups = Vec::new();
    for system in options.systems.as_deref().unwrap_or(System::value_variants()) {
        let setup = match system {
            System::Connector => Box::pin(start_node(&Connector::Pangolin(None))).await,
            System::Newt if has_newt => Box::pin(start_node(&newt)).await,
            System::Newt if options.systems.is_some() => bail!("set NEWT_BIN to the path of a Newt"),
            System::Newt => {
                print_line("note: Newt is not measured, because NEWT_BIN is not set");
                continue;
            }
            System::WireguardGo => start_nginx(system::System::WireguardGo),
            System::Plain => start_nginx(system::System::Plain),
        };
        setups.push((*system, setup.with_context(|| format!("{system:?}"))?));
    }
    // nginx gets requests of the same size.
    let cookie = setups.iter().find_map(|(_, setup)| setup.client.cookie.clone());
    for (_, setup) in setups.iter_mut().filter(|(_, setup)| setup.client.cookie.is_none()) {
        setup.client.cookie.clone_from(&cookie);
    }
    let mut samples = Samples::new();
    for number in 0..options.rounds {
        for load in [None].into_iter().chain(LOADS.map(Some)) {
            let name = load.map_or("one request at a time", |load| load.name);
            for (system, setup) in &setups {
                let figures = setup.measure(load, options.seconds).with_context(|| format!("{system:?}"))?;
                print_line(&format!("round {number}, {name}, {system:?}: {figures:?}"));
                for (figure, value) in figures {
                    samples.entry((name, figure)).or_default().entry(*system).or_default().push(value);
                }
            }
        }
    }
    report(samples);
    Ok(())
}

fn host_in(network: &Network) -> Host {
    Host { network: Some(network.clone()), ..Host::default() }
}

fn start_application(site: &Network) -> Result<Server> {
    servers::start_service(&host_in(site), (Ipv4Addr::UNSPECIFIED, APPLICATION_PORT).into())
}

/// Starts one node, and a site with this connector and the application.
async fn start_node(connector: &Connector) -> Result<Setup> {
    let mut lab = Box::new(Lab::start_with(1, connector).await?);
    let application = start_application(&lab.site_network()?)?;
    let service = (Ipv4Addr::LOCALHOST, APPLICATION_PORT).into();
    let settings = Settings { site: "--site=lab", service, access: Access::Account, is_logged: true };
    let published = resource::publish(&lab.cluster, host_in(&lab.visitor_network()?), settings).await;
    let client = published.with_context(|| lab.log_tails())?;
    let node = vec![lab.cluster.nodes[0].process().context("the node has ended")?.pid()];
    let site = vec![lab.connector_pid().context("the connector has ended")?];
    Ok(Setup { client, node, site, _servers: vec![application], _lab: Some(lab), _tunnel: None })
}

/// Starts nginx, which reaches the application through this tunnel.
fn start_nginx(system: system::System) -> Result<Setup> {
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
        _servers: vec![nginx, application],
        _lab: None,
        _tunnel: Some((tunnel, hosts)),
    })
}

impl Setup {
    /// Returns the figures of one run. Without a load, it measures the latency.
    fn measure(&self, load: Option<Load>, seconds: u32) -> Result<Vec<(&'static str, f64)>> {
        let Some(load) = load else {
            let figures = self.client.measure_latency(seconds)?.figures();
            return Ok(vec![("p50_ms", figures.p50_ms), ("p99_ms", figures.p99_ms)]);
        };
        let before = (cpu_seconds(&self.node)?, cpu_seconds(&self.site)?);
        let sent = self.client.send(load, seconds)?;
        let per_request = |cpu: f64| round(cpu * 1e6 / sent.requests as f64);
        let rate = match load.name == client::LARGE.name {
            true => ("mbit", (sent.per_second * LARGE_MBIT).round()),
            false => ("per_second", sent.per_second.round()),
        };
        Ok(vec![
            rate,
            ("node_cpu_us", per_request(cpu_seconds(&self.node)? - before.0)),
            ("site_cpu_us", per_request(cpu_seconds(&self.site)? - before.1)),
        ])
    }
}

/// Prints the median of each figure, and its ratio to that of nginx with wireguard-go.
fn report(samples: Samples) {
    let mut results = Vec::new();
    for ((load, figure), systems) in samples {
        let medians: BTreeMap<System, f64> =
            systems.into_iter().filter_map(|(system, values)| Some((system, median(values)?))).collect();
        let peer = medians.get(&System::WireguardGo);
        let ratios: BTreeMap<System, f64> =
            medians.iter().filter_map(|(system, value)| Some((*system, round(value / peer?)))).collect();
        print_line(&format!("{load}, {figure}: {medians:?}; compared with wireguard-go: {ratios:?}"));
        results.push(
            json!({ "load": load, "figure": figure, "medians": medians, "compared_with_wireguard_go": ratios }),
        );
    }
    print_line(&json!({ "bench": "visitor", "results": results, "ok": true }).to_string());
}
