//! Bans, exemptions from automatic bans, and scanners.

mod forms;
mod scanners;

use std::{fmt::Display, net::IpAddr};

pub(super) use forms::request_link;
use maud::{Html, html};
use pangolin_core::Slug;
use pangolin_wire::{
    BanInfo, BanOverview, BlockListInfo, CrowdSecStatus, Failure, Moment, ScannerInfo,
    endpoints::{BanQuery, GetBans, GetOrgBans},
};

use crate::{
    components::{PAGE_SIZE, action_link, picks, search, section, table, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    layout::activity_tabs,
    local_time, operations,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/bans", show);
    routes.form("/bans/new", forms::ban);
    routes.form("/bans/remove", forms::remove_ban);
    routes.form("/bans/exempt", forms::exempt);
    routes.form("/bans/remove-exemption", forms::remove_exemption);
    routes.form("/bans/scanners", scanners::change_mode);
}

/// Reads the lists of an organisation, or else those of the whole cluster.
async fn read(
    ctx: &PageContext,
    org: Option<&Slug>,
    address: Option<IpAddr>,
) -> Result<BanOverview, Failure> {
    let query = BanQuery { address };
    match org {
        Some(org) => ctx.get_with(GetOrgBans(org.clone()), query).await,
        None => ctx.get_with(GetBans, query).await,
    }
}

/// Returns the organisation that the page shows. `None`: the user sees the whole cluster.
fn shown_org(ctx: &PageContext) -> Result<Option<&Slug>, PageError> {
    if ctx.sees_cluster() {
        return Ok(None);
    }
    let wanted = ctx.query.get("org");
    let org = ctx.caller.orgs.keys().find(|org| wanted.is_empty() || org.as_str() == wanted);
    org.map(Some).ok_or(PageError::NotFound)
}

async fn show(ctx: PageContext) -> Shown {
    let org = shown_org(&ctx)?;
    let typed = ctx.filter("q");
    let address: Option<IpAddr> = typed.as_deref().and_then(|text| text.parse().ok());
    let mut overview = read(&ctx, org, address).await?;
    if let Some(part) = typed.filter(|_| address.is_none()) {
        keep_matches(&mut overview, &part.to_lowercase());
    }
    let source = if ctx.sees_cluster() {
        html! { (operations::section::<BlockListInfo>(&ctx).await?) (operations::section::<CrowdSecStatus>(&ctx).await?) }
    } else {
        html! {}
    };
    let own = [("org", org.map_or("", Slug::as_str))];
    let can_add = org.map_or_else(|| ctx.can_change_anything(), |org| ctx.can_change(Some(org)));
    let ban = html! { @if can_add { a.button.primary href=(text::address("/bans/new", &own)) { "Ban an address" } } };
    let exempt =
        html! { @if can_add { a href=(text::address("/bans/exempt", &own)) { "Add an exemption" } } };
    let main = html! {
        (title("Bans", "Addresses that can't reach your applications, and scanners that look for holes in them.", ban))
        (activity_tabs(&ctx))
        .filters { (org_picks(&ctx)) (search(&ctx, "Address, reason or path", &["org"], "")) }
        #live-unavailable { @if let Some(reason) = &overview.unavailable {
            p.note.warn { "Scanners and the decisions of CrowdSec are missing. " (text::sentence(reason)) }
        } }
        (section("Banned addresses", "", bans(&ctx, org, &overview)))
        (scanners::show(&ctx, &overview))
        (section("Exemptions", exempt, exemptions(&ctx, &overview.exemptions)))
        (source)
    };
    let content = Content::new("Bans", main);
    Ok(if shows_all(&ctx) { content.not_live() } else { content })
}

/// Keeps the rows that contain a text in lower case.
fn keep_matches(overview: &mut BanOverview, part: &str) {
    let matches = |entry: &BanInfo| {
        let org = entry.org_id.as_ref().map_or("", Slug::as_str);
        format!("{} {org} {}", entry.network, entry.reason).to_lowercase().contains(part)
    };
    overview.bans.retain(matches);
    overview.exemptions.retain(matches);
    overview.scanners.retain(|ScannerInfo { network, org_id, probes, .. }| {
        format!("{network} {org_id} {}", probes.join(" ")).to_lowercase().contains(part)
    });
}

/// Links to the organisations of a user who has several, and who can't read the cluster.
fn org_picks(ctx: &PageContext) -> Html {
    let names = ctx.caller.orgs.keys().map(Slug::as_str).enumerate();
    let choices: Vec<_> =
        names.map(|(position, name)| (name, if position == 0 { "" } else { name })).collect();
    html! { @if !ctx.sees_cluster() && choices.len() > 1 { (picks(ctx, "Organisation", "org", &choices)) } }
}

fn shows_all(ctx: &PageContext) -> bool {
    ctx.filter("all").is_some()
}

/// Shows the first rows of a list, and a link to all of them. `empty` is the text for an empty list without a search.
fn list<const N: usize>(
    ctx: &PageContext,
    id: &str,
    columns: [&str; N],
    rows: impl ExactSizeIterator<Item = [Html; N]>,
    empty: &str,
) -> Html {
    let total = rows.len();
    let shown = if shows_all(ctx) { total } else { PAGE_SIZE as usize };
    let empty = if ctx.filter("q").is_some() { "None matches the search." } else { empty };
    html! {
        (table(id, columns, rows.take(shown), empty))
        div id={ "live-all-" (id) } { @if total > shown {
            p.after { a href=(ctx.address_with(&[("all", "1")])) { "Show all " (text::number(total)) " " (id) } }
        } }
    }
}

/// A link to a form about a network, for users who can change the organisation, or else the cluster.
fn action(ctx: &PageContext, label: &str, path: &str, network: impl Display, org: Option<&Slug>) -> Html {
    let network = network.to_string();
    let address = text::address(path, &[("network", &network), ("org", org.map_or("", Slug::as_str))]);
    html! { @if ctx.can_change(org) { (action_link(&address, label, network)) " " } }
}

/// The end of a ban, always with the time of day.
fn end(at: Moment) -> Html {
    let day = local_time::short(at.0, pangolin_host::clock::now());
    let clock = local_time::format(at.0, "%R");
    html! { time datetime=(at) title=(at) { @if day != clock { (day) " " } (clock) } }
}

const COLUMNS: [&str; 5] = ["Network", "Applies to", "Reason|wide", "Ends", "Actions|actions"];

fn row(entry: &BanInfo, actions: Html) -> [Html; 5] {
    let is_listed = entry.source != BanInfo::OPERATOR;
    let source = if entry.source == BanInfo::CROWDSEC { "from CrowdSec" } else { "from a block list" };
    [
        html! { .value { (entry.network) } @if is_listed { .small { (source) } } },
        html! { @if let Some(org) = &entry.org_id { (org) } @else if is_listed { "all applications" } @else { "the whole cluster" } },
        html! { @if !entry.reason.is_empty() { .value { (entry.reason) } } },
        entry.until.map_or_else(|| html! { "never" }, end),
        actions,
    ]
}

fn bans(ctx: &PageContext, org: Option<&Slug>, overview: &BanOverview) -> Html {
    let rows = overview.bans.iter().map(|ban| {
        let link = if ban.source == BanInfo::OPERATOR {
            action(ctx, "Remove", "/bans/remove", ban.network, ban.org_id.as_ref())
        } else if ban.source == BanInfo::BLOCK_LIST {
            action(ctx, "Exempt", "/bans/exempt", ctx.query.get("q"), org)
        } else {
            action(ctx, "Release", "/bans/remove", ban.network, org)
        };
        row(ban, link)
    });
    let empty = "No administrator has banned an address. You can also ban one from the request log.";
    html! {
        (list(ctx, "bans", COLUMNS, rows, empty))
        #live-listed { @if overview.listed > 0 {
            p.soft.small.after {
                "CrowdSec has also banned " (text::count(overview.listed, "network", "networks"))
                ". To see whether an address is among them, search for it."
            }
        } }
        #live-in-block-lists { @if overview.in_block_lists > 0 {
            p.soft.small.after {
                "Block lists also ban " (text::count(overview.in_block_lists, "network", "networks"))
                ". To see whether an address is among them, search for it."
            }
        } }
    }
}

fn exemptions(ctx: &PageContext, exemptions: &[BanInfo]) -> Html {
    let rows = exemptions.iter().map(|entry| {
        row(entry, action(ctx, "Remove", "/bans/remove-exemption", entry.network, entry.org_id.as_ref()))
    });
    let empty = "None. An exemption protects an address from automatic bans. Nodes, connectors and trusted proxies need none.";
    list(ctx, "exemptions", COLUMNS, rows, empty)
}
