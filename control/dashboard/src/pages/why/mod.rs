//! Explains a name, a site, a certificate, a node or a request.

mod history;
mod path;
mod what_if;

use maud::html;
use pangolin_core::values::{shell_word, typed::visited_host};
use pangolin_wire::{
    Code, EventSubject, Explanation, Failure, Finding, PathStep,
    endpoints::{GetWhy, WhyQuery},
};

use super::overview::{partial_note, signs};
use crate::{
    components::{copy, section, title, with_code},
    content::{Content, Shown},
    context::PageContext,
    legacy::{for_pages, readable},
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/why", show);
    routes.page("/what-if", what_if::show);
}

/// Reads what a user has typed: a name or the address of a website, optionally after a kind.
fn question(typed: &str, kind: Option<String>) -> WhyQuery {
    let (kind, name) = match typed.split_once(' ') {
        Some((kind @ ("host" | "site" | "node" | "certificate"), name)) => {
            (Some(kind.to_owned()), name.trim())
        }
        Some(("cert", name)) => (Some("certificate".to_owned()), name.trim()),
        _ => (kind, typed),
    };
    // Short names of organisations, sites and nodes have no dot.
    let host = visited_host(name).map(|host| host.to_string()).ok().filter(|host| host.contains('.'));
    WhyQuery { name: host.unwrap_or_else(|| name.to_owned()), kind, candidates: Some(true), from: None }
}

/// The page is not live, because each explanation probes the targets.
async fn show(ctx: PageContext) -> Shown {
    let Some(typed) = ctx.filter("name") else { return Ok(ask("", None, &[])) };
    let query = question(&typed, ctx.filter("kind"));
    let explanation = match ctx.get_with(GetWhy, query.clone()).await {
        Err(failure) if matches!(failure.code, Code::NotFound | Code::Invalid) => {
            return Ok(ask(&typed, Some(&failure), &[]));
        }
        explanation => explanation?,
    };
    let Explanation { subject, finding, path, facts, mut problems, partial, candidates, .. } = explanation;
    let Some((subject, finding)) = subject.zip(finding) else { return Ok(ask(&typed, None, &candidates)) };
    let heading = for_pages(&format!("{} {}", name_of(&subject), readable(&finding.words)));
    let decisive = PathStep::decisive(&path);
    let position = problems
        .iter()
        .position(|problem| decisive.is_some_and(|step| step.problem_id.as_ref() == Some(&problem.id)));
    let cause = position.map(|position| problems.remove(position));
    // Steps and problems give the reason themselves.
    let summary =
        finding.reason.as_deref().filter(|_| path.is_empty() && problems.is_empty()).map(text::sentence);
    let summary = summary.as_deref().map(with_code);
    let buttons = html! {
        @if let Some((name, address)) = page_of(&subject).filter(|_| finding.state != Finding::GONE) { a.button href=(address) { (name) } }
        a.button href=(ctx.address) { "Check again" }
    };
    let statements = html! {
        ul.outcome { @for fact in facts.iter().filter(|fact| !fact.is_history) { li { (with_code(&text::sentence(&readable(&fact.text)))) } } }
    };
    let kind = query.kind.map(|kind| format!("{} ", shell_word(kind))).unwrap_or_default();
    let main = html! {
        (title(&heading, summary.unwrap_or_default(), buttons))
        (partial_note(partial.as_deref()))
        @if !path.is_empty() { (section("Request path", "", path::steps(&ctx, &path, cause.as_ref()))) }
        (signs(&ctx, &problems))
        @if path.is_empty() { (section("Facts", "", &statements)) }
        .folded {
            @if !path.is_empty() { details { summary { "Show the settings that apply" } (statements) } }
            (history::folded(&facts))
            details { summary { "Show as command" } (copy(&format!("pangolinctl why {kind}{}", shell_word(&query.name)))) }
        }
    };
    Ok(Content::new(heading, main).not_live())
}

/// Returns the subject of an explanation as the start of a sentence.
fn name_of(EventSubject { kind, name, .. }: &EventSubject) -> String {
    match kind.as_str() {
        "site" => format!("Site {name}"),
        "node" => format!("Node {name}"),
        "certificate" => format!("The certificate for {name}"),
        "request" => "The request".to_owned(),
        _ => name.clone(),
    }
}

/// Returns the page about the subject of an explanation, with the text of its button.
fn page_of(EventSubject { kind, name, id, .. }: &EventSubject) -> Option<(&'static str, String)> {
    Some(match kind.as_str() {
        "host" => ("Find the application", text::address("/resources", &[("q", name)])),
        "node" => ("Show the node", format!("/nodes/{}", text::segment(name))),
        "site" => ("Show the site", format!("/sites/id/{}", text::segment(id.as_ref()?))),
        "certificate" => ("Show the certificates", "/certificates".to_owned()),
        _ => return None,
    })
}

/// Asks for a name, and says why the last one was not found. `candidates` are the meanings of an ambiguous one.
fn ask(typed: &str, failure: Option<&Failure>, candidates: &[String]) -> Content {
    let heading = match (candidates, failure) {
        ([_, ..], _) => "Which one do you mean?",
        ([], Some(_)) => "Nothing has this name",
        ([], None) => "Find out why",
    };
    let main = html! {
        (title(heading, "Explain the state of a host name, a site, a certificate or a node, or what happened to a request.", ""))
        @if !candidates.is_empty() {
            ul.outcome { @for name in candidates { li { a href=(text::address("/why", &[("name", name)])) { (name) } } } }
        } @else if let Some(failure) = failure {
            p.note {
                (with_code(&text::failure(failure))) " Search the "
                a href=(text::address("/resources", &[("q", typed)])) { "applications" } " or the "
                a href=(text::address("/sites", &[("q", typed)])) { "sites" } " for a part of a name."
            }
        }
        form.change.fields action="/why" {
            .field {
                label for="name" { "Name or request ID" }
                input #name name="name" value=(typed) required autocomplete="off" autocapitalize="none" aria-describedby="examples";
                small #examples { (with_code("For example `wiki.example.com`, `acme/home`, `node n2` or `cert example.com`.")) }
            }
            p { button.primary { "Explain" } }
        }
    };
    Content::new(heading, main).not_live()
}

#[test]
fn a_question_can_have_a_kind() {
    for (typed, name, kind) in [
        ("n2", "n2", None),
        ("node  3", "3", Some("node")),
        ("cert *.a.test", "*.a.test", Some("certificate")),
        ("acme/home", "acme/home", None),
        ("https://Wiki.example.com:8443/start", "wiki.example.com", None),
    ] {
        let found = question(typed, None);
        assert_eq!((found.name.as_str(), found.kind.as_deref()), (name, kind));
    }
}
