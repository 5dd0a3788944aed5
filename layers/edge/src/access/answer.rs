//! Responses to clients without access: each kind of client gets one that it understands.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header, request::Parts};
use pangolin_core::access::{Access, AccessPolicy, device::DeviceProblem};

use super::client::ClientKind;
use crate::{
    body::EdgeBody,
    gate::{Gate, SIGN_IN_PATH, Visitor},
};

/// `Retry-After` of responses with status 503.
pub(super) const RETRY_LATER: Duration = Duration::from_secs(2);
/// How long browsers cache the response to a preflight, in seconds.
const PREFLIGHT_AGE: HeaderValue = HeaderValue::from_static("600");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Why a request is not forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refused {
    pub(super) status: StatusCode,
    /// Error code for scripts and programs.
    code: &'static str,
    grpc: &'static str,
    pub(super) retry_after: Option<Duration>,
    /// What is wrong with the device, if that is the cause.
    pub(super) device: Option<DeviceProblem>,
}

impl Refused {
    const fn new(status: StatusCode, code: &'static str, grpc: &'static str) -> Self {
        Self { status, code, grpc, retry_after: None, device: None }
    }

    pub(super) const SIGN_IN: Self = Self::new(StatusCode::UNAUTHORIZED, "sign_in_required", "16");
    pub(super) const DENIED: Self = Self::new(StatusCode::FORBIDDEN, "access_denied", "7");
    pub(super) const NO_PROFILE: Self = Self::new(StatusCode::FORBIDDEN, "vpn_required", "7");
    pub(super) const LOCKED_PROFILE: Self = Self::new(StatusCode::FORBIDDEN, "vpn_profile_locked", "7");
    pub(super) const INVALID: Self = Self::new(StatusCode::BAD_REQUEST, "invalid_request", "3");

    pub(super) const fn too_many(wait: Duration) -> Self {
        let refused = Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", "8");
        Self { retry_after: Some(wait), ..refused }
    }

    pub(super) const fn device(problem: DeviceProblem) -> Self {
        Self { device: Some(problem), ..Self::new(StatusCode::FORBIDDEN, "device_required", "7") }
    }

    pub(super) const fn banned(status: StatusCode) -> Self {
        Self::new(status, "address_banned", "7")
    }

    pub(super) const fn unavailable() -> Self {
        let refused = Self::new(StatusCode::SERVICE_UNAVAILABLE, "access_unknown", "14");
        Self { retry_after: Some(RETRY_LATER), ..refused }
    }

    /// None if the request is forwarded, or the edge answers it as a preflight.
    pub(super) fn of(access: &Access, wait: Duration) -> Option<Self> {
        match access {
            Access::Allow(_) | Access::Preflight => None,
            Access::Login | Access::Challenge => Some(Self::SIGN_IN),
            Access::Deny => Some(Self::DENIED),
            Access::Refuse | Access::TooLong => Some(Self::INVALID),
            Access::Wait => Some(Self::too_many(wait)),
            Access::Unsure => Some(Self::unavailable()),
        }
    }

    /// Returns the response. `shows_dialog`: the browser shows its dialog for Basic credentials.
    pub(super) fn response(
        self,
        gate: &dyn Gate,
        visitor: &Visitor<'_>,
        client: ClientKind,
        shows_dialog: bool,
    ) -> Response<EdgeBody> {
        let Self { status, code, grpc, retry_after, device } = self;
        let mut response = match client {
            ClientKind::Page if [Self::NO_PROFILE, Self::LOCKED_PROFILE].contains(&self) => {
                gate.vpn_page(visitor, self == Self::LOCKED_PROFILE)
            }
            ClientKind::Page => {
                let page = device
                    .map_or_else(|| gate.page(visitor, status), |problem| gate.device_page(visitor, problem));
                // People with an account sign in at the control host.
                if page.status().is_redirection() {
                    return page;
                }
                page
            }
            ClientKind::Grpc => {
                let mut response = Response::new(EdgeBody::empty());
                let headers = response.headers_mut();
                headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
                headers.insert(GRPC_STATUS, HeaderValue::from_static(grpc));
                headers.insert(GRPC_MESSAGE, HeaderValue::from_static(code));
                return response;
            }
            ClientKind::Program => with_type("text/plain; charset=utf-8", format!("{code}\n")),
            ClientKind::Fetch | ClientKind::WebSocket | ClientKind::Preflight => {
                let has_page = visitor.access.has_page();
                let sign_in = match status == StatusCode::UNAUTHORIZED && has_page {
                    // The host was validated, so it contains nothing to escape.
                    true => format!(",\"sign_in\":\"https://{}{}\"", visitor.authority, SIGN_IN_PATH),
                    false => String::new(),
                };
                with_type("application/json", format!("{{\"error\":\"{code}\"{sign_in}}}\n"))
            }
        };
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(wait) = retry_after {
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        let asks = match client {
            ClientKind::Program => true,
            ClientKind::Page => shows_dialog,
            _ => false,
        };
        if status == StatusCode::UNAUTHORIZED && asks {
            ask_for_basic(visitor, headers);
        }
        response
    }
}

/// Adds the field with which a response asks for Basic credentials.
pub(super) fn ask_for_basic(visitor: &Visitor<'_>, response: &mut HeaderMap) {
    let challenge = format!("Basic realm=\"{}\", charset=\"UTF-8\"", visitor.host);
    response.extend(HeaderValue::try_from(challenge).ok().map(|value| (header::WWW_AUTHENTICATE, value)));
}

/// Returns the script for a browser that checks the service worker of an application for an update, but has to sign in.
pub(super) fn service_worker() -> Response<EdgeBody> {
    let mut response = with_type("text/javascript", include_str!("service_worker.js").to_owned());
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // The scope of the registration can be above the directory of its script.
    response.headers_mut().insert("service-worker-allowed", HeaderValue::from_static("/"));
    response
}

fn with_type(content_type: &'static str, text: String) -> Response<EdgeBody> {
    let mut response = Response::new(EdgeBody::full(text));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Adds CORS fields, so that scripts of listed origins can read a response of the edge.
pub(super) fn allow_origin(policy: &AccessPolicy, request: &HeaderMap, response: &mut HeaderMap) {
    let Some(origin) = request.get(header::ORIGIN) else { return };
    response.append(header::VARY, HeaderValue::from_static("Origin"));
    if policy.origins.iter().any(|allowed| allowed.as_bytes() == origin.as_bytes()) {
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        response.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
}

/// Responds to the preflight of a script that has access: it can use the method and fields that it requests.
pub(super) fn preflight(policy: &AccessPolicy, head: &Parts) -> Response<EdgeBody> {
    let mut response = Response::new(EdgeBody::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    allow_origin(policy, &head.headers, headers);
    for (asked, allowed) in [
        (header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS),
        (header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS),
    ] {
        headers.extend(head.headers.get(asked).cloned().map(|value| (allowed, value)));
    }
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_AGE);
    response
}
