//! Opens sessions, and returns users to a service.

use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState, Revision, UserId,
    access::{
        account::{AccountChange, PlannedSignIn, SecondFactor, Session},
        principal,
    },
    id::SessionId,
};
use pangolin_edge::{SessionState, UserVisit, Visit};
use pangolin_wire::random_secret;

use super::{
    ACCOUNT, AccountPages, Problem, SECOND_FACTOR, SIGN_IN, SIGN_OUT,
    request::{Destination, Login, PageRequest, login_cookie},
};
use crate::{
    clock, cookies,
    gate::{
        response::{html, see_other},
        users::{self, ENTER_PATH},
        visit::{LIFETIME, Scope},
    },
    templates::account,
};

/// How long a visitor has to follow the redirect to a service.
const CODE_LIFETIME: std::time::Duration = std::time::Duration::from_secs(60);
/// Attempts to open a session while the leader changes.
pub(super) const ATTEMPTS: usize = 3;

/// A session that is not stored yet, and its secret.
pub(super) struct NewSession {
    pub(super) session: Session,
    secret: String,
}

impl NewSession {
    pub(super) fn new(request: &PageRequest) -> Self {
        let (secret, now) = (random_secret(), clock::now());
        let session = Session {
            secret: principal::digest(&secret),
            created: now,
            until: now + LIFETIME,
            factors: 1,
            device: request.device.clone(),
        };
        Self { session, secret }
    }

    /// Returns the login cookie, after the session was stored at a revision.
    pub(super) fn cookie(&self, (user, session): (UserId, SessionId), revision: Revision) -> String {
        login_cookie(&UserVisit { user, session, revision }, &self.secret)
    }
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
        (user, id): (UserId, SessionId),
        second_factor: Option<SecondFactor>,
        destination: Option<&Destination>,
    ) -> Result<Response<String>, Problem> {
        let new = NewSession::new(request);
        let mut result = Err(Problem::Unavailable);
        for _ in 0..ATTEMPTS {
            let (session, second_factor) = (new.session.clone(), second_factor.clone());
            let change = AccountChange::SessionOpened { user, id, session, second_factor };
            result = self.change(Some(user), "signed in", change).await;
            if !matches!(result, Err(Problem::Unavailable)) {
                break;
            }
        }
        // An attempt whose result was lost can have opened the session.
        let state = self.cluster.state();
        let known = state.accounts().sessions.get(&(user, id));
        let is_open = known.is_some_and(|known| known.secret == new.session.secret);
        let revision = if is_open { state.revision() } else { result? };
        let by_passkey = matches!(second_factor, Some(SecondFactor::Passkey { .. }));
        self.record_sign_in(request, &state, (user, id), by_passkey);
        let cookie = new.cookie((user, id), revision);
        Ok(see_other(&request.address(&Destination::keep(destination, SIGN_IN)), Some(&cookie)))
    }

    fn record_sign_in(
        &self,
        request: &PageRequest,
        state: &ClusterState,
        session: (UserId, SessionId),
        by_passkey: bool,
    ) {
        let Some(user) = state.users().get(&session.0) else { return };
        let provider = state.identity().sessions.get(&session).map(|known| &known.provider);
        let with = match provider {
            Some(provider) => provider.to_string(),
            None => if by_passkey { "a passkey" } else { "a password" }.to_owned(),
        };
        self.records.signed_in(&user.email, request.peer, &format!("with {with}, {}", request.device));
    }

    /// Sends a signed-in user to the service, if they have access.
    pub(super) fn continue_to(
        &self,
        request: &PageRequest,
        login: &Login,
        destination: Option<&Destination>,
    ) -> Response<String> {
        let state = self.cluster.state();
        let found = destination.and_then(|to| Some((to, state.resource_for(&to.host)?)));
        let Some((to, resource)) = found else { return see_other(&request.address(ACCOUNT), None) };
        let Destination { host, path, browser, again } = to;
        let port = request.port();
        let Some(sign_in) = PlannedSignIn::of(&state, resource) else {
            return see_other(&format!("https://{host}{port}{path}"), None);
        };
        let visit = UserVisit { user: login.user.id, session: login.id, revision: state.revision() };
        let SessionState::Open(user) = users::session(&state, resource.id, &visit) else {
            return self.ask_password(request, destination, None);
        };
        let now = clock::now();
        if user.until <= now {
            return self.ask_password(request, destination, Some("This service asks you to sign in again."));
        }
        if !sign_in.allows(&user.email, &user.roles) {
            let page = account::no_access(host.as_str(), &user.email, SIGN_OUT);
            return html(StatusCode::FORBIDDEN, page);
        }
        if sign_in.second_factor && user.factors < 2 {
            // The session would have two factors if the user had set up the second one.
            return see_other(&request.address(&Destination::keep(destination, SECOND_FACTOR)), None);
        }
        let scope = Scope { host, resource: resource.id, browser: Some(browser) };
        let code = self.codes.sign(scope, &Visit::User(visit), now + CODE_LIFETIME);
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("code", &code).append_pair("path", path);
        if *again {
            query.append_pair("again", "1");
        }
        see_other(&format!("https://{host}{port}{ENTER_PATH}?{}", query.finish()), None)
    }

    /// Ends the session of the request.
    pub(super) async fn sign_out(&self, request: &PageRequest) -> Response<String> {
        if let Some(Login { user, id, .. }) = &request.login {
            let change = AccountChange::SessionsEnded { user: user.id, id: Some(*id) };
            if self.change(Some(user.id), "signed out", change).await.is_err() {
                let text = "The servers of this cluster can't agree on changes at the moment. You are still signed in. \
                            Try again in a minute.";
                return super::message(StatusCode::SERVICE_UNAVAILABLE, "You can't sign out right now", text);
            }
        }
        see_other(&request.address(SIGN_IN), Some(&cookies::write(cookies::LOGIN, "", Some(0))))
    }
}
