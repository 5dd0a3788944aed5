//! Exports the objects of an organisation as a file, applies a file, and releases or deletes a manifest.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use maud::{Html, html};
use pangolin_core::{Slug, edit::manifest::Manifest, values::sort};
use pangolin_host::task;
use pangolin_wire::{
    AppliedManifest, Code, Failure, ManifestAction, ManifestChange, ManifestDocument, UnmanagedEntry,
    endpoints::{ApplyQuery, DeleteManifest, DeleteManifestQuery, GetExport, PutManifest},
    yaml,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::choices::readable_orgs;
use crate::{
    api::{ApiCall, failure, invalid},
    components::{access_preview, crumbs, pager, search, search_in, section, table, title, with_code},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared, Submission},
    text,
};

const APPLY: &str = "/resources/apply";
/// Most changes that the page of a plan lists.
const CHANGES_SHOWN: usize = 500;
/// The field, the reason of the refusal without it, and the label of each option.
const OPTIONS: [(&str, &str, &str); 3] = [
    ("adopt", "needs_adopt", "Adopt existing objects that belong to no manifest"),
    ("take-over", "needs_take_over", "Take over objects from other manifests"),
    ("delete-many", "needs_delete_many", "Allow deleting more than half of the objects"),
];
/// The field and the label of each option about what the manifest does not describe.
const DRIFT_OPTIONS: [(&str, &str); 2] = [
    ("show-unmanaged", "Also list what the manifest does not describe"),
    ("prune", "Remove other applications, tokens, links and people in roles"),
];

/// Lists the organisations. With `?org=`, returns the file of one.
pub(super) async fn export(ctx: PageContext) -> Shown {
    if let Some(org) = ctx.filter("org") {
        let org: Slug = org.parse().map_err(|_| PageError::NotFound)?;
        let reply = ctx.call(ApiCall::to(&GetExport(org.clone()), &())).await?;
        let document: ManifestDocument = reply.data()?;
        let file =
            yaml::write(&document.0.into()).map_err(|error| failure(Code::Internal, error.to_string()))?;
        let notes: String = reply.warnings().iter().flat_map(|warning| ["# ", warning, "\n"]).collect();
        return Err(PageError::download(&format!("{org}.yaml"), notes + &file));
    }
    let (orgs, total) = search_in(&ctx, readable_orgs(&ctx).await?, ToString::to_string);
    let rows = orgs.iter().map(|org| {
        [
            html! { (org) },
            html! { code { "pangolinctl export --org " (org) } },
            html! { a href={ "?org=" (org) } { "Download " (org) ".yaml" } },
        ]
    });
    let main = html! {
        (crumbs(&[("Applications", "/resources")]))
        (title("Export", "One file with the roles, domains, DNS records, sites and applications of an organisation.", ""))
        p.note { "The comments at the top of a file name what it leaves out, such as PINs, accounts and the settings of the organisation. Files contain the values of some headers, so check them before you share a file." }
        .filters { @if total > orgs.len() || ctx.filter("q").is_some() { (search(&ctx, "Part of a name", &[], "")) } }
        (table("exports", ["Organisation", "Command", "File"], rows, "There is no organisation that you can export."))
        (pager(&ctx, total))
    };
    Ok(Content::new("Export", main))
}

/// The first request shows the changes. `?plan=` is their digest, with which a second request makes them.
pub(super) fn form(has_plan: bool) -> Result<ChangeForm, Failure> {
    // The file names the real path. The form only needs the properties of the endpoint.
    let any: Slug = "any".parse().map_err(|_| failure(Code::Internal, "invalid name"))?;
    let text =
        Field::area("text", "Manifest").placeholder("version: 1\nmanifest: home\norg: home\nresources:\n  …");
    let form = ChangeForm::new("Apply a file", &PutManifest(any.clone(), any))
        .below("Applications", "/resources")
        .introduction(html! { p.soft { "A manifest describes roles, domains, DNS records, sites and applications in YAML or JSON." } })
        .fields([text.hint("Write secrets as `stored` to keep them, or as `{value: SECRET}`.")])
        .fields((!has_plan).then(|| Field::file("file", "Or upload a file")))
        .fields(OPTIONS.map(|(name, _, label)| Field::check(name, label)))
        .fields(DRIFT_OPTIONS.map(|(name, label)| Field::check(name, label)))
        .notice("Manifest applied")
        .action(plan_or_apply)
        .command(|command| {
            let command = command.run("apply").with("-f", "manifest.yaml");
            let names = OPTIONS.map(|(name, ..)| name).into_iter().chain(DRIFT_OPTIONS.map(|(name, _)| name));
            names.fold(command, |command, name| command.flag(&format!("--{name}"), name, true))
        });
    Ok(match has_plan {
        true => form
            .consequence(
                "All changes are made, or none. If you edit the manifest, you see its changes first.",
            )
            .button("Apply the changes"),
        false => form
            .consequence("Nothing is changed yet. The next page shows the changes.")
            .button("Show the changes"),
    })
}

/// Returns the only document in a text as JSON, with its endpoint.
fn read(text: &str) -> Result<(String, PutManifest), String> {
    let Ok([mut document]) =
        <[Value; 1]>::try_from(yaml::read_untrusted(text).map_err(|error| error.to_string())?)
    else {
        return Err("enter or upload exactly one manifest".to_owned());
    };
    let json = document.to_string();
    // The API checks the objects, after the right to change them.
    let sections = document.as_object_mut().into_iter().flat_map(|fields| fields.values_mut());
    sections.filter_map(Value::as_object_mut).for_each(serde_json::Map::clear);
    let Manifest { org, name, .. } = Manifest::read(&document).map_err(|error| error.to_string())?;
    Ok((json, PutManifest(org, name)))
}

async fn plan_or_apply(submission: Arc<Submission>) -> Result<Done, Failure> {
    let ctx = &submission.ctx;
    let mut values = submission.body.clone();
    if !ctx.can_change_anything() {
        return Err(failure(Code::Forbidden, "only administrators can apply a file"));
    }
    let source = match (values["file"].take(), values["text"].is_null()) {
        (Value::Null, _) => "text",
        (_, false) => return Err(invalid("file", "enter a manifest or upload one, not both")),
        (file, true) => {
            values["text"] = file;
            "file"
        }
    };
    let text = values["text"].as_str().unwrap_or_default().to_owned();
    let slot = ctx.dashboard.parsers.acquire().await.map_err(crate::api::busy_failure)?;
    let found = task::spawn_blocking(move || {
        let _slot = slot;
        read(&text)
    });
    let (document, endpoint) = found
        .await
        .map_err(|error| failure(Code::Internal, error.to_string()))?
        .map_err(|reason| invalid(source, reason))?;
    let [adopt, take_over, delete_many] = OPTIONS.map(|(name, ..)| values[name].as_bool());
    let [show_unmanaged, prune] = DRIFT_OPTIONS.map(|(name, _)| values[name].as_bool());
    let query = ApplyQuery { adopt, take_over, delete_many, show_unmanaged, prune, ..ApplyQuery::default() };
    let dry_run = ApiCall::to(&endpoint, &ApplyQuery { dry_run: Some(true), ..query });
    let reply = ctx
        .call(ApiCall { body: document.clone().into_bytes(), ..dry_run })
        .await
        .map_err(|failure| at_field(failure, source))?;
    let plan: AppliedManifest = reply.data()?;
    // The digest is part of an address. Without the session, a PIN in the document could be guessed from it.
    let planned = json!([ctx.session.1.to_string(), plan.etag, adopt, take_over, delete_many]).to_string();
    let digest =
        BASE64_URL_SAFE_NO_PAD.encode(Sha256::new_with_prefix(planned).chain_update(&document).finalize());
    if plan.changed && ctx.query.get("plan") == digest {
        let call = ApiCall {
            body: document.into_bytes(),
            if_match: Some(plan.etag),
            ..ApiCall::to(&endpoint, &query)
        };
        submission.change::<serde::de::IgnoredAny>(call).await?;
        return Ok(Done::Back);
    }
    let PutManifest(org, name) = &endpoint;
    let heading = format!("Changes of the manifest {name}");
    let main = html! {
        (crumbs(&[("Applications", "/resources"), ("Apply a file", APPLY)]))
        (title(&heading, format!("{} Organisation: {org}.", counts(&plan.changes)), ""))
        @if let Some(entries) = &plan.unmanaged { (unmanaged(entries)) }
        @for warning in reply.warnings() { p.note.warn { (with_code(&text::sentence(&warning))) } }
        @if plan.changed {
            @if ctx.filter("plan").is_some() { p.note.warn role="alert" { "Nothing was changed, because the manifest or its objects have changed. Check the changes again." } }
            @for preview in &plan.previews { (access_preview(preview)) }
            (changes(&plan.changes))
            (section("Apply", "nothing was changed yet", form(true)?.show_filled(ctx, &text::address(APPLY, &[("plan", &digest)]), &values)))
        } @else { p.section.thin { a.button href="/resources" { "Back to the applications" } } (links(org, name)) }
    };
    Ok(Done::Show(Content::new(heading, main)))
}

/// Links to the forms that end a manifest.
pub(super) fn links(org: &Slug, name: &Slug) -> Html {
    let base = format!("/resources/manifests/{org}/{name}");
    html! { p.row.small { a href={ (base) "/release" } { "Release the manifest" } a href={ (base) "/delete" } { "Delete the manifest" } } }
}

/// Deletes a manifest with its objects. With `release`, the objects are kept.
pub(super) async fn end(ctx: PageContext, release: bool) -> Prepared {
    let org: Slug = ctx.parameter("org")?;
    let name: Slug = ctx.parameter("name")?;
    let endpoint = DeleteManifest(org.clone(), name.clone());
    let query = move |dry_run| DeleteManifestQuery { dry_run, release: Some(release) };
    let (verb, words, notice) = match release {
        true => ("Release", "manifest release", "Manifest released"),
        false => ("Delete", "manifest delete", "Manifest deleted"),
    };
    let form = ChangeForm::new(format!("{verb} the manifest {name}"), &endpoint)
        .below("Applications", "/resources")
        .notice(notice);
    let form = match ctx.call(ApiCall::to(&endpoint, &query(Some(true)))).await {
        Ok(reply) => {
            let plan: AppliedManifest = reply.data()?;
            let form = form.introduction(changes(&plan.changes)).if_match(Some(plan.etag));
            reply
                .warnings()
                .iter()
                .fold(form, |form, warning| form.warning(with_code(&text::sentence(warning))))
        }
        Err(failure)
            if matches!(failure.code, Code::Conflict | Code::Invalid | Code::Forbidden)
                && ctx.can_change(Some(&org)) =>
        {
            form.warning(with_code(&text::failure(&failure)))
        }
        Err(failure) => return Err(failure.into()),
    };
    let form = match release {
        true => form.consequence("Its objects keep working. They then belong to no manifest, so a file changes them only if it adopts them."),
        false => form.dangerous().warning("All of its objects are removed, and its applications no longer serve visitors.").confirmed_by(name.as_str()),
    };
    Ok(form.command(move |command| command.run(words).word(&name).with("--org", &org)).action(
        move |submission| {
            let endpoint = DeleteManifest(endpoint.0.clone(), endpoint.1.clone());
            async move { submission.send_to(endpoint, query(None), &()).await.map(|_| Done::Back) }
        },
    ))
}

/// Shows a refusal at the option that allows the change, and a mistake at the manifest.
fn at_field(failure: Failure, source: &str) -> Failure {
    match OPTIONS.iter().find(|(_, reason, _)| failure.reason.as_deref() == Some(*reason)) {
        Some((name, ..)) => {
            let hint = Some("To continue, select this option.".to_owned());
            Failure { field: Some((*name).to_owned()), hint, ..failure }
        }
        None => Failure { field: failure.field.as_ref().map(|_| source.to_owned()), ..failure },
    }
}

fn counts(changes: &[ManifestChange]) -> String {
    let count = |action| text::number(changes.iter().filter(|change| change.action == action).count());
    let [create, update, delete] =
        [ManifestAction::Create, ManifestAction::Update, ManifestAction::Delete].map(count);
    match changes {
        [] => "The cluster already matches the file.".to_owned(),
        _ => format!("{create} to create, {update} to change, {delete} to remove."),
    }
}

fn unmanaged(entries: &[UnmanagedEntry]) -> Html {
    let rows = entries.iter().take(CHANGES_SHOWN).map(|entry| {
        let removal = entry
            .kept_because
            .as_ref()
            .map_or_else(|| "possible".to_owned(), |reason| format!("no: {reason}"));
        [html! { (entry.description) }, html! { (removal) }]
    });
    html! {
        .section.thin { (table("unmanaged", ["Not in the manifest", "Removal"], rows, "Nothing remains that the manifest does not describe.")) }
        @if entries.len() > CHANGES_SHOWN { p.soft { "And " (text::number(entries.len() - CHANGES_SHOWN)) " more." } }
    }
}

fn changes(changes: &[ManifestChange]) -> Html {
    let mut sorted: Vec<&ManifestChange> = changes.iter().collect();
    sort::by_key(&mut sorted, |change| change.action != ManifestAction::Delete);
    let rows = sorted.into_iter().take(CHANGES_SHOWN).map(|change| {
        let value = |text: &str| html! { @if text.is_empty() { "nothing" } @else { code { (text) } } };
        [
            html! { (change.name) " " span.small { (change.kind) } },
            html! { @match change.action {
                ManifestAction::Create => "create",
                ManifestAction::Update => "change",
                ManifestAction::Delete => span.error { "remove" },
            } },
            html! { @for field in &change.fields { div {
                (field.field) ": "
                @if field.before.is_empty() && field.after.is_empty() { "changed" }
                @else if change.action == ManifestAction::Create { (value(&field.after)) }
                @else if field.is_entry && field.before.is_empty() { "add " (value(&field.after)) }
                @else if field.is_entry && field.after.is_empty() { "remove " (value(&field.before)) }
                @else if field.is_entry { (value(&field.after)) " gets another hidden value" }
                @else { (value(&field.before)) " → " (value(&field.after)) }
                @if let Some(author) = &field.set_by { " " span.small { "last set by " (author) } }
            } } },
        ]
    });
    html! {
        .section.thin { (table("changes", ["Object", "Action", "Settings"], rows, "")) }
        @if changes.len() > CHANGES_SHOWN { p.soft { "And " (text::number(changes.len() - CHANGES_SHOWN)) " more." } }
    }
}

#[test]
fn a_text_must_be_one_valid_manifest() {
    let head = "version: 1\nmanifest: m1\norg: lab\n";
    for (text, expected) in [
        (head.to_owned(), None),
        (String::new(), Some("exactly one")),
        (format!("{head}---\n{head}"), Some("exactly one")),
        (format!("{head}site: {{}}"), Some("did you mean sites?")),
        (format!("{head}sites:\n\ta: {{}}"), Some("line 5")),
    ] {
        let error = read(&text).err();
        assert_eq!(error.is_some(), expected.is_some(), "{text}");
        assert!(error.zip(expected).is_none_or(|(error, part)| error.contains(part)), "{text}");
    }
}
