//! Asks the checks of the edge which sample visitors get in.

use std::{collections::BTreeSet, time::Duration};

use pangolin_core::{
    ClusterState, HostName, NodeId, Plan, Timestamp,
    access::{
        Access, AccessPolicy, Location, RequestFacts, RequestKind, Session, check_access,
        device::ClientDevice,
        ports::{PortEntry, PortGuard},
        sign_in::roles_in,
    },
    model::{Key, ResourceSpec, Spec},
    plan::serving_resource,
};

use super::lab::{email, full_name, hash};
use crate::facts::{host, slug};

/// Each visitor has one way to get in, except the first.
const VISITORS: [&str; 10] =
    ["anyone", "alice", "bob", "carol", "guest", "pin1", "pin2", "pin3", "pin012345", "pin654321"];
const CLIENTS: [[u8; 4]; 3] = [[192, 0, 2, 1], [198, 51, 100, 1], [203, 0, 113, 1]];

/// A host name that a node serves.
struct ServedName<'a> {
    state: &'a ClusterState,
    host: HostName,
    spec: &'a ResourceSpec,
    /// `None`: the edge checks nothing.
    policy: Option<AccessPolicy>,
}

impl<'a> ServedName<'a> {
    fn find(state: &'a ClusterState, plan: &Plan, name: &str) -> Option<Self> {
        let host = host(&full_name(name));
        let spec = state.get::<ResourceSpec>(&Key::Resource(serving_resource(state, &host)?.id))?;
        let access = plan.edge.routes.get(&host).expect("a route").access.as_ref();
        let policy = access.map(|access| access.policy().expect("valid rules"));
        Some(Self { state, host, spec, policy })
    }

    fn admits(&self, visitor: &str, path: &str, has_device: bool) -> bool {
        let Some(policy) = &self.policy else { return true };
        let address = email(visitor);
        let user = self.state.users().values().find(|user| user.email == address);
        let roles = user.map(|user| roles_in(self.state, user, &slug("acme")));
        let until = Timestamp(9);
        let device = ClientDevice::Known { person: None, until };
        let entered = visitor.strip_prefix("pin").map(hash);
        let knows_pin = self.spec.access.pin.as_ref().is_some_and(|pin| Some(&pin.0) == entered.as_ref());
        let request = RequestFacts {
            now: Timestamp(1),
            host: &self.host,
            method: "GET",
            method_override: None,
            path,
            client: CLIENTS[0].into(),
            place: Location::default(),
            kind: RequestKind::Page,
            origin: None,
            cross_origin: false,
            session: roles.as_deref().map(|roles| Session::Open {
                user: &address,
                roles,
                factors: 2,
                until,
                idle: Duration::ZERO,
            }),
            pin: policy.pin.filter(|_| knows_pin),
            password: None,
            basic: None,
            mail: (visitor == "guest").then_some("guest@example.org"),
            link: None,
            token: None,
            personal_token: None,
            network: Default::default(),
            token_in_basic: false,
            device: has_device.then_some(&device),
            failures: 0,
            isolated: Duration::ZERO,
        };
        matches!(check_access(policy, &request).access, Access::Allow(_))
    }

    /// Returns the addresses that can connect to a port.
    fn clients(&self) -> Vec<String> {
        let is_admitted = |client: &[u8; 4]| {
            self.spec.ports.iter().any(|(name, port)| {
                let guard =
                    PortGuard { rules: &port.rules(name.0), is_private: false, admits_networks: false };
                guard.entry((*client).into(), false) == PortEntry::Open
            })
        };
        CLIENTS
            .into_iter()
            .filter(is_admitted)
            .map(|client| std::net::IpAddr::from(client).to_string())
            .collect()
    }
}

/// Lists the visitors without a device who can open a name, and then the addresses that can connect to its port.
pub(super) fn visitors_of(state: &ClusterState, name: &str) -> String {
    let plan = pangolin_core::plan(state, NodeId(1));
    let Some(served) = ServedName::find(state, &plan, name) else { return "not served".to_owned() };
    let mut found: Vec<String> = VISITORS
        .into_iter()
        .filter(|visitor| served.admits(visitor, "/", false))
        .map(str::to_owned)
        .collect();
    if found.len() == VISITORS.len() {
        found.truncate(1);
    }
    found.extend(served.clients());
    found.join(" ")
}

/// Describes all sample requests and connections that get in, and the targets that they can reach.
pub(super) fn admitted(state: &ClusterState) -> BTreeSet<String> {
    let plan = pangolin_core::plan(state, NodeId(1));
    let mut found = BTreeSet::new();
    for name in ["wiki", "alias", "demo", "shop"] {
        let Some(served) = ServedName::find(state, &plan, name) else { continue };
        for path in ["/", "/a", "/b", "/c"] {
            for has_device in [false, true] {
                let visitors =
                    VISITORS.into_iter().filter(|visitor| served.admits(visitor, path, has_device));
                found.extend(
                    visitors.map(|visitor| format!("{visitor} at {name}{path}, device: {has_device}")),
                );
            }
        }
        found.extend(served.clients().into_iter().map(|client| format!("{client} at the port of {name}")));
    }
    for spec in state.specs().values() {
        if let Spec::Target(target) = spec
            && target.enabled
            && state.resources()[&target.resource_id].enabled
        {
            found.insert(format!("the target with the port {}", target.port));
        }
    }
    found
}
