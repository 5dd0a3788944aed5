//! Secondary name servers, and the keys with which they transfer zones.

use std::net::SocketAddr;

use maud::{Html, html};
use pangolin_wire::{
    DomainStatus, NewTransferKey,
    endpoints::{GetTransferKeys, PostSecondary, TransferKeyName},
};
use serde_json::json;

use super::{find_zone, form_of, heading, path};
use crate::{
    components::{action_link, crumbs, record, search, section, table},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{Done, Field, Prepared},
    operations,
    routes::Routes,
    text,
};

const KEYS: &str = "/dns/transfer-keys";

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/dns/{zone}/secondaries/new", add_secondary);
    routes.form("/dns/{zone}/secondaries/{address}/remove", remove_secondary);
    routes.page(KEYS, keys);
    routes.form("/dns/transfer-keys/new", create_key);
}

pub(super) fn secondaries(ctx: &PageContext, zone: &DomainStatus) -> Html {
    let path = format!("{}/secondaries", path(&zone.name));
    let can_change = ctx.can_change(None);
    let rows = zone.secondaries.iter().map(|server| {
        let remove = format!("{path}/{}/remove", text::segment(server.address));
        let remove = html! { @if can_change { (action_link(&remove, "Remove", server.address)) } };
        [html! { (server.address) }, html! { (server.key) }, remove]
    });
    let is_signed = zone.delegation_signer.is_some();
    let add = html! { @if can_change && !is_signed { a href={ (path) "/new" } { "Add a secondary" } } };
    let empty = if is_signed {
        "A signed zone can't have secondaries."
    } else {
        "Only the nodes answer for this zone."
    };
    section(
        "Secondary name servers",
        add,
        table("secondaries", ["Address", "Transfer key", "Actions|actions"], rows, empty),
    )
}

async fn add_secondary(ctx: PageContext) -> Prepared {
    let form = operations::form(&ctx).await?;
    let keys = ctx.get(GetTransferKeys).await?.keys;
    let menu = Field::select("key", "Transfer key", keys.iter().map(|key| (key, key.as_str()))).required();
    Ok(form.with_field(menu).introduction(html! {
        @if keys.is_empty() { p.note { "A secondary needs a transfer key. " a href={ (KEYS) "/new" } { "Create a key" } " first." } }
    }))
}

async fn remove_secondary(ctx: PageContext) -> Prepared {
    let zone = find_zone(&ctx).await?;
    let address: SocketAddr = ctx.parameter("address")?;
    if zone.secondaries.iter().all(|server| server.address != address) {
        return Err(PageError::NotFound);
    }
    let zone = zone.name;
    Ok(form_of(&zone, format!("Remove the secondary {address}"), &PostSecondary(zone.clone()))
        .fixed(json!({ "address": address }))
        .dangerous()
        .consequence(format!("The server can no longer transfer {zone}."))
        .warning("It continues to answer with old records. Remove its NS records first, here and in the parent zone.")
        .notice("Secondary removed")
        .command(move |command| command.run("dns secondary remove").word(&zone).word(address)))
}

async fn keys(ctx: PageContext) -> Shown {
    let keys = Vec::from_iter(ctx.get_all(GetTransferKeys).await?.keys.into_iter().map(TransferKeyName));
    let main = html! {
        (heading(&ctx, &operations::buttons::<TransferKeyName>(&ctx)))
        .filters {
            p.soft { "Secondary name servers use these keys to transfer zones (TSIG)." }
            (search(&ctx, "Name", &[], ""))
        }
        (operations::searched_table(&ctx, &keys))
    };
    Ok(Content::new("Transfer keys", main))
}

async fn create_key(ctx: PageContext) -> Prepared {
    Ok(operations::form(&ctx)
        .await?
        .action(|sent| async move { Ok(Done::Show(new_key(&sent.send().await?))) }))
}

fn new_key(key: &NewTransferKey) -> Content {
    let main = html! {
        (crumbs(&[("DNS", "/dns"), ("Transfer keys", KEYS)]))
        h1 { "Key created" }
        .section.thin.stack {
            p { "Enter these values at the secondary now. The secret is shown only once." }
            (record(&[("Name", key.name.as_str()), ("Algorithm", &key.algorithm), ("Secret", &key.secret)]))
            p { "Then add the secondary on the page of its zone." }
            p { a.button.primary href="/dns" { "Choose a zone" } }
        }
    };
    Content::new("Key created", main)
}
