//! Completes a command line that omits the only zone or the only site.

use std::{ffi::OsString, time::Duration};

use clap::{Command, FromArgMatches as _};
use pangolin_wire::{
    Site, Zone,
    endpoints::{GetSites, GetZones},
};

use super::{Global, guesses::NamedCommand};
use crate::{failure::Failure, names, session::Session};

/// These commands always need the name: they delete or end something, or any word could be their next argument.
const NEED_THE_NAME: [&str; 10] = [
    "delete",
    "remove",
    "revoke",
    "disconnect",
    "disable",
    "cancel",
    "finish",
    "secret",
    "hand-over",
    "region",
];
/// How long to wait for the list. Without it, the command line is reported as incomplete.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Object {
    Zone,
    Site,
}

/// A required argument that can be omitted.
#[derive(Debug, PartialEq, Eq)]
struct Omittable {
    object: Object,
    /// The name of its option. `None`: it is the first positional argument.
    option: Option<String>,
}

fn omittable(command: &Command) -> Option<Omittable> {
    if NEED_THE_NAME.contains(&command.get_name()) {
        return None;
    }
    let options = command.get_arguments().filter(|argument| !argument.is_positional());
    let candidates = command.get_positionals().take(1).chain(options);
    candidates.filter(|argument| argument.is_required_set()).find_map(|argument| {
        let name = argument.get_long().or_else(|| Some(argument.get_value_names()?.first()?.as_str()))?;
        let object = match name.to_lowercase().as_str() {
            "zone" => Object::Zone,
            "site" => Object::Site,
            _ => return None,
        };
        Some(Omittable { object, option: argument.get_long().map(str::to_owned) })
    })
}

/// Returns the arguments with the name of the only zone or site. `None`: the command needs neither, or there are several.
pub(super) fn completed(parser: &Command, arguments: &[OsString]) -> Option<Vec<OsString>> {
    let named = NamedCommand::find(parser, arguments);
    let Omittable { object, option } = omittable(named.command)?;
    if arguments.iter().any(|argument| argument == "--replace") {
        return None;
    }
    let matches = parser.clone().ignore_errors(true).try_get_matches_from(arguments).ok()?;
    let session = Session::open(&Global::from_arg_matches(&matches).ok()?, PATIENCE).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let [name] = &runtime.block_on(list(&session, object)).ok()?[..] else { return None };
    // Then another argument is missing.
    if arguments.get(named.end).is_some_and(|argument| argument == name.as_str()) {
        return None;
    }
    let mut completed = arguments.to_vec();
    completed
        .insert(named.end, option.map_or_else(|| name.clone(), |option| format!("--{option}={name}")).into());
    Some(completed)
}

async fn list(session: &Session, object: Object) -> Result<Vec<String>, Failure> {
    match object {
        Object::Zone => {
            let zones: Vec<Zone> = names::entries(session, GetZones, "zones").await?;
            Ok(zones.iter().map(|zone| zone.zone.to_string()).collect())
        }
        Object::Site => {
            let sites: Vec<Site> =
                names::entries(session, GetSites(names::the_org(session).await?), "sites").await?;
            Ok(sites.iter().map(|site| site.nice_id.to_string()).collect())
        }
    }
}

#[test]
fn only_commands_that_delete_nothing_can_omit_the_name() {
    use clap::CommandFactory as _;
    let parser = super::Cli::command();
    let positional = |object| Some(Omittable { object, option: None });
    for (path, expected) in [
        ("dns check", positional(Object::Zone)),
        ("dns dnssec enable", positional(Object::Zone)),
        ("site invite", positional(Object::Site)),
        ("target create", Some(Omittable { object: Object::Site, option: Some("site".to_owned()) })),
        ("site create", None),
        ("site delete", None),
        ("site secret", None),
        ("site connector revoke", None),
        ("dns dnssec disable", None),
        ("dns provider disconnect", None),
    ] {
        let command =
            path.split(' ').fold(&parser, |command, name| command.find_subcommand(name).expect(path));
        assert_eq!(omittable(command), expected, "{path}");
    }
}
