//! The connection to the DNS provider of a zone.

use std::sync::Arc;

use maud::{Html, html};
use pangolin_core::HostName;
use pangolin_wire::{
    DnsProviderChanges, DomainStatus, Failure,
    endpoints::{DeleteDnsProvider, GetDnsProviders},
};

use super::path;
use crate::{
    components::{Tone, crumbs, state, time, title},
    content::Content,
    context::PageContext,
    form::{ChangeForm, Done, Prepared, Submission},
    operations,
    pages::setup,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/dns/{zone}/provider/connect", start);
    routes.form("/dns/{zone}/provider/resume", start);
    routes.form("/dns/{zone}/provider/disconnect", disconnect);
}

/// Shows the connection of a domain, or offers one.
pub(super) async fn show(ctx: &PageContext, domain: &DomainStatus) -> Html {
    let zone = &domain.delegated_name;
    let found = &domain.delegation;
    let all = if ctx.sees_cluster() { ctx.get(GetDnsProviders).await.ok() } else { None };
    let own = all
        .into_iter()
        .flat_map(|all| all.providers)
        .filter(|one| domain.name.is_within(&one.zone))
        .max_by_key(|one| one.zone.as_str().len());
    let from = if ctx.path() == setup::RECORDS { "?from=setup" } else { "" };
    let link = |zone: &HostName, form: &str, name: &str| {
        html! { @if ctx.can_change(None) { a.button href={ (path(zone)) "/provider/" (form) (from) } { (name) span.hidden { ": " (zone) } } " " } }
    };
    let is_delegated = !found.uses_addresses && ["correct", "differs"].contains(&found.state.as_str());
    html! {
        @if found.needs_person {
            p.note.warn { "Failover needs a person: a lost node stays in DNS until you remove it. Connect the DNS provider, or delegate the zone." }
        }
        @if let Some(own) = own {
            @let is_stopped = ["paused", "failing"].contains(&own.state.as_str());
            p {
                (state(if is_stopped { Tone::Warning } else { Tone::Good }, &own.state, None))
                " · The cluster keeps the records at " b { (own.provider) } "."
                @if let Some(seconds) = own.failover_seconds { " Failover takes up to " (seconds) " s." }
                @if let Some(at) = own.written_at { " Last write: " (time(at)) "." }
            }
            @if let Some(error) = &own.error { p.note.bad { (text::sentence(error)) } }
            @if let Some(warning) = &own.warning { p.note.warn { (text::sentence(warning)) } }
            details { summary { "Records at the provider" } (lines(&own.records)) }
            p {
                @if is_stopped { (link(&own.zone, "resume", "Resume")) }
                @else if own.warning.is_some() { (link(&own.zone, "resume", "Try the webhook")) }
                (link(&own.zone, "connect", "Connect again")) (link(&own.zone, "disconnect", "Disconnect"))
            }
        } @else if !is_delegated && ctx.can_change(None) {
            p { (link(zone, "connect", "Connect the DNS provider")) span.soft { "The cluster then writes the records, and removes a lost node." } }
        }
    }
}

fn lines(texts: &[String]) -> Html {
    html! { ul { @for text in texts { li { span.code { (text) } } } } }
}

/// Returns the page from which a form was opened.
fn back(ctx: &PageContext, zone: &HostName) -> String {
    if ctx.filter("from").is_some() { setup::RECORDS.to_owned() } else { path(zone) }
}

/// Returns a form that starts the connection, and then lists the changes.
async fn start(ctx: PageContext) -> Prepared {
    let zone: HostName = ctx.parameter("zone")?;
    let back = back(&ctx, &zone);
    let form = operations::form(&ctx).await?.below(zone.as_str(), &back).consequence(format!(
        "The cluster first tries the provider with temporary records, which can take a minute. It then writes the addresses of \
         {zone} and *.{zone}, and TXT records for certificates."
    ));
    Ok(form.action(move |submission| list_changes(submission, zone.to_string(), back.clone())))
}

async fn list_changes(submission: Arc<Submission>, zone: String, back: String) -> Result<Done, Failure> {
    let DnsProviderChanges { changes, gaps } = submission.send().await?;
    let heading =
        if submission.body["dryRun"] == true { "Nothing was changed yet" } else { "DNS provider connected" };
    let main = html! {
        (crumbs(&[(zone.as_str(), back.as_str())]))
        (title(heading, "The changes at the provider:", html! { a.button.primary href=(back) { "Continue" } }))
        (lines(&changes))
        @if !gaps.is_empty() {
            p { "The provider makes one change at a time, so these can briefly have no address:" }
            ul { @for gap in &gaps { li { (gap) } } }
        }
    };
    Ok(Done::Show(Content::new(heading, main)))
}

async fn disconnect(ctx: PageContext) -> Prepared {
    let zone: HostName = ctx.parameter("zone")?;
    let form =
        ChangeForm::new(format!("Disconnect the DNS provider of {zone}"), &DeleteDnsProvider(zone.clone()));
    Ok(form
        .below(zone.as_str(), back(&ctx, &zone))
        .warning("Failover then needs a person, and each name needs its own certificate.")
        .consequence("The provider keeps the addresses of all data nodes. The cluster deletes the token.")
        .button("Disconnect")
        .dangerous()
        .notice("DNS provider disconnected")
        .command(move |command| command.run("dns provider disconnect").word(&zone)))
}
