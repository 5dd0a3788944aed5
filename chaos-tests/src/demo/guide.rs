//! Output of the running demo: the link to the dashboard, the table of nodes, and commands to try.

use std::process::Command;

use anyhow::Result;
use pangolin_core::model::ServiceKind;

use super::{output::say, setup::DemoCluster};
use crate::{cluster::Cluster, process};

/// Prints the output of `pangolinctl status`.
pub(super) fn table(cluster: &Cluster) -> Result<()> {
    let mut command = Command::new(&cluster.programs.pangolinctl);
    command.arg("--socket").arg(cluster.any_node()?.socket()).arg("status");
    let output = process::run(command, "", crate::cluster::COMMAND_TIMEOUT)?.ok("pangolinctl status")?;
    say(output.stdout.trim_end());
    Ok(())
}

pub(super) fn print(demo: &DemoCluster) -> Result<()> {
    let DemoCluster { cluster, site, servers, .. } = demo;
    if let Some(dashboard) = &demo.dashboard {
        say("");
        say("Open the dashboard in a browser on this machine. The link signs you in as an administrator:");
        say(&format!("  {}", dashboard.link));
    }
    say("");
    table(cluster)?;
    let host = &site.host;
    let ca = cluster.ca_file();
    say("");
    say("Request the page from each node:");
    for node in &cluster.nodes {
        let ip = node.address;
        let port = node.ports.https;
        say(&format!("  curl --cacert {} --resolve {host}:{port}:{ip} https://{host}:{port}/", ca.display()));
    }
    say("Query the DNS of each node:");
    for node in &cluster.nodes {
        say(&format!("  dig @{} -p {} {host} +short", node.address, node.ports.dns));
    }
    say("Show the status of the cluster from any node:");
    for node in &cluster.nodes {
        let program = cluster.programs.pangolinctl.display();
        say(&format!("  {program} --socket {} status", node.socket().display()));
    }
    if let Some(postgres) = servers.iter().find(|server| server.kind == ServiceKind::Postgres) {
        say("Query the resources in Postgres:");
        say(&format!("  {}", postgres.psql("SELECT id, name, full_domain, enabled FROM pangolin.resource")));
    }
    say("Kill a node and start it again (the others continue to serve):");
    for node in &cluster.nodes {
        say(&format!("  type here: kill {name}    then: start {name}", name = node.name));
    }
    say("Logs:");
    for node in &cluster.nodes {
        say(&format!("  {}", node.log().display()));
    }
    say(&format!("  {}", site.connector_log().display()));
    say("");
    if let Some(dashboard) = &demo.dashboard {
        say(&format!("Dashboard: {}", dashboard.link));
    }
    say("Press Ctrl-C to end the demo and delete its files.");
    Ok(())
}
