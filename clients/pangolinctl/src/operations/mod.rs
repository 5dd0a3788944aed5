//! Runs the operations that endpoints declare: see [`pangolin_wire::operations`].
//!
//! `parser.rs` adds their commands, `values.rs` reads files and looks up names, and `output.rs` prints the response. A command that needs
//! further steps is a variant such as `Add(Declared<PutBlockList>)` in a hand-written enum. It gets the declared options, and calls
//! the methods of [`Call`] itself.

mod output;
mod parser;
mod values;

use clap::ArgMatches;
use pangolin_wire::{
    ClientResponse,
    operations::{Ask, Operation, Question, fill},
};
use serde_json::{Value, json};

pub(crate) use self::{
    output::table,
    parser::{Declared, WithOperations},
};
use crate::{failure::Failure, print, session::Session, settings::Options};

/// An operation, with what was typed for it.
#[derive(Debug)]
pub(crate) struct Call {
    operation: &'static Operation,
    /// The name of each given field, with its texts.
    typed: Vec<(&'static str, Vec<String>)>,
    settings: Option<Options<()>>,
    /// Values that a hand-written step has added.
    added: Value,
}

impl Call {
    fn new(operation: &'static Operation, matches: &ArgMatches) -> Self {
        let typed =
            operation.fields.iter().filter_map(|field| Some((field.name, parser::texts(field, matches)?)));
        let settings = operation
            .settings
            .map(|all| Options::read(all.fields.kind, |setting| all.fields.has_option(setting), matches));
        Self { operation, typed: typed.collect(), settings, added: json!({}) }
    }

    /// Returns the call of the chosen command, if that is an operation.
    pub(crate) fn chosen(mut matches: &ArgMatches) -> Option<Self> {
        let mut words = Vec::new();
        while let Some((word, inner)) = matches.subcommand() {
            words.push(word);
            matches = inner;
        }
        let words = words.join(" ");
        Some(Self::new(Operation::all().iter().find(|operation| operation.words == words)?, matches))
    }

    fn texts(&self, field: &str) -> Option<&[String]> {
        self.typed.iter().find(|(name, _)| *name == field).map(|(_, texts)| texts.as_slice())
    }

    /// Returns the text that was typed for a field.
    pub(crate) fn typed(&self, field: &str) -> Option<&str> {
        self.texts(field)?.first().map(String::as_str)
    }

    /// Forgets what was typed for a field.
    pub(crate) fn remove(&mut self, field: &str) {
        self.typed.retain(|(name, _)| *name != field);
    }

    /// Sends this value, whatever was typed.
    pub(crate) fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.remove(field);
        pangolin_wire::set_value(&mut self.added, field, value.into());
    }

    /// Makes all steps of the command.
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let values = self.values(session).await?;
        self.ask(session, &values).await?;
        self.print(session, &self.send(session, &values).await?)
    }

    /// Asks the question of the operation.
    pub(crate) async fn ask(&self, session: &Session, values: &Value) -> Result<(), Failure> {
        let Operation { questions, endpoint, .. } = self.operation;
        let applies =
            |question: &&Question| question.only_with.is_none_or(|field| self.texts(field).is_some());
        let Some(question) = questions.iter().find(applies) else { return Ok(()) };
        let confirmation = &session.confirmation;
        if endpoint.can_preview() && !endpoint.has_body {
            let uri = self.operation.request(values).uri;
            confirmation.explain_request(session, endpoint.method.clone(), &uri).await;
        }
        let action = fill(question.action, |field| self.texts(field).unwrap_or_default().join(" "));
        let action = action.trim_end();
        match question.ask {
            Ask::Always => confirmation.ask(action),
            Ask::WithStatement => confirmation.confirm(action),
            Ask::ToDelete => confirmation.ask_to_delete(action),
            Ask::ToWithdraw => confirmation.ask_to_withdraw(action),
        }
    }

    /// Sends the request for these values.
    pub(crate) async fn send(&self, session: &Session, values: &Value) -> Result<ClientResponse, Failure> {
        let Operation { endpoint, subject, timeout, .. } = self.operation;
        if let Some(org) = &session.org
            && session.is_org_typed
            && subject.ignores_org
        {
            print::remark(&format!("A {} applies to all organisations, not only to {org}.", subject.noun));
        }
        let request = self.operation.request(values);
        session.request_to(endpoint.method.clone(), &request.uri, request.body, *timeout).await
    }
}
