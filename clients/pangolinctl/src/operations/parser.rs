//! The commands, arguments and options that follow from operations.

use std::marker::PhantomData;

use clap::{
    Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches,
    builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser},
    error::ErrorKind,
};
use pangolin_wire::{
    Setting,
    endpoints::Endpoint,
    operations::{Field, FieldKind, Need, Operation, Placement},
};

use super::Call;
use crate::{confirm, pending, settings};

/// Adds the operations to the hand-written commands.
pub(crate) trait WithOperations {
    /// Adds each operation for which there is no command yet. The groups above it must need a subcommand.
    fn with_operations(self) -> Self;
}

impl WithOperations for Command {
    fn with_operations(self) -> Self {
        let parser =
            Operation::all().iter().fold(self, |parser, operation| add(parser, operation.words, operation));
        parser.mut_subcommands(with_usual_verbs_first)
    }
}

/// Sorts the help of a group, in which the declared commands would otherwise follow all hand-written ones.
fn with_usual_verbs_first(group: Command) -> Command {
    const USUAL: [&str; 5] = ["create", "add", "list", "show", "update"];
    let mut others = USUAL.len()..;
    group.mut_subcommands(|verb| {
        let position = USUAL.iter().position(|usual| *usual == verb.get_name()).or_else(|| others.next());
        with_usual_verbs_first(verb.display_order(position.unwrap_or_default()))
    })
}

fn add(parent: Command, words: &'static str, operation: &'static Operation) -> Command {
    let Some((word, rest)) = words.split_once(' ') else {
        if parent.find_subcommand(words).is_some() {
            return with_group_help(parent, operation);
        }
        return with_group_help(parent, operation).subcommand(with_arguments(Command::new(words), operation));
    };
    if parent.find_subcommand(word).is_some() {
        // Unlike `mut_subcommand`, this keeps the order.
        return parent.mut_subcommands(|group| {
            if group.get_name() == word { add(group, rest, operation) } else { group }
        });
    }
    let group = Command::new(word).subcommand_required(true).arg_required_else_help(true);
    parent.subcommand(add(group, rest, operation))
}

fn with_group_help(group: Command, operation: &Operation) -> Command {
    let group = operation.group.into_iter().fold(group, Command::about);
    operation.group_examples.into_iter().fold(group, Command::after_help)
}

fn with_arguments(command: Command, operation: &'static Operation) -> Command {
    let about = operation.about.as_str();
    let command = match about.split_once("\n\n") {
        Some((summary, _)) => command.about(summary).long_about(about),
        None => command.about(about),
    };
    let settings = operation.settings.iter().flat_map(|all| {
        Setting::all(all.fields.kind).iter().filter(|setting| all.fields.has_option(setting))
    });
    (operation.examples.into_iter().fold(command, Command::after_help))
        .args(operation.fields.iter().filter_map(argument))
        .args(settings.map(settings::option))
        .args(operation.has_deadline.then(pending::option))
        .args(operation.questions.first().map(|_| confirm::option()))
}

/// Returns the argument or option for a field. Its ID is the name of the field.
fn argument(field: &'static Field) -> Option<Arg> {
    let argument = Arg::new(field.name).help(help(field));
    let argument = argument.conflicts_with_all(field.conflicts).requires_all(field.requires);
    let argument = match &field.placement {
        Placement::Forms => return None,
        Placement::Argument => argument,
        Placement::Option(name) => argument.long(name.as_str()),
    };
    let argument = match field.kind {
        FieldKind::Flag => return Some(argument.action(ArgAction::SetTrue)),
        FieldKind::Secret { .. } => return Some(argument.value_name(field.value_name)),
        FieldKind::Pem | FieldKind::File(_) => argument.value_parser(NonEmptyStringValueParser::new()),
        FieldKind::Choice => {
            let values =
                field.choices.iter().map(|choice| PossibleValue::new(&*choice.word).help(choice.label));
            argument.value_parser(PossibleValuesParser::new(values)).ignore_case(true)
        }
        _ => argument.value_parser(|text: &str| field.parse(text).map(|_| text.to_owned())),
    };
    let argument = argument.value_name(field.value_name).required(field.need == Need::Always);
    let argument = argument.default_values(field.default);
    Some(if field.is_list { argument.action(ArgAction::Append) } else { argument })
}

fn help(field: &Field) -> String {
    let source = match field.kind {
        FieldKind::Secret { .. } | FieldKind::File(_) => ", from a file (- reads standard input)",
        FieldKind::Pem => ", from a file",
        _ if field.is_list && field.placement != Placement::Argument => " (can be repeated)",
        _ => "",
    };
    let composed = || format!("{}{source}. {}", field.label, field.hint).replace('`', "");
    let text = field.help.map_or_else(composed, str::to_owned);
    let default = field.if_empty.map(|text| format!(" [default: {text}]")).unwrap_or_default();
    text.trim_end_matches([' ', '.']).to_owned() + &default
}

/// Returns what was typed for a field, or its default.
pub(super) fn texts(field: &Field, matches: &ArgMatches) -> Option<Vec<String>> {
    match field.kind {
        _ if field.placement == Placement::Forms => None,
        FieldKind::Flag => matches.get_flag(field.name).then(|| vec!["true".to_owned()]),
        _ => Some(matches.get_many(field.name)?.cloned().collect()),
    }
}

/// The help and the options of the operation of an endpoint, for a hand-written command.
#[derive(Debug)]
pub(crate) struct Declared<E> {
    pub(crate) call: Call,
    endpoint: PhantomData<E>,
}

impl<E: Endpoint> Args for Declared<E> {
    fn augment_args(command: Command) -> Command {
        Operation::of::<E>().into_iter().fold(command, with_arguments)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<E: Endpoint> FromArgMatches for Declared<E> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let operation = Operation::of::<E>().ok_or_else(|| clap::Error::new(ErrorKind::InvalidSubcommand))?;
        Ok(Self { call: Call::new(operation, matches), endpoint: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|declared| *self = declared)
    }
}

#[test]
fn each_operation_is_a_command_with_help_in_a_group_with_help() {
    use clap::CommandFactory as _;
    let parser = crate::args::Cli::command();
    for operation in Operation::all() {
        let mut command = &parser;
        for word in operation.words.split(' ') {
            // Otherwise, the hand-written group would run instead of the operation.
            assert!(command.is_subcommand_required_set(), "{operation:?}: {}", command.get_name());
            command = command.find_subcommand(word).expect(operation.words);
            assert!(command.get_about().is_some(), "{operation:?}: {word} has no help");
        }
    }
}
