//! Immutable state for requests, built from the plan of one revision and replaced as a whole. A snapshot shares
//! unchanged routes with the previous one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use imbl::HashMap;
use pangolin_core::{
    HostName, ResourceId, Revision, SiteId, Slug,
    model::{
        MaintenanceSpec, Operator,
        routing::{PathRule, Redirect, TrustedProxies},
        traffic::{Balancing, PortKind, PortRules, Share},
    },
    plan,
    plan::{EdgePlan, Interner, LocalSite, RouteTarget, SharedMap},
};

use crate::{
    access::{control::AccessControl, device::DeviceControl},
    balance::{Candidate, Selector, choose},
    certificates::Certificates,
    copies,
    network::{Network, NetworkPort},
    pool::TargetPool,
    ports::state::{PortState, PortStates, all_ports},
    routing::{RequestChanges, SetFields},
    target_pools::Pools,
    traefik::middlewares_value,
};

/// Targets and settings for the requests to one host, or the connections to one port.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) resource: ResourceId,
    /// None in the route of a withheld name.
    pub(crate) org: Option<Slug>,
    pub(crate) targets: Box<[Arc<TargetPool>]>,
    pub(crate) balancing: Balancing,
    /// Weight and priority of each target.
    shares: Box<[Share]>,
    /// Changes of requests to each target. Empty if there are none.
    target_changes: Box<[Option<RequestChanges>]>,
    /// Set in all requests to targets, and in all responses.
    pub(crate) request_fields: SetFields,
    pub(crate) response_fields: SetFields,
    pub(crate) compression: bool,
    /// Whether its header rules allow copies of static files.
    pub(crate) allows_copies: bool,
    pub(crate) hide_from_search: bool,
    pub(crate) redirect: Option<Redirect>,
    /// Routes for certain paths, the most specific first.
    pub(crate) paths: Box<[(PathRule, Arc<Self>)]>,
    /// Access settings. None if everyone has access.
    pub(crate) access: Option<Arc<AccessControl>>,
    turn: AtomicUsize,
}

impl Route {
    /// `former` is the previous route of the host.
    fn build(
        planned: &plan::Route,
        pools: &Pools,
        controls: &mut Interner<AccessControl>,
        former: Option<&Self>,
    ) -> Arc<Self> {
        let known = |target: &RouteTarget| pools.get(target.id).cloned();
        let targets: Box<[Arc<TargetPool>]> = planned.targets.iter().filter_map(known).collect();
        let share = |pool: &Arc<TargetPool>| planned.shares.get(&pool.target.id).copied().unwrap_or_default();
        let changes = |pool: &Arc<TargetPool>| RequestChanges::of(planned.settings.get(&pool.target.id)?);
        let mut target_changes: Box<[_]> = targets.iter().map(changes).collect();
        if target_changes.iter().all(Option::is_none) {
            target_changes = Box::default();
        }
        let former = former.and_then(|former| former.access.as_ref());
        let access =
            planned.access.as_ref().map(|access| AccessControl::build(planned.resource, access, former));
        let access = access.map(|control| controls.intern(control));
        let paths = planned
            .paths
            .iter()
            .map(|(rule, route)| (rule.clone(), Self::build(route, pools, controls, None)));
        Arc::new(Self {
            access,
            target_changes,
            request_fields: SetFields::of(&planned.headers.request),
            response_fields: SetFields::of(&planned.headers.response),
            compression: planned.compression,
            allows_copies: copies::header_rules_allow(&planned.headers),
            hide_from_search: planned.hide_from_search,
            redirect: planned.redirect.clone(),
            paths: paths.collect(),
            resource: planned.resource,
            org: planned.org.clone(),
            shares: targets.iter().map(share).collect(),
            targets,
            balancing: planned.balancing,
            // Starts at the resource's ID, so that not all resources begin with the same target.
            turn: AtomicUsize::new(usize::try_from(planned.resource.0).unwrap_or_default()),
        })
    }

    /// Returns a route of an organisation, without targets.
    #[cfg(test)]
    pub(crate) fn for_test(org: &str) -> Arc<Self> {
        let planned = plan::Route { org: org.parse().ok(), ..plan::Route::default() };
        Self::build(&planned, &Pools::default(), &mut Interner::default(), None)
    }

    /// Returns how to check devices, if requests can need one.
    pub(crate) fn devices(&self) -> Option<&DeviceControl> {
        self.access.as_ref()?.devices.as_ref()
    }

    /// Returns the route for a normalized path, with its rule. None if this route applies.
    pub(crate) fn for_path(&self, path: &str) -> Option<&(PathRule, Arc<Self>)> {
        self.paths.iter().find(|(rule, _)| rule.rest(path).is_some())
    }

    /// Returns the changes of requests to a target, by index.
    pub(crate) fn changes(&self, index: usize) -> Option<&RequestChanges> {
        self.target_changes.get(index)?.as_ref()
    }

    /// Returns how to select one of several equally good targets. `key` is only called if the route uses cookies or
    /// addresses.
    pub(crate) fn selector(&self, key: impl FnOnce() -> u64) -> Selector {
        let turn = || self.turn.fetch_add(1, Relaxed);
        match self.balancing {
            Balancing::RoundRobin => Selector::RoundRobin(turn()),
            Balancing::LeastConnections => Selector::LeastConnections(turn()),
            Balancing::Cookie | Balancing::Address => Selector::Hash(key()),
        }
    }

    /// Returns the index of the next target to try. None if there are no targets.
    pub(crate) fn choose(&self, failed: &[usize], selector: Selector) -> Option<usize> {
        if self.targets.len() < 2 {
            return (!self.targets.is_empty()).then_some(0);
        }
        let candidate = |(pool, share): (&Arc<TargetPool>, &Share)| Candidate {
            id: pool.target.id,
            share: *share,
            condition: pool.condition(),
            load: pool.load(),
        };
        let candidates: Vec<Candidate> = self.targets.iter().zip(&self.shares).map(candidate).collect();
        choose(&candidates, failed, selector)
    }
}

/// An open port.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) host: HostName,
    pub(crate) kind: PortKind,
    pub(crate) rules: PortRules,
    pub(crate) is_private: bool,
    pub(crate) admits_networks: bool,
    pub(crate) route: Arc<Route>,
    pub(crate) state: Arc<PortState>,
    /// Set if the port is that of an address in a network. It then exists only for one flow.
    pub(crate) in_network: Option<NetworkPort>,
}

/// Values by host name. A wildcard matches one label.
#[derive(Clone, Debug)]
struct ByName<T> {
    exact: HashMap<Box<str>, T>,
    /// Key: the name after `*.`.
    wildcards: HashMap<Box<str>, T>,
}

impl<T> Default for ByName<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), wildcards: HashMap::new() }
    }
}

impl<T: Clone> ByName<T> {
    fn insert(&mut self, host: &str, value: T) {
        match host.strip_prefix("*.") {
            Some(parent) => self.wildcards.insert(parent.into(), value),
            None => self.exact.insert(host.into(), value),
        };
    }

    fn remove(&mut self, host: &str) {
        match host.strip_prefix("*.") {
            Some(parent) => self.wildcards.remove(parent),
            None => self.exact.remove(host),
        };
    }

    /// Returns the value that was inserted for the same host or wildcard.
    fn get(&self, host: &str) -> Option<&T> {
        match host.strip_prefix("*.") {
            Some(parent) => self.wildcards.get(parent),
            None => self.exact.get(host),
        }
    }

    /// Returns the value for a lower-case name: its own, or that of the wildcard one level up.
    fn find(&self, name: &str) -> Option<&T> {
        self.exact
            .get(name)
            .or_else(|| name.split_once('.').and_then(|(_, parent)| self.wildcards.get(parent)))
    }

    fn is_exact(&self, name: &str) -> bool {
        self.exact.contains_key(name)
    }

    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wildcards.is_empty()
    }
}

/// Everything that is necessary to route requests and connections.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) revision: Revision,
    /// Counts the snapshots. Two plans can have the same revision, because a deadline closes access without a commit.
    pub(crate) number: u64,
    pub(crate) control_host: Option<Box<str>>,
    control_aliases: Vec<Box<str>>,
    routes: ByName<Arc<Route>>,
    /// The routes of the plan, from which `routes` are built.
    planned: SharedMap<HostName, plan::Route>,
    /// The access settings of the routes that were built last.
    controls: Interner<AccessControl>,
    /// Open ports of the node, by number.
    pub(crate) ports: BTreeMap<PortKind, Arc<Port>>,
    private_ports: BTreeMap<(ResourceId, PortKind), Arc<Port>>,
    pub(crate) networks: BTreeMap<ResourceId, Network>,
    /// Ports with TLS passthrough, by server name.
    tls: ByName<Arc<Port>>,
    pub(crate) certificates: Certificates,
    /// Networks of proxies that can send the client's address.
    pub(crate) proxies: TrustedProxies,
    /// The sites whose targets nodes reach without a tunnel.
    pub(crate) local_sites: SharedMap<SiteId, LocalSite>,
    unlogged: BTreeSet<ResourceId>,
    pub(crate) maintenance: BTreeMap<ResourceId, Arc<MaintenanceSpec>>,
    pub(crate) operator: Arc<Operator>,
    middlewares: BTreeMap<ResourceId, Middlewares>,
}

/// The middlewares of a resource.
#[derive(Debug)]
struct Middlewares {
    names: Vec<String>,
    /// Their [`middlewares_value`].
    value: String,
    /// The number of the snapshot that has last added one.
    added_in: u64,
}

impl Middlewares {
    fn build(names: &[String], former: Option<&Self>, number: u64) -> Self {
        let known = former.filter(|former| names.iter().all(|name| former.names.contains(name)));
        let added_in = known.map_or(number, |known| known.added_in);
        Self { names: names.to_vec(), value: middlewares_value(names), added_in }
    }
}

impl Snapshot {
    /// Returns the route for a lower-case host name: its own, or that of the wildcard one level up.
    pub(crate) fn route(&self, name: &str) -> Option<&Arc<Route>> {
        self.routes.find(name)
    }

    /// Returns whether a lower-case name has a route that is not that of a wildcard.
    pub(crate) fn has_own_route(&self, name: &str) -> bool {
        self.routes.is_exact(name)
    }

    /// Returns whether a lower-case name is the control host, or one of its aliases.
    pub(crate) fn is_control_host(&self, name: &str) -> bool {
        self.control_host.iter().chain(&self.control_aliases).any(|own| **own == *name)
    }

    /// Returns the [`middlewares_value`] that requests for a lower-case name need, if its resource has middlewares.
    pub(crate) fn middlewares_of(&self, name: &str) -> Option<&str> {
        if self.middlewares.is_empty() || self.is_control_host(name) {
            return None;
        }
        self.middlewares.get(&self.route(name)?.resource).map(|middlewares| middlewares.value.as_str())
    }

    /// Returns whether a resource has got a middleware after the snapshot with this number.
    pub(crate) fn has_new_middleware(&self, resource: ResourceId, since: u64) -> bool {
        self.middlewares.get(&resource).is_some_and(|middlewares| middlewares.added_in > since)
    }

    /// Returns whether a TLS handshake for a lower-case name can succeed, now or when its certificate exists.
    pub(crate) fn knows(&self, name: &str) -> bool {
        let own = self.is_control_host(name);
        own || self.certificates.find(name).is_some()
            || self.routes.find(name).is_some()
            || self.tls.find(name).is_some()
    }

    /// Returns whether the requests of a resource are logged, and not only counted.
    pub(crate) fn is_logged(&self, resource: ResourceId) -> bool {
        !self.unlogged.contains(&resource)
    }

    /// Returns a private or public TCP or UDP port of a resource.
    pub(crate) fn port_of(&self, resource: ResourceId, kind: PortKind) -> Option<&Arc<Port>> {
        self.private_ports
            .get(&(resource, kind))
            .or_else(|| self.ports.get(&kind).filter(|port| port.route.resource == resource))
    }

    /// Returns the current form of a port from an earlier snapshot, also of one with TLS passthrough.
    pub(crate) fn successor_of(&self, port: &Port) -> Option<&Arc<Port>> {
        let resource = port.route.resource;
        self.port_of(resource, port.kind).or_else(|| {
            let tls = self.tls.get(port.host.as_str());
            tls.filter(|tls| tls.kind == port.kind && tls.route.resource == resource)
        })
    }

    /// Returns whether any port uses TLS passthrough.
    pub(crate) fn passes_tls(&self) -> bool {
        !self.tls.is_empty()
    }

    /// Returns the port with TLS passthrough for a lower-case server name. A wildcard does not apply to names with
    /// their own route, and never to the control host.
    pub(crate) fn tls(&self, name: &str) -> Option<&Arc<Port>> {
        let own = self.is_control_host(name);
        self.tls.find(name).filter(|_| !own && (self.tls.is_exact(name) || !self.routes.is_exact(name)))
    }

    /// `former` is the previous snapshot. Only the routes that differ from its plan are built.
    pub(crate) fn build(
        revision: Revision,
        plan: &EdgePlan,
        pools: &Pools,
        states: &PortStates,
        certificates: Certificates,
        former: &Self,
    ) -> Self {
        let number = former.number + 1;
        let middlewares = |(id, names): (&ResourceId, &Vec<String>)| {
            (*id, Middlewares::build(names, former.middlewares.get(id), number))
        };
        let mut snapshot = Self {
            revision,
            number,
            control_host: plan.control_host.as_ref().map(|host| host.as_str().into()),
            control_aliases: plan.control_aliases.iter().map(|host| host.as_str().into()).collect(),
            routes: former.routes.clone(),
            planned: plan.routes.clone(),
            controls: former.controls.clone(),
            certificates,
            proxies: plan.proxies.clone(),
            local_sites: plan.local_sites.clone(),
            unlogged: plan.unlogged.clone(),
            maintenance: plan.maintenance.clone(),
            operator: Arc::clone(&plan.operator),
            middlewares: plan.middlewares.iter().map(middlewares).collect(),
            ..Self::default()
        };
        for change in former.planned.changes(&plan.routes) {
            let host = change.key.as_str();
            let former = former.routes.get(host).map(|route| &**route);
            match change.after {
                Some(planned) => {
                    snapshot.routes.insert(host, Route::build(planned, pools, &mut snapshot.controls, former))
                }
                None => snapshot.routes.remove(host),
            }
        }
        for (planned, is_private) in all_ports(plan) {
            let route = Route::build(&planned.route, pools, &mut snapshot.controls, None);
            let state = states
                .get(&(planned.kind, route.resource, is_private))
                .cloned()
                .unwrap_or_else(PortState::new);
            let host = planned.host.clone();
            let kind = planned.kind;
            let port = Arc::new(Port {
                host,
                kind,
                rules: planned.rules.clone(),
                is_private,
                admits_networks: planned.admits_networks,
                route,
                state,
                in_network: None,
            });
            match planned.kind {
                kind if is_private => {
                    drop(snapshot.private_ports.insert((planned.route.resource, kind), port))
                }
                PortKind::Tls => snapshot.tls.insert(planned.host.as_str(), port),
                kind => drop(snapshot.ports.insert(kind, port)),
            }
        }
        for (id, spec) in &plan.networks {
            let former = former.networks.get(id);
            let Some(host) = host_of(plan, *id, former.map(|network| &network.host)) else { continue };
            let Some(route) = snapshot.routes.get(host.as_str()).cloned() else { continue };
            let state = former.map_or_else(PortState::new, |network| Arc::clone(&network.state));
            snapshot
                .networks
                .insert(*id, Network { host: host.clone(), spec: Arc::clone(spec), route, state });
        }
        snapshot
    }
}

/// Returns the name of a resource without aliases. It searches all routes only if that is not the `former` one.
fn host_of<'a>(
    plan: &'a EdgePlan,
    resource: ResourceId,
    former: Option<&'a HostName>,
) -> Option<&'a HostName> {
    former
        .filter(|host| plan.routes.get(host).is_some_and(|route| route.resource == resource))
        .or_else(|| plan.routes.iter().find(|(_, route)| route.resource == resource).map(|(host, _)| host))
}

#[cfg(test)]
mod tests;
