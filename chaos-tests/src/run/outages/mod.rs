//! The profile `outages`: the lines of sites fail for seconds, while visitors write to applications that store values.
//!
//! Each transport gets its own cluster in a [routed network](crate::testbed::routed), and its own history. `plan` distributes the
//! outages over the sites, which have them at the same time. `steps` runs them, and [`last_write`] checks the history.

mod plan;
mod steps;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum as _;
use serde_json::{Value, json};

use super::{RunOptions, random_seed, say, skip, until_signal};
use crate::{
    history::{EventKind, FORMAT, Header, History, StoreEvent},
    invariant_results::InvariantResults,
    invariants::last_write,
    leftovers,
    testbed::{network, recorder::Recorder},
    verdict::{CheckResult, Finding},
};

const OUTAGES_DEFAULT: u16 = 50;

/// What carries the requests between the nodes and the sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Transport {
    /// The default of a new cluster
    Streams,
    /// A cluster with --http-streams false
    Wireguard,
}

impl Transport {
    fn name(self) -> &'static str {
        match self {
            Self::Streams => "streams",
            Self::Wireguard => "wireguard",
        }
    }
}

/// Options of the profile `outages`.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct OutageOptions {
    /// Number of outages for each transport in the profile outages [default: 50]
    #[arg(long = "outages", value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    pub count: Option<u16>,
    /// Test only these transports in the profile outages, separated by commas
    #[arg(long, value_enum, value_name = "LIST", value_delimiter = ',')]
    pub transports: Vec<Transport>,
    /// Test the programs in this directory in the profile outages [default: those beside this program]
    #[arg(long, value_name = "DIR")]
    pub programs: Option<PathBuf>,
}

/// Runs the test and returns its result.
pub(super) async fn run(options: &RunOptions) -> Result<CheckResult> {
    ensure!(
        options.nodes.is_none() && options.minutes.is_none() && options.quiet.is_none(),
        "--nodes, --minutes and --quiet don't apply to this profile: use --outages"
    );
    if options.list {
        for kind in plan::KINDS {
            say(&format!("{:<28}{}", kind.name, kind.description));
        }
        return Ok(CheckResult::True);
    }
    let seed = options.seed.unwrap_or_else(random_seed);
    let count = usize::from(options.outages.count.unwrap_or(OUTAGES_DEFAULT));
    let plan = plan::create(count, &options.faults, seed)?;
    if let Some(reason) = network::missing() {
        return Ok(skip(options, &reason));
    }
    if options.possible {
        return Ok(CheckResult::True);
    }
    leftovers::clean()?;
    let began = Instant::now();
    let mut findings = Vec::new();
    let mut figures = json!({});
    let selected = &options.outages.transports;
    for transport in
        Transport::value_variants().iter().filter(|one| selected.is_empty() || selected.contains(one))
    {
        let name = transport.name();
        say(&format!("seed {seed}: {count} outages at {} sites, with {name}", plan.len()));
        let folder = options.out.join(name);
        std::fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let recorder = Recorder::new(header(options, seed));
        let mut panics = Finding::unknown(0, "the logs were not read");
        let steps = steps::Steps { options, transport: *transport, plan: &plan, seed, recorder: &recorder };
        let ended = until_signal(Box::pin(steps.run(&folder, &mut panics))).await;
        let history = recorder.so_far();
        history.save(&folder.join("history.jsonl")).context("writing the history")?;

        let coverage = match &ended {
            Ok(true) => Finding::holds(count),
            Ok(false) => Finding::unknown(0, "the run was interrupted"),
            Err(error) => Finding::unknown(0, format!("{error:#}")),
        };
        let checked = last_write::ALL.map(|invariant| (invariant.name, (invariant.check)(&history)));
        for (check, finding) in checked.into_iter().chain([("no-panic", panics), ("coverage", coverage)]) {
            findings.push((format!("{name}: {check}"), finding));
        }
        figures[name] = count_events(&history);
        if matches!(ended, Ok(false)) {
            break;
        }
    }
    let verdict = findings.iter().map(|(_, finding)| finding.verdict).max().unwrap_or(CheckResult::Unknown);
    write_results(options, seed, &InvariantResults { verdict, findings }, &figures, began.elapsed())?;
    Ok(verdict)
}

fn header(options: &RunOptions, seed: u64) -> Header {
    Header {
        format: FORMAT,
        kind: "netns".to_owned(),
        seed,
        command: command(options, seed),
        expects: last_write::ALL.map(|invariant| invariant.name.to_owned()).into(),
        faults: BTreeSet::new(),
        load: 0,
    }
}

/// Returns the command that repeats the run.
fn command(options: &RunOptions, seed: u64) -> String {
    let OutageOptions { count, transports, programs } = &options.outages;
    let mut text = super::command(options, seed);
    if let Some(count) = count {
        text += &format!(" --outages {count}");
    }
    for transport in transports {
        text += &format!(" --transports {}", transport.name());
    }
    if let Some(folder) = programs {
        text += &format!(" --programs {}", folder.display());
    }
    text
}

fn count_events(history: &History) -> Value {
    let count = |is_counted: fn(&EventKind) -> bool| {
        history.events.iter().filter(|event| is_counted(&event.what)).count()
    };
    json!({
        "outages": count(|event| matches!(event, EventKind::FaultEnded { .. })),
        "confirmed": count(|event| matches!(event, EventKind::Store(StoreEvent::Confirmed { .. }))),
        "givenUp": count(|event| matches!(event, EventKind::Store(StoreEvent::GivenUp { .. }))),
    })
}

fn write_results(
    options: &RunOptions,
    seed: u64,
    results: &InvariantResults,
    figures: &Value,
    took: Duration,
) -> Result<()> {
    let repeat = command(options, seed);
    let report = options.out.join("report.md");
    let text = format!(
        "# Writes during outages\n\n`{repeat}`\n\n```text\n{results}\n```\n\n```json\n{figures:#}\n```\n"
    );
    std::fs::write(&report, text).with_context(|| format!("writing {}", report.display()))?;
    let not_true = results.findings.iter().filter(|(_, finding)| finding.verdict != CheckResult::True);
    let line = json!({
        "verdict": results.verdict,
        "profile": options.profile.name(),
        "seed": seed,
        "seconds": took.as_secs(),
        "notTrue": Vec::from_iter(not_true.map(|(name, _)| name)),
        "figures": figures,
        "repeat": repeat,
        "out": options.out,
    });
    say(&format!("{results}\nreport: {}\n{line}", report.display()));
    Ok(())
}
