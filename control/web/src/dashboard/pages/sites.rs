//! Sites.

use maud::html;
use pangolin_core::{Slug, model::SiteSpec};
use pangolin_wire::endpoints::{GetSite, GetSiteByName, PostSiteSettings};

use crate::dashboard::{
    components::{Tone, crumbs, facts, section, state, time, title},
    content::{Content, Shown},
    context::PageContext,
    form::{ChangeForm, Field, Prepared},
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/sites/{org}/{name}", show);
    routes.form("/sites/{org}/{name}/edit", edit);
}

async fn show(ctx: PageContext) -> Shown {
    let site = ctx.get(GetSiteByName(ctx.parameter("org")?, ctx.parameter("name")?)).await?;
    let buttons = html! { @if ctx.can_change(Some(&site.org_id)) { a.button href={ (ctx.path()) "/edit" } { "Edit" } } };
    let enabled =
        if site.enabled { state(Tone::Good, "enabled", None) } else { state(Tone::Off, "disabled", None) };
    let main = html! {
        (crumbs(&[("Sites", "/sites")]))
        (title(&site.name, enabled, buttons))
        (section("Details", "", facts("details", [("Created", time(site.created_at))])))
    };
    Ok(Content::new(site.name, main))
}

async fn edit(ctx: PageContext) -> Prepared {
    let (org, name): (Slug, Slug) = (ctx.parameter("org")?, ctx.parameter("name")?);
    let id = ctx.get(GetSiteByName(org.clone(), name.clone())).await?.site_id;
    let (site, tag) = ctx.get_tagged(GetSite(id)).await?;
    Ok(ChangeForm::new(format!("Edit {}", site.name), &PostSiteSettings(id))
        .below("Sites", "/sites")
        .below(&site.name, format!("/sites/{org}/{name}"))
        .fields([Field::text("name", "Name").required(), Field::check("enabled", "Enabled")])
        .filled_from(&site)
        .described_by::<SiteSpec>()
        .if_match(tag)
        .button("Save the site")
        .notice("Site saved")
        .command(move |command| {
            command.run("site set").word(&name).with("--org", &org).option("--name", "name")
        }))
}
