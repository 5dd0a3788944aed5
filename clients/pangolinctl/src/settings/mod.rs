//! `pangolinctl settings`: shows and changes an object of any kind. `show` and `update` of each kind use the same parts.

mod options;

use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand, error::ErrorKind};
pub(crate) use options::{Options, Selection, option};
use pangolin_core::{model::Kind, values::cut};
use pangolin_wire::{
    ObjectName, Setting, Writer,
    endpoints::{GetObjectSettings, PostObjectSettings},
    kind_word,
};
use serde_json::Value;

use crate::{escape, failure::Failure, names, print, session::Session};

/// Most characters of a value that is printed. A logo has 40,000.
const SHOWN_MAX: usize = 2000;

#[derive(Debug)]
pub(crate) struct Verb {
    kind: Kind,
    /// Empty if the kind has only one object.
    name: String,
    options: Options<()>,
}

fn kind_named(word: &str) -> Option<Kind> {
    ObjectName::kinds().find(|kind| kind_word(*kind) == word)
}

fn is_single(kind: Kind) -> bool {
    ObjectName::new(kind, "").is_some()
}

fn with_arguments(command: Command) -> Command {
    let Some(kind) = kind_named(command.get_name()) else { return command };
    let help = match kind {
        Kind::RecordSet => "Name and type, such as example.com:MX",
        Kind::Target | Kind::ApiKey => "Id",
        Kind::Zone | Kind::DnsProvider => "Name of the zone",
        _ if kind.key(0).is_some() => "Id or name",
        _ => "Short name",
    };
    let name = (!is_single(kind)).then(|| {
        Arg::new("object").value_name(if help == "Id" { "ID" } else { "NAME" }).required(true).help(help)
    });
    command
        .args(name)
        .args(Setting::all(kind).iter().filter(|setting| setting.is_editable()).map(options::option))
        .arg(crate::pending::option())
}

impl Subcommand for Verb {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(ObjectName::kinds().map(|kind| {
            // clap needs names that live as long as the program.
            let about = format!(
                "Show or change the settings of {} {}",
                if is_single(kind) { "the" } else { "one" },
                kind.as_str()
            );
            Command::new(&*kind_word(kind).leak()).about(about).defer(with_arguments)
        }))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        kind_named(name).is_some()
    }
}

impl FromArgMatches for Verb {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let chosen = matches.subcommand().and_then(|(word, matches)| Some((kind_named(word)?, matches)));
        let (kind, matches) = chosen.ok_or_else(|| clap::Error::new(ErrorKind::MissingSubcommand))?;
        let name = matches.try_get_one("object").ok().flatten().cloned().unwrap_or_default();
        Ok(Self { kind, name, options: Options::read(kind, Setting::is_editable, matches) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|verb| *self = verb)
    }
}

pub(crate) async fn run(session: &Session, Verb { kind, name, options }: Verb) -> Result<(), Failure> {
    let id = names::id(session, kind, &name).await?;
    let object = ObjectName::new(kind, &id);
    let object =
        object.ok_or_else(|| Failure::usage(format!("invalid {} {name:?}: see --help", kind.as_str())))?;
    let answer = session.call(GetObjectSettings(object.clone())).await?;
    if !options.is_empty() {
        options.check_parts(kind, &answer.data)?;
        let patch = options.patch(session).await?.into();
        return session.done(&session.send(PostObjectSettings(object), &patch).await?);
    }
    session.refuse_deadline()?;
    let all = Setting::all(kind).iter().filter(|setting| setting.writer != Writer::Cluster);
    session.show(&answer, |_: Value| print::pairs(all.filter_map(|setting| row(setting, &answer.data))))
}

fn row(setting: &'static Setting, settings: &Value) -> Option<(&'static str, String)> {
    let text = escape::line(&cut(&setting.summary(setting.get(settings)?), SHOWN_MAX));
    // Where null is possible, an empty list means something else.
    let is_empty = text.is_empty() || (!setting.is_nullable && ["[]", "{}"].contains(&&*text));
    Some((&setting.label, print::or_dash((!is_empty).then_some(text))))
}

/// Returns the output of `show`: the rows `facts`, with the main settings of the response before the last one. It omits those
/// that `facts` has under their label, and the fields `covered`.
pub(crate) fn show<'a>(
    kind: Kind,
    response: &Value,
    facts: impl Into<Vec<(&'a str, String)>>,
    covered: &[&str],
) -> String {
    let facts = facts.into();
    // The response contains the settings, or consists of them.
    let settings = response.get("settings").unwrap_or(response);
    let is_missing = |setting: &&Setting| {
        let field = setting.path.split('.').next().unwrap_or_default();
        setting.is_main()
            && !covered.contains(&field)
            && facts.iter().all(|(label, _)| *label != setting.label)
    };
    let more = Setting::all(kind).iter().filter(is_missing).filter_map(|setting| row(setting, settings));
    let (first, last) = facts.split_at(facts.len().saturating_sub(1));
    print::pairs([first, &Vec::from_iter(more), last].concat())
}
