//! The facts about the system on the first page.

use std::collections::BTreeSet;

use maud::{Markup, html};
use pangolin_core::model::problems::Severity;
use pangolin_wire::{
    BackupKind, Problem,
    endpoints::{CertificatesQuery, GetBackups, GetCertificates, GetNodes},
};

use super::optional;
use crate::{
    components::{facts, time},
    context::PageContext,
    text,
};

pub(super) async fn describe(ctx: &PageContext) -> Markup {
    let backups = async { if ctx.sees_cluster() { optional(ctx.get(GetBackups)).await } else { None } };
    let nodes = async { if ctx.sees_cluster() { ctx.get(GetNodes).await.ok() } else { None } };
    let certificates =
        ctx.get_with(GetCertificates, CertificatesQuery { limit: Some(1), ..CertificatesQuery::default() });
    let (list, backups, nodes, certificates) = tokio::join!(ctx.problems(), backups, nodes, certificates);
    let list = list.ok();
    let problems = list.map_or(&[][..], |list| &list.problems);
    let reserve = html! {
        @if let Some(nodes) = list.and_then(|list| list.nodes.as_ref()) {
            a href="/what-if" { (text::count(nodes.failure_tolerance.unwrap_or(0), "node", "nodes")) }
            ": " (nodes.limit.as_deref().unwrap_or("there is no quorum"))
        }
    };
    let backups = html! {
        @if let Some(list) = backups {
            @let states = list.backups.iter().filter(|backup| backup.kind == BackupKind::State);
            a href="/backups" {
                @if let Some(at) = states.map(|backup| backup.made_at).max() { (time(at)) " on this node" } @else { "None yet" }
            }
            (attention(problems, "backup"))
        }
    };
    let certificates = html! {
        @if let Ok(list) = certificates {
            a href="/certificates" { (text::count(list.pagination.total, "certificate", "certificates")) }
            (attention(problems, "certificate"))
        }
    };
    let delegation = html! {
        @if list.is_some() && ctx.sees_cluster() {
            @let attention = attention(problems, "delegation");
            @if attention.0.is_empty() { a href="/dns" { "No problem found" } } @else { (attention) }
        }
    };
    let version = html! {
        @if let Some(list) = nodes {
            @let versions: Vec<_> = list.nodes.iter().map(|node| node.version.as_str()).collect::<BTreeSet<_>>().into_iter().collect();
            a href="/nodes" { (versions.join(" and ")) } @if versions.len() == 1 { " on every node" }
        }
    };
    facts(
        "system",
        [
            ("Can fail", reserve),
            ("Last backup", backups),
            ("Certificates", certificates),
            ("Delegation", delegation),
            ("Version", version),
        ],
    )
}

/// Links to the problems of one kind, if there are any.
fn attention(problems: &[Problem], kind: &str) -> Markup {
    let found: Vec<_> = problems.iter().filter(|problem| problem.kind == kind).collect();
    html! {
        @if let Some(first) = found.first() {
            " "
            a.state.(if first.severity == Severity::Critical { "bad" } else { "warn" }) href={ "/problems?kind=" (kind) } {
                (text::count(found.len(), "problem", "problems"))
            }
        }
    }
}
