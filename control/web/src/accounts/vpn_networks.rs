//! The networks of sites in the VPN profiles of a user: lists them, and completes a profile that lacks some.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{Response, StatusCode};
use pangolin_core::{
    Body, ClusterState, HostName, Timestamp,
    access::{
        networks::{missing_routes, name_of, wanted_routes},
        vpn::ProfileState,
    },
    model::{
        NetworkSpec,
        access::{NewProfile, ProfileRoute, VpnChange, VpnProfile, VpnSetup},
        record::User,
    },
    values::sort,
};
use pangolin_languages::tr;

use super::{
    AccountPages,
    request::{Login, PageRequest},
    settings::Failure,
};
use crate::{
    gate::response::html,
    templates::{
        vpn::ListedProfile,
        vpn_networks::{self, ReachableNetwork, RoutingPeer},
    },
};

/// Returns the name of the first host of a network.
pub(super) fn example_name(host: &HostName, network: &NetworkSpec) -> String {
    match network.addresses.hosts().next().filter(|_| network.size() > 1) {
        Some(address) => name_of(host, address),
        None => host.to_string(),
    }
}

/// Returns the networks to which a user has access, by name.
pub(super) fn reachable(state: &ClusterState, user: &User) -> Vec<ReachableNetwork> {
    let current: Vec<_> = state
        .publishing()
        .profiles_of(user.id)
        .flat_map(|(id, _)| state.publishing().profile_routes(id))
        .copied()
        .collect();
    let routes = wanted_routes(state, user, &current);
    let networks = state.vpn_resources_of(user).filter_map(|resource| {
        let network = state.network_of(resource.id).filter(|_| resource.enabled && state.vpn().is_enabled)?;
        Some(ReachableNetwork {
            name: resource.name.clone(),
            addresses: network.addresses.to_string(),
            example_name: example_name(&resource.host, network),
            is_routed: routes.iter().any(|route| route.resource == resource.id),
        })
    });
    let mut networks: Vec<_> = networks.collect();
    sort::by_cached_key(&mut networks, |network| network.name.to_lowercase());
    networks
}

fn addresses(routes: &[ProfileRoute]) -> Vec<String> {
    routes.iter().map(|route| route.addresses.to_string()).collect()
}

/// Returns the profiles of a user, each with its networks.
pub(super) fn profiles<'a>(state: &'a ClusterState, user: &User, now: Timestamp) -> Vec<ListedProfile<'a>> {
    let setup = state.publishing().enabled_vpn();
    let has_networks = !wanted_routes(state, user, &[]).is_empty();
    let listed = state.publishing().profiles_of(user.id).map(|(id, profile)| {
        let status = state.profile_state(profile, now);
        let missing = addresses(&missing_routes(state, id));
        let has_only_names = has_networks && state.publishing().has_only_names(id);
        let lacks_something = status == ProfileState::Outdated || has_only_names || !missing.is_empty();
        ListedProfile {
            id,
            profile,
            state: status,
            routed: addresses(state.publishing().profile_routes(id)),
            missing,
            gateway: setup
                .and_then(|setup| profile.endpoints.get(setup.literal_gateway(profile)?)?.as_deref()),
            has_only_names,
            can_complete: setup.is_some() && status != ProfileState::Expired && lacks_something,
        }
    });
    listed.collect()
}

/// Returns the change that creates a profile.
pub(super) fn addition(
    state: &ClusterState,
    user: &User,
    profile: NewProfile,
    names_only: bool,
) -> VpnChange {
    if names_only {
        VpnChange::ProfileAddedForNames(profile)
    } else {
        VpnChange::ProfileAddedWithRoutes(profile, wanted_routes(state, user, &[]))
    }
}

/// The profiles of other users are treated like those that don't exist.
fn own_profile<'a>(state: &'a ClusterState, user: &User, id: &str) -> Result<&'a VpnProfile, Failure> {
    let profile = state.vpn().profiles.get(id).filter(|profile| profile.user == user.id);
    profile.ok_or_else(|| Failure::text(tr!("This device no longer exists.")))
}

fn routing_peer<'a>(
    setup: &VpnSetup,
    profile: &'a VpnProfile,
    routes: &[ProfileRoute],
) -> Option<RoutingPeer<'a>> {
    let index = setup.literal_gateway(profile)?;
    let mut allowed = addresses(routes);
    allowed.insert(0, setup.range(index).to_string());
    Some(RoutingPeer {
        endpoint: profile.endpoints.get(index)?.as_deref()?,
        public_key: BASE64_STANDARD.encode(setup.gateways.get(index)?.public_key.0),
        allowed: allowed.join(", "),
    })
}

/// Shows what a device needs for a profile. With other gateways than before, one line is not enough.
pub(super) fn show_settings(
    state: &ClusterState,
    user: &User,
    id: &str,
    has_new_gateways: bool,
) -> Result<Response<String>, Failure> {
    let profile = own_profile(state, user, id)?;
    let setup = state
        .publishing()
        .enabled_vpn()
        .ok_or_else(|| Failure::text(tr!("The VPN is off. Ask an administrator.")))?;
    let routes = state.publishing().profile_routes(id);
    let peer = routing_peer(setup, profile, routes).filter(|_| !has_new_gateways);
    let configuration = setup.configuration(profile, routes, None, true);
    Ok(html(StatusCode::OK, vpn_networks::changes(&profile.name, peer.as_ref(), &configuration)))
}

impl AccountPages {
    /// It needs no recent sign-in, because routes give no access, and the page has no secret.
    pub(super) async fn complete_profile(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<Response<String>, Failure> {
        let state = self.cluster.effective_state();
        let user = &login.user;
        let id = request.form.get("id");
        let profile = own_profile(&state, user, id)?;
        let has_new_gateways =
            state.publishing().enabled_vpn().is_some_and(|setup| setup.endpoints() != profile.endpoints);
        let routes = wanted_routes(&state, user, state.publishing().profile_routes(id));
        let change = VpnChange::ProfileCompleted(user.id, id.to_owned(), routes);
        self.change_own(request, login, "completed a VPN profile", Body::Vpn(change.into())).await?;
        show_settings(&self.cluster.effective_state(), user, id, has_new_gateways)
    }
}
