//! Compares writes, linearizable reads and memory of three nodes with three etcd processes.
//!
//! Both systems run for the whole time. Rounds alternate between them, so that other load on the machine affects both.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use serde_json::json;

use crate::{
    check::Check,
    etcd::{self, Etcd},
    load::{self, Operation},
    pangolin::{ClientTransport, Pangolin},
    print_line,
    processes::{cpu_seconds, resident_mb},
    sample::{Figures, Sample, round},
};

/// Writes per second, compared with etcd.
const WRITES_AT_LEAST: f64 = 0.9;
/// Linearizable reads per second, compared with etcd.
const READS_AT_LEAST: f64 = 2.0;
/// Runs of the single writer per round. Its longest stall depends on the slowest write to a disk, which is partly random: with
/// the same programs, the median of 9 runs was 8.7 ms in one comparison and 12.4 ms in the next.
const SINGLE_WRITER_RUNS: usize = 4;

/// Options of `raft`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Duration of each run in seconds
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of rounds, each with four runs of a single writer and one of each other kind
    #[arg(long, default_value_t = 9)]
    rounds: u32,
    /// Numbers of clients in the write runs
    #[arg(long, value_delimiter = ',', default_value = "1,16,256")]
    writers: Vec<usize>,
    /// Numbers of clients in the read runs
    #[arg(long, value_delimiter = ',', default_value = "1,16,256")]
    readers: Vec<usize>,
    /// Size of a value in bytes
    #[arg(long, default_value_t = 256)]
    value: usize,
    /// Number of keys
    #[arg(long, default_value_t = 1000)]
    keys: usize,
    /// How clients connect to this product
    #[arg(long = "road", value_enum, default_value_t = ClientTransport::Socket)]
    transport: ClientTransport,
    /// Use leader leases also in a virtual machine, where they are off by default
    #[arg(long)]
    leases: bool,
    /// Path of etcd
    #[arg(long, default_value = "/usr/bin/etcd")]
    etcd: PathBuf,
    /// Measure only these systems, for example for profiling
    #[arg(long, value_enum, value_delimiter = ',', default_value = "etcd,api")]
    systems: Vec<System>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
enum System {
    Etcd,
    /// This product, through its REST API
    Api,
}

impl System {
    fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Api => "API",
        }
    }
}

/// Position of the [`Kind`], and the system.
type Run = (usize, System);

/// A kind of run: an operation, and the number of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Kind {
    operation: Operation,
    clients: usize,
}

impl Kind {
    fn name(self) -> String {
        let operation = match self.operation {
            Operation::Write => "write",
            Operation::Read => "read",
        };
        format!("{operation} {}", self.clients)
    }

    fn runs_per_round(self) -> usize {
        if self == (Self { operation: Operation::Write, clients: 1 }) { SINGLE_WRITER_RUNS } else { 1 }
    }
}

#[derive(Default)]
struct Systems {
    etcd: Option<Etcd>,
    nodes: Option<Pangolin>,
    // Fields are dropped in order, so processes end before their files are deleted.
    dir: Option<tempfile::TempDir>,
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// A process does not start, or operations fail.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let etcd_version = match options.systems.contains(&System::Etcd) {
        true => Some(etcd::version(&options.etcd)?),
        false => None,
    };
    let kinds: Vec<Kind> = [(Operation::Write, &options.writers), (Operation::Read, &options.readers)]
        .into_iter()
        .flat_map(|(operation, counts)| counts.iter().map(move |&clients| Kind { operation, clients }))
        .collect();
    let mut systems = Systems::start(options).await?;
    let mut samples: BTreeMap<Run, Sample> = BTreeMap::new();
    for round in 0..options.rounds as usize {
        let runs = kinds.iter().enumerate().flat_map(|run| std::iter::repeat_n(run, run.1.runs_per_round()));
        for (turn, (number, kind)) in runs.enumerate() {
            let mut order = options.systems.clone();
            // The order changes, so that no system always runs after the same other one.
            order.rotate_left((round + turn) % options.systems.len());
            for system in order {
                let sample = systems.measure(system, *kind, options).await?;
                samples.entry((number, system)).or_default().add(&sample);
            }
        }
    }
    let memory = systems.memory(&options.systems)?;
    let figures: BTreeMap<Run, Figures> =
        samples.into_iter().map(|(key, sample)| (key, sample.figures())).collect();
    report(&kinds, &figures, &memory);
    let checks = check_limits(&kinds, &figures, &memory);
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = !checks.is_empty() && checks.iter().all(|check| check.ok);
    let rows: Vec<_> = figures
        .iter()
        .map(|(run, figures)| {
            json!({ "run": kinds[run.0].name(), "system": run.1.name(), "figures": figures })
        })
        .collect();
    print_line(&json!({
        "bench": "raft", "etcd": etcd_version, "road": format!("{:?}", options.transport).to_lowercase(),
        "value_bytes": options.value, "keys": options.keys, "seconds": options.seconds, "rounds": options.rounds,
        "leases": if options.leases { "on" } else { "default" }, "runs": rows,
        "rss_mb_max": memory.iter().map(|(system, mb)| (system.name(), mb)).collect::<BTreeMap<_, _>>(),
        "checks": checks, "ok": ok,
    }).to_string());
    Ok(ok)
}

impl Systems {
    async fn start(options: &Options) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pangolin-bench-").tempdir()?;
        let mut systems = Self::default();
        // Creates all keys before the first round.
        for system in &options.systems {
            match system {
                System::Etcd => {
                    let etcd = Etcd::start(&options.etcd, dir.path()).await?;
                    for mut client in etcd.clients(options.keys, options.keys, options.value).await? {
                        load::Client::write(&mut client, 0).await?;
                    }
                    systems.etcd = Some(etcd);
                }
                System::Api => systems.nodes = Some(Pangolin::start(options.keys, options.leases).await?),
            }
        }
        systems.dir = Some(dir);
        Ok(systems)
    }

    fn pids(&mut self, system: System) -> Vec<u32> {
        let pids = match system {
            System::Etcd => self.etcd.as_ref().map(Etcd::pids),
            System::Api => self.nodes.as_mut().map(Pangolin::pids),
        };
        pids.unwrap_or_default()
    }

    async fn measure(&mut self, system: System, kind: Kind, options: &Options) -> Result<Sample> {
        let pids = self.pids(system);
        let before = cpu_seconds(&pids)?;
        let mut sample = match system {
            System::Etcd => {
                let etcd = self.etcd.as_ref().context("etcd is not started")?;
                work(etcd.clients(kind.clients, options.keys, options.value).await?, kind, options).await?
            }
            System::Api => {
                let nodes = self.nodes.as_ref().context("the nodes are not started")?;
                work(nodes.clients(options.transport, kind.clients, options.value).await?, kind, options)
                    .await?
            }
        };
        sample.cpu = cpu_seconds(&pids)? - before;
        Ok(sample)
    }

    /// Returns the memory of the largest process of each system, in MB.
    fn memory(&mut self, systems: &[System]) -> Result<BTreeMap<System, f64>> {
        let mut memory = BTreeMap::new();
        for &system in systems {
            for pid in self.pids(system) {
                let largest: &mut f64 = memory.entry(system).or_default();
                *largest = largest.max(resident_mb(pid)?);
            }
        }
        Ok(memory)
    }
}

async fn work<C: load::Client + 'static>(clients: Vec<C>, kind: Kind, options: &Options) -> Result<Sample> {
    load::run(clients, kind.operation, Duration::from_secs_f64(options.seconds)).await
}

fn report(kinds: &[Kind], figures: &BTreeMap<Run, Figures>, memory: &BTreeMap<System, f64>) {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN);
    table.set_header([
        "run",
        "system",
        "per second",
        "p50 ms",
        "p99 ms",
        "longest stall ms",
        "CPU us",
        "failed",
    ]);
    for (run, f) in figures {
        table.add_row([
            kinds[run.0].name(),
            run.1.name().to_owned(),
            format!("{:.0}", f.per_second),
            format!("{:.2}", f.p50_ms),
            format!("{:.2}", f.p99_ms),
            format!("{:.1}", f.stall_ms),
            format!("{:.0}", f.cpu_us),
            f.failed.to_string(),
        ]);
    }
    print_line(&table.to_string());
    for (system, mb) in memory {
        print_line(&format!("memory of the largest process, {}: {mb} MB", system.name()));
    }
}

fn check_limits(
    kinds: &[Kind],
    figures: &BTreeMap<Run, Figures>,
    memory: &BTreeMap<System, f64>,
) -> Vec<Check> {
    let mut checks = Vec::new();
    for (number, kind) in kinds.iter().enumerate() {
        let of = |system| figures.get(&(number, system));
        if let (Some(ours), Some(theirs)) = (of(System::Api), of(System::Etcd)) {
            let minimum = match kind.operation {
                Operation::Write => WRITES_AT_LEAST,
                Operation::Read => READS_AT_LEAST,
            };
            let ratio = round(ours.per_second / theirs.per_second);
            checks.push(Check::at_least(format!("{}: rate compared with etcd", kind.name()), ratio, minimum));
        }
    }
    if let (Some(ours), Some(theirs)) = (memory.get(&System::Api), memory.get(&System::Etcd)) {
        checks.push(Check::at_most("memory of a node, MB", *ours, *theirs));
    }
    checks
}
