//! Accepts the words that people guess, and corrects the suggestions for those that it can't accept.

use std::{ffi::OsString, net::IpAddr};

use clap::{
    Command,
    builder::StyledStr,
    error::{ContextKind, ContextValue, Error, ErrorKind},
};
use pangolin_core::values::similar::similar_name;

/// A command that has only one word of a pair also accepts the other.
const SYNONYMS: [[&str; 2]; 2] = [["add", "create"], ["remove", "delete"]];
/// Further names of `resource`.
const APPLICATION: [&str; 4] = ["app", "apps", "application", "applications"];
/// A typing error must not lead to these, because they end a node or the cluster.
const NEVER_SUGGESTED: [&str; 3] = ["leave", "disband", "recover"];

/// A guess that has several meanings, or the name of another command. It is explained, and never run.
struct Explained {
    /// The command that it follows.
    after: &'static str,
    /// The unknown commands or options, or a missing argument such as `<REVISION>`.
    words: &'static [&'static str],
    /// One line each. A test parses the commands in them, so these must be complete.
    tips: &'static [&'static str],
}

/// Stands for every address and network in [`Explained::words`].
const ANY_NETWORK: &str = "NETWORK";

const NEW_PASSWORD: &str =
    "for a link with which a person sets a new password, use `pangolinctl user invite MAIL`";
const SWITCH: &[&str] = &[
    "to switch an application off, use `pangolinctl app update NAME --enabled false`",
    "to switch it on, use `pangolinctl app update NAME --enabled true`",
];
const CONNECTOR: &[&str] = &[
    "to connect another network, use `pangolinctl site create SITE`",
    "for a second connector in a site, use `pangolinctl site invite SITE --spare`",
    "to list the connectors of a site, use `pangolinctl site connector list SITE`",
];

const EXPLAINED: &[Explained] = &[
    Explained {
        after: "",
        words: &["add", "create", "expose"],
        tips: &["to add an application, use `pangolinctl publish NAME --to URL`"],
    },
    Explained {
        after: "",
        words: &["remove", "delete", "rm"],
        tips: &["to remove an application, use `pangolinctl unpublish NAME`"],
    },
    Explained {
        after: "",
        words: &["list", "ls"],
        tips: &[
            "for an overview, use `pangolinctl status`",
            "or name what to list, as in `pangolinctl app list`: app, site, user or node",
        ],
    },
    Explained { after: "", words: &["enable", "disable"], tips: SWITCH },
    Explained {
        after: "",
        words: &["share"],
        tips: &[
            "for a link that opens an application, use `pangolinctl access link create NAME`",
            "for a person with an account, use `pangolinctl user invite MAIL`",
        ],
    },
    Explained {
        after: "",
        words: &["password", "passwd"],
        tips: &["to protect an application, use `pangolinctl access set NAME --password`", NEW_PASSWORD],
    },
    Explained {
        after: "",
        words: &["invite"],
        tips: &[
            "for a person, use `pangolinctl user invite MAIL`",
            "for a connector, use `pangolinctl site invite SITE`",
            "for a node, use `pangolinctl token create`",
        ],
    },
    Explained { after: "", words: &["connector", "connectors"], tips: CONNECTOR },
    Explained {
        after: "",
        words: &["dashboard"],
        tips: &[
            "open the control host in a browser; `pangolinctl control-host show` prints its name",
            "for a new account, use `pangolinctl user create MAIL --administrator`, then `pangolinctl user invite MAIL`",
        ],
    },
    Explained {
        after: "",
        words: &["log", "logs"],
        tips: &[
            "for the requests of visitors, use `pangolinctl requests`",
            "for changes, use `pangolinctl events`",
            "for the service on this host, use `sudo journalctl -u pangolin`",
        ],
    },
    Explained {
        after: "",
        words: &["start", "stop", "restart"],
        tips: &[
            "systemd runs the node on this host: use `sudo systemctl restart pangolin`, or start or stop",
        ],
    },
    Explained {
        after: "",
        words: &["update"],
        tips: &[
            "to install a new version, start with `pangolinctl upgrade plan`",
            "to change the settings of an application, see `pangolinctl app update --help`",
        ],
    },
    Explained {
        after: "",
        words: &["uninstall"],
        tips: &[
            "to remove this node permanently, use `sudo pangolinctl leave && sudo apt purge pangolin-cluster`",
            "to remove only an application, use `pangolinctl unpublish NAME`",
        ],
    },
    Explained { after: "", words: &["version"], tips: &["use `pangolinctl --version`"] },
    Explained {
        after: "access set",
        words: &["--allow"],
        tips: &[
            "to refuse all other networks, add a rule with a free number: `pangolinctl access set NAME --rule '10 deny net not NETWORK'`",
            "for a TCP or UDP port, use `pangolinctl port update PORT --resource NAME --allow NETWORK`",
        ],
    },
    Explained {
        after: "access token",
        words: &["list", "delete", "remove"],
        tips: &[
            "to list tokens and share links, use `pangolinctl access key list NAME`",
            "to delete one, use `pangolinctl access key delete ID`",
        ],
    },
    Explained { after: "ban", words: &[ANY_NETWORK], tips: &["use `pangolinctl ban add NETWORK`"] },
    Explained {
        after: "manifest",
        words: &["remove"],
        tips: &[
            "to keep its objects, use `pangolinctl manifest release NAME`",
            "to delete them, too, use `pangolinctl manifest delete NAME`",
        ],
    },
    Explained { after: "resource", words: &["enable", "disable"], tips: SWITCH },
    Explained { after: "site connector", words: &["add", "create"], tips: CONNECTOR },
    Explained {
        after: "target create",
        words: &["--to"],
        tips: &["use `pangolinctl publish NAME --to URL`, with --path or --add; or here, --ip and --port"],
    },
    Explained {
        after: "target update",
        words: &["--to"],
        tips: &["use `pangolinctl publish NAME --to URL --replace`; or here, --ip and --port"],
    },
    Explained {
        after: "undo",
        words: &["<REVISION>"],
        tips: &["`pangolinctl events` lists the changes, each with its revision in the second column"],
    },
    Explained {
        after: "unpublish",
        words: &["--path"],
        tips: &[
            "find its target with `pangolinctl target list --resource NAME`",
            "then remove it with `pangolinctl target delete ID`",
        ],
    },
    Explained { after: "user", words: &["password", "passwd", "reset-password"], tips: &[NEW_PASSWORD] },
    Explained {
        after: "user",
        words: &["remove"],
        tips: &[
            "to block the account for now, use `pangolinctl user suspend MAIL`",
            "to remove it from an organisation, use `pangolinctl user unassign MAIL`",
            "to delete it, use `pangolinctl user delete MAIL`",
        ],
    },
    Explained {
        after: "user",
        words: &["unsuspend", "enable"],
        tips: &["use `pangolinctl user resume MAIL`"],
    },
];

fn tips(after: &str, word: &str) -> Option<&'static [&'static str]> {
    let address = word.split_once('/').map_or(word, |(address, _)| address);
    let word = if address.parse::<IpAddr>().is_ok() { ANY_NETWORK } else { word };
    let explained =
        EXPLAINED.iter().find(|explained| explained.after == after && explained.words.contains(&word));
    explained.map(|explained| explained.tips)
}

/// Returns the parser with the synonyms of all commands. The help does not list them.
pub(super) fn with_synonyms(parser: Command) -> Command {
    fn add(command: Command, path: &str) -> Command {
        let mut missing = Vec::new();
        for [first, second] in SYNONYMS {
            for (name, other) in [(first, second), (second, first)] {
                if command.find_subcommand(other).is_none() && tips(path, other).is_none() {
                    missing.push((name, other));
                }
            }
        }
        command.mut_subcommands(|verb| {
            let synonyms =
                missing.iter().filter(|(name, _)| *name == verb.get_name()).map(|(_, other)| *other);
            let synonyms: Vec<&str> = synonyms.collect();
            let path = format!("{path} {}", verb.get_name());
            add(verb.aliases(synonyms), path.trim_start())
        })
    }
    add(parser, "").mut_subcommand("resource", |resource| resource.aliases(APPLICATION))
}

/// The innermost command that a command line names.
pub(super) struct NamedCommand<'a> {
    pub(super) command: &'a Command,
    /// Its name and those of the commands above it, without the program.
    pub(super) path: Vec<&'a str>,
    /// The position of the argument after its name.
    pub(super) end: usize,
}

impl<'a> NamedCommand<'a> {
    /// `arguments` start with the program.
    pub(super) fn find(parser: &'a Command, arguments: &[OsString]) -> Self {
        let mut named = Self { command: parser, path: Vec::new(), end: 1 };
        let mut is_value = false;
        for (position, word) in arguments.iter().enumerate().skip(1) {
            let word = word.to_string_lossy();
            if std::mem::take(&mut is_value) {
                continue;
            }
            if word.starts_with('-') {
                is_value = [parser, named.command].iter().any(|command| needs_value(command, &word));
                continue;
            }
            let Some(verb) = named.command.find_subcommand(&*word) else { break };
            named.path.push(verb.get_name());
            named.command = verb;
            named.end = position + 1;
        }
        named
    }
}

fn needs_value(command: &Command, option: &str) -> bool {
    command.get_arguments().any(|known| {
        let is_named = known.get_long().is_some_and(|long| option.strip_prefix("--") == Some(long))
            || known.get_short().is_some_and(|short| option == format!("-{short}"));
        is_named && known.get_action().takes_values()
    })
}

/// Replaces the suggestion of an error. Those of clap also name words that only have some letters in common.
pub(super) fn with_better_suggestion(mut error: Error, named: &NamedCommand<'_>) -> Error {
    let invalid = match error.kind() {
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument => ContextKind::InvalidArg,
        _ => return error,
    };
    let Some(word) = error.get(invalid).map(ToString::to_string) else { return error };
    error.remove(ContextKind::SuggestedSubcommand);
    if let Some(tips) = tips(&named.path.join(" "), &word) {
        error.remove(ContextKind::SuggestedArg);
        // It would contain the option that clap has suggested.
        error.remove(ContextKind::Usage);
        let tips = tips.iter().copied().map(StyledStr::from).collect();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    } else if invalid == ContextKind::InvalidSubcommand {
        let verbs = named.command.get_subcommands().filter(|verb| !verb.is_hide_set()).map(Command::get_name);
        let verbs: Vec<&str> = verbs.filter(|verb| !NEVER_SUGGESTED.contains(verb)).collect();
        // People also type the plural, or only the start of a word.
        let related = verbs.iter().copied().find(|verb| word.len() > 2 && verb.starts_with(&word));
        if let Some(similar) = similar_name(&word, verbs.iter().copied()).or(related) {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![similar.to_owned()]));
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::{args::Cli, manual::check_page};

    /// Returns the command that a line runs, or its error.
    fn read(line: &str) -> Result<String, String> {
        let parser = with_synonyms(Cli::command());
        let arguments: Vec<OsString> =
            ["pangolinctl"].into_iter().chain(line.split(' ')).map(Into::into).collect();
        let named = NamedCommand::find(&parser, &arguments);
        match parser.clone().try_get_matches_from(&arguments) {
            Ok(_) => Ok(named.path.join(" ")),
            Err(error) => Err(with_better_suggestion(error, &named).to_string()),
        }
    }

    #[test]
    fn synonyms_run_the_same_command() {
        with_synonyms(Cli::command()).debug_assert();
        for (line, expected) in [
            ("app list", "resource list"),
            ("--org site -o json apps remove wiki", "resource delete"),
            ("site add home", "site create"),
            ("alert remove phone", "alert delete"),
            ("ban create 192.0.2.1", "ban add"),
            ("dns record delete a.example.com A", "dns record remove"),
            ("user member delete ada@example.com", "user member remove"),
        ] {
            assert_eq!(read(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn every_guess_gets_its_tips_and_their_commands_are_accepted() {
        let parser = with_synonyms(Cli::command());
        let values = [
            ("NETWORK", "192.0.2.0/24"),
            ("URL", "http://10.0.0.5"),
            ("PORT", "22/tcp"),
            ("SITE", "home"),
            ("ID", "7"),
        ];
        for Explained { after, words, tips } in EXPLAINED {
            for word in *words {
                let typed = if word.starts_with('<') { "" } else { word };
                let error = read(format!("{after} {typed}").trim()).expect_err(word);
                assert!(tips.iter().all(|tip| error.contains(tip)), "{after} {word}: {error}");
            }
            for command in tips.iter().flat_map(|tip| tip.split('`').skip(1).step_by(2)) {
                let line =
                    values.iter().fold(command.to_owned(), |line, (name, value)| line.replace(name, value));
                let results = check_page(&parser, &format!("```sh\n{line}\n```"));
                let is_other_program = command.starts_with("sudo ") && results.is_empty();
                assert!(is_other_program || results == [Ok(())], "{command}: {results:?}");
            }
        }
    }

    #[test]
    fn other_guesses_are_explained_and_never_lead_to_the_end_of_a_node() {
        for (line, expected) in [
            ("user remove ada@example.com", "user suspend MAIL"),
            ("manifest remove home", "manifest release NAME"),
            ("remove photos", "`pangolinctl unpublish NAME`"),
            ("list", "app list"),
            ("share wiki", "access link create NAME"),
            ("password wiki", "access set NAME --password"),
            ("app disable wiki", "--enabled false"),
            ("user reset-password", "user invite MAIL"),
            ("connector add", "site invite SITE --spare"),
            ("dashboard", "control-host show"),
            ("uninstall", "apt purge"),
            ("restart", "systemctl restart pangolin"),
            ("update", "upgrade plan"),
            ("ban 192.0.2.1", "ban add NETWORK"),
            ("ban 2001:db8::/32", "ban add NETWORK"),
            ("undo", "pangolinctl events"),
            ("access set wiki --allow 192.0.2.0/24", "--rule"),
            ("version", "--version"),
            ("target add --to http://10.0.0.5", "--path or --add"),
            ("stauts", "'status'"),
            ("sites", "'site'"),
            ("pub", "'publish'"),
            ("leaf", "unrecognized"),
            ("recovery", "unrecognized"),
        ] {
            let error = read(line).expect_err(line);
            assert!(error.contains(expected), "{line}: {error}");
            for harmful in ["'leave'", "'recover'", "'disband'", "--restore-prefix", "-- --allow"] {
                assert!(!error.contains(harmful), "{line}: {error}");
            }
        }
    }
}
