//! Certificates: their list, and the page of each one.

mod forms;
mod issuers;
mod lifetime;

use std::time::Duration;

use maud::{Html, html};
use pangolin_core::{
    CertificateId, HostName, decide::certificates::CertificateStatus, model::certificates::Phase,
};
use pangolin_host::clock;
use pangolin_wire::{
    Certificate, OrderStatus, Problem,
    endpoints::{CertificatesQuery, GetCertificate, GetCertificates, GetInternalIssuer},
};

use super::{dns::records_to_copy, overview::signs};
use crate::{
    components::{
        PAGE_SIZE, Tone, button_link, crumbs, facts, offset, pager, primary_link, search, section, state,
        table, time, title, with_code,
    },
    content::{Content, PageError, Shown},
    context::PageContext,
    layout::cluster_tabs,
    routes::Routes,
    text,
};

const LIST: &str = "/certificates";
/// The issuer of an imported certificate, as the API names it.
const IMPORTED: &str = "imported";
/// Most problems above the list.
const PROBLEMS_SHOWN: usize = 5;
/// How long the list waits for problems. They come from the leader.
const PROBLEMS_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) fn routes(routes: &mut Routes) {
    routes.page(LIST, list);
    routes.page("/certificates/authority", download_authority);
    routes.page("/certificates/{id}", show);
    forms::routes(routes);
    issuers::routes(routes);
}

fn path(id: CertificateId) -> String {
    format!("{LIST}/{id}")
}

fn status(certificate: &Certificate) -> (Tone, &'static str) {
    match certificate.state {
        CertificateStatus::Expired => (Tone::Bad, "expired"),
        CertificateStatus::Parked => (Tone::Warning, "renewal paused"),
        CertificateStatus::Overdue => (Tone::Warning, "renewal overdue"),
        _ if !certificate.missing_records.is_empty() => (Tone::Warning, "needs DNS records"),
        CertificateStatus::Valid => (Tone::Good, "valid"),
        // Browsers don't trust the internal certificate that is being replaced.
        CertificateStatus::Renewing if certificate.is_internal() => (Tone::Waiting, "not trusted yet"),
        CertificateStatus::Renewing => (Tone::Good, "renewing"),
        CertificateStatus::Pending => (Tone::Waiting, "pending"),
        CertificateStatus::Waiting => (Tone::Warning, "waiting"),
    }
}

fn why(certificate: &Certificate) -> String {
    let name = certificate.names.last().map_or("", HostName::as_str);
    text::address("/why", &[("name", name), ("kind", "certificate")])
}

fn renewal(certificate: &Certificate) -> Html {
    html! {
        @match (certificate.renew_at, certificate.issuer.as_deref()) {
            _ if certificate.order.is_some() => "in progress",
            (Some(at), _) => (time(at)),
            (_, Some(IMPORTED)) => "manual",
            _ if certificate.state == CertificateStatus::Valid => "automatic",
            _ if certificate.state == CertificateStatus::Parked => "paused",
            _ => "due",
        }
    }
}

fn row(certificate: &Certificate) -> [Html; 6] {
    let (tone, word) = status(certificate);
    let left = certificate.not_after.map(|end| end.0.since(clock::now())).filter(|left| !left.is_zero());
    [
        html! { a href=(certificate.certificate_id.map_or_else(|| why(certificate), path)) { (certificate.label()) } },
        state(tone, word, None),
        html! { (certificate.issuer.as_deref().unwrap_or_default()) },
        lifetime::bar(certificate, tone),
        html! { @if let Some(left) = left { (text::duration(left)) } },
        renewal(certificate),
    ]
}

async fn list(ctx: PageContext) -> Shown {
    let query = CertificatesQuery {
        limit: Some(PAGE_SIZE),
        offset: Some(offset(&ctx)),
        cursor: None,
        search: ctx.filter("q"),
    };
    let (list, issuers, problems) = tokio::join!(
        ctx.get_with(GetCertificates, query),
        issuers::show(&ctx),
        tokio::time::timeout(PROBLEMS_TIMEOUT, ctx.problems())
    );
    let list = list?;
    let issuers = issuers?;
    let problems = problems.ok().and_then(Result::ok).into_iter().flat_map(|list| &list.problems);
    let problems: Vec<Problem> = problems
        .filter(|problem| problem.kind == "certificate" || problem.subject.kind == "certificate")
        .cloned()
        .collect();
    let empty = match ctx.filter("q") {
        Some(_) => "No certificate matches the search.",
        None => "There are no certificates yet. Each domain gets one automatically.",
    };
    let columns = ["Names", "State", "Issuer|extra", "Lifetime|wide", "Expires in|num", "Renewal|whole"];
    let import = html! { @if ctx.can_change_anything() { (button_link("/certificates/import", "Import a certificate")) } };
    let main = html! {
        (title("Certificates", "Every published name has a certificate on every node. Certificates renew automatically.", import))
        (cluster_tabs(&ctx))
        #live-problems {
            (signs(&ctx, &problems[..problems.len().min(PROBLEMS_SHOWN)]))
            @if problems.len() > PROBLEMS_SHOWN {
                p.after { a href="/problems" { "and " (text::count(problems.len() - PROBLEMS_SHOWN, "more problem", "more problems")) } }
            }
        }
        .filters {
            p.soft { "The bar shows the remaining lifetime, and the tick marks the renewal." }
            (search(&ctx, "Host name", &[], ""))
        }
        (table("certificates", columns, list.certificates.iter().map(row), empty))
        (pager(&ctx, list.pagination.total))
        (issuers)
        (section("Internal issuer", html! { a href="/certificates/authority" download { "Download its certificate" } }, html! {
            p.soft {
                "The cluster issues a certificate itself until a public authority has issued one. Browsers and programs accept it only "
                "if they trust the internal issuer."
            }
        }))
    };
    Ok(Content::new("Certificates", main))
}

async fn download_authority(ctx: PageContext) -> Shown {
    Err(PageError::download("internal-issuer.pem", ctx.get(GetInternalIssuer).await?.pem))
}

async fn show(ctx: PageContext) -> Shown {
    let id = ctx.parameter("id")?;
    let certificate = ctx.get(GetCertificate(id)).await?;
    let name = certificate.label();
    let (tone, word) = status(&certificate);
    let summary = html! {
        (state(tone, word, None))
        @if certificate.state != CertificateStatus::Valid { " · " (with_code(&text::sentence(&certificate.reason))) }
    };
    let can_change = forms::can_change(&ctx, &certificate).await;
    let buttons = html! {
        a.button href=(why(&certificate)) { "Why?" }
        @if can_change && certificate.issuer.as_deref() == Some(IMPORTED) {
            a.button href={ (path(id)) "/remove" } { "Remove" }
            (primary_link("/certificates/import", "Import its successor"))
        } @else if can_change {
            @if certificate.issuer.is_some() && !certificate.is_internal() { a.button href={ (path(id)) "/revoke" } { "Revoke" } }
            a.button.primary href={ (path(id)) "/renew" } { "Renew now" }
        }
    };
    let main = html! {
        (crumbs(&[("Certificates", LIST)]))
        (title(&name, summary, buttons))
        #live-progress {
            @if !certificate.missing_records.is_empty() {
                (section("Missing DNS records", "", html! { .stack {
                    p { "Issuers can't validate the names. Add these records at the DNS provider or registrar. The order then continues automatically." }
                    (records_to_copy(&certificate.missing_records))
                } }))
            }
            @if let Some(order) = &certificate.order { (progress(order)) }
        }
        (section("Details", "", details(&certificate, tone)))
    };
    Ok(Content::new(name, main))
}

fn progress(order: &OrderStatus) -> Html {
    let steps = [
        (Phase::Planned, "Create the key"),
        (Phase::KeyReady, "Place the order"),
        (Phase::Ordered, "Publish the TXT records"),
        (Phase::TxtPublished, "Wait until every name server returns them"),
        (Phase::Triggered, "Wait until the issuer has validated the names"),
        (Phase::Finalizing, "Fetch the certificate"),
    ];
    let steps = html! {
        ol.todo {
            @for (phase, step) in steps {
                @if phase == order.phase { li.now aria-current="step" { (step) small { " since " (time(order.since)) } } }
                @else { li.done[phase < order.phase] { (step) } }
            }
        }
    };
    section(&format!("Order at {}", order.issuer), "", steps)
}

fn details(certificate: &Certificate, tone: Tone) -> Html {
    let count = |count: u32| html! { @if count > 0 { (count) } };
    let issuer = html! {
        (certificate.issuer.as_deref().unwrap_or_default())
        @if certificate.is_internal() { span.soft { ", which browsers don't trust by default" } }
    };
    facts(
        "details",
        [
            ("Names", html! { @for name in &certificate.names { div { (name) } } }),
            ("Issuer", issuer),
            ("Valid from", certificate.not_before.map(time).unwrap_or_default()),
            ("Valid until", certificate.not_after.map(time).unwrap_or_default()),
            ("Lifetime", lifetime::bar(certificate, tone)),
            ("Renewal", renewal(certificate)),
            ("Generation", html! { @if let Some(generation) = certificate.generation { (generation) } }),
            ("Failed attempts", count(certificate.failures)),
            ("Abandoned orders", count(certificate.surplus_orders)),
        ],
    )
}
