//! The page of a site.

use maud::{Html, html};
use pangolin_core::{
    model::Key,
    values::{list_in_words, url_host},
};
use pangolin_wire::{
    Problem, SitePathList, SiteSummary, SiteTarget, TargetCondition, TunnelNode,
    endpoints::{GetSite, GetSitePaths, GetSiteTargets, PageQuery, UsageQuery},
};

use super::{blueprints, connectors, find, map, path, site_state};
use crate::{
    components::{
        PAGE_SIZE, Tone, crumbs, facts, is_empty, node, offset, pager, section, state, table, time, title,
        with_code,
    },
    content::{Content, PageError, Shown},
    context::PageContext,
    pages::{
        all_settings, events, overview,
        resources::{network, tiles::with_slowness},
    },
    routes::Routes,
    text,
};

/// Number of outages that the page describes.
const OUTAGES_SHOWN: usize = 3;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/sites/{org}/{name}", show);
}

async fn show(ctx: PageContext) -> Shown {
    // `/sites/id/7` has no route of its own, because an organisation can be called `id`. Short names are never numbers.
    if let (true, Ok(id)) = (ctx.path().starts_with("/sites/id/"), ctx.parameter("name")) {
        return Err(PageError::redirect(&path(&ctx.get(GetSite(id)).await?)));
    }
    let (status, nodes) = find(&ctx).await?;
    let site = &status.site;
    let here = path(&status.site);
    let id = site.site_id;
    let id_text = site.site_id.to_string();
    let page = PageQuery { limit: Some(PAGE_SIZE), offset: Some(offset(&ctx)), cursor: None };
    let (targets, paths, problems, traffic, history) = tokio::join!(
        ctx.get_with(GetSiteTargets(id), page),
        overview::optional(ctx.get(GetSitePaths(id))),
        overview::optional(ctx.problems()),
        Box::pin(overview::traffic(&ctx, UsageQuery { site: Some(id), ..UsageQuery::default() })),
        Box::pin(events::recent(&ctx, "site", &id_text)),
    );
    let targets = targets?;
    let restrictions = blueprints::restrictions(&ctx, site).await;
    let connectors = connectors::overview(&ctx, site).await?;
    let networks = match site.local {
        Some(_) => html! {},
        None => Box::pin(network::of_site(&ctx, site)).await,
    };
    let problems = problems.into_iter().flat_map(|list| &list.problems);
    let is_own =
        |problem: &&Problem| problem.subject.kind == "site" && problem.subject.id.as_ref() == Some(&id_text);
    let problems: Vec<_> = problems.filter(is_own).cloned().collect();
    let can_change = ctx.can_change(Some(&site.org_id));
    let buttons = html! {
        @if can_change {
            a.button href={ (here) "/edit" } { "Edit" }
            (all_settings::link(Key::Site(site.site_id)))
            span.row #live-actions {
                @if site.enabled { a.button href={ (here) "/disable" } { "Disable" } }
                @else { a.button.primary href={ (here) "/enable" } { "Enable" } }
                @if status.state == "waiting" { a.button.primary href={ (here) "/invite" } { "Connect the site" } }
            }
        }
    };
    let publish = text::address("/resources/new", &[("org", site.org_id.as_str()), ("site", &id_text)]);
    let publish = html! { @if can_change { a href=(publish) { "Publish an application" } } };
    let why = text::address("/why", &[("name", &format!("{}/{}", site.org_id, site.nice_id))]);
    let columns = ["Application", "State", "Target"];
    let resources = table(
        "targets",
        columns,
        targets.targets.iter().map(|target| target_row(&status, target)),
        "No application has a target in this site.",
    );
    let main = html! {
        (crumbs(&[("Sites", "/sites")]))
        (title(&site.name, summary(&status), buttons))
        #live-problems { (overview::signs(&ctx, &problems)) }
        .two {
            div {
                (section("Tunnels", html! { a href=(why) { "Why these nodes?" } }, tunnels(&ctx, &status, &nodes, paths.as_ref())))
                (section("Applications", publish, html! { (resources) (pager(&ctx, targets.pagination.total)) }))
                (networks)
                (connectors)
                (restrictions)
                (section("History", "", history))
            }
            div {
                (section("Last 24 hours", "", outages(&status)))
                (section("Requests", "last hour", traffic))
                (section("Details", "", details(&status, &problems)))
            }
        }
        @if can_change { (section("Manage this site", "", tasks(&ctx, &status))) }
    };
    Ok(Content::new(&site.name, main))
}

fn summary(status: &SiteSummary) -> Html {
    let nodes = text::count(status.tunnels.len(), "node", "nodes");
    html! {
        (site_state(status))
        @if let Some(outage) = map::current_outage(status) { " since " (time(outage.since)) }
        @else if status.state == "waiting" { " for its first connector" }
        @else if status.state == "online" {
            @if status.site.local.is_some() { ", reached directly by " (nodes) "." } @else { ", connected to " (nodes) "." }
            @match status.tunnels.len() {
                0 | 1 => {},
                2 => " One of them can fail.",
                count => { " Any " (count - 1) " of them can fail." }
            }
        }
    }
}

fn tunnels(
    ctx: &PageContext,
    status: &SiteSummary,
    nodes: &[TunnelNode],
    paths: Option<&SitePathList>,
) -> Html {
    let row = |line: &TunnelNode| {
        let tunnel = status.tunnels.iter().find(|tunnel| tunnel.node_id == line.node_id);
        let path = paths.and_then(|list| list.paths.iter().find(|path| path.node_id == line.node_id));
        let (class, meaning) = map::stop(status, line);
        let (tone, word) = match (tunnel, class) {
            _ if line.state == "down" => (Tone::Bad, "node is down"),
            (Some(_), _) => (Tone::Good, "up"),
            (None, "gone") => (Tone::Bad, meaning),
            (None, _) => (Tone::Waiting, meaning),
        };
        let transport = match path.map(|path| path.path.as_str()) {
            Some("udp") => "UDP",
            Some("tls") => "TLS, because UDP fails",
            Some("direct") => "no tunnel needed",
            Some("relayed") => "through another node",
            _ => "",
        };
        [
            html! { (node(ctx, &line.name, line.state == "down")) @if tunnel.is_some() { " " span.small { (meaning) } } },
            state(tone, word, None),
            html! { (transport) },
            html! { @if let Some(ms) = tunnel.and_then(|tunnel| tunnel.round_trip_ms) { (ms) " ms" } },
        ]
    };
    table(
        "tunnels",
        ["Node", "State", "Transport", "Latency|num"],
        nodes.iter().map(row),
        "No node carries traffic.",
    )
}

fn target_row(status: &SiteSummary, row: &SiteTarget) -> [Html; 3] {
    let target = &row.target;
    let (tone, word) = match target.state.as_ref().map(|state| state.standing) {
        _ if !row.resource_enabled || !target.enabled || !status.site.enabled => (Tone::Off, "disabled"),
        Some(TargetCondition::Healthy) => (Tone::Good, "healthy"),
        Some(TargetCondition::Unhealthy) => (Tone::Bad, "unhealthy"),
        Some(TargetCondition::Unreachable) => (Tone::Bad, "unreachable"),
        _ if target.state.as_ref().is_some_and(|state| state.checked_at.is_some()) => {
            (Tone::Good, "responds")
        }
        _ => (Tone::Waiting, "not checked"),
    };
    let (tone, word) = with_slowness(tone, word, target.state.as_ref().and_then(|state| state.slow_ms));
    let method = serde_json::json!(target.method);
    [
        html! { a href={ "/resources/" (status.site.org_id) "/" (row.resource_nice_id) } { (row.full_domain) } },
        html! {
            (state(tone, &word, Some(row.full_domain.as_str())))
            @if let Some(known) = target.state.as_ref().filter(|_| tone == Tone::Bad) { br; span.small { (known.reason) } }
        },
        html! { (method.as_str().unwrap_or_default()) "://" (url_host(&target.ip)) ":" (target.port) },
    ]
}

fn outages(status: &SiteSummary) -> Html {
    let bars = map::history(status);
    html! {
        .history #live-outages {
            @if is_empty(&bars) { p.soft { "The history appears while the site is enabled and has a connector." } } @else {
                (bars)
                p.axis { span { "24 hours ago" } span { "now" } }
                @for outage in status.outages.iter().rev().take(OUTAGES_SHOWN) {
                    p.small.soft {
                        (time(outage.since)) ": offline"
                        @if let Some(until) = outage.until { " for " (text::duration(until.0.since(outage.since.0))) }
                    }
                }
            }
        }
    }
}

fn details(status: &SiteSummary, problems: &[Problem]) -> Html {
    let site = &status.site;
    let connector = site.connector.as_ref().filter(|_| site.local.is_none());
    let mut addresses = status.connector_addresses.iter().map(ToString::to_string);
    let active = addresses.next();
    let waiting: Vec<String> = addresses.collect();
    let version = connector.map(|connector| {
        let tunnels = if connector.multi_homed { "tunnels to several nodes" } else { "one tunnel" };
        format!("{}, {tunnels}", connector.version)
    });
    let optional = |text: Option<String>| html! { (text.unwrap_or_default()) };
    facts(
        "details",
        [
            ("Short name", html! { (site.org_id) "/" (site.nice_id) }),
            ("Region", optional(site.region.as_ref().map(ToString::to_string))),
            ("Can publish", optional(site.blueprint_permission().as_ref().map(ToString::to_string))),
            (
                "Blueprint warnings",
                html! { @for (source, texts) in &site.blueprint_warnings {
                    @for text in texts.iter().filter(|text| !problems.iter().any(|shown| shown.cause.contains(*text))) {
                        p { (source) ": " (with_code(text)) }
                    }
                } },
            ),
            ("Connector", optional(version)),
            ("Connects from", optional(active)),
            ("Others wait at", html! { (list_in_words(&waiting)) }),
            ("Registered", connector.map(|connector| time(connector.since)).unwrap_or_default()),
            ("Connector ID", html! { code { (site.newt_id) } }),
            ("Tunnel address", html! { (site.address) }),
            ("Created", time(site.created_at)),
        ],
    )
}

fn tasks(ctx: &PageContext, status: &SiteSummary) -> Html {
    let task = |action: &str, name: &str, text: &str| {
        html! { li { a.button.danger[action == "remove"] href={ (path(&status.site)) "/" (action) } { (name) } p.soft { (text) } } }
    };
    html! {
        ul.tasks {
            (task("invite", "Invite a connector", "Shows a command that installs a connector, for example on a new host."))
            (task("secret", "Replace the secret", "For a Newt or your own configuration, or if others know the secret."))
            @if ctx.can_change(None) {
                (task("local", "Choose how to reach it", "Nodes in the same network can reach its targets \
                    without a connector."))
            }
            @if status.site.local.is_none() {
                (task("blueprints", "Allow blueprints", "Its connector can publish from a file, or from Docker labels."))
            }
            @if status.site.blueprints.is_some() {
                (task("hand-over", "Hand applications over", "Its blueprint or labels can then change them, for example after an import."))
            }
            (task("remove", "Remove the site", "Possible when no application has a target in it."))
        }
    }
}
