//! Measures what thousands of idle sites cost, and how soon all of them serve a request again: after the loss of the node with most
//! tunnels, after its restart, after its pause, and after a network failure of all sites. The connectors run in a few processes.

pub(crate) mod connectors;
mod visits;

use std::{
    collections::BTreeSet,
    fs::OpenOptions,
    io::Write,
    net::Ipv4Addr,
    os::unix::fs::OpenOptionsExt,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pangolin_chaos::{
    process::Process,
    site::{ORG, Owner},
    testbed::network::missing,
};
use pangolin_core::NodeId;
use pangolin_wire::{CreateSite, CreatedSite, SiteStatus};
use serde::Serialize;
use serde_json::json;
use tokio::time::sleep;

use self::connectors::Credentials;
use crate::{
    check::Check,
    print_line,
    processes::{anonymous_mb, cpu_seconds},
    sample::round,
    traffic::lab::Lab,
};

/// Most connectors in one process. Each needs up to five open files.
const SITES_PER_PROCESS: usize = 2500;
/// Number of sites that are created in parallel.
const PARALLEL_CREATIONS: usize = 16;
/// Time limit for the creation of a site.
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit until all sites are back, after which the program fails.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(240);
/// Interval of status requests. A response contains all sites, which costs the node some milliseconds.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Duration of the pause, and of the network failure.
const FAULT_TIME: Duration = Duration::from_secs(20);
/// Time after the start in which the probes pause, and the sites get their stream connections.
const SETTLING_TIME: Duration = Duration::from_secs(90);
/// Idle time before each event. In the first one, the cost of an idle site is measured.
const IDLE_TIME: Duration = Duration::from_secs(15);
/// Maximum heap of an idle site with its application, in kB.
const SITE_KB_MAX: f64 = 100.0;
/// Maximum time until all sites are back, in seconds.
const BACK_SECONDS_MAX: f64 = 60.0;
/// Maximum CPU seconds per second of the busiest node in this time.
const CORES_MAX: f64 = 1.0;
/// Minimum time in seconds over which they are calculated, because the kernel counts CPU time in ticks.
const CPU_PERIOD_MIN: f64 = 1.0;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of sites
    #[arg(long, default_value_t = 2000)]
    sites: usize,
    /// Number of nodes; a single one is restarted after it is killed
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: u8,
    /// Most tunnels per site; the cluster moves a single one, like that of a Newt
    #[arg(long, default_value_t = 3)]
    tunnels: usize,
    /// Number of source addresses of the sites, as if they were in different networks
    #[arg(long, default_value_t = 2000)]
    places: u16,
    /// Connectors that start in a second, each with a new key
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u16).range(1..=1000))]
    start_rate: u16,
}

/// Results of one event.
#[derive(Clone, Debug, Serialize)]
struct EventResults {
    /// Name of the event.
    what: String,
    /// Time until every site has its tunnels and a control socket, and has then served a request.
    seconds: f64,
    /// The part of this time before the requests.
    connected_seconds: f64,
    /// Requests that had to be repeated.
    failed_requests: usize,
    /// CPU seconds per second of each node in this time; zero for a node that does not run.
    cores: Vec<f64>,
    /// Heap of each running node at the end, in MB.
    heap_mb: Vec<f64>,
}

/// The start of an event.
struct Start {
    at: Instant,
    /// The CPU time of each node so far, in seconds; zero for a node that does not run.
    cpu: Vec<f64>,
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// This host lacks a requirement, or not all sites reconnect.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    if let Some(missing) = missing() {
        bail!("can't run this measurement: {missing}");
    }
    ensure!(
        options.sites > 0 && options.places > 0 && options.tunnels > 0,
        "--sites, --places and --tunnels must be at least 1"
    );
    let mut storm = Storm::start(options).await?;
    let results = match storm.run_events().await {
        Ok(results) => results,
        Err(error) => return Err(error.context(storm.lab.log_tails())),
    };
    let [_start, idle, events @ ..] = &results[..] else { bail!("the results are incomplete") };
    let site_kb = round((largest(&idle.heap_mb) - storm.empty_heap_mb) * 1024.0 / options.sites as f64);
    let mut checks = vec![Check::at_most("heap of an idle site, kB", site_kb, SITE_KB_MAX)];
    for event in events {
        let cores = largest(&event.cores);
        checks.push(Check::at_most(format!("{}: all serve, s", event.what), event.seconds, BACK_SECONDS_MAX));
        checks.push(Check::at_most(format!("{}: cores of the busiest node", event.what), cores, CORES_MAX));
    }
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    let figures = json!({
        "bench": "storm", "nodes": options.nodes, "sites": options.sites, "places": options.places, "tunnels": options.tunnels, "told": results, "checks": checks, "ok": ok,
    });
    print_line(&figures.to_string());
    Ok(ok)
}

fn largest(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

/// The connectors and the cluster. Fields are dropped in order, so connectors end before the cluster.
struct Storm {
    connectors: Vec<Process>,
    lab: Lab,
    tunnels: usize,
    /// The name of each site's application.
    hosts: Vec<String>,
    /// The heap of the largest node before the sites were created.
    empty_heap_mb: f64,
}

impl Storm {
    async fn start(options: &Options) -> Result<Self> {
        let tunnels = options.tunnels;
        let mut lab = Lab::start(options.nodes, tunnels).await?;
        lab.set_source_addresses(source_addresses(options.places))?;
        let mut storm = Self { connectors: Vec::new(), lab, tunnels, hosts: Vec::new(), empty_heap_mb: 0.0 };
        storm.empty_heap_mb = largest(&storm.heap_mb()?);
        let began = Instant::now();
        let creations = stream::iter(0..options.sites).map(|number| storm.create_site(number));
        let created: Vec<_> = creations.buffer_unordered(PARALLEL_CREATIONS).try_collect().await?;
        let (credentials, hosts): (Vec<_>, Vec<_>) = created.into_iter().unzip();
        storm.hosts = hosts;
        print_line(&format!("{} sites created in {:.1} s", options.sites, began.elapsed().as_secs_f64()));
        for (number, share) in credentials.chunks(SITES_PER_PROCESS).enumerate() {
            let process = storm.start_connectors(number, share, options.start_rate)?;
            storm.connectors.push(process);
            sleep(Duration::from_secs_f64(share.len() as f64 / f64::from(options.start_rate))).await;
        }
        Ok(storm)
    }

    /// Creates a site with an application, and returns its credentials and the name. All sites have the same backend.
    async fn create_site(&self, number: usize) -> Result<(Credentials, String)> {
        let cluster = &self.lab.cluster;
        let client = cluster.any_node()?.client().with_deadline(CREATION_TIMEOUT);
        let site = CreateSite { name: format!("site {number}"), ..CreateSite::default() };
        let created: CreatedSite = client.put(&format!("/org/{ORG}/site"), &site).await?;
        let secret = created.secret.context("the response contains no secret")?;
        let label = format!("app{number}");
        let host = Owner::of_zone(cluster)
            .publish(cluster, created.site.site_id, &label, self.lab.backend())
            .await?;
        Ok((Credentials { id: created.site.newt_id, secret }, host))
    }

    /// Starts a process with the connectors of these sites.
    fn start_connectors(&self, number: usize, sites: &[Credentials], start_rate: u16) -> Result<Process> {
        let cluster = &self.lab.cluster;
        let file = cluster.dir().join(format!("connectors-{number}.json"));
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&file)?
            .write_all(&serde_json::to_vec(sites)?)?;
        let endpoints: Vec<String> =
            cluster.nodes.iter().map(|node| format!("https://{}", node.https())).collect();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("storm-connectors").arg("--sites").arg(&file);
        command.args(["--endpoint", &endpoints.join(",")]);
        command.args(["--server-name", &format!("control.{}", cluster.options.zone)]);
        command.arg("--ca-file").arg(cluster.ca_file());
        command.args(["--tunnels", &self.tunnels.to_string(), "--start-rate", &start_rate.to_string()]);
        self.lab.site_network()?.enter(&mut command);
        Process::spawn("connectors", command, &cluster.dir().join(format!("connectors-{number}.log")))
    }

    /// Runs the events one after the other, with the start and an idle time first.
    async fn run_events(&mut self) -> Result<Vec<EventResults>> {
        let all: BTreeSet<NodeId> = self.ids().await?;
        let start = self.begin_event()?;
        self.wait_until_connected("start", &start, &all).await?;
        let mut results = vec![self.finish_event("start", &start, start.at.elapsed(), 0)?];
        sleep(SETTLING_TIME).await;
        let start = self.begin_event()?;
        sleep(IDLE_TIME).await;
        results.push(self.finish_event("idle", &start, Duration::ZERO, 0)?);
        results.push(self.wait_until_served("first requests", &all).await?);

        sleep(IDLE_TIME).await;
        let victim = self.victim().await?;
        let others = &all - &BTreeSet::from([self.node_id(victim).await?]);
        self.lab.cluster.nodes[victim].kill();
        if !others.is_empty() {
            results.push(self.wait_until_served("node killed", &others).await?);
            sleep(IDLE_TIME).await;
        }
        let start = self.begin_event()?;
        self.lab.cluster.nodes[victim].start_ready().await?;
        results.push(self.measure_return("node restarted", &start, &all).await?);

        sleep(IDLE_TIME).await;
        self.lab.cluster.nodes[victim].process().context("the node has ended")?.freeze();
        sleep(FAULT_TIME).await;
        self.lab.cluster.nodes[victim].process().context("the node has ended")?.thaw();
        results.push(self.wait_until_served("node paused", &all).await?);

        sleep(IDLE_TIME).await;
        self.lab.disconnect_site()?;
        sleep(FAULT_TIME).await;
        self.lab.reconnect_site()?;
        results.push(self.wait_until_served("all links down", &all).await?);
        Ok(results)
    }

    async fn ids(&self) -> Result<BTreeSet<NodeId>> {
        Ok(self.lab.cluster.status().await?.nodes.iter().map(|node| node.id).collect())
    }

    async fn node_id(&self, position: usize) -> Result<NodeId> {
        let status = self.lab.cluster.status().await?;
        let name = self.lab.cluster.nodes[position].name.as_str();
        Ok(status
            .nodes
            .iter()
            .find(|node| node.name.as_str() == name)
            .context("the node is not in the status")?
            .id)
    }

    /// Returns the position of the node with most tunnels.
    async fn victim(&self) -> Result<usize> {
        let status = self.lab.cluster.status().await?;
        let tunnels = |id: NodeId| status.sites.iter().filter(|site| site.tunnels.contains(&id)).count();
        let most = status.nodes.iter().max_by_key(|node| tunnels(node.id)).context("there are no nodes")?;
        print_line(&format!("the victim, {}, has {} tunnels", most.name, tunnels(most.id)));
        self.lab.cluster.position(&status, most.id)
    }

    /// Returns the CPU time of each node so far, in seconds; zero for a node that does not run.
    fn cpu(&mut self) -> Result<Vec<f64>> {
        let nodes = self.lab.cluster.nodes.iter_mut();
        nodes.map(|node| node.process().map_or(Ok(0.0), |process| cpu_seconds(&[process.pid()]))).collect()
    }

    fn heap_mb(&mut self) -> Result<Vec<f64>> {
        let processes = self.lab.cluster.nodes.iter_mut().filter_map(|node| node.process());
        processes.map(|process| anonymous_mb(process.pid())).collect()
    }

    fn begin_event(&mut self) -> Result<Start> {
        Ok(Start { at: Instant::now(), cpu: self.cpu()? })
    }

    /// Prints and returns the results of an event.
    fn finish_event(
        &mut self,
        what: &str,
        start: &Start,
        connected_after: Duration,
        failed_requests: usize,
    ) -> Result<EventResults> {
        let took = start.at.elapsed().as_secs_f64();
        let period = took.max(CPU_PERIOD_MIN);
        let used = self.cpu()?.into_iter().zip(&start.cpu).map(|(now, before)| (now - before).max(0.0));
        let results = EventResults {
            what: what.to_owned(),
            seconds: round(took),
            connected_seconds: round(connected_after.as_secs_f64()),
            failed_requests,
            cores: used.map(|used| round(used / period)).collect(),
            heap_mb: self.heap_mb()?,
        };
        print_line(&format!(
            "{what:<16} {:>6.1} s, connected after {:.1} s, {failed_requests} failed requests, cores of the nodes {:?}, heap in MB {:?}",
            results.seconds, results.connected_seconds, results.cores, results.heap_mb
        ));
        Ok(results)
    }

    /// Measures an event that begins now.
    async fn wait_until_served(&mut self, what: &str, nodes: &BTreeSet<NodeId>) -> Result<EventResults> {
        let start = self.begin_event()?;
        self.measure_return(what, &start, nodes).await
    }

    /// Waits until every site is connected to these nodes, and has served a request through one of them.
    async fn measure_return(
        &mut self,
        what: &str,
        start: &Start,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<EventResults> {
        self.wait_until_connected(what, start, nodes).await?;
        let connected_after = start.at.elapsed();
        let failed = visits::visit_all(&self.lab, &self.hosts, start.at + RECONNECT_TIMEOUT)
            .context(what.to_owned())?;
        // The status right after a fault can still be that from before it.
        self.wait_until_connected(what, start, nodes).await?;
        self.finish_event(what, start, connected_after, failed)
    }

    /// Waits until every site has a control socket and its tunnels at these nodes.
    async fn wait_until_connected(
        &mut self,
        what: &str,
        start: &Start,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<()> {
        let tunnels = self.tunnels.min(nodes.len());
        // The lab has a site in addition to these.
        let all = self.hosts.len() + 1;
        loop {
            let back = match self.lab.cluster.status().await {
                Ok(status) => status.sites.iter().filter(|site| is_back(site, nodes, tunnels)).count(),
                Err(_) => 0,
            };
            if back == all {
                return Ok(());
            }
            for process in &mut self.connectors {
                ensure!(process.exit_status().is_none(), "the connectors have ended\n{}", process.tail());
            }
            let is_late = start.at.elapsed() > RECONNECT_TIMEOUT;
            ensure!(!is_late, "{what}: {back} of {all} sites are back after {RECONNECT_TIMEOUT:?}");
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns addresses that no host has.
fn source_addresses(count: u16) -> Vec<Ipv4Addr> {
    let first = u32::from(Ipv4Addr::new(10, 78, 0, 1));
    (0..u32::from(count)).map(|number| Ipv4Addr::from(first + number)).collect()
}

fn is_back(site: &SiteStatus, nodes: &BTreeSet<NodeId>, tunnels: usize) -> bool {
    site.socket.is_some_and(|node| nodes.contains(&node))
        && site.tunnels.iter().filter(|node| nodes.contains(node)).count() >= tunnels
}

#[cfg(test)]
mod tests {
    use pangolin_core::SiteId;

    use super::*;

    #[test]
    fn a_site_is_back_with_its_tunnels_and_a_socket_at_running_nodes() {
        let nodes = BTreeSet::from([NodeId(1), NodeId(2)]);
        let cases: [(&[u64], Option<u64>, usize, bool); 6] = [
            (&[1], Some(2), 1, true),
            (&[3], Some(2), 1, false),
            (&[1], Some(3), 1, false),
            (&[1], None, 1, false),
            (&[1, 3], Some(1), 2, false),
            (&[1, 2, 3], Some(1), 2, true),
        ];
        for (at, socket, tunnels, expected) in cases {
            let site = SiteStatus {
                site_id: SiteId(1),
                org_id: "o".parse().unwrap(),
                nice_id: "s".parse().unwrap(),
                name: String::new(),
                home: None,
                standbys: Vec::new(),
                tunnels: at.iter().map(|node| NodeId(*node)).collect(),
                socket: socket.map(NodeId),
                local: false,
                disabled: false,
            };
            assert_eq!(is_back(&site, &nodes, tunnels), expected, "{at:?} {socket:?}");
        }
    }
}
