//! API keys.

use maud::html;
use pangolin_core::{model::record::KeyScope, values::sort};
use pangolin_wire::{
    ApiKey, CreatedApiKey,
    endpoints::{GetApiKeys, PutApiKey},
};

use super::{
    heading,
    lifetime::{self, DAY},
    roles::changeable_orgs,
    show_once,
};
use crate::{
    api::invalid,
    components::{copy, primary_link, search},
    content::{Content, Shown},
    context::PageContext,
    form::{ChangeForm, Field, Prepared},
    operations,
    pages::sites::trust,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/keys", list);
    routes.form("/keys/new", create);
}

async fn list(ctx: PageContext) -> Shown {
    let mut all = ctx.get_all(GetApiKeys).await?.api_keys;
    sort::by_key(&mut all, |key| std::cmp::Reverse(key.created_at));
    let button = html! { @if ctx.can_change_anything() { (primary_link("/keys/new", "Create an API key")) } };
    let main = html! {
        (heading(&ctx, "API keys", "Programs use keys to call the API. A key has at most the rights of its owner.", button))
        .filters { (search(&ctx, "Name, ID, scope or owner", &[], "")) }
        (operations::searched_table(&ctx, &all))
    };
    Ok(Content::new("API keys", main))
}

async fn create(ctx: PageContext) -> Prepared {
    let orgs = changeable_orgs(&ctx).await?.into_iter().map(KeyScope::Org);
    let scopes = orgs.chain(ctx.sees_cluster().then_some(KeyScope::Cluster));
    let scopes = scopes
        .filter(|scope| *scope != KeyScope::Cluster || ctx.can_change(None) || !ctx.can_change_anything());
    Ok(ChangeForm::new("Create an API key", &PutApiKey)
        .below("API keys", "/keys")
        .fields([
            Field::text("name", "Name").hint("What the key is for.").placeholder("backup-check").required(),
            Field::select("scope", "Scope", scopes.map(|scope| (scope.clone(), ApiKey::scope_text(&scope))))
                .required(),
            Field::radios(
                "readOnly",
                "Rights",
                [(true, "Read only"), (false, "Read and change everything in the scope")],
            )
            .value(true)
            .required(),
            lifetime::typed("lifetimeSeconds", "Valid for", 365 * DAY),
        ])
        .consequence("The key belongs to you. It ends if your account is suspended or removed.")
        .consequence("It needs no second factor. Shortly before it expires, a problem reminds you to replace it.")
        .button("Create the key")
        .action(|form| async move {
            let CreatedApiKey { api_key, key, internal_certificate } = form.send().await?;
            let key = key.ok_or_else(|| {
                invalid("name", "this key was already created, and can't be shown again. If you have not copied it, revoke it")
            })?;
            let endpoint = format!("https://{}{}", form.ctx.dashboard.control_host(), form.ctx.port);
            let (_, option, note) = trust(internal_certificate);
            let advice = html! {
                p { "Save it in a file that only you can read, such as " code { "api.key" } ". To try it:" }
                (copy(&format!("pangolinctl whoami --endpoint {endpoint} --key-file api.key{option}")))
                (note)
            };
            Ok(show_once(&format!("API key {} created", api_key.name), "API keys", "/keys", &key, advice))
        })
        .command(move |command| {
            let command = command.run("key create").argument("name").flag("--cluster", "scope", "cluster");
            let command = command.option("--org", "scope.org").flag("--read-only", "readOnly", true);
            let command = lifetime::option(command, "--expires", "lifetimeSeconds");
            ctx.caller
                .email
                .iter()
                .filter(|_| ctx.sees_cluster())
                .fold(command, |command, email| command.with("--user", email))
        }))
}
