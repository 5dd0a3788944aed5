//! Organisations, with their limits.

use maud::{Html, html};
use pangolin_core::{Slug, model::Key};
use pangolin_wire::{
    Org, OrgLimits, Setting,
    endpoints::{Endpoint, GetOrg, GetOrgLimits},
};

use super::{status_pages, tab};
use crate::{
    charts::meter,
    components::{action_link, crumbs, search, section, table, time, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Prepared, Stored},
    operations,
    pages::access::org_rules,
    text,
};

/// Most organisations whose usage the list shows. Counting it reads all resources.
const WITH_USAGE_MAX: usize = 3;

fn path(org: &Slug) -> String {
    format!("/settings/orgs/{org}")
}

pub(super) async fn list(ctx: PageContext) -> Shown {
    let orgs = ctx.orgs().await?;
    let content = if !ctx.sees_cluster() && orgs.len() <= WITH_USAGE_MAX {
        let mut sections = Vec::new();
        for org in &orgs {
            let limits = ctx.get(GetOrgLimits(org.org_id.clone())).await?;
            let links = html! { span.links { (rules_link(&org.org_id)) (traffic_link(&org.org_id)) } };
            sections.push(section(&org.name, links, usage(&org.org_id, &limits)));
        }
        html! { @for section in sections { (section) } }
    } else {
        html! {
            .filters {
                p.soft { "Each organisation has its own sites, domains, applications and roles." }
                (search(&ctx, "Search organisations", &[], ""))
            }
            (operations::searched_table(&ctx, &orgs))
        }
    };
    let buttons = operations::buttons::<Org>(&ctx);
    // The menu counts these problems for this page.
    Ok(tab(&ctx, "Organisations", &["postgres", "valkey", "alert"], buttons, content).await)
}

fn rules_link(org: &Slug) -> Html {
    action_link(&org_rules::path(org), "Rules for all applications", format!("of {org}"))
}

fn traffic_link(org: &Slug) -> Html {
    action_link(&text::address("/usage", &[("org", org.as_str())]), "Traffic", format!("of {org}"))
}

fn usage(org: &Slug, limits: &OrgLimits) -> Html {
    let rows = [
        ("Objects", limits.used.objects, limits.objects),
        ("Open ports", limits.used.ports, limits.ports),
        ("Provisioning keys", limits.used.provisioning_keys, limits.provisioning_keys),
        ("Certificates", limits.used.certificates, limits.certificates),
    ];
    let rows = rows.map(|(name, used, limit)| {
        let percent =
            used.saturating_mul(100).checked_div(limit.into()).map_or(100, |percent| percent.min(100));
        [
            html! { (name) },
            html! { (text::number(used)) " of " (text::number(limit)) },
            html! { (meter(percent, &format!("{percent}% of the limit is used"))) " " (percent) "%" },
        ]
    });
    html! {
        (table(&format!("usage-{org}"), ["Limit", "Used", "Share|whole"], rows, ""))
        p.small.soft.section.thin {
            "Objects are sites, domains, applications, targets, roles, API keys, DNS records and their settings. Applications can open ports "
            (limits.first_port) " to " (limits.last_port) ". Only administrators of the cluster can change the limits."
        }
    }
}

async fn find(ctx: &PageContext) -> Result<Org, PageError> {
    Ok(ctx.get(GetOrg(ctx.parameter("org")?)).await?)
}

pub(super) async fn show(ctx: PageContext) -> Shown {
    let org = find(&ctx).await?;
    let limits = ctx.get(GetOrgLimits(org.org_id.clone())).await?;
    let path = path(&org.org_id);
    let summary = html! { "Short name " span.code { (org.org_id) } ", created " (time(org.created_at)) };
    let buttons = html! {
        @if ctx.can_change(None) {
            a.button href={ (path) "/rename" } { "Rename" }
            a.button href={ (path) "/limits" } { "Change the limits" }
            a.button.danger href={ (path) "/remove" } { "Remove" }
        }
    };
    let main = html! {
        (crumbs(&[("Settings", "/settings")]))
        (title(&org.name, summary, buttons))
        (section("Limits and usage", traffic_link(&org.org_id), usage(&org.org_id, &limits)))
        (section("Access", rules_link(&org.org_id), html! { p { "Rules can keep countries or networks away from all applications." } }))
        (status_pages::summary(&ctx, &org.org_id, "Status page").await)
    };
    Ok(Content::new(org.name, main))
}

fn form<E: Endpoint<Query = ()>>(title: &str, org: &Org, endpoint: &E) -> ChangeForm {
    ChangeForm::new(format!("{title} {}", org.name), endpoint)
        .below("Settings", "/settings")
        .below(&org.name, path(&org.org_id))
}

pub(super) async fn rename(ctx: PageContext) -> Prepared {
    let org = find(&ctx).await?;
    let stored = Stored::read(&ctx, Key::Org(org.org_id.clone())).await?;
    Ok(form("Rename", &org, &stored.endpoint)
        .settings(&stored, Setting::is_main)
        .consequence(format!("The short name stays {}, so addresses and commands don't change.", org.org_id))
        .button("Rename the organisation")
        .notice("Organisation renamed"))
}

pub(super) async fn limits(ctx: PageContext) -> Prepared {
    let org = find(&ctx).await?;
    let limits = ctx.get(GetOrgLimits(org.org_id.clone())).await?;
    let stored = Stored::read(&ctx, Key::Org(org.org_id.clone())).await?;
    Ok(form("Limits of", &org, &stored.endpoint)
        .introduction(usage(&org.org_id, &limits))
        .settings(&stored, |setting| setting.group == "limits")
        .consequence("A lower limit removes nothing. The organisation can't add more while it is at or above the limit.")
        .button("Save the limits")
        .notice("Limits saved"))
}
