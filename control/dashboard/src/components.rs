//! The parts from which pages are built.

use std::fmt::Display;

use maud::{Html, ToHtml, html};
use pangolin_web::templates::pictures::initial;
use pangolin_wire::Moment;
pub(super) use pangolin_wire::operations::Tone;

pub(super) use super::table::table;
use super::{context::PageContext, icons, legacy, local_time, text};

/// Number of rows on a page of a list.
pub(super) const PAGE_SIZE: u64 = 50;

/// The ID of the form of [`search`].
pub(super) const FILTERS: &str = "filters";

/// A state: a shape and a word. With `why`, it links to the explanation of this name.
pub(super) fn state(tone: Tone, word: &str, why: Option<&str>) -> Html {
    let class = match tone {
        Tone::Good => "state",
        Tone::Partial => "state part",
        Tone::Warning => "state warn",
        Tone::Bad => "state bad",
        Tone::Waiting => "state wait",
        Tone::Off => "state off",
    };
    html! {
        @if let Some(name) = why { a class=(class) href=(text::address("/why", &[("name", name)])) { (word) } }
        @else { span class=(class) { (word) } }
    }
}

/// A small button in a row or beside a heading, which leads to a form or a page. Screen readers also get the object.
pub(super) fn action_link(address: &str, verb: &str, object: impl Display) -> Html {
    let object = object.to_string();
    html! {
        a.action href=(address) { (icons::for_verb(verb)) (verb) @if !object.is_empty() { span.hidden { " " (object) } } }
    }
}

/// A large button that starts with the icon of its verb.
pub(super) fn button_link(address: &str, text: &str) -> Html {
    html! { a.button href=(address) { (icons::for_verb(text)) (text) } }
}

/// The same for the main action of a page.
pub(super) fn primary_link(address: &str, text: &str) -> Html {
    html! { a.button.primary href=(address) { (icons::for_verb(text)) (text) } }
}

/// The circle that stands for a person.
pub(super) fn face(name: &str) -> Html {
    html! { span.face aria-hidden="true" { (initial(name)) } }
}

/// Large numbers, each below its name. The third value is the class of its marks in a chart, or empty.
pub(super) fn figures(figures: &[(&str, String, &str)]) -> Html {
    html! {
        dl.figures { @for (name, value, class) in figures { div {
            dt { @if !class.is_empty() { svg.key aria-hidden="true" { path class=(class) d="M0 6h12" {} } } (name) }
            dd { (value) }
        } } }
    }
}

/// The name of a node. It is a link for users who can see nodes.
pub(super) fn node(ctx: &PageContext, name: &str, is_down: bool) -> Html {
    html! {
        @if ctx.sees_cluster() { a.node.down[is_down] href={ "/nodes/" (text::segment(name)) } { (name) } }
        @else { span.node.down[is_down] { (name) } }
    }
}

/// A time. Its title has the complete value.
pub(super) fn time(at: Moment) -> Html {
    html! { time datetime=(at) title=(at) { (local_time::short(at.0, pangolin_host::clock::now())) } }
}

/// Text in which commands are between backticks, as in messages of the API. If a page can do the same, it is named instead.
pub(super) fn with_code(text: &str) -> Html {
    let text = legacy::for_pages(text);
    let is_balanced = text.matches('`').count().is_multiple_of(2);
    html! {
        @if is_balanced {
            @for (position, part) in text.split('`').enumerate() { @if position % 2 == 1 { code { (part) } } @else { (part) } }
        } @else { (text) }
    }
}

/// A name that can continue on the next line after a dot, so that a browser does not split its words.
pub(super) fn breakable(name: &str) -> Html {
    html! { @for (position, part) in name.split_inclusive('.').enumerate() { @if position > 0 { wbr; } (part) } }
}

/// Links to the pages above this one, as names and addresses.
pub(super) fn crumbs(pages: &[(impl AsRef<str>, impl AsRef<str>)]) -> Html {
    html! {
        @if !pages.is_empty() {
            p.crumbs {
                @for (position, (name, address)) in pages.iter().enumerate() {
                    @if position > 0 { " / " }
                    a href=(address.as_ref()) { (name.as_ref()) }
                }
            }
        }
    }
}

/// Whether this part of a page has no content.
pub(super) fn is_empty(part: &Html) -> bool {
    part.clone().into_string().is_empty()
}

/// The heading of a page, with a summary that is kept up to date, and buttons.
pub(super) fn title(heading: &str, summary: impl ToHtml, buttons: impl ToHtml) -> Html {
    html! { .title { div { h1 { (heading) } p #live-summary { (summary) } } .row { (buttons) } } }
}

/// A section with a heading. `aside` is a note or a link beside the heading.
pub(super) fn section(heading: &str, aside: impl ToHtml, content: impl ToHtml) -> Html {
    html! { section { .head { h2 { (heading) } span { (aside) } } (content) } }
}

/// Says whom a change of access would have refused or admitted.
pub(super) fn access_preview(preview: &pangolin_wire::AccessPreview) -> Html {
    html! {
        .note.warn[preview.refused + preview.admitted + preview.unknown > 0] {
            p { b { "Not saved yet. " } (preview.summary) }
            @for line in preview.details() { p.small.value { (line) } }
        }
    }
}

/// Links to the pages about one thing, as names and paths.
pub(super) fn tabs(ctx: &PageContext, label: &str, pages: &[(&str, impl AsRef<str>)]) -> Html {
    html! {
        nav.tabs aria-label=(label) {
            @for (name, path) in pages {
                a href=(path.as_ref()) aria-current=[(ctx.path() == path.as_ref()).then_some("page")] { (name) }
            }
        }
    }
}

/// Links that set one field of the query, as names and values.
pub(super) fn picks(
    ctx: &PageContext,
    label: &str,
    field: &str,
    choices: &[(impl AsRef<str>, &str)],
) -> Html {
    html! {
        nav.picks id={ "live-picks-" (field) } aria-label=(label) {
            @for (name, value) in choices {
                a href=(ctx.address_with(&[(field, value), ("offset", ""), ("until", "")]))
                    aria-current=[(ctx.query.get(field) == *value).then_some("true")] { (name.as_ref()) }
            }
        }
    }
}

/// The search of a list, in the field `q`. It keeps the fields `kept` of the query. `more` are further inputs.
pub(super) fn search(ctx: &PageContext, label: &str, kept: &[&str], more: impl ToHtml) -> Html {
    html! {
        form id=(FILTERS) action=(ctx.path()) {
            input type="search" name="q" value=(ctx.query.get("q")) aria-label=(label) placeholder=(label);
            @for name in kept { @if let Some(value) = ctx.filter(name) { input type="hidden" name=(name) value=(value); } }
            (more)
            button { "Filter" }
        }
    }
}

/// Returns the number of rows before this page of a list.
pub(super) fn offset(ctx: &PageContext) -> u64 {
    ctx.query.get("offset").parse().unwrap_or(0)
}

/// Links to the previous and the next page of a list with `total` rows.
pub(super) fn pager(ctx: &PageContext, total: usize) -> Html {
    let offset = offset(ctx);
    let total = total as u64;
    let end = offset.saturating_add(PAGE_SIZE).min(total);
    let link = |offset: u64| ctx.address_with(&[("offset", &offset.to_string())]);
    html! {
        #live-pages {
            @if offset > 0 || end < total {
                nav.row.pages aria-label="Pages" {
                    span { (text::number(offset.saturating_add(1).min(end))) " to " (text::number(end)) " of " (text::number(total)) }
                    @if offset > 0 { a.button rel="prev" href=(link(offset.min(total).saturating_sub(PAGE_SIZE))) { "Previous" } }
                    @if end < total { a.button rel="next" href=(link(end)) { "Next" } }
                }
            }
        }
    }
}

/// Returns the rows of this page that contain the text of the search, and the number of all such rows. For lists that the API
/// returns completely.
pub(super) fn search_in<T>(
    ctx: &PageContext,
    rows: impl IntoIterator<Item = T>,
    text: impl Fn(&T) -> String,
) -> (Vec<T>, usize) {
    let wanted = ctx.filter("q").unwrap_or_default().to_lowercase();
    let found: Vec<T> = rows.into_iter().filter(|row| text(row).to_lowercase().contains(&wanted)).collect();
    let total = found.len();
    let skipped = usize::try_from(offset(ctx)).unwrap_or(usize::MAX);
    (found.into_iter().skip(skipped).take(PAGE_SIZE as usize).collect(), total)
}

/// Properties of one thing, which are kept up to date. Those without a value are omitted.
pub(super) fn facts<'a>(id: &str, facts: impl IntoIterator<Item = (&'a str, Html)>) -> Html {
    html! {
        dl.facts id={ "live-" (id) } {
            @for (name, value) in facts { @if !is_empty(&value) { dt { (name) } dd { (value) } } }
        }
    }
}

/// A command, a key or an ID to copy.
pub(super) fn copy(text: &str) -> Html {
    html! { .copy { pre { code { (text) } } button type="button" data-copy hidden { "Copy" } } }
}

/// Values to enter somewhere else, each with its name.
pub(super) fn record(fields: &[(&str, &str)]) -> Html {
    html! {
        dl.record {
            @for (name, value) in fields {
                div {
                    dt { (name) }
                    dd { code { (value) } button type="button" data-copy hidden { "Copy" span.hidden { " " (name) } } }
                }
            }
        }
    }
}

#[test]
fn names_break_after_dots_and_stay_text() {
    assert_eq!(breakable("movies.home.test").into_string(), "movies.<wbr>home.<wbr>test");
    assert_eq!(breakable("<b>Films</b>").into_string(), "&lt;b&gt;Films&lt;/b&gt;");
}
