//! The list of resources.

use maud::{Markup, html};
use pangolin_core::{Slug, decide::certificates::CertificateStatus};
use pangolin_wire::{
    AccessMode, Failure, ResourceCounts, ResourceSummary, ServedCertificate, Usage,
    endpoints::{GetResourceSummaries, GetSite, GetUsage, ResourcesQuery, UsageQuery},
};

use super::choices::{few_sites, readable_orgs, site_label};
use crate::{
    components::{PAGE_SIZE, Tone, copy, offset, pager, picks, search, state, table, title},
    content::{Content, Shown},
    context::PageContext,
    pages::overview::optional,
    text,
};

/// Most sites that a row names.
const SITES_SHOWN: usize = 2;

pub(super) async fn show(ctx: PageContext) -> Shown {
    let query = ResourcesQuery {
        search: ctx.filter("q"),
        state: ctx.filter("state"),
        org: ctx.filter("org").and_then(|org| org.parse().ok()),
        site: ctx.filter("site").and_then(|site| site.parse().ok()),
        resource: None,
        limit: Some(PAGE_SIZE),
        offset: Some(offset(&ctx)),
    };
    let orgs = readable_orgs(&ctx).await?;
    let filters = filters(&ctx, &orgs, &query).await?;
    let is_filtered = query.search.is_some() || query.org.is_some() || query.site.is_some();
    let by_resource = UsageQuery { org: query.org.clone(), ..UsageQuery::default() };
    let (list, usage) = tokio::join!(
        ctx.get_with(GetResourceSummaries, query),
        optional(ctx.get_with(GetUsage, by_resource))
    );
    let list = list?;
    let ResourceCounts { fails, degraded, maintenance, works, disabled } = list.counts;
    let all = fails + degraded + maintenance + works + disabled;
    let untried = list.resources.iter().filter(|resource| resource.untried).count();
    let is_empty = all == 0 && !is_filtered;
    let buttons = html! {
        @if ctx.can_change_anything() {
            @if !is_empty { a.button href="/resources/export" { "Export" } }
            a.button href="/resources/apply" { "Apply a file" }
            @if !is_empty {
                a.button.primary href=(text::address("/resources/new", &[("site", ctx.query.get("site"))])) { "Publish a resource" }
            }
        }
    };
    let named = |name: &str, count: usize| format!("{name} {}", text::number(count));
    let states = [
        (named("All", all), ""),
        (named("Needs attention", fails + degraded), "problem"),
        (named("In maintenance", maintenance), "maintenance"),
        (named("Disabled", disabled), "disabled"),
    ];
    let columns = [
        "Name",
        "State",
        "Available targets",
        "Site",
        "Access",
        "Certificate|extra",
        "Requests, last hour|num extra",
    ];
    let rows = list.resources.iter().map(|resource| row(resource, orgs.len() > 1, usage.as_ref()));
    let main = html! {
        (title("Resources", summary(&list.counts, untried, list.partial.as_deref()), buttons))
        @if is_empty { #live-resources { (empty(&ctx)) } } @else {
            .filters { (picks(&ctx, "State", "state", &states)) (search(&ctx, "Part of a name or address", &["state"], filters)) }
            (table("resources", columns, rows, "No resource matches these filters."))
        }
        (pager(&ctx, list.pagination.total))
    };
    Ok(Content::new("Resources", main))
}

/// Returns the menus for organisation and site. With many sites, only links from other pages select one.
async fn filters(ctx: &PageContext, orgs: &[Slug], query: &ResourcesQuery) -> Result<Markup, Failure> {
    let within = query.org.as_ref().map_or(orgs, std::slice::from_ref);
    let mut sites = few_sites(ctx, within).await?.unwrap_or_default();
    if let Some(id) = query.site.filter(|id| sites.iter().all(|site| site.site_id != *id)) {
        sites.push(ctx.get(GetSite(id)).await?);
    }
    Ok(html! {
        @if orgs.len() > 1 {
            select name="org" aria-label="Organisation" {
                option value="" { "All organisations" }
                @for org in orgs { option value=(org) selected[query.org.as_ref() == Some(org)] { (org) } }
            }
        }
        @if sites.len() > 1 || query.site.is_some() {
            select name="site" aria-label="Site" {
                option value="" { "All sites" }
                @for site in &sites {
                    option value=(site.site_id) selected[query.site == Some(site.site_id)] { (site_label(site, within)) }
                }
            }
        }
    })
}

fn summary(counts: &ResourceCounts, untried: usize, partial: Option<&str>) -> String {
    let enabled = counts.works + counts.degraded + counts.fails;
    let verb = |count: usize| if count == 1 { "is" } else { "are" };
    let parts = [
        (enabled > 0).then(|| {
            let have = if counts.works == 1 { "has" } else { "have" };
            format!("{} of {} {have} no known problem", text::number(counts.works), text::number(enabled))
        }),
        (untried > 0)
            .then(|| format!("{} on this page {} not checked", text::number(untried), verb(untried))),
        (counts.maintenance > 0).then(|| {
            format!("{} {} in maintenance", text::number(counts.maintenance), verb(counts.maintenance))
        }),
        (counts.disabled > 0)
            .then(|| format!("{} {} disabled", text::number(counts.disabled), verb(counts.disabled))),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    match partial {
        _ if parts.is_empty() => String::new(),
        Some(reason) => format!("{}. This is only the view of one node: {reason}.", parts.join(", ")),
        None => format!("{}.", parts.join(", ")),
    }
}

fn empty(ctx: &PageContext) -> Markup {
    html! {
        .empty {
            svg viewBox="0 0 240 64" aria-hidden="true" {
                path.rail d="M12 32H96" {}
                path.rail.open d="M108 32H212" {}
                circle.ring cx="16" cy="32" r="9" {}
                circle.ring cx="102" cy="32" r="9" {}
                circle.ring.open cx="220" cy="32" r="9" {}
            }
            h2 { "Nothing is published yet" }
            p { "A resource is a public name for a service in one of your sites." }
            @if ctx.can_change_anything() {
                .row { a.button.primary href="/resources/new" { "Publish a resource" } span.soft { "or in a terminal:" } }
            }
        }
        @if ctx.can_change_anything() { (copy("pangolinctl publish wiki.example.com --site home --to http://10.0.0.5:8080")) }
    }
}

fn row(resource: &ResourceSummary, shows_org: bool, usage: Option<&Usage>) -> [Markup; 7] {
    let ResourceSummary { org_id, nice_id, name, full_domain, sites, .. } = resource;
    let notes = [
        (name != full_domain.as_str() && name != nice_id.as_str()).then_some(name.as_str()),
        shows_org.then_some(org_id.as_str()),
    ];
    let notes: Vec<&str> = notes.into_iter().flatten().collect();
    let passes_tls = resource.access_settings.iter().any(|setting| setting == "tls");
    let used =
        usage.and_then(|usage| usage.groups.iter().find(|group| group.id == Some(resource.resource_id.0)));
    [
        html! {
            a href={ "/resources/" (org_id) "/" (nice_id) } { (full_domain) }
            @if !notes.is_empty() { " " span.small { (notes.join(", ")) } }
        },
        resource_state(resource),
        html! { @if resource.targets > 0 { (resource.available_targets) " of " (resource.targets) } @else { span.soft { "none" } } },
        html! {
            @for (position, site) in sites.iter().take(SITES_SHOWN).enumerate() {
                @if position > 0 { ", " }
                a href={ "/sites/" (org_id) "/" (site.nice_id) } { (site.name) }
            }
            @if sites.len() > SITES_SHOWN { " and " (sites.len() - SITES_SHOWN) " more" }
        },
        html! { (access(resource.access, &resource.access_settings)) },
        html! {
            @if let Some(certificate) = resource.certificate.as_ref().filter(|_| !passes_tls) {
                @let (tone, left) = validity(certificate);
                @if tone == Tone::Good { (left) } @else { (state(tone, &left, Some(full_domain.as_str()))) }
            }
        },
        html! { @if let Some(group) = used { (text::number(group.counts.requests)) } },
    ]
}

/// Returns the state of a resource, as a link to its explanation.
pub(super) fn resource_state(resource: &ResourceSummary) -> Markup {
    let (tone, word) = match resource.state.as_str() {
        "disabled" => (Tone::Off, "disabled"),
        "maintenance" => (Tone::Off, "in maintenance"),
        "fails" => (Tone::Bad, "unreachable"),
        "degraded" => (Tone::Partial, "degraded"),
        _ if resource.untried => (Tone::Waiting, "not checked"),
        _ => (Tone::Good, "reachable"),
    };
    state(tone, word, Some(resource.full_domain.as_str()))
}

/// Returns the state of a certificate, and for how long it is still valid.
pub(super) fn validity(certificate: &ServedCertificate) -> (Tone, String) {
    let left = text::duration(certificate.not_after.0.since(pangolin_host::clock::now()));
    match certificate.state {
        CertificateStatus::Expired => (Tone::Bad, "expired".to_owned()),
        CertificateStatus::Overdue | CertificateStatus::Parked => (Tone::Warning, left),
        _ => (Tone::Good, left),
    }
}

/// Returns the ways to get access in a few words.
fn access(mode: AccessMode, settings: &[String]) -> String {
    let has = |name: &str| settings.iter().any(|setting| setting == name);
    if has("tls") {
        return "TLS passthrough".to_owned();
    }
    let methods = [
        ("signIn", "sign-in"),
        ("guests", "email code"),
        ("pin", "PIN"),
        ("password", "password"),
        ("basic", "Basic"),
    ];
    let mut words: Vec<&str> = match mode {
        AccessMode::Public => vec!["public"],
        AccessMode::Protected => {
            methods.iter().filter(|(name, _)| has(name)).map(|(_, word)| *word).collect()
        }
    };
    if words.is_empty() {
        words.push("protected");
    }
    words.extend(
        [("device", "known device"), ("rules", "rules")]
            .iter()
            .filter(|(name, _)| has(name))
            .map(|(_, word)| *word),
    );
    words.join(", ")
}

#[test]
fn states_and_access_are_summed_up() {
    let counts =
        |fails, works, disabled| ResourceCounts { fails, degraded: 0, maintenance: 0, works, disabled };
    let settings = ["pin".to_owned(), "rules".to_owned()];
    for (text, expected) in [
        (summary(&counts(0, 0, 0), 0, None), ""),
        (summary(&counts(0, 3, 0), 1, None), "3 of 3 have no known problem, 1 on this page is not checked."),
        (summary(&counts(2, 12, 1), 0, None), "12 of 14 have no known problem, 1 is disabled."),
        (
            summary(&counts(0, 1, 0), 0, Some("no leader")),
            "1 of 1 has no known problem. This is only the view of one node: no leader.",
        ),
        (access(AccessMode::Public, &settings), "public, rules"),
        (access(AccessMode::Protected, &settings), "PIN, rules"),
        (access(AccessMode::Protected, &[]), "protected"),
        (access(AccessMode::Protected, &["tls".to_owned()]), "TLS passthrough"),
    ] {
        assert_eq!(text, expected);
    }
}
