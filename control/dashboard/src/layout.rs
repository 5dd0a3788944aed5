//! The frame around every page: menu, notices and footer.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use maud::{DOCTYPE, Markup, html};
use pangolin_core::model::{problems::Severity, record::NodeHealth};
use pangolin_web::{
    accounts::{ACCOUNT, APPLICATIONS, SIGN_OUT},
    gate::response::{html, with_cookies},
};
use pangolin_wire::Problem;

use super::{
    assets::{ICON, SCRIPT, STYLE},
    content::{Content, PageError, Shown, error_content},
    context::PageContext,
    live,
    notice::Notice,
    text,
};

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; connect-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// How long a page waits for the numbers of problems in its menu. They come from the leader.
const PROBLEMS_TIMEOUT: Duration = Duration::from_millis(300);

/// An entry of the menu.
struct MenuEntry {
    name: &'static str,
    /// Its path, and those of the other pages that belong to it.
    paths: &'static [&'static str],
    /// Small screens show the entries with an icon, and the others below "More".
    icon: &'static str,
    needs_cluster: bool,
    /// The kinds of problems that it counts.
    problems: &'static [&'static str],
}

const fn entry(
    name: &'static str,
    paths: &'static [&'static str],
    problems: &'static [&'static str],
) -> MenuEntry {
    MenuEntry { name, paths, icon: "", needs_cluster: false, problems }
}

const NODE_PROBLEMS: &[&str] =
    &["quorum", "node", "node_connection", "blocked_port", "tunnel_firewall", "traefik", "clock", "disk"];

const MENU: [MenuEntry; 11] = [
    MenuEntry {
        icon: "M3 17V8l7-5 7 5v9h-5v-5H8v5z",
        ..entry("Overview", &["/", "/problems", "/what-if"], &[])
    },
    MenuEntry {
        icon: "M3 5h14M3 10h14M3 15h9",
        ..entry("Resources", &["/resources"], &["application", "missing_target", "closed_port", "rule"])
    },
    MenuEntry {
        icon: "M3 10h4m6 0h4M7 10a3 3 0 1 0 6 0a3 3 0 1 0-6 0",
        ..entry("Sites", &["/sites"], &["site"])
    },
    MenuEntry {
        icon: "M5 3v14M10 3v14M15 3v14",
        needs_cluster: true,
        ..entry("Nodes", &["/nodes"], NODE_PROBLEMS)
    },
    entry("Certificates", &["/certificates"], &["certificate"]),
    entry("DNS", &["/dns"], &["delegation"]),
    entry("Events", &["/events"], &[]),
    entry("Requests", &["/requests", "/usage"], &[]),
    MenuEntry { needs_cluster: true, ..entry("Backups", &["/backups"], &["backup"]) },
    entry("People", &["/people", "/roles", "/keys", "/devices", "/identity"], &["mail", "provider"]),
    entry("Settings", &["/settings"], &["postgres", "valkey", "database", "alert", "state"]),
];

/// Returns the response for the result of a page.
pub(super) async fn respond(ctx: &PageContext, shown: Shown, notice: Option<Notice>) -> Response<Bytes> {
    let content = match shown {
        Ok(content) => content,
        Err(PageError::Response(response)) => return *response,
        Err(PageError::NotFound) => error_content(ctx, None),
        Err(PageError::Api(failure)) => error_content(ctx, Some(&failure)),
    };
    let stream = text::address(
        live::PATH,
        &[("at", ctx.path()), ("page", content.live.as_deref().unwrap_or_default())],
    );
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="robots" content="noindex";
                title { (content.title) " · " (cluster_name(ctx)) }
                link rel="icon" href=(ICON.address);
                link rel="stylesheet" href=(STYLE.address);
                script src=(SCRIPT.address) defer {}
            }
            body data-live=(stream) { (body(ctx, ctx.path(), &content, notice.as_ref()).await) }
        }
    };
    let mut response =
        with_cookies(html(content.status, page.into_string()), notice.map(|_| Notice::removal()));
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY.as_str(), POLICY),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response.map(Bytes::from)
}

/// Returns the content in its frame. `at` is the path that the menu marks.
pub(super) async fn body(ctx: &PageContext, at: &str, content: &Content, notice: Option<&Notice>) -> Markup {
    let problems = tokio::time::timeout(PROBLEMS_TIMEOUT, ctx.problems()).await;
    let problems = problems.ok().and_then(Result::ok).map(|list| list.problems.as_slice());
    html! {
        @if !content.standalone {
            a.skip href="#main" { "Skip to content" }
            header {
                .bar { div {
                    (mark(ctx))
                    form.ask action="/why" role="search" aria-label="Find out why" {
                        input name="name" type="search" aria-label="Host, site or node" placeholder="Host, site or node"
                            autocomplete="off" required;
                        button { "Why?" }
                    }
                    (menu(ctx, at, problems))
                } }
                (banner(ctx))
            }
        }
        main #main .gate[content.standalone].wide[content.standalone] {
            @if content.standalone { (mark(ctx)) (banner(ctx)) }
            (content.main)
            @if let Some(notice) = notice { p.toast role="status" { (notice.text) } }
        }
        (footer(ctx))
    }
}

fn cluster_name(ctx: &PageContext) -> String {
    ctx.dashboard.cluster.state().cluster().map(|cluster| cluster.name.to_string()).unwrap_or_default()
}

/// The logo has one shape for each node.
fn mark(ctx: &PageContext) -> Markup {
    let state = ctx.dashboard.cluster.state();
    let down: Vec<bool> = match ctx.sees_cluster() {
        true => state.nodes().values().take(7).map(|node| node.verdict == NodeHealth::Down).collect(),
        false => vec![false; 3],
    };
    html! {
        a.mark #live-mark href="/" {
            svg viewBox={ "0 0 " (down.len() * 10 + 7) " 20" } aria-hidden="true" {
                @for (position, is_down) in down.iter().enumerate().rev() {
                    path.scale.down[*is_down] d={ "M" (position * 10 + 1) " 1h6a9 9 0 0 1 0 18h-6z" } {}
                }
            }
            span { (cluster_name(ctx)) }
        }
    }
}

/// Without `problems`, an open page keeps its numbers.
fn menu(ctx: &PageContext, at: &str, problems: Option<&[Problem]>) -> Markup {
    let entries = || MENU.iter().filter(|entry| ctx.sees_cluster() || !entry.needs_cluster);
    let is_current = |entry: &MenuEntry| {
        entry
            .paths
            .iter()
            .any(|path| at.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    };
    let count = |kinds: Vec<&str>| {
        let found: Vec<_> =
            problems.into_iter().flatten().filter(|problem| kinds.contains(&problem.kind.as_str())).collect();
        let is_broken = found.iter().any(|problem| problem.severity == Severity::Critical);
        html! { @if !found.is_empty() { " " span.count.bad[is_broken] { (found.len()) span.hidden { " with problems" } } } }
    };
    let icon = |path: &str| html! { @if !path.is_empty() { svg viewBox="0 0 20 20" aria-hidden="true" { path d=(path) {} } } };
    let link = |entry: &MenuEntry| {
        html! {
            a href=(entry.paths[0]) aria-current=[is_current(entry).then_some("page")] {
                (icon(entry.icon)) (entry.name) (count(entry.problems.to_vec()))
            }
        }
    };
    let more = || entries().filter(|entry| entry.icon.is_empty());
    html! {
        nav #live-menu aria-label="Main" data-keep[problems.is_none()] {
            @for entry in entries().filter(|entry| !entry.icon.is_empty()) { (link(entry)) }
            button type="button" popovertarget="more" aria-current=[more().any(is_current).then_some("true")] {
                (icon("M4 10h.01M10 10h.01M16 10h.01")) "More"
                (count(more().flat_map(|entry| entry.problems.iter().copied()).collect()))
            }
            #more popover { @for entry in more() { (link(entry)) } }
        }
    }
}

fn banner(ctx: &PageContext) -> Markup {
    html! {
        #live-banner role="status" {
            @if !ctx.dashboard.cluster.status().has_leader_contact() {
                p.banner {
                    b { "Nothing can be changed right now." }
                    " This node has no contact to a leader, which needs a majority of the nodes. Pages show its last state."
                    " People can't sign in, and DNS can still return nodes that have failed."
                }
            }
        }
    }
}

fn footer(ctx: &PageContext) -> Markup {
    let cluster = &ctx.dashboard.cluster;
    let state = cluster.state();
    let node = state.nodes().get(&cluster.status().node).filter(|_| ctx.sees_cluster());
    html! {
        footer {
            span {
                span #live-link {
                    @if let Some(node) = node {
                        "Served by " a.node href={ "/nodes/" (node.spec.name) } { (node.spec.name) }
                        " at revision " (state.revision())
                    }
                }
                span #no-updates role="status" hidden {}
            }
            span { "Times in UTC" }
            a href=(APPLICATIONS) { "Your applications" }
            a href=(ACCOUNT) { (ctx.caller.email.as_deref().unwrap_or("Your account")) }
            a href=(SIGN_OUT) { "Sign out" }
        }
    }
}
