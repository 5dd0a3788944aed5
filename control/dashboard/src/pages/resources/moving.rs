//! The forms that rename a resource, and move a target to another site.

use maud::html;
use pangolin_core::{HostName, values::typed::host_name};
use pangolin_wire::{
    Address,
    endpoints::{GetSite, GetTarget, PostResourceRename, PostTargetSettings},
};
use serde_json::{Value, json};

use super::{
    choices::{chosen_site, site_field, split_site},
    editing::Edited,
    names,
    targets::selected,
};
use crate::{
    content::PageError,
    context::PageContext,
    form::{Done, Field, Prepared, file::Object},
    text,
};

fn one_name(text: &str) -> Result<HostName, String> {
    if names::typed_names(text).nth(1).is_some() {
        return Err("Enter one name here. For several, follow the link “add other names” below".to_owned());
    }
    host_name(text).map_err(|error| error.to_string())
}

/// Changes the host names in the entry of a resource as a rename does.
fn rename_entry(entry: &mut Value, body: &Value) {
    let mut aliases = entry["aliases"].as_array().cloned().unwrap_or_default();
    aliases.extend((body["keepOldName"] == true).then(|| entry["host"].clone()));
    aliases.retain(|alias| *alias != body["fullDomain"]);
    if !aliases.is_empty() || entry.get("aliases").is_some() {
        entry["aliases"] = aliases.into();
    }
    let name = if body["name"] == entry["host"] { &body["fullDomain"] } else { &body["name"] };
    (entry["host"], entry["name"]) = (body["fullDomain"].clone(), name.clone());
}

pub(super) async fn rename(ctx: PageContext) -> Prepared {
    let edited = Edited::find(&ctx).await?;
    let resource = &edited.resource;
    let org = &edited.resource.org_id;
    let host = &resource.full_domain;
    let object = Object::resource(org, &resource.nice_id);
    let in_action = org.clone();
    let in_command = edited.clone();
    let form = edited
        .form(format!("Rename {host}"), &PostResourceRename(resource.resource_id), |_, _| {})
        .fields([
            Field::text("fullDomain", "Host name")
                .hint("The name that visitors open. It must be in a domain of the same organisation.")
                .errors_of("domainId")
                .required()
                .parsed(one_name),
            Field::check("redirect", "Redirect the old name"),
            Field::check("keepOldName", "Keep the old name as a second name")
                .hint("Both names then open the application, and share links keep working."),
            Field::text("name", "Name").hint("Shown in lists.").required(),
            Field::text("niceId", "Short name").hint("For commands, files and the address of its page.").required(),
        ])
        .filled_from(&edited.spec)
        .if_match(edited.tag.clone())
        .warning(format!("Links to {host} stop working unless you keep or redirect it. Share links don't follow a redirect."))
        .consequence("The cluster adds a new host name to DNS, and provides a certificate. Targets and access settings are kept.")
        .consequence(html! { "You can also keep this name, and " (names::link(resource)) "." })
        .button("Rename the application")
        .notice("Application renamed")
        .action(move |submission| {
            let org = in_action.clone();
            async move {
                let settings: Value = submission.send().await?;
                Ok(Done::Go(format!("/resources/{org}/{}", text::segment(settings["niceId"].as_str().unwrap_or_default()))))
            }
        })
        .command(move |command| {
            let command = in_command.run(command, "resource rename").argument("fullDomain");
            let command = command.flag("--redirect", "redirect", true).flag("--keep-old-name", "keepOldName", true);
            command.option("--name", "name").option("--nice-id", "niceId")
        })
        .file(move |ctx, body| {
            let object = object.clone().renamed_to(body["niceId"].as_str().unwrap_or_default());
            let edit = move |entry: &mut Value| rename_entry(entry, &body);
            async move { object.change(&ctx, edit).await }
        });
    Ok(match edited.spec.access.oidc {
        Some(_) => form.warning("The redirect addresses of OpenID Connect move to a new host name, unless the old one stays in service. Also set the new name in the application."),
        None => form,
    })
}

pub(super) async fn move_target(ctx: PageContext) -> Prepared {
    let edited = Edited::find(&ctx).await?;
    let (id, position) = selected(&ctx, &edited)?;
    let (target, tag) = ctx.get_tagged(GetTarget(id)).await?;
    let address = Address::from(&target);
    let site = ctx.get(GetSite(target.site_id)).await?;
    let field = site_field(&ctx, std::slice::from_ref(&site.org_id)).await?.ok_or(PageError::NotFound)?;
    Ok(edited
        .form(format!("Move the target {address}"), &PostTargetSettings(id), move |entry, body| {
            if let Some(target) = entry["targets"].get_mut(position) {
                target["site"] = split_site(&body["site"]).1.into();
            }
        })
        .fields([field.value(format!("{}/{}", site.org_id, site.nice_id))])
        .if_match(tag)
        .consequence(format!(
            "New requests go to {address} in the chosen site. The other settings of the target are kept."
        ))
        .button("Move the target")
        .notice("Target moved")
        .action(|submission| async move {
            let site = chosen_site(&submission.ctx, &submission.body["site"]).await?;
            submission.send_patch(&json!({ "siteId": site.site_id })).await
        })
        .command(move |command| command.run("target update").word(id).option("--site", "site")))
}
