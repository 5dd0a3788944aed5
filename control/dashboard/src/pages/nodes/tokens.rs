//! Join tokens: their list, and the forms that create them.

use std::sync::Arc;

use maud::{Html, html};
use pangolin_core::model::record::NodeRole;
use pangolin_wire::{
    Code, CreatedToken, Failure, NodeConditionList, TOKEN_LIFETIME_DEFAULT, TOKEN_LIFETIME_MAX, Token,
    endpoints::{GetNodeConditions, PutNodeReplacement, PutToken},
};

use super::{cells, consequences::wanted_voters, find, join, operations, parent_records};
use crate::{
    api::failure,
    components::{Tone, action_link, state, table, time},
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared, Submission},
};

/// Most tokens in the list that can't be used any more.
const PAST_MAX: usize = 5;

pub(super) fn is_open(token: &Token) -> bool {
    token.used_by.is_none() && token.expires_at.0 > pangolin_host::clock::now()
}

/// Lists all tokens that a host can still use, and the newest others.
pub(super) fn list(ctx: &PageContext, tokens: &[Token], all: &NodeConditionList) -> Html {
    let name =
        |id| cells::with_id(all, id).map_or_else(|| format!("node {id}"), |one| one.node.name.to_string());
    let row = |token: &Token| {
        let path = format!("/nodes/add/{}", token.token_id);
        [
            html! { a.code href=(path) { (token.token_id) } },
            match token.used_by {
                Some(node) => state(Tone::Off, &format!("used by {}", name(node)), None),
                None if is_open(token) => state(Tone::Waiting, "unused", None),
                None => state(Tone::Off, "expired", None),
            },
            html! {
                @if let Some(node) = token.replaces { "replacing " (name(node)) }
                @else if token.role == NodeRole::Witness { "a witness" } @else { "a data node" }
            },
            time(token.created_at),
            html! { @if is_open(token) { (time(token.expires_at)) } },
            html! {
                @if is_open(token) && ctx.can_change(None) {
                    (action_link(&format!("{path}/revoke"), "Revoke", format!("token {}", token.token_id)))
                }
            },
        ]
    };
    let (open, past): (Vec<_>, Vec<_>) = tokens.iter().partition(|token| is_open(token));
    let rows = open.into_iter().chain(past.into_iter().take(PAST_MAX)).map(row);
    let columns = ["Token", "State", "For", "Created", "Expires", "Actions|actions"];
    table("tokens", columns, rows, "There are no tokens. A host needs one to join the cluster.")
}

fn lifetime() -> Field {
    let choices = [(TOKEN_LIFETIME_DEFAULT, "1 hour"), (86_400, "1 day"), (TOKEN_LIFETIME_MAX, "7 days")];
    Field::select("lifetimeSeconds", "The token is valid for", choices)
        .value(TOKEN_LIFETIME_DEFAULT)
        .required()
}

pub(super) async fn create(ctx: PageContext) -> Prepared {
    let nodes = ctx.get(GetNodeConditions).await?.nodes.len() + 1;
    let voters = match nodes {
        2 => "With 2 nodes, only one votes. To tolerate the failure of any node, add a third one.".to_owned(),
        _ => format!(
            "With {nodes} nodes, {0} vote, and changes continue without {1} of them.",
            wanted_voters(nodes),
            wanted_voters(nodes) / 2
        ),
    };
    let roles = [
        (NodeRole::Data, "Data node: serves traffic, and can vote"),
        (NodeRole::Witness, "Witness: only votes, and needs only TCP port 7420"),
    ];
    Ok(ChangeForm::new("Add a node", &PutToken)
        .below("Nodes", "/nodes")
        .introduction(html! { p.soft { (join::REQUIREMENTS) } })
        .fields([Field::radios("role", "Role", roles).value(NodeRole::Data).required(), lifetime()])
        .consequence("You get a token with which one host can join, and the commands for that host.")
        .consequence(voters)
        .warning(
            "Anyone with the token can add a node. A data node gets the keys for all secrets of the cluster.",
        )
        .button("Create a join token")
        .notice("Token created")
        .action(|submission| send(submission, None))
        .command(|command| {
            command.run("token create").option("--role", "role").duration("--ttl", "lifetimeSeconds")
        }))
}

pub(super) async fn replace(ctx: PageContext) -> Prepared {
    let (one, _) = find(&ctx).await?;
    let name = one.node.name.clone();
    let records = parent_records(&ctx, &one.node).await?;
    Ok(operations::form(format!("Replace {name}"), &one.node, &PutNodeReplacement(one.node.node_id))
        .fields([lifetime()])
        .consequence("You get a token for the new host. It can have the same name and address.")
        .consequence(format!("Nothing changes until a host joins with the token. {name} can be up or down."))
        .warning(format!("When the new node votes, {name} leaves the cluster permanently."))
        .button("Create a join token")
        .notice("Token created")
        .action(move |submission| send(submission, records.clone()))
        .command(move |command| command.run("node replace").word(&name).duration("--ttl", "lifetimeSeconds")))
}

/// Creates a token, and shows it. `old_records` are those of the node that it replaces.
async fn send(submission: Arc<Submission>, old_records: Option<String>) -> Result<Done, Failure> {
    let CreatedToken { id, token, install_command, .. } = submission.send().await?;
    let lost = || {
        failure(
            Code::Conflict,
            format!("token {id} was created, but the response was lost. Revoke it, and create a new one"),
        )
    };
    let new = join::NewToken { secret: token.ok_or_else(lost)?, install_command, old_records };
    // The secret exists only in this response, so it must also be shown if the progress can't be read.
    let progress = Box::pin(join::JoinProgress::read(&submission.ctx, id)).await.ok().flatten();
    Ok(Done::Show(
        join::page(&submission.ctx, progress.as_ref(), Some(&new)).live_from(format!("/nodes/add/{id}")),
    ))
}
