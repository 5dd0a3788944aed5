//! Pages of the control host for people with an account: signing in, one-time links, and the account itself.
//!
//! Every node serves them from its own state. Each change is one command, so that a visitor can begin a sign-in at one node and
//! finish it at another.

mod address;
mod confirmation;
mod device;
mod former_name;
mod launcher;
mod link;
mod long_path;
mod memberships;
mod name;
pub(crate) mod oidc;
mod overview;
mod passkey;
mod provider;
mod provider_finish;
mod provider_logout;
mod request;
mod request_log;
mod reset;
mod routes;
mod sentences;
mod session;
mod settings;
mod sign_in;
#[cfg(test)]
mod tests;
mod tokens;
mod vpn;
mod vpn_networks;

use std::{net::SocketAddr, sync::Arc};

pub use confirmation::{ConfirmationError, Factors};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
pub use launcher::ReadStates;
pub(crate) use launcher::is_in_launcher;
use pangolin_core::{
    Actor, Body, Cause, Fence, Object, Refusal, RequestId, Revision, UserId, model::access::AccountChange,
    values::ClientId,
};
use pangolin_edge::{EdgeBody, RequestBody, wanted_languages};
use pangolin_languages::{Language, in_language, tr, with_language};
use pangolin_raft::{EffectiveCluster, Proposal};
use request::{Destination, Login, PageRequest};
pub use request_log::RecordSignIn;
use reset::Mailed;
pub(crate) use session::{APPLICATION_SESSION, sign_out_scope};
use tower::Service as _;
use tracing::info;

use crate::{
    APPLY_TIMEOUT, audience, cookies,
    gate::{
        NodeGate,
        assertions::{Assertions, KEYS_PATH},
        passwords::Passwords,
        records::AccessRecords,
        response::{finish, html},
        visit::{CODES, SignedVisits},
    },
    health::SignInHealth,
    keys::Keys,
    providers::Providers,
    templates::visitor::{Message, no_dashboard},
};

/// The first page: the applications of the user.
const HOME: &str = "/";
/// The same page for users whose first page is the dashboard.
pub const APPLICATIONS: &str = "/applications";
pub const SIGN_IN: &str = "/sign-in";
const SIGN_IN_CODE: &str = "/sign-in/code";
/// Sends a link for a new password by mail.
const RESET: &str = "/sign-in/reset";
pub const SIGN_OUT: &str = "/sign-out";
pub const ACCOUNT: &str = "/account";
/// Accepts or declines the invitation of an organisation.
pub const MEMBERSHIP: &str = "/account/membership";
pub const LEAVE: &str = "/account/leave";
/// Lets browsers add the applications to a home screen.
pub(crate) const WEB_MANIFEST: &str = "/account/app.webmanifest";
/// The VPN profiles and the admitted networks of a user.
pub(crate) const DEVICES: &str = "/account/devices";
const SECOND_FACTOR: &str = "/account/second-factor";
/// The page of the dashboard at which the first administrator continues.
const FIRST_RUN: &str = "/setup";
/// Followed by the text of a one-time link.
const SET_PASSWORD: &str = "/set-password/";

/// Serves the pages.
pub struct AccountPages {
    cluster: EffectiveCluster,
    keys: Keys,
    passwords: Arc<Passwords>,
    /// Bring sessions to the hosts of services.
    codes: SignedVisits,
    /// Prove that a password was entered.
    proofs: SignedVisits,
    providers: Providers,
    health: SignInHealth,
    mailed: Mailed,
    assertions: Arc<Assertions>,
    records: Arc<AccessRecords>,
    record_sign_in: RecordSignIn,
    activity: Arc<crate::gate::SessionActivity>,
    confirmations: confirmation::Confirmations,
    oidc: oidc::OidcEndpoints,
    states: ReadStates,
    routes: routes::Route,
}

/// Why a change was not made.
enum ChangeFailure {
    Refused(Refusal),
    /// There is no leader, for example.
    Unavailable,
}

impl AccountPages {
    /// Prepares the pages. They share the limits for wrong attempts with the gate.
    #[must_use]
    pub fn new(gate: &NodeGate, states: ReadStates, record_sign_in: RecordSignIn) -> Self {
        let cluster = gate.cluster.clone();
        let keys = gate.keys.clone();
        let passwords = gate.passwords.clone();
        let assertions = gate.assertions.clone();
        let records = gate.records.clone();
        let activity = gate.activity.clone();
        let codes = SignedVisits::new(keys.clone(), CODES);
        let proofs = SignedVisits::new(keys.clone(), "entered passwords");
        let providers = Providers::default();
        let mailed = Mailed::default();
        let oidc = oidc::OidcEndpoints::new(keys.clone(), gate.contact.clone());
        let routes = routes::all();
        Self {
            cluster,
            keys,
            passwords,
            codes,
            proofs,
            providers,
            health: gate.health.clone(),
            mailed,
            assertions,
            records,
            record_sign_in,
            activity,
            confirmations: Default::default(),
            oidc,
            states,
            routes,
        }
    }

    /// Returns whether a path belongs to these pages.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        let is_below =
            |page: &str| path.strip_prefix(page).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        is_below(SIGN_IN)
            || [HOME, APPLICATIONS, SIGN_OUT].contains(&path)
            || is_below(ACCOUNT)
            || path.starts_with(SET_PASSWORD)
            || path == KEYS_PATH
            || oidc::serves(path)
    }

    /// Returns whether the former name of the control host serves a path, instead of redirecting it.
    #[must_use]
    pub fn serves_at_former_name(path: &str) -> bool {
        [former_name::FORMER_PASSKEY, KEYS_PATH].contains(&path)
            || path.starts_with(provider_logout::LOGOUT)
            || oidc::serves(path)
    }

    /// Returns the session of a valid login cookie, for a request to the API. With `peer`, this counts as a use of the session.
    pub async fn session_of(
        &self,
        headers: &http::HeaderMap,
        peer: Option<SocketAddr>,
    ) -> Option<(UserId, pangolin_core::values::SessionId)> {
        let login = request::login(&self.cluster, headers).await?;
        let session = (login.user.id, login.id);
        let Some(peer) = peer else { return Some(session) };
        self.activity.record(
            session,
            peer.ip().to_canonical(),
            &self.cluster.effective_state().settings()?.control_host,
        );
        Some(session)
    }

    /// Responds to a request.
    pub async fn handle(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        peer: SocketAddr,
    ) -> Response<EdgeBody> {
        let mut routed = Request::new(String::new());
        (*routed.method_mut(), *routed.uri_mut()) = (request.method().clone(), request.uri().clone());
        // The user might have sent the last form, for example with a new password, to another node.
        if request.method() == Method::POST && cookies::read(request.headers(), cookies::LOGIN).is_some() {
            self.cluster.catch_up(self.cluster.revision()).await;
        }
        let wanted = wanted_languages(request.headers());
        let read = async {
            let refuse = |(status, text)| message(status, tr!("This request is not possible"), text);
            PageRequest::read(request, peer, &self.cluster).await.map_err(refuse)
        };
        let request = match in_language(self.language(&wanted, None), Box::pin(read)).await {
            Ok(request) => request,
            Err(page) => return finish(page, &self.cluster.effective_state()),
        };
        if let (Some(login), Some(settings)) = (&request.login, self.cluster.effective_state().settings()) {
            self.activity.record((login.user.id, login.id), request.peer, &settings.control_host);
        }
        let language = self.language(&wanted, Some(&request));
        routed.extensions_mut().insert::<routes::Call>((Arc::clone(self), Arc::new(request)));
        let Ok(response) =
            in_language(language, async { warp::service(self.routes.clone()).call(routed).await }).await;
        response.map(EdgeBody::new)
    }

    /// Returns the page for a member at an address of the dashboard, which includes all unknown ones.
    pub fn no_dashboard(&self, head: &http::request::Parts, user: UserId) -> Response<EdgeBody> {
        let state = self.cluster.effective_state();
        let orgs = state.users().get(&user).into_iter().flat_map(|user| user.memberships.keys());
        let language = audience::page_language(&state, &wanted_languages(&head.headers), orgs);
        let page = || {
            audience::mark_translated(html(StatusCode::FORBIDDEN, no_dashboard(APPLICATIONS)), &head.method)
        };
        finish(with_language(language, page), &state)
    }

    /// Returns the language of the pages. The default is that of the reader's organisation, or else of the application that the reader
    /// wants to open, or else of the cluster's only organisation.
    fn language(&self, wanted: &str, request: Option<&PageRequest>) -> Option<&'static Language> {
        let state = self.cluster.effective_state();
        let recipient = request.and_then(|request| link::recipient(&state, &request.path));
        let signed_in = request.and_then(|request| request.login.as_ref()).map(|login| &login.user);
        let own = recipient.or(signed_in).into_iter().flat_map(|user| user.memberships.keys());
        let destination = request.and_then(|request| Destination::read(&request.form));
        let of_application =
            destination.and_then(|to| state.resource_for(&to.host)).map(|resource| &resource.org);
        let only = if state.orgs().len() == 1 { state.orgs().keys().next() } else { None };
        audience::page_language(&state, wanted, own.chain(of_application).chain(only))
    }

    /// Makes a change in the name of a user, and waits until this node has applied it.
    async fn change(
        &self,
        user: Option<UserId>,
        reason: &str,
        change: AccountChange,
    ) -> Result<Revision, ChangeFailure> {
        let body = Body::Account(Box::new(change));
        self.commit(user, reason, Some(new_request()), body).await.map(|(revision, _)| revision)
    }

    /// Changes the credentials of the signed-in user, unless they have changed or a session has ended since the request.
    async fn change_own(
        &self,
        request: &PageRequest,
        login: &Login,
        reason: &str,
        body: Body,
    ) -> Result<Revision, ChangeFailure> {
        self.commit_proved(login.user.id, request.seen, reason, Some(new_request()), body).await
    }

    /// Commits a command that relies on what a user has proved at a revision.
    async fn commit_proved(
        &self,
        user: UserId,
        proved: Revision,
        reason: &str,
        request: Option<RequestId>,
        body: Body,
    ) -> Result<Revision, ChangeFailure> {
        let cause = Cause::new(Actor::User(user), reason);
        let fence = self.cluster.effective_state().account_fence(user, proved);
        self.propose(Proposal { request, cause, fence, body }).await.map(|(revision, _)| revision)
    }

    /// Commits a command, and waits until this node has applied it. Also returns the object that it has created.
    async fn commit(
        &self,
        user: Option<UserId>,
        reason: &str,
        request: Option<RequestId>,
        body: Body,
    ) -> Result<(Revision, Option<Object>), ChangeFailure> {
        let actor = user.map_or_else(|| Actor::Node(self.cluster.status().node), Actor::User);
        self.propose(Proposal { request, cause: Cause::new(actor, reason), fence: Fence::None, body }).await
    }

    async fn propose(&self, proposal: Proposal) -> Result<(Revision, Option<Object>), ChangeFailure> {
        let reason = proposal.cause.reason.clone();
        let committed = self.cluster.propose(proposal).await.map_err(|error| {
            info!(%error, reason, "failed to change an account");
            ChangeFailure::Unavailable
        })?;
        let _ = self.cluster.wait_applied(committed.revision, APPLY_TIMEOUT).await;
        committed.outcome.into_result().map(|made| (committed.revision, made)).map_err(ChangeFailure::Refused)
    }
}

fn new_request() -> RequestId {
    RequestId { client: ClientId(uuid::Uuid::new_v4().into_bytes()), serial: 0 }
}

/// A document that anyone can read.
fn json(text: String) -> Response<String> {
    let mut response = Response::new(text);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("public, max-age=300"));
    response
}

pub fn message(status: StatusCode, title: &str, text: &str) -> Response<String> {
    html(status, Message { title, text, ..Message::default() }.page())
}

/// The page while no change is possible.
fn unavailable() -> Response<String> {
    let text = tr!(
        "The servers of this cluster can't agree on changes at the moment. People who are signed in keep their \
                access for a limited time, usually one hour. Try again in a minute."
    );
    message(StatusCode::SERVICE_UNAVAILABLE, tr!("You can't sign in right now"), text)
}

/// See [`crate::fuzz`]: forms and cookies, which any client can send.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    request::fuzz(bytes);
    provider::fuzz(bytes);
}
