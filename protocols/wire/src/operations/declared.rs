//! The steps with which an endpoint declares its operation.

use std::{marker::PhantomData, time::Duration};

use serde::Serialize;

use super::{
    Ask, Described, Field, Form, FormPage, Object, Operation, Output, Question, SettingOptions, Subject,
};
use crate::{
    Update,
    endpoints::{Declaration, Endpoint, Query},
    read_json,
};

/// An operation of the endpoint `E` for objects of the type `T`. The types let the compiler check its functions.
pub struct Declared<E, T>(Box<Operation>, PhantomData<(E, T)>);

fn operation(endpoint: Declaration, words: &'static str, subject: Subject) -> Box<Operation> {
    let summary = endpoint.doc.lines().next().unwrap_or_default();
    let key = subject.key.clone().filter(|key| endpoint.parameter_names().any(|name| name == key.name));
    Box::new(Operation {
        about: summary.trim().trim_end_matches('.').to_owned(),
        endpoint,
        words,
        examples: None,
        group: None,
        group_examples: None,
        subject,
        fields: Vec::from_iter(key),
        settings: None,
        questions: Vec::new(),
        complete: |_| {},
        output: Output::Message,
        remark: None,
        timeout: None,
        has_deadline: false,
        forms: Vec::new(),
        query_names: Vec::new(),
        #[cfg(test)]
        body_schema: serde_json::Value::default,
    })
}

impl<E: Endpoint, T: Described> Declared<E, T> {
    /// Starts an operation. Its help is the first line of the endpoint's comment. If the path contains the key of the object, that
    /// is its first field.
    pub(crate) fn new(words: &'static str) -> Self {
        let mut operation = operation(E::DECLARATION, words, T::subject());
        operation.query_names = E::Query::describe().iter().map(|parameter| parameter.name).collect();
        #[cfg(test)]
        {
            operation.body_schema = super::tests::schema::<E::Body>;
        }
        Self(operation, PhantomData)
    }

    pub(crate) fn finish(self) -> Operation {
        *self.0
    }

    /// Replaces the help of the command.
    #[must_use]
    pub fn about(mut self, text: &str) -> Self {
        text.clone_into(&mut self.0.about);
        self
    }

    /// Sets the text after the options.
    #[must_use]
    pub fn examples(mut self, text: &'static str) -> Self {
        self.0.examples = Some(text);
        self
    }

    /// Sets the help of the command above it. One operation of each group needs this, unless the group has hand-written commands.
    #[must_use]
    pub fn group(mut self, about: &'static str) -> Self {
        self.0.group = Some(about);
        self
    }

    /// Sets the examples of the command above it.
    #[must_use]
    pub fn group_examples(mut self, text: &'static str) -> Self {
        self.0.group_examples = Some(text);
        self
    }

    /// Adds the key of the object as a field, for a request that has it in its body.
    #[must_use]
    pub fn with_key(self) -> Self {
        let key = self.0.subject.key.clone();
        self.fields(key)
    }

    /// Adds fields. One with the name of an earlier field replaces that.
    #[must_use]
    pub fn fields(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        for field in fields {
            self.0.fields.retain(|known| known.name != field.name);
            self.0.fields.push(field);
        }
        self
    }

    /// Adds an option for each setting in the body. The command needs at least one.
    #[must_use]
    pub fn updates(mut self) -> Self
    where
        E::Body: Update,
    {
        let body = |patch| to_json(&<E::Body>::from_patch(patch));
        self.0.settings = Some(SettingOptions { fields: <E::Body>::FIELDS, body });
        self
    }

    /// Lets the command ask first: see [`Question`].
    #[must_use]
    pub fn asks(mut self, ask: Ask, action: &'static str) -> Self {
        self.0.questions.push(Question { ask, action, only_with: None });
        self
    }

    /// The same, only if a field is given.
    #[must_use]
    pub fn asks_with(mut self, field: &'static str, ask: Ask, action: &'static str) -> Self {
        self.0.questions.push(Question { ask, action, only_with: Some(field) });
        self
    }

    /// Changes the values of the command before they are sent. Forms use [`Form::fixed`] instead.
    #[must_use]
    pub fn completes(mut self, complete: fn(&mut serde_json::Value)) -> Self {
        self.0.complete = complete;
        self
    }

    /// Gives each attempt of the request this much time.
    #[must_use]
    pub fn slow(mut self, timeout: Duration) -> Self {
        self.0.timeout = Some(timeout);
        self
    }

    /// Adds the option `--revert-after`.
    #[must_use]
    pub fn temporary(mut self) -> Self {
        self.0.has_deadline = true;
        self
    }

    /// Prints the objects of the response as a table. The dashboard reads its list with this operation.
    #[must_use]
    pub fn lists(mut self, objects: fn(E::Response) -> Vec<T>) -> Self {
        self.0.output = Output::Table(Box::new(move |data| {
            Ok(objects(E::read_response(data)?).iter().map(Object::of).collect())
        }));
        self
    }

    /// Prints all cells of the object in the response. If it only reads, the dashboard gets the object with this operation.
    #[must_use]
    pub fn shows(mut self, object: fn(E::Response) -> T) -> Self {
        self.0.output = Output::Facts(Box::new(move |data| {
            let object = object(E::read_response(data)?);
            Ok(Vec::from_iter(object.exists().then(|| Object::of(&object))))
        }));
        self
    }

    /// Prints the text for the message and the data of the response.
    #[must_use]
    pub fn prints(mut self, text: fn(&str, E::Response) -> String) -> Self {
        self.0.output =
            Output::Text(Box::new(move |message, data| Ok(text(message, E::read_response(data)?))));
        self
    }

    /// Prints a sentence afterwards. It goes to stderr, so that the output can be piped into a file.
    #[must_use]
    pub fn remark(mut self, text: &'static str) -> Self {
        self.0.remark = Some(text);
        self
    }

    /// Adds a form that needs no existing object. Its title is the text of the link beside the list.
    #[must_use]
    pub fn form(mut self, path: &'static str, form: fn() -> Form) -> Self {
        self.0.forms.push(FormPage { path, verb: None, describe: Box::new(move |_| Some(form())) });
        self
    }

    /// Adds a form for an existing object, with a link `verb` in its row. The key of the object is a parameter of the path, or
    /// else of its query. A form without an object can have the same path, and is used if there is no such object.
    #[must_use]
    pub fn form_for(mut self, verb: &'static str, path: &'static str, form: fn(&T) -> Form) -> Self {
        let describe = move |object: Option<&Object>| Some(form(&read_json(&object?.value).ok()?));
        self.0.forms.push(FormPage { path, verb: Some(verb), describe: Box::new(describe) });
        self
    }
}

pub(super) fn to_json(value: &impl Serialize) -> serde_json::Value {
    serde_json::to_value(value).unwrap_or_default()
}
