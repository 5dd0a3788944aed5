//! `pangolin-agent`: applies the cluster's choice of a primary to the Postgres or Valkey on this host.
//!
//! `exchange` sends reports and renews the lease, `supervise` does the steps that `core/src/decide/database/agent/step.rs` returns, and
//! `connections` forwards clients and replication. The `guard` is a separate process.

mod config;
mod connections;
mod exchange;
mod files;
mod guard;
mod host;
mod postgres;
mod processes;
mod setup;
mod supervise;
mod valkey;

use std::{io::Write as _, path::PathBuf, process::ExitCode, sync::Arc};

use clap::{Args, CommandFactory as _, Parser, ValueEnum};
use pangolin_core::model::database::Kind;
use pangolin_host::task;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::{
    config::{Config, ServerConfig},
    host::Host,
};

/// Keep Postgres or Valkey available, as a Pangolin cluster decides
#[derive(Debug, Parser)]
#[command(name = "pangolin-agent", version)]
enum Action {
    /// Configure and start the agent on this host, as root. The database is not restarted
    Enable(setup::Enable),
    /// Stop the agent on this host, and remove its settings. No data is deleted
    Disable(setup::Disable),
    /// Supervise the server of this host, and open the local ports. The service runs this
    Run(Service),
    /// Kill the server if its lease has ended, also if the agent hangs. A second service runs this
    Guard(Service),
    /// Make sure that Postgres starts as a standby. Its service runs this before each start
    BeforeStart(Service),
    /// Write the manual pages into the current directory
    #[command(hide = true)]
    Man,
}

/// The database in a command.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum KindName {
    Postgres,
    #[value(alias = "redis")]
    Valkey,
}

impl From<KindName> for Kind {
    fn from(name: KindName) -> Self {
        match name {
            KindName::Postgres => Self::Postgres,
            KindName::Valkey => Self::Valkey,
        }
    }
}

#[derive(Debug, Args)]
struct Service {
    /// The database
    kind: KindName,
    /// Read this file instead of /etc/pangolin-agent/KIND.toml
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Service {
    fn config(self) -> anyhow::Result<Config> {
        let kind = self.kind.into();
        Config::read(kind, &self.config.unwrap_or_else(|| config::default_path(kind)))
    }
}

fn main() -> ExitCode {
    let filter = EnvFilter::try_from_env("PANGOLIN_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_target(false)
        .init();
    pangolin_host::descriptors::raise_limit();
    match act(Action::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // There is no other place to report that this fails.
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a line. A closed output must not interrupt a change of the host.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

fn act(action: Action) -> anyhow::Result<()> {
    match action {
        Action::Enable(options) => setup::enable(options),
        Action::Disable(options) => setup::disable(options),
        Action::Run(service) => {
            let config = service.config()?;
            // The server has the same user, but must not get the agent's access to the node by tracing it.
            rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            let ended = runtime.block_on(run(config));
            runtime.shutdown_background();
            ended
        }
        Action::Guard(service) => guard::run(&service.config()?),
        Action::BeforeStart(service) => postgres::start::before_start(&service.config()?),
        Action::Man => Ok(clap_mangen::generate_to(Action::command(), ".")?),
    }
}

/// Runs until a signal. The server keeps its lease, so that a restart of the agent causes no failover.
async fn run(config: Config) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let host = Arc::new(Host::open(config)?);
    let mut tasks = tokio::task::JoinSet::new();
    connections::listen(&host, &mut tasks).await?;
    tasks.spawn(task::boxed(exchange::run(host.clone())));
    tasks.spawn(task::boxed(exchange::check_surroundings(host.clone())));
    match host.config.server.clone() {
        Some(ServerConfig::Postgres(config)) => {
            tasks.spawn(task::boxed(postgres::facts::follow(host.clone(), config.clone())));
            tasks.spawn(task::boxed(supervise::run(
                host.clone(),
                postgres::Postgres::new(host.clone(), config),
            )));
        }
        Some(ServerConfig::Valkey(config)) => {
            tasks.spawn(task::boxed(supervise::run(host.clone(), valkey::Valkey::new(host.clone(), config))));
        }
        None => drop(tasks.spawn(task::boxed(supervise::store_records(host.clone())))),
    }
    // This fails without a service manager.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    tracing::info!(database = %host.config.kind, "ready");
    tokio::select! {
        _ = terminate.recv() => {
            supervise::report_stopped_primary(&host).await;
            Ok(())
        }
        _ = interrupt.recv() => Ok(()),
        ended = tasks.join_next() => anyhow::bail!("a task has ended unexpectedly: {ended:?}"),
    }
}

#[cfg(test)]
use pangolin_test_manual as manual;

#[test]
fn the_commands_in_the_manual_are_accepted() {
    manual::check_commands(&Action::command());
}
