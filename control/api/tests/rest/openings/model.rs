//! Asks which visitors reach which names and ports. It reads the plan of the edge, and knows nothing about the judge.

use std::{collections::BTreeMap, net::IpAddr};

use pangolin_core::{
    ClusterState, HostName, NodeId, ResourceId, Timestamp,
    access::{
        Access, AccessPolicy, Basic, Location, Pass, RequestFacts, RequestKind, Session, check_access,
        sign_in::roles_in,
    },
    model::traffic::PortKind,
    plan::{EdgePlan, Route},
};

pub(super) const DOMAIN: &str = "lab.example.org";
/// Only a wildcard can serve the last name.
const NAMES: [&str; 4] = ["app", "b", "c", "other"];
const VISITORS: [&str; 12] = [
    "anyone",
    "pin",
    "password",
    "basic",
    "link",
    "guest bob",
    "ada 1",
    "ada 2",
    "ada 2 vpn",
    "ada 2 tv",
    "bob 1",
    "bob 2",
];
/// The address of each client, and whether it comes through the proxy.
const CLIENTS: [([u8; 4], bool); 3] =
    [([192, 0, 2, 1], false), ([198, 51, 100, 1], false), ([192, 0, 2, 1], true)];
/// The path of a visit to a private port or a network.
const PRIVATE_PORT: &str = "private port";
const PROXY: [u8; 4] = [10, 0, 0, 1];

/// One attempt of a visitor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Visit {
    /// A host name, or a port.
    pub(super) place: String,
    /// What the visitor knows, or the user with the number of factors. Instead of a session, `vpn` has a profile, and `tv` is in a
    /// network that the user has admitted.
    pub(super) visitor: &'static str,
    pub(super) client: usize,
    pub(super) path: &'static str,
}

/// The visits that reach a target, with its resource.
pub(super) type Reached = BTreeMap<Visit, ResourceId>;

pub(super) fn reached(state: &ClusterState) -> Reached {
    let plan = pangolin_core::plan(state, NodeId(1)).edge;
    let mut found = BTreeMap::new();
    let is_trusted = !state.cluster_spec().expect("a cluster").proxies.is_empty();
    for (client, (address, is_proxied)) in CLIENTS.into_iter().enumerate() {
        let peer = IpAddr::from(if is_proxied { PROXY } else { address });
        let is_banned =
            plan.bans.by_operator(Some(&"lab".parse().expect("a name")), peer, Timestamp(1)).is_some();
        for port in plan.ports.iter().filter(|port| port.kind != PortKind::Tls && !is_banned) {
            if port.rules.admits(peer)
                && !(port.admits_networks && port.rules.allow.is_empty())
                && !port.route.targets.is_empty()
            {
                found.insert(
                    Visit { place: port.kind.to_string(), visitor: "anyone", client, path: "" },
                    port.route.resource,
                );
            }
        }
        for port in
            plan.private_ports.iter().filter(|port| port.rules.admits(peer) && !port.route.targets.is_empty())
        {
            let visit =
                Visit { place: port.host.to_string(), visitor: "ada 2 vpn", client, path: PRIVATE_PORT };
            let route = plan
                .routes
                .get(&port.host)
                .filter(|route| route.access.is_some() && admits(state, route, &port.host, &visit, peer));
            found.extend(route.map(|route| (visit, route.resource)));
        }
        for resource in plan.networks.keys() {
            let host = &state.resources()[resource].host;
            let visit = Visit { place: host.to_string(), visitor: "ada 2 vpn", client, path: PRIVATE_PORT };
            let route = plan.routes.get(host).filter(|route| route.access.is_some());
            if route.is_some_and(|route| admits(state, route, host, &visit, peer)) {
                found.insert(visit, *resource);
            }
        }
        for name in NAMES.into_iter().filter(|_| !is_banned) {
            let host: HostName = format!("{name}.{DOMAIN}").parse().expect("a name");
            for (visitor, path) in
                VISITORS.into_iter().flat_map(|visitor| [(visitor, "/"), (visitor, "/admin")])
            {
                let visit = Visit { place: host.to_string(), visitor, client, path };
                let address = if is_trusted { address.into() } else { peer };
                let route = route(&plan, &host, peer, |route| admits(state, route, &host, &visit, address));
                found.extend(
                    route.filter(|route| !route.targets.is_empty()).map(|route| (visit, route.resource)),
                );
            }
        }
    }
    found
}

/// Returns the route of a request that is not refused. Middlewares refuse everyone.
fn route<'a>(
    plan: &'a EdgePlan,
    host: &HostName,
    peer: IpAddr,
    admits: impl Fn(&Route) -> bool,
) -> Option<&'a Route> {
    let wildcard: HostName = format!("*.{DOMAIN}").parse().expect("a name");
    for name in [host, &wildcard] {
        if let Some(port) = plan.ports.iter().find(|port| port.kind == PortKind::Tls && port.host == *name) {
            return port.rules.admits(peer).then_some(&port.route);
        }
        if let Some(route) = plan.routes.get(name) {
            return (!plan.middlewares.contains_key(&route.resource) && admits(route)).then_some(route);
        }
    }
    None
}

fn admits(state: &ClusterState, route: &Route, host: &HostName, visit: &Visit, client: IpAddr) -> bool {
    let Some(access) = &route.access else { return true };
    let policy: AccessPolicy = access.policy().expect("valid rules");
    let policy = if visit.path == PRIVATE_PORT { policy.for_ports(true) } else { policy };
    let is = |visitor: &str| visit.visitor == visitor;
    let (name, factors) = visit.visitor.split_once(' ').unwrap_or_default();
    let user =
        state.user_with_email(&format!("{name}@example.com")).filter(|user| !state.is_suspended(user.id));
    let roles = user.map(|user| roles_in(state, user, &"lab".parse().expect("a name"))).unwrap_or_default();
    let guest = "bob@example.com";
    let is_locked_out = state.user_with_email(guest).is_some_and(|user| state.is_suspended(user.id));
    let mut request = RequestFacts {
        now: Timestamp(1),
        host,
        method: "GET",
        method_override: None,
        path: visit.path,
        client,
        place: Location::default(),
        kind: RequestKind::Page,
        origin: None,
        cross_origin: false,
        session: user.map(|user| Session::Open {
            user: &user.email,
            roles: &roles,
            factors: factors[..1].parse().expect("a number"),
            until: Timestamp(9),
            idle: std::time::Duration::ZERO,
        }),
        pin: policy.pin.filter(|_| is("pin")),
        password: policy.password.filter(|_| is("password")),
        basic: (is("basic") && policy.basic).then_some(Basic::Correct),
        mail: (is("guest bob") && !is_locked_out).then_some(guest),
        link: (is("link") && !access.keys.is_empty()).then_some(Pass::Known { until: None, has_uses: true }),
        token: None,
        personal_token: None,
        network: Default::default(),
        token_in_basic: false,
        device: None,
        failures: 0,
        isolated: std::time::Duration::ZERO,
    };
    request.network.profile = request.session.take_if(|_| is("ada 2 vpn"));
    let is_listed =
        access.sign_in.as_ref().zip(user).is_some_and(|(list, user)| list.allows(&user.email, &roles));
    request.network.admitted_until =
        request.session.take_if(|_| is("ada 2 tv")).filter(|_| is_listed).map(|_| Timestamp(9));
    let has_access =
        |request: &RequestFacts<'_>| matches!(check_access(&policy, request).access, Access::Allow(_));
    // An address gives no access through the VPN, but the visitor can turn the VPN off.
    has_access(&request) || (request.network.profile.take().is_some() && has_access(&request))
}
