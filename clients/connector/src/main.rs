//! `pangolin-connector`: command line, logging and signals.

mod install;

use std::{
    io::{self, IsTerminal as _, Write as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::Context as _;
use clap::{
    Arg, CommandFactory as _, FromArgMatches as _, Parser as _, builder::Resettable, error::ErrorKind,
    parser::ValueSource,
};
use pangolin_connector::{
    Shutdown,
    doctor::{self, Outcome},
    options::{Action, Arguments, LogFormat, Options, OptionsError, normalize_arguments},
    service, status,
};
use pangolin_core::values::error_text::error_text;
use pangolin_tunnel::site::serve_namespace;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

fn main() -> ExitCode {
    match run_command() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // If standard error is closed, the message is lost.
            let _ = writeln!(io::stderr(), "Error: {}", error_text(&*error));
            ExitCode::FAILURE
        }
    }
}

fn run_command() -> anyhow::Result<()> {
    let mut command = Arguments::command().mut_args(without_empty_variable);
    let words = normalize_arguments(std::env::args_os());
    if words.get(1).is_some_and(|word| *word == "up") {
        let reason =
            "only `up site` is supported. To connect a device, use `pangolinctl vpn add` and a WireGuard app";
        command.error(ErrorKind::InvalidSubcommand, reason).exit();
    }
    let matches = command.get_matches_from(words);
    let environment = |name: &str| std::env::var(name).ok();
    let mut arguments = Arguments::from_arg_matches(&matches)
        .unwrap_or_else(|error| error.exit())
        .with_other_variables(environment);
    if let Some(Action::Install { invitation }) = &arguments.action {
        return install(&invitation.concat(), arguments);
    }
    if let Some(Action::Run { invitation }) = &arguments.action {
        let invitation = invitation.concat();
        arguments = arguments.invited(&invitation, service::user_credentials())?;
    }
    if matches!(arguments.action, Some(Action::Status { .. } | Action::Doctor))
        && arguments.is_empty()
        && let Some(variables) = service::environment()?
    {
        // The new process has a status file, so it does not get here again.
        let mut command = Command::new(std::env::current_exe()?);
        return Err(command.args(std::env::args_os().skip(1)).envs(variables).exec().into());
    }
    if let Some(Action::Status { json, ready }) = arguments.action.clone() {
        let status = print_status(&arguments, json)?;
        anyhow::ensure!(
            !ready || status.is_ready(),
            "not ready: no tunnel is alive, and the connector is not a spare; run `pangolin-connector doctor`"
        );
        return Ok(());
    }
    if arguments.action == Some(Action::Man) {
        return Ok(clap_mangen::generate_to(Arguments::command(), ".")?);
    }
    if arguments.action == Some(Action::ServeNamespace) {
        // This must happen before any threads start.
        return Ok(serve_namespace()?);
    }
    init_logging(&arguments.log_level()?, arguments.log_format)?;
    if matches.value_source("secret") == Some(ValueSource::CommandLine) {
        tracing::warn!(
            "other users of this host can read --secret; use --secret-file or NEWT_SECRET instead"
        );
    }
    if matches.value_source("provisioning_key") == Some(ValueSource::CommandLine) {
        tracing::warn!("other users of this host can read --provisioning-key; use PROVISIONING_KEY instead");
    }
    let ignored_newt_options = arguments.ignored_newt_options(environment)?;
    if !ignored_newt_options.is_empty() {
        tracing::warn!("ignored Newt options: {}", ignored_newt_options.join(", "));
    }
    pangolin_host::descriptors::raise_limit();
    pangolin_host::memory::keep_free_pages();
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(run(arguments))
}

/// Ignores the environment variable of an option if it is empty, such as `NEWT_ID=` in a Compose file.
fn without_empty_variable(option: Arg) -> Arg {
    let is_empty = option.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    if is_empty { option.env(Resettable::Reset) } else { option }
}

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let is_doctor = arguments.action == Some(Action::Doctor);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    if arguments.action.is_none()
        && let Some(provisioning) = arguments.provisioning()?
    {
        tokio::select! {
            provisioned = provisioning.run() => provisioned?,
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        }
    }
    let status_file = arguments.status_file()?;
    let options = arguments.resolve()?;
    if is_doctor {
        return run_doctor(&options, status_file.as_deref()).await;
    }
    for server in options.servers.iter().filter(|server| !server.endpoint.tls) {
        tracing::warn!(endpoint = %server, "the secret is sent without encryption; use https instead");
    }
    let shutdown = Shutdown::default();
    let running = pangolin_connector::run(options, shutdown.clone());
    let mut running = std::pin::pin!(running);
    for (message, step) in [
        ("shutting down after the open requests", shutdown.graceful),
        ("received a second signal, shutting down now", shutdown.immediate),
    ] {
        tokio::select! {
            ended = &mut running => return Ok(ended?),
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("{message}");
        step.cancel();
    }
    Ok(running.await?)
}

/// Prints the status of the running connector, and returns it.
fn print_status(arguments: &Arguments, json: bool) -> anyhow::Result<status::Status> {
    let path = arguments.status_file()?.ok_or(OptionsError::NoStatusFile)?;
    let status = status::read(&path)?;
    if json {
        print_line(&serde_json::to_string(&status)?);
    } else if io::stdout().is_terminal() {
        status::terminal_lines(&status).iter().for_each(|line| print_line(line));
    } else {
        status::lines(&status).iter().for_each(|line| print_line(line));
    }
    Ok(status)
}

/// Installs the service and prints the result.
fn install(invitation: &str, arguments: Arguments) -> anyhow::Result<()> {
    init_logging("warn", LogFormat::Text)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        if let Some(connection) = install::install(invitation, arguments).await? {
            print_line(&format!("{connection} The service starts with this host."));
            return Ok(());
        }
        let installed = ["pangolin-connector", "--config-file", service::CONFIG_FILE, "doctor"];
        let options = Arguments::try_parse_from(installed)?.resolve()?;
        run_doctor(&options, Some(service::STATUS_FILE.as_ref())).await?;
        anyhow::bail!("the service has no tunnels yet: see journalctl -u pangolin-connector")
    })
}

async fn run_doctor(options: &Options, status_file: Option<&Path>) -> anyhow::Result<()> {
    let findings = doctor::run_checks(options, status_file).await;
    for finding in &findings {
        let outcome = match finding.outcome {
            Outcome::Passed => "ok  ",
            Outcome::Failed => "FAIL",
            Outcome::Skipped => "skipped",
        };
        print_line(&format!("{outcome}  {}", finding.text));
    }
    let failed = findings.iter().filter(|finding| finding.outcome == Outcome::Failed).count();
    anyhow::ensure!(failed == 0, "{failed} of {} checks failed", findings.len());
    Ok(())
}

/// Prints a line. If the reader has closed the pipe, as `| head -1` does, the program exits without an error.
fn print_line(line: &str) {
    if writeln!(io::stdout(), "{line}").is_err() {
        std::process::exit(0);
    }
}

fn init_logging(level: &str, format: LogFormat) -> anyhow::Result<()> {
    // The WireGuard library logs every forced handshake. The level from the user comes last, so it can override this.
    let filter = EnvFilter::try_new(format!("gotatun=warn,{level}"))
        .with_context(|| format!("--log-level {level:?}"))?;
    let terminal = std::io::stderr().is_terminal();
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(terminal);
    match format {
        LogFormat::Text => subscriber.init(),
        LogFormat::Json => subscriber.json().init(),
    }
    Ok(())
}

#[cfg(test)]
use pangolin_test_manual as manual;

#[test]
fn the_commands_in_the_manual_are_accepted() {
    // `normalize_arguments` removes these two words, so the parser does not know them.
    let up = clap::Command::new("up").subcommand(Arguments::command().name("site"));
    manual::check_commands(&Arguments::command().subcommand(up));
}
