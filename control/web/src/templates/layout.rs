//! The frame of every page.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use pangolin_edge::Page;

use super::style::{ERROR_STYLE, FRAGMENT_SCRIPT, STYLE};

fn document(title: &str, head: &Markup, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                (head)
            }
            body { (body) }
        }
    };
    page.into_string()
}

/// Returns a complete page.
pub(crate) fn page(title: &str, content: &Markup) -> String {
    let head = html! { meta name="robots" content="noindex"; style { (PreEscaped(STYLE)) } };
    document(title, &head, &html! { main { (content) } script { (PreEscaped(FRAGMENT_SCRIPT)) } })
}

/// Returns a page of the edge.
#[must_use]
pub fn error_page(page: &Page, node: &str, request_id: &str) -> String {
    let status = page.status.as_u16();
    let parts = page.command.and_then(|command| Some((command, page.text.split_once(command)?)));
    let body = html! {
        h1 { (page.title) }
        p { @if let Some((command, (before, after))) = parts { (before) code { (command) } (after) } @else { (page.text) } }
        p { small { (status) " · node " (node) " · request " (request_id) } }
    };
    document(&format!("{status} {}", page.title), &html! { style { (PreEscaped(ERROR_STYLE)) } }, &body)
}

#[test]
fn error_pages_escape_their_text_and_mark_commands() {
    let page =
        Page { status: http::StatusCode::OK, title: "T", text: "<b> run x.".into(), command: Some("run x") };
    let expected =
        "<h1>T</h1><p>&lt;b&gt; <code>run x</code>.</p><p><small>200 · node n1 · request 7</small>";
    assert!(error_page(&page, "n1", "7").contains(expected));
}
