//! Measures how long `pangolinctl apply` needs for a large file, on three nodes.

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
/// Time after which the command counts as failed.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Options of `apply`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of resources in the file, each with a target and a rule
    #[arg(long, default_value_t = 1000)]
    resources: u32,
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

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// The cluster does not start, or the command fails.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let cluster = pangolin::start(pangolin::prepare(pangolin::options(3)?)?).await?;
    let node = cluster.any_node()?;
    let file = cluster.dir().join("manifest.yaml");
    let _: Org = node.client().put("/org", &CreateOrg { org_id: "bench".parse()?, name: None }).await?;
    let limit = SECONDS_MAX * f64::from(options.resources.max(1000)) / 1000.0;
    let mut checks = Vec::new();
    for (step, port) in [("create all", 80), ("change nothing", 80), ("replace all targets", 81)] {
        std::fs::write(&file, manifest("bench", "all", options.resources, port)?)?;
        let mut command = Command::new(&cluster.programs.pangolinctl);
        command.arg("--socket").arg(node.socket()).args(["apply", "--delete-many", "-f"]).arg(&file);
        let started = Instant::now();
        process::run(command, "", TIMEOUT)?.ok("pangolinctl apply")?;
        checks.push(Check::at_most(format!("{step}, s"), started.elapsed().as_secs_f64(), limit));
    }
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(
        &json!({ "bench": "apply", "resources": options.resources, "checks": checks, "ok": ok }).to_string(),
    );
    Ok(ok)
}
