//! Handles a form that a browser has sent.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use maud::html;
use pangolin_core::{Revision, values::shell_word};
use pangolin_edge::RequestBody;
use pangolin_web::gate::response::see_other;
use pangolin_wire::{
    AccessPreview, BASE_PATH, ChangePreview, Code, DeadlineInfo, Failure, MessageAdvice,
    endpoints::Endpoint,
    operations::{Operation, Request},
    revert_after_text, set_value, value_at, with_deadline_prefix,
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    ChangeForm, CommandLine, Values,
    conflict::{digest, request_id},
    field::text_of,
    question::{self, ANSWERED, Question},
    second_factor, sentences,
    view::{Attempt, Equivalents},
};
use crate::{
    advice,
    api::{ApiCall, failure},
    content::{Content, PageError, Shown},
    context::PageContext,
    notice::Notice,
    pages::{deadlines, events},
    routes::Handler,
    text,
};

/// Hidden field: the ID of the request, so that a form that is sent twice makes its change once.
pub(super) const REQUEST: &str = "_request";
/// Hidden field: digests of what the user has seen.
pub(super) const SEEN: &str = "_seen";
/// Hidden field: the outcome of the last attempt is unknown, so the object might already contain this change.
pub(super) const AGAIN: &str = "_again";
/// The button that shows the command instead of making the change.
pub(super) const PREVIEW: &str = "_preview";
/// The button that shows the effects on visitors instead of making the change.
pub(super) const EFFECTS: &str = "_effects";
/// Hidden field: a digest of the values whose effects the user has seen.
pub(super) const EFFECTS_SEEN: &str = "_effects_seen";
/// The button that tests an address instead of making the change.
pub(super) const TEST: &str = "_test";
/// The button that accepts the offer of a question. The form keeps it as a hidden field.
pub(crate) const OFFER: &str = "_offer";
/// Hidden field: random bytes with which the script has encrypted the secrets of the form, which stay in the browser. A form that is
/// shown again returns them, so that the script can fill in its secret fields.
pub(super) const PAD: &str = "_pad";
pub(super) const CONFIRMATION: &str = "_confirmation";

/// What follows a change.
pub(crate) enum Done {
    /// The page above the form, with the notice of the form.
    Back,
    /// Another page, with the notice of the form.
    Go(String),
    /// A result that is shown only once.
    Show(Content),
    /// A file that the browser saves. It continues to show the form.
    File { name: String, bytes: Vec<u8> },
}

/// The valid values of a form, and the calls of the API that make its change.
pub(crate) struct Submission {
    pub(crate) ctx: PageContext,
    /// The values of the fields, at their paths.
    pub(crate) body: Value,
    id: Uuid,
    call: (Method, String, bool),
    operation: Option<&'static Operation>,
    /// None: the change is permanent.
    revert_after: Option<Duration>,
    /// Whether it only asks what its first call would do.
    is_preview: bool,
    /// The harms that the user has accepted.
    confirmed: Option<String>,
    /// Only the first call has the condition, because it changes the object.
    tag: Mutex<Option<String>>,
    /// The revisions and the warnings of all calls.
    results: Mutex<Results>,
}

impl Submission {
    /// Returns a submission that changes nothing.
    pub(super) fn for_preview(
        form: &ChangeForm,
        ctx: &PageContext,
        body: Value,
        revert_after: Option<Duration>,
    ) -> Self {
        Self {
            ctx: ctx.clone(),
            body,
            id: Uuid::nil(),
            call: (form.declaration.method.clone(), form.uri.clone(), form.declaration.has_body),
            operation: form.operation,
            revert_after,
            is_preview: true,
            confirmed: None,
            tag: Mutex::default(),
            results: Mutex::default(),
        }
    }

    pub(super) fn take_preview(&self) -> Option<ChangePreview> {
        self.results.lock().preview.take()
    }

    /// Returns the value of a field as text.
    pub(crate) fn text(&self, field: &str) -> String {
        text_of(value_at(&self.body, field))
    }

    /// Sends the values to the endpoint of the form.
    pub(crate) async fn send<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        self.send_body(&self.body).await
    }

    /// Sends changes of settings to the endpoint of the form, if there are any.
    pub(crate) async fn send_patch(&self, patch: &Value) -> Result<Done, Failure> {
        if patch.as_object().is_some_and(|fields| !fields.is_empty()) {
            self.send_body::<Value>(patch).await?;
        }
        Ok(Done::Back)
    }

    /// Sends another body to the endpoint of the form.
    pub(crate) async fn send_body<T: DeserializeOwned>(&self, body: &Value) -> Result<T, Failure> {
        let (method, uri, has_body) = self.call.clone();
        let Request { uri, body } = match self.operation {
            Some(operation) => operation.request(body),
            None => Request { uri, body: has_body.then(|| body.clone()) },
        };
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        self.change(ApiCall { method, uri, body, id: None, if_match: None, confirmed: None }).await
    }

    /// Makes a change with any endpoint. For a dry run, use [`PageContext::call`].
    pub(crate) async fn send_to<E: Endpoint>(
        &self,
        endpoint: E,
        query: E::Query,
        body: &(impl Serialize + Sync),
    ) -> Result<E::Response, Failure> {
        let body = serde_json::to_vec(body).map_err(|error| failure(Code::Internal, error.to_string()))?;
        let call = ApiCall {
            body: if E::DECLARATION.has_body { body } else { Vec::new() },
            ..ApiCall::to(&endpoint, &query)
        };
        self.change(call).await
    }

    /// Makes a change. The API combines the ID with the method and the path, so all calls can have the same one.
    pub(crate) async fn change<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T, Failure> {
        let call = match self.revert_after {
            None => call,
            Some(_) if self.results.lock().changes > 0 => {
                return Err(failure(Code::Internal, "a form with a deadline can make only one change"));
            }
            Some(time) => ApiCall { uri: with_deadline_prefix(&call.uri, time), ..call },
        };
        if self.is_preview {
            let preview = sentences::preview(&self.ctx, call).await;
            self.results.lock().preview = preview;
            return Err(failure(Code::Invalid, "this is a preview"));
        }
        let if_match = self.tag.lock().take();
        let confirmed = self.confirmed.clone();
        let reply = self.ctx.call(ApiCall { id: Some(self.id), if_match, confirmed, ..call }).await?;
        let mut results = self.results.lock();
        results.changes += 1;
        results.deadline = reply.deadline();
        results.revisions.extend(reply.revision());
        results.warnings.extend(reply.warnings());
        results.advice.extend(reply.advice());
        reply.data()
    }
}

/// Makes the change of a form, or shows the form again with what was typed.
pub(crate) async fn submit(ctx: &PageContext, headers: &HeaderMap, body: RequestBody) -> Shown {
    let received = Values::receive(ctx, body).await?;
    let values = Values::parse(headers, &received).await?;
    let Some(Handler::Form(prepare)) = &ctx.handler else { return Err(PageError::NotFound) };
    let form = prepare(ctx.clone()).await?;
    let mut attempt =
        Attempt { values: Some(&values), status: StatusCode::BAD_REQUEST, ..Attempt::default() };
    let (body, errors) = form.read(&values);
    if let Some(test) = form.test.as_ref().filter(|_| !values.bytes(TEST).is_empty()) {
        return Ok(match test(ctx.clone(), body).await {
            Ok(test) => {
                form.show_attempt(ctx, &Attempt { test: Some(test), status: StatusCode::OK, ..attempt })
            }
            Err(failure) => form.show_failure(ctx, attempt, failure),
        });
    }
    let is_preview = !values.bytes(PREVIEW).is_empty();
    attempt.errors = errors;
    if is_preview {
        attempt.errors.retain(|name, _| {
            form.fields.iter().any(|field| field.name == *name && !field.is_confidential())
        });
    }
    attempt.errors.extend(
        second_factor::check(ctx, &values).await.err().map(|error| (second_factor::CODE.to_owned(), error)),
    );
    if !attempt.errors.is_empty() {
        return Ok(form.show_attempt(ctx, &attempt));
    }
    let revert_after = match form.revert_after(ctx, &values) {
        Ok(time) => time,
        Err(failure) => return Ok(form.show_failure(ctx, attempt, failure)),
    };
    if is_preview {
        attempt.sentences = Some(form.find_sentences(ctx, body.clone(), revert_after).await);
        let equivalents = Some(form.equivalents(ctx, &values, body, revert_after).await);
        return Ok(form.show_attempt(ctx, &Attempt { equivalents, status: StatusCode::OK, ..attempt }));
    }
    if values.text(SEEN) != form.seen() {
        return Ok(form.show_conflict(ctx, &values));
    }
    let question = match form.question.as_ref().and_then(|ask| ask(&body)) {
        None => form.failed_test(ctx, &values, &body).await,
        question => question,
    };
    let effects = match form.unseen_effects(ctx, &values, &body).await {
        Ok(effects) => effects,
        Err(failure) => return Ok(form.show_failure(ctx, attempt, failure)),
    };
    if effects.is_some() || question.as_ref().is_some_and(|text| *text != values.text(ANSWERED)) {
        let question = question.map(|text| form.with_offer(Question::of_form(text, &values), &body));
        attempt.sentences = Some(form.find_sentences(ctx, body, revert_after).await);
        return Ok(form.show_attempt(ctx, &Attempt { question, effects, status: StatusCode::OK, ..attempt }));
    }
    let remarks = form.fields.iter().filter_map(|field| field.remark(&values)).collect();
    let submission = Arc::new(Submission {
        id: request_id(&values, &json!([body, revert_after.map(revert_after_text)])),
        is_preview: false,
        confirmed: question::confirmed(&values),
        tag: Mutex::new(form.tag.clone()),
        results: Mutex::new(Results { remarks, ..Results::default() }),
        ..Submission::for_preview(&form, ctx, body, revert_after)
    });
    let before = ctx.dashboard.cluster.state().revision();
    match form.perform(submission.clone()).await {
        // Forms send no request for unchanged values. The user must not believe that the current settings now have a deadline.
        Ok(_) if revert_after.is_some() && submission.results.lock().changes == 0 => {
            let reason = "the form changes nothing, so there is nothing to revert later";
            Ok(form.show_failure(ctx, attempt, failure(Code::Invalid, reason)))
        }
        Ok(done) => {
            let results = std::mem::take(&mut *submission.results.lock());
            form.finish(ctx, done, before, results).await
        }
        Err(failure) if failure.code == Code::PreconditionFailed => {
            Ok(prepare(ctx.clone()).await?.show_conflict(ctx, &values))
        }
        Err(failure) => {
            // Errors without an ID come from the page, for example if a repeated request has returned no secret.
            attempt.is_partly_saved =
                !submission.results.lock().revisions.is_empty() && failure.request_id.is_some();
            let Some(question) = Question::of_harms(&failure, &values) else {
                return Ok(form.show_failure(ctx, attempt, failure));
            };
            let status = if question.can_be_accepted() { StatusCode::OK } else { StatusCode::CONFLICT };
            let question = Some(form.with_offer(question, &submission.body));
            Ok(form.show_attempt(ctx, &Attempt { question, status, ..attempt }))
        }
    }
}

/// What the requests of one submission have returned.
#[derive(Default)]
struct Results {
    /// The number of successful requests.
    changes: usize,
    deadline: Option<DeadlineInfo>,
    revisions: Vec<Revision>,
    warnings: Vec<String>,
    advice: Vec<MessageAdvice>,
    /// Which variables of pasted files were used.
    remarks: Vec<String>,
    preview: Option<ChangePreview>,
}

impl ChangeForm {
    /// Makes the calls of the form.
    pub(super) async fn perform(&self, submission: Arc<Submission>) -> Result<Done, Failure> {
        match &self.action {
            Some(action) => action(submission).await,
            None => submission.send::<Value>().await.map(|_| Done::Back),
        }
    }

    fn with_offer(&self, mut question: Question, body: &Value) -> Question {
        question.offer =
            self.offer.as_ref().filter(|_| body.get(OFFER).is_none()).and_then(|offer| offer(body));
        question
    }

    fn show_failure(&self, ctx: &PageContext, mut attempt: Attempt<'_>, failure: Failure) -> Content {
        attempt.status = StatusCode::from_u16(failure.status).unwrap_or(StatusCode::BAD_REQUEST);
        let named =
            failure.field.as_ref().and_then(|path| self.fields.iter().find(|field| field.is_named(path)));
        match named {
            Some(field) => {
                attempt.errors.insert(field.name.clone(), text::failure_without_remedies(&failure));
                attempt.remedies =
                    Some((field.name.clone(), advice::buttons(ctx, advice::actions_of(&failure))));
            }
            None => attempt.failure = Some(failure),
        }
        self.show_attempt(ctx, &attempt)
    }

    fn has_secret(&self, values: &Values) -> bool {
        self.fields.iter().any(|field| field.is_confidential() && field.differs(values))
    }

    /// Returns whether the user would have to type a secret again after a question. A page never contains one.
    fn would_lose_secret(&self, values: &Values) -> bool {
        self.has_secret(values) && values.bytes(PAD).is_empty()
    }

    /// Returns the question after a failed test. It is asked only once.
    async fn failed_test(&self, ctx: &PageContext, values: &Values, body: &Value) -> Option<String> {
        let test = self
            .test
            .as_ref()
            .filter(|_| values.bytes(ANSWERED).is_empty() && !self.would_lose_secret(values))?;
        let failed =
            test(ctx.clone(), body.clone()).await.ok().filter(|test| test.reachable == Some(false))?;
        Some(format!("{} Start the application, or correct its address.", text::sentence(&failed.text)))
    }

    /// Returns the effects that the user must see now, and the digest of the values.
    async fn unseen_effects(
        &self,
        ctx: &PageContext,
        values: &Values,
        body: &Value,
    ) -> Result<Option<(AccessPreview, String)>, Failure> {
        let Some(find) = &self.effects else { return Ok(None) };
        let has_secret = self.has_secret(values);
        let digest = if has_secret { String::new() } else { digest(body) };
        if !values.bytes(EFFECTS).is_empty() {
            return Ok(Some((find(ctx.clone(), body.clone()).await?, digest)));
        }
        if has_secret || values.text(EFFECTS_SEEN) == digest {
            return Ok(None);
        }
        // The change itself reports errors.
        let found = find(ctx.clone(), body.clone()).await.ok();
        Ok(found
            .filter(|found| found.refused + found.admitted + found.unknown > 0)
            .map(|found| (found, digest)))
    }

    /// Returns the body of the request, and the errors by field.
    pub(super) fn read(&self, values: &Values) -> (Value, BTreeMap<String, String>) {
        let mut body = self.fixed.clone();
        let mut errors = BTreeMap::new();
        for field in self.fields.iter().filter(|field| field.setting.is_none() || field.differs(values)) {
            match (field.read(values), field.setting) {
                // If the user has switched off what the value needs, the value no longer applies.
                (Ok(Some(value)), Some(setting)) => _ = setting.set(&mut body, value),
                (Ok(Some(value)), None) => set_value(&mut body, &field.name, value),
                (Ok(None), _) => {}
                (Err(error), _) => drop(errors.insert(field.name.clone(), error)),
            }
        }
        if self.offer.is_some() && !values.bytes(OFFER).is_empty() {
            body[OFFER] = true.into();
        }
        if let Some(name) =
            self.confirmation.as_ref().filter(|name| values.text(CONFIRMATION).trim() != name.trim())
        {
            errors.insert(CONFIRMATION.to_owned(), format!("Enter {name}"));
        }
        (body, errors)
    }

    fn show_conflict(&self, ctx: &PageContext, sent: &Values) -> Content {
        let values = Some(&self.merge(sent));
        self.show_attempt(
            ctx,
            &Attempt { values, has_conflict: true, status: StatusCode::CONFLICT, ..Attempt::default() },
        )
    }

    async fn equivalents(
        &self,
        ctx: &PageContext,
        values: &Values,
        mut body: Value,
        revert_after: Option<Duration>,
    ) -> Equivalents {
        let time = revert_after.map(revert_after_text);
        let changed = self.fields.iter().filter(|field| field.differs(values));
        for field in self
            .fields
            .iter()
            .filter(|field| field.is_confidential() && (field.is_required || field.differs(values)))
        {
            set_value(&mut body, &field.name, field.label.to_uppercase().replace(' ', "_").into());
        }
        let command = match &self.command {
            Some(write) => {
                let changed = changed.map(|field| field.name.clone()).collect();
                let command = write(CommandLine::new(body.clone(), changed));
                match &time {
                    Some(time) => command.with_each("--revert-after", time).finish(),
                    None => command.finish(),
                }
            }
            None => self.curl(ctx, &body, revert_after),
        };
        let file = match &self.file {
            Some(write) => Some(write(ctx.clone(), body).await),
            None => None,
        };
        let comment =
            time.map(|time| format!("# Apply it with --revert-after {time}, or the change is permanent.\n"));
        let file = file.map(|file| file.map(|text| format!("{}{text}", comment.unwrap_or_default())));
        Equivalents { command, file }
    }

    fn curl(&self, ctx: &PageContext, body: &Value, revert_after: Option<Duration>) -> String {
        let uri = revert_after.map_or_else(|| self.uri.clone(), |time| with_deadline_prefix(&self.uri, time));
        let url = shell_word(format!("https://{}{}{BASE_PATH}{uri}", ctx.dashboard.control_host(), ctx.port));
        let body =
            if self.declaration.has_body { format!(" --json {}", shell_word(body)) } else { String::new() };
        format!("curl --request {} --header @authorization.txt {url}{body}", self.declaration.method)
    }

    async fn finish(&self, ctx: &PageContext, done: Done, before: Revision, results: Results) -> Shown {
        let Results { revisions, warnings, advice, remarks, deadline, .. } = results;
        let deadline_id = deadline.as_ref().map(|change| change.deadline_id);
        let announcement = deadline.as_ref().map(deadlines::announcement);
        let notes = html! {
            @if let Some(id) = deadline_id { p.note { (announcement.as_deref().unwrap_or_default()) " " span.links { (deadlines::offers(id)) } } }
            @for remark in &remarks { p.note { (text::sentence(remark)) } }
            @for warning in &warnings { p.note.warn { (advice::warning(ctx, warning, &advice)) } }
        };
        let next = match done {
            Done::Back => self.back().to_owned(),
            Done::Go(address) => address,
            Done::File { name, bytes } => return Err(PageError::download(&name, bytes)),
            Done::Show(content) => return Ok(Content { main: html! { (content.main) (notes) }, ..content }),
        };
        if warnings.is_empty() && remarks.is_empty() {
            let text =
                announcement.map_or_else(|| self.notice.clone(), |end| format!("{}. {end}", self.notice));
            let notice = Notice::new(&text, before, &revisions).with_deadline(deadline_id);
            let redirect = see_other(&next, Some(&notice.cookie()));
            return Err(PageError::Response(Box::new(redirect.map(Bytes::from))));
        }
        let notice = Notice::new(&self.notice, before, &revisions).with_deadline(deadline_id);
        let undo = Box::pin(events::undo_link(ctx, notice.undoable_revision())).await;
        let main = html! { h1 { (self.notice) } (notes) p.row.section.thin { a.button.primary href=(next) { "Continue" } (undo) } };
        Ok((self.frame)(Content::new(&self.notice, main)))
    }
}
