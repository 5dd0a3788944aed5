//! People, the other tabs of their page (roles, API keys, devices and sign-in), and the VPN.

mod change;
mod credentials;
mod devices;
mod grid;
mod identity;
mod invite;
mod keys;
pub(super) mod lifetime;
mod list;
mod mail;
mod members;
mod person;
mod providers;
mod roles;
mod sign_out;
mod vpn;

use maud::{Html, ToHtml, html};
use pangolin_core::HostName;
use pangolin_web::templates::pictures::qr_code;
use pangolin_wire::{
    Moment, NameList, UserSummary,
    endpoints::{GetUserSummaries, UserSummariesQuery},
};
use serde_json::Value;

use crate::{
    components::{self, action_link, copy, crumbs, title},
    content::Content,
    context::PageContext,
    form::{Done, Field},
    navigation,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    list::routes(routes);
    grid::routes(routes);
    members::routes(routes);
    invite::routes(routes);
    person::routes(routes);
    change::routes(routes);
    credentials::routes(routes);
    roles::routes(routes);
    keys::routes(routes);
    devices::routes(routes);
    vpn::routes(routes);
    identity::routes(routes);
    sign_out::routes(routes);
    providers::routes(routes);
    mail::routes(routes);
}

/// The title of one of the tabs, and the links to the others.
fn heading(ctx: &PageContext, name: &str, summary: impl ToHtml, buttons: impl ToHtml) -> Html {
    html! { (title(name, summary, buttons)) (navigation::PEOPLE.show(ctx)) }
}

/// A link to a form in a row or beside a heading, if the user can make the change. Screen readers also get the object.
pub(super) fn action(is_allowed: bool, address: &str, verb: &str, object: &str) -> Html {
    html! { @if is_allowed { (action_link(address, verb, object)) } }
}

/// Returns the addresses of the people that the user can see, each with a text for a menu. If there are too many, users type them.
pub(super) async fn choices(ctx: &PageContext) -> Vec<(String, String)> {
    const CHOICES_MAX: u64 = 500;
    let query = UserSummariesQuery { limit: Some(CHOICES_MAX), ..UserSummariesQuery::default() };
    let list = ctx.get_with(GetUserSummaries, query).await.ok().filter(|list| list.pagination.next.is_none());
    let choice = |user: UserSummary| {
        let text =
            if user.name == user.email { user.name } else { format!("{} ({})", user.name, user.email) };
        (user.email, text)
    };
    list.into_iter().flat_map(|list| list.users).map(choice).collect()
}

/// Returns the field `email` for a person who has an account.
async fn person_field(ctx: &PageContext) -> Field {
    let known = choices(ctx).await.into_iter().map(|(email, _)| email);
    Field::text("email", "Email address of the person").suggestions(known).required()
}

/// The page after a change that has created a secret.
pub(super) fn show_once(
    heading: &str,
    back_name: &str,
    back: &str,
    secret: &str,
    advice: impl ToHtml,
) -> Done {
    let main = html! {
        (crumbs(&[(back_name, back)]))
        h1 { (heading) }
        .stack.once {
            p { "Copy this now. It is shown only once." }
            (copy(secret))
            (advice)
            @if secret.starts_with("https://") { (qr_code(secret)) }
            p { a.button href=(back) { "Done" } }
        }
    };
    Done::Show(Content::new(heading, main))
}

/// A time of expiry.
pub(super) fn expiry(at: Option<Moment>) -> Html {
    let now = pangolin_host::clock::now();
    html! {
        @match at {
            Some(at) if at.0 > now => time datetime=(at) title=(at) { "in " (text::duration(at.0.since(now))) },
            Some(_) => (components::state(components::Tone::Off, "expired", None)),
            None => "never",
        }
    }
}

/// Links to the first names of a list. `address` returns the page of a name.
fn linked_names(list: &NameList, address: impl Fn(&str) -> String, empty: &str) -> Html {
    html! {
        @if list.names.is_empty() { p.soft { (empty) } } @else {
            ul.names {
                @for name in &list.names { li { a href=(address(name)) { (name) } } }
                @if list.more > 0 { li.soft { "and " (text::number(list.more)) " more" } }
            }
        }
    }
}

/// Links to the first of `count` resources.
fn linked_hosts(hosts: &[HostName], count: usize, empty: &str) -> Html {
    let NameList { names, .. } = hosts.iter().collect();
    let list = NameList { more: count.saturating_sub(names.len()), names };
    linked_names(&list, resource_search, empty)
}

fn resource_search(host: &str) -> String {
    text::address("/resources", &[("q", host)])
}

/// Returns the fields of a request that differ from those of the object. Some settings have effects when they are only repeated.
pub(super) fn differences(request: &Value, object: &Value) -> serde_json::Map<String, Value> {
    let fields = request.as_object().into_iter().flatten();
    let changed = fields.filter(|(name, value)| object[name] != **value);
    changed.map(|(name, value)| (name.clone(), value.clone())).collect()
}

#[test]
fn only_differences_are_sent() {
    use serde_json::json;
    let object = json!({ "name": "Ada", "viewer": true, "orgId": "lab" });
    for (request, expected) in [
        (json!({ "name": "Ada", "viewer": true }), json!({})),
        (json!({ "name": "Ada", "viewer": false, "secret": "s" }), json!({ "viewer": false, "secret": "s" })),
        (json!({ "orgId": null }), json!({ "orgId": null })),
    ] {
        assert_eq!(Value::Object(differences(&request, &object)), expected);
    }
}
