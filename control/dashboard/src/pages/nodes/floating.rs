//! The list of floating addresses, and what their forms need besides the declarations.

use maud::{Html, html};
use pangolin_core::model::record::NodeRole;
use pangolin_wire::{
    FloatingAddress,
    endpoints::{GetFloatingAddresses, GetNodes},
};
use serde_json::json;

use crate::{
    components::{action_link, section, state, table, time, with_code},
    context::PageContext,
    form::{Field, Prepared},
    operations, text,
};

/// Returns the section for the list of nodes.
pub(super) fn list(ctx: &PageContext, all: &[FloatingAddress]) -> Html {
    let action = |address: &str, verb, object: &str| html! { @if ctx.can_change(None) { (action_link(address, verb, object)) } };
    let row = |known: &FloatingAddress| {
        let address = known.address.to_string();
        let link = |form: &str, verb| action(&text::address(form, &[("address", &address)]), verb, &address);
        [
            html! { code { (address) } " " span.small { (known.driver) } },
            html! {
                (state(known.tone(), &known.state, None))
                @for problem in &known.problems { p.small { (with_code(problem)) } }
            },
            html! { @if let Some(node) = &known.node { (node) } },
            time(known.since),
            html! { span.links {
                @match known.state.as_str() {
                    "paused" => (link("/floating/resume", "Resume")),
                    "testing" | "leaving" => {},
                    _ => (link("/floating/move", "Move")),
                }
                (link("/floating/remove", "Remove"))
            } },
        ]
    };
    let empty = "None. A floating address moves to another node within seconds, so that browsers don't wait for a lost host.";
    let columns = ["Address", "State", "Node", "Since", "Actions|actions"];
    let content = table("floating", columns, all.iter().map(row), empty);
    section("Floating addresses", action("/floating/new", "Add", "a floating address"), content)
}

/// The form selects the first driver, which the command must name.
pub(super) async fn add(ctx: PageContext) -> Prepared {
    Ok(operations::form(&ctx).await?.filled_from(&json!({ "driver": "link" })))
}

pub(super) async fn assign(ctx: PageContext) -> Prepared {
    let all = ctx.get(GetFloatingAddresses).await?.addresses;
    let known = all.iter().find(|known| known.address.to_string() == ctx.query.get("address"));
    let holder = known.and_then(|known| known.node_id);
    let nodes = ctx.get_all(GetNodes).await?.nodes;
    let others = nodes.iter().filter(|node| node.role == NodeRole::Data && Some(node.node_id) != holder);
    let menu =
        Field::select("nodeId", "To the node", others.map(|node| (node.node_id, node.name.to_string())));
    Ok(operations::form(&ctx).await?.with_field(menu.required()))
}
