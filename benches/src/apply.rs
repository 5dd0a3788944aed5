//! Measures how long `pangolinctl apply` needs for a large file, on three nodes, without and with pending changes.

use std::{
    fmt::Write as _,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::Result;
use pangolin_chaos::process;
use pangolin_wire::{CreateOrg, Org};
use serde_json::json;

use crate::{check::Check, pangolin, print_line};

/// Limit for 1,000 resources.
const SECONDS_MAX: f64 = 2.0;
/// Number of pending changes in the last steps. The cluster accepts no more.
const PENDING: u32 = 100;
/// Limit for the time with these pending changes, as a multiple of the time without any.
const PENDING_RATIO_MAX: f64 = 2.0;
/// Number of runs of which the median is compared.
const ROUNDS: usize = 5;
/// Time after which the command counts as failed.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Options of `apply`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of resources in the file, each with a target and a rule
    #[arg(long, default_value_t = 1000)]
    resources: u32,
    /// Number of resources in the file for the steps with pending changes. The default fills a manifest
    #[arg(long, default_value_t = 9999)]
    resources_with_pending: u32,
}

/// Returns the limit for a file with this number of resources, in seconds.
fn seconds_max(resources: u32) -> f64 {
    SECONDS_MAX * f64::from(resources.max(1000)) / 1000.0
}

/// Returns a manifest with this number of resources below `all.test`, whose targets have this port.
pub(crate) fn manifest(org: &str, name: &str, resources: u32, port: u16) -> Result<String> {
    let mut text = format!(
        "version: 1\nmanifest: {name}\norg: {org}\ndomains: {{{name}.test: {{}}}}\nsites: {{{name}: {{}}}}\nresources:\n"
    );
    for number in 0..resources {
        writeln!(
            text,
            "  {name}-{number}:\n    host: r{number}.{name}.test\n    access: public\n    rules: [\"deny path /admin/*\"]\n    \
             targets: [{{site: {name}, url: \"http://10.0.0.5:{port}\"}}]"
        )?;
    }
    Ok(text)
}

/// The median times of applying a manifest again, in seconds.
struct Repetitions {
    unchanged: f64,
    /// With another name for its first resource.
    changed: f64,
}

impl Repetitions {
    fn measure(text: &str, apply: &dyn Fn(&str) -> Result<f64>) -> Result<Self> {
        let mut unchanged = Vec::new();
        let mut changed = Vec::new();
        for round in 0..ROUNDS {
            let text = text.replacen("    host:", &format!("    name: Round {round}\n    host:"), 1);
            changed.push(apply(&text)?);
            unchanged.push(apply(&text)?);
        }
        let [unchanged, changed] = [unchanged, changed].map(|mut seconds| {
            seconds.sort_by(f64::total_cmp);
            seconds[ROUNDS / 2]
        });
        Ok(Self { unchanged, changed })
    }
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// The cluster does not start, or the command fails.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let cluster = pangolin::start(pangolin::prepare(pangolin::options(3)?)?).await?;
    let node = cluster.any_node()?;
    let file = cluster.dir().join("manifest.yaml");
    let _: Org = node.client().put("/org", &CreateOrg { org_id: "bench".parse()?, name: None }).await?;
    let pangolinctl = || {
        let mut command = Command::new(&cluster.programs.pangolinctl);
        command.arg("--socket").arg(node.socket());
        command
    };
    let apply = |text: &str| -> Result<f64> {
        std::fs::write(&file, text)?;
        let mut command = pangolinctl();
        command.args(["apply", "--delete-many", "-f"]).arg(&file);
        let started = Instant::now();
        process::run(command, "", TIMEOUT)?.ok("pangolinctl apply")?;
        Ok(started.elapsed().as_secs_f64())
    };
    let mut checks = Vec::new();
    for (step, port) in [("create all", 80), ("change nothing", 80), ("replace all targets", 81)] {
        let seconds = apply(&manifest("bench", "all", options.resources, port)?)?;
        checks.push(Check::at_most(format!("{step}, s"), seconds, seconds_max(options.resources)));
    }

    let resources = options.resources_with_pending;
    let text = manifest("bench", "all", resources, 81)?;
    apply(&text)?;
    let without = Repetitions::measure(&text, &apply)?;
    let pending = PENDING.min(resources);
    for number in 0..pending {
        let mut command = pangolinctl();
        command.args(["resource", "update", &format!("bench/all-{number}")]);
        command.args(["--enabled", "false", "--revert-after", "1h"]);
        process::run(command, "", TIMEOUT)?.ok("pangolinctl resource update")?;
    }
    let with = Repetitions::measure(&text, &apply)?;
    for (step, with, without) in
        [("change none", with.unchanged, without.unchanged), ("change one", with.changed, without.changed)]
    {
        let what = format!("{step} of {resources} with {pending} pending changes");
        checks.push(Check::at_most(format!("{what}, s"), with, seconds_max(resources)));
        checks.push(Check::at_most(format!("{what}, compared with none"), with / without, PENDING_RATIO_MAX));
    }
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(
        &json!({ "bench": "apply", "resources": options.resources, "checks": checks, "ok": ok }).to_string(),
    );
    Ok(ok)
}
