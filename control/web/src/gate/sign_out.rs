//! The address for the "Sign out" link of an application.

use bytes::Bytes;
use form_urlencoded::Serializer;
use http::{Method, Request, Response, StatusCode};
use pangolin_core::{access::Pass, model::access::includes_guest};
use pangolin_edge::{Gate as _, PageReader, SessionState, Visit, Visitor};
use pangolin_languages::tr;

use super::{
    NodeGate,
    response::{html, other_site, see_other, with_cookies},
    users::{port_of, session},
    visited,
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
        let state = self.cluster.effective_state();
        let is_post = request.method() == Method::POST;
        if is_post && !is_same_origin(visitor.authority, request.headers()) {
            return other_site(visitor);
        }
        let visit = visit.filter(|visit| {
            !matches!(visit, Visit::User(user) if session(&state, visitor.resource, user) == SessionState::Ended)
        });
        // Without a cookie of this application, the browser can still have a session.
        let might_have_session =
            visit.as_ref().map_or(visitor.access.sign_in.is_some(), |visit| matches!(visit, Visit::User(_)));
        if let Some(settings) = state.settings().filter(|_| might_have_session) {
            let host = &settings.control_host;
            let port = port_of(visitor.authority);
            let signed = visit
                .map(|visit| self.codes.sign(sign_out_scope(host), &visit, clock::now() + PAGE_LIFETIME));
            let query = Serializer::new(String::new())
                .append_pair("host", visitor.host.as_str())
                .extend_pairs(signed.map(|signed| (APPLICATION_SESSION, signed)))
                .finish();
            return see_other(&format!("https://{host}{port}/sign-out?{query}"), None);
        }
        let has_access = visit.as_ref().is_some_and(|visit| self.is_current(visitor, visit));
        let reader = if has_access { PageReader::Authorised } else { PageReader::Stranger };
        let application = visited(&state, visitor, reader);
        let name = application.name();
        let page = |title: &str, text, button| {
            html(StatusCode::OK, Message { title, application, text, button, ..Message::default() }.page())
        };
        if visit.is_some() && !is_post {
            let text = tr!("This browser then needs the PIN, the password, a code or a link again.");
            return page(&tr!("Sign out of {name}", name), text, Some(tr!("Sign out")));
        }
        let unfinished = tr!("Finish signing out of {name}", name);
        let response = if visitor.access.sign_in.is_some() {
            page(
                &unfinished,
                tr!("If you have not signed in with an account, you can close this tab."),
                Some(tr!("Sign out of my account")),
            )
        } else if visitor.access.settings.basic.is_empty() {
            page(&tr!("You are signed out of {name}", name), tr!("You can close this tab."), None)
        } else {
            let text = tr!(
                "If you entered a user name and a password in the dialog of your browser, it keeps them until you close the browser."
            );
            page(&unfinished, text, None)
        };
        with_cookies(response, is_post.then(|| cookies::write(cookies::VISIT, "", Some(0))))
    }

    /// Returns whether the PIN, password, link or code behind a cookie still gives access. The cookie can outlast it.
    fn is_current(&self, visitor: &Visitor<'_>, visit: &Visit) -> bool {
        let settings = &visitor.access.settings;
        match visit {
            Visit::Pin(generation) => settings.pin.as_ref().is_some_and(|pin| pin.generation == *generation),
            Visit::Password(generation) => {
                settings.password.as_ref().is_some_and(|password| password.generation == *generation)
            }
            Visit::Link(id) => {
                matches!(self.link(visitor.resource, id), Pass::Known { until, .. } if until.is_none_or(|until| until > clock::now()))
            }
            Visit::Guest(email) => {
                includes_guest(visitor.access.guests.iter(), email) && !self.is_suspended(email)
            }
            Visit::User(_) | Visit::Basic { .. } | Visit::BanPass => false,
        }
    }
}
