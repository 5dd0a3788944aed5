//! The demo: three nodes, sites with sample backends, and a link to the dashboard. With `--check`, it kills nodes while a prober
//! sends requests, and prints the figures.

mod addresses;
mod administrator;
mod applications;
mod banner;
mod check;
mod forwarder;
mod guide;
mod history;
mod options;
mod output;
mod samples;
mod setup;
mod smoke_test;
mod upstream;

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use crate::cluster::Cluster;
use banner::{Banner, Click};
use output::say;
use setup::DemoCluster;

pub use options::DemoOptions;

/// Pause between two checks whether a process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the demo until Ctrl-C, or the check until it has a result. Returns whether it succeeded.
///
/// # Errors
/// A step fails.
pub async fn run(options: &DemoOptions) -> Result<bool> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    // After the first of these events, the demo is dropped, which ends its processes and deletes its files.
    tokio::select! {
        done = run_demo(options) => done,
        _ = interrupt.recv() => Ok(stopped(options)),
        _ = terminate.recv() => Ok(stopped(options)),
        _ = hangup.recv() => Ok(stopped(options)),
    }
}

/// Returns whether an interrupted run succeeded: the demo did, a check did not.
fn stopped(options: &DemoOptions) -> bool {
    say("");
    say("stopping all processes and deleting all files of the demo");
    !options.check
}

async fn run_demo(options: &DemoOptions) -> Result<bool> {
    let (sender, clicks) = mpsc::channel(1);
    let banner = Arc::new(Banner::new(sender));
    let mut demo = DemoCluster::start(options, banner.clone()).await?;
    if options.check {
        return check::run(&mut demo).await;
    }
    guide::print(&demo)?;
    read_commands(&mut demo.cluster, &banner, clicks).await?;
    Ok(true)
}

/// Executes typed commands and clicks, and reports nodes that have ended.
async fn read_commands(
    cluster: &mut Cluster,
    banner: &Banner,
    mut clicks: mpsc::Receiver<Click>,
) -> Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut listening = true;
    let mut look = tokio::time::interval(POLL_INTERVAL);
    loop {
        banner.update(cluster);
        tokio::select! {
            Some((line, _ended)) = clicks.recv() => {
                execute(cluster, &line).await;
                banner.update(cluster);
            }
            _ = look.tick() => report_ended_nodes(cluster),
            line = lines.next_line(), if listening => match line.context("reading standard input")? {
                Some(line) => {
                    if execute(cluster, line.trim()).await {
                        return Ok(());
                    }
                }
                // Without standard input, the demo runs until it gets a signal.
                None => listening = false,
            },
        }
    }
}

fn report_ended_nodes(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        let ended = node.process().and_then(crate::process::Process::exit_status);
        if let Some(status) = ended {
            node.kill();
            say(&format!(
                "node {} has ended ({status}); type `start {}` to start it again",
                node.name, node.name
            ));
        }
    }
}

/// Executes a command. Returns true if the demo has to end.
async fn execute(cluster: &mut Cluster, line: &str) -> bool {
    let (verb, name) = line.split_once(' ').unwrap_or((line, ""));
    let node = cluster.nodes.iter_mut().find(|node| node.name == name.trim());
    match (verb, node) {
        ("quit" | "exit", _) => return true,
        ("", _) => {}
        ("status", _) => {
            if let Err(error) = guide::table(cluster) {
                say(&format!("{error:#}"));
            }
        }
        ("kill", Some(node)) => {
            node.kill();
            say(&format!(
                "killed node {} (SIGKILL); type `start {}` to start it again",
                node.name, node.name
            ));
        }
        ("start", Some(node)) if !node.runs() => match node.start_ready().await {
            Ok(()) => say(&format!("node {} is ready", node.name)),
            Err(error) => say(&format!("{error:#}")),
        },
        ("start", Some(node)) => say(&format!("node {} is already running", node.name)),
        _ => say("commands: status, kill n1, start n1, quit"),
    }
    false
}
