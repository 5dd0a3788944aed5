//! Options that follow from the descriptions of settings.

use std::marker::PhantomData;

use clap::{
    Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches,
    builder::{PossibleValue, PossibleValuesParser, ValueParser},
};
use pangolin_core::model::Kind;
use pangolin_wire::{Input, Setting, Update, value_at};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    names,
    session::{Session, read},
};

/// The settings for which a command has options.
pub(crate) trait Selection {
    const KIND: Kind;

    fn contains(setting: &Setting) -> bool;

    /// Adapts an option to the command.
    fn adapt(_: &Setting, option: Arg) -> Arg {
        option
    }
}

impl<U: Update> Selection for U {
    const KIND: Kind = U::FIELDS.kind;

    fn contains(setting: &Setting) -> bool {
        U::FIELDS.has_option(setting)
    }
}

/// The options that were given, in the order of their settings.
#[derive(Debug)]
pub(crate) struct Options<S>(Vec<(&'static Setting, Vec<String>)>, PhantomData<S>);

impl<S: Selection> Args for Options<S> {
    fn augment_args(command: Command) -> Command {
        let selected = Setting::all(S::KIND).iter().filter(|setting| S::contains(setting));
        command.args(selected.map(|setting| S::adapt(setting, option(setting))))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<S: Selection> FromArgMatches for Options<S> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::read(S::KIND, S::contains, matches))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|given| *self = given)
    }
}

/// Returns the option for a setting. Its ID is the path.
pub(crate) fn option(setting: &'static Setting) -> Arg {
    let empty = setting.is_nullable.then(|| PossibleValue::new("").hide(true));
    let one_of =
        |values: Vec<PossibleValue>| PossibleValuesParser::new(values.into_iter().chain(empty)).into();
    let parser: ValueParser = match setting.input.item() {
        Input::Presence => ["true", "false"].into(),
        Input::Switch => one_of(vec!["true".into(), "false".into()]),
        Input::Choice(all) => {
            one_of(all.iter().map(|(value, label)| PossibleValue::new(&**value).help(label)).collect())
        }
        Input::Reference(_) | Input::Certificates => ValueParser::string(),
        _ => (|text: &str| setting.parse(text).map(|_| text.to_owned())).into(),
    };
    let option = Arg::new(&*setting.path).long(&*setting.option).value_name(&*setting.value_name);
    let option = option.help(help(setting)).value_parser(parser);
    match setting.input {
        // Otherwise, an unset variable in a script could change who has access.
        Input::Switch | Input::Presence if !setting.is_risky => {
            option.num_args(0..=1).default_missing_value("true")
        }
        Input::List(_) => option.action(ArgAction::Append),
        _ => option,
    }
}

fn help(setting: &Setting) -> String {
    let usage = match (&setting.input, setting.null_text()) {
        (Input::List(_), _) => " Can be repeated, and replaces all values. '' removes them".to_owned(),
        (Input::Reference(_), _) => " Id or name".to_owned(),
        (Input::Certificates, _) => " A PEM file; '' removes them".to_owned(),
        (Input::Json, _) => " Objects are merged, and null removes an entry".to_owned(),
        (input, _) if *input == Input::Presence || !setting.is_nullable => String::new(),
        (_, "") => " '' resets it".to_owned(),
        (_, word) => format!(" Or {word}"),
    };
    let default = setting
        .default
        .as_ref()
        .filter(|_| setting.input != Input::Json)
        .map(|value| setting.input.text(value));
    let default = default.filter(|text| !text.is_empty()).or_else(|| setting.if_empty.clone());
    let default = default.map(|text| format!(" [default: {text}]")).unwrap_or_default();
    format!("{}{default}", (setting.hint() + &usage).trim_end_matches('.')).replace('`', "")
}

impl<S> Options<S> {
    pub(crate) fn read(kind: Kind, is_selected: impl Fn(&Setting) -> bool, matches: &ArgMatches) -> Self {
        let selected = Setting::all(kind).iter().filter(|setting| is_selected(setting));
        let given = selected
            .filter_map(|setting| Some((setting, matches.get_many(&setting.path)?.cloned().collect())));
        Self(given.collect(), PhantomData)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Refuses a command without any of the options.
    pub(crate) fn required(&self) -> Result<&Self, Failure> {
        if self.is_empty() {
            Err(Failure::usage("nothing to change: for the options, see --help"))
        } else {
            Ok(self)
        }
    }

    /// Refuses an option that would switch on a way of access, only because its setting is a part of it.
    pub(super) fn check_parts(&self, kind: Kind, current: &Value) -> Result<(), Failure> {
        let is_off = |whole: &&Setting| {
            whole.input == Input::Presence && whole.is_risky && value_at(current, &whole.path).is_null()
        };
        for whole in Setting::all(kind).iter().filter(is_off) {
            // A setting is sorted before its parts.
            let first = self
                .0
                .iter()
                .find(|(given, _)| format!("{}.", given.path).starts_with(&format!("{}.", whole.path)));
            if let Some((part, _)) = first.filter(|(given, _)| given.path != whole.path) {
                let part = &part.option;
                let whole = &whole.option;
                return Err(Failure::usage(format!(
                    "--{part} has no effect now: omit it, or add --{whole} true"
                )));
            }
        }
        Ok(())
    }

    /// Returns the changes of the settings. This reads files, and looks up names.
    pub(crate) async fn patch(&self, session: &Session) -> Result<Value, Failure> {
        let mut patch = json!({});
        for (setting, texts) in &self.0 {
            if !setting.set(&mut patch, value(session, setting, texts).await?) {
                let is_needed = |other: &Setting| {
                    setting.enables.as_ref().unwrap_or(&setting.path).starts_with(&other.path)
                };
                let other =
                    self.0.iter().find(|(other, _)| is_needed(other)).map_or("", |(other, _)| &other.option);
                let reason = format!(
                    "--{} and --{other}=false contradict each other: use one of them",
                    setting.option
                );
                return Err(Failure::usage(reason));
            }
        }
        Ok(patch)
    }
}

impl<U: Update> Options<U> {
    /// Returns the body of the request.
    pub(crate) async fn body(&self, session: &Session) -> Result<U, Failure> {
        self.patch(session).await.map(U::from_patch)
    }
}

async fn value(session: &Session, setting: &Setting, texts: &[String]) -> Result<Value, Failure> {
    let mut lines = Vec::new();
    for text in texts.iter().filter(|text| !text.is_empty()) {
        lines.push(match setting.input.item() {
            Input::Reference(kind) => Box::pin(names::id(session, *kind, text)).await?,
            Input::Certificates => {
                let all = Input::certificates(&read(&text.into())?);
                return all.map_err(|error| Failure::usage(format!("{text}: {error}")));
            }
            _ => text.clone(),
        });
    }
    setting.parse(&lines.join("\n")).map_err(|error| Failure::usage(format!("--{}: {error}", setting.option)))
}
