//! The tab with identity providers, the sign-in requirements of organisations, and the mail server.

use maud::{Html, html};
use pangolin_core::Slug;
use pangolin_wire::{
    Failure, IdentityProviderInfo,
    endpoints::{GetOrgSignIn, GetOrgs, PageQuery, PostOrgSignIn},
};

use super::{
    action, heading,
    lifetime::{self, DAY, HOUR, Unlimited},
    mail, sign_out,
};
use crate::{
    components::{PAGE_SIZE, offset, pager, primary_link, section, table},
    content::{Content, Shown},
    context::PageContext,
    form::{ChangeForm, DeadlineChoices, Field, Prepared},
    operations,
    routes::Routes,
};

pub(super) const PATH: &str = "/identity";

pub(super) fn routes(routes: &mut Routes) {
    routes.page(PATH, show);
    routes.form("/identity/organisations/{org}", edit);
}

/// Returns the name of the tab. Organisations don't see the mail server.
pub(super) fn name(ctx: &PageContext) -> &'static str {
    if ctx.sees_cluster() { "Sign-in and mail" } else { "Sign-in" }
}

async fn show(ctx: PageContext) -> Shown {
    let summary = match ctx.sees_cluster() {
        true => "How people sign in, and how the cluster sends email.",
        false => "What your organisation requires of people who sign in.",
    };
    let button =
        html! { @if ctx.can_change(None) { (primary_link("/identity/new-provider", "Add a provider")) } };
    let main = html! {
        (heading(&ctx, name(&ctx), summary, button))
        @if ctx.sees_cluster() {
            (section("Identity providers", "OpenID Connect", operations::whole_table::<IdentityProviderInfo>(&ctx).await?))
            .half { (requirements(&ctx).await?) (mail::show(&ctx).await?) }
        } @else { (requirements(&ctx).await?) }
    };
    Ok(Content::new(name(&ctx), main))
}

async fn requirements(ctx: &PageContext) -> Result<Html, Failure> {
    let page = PageQuery { limit: Some(PAGE_SIZE), offset: Some(offset(ctx)), cursor: None };
    let list = ctx.get_with(GetOrgs, page).await?;
    let mut rows = Vec::new();
    for org in list.orgs {
        let rules = ctx.get(GetOrgSignIn(org.org_id)).await?;
        let org = &rules.org_id;
        rows.push([
            html! { (org) },
            html! { @if rules.second_factor { "required" } @else { "optional" } },
            html! { (rules.session_limit_seconds.map_or_else(|| "no limit".to_owned(), |seconds| lifetime::words(seconds.into()))) },
            html! {
                (action(ctx.can_change(Some(org)), &format!("/identity/organisations/{org}"), "Edit", &format!("the requirements of {org}")))
                " "
                (action(ctx.can_change(Some(org)), &format!("/identity/organisations/{org}/sign-out"), "Sign everyone out", &format!("of {org}")))
            },
        ]);
    }
    let columns = ["Organisation", "Second factor|wide", "Session limit", "Actions|actions"];
    let content = html! {
        (table("requirements", columns, rows, "There is no organisation yet."))
        (pager(ctx, list.pagination.total))
        p.small.soft { "The dashboard always requires a second factor." }
        @if ctx.can_change(None) { p { a href=(sign_out::PATH) { "Sign everyone out of the cluster" } } }
    };
    Ok(section("Sign-in requirements", "for opening applications", content))
}

async fn edit(ctx: PageContext) -> Prepared {
    let org: Slug = ctx.parameter("org")?;
    let rules = ctx.get(GetOrgSignIn(org.clone())).await?;
    let limits = [HOUR, 8 * HOUR, 12 * HOUR, DAY, 7 * DAY];
    let mut form = ChangeForm::new(format!("Sign-in requirements of {org}"), &PostOrgSignIn(org.clone()))
        .below(name(&ctx), PATH)
        .fields([
            Field::check("secondFactor", "Require a second factor").value(rules.second_factor),
            lifetime::field("sessionLimitSeconds", "Sign in again after", &limits, rules.session_limit_seconds.map(u64::from), Unlimited::Null)
                .hint("Without a limit, people sign in again when their session expires."),
        ])
        .warning(match rules.second_factor {
            true => format!("Without the second factor, stored PINs, passwords, passwords for programs and guests open applications of {org} again."),
            false => format!("With a second factor, PINs, shared passwords, passwords for programs and guests no longer open any application of {org}."),
        })
        .consequence("People whose session is older than the limit must sign in again. Their open connections end.");
    if ctx.caller.orgs.contains_key(&org) {
        form = form.consequence("The limit also applies to your own session in the dashboard.");
    }
    Ok(form
        .deadlines(DeadlineChoices::WithTrial)
        .button("Save the requirements")
        .notice("Requirements saved")
        .command(move |command| {
            let command = command.run("org sign-in").word(&org).option("--second-factor", "secondFactor");
            lifetime::option(command, "--session-limit", "sessionLimitSeconds")
        }))
}
