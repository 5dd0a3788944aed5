//! Measures the memory of a witness while clients write to the two other nodes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, START_TIMEOUT},
    site::{ORG, Site},
};
use pangolin_core::model::record::NodeRole;
use pangolin_wire::{CreateOrg, Org};
use serde_json::{Map, Value, json};

use crate::{check::Check, pangolin, print_line, processes};

/// Limit for the memory, so that a witness can run on a small host.
const RESIDENT_MB_MAX: f64 = 64.0;
/// Position of the witness among the nodes.
const WITNESS: usize = 2;
/// Number of resources in one manifest, so that each request needs only a few seconds.
const MANIFEST_RESOURCES: usize = 2500;
/// Time limit for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between writes.
const PAUSE: Duration = Duration::from_millis(20);

/// Options of `witness`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Duration of the writes in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of resources in the cluster, each with one target
    #[arg(long, default_value_t = 0)]
    resources: usize,
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// The cluster does not start, or a write fails.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let mut cluster = pangolin::prepare(pangolin::options(3)?)?;
    cluster.init().await?;
    create_resources(&cluster, options.resources).await?;
    cluster.join(1).await?;
    cluster.join_as(WITNESS, NodeRole::Witness).await?;
    cluster.wait_until_healthy(START_TIMEOUT).await?;
    let witness = cluster.nodes[WITNESS].process().context("the witness does not run")?.pid();
    let mut written = 0u64;
    let mut memory_mb = 0.0_f64;
    let end = Instant::now() + Duration::from_secs(options.seconds);
    while Instant::now() < end {
        let org = CreateOrg { org_id: format!("o{written}").parse()?, name: None };
        let _: Org = cluster.nodes[0].client().with_deadline(WRITE_TIMEOUT).put("/org", &org).await?;
        written += 1;
        memory_mb = memory_mb.max(processes::resident_mb(witness)?);
        tokio::time::sleep(PAUSE).await;
    }
    let check = Check::at_most("memory of a witness, MB", memory_mb, RESIDENT_MB_MAX);
    print_line(&check.line());
    print_line(
        &json!({
            "bench": "witness", "rss_mb": memory_mb, "rss_mb_max": RESIDENT_MB_MAX, "writes": written,
            "seconds": options.seconds, "resources": options.resources, "ok": check.ok,
        })
        .to_string(),
    );
    Ok(check.ok)
}

/// Creates resources with one target each. Each manifest has its own site.
async fn create_resources(cluster: &Cluster, count: usize) -> Result<()> {
    Site::create_org(cluster).await?;
    let client = cluster.nodes[0].client().with_deadline(COMMAND_TIMEOUT);
    let limits = json!({ "objects": 10_000 + 2 * count });
    let _: Value = client.post(&format!("/org/{ORG}/limits"), &limits).await?;
    for first in (0..count).step_by(MANIFEST_RESOURCES) {
        let name = format!("part-{first}");
        let resource = |number: usize| {
            let host = format!("r{number}.{}", cluster.options.zone);
            let url = format!("http://10.{}.{}.{}:8080", number >> 16, (number >> 8) & 255, number & 255);
            let targets = json!([{ "site": name, "url": url }]);
            (format!("r{number}"), json!({ "host": host, "access": "public", "targets": targets }))
        };
        let resources: Map<String, Value> =
            (first..count.min(first + MANIFEST_RESOURCES)).map(resource).collect();
        let manifest = json!({
            "version": 1, "manifest": name, "org": ORG, "sites": { name.as_str(): {} }, "resources": resources,
        });
        let _: Value = client.put(&format!("/org/{ORG}/manifest/{name}"), &manifest).await?;
    }
    Ok(())
}
