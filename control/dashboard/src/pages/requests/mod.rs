//! The request log of all nodes.

mod charts;
mod export;
mod usage;
pub(super) mod visits;

use std::collections::BTreeMap;

pub(super) use charts::{request_chart, response_chart};
use maud::{Html, html};
use pangolin_core::{
    ResourceId,
    values::{EdgeRequestId, bytes_text},
};
use pangolin_wire::{
    Code, Failure, Moment, RequestPage, VisitorRequest,
    endpoints::{
        GetRequests, GetResourceSummaries, GetUsage, GetUserSummaries, RequestsQuery, ResourcesQuery,
        UsageQuery, UserSummariesQuery,
    },
    micros_text,
};
pub(crate) use usage::traffic;

use super::{
    bans::request_link,
    events::{held, older_pages},
    overview::optional,
};
use crate::{
    api::invalid,
    components::{FILTERS, PAGE_SIZE, Tone, node, search, state, table, title, with_code},
    content::{Content, PageError, Shown},
    context::PageContext,
    countries,
    layout::activity_tabs,
    local_time,
    routes::Routes,
    text,
};

/// Most resources in the filter. They are the busiest ones of the last day.
const RESOURCES_MAX: u64 = 100;

const STATUSES: [(&str, &str); 9] = [
    ("Any status", ""),
    ("2xx success", "2xx"),
    ("3xx redirect", "3xx"),
    ("4xx client error", "4xx"),
    ("5xx server error", "5xx"),
    ("Answered", "answered"),
    ("Refused", "refused"),
    ("Failed", "failed"),
    ("Aborted", "aborted"),
];
const DURATIONS: [(&str, &str); 4] =
    [("Any duration", ""), ("Over 100 ms", "100"), ("Over 1 s", "1000"), ("Over 10 s", "10000")];
const AGES: [(&str, &str); 4] =
    [("Any time", ""), ("Last 5 minutes", "300"), ("Last hour", "3600"), ("Last day", "86400")];

/// Number of requests in which a page looks for a path or a country. The API has no filters for them.
const SEARCHED_MAX: u64 = 500;
/// Most people, and most applications, that a page offers for a part of a name.
const NAMES_OFFERED: u64 = 5;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/requests", show);
    export::routes(routes);
    routes.page("/activity", visits::show);
    routes.page("/usage", usage::show);
}

fn heading(ctx: &PageContext, name: &str, summary: &str) -> Html {
    html! { (title(name, summary, "")) (activity_tabs(ctx)) }
}

/// Returns a field of the query as a value.
fn parsed<T: std::str::FromStr>(ctx: &PageContext, name: &str) -> Result<Option<T>, Failure> {
    let parse = |text: String| {
        text.parse()
            .map_err(|_| invalid(name, format!("invalid {name} {text:?}: remove it from the address")))
    };
    ctx.filter(name).map(parse).transpose()
}

async fn show(ctx: PageContext) -> Shown {
    let resource: Option<ResourceId> = parsed(&ctx, "resource")?;
    let busiest =
        UsageQuery { since: Some("86400".to_owned()), limit: Some(RESOURCES_MAX), ..UsageQuery::default() };
    let (usage, rows) =
        tokio::join!(optional(ctx.get_with(GetUsage, busiest)), Box::pin(log(&ctx, resource)));
    let groups = usage.into_iter().flat_map(|usage| usage.groups);
    let mut resources: Vec<_> =
        groups.filter_map(|group| Some((group.name?, group.id?.to_string()))).collect();
    resources.sort();
    resources.insert(0, ("All applications".to_owned(), String::new()));
    let main = html! {
        (heading(&ctx, "Requests", "Requests to all nodes, newest first. Bodies and queries are not stored."))
        (filters(&ctx, select(&ctx, "Application", "resource", &resources), None))
        (rows?)
    };
    let content = Content::new("Requests", main);
    Ok(if ctx.filter("before").is_some() { content.not_live() } else { content })
}

/// Shows the requests to one resource, with filters and older pages.
pub(crate) async fn list(ctx: &PageContext, resource: ResourceId) -> Result<Html, PageError> {
    let rows = log(ctx, Some(resource)).await?;
    Ok(html! { (filters(ctx, html! {}, Some(resource))) (rows) })
}

fn filters(ctx: &PageContext, resources: Html, resource: Option<ResourceId>) -> Html {
    let countries: Vec<_> =
        [("Any country", "")].into_iter().chain(countries::all().map(|(code, name)| (name, code))).collect();

    let inputs = html! {
        (resources)
        @if ctx.filter("credential").is_some() { (select(ctx, "Credential", "credential", &[("Any credential", "")])) }
        (select(ctx, "Status", "status", &STATUSES))
        (select(ctx, "Duration", "slower", &DURATIONS))
        (select(ctx, "Country", "country", &countries))
        (select(ctx, "Time", "since", &AGES))
        @for (label, name) in [("From", "from"), ("To", "to")] {
            label { (label) input type="date" name=(name) value=(ctx.query.get(name)); }
        }
    };
    html! { .filters.many {
           (search(ctx, "Name, /path, address, status or ID", &["org"], inputs))
    (export::button(FILTERS, resource))
       } }
}

/// A filter with names and values. It keeps a value from the address that is not among them.
fn select(
    ctx: &PageContext,
    label: &str,
    field: &str,
    choices: &[(impl AsRef<str>, impl AsRef<str>)],
) -> Html {
    let current = ctx.query.get(field);
    html! {
        select name=(field) aria-label=(label) {
            @for (name, value) in choices { option value=(value.as_ref()) selected[value.as_ref() == current] { (name.as_ref()) } }
            @if choices.iter().all(|(_, value)| value.as_ref() != current) { option value=(current) selected { (label) " " (current) } }
        }
    }
}

/// Adds the text of the search to the filter that it fits.
fn with_search(query: RequestsQuery, text: String) -> RequestsQuery {
    let is_status = text.len() == 3 && text.starts_with(['1', '2', '3', '4', '5']);
    match text.parse() {
        Ok(client) => RequestsQuery { client: Some(client), ..query },
        Err(_) if text.parse::<EdgeRequestId>().is_ok() => RequestsQuery { id: Some(text), ..query },
        Err(_) if is_status => RequestsQuery { status: Some(text), ..query },
        Err(_) => RequestsQuery { user: Some(text), ..query },
    }
}

/// Replaces a part of a name with the only person or application that has it. If there are several, it returns links to them.
async fn complete_name(ctx: &PageContext, query: &mut RequestsQuery) -> Result<Vec<Html>, Failure> {
    let Some(part) = query.user.clone().filter(|text| !text.contains('@')) else { return Ok(Vec::new()) };
    let limit = Some(NAMES_OFFERED);
    let people = ctx
        .get_with(
            GetUserSummaries,
            UserSummariesQuery { search: Some(part.clone()), limit, ..Default::default() },
        )
        .await?;
    let applications = ctx
        .get_with(GetResourceSummaries, ResourcesQuery { search: Some(part), limit, ..Default::default() })
        .await?;
    match (&people.users[..], &applications.resources[..], query.resource) {
        ([only], ..) => query.user = Some(only.email.clone()),
        ([], [only], None) => (query.user, query.resource) = (None, Some(only.resource_id)),
        _ => {
            let link =
                |name: &str, fields: &[(&str, &str)]| html! { a href=(ctx.address_with(fields)) { (name) } };
            let mut links = Vec::new();
            for user in &people.users {
                links.push(link(&user.email, &[("q", &user.email), ("before", "")]));
            }
            for one in applications.resources.iter().filter(|_| query.resource.is_none()) {
                let id = one.resource_id.to_string();
                links.push(link(&one.name, &[("resource", &id), ("q", ""), ("before", "")]));
            }
            return Ok(links);
        }
    }
    Ok(Vec::new())
}

/// The filters in the address of a page.
struct Filters {
    query: RequestsQuery,
    path: Option<String>,
    country: Option<String>,
    /// Links to the people and applications that the search might mean.
    candidates: Vec<Html>,
}

impl Filters {
    async fn of(ctx: &PageContext, resource: Option<ResourceId>) -> Result<Self, Failure> {
        let (status, outcome) = match ctx.filter("status") {
            Some(word) if word.starts_with(char::is_alphabetic) => (None, Some(word)),
            status => (status, None),
        };
        let query = RequestsQuery {
            resource,
            org: parsed(ctx, "org")?,
            credential: ctx.filter("credential"),
            status,
            outcome,
            slower_than_ms: parsed(ctx, "slower")?,
            since: later_start(start_of_day(ctx, "from")?, ctx.filter("since")),
            until: start_of_day(ctx, "to")?.map(|start| Moment(local_time::next_midnight(start.0))),
            before: ctx.filter("before"),
            limit: Some(PAGE_SIZE),
            ..RequestsQuery::default()
        };
        let mut query = ctx.filter("q").into_iter().fold(query, with_search);
        let path = query.user.take_if(|text| text.starts_with('/'));
        let country = ctx.filter("country");
        if path.is_some() || country.is_some() {
            query.limit = Some(SEARCHED_MAX);
        }
        let candidates = complete_name(ctx, &mut query).await?;
        Ok(Self { query, path, country, candidates })
    }

    /// Applies the filters that the API does not have.
    fn contains(&self, request: &VisitorRequest) -> bool {
        self.path.as_ref().is_none_or(|path| request.path.contains(path))
            && (self.country.is_none() || self.country == request.country)
    }
}

/// Returns the later one of a date and an age in seconds.
fn later_start(date: Option<Moment>, age: Option<String>) -> Option<String> {
    let Some(date) = date else { return age };
    let date_age = pangolin_host::clock::now().since(date.0).as_secs();
    age.filter(|age| age.parse().is_ok_and(|age: u64| age < date_age)).or_else(|| Some(date.to_string()))
}

/// Returns the date in a field of the query, in the zone of the browser.
pub(super) fn start_of_day(ctx: &PageContext, name: &str) -> Result<Option<Moment>, Failure> {
    let parse = |day: String| {
        let start = local_time::parse(&format!("{day} 00:00"), pangolin_host::clock::now());
        start.ok_or_else(|| invalid(name, format!("invalid date {day:?}: write it like 2026-11-21")))
    };
    ctx.filter(name).map(parse).transpose()
}

async fn log(ctx: &PageContext, resource: Option<ResourceId>) -> Result<Html, Failure> {
    let filters = Filters::of(ctx, resource).await?;
    let candidates = &filters.candidates;
    let RequestPage { mut requests, before, history, unavailable, .. } =
        match ctx.get_with(GetRequests, filters.query.clone()).await {
            Err(failure) if failure.code == Code::Invalid => {
                return Ok(html! { p.note.bad { (text::failure(&failure)) } });
            }
            page => page?,
        };
    let lacks_countries = filters.country.is_some()
        && before.is_none()
        && !requests.is_empty()
        && requests.iter().all(|request| request.country.is_none());
    requests.retain(|request| filters.contains(request));
    let columns = [
        "Request",
        "Status",
        "Host",
        "Route|whole extra",
        "Duration|num",
        "Size|num extra",
        "Visitor",
        "Time|num",
        "Actions|actions",
    ];
    let empty = if !candidates.is_empty() {
        "No visitor has exactly this name."
    } else if lacks_countries {
        "No request has a known country. Countries need a location database, and private addresses have none."
    } else if before.is_some() {
        "None of the newest requests matches. Continue with the older ones."
    } else {
        "No request matches. A request appears when it has ended, unless its application has no request log."
    };
    let list = html! {
        (missing_nodes(&unavailable))
        (table("requests", columns, requests.iter().map(|request| row(ctx, request)), empty))
        (older_pages(ctx, "requests", before, Some(&history)))
    };
    Ok(html! {
        @if !candidates.is_empty() { p.note { "Which one do you mean? " span.links { @for link in candidates { (link) } } } }
        (held("request", list))
    })
}

fn missing_nodes(unavailable: &BTreeMap<String, String>) -> Html {
    html! { @for (node, reason) in unavailable { p.note.warn { "The requests to node " (node) " are missing: " (reason) "." } } }
}

fn row(ctx: &PageContext, request: &VisitorRequest) -> [Html; 9] {
    let tone = match (request.outcome.as_str(), request.status) {
        ("failed", _) | (_, Some(500..)) => Tone::Bad,
        ("refused", _) => Tone::Warning,
        ("aborted", _) | (_, Some(400..)) => Tone::Off,
        _ => Tone::Good,
    };
    let status = request.status.map_or_else(|| request.outcome.clone(), |status| status.to_string());
    let method =
        if request.method.is_empty() { request.protocol.to_uppercase() } else { request.method.clone() };
    let at = request.at.to_string();
    let day = local_time::short(request.at.0, pangolin_host::clock::now());
    [
        html! {
            a.code href=(text::address("/why", &[("name", &request.id)])) data-row=(request.id) { (method) " " (request.path) }
            @if let Some(reason) = &request.reason { .small { (with_code(reason)) } }
        },
        state(tone, &status, None),
        html! { @if let Some(id) = request.resource_id { a href={ "/resources/id/" (id) } { (request.host) } } @else { (request.host) } },
        html! { (node(ctx, &request.node, false)) " " (request.site.as_deref().unwrap_or_default()) },
        html! { (micros_text(request.latency_us.unwrap_or(request.duration_us))) },
        html! { (bytes_text(request.bytes_out)) },
        html! {
            @if let Some(user) = &request.user { (user) .small { (request.client) } } @else { (request.client) }
            @for credential in &request.credentials {
                .small { a href=(text::address("/requests", &[("credential", &credential.id)])) { (credential.to_string()) } }
            }
            @if let Some(code) = &request.country { .small { (countries::name(code)) } }
        },
        html! { time datetime=(at) title=(at) { @if !day.contains(':') { (day) " " } (local_time::format(request.at.0, "%T")) } },
        request_link(ctx, request),
    ]
}

#[test]
fn the_search_selects_the_filter_that_fits() {
    use pangolin_wire::endpoints::Endpoint as _;
    for (text, field) in [
        ("192.0.2.1", "client"),
        ("0123456789abcdef0123456789abcdef", "id"),
        ("404", "status"),
        ("5xx", "status"),
        ("ada", "user"),
    ] {
        let query = with_search(RequestsQuery::default(), text.to_owned());
        assert_eq!(GetRequests.uri(&query), format!("/requests?{field}={text}"));
    }
}
