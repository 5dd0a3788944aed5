//! `pangolinctl`: the command line for operators. One file per object; requests and responses are in `pangolin-wire`.
//!
//! Exit codes: 0 success · 1 rejected or failed · 2 invalid command line · 3 not available (no response, no quorum, an
//! unknown outcome, or a change that is not served in time) · 4 `apply --exit-code` has found changes.

mod access;
mod args;
mod backup;
mod ban;
mod branding;
mod catalogue;
mod cert;
mod confirm;
mod control_host;
mod database;
mod delegation;
mod device;
mod dns;
mod escape;
mod events;
mod failure;
mod floating;
mod help;
mod history;
mod import;
mod journal;
mod key;
mod keyring;
mod leader;
mod legacy;
mod local;
mod location_database;
mod mail;
mod maintenance;
mod manifest;
mod names;
mod node;
mod operations;
mod org;
mod package;
mod pending;
mod port;
mod print;
mod problems;
mod provider;
mod publish;
mod requests;
mod resource;
mod resume;
mod revert;
mod secret;
mod served;
mod service;
mod session;
mod settings;
mod site;
mod site_blueprints;
mod site_connectors;
mod status;
mod target;
mod target_tls;
mod token;
mod upgrade;
mod usage;
mod user;
mod vpn;
mod what_if;
mod whoami;
mod why;

use std::process::ExitCode;

use args::{Cli, Command, Output};
use clap::CommandFactory;
use failure::Failure;
use served::ServedWait;
use session::Session;

fn main() -> ExitCode {
    let (result, is_json) = match args::parse() {
        Ok(cli) => {
            let is_json = cli.global.output == Output::Json;
            (run(cli), is_json)
        }
        Err(failure) => (Err(failure), args::wants_json()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(is_json),
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    match &cli.command {
        Command::Init(rest) => return local::pangolind("init", rest),
        Command::Join(rest) => return local::pangolind("join", rest),
        Command::Chaos(rest) => return local::chaos(rest),
        Command::Recover(rest) => return local::pangolind("recover", rest),
        Command::Keyring(keyring::Verb::Open(rest)) => return local::pangolind("open-escrow", rest),
        Command::Node(node::Verb::SetAddress(rest)) => return local::pangolind("set-address", rest),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Cli::command(), "pangolinctl", &mut script);
            return print::line(String::from_utf8_lossy(&script).trim_end());
        }
        Command::Man => {
            return clap_mangen::generate_to(Cli::command(), ".")
                .map_err(|error| Failure::new(format!("can't write the manual pages: {error}")));
        }
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(format!("can't start the async runtime: {error}")))?;
    let session = Session::open(&cli.global, cli.command.default_timeout())?.if_match(cli.command.if_match());
    let wait = ServedWait::of(&cli);
    let session = session.until_served(wait.map(|wait| wait.limit));
    let result = runtime.block_on(dispatch(cli.command, &session));
    session.announce_deadline();
    if let Some(wait) = wait.filter(|_| result.as_ref().err().is_none_or(Failure::is_changes)) {
        runtime.block_on(wait.finish(&session))?;
    }
    // A change also stays if the command fails afterwards.
    session.announce_undo();
    result
}

async fn dispatch(command: Command, session: &Session) -> Result<(), Failure> {
    match command {
        Command::Init(_)
        | Command::Join(_)
        | Command::Chaos(_)
        | Command::Recover(_)
        | Command::Man
        | Command::Completions { .. } => Ok(()),
        Command::Declared(call) => call.run(session).await,
        Command::Status(args) => status::run(session, &args).await,
        Command::Problems(args) => problems::run(session, &args).await,
        Command::Publish(args) => Box::pin(publish::run(session, &args)).await,
        Command::Unpublish(args) => publish::unpublish(session, &args).await,
        Command::Export(args) => manifest::export(session, args).await,
        Command::Apply(args) => manifest::apply(session, args).await,
        Command::Manifest(verb) => manifest::run(session, verb).await,
        Command::Import(verb) => import::run(session, verb).await,
        Command::Journal(args) => journal::run(session, &args).await,
        Command::Why(args) => why::run(session, &args).await,
        Command::WhatIf(args) => what_if::run(session, &args).await,
        Command::Events(args) => events::run(session, &args).await,
        Command::Requests(args) => requests::run(session, args).await,
        Command::Visits(args) => history::visits(session, args).await,
        Command::Uptime(args) => history::uptime(session, args).await,
        Command::Usage(args) => usage::run(session, args).await,
        Command::LocationDatabase(verb) => location_database::run(session, verb).await,
        Command::Package(verb) => package::run(verb),
        Command::Token(verb) => token::run(session, verb).await,
        Command::Backup(verb) => backup::run(session, verb).await,
        Command::Undo(args) => revert::undo(session, args).await,
        Command::Pending(args) => pending::run(session, args).await,
        Command::Leave(args) => leader::leave(session, &args).await,
        Command::Disband { yes } => leader::disband(session, yes).await,
        Command::Resume(args) => resume::run(session, &args).await,
        Command::Ca => status::issuer(session).await,
        Command::Leader(verb) => leader::run(session, verb).await,
        Command::Node(verb) => node::run(session, verb).await,
        Command::Upgrade(verb) => upgrade::run(session, verb).await,
        Command::Org(verb) => org::run(session, verb).await,
        Command::User(verb) => user::run(session, verb).await,
        Command::Device(verb) => device::run(session, verb).await,
        Command::Floating(verb) => floating::run(session, verb).await,
        Command::Vpn(verb) => vpn::run(session, verb).await,
        Command::Provider(verb) => provider::run(session, verb).await,
        Command::Mail(verb) => mail::run(session, verb).await,
        Command::Settings(verb) => settings::run(session, verb).await,
        Command::Branding(verb) => branding::run(session, verb).await,
        Command::Postgres(verb) => database::postgres(session, verb).await,
        Command::Valkey(verb) => database::valkey(session, verb).await,
        Command::Site(verb) => site::run(session, verb).await,
        Command::Dns(verb) => dns::run(session, verb).await,
        Command::Resource(verb) => resource::run(session, verb).await,
        Command::Access(verb) => access::run(session, verb).await,
        Command::Ban(verb) => ban::run(session, verb).await,
        Command::Target(verb) => target::run(session, verb).await,
        Command::Port(verb) => port::run(session, verb).await,
        Command::ControlHost(verb) => control_host::run(session, verb).await,
        Command::Cert(verb) => cert::run(session, verb).await,
        Command::Whoami => whoami::run(session).await,
        Command::Key(verb) => key::run(session, verb).await,
        Command::Keyring(verb) => keyring::run(session, verb).await,
    }
}

#[cfg(test)]
use pangolin_test_manual as manual;

#[test]
fn the_commands_in_the_manual_are_accepted() {
    manual::check_commands(&Cli::command());
}
