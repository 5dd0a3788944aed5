//! Requests to the account pages: their form, the login cookie, and the service to which a visitor returns.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use form_urlencoded::Serializer;
use http::{HeaderMap, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use pangolin_core::{
    ClusterState, HostName, UserId, access::principal, model::record::User, values::SessionId,
};
use pangolin_edge::{RequestBody, UntrustedProxy, UserVisit};
use pangolin_languages::tr;
use pangolin_raft::EffectiveCluster;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{FIRST_RUN, device, long_path};
use crate::{
    APPLY_TIMEOUT,
    audience::{reader_of, shown_application},
    clock,
    cookies::{self, LOGIN},
    form::{Form, is_same_origin},
    gate::{
        response::{PATH_MAX, return_path},
        users::port_of,
        visit::LIFETIME,
    },
    templates::account::Goal,
};

/// Maximum size of a form, in bytes: its longest field is a path, which the encoding can make three times as long.
const FORM_MAX: usize = 4 * PATH_MAX;
/// How long a client can take to send a form.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to one of the pages.
pub(super) struct PageRequest {
    pub(super) method: Method,
    pub(super) path: String,
    /// The control host as the client wrote it, with the port.
    authority: String,
    pub(super) form: Form,
    /// Whether a form was sent by one of these pages.
    pub(super) is_same_origin: bool,
    /// The `Origin` field, or nothing.
    pub(super) origin: String,
    /// The `Authorization` field, or nothing.
    pub(super) authorization: String,
    /// The client's address.
    pub(super) peer: IpAddr,
    /// Whether that is the address of a proxy that the cluster does not trust.
    pub(super) is_proxied: bool,
    /// Browser and operating system.
    pub(super) device: String,
    /// The revision of this node before it has looked up the session.
    pub(super) seen: pangolin_core::Revision,
    pub(super) login: Option<Login>,
    /// The session of the login cookie, if it has expired. It proves nothing, but the browser can end it.
    pub(super) expired_session: Option<(UserId, SessionId)>,
    /// The path that the browser has kept during a sign-in at an identity provider.
    pub(super) long_path: String,
    /// Value of the browser cookie, and a new cookie if there was none.
    browser: (String, Option<String>),
}

/// The user who sends a request.
pub(super) struct Login {
    pub(super) user: User,
    pub(super) id: SessionId,
}

impl PageRequest {
    /// Reads a request with its body.
    ///
    /// # Errors
    /// The status and the text of the response.
    pub(super) async fn read(
        request: Request<RequestBody>,
        peer: SocketAddr,
        cluster: &EffectiveCluster,
    ) -> Result<Self, (StatusCode, &'static str)> {
        let (head, body) = request.into_parts();
        let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let authority = text(header::HOST).to_owned();
        let form = match head.method {
            Method::POST => {
                let body = timeout(FORM_TIMEOUT, Limited::new(body, FORM_MAX).collect()).await;
                let body =
                    body.map_err(|_| (StatusCode::REQUEST_TIMEOUT, tr!("That took too long. Try again.")))?;
                let body = body.map_err(|_| {
                    (StatusCode::PAYLOAD_TOO_LARGE, tr!("The form is incomplete, or has more than 64 KiB."))
                })?;
                Form::read(&body.to_bytes())
            }
            _ => Form::of_query(&head.uri),
        };
        let seen = cluster.revision();
        let (login, expired_session) = match read_login_cookie(cluster, &head.headers).await {
            Some(CookieSession::Open(login)) => (Some(login), None),
            Some(CookieSession::Expired(user, id)) => (None, Some((user, id))),
            None => (None, None),
        };
        Ok(Self {
            method: head.method.clone(),
            path: head.uri.path().to_owned(),
            is_same_origin: is_same_origin(&authority, &head.headers),
            origin: text(header::ORIGIN).to_owned(),
            authorization: text(header::AUTHORIZATION).to_owned(),
            peer: peer.ip().to_canonical(),
            is_proxied: head.extensions.get::<UntrustedProxy>().is_some(),
            device: device::name(text(header::USER_AGENT)),
            seen,
            login,
            expired_session,
            long_path: long_path::read(&head.headers),
            browser: cookies::browser(&head.headers),
            authority,
            form,
        })
    }

    /// Returns a request with fields from a form of the dashboard, which has checked its origin and session.
    pub(super) fn of_form(form: Form, authority: String, peer: IpAddr) -> Self {
        let (path, origin, device, seen, login, long_path, browser) = Default::default();
        Self {
            method: Method::POST,
            path,
            authority,
            form,
            is_same_origin: true,
            origin,
            authorization: String::new(),
            peer: peer.to_canonical(),
            is_proxied: false,
            device,
            seen,
            login,
            expired_session: None,
            long_path,
            browser,
        }
    }

    /// Returns the value that tells browsers apart, and a cookie to set if it is new.
    pub(super) fn browser(&self) -> (String, Option<String>) {
        self.browser.clone()
    }

    /// Returns the address of a page.
    pub(super) fn address(&self, path: &str) -> String {
        format!("https://{}{path}", self.authority)
    }

    /// Returns the address of a page at another name of the control host.
    pub(super) fn address_at(&self, host: &HostName, path: &str) -> String {
        format!("https://{host}{}{path}", self.port())
    }

    /// Returns the name of the control host as the client wrote it.
    pub(super) fn host(&self) -> &str {
        self.authority.strip_suffix(self.port()).unwrap_or_default()
    }

    /// Returns the port of the control host with its colon, or nothing. Services have the same one.
    pub(super) fn port(&self) -> &str {
        port_of(&self.authority)
    }
}

/// Writes the login cookie, `USER-SESSION-REVISION-SECRET`.
pub(super) fn login_cookie(visit: &UserVisit, secret: &str) -> String {
    let UserVisit { user, session, revision } = visit;
    cookies::write(LOGIN, &format!("{user}-{session}-{revision}-{secret}"), Some(LIFETIME.as_secs()))
}

/// The session that a login cookie names, with the right secret.
enum CookieSession {
    Open(Login),
    Expired(UserId, SessionId),
}

/// Returns the user of a login cookie whose session is open.
pub(super) async fn login(cluster: &EffectiveCluster, headers: &HeaderMap) -> Option<Login> {
    match read_login_cookie(cluster, headers).await? {
        CookieSession::Open(login) => Some(login),
        CookieSession::Expired(..) => None,
    }
}

/// Finds the session of a login cookie. If it is so new that this node does not know it yet, this waits for it.
async fn read_login_cookie(cluster: &EffectiveCluster, headers: &HeaderMap) -> Option<CookieSession> {
    let value = cookies::read(headers, LOGIN)?;
    let mut parts = value.splitn(4, '-');
    let user = parts.next()?.parse().ok()?;
    let id = parts.next()?.parse().ok()?;
    let revision = parts.next()?.parse().ok()?;
    let secret = parts.next()?;
    if cluster.revision() < revision {
        let _ = cluster.wait_applied(revision, APPLY_TIMEOUT).await;
    }
    let state = cluster.effective_state();
    let session = state.accounts().sessions.get(&(user, id))?;
    verify_slices_are_equal(&session.secret.0, &principal::digest(secret).0).ok()?;
    if session.until <= clock::now() {
        return Some(CookieSession::Expired(user, id));
    }
    let user = state.users().get(&user)?.clone();
    Some(CookieSession::Open(Login { user, id }))
}

/// The page of a service to which a visitor returns after signing in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Destination {
    pub(super) host: HostName,
    pub(super) path: String,
    /// Digest of the browser cookie that the service has set.
    pub(super) browser: String,
    /// Whether this is the second attempt. For OpenID Connect, see [`Self::needs_fresh_sign_in`].
    pub(super) again: bool,
    /// Whether the visitor signs in to pass an automatic ban. Then a public service also gets a code.
    #[serde(default)]
    pub(super) passes_ban: bool,
}

impl Destination {
    pub(super) fn read(form: &Form) -> Option<Self> {
        Some(Self {
            host: form.get("host").parse().ok()?,
            path: return_path(form.get("path")).to_owned(),
            browser: form.get("browser").chars().take(64).collect(),
            again: !form.get("again").is_empty(),
            passes_ban: !form.get("ban").is_empty(),
        })
    }

    /// Returns a page of the dashboard.
    pub(super) fn dashboard(state: &ClusterState, path: &str) -> Option<Self> {
        let host = state.settings()?.control_host.clone();
        Some(Self { host, path: path.to_owned(), browser: String::new(), again: false, passes_ban: false })
    }

    /// Returns what a visitor wants to open, as the pages can show it to this visitor. Only hosts of this cluster count.
    pub(super) fn goal<'a>(of: Option<&'a Self>, state: &'a ClusterState, login: Option<&Login>) -> Goal<'a> {
        match of {
            Some(to) if state.settings().is_some_and(|own| own.control_host == to.host) => match &*to.path {
                FIRST_RUN => Goal::FirstRun,
                super::DEVICES => Goal::Account,
                path if path.starts_with(super::SET_PASSWORD) => Goal::Account,
                _ => Goal::Dashboard,
            },
            Some(to) => state.resource_for(&to.host).map_or(Goal::Account, |resource| {
                let reader = reader_of(state, login.map(|login| &login.user), resource);
                Goal::Service(shown_application(state, resource.id, &to.host, reader))
            }),
            None => Goal::Account,
        }
    }

    /// Returns the fields that [`Destination::read`] reads.
    pub(super) fn fields(of: Option<&Self>) -> Vec<(&'static str, String)> {
        let Some(Self { host, path, browser, again, passes_ban }) = of else { return Vec::new() };
        let fields = [("host", host.to_string()), ("path", path.clone()), ("browser", browser.clone())];
        let flags = [again.then_some("again"), passes_ban.then_some("ban")];
        fields.into_iter().chain(flags.into_iter().flatten().map(|flag| (flag, "1".to_owned()))).collect()
    }

    /// Returns the path and query of a page that keeps the destination.
    pub(super) fn keep(of: Option<&Self>, page: &str) -> String {
        match of {
            None => page.to_owned(),
            Some(_) => {
                let query = Serializer::new(String::new()).extend_pairs(Self::fields(of)).finish();
                format!("{page}?{query}")
            }
        }
    }
}

/// See [`crate::fuzz`]: a visitor returns only to a path of a valid host.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(bytes: &[u8]) {
    let form = Form::read(bytes);
    if let Some(destination) = Destination::read(&form) {
        assert!(destination.path.starts_with('/') && !destination.path.contains(['\r', '\n']));
        let kept = Destination::keep(Some(&destination), "/sign-in");
        let (_, query) = kept.split_once('?').unwrap_or_default();
        assert_eq!(Destination::read(&Form::read(query.as_bytes())), Some(destination));
    }
    let _ = device::name(&String::from_utf8_lossy(bytes));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_page_gets_the_same_flags() {
        for flags in ["", "&again=1", "&ban=1", "&again=1&ban=1"] {
            let query = format!("host=wiki.example&path=%2F&browser=x{flags}");
            let read = Destination::read(&Form::read(query.as_bytes()));
            assert_eq!(Destination::keep(read.as_ref(), "/sign-in"), format!("/sign-in?{query}"));
        }
    }

    #[test]
    fn destinations_are_paths_of_hosts() {
        for (query, expected) in [
            ("host=wiki.example&path=%2Fa%3Fb&browser=x", Some(("wiki.example", "/a?b"))),
            ("host=wiki.example&path=https%3A%2F%2Fevil.example", Some(("wiki.example", "/"))),
            ("host=evil.example%2F&path=%2F", None),
            ("host=evil.example%3A443&path=%2F", None),
            ("path=%2F", None),
        ] {
            let read = Destination::read(&Form::read(query.as_bytes()));
            let read = read.as_ref().map(|read| (read.host.as_str(), read.path.as_str()));
            assert_eq!(read, expected, "{query}");
        }
    }
}
