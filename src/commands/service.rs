//! Starts the service of the node on this host, and waits until the node responds.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use clap::Args;
use pangolin_core::model::record::NodeRole;
use pangolin_node::node::config::Config;
use pangolin_wire::{Client, ClusterStatus};

use super::{CONFIG, host::Host, ports, remark};

/// The systemd unit of the package.
const UNIT: &str = "pangolin";
/// How long the node can take to respond after the start. Its unit has the same limit.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a request to a node that has just started is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two status requests.
const PAUSE: Duration = Duration::from_millis(200);

/// Whether to start the node.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Start the service also if this host was configured before
    #[arg(long, conflicts_with = "no_start")]
    start: bool,
    /// Don't start the service
    #[arg(long)]
    no_start: bool,
}

impl StartArgs {
    /// Returns whether the command starts the service of this host. If so, the ports for its role are free.
    ///
    /// # Errors
    /// `--start` was given, but the service can't be started. Or the current user is not root, or a port is not free.
    pub(super) fn decide(&self, host: &Host, role: NodeRole) -> anyhow::Result<bool> {
        if self.no_start || !(self.start || host.is_new) {
            return Ok(false);
        }
        if let Some(obstacle) = obstacle(&host.config.path) {
            anyhow::ensure!(!self.start, "cannot start the service: {obstacle}; nothing was changed");
            return Ok(false);
        }
        anyhow::ensure!(
            nix::unistd::geteuid().is_root(),
            "run this command with sudo: it starts the service"
        );
        let problems = ports::problems(&host.config, role);
        anyhow::ensure!(
            problems.is_empty(),
            "the node needs ports that are not free; nothing was changed\n  {}",
            problems.join("\n  ")
        );
        Ok(true)
    }
}

/// Returns why the service of this host can't run the node. None if it can.
pub(super) fn obstacle(config: &Path) -> Option<String> {
    if config != Path::new(CONFIG) {
        return Some(format!("it uses {CONFIG}, not {}", config.display()));
    }
    // The same check as in sd_booted(3).
    if !Path::new("/run/systemd/system").exists() {
        return Some("this host is not run by systemd".to_owned());
    }
    let unit =
        Command::new("systemctl").args(["cat", UNIT]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    (!unit.is_ok_and(|status| status.success())).then(|| format!("there is no unit {UNIT}.service"))
}

/// Enables and starts the service. Returns a client of the node when the node knows the leader.
///
/// # Errors
/// The service does not start, or the node does not know the leader in time.
pub(super) async fn start(config: &Config) -> anyhow::Result<Client> {
    remark("Starting the node ...");
    run_until_ready(config, &["enable", "--now", "--quiet"]).await
}

/// Like [`start`], for a service that might be running.
pub(super) async fn restart(config: &Config) -> anyhow::Result<Client> {
    remark("Restarting the node ...");
    run_until_ready(config, &["restart"]).await
}

async fn run_until_ready(config: &Config, arguments: &[&str]) -> anyhow::Result<Client> {
    let started = Command::new("systemctl").args(arguments).arg(UNIT).status();
    let why = "`journalctl -u pangolin -n 30` shows why. Then start it with `systemctl start pangolin`";
    anyhow::ensure!(started.is_ok_and(|status| status.success()), "the node did not start: {why}");
    let client = Client::unix(config.socket()).with_deadline(REQUEST_TIMEOUT);
    let end = Instant::now() + START_TIMEOUT;
    loop {
        match client.get::<ClusterStatus>("/cluster/status").await {
            Ok(status) if status.leader.is_some() => return Ok(client),
            _ if Instant::now() >= end => {
                anyhow::bail!(
                    "the service runs, but the node knows no leader after {} s: do the other nodes reach it at {}/tcp? \
                     `journalctl -u pangolin -n 30` shows more",
                    START_TIMEOUT.as_secs(),
                    config.peer_advertise
                )
            }
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}
