//! Measures how long a visitor gets no response after the loss of the node that carries the traffic of a site. The visitor
//! sends a request every 50 ms.
//!
//! Nodes, connector and visitor run in separate network namespaces, so that all packets of a node can be dropped. A fault is
//! only started if the node has carried the last requests.

pub(crate) mod lab;
mod resolver;
mod series;
pub(crate) mod visitor;

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use pangolin_chaos::{
    cluster::Backend,
    connector::Connector,
    prober::{INTERVAL, Probe, figures},
    testbed::network,
};
use pangolin_core::NodeId;
use pangolin_wire::ClusterStatus;
use serde::Serialize;
use serde_json::Value;
use tokio::time::sleep;

use self::{
    lab::{Fault, Lab},
    resolver::Resolver,
    series::Series,
    visitor::{AddressChoice, Visitor},
};
use crate::{check::Check, print_line};

/// Duration of the requests before the fault.
const TIME_BEFORE: Duration = Duration::from_millis(1200);
/// Number of requests that the victim must have carried before the fault.
const CARRIED_MIN: u32 = 10;
/// Maximum number of victims that are tried, because the cluster might move the site at the same time.
const VICTIMS_MAX: usize = 5;
/// Duration of the requests after the fault. Within this time, the leader marks the node as down, and the cluster adapts.
const TIME_AFTER: Duration = Duration::from_secs(4);
/// Number of faults after which a new cluster is created. The leader marks nodes as up later if they fail repeatedly, which
/// would affect the results.
const FAULTS_PER_LAB: usize = 9;
/// Time limit until a node reports the change of a tunnel.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval of the checks of a tunnel.
const TUNNEL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A situation in which a node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Shape {
    /// The node that receives the requests has the tunnel, and fails; like a browser, the visitor tries the other addresses
    Own,
    /// The receiving node relays to the node that fails; five nodes, two tunnels
    Relay,
    /// The visitor uses unbound, which still returns the address of the failed node first
    Resolver,
    /// The connector keeps one tunnel, which the cluster moves: the Newt in $NEWT_BIN, or pangolin-connector --plain
    Single,
    /// Like single, and the failed node is the leader
    SingleLeader,
    /// Only the connection between the site and the node with the tunnel fails
    Tunnel,
}

/// Options for the measurement of traffic.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TrafficOptions {
    /// How often the node is killed, and how often its packets are dropped, in each shape; needs root unless it is 0
    #[arg(long, default_value_t = 100)]
    count: usize,
    /// Shapes to measure [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    shapes: Vec<Shape>,
}

/// Measures all selected shapes. Returns the results and the checks.
///
/// # Errors
/// This host lacks a requirement, or a cluster does not start or recover.
pub(crate) async fn run(options: &TrafficOptions) -> Result<(Value, Vec<Check>)> {
    if options.count == 0 {
        return Ok((Value::Null, Vec::new()));
    }
    if let Some(missing) = network::missing() {
        anyhow::bail!("can't measure traffic: {missing}; use --count 0 to skip this");
    }
    let all = [Shape::Own, Shape::Relay, Shape::Resolver, Shape::Single, Shape::SingleLeader, Shape::Tunnel];
    let mut results = Vec::new();
    let mut checks = Vec::new();
    for shape in all.into_iter().filter(|shape| options.shapes.is_empty() || options.shapes.contains(shape)) {
        for series in measure(shape, options.count).await.with_context(|| format!("{shape:?}"))? {
            results.push(series.to_json());
            checks.extend(series.checks());
        }
    }
    Ok((Value::Array(results), checks))
}

/// Measures a shape, with its faults in turn.
async fn measure(shape: Shape, count: usize) -> Result<Vec<Series>> {
    let faults: &[Fault] = match shape {
        Shape::Tunnel => &[Fault::TunnelCut],
        _ => &[Fault::Killed, Fault::Cut],
    };
    let connector = shape.connector()?;
    print_line(&format!("{}: the site is connected by {connector}", name(shape)));
    let empty = |fault: &Fault| Series {
        shape,
        fault: *fault,
        connector: connector.to_string(),
        gaps: Vec::new(),
        requests: (0, 0),
        tunnel_dead: Vec::new(),
        tunnel_alive: Vec::new(),
    };
    let mut all: Vec<Series> = faults.iter().map(empty).collect();
    let rounds: Vec<usize> = (0..count * faults.len()).map(|round| round % faults.len()).collect();
    for rounds in rounds.chunks(shape.faults_per_lab()) {
        let mut lab = Lab::start_with(shape.nodes(), &connector, Backend::Auto).await?;
        for index in rounds {
            let series = &mut all[*index];
            if let Err(error) = round(&mut lab, series).await {
                return Err(error.context(lab.log_tails()));
            }
        }
    }
    Ok(all)
}

/// Setup of a round.
struct Setup {
    /// Position of the node that fails.
    victim: usize,
    address_choice: AddressChoice,
    /// Path that the edge reports while the victim carries the traffic.
    via: String,
}

/// Chooses a victim, and starts a visitor whose requests the victim carries.
async fn start_visitor(lab: &Lab, shape: Shape) -> Result<(Setup, Option<Resolver>, Visitor)> {
    let mut victims = 0;
    loop {
        let status = lab.wait_until_settled().await?;
        let (setup, resolver) = set_up(lab, shape, &status).await?;
        let network = lab.visitor_network()?;
        let visitor = Visitor::start(&network, lab.https.clone(), setup.address_choice.clone(), lab.host())?;
        sleep(TIME_BEFORE).await;
        victims += 1;
        match check_carried(&visitor.so_far(), &setup.via) {
            Ok(()) => return Ok((setup, resolver, visitor)),
            Err(error) if victims == VICTIMS_MAX => return Err(error),
            Err(error) => print_line(&format!("choosing another victim: {error}")),
        }
        visitor.stop()?;
    }
}

async fn round(lab: &mut Lab, series: &mut Series) -> Result<()> {
    let shape = series.shape;
    let fault = series.fault;
    // The resolver runs until the end of the round.
    let (setup, _resolver, visitor) = start_visitor(lab, shape).await?;
    let began = Instant::now();
    lab.fail(setup.victim, fault)?;
    if fault == Fault::TunnelCut {
        series.tunnel_dead.push(wait_for_tunnel(lab, setup.victim, false, began).await?);
    }
    sleep(TIME_AFTER.saturating_sub(began.elapsed())).await;
    let mut probes = visitor.stop()?;
    // A node that has just started might have rejected the first requests.
    probes.retain(|probe| probe.sent + INTERVAL * CARRIED_MIN >= began);
    let figures = figures(&probes);
    let gap = Duration::from_millis(figures.longest_gap_ms);
    print_line(&format!(
        "{:<13} {:<10} {:>3}: {:>5} ms without a response, {} of {} requests failed",
        name(shape),
        name(fault),
        series.gaps.len() + 1,
        gap.as_millis(),
        figures.failed,
        figures.total
    ));
    for problem in probes.iter().filter_map(|probe| probe.result.as_ref().err()).take(3) {
        print_line(&format!("    {problem}"));
    }
    series.gaps.push(gap);
    series.requests.0 += figures.total;
    series.requests.1 += figures.failed;
    let repaired = Instant::now();
    lab.heal(setup.victim, fault).await?;
    if fault == Fault::TunnelCut {
        series.tunnel_alive.push(wait_for_tunnel(lab, setup.victim, true, repaired).await?);
    }
    Ok(())
}

/// Checks that the victim has carried the last requests.
fn check_carried(probes: &[Probe], via: &str) -> Result<()> {
    let carried = usize::try_from(CARRIED_MIN)?;
    let recent = &probes[probes.len().saturating_sub(carried)..];
    ensure!(recent.len() == carried, "only {} requests have finished", recent.len());
    for probe in recent {
        let path = probe.result.as_ref().map_err(|problem| anyhow::anyhow!("before the fault: {problem}"))?;
        ensure!(path.as_deref() == Some(via), "the path of the traffic is {path:?}, not {via:?}");
    }
    Ok(())
}

/// Waits until the victim reports its tunnel to the site as alive or dead. Returns the time since `from`.
async fn wait_for_tunnel(lab: &Lab, victim: usize, alive: bool, from: Instant) -> Result<Duration> {
    let until = Instant::now() + TUNNEL_TIMEOUT;
    let client = lab.cluster.nodes[victim].client();
    loop {
        let status: ClusterStatus = client.get("/cluster/status").await?;
        let id = node_id(lab, &status, victim)?;
        if lab.site_status(&status)?.tunnels.contains(&id) == alive {
            return Ok(from.elapsed());
        }
        ensure!(
            Instant::now() < until,
            "the node does not report the tunnel as {}",
            if alive { "alive" } else { "dead" }
        );
        sleep(TUNNEL_POLL_INTERVAL).await;
    }
}

/// Chooses the victim and the address for the visitor.
async fn set_up(lab: &Lab, shape: Shape, status: &ClusterStatus) -> Result<(Setup, Option<Resolver>)> {
    let site = lab.site_status(status)?;
    let home_id = site.home.context("the site has no home")?;
    let home = lab.cluster.position(status, home_id)?;
    let https = |position: usize| lab.cluster.nodes[position].https();
    let local = "local".to_owned();
    let setup = match shape {
        Shape::Own => {
            let others = (0..lab.cluster.nodes.len()).filter(|position| *position != home).map(https);
            let address_choice =
                AddressChoice::FirstReachable([https(home)].into_iter().chain(others).collect());
            Setup { victim: home, address_choice, via: local }
        }
        Shape::Tunnel => {
            Setup { victim: home, address_choice: AddressChoice::Fixed(https(home)), via: local }
        }
        Shape::Relay | Shape::Single | Shape::SingleLeader => {
            let carrier = if site.tunnels.contains(&home_id) {
                home_id
            } else {
                *site.tunnels.first().context("there is no tunnel")?
            };
            let victim = lab.cluster.position(status, carrier)?;
            let has_no_tunnel = |node: &&pangolin_wire::NodeStatus| !site.tunnels.contains(&node.id);
            let entry = status.nodes.iter().find(has_no_tunnel).context("every node has a tunnel")?.id;
            let entry = lab.cluster.position(status, entry)?;
            match shape {
                Shape::SingleLeader => drop(lab.transfer_leadership(victim).await?),
                Shape::Single => drop(lab.transfer_leadership(entry).await?),
                _ => {}
            }
            let address_choice = AddressChoice::Fixed(https(entry));
            Setup { victim, address_choice, via: format!("node {carrier}") }
        }
        Shape::Resolver => {
            let (resolver, addresses) = Resolver::start(lab).await?;
            let victim = position_of_address(lab, *addresses.first().context("no address")?)?;
            let address_choice = AddressChoice::Resolver(resolver.address());
            return Ok((Setup { victim, address_choice, via: local }, Some(resolver)));
        }
    };
    Ok((setup, None))
}

fn position_of_address(lab: &Lab, at: SocketAddr) -> Result<usize> {
    lab.cluster
        .nodes
        .iter()
        .position(|node| node.https() == at)
        .with_context(|| format!("no node has the address {at}"))
}

fn node_id(lab: &Lab, status: &ClusterStatus, position: usize) -> Result<NodeId> {
    let name = lab.cluster.nodes[position].name.as_str();
    let node = status.nodes.iter().find(|node| node.name.as_str() == name);
    Ok(node.with_context(|| format!("{name} is not in the status"))?.id)
}

impl Shape {
    fn nodes(self) -> u8 {
        if self == Self::Relay { 5 } else { 3 }
    }

    fn connector(self) -> Result<Connector> {
        Ok(match self {
            Self::Own | Self::Resolver | Self::Tunnel => Connector::Pangolin(Some(3)),
            Self::Relay => Connector::Pangolin(Some(2)),
            Self::Single | Self::SingleLeader => Connector::newt_or_plain()?,
        })
    }

    /// Number of faults after which a new cluster is created.
    fn faults_per_lab(self) -> usize {
        match self {
            // After the fault, the node continues to use the connections through the relay.
            Self::Tunnel => 1,
            // Each fault starts only when the zone contains all nodes.
            Self::Resolver => 4,
            _ => FAULTS_PER_LAB,
        }
    }

    /// Returns the limits for the p50 and the p99 of the gaps, in milliseconds. There are none if only the tunnel fails.
    fn limits(self, fault: Fault) -> (Option<f64>, Option<f64>) {
        match (self, fault) {
            (_, Fault::TunnelCut) => (None, None),
            (Self::Single | Self::SingleLeader, Fault::Killed) => (None, Some(2000.0)),
            (Self::Single | Self::SingleLeader, Fault::Cut) => (None, Some(3000.0)),
            (_, Fault::Killed) => (Some(300.0), Some(1000.0)),
            (_, Fault::Cut) => (Some(600.0), Some(1200.0)),
        }
    }
}

/// Returns the name of a shape or fault, as in the command line and the report.
fn name(what: impl std::fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{what:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.extend(letter.to_lowercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(via: Result<&str, &str>) -> Probe {
        let result = via.map(|via| Some(via.to_owned())).map_err(str::to_owned);
        Probe { sent: Instant::now(), took: Duration::ZERO, result }
    }

    #[test]
    fn the_victim_must_have_carried_the_last_requests() {
        let carried = |last: Probe, earlier: u32| {
            let mut probes: Vec<Probe> = (0..earlier).map(|_| probe(Ok("node 2"))).collect();
            probes.push(last);
            check_carried(&probes, "node 2").is_ok()
        };
        assert!(carried(probe(Ok("node 2")), CARRIED_MIN));
        assert!(!carried(probe(Ok("node 3")), CARRIED_MIN));
        assert!(!carried(probe(Err("status 502")), CARRIED_MIN));
        assert!(!carried(probe(Ok("node 2")), CARRIED_MIN - 2), "too few");
    }

    #[test]
    fn shapes_and_faults_have_the_names_of_the_command_line() {
        assert_eq!(name(Shape::SingleLeader), "single-leader");
        assert_eq!(name(Fault::TunnelCut), "tunnel-cut");
    }
}
