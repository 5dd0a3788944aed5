//! Writes the change of a form as commands for a shell.

use std::{collections::BTreeSet, fmt::Display};

use pangolin_core::values::shell_word;
use pangolin_wire::{time_text, value_at};
use serde_json::Value;

use super::field::text_of;

/// Commands of `pangolinctl`. Fields are named by their paths. Secrets and files have only a placeholder as their value.
pub(crate) struct CommandLine {
    lines: Vec<String>,
    body: Value,
    /// The fields that the user has changed.
    changed: BTreeSet<String>,
}

impl CommandLine {
    pub(super) fn new(body: Value, changed: BTreeSet<String>) -> Self {
        Self { lines: Vec::new(), body, changed }
    }

    /// Starts a command, such as `site create`.
    pub(crate) fn run(mut self, words: &str) -> Self {
        self.lines.push(format!("pangolinctl {words}"));
        self
    }

    /// Adds one word.
    pub(crate) fn word(mut self, word: impl Display) -> Self {
        if let Some(line) = self.lines.last_mut() {
            line.push(' ');
            line.push_str(&shell_word(word));
        }
        self
    }

    /// Adds an option with a value.
    pub(crate) fn with(self, option: &str, value: impl Display) -> Self {
        match value.to_string() {
            value if value.starts_with('-') && value.len() > 1 => self.word(format!("{option}={value}")),
            value => self.word(option).word(value),
        }
    }

    /// Appends the value of an environment variable to the last word. The shell refuses the command if it is not set.
    pub(crate) fn variable(mut self, name: &str) -> Self {
        if let Some(line) = self.lines.last_mut() {
            line.extend(["\"${", name, ":?}\""]);
        }
        self
    }

    /// Adds the value of a field as arguments.
    pub(crate) fn argument(self, field: &str) -> Self {
        self.texts(field).into_iter().fold(self, Self::word)
    }

    /// Adds an option if a field has a value, once for each entry of a list.
    pub(crate) fn option(self, option: &str, field: &str) -> Self {
        self.texts(field).into_iter().fold(self, |command, text| command.with(option, text))
    }

    /// Adds an option for a field with seconds. It has a unit, because a number alone gets a warning.
    pub(crate) fn duration(self, option: &str, field: &str) -> Self {
        match self.value(field).as_u64() {
            Some(seconds) => self.with(option, time_text(seconds.saturating_mul(1000))),
            None => self,
        }
    }

    /// Adds a flag if a field has this value.
    pub(crate) fn flag(self, flag: &str, field: &str, value: impl Into<Value>) -> Self {
        if *self.value(field) == value.into() { self.word(flag) } else { self }
    }

    /// Adds more if the user has changed any of these fields.
    pub(crate) fn if_changed(self, fields: &[&str], add: impl FnOnce(Self) -> Self) -> Self {
        if fields.iter().any(|field| self.changed.contains(*field)) { add(self) } else { self }
    }

    pub(crate) fn value(&self, field: &str) -> &Value {
        value_at(&self.body, field)
    }

    /// Returns the values of all fields.
    pub(crate) fn values(&self) -> &Value {
        &self.body
    }

    fn texts(&self, field: &str) -> Vec<String> {
        match self.value(field) {
            Value::Null => Vec::new(),
            Value::Array(entries) => entries.iter().map(text_of).collect(),
            value => vec![text_of(value)],
        }
    }

    /// Adds an option to all commands.
    pub(super) fn with_each(mut self, option: &str, value: &str) -> Self {
        self.lines.iter_mut().for_each(|line| line.push_str(&format!(" {option} {}", shell_word(value))));
        self
    }

    pub(super) fn finish(self) -> String {
        self.lines.join("\n")
    }
}

#[test]
fn values_stay_single_words() {
    let body = serde_json::json!({ "name": "it's $(id)", "roles": ["a b", "-x"], "on": false });
    let command = CommandLine::new(body, BTreeSet::from(["roles".to_owned()]))
        .run("site create")
        .argument("name")
        .option("--region", "region")
        .flag("--off", "on", false)
        .if_changed(&["name"], |command| command.word("never"))
        .if_changed(&["roles"], |command| command.option("--role", "roles"));
    assert_eq!(command.finish(), r"pangolinctl site create 'it'\''s $(id)' --off --role 'a b' --role=-x");
}
