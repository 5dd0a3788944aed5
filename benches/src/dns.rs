//! Compares the DNS server with NSD, Knot and gdnsd of Debian. Each server uses one thread on one core, and the load generator
//! uses the other core. Rounds alternate between the servers, with the same zone and the same queries.

mod load;
mod servers;
mod zone;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use serde_json::json;

use crate::{check::Check, print_line, sample};
pub(crate) use servers::{Options as ServerOptions, serve};

/// A DNS server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum System {
    /// This product, with cookies, EDNS, regions, and a rate limit that is never reached
    Pangolin,
    Nsd,
    Knot,
    Gdnsd,
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of rounds
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration in seconds of each run: one at full load and one at a fixed rate
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Number of outstanding queries at full load
    #[arg(long, default_value_t = 512)]
    window: usize,
    /// Queries per second of the run that measures the latency
    #[arg(long, default_value_t = 40_000)]
    rate: u32,
    /// Number of names in the zone
    #[arg(long, default_value_t = 10_000)]
    names: usize,
    /// Measure only these systems
    #[arg(long, value_delimiter = ',', value_enum)]
    systems: Option<Vec<System>>,
}

/// Results of one system in one round.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    per_second: f64,
    /// CPU time of the server per answer at full load, in µs.
    cpu_us: f64,
    /// Latency at the fixed rate, in µs.
    p99_us: f64,
    lost: u64,
    errors: u64,
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// A server is not installed or does not start.
pub(crate) fn run(options: &Options) -> Result<bool> {
    let all = [System::Pangolin, System::Nsd, System::Knot, System::Gdnsd];
    let systems = options.systems.clone().unwrap_or(all.to_vec());
    if !systems.contains(&System::Pangolin) {
        bail!("--systems must contain pangolin");
    }
    let plan = zone::plan(options.names);
    let queries = zone::queries(&plan);
    let span = Duration::from_secs_f64(options.seconds);
    let mut rounds: BTreeMap<System, Vec<Round>> = BTreeMap::new();
    for number in 0..options.rounds {
        for system in &systems {
            let server = servers::start(*system, &plan, options.names)?;
            let queries = load::wait_for_server(server.address, &queries)?;
            let before = server.cpu()?;
            let full_load = load::send_with_window(server.address, &queries, options.window, span)?;
            let cpu = server.cpu()? - before;
            let fixed_rate = load::send_at_rate(server.address, &queries, options.rate, span)?;
            let round = Round {
                per_second: full_load.answers as f64 / full_load.took.as_secs_f64(),
                cpu_us: cpu.as_secs_f64() * 1e6 / full_load.answers.max(1) as f64,
                p99_us: fixed_rate.p99_us,
                lost: full_load.lost + fixed_rate.lost,
                errors: full_load.errors + fixed_rate.errors,
            };
            print_line(&format!(
                "round {number} {system:?}: {:.0} answers/s, {:.2} us CPU per answer, p99 {:.0} us at {}/s, {} lost, {} errors",
                round.per_second, round.cpu_us, round.p99_us, options.rate, round.lost, round.errors
            ));
            rounds.entry(*system).or_default().push(round);
        }
    }
    Ok(report(&rounds))
}

fn median(rounds: &[Round], of: impl Fn(&Round) -> f64) -> f64 {
    sample::median(rounds.iter().map(of).collect()).map_or(f64::NAN, sample::round)
}

/// Prints the results. Returns whether they are within the limits.
fn report(rounds: &BTreeMap<System, Vec<Round>>) -> bool {
    let empty = Vec::new();
    let of = |system| rounds.get(&system).unwrap_or(&empty);
    let ours = of(System::Pangolin);
    let mut checks = Vec::new();
    for other in [System::Nsd, System::Knot] {
        if rounds.contains_key(&other) {
            checks.push(Check::at_most(
                format!("CPU time per answer, us, compared with {other:?}"),
                median(ours, |round| round.cpu_us),
                median(of(other), |round| round.cpu_us),
            ));
        }
    }
    if rounds.contains_key(&System::Knot) {
        checks.push(Check::at_most(
            "p99 at the fixed rate, us, compared with Knot",
            median(ours, |round| round.p99_us),
            median(of(System::Knot), |round| round.p99_us),
        ));
    }
    let errors: u64 = ours.iter().map(|round| round.errors).sum();
    checks.push(Check::at_most("error responses", errors as f64, 0.0));
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    let systems: BTreeMap<String, serde_json::Value> = rounds
        .iter()
        .map(|(system, rounds)| {
            let figures = json!({
                "per_second": median(rounds, |round| round.per_second),
                "cpu_us": median(rounds, |round| round.cpu_us),
                "p99_us": median(rounds, |round| round.p99_us),
                "lost": rounds.iter().map(|round| round.lost).sum::<u64>(),
            });
            (format!("{system:?}").to_lowercase(), figures)
        })
        .collect();
    print_line(&json!({ "bench": "dns", "systems": systems, "checks": checks, "ok": ok }).to_string());
    ok
}
