//! Routes, ports and certificates that the edge of a node serves.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use ipnet::IpNet;

use super::{
    SharedMap,
    access::{self, SharedAccess},
    challenges::{PlannedProof, edge_proofs},
    outdated::OutdatedKeys,
    tunnel::{self, TunnelTarget},
};
use crate::{
    access::{PlannedAccess, bans::PlannedBans},
    model::{
        Der, Key, MaintenanceSpec, NetworkSpec, Operator, PortName, PortSpec, Spec, TargetSpec,
        record::{Method, NodeRole, Resource, Sealed, Target},
        routing::{HeaderFields, PathRule, Redirect, TrustedProxies},
        traffic::{Balancing, PortKind, PortRules, Share},
    },
    state::ClusterState,
    values::{CertificateId, HostName, NodeId, ResourceId, SiteId, Slug, TargetId},
};

/// A target of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteTarget {
    /// Target ID.
    pub id: TargetId,
    /// The site with the target.
    pub site: SiteId,
    /// Protocol of the target.
    pub method: Method,
    /// Address inside the tunnel on which the connector accepts connections for the target.
    pub address: Ipv4Addr,
    /// Port at that address.
    pub port: u16,
    /// What the connector dials, as `host:port`. It can change while the address and the port in the tunnel stay the same.
    pub service: String,
    /// Host name of the target, used as TLS server name of `https` targets.
    pub host: String,
    /// What its certificate must fulfil. `None`: any certificate is accepted.
    pub verification: Option<Arc<Verification>>,
}

/// The requirements for the certificate of an `https` target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// The host name or address for which it must be valid.
    pub name: String,
    /// The trusted certificates. Empty: the authorities of the system.
    pub roots: Vec<Der>,
}

impl Verification {
    pub(super) fn of(state: &ClusterState, target: TargetId) -> Option<Arc<Self>> {
        state.target_spec(target).filter(|spec| spec.tls_verify).map(|spec| Arc::new(Self::for_target(spec)))
    }

    /// Returns the requirements that a target has while its verification is on.
    #[must_use]
    pub fn for_target(spec: &TargetSpec) -> Self {
        Self {
            name: spec.tls_server_name.as_ref().unwrap_or(&spec.ip).clone(),
            roots: spec.tls_roots.clone(),
        }
    }
}

/// Destination of requests for one host, or of connections to one port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The resource.
    pub resource: ResourceId,
    /// Its organisation. `None` in an empty route.
    pub org: Option<Slug>,
    /// Enabled targets, sorted by ID.
    pub targets: Vec<RouteTarget>,
    /// Method for choosing a target.
    pub balancing: Balancing,
    /// Weight and priority of targets. Others have the default.
    pub shares: BTreeMap<TargetId, Share>,
    /// Settings of the targets that replace the path or the `Host` header. Others get unchanged requests.
    pub settings: BTreeMap<TargetId, Arc<TargetSpec>>,
    /// Header fields of the resource. Empty in routes for paths.
    pub headers: HeaderFields,
    /// Whether the edge compresses responses. False in routes for paths.
    pub compression: bool,
    /// Whether the edge asks search engines to stay away. False in routes for paths.
    pub hide_from_search: bool,
    /// Redirects all requests, instead of sending them to a target.
    pub redirect: Option<Redirect>,
    /// Routes for certain paths, the most specific first.
    pub paths: Vec<(PathRule, Self)>,
    /// Access settings of the resource. `None`: everyone has access. Always `None` in routes for paths.
    pub access: Option<PlannedAccess>,
}

impl Route {
    /// Returns all targets, including those of routes for paths.
    pub fn all_targets(&self) -> impl Iterator<Item = &RouteTarget> {
        self.targets.iter().chain(self.paths.iter().flat_map(|(_, route)| &route.targets))
    }
}

/// An open port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedPort {
    /// Host name of the resource. With [`PortKind::Tls`], this is the server name that selects it, and the plan has the
    /// port once for each name.
    pub host: HostName,
    /// Protocol and port number.
    pub kind: PortKind,
    /// Allowed clients, and limits.
    pub rules: PortRules,
    /// Whether admitted networks can connect. An empty list of allowed ones then means nobody.
    pub admits_networks: bool,
    /// Destination of connections.
    pub route: Route,
}

/// A certificate to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedCertificate {
    /// Certificate ID.
    pub id: CertificateId,
    /// Increases with each renewal. The edge replaces a certificate by one with a higher generation.
    pub generation: u64,
    /// Whether it is from the internal issuer. The edge prefers others for the same name.
    pub is_internal: bool,
    /// Host names in the certificate.
    pub names: Vec<HostName>,
    /// Certificate chain, leaf first, DER.
    pub chain: Vec<Vec<u8>>,
    /// PKCS #8 private key, encrypted.
    pub key: Sealed,
}

/// Everything that the edge of one node serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EdgePlan {
    /// Host name of the API and the control channel of connectors.
    pub control_host: Option<HostName>,
    /// Additional names of the control host.
    pub control_aliases: Vec<HostName>,
    /// Routes of enabled resources by host name. A wildcard matches one label. A name that a wildcard must not match has
    /// an empty route.
    pub routes: SharedMap<HostName, Route>,
    /// Certificates.
    pub certificates: Vec<PlannedCertificate>,
    /// Open challenges of certificate authorities.
    pub proofs: Vec<PlannedProof>,
    /// Home and standbys of each site, in the order in which they are tried for a relay.
    pub placements: SharedMap<SiteId, Vec<NodeId>>,
    /// Open ports of enabled resources, by resource and port.
    pub ports: Vec<PlannedPort>,
    /// Their private ports, which have no listener.
    pub private_ports: Vec<PlannedPort>,
    /// The networks of enabled resources at enabled sites. The route of the resource has the access settings.
    pub networks: BTreeMap<ResourceId, Arc<NetworkSpec>>,
    /// Enabled sites whose targets nodes reach directly.
    pub local_sites: SharedMap<SiteId, LocalSite>,
    /// Addresses of this node, and the tunnel network. Targets of local sites can't have such an address.
    pub own_networks: Vec<IpNet>,
    /// Networks of trusted proxies, which can report the address of the client.
    pub proxies: TrustedProxies,
    /// Resources whose requests are counted, but not logged.
    pub unlogged: BTreeSet<ResourceId>,
    /// Resources that can show a maintenance page. The edge compares the times with its own clock.
    pub maintenance: BTreeMap<ResourceId, Arc<MaintenanceSpec>>,
    /// Resources that are only served after Traefik has applied these middlewares.
    pub middlewares: BTreeMap<ResourceId, Vec<String>>,
    /// The name and the logo on the pages of the edge.
    pub operator: Arc<Operator>,
    /// The bans of operators, the exemptions, and what to do about scanners.
    pub bans: Arc<PlannedBans>,
}

/// A site whose targets nodes reach directly, without a connector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalSite {
    /// The nodes that can reach the targets, sorted by ID.
    pub nodes: Vec<NodeId>,
    /// Enabled targets by their tunnel port. A connector would get the same list.
    pub targets: BTreeMap<u16, TunnelTarget>,
    /// Tunnel ports of targets that were created before the current rules for addresses.
    pub former: BTreeSet<u16>,
}

/// Returns the edge plan of a node. Routes, resources and sites that are not `outdated` keep their former entries.
pub(super) fn plan(
    state: &ClusterState,
    node: NodeId,
    mut plan: EdgePlan,
    outdated: &OutdatedKeys,
    shared: &mut SharedAccess,
) -> EdgePlan {
    shared.org_rules.remove_unused(state);
    update_routes(&mut plan.routes, state, &outdated.hosts, shared);
    for host in state.removed_control_hosts() {
        plan.routes.set(host, Some(Route::default()));
    }
    update_resources(&mut plan, state, &outdated.resources);
    for site in &outdated.sites {
        let placement = state.placements().get(site);
        let nodes: Option<Vec<NodeId>> =
            placement.map(|p| std::iter::once(p.home).chain(p.standbys.iter().copied()).collect());
        plan.placements.set(site, nodes);
        plan.local_sites.set(site, local_site(state, *site));
    }
    let certificates = state
        .certificates()
        .values()
        .map(|certificate| PlannedCertificate {
            id: certificate.id,
            generation: certificate.generation,
            is_internal: !state.issuance().sources.contains_key(&certificate.id),
            names: certificate.names.clone(),
            chain: certificate.chain.clone(),
            key: certificate.key.clone(),
        })
        .collect();
    EdgePlan {
        control_host: state.settings().map(|settings| settings.control_host.clone()),
        control_aliases: state.control_aliases().cloned().collect(),
        routes: plan.routes,
        certificates,
        proofs: edge_proofs(state.issuance()),
        placements: plan.placements,
        ports: plan.ports,
        private_ports: plan.private_ports,
        networks: plan.networks,
        local_sites: plan.local_sites,
        own_networks: own_networks(state, node),
        unlogged: plan.unlogged,
        maintenance: plan.maintenance,
        middlewares: plan.middlewares,
        bans: Arc::new(PlannedBans::of(state)),
        operator: Arc::new(state.cluster_spec().map(Operator::of).unwrap_or_default()),
        proxies: TrustedProxies(
            state.cluster_spec().into_iter().flat_map(|spec| spec.proxies.clone()).collect(),
        ),
    }
}

fn update_routes(
    routes: &mut SharedMap<HostName, Route>,
    state: &ClusterState,
    hosts: &BTreeSet<HostName>,
    shared: &mut SharedAccess,
) {
    let resources: Vec<Option<&Resource>> = hosts.iter().map(|host| state.resource_at(host)).collect();
    let mut keys = access::keys_of(state, &resources.iter().flatten().map(|resource| resource.id).collect());
    for (host, resource) in hosts.iter().zip(resources) {
        let route = resource.and_then(|resource| {
            if !resource.enabled {
                return blocks_wildcard_at(state, resource, host).then(Route::default);
            }
            // Each name of the resource needs them.
            let own = if resource.aliases.is_empty() {
                keys.remove(&resource.id)
            } else {
                keys.get(&resource.id).cloned()
            };
            let access = access::plan(state, resource, own.unwrap_or_default(), shared);
            Some(Route { access, ..route_by_path(state, resource) })
        });
        routes.set(host, route);
    }
}

/// Replaces the ports and the options of resources.
fn update_resources(plan: &mut EdgePlan, state: &ClusterState, resources: &BTreeSet<ResourceId>) {
    for ports in [&mut plan.ports, &mut plan.private_ports] {
        ports.retain(|port| !resources.contains(&port.route.resource));
    }
    for id in resources {
        plan.unlogged.remove(id);
        plan.maintenance.remove(id);
        plan.middlewares.remove(id);
        plan.networks.remove(id);
        let Some((resource, spec)) = state.resources().get(id).zip(state.resource_spec(*id)) else {
            continue;
        };
        if !spec.request_log {
            plan.unlogged.insert(*id);
        }
        if spec.maintenance.is_set() {
            plan.maintenance.insert(*id, Arc::new(spec.maintenance.clone()));
        }
        if !spec.middlewares.is_empty() {
            plan.middlewares.insert(*id, spec.middlewares.clone());
        }
        if let Some(network) = state.enabled_network(*id)
            && state.sites().get(&network.site_id).is_some_and(|site| site.enabled)
        {
            plan.networks.insert(*id, Arc::new(network.clone()));
        }
        let planned = |(&PortName(kind), port): (&PortName, &PortSpec)| {
            let targets = state.port_targets(*id, kind);
            PlannedPort {
                host: resource.host.clone(),
                kind,
                rules: port.rules(kind),
                admits_networks: port.admit_seconds.is_some(),
                route: route(state, resource, |target| targets.contains(&target.id)),
            }
        };
        if resource.enabled {
            for port in spec.ports.iter().map(planned) {
                let aliases = resource.aliases.iter().filter(|_| port.kind == PortKind::Tls);
                plan.ports.extend(aliases.map(|alias| PlannedPort { host: alias.clone(), ..port.clone() }));
                plan.ports.push(port);
            }
            plan.private_ports.extend(spec.private_ports.iter().map(planned));
        }
    }
    // The sort is stable, so the ports of a resource keep their order.
    plan.ports.sort_by_key(|port| port.route.resource);
    plan.private_ports.sort_by_key(|port| port.route.resource);
}

/// Returns whether the settings of a resource refuse some of the clients that connect to its name. The rules of its organisation
/// don't count, because they usually also apply to a resource that replaces it: see `ClusterState::loses_org_rules`.
#[must_use]
pub fn refuses_some(state: &ClusterState, resource: ResourceId) -> bool {
    let access = state.access_of(resource);
    let tls = state.port_spec(resource, PortKind::Tls);
    !access.public
        || access.device
        || access.has_rules()
        || state.resource_spec(resource).is_some_and(|spec| !spec.middlewares.is_empty())
        || tls.is_some_and(|rules| !rules.allow.is_empty() || !rules.deny.is_empty())
}

/// Returns the resource that gets the requests for a name.
#[must_use]
pub fn serving_resource<'a>(state: &'a ClusterState, host: &HostName) -> Option<&'a Resource> {
    match state.resource_for(host)? {
        resource if resource.enabled => Some(resource),
        resource if blocks_wildcard_at(state, resource, host) => None,
        _ => enabled_wildcard(state, host),
    }
}

fn enabled_wildcard<'a>(state: &'a ClusterState, host: &HostName) -> Option<&'a Resource> {
    let wildcard = format!("*.{}", host.parent()?).parse().ok()?;
    state.resource_for(&wildcard).filter(|resource| resource.enabled)
}

/// Returns whether a wildcard must not serve a name of a disabled resource: it might lead to the same service, without
/// the protection.
pub(crate) fn blocks_wildcard(state: &ClusterState, resource: &Resource) -> bool {
    resource.names().any(|host| blocks_wildcard_at(state, resource, host))
}

fn blocks_wildcard_at(state: &ClusterState, resource: &Resource, host: &HostName) -> bool {
    let wildcard = enabled_wildcard(state, host).and_then(|wildcard| state.resource_spec(wildcard.id));
    wildcard.is_some_and(|spec| refuses_some(state, resource.id) || state.loses_org_rules(resource, spec))
}

fn own_networks(state: &ClusterState, node: NodeId) -> Vec<IpNet> {
    let tunnels = state.settings().map(|settings| IpNet::V4(settings.tunnel_network));
    let own = state.nodes().get(&node).into_iter().flat_map(|node| &node.spec.public_addresses);
    let floating = state.topology.floating_addresses().map(|(address, _)| address);
    own.copied().chain(floating).map(IpNet::from).chain(tunnels).collect()
}

fn local_site(state: &ClusterState, site: SiteId) -> Option<LocalSite> {
    let named =
        state.local_nodes(site).filter(|_| state.sites().get(&site).is_some_and(|site| site.enabled))?;
    let data = state.nodes().values().filter(|node| node.spec.role == NodeRole::Data).map(|node| node.id);
    let nodes = data.filter(|node| named.is_empty() || named.contains(node)).collect();
    let targets = tunnel::targets(state, site);
    let former = targets.iter().filter(|target| state.is_former_target(target.id));
    let former = former.map(|target| target.tunnel_port).collect();
    let targets = targets.into_iter().map(|target| (target.tunnel_port, target)).collect();
    Some(LocalSite { nodes, targets, former })
}

/// Returns the public and private ports whose traffic a target receives.
pub(crate) fn ports_to<'a>(
    state: &'a ClusterState,
    target: &'a Target,
) -> impl Iterator<Item = PortKind> + 'a {
    let public_port = state.target_spec(target.id).and_then(|spec| spec.public_port);
    let ports = state.ports_of(target.resource).chain(state.private_ports_of(target.resource));
    let ports = ports.filter(|kind| kind.target_method() == target.method);
    ports.filter(move |kind| match public_port {
        Some(_) => kind.number() == public_port,
        None => state.port_targets(target.resource, *kind).contains(&target.id),
    })
}

/// Returns whether nodes send visitors to this port of a site's tunnel address: connections, or datagrams.
#[must_use]
pub fn is_routed(state: &ClusterState, site: SiteId, port: u16, datagrams: bool) -> bool {
    let Some(target) = state.target_at(site, port) else { return false };
    let has_port = || ports_to(state, target).next().is_some();
    target.enabled
        && state.sites().get(&site).is_some_and(|site| site.enabled)
        && state.resources().get(&target.resource).is_some_and(|resource| resource.enabled)
        && match target.method {
            Method::Udp => datagrams && has_port(),
            Method::Tcp => !datagrams && has_port(),
            _ => !datagrams,
        }
}

/// Returns the route of a resource. If all targets of a path are disabled, its requests do not go to other targets.
pub(crate) fn route_by_path(state: &ClusterState, resource: &Resource) -> Route {
    let is_http = |target: &Target| !matches!(target.method, Method::Tcp | Method::Udp);
    let Some(spec) = state.resource_spec(resource.id) else { return Route::default() };
    let targets = state.targets_of(resource.id).filter(|target| is_http(target));
    let paths: BTreeMap<TargetId, PathRule> =
        targets.filter_map(|target| Some((target.id, state.target_spec(target.id)?.rule()?))).collect();
    let redirects: BTreeMap<PathRule, Redirect> =
        spec.redirects.iter().map(|redirect| (redirect.rule(), redirect.redirect())).collect();
    let rules: BTreeSet<&PathRule> = paths.values().chain(redirects.keys()).collect();
    let mut rules: Vec<&PathRule> = rules.into_iter().collect();
    rules.sort_by_key(|rule| rule.rank());
    let of = |rule: Option<&PathRule>| {
        route(state, resource, |target| is_http(target) && paths.get(&target.id) == rule)
    };
    let of_path =
        |rule: &PathRule| (rule.clone(), Route { redirect: redirects.get(rule).cloned(), ..of(Some(rule)) });
    let headers =
        HeaderFields { request: spec.request_headers.clone(), response: spec.response_headers.clone() };
    Route {
        headers,
        compression: spec.compression,
        hide_from_search: spec.hide_from_search,
        paths: rules.into_iter().map(of_path).collect(),
        ..of(None)
    }
}

/// Returns the route to those targets of a resource for which `is_meant` returns true.
fn route(state: &ClusterState, resource: &Resource, is_meant: impl Fn(&Target) -> bool) -> Route {
    let settings = |id| match state.spec(&Key::Target(id)) {
        Some(Spec::Target(settings)) => Some(settings),
        _ => None,
    };
    let mut targets: Vec<RouteTarget> = state
        .targets_of(resource.id)
        .filter(|target| target.enabled && is_meant(target))
        .filter_map(|target| {
            let site = state.sites().get(&target.site).filter(|site| site.enabled)?;
            Some(RouteTarget {
                id: target.id,
                site: site.id,
                method: target.method,
                address: site.address,
                port: target.tunnel_port,
                service: format!("{}:{}", target.host, target.port),
                host: settings(target.id)?.tls_server_name.as_ref().unwrap_or(&target.host).clone(),
                verification: Verification::of(state, target.id),
            })
        })
        .collect();
    targets.shrink_to_fit();
    let shares = targets.iter().filter_map(|target| {
        let TargetSpec { weight, priority, .. } = **settings(target.id)?;
        Some((target.id, Share { weight, priority })).filter(|(_, share)| *share != Share::default())
    });
    Route {
        resource: resource.id,
        org: Some(resource.org.clone()),
        balancing: state.resource_spec(resource.id).map(|spec| spec.balancing).unwrap_or_default(),
        shares: shares.collect(),
        settings: targets
            .iter()
            .filter_map(|target| Some((target.id, settings(target.id)?.clone())))
            .filter(|(_, spec)| spec.rewrite_path.is_some() || spec.host_header.is_some())
            .collect(),
        headers: HeaderFields::default(),
        compression: false,
        hide_from_search: false,
        redirect: None,
        paths: Vec::new(),
        access: None,
        targets,
    }
}
