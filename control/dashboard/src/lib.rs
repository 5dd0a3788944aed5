//! The dashboard: pages with which people run the cluster.
//!
//! Pages are a client of the API. They call it in this process as the signed-in user, so the API decides what a user can see and
//! change. A page is an `async fn(PageContext) -> Shown`, and a form is an `async fn(PageContext) -> Prepared`. Both are
//! registered in the `routes` function of their file in `pages`.

mod advice;
mod api;
mod assets;
mod charts;
mod components;
mod content;
mod context;
mod countries;
mod form;
mod icons;
mod layout;
mod legacy;
mod live;
mod local_time;
mod manual;
mod navigation;
mod notice;
mod operations;
mod pages;
mod routes;
mod shared_problems;
mod status_page;
mod table;
mod text;

use std::{net::SocketAddr, sync::Arc};

pub use api::CallApi;
use content::PageError;
use context::PageContext;
use http::{Method, Request, Response, StatusCode, header};
use manual::Manual;
pub use manual::ManualFiles;
use pangolin_core::{Actor, UserId, state::rights::Rights, values::SessionId};
use pangolin_edge::{EdgeBody, RequestBody};
use pangolin_peer::Peers;
use pangolin_raft::Cluster;
use pangolin_web::{
    accounts::{AccountPages, SIGN_IN, message},
    form::is_same_origin,
    gate::response::{finish, see_other},
};
use pangolin_wire::limits::Slots;
use routes::{Handler, Routes};
use tokio_util::sync::CancellationToken;

/// A user, and one of their sessions.
pub type SessionKey = (UserId, SessionId);

/// Serves the dashboard.
pub struct Dashboard {
    cluster: Cluster,
    peers: Peers,
    api: CallApi,
    accounts: Arc<AccountPages>,
    routes: Routes,
    manual: Manual,

    /// Those of users in organisations, and those of users with rights for the cluster.
    streams: [live::Streams; 2],
    problems: shared_problems::SharedProblems,
    /// One large form can be in memory, and one manifest can be parsed. Each can need hundreds of megabytes.
    large_forms: Slots,
    parsers: Slots,
    shutdown: CancellationToken,
}

impl Dashboard {
    /// Prepares the pages. Live updates end with `shutdown`.
    #[must_use]
    pub fn new(
        cluster: Cluster,
        peers: Peers,
        api: CallApi,
        accounts: Arc<AccountPages>,
        manual: ManualFiles,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            cluster,
            peers,
            api,
            accounts,
            routes: pages::all(),
            manual: Manual::new(manual),
            streams: Default::default(),
            problems: Default::default(),
            large_forms: Slots::new(1),
            parsers: Slots::new(1),
            shutdown,
        }
    }

    /// Returns whether a request is for the dashboard. The first page of users without access to it lists their applications.
    #[must_use]
    pub fn serves<B>(&self, request: &Request<B>, session: Option<SessionKey>) -> bool {
        let path = request.uri().path();
        if path == "/" {
            return session
                .is_some_and(|session| self.has_rights(session.0) && self.has_second_factor(session));
        }
        let accept = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok());
        let wants_page = accept.is_some_and(|accept| accept.starts_with("text/html"));
        let is_api = path.starts_with("/api/") || path.starts_with("/v1/");
        let is_unknown_page = wants_page && !is_api && !AccountPages::serves(path);
        path == live::PATH
            || path.starts_with(status_page::PREFIX)
            || assets::serves(path)
            || self.routes.find(path).is_some()
            || is_unknown_page
    }

    /// Returns whether this is the path of live updates.
    #[must_use]
    pub fn is_live(path: &str) -> bool {
        path == live::PATH
    }

    /// Responds to a request. `session` is that of its verified login cookie.
    pub async fn handle(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        session: Option<SessionKey>,
        peer: SocketAddr,
    ) -> Response<EdgeBody> {
        let zone = local_time::zone_of(request.headers());
        local_time::within(&zone, Box::pin(self.respond(request, session, peer))).await
    }

    async fn respond(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        session: Option<SessionKey>,
        peer: SocketAddr,
    ) -> Response<EdgeBody> {
        let (head, body) = request.into_parts();
        let refuse = |status, title, text| finish(message(status, title, text), &self.cluster.state());
        let authority =
            head.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let is_form = head.method == Method::POST || head.method == form::SENTENCES_METHOD;
        if !is_form && !matches!(head.method, Method::GET | Method::HEAD) {
            return refuse(
                StatusCode::METHOD_NOT_ALLOWED,
                "This request is not possible",
                "Use GET or POST.",
            );
        }
        // Published applications are often on the same site, so browsers send the login cookie with their forms.
        if is_form && !(head.headers.contains_key(header::ORIGIN) && is_same_origin(authority, &head.headers))
        {
            let text = "Nothing was changed. Open the dashboard, and send the form from there.";
            return refuse(StatusCode::FORBIDDEN, "The form was not sent from this page", text);
        }
        if let Some(asset) = assets::respond(&head) {
            return asset.map(EdgeBody::full);
        }
        if let Some(org) = head.uri.path().strip_prefix(status_page::PREFIX) {
            return finish(status_page::respond(self, org, peer).await, &self.cluster.state());
        }
        if head.uri.path() == live::PATH {
            return live::respond(self, &head, session, peer);
        }
        let address = head.uri.path_and_query().map_or("/", |address| address.as_str());
        let Some(session) = session else {
            return see_other(&self.sign_in_address(address, false), None).map(EdgeBody::full);
        };
        if !self.has_rights(session.0) {
            return self.accounts.no_dashboard(&head, session.0);
        }
        if !self.has_second_factor(session) {
            return see_other(&self.sign_in_address(address, false), None).map(EdgeBody::full);
        }
        let notice = notice::Notice::read(&head.headers);
        if let Some(revision) = notice.as_ref().and_then(notice::Notice::revision) {
            // Another node might have received the form.
            let _ = self.cluster.wait_applied(revision, pangolin_web::APPLY_TIMEOUT).await;
        } else if is_form {
            self.cluster.catch_up(self.cluster.state().revision()).await;
        }
        let ctx = match PageContext::new(self, session, peer, authority, address, false).await {
            Ok(ctx) => ctx,
            Err(failure) => {
                let text = text::failure(&failure);
                let status = StatusCode::from_u16(failure.status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
                return finish(
                    message(status, "The dashboard is not available", &text),
                    &self.cluster.state(),
                );
            }
        };
        let shown = match (&ctx.handler, is_form) {
            (Some(Handler::Form(_)), true) if head.method == Method::POST => {
                form::submit(&ctx, &head.headers, body).await
            }
            (Some(Handler::Form(_)), true) => Box::pin(form::only_sentences(&ctx, &head.headers, body)).await,
            (_, true) => Err(PageError::NotFound),
            (_, false) => ctx.show().await,
        };
        layout::respond(&ctx, shown, notice, is_form).await.map(EdgeBody::full)
    }

    fn has_rights(&self, user: UserId) -> bool {
        !Rights::of(&self.cluster.effective_state(), &Actor::User(user)).is_empty()
    }

    fn has_second_factor(&self, session: SessionKey) -> bool {
        let state = self.cluster.effective_state();
        state.accounts().sessions.get(&session).is_some_and(|session| session.factors >= 2)
    }

    /// Returns the address of the sign-in page that returns to a page. With `fresh`, signed-in users also have to sign in.
    fn sign_in_address(&self, page: &str, fresh: bool) -> String {
        text::address(
            SIGN_IN,
            &[("host", &self.control_host()), ("path", page), ("fresh", if fresh { "1" } else { "" })],
        )
    }

    fn control_host(&self) -> String {
        self.cluster.state().settings().map(|settings| settings.control_host.to_string()).unwrap_or_default()
    }
}

/// The fuzz target for paths, forms and cookies.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    static ROUTES: std::sync::LazyLock<Routes> = std::sync::LazyLock::new(pages::all);
    let text = String::from_utf8_lossy(bytes);
    let _ = ROUTES.find(&format!("/sites/{text}"));
    let _ = notice::Notice::decode(&text);
    let _ = pangolin_wire::Address::with_any_method(&text);
    let _ = pangolin_wire::yaml::read_untrusted::<serde_json::Value>(&text);
    let _ = local_time::parse(&text, Default::default());
    let _ = legacy::for_pages(&text);
    form::fuzz(bytes);
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn the_fuzz_target_accepts_any_bytes(bytes: Vec<u8>) {
        fuzz(&bytes);
        fuzz(String::from_utf8_lossy(&bytes).as_bytes());
    }
}
