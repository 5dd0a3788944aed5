//! The account page: sessions, second factor and password of the user.

use std::collections::BTreeSet;

use aws_lc_rs::rand;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState, Timestamp,
    access::{
        account::{AccountChange, Credentials, Totp},
        principal,
    },
};
use pangolin_identity::{
    password::{self, Caller, LENGTH_MIN},
    recovery, totp,
};
use pangolin_wire::Moment;

use super::{
    ACCOUNT, AccountPages, Problem, SECOND_FACTOR, SIGN_IN,
    request::{Destination, Login, PageRequest},
    session::{NewSession, new_id},
    unavailable,
};
use crate::{
    clock,
    gate::{
        failures::network_of,
        response::{html, see_other, with_cookies},
    },
    seal,
    templates::account::{self, Account, NewSecondFactor},
};

/// Number of recovery codes.
const RECOVERY_CODES: usize = 10;

impl AccountPages {
    /// Shows the account page with the result of an action.
    pub(super) async fn show_after(
        &self,
        request: &PageRequest,
        login: &Login,
        action: impl Future<Output = Result<&'static str, Failure>>,
    ) -> Response<String> {
        match action.await {
            Ok(done) => self.show_account(request, login, Ok(done)),
            Err(Failure::Text(error)) => self.show_account(request, login, Err(&error)),
            Err(Failure::Unavailable) => unavailable(),
        }
    }

    pub(super) fn show_account(
        &self,
        request: &PageRequest,
        login: &Login,
        done: Result<&str, &str>,
    ) -> Response<String> {
        let state = self.cluster.state();
        let accounts = state.accounts();
        let own = accounts.sessions.iter().filter(|((user, _), _)| *user == login.user.id);
        let mut own: Vec<_> = own.filter(|(_, session)| session.until > clock::now()).collect();
        if !own.iter().any(|((_, id), _)| *id == login.id) {
            return see_other(&request.address(SIGN_IN), None);
        }
        own.sort_by_key(|(_, session)| std::cmp::Reverse(session.created));
        let sessions = own.into_iter().map(|((_, id), session)| account::Session {
            id: id.to_string(),
            device: session.device.clone(),
            since: minute(session.created),
            current: *id == login.id,
        });
        let sessions: Vec<_> = sessions.collect();
        let credentials = accounts.credentials.get(&login.user.id).filter(|known| known.totp.is_some());
        let passkeys = state.identity().passkeys.iter().filter(|(_, passkey)| passkey.user == login.user.id);
        let passkeys = passkeys.map(|(id, passkey)| account::Passkey {
            id: BASE64_URL_SAFE_NO_PAD.encode(id),
            device: passkey.device.clone(),
            since: minute(passkey.created),
        });
        let (passkeys, new_passkey) = (passkeys.collect::<Vec<_>>(), self.new_passkey(login));
        let page = Account {
            name: &login.user.name,
            email: &login.user.email,
            path: ACCOUNT,
            sessions: &sessions,
            recovery_codes: credentials.map(|known| known.recovery_codes.len()),
            passkeys: &passkeys,
            new_passkey: new_passkey.as_ref(),
            has_password: accounts.credentials.get(&login.user.id).is_some_and(Credentials::has_password),
            password_min: LENGTH_MIN,
            done: done.ok().filter(|text| !text.is_empty()),
            error: done.err(),
        };
        html(if done.is_ok() { StatusCode::OK } else { StatusCode::BAD_REQUEST }, page.page())
    }

    pub(super) async fn end_session(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let id =
            request.form.get("session").parse().map_err(|_| Failure::text("There is no such session."))?;
        let change = AccountChange::SessionsEnded { user: login.user.id, id: Some(id) };
        self.change(Some(login.user.id), "ended a session", change).await?;
        Ok("The session was ended.")
    }

    pub(super) async fn change_password(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let state = self.cluster.state();
        let credentials = state.accounts().credentials.get(&login.user.id);
        let current = request.form.get("current");
        let checked = self.check_password((&login.user.email, request.peer), credentials, current).await;
        checked.map_err(Failure::Text)?;
        let password = self.hash_new_password(request).await.map_err(Failure::Text)?;
        let change = AccountChange::PasswordSet { user: login.user.id, password, keep: Some(login.id) };
        self.change(Some(login.user.id), "changed the password", change).await?;
        Ok("Your password was changed. All other sessions were ended.")
    }

    /// Hashes the new password of a form.
    ///
    /// # Errors
    /// The password is too short or too long, or this node is busy.
    pub(super) async fn hash_new_password(&self, request: &PageRequest) -> Result<String, String> {
        let text = request.form.get("password");
        if text.chars().count() < LENGTH_MIN {
            return Err(format!("The password is too short: use at least {LENGTH_MIN} characters."));
        }
        password::create(Caller::Network(network_of(request.peer)), text)
            .await
            .map_err(|error| error.to_string())
    }

    /// Shows a new secret, or the one of the form after a wrong code.
    pub(super) fn show_new_factor(
        &self,
        request: &PageRequest,
        login: &Login,
        error: Option<&str>,
    ) -> Response<String> {
        let known = totp::read_secret(request.form.get("secret")).filter(|_| error.is_some());
        let secret = known.map_or_else(|| random::<{ totp::SECRET_LEN }>().map(|bytes| bytes.to_vec()), Some);
        let Some(secret) = secret else { return unavailable() };
        let state = self.cluster.state();
        let issuer = state.cluster().map(|cluster| cluster.name.to_string()).unwrap_or_default();
        let text = totp::write_secret(&secret);
        let mut hidden = Destination::fields(Destination::read(&request.form).as_ref());
        hidden.push(("secret", text.clone()));
        let page = NewSecondFactor {
            action: SECOND_FACTOR,
            hidden: &hidden,
            secret: &text,
            address: &totp::address(&secret, &issuer, &login.user.email),
            error,
        };
        html(if error.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK }, page.page())
    }

    pub(super) async fn set_second_factor(&self, request: &PageRequest, login: &Login) -> Response<String> {
        let user = login.user.id;
        if has_second_factor(&self.cluster.state(), login) {
            let error = "You already have a second factor. Remove it first.";
            return self.show_account(request, login, Err(error));
        }
        let Some(secret) = totp::read_secret(request.form.get("secret")) else {
            return self.show_new_factor(request, login, None);
        };
        let Some(last_step) = totp::check(&secret, request.form.get("code"), clock::now().0 / 1000) else {
            let error = "Wrong code. Check that the clock of your phone is right.";
            return self.show_new_factor(request, login, Some(error));
        };
        let Ok(secret) = self.keys.now().seal(&secret, &seal::totp(user)) else { return unavailable() };
        let codes: Option<Vec<_>> = (0..RECOVERY_CODES).map(|_| random::<{ recovery::BYTES }>()).collect();
        let Some(codes) = codes else { return unavailable() };
        let digests: BTreeSet<_> =
            codes.iter().map(|code| principal::digest(&recovery::write(*code))).collect();
        let factor = Some((Totp { secret, last_step }, digests));
        let id = new_id();
        let new = NewSession::new(request);
        let change =
            AccountChange::SecondFactorSet { user, factor, session: Some((id, new.session.clone())) };
        let Ok(revision) = self.change(Some(user), "set up a second factor", change).await else {
            return unavailable();
        };
        let codes: Vec<String> = codes.into_iter().map(recovery::write).collect();
        let next = Destination::keep(Destination::read(&request.form).as_ref(), SIGN_IN);
        with_cookies(
            html(StatusCode::OK, account::recovery_codes(&codes, &next)),
            [new.cookie((user, id), revision)],
        )
    }

    pub(super) async fn remove_second_factor(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Response<String> {
        let (state, user) = (self.cluster.state(), login.user.id);
        if let Err(error) = self.second_factor(&state, user, request) {
            return self.show_account(request, login, Err(&error));
        }
        let id = new_id();
        let new = NewSession::new(request);
        let change =
            AccountChange::SecondFactorSet { user, factor: None, session: Some((id, new.session.clone())) };
        match self.change(Some(user), "removed the second factor", change).await {
            Ok(revision) => see_other(&request.address(ACCOUNT), Some(&new.cookie((user, id), revision))),
            Err(_) => unavailable(),
        }
    }
}

/// Returns a time to the minute, such as `2026-12-24 18:00 UTC`.
pub(super) fn minute(time: Timestamp) -> String {
    let text = Moment::from(time).to_string().replace('T', " ");
    format!("{} UTC", text.get(..16).unwrap_or(&text))
}

fn has_second_factor(state: &ClusterState, login: &Login) -> bool {
    state.accounts().credentials.get(&login.user.id).is_some_and(|known| known.totp.is_some())
}

fn random<const LENGTH: usize>() -> Option<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    rand::fill(&mut bytes).ok()?;
    Some(bytes)
}

/// Why an action was not possible.
pub(super) enum Failure {
    Text(String),
    Unavailable,
}

impl Failure {
    pub(super) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        match problem {
            Problem::Refused(refusal) => Self::Text(refusal.to_string()),
            Problem::Unavailable => Self::Unavailable,
        }
    }
}
