//! Names of the cluster, the nearest node, autopilot, trusted proxies and the keyring.

use std::time::Duration;

use maud::{Markup, html};
use pangolin_core::{
    model::routing::ClientSource,
    values::typed::{host_name, network},
};
use pangolin_wire::{
    KeyStatus, KeyUse, KeyringStatus, Proxy,
    endpoints::{
        Endpoint, GetAutopilot, GetControlAliases, GetKeyring, GetNearestNode, GetProxies, GetSettings,
        PostAutopilot, PostControlAliases, PostNearestNode, PostProxy, PostProxyRemove,
    },
};
use serde_json::json;

use super::{action, tab};
use crate::dashboard::{
    components::{Tone, facts, section, state, table, time, with_code},
    content::{PageError, Shown},
    context::PageContext,
    form::{ChangeForm, CommandLine, Field, Prepared},
    text,
};

const PATH: &str = "/settings/cluster";
/// The units of a period, as in `pangolinctl`, with their milliseconds.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

pub(super) async fn show(ctx: PageContext) -> Shown {
    let (settings, autopilot) = (ctx.get(GetSettings).await?, ctx.get(GetAutopilot).await?);
    let (proxies, keyring) = (ctx.get(GetProxies).await?.proxies, ctx.get(GetKeyring).await?);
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
    let when_down = |seconds: Option<u32>| {
        html! { @if let Some(seconds) = seconds { "when down for " (text::duration(Duration::from_secs(seconds.into()))) } @else { "never" } }
    };
    let rules = [
        (
            "A learner can vote",
            html! { "when up to date for " (period(autopilot.stable_milliseconds.into())) },
        ),
        ("A learner replaces a voter", when_down(autopilot.exchange_after_seconds)),
        ("A node is removed", when_down(autopilot.remove_after_seconds)),
    ];
    let row = |proxy: &Proxy| {
        let network = proxy.network.to_string();
        let remove = action(
            &ctx,
            "Remove",
            &network,
            &text::address(&format!("{PATH}/remove-proxy"), &[("network", &network)]),
        );
        [code(network), html! { (source(proxy.source)) }, remove]
    };
    let empty = "None. Add the networks of a CDN or load balancer in front of the cluster, so that rules and logs use the addresses of visitors.";
    let proxies = table(
        "proxies",
        ["Network", "Address of the visitor", "Actions|actions"],
        proxies.iter().map(row),
        empty,
    );
    let content = html! {
        .half {
            (section("Cluster", "", facts("cluster", names)))
            (section("Autopilot", action(&ctx, "Change", "the autopilot", &format!("{PATH}/autopilot")), facts("autopilot", rules)))
        }
        (section("Trusted proxies", action(&ctx, "Trust a network", "of proxies", &format!("{PATH}/trust-proxy")), proxies))
        (section("Keyring", "encrypts the secrets of the cluster", keys(&keyring)))
    };
    Ok(tab(&ctx, "Cluster", &[], html! {}, content).await)
}

fn keys(keyring: &KeyringStatus) -> Markup {
    let row = |key: &KeyStatus| {
        let (tone, word) = match key.used {
            KeyUse::Next => (Tone::Waiting, "next"),
            KeyUse::Active => (Tone::Good, "active"),
            KeyUse::Former => (Tone::Off, "former"),
            KeyUse::Retired => (Tone::Off, "retired"),
        };
        [
            html! { "Key " (key.number) },
            state(tone, word, None),
            key.since.map(time).unwrap_or_default(),
            html! { (text::number(key.sealed)) },
        ]
    };
    let command = |words: &str| html! { code { "pangolinctl keyring " (words) } };
    let status = [
        ("State", with_code(&text::sentence(&keyring.standing))),
        ("Newest key missing on", html! { (keyring.missing.join(", ")) }),
        ("Authority of nodes", html! { (keyring.authority.as_deref().unwrap_or_default()) }),
        ("Replace the key", command("rotate")),
        ("Keep a copy", command("escrow --file FILE")),
    ];
    html! { .half { (facts("keyring", status)) (table("keys", ["Key", "Use", "Since", "Secrets|num"], keyring.keys.iter().map(row), "")) } }
}

pub(super) fn form<E: Endpoint<Query = ()>>(title: impl Into<String>, endpoint: &E) -> ChangeForm {
    ChangeForm::new(title, endpoint).below("Settings", "/settings").below("Cluster", PATH)
}

/// Returns milliseconds in the largest unit that loses nothing.
fn period(millis: u64) -> String {
    let unit = UNITS.into_iter().find(|(_, size)| millis >= *size && millis.is_multiple_of(*size));
    unit.map_or_else(|| "0s".to_owned(), |(unit, size)| format!("{}{unit}", millis / size))
}

/// Returns a period such as `90s` in units of `size` milliseconds.
fn parse_period(text: &str, size: u64) -> Result<u32, String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let parts = number.parse::<u64>().ok().zip(UNITS.into_iter().find(|(name, _)| *name == unit.trim()));
    let (number, (_, factor)) = parts.ok_or("Enter a number with a unit, such as 30s, 5m, 12h or 7d")?;
    u32::try_from(number.saturating_mul(factor) / size).map_err(|_| "Enter a shorter time".to_owned())
}

pub(super) async fn autopilot(ctx: PageContext) -> Prepared {
    let known = ctx.get(GetAutopilot).await?;
    let field = |name, label, value: Option<u32>, size: u64| {
        Field::text(name, label)
            .value(value.map(|value| period(u64::from(value) * size)))
            .parsed(move |text| parse_period(text, size))
    };
    let option = |command: CommandLine, option: &str, field: &str, size: u64| {
        let value =
            command.value(field).as_u64().map_or_else(|| "never".to_owned(), |value| period(value * size));
        command.with(option, value)
    };
    Ok(form("Change the autopilot", &PostAutopilot)
        .introduction(html! { p.soft { "The autopilot chooses the voters, and replaces those that fail." } })
        .fields([
            field("stableMilliseconds", "A learner can vote after", Some(known.stable_milliseconds), 1)
                .required()
                .hint("It must be reachable and up to date for this time, such as `3s`."),
            field("exchangeAfterSeconds", "A learner replaces a voter that is down after", known.exchange_after_seconds, 1000)
                .hint("Such as `1m`. Empty: never."),
            field("removeAfterSeconds", "A node that is down is removed after", known.remove_after_seconds, 1000)
                .hint("Such as `7d`. Empty: never."),
        ])
        .consequence("The times also apply to nodes that are down now.")
        .consequence("A node is removed only if the others tolerate another failure without it. To rejoin, it needs a new token.")
        .button("Save the autopilot")
        .notice("Autopilot saved")
        .command(move |command| {
            let command = option(command.run("autopilot set"), "--stable", "stableMilliseconds", 1);
            let command = option(command, "--exchange-after", "exchangeAfterSeconds", 1000);
            option(command, "--remove-after", "removeAfterSeconds", 1000)
        }))
}

pub(super) async fn nearest(ctx: PageContext) -> Prepared {
    let field = Field::check("enabled", "Send visitors to the nearest node")
        .value(ctx.get(GetNearestNode).await?.enabled)
        .hint(
            "This needs a delegated zone, a region for each node, and a location database in `dns.regions`.",
        );
    Ok(form("Choose the nodes for visitors", &PostNearestNode)
        .fields([field])
        .consequence("If this is on, DNS answers with the nodes of the nearest region. If they fail, it uses the next one.")
        .consequence("Resources with the answer policy `home` or `all` are not affected.")
        .button("Save the setting")
        .notice("Setting saved")
        .command(|command| command.run("dns nearest").flag("on", "enabled", true).flag("off", "enabled", false)))
}

pub(super) fn add_alias() -> ChangeForm {
    let name = Field::text("add", "Host name")
        .required()
        .parsed(|text| {
            host_name(text).map(|name| vec![name]).map_err(|error| text::sentence(&error.to_string()))
        })
        .hint("It must be in a domain of the cluster.");
    form("Add an alias of the control host", &PostControlAliases)
        .fields([name])
        .consequence(
            "Connectors and API keys can use this name. Browsers are redirected to the control host.",
        )
        .button("Add the alias")
        .notice("Alias added")
        .command(|command| command.run("control-alias add").argument("add"))
}

pub(super) async fn remove_alias(ctx: PageContext) -> Prepared {
    let (aliases, name) = (ctx.get(GetControlAliases).await?.aliases, ctx.query.get("name"));
    let alias = aliases.iter().find(|alias| alias.as_str() == name).ok_or(PageError::NotFound)?;
    Ok(form(format!("Remove the alias {alias}"), &PostControlAliases)
        .fixed(json!({ "remove": [alias] }))
        .warning("Connectors that use this name can no longer connect.")
        .dangerous()
        .notice("Alias removed")
        .command(|command| command.run("control-alias remove").argument("remove")))
}

fn source(source: ClientSource) -> &'static str {
    match source {
        ClientSource::XForwardedFor => "in the header X-Forwarded-For",
        ClientSource::ProxyProtocol => "with the PROXY protocol",
    }
}

pub(super) fn trust_proxy() -> ChangeForm {
    let sources = [ClientSource::XForwardedFor, ClientSource::ProxyProtocol].map(|one| (one, source(one)));
    form("Trust a network of proxies", &PostProxy)
        .fields([
            Field::text("network", "Network")
                .required()
                .placeholder("203.0.113.0/24")
                .parsed(|text| network(text).map_err(|error| text::sentence(&error.to_string())))
                .hint("A network, or a single address."),
            Field::radios("source", "The proxies send the address of the visitor", sources).required(),
        ])
        .warning("Anyone in this network can claim any address. Access rules, rate limits and logs then use that address.")
        .consequence("With the PROXY protocol, connections from this network fail unless they start with its header.")
        .button("Trust the network")
        .notice("Network trusted")
        .command(|command| command.run("proxy trust").argument("network").option("--source", "source"))
}

pub(super) async fn remove_proxy(ctx: PageContext) -> Prepared {
    let (proxies, network) = (ctx.get(GetProxies).await?.proxies, ctx.query.get("network"));
    let proxy =
        proxies.iter().find(|proxy| proxy.network.to_string() == network).ok_or(PageError::NotFound)?;
    let effect = match proxy.source {
        ClientSource::XForwardedFor => {
            "Access rules, rate limits and logs then use the address of the proxy for all its visitors."
        }
        ClientSource::ProxyProtocol => {
            "Connections from these proxies fail while they still use the PROXY protocol."
        }
    };
    Ok(form(format!("Stop trusting {network}"), &PostProxyRemove)
        .fixed(json!({ "network": network }))
        .warning(effect)
        .dangerous()
        .notice("Network removed")
        .command(|command| command.run("proxy remove").argument("network")))
}

#[test]
fn periods_can_be_read_from_their_text() {
    for (millis, text) in [(0, "0s"), (1500, "1500ms"), (90_000, "90s"), (60_000, "1m"), (604_800_000, "7d")]
    {
        assert_eq!((period(millis.into()).as_str(), parse_period(text, 1)), (text, Ok(millis)));
    }
    assert_eq!(parse_period("2 h", 1000), Ok(7200));
    for text in ["7", "d", "1.5h", "-1s", "7w", "99999999d"] {
        assert!(parse_period(text, 1000).is_err(), "{text}");
    }
}
