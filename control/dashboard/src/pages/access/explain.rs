//! Explains what happens to the request of a visitor.

use maud::{Html, html};
use pangolin_host::clock;
use pangolin_wire::{
    AccessDecision, AccessExplanation, AccessKey, Failure,
    endpoints::{ExplainQuery, GetAccessExplanation},
};

use super::{Access, keys};
use crate::{
    api::invalid,
    components::{Tone, section, state, with_code},
    content::Content,
    context::PageContext,
    local_time, text,
};

/// The fields that are below "More details".
const DETAILS: [&str; 11] =
    ["vpn", "port", "client", "guest", "at", "origin", "key", "pin", "password", "basic", "device"];

fn query(ctx: &PageContext, from: &str) -> Result<ExplainQuery, Failure> {
    let is_set = |name: &str| ctx.filter(name).map(|_| true);
    let invalid_time = || invalid("at", "enter a time such as 2026-12-24 18:00");
    let parse_time = |text: String| local_time::parse(&text, clock::now()).ok_or_else(invalid_time);
    Ok(ExplainQuery {
        user: ctx.filter("as"),
        from: from.parse().map_err(|_| invalid("from", "enter an IP address, such as 203.0.113.7"))?,
        path: ctx.filter("path"),
        method: ctx.filter("method").map(|method| method.to_uppercase()),
        at: ctx.filter("at").map(parse_time).transpose()?,
        client: ctx.filter("client"),
        origin: ctx.filter("origin"),
        key: ctx.filter("key"),
        pin: is_set("pin"),
        password: is_set("password"),
        basic: is_set("basic"),
        guest: ctx.filter("guest"),
        device: ctx.filter("device"),
        vpn: is_set("vpn"),
        port: ctx.filter("port"),
    })
}

/// Stops the live updates of a page that asks about a time, because the node might replay its log for each.
pub(super) fn without_repeats(ctx: &PageContext, content: Content) -> Content {
    if ctx.filter("at").is_some() { content.not_live() } else { content }
}

fn result(explanation: &AccessExplanation) -> Html {
    let (tone, words) = match explanation.result {
        AccessDecision::Allow => (Tone::Good, "Has access"),
        AccessDecision::Login => (Tone::Waiting, "Has to sign in"),
        AccessDecision::Challenge => (Tone::Waiting, "Has to send Basic credentials"),
        AccessDecision::Deny => (Tone::Bad, "Has no access"),
        AccessDecision::Preflight => (Tone::Good, "The node answers the preflight"),
        AccessDecision::Refuse => (Tone::Bad, "The request is refused"),
        AccessDecision::Wait => (Tone::Warning, "Has to wait"),
        AccessDecision::Unsure => (Tone::Warning, "The node can't decide"),
    };
    html! { .note { h3 { (state(tone, words, None)) } p { (text::sentence(&explanation.text)) } } }
}

/// The section with the form, and with the result if the query has an address.
pub(super) async fn show(ctx: &PageContext, access: &Access, keys: &[AccessKey]) -> Html {
    let found = match ctx.filter("from").map(|from| query(ctx, &from)) {
        Some(Ok(query)) => Some(ctx.get_with(GetAccessExplanation(access.resource.resource_id), query).await),
        Some(Err(failure)) => Some(Err(failure)),
        None => None,
    };
    let failure = found.as_ref().and_then(|found| found.as_ref().err());
    let wrong = failure
        .and_then(|failure| failure.field.as_deref())
        .map(|field| if field == "signIn.users" { "as" } else { field });
    let input = |name: &str, label: &str, default: &str, placeholder: &str| {
        let is_wrong = wrong == Some(name);
        html! { .field {
            label for={ "check-" (name) } { (label) }
            input id={ "check-" (name) } name=(name) value=(ctx.filter(name).as_deref().unwrap_or(default))
                placeholder=(placeholder) spellcheck="false" autocapitalize="none" required[name == "from"]
                aria-invalid=[is_wrong.then_some("true")] aria-describedby=[is_wrong.then_some("live-explained")];
        } }
    };
    let select = |name: &str, label: &str, choices: Vec<(&str, String)>| {
        html! { .field {
            label for={ "check-" (name) } { (label) }
            select id={ "check-" (name) } name=(name) {
                @for (value, text) in choices { option value=(value) selected[ctx.query.get(name) == value] { (text) } }
            }
        } }
    };
    let check = |name: &str, value: &str, label: &str| {
        html! { label.check { input type="checkbox" name=(name) value=(value) checked[ctx.filter(name).is_some()]; span { (label) } } }
    };
    let clients = [
        ("", "A browser that opens a page"),
        ("script", "A script on a page"),
        ("program", "A program"),
        ("websocket", "A WebSocket"),
        ("preflight", "A preflight"),
    ];
    let named = keys
        .iter()
        .map(|key| (key.access_key_id.as_str(), format!("{} ({})", key.name, keys::label(key.kind))));
    let settings = &access.settings;
    let content = html! {
        form.fields action={ (access.path) "#check" } {
            (input("as", "Person", "", "not signed in"))
            (input("from", "IP address", &ctx.peer.ip().to_canonical().to_string(), ""))
            @if access.is_network() {
                (input("port", "Port", "22/tcp", ""))
                input type="hidden" name="vpn" value="true";
            } @else {
                .inline { (input("path", "Path", "/", "")) (input("method", "Method", "GET", "")) }
                details open[DETAILS.iter().any(|name| ctx.filter(name).is_some())] {
                    summary { "More details" }
                    .fields {
                        fieldset {
                            legend { "The visitor has" }
                            @if settings.pin { (check("pin", "true", "the PIN")) }
                            @if settings.password { (check("password", "true", "the password")) }
                            @if !settings.basic.is_empty() { (check("basic", "true", "Basic credentials")) }
                            (check("device", "known", "a known device"))
                            (check("vpn", "true", "a VPN profile, instead of a session"))
                        }
                        @if !keys.is_empty() { (select("key", "Link or token", [("", "None".to_owned())].into_iter().chain(named).collect())) }
                        @if !settings.guests.is_empty() { (input("guest", "Guest who has entered a code", "", "joe@example.org")) }
                        (select("client", "Client", clients.map(|(value, text)| (value, text.to_owned())).into()))
                        (input("port", "Port, instead of a request", "", "22/tcp"))
                        (input("origin", "Origin", "", "https://app.example.com"))
                        (input("at", "Time", "", "2026-12-24 18:00"))
                        p.small.soft { "In the zone " (local_time::zone()) ". A past time uses the settings of that time." }
                    }
                }
            }
            button.primary { "Check" }
        }
        #live-explained role="status" {
            @match &found {
                Some(Ok(explanation)) => (result(explanation)),
                Some(Err(failure)) => p.note.bad { (with_code(&text::failure(failure))) },
                None => {},
            }
        }
    };
    html! { #check { (section("Check access", "nothing is sent to the application", content)) } }
}
