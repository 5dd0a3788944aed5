//! The actions of the account page: sessions, authenticator app and password of the user, and the removal of credentials.

use std::{collections::BTreeSet, future::ready};

use aws_lc_rs::rand;
use http::{Response, StatusCode};
use pangolin_core::{
    Body, ClusterState, UserId,
    access::{oidc::application_sessions, principal},
    model::{
        access::{AccountChange, CredentialId, OidcChange, PeopleChange, Session, Totp},
        record::Digest,
    },
    values::listed,
};
use pangolin_identity::{
    password::{self, Caller, HashError, LENGTH_MAX, LENGTH_MIN},
    recovery, totp,
};
use pangolin_languages::{tr, tr_count};

use super::{
    ACCOUNT, AccountPages, ChangeFailure, SECOND_FACTOR, SIGN_IN,
    overview::proof_text,
    request::{Destination, Login, PageRequest},
    sentences::{name_problem, sentence},
    session::NewSession,
    unavailable,
};
use crate::{
    clock,
    gate::{
        failures::network_of,
        passwords::NotChecked,
        response::{busy, busy_text, html, see_other, wait_text, with_cookies},
    },
    seal,
    templates::setup::{self, NewSecondFactor},
};

/// Number of recovery codes.
const RECOVERY_CODES: usize = 10;

/// Returns the sentence about the applications whose sessions an action has ended, but that can't receive a logout.
fn remaining_sessions(before: &ClusterState, after: &ClusterState, user: UserId) -> Option<String> {
    let sessions = application_sessions(before, user);
    let ended =
        sessions.iter().filter(|own| !own.gets_logout && !after.oidc().sessions.contains_key(own.key));
    let hosts = listed(ended.map(|own| own.host).collect::<BTreeSet<_>>())?;
    let text = tr!(
        "These applications can't be signed out from here, so also end the sessions in each of them: {hosts}.",
        hosts
    );
    Some(format!(" {text}"))
}

impl AccountPages {
    /// Shows the account page with the result of an action.
    pub(super) async fn show_after(
        &self,
        request: &PageRequest,
        login: &Login,
        action: impl Future<Output = Result<&'static str, Failure>>,
    ) -> Response<String> {
        let before = self.cluster.effective_state();
        match action.await {
            Ok(done) => {
                let note = remaining_sessions(&before, &self.cluster.effective_state(), login.user.id);
                self.show_account(request, login, Ok(&format!("{done}{}", note.unwrap_or_default())))
            }
            Err(failure) => failure.show(|error| self.show_account(request, login, Err(error))),
        }
    }

    /// Returns the session if the user has recently signed in with the strongest factor of the account.
    pub(super) fn need_proof(&self, login: &Login) -> Result<Session, Failure> {
        let state = self.cluster.effective_state();
        let session = state.accounts().sessions.get(&(login.user.id, login.id));
        let session = session.ok_or_else(|| Failure::text(tr!("Your session has ended.")))?;
        match state.missing_proof(login.user.id, session, clock::now()) {
            Some(missing) => Err(Failure::text(proof_text(missing))),
            None => Ok(session.clone()),
        }
    }

    /// Removes a passkey, a personal token, a VPN profile or an admitted network of the user.
    pub(super) async fn remove_credential(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let state = self.cluster.effective_state();
        let user = login.user.id;
        let mut own = state.credentials_of(user).into_iter().map(|credential| credential.id);
        let removed = |credential| {
            Body::People(Box::new(PeopleChange::CredentialRemoved { user, credential, keep: Some(login.id) }))
        };
        let (body, done) = match own.find(|id| id.to_string() == request.form.get("id")) {
            Some(token @ CredentialId::Token(_)) => (removed(token), tr!("The token was removed.")),
            Some(profile @ CredentialId::Vpn(_)) => (
                removed(profile),
                tr!(
                    "The device was removed. Turn the tunnel off in its WireGuard app: until then, it can't open any web page."
                ),
            ),
            Some(network @ CredentialId::Network(..)) => {
                (removed(network), tr!("You no longer allow this network."))
            }
            Some(CredentialId::Passkey(id)) => {
                // Otherwise the password would be enough to replace the second factor.
                self.need_proof(login)?;
                (
                    removed(CredentialId::Passkey(id)),
                    tr!("The passkey was removed. All other sessions were ended."),
                )
            }
            _ => return Err(Failure::text(tr!("There is no such passkey, token, device or network."))),
        };
        self.change_own(request, login, "removed a credential", body).await?;
        Ok(done)
    }

    pub(super) async fn end_session(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let id = request
            .form
            .get("session")
            .parse()
            .map_err(|_| Failure::text(tr!("There is no such session.")))?;
        let change = AccountChange::SessionsEnded { user: login.user.id, id: Some(id) };
        self.change(Some(login.user.id), "ended a session", change).await?;
        Ok(tr!("The session was ended."))
    }

    pub(super) async fn end_application_session(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let state = self.cluster.effective_state();
        let mut own = state.oidc().sessions_of(login.user.id).map(|(key, _)| *key);
        let key = own.find(|key| key.id.to_string() == request.form.get("session"));
        let key = key.ok_or_else(|| Failure::text(tr!("There is no such session.")))?;
        self.commit(
            Some(login.user.id),
            "ended a session",
            None,
            Body::Oidc(Box::new(OidcChange::Ended(key))),
        )
        .await?;
        Ok(tr!("The session was ended."))
    }

    pub(super) async fn change_password(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        self.need_proof(login)?;
        let state = self.cluster.effective_state();
        if state.authentication().has_password(login.user.id) {
            let credentials = state.accounts().credentials.get(&login.user.id);
            let current = request.form.get("current");
            let wrong = tr!("Your current password is wrong.");
            self.check_password(&login.user.email, request.peer, credentials, current, wrong).await?;
        }
        let password = self.hash_new_password(request).await?;
        let change = AccountChange::PasswordSet { user: login.user.id, password, keep: Some(login.id) };
        self.change_own(request, login, "changed the password", Body::Account(Box::new(change))).await?;
        Ok(match state.has_more_than_a_password(login.user.id) {
            true => {
                tr!(
                    "Your password was changed. All other sessions were ended. Your passkeys, tokens, API keys, devices and VPN \
                 profiles still work: remove those that you don’t know."
                )
            }
            false => tr!("Your password was changed. All other sessions were ended."),
        })
    }

    /// Hashes the new password of a form.
    ///
    /// # Errors
    /// The password is too short, too long or obvious, or this node is busy.
    pub(super) async fn hash_new_password(&self, request: &PageRequest) -> Result<String, Failure> {
        let text = request.form.get("password");
        if text.chars().count() < LENGTH_MIN {
            return Err(Failure::Text(tr_count!(
                "The password is too short: use at least {count} character.",
                "The password is too short: use at least {count} characters.",
                LENGTH_MIN
            )));
        }
        if text.len() > LENGTH_MAX {
            return Err(Failure::Text(tr!(
                "The password is too long: the limit is {limit} bytes.",
                limit = LENGTH_MAX
            )));
        }
        if password::is_obvious(text) {
            return Err(Failure::text(tr!("This password is too easy to guess: choose another one.")));
        }
        password::create(Caller::Network(network_of(request.peer)), text).await.map_err(|error| match error {
            HashError::Busy => Failure::Busy,
            HashError::Invalid(problem) => Failure::Text(tr!("Not possible: {problem}.", problem)),
        })
    }

    /// Shows a new secret, or the one of the form after a wrong code.
    pub(super) fn show_new_factor(
        &self,
        request: &PageRequest,
        login: &Login,
        error: Option<&str>,
    ) -> Response<String> {
        let destination = Destination::read(&request.form);
        if let Err(Failure::Text(reason)) = self.need_proof(login) {
            return self.ask_again(request, login, destination.as_ref(), Some(&reason));
        }
        let known = totp::read_secret(request.form.get("secret")).filter(|_| error.is_some());
        let secret = known.map_or_else(|| random::<{ totp::SECRET_LEN }>().map(|bytes| bytes.to_vec()), Some);
        let Some(secret) = secret else { return unavailable() };
        let state = self.cluster.effective_state();
        let operator = state.cluster_spec().and_then(|spec| spec.operator_name.as_ref());
        // In the label of an app, a colon ends the issuer.
        let issuer = operator.map(|name| name.replace(':', " "));
        let issuer = issuer.or(state.cluster().map(|cluster| cluster.name.to_string())).unwrap_or_default();
        let text = totp::write_secret(&secret);
        let mut hidden = Destination::fields(destination.as_ref());
        hidden.push(("secret", text.clone()));
        let page = NewSecondFactor {
            action: SECOND_FACTOR,
            hidden: &hidden,
            goal: Destination::goal(destination.as_ref(), &state, Some(login)),
            secret: &text,
            address: &totp::address(&secret, &issuer, &login.user.email),
            error,
        };
        html(if error.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK }, page.page())
    }

    pub(super) async fn set_second_factor(&self, request: &PageRequest, login: &Login) -> Response<String> {
        let user = login.user.id;
        let Ok(current) = self.need_proof(login) else { return self.show_new_factor(request, login, None) };
        if self.cluster.effective_state().authentication().has_authenticator(user) {
            let error = tr!("You already have an authenticator app. Remove it first.");
            return self.show_account(request, login, Err(error));
        }
        let Some(secret) = totp::read_secret(request.form.get("secret")) else {
            return self.show_new_factor(request, login, None);
        };
        let Some(last_step) = totp::check(&secret, request.form.get("code"), clock::now().0 / 1000) else {
            let error = tr!("Wrong code. Check that the clock of your phone is right.");
            return self.show_new_factor(request, login, Some(error));
        };
        let Ok(secret) = self.keys.now().seal(&secret, &seal::totp(user)) else { return unavailable() };
        let codes: Option<Vec<_>> = (0..RECOVERY_CODES).map(|_| random::<{ recovery::BYTES }>()).collect();
        let Some(codes) = codes else { return unavailable() };
        let digests: BTreeSet<_> =
            codes.iter().map(|code| principal::digest(&recovery::write(*code))).collect();
        let factor = Some((Totp { secret, last_step }, digests));
        let cookie = match self.replace_authenticator(request, login, &current, factor).await {
            Ok(cookie) => cookie,
            Err(failure) => return self.show_after(request, login, ready(Err(failure))).await,
        };
        let codes: Vec<String> = codes.into_iter().map(recovery::write).collect();
        let destination = Destination::read(&request.form);
        let next =
            Destination::keep(destination.as_ref(), if destination.is_some() { SIGN_IN } else { ACCOUNT });
        let state = self.cluster.effective_state();
        let goal = Destination::goal(destination.as_ref(), &state, Some(login));
        with_cookies(html(StatusCode::OK, setup::recovery_codes(&codes, goal, &next)), [cookie])
    }

    pub(super) async fn remove_second_factor(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Response<String> {
        let state = self.cluster.effective_state();
        let user = login.user.id;
        let removed = async {
            // After the loss of the phone, a passkey or a recovery code has opened the session.
            if request.form.find("code").is_some() || self.need_proof(login).is_err() {
                self.second_factor(&state, user, request).await?;
            }
            let current = state.accounts().sessions.get(&(user, login.id)).ok_or(Failure::Unavailable)?;
            self.replace_authenticator(request, login, current, None).await
        };
        match removed.await {
            Ok(cookie) => see_other(&request.address(ACCOUNT), Some(&cookie)),
            Err(failure) => self.show_after(request, login, ready(Err(failure))).await,
        }
    }

    /// Ends all other sessions. Returns the new login cookie of the current one.
    async fn replace_authenticator(
        &self,
        request: &PageRequest,
        login: &Login,
        current: &Session,
        factor: Option<(Totp, BTreeSet<Digest>)>,
    ) -> Result<String, Failure> {
        let user = login.user.id;
        let new = NewSession::replacing(request, current);
        let reason = if factor.is_some() { "set up a second factor" } else { "removed the second factor" };
        let change =
            AccountChange::SecondFactorSet { user, factor, session: Some((login.id, new.session.clone())) };
        let revision = self.change_own(request, login, reason, Body::Account(Box::new(change))).await?;
        Ok(new.cookie(user, login.id, revision))
    }
}

fn random<const LENGTH: usize>() -> Option<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    rand::fill(&mut bytes).ok()?;
    Some(bytes)
}

/// Why an action was not possible.
pub(super) enum Failure {
    Text(String),
    /// Too many passwords are waiting at this node.
    Busy,
    Unavailable,
}

impl Failure {
    /// Refuses an invalid name of a person, a token or a device.
    pub(super) fn check_name(name: &str) -> Result<(), Self> {
        name_problem(name).map(Self::Text).map_or(Ok(()), Err)
    }

    pub(super) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    /// Returns the response. `form` returns the page of the action with an error.
    pub(super) fn show(self, form: impl FnOnce(&str) -> Response<String>) -> Response<String> {
        match self {
            Self::Text(error) => form(&error),
            Self::Busy => busy(form(busy_text())),
            Self::Unavailable => unavailable(),
        }
    }
}

impl From<NotChecked> for Failure {
    fn from(reason: NotChecked) -> Self {
        match reason {
            NotChecked::Wait(wait) => Self::Text(wait_text(wait)),
            NotChecked::Busy => Self::Busy,
        }
    }
}

impl From<ChangeFailure> for Failure {
    fn from(problem: ChangeFailure) -> Self {
        match problem {
            ChangeFailure::Refused(refusal) => Self::Text(sentence(&refusal)),
            ChangeFailure::Unavailable => Self::Unavailable,
        }
    }
}

#[cfg(test)]
mod tests {
    use http::header::RETRY_AFTER;

    use super::*;

    #[test]
    fn a_full_queue_shows_the_form_with_status_503() {
        let form = |error: &str| html(StatusCode::UNAUTHORIZED, error.to_owned());
        let response = Failure::from(NotChecked::Busy).show(form);
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[RETRY_AFTER], "2");
        assert_eq!(response.body(), busy_text());
    }
}
