//! Tunnels of a node, and the configuration of connectors.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use ipnet::Ipv4Net;

use super::{SharedMap, edge::Verification};
use crate::{
    model::{
        HealthRequest, NetworkSpec,
        record::{AdminState, HealthCheck, Method, Node, NodeHealth, NodeRole, Site, Target, TunnelKey},
    },
    state::ClusterState,
    values::{Epoch, NodeId, ResourceId, SiteId, Slug, TargetId},
};

/// A target, as a connector or the nodes of a local site need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunnelTarget {
    /// ID of the target and of its health check.
    pub id: TargetId,
    /// Protocol. The connector forwards UDP for [`Method::Udp`], and TCP for all others.
    pub method: Method,
    /// Port on the site's tunnel address.
    pub tunnel_port: u16,
    /// Host name or address as seen from the site.
    pub host: String,
    /// Port of the service.
    pub port: u16,
    /// Health check. `None`: the target always counts as healthy.
    pub health_check: Option<HealthCheck>,
    /// Where the check differs from a `GET` at the target itself.
    pub health_request: Option<Box<HealthRequest>>,
    /// What its certificate must fulfil. `None`: any certificate is accepted.
    pub verification: Option<Arc<Verification>>,
    /// The TLS server name for the health check, if the operator has set one.
    pub server_name: Option<Box<str>>,
    /// The same for the `Host` header.
    pub host_header: Option<Box<str>>,
}

impl TunnelTarget {
    /// Returns whether its health check has another host or port.
    #[must_use]
    pub fn is_checked_elsewhere(&self) -> bool {
        self.health_request.as_ref().is_some_and(|own| {
            own.host.as_ref().is_some_and(|host| *host != self.host)
                || own.port.is_some_and(|port| port != self.port)
        })
    }
}

/// A network, as the connector of its site needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunnelNetwork {
    /// The resource.
    pub resource: ResourceId,
    /// Its addresses, ports and included targets.
    pub spec: NetworkSpec,
}

/// A site whose tunnel can be at this node. Every node has the WireGuard peer, so another node can take over without
/// preparation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteTunnel {
    /// The site.
    pub site: SiteId,
    /// Address inside the tunnel, the only source address that WireGuard accepts from the site.
    pub address: Ipv4Addr,
    /// Key of the connector that registered last. `None` if no connector has registered.
    pub key: Option<TunnelKey>,
    /// Whether the connector keeps several tunnels at once.
    pub multi_homed: bool,
    /// Nodes for the connector, in order: home, standbys, others, nodes that are down, drained nodes. Drained nodes
    /// come last, so a connector leaves them only after it has another tunnel. The home of a single-homed site stays
    /// first while the site is placed there.
    pub offers: Vec<NodeId>,
    /// Epoch of the placement.
    pub epoch: Epoch,
    /// `configVersion` in the control protocol.
    pub config_version: u64,
    /// Enabled targets.
    pub targets: Vec<TunnelTarget>,
    /// The networks of enabled resources, sorted by resource.
    pub networks: Vec<TunnelNetwork>,
    /// The hosts and ports of all targets, also of disabled ones. Networks exclude them. Empty if there are no networks.
    pub published: Vec<(String, u16)>,
    /// The site's setting `streams`: it uses streams although UDP works, even if `uses_http_streams` is off.
    pub uses_streams: bool,
    /// The cluster's setting `httpStreams`: all sites use streams for HTTP requests, WebSockets and TCP ports.
    pub uses_http_streams: bool,
}

/// A node, as connectors need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunnelNode {
    /// Short name.
    pub name: String,
    /// Host or address, with port, for WireGuard datagrams.
    pub endpoint: String,
    /// WireGuard public key.
    pub key: TunnelKey,
    /// Address inside the tunnels.
    pub address: Ipv4Addr,
    /// Address and port of its edge (`host:port`), for connectors that use the control channels of several nodes.
    pub control: String,
    /// Region that the node has reported.
    pub region: Option<Slug>,
}

/// Everything that the tunnel layer of one node has to provide.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TunnelPlan {
    /// Address of this node inside the tunnels. `None`: this node has no tunnels.
    pub address: Option<Ipv4Addr>,
    /// Network of all addresses inside the tunnels.
    pub network: Option<Ipv4Net>,
    /// Enabled sites.
    pub sites: SharedMap<SiteId, SiteTunnel>,
    /// Nodes that can have tunnels. Nodes that are down are included, because a connector might still reach them.
    pub nodes: BTreeMap<NodeId, TunnelNode>,
}

/// Returns the tunnel plan of a node. Sites that are not `outdated` keep their former tunnel.
pub(super) fn plan(
    state: &ClusterState,
    node: NodeId,
    former: TunnelPlan,
    outdated: &BTreeSet<SiteId>,
) -> TunnelPlan {
    let (Some(settings), Some(me)) = (state.settings(), state.nodes().get(&node)) else {
        return TunnelPlan::default();
    };
    let nodes: BTreeMap<NodeId, TunnelNode> = tunnel_nodes(state)
        .iter()
        .map(|node| {
            let control = node.spec.public_addresses.first().map_or_else(
                || settings.control_host.to_string(),
                |address| std::net::SocketAddr::new(*address, node.spec.https_port).to_string(),
            );
            let planned = TunnelNode {
                name: node.spec.name.to_string(),
                endpoint: node.spec.tunnel_endpoint.clone(),
                key: node.spec.tunnel_key,
                address: node.tunnel_address,
                control,
                region: node.spec.region.clone(),
            };
            (node.id, planned)
        })
        .collect();
    let mut sites = former.sites;
    for id in outdated {
        // Nodes reach the targets of local sites directly.
        let site = state.sites().get(id).filter(|site| site.enabled && state.local_nodes(site.id).is_none());
        sites.set(id, site.map(|site| site_tunnel(state, site, &nodes)));
    }
    TunnelPlan {
        address: (me.spec.role == NodeRole::Data).then_some(me.tunnel_address),
        network: Some(settings.tunnel_network),
        sites,
        nodes,
    }
}

fn site_tunnel(state: &ClusterState, site: &Site, nodes: &BTreeMap<NodeId, TunnelNode>) -> SiteTunnel {
    let placement = state.placements().get(&site.id);
    let connector = state.registrations().get(&site.id);
    let mut offers: Vec<NodeId> = placement
        .into_iter()
        .flat_map(|p| std::iter::once(p.home).chain(p.standbys.iter().copied()))
        .filter(|id| nodes.contains_key(id))
        .collect();
    for id in nodes.keys() {
        if !offers.contains(id) {
            offers.push(*id);
        }
    }
    // The only tunnel of a site might be at a node that is not marked as up yet.
    let single = connector.is_some_and(|connector| !connector.multi_homed);
    let keeps = |id: &NodeId| single && placement.is_some_and(|placement| placement.home == *id);
    // The sort is stable, so the order of equal nodes does not change.
    offers.sort_by_key(|id| {
        let node = state.nodes().get(id);
        (
            node.is_none_or(|node| node.admin != AdminState::Active),
            node.is_none_or(|node| node.verdict == NodeHealth::Down) && !keeps(id),
        )
    });
    let enabled = state.networks_at(site.id).filter(|(id, _)| state.enabled_network(*id).is_some());
    let networks: Vec<TunnelNetwork> =
        enabled.map(|(resource, spec)| TunnelNetwork { resource, spec: spec.clone() }).collect();
    let excluded = state.targets_at(site.id).take_while(|_| !networks.is_empty());
    let published: BTreeSet<(String, u16)> =
        excluded.map(|target| (target.host.clone(), target.port)).collect();
    SiteTunnel {
        site: site.id,
        address: site.address,
        key: connector.map(|c| c.tunnel_key),
        multi_homed: connector.is_some_and(|c| c.multi_homed),
        offers,
        epoch: placement.map(|p| p.epoch).unwrap_or_default(),
        config_version: site.config_version,
        targets: targets(state, site.id),
        networks,
        published: published.into_iter().collect(),
        uses_streams: state.site_spec(site.id).is_some_and(|spec| spec.streams),
        uses_http_streams: state.cluster_spec().is_some_and(|spec| spec.http_streams),
    }
}

/// Returns the nodes that can have tunnels: all data nodes that are not leaving, or all data nodes if there are no
/// others. A drained node keeps its tunnels until they have moved.
fn tunnel_nodes(state: &ClusterState) -> Vec<&Node> {
    let data = || state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
    let staying: Vec<&Node> = data().filter(|node| node.admin != AdminState::Leaving).collect();
    if staying.is_empty() { data().collect() } else { staying }
}

/// Returns the enabled targets of a site.
pub(super) fn targets(state: &ClusterState, site: SiteId) -> Vec<TunnelTarget> {
    let mut targets: Vec<TunnelTarget> =
        state.targets_at(site).filter_map(|target| tunnel_target(state, target)).collect();
    targets.shrink_to_fit();
    targets
}

/// Returns a target as its site has it. `None` if it is disabled.
pub(crate) fn tunnel_target(state: &ClusterState, target: &Target) -> Option<TunnelTarget> {
    let checked = target.health_check.as_ref().and_then(|_| state.target_spec(target.id));
    target.enabled.then(|| TunnelTarget {
        id: target.id,
        method: target.method,
        tunnel_port: target.tunnel_port,
        host: target.host.clone(),
        port: target.port,
        health_check: target.health_check.clone(),
        health_request: checked
            .filter(|spec| spec.health_request.is_set())
            .map(|spec| Box::new(spec.health_request.clone())),
        verification: Verification::of(state, target.id),
        server_name: checked.and_then(|spec| spec.tls_server_name.as_deref()).map(Box::from),
        host_header: checked.and_then(|spec| spec.host_header.as_deref()).map(Box::from),
    })
}
