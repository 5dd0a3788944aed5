//! The profiles `data` and `data-smoke`: failovers of real Postgres and Valkey servers under faults.

mod bed;
mod checks;
mod faults;
mod host;
mod load;
mod report;
mod rounds;
mod supervisor;

use std::{path::Path, time::Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum as _;
use serde_json::json;

use self::{
    bed::{DataBed, NODES},
    faults::Fault,
    host::Installation,
    report::Report,
    rounds::Rounds,
};
use super::{Profile, RunOptions, command, copy_logs, random_seed, say, skip, until_signal};
use crate::{
    history::{FORMAT, Header},
    leftovers,
    testbed::{
        bed::{BedOptions, TestBed},
        network,
        recorder::Recorder,
    },
    verdict::CheckResult,
};

/// Number of failovers of the profile `data`.
const FAILOVERS: usize = 200;

/// Runs the test and returns its result.
pub(super) async fn run(options: &RunOptions) -> Result<CheckResult> {
    if options.list {
        for value in Fault::value_variants().iter().filter_map(Fault::to_possible_value) {
            say(&format!("{:<28}{}", value.get_name(), value.get_help().cloned().unwrap_or_default()));
        }
        return Ok(CheckResult::True);
    }
    let (faults, failovers) = plan(options)?;
    let installation = match network::missing().map_or_else(Installation::find, |text| Err(anyhow!(text))) {
        Ok(_) if options.possible => return Ok(CheckResult::True),
        Ok(installation) => installation,
        Err(error) => return Ok(skip(options, &format!("{error:#}"))),
    };
    // Another run can be removing the same directories.
    if let Err(error) = leftovers::clean() {
        say(&format!("{error:#}"));
    }
    std::fs::create_dir_all(&options.out).with_context(|| format!("creating {}", options.out.display()))?;
    let seed = options.seed.unwrap_or_else(random_seed);
    let began = Instant::now();
    let mut report = Report::default();
    let mut data = None;
    let test = async {
        let data = data.insert(create(options, seed, installation).await?);
        say(&format!("seed {seed}: adopting the databases; logs are in {}", data.logs.display()));
        let tested = async {
            data.adopt().await?;
            let mut rounds = Rounds::start(data, &mut report).await?;
            say(&format!("adopted after {:.1?}", began.elapsed()));
            rounds.run(&faults, failovers, seed).await
        };
        if let Err(error) = tested.await {
            let text = format!("{error:#}\nthe logs are in {}", options.out.join("logs").display());
            report.add(CheckResult::False, &text);
        }
        Ok(())
    };
    match until_signal(Box::pin(test)).await {
        Ok(true) => {}
        Ok(false) => report.add(CheckResult::Unknown, "the run was interrupted"),
        Err(error) => report.add(CheckResult::Unknown, &format!("the run could not start: {error:#}")),
    }
    if let Some(data) = data {
        save_logs(&data, &options.out, &mut report)?;
    }
    for fault in faults {
        let has_happened = report.rounds.iter().any(|round| round.fault == fault && !round.is_missed);
        if !has_happened && report.verdict() == CheckResult::True {
            report.add(CheckResult::Unknown, &format!("{} has never had an effect", fault.name()));
        }
    }
    let text = report.text();
    let mut line = report.json();
    let repeat = command(options, seed);
    std::fs::write(options.out.join("report.md"), format!("# Database failovers\n\n`{repeat}`\n\n{text}"))?;
    line["profile"] = json!(options.profile.name());
    line["seed"] = json!(seed);
    line["seconds"] = json!(began.elapsed().as_secs());
    line["repeat"] = json!(repeat);
    line["out"] = json!(options.out);
    say(&format!("{text}{line}"));
    Ok(report.verdict())
}

/// Returns the faults, and the minimum number of failovers.
fn plan(options: &RunOptions) -> Result<(Vec<Fault>, usize)> {
    ensure!(
        options.nodes.is_none() && options.minutes.is_none() && options.quiet.is_none(),
        "--nodes, --minutes and --quiet don't apply to this profile: use --witness and --failovers"
    );
    let parse = |name: &String| {
        Fault::from_str(name, false).map_err(|_| {
            anyhow!(
                "unknown fault {name:?}: to list all faults, run `pangolin-chaos run --profile data --list`"
            )
        })
    };
    let (faults, failovers) = match options.profile {
        _ if !options.faults.is_empty() => (options.faults.iter().map(parse).collect::<Result<_>>()?, 0),
        Profile::Data => (Fault::value_variants().to_vec(), FAILOVERS),
        _ => (vec![Fault::Switchover, Fault::KillServer, Fault::KillHost], 0),
    };
    ensure!(
        options.failovers.is_none() || faults.iter().any(|fault| fault.causes_failover()),
        "none of these faults causes a failover: remove --failovers"
    );
    Ok((faults, options.failovers.map_or(failovers, usize::from)))
}

async fn create(options: &RunOptions, seed: u64, installation: Installation) -> Result<DataBed> {
    let witnesses = usize::from(options.witness);
    let bed_options = BedOptions {
        nodes: NODES - witnesses,
        spares: witnesses,
        small_disks: true,
        keys: 0,
        log: options.log.clone(),
        services: [].into(),
    };
    let recorder = Recorder::new(Header {
        format: FORMAT,
        kind: "netns".to_owned(),
        seed,
        command: command(options, seed),
        expects: [].into(),
        faults: [].into(),
        load: 0,
    });
    DataBed::create(TestBed::build(&bed_options, recorder).await?, installation)
}

/// Copies all logs to the directory of the report, and reports panics.
fn save_logs(data: &DataBed, out: &Path, report: &mut Report) -> Result<()> {
    copy_logs(&data.bed, out)?;
    let mut logs: Vec<_> = data.bed.cluster.nodes.iter().map(|node| node.log()).collect();
    for entry in std::fs::read_dir(&data.logs)? {
        let entry = entry?;
        std::fs::copy(entry.path(), out.join("logs").join(entry.file_name()))?;
        logs.push(entry.path());
    }
    for log in logs {
        let bytes = std::fs::read(&log).unwrap_or_default();
        if let Some(line) = String::from_utf8_lossy(&bytes).lines().find(|line| line.contains("panicked at"))
        {
            report.add(CheckResult::False, &format!("{}: {line}", log.display()));
        }
    }
    Ok(())
}
