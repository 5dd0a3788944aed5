//! Measures the whole path of a request: visitor, node, tunnel and application. Compares it with nginx in front of wireguard-go,
//! rathole and `ssh -R`, with nginx and oauth2-proxy, and with nginx without a tunnel, in alternating rounds.
//!
//! Visitor, node and site have separate network namespaces, and share all processors.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum as _};
use pangolin_chaos::host::Network;
use serde_json::json;

use super::{
    comparison::{self, Case, Comparison},
    setup::{self, APPLICATION_PORT, Setup, System, host_in},
};
use crate::{
    check::Check,
    edge::servers::{self, Server},
    print_line,
    processes::{cpu_seconds, with_descendants},
    sample::{median, round},
};

/// Name of the figure with the requests per second.
const RATE: &str = "per_second";
/// Size of a large response.
const LARGE_MBIT: f64 = 1024.0 * 1024.0 * 8.0 / 1e6;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of rounds
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each run in seconds
    #[arg(long, default_value_t = 4)]
    seconds: u32,
    /// Measure only these systems [default: all whose environment variables are set]
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
    /// Send only these loads [default: all]
    #[arg(long, value_delimiter = ',', value_enum)]
    loads: Option<Vec<Case>>,
    /// Print the process IDs of one system, and keep it under one load for this time, for a profiler such as perf
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["rounds", "seconds"])]
    hold: Option<u32>,
}

/// The value of each round, by load and figure, and then by system.
type Samples = BTreeMap<(Case, &'static str), BTreeMap<System, Vec<f64>>>;

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// This host lacks a requirement, or a system does not serve the application.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let cases = options.loads.as_deref().unwrap_or(Case::value_variants());
    if let Some(seconds) = options.hold {
        let systems = options.systems.as_deref().unwrap_or_default();
        if systems.len() != 1 || cases.len() != 1 {
            bail!("--hold needs one system and one load, for example --systems public --loads large");
        }
        return hold(systems[0], cases[0], seconds).await.map(|()| true);
    }
    let setups = setup::start(options.systems.as_deref(), &start_application).await?;
    let mut samples = Samples::new();
    for number in 0..options.rounds {
        for case in cases {
            for (system, setup) in &setups {
                let figures = setup.measure(*case, options.seconds).with_context(|| format!("{system:?}"))?;
                print_line(&format!("round {number}, {}, {system:?}: {figures:?}", case.load().name));
                for (figure, value) in figures {
                    samples.entry((*case, figure)).or_default().entry(*system).or_default().push(value);
                }
            }
        }
    }
    Ok(report(samples))
}

/// Prints the processes of a system, and then sends one load.
async fn hold(system: System, case: Case, seconds: u32) -> Result<()> {
    for (_, setup) in setup::start(Some(&[system]), &start_application).await? {
        // A short run shows that the system works, and opens its connections to the application.
        setup.measure(case, 1)?;
        let node = with_descendants(&setup.node)?;
        let site = with_descendants(&setup.site)?;
        let list = |pids: &[u32]| pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        print_line(&format!("node processes: {}\nsite processes: {}", list(&node), list(&site)));
        let figures = BTreeMap::from_iter(setup.measure(case, seconds)?);
        let load = case.load().name;
        let result =
            json!({ "bench": "visitor", "system": system, "load": load, "figures": figures, "ok": true });
        print_line(&result.to_string());
    }
    Ok(())
}

fn start_application(site: &Network) -> Result<Option<Server>> {
    let address = (Ipv4Addr::UNSPECIFIED, APPLICATION_PORT).into();
    // As in Debian's nginx.conf, the header and a small body share a packet. Otherwise, the body would wait 40 ms behind
    // rathole, which does not set TCP_NODELAY on its connections from nginx.
    servers::start_service_with(&host_in(site), address, "tcp_nopush on;").map(Some)
}

impl Setup {
    /// Returns the figures of one run.
    fn measure(&self, case: Case, seconds: u32) -> Result<Vec<(&'static str, f64)>> {
        if case == Case::Latency {
            let figures = self.client.measure_latency(seconds)?.figures();
            return Ok(vec![("p50_ms", figures.p50_ms), ("p99_ms", figures.p99_ms)]);
        }
        let node = with_descendants(&self.node)?;
        let site = with_descendants(&self.site)?;
        let node_before = cpu_seconds(&node)?;
        let site_before = cpu_seconds(&site)?;
        let sent = self.client.send(case.load(), seconds)?;
        let per_request = |cpu: f64| round(cpu * 1e6 / sent.requests as f64);
        let mut figures = match case.is_large() {
            true => vec![(RATE, round(sent.per_second)), ("mbit", (sent.per_second * LARGE_MBIT).round())],
            false => vec![(RATE, sent.per_second.round())],
        };
        figures.push(("node_cpu_us", per_request(cpu_seconds(&node)? - node_before)));
        figures.push(("site_cpu_us", per_request(cpu_seconds(&site)? - site_before)));
        Ok(figures)
    }
}

/// Prints the median of each figure with its ratio to that of nginx with wireguard-go, and then the ratios to the best peers.
/// Returns whether these are within the limits.
fn report(samples: Samples) -> bool {
    let mut results = Vec::new();
    let mut comparisons = Vec::new();
    for ((case, figure), systems) in samples {
        let load = case.load().name;
        let medians: BTreeMap<System, f64> =
            systems.into_iter().filter_map(|(system, values)| Some((system, median(values)?))).collect();
        let peer = medians.get(&System::WireguardGo);
        let ratios: BTreeMap<System, f64> =
            medians.iter().filter_map(|(system, value)| Some((*system, round(value / peer?)))).collect();
        print_line(&format!("{load}, {figure}: {medians:?}; compared with wireguard-go: {ratios:?}"));
        results.push(
            json!({ "load": load, "figure": figure, "medians": medians, "compared_with_wireguard_go": ratios }),
        );
        if figure == RATE {
            comparisons.extend(comparison::compare(case, &medians));
        }
    }
    comparisons.iter().for_each(|comparison| print_line(&comparison.line()));
    let checks: Vec<Check> = comparisons.iter().filter_map(Comparison::check).collect();
    let ok = checks.iter().all(|check| check.ok);
    let result = json!({
        "bench": "visitor", "results": results, "compared_with_best_peer": comparisons, "checks": checks, "ok": ok,
    });
    print_line(&result.to_string());
    ok
}
