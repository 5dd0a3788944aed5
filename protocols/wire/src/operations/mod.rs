//! Operations: what people can do with an endpoint, as a command, a table and a form.
//!
//! An endpoint declares its operation after `=>`, with the words of the command, the [`Described`] object that it concerns, and
//! any steps of [`Declared`]:
//!
//! ```text
//! /// Delete an alert channel, with its waiting alerts.
//! DeleteAlertChannel(channel: Slug) = DELETE "/alert-channel/{channelId}" { permission: Administrator, response: 200 () }
//! => "alert delete" of AlertChannel
//!     .asks(Ask::ToDelete, "delete the alert channel {channelId}")
//!     .form_for("Remove", "/settings/alerts/{channelId}/remove", |channel| Form::removal(channel).warning("…"));
//! ```
//!
//! These are only descriptions. `clients/pangolinctl/src/operations/` builds the commands from them, and
//! `control/dashboard/src/operations/` the tables, the forms and "Show as command". Both collect the values of the [`Field`]s in
//! one JSON object, which [`Operation::request`] divides into path, query and body. A command or a form that needs more steps can
//! still use its declaration: see those two modules.

mod declared;
mod field;
mod form;
mod object;
#[cfg(test)]
mod tests;

use std::{sync::LazyLock, time::Duration};

use serde_json::Value;

pub use self::{
    declared::Declared,
    field::{Choice, Field, FieldKind, Need, Placement},
    form::{Form, FormPage, Line},
    object::{Cell, CellValue, Column, Described, Object, Row, Shown, State, Subject, Tone},
};
use crate::{
    UpdateFields,
    endpoints::{Declaration, Endpoint},
};

/// The parameter that names an organisation. Commands get it from `--org`, and forms from a menu.
pub const ORG: &str = "orgId";

/// When a command asks before it sends its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// The change can't be undone, so a script needs `--yes`.
    Always,
    /// The same, with a whole statement instead of an action.
    WithStatement,
    /// Only in a terminal, because `undo` reverses the change.
    ToDelete,
    /// Only in a terminal, because access would stay if a script failed.
    ToWithdraw,
}

/// The question of a command.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    /// Who is asked.
    pub ask: Ask,
    /// What the command will do. `{FIELD}` stands for the typed text of a field.
    pub action: &'static str,
    /// The command asks only if this field is given.
    pub only_with: Option<&'static str>,
}

type ReadObjects = Box<dyn Fn(&Value) -> serde_json::Result<Vec<Object>> + Send + Sync>;
type WriteText = Box<dyn Fn(&str, &Value) -> serde_json::Result<String> + Send + Sync>;

/// What a command prints for people. Each function gets the data of the response.
pub enum Output {
    /// The message of the response.
    Message,
    /// A table with one row for each object.
    Table(ReadObjects),
    /// The cells of one object, unless it does not exist.
    Facts(ReadObjects),
    /// A text. The function also gets the message.
    Text(WriteText),
}

/// The settings for which a command has options.
#[derive(Clone, Copy, Debug)]
pub struct SettingOptions {
    /// Selects the settings.
    pub fields: UpdateFields,
    /// Returns the body for a patch.
    pub body: fn(Value) -> Value,
}

/// A command, with the forms that make the same request. [`Declared`] explains its parts.
pub struct Operation {
    /// The endpoint.
    pub endpoint: Declaration,
    /// The words after `pangolinctl`.
    pub words: &'static str,
    /// The help of the command. Its first paragraph is the summary.
    pub about: String,
    /// The text after the options.
    pub examples: Option<&'static str>,
    /// The help of the command above it.
    pub group: Option<&'static str>,
    /// The examples of that command.
    pub group_examples: Option<&'static str>,
    /// The kind of object that it concerns.
    pub subject: Subject,
    /// Its values, in the order of arguments and forms.
    pub fields: Vec<Field>,
    /// Its further options.
    pub settings: Option<SettingOptions>,
    /// Its questions. The command asks the first one that applies.
    pub questions: Vec<Question>,
    /// Changes the values of a command before they are sent.
    pub complete: fn(&mut Value),
    /// What the command prints.
    pub output: Output,
    /// What it prints afterwards, on stderr.
    pub remark: Option<&'static str>,
    /// The time for each attempt of a slow request.
    pub timeout: Option<Duration>,
    /// Whether the command has `--revert-after`.
    pub has_deadline: bool,
    /// Its forms.
    pub forms: Vec<FormPage>,
    query_names: Vec<&'static str>,
    #[cfg(test)]
    body_schema: fn() -> Value,
}

impl std::fmt::Debug for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.words)
    }
}

/// The request of an operation.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// Path and query below [`crate::BASE_PATH`].
    pub uri: String,
    /// The body, if the endpoint has one.
    pub body: Option<Value>,
}

impl Operation {
    /// Returns all operations.
    #[must_use]
    pub fn all() -> &'static [Self] {
        static ALL: LazyLock<Vec<Operation>> = LazyLock::new(crate::endpoints::all_operations);
        &ALL
    }

    /// Returns the first operation of an endpoint.
    #[must_use]
    pub fn of<E: Endpoint>() -> Option<&'static Self> {
        Self::all().iter().find(|operation| operation.endpoint.name == E::DECLARATION.name)
    }

    /// Returns the operations for a kind of object.
    pub fn about(subject: &Subject) -> impl Iterator<Item = &'static Self> + use<> {
        let noun = subject.noun;
        Self::all().iter().filter(move |operation| operation.subject.noun == noun)
    }

    /// Returns whether its path contains a parameter.
    #[must_use]
    pub fn has_parameter(&self, name: &str) -> bool {
        self.endpoint.parameter_names().any(|known| known == name)
    }

    /// Returns the field that identifies its object, if it has one.
    #[must_use]
    pub fn key(&self) -> Option<&Field> {
        let key = self.subject.key.as_ref()?;
        self.fields.iter().find(|field| field.name == key.name)
    }

    /// Divides values into the parameters of path and query, and the body.
    #[must_use]
    pub fn request(&self, values: &Value) -> Request {
        let mut body = values.as_object().cloned().unwrap_or_default();
        body.retain(|name, _| !self.fields.iter().any(|field| field.name == name && !field.is_sent));
        let mut take = |name: &str| body.remove(name).filter(|value| !value.is_null()).as_ref().map(text_of);
        let path = self.endpoint.parameter_names().map(|name| take(name).unwrap_or_default()).collect();
        let query = Vec::from_iter(self.query_names.iter().filter_map(|name| Some((*name, take(name)?))));
        Request { uri: self.endpoint.uri(path, &query), body: self.endpoint.has_body.then(|| body.into()) }
    }
}

/// Returns a value as people type it. Entries of a list are lines.
#[must_use]
pub fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(entries) => entries.iter().map(text_of).collect::<Vec<_>>().join("\n"),
        other => other.to_string(),
    }
}

/// Replaces each `{NAME}` in a template. The inserted texts are not searched again.
pub fn fill(template: &str, mut text: impl FnMut(&str) -> String) -> String {
    let parts = template.split(['{', '}']).enumerate();
    parts.map(|(position, part)| if position % 2 == 1 { text(part) } else { part.to_owned() }).collect()
}
