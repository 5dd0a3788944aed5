//! Runs many seeds, each in its own process, and combines their results.

use std::{
    collections::BTreeMap,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde::{Deserialize, Serialize};

use super::{command, run};
use crate::{
    history::EventKind,
    verdict::{CheckResult, Finding},
};

/// Invariants that all seeds together have to test, although a single seed need not.
const EXPECTED: [&str; 1] = ["stale-fence"];

/// Number of seeds between two progress messages.
const PROGRESS: usize = 100;

/// Options of `sim`.
#[derive(Clone, Debug, Args)]
pub struct SimOptions {
    /// Number of seeds
    #[arg(long, default_value_t = 20, conflicts_with = "seed")]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1, conflicts_with = "seed")]
    from: u64,
    /// Run only this seed, and show the result of every invariant
    #[arg(long)]
    seed: Option<u64>,
    /// Number of seeds to run at a time [default: the number of processors]
    #[arg(long)]
    jobs: Option<usize>,
    /// Stop after the first seed that violates an invariant
    #[arg(long)]
    fail_fast: bool,
    /// Run each seed twice, and check that both histories are equal
    #[arg(long)]
    verify: bool,
    /// Directory for the history of a single seed, and for histories of seeds whose result is not true
    #[arg(long, default_value = "chaos-out")]
    out: PathBuf,
    /// Print one JSON object instead of text
    #[arg(long)]
    json: bool,
    /// Write a history only if the result is false or unknown
    #[arg(long, hide = true)]
    quiet: bool,
}

/// Result of one seed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// Result of all invariants.
    pub verdict: CheckResult,
    /// Digest of the history.
    pub digest: String,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
    /// Number of successful operations.
    pub answered: usize,
    /// Number of terms with a leader.
    pub terms: usize,
    /// Kinds of faults that happened.
    pub faults: Vec<String>,
    /// Invariants whose result is false or unknown.
    pub findings: Vec<(String, Finding)>,
    /// Number of checked items for each invariant.
    #[serde(default)]
    pub checked: BTreeMap<String, usize>,
}

/// Result of all seeds.
#[derive(Debug, Serialize)]
struct Total {
    verdict: CheckResult,
    seeds: u64,
    from: u64,
    /// Seeds whose result is false.
    broken: Vec<u64>,
    unknown: Vec<u64>,
    /// Seeds whose two histories differ.
    unrepeatable: Vec<u64>,
    /// Invariants that no seed has tested.
    untested: Vec<&'static str>,
    /// Number of checked items for each invariant in all seeds.
    checked: BTreeMap<String, usize>,
    answered: usize,
    simulated_s: u64,
    elapsed_s: u64,
    /// Number of completed seeds. With `--fail-fast`, not all seeds are run.
    done: u64,
}

/// Runs the simulation and returns its result.
///
/// # Errors
/// A process can't be started, or a file can't be written.
pub fn simulate(options: &SimOptions) -> Result<CheckResult> {
    match options.seed {
        Some(seed) if options.verify => {
            let seeds = Seeds { from: seed, count: 1 };
            run_seeds(options, seeds)
        }
        Some(seed) => run_seed(options, seed),
        None => run_seeds(options, Seeds { from: options.from, count: options.seeds }),
    }
}

#[derive(Clone, Copy)]
struct Seeds {
    from: u64,
    count: u64,
}

fn run_seed(options: &SimOptions, seed: u64) -> Result<CheckResult> {
    let result = run(seed)?;
    let operations = result.history.operations();
    let answered = operations.iter().filter(|op| matches!(op.end, crate::history::End::Ok { .. })).count();
    let mut terms = std::collections::BTreeSet::new();
    let mut faults = std::collections::BTreeSet::new();
    for event in &result.history.events {
        match &event.what {
            EventKind::Observed(seen) if seen.role == crate::history::Role::Leader => {
                terms.insert(seen.term);
            }
            EventKind::FaultStarted(fault) => {
                faults.insert(fault.kind.clone());
            }
            _ => {}
        }
    }
    let results = result.results;
    let summary = Summary {
        seed,
        verdict: results.verdict,
        digest: result.history.digest(),
        simulated_ms: result.history.events.last().map_or(0, |event| event.at / 1000),
        answered,
        terms: terms.len(),
        faults: faults.into_iter().collect(),
        findings: results
            .findings
            .iter()
            .filter(|(_, finding)| finding.verdict != CheckResult::True)
            .cloned()
            .collect(),
        checked: results.findings.iter().map(|(name, finding)| (name.clone(), finding.checked)).collect(),
    };
    let history = options.out.join(format!("seed-{seed}.history.jsonl"));
    if !options.quiet || results.verdict != CheckResult::True {
        std::fs::create_dir_all(&options.out)
            .with_context(|| format!("can't create {}", options.out.display()))?;
        result.history.save(&history).with_context(|| format!("can't write {}", history.display()))?;
    }
    if options.json {
        say(&serde_json::to_string(&summary)?)?;
    } else {
        say(&format!("{results}\nhistory: {} ({})", history.display(), summary.digest))?;
    }
    Ok(results.verdict)
}

fn run_seeds(options: &SimOptions, seeds: Seeds) -> Result<CheckResult> {
    let program = std::env::current_exe().context("can't find the path of this program")?;
    let jobs = options
        .jobs
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
        .max(1);
    let started = Instant::now();
    let next = AtomicU64::new(0);
    let is_finished = AtomicBool::new(false);
    let done: Mutex<Vec<CompletedSeed>> = Mutex::default();
    let failed: Mutex<Option<anyhow::Error>> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while !is_finished.load(Ordering::Relaxed) {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= seeds.count {
                        return;
                    }
                    match run_and_verify(&program, options, seeds.from + number) {
                        Ok(one) => {
                            report(options, &one);
                            if options.fail_fast && one.summary.verdict == CheckResult::False {
                                is_finished.store(true, Ordering::Relaxed);
                            }
                            add_result(&done, one, seeds);
                        }
                        Err(error) => {
                            store_error(&failed, error);
                            is_finished.store(true, Ordering::Relaxed);
                        }
                    }
                }
            });
        }
    });
    if let Some(error) = failed.into_inner().unwrap_or_default() {
        return Err(error);
    }
    let mut done = done.into_inner().unwrap_or_default();
    done.sort_by_key(|one| one.summary.seed);
    total(options, seeds, &done, started)
}

/// Result of a completed seed.
struct CompletedSeed {
    summary: Summary,
    repeatable: bool,
}

fn store_error(failed: &Mutex<Option<anyhow::Error>>, error: anyhow::Error) {
    if let Ok(mut failed) = failed.lock() {
        failed.get_or_insert(error);
    }
}

/// Stores a result, and prints the progress from time to time.
fn add_result(done: &Mutex<Vec<CompletedSeed>>, one: CompletedSeed, seeds: Seeds) {
    let Ok(mut done) = done.lock() else { return };
    done.push(one);
    if done.len().is_multiple_of(PROGRESS) {
        let broken = done.iter().filter(|one| one.summary.verdict == CheckResult::False).count();
        print_progress(&format!("{} of {} seeds, {broken} with violations", done.len(), seeds.count));
    }
}

fn run_and_verify(program: &Path, options: &SimOptions, seed: u64) -> Result<CompletedSeed> {
    let summary = run_process(program, options, seed)?;
    let repeatable = !options.verify || run_process(program, options, seed)?.digest == summary.digest;
    Ok(CompletedSeed { summary, repeatable })
}

/// Runs a seed in a separate process, so that runs do not influence each other.
fn run_process(program: &Path, options: &SimOptions, seed: u64) -> Result<Summary> {
    let mut run = Command::new(program);
    run.args(["sim", "--json", "--quiet", "--seed"]).arg(seed.to_string()).arg("--out").arg(&options.out);
    let output =
        run.stdin(Stdio::null()).output().with_context(|| format!("can't run {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().last().unwrap_or_default();
    serde_json::from_str(line).with_context(|| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        format!(
            "seed {seed} ended without a result ({}): {stderr}; to repeat it, run {}",
            output.status,
            command(seed)
        )
    })
}

/// Prints the findings of a seed immediately.
fn report(options: &SimOptions, one: &CompletedSeed) {
    let summary = &one.summary;
    if summary.verdict == CheckResult::True && one.repeatable {
        return;
    }
    if !one.repeatable {
        print_progress(&format!("seed {}: two runs have different histories", summary.seed));
    }
    for (invariant, finding) in &summary.findings {
        print_progress(&format!(
            "seed {}: {invariant} is {}: {}",
            summary.seed, finding.verdict, finding.detail
        ));
    }
    print_progress(&format!("  to repeat it, run {} --out {}", command(summary.seed), options.out.display()));
}

fn total(
    options: &SimOptions,
    seeds: Seeds,
    done: &[CompletedSeed],
    started: Instant,
) -> Result<CheckResult> {
    ensure!(!done.is_empty(), "no seed was run");
    let of = |verdict| {
        done.iter()
            .filter(|one| one.summary.verdict == verdict)
            .map(|one| one.summary.seed)
            .collect::<Vec<_>>()
    };
    let unrepeatable: Vec<u64> =
        done.iter().filter(|one| !one.repeatable).map(|one| one.summary.seed).collect();
    let broken = of(CheckResult::False);
    let unknown = of(CheckResult::Unknown);
    let checked = sums(done.iter().map(|one| &one.summary.checked));
    let untested = untested(&checked);
    let verdict =
        match (broken.is_empty() && unrepeatable.is_empty(), unknown.is_empty() && untested.is_empty()) {
            (false, _) => CheckResult::False,
            (true, false) => CheckResult::Unknown,
            (true, true) => CheckResult::True,
        };
    let total = Total {
        verdict,
        seeds: seeds.count,
        from: seeds.from,
        broken,
        unknown,
        unrepeatable,
        untested,
        checked,
        answered: done.iter().map(|one| one.summary.answered).sum(),
        simulated_s: done.iter().map(|one| one.summary.simulated_ms).sum::<u64>() / 1000,
        elapsed_s: started.elapsed().as_secs(),
        done: done.len() as u64,
    };
    if options.json {
        say(&serde_json::to_string(&total)?)?;
    } else {
        for name in &total.untested {
            say(&format!("{name} is unknown: no seed has tested it"))?;
        }
        say(&format!(
            "{} seeds from {}: {} with violations, {} unknown; {} successful operations in {} simulated seconds, {} s \
             of real time\nverdict: {}",
            total.done,
            total.from,
            total.broken.len(),
            total.unknown.len(),
            total.answered,
            total.simulated_s,
            total.elapsed_s,
            total.verdict
        ))?;
    }
    Ok(verdict)
}

/// Adds up the numbers of checked items of all seeds.
fn sums<'a>(seeds: impl Iterator<Item = &'a BTreeMap<String, usize>>) -> BTreeMap<String, usize> {
    let mut sums = BTreeMap::new();
    for (name, checked) in seeds.flatten() {
        *sums.entry(name.clone()).or_default() += checked;
    }
    sums
}

fn untested(checked: &BTreeMap<String, usize>) -> Vec<&'static str> {
    EXPECTED.into_iter().filter(|name| checked.get(*name).is_none_or(|checked| *checked == 0)).collect()
}

/// Prints progress to standard error, because standard output contains only the result.
#[expect(clippy::print_stderr, reason = "progress messages")]
fn print_progress(line: &str) {
    eprintln!("{line}");
}

fn say(line: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{line}")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invariants_that_no_seed_has_tested_are_listed() {
        let seed =
            |fences: usize| BTreeMap::from([("stale-fence".to_owned(), fences), ("sessions".to_owned(), 5)]);
        let results = |seeds: &[BTreeMap<String, usize>]| {
            let sums = sums(seeds.iter());
            (sums.get("sessions").copied().unwrap_or_default(), untested(&sums))
        };
        assert_eq!(results(&[seed(0), seed(0)]), (10, vec!["stale-fence"]));
        assert_eq!(results(&[seed(0), seed(2)]), (10, vec![]));
        assert_eq!(
            results(&[BTreeMap::new()]),
            (0, vec!["stale-fence"]),
            "a missing invariant has checked nothing"
        );
    }

    #[test]
    fn expected_names_are_invariants() {
        let known = |name: &&str| crate::invariants::ALL.iter().any(|invariant| invariant.name == *name);
        assert!(EXPECTED.iter().all(known));
    }
}
