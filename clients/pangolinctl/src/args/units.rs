//! Refuses times without a unit. They would mean seconds, but `--since 7` is usually meant as days.
//!
//! This applies to each option whose value is called `TIME`, so a new option gets it automatically.

use clap::{Arg, ArgMatches, Command};
use pangolin_core::{model::Kind, values::duration::number_without_unit};
use pangolin_wire::{Input, Setting};

/// The options whose usual values are seconds, alone or after their command. For settings, this follows from the default.
const USUALLY_SECONDS: [&str; 6] =
    ["--timeout", "--wait", "--drain-time", "--node-timeout", "--interval", "blueprints --grace"];

/// The options for which a number is a log position, after their command.
const ALSO_POSITIONS: [(&str, &str); 1] = [("events", "since")];

fn has_value_name(option: &Arg, name: &str) -> bool {
    option.get_value_names().is_some_and(|names| names.iter().any(|known| known.as_str() == name))
}

fn is_usually_seconds(command: &Command, option: &Arg, long: &str) -> bool {
    let is_short = |setting: &Setting| {
        setting.path == option.get_id().as_str()
            && matches!(setting.input, Input::Time(_))
            && !setting.needs_unit()
    };
    let names = [format!("--{long}"), format!("{} --{long}", command.get_name())];
    names.iter().any(|name| USUALLY_SECONDS.contains(&name.as_str()))
        || Kind::ALL.iter().any(|kind| Setting::all(*kind).iter().any(is_short))
}

fn of_option(command: &Command, option: &Arg, matches: &ArgMatches) -> Option<String> {
    let long = option.get_long().filter(|_| has_value_name(option, "TIME"))?;
    if ALSO_POSITIONS.contains(&(command.get_name(), long)) {
        return None;
    }
    let text = matches.try_get_raw(option.get_id().as_str()).ok()??.next()?.to_str()?;
    let number = number_without_unit(text).filter(|_| !is_usually_seconds(command, option, long))?;
    Some(format!("--{long} {number} has no unit: write {number}s, {number}m, {number}h or {number}d"))
}

/// Returns why an option of a command or of its chosen subcommands is refused.
pub(super) fn refusal(command: &Command, matches: &ArgMatches) -> Option<String> {
    command.get_arguments().find_map(|option| of_option(command, option, matches)).or_else(|| {
        let (name, matches) = matches.subcommand()?;
        refusal(command.find_subcommand(name)?, matches)
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn a_number_is_refused_unless_seconds_are_usual() {
        for (line, expected) in [
            ("uptime wiki --since 7", Some("--since 7 has no unit")),
            ("access set jellyfin --admit 12", Some("12h")),
            ("vpn add ada@example.com --name phone --for=30", Some("30d")),
            ("site invite home --ttl 7", Some("--ttl 7 has no")),
            ("settings org lab --session-limit 8", Some("8h")),
            ("uptime --since 7D", None),
            ("uptime --timeout 5", None),
            ("provisioning-key create kiosks --ttl 0", None),
            ("events --since 7", None),
            ("site blueprints home --allow a.test --grace 30", None),
            ("settings cluster --stable 5 --request-log-days 30", None),
        ] {
            let mut command = Cli::command();
            let matches =
                command.try_get_matches_from_mut(format!("pangolinctl {line}").split(' ')).expect(line);
            let found = Vec::from_iter(refusal(&command, &matches));
            assert_eq!(found.len(), usize::from(expected.is_some()), "{line}: {found:?}");
            assert!(expected.is_none_or(|part| found[0].contains(part)), "{line}: {found:?}");
        }
    }

    #[test]
    fn every_duration_is_called_time_or_names_its_unit() {
        fn check(command: &Command) {
            for option in command.get_arguments() {
                let accepts = |text: &str| {
                    let value = Arg::new("value").value_parser(option.get_value_parser().clone());
                    Command::new("test").arg(value).try_get_matches_from(["test", text]).is_ok()
                };
                let is_duration = accepts("7") && accepts("7h") && !accepts("7x");
                let is_declared =
                    ["TIME", "SECONDS", "NUMBER"].iter().any(|name| has_value_name(option, name));
                assert!(
                    is_declared || !is_duration,
                    "{} {}: use the value name TIME",
                    command.get_name(),
                    option.get_id()
                );
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
