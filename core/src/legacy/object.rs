//! Changes of single objects. Settings that a change does not contain keep their value.

use std::collections::BTreeSet;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{
    commands::{CatalogChange, RoutingChange, TrafficChange},
    tables::TargetRoutingPatch,
};
use crate::{
    access::{
        AccessChange, AccessSettings,
        account::{AccountChange, SignIn},
        identity::IdentityChange,
    },
    cluster::tunnels::{Capacity, TunnelsChange},
    command::Body,
    feature,
    model::traffic::{PortKind, PortRules, ProxyProtocol, Share},
    outcome::{Object, Refusal},
    record::{Autopilot, Digest, HealthCheck, Method},
    state::ClusterState,
};

/// A change of an object. See [`Body::Object`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectChange {
    /// If this is set, the change is refused unless the object still has this [tag](ClusterState::tag).
    pub condition: Option<(Object, Digest)>,
    /// The change.
    pub action: Action,
}

/// An action on an object. It is applied completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Applies a change of the catalog.
    Catalog(CatalogChange),
    /// Creates an object with these settings.
    Create(CatalogChange, Patch),
    /// Changes these settings, and keeps the others.
    Update(Object, Patch),
}

/// Settings of an object. `None` keeps the current value, or means the default for a new object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Patch {
    /// Settings of a user.
    User {
        /// Display name.
        name: Option<String>,
        /// Whether the user has all permissions.
        administrator: Option<bool>,
    },
    /// Settings of a site.
    Site {
        /// Display name.
        name: Option<String>,
        /// A disabled site has no tunnel.
        enabled: Option<bool>,
    },
    /// Settings of a resource.
    Resource {
        /// Display name.
        name: Option<String>,
        /// A disabled resource is neither in DNS nor routed.
        enabled: Option<bool>,
    },
    /// Settings of a target.
    Target(TargetPatch),
    /// Capacity of a node.
    Node {
        /// Share of the sites, relative to the weights of the other nodes.
        weight: Option<u16>,
        /// Maximum number of sites while other nodes have free capacity. `Some(None)`: unlimited.
        sites: Option<Option<u32>>,
    },
    /// Settings of an open port.
    Port(PortKind, PortPatch),
    /// Settings for the automatic management of voters, see [`Autopilot`].
    Autopilot {
        /// In milliseconds.
        stable_ms: Option<u32>,
        /// In seconds. `Some(None)`: never.
        exchange_after_s: Option<Option<u32>>,
        /// In seconds. `Some(None)`: never.
        remove_after_s: Option<Option<u32>>,
    },
    /// Settings of a target, including its paths and changes in requests.
    RoutedTarget(TargetPatch, TargetRoutingPatch),
    /// Settings of a resource, including access control.
    Access {
        /// A disabled resource is neither in DNS nor routed.
        enabled: Option<bool>,
        /// All access settings. `None`: the resource is public.
        settings: Option<Box<AccessSettings>>,
    },
    /// Settings of a resource, including access control and the users with access.
    AccessOfUsers {
        /// A disabled resource is neither in DNS nor routed.
        enabled: Option<bool>,
        /// All access settings. `None`: the resource is public.
        settings: Option<Box<AccessSettings>>,
        /// Which users have access. `None`: accounts give no access.
        sign_in: Option<SignIn>,
    },
    /// Settings of a resource, including access control, the users and the guests with access.
    AccessOfGuests {
        /// All access settings. `None`: the resource is public.
        settings: Option<Box<AccessSettings>>,
        /// Which users have access. `None`: accounts give no access.
        sign_in: Option<SignIn>,
        /// See [`IdentityChange::AccessSet`].
        guests: BTreeSet<String>,
    },
}

/// Settings of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetPatch {
    /// Protocol of the target.
    pub method: Option<Method>,
    /// Host name or address as seen from the site.
    pub host: Option<String>,
    /// Port of the service.
    pub port: Option<u16>,
    /// A disabled target gets no traffic.
    pub enabled: Option<bool>,
    /// Health check. `Some(None)`: no health check.
    pub health_check: Option<Option<HealthCheckPatch>>,
    /// See [`Share::weight`].
    pub weight: Option<u16>,
    /// See [`Share::priority`].
    pub priority: Option<u8>,
}

/// Settings of a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheckPatch {
    /// Path of the HTTP request. `Some(None)`: a successful TCP connection is sufficient.
    pub path: Option<Option<String>>,
    /// Seconds between checks.
    pub interval: Option<u32>,
    /// Timeout of one check, in seconds.
    pub timeout: Option<u32>,
    /// Number of consecutive failures after which a target is unhealthy.
    pub unhealthy_threshold: Option<u32>,
}

/// Settings of an open port; see [`PortRules`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortPatch {
    /// `Some(None)`: targets do not get the client's address.
    pub proxy_protocol: Option<Option<ProxyProtocol>>,
    /// Allowed clients. Empty: all.
    pub allow: Option<Vec<IpNet>>,
    /// Denied clients.
    pub deny: Option<Vec<IpNet>>,
    /// Maximum number of simultaneous connections or UDP flows per node.
    pub connections: Option<u32>,
    /// Maximum number of them from one source.
    pub per_source: Option<u32>,
    /// Seconds without data after which a connection is closed.
    pub idle: Option<u32>,
}

impl ObjectChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match &self.action {
            Action::Catalog(_) => "ObjectChanged",
            Action::Create(..) => "ObjectCreated",
            Action::Update(..) => "ObjectUpdated",
        }
    }

    /// Returns the command to propose. During an upgrade, nodes with the previous version do not support this one. So
    /// an older command is used if it has the same effect on this state.
    ///
    /// # Errors
    /// The object does not exist.
    pub fn into_body(self, state: &ClusterState) -> Result<Body, Refusal> {
        if state.feature_level() < feature::SECOND
            && let Self { condition: None, action: Action::Update(object, patch) } = &self
        {
            let mut whole = patch.whole(object, state)?;
            if let (Some(only), true) = (whole.pop(), whole.is_empty()) {
                return Ok(only);
            }
        }
        Ok(Body::Object(Box::new(self)))
    }
}

impl Patch {
    /// Returns commands that set all settings of the object. Settings that are not in the patch have their current
    /// value.
    pub(crate) fn whole(&self, object: &Object, state: &ClusterState) -> Result<Vec<Body>, Refusal> {
        let missing = || Refusal::NotFound(object.clone());
        let catalog = |change| vec![Body::Catalog(Box::new(change))];
        Ok(match (self, object) {
            (Self::User { name, administrator }, &Object::User(id)) => {
                let user = state.users().get(&id).ok_or_else(missing)?;
                let name = name.as_ref().unwrap_or(&user.name).clone();
                let administrator = administrator.unwrap_or(user.administrator);
                catalog(CatalogChange::UserChanged { id, name, administrator })
            }
            (Self::Site { name, enabled }, &Object::Site(id)) => {
                let site = state.sites().get(&id).ok_or_else(missing)?;
                let name = name.as_ref().unwrap_or(&site.name).clone();
                catalog(CatalogChange::SiteChanged { id, name, enabled: enabled.unwrap_or(site.enabled) })
            }
            (Self::Resource { name, enabled }, &Object::Resource(id)) => {
                let resource = state.resources().get(&id).ok_or_else(missing)?;
                let name = name.as_ref().unwrap_or(&resource.name).clone();
                let enabled = enabled.unwrap_or(resource.enabled);
                catalog(CatalogChange::ResourceChanged { id, name, enabled })
            }
            (Self::Target(patch), &Object::Target(id)) => {
                let target = state.targets().get(&id).ok_or_else(missing)?;
                let TargetPatch { method, host, port, enabled, health_check, weight, priority } = patch;
                let mut whole = Vec::new();
                if method.is_some()
                    || host.is_some()
                    || port.is_some()
                    || enabled.is_some()
                    || health_check.is_some()
                {
                    let before = target.health_check.as_ref();
                    whole = catalog(CatalogChange::TargetChanged {
                        id,
                        method: method.unwrap_or(target.method),
                        host: host.as_ref().unwrap_or(&target.host).clone(),
                        port: port.unwrap_or(target.port),
                        enabled: enabled.unwrap_or(target.enabled),
                        health_check: match health_check {
                            None => before.cloned(),
                            Some(check) => check.as_ref().map(|check| check.over(before)),
                        },
                    });
                }
                if weight.is_some() || priority.is_some() {
                    let before = state.traffic.share(id);
                    let share = Share {
                        weight: weight.unwrap_or(before.weight),
                        priority: priority.unwrap_or(before.priority),
                    };
                    let change = TrafficChange::ShareSet { target: id, share };
                    whole.push(Body::Traffic(Box::new(change)));
                }
                whole
            }
            (Self::RoutedTarget(patch, routing), &Object::Target(target)) => {
                let mut whole = Self::Target(patch.clone()).whole(object, state)?;
                let routing = routing.over(&state.routing.target(target))?;
                whole.push(Body::Routing(Box::new(RoutingChange::TargetSet { target, routing })));
                whole
            }
            (Self::Access { enabled, settings }, &Object::Resource(resource)) => {
                let mut whole = match enabled {
                    Some(_) => Self::Resource { name: None, enabled: *enabled }.whole(object, state)?,
                    None => Vec::new(),
                };
                let change = AccessChange::Set { resource, settings: settings.clone() };
                whole.push(Body::Access(Box::new(change)));
                whole
            }
            (Self::AccessOfUsers { enabled, settings, sign_in }, &Object::Resource(resource)) => {
                let mut whole = match enabled {
                    Some(_) => Self::Resource { name: None, enabled: *enabled }.whole(object, state)?,
                    None => Vec::new(),
                };
                let (settings, sign_in) = (settings.clone(), sign_in.clone());
                let change = AccountChange::AccessSet { resource, settings, sign_in };
                whole.push(Body::Account(Box::new(change)));
                whole
            }
            (Self::AccessOfGuests { settings, sign_in, guests }, &Object::Resource(resource)) => {
                let (settings, sign_in, guests) = (settings.clone(), sign_in.clone(), guests.clone());
                let change = IdentityChange::AccessSet { resource, settings, sign_in, guests };
                vec![Body::Identity(Box::new(change))]
            }
            (Self::Node { weight, sites }, &Object::Node(node)) => {
                let before = state.tunnels().capacity(node);
                let weight = weight.unwrap_or(before.weight);
                let capacity = Capacity { weight, sites: sites.unwrap_or(before.sites) };
                vec![Body::Tunnels(Box::new(TunnelsChange::CapacitySet { node, capacity }))]
            }
            (Self::Port(kind, patch), &Object::Resource(resource)) => {
                let before = state.traffic.ports.get(&(resource, *kind));
                let before = before
                    .ok_or_else(|| Refusal::Invalid(format!("{kind} is not open for resource {resource}")))?;
                let change = TrafficChange::PortOpened { resource, kind: *kind, rules: patch.over(before) };
                vec![Body::Traffic(Box::new(change))]
            }
            (Self::Autopilot { stable_ms, exchange_after_s, remove_after_s }, Object::Cluster) => {
                let before = state.autopilot();
                vec![Body::AutopilotChanged(Autopilot {
                    stable_ms: stable_ms.unwrap_or(before.stable_ms),
                    exchange_after_s: exchange_after_s.unwrap_or(before.exchange_after_s),
                    remove_after_s: remove_after_s.unwrap_or(before.remove_after_s),
                })]
            }
            _ => return Err(Refusal::Invalid(format!("{object} does not have these settings"))),
        })
    }
}

impl HealthCheckPatch {
    /// Returns the resulting health check. A new one starts with the defaults.
    fn over(&self, before: Option<&HealthCheck>) -> HealthCheck {
        let before = before.cloned().unwrap_or_default();
        HealthCheck {
            path: self.path.clone().unwrap_or(before.path),
            interval: self.interval.unwrap_or(before.interval),
            timeout: self.timeout.unwrap_or(before.timeout),
            unhealthy_threshold: self.unhealthy_threshold.unwrap_or(before.unhealthy_threshold),
        }
    }
}

impl From<PortRules> for PortPatch {
    fn from(PortRules { proxy_protocol, allow, deny, connections, per_source, idle }: PortRules) -> Self {
        Self {
            proxy_protocol: Some(proxy_protocol),
            allow: Some(allow),
            deny: Some(deny),
            connections: Some(connections),
            per_source: Some(per_source),
            idle: Some(idle),
        }
    }
}

impl PortPatch {
    fn over(&self, before: &PortRules) -> PortRules {
        PortRules {
            proxy_protocol: self.proxy_protocol.unwrap_or(before.proxy_protocol),
            allow: self.allow.as_ref().unwrap_or(&before.allow).clone(),
            deny: self.deny.as_ref().unwrap_or(&before.deny).clone(),
            connections: self.connections.unwrap_or(before.connections),
            per_source: self.per_source.unwrap_or(before.per_source),
            idle: self.idle.unwrap_or(before.idle),
        }
    }
}
