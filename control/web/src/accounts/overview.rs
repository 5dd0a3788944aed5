//! Shows a user's account.

use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState,
    access::{oidc::application_sessions, sign_in::applications_of},
    model::access::{CredentialId, device_id, sessions_of},
    state::credential_list::MissingProof,
    values::sort,
};
use pangolin_identity::password::LENGTH_MIN;
use pangolin_languages::tr;

use super::{
    AccountPages, HOME, SIGN_IN,
    launcher::listed,
    name::can_rename,
    provider::START,
    request::{Destination, Login, PageRequest},
    session::has_rights,
};
use crate::{
    clock,
    gate::response::{html, see_other},
    templates::{
        account::Provider,
        applications::DashboardLink,
        device,
        own_account::{Account, ApplicationSession, Credential, Session},
    },
};

/// Returns the link to the dashboard, if the user has rights.
pub(super) fn dashboard(state: &ClusterState, login: &Login) -> Option<DashboardLink> {
    let session = state.accounts().sessions.get(&(login.user.id, login.id))?;
    let needs_second_factor = session.factors < 2;
    let address = match needs_second_factor {
        true => Destination::keep(Destination::dashboard(state, HOME).as_ref(), SIGN_IN),
        false => HOME.to_owned(),
    };
    has_rights(state, login.user.id).then_some(DashboardLink { address, needs_second_factor })
}

impl AccountPages {
    /// Shows the account page, with the result of an action.
    pub(super) fn show_account(
        &self,
        request: &PageRequest,
        login: &Login,
        done: Result<&str, &str>,
    ) -> Response<String> {
        let state = self.cluster.effective_state();
        let user = login.user.id;
        let now = clock::now();
        let Some(current) = state.accounts().sessions.get(&(user, login.id)) else {
            return see_other(&request.address(SIGN_IN), None);
        };
        let own = state.accounts().sessions.range(sessions_of(user));
        let mut own: Vec<_> = own.filter(|(_, session)| session.until > now).collect();
        sort::by_key(&mut own, |(_, session)| std::cmp::Reverse(session.created));
        let sessions = own.into_iter().map(|((_, id), session)| Session {
            id: id.to_string(),
            device: session.device.clone(),
            since: session.created,
            last_use: self.activity.get((user, *id)).map(|(last, _)| (last.at, last.address)),
            current: *id == login.id,
        });
        let at_applications =
            application_sessions(&state, user).into_iter().map(|session| ApplicationSession {
                id: session.key.id.to_string(),
                name: state
                    .resource_for(session.host)
                    .map_or_else(|| session.host.to_string(), |known| known.name.clone()),
                host: session.host.to_string(),
                device: session.device.to_owned(),
                since: session.record.signed_in,
                gets_logout: session.gets_logout,
            });
        let credentials = state.credentials_of(user);
        let of_kind = |kind: &str| -> Vec<Credential> {
            let own = credentials.iter().filter(|credential| credential.id.kind() == kind);
            own.map(|credential| Credential {
                id: credential.id.to_string(),
                name: if kind == "passkey" { device(&credential.name) } else { credential.name.clone() },
                since: credential.created,
                until: credential.until,
            })
            .collect()
        };
        let is_linked = |id| {
            credentials.iter().any(|known| matches!(&known.id, CredentialId::Provider(own, _) if own == id))
        };
        let (linked, others): (Vec<_>, Vec<_>) =
            state.sign_in_methods().providers.iter().partition(|(id, _)| is_linked(*id));
        let others = others.into_iter().filter(|(_, known)| known.confirms_address(&login.user.email));
        let others = others
            .map(|(id, known)| Provider { name: known.name.clone(), address: format!("{START}{id}?link=1") });
        let devices = state.authentication().devices_of(user).map(|(key, device)| Credential {
            id: device_id(key),
            name: device.name.clone(),
            since: Some(device.created),
            until: Some(device.until),
        });
        let again = format!("{SIGN_IN}?fresh=1");
        let authenticator = state.accounts().credentials.get(&user).filter(|known| known.totp.is_some());
        let dashboard = dashboard(&state, login);
        // The request might have changed the name or the memberships.
        let latest = state.users().get(&user).unwrap_or(&login.user);
        let page = Account {
            name: &latest.name,
            email: &login.user.email,
            offers: super::vpn::offers(&state, latest),
            can_rename: can_rename(&state, user),
            dashboard: dashboard.as_ref(),
            applications: &listed(&state, request, applications_of(&state, latest)),
            memberships: &super::memberships::memberships(&state, user),
            invitations: &super::memberships::invitations(&state, user),
            sessions: &sessions.collect::<Vec<_>>(),
            application_sessions: &at_applications.collect::<Vec<_>>(),
            can_confirm_address: super::address::can_confirm(&state, user),
            missing_proof: state
                .missing_proof(user, current, now)
                .map(|missing| (proof_text(missing), again.as_str())),
            allows_local: state.allows_local_credentials(user),
            recovery_codes: authenticator.map(|known| known.recovery_codes.len()),
            passkeys: &of_kind("passkey"),
            new_passkey: self.new_passkey(login),
            tokens: of_kind("token"),
            devices: &devices.collect::<Vec<_>>(),
            linked: &linked.into_iter().map(|(_, known)| known.name.clone()).collect::<Vec<_>>(),
            providers: &others.collect::<Vec<_>>(),
            has_password: state.authentication().has_password(user),
            password_min: LENGTH_MIN,
            done: done.ok().filter(|text| !text.is_empty()),
            error: done.err(),
        };
        html(if done.is_ok() { StatusCode::OK } else { StatusCode::BAD_REQUEST }, page.page())
    }
}

/// Tells a user what to do before they can change their credentials.
pub(super) fn proof_text(missing: MissingProof) -> &'static str {
    match missing {
        MissingProof::RecentSignIn => tr!("To change how you sign in, first sign in again."),
        MissingProof::SecondFactor => tr!("To change how you sign in, first sign in with your passkey."),
    }
}
