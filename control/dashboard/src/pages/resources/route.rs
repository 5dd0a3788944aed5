//! The path of a request to a resource: DNS, certificate, access and targets.

use std::net::IpAddr;

use maud::{Html, html};
use pangolin_core::model::{record::Method, routing::PathRule};
use pangolin_wire::{
    AccessMode, Address, Failure, Resource, ResourceAccess, ResourceSummary, Target, TargetCondition,
    endpoints::{DnsQuery, GetAccess, GetAccessKeys, GetCertificate, GetDnsAnswer},
};

use super::{list::validity, passes_tls, path, tiles::with_slowness};
use crate::{
    components::{Tone, action_link, state, table, time, with_code},
    context::PageContext,
    pages::access::{has_valid_key, summary::sentence},
    text,
};

pub(super) async fn route(
    ctx: &PageContext,
    resource: &Resource,
    summary: &ResourceSummary,
    targets: &[Target],
) -> Result<Html, Failure> {
    let access = ctx.get(GetAccess(resource.resource_id)).await?;
    let has_key = has_valid_key(&ctx.get_all(GetAccessKeys(resource.resource_id)).await?.access_keys);
    Ok(html! {
        ol.route #live-route {
            (dns(ctx, resource).await)
            @if !resource.only_ports || passes_tls(resource) { (certificate(ctx, resource, summary).await) }
            (access_step(ctx, resource, &access, has_key))
            (targets_step(ctx, resource, summary, targets))
        }
    })
}

/// `link` is a name and an address.
fn step(tone: Tone, heading: &str, link: Option<(&str, String)>, content: &Html) -> Html {
    html! {
        li.bad[tone == Tone::Bad].warn[!matches!(tone, Tone::Good | Tone::Bad)] {
            .head { h3 { (heading) } @if let Some((name, address)) = link { a href=(address) { (name) } } }
            (content)
        }
    }
}

async fn dns(ctx: &PageContext, resource: &Resource) -> Html {
    let link = Some(("DNS", "/dns".to_owned()));
    if !resource.enabled {
        return step(
            Tone::Bad,
            "The name is not in DNS",
            link,
            &html! { p { "The application is disabled." } },
        );
    }
    let mut records = Vec::new();
    for kind in ["A", "AAAA"] {
        let query =
            DnsQuery { name: resource.full_domain.clone().into(), kind: Some(kind.to_owned()), client: None };
        match ctx.get_with(GetDnsAnswer, query).await {
            Ok(reply) => records.extend(reply.answer.iter().filter_map(|line| address_record(line))),
            Err(failure) => {
                return step(
                    Tone::Waiting,
                    "DNS was not checked",
                    link,
                    &html! { p { (text::failure(&failure)) } },
                );
            }
        }
    }
    let Some((ttl, _)) = records.first() else {
        let content = html! { p { "The name servers of the cluster return no address for this name." } };
        return step(Tone::Bad, "DNS has no address", link, &content);
    };
    let addresses: Vec<String> = records.iter().map(|(_, address)| address.to_string()).collect();
    let content = html! { p { (addresses.join(", ")) ". Resolvers cache this for " (text::count(ttl, "second", "seconds")) ". " a href=(text::address("/why", &[("name", resource.full_domain.as_str())])) { "Check whether public DNS leads there" } "." } };
    step(
        Tone::Good,
        &format!("The cluster's DNS answers with {}", text::count(addresses.len(), "address", "addresses")),
        link,
        &content,
    )
}

/// Returns the TTL and the address in a line of a zone file.
fn address_record(line: &str) -> Option<(u32, IpAddr)> {
    let mut words = line.split_whitespace();
    Some((words.nth(1)?.parse().ok()?, words.next_back()?.parse().ok()?))
}

async fn certificate(ctx: &PageContext, resource: &Resource, summary: &ResourceSummary) -> Html {
    if passes_tls(resource) {
        let content = html! { p { "Nodes forward TLS connections without decrypting them." } };
        return step(Tone::Good, "The target provides the certificate", None, &content);
    }
    let Some(served) = &summary.certificate else {
        let content = html! { p { "The cluster provides one for each enabled application." } };
        return step(
            Tone::Waiting,
            "There is no certificate yet",
            Some(("Certificates", "/certificates".to_owned())),
            &content,
        );
    };
    let (tone, left) = validity(served);
    let heading = if tone == Tone::Bad {
        "The certificate has expired".to_owned()
    } else {
        format!("The certificate expires in {left}")
    };
    // An organisation can't read a certificate that also has other names.
    let Ok(certificate) = ctx.get(GetCertificate(served.certificate_id)).await else {
        return step(tone, &heading, None, &html! { p { "The cluster renews it." } });
    };
    let names: Vec<&str> = certificate.names.iter().map(|name| name.as_str()).collect();
    let content = html! {
        p {
            (names.join(", "))
            @match certificate.issuer.as_deref() {
                Some("internal") => ", issued by the cluster. Browsers must trust its internal issuer.",
                Some("imported") => ", imported.",
                Some(issuer) => { ", issued by " (issuer) "." },
                None => ".",
            }
            @if let Some(at) = certificate.renew_at { " Next renewal: " (time(at)) "." }
            @if tone != Tone::Good { " " (with_code(&text::sentence(&certificate.reason))) }
        }
    };
    step(tone, &heading, Some(("Certificate", format!("/certificates/{}", served.certificate_id))), &content)
}

fn access_step(ctx: &PageContext, resource: &Resource, access: &ResourceAccess, has_key: bool) -> Html {
    let link = Some(("Access settings", format!("{}/access", path(resource))));
    let is_restricted = access.access == AccessMode::Protected
        || access.device
        || !access.rules.is_empty()
        || !access.rule_limits.is_empty()
        || !access.org_rules.is_empty();
    if passes_tls(resource) {
        let tone = if is_restricted { Tone::Warning } else { Tone::Good };
        let content =
            html! { p { "Only the allowed networks of the port " code { "tls" } " limit who can connect." } };
        return step(tone, "Access settings don't apply", link, &content);
    }
    let summary = &access.access_summary;
    let heading = match (summary.is_closed(), summary.is_open()) {
        (true, _) => "The application is protected",
        (_, true) => "The application is public",
        _ => "The application is partly open",
    };
    let content = html! {
        p { (sentence(access, resource.org_id.as_str(), has_key)) }
        @for warning in &access.warnings { p { (crate::advice::warning(ctx, warning, &access.advice)) } }
    };
    let tone = if access.warnings.is_empty() { Tone::Good } else { Tone::Warning };
    step(tone, heading, link, &content)
}

fn targets_step(
    ctx: &PageContext,
    resource: &Resource,
    summary: &ResourceSummary,
    targets: &[Target],
) -> Html {
    let base = path(resource);
    let can_change = ctx.can_change(Some(&resource.org_id));
    let available = summary.available_targets;
    let enabled = targets.iter().filter(|target| target.enabled).count();
    let (tone, heading) = match (targets.len(), available) {
        (0, _) if !resource.redirects.is_empty() => (Tone::Good, "Requests are only redirected".to_owned()),
        (0, _) => (Tone::Bad, "There is no target".to_owned()),
        (1, 0) => (Tone::Bad, "The target is not available".to_owned()),
        (1, _) if targets[0].health_check.is_none() => {
            (Tone::Good, "The target is used without a health check".to_owned())
        }
        (1, _) => (Tone::Good, "The target is available".to_owned()),
        (all, 0) => (Tone::Bad, format!("None of {all} targets is available")),
        (all, _) => (
            if available < enabled { Tone::Warning } else { Tone::Good },
            format!("{available} of {all} targets {} available", if available == 1 { "is" } else { "are" }),
        ),
    };
    let row = |target: &Target| {
        let address = Address::from(target);
        let site = summary.sites.iter().find(|site| site.site_id == target.site_id);
        let link = |form: &str, name: &str| {
            html! {
                (action_link(&format!("{base}/targets/{}/{form}", target.target_id), name, &address))
            }
        };
        [
            html! {
                (address)
                @if let Some(site) = site {
                    br; span.small { "at " a href={ "/sites/" (resource.org_id) "/" (site.nice_id) } { (site.name) } }
                }
            },
            health(resource, target),
            html! { (receives(target)) },
            html! { @if can_change { (link("edit", "Edit")) @if target.method == Method::Https { (link("certificate", "Certificate")) } (link("move", "Move")) (link("remove", "Remove")) } },
        ]
    };
    let columns = ["Target", "State", "Receives", "Actions|actions"];
    let content =
        table("targets", columns, targets.iter().map(row), "A target is an address in one of your sites.");
    step(tone, &heading, can_change.then(|| ("Add a target", format!("{base}/targets/new"))), &content)
}

fn health(resource: &Resource, target: &Target) -> Html {
    let known = target.state.as_ref();
    let (tone, word) = match known.map_or(TargetCondition::Unknown, |state| state.standing) {
        _ if !target.enabled => (Tone::Off, "disabled"),
        TargetCondition::Healthy => (Tone::Good, "healthy"),
        TargetCondition::Unknown if known.is_some_and(|state| state.checked_at.is_some()) => {
            (Tone::Good, "responds")
        }
        TargetCondition::Unknown => (Tone::Waiting, "not checked"),
        TargetCondition::Unhealthy => (Tone::Bad, "unhealthy"),
        TargetCondition::Unreachable => (Tone::Bad, "unreachable"),
        TargetCondition::Disabled => (Tone::Off, "disabled"),
    };
    let (tone, word) = with_slowness(tone, word, known.and_then(|state| state.slow_ms));
    html! {
        (state(tone, &word, Some(resource.full_domain.as_str())))
        @if let Some(known) = known.filter(|_| tone == Tone::Bad) { br; span.small { (with_code(&known.reason)) } }
    }
}

/// Says which traffic a target receives.
fn receives(target: &Target) -> String {
    let rule =
        target.path.clone().map(|path| PathRule { kind: target.path_match_type.unwrap_or_default(), path });
    let port = target.public_port.map(|port| format!(" to port {port}")).unwrap_or_default();
    let traffic = match (target.method, rule) {
        (Method::Tcp, _) => format!("TCP connections{port}"),
        (Method::Udp, _) => format!("UDP datagrams{port}"),
        (_, Some(rule)) => format!("requests for {rule}"),
        (_, None) => "requests".to_owned(),
    };
    let backup = match target.priority {
        0 => String::new(),
        1 => " as a backup".to_owned(),
        priority => format!(" as backup {priority}"),
    };
    let weight = if target.weight > 1 { format!(", weight {}", target.weight) } else { String::new() };
    format!("{traffic}{backup}{weight}")
}

#[test]
fn addresses_are_found_in_answers() {
    for (line, expected) in [
        ("wiki.test. 30 IN A 192.0.2.1", Some((30, "192.0.2.1"))),
        ("wiki.test.\t5\tIN\tAAAA\t2001:db8::1", Some((5, "2001:db8::1"))),
        ("wiki.test. 30 IN CNAME other.test.", None),
    ] {
        assert_eq!(
            address_record(line),
            expected.map(|(ttl, address)| (ttl, address.parse().expect("an address")))
        );
    }
}
