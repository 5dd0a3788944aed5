//! `pangolind`: a node of the cluster.

mod allocator;
mod commands;
mod manual_files;

use std::{
    io::IsTerminal as _,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, builder::Resettable};
use commands::{
    ConfigFile,
    address::{SetAddress, set_address},
    init::{Init, init},
    join::{Join, join},
    keys::{FetchBackups, OpenEscrow, fetch_backups, open_escrow},
    leave::{Leave, leave},
    recover::{Recover, recover},
    remark, say,
};
use pangolin_core::values::error_text::error_text;
use pangolin_node::node::{
    self,
    config::{Config, LogFormat},
    logging::quiet_stop,
    state_dir::StateDirError,
};
use tracing::info;
use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _, util::SubscriberInitExt as _};

/// A node of Pangolin Cluster: a tunnelled reverse proxy that is highly available by construction.
#[derive(Debug, Parser)]
#[command(name = "pangolind", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run the node
    Run(ConfigFile),
    /// Make the first node of a new cluster. On a new host, this also writes the configuration and starts the service
    Init(Box<Init>),
    /// Let this host join a cluster. On a new host, this also writes the configuration and starts the service
    Join(Join),
    /// End a cluster whose only node is on this host and does not run
    Leave(Leave),
    /// Continue with this node alone after the others are permanently lost. The node must not run
    Recover(Recover),
    /// Change the public addresses of the node on this host, and restart its service
    SetAddress(SetAddress),
    /// Fetch the copies of backups that are stored in your Postgres, for `init --restore`
    FetchBackups(FetchBackups),
    /// Open a keyring escrow with the recovery key
    OpenEscrow(OpenEscrow),
    /// Check the configuration and print it with all defaults
    Config(ConfigFile),
    /// Write the manual pages into the current directory
    #[command(hide = true)]
    Man,
}

/// Exit status if this host has no node, or one that must not run again (`EX_CONFIG` in sysexits.h). The service manager does not
/// restart it then.
const NO_NODE: u8 = 78;

/// How long blocking work can continue after the node has ended.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits `-h` to the options that most people need, so that it fits on a screen. `--help` stays complete.
fn with_summary(verb: clap::Command) -> clap::Command {
    const USUAL: [&str; 8] = [
        "zone",
        "contact",
        "internal-certificates",
        "check",
        "name",
        "address",
        "behind-web-server",
        "restore",
    ];
    let examples = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
    verb.after_help(format!("{examples}\nFor all options, use --help.")).after_long_help(examples).mut_args(
        |arg| {
            let is_rare = arg.get_long().is_some_and(|long| !USUAL.contains(&long));
            arg.hide_short_help(is_rare)
        },
    )
}

/// Parses the command line. Ignores empty environment variables.
fn arguments() -> Result<Cli, clap::Error> {
    let command = Cli::command().mut_subcommands(|verb| {
        verb.mut_args(|arg| {
            let is_empty = arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
            if is_empty { arg.env(Resettable::Reset) } else { arg }
        })
    });
    let command = command.mut_subcommand("init", with_summary).mut_subcommand("join", with_summary);

    Cli::from_arg_matches(&command.try_get_matches()?)
}

fn main() -> ExitCode {
    let cli = arguments().unwrap_or_else(|error| error.exit());
    match run(cli.verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // `pangolinctl` sets this when it runs a command of this program.
            let program = std::env::var("PANGOLIN_CALLER").unwrap_or_else(|_| "pangolind".to_owned());
            remark(&format!("{program}: {}", error_text(&*error)));
            match error.downcast_ref() {
                Some(
                    StateDirError::Empty(_)
                    | StateDirError::Diverged { .. }
                    | StateDirError::Forked(_)
                    | StateDirError::Copied { .. },
                ) => ExitCode::from(NO_NODE),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

/// Lets `pangolinctl` show why this node must not start again.
fn leave_reason(error: &anyhow::Error, file: &Path) {
    if let Some(
        error @ (StateDirError::Diverged { .. } | StateDirError::Forked(_) | StateDirError::Copied { .. }),
    ) = error.downcast_ref()
    {
        // The log contains the reason, too.
        let _ = file.parent().map(std::fs::create_dir_all);
        let _ = std::fs::write(file, error.to_string());
    }
}

fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Run(file) => {
            // The defaults of the configuration depend on this limit.
            pangolin_host::descriptors::raise_limit();
            let config = Config::load(&file.config)?;
            start_log(&config)?;
            if !config.forwarded_addresses.is_empty() {
                info!(
                    public = ?config.forwarded_addresses, listen = %config.peer_listen.ip(),
                    "this host does not have its public address: a router has to forward the ports"
                );
            }
            #[cfg(debug_assertions)]
            allocator::counting::serve()?;
            let control = control_runtime()?;
            let signals = control.block_on(async { node::StopSignals::new() })?;
            let traffic = runtime()?;
            let reason_file = pangolin_wire::client::stop_reason_file(&config.socket());
            // There is usually none.
            let _ = std::fs::remove_file(&reason_file);
            let node = node::run(config, manual_files::ALL, traffic.handle().clone(), signals);
            // In a task, because each wake-up of the future in `block_on` also wakes the I/O driver.
            let ended = control.block_on(async { tokio::spawn(node).await });
            traffic.shutdown_background();
            // A thread that is reading a long log can't be cancelled, and its result is no longer necessary.
            control.shutdown_timeout(BLOCKING_TIMEOUT);
            match ended? {
                Err(error) if node::must_start_again(&error) => {
                    info!(reason = %error, "starting again");
                    let failure =
                        Command::new(std::env::current_exe()?).args(std::env::args_os().skip(1)).exec();
                    Err(anyhow::Error::new(failure)
                        .context(format!("{error}, and the node can't start again")))
                }
                ended => ended.inspect_err(|error| leave_reason(error, &reason_file)),
            }
        }
        Verb::Init(options) => init(&options),
        Verb::Join(options) => join(&options),
        Verb::Leave(options) => leave(&options),
        Verb::Recover(options) => recover(&options),
        Verb::SetAddress(options) => set_address(&options),
        Verb::FetchBackups(options) => fetch_backups(options),
        Verb::OpenEscrow(options) => open_escrow(&options),
        Verb::Config(file) => {
            say(Config::explain(&file.config)?.trim_end());
            for warning in Config::load(&file.config)?.warnings() {
                remark(&format!("warning: {warning}"));
            }
            Ok(())
        }
        Verb::Man => write_manual(),
    }
}

/// Writes manual pages for this program and for each verb, in section 8 (system administration).
fn write_manual() -> anyhow::Result<()> {
    let mut command = Cli::command().disable_help_subcommand(true);
    command.build();
    for page in command.get_subcommands().filter(|verb| !verb.is_hide_set()).chain([&command]) {
        clap_mangen::Man::new(page.clone()).section("8").generate_to(".")?;
    }
    Ok(())
}

/// Creates the runtime for heartbeats, probes and reports, which wake up many times a second. It has one thread, because several
/// ones would cause additional context switches. Traffic has its own runtime, so it causes no delays here.
fn control_runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the runtime")
}

fn start_log(config: &Config) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&config.log_filter)
        .with_context(|| format!("{}: log.filter is not valid", config.path.display()))?;
    let terminal = std::io::stderr().is_terminal();
    let format = config.log_format.unwrap_or(if terminal { LogFormat::Text } else { LogFormat::Json });
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match format {
        LogFormat::Text => subscriber.with_ansi(terminal).finish().with(quiet_stop()).init(),
        LogFormat::Json => subscriber.json().flatten_event(true).finish().with(quiet_stop()).init(),
    }
    Ok(())
}

#[cfg(test)]
use pangolin_test_manual as manual;

#[test]
fn the_commands_in_the_manual_are_accepted() {
    manual::check_commands(&Cli::command());
}

#[test]
fn init_and_join_have_examples() {
    let parser = Cli::command();
    for name in ["init", "join"] {
        assert!(!manual::examples(parser.find_subcommand(name).expect(name)).is_empty(), "{name}");
    }
}

#[test]
fn the_summaries_of_init_and_join_fit_on_a_screen() {
    for (name, usual) in [("init", "--zone <"), ("join", "--check ")] {
        let mut verb = with_summary(Cli::command().find_subcommand(name).expect("a command").clone());
        let summary = verb.render_help().to_string();
        assert!(summary.lines().count() <= 36 && summary.contains(usual), "{summary}");
        assert!(!summary.contains("--region") && verb.render_long_help().to_string().contains("--region"));
    }
}
