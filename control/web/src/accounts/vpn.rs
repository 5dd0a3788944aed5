//! Creates, unlocks and removes the VPN profiles of a user, and admits the user's network.

use std::time::Duration;

use http::{Response, StatusCode};
use pangolin_core::{
    Body, ClusterState,
    model::{
        access::{CredentialId, NewProfile, PROFILE_DAYS, VpnChange, profile_id},
        record::User,
    },
    values::{is_locally_translated, untranslated},
};
use pangolin_host::clock;
use pangolin_languages::tr;

use super::{
    AccountPages, DEVICES, SIGN_IN,
    overview::dashboard,
    request::{Destination, Login, PageRequest},
    settings::Failure,
    vpn_networks,
};
use crate::{
    gate::response::html,
    templates::vpn::{self, Devices, Offers},
};

pub(super) fn offers(state: &ClusterState, user: &User) -> Offers {
    Offers {
        vpn: state.vpn().is_enabled && state.vpn_resources_of(user).next().is_some(),
        network: state.admitting_resources_of(user).next().is_some(),
        has_profile: state.publishing().profiles_of(user.id).next().is_some(),
    }
}

impl AccountPages {
    /// Shows the page, with the result of an action.
    pub(super) fn show_devices(
        &self,
        request: &PageRequest,
        login: &Login,
        done: Result<&str, &str>,
    ) -> Response<String> {
        let state = self.cluster.effective_state();
        let user = &login.user;
        let now = clock::now();
        let mut networks = state.credentials_of(user.id);
        networks.retain(|known| matches!(known.id, CredentialId::Network(..)) && known.until > Some(now));
        let admitting = state.admitting_resources_of(user).map(|(resource, seconds)| {
            let until = now + Duration::from_secs(seconds.into());
            let limit = state.access_end(user.id, login.id, resource);
            (resource, limit.filter(|end| *end > now).map_or(until, |end| end.min(until)))
        });
        let page = Devices {
            profiles: vpn_networks::profiles(&state, user, now),
            reachable: vpn_networks::reachable(&state, user),
            networks,
            can_add: offers(&state, user).vpn,
            admitting: admitting.collect(),
            client: untranslated(request.peer),
            sign_in: self
                .need_current_session(login)
                .is_err()
                .then(|| format!("{}&fresh=1", sign_in_address(&state))),
            dashboard: dashboard(&state, login),
            done,
        };
        html(if done.is_ok() { StatusCode::OK } else { StatusCode::BAD_REQUEST }, page.page())
    }

    pub(super) async fn change_devices(&self, request: &PageRequest, login: &Login) -> Response<String> {
        let show = |done| self.show_devices(request, login, Ok(done));
        let result = match request.form.get("action") {
            "add" => self.add_profile(request, login).await,
            "complete" => self.complete_profile(request, login).await,
            "settings" => vpn_networks::show_settings(
                &self.cluster.effective_state(),
                &login.user,
                request.form.get("id"),
                false,
            ),
            "unlock" => self.unlock_profile(request, login).await.map(show),
            "admit" => self.admit_network(request, login).await.map(show),
            "remove" => self.remove_credential(request, login).await.map(show),
            _ => Err(Failure::text(tr!("Press one of the buttons."))),
        };
        result.unwrap_or_else(|failure| failure.show(|error| self.show_devices(request, login, Err(error))))
    }

    /// Returns for each application in the VPN whether the limit of its organisation has ended a session.
    fn ended_by_limits(&self, login: &Login) -> Vec<bool> {
        let state = self.cluster.effective_state();
        let has_ended = |resource| {
            state.access_end(login.user.id, login.id, resource).is_some_and(|end| end <= clock::now())
        };
        state.vpn_resources_of(&login.user).map(has_ended).collect()
    }

    /// Limits can end a session that is still recent. If they do so for all applications, a profile would open nothing.
    fn need_current_session(&self, login: &Login) -> Result<(), Failure> {
        let ended = self.ended_by_limits(login);
        let is_current = self.need_proof(login).is_ok() && (ended.is_empty() || ended.contains(&false));
        is_current.then_some(()).ok_or_else(|| Failure::text(tr!("First sign in again.")))
    }

    async fn add_profile(&self, request: &PageRequest, login: &Login) -> Result<Response<String>, Failure> {
        self.need_current_session(login)?;
        // Otherwise anyone with an account could use the resolvers of the nodes.
        if !offers(&self.cluster.effective_state(), &login.user).vpn {
            return Err(Failure::text(tr!("None of your applications uses the VPN. Ask an administrator.")));
        }
        let name = request.form.get("name");
        Failure::check_name(name)?;
        // The cluster refuses this, too, but only in English.
        if self
            .cluster
            .effective_state()
            .publishing()
            .profiles_of(login.user.id)
            .any(|(_, known)| known.name == name.trim())
        {
            return Err(Failure::Text(tr!(
                "A profile with the name \"{name}\" exists already: remove it, or choose another name.",
                name = name.trim()
            )));
        }
        let (private_key, public_key) =
            pangolin_identity::wireguard::new_key().ok_or(Failure::Unavailable)?;
        let until = self.cluster.corrected_clock() + Duration::from_secs(PROFILE_DAYS * 86_400);
        let profile = NewProfile {
            user: login.user.id,
            name: name.to_owned(),
            public_key,
            until,
            session: Some(login.id),
        };
        let names_only = request.form.get("reach") == "names";
        let change =
            vpn_networks::addition(&self.cluster.effective_state(), &login.user, profile, names_only);
        self.change_own(request, login, "added a VPN profile", Body::Vpn(change.into())).await?;
        let state = self.cluster.effective_state();
        let id = profile_id(public_key);
        let (setup, profile) = state
            .publishing()
            .enabled_vpn()
            .zip(state.vpn().profiles.get(&id))
            .ok_or(Failure::Unavailable)?;
        Ok(html(
            StatusCode::OK,
            vpn::new_profile(
                &setup.configuration(
                    profile,
                    state.publishing().profile_routes(&id),
                    Some(&private_key),
                    true,
                ),
                &state.profile_file_name(),
            ),
        ))
    }

    async fn unlock_profile(&self, request: &PageRequest, login: &Login) -> Result<&'static str, Failure> {
        self.need_current_session(login)?;
        let change = VpnChange::ProfileUnlocked(
            login.user.id,
            login.id,
            request.form.get("id").chars().take(64).collect(),
        );
        self.change_own(request, login, "unlocked a VPN profile", Body::Vpn(change.into())).await?;
        Ok(match self.ended_by_limits(login).contains(&true) {
            true => {
                tr!("Some applications need a newer session. Sign out, sign in, and unlock the device again.")
            }
            false => tr!("The device is unlocked, until this session ends."),
        })
    }

    /// Admits only the address of the request itself, so that no link or form can name another one.
    async fn admit_network(&self, request: &PageRequest, login: &Login) -> Result<&'static str, Failure> {
        let state = self.cluster.effective_state();
        let user = &login.user;
        let id = request.form.get("id").parse().ok();
        let found = state.admitting_resources_of(user).find(|(resource, _)| Some(resource.id) == id);
        let (resource, _) =
            found.ok_or_else(|| Failure::text(tr!("You can't allow a network for this application.")))?;
        match state.access_end(user.id, login.id, resource) {
            None => {
                return Err(Failure::text(tr!(
                    "This application needs a second factor. Sign in with one first."
                )));
            }
            Some(end) if end <= clock::now() => {
                return Err(Failure::text(tr!("First sign out, and sign in again.")));
            }
            Some(_) => {}
        }
        let proxies = state.cluster_spec().map(|spec| &spec.proxies);
        let client = untranslated(request.peer);
        if request.is_proxied
            || client.is_unspecified()
            || is_locally_translated(client)
            || proxies.is_some_and(|all| all.keys().any(|proxy| proxy.contains(&request.peer)))
        {
            return Err(Failure::text(tr!(
                "The server sees only the address of a proxy, which would admit everyone. Ask an administrator."
            )));
        }
        let change = VpnChange::Admitted(user.id, login.id, resource.id, client);
        self.change_own(request, login, "admitted a network", Body::Vpn(change.into())).await?;
        Ok(tr!("This network is allowed. Now enter the address of the application on the TV."))
    }
}

/// Returns the address of a sign-in that leads back to the page.
pub(super) fn sign_in_address(state: &ClusterState) -> String {
    Destination::keep(Destination::dashboard(state, DEVICES).as_ref(), SIGN_IN)
}
