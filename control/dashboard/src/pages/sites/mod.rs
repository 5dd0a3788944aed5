//! Sites: their list, and what their pages share.

pub(super) mod blueprints;
mod change;
pub(super) mod connect;
mod connectors;
mod instructions;
mod keys;
mod map;
mod show;

pub(super) use instructions::trust;
pub(super) use map::line_map;
use maud::{Html, html};
use pangolin_core::Slug;
use pangolin_wire::{
    Failure, Org, Site, SiteSummary, SiteSummaryList, TunnelNode,
    endpoints::{GetSiteByName, GetSiteSummaries, SitesQuery},
};

use crate::{
    components::{PAGE_SIZE, Tone, offset, pager, picks, primary_link, search, state, tabs, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Field, Submission},
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/sites", list);
    show::routes(routes);
    connect::routes(routes);
    connectors::routes(routes);
    blueprints::routes(routes);
    change::routes(routes);
    instructions::routes(routes);
    keys::routes(routes);
}

/// The states of the API, with their words and shapes.
const STATES: [(&str, &str, Tone); 5] = [
    ("offline", "offline", Tone::Bad),
    ("unknown", "unknown", Tone::Waiting),
    ("online", "online", Tone::Good),
    ("waiting", "waiting", Tone::Waiting),
    ("disabled", "disabled", Tone::Off),
];

async fn list(ctx: PageContext) -> Shown {
    let search_text = ctx.filter("q");
    let state = ctx.filter("state");
    let is_filtered = search_text.is_some() || state.is_some();
    let limit = Some(PAGE_SIZE);
    let offset = Some(offset(&ctx));
    let org = ctx.filter("org").and_then(|org| org.parse().ok());
    let query = SitesQuery { search: search_text, state, org, site: None, limit, offset };
    let (list, rates) = tokio::join!(ctx.get_with(GetSiteSummaries, query), map::request_rates(&ctx));
    let list = list?;
    let counts = STATES.iter().filter_map(|(name, word, _)| {
        let count = list.counts.get(*name).or((ctx.query.get("state") == *name).then_some(&0))?;
        Some((format!("{} {word}", text::number(count)), *name))
    });
    let choices: Vec<_> = std::iter::once(("All".to_owned(), "")).chain(counts).collect();
    let add = html! { @if ctx.can_change_anything() { (primary_link("/sites/new", "Add a site")) } };
    let summary = html! { "Private networks with a connector. " @if !is_filtered { (summary(&list)) } };
    let main = html! {
        (title("Sites", summary, add))
        (subjects(&ctx))
        .filters {
            (picks(&ctx, "State", "state", &choices))
            (search(&ctx, "Name or region", &["state", "org"], ""))
        }
        #live-sites {
            @if !list.sites.is_empty() { (map::table(&ctx, &list, &rates, map::Layout::Broad)) }
            @else if is_filtered || list.pagination.total > 0 { p.soft { "No site matches. " a href="/sites" { "Show all sites" } } }
            @else { (map::empty(&ctx)) }
        }
        (pager(&ctx, list.pagination.total))
    };
    Ok(Content::new("Sites", main))
}

fn summary(list: &SiteSummaryList) -> String {
    let count = |state: &str| list.counts.get(state).copied().unwrap_or(0);
    match (count("offline"), count("online"), list.pagination.total) {
        (_, _, 0) => String::new(),
        (0, online, total) if online == total && total > 1 => {
            format!("All {} are online.", text::number(total))
        }
        (0, online, _) => format!("{} online.", text::count(online, "site is", "sites are")),
        (offline, ..) => format!("{} offline.", text::count(offline, "site is", "sites are")),
    }
}

fn subjects(ctx: &PageContext) -> Html {
    tabs(ctx, "Sites and keys", &[("Sites", "/sites"), ("Provisioning keys", keys::PATH)])
}

/// Returns the path of the page of a site.
pub(super) fn path(site: &Site) -> String {
    format!("/sites/{}/{}", site.org_id, site.nice_id)
}

/// Returns the site that `{org}` and `{name}` name, and the nodes that carry traffic.
async fn find(ctx: &PageContext) -> Result<(SiteSummary, Vec<TunnelNode>), PageError> {
    let site = ctx.get(GetSiteByName(ctx.parameter("org")?, ctx.parameter("name")?)).await?;
    let SiteSummaryList { mut sites, nodes, .. } = list_with(ctx, &site).await?;
    Ok((sites.pop().ok_or(PageError::NotFound)?, nodes))
}

/// Returns the list that contains only this site.
async fn list_with(ctx: &PageContext, site: &Site) -> Result<SiteSummaryList, Failure> {
    ctx.get_with(GetSiteSummaries, SitesQuery { site: Some(site.site_id), ..SitesQuery::default() }).await
}

/// The state of a site, with a link to its explanation.
fn site_state(status: &SiteSummary) -> Html {
    let known = STATES.iter().find(|(name, ..)| *name == status.state);
    let (word, tone) = match known.map_or(("unknown", Tone::Waiting), |(_, word, tone)| (*word, *tone)) {
        (_, Tone::Good) if status.site.local.is_some() => ("local", Tone::Good),
        (word, Tone::Waiting) if status.state == "waiting" && status.resource_count > 0 => {
            (word, Tone::Warning)
        }
        other => other,
    };
    state(tone, word, Some(&format!("{}/{}", status.site.org_id, status.site.nice_id)))
}

/// Returns the first labels of the site's resources: "wiki, photos, music and 3 more".
fn resource_names(status: &SiteSummary) -> String {
    let label = |host: &str| host.split('.').find(|label| *label != "*").unwrap_or(host).to_owned();
    let mut names: Vec<_> = status.resources.iter().map(|host| label(host.as_str())).collect();
    let more = status.resource_count.saturating_sub(names.len());
    names.extend((more > 0).then(|| format!("{} more", text::number(more))));
    pangolin_core::values::list_in_words(&names)
}

/// Places a form below the page of its site.
fn below_site(form: ChangeForm, site: &Site) -> ChangeForm {
    form.below("Sites", "/sites").below(&site.name, path(site))
}

/// The organisations in which the user can create something.
pub(crate) struct OrgChoice {
    /// The one in the query, or the first one.
    pub(crate) default: Slug,
    all: Vec<Org>,
}

impl OrgChoice {
    /// Viewers get all that they can read. Without any, the browser is sent to the first run.
    pub(crate) async fn load(ctx: &PageContext) -> Result<Self, PageError> {
        let mut all = ctx.orgs().await?;
        all.retain(|org| ctx.can_change(Some(&org.org_id)) || !ctx.can_change_anything());
        let wanted = all.iter().find(|org| org.org_id.as_str() == ctx.query.get("org"));
        let default =
            wanted.or(all.first()).ok_or_else(|| PageError::redirect(super::setup::DOMAIN))?.org_id.clone();
        Ok(Self { default, all })
    }

    /// Adds the field `orgId`, which is visible only if there is a choice.
    pub(crate) fn add_to(&self, form: ChangeForm) -> ChangeForm {
        let choices = self.all.iter().map(|org| (&org.org_id, &org.name));
        let field = Field::select("orgId", "Organisation", choices).value(&self.default).required();
        form.with_fixed("orgId", self.default.as_str()).fields((self.all.len() > 1).then_some(field))
    }

    /// Returns the chosen organisation, and the other values.
    fn split(submission: &Submission) -> Result<(Slug, serde_json::Value), Failure> {
        let mut body = submission.body.clone();
        body.as_object_mut().and_then(|fields| fields.remove("orgId"));
        let org = submission.text("orgId").parse();
        Ok((org.map_err(|_| crate::api::invalid("orgId", "choose an organisation"))?, body))
    }
}
