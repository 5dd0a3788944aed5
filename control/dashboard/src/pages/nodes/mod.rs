//! Nodes: their condition, operations on them, and adding one.

mod cells;
mod consequences;
mod detail;
mod floating;
mod join;
mod list;
mod operations;
mod tokens;

use maud::{Html, html};
use pangolin_core::model::record::NodeRole;
use pangolin_wire::{
    Failure, Node, NodeCondition, NodeConditionList, Problem, Zone,
    endpoints::{GetNodeConditions, GetSettings, GetZones},
};

use super::overview::{optional, signs};
use crate::{content::PageError, context::PageContext, routes::Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/nodes", list::show);
    routes.form("/nodes/add", tokens::create);
    routes.page("/nodes/add/{token}", join::show);
    routes.page("/nodes/{name}", detail::show);
    routes.page("/nodes/{name}/journal", detail::journal);
    routes.form("/nodes/{name}/drain", operations::drain);
    routes.form("/nodes/{name}/undrain", operations::undrain);
    routes.form("/nodes/{name}/lead", operations::lead);
    routes.form("/nodes/{name}/promote", operations::promote);
    routes.form("/nodes/{name}/capacity", operations::capacity);
    routes.form("/nodes/{name}/replace", tokens::replace);
    routes.form("/nodes/{name}/remove", operations::remove);
    routes.form("/floating/new", floating::add);
    routes.form("/floating/move", floating::assign);
}

/// Shows the current problems that belong to a page.
pub(super) async fn problems(ctx: &PageContext, belongs: impl Fn(&Problem) -> bool) -> Html {
    let all = optional(ctx.problems()).await.map_or(&[][..], |list| &list.problems);
    let found: Vec<Problem> = all.iter().filter(|problem| belongs(problem)).cloned().collect();
    html! { #live-problems { (signs(ctx, &found)) } }
}

/// Returns the node that the path names by its name or ID, and all nodes.
async fn find(ctx: &PageContext) -> Result<(NodeCondition, NodeConditionList), PageError> {
    let name: String = ctx.parameter("name")?;
    let all = ctx.get(GetNodeConditions).await?;
    let by_name = all.nodes.iter().find(|one| one.node.name.as_str() == name);
    let found = by_name.or_else(|| all.nodes.iter().find(|one| one.node.node_id.to_string() == name));
    Ok((found.ok_or(PageError::NotFound)?.clone(), all))
}

/// Returns the path of a node. The name `add` is that of a form.
fn path(node: &Node) -> String {
    match node.name.as_str() {
        "add" => format!("/nodes/{}", node.node_id),
        name => format!("/nodes/{name}"),
    }
}

/// Returns the records that the parent zones need for a node, as lines of a zone file. None if they need none.
async fn parent_records(ctx: &PageContext, node: &Node) -> Result<Option<String>, Failure> {
    if node.role == NodeRole::Witness {
        return Ok(None);
    }
    let zones = ctx.get(GetZones).await?.zones;
    let settings = ctx.get(GetSettings).await?;
    let records = Zone::records_for_node(&zones, &settings.zone, &node.name, &node.public_addresses);
    Ok(records.map(|records| records.lines().map(str::trim).collect::<Vec<_>>().join("\n")))
}
