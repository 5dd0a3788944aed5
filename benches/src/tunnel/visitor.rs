//! Measures the whole path of a request: visitor, node, tunnel and application. Compares it with nginx in front of wireguard-go,
//! and with nginx without a tunnel, in alternating rounds.
//!
//! Visitor, node and site have separate network namespaces, and share all processors.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::{Context as _, Result};
use clap::Args;
use pangolin_chaos::host::Network;
use serde_json::json;

use super::setup::{self, APPLICATION_PORT, Setup, System, host_in};
use crate::{
    edge::{
        client::{self, Load},
        servers::{self, Server},
    },
    print_line,
    processes::cpu_seconds,
    sample::{median, round},
};

const LOADS: [Load; 3] = [client::HTTP1, client::HTTP2, client::LARGE];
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
    /// Measure only these systems [default: all; newt only if $NEWT_BIN is set]
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
}

/// The value of each round, by load and figure, and then by system.
type Samples = BTreeMap<(&'static str, &'static str), BTreeMap<System, Vec<f64>>>;

/// Measures and prints the results. They have no limits.
///
/// # Errors
/// This host lacks a requirement, or a system does not serve the application.
pub(crate) async fn run(options: &Options) -> Result<()> {
    let setups = setup::start(options.systems.as_deref(), &start_application).await?;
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

fn start_application(site: &Network) -> Result<Option<Server>> {
    servers::start_service(&host_in(site), (Ipv4Addr::UNSPECIFIED, APPLICATION_PORT).into()).map(Some)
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
