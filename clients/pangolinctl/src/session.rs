//! Requests to the API, and output of its responses.

use std::{path::PathBuf, time::Duration};

use http::Method;
use pangolin_core::{
    Revision, Slug, decode_text,
    values::{credentials::Service, shell_word},
};
use pangolin_wire::{
    ChangePreview, Client, ClientError, ClientResponse, NEEDS_CONFIRMATION, PREVIEW_PREFIX, ServedReport,
    endpoints::Endpoint, pagination,
};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::{
    args::{Global, Output},
    confirm::Confirmation,
    escape,
    failure::Failure,
    pending::TemporaryChange,
    print,
};

/// Local socket of pangolind if it was installed as a package.
const SOCKET: &str = "/run/pangolin/pangolin.sock";

/// Most questions about one change. Its harms can change while the user reads them.
const QUESTIONS_MAX: usize = 3;

/// Connection to the API and output options of a command.
#[derive(Debug)]
pub(crate) struct Session {
    client: Client,
    output: Output,
    /// The organisation of `--org`.
    pub(crate) org: Option<Slug>,
    /// Whether it comes from the option, and not from its variable.
    pub(crate) is_org_typed: bool,
    /// The file of `--ca-file`.
    pub(crate) ca_file: Option<PathBuf>,
    /// With `--revert-after`, the change of the command.
    temporary: Option<TemporaryChange>,
    /// The warnings that were printed. A preview has the same ones as its change.
    warned: std::sync::Mutex<std::collections::BTreeSet<String>>,
    /// The start of a command that reaches the same cluster in the same way.
    program: String,
    /// The changes of the command that an undo can revert, in their order.
    undoable: std::sync::Mutex<Vec<Revision>>,
    /// The option `--yes`.
    pub(crate) confirmation: Confirmation,
    /// The harms that the user has accepted, as entries of the header.
    accepted: std::sync::Mutex<Vec<String>>,
}

impl Session {
    /// Creates a session without sending anything. Requests are repeated for `default_timeout` if there is no
    /// `--timeout`.
    pub(crate) fn open(global: &Global, default_timeout: Duration) -> Result<Self, Failure> {
        let client = match (&global.socket, &global.endpoint) {
            (Some(socket), _) => Client::unix(socket),
            (None, Some(endpoint)) => {
                let key = key(global.key_file.as_ref())?;
                let ca = global.ca_file.as_ref().map(read).transpose()?;
                Client::https(endpoint, &key, ca.as_deref())?
            }
            (None, None) => {
                let socket = std::env::var_os("PANGOLIN_SOCKET").filter(|path| !path.is_empty());
                Client::unix(socket.map_or_else(|| SOCKET.into(), PathBuf::from))
            }
        };
        let client = client.with_deadline(global.timeout.unwrap_or(default_timeout)).preferring_latest();
        let client = client.with_message(global.message.clone().unwrap_or_default());
        Ok(Self {
            client,
            output: global.output,
            org: global.org.clone(),
            is_org_typed: global.is_org_typed,
            ca_file: global.ca_file.clone(),
            temporary: global.revert_after.map(TemporaryChange::new),
            warned: Default::default(),
            undoable: Default::default(),
            confirmation: Confirmation::new(global.is_confirmed),
            accepted: Default::default(),
            program: program_with_connection(global),
        })
    }

    /// Makes changes depend on an `ETag`.
    pub(crate) fn if_match(self, tag: Option<String>) -> Self {
        Self { client: self.client.if_match(tag), ..self }
    }

    /// Lets each change wait until it is served, at most for `limit`.
    pub(crate) fn until_served(self, limit: Option<Duration>) -> Self {
        Self { client: self.client.until_served(limit), ..self }
    }

    /// Returns where the changes are served.
    pub(crate) fn served(&self) -> ServedReport {
        self.client.served()
    }

    /// Waits until all earlier changes are served, at most for `limit`.
    pub(crate) async fn wait_until_served(&self, limit: Duration) -> Result<ServedReport, Failure> {
        Ok(self.client.wait_until_served(limit).await?.map(ServedReport::Reported).unwrap_or_default())
    }

    /// Returns the value of `--revert-after`.
    pub(crate) fn revert_after(&self) -> Option<Duration> {
        self.temporary.as_ref().map(|change| change.time)
    }

    /// Refuses `--revert-after`, for a command that only shows something with its current options.
    pub(crate) fn refuse_deadline(&self) -> Result<(), Failure> {
        match self.temporary {
            Some(_) => Err(Failure::usage("--revert-after needs a change: for the options, see --help")),
            None => Ok(()),
        }
    }

    /// Prints the deadline of the command's change, unless it has none, or the output contains it already.
    pub(crate) fn announce_deadline(&self) {
        if let Some(change) = &self.temporary {
            change.announce(self.is_json());
        }
    }

    /// Tells a person how to revert the changes of the command.
    pub(crate) fn announce_undo(&self) {
        /// An import has more, and its own way back.
        const COMMANDS_MAX: usize = 3;
        let Ok(undoable) = self.undoable.lock() else { return };
        if self.is_watched() && (1..=COMMANDS_MAX).contains(&undoable.len()) {
            let commands: Vec<String> =
                undoable.iter().rev().map(|at| format!("{} undo {at}", self.program)).collect();
            print::remark(&format!("To undo this: {}", commands.join(" && ")));
        }
    }

    /// Prints the result of a command as JSON, with the deadline of its change.
    pub(crate) fn print_json(&self, result: &serde_json::Value) -> Result<(), Failure> {
        match &self.temporary {
            Some(change) => print::json(&change.add_to(result.clone())),
            None => print::json(result),
        }
    }

    /// Whether to print JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.output == Output::Json
    }

    /// Whether a person reads the output: it goes to a terminal, and is not JSON.
    pub(crate) fn is_watched(&self) -> bool {
        print::on_terminal() && !self.is_json()
    }

    /// The address of the API, or the path of the local socket.
    pub(crate) fn endpoint(&self) -> &str {
        self.client.endpoint()
    }

    /// Whether it uses the local socket of a node.
    pub(crate) fn is_local(&self) -> bool {
        self.remote().is_none()
    }

    /// Host and port of the API, unless it uses the local socket of a node.
    pub(crate) fn remote(&self) -> Option<(String, u16)> {
        let endpoint: http::Uri = self.endpoint().parse().ok()?;
        let host = endpoint.host().filter(|_| endpoint.scheme_str() == Some("https"))?;
        Some((host.to_owned(), endpoint.port_u16().unwrap_or(443)))
    }

    /// Calls an endpoint that has no body. A list contains all its entries, also those on further pages.
    pub(crate) async fn call<E: Endpoint<Body = (), Query: Default>>(
        &self,
        endpoint: E,
    ) -> Result<ClientResponse, Failure> {
        self.query(endpoint, &E::Query::default()).await
    }

    /// Like [`Self::call`], with query parameters.
    pub(crate) async fn query<E: Endpoint<Body = ()>>(
        &self,
        endpoint: E,
        query: &E::Query,
    ) -> Result<ClientResponse, Failure> {
        self.request(endpoint, query, &(), None).await
    }

    /// Like [`Self::query`], for a question about the past, for which the node replays its log.
    pub(crate) async fn query_past<E: Endpoint<Body = ()>>(
        &self,
        endpoint: E,
        query: &E::Query,
    ) -> Result<ClientResponse, Failure> {
        let client = self.client.for_replays();
        Ok(self.received(client.send(Method::GET, &endpoint.uri(query), None, Uuid::new_v4()).await?))
    }

    /// Calls an endpoint with a body.
    pub(crate) async fn send<E: Endpoint<Query: Default>>(
        &self,
        endpoint: E,
        body: &E::Body,
    ) -> Result<ClientResponse, Failure> {
        self.request(endpoint, &E::Query::default(), body, None).await
    }

    /// Calls any endpoint. Slow requests need a `timeout` for each attempt.
    pub(crate) async fn request<E: Endpoint>(
        &self,
        endpoint: E,
        query: &E::Query,
        body: &E::Body,
        timeout: Option<Duration>,
    ) -> Result<ClientResponse, Failure> {
        self.request_to(E::DECLARATION.method, &endpoint.uri(query), body_of::<E>(body)?, timeout).await
    }

    /// The same without the types of an endpoint.
    pub(crate) async fn request_to(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
        timeout: Option<Duration>,
    ) -> Result<ClientResponse, Failure> {
        let is_read = method == Method::GET;
        let mut answer = self.exchange(method, path, body, timeout).await?;
        if is_read {
            let get = |path: String| async move { self.get_page(&path).await.map(|page| page.data) };
            pagination::complete(&mut answer.data, path, get).await?;
        }
        Ok(answer)
    }

    /// Like [`Self::send`], for a separate step to which `--revert-after` does not apply. It must give no lasting access.
    pub(crate) async fn send_without_deadline<E: Endpoint<Query: Default>>(
        &self,
        endpoint: E,
        body: &E::Body,
    ) -> Result<ClientResponse, Failure> {
        let path = endpoint.uri(&E::Query::default());
        let body = body_of::<E>(body)?;
        Ok(self.received(self.send_confirmed(E::DECLARATION.method, &path, body, None).await?))
    }

    /// Returns the sentences about what a call would do to access. There are none if it would fail.
    pub(crate) async fn preview(&self, method: Method, path: &str) -> Vec<String> {
        let path = format!("{PREVIEW_PREFIX}{path}");
        let Ok(answer) = self.client.send(method, &path, None, Uuid::new_v4()).await else {
            return Vec::new();
        };
        let effects = self.parse::<ChangePreview>(&answer).map(|preview| preview.effects).unwrap_or_default();
        effects.iter().map(|effect| effect.sentences(None)).collect()
    }

    /// Sends one request. With `--revert-after`, a writing one gets the deadline.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
        timeout: Option<Duration>,
    ) -> Result<ClientResponse, Failure> {
        let temporary = self.temporary.as_ref().filter(|_| method != Method::GET);
        let path = temporary.map_or_else(|| path.to_owned(), |change| change.path(path));
        let answer = self.send_confirmed(method, &path, body, timeout).await?;
        temporary.map_or(Ok(()), |change| change.confirm(&answer))?;
        if let Ok(mut undoable) = self.undoable.lock() {
            undoable.extend(answer.undo);
        }
        Ok(self.received(answer))
    }

    /// Sends a request, and again if the user accepts its harms.
    async fn send_confirmed(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
        timeout: Option<Duration>,
    ) -> Result<ClientResponse, Failure> {
        let mut questions = 0;
        loop {
            let client =
                self.client.confirming(self.accepted.lock().map(|all| all.clone()).unwrap_or_default());
            let (method, body, id) = (method.clone(), body.clone(), Uuid::new_v4());
            let result = match timeout {
                Some(timeout) => client.send_within(method, path, body, id, timeout).await,
                None => client.send(method, path, body, id).await,
            };
            let refusal = match result {
                Err(ClientError::Refused(refusal))
                    if refusal.reason.as_deref() == Some(NEEDS_CONFIRMATION) =>
                {
                    refusal
                }
                result => return Ok(result?),
            };
            questions += 1;
            let accepted =
                if questions > QUESTIONS_MAX { None } else { self.confirmation.accept(&refusal.harms)? };
            let Some(accepted) = accepted else {
                return Err(Failure::from(ClientError::Refused(refusal))
                    .hint("To make the change anyway, add --yes."));
            };
            self.accept(accepted);
            // The response repeats them as warnings, which a person has read already.
            if !self.confirmation.is_given()
                && let Ok(mut warned) = self.warned.lock()
            {
                warned.extend(refusal.harms.iter().flat_map(|harm| harm.messages.clone()));
            }
        }
    }

    /// Lets the changes of the command confirm these harms.
    pub(crate) fn accept(&self, entries: impl IntoIterator<Item: Into<String>>) {
        if let Ok(mut accepted) = self.accepted.lock() {
            accepted.extend(entries.into_iter().map(Into::into));
        }
    }

    /// Sends a GET request. A list contains only its first page.
    pub(crate) async fn get_page(&self, path: &str) -> Result<ClientResponse, Failure> {
        Ok(self.received(self.client.send(Method::GET, path, None, Uuid::new_v4()).await?))
    }

    /// Returns the data of a GET request whose warnings don't concern the command.
    pub(crate) async fn get_without_warnings(&self, path: &str) -> Result<serde_json::Value, Failure> {
        Ok(self.client.send(Method::GET, path, None, Uuid::new_v4()).await?.data)
    }

    /// Sends a PUT request that can take up to `timeout`.
    pub(crate) async fn put_within(
        &self,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<ClientResponse, Failure> {
        self.exchange(Method::PUT, path, Some(json(body)?), Some(timeout)).await
    }

    /// Escapes the message of a response, and prints its warnings. Commands print those in the data themselves.
    fn received(&self, mut answer: ClientResponse) -> ClientResponse {
        answer.message = escape::line(&answer.message);
        if self.is_watched() {
            answer.message = print::with_short_times(&answer.message);
        }
        let in_data = answer.data["warnings"].as_array().map(Vec::as_slice).unwrap_or_default();
        answer.warnings.retain(|warning| !in_data.iter().any(|known| known == warning));
        if self.is_json() && !answer.warnings.is_empty() {
            print::remark(&serde_json::json!({ "warnings": answer.warnings }).to_string());
        }
        self.warn(&answer.warnings);
        answer
    }

    /// Decodes the data of a response. Unless the output is JSON, each text is escaped, and has only one line.
    pub(crate) fn parse<T: DeserializeOwned>(&self, answer: &ClientResponse) -> Result<T, Failure> {
        if self.is_json() {
            return self.parse_exact(answer);
        }
        let message = String::new();
        let warnings = Vec::new();
        let data = escape::texts(&answer.data);
        self.parse_exact(&ClientResponse {
            message,
            warnings,
            data,
            deadline: None,
            harms: Vec::new(),
            ..*answer
        })
    }

    /// Decodes the data of a response without escaping it: for files, and for values that are sent back.
    pub(crate) fn parse_exact<T: DeserializeOwned>(&self, answer: &ClientResponse) -> Result<T, Failure> {
        Ok(answer.parse(self.client.endpoint())?)
    }

    /// Prints the data of a response as JSON, or the text with several lines that `document` selects.
    pub(crate) fn show_document<T: DeserializeOwned>(
        &self,
        answer: &ClientResponse,
        document: impl FnOnce(T) -> String,
    ) -> Result<(), Failure> {
        if self.is_json() {
            return print::json(&answer.data);
        }
        print::line(document(self.parse_exact(answer)?).trim_end())
    }

    /// Prints the data of a response as JSON, or as text from `human`.
    pub(crate) fn show<T: DeserializeOwned>(
        &self,
        answer: &ClientResponse,
        human: impl FnOnce(T) -> String,
    ) -> Result<(), Failure> {
        if self.is_json() {
            return self.print_json(&answer.data);
        }
        print::line(&self.parse(answer).map_or_else(|_| unknown_values(answer), human))
    }

    /// Prints the result of a change: the data of the response as JSON, or its message.
    pub(crate) fn done(&self, answer: &ClientResponse) -> Result<(), Failure> {
        if self.is_json() { self.print_json(&answer.data) } else { print::line(&answer.message) }
    }

    /// Prints warnings to stderr. JSON contains them already.
    pub(crate) fn warn<'a>(&self, warnings: impl IntoIterator<Item = &'a String>) {
        if !self.is_json() {
            // A harm can repeat another warning after the name of its object.
            let is_new = |text: &&String| {
                self.warned.lock().map_or(true, |mut warned| {
                    !warned.iter().any(|known| known.ends_with(text.as_str()))
                        && warned.insert((*text).clone())
                })
            };
            for warning in warnings.into_iter().filter(is_new) {
                print::remark(&format!("warning: {}", print::sentence(&escape::line(warning))));
            }
        }
    }
}

/// Returns the name of the program with the options that select the cluster. Variables are still set for the next command.
fn program_with_connection(global: &Global) -> String {
    let text = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let options = [
        ("--socket", "PANGOLIN_SOCKET", text(&global.socket)),
        ("--endpoint", "PANGOLIN_ENDPOINT", global.endpoint.clone().filter(|_| global.socket.is_none())),
        ("--ca-file", "PANGOLIN_CA_FILE", text(&global.ca_file)),
    ];
    let mut words = vec![
        if std::env::var_os("SUDO_USER").is_some() { "sudo pangolinctl" } else { "pangolinctl" }.to_owned(),
    ];
    for (option, variable, value) in options {
        if value != std::env::var(variable).ok() {
            words.extend(value.map(|value| format!("{option} {}", shell_word(value))));
        }
    }
    words.extend(text(&global.key_file).map(|file| format!("--key-file {}", shell_word(file))));
    words.join(" ")
}

/// Returns the data of a response of a later version as JSON, because a table with a guessed value could be wrong.
pub(crate) fn unknown_values(answer: &ClientResponse) -> String {
    print::remark(
        "The node has sent values that this pangolinctl does not know, so it prints JSON. Upgrade pangolinctl.",
    );
    format!("{:#}", answer.data)
}

/// Returns the body of a request to an endpoint.
fn body_of<E: Endpoint>(body: &E::Body) -> Result<Option<serde_json::Value>, Failure> {
    E::DECLARATION.has_body.then(|| json(body)).transpose()
}

pub(crate) fn json(body: &impl Serialize) -> Result<serde_json::Value, Failure> {
    serde_json::to_value(body)
        .map_err(|error| Failure::new(format!("can't write the request as JSON: {error}")))
}

fn key(file: Option<&PathBuf>) -> Result<String, Failure> {
    let key = match file {
        Some(file) => read_text(file)?,
        None => std::env::var("PANGOLIN_KEY").ok().filter(|key| !key.is_empty()).ok_or_else(|| {
            Failure::usage("--endpoint needs an API key").hint("Use --key-file FILE or set PANGOLIN_KEY.")
        })?,
    };
    // The name of the variable is not printed, because every command would do so, and only one name counts.
    let found =
        Service::CLUSTER_API.find(&key).map_err(|error| crate::secret::invalid(error).into_usage())?;
    let key = found.value.to_owned();
    if key.split_once('.').is_none_or(|(id, secret)| id.is_empty() || secret.is_empty()) {
        return Err(Failure::usage("invalid API key: it must have the form ID.SECRET")
            .hint("To create a new key, run `pangolinctl key create`."));
    }
    Ok(key)
}

/// Reads a text file in UTF-8 or UTF-16.
pub(crate) fn read_text(file: &PathBuf) -> Result<String, Failure> {
    decode_text(&read(file)?).map_err(|error| Failure::usage(format!("{}: {error}", file.display())))
}

pub(crate) fn read(file: &PathBuf) -> Result<Vec<u8>, Failure> {
    std::fs::read(file).map_err(|error| Failure::usage(format!("can't read {}: {error}", file.display())))
}
