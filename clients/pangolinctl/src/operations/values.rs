//! Turns what was typed for an operation into its values: reads files, asks for secrets, and looks up names.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use pangolin_wire::{
    operations::{Field, FieldKind, Need, ORG, Placement},
    set_value, value_at,
};
use serde_json::Value;

use super::Call;
use crate::{cert::pem, confirm::is_interactive, failure::Failure, names, secret, session::Session};

/// The name of a file that means standard input.
const STDIN: &str = "-";

impl Call {
    /// Returns the values of all fields, and the organisation if the path needs one.
    pub(crate) async fn values(&self, session: &Session) -> Result<Value, Failure> {
        let operation = self.operation;
        self.check_files()?;
        let mut values = match operation.settings.zip(self.settings.as_ref()) {
            Some((all, options)) => (all.body)(options.required()?.patch(session).await?),
            None => self.added.clone(),
        };
        // Someone who has put a secret into a file expects no question about the later ones.
        let mut can_ask = is_interactive();
        for field in &operation.fields {
            let value = match (&field.kind, self.texts(field.name)) {
                _ if !value_at(&values, field.name).is_null() => continue,
                (FieldKind::Secret { service, is_asked }, texts) => {
                    let text = match texts.and_then(<[String]>::first) {
                        Some(file) => Some(secret::read_file(Path::new(file))?),
                        None if field.need == Need::Always => Some(required_secret(field)?),
                        None if can_ask && is_asked(&values) => {
                            let none = if field.need == Need::Optional { "for none, or " } else { "" };
                            Some(secret::ask(&format!("{} (empty {none}to keep it): ", field.label))?)
                        }
                        None => None,
                    };
                    can_ask &= texts.is_none();
                    let Some(text) = text.filter(|text| !text.is_empty() || field.need == Need::Always)
                    else {
                        continue;
                    };
                    match service {
                        Some(service) => parse(field, &secret::token_in(service(&values), &text)?)?,
                        None => parse(field, &text)?,
                    }
                }
                (_, None) => continue,
                (_, Some(texts)) => {
                    let mut all = Vec::new();
                    // An empty text removes all entries of a list.
                    for text in texts.iter().filter(|text| !field.is_list || !text.is_empty()) {
                        all.push(self.value(session, field, text).await?);
                    }
                    if field.is_list { all.into() } else { all.pop().unwrap_or_default() }
                }
            };
            set_value(&mut values, field.name, value);
        }
        if operation.has_parameter(ORG) && values[ORG].is_null() {
            values[ORG] = names::the_org(session).await?.as_str().into();
        }
        (operation.complete)(&mut values);
        Ok(values)
    }

    async fn value(&self, session: &Session, field: &Field, text: &str) -> Result<Value, Failure> {
        match &field.kind {
            FieldKind::Reference(kind) => Box::pin(names::reference(session, kind, text)).await,
            FieldKind::Pem => parse(field, &pem(&text.into())?),
            FieldKind::File(read) => {
                let name = if text == STDIN { "the input" } else { text };
                let limit = self.operation.endpoint.options.body_max;
                let bytes = read_file(text, limit + 1)
                    .map_err(|error| Failure::usage(format!("can't read {name}: {error}")))?;
                let value = read(&bytes).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
                if bytes.len() > limit {
                    return Err(Failure::usage(format!("{name} has more than {limit} bytes")));
                }
                Ok(value)
            }
            _ => parse(field, text),
        }
    }

    /// Refuses a secret in place of the name of its file, without repeating it, and two readers of standard input.
    fn check_files(&self) -> Result<(), Failure> {
        let mut readers = Vec::new();
        for field in &self.operation.fields {
            let is_secret = matches!(field.kind, FieldKind::Secret { .. });
            let Some(file) = self.typed(field.name) else { continue };
            let option = option_of(field);
            if is_secret && file.contains("://") {
                let hint = format!("Save the URL in a file, or use {option} - for standard input.");
                return Err(Failure::usage(format!(
                    "{option} needs the name of a file, not the URL, which is a secret"
                ))
                .hint(hint));
            }
            if file == STDIN && (is_secret || matches!(field.kind, FieldKind::File(_))) {
                readers.push(option);
            }
        }
        match &readers[..] {
            [first, second, ..] => {
                Err(Failure::usage(format!("only one of {first} and {second} can read standard input")))
            }
            _ => Ok(()),
        }
    }
}

fn option_of(field: &Field) -> String {
    match &field.placement {
        Placement::Option(name) => format!("--{name}"),
        Placement::Argument | Placement::Forms => field.value_name.to_owned(),
    }
}

fn parse(field: &Field, text: &str) -> Result<Value, Failure> {
    field.parse(text).map_err(|error| Failure::usage(format!("{}: {error}", option_of(field))))
}

fn required_secret(field: &Field) -> Result<String, Failure> {
    if is_interactive() {
        return secret::ask(&format!("{}: ", field.label));
    }
    let option = option_of(field);
    Err(Failure::usage(format!("missing {option}, and there is no terminal to ask for it"))
        .hint(format!("Use {option} FILE, or {option} - for standard input.")))
}

fn read_file(name: &str, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let source: Box<dyn io::Read> =
        if name == STDIN { Box::new(io::stdin()) } else { Box::new(File::open(name)?) };
    source.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[test]
fn files_of_secrets_are_checked_before_they_are_read() {
    use clap::CommandFactory as _;
    for (options, expected) in [
        ("--url-file https://chat.example.com/swordfish", "needs the name of a file"),
        ("--url-file - --token-file -", "only one of --url-file and --token-file"),
    ] {
        let line = format!("pangolinctl alert add chat --webhook slack {options}");
        let matches = crate::args::Cli::command().try_get_matches_from(line.split(' ')).expect("a command");
        let failure = Call::chosen(&matches).expect("an operation").check_files().expect_err("a refusal");
        assert!(
            failure.message().contains(expected) && !failure.message().contains("swordfish"),
            "{failure:?}"
        );
    }
}
