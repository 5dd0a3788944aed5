//! Lists who could open a resource during a period.

use maud::{Html, html};
use pangolin_host::task;
use pangolin_wire::{
    AccessPeriod, AccessReport, Code, Failure, Moment, Resource,
    endpoints::{AccessReportQuery, GetAccessReport},
};

use crate::{
    api::{ApiCall, unreadable},
    components::{FILTERS, crumbs, search, section, table, title, with_code},
    content::{Content, PageError, Shown},
    context::PageContext,
    icons, local_time,
    pages::{requests::start_of_day, resources},
    routes::Routes,
    text,
};

/// Most rows of a table. It has no further pages, because the node would replay its log for each.
const ROWS_MAX: usize = 500;
const TITLE: &str = "Who could open it, and when";

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/resources/{org}/{name}/access/report", show);
}

/// The section of the tab at `path` that leads to the report.
pub(super) fn link(path: &str) -> Html {
    let content = html! { p {
        "The " a href={ (path) "/report" } { "access report" } " lists each grant in a period, and who gave it."
    } };
    section(TITLE, "", content)
}

/// The report for the filters of a page.
struct Selected {
    report: AccessReport,
    /// The sentence about the selected person.
    note: Option<String>,
    /// The CSV file, if the user has asked for it.
    file: Option<String>,
}

async fn select(ctx: &PageContext, resource: &Resource) -> Result<Selected, Failure> {
    let query = AccessReportQuery {
        since: start_of_day(ctx, "from")?,
        until: start_of_day(ctx, "to")?.map(|start| Moment(local_time::next_midnight(start.0))),
    };
    let reply = ctx.call(ApiCall::to(&GetAccessReport(resource.resource_id), &query)).await?;
    let person = ctx.filter("q");
    let is_download = ctx.query.get("format") == "csv";
    // The largest report needs seconds, and the thread of the page also serves visitors.
    let decode = move || -> Result<Selected, Failure> {
        let mut report: AccessReport = reply.data()?;
        let note = person.map(|email| report.keep_person(&email));
        let file = is_download.then(|| report.csv());
        Ok(Selected { report, note, file })
    };
    task::in_background("access-report", decode).await.map_err(unreadable)?
}

async fn show(ctx: PageContext) -> Shown {
    let resource = resources::find(&ctx).await?;
    let host = resource.full_domain.as_str();
    let result = match select(&ctx, &resource).await {
        Ok(Selected { report, file: Some(file), .. }) => {
            let [since, until] = [report.since, report.until].map(|at| local_time::format(at.0, "%F"));
            return Err(PageError::download(&format!("access-{host}-{since}-to-{until}.csv"), file));
        }
        Ok(Selected { report, note, file: None }) => tables(&report, note.as_deref()),
        Err(failure) if failure.code == Code::Invalid => {
            html! { p.note.bad { (with_code(&text::failure(&failure))) } }
        }
        Err(failure) => return Err(failure.into()),
    };
    let dates = html! {
        @for (label, name) in [("From", "from"), ("To", "to")] {
            label { (label) input type="date" name=(name) value=(ctx.query.get(name)); }
        }
    };
    let path = resources::path(&resource);
    let tab = format!("{path}/access");
    let main = html! {
        (crumbs(&[("Applications", "/resources"), (host, path.as_str()), ("Access", tab.as_str())]))
        (title(TITLE, format!("Times are in the zone {}.", local_time::zone()), ""))
        .filters.many {
            (search(&ctx, "Email address of one person", &[], dates))
            button form=(FILTERS) name="format" value="csv" { (icons::for_verb("Download")) "Download CSV" }
        }
        (result)
    };
    Ok(Content::new(format!("Access report for {host}"), main).not_live())
}

fn time_text(at: Moment) -> String {
    local_time::format(at.0, "%F %T")
}

fn tables(report: &AccessReport, note: Option<&str>) -> Html {
    let grants = report.rows(first_rows(&report.periods), &time_text).into_iter().map(|row| {
        [
            wrapped(&row.who, ""),
            wrapped(&row.grant, ""),
            html! { (row.from) },
            html! { (row.until) },
            wrapped(&row.given_by, &row.given_message),
            wrapped(&row.ended_by, &row.ended_message),
        ]
    });
    let limits = report.rows(first_rows(&report.limits), &time_text).into_iter().map(|row| {
        // Small screens don't label the second cell, and a time without a label could be the start or the end.
        let period = html! { "from " (row.from) @if !row.until.is_empty() { " until " (row.until) } };
        [
            wrapped(&row.grant, ""),
            period,
            wrapped(&row.given_by, &row.given_message),
            wrapped(&row.ended_by, &row.ended_message),
        ]
    });
    let grant_columns = ["Who", "Grant", "From|whole", "Until|whole", "Given by", "Ended by"];
    let grants =
        table("grants", grant_columns, grants, if note.is_some() { "" } else { "No one could open it." });
    let limits = table("report-limits", ["Limit", "Period", "Set by", "Ended by"], limits, "");
    html! {
        p { (report.summary(&time_text)) @if let Some(note) = note { " " (note) } }
        @if let Some(warning) = report.gap_warning(&time_text) { p.note.warn { (text::sentence(&warning)) } }
        (omitted_rows(&report.periods))
        (grants)
        @if !report.limits.is_empty() {
            (section("Limits", "these also applied", html! { (omitted_rows(&report.limits)) (limits) }))
        }
    }
}

fn first_rows(periods: &[AccessPeriod]) -> &[AccessPeriod] {
    &periods[..periods.len().min(ROWS_MAX)]
}

fn omitted_rows(periods: &[AccessPeriod]) -> Html {
    html! {
        @if periods.len() > ROWS_MAX {
            p.note.warn {
                "These are the first " (ROWS_MAX) " of " (text::number(periods.len())) " rows. "
                "For the others, download the CSV file, or choose a person or a shorter period."
            }
        }
    }
}

/// A cell whose text users have chosen, so it can be one long word. `message` is a smaller line below it.
fn wrapped(value: &str, message: &str) -> Html {
    html! {
        @if !value.is_empty() { span.value { (value) } }
        @if !message.is_empty() { .small.value { (message) } }
    }
}
