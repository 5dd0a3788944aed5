//! Measures the time from a command until three nodes and the connector serve its change.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, START_TIMEOUT},
    process,
    site::{ORG, Site},
};
use pangolin_wire::{Resource, UNTIL_SERVED_MAX};
use serde_json::{Value, json};

use crate::{apply, check::Check, pangolin, print_line, sample::median};

/// Limit of the median, in milliseconds.
const MEDIAN_MAX: f64 = 20.0;
/// Pause between two commands. In a series without pauses, nodes apply several changes together.
const PAUSE: Duration = Duration::from_millis(200);
/// Resources in each manifest, which has a limit for its objects.
const MANIFEST_RESOURCES: u16 = 5000;
/// Time for the nodes to finish their work on the manifests.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Options of `served`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Number of other resources in the cluster
    #[arg(long, default_value_t = 0)]
    resources: u32,
    /// Number of commands of each kind
    #[arg(long, default_value_t = 30)]
    count: usize,
}

/// Returns the median time of a command in milliseconds. It runs on each node in turn, with `N` replaced by a new number.
/// A tab in `line` stands for a space inside an argument.
async fn measure(cluster: &Cluster, line: &str, numbers: std::ops::Range<usize>) -> Result<f64> {
    let mut times = Vec::new();
    for number in numbers {
        let mut command = cluster.pangolinctl(number % cluster.nodes.len());
        let line = line.replace('N', &number.to_string());
        command.args(["--org", ORG]).args(line.split(' ').map(|word| word.replace('\t', " ")));
        tokio::time::sleep(PAUSE).await;
        let started = Instant::now();
        let output = command.output()?;
        times.push(started.elapsed().as_secs_f64() * 1000.0);
        let messages = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() && !messages.contains("not confirmed"), "{line}: {messages}");
    }
    median(times).context("--count must be at least 1")
}

/// Like [`measure`] for a new rule, without the start of `pangolinctl` and its requests that find the resource.
async fn measure_requests(cluster: &Cluster, host: &str, count: usize) -> Result<f64> {
    let label = host.split('.').next().unwrap_or_default();
    let resource: Resource =
        cluster.any_node()?.client().get(&format!("/org/{ORG}/resource/{label}")).await?;
    let path = format!("/resource/{}/settings", resource.resource_id);
    let mut times = Vec::new();
    for (number, node) in cluster.nodes.iter().cycle().take(count).enumerate() {
        let client = node.client().until_served(Some(UNTIL_SERVED_MAX));
        let change = json!({ "access": { "rules": [format!("1 deny path /request/{number}")] } });
        tokio::time::sleep(PAUSE).await;
        let started = Instant::now();
        let _: Value = client.post(&path, &change).await?;
        times.push(started.elapsed().as_secs_f64() * 1000.0);
    }
    median(times).context("--count must be at least 1")
}

/// Measures, prints the results, and returns whether they are within the limit.
///
/// # Errors
/// The cluster does not start, or a command fails.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let cluster = pangolin::start(pangolin::prepare(pangolin::options(3)?)?).await?;
    Site::create_org(&cluster).await?;
    let mut site = Site::publish(&cluster, "office", "wiki", None).await?;
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await?;
    for first in (0..options.resources).step_by(MANIFEST_RESOURCES.into()) {
        let file = cluster.dir().join("manifest.yaml");
        let count = (options.resources - first).min(MANIFEST_RESOURCES.into());
        std::fs::write(&file, apply::manifest(ORG, &format!("part{first}"), count, 80)?)?;
        let mut command = cluster.pangolinctl(0);
        command.args(["apply", "--until-served", "-f"]).arg(&file);
        process::run(command, "", COMMAND_TIMEOUT)?.ok("pangolinctl apply")?;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let host = &site.host;
    let commands = [
        ("a rule", format!("access set {host} --rule 1\tdeny\tpath\t/N")),
        ("a target", format!("target create --resource {host} --site office --ip 127.0.0.1 --port N")),
    ];
    let count = options.count;
    let mut checks = Vec::new();
    for (change, line) in commands {
        let stored = measure(&cluster, &line, 1..count + 1).await?;
        let served = measure(&cluster, &format!("{line} --until-served"), count + 1..2 * count + 1).await?;
        print_line(&format!("{change}: {stored:.1} ms without --until-served, ratio {:.2}", served / stored));
        checks.push(Check::at_most(format!("{change} until it is served, median, ms"), served, MEDIAN_MAX));
    }
    let request = measure_requests(&cluster, host, count).await?;
    checks.push(Check::at_most(
        "a request of the API until it is served, median, ms".to_owned(),
        request,
        MEDIAN_MAX,
    ));
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(
        &json!({ "bench": "served", "resources": options.resources, "checks": checks, "ok": ok }).to_string(),
    );
    Ok(ok)
}
