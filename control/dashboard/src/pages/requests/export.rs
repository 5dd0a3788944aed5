//! The selected requests as a CSV file (RFC 4180).

use maud::{Html, html};
use pangolin_core::ResourceId;
use pangolin_wire::{
    VisitorRequest, csv,
    endpoints::{GetRequests, RequestsQuery},
};

use super::{Filters, parsed};
use crate::{
    api::{failure, invalid},
    content::{PageError, Shown},
    context::PageContext,
    icons, local_time,
    routes::Routes,
    text,
};

const PATH: &str = "/requests/export";
/// The size of the largest page of the API.
const PAGE_ROWS: u64 = 1000;
/// Most pages that one download reads.
const PAGES_MAX: u64 = 20;
const HEADINGS: &str = "time,id,node,client,country,user,protocol,method,host,path,status,outcome,reason,duration_us,bytes_in,bytes_out,site,credential_ids,credentials";

pub(super) fn routes(routes: &mut Routes) {
    routes.page(PATH, download);
}

/// The button that downloads the requests that pass the filters in the form `form`. `resource` is the only application of the page.
pub(super) fn button(form: &str, resource: Option<ResourceId>) -> Html {
    html! {
        button form=(form) formaction=(PATH) name=[resource.map(|_| "resource")] value=[resource] {
            (icons::for_verb("Download")) "Download CSV"
        }
    }
}

async fn download(ctx: PageContext) -> Shown {
    let filters = Filters::of(&ctx, parsed(&ctx, "resource")?).await?;
    let mut query = RequestsQuery { limit: Some(PAGE_ROWS), ..filters.query.clone() };
    let mut file = csv::start(HEADINGS);
    let mut lacks_nodes = false;
    for _ in 0..PAGES_MAX {
        let page = ctx.get_with(GetRequests, query.clone()).await?;
        // A file has no place for a warning.
        if let Some(reason) = page.history.postgres_error {
            let text = format!("older requests can't be read from Postgres: {reason}");
            return Err(failure(pangolin_wire::Code::Behind, text).into());
        }
        file.extend(page.requests.iter().filter(|request| filters.contains(request)).map(line));
        lacks_nodes |= !page.unavailable.is_empty();
        query.before = page.before;
        if query.before.is_none() {
            let start =
                page.history.complete_since.map(|at| local_time::format(at.0, "-complete-since-%F-%H%M"));
            let name = format!(
                "requests{}{}.csv",
                start.unwrap_or_default(),
                if lacks_nodes { "-without-some-nodes" } else { "" }
            );
            return Err(PageError::download(&name, file));
        }
    }
    let limit = text::number(PAGES_MAX * PAGE_ROWS);
    let advice = "choose a shorter time or one application, or use `pangolinctl requests -o json`";
    Err(invalid("since", format!("a download can search at most {limit} requests: {advice}")).into())
}

fn line(request: &VisitorRequest) -> String {
    let optional = |text: &Option<String>| text.clone().unwrap_or_default();
    let values = [
        request.at.to_string(),
        request.id.clone(),
        request.node.clone(),
        request.client.to_string(),
        optional(&request.country),
        optional(&request.user),
        request.protocol.clone(),
        request.method.clone(),
        request.host.clone(),
        request.path.clone(),
        request.status.map(|status| status.to_string()).unwrap_or_default(),
        request.outcome.clone(),
        optional(&request.reason),
        request.duration_us.to_string(),
        request.bytes_in.to_string(),
        request.bytes_out.to_string(),
        optional(&request.site),
        request.credentials.iter().map(|credential| credential.id.as_str()).collect::<Vec<_>>().join(" "),
        request.credentials.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    ];
    csv::line(&values)
}
