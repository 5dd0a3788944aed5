//! The name and the logo on the pages for visitors.

use maud::html;
use pangolin_core::model::Logo;
use pangolin_wire::{
    Branding,
    endpoints::{GetBranding, PostBranding},
};
use serde_json::json;

use super::tab;
use crate::{
    components::facts,
    content::Shown,
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared},
    text,
};

const PURPOSE: &str = "Visitors see the name and the logo on the pages for sign-in, errors and maintenance.";

pub(super) async fn show(ctx: PageContext) -> Shown {
    let Branding { name, logo } = ctx.get(GetBranding).await?;
    let none = html! { span.soft { "none" } };
    let logo = html! { @if let Some(url) = logo { img.logo-preview src=(url) alt="The current logo"; } @else { (none) } };
    let content = html! {
        .filters { p.soft { (PURPOSE) } }
        (facts("branding", [("Name", name.map_or(none, |name| html! { (name) })), ("Logo", logo)]))
    };
    let buttons = html! { a.button.primary href="/settings/branding/edit" { "Change the name or logo" } };
    Ok(tab(&ctx, "Name and logo", &[], buttons, content).await)
}

pub(super) async fn edit(ctx: PageContext) -> Prepared {
    let known = ctx.get(GetBranding).await?;
    let read = |bytes: &[u8]| {
        Logo::new(bytes.to_vec())
            .map(|logo| logo.data_url())
            .map_err(|error| text::sentence(&error.to_string()))
    };
    Ok(ChangeForm::new("Change the name or logo", &PostBranding)
        .below("Settings", "/settings")
        .below("Name and logo", "/settings/branding")
        .fields([
            Field::text("name", "Name")
                .value(known.name)
                .hint("For example that of your company. Empty: none."),
            Field::file("logo", "Logo").parsed_bytes(read).hint(
                "A PNG, JPEG, WebP or SVG file of at most 32 KiB. Without a file, the logo stays as it is.",
            ),
        ])
        .fields(known.logo.map(|_| Field::check("removeLogo", "Remove the current logo")))
        .consequence(format!("{PURPOSE} This applies to all organisations."))
        .button("Save the name and logo")
        .notice("Name and logo saved")
        .action(|submission| async move {
            // For the API, an empty text removes a value.
            let mut body = json!({ "name": submission.text("name") });
            let logo = submission.text("logo");
            if !logo.is_empty() || submission.body["removeLogo"] == true {
                body["logo"] = logo.into();
            }
            submission.send_body::<Branding>(&body).await.map(|_| Done::Back)
        })
        .command(|command| {
            let name = command.value("name").as_str().unwrap_or_default().to_owned();
            let has_file = !command.value("logo").is_null();
            let command = command.run("branding set").with("--name", name);
            if has_file {
                command.with("--logo", "FILE")
            } else {
                command.flag("--no-logo", "removeLogo", true)
            }
        }))
}
