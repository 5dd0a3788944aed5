//! Names of the cluster, the nearest node, autopilot, trusted proxies and the keyring.

use maud::{Html, html};
use pangolin_core::model::Key;
use pangolin_wire::{
    KeyringStatus, Proxy,
    endpoints::{
        Endpoint, GetAutopilot, GetControlAliases, GetKeyring, GetNearestNode, GetOidcKeys, GetSettings,
    },
};

use super::{action, tab};
use crate::{
    components::{facts, section, with_code},
    content::Shown,
    context::PageContext,
    form::{ChangeForm, Prepared, Stored},
    operations,
    pages::all_settings,
    text,
};

const PATH: &str = "/settings/cluster";
pub(super) async fn show(ctx: PageContext) -> Shown {
    let settings = ctx.get(GetSettings).await?;
    let autopilot = ctx.get(GetAutopilot).await?;
    let keyring = ctx.get(GetKeyring).await?;
    let code = |text: String| html! { span.code { (text) } };
    let nearest = if ctx.get(GetNearestNode).await?.enabled { "on" } else { "off" };
    let aliases = ctx.get(GetControlAliases).await?.aliases;
    let aliases = html! {
        @for alias in aliases.iter().map(ToString::to_string) {
            span.code { (alias) } " "
            (action(&ctx, "Remove", &alias, &text::address(&format!("{PATH}/remove-alias"), &[("name", &alias)]))) " "
        }
        (action(&ctx, "Add", "an alias of the control host", &format!("{PATH}/add-alias")))
    };
    let names = [
        ("Zone", code(settings.zone.to_string())),
        ("Control host", super::control_host::names(&ctx).await?),
        ("Aliases", aliases),
        ("Tunnel network", code(settings.tunnel_network.to_string())),
        ("TTL of addresses", html! { (text::count(settings.ttl, "second", "seconds")) }),
        (
            "Nearest node",
            html! { (nearest) " " (action(&ctx, "Change", "whether visitors reach the nearest node", &format!("{PATH}/nearest"))) },
        ),
        ("Upgrade", with_code("Run `pangolinctl upgrade plan` on a node.")),
    ];
    let oidc_keys = ctx.get(GetOidcKeys).await?.keys;
    let rotations = html! { span.links #live-oidc-key-links { @if !oidc_keys.is_empty() {
        (action(&ctx, "Rotate", "the key for OpenID Connect", &format!("{PATH}/rotate-oidc-key")))
        (action(&ctx, "Rotate now", "after a leak of the key for OpenID Connect", &format!("{PATH}/rotate-oidc-key-now")))
    } } };
    let content = html! {
        .half {
            (section("Cluster", html! { @if ctx.can_change(None) { (all_settings::link(Key::Cluster)) } }, facts("cluster", names)))
            (section("Autopilot", action(&ctx, "Change", "the autopilot", &format!("{PATH}/autopilot")), operations::facts("autopilot", &autopilot)))
        }
        (operations::section::<Proxy>(&ctx).await?)
        (section("Keyring", "encrypts the secrets of the cluster", keys(&ctx, &keyring)))
        (section("Keys for OpenID Connect", rotations, operations::table(&ctx, &oidc_keys)))
    };
    Ok(tab(&ctx, "Cluster", &[], html! {}, content).await)
}

fn keys(ctx: &PageContext, keyring: &KeyringStatus) -> Html {
    let command = |words: &str| html! { code { "pangolinctl keyring " (words) } };
    let status = [
        ("State", with_code(&text::sentence(&keyring.standing))),
        ("Newest key missing on", html! { (keyring.missing.join(", ")) }),
        ("Authority of nodes", html! { (keyring.authority.as_deref().unwrap_or_default()) }),
        ("Replace the key", command("rotate")),
        ("Keep a copy", command("escrow --file FILE")),
    ];
    html! { .half { (facts("keyring", status)) (operations::table(ctx, &keyring.keys)) } }
}

pub(super) fn form<E: Endpoint<Query = ()>>(title: impl Into<String>, endpoint: &E) -> ChangeForm {
    ChangeForm::new(title, endpoint).below("Settings", "/settings").below("Cluster", PATH)
}

pub(super) async fn autopilot(ctx: PageContext) -> Prepared {
    let stored = Stored::read(&ctx, Key::Cluster).await?;
    Ok(form("Change the autopilot", &stored.endpoint)
        .introduction(html! { p.soft { "Voters are the nodes that confirm changes. The autopilot chooses them, and replaces those that fail." } })
        .settings(&stored, |setting| setting.group == "autopilot")
        .consequence("The times also apply to nodes that are down now.")
        .consequence("A node is removed only if the others tolerate another failure without it. To rejoin, it needs a new token.")
        .button("Save the autopilot")
        .notice("Autopilot saved"))
}

pub(super) async fn nearest(ctx: PageContext) -> Prepared {
    let stored = Stored::read(&ctx, Key::Cluster).await?;
    Ok(form("Choose the nodes for visitors", &stored.endpoint)
        .settings(&stored, |setting| setting.path == "nearestNode")
        .consequence("If this is on, DNS answers with the nodes of the nearest region. If they fail, it uses the next one.")
        .consequence("Applications with the answer policy `home` or `all` are not affected.")
        .button("Save the setting")
        .notice("Setting saved"))
}
