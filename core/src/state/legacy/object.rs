//! Turns a change of one object at feature level 2 into the commands for its parts.

use crate::{
    model::{
        Body, Object, Refusal,
        access::{AccessChange, AccountChange, IdentityChange},
        cluster::tunnels::{Capacity, TunnelsChange},
        legacy::{
            CatalogChange, Patch, RetiredAccess, RetiredAccount, RetiredBody, RetiredIdentity,
            RetiredTunnels, RoutingChange, TargetPatch, TrafficChange,
        },
        record::Autopilot,
        traffic::Share,
    },
    state::ClusterState,
};

impl Patch {
    /// Returns commands that set all settings of the object. Settings that are not in the patch have their current
    /// value.
    pub(crate) fn whole(&self, object: &Object, state: &ClusterState) -> Result<Vec<Body>, Refusal> {
        let missing = || Refusal::NotFound(object.clone());
        let catalog = |change| vec![Body::Retired(RetiredBody::Catalog(Box::new(change)))];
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
                    let before = state.publishing.traffic.share(id);
                    let share = Share {
                        weight: weight.unwrap_or(before.weight),
                        priority: priority.unwrap_or(before.priority),
                    };
                    let change = TrafficChange::ShareSet { target: id, share };
                    whole.push(Body::Retired(RetiredBody::Traffic(Box::new(change))));
                }
                whole
            }
            (Self::RoutedTarget(patch, routing), &Object::Target(target)) => {
                let mut whole = Self::Target(patch.clone()).whole(object, state)?;
                let routing = routing.over(&state.publishing.routing.target(target))?;
                whole.push(Body::Retired(RetiredBody::Routing(Box::new(RoutingChange::TargetSet {
                    target,
                    routing,
                }))));
                whole
            }
            (Self::Access { enabled, settings }, &Object::Resource(resource)) => {
                let mut whole = match enabled {
                    Some(_) => Self::Resource { name: None, enabled: *enabled }.whole(object, state)?,
                    None => Vec::new(),
                };
                let change =
                    AccessChange::Retired(RetiredAccess::Set { resource, settings: settings.clone() });
                whole.push(Body::Access(Box::new(change)));
                whole
            }
            (Self::AccessOfUsers { enabled, settings, sign_in }, &Object::Resource(resource)) => {
                let mut whole = match enabled {
                    Some(_) => Self::Resource { name: None, enabled: *enabled }.whole(object, state)?,
                    None => Vec::new(),
                };
                let settings = settings.clone();
                let sign_in = sign_in.clone();
                let change =
                    AccountChange::Retired(RetiredAccount::AccessSet { resource, settings, sign_in });
                whole.push(Body::Account(Box::new(change)));
                whole
            }
            (Self::AccessOfGuests { settings, sign_in, guests }, &Object::Resource(resource)) => {
                let settings = settings.clone();
                let sign_in = sign_in.clone();
                let guests = guests.clone();
                let change = IdentityChange::Retired(RetiredIdentity::AccessSet {
                    resource,
                    settings,
                    sign_in,
                    guests,
                });
                vec![Body::Identity(Box::new(change))]
            }
            (Self::Node { weight, sites }, &Object::Node(node)) => {
                let before = state.tunnels().capacity(node);
                let weight = weight.unwrap_or(before.weight);
                let capacity = Capacity { weight, sites: sites.unwrap_or(before.sites) };
                vec![Body::Tunnels(Box::new(TunnelsChange::Retired(RetiredTunnels::CapacitySet {
                    node,
                    capacity,
                })))]
            }
            (Self::Port(kind, patch), &Object::Resource(resource)) => {
                let before = state.publishing.traffic.ports.get(&(resource, *kind));
                let before = before
                    .ok_or_else(|| Refusal::Invalid(format!("{kind} is not open for resource {resource}")))?;
                let change = TrafficChange::PortOpened { resource, kind: *kind, rules: patch.over(before) };
                vec![Body::Retired(RetiredBody::Traffic(Box::new(change)))]
            }
            (Self::Autopilot { stable_ms, exchange_after_s, remove_after_s }, Object::Cluster) => {
                let before = state.autopilot();
                vec![Body::Retired(RetiredBody::AutopilotChanged(Autopilot {
                    stable_ms: stable_ms.unwrap_or(before.stable_ms),
                    exchange_after_s: exchange_after_s.unwrap_or(before.exchange_after_s),
                    remove_after_s: remove_after_s.unwrap_or(before.remove_after_s),
                }))]
            }
            _ => return Err(Refusal::Invalid(format!("{object} does not have these settings"))),
        })
    }
}
