//! A value of an operation: an argument or an option of its command, and a field of its forms.

use std::{fmt::Display, sync::Arc};

use pangolin_core::values::{InvalidValue, credentials::Service, duration};
use serde::Serialize;
use serde_json::Value;

use super::{declared::to_json, text_of};
use crate::settings::with_hyphens;

type Parse<T> = Arc<dyn Fn(&T) -> Result<Value, InvalidValue> + Send + Sync>;

/// One of the values of a field.
#[derive(Clone, Debug)]
pub struct Choice {
    /// What people type.
    pub word: String,
    /// What is sent.
    pub value: Value,
    /// What it means.
    pub label: &'static str,
}

/// How people enter a value.
#[derive(Clone)]
pub enum FieldKind {
    /// One line of text.
    Text,
    /// A whole number that is not negative.
    Number,
    /// A time with a unit. It is sent as seconds.
    Seconds,
    /// True if the option is given.
    Flag,
    /// One of [`Field::choices`].
    Choice,
    /// The ID or the name of an object of this kind, such as `role`. Commands look it up, and send its ID.
    Reference(&'static str),
    /// Commands read it from a file or the terminal, because other users of a host can see arguments.
    Secret {
        /// Returns the service, for the values so far, whose variable is used if the text is a file of variables.
        service: Option<fn(&Value) -> Service>,
        /// Returns whether a command asks for it if it has no file.
        is_asked: fn(&Value) -> bool,
    },
    /// Certificates or keys in PEM: a file for commands, and text in forms.
    Pem,
    /// A file, with the function that converts its bytes.
    File(Parse<[u8]>),
}

/// Where a command has a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// After its words.
    Argument,
    /// After an option with this name, without `--`.
    Option(String),
    /// Nowhere: only forms have it.
    Forms,
}

/// Whether a field needs a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It can be empty.
    Optional,
    /// Forms replace all values, while commands keep those that they omit.
    InForms,
    /// It can't be empty.
    Always,
}

/// A field. The methods with the same names explain its parts.
#[derive(Clone)]
pub struct Field {
    /// The name of a parameter, or the path of a value in the body.
    pub name: &'static str,
    /// Its name in forms, and the start of its help.
    pub label: &'static str,
    /// How people enter it.
    pub kind: FieldKind,
    /// Where a command has it.
    pub placement: Placement,
    /// The placeholder for its value in the help.
    pub value_name: &'static str,
    /// The sentences below its label, and the rest of its help. Values are between backticks.
    pub hint: &'static str,
    /// Its help, if that is not its label and its hint.
    pub help: Option<&'static str>,
    /// Whether it needs a value.
    pub need: Need,
    /// The text that is used if there is no other.
    pub default: Option<&'static str>,
    /// What the cluster uses without a value.
    pub if_empty: Option<&'static str>,
    /// What an empty input of a form shows.
    pub example: &'static str,
    /// All values of a choice. For other kinds, those that forms offer.
    pub choices: Vec<Choice>,
    /// Whether it has any number of values.
    pub is_list: bool,
    /// Whether forms have it.
    pub is_in_forms: bool,
    /// Whether forms show it below "More settings".
    pub is_advanced: bool,
    /// Whether the request contains it.
    pub is_sent: bool,
    /// The fields that a command refuses together with it.
    pub conflicts: &'static [&'static str],
    /// The fields that a command needs together with it.
    pub requires: &'static [&'static str],
    /// Forms show it only while this field has one of these values.
    pub when: Option<(&'static str, &'static [&'static str])>,
    /// Another name under which the API reports its errors.
    pub errors_of: Option<&'static str>,
    parse: Option<Parse<str>>,
}

impl Field {
    fn new(name: &'static str, label: &'static str, kind: FieldKind, value_name: &'static str) -> Self {
        let option = with_hyphens(name.rsplit('.').next().unwrap_or(name));
        let suffix = if matches!(kind, FieldKind::Secret { .. }) { "-file" } else { "" };
        Self {
            name,
            label,
            kind,
            placement: Placement::Option(option + suffix),
            value_name,
            hint: "",
            help: None,
            need: Need::Optional,
            default: None,
            if_empty: None,
            example: "",
            choices: Vec::new(),
            is_list: false,
            is_in_forms: true,
            is_advanced: false,
            is_sent: true,
            conflicts: &[],
            requires: &[],
            when: None,
            errors_of: None,
            parse: None,
        }
    }

    /// Returns a field for text. Like all fields, it is optional, and an option with its own name.
    #[must_use]
    pub fn text(name: &'static str, label: &'static str, value_name: &'static str) -> Self {
        Self::new(name, label, FieldKind::Text, value_name)
    }

    /// See [`FieldKind::Number`].
    #[must_use]
    pub fn number(name: &'static str, label: &'static str) -> Self {
        Self::new(name, label, FieldKind::Number, "NUMBER")
            .parsed(|text| text.parse::<u64>().map_err(|_| "use a whole number"))
    }

    /// See [`FieldKind::Seconds`].
    #[must_use]
    pub fn seconds(name: &'static str, label: &'static str, option: &str) -> Self {
        Self::new(name, label, FieldKind::Seconds, "TIME").option(option).parsed(duration::seconds)
    }

    /// See [`FieldKind::Flag`].
    #[must_use]
    pub fn flag(name: &'static str, label: &'static str) -> Self {
        Self::new(name, label, FieldKind::Flag, "")
    }

    /// Returns a field for one of these values, each with its label.
    #[must_use]
    pub fn choice<V: Serialize>(
        name: &'static str,
        label: &'static str,
        value_name: &'static str,
        values: &[(V, &'static str)],
    ) -> Self {
        Self::new(name, label, FieldKind::Choice, value_name).menu(values)
    }

    /// See [`FieldKind::Reference`]. It is an argument.
    #[must_use]
    pub fn reference(name: &'static str, kind: &'static str, value_name: &'static str) -> Self {
        Self::new(name, "Id or name", FieldKind::Reference(kind), value_name).argument()
    }

    /// Returns the argument for the ID of a key of this kind, such as `API key`.
    #[must_use]
    pub fn credential_id(name: &'static str, kind: &'static str) -> Self {
        Self::reference(name, kind, "ID").label("Id of the key").parsed(|text| {
            let is_id = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
            is_id.then(|| text.to_owned()).ok_or("invalid key id: use one from the list of keys")
        })
    }

    /// Returns a field for a password or a secret URL. Its option ends with `-file`.
    #[must_use]
    pub fn secret(name: &'static str, label: &'static str) -> Self {
        Self::new(name, label, FieldKind::Secret { service: None, is_asked: |_| false }, "FILE")
    }

    /// The same for a token, a key or a client secret, which can also be in a file of variables.
    #[must_use]
    pub fn token(name: &'static str, label: &'static str, service: fn(&Value) -> Service) -> Self {
        Self::new(name, label, FieldKind::Secret { service: Some(service), is_asked: |_| false }, "FILE")
    }

    /// See [`FieldKind::Pem`].
    #[must_use]
    pub fn pem(name: &'static str, label: &'static str) -> Self {
        Self::new(name, label, FieldKind::Pem, "FILE")
    }

    /// Returns the field for further authorities that are trusted for a server.
    #[must_use]
    pub fn roots() -> Self {
        let field = Self::pem("roots", "CA certificates").example("roots.pem").advanced();
        field
            .help("PEM file with CA certificates to trust for the server, in addition to the system's")
            .hint("In PEM. Only if the system doesn't trust the certificate of the server.")
    }

    /// See [`FieldKind::File`].
    #[must_use]
    pub fn file<T: Serialize + 'static, E: Display + 'static>(
        name: &'static str,
        label: &'static str,
        read: fn(&[u8]) -> Result<T, E>,
    ) -> Self {
        Self::new(name, label, FieldKind::File(Arc::new(move |bytes: &[u8]| converted(read(bytes)))), "FILE")
    }

    /// Converts each typed text. The error says what to type.
    #[must_use]
    pub fn parsed<T: Serialize + 'static, E: Display + 'static>(
        self,
        parse: fn(&str) -> Result<T, E>,
    ) -> Self {
        Self { parse: Some(Arc::new(move |text: &str| converted(parse(text)))), ..self }
    }

    /// Makes it a required argument.
    #[must_use]
    pub fn argument(self) -> Self {
        Self { placement: Placement::Argument, need: Need::Always, ..self }
    }

    /// Makes it an option with this name, without `--`.
    #[must_use]
    pub fn option(self, name: &str) -> Self {
        Self { placement: Placement::Option(name.to_owned()), ..self }
    }

    /// Removes it from the command.
    #[must_use]
    pub fn only_in_forms(self) -> Self {
        Self { placement: Placement::Forms, ..self }
    }

    /// Removes it from the forms.
    #[must_use]
    pub fn only_in_command(self) -> Self {
        Self { is_in_forms: false, ..self }
    }

    /// Omits it from the request, for a value that only other steps use.
    #[must_use]
    pub fn unsent(self) -> Self {
        Self { is_sent: false, ..self }
    }

    /// Sets the placeholder for its value in the help.
    #[must_use]
    pub fn value_name(self, value_name: &'static str) -> Self {
        Self { value_name, ..self }
    }

    /// Sets its label.
    #[must_use]
    pub fn label(self, label: &'static str) -> Self {
        Self { label, ..self }
    }

    /// Sets the sentences that explain it.
    #[must_use]
    pub fn hint(self, hint: &'static str) -> Self {
        Self { hint, ..self }
    }

    /// Sets its help in the command, if its label and its hint only fit a form.
    #[must_use]
    pub fn help(self, help: &'static str) -> Self {
        Self { help: Some(help), ..self }
    }

    /// Sets whether it needs a value.
    #[must_use]
    pub fn need(self, need: Need) -> Self {
        Self { need, ..self }
    }

    /// Sets the text that commands send and forms start with.
    #[must_use]
    pub fn default(self, text: &'static str) -> Self {
        Self { default: Some(text), need: Need::InForms, ..self }
    }

    /// Sets what the cluster uses without a value. Commands only name it, and forms start with it if they need a value.
    #[must_use]
    pub fn if_empty(self, text: &'static str) -> Self {
        Self { if_empty: Some(text), ..self }
    }

    /// Sets what an empty input shows. For secrets and files, it is the name of the file in "Show as command".
    #[must_use]
    pub fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    /// Lets forms offer only these values, each with its label.
    #[must_use]
    pub fn menu<V: Serialize>(self, values: &[(V, &'static str)]) -> Self {
        let choice = |(value, label): &(V, &'static str)| {
            let value = to_json(value);
            Choice { word: text_of(&value), value, label }
        };
        Self { choices: values.iter().map(choice).collect(), ..self }
    }

    /// Sets what people type for the choices, in their order, if that differs from the values.
    #[must_use]
    pub fn words(mut self, words: &[&str]) -> Self {
        for (choice, word) in self.choices.iter_mut().zip(words) {
            (*word).clone_into(&mut choice.word);
        }
        self
    }

    /// Lets it have several values: a repeated option, or lines in a form.
    #[must_use]
    pub fn list(self) -> Self {
        Self { is_list: true, ..self }
    }

    /// Shows it below "More settings".
    #[must_use]
    pub fn advanced(self) -> Self {
        Self { is_advanced: true, ..self }
    }

    /// Lets a command ask for a secret, if the function accepts the values so far. Commands always ask for a required one.
    #[must_use]
    pub fn asked_if(mut self, condition: fn(&Value) -> bool) -> Self {
        if let FieldKind::Secret { is_asked, .. } = &mut self.kind {
            *is_asked = condition;
        }
        self
    }

    /// Lets a command refuse it together with these fields.
    #[must_use]
    pub fn conflicts_with(self, conflicts: &'static [&'static str]) -> Self {
        Self { conflicts, ..self }
    }

    /// Lets a command refuse it without these fields.
    #[must_use]
    pub fn requires(self, requires: &'static [&'static str]) -> Self {
        Self { requires, ..self }
    }

    /// Shows it only while another field has one of these values.
    #[must_use]
    pub fn when(self, field: &'static str, values: &'static [&'static str]) -> Self {
        Self { when: Some((field, values)), ..self }
    }

    /// Also shows the errors that the API reports for another field.
    #[must_use]
    pub fn errors_of(self, name: &'static str) -> Self {
        Self { errors_of: Some(name), ..self }
    }

    /// Converts one typed text.
    ///
    /// # Errors
    /// The text has the wrong form.
    pub fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        match (&self.kind, &self.parse) {
            (FieldKind::Choice, _) => {
                let found = self.choices.iter().find(|choice| choice.word.eq_ignore_ascii_case(text));
                converted(found.map(|choice| &choice.value).ok_or("choose one of the listed values"))
            }
            (FieldKind::Flag, _) => Ok((text == "true").into()),
            (_, Some(parse)) => parse(text),
            (_, None) => Ok(text.into()),
        }
    }
}

fn converted(result: Result<impl Serialize, impl Display>) -> Result<Value, InvalidValue> {
    result.map(|value| to_json(&value)).map_err(|error| InvalidValue::new(error.to_string()))
}
