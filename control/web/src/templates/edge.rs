//! The pages of the edge: errors, maintenance and bans. They stay small, because many requests can get them at once.

use maud::{PreEscaped, html};
use pangolin_edge::{Page, PageInfo, PageKind};

use super::{
    layout::{document, mark},
    parts::{Way, time, way},
    style::{ERROR_STYLE, RELOAD_SCRIPT, error_policy, script},
};

/// Returns a page of the edge.
#[must_use]
pub fn error_page(page: &Page, info: PageInfo<'_>) -> String {
    let status = page.status.as_u16();
    let host = info.published.map_or("This service", |(host, _)| host);
    let (drawn, heading) = match page.kind {
        PageKind::Unreachable => (Some(Way::Down), format!("{host} is not responding")),
        PageKind::Maintenance(_) => (Some(Way::Paused), format!("{host} is down for maintenance")),
        PageKind::Banned(_) => (Some(Way::Refused), page.title.to_owned()),
        PageKind::Other => (None, page.title.to_owned()),
    };
    let reloads = info.can_reload && matches!(drawn, Some(Way::Down | Way::Paused));
    let reload = if reloads { " This page reloads automatically." } else { "" };
    let parts = page.command.and_then(|command| Some((command, page.text.split_once(command)?)));
    let content = html! {
        @if let Some(drawn) = drawn { (way(drawn)) }
        h1 { (heading) }
        @if let PageKind::Maintenance(end) = page.kind {
            p {
                @if let Some(end) = end { "It should be back by " (time(end)) "." } @else { "Please try again later." }
                (reload)
            }
            @if !page.text.is_empty() { p .note { (page.text) } }
        } @else if let PageKind::Banned(end) = page.kind {
            p { (page.text) }
            p {
                @if let Some(end) = end { "The ban ends at " (time(end)) "." } @else { "The ban has no end date." }
            }
            @if let Some(address) = info.sign_in {
                p { "If you have an account, sign in to continue now." }
                a .button href=(address) rel="nofollow" { "Sign in" }
            }
        } @else if let Some((command, (before, after))) = parts {
            p { (before) code { (command) } (after) }
        } @else {
            p { (page.text) (reload) }
        }
        p { small { (status) " · node " (info.node) " · request " (info.request_id) } }
    };
    let head = html! {
        meta http-equiv="Content-Security-Policy" content=(error_policy());
        style { (PreEscaped(ERROR_STYLE)) }
    };
    let body = html! {
        body {
            @if let Some((_, operator)) = info.published { header { (mark(operator)) } }
            main { (content) }
            @if reloads { (script(RELOAD_SCRIPT)) }
        }
    };
    document(&format!("{status} {}", page.title), &head, &body)
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use pangolin_core::{Timestamp, model::Operator};

    use super::*;

    fn page(kind: PageKind, command: Option<&'static str>) -> Page {
        Page { status: StatusCode::OK, title: "T", text: "<b> run x.".into(), command, kind }
    }

    #[test]
    fn text_is_escaped_and_commands_are_marked() {
        let info = PageInfo { node: "n1", request_id: "7", ..PageInfo::default() };
        let expected =
            "<h1>T</h1><p>&lt;b&gt; <code>run x</code>.</p><p><small>200 · node n1 · request 7</small>";
        assert!(error_page(&page(PageKind::Other, Some("run x")), info).contains(expected));
    }

    #[test]
    fn the_page_of_a_ban_names_its_end_and_offers_the_sign_in() {
        let info = PageInfo { can_reload: true, ..PageInfo::default() };
        let permanent = error_page(&page(PageKind::Banned(None), None), info);
        assert!(
            permanent.contains("<h1>T</h1><p>&lt;b&gt; run x.</p><p>The ban has no end date.</p>"),
            "{permanent}"
        );
        assert!(!permanent.contains("<a ") && !permanent.contains("<script"), "{permanent}");
        let info = PageInfo { sign_in: Some("/a?path=\"&ban=1"), ..PageInfo::default() };
        let html = error_page(&page(PageKind::Banned(Some(Timestamp(60_000))), None), info);
        for part in ["1970-01-01 00:01 UTC", "sign in to continue", "href=\"/a?path=&quot;&amp;ban=1\""] {
            assert!(html.contains(part), "{part}: {html}");
        }
        assert!(html.len() < 4096, "{} bytes", html.len());
    }

    #[test]
    fn the_maintenance_page_is_small_and_never_repeats_a_form() {
        let operator = Operator { name: Some("Acme".to_owned()), logo: None };
        for can_reload in [true, false] {
            let info =
                PageInfo { published: Some(("a.example", &operator)), can_reload, ..PageInfo::default() };
            let html = error_page(&page(PageKind::Maintenance(Some(Timestamp(60_000))), None), info);
            for part in
                ["Acme", "a.example is down for maintenance", "1970-01-01 00:01 UTC", "&lt;b&gt; run x."]
            {
                assert!(html.contains(part), "{part}: {html}");
            }
            assert_eq!(html.contains("<script"), can_reload);
            assert!(html.len() < 4096, "{} bytes", html.len());
        }
    }
}
