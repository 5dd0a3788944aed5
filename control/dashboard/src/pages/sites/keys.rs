//! Provisioning keys, with which connectors create their own sites.

use std::sync::Arc;

use maud::html;
use pangolin_wire::{CreatedProvisioningKey, Failure, ProvisioningKey, endpoints::GetProvisioningKeys};

use super::{instructions, subjects};
use crate::{
    components::{copy, crumbs, search, title},
    content::{Content, Shown},
    context::PageContext,
    form::{Done, Submission},
    operations,
    routes::Routes,
    text,
};

pub(super) const PATH: &str = "/sites/keys";

// Two segments below `/sites` are the organisation and the name of a site, so the paths of keys have one or four.
pub(super) fn routes(routes: &mut Routes) {
    routes.page(PATH, list);
    routes.form("/sites/new-key", |ctx| async move { Ok(operations::form(&ctx).await?.action(show_key)) });
}

async fn list(ctx: PageContext) -> Shown {
    let orgs = ctx.orgs().await?;
    let org = orgs
        .iter()
        .find(|org| org.org_id.as_str() == ctx.query.get("org"))
        .or(orgs.first())
        .map(|org| &org.org_id);
    let keys = match org {
        Some(org) => ctx.get(GetProvisioningKeys(org.clone())).await?.provisioning_keys,
        None => Vec::new(),
    };
    let add = html! { @if org.is_some_and(|org| ctx.can_change(Some(org))) { (operations::buttons::<ProvisioningKey>(&ctx)) } };
    let choice = html! {
        @if orgs.len() > 1 {
            select name="org" aria-label="Organisation" {
                @for known in &orgs { option value=(known.org_id) selected[Some(&known.org_id) == org] { (known.name) } }
            }
        }
    };
    let main = html! {
        (title("Provisioning keys", "With a key in an image or an installer, connectors create their own sites.", add))
        (subjects(&ctx))
        .filters { (search(&ctx, "Name or ID", &[], choice)) }
        (operations::searched_table(&ctx, &keys))
    };
    Ok(Content::new("Provisioning keys", main))
}

async fn show_key(submission: Arc<Submission>) -> Result<Done, Failure> {
    let created: CreatedProvisioningKey = submission.send().await?;
    let list = text::address(PATH, &[("org", created.provisioning_key.org_id.as_str())]);
    let title = format!("Provisioning key {}", created.provisioning_key.name);
    let main = html! {
        .narrow-page {
            (crumbs(&[("Sites", "/sites"), ("Provisioning keys", list.as_str())]))
            h1 { (title) }
            @if let Some(key) = &created.key {
                p.soft { "Save this key now. It is shown only once." }
                (copy(key))
                .platforms { (instructions::with_provisioning_key(&created, key)) }
            } @else {
                p.note.warn { "This form was sent before, and its key can't be shown again. \
                    If you don't have the key, remove it and create another one." }
            }
            p.section.thin { a.button.primary href=(list) { "Done" } }
        }
    };
    Ok(Done::Show(Content::new(title, main)))
}
