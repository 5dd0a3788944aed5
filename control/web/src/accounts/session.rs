//! Opens sessions, and returns users to a service.

use std::collections::BTreeSet;

use http::{Response, StatusCode};
use pangolin_core::{
    Actor, Body, ClusterState, HostName, Revision, UserId,
    access::{oidc::application_sessions, principal, sign_in::PlannedSignIn},
    model::access::{AccountChange, SecondFactor, Session},
    state::rights::Rights,
    values::SessionId,
};
use pangolin_edge::{PageReader, SessionState, UserVisit, Visit};
use pangolin_languages::tr;
use pangolin_wire::random_secret;

use super::{
    ACCOUNT, AccountPages, ChangeFailure, HOME, SECOND_FACTOR, SIGN_IN, SIGN_OUT,
    request::{Destination, Login, PageRequest, login_cookie},
    sign_in::{control_host, proof_scope},
};
use crate::{
    audience::shown_application,
    clock, cookies,
    gate::{
        response::{html, see_other, with_cookies},
        users::{self, ENTER_PATH},
        visit::{LIFETIME, Scope},
    },
    templates::account,
};

/// How long a visitor has to follow the redirect to a service.
const CODE_LIFETIME: std::time::Duration = std::time::Duration::from_secs(60);
/// Attempts to open a session while the leader changes.
pub(super) const ATTEMPTS: usize = 3;

/// The field of the sign-in page that has the revision of a sign-out.
pub(super) const SIGNED_OUT: &str = "signed-out";

/// Returns an address with one more field. The value needs no encoding.
pub(super) fn with_field(address: &str, name: &str, value: &str) -> String {
    format!("{address}{}{name}={value}", if address.contains('?') { '&' } else { '?' })
}

/// The field of the sign-out page with the signed session of an application. After the control host has got another name, the
/// browser has no login cookie for that session.
pub(crate) const APPLICATION_SESSION: &str = "session";

/// Returns where that value is valid. It can only end the session.
pub(crate) fn sign_out_scope(control_host: &HostName) -> Scope<'_> {
    Scope { browser: Some(SIGN_OUT), ..proof_scope(control_host) }
}

/// A session that is not stored yet, and its secret.
pub(super) struct NewSession {
    pub(super) session: Session,
    secret: String,
}

impl NewSession {
    pub(super) fn new(request: &PageRequest) -> Self {
        let secret = random_secret();
        let now = clock::now();
        let session = Session {
            secret: principal::digest(&secret),
            created: now,
            until: now + LIFETIME,
            factors: 1,
            device: request.device.clone(),
        };
        Self { session, secret }
    }

    /// Returns a session with a new secret, but with the times of the user's last real sign-in.
    pub(super) fn replacing(request: &PageRequest, current: &Session) -> Self {
        let Self { session, secret } = Self::new(request);
        Self { session: Session { created: current.created, until: current.until, ..session }, secret }
    }

    /// Returns the login cookie, after the session was stored at a revision.
    pub(super) fn cookie(&self, user: UserId, session: SessionId, revision: Revision) -> String {
        login_cookie(&UserVisit { user, session, revision }, &self.secret)
    }
}

/// Returns whether a user can open the dashboard, with a second factor.
pub(super) fn has_rights(state: &ClusterState, user: UserId) -> bool {
    !Rights::of(state, &Actor::User(user)).is_empty()
}

/// Returns the applications that have a session from one of these, and can't receive a logout.
pub(super) fn applications_without_logout(
    state: &ClusterState,
    sessions: &[(UserId, SessionId)],
) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    for (user, id) in sessions {
        let own = application_sessions(state, *user).into_iter().filter(|own| own.record.session == *id);
        hosts.extend(own.filter(|own| !own.gets_logout).map(|own| own.host.to_string()));
    }
    hosts.into_iter().collect()
}

pub(super) fn new_id() -> SessionId {
    SessionId(uuid::Uuid::new_v4().into_bytes())
}

impl AccountPages {
    /// Opens a session, and continues to the destination.
    ///
    /// # Errors
    /// The change was not made.
    pub(super) async fn open_session(
        &self,
        request: &PageRequest,
        UserVisit { user, session: id, revision: proved }: UserVisit,
        second_factor: Option<SecondFactor>,
        destination: Option<&Destination>,
    ) -> Result<Response<String>, ChangeFailure> {
        let new = NewSession::new(request);
        let mut result = Err(ChangeFailure::Unavailable);
        for _ in 0..ATTEMPTS {
            let session = new.session.clone();
            let second_factor = second_factor.clone();
            let body =
                Body::Account(Box::new(AccountChange::SessionOpened { user, id, session, second_factor }));
            // Without a request ID: the ID of the session makes it safe to repeat this. The cluster remembers a limited number
            // of requests, and those of operators must not be displaced.
            result = self.commit_proved(user, proved, "signed in", None, body).await;
            if !matches!(result, Err(ChangeFailure::Unavailable)) {
                break;
            }
        }
        // An attempt whose result was lost can have opened the session.
        let state = self.cluster.effective_state();
        let known = state.accounts().sessions.get(&(user, id));
        let is_open = known.is_some_and(|known| known.secret == new.session.secret);
        let email = state.users().get(&user).map_or("", |user| user.email.as_str());
        let with = match (state.sign_in_methods().sessions.get(&(user, id)), second_factor) {
            (Some(known), _) => known.provider.as_str(),
            (None, Some(SecondFactor::Passkey { .. })) => "a passkey",
            (None, _) => "a password",
        };
        if let (false, Err(ChangeFailure::Refused(refusal))) = (is_open, &result) {
            self.records.sign_in_refused(user, email, request.peer, &refusal.to_string());
        }
        let mut revision = if is_open { state.revision() } else { result? };
        self.records.signed_in(email, request.peer, &format!("with {with}, {}", request.device));
        let mut next = Destination::keep(destination, SIGN_IN);
        // Applications still have cookies for the replaced session, and signing out would no longer end it.
        if let Some((earlier, replaced)) = self.session_of_browser(request) {
            if earlier == user {
                self.keep_oidc_sessions(user, replaced, id).await;
            }
            let change = AccountChange::SessionsEnded { user: earlier, id: Some(replaced) };
            revision = self.change(Some(earlier), "signed in again", change).await.unwrap_or(revision);
        }
        if request.login.is_some() && destination.is_none() {
            next = ACCOUNT.to_owned();
        }
        if request.path.starts_with(super::SET_PASSWORD) && destination.is_none() {
            next = super::APPLICATIONS.to_owned();
        }
        Ok(see_other(&request.address(&next), Some(&new.cookie(user, id, revision))))
    }

    /// Returns the session of the login cookie. An expired one counts while it has sessions at applications.
    pub(super) fn session_of_browser(&self, request: &PageRequest) -> Option<(UserId, SessionId)> {
        if let Some(login) = &request.login {
            return Some((login.user.id, login.id));
        }
        let state = self.cluster.effective_state();
        let is_kept = |(user, id): &(UserId, SessionId)| state.oidc().opened_by(*user, *id).next().is_some();
        request.expired_session.filter(is_kept)
    }

    /// Sends a signed-in user to the service, if they have access.
    pub(super) fn continue_to(
        &self,
        request: &PageRequest,
        login: &Login,
        destination: Option<&Destination>,
    ) -> Response<String> {
        if let Some(to) = destination.filter(|to| to.is_authorization()) {
            return see_other(&request.address(&to.path), None);
        }
        let state = self.cluster.effective_state();
        if let Some(to) =
            destination.filter(|to| state.settings().is_some_and(|own| own.control_host == to.host))
        {
            let session = state.accounts().sessions.get(&(login.user.id, login.id));
            return match session.is_some_and(|session| session.factors < 2)
                && has_rights(&state, login.user.id)
            {
                true => self.ask_second_factor(request, login, destination),
                false => see_other(&request.address(&to.path), None),
            };
        }
        let found = destination.and_then(|to| Some((to, state.resource_for(&to.host)?)));
        let Some((to, resource)) = found else { return see_other(&request.address(HOME), None) };
        let Destination { host, path, browser, again, passes_ban } = to;
        let port = request.port();
        let sign_in = PlannedSignIn::of(&state, resource);
        let is_ban_pass = *passes_ban && state.access_of(resource.id).public;
        if sign_in.is_none() && !is_ban_pass {
            return see_other(&format!("https://{host}{port}{path}"), None);
        }
        let visit = UserVisit { user: login.user.id, session: login.id, revision: state.revision() };
        let SessionState::Open(user) = users::session(&state, resource.id, &visit) else {
            return self.ask_password(request, destination, None);
        };
        let now = clock::now();
        if user.until <= now {
            return self.ask_password(
                request,
                destination,
                Some(tr!("This service asks you to sign in again.")),
            );
        }
        if sign_in.as_ref().is_some_and(|sign_in| !sign_in.allows(&user.email, &user.roles)) {
            let application = shown_application(&state, resource.id, host, PageReader::Stranger);
            let page =
                account::no_access(application, &user.email, SIGN_OUT, &Destination::fields(destination));
            let topic = (resource.id, login.user.id);
            self.records.sign_in_refused(topic, &user.email, request.peer, &format!("no access to {host}"));
            self.log_no_access(&state, request, login, resource);
            return html(StatusCode::FORBIDDEN, page);
        }
        if sign_in.is_some_and(|sign_in| sign_in.second_factor) && user.factors < 2 {
            return self.ask_second_factor(request, login, destination);
        }
        let scope = Scope { host, resource: resource.id, browser: Some(browser), generation: 0 };
        let visit = if is_ban_pass { Visit::BanPass } else { Visit::User(visit) };
        let code = self.codes.sign(scope, &visit, now + CODE_LIFETIME);
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("code", &code).append_pair("path", path);
        if *again {
            query.append_pair("again", "1");
        }
        if *passes_ban {
            query.append_pair("ban", "1");
        }
        see_other(&format!("https://{host}{port}{ENTER_PATH}?{}", query.finish()), None)
    }

    pub(super) fn ask_second_factor(
        &self,
        request: &PageRequest,
        login: &Login,
        destination: Option<&Destination>,
    ) -> Response<String> {
        if self.cluster.effective_state().has_passkey(login.user.id) {
            return self.ask_again(request, login, destination, None);
        }
        // The session would have two factors if the user had an authenticator app.
        see_other(&request.address(&Destination::keep(destination, SECOND_FACTOR)), None)
    }

    /// Returns the sessions that a sign-out ends: that of the login cookie, and that of the application.
    pub(super) fn sessions_to_end(&self, request: &PageRequest) -> Vec<(UserId, SessionId)> {
        let state = self.cluster.effective_state();
        let mut sessions = Vec::from_iter(self.session_of_browser(request));
        let read =
            |host| self.codes.read(sign_out_scope(host), clock::now(), request.form.get(APPLICATION_SESSION));
        if let Some(Visit::User(UserVisit { user, session, .. })) = control_host(&state).and_then(read)
            && state.accounts().sessions.contains_key(&(user, session))
        {
            sessions.push((user, session));
        }
        // After a change of the control host, applications in the same browser still use its earlier session.
        if let Some(login) = &request.login {
            let earlier = state.accounts().sessions.iter().filter(|((user, _), session)| {
                *user == login.user.id
                    && session.secret == Session::WITHOUT_COOKIE
                    && session.device == request.device
            });
            let earlier: Vec<_> =
                earlier.map(|(key, _)| *key).filter(|key| !sessions.contains(key)).collect();
            sessions.extend(earlier);
        }
        sessions.dedup();
        sessions
    }

    /// Shows the page to which the "Sign out" links of applications lead.
    pub(super) fn ask_sign_out(&self, request: &PageRequest) -> Response<String> {
        let state = self.cluster.effective_state();
        let destination = Destination::read(&request.form);
        let sessions = self.sessions_to_end(request);
        let Some(user) = sessions.first().and_then(|(user, _)| state.users().get(user)) else {
            return see_other(&request.address(&Destination::keep(destination.as_ref(), SIGN_IN)), None);
        };
        let mut fields = Destination::fields(destination.as_ref());
        fields.push((APPLICATION_SESSION, request.form.get(APPLICATION_SESSION).to_owned()));
        html(
            StatusCode::OK,
            account::sign_out(
                &user.email,
                &applications_without_logout(&state, &sessions),
                SIGN_OUT,
                &fields,
            ),
        )
    }

    /// Ends the sessions of the request.
    pub(super) async fn sign_out(&self, request: &PageRequest) -> Response<String> {
        let page = Destination::keep(Destination::read(&request.form).as_ref(), SIGN_IN);
        let mut next = page.clone();
        let sessions = self.sessions_to_end(request);
        let remaining = applications_without_logout(&self.cluster.effective_state(), &sessions);
        for (user, id) in sessions {
            let change = AccountChange::SessionsEnded { user, id: Some(id) };
            let Ok(revision) = self.change(Some(user), "signed out", change).await else {
                return cannot_sign_out();
            };
            next = with_field(&page, SIGNED_OUT, &revision.to_string());
        }
        let next = request.address(&next);
        let response = if remaining.is_empty() {
            see_other(&next, None)
        } else {
            html(StatusCode::OK, account::signed_out(&remaining, &next))
        };
        with_cookies(response, [cookies::write(cookies::LOGIN, "", Some(0))])
    }
}

/// The page while no session can be ended.
pub(super) fn cannot_sign_out() -> Response<String> {
    let text = tr!(
        "The servers of this cluster can't agree on changes at the moment. You are still signed in. Try again in a minute."
    );
    super::message(StatusCode::SERVICE_UNAVAILABLE, tr!("You can't sign out right now"), text)
}
