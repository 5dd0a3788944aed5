//! Which networks a profile routes, and which host a device means with an address.

use std::{collections::BTreeMap, net::Ipv4Addr};

use ipnet::Ipv4Net;

use super::sign_in::has_access;
use crate::{
    model::{
        NetworkSpec,
        access::{GATEWAYS_MAX, PROFILE_ROUTES_MAX, ProfileRoute, VpnSetup},
        record::User,
    },
    state::ClusterState,
    values::{HostName, ResourceId},
};

/// Returns whether one of a profile's routes leads to all addresses of `wanted`.
fn is_covered(wanted: &ProfileRoute, current: &[ProfileRoute]) -> bool {
    current
        .iter()
        .any(|route| route.resource == wanted.resource && route.addresses.contains(&wanted.addresses))
}

/// Returns the routes for a profile of a user that has the routes `current`, sorted by address.
///
/// Of equal networks, and above [`PROFILE_ROUTES_MAX`], those with a current route come first, and then the oldest ones. The others
/// work only by name. So does a later network inside that of another site, whose addresses it would take over.
#[must_use]
pub fn wanted_routes(state: &ClusterState, user: &User, current: &[ProfileRoute]) -> Vec<ProfileRoute> {
    let Some(setup) = &state.vpn().setup else { return Vec::new() };
    let candidates = state.networks().filter_map(|(id, network)| {
        let resource = state.resources().get(&id)?;
        let addresses = network.addresses;
        let overlaps_vpn = setup.network.contains(&addresses) || addresses.contains(&setup.network);
        // Administrators of the cluster have access everywhere, but no foreign organisation can divert their traffic.
        let is_member = user.memberships.contains_key(&resource.org) || state.orgs().len() == 1;
        (network.is_routable() && !overlaps_vpn && is_member && has_access(state, user, resource))
            .then_some(ProfileRoute { addresses, resource: id })
    });
    let mut candidates: Vec<ProfileRoute> = candidates.collect();
    candidates.sort_by_cached_key(|route| (!is_covered(route, current), route.resource));
    let site_of = |route: &ProfileRoute| state.network_of(route.resource).map(|network| network.site_id);
    let mut routes: BTreeMap<Ipv4Net, ProfileRoute> = BTreeMap::new();
    for route in candidates {
        let loses_addresses = |known: &ProfileRoute| {
            known.addresses.contains(&route.addresses) && site_of(known) != site_of(&route)
        };
        if routes.len() < PROFILE_ROUTES_MAX
            && (is_covered(&route, current) || !routes.values().any(loses_addresses))
        {
            routes.entry(route.addresses).or_insert(route);
        }
    }
    routes.into_values().collect()
}

/// Returns the [wanted routes](wanted_routes) that a profile lacks. A profile that is only for names lacks none.
#[must_use]
pub fn missing_routes(state: &ClusterState, profile_id: &str) -> Vec<ProfileRoute> {
    let profile =
        state.vpn().profiles.get(profile_id).filter(|_| !state.publishing.has_only_names(profile_id));
    let Some(user) = profile.and_then(|profile| state.users().get(&profile.user)) else { return Vec::new() };
    let current = state.publishing.profile_routes(profile_id);
    let mut missing = wanted_routes(state, user, current);
    missing.retain(|route| !is_covered(route, current));
    missing
}

/// Returns the address that the device of a profile means with `to`, and the network that decides about it. The caller checks the
/// access.
#[must_use]
pub fn destination(state: &ClusterState, profile_id: &str, to: Ipv4Addr) -> Option<(ResourceId, Ipv4Addr)> {
    let (named, address) = named_destination(state, profile_id, to)?;
    let smallest = smallest_inside(state, named, address);
    let user = state.vpn().profiles.get(profile_id).and_then(|profile| state.users().get(&profile.user));
    let admits = |id: &&ResourceId| {
        user.zip(state.resources().get(*id)).is_some_and(|(user, resource)| has_access(state, user, resource))
    };
    Some((*smallest.iter().find(admits).or(smallest.first()).unwrap_or(&named), address))
}

/// Returns the smallest networks of the same site that contain an address of a network, if they are smaller than that one. Disabled
/// ones count, so that they stay closed.
#[must_use]
pub fn smallest_inside(state: &ClusterState, outer: ResourceId, address: Ipv4Addr) -> Vec<ResourceId> {
    let Some(outer) = state.network_of(outer) else { return Vec::new() };
    let mut inner: Vec<_> =
        networks_inside(state, outer).filter(|(_, network)| network.addresses.contains(&address)).collect();
    let smallest = inner.iter().map(|(_, network)| network.size()).min();
    inner.retain(|(_, network)| Some(network.size()) == smallest);
    inner.into_iter().map(|(id, _)| id).collect()
}

/// Returns the smaller networks of the same site inside a network, also disabled ones.
pub(crate) fn networks_inside<'a>(
    state: &'a ClusterState,
    outer: &'a NetworkSpec,
) -> impl Iterator<Item = (ResourceId, &'a NetworkSpec)> {
    state.networks_at(outer.site_id).filter(|(_, inner)| outer.surrounds(inner))
}

/// Returns the network that the name or the route of `to` belongs to, and the address in it.
fn named_destination(state: &ClusterState, profile_id: &str, to: Ipv4Addr) -> Option<(ResourceId, Ipv4Addr)> {
    let vpn = state.vpn();
    let setup = vpn.setup.as_ref()?;
    if (0..GATEWAYS_MAX).any(|gateway| setup.range(gateway).contains(&to)) {
        let offset = VpnSetup::offset_of(to);
        let id = *vpn.resources.get(&offset)?;
        let first = state.network_of(id)?.addresses.network().to_bits();
        let position = offset.checked_sub(*vpn.offsets.get(&id)?)?;
        return Some((id, Ipv4Addr::from_bits(first.checked_add(position.into())?)));
    }
    let routes = state.publishing.profile_routes(profile_id).iter().filter(|route| {
        route.addresses.contains(&to)
            && state.network_of(route.resource).is_some_and(|network| network.addresses.contains(&to))
    });
    routes.max_by_key(|route| route.addresses.prefix_len()).map(|route| (route.resource, to))
}

/// Returns the name of an address in the network with this host name, such as `10-0-0-7.lan.example.com`.
#[must_use]
pub fn name_of(host: &HostName, address: Ipv4Addr) -> String {
    format!("{}.{host}", address.to_string().replace('.', "-"))
}
