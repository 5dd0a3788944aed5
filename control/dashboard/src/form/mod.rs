//! Forms that change something. A [`ChangeForm`] describes the fields and the call of the API. The rest is the same for all forms:
//! errors at their field, changes by someone else, repeated requests, and the same change as a command or a file.

mod command;
mod conflict;
mod deadline;
mod field;
mod field_view;
pub(super) mod file;
mod question;
mod second_factor;
mod sentences;
mod settings;
mod submit;
mod values;
mod view;
mod visibility;

use std::{future::Future, sync::Arc};

pub(super) use command::CommandLine;
pub(super) use deadline::DeadlineChoices;
pub(super) use field::{Field, Picker};
use futures_util::future::BoxFuture;
use maud::{Html, html};
use pangolin_wire::{
    AccessPreview, AddressTest, Failure,
    endpoints::{Declaration, Endpoint},
    operations::Operation,
    set_value,
};
pub(super) use sentences::{SENTENCES_METHOD, only_sentences};
use serde::Serialize;
use serde_json::Value;
pub(super) use settings::{Stored, replacing, setting_facts};
pub(super) use submit::{Done, OFFER, Submission, submit};
use values::Values;
pub(super) use visibility::When;

use super::{
    content::{Content, PageError},
    context::PageContext,
};

pub(super) type Prepared = Result<ChangeForm, PageError>;

type Outcome = BoxFuture<'static, Result<Done, Failure>>;
type Action = Box<dyn Fn(Arc<Submission>) -> Outcome + Send + Sync>;
type Ask = Box<dyn Fn(&Value) -> Option<String> + Send + Sync>;
type FromValues<T> = Box<dyn Fn(PageContext, Value) -> BoxFuture<'static, Result<T, Failure>> + Send + Sync>;

/// A line above the button.
struct Consequence {
    text: Html,
    is_warning: bool,
    when: Vec<When>,
}

/// A form with its own page. Other pages can embed it.
pub(super) struct ChangeForm {
    title: String,
    button: String,
    is_dangerous: bool,
    is_wide: bool,
    /// Names and addresses of the pages above it. Cancelling returns to the last one, and so does a change by default.
    parents: Vec<(String, String)>,
    introduction: Html,
    fields: Vec<Field>,
    deadlines: DeadlineChoices,
    consequences: Vec<Consequence>,
    /// Who gets in after the change.
    sentences: Vec<String>,
    /// What the user must type to confirm.
    confirmation: Option<String>,
    /// The endpoint, or the most restricted one if there are several.
    declaration: Declaration,
    uri: String,
    /// Divides the values into path, query and body. None: they are the body.
    operation: Option<&'static Operation>,
    /// Fields of the request that the user can't change.
    fixed: Value,
    tag: Option<String>,
    /// What the form shows of the object outside its fields.
    shown: Value,
    notice: String,
    action: Option<Action>,
    question: Option<Ask>,
    offer: Option<Ask>,
    test: Option<FromValues<AddressTest>>,
    effects: Option<FromValues<AccessPreview>>,
    command: Option<Box<dyn Fn(CommandLine) -> CommandLine + Send + Sync>>,
    file: Option<FromValues<String>>,
    frame: Box<dyn Fn(Content) -> Content + Send + Sync>,
}

impl ChangeForm {
    /// Returns a form that sends its fields to an endpoint. The title is also the text of the button.
    pub(super) fn new<E: Endpoint<Query: Default>>(title: impl Into<String>, endpoint: &E) -> Self {
        Self::for_route(title.into(), E::DECLARATION, endpoint.uri(&Default::default()))
    }

    /// Returns a form whose values also contain the parameters of the operation. The user can't change those in `fixed`.
    pub(super) fn for_operation(title: String, operation: &'static Operation, fixed: Value) -> Self {
        let uri = operation.request(&fixed).uri;
        Self { operation: Some(operation), fixed, ..Self::for_route(title, operation.endpoint.clone(), uri) }
    }

    fn for_route(title: String, declaration: Declaration, uri: String) -> Self {
        Self {
            button: title.clone(),
            title,
            is_dangerous: false,
            is_wide: false,
            parents: Vec::new(),
            introduction: html! {},
            fields: Vec::new(),
            deadlines: DeadlineChoices::None,
            consequences: Vec::new(),
            sentences: Vec::new(),
            confirmation: None,
            declaration,
            uri,
            operation: None,
            fixed: Value::Object(serde_json::Map::new()),
            tag: None,
            shown: Value::Null,
            notice: "Saved".to_owned(),
            action: None,
            question: None,
            offer: None,
            test: None,
            effects: None,
            command: None,
            file: None,
            frame: Box::new(|content| content),
        }
    }

    /// Sets the text of the button: the action and the object.
    pub(super) fn button(self, text: impl Into<String>) -> Self {
        Self { button: text.into(), ..self }
    }

    /// Marks a form with which something is lost or stopped.
    pub(super) fn dangerous(self) -> Self {
        Self { is_dangerous: true, ..self }
    }

    /// Shows choices as cards. On a large screen, the fields are in three columns, and the outcome is beside them.
    pub(crate) fn wide(self) -> Self {
        Self { is_wide: true, ..self }
    }

    /// Adds a page above the form, starting at the top.
    pub(super) fn below(mut self, name: impl Into<String>, address: impl Into<String>) -> Self {
        self.parents.push((name.into(), address.into()));
        self
    }

    /// Announces the recent sign-in for a change that always gives access, although its endpoint does not.
    pub(super) fn giving_access(mut self) -> Self {
        self.declaration.options.recent_sign_in = true;
        self
    }

    /// Sets what is shown between the heading and the fields.
    pub(super) fn introduction(self, introduction: Html) -> Self {
        Self { introduction, ..self }
    }

    pub(super) fn fields(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        self.fields.extend(fields);
        self
    }

    /// Replaces the field with the same name, for example by a menu of the objects that exist now.
    pub(super) fn with_field(mut self, field: Field) -> Self {
        match self.fields.iter_mut().find(|known| known.name == field.name) {
            Some(known) => *known = field,
            None => self.fields.push(field),
        }
        self
    }

    /// Fills the fields that were added so far with the values at their paths in an object.
    pub(super) fn filled_from(mut self, object: &impl Serialize) -> Self {
        let object = serde_json::to_value(object).unwrap_or_default();
        self.fields.iter_mut().for_each(|field| field.fill_from(&object));
        self
    }

    /// Sets the JSON object to which the fields are added.
    pub(super) fn fixed(self, fixed: Value) -> Self {
        Self { fixed, ..self }
    }

    /// Returns that object.
    pub(super) fn fixed_values(&self) -> &Value {
        &self.fixed
    }

    /// Adds one value to that object.
    pub(super) fn with_fixed(mut self, path: &str, value: impl Into<Value>) -> Self {
        set_value(&mut self.fixed, path, value.into());
        self
    }

    /// Says above the button what the change causes.
    pub(super) fn consequence(self, text: impl maud::ToHtml) -> Self {
        self.consequence_when([], text)
    }

    /// The same, only while all these choices are made.
    pub(super) fn consequence_when(mut self, when: impl Into<Vec<When>>, text: impl maud::ToHtml) -> Self {
        self.consequences.push(Consequence { text: text.to_html(), is_warning: false, when: when.into() });
        self
    }

    /// Says above the button what can't be undone, or what makes the next failure worse.
    pub(super) fn warning(mut self, text: impl maud::ToHtml) -> Self {
        self.consequences.push(Consequence { text: text.to_html(), is_warning: true, when: Vec::new() });
        self
    }

    /// Asks the user to type a name.
    pub(super) fn confirmed_by(self, name: impl Into<String>) -> Self {
        Self { confirmation: Some(name.into()), ..self }
    }

    /// Asks before the change if the function returns a warning for the values of the fields. Harms need none, because the API asks.
    pub(super) fn question(self, ask: impl Fn(&Value) -> Option<String> + Send + Sync + 'static) -> Self {
        Self { question: Some(Box::new(ask)), ..self }
    }

    /// Adds a button to a question, for a change without its consequence. After it, the values of the form contain [`OFFER`].
    pub(super) fn offer(self, text: impl Fn(&Value) -> Option<String> + Send + Sync + 'static) -> Self {
        Self { offer: Some(Box::new(text)), ..self }
    }

    /// Tests an address on request, and before the change. After a failed test, the user can still make the change.
    pub(super) fn test<F: Future<Output = Result<AddressTest, Failure>> + Send + 'static>(
        self,
        test: impl Fn(PageContext, Value) -> F + Send + Sync + 'static,
    ) -> Self {
        Self { test: Some(Box::new(move |ctx, body| Box::pin(test(ctx, body)))), ..self }
    }

    /// Shows whom the change would have refused or admitted: on request, and before it is saved if there is anyone.
    pub(super) fn effects<F: Future<Output = Result<AccessPreview, Failure>> + Send + 'static>(
        self,
        find: impl Fn(PageContext, Value) -> F + Send + Sync + 'static,
    ) -> Self {
        Self { effects: Some(Box::new(move |ctx, body| Box::pin(find(ctx, body)))), ..self }
    }

    /// Refuses the change if any part of the object has changed. Without a tag, only the values of the fields are compared.
    pub(super) fn if_match(self, tag: Option<String>) -> Self {
        Self { tag, ..self }
    }

    /// Refuses the change if this value has changed. For objects without an `ETag`.
    pub(super) fn if_unchanged(self, value: &impl Serialize) -> Self {
        Self { shown: serde_json::to_value(value).unwrap_or_default(), ..self }
    }

    /// Sets what the next page says, in the past tense.
    pub(super) fn notice(self, text: impl Into<String>) -> Self {
        Self { notice: text.into(), ..self }
    }

    /// Replaces the call of the endpoint, for example to make several calls or to show a secret.
    pub(super) fn action<F: Future<Output = Result<Done, Failure>> + Send + 'static>(
        self,
        action: impl Fn(Arc<Submission>) -> F + Send + Sync + 'static,
    ) -> Self {
        Self { action: Some(Box::new(move |submission| Box::pin(action(submission)))), ..self }
    }

    /// Describes the same change as a command of `pangolinctl`. Without one, the form shows its request to the API.
    pub(super) fn command(self, write: impl Fn(CommandLine) -> CommandLine + Send + Sync + 'static) -> Self {
        Self { command: Some(Box::new(write)), ..self }
    }

    /// Describes the same change as a file for `apply`. The function gets the values of the fields.
    pub(super) fn file<F: Future<Output = Result<String, Failure>> + Send + 'static>(
        self,
        write: impl Fn(PageContext, Value) -> F + Send + Sync + 'static,
    ) -> Self {
        Self { file: Some(Box::new(move |ctx, body| Box::pin(write(ctx, body)))), ..self }
    }

    /// Changes the page of the form, for example to add the steps of the first run.
    pub(super) fn framed(self, frame: impl Fn(Content) -> Content + Send + Sync + 'static) -> Self {
        Self { frame: Box::new(frame), ..self }
    }

    fn back(&self) -> &str {
        self.parents.last().map_or("/", |(_, address)| address)
    }
}

/// See [`crate::fuzz`]: any form can be read, and its values stay single words of a command.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(bytes: &[u8]) {
    if let Ok(values) = Values::decode(bytes) {
        for field in
            [Field::text("a.b", ""), Field::number("a", ""), Field::lines("a", ""), Field::check("a", "")]
        {
            let _ = field.read(&values);
        }
    }
    assert!(!pangolin_core::values::shell_word(String::from_utf8_lossy(bytes)).contains(char::is_control));
}
