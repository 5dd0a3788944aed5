//! The options of `pangolin-chaos run`.

use std::{path::PathBuf, time::Duration};

use super::{
    outages::OutageOptions,
    outside::OutsideOptions,
    profile::{Profile, ProfileSettings},
};

/// Options of a run.
#[derive(Clone, Debug, clap::Args)]
pub struct RunOptions {
    /// Size of the run: duration, nodes and simultaneous faults
    #[arg(long, value_enum, default_value_t = Profile::Smoke)]
    pub profile: Profile,
    /// Seed of the faults and the load [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Directory for the history, report.md and the logs of the nodes
    #[arg(long, value_name = "DIR", default_value = "chaos-report")]
    pub out: PathBuf,
    /// Number of nodes: 3 or 5 [default: that of the profile]
    #[arg(long, value_parser = clap::value_parser!(u8).range(3..=7))]
    pub nodes: Option<u8>,
    /// Run only these faults, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub faults: Vec<String>,
    /// Duration of the faults in minutes [default: that of the profile]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub minutes: Option<u64>,
    /// Seconds without faults: under load before the first fault, or idle in the profile outside [default: that of the profile]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub quiet: Option<u64>,
    /// Number of failovers in the profile data, after every fault has happened once [default: 200]
    #[arg(long, value_name = "COUNT")]
    pub failovers: Option<u16>,
    /// Use two database hosts and a witness in the profile data [default: three database hosts]
    #[arg(long)]
    pub witness: bool,
    /// Wait 10 minutes longer in the profile alerts, for the end of the flapping problems
    #[arg(long)]
    pub flapping_end: bool,
    #[command(flatten)]
    pub outside: OutsideOptions,
    #[command(flatten)]
    pub outages: OutageOptions,
    /// Log filter of the nodes, as for tracing [default: messages for operators]
    #[arg(long)]
    pub log: Option<String>,
    /// List the faults and exit
    #[arg(long)]
    pub list: bool,
    /// Check whether this host supports a run, and exit with 0 or 2
    #[arg(long)]
    pub possible: bool,
}

impl RunOptions {
    pub(super) fn settings(&self) -> ProfileSettings {
        let mut settings = self.profile.settings();
        settings.quiet = self.quiet.map_or(settings.quiet, Duration::from_secs);
        match self.minutes {
            Some(minutes) => settings.with_duration(Duration::from_secs(minutes * 60)),
            None => settings,
        }
    }
}
