//! Open ports, and the distribution of traffic among targets.

use pangolin_core::{
    ClusterState, ResourceId,
    model::{
        Key, PortName, PortSpec, ResourceSpec, SiteSpec,
        record::{self, Method},
        traffic::PortKind,
    },
    values::sort,
};
use pangolin_wire::{
    ClosePort, Port, PortList, SetBalancing, SetLocal,
    endpoints::{GetPorts, PostBalancing, PostPort, PostPortClose, PostSiteLocal, PostTargetShare, PutPort},
};

use super::{access_warnings::unprotected_ports, resource, site, target};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    warning::{self},
    write::AppliedChange,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(set_balancing);
    routes.add(set_share);
    routes.add(list);
    routes.add(open);
    routes.add(update);
    routes.add(close);
    routes.add(set_local);
}

async fn set_balancing(call: CallTo<PostBalancing>) -> Reply<PostBalancing> {
    let PostBalancing(id) = call.path();
    let SetBalancing { balancing } = call.body()?;
    let changed =
        call.set(Key::Resource(id), |resource: &mut ResourceSpec| resource.balancing = balancing).await?;
    let resource = resource::render(&changed.state, call.view_of(&changed).resource(id)?);
    Ok(ApiResponse::new(
        changed.revision,
        format!("load balancing of {} set to {balancing}", resource.full_domain),
        resource,
    ))
}

async fn set_share(call: CallTo<PostTargetShare>) -> Reply<PostTargetShare> {
    let PostTargetShare(id) = call.path();
    let changed = call.patch_with(&Key::Target(id), call.body()?).await?;
    let target = target::render(&call, &changed.state, call.view_of(&changed).target(id)?);
    let name = call.name(&Key::Target(id));
    let message = format!("{name} updated: weight {}, priority {}", target.weight, target.priority);
    Ok(ApiResponse::new(changed.revision, message, target))
}

async fn list(call: CallTo<GetPorts>) -> Reply<GetPorts> {
    let GetPorts(org) = call.path();
    let mut all = Vec::from_iter(call.state.open_ports().chain(call.state.private_ports()));
    sort::by_key(&mut all, |(id, kind, _)| (*id, *kind));
    let of_org = all.into_iter().filter_map(|(id, kind, port)| {
        let resource = call.state.resources().get(&id).filter(|resource| resource.org == org)?;
        Some(((id, kind), resource, port))
    });
    let dropped = call.app.node.dropped_datagrams();
    let shown = |((id, kind), resource, port): ((ResourceId, PortKind), _, &PortSpec)| {
        let port = render(&call.state, resource, kind, port);
        let dropped = dropped.get(&id).filter(|_| matches!(kind, PortKind::Udp(_)));
        Port { warning: port.warning.or_else(|| dropped.cloned()), ..port }
    };
    let (ports, pagination) = call.list(of_org, |(key, _, _)| *key, shown)?;
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("open ports of org {org}"),
        PortList { ports, pagination },
    ))
}

fn kind(text: &str) -> Result<PortKind, ApiFailure> {
    text.parse().map_err(|error| ApiFailure::invalid(format!("port: {error}")).field("port"))
}

async fn open(call: CallTo<PutPort>) -> Reply<PutPort> {
    let PutPort(id) = call.path();
    let wanted = call.body()?;
    let kind = kind(&wanted.port)?;
    let is_private = wanted.private;
    if is_private && wanted.public {
        return Err(
            ApiFailure::invalid("public contradicts private: use one of them").field(PortSpec::PUBLIC)
        );
    }
    let change = |before: Result<PortSpec, _>| Ok(Some(wanted.spec(kind, before.ok().as_ref())));
    let changed = change_port(&call, id, kind, Some(is_private), wanted.public, change).await?;
    let resource = call.view_of(&changed).resource(id)?;
    let port = render(&changed.state, resource, kind, open_port(&changed.state, id, kind)?);
    let response = ApiResponse::new(changed.revision, opened_message(resource, kind, is_private), port);
    let response = response.with_warnings(unprotected_ports(&changed.state, resource, |open| open == kind));
    Ok(response.with_more_warnings(
        warning::plain(closed_warnings(&call, id, kind))
            .chain(super::vpn::warnings(&changed.state, resource)),
    ))
}

/// Names the nodes that don't serve a port that was already open. Opening it again does not change this.
fn closed_warnings(call: &Call, id: ResourceId, kind: PortKind) -> Vec<String> {
    if call.state.port_spec(id, kind).is_none() {
        return Vec::new();
    }
    let situation = call.app.node.situation();
    let warnings = situation.reports().filter_map(|(node, report)| {
        let reason = report.closed_ports.get(&kind)?;
        // Organisations don't learn what runs on the hosts.
        let reason = match call.principal.can_read_cluster() {
            true => reason.as_str(),
            false => "if another program has used it, run `pangolinctl port close` and then `pangolinctl port open`",
        };
        Some(format!("node {} still does not open {kind}: {reason}", situation.name_of(node)))
    });
    warnings.collect()
}

/// Opens, changes or closes a port. `change` gets its settings, or an error if it is not open. Without `is_private`, the
/// port stays public or private. `is_for_everyone`: the request has said `public`.
async fn change_port(
    call: &Call,
    id: ResourceId,
    kind: PortKind,
    is_private: Option<bool>,
    is_for_everyone: bool,
    change: impl Fn(Result<PortSpec, ApiFailure>) -> Result<Option<PortSpec>, ApiFailure> + Sync,
) -> Result<AppliedChange, ApiFailure> {
    let change = |resource: &mut ResourceSpec| {
        let is_private = is_private.unwrap_or_else(|| resource.private_ports.contains_key(&PortName(kind)));
        let ports = if is_private { &mut resource.private_ports } else { &mut resource.ports };
        let before = ports.remove(&PortName(kind));
        let Some(after) = change(before.clone().ok_or_else(|| not_open(kind)))? else { return Ok(()) };
        if is_private && is_for_everyone {
            let reason = format!("{kind} is only in the VPN: close it before you open it to everyone");
            return Err(ApiFailure::invalid(reason).field(PortSpec::PUBLIC));
        }
        if !is_private {
            after.check_audience(before.as_ref(), is_for_everyone).map_err(|error| {
                let for_new = if before.is_none() { ", --private" } else { "" };
                ApiFailure::from(error)
                    .hint(format!("The options are --public{for_new}, --allow NETWORK and --admit 12h."))
            })?;
        }
        ports.insert(PortName(kind), after);
        Ok(())
    };
    let changed = call.update(Key::Resource(id), change).await;
    changed.map_err(|failure| {
        failure.inside(&format!("ports.{kind}")).inside("ports").inside(&format!("privatePorts.{kind}"))
    })
}

fn open_port(state: &ClusterState, id: ResourceId, kind: PortKind) -> Result<&PortSpec, ApiFailure> {
    state.resource_spec(id).and_then(|spec| spec.any_port(kind)).ok_or_else(|| not_open(kind))
}

fn not_open(kind: PortKind) -> ApiFailure {
    ApiFailure::invalid(format!("{kind} is not open for this resource")).field("port")
}

fn render(state: &ClusterState, resource: &record::Resource, kind: PortKind, rules: &PortSpec) -> Port {
    let method = kind.target_method();
    let served = !state.port_targets(resource.id, kind).is_empty();
    let host = &resource.host;
    let name = if method == Method::Udp { "udp" } else { "tcp" };
    let warning = format!(
        "{kind} does not work: {host} has no target whose address begins with {name}://. Create one: pangolinctl target create \
         --resource {host} --site SITE --ip ADDRESS --port PORT --method {name}"
    );
    let port = Port::new(resource.id, host.clone(), kind, rules);
    Port {
        warning: (!served).then_some(warning),
        private: state.port_spec(resource.id, kind).is_none(),
        ..port
    }
}

/// Changes only the given rules.
async fn update(call: CallTo<PostPort>) -> Reply<PostPort> {
    let PostPort(id) = call.path();
    let wanted = call.body()?;
    let kind = kind(&wanted.port)?;
    if wanted.is_empty() {
        return Err(ApiFailure::invalid(
            "nothing to change: set public, proxyProtocol, allow, deny, connections, perSource or idleSeconds",
        ));
    }
    let change = |before: Result<PortSpec, _>| Ok(Some(wanted.over(kind, &before?)));
    let changed = change_port(&call, id, kind, None, wanted.public, change).await?;
    let resource = call.view_of(&changed).resource(id)?;
    let port = render(&changed.state, resource, kind, open_port(&changed.state, id, kind)?);
    let response = ApiResponse::new(changed.revision, format!("{kind} of {} updated", resource.host), port);
    Ok(response
        .with_warnings(unprotected_ports(&changed.state, resource, |open| open == kind))
        .with_more_warnings(super::vpn::warnings(&changed.state, resource)))
}

fn opened_message(resource: &record::Resource, kind: PortKind, is_private: bool) -> String {
    match kind {
        _ if is_private => format!("port {kind} of {} is open inside the VPN", resource.host),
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

async fn close(call: CallTo<PostPortClose>) -> Reply<PostPortClose> {
    let PostPortClose(id) = call.path();
    let ClosePort { port } = call.body()?;
    let kind = kind(&port)?;
    let changed = change_port(&call, id, kind, None, false, |before| before.map(|_| None)).await?;
    Ok(ApiResponse::without_data(
        changed.revision,
        format!("port {kind} of {} closed", call.name(&Key::Resource(id))),
    ))
}

/// Targets of such a site can be on any host that the nodes can reach, including their own loopback. So this requires
/// access to the whole cluster.
async fn set_local(call: CallTo<PostSiteLocal>) -> Reply<PostSiteLocal> {
    let PostSiteLocal(id) = call.path();
    let SetLocal { nodes } = call.body()?;
    let name = call.name(&Key::Site(id));
    let message = match &nodes {
        None => format!("nodes reach the targets of {name} through its connector"),
        Some(nodes) if nodes.is_empty() => format!("all nodes reach the targets of {name} directly"),
        Some(_) => format!("these nodes reach the targets of {name} directly"),
    };
    let change =
        |site: &mut SiteSpec| site.local = nodes.as_ref().map(|nodes| nodes.iter().copied().collect());
    let changed = call.set(Key::Site(id), change).await?;
    let site = site::render(&changed.state, call.view_of(&changed).site(id)?);
    Ok(ApiResponse::new(changed.revision, message, site))
}
