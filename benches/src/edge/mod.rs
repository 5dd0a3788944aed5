//! Compares the CPU time of the edge per request with nginx, HAProxy and Caddy of Debian, in alternating rounds. Each proxy
//! has one processor, terminates TLS 1.3 and writes its usual log. The clients and the service have the other processor.
//! It also measures what the access check and the request log cost.

pub(crate) mod bans;
pub(crate) mod client;
mod downloader;
pub(crate) mod downloads;
pub(crate) mod http3;
mod memory;
pub(crate) mod oauth2_proxy;
pub(crate) mod resource;
pub(crate) mod servers;
mod uploader;
pub(crate) mod uploads;

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};
use pangolin_chaos::{cluster::Cluster, host::Host, site::Site};
use serde_json::json;

use self::{
    client::{Client, Load},
    resource::{Access, Settings},
    servers::Server,
};
use crate::{
    check::Check,
    pangolin, print_line,
    processes::cpu_seconds,
    sample::{median, round},
};

/// A proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum System {
    /// A node with request log and metrics, and a visitor who has signed in with an account
    Pangolin,
    /// The same with the request log switched off
    Unlogged,
    /// A node, and a visitor who has entered a PIN
    Pin,
    /// A node with a public resource
    Public,
    /// Like pangolin, but with a thread for each of the two processors
    TwoThreads,
    Nginx,
    Haproxy,
    Caddy,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of rounds
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each run in seconds
    #[arg(long, default_value_t = 4)]
    seconds: u32,
    /// Measure only these systems
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
    /// Skip the check of the memory while Postgres is away
    #[arg(long)]
    no_memory: bool,
}

const LOADS: [Load; 6] = [
    client::HTTP1,
    client::HTTP2,
    client::LARGE,
    client::NEW_CONNECTIONS,
    client::HTTP3,
    client::HTTP3_LARGE,
];
/// Processor of the proxy.
const PROXY: &[usize] = &[0];
/// Processor of the clients and the service.
const OTHERS: &[usize] = &[1];
const BOTH: &[usize] = &[0, 1];
/// Maximum CPU time compared with nginx and with Caddy.
const RATIO_MAX: f64 = 1.0;
/// Maximum CPU time compared with a public resource, and with two threads compared with one.
const SIGNED_IN_MAX: f64 = 1.1;
const THREADS_MAX: f64 = 1.15;
/// Minimum throughput with the request log, compared with none.
const LOGGED_MIN: f64 = 0.9;

/// The value of each round, by kind of load and system.
type Samples = BTreeMap<(usize, System), Vec<f64>>;

/// A running proxy.
enum Proxy {
    Node(Box<Cluster>),
    Other(Server),
}

impl Proxy {
    fn pid(&mut self) -> Result<u32> {
        match self {
            Self::Node(cluster) => Ok(cluster.nodes[0].process().context("the node has ended")?.pid()),
            Self::Other(server) => Ok(server.process.pid()),
        }
    }
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// A program is missing, or a server does not answer.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let systems = options.systems.as_deref().unwrap_or(System::value_variants());
    use_processors(OTHERS)?;
    let service = free_address(Ipv4Addr::LOCALHOST.into())?;
    let _service = servers::start_service(&Host::default(), service)?;
    let mut running = Vec::new();
    for system in systems {
        let (proxy, client) = start_proxy(*system, service).await.with_context(|| format!("{system:?}"))?;
        running.push((*system, proxy, client));
    }
    // The other proxies get requests of the same size.
    let cookie = running.iter().find_map(|(_, _, client)| client.cookie.clone());
    for (_, proxy, client) in &mut running {
        if matches!(proxy, Proxy::Other(_)) {
            client.cookie.clone_from(&cookie);
        }
    }
    let mut costs = Samples::new();
    let mut rates = Samples::new();
    for number in 0..options.rounds {
        for (position, load) in LOADS.into_iter().enumerate() {
            for (system, proxy, client) in &mut running {
                if load.is_http3() && matches!(system, System::Nginx | System::Haproxy) {
                    continue;
                }
                let pids = [proxy.pid()?];
                let before = cpu_seconds(&pids)?;
                let sent = client.send(load, options.seconds).with_context(|| format!("{system:?}"))?;
                let cost = round((cpu_seconds(&pids)? - before) * 1e6 / sent.requests as f64);
                print_line(&format!(
                    "round {number}, {}, {system:?}: {cost} us CPU per request, {:.0} requests/s",
                    load.name, sent.per_second
                ));
                costs.entry((position, *system)).or_default().push(cost);
                rates.entry((position, *system)).or_default().push(sent.per_second);
            }
            // Gives the kernel time to finish closed connections.
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    drop(running);
    let mut checks = Vec::new();
    if !options.no_memory {
        let (mut cluster, client) = start_node(service, Access::Account, true, PROXY).await?;
        checks = memory::check(&mut cluster, &client).await?;
    }
    Ok(report(&costs, &rates, checks))
}

/// Starts a proxy in front of the service, on its own processor.
async fn start_proxy(system: System, service: SocketAddr) -> Result<(Proxy, Client)> {
    let (access, is_logged) = match system {
        System::Pangolin | System::TwoThreads => (Access::Account, true),
        System::Unlogged => (Access::Account, false),
        System::Pin => (Access::Pin, true),
        System::Public => (Access::Public, true),
        System::Nginx => return start_other(|at| servers::start_nginx(&Host::default(), at, service)),
        System::Haproxy => {
            return start_other(|at| servers::start_haproxy(&Host::default(), at, service, ""));
        }
        System::Caddy => return start_other(|at| servers::start_caddy(&Host::default(), at, service)),
    };
    let processors = if system == System::TwoThreads { BOTH } else { PROXY };
    let (cluster, client) = start_node(service, access, is_logged, processors).await?;
    Ok((Proxy::Node(Box::new(cluster)), client))
}

fn start_other(start: impl FnOnce(SocketAddr) -> Result<Server>) -> Result<(Proxy, Client)> {
    let proxy = free_address(Ipv4Addr::LOCALHOST.into())?;
    use_processors(PROXY)?;
    let server = start(proxy)?;
    use_processors(OTHERS)?;
    Ok((Proxy::Other(server), Client { host: Host::default(), proxy, cookie: None }))
}

/// Starts a node that exports metrics, and publishes the service.
async fn start_node(
    service: SocketAddr,
    access: Access,
    is_logged: bool,
    processors: &[usize],
) -> Result<(Cluster, Client)> {
    let cluster = pangolin::prepare(pangolin::options(1)?)?;
    let config = cluster.nodes[0].config();
    let metrics = free_address(cluster.nodes[0].address)?;
    fs::write(&config, format!("{}\n[metrics]\nlisten = [\"{metrics}\"]\n", fs::read_to_string(&config)?))?;
    cluster.nodes[0].enable_http3()?;
    use_processors(processors)?;
    let cluster = pangolin::start(cluster).await?;
    use_processors(OTHERS)?;
    Site::create_org(&cluster).await?;
    let settings = Settings { site: "--here", service, access, is_logged };
    let client = resource::publish(&cluster, Host::default(), settings).await?;
    Ok((cluster, client))
}

fn free_address(ip: IpAddr) -> Result<SocketAddr> {
    Ok(TcpListener::bind((ip, 0))?.local_addr()?)
}

/// Moves this thread to these processors. Programs that it starts use the same ones.
fn use_processors(numbers: &[usize]) -> Result<()> {
    let mut processors = CpuSet::new();
    numbers.iter().try_for_each(|number| processors.set(*number))?;
    sched_setaffinity(Pid::from_raw(0), &processors).context("this needs two processors")
}

/// Prints the results. Returns whether they are within the limits.
fn report(costs: &Samples, rates: &Samples, mut checks: Vec<Check>) -> bool {
    let mut results = Vec::new();
    for (position, Load { name, .. }) in LOADS.into_iter().enumerate() {
        let of = |samples: &Samples, system: System| median(samples.get(&(position, system))?.clone());
        let ratio = |samples: &Samples, other: System| {
            Some(round(of(samples, System::Pangolin)? / of(samples, other)?))
        };
        let [nginx, haproxy, caddy] =
            [System::Nginx, System::Haproxy, System::Caddy].map(|other| ratio(costs, other));
        let throughput = ratio(rates, System::Unlogged);
        let mut result = json!({
            "load": name, "throughput_with_log": throughput, "compared_with_nginx": nginx,
            "compared_with_haproxy": haproxy, "compared_with_caddy": caddy,
        });
        for system in System::value_variants() {
            result[format!("{system:?}_us").to_lowercase()] = json!(of(costs, *system));
        }
        results.push(result);
        if let Some(haproxy) = haproxy {
            print_line(&format!("      {name}: CPU time compared with HAProxy: {haproxy}"));
        }
        for (other, ratio) in [("nginx", nginx), ("Caddy", caddy)] {
            let what = format!("{name}: CPU time compared with {other}");
            checks.extend(ratio.map(|ratio| Check::at_most(what, ratio, RATIO_MAX)));
        }
        let what = format!("{name}: CPU time compared with a public resource");
        checks.extend(ratio(costs, System::Public).map(|ratio| Check::at_most(what, ratio, SIGNED_IN_MAX)));
        let what = format!("{name}: CPU time with two threads, compared with one");
        checks.extend(
            ratio(costs, System::TwoThreads)
                .map(|ratio| Check::at_most(what, round(1.0 / ratio), THREADS_MAX)),
        );
        let what = format!("{name}: throughput with the request log, compared with none");
        checks.extend(throughput.map(|ratio| Check::at_least(what, ratio, LOGGED_MIN)));
    }
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(&json!({ "bench": "edge", "results": results, "checks": checks, "ok": ok }).to_string());
    ok
}
