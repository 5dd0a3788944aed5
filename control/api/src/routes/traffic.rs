//! Open ports, and the distribution of traffic among targets.

use std::time::Duration;

use pangolin_core::{
    Body, ClusterState, Object, ResourceId, SiteId, Slug, TargetId,
    legacy::object::{Patch, PortPatch, TargetPatch},
    model::traffic::{PortKind, PortRules, TrafficChange, UDP_IDLE_MAX},
    record::{self, Method},
};
use pangolin_wire::{ClosePort, OpenPort, Port, PortList, SetBalancing, SetLocal, SetShare, UpdatePort};

use super::{resource, site, target};
use crate::{
    call::{AppliedChange, Call},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::RouteTable,
};

pub(super) fn routes(routes: &mut RouteTable) {
    routes.post("/resource/{resourceId}/balancing", set_balancing);
    routes.post("/target/{targetId}/share", set_share);
    routes.get("/org/{orgId}/ports", list);
    routes.put("/resource/{resourceId}/port", open);
    routes.post("/resource/{resourceId}/port", update);
    routes.post("/resource/{resourceId}/port/close", close);
    routes.post("/site/{siteId}/local", set_local);
}

async fn change(call: &Call, change: TrafficChange) -> Result<AppliedChange, ApiFailure> {
    call.propose(Body::Traffic(Box::new(change))).await
}

async fn set_balancing(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    call.view().resource(id)?;
    let SetBalancing { balancing } = call.body()?;
    let changed = change(&call, TrafficChange::BalancingSet { resource: id, balancing }).await?;
    let resource = resource::render(&changed.state, call.view_of(&changed).resource(id)?);
    ApiResponse::ok(
        changed.revision,
        format!("load balancing of {} set to {balancing}", resource.full_domain),
        &resource,
    )
}

async fn set_share(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: TargetId = call.parameter("targetId")?;
    call.view().target(id)?;
    let SetShare { weight, priority } = call.body()?;
    if weight.is_none() && priority.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set weight or priority"));
    }
    let patch = TargetPatch { weight, priority, ..TargetPatch::default() };
    let changed = call.update(Object::Target(id), Patch::Target(patch)).await?;
    let target = target::render(&call, &changed.state, call.view_of(&changed).target(id)?);
    let message = format!("target {id} updated: weight {}, priority {}", target.weight, target.priority);
    ApiResponse::ok(changed.revision, message, &target)
}

async fn list(call: Call) -> Result<ApiResponse, ApiFailure> {
    let org: Slug = call.parameter("orgId")?;
    call.view().org(&org)?;
    let of_org = call.state.traffic().ports.iter().filter_map(|(key, rules)| {
        let resource = call.state.resources().get(&key.0).filter(|resource| resource.org == org)?;
        Some((*key, resource, rules))
    });
    let dropped = call.app.node.dropped_datagrams();
    let shown = |((id, kind), resource, rules): ((ResourceId, PortKind), _, _)| {
        let port = render(&call.state, resource, kind, rules);
        let dropped = dropped.get(&id).filter(|_| matches!(kind, PortKind::Udp(_)));
        Port { warning: port.warning.or_else(|| dropped.cloned()), ..port }
    };
    let (ports, pagination) = call.list(of_org, |(key, _, _)| *key, shown)?;
    ApiResponse::ok(
        call.state.revision(),
        format!("open ports of org {org}"),
        &PortList { ports, pagination },
    )
}

fn kind(text: &str) -> Result<PortKind, ApiFailure> {
    text.parse().map_err(|error| ApiFailure::invalid(format!("port: {error}")))
}

async fn open(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    call.view().resource(id)?;
    let wanted: OpenPort = call.body()?;
    let kind = kind(&wanted.port)?;
    let rules = wanted.rules(kind);
    check_idle(kind, rules.idle)?;
    let change_to = TrafficChange::PortOpened { resource: id, kind, rules: rules.clone() };
    let changed = change(&call, change_to).await?;
    let resource = call.view_of(&changed).resource(id)?;
    let port = render(&changed.state, resource, kind, &rules);
    let response = ApiResponse::created(changed.revision, opened_message(resource, kind), &port)?;
    Ok(response.with_warnings(call.compare(&changed).of_port(resource, kind)))
}

fn render(state: &ClusterState, resource: &record::Resource, kind: PortKind, rules: &PortRules) -> Port {
    let method = kind.target_method();
    let served = state.targets_of(resource.id).any(|target| target.method == method);
    let (host, name) = (&resource.host, if method == Method::Udp { "udp" } else { "tcp" });
    let warning = format!(
        "{kind} does not work: {host} has no target with the method {name}. Create one: pangolinctl target create \
         --resource {host} --site SITE --ip ADDRESS --port PORT --method {name}"
    );
    let port = Port::new(resource.id, host.clone(), kind, rules);
    Port { warning: (!served).then_some(warning), ..port }
}

/// Changes only the given rules.
async fn update(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    call.view().resource(id)?;
    let wanted: UpdatePort = call.body()?;
    let kind = kind(&wanted.port)?;
    let patch = wanted.patch(kind);
    if patch == PortPatch::default() {
        return Err(ApiFailure::invalid(
            "nothing to change: set proxyProtocol, allow, deny, connections, perSource or idleSeconds",
        ));
    }
    check_idle(kind, patch.idle.unwrap_or_default())?;
    let changed = call.update(Object::Resource(id), Patch::Port(kind, patch)).await?;
    let resource = call.view_of(&changed).resource(id)?;
    let rules = changed.state.traffic().ports.get(&(id, kind));
    let rules = rules.ok_or_else(|| ApiFailure::invalid(format!("{kind} is not open for resource {id}")))?;
    let port = render(&changed.state, resource, kind, rules);
    let response = ApiResponse::ok(changed.revision, format!("{kind} of {} updated", resource.host), &port)?;
    Ok(response.with_warnings(call.compare(&changed).of_port(resource, kind)))
}

fn check_idle(kind: PortKind, seconds: u32) -> Result<(), ApiFailure> {
    if !matches!(kind, PortKind::Udp(_)) || Duration::from_secs(seconds.into()) <= UDP_IDLE_MAX {
        return Ok(());
    }
    let most = UDP_IDLE_MAX.as_secs();
    Err(ApiFailure::invalid(format!("invalid idleSeconds: use {most} s at most for UDP")))
}

fn opened_message(resource: &record::Resource, kind: PortKind) -> String {
    match kind {
        PortKind::Tls => {
            format!("TLS connections for {} are forwarded to its targets with the method tcp", resource.host)
        }
        PortKind::Tcp(_) => {
            format!("port {kind} of every node is forwarded to the tcp targets of {}", resource.host)
        }
        PortKind::Udp(_) => {
            format!("port {kind} of every node is forwarded to the udp targets of {}", resource.host)
        }
    }
}

async fn close(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: ResourceId = call.parameter("resourceId")?;
    let resource = call.view().resource(id)?;
    let ClosePort { port } = call.body()?;
    let kind = kind(&port)?;
    let changed = change(&call, TrafficChange::PortClosed { resource: id, kind }).await?;
    let response =
        ApiResponse::without_data(changed.revision, format!("port {kind} of resource {id} closed"));
    Ok(response.with_warnings(call.compare(&changed).of_port(resource, kind)))
}

/// Targets of such a site can be on any host that the nodes can reach, including their own loopback. So this requires
/// access to the whole cluster.
async fn set_local(call: Call) -> Result<ApiResponse, ApiFailure> {
    let id: SiteId = call.parameter("siteId")?;
    call.view().site(id)?;
    call.require_administrator()?;
    let SetLocal { nodes } = call.body()?;
    let message = match &nodes {
        None => format!("nodes reach the targets of site {id} through its connector"),
        Some(nodes) if nodes.is_empty() => format!("all nodes reach the targets of site {id} directly"),
        Some(_) => format!("these nodes reach the targets of site {id} directly"),
    };
    let changed = change(&call, TrafficChange::LocalSiteSet { site: id, nodes }).await?;
    let site = site::render(&changed.state, call.view_of(&changed).site(id)?);
    ApiResponse::ok(changed.revision, message, &site)
}
