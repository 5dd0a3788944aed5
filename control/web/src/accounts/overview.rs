//! Shows a user's applications and account.

use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState,
    access::{
        account::{applications_of, sessions_of},
        credential_list::{CredentialId, MissingProof},
        device::device_id,
    },
    feature,
};
use pangolin_identity::password::LENGTH_MIN;

use super::{
    ACCOUNT, AccountPages, SIGN_IN, SIGN_OUT,
    provider::START,
    request::{Login, PageRequest},
    settings::minute,
};
use crate::{
    clock,
    gate::response::{html, see_other},
    templates::{
        account::Provider,
        own_account::{Account, Application, Applications, Credential, Session},
    },
};

/// Maximum number of applications on a page. Administrators have access to all, which can be 20,000.
const APPLICATIONS_MAX: usize = 500;

/// Returns the applications of a user, sorted by name.
fn applications(state: &ClusterState, request: &PageRequest, login: &Login) -> Vec<Application> {
    let mut found: Vec<_> = applications_of(state, &login.user).collect();
    found.sort_by_cached_key(|resource| resource.name.to_lowercase());
    let application = |resource: &pangolin_core::record::Resource| Application {
        id: resource.id.to_string(),
        name: resource.name.clone(),
        host: resource.host.to_string(),
        address: (!resource.host.is_wildcard())
            .then(|| format!("https://{}{}/", resource.host, request.port())),
    };
    found.into_iter().take(APPLICATIONS_MAX).map(application).collect()
}

impl AccountPages {
    pub(super) fn show_applications(&self, request: &PageRequest, login: &Login) -> Response<String> {
        let applications = &applications(&self.cluster.state(), request, login);
        let page =
            Applications { email: &login.user.email, applications, account: ACCOUNT, sign_out: SIGN_OUT };
        html(StatusCode::OK, page.page())
    }

    /// Shows the account page, with the result of an action.
    pub(super) fn show_account(
        &self,
        request: &PageRequest,
        login: &Login,
        done: Result<&str, &str>,
    ) -> Response<String> {
        let (state, user, now) = (self.cluster.state(), login.user.id, clock::now());
        let Some(current) = state.accounts().sessions.get(&(user, login.id)) else {
            return see_other(&request.address(SIGN_IN), None);
        };
        let own = state.accounts().sessions.range(sessions_of(user));
        let mut own: Vec<_> = own.filter(|(_, session)| session.until > now).collect();
        own.sort_by_key(|(_, session)| std::cmp::Reverse(session.created));
        let sessions = own.into_iter().map(|((_, id), session)| Session {
            id: id.to_string(),
            device: session.device.clone(),
            since: minute(session.created),
            current: *id == login.id,
        });
        let credentials = state.credentials_of(user);
        let of_kind = |kind: &str| -> Vec<Credential> {
            let own = credentials.iter().filter(|credential| credential.id.kind() == kind);
            own.map(|credential| Credential {
                id: credential.id.to_string(),
                name: credential.name.clone(),
                since: credential.created.map(minute),
                until: credential.until.map(minute),
            })
            .collect()
        };
        let is_linked = |id| {
            credentials.iter().any(|known| matches!(&known.id, CredentialId::Provider(own, _) if own == id))
        };
        let (linked, others): (Vec<_>, Vec<_>) =
            state.identity().providers.iter().partition(|(id, _)| is_linked(*id));
        let is_current = state.feature_level() >= feature::THIRD;
        let others =
            others.into_iter().filter(|(_, known)| is_current && known.confirms_address(&login.user.email));
        let others = others
            .map(|(id, known)| Provider { name: known.name.clone(), address: format!("{START}{id}?link=1") });
        let devices = state.devices_of(user).map(|(key, device)| Credential {
            id: device_id(key),
            name: device.name.clone(),
            since: Some(minute(device.created)),
            until: Some(minute(device.until)),
        });
        let again = format!("{SIGN_IN}?fresh=1");
        let authenticator = state.accounts().credentials.get(&user).filter(|known| known.totp.is_some());
        let page = Account {
            name: &login.user.name,
            email: &login.user.email,
            path: ACCOUNT,
            applications: &applications(&state, request, login),
            sessions: &sessions.collect::<Vec<_>>(),
            missing_proof: state
                .missing_proof(user, current, now)
                .map(|missing| (proof_text(missing), again.as_str())),
            allows_local: state.allows_local_credentials(user),
            recovery_codes: authenticator.map(|known| known.recovery_codes.len()),
            passkeys: &of_kind("passkey"),
            new_passkey: self.new_passkey(login),
            tokens: is_current.then(|| of_kind("token")),
            devices: &devices.collect::<Vec<_>>(),
            linked: &linked.into_iter().map(|(_, known)| known.name.clone()).collect::<Vec<_>>(),
            providers: &others.collect::<Vec<_>>(),
            has_password: state.has_password(user),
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
        MissingProof::RecentSignIn => "To change how you sign in, first sign in again.",
        MissingProof::SecondFactor => "To change how you sign in, first sign in with your passkey.",
    }
}
