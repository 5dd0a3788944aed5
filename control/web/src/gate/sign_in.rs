//! The page where people enter a PIN, a shared password, or the email address of a guest.

use std::{borrow::Cow, time::Duration};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use pangolin_core::access::PlannedAccess;
use pangolin_edge::{EdgeBody, PasswordCheck, SIGN_IN_PATH, Visit, Visitor};

use super::{
    NodeGate,
    response::{
        PATH_MAX, html, is_same_origin, message, other_site, redirect, refused, retry_after, see_other,
        wait_text,
    },
    users,
    visit::LIFETIME,
};
use crate::templates::visitor::{Message, SignIn};

/// Longest email address, in characters.
const EMAIL_MAX: usize = 254;

/// The fields of the form.
#[derive(Debug, Default, PartialEq, Eq)]
struct Form<'a> {
    path: Cow<'a, str>,
    pin: Option<Cow<'a, str>>,
    password: Option<Cow<'a, str>>,
    email: Option<Cow<'a, str>>,
    /// The code that was sent to the email address.
    code: Option<Cow<'a, str>>,
}

impl<'a> Form<'a> {
    /// Other fields are ignored; of several with the same name, the last one counts.
    fn read(body: &'a [u8]) -> Self {
        let mut form = Self::default();
        for (name, value) in form_urlencoded::parse(body) {
            match &*name {
                "path" => form.path = value,
                "pin" => form.pin = Some(value),
                "password" => form.password = Some(value),
                "email" => form.email = Some(value),
                "code" => form.code = Some(value),
                _ => {}
            }
        }
        form
    }
}

/// Returns the page for a request without access.
pub(super) fn required(visitor: &Visitor<'_>) -> Response<EdgeBody> {
    let title = format!("Sign in to {}", visitor.host);
    if !visitor.access.has_page() {
        let text = "Reload this page, then enter the user name and password of this service.";
        let message = Message { title: &title, text, ..Message::default() };
        return self::message(visitor, StatusCode::UNAUTHORIZED, message);
    }
    let text = match *visitor.method {
        Method::GET | Method::HEAD if visitor.path.len() <= PATH_MAX => {
            return page(visitor, StatusCode::UNAUTHORIZED, visitor.path, None);
        }
        Method::GET | Method::HEAD => format!(
            "This address has more than {PATH_MAX} characters, which is too long to keep while you sign in. Sign in, \
             which opens a new tab, then reload this page."
        ),
        // Browsers send the form again when the page is reloaded, but without cookies if it comes from another site.
        _ => "Your form was not sent. Sign in, which opens a new tab, then reload this page to send the form again. \
              If you then see this page again, the form came from another site, such as a single sign-on service. \
              Browsers don't send your sign-in with such forms. Ask the owner of the service to add an allow rule \
              for this path."
            .to_owned(),
    };
    let message = Message { title: &title, text: &text, sign_in: Some(SIGN_IN_PATH), ..Message::default() };
    self::message(visitor, StatusCode::UNAUTHORIZED, message)
}

/// Returns the page for its own address. `query` can have a path to return to.
pub(super) fn show(visitor: &Visitor<'_>, query: Option<&str>) -> Response<EdgeBody> {
    let form = Form::read(query.unwrap_or_default().as_bytes());
    page(visitor, StatusCode::OK, &form.path, None)
}

fn page(visitor: &Visitor<'_>, status: StatusCode, path: &str, error: Option<&str>) -> Response<EdgeBody> {
    let PlannedAccess { settings, sign_in, guests, .. } = visitor.access;
    let account = sign_in.as_ref().map(|_| users::start_address(visitor, path));
    if settings.pin.is_none() && settings.password.is_none() && guests.is_empty() {
        return match account {
            Some(address) => see_other(&address, None),
            None => redirect(visitor, path, None),
        };
    }
    let page = SignIn {
        host: visitor.host.as_str(),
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
    pub(super) async fn sign_in(
        &self,
        visitor: &Visitor<'_>,
        request: &Request<Bytes>,
    ) -> Response<EdgeBody> {
        if !is_same_origin(visitor.authority, request.headers()) {
            return other_site(visitor);
        }
        let form = Form::read(request.body());
        if let Some(email) = form.email.as_ref().filter(|_| !visitor.access.guests.is_empty()) {
            let email: String = email.trim().to_lowercase().chars().take(EMAIL_MAX).collect();
            return match &form.code {
                Some(code) => self.check_code(visitor, request, (&email, &form.path), code),
                None => self.send_code(visitor, request, (&email, &form.path)),
            };
        }
        let settings = &visitor.access.settings;
        let pin = settings.pin.as_ref().zip(form.pin.as_deref());
        let password = settings.password.as_ref().zip(form.password.as_deref());
        let (secret, entered, visit, [shown, recorded]) = match (pin, password) {
            (Some((pin, entered)), _) => {
                (pin, entered, Visit::Pin(pin.generation), ["Wrong PIN", "wrong PIN"])
            }
            (None, Some((password, entered))) => (
                password,
                entered,
                Visit::Password(password.generation),
                ["Wrong password", "wrong password"],
            ),
            (None, None) => return page(visitor, StatusCode::OK, &form.path, None),
        };
        match self.passwords.check(self.attempt(visitor, None, recorded), Some(&secret.hash), entered).await {
            PasswordCheck::Correct => self.enter(visitor, &visit, None, &form.path),
            PasswordCheck::Wrong => page(visitor, StatusCode::UNAUTHORIZED, &form.path, Some(shown)),
            PasswordCheck::Wait(wait) => {
                let text = wait_text(wait);
                let response = page(visitor, StatusCode::TOO_MANY_REQUESTS, &form.path, Some(&text));
                retry_after(response, wait)
            }
            PasswordCheck::Busy => {
                let response = refused(visitor, StatusCode::SERVICE_UNAVAILABLE);
                retry_after(response, Duration::from_secs(2))
            }
        }
    }
}

/// See [`crate::fuzz`]: whatever a form contains, the visitor stays at the same host.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let form = Form::read(bytes);
    let path = super::response::return_path(&form.path);
    assert!(path.starts_with('/') && !path.contains(['\r', '\n']), "{path:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_read() {
        for (text, path, pin, password) in [
            ("path=%2Fa%3Fb%3D1&pin=1234", "/a?b=1", Some("1234"), None),
            ("password=a+b%26c", "", None, Some("a b&c")),
            ("", "", None, None),
            ("x=1&pin=1&pin=2", "", Some("2"), None),
        ] {
            let (pin, password) = (pin.map(Into::into), password.map(Into::into));
            let expected = Form { path: path.into(), pin, password, ..Form::default() };
            assert_eq!(Form::read(text.as_bytes()), expected, "{text}");
        }
    }
}
