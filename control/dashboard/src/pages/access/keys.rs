//! Share links and access tokens.

use maud::{Html, html};
use pangolin_core::{
    model::access::AccessKeyKind,
    values::{listed, sort},
};
use pangolin_wire::{
    AccessKey, CreatedAccessKey,
    endpoints::{DeleteAccessKey, GetAccessKey, PutAccessKey},
};
use serde_json::json;

use super::Access;
use crate::{
    components::{section, table, time, with_code},
    content::PageError,
    context::PageContext,
    form::{ChangeForm, CommandLine, Field, Prepared},
    local_time,
    pages::people::{
        expiry,
        lifetime::{self, DAY},
        show_once,
    },
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/resources/{org}/{name}/access/links/new", create_link);
    routes.form("/resources/{org}/{name}/access/tokens/new", create_token);
    routes.form("/resources/{org}/{name}/access/keys/{id}/revoke", revoke);
}

pub(super) fn label(kind: AccessKeyKind) -> &'static str {
    match kind {
        AccessKeyKind::Link => "share link",
        AccessKeyKind::Token => "access token",
        AccessKeyKind::Address => "token in an address",
    }
}

/// The section with the links and tokens, the newest first.
pub(super) fn show(access: &Access, keys: &[AccessKey]) -> Html {
    let mut keys: Vec<_> = keys.iter().collect();
    sort::by_key(&mut keys, |key| std::cmp::Reverse(key.created_at));
    let rows = keys.into_iter().map(|key| {
        [
            html! { (key.name) br; span.small.code { (key.access_key_id) } },
            html! { (label(key.kind)) @if let Some(uses) = key.uses_left { ", " (text::count(uses, "use", "uses")) " left" } },
            time(key.created_at),
            expiry(key.expires_at),
            access.action(&format!("keys/{}/revoke", text::segment(&key.access_key_id)), "Revoke", &key.name),
        ]
    });
    let links = html! { span.links #live-new-keys {
        @if !access.is_public() { (access.action("links/new", "Create a link", "")) (access.action("tokens/new", "Create a token", "")) }
    } };
    let empty = match access.is_public() {
        true => "A public application needs none.",
        false => {
            "None. A link gives a person access without an account, and a token does the same for a program."
        }
    };
    let columns = ["Name", "Kind", "Created|whole", "Expires|whole", "Actions|actions"];
    section("Share links and access tokens", links, table("keys", columns, rows, empty))
}

/// Names the links and tokens that have not expired, for the summary at the top of the page.
pub(super) fn summary(keys: &[AccessKey]) -> Html {
    let names = listed(keys.iter().map(|key| format!("{} ({})", key.name, label(key.kind))));
    html! { @if let Some(names) = names { p.soft #valid-keys { "Valid links and tokens: " (names) "." } } }
}

/// Says when a new link or token expires.
fn validity(key: &AccessKey) -> Html {
    html! { p {
        @if let Some(at) = key.expires_at {
            "It is valid until " b { time datetime=(at) { (local_time::format(at.0, "%A, %-d %B %Y, %R")) } } " (" (local_time::zone()) ")."
        } @else { "It is valid until you revoke it." }
    } }
}

/// Returns a form that creates a link or token. `options` adds to the command with these words.
fn create(
    access: &Access,
    noun: &'static str,
    words: &'static str,
    options: fn(CommandLine) -> CommandLine,
) -> ChangeForm {
    let org = access.resource.org_id.clone();
    let name = access.resource.nice_id.clone();
    let path = access.path.clone();
    access
        .form(format!("Create a {noun} for {}", access.host()), &PutAccessKey(access.resource.resource_id))
        .warning(format!("Anyone who has the {noun} can open {} without signing in.", access.host()))
        .button(format!("Create the {noun}"))
        .action(move |form| {
            let path = path.clone();
            async move {
                let CreatedAccessKey { access_key, key, url } = form.send().await?;
                let advice = match (access_key.kind, &url) {
                    (AccessKeyKind::Link, Some(_)) => "Send this link to the people who should have access.",
                    (AccessKeyKind::Link, None) => "This application has many host names. Append this to `https://HOST/.pangolin/link/`.",
                    (AccessKeyKind::Address, Some(_)) => "Use this instead of the address of the application.",
                    _ => "Programs send it as a bearer token, as the password of Basic credentials, or in the header `Pangolin-Access-Token`.",
                };
                let heading = format!("Your new {}", label(access_key.kind));
                let advice = html! { p { (with_code(advice)) } (validity(&access_key)) };
                Ok(show_once(&heading, "Access", &path, &url.or(key).unwrap_or_default(), advice))
            }
        })
        .command(move |command| {
            let command = command.run(words).word(&name).with("--org", &org).option("--name", "name");
            options(lifetime::option(command, "--for", "lifetimeSeconds"))
        })
}

async fn create_link(ctx: PageContext) -> Prepared {
    let access = Access::find(&ctx).await?;
    Ok(create(&access, "link", "access link create", |command| command.option("--uses", "uses"))
        .fixed(json!({ "kind": AccessKeyKind::Link }))
        .fields([
            Field::text("name", "Name").hint("Who the link is for."),
            lifetime::typed("lifetimeSeconds", "Valid for", 7 * DAY),
            Field::number("uses", "Number of browsers")
                .hint("How many can open the link. Empty: any number."),
        ]))
}

async fn create_token(ctx: PageContext) -> Prepared {
    let access = Access::find(&ctx).await?;
    let kinds = [
        (AccessKeyKind::Token, "In a header or as a password"),
        (AccessKeyKind::Address, "In the address, for players and TVs"),
    ];
    Ok(create(&access, "token", "access token create", |command| {
        command.flag("--in-address", "kind", "address")
    })
    .fields([
        Field::text("name", "Name").hint("The program that uses it."),
        lifetime::typed("lifetimeSeconds", "Valid for", 365 * DAY),
        Field::radios("kind", "How the program sends it", kinds).value(AccessKeyKind::Token).required(),
    ]))
}

async fn revoke(ctx: PageContext) -> Prepared {
    let access = Access::find(&ctx).await?;
    let key = ctx.get(GetAccessKey(ctx.parameter("id")?)).await?;
    if key.resource_id != access.resource.resource_id {
        return Err(PageError::NotFound);
    }
    let kind = label(key.kind);
    let org = access.resource.org_id.clone();
    Ok(access
        .form(format!("Revoke \"{}\"", key.name), &DeleteAccessKey(key.access_key_id.clone()))
        .dangerous()
        .consequence(format!(
            "Within a second, this {kind} no longer opens {}. Its open connections end.",
            access.host()
        ))
        .warning("It can't be restored.")
        .button(format!("Revoke the {kind}"))
        .notice(format!("\"{}\" revoked", key.name))
        .command(move |command| {
            command.run("access key delete").word(&key.access_key_id).with("--org", &org)
        }))
}
