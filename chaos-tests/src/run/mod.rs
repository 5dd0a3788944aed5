//! `pangolin-chaos run`: tests a cluster of real processes on virtual hosts with faults under load.

mod alerts;
mod data;
mod figures;
mod logs;
mod losses;
mod options;
mod outages;
mod output;
mod outside;
mod period;
mod profile;
mod report;
mod schedule;
mod tally;

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

pub use figures::{Figures, quantile};
pub use options::RunOptions;
pub use outages::OutageOptions;
use output::say;
pub use outside::OutsideOptions;
pub use profile::Profile;

use crate::{
    faults,
    history::{EventKind, FORMAT, Header, History},
    invariant_results::{InvariantResults, check_invariants},
    invariants::last_write,
    leftovers,
    load::{self, clients::Client},
    rng::SeededRng,
    server::Server,
    testbed::{
        bed::{BedOptions, TestBed, keys},
        network,
        recorder::Recorder,
    },
    verdict::CheckResult,
};

/// Time under load after the cluster is healthy again.
const QUIET_END: Duration = Duration::from_secs(2);
/// Time limit for the cluster to become healthy after all faults, on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit for the final writes and reads of all keys together.
const FINAL_REQUESTS_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of the client that writes and reads each key once at the end.
const LAST_CLIENT: u64 = 1000;
/// Invariants that every run tests, regardless of its faults.
const EXPECTS: [&str; 15] = [
    "linearizable",
    "acknowledged-write-survives",
    "one-leader",
    "state-hash",
    "sessions",
    "epoch-grows",
    "one-home",
    "dns-fresh",
    "dns-serves",
    "dns-agrees",
    "serves-again",
    "serves-through",
    "in-order",
    "bounded-use",
    "coverage",
];

/// Runs the test and returns its result.
///
/// # Errors
/// The run can't start, or the report can't be written.
pub async fn run(options: &RunOptions) -> Result<CheckResult> {
    let is_alerts = options.profile == Profile::Alerts;
    ensure!(is_alerts || !options.flapping_end, "--flapping-end needs --profile alerts");
    let is_outside = options.profile == Profile::Outside;
    ensure!(
        is_outside || options.outside == OutsideOptions::default(),
        "--layouts, --addressing, --roles and --jobs need --profile outside"
    );
    let is_outages = options.profile == Profile::Outages;
    ensure!(
        is_outages || options.outages == OutageOptions::default(),
        "--outages, --transports and --programs need --profile outages"
    );
    if matches!(options.profile, Profile::Data | Profile::DataSmoke) {
        return data::run(options).await;
    }
    ensure!(options.failovers.is_none() && !options.witness, "--failovers and --witness need --profile data");
    if is_alerts {
        return alerts::run(options).await;
    }
    if is_outside {
        return outside::run(options).await;
    }
    if is_outages {
        return outages::run(options).await;
    }
    if options.list {
        for kind in faults::ALL {
            say(&format!("{:<28}{}", kind.name, kind.description));
        }
        return Ok(CheckResult::True);
    }
    let mut kinds = faults::named(&options.faults)?;
    // Together, they would double its time.
    if options.profile == Profile::Smoke && options.faults.is_empty() {
        kinds.retain(|kind| !kind.name.starts_with("floating-"));
    }
    let missing = |kind: &faults::Kind| {
        faults::service_of(kind.name).filter(|service| Server::program(*service).is_none())
    };
    let not_installed =
        kinds.iter().find_map(|kind| missing(kind)).map(|service| format!("{service} is not installed"));
    // Only a fault that was named is necessary.
    if let Some(reason) = network::missing().or(not_installed.filter(|_| !options.faults.is_empty())) {
        return Ok(skip(options, &reason));
    }
    if options.possible {
        return Ok(CheckResult::True);
    }
    for kind in kinds.extract_if(.., |kind| missing(kind).is_some()) {
        say(&format!("skipped {}: the service is not installed", kind.name));
    }
    for removed in leftovers::clean()?.folders {
        say(&format!("removed the remains of an earlier run in {}", removed.display()));
    }
    std::fs::create_dir_all(&options.out).with_context(|| format!("creating {}", options.out.display()))?;
    let seed = options.seed.unwrap_or_else(random_seed);
    let recorder = Recorder::new(header(options, seed, &kinds));
    let began = Instant::now();
    let mut problems = Vec::new();
    match until_signal(Box::pin(run_steps(options, seed, &kinds, &recorder, &mut problems))).await {
        Ok(true) => {}
        Ok(false) => problems.push("the run was interrupted".to_owned()),
        Err(error) => problems.push(format!("the run could not continue: {error:#}")),
    }
    write_results(options, &recorder.so_far(), &problems, began.elapsed())
}

/// Prints why this host does not support the run.
fn skip(options: &RunOptions, reason: &str) -> CheckResult {
    say(&format!("skipped: {reason}"));
    if !options.possible {
        say(&json!({ "verdict": CheckResult::Unknown, "skipped": reason }).to_string());
    }
    CheckResult::Unknown
}

/// Runs a test. Returns false if it was interrupted.
async fn until_signal(test: impl Future<Output = Result<()>>) -> Result<bool> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        done = test => done.map(|()| true),
        _ = interrupt.recv() => Ok(false),
        _ = terminate.recv() => Ok(false),
        _ = hangup.recv() => Ok(false),
    }
}

async fn run_steps(
    options: &RunOptions,
    seed: u64,
    kinds: &[&'static faults::Kind],
    recorder: &Recorder,
    problems: &mut Vec<String>,
) -> Result<()> {
    let settings = options.settings();
    let nodes = options.nodes.map_or(settings.nodes, usize::from);
    say(&format!("seed {seed}: creating a cluster of {nodes} nodes, each in its own network namespace"));
    let bed_options = BedOptions {
        nodes,
        spares: 1,
        small_disks: true,
        keys: settings.load.keys,
        log: options.log.clone(),
        services: kinds.iter().filter_map(|kind| faults::service_of(kind.name)).collect(),
    };
    let mut bed = TestBed::build(&bed_options, recorder.clone()).await.context("creating the test bed")?;
    say(&format!("created after {:.1} s", recorder.began().elapsed().as_secs_f64()));
    // The test of `what-if` knows all published names, and has no place for another one.
    let store = if settings.checks_problems { None } else { Some(load::store::start_in(&bed, seed).await?) };
    let monitor = load::monitor::start(&bed)?;
    let visitors = load::visitors::start(&bed)?;
    let clients = load::clients::start(&bed, &load::clients::Load { seed, ..settings.load.clone() })?;
    let lists = load::problems::start(&bed)?;
    tokio::time::sleep(settings.quiet).await;
    if settings.checks_problems {
        losses::lose_each_node(&mut bed).await.context("testing what-if")?;
        schedule::wait_for_no_problems(&bed).await;
    }

    let plan = schedule::Plan { kinds, settings: &settings };
    schedule::run_faults(&plan, &mut SeededRng::new(seed), &mut bed, problems).await;

    recorder.push(EventKind::Healed);
    say("all faults have ended; checking that the cluster works again");
    if let Err(error) = bed.wait_until_healthy(RECOVERY_TIMEOUT).await {
        problems.push(format!("the cluster did not become healthy again: {error:#}"));
    }
    for server in bed.servers.values() {
        if let Err(error) = server.wait_until_used(&bed.cluster, RECOVERY_TIMEOUT).await {
            problems.push(format!("{error:#}"));
        }
    }
    tokio::time::sleep(QUIET_END).await;
    clients.stop()?;
    final_requests(&bed, &settings.load).await?;
    visitors.stop()?;
    if let Some(store) = store {
        store.stop()?;
    }
    lists.stop()?;
    monitor.stop()?;
    record_panics(&bed);
    copy_logs(&bed, &options.out)
}

/// Writes and reads every key once, through different nodes. Repeats each request until it succeeds.
async fn final_requests(bed: &TestBed, load: &load::clients::Load) -> Result<()> {
    let endpoint = load::clients::endpoint(bed);
    let recorder = bed.recorder.clone();
    let registry = bed.registry.clone();
    let load = load.clone();
    let network = bed.network(crate::testbed::bed::CLIENTS_HOST)?;
    let work = load::Worker::start("final requests", Some(&network), move |_| async move {
        let until = Instant::now() + FINAL_REQUESTS_TIMEOUT;
        let mut client = Client::new(LAST_CLIENT, &load, endpoint, recorder, registry);
        for key in keys(load.keys) {
            while client.write(&key).await.is_none() && Instant::now() < until {
                client.switch_node();
            }
            client.switch_node();
            while !client.read(&key, false).await && Instant::now() < until {
                client.switch_node();
            }
        }
    })?;
    // This waits until all requests are done, because the work ignores the stop signal.
    tokio::task::spawn_blocking(move || work.stop()).await?
}

/// Records the panics in the logs of all nodes.
fn record_panics(bed: &TestBed) {
    for (position, id, _) in bed.registry.members() {
        let log = std::fs::read(bed.cluster.nodes[position].log()).unwrap_or_default();
        for line in String::from_utf8_lossy(&log).lines().filter(|line| line.contains("panicked at")) {
            bed.recorder.push(EventKind::Wrong { node: id, text: line.to_owned() });
        }
    }
}

/// Copies the logs of nodes and connector to the directory of the report.
fn copy_logs(bed: &TestBed, out: &Path) -> Result<()> {
    let folder = out.join("logs");
    std::fs::create_dir_all(&folder)?;
    for node in &bed.cluster.nodes {
        if node.log().is_file() {
            std::fs::copy(node.log(), folder.join(format!("{}.log", node.name)))?;
        }
    }
    std::fs::copy(bed.site.connector_log(), folder.join("connector.log"))?;
    Ok(())
}

fn header(options: &RunOptions, seed: u64, kinds: &[&'static faults::Kind]) -> Header {
    let mut expects: BTreeSet<String> = EXPECTS.map(str::to_owned).into();
    let faults: BTreeSet<String> = kinds.iter().map(|kind| kind.name.to_owned()).collect();
    if faults.iter().any(|fault| matches!(fault.as_str(), "kill-leader" | "kill-random")) {
        expects.insert("dead-node-gone".to_owned());
        expects.insert("problem-shown".to_owned());
    }
    if options.settings().checks_problems {
        expects.extend(["problem-gone", "what-if-agrees"].map(str::to_owned));
    } else {
        expects.extend(last_write::ALL.map(|invariant| invariant.name.to_owned()));
    }
    if faults.iter().any(|fault| faults::service_of(fault).is_some()) {
        expects.insert("needs-no-service".to_owned());
    }
    Header {
        format: FORMAT,
        kind: "netns".to_owned(),
        seed,
        command: command(options, seed),
        expects,
        // With fewer faults, the run is shorter.
        load: (options.settings().requests_min * kinds.len()).div_ceil(faults::ALL.len()),
        faults,
    }
}

/// Returns the command that repeats the run with the same faults in the same order. The exact timing of real processes
/// can't be repeated.
fn command(options: &RunOptions, seed: u64) -> String {
    let mut text = format!("pangolin-chaos run --profile {} --seed {seed}", options.profile.name());
    if let Some(nodes) = options.nodes {
        text += &format!(" --nodes {nodes}");
    }
    if let Some(minutes) = options.minutes {
        text += &format!(" --minutes {minutes}");
    }
    if let Some(seconds) = options.quiet {
        text += &format!(" --quiet {seconds}");
    }
    if let Some(failovers) = options.failovers {
        text += &format!(" --failovers {failovers}");
    }
    if options.witness {
        text += " --witness";
    }
    if options.flapping_end {
        text += " --flapping-end";
    }
    if !options.faults.is_empty() {
        text += &format!(" --faults {}", options.faults.join(","));
    }
    text
}

/// Returns a random seed that is short enough to type.
fn random_seed() -> u64 {
    SeededRng::new(uuid::Uuid::new_v4().as_u64_pair().0).number() % 1_000_000
}

fn write_results(
    options: &RunOptions,
    history: &History,
    problems: &[String],
    took: Duration,
) -> Result<CheckResult> {
    let mut results = check_invariants(history);
    // An incomplete run can't show that all invariants hold.
    if !problems.is_empty() {
        results.verdict = results.verdict.max(CheckResult::Unknown);
    }
    let figures = Figures::of(history);
    let write = |name: &str, text: &str| {
        let path = options.out.join(name);
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    };
    history.save(&options.out.join("history.jsonl")).context("writing the history")?;
    write("report.md", &report::write(options.profile, history, &results, &figures, problems, took))?;
    for problem in problems {
        say(&format!("problem: {problem}"));
    }
    say(&results.to_string());
    say(&format!("report: {}", options.out.join("report.md").display()));
    say(&last_line(options, history, &results, &figures, problems, took).to_string());
    Ok(results.verdict)
}

fn last_line(
    options: &RunOptions,
    history: &History,
    results: &InvariantResults,
    figures: &Figures,
    problems: &[String],
    took: Duration,
) -> serde_json::Value {
    let not_true: Vec<&str> = results
        .findings
        .iter()
        .filter(|(_, finding)| finding.verdict != CheckResult::True)
        .map(|(name, _)| name.as_str())
        .collect();
    json!({
        "verdict": results.verdict,
        "profile": options.profile.name(),
        "seed": history.header.seed,
        "seconds": took.as_secs(),
        "notTrue": not_true,
        "problems": problems,
        "figures": figures,
        "repeat": history.header.command,
        "out": options.out,
    })
}
