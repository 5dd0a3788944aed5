//! Forms that change a node.

use maud::html;
use pangolin_core::model::{Key, record::AdminState};
use pangolin_wire::{
    Node, RaftPart, Setting,
    endpoints::{DeleteNode, Endpoint, PostLeaderTransfer, PostNode, PostNodePromote},
};
use serde_json::json;

use super::{cells, consequences, find, parent_records, path};
use crate::{
    components::{copy, crumbs},
    content::Content,
    context::PageContext,
    form::{ChangeForm, Done, Prepared, Stored},
    text,
};

/// Returns a form below the page of a node.
pub(super) fn form<E: Endpoint<Query = ()>>(title: String, node: &Node, endpoint: &E) -> ChangeForm {
    ChangeForm::new(title, endpoint).below("Nodes", "/nodes").below(node.name.as_str(), path(node))
}

pub(super) async fn drain(ctx: PageContext) -> Prepared {
    let (one, all) = find(&ctx).await?;
    let name = one.node.name.clone();
    let form = form(format!("Drain {name}"), &one.node, &PostNode(one.node.node_id));
    let form = consequences::add(
        form,
        [consequences::of_traffic(&one, &all)].into_iter().chain(consequences::of_leadership(&one, &all)),
    )
    .consequence(format!(
        "{name} keeps running: it answers DNS queries, keeps its vote, and serves requests that still arrive."
    ));
    Ok(consequences::add(form, consequences::forecast(&ctx, &one, "node", "If you then stop it,").await)
        .introduction(
            html! { p.soft { "Drain a node before maintenance. You can return it to service at any time." } },
        )
        .fixed(json!({ "admin": AdminState::Drained }))
        .notice(format!("{name} is draining"))
        .command(move |command| command.run("node drain").word(&name)))
}

pub(super) async fn undrain(ctx: PageContext) -> Prepared {
    let (one, _) = find(&ctx).await?;
    let name = one.node.name.clone();
    let mut form = form(format!("Return {name} to service"), &one.node, &PostNode(one.node.node_id));
    if one.node.admin == AdminState::Leaving {
        form = form.consequence(format!("The removal of {name} is cancelled."));
    }
    Ok(form
        .consequence(format!("While {name} is up, it can get visitors, sites and the leadership again."))
        .fixed(json!({ "admin": AdminState::Active }))
        .notice(format!("{name} is in service"))
        .command(move |command| command.run("node undrain").word(&name)))
}

pub(super) async fn lead(ctx: PageContext) -> Prepared {
    let (one, all) = find(&ctx).await?;
    let name = one.node.name.clone();
    let transfer = match all.nodes.iter().find(|other| other.raft == RaftPart::Leader) {
        Some(leader) if leader.node.name == name => format!("{name} already is the leader."),
        Some(leader) => format!("{} transfers the leadership to {name}.", leader.node.name),
        None => "The cluster has no leader that could transfer the leadership.".to_owned(),
    };
    Ok(form(format!("Make {name} the leader"), &one.node, &PostLeaderTransfer)
        .fixed(json!({ "to": one.node.node_id }))
        .consequence(transfer)
        .consequence("Changes wait for a moment. Visitors notice nothing.")
        .notice(format!("{name} is the leader"))
        .command(move |command| command.run("leader transfer").with("--to", &name)))
}

pub(super) async fn promote(ctx: PageContext) -> Prepared {
    let (one, all) = find(&ctx).await?;
    let name = one.node.name.clone();
    let voters = all.quorum.voters + usize::from(!cells::votes(&one));
    let mut form = form(format!("Make {name} a voter"), &one.node, &PostNodePromote(one.node.node_id))
        .consequence(format!(
            "The cluster then has {}, and changes need {} of them.",
            text::count(voters, "voter", "voters"),
            voters / 2 + 1
        ));
    if voters.is_multiple_of(2) {
        form = form.warning(format!(
            "{voters} voters tolerate no more failures than {}. The cluster normally keeps their number odd.",
            voters - 1
        ));
    }
    Ok(form
        .notice(format!("{name} is a voter"))
        .command(move |command| command.run("node promote").word(&name)))
}

pub(super) async fn capacity(ctx: PageContext) -> Prepared {
    let (one, _) = find(&ctx).await?;
    let node = &one.node;
    let name = one.node.name.clone();
    let stored = Stored::read(&ctx, Key::Node(node.node_id)).await?;
    Ok(form(format!("Capacity of {name}"), node, &stored.endpoint)
        .settings(&stored, Setting::is_main)
        .consequence(format!(
            "{name} is the home node of {} now. The cluster uses these values when it chooses home nodes.",
            text::count(one.home_site_count, "site", "sites")
        ))
        .button("Save the capacity")
        .notice("Capacity saved"))
}

pub(super) async fn remove(ctx: PageContext) -> Prepared {
    let (one, all) = find(&ctx).await?;
    let name = one.node.name.clone();
    let records = parent_records(&ctx, &one.node).await?;
    let mut form = form(format!("Remove {name}"), &one.node, &DeleteNode(one.node.node_id));
    form = consequences::add(
        form,
        [consequences::of_traffic(&one, &all), consequences::of_removal(all.nodes.len())],
    );
    form = consequences::add(form, consequences::forecast(&ctx, &one, "removal", "Afterwards,").await)
        .warning(format!(
            "{name} stops, and keeps its data and backups on its disk. To rejoin, it needs a new token."
        ));
    if one.node.node_id == all.node_id {
        form = form.warning(format!(
            "{name} serves this page. If the next page doesn't load, open the dashboard again."
        ));
    }
    if let Some(records) = &records {
        form = form.consequence(
            html! { "You must then remove these records at your DNS provider:" (copy(records)) },
        );
    }
    let removed = format!("{name} was removed");
    let result = records.map(|records| {
        html! {
            (crumbs(&[("Nodes", "/nodes")]))
            h1 { (removed) }
            .section.thin.stack {
                p { "Remove these records at your DNS provider:" }
                (copy(&records))
                p { a.button.primary href="/nodes" { "Continue" } }
            }
        }
    });
    Ok(
        form.dangerous()
            .confirmed_by(name.as_str())
            .notice(&removed)
            .action(move |submission| {
                let next = result.clone().map(|main| Done::Show(Content::new(&removed, main)));
                async move {
                    submission.send::<()>().await.map(|()| next.unwrap_or(Done::Go("/nodes".to_owned())))
                }
            })
            .command(move |command| command.run("node remove").word(&name)),
    )
}
