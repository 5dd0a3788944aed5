//! Checks that the programs accept every command in README.md and docs/, and every example in their help. No command is executed.
//!
//! The parser of a program is private to it, so a unit test of each program passes it to [`check_commands`].

use std::{fs, mem, path::Path};

use clap::{Command, error::ErrorKind};

/// Commands that `pangolinctl` passes to another program, which parses their arguments.
const FORWARDED: [(&str, &str); 6] = [
    ("pangolinctl init", "pangolind init"),
    ("pangolinctl join", "pangolind join"),
    ("pangolinctl recover", "pangolind recover"),
    ("pangolinctl node set-address", "pangolind set-address"),
    ("pangolinctl keyring open", "pangolind open-escrow"),
    ("pangolinctl chaos", "pangolin-chaos"),
];

/// Values for the placeholders that a parser would reject. Other placeholders stay as they are.
const PLACEHOLDERS: &[(&str, &str)] = &[
    ("$ETAG", "0a"),
    ("CLUSTER", "lab"),
    ("COMMAND", "status"),
    ("ETAG", "0a"),
    ("NAME", "name"),
    ("POLICY", "all"),
    ("tcp://ADDRESS:PORT", "tcp://10.0.0.5:22"),
];

/// Programs whose arguments can end with a call of `pangolinctl` or `pangolind`.
const LAUNCHERS: [&str; 4] = ["docker", "podman", "ssh", "systemd-run"];

/// Inline code, or a line of a code block with its continuation lines.
struct Snippet {
    /// Number of its last line.
    line: usize,
    code: String,
    is_inline: bool,
}

/// Panics if the parser rejects one of its commands in the manual or in its help.
pub fn check_commands(parser: &Command) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().find(|dir| dir.join("Cargo.lock").exists());
    let root = root.expect("the workspace");
    let mut paths = vec![root.join("README.md"), root.join("docs")];
    let mut checked = 0;
    let mut wrong = Vec::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().expect("a folder").map(|entry| entry.expect("an entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let results = check_page(parser, &fs::read_to_string(&path).expect("a page"));
            checked += results.len();
            let errors = results.into_iter().filter_map(Result::err);
            wrong.extend(errors.map(|error| format!("{}:{error}", path.display())));
        }
    }
    assert!(checked > 5, "the manual has only {checked} commands of {}", parser.get_name());
    assert!(
        wrong.is_empty(),
        "correct these commands, or add their placeholders to tests/support/manual:\n\n{}",
        wrong.join("\n")
    );
    let rejected = rejected_examples(parser, parser);
    assert!(rejected.is_empty(), "correct these examples in the help:\n\n{}", rejected.join("\n"));
}

/// Returns the examples in the help of a command: indented calls of a program, each up to two spaces before its description.
pub fn examples(command: &Command) -> Vec<String> {
    let help = command.get_after_long_help().or_else(|| command.get_after_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    // A backslash continues a line, as in a shell.
    let help = help.split("\\\n").map(str::trim).collect::<Vec<_>>().join(" ");
    let calls = help.lines().filter(|line| line.starts_with("  pangolin"));
    calls.filter_map(|line| line.trim_start().split("  ").next()).map(str::to_owned).collect()
}

/// Returns an error for each example that the parser rejects, in the help of a command and of all commands below it.
fn rejected_examples(parser: &Command, command: &Command) -> Vec<String> {
    let page = format!("```sh\n{}\n```", examples(command).join("\n"));
    let own = check_page(parser, &page).into_iter().filter_map(Result::err);
    own.chain(command.get_subcommands().flat_map(|below| rejected_examples(parser, below))).collect()
}

/// Returns one result for each command of this parser on the page.
pub fn check_page(parser: &Command, page: &str) -> Vec<Result<(), String>> {
    let mut results = Vec::new();
    for Snippet { line, code, is_inline } in snippets(page) {
        for words in shell_commands(&code) {
            let call = call(&words);
            if call.first() != Some(&parser.get_name()) {
                continue;
            }
            // A sentence can name a command without its arguments.
            let named = call[1..].iter().try_fold(parser, |command, name| command.find_subcommand(name));
            results.push(match parser.clone().try_get_matches_from(&call) {
                Ok(_) => Ok(()),
                Err(_) if is_inline && named.is_some() => Ok(()),
                // The program reads this before its parser does.
                Err(_) if call[1..] == ["help", "all"] => Ok(()),
                Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
                    Ok(())
                }
                Err(error) => Err(format!("{line}: {}\n{error}", words.join(" "))),
            });
        }
    }
    results
}

/// Returns the inline code of a page, the lines of its `sh` blocks, and the lines with a prompt in other blocks.
fn snippets(page: &str) -> Vec<Snippet> {
    let mut found = Vec::new();
    let mut language = None;
    let mut pending = String::new();
    for (line, text) in (1..).zip(page.lines().map(str::trim)) {
        if let Some(name) = text.strip_prefix("```") {
            language = language.is_none().then_some(name);
        } else if language.is_none() {
            pending.push_str(text);
            pending.push(' ');
            // Inline code can continue on the next line of its paragraph.
            if text.is_empty() || pending.matches('`').count().is_multiple_of(2) {
                let codes = pending.split('`').skip(1).step_by(2);
                found.extend(codes.map(|code| Snippet { line, code: code.to_owned(), is_inline: true }));
                pending.clear();
            }
        } else if language == Some("sh") || text.starts_with("$ ") || !pending.is_empty() {
            pending.push_str(text.trim_end_matches('\\'));
            if !text.ends_with('\\') {
                found.push(Snippet { line, code: mem::take(&mut pending), is_inline: false });
            }
        }
    }
    found
}

/// Splits a line of a shell into commands, and these into words. Removes quotes and the comment.
fn shell_commands(code: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    for character in code.chars() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, ' ') => words.extend(word.take()),
            (None, '|' | '&' | ';' | '<' | '>' | '(' | ')') => {
                words.extend(word.take());
                commands.push(mem::take(&mut words));
            }
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    commands.push(words);
    commands
}

/// Returns the name of the program that parses a command, followed by the arguments that it receives.
fn call(words: &[String]) -> Vec<&str> {
    let words = words.iter().map(|word| {
        PLACEHOLDERS
            .iter()
            .find(|(name, _)| *name == word.as_str())
            .map_or(word.as_str(), |(_, value)| *value)
    });
    let mut call: Vec<&str> =
        words.skip_while(|word| ["$", "sudo"].contains(word) || word.contains('=')).collect();
    if call.first().is_some_and(|program| LAUNCHERS.contains(program)) {
        call = call.into_iter().skip_while(|word| !["pangolinctl", "pangolind"].contains(word)).collect();
    }
    if let Some(program) = call.first_mut() {
        *program = program.trim_start_matches("./");
    }
    for (typed, parsed) in FORWARDED {
        let typed: Vec<&str> = typed.split(' ').collect();
        if call.starts_with(&typed) {
            return parsed.split(' ').chain(call.into_iter().skip(typed.len())).collect();
        }
    }
    call
}

#[test]
fn wrong_commands_in_a_page_are_found() {
    let init = Command::new("init").arg(clap::Arg::new("zone").long("zone").required(true));
    let parser = Command::new("pangolind").subcommand_required(true).subcommand(init);
    let cases: &[(&str, &[bool])] = &[
        ("```sh\nsudo pangolind init --zone 'a b'  # or --other\n```", &[true]),
        ("```sh\npangolind init --zone a --other\n```", &[false]),
        ("```sh\npangolind other\n```", &[false]),
        ("```sh\npangolind init\n```", &[false]),
        ("```sh\npangolind\n```", &[false]),
        ("```sh\npangolinctl init \\\n  --zone a\nA=b ./pangolind init \\\n  --other\n```", &[true, false]),
        ("```sh\ncat a | pangolind init --zone '' > b && pangolind other\n```", &[true, false]),
        ("```sh\ndocker exec node pangolind other\ncp pangolind other\n```", &[false]),
        ("```\n$ pangolind other\npangolind prints this\n```", &[false]),
        ("`pangolind`, `pangolinctl init` and `pangolind init --help`", &[true, true, true]),
        ("`pangolind other`, `pangolind init\n--zone a` and `pangolind init --zone`", &[false, true, false]),
    ];
    for (page, expected) in cases {
        let accepted: Vec<bool> = check_page(&parser, page).iter().map(Result::is_ok).collect();
        assert_eq!(accepted, *expected, "{page}");
    }
}

#[test]
fn wrong_examples_in_the_help_are_found() {
    let help = "Examples:\n  pangolind init \\\n    --zone a    a description\n  pangolind init --other\n\npangolind is a word.";
    let init = Command::new("init").arg(clap::Arg::new("zone").long("zone")).after_help(help);
    assert_eq!(examples(&init), ["pangolind init --zone a", "pangolind init --other"]);
    let parser = Command::new("pangolind").subcommand(init);
    let rejected = rejected_examples(&parser, &parser);
    assert!(rejected.len() == 1 && rejected[0].contains("--other"), "{rejected:?}");
}
