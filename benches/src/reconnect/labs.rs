//! Runs the cycles on one cluster, or on several clusters in parallel. Each of these has its own process.

use std::{collections::BTreeMap, ops::Range, process::Command, time::Duration};

use anyhow::{Context, Result, bail};
use pangolin_chaos::{cluster::Backend, process::Process, testbed::network::missing};
use tokio::time::sleep;

use super::{
    SiteOptions,
    cycle::{Interruption, NODES, RecoveryTimes, run_cycle},
};
use crate::{print_line, traffic::lab::Lab};

/// Interval of the checks of the processes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Recovery times by the name of the interruption.
pub(super) type RecoveryTimesByName = BTreeMap<String, Vec<RecoveryTimes>>;

/// Runs these cycles on one cluster.
///
/// # Errors
/// This host lacks a requirement, or a site does not recover.
pub(super) async fn run_on_one(cycles: Range<usize>, site: &SiteOptions) -> Result<RecoveryTimesByName> {
    if let Some(missing) = missing() {
        bail!("can't run the cycles: {missing}");
    }
    let mut lab = Lab::start_with(NODES, &site.connector()?, Backend::Auto).await?;
    let mut times = RecoveryTimesByName::new();
    for cycle in cycles {
        let interruption = Interruption::of(cycle);
        let recovery = match run_cycle(&mut lab, interruption, cycle).await {
            Ok(recovery) => recovery,
            Err(error) => {
                let name = interruption.name();
                return Err(error.context(format!("cycle {cycle}, {name}\n{}", lab.log_tails())));
            }
        };
        print_line(&format!(
            "cycle {cycle:>4}: {:<22} served after {:>6.2} s, complete after {:>6.2} s",
            interruption.name(),
            recovery.served,
            recovery.complete
        ));
        times.entry(interruption.name()).or_default().push(recovery);
    }
    Ok(times)
}

/// Distributes the cycles over several clusters in parallel.
///
/// # Errors
/// A cluster fails.
pub(super) async fn run_on_several(
    cycles: usize,
    labs: usize,
    site: &SiteOptions,
) -> Result<RecoveryTimesByName> {
    let folder = tempfile::tempdir()?;
    let mut running = Vec::new();
    for (lab, range) in shares(cycles, labs).into_iter().enumerate() {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("reconnect-lab");
        command.args(["--from", &range.start.to_string(), "--to", &range.end.to_string()]);
        command.args(site.arguments());
        let log = folder.path().join(format!("lab{lab}.log"));
        let process = Process::spawn(&format!("lab {lab}"), command, &log)?;
        running.push(LabProcess { process, printed_lines: 0 });
    }
    loop {
        // Checked before the output is read, so that the last lines are printed.
        let ended = running.iter_mut().all(|lab| lab.process.exit_status().is_some());
        for lab in &mut running {
            lab.print_new_lines();
        }
        if ended {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut times = RecoveryTimesByName::new();
    for lab in &running {
        for (name, recoveries) in lab.results()? {
            times.entry(name).or_default().extend(recoveries);
        }
    }
    Ok(times)
}

/// Distributes the cycles evenly over the clusters.
fn shares(cycles: usize, labs: usize) -> Vec<Range<usize>> {
    (0..labs).map(|lab| cycles * lab / labs..cycles * (lab + 1) / labs).collect()
}

/// A process with a cluster.
struct LabProcess {
    process: Process,
    /// Number of lines of its output that were printed.
    printed_lines: usize,
}

impl LabProcess {
    fn output(&self) -> String {
        std::fs::read_to_string(self.process.log()).unwrap_or_default()
    }

    /// Prints the new lines of its output.
    fn print_new_lines(&mut self) {
        let output = self.output();
        for line in output.lines().skip(self.printed_lines) {
            if !line.starts_with('{') {
                print_line(&format!("{}: {line}", self.process.name()));
            }
            self.printed_lines += 1;
        }
    }

    /// Returns the results, which are in the last line.
    fn results(&self) -> Result<RecoveryTimesByName> {
        let output = self.output();
        let last = output.lines().last().filter(|line| line.starts_with('{'));
        let last = last.with_context(|| format!("{} ended without results", self.process.name()))?;
        Ok(serde_json::from_str(last)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cycle_is_run_once() {
        assert_eq!(shares(1000, 4), [0..250, 250..500, 500..750, 750..1000]);
        assert_eq!(shares(10, 3), [0..3, 3..6, 6..10]);
        assert_eq!(shares(2, 1).first(), Some(&(0..2)));
    }
}
