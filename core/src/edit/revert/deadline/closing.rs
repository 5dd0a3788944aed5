//! Limits settings to those whom two versions both admit.

use std::sync::Arc;

use super::rules::with_denials;
use crate::{
    model::{PortName, PortSpec, ResourceSpec, Spec, traffic::PortKind},
    state::{ClusterState, without_new_access},
};

/// Returns settings that are close to `wanted`, and admit only those whom `wanted` and `current` admit.
///
/// Of two values without a common part, such as two PINs, a restore keeps the current one. Here, that is the temporary one.
pub(super) fn strictest(wanted: &Spec, current: &Spec, state: &ClusterState) -> Spec {
    let mut spec = without_new_access(wanted, current, state);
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
        }
        _ => {}
    }
    spec
}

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

fn is_within(port: &PortSpec, limit: Option<&PortSpec>) -> bool {
    limit.is_none_or(|limit| {
        !limit.is_limited()
            || port.allow.iter().all(|network| limit.allow.iter().any(|outer| outer.contains(network)))
    })
}
