//! The forms of operations, with "Show as command".

use std::sync::Arc;

use maud::html;
use pangolin_wire::{
    Failure,
    operations::{Field, FieldKind, Form, FormPage, ORG, Object, Operation, fill, text_of},
    value_at,
};
use serde_json::Value;

use super::{Found, field, parameters, read};
use crate::{
    api::invalid,
    components::with_code,
    content::PageError,
    context::PageContext,
    form::{ChangeForm, CommandLine, Done, Prepared, Submission},
    pages::sites::OrgChoice,
    routes::{self, Routes},
    text,
};

fn pages() -> impl Iterator<Item = (&'static Operation, &'static FormPage)> {
    Operation::all().iter().flat_map(|operation| operation.forms.iter().map(move |page| (operation, page)))
}

/// Adds the declared forms whose paths no page has registered.
pub(crate) fn add_other_forms(routes: &mut Routes) {
    for (_, page) in pages() {
        if routes.patterns().all(|known| known != page.path) {
            routes.form(page.path, |ctx| async move { form(&ctx).await });
        }
    }
}

/// Returns the declared form for the address of the page. One for an existing object takes precedence.
pub(crate) async fn form(ctx: &PageContext) -> Prepared {
    let matching =
        pages().filter_map(|(_, page)| Some((routes::parameters(page.path, ctx.path())?.len(), page.path)));
    let (_, path) = matching.min().ok_or(PageError::NotFound)?;
    let candidates = Vec::from_iter(pages().filter(|(_, page)| page.path == path));
    let found = match candidates.iter().find(|(_, page)| page.verb.is_some()) {
        Some((operation, _)) => find(ctx, operation).await?,
        None => Found::default(),
    };
    let available = candidates.into_iter().filter_map(|(operation, page)| {
        let object = page.verb.and(found.objects.first());
        Some((operation, object, page.form(object)?))
    });
    let (operation, object, form) =
        available.min_by_key(|(_, object, _)| object.is_none()).ok_or(PageError::NotFound)?;
    let mut change = build(ctx, operation, object, form);
    if operation.has_parameter(ORG) && change.fixed_values()[ORG].is_null() {
        change = OrgChoice::load(ctx).await?.add_to(change);
    }
    if operation.endpoint.method == http::Method::DELETE {
        change = change.if_match(found.tag).with_sentences(ctx).await;
    }
    Ok(change)
}

/// Returns the key in the address of the page.
fn key_in_address(ctx: &PageContext, operation: &Operation) -> Option<String> {
    let name = operation.subject.key.as_ref()?.name;
    ctx.parameter(name).ok().or_else(|| ctx.filter(name))
}

/// Returns the object that the address of the page names, if it exists.
async fn find(ctx: &PageContext, operation: &Operation) -> Result<Found, Failure> {
    let key = key_in_address(ctx, operation);
    if key.is_none() && operation.subject.key.is_some() {
        return Ok(Found::default());
    }
    let mut found = read(ctx, &operation.subject, key.as_deref()).await?;
    found.objects.retain(|object| key.as_ref().is_none_or(|key| *key == object.row.id));
    Ok(found)
}

fn build(
    ctx: &PageContext,
    operation: &'static Operation,
    object: Option<&Object>,
    form: Form,
) -> ChangeForm {
    let mut fixed = parameters(ctx, operation);
    let mut current =
        object.filter(|_| form.is_filled).map(|object| object.value.clone()).unwrap_or_default();
    match (object, operation.key()) {
        (Some(object), Some(key)) => fixed[key.name] = key.parse(&object.row.id).unwrap_or_default(),
        (None, Some(key)) => current[key.name] = key_in_address(ctx, operation).into(),
        (_, None) => {}
    }
    let org = object.and_then(|object| object.row.org.clone());
    if let Some(org) = org.as_ref().filter(|_| operation.has_parameter(ORG)) {
        fixed[ORG] = org.as_str().into();
    }
    for (name, value) in form.fixed.as_object().into_iter().flatten() {
        fixed[name] = value.clone();
    }
    let shown = operation.fields.iter().filter(|field| {
        field.is_in_forms && value_at(&fixed, field.name).is_null() && !form.omitted.contains(&field.name)
    });
    let fields =
        Vec::from_iter(shown.map(|field| field::input(field, value_at(&current, field.name), &fixed)));
    let introduction = html! { @if let Some(text) = &form.introduction { p.soft {
        (with_code(text)) @if let Some((name, path)) = form.link { " " a href=(path) { (name) } "." }
    } } };
    let name = object.map(|object| object.row.name.clone());
    let mut change = ChangeForm::for_operation(form.title, operation, fixed)
        .introduction(introduction)
        .fields(fields)
        .button(form.button)
        .notice(form.notice)
        .action(move |submission| send(submission, operation, form.is_only_new, form.next))
        .command(move |command| {
            write(command, operation, name.as_deref(), org.as_ref().map(|org| org.as_str()))
        });
    let pages = operation.subject.pages.iter().map(|(name, path)| ((*name).to_owned(), (*path).to_owned()));
    for (name, path) in pages.chain(form.parents) {
        change = change.below(name, path);
    }
    for line in form.lines {
        let text = with_code(&line.text);
        change = if line.is_warning { change.warning(text) } else { change.consequence(text) };
    }
    if form.is_dangerous {
        change = change.dangerous();
    }
    form.confirmation.into_iter().fold(change, ChangeForm::confirmed_by)
}

async fn send(
    submission: Arc<Submission>,
    operation: &'static Operation,
    is_only_new: bool,
    next: Option<&'static str>,
) -> Result<Done, Failure> {
    if let Some(key) = operation.key().filter(|_| is_only_new) {
        let id = submission.text(key.name);
        if read(&submission.ctx, &operation.subject, None)
            .await?
            .objects
            .iter()
            .any(|known| known.row.id == id)
        {
            let noun = operation.subject.noun;
            return Err(invalid(
                key.name,
                format!("the {noun} {id} already exists. Edit it, or choose another name"),
            ));
        }
    }
    let response: Value = submission.send().await?;
    let segment = |name: &str| text::segment(text_of(value_at(&response, name)));
    Ok(next.map_or(Done::Back, |path| Done::Go(fill(path, segment))))
}

/// Writes the command for the values of a form. `name` and `org` are those of its object.
fn write(command: CommandLine, operation: &Operation, name: Option<&str>, org: Option<&str>) -> CommandLine {
    let values = command.values().clone();
    let mut org = org.filter(|_| operation.has_parameter(ORG) || operation.key().is_some());
    if operation.has_parameter(ORG) {
        org = values[ORG].as_str();
    }
    let is_chosen = |(name, choices): (&str, &[&str])| choices.contains(&&*text_of(value_at(&values, name)));
    let mut command = command.run(operation.words);
    // A form can have values that the command refuses together. The one that declares the conflict decides.
    let is_given =
        |field: &&Field| !matches!(value_at(&values, field.name), Value::Null | Value::Bool(false));
    let refused = Vec::from_iter(operation.fields.iter().filter(is_given).flat_map(|field| field.conflicts));
    for field in operation.fields.iter().filter(|field| !refused.contains(&&field.name)) {
        let is_key = operation.key().is_some_and(|key| key.name == field.name);
        let value = value_at(&values, field.name);
        command = match (name, &field.kind) {
            // People know names better than numbers.
            (Some(name), FieldKind::Reference(_)) if is_key && text_of(value).parse::<u64>().is_ok() => {
                command.word(name)
            }
            // A secret that only some choices have is needed with them, although it might not be typed yet.
            (_, FieldKind::Secret { .. }) if field.when.is_some_and(is_chosen) => {
                field::add_words(command, field, &true.into())
            }
            _ => field::add_words(command, field, value),
        };
    }
    // An organisation that is the object itself is already an argument.
    let is_argument = operation.fields.iter().any(|field| field.name == ORG);
    org.filter(|_| !is_argument).into_iter().fold(command, |command, org| command.with("--org", org))
}
