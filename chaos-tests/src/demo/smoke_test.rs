//! Checks the demo with curl and dig, or with built-in clients if a program is not installed.

use std::{process::Command, time::Duration};

use anyhow::{Context, Result, ensure};

use super::{output::say, setup::DemoCluster};
use crate::{
    cluster::{COMMAND_TIMEOUT, Node},
    dns::{self, Kind},
    process,
};

/// Requests the page and its address from every node.
pub(super) async fn check_nodes(demo: &DemoCluster) -> Result<()> {
    let with_curl = exists("curl");
    let with_dig = exists("dig");
    for (program, there) in [("curl", with_curl), ("dig", with_dig)] {
        if !there {
            say(&format!("note: {program} is not installed; using a built-in client instead"));
        }
    }
    for node in &demo.cluster.nodes {
        let page = if with_curl { curl(demo, node)? } else { built_in(demo, node).await? };
        ensure!(page.contains("hello from"), "{} returned {page:?}", node.name);
        let addresses = if with_dig { dig(demo, node)? } else { built_in_dns(demo, node).await? };
        for other in &demo.cluster.nodes {
            let address = other.address.to_string();
            ensure!(
                addresses.contains(&address),
                "the DNS of {} does not return {address}: {addresses:?}",
                node.name
            );
        }
        say(&format!("{}: page and DNS are correct", node.name));
    }
    Ok(())
}

fn exists(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|path| path.join(program).is_file())
}

fn curl(demo: &DemoCluster, node: &Node) -> Result<String> {
    let host = &demo.site.host;
    let port = node.ports.https;
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--fail", "--max-time", "5", "--noproxy", "*", "--cacert"]);
    command.arg(demo.cluster.ca_file());
    command.args(["--resolve", &format!("{host}:{port}:{}", node.address)]);
    command.arg(format!("https://{host}:{port}/"));
    Ok(process::run(command, "", COMMAND_TIMEOUT)?.ok("curl")?.stdout)
}

fn dig(demo: &DemoCluster, node: &Node) -> Result<Vec<String>> {
    let mut command = Command::new("dig");
    command.args([&format!("@{}", node.address), "-p", &node.ports.dns.to_string()]);
    command.args([&demo.site.host, "A", "+short", "+norecurse", "+time=2", "+tries=2"]);
    let output = process::run(command, "", COMMAND_TIMEOUT)?.ok("dig")?;
    Ok(output.stdout.lines().map(|line| line.trim().to_owned()).collect())
}

async fn built_in(demo: &DemoCluster, node: &Node) -> Result<String> {
    let limit = Duration::from_secs(5);
    let response = demo.https.get(node.https(), &demo.site.host, "/", limit).await;
    Ok(response.with_context(|| format!("asking {}", node.name))?.text())
}

async fn built_in_dns(demo: &DemoCluster, node: &Node) -> Result<Vec<String>> {
    let answer = dns::ask(node.dns(), &demo.site.host, Kind::A).await?;
    Ok(answer.addresses.iter().map(ToString::to_string).collect())
}
