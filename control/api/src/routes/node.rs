//! Nodes.

use std::net::SocketAddr;

use pangolin_core::{
    Body, ClusterState, NodeId, Object,
    model::{
        Key,
        record::{self, AdminState},
    },
};
use pangolin_wire::{
    Node, NodeList, PublishService, PublishedService, ReplaceNode, UpdateNode,
    endpoints::{
        DeleteNode, GetJournal, GetNode, GetNodeJournal, GetNodes, JournalQuery, PostNode, PostNodePromote,
        PutNodeReplacement, PutNodeService,
    },
};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    node_port::NewToken,
    pagination::page_size,
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
    routes.add(journal);
    routes.add(journal_of);
    routes.add(publish_service);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
    routes.add(promote);
    routes.add(replace);
}

async fn list(call: CallTo<GetNodes>) -> Reply<GetNodes> {
    let (nodes, pagination) =
        call.list(call.state.nodes().values(), |node| node.id, |node| render(&call.state, node))?;
    Ok(ApiResponse::new(call.state.revision(), "nodes", NodeList { nodes, pagination }))
}

async fn show(call: CallTo<GetNode>) -> Reply<GetNode> {
    let GetNode(id) = call.path();
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("node {id}"),
        render(&call.state, find(&call.state, id)?),
    ))
}

/// The journal of this node. Every node has its own.
async fn journal(call: CallTo<GetJournal>) -> Reply<GetJournal> {
    let JournalQuery { limit, after } = call.query()?;
    let page = call.app.node.journal(None, after, page_size(limit)?).await?;
    Ok(ApiResponse::new(call.state.revision(), format!("journal of node {}", page.node_id), page))
}

async fn journal_of(call: CallTo<GetNodeJournal>) -> Reply<GetNodeJournal> {
    let GetNodeJournal(node) = call.path();
    let JournalQuery { limit, after } = call.query()?;
    find(&call.state, node)?;
    let page = call.app.node.journal(Some(node), after, page_size(limit)?).await?;
    Ok(ApiResponse::new(call.state.revision(), format!("journal of node {node}"), page))
}

/// Only operators on the host can publish addresses that only the host can reach.
async fn publish_service(call: CallTo<PutNodeService>) -> Reply<PutNodeService> {
    let PublishService { site_id: site, ip, port } = call.body()?;
    call.view().site(site)?;
    let address = SocketAddr::new(ip, port);
    let node_id = call.app.node.publish_service(site, address).await?;
    let message = format!(
        "{} can lead to {address} of {}",
        call.name(&Key::Site(site)),
        call.name(&Key::Node(node_id))
    );
    Ok(ApiResponse::new(call.state.revision(), message, PublishedService { node_id }))
}

async fn update(call: CallTo<PostNode>) -> Reply<PostNode> {
    let PostNode(node) = call.path();
    let UpdateNode { admin } = call.body()?;
    if admin == AdminState::Leaving {
        return Err(ApiFailure::invalid("a node can't be set to leaving")
            .field("admin")
            .hint("Use `pangolinctl node remove NODE`, or DELETE on this path."));
    }
    let changed = call.write_command(Body::NodeAdmin { node, admin }).await?;
    let name = call.name(&Key::Node(node));
    let message = match admin {
        AdminState::Active => format!("{name} is in service"),
        AdminState::Drained | AdminState::Leaving => format!("{name} is draining"),
    };
    Ok(ApiResponse::new(changed.revision, message, render(&changed.state, find(&changed.state, node)?)))
}

/// Removes the node from the cluster permanently.
async fn remove(call: CallTo<DeleteNode>) -> Reply<DeleteNode> {
    let DeleteNode(node) = call.path();
    find_or_removed(&call, node)?;
    let warning = call.state.gateway_removal_warning(&[node], super::now());
    call.app.node.leave(Some(node), call.cause(), call.request_id()).await?;
    let message = format!("{} has left the cluster", call.name(&Key::Node(node)));
    Ok(ApiResponse::without_data(call.app.cluster.state().revision(), message).with_warnings(warning))
}

async fn promote(call: CallTo<PostNodePromote>) -> Reply<PostNodePromote> {
    let PostNodePromote(node) = call.path();
    find(&call.state, node)?;
    call.app.node.promote(node, call.cause(), call.request_id()).await?;
    Ok(ApiResponse::without_data(
        call.app.cluster.state().revision(),
        format!("{} is a voter", call.name(&Key::Node(node))),
    ))
}

/// Creates a join token for a host that replaces this node. The node leaves when the new one votes.
async fn replace(call: CallTo<PutNodeReplacement>) -> Reply<PutNodeReplacement> {
    let PutNodeReplacement(node) = call.path();
    let ReplaceNode { lifetime_seconds } = call.body()?;
    let role = find(&call.state, node)?.spec.role;
    let lifetime = super::token::lifetime(lifetime_seconds)?;
    let response =
        super::token::create_token(&call, NewToken { role, lifetime, replaces: Some(node) }).await?;
    Ok(response.with_warnings(call.state.gateway_removal_warning(&[node], super::now())))
}

/// Rejects unknown nodes, unless this is a repeated request that has removed the node.
pub(super) fn find_or_removed(call: &Call, id: NodeId) -> Result<(), ApiFailure> {
    call.check_removal(|view| find(view.state, id).map(|_| ()))
}

pub(super) fn find(state: &ClusterState, id: NodeId) -> Result<&record::Node, ApiFailure> {
    state.nodes().get(&id).ok_or_else(|| ApiFailure::not_found(&Object::Node(id)))
}

pub(super) fn render(state: &ClusterState, node: &record::Node) -> Node {
    let spec = &node.spec;
    let capacity = state.capacity(node.id);
    Node {
        node_id: node.id,
        name: spec.name.clone(),
        role: spec.role,
        admin: node.admin,
        admin_at: node.admin_at.into(),
        admin_cause: node.admin_cause.to_string(),
        verdict: node.verdict,
        verdict_at: node.verdict_at.into(),
        verdict_cause: node.verdict_cause.to_string(),
        peer_address: spec.peer_address,
        public_addresses: spec.public_addresses.clone(),
        https_port: spec.https_port,
        tunnel_endpoint: spec.tunnel_endpoint.clone(),
        tunnel_address: node.tunnel_address,
        region: spec.region.clone(),
        version: spec.version.clone(),
        admitted_at: node.admitted_at.into(),
        weight: capacity.weight,
        capacity: capacity.sites,
    }
}
