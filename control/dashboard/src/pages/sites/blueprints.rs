//! Hands resources to a site, and lists and lifts the restrictions of operators.

use maud::{Html, html};
use pangolin_core::{HostName, Slug};
use pangolin_wire::{
    Site,
    endpoints::{DeleteRestrictions, GetResource, GetRestrictions, GetSiteTargets, PostSiteHandOver},
};

use super::{below_site, find};
use crate::{
    components::{section, table},
    context::PageContext,
    form::{ChangeForm, Field, Prepared},
    pages::people::action,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/sites/{org}/{name}/hand-over", hand_over);
    routes.form("/sites/{org}/restrictions/{host}/lift", lift);
}

/// Returns the path of the form that lifts the restrictions of a name.
pub(crate) fn lift_path(org: &Slug, host: &HostName) -> String {
    format!("/sites/{org}/restrictions/{host}/lift")
}

/// Returns the restricted names that a site can publish, if there are any.
pub(super) async fn restrictions(ctx: &PageContext, site: &Site) -> Html {
    let (Some(allowed), org) = (&site.blueprints, &site.org_id) else { return html! {} };
    let mut hosts = ctx.get_all(GetRestrictions(org.clone())).await.map(|all| all.hosts).unwrap_or_default();
    hosts.retain(|one| allowed.domains.iter().any(|domain| one.full_domain.is_within(domain)));
    let rows = hosts.iter().map(|one| {
        let host = &one.full_domain;
        let lift = action(
            ctx.can_change(Some(org)),
            &lift_path(org, host),
            "Lift",
            &format!("restrictions of {host}"),
        );
        [html! { (host) }, html! { (one.restrictions.join(", ")) }, lift]
    });
    let list = table("restrictions", ["Name", "Restrictions", "Actions|actions"], rows, "");
    html! { @if !hosts.is_empty() { (section("Restricted names", "the site can't change these", list)) } }
}

async fn lift(ctx: PageContext) -> Prepared {
    let org: Slug = ctx.parameter("org")?;
    let host: HostName = ctx.parameter("host")?;
    let all = ctx.get_all(GetRestrictions(org.clone())).await?.hosts;
    let found = all.into_iter().find(|one| one.full_domain == host);
    let (name, back) = match found.as_ref().and_then(|found| found.resource_id) {
        Some(id) => {
            (host.to_string(), format!("/resources/{org}/{}/access", ctx.get(GetResource(id)).await?.nice_id))
        }
        None => ("Sites".to_owned(), "/sites".to_owned()),
    };
    let form = ChangeForm::new(
        format!("Lift the restrictions of {host}"),
        &DeleteRestrictions(org.clone(), host.clone()),
    )
    .below(name, back)
    .introduction(
        html! { @if let Some(found) = found { p { "This removes: " (found.restrictions.join(", ")) "." } } },
    )
    .warning("It is then served as its site declares it. This can make it public.")
    .button("Lift the restrictions")
    .dangerous()
    .notice("Restrictions lifted");
    Ok(form.command(move |command| command.run("access restriction lift").word(&host).with("--org", &org)))
}

async fn hand_over(ctx: PageContext) -> Prepared {
    let site = find(&ctx).await?.0.site;
    let targets = ctx.get_all(GetSiteTargets(site.site_id)).await?.targets;
    let resources: std::collections::BTreeMap<_, _> = targets
        .into_iter()
        .filter(|row| !row.managed_by_site)
        .map(|row| (row.full_domain.to_string(), row.target.resource_id))
        .collect();
    let chosen: Vec<_> = resources.values().copied().filter(|_| ctx.filter("all").is_some()).collect();
    let form = ChangeForm::new(
        format!("Hand applications to {}", site.name),
        &PostSiteHandOver(site.site_id),
    )
    .introduction(html! { p.soft {
        "The site then manages them with its blueprint or its labels. "
        @if resources.is_empty() { "It already manages all applications with a target in it." }
        @else { a href={ (ctx.path()) "?all=1" } { "Select all" } }
    } })
    .fields([Field::checks(
        "resourceIds",
        "Applications",
        resources.into_iter().map(|(host, id)| (id, host)),
    )
    .value(chosen)
    .required()])
    .consequence(
        "They stay published, and keep their protection until you lift it. They leave their manifest.",
    )
    .button("Hand over")
    .notice("Applications handed over");
    Ok(below_site(form, &site).command(move |command| {
        let ids = command.value("resourceIds").as_array().cloned().unwrap_or_default();
        let command = command.run("site hand-over").word(&site.nice_id);
        ids.iter().fold(command, |command, id| command.word(id)).with("--org", &site.org_id)
    }))
}
