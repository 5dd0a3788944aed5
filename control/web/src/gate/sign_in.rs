//! The page where people enter a PIN, a shared password, or the email address of a guest.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use pangolin_core::{ClusterState, access::PlannedAccess};
use pangolin_edge::{PageReader, PasswordCheck, SIGN_IN_PATH, Visit, Visitor};
use pangolin_languages::tr;

use super::{
    NodeGate,
    response::{PATH_MAX, busy, busy_text, html, other_site, redirect, retry_after, see_other, wait_text},
    users,
    visit::LIFETIME,
    visited,
};
use crate::{
    form::{Form, is_same_origin},
    templates::{
        Way,
        visitor::{Message, SignIn},
    },
};

/// Longest email address, in characters.
const EMAIL_MAX: usize = 254;

/// Returns the page for a request without access.
pub(super) fn required(state: &ClusterState, visitor: &Visitor<'_>) -> Response<String> {
    let application = visited(state, visitor, PageReader::Stranger);
    let title = tr!("Sign in to {name}", name = application.name());
    let message =
        Message { title: &title, application, request_id: visitor.request_id, ..Message::default() };
    if !visitor.access.has_page() {
        let text = tr!("Reload this page, then enter the user name and password of this service.");
        return html(StatusCode::UNAUTHORIZED, Message { text, ..message }.page());
    }
    let text = match *visitor.method {
        Method::GET | Method::HEAD if visitor.path.len() <= PATH_MAX => {
            return page(state, visitor, StatusCode::UNAUTHORIZED, visitor.path, None);
        }
        Method::GET | Method::HEAD => tr!(
            "This address has more than {limit} characters, which is too long to keep while you sign in. Sign in, \
             which opens a new tab, then reload this page.", limit = PATH_MAX
        ),
        // Browsers send the form again when the page is reloaded, but without cookies if it comes from another site.
        _ => tr!("Your form was not sent. Sign in, which opens a new tab, then reload this page to send the form again. \
              If you then see this page again, the form came from another site, such as a single sign-on service. \
              Browsers don't send your sign-in with such forms. Ask the owner of the service to add an allow rule \
              for this path.")
            .to_owned(),
    };
    html(
        StatusCode::UNAUTHORIZED,
        Message { way: Some(Way::SignIn), text: &text, sign_in: Some(SIGN_IN_PATH), ..message }.page(),
    )
}

/// Returns the page for its own address. `query` can have a path to return to.
pub(super) fn show(state: &ClusterState, visitor: &Visitor<'_>, query: &Form) -> Response<String> {
    page(state, visitor, StatusCode::OK, query.get("path"), None)
}

fn page(
    state: &ClusterState,
    visitor: &Visitor<'_>,
    status: StatusCode,
    path: &str,
    error: Option<(&str, &str)>,
) -> Response<String> {
    let PlannedAccess { settings, sign_in, guests, .. } = visitor.access;
    let account = sign_in.as_ref().map(|_| users::start_address(visitor, path));
    if settings.pin.is_none() && settings.password.is_none() && guests.is_empty() {
        return match account {
            Some(address) => see_other(&address, None),
            None => redirect(visitor, path, None),
        };
    }
    let page = SignIn {
        application: visited(state, visitor, PageReader::Stranger),
        action: SIGN_IN_PATH,
        path,
        pin: settings.pin.is_some(),
        password: settings.password.is_some(),
        guests: !guests.is_empty(),
        account: account.as_deref(),
        error,
        days: LIFETIME.as_secs() / 86_400,
    };
    html(status, page.page())
}

impl NodeGate {
    /// Checks a submitted form.
    pub(super) async fn sign_in(&self, visitor: &Visitor<'_>, request: &Request<Bytes>) -> Response<String> {
        if !is_same_origin(visitor.authority, request.headers()) {
            return other_site(visitor);
        }
        let form = Form::read(request.body());
        let path = form.get("path");
        if let Some(email) = form.find("email").filter(|_| !visitor.access.guests.is_empty()) {
            let email: String = email.trim().to_lowercase().chars().take(EMAIL_MAX).collect();
            return match form.find("code") {
                Some(code) => self.check_code(visitor, request, &email, path, code).await,
                None => self.send_code(visitor, request, &email, path),
            };
        }
        let state = &self.cluster.effective_state();
        let settings = &visitor.access.settings;
        let pin = settings.pin.as_ref().zip(form.find("pin"));
        let password = settings.password.as_ref().zip(form.find("password"));
        let (secret, entered, visit, [field, shown, recorded]) = match (pin, password) {
            (Some((pin, entered)), _) => {
                (pin, entered, Visit::Pin(pin.generation), ["pin", tr!("Wrong PIN"), "wrong PIN"])
            }
            (None, Some((password, entered))) => (
                password,
                entered,
                Visit::Password(password.generation),
                ["password", tr!("Wrong password"), "wrong password"],
            ),
            (None, None) => return page(state, visitor, StatusCode::OK, path, None),
        };
        match self.passwords.check(self.attempt(visitor, None, recorded), Some(&secret.hash), entered).await {
            PasswordCheck::Correct => self.enter(visitor, request, &visit, None, path),
            PasswordCheck::Wrong => {
                page(state, visitor, StatusCode::UNAUTHORIZED, path, Some((field, shown)))
            }
            PasswordCheck::Wait(wait) => {
                let text = wait_text(wait);
                let response =
                    page(state, visitor, StatusCode::TOO_MANY_REQUESTS, path, Some((field, &text)));
                retry_after(response, wait)
            }
            PasswordCheck::Busy => {
                busy(page(state, visitor, StatusCode::OK, path, Some((field, busy_text()))))
            }
        }
    }
}

/// See [`crate::fuzz`]: whatever a form contains, the visitor stays at the same host.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let form = Form::read(bytes);
    let path = super::response::return_path(form.get("path"));
    assert!(path.starts_with('/') && !path.contains(['\r', '\n']), "{path:?}");
}
