//! Applications that respond, but with a page that no visitor can use.

use std::collections::BTreeMap;

use super::Situation;
use crate::{
    edit::harms::redirect_loops,
    model::{
        first_page::{FirstPage, PageFault},
        problems::{ClusterProblem, OrgTexts, Page, ProblemKind, Remedy},
        record::Resource,
    },
    state::{ClusterState, changes::Record as _, url},
    values::{ResourceId, shell_word},
};

/// Returns the ID of the problem of an application that refuses its proxy.
#[must_use]
pub fn refusal_id(resource: ResourceId) -> String {
    format!("{}:{resource}:refusal", ProblemKind::Application.as_str())
}

/// Describes the fault of a first page. `None`: it has none.
#[must_use]
pub fn page_problem(state: &ClusterState, page: &FirstPage) -> Option<ClusterProblem> {
    let fault = page.fault?;
    let target = state.targets().get(&page.target)?;
    let resource = state.resources().get(&target.resource)?;
    let address = url(target);
    let status = page.status;
    let cause = match fault {
        PageFault::ForwardedFields => {
            format!(
                "{address} answers {status} to a request with X-Forwarded-For and the other fields of a proxy"
            )
        }
        PageFault::Host => format!("{address} answers {status} to a request for the name that visitors use"),
        PageFault::OwnAddress => format!("{address} redirects visitors to an address in its own network"),
        PageFault::Loop => format!("{address} redirects visitors in a loop"),
        PageFault::Unknown => format!("{address} answers {status} for /, also to a request that looks local"),
    };
    let summary = match page.refuses_proxy() {
        true => format!("{} refuses its visitors", resource.host),
        false => format!("{} shows visitors an error", resource.host),
    };
    let own_loop =
        redirect_loops(state, resource.id).into_values().next().filter(|_| fault == PageFault::Loop);
    let remedy = if own_loop.is_some() { None } else { remedy(state, page, resource) };
    let texts = match own_loop {
        Some(cause) => {
            (summary, cause, "Correct that redirect with `pangolinctl resource redirect`.".to_owned())
        }
        None => (summary, cause, in_application(fault, resource)),
    };
    let problem =
        ClusterProblem::warning(ProblemKind::Application, resource.id, resource.subject(state), texts);
    let problem = ClusterProblem { id: refusal_id(resource.id), degrades: vec![resource.id], ..problem };
    Some(problem.with_remedies(remedy).with_org_texts(OrgTexts::SAME))
}

/// Returns what to change in the application.
fn in_application(fault: PageFault, resource: &Resource) -> String {
    let host = &resource.host;
    match fault {
        PageFault::ForwardedFields => "Add the address of the connector to the application's trusted proxies.".to_owned(),
        PageFault::Host => format!("Add {host} to the application's allowed hosts."),
        PageFault::OwnAddress => format!("Set the application's public address to https://{host}."),
        PageFault::Loop => {
            "Let the application trust its proxy, so that it knows that visitors use HTTPS, or publish its https:// address."
                .to_owned()
        }
        PageFault::Unknown => "Unless that is intended, read the log of the application.".to_owned(),
    }
}

fn remedy(state: &ClusterState, page: &FirstPage, resource: &Resource) -> Option<Remedy> {
    let name = shell_word(&resource.host);
    if let Some(known) = &page.application {
        return Some(Remedy::new(
            format!("set it up as {}", known.name),
            format!("publish {name} --app {}", known.id),
            Page::Setup { resource: resource.id },
        ));
    }
    // With a local name, a server can show another site, or skip its sign-in. Strangers must not get that.
    (page.fault == Some(PageFault::Host) && !state.access_of(resource.id).public).then(|| {
        Remedy::new(
            "let visitors count as local ones instead",
            format!("target update {} --host-header localhost", page.target),
            Page::EditTarget { resource: resource.id, target: page.target },
        )
    })
}

pub(super) fn refusals(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let mut by_resource = BTreeMap::new();
    for page in situation.reports().flat_map(|(_, report)| report.refused_pages.values()) {
        let Some(target) = state.targets().get(&page.target) else { continue };
        if target.enabled && state.resources().get(&target.resource).is_some_and(|resource| resource.enabled)
        {
            by_resource.entry(target.resource).or_insert(page);
        }
    }
    if !by_resource.is_empty() {
        for paused in state.in_maintenance(situation.clock) {
            by_resource.remove(&paused);
        }
    }
    by_resource.into_values().filter_map(|page| page_problem(state, page)).collect()
}
