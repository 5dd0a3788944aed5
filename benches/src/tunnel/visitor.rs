//! Measures the whole path of each interface: visitor, node, tunnel and application. Compares it with proxies in front of
//! wireguard-go, rathole and `ssh -R`, with nginx and oauth2-proxy, and with nginx without a tunnel, in alternating rounds.
//!
//! Visitor, node and site have separate network namespaces, and share all processors. CPU time counts only the programs of the
//! node and the site's end of the tunnel.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueEnum as _};
use serde_json::json;

use super::{
    cases::{Case, Work},
    comparison::{self, CPU, Comparison, P50, P99, RATE, TIME},
    keystrokes,
    load::{self, Direction},
    page::Visits,
    services,
    setup::{self, Setup, System},
};
use crate::{
    check::Check,
    edge::client::Sent,
    print_line,
    processes::{cpu_seconds, with_descendants},
    sample::{Sample, median, round},
};

/// Size of a large operation in bytes.
const LARGE: f64 = 1024.0 * 1024.0;
/// A run with keystrokes lasts this many times as long as others, because a session has only about ten echoes per second.
const KEYSTROKES_FACTOR: u32 = 5;
/// The systems of `--goals`.
const GOAL_SYSTEMS: [System; 4] = [System::Public, System::Ssh, System::SshCompressed, System::HaproxySsh];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of rounds
    #[arg(long, default_value_t = 5, default_value_if("goals", "true", "3"))]
    rounds: usize,
    /// Duration of each run in seconds. Runs with keystrokes last five times as long
    #[arg(long, default_value_t = 4, default_value_if("goals", "true", "2"))]
    seconds: u32,
    /// Measure only these systems [default: all whose environment variables are set]
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
    /// Send only these loads, each to the systems that it applies to [default: all]
    #[arg(long, value_delimiter = ',', value_enum)]
    loads: Option<Vec<Case>>,
    /// Change the defaults for a quick run: the loads with a target for CPU time or page time, public and the peers with ssh, and
    /// three rounds of 2 seconds
    #[arg(long)]
    goals: bool,
    /// Print the process IDs of one system, and keep it under one load for this time, for a profiler such as perf
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["rounds", "seconds", "goals"])]
    hold: Option<u32>,
}

/// The names and values of the figures of one run.
type Figures = Vec<(&'static str, f64)>;
/// The value of each round, by load and figure, and then by system.
type Samples = BTreeMap<(Case, &'static str), BTreeMap<System, Vec<f64>>>;

/// A running system.
struct Subject {
    system: System,
    setup: Setup,
    visits: Visits,
}

/// The operations that a run has completed.
struct Operations {
    count: f64,
    per_second: f64,
    /// Their durations, if the client records them.
    durations: Option<Sample>,
}

impl Options {
    fn cases(&self) -> Vec<Case> {
        let is_default = |case: &Case| !self.goals || comparison::goal(*case).is_some();
        let defaults = || Case::value_variants().iter().copied().filter(is_default).collect();
        let mut cases: Vec<Case> = self.loads.clone().unwrap_or_else(defaults);
        // Loads with the same line follow each other in this order.
        cases.sort();
        cases
    }

    fn systems(&self) -> Vec<System> {
        self.systems
            .clone()
            .unwrap_or_else(|| if self.goals { GOAL_SYSTEMS.to_vec() } else { setup::available() })
    }
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// This host lacks a requirement, or a system does not serve the application.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let cases = options.cases();
    let systems = options.systems();
    if let Some(seconds) = options.hold {
        let (&[system], &[case]) = (&systems[..], &cases[..]) else {
            bail!("--hold needs one system and one load, for example --systems public --loads large");
        };
        ensure!(case.applies_to(system), "the load {case:?} does not apply to the system {system:?}");
        return hold(system, case, seconds).await.map(|()| true);
    }
    let mut samples = Samples::new();
    // Each line gets new systems, because BBR remembers the rate and the round trip that a connection had at its start.
    for cases in cases.chunk_by(|one, other| one.line() == other.line()) {
        let mut subjects = start(&systems, cases).await?;
        for number in 0..options.rounds {
            for case in cases {
                for subject in subjects.iter_mut().filter(|subject| case.applies_to(subject.system)) {
                    let system = subject.system;
                    let what = format!("round {number}, {}, {system:?}", case.name());
                    let figures = subject.measure(*case, options.seconds).with_context(|| what.clone())?;
                    print_line(&format!("{what}: {figures:?}"));
                    for (figure, value) in figures {
                        samples.entry((*case, figure)).or_default().entry(system).or_default().push(value);
                    }
                }
            }
        }
    }
    ensure!(!samples.is_empty(), "none of these loads applies to these systems: add the system public");
    Ok(report(samples))
}

/// Starts those systems to which one of the loads applies. All loads must have the same line.
async fn start(systems: &[System], cases: &[Case]) -> Result<Vec<Subject>> {
    let is_needed = |system: &System| cases.iter().any(|case| case.applies_to(*system));
    let systems: Vec<System> = systems.iter().copied().filter(is_needed).collect();
    let line = cases.first().and_then(|case| case.line());
    let mut subjects = Vec::new();
    for (system, setup) in setup::start(&systems, &services::start, line).await? {
        if let (System::Public | System::Wireguard, Some(lab)) = (system, setup.lab()) {
            services::publish_grpc(lab)?;
            services::publish_ports(lab, "--public")?;
            load::wait_until_reachable(
                setup.client.network()?,
                services::bulk_address(setup.client.proxy.ip()),
            )?;
        }
        subjects.push(Subject { system, setup, visits: Visits::default() });
    }
    Ok(subjects)
}

/// Prints the processes of a system, and then sends one load.
async fn hold(system: System, case: Case, seconds: u32) -> Result<()> {
    for mut subject in start(&[system], &[case]).await? {
        // A short run shows that the system works, and opens its connections to the application.
        subject.measure(case, 1)?;
        let node = with_descendants(&subject.setup.node)?;
        let site = with_descendants(&subject.setup.site)?;
        let list = |pids: &[u32]| pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        print_line(&format!("node processes: {}\nsite processes: {}", list(&node), list(&site)));
        let figures = BTreeMap::from_iter(subject.measure(case, seconds)?);
        let load = case.name();
        let result =
            json!({ "bench": "visitor", "system": system, "load": load, "figures": figures, "ok": true });
        print_line(&result.to_string());
    }
    Ok(())
}

impl Subject {
    /// Returns the figures of one run.
    fn measure(&mut self, case: Case, seconds: u32) -> Result<Figures> {
        let client = &self.setup.client;
        let span = Duration::from_secs(seconds.into());
        match case.work() {
            Work::Latency => self.count_cpu(case, || Ok(client.measure_latency(seconds)?.into())),
            Work::Http(load) => self.count_cpu(case, || Ok(client.send(load, seconds)?.into())),
            Work::Grpc(load) => {
                self.count_cpu(case, || Ok(services::call_grpc(client, load, seconds)?.into()))
            }
            Work::Echoes(echoes) => self.count_cpu(case, || Ok(echoes.send(client, span)?.into())),
            Work::Bulk => self.count_cpu(case, || {
                let port = services::bulk_address(client.proxy.ip());
                let (bytes, took) =
                    load::transfer(client.network()?, port, Direction::SiteToNode, 1, span, 0)?;
                let count = bytes as f64 / LARGE;
                Ok(Operations { count, per_second: count / took.as_secs_f64(), durations: None })
            }),
            Work::Page(visitor) => Ok(vec![(TIME, self.visits.load(client, visitor)?.round())]),
            Work::Keystrokes(downloads) => {
                let typed = keystrokes::measure(client, downloads, KEYSTROKES_FACTOR * span)?;
                Ok([quantiles(&typed.echoes), vec![("mbit", round(typed.mbit))]].concat())
            }
        }
    }

    /// Sends a load, and returns its figures with the CPU time per operation.
    fn count_cpu(&self, case: Case, send: impl FnOnce() -> Result<Operations>) -> Result<Figures> {
        let node = with_descendants(&self.setup.node)?;
        let site = with_descendants(&self.setup.site)?;
        let node_before = cpu_seconds(&node)?;
        let site_before = cpu_seconds(&site)?;
        let operations = send()?;
        let node_cpu = cpu_seconds(&node)? - node_before;
        let site_cpu = cpu_seconds(&site)? - site_before;
        let each = |cpu: f64| round(cpu * 1e6 / operations.count);
        let mut figures = vec![
            (CPU, each(node_cpu + site_cpu)),
            ("node_cpu_us", each(node_cpu)),
            ("site_cpu_us", each(site_cpu)),
        ];
        if case.is_large() {
            figures.push((RATE, round(operations.per_second)));
            figures.push(("mbit", (operations.per_second * LARGE * 8e-6).round()));
        } else {
            figures.push((RATE, operations.per_second.round()));
        }
        if let Some(durations) = &operations.durations {
            figures.extend(quantiles(durations));
        }
        Ok(figures)
    }
}

impl From<Sent> for Operations {
    fn from(sent: Sent) -> Self {
        Self { count: sent.requests as f64, per_second: sent.per_second, durations: None }
    }
}

impl From<Sample> for Operations {
    fn from(sample: Sample) -> Self {
        Self { count: sample.operations() as f64, per_second: sample.per_second(), durations: Some(sample) }
    }
}

fn quantiles(durations: &Sample) -> Figures {
    let figures = durations.figures();
    vec![(P50, figures.p50_ms), (P99, figures.p99_ms)]
}

/// Prints the median of each figure, and then the ratios to the best peers. Returns whether these are within the limits.
fn report(samples: Samples) -> bool {
    let mut results = Vec::new();
    let mut comparisons = Vec::new();
    for ((case, figure), systems) in samples {
        let load = case.name();
        let medians: BTreeMap<System, f64> =
            systems.into_iter().filter_map(|(system, values)| Some((system, median(values)?))).collect();
        print_line(&format!("{load}, {figure}: {medians:?}"));
        results.push(json!({ "load": load, "figure": figure, "medians": medians }));
        comparisons.extend(comparison::compare(case, figure, &medians));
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
