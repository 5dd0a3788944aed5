//! The command line: global options and the list of commands.

mod guesses;
mod omitted;
mod summary;
mod units;

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum,
    builder::{FalseyValueParser, Resettable},
    error::ErrorKind,
    parser::ValueSource,
};
use pangolin_core::{Slug, values::typed::short_name};
pub(crate) use pangolin_wire::duration;
use pangolin_wire::{ChangeMessage, UNTIL_SERVED_MAX};

use self::guesses::NamedCommand;
use crate::{
    access, backup, branding, cert,
    database::{PostgresVerb, ValkeyVerb},
    device, dns, events,
    failure::Failure,
    help, journal, key, keyring, leader, mail, manifest, node,
    operations::{Call, WithOperations as _},
    org, package, port, provider, publish, resource, revert, service, settings, site, status, target, token,
    upgrade, user, vpn, why,
};

/// The commands whose changes never end the access of a person, a device, a program or a site.
const KEEP_ACCESS: [&str; 19] = [
    "alert",
    "autopilot",
    "branding",
    "cert",
    "control-host",
    "disband",
    "floating",
    "heartbeat",
    "keyring",
    "leader",
    "leave",
    "location-database",
    "mail",
    "node",
    "package",
    "postgres",
    "resume",
    "time",
    "valkey",
];

#[derive(Debug, Parser)]
#[command(
    name = "pangolinctl",
    version,
    about = "Operates a Pangolin cluster",
    propagate_version = true,
    arg_required_else_help = true,
    max_term_width = crate::help::WIDTH_MAX,
    with_operations(),
    mut_subcommands = crate::confirm::with_option
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options of every command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connection and output")]
pub(crate) struct Global {
    /// URL of the API, https://HOST[:PORT] [default: use the local socket]
    #[allow(rustdoc::broken_intra_doc_links, reason = "a help text")]
    #[arg(long, global = true, env = "PANGOLIN_ENDPOINT", value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// File with the API key ID.SECRET (or set PANGOLIN_KEY)
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// PEM file with CA certificates to trust, in addition to the system's
    #[arg(long, global = true, env = "PANGOLIN_CA_FILE", value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Local socket of pangolind [default: /run/pangolin/pangolin.sock, or PANGOLIN_SOCKET]
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
    /// Output format
    #[arg(long, short, global = true, value_enum, default_value_t = Output::Table, value_name = "FORMAT")]
    pub(crate) output: Output,
    /// How long to repeat a request without a definite answer, such as 500ms, 10s or 2m [default: 10s, or 60s for commands
    /// that remove or promote nodes]
    #[arg(long, global = true, value_parser = duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    /// Wait until all reachable nodes and the affected connectors serve the change. --timeout limits this wait, up to 30s
    #[arg(long, global = true, env = "PANGOLIN_UNTIL_SERVED", value_parser = FalseyValueParser::new())]
    pub(crate) until_served: bool,
    /// Unlike its variable, the option also applies to commands that change nothing.
    #[arg(skip)]
    pub(crate) is_until_served_typed: bool,
    /// Organisation of the sites, domains, resources and roles. Required if there are several organisations
    #[arg(long, global = true, env = "PANGOLIN_ORG", value_name = "ORG", value_parser = short_name)]
    pub(crate) org: Option<Slug>,
    /// Unlike its variable, the option limits a ban by an administrator of the cluster.
    #[arg(skip)]
    pub(crate) is_org_typed: bool,
    /// Store this text with the change, such as a commit. `events` shows it
    #[arg(
        long = "message",
        id = "change_message",
        global = true,
        value_name = "TEXT",
        allow_hyphen_values = true
    )]
    pub(crate) message: Option<ChangeMessage>,
    /// The value of `--revert-after`, which only some commands have.
    #[arg(skip)]
    pub(crate) revert_after: Option<Duration>,
    /// Whether the command has `--yes`.
    #[arg(skip)]
    pub(crate) is_confirmed: bool,
    /// Whether a change by the command can end the access of a person, a device, a program or a site.
    #[arg(skip)]
    pub(crate) can_withdraw_access: bool,
}

/// Output formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Tables and text.
    Table,
    /// The data of the API response.
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show whether all is well: problems, applications, nodes and sites
    Status(status::Status),
    /// List what is broken or about to break, with the cause and the remedy
    Problems(crate::problems::Problems),
    /// Publish a web application, a TCP or UDP service or a network, and create missing objects such as its site
    #[command(arg = crate::pending::option())]
    Publish(publish::Publish),
    /// Remove a published name with its targets and ports, or only some of its ports
    Unpublish(publish::Unpublish),
    /// Print the domains, records, sites and resources of an organisation as a manifest
    Export(manifest::Export),
    /// Create, change and delete objects so that they match a manifest
    #[command(arg = crate::pending::option().conflicts_with("dry_run"))]
    Apply(manifest::Apply),
    /// Move from Pangolin: convert its database or its blueprints
    #[command(subcommand)]
    Import(crate::import::Verb),
    /// Show what one node has observed and done
    Journal(journal::Journal),
    /// Explain the state of a name, site, certificate or node
    Why(why::Why),
    /// List what goes down if a node, a region, a site or a connector is lost
    WhatIf(crate::what_if::Arguments),
    /// Show the decisions of the cluster, each with its reason and user
    Events(events::Events),
    /// Show the requests of visitors at all nodes
    Requests(crate::requests::Requests),
    /// Show requests, bytes, errors and latency by resource, site or node
    Usage(crate::usage::UsageArgs),
    /// Show who has used which application
    Visits(crate::history::VisitsArgs),
    /// Show the uptime and the outages of applications
    Uptime(crate::history::UptimeArgs),
    /// Create a cluster with this host as its first node (runs `pangolind init`)
    #[command(disable_help_flag = true)]
    Init(Rest),
    /// Add this host to a cluster (runs `pangolind join`)
    #[command(disable_help_flag = true)]
    Join(Rest),
    /// Test a cluster of real processes with faults (runs `pangolin-chaos`)
    #[command(disable_help_flag = true)]
    Chaos(Rest),
    /// Continue with this node alone after the others are permanently lost (runs `pangolind recover`)
    #[command(disable_help_flag = true)]
    Recover(Rest),
    /// Print the CA certificate of the internal issuer (PEM)
    Ca,
    /// Remove a node from the cluster permanently. If it is the only node, the cluster ends
    Leave(leader::LeaveArgs),
    /// Remove all nodes from the cluster, except the one that you are connected to
    Disband {
        /// Name of the cluster, as a confirmation. `status --details` shows it
        #[arg(long, value_name = "CLUSTER")]
        yes: String,
    },
    /// Manage join tokens
    #[command(subcommand)]
    Token(token::Verb),
    /// Manage the packages that new hosts download from the nodes
    #[command(subcommand)]
    Package(package::Verb),
    /// Manage the databases with the countries and AS numbers of addresses, which all nodes use
    #[command(subcommand)]
    LocationDatabase(crate::location_database::Verb),
    /// Create, verify and restore backups
    #[command(subcommand)]
    Backup(backup::Verb),
    /// Undo one change of settings, also a deletion, and keep the later changes
    ///
    /// If a later change has touched the same settings, the command names it and changes nothing. Deleted credentials and
    /// withdrawn rights of users do not return. To end a temporary change early, use `pangolinctl pending revert`.
    Undo(revert::UndoArgs),
    /// List the changes that were made with --revert-after, and keep, extend or revert them
    Pending(crate::pending::Pending),
    /// Transfer the leadership
    #[command(subcommand)]
    Leader(leader::Verb),
    /// Resume all that a restore has paused: floating addresses, DNS providers and the bucket
    Resume(crate::resume::Resume),
    /// Manage the nodes of the cluster
    #[command(subcommand)]
    Node(node::Verb),
    /// Upgrade all nodes, one after the other
    #[command(subcommand)]
    Upgrade(upgrade::Verb),
    /// Manage organisations
    #[command(subcommand)]
    Org(org::Verb),
    /// Manage users and their roles
    #[command(subcommand)]
    User(user::Verb),
    /// Manage the devices of people, which applications can require
    #[command(subcommand)]
    Device(device::Verb),
    /// Manage private access with WireGuard: gateways, and the profiles of people
    #[command(subcommand)]
    Vpn(vpn::Verb),
    /// Manage identity providers, with which people sign in
    #[command(subcommand)]
    Provider(provider::Verb),
    /// Manage the mail server, through which the cluster sends links
    #[command(subcommand)]
    Mail(mail::Verb),
    /// Show all settings of an object, or change the given ones
    #[command(subcommand)]
    Settings(settings::Verb),
    /// Manage the name and the logo on the pages for visitors and accounts
    #[command(subcommand)]
    Branding(branding::Verb),
    /// Connect the cluster to Postgres, which holds its durable data, and manage its failover
    #[command(subcommand)]
    Postgres(PostgresVerb),
    /// Connect the cluster to Valkey or Redis, which carries its live state, and manage its failover
    #[command(subcommand)]
    Valkey(ValkeyVerb),
    /// Manage sites: private networks with a connector
    #[command(subcommand)]
    Site(site::Verb),
    /// Manage DNS: zones, records, signing and answers
    #[command(subcommand)]
    Dns(dns::Verb),
    /// Manage addresses that move to another node when their holder fails
    #[command(subcommand)]
    Floating(crate::floating::Verb),
    /// Manage applications: published names, which the API calls resources. `app` is the same
    #[command(subcommand)]
    Resource(resource::Verb),
    /// Release or delete the objects of a manifest
    #[command(subcommand)]
    Manifest(manifest::Verb),
    /// Manage the access to published applications
    #[command(subcommand)]
    Access(access::Verb),
    /// Ban networks, list scanners, and connect CrowdSec
    #[command(subcommand)]
    Ban(crate::ban::Verb),
    /// Manage targets: addresses in sites to which resources send requests
    #[command(subcommand)]
    Target(target::Verb),
    /// Manage TCP and UDP ports of resources, and TLS without decryption
    #[command(subcommand)]
    Port(port::Verb),
    /// Change the name at which people and connectors sign in
    #[command(subcommand)]
    ControlHost(crate::control_host::Verb),
    /// Manage certificates and their issuers
    #[command(subcommand)]
    Cert(cert::Verb),
    /// Show who you are for the API, and what you can do
    Whoami,
    /// Manage API keys
    #[command(subcommand)]
    Key(key::Verb),
    /// Manage the keys that encrypt stored secrets
    #[command(subcommand)]
    Keyring(keyring::Verb),
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into the current directory
    #[command(hide = true)]
    Man,
    /// An operation that its endpoint declares.
    #[command(skip)]
    Declared(Call),
}

impl Command {
    /// The `ETag` on which the changes of this command depend.
    pub(crate) fn if_match(&self) -> Option<String> {
        if let Self::Apply(args) = self { args.condition() } else { None }
    }

    /// How long a request of this command is repeated without `--timeout`.
    pub(crate) fn default_timeout(&self) -> Duration {
        let slow = matches!(
            self,
            Self::Leave(_)
                | Self::Disband { .. }
                | Self::Node(node::Verb::Remove { .. } | node::Verb::Promote { .. })
        );
        Duration::from_secs(if slow { 60 } else { 10 })
    }
}

/// Arguments that are passed to another program unchanged.
#[derive(Debug, Args)]
pub(crate) struct Rest {
    /// Arguments of that program: see `pangolinctl init --help`, `join --help`, `chaos --help`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    pub(crate) args: Vec<std::ffi::OsString>,
}

/// Reads the command line. Ignores empty environment variables.
///
/// # Errors
/// Options that contradict each other, and with JSON output every error. Otherwise, clap prints it and ends the program.
pub(crate) fn parse() -> Result<Cli, Failure> {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    let mut command = parser_for(&mut arguments);
    let parsed = read(&mut command, &arguments).and_then(|matches| Ok((chosen(&matches)?, matches)));
    let (mut cli, matches) = match parsed {
        Ok(parsed) => parsed,
        // Help and versions are not errors.
        Err(error) if error.use_stderr() && wants_json() => {
            return Err(Failure::usage(error.to_string().trim_end().trim_start_matches("error: ")));
        }
        Err(error) => error.exit(),
    };
    // Environment variables are defaults: an option overrides a conflicting variable.
    let is_typed = |option| matches.value_source(option) == Some(ValueSource::CommandLine);
    cli.global.is_until_served_typed = is_typed("until_served");
    cli.global.is_org_typed = is_typed("org");
    cli.global.is_confirmed = crate::confirm::is_chosen(&matches);
    cli.global.can_withdraw_access =
        matches.subcommand_name().is_none_or(|name| !KEEP_ACCESS.contains(&name));
    cli.global.revert_after = crate::pending::chosen(&matches);
    if is_typed("socket") && is_typed("endpoint") {
        return Err(Failure::usage("--socket and --endpoint contradict each other: use one of them"));
    }
    if is_typed("org") && matches!(cli.command, Command::Key(key::Verb::Create { cluster: true, .. })) {
        return Err(Failure::usage("--org and --cluster contradict each other: a key has one scope").hint(
            "Use --org ORG for a key of the organisation, or --cluster for one with access to everything.",
        ));
    }
    // The local socket needs no certificate, so this option can only be meant for the service.
    if is_typed("ca_file")
        && (cli.global.socket.is_some() || cli.global.endpoint.is_none())
        && let Command::Postgres(PostgresVerb::Connection(service::Verb::Connect { server, .. }))
        | Command::Valkey(ValkeyVerb::Connection(service::Verb::Connect { server, .. })) = &mut cli.command
    {
        if server.roots.is_some() {
            return Err(Failure::usage("--roots and --ca-file have the same meaning here: use one of them"));
        }
        server.roots = cli.global.ca_file.take();
    }
    let is_shortened =
        cli.global.until_served && cli.global.timeout.is_some_and(|time| time > UNTIL_SERVED_MAX);
    if is_shortened && is_typed("until_served") {
        let warning = format!(
            "--until-served waits for at most {} s, also with this --timeout",
            UNTIL_SERVED_MAX.as_secs()
        );
        crate::print::warning(&warning, cli.global.output == Output::Json);
    }
    if let Some(message) = units::refusal(&command, &matches) {
        return Err(Failure::usage(message));
    }
    Ok(cli)
}

/// Returns the hand-written command, or else the declared one.
fn chosen(matches: &ArgMatches) -> Result<Cli, clap::Error> {
    Cli::from_arg_matches(matches).or_else(|error| {
        let command = Command::Declared(Call::chosen(matches).ok_or(error)?);
        Ok(Cli { global: Global::from_arg_matches(matches)?, command })
    })
}

/// Returns the parser with the help that the arguments ask for. Turns `help all` into `help`.
fn parser_for(arguments: &mut Vec<OsString>) -> clap::Command {
    let parser = guesses::with_synonyms(without_empty_variables(Cli::command()));
    if let [options @ .., help, all] = arguments.as_slice()
        && help == "help"
        && all == "all"
        && NamedCommand::find(&parser, options).path.is_empty()
    {
        arguments.pop();
        return help::with_all_commands(parser);
    }
    let path: Vec<String> =
        NamedCommand::find(&parser, arguments).path.into_iter().map(str::to_owned).collect();
    if path.is_empty() {
        return help::with_first_page(parser);
    }
    match arguments.iter().any(|argument| argument == "-h") {
        true => summary::with_summary(parser, &Vec::from_iter(path.iter().map(String::as_str))),
        false => parser,
    }
}

/// Parses the arguments, if necessary with the name of the only zone or site.
fn read(parser: &mut clap::Command, arguments: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let unbuilt = parser.clone();
    parser.try_get_matches_from_mut(arguments).or_else(|error| {
        // Without the name, the next argument takes its place, and might not be a valid one.
        let might_lack_name =
            matches!(error.kind(), ErrorKind::MissingRequiredArgument | ErrorKind::ValueValidation);
        let completed = if might_lack_name { omitted::completed(&unbuilt, arguments) } else { None };
        completed
            .and_then(|completed| parser.try_get_matches_from_mut(completed).ok())
            .ok_or_else(|| guesses::with_better_suggestion(error, &NamedCommand::find(&unbuilt, arguments)))
    })
}

fn without_empty_variables(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let is_empty = arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
        if is_empty { arg.env(Resettable::Reset) } else { arg }
    });
    command.mut_subcommands(without_empty_variables)
}

/// Whether to print errors in the command line as JSON.
pub(crate) fn wants_json() -> bool {
    is_json_chosen(std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()))
}

fn is_json_chosen(arguments: impl Iterator<Item = String>) -> bool {
    let arguments: Vec<String> = arguments.take_while(|argument| argument != "--").collect();
    let is_output = |argument: &str| ["-o", "--output"].contains(&argument);
    arguments.windows(2).any(|pair| is_output(&pair[0]) && pair[1] == "json")
        || arguments
            .iter()
            .any(|argument| ["-ojson", "-o=json", "--output=json"].contains(&argument.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn json_is_recognised_in_a_wrong_command_line() {
        let wants = |line: &str| is_json_chosen(line.split(' ').map(str::to_owned));
        assert!(wants("pangolinctl -o json org") && wants("pangolinctl org --output=json"));
        assert!(!wants("pangolinctl -o table org") && !wants("pangolinctl chaos -- -o json"));
    }

    #[test]
    fn times_are_read_with_their_unit() {
        let cases =
            [("500ms", 500), ("10s", 10_000), ("90", 90_000), ("5m", 300_000), ("1h", 3_600_000), ("0s", 0)];
        for (text, millis) in cases {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for bad in ["", "s", "1M", "-1s", "1.5h", "99999999999999999999s", "18446744073709551615d"] {
            assert!(duration(bad).is_err(), "{bad:?} was accepted");
        }
    }
}
