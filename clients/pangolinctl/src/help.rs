//! The first page of the help with the commands for the first month, and `help all` with every command under a heading.
//!
//! clap has only one heading for commands, so these pages are templates. They hide no command from completions and manual
//! pages. The examples of a command are next to its options.

use clap::Command;

/// The way from an empty host to a published application, as in README.md.
const FIRST_STEPS: &str = "  1. Create a cluster on a host with a public address:
     sudo pangolinctl init --zone lab.example.com --contact you@example.com
  2. Publish an application from a private network. Visitors must sign in:
     sudo pangolinctl publish wiki.lab.example.com --site home --to http://10.0.0.5:8080
  3. Check that it works:
     sudo pangolinctl status";

const MORE: &str = "For the options and examples of a command, run `pangolinctl help COMMAND`.
For all commands, and the options for other hosts and for scripts, run `pangolinctl help all`.";

/// The commands that are enough for the first month.
const FIRST_MONTH: Group = Group {
    heading: "Commands",
    commands: &[
        "init",
        "publish",
        "unpublish",
        "status",
        "why",
        "undo",
        "backup",
        "access",
        "user",
        "site",
        "dns",
        "token",
        "alert",
    ],
};

const START: &str = "{about-with-newline}\n{usage-heading} {usage}";

/// Most columns of a help text.
pub(crate) const WIDTH_MAX: usize = 110;

/// Commands that serve one purpose.
struct Group {
    heading: &'static str,
    /// The usual ones first.
    commands: &'static [&'static str],
}

const GROUPS: &[Group] = &[
    Group { heading: "Start", commands: &["init", "publish", "status", "why", "undo"] },
    Group {
        heading: "Applications and sites",
        commands: &[
            "resource",
            "site",
            "target",
            "port",
            "unpublish",
            "pending",
            "apply",
            "export",
            "manifest",
            "import",
        ],
    },
    Group {
        heading: "People and access",
        commands: &["access", "user", "role", "provider", "device", "vpn", "ban", "org", "mail", "branding"],
    },
    Group {
        heading: "Names and certificates",
        commands: &["dns", "domain", "cert", "ca", "floating", "control-host", "control-alias"],
    },
    Group {
        heading: "Monitoring and diagnosis",
        commands: &[
            "problems",
            "events",
            "requests",
            "usage",
            "visits",
            "uptime",
            "what-if",
            "journal",
            "alert",
            "heartbeat",
        ],
    },
    Group {
        heading: "Cluster",
        commands: &[
            "token", "join", "node", "backup", "upgrade", "package", "leave", "disband", "recover", "resume",
        ],
    },
    Group { heading: "Automation", commands: &["key", "whoami", "provisioning-key", "completions"] },
    Group {
        heading: "Advanced",
        commands: &[
            "settings",
            "proxy",
            "location-database",
            "postgres",
            "valkey",
            "leader",
            "autopilot",
            "time",
            "keyring",
            "oidc-key",
            "chaos",
        ],
    },
];

/// Returns the parser with the first page as its help.
pub(crate) fn with_first_page(parser: Command) -> Command {
    let first_steps = section(&parser, "First steps", FIRST_STEPS);
    let commands = section(&parser, FIRST_MONTH.heading, &list(&parser, &FIRST_MONTH));
    parser.help_template([START, &first_steps, &commands, MORE].join("\n\n"))
}

/// Returns the parser with all commands and the options of every command as its help.
pub(crate) fn with_all_commands(parser: Command) -> Command {
    let mut parts = vec![START.to_owned()];
    parts.extend(GROUPS.iter().map(|group| section(&parser, group.heading, &list(&parser, group))));
    parts.push(section(&parser, "Options", "{options}"));
    parser.help_template(parts.join("\n\n"))
}

fn section(parser: &Command, heading: &str, text: &str) -> String {
    let style = parser.get_styles().get_header();
    format!("{style}{heading}:{style:#}\n{}", text.trim_end())
}

/// Returns the commands of a group with their descriptions, which clap aligns and wraps for the terminal.
fn list(parser: &Command, group: &Group) -> String {
    let entries = group.commands.iter().filter_map(|name| {
        let about = parser.find_subcommand(name)?.get_about()?;
        Some(Command::new(*name).about(about.clone()))
    });
    let mut page = Command::new("group")
        .subcommands(entries)
        .disable_help_subcommand(true)
        .max_term_width(WIDTH_MAX)
        .help_template("{subcommands}");
    page.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::{args::Cli, manual::examples};

    const README: &str = include_str!("../../../README.md");

    /// The commands of everyday use. `init` and `join` have their examples in `pangolind`.
    const USUAL: [&str; 20] = [
        "access",
        "apply",
        "backup",
        "cert",
        "dns",
        "events",
        "node",
        "problems",
        "publish",
        "requests",
        "resource",
        "role",
        "site",
        "status",
        "token",
        "undo",
        "unpublish",
        "upgrade",
        "user",
        "why",
    ];

    #[test]
    fn every_visible_command_is_under_exactly_one_heading() {
        let parser = Cli::command();
        let mut visible: Vec<&str> = parser
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(Command::get_name)
            .collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|group| group.commands).copied().collect();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);

        let page = with_all_commands(Cli::command()).render_help().to_string();
        let first_page = with_first_page(Cli::command()).render_long_help().to_string();
        for name in &visible {
            assert_eq!(page.matches(&format!("\n  {name}  ")).count(), 1, "{name} in {page}");
        }
        let shown = visible.iter().filter(|name| first_page.contains(&format!("\n  {name}  ")));
        assert_eq!(shown.count(), FIRST_MONTH.commands.len(), "{first_page}");
    }

    #[test]
    fn the_first_steps_and_the_first_example_of_publish_are_those_of_the_readme() {
        let steps: Vec<&str> =
            FIRST_STEPS.lines().filter_map(|line| line.trim_start().strip_prefix("sudo ")).collect();
        assert_eq!(steps.len(), 3);
        for step in &steps {
            assert!(README.contains(*step), "{step}");
        }
        let parser = Cli::command();
        assert_eq!(examples(parser.find_subcommand("publish").expect("a command"))[0], steps[1]);
    }

    #[test]
    fn the_usual_commands_have_examples() {
        let parser = Cli::command();
        for name in USUAL {
            let found = examples(parser.find_subcommand(name).expect(name));
            assert!(found.len() >= 2, "{name}: {found:?}");
            assert!(found[0].starts_with(&format!("pangolinctl {name}")), "{name}: {found:?}");
        }
    }

    #[test]
    fn no_first_example_gives_public_access() {
        fn check(command: &Command) {
            if let Some(first) = examples(command).first() {
                assert!(!first.contains("--public"), "{first}");
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
