//! Compares the throughput and CPU time of tunnels with wireguard-go, and with no tunnel. Both ends run in network
//! namespaces, and the runs of the systems alternate.

mod cases;
mod comparison;
mod echoes;
pub(crate) mod end;
mod forwarding;
mod hosts;
mod keystrokes;
pub(crate) mod line;
mod load;
mod page;
pub(crate) mod peers;
mod relay;
mod services;
mod setup;
mod system;
mod transfers;
pub(crate) mod visitor;
pub(crate) mod vpn;

use std::{collections::BTreeMap, process::Command, time::Duration};

use anyhow::{Context, Result};
use clap::Args;
use pangolin_chaos::process;
use serde::Serialize;
use serde_json::{Value, json};

use self::{
    hosts::{Conditions, Hosts},
    load::Direction,
    peers::Peers,
    system::{RunningSystem, System},
};
use crate::{check::Check, print_line, sample::round};

/// Maximum rate of runs with a delay, in bytes per second (200 Mbit/s). This program delays the packets, and would otherwise
/// limit the throughput.
const DELAYED_RATE: u64 = 25_000_000;
/// Number of parallel connections when their rate is measured.
const PARALLEL_CONNECTIONS: usize = 32;
/// Number of large responses with relay, and without.
const LARGE_RESPONSES: usize = 12;
/// Time limit for the measurement of the peers.
const PEERS_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Duration of each run in seconds
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Number of runs of each case, whose median is the result
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Measure only a few cases, with one short run each
    #[arg(long)]
    quick: bool,
    /// Maximum size of packets inside the tunnels
    #[arg(long, default_value_t = pangolin_tunnel::DEFAULT_MTU)]
    mtu: u16,
    /// Measure only these systems
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
    /// Number of sites for which the time and memory of a node are measured
    #[arg(long, default_value_t = 5000)]
    peers: u32,
    /// Number of requests to a cluster with relay, and without; 0 skips this measurement
    #[arg(long, default_value_t = 2000)]
    requests: usize,
    /// Measure only without loss and delay
    #[arg(long)]
    clean: bool,
    /// Delays that are added to the round trip, in milliseconds
    #[arg(long, value_delimiter = ',', default_values_t = [0, 20])]
    delays: Vec<u64>,
    /// Shares of lost packets in each direction, from 0 to 1
    #[arg(long, value_delimiter = ',', default_values_t = [0.0, 0.001, 0.01])]
    losses: Vec<f64>,
}

/// A case that is measured with every system.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Case {
    conditions: Conditions,
    streams: usize,
    direction: Direction,
}

/// Results of a run.
#[derive(Clone, Copy, Debug)]
struct Run {
    mbit: f64,
    cpu_per_gb: f64,
}

/// Results of a system in a case, as the medians of its runs.
#[derive(Clone, Debug, Serialize)]
struct CaseResult {
    system: System,
    #[serde(rename = "way")]
    direction: &'static str,
    streams: usize,
    #[serde(flatten)]
    conditions: Conditions,
    mbit: f64,
    cpu_seconds_per_gb: f64,
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// This host lacks a requirement, or a system does not carry data.
pub(crate) fn run(options: &Options) -> Result<bool> {
    let mut hosts = Hosts::new()?;
    load::serve(&hosts.site().network)?;
    let all = [System::Pangolin, System::InProcess, System::WireguardGo, System::Plain];
    let systems = options.systems.clone().unwrap_or(all.to_vec());
    let mut results = Vec::new();
    for conditions in conditions(options) {
        hosts.set_conditions(conditions)?;
        results.extend(measure(&hosts, conditions, &systems, options)?);
        hosts.check_packets(conditions)?;
    }
    hosts.set_conditions(Conditions::default())?;
    let mut checks = check_limits(&results);
    let (rates, rate_checks) = measure_connections(&hosts, &systems, options)?;
    checks.extend(rate_checks);
    let peers = measure_peers(options.peers)?;
    let relay = match (options.requests, options.quick) {
        (0, _) => Value::Null,
        (requests, true) => relay::measure(requests.min(300), 2)?,
        (requests, false) => relay::measure(requests, LARGE_RESPONSES)?,
    };
    checks.push(Check::at_most("peers: seconds to add all", peers.added_seconds, 2.0));
    checks.push(Check::at_most("peers: KiB per peer", peers.each_kib, 25.0));
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    let figures = json!({
        "bench": "tunnel", "mtu": options.mtu, "transfers": results, "connections": rates, "peers": peers, "relay": relay,
        "checks": checks, "ok": ok,
    });
    print_line(&figures.to_string());
    Ok(ok)
}

fn conditions(options: &Options) -> Vec<Conditions> {
    let of = |delay_ms, loss| Conditions { loss, delay_ms };
    if options.clean {
        vec![of(0, 0.0)]
    } else if options.quick {
        vec![of(0, 0.0), of(0, 0.01)]
    } else {
        let losses = |delay: u64| options.losses.iter().map(move |loss| of(delay, *loss));
        options.delays.iter().flat_map(|delay| losses(*delay)).collect()
    }
}

/// Measures every case under these conditions. The systems alternate, so that other load on the machine affects all of them.
fn measure(
    hosts: &Hosts,
    conditions: Conditions,
    systems: &[System],
    options: &Options,
) -> Result<Vec<CaseResult>> {
    let streams: &[usize] = if options.quick { &[1] } else { &[1, 8] };
    let cases: Vec<Case> = streams
        .iter()
        .flat_map(|streams| Direction::ALL.map(|direction| Case { conditions, streams: *streams, direction }))
        .collect();
    let rounds = if options.quick { 1 } else { options.rounds };
    let mut runs: BTreeMap<(usize, System), Vec<Run>> = BTreeMap::new();
    for _ in 0..rounds {
        for system in systems {
            let running = RunningSystem::start(*system, hosts, options.mtu)?;
            for (number, case) in cases.iter().enumerate().filter(|(_, case)| is_measured(*system, case)) {
                let run = run_case(hosts, &running, case, options)
                    .with_context(|| format!("{}, {}", system.name(), conditions.name()))?;
                print_line(&format!(
                    "{:<12} {} {} streams, {}: {:>8.0} Mbit/s, {:>6.2} CPU s/GB",
                    system.name(),
                    case.direction.name(),
                    case.streams,
                    conditions.name(),
                    run.mbit,
                    run.cpu_per_gb
                ));
                runs.entry((number, *system)).or_default().push(run);
            }
        }
    }
    let result = |((number, system), runs): (&(usize, System), &Vec<Run>)| CaseResult {
        system: *system,
        direction: cases[*number].direction.name(),
        streams: cases[*number].streams,
        conditions,
        mbit: round(median(runs, |run| run.mbit)),
        cpu_seconds_per_gb: round(median(runs, |run| run.cpu_per_gb)),
    };
    Ok(runs.iter().map(result).collect())
}

/// Whether a case is measured with a system. The slow in-process TCP is only measured with one stream and without delay.
fn is_measured(system: System, case: &Case) -> bool {
    system != System::InProcess || (case.streams == 1 && case.conditions.delay_ms == 0)
}

fn run_case(hosts: &Hosts, running: &RunningSystem, case: &Case, options: &Options) -> Result<Run> {
    let seconds = if options.quick { options.seconds.min(2.0) } else { options.seconds };
    let rate = if case.conditions.delay_ms > 0 { DELAYED_RATE } else { 0 };
    let before = running.cpu()?;
    let (bytes, took) = load::transfer(
        &hosts.node().network,
        running.far_end,
        case.direction,
        case.streams,
        Duration::from_secs_f64(seconds),
        rate,
    )?;
    let cpu = running.cpu()? - before;
    Ok(Run {
        mbit: bytes as f64 * 8.0 / 1e6 / took.as_secs_f64(),
        cpu_per_gb: cpu / (bytes.max(1) as f64 / 1e9),
    })
}

fn median(runs: &[Run], of: impl Fn(&Run) -> f64) -> f64 {
    crate::sample::median(runs.iter().map(of).collect()).unwrap_or(f64::NAN)
}

/// Checks the results against those of wireguard-go.
fn check_limits(results: &[CaseResult]) -> Vec<Check> {
    let mut checks = Vec::new();
    for ours in results.iter().filter(|result| result.system == System::Pangolin) {
        let same = |other: &&CaseResult| {
            (other.direction, other.streams, other.conditions)
                == (ours.direction, ours.streams, ours.conditions)
        };
        let wireguard_go = results.iter().filter(|result| result.system == System::WireguardGo).find(same);
        let Some(wireguard_go) = wireguard_go else { continue };
        let Conditions { loss, delay_ms } = ours.conditions;
        let clean = loss == 0.0 && delay_ms == 0;
        let minimum = if clean { 1.5 } else { 1.0 };
        let what = format!("{}, {} streams, {}", ours.direction, ours.streams, ours.conditions.name());
        let ratio = round(ours.mbit / wireguard_go.mbit);
        checks.push(Check::at_least(
            format!("{what}: throughput compared with wireguard-go"),
            ratio,
            minimum,
        ));
        if clean {
            let cpu = ours.cpu_seconds_per_gb;
            let maximum = wireguard_go.cpu_seconds_per_gb;
            checks.push(Check::at_most(format!("{what}: CPU s/GB"), cpu, maximum));
        }
    }
    checks
}

/// Measures the rate of new connections through each system.
fn measure_connections(hosts: &Hosts, systems: &[System], options: &Options) -> Result<(Value, Vec<Check>)> {
    let span = Duration::from_secs_f64(if options.quick { 1.0 } else { options.seconds });
    let mut rates = serde_json::Map::new();
    let mut checks = Vec::new();
    for system in systems {
        let running = RunningSystem::start(*system, hosts, options.mtu)?;
        let sample =
            load::open_connections(&hosts.node().network, running.far_end, PARALLEL_CONNECTIONS, span)?;
        let figures = sample.figures();
        print_line(&format!(
            "{:<12} {:.0} connections/s, p50 {} ms",
            system.name(),
            figures.per_second,
            figures.p50_ms
        ));
        if *system == System::Pangolin {
            checks.push(Check::at_least("new connections/s", figures.per_second, 2000.0));
        }
        rates.insert(
            system.name().to_owned(),
            json!({ "per_second": figures.per_second, "p50_ms": figures.p50_ms, "p99_ms": figures.p99_ms }),
        );
    }
    Ok((Value::Object(rates), checks))
}

/// Measures the peers in a separate process, so that its memory contains nothing else.
fn measure_peers(peers: u32) -> Result<Peers> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["tunnel-peers", "--peers", &peers.to_string()]);
    let output = process::run(command, "", PEERS_TIMEOUT)?.ok("tunnel-peers")?;
    let figures: Peers =
        serde_json::from_str(output.stdout.lines().last().context("tunnel-peers has no output")?)?;
    print_line(&format!(
        "{peers} peers: added in {} s, {} KiB per peer",
        figures.added_seconds, figures.each_kib
    ));
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_depend_on_the_conditions() {
        let result = |system, direction: Direction, loss, delay_ms, mbit| CaseResult {
            system,
            direction: direction.name(),
            streams: 1,
            conditions: Conditions { loss, delay_ms },
            mbit,
            cpu_seconds_per_gb: 5.0,
        };
        let cases = [
            (Direction::NodeToSite, 0.0, 0, vec![1.5, 5.0]),
            (Direction::SiteToNode, 0.0, 0, vec![1.5, 5.0]),
            (Direction::SiteToNode, 0.01, 0, vec![1.0]),
            (Direction::NodeToSite, 0.0, 20, vec![1.0]),
        ];
        for (direction, loss, delay, expected) in cases {
            let both = [
                result(System::Pangolin, direction, loss, delay, 1000.0),
                result(System::WireguardGo, direction, loss, delay, 500.0),
                result(System::WireguardGo, direction, 0.5, delay, 1.0),
            ];
            let limits: Vec<f64> =
                check_limits(&both).iter().filter_map(|check| check.at_least.or(check.at_most)).collect();
            assert_eq!(limits, expected, "{direction:?} {loss} {delay}");
        }
    }
}
