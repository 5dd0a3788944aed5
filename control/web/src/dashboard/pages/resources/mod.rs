//! Resources: the list, the page of each one, and the forms that change them.

mod choices;
mod publish;

use maud::{Markup, html};
use pangolin_wire::{Resource, endpoints::GetResourceByName};
pub(in crate::dashboard) use publish::publish_form;

use crate::dashboard::{
    components::{Tone, crumbs, state, tabs, title},
    content::PageError,
    context::PageContext,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/resources/new", publish_form);
    routes.form("/resources/create", publish::create_form);
}

/// Returns the resource that `{org}` and `{name}` in the path name.
pub(in crate::dashboard) async fn find(ctx: &PageContext) -> Result<Resource, PageError> {
    Ok(ctx.get(GetResourceByName(ctx.parameter("org")?, ctx.parameter("name")?)).await?)
}

/// Returns the path of the page of a resource.
pub(in crate::dashboard) fn path(resource: &Resource) -> String {
    format!("/resources/{}/{}", resource.org_id, resource.nice_id)
}

/// Returns the top of the pages of a resource: links to the pages above, title and tabs.
pub(in crate::dashboard) fn heading(ctx: &PageContext, resource: &Resource) -> Markup {
    heading_with(
        ctx,
        resource,
        &html! { @if !resource.enabled { (state(Tone::Off, "disabled", None)) } },
        &html! {},
    )
}

fn heading_with(ctx: &PageContext, resource: &Resource, summary: &Markup, buttons: &Markup) -> Markup {
    let (host, base) = (resource.full_domain.as_str(), path(resource));
    let buttons = html! {
        @if !resource.full_domain.is_wildcard() { a.button href={ "https://" (host) (ctx.port) "/" } rel="noreferrer" { "Open" } }
        (buttons)
    };
    let pages = [
        ("Overview", base.clone()),
        ("Access", format!("{base}/access")),
        ("Requests", format!("{base}/requests")),
        ("Why", text::address("/why", &[("name", host), ("kind", "host")])),
    ];
    html! { (crumbs(&[("Resources", "/resources")])) (title(host, summary, buttons)) (tabs(ctx, host, &pages)) }
}
