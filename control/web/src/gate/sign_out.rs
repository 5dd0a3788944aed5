//! The address for the "Sign out" link of an application.

use bytes::Bytes;
use form_urlencoded::Serializer;
use http::{Method, Request, Response, StatusCode};
use pangolin_edge::{SessionState, Visit, Visitor};

use super::{
    NodeGate,
    response::{html, other_site, see_other, with_cookies},
    users::{port_of, session},
};
use crate::{
    accounts::{APPLICATION_SESSION, sign_out_scope},
    clock, cookies,
    form::is_same_origin,
    templates::visitor::Message,
};

/// The path at the host of each application.
pub(super) const SIGN_OUT_PATH: &str = "/.pangolin/sign-out";
/// How long the page that asks for the sign-out can stay open.
const PAGE_LIFETIME: std::time::Duration = std::time::Duration::from_secs(86_400);

impl NodeGate {
    /// Sends users to the control host, which ends their session. Other visitors get a button that removes their cookie.
    pub(super) fn sign_out(
        &self,
        visitor: &Visitor<'_>,
        visit: Option<Visit>,
        request: &Request<Bytes>,
    ) -> Response<String> {
        let (state, is_post) = (self.cluster.state(), request.method() == Method::POST);
        if is_post && !is_same_origin(visitor.authority, request.headers()) {
            return other_site(visitor);
        }
        let visit = visit.filter(|visit| {
            !matches!(visit, Visit::User(user) if session(&state, visitor.resource, user) == SessionState::Ended)
        });
        if let (Some(visit @ Visit::User(_)), Some(settings)) = (&visit, state.settings()) {
            let (host, port) = (&settings.control_host, port_of(visitor.authority));
            let signed = self.codes.sign(sign_out_scope(host), visit, clock::now() + PAGE_LIFETIME);
            let query = Serializer::new(String::new())
                .extend_pairs([("host", visitor.host.as_str()), (APPLICATION_SESSION, &signed)])
                .finish();
            return see_other(&format!("https://{host}{port}/sign-out?{query}"), None);
        }
        let page = |title: &str, text, button| {
            html(StatusCode::OK, Message { title, text, button, ..Message::default() }.page())
        };
        if visit.is_some() && !is_post {
            let text = "This browser then needs the PIN, the password, a code or a link again.";
            return page(&format!("Sign out of {}", visitor.host), text, Some("Sign out"));
        }
        let text = match visitor.access.settings.basic.is_empty() {
            true => "You can close this tab.",
            false => {
                "If you entered a user name and a password in the dialog of your browser, also close the browser."
            }
        };
        let response = page(&format!("You are signed out of {}", visitor.host), text, None);
        with_cookies(response, is_post.then(|| cookies::write(cookies::VISIT, "", Some(0))))
    }
}
