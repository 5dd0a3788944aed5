//! Limits settings to those whom two versions both admit.
//!
//! There are three levels, and each starts from the result of the previous one. [`without_new_access`] removes the
//! access that the limit refuses. [`within`] also keeps the requirements of the wanted settings. [`strictest`] also
//! keeps their rules that deny, and removes the secrets that they don't contain and the ports that allow more networks
//! than they do. If no settings can express both limits, the resource is disabled, so that it admits nobody.

use std::sync::Arc;

use super::rules::with_denials;
use crate::{
    model::{
        AccessSpec, NetworkSpec, OfKind as _, PortName, PortSpec, ResourceSpec, Spec, access::VpnAccess,
        traffic::PortKind,
    },
    state::{ClusterState, without_new_access},
};

/// Returns `wanted` without the access that `limit` refuses. Unlike a restore, it never trades a requirement of
/// `wanted` for one of `limit`: it keeps both, or disables the resource if they exclude each other.
pub(super) fn within(wanted: &Spec, limit: &Spec, state: &ClusterState) -> Spec {
    let mut spec = without_new_access(wanted, limit, state);
    if let (Spec::Resource(resource), Spec::Resource(wanted)) = (&mut spec, wanted) {
        let resource = Arc::make_mut(resource);
        let has_all = wanted.middlewares.iter().all(|name| resource.middlewares.contains(name));
        if resource.uses_vpn() || resource.ports.contains_key(&PortName(PortKind::Tls)) {
            resource.enabled &= has_all;
        } else if !has_all {
            resource.middlewares.retain(|name| !wanted.middlewares.contains(name));
            resource.middlewares.extend(wanted.middlewares.iter().cloned());
        }
        resource.enabled &= wanted.access.vpn != VpnAccess::Only || resource.access.vpn == VpnAccess::Only;
        keep_second_factor(&mut resource.access, &wanted.access);
    }
    spec
}

/// Requires a second factor if `old` does. The requirement is stored with the people, but also applies without any. It
/// turns off the PIN and similar methods.
pub(super) fn keep_second_factor(access: &mut AccessSpec, old: &AccessSpec) {
    if !old.public && old.sign_in.as_ref().is_some_and(|users| users.second_factor) {
        access.sign_in.get_or_insert_default().second_factor = true;
    }
}

/// Returns settings that are close to `wanted`, and admit only those whom `wanted` and `current` admit.
///
/// Of two values without a common part, such as two PINs, a restore keeps the current one. Here, that is the temporary
/// one.
pub(super) fn strictest(wanted: &Spec, current: &Spec, state: &ClusterState) -> Spec {
    let mut spec = within(wanted, current, state);
    match (&mut spec, wanted) {
        (Spec::Org(org), Spec::Org(wanted)) => {
            let rules = with_denials(&org.rules, &wanted.rules);
            Arc::make_mut(org).rules = rules;
        }
        (Spec::Resource(resource), Spec::Resource(limit)) => {
            let resource = Arc::make_mut(resource);
            limit_resource(resource, limit);
            let with_network =
                ResourceSpec { network: resource.network.clone(), ..ResourceSpec::clone(limit) }.into();
            resource.enabled &= without_new_access(&with_network, wanted, state) == with_network;
            if let Some(larger) = larger_inner_network(limit, current, state) {
                if let Some(network) = &mut resource.network {
                    network.addresses = larger.addresses;
                }
                resource.enabled = false;
            }
        }
        _ => {}
    }
    spec
}

/// Inside another network, fewer addresses are not less access: the people of that network get the others. So only the
/// larger of two versions, while it is disabled, refuses all whom one of them refuses.
fn larger_inner_network<'a>(
    one: &'a ResourceSpec,
    other: &'a Spec,
    state: &ClusterState,
) -> Option<&'a NetworkSpec> {
    let one = one.network.as_deref()?;
    let other = ResourceSpec::of(other)?.network.as_deref()?;
    let larger = if one.surrounds(other) {
        one
    } else if other.surrounds(one) {
        other
    } else {
        return None;
    };
    state.networks_at(larger.site_id).any(|(_, outer)| outer.surrounds(larger)).then_some(larger)
}

/// Adds the rules of `limit` that deny, and removes the secrets and ports that `limit` would refuse.
fn limit_resource(resource: &mut ResourceSpec, limit: &ResourceSpec) {
    let access = &mut resource.access;
    access.rules = with_denials(&access.rules, &limit.access.rules);
    // The PIN of a public resource works again when another deadline protects it.
    if access.public || !limit.access.public {
        access.pin.take_if(|pin| limit.access.pin.as_ref() != Some(pin));
        access.password.take_if(|hash| limit.access.password.as_ref() != Some(hash));
        access.basic.retain(|user, hash| limit.access.basic.get(user) == Some(hash));
    }
    // Without the port tls, the edge would serve the name to all networks.
    let tls = PortName(PortKind::Tls);
    resource.enabled &= resource.ports.get(&tls).is_none_or(|port| is_within(port, limit.ports.get(&tls)));
    resource.ports.retain(|name, port| *name == tls || is_within(port, limit.ports.get(name)));
    resource.private_ports.retain(|name, port| is_within(port, limit.private_ports.get(name)));
}

/// Returns whether each allowed network of a port is inside one of `limit`. A missing or unlimited `limit` accepts all.
fn is_within(port: &PortSpec, limit: Option<&PortSpec>) -> bool {
    limit.is_none_or(|limit| {
        !limit.is_limited()
            || port.allow.iter().all(|network| limit.allow.iter().any(|outer| outer.contains(network)))
    })
}
