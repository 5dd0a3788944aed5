//! Explains a name, a site, a certificate, a node or a request.

mod what_if;

use maud::{Markup, html};
use pangolin_core::values::shell_word;
use pangolin_core::{explain::why::EARLIER, values::typed::visited_host};
use pangolin_wire::{
    Code, Explanation, Failure, Step,
    endpoints::{GetWhy, WhyQuery},
};

use super::{
    events::{cause, readable},
    overview::{partial_note, signs},
};
use crate::{
    components::{copy, section, time, title, with_code},
    content::{Content, Shown},
    context::PageContext,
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
    WhyQuery { name: host.unwrap_or_else(|| name.to_owned()), kind }
}

/// The page is not live, because each explanation probes the targets.
async fn show(ctx: PageContext) -> Shown {
    let Some(typed) = ctx.filter("name") else { return Ok(ask("", None)) };
    let query = question(&typed, ctx.filter("kind"));
    let explanation = match ctx.get_with(GetWhy, query.clone()).await {
        Err(failure) if matches!(failure.code, Code::NotFound | Code::Invalid) => {
            return Ok(ask(&typed, Some(&failure)));
        }
        explanation => explanation?,
    };
    let Explanation { about, facts, verdict, problems, partial, .. } = explanation;
    let about = readable(&about);
    let verdict = verdict.unwrap_or_default();
    let (state, reason) = split_verdict(&verdict);
    let heading = match about.strip_prefix("host ") {
        Some(host) => format!("{host} {state}"),
        None if about.starts_with("request ") => {
            format!("The request {}{state}", if state.starts_with("failed") { "" } else { "was " })
        }
        None => text::sentence(&format!("{about} {state}")).trim_end_matches('.').to_owned(),
    };
    let kind = query.kind.map(|kind| format!("{} ", shell_word(kind))).unwrap_or_default();
    let (earlier, facts): (Vec<_>, Vec<_>) = facts.iter().partition(|fact| fact.text == EARLIER);
    let route = html! {
        ol.route.plain-route[state != "works"] { @for fact in facts {
            li { p { b { (text::sentence(&readable(&fact.text)).trim_end_matches('.')) } } (steps(&fact.steps)) }
        } }
    };
    let summary =
        if problems.is_empty() && !reason.is_empty() { text::sentence(reason) } else { String::new() };
    let buttons = html! {
        @if let Some((name, address)) = page_of(&about).filter(|_| !matches!(state, "is deleted" | "is removed")) { a.button href=(address) { (name) } }
        a.button href=(ctx.address) { "Check again" }
    };
    let main = html! {
        (title(&heading, summary, buttons))
        (partial_note(partial.as_deref()))
        (signs(&ctx, &problems))
        .two {
            (section("Facts and their causes", "", route))
            div {
                @for fact in earlier { (section("Earlier changes", "newest first", steps(&fact.steps))) }
                (section("In a terminal", "", copy(&format!("pangolinctl why {kind}{}", shell_word(&query.name)))))
            }
        }
    };
    Ok(Content::new(heading, main).not_live())
}

/// Splits `fails since TIME: REASON` into the state and the reason.
fn split_verdict(verdict: &str) -> (&str, &str) {
    let (state, reason) = verdict.split_once(": ").unwrap_or((verdict, ""));
    (state.split(" since ").next().unwrap_or(state), reason)
}

/// Returns the page about the subject of an explanation, with the text of its button.
fn page_of(about: &str) -> Option<(&'static str, String)> {
    Some(match about.split_once(' ')? {
        ("host", host) => ("Find the application", text::address("/resources", &[("q", host)])),
        ("node", name) => ("Open the node", format!("/nodes/{}", text::segment(name))),
        ("site", name) => {
            let (org, name) = name.split_once('/')?;
            ("Open the site", format!("/sites/{}/{}", text::segment(org), text::segment(name)))
        }
        ("the", _) => ("Open the certificates", "/certificates".to_owned()),
        _ => return None,
    })
}

/// Shows decisions, each with its own causes one level deeper.
fn steps(all: &[Step]) -> Markup {
    let Some(depth) = all.first().map(|first| first.depth) else { return html! {} };
    html! {
        ul.because {
            @for (step, causes) in all.chunk_by(|_, next| next.depth > depth).filter_map(<[Step]>::split_first) {
                li {
                    @if let Some(what) = &step.what { (text::sentence(&readable(what))) " " }
                    small {
                        @match (step.at, &step.actor) {
                            (Some(at), Some(actor)) => {
                                @if let Some(revision) = step.revision.filter(|_| step.what.is_some()) { a href={ "/events/" (revision) } { (time(at)) } }
                                @else { (time(at)) }
                                ", " (with_code(&cause(step.automatic == Some(true), actor, step.reason.as_deref().unwrap_or_default())))
                            },
                            _ => "A change that is no longer stored, or to which you don't have access",
                        }
                    }
                    (steps(causes))
                }
            }
        }
    }
}

/// Asks for a name, and says why the last one was not found.
fn ask(typed: &str, failure: Option<&Failure>) -> Content {
    let candidates = failure
        .and_then(|failure| failure.message.rsplit_once(" is ambiguous: use "))
        .map(|(_, names)| names.split(" or "));
    let heading = match (&candidates, failure) {
        (Some(_), _) => "Which one do you mean?",
        (None, Some(_)) => "Nothing has this name",
        (None, None) => "Find out why",
    };
    let main = html! {
        (title(heading, "Explain the state of a host name, a site, a certificate or a node, or what happened to a request.", ""))
        @if let Some(names) = candidates {
            ul.outcome { @for name in names { li { a href=(text::address("/why", &[("name", name)])) { (name) } } } }
        } @else if let Some(failure) = failure {
            p.note {
                (with_code(&text::failure(failure))) " Search the "
                a href=(text::address("/resources", &[("q", typed)])) { "resources" } " or the "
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
fn questions_and_verdicts_are_split() {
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
    assert_eq!(split_verdict("works"), ("works", ""));
    assert_eq!(split_verdict("fails since 2026-11-21T02:14:33Z: a: b"), ("fails", "a: b"));
}
